//! Handles ConsumerGroupHeartbeat and ConsumerGroupDescribe, for groups in which the broker assigns the partitions
//! (KIP-848).

use std::sync::Arc;

use ouzel_broker_core::MetadataImage;
use ouzel_broker_core::access::Resource;
use ouzel_groups::limits::GROUP_ID_BYTES_MAX;
use ouzel_groups::{
    ConsumerGroupDescription, ConsumerMemberDescription, Effects, GroupCoordinator, GroupError, HeartbeatCaller,
    HeartbeatOutcome, InstanceId, PartitionSet, PatternMatches, Response, SubscriptionPattern, TopicName,
};
use ouzel_protocol::MemberEpoch;
use ouzel_protocol::access::Operation;
use ouzel_protocol::kafka::{
    ConsumerGroup, ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse, ConsumerGroupHeartbeatRequest,
    ConsumerGroupHeartbeatResponse, ConsumerGroupMember, KafkaError, MemberAssignment, MemberTopic, NamedAssignment,
    NamedMemberTopic,
};

use super::admin::{MEMBER_BYTES, describe_each};
use super::{EncodeResult, Frame, assign_if_due, at_group};
use crate::api::kafka::connection::KafkaConnection;
use crate::api::kafka::metadata;
use crate::api::kafka::refused_response::refuse;
use crate::api::kafka::request::{HandlerResult, KafkaRequest, ResponsePermit};
use crate::limits::RESPONSE_COPY_COUNT;
use crate::requests::paced::{Paced, pace_at};
use crate::security::authorizer::Denial;
use crate::services::groups::errors;
use crate::services::groups::{CoordinatorRef, numbers};

/// First version in which members generate their own ids (KIP-1082).
const MAKES_ITS_ID_FROM: i16 = 1;
/// Type of a member that uses this protocol. Members with the classic protocol have type 0.
const MEMBER_OF_CONSUMER: i8 = 1;

pub(in crate::api::kafka) async fn heartbeat(
    connection: &KafkaConnection,
    request: &KafkaRequest,
    permit: ResponsePermit,
) -> HandlerResult {
    let body: ConsumerGroupHeartbeatRequest<'_> = request.message_paced().await?;
    if let Err(Denial { message, .. }) = authorize_subscription(connection, &body).await {
        let error_code = KafkaError::TOPIC_AUTHORIZATION_FAILED;
        let response =
            ConsumerGroupHeartbeatResponse { error_code, error_message: Some(&message), ..Default::default() };
        return permit.respond(connection, &response);
    }
    let refused = |frame: &Frame, error| refused(frame, error, None);
    let joins = body.member_epoch == MemberEpoch::JOIN.0;
    at_group(connection, request, permit, body.group_id, joins, heartbeat_here, refused).await
}

/// Checks that the client may describe each topic that it subscribes to. Kafka leaves the other topics out of a
/// pattern. Here the members of a group share the matches of a pattern, so the client must be able to describe all
/// possible ones.
async fn authorize_subscription(
    connection: &KafkaConnection,
    request: &ConsumerGroupHeartbeatRequest<'_>,
) -> Result<(), Denial> {
    authorize_topics(connection, request.subscribed_topic_names.iter().flatten()).await?;

    let Some(pattern) = request.subscribed_topic_regex.filter(|pattern| !pattern.is_empty()) else { return Ok(()) };
    let pattern = pattern.to_owned();
    // The coordinator refuses an invalid pattern.
    let parse = async move { SubscriptionPattern::prefixes(&pattern).unwrap_or_default() };
    let prefixes = connection.state.shard.offload(parse).await;
    let authorizer = connection.gate.authorizer();
    prefixes.iter().try_for_each(|prefix| authorizer.check_prefix(Operation::Describe, prefix))
}

pub(super) async fn authorize_topics<'a>(
    connection: &KafkaConnection,
    names: impl Iterator<Item = &'a str>,
) -> Result<(), Denial> {
    for (index, name) in names.enumerate() {
        connection.gate.authorizer().check(Operation::Describe, Resource::topic(name))?;
        pace_at(index).await;
    }
    Ok(())
}

