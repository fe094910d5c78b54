//! The store: one shard's storage as the broker sees it. Lives on the owner shard, `!Send`, cheap to clone.
//!
//! A node starts by calling `recover` once, and then [`Store::create`] on every shard. Next,
//! [`crate::NodeStateFile::write`] switches atomically to the new journals, after which the node calls [`Store::begin`]
//! and finally `remove_old_journals`.

use std::ops::Range;
use std::path::Path;
use std::rc::Rc;

use bytes::Bytes;
use ouzel_protocol::batch::BatchHeader;
use ouzel_protocol::holders::Holdings;
use ouzel_protocol::{
    Incarnation, IsolationLevel, LeaderEpoch, MetadataVersion, Offset, PartitionId, ProducerId, ShardIndex,
};
use ouzel_runtime::{Shard, SharedSlice, prefetch};

use crate::background::BackgroundTurn;
use crate::cleanup::compaction::{self, Compaction, CompactionResult};
use crate::cleanup::delete;
use crate::cleanup::erasure::erase_journal;
use crate::cleanup::retention::{self, Retention};
use crate::cleanup::strays::remove_strays;
use crate::codecs::runner::CodecRunner;
use crate::config::{CARRY_BYTES_MAX, PartitionConfig, StoreConfig};
use crate::copies::Proof;
use crate::core::Core;
use crate::core::full_disk::space_watch;
use crate::error::StorageError;
use crate::format::assignment_epoch::AssignmentEpoch;
use crate::format::producers::Producer;
use crate::lifecycle::Stage;
use crate::log_offsets::LogOffsets;
use crate::memory_scale::MemoryScale;
use crate::metrics::{PartitionSegments, StoreMeasures, StoreStats};
use crate::read::epochs;
use crate::read::fetch;
use crate::read::timestamps;
use crate::read::{self, ReadPlan};
use crate::recovery::create::create;
use crate::space::admission::Reservation;
use crate::state::excess::ExcessLines;
use crate::state::partition::Partition;
use crate::state::producers::LeaderState;
use crate::state::recovered::RecoveredShard;
use crate::write::ack::AppendResult;
use crate::write::append::{PartitionHandle, append};
use crate::write::checkpoint::write_checkpoint;
use crate::write::removal::{remove_replaced, remove_spares};
use crate::write::sync::{limit_segment_descriptors, sync_segments};
use crate::write::witness::write_witness;
use crate::write::write_back::write_back_partition;

/// One shard's storage.
#[derive(Clone)]
pub struct Store(pub(crate) Rc<Core>);

impl Store {
    /// Opens the storage of one shard for a new start of the node. Creates a journal that holds the tails of the
    /// recovered partitions, and its first checkpoint, and syncs both. The journals of earlier starts are not changed,
    /// so a crash before the node state is written has no effect.
    ///
    /// # Errors
    /// The error of the disk. If the disk is full, appends are refused, and the start fails only if the journal does
    /// not fit.
    pub async fn create(
        shard: &Shard,
        data_dir: &Path,
        index: ShardIndex,
        incarnation: Incarnation,
        journal_id: u64,
        config: StoreConfig,
        recovered: impl Into<RecoveredShard>,
    ) -> Result<Self, StorageError> {
        create(shard, data_dir, index, incarnation, journal_id, config, recovered.into()).await.map(Self)
    }

    /// Allows appends. Call this once the start is committed.
    pub fn begin(&self) {
        self.0.lifecycle.enter(Stage::Open);
        self.0.prepare_file_if_needed();
        self.0.shard.spawn(remove_strays(self.0.clone()));
        self.0.shard.spawn(read::scrub::recheck_damage(self.0.clone()));
        // Before, the reserve could take the space that another shard releases for its start.
        self.0.shard.spawn(space_watch(self.0.clone()));
    }

    /// Sets the number of descriptors for segments, and closes the segments beyond it. Call it periodically, because
    /// segments that were in use or not synced may be left over.
    pub fn limit_segment_descriptors(&self, descriptors: usize) {
        limit_segment_descriptors(&self.0, descriptors);
    }

