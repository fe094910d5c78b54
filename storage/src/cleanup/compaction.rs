//! Compaction: rewrites old segments so that only the latest record of each key is left. The caller derives the rules
//! ([`Compaction`]) from the topic. Lives on the owner shard.
//!
//! One run has two steps. It first reads the segments written since the last run and notes the latest offset of each
//! key (`keys.rs`). Then it rewrites all segments up to there, oldest first, several small ones into one. Records keep
//! their offsets, so a compacted segment has gaps between them.
//!
//! A rewritten segment exists beside the old ones until a checkpoint names it (`generation` in its file name). A crash
//! at any point leaves either the old files or the new ones in the log, and the next start removes the others
//! (`strays.rs`).
//!
//! Only segments with synced bytes in a later segment are rewritten. Replay then skips their journal entries, and the
//! last record of the log always stays.
//!
//! A tombstone stays until every older record of its key is removed and its retention time has passed. The run that
//! removes the older records writes the end of that time into the batch, as Kafka does (KIP-534). So a run must never
//! skip a segment: if one cannot be rewritten, the run ends there.

mod keys;
mod output;
mod source;

use std::rc::Rc;
use std::time::Duration;

use ouzel_protocol::batch::attributes;
use ouzel_protocol::records::{BatchRewriter, DecodedBatch, Record};
use ouzel_protocol::{BatchError, BatchHeader, Offset, PartitionId};
use ouzel_runtime::Instant;
use ouzel_runtime::sync::oneshot;

use crate::cleanup::retention::{is_past, newest_ms, see};
use crate::core::Core;
use crate::error::{IoContext, StorageError};
use crate::format::check::SegmentId;
use crate::segment::partition_dir;
use crate::state::partition::{Partition, Phase, Segment, SharedPartition, align_down};
use crate::write::checkpoint::write_checkpoint;
use crate::write::removal::{remove_leaving, remove_segment_files};
use crate::write::sync::sync_partition;
use crate::write::write_back::write_back_partition;

use keys::LatestOffsets;
use output::{Output, OutputSize};
use source::{BatchReader, StoredBatch};

/// How long a run works before it lets others run.
const SLICE: Duration = Duration::from_micros(100);
/// Longest work that the pause is computed from. A longer slice has waited for the disk, behind other operations.
const WORKED_MAX: Duration = Duration::from_millis(2);

/// The rules for one partition.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Compaction {
    /// Share of bytes written since the last run, from 0 to 1. A run begins above it.
    pub dirty_ratio_min: f64,
    /// Age below which records are not compacted, in milliseconds.
    pub lag_ms_min: u64,
    /// Age at which a run begins regardless of the share, in milliseconds.
    pub lag_ms_max: u64,
    /// How long tombstones stay, in milliseconds.
    pub tombstone_ms: u64,
    /// Tombstones from this offset on stay, however old they are.
    pub tombstones_end: Offset,
}

/// The result of a run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names say it")]
pub struct CompactionResult {
    pub bytes_before: u64,
    pub bytes_after: u64,
    pub records_removed: u64,
    /// Keys of the records written since the last run.
    pub keys: u64,
}

/// The segments that may be compacted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct CleanableRange {
    /// Number of segments, from the first one on.
    count: usize,
    clean_bytes: u64,
    /// Bytes written since the last run.
    dirty_bytes: u64,
    /// Time when the oldest of these bytes were written, in milliseconds since 1970.
    dirty_since_ms: i64,
}

