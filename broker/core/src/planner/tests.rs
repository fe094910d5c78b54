//! Plans on clusters that grow and shrink. Each plan is carried out with the real records.

mod disasters;
mod traffic;

use ouzel_protocol::holders::Holder;
use ouzel_protocol::native::DiskSpace;
use ouzel_protocol::peer::{DiskUse, MoveProgress, NodeReport};
use ouzel_protocol::{DirectoryId, LeaderEpoch, Offset, TopicId};

use super::*;
use crate::unclean_election::{SurvivingReplica, UncleanElection};
use crate::{Decommission, Endpoint, ListenerProtocol, Record, Registration};

fn run(image: &mut MetadataImage, command: Command) {
    let down = BTreeSet::new();
    for record in image.prerequisite(&command, &down).into_iter().chain([image.propose(command).unwrap()]) {
        assert_eq!(Record::decode(&record.encode()).unwrap(), record);
        image.apply(&record).unwrap();
    }
    image.assert_invariants();
    assert_eq!(MetadataImage::decode_snapshot(&image.encode_snapshot()).unwrap(), *image);
}

fn join(image: &mut MetadataImage, node: u32, shards: u16, rack: Option<char>) {
    let (listener, protocol) = ("p".to_owned(), ListenerProtocol::Peer);
    let endpoints = vec![Endpoint { listener, protocol, host: None, port: 1, shard_ports: (0..shards).collect() }];
    let registration = Registration { directory_id: DirectoryId(1), rack: rack.map(String::from), endpoints };
    run(image, Command::RegisterNode { node: NodeId(node), registration, replaces: None, may_lose: false });
    run(image, Command::NodeStarted { node: NodeId(node), incarnation: image.next_incarnation(NodeId(node)), shards });
}

/// Returns a cluster of equal nodes, with topics of these sizes and the default factor.
fn cluster(nodes: u32, topics: &[u32]) -> MetadataImage {
    let mut image = MetadataImage::new();
    (0..nodes).for_each(|node| join(&mut image, node, 2, None));
    for (id, &partitions) in (1..).zip(topics) {
        let (name, topic_id, configs) = (format!("t{id}"), TopicId(id), Vec::new());
        run(
            &mut image,
            Command::CreateTopic {
                name,
                topic_id,
                partitions,
                replication_factor: 0,
                configs,
                holder: Holder::UNKNOWN,
            },
        );
    }
    image
}

/// Carries out the plan for the nodes and that for their slots, and checks that no other follows. Returns the number of
/// new replicas.
fn settle(image: &mut MetadataImage) -> usize {
    let next = |image: &MetadataImage| plan(image, &BTreeSet::new(), Some(DRIFT));
    let copied = carry_out(image, next(image));
    assert_eq!(carry_out(image, next(image)), 0, "other slots need no copies");
    assert_eq!(next(image), []);
    copied
}

/// Returns the number of new replicas.
fn carry_out(image: &mut MetadataImage, moves: Vec<PlannedMove>) -> usize {
    let is_new = |one: &PlannedMove, node| !image.replicas(image.locate(one.partition).unwrap().2).contains(node);
    let copied = moves.iter().map(|one| one.nodes.iter().filter(|node| is_new(one, node)).count()).sum();
    let partitions: Vec<_> = moves.iter().map(|one| one.partition).collect();
    commands(moves).into_iter().for_each(|command| run(image, command));
    assert_eq!(image.move_count(), partitions.len());
    run(image, Command::BeginMoves { seen: image.version(), partitions: partitions.clone() });
    run(image, Command::FreezeMoves { seen: image.version(), partitions: partitions.clone() });
    let epochs = partitions.into_iter().map(|id| (id, LeaderEpoch(0))).collect();
    run(image, Command::EndMoves { freeze: image.version(), epochs });
    assert_eq!(image.move_count(), 0);
    copied
}

/// Returns replicas and leaderships of each node that stays, in one topic or in all.
fn loads(image: &MetadataImage, name: Option<&str>) -> [Vec<usize>; 2] {
    let assignments = || image.partitions().filter(|(topic, ..)| name.is_none_or(|name| topic.name == name));
    [Aspect::Replicas, Aspect::Leaders].map(|aspect| {
        let count =
            |node| assignments().filter(|(.., partition)| aspect.of(image.replicas(partition)).contains(&node)).count();
        image.staying().map(count).collect()
    })
}

#[track_caller]
fn assert_even(image: &MetadataImage, name: Option<&str>) {
    for load in loads(image, name) {
        let mean = load.iter().sum::<usize>() as f64 / load.len() as f64;
        assert!(load.iter().all(|count| (*count as f64 - mean).abs() <= 0.1 * mean), "{name:?}: {load:?}");
    }
}

#[test]
fn new_topics_are_even_on_any_number_of_nodes() {
    for nodes in 3..=9 {
        let image = cluster(nodes, &[120]);
        assert_even(&image, None);
        assert_eq!(plan(&image, &BTreeSet::new(), Some(DRIFT)), []);
    }
}

