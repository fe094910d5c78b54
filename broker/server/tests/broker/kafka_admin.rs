//! Tests Kafka's admin requests for creating and deleting topics, adding partitions and deleting records. Changes must
//! be visible on every shard and survive a restart, and invalid requests must get the same error codes as from Kafka.

use ouzel_broker::RunningBroker;
use ouzel_protocol::kafka::{
    AclCreation, AclFilter, AlterClientQuotasRequest, AlterClientQuotasResponse, AlterConfigsRequest,
    AlterConfigsResponse, AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse,
    AlterReplicaLogDirsRequest, AlterReplicaLogDirsResponse, AlterShareGroupOffsetsRequest,
    AlterShareGroupOffsetsResponse, AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse, ApiKey,
    CreatableAssignment, CreatableConfig, CreatableTopic, CreateAclsRequest, CreateAclsResponse,
    CreateDelegationTokenRequest, CreateDelegationTokenResponse, CreatePartitionsAssignment, CreatePartitionsRequest,
    CreatePartitionsResponse, CreatePartitionsTopic, CreateTopicsRequest, CreateTopicsResponse, DeletableTopic,
    DeleteAclsRequest, DeleteAclsResponse, DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsResponse,
    DeleteRecordsTopic, DeleteShareGroupOffsetsRequest, DeleteShareGroupOffsetsResponse, DeleteTopicsRequest,
    DeleteTopicsResponse, DescribeAclsRequest, DescribeAclsResponse, DescribeClientQuotasRequest,
    DescribeClientQuotasResponse, DescribeClusterRequest, DescribeClusterResponse, DescribeConfigsRequest,
    DescribeConfigsResponse, DescribeDelegationTokenRequest, DescribeDelegationTokenResponse, DescribeLogDirsRequest,
    DescribeLogDirsResponse, DescribeProducersRequest, DescribeProducersResponse, DescribeQuorumRequest,
    DescribeQuorumResponse, DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsResponse,
    DescribeTopicPartitionsRequest, DescribeTopicPartitionsResponse, DescribeUserScramCredentialsRequest,
    DescribeUserScramCredentialsResponse, ElectLeadersRequest, ElectLeadersResponse, ExpireDelegationTokenRequest,
    ExpireDelegationTokenResponse, IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse, KafkaError,
    ListConfigResourcesRequest, ListConfigResourcesResponse, ListOffsetsPartition, ListOffsetsRequest,
    ListOffsetsResponse, ListOffsetsTopic, ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse,
    MetadataRequest, MetadataResponse, OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse,
    RenewDelegationTokenRequest, RenewDelegationTokenResponse, SaslAuthenticateRequest, SaslAuthenticateResponse,
    SaslHandshakeRequest, SaslHandshakeResponse, ShareAcknowledgeRequest, ShareAcknowledgeResponse, ShareFetchRequest,
    ShareFetchResponse, ShareGroupDescribeRequest, ShareGroupDescribeResponse, ShareGroupHeartbeatRequest,
    ShareGroupHeartbeatResponse, UnregisterBrokerRequest, UnregisterBrokerResponse, UpdateFeaturesRequest,
    UpdateFeaturesResponse, config_source,
};
use ouzel_protocol::{Codec, TopicId};

use crate::support::directory;
use crate::support::kafka::{KafkaClient, batch, start};

pub(crate) fn topic(name: &str, partitions: i32) -> CreatableTopic<'_> {
    CreatableTopic { name, num_partitions: partitions, replication_factor: -1, ..CreatableTopic::default() }
}

/// Returns the error and the number of partitions of each result.
pub(crate) fn create(
    client: &mut KafkaClient,
    topics: Vec<CreatableTopic<'_>>,
    validate_only: bool,
) -> Vec<(KafkaError, i32)> {
    let request = CreateTopicsRequest { topics: topics.into(), validate_only, ..CreateTopicsRequest::default() };
    let response = client.ask(7, &request);
    let response: CreateTopicsResponse<'_> = response.decode();
    response.topics.iter().map(|topic| (topic.error_code, topic.num_partitions)).collect()
}

