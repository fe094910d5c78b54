//! The gate of one connection. Every request of both protocols passes it: the gate knows who the client is, whether its
//! login still holds, what it may do, and how long its quotas make it wait. Lives on the connection's shard.
//!
//! All of that follows the newest metadata of the shard, so a change applies to the next request, and to a request
//! that waits (rule Q3).

use std::cell::{Cell, Ref, RefCell, RefMut};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use ouzel_broker_core::access::Resource;
use ouzel_protocol::access::{Operation, QuotaKey};
use ouzel_protocol::{ErrorCode, MetadataVersion, TopicId};
use ouzel_runtime::Instant;
use ouzel_security::server::login::Identity;

use crate::api_table::Need;
use crate::connection_error::ConnectionError;
use crate::limits::{CLIENT_NAME_BYTES_MAX, THROTTLE_PAUSE_MAX};
use crate::lobby::Seat;
use crate::security::authorizer::Authorizer;
use crate::security::buckets::Bucket;
use crate::security::node_security::SecurityMode;
use crate::security::violations::Lack;
use crate::shard::state::ShardState;

/// Decisions about topics that a connection remembers.
const DECISION_COUNT_MAX: usize = 1024;
/// Time after which a permissive node notes the violations of a connection again.
const VIOLATION_PAUSE: Duration = Duration::from_secs(5);

/// The gate of one connection.
pub(crate) struct Gate {
    state: Rc<ShardState>,
    peer: SocketAddr,
    pub(crate) has_tls: bool,
    /// The place of a client that must still log in.
    seat: RefCell<Option<Seat>>,
    login_deadline: Instant,
    /// The time after which the client must log in again.
    expires: Cell<Option<Instant>>,
    standing: RefCell<Standing>,
    /// The time until which no request is read.
    paused_until: Cell<Option<Instant>>,
    has_produced: Cell<bool>,
    /// The time at which a permissive node notes violations next.
    violations_due: Cell<Instant>,
}

/// Everything that follows from the client, the metadata and the keys.
struct Standing {
    authorizer: Authorizer,
    /// The version of the metadata and the generation of the keys; `None` after a change of the client.
    basis: Option<(MetadataVersion, u64)>,
    is_revoked: bool,
    /// Whether each operation on each topic is allowed.
    decisions: BTreeMap<(TopicId, Operation), bool>,
    /// The account of each [`QuotaKey`].
    buckets: [Option<Arc<Bucket>>; 2],
}

impl Gate {
    /// Creates the gate of a connection that was accepted at `accepted`.
    pub(crate) fn new(
        state: &Rc<ShardState>,
        peer: SocketAddr,
        has_tls: bool,
        seat: Option<Seat>,
        accepted: Instant,
    ) -> Self {
        let authorizer =
            Authorizer::new(&state.security, Arc::clone(state.topics.image().access()), peer, None, String::new());
        let standing =
            Standing { authorizer, basis: None, is_revoked: false, decisions: BTreeMap::new(), buckets: [None, None] };
        Self {
            state: Rc::clone(state),
            peer,
            has_tls,
            seat: RefCell::new(seat),
            login_deadline: accepted + Duration::from_millis(state.limits.hello_ms),
            expires: Cell::new(None),
            standing: RefCell::new(standing),
            paused_until: Cell::new(None),
            has_produced: Cell::new(false),
            violations_due: Cell::new(accepted),
        }
    }

    /// Notes a successful login, which holds for `lifetime`.
    pub(crate) fn log_in(&self, identity: Identity, lifetime: Option<Duration>) {
        let Standing { authorizer, basis, .. } = &mut *self.standing.borrow_mut();
        let access = Arc::clone(&authorizer.access);
        *authorizer =
            Authorizer::new(&self.state.security, access, self.peer, Some(identity), authorizer.client_id.clone());
        *basis = None;
        self.expires.set(lifetime.map(|lifetime| self.state.shard.now() + lifetime));
        self.seat.take();
    }

    /// Notes the name that the client gives itself.
    pub(crate) fn set_client_id(&self, client_id: &str) {
        let client_id = &client_id[..client_id.floor_char_boundary(CLIENT_NAME_BYTES_MAX)];
        let mut standing = self.standing.borrow_mut();
        if standing.authorizer.client_id != client_id {
            client_id.clone_into(&mut standing.authorizer.client_id);
            standing.basis = None;
        }
    }

    /// Returns whether the client must log in before it can do anything.
    pub(crate) fn awaits_login(&self) -> bool {
        self.is_enforcing() && self.standing.borrow().authorizer.identity().is_none()
    }

    /// Returns whether the node refuses the connection because it has no TLS.
    pub(crate) fn lacks_tls(&self) -> bool {
        !self.has_tls && self.is_enforcing()
    }

    /// Checks that a request may be handled at all. Its handler checks the permissions.
    pub(crate) fn admit(&self, need: Need) -> Result<(), ConnectionError> {
        match self.state.security.mode() {
            SecurityMode::Open => return Ok(()),
            _ if need == Need::Nothing => return if self.lacks_tls() { Err(ConnectionError::NoTls) } else { Ok(()) },
            SecurityMode::Permissive => self.note_violations(),
            SecurityMode::Enforcing => {}
        }
        if self.is_expired() {
            return Err(ConnectionError::SessionExpired);
        }
        self.check_login()
    }

