//! Handles OffsetFetch, which returns the committed offsets of one or more groups. A large request is split into pieces
//! that the coordinator can read in one turn each.

use std::sync::Arc;

use ouzel_broker_core::MetadataImage;
use ouzel_broker_core::access::Resource;
use ouzel_broker_core::limits::TOPIC_PARTITION_COUNT_MAX;
use ouzel_groups::{CommittedOffset, Generation, GroupCoordinator};
use ouzel_protocol::access::Operation;
use ouzel_protocol::kafka::{
    Array, KafkaError, OffsetFetchGroupResponse, OffsetFetchPartitionResponse, OffsetFetchRequest, OffsetFetchResponse,
    OffsetFetchTopic, OffsetFetchTopicResponse,
};
use ouzel_protocol::{PartitionIndex, TopicId};
use ouzel_runtime::pace;

use super::commits::IDS_FROM;
use super::read_group;
use crate::api::kafka::connection::KafkaConnection;
use crate::api::kafka::names;
use crate::api::kafka::refused_response::refuse;
use crate::api::kafka::request::{HandlerResult, KafkaRequest, ResponsePermit};
use crate::limits::{EVENT_ROW_COUNT_MAX, TEXT_COPY_COUNT};
use crate::requests::paced::Paced;
use crate::requests::wire_protocol::TopicNaming;
use crate::services::groups::{errors, offsets_topic};
use crate::shard::work_memory::OverBudget;

/// First version of OffsetFetch that can ask for several groups.
const SEVERAL_FROM: i16 = 8;
/// First version of OffsetFetch with one error for the whole response.
const WHOLE_ERROR_FROM: i16 = 2;
/// Work memory of a fetched offset or topic that the request does not name, in bytes and without its text.
const OFFSET_BYTES: usize = 320;

/// The partitions of one topic in a response to OffsetFetch.
struct FetchedTopic {
    name: String,
    /// The id from the request, which is 0 if the request names topics by name. If the request asks for all topics, the
    /// id of the topic that has the name now, or 0 if there is none.
    topic_id: TopicId,
    /// The error of the topic as a whole.
    error: KafkaError,
    partitions: Vec<(i32, Option<CommittedOffset>)>,
    /// The partitions that the client must ask for again, because they have pending offsets; in order.
    unstable: Vec<i32>,
}

/// The topics and partitions that a request wants from one group, or `None` for all.
type RequestedTopics = Option<Vec<RequestedTopic>>;

/// A topic by name or id, with the indexes of its partitions.
struct RequestedTopic {
    name: String,
    topic_id: TopicId,
    indexes: Vec<i32>,
    /// Set if the client may not describe the topic.
    is_denied: bool,
}

/// The client that fetches offsets. Only members of groups whose broker assigns partitions send an id and an epoch.
#[derive(Clone)]
struct OffsetRequester {
    member_id: Option<String>,
    epoch: Generation,
    /// Set if it wants no offset that an open transaction may still change (KIP-447).
    requires_stable: bool,
}

pub(in crate::api::kafka) async fn handle(
    connection: &KafkaConnection,
    request: &KafkaRequest,
    mut permit: ResponsePermit,
) -> HandlerResult {
    let body: OffsetFetchRequest<'_> = request.message_paced().await?;
    let topics_by = TopicNaming::of(request.version, IDS_FROM);
    if request.version < SEVERAL_FROM {
        let requested = requested_topics(body.topics.as_ref()).await;
        let nobody = OffsetRequester { member_id: None, epoch: Generation::NONE, requires_stable: body.require_stable };
        let (topics, error) =
            match fetch_group(connection, &mut permit, body.group_id, nobody, topics_by, requested).await {
                Ok(found) => found,
                Err(error) => return refuse(connection, request, permit, error).await,
            };
        let rows = topic_responses(&topics, partition_error(error, &body, request.version));
        let head = |topics| OffsetFetchResponse { topics, error_code: error, ..Default::default() };
        return permit.respond_paced(connection, rows, head).await;
    }
    let mut found = Vec::with_capacity(body.groups.len());
    for group in &body.groups {
        let requested = requested_topics(group.topics.as_ref()).await;
        let member_id = group.member_id.map(str::to_owned);
        let asker =
            OffsetRequester { member_id, epoch: Generation(group.member_epoch), requires_stable: body.require_stable };
        match fetch_group(connection, &mut permit, group.group_id, asker, topics_by, requested).await {
            Ok(of_group) => found.push(of_group),
            Err(error) => {
                drop(found);
                return refuse(connection, request, permit, error).await;
            }
        }
    }
    let mut writer = permit.begin_rows(found.len(), |groups| OffsetFetchResponse { groups, ..Default::default() })?;
    for (group, (topics, error_code)) in body.groups.iter().zip(found) {
        let rows = topic_responses(&topics, partition_error(error_code, &body, request.version));
        let row = |topics| OffsetFetchGroupResponse { group_id: group.group_id, topics, error_code };
        permit.push_nested(&mut writer, rows, row).await?;
        topics.into_iter().for_each_paced(drop).await;
    }
    permit.respond_rows(connection, writer)
}

