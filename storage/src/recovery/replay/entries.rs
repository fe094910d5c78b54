//! Applies one complete journal entry to a partition. The rows in the comments refer to the second table in
//! `recover.rs`.
//!
//! Every entry names the segment and the position that its bytes belong at. The checkpoint may already cover some or
//! all of those bytes, so each function skips what the segment's file has, and adds the rest to the tail.

use ouzel_protocol::Offset;
use ouzel_protocol::batch::parse_header;

use super::blocks::{note_blocks, sync_and_open_last_segment, write_back_blocks};
use super::partition::{MissingDirectWrite, ReplayedPartition};
use crate::config::BLOCK;
use crate::error::StorageError;
use crate::format::commit::{EntryHeader, EntryKind, split_carried};
use crate::format::direct_write::DirectWriteRef;
use crate::format::padding;
use crate::format::replicated_direct_write::ReplicatedDirectWriteRef;
use crate::segment::SegmentFiles;
use crate::state::partition::{BatchRef, align_down, align_up};

/// The reason why an entry could not be applied.
pub(super) enum ApplyError {
    /// The entry is malformed or does not fit the partition's log. The caller adds the context to this description.
    Invalid(&'static str),
    /// Opening or writing a segment failed.
    Storage(StorageError),
}

impl From<StorageError> for ApplyError {
    fn from(error: StorageError) -> Self {
        Self::Storage(error)
    }
}

/// Applies an entry whose fragments have been joined.
pub(super) async fn apply(
    files: &SegmentFiles,
    partition: &mut ReplayedPartition,
    header: &EntryHeader,
    payload: &[u8],
) -> Result<(), ApplyError> {
    match header.kind {
        EntryKind::Data => apply_data(files, partition, header, payload).await,
        EntryKind::DirectWrite => {
            let Ok(direct) = DirectWriteRef::decode(payload, header.position) else {
                return Err(ApplyError::Invalid("payload is not a direct write"));
            };
            apply_direct_write(files, partition, header, &[], direct).await
        }
        EntryKind::ReplicatedDirectWrite => {
            let Some((head, direct)) = as_direct_write(partition, header, payload) else {
                return Err(ApplyError::Invalid("the batch is not at the location of its replicated direct write"));
            };
            apply_direct_write(files, partition, header, &head, direct).await
        }
        EntryKind::Carry => apply_carry(files, partition, header, payload).await,
        EntryKind::LogStart => {
            partition.raise_log_start(header.base_offset); // row k
            Ok(())
        }
        // The caller has already dealt with these.
        EntryKind::Drop
        | EntryKind::SetEntry
        | EntryKind::SparseSetEntry
        | EntryKind::SetState
        | EntryKind::Applied => Ok(()),
    }
}

/// Appends a batch whose bytes are in the journal to the tail, skipping whatever the segment's file already has. First
/// rolls the segment if the batch is in a new one, which writes the old tail.
async fn apply_data(
    files: &SegmentFiles,
    partition: &mut ReplayedPartition,
    header: &EntryHeader,
    payload: &[u8],
) -> Result<(), ApplyError> {
    let Ok(batch) = parse_header(payload) else { return Err(ApplyError::Invalid("payload is not a batch")) };
    if batch.base_offset != header.base_offset
        || batch.end_offset() != header.end_offset
        || batch.total_bytes() != payload.len()
    {
        return Err(ApplyError::Invalid("batch and entry disagree"));
    }

    if partition.is_past_segment(header.segment_base) {
        return Ok(()); // row e
    }
    enter_segment(files, partition, header.segment_base).await?;
    restore_padding(partition, header);

    let valid = partition.valid_bytes();
    let end = header.position + payload.len() as u64;
    if end <= valid {
        // The file already has the whole batch (row e).
    } else if header.position < valid && partition.state.tail.is_empty() {
        // The file has the start of the batch, so only the rest goes into the tail (row f).
        partition.state.tail.extend_from_slice(&payload[(valid - header.position) as usize..]);
    } else if header.position == partition.tail_end() {
        // The usual case: the batch continues the tail (row g).
        if header.base_offset != partition.state.end_offset {
            return Err(ApplyError::Invalid("offset does not follow the last one"));
        }
        partition.state.tail.extend_from_slice(payload);
        partition.batches.push_back(BatchRef::of(&batch, header.position));
    } else {
        return Err(ApplyError::Invalid("position leaves a gap or an overlap")); // row i
    }

    partition.note_batch(&batch);
    Ok(())
}

/// Converts a replicated direct write into the `head` and the reference that [`apply_direct_write`] takes (row p).
/// Returns `None` if it is malformed, or if its blocks were written somewhere other than where the batch was applied.
fn as_direct_write(
    partition: &ReplayedPartition,
    header: &EntryHeader,
    payload: &[u8],
) -> Option<(Vec<u8>, DirectWriteRef)> {
    let reference = ReplicatedDirectWriteRef::decode(payload).ok()?;
    let location = reference.location;
    if location.partition != header.partition
        || location.segment_base != header.segment_base
        || location.position != header.position
    {
        return None;
    }

    let (_, partial_block) = partition.state.tail.as_chunks::<BLOCK>();
    Some(reference.into_direct_write(partial_block))
}

/// Appends batches whose whole blocks were written straight to the segment (row o), after writing back the tail that
/// precedes them. We only record the checksums of those blocks and never rewrite them, because a torn write would
/// destroy the only copy. If the file is too short and no repair is possible, sets `missing_direct_write` instead of
/// failing.
///
/// `head` holds the start of the first batch if it lies in a block that the direct write did not cover.
async fn apply_direct_write(
    files: &SegmentFiles,
    partition: &mut ReplayedPartition,
    header: &EntryHeader,
    head: &[u8],
    direct: DirectWriteRef,
) -> Result<(), ApplyError> {
    let start_matches = direct.batches.first().is_some_and(|first| first.base_offset == header.base_offset);
    let end_matches = direct.batches.last().is_some_and(|last| last.end_offset() == header.end_offset);
    if !start_matches || !end_matches {
        return Err(ApplyError::Invalid("direct write and entry disagree"));
    }

    if partition.is_past_segment(header.segment_base) {
        return Ok(());
    }
    enter_segment(files, partition, header.segment_base).await?;
    restore_padding(partition, header);

    let blocks_start = align_down(header.position + head.len() as u64);
    let blocks_end = blocks_start + (direct.checksums.len() * BLOCK) as u64;
    let write_end = blocks_end + direct.remainder.len() as u64;
    if partition.valid_bytes() < write_end {
        let continues_tail =
            header.position == partition.tail_end() && header.base_offset == partition.state.end_offset;
        let starts_in_valid_bytes = header.position < partition.valid_bytes() && partition.state.tail.is_empty();
        if !continues_tail && !starts_in_valid_bytes {
            return Err(ApplyError::Invalid("direct write leaves a gap or an overlap"));
        }

        let mut position = header.position;
        for batch in &direct.batches {
            if position >= partition.valid_bytes() {
                partition.batches.push_back(BatchRef::of(batch, position));
            }
            position += batch.total_bytes() as u64;
        }

        // Write out everything that precedes the direct write's blocks.
        if continues_tail {
            partition.state.tail.extend_from_slice(head);
        }
        write_back_blocks(files, partition).await?;

        // Those blocks now join the valid bytes, and the bytes after the last whole block become the new tail.
        let valid = partition.valid_bytes();
        let open = sync_and_open_last_segment(files, partition).await?;
        if open.allocated() < blocks_end && !partition.is_repairable {
            let error = open.corrupt(valid, "the file is missing records that the journal refers to");
            partition.missing_direct_write = Some(MissingDirectWrite { segment_base: header.segment_base, error });
        }
        note_blocks(&open, partition, &direct.checksums[(valid - blocks_start) as usize / BLOCK..]);
        partition.state.tail = direct.remainder;
    }

    for batch in &direct.batches {
        partition.note_batch(batch);
    }
    Ok(())
}

/// Applies a carry, which is a copy of the tail that was made so that older journal files could be recycled (row j). It
/// replaces the tail from its position on and sets the end offset, unless the segment's file has all of it.
async fn apply_carry(
    files: &SegmentFiles,
    partition: &mut ReplayedPartition,
    header: &EntryHeader,
    payload: &[u8],
) -> Result<(), ApplyError> {
    let Some((first_batch, bytes)) = split_carried(payload) else {
        return Err(ApplyError::Invalid("carry without its prefix"));
    };

    if partition.is_past_segment(header.segment_base) {
        return Ok(());
    }
    enter_segment(files, partition, header.segment_base).await?;
    if header.position + bytes.len() as u64 <= partition.valid_bytes() {
        return Ok(());
    }

    let result = replace_tail(partition, header.position, first_batch, bytes);
    let state = &mut partition.state;
    state.end_offset = header.end_offset;
    state.leader_epoch = state.leader_epoch.max(header.leader_epoch);
    if let Some(segment) = state.segments.last_mut() {
        segment.end_offset = header.end_offset;
    }
    result
}

/// Replaces the tail from `position` in the last segment on with `bytes`, whose first batch starts at `first_batch`.
fn replace_tail(
    partition: &mut ReplayedPartition,
    position: u64,
    first_batch: usize,
    bytes: &[u8],
) -> Result<(), ApplyError> {
    // The bytes start either in the file, where we skip them, or in the tail, which we keep up to that point.
    let valid = partition.valid_bytes();
    let skip = valid.saturating_sub(position);
    let keep = position.saturating_sub(valid);
    if keep > partition.state.tail.len() as u64 {
        return Err(ApplyError::Invalid("carried bytes leave a gap"));
    }

    partition.state.tail.truncate(keep as usize);
    partition
        .batches
        .retain(|batch| batch.position + u64::from(batch.bytes) <= valid + keep || batch.position < position);
    partition.state.tail.extend_from_slice(bytes.get(skip as usize..).unwrap_or_default());

    // Record the batches that start in the new part of the tail.
    let Some(batch_bytes) = bytes.get(first_batch..) else {
        return Err(ApplyError::Invalid("the first carried batch is beyond the bytes"));
    };
    for batch in padding::batches(batch_bytes) {
        let Ok((at, batch)) = batch else { return Err(ApplyError::Invalid("carried bytes are not whole batches")) };
        let batch_position = position + (first_batch + at) as u64;
        if batch_position >= valid && partition.batches.back().is_none_or(|last| last.position < batch_position) {
            partition.batches.push_back(BatchRef::of(&batch, batch_position));
        }
        if let Some(segment) = partition.state.segments.last_mut() {
            segment.max_timestamp = segment.max_timestamp.max(batch.max_timestamp);
        }
    }
    Ok(())
}

/// Rolls over to a new segment at `base`, unless that is already the last one (row h). First pads the tail and writes
/// it into the old segment's file.
async fn enter_segment(
    files: &SegmentFiles,
    partition: &mut ReplayedPartition,
    base: Offset,
) -> Result<(), StorageError> {
    if partition.state.segments.last().is_some_and(|last| last.base == base) {
        return Ok(());
    }

    // Write-back only takes whole blocks, so pad the tail with zeros to get all of it into the old segment.
    let padded = align_up(partition.tail_end()) - partition.valid_bytes();
    partition.state.tail.resize(padded as usize, 0);
    write_back_blocks(files, partition).await?;

    partition.batches.clear();
    partition.open_segment(base);
    Ok(())
}

/// Adds the padding that preceded an entry's batches to the tail, because the journal does not record it (row r).
fn restore_padding(partition: &mut ReplayedPartition, header: &EntryHeader) {
    if let Some(padding) = partition.padding_before(header) {
        partition.state.tail.extend(padding);
    }
}
