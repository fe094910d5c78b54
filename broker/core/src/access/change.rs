//! The changes of users, ACLs and quotas: their rules, their effects, and their bytes in commands, records and
//! snapshots. A change is one byte for its kind, and then its fields in the native protocol's encodings.

use std::fmt;
use std::net::IpAddr;

use ouzel_protocol::access::{
    ANONYMOUS_USER, AclBinding, CLUSTER_NAME, QuotaEntity, QuotaKey, ResourceType, ScramCredential, ScramMechanism,
    TOKEN_USER, USER_PREFIX, WILDCARD,
};
use ouzel_protocol::choices;
use rpds::RedBlackTreeSetSync;

use super::Access;
use crate::error::MetadataError;
use crate::kafka_keys::{KafkaKey, Treatment};
use crate::limits::{ACCESS_NAME_BYTES_MAX, ACL_COUNT_MAX, QUOTA_COUNT_MAX, USER_COUNT_MAX};

/// A change of users, ACLs or quotas.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names of the fields suffice")]
pub enum AccessChange {
    /// Gives up plain connections for good.
    Enforce,
    /// Notes that all nodes have the token. Only a single node without peers takes that back.
    RequireToken { is_required: bool },
    /// Sets credentials of a user. The first one creates the user.
    SetCredentials { user: String, credentials: Vec<ScramCredential> },
    /// Deletes credentials of a user. The last one deletes the user. Its ACLs and quotas stay, as in Kafka.
    DeleteCredentials { user: String, mechanisms: Vec<ScramMechanism> },
    /// Adds a rule, unless it exists.
    AddAcl { acl: AclBinding },
    /// Deletes a rule, if it exists.
    DeleteAcl { acl: AclBinding },
    /// Sets or removes quotas. `rates` are in bytes per second, and `stored` has Kafka's other quotas, as text.
    SetQuotas { entity: QuotaEntity, rates: Vec<(QuotaKey, Option<u64>)>, stored: Vec<(String, Option<String>)> },
}

choices! {
    impl AccessChange {
        1: Enforce;
        2: SetCredentials { user, credentials };
        3: DeleteCredentials { user, mechanisms };
        4: AddAcl { acl };
        5: DeleteAcl { acl };
        6: SetQuotas { entity, rates, stored };
        7: RequireToken { is_required };
    }
}

impl AccessChange {
    /// Checks the rules that depend on no state. A change that passes can be encoded.
    pub fn check_form(&self) -> Result<(), MetadataError> {
        let invalid = |detail| MetadataError::InvalidAccess { detail };
        match self {
            Self::Enforce | Self::RequireToken { .. } => Ok(()),
            Self::SetCredentials { user, credentials } => {
                check_user(user, credentials.len())?;
                let detail = "the iteration count must be 4096 to 16384, and the salt and keys must have valid lengths"
                    .to_owned();
                let is_valid = credentials.iter().all(ScramCredential::is_valid);
                if is_valid { Ok(()) } else { Err(MetadataError::InvalidUser { detail }) }
            }
            Self::DeleteCredentials { user, mechanisms } => check_user(user, mechanisms.len()),
            Self::AddAcl { acl } | Self::DeleteAcl { acl } => check_acl(acl).map_err(invalid),
            Self::SetQuotas { entity, rates, stored } => {
                check_quotas(entity, rates).and_then(|()| check_stored_quotas(entity, stored)).map_err(invalid)
            }
        }
    }
}

fn check_user(user: &str, mechanism_count: usize) -> Result<(), MetadataError> {
    let invalid = |detail| MetadataError::InvalidUser { detail };
    check_name("a user name", user).map_err(invalid)?;
    if [TOKEN_USER, ANONYMOUS_USER, WILDCARD].contains(&user) {
        return Err(invalid(format!("the name {user} is reserved")));
    }
    if (1..=2).contains(&mechanism_count) {
        Ok(())
    } else {
        Err(invalid("specify one or both SCRAM mechanisms, each only once".to_owned()))
    }
}

fn check_acl(acl: &AclBinding) -> Result<(), String> {
    check_name("a resource name", &acl.name)?;
    let Some(user) = acl.principal.strip_prefix(USER_PREFIX) else {
        return Err(format!("a principal must begin with {USER_PREFIX}"));
    };
    check_name("a principal name", user)?;
    if acl.resource_type == ResourceType::Cluster && acl.name != CLUSTER_NAME {
        return Err(format!("the cluster resource must be named {CLUSTER_NAME}"));
    }
    // Kafka stores any text, and a deny for a host name then never applies.
    let is_host = acl.host == WILDCARD || acl.host.parse::<IpAddr>().is_ok();
    if is_host { Ok(()) } else { Err(format!("the host must be one IP address, or {WILDCARD}")) }
}

