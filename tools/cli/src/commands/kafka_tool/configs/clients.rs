//! The part of `kafka-configs` that manages quotas and SCRAM credentials. The broker only gets a salted password.

use anyhow::{Context, Result};
use ouzel_protocol::access::{ScramCredential, ScramMechanism};
use ouzel_protocol::kafka::{
    AlterClientQuotasRequest, AlterClientQuotasResponse, AlterUserScramCredentialsRequest,
    AlterUserScramCredentialsResponse, ApiKey, CredentialDeletion, CredentialUpsertion, DescribeClientQuotasRequest,
    DescribeClientQuotasResponse, DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse,
    DescribedQuotas, EntityPart, Float64, KafkaError, QuotaAlteration, QuotaChange, QuotaComponent, UserName,
    quota_match,
};
use ouzel_security::random_bytes;
use ouzel_security::scram::{ITERATIONS, SaltedPassword};
use ouzel_toolkit::kafka::{Connection, RunError};

use super::changes::Changes;
use super::entities::{Entity, EntityKind, USER};
use crate::commands::kafka_tool::bootstrap::Bootstrap;

/// Sets and deletes a user's passwords. A request may only name a user once, so each mechanism gets its own.
pub(super) async fn alter_credentials(bootstrap: &Bootstrap, name: &str, changes: &Changes) -> Result<()> {
    let mut credentials = Vec::new();
    for (key, value) in changes.iter() {
        let mechanism = key.parse::<ScramMechanism>().ok().context(
            "SCRAM credentials cannot be changed together with other settings; write them as \
             SCRAM-SHA-512=[password=SECRET], and set quotas in a separate command",
        )?;
        credentials.push((mechanism as i8, value.map(|text| salted_password(mechanism, text)).transpose()?));
    }

    for &(mechanism, ref password) in &credentials {
        let mut request = AlterUserScramCredentialsRequest::default();
        match password {
            Some(SaltedPassword { iterations, salt, hash, .. }) => {
                let iterations = iterations.cast_signed();
                request.upsertions =
                    [CredentialUpsertion { name, mechanism, iterations, salt, salted_password: hash }].into();
            }
            None => request.deletions = [CredentialDeletion { name, mechanism }].into(),
        }
        let send = async |connection: &mut Connection| {
            let response = connection.call(&request).await?;
            let altered: AlterUserScramCredentialsResponse<'_> = response.decode()?;
            let result = altered.results.iter().next().ok_or_else(|| response.bad("the user is missing"))?;
            RunError::check(ApiKey::AlterUserScramCredentials, result.error_code, result.error_message)
        };
        bootstrap.retry(send).await?;
    }
    Ok(())
}

pub(super) async fn alter_quotas(bootstrap: &Bootstrap, entities: &[Entity], changes: &Changes) -> Result<()> {
    let mut ops = Vec::new();
    for (key, value) in changes.iter() {
        let number =
            value.map_or(Ok(0.0), str::parse::<f64>).with_context(|| format!("the quota {key} must be a number"))?;
        ops.push(QuotaChange { key, value: Float64(number), remove: value.is_none() });
    }
    let alteration = QuotaAlteration { entity: entities.iter().map(entity_part).collect(), ops: ops.into() };
    let request = AlterClientQuotasRequest { entries: [alteration].into(), validate_only: false };

    let send = async |connection: &mut Connection| {
        let response = connection.call(&request).await?;
        let altered: AlterClientQuotasResponse<'_> = response.decode()?;
        let result = altered.entries.iter().next().ok_or_else(|| response.bad("the entity is missing"))?;
        RunError::check(ApiKey::AlterClientQuotas, result.error_code, result.error_message)
    };
    bootstrap.retry(send).await
}

/// Returns a line for each matching entity that has quotas, followed by one for each matching user with a password.
pub(super) async fn describe(bootstrap: &Bootstrap, entities: &[Entity]) -> Result<Vec<String>> {
    let mut lines = bootstrap.retry(async |connection| quota_lines(connection, entities).await).await?;
    if let [user] = entities
        && user.is_user()
        && user.name.as_deref() != Some("")
    {
        lines.extend(
            bootstrap.retry(async |connection| credential_lines(connection, user.name.as_deref()).await).await?,
        );
    }
    Ok(lines)
}

