//! Tests consumer groups over the Kafka protocol by sending the individual requests by hand. The groups are spread over
//! all shards, and their members and offsets must survive a restart.

mod consumer_protocol;

use std::net::SocketAddr;
use std::path::Path;

use ouzel_broker::RunningBroker;
use ouzel_broker_core::ClusterKey;
use ouzel_protocol::Codec;
use ouzel_protocol::TopicId;
use ouzel_protocol::kafka::{
    ApiKey, Array, DeleteGroupsRequest, DeleteGroupsResponse, DeleteTopicsRequest, DescribeGroupsRequest,
    DescribeGroupsResponse, FindCoordinatorRequest, FindCoordinatorResponse, HeartbeatRequest, HeartbeatResponse,
    JoinGroupRequest, JoinGroupResponse, JoinProtocol, KafkaError, LeaveGroupRequest, LeaveGroupResponse,
    LeavingMember, ListGroupsRequest, ListGroupsResponse, MetadataRequest, MetadataResponse, OffsetCommitPartition,
    OffsetCommitRequest, OffsetCommitResponse, OffsetCommitTopic, OffsetDeletePartition, OffsetDeleteRequest,
    OffsetDeleteResponse, OffsetDeleteTopic, OffsetFetchGroup, OffsetFetchRequest, OffsetFetchResponse,
    OffsetFetchTopic, SyncAssignment, SyncGroupRequest, SyncGroupResponse, coordinator_type,
};

use crate::support;
use crate::support::directory;
use crate::support::kafka::{KafkaClient, batch};

fn start(data_dir: &Path, shards: u16) -> RunningBroker {
    let mut config = support::config(data_dir, shards);
    config.kafka = Some(SocketAddr::from(([127, 0, 0, 1], 0)));
    config.cluster_settings.set_number(ClusterKey::RebalanceDelayMs, 0);
    support::try_start(config).expect("the broker starts")
}

fn find(client: &mut KafkaClient, groups: &[&str]) -> Vec<KafkaError> {
    let request = FindCoordinatorRequest {
        coordinator_keys: groups.iter().copied().collect(),
        ..FindCoordinatorRequest::default()
    };
    let response = client.ask(4, &request);
    let coordinators = response.decode::<FindCoordinatorResponse<'_>>().coordinators;
    coordinators.iter().map(|coordinator| coordinator.error_code).collect()
}

fn join_request<'a>(group_id: &'a str, member_id: &'a str) -> JoinGroupRequest<'a> {
    JoinGroupRequest {
        group_id,
        session_timeout_ms: 10_000,
        rebalance_timeout_ms: 10_000,
        member_id,
        protocol_type: "consumer",
        protocols: [JoinProtocol { name: "range", metadata: b"what I read" }].into_iter().collect(),
        ..JoinGroupRequest::default()
    }
}

#[derive(Clone, Default)]
struct JoinResult {
    error: KafkaError,
    member_id: String,
    leader: String,
    generation: i32,
    members: usize,
}

fn join(client: &mut KafkaClient, group_id: &str, member_id: &str) -> JoinResult {
    let response = client.ask(9, &join_request(group_id, member_id));
    joined(&response.decode())
}

fn joined(response: &JoinGroupResponse<'_>) -> JoinResult {
    JoinResult {
        error: response.error_code,
        member_id: response.member_id.to_owned(),
        leader: response.leader.to_owned(),
        generation: response.generation_id,
        members: response.members.len(),
    }
}

/// Joins an empty group and syncs as its leader.
fn join_alone(client: &mut KafkaClient, group_id: &str) -> JoinResult {
    let first = join(client, group_id, "");
    assert_eq!(first.error, KafkaError::MEMBER_ID_REQUIRED);
    let second = join(client, group_id, &first.member_id);
    assert_eq!((second.error, &second.leader, second.members), (KafkaError::NONE, &first.member_id, 1));
    let assignment = SyncAssignment { member_id: &second.member_id, assignment: b"all of it" };
    let request = SyncGroupRequest {
        group_id,
        generation_id: second.generation,
        member_id: &second.member_id,
        protocol_type: Some("consumer"),
        protocol_name: Some("range"),
        assignments: [assignment].into_iter().collect(),
        ..SyncGroupRequest::default()
    };
    let response = client.ask(5, &request);
    let response: SyncGroupResponse<'_> = response.decode();
    assert_eq!((response.error_code, response.assignment), (KafkaError::NONE, &b"all of it"[..]));
    second
}

