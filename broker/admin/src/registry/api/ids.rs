//! Handles the paths under `/schemas`.

use std::sync::Arc;

use axum::extract::State;
use axum::response::Response;
use ouzel_protocol::access::Operation;
use ouzel_schemas::SchemaId;
use ouzel_schemas::api::{SchemaResponse, SubjectVersion};
use ouzel_schemas::registry::{self, Deleted, RegistryError, Schema};

use super::{ApiError, ApiResult, Json, Params, Query, authorize, respond_with_text, scan, sees};
use crate::Admin;
use crate::gate::HttpClient;

pub(super) async fn list(
    State(admin): State<Arc<Admin>>,
    client: HttpClient,
    query: Query,
) -> Result<Response, ApiError> {
    scan(&admin.registry, &client, |state| {
        let versions = state.versions_below(&query.subject_prefix, query.deleted());
        let mut versions = versions.filter(|one| sees(&client, &one.subject)).peekable();
        let wanted = std::iter::from_fn(|| {
            let mut one = versions.next()?;
            while let Some(newer) = versions.next_if(|next| query.latest_only && next.subject == one.subject) {
                one = newer;
            }
            Some(one)
        });
        query.page(wanted.map(|one| query.version_response(&one)))
    })
    .await
}

pub(super) async fn schema(
    State(admin): State<Arc<Admin>>,
    client: HttpClient,
    Params(id): Params<SchemaId>,
    query: Query,
) -> ApiResult<SchemaResponse> {
    Ok(Json(query.schema_response(&*look_up(&admin, &client, id).await?)))
}

pub(super) async fn text(
    State(admin): State<Arc<Admin>>,
    client: HttpClient,
    Params(id): Params<SchemaId>,
    query: Query,
) -> Result<Response, ApiError> {
    Ok(respond_with_text(&query, &*look_up(&admin, &client, id).await?))
}

pub(super) async fn subjects(
    State(admin): State<Arc<Admin>>,
    client: HttpClient,
    Params(id): Params<SchemaId>,
    query: Query,
) -> Result<Response, ApiError> {
    scan(&admin.registry, &client, |state| {
        find(state, &client, id)?;
        let mut previous = None;
        let subjects = state.usages(id, query.deleted()).map(|one| one.subject);
        let subjects = subjects.filter(|subject| previous.replace(Arc::clone(subject)).as_ref() != Some(subject));
        query.page(subjects.filter(|subject| sees(&client, subject)))
    })
    .await
}

pub(super) async fn versions(
    State(admin): State<Arc<Admin>>,
    client: HttpClient,
    Params(id): Params<SchemaId>,
    query: Query,
) -> Result<Response, ApiError> {
    scan(&admin.registry, &client, |state| {
        find(state, &client, id)?;
        let usages = state.usages(id, query.deleted()).filter(|one| sees(&client, &one.subject));
        query.page(usages.map(|one| SubjectVersion { subject: one.subject.to_string(), version: one.version }))
    })
    .await
}

/// Returns a schema. An id never changes its meaning, so one that this node knows needs no leader (rule R1).
async fn look_up(admin: &Admin, client: &HttpClient, id: SchemaId) -> Result<Arc<Schema>, ApiError> {
    let log = &admin.registry.log;
    let is_readable = |state: &registry::State| state.is_readable([id], |subject| sees(client, subject));
    if let Some(schema) = log.read(|state| state.schema(id).filter(|_| is_readable(state)).cloned()) {
        return Ok(schema);
    }
    log.catch_up().await?;
    log.read(|state| find(state, client, id))
}

fn find(state: &registry::State, client: &HttpClient, id: SchemaId) -> Result<Arc<Schema>, ApiError> {
    let schema = state.schema(id).ok_or(RegistryError::IdNotFound(id))?;
    if !state.is_readable([id], |subject| sees(client, subject)) {
        // This only records the denial in the audit log, because its message would reveal the subject.
        if let Some(usage) = state.usages(id, Deleted::Included).next() {
            let _ = authorize(client, Operation::Describe, &usage.subject);
        }
        let user = client.authorizer.user();
        return Err(ApiError::forbidden(format!("User:{user} may not describe any topic that uses schema {id}")));
    }
    Ok(Arc::clone(schema))
}
