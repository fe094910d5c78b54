//! Tests the memory limits for groups, members and topics: what is rejected at the limit, how that shows up in metrics
//! and logs, and that a node still starts if it has stored more than its limits now allow.

use std::net::SocketAddr;
use std::path::Path;
use std::time::{Duration, Instant};

use ouzel_broker::{BrokerConfig, RunningBroker};
use ouzel_broker_core::ClusterKey;
use ouzel_broker_core::tables::Table;
use ouzel_protocol::kafka::{
    CreatableTopic, CreateTopicsRequest, CreateTopicsResponse, DeleteGroupsRequest, DeleteTopicsRequest,
    FindCoordinatorRequest, JoinGroupRequest, JoinGroupResponse, JoinProtocol, KafkaError, ListGroupsRequest,
    ListGroupsResponse, OffsetCommitPartition, OffsetCommitRequest, OffsetCommitResponse, OffsetCommitTopic,
};
use strum::VariantArray;

use crate::support::http::{self, Metrics};
use crate::support::kafka::KafkaClient;
use crate::support::{config, directory, log, try_start};

const MIB: u64 = 1024 * 1024;
const PARTITIONS: i32 = 100;

/// A broker with a client.
struct Node {
    broker: RunningBroker,
    client: KafkaClient,
}

impl Node {
    fn start(data_dir: &Path, shards: u16, memory_mib: u64) -> Self {
        let mut config = BrokerConfig { memory_bytes_max: memory_mib * MIB, ..config(data_dir, shards) };
        config.kafka = Some(SocketAddr::from(([127, 0, 0, 1], 0)));
        config.cluster_settings.set_number(ClusterKey::RebalanceDelayMs, 0);
        let broker = try_start(config).expect("the broker starts");
        let mut client = KafkaClient::connect(&broker);
        client.ask(2, &FindCoordinatorRequest { key: "g", ..Default::default() });
        Self { broker, client }
    }

    fn admin(&self) -> SocketAddr {
        self.broker.addresses().admin.expect("it has an admin server")
    }

    fn metric(&self, name: &str, kind: &str) -> u64 {
        Metrics::scrape(self.admin()).sum(name, &[("kind", kind)]).expect("the metric exists") as u64
    }

    fn create(&mut self, name: &str, num_partitions: i32, validate_only: bool) -> (KafkaError, String) {
        let topic = CreatableTopic { name, num_partitions, replication_factor: 1, ..Default::default() };
        let request = CreateTopicsRequest { topics: [topic].into(), validate_only, ..Default::default() };
        let response = self.client.ask(4, &request);
        let topic = response.decode::<CreateTopicsResponse<'_>>().topics.iter().next().expect("one topic");
        (topic.error_code, topic.error_message.unwrap_or_default().to_owned())
    }

    /// Commits the longest text to every partition. Returns the error of the last one.
    fn commit(&mut self, group_id: &str) -> KafkaError {
        self.commit_to(group_id, PARTITIONS, &"x".repeat(4_096))
    }

    fn commit_to(&mut self, group_id: &str, partition_count: i32, note: &str) -> KafkaError {
        let committed_metadata = Some(note);
        let partition =
            |partition_index| OffsetCommitPartition { partition_index, committed_metadata, ..Default::default() };
        let partitions = (0..partition_count).map(partition).collect();
        let topics = [OffsetCommitTopic { name: "orders", partitions, ..Default::default() }].into();
        let request = OffsetCommitRequest { group_id, generation_id_or_member_epoch: -1, topics, ..Default::default() };
        let response = self.client.ask(8, &request);
        let topic = response.decode::<OffsetCommitResponse<'_>>().topics.iter().next().expect("one topic");
        topic.partitions.iter().last().expect("some partitions").error_code
    }

    fn join(&mut self, group_id: &str, metadata: &[u8]) -> KafkaError {
        let request = JoinGroupRequest {
            group_id,
            session_timeout_ms: 600_000,
            rebalance_timeout_ms: 600_000,
            protocol_type: "consumer",
            protocols: [JoinProtocol { name: "range", metadata }].into(),
            ..Default::default()
        };
        self.client.ask(3, &request).decode::<JoinGroupResponse<'_>>().error_code
    }

    /// Returns the number of groups, once all are loaded.
    fn group_count(&mut self) -> usize {
        let deadline = Instant::now() + Duration::from_secs(60);
        loop {
            let response = self.client.ask(2, &ListGroupsRequest::default());
            let listed = response.decode::<ListGroupsResponse<'_>>();
            if listed.error_code == KafkaError::NONE {
                return listed.groups.len();
            }
            assert!(Instant::now() < deadline, "{:?}", listed.error_code);
        }
    }
}

