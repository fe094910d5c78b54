//! The load of each node, and its distance from the share that the node's weight gives it.

use std::collections::BTreeMap;

use ouzel_protocol::NodeId;

use crate::MetadataImage;

/// The cost of a load of 1 on a node with the weight 1.
const COST_UNIT: i64 = 1_000_000;

/// The weights of the nodes that stay.
pub(super) struct Weights {
    of_nodes: BTreeMap<NodeId, u64>,
    sum: u64,
}

/// A number of copies or of leaderships for each node.
#[derive(Default)]
pub(super) struct Load {
    of_nodes: BTreeMap<NodeId, i64>,
    sum: i64,
}

impl Weights {
    pub(super) fn of(image: &MetadataImage) -> Self {
        let mut of_nodes = image.weights();
        of_nodes.retain(|node, _| image.traits(*node).departure.is_none());
        Self { sum: of_nodes.values().sum(), of_nodes }
    }
}

impl Load {
    /// Takes 1 from each node of `from`, and adds 1 to each node of `to`.
    pub(super) fn shift(&mut self, from: &[NodeId], to: &[NodeId]) {
        for (nodes, change) in [(from, -1), (to, 1)] {
            nodes.iter().for_each(|node| *self.of_nodes.entry(*node).or_default() += change);
            self.sum += change * nodes.len() as i64;
        }
    }

    /// Returns by how much a shift lowers the sum of the squared loads, each divided by its weight.
    pub(super) fn gain(&self, weights: &Weights, from: &[NodeId], to: &[NodeId]) -> i64 {
        let cost = |node: NodeId| weights.of_nodes.get(&node).map_or(0, |weight| COST_UNIT / weight.cast_signed());
        let relief: i64 = only_in(from, to).map(|node| (2 * self.of(node) - 1) * cost(node)).sum();
        relief - only_in(to, from).map(|node| (2 * self.of(node) + 1) * cost(node)).sum::<i64>()
    }

    /// Returns whether a shift takes only from nodes above their share, and gives only to nodes below it.
    pub(super) fn is_downhill(&self, weights: &Weights, from: &[NodeId], to: &[NodeId]) -> bool {
        let excess = |node| self.of(node) as f64 - self.share(weights, node);
        only_in(from, to).all(|node| excess(node) > 0.0) && only_in(to, from).all(|node| excess(node) < 0.0)
    }

    /// Returns whether each node is within a fraction of its share, or as near to it as whole numbers allow.
    pub(super) fn is_within(&self, weights: &Weights, deviation: f64) -> bool {
        weights.of_nodes.keys().all(|node| {
            let share = self.share(weights, *node);
            let distance = (self.of(*node) as f64 - share).abs();
            distance < 1.0 || distance <= deviation * share
        })
    }

    fn of(&self, node: NodeId) -> i64 {
        self.of_nodes.get(&node).copied().unwrap_or(0)
    }

    fn share(&self, weights: &Weights, node: NodeId) -> f64 {
        weights.of_nodes.get(&node).map_or(0.0, |weight| self.sum as f64 * *weight as f64 / weights.sum as f64)
    }
}

fn only_in(nodes: &[NodeId], others: &[NodeId]) -> impl Iterator<Item = NodeId> {
    nodes.iter().copied().filter(|node| !others.contains(node))
}