    /// Opens a partition that has no record yet, for its first assignment epoch. Its files are created by its first
    /// write-back.
    pub fn open_partition(&self, id: PartitionId, config: PartitionConfig) {
        if !self.has_partition(id) {
            self.0.partitions.add(Partition::new(id, config, self.0.cache.ledger()));
        }
    }

    /// Opens an empty copy of a partition that this node may have had before, and journals the number of its assignment
    /// epoch.
    ///
    /// # Errors
    /// The log is poisoned or closed.
    pub async fn begin_assignment(
        &self,
        id: PartitionId,
        assignment_epoch: AssignmentEpoch,
        config: PartitionConfig,
    ) -> Result<(), StorageError> {
        delete::begin_assignment(&self.0, id, assignment_epoch, config).await
    }

    /// Journals the drop, then removes the partition's files. Wakes the tasks that wait for the partition.
    ///
    /// # Errors
    /// [`StorageError::UnknownPartition`], or the error of the disk.
    pub async fn drop_partition(&self, id: PartitionId, proof: Proof) -> Result<(), StorageError> {
        delete::drop_partition(&self.0, id, proof).await
    }

    /// Changes a partition's settings from the next append on.
    ///
    /// # Errors
    /// [`StorageError::UnknownPartition`].
    pub fn set_config(&self, id: PartitionId, config: PartitionConfig) -> Result<(), StorageError> {
        self.0.partitions.find(id)?.borrow_mut().config = config;
        Ok(())
    }

    /// Waits, first come first served, until `bytes` fit the dirty budget and the journal. This back-pressure slows
    /// producers down. Cancel-safe.
    ///
    /// # Errors
    /// [`StorageError::DiskFull`] (retriable), [`StorageError::BatchTooLarge`], the poison, or
    /// [`StorageError::Closing`].
    pub async fn reserve(&self, bytes: usize) -> Result<Reservation, StorageError> {
        self.0.reserve(bytes).await
    }

    /// Does the same as [`reserve`](Self::reserve), for several batches of `bytes` in all, but never waits. Returns
    /// `None` if it would have to wait or if appends are refused. The caller must append the batches at once, without
    /// an `.await` in between.
    #[must_use]
    pub fn try_reserve(&self, bytes: usize) -> Option<Reservation> {
        self.0.try_reserve(bytes)
    }

    /// Returns whether an append would be refused now, because the log is poisoned, the disk is full, or the store is
    /// not open.
    pub fn refuses_appends(&self) -> bool {
        self.0.check_appends().is_err()
    }

    /// Appends one checked batch. Its offset and its order are fixed when this returns (*dispatched*). The returned
    /// future resolves when the batch is acknowledged (*produced*). The stored batch has `header` in place of its own
    /// one; they may differ in timestamps, and the CRC must be right. If an idempotent producer sends a batch that is
    /// in the log already, it is not appended again: the result is the position of the first copy, and the future of
    /// its acknowledgement.
    ///
    /// # Errors
    /// The batch is refused, or appends are at present. Nothing was appended then.
    pub fn append(
        &self,
        reservation: Reservation,
        id: PartitionId,
        epoch: LeaderEpoch,
        header: &BatchHeader,
        batch: &[u8],
    ) -> Result<AppendResult, StorageError> {
        self.append_to(reservation, &self.find(id)?, epoch, &LeaderState::default(), header, batch)
    }

    /// Returns the open partition `id`, and prefetches its memory. A caller with several partitions looks all of them
    /// up first.
    ///
    /// # Errors
    /// [`StorageError::UnknownPartition`].
    pub fn find(&self, id: PartitionId) -> Result<PartitionHandle, StorageError> {
        let handle = self.0.partitions.find(id)?;
        prefetch(&*handle);
        Ok(PartitionHandle(handle))
    }

    /// Does the same as [`append`](Self::append), for a partition that has been looked up, and with the facts that only
    /// its `leader` has.
    ///
    /// # Errors
    /// The errors of [`append`](Self::append).
    pub fn append_to(
        &self,
        reservation: Reservation,
        partition: &PartitionHandle,
        epoch: LeaderEpoch,
        leader: &LeaderState,
        header: &BatchHeader,
        batch: &[u8],
    ) -> Result<AppendResult, StorageError> {
        append(&self.0, reservation, &partition.0, epoch, leader, header, batch)
    }

