//! Handles the paths under `/subjects` and `/compatibility`.

use std::sync::Arc;

use axum::extract::State;
use axum::response::Response;
use ouzel_broker_core::access::Resource;
use ouzel_protocol::access::Operation;
use ouzel_schemas::Version;
use ouzel_schemas::api::{CheckResponse, RegisterResponse, SchemaRequest, SchemaResponse};
use ouzel_schemas::registry::{
    self, Comparison, Deleted, Placement, Registered, RegistryError, Submission, VersionSelector, check_subject,
};
use serde::Deserialize;

use super::{ApiError, ApiResult, Json, Params, Query, authorize, holder, respond_with_text, scan, sees};
use crate::Admin;
use crate::gate::HttpClient;

/// The parameters of a compatibility check, which may name one version.
#[derive(Deserialize)]
pub(super) struct CheckPath {
    subject: String,
    version: Option<String>,
}

pub(super) async fn list(
    State(admin): State<Arc<Admin>>,
    client: HttpClient,
    query: Query,
) -> Result<Response, ApiError> {
    scan(&admin.registry, &client, |state| {
        let mut previous = None;
        let subjects = state.versions_below(&query.subject_prefix, query.deleted()).map(|one| one.subject);
        let subjects = subjects.filter(|subject| previous.replace(Arc::clone(subject)).as_ref() != Some(subject));
        let is_wanted =
            |subject: &str| !query.deleted_only || state.versions(subject, Deleted::Hidden).next().is_none();
        query.page(subjects.filter(|subject| sees(&client, subject) && is_wanted(subject)))
    })
    .await
}

pub(super) async fn versions(
    State(admin): State<Arc<Admin>>,
    client: HttpClient,
    Params(subject): Params<String>,
    query: Query,
) -> Result<Response, ApiError> {
    authorize(&client, Operation::Describe, &subject)?;
    admin.registry.log.catch_up().await?;
    admin.registry.log.read(|state| {
        state.version(&subject, VersionSelector::Latest, query.deleted())?;
        let versions = state.versions(&subject, query.deleted()).filter(|one| one.is_deleted || !query.deleted_only);
        query.page(versions.map(|one| one.version))
    })
}

pub(super) async fn version(
    State(admin): State<Arc<Admin>>,
    client: HttpClient,
    Params((subject, version)): Params<(String, String)>,
    query: Query,
) -> ApiResult<SchemaResponse> {
    Ok(Json(query.version_response(&find_version(&admin, &client, &subject, version.parse()?, &query).await?)))
}

pub(super) async fn text(
    State(admin): State<Arc<Admin>>,
    client: HttpClient,
    Params((subject, version)): Params<(String, String)>,
    query: Query,
) -> Result<Response, ApiError> {
    Ok(respond_with_text(&query, &find_version(&admin, &client, &subject, version.parse()?, &query).await?.schema))
}

pub(super) async fn referrers(
    State(admin): State<Arc<Admin>>,
    client: HttpClient,
    Params((subject, version)): Params<(String, String)>,
    query: Query,
) -> Result<Response, ApiError> {
    authorize(&client, Operation::Describe, &subject)?;
    scan(&admin.registry, &client, |state| {
        let found = state.version(&subject, version.parse()?, query.deleted())?;
        let referrers = state.referrers(&found.subject, found.version);
        query.page(referrers.filter(|id| state.usages(*id, query.deleted()).next().is_some()))
    })
    .await
}

pub(super) async fn register(
    State(admin): State<Arc<Admin>>,
    client: HttpClient,
    Params(subject): Params<String>,
    query: Query,
    Json(request): Json<SchemaRequest>,
) -> ApiResult<RegisterResponse> {
    authorize(&client, Operation::Write, &subject)?;
    check_subject(&subject)?;
    let placement = Placement::new(&request, query.force);
    if placement.id.is_some() {
        // Ids belong to all subjects, so choosing one could block somebody else's import.
        client.authorizer.check(Operation::Alter, Resource::CLUSTER)?;
    }

    let (submission, normalize) = submit(&admin, &client, &subject, request, &query).await?;
    // An imported schema must stay exactly as its id was issued for.
    let normalize = if placement.id.is_some() { query.normalize } else { normalize };
    let id = admin.registry.register(&client, &subject, submission, normalize, placement).await?;
    Ok(Json(RegisterResponse { id }))
}

/// Finds the version that has a schema. With normalization, that may have been registered in either form.
pub(super) async fn look_up(
    State(admin): State<Arc<Admin>>,
    client: HttpClient,
    Params(subject): Params<String>,
    query: Query,
    Json(request): Json<SchemaRequest>,
) -> ApiResult<SchemaResponse> {
    authorize(&client, Operation::Describe, &subject)?;
    let registry = &admin.registry;
    let (submission, normalize) = submit(&admin, &client, &subject, request, &query).await?;
    registry.log.read(|state| state.version(&subject, VersionSelector::Latest, query.deleted()))?;

    for normalize in normalize.then_some(true).into_iter().chain([false]) {
        let candidate = match registry.known_candidate(&subject, &submission, normalize) {
            Some(candidate) => candidate,
            None => {
                let _turn = registry.turns.acquire(holder(&client)).await;
                registry.prepare(&submission, normalize).await?
            }
        };
        if let Some(found) = registry.log.read(|state| state.find(&subject, &candidate, query.deleted())) {
            return Ok(Json(query.version_response(&found)));
        }
    }
    Err(RegistryError::SchemaNotFound.into())
}

