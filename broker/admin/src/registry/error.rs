//! The error responses of the registry's API.

use std::fmt::Display;

use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use ouzel_broker::admin::Denial;
use ouzel_schemas::WorkerError;
use ouzel_schemas::api::{CONTENT_TYPE, ErrorResponse};
use ouzel_schemas::registry::RegistryError;

/// An error with Confluent's `error_code`, whose first three digits are the HTTP status.
#[derive(Clone, Debug)]
pub(crate) struct ApiError(ErrorResponse);

impl ApiError {
    pub(super) fn new(error_code: u32, message: impl Display) -> Self {
        Self(ErrorResponse { error_code, message: message.to_string() })
    }

    /// Returns an error that clients retry.
    pub(super) fn unavailable(message: impl Display) -> Self {
        Self::new(50003, message)
    }

    pub(super) fn forbidden(message: impl Display) -> Self {
        Self::new(40301, message)
    }

    fn status(&self) -> StatusCode {
        let status = match self.0.error_code {
            50003 => 503,
            code @ 1000.. => code / 100,
            code => code,
        };
        StatusCode::from_u16(status as u16).expect("each code starts with a status")
    }
}

impl From<RegistryError> for ApiError {
    fn from(error: RegistryError) -> Self {
        Self::new(error.code(), error)
    }
}

impl From<WorkerError> for ApiError {
    fn from(error: WorkerError) -> Self {
        match error {
            WorkerError::Rejected(why) => RegistryError::InvalidSchema(why).into(),
            WorkerError::NotStarted(_) => Self::unavailable(error),
        }
    }
}

impl From<Denial> for ApiError {
    fn from(denial: Denial) -> Self {
        Self::forbidden(denial.message)
    }
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        let body = serde_json::to_vec(&self.0).expect("the fields are a number and a string");
        let mut response = (self.status(), [(header::CONTENT_TYPE, CONTENT_TYPE)], body).into_response();
        if response.status() == StatusCode::SERVICE_UNAVAILABLE {
            response.headers_mut().insert(header::RETRY_AFTER, HeaderValue::from_static("1"));
        }
        response
    }
}
