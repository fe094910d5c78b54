//! The part that a list lacks during an outage.

use std::fmt;

use ouzel_protocol::{NodeId, PartitionIndex};

/// The part that is missing from a [`Listing`](crate::Listing). It displays as one sentence.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct MissingPart {
    /// The internal topic that stores the entries.
    pub topic: &'static str,
    /// That topic's leaderless partitions. This is also empty if you are not authorized to describe the topic.
    pub partitions: Vec<PartitionIndex>,
    /// The nodes that are running, but did not return all of their entries.
    pub nodes: Vec<NodeId>,
}

impl fmt::Display for MissingPart {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { topic, partitions, nodes } = self;
        let mut reasons = Vec::from_iter(nodes.iter().map(|node| format!("node {node} did not return its entries")));
        if !partitions.is_empty() {
            let numbers = Vec::from_iter(partitions.iter().map(ToString::to_string)).join(", ");
            reasons.push(format!("these partitions of {topic} have no leader: {numbers}"));
        } else if nodes.is_empty() {
            reasons.push(format!("some partitions of {topic} have no leader"));
        }
        write!(f, "the list is incomplete, because {}", reasons.join(", and "))
    }
}
