//! Everything that removes bytes from a log: truncation by offset, a new log start, and the drop of a partition. Each
//! is a journal entry that is durable before the partition takes a later append (rule J6). Owner shard.
//!
//! A truncation cuts at a boundary of the side file's ranges. The bytes between that boundary and the new end are
//! journaled with the entry. So no range and no block is rewritten in place while anything depends on its old content.
//! There is a checkpoint before the entry, so that replay needs no earlier entry of the partition, and one after it, so
//! that the ranges behind the cut may be overwritten.
//!
//! Each operation takes the permit for its entry before it holds anything that recycling waits for (rule J8).
//!
//! Truncation is used by tests only and is not ready for replication:
//! - It reads the log from its first segment on if a producer's last batches reach across the cut.
//! - The leader epoch of the partition stays that of the last batch before the cut.
//! - It syncs all segments of the shard and writes two checkpoints of all its partitions.
//! - The caller must not cut a partition twice at once: the first truncation that ends opens the partition for appends.

use std::rc::Rc;

use ouzel_protocol::batch::batches;
use ouzel_protocol::{Offset, PartitionId};

use crate::admission::Reservation;
use crate::checkpoint::write_checkpoint;
use crate::core::Core;
use crate::entry::{QueuedEntry, shared_bytes};
use crate::error::StorageError;
use crate::flush::{alone, flush_partition};
use crate::format::check::{CHECK_RANGE_BYTES_MAX, SegmentId};
use crate::format::commit::{EntryKind, carried_prefix};
use crate::format::producers::PRODUCER_BYTES_MAX;
use crate::mutation::{self, Mutation};
use crate::partition::{BatchRef, Partition, Phase, Segment, SharedPartition, Slices};
use crate::partitions::Sizes;
use crate::producers::ProducerState;
use crate::removal::{remove_leaving, remove_partition_files};
use crate::segment::OpenSegment;
use crate::sync::sync_segments;
use crate::view::SegmentView;

/// The place of a truncation.
struct Cut {
    segment: Segment,
    /// Byte in the segment: the last range boundary at or below the new end.
    boundary: u64,
    /// Stored bytes from the boundary to the new end.
    rest: Vec<u8>,
    first_batch: u64,
    end_offset: Offset,
    max_timestamp: i64,
    producers: ProducerState,
}

/// Journals one entry and waits until it is durable.
async fn journal_entry(core: &Rc<Core>, entry: QueuedEntry, permit: Reservation) -> Result<(), StorageError> {
    // No commit would take the entry otherwise.
    core.life.check_running()?;
    core.all_durable(vec![core.journal.enqueue_signalled(entry, permit)]).await
}

/// Waits until all appended batches of the partition are durable.
async fn drained(core: &Rc<Core>, handle: &SharedPartition) -> Result<(), StorageError> {
    loop {
        core.life.check_poison()?;
        let moved = {
            let partition = handle.borrow();
            if partition.durable_end == partition.end_offset {
                return Ok(());
            }
            partition.moved.clone()
        };
        moved.notified().await;
    }
}

/// The outcome of one attempt to truncate.
enum Tried {
    /// The new end of the log.
    Done(Offset),
    /// Nothing was changed. The entry needs a permit for this many bytes.
    NeedsPermit(usize),
}

/// See [`crate::Store::truncate`].
pub(crate) async fn truncate(core: &Rc<Core>, id: PartitionId, to: Offset) -> Result<Offset, StorageError> {
    let handle = core.partitions.find(id)?;
    let mut entry_bytes = entry_bytes_expected(&handle.borrow());
    loop {
        let permit = core.permit(entry_bytes).await?;
        {
            let mut partition = handle.borrow_mut();
            if to < partition.log_start || to > partition.end_offset {
                return Err(partition.out_of_range(to, partition.end_offset));
            }
            if to == partition.end_offset {
                return Ok(to);
            }
            partition.phase = Phase::Truncating;
        }
        let result = truncate_fenced(core, &handle, to, permit).await;
        let mut partition = handle.borrow_mut();
        if partition.phase == Phase::Truncating {
            partition.phase = Phase::Open;
        }
        partition.moved.notify_all();
        match result? {
            Tried::Done(end) => return Ok(end),
            Tried::NeedsPermit(bytes) => entry_bytes = bytes,
        }
    }
}

