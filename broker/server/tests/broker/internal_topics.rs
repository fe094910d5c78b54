//! Tests that the broker protects `__consumer_offsets` from clients of both protocols. They can read it, but cannot
//! write to it or delete its records. They cannot change its partition count either, because that determines which
//! partition each group belongs to.

use ouzel_protocol::kafka::{
    Array, ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, CreatableConfig, CreatableTopic,
    CreatePartitionsRequest, CreatePartitionsResponse, CreatePartitionsTopic, CreateTopicsRequest,
    CreateTopicsResponse, DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsResponse, DeleteRecordsTopic,
    FindCoordinatorRequest, FindCoordinatorResponse, KafkaError, MetadataRequest, MetadataResponse,
};
use ouzel_protocol::{Codec, ErrorCode};

use crate::support::kafka::{KafkaClient, batch, start};
use crate::support::{self, Client, directory};

const OFFSETS: &str = "__consumer_offsets";

/// Finds a coordinator, which creates `__consumer_offsets`.
fn find(client: &mut KafkaClient) {
    let request = FindCoordinatorRequest { coordinator_keys: ["any"].into_iter().collect(), ..Default::default() };
    let response = client.ask(4, &request);
    let result = response.decode::<FindCoordinatorResponse<'_>>().coordinators.iter().next().expect("one coordinator");
    assert_eq!(result.error_code, KafkaError::NONE);
}

fn create(client: &mut KafkaClient, name: &str, partitions: i32, config: Option<(&str, &str)>) -> KafkaError {
    let topic = CreatableTopic {
        name,
        num_partitions: partitions,
        replication_factor: -1,
        configs: config.iter().map(|(name, value)| CreatableConfig { name, value: Some(value) }).collect(),
        ..CreatableTopic::default()
    };
    let response = client.ask(7, &CreateTopicsRequest { topics: [topic].into_iter().collect(), ..Default::default() });
    response.decode::<CreateTopicsResponse<'_>>().topics.iter().next().expect("one topic").error_code
}

fn partition_count(client: &mut KafkaClient) -> usize {
    let response = client.ask(12, &MetadataRequest { topics: None, ..MetadataRequest::default() });
    let metadata: MetadataResponse<'_> = response.decode();
    metadata.topics.iter().find(|topic| topic.name == Some(OFFSETS)).expect("it is there").partitions.len()
}

#[test]
fn clients_cannot_create_the_offsets_topic() {
    let dir = directory();
    let broker = start(dir.path(), 2);
    let mut client = KafkaClient::connect(&broker);
    assert_eq!(create(&mut client, OFFSETS, 1, None), KafkaError::INVALID_TOPIC_EXCEPTION);
    assert_eq!(create(&mut client, OFFSETS, 50, None), KafkaError::INVALID_TOPIC_EXCEPTION);
    let written = Some(("ouzel.durability", "written"));
    assert_eq!(create(&mut client, OFFSETS, 50, written), KafkaError::INVALID_TOPIC_EXCEPTION);
    assert_eq!(create(&mut client, "__transaction_state", 50, None), KafkaError::INVALID_TOPIC_EXCEPTION);
    assert_eq!(create(&mut client, "__not_ours", 1, None), KafkaError::NONE);
    find(&mut client);
    assert_eq!(partition_count(&mut client), 50);
}

#[test]
fn clients_cannot_change_partitions_or_settings_of_the_offsets_topic() {
    let dir = directory();
    let broker = start(dir.path(), 2);
    let mut client = KafkaClient::connect(&broker);
    find(&mut client);
    let topic = CreatePartitionsTopic { name: OFFSETS, count: 60, assignments: None };
    let response =
        client.ask(3, &CreatePartitionsRequest { topics: [topic].into_iter().collect(), ..Default::default() });
    let result = response.decode::<CreatePartitionsResponse<'_>>().results.iter().next().expect("one topic");
    assert_eq!(result.error_code, KafkaError::INVALID_TOPIC_EXCEPTION);
    assert!(result.error_message.expect("a reason").contains("cannot be changed"), "{:?}", result.error_message);

    let mut native = Client::connect(broker.addresses().native);
    for config in
        [("ouzel.durability", Some("written")), ("max.message.bytes", Some("128")), ("max.message.bytes", None)]
    {
        assert_eq!(native.alter(OFFSETS, &[config]).error, ErrorCode::InvalidTopic, "{config:?}");
    }
    let described = native.describe(OFFSETS);
    assert_eq!(described.partitions.len(), 50);
    assert!(described.configs.iter().any(|(key, value, _)| key == "ouzel.durability" && value == "disk"));
}

#[test]
fn clients_cannot_write_to_the_offsets_topic_or_delete_its_records() {
    let dir = directory();
    let broker = start(dir.path(), 2);
    let mut client = KafkaClient::connect(&broker);
    find(&mut client);
    let result = client.produce(OFFSETS, 0, &batch(Codec::None, &["not yours"]));
    assert_eq!(result.error_code, KafkaError::INVALID_TOPIC_EXCEPTION);

    let mut native = Client::connect(broker.addresses().native);
    let topic_id = native.topic(OFFSETS).topic_id;
    let forged = support::batch(&["not yours"]);
    // One request for the partitions of each shard, and one for both: the first two take the fast path of a produce,
    // and the third one takes the slow path.
    for partitions in [vec![0], vec![1], vec![0, 1]] {
        let partitions: Vec<_> = partitions.into_iter().map(|partition| (topic_id, partition, &*forged)).collect();
        for result in native.produce(1, &partitions) {
            assert_eq!(result.error, ErrorCode::InvalidTopic);
        }
    }

    for partition_index in [0, 1] {
        let partition = DeleteRecordsPartition { partition_index, offset: -1 };
        let topic = DeleteRecordsTopic { name: OFFSETS, partitions: [partition].into_iter().collect() };
        let request = DeleteRecordsRequest { topics: [topic].into_iter().collect(), timeout_ms: 1000 };
        let response = client.ask(2, &request);
        let topic = response.decode::<DeleteRecordsResponse<'_>>().topics.iter().next().expect("one topic");
        let result = topic.partitions.iter().next().expect("one partition");
        assert_eq!(result.error_code, KafkaError::INVALID_TOPIC_EXCEPTION);
    }
}

#[test]
fn a_subscription_to_a_topic_name_that_is_too_long_for_a_record_is_refused() {
    let dir = directory();
    let broker = start(dir.path(), 1);
    let mut client = KafkaClient::connect(&broker);
    let mut join = |topic: &str| {
        let request = ConsumerGroupHeartbeatRequest {
            group_id: "readers",
            member_id: "one",
            rebalance_timeout_ms: 60_000,
            subscribed_topic_names: Some([topic].into()),
            topic_partitions: Some(Array::EMPTY),
            ..ConsumerGroupHeartbeatRequest::default()
        };
        client.ask(1, &request).decode::<ConsumerGroupHeartbeatResponse<'_>>().error_code
    };
    for length in [4_097, 32_767] {
        assert_eq!(join(&"t".repeat(length)), KafkaError::INVALID_REQUEST, "{length}");
    }
    assert_eq!(join("orders"), KafkaError::NONE);
}
