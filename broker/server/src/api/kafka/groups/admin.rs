//! Handles the operator's requests about groups: DescribeGroups, ListGroups and DeleteGroups. Describing or deleting a
//! group goes to its coordinator, while listing asks every shard.

use std::collections::BTreeSet;

use ouzel_broker_core::MetadataImage;
use ouzel_broker_core::access::Resource;
use ouzel_groups::limits::GROUP_ID_BYTES_MAX;
use ouzel_groups::{GroupCoordinator, GroupDescription, InstanceId, Response};
use ouzel_protocol::access::Operation;
use ouzel_protocol::kafka::{
    DeleteGroupsRequest, DeleteGroupsResponse, DeletedGroup, DescribeGroupsRequest, DescribeGroupsResponse,
    DescribedGroup, DescribedMember, KafkaError, ListGroupsRequest, ListGroupsResponse, ListedGroup,
};
use ouzel_runtime::pace;

use super::read_group;
use super::share_resets::check_reset;
use crate::api::kafka::connection::KafkaConnection;
use crate::api::kafka::metadata;
use crate::api::kafka::refusal::ApiError;
use crate::api::kafka::refused_response::refuse;
use crate::api::kafka::request::{HandlerResult, KafkaRequest, ResponsePermit};
use crate::limits::RESPONSE_COPY_COUNT;
use crate::requests::paced::Paced;
use crate::services::coordinators::CoordinatorError;
use crate::services::groups::errors;
use crate::services::groups::offsets_topic;
use crate::shard::work_memory::{OverBudget, fitted};

/// First version in which a missing group is an error (KIP-1043). Earlier versions describe the group as dead.
const NOT_FOUND_FROM: i16 = 6;
/// Work memory of one described member without its strings and partitions, in bytes.
pub(super) const MEMBER_BYTES: usize = 768;

pub(in crate::api::kafka) async fn describe(
    connection: &KafkaConnection,
    request: &KafkaRequest,
    mut permit: ResponsePermit,
) -> HandlerResult {
    let body: DescribeGroupsRequest<'_> = request.message_paced().await?;
    let group_ids = body.groups.iter();
    let found =
        match describe_each(connection, &mut permit, group_ids, GroupCoordinator::describe_classic, work_bytes).await {
            Ok(found) => found,
            Err(error) => return refuse(connection, request, permit, error).await,
        };
    let messages: Vec<String> = body
        .groups
        .iter()
        .map(|group_id| format!("Group {group_id:.GROUP_ID_BYTES_MAX$} not found."))
        .collect_paced()
        .await;
    let groups = body.groups.iter().zip(&found).zip(&messages).map(|((group_id, found), message)| {
        let is_requested = body.include_authorized_operations && found.is_ok();
        let authorized_operations = metadata::operations(connection, Resource::group(group_id), is_requested);
        let blank = DescribedGroup { group_id, authorized_operations, ..DescribedGroup::default() };
        match found {
            Ok(Some(group)) => described(group, blank),
            Ok(None) if request.version >= NOT_FOUND_FROM => DescribedGroup {
                error_code: KafkaError::GROUP_ID_NOT_FOUND,
                error_message: Some(message),
                group_state: "Dead",
                ..blank
            },
            Ok(None) => DescribedGroup { group_state: "Dead", ..blank },
            Err(error) => DescribedGroup { error_code: *error, ..blank },
        }
    });
    permit.respond_paced(connection, groups, |groups| DescribeGroupsResponse { groups, ..Default::default() }).await
}

/// Describes each group at its coordinator, and claims the `work_bytes` of each description. Returns `None` for a group
/// that does not exist.
pub(super) async fn describe_each<'a, R: Send + 'static>(
    connection: &KafkaConnection,
    permit: &mut ResponsePermit,
    group_ids: impl Iterator<Item = &'a str>,
    describe: fn(&GroupCoordinator, &str) -> Option<R>,
    work_bytes: fn(&MetadataImage, &R) -> usize,
) -> Result<Vec<Result<Option<R>, KafkaError>>, OverBudget> {
    let mut found = Vec::new();
    for group_id in group_ids {
        pace().await;
        if connection.gate.authorizer().check(Operation::Describe, Resource::group(group_id)).is_err() {
            found.push(Err(KafkaError::GROUP_AUTHORIZATION_FAILED));
            continue;
        }
        let responded = read_group(connection, permit, group_id, move |groups, image, group_id, room| {
            let group = describe(groups, group_id);
            let bytes = group.as_ref().map_or(0, |group| work_bytes(image, group));
            fitted(group, bytes, room)
        });
        found.push(match responded.await? {
            // Without `__consumer_offsets` there is no group at all.
            Err(CoordinatorError::NotHere) if offsets_topic(&connection.state).is_none() => Ok(None),
            responded => responded.map_err(errors::of_unavailable),
        });
    }
    Ok(found)
}

