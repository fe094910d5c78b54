//! The access checks of one connection, which every request of either protocol goes through. The gate knows who the
//! client is, whether its login is still valid, what it may do, and which quotas apply to it.
//!
//! The answers always reflect the shard's latest metadata, so a change to users, ACLs or quotas applies to the next
//! request, and also to requests that are already waiting (rule Q3).

use std::cell::{Cell, Ref, RefCell, RefMut};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use ouzel_broker_core::access::Resource;
use ouzel_protocol::access::{Operation, QuotaKey};
use ouzel_protocol::holders::Holder;
use ouzel_protocol::{ErrorCode, MetadataVersion, TopicId};
use ouzel_runtime::{Account, Instant};
use ouzel_security::server::login::Identity;

use crate::connection::admission::Admission;
use crate::limits::{CLIENT_NAME_BYTES_MAX, LOGIN_REQUEST_COUNT_MAX};
use crate::net::connection_error::ConnectionError;
use crate::requests::api_table::RequiredPermission;
use crate::security::authentication_thread::source_of;
use crate::security::authorizer::Authorizer;
use crate::security::bucket::BucketUser;
use crate::security::node_security::SecurityMode;
use crate::security::produce_quota::is_http_producer;
use crate::security::shown_ca::ShownCa;
use crate::security::violations::MissingSecurity;
use crate::shard::state::ShardState;

/// Decisions about topics that a connection remembers.
const DECISION_COUNT_MAX: usize = 1024;
/// Time after which a permissive node records a connection's violations again.
const VIOLATION_PAUSE: Duration = Duration::from_secs(5);

/// The gate of one connection.
pub(crate) struct Gate {
    state: Rc<ShardState>,
    peer: SocketAddr,
    pub(crate) has_tls: bool,
    /// Set if the listener serves clients without TLS, also under enforcement.
    pub(crate) is_tls_optional: bool,
    /// `None` unless the client relies on the CA that the cluster shows to clients.
    pub(crate) shown_ca: Option<Box<ShownCa>>,
    /// What the client has sent to prove that it is a node's shared producer (`security/produce_quota.rs`).
    pub(crate) producer_proof: Cell<Option<u64>>,
    /// `None` on a node without a token.
    admission: Option<Admission>,
    /// The time that the client has for each request of its authentication, and when the next one is due.
    login_step: Duration,
    login_deadline: Cell<Instant>,
    /// The requests that have come without a valid authentication.
    unauthenticated_count: Cell<u32>,
    account: Cell<Account>,
    /// The time after which the client must authenticate again.
    expires: Cell<Option<Instant>>,
    /// Set if a certificate has authenticated the client. Only a new connection can renew that.
    has_certificate: Cell<bool>,
    standing: RefCell<ClientAccess>,
    /// Set if the session has expired while the next request waited for its quota.
    is_expiry_excused: Cell<bool>,
    /// When a permissive node will next record violations.
    violations_due: Cell<Instant>,
}

/// Everything that follows from the client, the metadata and the keys.
struct ClientAccess {
    authorizer: Authorizer,
    /// The metadata version and the generation of the keys; `None` after the client has changed.
    basis: Option<(MetadataVersion, u64)>,
    is_revoked: bool,
    /// Whether each operation on each topic is allowed.
    decisions: BTreeMap<(TopicId, Operation), bool>,
    /// The use of the account of each [`QuotaKey`].
    sharers: [Option<Rc<BucketUser>>; 2],
}

impl Gate {
    /// Creates the gate of a connection that has finished its TLS handshake, if it has one.
    pub(crate) fn new(
        state: &Rc<ShardState>,
        peer: SocketAddr,
        has_tls: bool,
        admission: Option<Admission>,
        login_step: Duration,
    ) -> Self {
        let now = state.shard.now();
        let authorizer =
            Authorizer::new(&state.security, Arc::clone(state.topics.image().access()), peer, None, String::new());
        let standing = ClientAccess {
            authorizer,
            basis: None,
            is_revoked: false,
            decisions: BTreeMap::new(),
            sharers: [None, None],
        };
        Self {
            state: Rc::clone(state),
            peer,
            has_tls,
            is_tls_optional: false,
            shown_ca: None,
            producer_proof: Cell::new(None),
            admission,
            login_step,
            login_deadline: Cell::new(now + login_step),
            unauthenticated_count: Cell::new(0),
            account: Cell::new(Account::of(source_of(peer.ip()))),
            expires: Cell::new(None),
            has_certificate: Cell::new(false),
            standing: RefCell::new(standing),
            is_expiry_excused: Cell::new(false),
            violations_due: Cell::new(now),
        }
    }

