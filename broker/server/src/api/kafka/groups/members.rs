//! Handles JoinGroup, SyncGroup, Heartbeat and LeaveGroup, the membership protocol of classic groups, by translating
//! each request into an event for the group.

use std::sync::Arc;

use ouzel_groups::{
    Caller, ClassicProtocol, Generation, GroupError, InstanceId, JoinOutcome, JoinRefusal, JoinRequest, LeavingMember,
    MemberId, Response, SyncOutcome, SyncRequest,
};
use ouzel_protocol::kafka::{
    HeartbeatRequest, HeartbeatResponse, JoinGroupRequest, JoinGroupResponse, JoinedMember, KafkaError,
    LeaveGroupRequest, LeaveGroupResponse, LeftMember, SyncGroupRequest, SyncGroupResponse,
};

use super::{EncodeResult, Frame, GroupResponse, assign_if_due, at_group, encode_codes};
use crate::api::kafka::connection::KafkaConnection;
use crate::api::kafka::request::{HandlerResult, KafkaRequest, ResponsePermit};
use crate::limits::RESPONSE_COPY_COUNT;
use crate::net::connection_error::ConnectionError;
use crate::requests::paced::Paced;
use crate::services::groups::CoordinatorRef;
use crate::services::groups::errors;

/// First version in which a member gets its id before it joins (KIP-394).
const ID_FIRST_FROM: i16 = 4;
/// First version in which a leader can be told not to assign partitions (KIP-814).
const SKIPS_ASSIGNMENT_FROM: i16 = 9;
/// First version in which the protocol of a response can be null.
const NULL_PROTOCOL_FROM: i16 = 7;
/// First version in which a sync has to name the group's protocol and its type (KIP-559).
const NAMES_PROTOCOL_FROM: i16 = 5;
/// First version in which several members can leave in one request.
const SEVERAL_LEAVE_FROM: i16 = 3;

pub(in crate::api::kafka) async fn join(
    connection: &KafkaConnection,
    request: &KafkaRequest,
    permit: ResponsePermit,
) -> HandlerResult {
    let body: JoinGroupRequest<'_> = request.message_paced().await?;
    at_group(connection, request, permit, body.group_id, false, join_here, |frame, error| {
        let body: JoinGroupRequest<'_> = frame.message()?;
        join_refused(frame, error, body.member_id)
    })
    .await
}

async fn join_here(coordinator: CoordinatorRef, frame: Arc<Frame>) -> Result<GroupResponse, ConnectionError> {
    let request: JoinGroupRequest<'_> = frame.message()?;
    let protocols = request.protocols.iter();
    let reassignment = JoinRequest {
        member_id: request.member_id,
        instance_id: request.group_instance_id,
        client_id: &frame.client_id,
        client_host: &frame.client_host,
        session_timeout_ms: request.session_timeout_ms,
        rebalance_timeout_ms: request.rebalance_timeout_ms,
        protocol_type: request.protocol_type,
        protocols: protocols
            .map(|protocol| ClassicProtocol { name: protocol.name.into(), metadata: protocol.metadata.into() })
            .collect(),
        drawn: coordinator.state().shard.random(),
        takes_id_first: frame.version >= ID_FIRST_FROM,
        skips_assignment: frame.version >= SKIPS_ASSIGNMENT_FROM,
    };
    let response = coordinator
        .ask(|groups, now, waiter| groups.used_by(&frame.holder).join(now, waiter, request.group_id, reassignment))
        .await;
    match response {
        Ok(Response::Join(Ok(outcome))) => {
            assign_if_due(&coordinator, &frame, request.group_id).await;
            let members = outcome.members.iter().map(|member| {
                let instance_bytes = member.instance_id.as_ref().map_or(0, |id| id.as_str().len());
                size_of::<JoinedMember<'_>>() + member.member_id.as_str().len() + instance_bytes + member.metadata.len()
            });
            Ok(GroupResponse::Deferred(
                RESPONSE_COPY_COUNT * members.sum::<usize>(),
                Box::new(move |frame| joined(frame, &outcome)),
            ))
        }
        Ok(Response::Join(Err(JoinRefusal { member_id, error }))) => {
            let member_id = member_id.as_ref().map_or("", MemberId::as_str);
            join_refused(&frame, errors::of_group(&error), member_id).map(GroupResponse::Encoded)
        }
        Ok(other) => unreachable!("a join got the response {other:?}"),
        Err(error) => {
            join_refused(&frame, errors::of_unavailable(error), request.member_id).map(GroupResponse::Encoded)
        }
    }
}

