//! The login of a connection, with SASL.

use std::time::Duration;

use bytes::Bytes;
use ouzel_protocol::kafka::{
    KafkaError, Message, SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest, SaslHandshakeResponse,
};
use ouzel_protocol::security::Secret;
use ouzel_protocol::security::sasl::{ClientExchange, Mechanism};
use tokio::time::Instant;

use super::{Framing, Opening, decoded, encoded, in_time};
use crate::address::Address;
use crate::config::ClientConfig;
use crate::connection::Connection;
use crate::control::version;
use crate::error::ClientError;
use crate::security::Login;

/// Share of a session's lifetime after which a connection takes no new requests. Those in flight have the rest.
const LIFETIME_SHARE_USED: f64 = 0.85;

/// The connection that carries the requests of a login.
pub(super) enum Channel<'c, 'a> {
    Opening(&'c mut Opening<'a>),
    Open(&'c Connection, &'c ClientConfig),
}

/// Calls `greet` and logs in, with one secret after another, until the broker accepts one. Also returns the time at
/// which to replace the connection. Returns `None` if the client has no login.
pub(super) async fn logged_in<'a, T, F: Future<Output = Result<(T, Opening<'a>), ClientError>>>(
    address: &Address,
    config: &ClientConfig,
    greet: impl Fn() -> F,
) -> Result<Option<(T, Opening<'a>, Option<Instant>)>, ClientError> {
    config.security.check()?;
    let Some(login) = &config.security.login else { return Ok(None) };
    let secrets = login.secrets().map_err(|reason| ClientError::Login { address: address.clone(), reason })?;
    let mut refused = None;
    // A broker closes the connection after a failed login, so each secret needs a new one.
    for secret in &secrets {
        let attempt = async {
            let (greeting, mut opening) = greet().await?;
            let replace_at = Channel::Opening(&mut opening).log_in(login, secret).await?;
            Ok(Some((greeting, opening, replace_at)))
        };
        match in_time(address, config, attempt).await {
            Err(error @ ClientError::Login { .. }) => refused = Some(error),
            other => return other.inspect(|_| login.prefer(secret)),
        }
    }
    Err(refused.expect("a login has at least one secret"))
}

impl Connection {
    /// Logs in again if that is due (KIP-368), for a caller whose state at the broker would end with the connection. No
    /// request may be in flight.
    pub(crate) async fn renew_login(&self, config: &ClientConfig) -> Result<(), ClientError> {
        let Some(login) = config.security.login.as_ref().filter(|_| self.is_login_ending()) else {
            return Ok(());
        };
        let mut channel = Channel::Open(self, config);
        let secrets = login.secrets().map_err(|reason| channel.failed(reason))?;
        let replace_at = channel.log_in(login, &secrets[0]).await?;
        *self.inner.replace_at.lock() = replace_at;
        Ok(())
    }
}

impl Channel<'_, '_> {
    /// Logs in. If the session has a lifetime, returns the time at which to replace the connection.
    pub(super) async fn log_in(&mut self, login: &Login, secret: &Secret) -> Result<Option<Instant>, ClientError> {
        self.choose(login.mechanism).await?;
        let user = login.passwords().map(|(user, _)| user);
        let (mut exchange, mut message) = ClientExchange::begin(login.mechanism, user.unwrap_or_default(), secret);
        let version = match self.framing() {
            Framing::Native => version::SASL_AUTHENTICATE,
            Framing::Kafka { authenticate_version } => authenticate_version,
        };
        loop {
            let sent_at = Instant::now();
            let request = SaslAuthenticateRequest { auth_bytes: &message };
            let body = self.control(version, &request).await?;
            let response: SaslAuthenticateResponse<'_> = decoded(self.address(), &body, version)?;
            match (response.error_code, user) {
                (KafkaError::NONE, _) => {}
                (KafkaError::SASL_AUTHENTICATION_FAILED, Some(user)) => {
                    let mechanism = login.mechanism.name();
                    return Err(self.failed(format!(
                        "user {user} does not exist or the password is wrong, or it was set for a mechanism other \
                         than {mechanism}"
                    )));
                }
                (KafkaError::SASL_AUTHENTICATION_FAILED, None) => {
                    return Err(self.failed("the broker rejected the bearer token; see its log for the reason"));
                }
                (other, _) => return Err(self.failed(other.message())),
            }
            let Some(next) = exchange.step(response.auth_bytes).map_err(|error| self.failed(error))? else {
                let lifetime_ms = u64::try_from(response.session_lifetime_ms).ok().filter(|ms| *ms > 0);
                let usable = lifetime_ms.map(|ms| Duration::from_millis(ms).mul_f64(LIFETIME_SHARE_USED));
                return Ok(usable.and_then(|usable| sent_at.checked_add(usable)));
            };
            message = next;
        }
    }

    async fn choose(&mut self, mechanism: Mechanism) -> Result<(), ClientError> {
        let request = SaslHandshakeRequest { mechanism: mechanism.name() };
        let body = self.control(version::SASL_HANDSHAKE, &request).await?;
        let response: SaslHandshakeResponse<'_> = decoded(self.address(), &body, version::SASL_HANDSHAKE)?;
        let offered = response.mechanisms.iter().collect::<Vec<_>>().join(", ");
        match response.error_code {
            KafkaError::NONE => Ok(()),
            _ if offered.is_empty() && self.framing() != Framing::Native => {
                Err(self.failed("this port does not use SASL; connect without credentials, or use another port"))
            }
            _ if offered.is_empty() => {
                Err(self.failed("the broker has no token, so authentication is off; connect without credentials"))
            }
            _ => Err(self.failed(format!("the broker does not offer {mechanism}; it supports {offered}"))),
        }
    }

    async fn control<'m>(&mut self, version: i16, request: &impl Message<'m>) -> Result<Bytes, ClientError> {
        match self {
            Self::Opening(opening) => opening.control(version, request).await,
            Self::Open(connection, config) => {
                connection.control("login", encoded(config, version, request)?, config.request_timeout).await
            }
        }
    }

    fn framing(&self) -> Framing {
        if let Self::Opening(opening) = self { opening.framing } else { Framing::Native }
    }

    fn address(&self) -> &Address {
        match self {
            Self::Opening(opening) => opening.address,
            Self::Open(connection, _) => connection.address(),
        }
    }

    fn failed(&self, reason: impl ToString) -> ClientError {
        ClientError::Login { address: self.address().clone(), reason: reason.to_string() }
    }
}
