//! Copies ACLs and quotas, and lists the users that are missing, because Kafka does not reveal passwords.
//!
//! The source is not trusted, so it must not be able to make anyone an administrator here, or to lock ours out. That is
//! why we never remove or overwrite anything, and leave out ACLs on the cluster, ACLs that would open or lock this
//! cluster's own topics, groups and transactional ids, and quotas that could apply to our built-in users.

use std::collections::{BTreeMap, BTreeSet};

use ouzel_client::{Admin, ClientError};
use ouzel_migration::access::{self as source_access, EntityQuotas, ScramUser};
use ouzel_migration::error::settled;
use ouzel_migration::side::Side;
use ouzel_protocol::access::{
    ADMIN_USER, AclBinding, AclBindingFilter, PatternType, Permission, QuotaEntity, QuotaKey, ResourceType, TOKEN_USER,
    WILDCARD,
};
use ouzel_protocol::native::{MirrorProblem, MirrorProblemKind};
use ouzel_protocol::units::counted;
use ouzel_toolkit::kafka::RunError;

use crate::copier::Copier;
use crate::error::MirrorError;
use crate::groups::read_groups;
use crate::selection::{INTERNAL_PREFIX, INTERNAL_TOPICS, Selection, is_internal};

/// The most ACLs that we accept from a source, which is as many as a cluster can store.
const SOURCE_ACL_COUNT_MAX: usize = 40_000;
/// The most quotas that we accept from a source. Each of them may cost a request.
const SOURCE_QUOTA_COUNT_MAX: usize = 20_000;
const ACLS_PER_REQUEST: usize = 100;
/// The length to which a problem is cut, because it may quote the source.
const PROBLEM_CHARACTERS_MAX: usize = 400;
const NAMED_USER_COUNT_MAX: usize = 10;
const BUILT_IN_USERS: [&str; 2] = [ADMIN_USER, TOKEN_USER];

/// Adds the source's ACLs and quotas that are missing here. Returns one problem for each kind of difference that
/// remains.
pub(crate) async fn copy(copier: &Copier) -> Vec<MirrorProblem> {
    let mut problems = Vec::new();
    if let Err(unreachable) = copy_all(copier, &mut problems).await {
        problems.push(unreachable);
    }
    problems.iter().map(|text| problem(text)).collect()
}

/// Fails if the source does not respond, so that we only wait for it once.
async fn copy_all(copier: &Copier, problems: &mut Vec<String>) -> Result<(), String> {
    let (source, admin) = (&mut copier.source.lease(), &copier.admin);
    match read(source, async |side| source_access::acls(side).await).await? {
        Ok(Some(acls)) => match copy_acls(acls, copier).await {
            Ok(found) => problems.extend(found),
            Err(error) => problems.push(format!("cannot copy the ACLs: {error}")),
        },
        Ok(None) => {}
        Err(reason) => problems.push(format!("cannot read the source's ACLs: {reason}")),
    }

    problems.extend(match read(source, async |side| source_access::quotas(side).await).await? {
        Ok(quotas) => {
            copy_quotas(&quotas, admin).await.unwrap_or_else(|error| Some(format!("cannot copy the quotas: {error}")))
        }
        Err(reason) => Some(format!("cannot read the source's quotas: {reason}")),
    });

    problems.extend(match read(source, async |side| source_access::users(side, &[]).await).await? {
        Ok(users) => {
            missing_users(&users, admin).await.unwrap_or_else(|error| Some(format!("cannot list our users: {error}")))
        }
        Err(reason) => Some(format!("cannot read the source's users: {reason}")),
    });
    Ok(())
}

/// Sends a request with retries. The outer error means that the source is unreachable, and the inner that it refused.
async fn read<T>(
    source: &mut Side,
    request: impl AsyncFn(&mut Side) -> Result<T, RunError>,
) -> Result<Result<T, String>, String> {
    let outcome = source.retried(async |side| settled(request(side).await)).await;
    outcome.map_err(|error| format!("cannot copy ACLs and quotas: {error}"))
}

