//! The facts about nodes that can change while they run, and the nodes that have left. `node_registry.rs` has the
//! rules.

use std::collections::BTreeMap;

use ouzel_protocol::{NodeId, ReplicaId, choices, structures};

/// The way in which a node leaves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Decommission {
    /// Its partitions move to other nodes, and it gets no new ones. It stays a member.
    Drain,
    /// It is drained, and then removed.
    Removal,
}

/// The facts about a member that can change while it runs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NodeTraits {
    /// Set if the node leaves.
    pub departure: Option<Decommission>,
    /// Set if the node leads only where no other one can.
    pub is_in_maintenance: bool,
    /// The size of its disk, once it has reported that.
    pub disk_bytes: Option<u64>,
}

impl std::fmt::Display for NodeTraits {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self.departure {
            None => "active",
            Some(Decommission::Drain) => "draining",
            Some(Decommission::Removal) => "decommissioning",
        })?;
        if self.is_in_maintenance {
            f.write_str(", in maintenance")?;
        }
        if let Some(bytes) = self.disk_bytes {
            write!(f, ", {bytes} bytes of disk")?;
        }
        Ok(())
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct NodeRegistry {
    pub(super) traits: BTreeMap<NodeId, NodeTraits>,
    /// The last member of each node that was removed. No id is used twice (rule G2).
    pub(super) removed: BTreeMap<NodeId, ReplicaId>,
}

choices! {
    impl Decommission {
        1: Drain;
        2: Removal;
    }
}

structures! {
    impl NodeTraits { departure, is_in_maintenance, disk_bytes }
}
