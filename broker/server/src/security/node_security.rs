//! [`Security`], through which all threads of a node reach its current keys, users and ACLs, and learn whether security
//! is enforced.

use std::collections::BTreeMap;
use std::fmt;
use std::hash::RandomState;
use std::io;
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant, SystemTime};

use ouzel_broker_core::access::Access;
use ouzel_protocol::peer::{SecurityDetails, SecurityReport};
use ouzel_runtime::remote_oneshot;
use ouzel_security::sasl::Mechanism;
use ouzel_security::server::bearer::KeySet;
use ouzel_security::server::login::{AuthenticationError, Directory, Exchange, Identity, Progress};
use ouzel_security::{Secret, Token};
use parking_lot::{Mutex, RwLock};

use crate::security::audit::{self, AuditLog};
use crate::security::authentication_thread::AuthenticationThread;
use crate::security::authentication_throttle::AuthenticationThrottle;
use crate::security::buckets::Buckets;
use crate::security::ca_test::CaTest;
use crate::security::config::SecurityConfig;
use crate::security::keys::Keys;
use crate::security::violations::Violations;

/// Time before the expiry of a certificate at which the report warns, in seconds.
const EXPIRY_WARNING_S: i64 = 14 * 24 * 3600;
const UPKEEP_REQUEST_COUNT_MAX: usize = 256;

/// The way in which a node treats clients and peers without TLS, an authentication or a permission.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::Display)]
#[strum(serialize_all = "lowercase")]
pub enum SecurityMode {
    /// The node has no token, so it knows none of these.
    Open,
    /// They pass, and the node lists them.
    Permissive,
    /// They are refused.
    Enforcing,
}

/// The expiry of a certificate that must be replaced.
#[derive(Clone, Copy, Debug, thiserror::Error)]
pub(crate) enum CertificateExpiry {
    #[error("expires within 14 days")]
    Soon,
    #[error("has expired")]
    Past,
}

/// A request to the thread of `maintenance.rs`.
pub(super) enum UpkeepRequest {
    /// The node has begun to enforce security.
    Enforcing,
    /// A bearer token has named an unknown key. The sender is dropped when the key set is as new as it may be.
    KeySet(remote_oneshot::Sender<()>),
}

/// The security of a node. The default is that of a node without a token.
#[derive(Default)]
pub struct Security {
    pub(crate) config: SecurityConfig,
    keyed: Option<Keyed>,
    is_enforcing: AtomicBool,
    is_token_required: AtomicBool,
    /// The newest users, ACLs and quotas; `None` until the node has read its metadata.
    access: RwLock<Option<Arc<Access>>>,
    pub(super) key_set: RwLock<Arc<KeySet>>,
    /// Rises whenever the keys are replaced, or a test of the new CA begins.
    generation: AtomicU64,
    /// The reason why the last attempt to load something has failed, by its name.
    pub(super) faults: Mutex<BTreeMap<&'static str, String>>,
    pub(super) audit: AuditLog,
    pub(super) throttle: Mutex<AuthenticationThrottle>,
    pub(super) user_hasher: RandomState,
    pub(super) violations: Violations,
    pub(super) ca_test: Mutex<CaTest>,
    pub(crate) buckets: Buckets,
    pub(crate) throttled_ms: AtomicU64,
}

/// The parts that need a token.
struct Keyed {
    keys: RwLock<Arc<Keys>>,
    authentication_thread: AuthenticationThread,
    maintenance: mpsc::SyncSender<UpkeepRequest>,
}

/// The counters of a node since its start.
#[derive(Clone, Copy, Debug)]
pub struct SecurityMetrics {
    /// Logins and handshakes of TLS that have failed.
    pub failed_logins: u64,
    /// Operations that no ACL allows.
    pub denials: u64,
    /// The sum of the pauses that quotas have caused, in milliseconds.
    pub throttled_ms: u64,
    /// The time at which the first certificate expires, in seconds since 1970; `None` without a token.
    pub certificate_expiry: Option<i64>,
    /// Whether the token file still has the CA of an earlier token.
    pub has_old_ca: bool,
}

impl Security {
    pub(super) fn with_keys(config: SecurityConfig, keys: Keys) -> io::Result<(Self, mpsc::Receiver<UpkeepRequest>)> {
        audit::tokens(None, &keys.keyring);
        let (maintenance, requests) = mpsc::sync_channel(UPKEEP_REQUEST_COUNT_MAX);
        let keyed = Keyed {
            keys: RwLock::new(Arc::new(keys)),
            authentication_thread: AuthenticationThread::start()?,
            maintenance,
        };
        let is_enforcing = AtomicBool::new(!config.is_permissive);
        Ok((Self { config, keyed: Some(keyed), is_enforcing, ..Self::default() }, requests))
    }