impl CleanableRange {
    /// Returns the extent that may be compacted once the log is synced up to position `synced`.
    fn of(partition: &Partition, synced: u64, lag_ms_min: u64, now_ms: i64) -> Self {
        let mut extent = Self { dirty_since_ms: i64::MAX, ..Self::default() };
        if partition.phase != Phase::Open {
            return extent;
        }
        let segments = &partition.segments;
        let settled = segments.iter().rposition(|segment| synced > segment.start).unwrap_or(0);
        for (index, segment) in segments.iter().enumerate().take(settled) {
            let bytes = segment.end - segment.start;
            if segments[index + 1].base <= partition.compacted_to {
                extent.clean_bytes += bytes;
            } else {
                let newest_ms = newest_ms(segments, index, now_ms);
                if lag_ms_min > 0 && !is_past(newest_ms, lag_ms_min, now_ms) {
                    break;
                }
                extent.dirty_bytes += bytes;
                extent.dirty_since_ms = extent.dirty_since_ms.min(segment.seen_ms.unwrap_or(now_ms)).min(newest_ms);
            }
            extent.count = index + 1;
        }
        extent
    }

    /// Returns the share of bytes written since the last run.
    fn dirty_ratio(&self) -> f64 {
        self.dirty_bytes as f64 / (self.clean_bytes + self.dirty_bytes).max(1) as f64
    }
}

/// See [`crate::Store::compaction_due`].
pub(crate) fn compaction_due(core: &Core, id: PartitionId, rules: Compaction) -> Result<Option<f64>, StorageError> {
    let handle = core.partitions.find(id)?;
    let now_ms = core.shard.wall_ms();
    see(&mut handle.borrow_mut(), now_ms);
    let extent = {
        let partition = handle.borrow();
        CleanableRange::of(&partition, align_down(partition.durable), rules.lag_ms_min, now_ms)
    };
    let ratio = extent.dirty_ratio();
    let is_late = is_past(extent.dirty_since_ms, rules.lag_ms_max, now_ms);
    Ok((extent.dirty_bytes > 0 && (ratio > rules.dirty_ratio_min || is_late)).then_some(ratio))
}

/// See [`crate::Store::compact`].
pub(crate) async fn compact(
    core: &Rc<Core>,
    id: PartitionId,
    rules: Compaction,
) -> Result<CompactionResult, StorageError> {
    let handle = core.partitions.find(id)?;
    let now_ms = core.shard.wall_ms();
    if handle.borrow().compacting {
        return Ok(CompactionResult::default());
    }
    settle(core, id).await?;
    let (segments, end, dirty_bytes) = {
        let partition = handle.borrow();
        let extent = CleanableRange::of(&partition, partition.synced, rules.lag_ms_min, now_ms);
        if extent.dirty_bytes == 0 || partition.compacting {
            return Ok(CompactionResult::default());
        }
        let segments: Vec<Segment> = partition.segments.iter().take(extent.count).cloned().collect();
        (segments, partition.segments[extent.count].base, extent.dirty_bytes)
    };
    let mut cleaner = Cleaner::new(core, &handle, rules, (now_ms, dirty_bytes));
    let end = cleaner.note_keys(&segments, end).await?;
    cleaner.end = end;
    let concerned = segments.iter().take_while(|segment| segment.base < end).count();
    let segment_bytes = handle.borrow().config.segment_bytes;
    let groups = grouped(&segments[..concerned], segment_bytes);
    for (index, group) in groups.iter().enumerate() {
        cleaner.rewrite(group, index + 1 == groups.len()).await?;
    }
    cleaner.result.keys = cleaner.latest.len() as u64;
    core.metrics.count(|stats| stats.compactions += 1);
    Ok(cleaner.result)
}

/// Writes all durable bytes into segments and syncs them. Runs as a task of its own, because a write-back must not be
/// cancelled.
async fn settle(core: &Rc<Core>, id: PartitionId) -> Result<(), StorageError> {
    let (sender, receiver) = oneshot::channel();
    let task_core = Rc::clone(core);
    core.shard.spawn(async move {
        let flushed = write_back_partition(&task_core, id).await;
        let settled = if flushed.is_ok() { sync_partition(&task_core, id).await } else { flushed.map(drop) };
        // Nobody waits any more if the run was cancelled.
        drop(sender.send(settled));
    });
    receiver.await.map_err(|_| StorageError::Closing)?
}

