//! Handles DescribeAcls, CreateAcls and DeleteAcls. `handlers.rs` has already checked the client's permission on the
//! cluster.

use ouzel_broker_core::Command;
use ouzel_broker_core::access::AccessChange;
use ouzel_protocol::access::{AclBinding, AclBindingFilter};
use ouzel_protocol::kafka::{
    AclFilter, AclFilterResult, CreateAclsRequest, CreateAclsResponse, CreatedAcl, DeleteAclsRequest,
    DeleteAclsResponse, DescribeAclsRequest, DescribeAclsResponse, DescribedAcl, DescribedAcls, KafkaError,
    MatchingAcl,
};
use ouzel_runtime::pace;

use super::refusal::{ApiError, change_all, error_code, error_message};
use crate::api::kafka::connection::KafkaConnection;
use crate::api::kafka::refused_response::refuse;
use crate::api::kafka::request::{HandlerResult, KafkaRequest, ResponsePermit};
use crate::limits::TEXT_COPY_COUNT;
use crate::requests::paced::Paced;
use crate::shard::metadata_changes::refresh;
use crate::shard::work_memory::{Growth, WorkGrant};

/// Work memory of one described ACL and of one deleted ACL without their texts, in bytes.
const DESCRIBED_BYTES: usize = 192;
const DELETED_BYTES: usize = 1024;
/// Filters of one request. Each is compared with every ACL, unless it selects exactly one.
const BROAD_FILTER_COUNT_MAX: usize = 100;

pub(super) async fn describe(
    connection: &KafkaConnection,
    request: &KafkaRequest,
    mut permit: ResponsePermit,
) -> HandlerResult {
    let body: DescribeAclsRequest<'_> = request.message()?;
    let Some(filter) = AclFilter::from(body).parse() else {
        let ApiError { error: error_code, message } = unknown_number();
        return permit.respond(
            connection,
            &DescribeAclsResponse { error_code, error_message: Some(&message), ..Default::default() },
        );
    };
    refresh(&connection.state).await;
    let image = connection.state.topics.image();
    let acls = image.access().acls().filter_paced(|acl| filter.matches(acl)).await;
    if let Err(error) = permit.claim(connection, acls.iter().map(|acl| DESCRIBED_BYTES + text_bytes(acl)).sum()).await {
        return refuse(connection, request, permit, error).await;
    }
    let by_resource = acls.chunk_by(|one, next| {
        (one.resource_type, one.pattern_type, &one.name) == (next.resource_type, next.pattern_type, &next.name)
    });
    let resources = by_resource.collect_paced().await.into_iter().map(|acls| DescribedAcls {
        resource_type: acls[0].resource_type as i8,
        resource_name: &acls[0].name,
        pattern_type: acls[0].pattern_type as i8,
        acls: acls
            .iter()
            .map(|acl| DescribedAcl {
                principal: &acl.principal,
                host: &acl.host,
                operation: acl.operation as i8,
                permission_type: acl.permission as i8,
            })
            .collect(),
    });
    permit
        .respond_paced(connection, resources, |resources| DescribeAclsResponse {
            resources,
            error_message: None,
            ..Default::default()
        })
        .await
}

pub(super) async fn create(
    connection: &KafkaConnection,
    request: &KafkaRequest,
    permit: ResponsePermit,
) -> HandlerResult {
    let body: CreateAclsRequest<'_> = request.message_paced().await?;
    let changes = body
        .creations
        .iter()
        .map(|creation| command(AccessChange::AddAcl { acl: creation.parse().ok_or_else(unknown_number)? }));
    let outcomes = change_all(&connection.state, request.requester(connection), changes, false).await;
    let results = outcomes
        .iter()
        .map(|outcome| CreatedAcl { error_code: error_code(outcome), error_message: error_message(outcome) });
    permit.respond_paced(connection, results, |results| CreateAclsResponse { results, ..Default::default() }).await
}

pub(super) async fn delete(
    connection: &KafkaConnection,
    request: &KafkaRequest,
    mut permit: ResponsePermit,
) -> HandlerResult {
    let body: DeleteAclsRequest<'_> = request.message_paced().await?;
    let state = &connection.state;
    refresh(state).await;
    let image = state.topics.image();
    let access = image.access();
    let mut broad_count = 0;
    let mut select = async move |filter: AclFilter<'_>| -> Result<Vec<&AclBinding>, ApiError> {
        let filter: AclBindingFilter = filter.parse().ok_or_else(unknown_number)?;
        if let Some(acl) = filter.exact() {
            return Ok(Vec::from_iter(access.acl(&acl)));
        }
        broad_count += 1;
        if broad_count > BROAD_FILTER_COUNT_MAX {
            return Err(ApiError::new(
                KafkaError::POLICY_VIOLATION,
                "Too many wildcard filters. Send the remaining ones in another request.",
            ));
        }
        Ok(access.acls().filter_paced(|acl| filter.matches(acl)).await)
    };
    let mut selected = Vec::with_capacity(body.filters.len());
    let mut bytes = body.filters.len() * DELETED_BYTES;
    for filter in &body.filters {
        let acls = select(filter).await;
        bytes += acls.iter().flatten().map(|acl| DELETED_BYTES + 2 * text_bytes(acl)).sum::<usize>();
        selected.push(acls);
        pace().await;
    }

    // The grant of a change cannot grow.
    permit.resources.work = WorkGrant::default();
    match state.memory.work.grant(bytes, Growth::Fixed).await {
        Ok(work) => permit.resources.work = work,
        Err(error) => return refuse(connection, request, permit, error).await,
    }
    let acls = selected.iter().flatten().flatten().collect_paced().await;
    let changes = acls.into_iter().map(|acl| command(AccessChange::DeleteAcl { acl: AclBinding::clone(acl) }));
    let outcomes = change_all(state, request.requester(connection), changes, false).await;
    let mut outcomes = outcomes.iter();
    let filter_results = selected.iter().map(|selected| AclFilterResult {
        error_code: error_code(selected),
        error_message: error_message(selected),
        matching_acls: selected
            .iter()
            .flatten()
            .zip(&mut outcomes)
            .map(|(acl, outcome)| MatchingAcl {
                error_code: error_code(outcome),
                error_message: error_message(outcome),
                ..MatchingAcl::from(*acl)
            })
            .collect(),
    });
    permit
        .respond_paced(connection, filter_results, |filter_results| DeleteAclsResponse {
            filter_results,
            ..Default::default()
        })
        .await
}

/// Returns the command for a change. An illegal change is refused here, so that it does not fail the others.
pub(super) fn command(change: AccessChange) -> Result<((), Command), ApiError> {
    change.check_form().map_err(|error| ApiError::of_metadata(&error))?;
    Ok(((), Command::AlterAccess { change }))
}

fn unknown_number() -> ApiError {
    ApiError::new(KafkaError::INVALID_REQUEST, "Invalid resource type, pattern type, operation or permission type.")
}

fn text_bytes(acl: &AclBinding) -> usize {
    TEXT_COPY_COUNT * (acl.name.len() + acl.principal.len() + acl.host.len())
}
