//! The search for records by timestamp, and for the newest record of a partition. Owner shard.
//!
//! The highest timestamp of a segment also covers records that are deleted or not durable yet. Only if one of these is
//! the newest are batches searched one by one.

use std::rc::Rc;
use std::time::Duration;

use ouzel_protocol::records::{OffsetAndTimestamp, RecordQuery};
use ouzel_protocol::{IsolationLevel, Offset, PartitionId};
use ouzel_runtime::timeout_at;

use crate::core::Core;
use crate::error::StorageError;
use crate::read::large::scan_turn;
use crate::read::view::SegmentView;
use crate::read::{unless_repairable, wait_visible};
use crate::state::partition::{Segment, SharedPartition};

/// How long a search waits for records that are not durable yet: many times the duration of a commit.
const DURABLE_WAIT_MAX: Duration = Duration::from_secs(1);

/// See [`crate::Store::offset_for_timestamp`].
pub(crate) async fn offset_for_timestamp(
    core: &Rc<Core>,
    id: PartitionId,
    timestamp: i64,
) -> Result<Option<(Offset, i64)>, StorageError> {
    let _search = core.searches.acquire(core.shard.account()).await;
    let handle = core.partitions.find(id)?;
    let (segments, log_start, end) = {
        let partition = handle.borrow();
        let segments: Vec<_> =
            partition.segments.iter().filter(|segment| segment.max_timestamp >= timestamp).cloned().collect();
        (segments, partition.log_start, partition.high_watermark())
    };
    for segment in segments {
        let mut reached = segment.base;
        let found = first_in_segment(core, &handle, &segment, timestamp, (log_start, end), &mut reached).await;
        match found.map_err(|error| failure(core, &handle, &segment, error)) {
            Ok(None) => {}
            // The record may be among the damaged ones. A read from this offset reports the damage.
            Err(StorageError::Corrupt { .. }) => return Ok(Some((reached.max(log_start), timestamp))),
            found => return found,
        }
    }
    Ok(None)
}

/// Notes that the search in a segment has failed, and returns the error for the caller.
fn failure(core: &Core, handle: &SharedPartition, segment: &Segment, error: StorageError) -> StorageError {
    let partition = handle.borrow();
    core.note_failed_read(segment.id(partition.id), &error);
    unless_repairable(&partition, segment.base, error)
}

/// Returns the first record of one segment at or after a timestamp, within the offsets `log_start..end`. Moves
/// `reached` to the end of the last batch that was searched.
async fn first_in_segment(
    core: &Rc<Core>,
    handle: &SharedPartition,
    segment: &Segment,
    timestamp: i64,
    (log_start, end): (Offset, Offset),
    reached: &mut Offset,
) -> Result<Option<(Offset, i64)>, StorageError> {
    let view = SegmentView::open(core, handle, segment).await?;
    let mut from = view.floor_by_timestamp(timestamp);
    *reached = view.floor_offset(timestamp);
    // A batch's maximum timestamp only says that a record may match, so its records are searched.
    loop {
        let mut found = None;
        view.walk(from, |position, header| {
            let hit = header.max_timestamp >= timestamp && header.end_offset() > log_start && header.base_offset < end;
            if hit {
                found = Some((position, *header));
            } else {
                *reached = header.end_offset();
            }
            !hit
        })
        .await?;
        let Some((position, header)) = found else { return Ok(None) };
        let _place = scan_turn(core, header.total_bytes()).await;
        let bytes = view.bytes(position, position + header.total_bytes() as u64).await?;
        let query = RecordQuery { timestamp, offset: log_start };
        if let Some(hit) = core.codecs.search(header, bytes.into(), query).await.found {
            return Ok(Some(hit));
        }
        *reached = header.end_offset();
        from = position + header.total_bytes() as u64;
    }
}

/// See [`crate::Store::newest_record`].
pub(crate) async fn newest_record(
    core: &Rc<Core>,
    id: PartitionId,
) -> Result<Option<OffsetAndTimestamp>, StorageError> {
    let handle = core.partitions.find(id)?;
    let (newest, end) = {
        let partition = handle.borrow();
        (partition.segments.iter().map(|segment| segment.max_timestamp).max(), partition.end_offset)
    };
    let (Some(newest), Some(last)) = (newest, end.0.checked_sub(1)) else { return Ok(None) };
    // After the deadline, the search below finds the newest durable record.
    let deadline = core.shard.now() + DURABLE_WAIT_MAX;
    let _ =
        timeout_at(&core.shard, deadline, wait_visible(core, id, Offset(last), IsolationLevel::ReadUncommitted)).await;
    if let Some(found) = offset_for_timestamp(core, id, newest).await? {
        return Ok(Some(found));
    }
    match newest_visible(core, &handle, newest).await? {
        Some(newest) => offset_for_timestamp(core, id, newest).await,
        None => Ok(None),
    }
}

/// Returns the highest timestamp of the records that are durable and not deleted. None of them has the timestamp
/// `missing`. A segment that claims it may have lost that record in a recovery, so its batches are read.
async fn newest_visible(core: &Rc<Core>, handle: &SharedPartition, missing: i64) -> Result<Option<i64>, StorageError> {
    let _search = core.searches.acquire(core.shard.account()).await;
    let (segments, visible) = {
        let partition = handle.borrow();
        (partition.segments.iter().cloned().collect::<Vec<_>>(), (partition.log_start, partition.high_watermark()))
    };
    let mut newest = None;
    for segment in segments.iter().filter(|segment| segment.end_offset > visible.0 && segment.base < visible.1) {
        let is_whole = segment.base >= visible.0 && segment.end_offset <= visible.1;
        newest = newest.max(match is_whole && segment.max_timestamp < missing {
            true => Some(segment.max_timestamp),
            false => {
                let newest = newest_of_part(core, handle, segment, visible).await;
                newest.map_err(|error| failure(core, handle, segment, error))?
            }
        });
    }
    Ok(newest)
}

/// Does the same as [`newest_visible`] for one segment, of which only the offsets `log_start..end` are visible.
async fn newest_of_part(
    core: &Rc<Core>,
    handle: &SharedPartition,
    segment: &Segment,
    (log_start, end): (Offset, Offset),
) -> Result<Option<i64>, StorageError> {
    let view = SegmentView::open(core, handle, segment).await?;
    let mut newest = None;
    let mut cut = None;
    view.walk(view.floor_by_offset(log_start), |position, header| {
        if header.base_offset >= end {
            return false;
        }
        if header.base_offset >= log_start {
            newest = newest.max(Some(header.max_timestamp));
        } else if header.end_offset() > log_start {
            cut = Some((position, *header));
        }
        true
    })
    .await?;
    if let Some((position, header)) = cut {
        let _place = scan_turn(core, header.total_bytes()).await;
        let batch = view.bytes(position, position + header.total_bytes() as u64).await?;
        // No record has this timestamp, so all of them are searched.
        let query = RecordQuery { timestamp: i64::MAX, offset: log_start };
        newest = newest.max(Some(core.codecs.search(header, batch.into(), query).await.newest_timestamp));
    }
    Ok(newest)
}