#[test]
fn nodes_that_join_get_their_share_with_few_needless_replicas() {
    for topics in [&[120, 50][..], &[1; 150]] {
        for step in [1, 2, 4] {
            let mut image = cluster(3, topics);
            for first in (3..7).step_by(step) {
                (first..first + step as u32).for_each(|node| join(&mut image, node, 2, None));
                let copied = settle(&mut image);
                let needed: usize = loads(&image, None)[0][first as usize..].iter().sum();
                assert!(copied <= needed * 5 / 4, "{copied} copies for {needed}");
                assert_even(&image, None);
                assert_even(&image, (topics[0] > 1).then_some("t1"));
            }
        }
    }
}

#[test]
fn one_node_grows_to_three_replicas_unless_the_factor_was_named() {
    let mut image = cluster(1, &[30, 30]);
    run(&mut image, Command::SetFactor { name: "t2".to_owned(), factor: 1 });
    (1..3).for_each(|node| join(&mut image, node, 2, None));
    assert_eq!(plan(&image, &[NodeId(2)].into(), Some(DRIFT)), []);
    settle(&mut image);
    assert_eq!(loads(&image, Some("t1")), [[30; 3], [10; 3]]);
    assert_eq!(loads(&image, Some("t2")), [[10; 3], [10; 3]]);
    assert_eq!(image.topics().map(|topic| topic.replication_factor).collect::<Vec<_>>(), [3, 1]);
}

#[test]
fn a_drain_copies_each_partition_once_also_a_pinned_one_and_from_a_dead_node() {
    for nodes in 4..=7 {
        let mut image = cluster(nodes, &[120]);
        let (name, replicas) = ("pinned".to_owned(), vec![[2, 0, 1].map(NodeId).to_vec(); 3]);
        run(
            &mut image,
            Command::CreateAssigned {
                name,
                topic_id: TopicId(9),
                replicas,
                configs: Vec::new(),
                holder: Holder::UNKNOWN,
            },
        );
        let node = NodeId(2);
        let copies = image.copy_count(node);
        run(&mut image, Command::SetDecommission { node, departure: Some(Decommission::Removal) });
        assert_eq!(plan(&image, &[node].into(), None).len(), copies);
        assert!(settle(&mut image) <= copies * 5 / 4);
        assert_even(&image, Some("t1"));
        let sets = image.sets().filter(|(_, set)| set.nodes.contains(&node)).map(|(id, _)| id).collect();
        run(&mut image, Command::RetireSets { sets, term_max: 2 });
        let old = image.members()[&node].id;
        run(&mut image, Command::RemoveNode { node });
        join(&mut image, 2, 2, None);
        assert!(image.members()[&node].id > old);
    }
}

#[test]
fn copies_that_do_not_fit_go_to_a_node_with_room_unless_a_client_has_named_their_nodes() {
    // Three replicas of 100 bytes go to node 3. Moves leave 50 bytes of each disk free.
    for (cause, free_bytes, expected) in [
        (Cause::Drain, [400, 400], [3, 3, 3]),
        (Cause::Drain, [200, 400], [3, 4, 4]),
        (Cause::Drain, [40, 200], [4, 3, 3]),
        (Cause::Drain, [40, 140], [3, 3, 3]),
        (Cause::Reassignment, [40, 400], [3, 3, 3]),
    ] {
        let mut image = cluster(3, &[3]);
        (3..5).for_each(|node| join(&mut image, node, 2, None));
        let ids: Vec<_> = image.partitions().map(|(.., partition)| partition.partition_id).collect();
        let targets = ids.iter().map(|id| (*id, [0, 1, 3].map(NodeId).to_vec())).collect();
        run(&mut image, Command::QueueMoves { cause, targets });
        let copy = MoveProgress { total_bytes: 100, ..MoveProgress::default() };
        let copies = ids.iter().map(|id| ((*id, NodeId(3)), copy.clone())).collect();
        let report =
            |free_bytes| NodeReport { disk: Some(DiskSpace { free_bytes, total_bytes: 1_000 }), ..Default::default() };
        let reports = (3..).map(NodeId).zip(free_bytes.map(report)).collect();

        space::redirect(&image, &copies, &reports).into_iter().for_each(|command| run(&mut image, command));
        assert_eq!(Vec::from_iter(image.moves().map(|(_, moving)| moving.nodes[2].0)), expected, "{free_bytes:?}");
    }
}

