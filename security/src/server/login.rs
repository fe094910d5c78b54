//! The broker's side of a SASL login, as a state machine: a message of the client goes in, and the next message or a
//! verdict comes out. A step may take milliseconds.
//!
//! An unknown user takes the same steps and the same time as a wrong password, and clients get one text for both.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ouzel_protocol::access::{ADMIN_USER, ANONYMOUS_USER, ScramCredential, ScramMechanism, TOKEN_USER, WILDCARD};
use ouzel_protocol::security::sasl::Mechanism;
use ouzel_protocol::security::scram::{ITERATIONS, SaltedPassword, hash, is_password_of, server_final, sign, xor};
use ouzel_protocol::security::secret::{Secret, hex, is_equal, random_bytes};

pub use super::authentication_error::AuthenticationError;
use crate::server::bearer::{ExpectedClaims, KeySet};
use crate::token::Keyring;

const MECHANISMS: [ScramMechanism; 2] = [ScramMechanism::Sha256, ScramMechanism::Sha512];
/// Longest name of a user, and longest first message of SCRAM, in bytes.
const USER_BYTES_MAX: usize = 512;
const FIRST_BYTES_MAX: usize = 4096;
/// The challenge that refuses a bearer token (RFC 7628, 3.2.2).
const INVALID_TOKEN: &[u8] = br#"{"status":"invalid_token"}"#;

/// A client that has authenticated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    /// The name of the user.
    pub user: String,
    /// The password that the client has proved, if it has used one.
    pub credential: Option<ScramCredential>,
    /// The time at which the proof expires, in seconds since 1970.
    pub expiry: Option<u64>,
}

impl Identity {
    /// Returns the identity that a certificate or a bearer token proves. Its issuer cannot name a built-in user.
    ///
    /// # Errors
    /// [`AuthenticationError::IllegalName`].
    pub fn external(user: String, expiry: Option<u64>) -> Result<Self, AuthenticationError> {
        let is_reserved = [ADMIN_USER, TOKEN_USER, ANONYMOUS_USER, WILDCARD].contains(&user.as_str());
        if is_reserved || !is_legal(&user) {
            Err(AuthenticationError::IllegalName)
        } else {
            Ok(Self { user, credential: None, expiry })
        }
    }
}

fn is_legal(user: &str) -> bool {
    (1..=USER_BYTES_MAX).contains(&user.len()) && !user.contains(char::is_control)
}

/// The credentials that follow from the tokens of a node.
#[derive(Debug)]
pub struct BuiltInUsers {
    admin: Vec<ScramCredential>,
    node: Vec<ScramCredential>,
    /// The source of the salts of unknown users.
    keyring: Keyring,
}

impl BuiltInUsers {
    /// Derives the credentials. Takes some milliseconds.
    #[must_use]
    pub fn new(keyring: &Keyring) -> Self {
        // SCRAM names one salt, and the passwords of both tokens must fit it. They are random, so it need not be.
        let of = |password: Secret| {
            MECHANISMS.map(|mechanism| {
                SaltedPassword::with_salt(mechanism, &password, b"ouzel built-in user", ITERATIONS).credential()
            })
        };
        Self {
            admin: keyring.tokens().iter().flat_map(|token| of(token.admin_password())).collect(),
            node: keyring.tokens().iter().flat_map(|token| of(token.node_password())).collect(),
            keyring: keyring.clone(),
        }
    }

    /// Returns the valid credentials of a user who has `stored` ones in the metadata.
    #[must_use]
    pub fn or_stored<'a>(&'a self, user: &str, stored: &'a [ScramCredential]) -> &'a [ScramCredential] {
        match user {
            TOKEN_USER => &self.node,
            ADMIN_USER if stored.is_empty() => &self.admin,
            _ => stored,
        }
    }

    /// Returns a name of a password that reveals nothing about it: the fingerprint of its token, or of its salt.
    #[must_use]
    pub fn public_name(&self, credential: &ScramCredential) -> String {
        let index = [&self.admin, &self.node].into_iter().find_map(|all| all.iter().position(|one| one == credential));
        match index {
            Some(index) => format!("token {}", self.keyring.tokens()[index / MECHANISMS.len()].fingerprint()),
            None => format!("password {}", hex(&hash(ScramMechanism::Sha256, &credential.salt)[..4])),
        }
    }

    /// Returns a credential that no password fits. Its salt is the same at each attempt and on each node.
    fn decoy(&self, user: &str, mechanism: ScramMechanism) -> ScramCredential {
        let salt = sign(ScramMechanism::Sha256, &self.keyring.oldest().derive("decoy"), &format!("{mechanism} {user}"));
        ScramCredential { mechanism, iterations: ITERATIONS, salt, stored_key: Vec::new(), server_key: Vec::new() }
    }
}