/// Checks a schema against one version, or else against the same versions as a registration would.
pub(super) async fn check(
    State(admin): State<Arc<Admin>>,
    client: HttpClient,
    Params(CheckPath { subject, version }): Params<CheckPath>,
    query: Query,
    Json(request): Json<SchemaRequest>,
) -> ApiResult<CheckResponse> {
    authorize(&client, Operation::Describe, &subject)?;
    let selector = version.map(|version| version.parse()).transpose()?;
    let registry = &admin.registry;
    let (submission, normalize) = submit(&admin, &client, &subject, request, &query).await?;

    let _turn = registry.turns.acquire(holder(&client)).await;
    let candidate = registry.prepare(&submission, normalize).await?;
    let comparisons = registry.log.read(|state| match selector {
        // A schema that the subject already has can always be registered again.
        None if state.find(&subject, &candidate, Deleted::Hidden).is_some() => Ok(Vec::new()),
        None => Ok(state.comparisons(&subject)),
        // Tools check against the latest version before the first one is registered.
        Some(VersionSelector::Latest) if state.versions(&subject, Deleted::Hidden).next().is_none() => Ok(Vec::new()),
        Some(selector) => {
            let level = state.inherited_settings(Some(&subject)).compatibility.unwrap_or_default();
            state.version(&subject, selector, Deleted::Hidden).map(|old| vec![Comparison { old, level }])
        }
    })?;

    let messages = registry.compare(&candidate, &comparisons).await?;
    Ok(Json(CheckResponse { is_compatible: messages.is_empty(), messages: query.verbose.then_some(messages) }))
}

pub(super) async fn delete(
    State(admin): State<Arc<Admin>>,
    client: HttpClient,
    Params(subject): Params<String>,
    query: Query,
) -> ApiResult<Vec<Version>> {
    authorize(&client, Operation::Delete, &subject)?;
    let action = format!("{} subject {subject}", deletion(&query));
    let deleted = admin
        .registry
        .change(&client, &action, |state, writer| state.delete_subject(writer, &subject, query.permanent));
    deleted.await.map(Json)
}

pub(super) async fn delete_version(
    State(admin): State<Arc<Admin>>,
    client: HttpClient,
    Params((subject, version)): Params<(String, String)>,
    query: Query,
) -> ApiResult<Version> {
    authorize(&client, Operation::Delete, &subject)?;
    let version = match version.parse()? {
        VersionSelector::Number(version) => version,
        // This is resolved only once, because a write that is repeated must not go on to the next version.
        VersionSelector::Latest => {
            admin.registry.log.catch_up().await?;
            let deleted = if query.permanent { Deleted::Included } else { Deleted::Hidden };
            admin.registry.log.read(|state| state.version(&subject, VersionSelector::Latest, deleted))?.version
        }
    };

    let action = format!("{} a version of subject {subject}", deletion(&query));
    let deleted = admin
        .registry
        .change(&client, &action, |state, writer| state.delete_version(writer, &subject, version, query.permanent));
    deleted.await.map(Json)
}

fn deletion(query: &Query) -> &'static str {
    if query.permanent { "permanently delete" } else { "soft-delete" }
}

/// Returns one version. Consumers need the versions that their schemas refer to, and those cannot change, so they are
/// served without a leader and without a permission of their own.
async fn find_version(
    admin: &Admin,
    client: &HttpClient,
    subject: &str,
    selector: VersionSelector,
    query: &Query,
) -> Result<Registered, ApiError> {
    let caught_up = admin.registry.log.catch_up().await;
    admin.registry.log.read(|state| {
        let is_needed =
            matches!(selector, VersionSelector::Number(version) if is_needed(state, client, subject, version));
        if !is_needed {
            caught_up?;
            authorize(client, Operation::Describe, subject)?;
        }
        Ok(state.version(subject, selector, query.deleted())?)
    })
}

/// Catches up, and checks a submitted schema as far as that is possible without the worker. Also returns whether it is
/// to be normalized.
async fn submit(
    admin: &Admin,
    client: &HttpClient,
    subject: &str,
    request: SchemaRequest,
    query: &Query,
) -> Result<(Submission, bool), ApiError> {
    let mut submission = Submission::new(request)?;
    admin.registry.log.catch_up().await?;
    admin.registry.log.read(|state| {
        // Otherwise error messages would reveal the referenced schemas.
        for reference in submission.references.iter().filter(|reference| !sees(client, &reference.subject)) {
            if !is_needed(state, client, &reference.subject, Version(reference.version.cast_unsigned())) {
                authorize(client, Operation::Describe, &reference.subject)?;
            }
        }
        state.resolve(&mut submission)?;
        Ok((submission, query.normalize || state.inherited_settings(Some(subject)).normalize == Some(true)))
    })
}

/// Returns whether a schema that the client may read refers to this version.
fn is_needed(state: &registry::State, client: &HttpClient, subject: &str, version: Version) -> bool {
    state.is_readable(state.referrers(&subject.into(), version), |subject| sees(client, subject))
}
