//! Handles fetches of both protocols, including long polling, on the connection's shard. If a fetch has read all
//! visible records and they are fewer than the client asked for, it is parked at the partitions' owners, which count
//! the new bytes and wake it once they may be enough. A parked fetch keeps its plan but no records, because memory for
//! records is reserved just before a read and held until the response has been sent.

use std::pin::Pin;
use std::rc::Rc;

use futures_util::future::select_all;
use ouzel_protocol::access::{Operation, QuotaKey};
use ouzel_protocol::native::limits::FETCH_BYTES_MAX;
use ouzel_protocol::{ErrorCode, ShardIndex};
use ouzel_runtime::Instant;
use ouzel_runtime::sync::Permit;

use crate::connection::Connection;
use crate::limits;
use crate::memory::fair_semaphore::FairPermit;
use crate::net::connection_error::ConnectionError;
use crate::partitions::log::Viewer;
use crate::partitions::owner_reads::{self, Awaited};
use crate::partitions::owners::{by_shard, routes};
use crate::requests::batch_walk::Walk;
use crate::requests::paced::{Paced, pace_at, pace_partitions};
use crate::requests::partition_requests::{ReadOutcome, ReadRequest};
use crate::shard::leader_wait::LeaderWait;
use crate::shard::state::ShardState;
use crate::shard::topic_table::Route;

/// The limits of a fetch: when it gets its response, how many bytes, and from which replicas.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FetchLimits {
    pub(crate) bytes_min: usize,
    pub(crate) bytes_max: u32,
    pub(crate) deadline: Instant,
    pub(crate) viewer: Viewer,
}

/// The shard that serves each partition of a fetch, and the consumer that they were chosen for.
type Sources<'a> = (&'a [Result<Route, ErrorCode>], Viewer);

/// Reads until there are enough records for a response, or until the deadline. Also ends if the connection or the
/// broker does. Returns the outcomes in the order of the partitions, and the permits for the memory of their records.
/// The caller trims the permits to the bytes that are used.
pub(crate) async fn collect<Read: AsRef<ReadRequest>>(
    connection: &Connection,
    requests: &[Read],
    fetch_limits: FetchLimits,
) -> Result<(Vec<ReadOutcome>, (Permit, FairPermit)), ConnectionError> {
    let state = &connection.state;
    let FetchLimits { bytes_min, deadline, viewer, .. } = fetch_limits;
    let bytes_most = bytes_most(state, fetch_limits.bytes_max);

    let arrived = state.shard.now();
    let mut seen = Vec::new();
    loop {
        let turn = connection.fetch_turn(deadline).await?;
        let mut routes = routes(state, requests.iter().map(|request| request.as_ref().at)).await;
        for (route, request) in routes.iter_mut().zip(requests) {
            if route.is_err()
                && let Some(of_follower) = viewer.rack.route(state, request.as_ref().at)
            {
                *route = Ok(of_follower);
            }
        }

        // The client's rights may have ended while the fetch was parked.
        connection.gate.check_login()?;
        for (index, (route, request)) in routes.iter_mut().zip(requests).enumerate() {
            pace_at(index).await;
            if let Err(denial) = connection.gate.check_topic(Operation::Read, request.as_ref().at.topic_id) {
                *route = Err(denial);
            }
        }

        let quota_bytes = connection.fetch_bytes_max();
        let bytes_max = bytes_most.min(state.memory.connections.record_bytes_fair()).min(quota_bytes);

        let among_few = disk_turn(connection).await?;
        let (mut outcomes, permits) =
            read_within_memory(connection, (&routes, viewer), arrived, requests, bytes_max, quota_bytes > 0).await?;
        drop(among_few);
        assert_eq!(outcomes.len(), requests.len());
        connection.reads_disk.set(outcomes.iter().any(|outcome| outcome.is_from_disk));

        let awaited = |(request, outcome): (&Read, &ReadOutcome)| Awaited::after(request.as_ref(), outcome, viewer);
        let marks: Vec<Awaited> = requests.iter().zip(&outcomes).map(awaited).collect_paced().await;
        let is_over = state.shard.now() >= deadline || state.stopping.is_set() || connection.ended.is_set();
        // The fetch was woken without new records, because the log is poisoned or closing. Waiting again would be a
        // busy loop.
        let is_futile = marks == seen && !outcomes.iter().any(|outcome| outcome.is_loading);
        if is_over || is_futile || quota_bytes == 0 || is_enough(requests, &outcomes, viewer, bytes_min) {
            pace_partitions(requests.len()).await;
            withhold_denied(connection, requests, &mut outcomes)?;
            // Another connection may have used the quota during the read.
            if !connection.try_pay(QuotaKey::ConsumerByteRate, outcomes.iter().map(ReadOutcome::bytes).sum()) {
                continue;
            }

            for (request, outcome) in requests.iter().zip(&outcomes) {
                state.metrics.read(request.as_ref().at.topic_id, outcome.bytes(), || state.shard.now());
                state.partitions.traffic.count_fetched(request.as_ref().at, outcome.bytes());
            }
            return Ok((outcomes, permits));
        }

        // A full response is sent even if it is smaller than `bytes_min`. Records that the read has left out are not
        // counted as new ones, so in that case any append is a reason to try again.
        let read_bytes = outcomes.iter().map(ReadOutcome::bytes).sum();
        let wanted_bytes = if is_left_out(requests, &outcomes, viewer) { 0 } else { bytes_min.min(bytes_max) };
        let missing_bytes = wanted_bytes.saturating_sub(read_bytes);

        drop((outcomes, permits, turn));
        park(connection, (&routes, viewer), requests, &marks, missing_bytes, deadline).await;
        seen = marks;
    }
}