async fn copy_acls(mut wanted: BTreeSet<AclBinding>, copier: &Copier) -> Result<Vec<String>, MirrorError> {
    let admin = &copier.admin;
    wanted.retain(is_copied);
    if wanted.len() > SOURCE_ACL_COUNT_MAX {
        return Ok(vec![format!("no ACL was copied, because the source has more than {SOURCE_ACL_COUNT_MAX}")]);
    }

    let present = our_acls(admin).await?;
    let missing = Vec::from_iter(wanted.difference(&present).cloned());
    let own = if missing.is_empty() { Vec::new() } else { own_resources(copier).await? };
    let affects_own = |acl: &AclBinding| {
        opens_internal_topic(acl) || own.iter().any(|(kind, name)| acl.resource_type == *kind && acl.covers(name))
    };
    let (withheld, missing): (Vec<_>, Vec<_>) = missing.into_iter().partition(affects_own);
    let (denials, allows): (Vec<_>, Vec<_>) = missing.into_iter().partition(|acl| acl.permission == Permission::Deny);

    let mut problems = Vec::new();
    if let Some(first) = withheld.first() {
        let count = counted(withheld.len(), "ACL");
        problems.push(format!(
            "{count} would apply to this cluster's own topics, groups or transactions, so add by hand: {first}"
        ));
    }

    // Without one of the denials, an allow could grant more here than it does at the source.
    let is_pattern = |acl: &AclBinding| acl.pattern_type == PatternType::Prefixed || acl.name == WILDCARD;
    let withheld_denial = withheld.iter().find(|acl| acl.permission == Permission::Deny && is_pattern(acl));
    let rejected = add_acls(&denials, admin).await?;
    if let Some(rejected) = rejected.or(withheld_denial.map(|acl| format!("you have to add this one by hand: {acl}"))) {
        problems.push(format!("no ACL that allows access is copied until all denials are, but {rejected}"));
    } else {
        problems.extend(add_acls(&allows, admin).await?);
    }

    let extra = Vec::from_iter(present.difference(&wanted));
    if let Some(first) = extra.first() {
        problems.push(format!(
            "this cluster has {} that the source does not have, such as: {first}; the copier never deletes an ACL, so \
             check whether the source has revoked it",
            counted(extra.len(), "ACL")
        ));
    }
    Ok(problems)
}

/// Returns the topics here that don't follow this source, the groups that may read them, and all transactional ids,
/// since those are never copied. Internal topics don't count, or else no wildcard could ever be copied.
async fn own_resources(copier: &Copier) -> Result<Vec<(ResourceType, String)>, MirrorError> {
    let mut topics = BTreeSet::from_iter(copier.admin.list_topics().await?.into_iter().map(|(name, ..)| name));
    topics.retain(|name| !is_internal(name));
    for mirror in copier.admin.mirrors().await?.iter().filter(|mirror| copier.follows(mirror)) {
        topics.remove(&mirror.name);
    }

    let mut own = Vec::new();
    for (name, group) in read_groups(&copier.target, &Selection::default()).await? {
        let is_own = match group {
            // A group that has not committed yet could be reading any topic.
            Ok(group) if group.offsets.is_empty() => !topics.is_empty(),
            Ok(group) => group.offsets.keys().any(|(topic, _)| topics.contains(topic)),
            Err(_) => true,
        };
        if is_own {
            own.push((ResourceType::Group, name));
        }
    }
    own.extend(topics.into_iter().map(|name| (ResourceType::Topic, name)));
    own.extend(copier.admin.transactions().await?.into_iter().map(|one| (ResourceType::TransactionalId, one.id)));
    Ok(own)
}

/// Returns whether an ACL allows access to an internal topic by its name or a prefix. The topic need not exist yet.
fn opens_internal_topic(acl: &AclBinding) -> bool {
    let covers_one = INTERNAL_TOPICS.into_iter().chain([INTERNAL_PREFIX]).any(|name| acl.covers(name));
    acl.resource_type == ResourceType::Topic
        && acl.permission == Permission::Allow
        && acl.name != WILDCARD
        && (covers_one || is_internal(&acl.name))
}

/// Adds ACLs, and describes those that were rejected.
async fn add_acls(acls: &[AclBinding], admin: &Admin) -> Result<Option<String>, ClientError> {
    let mut first_error = None;
    for chunk in acls.chunks(ACLS_PER_REQUEST) {
        match admin.create_acls(chunk).await {
            Ok(()) => {}
            Err(error) if affects_every_request(&error) => return Err(error),
            Err(error) => first_error = first_error.or(Some(error)),
        }
    }
    let Some(error) = first_error else { return Ok(None) };

    // The broker adds the valid ACLs of a request, and the error does not say which ones those were.
    let present = our_acls(admin).await?;
    let rejected = Vec::from_iter(acls.iter().filter(|acl| !present.contains(acl)));
    let count = counted(rejected.len(), "ACL");
    Ok(rejected.first().map(|first| format!("{count} could not be copied ({error}), such as: {first}")))
}