/// The facts that an authentication is checked against.
pub struct Directory<'a> {
    /// The users of the tokens.
    pub built_in: &'a BuiltInUsers,
    /// Returns the credentials of a user in the metadata.
    pub stored: &'a dyn Fn(&str) -> Vec<ScramCredential>,
    /// The identity provider, if there is one.
    pub bearer: Option<(&'a KeySet, &'a ExpectedClaims)>,
}

impl Directory<'_> {
    /// Checks a password that a client has sent itself.
    ///
    /// # Errors
    /// The user is unknown, or the password is wrong.
    pub fn check_password(&self, user: &str, password: &Secret) -> Result<Identity, AuthenticationError> {
        let known = MECHANISMS.into_iter().find(|mechanism| !self.valid(user, *mechanism).is_empty());
        self.prove(user, known.unwrap_or(MECHANISMS[0]), |credential| is_password_of(credential, password))
    }

    fn prove(
        &self,
        user: &str,
        mechanism: ScramMechanism,
        fits: impl Fn(&ScramCredential) -> bool,
    ) -> Result<Identity, AuthenticationError> {
        let valid = self.valid(user, mechanism);
        if valid.is_empty() {
            std::hint::black_box(fits(&self.built_in.decoy(user, mechanism)));
            return Err(AuthenticationError::UnknownUser);
        }
        let credential = valid.into_iter().find(fits).ok_or(AuthenticationError::WrongPassword)?;
        Ok(Identity { user: user.to_owned(), credential: Some(credential), expiry: None })
    }

    fn valid(&self, user: &str, mechanism: ScramMechanism) -> Vec<ScramCredential> {
        let stored = (self.stored)(user);
        let all = self.built_in.or_stored(user, &stored);
        all.iter().filter(|credential| credential.mechanism == mechanism).cloned().collect()
    }
}

/// One authentication between two messages of its client.
#[derive(Clone, Debug)]
pub struct Exchange {
    /// The mechanism that the client has chosen.
    pub mechanism: Mechanism,
    /// The user that the client claims to be, once it has said so.
    pub user: Option<String>,
    stage: Stage,
}

#[derive(Clone, Debug)]
enum Stage {
    First,
    /// SCRAM waits for the proof. `transcript` has both first messages.
    Proof {
        header: String,
        nonce: String,
        transcript: String,
    },
    /// The authentication has failed, and waits for the client to acknowledge that.
    Refused(AuthenticationError),
}

/// The result of a step that has not failed.
#[derive(Debug, PartialEq, Eq)]
pub enum Progress {
    /// The client must respond to this message.
    Challenge(Vec<u8>),
    /// The client has authenticated, and gets this last message.
    Success(Identity, Vec<u8>),
}

impl Exchange {
    /// Begins an authentication.
    #[must_use]
    pub fn new(mechanism: Mechanism) -> Self {
        Self { mechanism, user: None, stage: Stage::First }
    }

    /// Returns whether the next step hashes a password or checks a signature. The steps of SCRAM take microseconds.
    #[must_use]
    pub fn is_slow(&self) -> bool {
        !matches!(self.mechanism, Mechanism::Scram(_))
    }

    /// Returns the reason why the authentication will fail at its next step, if that is decided.
    #[must_use]
    pub fn refusal(&self) -> Option<&AuthenticationError> {
        if let Stage::Refused(error) = &self.stage { Some(error) } else { None }
    }

    /// Takes the next message of the client. After an error or a success, every further step fails.
    ///
    /// # Errors
    /// The authentication has failed.
    pub fn step(&mut self, message: &[u8], directory: &Directory<'_>) -> Result<Progress, AuthenticationError> {
        let stage = std::mem::replace(&mut self.stage, Stage::Refused(AuthenticationError::Malformed));
        let message = str::from_utf8(message).map_err(|_| AuthenticationError::Malformed)?;
        match (stage, self.mechanism) {
            (Stage::Refused(error), _) => Err(error),
            (Stage::First, Mechanism::Scram(mechanism)) => self.challenge(mechanism, message, directory),
            (Stage::Proof { header, nonce, transcript }, Mechanism::Scram(mechanism)) => {
                let (without_proof, proof) =
                    parse_final(message, &header, &nonce).ok_or(AuthenticationError::Malformed)?;
                let transcript = format!("{transcript},{without_proof}");
                let identity = directory.prove(self.user.as_deref().unwrap_or_default(), mechanism, |credential| {
                    let client_key = xor(&proof, &sign(mechanism, &credential.stored_key, &transcript));
                    proof.len() == mechanism.key_bytes()
                        && is_equal(&hash(mechanism, &client_key), &credential.stored_key)
                })?;
                let last = identity.credential.iter().map(|credential| server_final(credential, &transcript));
                let last = last.collect::<String>().into_bytes();
                Ok(Progress::Success(identity, last))
            }
            (_, Mechanism::Plain) => {
                let [acts_as, user, password] = *message.split('\0').take(4).collect::<Vec<_>>() else {
                    return Err(AuthenticationError::Malformed);
                };
                self.claim(user.to_owned(), acts_as)?;
                Ok(Progress::Success(directory.check_password(user, &password.into())?, Vec::new()))
            }
            (_, Mechanism::OauthBearer) => Ok(match self.bearer(message, directory) {
                Ok(identity) => Progress::Success(identity, Vec::new()),
                Err(error) => {
                    self.stage = Stage::Refused(error);
                    Progress::Challenge(INVALID_TOKEN.to_vec())
                }
            }),
        }
    }

