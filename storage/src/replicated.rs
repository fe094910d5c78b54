//! The store's interface for replica sets. Lives on the owner shard.
//!
//! A batch reaches a replicated partition in three steps:
//! 1. The leader *stages* it, which assigns its offset and updates its producer's state, but leaves the log unchanged.
//! 2. Every replica writes the Raft entry that contains the batch to its journal.
//! 3. Once that entry is committed, every replica *applies* the batch, which appends it to the partition and makes it
//!    visible. The journal already has the bytes, so it only gets a reference, which rides along with a later commit.
//!
//! A partition therefore only holds committed records, and never has to be truncated (rule G4). In step 2, most of a
//! large batch may go straight into the segment, past its valid bytes (`journal/replicated_direct_writes.rs`).

use std::ops::Range;

use bytes::Bytes;
use ouzel_protocol::mutation::Mutation;
use ouzel_protocol::peer::{DigestResponse, ReplicaState, Write};
use ouzel_protocol::{BatchHeader, Durability, LeaderEpoch, Offset, PartitionId, ProducerId, SetId};
use ouzel_runtime::Instant;

use crate::cleanup::compaction::{self, CompactionProgress};
use crate::cleanup::delete::raise_log_start;
use crate::cleanup::retention::{self, Retention};
use crate::core::Core;
use crate::core::producer_pool::RoomRequest;
use crate::error::StorageError;
use crate::format::commit::EntryKind;
use crate::format::sets::{BatchOrigin, StoredSets, encode_write};
use crate::journal::replicated_direct_writes::{ReplicatedDirectWrite, Stage};
use crate::metrics::RangeSize;
use crate::read::digests::{DigestScope, digests};
use crate::space::admission::Reservation;
use crate::state::entry::QueuedEntry;
use crate::state::partition::{Partition, Phase, Slices};
use crate::state::producers::LeaderState;
use crate::store::Store;
use crate::write::ack::Ack;
use crate::write::append::{PartitionHandle, admit_producer, append_to_tail, check_batch};
use crate::write::checkpoint::write_checkpoint;
use crate::write::settle::settle;

/// A batch that a leader has accepted.
#[derive(Clone, Copy, Debug)]
pub struct StagedBatch {
    /// The header with the assigned offset and epoch. A duplicate gets the offset and timestamp of its first copy.
    pub header: BatchHeader,
    /// Set if the producer has sent this batch before, in which case it must not be proposed again.
    pub is_duplicate: bool,
    /// The partition's log start offset.
    pub log_start: Offset,
}

impl Store {
    /// Returns the durable logs of this shard's replica sets.
    pub fn stored_sets(&self) -> StoredSets {
        self.0.sets.durable()
    }

    /// Reserves journal space for a replica set's write, ahead of any waiting producers. Cancel-safe.
    ///
    /// # Errors
    /// The log is poisoned or closed.
    pub async fn reserve_for_set(&self, bytes: usize) -> Result<Reservation, StorageError> {
        self.0.permit(bytes).await
    }

    /// Queues a replica set's write. Unless it `is_urgent`, it lingers for a while in the hope of sharing a commit.
    pub fn write_for_set(&self, reservation: Reservation, set: SetId, write: Write, is_urgent: bool) -> Ack {
        let core = &self.0;
        let (header, payload) = encode_write(set, &write);
        let index = core.journal.enqueue(QueuedEntry::of_set(header, &payload, is_urgent), reservation);
        core.journal.hint_replicated_direct_write(&core.config);
        core.sets.note_queued(set, write, index, core.journal.current_number());
        core.admit_waiting();
        Ack { core: core.clone(), index, durability: Durability::Disk }
    }

    /// Removes a retired set from memory and from future checkpoints. The caller must not write to the set again.
    /// Recovery may still return the set, but without entries. If this is cancelled, the set stays until the next
    /// start.
    ///
    /// # Errors
    /// The log is poisoned or closed.
    pub async fn remove_set(&self, set: SetId) -> Result<(), StorageError> {
        // Write an empty snapshot, which discards the set's entries and their direct writes, both now and during
        // replay.
        let write = Write::State { state: ReplicaState::default(), is_snapshot: true };
        let reservation = self.reserve_for_set(write.bytes_max()).await?;
        self.write_for_set(reservation, set, write, false).await?;
        self.0.sets.forget(set);
        Ok(())
    }

