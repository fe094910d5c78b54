//! Validates the replica lists that a client assigns by hand. A single node only accepts a list that names itself.

use ouzel_protocol::NodeId;
use ouzel_protocol::kafka::{Array, KafkaError};

use super::metadata;
use super::refusal::ApiError;
use crate::shard::state::ShardState;

/// Nodes of a list that are looked at. No partition has that many.
const NODE_COUNT_MAX: usize = 6;

/// A valid list of replicas from a client.
pub(super) struct Assignment {
    /// The nodes in the client's list.
    pub(super) named: Vec<NodeId>,
    /// The same nodes, and one more if the list has an even length.
    pub(super) nodes: Vec<NodeId>,
}

/// Checks the nodes that a client has chosen for a partition. If one has to be added, it is preferably one of the
/// partition's current replicas (`present`).
pub(super) fn check(state: &ShardState, nodes: &Array<'_, i32>, present: &[NodeId]) -> Result<Assignment, ApiError> {
    let image = state.topics.image();
    let named: Vec<_> = nodes.iter().take(NODE_COUNT_MAX).map(|node| NodeId(node.cast_unsigned())).collect();
    let mut assignment = Assignment { nodes: named.clone(), named };
    if image.members().is_empty() {
        check_single(metadata::node(state.node), nodes)?;
    } else {
        image.round_up_assignment(&mut assignment.nodes, present, &state.topics.nodes_down());
        image.check_new_assignment(&assignment.nodes).map_err(|error| ApiError::of_metadata(&error))?;
    }
    Ok(assignment)
}

fn check_single(this_node: i32, nodes: &Array<'_, i32>) -> Result<(), ApiError> {
    let refused = |message: String| Err(ApiError::new(KafkaError::INVALID_REPLICA_ASSIGNMENT, message));
    if let Some(stranger) = nodes.iter().find(|node| *node != this_node) {
        return refused(format!(
            "The manual partition assignment includes broker {stranger}, but no such broker is registered."
        ));
    }
    match nodes.len() {
        0 => refused("The manual partition assignment includes an empty replica list.".to_owned()),
        1 => Ok(()),
        _ => refused(format!("The manual partition assignment includes the broker {this_node} more than once.")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_partition_must_be_on_this_node_exactly_once() {
        for (nodes, expected) in [
            (&[7][..], None),
            (&[], Some("an empty replica list")),
            (&[7, 7], Some("the broker 7 more than once")),
            (&[7, 8], Some("broker 8, but no such broker")),
            (&[-1], Some("broker -1, but no such broker")),
        ] {
            let refusal = check_single(7, &Array::from(nodes)).err();
            assert_eq!(refusal.is_some(), expected.is_some(), "{nodes:?}");
            if let (Some(refusal), Some(expected)) = (refusal, expected) {
                assert_eq!(refusal.error, KafkaError::INVALID_REPLICA_ASSIGNMENT);
                assert!(refusal.message.contains(expected), "{}", refusal.message);
            }
        }
    }
}
