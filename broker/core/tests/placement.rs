//! New partitions on clusters of any shape: the balancer has no move after their creation.

use std::collections::BTreeSet;

use ouzel_broker_core::planner::{self, Balancer, EVEN, PlannedMove};
use ouzel_broker_core::{Command, Endpoint, ListenerProtocol, MetadataImage, Registration};
use ouzel_protocol::holders::Holder;
use ouzel_protocol::{DirectoryId, Incarnation, NodeId, TopicId};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

#[derive(Default)]
struct Cluster {
    image: MetadataImage,
    balancer: Balancer,
}

impl Cluster {
    fn of_equal_nodes(nodes: u32, shards: u16) -> Self {
        let mut cluster = Self::default();
        (0..nodes).for_each(|node| cluster.join(node, shards, None));
        cluster
    }

    fn join(&mut self, node: u32, shards: u16, rack: Option<String>) {
        let node = NodeId(node);
        let protocol = ListenerProtocol::Peer;
        let shard_ports = (0..shards).collect();
        let endpoints = vec![Endpoint { listener: "p".to_owned(), protocol, host: None, port: 1, shard_ports }];
        let registration = Registration { directory_id: DirectoryId(1), rack, endpoints };
        self.run(Command::RegisterNode { node, registration, replaces: None, may_lose: false });
        self.run(Command::NodeStarted { node, incarnation: Incarnation(1), shards });
    }

    fn run(&mut self, command: Command) {
        let sets = self.image.prerequisite(&command, &BTreeSet::new());
        sets.iter().for_each(|record| self.image.apply(record).unwrap());
        self.image.apply(&self.image.propose(command).unwrap()).unwrap();
    }

    fn moves(&mut self) -> Vec<PlannedMove> {
        self.balancer.plan(&self.image, &BTreeSet::new(), true)
    }
}

fn create(id: u128, partitions: u32, replication_factor: u16) -> Command {
    let name = format!("t{id}");
    Command::CreateTopic {
        name,
        topic_id: TopicId(id),
        partitions,
        replication_factor,
        configs: Vec::new(),
        holder: Holder::UNKNOWN,
    }
}

fn create_on_first_nodes(id: u128, partitions: u32, factor: u16) -> Command {
    let replicas = vec![(0..factor.into()).map(NodeId).collect(); partitions as usize];
    Command::CreateAssigned {
        name: format!("t{id}"),
        topic_id: TopicId(id),
        replicas,
        configs: Vec::new(),
        holder: Holder::UNKNOWN,
    }
}

#[test]
fn a_balanced_cluster_has_no_move_after_any_creation() {
    for seed in 0..200 {
        let mut rng = SmallRng::seed_from_u64(seed);
        let mut cluster = Cluster::default();
        let nodes = rng.random_range(1..=8u16);
        let racks = rng.random_range(0..=4u32);
        let shards_min = rng.random_range(1..=4);
        let has_disks: bool = rng.random();
        for node in 0..u32::from(nodes) {
            let rack = (racks > 0).then(|| rng.random_range(0..racks).to_string());
            cluster.join(node, rng.random_range(shards_min..=4), rack);
            if has_disks {
                cluster.run(Command::SetDiskSize { node: NodeId(node), bytes: rng.random_range(20..100u64) << 30 });
            }
        }

        // The balancer first looks after a creation, so only the measure decides about the first topic.
        for id in 1..=8 {
            let count_max = [1, 6, 40][rng.random_range(0..3)];
            let count = rng.random_range(1..=count_max);
            let factor = (rng.random_range(1..=nodes.min(5)) - 1) | 1;
            let command = match cluster.image.topic(TopicId(rng.random_range(1..=16))) {
                Some(topic) => {
                    let partitions = Some(topic.partitions.len() as u32 + count);
                    Command::AlterTopic { name: topic.name.clone(), partitions, configs: Vec::new() }
                }
                None if rng.random_ratio(1, 8) => create_on_first_nodes(id, count, factor),
                None => create(id, count, factor),
            };
            cluster.run(command);
            assert_eq!(cluster.moves(), [], "seed {seed}, step {id}");
        }
    }
}

#[test]
fn equal_nodes_lead_equal_parts_of_a_new_topic_with_any_number_of_shards() {
    for (nodes, factor) in [(2, 1), (3, 1), (3, 3), (4, 3), (5, 1), (5, 3), (5, 5), (7, 3), (7, 5)] {
        for (shards, each) in [(1, 1), (2, 5), (4, 2), (16, 3)] {
            let mut cluster = Cluster::of_equal_nodes(nodes, shards);
            cluster.run(create(1, each * nodes, factor));
            let image = &cluster.image;
            for node in image.staying() {
                let led = image.partitions().filter(|(.., partition)| image.replicas(partition)[0] == node);
                assert_eq!(led.count(), each as usize, "{factor} of {nodes} nodes with {shards} shards");
            }
            assert_eq!(planner::plan(image, &BTreeSet::new(), Some(EVEN)), []);
        }
    }
}

#[test]
fn topics_with_one_partition_follow_the_weights() {
    let mut cluster = Cluster::of_equal_nodes(2, 2);
    cluster.join(2, 4, None);
    (1..=20).for_each(|id| cluster.run(create(id, 1, 1)));
    assert_eq!([0, 1, 2].map(|node| cluster.image.copy_count(NodeId(node))), [5, 5, 10]);
}

#[test]
fn internal_partitions_are_no_load_for_new_topics() {
    for nodes in [4, 5, 7] {
        let mut cluster = Cluster::of_equal_nodes(nodes, 2);
        cluster.run(Command::create_internal_topic("__consumer_offsets", TopicId(100)));
        cluster.run(Command::create_internal_topic("__transaction_state", TopicId(101)));
        (1..=nodes).for_each(|id| cluster.run(create(id.into(), 1, 3)));

        let image = &cluster.image;
        let of_users = image.partitions().filter(|(topic, ..)| !topic.is_internal());
        let assignments: Vec<_> = of_users.map(|(.., partition)| image.replicas(partition)).collect();
        for node in image.staying() {
            assert_eq!(assignments.iter().filter(|nodes| nodes.contains(&node)).count(), 3, "{assignments:?}");
            assert_eq!(assignments.iter().filter(|nodes| nodes[0] == node).count(), 1, "{assignments:?}");
        }
        assert_eq!(cluster.moves(), []);
    }
}

#[test]
fn other_changes_than_creations_begin_balancing_once_the_cluster_is_calm() {
    let changes: [fn(&mut Cluster); 4] = [
        |cluster| cluster.join(2, 1, None),
        |cluster| [1, 3, 5].into_iter().for_each(|id| cluster.run(Command::DeleteTopicById { topic_id: TopicId(id) })),
        |cluster| {
            cluster.run(Command::SetDiskSize { node: NodeId(0), bytes: 1 << 30 });
            cluster.run(Command::SetDiskSize { node: NodeId(1), bytes: 5 << 30 });
        },
        |cluster| {
            cluster.run(create_on_first_nodes(7, 4, 1));
            cluster.run(Command::SetFactor { name: "t7".to_owned(), factor: 1 });
        },
    ];
    for change in changes {
        let mut cluster = Cluster::of_equal_nodes(2, 1);
        (1..=6).for_each(|id| cluster.run(create(id, 1, 1)));
        assert_eq!(cluster.moves(), []);
        change(&mut cluster);
        assert_eq!(cluster.balancer.plan(&cluster.image, &BTreeSet::new(), false), []);
        assert_ne!(cluster.moves(), []);
    }
}