fn heartbeat(client: &mut KafkaClient, group_id: &str, member: &JoinResult) -> KafkaError {
    let request = HeartbeatRequest {
        group_id,
        generation_id: member.generation,
        member_id: &member.member_id,
        ..HeartbeatRequest::default()
    };
    client.ask(4, &request).decode::<HeartbeatResponse>().error_code
}

fn commit(
    client: &mut KafkaClient,
    group_id: &str,
    member: Option<&JoinResult>,
    topic: &str,
    partitions: &[(i32, i64, &str)],
) -> Vec<KafkaError> {
    commit_in(8, client, group_id, member, topic, partitions)
}

/// Commits as [`commit`] does, with a given version of the request.
fn commit_in<'a>(
    version: i16,
    client: &mut KafkaClient,
    group_id: &str,
    member: Option<&JoinResult>,
    topic: &str,
    partitions: &[(i32, i64, &'a str)],
) -> Vec<KafkaError> {
    let to_partition = |(partition_index, committed_offset, note): &(i32, i64, &'a str)| OffsetCommitPartition {
        partition_index: *partition_index,
        committed_offset: *committed_offset,
        committed_leader_epoch: 3,
        committed_metadata: Some(*note),
    };
    let topics = OffsetCommitTopic {
        name: topic,
        partitions: partitions.iter().map(to_partition).collect(),
        ..OffsetCommitTopic::default()
    };
    let request = OffsetCommitRequest {
        group_id,
        generation_id_or_member_epoch: member.map_or(-1, |member| member.generation),
        member_id: member.map_or("", |member| &member.member_id),
        topics: [topics].into_iter().collect(),
        ..OffsetCommitRequest::default()
    };
    let response = client.ask(version, &request);
    let topic = response.decode::<OffsetCommitResponse<'_>>().topics.iter().next().expect("one topic");
    topic.partitions.iter().map(|partition| partition.error_code).collect()
}

/// Returns the partition, offset, leader epoch and metadata of each requested partition, or of all partitions if
/// `requested` is `None`.
fn fetch(client: &mut KafkaClient, group_id: &str, requested: Option<(&str, &[i32])>) -> Vec<(i32, i64, i32, String)> {
    let topics = requested.map(|(name, partitions)| {
        let partition_indexes = partitions.iter().copied().collect();
        let topic = OffsetFetchTopic { name, partition_indexes, ..OffsetFetchTopic::default() };
        [topic].into_iter().collect()
    });
    let group = OffsetFetchGroup { group_id, topics, ..OffsetFetchGroup::default() };
    let requested = OffsetFetchRequest { groups: [group].into_iter().collect(), ..OffsetFetchRequest::default() };
    let response = client.ask(8, &requested);
    let group = response.decode::<OffsetFetchResponse<'_>>().groups.iter().next().expect("one group");
    assert_eq!(group.error_code, KafkaError::NONE);
    let topics = group.topics.iter();
    topics
        .flat_map(|topic| {
            let to_partition = |result: ouzel_protocol::kafka::OffsetFetchPartitionResponse<'_>| {
                let note = result.metadata.unwrap_or("null").to_owned();
                (result.partition_index, result.committed_offset, result.committed_leader_epoch, note)
            };
            topic.partitions.iter().map(to_partition).collect::<Vec<_>>()
        })
        .collect()
}

fn describe(client: &mut KafkaClient, group_id: &str) -> (KafkaError, String, usize) {
    let request =
        DescribeGroupsRequest { groups: [group_id].into_iter().collect(), ..DescribeGroupsRequest::default() };
    let response = client.ask(5, &request);
    let result = response.decode::<DescribeGroupsResponse<'_>>().groups.iter().next().expect("one group");
    (result.error_code, result.group_state.to_owned(), result.members.len())
}

fn list(client: &mut KafkaClient, states: &[&str]) -> Vec<(String, String)> {
    let request = ListGroupsRequest { states_filter: states.iter().copied().collect(), ..ListGroupsRequest::default() };
    let response = client.ask(5, &request);
    let response: ListGroupsResponse<'_> = response.decode();
    assert_eq!(response.error_code, KafkaError::NONE);
    let mut listed: Vec<_> =
        response.groups.iter().map(|group| (group.group_id.to_owned(), group.group_state.to_owned())).collect();
    listed.sort();
    listed
}

