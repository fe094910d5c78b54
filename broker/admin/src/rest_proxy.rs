//! Produces records for HTTP clients. It has the produce call of Confluent's REST Proxy v2, the two calls with which
//! its clients look at topics, and a plain POST for webhooks.
//!
//! Many senders only look at the status, so unlike REST Proxy we never respond with 200 if a record has failed.

pub(super) mod fuzzing;
mod records;
mod webhook;

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::Router;
use axum::extract::State;
use axum::http::{HeaderMap, Method, StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};
use axum::routing::{any, get, post};
use bytes::Bytes;
use ouzel_broker_core::access::Resource;
use ouzel_client::{ClientError, RecordMetadata};
use ouzel_protocol::access::Operation;
use ouzel_protocol::{ErrorCode, Offset, PartitionIndex};
use serde::Serialize;

use super::gate::HttpClient;
use super::limits::HTTP_UNCOUNTED_BYTES_MAX;
use super::producer::{self, Produced};
use super::responses::{HttpError, PathParams};
use super::server::Turn;
use super::{Admin, topics};

/// The content type of all responses.
pub(super) const CONTENT_TYPE: &str = "application/vnd.kafka.v2+json";

/// REST Proxy's codes for a record that has failed.
const REJECTED: u32 = 50002;
const RETRIABLE: u32 = 50003;

type HttpResult = Result<Response, HttpError>;

/// The response to a produce request. If a record has failed, it is also a valid error response.
#[derive(Debug, Serialize)]
struct ProduceResponse {
    #[serde(skip_serializing_if = "Option::is_none")]
    error_code: Option<u16>,
    #[serde(skip_serializing_if = "Option::is_none")]
    message: Option<String>,
    offsets: Vec<RecordResult>,
    /// Always null, because we don't encode records with schemas.
    key_schema_id: (),
    value_schema_id: (),
}

#[derive(Debug, Serialize)]
struct RecordResult {
    partition: Option<u32>,
    offset: Option<u64>,
    error_code: Option<u32>,
    error: Option<&'static str>,
}

#[derive(Debug, Serialize)]
struct TopicResponse<'a, Configs> {
    name: &'a str,
    configs: Configs,
    partitions: Vec<PartitionRow>,
}

#[derive(Debug, Serialize)]
struct PartitionRow {
    partition: u32,
    /// The id of the leader, or -1 if there is none.
    leader: i64,
    replicas: Vec<ReplicaRow>,
}

#[derive(Debug, Serialize)]
struct ReplicaRow {
    broker: i64,
    leader: bool,
    in_sync: bool,
}

/// Returns whether a path belongs to this API rather than to the registry.
pub(super) fn has_path(path: &str) -> bool {
    path.starts_with("/topic")
}

/// Returns the routes. The handlers need the [`HttpClient`] that the gate adds, and check its permissions themselves.
pub(super) fn router() -> Router<Arc<Admin>> {
    let routes = [
        ("/topics", get(list_topics)),
        ("/topics/{topic}", get(describe_topic).post(produce_to_topic)),
        ("/topics/{topic}/partitions/{partition}", post(produce_to_partition)),
        ("/topics/{topic}/record", post(produce_body)),
    ];

    let mut router = Router::new();
    for (path, route) in routes {
        router = router.route(&format!("{path}/"), route.clone()).route(path, route);
    }
    let not_found = any(async |method: Method| wrong_call(StatusCode::NOT_FOUND, &method));
    router
        .route("/topics/{topic}/{*rest}", not_found.clone())
        .route("/topic/{*rest}", not_found)
        .method_not_allowed_fallback(async |method: Method| wrong_call(StatusCode::METHOD_NOT_ALLOWED, &method))
}

async fn list_topics(State(admin): State<Arc<Admin>>, client: HttpClient) -> HttpResult {
    let image = producer::with_view(&admin, |view| Ok(Arc::clone(&view.image))).await?;
    let _turn = slow_turn(&admin, &client).await;
    let visible = image.topics().filter(|topic| !topic.is_restoring() && client.authorizer.sees_topic(&topic.name));
    let mut names = Vec::from_iter(visible.map(|topic| &topic.name));
    names.sort_unstable();
    Ok(respond(StatusCode::OK, &names))
}

async fn describe_topic(
    State(admin): State<Arc<Admin>>,
    client: HttpClient,
    PathParams(name): PathParams<String>,
) -> HttpResult {
    client.authorizer.check(Operation::Describe, Resource::topic(&name))?;
    let (view, topic) = producer::with_view(&admin, |view| {
        let topic = view.image.topic_named(&name).ok_or_else(|| HttpError::no_topic(&name).with_code(40401))?;
        Ok((Arc::clone(view), Arc::clone(topic)))
    })
    .await?;

    let _turn = slow_turn(&admin, &client).await;
    let partitions = topic.indexed().map(|(index, partition)| {
        let leader = view.resolve(partition).leader;
        let in_sync = Vec::from_iter(view.leaders.in_sync(&view.image, partition));
        let replicas = view.image.replicas(partition).iter().map(|node| ReplicaRow {
            broker: i64::from(node.0),
            leader: Some(*node) == leader,
            in_sync: in_sync.contains(node),
        });
        let leader = leader.map_or(-1, |node| i64::from(node.0));
        PartitionRow { partition: index.0, leader, replicas: replicas.collect() }
    });
    let configs = if client.sees_settings(&name) { topics::configs(&view.image, &topic) } else { BTreeMap::new() };
    Ok(respond(StatusCode::OK, &TopicResponse { name: &name, configs, partitions: partitions.collect() }))
}