/// Returns the payload size that suffices for most truncations of this partition: the bytes between a range boundary
/// and the cut, and the producers.
fn entry_bytes_expected(partition: &Partition) -> usize {
    let longest = partition.segments.iter().map(|segment| segment.end - segment.start).max().unwrap_or(0);
    let rest = longest.min(u64::from(CHECK_RANGE_BYTES_MAX)) as usize;
    carried_prefix(0, 0).len() + rest + (partition.producers.len() + 1) * PRODUCER_BYTES_MAX
}

async fn truncate_fenced(
    core: &Rc<Core>,
    handle: &SharedPartition,
    to: Offset,
    permit: Reservation,
) -> Result<Tried, StorageError> {
    let id = handle.borrow().id;
    drained(core, handle).await?;
    flush_partition(core, id).await?;
    alone(core, handle, cut_log(core, handle, to, permit)).await
}

async fn cut_log(
    core: &Rc<Core>,
    handle: &SharedPartition,
    to: Offset,
    permit: Reservation,
) -> Result<Tried, StorageError> {
    sync_segments(core).await?;
    write_checkpoint(core, core.journal.before_oldest()).await?;
    let mut cut = find_cut(core, handle, to).await?;
    cut.producers = producers_at(core, handle, cut.end_offset).await?;
    let id = handle.borrow().id;
    // Opened before the entry: once that is durable, only a failure that poisons the log may stop the truncation.
    let open = match cut.boundary {
        0 => None,
        _ => Some(core.open_segment(cut.segment.id(id)).await?),
    };
    if !mutation::is(Mutation::NoTruncateEntry) {
        let entry = {
            let partition = handle.borrow();
            let producers =
                cut.producers.snapshot(cut.end_offset, core.shard.wall_ms(), core.config.producers).encode();
            let prefix = carried_prefix(cut.first_batch, producers.len());
            let parts: Slices = [&prefix[..], &producers, &cut.rest].into_iter().map(shared_bytes).collect();
            let mut entry = QueuedEntry::new(
                EntryKind::Truncate,
                handle,
                &partition,
                parts.into_iter().filter(|part| !part.is_empty()).collect(),
            );
            entry.header.base_offset = cut.end_offset;
            entry.header.end_offset = cut.end_offset;
            entry.header.segment_base = cut.segment.base;
            entry.header.position = cut.boundary;
            entry
        };
        if entry.payload_bytes > permit.bytes() {
            return Ok(Tried::NeedsPermit(entry.payload_bytes));
        }
        journal_entry(core, entry, permit).await?;
    }
    let removed = apply_cut(core, handle, &cut, open).await;
    while !mutation::is(Mutation::NoTruncateEntry) {
        match write_checkpoint(core, core.journal.before_oldest()).await {
            Ok(()) => break,
            // The ranges behind the cut must not be overwritten before this checkpoint, so the partition waits for
            // space.
            Err(error) if error.is_disk_full() => core.background_failed(error).await,
            Err(error) => {
                core.poison(error.clone());
                return Err(error);
            }
        }
    }
    remove_leaving(core, handle, &removed).await?;
    Ok(Tried::Done(cut.end_offset))
}