    /// Sets how much of the disk reserve is for a *drain*, in which the batches that leaders have already accepted are
    /// stored and applied even though the disk is full.
    pub fn reserve_for_drains(&self, bytes: u64) {
        self.0.space.drain_bytes.set(bytes);
        self.0.space.work.notify_all();
    }

    /// Returns whether there is enough reserved space to store and apply `bytes` of entries while the disk is full.
    pub fn can_drain(&self, bytes: usize) -> bool {
        self.0.can_drain(bytes)
    }

    /// Returns whether a batch of this size qualifies for a direct write. If so, it should get a Raft entry to itself,
    /// so that replicas only have to write it once.
    pub fn may_write_directly(&self, bytes: usize) -> bool {
        self.0.config.may_write_directly(bytes)
    }

    /// Returns the offset that this shard, as the leader, would assign to a partition's next batch.
    pub fn next_offset(&self, partition: &PartitionHandle) -> Offset {
        let partition = partition.0.borrow();
        partition.staged.map_or(partition.end_offset, |(_, end)| end.max(partition.end_offset))
    }

    /// Assigns the next offset to a validated batch, in a partition that this shard leads. Every committed batch must
    /// already have been applied or staged here.
    ///
    /// # Errors
    /// The errors of [`Store::append`].
    pub fn stage(
        &self,
        set: SetId,
        partition: &PartitionHandle,
        epoch: LeaderEpoch,
        leader: &LeaderState,
        header: &BatchHeader,
    ) -> Result<StagedBatch, StorageError> {
        let mut partition = partition.0.borrow_mut();
        check_batch(&self.0, &partition, header)?;
        assert!(epoch >= partition.leader_epoch, "epochs never fall (rule G10)");

        // Continue after the last staged batch, unless that offset is stale because the partition has moved away and
        // grown in the meantime (rule V8).
        let next = match partition.staged {
            Some((_, end)) if end > partition.end_offset || Mutation::StagedIsTrusted.is_active() => end,
            _ => partition.end_offset,
        };

        let first = admit_producer(&self.0, &mut partition, leader, header, next)?;
        let (base_offset, max_timestamp) =
            first.map_or((next, header.max_timestamp), |first| (first.base_offset, first.max_timestamp));
        let header = BatchHeader { base_offset, max_timestamp, leader_epoch: epoch, ..*header };
        if first.is_none() {
            partition.staged = Some((set, header.end_offset()));
        }
        Ok(StagedBatch { header, is_duplicate: first.is_some(), log_start: partition.log_start })
    }

    /// Returns when the oldest unfinished journal write or fsync of any shard on this disk began.
    pub fn disk_busy_since(&self) -> Option<Instant> {
        self.0.config.disk_watch.busy_since()
    }

    /// Rolls back the offsets and producer state of a set's batches that were staged but not applied (rule G5).
    pub fn unstage(&self, set: SetId) {
        for handle in self.0.partitions.all() {
            let mut partition = handle.borrow_mut();
            if partition.staged.take_if(|(of, _)| *of == set).is_some() {
                let end_offset = partition.end_offset;
                self.0.change_producers(&mut partition, |producers| producers.roll_back(end_offset));
            }
        }
    }

    /// Appends a committed batch to its partition, unless it is already there (rule G9). Waits for memory if necessary,
    /// ahead of any producers. Cancel-safe.
    ///
    /// `origin` says where the batch is in a Raft entry in this shard's journal. While the disk is full, only batches
    /// with an origin can be applied.
    ///
    /// # Errors
    /// [`StorageError::OffsetOutOfRange`] if the batch does not follow the last one. The errors of [`Store::reserve`].
    pub async fn apply(
        &self,
        id: PartitionId,
        header: &BatchHeader,
        batch: &[u8],
        origin: Option<BatchOrigin>,
    ) -> Result<(), StorageError> {
        self.append_committed(id, header, batch, origin, Some(0)).await
    }

