//! The choice of shards for partitions, as a pure function of the image. The table from partition to shard is data that
//! shard 0 writes, never a hash of the number of cores. With another number of cores, every partition therefore still
//! has its shard.

use std::collections::{BTreeMap, BTreeSet};

use ouzel_protocol::{NodeId, PartitionId, SetId, ShardIndex, TopicId};

use super::internal::{OFFSETS_TOPIC, SCHEMAS_TOPIC, TRANSACTIONS_TOPIC};
use super::record::{Placement, ShardMove};
use super::sets::Groups;
use super::{MetadataImage, Pin, Topic};
use crate::balance::{Loads, Placer, ShardCounts};

/// Places `count` new partitions of a topic, with one replica each.
///
/// The nodes in `down` get none, nor do those that leave. The caller has checked that another node has started.
pub(super) fn place(
    image: &MetadataImage,
    topic: Option<&Topic>,
    count: u32,
    down: &BTreeSet<NodeId>,
) -> Vec<Placement> {
    let usable = image.nodes().filter(|(node, _)| !down.contains(node) && image.traits(*node).departure.is_none());
    let groups: Vec<_> = usable.map(|(node, _)| vec![node]).collect();
    let place = |(partition_id, (nodes, slot)): (_, (Vec<NodeId>, u16))| Placement {
        partition_id,
        shard: ShardIndex(slot),
        leader: Some(nodes[0]),
        set: None,
        pin: Pin::Unpinned,
    };
    (image.next_partition_id().0..).map(PartitionId).zip(choose(image, topic, count, &groups)).map(place).collect()
}

/// Places new partitions in the usable sets of `groups`. The caller has created them.
pub(super) fn place_in_sets(
    image: &MetadataImage,
    topic: Option<&Topic>,
    count: u32,
    groups: &Groups<'_>,
) -> Vec<Placement> {
    // The sets of one leader, group and slot differ in the leader's successor. The smallest one takes the partition.
    let mut alike = BTreeMap::<(Vec<NodeId>, u16), Vec<(usize, SetId)>>::new();
    for id in groups.usable() {
        let set = &image.sets[id.0 as usize];
        let mut nodes = set.nodes.clone();
        nodes[1..].sort_unstable();
        alike.entry((nodes, set.slot)).or_default().push((image.set_size(id), id));
    }
    let place = |(partition_id, assignment): (_, (Vec<NodeId>, u16))| {
        let (size, id) = alike.get_mut(&assignment).into_iter().flatten().min().expect("each node leads in each slot");
        *size += 1;
        Placement { partition_id, shard: ShardIndex(0), leader: None, set: Some(*id), pin: Pin::Unpinned }
    };
    let groups: Vec<_> = groups.groups.iter().cloned().collect();
    (image.next_partition_id().0..).map(PartitionId).zip(choose(image, topic, count, &groups)).map(place).collect()
}

/// Returns the slots of new partitions whose nodes a client has named.
pub(super) fn slots(image: &MetadataImage, topic: Option<&Topic>, replicas: &[Vec<NodeId>]) -> Vec<u16> {
    placer(image, topic, &image.shard_counts()).choose_slots(replicas)
}

/// Returns nodes and slot of each new partition. The other nodes of its group follow the leader, in their order.
fn choose(image: &MetadataImage, topic: Option<&Topic>, count: u32, groups: &[Vec<NodeId>]) -> Vec<(Vec<NodeId>, u16)> {
    let counts = image.shard_counts();
    let mut placer = placer(image, topic, &counts);
    let assignments = placer.choose_nodes(groups, count as usize);
    let slots = placer.choose_slots(&assignments);
    assignments.into_iter().zip(slots).collect()
}

/// Gathers the present loads. Reads only counters for the other topics, so their number costs nothing.
fn placer<'a>(image: &MetadataImage, topic: Option<&Topic>, counts: &'a ShardCounts) -> Placer<'a> {
    let mut of_topic = Loads::new(counts);
    for partition in topic.iter().flat_map(|topic| &topic.partitions) {
        of_topic.add(image.replicas(partition), image.slot(partition), 1);
    }

    let mut of_cluster = Loads::new(counts);
    image.sets().skip(1).for_each(|(id, set)| of_cluster.add(&set.nodes, set.slot, image.set_size(id)));
    for (node, state) in image.nodes() {
        for shard in 0..state.shards {
            of_cluster.add(&[node], shard, image.partition_count_on(node, ShardIndex(shard)));
        }
    }

    let internal =
        [OFFSETS_TOPIC, TRANSACTIONS_TOPIC, SCHEMAS_TOPIC].into_iter().filter_map(|name| image.topic_named(name));
    for partition in internal.flat_map(|topic| &topic.partitions) {
        of_cluster.remove(image.replicas(partition), image.slot(partition));
    }
    Placer { weights: image.staying_weights(), of_topic, of_cluster }
}

/// Returns the moves that spread the partitions of `node` evenly over `shards`, topic by topic. Returns none if the
/// number of shards has not changed. A move during a start costs nothing, because every start carries each partition's
/// tail into a new journal anyway, whichever shard owns it (rule J7).
pub(super) fn rebalance(image: &MetadataImage, node: NodeId, shards: u16) -> Vec<ShardMove> {
    let Some(known) = image.node(node) else { return Vec::new() };
    // In a cluster, only a move changes the slot of a partition.
    if known.shards == shards || !image.members().is_empty() {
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
        .filter(|((_, _, shard), target)| shard != target)
        .map(|((_, partition_id, _), shard)| ShardMove { partition_id, shard })
        .collect()
}