    /// Returns the current mode. It only ever changes from permissive to enforcing.
    pub fn mode(&self) -> SecurityMode {
        match &self.keyed {
            None => SecurityMode::Open,
            Some(_) if self.is_enforcing.load(Ordering::Relaxed) => SecurityMode::Enforcing,
            Some(_) => SecurityMode::Permissive,
        }
    }

    /// Returns the current keys; `None` without a token.
    pub fn keys(&self) -> Option<Arc<Keys>> {
        self.keyed.as_ref().map(|keyed| Arc::clone(&keyed.keys.read()))
    }

    /// Returns the newest users, ACLs and quotas; `None` until the node has read its metadata.
    pub fn access(&self) -> Option<Arc<Access>> {
        self.access.read().clone()
    }

    /// Returns the mechanisms that a client may choose.
    pub(crate) fn mechanisms(&self, has_tls: bool) -> impl Iterator<Item = Mechanism> {
        let is_offered = move |mechanism: &Mechanism| {
            self.keyed.is_some()
                && (has_tls || !mechanism.needs_tls())
                && (*mechanism != Mechanism::OauthBearer || self.config.bearer.is_some())
        };
        Mechanism::ALL.into_iter().filter(is_offered)
    }

    pub(crate) fn generation(&self) -> u64 {
        self.generation.load(Ordering::Acquire)
    }

    pub(super) fn replace_keys(&self, keys: Keys) {
        if let Some(keyed) = &self.keyed {
            audit::tokens(Some(&keyed.keys.read().keyring), &keys.keyring);
            let is_other_keyring = keyed.keys.read().keyring != keys.keyring;
            *keyed.keys.write() = Arc::new(keys);
            if is_other_keyring {
                self.ca_test.lock().reset();
            }
            self.generation.fetch_add(1, Ordering::Release);
        }
    }

    /// Makes the clients of a kept CA connect again, and shows them the CA of the token for a while.
    pub(crate) fn begin_ca_test(&self, duration: Duration) {
        if self.keys().is_some_and(|keys| keys.clients_in_test.is_some()) {
            self.ca_test.lock().begin(Instant::now() + duration);
            self.generation.fetch_add(1, Ordering::Release);
        }
    }

    /// Applies the users, ACLs and security mode from newer metadata.
    pub(crate) fn follow(&self, access: &Arc<Access>) {
        if access.is_enforced()
            && let Some(keyed) = &self.keyed
            && !self.is_enforcing.swap(true, Ordering::Relaxed)
        {
            tracing::info!("the cluster enforces security: remove security.mode from this node's settings");
            // The thread also looks by itself.
            let _ = keyed.maintenance.try_send(UpkeepRequest::Enforcing);
        }
        if access.is_token_required()
            && self.mode() == SecurityMode::Permissive
            && !self.is_token_required.swap(true, Ordering::Relaxed)
        {
            tracing::info!("all nodes have the token: the peer ports now reject plaintext connections");
        }
        *self.access.write() = Some(Arc::clone(access));
    }

    /// Returns whether a link may go on whose peer has proved this token, or none.
    pub(crate) fn admits_link(&self, token: Option<&Token>) -> bool {
        match token {
            // Without its metadata, a permissive node cannot know whether the cluster requires the token.
            None if self.mode() == SecurityMode::Permissive => {
                self.access.read().is_some() && !self.is_token_required.load(Ordering::Relaxed)
            }
            None => self.mode() == SecurityMode::Open,
            Some(token) => self.keys().is_some_and(|keys| keys.keyring.tokens().contains(token)),
        }
    }

