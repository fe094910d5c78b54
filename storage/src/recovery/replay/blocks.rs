//! Moves the boundary between the last segment of a replayed partition and its tail.

use std::rc::Rc;

use futures_util::future::join_all;

use super::partition::ReplayedPartition;
use crate::config::{BLOCK, SEGMENT_WRITE_BYTES_MAX};
use crate::error::StorageError;
use crate::format::check::SegmentId;
use crate::segment::{Growth, OpenSegment, SegmentExtent, SegmentFiles};
use crate::state::block_checksums;
use crate::state::entry::shared_bytes;
use crate::state::partition::Slices;

/// For this many partitions with whole blocks, one more write-back is in flight.
const PARTITIONS_PER_WRITE_BACK: usize = 64;
const WRITE_BACKS_IN_FLIGHT_MAX: usize = 32;

/// Writes every whole block of the tail into the last segment. The rest stays in the tail.
pub(super) async fn write_back_blocks(
    files: &SegmentFiles,
    partition: &mut ReplayedPartition,
) -> Result<(), StorageError> {
    write_back_all(files, [partition]).await
}

/// Does the same as [`write_back_blocks`] for several partitions. If they are many, some are written side by side.
pub(super) async fn write_back_all(
    files: &SegmentFiles,
    partitions: impl IntoIterator<Item = &mut ReplayedPartition>,
) -> Result<(), StorageError> {
    let mut due = Vec::from_iter(partitions.into_iter().filter(|partition| partition.state.tail.len() >= BLOCK));
    let in_flight = (due.len().min(files.open_max()) / PARTITIONS_PER_WRITE_BACK).clamp(1, WRITE_BACKS_IN_FLIGHT_MAX);
    for some in due.chunks_mut(in_flight) {
        make_room(files).await?;
        let outcomes = join_all(some.iter_mut().map(|partition| write_whole_blocks(files, partition))).await;
        for (partition, outcome) in some.iter_mut().zip(outcomes) {
            match outcome {
                // Another write may have released the last step of the reserves meanwhile.
                Err(error) if error.needs_space() && in_flight > 1 => write_whole_blocks(files, partition).await?,
                other => other?,
            }
        }
    }
    Ok(())
}

async fn write_whole_blocks(files: &SegmentFiles, partition: &mut ReplayedPartition) -> Result<(), StorageError> {
    let whole = partition.state.tail.len() / BLOCK * BLOCK;
    let open = last_segment(files, partition).await?;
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
    make_room(files).await?;
    last_segment(files, partition).await
}

/// Syncs the oldest open segments if there are too many. Only a synced segment can be closed.
async fn make_room(files: &SegmentFiles) -> Result<(), StorageError> {
    files.sync_at_start(files.crowding_out()).await
}

async fn last_segment(files: &SegmentFiles, partition: &ReplayedPartition) -> Result<Rc<OpenSegment>, StorageError> {
    let segment = partition.state.segments.last().expect("a tail belongs to a segment");
    let id = SegmentId {
        partition: partition.state.id,
        arrival: partition.state.assignment_epoch.arrival(),
        base: segment.base,
        generation: segment.generation,
    };
    let extent = || {
        Ok(SegmentExtent {
            valid_bytes: segment.bytes,
            max_timestamp: segment.max_timestamp,
            is_repairable: partition.is_repairable,
        })
    };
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
