//! Handles OffsetCommit and OffsetDelete, which change a group's committed offsets. Topics are checked against the
//! metadata here, before the offsets reach the group.

use std::sync::Arc;

use futures_util::FutureExt;
use ouzel_broker_core::{MetadataImage, Topic};
use ouzel_groups::{
    Caller, DeleteTopicOffsets, Generation, GroupError, OffsetCommitRequest as CommitRequest, Response, TopicOutcomes,
};
use ouzel_protocol::access::Operation;
use ouzel_protocol::crc::crc32c;
use ouzel_protocol::kafka::{
    KafkaError, OffsetCommitPartitionResponse, OffsetCommitRequest, OffsetCommitResponse, OffsetCommitTopicResponse,
    OffsetDeletePartitionResponse, OffsetDeleteRequest, OffsetDeleteResponse, OffsetDeleteTopicResponse, TopicRef,
};
use ouzel_protocol::{PartitionIndex, TopicId};
use ouzel_runtime::{pace, remote_oneshot};

use super::commit_plan::CommitPlan;
use super::{EncodeResult, Frame, at_group, encode_codes, encode_response};
use crate::api::kafka::connection::KafkaConnection;
use crate::api::kafka::names;
use crate::api::kafka::request::{HandlerResult, KafkaRequest, ResponsePermit};
use crate::limits::{EVENT_ROW_COUNT_MAX, LOGGED_ROW_COUNT_MAX};
use crate::requests::change_log::Requester;
use crate::requests::paced::{Paced, pace_at};
use crate::requests::wire_protocol::{TopicNaming, WireProtocol};
use crate::services::groups::errors;
use crate::services::groups::{CoordinatorRef, offsets_topic};

/// First version of OffsetCommit with errors for a stale member epoch and for an unknown group.
const EPOCHS_FROM: i16 = 9;
/// First version in which OffsetCommit and OffsetFetch name topics by id.
pub(super) const IDS_FROM: i16 = 10;
/// Groups for which a connection remembers that its commits are logged.
const RESET_GROUP_COUNT_MAX: usize = 64;
/// Rows of an event that a topic counts as in OffsetDelete. Each member is asked whether it subscribes to the topic.
const DELETED_TOPIC_ROW_COUNT: usize = 32;

/// The topics of a request, as they were checked before its wait for the coordinator.
pub(super) struct CheckedTopics {
    image: Arc<MetadataImage>,
    /// Whether the client may read each topic, in the order of the request.
    allowed: Vec<bool>,
    protocol: WireProtocol,
}

impl CheckedTopics {
    pub(super) async fn of<'a>(connection: &KafkaConnection, topics: impl Iterator<Item = TopicRef<'a>>) -> Self {
        let image = connection.state.topics.image();
        let allowed = topics.map(|topic| !names::is_denied(connection, Operation::Read, topic));
        Self { image, allowed: allowed.collect_paced().await, protocol: connection.protocol }
    }

    /// Returns the topic at this position of the request, or the error of all its partitions.
    pub(super) fn admit<'i>(
        &self,
        position: usize,
        image: &'i MetadataImage,
        topic: TopicRef<'_>,
    ) -> Result<&'i Topic, KafkaError> {
        if !self.allowed[position] {
            return Err(KafkaError::TOPIC_AUTHORIZATION_FAILED);
        }

        let known = names::resolve(image, topic)?;
        // A newer topic must not get the offsets of its namesake (rule Q3), and neither must a restored one (rule K17).
        if self.image.topic(known.topic_id).is_none_or(|topic| topic.is_restoring()) {
            return Err(names::unknown(topic));
        }
        Ok(known)
    }

    /// Does the same for OffsetCommit, with the errors that let Java's consumer give up a deleted topic. At any other,
    /// it retries its last commit for five minutes, and reads nothing meanwhile. `revoked` has the restored topics that
    /// a classic group has not assigned again yet (rule K19).
    fn admit_commit<'i>(
        &self,
        position: usize,
        image: &'i MetadataImage,
        topic: TopicRef<'_>,
        revoked: &[TopicId],
    ) -> Result<&'i Topic, KafkaError> {
        if self.allowed[position] && names::resolve(image, topic).is_ok_and(|known| revoked.contains(&known.topic_id)) {
            return Err(KafkaError::REBALANCE_IN_PROGRESS);
        }
        match self.admit(position, image, topic) {
            Err(KafkaError::UNKNOWN_TOPIC_ID) if self.protocol != WireProtocol::Native => {
                Err(KafkaError::UNKNOWN_TOPIC_OR_PARTITION)
            }
            admitted => admitted,
        }
    }
}