    /// Implements [`Store::apply`] and [`Store::import`], which explains `idle_ms`.
    async fn append_committed(
        &self,
        id: PartitionId,
        header: &BatchHeader,
        batch: &[u8],
        origin: Option<BatchOrigin>,
        idle_ms: Option<u64>,
    ) -> Result<(), StorageError> {
        let core = &self.0;
        if header.end_offset() <= self.end_offset(id)? {
            return Ok(());
        }

        // Reserve memory, and make sure that the batch won't overwrite a direct write that recovery needs. Hold no
        // handle meanwhile, because it would keep a dropped partition's memory, which we may be waiting for.
        let mut reservation = core.reserve_first(batch.len(), origin.is_some()).await?;
        while is_direct_write_in_the_way(core, id, header, origin) {
            drop(reservation);
            // The following batches would run into the partition's other direct writes, so settle them all with one
            // checkpoint.
            let later = core.journal.next_index();
            settle(core, |direct| direct.location.partition == id && direct.journal_index < later).await?;
            reservation = core.reserve_first(batch.len(), origin.is_some()).await?;
        }
        let handle = core.partitions.find(id)?;
        let mut partition = handle.borrow_mut();

        // The partition may have changed during the waits, so check it again.
        if partition.phase != Phase::Open {
            return Err(StorageError::UnknownPartition { partition: id });
        }
        if header.end_offset() <= partition.end_offset {
            return Ok(());
        }
        if header.base_offset != partition.end_offset {
            return Err(partition.out_of_range(header.base_offset, partition.end_offset));
        }

        // The leader already recorded the producer when it staged the batch.
        if partition.staged.is_none_or(|(_, end)| end <= header.base_offset) {
            follow_producer(core, &mut partition, header, idle_ms);
        }

        partition.is_replica = true;
        let source = source_of(core, &partition, header, origin);
        let mut entry = append_to_tail(core, &handle, &mut partition, header.leader_epoch, header, batch);

        // If the journal already has the bytes in a Raft entry, keep that file and only journal a reference to it.
        if let Some(BatchSource { origin, file, direct }) = source {
            if let Some(direct) = direct {
                core.sets.direct_writes.note_applied(direct.origin, entry.end);
            }
            partition.cover(file, entry.end);
            let body = Bytes::from(origin.encode());
            entry.header.kind = EntryKind::Applied;
            entry = QueuedEntry {
                parts: Slices::new(),
                payload_bytes: body.len(),
                checksum: None,
                body,
                is_urgent: false,
                ..entry
            };
            core.metrics.count(|stats| stats.payload_bytes += batch.len() as u64);
        }

        partition.moved.notify_all();
        let may_end_direct_write =
            entry.header.kind == EntryKind::Data && partition.may_have_direct_write(&core.config);
        drop(partition);

        let index = core.journal.enqueue(entry, reservation);
        if may_end_direct_write {
            core.journal.hint_direct_write(index);
        }
        core.admit_waiting();
        core.evict();
        Ok(())
    }

    /// Advances a partition's end offset to `end` with placeholder batches, which stand in for records that the leader
    /// has already deleted. Cancel-safe.
    ///
    /// # Errors
    /// The errors of [`Store::apply`].
    pub async fn fill(&self, id: PartitionId, end: Offset) -> Result<(), StorageError> {
        self.fill_before(id, end, LeaderEpoch(u32::MAX)).await
    }

    /// Implements [`Store::fill`]. The placeholders' epoch is capped at `next_epoch`, which is that of the batch that
    /// will follow them, because after journal damage the partition may still have the higher epoch of a lost batch.
    async fn fill_before(&self, id: PartitionId, end: Offset, next_epoch: LeaderEpoch) -> Result<(), StorageError> {
        while self.end_offset(id)? < end {
            let epoch = self.0.partitions.find(id)?.borrow().leader_epoch.min(next_epoch);
            let placeholder = BatchHeader::placeholder(self.end_offset(id)?, end, epoch);
            tracing::debug!(partition = id.0, from = placeholder.base_offset.0, end = end.0, "filling removed offsets");
            self.apply(id, &placeholder, &placeholder.to_bytes(), None).await?;
        }
        Ok(())
    }

    /// Appends a batch that was copied from another replica, and fills any gap before it with placeholder batches.
    /// `idle_ms` is what [`Store::producer_idle_ms`] returned on that replica. Cancel-safe.
    ///
    /// # Errors
    /// The errors of [`Store::apply`].
    pub async fn import(
        &self,
        id: PartitionId,
        header: &BatchHeader,
        batch: &[u8],
        idle_ms: Option<u64>,
    ) -> Result<(), StorageError> {
        // The other replica's placeholder may start at a different offset than ours has to, so we build our own.
        if header.is_placeholder() {
            return self.fill(id, header.end_offset()).await;
        }

        // The batch keeps its epoch (rule G31).
        let mut leader_epoch = header.leader_epoch;
        if Mutation::CopyRestampsEpoch.is_active() {
            leader_epoch = leader_epoch.max(self.0.partitions.find(id)?.borrow().leader_epoch);
        }
        self.fill_before(id, header.base_offset, leader_epoch).await?;
        self.append_committed(id, &BatchHeader { leader_epoch, ..*header }, batch, None, idle_ms).await
    }

