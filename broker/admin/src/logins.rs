//! Authentication for the admin server. Both ports accept HTTP Basic and bearer tokens. The admin port also has session
//! cookies for the console, and the `http` listener accepts client certificates. Accepted credentials are remembered
//! under a keyed hash, so that the secrets don't stay in memory. `gate.rs` decides what a client may do.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant, UNIX_EPOCH};

use aws_lc_rs::hmac;
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use ouzel_broker::admin::{AuthenticationOrigin, Authorizer, Security, SecurityMode, TOO_MANY_FAILURES};
use ouzel_security::rustls::pki_types::CertificateDer;
use ouzel_security::server::login::Identity;
use ouzel_security::{Secret, random_bytes};

use super::guard;
use super::responses::HttpError;
use crate::limits::{LOGIN_COUNT_MAX, LOGIN_FAILURE_PAUSE_MS, SESSION_S_MAX};

/// The beginning of the session's cookie. With this prefix, browsers accept it only from this host and over TLS.
const COOKIE: &str = "__Host-ouzel=";
const COOKIE_ATTRIBUTES: &str = "Path=/; HttpOnly; Secure; SameSite=Strict";
/// The names of the mechanisms in the audit log.
const BASIC: &str = "HTTP Basic";
const BEARER: &str = "HTTP Bearer";
const SESSION: &str = "HTTP session";
const WRONG_PASSWORD: &str = "the user name or password is wrong";

/// The listeners that the admin server serves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Port {
    /// The admin port, for operators and their tools.
    Admin,
    /// The listener for applications.
    Http,
}

impl Port {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Admin => "admin",
            Self::Http => "http",
        }
    }
}

/// The other end of a connection.
#[derive(Clone, Copy, Debug)]
pub(super) struct Origin {
    pub(super) address: SocketAddr,
    pub(super) has_tls: bool,
    pub(super) port: Port,
}

/// What we know about the client of one connection.
#[derive(Debug)]
pub(super) struct HttpConnection {
    pub(super) origin: Origin,
    /// The user that its certificate names.
    certificate: Option<Identity>,
    /// The hash of its last `Authorization` header, and the user that this proved. Only the `http` listener keeps it.
    last_login: Mutex<Option<(Vec<u8>, Identity)>>,
}

impl HttpConnection {
    /// Returns whether the client needs a new connection to present a valid certificate.
    pub(super) fn has_expired_certificate(&self) -> bool {
        self.certificate.as_ref().is_some_and(has_expired)
    }
}

/// The accepted passwords and bearer tokens, and the sessions of this node.
#[derive(Debug)]
pub(super) struct Logins {
    pub(super) security: Arc<Security>,
    key: hmac::Key,
    credentials: Mutex<Proofs>,
    sessions: Mutex<Proofs>,
}

impl Logins {
    pub(super) fn new(security: Arc<Security>) -> Self {
        let key = hmac::Key::new(hmac::HMAC_SHA256, &random_bytes::<32>());
        Self { security, key, credentials: Mutex::default(), sessions: Mutex::default() }
    }

