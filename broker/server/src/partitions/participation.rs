//! A partition leader's role in transactions: it verifies batches, admits markers, and asks the coordinator about
//! ongoing transactions (rules X1, X2, X4 and X6). `ouzel_transactions::Participation` decides each step and the caller
//! does the appending, which lets ordinary partitions and group coordinators share this code. It runs on the shard that
//! owns the partition.
//!
//! Never cancel these functions, because an append could then outlive its lock.

use std::time::Duration;

use ouzel_protocol::mutation::Mutation;
use ouzel_protocol::peer::{MarkersRequest, ResolveRequest, TransactionVerification, Verified, VerifyRequest};
use ouzel_protocol::{ErrorCode, LeaderEpoch, Marker, Outcome, ProducerEpoch, ProducerIdentity, TransactionNumber};
use ouzel_runtime::{Instant, timeout_at};
use ouzel_transactions::{BatchStep, MarkerStep, Participation, ProducerView};

use crate::partitions::leader::PartitionLeader;
use crate::peers::calls::{ResolveTransaction, VerifyTransaction};
use crate::requests::error_map;
use crate::requests::partition_requests::TransactionProtocol;
use crate::shard::metadata_changes::transaction_coordinator;
use crate::shard::participants::Participant;
use crate::shard::rpc::Target;
use crate::shard::state::ShardState;

/// Time after which a batch that has no verification is refused. Its producer sends it again.
pub(crate) const VERIFICATION_WAIT: Duration = Duration::from_secs(5);
/// Time after which a batch that waits for a marker asks the coordinator whether one will come.
const MARKER_WAIT: Duration = Duration::from_millis(100);
/// Pause before a coordinator is asked again.
const RETRY_PAUSE: Duration = Duration::from_millis(20);

/// The log that takes the markers of a participant.
pub(crate) trait MarkerLog {
    /// Gives a marker its position at the end of the log.
    async fn append_marker(&self, marker: Marker, coordinator_epoch: LeaderEpoch) -> Result<(), ErrorCode>;
}

/// A participant, with the shard that leads it and its log.
pub(crate) struct Leader<'a, L> {
    pub(crate) state: &'a ShardState,
    pub(crate) participant: &'a Participant,
    pub(crate) log: &'a L,
}

/// The epoch of a batch, the protocol of its request, and the time at which it is refused without a verification.
#[derive(Clone, Copy)]
pub(crate) struct BatchTerms {
    pub(crate) epoch: ProducerEpoch,
    pub(crate) protocol: TransactionProtocol,
    pub(crate) deadline: Instant,
}