/// Splits segments into groups that fit into one segment each.
fn grouped(segments: &[Segment], segment_bytes: u64) -> Vec<&[Segment]> {
    let mut groups = Vec::new();
    let mut from = 0;
    let mut sum = 0;
    for (index, segment) in segments.iter().enumerate() {
        let bytes = segment.end - segment.start;
        if index > from && sum + bytes > segment_bytes {
            groups.push(&segments[from..index]);
            (from, sum) = (index, 0);
        }
        sum += bytes;
    }
    if from < segments.len() {
        groups.push(&segments[from..]);
    }
    groups
}

/// One run for one partition.
struct Cleaner<'a> {
    core: &'a Rc<Core>,
    handle: &'a SharedPartition,
    id: PartitionId,
    rules: Compaction,
    now_ms: i64,
    latest: LatestOffsets,
    /// The keys of all records below this offset are noted, or were compacted before.
    end: Offset,
    slice_ends: Instant,
    /// Bytes written since the last run.
    dirty_bytes: u64,
    result: CompactionResult,
}

impl Drop for Cleaner<'_> {
    fn drop(&mut self) {
        self.handle.borrow_mut().compacting = false;
        self.core.write_back.ended.notify_all();
    }
}

impl<'a> Cleaner<'a> {
    fn new(
        core: &'a Rc<Core>,
        handle: &'a SharedPartition,
        rules: Compaction,
        (now_ms, dirty_bytes): (i64, u64),
    ) -> Self {
        handle.borrow_mut().compacting = true;
        let id = handle.borrow().id;
        let latest = LatestOffsets::new(core.config.compaction_bytes_max);
        let slice_ends = core.shard.now() + SLICE;
        let result = CompactionResult::default();
        Self { core, handle, id, rules, now_ms, latest, end: Offset::ZERO, slice_ends, dirty_bytes, result }
    }

    /// Lets other tasks run when the slice is over, and pauses while somebody appends. Fails if the run must end,
    /// because the store stops, or because the partition was dropped.
    async fn pace(&mut self) -> Result<(), StorageError> {
        let core = self.core;
        let now = core.shard.now();
        if now < self.slice_ends {
            return Ok(());
        }
        if core.background.is_tail_busy() {
            let worked = (SLICE + (now - self.slice_ends)).min(WORKED_MAX);
            core.background.pause(worked, self.dirty_bytes).await;
        } else {
            core.shard.yield_now().await;
        }
        self.slice_ends = core.shard.now() + SLICE;
        core.lifecycle.check_poison()?;
        if core.lifecycle.is_stopping() {
            return Err(StorageError::Closing);
        }
        if self.handle.borrow().phase != Phase::Open {
            return Err(StorageError::UnknownPartition { partition: self.id });
        }
        Ok(())
    }

    async fn read(&self, segment: &Segment) -> Result<BatchReader, StorageError> {
        let open = self.core.open_segment(segment.id(self.id)).await?;
        Ok(BatchReader::new(Rc::clone(self.core), open, segment.end - segment.start))
    }

    /// Notes the latest offset of every key in the records written since the last run. Returns the offset up to which
    /// all keys are noted: `end`, unless the memory for keys is full.
    async fn note_keys(&mut self, segments: &[Segment], end: Offset) -> Result<Offset, StorageError> {
        let from = self.handle.borrow().compacted_to;
        for (index, segment) in segments.iter().enumerate() {
            if segments.get(index + 1).is_some_and(|next| next.base <= from) {
                continue;
            }
            let mut reader = self.read(segment).await?;
            while let Some(batch) = reader.next().await? {
                if batch.header.end_offset() <= from || batch.header.is_control() {
                    continue;
                }
                let decoded = reader.decode(&batch)?;
                for record in decoded.records() {
                    let record = record.map_err(|error| reader.damaged(&batch, &error))?;
                    let is_noted = match record.key {
                        Some(key) if record.offset >= from => self.latest.insert(key, record.offset),
                        _ => true,
                    };
                    if !is_noted {
                        return Ok(record.offset);
                    }
                }
                self.pace().await?;
            }
        }
        Ok(end)
    }

