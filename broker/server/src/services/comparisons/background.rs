//! The part of the scrub that compares replicas. Lives on every shard of a cluster.
//!
//! After a start, a shard compares all of its partitions, because its disk may have changed. Later rounds have only
//! the partitions that it leads. A round begins at a random partition, as that of the scrub does.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use ouzel_broker_core::{ClusterKey, Partition};
use ouzel_protocol::Offset;

use super::replicas::Replicas;
use crate::limits;
use crate::requests::partition_requests::PartitionRef;
use crate::shard::state::ShardState;

/// Longest pause before a partition is compared again, if it differs or could not be compared.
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
            due = round(&state, next_round.is_none());
            next_round = Some(state.shard.now() + limits::SCRUB_PAUSE);
            pause = first_pause;
        }
        let marked = state.partitions.differing.all(&state.store).into_values();
        let again: Vec<_> = marked.filter(|at| !due.contains(at)).collect();
        for at in again.into_iter().chain(std::mem::take(&mut due)) {
            if !is_compared(&state, at).await {
                due.push(at);
            }
        }
        pause = (2 * pause).min(RETRY_MAX);
    }
}

/// Returns the partitions of a round. Those that have never had a record are left out.
fn round(state: &ShardState, is_first: bool) -> Vec<PartitionRef> {
    let is_due = |partition: &Partition| {
        partition.set.is_some()
            && state.store.end_offset(partition.partition_id).is_ok_and(|end| end > Offset::ZERO)
            && (is_first || state.topics.resolve(partition).leader == Some(state.node))
    };
    let image = state.topics.image();
    let due = image.partitions().filter(|(_, _, partition)| is_due(partition));
    let mut due: Vec<_> =
        due.map(|(topic, partition, _)| PartitionRef { topic_id: topic.topic_id, partition }).collect();
    let first = state.shard.random() as usize % due.len().max(1);
    due.rotate_left(first);
    due
}

/// Compares a partition. Returns false if that must be repeated later.
async fn is_compared(state: &Rc<ShardState>, at: PartitionRef) -> bool {
    let Some(replicas) = Replicas::of(state, at) else { return true };
    if !replicas.nodes.iter().all(|node| state.topics.leaders().is_live(*node)) {
        state.shard.yield_now().await;
        return false;
    }
    let outcome = Replicas { is_background: true, ..replicas }.compare(&Cell::new(0)).await;
    if let Some(obstacle) = &outcome.obstacle {
        tracing::debug!(shard = state.index.0, ?at, %obstacle, "replicas were not compared");
    }
    outcome.obstacle.is_none()
}