    /// Records a successful authentication, which is valid for `lifetime`.
    pub(crate) fn log_in(&self, identity: Identity, lifetime: Option<Duration>) {
        let ClientAccess { authorizer, basis, .. } = &mut *self.standing.borrow_mut();
        let access = Arc::clone(&authorizer.access);
        *authorizer =
            Authorizer::new(&self.state.security, access, self.peer, Some(identity), authorizer.client_id.clone());
        *basis = None;
        self.unauthenticated_count.set(0);
        self.account.set(Account::of(authorizer.user()));
        self.has_certificate.set(false);
        self.expires.set(lifetime.map(|lifetime| self.state.shard.now() + lifetime));
        self.count_as(authorizer.holder());
    }

    /// Records an authentication with a certificate, which expires after `lifetime`.
    pub(crate) fn log_in_by_certificate(&self, identity: Identity, lifetime: Duration) {
        self.log_in(identity, Some(lifetime));
        self.has_certificate.set(true);
    }

    /// Sets the name that the client has given itself.
    pub(crate) fn set_client_id(&self, client_id: &str) {
        let client_id = &client_id[..client_id.floor_char_boundary(CLIENT_NAME_BYTES_MAX)];
        let mut standing = self.standing.borrow_mut();
        let has_accepted_ca = self.shown_ca.as_deref().is_some_and(ShownCa::accept);
        if has_accepted_ca || standing.authorizer.client_id != client_id {
            client_id.clone_into(&mut standing.authorizer.client_id);
            standing.basis = None;
        }
    }

    /// Returns whether the client must authenticate before it can do anything.
    pub(crate) fn awaits_authentication(&self) -> bool {
        self.is_enforcing() && self.standing.borrow().authorizer.identity().is_none()
    }

    /// Returns whether the node refuses the connection because it has no TLS.
    pub(crate) fn lacks_tls(&self) -> bool {
        !self.has_tls && !self.is_tls_optional && self.is_enforcing()
    }

    /// Returns the account that pays for the connection's time: its user, or its address if it has not authenticated.
    pub(crate) fn account(&self) -> Account {
        self.account.get()
    }

    /// Counts a frame of any kind. Fails if too many have come without a valid authentication.
    pub(crate) fn count_request(&self) -> Result<(), ConnectionError> {
        self.check_login().or_else(|error| {
            self.login_deadline.set(self.state.shard.now() + self.login_step);
            self.unauthenticated_count.update(|count| count + 1);
            if self.unauthenticated_count.get() > LOGIN_REQUEST_COUNT_MAX { Err(error) } else { Ok(()) }
        })
    }

    /// Checks that a request may be handled at all. Its handler checks the permissions.
    pub(crate) fn admit(&self, need: RequiredPermission) -> Result<(), ConnectionError> {
        match self.state.security.mode() {
            SecurityMode::Open => return Ok(()),
            _ if need == RequiredPermission::Nothing => {
                return if self.lacks_tls() { Err(ConnectionError::NoTls) } else { Ok(()) };
            }
            SecurityMode::Permissive => self.note_violations(),
            SecurityMode::Enforcing => {}
        }
        if !self.has_certificate.get() && self.is_expired() && !self.is_expiry_excused.take() {
            return Err(ConnectionError::SessionExpired);
        }
        self.check_login()
    }

    /// Checks that the client is authenticated, as far as the node demands that, and that its credential is valid.
    pub(crate) fn check_login(&self) -> Result<(), ConnectionError> {
        if self.state.security.mode() == SecurityMode::Open {
            Ok(())
        } else if self.lacks_tls() {
            Err(ConnectionError::NoTls)
        } else if self.awaits_authentication() {
            Err(ConnectionError::NoLogin)
        } else if self.standing().is_revoked {
            Err(ConnectionError::Revoked)
        } else if self.shown_ca.as_deref().is_some_and(ShownCa::is_outdated) {
            Err(ConnectionError::CaChanged)
        } else if self.has_certificate.get() && self.is_expired() {
            Err(ConnectionError::CertificateExpired)
        } else {
            Ok(())
        }
    }

    /// Returns the reason for closing a connection that sends nothing. One that `is_asking` gets its responses first:
    /// it may have changed its own password.
    pub(crate) fn judge(&self, now: Instant, is_asking: bool) -> Option<ConnectionError> {
        let is_patient = if self.awaits_authentication() { now < self.login_deadline.get() } else { is_asking };
        if is_patient { None } else { self.check_login().err() }
    }

