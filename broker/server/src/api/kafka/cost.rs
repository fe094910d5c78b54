//! Estimates the work memory that a Kafka request needs, from the number of its rows and the size of its strings. A
//! handler that describes broker state claims more as it builds the response. The `request-memory` fuzz target checks
//! these estimates against the allocator.

use ouzel_protocol::kafka::{
    AlterShareGroupOffsetsRequest, ApiKey, DecodeError, Message, OffsetCommitRequest, OffsetDeleteRequest,
    ShareAcknowledgeRequest, ShareFetchRequest, TxnOffsetCommitRequest, Weight, weigh_request,
};
use ouzel_protocol::limits::TOPIC_NAME_BYTES_MAX;

use crate::limits::{
    FETCH_PARTITION_BYTES, PRODUCE_PARTITION_BYTES, SHARE_PARTITION_BYTES, STATUS_PARTITION_BYTES, TEXT_COPY_COUNT,
};
use crate::requests::paced::{Paced, pace_bytes};

/// Memory for one acknowledge type, which may become a range of its own in a list that has just doubled, in bytes.
const ACKNOWLEDGEMENT_BYTES: usize = 48;

/// Checks the body of a request, and returns the bytes that it needs.
pub(super) async fn of_request(api: ApiKey, version: i16, body: &[u8]) -> Result<usize, DecodeError> {
    let weight = weigh_request(api, version, body)?;
    pace_bytes(body.len()).await;
    let key_bytes = of_offset_keys(api, version, body).await?;
    pace_bytes(body.len()).await;
    Ok(of_weight(api, weight) + key_bytes + of_share_partitions(api, version, body).await?)
}

/// Returns the bytes that a request with this weight needs.
pub(super) fn of_weight(api: ApiKey, weight: Weight) -> usize {
    let (outer_bytes, inner_bytes) = row_bytes(api);
    weight.outer_rows as usize * outer_bytes
        + weight.inner_rows as usize * inner_bytes
        + weight.text_bytes as usize * TEXT_COPY_COUNT
}

/// Returns the bytes for one outer row, such as a topic, and for one inner row, such as a partition.
fn row_bytes(api: ApiKey) -> (usize, usize) {
    match api {
        ApiKey::Produce => (256, PRODUCE_PARTITION_BYTES),
        ApiKey::Fetch => (256, FETCH_PARTITION_BYTES),
        ApiKey::OffsetCommit | ApiKey::OffsetDelete => (384, 448),
        ApiKey::TxnOffsetCommit | ApiKey::AlterShareGroupOffsets => (384, 1024),
        // Their inner rows differ in size, see `of_share_partitions`.
        ApiKey::ShareFetch | ApiKey::ShareAcknowledge => (256, 0),
        ApiKey::AddPartitionsToTxn => (256, 256),
        ApiKey::DescribeTransactions => (768, 128),
        ApiKey::ListTransactions => (128, 128),
        ApiKey::OffsetFetch | ApiKey::DescribeShareGroupOffsets => (512, 320),
        ApiKey::Metadata | ApiKey::ConsumerGroupHeartbeat | ApiKey::ShareGroupHeartbeat => (224, 128),
        ApiKey::ListOffsets
        | ApiKey::OffsetForLeaderEpoch
        | ApiKey::DescribeLogDirs
        | ApiKey::DescribeProducers
        | ApiKey::ListPartitionReassignments
        | ApiKey::ElectLeaders
        | ApiKey::DeleteRecords => (256, STATUS_PARTITION_BYTES),
        ApiKey::FindCoordinator
        | ApiKey::DescribeGroups
        | ApiKey::ConsumerGroupDescribe
        | ApiKey::ShareGroupDescribe
        | ApiKey::DeleteShareGroupOffsets
        | ApiKey::DeleteGroups
        | ApiKey::DescribeConfigs
        | ApiKey::DescribeTopicPartitions
        | ApiKey::SyncGroup
        | ApiKey::LeaveGroup => (640, 128),
        // A partition may have a command and a message.
        ApiKey::AlterPartitionReassignments => (256, 1024),
        // A row stands for all settings of a topic.
        ApiKey::CreateTopics | ApiKey::AlterConfigs => (5120, 256),
        // Enough for a command, its outcome and an error message of the greatest length.
        _ => (2048, 512),
    }
}

/// Returns the bytes of the partitions and the acknowledgements in a request of a share session.
async fn of_share_partitions(api: ApiKey, version: i16, body: &[u8]) -> Result<usize, DecodeError> {
    let topics = match api {
        ApiKey::ShareFetch => ShareFetchRequest::decode_from(body, version)?.topics,
        ApiKey::ShareAcknowledge => ShareAcknowledgeRequest::decode_from(body, version)?.topics,
        _ => return Ok(0),
    };
    pace_bytes(body.len()).await;

    let mut bytes = 0;
    for topic in &topics {
        pace_bytes(body.len()).await;
        for partition in &topic.partitions {
            pace_bytes(body.len()).await;
            bytes += SHARE_PARTITION_BYTES;
            let batches = partition.acknowledgement_batches.iter();
            batches.for_each_paced(|batch| bytes += batch.acknowledge_types.len() * ACKNOWLEDGEMENT_BYTES).await;
        }
    }
    Ok(bytes)
}

/// Returns the bytes of the names that the log of groups repeats: each offset is a record with group and topic.
async fn of_offset_keys(api: ApiKey, version: i16, body: &[u8]) -> Result<usize, DecodeError> {
    let keys = |group: &str, topic: &str, count: usize| count * (group.len() + topic.len().min(TOPIC_NAME_BYTES_MAX));
    let body_bytes = body.len();
    let mut bytes = 0;
    match api {
        ApiKey::OffsetCommit => {
            let body = OffsetCommitRequest::decode_from(body, version)?;
            pace_bytes(body_bytes).await;
            body.topics
                .iter()
                .for_each_paced(|topic| bytes += 2 * keys(body.group_id, topic.name, topic.partitions.len()))
                .await;
        }
        ApiKey::TxnOffsetCommit => {
            let body = TxnOffsetCommitRequest::decode_from(body, version)?;
            pace_bytes(body_bytes).await;
            body.topics
                .iter()
                .for_each_paced(|topic| bytes += 2 * keys(body.group_id, topic.name, topic.partitions.len()))
                .await;
        }
        ApiKey::OffsetDelete => {
            let body = OffsetDeleteRequest::decode_from(body, version)?;
            pace_bytes(body_bytes).await;
            body.topics
                .iter()
                .for_each_paced(|topic| bytes += 2 * keys(body.group_id, topic.name, topic.partitions.len()))
                .await;
        }
        ApiKey::AlterShareGroupOffsets => {
            let body = AlterShareGroupOffsetsRequest::decode_from(body, version)?;
            pace_bytes(body_bytes).await;
            body.topics.iter().for_each_paced(|topic| bytes += 2 * body.group_id.len() * topic.partitions.len()).await;
        }
        _ => {}
    }
    Ok(bytes)
}
