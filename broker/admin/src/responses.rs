//! Request bodies and responses of the JSON API. An error response says `what` failed and `why`, and this module picks
//! its status code.

use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Bytes;
use axum::extract::rejection::BytesRejection;
use axum::extract::{FromRequest, FromRequestParts, Path, Request};
use axum::http::request::Parts;
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use ouzel_admin_api::ErrorBody;
use ouzel_broker::admin::{Denial, NoResponse};
use ouzel_protocol::{ErrorCode, ShardIndex};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::limits::ADMIN_LIST_BYTES_MAX;

/// An error response: its status, `what` failed, and `why`.
#[derive(Debug)]
pub(super) struct HttpError {
    status: StatusCode,
    body: ErrorBody,
    /// The code in Confluent's APIs, if it is more specific than the status.
    code: Option<u32>,
    /// The value of `Retry-After`, which is only sent with status 429.
    retry_after_s: u64,
}

impl HttpError {
    /// Returns a 404 response: the request names something that does not exist.
    pub(super) fn not_found(what: impl Into<String>, why: impl Into<String>) -> Self {
        Self::of(StatusCode::NOT_FOUND, what, why)
    }

    /// Returns a 503 response: the broker cannot handle the request now.
    pub(super) fn unavailable(what: impl Into<String>, why: impl Into<String>) -> Self {
        Self::of(StatusCode::SERVICE_UNAVAILABLE, what, why)
    }

    /// Returns an error response with this status.
    pub(super) fn of(status: StatusCode, what: impl Into<String>, why: impl Into<String>) -> Self {
        let body = ErrorBody { what: what.into(), why: why.into(), blockers: Vec::new() };
        Self { status, body, code: None, retry_after_s: 1 }
    }

    /// Returns a 409 response that lists the blockers.
    pub(super) fn conflict(what: &str, blockers: Vec<String>) -> Self {
        let mut error = Self::of(StatusCode::CONFLICT, what, blockers.join("; "));
        error.body.blockers = blockers;
        error
    }

    /// Returns a response with the status that suits an error code.
    pub(super) fn of_code(error: ErrorCode, what: impl Into<String>, why: impl Into<String>) -> Self {
        let status = match error {
            ErrorCode::TopicAlreadyExists | ErrorCode::NonEmptyGroup => StatusCode::CONFLICT,
            ErrorCode::UnknownTopicOrPartition
            | ErrorCode::GroupIdNotFound
            | ErrorCode::TransactionalIdNotFound
            | ErrorCode::UnknownNode => StatusCode::NOT_FOUND,
            error if error.is_retriable() => StatusCode::SERVICE_UNAVAILABLE,
            ErrorCode::Unknown | ErrorCode::StorageError => StatusCode::SERVICE_UNAVAILABLE,
            _ => StatusCode::BAD_REQUEST,
        };
        Self::of(status, what, why)
    }

    /// Returns a 404 response for a topic.
    pub(super) fn no_topic(name: &str) -> Self {
        Self::not_found(format!("there is no topic {name}"), "it was deleted, or it never existed")
    }

    /// Returns a 503 response: the request needs `shard`, which did not respond.
    pub(super) fn by_shard(shard: ShardIndex, why: NoResponse) -> Self {
        Self::unavailable(format!("shard {shard} is not responding"), why.to_string())
    }

    /// Sets the code that the `http` listener sends.
    pub(super) fn with_code(self, code: u32) -> Self {
        Self { code: Some(code), ..self }
    }

    /// Sets the time after which the client should try again.
    pub(super) fn retry_after(self, pause: Duration) -> Self {
        Self { retry_after_s: pause.as_secs() + 1, ..self }
    }

    pub(super) fn code(&self) -> Option<u32> {
        self.code
    }

    pub(super) fn status(&self) -> StatusCode {
        self.status
    }

    /// Returns `what` and `why` as one text.
    pub(super) fn message(&self) -> String {
        format!("{}: {}", self.body.what, self.body.why)
    }
}

impl From<NoResponse> for HttpError {
    fn from(why: NoResponse) -> Self {
        Self::unavailable("no shard is responding", why.to_string())
    }
}

impl From<Denial> for HttpError {
    fn from(denial: Denial) -> Self {
        Self::of(StatusCode::FORBIDDEN, "not authorized", denial.message)
    }
}

