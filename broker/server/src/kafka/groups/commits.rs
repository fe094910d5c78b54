//! OffsetCommit and OffsetDelete: changes of the committed offsets of groups. Owns the step between the messages and a
//! group's offsets; the metadata decides whether a topic exists.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures_util::FutureExt;
use ouzel_broker_core::{MetadataImage, Topic};
use ouzel_groups::{
    Caller, CommitPartition, CommitTopic, DeleteTopicOffsets, Generation, GroupError,
    OffsetCommitRequest as CommitRequest, Response, TopicOutcomes,
};
use ouzel_protocol::access::Operation;
use ouzel_protocol::crc::crc32c;
use ouzel_protocol::kafka::{
    KafkaError, OffsetCommitPartition, OffsetCommitPartitionResponse, OffsetCommitRequest, OffsetCommitResponse,
    OffsetCommitTopic, OffsetCommitTopicResponse, OffsetDeletePartitionResponse, OffsetDeleteRequest,
    OffsetDeleteResponse, OffsetDeleteTopicResponse,
};
use ouzel_protocol::{LeaderEpoch, PartitionIndex, TopicId};
use ouzel_runtime::remote_oneshot;

use super::{EncodeResult, Frame, at_group};
use crate::change_log::Requester;
use crate::groups::errors;
use crate::groups::{CoordinatorRef, offsets_topic};
use crate::kafka::connection::KafkaConnection;
use crate::kafka::names;
use crate::kafka::request::{HandlerResult, KafkaRequest, Ticket};
use crate::partition_requests::DENIED_TOPIC;
use crate::wire_protocol::TopicNaming;

/// First version of OffsetCommit with errors for a stale member epoch and for an unknown group.
const EPOCHS_FROM: i16 = 9;
/// First version in which OffsetCommit and OffsetFetch name topics by id.
pub(super) const IDS_FROM: i16 = 10;
/// Groups for which a connection remembers that its commits are logged.
const RESET_GROUP_COUNT_MAX: usize = 64;

pub(super) fn topic_of<'i>(
    image: &'i MetadataImage,
    topics_by: TopicNaming,
    name: &str,
    topic_id: TopicId,
) -> Option<&'i Topic> {
    let topic = match topics_by {
        TopicNaming::Name => image.topic_named(name),
        TopicNaming::Id => image.topic(topic_id),
    };
    topic.map(|topic| &**topic)
}

/// The topics of a request, as they were checked before its wait for the coordinator.
pub(super) struct CheckedTopics {
    image: Arc<MetadataImage>,
    /// The topics that the client may not read, as the request names them.
    denied: BTreeSet<(String, TopicId)>,
}

impl CheckedTopics {
    pub(super) fn of<'a>(connection: &KafkaConnection, topics: impl Iterator<Item = (&'a str, TopicId)>) -> Self {
        let denied = topics.filter(|(name, topic_id)| is_denied(connection, Operation::Read, name, *topic_id));
        let denied = denied.map(|(name, topic_id)| (name.to_owned(), topic_id)).collect();
        Self { image: connection.state.topics.image(), denied }
    }

    pub(super) fn denial(&self, name: &str, topic_id: TopicId) -> Option<KafkaError> {
        (!self.denied.is_empty() && self.denied.contains(&(name.to_owned(), topic_id)))
            .then_some(KafkaError::TOPIC_AUTHORIZATION_FAILED)
    }

    /// Returns whether a topic existed at the check. A newer topic must not get the offsets of its namesake (rule Q3).
    pub(super) fn existed(&self, topic: &Topic) -> bool {
        self.image.topic(topic.topic_id).is_some()
    }
}

/// Checks an operation on a topic that a request names by its id, or by its name if the id is 0.
pub(super) fn is_denied(connection: &KafkaConnection, operation: Operation, name: &str, topic_id: TopicId) -> bool {
    if topic_id == TopicId(0) {
        return names::topic_id(connection, operation, name) == DENIED_TOPIC;
    }
    connection.gate.check_topic(operation, topic_id).is_err()
}

fn unknown_topic(topics_by: TopicNaming) -> KafkaError {
    match topics_by {
        TopicNaming::Name => KafkaError::UNKNOWN_TOPIC_OR_PARTITION,
        TopicNaming::Id => KafkaError::UNKNOWN_TOPIC_ID,
    }
}