/// Parses `password=SECRET` or `iterations=N,password=SECRET`, and hashes the password.
fn salted_password(mechanism: ScramMechanism, text: &str) -> Result<SaltedPassword> {
    let with_iterations = text.strip_prefix("iterations=").and_then(|rest| rest.split_once(','));
    let (iterations, rest) = with_iterations.unwrap_or(("-1", text));
    let password = rest.strip_prefix("password=").filter(|password| !password.is_empty());
    let password = password.with_context(|| format!("expected {mechanism}=[iterations=N,password=SECRET]"))?;

    let range = ScramCredential::ITERATIONS;
    let iterations = if iterations == "-1" { Some(ITERATIONS) } else { iterations.parse().ok() };
    let iterations = iterations
        .filter(|count| range.contains(count))
        .with_context(|| format!("iterations must be between {} and {}", range.start(), range.end()))?;
    Ok(SaltedPassword::with_salt(mechanism, &password.into(), &random_bytes::<32>(), iterations))
}

fn entity_part(entity: &Entity) -> EntityPart<'_> {
    let EntityKind::Client(entity_type) = entity.kind else { unreachable!("only users and clients can be combined") };
    EntityPart { entity_type, entity_name: entity.name.as_deref().filter(|name| !name.is_empty()) }
}

async fn quota_lines(connection: &mut Connection, entities: &[Entity]) -> Result<Vec<String>, RunError> {
    let components = entities.iter().map(|entity| {
        let EntityPart { entity_type, entity_name } = entity_part(entity);
        let match_type = match entity.name.as_deref() {
            None => quota_match::ANY,
            Some("") => quota_match::DEFAULT,
            Some(_) => quota_match::EXACT,
        };
        QuotaComponent { entity_type, match_type, name: entity_name }
    });
    let response =
        connection.call(&DescribeClientQuotasRequest { components: components.collect(), strict: true }).await?;
    let described: DescribeClientQuotasResponse<'_> = response.decode()?;
    RunError::check(ApiKey::DescribeClientQuotas, described.error_code, described.error_message)?;
    Ok(described.entries.unwrap_or_default().iter().map(|quotas| quota_line(&quotas)).collect())
}

fn quota_line(quotas: &DescribedQuotas<'_>) -> String {
    let mut parts: Vec<_> = quotas.entity.iter().collect();
    parts.sort_by_key(|part| part.entity_type != USER);
    let parts = parts.iter().map(|part| {
        let kind = if part.entity_type == USER { "user-principal" } else { part.entity_type };
        part.entity_name.map_or_else(|| format!("the default {kind}"), |name| format!("{kind} '{name}'"))
    });
    let values = quotas.values.iter().map(|quota| format!("{}={}", quota.key, as_java_double(quota.value.0)));
    format!("Quota configs for {} are {}", parts.collect::<Vec<_>>().join(", "), values.collect::<Vec<_>>().join(", "))
}

/// Formats a quota as Java does, because scripts search the output for it: `1024.0`, but `1.0E7`.
fn as_java_double(number: f64) -> String {
    if number < 1e7 {
        return format!("{number:?}");
    }
    let text = format!("{number:E}");
    if text.contains('.') { text } else { text.replace('E', ".0E") }
}

async fn credential_lines(connection: &mut Connection, name: Option<&str>) -> Result<Vec<String>, RunError> {
    let users = name.map(|name| [UserName { name }].into());
    let response = connection.call(&DescribeUserScramCredentialsRequest { users }).await?;
    let described: DescribeUserScramCredentialsResponse<'_> = response.decode()?;
    RunError::check(ApiKey::DescribeUserScramCredentials, described.error_code, described.error_message)?;

    let mut lines = Vec::new();
    for user in described.results.iter().filter(|user| user.error_code != KafkaError::RESOURCE_NOT_FOUND) {
        RunError::check(ApiKey::DescribeUserScramCredentials, user.error_code, user.error_message)?;
        let credentials = user.credential_infos.iter().filter_map(|info| {
            Some(format!("{}=iterations={}", ScramMechanism::from_repr(info.mechanism)?, info.iterations))
        });
        let credentials = credentials.collect::<Vec<_>>().join(", ");
        lines.push(format!("SCRAM credential configs for user-principal '{}' are {credentials}", user.user));
    }
    Ok(lines)
}
