//! The calls that the owners of partitions handle for transactions, and the watch over ongoing transactions (rule X6).
//! Passes the calls about share groups on. Lives on every shard.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use futures_util::future::{LocalBoxFuture, join_all};
use ouzel_broker_core::metadata::internal::OFFSETS_TOPIC;
use ouzel_protocol::mutation::Mutation;
use ouzel_protocol::peer::{CutId, MarkersRequest, OwnerCall, OwnerRequest, OwnerResponse, Verified, VerifyRequest};
use ouzel_protocol::{ErrorCode, PartitionId, ProducerId};
use ouzel_transactions::{Response, TransactionCoordinator};

use super::group_log::GroupLog;
use crate::partitions::log::ongoing_transactions;
use crate::partitions::owner::parked::RecordLog;
use crate::requests::partition_requests::{OwnerResult, OwnerService};
use crate::services::coordinators::{CoordinatorRef, Coordinators};
use crate::services::groups::{Groups, share_calls};
use crate::services::queues::dead_letters;
use crate::shard::leader_wait::LeaderWait;
use crate::shard::owner_calls::locate;
use crate::shard::state::ShardState;

/// Time between two looks at the ongoing transactions.
const WATCH_PAUSE: Duration = Duration::from_secs(1);
/// Time after which an ongoing transaction asks its coordinator again.
const ASK_PAUSE: Duration = Duration::from_secs(10);
/// Time between two looks of a hold at the markers.
const HOLD_PAUSE: Duration = Duration::from_millis(1);

/// The coordinators of all kinds on one shard.
pub(crate) struct ShardCoordinators {
    pub(crate) groups: Rc<Groups>,
    pub(crate) transactions: Rc<Coordinators<TransactionCoordinator>>,
}

/// The work of a participant.
#[derive(Clone, Copy)]
enum ParticipantWork<'a> {
    Mark(&'a MarkersRequest),
    Resolve,
}

impl OwnerService for ShardCoordinators {
    fn handle(self: Rc<Self>, OwnerCall { to, request }: OwnerCall) -> LocalBoxFuture<'static, OwnerResult> {
        Box::pin(async move {
            match request {
                OwnerRequest::WriteMarkers(request) => {
                    let state = Rc::clone(self.state());
                    state.to_the_end(async move { self.write_markers(&request).await }).await
                }
                OwnerRequest::LoadShare(request) => share_calls::load(&self.groups, to, request).await,
                OwnerRequest::StoreShare(request) => share_calls::store(&self.groups, to, request).await,
                OwnerRequest::FindOffset(spec) => Box::pin(share_calls::find_offset(self.state(), to, spec)).await,
                OwnerRequest::AppendDeadLetters(batch) => Box::pin(dead_letters::append(self.state(), to, batch)).await,
                request => self.coordinate(to, request).await,
            }
        })
    }
}

impl ShardCoordinators {
    pub(crate) fn state(&self) -> &Rc<ShardState> {
        &self.groups.state
    }

    async fn write_markers(&self, request: &MarkersRequest) -> OwnerResponse {
        let mark = |id: &PartitionId| self.participate(*id, request.marker.producer.id, ParticipantWork::Mark(request));
        let results = join_all(request.partitions.iter().map(mark)).await;
        let unmarked = request.partitions.iter().zip(results).filter(|(_, result)| result.is_err());
        OwnerResponse::Unmarked(unmarked.map(|(id, _)| *id).collect())
    }

    /// Does the work of a partition that this shard leads, through the log that the partition has.
    async fn participate(
        &self,
        id: PartitionId,
        producer: ProducerId,
        duty: ParticipantWork<'_>,
    ) -> Result<(), ErrorCode> {
        let state = self.state();
        let (at, _) = locate(state, id)?;
        let (partition, topic) = state.topics.owned_with_topic(at)?;
        if topic.name == OFFSETS_TOPIC {
            let log = GroupLog::new(self.groups.open(LeaderWait::begin(state), at).await?, producer)?;
            return match duty {
                ParticipantWork::Mark(request) => log.leader().mark(request).await,
                ParticipantWork::Resolve => log.leader().resolve().await,
            };
        }
        let log = RecordLog {
            state,
            participant: &state.partitions.participants.of(at, &partition, producer, state.shard.now()),
        };
        match duty {
            ParticipantWork::Mark(request) => log.leader().mark(request).await,
            ParticipantWork::Resolve => log.leader().resolve().await,
        }
    }

