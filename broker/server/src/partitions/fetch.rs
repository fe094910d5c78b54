//! Handles fetches of both protocols, including long polling, on the connection's shard. If a fetch has read all
//! visible records and they are fewer than the client asked for, it is parked at the partitions' owners, which count
//! the new bytes and wake it once they may be enough. A parked fetch keeps its plan but no records, because memory for
//! records is reserved just before a read and held until the response has been sent.

use std::pin::Pin;
use std::rc::Rc;

use futures_util::future::select_all;
use ouzel_protocol::access::{Operation, QuotaKey};
use ouzel_protocol::{ErrorCode, ShardIndex};
use ouzel_runtime::Instant;

use crate::connection::Connection;
use crate::connection::records_permit::{RecordsDemand, RecordsPermit, unshare};
use crate::limits;
use crate::net::connection_error::ConnectionError;
use crate::partitions::log::Viewer;
use crate::partitions::owner_reads::{self, Awaited};
use crate::partitions::owners::{by_shard, routes};
use crate::partitions::read_order::{ReadOrder, has_backlog};
use crate::requests::paced::{Paced, pace_at, pace_partitions};
use crate::requests::partition_requests::{ReadOutcome, ReadRequest};
use crate::requests::read_limit::{FirstBatch, ReadLimit};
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

/// The records that a fetch has read.
pub(crate) struct Collected {
    /// The outcomes, in request order.
    pub(crate) outcomes: Vec<ReadOutcome>,
    /// The memory of their records.
    pub(crate) permit: RecordsPermit,
    pub(crate) order: ReadOrder,
}

