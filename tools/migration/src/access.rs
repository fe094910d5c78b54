//! The comparison of ACLs, of users with passwords, and of quotas. Each becomes a line of text, and ouzel must have
//! every line of Kafka.

use std::collections::BTreeSet;

use ouzel_protocol::access::{AclBinding, AclBindingFilter, Permission, ScramMechanism, USER_PREFIX};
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
pub(crate) type Acls = Option<BTreeSet<AclBinding>>;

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
        let users = side.retried(async |side| settled(users(side, args).await)).await?;
        Ok::<_, CheckError>([users, side.retried(async |side| settled(quotas(side, args).await)).await?])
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

async fn acls(side: &mut Side) -> Result<Acls, RunError> {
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

async fn users(side: &mut Side, args: &CheckArgs) -> Result<BTreeSet<String>, RunError> {
    // An empty list means all users, as null does. But with null, Kafka sends no response to a login without the right.
    let response = side.cluster.call(&DescribeUserScramCredentialsRequest::default()).await?;
    let described: DescribeUserScramCredentialsResponse<'_> = response.decode()?;
    RunError::check(ApiKey::DescribeUserScramCredentials, described.error_code, None)?;
    let mut lines = BTreeSet::new();
    for user in described.results.iter().filter(|user| !matches(&args.skipped_users, user.user)) {
        RunError::check(ApiKey::DescribeUserScramCredentials, user.error_code, Some(user.user))?;
        for credential in &user.credential_infos {
            let mechanism = ScramMechanism::from_repr(credential.mechanism);
            let mechanism = mechanism.ok_or_else(|| response.bad("a password for an unknown mechanism"))?;
            lines.insert(format!("the user {} with {mechanism}", user.user));
        }
    }
    Ok(lines)
}

async fn quotas(side: &mut Side, args: &CheckArgs) -> Result<BTreeSet<String>, RunError> {
    let response = side.cluster.call(&DescribeClientQuotasRequest::default()).await?;
    let described: DescribeClientQuotasResponse<'_> = response.decode()?;
    RunError::check(ApiKey::DescribeClientQuotas, described.error_code, None)?;
    let mut lines = BTreeSet::new();
    for entry in described.entries.iter().flatten() {
        let mut users = entry.entity.iter().filter(|part| part.entity_type == "user");
        if users.any(|user| user.entity_name.is_some_and(|name| matches(&args.skipped_users, name))) {
            continue;
        }
        let parts = entry.entity.iter().map(|part| match part.entity_name {
            Some(name) => format!("{} {name}", part.entity_type),
            None => format!("each {}", part.entity_type),
        });
        let entity = Vec::from_iter(parts.collect::<BTreeSet<_>>()).join(" and ");
        lines.extend(entry.values.iter().map(|quota| format!("the quota {}={} of {entity}", quota.key, quota.value.0)));
    }
    Ok(lines)
}
