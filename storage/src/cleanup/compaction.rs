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
//! Only segments that have ended and are synced are rewritten. Replay skips their journal entries. The last record of
//! the log always stays, so that consumers reach the end.
//!
//! A tombstone stays until every older record of its key is removed and its retention time has passed. The run that
//! removes the older records writes the end of that time into the batch, as Kafka does (KIP-534). So a run must never
//! skip a segment: if one cannot be rewritten, the run ends there. A batch that was copied from another replica has the
//! time of that replica's run. So a tombstone also stays until an earlier run of this replica has passed it (rule G21).
//!
//! A run ends at the last stable offset. It removes aborted batches, and makes committed ones plain batches. No marker
//! is needed then, so a later run removes it, under rule G21 too, once it is older than the retention of tombstones.
//! Only the last marker of each producer stays.

mod keys;
mod range;
mod records;
mod source;

use std::rc::Rc;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use ouzel_protocol::mutation::Mutation;
use ouzel_protocol::{BatchHeader, Offset, PartitionId};
use ouzel_runtime::Instant;

use crate::cleanup::retention::clamp_times;
use crate::core::Core;
use crate::error::{IoContext, StorageError};
use crate::format::check::SegmentId;
use crate::format::segment_times::SegmentTimes;
use crate::read::outcomes::Outcomes;
use crate::segment::segment_dir;
use crate::state::partition::{Partition, Phase, Segment, SharedPartition};
use crate::write::removal::{remove_replaced, remove_unused_output};
use crate::write::segment_writer::{SegmentWriter, WrittenSegment};
use crate::write::write_back::write_back_and_sync;

use keys::LatestOffsets;
use range::{CleanableRange, grouped};
use records::{BatchOutcome, FilteredBatch, RecordFilter};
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
    /// How long tombstones and markers stay, in milliseconds.
    pub tombstone_ms: u64,
    /// Segments that end behind this offset stay as they are, and their records replace none.
    pub end: Offset,
    /// Tombstones from this offset on stay, however old they are.
    pub tombstones_end: Offset,
    /// Markers from this offset on stay.
    pub markers_end: Offset,
    /// Longest time between the appends of segments that are joined, in milliseconds. Retention deletes a segment by
    /// its newest record, so it would never delete one that is joined with each new segment.
    pub span_ms_max: u64,
}

impl Compaction {
    /// The rules that remove records and tombstones as early as possible.
    pub const EAGER: Self = Self {
        dirty_ratio_min: 0.0,
        lag_ms_min: 0,
        lag_ms_max: u64::MAX,
        tombstone_ms: 0,
        end: Offset::MAX,
        tombstones_end: Offset(u64::MAX),
        markers_end: Offset(u64::MAX),
        span_ms_max: u64::MAX,
    };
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

/// The progress of a partition's compaction, as far as its other replicas are concerned.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CompactionProgress {
    /// The offset up to which the partition is compacted, also after a power cut.
    pub compacted_to: Offset,
    /// Set if a run has kept tombstones.
    pub has_tombstones: bool,
    /// Set if the partition has had a transaction.
    pub has_markers: bool,
    /// Set if the retention of all these tombstones has passed.
    pub is_expired: bool,
}

/// See [`crate::Store::compaction_progress`].
pub(crate) fn progress(partition: &Partition, now_ms: i64) -> CompactionProgress {
    CompactionProgress {
        compacted_to: partition.compacted_to.min(partition.compacted_to_durable),
        has_tombstones: partition.delete_horizon_ms.is_some(),
        has_markers: partition.producers.transactions().is_some(),
        is_expired: partition.delete_horizon_ms.is_some_and(|horizon_ms| horizon_ms <= now_ms),
    }
}

/// See [`crate::Store::compaction_due`].
pub(crate) fn compaction_due(core: &Core, id: PartitionId, rules: Compaction) -> Result<Option<f64>, StorageError> {
    let handle = core.partitions.find(id)?;
    let now_ms = core.shard.wall_ms();
    let mut partition = handle.borrow_mut();
    clamp_times(&mut partition, now_ms);
    let range = CleanableRange::of(&partition, partition.durable, rules, now_ms);
    Ok(range.is_due(rules).then(|| range.dirty_ratio()))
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
    write_back_and_sync(core, id).await?;
    let (segments, end, dirty_bytes) = {
        let partition = handle.borrow();
        let extent = CleanableRange::of(&partition, partition.synced, rules, now_ms);
        if !extent.has_work() || partition.compacting {
            return Ok(CompactionResult::default());
        }
        let segments: Vec<Segment> = partition.segments.iter().take(extent.count).cloned().collect();
        (segments, partition.segments[extent.count].base, extent.dirty_bytes)
    };
    let mut cleaner = Cleaner::new(core, &handle, rules, (now_ms, dirty_bytes));
    let end = cleaner.note_keys(&segments, end).await?;
    cleaner.filter.end = end;
    let concerned = segments.iter().take_while(|segment| segment.base < end).count();
    let segment_bytes = handle.borrow().config.segment_bytes;
    let groups = grouped(&segments[..concerned], segment_bytes, rules.span_ms_max);
    for (index, group) in groups.iter().enumerate() {
        cleaner.rewrite(group, index + 1 == groups.len()).await?;
    }
    cleaner.result.keys = cleaner.filter.latest().len() as u64;
    core.metrics.count(|stats| stats.compactions += 1);
    Ok(cleaner.result)
}