    /// Checks that the client is logged in, as far as the node demands that, and that its password is still valid.
    pub(crate) fn check_login(&self) -> Result<(), ConnectionError> {
        if self.state.security.mode() == SecurityMode::Open {
            Ok(())
        } else if self.lacks_tls() {
            Err(ConnectionError::NoTls)
        } else if self.awaits_login() {
            Err(ConnectionError::NoLogin)
        } else if self.standing().is_revoked {
            Err(ConnectionError::Revoked)
        } else {
            Ok(())
        }
    }

    /// Returns the reason for closing a connection that sends nothing. One that `is_asking` gets its responses first:
    /// it may have changed its own password.
    pub(crate) fn judge(&self, now: Instant, is_asking: bool) -> Option<ConnectionError> {
        let is_patient = if self.awaits_login() { now < self.login_deadline } else { is_asking };
        if is_patient { None } else { self.check_login().err() }
    }

    /// Returns the permissions of the client. Drop them before an `await`, and before any other call of the gate.
    pub(crate) fn authorizer(&self) -> Ref<'_, Authorizer> {
        if self.standing.borrow().basis != Some(self.basis()) {
            drop(self.standing());
        }
        Ref::map(self.standing.borrow(), |standing| &standing.authorizer)
    }

    /// Checks an operation on the topic with this id. An unknown topic passes, and its lookup fails later.
    pub(crate) fn check_topic(&self, operation: Operation, topic_id: TopicId) -> Result<(), ErrorCode> {
        if self.state.security.mode() == SecurityMode::Open {
            return Ok(());
        }
        let Standing { authorizer, decisions, .. } = &mut *self.standing();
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

    /// Charges bytes to the client's quota, if it has one. Returns the pause that follows, in milliseconds (KIP-219).
    pub(crate) fn charge(&self, key: QuotaKey, bytes: usize) -> i32 {
        self.has_produced.update(|before| before || key == QuotaKey::ProducerByteRate);
        let standing = self.standing();
        let Some(bucket) = &standing.buckets[key as usize] else { return 0 };
        let now = self.state.shard.now();
        bucket.charge(bytes, now);
        let pause = bucket.debt(now).min(THROTTLE_PAUSE_MAX);
        if !pause.is_zero() {
            self.paused_until.set(self.paused_until.get().max(Some(now + pause)));
        }
        pause.as_nanos().div_ceil(1_000_000) as i32
    }

    /// Returns the bytes of records that the client's quota allows in one response: none while it is in debt.
    /// A long poll that outlasts its session gets none either. Its client logs in again before the next one.
    pub(crate) fn fetch_bytes_max(&self) -> usize {
        if self.is_expired() {
            return 0;
        }
        match &self.standing().buckets[QuotaKey::ConsumerByteRate as usize] {
            None => usize::MAX,
            Some(bucket) if bucket.debt(self.state.shard.now()).is_zero() => bucket.bytes_per_second as usize,
            Some(_) => 0,
        }
    }

    /// Returns the pause before the connection's first batch, if its quota is in debt. Otherwise a client would escape
    /// each pause with a new connection.
    pub(crate) fn first_batch_pause(&self) -> Option<Duration> {
        if self.has_produced.get() {
            return None;
        }
        let debt = self.standing().buckets[QuotaKey::ProducerByteRate as usize].as_ref()?.debt(self.state.shard.now());
        (!debt.is_zero()).then(|| debt.min(THROTTLE_PAUSE_MAX))
    }

    /// Takes the rest of the pause for the client's quotas, if there is one.
    pub(crate) fn take_pause(&self) -> Option<Duration> {
        let pause = self.paused_until.take()?.saturating_duration_since(self.state.shard.now());
        self.state.security.throttled_ms.fetch_add(pause.as_millis() as u64, Ordering::Relaxed);
        Some(pause)
    }

    /// Returns whether the client must log in again.
    pub(crate) fn is_expired(&self) -> bool {
        self.expires.get().is_some_and(|expires| self.state.shard.now() > expires)
    }

    fn is_enforcing(&self) -> bool {
        self.state.security.mode() == SecurityMode::Enforcing
    }

    fn basis(&self) -> (MetadataVersion, u64) {
        (self.state.topics.version(), self.state.security.generation())
    }

    fn standing(&self) -> RefMut<'_, Standing> {
        let basis = Some(self.basis());
        let mut standing = self.standing.borrow_mut();
        if standing.basis != basis {
            let Standing { authorizer, is_revoked, decisions, buckets, .. } = &mut *standing;
            authorizer.access = Arc::clone(self.state.topics.image().access());
            *is_revoked = authorizer.is_revoked();
            decisions.clear();
            *buckets = [QuotaKey::ProducerByteRate, QuotaKey::ConsumerByteRate].map(|key| {
                let quota = authorizer.access.quota(authorizer.user(), &authorizer.client_id, key)?;
                Some(self.state.security.buckets.of(key, quota, self.state.shard.now()))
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
        self.seat.take();
        let mut standing = self.standing();
        // The missing ACLs are noted when they are checked.
        standing.decisions.clear();
        if !self.has_tls {
            standing.authorizer.note_violation(Lack::Tls);
        }
        if standing.authorizer.identity().is_none() {
            standing.authorizer.note_violation(Lack::Login);
        }
    }
}
