//! The requests about a queue that need no share session: heartbeats, the lag, and the dead letters.

use std::collections::BTreeSet;

use ouzel_protocol::kafka::{self, KafkaError};
use ouzel_protocol::native::{Api, FetchPartition, FetchRequest, FetchResponse};
use ouzel_protocol::{DecodeLimits, DecodedBatch, Headers, IsolationLevel, Offset, PartitionIndex, TopicId, batches};

use crate::cluster::connection::{Connection, encoded};
use crate::cluster::transactions::requests::{code_of, decode, encode};
use crate::cluster::transactions::test_cluster::TransactionCluster;

pub(crate) const GROUP: &str = "workers";
pub(crate) const DEAD_LETTERS_ID: TopicId = TopicId(101);
/// The version of ShareGroupHeartbeat and of DescribeShareGroupOffsets.
const VERSION: i16 = 1;

/// A member that subscribes to all places, and fetches nothing.
pub(super) struct Member {
    connection: Connection,
    id: String,
    epoch: i32,
    topics: BTreeSet<String>,
}

impl Member {
    pub(super) fn new(test_cluster: &TransactionCluster) -> Self {
        Self {
            connection: test_cluster.connection(true),
            id: draw_member_id(test_cluster),
            epoch: 0,
            topics: test_cluster.places.iter().map(|place| format!("{:?}", place.kind)).collect(),
        }
    }

    /// Sends one heartbeat. Returns the number of assigned partitions, if the response has an assignment.
    pub(super) async fn heartbeat(&mut self) -> Option<usize> {
        let request = kafka::ShareGroupHeartbeatRequest {
            group_id: GROUP,
            member_id: &self.id,
            member_epoch: self.epoch,
            rack_id: None,
            subscribed_topic_names: Some(self.topics.iter().map(String::as_str).collect()),
        };
        if let Some(body) = self.connection.call(Api::Control, &[encode(VERSION, &request)]).await.pop() {
            let response: kafka::ShareGroupHeartbeatResponse<'_> = decode(&body, VERSION);
            match response.error_code {
                KafkaError::NONE => {
                    self.epoch = response.member_epoch;
                    let assigned = response.assignment?.topic_partitions;
                    return Some(assigned.iter().map(|topic| topic.partitions.len()).sum());
                }
                KafkaError::UNKNOWN_MEMBER_ID | KafkaError::FENCED_MEMBER_EPOCH => self.epoch = 0,
                error => assert!(code_of(error).is_retriable(), "a heartbeat gets {response:?}"),
            }
        }
        self.connection.move_on().await;
        None
    }
}

pub(super) fn draw_member_id(test_cluster: &TransactionCluster) -> String {
    format!("member-{}", test_cluster.clients.draw(u64::MAX))
}

/// Asks any node for the group's lag in a place. Returns `None` if that node does not tell it.
pub(super) async fn lag(test_cluster: &TransactionCluster, place: usize) -> Option<i64> {
    let place = test_cluster.places[place];
    let topic_name = &format!("{:?}", place.kind);
    let topic = kafka::DescribeShareOffsetsTopic { topic_name, partitions: [place.index.0.cast_signed()].into() };
    let group = kafka::DescribeShareOffsetsGroup { group_id: GROUP, topics: Some([topic].into()) };
    let request = encode(VERSION, &kafka::DescribeShareGroupOffsetsRequest { groups: [group].into() });
    let body = test_cluster.connection(true).call(Api::Control, &[request]).await.pop()?;

    let response: kafka::DescribeShareGroupOffsetsResponse<'_> = decode(&body, VERSION);
    let result = response.groups.iter().next()?.topics.iter().next()?.partitions.iter().next()?;
    tracing::debug!(?result, "lag fetched");
    result.error_code.is_none().then_some(result.lag)
}

/// Returns the place and the offset that each dead letter names.
pub(super) async fn dead_letters(test_cluster: &TransactionCluster) -> BTreeSet<(usize, u64)> {
    let mut connection = test_cluster.connection(false);
    let mut offset = Offset::ZERO;
    let mut sources = BTreeSet::new();
    loop {
        let max_bytes = 32_000;
        let partitions =
            vec![FetchPartition { topic_id: DEAD_LETTERS_ID, partition: PartitionIndex(0), offset, max_bytes }];
        let isolation = IsolationLevel::ReadUncommitted;
        let request = FetchRequest { max_wait_ms: 0, min_bytes: 1, max_bytes, partitions, isolation };
        let body = connection.call(Api::Fetch, &[encoded(|out| request.encode(out))]).await.pop();
        let result = body.and_then(|body| FetchResponse::decode(body).expect("a fetch response").partitions.pop());
        let Some(result) = result.filter(|result| result.error.is_none()) else {
            connection.move_on().await;
            continue;
        };

        for (header, bytes) in batches(&result.records.concat()).map(|batch| batch.expect("a node returns batches")) {
            let batch = DecodedBatch::decode(bytes, &DecodeLimits::default()).expect("a batch is undamaged");
            for record in batch.records().map(|record| record.expect("a record is undamaged")) {
                sources.insert(source_of(test_cluster, &record.headers).expect("a dead letter names its source"));
            }
            offset = header.end_offset();
        }
        if offset >= result.high_watermark {
            return sources;
        }
    }
}

fn source_of(test_cluster: &TransactionCluster, headers: &Headers<'_>) -> Option<(usize, u64)> {
    let text = |name: &str| str::from_utf8(headers.clone().find(|header| header.key == name.as_bytes())?.value?).ok();
    let topic = text("__dlq.errors.topic")?;
    let index = PartitionIndex(text("__dlq.errors.partition")?.parse().ok()?);
    let place = test_cluster.places.iter().position(|one| format!("{:?}", one.kind) == topic && one.index == index)?;
    Some((place, text("__dlq.errors.offset")?.parse().ok()?))
}