#[test]
fn topics_are_created_as_asked_and_refused_as_kafka_does() {
    let dir = directory();
    let broker = start(dir.path(), 3);
    let mut client = KafkaClient::connect(&broker);
    assert_eq!(create(&mut client, vec![topic("only-asked", 3)], true), [(KafkaError::NONE, 3)]);
    assert_eq!(
        create(&mut client, vec![topic("orders", 6), topic("defaults", -1)], false),
        [(KafkaError::NONE, 6), (KafkaError::NONE, 1)]
    );
    let placed =
        |partition_index, node: i32| CreatableAssignment { partition_index, broker_ids: [node].into_iter().collect() };
    let by_hand = |assignments: Vec<CreatableAssignment<'static>>| CreatableTopic {
        assignments: assignments.into(),
        ..topic("by-hand", -1)
    };
    let with = |name, key, value| CreatableTopic {
        configs: [CreatableConfig { name: key, value: Some(value) }].into_iter().collect(),
        ..topic(name, 1)
    };
    let refused = [
        (topic("orders", 1), KafkaError::TOPIC_ALREADY_EXISTS),
        (topic("not/legal", 1), KafkaError::INVALID_TOPIC_EXCEPTION),
        (topic("zero", 0), KafkaError::INVALID_PARTITIONS),
        (topic("too-many", 1_000_000), KafkaError::POLICY_VIOLATION),
        (topic("__cluster_metadata", 1), KafkaError::INVALID_REQUEST),
        (CreatableTopic { replication_factor: 3, ..topic("three", 1) }, KafkaError::INVALID_REPLICATION_FACTOR),
        (by_hand(vec![placed(0, 7)]), KafkaError::INVALID_REPLICA_ASSIGNMENT),
        (by_hand(vec![placed(1, 0)]), KafkaError::INVALID_REPLICA_ASSIGNMENT),
        (with("unknown", "no.such.key", "1"), KafkaError::INVALID_CONFIG),
        (with("tiered", "remote.storage.enable", "yes"), KafkaError::INVALID_CONFIG),
        (with("old", "retention.ms", "soon"), KafkaError::INVALID_CONFIG),
    ];
    for (request, expected) in refused {
        assert_eq!(create(&mut client, vec![request.clone()], false), [(expected, -1)], "{}", request.name);
    }
    let twice = create(&mut client, vec![topic("twice", 1), topic("twice", 2), topic("once", 1)], false);
    assert_eq!(
        twice.iter().map(|(error, _)| *error).collect::<Vec<_>>(),
        [KafkaError::INVALID_REQUEST, KafkaError::INVALID_REQUEST, KafkaError::NONE]
    );
    assert_eq!(create(&mut client, vec![by_hand(vec![placed(1, 0), placed(0, 0)])], false), [(KafkaError::NONE, 2)]);
    for partition in 0..6 {
        let result = client.produce("orders", partition, &batch(Codec::None, &["at once"]));
        assert_eq!(result.error_code, KafkaError::NONE, "every shard has opened its partitions");
    }
    assert_eq!(
        client.produce("only-asked", 0, &batch(Codec::None, &["x"])).error_code,
        KafkaError::UNKNOWN_TOPIC_OR_PARTITION
    );
}

#[test]
fn topics_are_deleted_by_name_and_by_id() {
    let dir = directory();
    let broker = start(dir.path(), 2);
    let mut client = KafkaClient::connect(&broker);
    create(&mut client, vec![topic("one", 1), topic("two", 1)], false);
    let request = DeleteTopicsRequest { topic_names: ["one", "none"].into_iter().collect(), ..Default::default() };
    let response = client.ask(5, &request);
    let errors = |response: &DeleteTopicsResponse<'_>| {
        response.responses.iter().map(|result| result.error_code).collect::<Vec<_>>()
    };
    assert_eq!(errors(&response.decode()), [KafkaError::NONE, KafkaError::UNKNOWN_TOPIC_OR_PARTITION]);
    let metadata = client.ask(12, &ouzel_protocol::kafka::MetadataRequest { topics: None, ..Default::default() });
    let metadata: ouzel_protocol::kafka::MetadataResponse<'_> = metadata.decode();
    let two = metadata.topics.iter().next().expect("the other topic");
    assert_eq!(two.name, Some("two"));
    let by_id = |topic_id| DeletableTopic { name: None, topic_id };
    let topics = [by_id(two.topic_id), by_id(TopicId(7))];
    let response = client.ask(6, &DeleteTopicsRequest { topics: topics.into_iter().collect(), ..Default::default() });
    let response: DeleteTopicsResponse<'_> = response.decode();
    assert_eq!(errors(&response), [KafkaError::NONE, KafkaError::UNKNOWN_TOPIC_ID]);
    assert_eq!(response.responses.iter().next().and_then(|result| result.name), Some("two"));
    assert_eq!(client.fetch("two", 0, 0).0.error_code, KafkaError::UNKNOWN_TOPIC_OR_PARTITION);
}