async fn produce_to_topic(
    State(admin): State<Arc<Admin>>,
    client: HttpClient,
    PathParams(topic): PathParams<String>,
    headers: HeaderMap,
    body: Bytes,
) -> HttpResult {
    produce_records(&admin, &client, &topic, None, &headers, body).await
}

async fn produce_to_partition(
    State(admin): State<Arc<Admin>>,
    client: HttpClient,
    PathParams((topic, partition)): PathParams<(String, u32)>,
    headers: HeaderMap,
    body: Bytes,
) -> HttpResult {
    produce_records(&admin, &client, &topic, Some(PartitionIndex(partition)), &headers, body).await
}

async fn produce_body(
    State(admin): State<Arc<Admin>>,
    client: HttpClient,
    PathParams(topic): PathParams<String>,
    uri: Uri,
    headers: HeaderMap,
    body: Bytes,
) -> HttpResult {
    let parse = || Ok(vec![webhook::record(uri.query().unwrap_or_default(), &headers, body)?]);
    producer::produce(&admin, &client, &topic, parse).await.map(report)
}

async fn produce_records(
    admin: &Arc<Admin>,
    client: &HttpClient,
    topic: &str,
    partition: Option<PartitionIndex>,
    headers: &HeaderMap,
    body: Bytes,
) -> HttpResult {
    let turn = if body.len() > HTTP_UNCOUNTED_BYTES_MAX { Some(slow_turn(admin, client).await) } else { None };
    let parse = move || {
        let _turn = turn;
        let mut records = records::parse(headers, body)?;
        for record in &mut records {
            record.partition = partition.or(record.partition);
        }
        Ok(records)
    };
    producer::produce(admin, client, topic, parse).await.map(report)
}

/// Waits for the turn to do work whose size the client chooses. All requests share one thread, so users take turns at
/// such work, and the other requests get to run in between.
async fn slow_turn(admin: &Admin, client: &HttpClient) -> Turn {
    let turn = admin.producer.slow_turn.acquire(client.authorizer.holder().clone()).await;
    tokio::task::yield_now().await;
    turn
}

/// Returns the response for records that were sent.
fn report(Produced { results, reservation }: Produced) -> Response {
    let errors = || results.iter().filter_map(|result| result.as_ref().err());
    // The sender should retry unless every failure is permanent.
    let worst = errors().find(|error| is_undecided(error)).or_else(|| errors().next());
    let status = worst.map_or(StatusCode::OK, status_of);
    let message = worst.map(|error| {
        let fate = if is_undecided(error) { "may or may not have been stored" } else { "were rejected" };
        format!("{} of {} records {fate}: {error}", errors().count(), results.len())
    });
    let body = ProduceResponse {
        error_code: worst.map(|_| status.as_u16()),
        message,
        offsets: results.iter().map(RecordResult::of).collect(),
        key_schema_id: (),
        value_schema_id: (),
    };

    // The server must not replace this response with status 429, so it brings its own memory.
    let mut response = respond(status, &body);
    response.extensions_mut().insert(Arc::new(reservation));
    response
}

impl RecordResult {
    fn of(result: &Result<RecordMetadata, ClientError>) -> Self {
        let (error_code, error) = match result {
            Ok(stored) => {
                let offset = (stored.offset < Offset::MAX).then_some(stored.offset.0);
                return Self { partition: Some(stored.partition.0), offset, error_code: None, error: None };
            }
            Err(error) if is_undecided(error) => (RETRIABLE, "the record may or may not have been stored"),
            Err(_) => (REJECTED, "the record was rejected"),
        };
        Self { partition: None, offset: None, error_code: Some(error_code), error: Some(error) }
    }
}

/// Returns whether a failed record may be in the log all the same.
fn is_undecided(error: &ClientError) -> bool {
    status_of(error).is_server_error()
}

fn status_of(error: &ClientError) -> StatusCode {
    match error.code() {
        Some(ErrorCode::MessageTooLarge) => StatusCode::PAYLOAD_TOO_LARGE,
        Some(ErrorCode::UnknownTopicOrPartition) => StatusCode::NOT_FOUND,
        Some(
            ErrorCode::InvalidRecord | ErrorCode::InvalidTopic | ErrorCode::MissingKey | ErrorCode::PolicyViolation,
        ) => StatusCode::BAD_REQUEST,
        _ => StatusCode::SERVICE_UNAVAILABLE,
    }
}

fn wrong_call(status: StatusCode, method: &Method) -> HttpError {
    let why = "use POST /topics/TOPIC/record to store a body as one record, or POST /topics/TOPIC for several records";
    HttpError::of(status, format!("there is no {method} call at this path"), why)
}

fn respond(status: StatusCode, body: &impl Serialize) -> Response {
    let mut text = serde_json::to_vec(body).expect("all keys are strings");
    text.push(b'\n');
    (status, [(header::CONTENT_TYPE, CONTENT_TYPE)], text).into_response()
}
