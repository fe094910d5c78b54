//! Replicas that a client places by hand. A single node accepts only itself. A cluster accepts no assignment, because
//! partitions share replica sets, whose nodes the cluster chooses. Owns the check.

use ouzel_protocol::kafka::{Array, KafkaError};

use super::metadata;
use super::refusal::Refusal;
use crate::shard::state::ShardState;

/// Checks the nodes that a client has chosen for a partition.
pub(super) fn check(state: &ShardState, nodes: &Array<'_, i32>) -> Result<(), Refusal> {
    if !state.topics.image().members().is_empty() {
        let message = "This cluster places replicas by itself: leave out the manual partition assignment.";
        return Err(Refusal::new(KafkaError::INVALID_REPLICA_ASSIGNMENT, message));
    }
    check_single(metadata::node(state.node), nodes)
}

fn check_single(this_node: i32, nodes: &Array<'_, i32>) -> Result<(), Refusal> {
    let refused = |message: String| Err(Refusal::new(KafkaError::INVALID_REPLICA_ASSIGNMENT, message));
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