/// Applies the durable entry to the memory and the open segments. Returns the segments that were removed.
async fn apply_cut(
    core: &Rc<Core>,
    handle: &SharedPartition,
    cut: &Cut,
    open: Option<Rc<OpenSegment>>,
) -> Vec<SegmentId> {
    let id = handle.borrow().id;
    // A sync in progress would write the ranges that it saw before the cut.
    let _no_sync = core.segments.sync_turn().await;
    match open {
        Some(open) => open.truncate(cut.boundary, cut.max_timestamp),
        None => core.segments.forget(id, cut.segment.base),
    }
    core.change(&mut handle.borrow_mut(), |partition| {
        let file = partition.pinned_by().unwrap_or_else(|| core.journal.current_number());
        let mut segments = std::mem::take(&mut partition.segments);
        let removed: Vec<SegmentId> =
            segments.iter().filter(|segment| segment.base > cut.segment.base).map(|segment| segment.id(id)).collect();
        segments.retain(|segment| segment.base <= cut.segment.base);
        partition.leaving.extend(&removed);
        let written = cut.segment.start + cut.boundary;
        if let Some(last) = segments.back_mut() {
            last.end = written + cut.rest.len() as u64;
            last.end_offset = cut.end_offset;
            last.max_timestamp = cut.max_timestamp;
        }
        partition.reset_to(segments, written, cut.end_offset);
        partition.compacted_to = partition.compacted_to.min(cut.end_offset);
        partition.is_truncated = true;
        partition.producers = cut.producers.clone();
        let batches = batch_refs(&cut.rest, cut.first_batch as usize, written);
        partition.restore_tail(&cut.rest, batches.into_iter());
        if !cut.rest.is_empty() {
            let end = partition.appended;
            partition.cover(file, end);
        }
        partition.moved.notify_all();
        removed
    })
}

/// Returns the batches that start in `bytes`, whose first byte has log position `at`.
pub(crate) fn batch_refs(bytes: &[u8], first_batch: usize, at: u64) -> Vec<BatchRef> {
    let mut position = at + first_batch as u64;
    let mut refs = Vec::new();
    for (header, stored) in batches(bytes.get(first_batch..).unwrap_or(&[])).flatten() {
        refs.push(BatchRef::of(&header, position));
        position += stored.len() as u64;
    }
    refs
}

/// Finds the batch that contains `to`, which is removed whole, and the range boundary at or below it.
async fn find_cut(core: &Rc<Core>, handle: &SharedPartition, to: Offset) -> Result<Cut, StorageError> {
    let segment = {
        let partition = handle.borrow();
        let at = partition.segments.iter().rposition(|segment| segment.base <= to).unwrap_or(0);
        partition.segments[at].clone()
    };
    let view = SegmentView::open(core, handle, &segment).await?;
    let mut cut = (segment.end - segment.start, segment.end_offset);
    view.walk(view.floor_by_offset(to), |position, header| {
        let hit = header.end_offset() > to;
        if hit {
            // Compaction may have removed the records before this batch.
            cut = (position, header.base_offset.min(to));
        }
        !hit
    })
    .await?;
    let (position, end_offset) = cut;
    let boundary = view.range_boundary(position);
    let mut first_batch = position;
    view.walk(view.floor_by_position(boundary), |at, _| {
        if at >= boundary {
            first_batch = at.min(position);
        }
        at < boundary
    })
    .await?;
    let rest = view.bytes(boundary, position).await?;
    Ok(Cut {
        boundary,
        rest,
        first_batch: first_batch - boundary,
        end_offset,
        max_timestamp: segment.max_timestamp,
        producers: ProducerState::default(),
        segment,
    })
}