    /// Replaces segments by one that contains only the records that stay.
    async fn rewrite(&mut self, group: &[Segment], is_last: bool) -> Result<(), StorageError> {
        let Some(first) = group.first() else { return Ok(()) };
        let new = SegmentId { partition: self.id, base: first.base, generation: first.generation + 1 };
        // Otherwise its files would be removed as strays.
        self.handle.borrow_mut().leaving.push(new);
        let written = self.write(group, new).await;
        self.handle.borrow_mut().leaving.retain(|id| *id != new);
        let old: Vec<SegmentId> = group.iter().map(|segment| segment.id(self.id)).collect();
        let replaced = written.and_then(|written| self.replace(first, new, &old, written, is_last));
        if !replaced.as_ref().is_ok_and(|written| written.bytes > 0) {
            remove_segment_files(self.core, new).await?;
        }
        let written = replaced?;
        write_checkpoint(self.core, self.core.journal.before_oldest()).await?;
        remove_leaving(self.core, self.handle, &old).await?;
        let bytes_before = group.iter().map(|segment| segment.end - segment.start).sum::<u64>();
        self.result.bytes_before += bytes_before;
        self.result.bytes_after += written.bytes;
        self.core.metrics.count(|stats| {
            stats.compacted_bytes += bytes_before;
            stats.compaction_removed_bytes += bytes_before.saturating_sub(written.bytes);
        });
        Ok(())
    }

    /// Replaces the old segments by the new one, or by nothing if no record is left. Fails if retention has deleted
    /// some of the old segments meanwhile; the next run starts again.
    fn replace(
        &self,
        first: &Segment,
        new: SegmentId,
        old: &[SegmentId],
        written: OutputSize,
        is_last: bool,
    ) -> Result<OutputSize, StorageError> {
        let OutputSize { bytes, end_offset, max_timestamp } = written;
        let generation = new.generation;
        let segment = Segment { start: 0, end: bytes, end_offset, max_timestamp, generation, ..first.clone() };
        let mut partition = self.handle.borrow_mut();
        let replace = |partition: &mut Partition| partition.replace_segments(old, (bytes > 0).then_some(segment));
        if !self.core.change(&mut partition, replace) {
            return Err(StorageError::UnknownPartition { partition: self.id });
        }
        if is_last {
            partition.compacted_to = partition.compacted_to.max(self.end);
        }
        Ok(written)
    }

    /// Writes the records that stay into a new segment, and makes it durable.
    async fn write(&mut self, group: &[Segment], new: SegmentId) -> Result<OutputSize, StorageError> {
        let mut output =
            Output::new(Rc::clone(self.core), self.core.segments.create_apart(new).await?, self.dirty_bytes);
        for segment in group {
            let mut reader = self.read(segment).await?;
            while let Some(batch) = reader.next().await? {
                let outcome = self.judge(&batch, &reader)?;
                match outcome {
                    BatchOutcome::Stays => output.push(&batch.header, &batch.bytes).await?,
                    BatchOutcome::Goes => {}
                    BatchOutcome::Changes(bytes) => {
                        let header = ouzel_protocol::batch::parse_header(&bytes).expect("just built");
                        output.push(&header, &bytes).await?;
                    }
                }
                self.pace().await?;
            }
        }
        let written = output.finish().await?;
        let directory = partition_dir(&self.core.data_dir, self.id);
        self.core.shard.fs().sync_dir(&directory).await.during("sync directory", &directory)?;
        Ok(written)
    }

    /// Decides which records of a batch stay.
    fn judge(&mut self, batch: &StoredBatch, reader: &BatchReader) -> Result<BatchOutcome, StorageError> {
        let header = &batch.header;
        if header.is_control() || header.base_offset >= self.end {
            return Ok(BatchOutcome::Stays);
        }
        if header.is_placeholder() {
            return Ok(BatchOutcome::Goes);
        }
        let decoded = reader.decode(batch)?;
        self.judge_records(header, &decoded).map_err(|error| reader.damaged(batch, &error))
    }

