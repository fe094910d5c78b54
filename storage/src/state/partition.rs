//! One partition in memory: its segments, its tail chunks and every position of its log. Lives on the owner shard. Does
//! no I/O and never waits: the commit loop, the write-back tasks and the readers call it.
//!
//! ## Positions
//!
//! A partition's stored bytes have *log positions*: segment after segment, each starting on a block boundary (a rolled
//! segment is padded with zeros to the block). Positions are assigned anew at every start. Files contain only positions
//! within a segment. At all times
//!
//! ```text
//! synced <= written <= align_up(durable)    and    durable <= appended
//! ```
//!
//! - `appended`: position of the next batch.
//! - `durable`: end of the last batch whose journal commit is synced. Readers see no more, except in a replica: that
//!   appends only batches that a majority has on disk.
//! - `written`: end of the bytes whose write into a segment file completed. Always a block boundary.
//! - `synced`: end of the bytes whose segment and side file were synced. A checkpoint may claim no more (rule J5).
//!
//! The padding of a rolled segment is written with it, so `written` may exceed `durable` by less than a block.

mod coverage;
mod pieces;
mod tail;

use std::cell::RefCell;
use std::collections::VecDeque;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;

use ouzel_protocol::batch::{BATCH_HEADER_BYTES, BatchHeader};
use ouzel_protocol::{LeaderEpoch, Offset, PartitionId, SetId};
use ouzel_runtime::sync::Notify;
use ouzel_runtime::{ChunkLedger, Instant, prefetch};

use crate::config::{BLOCK, PartitionConfig, StoreConfig};
use crate::error::StorageError;
use crate::format::assignment_epoch::{Arrival, AssignmentEpoch, partition_dir};
use crate::format::check::SegmentId;
use crate::format::padding;
use crate::format::segment_times::SegmentTimes;
use crate::log_offsets::LogOffsets;
use crate::metrics::PartitionSegments;
use crate::state::block_checksums::BlockChecksums;
use crate::state::producers::ProducerState;
use crate::state::ranks::PartitionRanks;

use tail::Tail;
pub(crate) use tail::{BatchRef, Slices};

/// Log position of the first record that a partition has after a start. Compaction may need more room in front of a
/// segment than there was, because a rewritten batch can be larger than the old one.
pub(crate) const POSITION_MIN: u64 = 1 << 48;

/// Rounds up to a block boundary.
pub(crate) fn align_up(position: u64) -> u64 {
    position.next_multiple_of(BLOCK as u64)
}

/// Rounds down to a block boundary.
pub(crate) fn align_down(position: u64) -> u64 {
    position / BLOCK as u64 * BLOCK as u64
}

/// One segment file and its location in the log.
#[derive(Clone, Debug)]
pub(crate) struct Segment {
    /// Offset of the segment's first record, and the name of its files.
    pub(crate) base: Offset,
    /// Log position of the segment's first byte; a block boundary.
    pub(crate) start: u64,
    /// Log position after the segment's last batch, or after the padding behind it.
    pub(crate) end: u64,
    /// Offset after the segment's last batch.
    pub(crate) end_offset: Offset,
    /// Largest timestamp of the segment's batches, in milliseconds; `i64::MIN` while it is empty.
    pub(crate) max_timestamp: i64,
    pub(crate) times: SegmentTimes,
    /// How often a compaction or a repair has rewritten the segment.
    pub(crate) generation: u32,
    pub(crate) arrival: Arrival,
}

impl Segment {
    /// Returns the identity of the segment, which its file names contain.
    pub(crate) fn id(&self, partition: PartitionId) -> SegmentId {
        SegmentId { partition, arrival: self.arrival, base: self.base, generation: self.generation }
    }
}

/// The location of an appended batch.
#[derive(Debug)]
pub(crate) struct BatchPlacement {
    pub(crate) base_offset: Offset,
    /// Byte position in the segment.
    pub(crate) position: u64,
    /// The stored bytes, in order.
    pub(crate) parts: Slices,
    /// Checksum of the stored bytes. `None` for a small batch, which is read again faster.
    pub(crate) checksum: Option<u32>,
}

