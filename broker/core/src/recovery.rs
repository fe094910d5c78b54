//! Plans a new cluster from the data directories that have survived an old one. The plan is a pure function of their
//! inventories, so survivors on different hosts reach the same metadata without a network.

mod inventory;

use std::cmp::Reverse;
use std::collections::BTreeMap;

use ouzel_protocol::{ClusterId, NodeId, Offset, PartitionId};

use crate::MetadataImage;

pub use inventory::Inventory;

/// The plan of a recovery.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Recovery {
    /// The metadata that every survivor installs.
    pub image: MetadataImage,
    /// The end of each chosen replica. A partition without one begins again, empty.
    pub ends: BTreeMap<PartitionId, Offset>,
    /// The other members of the old cluster.
    pub locked_out: Vec<NodeId>,
}

/// The reason why data directories cannot be recovered together.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants and their fields")]
pub enum SurvivorMismatch {
    #[error("two data directories or inventories belong to node {node}; specify only the newer one")]
    SameNode { node: NodeId },
    #[error(
        "nodes {one} and {other} belong to different clusters; if you already recovered one of them, specify the same \
         survivors as you did then"
    )]
    OtherCluster { one: NodeId, other: NodeId },
}

impl Recovery {
    /// Takes the newest metadata, and makes the best replica of each partition its assignment. If a recovery of the
    /// same survivors has ended for one of them, returns that plan. `inventories` must not be empty.
    ///
    /// # Errors
    /// The directories are not those of different nodes of one cluster.
    pub fn plan(inventories: &[Inventory]) -> Result<Self, SurvivorMismatch> {
        let mut by_node = BTreeMap::new();
        if let Some(twin) = inventories.iter().find_map(|one| by_node.insert(one.node, one)) {
            return Err(SurvivorMismatch::SameNode { node: twin.node });
        }

        let newest = *by_node.values().max_by_key(|one| (one.committed, one.image.version())).expect("a survivor");
        let stranger = inventories.iter().find(|one| one.image.cluster_id() != newest.image.cluster_id());
        let image = match stranger {
            _ if is_successor_of(&newest.image, inventories) => newest.image.clone(),
            Some(other) => return Err(SurvivorMismatch::OtherCluster { one: newest.node, other: other.node }),
            None => successor(&newest.image, inventories),
        };

        let ends = image.partitions().filter_map(|(.., partition)| {
            let id = partition.partition_id;
            Some((id, by_node[&partition.leader?].copies.get(&id)?.end))
        });
        let ends = ends.collect();
        let locked_out = newest.image.members().keys().copied().filter(|node| !by_node.contains_key(node)).collect();
        Ok(Self { image, ends, locked_out })
    }
}

/// Returns whether a recovery of exactly these directories has made the metadata.
fn is_successor_of(image: &MetadataImage, inventories: &[Inventory]) -> bool {
    let is_known = |one: &Inventory| match image.members().get(&one.node) {
        Some(member) => member.registration == one.registration,
        None => image.node(one.node).is_some(),
    };
    image.is_just_recovered() && image.nodes().count() == inventories.len() && inventories.iter().all(is_known)
}

fn successor(old: &MetadataImage, inventories: &[Inventory]) -> MetadataImage {
    // Survivors with different inventories get different ids, and so never form one cluster.
    let cluster_id = ClusterId::from_random(inventories.iter().fold(0, |bits, one| bits ^ one.drawn));
    let version = inventories.iter().map(|one| one.image.version()).max().unwrap_or_default();
    let term_max = inventories.iter().map(|one| one.term_max).max().unwrap_or(0);
    let survivors = inventories.iter().map(|one| (one.node, one.registration.clone())).collect();

    let mut counts = BTreeMap::<NodeId, usize>::new();
    old.successor(cluster_id, (version, term_max), &survivors, |id| {
        let rank =
            |one: &&Inventory| (one.copies.get(&id).copied(), Reverse((counts.get(&one.node).copied(), one.node)));
        let node = inventories.iter().max_by_key(rank).expect("a survivor").node;
        *counts.entry(node).or_default() += 1;
        node
    })
}
