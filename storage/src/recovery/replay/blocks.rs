//! Moves whole blocks from a replayed partition's in-memory tail into its last segment.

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

/// We allow one concurrent write-back for every this many partitions that have blocks to write.
const PARTITIONS_PER_WRITE_BACK: usize = 64;
const WRITE_BACKS_IN_FLIGHT_MAX: usize = 32;

/// Moves every whole block of the tail into the last segment, without syncing it. The rest stays in the tail. May first
/// sync other segments, if too many are open.
pub(super) async fn write_back_blocks(
    files: &SegmentFiles,
    partition: &mut ReplayedPartition,
) -> Result<(), StorageError> {
    write_back_all(files, [partition]).await
}

/// Writes back several partitions like [`write_back_blocks`], concurrently if there are many.
pub(super) async fn write_back_all(
    files: &SegmentFiles,
    partitions: impl IntoIterator<Item = &mut ReplayedPartition>,
) -> Result<(), StorageError> {
    let mut due = Vec::from_iter(partitions.into_iter().filter(|partition| partition.state.tail.len() >= BLOCK));
    let in_flight = (due.len().min(files.open_max()) / PARTITIONS_PER_WRITE_BACK).clamp(1, WRITE_BACKS_IN_FLIGHT_MAX);

    for group in due.chunks_mut(in_flight) {
        sync_excess_segments(files).await?;
        let outcomes = join_all(group.iter_mut().map(|partition| write_whole_blocks(files, partition))).await;
        for (partition, outcome) in group.iter_mut().zip(outcomes) {
            match outcome {
                // A concurrent write may have released the last of the reserves, so there may be space on a retry.
                Err(error) if error.needs_space() && in_flight > 1 => write_whole_blocks(files, partition).await?,
                other => other?,
            }
        }
    }
    Ok(())
}

/// Writes the tail's whole blocks without syncing them, and moves them from the tail to the segment's valid bytes. On a
/// full disk, releases the previous start's reserves to make room.
async fn write_whole_blocks(files: &SegmentFiles, partition: &mut ReplayedPartition) -> Result<(), StorageError> {
    let whole = partition.state.tail.len() / BLOCK * BLOCK;
    let open = open_last_segment(files, partition).await?;

    let mut position = partition.valid_bytes();
    for piece in partition.state.tail[..whole].chunks(SEGMENT_WRITE_BYTES_MAX) {
        let parts: Slices = [shared_bytes(piece)].into_iter().collect();
        // Do not preallocate, because the disk may be nearly full and other partitions need space too.
        files.with_previous_reserves(async || open.write_blocks(position, parts.clone(), Growth::Exact).await).await?;
        position += piece.len() as u64;
    }

    let checksums = block_checksums::of_bytes(&partition.state.tail);
    note_blocks(&open, partition, &checksums);
    partition.state.tail.drain(..whole);
    Ok(())
}

/// Opens or creates the partition's last segment. First syncs other segments if too many are open.
pub(super) async fn sync_and_open_last_segment(
    files: &SegmentFiles,
    partition: &ReplayedPartition,
) -> Result<Rc<OpenSegment>, StorageError> {
    sync_excess_segments(files).await?;
    open_last_segment(files, partition).await
}

/// Syncs the least recently used segments if dirty ones fill the table of open segments, so that opening the next one
/// can close them.
async fn sync_excess_segments(files: &SegmentFiles) -> Result<(), StorageError> {
    files.sync_at_start(files.crowding_out()).await
}

/// Returns the partition's last segment, and opens it if necessary. A segment without valid bytes is created, but an
/// existing data file is kept, because it may hold direct writes.
///
/// Never syncs other segments, so several calls can run concurrently. Call `sync_excess_segments` first, or dirty
/// segments will pile up beyond the limit of open ones.
async fn open_last_segment(
    files: &SegmentFiles,
    partition: &ReplayedPartition,
) -> Result<Rc<OpenSegment>, StorageError> {
    let segment = partition.state.segments.last().expect("the partition has a segment");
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
    files.with_previous_reserves(async || files.get(id, extent).await).await
}

/// Extends the last segment's valid bytes by one block for each checksum, and moves the batches that start in those
/// blocks from `partition.batches` to the segment's index. Writes nothing, and leaves the tail alone. Marks the segment
/// as damaged if its file is too short for the blocks, or if opening it found a flaw.
pub(super) fn note_blocks(open: &OpenSegment, partition: &mut ReplayedPartition, checksums: &[u32]) {
    let segment = partition.state.segments.last_mut().expect("blocks belong to a segment");
    let end = segment.bytes + (checksums.len() * BLOCK) as u64;
    let count = partition.batches.partition_point(|batch| batch.position < end);
    let starting: Vec<_> = partition.batches.drain(..count).filter(|batch| batch.position >= segment.bytes).collect();

    // The batches' positions already count from the segment's first byte, so its start is 0.
    open.note_blocks(segment.bytes, checksums, 0, &starting);
    segment.bytes = end;
    segment.is_damaged |= open.flaw.is_some() || open.allocated() < end;
}
