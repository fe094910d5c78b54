//! Users, ACLs and console sessions.

use ouzel_protocol::access::AclBinding;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::states::SecurityMode;

/// The stored users.
#[derive(Debug, Serialize, JsonSchema)]
pub struct Users {
    pub users: Vec<User>,
    pub left_out: usize,
}

/// A user and the SCRAM mechanisms that it can log in with.
#[derive(Debug, Serialize, JsonSchema)]
pub struct User {
    pub user: String,
    pub mechanisms: Vec<String>,
}

/// A request to create a user.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewUser {
    pub user: String,
    pub password: String,
}

/// A request to change a user's password.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewPassword {
    pub password: String,
}

/// The result of creating a user.
#[derive(Debug, Serialize, JsonSchema)]
pub struct UserCreated {
    pub user: String,
    pub created: bool,
}

/// The result of changing a password.
#[derive(Debug, Serialize, JsonSchema)]
pub struct UserChanged {
    pub user: String,
    pub changed: bool,
}

/// The result of deleting a user.
#[derive(Debug, Serialize, JsonSchema)]
pub struct UserDeleted {
    pub user: String,
    pub deleted: bool,
}

/// The stored ACLs.
#[derive(Debug, Serialize, JsonSchema)]
pub struct Acls {
    pub acls: Vec<AclRow>,
    pub left_out: usize,
}

/// An ACL, with its fields as text.
#[derive(Debug, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct AclRow {
    pub principal: String,
    pub permission: String,
    pub operation: String,
    pub resource_type: String,
    pub pattern_type: String,
    pub name: String,
    pub host: String,
}

impl From<&AclBinding> for AclRow {
    fn from(acl: &AclBinding) -> Self {
        Self {
            principal: acl.principal.clone(),
            permission: acl.permission.to_string(),
            operation: acl.operation.to_string(),
            resource_type: acl.resource_type.to_string(),
            pattern_type: acl.pattern_type.to_string(),
            name: acl.name.clone(),
            host: acl.host.clone(),
        }
    }
}

/// The ACLs in a request, listed individually or given as a preset.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct AclSelection {
    #[serde(default)]
    pub acls: Vec<AclRow>,
    pub preset: Option<PresetRow>,
}

/// The standard ACLs for a role. Each topic and group is given as a pattern type and a name.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct PresetRow {
    pub role: String,
    pub principal: String,
    #[serde(default)]
    pub topics: Vec<(String, String)>,
    #[serde(default)]
    pub groups: Vec<(String, String)>,
}

/// The ACLs that were created.
#[derive(Debug, Serialize, JsonSchema)]
pub struct AclsCreated {
    pub acls: Vec<AclRow>,
    pub created: bool,
}

/// The ACLs that were deleted.
#[derive(Debug, Serialize, JsonSchema)]
pub struct AclsDeleted {
    pub acls: Vec<AclRow>,
    pub deleted: bool,
}

/// The current user, what they may do on the cluster, and the node's security mode.
#[derive(Debug, Deserialize, Serialize, JsonSchema)]
pub struct Session {
    /// Null while the node is starting.
    pub cluster_id: Option<String>,
    pub mode: SecurityMode,
    pub user: Option<String>,
    pub cluster: Vec<String>,
    /// Whether the user may create any topics at all.
    #[serde(default)]
    pub may_create_topics: bool,
    /// Whether the user may change users and ACLs.
    #[serde(default)]
    pub may_grant: bool,
}

/// The operations that the user may perform on a topic or a group, whether or not it exists.
#[derive(Debug, Serialize, JsonSchema)]
pub struct Permissions {
    pub operations: Vec<String>,
}

/// The response to a logout.
#[derive(Debug, Serialize, JsonSchema)]
pub struct SessionEnded {
    pub user: (),
}
