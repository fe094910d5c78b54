//! Decides in which order a fetch reads its partitions, so that each gets its share when a response cannot hold all
//! that the client has asked for.
//!
//! Kafka fills a response in request order, and a client that sets a low `max_bytes` knows that it has to rotate its
//! partitions. But a client cannot know about our own limits, such as its connection's window, a quota or the number of
//! loads from the bucket. So when one of those cuts a response short, the connection remembers where, and its next fetch
//! starts there. From then on we go round the partitions in an order of our own, because clients reorder their requests
//! as they like. Responses list their partitions in request order either way (rule Q5).

use ouzel_protocol::{ErrorCode, IsolationLevel, ShardIndex};

use crate::connection::Connection;
use crate::partitions::owners::by_shard;
use crate::requests::batch_walk::Walk;
use crate::requests::paced::{Paced, pace_at, pace_partitions};
use crate::requests::partition_requests::{PartitionRef, ReadOutcome, ReadRequest};
use crate::shard::topic_table::Route;

/// The order of one read.
pub(crate) struct ReadOrder {
    /// The shards to ask, each with the indices of its partitions in the request. Partitions without a route are left
    /// out, and the shard at which the order wraps around appears twice.
    pub(super) runs: Vec<(ShardIndex, Vec<usize>)>,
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
        let resume_at = connection.resume_at.get();
        let Some(resume_at) = resume_at.filter(|_| !is_clients_choice) else {
            return Self { runs: by_shard(routes), is_clients_choice };
        };

        let mut places: Vec<((ShardIndex, PartitionRef), usize)> = Vec::with_capacity(routes.len());
        let routed = routes.iter().zip(requests).enumerate().for_each_paced(|(index, (route, request))| {
            places.extend(route.as_ref().ok().map(|route| ((route.shard, request.as_ref().at), index)));
        });
        routed.await;
        places.sort_unstable();
        pace_partitions(places.len()).await;

        let passed_count = places.partition_point(|(place, _)| *place < resume_at);
        places.rotate_left(passed_count);
        let mut runs: Vec<(ShardIndex, Vec<usize>)> = Vec::new();
        for ((shard, _), index) in places {
            match runs.last_mut() {
                Some((last, indices)) if *last == shard => indices.push(index),
                _ => runs.push((shard, vec![index])),
            }
        }
        Self { runs, is_clients_choice }
    }

    /// Returns the shard and the index in the request of each partition, in the order in which they are read.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (ShardIndex, usize)> {
        self.runs.iter().flat_map(|(shard, indices)| indices.iter().map(|index| (*shard, *index)))
    }

    /// Records where the connection's next fetch should start, given the outcomes that are about to be sent.
    ///
    /// That is the first partition that has a backlog and did not get its full share. A partition that has just had the
    /// first turn does not get it again, however little it has received, so no partition can hold up the others.
    pub(crate) async fn advance<Read: AsRef<ReadRequest>>(
        &self,
        connection: &Connection,
        requests: &[Read],
        outcomes: &[ReadOutcome],
        isolation: IsolationLevel,
    ) {
        let mut has_records = false;
        let mut is_cut_short = false;
        let mut next = None;
        for (position, (shard, index)) in self.iter().enumerate() {
            let request = requests[index].as_ref();
            let outcome = &outcomes[index];
            let had_first_turn = position == 0 || (!has_records && !outcome.records.is_empty());
            has_records |= !outcome.records.is_empty();

            let may_be_owed = outcome.is_cut_short || outcome.records.is_empty();
            if may_be_owed && has_backlog(request, outcome, isolation) {
                is_cut_short |= outcome.is_cut_short;
                if !had_first_turn && next.is_none() {
                    next = Some((shard, request.at));
                }
            }
            pace_at(position).await;
        }

        if is_cut_short && !self.is_clients_choice {
            connection.resume_at.set(next);
        } else if has_records {
            connection.resume_at.set(None);
        }
    }
}

/// Returns whether a partition has visible records after those that a read has returned.
pub(super) fn has_backlog(request: &ReadRequest, outcome: &ReadOutcome, isolation: IsolationLevel) -> bool {
    let read_end = Walk::new(&outcome.records).end_offset().unwrap_or(request.offset);
    outcome.error.is_none() && outcome.preferred.is_none() && read_end < outcome.end(isolation)
}
