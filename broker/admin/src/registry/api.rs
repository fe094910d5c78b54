//! Confluent's HTTP API, which both the `http` listener and the admin port serve. This file has the routes and what
//! their handlers share. `docs/reference/schema-registry.md` describes the paths.

mod ids;
mod settings;
mod subjects;

use std::sync::Arc;

use axum::Router;
use axum::body::Bytes;
use axum::extract::{FromRequest, FromRequestParts, Path, Request};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderValue, header};
use axum::middleware::{Next, from_fn};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use ouzel_broker_core::access::Resource;
use ouzel_protocol::access::Operation;
use ouzel_schemas::SchemaType;
use ouzel_schemas::api::{CONTENT_TYPE, SchemaResponse};
use ouzel_schemas::registry::{Deleted, Registered, Schema, State};
use percent_encoding::percent_decode_str;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use strum::VariantArray;

use super::error::ApiError;
use super::{Registry, holder};
use crate::Admin;
use crate::gate::HttpClient;
use crate::limits::ADMIN_LIST_BYTES_MAX;

const PLAIN_JSON: &str = "application/json";
/// The content types that a body may have. A page of another site cannot send these without asking first.
const JSON_TYPES: [&str; 4] =
    [CONTENT_TYPE, "application/vnd.schemaregistry+json", PLAIN_JSON, "application/octet-stream"];
/// The most JSON values in a body. The schema itself is one string, and each other value takes memory when parsed.
const BODY_VALUE_COUNT_MAX: usize = 4096;

type ApiResult<T> = Result<Json<T>, ApiError>;

/// Returns the routes. The handlers need the [`HttpClient`] that the gate adds, and check its permissions themselves.
pub(crate) fn router() -> Router<Arc<Admin>> {
    let config = || get(settings::config).put(settings::set_config).delete(settings::reset_config);
    let mode = || get(settings::mode).put(settings::set_mode).delete(settings::reset_mode);
    let routes = [
        ("/schemas", get(ids::list)),
        ("/schemas/types", get(async || Json(SchemaType::VARIANTS))),
        ("/schemas/ids/{id}", get(ids::schema)),
        ("/schemas/ids/{id}/schema", get(ids::text)),
        ("/schemas/ids/{id}/subjects", get(ids::subjects)),
        ("/schemas/ids/{id}/versions", get(ids::versions)),
        ("/subjects", get(subjects::list)),
        ("/subjects/{subject}", post(subjects::look_up).delete(subjects::delete)),
        ("/subjects/{subject}/versions", get(subjects::versions).post(subjects::register)),
        ("/subjects/{subject}/versions/{version}", get(subjects::version).delete(subjects::delete_version)),
        ("/subjects/{subject}/versions/{version}/schema", get(subjects::text)),
        ("/subjects/{subject}/versions/{version}/referencedby", get(subjects::referrers)),
        ("/compatibility/subjects/{subject}/versions", post(subjects::check)),
        ("/compatibility/subjects/{subject}/versions/{version}", post(subjects::check)),
        ("/config", config()),
        ("/config/{subject}", config()),
        ("/mode", mode()),
        ("/mode/{subject}", mode()),
    ];

    let mut router = Router::new().route("/", get(async || Json(json!({}))));
    for (path, route) in routes {
        // Some clients end their paths with a slash.
        router = router.route(&format!("{path}/"), route.clone()).route(path, route);
    }
    router
        .fallback(async || not_found())
        .method_not_allowed_fallback(async || ApiError::new(405, "HTTP 405 Method Not Allowed"))
        .layer(from_fn(as_accepted))
}

/// Labels the response as plain JSON for a client that only accepts that.
async fn as_accepted(request: Request, next: Next) -> Response {
    let accepted = request.headers().get(header::ACCEPT).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let wants_plain_json = accepted.contains(PLAIN_JSON) && !accepted.contains(CONTENT_TYPE);

    let mut response = next.run(request).await;
    if wants_plain_json && response.headers().get(header::CONTENT_TYPE).is_some_and(|sent| sent == CONTENT_TYPE) {
        response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(PLAIN_JSON));
    }
    response
}

