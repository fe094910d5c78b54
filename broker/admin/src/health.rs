//! `/health` and `/ready`.
//!
//! A broker is healthy if every shard responds within a second to a probe that uses the same queue and memory as a
//! client request. A supervisor may restart it otherwise. It is ready once it has recovered, opened its listeners and
//! caught up with its cluster, and as long as every shard is running. A load balancer may then send it clients, and a
//! rolling restart may continue.
//!
//! A shard can still serve reads when its disk is full or its log is poisoned, so the broker stays healthy and ready,
//! and `/health` shows the shard's state. Catching up needs a majority, so a supervisor that starts nodes one at a time
//! should use `/ready?local`.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use axum::extract::State;
use axum::http::{StatusCode, Uri};
use ouzel_admin_api as api;
use ouzel_broker::admin::{BrokerHandle, NoResponse, Phase, ShardHandle};

use super::Admin;
use super::responses::Json;

/// Returns 200 if every shard responds, else 503. Lists the state of each shard.
pub(super) async fn health(State(admin): State<Arc<Admin>>) -> (StatusCode, Json<api::Liveness>) {
    let responses = admin.calls().all(ShardHandle::probe).await;
    let responses: Vec<_> = responses.into_iter().map(|probed| probed?.ok_or(NoResponse::Late)).collect();
    let is_healthy = responses.iter().all(Result::is_ok);
    let shards = (0..)
        .zip(&responses)
        .map(|(shard, response): (u16, _)| match response {
            // The error of a write may have the name of a topic.
            Ok(response) if response.state == "poisoned" && admin.logins.is_enforcing() => {
                api::ShardProbe { shard, state: response.state.into(), reason: "see /api/v1/shards".to_owned() }
            }
            Ok(response) => api::ShardProbe { shard, state: response.state.into(), reason: response.reason.clone() },
            Err(why) => api::ShardProbe { shard, state: api::ShardState::Silent, reason: why.to_string() },
        })
        .collect();
    let status = if is_healthy { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    (status, Json(api::Liveness { healthy: is_healthy, phase: node_phase(admin.broker.phase()), shards }))
}

/// Converts the broker's phase to the API's.
pub(super) fn node_phase(phase: Phase) -> api::NodePhase {
    match phase {
        Phase::Starting => api::NodePhase::Starting,
        Phase::Serving => api::NodePhase::Serving,
        Phase::Stopping => api::NodePhase::Stopping,
    }
}

/// Returns 200 if the broker is ready, else 503 with the reason.
pub(super) async fn ready(State(admin): State<Arc<Admin>>, uri: Uri) -> (StatusCode, Json<api::Readiness>) {
    let is_local = uri.query().is_some_and(|query| query.split('&').any(|part| part == "local"));
    let why = if is_local { not_serving(&admin.broker) } else { unready(&admin).await };
    let status = if why.is_none() { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    let error = why.map(|why| api::ErrorBody { what: "the broker is not ready".to_owned(), why, blockers: Vec::new() });
    (status, Json(api::Readiness { ready: error.is_none(), error }))
}

/// Returns the reason why the broker is not ready; `None` if it is. A node that has caught up stays ready when other
/// nodes fail: otherwise the loss of a majority would take all nodes from their clients at once.
pub(super) async fn unready(admin: &Admin) -> Option<String> {
    let not_serving = not_serving(&admin.broker);
    if not_serving.is_some() || admin.has_caught_up.load(Ordering::Relaxed) {
        return not_serving;
    }
    let backlogs = admin.calls().all(ShardHandle::backlog).await;
    let backlog = backlogs.into_iter().find_map(|backlog| backlog.unwrap_or_else(|why| Some(why.to_string())));
    admin.has_caught_up.fetch_or(backlog.is_none(), Ordering::Relaxed);
    backlog.map(|backlog| format!("the node has not caught up with its cluster: {backlog}"))
}

/// Returns the reason why the broker does not serve clients; `None` if it does.
fn not_serving(broker: &BrokerHandle) -> Option<String> {
    let gone = broker.shards().iter().position(|shard| !shard.is_running());
    match (broker.phase(), gone) {
        (Phase::Starting, _) => Some("the broker is recovering or waiting for other nodes; see its log".to_owned()),
        (Phase::Stopping, _) => Some("the broker is stopping".to_owned()),
        (Phase::Serving, Some(shard)) => Some(format!("shard {shard} is not running")),
        (Phase::Serving, None) => None,
    }
}
