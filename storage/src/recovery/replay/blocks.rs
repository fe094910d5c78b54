//! Moves the boundary between the last segment of a replayed partition and its tail.

use std::rc::Rc;

use super::partition::ReplayedPartition;
use crate::config::{BLOCK, SEGMENT_WRITE_BYTES_MAX};
use crate::error::StorageError;
use crate::format::check::SegmentId;
use crate::segment::{Growth, OpenSegment, SegmentExtent, SegmentFiles};
use crate::state::block_checksums;
use crate::state::entry::shared_bytes;
use crate::state::partition::Slices;

/// Writes every whole block of the tail into the last segment. The rest stays in the tail.
pub(super) async fn write_back_blocks(
    files: &SegmentFiles,
    partition: &mut ReplayedPartition,
) -> Result<(), StorageError> {
    let whole = partition.state.tail.len() / BLOCK * BLOCK;
    if whole == 0 {
        return Ok(());
    }
    let open = open_last(files, partition).await?;
    let mut position = partition.valid_bytes();
    for piece in partition.state.tail[..whole].chunks(SEGMENT_WRITE_BYTES_MAX) {
        let parts: Slices = [shared_bytes(piece)].into_iter().collect();
        // Exact growth, because the disk may be full and other partitions need space too.
        files.with_reserves_of_before(async || open.write_blocks(position, parts.clone(), Growth::Exact).await).await?;
        position += piece.len() as u64;
    }
    let checksums = block_checksums::of_bytes(&partition.state.tail);
    note_blocks(&open, partition, &checksums);
    partition.state.tail.drain(..whole);
    Ok(())
}

pub(super) async fn open_last(
    files: &SegmentFiles,
    partition: &ReplayedPartition,
) -> Result<Rc<OpenSegment>, StorageError> {
    let segment = partition.state.segments.last().expect("a tail belongs to a segment");
    let id = SegmentId { partition: partition.state.id, base: segment.base, generation: segment.generation };
    let extent = || {
        Ok(SegmentExtent {
            valid_bytes: segment.bytes,
            max_timestamp: segment.max_timestamp,
            is_replicated: partition.is_replicated,
        })
    };
    // Only a synced segment can be closed to make room.
    for crowding in files.crowding_out() {
        files.with_reserves_of_before(async || crowding.sync().await).await?;
    }
    files.with_reserves_of_before(async || files.get(id, extent).await).await
}

/// Adds the next written blocks, and the batches that start in them, to the valid bytes of the last segment.
pub(super) fn note_blocks(open: &OpenSegment, partition: &mut ReplayedPartition, checksums: &[u32]) {
    let segment = partition.state.segments.last_mut().expect("blocks belong to a segment");
    let end = segment.bytes + (checksums.len() * BLOCK) as u64;
    let count = partition.batches.partition_point(|batch| batch.position < end);
    let starting: Vec<_> = partition.batches.drain(..count).filter(|batch| batch.position >= segment.bytes).collect();
    open.note_blocks(segment.bytes, checksums, 0, &starting);
    segment.bytes = end;
    segment.is_damaged |= open.flaw.is_some() || open.allocated() < end;
}
