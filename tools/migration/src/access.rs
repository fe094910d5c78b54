//! The comparison of ACLs, of users with passwords, and of quotas. Each becomes a line of text, and ouzel must have
//! every line of Kafka.

use std::collections::BTreeSet;

use ouzel_protocol::access::{AclBinding, AclBindingFilter, Permission, QuotaEntity, ScramMechanism, USER_PREFIX};
use ouzel_protocol::kafka::{
    AclCreation, AclFilter, ApiKey, DescribeAclsRequest, DescribeAclsResponse, DescribeClientQuotasRequest,
    DescribeClientQuotasResponse, DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse,
    KafkaError,
};
use ouzel_toolkit::kafka::RunError;

use crate::args::{CheckArgs, matches};
use crate::error::{CheckError, settled};
use crate::report::{Finding, Kind, Report};
use crate::side::Side;
use crate::visibility;

/// The ACLs of a cluster; `None` if the cluster has no access control.
pub type Acls = Option<BTreeSet<AclBinding>>;

/// A user who has a password.
#[derive(Debug)]
pub struct ScramUser {
    /// The name, without the `User:` prefix.
    pub name: String,
    /// The mechanisms that the user has a password for.
    pub mechanisms: Vec<ScramMechanism>,
}

/// The quotas of one user, client id or address, as the cluster has sent them.
#[derive(Debug)]
pub struct EntityQuotas {
    /// The type and name of each part of the entity. A part without a name is the default for its type.
    pub entity: Vec<(String, Option<String>)>,
    /// The key and value of each quota.
    pub values: Vec<(String, f64)>,
}

impl EntityQuotas {
    /// Returns the user that the entity names, if any.
    #[must_use]
    pub fn user(&self) -> Option<&str> {
        self.entity.iter().find(|(kind, _)| kind == QuotaEntity::USER)?.1.as_deref()
    }

    /// Describes the entity for a message.
    #[must_use]
    pub fn entity_name(&self) -> String {
        let parts = self.entity.iter().map(|(kind, name)| match name {
            Some(name) => format!("{kind} {name}"),
            None => format!("each {kind}"),
        });
        Vec::from_iter(parts.collect::<BTreeSet<_>>()).join(" and ")
    }
}

/// Reports the ACLs, users and quotas that differ, and the topics that Kafka may hide.
pub(crate) async fn compare(
    kafka: &mut Side,
    ouzel: &mut Side,
    args: &CheckArgs,
    report: &mut Report,
) -> Result<(), CheckError> {
    let of_kafka = kafka.retried(async |side| settled(acls(side).await)).await?;
    let of_ouzel = ouzel.retried(async |side| settled(acls(side).await)).await?;
    report.findings.extend(kafka.retried(async |side| visibility::check(side, &of_kafka, args).await).await?);
    if let Some((kafka, ouzel)) = both("ACLs", of_kafka, of_ouzel, report) {
        compare_acls(kafka, ouzel, args, report);
    }
    let read = async |side: &mut Side| {
        let users = side.retried(async |side| settled(user_lines(side, args).await)).await?;
        Ok::<_, CheckError>([users, side.retried(async |side| settled(quota_lines(side, args).await)).await?])
    };
    let lines = read(kafka).await?.into_iter().zip(read(ouzel).await?);
    for (things, (kafka, ouzel)) in ["users", "quotas"].into_iter().zip(lines) {
        // A list at ouzel is needed only if Kafka has something to find in it.
        if kafka.as_ref().is_ok_and(BTreeSet::is_empty) {
            continue;
        }
        if let Some((kafka, ouzel)) = both(things, kafka, ouzel, report) {
            let missing = kafka.difference(&ouzel);
            report.findings.extend(missing.map(|line| Finding::new(Kind::Access, format!("ouzel is missing {line}"))));
        }
    }
    Ok(())
}

/// Returns the lists of both clusters, or reports the one that cannot be read.
fn both<T>(things: &str, kafka: Result<T, String>, ouzel: Result<T, String>, report: &mut Report) -> Option<(T, T)> {
    let (cluster, reason) = match (kafka, ouzel) {
        (Ok(kafka), Ok(ouzel)) => return Some((kafka, ouzel)),
        (Err(reason), _) => ("Kafka", reason),
        (_, Err(reason)) => ("ouzel", reason),
    };
    report.add(Finding::new(Kind::Access, format!("cannot read the {things} on {cluster}: {reason}")));
    None
}

