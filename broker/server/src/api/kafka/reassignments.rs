//! Handles AlterPartitionReassignments and ListPartitionReassignments. Every partition move is listed as a
//! reassignment, including those that the cluster started by itself.

use std::collections::BTreeMap;

use ouzel_broker_core::limits::MOVE_COUNT_MAX;
use ouzel_broker_core::{Cause, Command, MetadataImage, Partition};
use ouzel_protocol::kafka::{
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse, KafkaError,
    ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse, MovingPartition, MovingTopic,
    PartitionOutcome, ReassignedPartition, TopicOutcomes,
};
use ouzel_protocol::{NodeId, PartitionId, PartitionIndex};
use ouzel_runtime::pace;

use super::refusal::{ApiError, change_all, error_code, error_message, repeated_paced};
use super::{metadata, replicas};
use crate::api::kafka::connection::KafkaConnection;
use crate::api::kafka::request::{HandlerResult, KafkaRequest, ResponsePermit};
use crate::requests::paced::Paced;
use crate::shard::metadata_changes::refresh;
use crate::shard::state::ShardState;

/// A partition and its new nodes; `None` cancels its move.
type RequestedReassignment = (PartitionId, Option<Vec<NodeId>>);

pub(super) async fn alter(
    connection: &KafkaConnection,
    request: &KafkaRequest,
    permit: ResponsePermit,
) -> HandlerResult {
    let body: AlterPartitionReassignmentsRequest<'_> = request.message_paced().await?;
    let state = &connection.state;
    refresh(state).await;
    let image = state.topics.image();
    let allow_replication_factor_change = body.allow_replication_factor_change;
    let mut reassignments = Vec::new();
    for topic in &body.topics {
        let rows = topic.partitions.iter();
        rows.for_each_paced(|row| {
            reassignments.push(reassignment(state, topic.name, &row, allow_replication_factor_change))
        })
        .await;
        pace().await;
    }
    // Only one wish for a partition could come true.
    let repeated = repeated_paced(reassignments.iter().flatten().map(|(id, _)| *id)).await;
    for reassignment in
        reassignments.iter_mut().filter(|reassignment| reassignment.as_ref().is_ok_and(|(id, _)| repeated.contains(id)))
    {
        *reassignment = Err(ApiError::new(KafkaError::INVALID_REQUEST, "Duplicate partition."));
        pace().await;
    }
    // A single node has only the assignment that it has.
    let valid: Vec<_> = reassignments.iter().flatten().filter(|_| !image.members().is_empty()).collect();
    let (queued, cancelled): (Vec<&RequestedReassignment>, Vec<&RequestedReassignment>) =
        valid.into_iter().partition(|(_, nodes)| nodes.is_some());
    let command = |some: &[&RequestedReassignment]| match some[0].1 {
        Some(_) => {
            let targets = some.iter().map(|(id, nodes)| (*id, nodes.clone().unwrap_or_default())).collect();
            Command::QueueMoves { cause: Cause::Reassignment, targets }
        }
        None => Command::CancelMoves { seen: u64::MAX.into(), partitions: some.iter().map(|(id, _)| *id).collect() },
    };
    let chunks: Vec<_> = queued.chunks(MOVE_COUNT_MAX).chain(cancelled.chunks(MOVE_COUNT_MAX)).collect();
    let changes = chunks.iter().map(|some| Ok(((), command(some))));
    let outcomes = change_all(state, request.requester(connection), changes, false).await;
    let made = chunks.iter().zip(&outcomes).flat_map(|(some, outcome)| some.iter().map(move |(id, _)| (*id, outcome)));
    let made: BTreeMap<_, _> = made.collect();

    let mut reassignments = reassignments.iter();
    let mut outcome = |row: ReassignedPartition<'_>| {
        let (error_code, error_message) = match reassignments.next().expect("each row has a wish") {
            Ok((id, _)) => {
                made.get(id).map_or((KafkaError::NONE, None), |made| (error_code(made), error_message(made)))
            }
            refused => (error_code(refused), error_message(refused)),
        };
        PartitionOutcome { partition_index: row.partition_index, error_code, error_message }
    };
    let mut writer = permit.begin_rows(body.topics.len(), |responses| AlterPartitionReassignmentsResponse {
        responses,
        allow_replication_factor_change,
        error_message: None,
        ..Default::default()
    })?;
    for topic in &body.topics {
        let rows = topic.partitions.iter().map(&mut outcome);
        permit.push_nested(&mut writer, rows, |partitions| TopicOutcomes { name: topic.name, partitions }).await?;
    }
    permit.respond_rows(connection, writer)
}

