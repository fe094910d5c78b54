//! The security settings of a client: TLS, and the login. This module holds them and starts TLS on a socket. The steps
//! of a login are in `connection::opening::login`.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::{fmt, io};

use ouzel_protocol::security::rustls::pki_types::ServerName;
use ouzel_protocol::security::sasl::Mechanism;
use ouzel_protocol::security::{Secret, SecurityError, pem, rustls, tls};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::config::invalid;
use crate::error::ClientError;
use crate::setters::setters;

/// The TLS and authentication settings of a client. By default, connections are unencrypted and anonymous.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct ClientSecurity {
    /// The TLS settings, or `None` for unencrypted connections.
    pub tls: Option<Tls>,
    /// The SASL credentials. You don't need any if `tls` has a client certificate.
    pub login: Option<Login>,
}

setters!(ClientSecurity { tls: impl Into<Option<Tls>>, login: impl Into<Option<Login>>, });

impl ClientSecurity {
    pub(crate) fn check(&self) -> Result<(), ClientError> {
        let Some(login) = &self.login else { return Ok(()) };
        let mechanism = login.mechanism;
        if (mechanism == Mechanism::OauthBearer) != login.passwords().is_none() {
            return Err(invalid("login", "use OAUTHBEARER with a bearer token, and SCRAM or PLAIN with a password"));
        }
        if mechanism.needs_tls() && self.tls.is_none() && !login.allows_plaintext {
            return Err(invalid("login", format!("{mechanism} sends credentials unencrypted, so it needs TLS")));
        }
        Ok(())
    }
}

/// The TLS settings of a client.
#[derive(Clone)]
pub struct Tls {
    config: Arc<rustls::ClientConfig>,
    /// The name that a certificate must have. `None` means the host of each connection.
    server_name: Option<String>,
}

impl Tls {
    /// Reads the TLS settings from PEM files, using blocking I/O. Without `ca_certificates`, the client trusts the
    /// system's certificate authorities. `identity` is the client's own certificate chain and private key.
    ///
    /// # Errors
    /// Fails if a file cannot be read, or the key does not belong to the certificate.
    pub fn from_files(ca_certificates: Option<&Path>, identity: Option<(&Path, &Path)>) -> Result<Tls, ClientError> {
        let unusable = |error: SecurityError| invalid("TLS setting", error.to_string());
        let ca_certificates = ca_certificates.map_or_else(|| Ok(tls::system_cas()), pem::read_certificates);
        let identity = identity.map(|(chain, key)| pem::read_identity(chain, key)).transpose();
        Ok(Tls::new(tls::client_config(ca_certificates.map_err(unusable)?, identity.map_err(unusable)?)))
    }

    /// Creates the TLS settings from a rustls configuration.
    #[must_use]
    pub fn new(config: Arc<rustls::ClientConfig>) -> Tls {
        Tls { config, server_name: None }
    }

    /// Verifies every broker's certificate against this name, instead of the broker's host name.
    #[must_use]
    pub fn with_server_name(self, name: &str) -> Tls {
        Tls { server_name: Some(name.to_owned()), ..self }
    }

    /// Runs the handshake on a socket that is connected to `host`.
    ///
    /// # Errors
    /// If TLS itself fails, the error has the kind [`InvalidData`](io::ErrorKind::InvalidData) and says what to do. Any
    /// other kind means that the connection was lost.
    ///
    /// # Cancel safety
    /// Cancel-safe: dropping the future closes the socket.
    #[doc(hidden)]
    pub async fn connect(&self, host: &str, socket: TcpStream) -> io::Result<TlsStream<TcpStream>> {
        let name = self.server_name.as_deref().unwrap_or(host);
        // A certificate has an IPv6 address without brackets and without a zone.
        let bare = name.trim_matches(['[', ']']).split('%').next().unwrap_or(name);
        let name = ServerName::try_from(bare.to_owned())
            .map_err(|_| io::Error::new(io::ErrorKind::InvalidData, format!("invalid TLS server name {name}")))?;
        TlsConnector::from(Arc::clone(&self.config)).connect(name, socket).await.map_err(explained)
    }
}

impl fmt::Debug for Tls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tls").field("server_name", &self.server_name).finish_non_exhaustive()
    }
}

/// Replaces an error of rustls with its explanation, and the end of the stream with its likely causes.
pub(crate) fn explained(error: io::Error) -> io::Error {
    match error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>()) {
        Some(inner) => io::Error::new(io::ErrorKind::InvalidData, tls::explain_at_client(inner)),
        None if matches!(error.kind(), io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset) => {
            let reason = "closed during the TLS handshake; the broker is shutting down, has too many connections, or \
                          has TLS turned off because it has no token";
            io::Error::new(error.kind(), reason)
        }
        None => error,
    }
}

/// A client's SASL credentials. `Debug` hides the secrets.
#[derive(Clone)]
pub struct Login {
    pub(crate) mechanism: Mechanism,
    credential: Credential,
    allows_plaintext: bool,
    /// Index of the password that a broker has accepted last. Clones share it, so only one of them tries a stale one.
    accepted: Arc<AtomicUsize>,
}

