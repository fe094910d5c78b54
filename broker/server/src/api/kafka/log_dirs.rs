//! Handles DescribeLogDirs, which reports the data directory and the size of each replica in it, whether leader or
//! follower. As in Kafka, unknown topics and partitions are omitted. Also handles AlterReplicaLogDirs, which has
//! nothing to move, because a node has only one directory.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ouzel_broker_core::Topic;
use ouzel_protocol::PartitionIndex;
use ouzel_protocol::kafka::{
    AlterReplicaLogDirsRequest, AlterReplicaLogDirsResponse, DescribeLogDirsRequest, DescribeLogDirsResponse,
    KafkaError, LogDir, LogDirPartition, LogDirTopic, ReplicaLogDirResult, ReplicaLogDirTopicResult,
};
use ouzel_runtime::pace;

use crate::api::kafka::connection::KafkaConnection;
use crate::api::kafka::names;
use crate::api::kafka::refused_response::refuse;
use crate::api::kafka::request::{HandlerResult, KafkaRequest, ResponsePermit};
use crate::limits::{STATUS_PARTITION_BYTES, TEXT_COPY_COUNT};
use crate::partitions::owners::statuses;
use crate::requests::paced::Paced;
use crate::requests::partition_requests::{PartitionRef, PartitionStatus};
use crate::shard::metadata_changes::refresh;

/// First version that describes the volume.
const WITH_VOLUME: i16 = 4;

pub(super) async fn handle(
    connection: &KafkaConnection,
    request: &KafkaRequest,
    mut permit: ResponsePermit,
) -> HandlerResult {
    let body: DescribeLogDirsRequest<'_> = request.message_paced().await?;
    let state = &connection.state;
    refresh(state).await;
    let mut wanted: Vec<(Arc<Topic>, Vec<u32>)> = Vec::new();
    match &body.topics {
        None => {
            let image = state.topics.image();
            let bytes = |topic: &Arc<Topic>| {
                topic.partitions.len() * STATUS_PARTITION_BYTES + topic.name.len() * TEXT_COPY_COUNT
            };
            if let Err(error) = permit.claim(connection, image.topics().map(bytes).sum()).await {
                return refuse(connection, request, permit, error).await;
            }
            let all = |topic: &Arc<Topic>| (Arc::clone(topic), topic.indexed().map(|(index, _)| index.0).collect());
            wanted = image.topics().map(all).collect_paced().await;
        }
        Some(topics) => {
            // Each partition is described once, however often the request names it.
            let mut indices: BTreeMap<&str, BTreeSet<u32>> = BTreeMap::new();
            for topic in topics {
                let known = topic.partitions.iter().filter_map(|index| u32::try_from(index).ok());
                let of_topic = indices.entry(topic.topic).or_default();
                known.for_each_paced(|index| _ = of_topic.insert(index)).await;
                pace().await;
            }
            for (name, indices) in indices {
                pace().await;
                if let Some(topic) = names::topic(state, name) {
                    wanted.push((topic, indices.into_iter().collect()));
                }
            }
        }
    }
    let partition_refs: Vec<PartitionRef> = wanted
        .iter()
        .flat_map(|(topic, indices)| indices.iter().map(|index| (topic.topic_id, PartitionIndex(*index))))
        .map(|(topic_id, partition)| PartitionRef { topic_id, partition })
        .collect_paced()
        .await;
    let mut found = partition_refs.iter().zip(statuses(state, &partition_refs).await);
    let topics: Vec<LogDirTopic<'_>> = wanted
        .iter()
        .map(|(topic, indices)| LogDirTopic {
            name: &topic.name,
            partitions: found
                .by_ref()
                .take(indices.len())
                .filter_map(|(at, status)| partition_response(*at, status))
                .collect(),
        })
        .filter_paced(|topic| !topic.partitions.is_empty())
        .await;
    let (total_bytes, usable_bytes) = match request.version {
        WITH_VOLUME.. => {
            let fs = state.shard.fs();
            let data_dir = state.data_dir();
            (fs.total_bytes(data_dir).await.ok(), fs.free_bytes(data_dir).await.ok())
        }
        _ => (None, None),
    };
    // An unknown size is -1.
    let signed = |bytes: Option<u64>| bytes.map_or(-1, |bytes| i64::try_from(bytes).unwrap_or(i64::MAX));
    let log_dir = state.log_dir();
    let directory = LogDir {
        error_code: if state.is_poisoned() { KafkaError::KAFKA_STORAGE_ERROR } else { KafkaError::NONE },
        log_dir: &log_dir,
        topics: topics.into(),
        total_bytes: signed(total_bytes),
        usable_bytes: signed(usable_bytes),
        is_cordoned: false,
    };
    let response =
        DescribeLogDirsResponse { results: [directory].into_iter().collect(), ..DescribeLogDirsResponse::default() };
    permit.respond(connection, &response)
}

fn partition_response(at: PartitionRef, status: PartitionStatus) -> Option<LogDirPartition> {
    status.is_known().then(|| LogDirPartition {
        partition_index: i32::try_from(at.partition.0).unwrap_or(i32::MAX),
        partition_size: i64::try_from(status.bytes).unwrap_or(i64::MAX),
        offset_lag: 0,
        is_future_key: false,
    })
}

/// Responds as a Kafka broker with one log directory does, so it only succeeds for replicas that are already there.
pub(super) async fn alter(
    connection: &KafkaConnection,
    request: &KafkaRequest,
    permit: ResponsePermit,
) -> HandlerResult {
    let body: AlterReplicaLogDirsRequest<'_> = request.message_paced().await?;
    let state = &connection.state;
    refresh(state).await;
    let image = state.topics.image();
    let log_dir = state.log_dir();

    let mut results = Vec::new();
    for dir in &body.dirs {
        for topic in &dir.topics {
            let known = image.topic_named(topic.name);
            let result = |partition_index: i32| {
                let partition =
                    known.and_then(|known| known.partition(PartitionIndex(partition_index.cast_unsigned())));
                let error_code = if dir.path != log_dir {
                    KafkaError::LOG_DIR_NOT_FOUND
                } else if partition.is_some_and(|partition| image.replicas(partition).contains(&state.node)) {
                    KafkaError::NONE
                } else {
                    KafkaError::REPLICA_NOT_AVAILABLE
                };
                ReplicaLogDirResult { partition_index, error_code }
            };
            let partitions: Vec<_> = topic.partitions.iter().map(result).collect_paced().await;
            results.push(ReplicaLogDirTopicResult { topic_name: topic.name, partitions: partitions.into() });
            request.pace().await;
        }
        request.pace().await;
    }
    let head = |results| AlterReplicaLogDirsResponse { results, throttle_time_ms: 0 };
    permit.respond_paced(connection, results.into_iter(), head).await
}