#[test]
fn racks_come_before_shares_and_cores_weigh() {
    let mut image = cluster(0, &[]);
    (0..3).for_each(|node| join(&mut image, node, 2, Some('a')));
    let (name, topic_id, configs) = ("t".to_owned(), TopicId(1), Vec::new());
    run(
        &mut image,
        Command::CreateTopic {
            name,
            topic_id,
            partitions: 90,
            replication_factor: 3,
            configs,
            holder: Holder::UNKNOWN,
        },
    );
    join(&mut image, 3, 6, Some('b'));
    join(&mut image, 4, 6, Some('c'));
    settle(&mut image);
    let [copies, leaders] = loads(&image, None);
    assert_eq!(copies[3..], [90, 90]);
    assert!(leaders.iter().zip([10, 10, 10, 30, 30]).all(|(led, share)| led.abs_diff(share) <= 3), "{leaders:?}");
}

#[test]
fn old_topics_spread_over_added_cores_without_a_copy() {
    for (nodes, shards) in [(1, 8), (3, 3), (3, 16), (5, 8)] {
        let mut image = cluster(nodes, &[480, 1, 1]);
        (0..nodes).for_each(|node| join(&mut image, node, shards, None));
        assert_eq!(settle(&mut image), 0);
        let mut counts = BTreeMap::<_, usize>::new();
        for partition in &image.topic_named("t1").unwrap().partitions {
            for node in image.replicas(partition) {
                *counts.entry((node, image.shard_on(partition, *node, shards))).or_default() += 1;
            }
        }
        let mean = counts.values().sum::<usize>() as f64 / f64::from(nodes * u32::from(shards));
        assert!(counts.values().all(|count| (*count as f64 - mean).abs() <= 0.1 * mean), "{counts:?}");
    }
}

#[test]
fn large_partitions_swap_with_small_ones_until_the_disks_are_even() {
    let mut image = cluster(5, &[60]);
    (0..5).for_each(|node| run(&mut image, Command::SetDiskSize { node: NodeId(node), bytes: 1_000 }));
    let is_large = |partition: &crate::Partition| image.replicas(partition).contains(&NodeId(0));
    let size = |partition: &crate::Partition| if is_large(partition) { 20 } else { 1 };
    let sizes: Vec<_> = image.partitions().map(|(.., partition)| (partition.partition_id, size(partition))).collect();
    let uses = |image: &MetadataImage| {
        let of_node = |node| {
            let is_here = |(id, _): &(_, _)| image.replicas(image.locate(*id).unwrap().2).contains(&node);
            let largest: Vec<(_, u64)> = sizes.iter().copied().filter(is_here).collect();
            (node, DiskUse { stored_bytes: largest.iter().map(|(_, bytes)| bytes).sum(), largest })
        };
        image.staying().map(of_node).collect::<BTreeMap<_, _>>()
    };
    let before = loads(&image, None);
    let mut stays: BTreeSet<_> = image
        .partitions()
        .map(|(.., partition)| (partition.partition_id, image.replicas(partition).to_vec()))
        .collect();
    while let moves = disks::plan(&image, &uses(&image), DRIFT)
        && !moves.is_empty()
    {
        assert!(moves.iter().all(|one| stays.insert((one.partition, one.nodes.clone()))), "a partition returns");
        carry_out(&mut image, moves);
    }
    let stored: BTreeSet<_> = uses(&image).values().map(|used| used.stored_bytes).collect();
    assert!(stored.last().unwrap() - stored.first().unwrap() <= 100, "{stored:?}");
    assert_eq!(loads(&image, None), before);
}

#[test]
fn an_unclean_election_takes_the_longest_replica_and_the_planner_restores_the_others() {
    let mut image = cluster(5, &[30]);
    let down = BTreeSet::from([3, 4].map(NodeId));
    let is_lost = |nodes: &[NodeId]| down.iter().all(|node| nodes.contains(node));
    let lost = image.sets().skip(1).filter(|(_, set)| is_lost(&set.nodes));
    let assignments: BTreeSet<_> = lost.map(|(id, _)| crate::ReplicaAssignment::Set(id)).collect();
    let (.., first) = image.partitions().find(|(.., partition)| is_lost(image.replicas(partition))).unwrap();
    let id = first.partition_id;
    let copy = |end| SurvivingReplica { end: Offset(end), ..SurvivingReplica::default() };
    let ends = [(0, 5), (1, 9), (2, 7)].map(|(node, end)| ((id, NodeId(node)), copy(end))).into();
    let unclean_election = UncleanElection::plan(&image, &assignments, &ends, &[NodeId(0)]);
    assert_eq!((unclean_election.partitions[0].node, unclean_election.partitions[0].end), (NodeId(1), Some(Offset(9))));
    assert_eq!((unclean_election.partitions[1].node, unclean_election.partitions[1].end), (NodeId(0), None));

    let commands = unclean_election.commands(&image, 7);
    commands.iter().for_each(|command| run(&mut image, command.clone()));
    assert!(unclean_election.sets.iter().all(|set| image.is_retired(*set)));
    let moves = plan(&image, &down, None);
    assert_eq!(moves.len(), unclean_election.partitions.len());
    carry_out(&mut image, moves);
    assert!(!image.is_changed_by(&image.propose(commands[0].clone()).unwrap()), "a late command has no effect");
}
