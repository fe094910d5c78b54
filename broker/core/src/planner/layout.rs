//! The places of all partitions after some moves that the metadata does not have yet.

use std::collections::BTreeMap;

use ouzel_protocol::{NodeId, PartitionId};

use crate::{MetadataImage, Partition};

/// The nodes and the slot of a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Place {
    /// The preferred leader comes first.
    pub(super) nodes: Vec<NodeId>,
    pub(super) slot: u16,
}

/// See the module.
#[derive(Clone)]
pub(super) struct Layout<'a> {
    pub(super) image: &'a MetadataImage,
    pub(super) targets: BTreeMap<PartitionId, Place>,
}

impl<'a> Layout<'a> {
    pub(super) fn of(image: &'a MetadataImage) -> Self {
        Self { image, targets: BTreeMap::new() }
    }

    pub(super) fn nodes<'b>(&'b self, partition: &'b Partition) -> &'b [NodeId] {
        self.targets.get(&partition.partition_id).map_or_else(|| self.image.replicas(partition), |to| &to.nodes)
    }

    pub(super) fn slot(&self, partition: &Partition) -> u16 {
        self.targets.get(&partition.partition_id).map_or_else(|| self.image.slot(partition), |to| to.slot)
    }

    pub(super) fn place(&self, partition: &Partition) -> Place {
        Place { nodes: self.nodes(partition).to_vec(), slot: self.slot(partition) }
    }

    /// Gives a partition another place. A partition that returns to its present place does not move at all.
    pub(super) fn put(&mut self, partition: &Partition, place: Place) {
        if place.slot == self.image.slot(partition) && are_alike(&place.nodes, self.image.replicas(partition)) {
            self.targets.remove(&partition.partition_id);
        } else {
            self.targets.insert(partition.partition_id, place);
        }
    }
}

/// Returns whether two assignments differ at most in the order of their followers.
pub(super) fn are_alike(one: &[NodeId], other: &[NodeId]) -> bool {
    one.first() == other.first() && one.len() == other.len() && one.iter().all(|node| other.contains(node))
}
