//! Chooses the error that explains a delivery timeout.
//!
//! The most recent error is often the wrong one. The delivery timeout cuts the final attempt short, and that closes the
//! connection under any other requests on it. So an attempt without a response never replaces an earlier error.

use std::fmt;
use std::time::Instant;

use crate::error::ClientError;

/// The reason why a partition is retrying. It also applies to the batches that wait behind the one that failed.
#[derive(Debug)]
pub(super) struct LastError {
    pub(super) error: ClientError,
    /// When the error happened. It says nothing about batches that were opened later.
    pub(super) at: Instant,
    /// Whether a later attempt got no response.
    pub(super) has_unanswered_retry: bool,
}

impl fmt::Display for LastError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let suffix = if self.has_unanswered_retry { " (a later attempt got no response)" } else { "" };
        write!(f, "{}{suffix}", self.error)
    }
}

/// Returns whether an attempt ended without a response from the broker.
pub(super) fn is_unanswered(error: &ClientError) -> bool {
    matches!(error, ClientError::Timeout { .. } | ClientError::ConnectionLost { .. })
}
