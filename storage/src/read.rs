//! The read path: a plan is made synchronously under the borrow, and then executed without one. Owner shard.
//!
//! The tail is served from memory without a copy. Older records are read with O_DIRECT, and checked against the side
//! file. If the last batch extends beyond the synced bytes, memory completes it. Only `fetch.rs` uses the page cache.

pub(crate) mod aborted;
pub(crate) mod digests;
pub(crate) mod epochs;
pub(crate) mod fetch;
pub(crate) mod large;
pub(crate) mod outcomes;
pub(crate) mod proven;
pub(crate) mod scrub;
mod selection;
pub(crate) mod timestamps;
pub(crate) mod view;

use std::borrow::Cow;
use std::ops::ControlFlow;
use std::rc::Rc;

use bytes::Bytes;
use ouzel_protocol::batch::{BATCH_HEADER_BYTES, parse_header};
use ouzel_protocol::{IsolationLevel, Offset, PartitionId};
use ouzel_runtime::SharedSlice;

use crate::config::INDEX_INTERVAL_BYTES;
use crate::core::Core;
use crate::error::StorageError;
use crate::format::check::SegmentId;
use crate::format::index::IndexMap;
use crate::format::padding;
use crate::read::selection::Selection;
use crate::segment::{OpenSegment, ReadRequest};
use crate::state::partition::{Partition, Phase, Slices, align_up};

/// How often a read makes a new plan because the log lost a segment meanwhile.
const REPLANS_MAX: usize = 4;

/// The plan of a read. Owns everything that the read needs.
#[derive(Debug)]
pub struct ReadPlan(PlanKind);

#[derive(Debug)]
enum PlanKind {
    Memory(Vec<SharedSlice>),
    Disk(DiskPlan),
}

#[derive(Debug)]
pub(crate) struct DiskPlan {
    pub(crate) segment: SegmentId,
    pub(crate) request: ReadRequest,
}

impl ReadPlan {
    /// Returns whether the plan needs the disk.
    pub fn needs_disk(&self) -> bool {
        self.disk().is_some()
    }

    pub(crate) fn disk(&self) -> Option<&DiskPlan> {
        match &self.0 {
            PlanKind::Memory(_) => None,
            PlanKind::Disk(disk) => Some(disk),
        }
    }
}

/// Checks that the partition has this offset, or will have it next.
pub(crate) fn check_range(partition: &Partition, from: Offset) -> Result<(), StorageError> {
    if from < partition.log_start || from > partition.high_watermark() {
        return Err(partition.out_of_range(from, partition.high_watermark()));
    }
    Ok(())
}

/// See [`crate::Store::plan_read`].
pub(crate) fn plan(
    partition: &Partition,
    from: Offset,
    bytes_max: usize,
    at_least_one: bool,
) -> Result<ReadPlan, StorageError> {
    plan_with_cache_from(Offset::ZERO, partition, from, bytes_max, at_least_one)
}

/// Plans a read that checks the files. Takes only those batches from the cache that the files do not have whole.
fn plan_check(partition: &Partition, from: Offset, bytes_max: usize) -> Result<ReadPlan, StorageError> {
    let stored_end = partition.tail.end_offset_at(partition.synced, partition.end_offset);
    plan_with_cache_from(stored_end, partition, from, bytes_max, true)
}

fn plan_with_cache_from(
    cache_from: Offset,
    partition: &Partition,
    from: Offset,
    bytes_max: usize,
    at_least_one: bool,
) -> Result<ReadPlan, StorageError> {
    check_range(partition, from)?;
    if from == partition.high_watermark() {
        return Ok(ReadPlan(PlanKind::Memory(Vec::new())));
    }
    let mut parts = Vec::new();
    if from >= cache_from
        && partition.tail.cached_from(from, partition.visible(), bytes_max, at_least_one, &mut parts).is_some()
    {
        return Ok(ReadPlan(PlanKind::Memory(parts)));
    }
    let at = partition.segments.iter().rposition(|segment| segment.base <= from).unwrap_or(0);
    let segment = &partition.segments[at];
    if from < segment.base && partition.may_have_gaps() {
        // Compaction has removed all earlier segments, and the batches of this one may be only in memory.
        return plan_with_cache_from(cache_from, partition, segment.base, bytes_max, at_least_one);
    }
    if let Some(next) = partition.segments.get(at + 1)
        && segment.end_offset <= from
    {
        // Compaction has removed the last records of the segment.
        return plan_with_cache_from(cache_from, partition, next.base, bytes_max, at_least_one);
    }
    let segment_end = align_up(segment.end);
    let valid = partition.synced.clamp(segment.start, segment_end) - segment.start;
    let in_this_segment = partition.synced >= segment.start && partition.synced < segment_end;
    let (straddle, straddle_end) = if in_this_segment {
        let end = partition.straddle_end();
        (partition.tail.slices(partition.synced, end), partition.tail.end_offset_at(end, partition.end_offset))
    } else {
        (Slices::new(), segment.end_offset)
    };
    let request = ReadRequest {
        from,
        end_offset: segment.end_offset.min(partition.high_watermark()),
        bytes_max,
        at_least_one,
        valid,
        straddle,
        straddle_end,
        leader_epoch: partition.leader_epoch,
    };
    Ok(ReadPlan(PlanKind::Disk(DiskPlan { segment: segment.id(partition.id), request })))
}

