//! One partition in a journal with a *gap*: commits that the operator gave up. The partition keeps the batches before
//! the first one that it misses, as a Kafka broker does with a damaged log.

use super::blocks::open_last;
use super::partition::ReplayedPartition;
use crate::error::StorageError;
use crate::format::commit::{EntryHeader, EntryKind};
use crate::format::padding;
use crate::segment::{SegmentFiles, WholeEnd};
use crate::state::recovered::LostRecords;

/// Returns whether a whole entry after a gap can be applied, because the partition has all bytes before it. Only
/// positions prove that: the end offset of a checkpoint may count a batch whose rest was in the gap.
pub(super) async fn follows(
    files: &SegmentFiles,
    partition: &ReplayedPartition,
    header: &EntryHeader,
) -> Result<bool, StorageError> {
    if matches!(header.kind, EntryKind::LogStart | EntryKind::Drop) {
        return Ok(true);
    }
    match partition.state.segments.last() {
        Some(last) if last.base == header.segment_base => {
            Ok(header.position <= partition.tail_end() || partition.padding_before(header).is_some())
        }
        Some(last) if last.base > header.segment_base => Ok(true),
        None if partition.first_base > header.segment_base => Ok(true),
        _ if header.position > 0 || header.segment_base != partition.state.end_offset => Ok(false),
        _ => Ok(end_in_segment(files, partition).await?.is_none_or(|end| end.offset == header.segment_base)),
    }
}

/// Ends the log at its last whole batch, and makes offsets, leader epoch and producers agree with that batch. Changes
/// no file. Returns the lost records, if there may be any. `last_gap` is the first commit of the journal's last gap.
pub(super) async fn cut(
    files: &SegmentFiles,
    partition: &mut ReplayedPartition,
    last_gap: u64,
) -> Result<Option<LostRecords>, StorageError> {
    let claimed_end = partition.state.end_offset.max(partition.producers_end).max(partition.known_end);
    let claimed_end = claimed_end.max(partition.state.log_start);
    if let Some(end) = end_in_segment(files, partition).await? {
        partition.state.segments.last_mut().expect("the end is in a segment").bytes = end.boundary;
        partition.state.end_offset = end.offset;
        partition.state.leader_epoch = end.leader_epoch.unwrap_or(partition.state.leader_epoch);
        partition.state.tail = end.bytes;
        partition.batches = end.batches.into();
    }
    let first_batch = partition.tail_first_batch();
    let state = &mut partition.state;
    if let Some((_, last)) = padding::batches(&state.tail[first_batch..]).map_while(Result::ok).last() {
        state.end_offset = last.end_offset();
        state.leader_epoch = last.leader_epoch;
    }
    if let Some(segment) = state.segments.last_mut().filter(|segment| segment.generation == 0) {
        segment.end_offset = state.end_offset;
    }
    // The log start may be inside a lost batch. A replica must end before that batch to copy it, and gets the log start
    // from its source again.
    if partition.is_repairable {
        state.log_start = state.log_start.min(state.end_offset);
    }
    // The records below the log start were deleted, so they are not lost.
    let from = state.end_offset.max(state.log_start);
    state.producers.forget_from(from);
    let is_end_known = partition.last_sequence >= last_gap;
    let lost = LostRecords { partition: state.id, from, end: claimed_end.max(from), is_end_known };
    partition.complete();
    partition.state.skip_to(from);
    Ok((lost.from < lost.end || !is_end_known).then_some(lost))
}

/// Reads the end of the last segment if it may be inside a batch. Tails and compacted segments end with a whole one.
async fn end_in_segment(files: &SegmentFiles, partition: &ReplayedPartition) -> Result<Option<WholeEnd>, StorageError> {
    match partition.state.segments.last() {
        Some(last) if partition.state.tail.is_empty() && last.bytes > 0 && last.generation == 0 => {
            open_last(files, partition).await?.whole_end(last.bytes).await.map(Some)
        }
        _ => Ok(None),
    }
}