/// Returns the work memory of a description. It shares the group's bytes, which only the response copies.
fn work_bytes(_: &MetadataImage, group: &GroupDescription) -> usize {
    let members = group.members.iter().map(|member| {
        let instance_id = member.instance_id.as_ref().map_or("", InstanceId::as_str);
        let names = [member.member_id.as_str(), instance_id, &member.client_id, &member.client_host];
        MEMBER_BYTES
            + RESPONSE_COPY_COUNT
                * (names.map(str::len).iter().sum::<usize>() + member.subscription.len() + member.assignment.len())
    });
    RESPONSE_COPY_COUNT * (group.protocol_type.len() + group.protocol.len()) + members.sum::<usize>()
}

fn described<'a>(group: &'a GroupDescription, blank: DescribedGroup<'a>) -> DescribedGroup<'a> {
    let members = group.members.iter().map(|member| DescribedMember {
        member_id: member.member_id.as_str(),
        group_instance_id: member.instance_id.as_ref().map(InstanceId::as_str),
        client_id: &member.client_id,
        client_host: &member.client_host,
        member_metadata: &member.subscription,
        member_assignment: &member.assignment,
    });
    DescribedGroup {
        error_code: KafkaError::NONE,
        group_state: group.state,
        protocol_type: &group.protocol_type,
        protocol_data: &group.protocol,
        members: members.collect(),
        ..blank
    }
}

pub(in crate::api::kafka) async fn list(
    connection: &KafkaConnection,
    request: &KafkaRequest,
    mut permit: ResponsePermit,
) -> HandlerResult {
    let body: ListGroupsRequest<'_> = request.message_paced().await?;
    let states = body.states_filter.iter().map(str::to_owned).collect_paced().await.into();
    let kinds = body.types_filter.iter().map(str::to_owned).collect_paced().await.into();
    let code = connection.list_code(connection.groups.has_leaderless_partition().await);
    let ask = |room| connection.groups.list(&states, &kinds, room);
    let (mut listed, failed) = match connection.state.memory.work.fit(&mut permit.resources.work, ask).await {
        Ok(found) => found,
        Err(error) => return refuse(connection, request, permit, error).await,
    };
    if !connection.gate.authorizer().allows(Operation::Describe, Resource::CLUSTER) {
        let sees = |id: &str| connection.gate.authorizer().allows(Operation::Describe, Resource::group(id));
        listed = listed.into_iter().filter_paced(|group| sees(group.group_id.as_str())).await;
    }
    let error_code = failed.map_or(code, errors::of_unavailable);
    let groups = listed.iter().map(|group| ListedGroup {
        group_id: group.group_id.as_str(),
        protocol_type: &group.protocol_type,
        group_state: group.state,
        // Kafka writes the type in lower case, unlike the state.
        group_type: match group.kind {
            "Consumer" => "consumer",
            "Share" => "share",
            _ => "classic",
        },
    });
    permit
        .respond_paced(connection, groups, |groups| ListGroupsResponse { groups, error_code, ..Default::default() })
        .await
}

pub(in crate::api::kafka) async fn delete(
    connection: &KafkaConnection,
    request: &KafkaRequest,
    permit: ResponsePermit,
) -> HandlerResult {
    let body: DeleteGroupsRequest<'_> = request.message_paced().await?;
    let mut results = Vec::with_capacity(body.groups_names.len());
    let mut seen = BTreeSet::new();
    for group_id in &body.groups_names {
        pace().await;
        // A second row would report that the deleted group was not found.
        if !seen.insert(group_id) {
            continue;
        }
        connection.gate.check_login()?;
        if connection.gate.authorizer().check(Operation::Delete, Resource::group(group_id)).is_err() {
            results.push(DeletedGroup {
                group_id,
                error_code: KafkaError::GROUP_AUTHORIZATION_FAILED,
                error_message: None,
            });
            continue;
        }
        if let Err(ApiError { error: error_code, .. }) = check_reset(connection, group_id) {
            let error_message = Some("Deleting this group needs write permission on its dead-letter topic.");
            results.push(DeletedGroup { group_id, error_code, error_message });
            continue;
        }

        let id = group_id.to_owned();
        let responded = connection.groups.at_coordinator(permit.leader_wait(), group_id, async move |coordinator| {
            coordinator.ask(|groups, _, waiter| groups.delete_group(waiter, &id)).await
        });
        let error_code = match responded.await.flatten() {
            Ok(Response::DeleteGroup(Ok(()))) => {
                request.requester(connection).log(format_args!("delete group {group_id}"));
                KafkaError::NONE
            }
            Ok(Response::DeleteGroup(Err(error))) => errors::of_group(&error),
            Ok(other) => unreachable!("a deletion got the response {other:?}"),
            Err(CoordinatorError::NotHere) if offsets_topic(&connection.state).is_none() => {
                KafkaError::GROUP_ID_NOT_FOUND
            }
            Err(error) => errors::of_unavailable(error),
        };
        let error_message = (!error_code.is_none()).then(|| error_code.message());
        results.push(DeletedGroup { group_id, error_code, error_message });
    }
    permit
        .respond_paced(connection, results.into_iter(), |results| DeleteGroupsResponse {
            results,
            ..Default::default()
        })
        .await
}
