//! Handles a partition whose journal has a *gap*, which is a run of lost commits. Like Kafka with a damaged log, we
//! keep the batches up to the first missing one, and discard the rest.

use super::blocks::sync_and_open_last_segment;
use super::partition::ReplayedPartition;
use crate::error::StorageError;
use crate::format::commit::{EntryHeader, EntryKind};
use crate::format::padding;
use crate::segment::{SegmentFiles, WholeEnd};
use crate::state::recovered::LostRecords;

/// Returns whether an entry after a gap can be applied, which requires that the partition has every byte before it. We
/// compare positions and not just offsets, because a checkpoint's end offset may include a batch whose last bytes were
/// in the gap.
pub(super) async fn can_apply(
    files: &SegmentFiles,
    partition: &ReplayedPartition,
    header: &EntryHeader,
) -> Result<bool, StorageError> {
    if matches!(header.kind, EntryKind::LogStart | EntryKind::Drop) {
        return Ok(true);
    }
    if partition.is_past_segment(header.segment_base) {
        // Applying the entry will skip it anyway.
        return Ok(true);
    }
    if partition.state.segments.last().is_some_and(|last| last.base == header.segment_base) {
        return Ok(header.position <= partition.tail_end() || partition.padding_before(header).is_some());
    }

    // The entry is for a new segment. It must be that segment's first, and the previous segment must be complete.
    if header.position > 0 || header.segment_base != partition.state.end_offset {
        return Ok(false);
    }
    let end = last_batch_end_in_file(files, partition).await?;
    Ok(end.is_none_or(|end| end.offset == header.segment_base))
}

/// Truncates the log in memory to its last whole batch, rolls the offsets, the leader epoch and the producers back to
/// match, and completes the partition's state. If the log then ends below its log start, a repairable partition lowers
/// the log start, while any other gets placeholder batches up to it. Returns the records that are or may be lost.
///
/// `last_gap` is the first commit of the journal's last gap, or 0 if it has none.
pub(super) async fn truncate(
    files: &SegmentFiles,
    partition: &mut ReplayedPartition,
    last_gap: u64,
) -> Result<Option<LostRecords>, StorageError> {
    // Before we truncate, collect all evidence of how far the log once reached.
    let expected_end = partition.state.end_offset.max(partition.producers_end).max(partition.known_end);
    let expected_end = expected_end.max(partition.state.log_start);

    // If the file may end in the middle of a batch, go back to the last whole one.
    if let Some(end) = last_batch_end_in_file(files, partition).await? {
        partition.state.segments.last_mut().expect("the end is in a segment").bytes = end.boundary;
        partition.state.end_offset = end.offset;
        partition.state.leader_epoch = end.leader_epoch.unwrap_or(partition.state.leader_epoch);
        partition.state.tail = end.bytes;
        partition.batches = end.batches.into();
    }

    // If the tail has a whole batch, the last of them ends the log.
    let first_batch = partition.tail_first_batch();
    let state = &mut partition.state;
    if let Some((_, last)) = padding::batches(&state.tail[first_batch..]).map_while(Result::ok).last() {
        state.end_offset = last.end_offset();
        state.leader_epoch = last.leader_epoch;
    }
    if let Some(segment) = state.segments.last_mut()
        && segment.generation == 0
    {
        segment.end_offset = state.end_offset;
    }

    // The log start may lie inside a lost batch. A replica has to end before that batch to be able to copy it, so we
    // lower its log start, which it will learn again from the replica that it copies.
    if partition.is_repairable {
        state.log_start = state.log_start.min(state.end_offset);
    }

    // The records below the log start were deleted, so they are not lost.
    let from = state.end_offset.max(state.log_start);
    state.producers.forget_from(from);
    // Only an entry after the last gap can tell us how many records the gaps held.
    let is_end_known = partition.known_end_sequence >= last_gap;
    let lost = LostRecords { partition: state.id, from, end: expected_end.max(from), is_end_known };

    partition.complete();
    partition.state.skip_to(from);
    if lost.from < lost.end || !is_end_known { Ok(Some(lost)) } else { Ok(None) }
}

/// Reads the last segment's file to find where its last whole batch ends. Returns `None` if the log cannot end in the
/// middle of a batch, because it has a tail, or because the segment is empty or compacted.
async fn last_batch_end_in_file(
    files: &SegmentFiles,
    partition: &ReplayedPartition,
) -> Result<Option<WholeEnd>, StorageError> {
    match partition.state.segments.last() {
        Some(last) if partition.state.tail.is_empty() && last.bytes > 0 && last.generation == 0 => {
            sync_and_open_last_segment(files, partition).await?.whole_end(last.bytes).await.map(Some)
        }
        _ => Ok(None),
    }
}