    /// Returns the permissions of the client. Drop them before an `await`, and before any other call of the gate.
    pub(crate) fn authorizer(&self) -> Ref<'_, Authorizer> {
        if self.standing.borrow().basis != Some(self.basis()) {
            drop(self.standing());
        }
        Ref::map(self.standing.borrow(), |standing| &standing.authorizer)
    }

    /// Returns the holder to which shared tables charge the client's entries.
    pub(crate) fn holder(&self) -> Holder {
        self.standing.borrow().authorizer.holder().clone()
    }

    /// Checks an operation on the topic with this id. An unknown topic passes, and its lookup fails later.
    pub(crate) fn check_topic(&self, operation: Operation, topic_id: TopicId) -> Result<(), ErrorCode> {
        if self.state.security.mode() == SecurityMode::Open {
            return Ok(());
        }
        let ClientAccess { authorizer, decisions, .. } = &mut *self.standing();
        let is_allowed = decisions.get(&(topic_id, operation)).copied().unwrap_or_else(|| {
            let image = self.state.topics.image();
            let Some(topic) = image.topic(topic_id) else { return true };
            let is_allowed = authorizer.check(operation, Resource::topic(&topic.name)).is_ok();
            if decisions.len() >= DECISION_COUNT_MAX {
                decisions.pop_last();
            }
            decisions.insert((topic_id, operation), is_allowed);
            is_allowed
        });
        if is_allowed { Ok(()) } else { Err(ErrorCode::TopicAuthorizationFailed) }
    }

    /// Returns the client's use of its quota, if it has one.
    pub(crate) fn sharer(&self, key: QuotaKey) -> Option<Rc<BucketUser>> {
        self.standing().sharers[key as usize].clone()
    }

    /// Admits the next request even if the session has expired by now. Call it for a request that arrived in time.
    pub(crate) fn excuse_expiry(&self) {
        self.is_expiry_excused.set(self.is_expired());
    }

    /// Returns whether the client must authenticate again.
    pub(crate) fn is_expired(&self) -> bool {
        self.expires.get().is_some_and(|expires| self.state.shard.now() > expires)
    }

    /// Charges the connection to a holder, or closes it.
    fn count_as(&self, holder: &Holder) {
        if let Some(admission) = &self.admission {
            admission.complete(&self.state, holder);
        }
    }

    fn is_enforcing(&self) -> bool {
        self.state.security.mode() == SecurityMode::Enforcing
    }

    fn basis(&self) -> (MetadataVersion, u64) {
        (self.state.topics.version(), self.state.security.generation())
    }

    fn standing(&self) -> RefMut<'_, ClientAccess> {
        let basis = Some(self.basis());
        let mut standing = self.standing.borrow_mut();
        if standing.basis != basis {
            let ClientAccess { authorizer, is_revoked, decisions, sharers, .. } = &mut *standing;
            authorizer.access = Arc::clone(self.state.topics.image().access());
            *is_revoked = authorizer.is_revoked();
            self.shown_ca.iter().for_each(|shown_ca| shown_ca.follow(authorizer));
            decisions.clear();
            *sharers = [QuotaKey::ProducerByteRate, QuotaKey::ConsumerByteRate].map(|key| {
                if is_http_producer(authorizer, self.producer_proof.get(), &self.state.topics.image()) {
                    return None;
                }
                let quota = authorizer.access.quota(authorizer.user(), &authorizer.client_id, key)?;
                let bucket = self.state.security.buckets.of(key, quota, authorizer.holder(), self.state.shard.now());
                let kept = sharers[key as usize].take().filter(|sharer| Arc::ptr_eq(&sharer.bucket, &bucket));
                Some(kept.unwrap_or_else(|| Rc::new(BucketUser::new(bucket))))
            });
            standing.basis = basis;
        }
        standing
    }

    fn note_violations(&self) {
        let now = self.state.shard.now();
        if now < self.violations_due.get() {
            return;
        }
        self.violations_due.set(now + VIOLATION_PAUSE);
        self.count_as(&self.holder());
        let mut standing = self.standing();
        // Missing ACLs are recorded when they are checked.
        standing.decisions.clear();
        if !self.has_tls {
            standing.authorizer.note_violation(MissingSecurity::Tls);
        }
        if standing.authorizer.identity().is_none() {
            standing.authorizer.note_violation(MissingSecurity::Login);
        }
    }
}
