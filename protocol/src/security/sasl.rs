//! The SASL mechanisms, and the client's side of a login.

use std::fmt;
use std::str::FromStr;

use super::error::SecurityError;
use super::scram::ScramClient;
use super::secret::{Secret, hex, is_equal, random_bytes};
use crate::access::ScramMechanism;

/// A SASL mechanism.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mechanism {
    /// Both sides prove that they know the password (RFC 5802).
    Scram(ScramMechanism),
    /// The client sends its password (RFC 4616), which requires TLS.
    Plain,
    /// The client sends a JWT from an identity provider (RFC 7628), which requires TLS.
    OauthBearer,
}

impl Mechanism {
    /// Every mechanism.
    pub const ALL: [Self; 4] =
        [Self::Scram(ScramMechanism::Sha256), Self::Scram(ScramMechanism::Sha512), Self::Plain, Self::OauthBearer];

    /// Returns the mechanism's name in a SaslHandshake request.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Scram(ScramMechanism::Sha256) => "SCRAM-SHA-256",
            Self::Scram(ScramMechanism::Sha512) => "SCRAM-SHA-512",
            Self::Plain => "PLAIN",
            Self::OauthBearer => "OAUTHBEARER",
        }
    }

    /// Returns whether the mechanism requires TLS, because it sends the secret itself.
    #[must_use]
    pub fn needs_tls(self) -> bool {
        !matches!(self, Self::Scram(_))
    }
}

impl Default for Mechanism {
    fn default() -> Self {
        Self::Scram(ScramMechanism::Sha256)
    }
}

impl fmt::Display for Mechanism {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

impl FromStr for Mechanism {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        let found = Self::ALL.into_iter().find(|mechanism| mechanism.name().eq_ignore_ascii_case(name));
        found.ok_or_else(|| format!("expected one of {}", Self::ALL.map(Self::name).join(", ")))
    }
}

/// The client's side of one login.
pub struct ClientExchange(Stage);

enum Stage {
    /// SCRAM waits for the challenge.
    Challenge(ScramClient),
    /// SCRAM waits for this signature of the broker.
    Signature(String),
    /// The client has sent its secret.
    Verdict,
}

impl ClientExchange {
    /// Returns the exchange and its first message. For OAUTHBEARER, `secret` is the JWT, and `user` is not sent.
    #[must_use]
    pub fn begin(mechanism: Mechanism, user: &str, secret: &Secret) -> (Self, Vec<u8>) {
        let (stage, first) = match mechanism {
            Mechanism::Scram(mechanism) => {
                let (client, first) = ScramClient::begin(mechanism, user, secret, hex(&random_bytes::<16>()));
                (Stage::Challenge(client), first)
            }
            Mechanism::Plain => (Stage::Verdict, format!("\0{user}\0{}", secret.expose())),
            Mechanism::OauthBearer => (Stage::Verdict, format!("n,,\x01auth=Bearer {}\x01\x01", secret.expose())),
        };
        (Self(stage), first.into_bytes())
    }

    /// Takes the broker's message. Returns the next one of the client, or `None` if the login is complete.
    ///
    /// # Errors
    /// The broker's message is malformed, or the broker does not know the password.
    pub fn step(&mut self, message: &[u8]) -> Result<Option<Vec<u8>>, SecurityError> {
        match &self.0 {
            Stage::Challenge(client) => {
                let (last, signature) = client.prove(message)?;
                self.0 = Stage::Signature(signature);
                Ok(Some(last.into_bytes()))
            }
            Stage::Signature(expected) if is_equal(expected.as_bytes(), message) => Ok(None),
            Stage::Signature(_) => {
                Err(SecurityError::Broker("could not prove that it knows the password, so it may be an impostor"))
            }
            Stage::Verdict if message.is_empty() => Ok(None),
            // A refusal of OAUTHBEARER is a challenge, and the error follows its acknowledgement.
            Stage::Verdict => Ok(Some(vec![1])),
        }
    }
}