fn topic_id(client: &mut KafkaClient, name: &str) -> TopicId {
    let response = client.ask(12, &MetadataRequest { topics: None, ..MetadataRequest::default() });
    let topics = response.decode::<MetadataResponse<'_>>().topics;
    topics.iter().find(|topic| topic.name == Some(name)).expect("it is there").topic_id
}

#[test]
fn groups_with_members_and_offsets_survive_a_restart() {
    let dir = directory();
    // Enough names that every shard has some of the groups.
    let names: Vec<String> = (0..12).map(|number| format!("group-{number}")).collect();
    let members: Vec<JoinResult> = {
        let broker = start(dir.path(), 3);
        let mut client = KafkaClient::connect(&broker);
        client.create("orders");
        assert_eq!(describe(&mut client, "group-0"), (KafkaError::NONE, "Dead".to_owned(), 0), "before there was any");
        assert_eq!(list(&mut client, &[]), []);
        let request: Vec<&str> = names.iter().map(String::as_str).collect();
        assert_eq!(find(&mut client, &request), vec![KafkaError::NONE; names.len()]);
        let members: Vec<JoinResult> = names.iter().map(|name| join_alone(&mut client, name)).collect();
        for (number, (name, member)) in names.iter().zip(&members).enumerate() {
            assert_eq!(heartbeat(&mut client, name, member), KafkaError::NONE);
            let partitions = [(0, 40 + number as i64, "mine"), (7, 1, ""), (-1, 1, "")];
            let outcome = commit(&mut client, name, Some(member), "orders", &partitions);
            let unknown = KafkaError::UNKNOWN_TOPIC_OR_PARTITION;
            let expected = [KafkaError::NONE, unknown, unknown];
            assert_eq!(outcome, expected, "each partition has its own result");
            assert_eq!(commit(&mut client, name, None, "orders", &[(0, 1, "")]), [KafkaError::UNKNOWN_MEMBER_ID]);
            let stale = JoinResult { generation: member.generation + 1, ..member.clone() };
            assert_eq!(
                commit(&mut client, name, Some(&stale), "orders", &[(0, 1, "")]),
                [KafkaError::ILLEGAL_GENERATION]
            );
            assert_eq!(describe(&mut client, name), (KafkaError::NONE, "Stable".to_owned(), 1));
        }
        assert_eq!(list(&mut client, &["stable"]).len(), names.len());
        assert_eq!(list(&mut client, &["Empty"]), []);
        members
    };
    let broker = start(dir.path(), 2);
    let mut client = KafkaClient::connect(&broker);
    for (number, (name, member)) in names.iter().zip(&members).enumerate() {
        assert_eq!(heartbeat(&mut client, name, member), KafkaError::NONE, "{name}: a member outlives a restart");
        let expected = (0, 40 + number as i64, 3, "mine".to_owned());
        assert_eq!(fetch(&mut client, name, None), std::slice::from_ref(&expected));
        let nothing = (3, -1, -1, String::new());
        assert_eq!(fetch(&mut client, name, Some(("orders", &[0, 3]))), [expected, nothing]);
    }
}

#[test]
fn a_commit_below_zero_is_returned_as_it_was_sent() {
    let dir = directory();
    {
        let broker = start(dir.path(), 2);
        let mut client = KafkaClient::connect(&broker);
        client.create("orders");
        for (group, below_zero) in [("latest", -1), ("earliest", -2)] {
            find(&mut client, &[group]);
            for offset in [5, i64::MIN, i64::MAX, below_zero] {
                assert_eq!(commit(&mut client, group, None, "orders", &[(0, offset, "")]), [KafkaError::NONE]);
                let found = fetch(&mut client, group, Some(("orders", &[0])));
                assert_eq!(found.iter().map(|partition| partition.1).collect::<Vec<_>>(), [offset]);
            }
        }
        broker.stop().expect("a clean stop");
    }
    let broker = start(dir.path(), 1);
    let mut client = KafkaClient::connect(&broker);
    assert_eq!(fetch(&mut client, "earliest", None)[0].1, -2, "also after a restart");
}

