//! Tests requests that are so large that the broker splits them into several steps, or handles them off the shard's
//! thread. The client must get the same result as if they had been handled in one go.

use ouzel_broker::RunningBroker;
use ouzel_protocol::kafka::*;
use tempfile::TempDir;

use crate::support::kafka::{KafkaClient, start};
use crate::support::{Client, directory, ends};

/// Partitions of the topic `wide`: more than one event of a coordinator takes.
const WIDTH: i32 = 2_500;

fn with_topic(partition_count: i32) -> (RunningBroker, KafkaClient, TempDir) {
    let directory = directory();
    let broker = start(directory.path(), 2);
    Client::connect(broker.addresses().native).created("wide", partition_count.cast_unsigned(), &[]);
    let client = KafkaClient::connect(&broker);
    (broker, client, directory)
}

/// Returns the code and the offset of each partition of `wide`. Asks for each in a row of its own.
fn offsets(client: &mut KafkaClient) -> Vec<(KafkaError, i64)> {
    let row = |index| OffsetFetchTopic { name: "wide", partition_indexes: [index].into(), ..Default::default() };
    let topics = Some((0..WIDTH).map(row).collect());
    let response =
        client.ask(7, &OffsetFetchRequest { group_id: "g", topics, require_stable: true, ..Default::default() });
    let topics = response.decode::<OffsetFetchResponse<'_>>().topics;
    topics
        .iter()
        .filter_map(|topic| topic.partitions.iter().next())
        .map(|row| (row.error_code, row.committed_offset))
        .collect()
}

#[test]
fn offsets_in_several_events_are_committed_fetched_and_deleted() {
    let (broker, mut client, _directory) = with_topic(WIDTH);
    let code =
        |index| if (0..WIDTH).contains(&index) { KafkaError::NONE } else { KafkaError::UNKNOWN_TOPIC_OR_PARTITION };
    let indexes = || -1..2 * WIDTH;

    let row = |index: i32| OffsetCommitPartition {
        partition_index: index,
        committed_offset: index.into(),
        ..Default::default()
    };
    let topic = OffsetCommitTopic { name: "wide", partitions: indexes().map(row).collect(), ..Default::default() };
    let response = client.ask(8, &OffsetCommitRequest { group_id: "g", topics: [topic].into(), ..Default::default() });
    let topic = response.decode::<OffsetCommitResponse<'_>>().topics.iter().next().expect("one topic");
    assert!(topic.partitions.iter().map(|row| row.error_code).eq(indexes().map(code)));
    assert!(offsets(&mut client).into_iter().eq((0..WIDTH).map(|index| (KafkaError::NONE, i64::from(index)))));

    let partitions = indexes().map(|partition_index| OffsetDeletePartition { partition_index }).collect();
    let topics = [OffsetDeleteTopic { name: "wide", partitions }].into();
    let response = client.ask(0, &OffsetDeleteRequest { group_id: "g", topics });
    let topic = response.decode::<OffsetDeleteResponse<'_>>().topics.iter().next().expect("one topic");
    assert!(topic.partitions.iter().map(|row| row.error_code).eq(indexes().map(code)));
    assert_eq!(offsets(&mut client), [(KafkaError::NONE, -1); WIDTH as usize]);
    broker.stop().expect("a clean stop");
}

#[test]
fn a_transaction_gets_the_partitions_and_offsets_of_all_events() {
    let (broker, mut client, _directory) = with_topic(WIDTH);
    let init =
        InitProducerIdRequest { transactional_id: Some("t"), transaction_timeout_ms: 600_000, ..Default::default() };
    let InitProducerIdResponse { producer_id, producer_epoch, .. } = client.ask(4, &init).decode();

    let topics = [TransactionTopic { name: "wide", partitions: (0..WIDTH).chain(0..WIDTH).collect() }].into();
    client.ask(3, &AddPartitionsToTxnRequest { transactional_id: "t", producer_id, producer_epoch, topics });
    let response = client.ask(0, &DescribeTransactionsRequest { transactional_ids: ["t"].into() });
    let open = response.decode::<DescribeTransactionsResponse<'_>>().transactions.iter().next().expect("one id");
    assert!(open.topics.iter().next().expect("one topic").partitions.iter().eq(0..WIDTH));

    let row = |partition_index| TxnOffsetCommitPartition { partition_index, ..Default::default() };
    let topics =
        [TxnOffsetCommitTopic { name: "wide", partitions: (0..WIDTH).map(row).collect(), ..Default::default() }].into();
    let commit = TxnOffsetCommitRequest { transactional_id: "t", group_id: "g", topics, ..Default::default() };
    client.ask(5, &TxnOffsetCommitRequest { producer_id, producer_epoch, ..commit });
    assert_eq!(offsets(&mut client), [(KafkaError::UNSTABLE_OFFSET_COMMIT, -1); WIDTH as usize]);
    broker.stop().expect("a clean stop");
}

#[test]
fn a_member_of_a_large_group_gets_its_partitions_with_its_second_heartbeat() {
    let (broker, mut client, _directory) = with_topic(3);
    let names: Vec<_> = (0..5_000).map(|number| format!("absent-{number}")).collect();
    let later = ConsumerGroupHeartbeatRequest { group_id: "g", member_id: "m", member_epoch: 1, ..Default::default() };
    let first = ConsumerGroupHeartbeatRequest {
        member_epoch: 0,
        rebalance_timeout_ms: 60_000,
        subscribed_topic_names: Some(names.iter().map(String::as_str).collect()),
        subscribed_topic_regex: Some("wi.*"),
        topic_partitions: Some(Array::EMPTY),
        ..later.clone()
    };
    for (request, count) in [(first, 0), (later, 3)] {
        let response = client.ask(1, &request);
        let assignment = response.decode::<ConsumerGroupHeartbeatResponse<'_>>().assignment.expect("an assignment");
        assert_eq!(assignment.topic_partitions.iter().map(|topic| topic.partitions.len()).sum::<usize>(), count);
    }
    broker.stop().expect("a clean stop");
}

#[test]
fn a_request_with_more_rows_than_any_cluster_has_is_not_decoded() {
    let (broker, mut client, _directory) = with_topic(1);
    let topic =
        TransactionTopic { name: "wide", partitions: vec![0; limits::REQUEST_ROW_COUNT_MAX as usize / 2].into() };
    let request = AddPartitionsToTxnRequest { topics: [topic.clone(), topic].into(), ..Default::default() };
    let mut body = Vec::new();
    request.encode(0, &mut body).expect("the version carries it");
    let problem = weigh_request(ApiKey::AddPartitionsToTxn, 0, &body).map_err(|error| error.problem);
    assert_eq!(problem, Err(DecodeProblem::TooManyRows));

    client.send(0, &request);
    assert!(ends(&mut client.stream));
    broker.stop().expect("a clean stop");
}
