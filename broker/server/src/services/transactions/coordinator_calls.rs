//! The calls that the owners of partitions handle for transactions, and the watch over ongoing transactions (rule X6).

use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use futures_util::future::join_all;
use ouzel_broker_core::metadata::internal::OFFSETS_TOPIC;
use ouzel_protocol::mutation::Mutation;
use ouzel_protocol::peer::{Caller, CutId, MarkersRequest, TransactionVerification, Verified, VerifyRequest};
use ouzel_protocol::{ErrorCode, PartitionId, ProducerId};
use ouzel_transactions::{Response, TransactionCoordinator};

use super::group_log::GroupLog;
use crate::partitions::log::ongoing_transactions;
use crate::partitions::owner::parked::RecordLog;
use crate::peers::call::CallResult;
use crate::peers::calls::{
    AbortTransaction, GetTransactionalId, HoldCommits, ReleaseCommits, ResolveTransaction, VerifyTransaction,
    WriteMarkers,
};
use crate::services::coordinators::{CoordinatorRef, Coordinators};
use crate::services::groups::Groups;
use crate::shard::leader_wait::LeaderWait;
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

impl ShardCoordinators {
    pub(crate) fn state(&self) -> &Rc<ShardState> {
        &self.groups.state
    }

    pub(crate) fn add_routes(self: &Rc<Self>) {
        let routes = &self.state().routes;
        routes.add(self, Self::write_markers);
        routes.add(self, Self::verify);
        routes.add(self, Self::resolve);
        routes.add(self, Self::transactional_id);
        routes.add(self, Self::abort);
        routes.add(self, Self::hold_commits);
        routes.add(self, Self::release_commits);
    }

    /// Writes markers, even if the caller stops waiting. Returns the partitions that may not have theirs.
    async fn write_markers(self: Rc<Self>, call: WriteMarkers, _: Caller) -> CallResult<Vec<PartitionId>> {
        let state = Rc::clone(self.state());
        let request = call.request;
        let work = async move {
            let producer = request.marker.producer.id;
            let marks =
                request.partitions.iter().map(|id| self.participate(*id, producer, ParticipantWork::Mark(&request)));
            let results = join_all(marks).await;
            request.partitions.iter().zip(results).filter(|(_, result)| result.is_err()).map(|(id, _)| *id).collect()
        };
        Ok(state.to_the_end(work).await?)
    }

    /// Does the work of a partition that this shard leads, through the log that the partition has.
    async fn participate(
        &self,
        id: PartitionId,
        producer: ProducerId,
        duty: ParticipantWork<'_>,
    ) -> Result<(), ErrorCode> {
        let state = self.state();
        let (at, _) = state.topics.locate(id)?;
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

    async fn verify(self: Rc<Self>, call: VerifyTransaction, _: Caller) -> CallResult<Verified> {
        let called = self.open(call.coordinator).await?;
        let verified = verify(&called.coordinator, call.request).await;
        called.confirm_rejection(verified).await
    }

    async fn resolve(
        self: Rc<Self>,
        call: ResolveTransaction,
        _: Caller,
    ) -> CallResult<Option<TransactionVerification>> {
        let called = self.open(call.coordinator).await?;
        let verification = called.coordinator.submit(|ids, now| ids.resolve(now, call.request))?;
        let durable = called.coordinator.read(|_| ()).await.map_err(ErrorCode::from);
        called.confirm_rejection(durable).await?;

        // Without a transaction, the caller aborts the batches.
        if verification.is_none() {
            called.confirm().await?;
        }
        Ok(verification)
    }

    async fn transactional_id(self: Rc<Self>, call: GetTransactionalId, _: Caller) -> CallResult<String> {
        let called = self.open(call.coordinator).await?;
        let id = called.coordinator.look(|ids| ids.id_of(call.producer).as_ref().map(ToString::to_string))?;
        called.confirm_rejection(id.ok_or(ErrorCode::InvalidProducerIdMapping)).await
    }

    async fn abort(self: Rc<Self>, call: AbortTransaction, _: Caller) -> CallResult<()> {
        let called = self.open(call.coordinator).await?;
        match called.coordinator.ask(|ids, now, waiter| ids.abort(now, waiter, call.producer)).await? {
            Response::Refused(error) => called.confirm_rejection(Err(error)).await,
            _ => Ok(()),
        }
    }

    async fn hold_commits(self: Rc<Self>, call: HoldCommits, _: Caller) -> CallResult<()> {
        let called = self.open(call.coordinator).await?;
        let held = hold(&called.coordinator, call.cut).await;
        called.confirm_rejection(held).await
    }

    async fn release_commits(self: Rc<Self>, call: ReleaseCommits, _: Caller) -> CallResult<()> {
        let called = self.open(call.coordinator).await?;
        let has_held = called.coordinator.direct(|ids, now| ids.release(now, call.cut))?;
        // A successor knows nothing of the hold.
        called.coordinator.confirm(called.leader_wait).await?;
        if has_held { Ok(()) } else { Err(ErrorCode::RequestTimedOut.into()) }
    }

    /// Opens the coordinator of a partition of `__transaction_state`.
    async fn open(&self, partition: PartitionId) -> Result<CalledCoordinator, ErrorCode> {
        let leader_wait = LeaderWait::begin(self.state());
        let (at, _) = self.state().topics.locate(partition)?;
        Ok(CalledCoordinator { coordinator: self.transactions.open(leader_wait, at).await?, leader_wait })
    }
}

/// A coordinator for the duration of one call.
struct CalledCoordinator {
    coordinator: CoordinatorRef<TransactionCoordinator>,
    leader_wait: LeaderWait,
}

impl CalledCoordinator {
    /// Passes a result on. An error that the caller will not retry ends a transaction, so it is confirmed first.
    async fn confirm_rejection<T>(&self, result: Result<T, ErrorCode>) -> CallResult<T> {
        if result.as_ref().is_err_and(|error| !error.is_retriable()) {
            self.confirm().await?;
        }
        Ok(result?)
    }

    /// Makes sure that this coordinator's state is durable, and that it has no successor that knows better (rule G22).
    async fn confirm(&self) -> Result<(), ErrorCode> {
        self.coordinator.confirm(self.leader_wait).await?;
        Ok(self.coordinator.read(|_| ()).await?)
    }
}

async fn verify(
    coordinator: &CoordinatorRef<TransactionCoordinator>,
    request: VerifyRequest,
) -> Result<Verified, ErrorCode> {
    let verification = coordinator.submit(|ids, now| ids.verify(now, request))??;
    let waits = request.waits || request.is_stranger;
    if waits {
        coordinator.read(|_| ()).await?;
    }
    Ok(Verified { verification, is_durable: waits || coordinator.is_settled() })
}

/// Begins a hold, and waits until every committed transaction has its markers (rule K1).
async fn hold(coordinator: &CoordinatorRef<TransactionCoordinator>, cut: CutId) -> Result<(), ErrorCode> {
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
    Ok(())
}

/// Lets every ongoing transaction that this shard leads ask its coordinator: at once under a new leader, and then every
/// [`ASK_PAUSE`]. So no transaction can hang. Also forgets idle participants and old refusals.
pub(crate) async fn watch_ongoing_transactions(coordinators: Rc<ShardCoordinators>) {
    let state = coordinators.state();
    while !state.stops_within(WATCH_PAUSE).await {
        let now = state.shard.now();
        let mut open = BTreeSet::new();
        for range in ongoing_transactions(state) {
            let led = state.topics.locate(range.partition).and_then(|(at, _)| Ok((at, state.topics.owned(at)?)));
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
