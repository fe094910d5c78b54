//! The owner's side of a fetch. It checks that this shard may serve each partition, divides the response's size limit
//! among them, reads them through `PartitionLog`, and parks long polls. Local connections call these functions
//! directly, and other shards reach them through the queues.
//!
//! Every read checks the leader epoch that the client sent, and fails with `NotLeader` if the partition is in a
//! different one (rule Q3).

use std::cell::Cell;
use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;

use futures_util::StreamExt;
use futures_util::future::{select, select_all};
use futures_util::stream::FuturesUnordered;
use ouzel_broker_core::Partition;
use ouzel_protocol::{ErrorCode, Offset};
use ouzel_runtime::{Instant, SharedSlice};

use crate::limits;
use crate::partitions::log::{PartitionLog, Viewer};
use crate::requests::batch_walk::Walk;
use crate::requests::paced::pace_at;
use crate::requests::partition_requests::{PartitionRef, ReadOutcome, ReadRequest};
use crate::requests::read_limit::{FirstBatch, ReadLimit};
use crate::shard::leader_wait::LeaderWait;
use crate::shard::state::ShardState;

/// The event for which a parked fetch waits in one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Awaited {
    /// The end of the load that a read at this offset has started.
    Load(Offset),
    /// Visible records from `offset` on, of which the response has room for `room_bytes`.
    Records { offset: Offset, room_bytes: usize },
}

impl Awaited {
    /// Returns the event after which a read can have a better outcome.
    pub(crate) fn after(request: &ReadRequest, outcome: &ReadOutcome, viewer: Viewer) -> Self {
        if outcome.is_loading {
            return Self::Load(request.offset);
        }
        let room_bytes = request.bytes_max.saturating_sub(outcome.bytes());
        Self::Records { offset: outcome.end(viewer.isolation), room_bytes }
    }
}

/// Reads partitions in order until the limit of the response is used up.
pub(crate) async fn read(
    state: &Rc<ShardState>,
    leader_wait: LeaderWait,
    viewer: Viewer,
    requests: &[ReadRequest],
    mut left: ReadLimit,
) -> Vec<ReadOutcome> {
    let mut outcomes = Vec::with_capacity(requests.len());
    let mut used = 0;
    let mut deadline = None;
    let mut prefetched = 0;
    let mut loading_count = 0;
    let large_read_deadline = state.shard.now() + limits::LARGE_READ_WAIT_MAX;

    for request in requests {
        pace_at(outcomes.len()).await;
        let is_postponed = loading_count >= limits::FETCH_LOAD_COUNT_MAX
            && viewer
                .served(state, request.at)
                .is_ok_and(|partition| PartitionLog::new(state, partition.partition_id).needs_load(request.offset));
        let limit = if is_postponed { ReadLimit::NOTHING } else { left.within(request.bytes_max) };

        let mut outcome =
            read_one(state, leader_wait, viewer, request, limit).await.unwrap_or_else(ReadOutcome::refused);
        outcome.is_cut_short |= limit.bytes_max < request.bytes_max;
        left = left.after(&outcome);
        used += outcome.response_bytes();
        loading_count += usize::from(outcome.is_loading);

        if outcome.is_from_disk {
            let now = state.shard.now();
            // After a long wait for the memory of one large batch, the fetch does not wait for that of the next one.
            if now >= large_read_deadline {
                left.first_batch = FirstBatch::WithinLimit;
            }

            // If the response has no room for this partition's batch, each further one would cost a read to learn that.
            let is_full = outcome.records.is_empty() && limit.bytes_max < request.bytes_max.min(used);
            if is_full || now > *deadline.get_or_insert(now + limits::READ_TIME_MAX) {
                left.bytes_max = 0;
            }

            if outcomes.len() >= prefetched {
                let later = outcomes.len() + 1;
                prefetched = later + prefetch(state, &requests[later..], left.bytes_max);
            }
        }
        outcomes.push(outcome);
    }
    outcomes
}