/// Cuts the wanted topics of a group into pieces that its coordinator reads in one turn each. A row with more
/// partitions than a topic can have becomes several rows.
async fn requested_topics(topics: Option<&Array<'_, OffsetFetchTopic<'_>>>) -> Vec<RequestedTopics> {
    let Some(topics) = topics else { return vec![None] };
    let mut pieces = Vec::new();
    let mut piece = Vec::new();
    let mut row_count = 0;
    for topic in topics {
        let mut rest = topic.partition_indexes.iter();
        for _ in 0..rest.len().div_ceil(TOPIC_PARTITION_COUNT_MAX as usize).max(1) {
            if row_count >= EVENT_ROW_COUNT_MAX {
                pieces.push(Some(std::mem::take(&mut piece)));
                row_count = 0;
                pace().await;
            }
            let indexes: Vec<_> = rest.by_ref().take(TOPIC_PARTITION_COUNT_MAX as usize).collect();
            row_count += 1 + indexes.len();
            piece.push(RequestedTopic {
                name: topic.name.to_owned(),
                topic_id: topic.topic_id,
                indexes,
                is_denied: false,
            });
        }
    }
    pieces.push(Some(piece));
    pieces
}

/// Returns the offsets of all pieces. The error of any piece is that of the group.
async fn fetch_group(
    connection: &KafkaConnection,
    permit: &mut ResponsePermit,
    group_id: &str,
    asker: OffsetRequester,
    topics_by: TopicNaming,
    pieces: Vec<RequestedTopics>,
) -> Result<(Vec<FetchedTopic>, KafkaError), OverBudget> {
    let mut topics = Vec::with_capacity(pieces.iter().flatten().map(Vec::len).sum());
    let mut error = KafkaError::NONE;
    for piece in pieces {
        let (more, of_piece) = match error {
            KafkaError::NONE => fetch_piece(connection, permit, group_id, asker.clone(), topics_by, piece).await?,
            error => outcome(Err(error), &piece),
        };
        topics.reserve_exact(more.len());
        topics.extend(more);
        error = of_piece;
        pace().await;
    }
    Ok((topics, error))
}

/// Returns offsets of one group as [`read_offsets`] does, as far as the client may see them.
async fn fetch_piece(
    connection: &KafkaConnection,
    permit: &mut ResponsePermit,
    group_id: &str,
    asker: OffsetRequester,
    topics_by: TopicNaming,
    mut requested: RequestedTopics,
) -> Result<(Vec<FetchedTopic>, KafkaError), OverBudget> {
    if connection.gate.authorizer().check(Operation::Describe, Resource::group(group_id)).is_err() {
        return Ok(outcome(Err(KafkaError::GROUP_AUTHORIZATION_FAILED), &requested));
    }
    let is_for_all = requested.is_none();
    for topic in requested.iter_mut().flatten() {
        topic.is_denied =
            names::is_denied(connection, Operation::Describe, topics_by.topic(&topic.name, topic.topic_id));
    }

    let (mut topics, error) = read_offsets(connection, permit, group_id, asker, topics_by, requested).await?;
    if is_for_all {
        let seen = topics.into_iter().filter_paced(|topic| connection.gate.authorizer().sees_topic(&topic.name));
        return Ok((seen.await, error));
    }
    for topic in &mut topics {
        if names::is_denied(connection, Operation::Describe, topics_by.topic(&topic.name, topic.topic_id)) {
            topic.error = KafkaError::TOPIC_AUTHORIZATION_FAILED;
            topic.partitions.iter_mut().for_each(|(_, commit)| *commit = None);
        }
    }
    Ok((topics, error))
}

/// Returns the offsets of one group as [`outcome`] does, and claims their work memory.
async fn read_offsets(
    connection: &KafkaConnection,
    permit: &mut ResponsePermit,
    group_id: &str,
    OffsetRequester { member_id, epoch, requires_stable }: OffsetRequester,
    topics_by: TopicNaming,
    requested: RequestedTopics,
) -> Result<(Vec<FetchedTopic>, KafkaError), OverBudget> {
    if offsets_topic(&connection.state).is_none() {
        // There is no group at all, so the response has the topics of the request without offsets.
        return Ok(outcome(Err(KafkaError::NONE), &requested));
    }
    let requested = Arc::new(requested);
    let wanted = Arc::clone(&requested);
    let responded = read_group(connection, permit, group_id, move |groups, image, group_id, room| {
        if let Err(error) = groups.check_fetch(group_id, member_id.as_deref(), epoch) {
            return Ok((Err(errors::of_group(&error)), 0));
        }
        // A consumer that found no offset now would start over once the topic is back (rule K17).
        let visible = wanted.iter().flatten().filter(|topic| !topic.is_denied);
        let mut named = visible.map(|topic| topics_by.topic(&topic.name, topic.topic_id));
        if named.any(|topic| names::resolve(image, topic).is_ok_and(|topic| topic.is_restoring())) {
            return Ok((Err(KafkaError::COORDINATOR_LOAD_IN_PROGRESS), 0));
        }
        let bytes = work_bytes(groups, image, group_id, topics_by, &wanted);
        if bytes > room {
            return Err(bytes);
        }
        let mut topics = fetched(groups, image, group_id, topics_by, &wanted);
        topics.iter_mut().filter(|_| requires_stable).for_each(|topic| hide_unstable(groups, group_id, topic));
        Ok((Ok(topics), bytes))
    });
    Ok(outcome(responded.await?.map_err(errors::of_unavailable).flatten(), &requested))
}