/// Drops the records to which the client has lost the right while the read waited for memory, a majority or the disk.
pub(crate) fn withhold_denied<Read: AsRef<ReadRequest>>(
    connection: &Connection,
    requests: &[Read],
    outcomes: &mut [ReadOutcome],
) -> Result<(), ConnectionError> {
    connection.gate.check_login()?;
    let is_expired = connection.gate.is_expired();
    for (request, outcome) in requests.iter().zip(outcomes) {
        if let Err(denial) = connection.gate.check_topic(Operation::Read, request.as_ref().at.topic_id) {
            *outcome = ReadOutcome::refused(denial);
        } else if is_expired {
            outcome.records.clear();
            outcome.aborted.clear();
        }
    }
    Ok(())
}

/// Returns the record bytes that one response may hold: the client's limit, but at most a quarter of this shard's
/// memory for records, so that one fetch does not hold up all others.
pub(crate) fn bytes_most(state: &ShardState, requested_bytes: u32) -> usize {
    let mine = (state.memory.budget.record_bytes / 4).min(limits::CONNECTION_RESPONSE_BYTES_MAX).min(FETCH_BYTES_MAX);
    (requested_bytes as usize).min(mine)
}

/// Returns the size of the largest batch that the topics allow. The first batch is returned even if it exceeds all
/// limits, so there must be memory for it.
pub(crate) fn first_batch_bytes(state: &ShardState, routes: &[Result<Route, ErrorCode>]) -> usize {
    let largest = routes.iter().flatten().map(|route| route.topic.config.rules().message_bytes_max as usize).max();
    largest.unwrap_or(0).min(state.memory.budget.record_bytes)
}

/// Reads as [`read`] does, with memory from the budgets of the connection and of the shard. If the shard's budget is
/// used up, small responses can still use a reserve, so that consumers at the tail do not wait for clients that take no
/// responses.
async fn read_within_memory<Read: AsRef<ReadRequest>>(
    connection: &Connection,
    (routes, viewer): Sources<'_>,
    arrived: Instant,
    requests: &[Read],
    bytes_max: usize,
    at_least_one: bool,
) -> Result<(Vec<ReadOutcome>, (Permit, FairPermit)), ConnectionError> {
    let state = &connection.state;
    let memory = &connection.state.memory.connections;
    let bytes = bytes_max.max(first_batch_bytes(state, routes));
    let of_connection = reserve_response(connection, bytes).await?;

    let mut of_shard = memory.try_reserve_records(bytes);
    if of_shard.is_none()
        && let Some(small) = memory.try_reserve_small_records()
    {
        let outcomes = read(state, (routes, viewer), arrived, requests, bytes_max.min(small.count()), false).await;
        if !is_left_out(requests, &outcomes, viewer) {
            return Ok((outcomes, (of_connection, small)));
        }
        of_shard = memory.try_reserve_records(bytes);
    }

    let of_shard = match of_shard {
        Some(permit) => permit,
        None => wait_for_records(connection, bytes).await?,
    };

    Ok((read(state, (routes, viewer), arrived, requests, bytes_max, at_least_one).await, (of_connection, of_shard)))
}