    /// Estimates the producers in the shard's pool that cannot be forgotten, by holder (rule J18).
    pub fn live_producers(&self) -> Holdings {
        self.0.live_producers()
    }

    /// Returns the data directory, which contains all durable files.
    pub fn data_dir(&self) -> &Path {
        &self.0.data_dir
    }

    /// Returns the offset that the next batch gets.
    ///
    /// # Errors
    /// [`StorageError::UnknownPartition`].
    pub fn end_offset(&self, id: PartitionId) -> Result<Offset, StorageError> {
        Ok(self.0.partitions.find(id)?.borrow().end_offset)
    }

    /// Returns the leader epoch of the last batch.
    ///
    /// # Errors
    /// [`StorageError::UnknownPartition`].
    pub fn last_epoch(&self, id: PartitionId) -> Result<LeaderEpoch, StorageError> {
        Ok(self.0.partitions.find(id)?.borrow().leader_epoch)
    }

    /// Returns the bounds of a partition for its readers.
    ///
    /// # Errors
    /// [`StorageError::UnknownPartition`].
    pub fn offsets(&self, id: PartitionId) -> Result<LogOffsets, StorageError> {
        Ok(self.0.partitions.find(id)?.borrow().offsets())
    }

    /// Returns the log start: the offset of the first record that the partition keeps.
    ///
    /// # Errors
    /// [`StorageError::UnknownPartition`].
    pub fn log_start(&self, id: PartitionId) -> Result<Offset, StorageError> {
        Ok(self.0.partitions.find(id)?.borrow().log_start)
    }

    /// Returns the durable state of the partition's idempotent producers, by id.
    ///
    /// # Errors
    /// [`StorageError::UnknownPartition`].
    pub fn producers(&self, id: PartitionId) -> Result<Vec<(ProducerId, Producer)>, StorageError> {
        let handle = self.0.partitions.find(id)?;
        let partition = handle.borrow();
        Ok(partition.producers.producers_at(
            partition.high_watermark(),
            self.0.shard.wall_ms(),
            self.0.config.producers,
        ))
    }

    /// Returns the first offset of each segment. The names of their files contain it.
    ///
    /// # Errors
    /// [`StorageError::UnknownPartition`].
    pub fn segment_bases(&self, id: PartitionId) -> Result<Vec<Offset>, StorageError> {
        Ok(self.0.partitions.find(id)?.borrow().segments.iter().map(|segment| segment.base).collect())
    }

    /// Returns the stored bytes of the partition.
    ///
    /// # Errors
    /// [`StorageError::UnknownPartition`].
    pub fn stored_bytes(&self, id: PartitionId) -> Result<u64, StorageError> {
        Ok(self.0.partitions.find(id)?.borrow().stored_bytes())
    }

    /// Returns the number and age of the partition's segments.
    ///
    /// # Errors
    /// [`StorageError::UnknownPartition`].
    pub fn segments(&self, id: PartitionId) -> Result<PartitionSegments, StorageError> {
        Ok(self.0.partitions.find(id)?.borrow().segments_status())
    }

    /// Returns whether the partition is open on this shard.
    pub fn has_partition(&self, id: PartitionId) -> bool {
        self.0.partitions.find(id).is_ok()
    }

    /// Reads up to `bytes_max` bytes from offset `from` on, if the tail in memory has them. Appends them to `pieces` as
    /// whole batches in order. Returns false, and appends nothing, if the read needs the disk. With `at_least_one`, the
    /// first batch may exceed `bytes_max`.
    ///
    /// # Errors
    /// [`StorageError::OffsetOutOfRange`], [`StorageError::UnknownPartition`].
    pub fn read_cached(
        &self,
        id: PartitionId,
        from: Offset,
        bytes_max: usize,
        at_least_one: bool,
        pieces: &mut Vec<SharedSlice>,
    ) -> Result<bool, StorageError> {
        let handle = self.0.partitions.find(id)?;
        let partition = handle.borrow();
        read::check_range(&partition, from)?;
        if from == partition.high_watermark() {
            return Ok(true);
        }

        let is_cached =
            partition.tail.cached_from(from, partition.visible(), bytes_max, at_least_one, pieces).is_some();
        if is_cached {
            self.0.metrics.read_memory();
        }
        Ok(is_cached)
    }

