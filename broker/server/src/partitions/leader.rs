//! A partition that this shard leads. Every append goes through [`PartitionLeader`], so no other module needs to know
//! whether the log is local or replicated.
//!
//! A `PartitionLeader` is created without allocating and is only valid until the next `await`. Its async methods
//! therefore take it by value, which forces the caller to look the partition up again afterwards.

use std::rc::Rc;

use ouzel_broker_core::Partition;
use ouzel_protocol::mutation::Mutation;
use ouzel_protocol::peer::{write_barrier, write_batch};
use ouzel_protocol::{BatchHeader, Durability, ErrorCode, MetadataVersion, Offset, ProducerStamp, Sequence, SetId};
use ouzel_runtime::Instant;
use ouzel_storage::producers::LeaderState;
use ouzel_storage::{PartitionHandle, ProducerError, Reservation, StorageError};

use crate::partitions::dispatched_batch::{DispatchedBatch, PendingAck};
use crate::partitions::log::PartitionLog;
use crate::replication::local::{LocalReplica, PendingProposal};
use crate::requests::error_map;
use crate::requests::partition_requests::{
    AppendOutcome, AppendTimes, CheckedBatch, NO_STAMP, PartitionRef, TransactionProtocol,
};
use crate::shard::sequence_gaps::SequenceGap;
use crate::shard::state::ShardState;
use crate::shard::status;

/// See the module.
pub(crate) struct PartitionLeader {
    pub(crate) at: PartitionRef,
    partition: Partition,
    log: PartitionHandle,
    /// `None` if the partition has one replica.
    replica: Option<Rc<LocalReplica>>,
}

/// The capacity that is reserved for a batch, in the journal or in a replica set.
pub(crate) enum AppendReservation {
    Journal(Reservation),
    Set(SetId),
}

/// The position of a batch in the log, and the event that acknowledges it.
struct Placement {
    base_offset: Offset,
    max_timestamp: i64,
    log_start: Offset,
    ack: PendingAck,
}

impl PartitionLeader {
    /// Returns the partition if this shard leads it.
    pub(crate) fn find(state: &ShardState, at: PartitionRef) -> Result<Self, ErrorCode> {
        Self::of(state, at, state.topics.owned(at)?)
    }

    /// Returns the leader of a partition that the metadata has just given to this shard.
    pub(crate) fn of(state: &ShardState, at: PartitionRef, partition: Partition) -> Result<Self, ErrorCode> {
        let log = state.store.find(partition.partition_id).map_err(|error| error_map::of_storage(&error))?;
        let replica = partition.set.map(|set| state.replica(set).ok_or(ErrorCode::NotLeader)).transpose()?;
        Ok(Self { at, partition, log, replica })
    }

    /// Returns whether this disk, or too many disks of the replica set, accept no appends.
    pub(crate) fn refuses_appends(&self, state: &ShardState) -> bool {
        state.store.refuses_appends() || self.replica.as_ref().is_some_and(|replica| replica.state().is_full())
    }

    /// Returns the offset that the next batch will get.
    pub(crate) fn next_offset(&self, state: &ShardState) -> Offset {
        state.store.next_offset(&self.log)
    }

    /// Returns the journal bytes that a batch needs if it can be appended immediately, or `None` if it has to wait.
    pub(crate) fn journal_bytes(&self, batch_bytes: usize) -> Option<usize> {
        match &self.replica {
            Some(replica) => replica.has_capacity().then_some(0),
            None => Some(batch_bytes),
        }
    }

    /// Takes the capacity for a batch out of a reservation that includes its [`Self::journal_bytes`].
    pub(crate) fn reserve_from(&self, journal: &mut Reservation, batch_bytes: usize) -> AppendReservation {
        match self.partition.set {
            Some(set) => AppendReservation::Set(set),
            None => AppendReservation::Journal(journal.split(batch_bytes)),
        }
    }

    /// Waits for the capacity for a batch. Cancel-safe.
    pub(crate) async fn reserve(self, state: &ShardState, batch_bytes: usize) -> Result<AppendReservation, ErrorCode> {
        if let Some((set, replica)) = self.partition.set.zip(self.into_replica()) {
            return replica.wait_for_capacity().await.map(|()| AppendReservation::Set(set));
        }

        state.store.reserve(batch_bytes).await.map(AppendReservation::Journal).map_err(|error| refused(state, &error))
    }

    /// Prefetches the memory that the append of a batch will touch.
    pub(crate) fn expect_append(&self, batch_bytes: usize) {
        self.log.expect_append(batch_bytes);
    }

