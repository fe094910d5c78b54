//! Checks that the broker still has the records that it acknowledged before their fsync. A producer normally notices a
//! loss with its next batch, but its last batches have no next one. So it asks where their leader epoch ends, which is
//! how Kafka's consumers detect truncation (KIP-320).

use futures_util::future::join_all;
use ouzel_protocol::PartitionIndex;
use ouzel_protocol::kafka::{
    KafkaError, LeaderEpochPartition, LeaderEpochPartitionResponse, LeaderEpochTopic, OffsetForLeaderEpochRequest,
    OffsetForLeaderEpochResponse,
};

use crate::accumulator::AcknowledgedEnd;
use crate::cluster::Cluster;
use crate::control::{code_of, index_of, version};
use crate::error::ClientError;
use crate::metadata::Topic;
use crate::sender::Shared;

/// Checks all partitions. A loss takes precedence over the errors of partitions that could not be checked.
pub(super) async fn verify(shared: &Shared) -> Result<(), ClientError> {
    let acks = shared.accumulator.lock().early_acks();
    let checks = acks.iter().map(|(topic, partition, ack)| verify_partition(&shared.cluster, topic, *partition, *ack));
    let errors = join_all(checks).await.into_iter().filter_map(Result::err);
    errors.max_by_key(|error| matches!(error, ClientError::RecordsLost { .. })).map_or(Ok(()), Err)
}

/// Checks one acknowledgement, and retries until the operation timeout. The records of a deleted topic are not lost.
async fn verify_partition(
    cluster: &Cluster,
    name: &str,
    partition: PartitionIndex,
    ack: AcknowledgedEnd,
) -> Result<(), ClientError> {
    let mut retries = cluster.retries();
    loop {
        let topic = match cluster.fresh_topic(name).await {
            Ok(topic) if topic.id == ack.topic_id => topic,
            Ok(_) | Err(ClientError::UnknownTopic { .. }) => return Ok(()),
            Err(error) => return Err(error),
        };
        match is_stored(cluster, &topic, partition, ack).await {
            Ok(true) => return Ok(()),
            Ok(false) => return Err(ClientError::RecordsLost { topic: name.to_owned(), partition, end: ack.end }),
            Err(error) => retries.pause(error).await?,
        }
    }
}

async fn is_stored(
    cluster: &Cluster,
    topic: &Topic,
    partition: PartitionIndex,
    ack: AcknowledgedEnd,
) -> Result<bool, ClientError> {
    let leader_epoch = i32::try_from(ack.leader_epoch.0).unwrap_or(i32::MAX);
    let row = LeaderEpochPartition { partition: index_of(partition), current_leader_epoch: leader_epoch, leader_epoch };

    // A leader that is still in the same epoch has lost nothing, even if its fsync is not done yet.
    let mut found = ask_for_epoch_end(cluster, topic, partition, row.clone()).await?;
    let has_epoch_ended = found.error_code == KafkaError::FENCED_LEADER_EPOCH;
    if has_epoch_ended {
        let row = LeaderEpochPartition { current_leader_epoch: -1, ..row };
        found = ask_for_epoch_end(cluster, topic, partition, row).await?;
    }
    if !found.error_code.is_none() {
        return Err(ClientError::Partition {
            topic: topic.name.to_string(),
            partition,
            code: code_of(found.error_code),
        });
    }
    Ok(!has_epoch_ended || u64::try_from(found.end_offset).is_ok_and(|end| end >= ack.end.0))
}

async fn ask_for_epoch_end(
    cluster: &Cluster,
    topic: &Topic,
    partition: PartitionIndex,
    row: LeaderEpochPartition,
) -> Result<LeaderEpochPartitionResponse, ClientError> {
    let of_topic = LeaderEpochTopic { topic: &topic.name, partitions: [row].into() };
    let request = OffsetForLeaderEpochRequest { topics: [of_topic].into(), ..Default::default() };
    let connection = cluster.connection_towards(topic.owner(partition)).await?;
    let response = cluster.ask_at(&connection, version::OFFSET_FOR_LEADER_EPOCH, &request).await?;
    let of_topic = response.only(&response.decode::<OffsetForLeaderEpochResponse<'_>>()?.topics)?;
    response.only(&of_topic.partitions)
}
