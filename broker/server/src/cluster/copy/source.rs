//! The responding side of a copy: reads the records that another node asks for.

use std::cell::LazyCell;

use ouzel_protocol::native::DecodeError;
use ouzel_protocol::peer::{CopyRequest, Extent, write_batch, write_log_start};
use ouzel_protocol::{Offset, batches};
use ouzel_storage::{StorageError, Store};

use crate::cluster::member::Member;
use crate::error_map;
use crate::peers::link::PeerResponse;
use crate::shard::large_reads::ReadLoan;

/// Smallest limit for a response with copied records. A larger batch is sent whole.
pub(super) const COPY_BYTES_MIN: usize = 1024 * 1024;
/// Bytes that are copied for each byte that producers append meanwhile.
const COPY_GAIN: u64 = 4;

pub(crate) fn copy_bytes_max(member: &Member) -> usize {
    member.window_bytes_max().max(COPY_BYTES_MIN)
}

/// Handles a request for records. Any replica can, because its partitions have only committed records.
pub(crate) async fn handle(member: &Member, request: &[u8]) -> Result<PeerResponse, DecodeError> {
    let state = &member.state;
    let CopyRequest { bytes_max, partitions } = CopyRequest::decode(request)?;
    let appended = state.store.stats().payload_bytes;
    let needed = (appended - member.appended_at_copy.replace(appended)).saturating_mul(COPY_GAIN);
    let needed = needed.clamp(COPY_BYTES_MIN as u64, copy_bytes_max(member) as u64) as usize;
    let bytes_max = bytes_max.min(needed);
    let mut response = Vec::new();
    for extent in partitions {
        if response.len() >= bytes_max {
            break;
        }
        // A replica must not depend on slow clients, so it reads without a loan if the wait takes too long.
        let from = extent.from.max(state.store.log_start(extent.partition).unwrap_or_default());
        let _loan = ReadLoan::take(state, extent.partition, from).await;
        if let Err(error) = read(&state.store, extent, bytes_max - response.len(), &mut response).await {
            return Ok(Err((error_map::of_storage(&error), error.to_string())));
        }
    }
    Ok(Ok(response.into()))
}

/// Appends the next batches of a partition, or its log start if it has no records. Removed batches that a producer may
/// still send again are appended without their records.
async fn read(store: &Store, extent: Extent, bytes_max: usize, out: &mut Vec<u8>) -> Result<(), StorageError> {
    let id = extent.partition;
    let mut next = extent.from;
    let end = store.end_offset(extent.partition)?;
    let log_start = store.log_start(id)?;
    // The asker fills gaps, so it gets only offsets that this replica can prove (rule G19).
    let proven = store.read_proven(id, next.max(log_start)..end, bytes_max, true).await?;
    let bytes = proven.batches;
    out.reserve(bytes.len() + bytes.len() / 8);
    let placeholders = LazyCell::new(|| store.placeholders(id).unwrap_or_default());
    let write_gap = |from: Offset, end: Offset, out: &mut Vec<u8>| {
        if from < end {
            let at = |offset| placeholders.partition_point(|header| header.base_offset < offset);
            placeholders[at(from)..at(end)].iter().for_each(|header| write_batch(id, header, &header.to_bytes(), out));
        }
    };
    for (header, batch) in batches(&bytes).flatten() {
        write_gap(next, header.base_offset, out);
        write_batch(id, &header, batch, out);
        next = header.end_offset();
    }
    if log_start == end || proven.end > next.max(log_start) {
        write_gap(next, proven.end, out);
        write_log_start(id, proven.end, out);
    }
    Ok(())
}