    /// Gives a batch its position in the log, in the current leader epoch. `taken` is the time at which it arrived
    /// here.
    ///
    /// # Errors
    /// The batch is not in the log. Pass the error to [`DispatchedBatch::refused_by_owner`].
    pub(crate) fn try_append(
        &self,
        state: &ShardState,
        reservation: AppendReservation,
        batch: CheckedBatch<'_>,
        taken: Instant,
    ) -> Result<DispatchedBatch, ErrorCode> {
        // The partition may have moved during the wait for its capacity (rule V8).
        let reserved = if let AppendReservation::Set(set) = reservation { Some(set) } else { None };
        if reserved != self.partition.set && !Mutation::RoomNotChecked.is_active() {
            return Err(ErrorCode::NotLeader);
        }

        let leader = self.leader_state(state, batch);
        let placed = match reservation {
            AppendReservation::Journal(reservation) => self.append_locally(state, reservation, &leader, batch)?,
            AppendReservation::Set(set) => self.propose(state, set, &leader, batch)?,
        };
        state.metrics.appended(self.at.topic_id, batch.bytes.len(), batch.header.record_count, taken);
        state.partitions.traffic.count_produced(self.at, batch.bytes.len());

        if leader.refused.is_some()
            && let Some(stamp) = batch.header.producer()
        {
            state.partitions.refusals.borrow_mut().note_appended(self.at, stamp, batch.header, state.shard.wall_ms());
        }

        let outcome = AppendOutcome {
            error: ErrorCode::None,
            base_offset: placed.base_offset,
            leader_epoch: self.partition.leader_epoch,
            durability: Durability::Disk,
            log_start: PartitionLog::new(state, self.partition.partition_id).visible_start(placed.log_start),
            times: AppendTimes { taken, appended: taken, committed: taken },
            // A batch that was sent again has the append time of its first copy.
            log_append_ms: if batch.log_append_ms == NO_STAMP { NO_STAMP } else { placed.max_timestamp },
        };
        Ok(DispatchedBatch { outcome, ack: Some(placed.ack) })
    }

    /// Makes every later leader wait for a version of the metadata before it appends, once the returned proposal is
    /// committed. Returns `None` if there is no other replica.
    pub(crate) fn propose_barrier(&self, version: MetadataVersion) -> Result<Option<PendingProposal>, ErrorCode> {
        let Some(replica) = &self.replica else { return Ok(None) };
        let ((), proposed) = replica.propose(0, |body| {
            write_barrier(self.partition.partition_id, version, body);
            Ok(())
        })?;
        Ok(Some(proposed))
    }

    /// Waits until all batches so far are durable. Cancel-safe.
    pub(crate) async fn flush(self, state: &ShardState) -> Result<(), ErrorCode> {
        let Some(replica) = self.into_replica() else {
            return state.store.flush().await.map_err(|error| error_map::of_storage(&error));
        };

        let ((), earlier) = replica.propose(0, |_| Ok(()))?;
        earlier.committed().await
    }

    /// Waits until no batch so far can become visible later, not even one whose request has timed out. Cancel-safe.
    pub(crate) async fn drain(self, state: &ShardState) {
        if let Some(replica) = self.into_replica() {
            replica.drained().await;
        } else if !state.topics.image().members().is_empty() {
            // A freeze may have ended an earlier leadership. If the log is poisoned, the next append fails.
            let _ = state.store.flush().await;
        }
    }

    /// Releases the log before a wait. If the partition is dropped meanwhile, its handle would keep the awaited memory.
    fn into_replica(self) -> Option<Rc<LocalReplica>> {
        self.replica
    }

