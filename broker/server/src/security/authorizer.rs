//! Decides what one client is allowed to do. All permission checks, in both protocols and in the admin server, go
//! through this module.

use std::net::SocketAddr;
use std::sync::Arc;

use ouzel_broker_core::access::{Access, Resource, Subject};
use ouzel_broker_core::limits::ACCESS_NAME_BYTES_MAX;
use ouzel_broker_core::metadata::internal::SCHEMAS_TOPIC;
use ouzel_broker_core::{GroupSetting, MetadataImage};
use ouzel_protocol::ErrorCode;
use ouzel_protocol::access::{
    ADMIN_USER, ANONYMOUS_USER, Operation, Operations, ResourceType, TOKEN_USER, USER_PREFIX,
};
use ouzel_protocol::holders::Holder;
use ouzel_protocol::native::{MirrorDescription, MirrorProblemKind};
use ouzel_security::server::login::Identity;

use crate::security::audit::AuditLine;
use crate::security::keys::Keys;
use crate::security::node_security::{Security, SecurityMode};
use crate::security::violations::MissingSecurity;

/// The refusal of an operation.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Denial {
    /// The code for the type of the resource.
    pub code: ErrorCode,
    /// A human-readable description of the missing permission, which names the resource.
    pub message: String,
}

/// A client, and the ACLs of one metadata version.
#[derive(Clone, Debug)]
pub struct Authorizer {
    security: Arc<Security>,
    pub(crate) access: Arc<Access>,
    /// `None` until the client has authenticated.
    identity: Option<Identity>,
    principal: String,
    holder: Holder,
    is_super: bool,
    address: SocketAddr,
    pub(crate) client_id: String,
}

impl Authorizer {
    /// Describes a client. Without an `identity`, a node that enforces security allows it nothing.
    pub fn new(
        security: &Arc<Security>,
        access: Arc<Access>,
        address: SocketAddr,
        identity: Option<Identity>,
        client_id: String,
    ) -> Self {
        let user = identity.as_ref().map_or(ANONYMOUS_USER, |identity| &identity.user);
        let principal = format!("{USER_PREFIX}{user}");
        // In Kafka's settings, `admin` is a name like any other.
        let is_built_in =
            [ADMIN_USER, TOKEN_USER].contains(&user) && security.config.concessions.credentials(user).is_empty();
        let is_super = is_built_in || security.config.super_users.contains(&principal);
        Self {
            security: Arc::clone(security),
            access,
            is_super: is_super && identity.is_some(),
            holder: if identity.is_some() { Holder::named(&principal) } else { Holder::address(address.ip()) },
            identity,
            principal,
            address,
            client_id,
        }
    }

    /// Returns the same client with the newest users and ACLs of the node. A revoked password counts as no
    /// authentication.
    #[must_use]
    pub fn renewed(&self) -> Self {
        let newest = Self { access: self.security.access().unwrap_or_default(), ..self.clone() };
        if newest.is_revoked() {
            return Self::new(&self.security, newest.access, self.address, None, newest.client_id);
        }
        newest
    }

    /// Returns the result of the client's authentication.
    pub fn identity(&self) -> Option<&Identity> {
        self.identity.as_ref()
    }

    /// Returns the name of the user, which is `ANONYMOUS` without authentication.
    pub fn user(&self) -> &str {
        &self.principal[USER_PREFIX.len()..]
    }

    /// Returns the holder to which shared tables charge the client's entries.
    pub fn holder(&self) -> &Holder {
        &self.holder
    }

    /// Returns the principal for the audit log; `None` on a node without a token, which keeps none.
    pub fn audited_principal(&self) -> Option<&str> {
        (self.security.mode() != SecurityMode::Open).then_some(&self.principal)
    }

    /// Returns whether the password with which the client has authenticated is no longer valid.
    pub fn is_revoked(&self) -> bool {
        let Some(Identity { user, credential: Some(credential), .. }) = &self.identity else { return false };
        let is_valid =
            |keys: Arc<Keys>| keys.built_in.or_stored(user, self.access.credentials(user)).contains(credential);
        let is_declared = self.security.config.concessions.credentials(user).contains(credential);
        !is_declared && !self.security.keys().is_some_and(is_valid)
    }

    /// Checks an operation that the client has asked for, and records a denial.
    ///
    /// # Errors
    /// No ACL allows the operation, and the node enforces security.
    pub fn check(&self, operation: Operation, resource: Resource<'_>) -> Result<(), Denial> {
        if self.is_permitted(operation, resource) { Ok(()) } else { self.deny(operation, resource) }
    }