impl<L: MarkerLog> Leader<'_, L> {
    /// Runs `append` once the batch has a verification, and returns that too. [`Self::confirm`] must follow.
    pub(crate) async fn admit<T>(
        &self,
        terms: BatchTerms,
        append: impl AsyncFnOnce() -> Result<T, ErrorCode>,
    ) -> Result<(T, TransactionVerification), ErrorCode> {
        let Self { state, participant, .. } = *self;
        let mut has_asked = false;
        loop {
            let lock = participant.lock.acquire(1).await;
            let step = participant.participation.borrow().batch_step(self.view()?, terms.epoch);
            let progress = match step {
                BatchStep::Append(verification) => return Ok((append().await?, verification)),
                BatchStep::Fenced => return Err(ErrorCode::InvalidProducerEpoch),
                _ if Mutation::AppendWithoutEnrolment.is_active() => {
                    return Ok((
                        append().await?,
                        TransactionVerification { epoch: terms.epoch, number: TransactionNumber(0) },
                    ));
                }
                _ if state.shard.now() >= terms.deadline || state.stopping.is_set() => {
                    return Err(ErrorCode::CoordinatorNotAvailable);
                }
                BatchStep::Resolve => self.resolve_locked().await,
                BatchStep::AwaitMarker => {
                    drop(lock);
                    self.await_marker(terms).await
                }
                // The last response was void, or the coordinator was not available.
                BatchStep::Verify => {
                    drop(lock);
                    if std::mem::replace(&mut has_asked, true) {
                        state.shard.sleep(RETRY_PAUSE).await;
                    }
                    self.verify(terms, false).await.map(drop)
                }
            };
            match progress {
                Err(error) if !error.is_retriable() => return Err(error),
                Err(_) if step != BatchStep::Verify => state.shard.sleep(RETRY_PAUSE).await,
                _ => {}
            }
        }
    }

    /// Waits until the verification of an appended batch is durable (rule X2).
    pub(crate) async fn confirm(
        &self,
        terms: BatchTerms,
        verification: TransactionVerification,
    ) -> Result<(), ErrorCode> {
        let is_skipped = Mutation::AckBeforeEnrolment.is_active() || Mutation::AppendWithoutEnrolment.is_active();
        while !self.participant.participation.borrow().is_durable(verification) && !is_skipped {
            match self.verify(terms, true).await {
                Ok(verified) if verified.verification == verification => break,
                Ok(_) => return self.confirm_ended(verification, ErrorCode::TransactionAbortable).await,
                Err(error) if !error.is_retriable() => return self.confirm_ended(verification, error).await,
                Err(_) if self.state.shard.now() >= terms.deadline || self.state.stops_within(RETRY_PAUSE).await => {
                    return Err(ErrorCode::CoordinatorNotAvailable);
                }
                Err(_) => {}
            }
        }
        Ok(())
    }

    /// Confirms a batch whose transaction has ended meanwhile, if that has this partition. Otherwise returns `refusal`.
    async fn confirm_ended(&self, verification: TransactionVerification, refusal: ErrorCode) -> Result<(), ErrorCode> {
        self.resolve().await?;
        let is_claimed = self.participant.participation.borrow().is_durable(verification);
        if is_claimed || self.view()?.last_number == Some(verification.number) { Ok(()) } else { Err(refusal) }
    }

    /// Appends a marker, unless it has nothing to do here. Returns when the end of the log is durable.
    pub(crate) async fn mark(&self, request: &MarkersRequest) -> Result<(), ErrorCode> {
        let participant = self.participant;
        let own = TransactionVerification {
            epoch: request.epoch,
            number: request.marker.number.ok_or(ErrorCode::InvalidRequest)?,
        };
        let step = || self.view().map(|view| participant.participation.borrow().marker_step(view, own));
        let lock = participant.lock.acquire(1).await;
        if step()? == MarkerStep::Resolve {
            self.resolve_locked().await?;
        }
        match step()? {
            MarkerStep::Append => {
                self.log.append_marker(request.marker, request.coordinator_epoch).await?;
                participant.participation.borrow_mut().mark(own.number);
                participant.closed.notify_all();
            }
            MarkerStep::Skip => {}
            MarkerStep::Resolve => return Err(ErrorCode::ConcurrentTransactions),
        }
        drop(lock);
        PartitionLeader::of(self.state, participant.at, self.check_leader()?)?.flush(self.state).await
    }

    /// Asks the coordinator for the ongoing transaction, and aborts the range if there is none.
    pub(crate) async fn resolve(&self) -> Result<(), ErrorCode> {
        let _lock = self.participant.lock.acquire(1).await;
        self.resolve_locked().await
    }

    /// Fails unless this shard has led the partition ever since the participant was created.
    pub(crate) fn check_leader(&self) -> Result<ouzel_broker_core::Partition, ErrorCode> {
        let partition = self.state.topics.owned(self.participant.at)?;
        if partition.leader_epoch == self.participant.leader_epoch { Ok(partition) } else { Err(ErrorCode::NotLeader) }
    }

    async fn resolve_locked(&self) -> Result<(), ErrorCode> {
        let Self { state, participant, .. } = *self;
        let view = self.view()?;
        if !view.is_open {
            return Ok(());
        }
        let producer = ProducerIdentity { id: participant.producer, epoch: view.epoch };
        let request = ResolveRequest { producer, partition: participant.id, last_number: view.last_number };
        let verification = match resolve_transaction(state, request).await {
            Ok(verification) => verification,
            // The topic of the coordinators was deleted.
            Err(ErrorCode::InvalidProducerIdMapping) => None,
            Err(_) => return Err(ErrorCode::CoordinatorNotAvailable),
        };
        if self.view()? != view {
            return Ok(());
        }
        participant.participation.borrow_mut().resolve(verification);
        participant.heard_at.set(state.shard.now());
        if verification.is_none() {
            let producer = ProducerIdentity { epoch: producer.epoch.next().unwrap_or(ProducerEpoch::MAX), ..producer };
            self.log.append_marker(Marker { producer, outcome: Outcome::Abort, number: None }, LeaderEpoch(0)).await?;
            state.partitions.participants.orphan_count.update(|count| count + 1);
            participant.closed.notify_all();
            let (shard, partition, producer) = (state.index.0, participant.id.0, producer.id.0);
            tracing::info!(
                shard,
                partition,
                producer,
                "aborted orphaned batches that do not belong to any transaction"
            );
        }
        Ok(())
    }

    /// Waits a while for the marker of a lower epoch. Without one, the batch's epoch may be wrong, or no marker is due.
    async fn await_marker(&self, terms: BatchTerms) -> Result<(), ErrorCode> {
        let shard = &self.state.shard;
        if timeout_at(shard, shard.now() + MARKER_WAIT, self.participant.closed.notified()).await.is_ok() {
            return Ok(());
        }
        self.verify(terms, false).await?;
        self.resolve().await
    }

    /// Asks the coordinator for a verification, and takes it unless it is void.
    async fn verify(&self, terms: BatchTerms, waits: bool) -> Result<Verified, ErrorCode> {
        let Self { state, participant, .. } = *self;
        let is_stranger = !waits && Participation::is_stranger(self.view()?);
        let request = VerifyRequest {
            producer: ProducerIdentity { id: participant.producer, epoch: terms.epoch },
            partition: participant.id,
            joins: terms.protocol == TransactionProtocol::Implicit,
            waits,
            is_stranger,
        };
        let coordinator = transaction_coordinator(state, participant.producer).await?;
        let verified =
            state.rpc().call(Target::LeaderOf(coordinator), VerifyTransaction { coordinator, request }).await?;
        // A batch that a deposed leader has got committed still counts.
        if let Ok(view) = self.view() {
            participant.participation.borrow_mut().verify(view, verified, is_stranger);
            participant.heard_at.set(state.shard.now());
        }
        Ok(verified)
    }

    fn view(&self) -> Result<ProducerView, ErrorCode> {
        self.check_leader()?;
        let known = self.state.store.producer(self.participant.id, self.participant.producer);
        Ok(known.map_err(|error| error_map::of_storage(&error))?.map_or_else(ProducerView::default, |known| {
            ProducerView {
                epoch: known.epoch,
                is_open: known.open.is_some(),
                last_number: known.marker.and_then(|marker| marker.number),
            }
        }))
    }
}

async fn resolve_transaction(
    state: &ShardState,
    request: ResolveRequest,
) -> Result<Option<TransactionVerification>, ErrorCode> {
    let coordinator = transaction_coordinator(state, request.producer.id).await?;
    Ok(state.rpc().call(Target::LeaderOf(coordinator), ResolveTransaction { coordinator, request }).await?)
}