fn compare_acls(kafka: Acls, ouzel: Acls, args: &CheckArgs, report: &mut Report) {
    report.acls = kafka.as_ref().map_or(0, |acls| acls.len() as u64);
    let (kafka, ouzel) = match (kafka, ouzel) {
        (None, None) => return,
        (Some(_), None) => {
            return report
                .add(Finding::new(Kind::Access, "Kafka has access control, but ouzel is running without a token"));
        }
        (None, Some(_)) => {
            return report.add(Finding::new(Kind::Note, "only ouzel has access control, so applications need ACLs"));
        }
        (Some(kafka), Some(ouzel)) => (kafka, ouzel),
    };
    let is_compared = |acl: &&AclBinding| {
        !acl.principal.strip_prefix(USER_PREFIX).is_some_and(|user| matches(&args.skipped_users, user))
    };
    for acl in kafka.difference(&ouzel).filter(is_compared) {
        report.add(Finding::new(Kind::Access, format!("ouzel is missing the ACL: {acl}")));
    }
    for acl in ouzel.difference(&kafka).filter(is_compared) {
        let kind = if acl.permission == Permission::Deny { Kind::Access } else { Kind::Note };
        report.add(Finding::new(kind, format!("only ouzel has the ACL: {acl}")));
    }
}

/// Reads all ACLs.
///
/// # Errors
/// Fails if the cluster does not respond, refuses the request, or has an ACL of an unknown kind.
pub async fn acls(side: &mut Side) -> Result<Acls, RunError> {
    let all = AclBindingFilter::default();
    let response = side.cluster.call(&DescribeAclsRequest::from(AclFilter::from(&all))).await?;
    let described: DescribeAclsResponse<'_> = response.decode()?;
    if described.error_code == KafkaError::SECURITY_DISABLED {
        return Ok(None);
    }
    RunError::check(ApiKey::DescribeAcls, described.error_code, None)?;
    let mut acls = BTreeSet::new();
    for resource in &described.resources {
        for acl in &resource.acls {
            let rule = AclCreation {
                resource_type: resource.resource_type,
                resource_name: resource.resource_name,
                resource_pattern_type: resource.pattern_type,
                principal: acl.principal,
                host: acl.host,
                operation: acl.operation,
                permission_type: acl.permission_type,
            };
            acls.insert(rule.parse().ok_or_else(|| response.bad(format!("an ACL of an unknown kind: {rule:?}")))?);
        }
    }
    Ok(Some(acls))
}

/// Reads the users who have a SCRAM password, except those that match one of the patterns in `skipped`.
///
/// # Errors
/// Fails if the cluster does not respond, refuses the request, or uses an unknown mechanism.
pub async fn users(side: &mut Side, skipped: &[String]) -> Result<Vec<ScramUser>, RunError> {
    // An empty list means all users, as null does. But with null, Kafka sends no response to a login without the right.
    let response = side.cluster.call(&DescribeUserScramCredentialsRequest::default()).await?;
    let described: DescribeUserScramCredentialsResponse<'_> = response.decode()?;
    RunError::check(ApiKey::DescribeUserScramCredentials, described.error_code, None)?;
    let mut users = Vec::new();
    for user in described.results.iter().filter(|user| !matches(skipped, user.user)) {
        RunError::check(ApiKey::DescribeUserScramCredentials, user.error_code, Some(user.user))?;
        let mechanisms: Option<Vec<_>> =
            user.credential_infos.iter().map(|credential| ScramMechanism::from_repr(credential.mechanism)).collect();
        let mechanisms = mechanisms.ok_or_else(|| response.bad("a password for an unknown mechanism"))?;
        users.push(ScramUser { name: user.user.to_owned(), mechanisms });
    }
    Ok(users)
}

/// Reads all quotas, including those of kinds that ouzel does not know.
///
/// # Errors
/// Fails if the cluster does not respond or refuses the request.
pub async fn quotas(side: &mut Side) -> Result<Vec<EntityQuotas>, RunError> {
    let response = side.cluster.call(&DescribeClientQuotasRequest::default()).await?;
    let described: DescribeClientQuotasResponse<'_> = response.decode()?;
    RunError::check(ApiKey::DescribeClientQuotas, described.error_code, None)?;
    let mut quotas = Vec::new();
    for entry in described.entries.iter().flatten() {
        let entity = entry.entity.iter().map(|part| (part.entity_type.to_owned(), part.entity_name.map(str::to_owned)));
        let values = entry.values.iter().map(|quota| (quota.key.to_owned(), quota.value.0));
        quotas.push(EntityQuotas { entity: entity.collect(), values: values.collect() });
    }
    Ok(quotas)
}

async fn user_lines(side: &mut Side, args: &CheckArgs) -> Result<BTreeSet<String>, RunError> {
    let mut lines = BTreeSet::new();
    for ScramUser { name, mechanisms } in users(side, &args.skipped_users).await? {
        lines.extend(mechanisms.iter().map(|mechanism| format!("the user {name} with {mechanism}")));
    }
    Ok(lines)
}

async fn quota_lines(side: &mut Side, args: &CheckArgs) -> Result<BTreeSet<String>, RunError> {
    let mut lines = BTreeSet::new();
    for quotas in quotas(side).await? {
        if quotas.user().is_some_and(|name| matches(&args.skipped_users, name)) {
            continue;
        }
        let entity = quotas.entity_name();
        lines.extend(quotas.values.iter().map(|(key, value)| format!("the quota {key}={value} of {entity}")));
    }
    Ok(lines)
}
