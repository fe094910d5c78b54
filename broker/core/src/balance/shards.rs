//! The load of each shard. A partition has one slot, which selects its shard on each of its nodes.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use ouzel_protocol::NodeId;

use super::load::{Aspect, Scope};

/// The deviation from a node's mean at which spreading begins.
const DRIFT: f64 = 0.25;
/// The load of a preferred leader: a replica and a leadership.
const LEADER_LOAD: i64 = 2;
/// The cost of uneven leaders on one node. It outweighs uneven replicas on all five nodes of a partition.
const LEADERS_COST: i64 = 6;

/// The number of shards of each node.
pub(crate) type ShardCounts = BTreeMap<NodeId, u16>;

/// The load of each shard, for the nodes that have any.
pub(crate) struct ShardLoads<'a> {
    counts: &'a ShardCounts,
    /// By shard and aspect.
    of_nodes: BTreeMap<NodeId, Vec<[i64; 2]>>,
}

impl<'a> ShardLoads<'a> {
    pub(crate) fn new(counts: &'a ShardCounts) -> Self {
        Self { counts, of_nodes: BTreeMap::new() }
    }

    /// Adds `count` partitions with these nodes and this slot. The preferred leader comes first.
    pub(crate) fn add(&mut self, nodes: &[NodeId], slot: u16, count: i64) {
        for (node, aspect) in aspects(nodes) {
            let shards = self.counts[&node];
            let loads = self.of_nodes.entry(node).or_insert_with(|| vec![[0; 2]; shards.into()]);
            loads[usize::from(slot % shards)][aspect as usize] += count;
        }
    }

    /// Returns whether a shard is far from the mean of its node. One leader is no deviation within a topic. Two are
    /// none over all topics, because the remainders of even topics add up.
    pub(crate) fn has_drifted(&self, scope: Scope) -> bool {
        let slack = if scope == Scope::Topic { LEADER_LOAD } else { 2 * LEADER_LOAD };
        self.of_nodes.values().any(|shards| {
            let mean = shards.iter().flatten().sum::<i64>() as f64 / shards.len() as f64;
            shards
                .iter()
                .any(|[copies, leaders]| ((copies + leaders) as f64 - mean).abs() > (DRIFT * mean).max(slack as f64))
        })
    }

    /// Gives a partition of this topic the best slot. Returns whether that is another one. Both loads must count the
    /// partition.
    pub(crate) fn improve(&mut self, of_cluster: &mut Self, nodes: &[NodeId], slot: &mut u16) -> bool {
        let gains = self.gains(nodes, *slot).into_iter().zip(of_cluster.gains(nodes, *slot));
        let better = gains.zip(0..).filter(|(gains, _)| *gains > (0, 0));
        let Some((_, best)) = better.min_by_key(|(gains, _)| Reverse(*gains)) else { return false };
        for loads in [self, of_cluster] {
            loads.add(nodes, *slot, -1);
            loads.add(nodes, best, 1);
        }
        *slot = best;
        true
    }

    /// Returns for each slot by how much a move there lowers the sum of the squared loads.
    fn gains(&self, nodes: &[NodeId], slot: u16) -> Vec<i64> {
        let mut gains = vec![0; nodes.iter().map(|node| self.of_nodes[node].len()).max().unwrap_or(0)];
        for (node, aspect) in aspects(nodes) {
            let shards = &self.of_nodes[&node];
            let cost = if aspect == Aspect::Leaders { LEADERS_COST } else { 1 };
            let from = usize::from(slot) % shards.len();
            for (gain, to) in gains.iter_mut().zip((0..shards.len()).cycle()).filter(|(_, to)| *to != from) {
                *gain += 2 * cost * (shards[from][aspect as usize] - shards[to][aspect as usize] - 1);
            }
        }
        gains
    }
}

/// Returns each load that a partition puts on its nodes.
fn aspects(nodes: &[NodeId]) -> impl Iterator<Item = (NodeId, Aspect)> {
    Aspect::ALL.into_iter().flat_map(move |aspect| aspect.of(nodes).iter().map(move |node| (*node, aspect)))
}
