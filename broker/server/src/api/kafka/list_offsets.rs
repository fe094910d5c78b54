//! Handles ListOffsets by asking the owner of each partition. A client can look up the earliest or latest offset, the
//! offset for a timestamp, the record with the highest timestamp, or a boundary of tiered storage.

use ouzel_protocol::access::Operation;
use ouzel_protocol::kafka::{
    KafkaError, ListOffsetsPartition, ListOffsetsPartitionResponse, ListOffsetsRequest, ListOffsetsResponse,
    ListOffsetsTopicResponse,
};
use ouzel_protocol::{ErrorCode, IsolationLevel, LeaderEpoch, OffsetSpec};

use crate::api::kafka::connection::KafkaConnection;
use crate::api::kafka::names;
use crate::api::kafka::request::{HandlerResult, KafkaRequest, ResponsePermit};
use crate::partitions::owners;
use crate::requests::error_map;
use crate::requests::paced::Paced;
use crate::requests::partition_requests::{LogPoint, OffsetOutcome};
use crate::shard::topic_table::TopicTable;

const LATEST: i64 = OffsetSpec::Latest.to_kafka();
const EARLIEST: i64 = OffsetSpec::Earliest.to_kafka();
const MAX_TIMESTAMP: i64 = OffsetSpec::MaxTimestamp.to_kafka();
const EARLIEST_LOCAL: i64 = -4;
const LATEST_TIERED: i64 = -5;
const EARLIEST_PENDING_UPLOAD: i64 = -6;

/// First version that can ask for the offset of the highest timestamp (KIP-734).
const MAX_TIMESTAMP_FROM: i16 = 7;
/// First version that can ask for the first offset that is not only in remote storage (KIP-405).
const EARLIEST_LOCAL_FROM: i16 = 8;
/// First version that can ask for the last offset in remote storage (KIP-1005).
const LATEST_TIERED_FROM: i16 = 9;
/// First version that can ask for the first offset that is not yet in remote storage (KIP-1023).
const EARLIEST_PENDING_UPLOAD_FROM: i16 = 11;
/// First version whose response has the leader epoch (KIP-320).
const EPOCH_FROM: i16 = 4;

pub(super) async fn handle(
    connection: &KafkaConnection,
    request: &KafkaRequest,
    permit: ResponsePermit,
) -> HandlerResult {
    let body: ListOffsetsRequest<'_> = request.message_paced().await?;
    let state = &connection.state;
    names::look_up(state, body.topics.iter().map(|topic| topic.name)).await;
    request.pace().await;
    let mut requests = Vec::new();
    for topic in &body.topics {
        request.pace().await;
        let topic_id = names::topic_id(connection, Operation::Describe, topic.name);
        let rows = topic.partitions.iter().map(|partition| {
            let point = point_of(partition.timestamp, request.version).unwrap_or(LogPoint::Spec(OffsetSpec::Latest));
            (names::partition_ref(topic_id, partition.partition_index), point)
        });
        rows.for_each_paced(|row| requests.push(row)).await;
    }
    let mut outcomes =
        owners::offsets(state, &requests, IsolationLevel::from_kafka(body.isolation_level)).await.into_iter();
    let mut writer =
        permit.begin_rows(body.topics.len(), |topics| ListOffsetsResponse { topics, ..Default::default() })?;
    for topic in &body.topics {
        let rows = topic.partitions.iter().zip(&mut outcomes);
        let rows = rows.map(|(row, outcome)| partition_response(connection, &row, &outcome, request.version));
        permit
            .push_nested(&mut writer, rows, |partitions| ListOffsetsTopicResponse { name: topic.name, partitions })
            .await?;
    }
    permit.respond_rows(connection, writer)
}

/// Returns the point for a timestamp or a special value. Returns `None` if the value has no meaning in this version.
fn point_of(timestamp: i64, version: i16) -> Option<LogPoint> {
    Some(match timestamp {
        LATEST => LogPoint::Spec(OffsetSpec::Latest),
        EARLIEST => LogPoint::Spec(OffsetSpec::Earliest),
        MAX_TIMESTAMP if version >= MAX_TIMESTAMP_FROM => LogPoint::Spec(OffsetSpec::MaxTimestamp),
        EARLIEST_LOCAL if version >= EARLIEST_LOCAL_FROM => LogPoint::EarliestLocal,
        LATEST_TIERED if version >= LATEST_TIERED_FROM => LogPoint::LatestTiered,
        EARLIEST_PENDING_UPLOAD if version >= EARLIEST_PENDING_UPLOAD_FROM => LogPoint::EarliestPendingUpload,
        0.. => LogPoint::Spec(OffsetSpec::Timestamp(timestamp)),
        _ => return None,
    })
}

fn partition_response(
    connection: &KafkaConnection,
    partition: &ListOffsetsPartition,
    outcome: &OffsetOutcome,
    version: i16,
) -> ListOffsetsPartitionResponse {
    let refused = |error_code| ListOffsetsPartitionResponse {
        partition_index: partition.partition_index,
        error_code,
        ..ListOffsetsPartitionResponse::default()
    };
    if point_of(partition.timestamp, version).is_none() {
        return refused(KafkaError::UNSUPPORTED_VERSION);
    }
    if outcome.error != ErrorCode::None {
        return refused(error_map::for_client(
            connection.protocol,
            outcome.error,
            error_map::of_partition(outcome.error),
        ));
    }
    let signed = |epoch: LeaderEpoch| i32::try_from(epoch.0).unwrap_or(i32::MAX);
    let named = names::named_epoch(partition.current_leader_epoch);
    if let Some(error) = error_map::of_epoch(named, outcome.current_epoch) {
        // librdkafka's admin client forgets the epoch of a deleted topic only at this code
        // (`docs/design/kafka-compatibility.md`).
        let is_outlived = named.is_some_and(|named| {
            named < outcome.current_epoch && may_be_of_deleted_topic(&connection.state.topics, named)
        });
        return refused(if is_outlived { KafkaError::NOT_LEADER_OR_FOLLOWER } else { error });
    }
    ListOffsetsPartitionResponse {
        partition_index: partition.partition_index,
        error_code: KafkaError::NONE,
        timestamp: outcome.timestamp,
        offset: outcome.offset.map_or(-1, |offset| i64::try_from(offset.0).unwrap_or(i64::MAX)),
        leader_epoch: if version < EPOCH_FROM { -1 } else { outcome.offset_epoch.map_or(-1, signed) },
    }
}

/// Returns whether a deleted topic may have had this leader epoch. New topics begin above all such epochs (rule G10).
fn may_be_of_deleted_topic(topics: &TopicTable, epoch: LeaderEpoch) -> bool {
    let first = u64::from(topics.image().first_leader_epoch().0);
    first > 0 && u64::from(epoch.0) < first.saturating_add(topics.leaders().term_max())
}