#[test]
fn partitions_are_added_and_never_taken_away() {
    let dir = directory();
    let broker = start(dir.path(), 2);
    let mut client = KafkaClient::connect(&broker);
    create(&mut client, vec![topic("orders", 2)], false);
    client.produce("orders", 1, &batch(Codec::None, &["stays"]));
    let grow = |client: &mut KafkaClient, count, validate_only| {
        let topic = CreatePartitionsTopic { name: "orders", count, assignments: None };
        let request =
            CreatePartitionsRequest { topics: [topic].into_iter().collect(), validate_only, ..Default::default() };
        let response = client.ask(3, &request);
        response.decode::<CreatePartitionsResponse<'_>>().results.iter().next().expect("one topic").error_code
    };
    assert_eq!(grow(&mut client, 4, true), KafkaError::NONE);
    assert_eq!(
        client.produce("orders", 3, &batch(Codec::None, &["x"])).error_code,
        KafkaError::UNKNOWN_TOPIC_OR_PARTITION
    );
    assert_eq!(grow(&mut client, 4, false), KafkaError::NONE);
    assert_eq!(client.produce("orders", 3, &batch(Codec::None, &["new"])).base_offset, 0);
    assert_eq!(client.fetch("orders", 1, 0).0.high_watermark, 1);
    for count in [4, 3, -1] {
        assert_eq!(grow(&mut client, count, false), KafkaError::INVALID_PARTITIONS);
    }
}

pub(crate) fn delete_records(client: &mut KafkaClient, partition_index: i32, offset: i64) -> (KafkaError, i64) {
    let partition = DeleteRecordsPartition { partition_index, offset };
    let topic = DeleteRecordsTopic { name: "orders", partitions: [partition].into_iter().collect() };
    let request = DeleteRecordsRequest { topics: [topic].into_iter().collect(), timeout_ms: 1000 };
    let response = client.ask(2, &request);
    let topic = response.decode::<DeleteRecordsResponse<'_>>().topics.iter().next().expect("one topic");
    let result = topic.partitions.iter().next().expect("one partition");
    (result.error_code, result.low_watermark)
}

#[test]
fn records_of_a_compacted_topic_are_deleted_only_if_its_policy_has_delete_too() {
    let dir = directory();
    let broker = start(dir.path(), 1);
    let mut native = crate::support::Client::connect(broker.addresses().native);
    let mut client = KafkaClient::connect(&broker);
    native.created("orders", 1, &[("cleanup.policy", "compact")]);
    client.produce("orders", 0, &batch(Codec::None, &["a"]));
    assert_eq!(delete_records(&mut client, 0, 1), (KafkaError::POLICY_VIOLATION, -1));
    native.alter("orders", &[("cleanup.policy", Some("compact,delete"))]);
    assert_eq!(delete_records(&mut client, 0, 1), (KafkaError::NONE, 1));
}

#[test]
fn deleted_records_stay_deleted() {
    let dir = directory();
    let restart = |broker: RunningBroker, shards| {
        broker.stop().expect("a clean stop");
        start(dir.path(), shards)
    };
    let mut broker = start(dir.path(), 2);
    let mut client = KafkaClient::connect(&broker);
    create(&mut client, vec![topic("orders", 2)], false);
    for _ in 0..5 {
        client.produce("orders", 1, &batch(Codec::None, &["a", "b"]));
    }
    assert_eq!(delete_records(&mut client, 1, 11), (KafkaError::OFFSET_OUT_OF_RANGE, -1));
    assert_eq!(delete_records(&mut client, 7, 0), (KafkaError::UNKNOWN_TOPIC_OR_PARTITION, -1));
    assert_eq!(delete_records(&mut client, 1, 5), (KafkaError::NONE, 5));
    assert_eq!(delete_records(&mut client, 1, 3), (KafkaError::NONE, 5), "never back");
    for shards in [1, 3] {
        broker = restart(broker, shards);
        let mut client = KafkaClient::connect(&broker);
        assert_eq!(client.fetch("orders", 1, 4).0.error_code, KafkaError::OFFSET_OUT_OF_RANGE);
        let (result, records) = client.fetch("orders", 1, 5);
        assert_eq!((result.error_code, result.log_start_offset, result.high_watermark), (KafkaError::NONE, 5, 10));
        assert!(!records.is_empty());
    }
    let mut client = KafkaClient::connect(&broker);
    assert_eq!(delete_records(&mut client, 1, -1), (KafkaError::NONE, 10));
    assert_eq!(client.produce("orders", 1, &batch(Codec::None, &["after"])).base_offset, 10);
}