fn reassignment(
    state: &ShardState,
    topic: &str,
    row: &ReassignedPartition<'_>,
    may_change_factor: bool,
) -> Result<RequestedReassignment, ApiError> {
    let image = state.topics.image();
    let partition = find(&image, topic, row.partition_index)?;
    let id = partition.partition_id;
    let Some(nodes) = &row.replicas else {
        let idle =
            || ApiError::new(KafkaError::NO_REASSIGNMENT_IN_PROGRESS, "No partition reassignment is in progress.");
        return image.move_of(id).map(|_| (id, None)).ok_or_else(idle);
    };
    let present = image.move_of(id).map_or(image.replicas(partition), |moving| &moving.nodes);
    let nodes = replicas::check(state, nodes, present)?;
    if !may_change_factor && nodes.len() != present.len() {
        let message = format!("The replication factor is changed from {} to {}.", present.len(), nodes.len());
        return Err(ApiError::new(KafkaError::INVALID_REPLICATION_FACTOR, message));
    }
    Ok((id, Some(nodes)))
}

/// Returns the partition that a request names.
pub(super) fn find<'a>(image: &'a MetadataImage, topic: &str, index: i32) -> Result<&'a Partition, ApiError> {
    let partition = image.topic_named(topic).and_then(|topic| topic.partition(PartitionIndex(index.cast_unsigned())));
    partition.ok_or_else(|| ApiError::new(KafkaError::UNKNOWN_TOPIC_OR_PARTITION, "No such partition."))
}

pub(super) async fn list(
    connection: &KafkaConnection,
    request: &KafkaRequest,
    permit: ResponsePermit,
) -> HandlerResult {
    let body: ListPartitionReassignmentsRequest<'_> = request.message_paced().await?;
    let image = connection.state.topics.image();
    let mut ids: Vec<PartitionId> = image.moves().map(|(id, _)| id).filter(|_| body.topics.is_none()).collect();
    for topic in body.topics.iter().flatten() {
        let id_of = |index| find(&image, topic.name, index).ok().map(|partition| partition.partition_id);
        topic.partition_indexes.iter().for_each_paced(|index| ids.extend(id_of(index))).await;
        pace().await;
    }
    ids.sort_unstable();
    ids.dedup();
    let mut topics = BTreeMap::<&str, Vec<_>>::new();
    for id in ids {
        pace().await;
        let Some((moving, (topic, index, partition))) = image.move_of(id).zip(image.locate(id)) else { continue };
        let present = image.replicas(partition);
        let only_in = |nodes: &[NodeId], others: &[NodeId]| {
            nodes.iter().filter(|node| !others.contains(node)).copied().map(metadata::node).collect()
        };
        topics.entry(&topic.name).or_default().push(MovingPartition {
            partition_index: index.0.cast_signed(),
            replicas: image.assigned(partition).map(metadata::node).collect(),
            adding_replicas: only_in(&moving.nodes, present),
            removing_replicas: only_in(present, &moving.nodes),
        });
    }
    let topics = topics.into_iter().map(|(name, partitions)| MovingTopic { name, partitions: partitions.into() });
    permit
        .respond_paced(connection, topics, |topics| ListPartitionReassignmentsResponse {
            topics,
            error_message: None,
            ..Default::default()
        })
        .await
}
