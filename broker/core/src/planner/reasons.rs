//! Explains planned moves to people. `traffic.rs` explains its own.

use std::collections::BTreeMap;

use ouzel_protocol::units::{counted, human_bytes};
use ouzel_protocol::{NodeId, TopicId};

use super::PlannedMove;
use super::usage::{Sizes, Usage};
use crate::balance::{Aspect, Load, only_in};
use crate::{Cause, MetadataImage, Topic};

/// A planned move with its reason and its cost.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names of the fields suffice")]
pub struct ExplainedMove {
    pub planned: PlannedMove,
    pub reason: String,
    /// `None` if no node has reported the size.
    pub copy_bytes: Option<u64>,
}

/// The loads by aspect: of each topic, and under `None` of the cluster.
type Counts = BTreeMap<Option<TopicId>, [Load; 2]>;

/// Adds the reason and the cost to each move. The figures are those before the first move.
pub(super) fn explain(image: &MetadataImage, usage: &Usage, moves: Vec<PlannedMove>) -> Vec<ExplainedMove> {
    let sizes = Sizes::new(image, usage);
    let counts = counts(image);
    let explain = |planned: PlannedMove| {
        let (topic, _, partition) = image.locate(planned.partition).expect("a move has a partition");
        let from = image.replicas(partition);
        let to = &planned.nodes;
        let reason = match planned.cause {
            Cause::Reassignment | Cause::RoundedReassignment => "a client requested this assignment".to_owned(),
            Cause::Factor => format!("the topic needs {}", counted(to.len(), "replica")),
            Cause::Drain => "one of its nodes is being drained".to_owned(),
            Cause::Racks => "the replicas can be spread over more racks".to_owned(),
            Cause::Cores { slot } => format!("partitions are spread unevenly over the shards; slot {slot} has fewer"),
            Cause::Balance => of_counts(&counts, topic, from, to),
            Cause::Disks => of_disks(usage, from, to),
        };
        ExplainedMove { reason, copy_bytes: sizes.of_move(partition, to), planned }
    };
    moves.into_iter().map(explain).collect()
}

fn counts(image: &MetadataImage) -> Counts {
    let mut counts = Counts::from([(None, Default::default())]);
    for (topic, _, partition) in image.partitions() {
        for scope in std::iter::once(Some(topic.topic_id)).chain((!topic.is_internal()).then_some(None)) {
            for (load, aspect) in counts.entry(scope).or_default().iter_mut().zip(Aspect::ALL) {
                load.shift(&[], aspect.of(image.replicas(partition)));
            }
        }
    }
    counts
}

fn of_counts(counts: &Counts, topic: &Topic, from: &[NodeId], to: &[NodeId]) -> String {
    let (aspect, noun, (giver, taker)) = match replaced(from, to) {
        Some(nodes) => (Aspect::Replicas, "replica", nodes),
        None => (Aspect::Leaders, "leader", (from[0], to[0])),
    };
    let of_topic = &counts[&Some(topic.topic_id)][aspect as usize];
    let of_cluster = &counts[&None][aspect as usize];
    format!(
        "node {giver} has {} in this topic and {} across all user topics; node {taker} has {} and {}",
        counted(of_topic.of(giver), noun),
        of_cluster.of(giver),
        of_topic.of(taker),
        of_cluster.of(taker),
    )
}

fn of_disks(usage: &Usage, from: &[NodeId], to: &[NodeId]) -> String {
    let (giver, taker) = replaced(from, to).expect("a swap for the disks changes a node");
    let [given, taken] = [giver, taker].map(|node| human_bytes(usage.disks[&node].stored_bytes));
    format!(
        "node {giver} stores {given} and node {taker} stores {taken}, so they swap a large partition for a small one"
    )
}

/// Returns the first node that loses its replica, and the first one that gets a replica.
fn replaced(from: &[NodeId], to: &[NodeId]) -> Option<(NodeId, NodeId)> {
    only_in(from, to).zip(only_in(to, from)).next()
}