impl IntoResponse for HttpError {
    fn into_response(self) -> Response {
        let mut response = (self.status, Json(&self.body)).into_response();
        if self.status == StatusCode::TOO_MANY_REQUESTS {
            response.headers_mut().insert(header::RETRY_AFTER, HeaderValue::from(self.retry_after_s));
        }
        // The `http` listener sends errors in another form (`applications.rs`).
        response.extensions_mut().insert(Arc::new(self));
        response
    }
}

/// Explains why a read failed, in the same words whether this node or the leader tried it.
pub(super) fn read_failure(error: ErrorCode) -> String {
    let cause = match error {
        // The code's own text describes a batch that a producer sent.
        ErrorCode::CorruptMessage => "the records are damaged on the broker's disk",
        _ if error.is_storage_error() => error.message(),
        _ => return error.to_string(),
    };
    format!("{cause}; see the cluster status for details")
}

/// The parameters in a request's path. If they cannot be parsed, the client gets an [`HttpError`], as for any other
/// error.
#[derive(Debug)]
pub(super) struct PathParams<T>(pub(super) T);

impl<T: DeserializeOwned + Send, S: Send + Sync> FromRequestParts<S> for PathParams<T> {
    type Rejection = HttpError;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, HttpError> {
        let named = Path::<T>::from_request_parts(parts, state).await;
        named.map(|Path(named)| Self(named)).map_err(|rejection| {
            HttpError::of(rejection.status(), format!("{} is invalid", parts.uri.path()), rejection.body_text())
        })
    }
}

/// The body of a request. The handler parses it, so that an error names the purpose of the request.
pub(super) struct JsonBody<T>(Bytes, PhantomData<T>);

impl<T: DeserializeOwned> JsonBody<T> {
    pub(super) fn parse(&self, purpose: &str) -> Result<T, HttpError> {
        serde_json::from_slice(&self.0).map_err(|error| {
            HttpError::of(StatusCode::BAD_REQUEST, format!("the request to {purpose} is invalid"), error.to_string())
        })
    }
}

impl<T, S: Send + Sync> FromRequest<S> for JsonBody<T> {
    type Rejection = BytesRejection;

    async fn from_request(request: Request, state: &S) -> Result<Self, BytesRejection> {
        Ok(Self(Bytes::from_request(request, state).await?, PhantomData))
    }
}

/// The result of a handler of the JSON API.
pub(super) type HandlerResult<T> = Result<Json<T>, HttpError>;

/// A 200 response. Clients must not cache it.
pub(super) struct Json<T>(pub(super) T);

impl<T: Serialize> IntoResponse for Json<T> {
    fn into_response(self) -> Response {
        let headers = [(header::CONTENT_TYPE, "application/json"), (header::CACHE_CONTROL, "no-store")];
        (headers, json_text(self.0) + "\n").into_response()
    }
}

/// A 201 response.
pub(super) struct Created<T>(pub(super) T);

impl<T: Serialize> IntoResponse for Created<T> {
    fn into_response(self) -> Response {
        (StatusCode::CREATED, Json(self.0)).into_response()
    }
}

/// Returns the first rows that have at most [`ADMIN_LIST_BYTES_MAX`] of JSON together. Makes no row after these.
pub(super) fn first_rows<T: Serialize>(rows: impl Iterator<Item = T>) -> Vec<T> {
    let mut bytes = 0;
    rows.take_while(|row| {
        bytes += json_bytes(row);
        bytes <= ADMIN_LIST_BYTES_MAX
    })
    .collect()
}

/// Returns the size of a row in a response.
pub(super) fn json_bytes(row: &impl Serialize) -> usize {
    json_text(row).len()
}

/// Returns JSON with sorted keys.
fn json_text(value: impl Serialize) -> String {
    serde_json::to_value(value).expect("all keys are strings").to_string()
}

/// Returns the time since `since_ms` on this node's clock, because a browser's clock may be wrong.
pub(super) fn age_ms(since_ms: i64) -> u64 {
    let now_ms = std::time::UNIX_EPOCH.elapsed().map_or(0, |elapsed| elapsed.as_millis() as u64);
    now_ms.saturating_sub(u64::try_from(since_ms).unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_that_repeats_a_long_name_ends_at_its_limit() {
        let row = "x".repeat(ADMIN_LIST_BYTES_MAX / 4 - 2);
        assert_eq!(first_rows(std::iter::repeat(row)).len(), 4);
    }
}
