//! SCRAM (RFC 5802, RFC 7677): the keys that follow from a password, and the client's side of the exchange. As in
//! Kafka, names and passwords are used as they are, without SASLprep, and there is no channel binding.

use std::num::NonZeroU32;

use aws_lc_rs::{digest, hmac, pbkdf2};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use super::error::SecurityError;
use super::secret::{Secret, is_equal, random_bytes};
use crate::access::{ScramCredential, ScramMechanism};

/// The iterations of a new password. Each login of a client costs that client as many hashes.
pub const ITERATIONS: u32 = 4096;
/// The header of a client that uses no channel binding and acts as itself.
const GS2_HEADER: &str = "n,,";

/// A password as AlterUserScramCredentials carries it. It suffices for a login, so brokers do not store it.
#[derive(Clone)]
#[expect(missing_docs, reason = "these are the names of RFC 5802")]
pub struct SaltedPassword {
    pub mechanism: ScramMechanism,
    pub iterations: u32,
    pub salt: Vec<u8>,
    pub hash: Vec<u8>,
}

impl SaltedPassword {
    /// Hashes a password with a new salt. Takes about a millisecond.
    #[must_use]
    pub fn new(mechanism: ScramMechanism, password: &Secret) -> Self {
        Self::with_salt(mechanism, password, &random_bytes::<32>(), ITERATIONS)
    }

    /// Hashes a password with this salt.
    ///
    /// # Panics
    /// If `iterations` is 0.
    #[must_use]
    pub fn with_salt(mechanism: ScramMechanism, password: &Secret, salt: &[u8], iterations: u32) -> Self {
        let algorithm = match mechanism {
            ScramMechanism::Sha256 => pbkdf2::PBKDF2_HMAC_SHA256,
            ScramMechanism::Sha512 => pbkdf2::PBKDF2_HMAC_SHA512,
        };
        let mut hash = vec![0; mechanism.key_bytes()];
        let count = NonZeroU32::new(iterations).expect("the iterations were checked");
        pbkdf2::derive(algorithm, count, salt, password.expose().as_bytes(), &mut hash);
        Self { mechanism, iterations, salt: salt.to_vec(), hash }
    }

    /// Returns the keys that a broker stores.
    #[must_use]
    pub fn credential(&self) -> ScramCredential {
        ScramCredential {
            mechanism: self.mechanism,
            iterations: self.iterations,
            salt: self.salt.clone(),
            stored_key: hash(self.mechanism, &self.client_key()),
            server_key: sign(self.mechanism, &self.hash, "Server Key"),
        }
    }

    fn client_key(&self) -> Vec<u8> {
        sign(self.mechanism, &self.hash, "Client Key")
    }
}

/// A client between its first message and its last.
pub(crate) struct ScramClient {
    mechanism: ScramMechanism,
    password: Secret,
    nonce: String,
    first_bare: String,
}

impl ScramClient {
    /// Returns the client and its first message.
    pub(crate) fn begin(mechanism: ScramMechanism, user: &str, password: &Secret, nonce: String) -> (Self, String) {
        let first_bare = format!("n={},r={nonce}", user.replace('=', "=3D").replace(',', "=2C"));
        let first = format!("{GS2_HEADER}{first_bare}");
        (Self { mechanism, password: password.clone(), nonce, first_bare }, first)
    }

    /// Returns the last message of the client, and the last one that a broker which knows the password sends.
    pub(crate) fn prove(&self, server_first: &[u8]) -> Result<(String, String), SecurityError> {
        let malformed = || SecurityError::Broker("sent an invalid challenge");
        let server_first = str::from_utf8(server_first).map_err(|_| malformed())?;
        let mut fields = server_first.split(',');
        let mut field = |name| fields.next().and_then(|field| field.strip_prefix(name)).ok_or_else(malformed);
        let nonce = field("r=")?;
        let salt = STANDARD.decode(field("s=")?).map_err(|_| malformed())?;
        let iterations = field("i=")?.parse().map_err(|_| malformed())?;
        if !nonce.starts_with(&self.nonce) || !ScramCredential::ITERATIONS.contains(&iterations) {
            return Err(malformed());
        }
        let salted = SaltedPassword::with_salt(self.mechanism, &self.password, &salt, iterations);
        let credential = salted.credential();
        let without_proof = format!("c={},r={nonce}", STANDARD.encode(GS2_HEADER));
        let transcript = format!("{},{server_first},{without_proof}", self.first_bare);
        let proof = xor(&salted.client_key(), &sign(self.mechanism, &credential.stored_key, &transcript));
        Ok((format!("{without_proof},p={}", STANDARD.encode(proof)), server_final(&credential, &transcript)))
    }
}

/// Returns whether a password fits a credential. Takes about a millisecond.
#[must_use]
pub fn is_password_of(credential: &ScramCredential, password: &Secret) -> bool {
    let salted = SaltedPassword::with_salt(credential.mechanism, password, &credential.salt, credential.iterations);
    is_equal(&salted.credential().stored_key, &credential.stored_key)
}

/// Returns the last message of a broker, which proves that the broker has the credential.
#[must_use]
pub fn server_final(credential: &ScramCredential, transcript: &str) -> String {
    format!("v={}", STANDARD.encode(sign(credential.mechanism, &credential.server_key, transcript)))
}

/// Returns the HMAC of `text`.
#[must_use]
pub fn sign(mechanism: ScramMechanism, key: &[u8], text: &str) -> Vec<u8> {
    let algorithm = match mechanism {
        ScramMechanism::Sha256 => hmac::HMAC_SHA256,
        ScramMechanism::Sha512 => hmac::HMAC_SHA512,
    };
    hmac::sign(&hmac::Key::new(algorithm, key), text.as_bytes()).as_ref().to_vec()
}

/// Returns the hash of `bytes`.
#[must_use]
pub fn hash(mechanism: ScramMechanism, bytes: &[u8]) -> Vec<u8> {
    let algorithm = match mechanism {
        ScramMechanism::Sha256 => &digest::SHA256,
        ScramMechanism::Sha512 => &digest::SHA512,
    };
    digest::digest(algorithm, bytes).as_ref().to_vec()
}

/// Returns the exclusive or of two keys of the same length.
#[must_use]
pub fn xor(one: &[u8], other: &[u8]) -> Vec<u8> {
    one.iter().zip(other).map(|(one, other)| one ^ other).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_client_sends_the_messages_of_rfc_7677() {
        let nonce = "rOprNGfwEbeRWgbNEkqO";
        let (client, first) = ScramClient::begin(ScramMechanism::Sha256, "user", &"pencil".into(), nonce.to_owned());
        assert_eq!(first, "n,,n=user,r=rOprNGfwEbeRWgbNEkqO");
        let both = "r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0";
        let (last, expected) = client.prove(format!("{both},s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096").as_bytes()).unwrap();
        assert_eq!(last, format!("c=biws,{both},p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ="));
        assert_eq!(expected, "v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=");
        for weak in [format!("{both},s=AA==,i=1"), format!("{both},s=AA==,i=999999999"), "r=x,s=AA==,i=4096".to_owned()]
        {
            assert!(client.prove(weak.as_bytes()).is_err(), "{weak}");
        }
    }
}
