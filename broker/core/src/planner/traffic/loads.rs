//! The bytes per second that each node or shard receives and sends, and the gain of a change.

use std::array::from_fn;
use std::collections::BTreeMap;

use ouzel_protocol::{NodeId, PartitionId};

use crate::balance::{DRIFT, ShardCounts};
use crate::planner::layout::{Layout, Place};
use crate::traffic::{PERIOD_COUNT, Rates, Traffic};

/// The bytes per second above a share that are not worth a move.
const EXCESS_MIN: f64 = 100.0 * 1024.0;
/// The part of a share that a change must take away.
const RELIEF_MIN: f64 = 0.01;

/// A load in each period of the window, and then with every partition at its peak.
pub(super) type Samples = [f64; PERIOD_COUNT + 1];
/// A load, or the change of a load, for some servers.
pub(super) type ByServer = BTreeMap<Server, Samples>;
/// The traffic of the busy partitions, summed over all nodes.
pub(super) type Histories = BTreeMap<PartitionId, Traffic>;

/// The kind of servers whose loads are compared.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Level {
    Nodes,
    Shards,
}

/// A whole node, or one of its shards.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Server {
    pub(super) node: NodeId,
    pub(super) shard: Option<u16>,
}

/// The loads of one layout.
pub(super) struct Loads<'a> {
    pub(super) level: Level,
    pub(super) histories: &'a Histories,
    weights: BTreeMap<NodeId, u64>,
    shard_counts: ShardCounts,
    of_servers: ByServer,
    /// The shares of the servers that are well above them in every period.
    pub(super) overloaded: ByServer,
}

impl<'a> Loads<'a> {
    pub(super) fn new(layout: &Layout<'_>, histories: &'a Histories, level: Level) -> Self {
        let image = layout.image;
        let mut loads = Self {
            level,
            histories,
            weights: image.weights(),
            shard_counts: image.shard_counts(),
            of_servers: ByServer::new(),
            overloaded: ByServer::new(),
        };

        let mut of_servers = ByServer::new();
        for (.., partition) in histories.keys().filter_map(|id| image.locate(*id)) {
            loads.add(&mut of_servers, partition.partition_id, &layout.place(partition), 1.0);
        }

        let weight_sum: u64 = image.staying().map(|node| loads.weights[&node]).sum();
        for (server, load) in &of_servers {
            let part = match level {
                Level::Nodes => loads.weights[&server.node] as f64 / weight_sum as f64,
                Level::Shards => 1.0 / f64::from(loads.shard_counts[&server.node]),
            };
            let peers = || of_servers.iter().filter(|(peer, _)| level == Level::Nodes || peer.node == server.node);
            let share: Samples = from_fn(|at| part * peers().map(|(_, load)| load[at]).sum::<f64>());
            if (0..PERIOD_COUNT).all(|at| load[at] - share[at] > EXCESS_MIN.max(DRIFT * share[at])) {
                loads.overloaded.insert(*server, share);
            }
        }
        Self { of_servers, ..loads }
    }

    pub(super) fn of(&self, server: Server) -> Samples {
        self.of_servers.get(&server).copied().unwrap_or_default()
    }

    /// Returns the mean bytes per second that clients produce to a partition and fetch from it.
    pub(super) fn of_partition(&self, id: PartitionId) -> f64 {
        self.histories.get(&id).map_or(0.0, |one| mean(&samples(&one.produced)) + mean(&samples(&one.fetched)))
    }

    /// Returns the servers of a place. The leader comes first.
    pub(super) fn servers(&self, place: &Place) -> impl Iterator<Item = Server> {
        place.nodes.iter().map(|&node| Server {
            node,
            shard: (self.level == Level::Shards).then(|| place.slot % self.shard_counts[&node]),
        })
    }

    /// Adds the load of a partition in a place, times `sign`. Every replica receives the produced bytes. The leader
    /// also sends them to each follower, and sends the fetched bytes.
    pub(super) fn add(&self, sums: &mut ByServer, id: PartitionId, place: &Place, sign: f64) {
        let Some(traffic) = self.histories.get(&id) else { return };
        let produced = samples(&traffic.produced);
        let fetched = samples(&traffic.fetched);
        let of_leader = from_fn(|at| produced[at] * place.nodes.len() as f64 + fetched[at]);
        for (position, server) in self.servers(place).enumerate() {
            let load = if position == 0 { of_leader } else { produced };
            sums.entry(server).or_default().iter_mut().zip(load).for_each(|(sum, load)| *sum += sign * load);
        }
    }

    /// Returns an overloaded server that a change relieves in every period.
    pub(super) fn relieved(&self, changes: &ByServer) -> Option<Server> {
        changes.iter().find_map(|(server, change)| {
            let share = self.overloaded.get(server)?;
            (0..PERIOD_COUNT).all(|at| -change[at] >= RELIEF_MIN * share[at]).then_some(*server)
        })
    }

    /// Returns by how much a change lowers the sum of the squared loads, in the sample in which it helps least. The
    /// change counts as half as large again, so that noise does not take it back.
    pub(super) fn gain(&self, changes: &ByServer) -> f64 {
        let mut gains = Samples::default();
        for (server, change) in changes {
            let weight = if self.level == Level::Nodes { self.weights[&server.node] as f64 } else { 1.0 };
            for ((gain, load), change) in gains.iter_mut().zip(self.of(*server)).zip(change) {
                *gain -= change * (load + 0.75 * change) / weight;
            }
        }
        gains.into_iter().fold(f64::MAX, f64::min)
    }
}

impl std::fmt::Display for Server {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.shard {
            Some(shard) => write!(f, "shard {shard} of node {}", self.node),
            None => write!(f, "node {}", self.node),
        }
    }
}

/// Returns the mean over the window.
pub(super) fn mean(samples: &Samples) -> f64 {
    samples[..PERIOD_COUNT].iter().sum::<f64>() / PERIOD_COUNT as f64
}

fn samples(rates: &Rates) -> Samples {
    from_fn(|at| rates.periods.get(at).copied().unwrap_or_else(|| rates.peak()) as f64)
}