async fn heartbeat_here(coordinator: CoordinatorRef, frame: Arc<Frame>) -> EncodeResult {
    let request: ConsumerGroupHeartbeatRequest<'_> = frame.message()?;
    let mut matches = None;
    if let Ok(Some(pattern)) = coordinator.direct(|groups, now| groups.due_pattern(now, &request)) {
        let image = coordinator.state().topics.image();
        matches = Some(coordinator.state().shard.offload(async move { PatternMatches::find(pattern, &*image) }).await);
    }

    let caller = HeartbeatCaller {
        client_id: &frame.client_id,
        client_host: &frame.client_host,
        drawn: coordinator.state().shard.random(),
        makes_its_id: frame.version >= MAKES_ITS_ID_FROM,
        matches: matches.as_ref(),
    };
    let response = coordinator.ask(|groups, now, waiter| {
        let mut effects = Effects::new();
        groups.used_by(&frame.holder).consumer_heartbeat(now, waiter, &request, caller, &mut effects);
        effects
    });
    match response.await {
        Ok(Response::ConsumerHeartbeat(Ok(outcome))) => {
            assign_if_due(&coordinator, &frame, request.group_id).await;
            heard(&frame, &outcome, coordinator.host.heartbeat_interval_ms(&outcome))
        }
        Ok(Response::ConsumerHeartbeat(Err(error))) => refused(&frame, errors::of_consumer_group(&error), Some(&error)),
        Ok(other) => unreachable!("a heartbeat got the response {other:?}"),
        Err(error) => refused(&frame, errors::of_unavailable(error), None),
    }
}

fn heard(frame: &Frame, outcome: &HeartbeatOutcome, interval_ms: u32) -> EncodeResult {
    frame.response(&ConsumerGroupHeartbeatResponse {
        error_code: KafkaError::NONE,
        member_id: Some(outcome.member_id.as_str()),
        member_epoch: outcome.epoch.0,
        heartbeat_interval_ms: i32::try_from(interval_ms).unwrap_or(i32::MAX),
        assignment: outcome.assignment.as_ref().map(assigned),
        ..ConsumerGroupHeartbeatResponse::default()
    })
}

pub(super) fn assigned<'a>(set: &PartitionSet) -> MemberAssignment<'a> {
    let topics = set.topics().map(|(topic_id, partitions)| MemberTopic { topic_id, partitions: numbers(partitions) });
    MemberAssignment { topic_partitions: topics.collect() }
}

fn refused(frame: &Frame, error_code: KafkaError, error: Option<&GroupError>) -> EncodeResult {
    let message = error.map(GroupError::to_string);
    frame.response(&ConsumerGroupHeartbeatResponse {
        error_code,
        error_message: message.as_deref(),
        ..ConsumerGroupHeartbeatResponse::default()
    })
}

pub(in crate::api::kafka) async fn describe(
    connection: &KafkaConnection,
    request: &KafkaRequest,
    mut permit: ResponsePermit,
) -> HandlerResult {
    let body: ConsumerGroupDescribeRequest<'_> = request.message_paced().await?;
    let state = &connection.state;
    let group_ids = body.group_ids.iter();
    let found = match describe_each(connection, &mut permit, group_ids, GroupCoordinator::describe_consumer, work_bytes)
        .await
    {
        Ok(found) => found,
        Err(error) => return refuse(connection, request, permit, error).await,
    };
    let messages: Vec<String> = body
        .group_ids
        .iter()
        .map(|group_id| format!("Group {group_id:.GROUP_ID_BYTES_MAX$} not found."))
        .collect_paced()
        .await;
    let image = state.topics.image();
    let groups = body.group_ids.iter().zip(&found).zip(&messages).map(|((group_id, found), message)| {
        let is_requested = body.include_authorized_operations && found.is_ok();
        let authorized_operations = metadata::operations(connection, Resource::group(group_id), is_requested);
        let blank = ConsumerGroup { group_id, authorized_operations, ..ConsumerGroup::default() };
        match found {
            Ok(Some(group)) if !sees_all_topics(connection, &image, group) => {
                let error_message = Some("The group uses topics that the client is not authorized to describe.");
                ConsumerGroup {
                    error_code: KafkaError::TOPIC_AUTHORIZATION_FAILED,
                    error_message,
                    group_id,
                    ..ConsumerGroup::default()
                }
            }
            Ok(Some(group)) => described(&image, group, blank),
            Ok(None) => {
                ConsumerGroup { error_code: KafkaError::GROUP_ID_NOT_FOUND, error_message: Some(message), ..blank }
            }
            Err(error) => ConsumerGroup { error_code: *error, ..blank },
        }
    });
    permit
        .respond_paced(connection, groups, |groups| ConsumerGroupDescribeResponse { groups, ..Default::default() })
        .await
}

