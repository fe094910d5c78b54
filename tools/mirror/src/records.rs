//! Keeps every partition moving: proves the ones that need it, and runs a few fetches at each node of the source.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::rc::Rc;
use std::time::{Duration, Instant};

use futures_util::future::LocalBoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use ouzel_protocol::NodeId;
use ouzel_toolkit::kafka::Connection;
use tokio::time::sleep;

use crate::copier::Copier;
use crate::endpoint::{CONCURRENCY, NODE_CONCURRENCY};
use crate::partition::{MirrorPartition, Stage};
use crate::proof::prove;
use crate::transfer::{FetchLimits, Wanted, transfer};

/// The lanes at all nodes together, unless there are more nodes. While one is imported, others are read. If there are
/// more than [`NODE_CONCURRENCY`], they take turns.
const LANE_COUNT: usize = 8;
const NODE_LANE_COUNT_MAX: usize = 4;
/// The size of all responses together, and of one, unless its first batch is larger.
const ALL_RESPONSES_BYTES: usize = 32 * 1024 * 1024;
const RESPONSE_BYTES_MAX: usize = 4 * 1024 * 1024;
const RESPONSE_BYTES_MIN: usize = 16 * 1024;
/// A lane starts with responses of this size, and keeps them small enough to arrive within `TRANSFER_TIME`. Over a slow
/// link, larger ones would time out again and again.
const RESPONSE_BYTES_FIRST: usize = 256 * 1024;
const TRANSFER_TIME: Duration = Duration::from_secs(5);
const FETCH_PARTITION_COUNT_MAX: usize = 1_000;
/// How long the source may hold the fetches of a lane while none of its partitions has new records.
const WAIT_MAX: Duration = Duration::from_millis(500);
const TICK: Duration = Duration::from_millis(50);
/// How often the leaders are looked up while a partition is failing.
const LEADER_REFRESH_PAUSE: Duration = Duration::from_secs(1);

/// A node of the source, and one of the connections to it.
type Lane = (NodeId, usize);

/// What a lane keeps between its transfers.
struct LaneState {
    connection: Option<Connection>,
    response_bytes: usize,
    finished_at: Instant,
}

/// A job that has ended.
enum Finished {
    Proof,
    Transfer(Lane, Box<LaneState>),
    Refresh,
}

struct Scheduler<'a> {
    copier: &'a Copier,
    bytes_per_second: Option<u64>,
    jobs: FuturesUnordered<LocalBoxFuture<'a, Finished>>,
    proof_count: usize,
    busy_lanes: BTreeSet<Lane>,
    idle_lanes: BTreeMap<Lane, LaneState>,
    /// When the leaders may be looked up again. `None` while that is in progress.
    refresh_at: Option<Instant>,
    /// The copied bytes that the rate limit has counted, and the time until which they use it up.
    counted_bytes: u64,
    paid_until: Instant,
}

/// Copies the records of all partitions that the copier knows, at no more than the given rate. Never returns.
pub(crate) async fn copy(copier: &Copier, bytes_per_second: Option<u64>) -> Infallible {
    let mut scheduler = Scheduler {
        copier,
        bytes_per_second,
        jobs: FuturesUnordered::new(),
        proof_count: 0,
        busy_lanes: BTreeSet::new(),
        idle_lanes: BTreeMap::new(),
        refresh_at: Some(Instant::now()),
        counted_bytes: 0,
        paid_until: Instant::now(),
    };
    loop {
        scheduler.start_jobs();
        tokio::select! {
            Some(finished) = scheduler.jobs.next() => scheduler.finish(finished),
            () = sleep(TICK) => {}
        }
    }
}