/// Lets fetches that read from disk wait for each other before they take memory. Consumers at the tail can use that
/// memory meanwhile.
pub(crate) async fn disk_turn(connection: &Connection) -> Result<Option<FairPermit>, ConnectionError> {
    if !connection.reads_disk.get() {
        return Ok(None);
    }
    connection.unless_closed(connection.state.partitions.disk_readers.acquire(1)).await.map(Some)
}

/// Waits for the memory of a response's records, in the budgets of the connection and of the shard.
pub(crate) async fn reserve_records(
    connection: &Connection,
    bytes: usize,
) -> Result<(Permit, FairPermit), ConnectionError> {
    let of_connection = reserve_response(connection, bytes).await?;
    match connection.state.memory.connections.try_reserve_records(bytes) {
        Some(of_shard) => Ok((of_connection, of_shard)),
        None => Ok((of_connection, wait_for_records(connection, bytes).await?)),
    }
}

async fn reserve_response(connection: &Connection, bytes: usize) -> Result<Permit, ConnectionError> {
    connection.unless_closed(connection.response_bytes.acquire(bytes.min(limits::CONNECTION_RESPONSE_BYTES_MAX))).await
}

/// Waits in the shard's line for memory. Only one request of each connection is in it, however many it has sent.
async fn wait_for_records(connection: &Connection, bytes: usize) -> Result<FairPermit, ConnectionError> {
    let in_line = async {
        let _turn = connection.response_turn.acquire(1).await;
        let is_new_reader = connection.peer_progress().acked < limits::READER_BYTES_MIN;
        connection.state.memory.connections.records(bytes, is_new_reader).await
    };
    connection.unless_closed(in_line).await
}

/// Returns whether nothing was read although there are records, because no first batch was small enough.
fn is_left_out<Read: AsRef<ReadRequest>>(requests: &[Read], outcomes: &[ReadOutcome], viewer: Viewer) -> bool {
    let is_behind = |(request, outcome): (&Read, &ReadOutcome)| {
        outcome.error.is_none()
            && outcome.preferred.is_none()
            && !outcome.is_loading
            && request.as_ref().offset < outcome.end(viewer.isolation)
    };
    outcomes.iter().all(|outcome| outcome.bytes() == 0) && requests.iter().zip(outcomes).any(is_behind)
}

/// Releases the memory that was not needed. A first batch may be larger than all memory for records. It is sent all the
/// same.
pub(crate) fn trim((mut of_connection, mut of_shard): (Permit, FairPermit), used: usize) -> (Permit, FairPermit) {
    drop(of_connection.split(of_connection.count().saturating_sub(used)));
    drop(of_shard.split(of_shard.count().saturating_sub(used)));
    (of_connection, of_shard)
}

/// Returns whether a response should be sent now, rather than after a wait for more records.
fn is_enough<Read: AsRef<ReadRequest>>(
    requests: &[Read],
    outcomes: &[ReadOutcome],
    viewer: Viewer,
    bytes_min: usize,
) -> bool {
    let bytes: usize = outcomes.iter().map(ReadOutcome::bytes).sum();
    let has_error = outcomes.iter().any(|outcome| !outcome.error.is_none() || outcome.preferred.is_some());
    if bytes >= bytes_min || has_error || outcomes.is_empty() {
        return true;
    }

    // A read can stop early for many reasons, such as a size limit or the end of a segment. New records would not make
    // it any longer, so waiting for them would only slow down a consumer that is already behind.
    let has_backlog = |(request, outcome): (&Read, &ReadOutcome)| {
        let read_end = Walk::new(&outcome.records).end_offset().unwrap_or(request.as_ref().offset);
        !outcome.is_loading && read_end < outcome.end(viewer.isolation)
    };
    bytes > 0 && requests.iter().zip(outcomes).any(has_backlog)
}

