//! The permission check that every request passes. A route cannot be added without a [`RequiredPermission`], and its
//! handler only runs once that has been checked. The permissions match those of the equivalent Kafka requests, and are
//! checked before we look at whether the resource exists.

use std::collections::HashMap;
use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::Router;
use axum::extract::{FromRequestParts, Request, State};
use axum::handler::Handler;
use axum::http::Method;
use axum::http::request::Parts;
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use axum::routing::{MethodRouter, on};
use ouzel_broker::admin::{Authorizer, MissingSecurity, Requester, SecurityMode, ShardHandle};
use ouzel_broker_core::access::Resource;
use ouzel_protocol::ShardIndex;
use ouzel_protocol::access::{Operation, ResourceType};
use ouzel_security::server::login::Identity;

use super::Admin;
use super::limits::{HTTP_CATCH_UP_PAUSE_MS, HTTP_CATCH_UP_RETRY_MS_MAX};
use super::logins::{Origin, Port, unauthorized, user_agent};
use super::openapi::{Documented, DocumentedHandler, Endpoint};
use super::responses::{HttpError, PathParams};

/// The permission that a route needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RequiredPermission {
    /// None. The handler knows no client.
    Nothing,
    /// A login. A permissive node does not list the client.
    Session,
    /// A login. The handler shows only the topics, groups and transactions that the client may describe.
    Filtered,
    /// A login. The resource or the operation is in the body, so the handler checks it.
    InBody,
    /// This operation on the cluster.
    Cluster(Operation),
    /// Describe on the cluster. A permissive node does not list the client, which asks for that list.
    Status,
    /// Alter on the cluster, also on a permissive node.
    Grant,
    /// This operation on the topic in the path.
    Topic(Operation),
    /// This operation on the group in the path.
    Group(Operation),
}

/// Routes behind the gate.
#[derive(Default)]
pub(super) struct Routes(Vec<(Endpoint, RequiredPermission, MethodRouter<Arc<Admin>>)>);

impl Routes {
    pub(super) fn add<T: 'static, A, H>(
        mut self,
        method: Method,
        path: &'static str,
        need: RequiredPermission,
        handler: H,
    ) -> Self
    where
        H: Handler<T, Arc<Admin>> + DocumentedHandler<A>,
    {
        let route = on(method.clone().try_into().expect("a standard method"), handler);
        self.0.push((Endpoint { method, path, document: H::document }, need, route));
        self
    }

    pub(super) fn endpoints(self) -> Vec<Endpoint> {
        self.0.into_iter().map(|(endpoint, ..)| endpoint).collect()
    }

    pub(super) fn finish(self, admin: &Arc<Admin>) -> Router<Arc<Admin>> {
        let mut router = Router::new();
        for (endpoint, need, route) in self.0 {
            let gate = from_fn_with_state((Arc::clone(admin), need), pass);
            router = router.route(endpoint.path, route.route_layer(gate));
        }
        router
    }
}

/// Puts the gate in front of a whole router, whose handlers check the permissions themselves.
pub(super) fn require_login(router: Router<Arc<Admin>>, admin: &Arc<Admin>) -> Router<Arc<Admin>> {
    router.layer(from_fn_with_state((Arc::clone(admin), RequiredPermission::InBody), pass))
}

/// The client of a request that has passed the gate.
#[derive(Clone, Debug)]
pub(super) struct HttpClient {
    pub(super) address: SocketAddr,
    pub(super) authorizer: Authorizer,
    user_agent: String,
}

impl HttpClient {
    /// Returns the client for the log of changes.
    pub(super) fn requester(&self) -> Requester {
        Requester::new(self.address, "http", &self.user_agent).authorized_by(&self.authorizer)
    }

    /// Returns whether the client may know of a group.
    pub(super) fn sees_group(&self, group: &str) -> bool {
        self.authorizer.allows(Operation::Describe, Resource::group(group))
    }

    /// Returns whether the client may know the settings of a group.
    pub(super) fn sees_group_settings(&self, group: &str) -> bool {
        self.authorizer.allows(Operation::DescribeConfigs, Resource::group(group))
    }

    /// Returns whether the client may know the settings of a topic.
    pub(super) fn sees_settings(&self, topic: &str) -> bool {
        self.authorizer.allows(Operation::DescribeConfigs, Resource::topic(topic))
    }
}

impl Documented for HttpClient {}

impl<S: Sync> FromRequestParts<S> for HttpClient {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Infallible> {
        Ok(parts.extensions.remove().expect("the gate adds the client, unless the route needs nothing"))
    }
}