fn hide_unstable(groups: &GroupCoordinator, group_id: &str, topic: &mut FetchedTopic) {
    for (index, commit) in &mut topic.partitions {
        if groups.is_pending(group_id, &topic.name, PartitionIndex(index.cast_unsigned())) {
            *commit = None;
            topic.unstable.push(*index);
        }
    }
    topic.unstable.sort_unstable();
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
        let known = names::resolve(image, topics_by.topic(&topic.name, topic.topic_id));
        let name = known.map_or(&topic.name, |known| &known.name);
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
    let one = |name: &str, topic_id, index: i32| {
        let partition = PartitionIndex(u32::try_from(index).ok()?);
        offsets?.fetch(name, topic_id, partition)
    };
    if let Some(requested) = requested {
        let topic = |RequestedTopic { name, topic_id, indexes, .. }: &RequestedTopic| {
            let known = names::resolve(image, topics_by.topic(name, *topic_id)).ok();
            let is_unknown = topics_by == TopicNaming::Id && known.is_none();
            let name = known.map_or(name, |known| &known.name).clone();
            let partitions =
                indexes.iter().map(|index| (*index, one(&name, known.map(|known| known.topic_id), *index))).collect();
            let error = if is_unknown { KafkaError::UNKNOWN_TOPIC_ID } else { KafkaError::NONE };
            FetchedTopic { name, topic_id: *topic_id, error, partitions, unstable: Vec::new() }
        };
        return requested.iter().map(topic).collect();
    }
    let Some(offsets) = offsets else { return Vec::new() };
    let all = offsets.topics().map(|name| {
        let topic_id = present_id(name.as_str());
        let partitions = offsets.of_topic(name.as_str()).filter_map(|(partition, _)| {
            let index = i32::try_from(partition.0).ok()?;
            Some((index, Some(one(name.as_str(), topic_id, index)?)))
        });
        FetchedTopic {
            name: name.as_str().to_owned(),
            topic_id: topic_id.unwrap_or(TopicId(0)),
            error: KafkaError::NONE,
            partitions: partitions.collect(),
            unstable: Vec::new(),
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
                unstable: Vec::new(),
            });
            (blank.collect(), error)
        }
    }
}

/// Returns the error of each partition if the whole group has `error`; `None` if the response has no partitions, as
/// Kafka's. Some clients read only the partitions, and would take one without an error for one without an offset.
///
/// librdkafka asks again only if a partition is unstable. Otherwise a consumer whose coordinator has just moved never
/// begins to fetch (<https://github.com/confluentinc/librdkafka/issues/5586>).
fn partition_error(error: KafkaError, request: &OffsetFetchRequest<'_>, version: i16) -> Option<KafkaError> {
    if error.is_retriable() && request.require_stable {
        return Some(KafkaError::UNSTABLE_OFFSET_COMMIT);
    }
    (error.is_none() || error.is_retriable() || version < WHOLE_ERROR_FROM).then_some(error)
}

fn topic_responses(
    topics: &[FetchedTopic],
    error: Option<KafkaError>,
) -> impl ExactSizeIterator<Item = OffsetFetchTopicResponse<'_>> {
    let (count, error) = error.map_or((0, KafkaError::NONE), |error| (topics.len(), error));
    topics.iter().take(count).map(move |topic| topic_response(topic, error))
}

fn topic_response(topic: &FetchedTopic, error_code: KafkaError) -> OffsetFetchTopicResponse<'_> {
    let partitions = topic.partitions.iter();
    let error_code = if topic.error.is_none() { error_code } else { topic.error };
    let is_unstable = |index| error_code.is_none() && topic.unstable.binary_search(index).is_ok();
    let code = |index| if is_unstable(index) { KafkaError::UNSTABLE_OFFSET_COMMIT } else { error_code };
    OffsetFetchTopicResponse {
        name: &topic.name,
        topic_id: topic.topic_id,
        partitions: partitions
            .map(|(index, commit)| partition_response(*index, commit.as_ref(), code(index)))
            .collect(),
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
        committed_offset: commit.map_or(-1, |commit| commit.offset),
        committed_leader_epoch: epoch.unwrap_or(-1),
        metadata: Some(commit.map_or("", |commit| &commit.metadata)),
        error_code,
    }
}
