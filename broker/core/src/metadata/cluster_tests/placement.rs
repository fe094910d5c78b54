//! New partitions while nodes are down, have other shards, or have not joined yet.

use super::*;

fn grow(id: u32, partitions: u32) -> Command {
    Command::AlterTopic { name: format!("t{id}"), partitions: Some(partitions), configs: Vec::new() }
}

/// Returns the partitions whose ids are at least `first`.
fn added(image: &MetadataImage, first: PartitionId) -> Vec<&Partition> {
    image.partitions().map(|(.., partition)| partition).filter(|partition| partition.partition_id >= first).collect()
}

#[test]
fn new_partitions_have_as_many_replicas_up_as_possible_whichever_nodes_are_down() {
    for (nodes, factor) in [(3, 1), (3, 3), (4, 3), (5, 1), (5, 3), (5, 5), (6, 3), (6, 5)] {
        // The last nodes join after the first topic.
        let mut before = cluster(u32::from(factor).max(3));
        run(&mut before, create(0, 1, factor));
        (before.members().len() as u32..nodes).for_each(|node| join(&mut before, node, None));
        for mask in (0..1u32 << nodes).filter(|mask| mask.count_ones() <= 2) {
            let down: BTreeSet<_> = (0..nodes).filter(|node| mask >> node & 1 == 1).map(NodeId).collect();
            let possible = usize::from(factor).min(nodes as usize - down.len());
            for command in [create(1, 12, factor), grow(0, 13)] {
                let mut image = before.clone();
                run_without(&mut image, command, &down);
                for partition in added(&image, before.next_partition_id()) {
                    let up = image.replicas(partition).iter().filter(|node| !down.contains(node));
                    assert_eq!(up.count(), possible, "{factor} of {nodes} without {down:?}");
                }
                assert_eq!(image.prerequisite(&create(2, 1, factor), &down), None, "sets are founded once");
            }
        }
    }
}

#[test]
fn a_rack_that_is_down_keeps_its_replicas_unless_they_would_be_the_majority() {
    for (racks, down, racks_used, up) in
        [("aabbcc", &[4, 5][..], 3, 2), ("aaabc", &[3, 4], 2, 2), ("aabbcc", &[5], 3, 3)]
    {
        let mut image = MetadataImage::new();
        (0..racks.len()).for_each(|node| join(&mut image, node as u32, Some(&racks[node..=node])));
        let down: BTreeSet<_> = down.iter().copied().map(NodeId).collect();
        run_without(&mut image, create(1, 12, 3), &down);
        for nodes in image.partitions().map(|(.., partition)| image.replicas(partition)) {
            let used: BTreeSet<_> = nodes.iter().map(|node| racks.as_bytes()[node.0 as usize]).collect();
            assert_eq!((used.len(), nodes.iter().filter(|node| !down.contains(node)).count()), (racks_used, up));
        }
    }
}

#[test]
fn new_partitions_use_every_shard_that_the_nodes_have_now() {
    let mut image = cluster(3);
    run(&mut image, create(0, 6, 3));
    for (name, command, expected) in [
        ("t1", create(1, 48, 3), &[12; 4][..]),
        ("t0", grow(0, 96), &[12; 8]),
        // The slots 0 and 2 share a shard on the other nodes.
        ("t2", create(2, 36, 3), &[10, 16, 10]),
    ] {
        let shards = expected.len() as u16;
        let Command::RegisterNode { node, mut registration, .. } = register(1, 7, None, None) else { unreachable!() };
        registration.endpoints[0].shard_ports = (0..shards).collect();
        run(&mut image, Command::RegisterNode { node, registration, replaces: None, may_lose: false });
        run(&mut image, command);
        let mut counts = vec![0; shards.into()];
        for partition in &image.topic_named(name).unwrap().partitions {
            counts[usize::from(image.shard_on(partition, node, shards).unwrap().0)] += 1;
        }
        assert_eq!(counts, expected);
    }
}

#[test]
fn a_topic_waits_for_the_nodes_that_its_replicas_need_if_they_are_due() {
    let offsets = internal::OFFSETS_TOPIC;
    // Nodes that have joined, nodes that are due, topic, requested factor, default factor, awaited nodes.
    for (joined, count, topic, requested, default, awaited) in [
        (1, 3, "t", 0, "auto", Some(3)),
        (2, 5, "t", 0, "auto", Some(3)),
        (3, 5, "t", 0, "auto", None),
        (1, 2, "t", 0, "auto", None),
        (1, 3, "t", 1, "auto", None),
        (2, 3, "t", 2, "auto", Some(3)),
        (2, 3, "t", 5, "auto", None),
        (4, 5, "t", 4, "auto", Some(5)),
        (1, 1, "t", 0, "3", Some(3)),
        (1, 3, "t", 0, "1", None),
        (1, 2, "t", 0, "2", Some(3)),
        (2, 2, "t", 0, "2", None),
        (2, 3, "t", 0, "2", Some(3)),
        (2, 2, offsets, 0, "3", None),
        (2, 3, offsets, 0, "1", Some(3)),
        (3, 3, offsets, 0, "5", None),
        (0, 1, offsets, 0, "3", None),
    ] {
        let mut image = cluster(joined);
        let mut settings = crate::ClusterSettings::default();
        settings.set("default.replication.factor", Some(default)).unwrap();
        image.set_node_settings(settings);
        let due = NodesDue { count, waits_for_all: false };
        assert_eq!(image.nodes_awaited(topic, requested, due), awaited, "{joined} of {count}: {topic} {requested}");
    }
    assert_eq!(cluster(4).nodes_awaited("t", 0, NodesDue { count: 5, waits_for_all: true }), Some(5));
}

#[test]
fn a_list_of_two_or_four_replicas_gets_one_more_node() {
    let ids = |nodes: &[u32]| nodes.iter().copied().map(NodeId).collect::<Vec<_>>();
    for (racks, named, present, down, added) in [
        ("aaaaa", &[1, 2][..], &[][..], &[][..], Some(3)),
        ("aaaaa", &[0, 4], &[], &[], Some(1)),
        ("aaaaa", &[1, 2], &[], &[3], Some(4)),
        ("aaaaa", &[1, 2], &[1, 3, 0], &[], Some(0)),
        ("ababc", &[0, 1], &[0, 1, 2], &[], Some(4)),
        ("aaaaa", &[4, 3, 1, 0], &[], &[2], Some(2)),
        ("aaaaa", &[0, 1, 2], &[], &[], None),
        ("aaaaa", &[0, 9], &[], &[], None),
        ("aa", &[0, 1], &[], &[], None),
    ] {
        let mut image = MetadataImage::new();
        (0..racks.len()).for_each(|node| join(&mut image, node as u32, Some(&racks[node..=node])));
        let mut nodes = ids(named);
        image.round_up_assignment(&mut nodes, &ids(present), &ids(down).into_iter().collect());
        assert_eq!(nodes, [ids(named), ids(added.as_slice())].concat());
    }
}