    /// Returns an upper bound for the size of the batches that have a range of offsets, without reading them. Returns
    /// `None` if the tail in memory does not have them.
    pub fn cached_bytes(&self, id: PartitionId, offsets: Range<Offset>) -> Option<usize> {
        Some(self.0.partitions.find(id).ok()?.borrow().tail.bytes_of(offsets)? as usize)
    }

    /// Plans a read of up to `bytes_max` bytes from offset `from` on. Does no I/O and never waits. With `at_least_one`,
    /// the first batch may exceed `bytes_max`.
    ///
    /// # Errors
    /// [`StorageError::OffsetOutOfRange`], [`StorageError::UnknownPartition`].
    pub fn plan_read(
        &self,
        id: PartitionId,
        from: Offset,
        bytes_max: usize,
        at_least_one: bool,
    ) -> Result<ReadPlan, StorageError> {
        read::plan(&self.0.partitions.find(id)?.borrow(), from, bytes_max, at_least_one)
    }

    /// Returns about how much memory a read from offset `from` allocates for its first batch. Returns 0 if the batch is
    /// in memory, or if the read would fail. Cancel-safe.
    pub async fn first_batch_bytes(&self, id: PartitionId, from: Offset) -> usize {
        read::large::first_batch_bytes(&self.0, id, from).await
    }

    /// Executes a plan. Returns whole batches in order. The first one may start before the requested offset.
    /// Cancel-safe.
    ///
    /// # Errors
    /// [`StorageError::DamagedRecords`] if the first batch is damaged, [`StorageError::Corrupt`] if stored bytes have
    /// no checksum, [`StorageError::Io`], or the errors of [`Store::plan_read`] if the log has changed since.
    pub async fn read(&self, plan: ReadPlan) -> Result<Vec<Bytes>, StorageError> {
        read::execute(&self.0, plan).await
    }

    /// Plans and reads for a consumer that is behind. A read from the disk waits for a turn among the background work,
    /// is shared with other consumers, and is small while somebody appends. Reads ahead. Cancel-safe.
    ///
    /// # Errors
    /// The errors of [`Store::read`].
    pub async fn fetch(
        &self,
        id: PartitionId,
        from: Offset,
        bytes_max: usize,
        at_least_one: bool,
    ) -> Result<Vec<Bytes>, StorageError> {
        fetch::fetch(&self.0, id, from, bytes_max, at_least_one).await
    }

    /// Begins the disk read of a [`fetch`](Self::fetch) that follows soon, if the disk and the cache are free for it.
    pub fn prefetch(&self, id: PartitionId, from: Offset, bytes_max: usize) {
        fetch::prefetch(&self.0, id, from, bytes_max);
    }

    /// Reads up to `bytes_max` bytes of stored records from offset `from` on, or one batch, and checks them. Returns
    /// the offset to continue at, or `None` if no segment has the records from there on yet. Skips damaged records and
    /// logs them once.
    ///
    /// # Errors
    /// [`StorageError::UnknownPartition`], [`StorageError::Io`].
    pub async fn scrub(&self, id: PartitionId, from: Offset, bytes_max: usize) -> Result<Option<Offset>, StorageError> {
        read::scrub::scrub(&self.0, id, from, bytes_max).await
    }

    /// Waits until the durable end is beyond `offset`, the partition is dropped, or the store stops. Cancel-safe.
    pub async fn wait_durable(&self, id: PartitionId, offset: Offset) {
        read::wait_visible(&self.0, id, offset, IsolationLevel::ReadUncommitted).await;
    }