    fn judge_records(&mut self, header: &BatchHeader, decoded: &DecodedBatch<'_>) -> Result<BatchOutcome, BatchError> {
        let has_horizon = header.attributes & attributes::DELETE_HORIZON != 0;
        let is_over = has_horizon && header.base_timestamp <= self.now_ms;
        let mut stays = Vec::with_capacity(header.record_count as usize);
        let mut has_tombstone = false;
        for record in decoded.records() {
            let record = record?;
            let is_over = is_over && record.value.is_none() && record.offset < self.rules.tombstones_end;
            let is_kept = self.is_latest(&record) && !is_over;
            has_tombstone |= is_kept && record.value.is_none();
            stays.push(is_kept);
        }
        let count = stays.iter().filter(|stays| **stays).count();
        self.result.records_removed += (stays.len() - count) as u64;
        // This run removes the older records of these keys, if it has noted all keys of the batch.
        let needs_horizon = has_tombstone && !has_horizon && header.end_offset() <= self.end;
        if count == stays.len() && !needs_horizon {
            return Ok(BatchOutcome::Stays);
        }
        let tombstone_ms = i64::try_from(self.rules.tombstone_ms).unwrap_or(i64::MAX);
        let horizon = needs_horizon.then(|| self.now_ms.saturating_add(tombstone_ms));
        let mut rewriter = BatchRewriter::new(header, horizon)?;
        for (record, _) in decoded.records().zip(stays).filter(|(_, stays)| *stays) {
            rewriter.push(&record?);
        }
        Ok(rewriter.build()?.map_or(BatchOutcome::Goes, BatchOutcome::Changes))
    }

    /// Returns whether no later record has the same key. Records without a key are removed, because no later record
    /// could replace them.
    fn is_latest(&self, record: &Record<'_>) -> bool {
        let later = |key| self.latest.get(key).is_some_and(|latest| latest > record.offset);
        record.offset >= self.end || record.key.is_some_and(|key| !later(key))
    }
}

/// The outcome for one batch.
enum BatchOutcome {
    /// All of its records stay.
    Stays,
    Goes,
    /// The bytes of the batch that takes its place.
    Changes(Vec<u8>),
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cleanup::retention::tests::partition;

    const MIB: u64 = 1 << 20;
    const DAY: i64 = 86_400_000;

    #[test]
    fn compaction_stops_before_the_last_segment_and_before_young_records() {
        let mut partition = partition(&[1, 2, 3 * DAY, 4 * DAY, 5 * DAY]);
        let extent = |partition: &Partition, lag| CleanableRange::of(partition, partition.synced, lag, 5 * DAY);
        let all = extent(&partition, 0);
        assert_eq!((all.count, all.clean_bytes, all.dirty_bytes), (4, 0, 4 * MIB));
        assert_eq!(extent(&partition, 2 * DAY as u64 - 1).count, 3);
        assert_eq!(extent(&partition, 2 * DAY as u64).count, 2);
        partition.compacted_to = Offset(25);
        let rest = extent(&partition, 0);
        assert_eq!(
            (rest.clean_bytes, rest.dirty_bytes),
            (2 * MIB, 2 * MIB),
            "a part that is new makes a segment dirty"
        );
        partition.phase = Phase::Dropped;
        assert_eq!(extent(&partition, 0).count, 0);
    }

    #[test]
    fn small_segments_are_joined_up_to_the_size_of_one() {
        let partition = partition(&[1; 5]);
        let segments: Vec<Segment> = partition.segments.iter().cloned().collect();
        let counts = |bytes| grouped(&segments, bytes).iter().map(|group| group.len()).collect::<Vec<_>>();
        assert_eq!(counts(1), [1; 5]);
        assert_eq!(counts(2 * MIB), [2, 2, 1]);
        assert_eq!(counts(100 * MIB), [5]);
        assert!(grouped(&[], 1).is_empty());
    }
}