#[test]
fn access_control_is_disabled() {
    let dir = directory();
    let broker = start(dir.path(), 1);
    let mut client = KafkaClient::connect(&broker);
    for version in ApiKey::DescribeAcls.api().offered.clone().expect("offered") {
        let response = client.ask(version, &DescribeAclsRequest::default());
        assert_eq!(response.decode::<DescribeAclsResponse<'_>>().error_code, KafkaError::SECURITY_DISABLED);
        let creations = [AclCreation::default(), AclCreation::default()].into_iter().collect();
        let response = client.ask(version, &CreateAclsRequest { creations });
        let created: CreateAclsResponse<'_> = response.decode();
        assert_eq!(created.results.iter().filter(|rule| rule.error_code == KafkaError::SECURITY_DISABLED).count(), 2);
        let filters = [AclFilter::default()].into_iter().collect();
        let response = client.ask(version, &DeleteAclsRequest { filters });
        let deleted: DeleteAclsResponse<'_> = response.decode();
        assert!(deleted.filter_results.iter().all(|filter| filter.error_code == KafkaError::SECURITY_DISABLED));
        assert_eq!(deleted.filter_results.iter().count(), 1);
    }
}

#[test]
fn a_broker_without_security_lists_no_users_as_kafka_does() {
    let dir = directory();
    let broker = start(dir.path(), 1);
    let response = KafkaClient::connect(&broker).ask(0, &DescribeUserScramCredentialsRequest::default());
    let described: DescribeUserScramCredentialsResponse<'_> = response.decode();
    assert_eq!((described.error_code, described.results.iter().count()), (KafkaError::NONE, 0));
}

#[test]
fn every_offered_version_gets_a_response_in_that_version() {
    let dir = directory();
    let broker = start(dir.path(), 1);
    let mut client = KafkaClient::connect(&broker);
    macro_rules! each_version {
        ($($request:ty => $response:ty;)*) => {$(
            for version in <$request as ouzel_protocol::kafka::Message<'_>>::API.api().offered.clone().expect("offered") {
                let response = client.ask(version, &<$request>::default());
                let _: $response = response.decode();
            }
        )*};
    }
    each_version! {
        CreateTopicsRequest<'_> => CreateTopicsResponse<'_>;
        DeleteTopicsRequest<'_> => DeleteTopicsResponse<'_>;
        DeleteRecordsRequest<'_> => DeleteRecordsResponse<'_>;
        OffsetForLeaderEpochRequest<'_> => OffsetForLeaderEpochResponse<'_>;
        DescribeConfigsRequest<'_> => DescribeConfigsResponse<'_>;
        AlterConfigsRequest<'_> => AlterConfigsResponse<'_>;
        DescribeLogDirsRequest<'_> => DescribeLogDirsResponse<'_>;
        CreatePartitionsRequest<'_> => CreatePartitionsResponse<'_>;
        IncrementalAlterConfigsRequest<'_> => IncrementalAlterConfigsResponse<'_>;
        ListPartitionReassignmentsRequest<'_> => ListPartitionReassignmentsResponse<'_>;
        AlterPartitionReassignmentsRequest<'_> => AlterPartitionReassignmentsResponse<'_>;
        ElectLeadersRequest<'_> => ElectLeadersResponse<'_>;
        AlterReplicaLogDirsRequest<'_> => AlterReplicaLogDirsResponse<'_>;
        CreateDelegationTokenRequest<'_> => CreateDelegationTokenResponse<'_>;
        RenewDelegationTokenRequest<'_> => RenewDelegationTokenResponse;
        ExpireDelegationTokenRequest<'_> => ExpireDelegationTokenResponse;
        DescribeDelegationTokenRequest<'_> => DescribeDelegationTokenResponse<'_>;
        UnregisterBrokerRequest => UnregisterBrokerResponse<'_>;
        DescribeClusterRequest => DescribeClusterResponse<'_>;
        DescribeQuorumRequest<'_> => DescribeQuorumResponse<'_>;
        UpdateFeaturesRequest<'_> => UpdateFeaturesResponse<'_>;
        DescribeAclsRequest<'_> => DescribeAclsResponse<'_>;
        CreateAclsRequest<'_> => CreateAclsResponse<'_>;
        DeleteAclsRequest<'_> => DeleteAclsResponse<'_>;
        SaslHandshakeRequest<'_> => SaslHandshakeResponse<'_>;
        SaslAuthenticateRequest<'_> => SaslAuthenticateResponse<'_>;
        DescribeClientQuotasRequest<'_> => DescribeClientQuotasResponse<'_>;
        AlterClientQuotasRequest<'_> => AlterClientQuotasResponse<'_>;
        DescribeUserScramCredentialsRequest<'_> => DescribeUserScramCredentialsResponse<'_>;
        AlterUserScramCredentialsRequest<'_> => AlterUserScramCredentialsResponse<'_>;
        ShareFetchRequest<'_> => ShareFetchResponse<'_>;
        ShareAcknowledgeRequest<'_> => ShareAcknowledgeResponse<'_>;
        DescribeProducersRequest<'_> => DescribeProducersResponse<'_>;
        ListConfigResourcesRequest<'_> => ListConfigResourcesResponse<'_>;
        DescribeTopicPartitionsRequest<'_> => DescribeTopicPartitionsResponse<'_>;
        ShareGroupHeartbeatRequest<'_> => ShareGroupHeartbeatResponse<'_>;
        ShareGroupDescribeRequest<'_> => ShareGroupDescribeResponse<'_>;
        DescribeShareGroupOffsetsRequest<'_> => DescribeShareGroupOffsetsResponse<'_>;
        AlterShareGroupOffsetsRequest<'_> => AlterShareGroupOffsetsResponse<'_>;
        DeleteShareGroupOffsetsRequest<'_> => DeleteShareGroupOffsetsResponse<'_>;
    }
    for version in ApiKey::CreateTopics.api().offered.clone().expect("offered") {
        let name = format!("v{version}");
        let body = CreateTopicsRequest { topics: [topic(&name, 2)].into_iter().collect(), ..Default::default() };
        let response = client.ask(version, &body);
        let result = response.decode::<CreateTopicsResponse<'_>>().topics.iter().next().expect("one topic");
        assert_eq!((result.name, result.error_code), (name.as_str(), KafkaError::NONE), "{:?}", result.error_message);
        let counts = if version >= 5 { (2, 1) } else { (-1, -1) };
        assert_eq!((result.num_partitions, result.replication_factor), counts);
        assert_eq!(result.topic_id != TopicId(0), version >= 7);
        let configs = result.configs.expect("nothing is hidden");
        assert_eq!(configs.is_empty(), version < 5);
        assert!(configs.iter().all(|config| config.config_source == config_source::DEFAULT && !config.read_only));
    }
}

