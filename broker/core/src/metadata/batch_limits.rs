//! The largest batch of a cluster: one number, whichever node leads a partition.
//!
//! Every member must have the memory to take the batch from a producer, so the smallest memory counts. The journal of a
//! replica grows for a batch that does not fit, so the largest journal counts (`docs/design/replication.md`).

use std::collections::BTreeMap;

use ouzel_protocol::{NodeId, structures};

/// The largest batches that the settings of one node allow, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BatchLimits {
    /// The limit that follows from `memory.bytes.max`.
    pub of_memory: u32,
    /// The limit that follows from `journal.bytes.max`.
    pub of_journal: u32,
}

/// The largest batch of a cluster, and its cause.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LargestBatch {
    /// Its size.
    pub bytes: usize,
    /// The node whose setting allows no more.
    pub node: NodeId,
    /// The name of that setting.
    pub setting: &'static str,
}

/// The limits of the members that have reported them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct MemberLimits {
    pub(super) of_nodes: BTreeMap<NodeId, BatchLimits>,
    /// Follows from `of_nodes`. Every produced batch is compared with it.
    pub(super) largest: Option<LargestBatch>,
}

impl MemberLimits {
    pub(super) fn set(&mut self, node: NodeId, limits: BatchLimits) {
        self.of_nodes.insert(node, limits);
        self.find_largest();
    }

    pub(super) fn remove(&mut self, node: NodeId) {
        self.of_nodes.remove(&node);
        self.find_largest();
    }

    fn find_largest(&mut self) {
        let all = |setting, bytes: fn(&BatchLimits) -> u32| {
            let nodes = self.of_nodes.iter();
            nodes.map(move |(node, limits)| LargestBatch { bytes: bytes(limits) as usize, node: *node, setting })
        };
        let of_journals = all("journal.bytes.max", |limits| limits.of_journal).max_by_key(|largest| largest.bytes);
        let of_memories = all("memory.bytes.max", |limits| limits.of_memory);
        self.largest = of_memories.chain(of_journals).min_by_key(|largest| largest.bytes);
    }
}

impl std::fmt::Display for BatchLimits {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "batches of up to {} bytes in memory and {} in its journal", self.of_memory, self.of_journal)
    }
}

structures! {
    impl BatchLimits { of_memory, of_journal }
}