pub(in crate::kafka) async fn commit(
    connection: &KafkaConnection,
    request: &KafkaRequest,
    ticket: Ticket,
) -> HandlerResult {
    let body: OffsetCommitRequest<'_> = request.message()?;
    let refused = |frame: &Frame, error| commit_response(frame, |_, _| Some(error), &[]);
    let checked = CheckedTopics::of(connection, body.topics.iter().map(|topic| (topic.name, topic.topic_id)));
    let checksum = crc32c(body.group_id.as_bytes());
    if !body.member_id.is_empty() || connection.reset_groups.borrow().contains(&checksum) {
        let work = |coordinator, frame| commit_here(coordinator, frame, checked, |_| {});
        return at_group(connection, request, ticket, body.group_id, true, work, refused).await;
    }
    // A commit from outside of a group is a reset. Consumers that assign partitions to themselves send the same request
    // again and again, so only the first one of a connection is logged.
    let requester = request.requester(connection);
    let (logged, is_logged) = remote_oneshot::channel();
    let group_id = body.group_id.to_owned();
    let log = move |outcomes: &[TopicOutcomes]| {
        if let Some(topics) = changed_topics(outcomes) {
            requester.log(format_args!("set offsets of group {group_id} in {topics}"));
            // The connection may have ended.
            let _ = logged.send(());
        }
    };
    let work = |coordinator, frame| commit_here(coordinator, frame, checked, log);
    at_group(connection, request, ticket, body.group_id, true, work, refused).await?;
    if is_logged.now_or_never().is_some_and(|sent| sent.is_ok()) {
        let mut groups = connection.reset_groups.borrow_mut();
        groups.insert(0, checksum);
        groups.truncate(RESET_GROUP_COUNT_MAX);
    }
    Ok(())
}

/// Names the topics in which a request has changed an offset. Returns `None` if there are none.
fn changed_topics(outcomes: &[TopicOutcomes]) -> Option<String> {
    let changed = outcomes.iter().filter(|topic| topic.partitions.iter().any(|partition| partition.outcome.is_ok()));
    let names: Vec<_> = changed.map(|topic| format!("topic {}", topic.topic)).collect();
    (!names.is_empty()).then(|| names.join(", "))
}

/// Commits at the coordinator. Calls `committed` if the group has accepted the request.
async fn commit_here(
    coordinator: CoordinatorRef,
    frame: Arc<Frame>,
    checked: CheckedTopics,
    committed: impl FnOnce(&[TopicOutcomes]),
) -> EncodeResult {
    let request: OffsetCommitRequest<'_> = frame.message()?;
    let image = coordinator.state().topics.image();
    let topics_by = TopicNaming::of(frame.version, IDS_FROM);
    let error_of = |topic: &OffsetCommitTopic<'_>, partition: &OffsetCommitPartition<'_>| {
        let known = topic_of(&image, topics_by, topic.name, topic.topic_id).filter(|known| checked.existed(known));
        checked.denial(topic.name, topic.topic_id).or_else(|| commit_error(known, topics_by, partition))
    };
    let topics = request.topics.iter().map(|topic| {
        let known = topic_of(&image, topics_by, topic.name, topic.topic_id);
        let partitions = topic.partitions.iter().filter(|partition| error_of(&topic, partition).is_none());
        CommitTopic {
            topic: known.map_or(topic.name, |known| &known.name),
            topic_id: known.map(|topic| topic.topic_id),
            partitions: partitions.filter_map(|partition| commit_partition(&partition)).collect(),
        }
    });
    let wish = CommitRequest {
        caller: Caller {
            member_id: request.member_id,
            instance_id: request.group_instance_id,
            generation: Generation(request.generation_id_or_member_epoch),
        },
        retention_ms: u64::try_from(request.retention_time_ms).ok(),
        topics: topics.collect(),
    };
    let response =
        coordinator.ask(|groups, now, waiter| groups.commit_offsets(now, waiter, request.group_id, wish)).await;
    let error = match response {
        Ok(Response::OffsetCommit(Ok(outcomes))) => {
            committed(&outcomes);
            return commit_response(&frame, error_of, &outcomes);
        }
        // Earlier versions do not have this error. As in Kafka, their clients cannot be members of a group whose broker
        // assigns partitions.
        Ok(Response::OffsetCommit(Err(GroupError::StaleMemberEpoch { .. }))) if frame.version < EPOCHS_FROM => {
            KafkaError::UNSUPPORTED_VERSION
        }
        Ok(Response::OffsetCommit(Err(GroupError::UnknownGroup))) if frame.version >= EPOCHS_FROM => {
            KafkaError::GROUP_ID_NOT_FOUND
        }
        Ok(Response::OffsetCommit(Err(error))) => errors::of_commit(&error),
        Ok(other) => unreachable!("a commit got the response {other:?}"),
        Err(error) => errors::of_unavailable(error),
    };
    commit_response(&frame, |topic, _| checked.denial(topic.name, topic.topic_id).or(Some(error)), &[])
}

/// Returns the error of a partition that is refused before the group sees it.
pub(super) fn commit_error(
    topic: Option<&Topic>,
    topics_by: TopicNaming,
    partition_request: &OffsetCommitPartition<'_>,
) -> Option<KafkaError> {
    let Some(topic) = topic else { return Some(unknown_topic(topics_by)) };
    let partition =
        u32::try_from(partition_request.partition_index).ok().and_then(|index| topic.partition(PartitionIndex(index)));
    partition.is_none().then_some(KafkaError::UNKNOWN_TOPIC_OR_PARTITION)
}

pub(super) fn commit_partition<'a>(partition: &OffsetCommitPartition<'a>) -> Option<CommitPartition<'a>> {
    Some(CommitPartition {
        partition: PartitionIndex(u32::try_from(partition.partition_index).ok()?),
        offset: partition.committed_offset,
        leader_epoch: u32::try_from(partition.committed_leader_epoch).ok().map(LeaderEpoch),
        metadata: partition.committed_metadata.unwrap_or_default(),
    })
}