    /// Checks an operation on a topic that the same operation on the cluster allows too.
    ///
    /// # Errors
    /// As for [`check`](Self::check).
    pub fn check_cluster_or_topic(&self, operation: Operation, topic: &str) -> Result<(), Denial> {
        let on_cluster = self.is_permitted(operation, Resource::CLUSTER);
        if on_cluster { Ok(()) } else { self.check(operation, Resource::topic(topic)) }
    }

    /// Checks that the client may change users and ACLs, or enforce security. A permissive node makes no exception: the
    /// change would outlast that mode.
    ///
    /// # Errors
    /// No ACL allows Alter on the cluster.
    pub fn check_grant(&self) -> Result<(), Denial> {
        if self.may_grant() { Ok(()) } else { Err(self.denial(Operation::Alter, Resource::CLUSTER)) }
    }

    /// Checks the topic for dead letters that changes of a group's settings name. The broker later writes to that topic
    /// without a principal.
    ///
    /// # Errors
    /// No ACL allows Write on the topic, and the node enforces security.
    pub fn check_group_settings(&self, changes: &[(String, Option<String>)]) -> Result<(), Denial> {
        let setting = GroupSetting::DEAD_LETTER_TOPIC;
        let named = changes.iter().filter(|(name, _)| name == setting.name);
        let topics = named.filter_map(|(_, text)| setting.normalized(text.as_deref()?));
        topics
            .filter(|topic| !topic.is_empty())
            .try_for_each(|topic| self.check(Operation::Write, Resource::topic(&topic)))
    }

    /// Checks that the client may reset or delete the positions of a group, as far as its dead letters are concerned.
    /// Each reset lets a worker reject the same jobs again, so in a loop it could write any amount to that topic.
    ///
    /// # Errors
    /// The group has a dead-letter topic, no ACL allows Write on it, and the node enforces security.
    pub fn check_group_reset(&self, image: &MetadataImage, group: &str) -> Result<(), Denial> {
        match &image.group_rules(group).dead_letters {
            Some(rules) => self.check(Operation::Write, Resource::topic(&rules.topic)),
            None => Ok(()),
        }
    }

    /// Checks that the client may get an id for an idempotent producer.
    pub(crate) fn check_idempotence(&self) -> Result<(), Denial> {
        let writes = self.is_permitted_on_some_topic(Operation::Write);
        if writes { Ok(()) } else { self.check(Operation::IdempotentWrite, Resource::CLUSTER) }
    }

    /// Checks an operation on all existing and future topics whose names begin with `prefix`.
    pub(crate) fn check_prefix(&self, operation: Operation, prefix: &str) -> Result<(), Denial> {
        let on_all = self.has_acl(|access, subject| {
            access.allows_all(subject, operation, Resource::topic(prefix))
                || (self.allows_without_acl() && !access.has_acl_below(Resource::topic(prefix)))
        });
        if on_all { Ok(()) } else { self.deny(operation, Resource::topic(&format!("{prefix}*"))) }
    }

    /// Returns whether [`check`](Self::check) would pass, and records nothing. Lists are filtered with it.
    pub fn allows(&self, operation: Operation, resource: Resource<'_>) -> bool {
        self.security.mode() != SecurityMode::Enforcing || self.is_permitted(operation, resource)
    }

    /// Returns whether [`check_grant`](Self::check_grant) would pass, and records nothing.
    pub fn may_grant(&self) -> bool {
        self.is_permitted(Operation::Alter, Resource::CLUSTER)
    }

    /// Returns whether the client may create a topic of some name.
    pub fn may_create_topics(&self) -> bool {
        self.allows(Operation::Create, Resource::CLUSTER) || self.is_permitted_on_some_topic(Operation::Create)
    }

    /// Returns whether the client may know of a topic.
    pub fn sees_topic(&self, name: &str) -> bool {
        self.allows(Operation::Describe, Resource::topic(name))
    }

    /// Returns as much of a mirror as this client may see. Some problems name groups, users, subjects or other
    /// topics, so their text needs the right to describe the cluster.
    pub fn view_of_mirror(&self, mut mirror: MirrorDescription) -> Option<MirrorDescription> {
        use MirrorProblemKind::{Access, Group, Schema, Unmirrored};

        if !self.allows(Operation::Describe, Resource::CLUSTER) {
            let problems = mirror.report.problems.iter_mut();
            for problem in problems.filter(|problem| matches!(problem.kind, Access | Group | Schema | Unmirrored)) {
                "the details need the right to describe the cluster".clone_into(&mut problem.text);
            }
        }
        self.sees_topic(&mirror.name).then_some(mirror)
    }