#[test]
fn offsets_are_committed_and_fetched_by_topic_id() {
    let dir = directory();
    let broker = start(dir.path(), 2);
    let mut client = KafkaClient::connect(&broker);
    client.create("orders");
    find(&mut client, &["by-id"]);
    let old = topic_id(&mut client, "orders");
    let commit = |client: &mut KafkaClient, topic_id, committed_offset| {
        let partition = OffsetCommitPartition { committed_offset, ..OffsetCommitPartition::default() };
        let topic = OffsetCommitTopic { topic_id, partitions: [partition].into(), ..OffsetCommitTopic::default() };
        let requested = OffsetCommitRequest { group_id: "by-id", topics: [topic].into(), ..Default::default() };
        let response = client.ask(10, &requested);
        let topic = response.decode::<OffsetCommitResponse<'_>>().topics.iter().next().expect("one topic");
        assert_eq!(topic.topic_id, topic_id);
        topic.partitions.iter().next().expect("one partition").error_code
    };
    let fetch = |client: &mut KafkaClient, requested: Option<TopicId>| {
        let topic = |topic_id| OffsetFetchTopic { topic_id, partition_indexes: [0].into(), ..Default::default() };
        let topics = requested.map(|topic_id| [topic(topic_id)].into());
        let group = OffsetFetchGroup { group_id: "by-id", topics, ..OffsetFetchGroup::default() };
        let response = client.ask(10, &OffsetFetchRequest { groups: [group].into(), ..OffsetFetchRequest::default() });
        let group = response.decode::<OffsetFetchResponse<'_>>().groups.iter().next().expect("one group");
        let topics = group.topics.iter().map(|topic| {
            let result = topic.partitions.iter().next().expect("one partition");
            (topic.topic_id, result.committed_offset, result.error_code)
        });
        topics.collect::<Vec<_>>()
    };
    assert_eq!(commit(&mut client, old, 7), KafkaError::NONE);
    assert_eq!(commit(&mut client, TopicId(1), 7), KafkaError::UNKNOWN_TOPIC_OR_PARTITION);
    assert_eq!(fetch(&mut client, Some(old)), [(old, 7, KafkaError::NONE)]);
    assert_eq!(fetch(&mut client, None), [(old, 7, KafkaError::NONE)]);
    // A new topic with the same name does not have the offsets of the old one.
    client.ask(5, &DeleteTopicsRequest { topic_names: ["orders"].into(), ..DeleteTopicsRequest::default() });
    client.create("orders");
    let new = topic_id(&mut client, "orders");
    assert_ne!(old, new);
    assert_eq!(commit(&mut client, old, 8), KafkaError::UNKNOWN_TOPIC_OR_PARTITION);
    assert_eq!(fetch(&mut client, Some(old)), [(old, -1, KafkaError::UNKNOWN_TOPIC_ID)]);
    assert_eq!(fetch(&mut client, Some(new)), [(new, -1, KafkaError::NONE)]);
    assert_eq!(commit_in(8, &mut client, "by-id", None, "orders", &[(0, 9, "")]), [KafkaError::NONE]);
    assert_eq!(fetch(&mut client, Some(new)), [(new, 9, KafkaError::NONE)], "a commit by name is for the new topic");
}

#[test]
fn coordinators_for_share_partitions_are_refused_with_a_final_error() {
    let dir = directory();
    let broker = start(dir.path(), 1);
    let mut client = KafkaClient::connect(&broker);
    for version in 1..=4 {
        let several = version == 4;
        let request = FindCoordinatorRequest {
            key: if several { "" } else { "x" },
            key_type: coordinator_type::SHARE,
            coordinator_keys: if several { ["x"].into() } else { Array::EMPTY },
        };
        let response = client.ask(version, &request);
        let response: FindCoordinatorResponse<'_> = response.decode();
        let result =
            response.coordinators.iter().next().map(|coordinator| (coordinator.error_code, coordinator.error_message));
        let (error, message) = result.unwrap_or((response.error_code, response.error_message));
        assert!(!error.is_none() && !error.is_retriable(), "version {version}: {error:?}");
        assert!(message.is_some_and(|message| message.starts_with("Use the coordinator")), "{message:?}");
    }
}

#[test]
fn a_member_of_an_unknown_group_cannot_commit() {
    let dir = directory();
    let broker = start(dir.path(), 2);
    let mut client = KafkaClient::connect(&broker);
    client.create("orders");
    find(&mut client, &["gone"]);
    let member = JoinResult {
        error: KafkaError::NONE,
        member_id: "somebody".to_owned(),
        leader: String::new(),
        generation: 3,
        members: 0,
    };
    for (version, expected) in [(8, KafkaError::ILLEGAL_GENERATION), (9, KafkaError::GROUP_ID_NOT_FOUND)] {
        let outcome = commit_in(version, &mut client, "gone", Some(&member), "orders", &[(0, 1, "")]);
        assert_eq!(outcome, [expected], "version {version}");
    }
    assert_eq!(list(&mut client, &[]), []);
}