    /// Runs slow work for a client that has not authenticated. Returns `None` if too many clients wait. Cancel-safe.
    pub(crate) async fn on_authentication_thread<R: Send + 'static>(
        &self,
        client: IpAddr,
        work: impl FnOnce() -> R + Send + 'static,
    ) -> Option<R> {
        self.keyed.as_ref()?.authentication_thread.run(client, work).await
    }

    /// Takes one step of an authentication. Returns `None` if too many clients wait. Cancel-safe.
    pub(crate) async fn step(
        self: &Arc<Self>,
        client: IpAddr,
        mut exchange: Exchange,
        message: &[u8],
    ) -> Option<(Exchange, Result<Progress, AuthenticationError>)> {
        if !exchange.is_slow() {
            let progress = self.with_directory(|directory| exchange.step(message, directory));
            return Some((exchange, progress));
        }
        let attempt = || {
            let security = Arc::clone(self);
            let mut exchange = exchange.clone();
            let message = message.to_vec();
            self.on_authentication_thread(client, move || {
                let progress = security.with_directory(|directory| exchange.step(&message, directory));
                (exchange, progress)
            })
        };
        let first = attempt().await?;
        if first.0.refusal() != Some(&AuthenticationError::UnknownKey) {
            return Some(first);
        }
        let (sender, refreshed) = remote_oneshot::channel();
        // If the request is dropped, the wait ends immediately.
        drop(self.keyed.as_ref()?.maintenance.try_send(UpkeepRequest::KeySet(sender)));
        let _ = refreshed.await;
        attempt().await
    }

    /// Checks a password that was sent over HTTP. Returns the result and, if the client may learn it at all, the pause
    /// before it does. Returns `None` if too many clients are waiting. Cancel-safe: a checked password counts even
    /// then.
    pub async fn check_password(
        self: &Arc<Self>,
        client: IpAddr,
        user: String,
        password: Secret,
    ) -> Option<(Result<Identity, AuthenticationError>, Option<Duration>)> {
        let security = Arc::clone(self);
        self.on_authentication_thread(client, move || {
            let mut verdict = security.with_directory(|directory| directory.check_password(&user, &password));
            if security.config.concessions.other_listeners.barred_users.contains(&user) {
                verdict = Err(AuthenticationError::UnknownUser);
            }
            let pause = security.verdict_pause(client, &user, verdict.is_ok());
            (verdict, pause)
        })
        .await
    }

    /// Checks a bearer token that was sent over HTTP, in the same way as for OAUTHBEARER. Returns `None` if too many
    /// clients are waiting. Cancel-safe.
    pub async fn check_bearer(
        self: &Arc<Self>,
        client: IpAddr,
        token: &str,
    ) -> Option<Result<Identity, AuthenticationError>> {
        if self.config.bearer.is_none() {
            return Some(Err(AuthenticationError::InvalidBearer("needs sasl.oauthbearer.jwks.endpoint.url")));
        }

        let message = format!("n,,\x01auth=Bearer {token}\x01\x01");
        let (exchange, progress) = self.step(client, Exchange::new(Mechanism::OauthBearer), message.as_bytes()).await?;
        let barred_users = &self.config.concessions.other_listeners.barred_users;
        Some(match progress {
            Ok(Progress::Success(identity, _)) if !barred_users.contains(&identity.user) => Ok(identity),
            Ok(Progress::Success(..)) => Err(AuthenticationError::UnknownUser),
            _ => Err(exchange.refusal().cloned().unwrap_or(AuthenticationError::Malformed)),
        })
    }

    fn with_directory<R>(&self, work: impl FnOnce(&Directory<'_>) -> R) -> R {
        let keys = self.keys().expect("only a node with a token offers a login");
        let access = self.access().unwrap_or_default();
        let key_set = Arc::clone(&self.key_set.read());
        work(&Directory {
            built_in: &keys.built_in,
            stored: &|user| [access.credentials(user), self.config.concessions.credentials(user)].concat(),
            bearer: self.config.bearer.as_ref().map(|bearer| (&*key_set, &bearer.claims)),
        })
    }

    /// Returns the state of the first certificate that expires, if the operator must act.
    pub(crate) fn certificate_expiry(&self) -> Option<CertificateExpiry> {
        match seconds_until(self.keys()?.expiry) {
            ..0 => Some(CertificateExpiry::Past),
            0..EXPIRY_WARNING_S => Some(CertificateExpiry::Soon),
            _ => None,
        }
    }

    /// Returns the counters.
    pub fn metrics(&self) -> SecurityMetrics {
        SecurityMetrics {
            failed_logins: self.audit.failed_login_count.load(Ordering::Relaxed),
            denials: self.audit.denial_count.load(Ordering::Relaxed),
            throttled_ms: self.throttled_ms.load(Ordering::Relaxed),
            has_old_ca: self.keys().is_some_and(|keys| keys.keyring.kept_ca().is_some()),
            certificate_expiry: self.keys().map(|keys| keys.expiry),
        }
    }

    /// Returns the details of this node's [`report`](Self::report).
    pub(crate) fn details(&self, access_digest: String) -> SecurityDetails {
        let ca = self.keys().map(|keys| keys.shown_ca.clone()).unwrap_or_default();
        let refuses_plain_links = !self.admits_link(None);
        let test = self.ca_test.lock();
        SecurityDetails {
            ca,
            refuses_plain_links,
            access_digest,
            ca_clients: test.clients(),
            refusing_hosts: test.refusing_hosts(),
        }
    }

    /// Returns this node's part of `ouzel security status`.
    pub(crate) fn report(&self) -> SecurityReport {
        let Some(keys) = self.keys() else { return SecurityReport::default() };
        let is_enforcing = self.mode() == SecurityMode::Enforcing;
        let conceded = self.config.concessions.warning();
        SecurityReport {
            tokens: keys.keyring.tokens().iter().map(Token::fingerprint).collect(),
            is_enforcing,
            certificate_seconds_left: Some(seconds_until(keys.expiry)),
            warnings: self.faults.lock().values().cloned().chain(keys.warning.clone()).chain(conceded).collect(),
            violations: if is_enforcing {
                Vec::new()
            } else {
                self.violations.list(&self.access().unwrap_or_default())
            },
        }
    }
}

fn seconds_until(time: i64) -> i64 {
    time - SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs().cast_signed()
}

impl fmt::Debug for Security {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Security").field("mode", &self.mode()).finish_non_exhaustive()
    }
}