#[test]
fn groups_beyond_the_limit_are_refused_and_a_smaller_node_serves_the_stored_ones() {
    log::keep();
    let dir = directory();
    let mut node = Node::start(dir.path(), 2, 32);
    assert_eq!(node.create("orders", PARTITIONS, false).0, KafkaError::NONE);
    assert_eq!(node.group_count(), 0);
    let refused = (0..100).find(|number| node.commit(&format!("g{number}")) != KafkaError::NONE).expect("a limit");
    assert_eq!(node.commit("late"), KafkaError::POLICY_VIOLATION);
    assert_eq!(node.commit("g0"), KafkaError::NONE);
    let used_bytes = node.metric("ouzel_state_memory_bytes", "groups");
    assert!((5 * MIB..=6 * MIB + 4_096).contains(&used_bytes), "{used_bytes} bytes in {refused} groups");
    assert_eq!(node.metric("ouzel_state_memory_limit_bytes", "groups"), 8 * MIB);
    assert_eq!(node.metric("ouzel_state_refusals_total", "groups"), 2);
    assert!(log::lines_with("no memory left for more groups").iter().any(|line| line.contains("memory.bytes.max")));
    let count = node.group_count();
    node.broker.stop().expect("a clean stop");

    let mut node = Node::start(dir.path(), 1, 16);
    assert_eq!(node.group_count(), count);
    assert_eq!(node.metric("ouzel_state_memory_bytes", "groups"), used_bytes, "a load counts the same");
    assert_eq!(node.commit("g0"), KafkaError::NONE);
    assert_eq!(node.join("g0", b""), KafkaError::NONE);
    assert_eq!(node.commit("later"), KafkaError::POLICY_VIOLATION);
    let names: Vec<String> = (1..refused).map(|number| format!("g{number}")).collect();
    node.client.ask(1, &DeleteGroupsRequest { groups_names: names.iter().map(String::as_str).collect() });
    assert_eq!(node.commit("later"), KafkaError::NONE);
    node.broker.stop().expect("a clean stop");
}

#[test]
fn a_group_whose_tombstones_exceed_the_largest_batch_can_be_deleted() {
    let dir = directory();
    let mut node = Node::start(dir.path(), 1, 64);
    assert_eq!(node.create("orders", 5_000, false).0, KafkaError::NONE);
    assert_eq!(node.group_count(), 0);
    let group_id = "g".repeat(1_024);
    assert_eq!(node.commit_to(&group_id, 5_000, ""), KafkaError::NONE);
    node.client.ask(1, &DeleteGroupsRequest { groups_names: [group_id.as_str()].into() });
    node.broker.stop().expect("a clean stop");
    let mut node = Node::start(dir.path(), 1, 64);
    assert_eq!(node.group_count(), 0);
    node.broker.stop().expect("a clean stop");
}

#[test]
fn the_limit_for_members_is_that_of_the_node_and_not_of_a_shard() {
    let dir = directory();
    let mut node = Node::start(dir.path(), 4, 64);
    assert_eq!(node.group_count(), 0);
    let metadata = vec![0; 3 * MIB as usize];
    assert_eq!(node.join("large", &metadata), KafkaError::NONE, "more than a shard's share of 2 MiB");
    assert_eq!(node.join("other", &metadata), KafkaError::GROUP_MAX_SIZE_REACHED);
    assert_eq!(node.join("small", b""), KafkaError::NONE);
    assert_eq!(node.metric("ouzel_state_refusals_total", "members"), 1);
    node.broker.stop().expect("a clean stop");
}

#[test]
fn partitions_beyond_the_limit_are_refused_until_a_topic_is_deleted() {
    let dir = directory();
    let mut node = Node::start(dir.path(), 1, 16);
    assert_eq!(node.create("first", 4_000, false).0, KafkaError::NONE);
    assert!(node.metric("ouzel_state_memory_bytes", "topics") > 4_000 * 1024);
    for validate_only in [true, false] {
        let (error, message) = node.create("second", 100, validate_only);
        assert_eq!(error, KafkaError::POLICY_VIOLATION);
        assert!(message.contains("raise memory.bytes.max"), "{message}");
    }
    assert_eq!(node.metric("ouzel_state_refusals_total", "topics"), 1);
    node.client.ask(4, &DeleteTopicsRequest { topic_names: ["first"].into(), ..Default::default() });
    assert_eq!(node.create("second", 100, false).0, KafkaError::NONE);
    node.broker.stop().expect("a clean stop");
}

#[test]
fn an_unknown_group_is_not_found_before_its_coordinator_was_used() {
    let dir = directory();
    let node = Node::start(dir.path(), 2, 32);
    assert_eq!(http::get(node.admin(), "/api/v1/groups/nobody").status, 404);
    node.broker.stop().expect("a clean stop");
}

#[test]
fn a_single_node_warns_of_a_table_before_its_first_refusal() {
    let dir = directory();
    let mut node = Node::start(dir.path(), 2, 32);
    assert_eq!(node.create("orders", PARTITIONS, false).0, KafkaError::NONE);
    assert_eq!(node.group_count(), 0);
    let mut names = (0..100).map(|number| format!("g{number}"));
    while http::node_warnings(node.admin()).is_empty() {
        assert_eq!(node.commit(&names.next().expect("a warning")), KafkaError::NONE);
    }
    let warnings = http::node_warnings(node.admin());
    assert!(
        matches!(&warnings[..], [only] if only.contains("uses 7") && only.contains("group_memory, and Address:127.0.0.1 holds")),
        "{warnings:?}"
    );

    assert!(names.any(|name| node.commit(&name) != KafkaError::NONE));
    let metrics = Metrics::scrape(node.admin());
    let metric = |name, table: Table| metrics.sum(name, &[("table", table.name())]).expect(name) as u64;
    assert_eq!(metric("ouzel_table_refusals_total", Table::GroupMemory), 1);
    assert_eq!(metric("ouzel_table_limit", Table::GroupMemory), 6 * MIB);
    assert_eq!(metric("ouzel_table_used", Table::Partitions), 150);
    assert!(Table::VARIANTS.iter().all(|table| metric("ouzel_table_limit", *table) > 0));
    node.broker.stop().expect("a clean stop");
}