async fn pass(State((admin, need)): State<(Arc<Admin>, RequiredPermission)>, request: Request, next: Next) -> Response {
    if need == RequiredPermission::Nothing {
        return next.run(request).await;
    }
    let (mut parts, body) = request.into_parts();
    let client = match admit(&admin, need, &parts).await {
        Ok(Some(client)) => client,
        Ok(None) => {
            let why = match origin(&parts).port {
                Port::Admin => {
                    "send a user name and password with HTTP Basic, or log in to the console; `ouzel profile export` \
                     prints the admin user's initial password"
                }
                Port::Http => "send a user name and password with HTTP Basic, a bearer token, or a client certificate",
            };
            return unauthorized(&parts.headers, "this broker requires authentication", why);
        }
        Err(refusal) => return refusal.into_response(),
    };
    if let Err(refusal) = authorize(&client.authorizer, need, &mut parts).await {
        return refusal.into_response();
    }
    parts.extensions.insert(client);
    next.run(Request::from_parts(parts, body)).await
}

fn origin(parts: &Parts) -> Origin {
    *parts.extensions.get().expect("the server adds the origin to each request")
}

/// Returns the client with the ACLs that apply to this request; `None` if it must authenticate first.
async fn admit(admin: &Admin, need: RequiredPermission, parts: &Parts) -> Result<Option<HttpClient>, HttpError> {
    let security = admin.broker.security();
    let Origin { address, has_tls, port } = origin(parts);
    let identity = parts.extensions.get::<Identity>().cloned();
    let is_stranger = || identity.is_none() && security.mode() == SecurityMode::Enforcing;
    if security.mode() != SecurityMode::Open {
        if security.access().is_none() {
            return Err(HttpError::unavailable("the broker is starting", "it has not loaded its users and ACLs yet"));
        }
        if !parts.method.is_safe() && need != RequiredPermission::Session && !is_stranger() {
            catch_up(admin, port).await?;
        }
    }
    if is_stranger() {
        return Ok(None);
    }
    let user_agent = user_agent(&parts.headers).to_owned();
    let access = security.access().unwrap_or_default();
    let authorizer = Authorizer::new(security, access, address, identity, user_agent.clone());
    let is_listed = security.mode() == SecurityMode::Permissive
        && !matches!(need, RequiredPermission::Session | RequiredPermission::Status | RequiredPermission::Grant);
    if is_listed && authorizer.identity().is_none() {
        authorizer.note_violation(if has_tls { MissingSecurity::Login } else { MissingSecurity::Tls });
    }
    Ok((!authorizer.is_revoked()).then_some(HttpClient { address, authorizer, user_agent }))
}

/// Waits for the newest users and ACLs, so that a node which is cut off makes no change for a deleted user.
pub(super) async fn catch_up(admin: &Admin, port: Port) -> Result<(), HttpError> {
    let has_caught_up = match port {
        Port::Admin => call_catch_up(admin).await,
        Port::Http => share_catch_up(admin).await,
    };
    if has_caught_up {
        return Ok(());
    }
    let why = "this node cannot confirm its users and ACLs with a majority of the nodes; start the nodes that are down";
    Err(HttpError::unavailable("nothing was changed", why))
}

/// Waits for the cluster's latest metadata, in one call for all concurrent requests. Returns whether it has arrived.
/// It retries for a while, because a call also fails when its connection to the metadata leader closes, which is normal
/// during a failover or a token rotation.
pub(super) async fn share_catch_up(admin: &Admin) -> bool {
    let deadline = Instant::now() + Duration::from_millis(HTTP_CATCH_UP_RETRY_MS_MAX);
    while !admin.last_catch_up.after(Instant::now(), call_catch_up(admin)).await {
        if Instant::now() >= deadline {
            return false;
        }
        tokio::time::sleep(Duration::from_millis(HTTP_CATCH_UP_PAUSE_MS)).await;
    }
    true
}

async fn call_catch_up(admin: &Admin) -> bool {
    admin.calls().one_slow(ShardIndex(0), ShardHandle::catch_up).await == Ok(true)
}

async fn authorize(authorizer: &Authorizer, need: RequiredPermission, parts: &mut Parts) -> Result<(), HttpError> {
    let (operation, kind) = match need {
        RequiredPermission::Nothing
        | RequiredPermission::Session
        | RequiredPermission::Filtered
        | RequiredPermission::InBody => return Ok(()),
        RequiredPermission::Status if authorizer.allows(Operation::Describe, Resource::CLUSTER) => return Ok(()),
        RequiredPermission::Status => return Ok(authorizer.check(Operation::Describe, Resource::CLUSTER)?),
        RequiredPermission::Grant => return Ok(authorizer.check_grant()?),
        RequiredPermission::Cluster(operation) => return Ok(authorizer.check(operation, Resource::CLUSTER)?),
        RequiredPermission::Topic(operation) => (operation, ResourceType::Topic),
        RequiredPermission::Group(operation) => (operation, ResourceType::Group),
    };
    let PathParams(names) = PathParams::<HashMap<String, String>>::from_request_parts(parts, &()).await?;
    let name = names.get(&kind.to_string()).expect("the path of the route names its resource");
    Ok(authorizer.check(operation, Resource(kind, name))?)
}
