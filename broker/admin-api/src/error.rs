//! The body of an error response.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// An error, which says what failed and why.
#[derive(Debug, Deserialize, Serialize, JsonSchema)]
pub struct ErrorBody {
    pub what: String,
    pub why: String,
    /// The reasons for a 409, such as the data that a change would delete.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub blockers: Vec<String>,
}
