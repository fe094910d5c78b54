//! The parts of one shard's storage that its tasks share, and the decisions that need several of them. Each part owns
//! its cells. Lives on the owner shard. No borrow is held across an `.await`.

mod damage;
pub(crate) mod full_disk;
pub(crate) mod journal_files;
pub(crate) mod permits;
pub(crate) mod producer_pool;

use std::cell::{Cell, RefCell};
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

use ouzel_runtime::Shard;
use ouzel_runtime::sync::oneshot;

use crate::account_slots::AccountSlots;
use crate::background::BackgroundQueue;
use crate::codecs::runner::CodecRunner;
use crate::config::{ABORTED_COUNT_MIN, StoreConfig, WRITE_BACK_BYTES_TARGET};
use crate::error::StorageError;
use crate::format::check::SegmentId;
use crate::journal::Journal;
use crate::journal::set_logs::SetLogs;
use crate::journal::witness::WitnessState;
use crate::lifecycle::{Lifecycle, Stage};
use crate::metrics::{Metrics, StoreStats};
use crate::segment::freeing::FreeQueue;
use crate::segment::replaced::ReplacedSegments;
use crate::segment::{OpenSegment, SegmentExtent, SegmentFiles};
use crate::space::Space;
use crate::space::admission::Permits;
use crate::space::reserve::Reserve;
use crate::state::cache::Cache;
use crate::state::damage::DamagedSegments;
use crate::state::excess::Excess;
use crate::state::partition::{Partition, align_up};
use crate::state::partitions::{Condition, Partitions, Sizes};
use crate::state::producers::{ProducerHolders, ProducerState, Transactions};
use crate::state::read_cache::ReadCache;
use crate::state::scans::AbortScans;
use crate::state::write_back_queue::WriteBackQueue;
use crate::throttling::CommitPacer;

/// Below this share of the dirty budget only full pieces are written back.
const DIRTY_SHARE_RELAXED: f64 = 0.5;

/// How long background work waits before it retries after a full disk or a failed read.
pub(crate) const RETRY_AFTER: Duration = Duration::from_millis(500);

/// Searches by time that read segments at once, half of them for one account. Each takes a few megabytes, unless it
/// meets a large batch.
const SEARCH_COUNT_MAX: usize = 4;

pub(crate) struct Core {
    pub(crate) shard: Shard,
    pub(crate) shard_index: u16,
    pub(crate) data_dir: PathBuf,
    pub(crate) config: StoreConfig,
    /// Set once the recovered tails are in the new journal. Until then, no padding may be written.
    pub(crate) may_pad: Cell<bool>,
    pub(crate) lifecycle: Lifecycle,
    pub(crate) partitions: Partitions,
    pub(crate) producer_holders: RefCell<ProducerHolders>,
    pub(crate) permits: Permits,
    pub(crate) journal: Journal,
    pub(crate) pacer: CommitPacer,
    pub(crate) witness: WitnessState,
    pub(crate) sets: SetLogs,
    pub(crate) write_back: WriteBackQueue,
    pub(crate) segments: SegmentFiles,
    pub(crate) cache: Cache,
    pub(crate) excess: Excess,
    pub(crate) reads: ReadCache,
    pub(crate) abort_scans: AbortScans,
    /// Limits the searches by time.
    pub(crate) searches: AccountSlots,
    pub(crate) codecs: CodecRunner,
    pub(crate) space: Space,
    pub(crate) background: BackgroundQueue,
    pub(crate) freeing: FreeQueue,
    pub(crate) replaced: ReplacedSegments,
    pub(crate) damage: DamagedSegments,
    pub(crate) metrics: Metrics,
}

