//! The metadata of a cluster: members, the placement of replica sets, and their bytes.

mod batch_limits;
mod declared;
mod placement;
mod settings;

use std::collections::BTreeSet;

use ouzel_protocol::native::{Field, Reader};
use ouzel_protocol::{DirectoryId, ReplicaId};

use super::*;
use crate::{Endpoint, ListenerProtocol, MetadataError};

/// The registration of `register(_, 7, Some("a"), _)`.
const REGISTRATION: &str =
    "07000000000000000000000000000000 01 010061 01000000 010070 03 01 010068 0900 02000000 0900 0a00";

fn register(node: u32, directory: u128, rack: Option<&str>, replaces: Option<ReplicaId>) -> Command {
    let listener = "p".to_owned();
    let host = Some("h".to_owned());
    let endpoints =
        vec![Endpoint { listener, protocol: ListenerProtocol::Peer, host, port: 9, shard_ports: vec![9, 10] }];
    let registration = Registration { directory_id: DirectoryId(directory), rack: rack.map(str::to_owned), endpoints };
    Command::RegisterNode { node: NodeId(node), registration, replaces, may_lose: false }
}

fn create(id: u32, partitions: u32, replication_factor: u16) -> Command {
    let name = format!("t{id}");
    let topic_id = TopicId(u128::from(id) + 2);
    Command::CreateTopic {
        name,
        topic_id,
        partitions,
        replication_factor,
        configs: Vec::new(),
        holder: Holder::UNKNOWN,
    }
}

/// Carries a command out. The command, its records and the new image must survive their encodings.
fn run(image: &mut MetadataImage, command: Command) {
    run_without(image, command, &BTreeSet::new());
}

fn run_without(image: &mut MetadataImage, command: Command, down: &BTreeSet<NodeId>) {
    assert_eq!(Reader::new("command", &encode(&command)).read::<Command>("kind").unwrap(), command);
    for record in image.prerequisite(&command, down).into_iter().chain([image.propose_without(command, down).unwrap()])
    {
        assert_eq!(Record::decode(&record.encode()).unwrap(), record);
        image.apply(&record).unwrap();
    }
    image.assert_invariants();
    assert_eq!(MetadataImage::decode_snapshot(&image.encode_snapshot()).unwrap(), *image);
}

fn join(image: &mut MetadataImage, node: u32, rack: Option<&str>) {
    run(image, register(node, 7, rack, None));
    run(image, Command::NodeStarted { node: NodeId(node), incarnation: Incarnation(1), shards: 2 });
}

fn cluster(nodes: u32) -> MetadataImage {
    let mut image = MetadataImage::new();
    (0..nodes).for_each(|node| join(&mut image, node, None));
    image
}

fn encode(field: &impl Field) -> Vec<u8> {
    let mut bytes = Vec::new();
    field.write(&mut bytes);
    bytes
}

#[track_caller]
fn assert_golden(bytes: &[u8], golden: &str) {
    assert_eq!(bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>(), golden.replace(' ', ""));
}

#[track_caller]
fn assert_few_partners(image: &MetadataImage) {
    let usable = Groups::of(image, 3, &BTreeSet::new()).usable();
    for node in image.members().keys() {
        let own = usable.iter().map(|id| image.set(*id).unwrap()).filter(|set| set.nodes.contains(node));
        let partners: BTreeSet<_> = own.flat_map(|set| &set.nodes).filter(|other| *other != node).collect();
        assert!((2..=4).contains(&partners.len()), "node {node} of {} has {partners:?}", image.members().len());
    }
}

#[test]
fn the_bytes_of_members_and_sets_are_the_golden_ones() {
    let mut image = MetadataImage::new();
    let command = register(3, 7, Some("a"), None);
    let member = format!("0300000001000000 {REGISTRATION}");
    let sets = "01000000 01000000 03000000 0000 01000000 0300000001000000";
    assert_golden(&encode(&command), &format!("0a 03000000 {REGISTRATION} 00 00"));
    assert_golden(&image.propose(command.clone()).unwrap().encode(), &format!("0200 09 {member}"));
    run(&mut image, command);
    assert_golden(&Record::SetsCreated { sets: image.sets.to_vec() }.encode(), &format!("0200 0a {sets}"));
    let before_members = "00".repeat(34);
    let after_sets = "00".repeat(57);
    assert_golden(
        &image.encode_snapshot(),
        &format!("0900 0c00 0100000000000000 {before_members} 01000000 {member} {sets} {after_sets}"),
    );
    let created = cluster(3).propose(create(1, 1, 3)).unwrap().encode();
    assert_golden(&created[created.len() - 20..], "0000000000000000 0000 00 01 01000000 00 0000 00");
}

#[test]
fn every_command_works_in_a_cluster_and_survives_its_encodings() {
    let mut image = cluster(5);
    let setting = |key: &str| vec![(key.to_owned(), Some("1000".to_owned()))];
    for command in [
        create(1, 2, 0),
        create(2, 2, 5),
        create(3, 2, 1),
        Command::AlterTopic { name: "t1".to_owned(), partitions: Some(9), configs: setting("retention.ms") },
        Command::AlterCluster { configs: setting("log.retention.ms") },
        Command::NodeStarted { node: NodeId(0), incarnation: Incarnation(2), shards: 1 },
        Command::NameCluster { cluster_id: ClusterId::from_random(7) },
        Command::AllocateProducerIds { count: 5 },
        Command::DeleteTopic { name: "t2".to_owned() },
        Command::DeleteTopicById { topic_id: TopicId(5) },
    ] {
        run(&mut image, command);
    }
    let copies: Vec<_> = image.partitions().map(|(.., partition)| image.replicas(partition).len()).collect();
    assert_eq!(copies, [3; 9]);
}