pub(in crate::api::kafka) async fn commit(
    connection: &KafkaConnection,
    request: &KafkaRequest,
    permit: ResponsePermit,
) -> HandlerResult {
    let body: OffsetCommitRequest<'_> = request.message_paced().await?;
    let refused = |frame: &Frame, error| commit_response(frame, std::iter::repeat(error));
    let topics_by = TopicNaming::of(request.version, IDS_FROM);
    let topics = body.topics.iter().map(|row| topics_by.topic(row.name, row.topic_id));
    let checked = CheckedTopics::of(connection, topics).await;
    let checksum = crc32c(body.group_id.as_bytes());
    if !body.member_id.is_empty() || connection.reset_groups.borrow().contains(&checksum) {
        let work = |coordinator, frame| commit_here(coordinator, frame, checked, |_| {});
        return at_group(connection, request, permit, body.group_id, true, work, refused).await;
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
    at_group(connection, request, permit, body.group_id, true, work, refused).await?;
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
    in_words(changed.map(|topic| topic.topic.as_str()))
}

/// Names topics for the log of changes. Returns `None` if there are none.
pub(super) fn in_words<'a>(names: impl Iterator<Item = &'a str>) -> Option<String> {
    let mut names: Vec<_> = names.collect();
    names.dedup();
    let more = if names.len() > LOGGED_ROW_COUNT_MAX { ", and more" } else { "" };
    names.truncate(LOGGED_ROW_COUNT_MAX);
    (!names.is_empty()).then(|| format!("topic {}{more}", names.join(", topic ")))
}

/// Commits at the coordinator. Calls `committed` with the outcomes of the events that the group has accepted.
async fn commit_here(
    coordinator: CoordinatorRef,
    frame: Arc<Frame>,
    checked: CheckedTopics,
    committed: impl FnOnce(&[TopicOutcomes]),
) -> EncodeResult {
    let request: OffsetCommitRequest<'_> = frame.message_paced().await?;
    let image = coordinator.state().topics.image();
    let topics_by = TopicNaming::of(frame.version, IDS_FROM);
    let revoked = coordinator.look(|groups| groups.revoked_topics(request.group_id).to_vec()).unwrap_or_default();
    let mut plan = CommitPlan::default();
    for (position, topic) in request.topics.iter().enumerate() {
        let known = checked.admit_commit(position, &image, topics_by.topic(topic.name, topic.topic_id), &revoked);
        topic.partitions.iter().for_each_paced(|partition| plan.add(known, &partition)).await;
        pace_at(position).await;
    }

    let generation = Generation(request.generation_id_or_member_epoch);
    let caller = Caller { member_id: request.member_id, instance_id: request.group_instance_id, generation };
    let mut outcomes = Vec::new();
    let mut error = KafkaError::NONE;
    for topics in plan.take_events() {
        let reassignment =
            CommitRequest { caller, retention_ms: u64::try_from(request.retention_time_ms).ok(), topics };
        match commit_event(&coordinator, &frame, request.group_id, reassignment).await {
            Ok(more) => outcomes.extend(more),
            Err(refusal) => {
                error = refusal;
                break;
            }
        }
        pace().await;
    }

    committed(&outcomes);
    // The error of the group comes before that of an unknown partition.
    let is_refused = !error.is_none() && outcomes.is_empty();
    let code = |own| if is_refused && own != KafkaError::TOPIC_AUTHORIZATION_FAILED { error } else { own };
    encode_codes(&coordinator, &frame, plan.codes(&outcomes, error).map(code), commit_response).await
}

async fn commit_event(
    coordinator: &CoordinatorRef,
    frame: &Frame,
    group_id: &str,
    reassignment: CommitRequest<'_>,
) -> Result<Vec<TopicOutcomes>, KafkaError> {
    // Earlier versions cannot report a stale member epoch, so they are not for members that use KIP-848.
    let member_id = reassignment.caller.member_id;
    if frame.version < EPOCHS_FROM
        && matches!(coordinator.direct(|groups, _| groups.uses_member_epochs(group_id, member_id)), Ok(true))
    {
        return Err(KafkaError::UNSUPPORTED_VERSION);
    }

    let response = coordinator
        .ask(|groups, now, waiter| groups.used_by(&frame.holder).commit_offsets(now, waiter, group_id, reassignment));
    let response = response.await.map_err(errors::of_unavailable)?;
    let Response::OffsetCommit(outcomes) = response else { unreachable!("a commit got the response {response:?}") };
    outcomes.map_err(|error| match error {
        GroupError::UnknownGroup if frame.version >= EPOCHS_FROM => KafkaError::GROUP_ID_NOT_FOUND,
        error => errors::of_commit(&error),
    })
}

/// Encodes a response with the next of `codes` for each partition of the request.
fn commit_response(frame: &Frame, mut codes: impl Iterator<Item = KafkaError>) -> EncodeResult {
    let request: OffsetCommitRequest<'_> = frame.message()?;
    let topics = request.topics.iter().map(|topic| {
        let rows = topic.partitions.iter().map(|partition| partition.partition_index).zip(&mut codes);
        let partitions =
            rows.map(|(partition_index, error_code)| OffsetCommitPartitionResponse { partition_index, error_code });
        OffsetCommitTopicResponse { name: topic.name, topic_id: topic.topic_id, partitions: partitions.collect() }
    });
    frame.response(&OffsetCommitResponse { topics: topics.collect(), ..OffsetCommitResponse::default() })
}