    /// Handles a call to the coordinator of a partition of `__transaction_state`.
    async fn coordinate(&self, to: PartitionId, request: OwnerRequest) -> OwnerResult {
        let leader_wait = LeaderWait::begin(self.state());
        let coordinator = self.transactions.open(leader_wait, locate(self.state(), to)?.0).await?;
        let responded = match request {
            OwnerRequest::Verify(request) => verify(&coordinator, request).await,
            OwnerRequest::Resolve(request) => {
                let verification = coordinator.submit(|ids, now| ids.resolve(now, request))?;
                coordinator.read(|_| OwnerResponse::Resolved(verification)).await.map_err(ErrorCode::from)
            }
            OwnerRequest::Name(producer) => {
                let id = coordinator.look(|ids| ids.id_of(producer).as_ref().map(ToString::to_string))?;
                id.map(OwnerResponse::Named).ok_or(ErrorCode::InvalidProducerIdMapping)
            }
            OwnerRequest::Abort(producer) => {
                match coordinator.ask(|ids, now, waiter| ids.abort(now, waiter, producer)).await? {
                    Response::Refused(error) => Err(error),
                    _ => Ok(OwnerResponse::Aborted),
                }
            }
            OwnerRequest::Hold(cut) => hold(&coordinator, cut).await,
            OwnerRequest::Release(cut) => {
                let has_held = coordinator.direct(|ids, now| ids.release(now, cut))?;
                // A successor knows nothing of the hold.
                coordinator.confirm(leader_wait).await?;
                if has_held { Ok(OwnerResponse::Held) } else { Err(ErrorCode::RequestTimedOut) }
            }
            OwnerRequest::WriteMarkers(_)
            | OwnerRequest::LoadShare(_)
            | OwnerRequest::StoreShare(_)
            | OwnerRequest::FindOffset(_)
            | OwnerRequest::AppendDeadLetters(_) => unreachable!("these calls have other receivers"),
        };
        // Such a response ends a transaction, and a successor may know better (rule G22).
        if responded
            .as_ref()
            .map_or_else(|error| !error.is_retriable(), |found| *found == OwnerResponse::Resolved(None))
        {
            coordinator.confirm(leader_wait).await?;
            coordinator.read(|_| ()).await?;
        }
        responded
    }
}

async fn verify(coordinator: &CoordinatorRef<TransactionCoordinator>, request: VerifyRequest) -> OwnerResult {
    let verification = coordinator.submit(|ids, now| ids.verify(now, request))??;
    let waits = request.waits || request.is_stranger;
    if waits {
        coordinator.read(|_| ()).await?;
    }
    Ok(OwnerResponse::Verified(Verified { verification, is_durable: waits || coordinator.is_settled() }))
}

/// Begins a hold, and waits until every committed transaction has its markers (rule K1).
async fn hold(coordinator: &CoordinatorRef<TransactionCoordinator>, cut: CutId) -> OwnerResult {
    let shard = &coordinator.state().shard;
    let hold_ms = coordinator.direct(|ids, now| ids.hold(now, cut))?;
    // The cut needs the other half.
    let deadline = shard.now() + Duration::from_millis(hold_ms.into()) / 2;
    while coordinator.look(TransactionCoordinator::is_committing)? {
        if shard.now() >= deadline {
            return Err(ErrorCode::ConcurrentTransactions);
        }
        shard.sleep(HOLD_PAUSE).await;
    }
    Ok(OwnerResponse::Held)
}

/// Lets every ongoing transaction that this shard leads ask its coordinator: at once under a new leader, and then every
/// [`ASK_PAUSE`]. So no transaction can hang. Also forgets idle participants and old refusals.
pub(crate) async fn watch_ongoing_transactions(coordinators: Rc<ShardCoordinators>) {
    let state = coordinators.state();
    while !state.stops_within(WATCH_PAUSE).await {
        let now = state.shard.now();
        let mut open = BTreeSet::new();
        for range in ongoing_transactions(state) {
            let led = locate(state, range.partition).and_then(|(at, _)| Ok((at, state.topics.owned(at)?)));
            let Ok((at, partition)) = led else { continue };
            open.insert((range.partition, range.producer));
            let participant = state.partitions.participants.of(at, &partition, range.producer, now);
            let is_old = now >= participant.heard_at.get() + ASK_PAUSE && !Mutation::RangeNeverAsks.is_active();
            // A participant that is at work now asks at a later look.
            if (is_old || !participant.participation.borrow().is_verified()) && participant.lock.available() > 0 {
                let coordinators = Rc::clone(&coordinators);
                // After a failure, the next look asks again.
                state.shard.spawn(async move {
                    let _ = coordinators.participate(range.partition, range.producer, ParticipantWork::Resolve).await;
                });
            }
        }
        state.partitions.refusals.borrow_mut().expire(state.shard.wall_ms());
        state.partitions.participants.sweep(|one| {
            open.contains(&(one.id, one.producer))
                || (Mutation::EnrolmentSurvivesTerm.is_active() && one.participation.borrow().is_verified())
        });
    }
}