impl Core {
    pub(crate) fn new(
        shard: &Shard,
        data_dir: PathBuf,
        shard_index: u16,
        config: StoreConfig,
        journal: Journal,
    ) -> Self {
        Self {
            shard: shard.clone(),
            shard_index,
            may_pad: Cell::new(false),
            lifecycle: Lifecycle::default(),
            partitions: Partitions::default(),
            producer_holders: RefCell::default(),
            permits: Permits::new(),
            journal,
            pacer: CommitPacer::new(&config.throttle),
            witness: WitnessState::new(),
            sets: SetLogs::default(),
            write_back: WriteBackQueue::default(),
            segments: SegmentFiles::new(shard, &data_dir, config.segments_open_max),
            cache: Cache::new(config.cache_bytes_max),
            excess: Excess::default(),
            reads: ReadCache::default(),
            abort_scans: AbortScans::default(),
            searches: AccountSlots::new(SEARCH_COUNT_MAX),
            codecs: CodecRunner::new(shard, &config.codec_memory),
            space: Space::new(Reserve::new(shard, &data_dir, shard_index, config.reserve_step_bytes())),
            background: BackgroundQueue::new(shard, config.background_bytes_per_second_max),
            freeing: FreeQueue::default(),
            replaced: ReplacedSegments::default(),
            damage: DamagedSegments::default(),
            metrics: Metrics::default(),
            data_dir,
            config,
        }
    }

    /// Runs `change` on a partition, and updates the shard's memory and dirty totals by the difference in its sizes. If
    /// dirty bytes have shrunk, also grants the permits that fit now.
    pub(crate) fn change<T>(&self, partition: &mut Partition, change: impl FnOnce(&mut Partition) -> T) -> T {
        let before = Sizes::of(partition);
        let changed = change(partition);
        self.resize(before, Sizes::of(partition));
        self.partitions.note(Condition::OnlyRemainder, partition);
        changed
    }

    /// Changes a partition's producer state like [`Self::change`], and updates its place in the eviction order. If that
    /// grows the shard's aborted indexes beyond `producers_max` entries, drops this partition's oldest one, unless it
    /// has only a few.
    pub(crate) fn change_producers<T>(
        &self,
        partition: &mut Partition,
        change: impl FnOnce(&mut ProducerState) -> T,
    ) -> T {
        let aborted_count = self.partitions.sizes().aborted;
        let producer_count = partition.producers.len();
        let changed = self.change(partition, |partition| change(&mut partition.producers));
        if partition.producers.len() != producer_count {
            self.rank_producers(partition);
        }
        if let count @ 1.. = partition.producers.take_forgotten_early() {
            self.metrics.count(|stats| stats.producers_forgotten_early += count);
        }

        self.partitions.note(Condition::Transacting, partition);
        let Some(listed) = partition.producers.transactions() else { return changed };
        if self.partitions.sizes().aborted > aborted_count.max(self.config.producers_max)
            && listed.aborted_count() > ABORTED_COUNT_MIN
        {
            self.change(partition, |partition| partition.producers.transactions_mut().map(Transactions::unlist_oldest));
        }
        changed
    }

    /// Updates the budgets after the sizes of a partition have changed. Grants the permits that fit now.
    pub(crate) fn resize(&self, before: Sizes, after: Sizes) {
        self.partitions.resize(before, after);
        self.cache.note_sizes(self.partitions.sizes());
        if after.dirty_bytes < before.dirty_bytes {
            self.admit();
        }
        if after.cached > before.cached {
            self.ask_for_space();
        }
    }

    /// Returns a segment, opening or creating it if necessary, with the reserve's help on a full disk. It is opened
    /// with all bytes that are written now, even if the caller knows of fewer, because other tasks will share it.
    /// Reports any flaw in its files as suspected damage. Fails with [`StorageError::UnknownPartition`] if the segment
    /// is gone.
    pub(crate) async fn open_segment(&self, id: SegmentId) -> Result<Rc<OpenSegment>, StorageError> {
        let extent = || {
            let handle = self.partitions.find(id.partition)?;
            let partition = handle.borrow();
            let segment = partition.segments.iter().find(|segment| segment.id(id.partition) == id);
            let segment = segment.ok_or(StorageError::UnknownPartition { partition: id.partition })?;
            Ok(SegmentExtent {
                valid_bytes: partition.written.clamp(segment.start, align_up(segment.end)) - segment.start,
                max_timestamp: segment.max_timestamp,
                is_repairable: partition.config.is_repairable,
            })
        };
        let segment = self.with_space(async || self.segments.get(id, extent).await).await?;
        if let Some(flaw) = segment.flaw {
            self.suspect(id, flaw);
        }
        Ok(segment)
    }

    /// Waits until the journal entries behind `waits` are durable. Fails if the log is poisoned or closed first.
    pub(crate) async fn all_durable(&self, waits: Vec<oneshot::Receiver<()>>) -> Result<(), StorageError> {
        for wait in waits {
            wait.await.map_err(|_| self.lifecycle.poisoned().unwrap_or(StorageError::Closing))?;
        }
        Ok(())
    }

