//! Each flaw of a cluster spoils the verdict, on whichever node it is and whichever node is asked.

use ouzel_protocol::access::{QuotaEntity, QuotaKey, QuotaName};
use ouzel_protocol::holders::Holder;
use ouzel_protocol::native::DiskSpace;
use ouzel_protocol::peer::Reason;
use ouzel_protocol::{DirectoryId, FeatureLevel, Incarnation, MetadataVersion, ShardIndex, TopicId};

use super::*;
use crate::access::AccessChange;
use crate::{Command, Endpoint, ListenerProtocol, Registration};

const HEALTHY: &str = "all replicas are in sync";

/// The facts of a survey. Nodes have two shards. The topic `three` has three replicas, and `one` has one.
#[derive(Clone)]
struct Cluster {
    image: MetadataImage,
    linked: BTreeSet<NodeId>,
    heard: BTreeMap<SetId, SetStatus>,
    reports: BTreeMap<NodeId, NodeReport>,
}

impl Cluster {
    fn whole(count: u32) -> Self {
        Self::in_racks(&vec![None; count as usize])
    }

    fn in_racks(racks: &[Option<&str>]) -> Self {
        let mut image = MetadataImage::new();
        run(&mut image, Command::RaiseLevel { level: FeatureLevel::newest() });
        let linked: BTreeSet<_> = (0..racks.len() as u32).map(NodeId).collect();
        linked.iter().zip(racks).for_each(|(node, rack)| join(&mut image, *node, *rack));
        for (name, replication_factor) in [("three", 3), ("one", 1)] {
            if usize::from(replication_factor) > racks.len() {
                continue;
            }
            let topic_id = TopicId(u128::from(replication_factor) + 8);
            let name = name.to_owned();
            let configs = Vec::new();
            run(
                &mut image,
                Command::CreateTopic {
                    name,
                    topic_id,
                    partitions: 6,
                    replication_factor,
                    configs,
                    holder: Holder::UNKNOWN,
                },
            );
        }
        let statuses = image.sets().map(|(set, of_set)| {
            let leader = Some(of_set.nodes[0]);
            let in_sync = image.plan(set).voters.iter().map(|voter| voter.node()).collect();
            (set, SetStatus { set, term: 2, sequence: 1, leader, in_sync, lag_entries: 0, changed: Default::default() })
        });
        let heard: BTreeMap<_, _> = statuses.collect();
        let report = |node: &NodeId| {
            let led = heard.values().filter(|status| status.leader == Some(*node)).cloned().collect();
            (*node, NodeReport { version: image.version(), led, ..NodeReport::default() })
        };
        let reports = linked.iter().map(report).collect();
        Self { image, linked, heard, reports }
    }

    fn report(&mut self, node: NodeId) -> &mut NodeReport {
        self.reports.get_mut(&node).unwrap()
    }

    fn with(&self, node: NodeId, fault: Fault) -> Self {
        let mut changed = self.clone();
        changed.report(node).faults.push(fault);
        changed
    }

    /// Ends a node. The news of its replica sets stay as they were.
    fn without(&self, node: NodeId) -> Self {
        let mut changed = self.clone();
        changed.reports.remove(&node);
        changed.linked.remove(&node);
        changed.reports.values_mut().for_each(|report| report.faults.push(Fault::Unreachable((node, ShardIndex(0)))));
        changed
    }

    fn asked_at(&self, node: NodeId) -> Health {
        let Self { image, linked, heard, reports } = self;
        let health = judge(Survey { node, image, linked, heard, reports, node_warnings: &[], estimate: None });
        assert_eq!(format!("{health:?}").contains(HEALTHY), health.is_healthy(), "{health:?}");
        assert_eq!(health.summary.ends_with(HEALTHY), health.is_healthy(), "{health:?}");
        health
    }

    #[track_caller]
    fn assert_problem(&self, asked: NodeId, words: &str) {
        let problems = self.asked_at(asked).problems;
        assert!(problems.iter().any(|problem| problem.what.contains(words)), "no `{words}` in {problems:?}");
    }
}