    /// Returns the header of the batch that holds an offset, or `None` at the durable end. If compaction has removed
    /// that batch, returns the header of the next one. A read from disk waits for a turn among the background work.
    ///
    /// # Errors
    /// The errors of [`Store::read`].
    pub async fn header_at(&self, id: PartitionId, offset: Offset) -> Result<Option<BatchHeader>, StorageError> {
        epochs::header_at(&self.0, id, offset).await
    }

    /// Returns the leader epoch of the batch of [`header_at`](Self::header_at). Reads the batch at the log start once.
    ///
    /// # Errors
    /// The errors of [`Store::read`].
    pub async fn epoch_at(&self, id: PartitionId, offset: Offset) -> Result<Option<LeaderEpoch>, StorageError> {
        epochs::epoch_at(&self.0, id, offset).await
    }

    /// Returns the offset and timestamp of the first record at or after `timestamp` (milliseconds), or `None` if there
    /// is none.
    ///
    /// # Errors
    /// The errors of [`Store::read`].
    pub async fn offset_for_timestamp(
        &self,
        id: PartitionId,
        timestamp: i64,
    ) -> Result<Option<(Offset, i64)>, StorageError> {
        timestamps::offset_for_timestamp(&self.0, id, timestamp).await
    }

    /// Returns the offset and timestamp (milliseconds) of the newest record, or `None` if there is none. Of several
    /// with the same timestamp, it is the first. Waits up to a second for records that are not durable yet.
    ///
    /// # Errors
    /// The errors of [`Store::read`].
    pub async fn newest_record(&self, id: PartitionId) -> Result<Option<(Offset, i64)>, StorageError> {
        timestamps::newest_record(&self.0, id).await
    }

    /// Raises the log start to `to`, and removes the segments that are wholly below it. The change is durable when this
    /// returns. Returns the log start.
    ///
    /// # Errors
    /// [`StorageError::OffsetOutOfRange`] if `to` is beyond the durable end, or the error of the disk.
    pub async fn advance_log_start(&self, id: PartitionId, to: Offset) -> Result<Offset, StorageError> {
        delete::advance_log_start(&self.0, id, to).await
    }

    /// Returns whether [`Self::expire`] would change anything. Cheap.
    ///
    /// # Errors
    /// [`StorageError::UnknownPartition`].
    pub fn has_expired(&self, id: PartitionId, keep: Retention) -> Result<bool, StorageError> {
        retention::has_expired(&self.0, id, keep)
    }

    /// Ends the active segment if it is old enough, and deletes segments by the rules. Durable when it returns. Returns
    /// the log start. Reads in progress complete.
    ///
    /// # Errors
    /// [`StorageError::UnknownPartition`], or the error of the disk.
    pub async fn expire(&self, id: PartitionId, keep: Retention) -> Result<Offset, StorageError> {
        retention::expire(&self.0, id, keep).await
    }

    /// Returns the share of bytes written since the last compaction, if a compaction is due. Cheap.
    ///
    /// # Errors
    /// [`StorageError::UnknownPartition`].
    pub fn compaction_due(&self, id: PartitionId, rules: Compaction) -> Result<Option<f64>, StorageError> {
        compaction::compaction_due(&self.0, id, rules)
    }

    /// Rewrites the older segments so that only the latest record of each key is left. Works in short slices, and
    /// pauses while somebody appends. Reads in progress complete. The result is durable after
    /// [`Self::remove_replaced`]. If the future is dropped, the next start removes the unfinished files.
    ///
    /// # Errors
    /// [`StorageError::UnknownPartition`] if the partition is dropped or retention deletes segments meanwhile, or the
    /// error of the disk. The log still has all of its records then.
    pub async fn compact(&self, id: PartitionId, rules: Compaction) -> Result<CompactionResult, StorageError> {
        compaction::compact(&self.0, id, rules).await
    }

    /// Makes all compactions durable, and removes the files of the segments that they have replaced.
    ///
    /// # Errors
    /// The error of the disk.
    pub async fn remove_replaced(&self) -> Result<(), StorageError> {
        remove_replaced(&self.0).await
    }