    /// Returns the time since a producer's last batch, or `None` if the producer is unknown or has expired.
    pub fn producer_idle_ms(&self, id: PartitionId, producer: ProducerId) -> Option<u64> {
        let used_ms = self.0.partitions.find(id).ok()?.borrow().producers.producer(producer)?.last_used_ms;
        let idle_ms = self.0.shard.wall_ms().saturating_sub(used_ms).max(0).cast_unsigned();
        (idle_ms < self.0.config.producers.expiration_ms).then_some(idle_ms)
    }

    /// Checkpoints the current producer state. Without that, replay would rebuild the state from the batches, and bring
    /// back the producers that [`Store::import`] has left out. Only call it after an import.
    ///
    /// # Errors
    /// The log is poisoned or closed, or the disk is full.
    pub async fn save_producers(&self) -> Result<(), StorageError> {
        let core = &self.0;
        Ack { core: core.clone(), index: core.journal.next_index() - 1, durability: Durability::Disk }.await?;
        write_checkpoint(core, core.journal.last_released_file()).await
    }

    /// Waits until everything that has been appended on this shard so far is durable. Cancel-safe.
    ///
    /// # Errors
    /// The log is poisoned or closed.
    pub async fn flush(&self) -> Result<(), StorageError> {
        Ack { core: self.0.clone(), index: self.0.journal.request_commit(), durability: Durability::Disk }
            .await
            .map(drop)
    }

    /// Durably raises the log start offset. The segments below it stay until [`Store::tidy`] deletes them.
    ///
    /// # Errors
    /// The errors of [`Store::advance_log_start`].
    pub async fn raise_log_start(&self, id: PartitionId, to: Offset) -> Result<(), StorageError> {
        raise_log_start(&self.0, id, to).await.map(drop)
    }

    /// Estimates the size of a range of offsets without doing any I/O. Returns `None` if the log has none of them.
    pub fn range_size(&self, id: PartitionId, offsets: Range<Offset>) -> Option<RangeSize> {
        let handle = self.0.partitions.find(id).ok()?;
        let partition = handle.borrow();
        let from = offsets.start.max(partition.log_start);
        let first = partition.segments.partition_point(|segment| segment.end_offset <= from);
        let parts = partition.segments.range(first..).filter_map(|segment| {
            let count = segment.end_offset.min(offsets.end).0.saturating_sub(segment.base.max(from).0);
            let all_count = segment.end_offset.0.saturating_sub(segment.base.0);
            let all_bytes = segment.end - segment.start;
            (count > 0).then(|| RangeSize {
                bytes: (u128::from(all_bytes) * u128::from(count) / u128::from(all_count)) as u64,
                bytes_min: if count == all_count { all_bytes } else { 0 },
                offset_count: count,
                since_ms: segment.times.first_append_ms,
            })
        });
        parts.reduce(|sum, part| RangeSize {
            bytes: sum.bytes + part.bytes,
            bytes_min: sum.bytes_min + part.bytes_min,
            offset_count: sum.offset_count + part.offset_count,
            ..sum
        })
    }

    /// Returns how far a partition has been compacted, or no progress if the partition isn't open.
    pub fn compaction_progress(&self, id: PartitionId) -> CompactionProgress {
        let progress = self.0.partitions.find(id).map(|of| compaction::progress(&of.borrow(), self.0.shard.wall_ms()));
        progress.unwrap_or_default()
    }

    /// Keeps a partition due for compaction until it is compacted up to `to`, because another replica is waiting for
    /// that (rule G21).
    pub fn hasten_compaction(&self, id: PartitionId, to: Offset) {
        if let Ok(handle) = self.0.partitions.find(id) {
            let mut partition = handle.borrow_mut();
            partition.compaction_awaited = partition.compaction_awaited.max(to.min(partition.end_offset));
        }
    }