    fn challenge(
        &mut self,
        mechanism: ScramMechanism,
        message: &str,
        directory: &Directory<'_>,
    ) -> Result<Progress, AuthenticationError> {
        let (acts_as, bare) =
            split_header(message).filter(|_| message.len() <= FIRST_BYTES_MAX).ok_or(AuthenticationError::Malformed)?;
        let mut fields = bare.split(',');
        let mut field =
            |name| fields.next().and_then(|field| field.strip_prefix(name)).ok_or(AuthenticationError::Malformed);
        let user = unescaped(field("n=")?);
        let client_nonce = field("r=")?;
        self.claim(user.clone(), &acts_as)?;
        let known = directory.valid(&user, mechanism).into_iter().next();
        let decoy = directory.built_in.decoy(&user, mechanism);
        let ScramCredential { salt, iterations, .. } = known.unwrap_or(decoy);
        let nonce = format!("{client_nonce}{}", hex(&random_bytes::<16>()));
        let challenge = format!("r={nonce},s={},i={iterations}", STANDARD.encode(salt));
        let header = STANDARD.encode(&message[..message.len() - bare.len()]);
        self.stage = Stage::Proof { header, nonce, transcript: format!("{bare},{challenge}") };
        Ok(Progress::Challenge(challenge.into_bytes()))
    }

    fn bearer(&mut self, message: &str, directory: &Directory<'_>) -> Result<Identity, AuthenticationError> {
        let (acts_as, pairs) = split_header(message).ok_or(AuthenticationError::Malformed)?;
        let value = pairs.split('\x01').find_map(|pair| pair.strip_prefix("auth=")?.split_once(' '));
        let (_, token) =
            value.filter(|(scheme, _)| scheme.eq_ignore_ascii_case("bearer")).ok_or(AuthenticationError::Malformed)?;
        let (keys, expected) = directory.bearer.ok_or(AuthenticationError::UnknownKey)?;
        let (user, expiry) = keys.verify(token.trim(), expected)?;
        self.claim(user.clone(), &acts_as)?;
        Identity::external(user, Some(expiry))
    }

    /// Notes the user. Refuses a client that wants the rights of another one.
    fn claim(&mut self, user: String, acts_as: &str) -> Result<(), AuthenticationError> {
        if !is_legal(&user) {
            return Err(AuthenticationError::IllegalName);
        }
        let user = self.user.insert(user);
        if acts_as.is_empty() || acts_as == user { Ok(()) } else { Err(AuthenticationError::OtherUser) }
    }
}

/// Splits a message behind its GS2 header (RFC 5801). Returns the user that the client wants to act as, and the rest.
fn split_header(message: &str) -> Option<(String, &str)> {
    let (acts_as, rest) = message.strip_prefix(['n', 'y'])?.strip_prefix(',')?.split_once(',')?;
    Some((if acts_as.is_empty() { String::new() } else { unescaped(acts_as.strip_prefix("a=")?) }, rest))
}

fn unescaped(name: &str) -> String {
    name.replace("=2C", ",").replace("=3D", "=")
}

/// Returns the client's last message of SCRAM without its proof, and the proof.
fn parse_final<'m>(message: &'m str, header: &str, nonce: &str) -> Option<(&'m str, Vec<u8>)> {
    let (without_proof, proof) = message.rsplit_once(",p=")?;
    let mut fields = without_proof.split(',');
    // librdkafka before 2.6.1 repeats its own nonce in front.
    let fits = fields.next()?.strip_prefix("c=")? == header && fields.next()?.strip_prefix("r=")?.ends_with(nonce);
    fits.then_some((without_proof, STANDARD.decode(proof).ok()?))
}
