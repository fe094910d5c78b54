//! The fast path for fetches in both protocols: if this shard has all the requested records in memory, it reads them
//! without allocating. Every other fetch goes through `fetch.rs`. On a host with several cores that includes most
//! fetches from Kafka clients, because they usually ask for a partition of another shard.

use std::cell::{RefCell, RefMut};
use std::ops::{Deref, DerefMut};

use ouzel_protocol::ErrorCode;
use ouzel_protocol::access::{Operation, QuotaKey};
use ouzel_runtime::{Outgoing, SharedSlice};
use ouzel_storage::LogOffsets;

use crate::connection::Connection;
use crate::connection::records_permit::RecordsPermit;
use crate::limits;
use crate::partitions::fetch::FetchLimits;
use crate::partitions::owner_reads;
use crate::requests::partition_requests::{PartitionRef, ReadOutcome, ReadRequest};
use crate::shard::state::ShardState;

/// The result for one partition. It has no aborted transaction.
#[derive(Clone, Copy)]
pub(crate) struct LocalResult {
    pub(crate) at: PartitionRef,
    pub(crate) error: ErrorCode,
    pub(crate) offsets: LogOffsets,
    pub(crate) records_bytes: usize,
}

/// The results and records of a fetch for its response.
#[derive(Default)]
pub(crate) struct FetchResults {
    pub(crate) results: Vec<LocalResult>,
    pub(crate) pieces: Vec<SharedSlice>,
}

/// The result of [`gather`]. Empties the lists when it is dropped.
pub(crate) struct FetchResultsGuard<'s>(RefMut<'s, FetchResults>);

impl Deref for FetchResultsGuard<'_> {
    type Target = FetchResults;

    fn deref(&self) -> &FetchResults {
        &self.0
    }
}

impl DerefMut for FetchResultsGuard<'_> {
    fn deref_mut(&mut self) -> &mut FetchResults {
        &mut self.0
    }
}

impl Drop for FetchResultsGuard<'_> {
    fn drop(&mut self) {
        self.results.clear();
        self.pieces.clear();
    }
}

impl FetchResults {
    /// Reads partitions in order until the client's limit is used up, and returns the bytes of the records. Returns
    /// `None` if the disk is needed, or if the records exceed `allowed_bytes`, because we would then have to choose
    /// fairly among the partitions.
    fn read(
        &mut self,
        state: &ShardState,
        requests: impl Iterator<Item = ReadRequest>,
        fetch_limits: &FetchLimits,
        allowed_bytes: usize,
    ) -> Option<usize> {
        assert!(self.results.is_empty() && self.pieces.is_empty(), "the last fetch has left nothing");

        let mut used = 0;
        for request in requests {
            let left = (fetch_limits.bytes_max as usize).saturating_sub(used).min(request.bytes_max);
            let first = self.pieces.len();
            let request = ReadRequest { bytes_max: left, ..request };
            let read = owner_reads::try_read(state, fetch_limits.viewer, &request, used == 0, &mut self.pieces)?;

            let ReadOutcome { error, high_watermark, last_stable, log_start, .. } = read;
            let records_bytes = self.pieces.iter().skip(first).map(|piece| piece.len()).sum();
            used += records_bytes;
            if used > allowed_bytes {
                return None;
            }

            let offsets = LogOffsets { log_start, last_stable, high_watermark };
            self.results.push(LocalResult { at: request.at, error, offsets, records_bytes });
        }
        Some(used)
    }
}

/// Reads a fetch if all of its records are in this shard's memory, `suits` accepts them, and they are enough for a
/// response. Returns them with the permit for their memory. `None` means that only
/// [`collect`](super::fetch::collect) can tell.
pub(crate) fn gather<'s>(
    connection: &Connection,
    scratch: &'s RefCell<FetchResults>,
    requests: impl Iterator<Item = ReadRequest> + Clone,
    fetch_limits: &FetchLimits,
    suits: impl FnOnce(&[SharedSlice]) -> bool,
) -> Option<(FetchResultsGuard<'s>, RecordsPermit)> {
    let state = &connection.state;
    for (index, request) in requests.clone().enumerate() {
        if index == limits::INLINE_PARTITION_COUNT_MAX {
            return None;
        }
        connection.gate.check_topic(Operation::Read, request.at.topic_id).ok()?;
        let route = state
            .topics
            .route_for_client(request.at)
            .ok()
            .or_else(|| fetch_limits.viewer.rack.route(state, request.at));
        if route?.shard != state.index {
            return None;
        }
    }

    let quota_bytes = connection.fetch_bytes_max();
    if quota_bytes == 0 {
        return None;
    }

    let mut gathered = FetchResultsGuard(scratch.borrow_mut());
    let used = gathered.read(state, requests, fetch_limits, connection.response_bytes_max().min(quota_bytes))?;
    let has_error = || gathered.results.iter().any(|result| !result.error.is_none());
    let may_wait = used < fetch_limits.bytes_min && !has_error() && state.shard.now() < fetch_limits.deadline;
    if may_wait || connection.should_unshare(used) || !suits(&gathered.pieces) {
        return None;
    }

    let permit = connection.try_reserve_records(used)?;
    if !connection.try_pay(QuotaKey::ConsumerByteRate, used) {
        return None;
    }

    connection.reads_disk.set(false);
    for result in &gathered.results {
        state.metrics.read(result.at.topic_id, result.records_bytes, || state.shard.now());
        state.partitions.traffic.count_fetched(result.at, result.records_bytes);
    }
    Some((gathered, permit))
}

/// Returns a function that appends the next bytes of `pieces`, which must end where one of them does.
pub(crate) fn next_of<P: Deref<Target = [u8]>>(
    pieces: impl IntoIterator<Item = P>,
    push: impl Fn(&mut Outgoing, P),
) -> impl FnMut(&mut Outgoing, usize) {
    let mut pieces = pieces.into_iter();
    move |out, mut bytes| {
        while bytes > 0 {
            let Some(piece) = pieces.next() else { return };
            bytes -= piece.len();
            push(out, piece);
        }
    }
}