fn join(image: &mut MetadataImage, node: NodeId, rack: Option<&str>) {
    let listener = "peer".to_owned();
    let host = Some(format!("h{node}"));
    let endpoints =
        vec![Endpoint { listener, protocol: ListenerProtocol::Peer, host, port: 9492, shard_ports: vec![9492, 9493] }];
    let registration = Registration { directory_id: DirectoryId(7), rack: rack.map(str::to_owned), endpoints };
    run(image, Command::RegisterNode { node, registration, replaces: None, may_lose: false });
    run(image, Command::NodeStarted { node, incarnation: Incarnation(1), shards: 2 });
}

fn run(image: &mut MetadataImage, command: Command) {
    image.prerequisite(&command, &BTreeSet::new()).iter().for_each(|record| image.apply(record).unwrap());
    image.apply(&image.propose(command).unwrap()).unwrap();
}

/// Calls `check` with whole clusters of several sizes, and with each pair of an asked node and any node.
fn for_all_pairs(check: impl Fn(&Cluster, NodeId, NodeId)) {
    for cluster in (3..=6).map(Cluster::whole) {
        for asked in &cluster.linked {
            cluster.linked.iter().for_each(|node| check(&cluster, *asked, *node));
        }
    }
}

#[test]
fn one_replica_little_space_and_a_differing_setting_are_named_but_leave_the_cluster_healthy() {
    for_all_pairs(|cluster, asked, node| {
        let mut cluster = cluster.with(node, Fault::SettingDiffers(Reason::from(&"num.partitions")));
        cluster.report(node).disk = Some(DiskSpace { free_bytes: 9, total_bytes: 100 });
        let health = cluster.asked_at(asked);
        let count = health.nodes.len();
        assert_eq!(health.summary, format!("{count} of {count} nodes are up, and {HEALTHY}"));
        assert_eq!(health.warnings.len(), 3);
        assert_eq!(health.warnings[2].what, "topics with one replica: one");
        assert_eq!(health.topics.iter().map(|topic| topic.state()).collect::<Vec<_>>(), ["one replica", "in sync"]);
    });
}

#[test]
fn a_nearly_full_table_of_the_metadata_is_named_once_and_leaves_the_cluster_healthy() {
    let mut cluster = Cluster::whole(3);
    for number in 0..7_000 {
        let entity = QuotaEntity { user: Some(QuotaName::Named(number.to_string())), ..QuotaEntity::default() };
        let change = AccessChange::SetQuotas {
            entity,
            rates: vec![(QuotaKey::ProducerByteRate, Some(1_000))],
            stored: Vec::new(),
        };
        run(&mut cluster.image, Command::AlterAccess { change });
    }
    let health = cluster.asked_at(NodeId(1));
    let warnings: Vec<_> = health.warnings.iter().map(|warning| &warning.what).collect();
    assert_eq!(warnings, ["topics with one replica: one", "the cluster uses 70 % of its limit for quotas"]);
    assert!(health.is_healthy());
}

#[test]
fn each_fault_of_any_node_is_a_problem() {
    for_all_pairs(|cluster, asked, node| {
        let partition = cluster.image.topic_named("three").unwrap().partitions[1].partition_id;
        let (set, _) = cluster.image.sets().skip(1).find(|(_, set)| set.nodes.contains(&node)).unwrap();
        let other = NodeId((node.0 + 1) % 3);
        for (fault, words) in [
            (Fault::Starting, format!("node {node} is still starting")),
            (Fault::Stopping, format!("node {node} is stopping")),
            (Fault::ShardSilent(ShardIndex(1)), format!("shard 1 on node {node} is not responding")),
            (Fault::MetadataBehind, format!("node {node} does not have the latest metadata")),
            (Fault::DiskFull, format!("the disk on node {node} is full")),
            (Fault::CertificateExpired, format!("a certificate on node {node} has expired")),
            (Fault::DiskHangs, format!("the disk on node {node} is hanging")),
            (Fault::DiskFails(Reason::from(&"EIO")), format!("the disk on node {node} is failing: EIO")),
            (
                Fault::Unreachable((other, ShardIndex(1))),
                format!("node {node} cannot reach node {other} at h{other}:9493"),
            ),
            (Fault::Unreachable((NodeId(9), ShardIndex(0))), format!("node {node} cannot reach node 9")),
            (Fault::ReplicaFailed(set), format!("node {node} has a replica that is out of service")),
            (Fault::ReplicaBehind(set), format!("node {node} is behind in 1 replica set")),
            (Fault::Damaged(partition), "damaged partitions: three (1 of 6)".to_owned()),
            (Fault::Differs(partition), "differing partitions: three (1 of 6)".to_owned()),
            (Fault::NodesDue(7), "of 7 nodes have joined".to_owned()),
        ] {
            cluster.with(node, fault).assert_problem(asked, &words);
        }
    });
}

