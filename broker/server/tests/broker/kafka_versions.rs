//! Tests of the fields and errors that only the newest versions of Kafka's APIs have.

use ouzel_protocol::kafka::*;
use ouzel_protocol::{Codec, TopicId};

use crate::support::kafka::{KafkaClient, batch, fetch_request, fetch_result, produce_request, start};
use crate::support::{Client, directory};

#[test]
fn a_client_that_expects_another_cluster_or_node_is_sent_back_to_its_bootstrap_list() {
    let dir = directory();
    let broker = start(dir.path(), 1);
    let mut client = KafkaClient::connect(&broker);
    let described = client.ask(2, &DescribeClusterRequest::default());
    let ours = Some(described.decode::<DescribeClusterResponse<'_>>().cluster_id);
    let cases = [
        (None, -1, KafkaError::NONE),
        (ours, 0, KafkaError::NONE),
        (ours, 1, KafkaError::REBOOTSTRAP_REQUIRED),
        (Some("another"), 0, KafkaError::REBOOTSTRAP_REQUIRED),
        (ours, -1, KafkaError::INVALID_REQUEST),
        (None, 0, KafkaError::INVALID_REQUEST),
    ];
    for (cluster_id, node_id, expected) in cases {
        let request =
            ApiVersionsRequest { client_software_name: "a", client_software_version: "1", cluster_id, node_id };
        let error_code = client.ask(5, &request).decode::<ApiVersionsResponse<'_>>().error_code;
        assert_eq!(error_code, expected, "{cluster_id:?} {node_id}");
    }
}

#[test]
fn records_are_produced_and_fetched_by_topic_id() {
    let dir = directory();
    let broker = start(dir.path(), 2);
    let mut client = KafkaClient::connect(&broker);
    let orders = Client::connect(broker.addresses().native).created("orders", 2, &[]);
    let records = batch(Codec::None, &["a"]);
    let cases = [
        (12, TopicId(0), 0, KafkaError::NONE),
        (13, orders, 0, KafkaError::NONE),
        (13, orders, 1, KafkaError::NONE),
        (13, orders, 2, KafkaError::UNKNOWN_TOPIC_OR_PARTITION),
        (13, TopicId(7), 0, KafkaError::UNKNOWN_TOPIC_ID),
        (13, TopicId(0), 0, KafkaError::UNKNOWN_TOPIC_ID),
    ];
    for (version, topic_id, partition, expected) in cases {
        let by_name = produce_request("orders", partition, &records, -1);
        let topic_data = by_name.topic_data.iter().map(|topic| ProduceTopic { topic_id, ..topic }).collect();
        let response = client.ask(version, &ProduceRequest { topic_data, ..by_name });
        let topic = response.decode::<ProduceResponse<'_>>().responses.iter().next().expect("one topic");
        let error_code = topic.partition_responses.iter().next().expect("one partition").error_code;
        assert_eq!((topic.topic_id, error_code), (topic_id, expected), "version {version}, partition {partition}");
    }
    let by_name = fetch_request("orders", 0, 0, 0);
    let topics = by_name.topics.iter().map(|topic| FetchTopic { topic_id: orders, ..topic }).collect();
    let (result, fetched) = fetch_result(&client.ask(18, &FetchRequest { topics, ..by_name }));
    assert_eq!((result.high_watermark, fetched.len()), (2, 2 * records.len()));
}

#[test]
fn a_topic_is_described_by_its_id_with_or_without_a_name() {
    let dir = directory();
    let broker = start(dir.path(), 1);
    let mut client = KafkaClient::connect(&broker);
    let orders = Client::connect(broker.addresses().native).created("orders", 1, &[]);
    for name in [None, Some(""), Some("other")] {
        for (topic_id, error, partitions) in
            [(orders, KafkaError::NONE, 1), (TopicId(7), KafkaError::UNKNOWN_TOPIC_ID, 0)]
        {
            let topics = Some([MetadataRequestTopic { topic_id, name }].into());
            let response = client.ask(13, &MetadataRequest { topics, ..Default::default() });
            let found = response.decode::<MetadataResponse<'_>>().topics.iter().next().expect("one topic");
            assert_eq!(
                (found.topic_id, found.error_code, found.partitions.len()),
                (topic_id, error, partitions),
                "{name:?}"
            );
        }
    }
}

#[test]
fn a_missing_group_is_an_error_with_a_message() {
    let dir = directory();
    let broker = start(dir.path(), 1);
    let mut client = KafkaClient::connect(&broker);
    for version in [5, 6] {
        let response =
            client.ask(version, &FindCoordinatorRequest { coordinator_keys: ["g"].into(), ..Default::default() });
        let found = response.decode::<FindCoordinatorResponse<'_>>().coordinators.iter().next().expect("one key");
        assert_eq!((found.error_code, found.node_id), (KafkaError::NONE, 0));
    }
    let response = client.ask(6, &DescribeGroupsRequest { groups: ["g"].into(), ..Default::default() });
    let described = response.decode::<DescribeGroupsResponse<'_>>().groups.iter().next().expect("one group");
    assert_eq!((described.error_code, described.error_message.is_some()), (KafkaError::GROUP_ID_NOT_FOUND, true));
    let response = client.ask(3, &DeleteGroupsRequest { groups_names: ["g"].into() });
    let deleted = response.decode::<DeleteGroupsResponse<'_>>().results.iter().next().expect("one group");
    assert_eq!((deleted.error_code, deleted.error_message.is_some()), (KafkaError::GROUP_ID_NOT_FOUND, true));
}