/// See [`crate::Store::read`].
pub(crate) async fn execute(core: &Rc<Core>, plan: ReadPlan) -> Result<Vec<Bytes>, StorageError> {
    match &plan.0 {
        PlanKind::Memory(parts) if parts.is_empty() => {}
        PlanKind::Memory(_) => core.metrics.read_memory(),
        PlanKind::Disk(_) => core.metrics.read_disk(),
    }
    execute_planned(core, plan).await
}

async fn execute_planned(core: &Rc<Core>, mut plan: ReadPlan) -> Result<Vec<Bytes>, StorageError> {
    for _ in 0..REPLANS_MAX {
        let error = match &plan.0 {
            PlanKind::Memory(parts) => return Ok(shared(parts)),
            PlanKind::Disk(disk) => match read_disk(core, disk).await {
                Err(error) if is_overtaken(core, disk)? => error,
                result => return result,
            },
        };
        // The segment is no longer part of the log. A new plan for the present log may find the offset out of range.
        let PlanKind::Disk(DiskPlan { segment, request, .. }) = &plan.0 else { return Err(error) };
        let handle = core.partitions.find(segment.partition)?;
        plan = self::plan(&handle.borrow(), request.from, request.bytes_max, request.at_least_one)?;
    }
    match &plan.0 {
        PlanKind::Memory(parts) => Ok(shared(parts)),
        PlanKind::Disk(disk) => read_disk(core, disk).await,
    }
}

fn shared(parts: &[SharedSlice]) -> Vec<Bytes> {
    parts.iter().cloned().map(Bytes::from).collect()
}

/// Returns whether the log has lost the segment since the plan was made.
fn is_overtaken(core: &Rc<Core>, plan: &DiskPlan) -> Result<bool, StorageError> {
    let handle = core.partitions.find(plan.segment.partition)?;
    let partition = handle.borrow();
    Ok(!partition.segments.iter().any(|segment| segment.id(partition.id) == plan.segment))
}

async fn read_disk(core: &Rc<Core>, plan: &DiskPlan) -> Result<Vec<Bytes>, StorageError> {
    let read = read_segment(core, plan).await;
    if let Err(error) = &read
        && !is_overtaken(core, plan)?
    {
        core.note_failed_read(plan.segment, error);
    }
    read
}

async fn read_segment(core: &Rc<Core>, plan: &DiskPlan) -> Result<Vec<Bytes>, StorageError> {
    let request = &plan.request;
    if request.valid == 0 {
        return read_straddle(request, &[]);
    }
    let open = core.open_segment(plan.segment).await?;
    let mut request = Cow::Borrowed(request);
    loop {
        let damage = match read_ranges(core, &open, &request).await {
            Err(StorageError::Corrupt { position, .. }) => position,
            read => return read,
        };
        match read_around(core, &open, &request, damage).await? {
            ControlFlow::Break(parts) => return Ok(parts),
            ControlFlow::Continue(from) => request.to_mut().from = from,
        }
    }
}

/// Reads near a damaged range at byte `damage`. Returns the sound batches before it, or else checks the batches of the
/// range one by one. Returns the offset to continue at if none of them is wanted.
async fn read_around(
    core: &Core,
    open: &OpenSegment,
    request: &ReadRequest,
    damage: u64,
) -> Result<ControlFlow<Vec<Bytes>, Offset>, StorageError> {
    if damage > 0 {
        let before = ReadRequest { valid: damage, straddle: Slices::new(), ..request.clone() };
        match read_ranges(core, open, &before).await {
            Ok(parts) if parts.is_empty() => {}
            Err(StorageError::Corrupt { .. }) => {}
            read => return read.map(ControlFlow::Break),
        }
    }
    let around = open.read_around(damage, request).await?;
    Ok(around.map_break(|batches| if batches.is_empty() { Vec::new() } else { vec![batches] }))
}

