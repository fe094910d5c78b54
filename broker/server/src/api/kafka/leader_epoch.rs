//! Handles OffsetForLeaderEpoch by asking the owner of each partition where a leader epoch ends. Clients use this to
//! detect whether records that they have already read were truncated.

use ouzel_protocol::access::Operation;
use ouzel_protocol::kafka::{
    KafkaError, LeaderEpochPartition, LeaderEpochPartitionResponse, LeaderEpochTopicResponse,
    OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse,
};
use ouzel_protocol::{ErrorCode, LeaderEpoch};

use crate::api::kafka::connection::KafkaConnection;
use crate::api::kafka::names;
use crate::api::kafka::request::{HandlerResult, KafkaRequest, ResponsePermit};
use crate::partitions::epoch_ends;
use crate::partitions::owners::of_owners;
use crate::requests::error_map;
use crate::requests::paced::Paced;
use crate::requests::partition_requests::EpochEnd;

pub(super) async fn handle(
    connection: &KafkaConnection,
    request: &KafkaRequest,
    permit: ResponsePermit,
) -> HandlerResult {
    let body: OffsetForLeaderEpochRequest<'_> = request.message_paced().await?;
    let state = &connection.state;
    names::look_up(state, body.topics.iter().map(|topic| topic.topic)).await;
    request.pace().await;
    let mut requests = Vec::new();
    for topic in &body.topics {
        request.pace().await;
        let topic_id = names::topic_id(connection, Operation::Describe, topic.topic);
        let rows = topic.partitions.iter().map(|partition_request| {
            // A negative epoch is invalid. It becomes the largest number, an epoch that does not exist yet.
            let epoch = LeaderEpoch(u32::try_from(partition_request.leader_epoch).unwrap_or(u32::MAX));
            (names::partition_ref(topic_id, partition_request.partition), epoch)
        });
        rows.for_each_paced(|row| requests.push(row)).await;
    }
    let ends = of_owners(state, &requests, EpochEnd::refused, epoch_ends::ends);
    let mut ends = ends.await.into_iter();
    let mut writer =
        permit.begin_rows(body.topics.len(), |topics| OffsetForLeaderEpochResponse { topics, ..Default::default() })?;
    for topic in &body.topics {
        let rows = topic.partitions.iter().zip(&mut ends).map(|(row, end)| partition_response(&row, &end));
        permit
            .push_nested(&mut writer, rows, |partitions| LeaderEpochTopicResponse { topic: topic.topic, partitions })
            .await?;
    }
    permit.respond_rows(connection, writer)
}

fn partition_response(partition_request: &LeaderEpochPartition, found: &EpochEnd) -> LeaderEpochPartitionResponse {
    let EpochEnd { error, current, end } = *found;
    let signed = |epoch: LeaderEpoch| i32::try_from(epoch.0).unwrap_or(i32::MAX);
    let error_code = match error {
        ErrorCode::None => error_map::of_epoch(names::named_epoch(partition_request.current_leader_epoch), current),
        error => Some(error_map::of_partition(error)),
    };
    let known = end.filter(|_| error_code.is_none());
    LeaderEpochPartitionResponse {
        error_code: error_code.unwrap_or(KafkaError::NONE),
        partition: partition_request.partition,
        leader_epoch: known.map_or(-1, |(epoch, _)| signed(epoch)),
        end_offset: known.map_or(-1, |(_, end)| i64::try_from(end.0).unwrap_or(i64::MAX)),
    }
}