#[test]
fn two_members_share_the_partitions_and_the_last_one_takes_over() {
    let dir = directory();
    let broker = start(dir.path(), 2);
    let mut one = KafkaClient::connect(&broker);
    let mut two = KafkaClient::connect(&broker);
    find(&mut one, &["shared"]);
    let first = join_alone(&mut one, "shared");
    let given = join(&mut two, "shared", "");
    assert_eq!(given.error, KafkaError::MEMBER_ID_REQUIRED);
    // The join of the second member waits until the first one has learned of the rebalance from its heartbeat and
    // rejoins.
    two.send(9, &join_request("shared", &given.member_id));
    while heartbeat(&mut one, "shared", &first) != KafkaError::REBALANCE_IN_PROGRESS {
        std::thread::yield_now();
    }
    let leader = join(&mut one, "shared", &first.member_id);
    assert_eq!((leader.error, leader.generation, leader.members), (KafkaError::NONE, first.generation + 1, 2));
    let follower = two.receive(ApiKey::JoinGroup, 9);
    let follower = joined(&follower.decode());
    assert_eq!((follower.generation, follower.members), (leader.generation, 0), "only the leader is told who is there");
    let follower_asks = SyncGroupRequest {
        group_id: "shared",
        generation_id: follower.generation,
        member_id: &follower.member_id,
        protocol_type: Some("consumer"),
        protocol_name: Some("range"),
        ..SyncGroupRequest::default()
    };
    let response = two.ask(5, &SyncGroupRequest { protocol_name: None, ..follower_asks.clone() });
    assert_eq!(response.decode::<SyncGroupResponse<'_>>().error_code, KafkaError::INCONSISTENT_GROUP_PROTOCOL);
    two.send(5, &follower_asks);
    let parts = [
        SyncAssignment { member_id: &leader.member_id, assignment: b"0" },
        SyncAssignment { member_id: &follower.member_id, assignment: b"1" },
    ];
    let leader_assigns = SyncGroupRequest {
        member_id: &leader.member_id,
        assignments: parts.into_iter().collect(),
        ..follower_asks.clone()
    };
    assert_eq!(one.ask(5, &leader_assigns).decode::<SyncGroupResponse<'_>>().assignment, b"0");
    assert_eq!(two.receive(ApiKey::SyncGroup, 5).decode::<SyncGroupResponse<'_>>().assignment, b"1");
    let leaving = LeavingMember { member_id: &leader.member_id, ..LeavingMember::default() };
    let request =
        LeaveGroupRequest { group_id: "shared", members: [leaving].into_iter().collect(), ..Default::default() };
    let response = one.ask(5, &request);
    let response: LeaveGroupResponse<'_> = response.decode();
    assert_eq!(
        (response.error_code, response.members.iter().next().map(|member| member.error_code)),
        (KafkaError::NONE, Some(KafkaError::NONE))
    );
    assert_eq!(heartbeat(&mut two, "shared", &follower), KafkaError::REBALANCE_IN_PROGRESS);
    let alone = join(&mut two, "shared", &follower.member_id);
    assert_eq!((alone.leader, alone.members), (follower.member_id, 1));
}

#[test]
fn offsets_without_members_are_kept_deleted_and_do_not_outlive_their_topic() {
    let dir = directory();
    let broker = start(dir.path(), 2);
    let mut client = KafkaClient::connect(&broker);
    find(&mut client, &["reader"]);
    client.create("orders");
    client.create("bills");
    assert_eq!(commit(&mut client, "reader", None, "orders", &[(0, 7, "x")]), [KafkaError::NONE]);
    assert_eq!(commit(&mut client, "reader", None, "bills", &[(0, 8, "")]), [KafkaError::NONE]);
    assert_eq!(list(&mut client, &[]), [("reader".to_owned(), "Empty".to_owned())]);
    let long = "n".repeat(4_097);
    assert_eq!(
        commit(&mut client, "reader", None, "orders", &[(0, 9, &long)]),
        [KafkaError::OFFSET_METADATA_TOO_LARGE]
    );
    // A topic that is created again under the same name is a new topic.
    let request = DeleteTopicsRequest { topic_names: ["orders"].into_iter().collect(), ..Default::default() };
    client.ask(5, &request);
    client.create("orders");
    assert_eq!(fetch(&mut client, "reader", Some(("orders", &[0]))), [(0, -1, -1, String::new())]);
    let partition = OffsetDeletePartition { partition_index: 0 };
    let topics = OffsetDeleteTopic { name: "bills", partitions: [partition].into_iter().collect() };
    let request = OffsetDeleteRequest { group_id: "reader", topics: [topics].into_iter().collect() };
    let response = client.ask(0, &request);
    let response: OffsetDeleteResponse<'_> = response.decode();
    let result = response.topics.iter().next().and_then(|topic| topic.partitions.iter().next()).expect("one result");
    assert_eq!((response.error_code, result.error_code), (KafkaError::NONE, KafkaError::NONE));
    assert_eq!(fetch(&mut client, "reader", None), []);
    assert_eq!(commit(&mut client, "reader", None, "bills", &[(0, 9, "")]), [KafkaError::NONE]);
    let delete = |client: &mut KafkaClient| {
        let request = DeleteGroupsRequest { groups_names: ["reader", "nobody"].into_iter().collect() };
        let response = client.ask(2, &request);
        let results = response.decode::<DeleteGroupsResponse<'_>>().results;
        results.iter().map(|result| result.error_code).collect::<Vec<_>>()
    };
    assert_eq!(delete(&mut client), [KafkaError::NONE, KafkaError::GROUP_ID_NOT_FOUND]);
    assert_eq!(delete(&mut client), [KafkaError::GROUP_ID_NOT_FOUND, KafkaError::GROUP_ID_NOT_FOUND]);
    assert_eq!(list(&mut client, &[]), []);
}

#[test]
fn the_offsets_topic_is_internal_and_refuses_writes_from_clients() {
    let dir = directory();
    let broker = start(dir.path(), 1);
    let mut client = KafkaClient::connect(&broker);
    find(&mut client, &["any"]);
    let response = client.ask(12, &MetadataRequest { topics: None, ..MetadataRequest::default() });
    let topic = response.decode::<MetadataResponse<'_>>().topics.iter().next().expect("one topic");
    assert_eq!((topic.name, topic.is_internal, topic.partitions.len()), (Some("__consumer_offsets"), true, 50));
    assert_ne!(topic.topic_id, TopicId(0));
    let result = client.produce("__consumer_offsets", 0, &batch(Codec::None, &["not yours"]));
    assert_eq!(result.error_code, KafkaError::INVALID_TOPIC_EXCEPTION);
}

/// Lets a second member join and wait for the first one, which does not rejoin.
fn wait_for_the_first(broker: &RunningBroker) -> (KafkaClient, KafkaClient, JoinResult) {
    let mut one = KafkaClient::connect(broker);
    let mut two = KafkaClient::connect(broker);
    find(&mut one, &["shared"]);
    let first = join_alone(&mut one, "shared");
    let given = join(&mut two, "shared", "");
    two.send(9, &join_request("shared", &given.member_id));
    while heartbeat(&mut one, "shared", &first) != KafkaError::REBALANCE_IN_PROGRESS {
        std::thread::yield_now();
    }
    (one, two, first)
}

#[test]
fn a_waiting_member_gets_an_error_when_the_broker_stops() {
    let dir = directory();
    let broker = start(dir.path(), 2);
    let (_one, mut two, _) = wait_for_the_first(&broker);
    let stopping = std::thread::spawn(move || broker.stop());
    let result = joined(&two.receive(ApiKey::JoinGroup, 9).decode());
    assert_eq!(result.error, KafkaError::COORDINATOR_NOT_AVAILABLE);
    stopping.join().expect("it stops").expect("in good order");
}

#[test]
fn deleting_the_offsets_topic_deletes_its_groups() {
    let dir = directory();
    let broker = start(dir.path(), 2);
    let (mut one, mut two, first) = wait_for_the_first(&broker);
    let request =
        DeleteTopicsRequest { topic_names: ["__consumer_offsets"].into_iter().collect(), ..Default::default() };
    one.ask(5, &request);
    let result = joined(&two.receive(ApiKey::JoinGroup, 9).decode());
    assert_eq!(result.error, KafkaError::COORDINATOR_NOT_AVAILABLE, "nobody is left to wait for");
    assert_eq!(heartbeat(&mut one, "shared", &first), KafkaError::NOT_COORDINATOR);
    assert_eq!(find(&mut one, &["shared"]), [KafkaError::NONE], "it is made again");
    assert_eq!(heartbeat(&mut one, "shared", &first), KafkaError::UNKNOWN_MEMBER_ID);
    assert_eq!(list(&mut one, &[]), []);
}