/// Whether a partition accepts changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Phase {
    Open,
    /// The partition accepts no changes, either because it is new and its assignment epoch is not durable yet, or
    /// because it is being dropped or transferred to another shard.
    Closed,
}

/// A partition that its owner shard uses in several tasks.
pub(crate) type SharedPartition = Rc<RefCell<Partition>>;

/// One partition's log in memory. `appended`, `durable`, `written` and `synced` are *log positions*, which count bytes
/// across all segments and are assigned anew at every start. Fields of type [`Offset`] count records instead.
pub(crate) struct Partition {
    pub(crate) id: PartitionId,
    pub(crate) config: PartitionConfig,
    pub(crate) phase: Phase,
    pub(crate) assignment_epoch: AssignmentEpoch,
    /// The leader epoch of the last appended batch.
    pub(crate) leader_epoch: LeaderEpoch,
    /// The first offset that readers may ask for. The first segment may still hold earlier records.
    pub(crate) log_start: Offset,
    /// A log start, and the leader epoch of its batch once that was read.
    pub(crate) start_epoch: Option<(Offset, LeaderEpoch)>,
    /// Offset of the next batch.
    pub(crate) end_offset: Offset,
    /// Offset after the last durable batch.
    pub(crate) durable_end: Offset,
    /// Set if the last batch was committed elsewhere: by a replica set, or by the source of a move.
    pub(crate) is_replica: bool,
    /// The replica set that leads here, and the offset of the next batch that it stages.
    pub(crate) staged: Option<(SetId, Offset)>,
    /// Oldest first. The last segment takes appends. Empty until the first batch.
    pub(crate) segments: VecDeque<Segment>,
    /// Segments whose files must stay although the log does not have them: the last checkpoint may still name them, or
    /// compaction is writing them.
    pub(crate) leaving: Vec<SegmentId>,
    /// Log position, in bytes, at which the next append begins. The bytes before it may still be only in memory.
    pub(crate) appended: u64,
    /// Log position, in bytes, up to which the log survives a crash, because its journal commits are synced.
    pub(crate) durable: u64,
    /// Log position, in bytes, up to which segment files hold the log, synced or not. Always a block boundary.
    pub(crate) written: u64,
    /// Log position, in bytes, up to which segments and side files are synced, so that the journal isn't needed for
    /// them.
    pub(crate) synced: u64,
    /// First commit that replay needs for this partition. Its earlier entries are obsolete: they were carried since.
    pub(crate) replay_from: u64,
    /// The log is compacted up to this offset: no two records below it have the same key.
    pub(crate) compacted_to: Offset,
    /// The value of `compacted_to` in the last checkpoint.
    pub(crate) compacted_to_durable: Offset,
    /// The offset up to which another replica waits for the compaction of this one (rule G21).
    pub(crate) compaction_awaited: Offset,
    /// The offset of the first tombstone that the last compaction has kept; 0 after a start.
    pub(crate) first_tombstone: Offset,
    /// Time from which all tombstones below `compacted_to` may be removed, in milliseconds since 1970.
    pub(crate) delete_horizon_ms: Option<i64>,
    /// Time at which retention last ended a segment since the start, in milliseconds since 1970.
    pub(crate) rolled_ms: Option<i64>,
    /// How often compactions and repairs have replaced segments since the partition was opened.
    pub(crate) rewrite_count: u64,
    /// Set while a compaction or a repair is running.
    pub(crate) compacting: bool,
    /// Set while a write-back of this partition is in progress.
    pub(crate) is_writing_back: bool,
    /// One bit for each list of `partitions.rs` that contains this partition.
    pub(super) listed: u8,
    /// Set while the cache has this partition in its queue for eviction.
    pub(crate) is_queued_clean: bool,
    /// The write-back ranks that contain this partition (`ranks.rs`).
    pub(crate) ranked: PartitionRanks,
    /// The end of the log in memory: all bytes from `synced` on, and earlier ones as long as the cache keeps them.
    pub(crate) tail: Tail,
    /// Journal files that hold unsynced bytes of this partition: file number, and log position after the last byte in
    /// the file.
    coverage: VecDeque<(u64, u64)>,
    /// Checksums of the bytes from `written` on.
    checksums: BlockChecksums,
    /// Blocks beyond `written` that direct writes have put into the segment files already (`write/direct.rs`), in
    /// order.
    direct_writes: VecDeque<Range<u64>>,
    /// Time of the last direct write.
    pub(crate) direct_write_at: Option<Instant>,
    /// The idempotent producers, as of the end of the log.
    pub(crate) producers: ProducerState,
    /// The offset of the last state that a copy has saved since the partition was opened, or 0 (rule G30).
    pub(crate) copied_state_end: Offset,
    /// Signals that `durable_end` or the phase has changed.
    pub(crate) moved: Rc<Notify>,
}