fn joined(frame: &Frame, outcome: &JoinOutcome) -> EncodeResult {
    let members = outcome.members.iter().map(|member| JoinedMember {
        member_id: member.member_id.as_str(),
        group_instance_id: member.instance_id.as_ref().map(InstanceId::as_str),
        metadata: &member.metadata,
    });
    frame.response(&JoinGroupResponse {
        error_code: KafkaError::NONE,
        generation_id: outcome.generation.0,
        protocol_type: Some(&outcome.protocol_type),
        protocol_name: Some(&outcome.protocol),
        leader: outcome.leader.as_str(),
        skip_assignment: outcome.skip_assignment,
        member_id: outcome.member_id.as_str(),
        members: members.collect(),
        ..JoinGroupResponse::default()
    })
}

fn join_refused(frame: &Frame, error_code: KafkaError, member_id: &str) -> EncodeResult {
    frame.response(&JoinGroupResponse {
        error_code,
        generation_id: Generation::NONE.0,
        protocol_name: (frame.version < NULL_PROTOCOL_FROM).then_some(""),
        member_id,
        ..JoinGroupResponse::default()
    })
}

pub(in crate::api::kafka) async fn sync(
    connection: &KafkaConnection,
    request: &KafkaRequest,
    permit: ResponsePermit,
) -> HandlerResult {
    let body: SyncGroupRequest<'_> = request.message_paced().await?;
    at_group(connection, request, permit, body.group_id, false, sync_here, sync_refused).await
}

async fn sync_here(coordinator: CoordinatorRef, frame: Arc<Frame>) -> Result<GroupResponse, ConnectionError> {
    let request: SyncGroupRequest<'_> = frame.message()?;
    if frame.version >= NAMES_PROTOCOL_FROM && (request.protocol_type.is_none() || request.protocol_name.is_none()) {
        return sync_refused(&frame, KafkaError::INCONSISTENT_GROUP_PROTOCOL).map(GroupResponse::Encoded);
    }

    let reassignment = SyncRequest {
        caller: Caller {
            member_id: request.member_id,
            instance_id: request.group_instance_id,
            generation: Generation(request.generation_id),
        },
        protocol_type: request.protocol_type,
        protocol: request.protocol_name,
        assignments: request.assignments.iter().map(|member| (member.member_id, member.assignment.into())).collect(),
    };
    match coordinator
        .ask(|groups, now, waiter| groups.used_by(&frame.holder).sync(now, waiter, request.group_id, reassignment))
        .await
    {
        Ok(Response::Sync(Ok(outcome))) => Ok(GroupResponse::Deferred(
            RESPONSE_COPY_COUNT * outcome.assignment.len(),
            Box::new(move |frame| synced(frame, &outcome)),
        )),
        Ok(Response::Sync(Err(error))) => sync_refused(&frame, errors::of_group(&error)).map(GroupResponse::Encoded),
        Ok(other) => unreachable!("a sync got the response {other:?}"),
        Err(error) => sync_refused(&frame, errors::of_unavailable(error)).map(GroupResponse::Encoded),
    }
}

fn synced(frame: &Frame, outcome: &SyncOutcome) -> EncodeResult {
    frame.response(&SyncGroupResponse {
        error_code: KafkaError::NONE,
        protocol_type: Some(&outcome.protocol_type),
        protocol_name: Some(&outcome.protocol),
        assignment: &outcome.assignment,
        ..SyncGroupResponse::default()
    })
}

