//! Records the outcome of a login on any port: writes it to the audit log, and works out the delay that slows down
//! password guessing.

use std::fmt::Display;
use std::hash::BuildHasher;
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant, SystemTime};

use ouzel_broker_core::limits::ACCESS_NAME_BYTES_MAX;
use ouzel_protocol::NodeId;
use ouzel_protocol::access::{ADMIN_USER, ANONYMOUS_USER, TOKEN_USER, USER_PREFIX};
use ouzel_security::Token;
use ouzel_security::rustls::pki_types::CertificateDer;
use ouzel_security::server::certificate;
use ouzel_security::server::login::Identity;

use crate::security::audit::AuditLine;
use crate::security::authentication_thread::source_of;
use crate::security::authentication_throttle::UserHash;
use crate::security::node_security::{Security, SecurityMode};

/// The reason that a client is given when it is not told whether its password was correct.
pub const TOO_MANY_FAILURES: &str = "too many failed authentication attempts from this address";
/// The name of an authentication by a certificate in the audit log.
pub(crate) const TLS_MECHANISM: &str = "TLS";
/// Longest session by a certificate, in seconds. A certificate may name the year 9999, which the clock cannot hold.
const LIFETIME_S_MAX: i64 = 10 * 365 * 24 * 3600;

/// The place and the way of an authentication.
#[derive(Clone, Copy, Debug)]
pub struct AuthenticationOrigin<'a> {
    /// The address of the client.
    pub address: SocketAddr,
    /// The name that the client gives itself.
    pub client_id: &'a str,
    /// The name of the mechanism.
    pub mechanism: &'static str,
    /// `kafka`, `native`, `admin`, `http` or `peer`.
    pub port: &'static str,
}

/// A client certificate that rustls has verified, and that names a user.
#[derive(Debug)]
pub struct ClientCertificate {
    /// The user that its subject maps to.
    pub identity: Identity,
    /// The time until it or one of its issuers expires.
    pub lifetime: Duration,
    serial: String,
}