    /// Overwrites the journal's copies of all records that have been removed from the log. Returns false if the disk
    /// is full or the journal has had no file to spare. Must not be cancelled while the store runs.
    ///
    /// # Errors
    /// [`StorageError::Closing`], or the error of the disk.
    pub async fn erase_journal(&self) -> Result<bool, StorageError> {
        erase_journal(&self.0).await
    }

    /// Waits for a turn to read from disk for a consumer that is behind. A task that has a turn must not wait for
    /// another one.
    pub async fn background_turn(&self) -> BackgroundTurn {
        self.0.background.turn().await
    }

    /// Returns the counters since the start, and the present sizes.
    pub fn stats(&self) -> StoreStats {
        self.0.stats()
    }

    /// Returns the measurements since the start.
    pub fn measures(&self) -> StoreMeasures {
        self.0.metrics.measures(self.0.pacer.confirmed_limit(self.0.shard.now()))
    }

    /// Returns whether unsent responses keep so much evicted memory alive that producers may have to wait for it.
    pub fn is_cache_pinned(&self) -> bool {
        self.0.evicted_bytes() > self.0.cache.budget() / 8 * 3
    }

    /// Returns the runner of all work that inspects, unpacks or compresses records.
    pub fn codecs(&self) -> &CodecRunner {
        &self.0.codecs
    }

    /// Sets the memory budget of chunks in bytes, between a quarter of the scaled `cache_bytes_max` and all of it.
    pub fn set_memory_budget(&self, bytes: usize) {
        let cache = &self.0.cache;
        let before = cache.budget();
        cache.set_budget(bytes);

        if cache.budget() >= before {
            return;
        }

        // The caller may be about to allocate, and the allocator can only reuse what has been freed by then.
        self.0.evict();
        cache.ledger().trim();
        if cache.is_far_over_budget() {
            // An append would free the rest, but none may follow.
            cache.work.notify_all();
        }
    }

    /// Scales `cache_bytes_max` and `compaction_bytes_max`. The cache follows when its budget is set next.
    pub fn set_memory_scale(&self, scale: MemoryScale) {
        self.0.cache.scale.set(scale);
    }

    /// Makes this store take turns for large batches with the other stores that have these lines.
    pub fn share_excess(&self, lines: &ExcessLines) {
        self.0.excess.lines.replace(lines.clone());
    }

    /// Stores durably that this start is committed, with a version that the metadata log has. Call it on shard 0 before
    /// the node serves, so that [`crate::later_journals`] can tell these journals from those of an interrupted start.
    ///
    /// # Errors
    /// The error of the disk.
    pub async fn note_committed_start(&self, version: MetadataVersion) -> Result<(), StorageError> {
        self.note_metadata_version(version);
        crate::write::witness::write_witness(&self.0, false).await
    }

    /// Notes that the metadata log has this version durably. The witness stores it, and the next recovery reports it.
    pub fn note_metadata_version(&self, version: MetadataVersion) {
        self.0.witness.metadata_version.set(version);
        self.0.witness.note_change(self.0.shard.now());
    }

    /// Returns the error that poisoned the log, if any.
    pub fn poisoned(&self) -> Option<StorageError> {
        self.0.lifecycle.poisoned()
    }

    /// Stops the store. Refuses new appends, and makes all appended batches durable and acknowledges them. Then writes
    /// large tails into segments, and writes a checkpoint and the witness. Without this call, the next recovery only
    /// takes longer.
    ///
    /// # Errors
    /// The error of the disk.
    pub async fn close(&self) -> Result<(), StorageError> {
        let core = &self.0;
        core.lifecycle.enter(Stage::Stopping);
        core.wake_everyone();
        core.lifecycle.wait_ended().await;

        // The later steps may fail on a full disk.
        write_witness(core, false).await?;

        for handle in core.partitions.all() {
            let (id, writable) = {
                let partition = handle.borrow();
                (partition.id, partition.writable_bytes())
            };
            if writable >= CARRY_BYTES_MAX as u64 {
                write_back_partition(core, id).await?;
            }
        }

        remove_spares(core).await;
        sync_segments(core).await?;
        write_checkpoint(core, core.journal.last_released_file()).await?;
        write_witness(core, true).await
    }
}

#[cfg(test)]
mod tests;