/// Starts the disk reads of the first partitions concurrently, as many as are sure to fit into `bytes_max`. Returns
/// their number.
fn prefetch(state: &ShardState, requests: &[ReadRequest], mut bytes_max: usize) -> usize {
    let mut count = 0;
    for request in requests.iter().take(limits::PREFETCH_COUNT_MAX) {
        let Some(left) = bytes_max.checked_sub(request.bytes_max) else { break };
        if let Ok(partition) = state.readable(request.at) {
            state.store.prefetch(partition.partition_id, request.offset, request.bytes_max);
        }
        (bytes_max, count) = (left, count + 1);
    }
    count
}

/// Appends the records of a partition to `pieces` if they are in memory. The returned outcome has no records. If the
/// disk, the bucket, a majority or another node is needed, the leader epoch is wrong, or transactions must be hidden,
/// returns `None`. The caller then discards `pieces`.
pub(crate) fn try_read(
    state: &ShardState,
    Viewer { rack, isolation, .. }: Viewer,
    request: &ReadRequest,
    at_least_one: bool,
    pieces: &mut Vec<SharedSlice>,
) -> Option<ReadOutcome> {
    let (partition, is_follower) = match state.readable(request.at) {
        Ok(led) if rack.preferred(state, &led).is_some() || state.trailing_replica(&led).is_some() => return None,
        Ok(led) => (led, false),
        Err(_) => (rack.followed(state, request.at)?, true),
    };
    let log = PartitionLog::new(state, in_epoch(request, partition).ok()?.partition_id);

    let first = pieces.len();
    let outcome = log.read_cached(isolation, request, at_least_one, pieces)?;
    if is_follower && has_later_epoch(request, &pieces[first..]) {
        return None;
    }
    Some(outcome)
}

/// Reads one partition as its leader or as a follower. Checks that role and the leader epoch after each wait.
async fn read_one(
    state: &Rc<ShardState>,
    leader_wait: LeaderWait,
    viewer: Viewer,
    request: &ReadRequest,
    limit: ReadLimit,
) -> Result<ReadOutcome, ErrorCode> {
    let partition = match viewer.rack.followed(state, request.at) {
        Some(followed) => {
            leader_wait.caught_up(state, followed.partition_id, request.offset).await?;
            viewer.served(state, request.at)?
        }
        None => led(state, leader_wait, request).await?,
    };
    let log = PartitionLog::new(state, in_epoch(request, partition)?.partition_id);

    // A consumer that is sent to a follower in its rack only gets the offsets.
    let preferred = viewer.rack.preferred(state, &partition);
    let limit = if preferred.is_some() { ReadLimit::NOTHING } else { limit };
    let mut outcome = log.read(state, viewer, request, limit).await?;
    if outcome.error.is_none() {
        outcome.preferred = preferred;
    }

    // A read from disk finds its batches after a wait. A read also fails if the partition has left meanwhile.
    if outcome.is_from_disk || !outcome.error.is_none() {
        in_epoch(request, viewer.served(state, request.at)?)?;
    }
    if partition.leader != Some(state.node) && has_later_epoch(request, &outcome.records) {
        return Err(ErrorCode::NotLeader);
    }
    Ok(outcome)
}

/// Returns the partition, unless the request names another leader epoch.
fn in_epoch(request: &ReadRequest, partition: Partition) -> Result<Partition, ErrorCode> {
    let is_current = request.leader_epoch.is_none_or(|named| named == partition.leader_epoch);
    if is_current { Ok(partition) } else { Err(ErrorCode::NotLeader) }
}

/// Returns whether a batch has a later leader epoch than the request names. A follower may get the batches of a new
/// leader before the news of its election.
fn has_later_epoch(request: &ReadRequest, pieces: &[impl AsRef<[u8]>]) -> bool {
    let Some(named) = request.leader_epoch else { return false };
    let mut walk = Walk::new(pieces);
    while let Some(header) = walk.header() {
        if header.leader_epoch > named {
            return true;
        }
        walk.advance(header.total_bytes());
    }
    false
}