#[test]
fn old_news_of_a_whole_cluster_prove_nothing() {
    for_all_pairs(|cluster, asked, node| {
        let mut frozen = cluster.clone();
        frozen.reports.remove(&node);
        frozen.assert_problem(asked, &format!("node {node} is not responding"));

        let mut resigned = cluster.clone();
        resigned.report(node).led.clear();
        resigned.assert_problem(asked, "replica sets without a leader");

        let mut ahead = cluster.clone();
        ahead.report(node).version = MetadataVersion(cluster.image.version().0 + 1);
        ahead.assert_problem(asked, &format!("node {asked} does not have the latest metadata"));

        let mut lagging = cluster.clone();
        let behind = lagging.report(node).led.last_mut().unwrap().in_sync.pop().unwrap();
        lagging.assert_problem(asked, &format!("node {behind} is behind"));
    });
}

#[test]
fn the_leader_of_the_newest_term_describes_a_set() {
    for successor in [0, 2].map(NodeId) {
        let mut cluster = Cluster::whole(3);
        let old = cluster.report(NodeId(1)).led[0].clone();
        let in_sync = vec![NodeId(0), NodeId(2)];
        cluster.report(successor).led.push(SetStatus { term: 3, leader: Some(successor), in_sync, ..old });
        cluster.assert_problem(NodeId(1), "node 1 is behind");
    }
}

#[test]
fn a_node_that_is_down_is_one_problem_and_the_topics_are_named() {
    let health = Cluster::whole(3).without(NodeId(2)).asked_at(NodeId(0));
    assert_eq!(health.summary, "unhealthy: 2 of 3 nodes are up; partitions: 6 under-replicated, 4 leaderless");
    let problems: Vec<_> = health.problems.iter().map(|problem| &problem.what).take(3).collect();
    let under = "under-replicated partitions: three (6 of 6)";
    assert_eq!(problems, ["node 2 is down", under, "leaderless partitions: one (2 of 6), three (2 of 6)"]);
    assert!(health.problems[0].advice.contains("h2:9492"));
}

#[test]
fn a_cut_link_is_told_from_a_node_that_is_down() {
    let mut cluster = Cluster::whole(3).without(NodeId(2));
    cluster.report(NodeId(1)).faults.clear();
    assert_eq!(cluster.asked_at(NodeId(0)).nodes[2].state, "unreachable");
    cluster.assert_problem(NodeId(0), "node 0 cannot reach node 2 at h2:9492");
}

#[test]
fn a_long_list_is_cut() {
    assert_eq!(named(0..12).unwrap(), "0, 1, 2, 3, 4, 5, 6, 7, 8, 9 and 2 more");
}

#[test]
fn a_rack_with_most_replicas_and_a_cluster_of_two_nodes_get_a_warning() {
    const CROWDED: &str = "rack a holds a majority of the replicas of partitions in: three";
    const PAIR: &str = "cannot survive the loss of either";
    for (racks, expected) in [("aab", &[CROWDED][..]), ("abc", &[]), ("aabc", &[]), ("aaa", &[]), ("ab", &[PAIR])] {
        let names: Vec<_> = (0..racks.len()).map(|node| Some(&racks[node..=node])).collect();
        let health = Cluster::in_racks(&names).asked_at(NodeId(0));
        let is_shown = |words: &&str| health.warnings.iter().any(|warning| warning.what.contains(words));
        assert_eq!(Vec::from_iter([CROWDED, PAIR].into_iter().filter(is_shown)), expected, "{racks}");
        assert!(health.is_healthy());
    }
}
