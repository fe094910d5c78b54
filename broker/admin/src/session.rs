//! The session of the console as JSON. A request with a password in HTTP Basic begins it.

use std::sync::Arc;

use axum::extract::State;
use axum::http::{HeaderMap, HeaderName, StatusCode, header};
use ouzel_admin_api as api;
use ouzel_broker::admin::{Authorizer, SecurityMode};
use ouzel_broker_core::access::Resource;

use super::Admin;
use super::gate::HttpClient;
use super::responses::{HttpError, Json, PathParams};

type WithCookie<T> = ([(HeaderName, String); 1], Json<T>);

/// Returns the user, and the operations that it may do with the cluster.
pub(super) async fn describe(
    State(admin): State<Arc<Admin>>,
    HttpClient { authorizer, .. }: HttpClient,
) -> Json<api::Session> {
    let view = admin.calls().view().await.ok();
    let mode = match admin.broker.security().mode() {
        SecurityMode::Open => api::SecurityMode::Open,
        SecurityMode::Permissive => api::SecurityMode::Permissive,
        SecurityMode::Enforcing => api::SecurityMode::Enforcing,
    };
    Json(api::Session {
        cluster_id: view.and_then(|view| view.image.cluster_id()).map(|id| id.to_string()),
        mode,
        user: authorizer.identity().map(|identity| identity.user.to_string()),
        cluster: operations(&authorizer, Resource::CLUSTER),
        may_create_topics: authorizer.may_create_topics(),
        may_grant: authorizer.may_grant(),
    })
}

pub(super) async fn of_topic(client: HttpClient, PathParams(topic): PathParams<String>) -> Json<api::Permissions> {
    Json(api::Permissions { operations: operations(&client.authorizer, Resource::topic(&topic)) })
}

pub(super) async fn of_group(client: HttpClient, PathParams(group): PathParams<String>) -> Json<api::Permissions> {
    Json(api::Permissions { operations: operations(&client.authorizer, Resource::group(&group)) })
}

pub(super) async fn begin(
    State(admin): State<Arc<Admin>>,
    client: HttpClient,
    headers: HeaderMap,
) -> Result<WithCookie<api::Session>, HttpError> {
    // A session that could begin the next one would never end.
    let identity = client.authorizer.identity().filter(|_| headers.contains_key(header::AUTHORIZATION));
    let why = "send a user name and password with HTTP Basic, over TLS, to a node with a cluster token";
    let identity = identity.ok_or_else(|| HttpError::of(StatusCode::BAD_REQUEST, "cannot start a session", why))?;
    admin.logins.end_session(&headers);
    let cookie = admin.logins.begin_session(identity.clone());
    Ok(([(header::SET_COOKIE, cookie)], describe(State(admin), client).await))
}

pub(super) async fn end(State(admin): State<Arc<Admin>>, headers: HeaderMap) -> WithCookie<api::SessionEnded> {
    ([(header::SET_COOKIE, admin.logins.end_session(&headers))], Json(api::SessionEnded { user: () }))
}

fn operations(authorizer: &Authorizer, resource: Resource<'_>) -> Vec<String> {
    let allowed = resource.0.operations().iter().filter(|operation| authorizer.allows(**operation, resource));
    allowed.map(ToString::to_string).collect()
}
