//! Users, ACLs and quotas as one value, and the decisions that follow from them. It is a part of the metadata, and
//! changes as that does: `check` refuses a change or accepts it, and `apply` decides nothing more. A clone is cheap.

mod acls;
mod change;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use ouzel_protocol::access::{AclBinding, QuotaEntity, QuotaKey, QuotaName, ScramCredential, ScramMechanism};
use rpds::{RedBlackTreeMapSync, RedBlackTreeSetSync};

use self::acls::Acls;
pub use acls::{Resource, Subject};
pub use change::AccessChange;

/// The users, ACLs and quotas of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Access {
    is_enforced: bool,
    is_token_required: bool,
    /// The credentials that were set before the token was required. Empty until then, and after the enforcement.
    early_credentials: RedBlackTreeSetSync<(String, ScramMechanism)>,
    /// The credentials of each user, one for each of its mechanisms.
    users: RedBlackTreeMapSync<String, Vec<ScramCredential>>,
    acls: Acls,
    quotas: RedBlackTreeMapSync<QuotaEntity, BTreeMap<QuotaKey, u64>>,
    /// The values of Kafka's quotas that we don't enforce, as text. Every entity here is also in `quotas`, even if it
    /// has no byte rate, so that one limit covers both.
    stored_quotas: RedBlackTreeMapSync<QuotaEntity, BTreeMap<&'static str, String>>,
}

/// The quota that applies to a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Quota {
    /// The limit on each node.
    pub bytes_per_second: u64,
    /// The clients that share the limit. No part of it is a default.
    pub sharers: QuotaEntity,
}

impl Access {
    /// Returns whether the cluster has given up plain connections for good. No node starts without a token then.
    pub fn is_enforced(&self) -> bool {
        self.is_enforced
    }

    /// Returns whether all nodes have had the token at once. Links must prove it from then on.
    pub fn is_token_required(&self) -> bool {
        self.is_token_required || self.is_enforced
    }

    /// Returns the users with a password from the time in which a stranger could set one, ordered by name.
    pub fn early_users(&self) -> Vec<&str> {
        if !self.is_token_required() {
            return self.users.keys().map(String::as_str).collect();
        }
        let mut users: Vec<_> = self.early_credentials.iter().map(|(user, _)| user.as_str()).collect();
        users.dedup();
        users
    }

    /// Returns the users with their credentials, ordered by name.
    pub fn users(&self) -> impl ExactSizeIterator<Item = (&str, &[ScramCredential])> {
        self.users.iter().map(|(name, credentials)| (name.as_str(), credentials.as_slice()))
    }

    /// Returns the credentials of a user. An unknown user has none.
    pub fn credentials(&self, user: &str) -> &[ScramCredential] {
        self.users.get(user).map_or(&[], Vec::as_slice)
    }

    fn has_credential(&self, user: &str, mechanism: ScramMechanism) -> bool {
        self.credentials(user).iter().any(|credential| credential.mechanism == mechanism)
    }

    /// Returns all ACLs, ordered by resource.
    pub fn acls(&self) -> impl Iterator<Item = &AclBinding> {
        self.acls.iter()
    }

    /// Returns the number of ACLs.
    pub fn acl_count(&self) -> usize {
        self.acls.count
    }

    /// Returns the stored ACL that equals this one.
    pub fn acl(&self, acl: &AclBinding) -> Option<&AclBinding> {
        self.acls.get(acl)
    }

    /// Returns all quotas in bytes per second, ordered by entity.
    pub fn quotas(&self) -> impl ExactSizeIterator<Item = (&QuotaEntity, &BTreeMap<QuotaKey, u64>)> {
        self.quotas.iter()
    }

    /// Returns the quotas of an entity that are stored, but not enforced.
    pub fn stored_quotas(&self, entity: &QuotaEntity) -> impl Iterator<Item = (&'static str, &str)> {
        self.stored_quotas.get(entity).into_iter().flatten().map(|(name, text)| (*name, text.as_str()))
    }

    /// Returns the most specific quota of a client. As in Kafka, the user counts before the client id, and a name
    /// before the default before no such part.
    pub fn quota(&self, user: &str, client_id: &str, key: QuotaKey) -> Option<Quota> {
        if self.quotas.is_empty() {
            return None;
        }
        let named = |name: &str| QuotaName::Named(name.to_owned());
        let choices = |name| [Some(named(name)), Some(QuotaName::Default), None];
        let mut entities = choices(user).into_iter().flat_map(|user| {
            choices(client_id).map(|client_id| QuotaEntity { user: user.clone(), client_id, ip: None })
        });
        entities.find_map(|entity| {
            let bytes_per_second = *self.quotas.get(&entity)?.get(&key)?;
            let user = entity.user.map(|_| named(user));
            let client_id = entity.client_id.map(|_| named(client_id));
            Some(Quota { bytes_per_second, sharers: QuotaEntity { user, client_id, ip: None } })
        })
    }
}