    /// Begins a connection, and logs its client in if it has presented a verified chain of certificates.
    pub(super) fn connect(&self, origin: Origin, chain: Option<&[CertificateDer<'_>]>) -> HttpConnection {
        let certificate = chain.and_then(|chain| self.security.client_certificate(origin.address, chain));
        let certificate = certificate.map(|certificate| {
            self.security.logged_in_by_certificate(origin.address, origin.port.name(), &certificate);
            Identity { expiry: Some(now_s() + certificate.lifetime.as_secs()), ..certificate.identity }
        });
        HttpConnection { origin, certificate, last_login: Mutex::default() }
    }

    /// Returns the user of a request; `None` if it has no `Authorization` header, and no valid session or certificate.
    /// A request without TLS has no user. Cancel-safe.
    pub(super) async fn identify(
        &self,
        connection: &HttpConnection,
        headers: &HeaderMap,
    ) -> Result<Option<Identity>, Response> {
        let origin = connection.origin;
        // Until the metadata is read, the node cannot know that a password was replaced.
        if !origin.has_tls || self.security.access().is_none() {
            return Ok(None);
        }
        let Some(authorization) = headers.get(header::AUTHORIZATION) else {
            return Ok(match origin.port {
                Port::Admin => self.check_session(origin, headers),
                Port::Http => connection.certificate.clone().filter(|identity| !has_expired(identity)),
            });
        };
        if origin.port == Port::Admin {
            return self.check_authorization(origin, headers, authorization).await.map(Some);
        }

        // An application repeats its credentials in every request. As on a Kafka connection, only the first one counts
        // as a login, so the others are not audited, and somebody who guesses passwords cannot delay them.
        let hash = self.hash(authorization.as_bytes());
        let last_login = locked(&connection.last_login).take();
        let identity = match last_login {
            Some((last_hash, identity)) if last_hash == hash && self.is_valid(&identity, origin) => identity,
            _ => self.check_authorization(origin, headers, authorization).await?,
        };
        *locked(&connection.last_login) = Some((hash, identity.clone()));
        Ok(Some(identity))
    }

    fn check_session(&self, origin: Origin, headers: &HeaderMap) -> Option<Identity> {
        let identity = self.recall(&self.sessions, cookie(headers)?.as_bytes(), origin)?;
        // Each request counts, because a thief may bring the cookie to another address.
        self.audit(origin, headers, SESSION, &identity);
        Some(identity)
    }

    async fn check_authorization(
        &self,
        origin: Origin,
        headers: &HeaderMap,
        authorization: &HeaderValue,
    ) -> Result<Identity, Response> {
        let (mechanism, identity) = match bearer(authorization) {
            Some(token) => (BEARER, self.check_bearer(origin, headers, token).await?),
            None => (BASIC, self.check_basic(origin, headers, authorization).await?),
        };
        self.audit(origin, headers, mechanism, &identity);
        Ok(identity)
    }

    fn audit(&self, origin: Origin, headers: &HeaderMap, mechanism: &'static str, identity: &Identity) {
        let Origin { address, port, .. } = origin;
        let login = AuthenticationOrigin { address, client_id: user_agent(headers), mechanism, port: port.name() };
        self.security.logged_in(login, identity);
    }

    /// Returns the user of a request with a bearer token. Cancel-safe.
    async fn check_bearer(&self, origin: Origin, headers: &HeaderMap, token: &str) -> Result<Identity, Response> {
        let proof = format!("{BEARER} {token}").into_bytes();
        if let Some(identity) = self.recall(&self.credentials, &proof, origin) {
            return Ok(identity);
        }

        match self.security.check_bearer(origin.address.ip(), token).await {
            None => Err(too_many_waiting()),
            Some(Err(reason)) => {
                self.security.login_failed(origin.address, user_agent(headers), BEARER, None, &reason);
                Err(refuse_after(Duration::ZERO, headers, "the bearer token is invalid or has expired").await)
            }
            Some(Ok(identity)) => {
                locked(&self.credentials).insert(self.hash(&proof), identity.clone());
                Ok(identity)
            }
        }
    }

    /// Returns the user of a request with a password. Cancel-safe.
    async fn check_basic(
        &self,
        origin: Origin,
        headers: &HeaderMap,
        authorization: &HeaderValue,
    ) -> Result<Identity, Response> {
        let failed = |user: Option<&str>, reason: &dyn std::fmt::Display| {
            self.security.login_failed(origin.address, user_agent(headers), BASIC, user, reason);
        };
        let Some((user, password)) = basic(authorization) else {
            failed(None, &"the Authorization header does not contain a user name and password");
            return Err(refuse_after(Duration::ZERO, headers, WRONG_PASSWORD).await);
        };

        // The quick response to a remembered password must not tell a guesser that it is right.
        let client = origin.address.ip();
        let proof = [format!("{client} ").as_bytes(), authorization.as_bytes()].concat();
        if !self.security.delays_verdict(client, &user)
            && let Some(identity) = self.recall(&self.credentials, &proof, origin)
        {
            return Ok(identity);
        }

        match self.security.check_password(client, user.clone(), password).await {
            None => Err(too_many_waiting()),
            Some((_, None)) => {
                failed(Some(&user), &TOO_MANY_FAILURES);
                Err(HttpError::unavailable(TOO_MANY_FAILURES, "try again in a few seconds").into_response())
            }
            Some((Err(reason), Some(pause))) => {
                failed(Some(&user), &reason);
                Err(refuse_after(pause, headers, WRONG_PASSWORD).await)
            }
            Some((Ok(identity), Some(pause))) => {
                tokio::time::sleep(pause).await;
                locked(&self.credentials).insert(self.hash(&proof), identity.clone());
                Ok(identity)
            }
        }
    }

    /// Returns whether the node refuses clients without TLS or authentication.
    pub(super) fn is_enforcing(&self) -> bool {
        self.security.mode() == SecurityMode::Enforcing
    }

    /// Begins a session. Returns the header `Set-Cookie`.
    pub(super) fn begin_session(&self, identity: Identity) -> String {
        let secret = Secret::generate();
        locked(&self.sessions).insert(self.hash(secret.expose().as_bytes()), identity);
        format!("{COOKIE}{}; Max-Age={SESSION_S_MAX}; {COOKIE_ATTRIBUTES}", secret.expose())
    }

    /// Ends the session of a request, if it has one. Returns the header `Set-Cookie`.
    pub(super) fn end_session(&self, headers: &HeaderMap) -> String {
        if let Some(cookie) = cookie(headers) {
            locked(&self.sessions).0.remove(&self.hash(cookie.as_bytes()));
        }
        format!("{COOKIE}; Max-Age=0; {COOKIE_ATTRIBUTES}")
    }

    /// Returns the user of an accepted proof. Forgets the proof if it is too old or no longer valid.
    fn recall(&self, proofs: &Mutex<Proofs>, proof: &[u8], origin: Origin) -> Option<Identity> {
        let hash = self.hash(proof);
        let mut proofs = locked(proofs);
        let (identity, since) = proofs.0.get(&hash)?.clone();
        if since.elapsed().as_secs() >= SESSION_S_MAX || !self.is_valid(&identity, origin) {
            proofs.0.remove(&hash);
            return None;
        }
        Some(identity)
    }

    /// Returns whether an earlier login still counts, which ends when its token expires or its password is changed.
    fn is_valid(&self, identity: &Identity, origin: Origin) -> bool {
        let Some(access) = self.security.access() else { return false };
        let authorizer = Authorizer::new(&self.security, access, origin.address, Some(identity.clone()), String::new());
        !has_expired(identity) && !authorizer.is_revoked()
    }

    fn hash(&self, proof: &[u8]) -> Vec<u8> {
        hmac::sign(&self.key, proof).as_ref().to_vec()
    }
}

/// Returns a 401 response. Browsers get no challenge: they would show a dialog, and keep its password after a logout.
pub(super) fn unauthorized(headers: &HeaderMap, what: &str, why: &str) -> Response {
    let mut response = HttpError::of(StatusCode::UNAUTHORIZED, what, why).into_response();
    if !headers.contains_key(guard::FETCH_SITE) {
        let challenge = HeaderValue::from_static("Basic realm=\"ouzel\", charset=\"UTF-8\"");
        response.headers_mut().insert(header::WWW_AUTHENTICATE, challenge);
    }
    response
}

/// Returns the name that the client gives itself.
pub(super) fn user_agent(headers: &HeaderMap) -> &str {
    let name = headers.get(header::USER_AGENT).and_then(|value| value.to_str().ok()).unwrap_or_default();
    &name[..name.floor_char_boundary(crate::limits::USER_AGENT_BYTES_MAX)]
}

async fn refuse_after(pause: Duration, headers: &HeaderMap, why: &str) -> Response {
    tokio::time::sleep(pause.max(Duration::from_millis(LOGIN_FAILURE_PAUSE_MS))).await;
    unauthorized(headers, "authentication failed", why)
}

fn too_many_waiting() -> Response {
    HttpError::unavailable("too many clients are waiting to authenticate", "try again").into_response()
}

fn has_expired(identity: &Identity) -> bool {
    identity.expiry.is_some_and(|expiry| expiry <= now_s())
}

fn now_s() -> u64 {
    UNIX_EPOCH.elapsed().unwrap_or_default().as_secs()
}

fn bearer(authorization: &HeaderValue) -> Option<&str> {
    let (scheme, token) = authorization.to_str().ok()?.split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then_some(token)
}

fn basic(authorization: &HeaderValue) -> Option<(String, Secret)> {
    let (scheme, encoded) = authorization.to_str().ok()?.split_once(' ')?;
    let text = String::from_utf8(BASE64_STANDARD.decode(encoded.trim()).ok()?).ok()?;
    let (user, password) = text.split_once(':').filter(|_| scheme.eq_ignore_ascii_case("basic"))?;
    Some((user.to_owned(), password.into()))
}

fn cookie(headers: &HeaderMap) -> Option<&str> {
    let lines = headers.get_all(header::COOKIE).into_iter().filter_map(|line| str::from_utf8(line.as_bytes()).ok());
    lines.flat_map(|line| line.split(';')).find_map(|cookie| cookie.trim().strip_prefix(COOKIE))
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The user of each proof and the time of its authentication, by the hash of the proof.
#[derive(Debug, Default)]
struct Proofs(HashMap<Vec<u8>, (Identity, Instant)>);

impl Proofs {
    /// Adds a proof. If there are too many, forgets the oldest one of the user who has the most.
    fn insert(&mut self, hash: Vec<u8>, identity: Identity) {
        self.0.retain(|_, (identity, since)| since.elapsed().as_secs() < SESSION_S_MAX && !has_expired(identity));
        if self.0.len() >= LOGIN_COUNT_MAX {
            let mut counts = HashMap::<&str, usize>::new();
            self.0.values().for_each(|(identity, _)| *counts.entry(&identity.user).or_default() += 1);
            let rank = |(identity, since): &(Identity, Instant)| (LOGIN_COUNT_MAX - counts[&*identity.user], *since);
            let oldest = self.0.iter().min_by_key(|(_, proof)| rank(proof)).map(|(hash, _)| hash.clone());
            self.0.remove(&oldest.expect("the table is full"));
        }
        self.0.insert(hash, (identity, Instant::now()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_user_with_many_sessions_ends_only_its_own() {
        let identity = |user: &str| Identity { user: user.to_owned(), credential: None, expiry: None };
        let mut proofs = Proofs::default();
        proofs.insert(Vec::new(), identity("quiet"));
        (0..LOGIN_COUNT_MAX + 9).for_each(|number| proofs.insert(number.to_le_bytes().to_vec(), identity("busy")));
        assert_eq!(proofs.0.len(), LOGIN_COUNT_MAX);
        assert!(proofs.0.contains_key(&Vec::new()));
    }

    #[test]
    fn a_password_may_have_a_colon_and_other_schemes_are_refused() {
        let parsed = |text| basic(&HeaderValue::from_static(text));
        assert_eq!(parsed("basic YTpiOmM="), Some(("a".to_owned(), "b:c".into())));
        assert_eq!(["Bearer YTpiOmM=", "Basic YQ==", "Basic !", "Basic"].map(parsed), [None, None, None, None]);
    }
}
