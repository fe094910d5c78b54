//! Tests consumer groups over the native protocol by sending the individual requests by hand, with groups on every
//! shard. It also covers how groups of Kafka clients look to native tools, and groups that mix members of both
//! protocols.

use std::net::SocketAddr;
use std::path::Path;

use ouzel_broker::RunningBroker;
use ouzel_broker_core::ClusterKey;
use ouzel_client::{Client as LibraryClient, ClientConfig, ErrorCode, GroupDescription};
use ouzel_protocol::kafka::{
    Array, ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, DeleteGroupsRequest, DeleteGroupsResponse,
    JoinGroupRequest, JoinGroupResponse, JoinProtocol, KafkaError, ListGroupsRequest, ListGroupsResponse, MemberTopic,
    OffsetCommitPartition, OffsetCommitRequest, OffsetCommitResponse, OffsetCommitTopic, OffsetDeletePartition,
    OffsetDeleteRequest, OffsetDeleteResponse, OffsetDeleteTopic, OffsetFetchGroup, OffsetFetchRequest,
    OffsetFetchResponse, OffsetFetchTopic, SyncAssignment, SyncGroupRequest, SyncGroupResponse,
};
use ouzel_protocol::{PartitionIndex, TopicId};

use crate::support::kafka::KafkaClient;
use crate::support::{self, Client, directory};

fn start(data_dir: &Path, shards: u16) -> RunningBroker {
    let mut config = support::config(data_dir, shards);
    config.kafka = Some(SocketAddr::from(([127, 0, 0, 1], 0)));
    config.cluster_settings.set_number(ClusterKey::RebalanceDelayMs, 0);
    support::try_start(config).expect("the broker starts")
}

fn joining<'a>(group: &'a str, member: &'a str) -> ConsumerGroupHeartbeatRequest<'a> {
    ConsumerGroupHeartbeatRequest {
        group_id: group,
        member_id: member,
        rebalance_timeout_ms: 60_000,
        subscribed_topic_names: Some(["orders"].into()),
        topic_partitions: Some(Array::EMPTY),
        ..ConsumerGroupHeartbeatRequest::default()
    }
}

fn living<'a>(
    group: &'a str,
    member: &'a str,
    epoch: i32,
    owned: Option<(TopicId, &'a [i32])>,
) -> ConsumerGroupHeartbeatRequest<'a> {
    ConsumerGroupHeartbeatRequest {
        group_id: group,
        member_id: member,
        member_epoch: epoch,
        topic_partitions: owned
            .map(|(topic_id, indexes)| [MemberTopic { topic_id, partitions: indexes.into() }].into()),
        ..ConsumerGroupHeartbeatRequest::default()
    }
}

/// The outcome of a heartbeat: the epoch, and the partitions of the only topic if they changed.
#[derive(Debug, PartialEq, Eq)]
struct HeartbeatResult {
    epoch: i32,
    partitions: Option<Vec<i32>>,
}

fn heartbeat(client: &mut Client, request: &ConsumerGroupHeartbeatRequest<'_>) -> Result<HeartbeatResult, KafkaError> {
    let response = client.control(1, request);
    let response: ConsumerGroupHeartbeatResponse<'_> = response.decode();
    if !response.error_code.is_none() {
        assert!(
            response.error_message.is_some_and(|message| !message.is_empty()),
            "{:?} has no reason",
            response.error_code
        );
        return Err(response.error_code);
    }
    let partitions = response.assignment.map(|assignment| {
        let topics = assignment.topic_partitions.iter();
        topics.flat_map(|topic| Vec::from_iter(&topic.partitions)).collect()
    });
    Ok(HeartbeatResult { epoch: response.member_epoch, partitions })
}