/// Returns a partition that this shard leads, and whose end it may name to this request.
async fn led(state: &ShardState, leader_wait: LeaderWait, request: &ReadRequest) -> Result<Partition, ErrorCode> {
    let partition = leader_wait.leased(state, request.at).await?;
    leader_wait.until_applied(state, request.at, partition).await?;
    let lacks_offset = |id| state.store.offsets(id).is_ok_and(|own| request.offset > own.high_watermark);
    if !lacks_offset(partition.partition_id) {
        return Ok(partition);
    }

    // A successor may have this offset, and the refusal would make the consumer reset its position (rule G22).
    let partition = leader_wait.current(state, request.at).await?;
    let is_stuck = state.store.refuses_appends() && state.trailing_replica(&partition).is_some();
    if is_stuck && lacks_offset(partition.partition_id) {
        return Err(ErrorCode::NotLeader);
    }
    Ok(partition)
}

/// Waits until the partitions have `missing_bytes` of new records together, or until one of them needs a read for
/// another reason. Also ends at the deadline, or if the broker stops.
pub(crate) async fn park(
    state: &ShardState,
    viewer: Viewer,
    partitions: &[(PartitionRef, Awaited)],
    missing_bytes: usize,
    deadline: Instant,
) {
    type WaitFuture<'a> = Pin<Box<dyn Future<Output = ()> + 'a>>;
    let mut interruptions: Vec<WaitFuture<'_>> = Vec::with_capacity(3);
    if !state.topics.image().members().is_empty() {
        interruptions.push(Box::pin(state.topics.resigned.notified()));
    }
    interruptions.push(Box::pin(state.stopping.wait()));
    interruptions.push(Box::pin(state.shard.sleep_until(deadline)));

    // An append only polls the future of its own partition, however many the fetch has.
    let missing_bytes = Cell::new(missing_bytes);
    let mut watches: FuturesUnordered<_> =
        partitions.iter().map(|(at, awaited)| watch(state, &viewer, *at, awaited, &missing_bytes)).collect();
    select(select_all(interruptions), watches.next()).await;
}

/// Subtracts the new records of one partition from `missing_bytes` as they become visible, without reading them.
/// Returns once the fetch should read again: no bytes are missing, the response has no room for the partition's
/// records, or the partition is no longer served as before.
async fn watch(state: &ShardState, viewer: &Viewer, at: PartitionRef, awaited: &Awaited, missing_bytes: &Cell<usize>) {
    let served = || viewer.served(state, at).ok().map(|partition| (partition.partition_id, partition.leader_epoch));
    let Some((id, leader_epoch)) = served() else { return };
    let (mut offset, mut room_bytes) = match *awaited {
        Awaited::Load(offset) => {
            return Box::pin(PartitionLog::new(state, id).until_loaded(viewer.client, offset)).await;
        }
        Awaited::Records { offset, room_bytes } => (offset, room_bytes),
    };

    loop {
        state.store.wait_visible(id, offset, viewer.isolation).await;

        // If the wait ends without new records, the log is poisoned or closing.
        let end = state.store.offsets(id).map_or(offset, |offsets| offsets.end(viewer.isolation));
        if end <= offset || served() != Some((id, leader_epoch)) {
            return;
        }

        // Records that have already left the tail cannot be counted, so they may be enough.
        let new_bytes = state.store.cached_bytes(id, offset..end).unwrap_or(usize::MAX);
        if new_bytes >= missing_bytes.get() || new_bytes > room_bytes {
            return;
        }
        missing_bytes.set(missing_bytes.get() - new_bytes);
        room_bytes -= new_bytes;
        offset = end;
    }
}