    /// Returns the digests of the first batches or records in `offsets`, skipping placeholder batches. This takes turns
    /// with other background work. Cancel-safe.
    ///
    /// # Errors
    /// The errors of [`Store::read`].
    pub async fn digests(
        &self,
        id: PartitionId,
        offsets: Range<Offset>,
        scope: DigestScope,
    ) -> Result<DigestResponse, StorageError> {
        digests(&self.0, id, offsets, scope).await
    }

    /// Returns how many bytes of memory one compaction may use for its keys.
    pub fn compaction_bytes_max(&self) -> usize {
        self.0.compaction_bytes_max()
    }

    /// Rolls the active segment if it is old enough. Returns the new log start offset if retention calls for one.
    ///
    /// # Errors
    /// [`StorageError::UnknownPartition`].
    pub fn roll(&self, id: PartitionId, keep: Retention) -> Result<Option<Offset>, StorageError> {
        retention::roll(&self.0, id, keep)
    }

    /// Removes the segments below the log start. Cancel-safe.
    ///
    /// # Errors
    /// The errors of [`Store::expire`].
    pub async fn tidy(&self, id: PartitionId) -> Result<(), StorageError> {
        retention::remove_expired(&self.0, id).await.map(drop)
    }
}

/// Updates the producer state with a committed batch, whose producer has been idle for `idle_ms`.
///
/// `None` means that the replica we are copying from has forgotten the producer, so we don't add it either. If we
/// already know it, or need it to find the end of a transaction, we record the batch but mark the producer as expired.
///
/// If we have received that replica's producer state ahead of its records, the state takes effect once we have appended
/// the last batch that it covers (rule G30).
fn follow_producer(core: &Core, partition: &mut Partition, header: &BatchHeader, idle_ms: Option<u64>) {
    let limits = core.config.producers;
    if let Some(producer) = header.identity()
        && (idle_ms.is_some() || header.is_transactional() || partition.producers.producer(producer.id).is_some())
    {
        let used_ms = core.shard.wall_ms().saturating_sub_unsigned(idle_ms.unwrap_or(limits.expiration_ms));
        core.make_room(partition, producer.id, None, RoomRequest::Mandatory);
        core.change_producers(partition, |producers| producers.follow(header, used_ms, limits));
    }

    if partition.producers.awaited(header.base_offset).is_some()
        && core.change_producers(partition, |producers| producers.reach(header.end_offset()))
    {
        core.shed_producers(partition);
    }
}

/// The Raft entry in the journal that holds a committed batch's bytes.
struct BatchSource {
    origin: BatchOrigin,
    /// The journal file with that entry, which must not be recycled while the partition refers to it.
    file: u64,
    direct: Option<ReplicatedDirectWrite>,
}

/// Returns the Raft entry that the partition's next batch can refer to, or `None` if the batch must be journaled in
/// full. That is the case if the entry's file is being released, or if a direct write mispredicted its location.
fn source_of(
    core: &Core,
    partition: &Partition,
    header: &BatchHeader,
    origin: Option<BatchOrigin>,
) -> Option<BatchSource> {
    let origin = origin?;
    let file = core.sets.file_of(origin)?;

    let direct = core.sets.direct_writes.get(origin).filter(|direct| direct.batch == *header);
    if let Some(direct) = direct
        && partition.location_after(0, header.total_bytes(), &core.config) != Some(direct.location)
    {
        return None;
    }
    Some(BatchSource { origin, file, direct })
}

/// Returns whether the next batch of a partition would overwrite a replicated direct write that recovery needs.
fn is_direct_write_in_the_way(core: &Core, id: PartitionId, header: &BatchHeader, origin: Option<BatchOrigin>) -> bool {
    if core.sets.direct_writes.is_empty() {
        return false;
    }
    let Ok(handle) = core.partitions.find(id) else { return false };
    let partition = handle.borrow();
    let Some(location) = partition.location_after(0, header.total_bytes(), &core.config) else { return false };

    let own = source_of(core, &partition, header, origin).and_then(|source| source.direct).map(|direct| direct.origin);
    let is_needed = |direct: &ReplicatedDirectWrite| direct.stage < Stage::Settled && Some(direct.origin) != own;
    header.base_offset == partition.end_offset && core.sets.direct_writes.find_at(location, is_needed).is_some()
}