fn sync_refused(frame: &Frame, error_code: KafkaError) -> EncodeResult {
    frame.response(&SyncGroupResponse { error_code, ..SyncGroupResponse::default() })
}

pub(in crate::api::kafka) async fn heartbeat(
    connection: &KafkaConnection,
    request: &KafkaRequest,
    permit: ResponsePermit,
) -> HandlerResult {
    let body: HeartbeatRequest<'_> = request.message()?;
    at_group(connection, request, permit, body.group_id, false, heartbeat_here, heartbeat_response).await
}

async fn heartbeat_here(coordinator: CoordinatorRef, frame: Arc<Frame>) -> EncodeResult {
    let request: HeartbeatRequest<'_> = frame.message()?;
    let caller = Caller {
        member_id: request.member_id,
        instance_id: request.group_instance_id,
        generation: Generation(request.generation_id),
    };
    let error = match coordinator.direct(|groups, now| groups.heartbeat(now, request.group_id, caller)) {
        Ok(Ok(())) => KafkaError::NONE,
        Ok(Err(error)) => errors::of_group(&error),
        Err(error) => errors::of_unavailable(error),
    };
    heartbeat_response(&frame, error)
}

fn heartbeat_response(frame: &Frame, error_code: KafkaError) -> EncodeResult {
    frame.response(&HeartbeatResponse { error_code, ..HeartbeatResponse::default() })
}

pub(in crate::api::kafka) async fn leave(
    connection: &KafkaConnection,
    request: &KafkaRequest,
    permit: ResponsePermit,
) -> HandlerResult {
    let body: LeaveGroupRequest<'_> = request.message_paced().await?;
    at_group(connection, request, permit, body.group_id, false, leave_here, leave_refused).await
}

async fn leave_here(coordinator: CoordinatorRef, frame: Arc<Frame>) -> EncodeResult {
    let request: LeaveGroupRequest<'_> = frame.message_paced().await?;
    let is_single = frame.version < SEVERAL_LEAVE_FROM;
    let leaving: Vec<LeavingMember<'_>> = if is_single {
        vec![LeavingMember { member_id: request.member_id, instance_id: None }]
    } else {
        let members = request.members.iter();
        members
            .map(|member| LeavingMember { member_id: member.member_id, instance_id: member.group_instance_id })
            .collect_paced()
            .await
    };
    let left = match coordinator.ask(|groups, now, waiter| groups.leave(now, waiter, request.group_id, &leaving)).await
    {
        Ok(Response::Leave(Ok(left))) => left,
        Ok(Response::Leave(Err(error))) => return leave_refused(&frame, errors::of_group(&error)),
        Ok(other) => unreachable!("a leave got the response {other:?}"),
        Err(error) => return leave_refused(&frame, errors::of_unavailable(error)),
    };
    let code = |outcome: &Result<(), GroupError>| outcome.as_ref().err().map_or(KafkaError::NONE, errors::of_group);
    if is_single {
        // The response has no list of members, only the error of the one member.
        return leave_refused(&frame, left.first().map_or(KafkaError::NONE, |member| code(&member.outcome)));
    }
    encode_codes(&coordinator, &frame, left.iter().map(|member| code(&member.outcome)), leave_response).await
}

/// Encodes a response with the next of `codes` for each member of the request.
fn leave_response(frame: &Frame, codes: impl Iterator<Item = KafkaError>) -> EncodeResult {
    let request: LeaveGroupRequest<'_> = frame.message()?;
    let members = request.members.iter().zip(codes).map(|(member, error_code)| LeftMember {
        member_id: member.member_id,
        group_instance_id: member.group_instance_id,
        error_code,
    });
    frame.response(&LeaveGroupResponse { members: members.collect(), ..LeaveGroupResponse::default() })
}

fn leave_refused(frame: &Frame, error_code: KafkaError) -> EncodeResult {
    frame.response(&LeaveGroupResponse { error_code, ..LeaveGroupResponse::default() })
}
