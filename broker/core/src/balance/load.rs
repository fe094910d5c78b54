//! The load of each node, and its distance from the share that the node's weight gives it.

use std::collections::BTreeMap;

use ouzel_protocol::NodeId;

/// The deviation from a node's share at which balancing begins by itself.
pub const DRIFT: f64 = 0.10;
/// The deviation at which it ends.
pub const EVEN: f64 = 0.05;

/// The cost of a load of 1 on a node with the weight 1.
const COST_UNIT: i64 = 1_000_000;

/// The amounts by which a change lowers the measure: within its topic, and over all topics.
pub(crate) type Gains = (i64, i64);

/// The kinds of load.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Aspect {
    Replicas,
    Leaders,
}

/// The partitions whose load is spread.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Scope {
    Topic,
    Cluster,
}

/// The weights of the nodes that stay.
pub(crate) struct Weights {
    of_nodes: BTreeMap<NodeId, u64>,
    sum: u64,
}

/// A number of replicas or of leaderships for each node.
#[derive(Default)]
pub(crate) struct Load {
    of_nodes: BTreeMap<NodeId, i64>,
    sum: i64,
}

impl Aspect {
    pub(crate) const ALL: [Self; 2] = [Self::Replicas, Self::Leaders];

    /// Returns the nodes of an assignment that have this load.
    pub(crate) fn of(self, nodes: &[NodeId]) -> &[NodeId] {
        if self == Self::Leaders { &nodes[..nodes.len().min(1)] } else { nodes }
    }
}

impl Scope {
    /// Returns whether a change makes this scope more even. No change may make its topic less even.
    pub(crate) fn is_improved_by(self, (of_topic, of_cluster): Gains) -> bool {
        if self == Self::Topic { of_topic > 0 } else { of_topic >= 0 && of_cluster > 0 }
    }
}

impl Weights {
    pub(crate) fn new(of_nodes: BTreeMap<NodeId, u64>) -> Self {
        Self { sum: of_nodes.values().sum(), of_nodes }
    }

    /// Returns by how much a shift lowers the sums of the squared loads, each load divided by its weight.
    ///
    /// Within a topic, the two whole numbers around a node's share are equally good. Otherwise the largest node would
    /// get every topic that has one partition.
    pub(crate) fn gains(&self, of_topic: &Load, of_cluster: &Load, from: &[NodeId], to: &[NodeId]) -> Gains {
        let topic_sum = (of_topic.sum + to.len() as i64 - from.len() as i64).cast_unsigned();
        let mut gains = (0, 0);
        for (node, change) in only_in(from, to).map(|node| (node, -1)).chain(only_in(to, from).map(|node| (node, 1))) {
            let Some(&weight) = self.of_nodes.get(&node) else { continue };
            let cost = change * COST_UNIT / weight.cast_signed();
            let around_share = topic_sum * weight / self.sum + (topic_sum * weight).div_ceil(self.sum);
            gains.0 -= (2 * of_topic.of(node) + change - around_share.cast_signed()) * cost;
            gains.1 -= (2 * of_cluster.of(node) + change) * cost;
        }
        gains
    }
}

impl Load {
    /// Adds `count` to each of these nodes.
    pub(super) fn add(&mut self, nodes: &[NodeId], count: i64) {
        nodes.iter().for_each(|node| *self.of_nodes.entry(*node).or_default() += count);
        self.sum += count * nodes.len() as i64;
    }

    /// Takes 1 from each node of `from`, and adds 1 to each node of `to`.
    pub(crate) fn shift(&mut self, from: &[NodeId], to: &[NodeId]) {
        self.add(from, -1);
        self.add(to, 1);
    }

    /// Returns whether a shift takes only from nodes above their share, and gives only to nodes below it.
    pub(crate) fn is_downhill(&self, weights: &Weights, from: &[NodeId], to: &[NodeId]) -> bool {
        let excess = |node| self.of(node) as f64 - self.share(weights, node);
        only_in(from, to).all(|node| excess(node) > 0.0) && only_in(to, from).all(|node| excess(node) < 0.0)
    }

    /// Returns whether each node is within a fraction of its share, or as near to it as whole numbers allow.
    pub(crate) fn is_within(&self, weights: &Weights, deviation: f64) -> bool {
        weights.of_nodes.keys().all(|node| {
            let share = self.share(weights, *node);
            let distance = (self.of(*node) as f64 - share).abs();
            distance < 1.0 || distance <= deviation * share
        })
    }

    pub(crate) fn of(&self, node: NodeId) -> i64 {
        self.of_nodes.get(&node).copied().unwrap_or(0)
    }

    fn share(&self, weights: &Weights, node: NodeId) -> f64 {
        weights.of_nodes.get(&node).map_or(0.0, |weight| self.sum as f64 * *weight as f64 / weights.sum as f64)
    }
}

/// Returns the nodes that are not among `others`.
pub(crate) fn only_in(nodes: &[NodeId], others: &[NodeId]) -> impl Iterator<Item = NodeId> {
    nodes.iter().copied().filter(|node| !others.contains(node))
}
