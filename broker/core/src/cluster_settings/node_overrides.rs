//! The broker settings that are set for individual nodes. `metadata/node_overrides.rs` decides what effect they have.

use std::fmt;

use ouzel_protocol::{NodeId, structures};

use super::ClusterSettings;
use crate::error::MetadataError;

/// The values that are set for individual nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeOverrides {
    /// The values of each node that has any, ordered by node.
    pub(crate) of_nodes: Vec<(NodeId, ClusterSettings)>,
    /// Those of the values that the whole cluster uses.
    pub(crate) applied: ClusterSettings,
}

structures! {
    impl NodeOverrides { of_nodes, applied }
}

impl NodeOverrides {
    pub(crate) fn of(&self, node: NodeId) -> Option<&ClusterSettings> {
        let index = self.of_nodes.binary_search_by_key(&node, |(node, _)| *node).ok()?;
        Some(&self.of_nodes[index].1)
    }

    pub(crate) fn set(&mut self, node: NodeId, name: &str, text: Option<&str>) -> Result<(), MetadataError> {
        let index = self.of_nodes.binary_search_by_key(&node, |(node, _)| *node).unwrap_or_else(|index| {
            self.of_nodes.insert(index, (node, ClusterSettings::default()));
            index
        });
        self.of_nodes[index].1.set(name, text)?;
        if self.of_nodes[index].1 == ClusterSettings::default() {
            self.of_nodes.remove(index);
        }
        Ok(())
    }

    pub(crate) fn remove(&mut self, node: NodeId) {
        self.of_nodes.retain(|(other, _)| *other != node);
    }
}

impl fmt::Display for NodeOverrides {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.of_nodes.iter().try_for_each(|(node, settings)| write!(f, "; on node {node}: {settings}"))
    }
}
