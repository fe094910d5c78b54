//! What the `http` listener offers to applications: producing records, the schema registry, and nothing that
//! administers the cluster.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use axum::Router;
use axum::body::Body;
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::Response;
use ouzel_schemas::api::ErrorResponse;

use super::responses::HttpError;
use super::{Admin, gate, registry, rest_proxy};

/// One of the listener's APIs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, strum::IntoStaticStr)]
#[strum(serialize_all = "lowercase")]
pub(super) enum Api {
    Topics,
    Registry,
}

/// The number of responses since the start, by API and status.
#[derive(Debug, Default)]
pub(super) struct ResponseCounts(Mutex<BTreeMap<(Api, StatusCode), u64>>);

impl Api {
    pub(super) fn of_path(path: &str) -> Self {
        if rest_proxy::has_path(path) { Self::Topics } else { Self::Registry }
    }
}

impl ResponseCounts {
    pub(super) fn add(&self, api: Api, status: StatusCode) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner).entry((api, status)).or_default() += 1;
    }

    pub(super) fn snapshot(&self) -> BTreeMap<(Api, StatusCode), u64> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

/// Returns the listener's router.
pub(super) fn router(admin: Arc<Admin>) -> Router {
    gate::require_login(registry::api::router().merge(rest_proxy::router()), &admin).with_state(admin)
}

/// Prepares any response for this listener. An [`HttpError`] gets the form that Confluent's clients can parse.
pub(super) fn finish(api: Api, mut response: Response) -> Response {
    response.headers_mut().insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    let Some(error) = response.extensions_mut().remove::<Arc<HttpError>>() else { return response };

    let error_code = error.code().unwrap_or(match error.status() {
        StatusCode::UNAUTHORIZED => 40101,
        StatusCode::FORBIDDEN => 40301,
        status => u32::from(status.as_u16()),
    });
    let content_type = match api {
        Api::Topics => rest_proxy::CONTENT_TYPE,
        Api::Registry => ouzel_schemas::api::CONTENT_TYPE,
    };
    let body = serde_json::to_string(&ErrorResponse { error_code, message: error.message() });
    *response.body_mut() = Body::from(body.expect("the fields are a number and a string") + "\n");
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(content_type));
    // The router has set this for the old body.
    response.headers_mut().remove(header::CONTENT_LENGTH);
    response
}