    /// Collects the facts for the decision about a batch (rule J17).
    fn leader_state<'a>(&self, state: &ShardState, batch: CheckedBatch<'a>) -> LeaderState<'a> {
        let Some(stamp) = batch.header.producer() else { return LeaderState::default() };
        let elected_ms = self.replica.as_ref().map(|replica| replica.leading_since_ms());
        LeaderState {
            since_ms: elected_ms.max(state.topics.unfrozen_ms(self.partition.partition_id)),
            refused: state.partitions.refusals.borrow().find(self.at, stamp),
            starts_at_zero: batch.header.is_transactional() && batch.protocol == Some(TransactionProtocol::Implicit),
            holder: Some(batch.holder),
        }
    }

    fn append_locally(
        &self,
        state: &ShardState,
        reservation: Reservation,
        leader: &LeaderState,
        batch: CheckedBatch<'_>,
    ) -> Result<Placement, ErrorCode> {
        let epoch = self.partition.leader_epoch;
        let appended = state.store.append_to(reservation, &self.log, epoch, leader, batch.header, batch.bytes);
        let appended = appended.map_err(|error| self.rejected(state, leader, batch.header, &error))?;

        Ok(Placement {
            base_offset: appended.base_offset,
            max_timestamp: appended.max_timestamp,
            log_start: appended.log_start,
            ack: PendingAck::Journal(appended.ack),
        })
    }

    /// Adds a batch to the open entry of a replica set.
    fn propose(
        &self,
        state: &ShardState,
        set: SetId,
        leader: &LeaderState,
        batch: CheckedBatch<'_>,
    ) -> Result<Placement, ErrorCode> {
        let replica = state.replica(set).ok_or(ErrorCode::NotLeader)?;
        replica.check_space()?;

        // As in Kafka, no more replicas are needed than the partition has.
        let min_insync_replicas = batch.min_insync_replicas.min(replica.state().planned_count());
        if min_insync_replicas > 1 && replica.state().keeping_up_count() < min_insync_replicas {
            return Err(ErrorCode::NotEnoughReplicas);
        }

        // A transaction must not commit with batches that can still be lost (rule X2).
        let durability = if batch.header.is_transactional() { Durability::Disk } else { batch.durability };
        let (staged, mut proposed) = replica.propose_at(durability, batch.bytes.len(), |body| {
            let staged = state.store.stage(set, &self.log, self.partition.leader_epoch, leader, batch.header);
            let staged = staged.map_err(|error| self.rejected(state, leader, batch.header, &error))?;
            if !staged.is_duplicate {
                write_batch(self.partition.partition_id, &staged.header, batch.bytes, body);
            }
            Ok(staged)
        })?;
        proposed.min_insync_replicas = min_insync_replicas;

        let ack = if durability == Durability::Replicated {
            PendingAck::Receipts(proposed, self.partition.partition_id)
        } else {
            PendingAck::Majority(proposed)
        };
        Ok(Placement {
            base_offset: staged.header.base_offset,
            max_timestamp: staged.header.max_timestamp,
            log_start: staged.log_start,
            ack,
        })
    }

    /// Returns the error code for a batch that the log has rejected, and records any attempt to overtake a refused
    /// batch, or any gap in its producer's sequence.
    fn rejected(
        &self,
        state: &ShardState,
        leader: &LeaderState,
        header: &BatchHeader,
        error: &StorageError,
    ) -> ErrorCode {
        if let StorageError::Producer { reason, .. } = *error
            && let Some(stamp) = header.producer()
        {
            match reason {
                ProducerError::Overtakes => {
                    state.partitions.refusals.borrow_mut().note_overtaken(self.at, stamp, state.shard.wall_ms());
                }
                ProducerError::OutOfOrder { expected } if !header.is_transactional() => {
                    self.note_gap(state, leader, stamp, expected);
                }
                _ => {}
            }
        }
        refused(state, error)
    }

    /// Passes on a gap in a producer's sequence if a crash could have caused it. That needs a durability level that
    /// acknowledges before the fsync, and a producer whose last stored batch is older than this leader.
    fn note_gap(&self, state: &ShardState, leader: &LeaderState, stamp: ProducerStamp, expected: Sequence) {
        let (early_level, leading_since_ms) = match &self.replica {
            Some(replica) => (Durability::Replicated, replica.leading_since_ms()),
            None => (Durability::Written, state.shard.wall_ms() - status::uptime_ms(state).cast_signed()),
        };
        let level = state.topics.image().topic(self.at.topic_id).map(|topic| topic.config.rules().durability);
        let producer = state.store.producer(self.partition.partition_id, stamp.id).ok().flatten();
        let is_older = producer.is_some_and(|producer| producer.last_used_ms <= leading_since_ms);
        let was_refused = leader.refused.is_some_and(|refused| refused.contains(expected));

        if level == Some(early_level) && is_older && !was_refused && expected.is_at_most(stamp.base_sequence) {
            let leader_epoch = self.partition.leader_epoch;
            let gap = SequenceGap { leader_epoch, producer: stamp.id, expected, got: stamp.base_sequence };
            state.partitions.sequence_gaps.add(self.at, gap);
        }
    }
}

fn refused(state: &ShardState, error: &StorageError) -> ErrorCode {
    if !matches!(
        error,
        StorageError::UnknownPartition { .. } | StorageError::BatchTooLarge { .. } | StorageError::Closing
    ) {
        tracing::debug!(shard = state.index.0, %error, "a batch was refused");
    }
    error_map::of_storage(error)
}
