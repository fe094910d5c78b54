//! OffsetCommit, OffsetFetch and OffsetDelete: the committed offsets of groups. Owns the step between the messages and
//! a group's offsets; the metadata decides whether a topic exists.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures_util::FutureExt;
use ouzel_broker_core::access::Resource;
use ouzel_broker_core::{MetadataImage, Topic};
use ouzel_groups::{
    Caller, CommitPartition, CommitTopic, CommittedOffset, DeleteTopicOffsets, Generation, GroupCoordinator,
    GroupError, OffsetCommitRequest as CommitRequest, Response, TopicOutcomes,
};
use ouzel_protocol::access::Operation;
use ouzel_protocol::crc::crc32c;
use ouzel_protocol::kafka::{
    Array, KafkaError, OffsetCommitPartition, OffsetCommitPartitionResponse, OffsetCommitRequest, OffsetCommitResponse,
    OffsetCommitTopic, OffsetCommitTopicResponse, OffsetDeletePartitionResponse, OffsetDeleteRequest,
    OffsetDeleteResponse, OffsetDeleteTopicResponse, OffsetFetchGroupResponse, OffsetFetchPartitionResponse,
    OffsetFetchRequest, OffsetFetchResponse, OffsetFetchTopic, OffsetFetchTopicResponse,
};
use ouzel_protocol::{LeaderEpoch, Offset, PartitionIndex, TopicId};
use ouzel_runtime::remote_oneshot;

use super::{EncodeResult, Frame, at_group, read_group};
use crate::change_log::Requester;
use crate::groups::errors;
use crate::groups::{CoordinatorRef, offsets_topic};
use crate::kafka::connection::KafkaConnection;
use crate::kafka::names;
use crate::kafka::refused_response::refuse;
use crate::kafka::request::{HandlerResult, KafkaRequest, Ticket};
use crate::limits::TEXT_COPY_COUNT;
use crate::partition_requests::DENIED_TOPIC;
use crate::shard::work_memory::OverBudget;
use crate::wire_protocol::TopicNaming;

/// First version of OffsetFetch that can ask for several groups.
const SEVERAL_FROM: i16 = 8;
/// First version of OffsetCommit with errors for a stale member epoch and for an unknown group.
const EPOCHS_FROM: i16 = 9;
/// First version of OffsetFetch with one error for the whole response.
const WHOLE_ERROR_FROM: i16 = 2;
/// First version in which OffsetCommit and OffsetFetch name topics by id.
const IDS_FROM: i16 = 10;
/// Work memory of a fetched offset or topic that the request does not name, in bytes and without its text.
const OFFSET_BYTES: usize = 320;
/// Groups for which a connection remembers that its commits are logged.
const RESET_GROUP_COUNT_MAX: usize = 64;

fn topic_of<'i>(image: &'i MetadataImage, topics_by: TopicNaming, name: &str, topic_id: TopicId) -> Option<&'i Topic> {
    let topic = match topics_by {
        TopicNaming::Name => image.topic_named(name),
        TopicNaming::Id => image.topic(topic_id),
    };
    topic.map(|topic| &**topic)
}

/// The topics of a request that its client may not read, as the request names them.
struct DeniedTopics(BTreeSet<(String, TopicId)>);

impl DeniedTopics {
    fn among<'a>(connection: &KafkaConnection, topics: impl Iterator<Item = (&'a str, TopicId)>) -> Self {
        let denied = topics.filter(|(name, topic_id)| is_denied(connection, Operation::Read, name, *topic_id));
        Self(denied.map(|(name, topic_id)| (name.to_owned(), topic_id)).collect())
    }

    fn error(&self, name: &str, topic_id: TopicId) -> Option<KafkaError> {
        (!self.0.is_empty() && self.0.contains(&(name.to_owned(), topic_id)))
            .then_some(KafkaError::TOPIC_AUTHORIZATION_FAILED)
    }
}

