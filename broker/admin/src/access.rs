//! Users and ACLs as JSON, for the console. No response has a password, a salt or a key.

use std::str::FromStr;
use std::sync::Arc;

use axum::body::Bytes;
use axum::extract::State;
use axum::http::StatusCode;
use ouzel_broker::handle::SecurityMode;
use ouzel_broker_core::Command;
use ouzel_broker_core::access::{Access, AccessChange};
use ouzel_protocol::ErrorCode;
use ouzel_protocol::access::{AclBinding, PatternType, ScramCredential, ScramMechanism};
use ouzel_security::Secret;
use ouzel_security::scram::SaltedPassword;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::Admin;
use super::changes::{parse, propose_about};
use super::gate::HttpClient;
use super::presets::{Pattern, preset};
use super::responses::{HandlerResult, PathParams, Refusal, first_rows, json_of, with_status};
use crate::limits::ACL_CHANGE_COUNT_MAX;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct NewUser {
    user: String,
    password: String,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct NewPassword {
    password: String,
}

/// The ACLs of a request: single ones, and those of a preset.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct AclSelection {
    #[serde(default)]
    acls: Vec<AclRow>,
    preset: Option<PresetRow>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct PresetRow {
    role: String,
    principal: String,
    /// Pattern types and names.
    #[serde(default)]
    topics: Vec<(String, String)>,
    #[serde(default)]
    groups: Vec<(String, String)>,
}

/// An [`AclBinding`] in words.
#[derive(Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
struct AclRow {
    principal: String,
    permission: String,
    operation: String,
    resource_type: String,
    pattern_type: String,
    name: String,
    host: String,
}

pub(super) async fn users(State(admin): State<Arc<Admin>>) -> HandlerResult {
    let access = access(&admin)?;
    let users = first_rows(access.users().map(|(user, credentials)| {
        let mechanisms = credentials.iter().map(|credential| credential.mechanism.to_string());
        json!({ "user": user, "mechanisms": Vec::from_iter(mechanisms) })
    }));
    Ok(json_of(&json!({ "left_out": access.users().len() - users.len(), "users": users })))
}

pub(super) async fn create_user(State(admin): State<Arc<Admin>>, client: HttpClient, body: Bytes) -> HandlerResult {
    let NewUser { user, password } = parse_secret(&body, "create a user", r#"{"user": "...", "password": "..."}"#)?;
    if !access(&admin)?.credentials(&user).is_empty() {
        return Err(Refusal::of(StatusCode::CONFLICT, format!("user {user} exists"), "change its password instead"));
    }
    store_password(&admin, &client, &user, password.into(), "created").await?;
    Ok(with_status(StatusCode::CREATED, &json!({ "user": user, "created": true })))
}

pub(super) async fn set_password(
    State(admin): State<Arc<Admin>>,
    client: HttpClient,
    PathParams(user): PathParams<String>,
    body: Bytes,
) -> HandlerResult {
    let NewPassword { password } = parse_secret(&body, "change a password", r#"{"password": "..."}"#)?;
    mechanisms_of(&admin, &user)?;
    store_password(&admin, &client, &user, password.into(), "changed").await?;
    Ok(json_of(&json!({ "user": user, "changed": true })))
}

pub(super) async fn delete_user(
    State(admin): State<Arc<Admin>>,
    client: HttpClient,
    PathParams(user): PathParams<String>,
) -> HandlerResult {
    let change = AccessChange::DeleteCredentials { mechanisms: mechanisms_of(&admin, &user)?, user: user.clone() };
    propose(&admin, &client, vec![change], &format!("user {user}"), "deleted").await?;
    Ok(json_of(&json!({ "user": user, "deleted": true })))
}

pub(super) async fn acls(State(admin): State<Arc<Admin>>) -> HandlerResult {
    let access = access(&admin)?;
    let acls = first_rows(access.acls().map(|acl| json!(AclRow::from(acl))));
    Ok(json_of(&json!({ "left_out": access.acls().count() - acls.len(), "acls": acls })))
}

pub(super) async fn create_acls(State(admin): State<Arc<Admin>>, client: HttpClient, body: Bytes) -> HandlerResult {
    access(&admin)?;
    let acls = parse::<AclSelection>(&body, "add ACLs")?.bindings()?;
    let rows = Vec::from_iter(acls.iter().map(AclRow::from));
    let changes = acls.into_iter().map(|acl| AccessChange::AddAcl { acl }).collect();
    propose(&admin, &client, changes, "an ACL", "added").await?;
    Ok(with_status(StatusCode::CREATED, &json!({ "acls": rows, "created": true })))
}

pub(super) async fn delete_acls(State(admin): State<Arc<Admin>>, client: HttpClient, body: Bytes) -> HandlerResult {
    let access = access(&admin)?;
    let mut acls = parse::<AclSelection>(&body, "delete ACLs")?.bindings()?;
    acls.retain(|acl| access.acl(acl).is_some());
    let rows = Vec::from_iter(acls.iter().map(AclRow::from));
    let changes = acls.into_iter().map(|acl| AccessChange::DeleteAcl { acl }).collect();
    propose(&admin, &client, changes, "an ACL", "deleted").await?;
    Ok(json_of(&json!({ "acls": rows, "deleted": true })))
}

/// Returns the newest users and ACLs. A node without a token has none.
fn access(admin: &Admin) -> Result<Arc<Access>, Refusal> {
    let security = admin.broker.security();
    let code = ErrorCode::SecurityDisabled;
    let access = security.access().filter(|_| security.mode() != SecurityMode::Open);
    access.ok_or_else(|| Refusal::of_code(code, "security is off", code.sentence()))
}

fn mechanisms_of(admin: &Admin, user: &str) -> Result<Vec<ScramMechanism>, Refusal> {
    match access(admin)?.credentials(user) {
        [] => Err(Refusal::not_found(format!("there is no user {user}"), "it was deleted, or it never existed")),
        credentials => Ok(credentials.iter().map(|credential| credential.mechanism).collect()),
    }
}

async fn store_password(
    admin: &Admin,
    client: &HttpClient,
    user: &str,
    password: Secret,
    done: &str,
) -> Result<(), Refusal> {
    if password.expose().is_empty() {
        return Err(invalid("the password is empty"));
    }
    let derive = |mechanism| SaltedPassword::new(mechanism, &password).credential();
    let credentials: Vec<ScramCredential> = [ScramMechanism::Sha256, ScramMechanism::Sha512].map(derive).into();
    let change = AccessChange::SetCredentials { user: user.to_owned(), credentials };
    propose(admin, client, vec![change], &format!("user {user}"), done).await
}

/// Makes changes one after the other. Makes none if one is illegal.
async fn propose(
    admin: &Admin,
    client: &HttpClient,
    changes: Vec<AccessChange>,
    subject: &str,
    done: &str,
) -> Result<(), Refusal> {
    changes.iter().try_for_each(AccessChange::check_form).map_err(|error| invalid(error.to_string()))?;
    for change in changes {
        propose_about(admin, client, Command::AlterAccess { change }, subject, done).await?;
    }
    Ok(())
}

/// Parses a body with a password. The errors of serde would quote it.
fn parse_secret<T: serde::de::DeserializeOwned>(body: &[u8], purpose: &str, form: &str) -> Result<T, Refusal> {
    parse(body, purpose).map_err(|_| invalid(format!("to {purpose}, send {form}")))
}

fn invalid(why: impl Into<String>) -> Refusal {
    Refusal::of(StatusCode::BAD_REQUEST, "the request is invalid", why)
}

fn word<T: FromStr>(field: &str, text: &str) -> Result<T, Refusal> {
    text.parse().map_err(|_| invalid(format!("there is no {field} {text}")))
}

impl AclSelection {
    fn bindings(self) -> Result<Vec<AclBinding>, Refusal> {
        let mut acls: Vec<AclBinding> = self.acls.into_iter().map(AclRow::binding).collect::<Result<_, _>>()?;
        if let Some(PresetRow { role, principal, topics, groups }) = self.preset {
            let pattern = |(kind, name): (String, String)| Ok((word::<PatternType>("pattern type", &kind)?, name));
            let patterns = |rows: Vec<_>| rows.into_iter().map(pattern).collect::<Result<Vec<Pattern>, Refusal>>();
            acls.extend(preset(word("preset", &role)?, &principal, &patterns(topics)?, &patterns(groups)?));
        }
        let is_legal = (1..=ACL_CHANGE_COUNT_MAX).contains(&acls.len());
        is_legal.then_some(acls).ok_or_else(|| invalid(format!("it must name 1 to {ACL_CHANGE_COUNT_MAX} ACLs")))
    }
}

impl AclRow {
    fn binding(self) -> Result<AclBinding, Refusal> {
        Ok(AclBinding {
            resource_type: word("resource type", &self.resource_type)?,
            pattern_type: word("pattern type", &self.pattern_type)?,
            operation: word("operation", &self.operation)?,
            permission: word("permission", &self.permission)?,
            name: self.name,
            principal: self.principal,
            host: self.host,
        })
    }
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