impl Partition {
    pub(crate) fn new(id: PartitionId, config: PartitionConfig, ledger: Arc<ChunkLedger>) -> Self {
        Self {
            id,
            config,
            phase: Phase::Open,
            assignment_epoch: AssignmentEpoch::FIRST,
            leader_epoch: LeaderEpoch(0),
            start_epoch: None,
            log_start: Offset::ZERO,
            end_offset: Offset::ZERO,
            durable_end: Offset::ZERO,
            segments: VecDeque::new(),
            is_replica: false,
            staged: None,
            leaving: Vec::new(),
            appended: POSITION_MIN,
            durable: POSITION_MIN,
            written: POSITION_MIN,
            synced: POSITION_MIN,
            replay_from: 0,
            compacted_to: Offset::ZERO,
            compacted_to_durable: Offset::ZERO,
            compaction_awaited: Offset::ZERO,
            first_tombstone: Offset::ZERO,
            delete_horizon_ms: None,
            rolled_ms: None,
            rewrite_count: 0,
            compacting: false,
            is_writing_back: false,
            listed: 0,
            is_queued_clean: false,
            ranked: PartitionRanks::default(),
            tail: Tail::new(id, ledger),
            coverage: VecDeque::new(),
            checksums: BlockChecksums::starting_at(POSITION_MIN),
            direct_writes: VecDeque::new(),
            direct_write_at: None,
            producers: ProducerState::default(),
            copied_state_end: Offset::ZERO,
            moved: Rc::new(Notify::new()),
        }
    }

    pub(crate) fn directory(&self, data_dir: &Path) -> PathBuf {
        partition_dir(data_dir, self.id, self.assignment_epoch.arrival())
    }

    /// Returns whether the log has this segment, had it when the last checkpoint was written, or is getting it from
    /// compaction.
    pub(crate) fn knows_segment(&self, id: SegmentId) -> bool {
        self.segments.iter().any(|segment| segment.id(self.id) == id) || self.leaving.contains(&id)
    }

    /// Returns whether compaction may have left offsets without a batch (rule G19).
    pub(crate) fn may_have_gaps(&self) -> bool {
        self.compacted_to > Offset::ZERO
    }

    /// Notes that compaction has removed batches, even if its run never ends. Every log is compacted up to offset 1.
    pub(crate) fn allow_gaps(&mut self) {
        self.compacted_to = self.compacted_to.max(Offset(1));
    }

    /// Returns a segment's index in [`Self::segments`], if the log has one with that base offset and generation.
    pub(crate) fn position_of(&self, id: SegmentId) -> Option<usize> {
        let at = self.segments.binary_search_by_key(&id.base, |segment| segment.base).ok();
        at.filter(|at| self.segments[*at].generation == id.generation)
    }

    /// Returns the offset after the last record that readers see.
    pub(crate) fn high_watermark(&self) -> Offset {
        if self.is_replica { self.end_offset } else { self.durable_end }
    }

    /// Returns the offset below which readers see no open transaction.
    pub(crate) fn last_stable(&self) -> Offset {
        let end = self.high_watermark();
        self.producers.transactions().map_or(end, |listed| listed.last_stable(end).max(self.log_start.min(end)))
    }

    /// Returns the bounds of the log for its readers.
    pub(crate) fn offsets(&self) -> LogOffsets {
        LogOffsets { log_start: self.log_start, last_stable: self.last_stable(), high_watermark: self.high_watermark() }
    }

    /// Raises the log start, and forgets the transactions below it.
    pub(crate) fn raise_log_start(&mut self, to: Offset) {
        self.log_start = self.log_start.max(to);
        self.producers.transactions_mut().into_iter().for_each(|listed| listed.remove_below(self.log_start));
    }