/// One run for one partition.
struct Cleaner<'a> {
    core: &'a Rc<Core>,
    handle: &'a SharedPartition,
    id: PartitionId,
    rules: Compaction,
    filter: RecordFilter,
    outcomes: Outcomes,
    /// The latest delete horizon of the tombstones that stay.
    delete_horizon_ms: Option<i64>,
    /// The offset of the first tombstone that stays and has a delete horizon.
    first_tombstone: Option<Offset>,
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
        mut rules: Compaction,
        (now_ms, dirty_bytes): (i64, u64),
    ) -> Self {
        handle.borrow_mut().compacting = true;
        if !Mutation::TombstoneLeavesEarly.is_active() {
            rules.tombstones_end = rules.tombstones_end.min(handle.borrow().compacted_to);
        }
        rules.markers_end = rules.markers_end.min(handle.borrow().compacted_to);
        let id = handle.borrow().id;
        let log_end = handle.borrow().durable_end;
        let latest = Arc::new(Mutex::new(LatestOffsets::new(core.compaction_bytes_max())));
        let slice_ends = core.shard.now() + SLICE;
        let result = CompactionResult::default();
        let Compaction { tombstone_ms, tombstones_end, .. } = rules;
        Self {
            core,
            handle,
            id,
            rules,
            filter: RecordFilter { tombstone_ms, tombstones_end, now_ms, end: Offset::ZERO, log_end, latest },
            outcomes: Outcomes::new(id),
            delete_horizon_ms: None,
            first_tombstone: None,
            slice_ends,
            dirty_bytes,
            result,
        }
    }

    /// Lets other tasks run when the slice is over, and pauses while somebody appends. Fails if the run must end,
    /// because the store stops, or because the partition was dropped.
    async fn pace(&mut self) -> Result<(), StorageError> {
        let core = self.core;
        let now = core.shard.now();
        if now < self.slice_ends {
            return Ok(());
        }
        if core.background.has_recent_appends() {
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
                if self.outcomes.is_aborted(self.core, &batch.header).await? && !Mutation::AbortedKeysNoted.is_active()
                {
                    continue;
                }
                let note = |workspace, batch| self.filter.clone().note_keys(workspace, batch, from);
                if let Some(first_left) = reader.run(&batch, note).await? {
                    return Ok(first_left);
                }
                // Other shards may wait for the lock of this batch.
                drop(batch);
                self.pace().await?;
            }
        }
        Ok(end)
    }

    /// Replaces segments by one that contains only the records that stay.
    async fn rewrite(&mut self, group: &[Segment], is_last: bool) -> Result<(), StorageError> {
        let Some(first) = group.first() else { return Ok(()) };
        let new = SegmentId { generation: first.generation + 1, ..first.id(self.id) };
        // Otherwise its files would be removed as strays.
        self.handle.borrow_mut().leaving.push(new);
        let written = self.write(group, new).await;
        self.handle.borrow_mut().leaving.retain(|id| *id != new);
        let old: Vec<SegmentId> = group.iter().map(|segment| segment.id(self.id)).collect();
        let replaced = written.and_then(|written| self.replace(group, new, &old, written, is_last));
        if !replaced.as_ref().is_ok_and(|written| written.bytes > 0) {
            let removed = remove_unused_output(self.core, new).await;
            if removed.is_err() && replaced.is_ok() {
                // The old segments have already left the log, so their files must still be removed.
                self.core.replaced.add(&old, 0);
            }
            removed?;
        }
        let written = replaced?;
        let bytes_before = group.iter().map(|segment| segment.end - segment.start).sum::<u64>();
        // A checkpoint grows with the number of partitions, so small segments of many partitions share one.
        if self.core.replaced.add(&old, bytes_before) >= self.core.journal.checkpoint_bytes() {
            remove_replaced(self.core).await?;
        }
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
        group: &[Segment],
        new: SegmentId,
        old: &[SegmentId],
        written: WrittenSegment,
        is_last: bool,
    ) -> Result<WrittenSegment, StorageError> {
        let WrittenSegment { bytes, end_offset, max_timestamp } = written;
        let SegmentId { base, generation, arrival, .. } = new;
        let times = group.iter().fold(SegmentTimes::NONE, |times, segment| times.join(segment.times));
        let segment = Segment { base, start: 0, end: bytes, end_offset, max_timestamp, times, generation, arrival };
        let mut partition = self.handle.borrow_mut();
        let replace = |partition: &mut Partition| partition.replace_segments(old, (bytes > 0).then_some(segment));
        if !self.core.change(&mut partition, replace) {
            return Err(StorageError::UnknownPartition { partition: self.id });
        }
        partition.allow_gaps();
        // The markers of the group are gone, or no replica has their batches any more.
        let unneeded_end = group.last().map_or(base, |last| last.end_offset).min(self.rules.markers_end);
        self.core.change_producers(&mut partition, |producers| {
            producers.transactions_mut().into_iter().for_each(|listed| listed.remove_below(unneeded_end));
        });
        if is_last {
            partition.compacted_to = partition.compacted_to.max(self.filter.end);
            partition.delete_horizon_ms = self.delete_horizon_ms;
            partition.first_tombstone = self.first_tombstone.unwrap_or_default();
        }
        Ok(written)
    }

    /// Writes the records that stay into a new segment, and makes it durable.
    async fn write(&mut self, group: &[Segment], new: SegmentId) -> Result<WrittenSegment, StorageError> {
        let mut output =
            SegmentWriter::new(Rc::clone(self.core), self.core.segments.create_apart(new).await?, self.dirty_bytes);
        for segment in group {
            let mut reader = self.read(segment).await?;
            while let Some(batch) = reader.next().await? {
                let outcome = self.judge(&batch, &reader).await?;
                match outcome {
                    BatchOutcome::Stays => output.push(&batch.header, &batch.bytes).await?,
                    BatchOutcome::Goes => {}
                    BatchOutcome::Changes(bytes) => {
                        let header = ouzel_protocol::batch::parse_header(&bytes).expect("just built");
                        output.push(&header, &bytes).await?;
                    }
                }
                drop(batch);
                self.pace().await?;
            }
        }
        let written = output.finish().await?;
        let directory = segment_dir(&self.core.data_dir, new);
        self.core.shard.fs().sync_dir(&directory).await.during("sync directory", &directory)?;
        Ok(written)
    }

    /// Decides which records of a batch stay.
    async fn judge(&mut self, batch: &StoredBatch, reader: &BatchReader) -> Result<BatchOutcome, StorageError> {
        let header = &batch.header;
        if header.base_offset >= self.filter.end {
            return Ok(BatchOutcome::Stays);
        }
        if header.is_control() {
            return Ok(if self.is_marker_needed(header) { BatchOutcome::Stays } else { BatchOutcome::Goes });
        }
        if header.is_placeholder() {
            return Ok(if header.end_offset() == self.filter.log_end {
                BatchOutcome::Stays
            } else {
                BatchOutcome::Goes
            });
        }
        if self.outcomes.is_aborted(self.core, header).await? {
            self.result.records_removed += u64::from(header.record_count);
            return Ok(BatchOutcome::Goes);
        }

        let FilteredBatch { outcome, removed_count, tombstone } = loop {
            let filtered = reader.run(batch, |workspace, batch| self.filter.clone().apply(workspace, batch)).await?;
            if !matches!(&filtered.outcome, BatchOutcome::Changes(bytes) if reader.lacks_lock(batch, bytes.len())) {
                break filtered;
            }
            // The new batch is much larger than the old one. The run waits without it.
            drop(filtered);
            reader.lock(&batch.guard).await?;
        };
        self.result.records_removed += removed_count as u64;
        if let Some((offset, horizon_ms)) = tombstone {
            self.delete_horizon_ms = self.delete_horizon_ms.max(Some(horizon_ms));
            self.first_tombstone.get_or_insert(offset);
        }
        Ok(outcome)
    }

    /// Returns whether a replica may still have the batches of a marker, or needs it as its producer's last one. A
    /// replica may fall back to older files after it has reported its compaction, so a young marker stays too.
    fn is_marker_needed(&self, header: &BatchHeader) -> bool {
        let producers = &self.handle.borrow().producers;
        let last = header.identity().and_then(|producer| producers.producer(producer.id)?.marker);
        header.base_offset >= self.rules.markers_end
            || self.filter.now_ms.saturating_sub(header.max_timestamp).max(0).cast_unsigned() < self.rules.tombstone_ms
            || header.end_offset() == self.filter.log_end
            || last.is_some_and(|last| last.offset == header.base_offset)
    }
}