impl Security {
    /// Maps a verified chain of certificates to a user. If it names none, this records a failure and returns `None`,
    /// and the client can still authenticate in another way.
    pub fn client_certificate(&self, address: SocketAddr, chain: &[CertificateDer<'_>]) -> Option<ClientCertificate> {
        let (own, issuers) = chain.split_first()?;
        let subject = certificate::subject(own)?;
        let identity = match self.config.mapping_rules.user(&subject) {
            Some(user) => Identity::external(user, None).map_err(|error| error.to_string()),
            None => Err("no rule in ssl.principal.mapping.rules matches the subject".to_owned()),
        };
        let identity = identity
            .inspect_err(|reason| self.login_failed(address, "", TLS_MECHANISM, Some(&subject), reason))
            .ok()?;

        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs().cast_signed();
        // An issuer that has already expired cannot be part of the verified path.
        let of_issuers =
            issuers.iter().filter_map(|issuer| certificate::expiry(issuer)).filter(|expiry| *expiry >= now);
        let expiry = of_issuers.fold(certificate::expiry(own)?, i64::min);
        let lifetime = Duration::from_secs((expiry - now).clamp(0, LIFETIME_S_MAX).cast_unsigned());
        Some(ClientCertificate { identity, lifetime, serial: certificate::serial(own)? })
    }

    /// Records an authentication with a certificate.
    pub fn logged_in_by_certificate(&self, address: SocketAddr, port: &'static str, certificate: &ClientCertificate) {
        let origin = AuthenticationOrigin { address, client_id: "", mechanism: TLS_MECHANISM, port };
        self.logged_in_with(origin, &certificate.identity.user, &format!("certificate {}", certificate.serial));
    }

    /// Counts a checked password. Returns the pause before the client may learn whether it is right. Returns `None` if
    /// the client must not learn that.
    pub(crate) fn verdict_pause(&self, client: IpAddr, user: &str, is_right: bool) -> Option<Duration> {
        // This password cannot be guessed, and the operator needs it to end an attack.
        if user == TOKEN_USER {
            return Some(Duration::ZERO);
        }
        let user = self.user_hash(user);
        self.throttle.lock().count(source_of(client), user, is_right, Instant::now())
    }

    /// Returns whether the result of this client's next password check for this user would be delayed.
    pub fn delays_verdict(&self, client: IpAddr, user: &str) -> bool {
        let user = self.user_hash(user);
        !self.throttle.lock().pause(source_of(client), user).is_zero()
    }

    /// Records an authentication with a password or a bearer token.
    pub fn logged_in(&self, origin: AuthenticationOrigin<'_>, identity: &Identity) {
        let credential = match self.keys().zip(identity.credential.as_ref()) {
            Some((keys, credential)) => keys.built_in.public_name(credential),
            None => format!("bearer token with exp {}", identity.expiry.unwrap_or_default()),
        };
        self.logged_in_with(origin, &identity.user, &credential);
    }

    /// Records a connection between nodes whose other end has proved this token, or none.
    pub(crate) fn peer_logged_in(&self, address: SocketAddr, token: Option<&Token>) {
        let origin = |mechanism| AuthenticationOrigin { address, client_id: "", mechanism, port: "peer" };
        match token.map(|token| format!("token {}", token.fingerprint())) {
            Some(credential) => self.logged_in_with(origin("cluster token"), TOKEN_USER, &credential),
            None => self.logged_in_with(origin("none"), ANONYMOUS_USER, "none"),
        }
    }

    /// Records an authentication. `credential` is a public name of its secret.
    pub(crate) fn logged_in_with(&self, origin: AuthenticationOrigin<'_>, user: &str, credential: &str) {
        self.audit.login(&AuditLine {
            event: "login",
            result: "done",
            principal: &format!("{USER_PREFIX}{user}"),
            address: origin.address,
            client_id: origin.client_id,
            operation: origin.mechanism,
            resource: Some(&format!("{} port", origin.port)),
            credential: Some(credential),
            reason: None,
        });
    }

    /// Records a failed authentication. `user` is the name that the client has claimed.
    pub fn login_failed(
        &self,
        address: SocketAddr,
        client_id: &str,
        mechanism: &str,
        user: Option<&str>,
        reason: &dyn Display,
    ) {
        let is_stored = |user: &str| self.access().is_some_and(|access| !access.credentials(user).is_empty());
        let is_declared = |user: &str| !self.config.concessions.credentials(user).is_empty();
        let is_user =
            user.is_some_and(|user| [ADMIN_USER, TOKEN_USER].contains(&user) || is_stored(user) || is_declared(user));
        let name = user.map(|user| &user[..user.floor_char_boundary(ACCESS_NAME_BYTES_MAX)]);
        let principal = name.map(|name| format!("{USER_PREFIX}{name}")).unwrap_or_default();
        let line = AuditLine {
            event: "login",
            result: "failed",
            principal: &principal,
            address,
            client_id,
            operation: mechanism,
            resource: None,
            credential: None,
            reason: Some(&reason.to_string()),
        };
        self.audit.failed_login(&line, is_user);
    }

    /// Records that a node has joined through this one, or may have. Its connection has proved this token, or none.
    pub(crate) fn node_joined(&self, node: NodeId, address: SocketAddr, token: Option<&Token>, is_done: bool) {
        if self.mode() == SecurityMode::Open {
            return;
        }
        let credential = token.map(|token| format!("token {}", token.fingerprint()));
        let line = AuditLine {
            event: "join",
            result: if is_done { "done" } else { "unknown" },
            principal: &format!("{USER_PREFIX}{}", if token.is_some() { TOKEN_USER } else { ANONYMOUS_USER }),
            address,
            client_id: "",
            operation: &format!("join as node {node}"),
            resource: None,
            credential: credential.as_deref(),
            reason: None,
        };
        line.write();
    }

    /// Hashes a user with its salt. Failures from before the user's creation or its new password then no longer count.
    fn user_hash(&self, user: &str) -> UserHash {
        let access = self.access().unwrap_or_default();
        self.user_hasher.hash_one((user, access.credentials(user).first().map(|credential| &credential.salt)))
    }
}
