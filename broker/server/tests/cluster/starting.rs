//! Tests how a cluster forms: the nodes must end up in a single cluster, use the bootstrap node's settings, and hold
//! back new topics until enough of them have joined. It also checks that new partitions avoid a node that is down.

use std::net::TcpStream;

use ouzel_broker::StartError;
use ouzel_broker_core::ClusterKey;
use ouzel_client::{NewTopic, TopicChange};
use ouzel_protocol::kafka::*;

use crate::nodes::{Nodes, until};
use crate::support::{self, http};
use crate::{connect, first, in_time};

/// Asks a node for a topic that it may create. Returns the error and the number of partitions.
fn first_use(nodes: &Nodes, node: usize, name: &str) -> (KafkaError, usize) {
    let topics = Some([MetadataRequestTopic { name: Some(name), ..Default::default() }].into());
    let request = MetadataRequest { topics, allow_auto_topic_creation: true, ..Default::default() };
    let response = nodes.kafka(node).ask(12, &request);
    let topic = first(&response.decode::<MetadataResponse<'_>>().topics);
    (topic.error_code, topic.partitions.len())
}

#[test]
fn a_node_that_knows_of_three_creates_no_topic_with_a_default_factor_before_they_have_joined() {
    let mut nodes = Nodes::unstarted([1; 3]);
    nodes.configs[0].cluster.join.clear();
    nodes.start(0);
    nodes.start(1);
    assert_eq!(first_use(&nodes, 1, "used"), (KafkaError::LEADER_NOT_AVAILABLE, 0));
    let admin = nodes.broker(1).addresses().admin.expect("an admin port");
    let refusal = http::own_page(admin, "POST", "/api/v1/topics", r#"{"topic": "console"}"#);
    assert!(refusal.json().to_string().contains("still forming"), "{}", refusal.json());

    let waiting = [("default", -1), ("named", 3)].map(|(name, replication_factor)| {
        let topic = CreatableTopic { name, num_partitions: -1, replication_factor, ..Default::default() };
        let mut kafka = nodes.kafka(1);
        kafka.send(7, &CreateTopicsRequest { topics: [topic].into(), ..Default::default() });
        kafka
    });
    nodes.start(2);
    for mut kafka in waiting {
        let response = kafka.receive(ApiKey::CreateTopics, 7);
        let created = first(&response.decode::<CreateTopicsResponse<'_>>().topics);
        assert_eq!((created.error_code, created.replication_factor), (KafkaError::NONE, 3));
    }
}

#[test]
fn two_nodes_have_coordinators_and_explain_why_they_reject_a_default_factor_of_two() {
    let mut nodes = Nodes::unstarted([1; 3]);
    nodes.configs[0].cluster.join.clear();
    nodes.configs[0].cluster_settings.set_number(ClusterKey::ReplicationFactor, 2);
    nodes.configs[1].cluster.join.truncate(2);
    nodes.start(0);
    nodes.start(1);

    let mut kafka = nodes.kafka(1);
    for key_type in [0, 1] {
        let find = FindCoordinatorRequest { key: "k", key_type, ..Default::default() };
        until("a coordinator", || {
            kafka.ask(3, &find).decode::<FindCoordinatorResponse<'_>>().error_code.is_none().then_some(())
        });
    }

    let topic = CreatableTopic { name: "t", num_partitions: -1, replication_factor: -1, ..Default::default() };
    let response = kafka.ask(7, &CreateTopicsRequest { topics: [topic].into(), ..Default::default() });
    let refused = first(&response.decode::<CreateTopicsResponse<'_>>().topics);
    assert_eq!(refused.error_code, KafkaError::INVALID_REPLICATION_FACTOR);
    assert!(refused.error_message.is_some_and(|message| message.contains("restarting either node")));
}

#[test]
fn one_cluster_forms_if_each_list_begins_with_its_own_node() {
    let mut nodes = Nodes::unstarted([1; 3]);
    (0..3).for_each(|node| nodes.configs[node].cluster.join.rotate_left(node));
    nodes.start_all();
}

#[test]
fn a_second_cluster_ends_when_a_member_of_the_first_one_returns() {
    let mut nodes = Nodes::new([1; 3]);
    (0..3).for_each(|node| nodes.kill(node));
    nodes.configs[0].data_dir.set_file_name("emptied");
    nodes.configs[0].cluster.join.clear();
    nodes.start(0);
    let kafka = support::kafka::address(nodes.broker(0));
    nodes.start(1);
    until("the second cluster takes no clients", || TcpStream::connect(kafka).err());
    nodes.kill(0);
    assert!(matches!(nodes.try_start(0), Err(StartError::Claimed(reason)) if reason.contains("--join")));
}

#[tokio::test(flavor = "multi_thread")]
async fn all_nodes_obey_the_settings_of_the_bootstrap_node_until_somebody_changes_them() {
    support::log::keep();
    let mut nodes = Nodes::unstarted([1, 2, 1]);
    nodes.configs[0].cluster_settings.set_number(ClusterKey::Partitions, 4);
    nodes.configs[1].cluster_settings.set_number(ClusterKey::AutoCreate, 0);
    nodes.start_all();
    assert_eq!(until("a topic", || Some(first_use(&nodes, 1, "a").1).filter(|count| *count > 0)), 4);
    let admin = connect(&nodes, 1).await.admin();
    let differing = "auto.create.topics.enable=false on this node has no effect";
    assert!(!support::log::lines_with(differing).is_empty());
    let resource = DescribeConfigsResource {
        resource_type: resource_type::BROKER,
        resource_name: "1",
        configuration_keys: Some(["auto.create.topics.enable"].into()),
    };
    let request =
        DescribeConfigsRequest { resources: [resource].into(), include_synonyms: true, include_documentation: true };
    let response = nodes.kafka(1).ask(4, &request);
    let config = first(&first(&response.decode::<DescribeConfigsResponse<'_>>().results).configs);
    let values: Vec<_> = config.synonyms.iter().map(|synonym| (synonym.value, synonym.source)).collect();
    assert_eq!(
        values[..2],
        [(Some("true"), config_source::BROKER_DEFAULT), (Some("false"), config_source::STATIC_BROKER)]
    );
    assert!(config.documentation.is_some_and(|text| text.contains(differing)));
    let settings = in_time(admin.cluster_settings()).await;
    assert!(settings.iter().any(|setting| setting.key == "num.partitions" && setting.value == "4"), "{settings:?}");

    let changes = [("auto.create.topics.enable", "false"), ("group.min.session.timeout.ms", "20000")];
    let coordinator =
        until("a coordinator", || (0..3).find(|node| join(&nodes, *node) == KafkaError::MEMBER_ID_REQUIRED));
    in_time(admin.alter_cluster(&changes.map(|(key, value)| (key.to_owned(), Some(value.to_owned()))))).await;
    until("the new bound", || (join(&nodes, coordinator) == KafkaError::INVALID_SESSION_TIMEOUT).then_some(()));
    nodes.stop(0);
    nodes.start(0);
    for node in 0..3 {
        until("a refusal", || (first_use(&nodes, node, "b").0 == KafkaError::UNKNOWN_TOPIC_OR_PARTITION).then_some(()));
    }
}

/// Asks a node to join a group with a session timeout of ten seconds.
fn join(nodes: &Nodes, node: usize) -> KafkaError {
    let mut kafka = nodes.kafka(node);
    kafka.ask(3, &FindCoordinatorRequest { key: "g", ..Default::default() });
    let protocols = [JoinProtocol { name: "range", ..Default::default() }].into();
    let request = JoinGroupRequest {
        group_id: "g",
        session_timeout_ms: 10_000,
        protocol_type: "t",
        protocols,
        ..Default::default()
    };
    kafka.ask(5, &request).decode::<JoinGroupResponse<'_>>().error_code
}

#[tokio::test(flavor = "multi_thread")]
async fn new_partitions_with_one_replica_avoid_a_node_that_is_down() {
    let mut nodes = Nodes::new([1; 3]);
    nodes.kill(2);
    nodes.settle();
    let admin = connect(&nodes, 0).await.admin();
    let topic = in_time(admin.create_topic(NewTopic::named("t").partitions(3).replication_factor(1))).await;
    in_time(admin.alter_topic("t", TopicChange::default().partitions(Some(6)).configs(Vec::new()))).await;
    assert_eq!((0..6).map(|partition| nodes.leader(topic, partition)).sum::<usize>(), 3);
}