/// Commits offsets of `(topic id, partition, offset)` as a member, or as a client without a group.
fn commit(
    client: &mut Client,
    group: &str,
    (member_id, epoch): (&str, i32),
    partitions: &[(TopicId, i32, i64)],
) -> Vec<KafkaError> {
    let topic = |(topic_id, partition, offset): &(TopicId, i32, i64)| OffsetCommitTopic {
        topic_id: *topic_id,
        partitions: [OffsetCommitPartition {
            partition_index: *partition,
            committed_offset: *offset,
            ..OffsetCommitPartition::default()
        }]
        .into(),
        ..OffsetCommitTopic::default()
    };
    let request = OffsetCommitRequest {
        group_id: group,
        member_id,
        generation_id_or_member_epoch: epoch,
        topics: partitions.iter().map(topic).collect(),
        ..OffsetCommitRequest::default()
    };
    let response = client.control(10, &request);
    let topics = response.decode::<OffsetCommitResponse<'_>>().topics;
    topics.iter().map(|topic| topic.partitions.iter().next().expect("one partition").error_code).collect()
}

/// A client that is no member.
const NOBODY: (&str, i32) = ("", -1);

/// Returns the committed partitions and offsets of the topic `orders`: all of them, or those in `requested`.
fn committed(client: &mut Client, group: &str, requested: Option<&[i32]>) -> Vec<(i32, i64)> {
    let topics = requested.map(|indexes| {
        [OffsetFetchTopic { name: "orders", partition_indexes: indexes.into(), ..OffsetFetchTopic::default() }].into()
    });
    let group_request = OffsetFetchGroup { group_id: group, topics, ..OffsetFetchGroup::default() };
    let response =
        client.control(9, &OffsetFetchRequest { groups: [group_request].into(), ..OffsetFetchRequest::default() });
    let result = response.decode::<OffsetFetchResponse<'_>>().groups.iter().next().expect("one group");
    assert_eq!(result.error_code, KafkaError::NONE);
    let partitions = result.topics.iter().flat_map(|topic| Vec::from_iter(&topic.partitions));
    partitions
        .filter(|partition| partition.committed_offset >= 0)
        .map(|partition| (partition.partition_index, partition.committed_offset))
        .collect()
}

/// Describes a group with the client library.
fn describe(broker: &RunningBroker, group: &str) -> Result<GroupDescription, Option<ErrorCode>> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    runtime.block_on(async {
        let address = broker.addresses().native.to_string();
        let client =
            LibraryClient::connect(address.as_str(), ClientConfig::default()).await.expect("the broker responds");
        client.admin().describe_group(group).await.map_err(|error| error.code())
    })
}

fn list(client: &mut Client, states: &[&str], kinds: &[&str]) -> usize {
    let response = client.control(5, &ListGroupsRequest { states_filter: states.into(), types_filter: kinds.into() });
    let response: ListGroupsResponse<'_> = response.decode();
    assert_eq!(response.error_code, KafkaError::NONE);
    response.groups.len()
}

fn delete(client: &mut Client, group: &str) -> KafkaError {
    let response = client.control(2, &DeleteGroupsRequest { groups_names: [group].into() });
    response.decode::<DeleteGroupsResponse<'_>>().results.iter().next().expect("one group").error_code
}

/// Deletes committed offsets of `(topic, partition)`. Returns the error of the group, or the errors of the partitions.
fn delete_offsets(client: &mut Client, group: &str, partitions: &[(&str, i32)]) -> Result<Vec<KafkaError>, KafkaError> {
    let topics = partitions.iter().map(|(name, partition)| OffsetDeleteTopic {
        name,
        partitions: [OffsetDeletePartition { partition_index: *partition }].into(),
    });
    let response = client.control(0, &OffsetDeleteRequest { group_id: group, topics: topics.collect() });
    let response: OffsetDeleteResponse<'_> = response.decode();
    if !response.error_code.is_none() {
        return Err(response.error_code);
    }
    let codes = response.topics.iter().map(|topic| topic.partitions.iter().next().expect("one partition").error_code);
    Ok(codes.collect())
}