/// Reads until there are enough records for a response, or until the deadline. Also ends if the connection or the
/// broker does.
pub(crate) async fn collect<Read: AsRef<ReadRequest>>(
    connection: &Connection,
    requests: &[Read],
    fetch_limits: FetchLimits,
) -> Result<Collected, ConnectionError> {
    let state = &connection.state;
    let FetchLimits { bytes_min, deadline, viewer, .. } = fetch_limits;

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
        let Collected { mut outcomes, permit, order } =
            read_within_memory(connection, &routes, arrived, requests, &fetch_limits, quota_bytes).await?;
        assert_eq!(outcomes.len(), requests.len());
        connection.reads_disk.set(outcomes.iter().any(|outcome| outcome.is_from_disk));

        let read_bytes = outcomes.iter().map(ReadOutcome::bytes).sum();
        let awaited = |(request, outcome): (&Read, &ReadOutcome)| Awaited::after(request.as_ref(), outcome, viewer);
        let marks: Vec<Awaited> = requests.iter().zip(&outcomes).map(awaited).collect_paced().await;
        let is_over = state.shard.now() >= deadline || state.stopping.is_set() || connection.ended.is_set();
        // The fetch was woken without new records, because the log is poisoned or closing. Waiting again would be a
        // busy loop.
        let is_futile = marks == seen && !outcomes.iter().any(|outcome| outcome.is_loading);
        if is_over || is_futile || quota_bytes == 0 || is_enough(requests, &outcomes, viewer, bytes_min) {
            if connection.should_unshare(read_bytes) {
                for outcome in outcomes.iter_mut().filter(|outcome| !outcome.is_from_bucket) {
                    unshare(&mut outcome.records).await;
                }
            }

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
            order.advance(connection, requests, &outcomes, viewer.isolation).await;
            return Ok(Collected { outcomes, permit, order });
        }

        // A full response is sent even if it is smaller than `bytes_min`. Records that the read has left out are not
        // counted as new ones, so in that case any append is a reason to try again.
        let bytes_max = connection.response_bytes_max().min(fetch_limits.bytes_max as usize).min(quota_bytes);
        let wanted_bytes = if is_left_out(requests, &outcomes, viewer) { 0 } else { bytes_min.min(bytes_max) };
        let missing_bytes = wanted_bytes.saturating_sub(read_bytes);

        drop((outcomes, permit, order, turn));
        if marks.iter().all(|mark| matches!(mark, Awaited::Records { .. })) {
            connection.note_caught_up();
        }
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

/// Reserves memory and reads. If the first batch turns out to be too large for that memory, reserves its real size and
/// reads again.
async fn read_within_memory<Read: AsRef<ReadRequest>>(
    connection: &Connection,
    routes: &[Result<Route, ErrorCode>],
    arrived: Instant,
    requests: &[Read],
    fetch_limits: &FetchLimits,
    quota_bytes: usize,
) -> Result<Collected, ConnectionError> {
    let requested_bytes = fetch_limits.bytes_max as usize;
    let allowed_bytes = requested_bytes.min(quota_bytes);
    let partitions_bytes = requests.iter().map(|request| request.as_ref().bytes_max).fold(0, usize::saturating_add);

    let mut first_batch_bytes = 0;
    loop {
        let bytes_max = allowed_bytes.min(partitions_bytes.saturating_add(first_batch_bytes));
        let mut permit = connection.reserve_records(RecordsDemand { bytes_max, first_batch_bytes }).await?;

        let first_batch = match quota_bytes {
            0 => FirstBatch::WithinLimit,
            _ => FirstBatch::covered_by(permit.bytes(), first_batch_bytes),
        };
        let limit = ReadLimit { bytes_max: allowed_bytes.min(permit.bytes()), first_batch };
        let is_clients_choice = limit.bytes_max == requested_bytes && requested_bytes < partitions_bytes;
        let order = ReadOrder::new(connection, requests, routes, is_clients_choice).await;
        let outcomes = read(&connection.state, (routes, fetch_limits.viewer), arrived, requests, &order, limit).await;

        match outcomes.iter().find_map(|outcome| outcome.oversized_bytes) {
            Some(bytes) => first_batch_bytes = bytes,
            None => {
                connection.trim_records(&mut permit, outcomes.iter().map(ReadOutcome::bytes).sum());
                return Ok(Collected { outcomes, permit, order });
            }
        }
    }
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
    let is_behind = |(request, outcome): (&Read, &ReadOutcome)| {
        !outcome.is_loading && has_backlog(request.as_ref(), outcome, viewer.isolation)
    };
    bytes > 0 && requests.iter().zip(outcomes).any(is_behind)
}

/// Reads from one owner after the other until the limit is used up.
async fn read<Read: AsRef<ReadRequest>>(
    state: &Rc<ShardState>,
    (routes, viewer): Sources<'_>,
    arrived: Instant,
    requests: &[Read],
    order: &ReadOrder,
    mut limit: ReadLimit,
) -> Vec<ReadOutcome> {
    let refused = |route: &Result<Route, ErrorCode>| {
        ReadOutcome::refused(route.as_ref().err().copied().unwrap_or(ErrorCode::Unknown))
    };
    let mut outcomes: Vec<ReadOutcome> = routes.iter().map(refused).collect_paced().await;

    let leader_wait = LeaderWait::resume(state, arrived);
    let large_read_deadline = state.shard.now() + limits::LARGE_READ_WAIT_MAX;
    for (shard, indices) in &order.runs {
        let requests: Vec<ReadRequest> = indices.iter().map(|index| *requests[*index].as_ref()).collect_paced().await;
        if state.shard.now() >= large_read_deadline {
            limit.first_batch = FirstBatch::WithinLimit;
        }

        let of_shard = read_from(state, leader_wait, viewer, *shard, requests, limit).await;
        assert_eq!(of_shard.len(), indices.len());

        for (index, outcome) in indices.iter().zip(of_shard) {
            pace_partitions(indices.len()).await;
            limit = limit.after(&outcome);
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
    limit: ReadLimit,
) -> Vec<ReadOutcome> {
    if shard == state.index {
        return owner_reads::read(state, leader_wait, viewer, &requests, limit).await;
    }

    state.metrics.hopped();
    let count = requests.len();
    let read =
        async move |owner: Rc<ShardState>| owner_reads::read(&owner, leader_wait, viewer, &requests, limit).await;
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