#[test]
fn a_damaged_snapshot_of_a_cluster_never_yields_a_broken_image() {
    let mut image = cluster(3);
    run(&mut image, create(1, 2, 3));
    let configs = vec![("num.partitions".to_owned(), "6".to_owned())];
    run(&mut image, Command::FoundSettings { node: NodeId(0), configs });
    let bytes = image.encode_snapshot();
    for bit in 0..8 * bytes.len() {
        let mut damaged = bytes.clone();
        damaged[bit / 8] ^= 1 << (bit % 8);
        if let Ok(other) = MetadataImage::decode_snapshot(&damaged) {
            other.assert_invariants();
            assert!(other.sets().all(|(id, _)| !other.plan(id).voters.is_empty()));
            assert_ne!(other, image, "bit {bit} means nothing");
        }
    }
}

#[test]
fn another_data_directory_is_another_member_and_the_old_one_is_refused() {
    let mut image = cluster(3);
    let node = NodeId(1);
    run(&mut image, register(1, 7, Some("moved"), None));
    assert_eq!(image.members()[&node].id, ReplicaId::first(node));
    run(&mut image, register(1, 8, None, Some(ReplicaId::first(node))));
    assert_eq!(image.members()[&node].id, ReplicaId::first(node).next());
    assert_eq!(image.propose(register(1, 7, None, None)), Err(MetadataError::Replaced { node }));
}

#[test]
fn a_late_request_to_join_does_not_displace_its_successor() {
    let mut image = cluster(3);
    let node = NodeId(3);
    for (directory, replaces) in [(10, None), (20, Some(ReplicaId::first(node)))] {
        run(&mut image, register(3, directory, None, replaces));
        assert_eq!(image.propose(register(3, directory - 1, None, replaces)), Err(MetadataError::Replaced { node }));
        let retried = image.propose(register(3, directory, None, replaces)).unwrap();
        assert!(!image.is_changed_by(&retried));
    }
}

#[test]
fn one_three_or_five_nodes_vote_on_the_metadata() {
    for (nodes, voters) in (1..).zip([1, 1, 3, 3, 5, 5, 5]) {
        let image = cluster(nodes);
        let plan = image.plan(SetId::METADATA);
        assert_eq!((plan.voters.len(), plan.learners.len()), (voters, nodes as usize - voters));
    }
}

#[test]
fn the_replicas_of_a_set_are_in_different_racks() {
    for (racks, apart) in [("abcabcabc", 3), ("aabbcc", 3), ("aaaabc", 3), ("abcd", 3), ("aaabbb", 2)] {
        let mut image = MetadataImage::new();
        (0..racks.len()).for_each(|node| join(&mut image, node as u32, Some(&racks[node..=node])));
        run(&mut image, create(1, 1, 3));
        for (_, set) in image.sets().skip(1) {
            let used: BTreeSet<_> = set.nodes.iter().map(|node| racks.as_bytes()[node.0 as usize]).collect();
            assert_eq!(used.len(), apart, "{racks}: {set:?}");
        }
    }
}

#[test]
fn new_partitions_give_a_node_at_most_four_partners_also_if_nodes_join_one_by_one() {
    // The second stride gives the ids in no order.
    for (bootstrap_nodes, stride) in (3..=12).flat_map(|bootstrap_nodes| [(bootstrap_nodes, 1), (bootstrap_nodes, 7)]) {
        let mut image = MetadataImage::new();
        for count in 1..=16 {
            join(&mut image, count * stride % 17, None);
            if count >= bootstrap_nodes {
                run(&mut image, create(count, 1, 3));
                assert_few_partners(&image);
            }
        }
    }
}

#[test]
fn all_nodes_lead_equally_many_partitions() {
    for nodes in 3..=8 {
        let mut image = cluster(nodes);
        run(&mut image, create(0, 8 * nodes, 3));
        (1..=2 * nodes).for_each(|id| run(&mut image, create(id, 1, 3)));
        for node in image.members().keys() {
            let led = image.partitions().filter(|(.., partition)| image.replicas(partition)[0] == *node);
            assert_eq!(led.count(), 10, "node {node} of {nodes}");
        }
    }
}

#[test]
fn maintenance_survives_a_start_beside_a_drain() {
    let node = NodeId(1);
    let begin = Command::SetMaintenance { node, is_on: true };
    let mut image = cluster(3);
    run(&mut image, Command::SetDecommission { node, departure: Some(Decommission::Drain) });
    assert_eq!(encode(&image.traits(node)), [1, 1, 0, 0]);

    run(&mut image, begin);
    run(&mut image, Command::NodeStarted { node, incarnation: Incarnation(2), shards: 2 });
    assert_eq!(encode(&image.traits(node)), [1, 1, 1, 0]);
}