#[test]
fn a_refusal_has_a_short_message() {
    let dir = directory();
    let broker = start(dir.path(), 1);
    let mut client = KafkaClient::connect(&broker);
    create(&mut client, vec![topic("orders", 1)], false);
    let long = "ü".repeat(16_000);
    let null = CreatableTopic {
        configs: [CreatableConfig { name: "segment.bytes", value: None }].into_iter().collect(),
        ..topic("null", 1)
    };
    let placed = |nodes: &[i32]| CreatableTopic {
        assignments: [CreatableAssignment { partition_index: 0, broker_ids: nodes.iter().copied().collect() }]
            .into_iter()
            .collect(),
        ..topic("placed", -1)
    };
    let with_counts = CreatableTopic { num_partitions: 1, ..placed(&[0]) };
    let unknown = CreatableTopic {
        configs: [CreatableConfig { name: &long, value: Some("1") }].into_iter().collect(),
        ..topic("unknown", 1)
    };
    let cases = [
        (topic(&long, 1), KafkaError::INVALID_TOPIC_EXCEPTION, ""),
        (topic("orders", 1), KafkaError::TOPIC_ALREADY_EXISTS, "Topic 'orders' already exists."),
        (unknown, KafkaError::INVALID_CONFIG, "unknown topic config"),
        (null, KafkaError::INVALID_CONFIG, "Null value not supported for topic configs: segment.bytes"),
        (placed(&[]), KafkaError::INVALID_REPLICA_ASSIGNMENT, "empty replica list"),
        (placed(&[0, 0]), KafkaError::INVALID_REPLICA_ASSIGNMENT, "more than once"),
        (with_counts, KafkaError::INVALID_REQUEST, "numPartitions was not set to -1"),
        (CreatableTopic { replication_factor: 0, ..topic("none", 1) }, KafkaError::INVALID_REPLICATION_FACTOR, "-1 to"),
    ];
    for (request, error, words) in cases {
        // Version 4 is the newest one whose strings have a length of 16 bits.
        for version in [4, 7] {
            let request = CreateTopicsRequest { topics: [request.clone()].into_iter().collect(), ..Default::default() };
            let response = client.ask(version, &request);
            let result = response.decode::<CreateTopicsResponse<'_>>().topics.iter().next().expect("one topic");
            let message = result.error_message.expect("a sentence");
            assert_eq!(result.error_code, error, "{message}");
            assert!(message.contains(words) && (1..=512).contains(&message.len()), "{message}");
        }
    }
}

