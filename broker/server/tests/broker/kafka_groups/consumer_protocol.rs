//! Tests Kafka's new consumer protocol (KIP-848), in which the broker assigns the partitions.

use ouzel_protocol::TopicId;
use ouzel_protocol::kafka::{
    ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse, ConsumerGroupHeartbeatRequest,
    ConsumerGroupHeartbeatResponse, CreatableTopic, CreateTopicsRequest, KafkaError, MemberTopic,
};

use super::{JoinResult, commit, find, list, start, topic_id};
use crate::support::directory;
use crate::support::kafka::KafkaClient;

/// The state of a KIP-848 member in its client.
struct MemberState {
    error: KafkaError,
    epoch: i32,
    /// Partition numbers of the only topic. `None` if the response had no assignment.
    partitions: Option<Vec<i32>>,
}

/// Sends a heartbeat. A member that joins sends all fields, and later only its partitions.
fn beat(
    client: &mut KafkaClient,
    member_id: &str,
    epoch: i32,
    topic_id: TopicId,
    owned: Option<&[i32]>,
) -> MemberState {
    let topics = owned
        .filter(|owned| !owned.is_empty())
        .map(|owned| MemberTopic { topic_id, partitions: owned.iter().copied().collect() });
    let request = ConsumerGroupHeartbeatRequest {
        group_id: "assigned",
        member_id,
        member_epoch: epoch,
        rebalance_timeout_ms: if epoch == 0 { 30_000 } else { -1 },
        subscribed_topic_names: (epoch == 0).then(|| ["orders"].into_iter().collect()),
        topic_partitions: owned.map(|_| topics.into_iter().collect()),
        ..ConsumerGroupHeartbeatRequest::default()
    };
    let response = client.ask(1, &request);
    let response: ConsumerGroupHeartbeatResponse<'_> = response.decode();
    let partitions = response.assignment.as_ref().map(|assignment| {
        assignment.topic_partitions.iter().flat_map(|topic| topic.partitions.iter().collect::<Vec<_>>()).collect()
    });
    MemberState { error: response.error_code, epoch: response.member_epoch, partitions }
}

#[test]
fn the_broker_assigns_and_moves_partitions_and_a_restart_causes_no_rebalance() {
    let dir = directory();
    let (one_epoch, one_has) = {
        let broker = start(dir.path(), 2);
        let mut client = KafkaClient::connect(&broker);
        find(&mut client, &["assigned"]);
        let topic =
            CreatableTopic { name: "orders", num_partitions: 4, replication_factor: -1, ..CreatableTopic::default() };
        client.ask(7, &CreateTopicsRequest { topics: [topic].into_iter().collect(), ..CreateTopicsRequest::default() });
        let orders = topic_id(&mut client, "orders");
        let alone = beat(&mut client, "one", 0, orders, Some(&[]));
        assert_eq!((alone.error, alone.partitions.as_deref()), (KafkaError::NONE, Some(&[0, 1, 2, 3][..])));
        let quiet = beat(&mut client, "one", alone.epoch, orders, None);
        assert_eq!((quiet.error, quiet.epoch, quiet.partitions), (KafkaError::NONE, alone.epoch, None), "nothing new");
        let second = beat(&mut client, "two", 0, orders, Some(&[]));
        assert_eq!(
            (second.error, second.partitions.as_deref()),
            (KafkaError::NONE, Some(&[][..])),
            "all are the first one's"
        );
        let less = beat(&mut client, "one", alone.epoch, orders, Some(&[0, 1, 2, 3]));
        let kept = less.partitions.expect("it is told what to give back");
        assert_eq!((less.error, kept.len()), (KafkaError::NONE, 2));
        let none_yet = beat(&mut client, "two", second.epoch, orders, None);
        assert_eq!(none_yet.partitions, None, "not before the first one has given them back");
        let given_back = beat(&mut client, "one", less.epoch, orders, Some(&kept));
        assert_eq!((given_back.error, given_back.epoch), (KafkaError::NONE, second.epoch));
        let taken = beat(&mut client, "two", second.epoch, orders, Some(&[]));
        let got = taken.partitions.expect("they are free now");
        let mut all = [kept.clone(), got].concat();
        all.sort_unstable();
        assert_eq!(all, [0, 1, 2, 3]);
        let fenced = beat(&mut client, "two", 77, orders, None);
        assert_eq!(fenced.error, KafkaError::FENCED_MEMBER_EPOCH);
        let late = JoinResult { member_id: "two".to_owned(), generation: 77, ..JoinResult::default() };
        let refused = commit(&mut client, "assigned", Some(&late), "orders", &[(0, 1, "")]);
        assert_eq!(refused, [KafkaError::UNSUPPORTED_VERSION], "version 8 has no error for it");
        let request = ConsumerGroupDescribeRequest {
            group_ids: ["assigned", "nobody"].into_iter().collect(),
            ..ConsumerGroupDescribeRequest::default()
        };
        let response = client.ask(1, &request);
        let groups = response.decode::<ConsumerGroupDescribeResponse<'_>>().groups;
        let groups: Vec<_> =
            groups.iter().map(|group| (group.error_code, group.group_state, group.members.len())).collect();
        assert_eq!(groups, [(KafkaError::NONE, "Stable", 2), (KafkaError::GROUP_ID_NOT_FOUND, "", 0)]);
        (given_back.epoch, kept)
    };
    let broker = start(dir.path(), 3);
    let mut client = KafkaClient::connect(&broker);
    let orders = topic_id(&mut client, "orders");
    let after = beat(&mut client, "one", one_epoch, orders, Some(&one_has));
    assert_eq!(
        (after.error, after.epoch, after.partitions),
        (KafkaError::NONE, one_epoch, None),
        "it goes on as it was"
    );
    assert_eq!(list(&mut client, &[]), [("assigned".to_owned(), "Stable".to_owned())]);
}
