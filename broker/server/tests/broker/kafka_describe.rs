//! Tests of Kafka's requests that describe the cluster, its disks, topics, epochs and producers.

use ouzel_protocol::kafka::{
    AUTHORIZED_OPERATIONS_NONE, ActiveProducer, Array, DescribeClusterRequest, DescribeClusterResponse,
    DescribeLogDirsRequest, DescribeLogDirsResponse, DescribeProducersRequest, DescribeProducersResponse,
    DescribeTopicPartitionsRequest, DescribeTopicPartitionsResponse, KafkaError, LeaderEpochPartition,
    LeaderEpochTopic, ListConfigResourcesRequest, ListConfigResourcesResponse, ListPartitionReassignmentsRequest,
    ListPartitionReassignmentsResponse, LogDirsTopic, MetadataRequest, MetadataResponse, OffsetForLeaderEpochRequest,
    OffsetForLeaderEpochResponse, ProducersTopic, TopicPartitionsCursor, TopicPartitionsTopic, resource_type,
};
use ouzel_protocol::{BatchBuilder, Codec, Dialect, TopicId};

use crate::kafka_admin::{create, delete_records, topic};
use crate::support;
use crate::support::directory;
use crate::support::kafka::{KafkaClient, batch, start};

#[test]
fn the_cluster_its_disk_and_its_epochs_are_described() {
    let dir = directory();
    let broker = start(dir.path(), 2);
    let mut client = KafkaClient::connect(&broker);
    create(&mut client, vec![topic("orders", 2)], false);
    client.produce("orders", 0, &batch(Codec::None, &["a", "b"]));
    let response = client.ask(1, &DescribeClusterRequest::default());
    let cluster: DescribeClusterResponse<'_> = response.decode();
    let node = cluster.brokers.iter().next().expect("a broker");
    assert_eq!((cluster.error_code, cluster.controller_id), (KafkaError::NONE, node.broker_id));
    let response = client.ask(1, &DescribeClusterRequest { endpoint_type: 2, ..DescribeClusterRequest::default() });
    assert_eq!(response.decode::<DescribeClusterResponse<'_>>().error_code, KafkaError::MISMATCHED_ENDPOINT_TYPE);
    let response = client.ask(4, &DescribeLogDirsRequest { topics: None });
    let directory = response.decode::<DescribeLogDirsResponse<'_>>().results.iter().next().expect("a directory");
    let orders = directory.topics.iter().next().expect("a topic");
    let sizes: Vec<_> = orders.partitions.iter().map(|partition| partition.partition_size).collect();
    assert!(sizes[0] > 0 && sizes[1] == 0, "{sizes:?}");
    let response = client.ask(0, &ListPartitionReassignmentsRequest::default());
    let moving: ListPartitionReassignmentsResponse<'_> = response.decode();
    assert!(moving.error_code == KafkaError::NONE && moving.topics.is_empty());
    let all = DescribeClusterRequest { include_cluster_authorized_operations: true, ..Default::default() };
    let operations = |response: &support::kafka::RawResponse| {
        response.decode::<DescribeClusterResponse<'_>>().cluster_authorized_operations
    };
    assert_eq!(operations(&client.ask(0, &all)), 8096, "what a cluster without authorization allows in Kafka");
    assert_eq!(operations(&client.ask(0, &DescribeClusterRequest::default())), AUTHORIZED_OPERATIONS_NONE);
}

#[test]
fn describe_log_dirs_reports_the_requested_partitions_that_exist() {
    let dir = directory();
    let broker = start(dir.path(), 2);
    let mut client = KafkaClient::connect(&broker);
    create(&mut client, vec![topic("orders", 4), topic("bills", 1)], false);
    for partition in [1, 2] {
        client.produce("orders", partition, &batch(Codec::None, &["a"]));
    }
    let topic_requests = [
        LogDirsTopic { topic: "orders", partitions: [2, 1, 2, 9, -1].into_iter().collect() },
        LogDirsTopic { topic: "nowhere", partitions: [0].into_iter().collect() },
    ];
    for version in 1..=4 {
        let request = DescribeLogDirsRequest { topics: Some(topic_requests.clone().into_iter().collect()) };
        let response = client.ask(version, &request);
        let response: DescribeLogDirsResponse<'_> = response.decode();
        let found = response.results.iter().next().expect("a directory");
        assert_eq!(
            (response.error_code, found.error_code, response.results.len()),
            (KafkaError::NONE, KafkaError::NONE, 1)
        );
        assert_eq!(std::path::Path::new(found.log_dir), dir.path(), "from the root");
        let topics: Vec<_> = found.topics.iter().map(|topic| topic.name).collect();
        assert_eq!(topics, ["orders"]);
        let sizes = |partition: ouzel_protocol::kafka::LogDirPartition| {
            (partition.partition_index, partition.partition_size > 0)
        };
        let partitions: Vec<_> =
            found.topics.iter().flat_map(|topic| topic.partitions.iter().collect::<Vec<_>>()).collect();
        assert_eq!(partitions.into_iter().map(sizes).collect::<Vec<_>>(), [(1, true), (2, true)]);
        assert_eq!(found.usable_bytes > 0, version == 4);
        assert!(found.total_bytes >= found.usable_bytes);
    }
    let none = client.ask(4, &DescribeLogDirsRequest { topics: Some([].into_iter().collect()) });
    let none: DescribeLogDirsResponse<'_> = none.decode();
    assert!(none.results.iter().next().expect("a directory").topics.is_empty());
    let all = client.ask(4, &DescribeLogDirsRequest { topics: None });
    let all: DescribeLogDirsResponse<'_> = all.decode();
    let all = all.results.iter().next().expect("a directory");
    let counts: Vec<_> = all.topics.iter().map(|topic| (topic.name, topic.partitions.len())).collect();
    assert_eq!(counts, [("bills", 1), ("orders", 4)]);
}

/// Returns the error, the epoch and its end offset.
fn epoch_end(client: &mut KafkaClient, partition: i32, current: i32, epoch: i32) -> (KafkaError, i32, i64) {
    let partition = LeaderEpochPartition { partition, current_leader_epoch: current, leader_epoch: epoch };
    let topic = LeaderEpochTopic { topic: "orders", partitions: [partition].into_iter().collect() };
    let request = OffsetForLeaderEpochRequest { topics: [topic].into_iter().collect(), ..Default::default() };
    let response = client.ask(4, &request);
    let topic = response.decode::<OffsetForLeaderEpochResponse<'_>>().topics.iter().next().expect("one topic");
    let result = topic.partitions.iter().next().expect("one partition");
    (result.error_code, result.leader_epoch, result.end_offset)
}

#[test]
fn an_epoch_ends_where_the_next_one_begins() {
    let dir = directory();
    for (start_count, shards) in [2u16, 1, 2, 2].into_iter().enumerate() {
        let broker = start(dir.path(), shards);
        let mut client = KafkaClient::connect(&broker);
        match start_count {
            0 => {
                create(&mut client, vec![topic("orders", 2)], false);
                for partition in [0, 1, 1] {
                    client.produce("orders", partition, &batch(Codec::None, &["a", "b"]));
                }
                assert_eq!(epoch_end(&mut client, 1, -1, 0), (KafkaError::NONE, 0, 4));
                assert_eq!(epoch_end(&mut client, 2, -1, 0), (KafkaError::UNKNOWN_TOPIC_OR_PARTITION, -1, -1));
            }
            // The start with epoch 1 writes nothing.
            1 => assert_eq!(epoch_end(&mut client, 1, 1, 0), (KafkaError::NONE, 0, 4)),
            2 => {
                for _ in 0..20 {
                    client.produce("orders", 1, &batch(Codec::None, &["c"]));
                }
            }
            _ => {
                let ends = [
                    ((-1, -1), (KafkaError::NONE, -1, -1)),
                    ((-1, 0), (KafkaError::NONE, 0, 4)),
                    ((3, 1), (KafkaError::NONE, 0, 4)),
                    ((3, 2), (KafkaError::NONE, 2, 24)),
                    ((3, 3), (KafkaError::NONE, 3, 24)),
                    ((3, 4), (KafkaError::NONE, -1, -1)),
                    ((2, 0), (KafkaError::FENCED_LEADER_EPOCH, -1, -1)),
                    ((4, 0), (KafkaError::UNKNOWN_LEADER_EPOCH, -1, -1)),
                ];
                for ((current, epoch), expected) in ends {
                    assert_eq!(epoch_end(&mut client, 1, current, epoch), expected, "{current} {epoch}");
                }
                assert_eq!(epoch_end(&mut client, 0, -1, 2), (KafkaError::NONE, 0, 2), "on the other shard");
                assert_eq!(delete_records(&mut client, 1, 10), (KafkaError::NONE, 10));
                assert_eq!(
                    epoch_end(&mut client, 1, -1, 0),
                    (KafkaError::NONE, 0, 10),
                    "what is gone has no other end"
                );
            }
        }
        broker.stop().expect("a clean stop");
    }
}

#[test]
fn topics_are_described_page_by_page() {
    let dir = directory();
    let broker = start(dir.path(), 2);
    let mut client = KafkaClient::connect(&broker);
    create(&mut client, vec![topic("b", 3), topic("a", 2), topic("c", 1)], false);
    let mut seen: Vec<(String, i32)> = Vec::new();
    let mut next: Option<(String, i32)> = None;
    loop {
        let cursor = next.as_ref().map(|(topic_name, at)| TopicPartitionsCursor { topic_name, partition_index: *at });
        let request = DescribeTopicPartitionsRequest { response_partition_limit: 2, cursor, ..Default::default() };
        let response = client.ask(0, &request);
        let page: DescribeTopicPartitionsResponse<'_> = response.decode();
        for found in &page.topics {
            assert_eq!((found.error_code, found.topic_id != TopicId(0)), (KafkaError::NONE, true));
            let name = found.name.expect("a name");
            seen.extend(found.partitions.iter().map(|partition| (name.to_owned(), partition.partition_index)));
        }
        next = page.next_cursor.map(|cursor| (cursor.topic_name.to_owned(), cursor.partition_index));
        if next.is_none() {
            break;
        }
        assert!(seen.len() < 10, "{seen:?}");
    }
    let expected = [("a", 0), ("a", 1), ("b", 0), ("b", 1), ("b", 2), ("c", 0)];
    assert_eq!(seen, expected.map(|(name, partition)| (name.to_owned(), partition)));
    let names = ["nowhere", "c", "not legal!"].map(|name| TopicPartitionsTopic { name });
    let request = DescribeTopicPartitionsRequest { topics: names.into(), ..Default::default() };
    let response = client.ask(0, &request);
    let found: DescribeTopicPartitionsResponse<'_> = response.decode();
    let errors: Vec<_> = found.topics.iter().map(|topic| topic.error_code).collect();
    let unknown = KafkaError::UNKNOWN_TOPIC_OR_PARTITION;
    let illegal = KafkaError::INVALID_TOPIC_EXCEPTION;
    assert_eq!(errors, [KafkaError::NONE, illegal, unknown], "by name");
    for (topic_name, partition_index) in [("a", -1), ("b", 0)] {
        let cursor = Some(TopicPartitionsCursor { topic_name, partition_index });
        let topics = [TopicPartitionsTopic { name: "a" }].into();
        let response = client.ask(0, &DescribeTopicPartitionsRequest { topics, cursor, ..Default::default() });
        let result = response.decode::<DescribeTopicPartitionsResponse<'_>>().topics.iter().next().expect("one topic");
        assert_eq!(result.error_code, KafkaError::INVALID_REQUEST);
    }
}

#[test]
fn the_configurable_resources_are_listed() {
    let dir = directory();
    let broker = start(dir.path(), 1);
    let mut client = KafkaClient::connect(&broker);
    create(&mut client, vec![topic("orders", 1)], false);
    let mut list = |version, types: &[i8]| {
        let request = ListConfigResourcesRequest { resource_types: types.iter().copied().collect() };
        let response = client.ask(version, &request);
        let response: ListConfigResourcesResponse<'_> = response.decode();
        let resources = response
            .config_resources
            .iter()
            .map(|resource| (resource.resource_type, resource.resource_name.to_owned()));
        (response.error_code, resources.collect::<Vec<_>>())
    };
    let orders = (resource_type::TOPIC, "orders".to_owned());
    let node = (resource_type::BROKER, "0".to_owned());
    let loggers = (resource_type::BROKER_LOGGER, "0".to_owned());
    assert_eq!(list(0, &[]), (KafkaError::NONE, vec![]), "only telemetry, and there is none");
    assert_eq!(list(1, &[]), (KafkaError::NONE, vec![orders.clone(), node, loggers]));
    assert_eq!(list(1, &[resource_type::TOPIC, resource_type::GROUP]), (KafkaError::NONE, vec![orders]));
    assert_eq!(list(1, &[resource_type::TOPIC, 77]), (KafkaError::UNSUPPORTED_VERSION, vec![]));
}

#[test]
fn idempotent_producers_are_described() {
    let dir = directory();
    let broker = start(dir.path(), 2);
    let mut client = KafkaClient::connect(&broker);
    create(&mut client, vec![topic("orders", 2)], false);
    let mut builder = BatchBuilder::new(Dialect::Kafka2, Codec::None, None);
    builder.set_producer(7, 3, 0);
    builder.push(1000, None, Some(b"a"), &[]);
    builder.push(1005, None, Some(b"b"), &[]);
    assert!(client.produce("orders", 1, &builder.build().expect("a batch")).error_code.is_none());
    client.produce("orders", 0, &batch(Codec::None, &["of nobody"]));
    let orders = ProducersTopic { name: "orders", partition_indexes: [0, 1, 2].into() };
    let response = client.ask(0, &DescribeProducersRequest { topics: [orders].into() });
    let found = response.decode::<DescribeProducersResponse<'_>>().topics.iter().next().expect("one topic");
    let partitions: Vec<_> =
        found.partitions.iter().map(|partition| (partition.error_code, partition.active_producers)).collect();
    let producer = ActiveProducer {
        producer_id: 7,
        producer_epoch: 3,
        last_sequence: 1,
        last_timestamp: 1005,
        coordinator_epoch: -1,
        current_txn_start_offset: -1,
    };
    assert_eq!(partitions[0], (KafkaError::NONE, Array::EMPTY));
    assert_eq!(partitions[1], (KafkaError::NONE, [producer].into()));
    assert_eq!(partitions[2], (KafkaError::UNKNOWN_TOPIC_OR_PARTITION, Array::EMPTY));
}

#[test]
fn authorized_operations_are_reported_on_request() {
    let dir = directory();
    let broker = start(dir.path(), 1);
    let mut client = KafkaClient::connect(&broker);
    create(&mut client, vec![topic("orders", 1)], false);
    for (is_asked, of_topic, of_cluster) in
        [(true, 3576, 8096), (false, AUTHORIZED_OPERATIONS_NONE, AUTHORIZED_OPERATIONS_NONE)]
    {
        let request = MetadataRequest {
            topics: None,
            include_topic_authorized_operations: is_asked,
            include_cluster_authorized_operations: is_asked,
            ..Default::default()
        };
        let response = client.ask(8, &request);
        let response: MetadataResponse<'_> = response.decode();
        let result = response.topics.iter().next().expect("a topic");
        assert_eq!(
            (result.topic_authorized_operations, response.cluster_authorized_operations),
            (of_topic, of_cluster)
        );
    }
}
