//! Loads a coordinator by replaying its snapshot, if it has one, and then the rest of its partition's log.

use std::collections::BTreeSet;
use std::ops::Range;

use ouzel_broker_core::{LogEnd, Partition};
use ouzel_protocol::batch::{batches, check_batch};
use ouzel_protocol::holders::{Holder, stored_holder};
use ouzel_protocol::records::{DecodeLimits, DecodedBatch};
use ouzel_protocol::{BatchError, BatchHeader, ErrorCode, Offset, Outcome, PartitionId, ProducerId, SetId};
use ouzel_storage::format::FormatError;
use ouzel_storage::{LogOffsets, StorageError};

use super::machine::StateMachine;
use super::snapshot::{self, SnapshotError, SnapshotReader};
use crate::limits;
use crate::partitions::log::PartitionLog;
use crate::partitions::replica_reads::{FailedRead, read_instead};
use crate::requests::partition_requests::PartitionRef;
use crate::shard::state::ShardState;

/// The reason why a coordinator could not be loaded.
#[derive(Debug, thiserror::Error)]
pub(super) enum LoadError {
    #[error("the partition is not on this shard: {0:?}")]
    NotHere(ErrorCode),
    #[error(transparent)]
    Storage(#[from] StorageError),
    #[error("batch at offset {offset}: {error}")]
    Batch { offset: Offset, error: BatchError },
    #[error("nothing could be read at offset {offset}, although the log ends at {end}")]
    Short { offset: Offset, end: Offset },
}

impl LoadError {
    /// Returns whether the load can succeed after a repair. The repair logs its own errors.
    pub(super) fn awaits_repair(&self) -> bool {
        matches!(self, Self::Storage(StorageError::AwaitsRepair { .. } | StorageError::DamagedRecords { .. }))
    }
}

/// The state of a partition, and counts of the data that was read for it.
pub(super) struct LoadedState<M: StateMachine> {
    pub(super) machine: M,
    /// The record that must be the next one in the log, unless the last batch is recent (rule X13).
    pub(super) next_record: Option<M::Record>,
    /// Bytes that were read from the log, after the snapshot.
    pub(super) tail_bytes: u64,
    /// Bytes of the snapshot, 0 if none was used.
    pub(super) snapshot_bytes: u64,
    /// Offset at which the log continues after the snapshot, 0 if none was used.
    pub(super) snapshot_offset: Offset,
    /// The producers whose records have had no marker yet.
    unmarked: BTreeSet<ProducerId>,
    record_count: u64,
    skipped_count: u64,
    /// Damaged parts of the log that were skipped.
    damaged_count: u64,
    /// Set if a part of the log was read from another replica.
    has_copied: bool,
}

/// Loads the state from the snapshot and the log after it, or from the whole log. Skips records that it does not
/// understand, and logs how many. Damaged batches are read from another replica, or skipped with an error if there
/// are no replicas.
pub(super) async fn from_disk<M: StateMachine>(
    state: &ShardState,
    at: PartitionRef,
    shared: &M::Shared,
) -> Result<LoadedState<M>, LoadError> {
    let Partition { partition_id, set, leader_epoch, .. } = state.topics.owned(at).map_err(LoadError::NotHere)?;
    let log = PartitionLog::new(state, partition_id);
    let LogOffsets { log_start: start, high_watermark: end, .. } = log.local_offsets()?;
    let stored = *state.topics.image().locate(partition_id).expect("the partition is owned").2;
    let log_end = LogEnd::of(&stored, leader_epoch, log.last_epoch()?);
    let empty = || LoadedState::new(M::empty(shared, &state.topics.image()));
    let (mut loaded, from) = match from_snapshot(state, partition_id, start..end, empty()).await {
        Ok(Some(from_snapshot)) => from_snapshot,
        Ok(None) => (empty(), start),
        Err(error) => {
            let shard = state.index.0;
            let partition = at.partition.0;
            tracing::warn!(
                shard, partition, %error,
                "discarding a snapshot of {} and replaying the whole log instead", M::SUBJECT
            );
            // Otherwise a later start might accept the snapshot, after the log has grown beyond its offset.
            snapshot::remove(state, vec![partition_id]).await;
            (empty(), start)
        }
    };

    let mut snapshot_records = loaded.record_count;
    loaded.read_log(state, partition_id, set, from, end).await?;
    if loaded.has_copied && loaded.snapshot_bytes > 0 {
        // The other replica may have removed tombstones that the snapshot needs.
        loaded = empty();
        snapshot_records = 0;
        loaded.read_log(state, partition_id, set, start, end).await?;
    }

    // A marker can only be missing because of damage, and its transaction would otherwise stay pending forever.
    for producer in std::mem::take(&mut loaded.unmarked) {
        if !log.has_ongoing_transaction(producer) {
            loaded.machine.replay_marker(producer, Outcome::Abort);
        }
    }
    loaded.next_record = match log_end {
        LogEnd::Recent => None,
        LogEnd::Stale => loaded.machine.renewal(),
        LogEnd::Lost => loaded.machine.replay_loss(),
    };

    if loaded.record_count > 0 {
        tracing::info!(
            shard = state.index.0,
            partition = at.partition.0,
            snapshot_records,
            log_records = loaded.record_count - snapshot_records,
            skipped = loaded.skipped_count,
            damaged = loaded.damaged_count,
            ?log_end,
            "{} were loaded",
            M::SUBJECT
        );
    }
    Ok(loaded)
}

/// Loads the state from the snapshot. Also returns the offset at which the log continues. Returns `None` if there is
/// no snapshot.
async fn from_snapshot<M: StateMachine>(
    state: &ShardState,
    partition_id: PartitionId,
    log: Range<Offset>,
    mut loaded: LoadedState<M>,
) -> Result<Option<(LoadedState<M>, Offset)>, SnapshotError> {
    let opened = SnapshotReader::open(&state.shard.fs(), state.data_dir(), partition_id).await?;
    let Some(mut reader) = opened else { return Ok(None) };
    let offset = reader.offset();
    if offset > log.end {
        return Err(FormatError::new("offset of a snapshot, at most", log.end.0, offset.0).into());
    }
    if offset < log.start {
        // The log start is after the snapshot's offset. The records between them are gone, and so are their changes.
        return Err(FormatError::new("offset of a snapshot, at least", log.start.0, offset.0).into());
    }
    loaded.snapshot_bytes = reader.file_bytes();
    loaded.snapshot_offset = offset;
    let mut batch_count = 0;
    loop {
        let mut consumed = 0;
        let Some(bytes) = reader.read().await? else { return Ok(Some((loaded, offset))) };
        for batch in batches(bytes) {
            let error = |error| SnapshotError::Batch { batch: batch_count, error };
            let (_, batch) = batch.map_err(error)?;
            let header = check_batch(batch).map_err(error)?;
            loaded.apply_batch(state, header, batch).await.map_err(error)?;
            consumed += batch.len();
            batch_count += 1;
        }
        reader.consume(consumed);
    }
}

impl<M: StateMachine> LoadedState<M> {
    fn new(machine: M) -> Self {
        Self {
            machine,
            next_record: None,
            tail_bytes: 0,
            snapshot_bytes: 0,
            snapshot_offset: Offset::ZERO,
            unmarked: BTreeSet::new(),
            record_count: 0,
            skipped_count: 0,
            damaged_count: 0,
            has_copied: false,
        }
    }