/// Reads from one owner after the other until `bytes_max` is used up, and begins with the owner of the first partition.
/// With `at_least_one`, the first batch may be larger.
async fn read<Read: AsRef<ReadRequest>>(
    state: &Rc<ShardState>,
    (routes, viewer): Sources<'_>,
    arrived: Instant,
    requests: &[Read],
    bytes_max: usize,
    at_least_one: bool,
) -> Vec<ReadOutcome> {
    let refused = |route: &Result<Route, ErrorCode>| {
        ReadOutcome::refused(route.as_ref().err().copied().unwrap_or(ErrorCode::Unknown))
    };
    let mut outcomes: Vec<ReadOutcome> = routes.iter().map(refused).collect_paced().await;

    let mut used = 0;
    let leader_wait = LeaderWait::resume(state, arrived);
    let large_read_deadline = state.shard.now() + limits::LARGE_READ_WAIT_MAX;
    for (shard, indices) in by_shard(routes) {
        let requests: Vec<ReadRequest> = indices.iter().map(|index| *requests[*index].as_ref()).collect_paced().await;

        let left = bytes_max.saturating_sub(used);
        let at_least_one = at_least_one && used == 0 && state.shard.now() < large_read_deadline;
        let of_shard = read_from(state, leader_wait, viewer, shard, requests, left, at_least_one).await;
        assert_eq!(of_shard.len(), indices.len());

        for (index, outcome) in indices.iter().zip(of_shard) {
            pace_partitions(indices.len()).await;
            used += outcome.response_bytes();
            outcomes[*index] = outcome;
        }
    }
    outcomes
}

async fn read_from(
    state: &Rc<ShardState>,
    leader_wait: LeaderWait,
    viewer: Viewer,
    shard: ShardIndex,
    requests: Vec<ReadRequest>,
    bytes_max: usize,
    at_least_one: bool,
) -> Vec<ReadOutcome> {
    if shard == state.index {
        return owner_reads::read(state, leader_wait, viewer, &requests, bytes_max, at_least_one).await;
    }

    state.metrics.hopped();
    let count = requests.len();
    let read = async move |owner: Rc<ShardState>| {
        owner_reads::read(&owner, leader_wait, viewer, &requests, bytes_max, at_least_one).await
    };
    let response = state.link(shard).requests.call(state.topics.version(), read).await;
    response.unwrap_or_else(|_| vec![ReadOutcome::refused(ErrorCode::ShardUnavailable); count])
}

/// Waits until `missing_bytes` of new records may have arrived, or until the deadline. Also ends if a partition needs a
/// read for another reason, if the connection or the broker ends, or if other requests need the work memory of this
/// one.
async fn park<Read: AsRef<ReadRequest>>(
    connection: &Connection,
    (routes, viewer): Sources<'_>,
    requests: &[Read],
    marks: &[Awaited],
    missing_bytes: usize,
    deadline: Instant,
) {
    let state = &connection.state;
    let mut waiting: Vec<Pin<Box<dyn Future<Output = ()> + '_>>> = vec![
        Box::pin(connection.ended.wait()),
        Box::pin(state.stopping.wait()),
        Box::pin(state.shard.sleep_until(deadline)),
    ];
    if requests.len() * limits::FETCH_PARTITION_BYTES > limits::WORK_FREE_BYTES {
        waiting.push(Box::pin(state.memory.work.until_short()));
    }

    // The owners count on their own. If they have the missing bytes together, at least one of them has its equal share.
    let owners = by_shard(routes);
    let share_bytes = missing_bytes.div_ceil(owners.len().max(1));
    for (shard, indices) in owners {
        let mut awaited: Vec<_> = indices.iter().map(|index| (requests[*index].as_ref().at, marks[*index])).collect();
        // The end of a wait takes time for each other waiter of its partition, so a request waits only once for each.
        awaited.sort_unstable_by_key(|(at, mark)| (at.topic_id, at.partition, *mark));
        awaited.dedup_by_key(|(at, _)| *at);
        // A partition that is named twice is returned twice but counted once, so any append may be enough.
        let bytes = if awaited.len() < indices.len() { 0 } else { share_bytes };

        if shard == state.index {
            waiting.push(Box::pin(async move { owner_reads::park(state, viewer, &awaited, bytes, deadline).await }));
        } else {
            waiting.push(Box::pin(async move {
                let version = state.topics.version();
                // If the other shard has ended, the fetch is woken too. The next read reports that error.
                let park = async move |owner: Rc<ShardState>| {
                    owner_reads::park(&owner, viewer, &awaited, bytes, deadline).await;
                };
                let _ = state.link(shard).parked.call(version, park).await;
            }));
        }
    }

    select_all(waiting).await;
}
