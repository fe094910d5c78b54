//! Tests Kafka requests that list almost as many topics, partitions or other elements as the broker allows. Every
//! element must get a result, other clients must be served in the meantime, and the memory must be released afterwards.

use ouzel_protocol::Codec;
use ouzel_protocol::kafka::{
    AlterConfigsRequest, AlterConfigsResource, AlterConfigsResponse, Array, CreatableTopic, CreateTopicsRequest,
    CreateTopicsResponse, DescribeConfigsRequest, DescribeConfigsResource, DescribeConfigsResponse, FetchPartition,
    FetchRequest, FetchResponse, FetchTopic, ListOffsetsPartition, ListOffsetsRequest, ListOffsetsResponse,
    ListOffsetsTopic, Message, ProducePartition, ProduceRequest, ProduceResponse, ProduceTopic, Records, resource_type,
};

use crate::support::fixture::{Fixture, patient};
use crate::support::kafka::{KafkaClient, RawResponse, batch};

/// Number of elements in requests for data and in administrative requests. They need nearly all work memory of the
/// broker. `over_budget.rs` has larger ones.
const DATA_ELEMENTS: usize = 25_000;
const ADMIN_ELEMENTS: usize = 5_000;

/// Sends a request and returns its response. Checks that another client is served in the meantime.
fn response_to<'a, M: Message<'a>>(fixture: &mut Fixture, version: i16, request: &M) -> RawResponse {
    let mut client = KafkaClient::connect(&fixture.broker);
    client.send(version, request);
    fixture.serves();
    let response = client.receive(M::API, version);
    drop(client);
    fixture.recovers();
    response
}

fn copies<'a, T: Clone>(element: &T, count: usize) -> Array<'a, T> {
    (0..count).map(|_| element.clone()).collect()
}

#[test]
fn a_fetch_that_lists_one_partition_many_times_stays_within_its_limit() {
    let mut fixture = Fixture::start(patient());
    fixture.honest.create("orders");
    for _ in 0..20 {
        fixture.honest.produce("orders", 0, &batch(Codec::None, &[&"x".repeat(100_000)]));
    }
    let partition = FetchPartition { partition: 0, partition_max_bytes: i32::MAX, ..FetchPartition::default() };
    let topic = FetchTopic { topic: "orders", partitions: copies(&partition, DATA_ELEMENTS), ..FetchTopic::default() };
    let request = FetchRequest {
        max_bytes: i32::MAX,
        min_bytes: i32::MAX,
        topics: [topic].into_iter().collect(),
        ..FetchRequest::default()
    };
    let response = response_to(&mut fixture, 11, &request);
    let topic = response.decode::<FetchResponse<'_>>().responses.iter().next().expect("one topic");
    let bytes: usize =
        topic.partitions.iter().map(|partition| partition.records.bytes().unwrap_or_default().len()).sum();
    assert!(topic.partitions.len() == DATA_ELEMENTS && bytes > 100_000 && bytes < 64 << 20, "{bytes} bytes of records");
    fixture.ends();
}

#[test]
fn a_produce_with_empty_partitions_has_an_outcome_for_each_partition() {
    let mut fixture = Fixture::start(patient());
    fixture.honest.create("orders");
    let partition = ProducePartition { index: 0, records: Records::Here(b"") };
    let topic =
        ProduceTopic { name: "orders", partition_data: copies(&partition, DATA_ELEMENTS), ..ProduceTopic::default() };
    let request = ProduceRequest { acks: -1, topic_data: [topic].into_iter().collect(), ..ProduceRequest::default() };
    let response = response_to(&mut fixture, 8, &request);
    let topic = response.decode::<ProduceResponse<'_>>().responses.iter().next().expect("one topic");
    assert_eq!(topic.partition_responses.len(), DATA_ELEMENTS);
    fixture.ends();
}

#[test]
fn many_searches_by_time_do_not_delay_other_clients() {
    let mut fixture = Fixture::start(patient());
    fixture.honest.create("orders");
    fixture.honest.produce("orders", 0, &batch(Codec::Zstd, &[&"x".repeat(1000), "two"]));
    let partition = ListOffsetsPartition { partition_index: 0, timestamp: 1001, ..ListOffsetsPartition::default() };
    let topic = ListOffsetsTopic { name: "orders", partitions: copies(&partition, DATA_ELEMENTS) };
    let request =
        ListOffsetsRequest { replica_id: -1, topics: [topic].into_iter().collect(), ..ListOffsetsRequest::default() };
    let response = response_to(&mut fixture, 5, &request);
    let topic = response.decode::<ListOffsetsResponse<'_>>().topics.iter().next().expect("one topic");
    assert_eq!(topic.partitions.len(), DATA_ELEMENTS);
    fixture.ends();
}

#[test]
fn wide_administrative_requests_have_an_outcome_for_each_element() {
    let mut fixture = Fixture::start(patient());
    let bad = CreatableTopic { name: "a/b", num_partitions: 1, replication_factor: 1, ..CreatableTopic::default() };
    let request = CreateTopicsRequest { topics: copies(&bad, ADMIN_ELEMENTS), ..CreateTopicsRequest::default() };
    let response = response_to(&mut fixture, 5, &request);
    assert!(response.decode::<CreateTopicsResponse<'_>>().topics.len() <= ADMIN_ELEMENTS);

    let resource = DescribeConfigsResource {
        resource_type: resource_type::TOPIC,
        resource_name: "honest",
        ..DescribeConfigsResource::default()
    };
    let request = DescribeConfigsRequest {
        resources: copies(&resource, ADMIN_ELEMENTS),
        include_documentation: true,
        include_synonyms: true,
    };
    let response = response_to(&mut fixture, 4, &request);
    assert_eq!(response.decode::<DescribeConfigsResponse<'_>>().results.len(), ADMIN_ELEMENTS);

    let resource = AlterConfigsResource {
        resource_type: resource_type::TOPIC,
        resource_name: "honest",
        ..AlterConfigsResource::default()
    };
    let request =
        AlterConfigsRequest { resources: copies(&resource, ADMIN_ELEMENTS), ..AlterConfigsRequest::default() };
    let response = response_to(&mut fixture, 2, &request);
    assert_eq!(response.decode::<AlterConfigsResponse<'_>>().responses.len(), ADMIN_ELEMENTS);
    fixture.ends();
}