#[derive(Clone)]
enum Credential {
    Passwords { user: String, passwords: Vec<Secret> },
    Bearer(Arc<dyn Fn() -> Result<Secret, String> + Send + Sync>),
}

impl Login {
    /// Authenticates with a password, using SCRAM-SHA-256.
    #[must_use]
    pub fn password(user: impl Into<String>, password: Secret) -> Login {
        let credential = Credential::Passwords { user: user.into(), passwords: vec![password] };
        Login { mechanism: Mechanism::default(), credential, allows_plaintext: false, accepted: Arc::default() }
    }

    /// Authenticates with a JWT from an identity provider (OAUTHBEARER), which requires TLS.
    ///
    /// The client calls `token` on its runtime for every new connection, so the function must return a token that is
    /// still valid, and must not block for long. If a group member has to leave while that runtime is shutting down,
    /// `token` is called from another thread.
    #[must_use]
    pub fn bearer(token: impl Fn() -> Result<Secret, String> + Send + Sync + 'static) -> Login {
        let credential = Credential::Bearer(Arc::new(token));
        Login { mechanism: Mechanism::OauthBearer, credential, allows_plaintext: false, accepted: Arc::default() }
    }

    /// Chooses a different SASL mechanism for a password. PLAIN requires TLS.
    #[must_use]
    pub fn with_mechanism(self, mechanism: Mechanism) -> Login {
        Login { mechanism, ..self }
    }

    /// Allows PLAIN without TLS, as Kafka's `SASL_PLAINTEXT` does. The network can then read the password.
    #[must_use]
    #[doc(hidden)]
    pub fn allow_plaintext(self) -> Login {
        Login { allows_plaintext: true, ..self }
    }

    /// Adds a fallback password to try if a broker rejects the earlier ones, which is useful during a rotation. A
    /// bearer login ignores it.
    #[must_use]
    pub fn or_password(mut self, password: Secret) -> Login {
        if let Credential::Passwords { passwords, .. } = &mut self.credential
            && !passwords.contains(&password)
        {
            passwords.push(password);
        }
        self
    }

    /// Returns the user and all passwords, or `None` for a bearer login.
    #[must_use]
    #[doc(hidden)]
    pub fn passwords(&self) -> Option<(&str, &[Secret])> {
        match &self.credential {
            Credential::Passwords { user, passwords } => Some((user, passwords)),
            Credential::Bearer(_) => None,
        }
    }

    /// Returns the secrets to try, in order: the current bearer token, or the passwords from the last accepted one on.
    ///
    /// # Errors
    /// Fails if the function of a bearer login fails.
    #[doc(hidden)]
    pub fn secrets(&self) -> Result<Vec<Secret>, String> {
        match &self.credential {
            Credential::Passwords { passwords, .. } => {
                let (earlier, later) = passwords.split_at(self.accepted.load(Ordering::Relaxed) % passwords.len());
                Ok([later, earlier].concat())
            }
            Credential::Bearer(token) => {
                Ok(vec![token().map_err(|reason| format!("cannot get a bearer token: {reason}"))?])
            }
        }
    }

    /// Records that a broker has accepted this secret. [`secrets`](Self::secrets) then returns it first.
    #[doc(hidden)]
    pub fn prefer(&self, secret: &Secret) {
        let index = self.passwords().and_then(|(_, passwords)| passwords.iter().position(|known| known == secret));
        self.accepted.store(index.unwrap_or(0), Ordering::Relaxed);
    }
}

impl fmt::Debug for Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let user = self.passwords().map(|(user, _)| user);
        f.debug_struct("Login").field("mechanism", &self.mechanism).field("user", &user).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_login_that_sends_its_secret_is_refused_without_tls() {
        let password = || Login::password("alice", "one".into());
        let tls = || Some(Tls::new(tls::client_config(Vec::new(), None)));
        for (tls, login, is_valid) in [
            (None, password(), true),
            (None, password().with_mechanism(Mechanism::Plain), false),
            (None, password().with_mechanism(Mechanism::Plain).allow_plaintext(), true),
            (tls(), password().with_mechanism(Mechanism::Plain), true),
            (tls(), password().with_mechanism(Mechanism::OauthBearer), false),
            (None, Login::bearer(|| Ok("jwt".into())), false),
            (tls(), Login::bearer(|| Ok("jwt".into())), true),
        ] {
            let security = ClientSecurity { tls, login: Some(login) };
            assert_eq!(security.check().is_ok(), is_valid, "{security:?}");
        }
    }

    #[test]
    fn the_accepted_password_is_tried_first_and_debug_shows_none() {
        let login = Login::password("alice", "hunter1".into()).or_password("hunter2".into());
        login.clone().prefer(&"hunter2".into());
        assert_eq!(login.secrets().unwrap(), ["hunter2".into(), "hunter1".into()]);
        assert!(!format!("{login:?}").contains("hunter"));
    }
}