    /// Returns the log position of the high watermark.
    pub(crate) fn visible(&self) -> u64 {
        if self.is_replica { self.appended } else { self.durable }
    }

    /// Returns the error for an offset that is not between the log start and `end`.
    pub(crate) fn out_of_range(&self, offset: Offset, end: Offset) -> StorageError {
        StorageError::OffsetOutOfRange { partition: self.id, offset, log_start: self.log_start, end }
    }

    /// Returns the bytes from the start of the first segment to the high watermark, including padding.
    pub(crate) fn stored_bytes(&self) -> u64 {
        self.segments.front().map_or(0, |segment| self.visible().saturating_sub(segment.start))
    }

    /// See [`crate::Store::segments`].
    pub(crate) fn segments_status(&self) -> PartitionSegments {
        let newest_ms = |segment: Option<&Segment>| segment.map(|segment| segment.max_timestamp).filter(|ms| *ms >= 0);
        let ends = self.segments.iter().skip(1).map(|next| next.base).chain([self.end_offset]);
        let new = self.segments.iter().zip(ends).filter(|(_, end)| *end > self.compacted_to);
        PartitionSegments {
            count: self.segments.len() as u64,
            oldest_ms: newest_ms(self.segments.front()),
            newest_ms: self.segments.iter().map(|segment| segment.max_timestamp).max().filter(|ms| *ms >= 0),
            uncompacted_bytes: new.map(|(segment, _)| segment.end - segment.start).sum(),
        }
    }

    /// Returns the appended bytes that no segment file holds yet.
    pub(crate) fn dirty_bytes(&self) -> u64 {
        self.appended - self.written
    }

    /// Returns the size that a segment may not exceed, unless it has only one batch.
    pub(crate) fn segment_bytes(&self, config: &StoreConfig) -> u64 {
        self.config.segment_bytes.min(config.segment_bytes_max)
    }

    /// Returns whether the bytes that are not durable yet are enough for a direct write (`write/direct.rs`).
    pub(crate) fn may_have_direct_write(&self, config: &StoreConfig) -> bool {
        self.appended - self.durable >= config.direct_write_bytes_min as u64
    }

    /// Returns the bytes that write-back could take now: the durable whole blocks after `written`.
    pub(crate) fn writable_bytes(&self) -> u64 {
        // No commit has the zeros that end a segment, so `durable` stays before them until the next batch.
        let has_ended = self.appended == align_up(self.durable)
            && self.segments.iter().nth_back(1).is_some_and(|ended| ended.end == self.durable);
        let end = if has_ended { self.appended } else { align_down(self.durable) };
        end.saturating_sub(self.written)
    }

    /// Places one batch at the end of the log. Rolls the segment first if the batch would exceed its limit. The stored
    /// batch begins with `header`, with its own base offset and leader epoch, and not with the first bytes of `batch`.
    pub(crate) fn append(
        &mut self,
        header: &BatchHeader,
        batch: &[u8],
        epoch: LeaderEpoch,
        segment_bytes: u64,
        now_ms: i64,
    ) -> BatchPlacement {
        let base_offset = self.end_offset;
        self.roll_if_needed(batch.len() as u64, segment_bytes);
        let start = self.appended;
        let mark = self.checksums.mark();
        let header = BatchHeader { base_offset, leader_epoch: epoch, ..*header };
        self.push_bytes(&header.to_bytes());
        self.push_bytes(&batch[BATCH_HEADER_BYTES..]);
        self.leader_epoch = epoch;
        self.note_batch(BatchRef::of(&header, start), now_ms);
        self.assert_positions();
        let segment = self.segments.back().expect("roll_if_needed opened a segment");
        let checksum = (batch.len() >= 2 * BLOCK).then(|| self.checksums.since(mark, batch.len()));
        BatchPlacement {
            base_offset,
            position: start - segment.start,
            parts: self.tail.slices(start, self.appended),
            checksum,
        }
    }

    /// Prefetches the memory that an append of `bytes` will touch, except for the partition itself.
    pub(crate) fn prefetch_append(&self, bytes: usize) {
        self.tail.prefetch_append(bytes);
        if let Some(segment) = self.segments.back() {
            prefetch(segment);
        }
    }

