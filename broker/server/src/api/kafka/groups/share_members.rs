//! Handles ShareGroupHeartbeat and ShareGroupDescribe, the membership protocol of share groups (KIP-932).

use std::sync::Arc;

use ouzel_broker_core::MetadataImage;
use ouzel_broker_core::access::Resource;
use ouzel_groups::{GroupCoordinator, ShareCaller, ShareGroup, ShareGroupDescription, TopicName};
use ouzel_protocol::MemberEpoch;
use ouzel_protocol::kafka::{
    DescribedShareGroup, DescribedShareMember, KafkaError, ShareGroupDescribeRequest, ShareGroupDescribeResponse,
    ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse,
};

use super::admin::{MEMBER_BYTES, describe_each};
use super::consumer::{assigned, authorize_topics, named, named_bytes};
use super::{EncodeResult, Frame, at_group};
use crate::api::kafka::connection::KafkaConnection;
use crate::api::kafka::metadata;
use crate::api::kafka::refusal::ApiError;
use crate::api::kafka::refused_response::{refuse, refuse_with};
use crate::api::kafka::request::{HandlerResult, KafkaRequest, ResponsePermit};
use crate::limits::RESPONSE_COPY_COUNT;
use crate::requests::paced::pace_bytes;
use crate::services::groups::{CoordinatorRef, errors};

pub(in crate::api::kafka) async fn heartbeat(
    connection: &KafkaConnection,
    request: &KafkaRequest,
    permit: ResponsePermit,
) -> HandlerResult {
    let body: ShareGroupHeartbeatRequest<'_> = request.message_paced().await?;
    let authorized = authorize_topics(connection, body.subscribed_topic_names.iter().flatten()).await;
    if let Err(ApiError { error, message }) = authorized.map_err(ApiError::from) {
        return refuse_with(connection, request, permit, error, &message).await;
    }

    let refused = |frame: &Frame, error| refused(frame, error, None);
    let joins = body.member_epoch == MemberEpoch::JOIN.0;
    at_group(connection, request, permit, body.group_id, joins, heartbeat_here, refused).await
}

async fn heartbeat_here(coordinator: CoordinatorRef, frame: Arc<Frame>) -> EncodeResult {
    let request: ShareGroupHeartbeatRequest<'_> = frame.message_paced().await?;
    let has_doubts = coordinator.direct(|groups, _| groups.doubts_topics(&request)).unwrap_or_default();
    let confirmed = if has_doubts { Box::pin(coordinator.host.confirm_metadata()).await } else { None };

    let shard = &coordinator.state().shard;
    let drawn = shard.random() as u64;
    let due = coordinator.direct(|groups, now| groups.due_starts(now, &request, drawn)).unwrap_or_default();
    let starts = coordinator.host.look_up_offsets(due, shard.now()).await;
    pace_bytes(frame.body.len()).await;

    let caller =
        ShareCaller { client_id: &frame.client_id, client_host: &frame.client_host, starts: &starts, confirmed };
    match coordinator.commit(|groups, now| groups.used_by(&frame.holder).share_heartbeat(now, &request, caller)).await {
        Ok(Ok(outcome)) => frame.response(&ShareGroupHeartbeatResponse {
            member_id: Some(outcome.member_id.as_str()),
            member_epoch: outcome.epoch.0,
            heartbeat_interval_ms: coordinator.host.heartbeat_interval_ms(&outcome).try_into().unwrap_or(i32::MAX),
            assignment: outcome.assignment.as_ref().map(assigned),
            ..ShareGroupHeartbeatResponse::default()
        }),
        Ok(Err(error)) => refused(&frame, errors::of_group(&error), Some(&error.to_string())),
        Err(error) => refused(&frame, errors::of_unavailable(error), None),
    }
}

fn refused(frame: &Frame, error_code: KafkaError, error_message: Option<&str>) -> EncodeResult {
    frame.response(&ShareGroupHeartbeatResponse { error_code, error_message, ..Default::default() })
}

pub(in crate::api::kafka) async fn describe(
    connection: &KafkaConnection,
    request: &KafkaRequest,
    mut permit: ResponsePermit,
) -> HandlerResult {
    let body: ShareGroupDescribeRequest<'_> = request.message_paced().await?;
    let describe = |groups: &GroupCoordinator, group_id: &str| groups.share_group(group_id).map(ShareGroup::describe);
    let found = match describe_each(connection, &mut permit, body.group_ids.iter(), describe, work_bytes).await {
        Ok(found) => found,
        Err(error) => return refuse(connection, request, permit, error).await,
    };

    let image = connection.state.topics.image();
    let groups = body.group_ids.iter().zip(&found).map(|(group_id, found)| {
        let (error_code, error_message) = match found {
            Ok(Some(group)) if sees_all_topics(connection, group) => {
                let is_requested = body.include_authorized_operations;
                let authorized_operations = metadata::operations(connection, Resource::group(group_id), is_requested);
                return DescribedShareGroup { group_id, authorized_operations, ..described(&image, group) };
            }
            Ok(Some(_)) => (
                KafkaError::TOPIC_AUTHORIZATION_FAILED,
                Some("The group uses topics that the client is not authorized to describe."),
            ),
            Ok(None) => (KafkaError::GROUP_ID_NOT_FOUND, Some("The group is not a share group, or does not exist.")),
            Err(error) => (*error, None),
        };
        DescribedShareGroup { group_id, error_code, error_message, ..DescribedShareGroup::default() }
    });
    permit.respond_paced(connection, groups, |groups| ShareGroupDescribeResponse { groups, ..Default::default() }).await
}

fn sees_all_topics(connection: &KafkaConnection, group: &ShareGroupDescription) -> bool {
    let mut names = group.members.iter().flat_map(|member| member.subscription.topics.iter());
    names.all(|name| connection.gate.authorizer().sees_topic(name.as_str()))
}

/// Returns the work memory of a description. It shares the group's names, which only the response copies.
fn work_bytes(image: &MetadataImage, group: &ShareGroupDescription) -> usize {
    let members = group.members.iter().map(|member| {
        let subscription = &*member.subscription;
        let names = [member.member_id.as_str(), &subscription.client_id, &subscription.client_host].into_iter();
        let names = names.chain(subscription.rack_id.as_deref());
        let names = names.chain(subscription.topics.iter().map(TopicName::as_str));
        let of_names: usize = names.map(|name| RESPONSE_COPY_COUNT * (size_of::<&str>() + name.len())).sum();
        MEMBER_BYTES + of_names + named_bytes(image, &member.partitions)
    });
    members.sum()
}

fn described<'a>(image: &'a MetadataImage, group: &'a ShareGroupDescription) -> DescribedShareGroup<'a> {
    let members = group.members.iter().map(|member| DescribedShareMember {
        member_id: member.member_id.as_str(),
        rack_id: member.subscription.rack_id.as_deref(),
        member_epoch: member.epoch.0,
        client_id: &member.subscription.client_id,
        client_host: &member.subscription.client_host,
        subscribed_topic_names: member.subscription.topics.iter().map(TopicName::as_str).collect(),
        assignment: named(image, &member.partitions),
    });
    DescribedShareGroup {
        group_state: group.state,
        group_epoch: group.epoch.0,
        assignment_epoch: group.epoch.0,
        assignor_name: ShareGroup::ASSIGNOR,
        members: members.collect(),
        ..DescribedShareGroup::default()
    }
}