#[test]
fn topics_that_are_listed_twice_are_not_deleted() {
    let dir = directory();
    let broker = start(dir.path(), 1);
    let mut client = KafkaClient::connect(&broker);
    create(&mut client, vec![topic("a", 1), topic("b", 1), topic("c", 1)], false);
    let metadata = client.ask(12, &MetadataRequest { topics: None, ..Default::default() });
    let metadata: MetadataResponse<'_> = metadata.decode();
    let ids: Vec<_> = metadata.topics.iter().map(|topic| topic.topic_id).collect();
    let named = |name| DeletableTopic { name: Some(name), topic_id: TopicId(0) };
    let by_id = |topic_id| DeletableTopic { name: None, topic_id };
    let topics = [
        named("a"),
        by_id(ids[0]),
        by_id(ids[1]),
        DeletableTopic { name: Some("c"), topic_id: ids[2] },
        by_id(TopicId(0)),
        named("nowhere"),
    ];
    let response = client.ask(6, &DeleteTopicsRequest { topics: topics.into_iter().collect(), ..Default::default() });
    let response: DeleteTopicsResponse<'_> = response.decode();
    let results: Vec<_> =
        response.responses.iter().map(|result| (result.name, result.error_code, result.error_message)).collect();
    let invalid = KafkaError::INVALID_REQUEST;
    assert_eq!(
        results,
        [
            (Some("a"), invalid, Some("Duplicate topic name.")),
            (None, invalid, Some("Duplicate topic id.")),
            (Some("b"), KafkaError::NONE, None),
            (Some("c"), invalid, Some("You may not specify both topic name and topic id.")),
            (None, invalid, Some("Neither topic name nor id were specified.")),
            (Some("nowhere"), KafkaError::UNKNOWN_TOPIC_OR_PARTITION, Some("This server does not host this topic.")),
        ]
    );
    let metadata = client.ask(12, &MetadataRequest { topics: None, ..Default::default() });
    let metadata: MetadataResponse<'_> = metadata.decode();
    assert_eq!(metadata.topics.iter().filter_map(|topic| topic.name).collect::<Vec<_>>(), ["a", "c"]);
}

