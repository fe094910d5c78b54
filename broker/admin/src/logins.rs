//! Authentication for the admin server: HTTP Basic for tools, and session cookies for the console. Accepted credentials
//! are remembered under a keyed hash, so that neither passwords nor cookies stay in memory. `gate.rs` decides what a
//! client may do.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use aws_lc_rs::hmac;
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use ouzel_broker::admin::{AuthenticationOrigin, Authorizer, Security, SecurityMode, TOO_MANY_FAILURES};
use ouzel_security::server::login::Identity;
use ouzel_security::{Secret, random_bytes};

use super::guard;
use super::responses::HttpError;
use crate::limits::{LOGIN_COUNT_MAX, LOGIN_FAILURE_PAUSE_MS, SESSION_S_MAX};

/// The beginning of the session's cookie. With this prefix, browsers accept it only from this host and over TLS.
const COOKIE: &str = "__Host-ouzel=";
const COOKIE_ATTRIBUTES: &str = "Path=/; HttpOnly; Secure; SameSite=Strict";
/// The names of the two mechanisms in the audit log.
const BASIC: &str = "HTTP Basic";
const SESSION: &str = "HTTP session";

/// The other end of a connection.
#[derive(Clone, Copy, Debug)]
pub(super) struct Origin {
    pub(super) address: SocketAddr,
    pub(super) has_tls: bool,
}

/// The accepted passwords and the sessions of this node.
#[derive(Debug)]
pub(super) struct Logins {
    pub(super) security: Arc<Security>,
    key: hmac::Key,
    passwords: Mutex<Proofs>,
    sessions: Mutex<Proofs>,
}

impl Logins {
    pub(super) fn new(security: Arc<Security>) -> Self {
        let key = hmac::Key::new(hmac::HMAC_SHA256, &random_bytes::<32>());
        Self { security, key, passwords: Mutex::default(), sessions: Mutex::default() }
    }

    /// Returns the user of a request; `None` if it has no valid session and no password. A request without TLS has no
    /// user. Cancel-safe.
    pub(super) async fn identify(&self, origin: Origin, headers: &HeaderMap) -> Result<Option<Identity>, Response> {
        // Until the metadata is read, the node cannot know that a password was replaced.
        if !origin.has_tls || self.security.access().is_none() {
            return Ok(None);
        }
        let (mechanism, identity) = match headers.get(header::AUTHORIZATION) {
            Some(authorization) => (BASIC, Some(self.check_basic(origin, headers, authorization).await?)),
            None => {
                (SESSION, cookie(headers).and_then(|cookie| self.recall(&self.sessions, cookie.as_bytes(), origin)))
            }
        };
        // Each request counts, because a thief may bring the cookie to another address.
        let login =
            AuthenticationOrigin { address: origin.address, client_id: user_agent(headers), mechanism, port: "admin" };
        Ok(identity.inspect(|identity| self.security.logged_in(login, identity)))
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
            return Err(refuse_after(Duration::ZERO, headers).await);
        };

        // The quick response to a remembered password must not tell a guesser that it is right.
        let client = origin.address.ip();
        let proof = [format!("{client} ").as_bytes(), authorization.as_bytes()].concat();
        if !self.security.delays_verdict(client, &user)
            && let Some(identity) = self.recall(&self.passwords, &proof, origin)
        {
            return Ok(identity);
        }

        match self.security.check_password(client, user.clone(), password).await {
            None => {
                Err(HttpError::unavailable("too many clients are waiting to authenticate", "try again").into_response())
            }
            Some((_, None)) => {
                failed(Some(&user), &TOO_MANY_FAILURES);
                Err(HttpError::unavailable(TOO_MANY_FAILURES, "try again in a few seconds").into_response())
            }
            Some((Err(reason), Some(pause))) => {
                failed(Some(&user), &reason);
                Err(refuse_after(pause, headers).await)
            }
            Some((Ok(identity), Some(pause))) => {
                tokio::time::sleep(pause).await;
                locked(&self.passwords).insert(self.hash(&proof), identity.clone());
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

    /// Returns the user of an accepted proof. Forgets the proof if it is too old, or if the password has changed.
    fn recall(&self, proofs: &Mutex<Proofs>, proof: &[u8], origin: Origin) -> Option<Identity> {
        let hash = self.hash(proof);
        let mut proofs = locked(proofs);
        let (identity, since) = proofs.0.get(&hash)?.clone();
        let access = self.security.access()?;
        let authorizer = Authorizer::new(&self.security, access, origin.address, Some(identity), String::new());
        if since.elapsed().as_secs() >= SESSION_S_MAX || authorizer.is_revoked() {
            proofs.0.remove(&hash);
            return None;
        }
        authorizer.identity().cloned()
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

async fn refuse_after(pause: Duration, headers: &HeaderMap) -> Response {
    tokio::time::sleep(pause.max(Duration::from_millis(LOGIN_FAILURE_PAUSE_MS))).await;
    unauthorized(headers, "authentication failed", "the user name or password is wrong")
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

fn locked(proofs: &Mutex<Proofs>) -> MutexGuard<'_, Proofs> {
    proofs.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The user of each proof and the time of its authentication, by the hash of the proof.
#[derive(Debug, Default)]
struct Proofs(HashMap<Vec<u8>, (Identity, Instant)>);

impl Proofs {
    /// Adds a proof. If there are too many, forgets the oldest one of the user who has the most.
    fn insert(&mut self, hash: Vec<u8>, identity: Identity) {
        self.0.retain(|_, (_, since)| since.elapsed().as_secs() < SESSION_S_MAX);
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
