//! The choice of shards for partitions, as a pure function of the image. The table from partition to shard is data that
//! shard 0 writes, never a hash of the number of cores. With another number of cores, every partition therefore still
//! has its shard.

use std::collections::{BTreeMap, BTreeSet};

use ouzel_protocol::{NodeId, PartitionId, SetId, ShardIndex, TopicId};

use super::record::{Placement, ShardMove};
use super::sets::Groups;
use super::{MetadataImage, Topic};

/// Places `count` new partitions of a topic. First spreads the topic's own partitions, then those of the whole cluster.
///
/// The nodes in `down` get none. The caller has checked that another node has started.
pub(super) fn place(
    image: &MetadataImage,
    topic: Option<&Topic>,
    count: u32,
    down: &BTreeSet<NodeId>,
) -> Vec<Placement> {
    // For each shard: partitions of this topic, and partitions of all topics. The lowest node and shard wins a tie.
    let mut load: BTreeMap<(NodeId, ShardIndex), (usize, usize)> = image
        .nodes()
        .filter(|(node, _)| !down.contains(node))
        .flat_map(|(node, state)| (0..state.shards).map(move |shard| (node, ShardIndex(shard))))
        .map(|(node, shard)| ((node, shard), (0, image.partition_count_on(node, shard))))
        .collect();
    assert!(!load.is_empty(), "proposals without a node are refused before placement");
    for partition in topic.map_or(&[][..], |topic| &topic.partitions) {
        let Some(leader) = partition.leader else { continue };
        if let Some((of_topic, _)) = load.get_mut(&(leader, partition.shard)) {
            *of_topic += 1;
        }
    }
    let mut placements = Vec::with_capacity(count as usize);
    for partition_id in (image.next_partition_id().0..).map(PartitionId).take(count as usize) {
        let (place, counts) =
            load.iter_mut().min_by_key(|(place, counts)| (**counts, **place)).expect("there is a place");
        counts.0 += 1;
        counts.1 += 1;
        placements.push(Placement { partition_id, shard: place.1, leader: Some(place.0), set: None });
    }
    placements
}

/// Places partitions as [`place`] does, in the usable sets of `groups`. The caller has founded them.
pub(super) fn place_in_sets(
    image: &MetadataImage,
    topic: Option<&Topic>,
    count: u32,
    groups: &Groups<'_>,
) -> Vec<Placement> {
    let sets = groups.usable().into_iter();
    let mut load: BTreeMap<SetId, (usize, usize)> = sets.map(|id| (id, (0, image.set_size(id)))).collect();
    for set in topic.iter().flat_map(|topic| &topic.partitions).filter_map(|partition| partition.set) {
        load.entry(set).and_modify(|(of_topic, _)| *of_topic += 1);
    }
    // Some nodes are the preferred leader of more sets than others, so the load of the node counts first.
    let leader = |set: SetId| image.sets[set.0 as usize].nodes[0];
    let mut led: BTreeMap<NodeId, (usize, usize)> = BTreeMap::new();
    for (set, (of_topic, all)) in &load {
        let sum = led.entry(leader(*set)).or_default();
        *sum = (sum.0 + of_topic, sum.1 + all);
    }
    let place = |id| {
        let (node, sum) = led.iter_mut().min_by_key(|(node, sum)| (**sum, **node)).expect("there is a set");
        *sum = (sum.0 + 1, sum.1 + 1);
        let own = load.iter_mut().filter(|(set, _)| leader(**set) == *node);
        let (set, counts) = own.min_by_key(|(set, counts)| (**counts, **set)).expect("the node leads a set");
        *counts = (counts.0 + 1, counts.1 + 1);
        Placement { partition_id: PartitionId(id), shard: ShardIndex(0), leader: None, set: Some(*set) }
    };
    (image.next_partition_id().0..).take(count as usize).map(place).collect()
}

/// Returns the moves that spread the partitions of `node` evenly over `shards`, topic by topic. Returns none if the
/// number of shards has not changed. A move during a start costs nothing, because recovery has drained every journal to
/// segments (rule J7).
pub(super) fn rebalance(image: &MetadataImage, node: NodeId, shards: u16) -> Vec<ShardMove> {
    let Some(known) = image.node(node) else { return Vec::new() };
    if known.shards == shards {
        return Vec::new();
    }
    // Topics are ordered by id, so that equal images lead to the same moves on every node.
    let mut order: Vec<(TopicId, PartitionId, ShardIndex)> = Vec::with_capacity(image.partition_count());
    for (topic, _, partition) in image.partitions() {
        if partition.leader == Some(node) {
            order.push((topic.topic_id, partition.partition_id, partition.shard));
        }
    }
    let targets = (0..shards).map(ShardIndex).cycle();
    order
        .into_iter()
        .zip(targets)
        // A member of a cluster has opened its partitions already, where `MetadataImage::shard_on` says.
        .map(|(partition, target)| {
            (partition, if image.members().is_empty() { target } else { ShardIndex(partition.2.0 % shards) })
        })
        .filter(|((_, _, shard), target)| shard != target)
        .map(|((_, partition_id, _), shard)| ShardMove { partition_id, shard })
        .collect()
}