#[test]
fn offsets_of_a_group_without_members_are_kept_changed_and_deleted() {
    let dir = directory();
    let topic = {
        let broker = start(dir.path(), 3);
        let mut client = Client::connect(broker.addresses().native);
        let topic = client.created("orders", 3, &[]);
        // Before the first commit `__consumer_offsets` does not exist.
        assert_eq!(committed(&mut client, "g", None), []);
        assert_eq!(list(&mut client, &[], &[]), 0);
        assert_eq!(describe(&broker, "g"), Err(Some(ErrorCode::GroupIdNotFound)));
        assert_eq!(delete(&mut client, "g"), KafkaError::GROUP_ID_NOT_FOUND);
        assert_eq!(delete_offsets(&mut client, "g", &[("orders", 0)]), Err(KafkaError::GROUP_ID_NOT_FOUND));
        assert_eq!(client.metadata(None).topics.len(), 1, "a question creates nothing");
        // The client may connect to any shard, and so may the group belong to any. Each partition has an outcome of its
        // own.
        for (number, address) in (0..12).zip(broker.addresses().shards.iter().cycle()) {
            let mut client = Client::connect(*address);
            let partitions = [(topic, 2, 7), (TopicId(9), 0, 1), (topic, 3, 1), (topic, 0, number)];
            let unknown_id = KafkaError::UNKNOWN_TOPIC_ID;
            let unknown = KafkaError::UNKNOWN_TOPIC_OR_PARTITION;
            let expected = [KafkaError::NONE, unknown_id, unknown, KafkaError::NONE];
            assert_eq!(commit(&mut client, &format!("group-{number}"), NOBODY, &partitions), expected);
        }
        broker.stop().expect("a clean stop");
        topic
    };
    let broker = start(dir.path(), 2);
    let mut client = Client::connect(broker.addresses().native);
    for number in 0..12 {
        let group = format!("group-{number}");
        assert_eq!(committed(&mut client, &group, None), [(0, number), (2, 7)]);
        assert_eq!(committed(&mut client, &group, Some(&[2, 1])), [(2, 7)]);
    }
    assert_eq!(list(&mut client, &["empty"], &["classic"]), 12);
    assert_eq!(list(&mut client, &["stable"], &[]), 0);
    let described = describe(&broker, "group-3").expect("a group");
    assert_eq!((described.kind.as_str(), described.state.as_str(), described.members.len()), ("Classic", "Empty", 0));
    let codes = delete_offsets(&mut client, "group-3", &[("orders", 0), ("bills", 0), ("orders", 1), ("orders", 3)]);
    let unknown = KafkaError::UNKNOWN_TOPIC_OR_PARTITION;
    assert_eq!(codes, Ok(vec![KafkaError::NONE, unknown, KafkaError::NONE, unknown]));
    assert_eq!(committed(&mut client, "group-3", None), [(2, 7)]);
    assert_eq!(delete(&mut client, "group-3"), KafkaError::NONE);
    assert_eq!(committed(&mut client, "group-3", None), []);
    assert_eq!(commit(&mut client, "", NOBODY, &[(topic, 0, 1)]), [KafkaError::NONE], "as Kafka lets it");
    let long = "g".repeat(2000);
    assert_eq!(commit(&mut client, &long, NOBODY, &[(topic, 0, 1)]), [KafkaError::INVALID_GROUP_ID]);
    broker.stop().expect("a clean stop");
}

