//! Compares replicas in the background, as part of the scrub. Runs on every shard of a cluster.
//!
//! The first round after a start covers all of the shard's partitions, because the disk may have changed while the node
//! was down. Later rounds cover only the partitions that the shard leads. Like the scrub, each round starts at a random
//! partition.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use ouzel_broker_core::ClusterKey;
use ouzel_protocol::Offset;

use super::replicas::Replicas;
use crate::limits;
use crate::requests::partition_requests::PartitionRef;
use crate::shard::state::ShardState;

/// The longest pause before a partition is compared again, if it differs or could not be compared.
const RETRY_MAX: Duration = Duration::from_secs(600);

/// Compares the partitions of this shard periodically until the broker stops.
pub(super) async fn run(state: Rc<ShardState>) {
    let first_pause =
        Duration::from_millis(state.topics.setting(ClusterKey::RetentionCheckMs)).min(limits::SCRUB_DELAY_MAX);
    let mut pause = first_pause;
    let mut next_round = None;
    let mut due = Vec::new();
    while !state.stops_within(pause).await {
        if next_round.is_none_or(|at| at <= state.shard.now()) {
            due = partitions_of_round(&state, next_round.is_none());
            next_round = Some(state.shard.now() + limits::SCRUB_PAUSE);
            pause = first_pause;
        }

        // Replicas that are marked as differing are compared again on every pass, in case they have been repaired.
        let marked = state.partitions.differing.all(&state.store).into_values();
        let again: Vec<_> = marked.filter(|at| !due.contains(at)).collect();
        for at in again.into_iter().chain(std::mem::take(&mut due)) {
            if !try_compare(&state, at).await {
                due.push(at);
            }
        }
        pause = (2 * pause).min(RETRY_MAX);
    }
}

/// Returns the partitions that a round compares, leaving out those that have never had a record.
fn partitions_of_round(state: &ShardState, is_first: bool) -> Vec<PartitionRef> {
    let image = state.topics.image();
    let mut due = Vec::new();
    for (topic, index, partition) in image.partitions() {
        let is_due = partition.set.is_some()
            && state.store.end_offset(partition.partition_id).is_ok_and(|end| end > Offset::ZERO)
            && (is_first || state.topics.resolve(partition).leader == Some(state.node));
        if is_due {
            due.push(PartitionRef { topic_id: topic.topic_id, partition: index });
        }
    }

    let first = state.shard.random() as usize % due.len().max(1);
    due.rotate_left(first);
    due
}

/// Compares a partition. Returns `false` if it has to be tried again later.
async fn try_compare(state: &Rc<ShardState>, at: PartitionRef) -> bool {
    let Some(replicas) = Replicas::of(state, at) else { return true };
    if !replicas.nodes.iter().all(|node| state.topics.leaders().is_live(*node)) {
        state.shard.yield_now().await;
        return false;
    }

    let outcome = Replicas { is_background: true, ..replicas }.compare(&Cell::new(0)).await;
    if let Some(reason) = &outcome.stop_reason {
        tracing::debug!(shard = state.index.0, ?at, %reason, "replicas were not compared");
    }
    outcome.stop_reason.is_none()
}