    /// Extends the end offset, the active segment and the tail's batch list by a batch whose bytes were just pushed.
    fn note_batch(&mut self, batch: BatchRef, now_ms: i64) {
        assert_eq!(batch.base_offset, self.end_offset);
        self.end_offset = batch.end_offset;
        let segment = self.segments.back_mut().expect("a batch lies in a segment");
        segment.end = batch.position + u64::from(batch.bytes);
        segment.end_offset = batch.end_offset;
        segment.max_timestamp = segment.max_timestamp.max(batch.max_timestamp);
        segment.times = segment.times.join(SegmentTimes::of_batch(batch.max_timestamp, now_ms));
        self.tail.batches.push_back(batch);
    }

    /// Opens a new segment if there is none, or if the batch would take a non-empty one beyond `segment_bytes`.
    fn roll_if_needed(&mut self, batch_bytes: u64, segment_bytes: u64) {
        let roll = match self.segments.back() {
            None => true,
            Some(active) => active.end > active.start && active.end - active.start + batch_bytes > segment_bytes,
        };
        if roll {
            self.roll();
        }
    }

    /// Ends the active segment, unless it is empty: pads its last block, so that all of it can be written back, and
    /// opens an empty segment for the next batch.
    pub(crate) fn end_segment(&mut self) {
        if self.segments.back().is_some_and(|active| active.end > active.start) {
            self.roll();
        }
    }

    /// Returns whether the partition is open, and `durable` has reached `appended`. The zeros that end a segment are in
    /// no commit, so this can be false after a roll although all batches are durable.
    pub(crate) fn is_quiet(&self) -> bool {
        self.phase == Phase::Open && self.durable == self.appended
    }

    /// Completes the last block with padding, so that all of the log can be written back. The padding counts as durable
    /// immediately. Returns false, and changes nothing, if no padding fits, if the partition is not
    /// [quiet](Self::is_quiet), or if the last segment is missing or was rewritten.
    pub(crate) fn fill_block(&mut self) -> bool {
        let is_appendable = self.segments.back().is_some_and(|active| active.generation == 0);
        let Some(padding) = padding::after(self.appended).filter(|_| is_appendable && self.is_quiet()) else {
            return false;
        };
        self.push_bytes(&padding);
        // Replay makes the same padding, so the journal does not need it.
        self.durable = self.appended;
        self.segments.back_mut().expect("there is an active segment").end = self.appended;
        true
    }

    /// Fills the last block with zeros, and opens an empty segment after it. The old segment's `end` excludes the
    /// zeros.
    fn roll(&mut self) {
        let padding = (align_up(self.appended) - self.appended) as usize;
        self.push_bytes(&[0; BLOCK][..padding]);
        // Very many partitions never have a second segment.
        self.segments.reserve_exact(usize::from(self.segments.is_empty()));
        self.segments.push_back(Segment {
            base: self.end_offset,
            start: self.appended,
            end: self.appended,
            end_offset: self.end_offset,
            max_timestamp: i64::MIN,
            times: SegmentTimes::NONE,
            generation: 0,
            arrival: self.assignment_epoch.arrival(),
        });
    }

