//! The measurements of the nodes, as an input of the planner.

use std::collections::BTreeMap;

use ouzel_protocol::peer::{DiskUse, NodeReport};
use ouzel_protocol::{NodeId, PartitionId};

use crate::traffic::TrafficReport;
use crate::{MetadataImage, Partition};

/// The responses of the nodes. A node that has not responded has no entries.
#[derive(Debug, Default)]
pub struct Usage {
    /// The stored bytes.
    pub disks: BTreeMap<NodeId, DiskUse>,
    /// The traffic at the nodes that have measured a whole window.
    pub traffic: BTreeMap<NodeId, TrafficReport>,
    /// The free space, and the faults of the disks.
    pub reports: BTreeMap<NodeId, NodeReport>,
}

/// The sizes of partitions.
pub(super) struct Sizes<'a> {
    image: &'a MetadataImage,
    disks: &'a BTreeMap<NodeId, DiskUse>,
    reported: BTreeMap<PartitionId, u64>,
}

impl<'a> Sizes<'a> {
    pub(super) fn new(image: &'a MetadataImage, usage: &'a Usage) -> Self {
        let mut reported = BTreeMap::new();
        for &(id, bytes) in usage.disks.values().flat_map(|used| &used.largest) {
            reported.entry(id).and_modify(|known| *known = bytes.max(*known)).or_insert(bytes);
        }
        Self { image, disks: &usage.disks, reported }
    }

    /// Returns the bytes of a partition. If it is not among the largest of a node, the last of those is its bound.
    pub(super) fn of(&self, partition: &Partition) -> Option<u64> {
        let bounds = self.image.replicas(partition).iter().filter_map(|node| self.disks.get(node)?.largest.last());
        self.reported.get(&partition.partition_id).copied().or_else(|| bounds.map(|(_, bytes)| *bytes).min())
    }

    /// Returns the bytes that a move to these nodes copies.
    pub(super) fn of_move(&self, partition: &Partition, nodes: &[NodeId]) -> Option<u64> {
        let mut new = nodes.iter().filter(|node| !self.image.replicas(partition).contains(node));
        new.try_fold(0, |sum: u64, _| Some(sum.saturating_add(self.of(partition)?)))
    }
}
