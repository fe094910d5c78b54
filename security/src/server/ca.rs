//! The CA of a cluster. Its key follows from the cluster token, so every node can issue its own
//! certificate before it knows the metadata, and nothing has to be stored.
//!
//! Each call signs the CA's certificate anew. All of these have one name and one key, which is all that a client
//! compares.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use ouzel_protocol::security::error::SecurityError;
use ouzel_protocol::security::secret::random_bytes;
use ouzel_protocol::security::tls::{NODE_NAME, client_config, provider};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, SerialNumber, date_time_ymd,
};
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer};
use rustls::sign::CertifiedKey;

use crate::token::{CaKey, Keyring};

const DAY: Duration = Duration::from_secs(24 * 3600);
/// Time for which the certificate of a node is valid.
pub const LIFETIME: Duration = DAY.saturating_mul(90);
/// Age at which a node replaces its certificate.
pub const RENEWAL_AGE: Duration = DAY.saturating_mul(30);

/// Returns the certificates that clients must trust: that of a kept CA, and one for each token.
#[must_use]
pub fn certificates(keyring: &Keyring) -> Vec<CertificateDer<'static>> {
    keyring.kept_ca().map(certificate).into_iter().chain(token_certificates(keyring)).collect()
}

/// Returns the certificates that a client with the token trusts. A kept CA is not among them: its old token could
/// otherwise pose as a node, and get the passwords of the new one.
#[must_use]
pub fn token_certificates(keyring: &Keyring) -> Vec<CertificateDer<'static>> {
    keyring.tokens().iter().map(|token| certificate(&token.ca())).collect()
}

/// Returns the TLS settings of a client that has the token. It must ask for [`NODE_NAME`].
#[must_use]
pub fn token_client_config(keyring: &Keyring) -> Arc<rustls::ClientConfig> {
    client_config(token_certificates(keyring), None)
}

/// Issues a certificate with a new key for these names and addresses, and for [`NODE_NAME`].
///
/// # Errors
/// A name is not ASCII.
pub fn issue(ca: &CaKey, names: &[String], now: SystemTime) -> Result<CertifiedKey, SecurityError> {
    issue_by(&Issuer::new(params(ca), key(ca)), names, now)
}

/// Issues a certificate for [`NODE_NAME`] that a client with any one of the tokens accepts. The nodes get a new token
/// file one after the other, and those that have dropped the old token must still reach the others as clients.
///
/// Its issuer is an intermediate CA that each token has signed. We discard that CA's key, so unlike a cross-signed old
/// CA, it is of no use to a thief of the old token. It exceeds the path length of a token's CA, but only our own
/// clients ask for this name, and rustls doesn't apply that limit to a trust anchor.
///
/// # Errors
/// A key cannot be generated or used.
pub fn issue_for_rotation(keyring: &Keyring, now: SystemTime) -> Result<CertifiedKey, SecurityError> {
    let mut intermediate = params(&keyring.oldest().ca());
    intermediate.distinguished_name = common_name("ouzel rotation".to_owned());
    let intermediate_key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(failed)?;
    let mut chain = Vec::new();
    for token in keyring.tokens() {
        let issuer = Issuer::new(params(&token.ca()), key(&token.ca()));
        chain.push(intermediate.signed_by(&intermediate_key, &issuer).map_err(failed)?.der().clone());
    }

    let mut issued = issue_by(&Issuer::new(intermediate, intermediate_key), &[], now)?;
    issued.cert.extend(chain);
    Ok(issued)
}

fn issue_by(issuer: &Issuer<'_, KeyPair>, names: &[String], now: SystemTime) -> Result<CertifiedKey, SecurityError> {
    // Most clients remove the final dot of a name before they compare it. OpenSSL does not.
    let without_dots = Vec::from_iter(names.iter().filter_map(|name| name.strip_suffix('.')).map(str::to_owned));
    let mut node =
        CertificateParams::new([&without_dots[..], names, &[NODE_NAME.to_owned()]].concat()).map_err(failed)?;
    node.distinguished_name = common_name("ouzel node".to_owned());
    node.serial_number = Some(SerialNumber::from_slice(&random_bytes::<16>()));
    // The clock of a client may be behind.
    node.not_before = (now - DAY).into();
    node.not_after = (now + LIFETIME).into();
    node.is_ca = IsCa::ExplicitNoCa;
    node.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    node.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    node.use_authority_key_identifier_extension = true;
    // A larger curve than that of the CA would only make each handshake slower.
    let node_key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(failed)?;
    let certificate = node.signed_by(&node_key, issuer).map_err(failed)?;
    let private = PrivatePkcs8KeyDer::from(node_key.serialize_der()).into();
    Ok(CertifiedKey::from_der(vec![certificate.der().clone()], private, &provider()).expect("the key is new"))
}

fn failed(error: rcgen::Error) -> SecurityError {
    SecurityError::Issue(error.to_string())
}

fn certificate(ca: &CaKey) -> CertificateDer<'static> {
    params(ca).self_signed(&key(ca)).expect("the fields are fixed").der().clone()
}

fn params(ca: &CaKey) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = common_name(format!("ouzel authority {}", ca.fingerprint()));
    params.not_before = date_time_ymd(2020, 1, 1);
    params.not_after = date_time_ymd(2120, 1, 1);
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    params
}

fn common_name(name: String) -> DistinguishedName {
    let mut distinguished = DistinguishedName::new();
    distinguished.push(DnType::CommonName, name);
    distinguished
}

fn key(ca: &CaKey) -> KeyPair {
    let pair = ca.pair().and_then(|pair| KeyPair::try_from(pair.to_pkcs8v1().ok()?.as_ref()).ok());
    pair.expect("each key of a CA has been checked")
}
