//! Spreads partitions over the shards of their nodes, by giving them other slots. That copies no records, but pauses
//! each partition once. So it begins only if a shard is far from its share, as after a node has gained cores.

use ouzel_protocol::NodeId;

use super::PlannedMove;
use super::layout::Layout;
use crate::balance::{Scope, ShardCounts, ShardLoads};
use crate::{Cause, Partition, Topic};

/// Returns the moves to other slots. Each lowers the sum of the squared loads of the shards: within its topic, or over
/// all topics without raising that of its topic.
pub(super) fn plan(layout: &Layout<'_>) -> Vec<PlannedMove> {
    let image = layout.image;
    let mut topics: Vec<_> = image.topics().map(|topic| entries(layout, topic)).collect();
    let counts = image.shard_counts();
    let of_kind = |is_internal| loads(&counts, topics.iter().flatten().filter(|one| one.is_internal == is_internal));
    let mut of_cluster = of_kind(false);
    let mut of_internal = of_kind(true);
    let is_uneven = |topic: &Vec<Entry<'_>>| topic.len() > 1 && loads(&counts, topic).has_drifted(Scope::Topic);
    if !of_cluster.has_drifted(Scope::Cluster) && !topics.iter().any(is_uneven) {
        return Vec::new();
    }
    let mut has_moved = true;
    while std::mem::take(&mut has_moved) {
        for topic in &mut topics {
            let mut of_topic = loads(&counts, &*topic);
            for entry in topic {
                let of_all = if entry.is_internal { &mut of_internal } else { &mut of_cluster };
                has_moved |= of_topic.improve(of_all, entry.nodes, &mut entry.slot);
            }
        }
    }
    let changed = topics.into_iter().flatten().filter(|entry| entry.slot != layout.slot(entry.partition));
    let planned = |Entry { partition, nodes, slot, .. }| PlannedMove {
        partition: partition.partition_id,
        nodes: nodes.to_vec(),
        cause: Cause::Cores { slot },
    };
    changed.map(planned).collect()
}

/// Returns whether a topic needs no move for its own sake.
pub(super) fn is_even(layout: &Layout<'_>, topic: &Topic) -> bool {
    !loads(&layout.image.shard_counts(), &entries(layout, topic)).has_drifted(Scope::Topic)
}

/// One partition in the plan.
struct Entry<'a> {
    partition: &'a Partition,
    nodes: &'a [NodeId],
    slot: u16,
    is_internal: bool,
}

fn entries<'a>(layout: &'a Layout<'_>, topic: &'a Topic) -> Vec<Entry<'a>> {
    let is_internal = topic.is_internal();
    let entry =
        |partition| Entry { partition, nodes: layout.nodes(partition), slot: layout.slot(partition), is_internal };
    topic.partitions.iter().map(entry).collect()
}

fn loads<'a, 'c>(counts: &'c ShardCounts, entries: impl IntoIterator<Item = &'a Entry<'a>>) -> ShardLoads<'c> {
    let mut loads = ShardLoads::new(counts);
    entries.into_iter().for_each(|entry| loads.add(entry.nodes, entry.slot, 1));
    loads
}
