//! Users and ACLs as JSON, for the console. No response has a password, a salt or a key.

use std::str::FromStr;
use std::sync::Arc;

use axum::extract::State;
use axum::http::StatusCode;
use ouzel_admin_api::{self as api, AclRow, PresetRow};
use ouzel_broker::admin::SecurityMode;
use ouzel_broker_core::Command;
use ouzel_broker_core::access::{Access, AccessChange};
use ouzel_protocol::ErrorCode;
use ouzel_protocol::access::{AclBinding, PatternType, ScramCredential, ScramMechanism};
use ouzel_security::Secret;
use ouzel_security::scram::SaltedPassword;

use super::Admin;
use super::changes::propose_about;
use super::gate::HttpClient;
use super::presets::{Pattern, preset};
use super::responses::{Created, HandlerResult, HttpError, Json, JsonBody, PathParams, first_rows};
use crate::limits::ACL_CHANGE_COUNT_MAX;

pub(super) async fn users(State(admin): State<Arc<Admin>>) -> HandlerResult<api::Users> {
    let access = access(&admin)?;
    let users = first_rows(access.users().map(|(user, credentials)| {
        let mechanisms = credentials.iter().map(|credential| credential.mechanism.to_string());
        api::User { user: user.to_owned(), mechanisms: Vec::from_iter(mechanisms) }
    }));
    Ok(Json(api::Users { left_out: access.users().len() - users.len(), users }))
}

