//! The body of a response that reports a failure.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The action that has failed, and the reason.
#[derive(Debug, Deserialize, Serialize, JsonSchema)]
pub struct ErrorBody {
    pub what: String,
    pub why: String,
    /// The obstacles to the enforcement of security.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub obstacles: Vec<String>,
}