/// Returns the producer state at a cut. If the last five batches of a producer extend across the cut, its earlier
/// batches are looked up in the log, from its first segment on. This is exact and rare, but its time grows with the
/// log.
async fn producers_at(core: &Rc<Core>, handle: &SharedPartition, cut: Offset) -> Result<ProducerState, StorageError> {
    let (segments, known) = {
        let partition = handle.borrow();
        if let Some(producers) = partition.producers.cut_without_log(cut) {
            return Ok(producers);
        }
        let segments: Vec<Segment> = partition.segments.iter().filter(|segment| segment.base < cut).cloned().collect();
        (segments, partition.producers.clone())
    };
    let now_ms = core.shard.wall_ms();
    let mut scanned = ProducerState::default();
    for segment in &segments {
        let view = SegmentView::open(core, handle, segment).await?;
        view.walk(0, |_, header| {
            let below = header.base_offset < cut;
            if below {
                scanned.replay(header, now_ms, core.config.producers);
            }
            below
        })
        .await?;
    }
    Ok(known.cut(scanned, cut))
}

/// See [`crate::Store::advance_log_start`].
pub(crate) async fn advance_log_start(core: &Rc<Core>, id: PartitionId, to: Offset) -> Result<Offset, StorageError> {
    let handle = raise_log_start(core, id, to).await?;
    remove_below_log_start(core, &handle).await?;
    // Another call may have moved the log start further meanwhile.
    Ok(handle.borrow().log_start)
}

/// See [`crate::Store::raise_log_start`].
pub(crate) async fn raise_log_start(
    core: &Rc<Core>,
    id: PartitionId,
    to: Offset,
) -> Result<SharedPartition, StorageError> {
    let permit = core.permit(0).await?;
    let handle = core.partitions.find(id)?;
    let entry = {
        let partition = handle.borrow();
        if to > partition.high_watermark() {
            return Err(partition.out_of_range(to, partition.high_watermark()));
        }
        if to <= partition.log_start {
            return Ok(handle.clone());
        }
        let mut entry = QueuedEntry::new(EntryKind::LogStart, &handle, &partition, Slices::new());
        entry.header.base_offset = to;
        entry.header.end_offset = to;
        entry
    };
    // The commit loop moves the log start.
    journal_entry(core, entry, permit).await?;
    if mutation::is(Mutation::LateLogStart) {
        core.shard.sleep(std::time::Duration::from_millis(5)).await;
        let mut partition = handle.borrow_mut();
        partition.log_start = partition.log_start.max(to);
    }
    Ok(handle)
}

/// Removes the segments that are wholly below the log start and whose bytes replay does not need.
pub(crate) async fn remove_below_log_start(core: &Rc<Core>, handle: &SharedPartition) -> Result<(), StorageError> {
    let id = handle.borrow().id;
    let removed: Vec<SegmentId> = {
        let mut partition = handle.borrow_mut();
        let mut removed = Vec::new();
        // A segment can be removed if all of its records are below the log start and all of its bytes are synced.
        while partition.segments.len() > 1
            && partition.segments[1].base <= partition.log_start
            && partition.segments[1].start <= partition.synced
        {
            removed.extend(partition.segments.pop_front().map(|segment| segment.id(id)));
        }
        partition.leaving.extend(&removed);
        removed
    };
    if !removed.is_empty() {
        // Replay may still write into a segment that the last checkpoint names. So a checkpoint without the segment
        // precedes the removal of its files.
        write_checkpoint(core, core.journal.before_oldest()).await?;
    }
    remove_leaving(core, handle, &removed).await
}

/// See [`crate::Store::drop_partition`].
pub(crate) async fn drop_partition(core: &Rc<Core>, id: PartitionId) -> Result<(), StorageError> {
    let permit = core.permit(0).await?;
    let handle = core.partitions.find(id)?;
    let entry = {
        let mut partition = handle.borrow_mut();
        partition.phase = Phase::Dropped;
        partition.moved.notify_all();
        QueuedEntry::new(EntryKind::Drop, &handle, &partition, Slices::new())
    };
    journal_entry(core, entry, permit).await?;
    while handle.borrow().flushing || handle.borrow().compacting {
        core.flushing.ended.notified().await;
    }
    core.partitions.remove(id);
    core.reads.forget(id);
    core.resize(Sizes::of(&handle.borrow()), Sizes::default());
    remove_partition_files(core, &handle).await
}