pub(in crate::api::kafka) async fn delete(
    connection: &KafkaConnection,
    request: &KafkaRequest,
    permit: ResponsePermit,
) -> HandlerResult {
    let body: OffsetDeleteRequest<'_> = request.message_paced().await?;
    if offsets_topic(&connection.state).is_none() {
        let error_code = KafkaError::GROUP_ID_NOT_FOUND;
        return permit.respond(connection, &OffsetDeleteResponse { error_code, ..OffsetDeleteResponse::default() });
    }
    let requester = request.requester(connection);
    let checked = CheckedTopics::of(connection, body.topics.iter().map(|topic| TopicRef::Name(topic.name))).await;
    let work = |coordinator, frame| delete_here(coordinator, frame, checked, requester);
    at_group(connection, request, permit, body.group_id, false, work, delete_refused).await
}

async fn delete_here(
    coordinator: CoordinatorRef,
    frame: Arc<Frame>,
    checked: CheckedTopics,
    requester: Requester,
) -> EncodeResult {
    let request: OffsetDeleteRequest<'_> = frame.message_paced().await?;
    let mut outcomes = Vec::new();
    let mut refusal = None;
    for topics in deletion_events(&request, &checked).await {
        match coordinator.ask(|groups, _, waiter| groups.delete_offsets(waiter, request.group_id, &topics)).await {
            Ok(Response::OffsetDelete(Ok(more))) => outcomes.extend(more),
            // The group was removed between two events, so the other offsets do not exist.
            Ok(Response::OffsetDelete(Err(GroupError::UnknownGroup))) if !outcomes.is_empty() => break,
            Ok(Response::OffsetDelete(Err(error))) => refusal = Some(errors::of_group(&error)),
            Ok(other) => unreachable!("a deletion got the response {other:?}"),
            Err(error) => refusal = Some(errors::of_unavailable(error)),
        }
        if refusal.is_some() {
            break;
        }
        pace().await;
    }
    if let Some(topics) = changed_topics(&outcomes) {
        requester.log(format_args!("delete offsets of group {} in {topics}", request.group_id));
    }
    if let Some(error) = refusal {
        return delete_refused(&frame, error);
    }

    let image = coordinator.state().topics.image();
    encode_response(&coordinator, &frame, move |frame| delete_response(frame, &image, &checked, &outcomes)).await
}

fn delete_response(
    frame: &Frame,
    image: &MetadataImage,
    checked: &CheckedTopics,
    outcomes: &[TopicOutcomes],
) -> EncodeResult {
    let request: OffsetDeleteRequest<'_> = frame.message()?;
    let mut results = outcomes.iter().flat_map(|topic| &topic.partitions).map(|result| &result.outcome);
    let topics = request.topics.iter().zip(&checked.allowed).map(|(topic, is_allowed)| {
        let count = image.topic_named(topic.name).map_or(0, |known| known.partitions.len() as i32);
        let partitions = topic.partitions.iter().map(|partition| OffsetDeletePartitionResponse {
            partition_index: partition.partition_index,
            error_code: match is_allowed.then(|| results.next()) {
                None => KafkaError::TOPIC_AUTHORIZATION_FAILED,
                _ if !(0..count).contains(&partition.partition_index) => KafkaError::UNKNOWN_TOPIC_OR_PARTITION,
                Some(Some(Err(error))) => errors::of_group(error),
                _ => KafkaError::NONE,
            },
        });
        OffsetDeleteTopicResponse { name: topic.name, partitions: partitions.collect() }
    });
    frame.response(&OffsetDeleteResponse { topics: topics.collect(), ..OffsetDeleteResponse::default() })
}

/// Cuts the allowed topics of a request into events, at least one.
async fn deletion_events<'a>(
    request: &OffsetDeleteRequest<'a>,
    checked: &CheckedTopics,
) -> Vec<Vec<DeleteTopicOffsets<'a>>> {
    let mut events = Vec::new();
    let mut event = Vec::new();
    let mut row_count = 0;
    for (position, topic) in request.topics.iter().enumerate().filter(|(position, _)| checked.allowed[*position]) {
        // A negative index becomes one that has no offset.
        let indexes = topic.partitions.iter().map(|row| PartitionIndex(row.partition_index.cast_unsigned()));
        for some in indexes.collect_paced().await.chunks(EVENT_ROW_COUNT_MAX) {
            if row_count >= EVENT_ROW_COUNT_MAX {
                events.push(std::mem::take(&mut event));
                row_count = 0;
            }
            row_count += DELETED_TOPIC_ROW_COUNT + some.len();
            event.push(DeleteTopicOffsets { topic: topic.name, partitions: some.to_vec() });
        }
        pace_at(position).await;
    }
    events.push(event);
    events
}

fn delete_refused(frame: &Frame, error_code: KafkaError) -> EncodeResult {
    frame.response(&OffsetDeleteResponse { error_code, ..OffsetDeleteResponse::default() })
}