#[test]
fn two_members_share_a_topic_and_a_partition_moves_only_after_its_release() {
    let dir = directory();
    let broker = start(dir.path(), 2);
    let mut one = Client::connect(broker.addresses().shards[0]);
    let mut two = Client::connect(broker.addresses().shards[1]);
    let topic = one.created("orders", 4, &[]);
    let first = heartbeat(&mut one, &joining("g", "a")).expect("it joins");
    assert_eq!(first.partitions, Some(vec![0, 1, 2, 3]));
    assert_eq!(
        heartbeat(&mut one, &living("g", "a", first.epoch, Some((topic, &[0, 1, 2, 3])))).unwrap().partitions,
        None
    );
    assert_eq!(commit(&mut one, "g", ("a", first.epoch), &[(topic, 0, 5)]), [KafkaError::NONE]);

    let second = heartbeat(&mut two, &joining("g", "b")).expect("it joins");
    assert_eq!(second.partitions, Some(Vec::new()), "everything is still the other's");
    let result = heartbeat(&mut one, &living("g", "a", first.epoch, None)).expect("it lives");
    let kept = result.partitions.expect("another assignment");
    assert_eq!((kept.len(), result.epoch), (2, first.epoch), "it has half to give back, and its epoch until it has");
    let nothing = heartbeat(&mut two, &living("g", "b", second.epoch, Some((topic, &[])))).expect("it lives");
    assert!(nothing.partitions.is_none_or(|partitions| partitions.is_empty()), "not given back yet");
    let result = heartbeat(&mut one, &living("g", "a", result.epoch, Some((topic, &kept)))).expect("it lives");
    assert!(result.epoch > first.epoch);
    let given = heartbeat(&mut two, &living("g", "b", second.epoch, None)).expect("it lives");
    let mut all = [kept, given.partitions.expect("the other half")].concat();
    all.sort_unstable();
    assert_eq!(all, [0, 1, 2, 3]);

    // Only members may commit.
    assert_eq!(commit(&mut one, "g", ("c", result.epoch), &[(topic, 0, 6)]), [KafkaError::UNKNOWN_MEMBER_ID]);
    assert_eq!(commit(&mut one, "g", NOBODY, &[(topic, 0, 6)]), [KafkaError::UNKNOWN_MEMBER_ID]);
    assert_eq!(commit(&mut one, "g", ("a", result.epoch), &[(topic, 0, 6)]), [KafkaError::NONE]);
    assert_eq!(delete(&mut one, "g"), KafkaError::NON_EMPTY_GROUP);
    assert_eq!(delete_offsets(&mut one, "g", &[("orders", 0)]), Ok(vec![KafkaError::GROUP_SUBSCRIBED_TO_TOPIC]));
    assert_eq!(list(&mut one, &[], &["consumer"]), 1);
    let described = describe(&broker, "g").expect("a group");
    let names: Vec<_> = described.members.iter().map(|member| member.member_id.as_str()).collect();
    assert_eq!((described.kind.as_str(), names), ("Consumer", vec!["a", "b"]));
    let member = &described.members[0];
    assert_eq!(
        (member.client_id.as_str(), member.host.as_str(), &member.topics[..]),
        ("test", "/127.0.0.1", &["orders".to_owned()][..])
    );
    assert_eq!(member.assignment[0].partitions.len(), 2);

    // One member leaves, and the other one gets all partitions.
    let left = heartbeat(&mut two, &living("g", "b", -1, None)).expect("it leaves");
    assert_eq!(left.epoch, -1);
    let result = heartbeat(&mut one, &living("g", "a", result.epoch, None)).expect("it lives");
    assert_eq!(result.partitions, Some(vec![0, 1, 2, 3]));
    assert_eq!(heartbeat(&mut two, &living("g", "b", given.epoch, None)), Err(KafkaError::UNKNOWN_MEMBER_ID));
    let wrong = result.epoch + 7;
    assert_eq!(heartbeat(&mut one, &living("g", "a", wrong, None)), Err(KafkaError::FENCED_MEMBER_EPOCH));
    broker.stop().expect("a clean stop");
}