fn sees_all_topics(connection: &KafkaConnection, image: &MetadataImage, group: &ConsumerGroupDescription) -> bool {
    let sets =
        group.members.iter().flat_map(|member| [&member.current.assigned, &member.current.revoking, &member.target]);
    let mut topics = sets.flat_map(PartitionSet::topics).filter_map(|(topic_id, _)| image.topic(topic_id));
    topics.all(|topic| connection.gate.authorizer().sees_topic(&topic.name))
}

/// Returns the work memory of a description. It shares the group's names, which only the response copies.
fn work_bytes(image: &MetadataImage, group: &ConsumerGroupDescription) -> usize {
    let of_set = |set: &PartitionSet| named_bytes(image, set);
    let members = group.members.iter().map(|member| {
        let asks = &*member.subscription;
        let optional =
            [asks.instance_id.as_ref().map(InstanceId::as_str), asks.rack_id.as_deref(), asks.pattern.as_deref()];
        let names = [member.member_id.as_str(), &asks.client_id, &asks.client_host].into_iter();
        let names = names.chain(optional.into_iter().flatten()).chain(asks.topics.iter().map(TopicName::as_str));
        let of_names: usize = names.map(|name| RESPONSE_COPY_COUNT * (size_of::<&str>() + name.len())).sum();
        MEMBER_BYTES
            + of_names
            + of_set(&member.current.assigned)
            + of_set(&member.current.revoking)
            + of_set(&member.target)
    });
    members.sum()
}

/// Returns the work memory of the result of [`named`].
pub(super) fn named_bytes(image: &MetadataImage, set: &PartitionSet) -> usize {
    let names = set.topics().filter_map(|(topic_id, _)| image.topic(topic_id)).map(|topic| topic.name.len());
    names.map(|bytes| RESPONSE_COPY_COUNT * (size_of::<NamedMemberTopic<'_>>() + bytes)).sum::<usize>()
        + 4 * size_of::<i32>() * set.len()
}

fn described<'a>(
    image: &'a MetadataImage,
    group: &'a ConsumerGroupDescription,
    blank: ConsumerGroup<'a>,
) -> ConsumerGroup<'a> {
    ConsumerGroup {
        error_code: KafkaError::NONE,
        group_state: group.phase.into(),
        group_epoch: group.epoch.0,
        assignment_epoch: group.assignment_epoch.0,
        assignor_name: group.assignor.name(),
        members: group.members.iter().map(|member| member_response(image, member)).collect(),
        ..blank
    }
}

fn member_response<'a>(image: &'a MetadataImage, member: &'a ConsumerMemberDescription) -> ConsumerGroupMember<'a> {
    let asks = &*member.subscription;
    ConsumerGroupMember {
        member_id: member.member_id.as_str(),
        instance_id: asks.instance_id.as_ref().map(InstanceId::as_str),
        rack_id: asks.rack_id.as_deref(),
        member_epoch: member.current.epoch.0,
        client_id: &asks.client_id,
        client_host: &asks.client_host,
        subscribed_topic_names: asks.topics.iter().map(TopicName::as_str).collect(),
        subscribed_topic_regex: Some(asks.pattern.as_deref().unwrap_or_default()),
        // The member reads a partition until it has revoked it.
        assignment: named(image, &member.current.assigned.or(&member.current.revoking)),
        target_assignment: named(image, &member.target),
        member_type: if asks.classic.is_some() { 0 } else { MEMBER_OF_CONSUMER },
    }
}

/// Returns a set of partitions with the names of their topics. Leaves out the partitions of deleted topics.
pub(super) fn named<'a>(image: &'a MetadataImage, set: &PartitionSet) -> NamedAssignment<'a> {
    let topics = set.topics().filter_map(|(topic_id, partitions)| {
        let topic = image.topic(topic_id)?;
        Some(NamedMemberTopic { topic_id, topic_name: &topic.name, partitions: numbers(partitions) })
    });
    NamedAssignment { topic_partitions: topics.collect() }
}