async fn read_ranges(core: &Core, open: &OpenSegment, plan: &ReadRequest) -> Result<Vec<Bytes>, StorageError> {
    let mut position = open.index.borrow().floor_by_offset(plan.from).map_or(0, |slot| slot.position).min(plan.valid);
    let mut request = first_read_bytes(&open.index.borrow(), position, plan);
    while position < plan.valid {
        let to = (position + request).min(plan.valid);
        let (buf, start, bytes) = open.read(position, to).await?;
        core.note_read(bytes);
        let window = Bytes::from(buf).slice(..bytes);
        // The whole batches from the first that contains `from` or a later offset.
        let mut taken = Selection::default();
        let mut missing = None;
        while position - start < bytes as u64 {
            let at = (position - start) as usize;
            let rest = &window[at..];
            if let length @ 1.. = padding::length(rest) {
                position += length as u64;
                continue;
            }
            let Ok(header) = parse_header(rest) else {
                if rest.len() >= BATCH_HEADER_BYTES && start + (bytes as u64) < plan.valid && taken.bytes() == 0 {
                    return Err(open.corrupt(position, "no batch starts here"));
                }
                missing = Some(BATCH_HEADER_BYTES as u64);
                break;
            };
            let total = header.total_bytes();
            if header.base_offset >= plan.end_offset {
                break;
            }
            if header.end_offset() > plan.from {
                let fits = taken.bytes() + total <= plan.bytes_max || (taken.bytes() == 0 && plan.at_least_one);
                if !fits {
                    return Ok(taken.parts(&window).collect());
                }
                if at + total > bytes {
                    missing = Some(total as u64);
                    break;
                }
                taken.add(at..at + total);
            }
            position += total as u64;
        }
        if taken.bytes() > 0 {
            return Ok(taken.parts(&window).collect());
        }
        let Some(missing) = missing else {
            if position >= plan.valid || start + bytes as u64 >= plan.valid {
                break;
            }
            continue;
        };
        if position + missing <= plan.valid && missing > request {
            request = missing;
        } else if start + bytes as u64 >= plan.valid {
            // The batch extends beyond the synced bytes: its beginning is here, its end in memory.
            let head = window.get((position - start) as usize..).unwrap_or(&[]);
            return read_straddle(plan, head);
        } else {
            request = request.max(missing);
        }
    }
    read_straddle(plan, &[])
}

/// Returns how many bytes to read from the indexed batch at `position` on: all of a large first batch, and little of a
/// large batch that does not fit. Batches without a slot begin within an interval after the slot before them.
fn first_read_bytes(index: &IndexMap, position: u64, plan: &ReadRequest) -> u64 {
    let wish = position + plan.bytes_max as u64 + INDEX_INTERVAL_BYTES;
    let end = match index.next_start_after(wish) {
        Some(_) => wish.min(index.last_start_within(wish).unwrap_or(0) + INDEX_INTERVAL_BYTES),
        None => wish,
    };
    let first_end = index.next_start_after(position).filter(|_| plan.at_least_one).unwrap_or(0);
    end.max(first_end).saturating_sub(position).max(INDEX_INTERVAL_BYTES)
}

/// Returns the batch that extends beyond the synced bytes. This is the only copy of the read path, at most one batch
/// for each read.
fn read_straddle(plan: &ReadRequest, head: &[u8]) -> Result<Vec<Bytes>, StorageError> {
    let parts: Vec<&[u8]> = std::iter::once(head).chain(plan.straddle.iter().map(|slice| &slice[..])).collect();
    let mut head = parts.concat();
    let Ok(header) = parse_header(&head) else { return Ok(Vec::new()) };
    if header.end_offset() <= plan.from
        || head.len() < header.total_bytes()
        || (head.len() > plan.bytes_max && !plan.at_least_one)
    {
        return Ok(Vec::new());
    }
    head.truncate(header.total_bytes());
    Ok(vec![Bytes::from(head)])
}

/// Returns the error for a lookup that has met damage at an offset. The lookup can be repeated after a repair.
fn unless_repairable(partition: &Partition, offset: Offset, error: StorageError) -> StorageError {
    if error.is_damage() && partition.config.is_repairable {
        StorageError::AwaitsRepair { partition: partition.id, offset }
    } else {
        error
    }
}

/// See [`crate::Store::wait_visible`].
pub(crate) async fn wait_visible(core: &Core, id: PartitionId, offset: Offset, isolation: IsolationLevel) {
    loop {
        let Ok(handle) = core.partitions.find(id) else { return };
        let moved = {
            let partition = handle.borrow();
            if partition.offsets().end(isolation) > offset
                || partition.phase != Phase::Open
                || core.lifecycle.is_poisoned()
                || core.lifecycle.is_stopping()
            {
                return;
            }
            partition.moved.clone()
        };
        moved.notified().await;
    }
}
