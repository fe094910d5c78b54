//! The routes of the admin server, each with the permission that it needs (`gate.rs`) and with its checks against other
//! sites (`guard.rs`).

use std::sync::Arc;

use axum::Router;
use axum::http::{HeaderValue, Method, StatusCode, Uri, header};
use axum::middleware::{from_fn, from_fn_with_state, map_response};
use axum::response::Response;
use ouzel_protocol::access::Operation::{Alter, AlterConfigs, Delete, Describe, DescribeConfigs, Read, Write};
use ouzel_schemas::api::ADMIN_PREFIX;
use serde_json::Value;

use super::gate::RequiredPermission::{Cluster, Filtered, Grant, Group, InBody, Nothing, Session, Status, Topic};
use super::gate::{Routes, require_login};
use super::responses::{HttpError, Json};
use super::{
    Admin, access, api_thread, backups, bucket, changes, cluster, configuration, connections, console, counters,
    group_settings, group_summaries, groups, guard, health, history, lag_history, log_level, maintenance, metrics,
    mirrors, moves, openapi, quotas, records, redrive, registry, security, session, topic_history, topics, traffic,
    transactions, usage, verifications,
};

const GET: Method = Method::GET;
const POST: Method = Method::POST;
const PATCH: Method = Method::PATCH;
const DELETE: Method = Method::DELETE;

/// The paths that supervisors request.
pub(super) const PROBES: [&str; 2] = [HEALTH, READY];
const HEALTH: &str = "/health";
const READY: &str = "/ready";
const API: &str = "/api/v1";

/// Returns the router for all parts of the server.
pub(super) fn router(admin: Arc<Admin>) -> Router {
    let api = api().finish(&admin).route_layer(from_fn_with_state(admin.api_runtime.clone(), api_thread::run));
    // These are not route layers, because the registry has its own fallbacks.
    let registry: Router = require_login(registry::api::router(), &admin)
        .layer(from_fn_with_state(admin.api_runtime.clone(), api_thread::run))
        .layer(from_fn_with_state(Arc::clone(&admin), guard::own_pages))
        .with_state(Arc::clone(&admin));
    Router::new()
        .merge(watched().finish(&admin).route_layer(from_fn(guard::no_other_site)))
        .merge(console::pages(Routes::default()).finish(&admin))
        .nest(API, api.route_layer(from_fn_with_state(Arc::clone(&admin), guard::own_pages)))
        .nest_service(ADMIN_PREFIX, registry)
        .fallback(unknown)
        .method_not_allowed_fallback(not_allowed)
        .layer(from_fn_with_state(Arc::clone(&admin), guard::intended_recipient))
        .layer(map_response(as_it_says))
        .with_state(admin)
}