impl Scheduler<'_> {
    fn start_jobs(&mut self) {
        let now = Instant::now();
        let catalog = self.copier.source_catalog();
        self.idle_lanes.retain(|(node, _), _| catalog.nodes.contains_key(node));
        let node_count = catalog.nodes.len().max(1);
        let lanes_per_node = (LANE_COUNT / node_count).clamp(1, NODE_LANE_COUNT_MAX);
        let may_fetch = self.is_within_rate(now);

        let mut waiting = BTreeMap::<Lane, Vec<Wanted>>::new();
        for partition in self.copier.partitions().into_iter().filter(|partition| partition.is_ready(now)) {
            match partition.stage.get() {
                Stage::Unproven => self.start_proof(partition, now),
                Stage::Following(position) => {
                    let spread =
                        (partition.topic_id.0 as usize).wrapping_add(partition.place.1.0 as usize / node_count);
                    let lane = (position.leader.node, spread % lanes_per_node);
                    if may_fetch && !self.busy_lanes.contains(&lane) {
                        waiting.entry(lane).or_default().push((partition, position));
                    }
                }
                Stage::Diverged => {}
            }
        }

        let lane_count = (node_count * lanes_per_node).min(NODE_CONCURRENCY);
        let budget = self.bytes_per_second.map_or(usize::MAX, |rate| rate as usize).min(ALL_RESPONSES_BYTES);
        let bytes = (budget / lane_count).clamp(RESPONSE_BYTES_MIN, RESPONSE_BYTES_MAX);
        let turn_count = (self.busy_lanes.len() + waiting.len()).div_ceil(NODE_CONCURRENCY).max(1);
        let limits = FetchLimits { bytes, wait: WAIT_MAX / turn_count as u32 };

        let mut waiting = Vec::from_iter(waiting);
        waiting.sort_by_key(|(lane, _)| self.idle_lanes.get(lane).map(|state| state.finished_at));
        waiting.truncate(NODE_CONCURRENCY - self.busy_lanes.len());
        for (lane, wanted) in waiting {
            self.start_transfer(lane, wanted, limits);
        }
    }

    fn start_proof(&mut self, partition: Rc<MirrorPartition>, now: Instant) {
        let copier = self.copier;
        if partition.is_failing() && self.refresh_at.take_if(|at| *at <= now).is_some() {
            // If this fails, so does the next round, which reports it.
            self.jobs.push(copier.refresh_catalogs().map(|_| Finished::Refresh).boxed_local());
        }
        if self.proof_count == CONCURRENCY {
            return;
        }

        self.proof_count += 1;
        partition.is_busy.set(true);
        self.jobs.push(Box::pin(async move {
            prove(copier, &partition).await;
            partition.is_busy.set(false);
            Finished::Proof
        }));
    }

    fn start_transfer(&mut self, lane: Lane, mut wanted: Vec<Wanted>, limits: FetchLimits) {
        // The source fills its response in the order of the request.
        wanted.sort_by_key(|(partition, _)| partition.served_at.get());
        let wait = limits.wait / wanted.len().div_ceil(FETCH_PARTITION_COUNT_MAX) as u32;
        wanted.truncate(FETCH_PARTITION_COUNT_MAX);
        wanted.iter().for_each(|(partition, _)| partition.is_busy.set(true));

        let copier = self.copier;
        let first = LaneState { connection: None, response_bytes: RESPONSE_BYTES_FIRST, finished_at: Instant::now() };
        let mut state = Box::new(self.idle_lanes.remove(&lane).unwrap_or(first));
        self.busy_lanes.insert(lane);
        self.jobs.push(Box::pin(async move {
            let (began, bytes) = (Instant::now(), state.response_bytes.min(limits.bytes));
            transfer(copier, lane.0, &mut state.connection, &wanted, FetchLimits { bytes, wait }).await;
            state.response_bytes = next_response_bytes(bytes, began.elapsed());
            state.finished_at = Instant::now();
            wanted.iter().for_each(|(partition, _)| partition.is_busy.set(false));
            Finished::Transfer(lane, state)
        }));
    }

    fn finish(&mut self, finished: Finished) {
        match finished {
            Finished::Proof => self.proof_count -= 1,
            Finished::Refresh => self.refresh_at = Some(Instant::now() + LEADER_REFRESH_PAUSE),
            Finished::Transfer(lane, state) => {
                self.busy_lanes.remove(&lane);
                self.idle_lanes.insert(lane, *state);
            }
        }
    }

    /// Charges the newly copied bytes to the rate limit. Returns whether it allows another fetch.
    fn is_within_rate(&mut self, now: Instant) -> bool {
        let Some(rate) = self.bytes_per_second else { return true };
        let bytes = self.copier.copied_bytes.get() - self.counted_bytes;
        self.counted_bytes += bytes;

        // A little credit makes up for the time that a fetch itself takes.
        let floor = now.checked_sub(Duration::from_secs(1)).unwrap_or(now);
        self.paid_until = self.paid_until.max(floor) + Duration::from_secs_f64(bytes as f64 / rate.max(1) as f64);
        self.paid_until <= now
    }
}

/// Returns the size of a lane's next response, given the limit for the last one and how long its transfer took.
fn next_response_bytes(bytes: usize, elapsed: Duration) -> usize {
    let factor = TRANSFER_TIME.div_duration_f64(elapsed).min(2.0);
    ((bytes as f64 * factor) as usize).max(RESPONSE_BYTES_MIN)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn responses_settle_at_the_size_that_a_link_can_deliver_in_time() {
        for (start, bytes_per_second) in [(RESPONSE_BYTES_MAX, 20_000.0), (RESPONSE_BYTES_FIRST, 500_000.0)] {
            let duration = |bytes: usize| Duration::from_secs_f64(bytes as f64 / bytes_per_second);
            let bytes = (0..5).fold(start, |bytes, _| next_response_bytes(bytes, duration(bytes)));
            assert!(duration(bytes).abs_diff(TRANSFER_TIME) < Duration::from_millis(10), "{bytes}");
        }
    }
}