#[test]
fn a_commit_with_an_earlier_epoch_counts_for_the_partitions_of_that_epoch_even_after_a_restart() {
    let dir = directory();
    let mut broker = start(dir.path(), 2);
    let mut client = Client::connect(broker.addresses().native);
    let topic = client.created("orders", 1, &[]);
    let first = heartbeat(&mut client, &joining("g", "a")).expect("it joins").epoch;
    assert_eq!(client.grow("orders", 2).error, ErrorCode::None);
    let second = heartbeat(&mut client, &living("g", "a", first, None)).expect("it lives");
    assert_eq!((second.epoch, second.partitions), (first + 1, Some(vec![0, 1])));
    let stale = KafkaError::STALE_MEMBER_EPOCH;
    for _ in 0..2 {
        let mut commit = |epoch, partition| commit(&mut client, "g", ("a", epoch), &[(topic, partition, 1)])[0];
        let errors = [commit(first - 1, 0), commit(first, 0), commit(first, 1), commit(first + 1, 1)];
        assert_eq!(errors, [stale, KafkaError::NONE, stale, KafkaError::NONE]);
        broker.stop().expect("a clean stop");
        broker = start(dir.path(), 1);
        client = Client::connect(broker.addresses().native);
    }
    broker.stop().expect("a clean stop");
}

#[test]
fn an_illegal_join_is_refused_with_its_error_code() {
    let dir = directory();
    let broker = start(dir.path(), 1);
    let mut client = Client::connect(broker.addresses().native);
    client.created("orders", 1, &[]);
    let cases = [
        (joining("", "m"), KafkaError::INVALID_GROUP_ID),
        (joining("g", ""), KafkaError::INVALID_REQUEST),
        (
            ConsumerGroupHeartbeatRequest { subscribed_topic_names: None, ..joining("g", "m") },
            KafkaError::INVALID_REQUEST,
        ),
        (
            ConsumerGroupHeartbeatRequest { server_assignor: Some("mine"), ..joining("g", "m") },
            KafkaError::UNSUPPORTED_ASSIGNOR,
        ),
        (
            ConsumerGroupHeartbeatRequest { subscribed_topic_regex: Some("("), ..joining("g", "m") },
            KafkaError::INVALID_REGULAR_EXPRESSION,
        ),
        (living("none", "m", 1, None), KafkaError::GROUP_ID_NOT_FOUND),
    ];
    for (request, code) in cases {
        assert_eq!(heartbeat(&mut client, &request), Err(code), "{request:?}");
    }
    let pattern = ConsumerGroupHeartbeatRequest {
        subscribed_topic_names: None,
        subscribed_topic_regex: Some("ord.*"),
        ..joining("g", "m")
    };
    assert_eq!(heartbeat(&mut client, &pattern).expect("it joins").partitions, Some(vec![0]));
    broker.stop().expect("a clean stop");
}