pub(super) async fn create_user(
    State(admin): State<Arc<Admin>>,
    client: HttpClient,
    body: JsonBody<api::NewUser>,
) -> Result<Created<api::UserCreated>, HttpError> {
    let api::NewUser { user, password } =
        parse_secret(&body, "create a user", r#"{"user": "...", "password": "..."}"#)?;
    if !access(&admin)?.credentials(&user).is_empty() {
        return Err(HttpError::of(
            StatusCode::CONFLICT,
            format!("user {user} already exists"),
            "change its password instead",
        ));
    }
    store_password(&admin, &client, &user, password.into(), "created").await?;
    Ok(Created(api::UserCreated { user, created: true }))
}

pub(super) async fn set_password(
    State(admin): State<Arc<Admin>>,
    client: HttpClient,
    PathParams(user): PathParams<String>,
    body: JsonBody<api::NewPassword>,
) -> HandlerResult<api::UserChanged> {
    let api::NewPassword { password } = parse_secret(&body, "change a password", r#"{"password": "..."}"#)?;
    mechanisms_of(&admin, &user)?;
    store_password(&admin, &client, &user, password.into(), "changed").await?;
    Ok(Json(api::UserChanged { user, changed: true }))
}

pub(super) async fn delete_user(
    State(admin): State<Arc<Admin>>,
    client: HttpClient,
    PathParams(user): PathParams<String>,
) -> HandlerResult<api::UserDeleted> {
    let change = AccessChange::DeleteCredentials { mechanisms: mechanisms_of(&admin, &user)?, user: user.clone() };
    propose(&admin, &client, vec![change], &format!("user {user}"), "deleted").await?;
    Ok(Json(api::UserDeleted { user, deleted: true }))
}

pub(super) async fn acls(State(admin): State<Arc<Admin>>) -> HandlerResult<api::Acls> {
    let access = access(&admin)?;
    let acls = first_rows(access.acls().map(AclRow::from));
    Ok(Json(api::Acls { left_out: access.acls().count() - acls.len(), acls }))
}

pub(super) async fn create_acls(
    State(admin): State<Arc<Admin>>,
    client: HttpClient,
    body: JsonBody<api::AclSelection>,
) -> Result<Created<api::AclsCreated>, HttpError> {
    access(&admin)?;
    let acls = bindings(body.parse("add ACLs")?)?;
    let rows = Vec::from_iter(acls.iter().map(AclRow::from));
    let changes = acls.into_iter().map(|acl| AccessChange::AddAcl { acl }).collect();
    propose(&admin, &client, changes, "an ACL", "added").await?;
    Ok(Created(api::AclsCreated { acls: rows, created: true }))
}

pub(super) async fn delete_acls(
    State(admin): State<Arc<Admin>>,
    client: HttpClient,
    body: JsonBody<api::AclSelection>,
) -> HandlerResult<api::AclsDeleted> {
    let access = access(&admin)?;
    let mut acls = bindings(body.parse("delete ACLs")?)?;
    acls.retain(|acl| access.acl(acl).is_some());
    let rows = Vec::from_iter(acls.iter().map(AclRow::from));
    let changes = acls.into_iter().map(|acl| AccessChange::DeleteAcl { acl }).collect();
    propose(&admin, &client, changes, "an ACL", "deleted").await?;
    Ok(Json(api::AclsDeleted { acls: rows, deleted: true }))
}

/// Returns the newest users and ACLs. A node without a token has none.
fn access(admin: &Admin) -> Result<Arc<Access>, HttpError> {
    let security = admin.broker.security();
    let code = ErrorCode::SecurityDisabled;
    let access = security.access().filter(|_| security.mode() != SecurityMode::Open);
    access.ok_or_else(|| HttpError::of_code(code, "security is off", code.message()))
}

fn mechanisms_of(admin: &Admin, user: &str) -> Result<Vec<ScramMechanism>, HttpError> {
    match access(admin)?.credentials(user) {
        [] => Err(HttpError::not_found(format!("there is no user {user}"), "it was deleted, or it never existed")),
        credentials => Ok(credentials.iter().map(|credential| credential.mechanism).collect()),
    }
}

async fn store_password(
    admin: &Admin,
    client: &HttpClient,
    user: &str,
    password: Secret,
    done: &str,
) -> Result<(), HttpError> {
    if password.expose().is_empty() {
        return Err(invalid("the password is empty"));
    }
    let derive = |mechanism| SaltedPassword::new(mechanism, &password).credential();
    let credentials: Vec<ScramCredential> = [ScramMechanism::Sha256, ScramMechanism::Sha512].map(derive).into();
    let change = AccessChange::SetCredentials { user: user.to_owned(), credentials };
    propose(admin, client, vec![change], &format!("user {user}"), done).await
}

/// Makes changes one after the other. Makes none if one is illegal.
pub(super) async fn propose(
    admin: &Admin,
    client: &HttpClient,
    changes: Vec<AccessChange>,
    subject: &str,
    done: &str,
) -> Result<(), HttpError> {
    changes.iter().try_for_each(AccessChange::check_form).map_err(|error| invalid(error.to_string()))?;
    for change in changes {
        propose_about(admin, client, Command::AlterAccess { change }, subject, done).await?;
    }
    Ok(())
}

/// Parses a body with a password. The errors of serde would quote it.
fn parse_secret<T: serde::de::DeserializeOwned>(body: &JsonBody<T>, purpose: &str, form: &str) -> Result<T, HttpError> {
    body.parse(purpose).map_err(|_| invalid(format!("to {purpose}, send {form}")))
}

pub(super) fn invalid(why: impl Into<String>) -> HttpError {
    HttpError::of(StatusCode::BAD_REQUEST, "the request is invalid", why)
}

fn word<T: FromStr>(field: &str, text: &str) -> Result<T, HttpError> {
    text.parse().map_err(|_| invalid(format!("unknown {field} {text}")))
}

fn bindings(selection: api::AclSelection) -> Result<Vec<AclBinding>, HttpError> {
    let mut acls: Vec<AclBinding> = selection.acls.into_iter().map(binding).collect::<Result<_, _>>()?;
    if let Some(PresetRow { role, principal, topics, groups }) = selection.preset {
        let pattern = |(kind, name): (String, String)| Ok((word::<PatternType>("pattern type", &kind)?, name));
        let patterns = |rows: Vec<_>| rows.into_iter().map(pattern).collect::<Result<Vec<Pattern>, HttpError>>();
        acls.extend(preset(word("preset", &role)?, &principal, &patterns(topics)?, &patterns(groups)?));
    }
    let is_legal = (1..=ACL_CHANGE_COUNT_MAX).contains(&acls.len());
    is_legal.then_some(acls).ok_or_else(|| invalid(format!("specify between 1 and {ACL_CHANGE_COUNT_MAX} ACLs")))
}

fn binding(row: AclRow) -> Result<AclBinding, HttpError> {
    Ok(AclBinding {
        resource_type: word("resource type", &row.resource_type)?,
        pattern_type: word("pattern type", &row.pattern_type)?,
        operation: word("operation", &row.operation)?,
        permission: word("permission", &row.permission)?,
        name: row.name,
        principal: row.principal,
        host: row.host,
    })
}
