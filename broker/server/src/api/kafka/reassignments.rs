//! Handles AlterPartitionReassignments and ListPartitionReassignments. Kafka's clients only see the reassignments that
//! clients have asked for, while native clients see every partition move (rule V11).

use std::collections::BTreeMap;

use ouzel_broker_core::limits::MOVE_COUNT_MAX;
use ouzel_broker_core::{Cause, Command, MetadataImage, Partition, Topic};
use ouzel_protocol::kafka::{
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse, KafkaError,
    ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse, MovingPartition, MovingTopic,
    PartitionOutcome, ReassignedPartition, TopicOutcomes,
};
use ouzel_protocol::{PartitionId, PartitionIndex};
use ouzel_runtime::pace;

use super::metadata;
use super::refusal::{ApiError, change_all, error_code, error_message, repeated_paced};
use super::replicas::{self, Assignment};
use crate::api::kafka::connection::KafkaConnection;
use crate::api::kafka::request::{HandlerResult, KafkaRequest, ResponsePermit};
use crate::requests::paced::Paced;
use crate::requests::wire_protocol::WireProtocol;
use crate::shard::metadata_changes::refresh;

/// A partition and its new nodes; `None` cancels its move.
type RequestedReassignment = (PartitionId, Option<Assignment>);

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
            reassignments.push(reassignment(connection, topic.name, &row, allow_replication_factor_change))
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
    let mut by_cause = BTreeMap::<_, Vec<&RequestedReassignment>>::new();
    for valid in reassignments.iter().flatten().filter(|_| !image.members().is_empty()) {
        by_cause.entry(valid.1.as_ref().map(cause)).or_default().push(valid);
    }
    let chunks: Vec<_> = by_cause.values().flat_map(|alike| alike.chunks(MOVE_COUNT_MAX)).collect();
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

fn cause(assignment: &Assignment) -> Cause {
    if assignment.named == assignment.nodes { Cause::Reassignment } else { Cause::RoundedReassignment }
}

/// Returns the command for reassignments that all have the same cause, or are all cancellations.
fn command(alike: &[&RequestedReassignment]) -> Command {
    let Some(first) = &alike[0].1 else {
        return Command::CancelMoves { seen: u64::MAX.into(), partitions: alike.iter().map(|(id, _)| *id).collect() };
    };
    let targets = alike.iter().filter_map(|(id, assignment)| Some((*id, assignment.as_ref()?.nodes.clone())));
    Command::QueueMoves { cause: cause(first), targets: targets.collect() }
}

fn reassignment(
    connection: &KafkaConnection,
    topic: &str,
    row: &ReassignedPartition<'_>,
    may_change_factor: bool,
) -> Result<RequestedReassignment, ApiError> {
    let state = &connection.state;
    let image = state.topics.image();
    let partition = find(&image, topic, row.partition_index)?;
    let id = partition.partition_id;
    let (topic, index, _) = image.locate(id).expect("it was found");
    let Some(nodes) = &row.replicas else {
        // A client can only cancel what it sees in the list.
        let idle =
            || ApiError::new(KafkaError::NO_REASSIGNMENT_IN_PROGRESS, "No partition reassignment is in progress.");
        return listed_move(connection, &image, topic, index, partition).map(|_| (id, None)).ok_or_else(idle);
    };
    let present = image.move_of(id).map_or(image.replicas(partition), |moving| &moving.nodes);
    let assignment = replicas::check(state, nodes, present)?;
    let factor = image.declared_factor(topic, partition);
    if !may_change_factor && nodes.len() != factor {
        let message = format!("The replication factor is changed from {factor} to {}", nodes.len());
        return Err(ApiError::new(KafkaError::INVALID_REPLICATION_FACTOR, message));
    }
    Ok((id, Some(assignment)))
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
        let Some((topic, index, partition)) = image.locate(id) else { continue };
        if let Some(row) = listed_move(connection, &image, topic, index, partition) {
            topics.entry(&topic.name).or_default().push(row);
        }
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

/// Describes the move of a partition with the same replicas that Metadata lists for this client.
fn listed_move<'a>(
    connection: &KafkaConnection,
    image: &MetadataImage,
    topic: &Topic,
    index: PartitionIndex,
    partition: &Partition,
) -> Option<MovingPartition<'a>> {
    if connection.protocol == WireProtocol::Native {
        return actual_move(image, index, partition);
    }
    let leader = connection.state.topics.leaders().resolve(image, partition).leader;
    let declared = image.declared_replicas(topic, partition, leader);
    declared.is_reassigning().then(|| MovingPartition {
        partition_index: index.0.cast_signed(),
        replicas: declared.nodes.into_iter().map(metadata::node).collect(),
        adding_replicas: declared.adding.into_iter().map(metadata::node).collect(),
        removing_replicas: declared.removing.into_iter().map(metadata::node).collect(),
    })
}

fn actual_move<'a>(image: &MetadataImage, index: PartitionIndex, partition: &Partition) -> Option<MovingPartition<'a>> {
    let target = &image.move_of(partition.partition_id)?.nodes;
    let present = image.replicas(partition);
    Some(MovingPartition {
        partition_index: index.0.cast_signed(),
        replicas: image.assigned(partition).map(metadata::node).collect(),
        adding_replicas: target.iter().filter(|node| !present.contains(node)).copied().map(metadata::node).collect(),
        removing_replicas: present.iter().filter(|node| !target.contains(node)).copied().map(metadata::node).collect(),
    })
}