/// Checks an operation on a topic that a request names by its id, or by its name if the id is 0.
fn is_denied(connection: &KafkaConnection, operation: Operation, name: &str, topic_id: TopicId) -> bool {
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
    let denied = DeniedTopics::among(connection, body.topics.iter().map(|topic| (topic.name, topic.topic_id)));
    let checksum = crc32c(body.group_id.as_bytes());
    if !body.member_id.is_empty() || connection.reset_groups.borrow().contains(&checksum) {
        let work = |coordinator, frame| commit_here(coordinator, frame, denied, |_| {});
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
    let work = |coordinator, frame| commit_here(coordinator, frame, denied, log);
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
    denied: DeniedTopics,
    committed: impl FnOnce(&[TopicOutcomes]),
) -> EncodeResult {
    let request: OffsetCommitRequest<'_> = frame.message()?;
    let image = coordinator.state().topics.image();
    let topics_by = TopicNaming::of(frame.version, IDS_FROM);
    let error_of = |topic: &OffsetCommitTopic<'_>, partition: &OffsetCommitPartition<'_>| {
        let known = topic_of(&image, topics_by, topic.name, topic.topic_id);
        denied.error(topic.name, topic.topic_id).or_else(|| commit_error(known, topics_by, partition))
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
    commit_response(&frame, |topic, _| denied.error(topic.name, topic.topic_id).or(Some(error)), &[])
}

/// Returns the error of a partition that is refused before the group sees it.
fn commit_error(
    topic: Option<&Topic>,
    topics_by: TopicNaming,
    partition_request: &OffsetCommitPartition<'_>,
) -> Option<KafkaError> {
    let Some(topic) = topic else { return Some(unknown_topic(topics_by)) };
    let partition =
        u32::try_from(partition_request.partition_index).ok().and_then(|index| topic.partition(PartitionIndex(index)));
    partition.is_none().then_some(KafkaError::UNKNOWN_TOPIC_OR_PARTITION)
}

fn commit_partition<'a>(partition: &OffsetCommitPartition<'a>) -> Option<CommitPartition<'a>> {
    Some(CommitPartition {
        partition: PartitionIndex(u32::try_from(partition.partition_index).ok()?),
        // Clients reset a group by committing -1 (latest) or -2 (earliest). The group then has no offset.
        offset: u64::try_from(partition.committed_offset).ok().map(Offset),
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

fn code(error: Option<&GroupError>) -> KafkaError {
    error.map_or(KafkaError::NONE, errors::of_commit)
}

/// The partitions of one topic in a response to OffsetFetch.
struct FetchedTopic {
    name: String,
    /// The id from the request, which is 0 if the request names topics by name. If the request asks for all topics, the
    /// id of the topic that has the name now, or 0 if there is none.
    topic_id: TopicId,
    /// The error of the topic as a whole.
    error: KafkaError,
    partitions: Vec<(i32, Option<CommittedOffset>)>,
}

/// The topics and partitions that a request wants from one group, or `None` for all.
type RequestedTopics = Option<Vec<RequestedTopic>>;

/// A topic by name or id, with the indexes of its partitions.
struct RequestedTopic {
    name: String,
    topic_id: TopicId,
    indexes: Vec<i32>,
}

/// The member that fetches offsets, and its epoch. Only members of groups whose broker assigns partitions send them.
type MemberIdentity = (Option<String>, Generation);

pub(in crate::kafka) async fn fetch(
    connection: &KafkaConnection,
    request: &KafkaRequest,
    mut ticket: Ticket,
) -> HandlerResult {
    let body: OffsetFetchRequest<'_> = request.message()?;
    let topics_by = TopicNaming::of(request.version, IDS_FROM);
    if request.version < SEVERAL_FROM {
        let requested = requested_topics(body.topics.as_ref());
        let nobody = (None, Generation::NONE);
        let (topics, error) =
            match fetch_group(connection, &mut ticket, body.group_id, nobody, topics_by, requested).await {
                Ok(found) => found,
                Err(error) => return refuse(connection, request, ticket, error).await,
            };
        // Clients of these versions look for the error in each partition.
        let partition_error = if request.version < WHOLE_ERROR_FROM { error } else { KafkaError::NONE };
        let response = OffsetFetchResponse {
            topics: topic_responses(&topics, partition_error),
            error_code: error,
            ..OffsetFetchResponse::default()
        };
        return ticket.respond(connection, &response);
    }
    let mut found = Vec::with_capacity(body.groups.len());
    for group in &body.groups {
        let requested = requested_topics(group.topics.as_ref());
        let asker = (group.member_id.map(str::to_owned), Generation(group.member_epoch));
        match fetch_group(connection, &mut ticket, group.group_id, asker, topics_by, requested).await {
            Ok(of_group) => found.push(of_group),
            Err(error) => {
                drop(found);
                return refuse(connection, request, ticket, error).await;
            }
        }
    }
    let groups = body.groups.iter().zip(&found).map(|(group, (topics, error))| OffsetFetchGroupResponse {
        group_id: group.group_id,
        topics: topic_responses(topics, KafkaError::NONE),
        error_code: *error,
    });
    ticket.respond(connection, &OffsetFetchResponse { groups: groups.collect(), ..OffsetFetchResponse::default() })
}

fn requested_topics(topics: Option<&Array<'_, OffsetFetchTopic<'_>>>) -> RequestedTopics {
    let topic = |topic: OffsetFetchTopic<'_>| RequestedTopic {
        name: topic.name.to_owned(),
        topic_id: topic.topic_id,
        indexes: topic.partition_indexes.iter().collect(),
    };
    topics.map(|topics| topics.iter().map(topic).collect())
}

/// Returns the offsets of one group as [`read_offsets`] does, as far as the client may see them.
async fn fetch_group(
    connection: &KafkaConnection,
    ticket: &mut Ticket,
    group_id: &str,
    member: MemberIdentity,
    topics_by: TopicNaming,
    requested: RequestedTopics,
) -> Result<(Vec<FetchedTopic>, KafkaError), OverBudget> {
    if connection.gate.authorizer().check(Operation::Describe, Resource::group(group_id)).is_err() {
        return Ok(outcome(Err(KafkaError::GROUP_AUTHORIZATION_FAILED), &requested));
    }
    let is_for_all = requested.is_none();
    let (mut topics, error) = read_offsets(connection, ticket, group_id, member, topics_by, requested).await?;
    if is_for_all {
        topics.retain(|topic| connection.gate.authorizer().sees_topic(&topic.name));
        return Ok((topics, error));
    }
    for topic in
        topics.iter_mut().filter(|topic| is_denied(connection, Operation::Describe, &topic.name, topic.topic_id))
    {
        topic.error = KafkaError::TOPIC_AUTHORIZATION_FAILED;
        topic.partitions.iter_mut().for_each(|(_, commit)| *commit = None);
    }
    Ok((topics, error))
}

/// Returns the offsets of one group as [`outcome`] does, and claims their work memory.
async fn read_offsets(
    connection: &KafkaConnection,
    ticket: &mut Ticket,
    group_id: &str,
    (member_id, epoch): MemberIdentity,
    topics_by: TopicNaming,
    requested: RequestedTopics,
) -> Result<(Vec<FetchedTopic>, KafkaError), OverBudget> {
    if offsets_topic(&connection.state).is_none() {
        // There is no group at all, so the response has the topics of the request without offsets.
        return Ok(outcome(Err(KafkaError::NONE), &requested));
    }
    let requested = Arc::new(requested);
    let wanted = Arc::clone(&requested);
    let responded = read_group(connection, ticket, group_id, move |groups, image, group_id, room| {
        if let Err(error) = groups.check_fetch(group_id, member_id.as_deref(), epoch) {
            return Ok((Err(errors::of_group(&error)), 0));
        }
        let bytes = work_bytes(groups, image, group_id, topics_by, &wanted);
        if bytes <= room { Ok((Ok(fetched(groups, image, group_id, topics_by, &wanted)), bytes)) } else { Err(bytes) }
    });
    Ok(outcome(responded.await?.map_err(errors::of_unavailable).flatten(), &requested))
}

/// Returns the work memory that [`fetched`] and its response take beyond the rows of the request.
fn work_bytes(
    groups: &GroupCoordinator,
    image: &MetadataImage,
    group_id: &str,
    topics_by: TopicNaming,
    requested: &RequestedTopics,
) -> usize {
    let Some(offsets) = groups.group(group_id).map(|group| group.offsets()) else { return 0 };
    let text_bytes = |commit: CommittedOffset| commit.metadata.len() * TEXT_COPY_COUNT;
    let Some(requested) = requested else {
        let of_topics: usize = offsets.topics().map(|name| OFFSET_BYTES + name.as_str().len() * TEXT_COPY_COUNT).sum();
        return of_topics + offsets.iter().map(|(_, _, commit)| OFFSET_BYTES + text_bytes(commit)).sum::<usize>();
    };
    let of_topics = requested.iter().map(|topic| {
        let name = topic_of(image, topics_by, &topic.name, topic.topic_id).map_or(&topic.name, |known| &known.name);
        let partitions = topic.indexes.iter().map(|index| PartitionIndex(index.cast_unsigned()));
        partitions.filter_map(|partition| offsets.fetch(name, None, partition)).map(text_bytes).sum::<usize>()
    });
    of_topics.sum()
}

fn fetched(
    groups: &GroupCoordinator,
    image: &MetadataImage,
    group_id: &str,
    topics_by: TopicNaming,
    requested: &RequestedTopics,
) -> Vec<FetchedTopic> {
    let offsets = groups.group(group_id).map(|group| group.offsets());
    let present_id = |name: &str| image.topic_named(name).map(|topic| topic.topic_id);
    let one = |name: &str, index: i32| {
        let partition = PartitionIndex(u32::try_from(index).ok()?);
        offsets?.fetch(name, present_id(name), partition)
    };
    if let Some(requested) = requested {
        let topic = |RequestedTopic { name, topic_id, indexes }: &RequestedTopic| {
            let known = topic_of(image, topics_by, name, *topic_id);
            let is_unknown = topics_by == TopicNaming::Id && known.is_none();
            let name = known.map_or(name, |known| &known.name).clone();
            let partitions = indexes.iter().map(|index| (*index, one(&name, *index))).collect();
            let error = if is_unknown { KafkaError::UNKNOWN_TOPIC_ID } else { KafkaError::NONE };
            FetchedTopic { name, topic_id: *topic_id, error, partitions }
        };
        return requested.iter().map(topic).collect();
    }
    let Some(offsets) = offsets else { return Vec::new() };
    let all = offsets.topics().map(|name| {
        let partitions = offsets.of_topic(name.as_str()).filter_map(|(partition, _)| {
            let index = i32::try_from(partition.0).ok()?;
            Some((index, Some(one(name.as_str(), index)?)))
        });
        FetchedTopic {
            name: name.as_str().to_owned(),
            topic_id: present_id(name.as_str()).unwrap_or(TopicId(0)),
            error: KafkaError::NONE,
            partitions: partitions.collect(),
        }
    });
    // A deleted topic has no id by which the response could name it.
    let can_be_named = |topic: &FetchedTopic| topics_by == TopicNaming::Name || topic.topic_id != TopicId(0);
    all.filter(|topic| !topic.partitions.is_empty() && can_be_named(topic)).collect()
}

/// Returns the topics, and the error for all of them. After an error, the topics are those of the request, without
/// offsets.
fn outcome(
    found: Result<Vec<FetchedTopic>, KafkaError>,
    requested: &RequestedTopics,
) -> (Vec<FetchedTopic>, KafkaError) {
    match found {
        Ok(topics) => (topics, KafkaError::NONE),
        Err(error) => {
            let blank = requested.iter().flatten().map(|topic| FetchedTopic {
                name: topic.name.clone(),
                topic_id: topic.topic_id,
                error: KafkaError::NONE,
                partitions: topic.indexes.iter().map(|index| (*index, None)).collect(),
            });
            (blank.collect(), error)
        }
    }
}

fn topic_responses(topics: &[FetchedTopic], error_code: KafkaError) -> Array<'_, OffsetFetchTopicResponse<'_>> {
    topics.iter().map(|topic| topic_response(topic, error_code)).collect()
}

fn topic_response(topic: &FetchedTopic, error_code: KafkaError) -> OffsetFetchTopicResponse<'_> {
    let partitions = topic.partitions.iter();
    let error_code = if topic.error.is_none() { error_code } else { topic.error };
    OffsetFetchTopicResponse {
        name: &topic.name,
        topic_id: topic.topic_id,
        partitions: partitions.map(|(index, commit)| partition_response(*index, commit.as_ref(), error_code)).collect(),
    }
}

fn partition_response(
    index: i32,
    commit: Option<&CommittedOffset>,
    error_code: KafkaError,
) -> OffsetFetchPartitionResponse<'_> {
    let epoch = commit.and_then(|commit| commit.leader_epoch).and_then(|epoch| i32::try_from(epoch.0).ok());
    OffsetFetchPartitionResponse {
        partition_index: index,
        committed_offset: commit.map_or(-1, |commit| i64::try_from(commit.offset.0).unwrap_or(i64::MAX)),
        committed_leader_epoch: epoch.unwrap_or(-1),
        metadata: Some(commit.map_or("", |commit| &commit.metadata)),
        error_code,
    }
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
    let denied = DeniedTopics::among(connection, body.topics.iter().map(|topic| (topic.name, TopicId(0))));
    let work = |coordinator, frame| delete_here(coordinator, frame, denied, requester);
    at_group(connection, request, ticket, body.group_id, false, work, delete_refused).await
}

async fn delete_here(
    coordinator: CoordinatorRef,
    frame: Arc<Frame>,
    denied: DeniedTopics,
    requester: Requester,
) -> EncodeResult {
    let request: OffsetDeleteRequest<'_> = frame.message()?;
    // A negative index is invalid. It becomes the largest index, which has no offset.
    let number = |index: i32| PartitionIndex(u32::try_from(index).unwrap_or(u32::MAX));
    let is_allowed = |name| denied.error(name, TopicId(0)).is_none();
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
