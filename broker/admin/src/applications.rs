//! What the `http` listener offers to applications: the schema registry, and nothing that administers the cluster.

use std::sync::Arc;

use axum::Router;
use axum::body::Body;
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::Response;
use ouzel_schemas::api::{CONTENT_TYPE, ErrorResponse};

use super::responses::HttpError;
use super::{Admin, gate, registry};

/// Returns the listener's router.
pub(super) fn router(admin: Arc<Admin>) -> Router {
    gate::require_login(registry::api::router(), &admin).with_state(admin)
}

/// Prepares any response for this listener. An [`HttpError`] gets the form that clients of a registry can parse.
pub(super) fn finish(mut response: Response) -> Response {
    response.headers_mut().insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    let Some(error) = response.extensions_mut().remove::<Arc<HttpError>>() else { return response };

    let error_code = match error.status() {
        StatusCode::UNAUTHORIZED => 40101,
        StatusCode::FORBIDDEN => 40301,
        status => u32::from(status.as_u16()),
    };
    let body = serde_json::to_vec(&ErrorResponse { error_code, message: error.message() });
    *response.body_mut() = Body::from(body.expect("the fields are a number and a string"));
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(CONTENT_TYPE));
    // The router has set this for the old body.
    response.headers_mut().remove(header::CONTENT_LENGTH);
    response
}