fn check_quotas(entity: &QuotaEntity, rates: &[(QuotaKey, Option<u64>)]) -> Result<(), String> {
    entity.parts().filter_map(|(_, name)| name.as_option()).try_for_each(|name| check_name("a name", name))?;
    if entity.parts().next().is_none() || rates.len() > 2 {
        return Err("a quota needs a user or a client id, and may set each key only once".to_owned());
    }
    if entity.ip.is_some() && (entity.parts().count() > 1 || !rates.is_empty()) {
        return Err("an ip cannot be combined with a user or a client id, and cannot have a byte rate".to_owned());
    }
    if rates.iter().any(|(_, rate)| *rate == Some(0)) { Err("a quota must be above 0".to_owned()) } else { Ok(()) }
}

fn check_stored_quotas(entity: &QuotaEntity, stored: &[(String, Option<String>)]) -> Result<(), String> {
    if stored.len() > 2 {
        return Err("a quota may set each key only once".to_owned());
    }
    for (name, text) in stored {
        let key = KafkaKey::quota(entity, name).filter(|key| key.treatment != Treatment::Honoured);
        let key = key.ok_or("unknown quota for this kind of entity")?;
        if let Some(text) = text {
            key.parse(text).map_err(|error| error.to_string())?;
        }
    }
    Ok(())
}

fn check_name(what: &str, name: &str) -> Result<(), String> {
    if (1..=ACCESS_NAME_BYTES_MAX).contains(&name.len()) && !name.contains(char::is_control) {
        return Ok(());
    }
    Err(format!("{what} must be 1 to {ACCESS_NAME_BYTES_MAX} bytes long and contain no control characters"))
}

impl fmt::Display for AccessChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Enforce => write!(f, "enforce security"),
            Self::RequireToken { is_required: true } => write!(f, "require the token on all nodes"),
            Self::RequireToken { is_required: false } => write!(f, "run without a token again"),
            Self::SetCredentials { user, .. } => write!(f, "set the password of user {user}"),
            Self::DeleteCredentials { user, mechanisms } => {
                write!(f, "delete the password of user {user}")?;
                mechanisms.iter().try_for_each(|mechanism| write!(f, ", {mechanism}"))
            }
            Self::AddAcl { acl } => write!(f, "add ACL: {acl}"),
            Self::DeleteAcl { acl } => write!(f, "delete ACL: {acl}"),
            Self::SetQuotas { entity, rates, stored } => {
                write!(f, "alter the quotas of {entity}")?;
                rates.iter().try_for_each(|(key, rate)| match rate {
                    Some(rate) => write!(f, ", {key}={rate}"),
                    None => write!(f, ", {key} removed"),
                })?;
                stored.iter().try_for_each(|(key, text)| match text {
                    Some(text) => write!(f, ", {key}={text}"),
                    None => write!(f, ", {key} removed"),
                })
            }
        }
    }
}

impl Access {
    /// Checks that a change is legal, and that it stays within the limits.
    pub(crate) fn check(&self, change: &AccessChange) -> Result<(), MetadataError> {
        change.check_form()?;
        let within =
            |count, limit, what| if count < limit { Ok(()) } else { Err(MetadataError::LimitReached { what, limit }) };
        match change {
            AccessChange::SetCredentials { user, .. } if !self.users.contains_key(user) => {
                within(self.users.size(), USER_COUNT_MAX, "users")
            }
            AccessChange::DeleteCredentials { user, mechanisms }
                if !mechanisms.iter().all(|mechanism| self.has_credential(user, *mechanism)) =>
            {
                Err(MetadataError::UnknownUser { user: user.clone() })
            }
            AccessChange::AddAcl { acl } if !self.acls.contains(acl) => within(self.acls.count, ACL_COUNT_MAX, "ACLs"),
            AccessChange::SetQuotas { entity, .. }
                if !self.quotas.contains_key(entity) && self.is_changed_by(change) =>
            {
                within(self.quotas.size(), QUOTA_COUNT_MAX, "entities with quotas")
            }
            _ => Ok(()),
        }
    }

    /// Returns whether a change has an effect. MirrorMaker adds all ACLs again every few minutes.
    pub(crate) fn is_changed_by(&self, change: &AccessChange) -> bool {
        match change {
            AccessChange::Enforce => !self.is_enforced,
            AccessChange::RequireToken { is_required } => *is_required != self.is_token_required,
            AccessChange::AddAcl { acl } => !self.acls.contains(acl),
            AccessChange::DeleteAcl { acl } => self.acls.contains(acl),
            AccessChange::SetQuotas { entity, rates, stored } => {
                let present = self.quotas.get(entity);
                let stored_text = |name: &str| self.stored_quotas.get(entity)?.get(name);
                rates.iter().any(|(key, rate)| present.and_then(|present| present.get(key)) != rate.as_ref())
                    || stored.iter().any(|(name, text)| stored_text(name) != text.as_ref())
            }
            _ => true,
        }
    }