/// Returns whether a path on the admin port belongs to the schema registry.
pub(super) fn is_of_registry(path: &str) -> bool {
    path.strip_prefix(ADMIN_PREFIX).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

fn watched() -> Routes {
    Routes::default()
        .add(GET, "/metrics", Cluster(Describe), metrics::respond)
        .add(GET, HEALTH, Nothing, health::health)
        .add(GET, READY, Nothing, health::ready)
}

fn api() -> Routes {
    Routes::default()
        .add(GET, "/cluster", Cluster(Describe), cluster::cluster)
        .add(GET, "/cluster/groups", Filtered, group_summaries::all)
        .add(GET, "/cluster/topics", Filtered, traffic::topics)
        .add(GET, "/cluster/clients", Cluster(Describe), traffic::clients)
        .add(GET, "/cluster/history", Cluster(Describe), history::list)
        .add(GET, "/cluster/moves", Cluster(Describe), moves::list)
        .add(GET, "/cluster/usage", Cluster(Describe), usage::list)
        .add(GET, "/cluster/usage/topics", Cluster(Describe), usage::topics)
        .add(POST, "/cluster/balance", Cluster(Alter), moves::balance)
        .add(POST, "/cluster/rescue", Cluster(Alter), moves::unclean_election)
        .add(POST, "/cluster/upgrade", Cluster(Alter), moves::upgrade)
        .add(POST, "/cluster/nodes/{node}/departure", Cluster(Alter), moves::depart)
        .add(GET, "/cluster/nodes/{node}/maintenance", Cluster(Describe), maintenance::describe)
        .add(POST, "/cluster/nodes/{node}/maintenance", Cluster(Alter), maintenance::change)
        .add(GET, "/counters", Cluster(Describe), counters::describe)
        .add(GET, "/shards", Cluster(Describe), cluster::shards)
        .add(GET, "/topics", Filtered, topics::list)
        .add(POST, "/topics", InBody, changes::create)
        .add(GET, "/topics/{topic}", Topic(Describe), topics::describe)
        .add(PATCH, "/topics/{topic}", InBody, changes::alter)
        .add(DELETE, "/topics/{topic}", Topic(Delete), changes::delete)
        .add(GET, "/topics/{topic}/settings", Topic(DescribeConfigs), topics::settings)
        .add(GET, "/topics/{topic}/groups", Topic(Describe), group_summaries::of_topic)
        .add(GET, "/topics/{topic}/history", Topic(Describe), topic_history::of_topic)
        .add(POST, "/topics/{topic}/records", Topic(Write), changes::produce)
        .add(DELETE, "/topics/{topic}/records", Topic(Delete), changes::empty)
        .add(GET, "/topics/{topic}/partitions/{partition}/records", Topic(Read), records::list)
        .add(GET, "/mirrors", Filtered, mirrors::list)
        .add(GET, "/groups/{group}", Group(Describe), groups::describe)
        .add(GET, "/groups/{group}/history", Group(Describe), lag_history::of_group)
        .add(GET, "/groups/{group}/settings", Group(DescribeConfigs), group_settings::list)
        .add(PATCH, "/groups/{group}", Group(AlterConfigs), group_settings::change)
        .add(DELETE, "/groups/{group}", Group(Delete), changes::delete_group)
        .add(POST, "/groups/{group}/reset", Group(Read), changes::reset_group)
        .add(POST, "/groups/{group}/redrive", Group(DescribeConfigs), redrive::run)
        .add(GET, "/transactions", Filtered, transactions::list)
        .add(POST, "/transactions/{id}/abort", Cluster(Alter), transactions::abort)
        .add(POST, "/verifications", Cluster(Alter), verifications::begin)
        .add(GET, "/verifications/{id}", Cluster(Alter), verifications::report)
        .add(GET, "/bucket", Cluster(Describe), bucket::describe)
        .add(GET, "/backups", Cluster(Describe), backups::list)
        .add(POST, "/backups", Cluster(Alter), backups::begin)
        .add(GET, "/backups/{id}", Cluster(Alter), backups::report)
        .add(GET, "/connections", Cluster(Describe), connections::list)
        .add(GET, "/configuration", Cluster(DescribeConfigs), configuration::list)
        .add(PATCH, "/configuration", Cluster(AlterConfigs), configuration::change)
        .add(GET, "/quotas", Cluster(DescribeConfigs), quotas::list)
        .add(POST, "/quotas", Cluster(AlterConfigs), quotas::set)
        .add(GET, "/log", Cluster(Describe), log_level::describe)
        .add(POST, "/log", Cluster(AlterConfigs), log_level::change)
        .add(GET, "/security", Status, security::status)
        .add(POST, "/security/enforce", Grant, security::enforce)
        .add(POST, "/security/test-ca", Grant, security::test_ca)
        .add(GET, "/users", Cluster(Describe), access::users)
        .add(POST, "/users", Grant, access::create_user)
        .add(PATCH, "/users/{user}", Grant, access::set_password)
        .add(DELETE, "/users/{user}", Grant, access::delete_user)
        .add(GET, "/acls", Cluster(Describe), access::acls)
        .add(POST, "/acls", Grant, access::create_acls)
        .add(DELETE, "/acls", Grant, access::delete_acls)
        .add(GET, "/session", Session, session::describe)
        .add(GET, "/session/topics/{topic}", Session, session::of_topic)
        .add(GET, "/session/groups/{group}", Session, session::of_group)
        .add(POST, "/session", Session, session::begin)
        .add(DELETE, "/session", Nothing, session::end)
        .add(GET, "/openapi.json", Filtered, async || Json(document()))
}

fn document() -> Value {
    openapi::document(&[("", watched().endpoints()), (API, api().endpoints())])
}

/// Forbids browsers to guess a content type other than the one in the response.
async fn as_it_says(mut response: Response) -> Response {
    response.headers_mut().insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    response
}

async fn unknown(uri: Uri) -> HttpError {
    HttpError::not_found(
        format!("nothing is served at {}", uri.path()),
        "valid paths are the console at /, /metrics, /health, /ready and, under /api/v1, cluster, shards, topics, \
         cluster/groups, cluster/history, transactions, connections, configuration, quotas, log, security, users and \
         acls",
    )
}

async fn not_allowed(method: Method, uri: Uri) -> HttpError {
    HttpError::of(
        StatusCode::METHOD_NOT_ALLOWED,
        format!("{method} is not allowed at {}", uri.path()),
        "the `Allow` header lists the methods that this path supports",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_openapi_document_covers_every_route_and_its_references_resolve() {
        let document = document();
        for (prefix, routes) in [("", watched()), (API, api())] {
            for openapi::Endpoint { method, path, .. } in routes.endpoints() {
                let responses =
                    &document["paths"][format!("{prefix}{path}")][method.as_str().to_lowercase()]["responses"];
                let has_json = ["200", "201"].iter().any(|status| responses[status]["content"].is_object());
                assert!(has_json || path == "/metrics", "{method} {path}: {responses}");
            }
        }

        let text = document.to_string();
        let references: Vec<_> = text.split("\"$ref\":\"#").skip(1).filter_map(|rest| rest.split('"').next()).collect();
        assert!(references.contains(&"/components/schemas/NewTopic"), "{references:?}");
        for reference in references {
            assert!(document.pointer(reference).is_some(), "{reference}");
        }
    }
}