#[test]
fn a_classic_group_shows_the_partitions_that_its_leader_assigned() {
    let dir = directory();
    let broker = start(dir.path(), 2);
    let mut native = Client::connect(broker.addresses().native);
    let topic = native.created("orders", 4, &[]);
    assert_eq!(commit(&mut native, "g", NOBODY, &[(topic, 0, 1)]), [KafkaError::NONE]);
    let mut kafka = KafkaClient::connect(&broker);
    let subscription = b"\x00\x01\x00\x00\x00\x01\x00\x06orders\xff\xff\xff\xff\x00\x00\x00\x00";
    let join_request = |member_id| JoinGroupRequest {
        group_id: "g",
        session_timeout_ms: 10_000,
        rebalance_timeout_ms: 10_000,
        member_id,
        protocol_type: "consumer",
        protocols: [JoinProtocol { name: "range", metadata: subscription }].into_iter().collect(),
        ..JoinGroupRequest::default()
    };
    let response = kafka.ask(9, &join_request(""));
    let member_id = response.decode::<JoinGroupResponse<'_>>().member_id.to_owned();
    let response = kafka.ask(9, &join_request(&member_id));
    let joined: JoinGroupResponse<'_> = response.decode();
    assert_eq!(joined.error_code, KafkaError::NONE);
    let assignment = b"\x00\x01\x00\x00\x00\x01\x00\x06orders\x00\x00\x00\x03\x00\x00\x00\x03\x00\x00\x00\x01\x00\x00\x00\x03\xff\xff\xff\xff";
    let sync = SyncGroupRequest {
        group_id: "g",
        generation_id: joined.generation_id,
        member_id: &member_id,
        protocol_type: Some("consumer"),
        protocol_name: Some("range"),
        assignments: [SyncAssignment { member_id: &member_id, assignment }].into_iter().collect(),
        ..SyncGroupRequest::default()
    };
    assert_eq!(kafka.ask(5, &sync).decode::<SyncGroupResponse<'_>>().error_code, KafkaError::NONE);
    let described = describe(&broker, "g").expect("a group");
    assert_eq!((described.kind.as_str(), described.state.as_str()), ("Classic", "Stable"));
    assert_eq!((described.assignor.as_str(), described.epoch), ("range", None));
    let member = &described.members[0];
    assert_eq!((member.member_id.as_str(), &member.topics[..]), (member_id.as_str(), &["orders".to_owned()][..]));
    let assigned = &member.assignment[0];
    assert_eq!(assigned.name, "orders");
    assert_eq!(assigned.partitions, [PartitionIndex(1), PartitionIndex(3)], "in order, none twice");
    broker.stop().expect("a clean stop");
}

#[test]
fn members_of_both_protocols_are_in_one_group() {
    let dir = directory();
    let broker = start(dir.path(), 2);
    let mut native = Client::connect(broker.addresses().native);
    let topic = native.created("orders", 2, &[]);
    let mut kafka = KafkaClient::connect(&broker);
    let first = heartbeat(&mut native, &joining("g", "native")).expect("it joins");
    assert_eq!(first.partitions, Some(vec![0, 1]));
    let mut epoch = 0;
    let mut kafka_heartbeat = |owned: Option<&[i32]>| {
        let owned_topics = owned.map(|numbers| {
            let topics = if epoch == 0 {
                None
            } else {
                Some(MemberTopic { topic_id: topic, partitions: numbers.iter().copied().collect() })
            };
            topics.into_iter().collect()
        });
        let request = ConsumerGroupHeartbeatRequest {
            group_id: "g",
            member_id: "kafka",
            member_epoch: epoch,
            rebalance_timeout_ms: 60_000,
            subscribed_topic_names: Some(["orders"].into_iter().collect()),
            topic_partitions: owned_topics,
            ..ConsumerGroupHeartbeatRequest::default()
        };
        let response = kafka.ask(1, &request);
        let response: ConsumerGroupHeartbeatResponse<'_> = response.decode();
        assert_eq!(response.error_code, KafkaError::NONE);
        epoch = response.member_epoch;
        let topics = response.assignment.map(|assignment| assignment.topic_partitions);
        topics.map(|topics| {
            topics.iter().flat_map(|topic| topic.partitions.iter().collect::<Vec<_>>()).collect::<Vec<_>>()
        })
    };
    assert_eq!(kafka_heartbeat(Some(&[])), Some(Vec::new()));
    let result = heartbeat(&mut native, &living("g", "native", first.epoch, None)).expect("it lives");
    let kept = result.partitions.expect("half of it");
    assert_eq!(kept.len(), 1);
    heartbeat(&mut native, &living("g", "native", result.epoch, Some((topic, &kept)))).expect("it gives back");
    let given = kafka_heartbeat(None).expect("the other half");
    assert_eq!(given.len(), 1);
    assert_ne!(given, kept);
    let described = describe(&broker, "g").expect("a group");
    let names: Vec<_> = described.members.iter().map(|member| member.member_id.as_str()).collect();
    assert_eq!(names, ["kafka", "native"]);
    broker.stop().expect("a clean stop");
}