#[test]
fn new_partitions_may_be_placed_on_this_node_only() {
    let dir = directory();
    let broker = start(dir.path(), 1);
    let mut client = KafkaClient::connect(&broker);
    create(&mut client, vec![topic("orders", 1), topic("bills", 1)], false);
    let mut grow = |changes: Vec<(&str, Option<&[&[i32]]>)>| {
        let to_topic = |(name, nodes): (&'static str, Option<&[&[i32]]>)| CreatePartitionsTopic {
            name,
            count: 3,
            assignments: nodes.map(|nodes| {
                let to_assignment =
                    |nodes: &&[i32]| CreatePartitionsAssignment { broker_ids: nodes.iter().copied().collect() };
                nodes.iter().map(to_assignment).collect()
            }),
        };
        let named = |name: &str| {
            if name == "orders" {
                "orders"
            } else if name == "bills" {
                "bills"
            } else {
                "nowhere"
            }
        };
        let topics = changes.into_iter().map(|(name, nodes)| to_topic((named(name), nodes))).collect();
        let response = client.ask(3, &CreatePartitionsRequest { topics, ..Default::default() });
        let response: CreatePartitionsResponse<'_> = response.decode();
        response.results.iter().map(|result| result.error_code).collect::<Vec<_>>()
    };
    assert_eq!(grow(vec![("orders", Some(&[&[0]]))]), [KafkaError::INVALID_REPLICA_ASSIGNMENT], "one of two");
    assert_eq!(grow(vec![("orders", Some(&[&[0], &[7]]))]), [KafkaError::INVALID_REPLICA_ASSIGNMENT]);
    assert_eq!(
        grow(vec![("bills", None), ("nowhere", None), ("bills", None), ("orders", Some(&[&[0], &[0]]))]),
        [
            KafkaError::INVALID_REQUEST,
            KafkaError::UNKNOWN_TOPIC_OR_PARTITION,
            KafkaError::INVALID_REQUEST,
            KafkaError::NONE
        ]
    );
    assert_eq!(grow(vec![("orders", None), ("bills", None)]), [KafkaError::INVALID_PARTITIONS, KafkaError::NONE]);
}

#[test]
fn of_several_deletions_in_one_partition_the_highest_offset_counts() {
    let dir = directory();
    let broker = start(dir.path(), 2);
    let mut client = KafkaClient::connect(&broker);
    create(&mut client, vec![topic("orders", 2)], false);
    for partition in [0, 1] {
        client.produce("orders", partition, &batch(Codec::None, &["a", "b", "c", "d", "e", "f"]));
    }
    let partitions = [(0, 2), (1, 5), (1, 3), (1, 4), (0, -2), (9, 0)];
    let partitions = partitions.map(|(partition_index, offset)| DeleteRecordsPartition { partition_index, offset });
    let topic = DeleteRecordsTopic { name: "orders", partitions: partitions.into_iter().collect() };
    let nowhere = DeleteRecordsPartition { partition_index: 0, offset: 0 };
    let nowhere = DeleteRecordsTopic { name: "nowhere", partitions: [nowhere].into_iter().collect() };
    let response =
        client.ask(2, &DeleteRecordsRequest { topics: [topic, nowhere].into_iter().collect(), timeout_ms: 1000 });
    let response: DeleteRecordsResponse<'_> = response.decode();
    let results: Vec<_> = response
        .topics
        .iter()
        .flat_map(|topic| topic.partitions.iter().collect::<Vec<_>>())
        .map(|partition| (partition.error_code, partition.low_watermark))
        .collect();
    let unknown = (KafkaError::UNKNOWN_TOPIC_OR_PARTITION, -1);
    assert_eq!(
        results,
        [
            (KafkaError::NONE, 2),
            (KafkaError::NONE, 5),
            (KafkaError::NONE, 5),
            (KafkaError::NONE, 5),
            (KafkaError::OFFSET_OUT_OF_RANGE, -1),
            unknown,
            unknown
        ]
    );
    for (partition, timestamp, expected) in [(0, -2, 2), (1, -2, 5), (1, 1000, 5), (1, -1, 6)] {
        let partition_request = ListOffsetsPartition { partition_index: partition, timestamp, ..Default::default() };
        let topic = ListOffsetsTopic { name: "orders", partitions: [partition_request].into_iter().collect() };
        let response =
            client.ask(7, &ListOffsetsRequest { topics: [topic].into_iter().collect(), ..Default::default() });
        let topic = response.decode::<ListOffsetsResponse<'_>>().topics.iter().next().expect("one topic");
        let result = topic.partitions.iter().next().expect("one partition");
        assert_eq!((result.error_code, result.offset), (KafkaError::NONE, expected), "{partition} {timestamp}");
    }
}
