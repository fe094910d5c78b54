//! Tests with requests of Kafka's protocol that have nearly as many rows as allowed. Each row gets an outcome, the
//! memory is released, and other clients are served at the same time.

use ouzel_protocol::Codec;
use ouzel_protocol::kafka::{
    AlterConfigsRequest, AlterConfigsResource, AlterConfigsResponse, Array, CreatableTopic, CreateTopicsRequest,
    CreateTopicsResponse, DescribeConfigsRequest, DescribeConfigsResource, DescribeConfigsResponse, FetchPartition,
    FetchRequest, FetchResponse, FetchTopic, ListOffsetsPartition, ListOffsetsRequest, ListOffsetsResponse,
    ListOffsetsTopic, Message, ProducePartition, ProduceRequest, ProduceResponse, ProduceTopic, Records, resource_type,
};

use crate::support::kafka::{KafkaClient, Raw, batch};
use crate::support::scene::{Scene, patient};

/// Number of rows in requests for data and in administrative requests. The limits of the broker are somewhat higher.
const DATA_ROWS: usize = 200_000;
const ADMIN_ROWS: usize = 60_000;

/// Sends a request and returns its response. Checks that another client is served in the meantime.
fn asked<'a, M: Message<'a>>(scene: &mut Scene, version: i16, request: &M) -> Raw {
    let mut client = KafkaClient::connect(&scene.broker);
    client.send(version, request);
    scene.serves();
    let response = client.receive(M::API, version);
    drop(client);
    scene.recovers();
    response
}

fn rows<'a, T: Clone>(row: &T, count: usize) -> Array<'a, T> {
    (0..count).map(|_| row.clone()).collect()
}

#[test]
fn a_fetch_that_lists_one_partition_many_times_stays_within_its_limit() {
    let mut scene = Scene::start(patient());
    scene.honest.create("orders");
    for _ in 0..20 {
        scene.honest.produce("orders", 0, &batch(Codec::None, &[&"x".repeat(100_000)]));
    }
    let row = FetchPartition { partition: 0, partition_max_bytes: i32::MAX, ..FetchPartition::default() };
    let topic = FetchTopic { topic: "orders", partitions: rows(&row, DATA_ROWS), ..FetchTopic::default() };
    let request = FetchRequest {
        max_bytes: i32::MAX,
        min_bytes: i32::MAX,
        topics: [topic].into_iter().collect(),
        ..FetchRequest::default()
    };
    let response = asked(&mut scene, 11, &request);
    let topic = response.decode::<FetchResponse<'_>>().responses.iter().next().expect("one topic");
    let bytes: usize = topic.partitions.iter().map(|row| row.records.bytes().unwrap_or_default().len()).sum();
    assert!(topic.partitions.len() == DATA_ROWS && bytes > 100_000 && bytes < 64 << 20, "{bytes} bytes of records");
    scene.ends();
}

#[test]
fn a_produce_with_empty_rows_has_an_outcome_for_each_row() {
    let mut scene = Scene::start(patient());
    scene.honest.create("orders");
    let row = ProducePartition { index: 0, records: Records::Here(b"") };
    let topic = ProduceTopic { name: "orders", partition_data: rows(&row, DATA_ROWS), ..ProduceTopic::default() };
    let request = ProduceRequest { acks: -1, topic_data: [topic].into_iter().collect(), ..ProduceRequest::default() };
    let response = asked(&mut scene, 8, &request);
    let topic = response.decode::<ProduceResponse<'_>>().responses.iter().next().expect("one topic");
    assert_eq!(topic.partition_responses.len(), DATA_ROWS);
    scene.ends();
}

#[test]
fn many_searches_by_time_do_not_delay_other_clients() {
    let mut scene = Scene::start(patient());
    scene.honest.create("orders");
    scene.honest.produce("orders", 0, &batch(Codec::Zstd, &[&"x".repeat(1000), "two"]));
    let row = ListOffsetsPartition { partition_index: 0, timestamp: 1001, ..ListOffsetsPartition::default() };
    let topic = ListOffsetsTopic { name: "orders", partitions: rows(&row, DATA_ROWS / 10) };
    let request =
        ListOffsetsRequest { replica_id: -1, topics: [topic].into_iter().collect(), ..ListOffsetsRequest::default() };
    let response = asked(&mut scene, 5, &request);
    let topic = response.decode::<ListOffsetsResponse<'_>>().topics.iter().next().expect("one topic");
    assert_eq!(topic.partitions.len(), DATA_ROWS / 10);
    scene.ends();
}

#[test]
fn wide_administrative_requests_have_an_outcome_for_each_row() {
    let mut scene = Scene::start(patient());
    let bad = CreatableTopic { name: "a/b", num_partitions: 1, replication_factor: 1, ..CreatableTopic::default() };
    let request = CreateTopicsRequest { topics: rows(&bad, ADMIN_ROWS), ..CreateTopicsRequest::default() };
    let response = asked(&mut scene, 5, &request);
    assert!(response.decode::<CreateTopicsResponse<'_>>().topics.len() <= ADMIN_ROWS);

    let row = DescribeConfigsResource {
        resource_type: resource_type::TOPIC,
        resource_name: "honest",
        ..DescribeConfigsResource::default()
    };
    let request = DescribeConfigsRequest {
        resources: rows(&row, ADMIN_ROWS),
        include_documentation: true,
        include_synonyms: true,
    };
    let response = asked(&mut scene, 4, &request);
    assert_eq!(response.decode::<DescribeConfigsResponse<'_>>().results.len(), ADMIN_ROWS);

    let row = AlterConfigsResource {
        resource_type: resource_type::TOPIC,
        resource_name: "honest",
        ..AlterConfigsResource::default()
    };
    let request = AlterConfigsRequest { resources: rows(&row, ADMIN_ROWS), ..AlterConfigsRequest::default() };
    let response = asked(&mut scene, 2, &request);
    assert_eq!(response.decode::<AlterConfigsResponse<'_>>().responses.len(), ADMIN_ROWS);
    scene.ends();
}