/// The query parameters of all paths. Unknown ones are ignored, because newer clients send some that are optional.
#[derive(Default)]
struct Query {
    deleted: bool,
    deleted_only: bool,
    default_to_global: bool,
    force: bool,
    latest_only: bool,
    normalize: bool,
    permanent: bool,
    verbose: bool,
    /// Set for `format=serialized`, which asks for Protobuf as a descriptor.
    is_serialized: bool,
    subject_prefix: String,
    offset: usize,
    limit: Option<usize>,
}

impl Query {
    fn deleted(&self) -> Deleted {
        if self.deleted || self.deleted_only { Deleted::Included } else { Deleted::Hidden }
    }

    /// Returns the form of a schema that the client has asked for.
    fn text_of<'a>(&self, schema: &'a Schema) -> &'a str {
        schema.descriptor.as_deref().filter(|_| self.is_serialized).unwrap_or(&schema.text)
    }

    fn schema_response(&self, schema: &Schema) -> SchemaResponse {
        SchemaResponse {
            subject: None,
            version: None,
            id: None,
            schema_type: schema.schema_type,
            references: schema.references.clone(),
            schema: self.text_of(schema).to_owned(),
            deleted: false,
            metadata: Value::Null,
            rule_set: Value::Null,
        }
    }

    fn version_response(&self, registered: &Registered) -> SchemaResponse {
        SchemaResponse {
            subject: Some(registered.subject.to_string()),
            version: Some(registered.version),
            id: Some(registered.id),
            deleted: registered.is_deleted,
            ..self.schema_response(&registered.schema)
        }
    }

    /// Returns the requested page of a list. A list that is too long fails, because a client would not notice a cut.
    fn page(&self, rows: impl Iterator<Item = impl Serialize>) -> Result<Response, ApiError> {
        let mut body = vec![b'['];
        for row in rows.skip(self.offset).take(self.limit.unwrap_or(usize::MAX)) {
            if body.len() > ADMIN_LIST_BYTES_MAX {
                let mib = ADMIN_LIST_BYTES_MAX >> 20;
                return Err(ApiError::new(413, format!("The list is larger than {mib} MiB; use offset and limit")));
            }
            if body.len() > 1 {
                body.push(b',');
            }
            serde_json::to_writer(&mut body, &row).expect("all keys are strings");
        }
        body.push(b']');
        Ok(respond(CONTENT_TYPE, body))
    }
}

impl<S: Sync> FromRequestParts<S> for Query {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, ApiError> {
        let mut query = Self::default();
        for (name, value) in parts.uri.query().unwrap_or_default().split('&').filter_map(|pair| pair.split_once('=')) {
            let value = percent_decode_str(&value.replace('+', " ")).decode_utf8_lossy().into_owned();
            let is_true = value.eq_ignore_ascii_case("true");
            let number = || value.parse::<i64>().map_err(|_| ApiError::new(400, format!("{name} must be a number")));
            match name {
                "deleted" => query.deleted = is_true,
                "deletedOnly" => query.deleted_only = is_true,
                "defaultToGlobal" => query.default_to_global = is_true,
                "force" => query.force = is_true,
                "latestOnly" => query.latest_only = is_true,
                "normalize" => query.normalize = is_true,
                "permanent" => query.permanent = is_true,
                "verbose" => query.verbose = is_true,
                "format" => query.is_serialized = value == "serialized",
                // This prefix means all subjects of all contexts.
                "subjectPrefix" => query.subject_prefix = value.strip_prefix(":*:").unwrap_or(&value).to_owned(),
                "offset" => query.offset = number()?.try_into().unwrap_or(0),
                "limit" => query.limit = number()?.try_into().ok(),
                _ => {}
            }
        }
        Ok(query)
    }
}

/// The parameters in a path.
struct Params<T>(T);

