//! The error for a request that a registry has responded to, but not with success. Pure.

use anyhow::Result;
use reqwest::StatusCode;

/// The length to which a registry's message is cut, because it may quote a whole schema.
const CHARACTERS_MAX: usize = 4000;

/// A registry's error response.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub(super) struct Rejection {
    status: StatusCode,
    /// The `error_code`, unless the response came from something in front of the registry.
    code: Option<u32>,
    message: String,
}

impl Rejection {
    /// Returns the error for a response in the registry's own format. `url` names a registry other than the cluster's.
    pub(super) fn with_code(status: StatusCode, code: u32, message: &str, url: Option<&str>) -> Rejection {
        let message: String = message.trim_end_matches('.').chars().take(CHARACTERS_MAX).collect();
        // Every command that can get this advice has the flag.
        let message = message.replace("set force=true", "add --force");
        let origin = url.map(|url| format!(" (response from {url})")).unwrap_or_default();
        Rejection { status, code: Some(code), message: format!("{message}{origin}") }
    }

    pub(super) fn without_code(status: StatusCode, message: String) -> Rejection {
        Rejection { status, code: None, message }
    }
}

/// Returns the HTTP status if the error is a registry's response.
pub(crate) fn status_of(error: &anyhow::Error) -> Option<StatusCode> {
    error.downcast_ref::<Rejection>().map(|rejection| rejection.status)
}

/// Returns whether a registry has rejected a schema as invalid.
pub(crate) fn is_invalid_schema(error: &anyhow::Error) -> bool {
    error.downcast_ref::<Rejection>().is_some_and(|rejection| rejection.code == Some(42201))
}

/// Returns `None` if the registry says that a subject, a version, a schema or a setting does not exist. A plain 404
/// stays an error, because a wrong URL must not look like an empty registry.
pub(super) fn optional<T>(result: Result<T>) -> Result<Option<T>> {
    let code = result.as_ref().err().and_then(|error| error.downcast_ref::<Rejection>()?.code);
    match code {
        // These two refuse to delete something permanently, because it has not been soft-deleted.
        Some(40405 | 40407) => result.map(Some),
        Some(40400..=40499) => Ok(None),
        _ => result.map(Some),
    }
}