async fn our_acls(admin: &Admin) -> Result<BTreeSet<AclBinding>, ClientError> {
    Ok(admin.acls(&AclBindingFilter::default()).await?.into_iter().filter(is_copied).collect())
}

fn is_copied(acl: &AclBinding) -> bool {
    acl.resource_type != ResourceType::Cluster
}

/// Adds the quotas that are not set here, and describes those that still differ.
async fn copy_quotas(wanted: &[EntityQuotas], admin: &Admin) -> Result<Option<String>, ClientError> {
    if wanted.iter().map(|quotas| quotas.values.len()).sum::<usize>() > SOURCE_QUOTA_COUNT_MAX {
        return Ok(Some(format!("no quota was copied, because the source has more than {SOURCE_QUOTA_COUNT_MAX}")));
    }

    let present = BTreeMap::from_iter(admin.quotas().await?);
    let mut failed_count = 0_usize;
    let mut first_failure = None;
    for quotas in wanted.iter().filter(|quotas| !BUILT_IN_USERS.iter().any(|user| quotas.user() == Some(user))) {
        for (key, value) in &quotas.values {
            let Some(reason) = add_quota(quotas, key, *value, &present, admin).await? else { continue };
            failed_count += 1;
            first_failure.get_or_insert_with(|| format!("{key}={value} of {}: {reason}", quotas.entity_name()));
        }
    }
    Ok(first_failure.map(|first| format!("{} could not be copied, such as {first}", counted(failed_count, "quota"))))
}

/// Adds a quota unless it is set already. Returns the reason if it does not have the source's value afterwards.
async fn add_quota(
    quotas: &EntityQuotas,
    key: &str,
    value: f64,
    present: &BTreeMap<QuotaEntity, BTreeMap<QuotaKey, u64>>,
    admin: &Admin,
) -> Result<Option<String>, ClientError> {
    let entity = QuotaEntity::from_parts(quotas.entity.iter().map(|(kind, name)| (&**kind, name.as_deref())));
    let (Some(entity), Ok(key)) = (entity, key.parse::<QuotaKey>()) else {
        return Ok(Some("ouzel does not enforce this kind of quota".to_owned()));
    };
    // The cast saturates, and turns NaN into 0, which the broker rejects.
    let rate = value as u64;
    if let Some(ours) = present.get(&entity).and_then(|rates| rates.get(&key)) {
        return Ok((*ours != rate).then(|| format!("it is {ours} here, and the copier never overwrites a quota")));
    }

    if quotas.user().is_none() {
        return Ok(Some(
            "it names no user and would apply to this cluster's own clients, so set it by hand".to_owned(),
        ));
    }

    match admin.set_quota(&entity, key, Some(rate)).await {
        Ok(()) => Ok(None),
        Err(error) if affects_every_request(&error) => Err(error),
        Err(error) => Ok(Some(error.to_string())),
    }
}

async fn missing_users(wanted: &[ScramUser], admin: &Admin) -> Result<Option<String>, ClientError> {
    let mut missing = BTreeSet::from_iter(wanted.iter().map(|user| user.name.as_str()));
    missing.retain(|name| !BUILT_IN_USERS.contains(name));
    if missing.is_empty() {
        return Ok(None);
    }

    for user in admin.users().await? {
        missing.remove(user.name.as_str());
    }
    if missing.is_empty() {
        return Ok(None);
    }

    let count = counted(missing.len(), "user");
    let more = if missing.len() > NAMED_USER_COUNT_MAX { ", ..." } else { "" };
    let names = Vec::from_iter(missing.into_iter().take(NAMED_USER_COUNT_MAX)).join(", ");
    Ok(Some(format!("passwords cannot be copied, so create {count} of the source here: {names}{more}")))
}

fn affects_every_request(error: &ClientError) -> bool {
    error.is_retriable() || error.is_denied() || error.code().is_none()
}

fn problem(text: &str) -> MirrorProblem {
    let characters = text.chars().take(PROBLEM_CHARACTERS_MAX);
    let text = characters.map(|character| if character.is_control() { '?' } else { character }).collect();
    MirrorProblem { kind: MirrorProblemKind::Access, partition: None, text }
}
