//! Checking and enforcing security, and testing a new CA.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::states::SecurityMode;

/// A cluster's security status.
#[derive(Debug, Default, Deserialize, Serialize, JsonSchema)]
pub struct SecurityStatus {
    pub is_enforced: bool,
    pub is_token_required: bool,
    pub has_old_ca: bool,
    pub nodes: Vec<NodeSecurity>,
    pub violations: Vec<Violation>,
    /// The users whose passwords were set before all nodes had the token.
    pub early_users: Vec<String>,
    pub unready_clients: Vec<UnreadyClient>,
    /// The reasons why security cannot be enforced yet.
    pub blockers: Vec<String>,
    pub warnings: Vec<String>,
}

/// A node's security status. Tokens and the CA are identified by their fingerprints.
#[derive(Debug, Default, Deserialize, Serialize, JsonSchema)]
pub struct NodeSecurity {
    pub node: u32,
    pub mode: SecurityMode,
    pub tokens: Vec<String>,
    pub ca: Option<String>,
    pub refuses_plain_links: Option<bool>,
    pub certificate_seconds_left: Option<i64>,
    pub warnings: Vec<String>,
}

/// A client that would be rejected if security were enforced.
#[derive(Debug, Default, Deserialize, Serialize, JsonSchema)]
pub struct Violation {
    pub node: u32,
    pub host: String,
    pub client_id: String,
    pub principal: String,
    pub missing: String,
    pub seconds_ago: u64,
}

/// A client that is not known to trust the new CA.
#[derive(Debug, Deserialize, Serialize, JsonSchema)]
pub struct UnreadyClient {
    pub host: String,
    pub client_id: String,
    pub principal: String,
    pub has_refused: bool,
}

/// A request to enforce security.
#[derive(Clone, Copy, Debug, Default, Deserialize, Serialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Enforcement {
    /// Whether to proceed even if some clients would fail.
    pub force: bool,
    /// Whether to proceed even if there are `early_users`.
    pub keep_passwords: bool,
}

/// The result of enforcing security.
#[derive(Debug, Serialize, JsonSchema)]
pub struct Enforced {
    pub is_enforced: bool,
    pub changed: bool,
}

/// A request to test for some time whether clients trust the new CA.
#[derive(Debug, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct CaTest {
    pub seconds: u32,
}
