//! Bearer tokens: JWTs of an identity provider (RFC 7519), checked with its public keys (RFC 7517).

use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::jwk::{Jwk, PublicKeyUse};
use jsonwebtoken::{AlgorithmFamily, DecodingKey, Validation, decode, decode_header};
use ouzel_protocol::security::error::SecurityError;
use serde_json::Value;

use super::authentication_error::AuthenticationError;

/// Time by which the provider's clock may be ahead, in seconds.
const CLOCK_SKEW_S: u64 = 30;

/// The claims that every token must have.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExpectedClaims {
    /// The claim `iss`.
    pub issuer: String,
    /// The claim `aud` must have one of these.
    pub audiences: Vec<String>,
}

/// The public keys of a provider.
#[derive(Debug, Default)]
pub struct KeySet(Vec<(Jwk, DecodingKey)>);

impl KeySet {
    /// Parses a JWKS. Skips the keys that are not for signatures, and shared secrets: a key set is public.
    ///
    /// # Errors
    /// The bytes are no JWKS, or have no usable key.
    pub fn parse(json: &[u8]) -> Result<Self, SecurityError> {
        let set: Value = serde_json::from_slice(json).map_err(|_| SecurityError::KeySet("is not valid JSON"))?;
        let usable = |value: &Value| {
            let jwk: Jwk = serde_json::from_value(value.clone()).ok()?;
            let key = DecodingKey::from_jwk(&jwk).ok().filter(|key| key.family() != AlgorithmFamily::Hmac)?;
            matches!(jwk.common.public_key_use, None | Some(PublicKeyUse::Signature)).then_some((jwk, key))
        };
        let keys: Vec<_> = set["keys"].as_array().into_iter().flatten().filter_map(usable).collect();
        if keys.is_empty() { Err(SecurityError::KeySet("has no public signing key")) } else { Ok(Self(keys)) }
    }

    /// Checks a token. Returns its subject, and its expiry in seconds since 1970.
    pub(crate) fn verify(&self, token: &str, expected: &ExpectedClaims) -> Result<(String, u64), AuthenticationError> {
        let invalid = AuthenticationError::InvalidBearer;
        let header = decode_header(token).map_err(|_| invalid("is not a signed JWT"))?;
        let is_named =
            |jwk: &Jwk| if header.kid.is_some() { jwk.common.key_id == header.kid } else { self.0.len() == 1 };
        let (jwk, key) = self.0.iter().find(|(jwk, _)| is_named(jwk)).ok_or(AuthenticationError::UnknownKey)?;
        // The key decides the algorithm, and never the token.
        let mut validation = Validation::new_for_family(key.family());
        if let Some(algorithm) = jwk.common.key_algorithm {
            validation.algorithms.retain(|known| format!("{known:?}") == algorithm.to_string());
        }
        validation.set_required_spec_claims(&["exp", "iss", "aud", "sub"]);
        validation.set_issuer(&[&expected.issuer]);
        validation.set_audience(&expected.audiences);
        validation.validate_nbf = true;
        validation.leeway = CLOCK_SKEW_S;
        // This cancels the leeway for the expiry: a session must not end before it begins.
        validation.reject_tokens_expiring_in_less_than = CLOCK_SKEW_S;
        let claims = decode::<Value>(token, key, &validation).map_err(|error| invalid(flaw(error.kind())))?.claims;
        let found = claims["sub"].as_str().zip(claims["exp"].as_f64());
        found.map(|(subject, expiry)| (subject.to_owned(), expiry as u64)).ok_or(invalid("has no subject"))
    }
}

fn flaw(error: &ErrorKind) -> &'static str {
    match error {
        ErrorKind::ExpiredSignature => "has expired",
        ErrorKind::ImmatureSignature => "is not valid yet",
        ErrorKind::InvalidIssuer => "has an issuer that does not match sasl.oauthbearer.expected.issuer",
        ErrorKind::InvalidAudience => "has an audience that does not match sasl.oauthbearer.expected.audience",
        ErrorKind::MissingRequiredClaim(_) => "is missing one of the claims exp, iss, aud and sub",
        _ => "has no valid signature",
    }
}