    /// Checks a change and makes it.
    pub fn apply(&mut self, change: &AccessChange) -> Result<(), MetadataError> {
        self.check(change)?;
        match change {
            AccessChange::Enforce => {
                self.is_enforced = true;
                self.early_credentials = RedBlackTreeSetSync::default();
            }
            AccessChange::RequireToken { is_required } => self.require_token(*is_required),
            AccessChange::SetCredentials { user, credentials } => {
                for credential in credentials {
                    self.early_credentials.remove_mut(&(user.clone(), credential.mechanism));
                }
                let mut all = [credentials, self.credentials(user)].concat();
                // The sort is stable, so the new credentials stay.
                all.sort_by_key(|credential| credential.mechanism);
                all.dedup_by_key(|credential| credential.mechanism);
                self.users.insert_mut(user.clone(), all);
            }
            AccessChange::DeleteCredentials { user, mechanisms } => {
                for mechanism in mechanisms {
                    self.early_credentials.remove_mut(&(user.clone(), *mechanism));
                }
                let mut left = self.credentials(user).to_vec();
                left.retain(|credential| !mechanisms.contains(&credential.mechanism));
                self.users =
                    if left.is_empty() { self.users.remove(user) } else { self.users.insert(user.clone(), left) };
            }
            AccessChange::AddAcl { acl } => self.acls.set(acl, true),
            AccessChange::DeleteAcl { acl } => self.acls.set(acl, false),
            AccessChange::SetQuotas { entity, rates, stored } => self.set_quotas(entity, rates, stored),
        }
        Ok(())
    }

    fn set_quotas(
        &mut self,
        entity: &QuotaEntity,
        rates: &[(QuotaKey, Option<u64>)],
        stored: &[(String, Option<String>)],
    ) {
        let mut all_rates = self.quotas.get(entity).cloned().unwrap_or_default();
        for (key, rate) in rates {
            all_rates.remove(key);
            all_rates.extend(rate.map(|rate| (*key, rate)));
        }
        let mut all_stored = self.stored_quotas.get(entity).cloned().unwrap_or_default();
        for (name, text) in stored {
            let name = KafkaKey::quota(entity, name).expect("the change was checked").name;
            all_stored.remove(name);
            all_stored.extend(text.clone().map(|text| (name, text)));
        }

        if all_rates.is_empty() && all_stored.is_empty() {
            self.quotas.remove_mut(entity);
        } else {
            self.quotas.insert_mut(entity.clone(), all_rates);
        }
        if all_stored.is_empty() {
            self.stored_quotas.remove_mut(entity);
        } else {
            self.stored_quotas.insert_mut(entity.clone(), all_stored);
        }
    }

    fn require_token(&mut self, is_required: bool) {
        if std::mem::replace(&mut self.is_token_required, is_required) == is_required {
            return;
        }
        let early_users = self.users.iter().filter(|_| is_required && !self.is_enforced);
        let early = early_users.flat_map(|(user, all)| all.iter().map(|one| (user.clone(), one.mechanism)));
        self.early_credentials = early.collect();
    }

    /// Returns the changes that lead from nothing to this value. A snapshot stores them.
    pub fn as_changes(&self) -> Vec<AccessChange> {
        let credentials = |are_early: bool| {
            self.users.iter().filter_map(move |(user, all)| {
                let mut credentials = all.clone();
                credentials.retain(|one| self.early_credentials.contains(&(user.clone(), one.mechanism)) == are_early);
                (!credentials.is_empty()).then(|| AccessChange::SetCredentials { user: user.clone(), credentials })
            })
        };
        let required = self.is_token_required.then_some(AccessChange::RequireToken { is_required: true });
        let users = credentials(true).chain(required).chain(credentials(false));
        let acls = self.acls().map(|acl| AccessChange::AddAcl { acl: acl.clone() });
        let quotas = self.quotas().map(|(entity, rates)| AccessChange::SetQuotas {
            entity: entity.clone(),
            rates: rates.iter().map(|(key, rate)| (*key, Some(*rate))).collect(),
            stored: self.stored_quotas(entity).map(|(name, text)| (name.to_owned(), Some(text.to_owned()))).collect(),
        });
        self.is_enforced.then_some(AccessChange::Enforce).into_iter().chain(users).chain(acls).chain(quotas).collect()
    }
}