impl<T: DeserializeOwned + Send, S: Send + Sync> FromRequestParts<S> for Params<T> {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, ApiError> {
        let params = Path::<T>::from_request_parts(parts, state).await;
        params.map(|Path(params)| Self(params)).map_err(|_| not_found())
    }
}

/// A JSON body, of a request or of a response.
struct Json<T>(T);

impl<T: DeserializeOwned, S: Send + Sync> FromRequest<S> for Json<T> {
    type Rejection = ApiError;

    async fn from_request(request: Request, _: &S) -> Result<Self, ApiError> {
        if !is_declared_as_json(request.headers()) {
            return Err(ApiError::new(
                415,
                format!("HTTP 415 Unsupported Media Type; send Content-Type: {CONTENT_TYPE}"),
            ));
        }

        // The server has already read the body, within its limit.
        let body = axum::body::to_bytes(request.into_body(), usize::MAX).await;
        let body = body.map_err(|error| ApiError::new(400, error))?;
        if value_count(&body) > BODY_VALUE_COUNT_MAX {
            return Err(ApiError::new(422, "The body has too many values; the schema must be a string"));
        }
        serde_json::from_slice(&body).map(Self).map_err(|error| {
            ApiError::new(if error.is_data() { 422 } else { 400 }, format!("The body is invalid: {error}"))
        })
    }
}

impl<T: Serialize> IntoResponse for Json<T> {
    fn into_response(self) -> Response {
        respond(CONTENT_TYPE, serde_json::to_vec(&self.0).expect("all keys are strings"))
    }
}

fn not_found() -> ApiError {
    ApiError::new(404, "HTTP 404 Not Found")
}

fn respond(content_type: &'static str, body: impl Into<Bytes>) -> Response {
    ([(header::CONTENT_TYPE, content_type), (header::CACHE_CONTROL, "no-store")], body.into()).into_response()
}

/// Responds with nothing but a schema's text.
fn respond_with_text(query: &Query, schema: &Schema) -> Response {
    let is_json = schema.schema_type != SchemaType::Protobuf;
    respond(if is_json { CONTENT_TYPE } else { "text/plain; charset=utf-8" }, query.text_of(schema).to_owned())
}

fn is_declared_as_json(headers: &HeaderMap) -> bool {
    let declared = headers.get(header::CONTENT_TYPE).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let declared = declared.split(';').next().unwrap_or_default().trim();
    JSON_TYPES.iter().any(|known| known.eq_ignore_ascii_case(declared))
}

/// Returns roughly how many values a JSON text has, without parsing it.
fn value_count(json: &[u8]) -> usize {
    let mut bytes = json.iter();
    let mut is_in_string = false;
    let mut count = 0;
    while let Some(byte) = bytes.next() {
        match byte {
            b'"' => is_in_string = !is_in_string,
            b'\\' => _ = bytes.next(),
            b',' | b'[' | b'{' if !is_in_string => count += 1,
            _ => {}
        }
    }
    count
}

/// Catches up and builds a response that may visit all subjects. Lookups get to run between any two of these.
async fn scan(
    registry: &Registry,
    client: &HttpClient,
    build: impl FnOnce(&State) -> Result<Response, ApiError>,
) -> Result<Response, ApiError> {
    registry.log.catch_up().await?;
    let _turn = registry.list_turn.acquire(holder(client)).await;
    tokio::task::yield_now().await;
    registry.log.read(build)
}

/// Returns the topic whose ACLs apply to a subject.
pub(crate) fn topic_of(subject: &str) -> &str {
    subject.strip_suffix("-value").or_else(|| subject.strip_suffix("-key")).unwrap_or(subject)
}

fn authorize(client: &HttpClient, operation: Operation, subject: &str) -> Result<(), ApiError> {
    Ok(client.authorizer.check(operation, Resource::topic(topic_of(subject)))?)
}

/// Returns whether a client may read a subject, and records nothing.
fn sees(client: &HttpClient, subject: &str) -> bool {
    client.authorizer.sees_topic(topic_of(subject))
}