    /// Copies bytes to the end of the log. The commit copies them again, unless they go straight into their segment.
    fn push_bytes(&mut self, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            let (now, later) = bytes.split_at(self.tail.push(self.appended, bytes));
            self.checksums.append(now);
            self.appended += now.len() as u64;
            bytes = later;
        }
    }

    /// Restores the tail that no segment holds, which is durable. `tail` begins at the block boundary where the segment
    /// file ends.
    pub(crate) fn restore_tail(&mut self, tail: &[u8], batches: impl Iterator<Item = BatchRef>) {
        assert_eq!(self.appended, self.written);
        self.push_bytes(tail);
        self.tail.batches.extend(batches);
        self.durable = self.appended;
        self.assert_positions();
    }

    /// Returns the log position at which the batch across `synced` ends. A disk read takes the bytes up to there from
    /// memory, to end with a whole batch.
    pub(crate) fn straddle_end(&self) -> u64 {
        let first = self.tail.batches.partition_point(|batch| batch.position < self.synced);
        let end = match self.tail.batches.get(first) {
            Some(batch) => batch.position,
            None => self.segments.back().map_or(self.synced, |segment| segment.end),
        };
        // Between `synced` and the next batch there may also be padding, which belongs to no batch.
        let segment_end =
            self.segments.iter().find(|segment| segment.end >= self.synced).map_or(end, |segment| segment.end);
        end.min(segment_end).min(self.durable).max(self.synced)
    }

    /// Moves `written` to `end`, a block boundary, and forgets the checksums and direct writes before it. Does no I/O:
    /// the caller has already put those bytes into a segment file.
    pub(crate) fn write_to(&mut self, end: u64) {
        assert!(end >= self.written);
        self.written = end;
        self.checksums.forget(end);
        while self.direct_writes.pop_front_if(|direct| direct.end <= end).is_some() {}
        self.assert_positions();
    }

    /// Moves `synced` forward, and forgets the journal files whose bytes are all below it.
    pub(crate) fn sync_to(&mut self, position: u64) {
        assert!(position <= self.written);
        self.synced = self.synced.max(position);
        while self.coverage.front().is_some_and(|(_, end)| *end <= self.synced) {
            self.coverage.pop_front();
        }
        self.assert_positions();
    }

    /// Moves `durable` and `durable_end` forward, settles the producer state up to there, and wakes the tasks that wait
    /// on `moved`. Called in the order of commits.
    pub(crate) fn advance_durable(&mut self, position: u64, end_offset: Offset) {
        assert!(position >= self.durable && position <= self.appended, "durable moves forward within the log");
        assert!(end_offset >= self.durable_end && end_offset <= self.end_offset, "offsets follow positions");
        self.durable = position;
        self.durable_end = end_offset;
        self.assert_positions();
        self.producers.settle(end_offset);
        self.moved.notify_all();
    }

    /// Panics if the positions are not in the order that the module documents.
    fn assert_positions(&self) {
        let Self { synced, written, durable, appended, .. } = *self;
        let is_in_order = synced <= written && written <= align_up(durable) && durable <= appended;
        assert!(is_in_order, "synced {synced}, written {written}, durable {durable}, appended {appended}");
    }

    /// Replaces the consecutive segments `old` by a rewritten one, or by nothing. All of them must have ended, and be
    /// below `synced`. Returns false, and changes nothing, if the log does not have all of `old` any more.
    ///
    /// Assigns new log positions to `new` and to every earlier segment, and drops their cached batches. Adds `old` to
    /// `leaving`, because their files must stay until the next checkpoint.
    pub(crate) fn replace_segments(&mut self, old: &[SegmentId], new: Option<Segment>) -> bool {
        let ids = self.segments.iter().map(|segment| segment.id(self.id));
        let Some(first) = ids.clone().position(|id| Some(&id) == old.first()) else { return false };
        if !ids.skip(first).take(old.len()).eq(old.iter().copied()) {
            return false;
        }
        self.segments.drain(first..first + old.len());
        let later = first + usize::from(new.is_some());
        if let Some(new) = new {
            self.segments.insert(first, new);
        }
        let mut next_start = self.segments[later].start;
        assert!(next_start <= self.synced, "the old segments are synced");
        // The new segment may reach into the padding of the old one.
        self.durable = self.durable.max(next_start);
        // Readers must not get removed records from memory.
        self.tail.forget(next_start);
        // Positions have no gaps, so the earlier segments move.
        for segment in self.segments.range_mut(..later).rev() {
            let bytes = segment.end - segment.start;
            segment.start = next_start - align_up(bytes);
            segment.end = segment.start + bytes;
            next_start = segment.start;
        }
        self.leaving.extend(old);
        self.rewrite_count += 1;
        self.start_epoch = None;
        true
    }

    /// Gives a new partition its recovered segments, which end at `written`. [`Self::restore_tail`] follows.
    pub(crate) fn restore_segments(&mut self, segments: VecDeque<Segment>, written: u64, end_offset: Offset) {
        assert!(self.segments.is_empty(), "only a new partition is restored");
        self.segments = segments;
        self.appended = written;
        self.durable = written;
        self.written = written;
        self.checksums = BlockChecksums::starting_at(written);
        self.synced = written;
        self.end_offset = end_offset;
        self.durable_end = end_offset;
    }
}
