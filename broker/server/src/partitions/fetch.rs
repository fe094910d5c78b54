//! Handles fetches of both protocols, including long polling, on the connection's shard. If a fetch has read all
//! visible records and they are fewer than the client asked for, it is parked at the partitions' owners, which count
//! the new bytes and wake it once they may be enough. A parked fetch keeps its plan but no records, because memory for
//! records is reserved just before a read and held until the response has been sent.

mod read;

use std::rc::Rc;

use futures_util::FutureExt;
use futures_util::future::{LocalBoxFuture, select_all};
use ouzel_protocol::ShardIndex;
use ouzel_protocol::access::{Operation, QuotaKey};
use ouzel_runtime::Instant;

use self::read::{EmptyRead, RoutedFetch};
use crate::connection::Connection;
use crate::connection::records_permit::{RecordsPermit, unshare};
use crate::limits;
use crate::net::connection_error::ConnectionError;
use crate::partitions::log::Viewer;
use crate::partitions::owner_reads::{self, Awaited};
use crate::partitions::owners::{by_shard, routes};
use crate::partitions::read_order::{ReadOrder, has_backlog};
use crate::requests::paced::{Paced, pace_at, pace_partitions};
use crate::requests::partition_requests::{ReadOutcome, ReadRequest};
use crate::shard::state::ShardState;

/// The limits of a fetch: when it gets its response, how many bytes, and from which replicas.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FetchLimits {
    pub(crate) bytes_min: usize,
    pub(crate) bytes_max: u32,
    pub(crate) deadline: Instant,
    pub(crate) viewer: Viewer,
}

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
    let mut empty_read = None;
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
        let fetch = RoutedFetch { connection, requests, routes: &routes, limits: fetch_limits, arrived };
        let Collected { mut outcomes, permit, order } = fetch.read(quota_bytes, empty_read.take()).await?;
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
            connection.expected_fetch_bytes.set(Some(read_bytes));
            order.advance(connection, requests, &outcomes, viewer.isolation).await;
            return Ok(Collected { outcomes, permit, order });
        }

        // A full response is sent even if it is smaller than `bytes_min`. Records that the read has left out are not
        // counted as new ones, so in that case any append is a reason to try again.
        let bytes_max = connection.response_bytes_max().min(fetch_limits.bytes_max as usize).min(quota_bytes);
        let wanted_bytes = if is_left_out(requests, &outcomes, viewer) { 0 } else { bytes_min.min(bytes_max) };
        let missing_bytes = wanted_bytes.saturating_sub(read_bytes);

        let is_caught_up = marks.iter().all(|mark| matches!(mark, Awaited::Records { .. }));
        if is_caught_up {
            connection.note_caught_up();
        }

        // If any record is enough, the owners that wake us have all that we need, and the others aren't asked again.
        // In any other case the outcomes are dropped here, because a parked fetch must not hold records.
        let is_any_record_enough = is_caught_up && read_bytes == 0 && missing_bytes == 1;
        let empty_outcomes = is_any_record_enough.then_some(outcomes);
        drop((permit, order, turn));

        let woken_by = park(&fetch, &marks, missing_bytes).await;
        if state.shard.now() < deadline {
            empty_read = empty_outcomes.zip(woken_by).map(|(outcomes, woken_by)| EmptyRead { outcomes, woken_by });
        }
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

/// Waits until `missing_bytes` of new records may have arrived, or until a partition needs a read for another reason,
/// and returns the owners that have said so. Returns `None` at the deadline, if the connection or the broker ends, or
/// if other requests need the work memory of this one.
async fn park<Read: AsRef<ReadRequest>>(
    fetch: &RoutedFetch<'_, Read>,
    marks: &[Awaited],
    missing_bytes: usize,
) -> Option<Vec<ShardIndex>> {
    let RoutedFetch { connection, requests, routes, limits: FetchLimits { deadline, viewer, .. }, .. } = *fetch;
    let state = &connection.state;
    let mut waiting: Vec<LocalBoxFuture<'_, Option<ShardIndex>>> = vec![
        Box::pin(connection.ended.wait().map(|()| None)),
        Box::pin(state.stopping.wait().map(|()| None)),
        Box::pin(state.shard.sleep_until(deadline).map(|()| None)),
    ];
    if requests.len() * limits::FETCH_PARTITION_BYTES > limits::WORK_FREE_BYTES {
        waiting.push(Box::pin(state.memory.work.until_short().map(|()| None)));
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

        let park = move |owner: Rc<ShardState>| async move {
            owner_reads::park(&owner, viewer, &awaited, bytes, deadline).await;
        };
        if shard == state.index {
            waiting.push(Box::pin(park(Rc::clone(state)).map(move |()| Some(shard))));
        } else {
            // If the other shard has ended, the fetch is woken too. The next read reports that error.
            waiting
                .push(Box::pin(state.link(shard).parked.call(state.topics.version(), park).map(move |_| Some(shard))));
        }
    }

    let (first, _, others) = select_all(waiting).await;
    let also_ready = others.into_iter().filter_map(FutureExt::now_or_never);
    std::iter::once(first).chain(also_ready).collect()
}