/// Encodes a response with one result for each partition of the request: the error of the partition itself, or the
/// group's outcome for it.
fn commit_response(
    frame: &Frame,
    error_of: impl Fn(&OffsetCommitTopic<'_>, &OffsetCommitPartition<'_>) -> Option<KafkaError>,
    outcomes: &[TopicOutcomes],
) -> EncodeResult {
    let request: OffsetCommitRequest<'_> = frame.message()?;
    let mut outcomes = outcomes.iter();
    let topics = request.topics.iter().map(|topic| {
        let mut results = outcomes.next().map(|topic| topic.partitions.iter()).unwrap_or_default();
        let partitions = topic.partitions.iter().map(|partition| OffsetCommitPartitionResponse {
            partition_index: partition.partition_index,
            error_code: error_of(&topic, &partition).unwrap_or_else(|| {
                results.next().map_or(KafkaError::UNKNOWN_SERVER_ERROR, |result| code(result.outcome.as_ref().err()))
            }),
        });
        OffsetCommitTopicResponse { name: topic.name, topic_id: topic.topic_id, partitions: partitions.collect() }
    });
    frame.response(&OffsetCommitResponse { topics: topics.collect(), ..OffsetCommitResponse::default() })
}

pub(super) fn code(error: Option<&GroupError>) -> KafkaError {
    error.map_or(KafkaError::NONE, errors::of_commit)
}

pub(in crate::kafka) async fn delete(
    connection: &KafkaConnection,
    request: &KafkaRequest,
    ticket: Ticket,
) -> HandlerResult {
    let body: OffsetDeleteRequest<'_> = request.message()?;
    if offsets_topic(&connection.state).is_none() {
        let error_code = KafkaError::GROUP_ID_NOT_FOUND;
        return ticket.respond(connection, &OffsetDeleteResponse { error_code, ..OffsetDeleteResponse::default() });
    }
    let requester = request.requester(connection);
    let checked = CheckedTopics::of(connection, body.topics.iter().map(|topic| (topic.name, TopicId(0))));
    let work = |coordinator, frame| delete_here(coordinator, frame, checked, requester);
    at_group(connection, request, ticket, body.group_id, false, work, delete_refused).await
}

async fn delete_here(
    coordinator: CoordinatorRef,
    frame: Arc<Frame>,
    checked: CheckedTopics,
    requester: Requester,
) -> EncodeResult {
    let request: OffsetDeleteRequest<'_> = frame.message()?;
    // A negative index is invalid. It becomes the largest index, which has no offset.
    let number = |index: i32| PartitionIndex(u32::try_from(index).unwrap_or(u32::MAX));
    let is_allowed = |name| checked.denial(name, TopicId(0)).is_none();
    let topics: Vec<DeleteTopicOffsets<'_>> = request
        .topics
        .iter()
        .filter(|topic| is_allowed(topic.name))
        .map(|topic| DeleteTopicOffsets {
            topic: topic.name,
            partitions: topic.partitions.iter().map(|partition| number(partition.partition_index)).collect(),
        })
        .collect();
    let response = coordinator.ask(|groups, _, waiter| groups.delete_offsets(waiter, request.group_id, &topics)).await;
    let outcomes = match response {
        Ok(Response::OffsetDelete(Ok(outcomes))) => outcomes,
        Ok(Response::OffsetDelete(Err(error))) => return delete_refused(&frame, errors::of_group(&error)),
        Ok(other) => unreachable!("a deletion got the response {other:?}"),
        Err(error) => return delete_refused(&frame, errors::of_unavailable(error)),
    };
    if let Some(topics) = changed_topics(&outcomes) {
        requester.log(format_args!("delete offsets of group {} in {topics}", request.group_id));
    }
    let image = coordinator.state().topics.image();
    let mut outcomes = outcomes.iter();
    let topics = request.topics.iter().map(|topic| {
        let is_known =
            |index| image.topic_named(topic.name).is_some_and(|known| known.partition(number(index)).is_some());
        let of_topic = is_allowed(topic.name).then(|| outcomes.next()).flatten();
        let partitions =
            topic.partitions.iter().enumerate().map(|(position, partition)| OffsetDeletePartitionResponse {
                partition_index: partition.partition_index,
                error_code: match of_topic.map(|of_topic| &of_topic.partitions[position].outcome) {
                    None => KafkaError::TOPIC_AUTHORIZATION_FAILED,
                    Some(Ok(())) if !is_known(partition.partition_index) => KafkaError::UNKNOWN_TOPIC_OR_PARTITION,
                    Some(outcome) => outcome.as_ref().err().map_or(KafkaError::NONE, errors::of_group),
                },
            });
        OffsetDeleteTopicResponse { name: topic.name, partitions: partitions.collect() }
    });
    frame.response(&OffsetDeleteResponse { topics: topics.collect(), ..OffsetDeleteResponse::default() })
}

fn delete_refused(frame: &Frame, error_code: KafkaError) -> EncodeResult {
    frame.response(&OffsetDeleteResponse { error_code, ..OffsetDeleteResponse::default() })
}