    /// Spawns `work` as a task of its own and waits for its result, so that it finishes even if the caller is
    /// cancelled.
    pub(crate) async fn to_the_end<F: Future<Output = Result<(), StorageError>> + 'static>(
        self: &Rc<Self>,
        work: impl FnOnce(Rc<Self>) -> F,
    ) -> Result<(), StorageError> {
        let (sender, receiver) = oneshot::channel();
        let work = work(Rc::clone(self));
        // Nobody waits any more if the caller was cancelled.
        self.shard.spawn(async move { drop(sender.send(work.await)) });
        receiver.await.map_err(|_| StorageError::Closing)?
    }

    /// Poisons the log after a disk failure. From now on there is no acknowledgement, append, write-back or checkpoint.
    /// Only a restart, which reads the disk again, ends this state.
    pub(crate) fn poison(&self, error: StorageError) {
        let error = error.poison();
        if self.lifecycle.poison(error.clone()) {
            tracing::error!(
                shard = self.shard_index, %error,
                "log poisoned: writes will not be acknowledged until the node restarts"
            );
            self.wake_everyone();
        }
    }

    /// Passes on the result of a write or sync outside of the journal, after acting on its error: marks the disk as
    /// full if space ran out, and poisons the log after any other I/O error, except a failed open or read.
    pub(crate) fn handle_io_result<T>(&self, result: Result<T, StorageError>) -> Result<T, StorageError> {
        if let Err(error) = &result {
            if error.is_disk_full() {
                self.set_disk_full(true);
            } else if matches!(error, StorageError::Io { .. }) && !error.is_read_failure() {
                self.poison(error.clone());
                return Err(error.clone().poison());
            }
        }
        result
    }

    /// Handles a failure of background work. After a full disk, which it notes, or a failed read, sleeps for a while so
    /// that the caller can retry. Any other failure, and a read that keeps failing, poisons the log, because journal
    /// files could never be released.
    pub(crate) async fn background_failed(&self, error: StorageError) {
        if error.is_disk_full() {
            self.set_disk_full(true);
        } else if error.is_read_failure() && self.lifecycle.may_read_again() {
            tracing::warn!(shard = self.shard_index, %error, "retrying the write-back of records into segments");
        } else {
            return self.poison(error);
        }
        self.shard.sleep(RETRY_AFTER).await;
    }

    /// Wakes every task, so that it sees a new stage or the poison.
    pub(crate) fn wake_everyone(&self) {
        self.journal.wake_all();
        self.permits.wake_all();
        self.write_back.work.notify_all();
        self.write_back.ended.notify_all();
        self.journal.recycle_work.notify_all();
        self.cache.work.notify_all();
        self.space.work.notify_all();
        self.freeing.work.notify_all();
        self.witness.work.notify_all();
        for partition in self.partitions.all() {
            partition.borrow().moved.notify_all();
        }
    }

    /// Marks the store as ended once its commit loop has stopped: drops the queued entries, and wakes every task.
    pub(crate) fn end(&self) {
        self.lifecycle.enter(Stage::Ended);
        self.journal.drop_queued();
        self.wake_everyone();
    }

    /// Returns the share of the dirty budget in use, 0..=1.
    pub(crate) fn dirty_share(&self) -> f64 {
        self.partitions.sizes().dirty_bytes as f64 / self.config.dirty_bytes_max as f64
    }

    /// Queues the largest partitions for write-back if the dirty budget is over half full or a producer is waiting, and
    /// wakes the recycler if journal files should be released. Writes nothing itself.
    pub(crate) fn write_back_if_ready(&self) {
        if self.dirty_share() > DIRTY_SHARE_RELAXED || self.permits.batches.has_waiting() {
            self.queue_biggest();
        }
        if self.journal.is_recycling_due(&self.config) || (self.permits.has_waiting() && self.journal.has_full_file()) {
            self.journal.recycle_work.notify_all();
        }
    }

    /// Queues the largest partitions to be written back, enough to bring memory back to where pressure begins.
    pub(crate) fn queue_biggest(&self) {
        let relaxed = (self.config.dirty_bytes_max as f64 * DIRTY_SHARE_RELAXED) as u64;
        let wanted = self.partitions.sizes().dirty_bytes.saturating_sub(relaxed).max(WRITE_BACK_BYTES_TARGET as u64);
        self.write_back.queue_biggest(&self.partitions, wanted);
    }

    /// Evicts synced chunks and cached reads while they take too much memory. Those that responses still hold count
    /// too, so the caches shrink for them. Does no I/O, but wakes the reclaimer if write-back or padding must free
    /// more.
    pub(crate) fn evict(&self) {
        if self.has_remainder_excess() {
            self.cache.work.notify_all();
        }
        while self.reads.bytes() > self.cache.read_share() && self.reads.evict_one() {}
        while self.wants_memory() {
            let Some(id) = self.cache.next_clean() else {
                if self.lacks_memory() && self.reads.evict_one() {
                    continue;
                }
                return self.cache.work.notify_all();
            };
            let Ok(partition) = self.partitions.find(id) else { continue };
            let mut partition = partition.borrow_mut();
            partition.is_queued_clean = false;
            while self.wants_memory()
                && self.change(&mut partition, |partition| partition.tail.evict_one(partition.synced))
            {}
            if partition.tail.has_clean(partition.synced) {
                self.cache.put_back(&mut partition);
            }
        }
    }

    /// Returns the memory that one compaction may take for its keys now, in bytes.
    pub(crate) fn compaction_bytes_max(&self) -> usize {
        self.cache.scale.get().of(self.config.compaction_bytes_max)
    }

    /// Returns the memory that the caches have evicted and that responses in flight still hold, in bytes.
    pub(crate) fn evicted_bytes(&self) -> usize {
        self.cache.live_bytes().saturating_sub(self.partitions.sizes().cached_bytes + self.reads.bytes())
    }

    /// Counts bytes that were read from a segment, and takes them from the background budget.
    pub(crate) fn note_read(&self, bytes: usize) {
        self.background.spend(bytes as u64);
        self.metrics.count(|stats| stats.read_bytes += bytes as u64);
    }

    /// Ends the active segment of a partition, so that all of it can be written back.
    pub(crate) fn end_segment(&self, partition: &mut Partition) {
        self.change(partition, Partition::end_segment);
        self.partitions.note(Condition::Writable, partition);
        self.metrics.count(|stats| stats.segments_ended += 1);
    }

    /// Completes a partition's partial last block in memory, so that all of it can be written back. Adds padding if
    /// that is possible now, and otherwise ends the segment. Does nothing if the block is already whole.
    pub(crate) fn complete_block(&self, partition: &mut Partition) {
        if partition.appended == align_up(partition.appended) {
            return;
        }
        if self.may_pad.get() && self.change(partition, Partition::fill_block) {
            self.partitions.note(Condition::Writable, partition);
            self.metrics.count(|stats| stats.padded_blocks += 1);
        } else {
            self.end_segment(partition);
        }
    }

    /// Returns whether remainders (partial last blocks) take too much memory, and we may pad them now.
    pub(crate) fn has_remainder_excess(&self) -> bool {
        self.cache.has_remainder_excess(self.config.remainder_percent_max)
            && self.may_pad.get()
            && !self.space.is_full()
    }

    /// Returns the counters since the start, and the present sizes.
    pub(crate) fn stats(&self) -> StoreStats {
        let counted = self.metrics.stats();
        let sizes = self.partitions.sizes();
        let journal_files = self.journal.file_count();
        StoreStats {
            dirty_bytes: sizes.dirty_bytes,
            cache_bytes: (sizes.cached_bytes + self.reads.bytes()) as u64,
            cache_overhead_bytes: self.cache.overhead_bytes() as u64,
            producers: sizes.producers as u64,
            producers_pooled: sizes.pooled_producers as u64,
            producers_max: self.config.producers_max.min(self.config.producers.partition_limit()) as u64,
            partitions: self.partitions.count() as u64,
            journal_occupancy: self.journal.occupancy(&self.config),
            journal_files: journal_files as u64,
            journal_used_bytes: self.journal.used_bytes(),
            journal_bytes_max: self.config.journal_bytes_max,
            wraps: counted.wraps_files / journal_files.max(1) as u64,
            poisoned: self.lifecycle.poisoned().map(|error| error.to_string()),
            damaged_segments: self.damaged_ranges().len() as u64,
            disk_full: self.space.is_full(),
            reserve_bytes: self.space.reserve.size_bytes(),
            ..counted
        }
    }
}