    /// Returns all operations that the client may do with a resource.
    pub fn operations(&self, resource: Resource<'_>) -> Operations {
        resource.0.operations().iter().copied().filter(|operation| self.allows(*operation, resource)).collect()
    }

    /// Records that a permissive node has let the client through although it does not meet a requirement.
    pub fn note_violation(&self, lack: MissingSecurity) {
        let client = (self.address.ip().to_canonical(), self.client_id.clone(), self.principal.clone());
        self.security.violations.note(client, lack);
    }

    /// Records that the client has read records of a topic over HTTP.
    pub fn audit_read(&self, topic: &str) {
        if self.security.mode() != SecurityMode::Open {
            self.audit_line("read", "done", &Operation::Read.to_string(), &Resource::topic(topic).to_string()).write();
        }
    }

    /// Records that the client has produced a record to a topic over HTTP, or may have.
    pub fn audit_write(&self, topic: &str, is_done: bool) {
        if self.security.mode() != SecurityMode::Open {
            let result = if is_done { "done" } else { "unknown" };
            self.audit_line("write", result, &Operation::Write.to_string(), &Resource::topic(topic).to_string())
                .write();
        }
    }

    fn is_permitted(&self, operation: Operation, resource: Resource<'_>) -> bool {
        // This topic has the schemas of all topics, so an ACL for `*` must not get around one that denies some of them.
        let reads_all_schemas =
            operation == Operation::Read && resource.0 == ResourceType::Topic && resource.1 == SCHEMAS_TOPIC;
        if reads_all_schemas && !self.may_grant() {
            return false;
        }

        self.has_acl(|access, subject| {
            access.allows(subject, operation, resource) || (self.allows_without_acl() && !access.has_acl_on(resource))
        })
    }

    fn is_permitted_on_some_topic(&self, operation: Operation) -> bool {
        self.has_acl(|access, subject| {
            self.allows_without_acl() || access.allows_any(subject, operation, ResourceType::Topic)
        })
    }

    fn allows_without_acl(&self) -> bool {
        self.security.config.concessions.allows_without_acl
    }

    fn has_acl(&self, allows: impl FnOnce(&Access, Subject<'_>) -> bool) -> bool {
        self.is_super
            || self.security.mode() == SecurityMode::Open
            || (self.identity.is_some()
                && allows(&self.access, Subject { principal: &self.principal, host: self.address.ip() }))
    }

    fn deny(&self, operation: Operation, resource @ Resource(kind, name): Resource<'_>) -> Result<(), Denial> {
        if self.security.mode() == SecurityMode::Enforcing {
            return Err(self.denial(operation, resource));
        }
        // A permissive node lists a client without authentication anyway.
        if self.identity.is_some() {
            self.audit_denial("would-deny", operation, resource);
        }
        let name = &name[..name.floor_char_boundary(ACCESS_NAME_BYTES_MAX)];
        self.note_violation(MissingSecurity::Acl(operation, kind, name.to_owned()));
        Ok(())
    }

    /// Records a denial, and returns it.
    fn denial(&self, operation: Operation, resource: Resource<'_>) -> Denial {
        self.audit_denial("denied", operation, resource);
        let code = match resource.0 {
            ResourceType::Topic => ErrorCode::TopicAuthorizationFailed,
            ResourceType::Group => ErrorCode::GroupAuthorizationFailed,
            ResourceType::TransactionalId => ErrorCode::TransactionalIdAuthorizationFailed,
            _ => ErrorCode::ClusterAuthorizationFailed,
        };
        let remedy =
            if self.identity.is_some() { "see `ouzel acl add --help`" } else { "authenticate, or pass --token-file" };
        Denial {
            code,
            message: format!("{} is not authorized for {operation} on {resource}; {remedy}", self.principal),
        }
    }

    fn audit_denial(&self, result: &'static str, operation: Operation, resource: Resource<'_>) {
        self.security.audit.denial(&self.audit_line("access", result, &operation.to_string(), &resource.to_string()));
    }

    fn audit_line<'a>(
        &'a self,
        event: &'static str,
        result: &'static str,
        operation: &'a str,
        resource: &'a str,
    ) -> AuditLine<'a> {
        AuditLine {
            event,
            result,
            principal: &self.principal,
            address: self.address,
            client_id: &self.client_id,
            operation,
            resource: Some(resource),
            credential: None,
            reason: None,
        }
    }
}