    async fn read_log(
        &mut self,
        state: &ShardState,
        partition_id: PartitionId,
        set: Option<SetId>,
        from: Offset,
        end: Offset,
    ) -> Result<(), LoadError> {
        let log = PartitionLog::new(state, partition_id);
        let mut offset = from;
        while offset < end {
            let bytes_max = limits::COORDINATOR_LOAD_BYTES;
            let plan = log.plan_local_read(offset, bytes_max)?;
            let pieces = match log.read_planned(plan).await {
                Ok(pieces) => pieces,
                Err(error) if set.is_some() => {
                    self.has_copied = true;
                    let read = FailedRead { id: partition_id, set, from: offset, bytes_max, at_least_one: true };
                    read_instead(state, read, error).await?
                }
                Err(error) => {
                    let StorageError::DamagedRecords { end: next, .. } = error else { return Err(error.into()) };
                    self.skip_damage(state, partition_id, offset..next, &error);
                    offset = next;
                    continue;
                }
            };
            let bytes = pieces.concat();
            let from = offset;
            for batch in batches(&bytes) {
                let (header, batch) = batch.map_err(|error| LoadError::Batch { offset, error })?;
                if let Err(error) = self.apply_batch(state, header, batch).await {
                    self.skip_damage(state, partition_id, offset..header.end_offset(), &error);
                }
                self.tail_bytes += batch.len() as u64;
                offset = header.end_offset();
            }
            if offset == from {
                return Err(LoadError::Short { offset, end });
            }
        }
        Ok(())
    }

    /// Skips a damaged part of the log and logs an error. Failing instead would make the coordinator unavailable.
    fn skip_damage(
        &mut self,
        state: &ShardState,
        partition_id: PartitionId,
        offsets: Range<Offset>,
        error: &dyn std::error::Error,
    ) {
        self.damaged_count += 1;
        // The next load will find the same damage, so the loss does not need to be recorded.
        self.machine.replay_loss();
        let shard = state.index.0;
        let partition = partition_id.0;
        let from = offsets.start.0;
        let end = offsets.end.0;
        tracing::error!(shard, partition, from, end, %error, "the log that stores {0} is damaged: the changes in \
             these records are lost; the {0} are rebuilt from the remaining records", M::SUBJECT);
    }

    /// Applies the records of a batch whose checksum is correct. Lets other tasks run in between.
    async fn apply_batch(&mut self, state: &ShardState, header: BatchHeader, batch: &[u8]) -> Result<(), BatchError> {
        if let Some(marker) = header.marker() {
            self.unmarked.remove(&marker.producer.id);
            self.machine.replay_marker(marker.producer.id, marker.outcome);
            return Ok(());
        }
        let producer = header.transaction().map(|producer| producer.id);
        self.unmarked.extend(producer);
        let decoded = DecodedBatch::decode_checked(header, batch, &DecodeLimits::default())?;
        let mut holder = Holder::UNKNOWN;
        for record in decoded.records() {
            let record = record?;
            self.record_count += 1;
            let name = stored_holder(&record);
            if name != holder.as_str() {
                holder = Holder::named(name);
            }
            self.machine.replay_holder(&holder);
            let is_understood = record.key.is_some_and(|key| match producer {
                Some(producer) => self.machine.replay_pending(producer, key, record.value),
                None => self.machine.replay(key, record.value),
            });
            self.skipped_count += u64::from(!is_understood);
            if self.record_count.is_multiple_of(limits::COORDINATOR_LOAD_RECORDS) {
                state.shard.yield_now().await;
            }
        }
        Ok(())
    }
}
