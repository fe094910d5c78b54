//! Decides in which order a fetch reads its partitions, so that each gets its share when a response cannot hold all
//! that the client has asked for.
//!
//! Kafka fills a response in request order, and a client that sets a low `max_bytes` knows that it has to rotate its
//! partitions. But a client cannot know about our own limits, such as its connection's window, a quota or the number of
//! loads from the bucket. So when one of those cuts a response short, the connection remembers where, and its next
//! fetch starts there. From then on we go round the partitions in an order of our own, because clients reorder their
//! requests as they like. Responses list their partitions in request order either way (rule Q5).

use ouzel_protocol::{ErrorCode, IsolationLevel, ShardIndex};

use crate::connection::Connection;
use crate::partitions::owners::by_shard;
use crate::requests::batch_walk::Walk;
use crate::requests::paced::{pace_at, pace_partitions};
use crate::requests::partition_requests::{ReadOutcome, ReadRequest, ResumePoint};
use crate::shard::topic_table::Route;

/// The sets of partitions whose turns a connection remembers. Our own client has up to eight fetches in flight.
const RESUME_POINT_COUNT_MAX: usize = 16;
/// The longest turn of a partition that takes several responses. It is the default limit of Kafka's clients.
const TURN_BYTES_MAX: usize = 1024 * 1024;

/// The order of one read.
pub(crate) struct ReadOrder {
    /// The shards to ask, each with the indices of its partitions in the request. Partitions without a route are left
    /// out, and the shard at which the order wraps around appears twice.
    pub(super) runs: Vec<(ShardIndex, Vec<usize>)>,
    /// Where the order starts, unless it is that of the request.
    resumed: Option<ResumePoint>,
    /// Whether the client's own limit is the one that the response may reach.
    is_clients_choice: bool,
}

impl ReadOrder {
    /// Returns the order for a connection's next read. `is_clients_choice` says that the client has asked for less than
    /// we would give it, and for less than its partitions may return together.
    pub(super) async fn new<Read: AsRef<ReadRequest>>(
        connection: &Connection,
        requests: &[Read],
        routes: &[Result<Route, ErrorCode>],
        is_clients_choice: bool,
    ) -> Self {
        let in_request_order = || Self { runs: by_shard(routes), resumed: None, is_clients_choice };
        if is_clients_choice || connection.resume_points.borrow().is_empty() {
            return in_request_order();
        }

        let mut places = Vec::with_capacity(routes.len());
        // The newest resume point that this request names, with its rank among the connection's points and its place.
        let mut newest: Option<(usize, ResumePoint, _)> = None;
        for (index, (route, request)) in routes.iter().zip(requests).enumerate() {
            pace_at(index).await;
            let Ok(route) = route else { continue };
            let place = (route.shard, request.as_ref().at, index);
            places.push(place);

            let points = connection.resume_points.borrow();
            if let Some(rank) = points.iter().rposition(|point| point.at == request.as_ref().at)
                && newest.is_none_or(|(newest_rank, ..)| rank > newest_rank)
            {
                newest = Some((rank, points[rank], place));
            }
        }
        let Some((_, resumed, first_place)) = newest else { return in_request_order() };

        places.sort_unstable();
        pace_partitions(places.len()).await;
        let passed_count = places.partition_point(|place| *place < first_place);
        places.rotate_left(passed_count);

        let mut runs: Vec<(ShardIndex, Vec<usize>)> = Vec::new();
        for (shard, _, index) in places {
            match runs.last_mut() {
                Some((last, indices)) if *last == shard => indices.push(index),
                _ => runs.push((shard, vec![index])),
            }
        }
        Self { runs, resumed: Some(resumed), is_clients_choice }
    }

    /// Returns the indices of the request's partitions, in the order in which they are read.
    pub(crate) fn indices(&self) -> impl Iterator<Item = usize> {
        self.runs.iter().flat_map(|(_, indices)| indices.iter().copied())
    }

    /// Records where the next fetch of these partitions should start, given the outcomes that are about to be sent.
    pub(crate) async fn advance<Read: AsRef<ReadRequest>>(
        &self,
        connection: &Connection,
        requests: &[Read],
        outcomes: &[ReadOutcome],
        isolation: IsolationLevel,
    ) {
        let next = if self.is_clients_choice { None } else { self.next_turn(requests, outcomes, isolation).await };

        for (index, request) in requests.iter().enumerate() {
            if connection.resume_points.borrow().is_empty() {
                break;
            }
            connection.resume_points.borrow_mut().retain(|point| point.at != request.as_ref().at);
            pace_at(index).await;
        }

        let mut points = connection.resume_points.borrow_mut();
        points.extend(next);
        if points.len() > RESUME_POINT_COUNT_MAX {
            points.remove(0);
        }
    }

    /// Returns the first partition that has a backlog and did not get its share, if we have cut the response short.
    ///
    /// A partition that has had the first turn only keeps it while it makes progress towards its share, so that none
    /// can hold up the others. That way small batches get as many bytes as large ones, even in very small responses.
    async fn next_turn<Read: AsRef<ReadRequest>>(
        &self,
        requests: &[Read],
        outcomes: &[ReadOutcome],
        isolation: IsolationLevel,
    ) -> Option<ResumePoint> {
        let mut has_records = false;
        let mut is_cut_short = false;
        let mut next = None;
        for (position, index) in self.indices().enumerate() {
            pace_at(position).await;
            let request = requests[index].as_ref();
            let outcome = &outcomes[index];
            let had_first_turn = position == 0 || (!has_records && outcome.bytes() > 0);
            has_records |= outcome.bytes() > 0;

            if !is_owed_more(request, outcome, isolation) {
                continue;
            }
            is_cut_short |= outcome.is_cut_short;

            let resumed = self.resumed.filter(|point| point.at == request.at);
            let served_bytes = resumed.map_or(0, |point| point.served_bytes) + outcome.bytes();
            let is_turn_over = outcome.bytes() == 0 || served_bytes >= request.bytes_max.min(TURN_BYTES_MAX) / 4 * 3;
            if next.is_none() && !(had_first_turn && is_turn_over) {
                next = Some(ResumePoint { at: request.at, served_bytes });
            }
        }
        next.filter(|_| is_cut_short)
    }
}

/// Returns whether a partition might have returned more if the response had had more room for it.
pub(super) fn is_owed_more(request: &ReadRequest, outcome: &ReadOutcome, isolation: IsolationLevel) -> bool {
    (outcome.is_cut_short || outcome.bytes() == 0) && has_backlog(request, outcome, isolation)
}

/// Returns whether a partition has visible records after those that a read has returned.
pub(super) fn has_backlog(request: &ReadRequest, outcome: &ReadOutcome, isolation: IsolationLevel) -> bool {
    let read_end = Walk::new(&outcome.records).end_offset().unwrap_or(request.offset);
    outcome.error.is_none() && outcome.preferred.is_none() && read_end < outcome.end(isolation)
}
