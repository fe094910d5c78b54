//! The certificate authority of a cluster. Its key follows from the cluster token, so every node can issue its own
//! certificate before it knows the metadata, and nothing has to be stored.
//!
//! Each call signs the authority's certificate anew. All of these have one name and one key, which is all that a client
//! compares.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use aws_lc_rs::signature::{ECDSA_P256_SHA256_ASN1_SIGNING, EcdsaKeyPair};
use ouzel_protocol::security::error::SecurityError;
use ouzel_protocol::security::secret::random_bytes;
use ouzel_protocol::security::tls::{NODE_NAME, client_config, provider};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, SerialNumber, date_time_ymd,
};
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer};
use rustls::sign::CertifiedKey;

use crate::token::{Keyring, Token};

const DAY: Duration = Duration::from_secs(24 * 3600);
/// Time for which the certificate of a node is valid.
pub const LIFETIME: Duration = DAY.saturating_mul(90);
/// Age at which a node replaces its certificate.
pub const RENEWAL_AGE: Duration = DAY.saturating_mul(30);

/// The DER of an `ECPrivateKey` (RFC 5915) on the curve P-256, before and after the 32 bytes of the key.
const KEY_HEAD: [u8; 7] = [0x30, 0x31, 2, 1, 1, 4, 32];
const KEY_TAIL: [u8; 12] = [0xa0, 10, 6, 8, 0x2a, 0x86, 0x48, 0xce, 0x3d, 3, 1, 7];

/// Returns the certificates that clients must trust: one for each token.
#[must_use]
pub fn certificates(keyring: &Keyring) -> Vec<CertificateDer<'static>> {
    let of_token = |token| params(token).self_signed(&key(token)).expect("the fields are fixed").der().clone();
    keyring.tokens().iter().map(of_token).collect()
}

/// Returns the TLS settings of a client that has the token. It must ask for [`NODE_NAME`].
#[must_use]
pub fn token_client_config(keyring: &Keyring) -> Arc<rustls::ClientConfig> {
    client_config(certificates(keyring), None)
}

/// Issues a certificate with a new key for these names and addresses, and for [`NODE_NAME`].
///
/// # Errors
/// A name is not ASCII.
pub fn issue(token: &Token, names: &[String], now: SystemTime) -> Result<CertifiedKey, SecurityError> {
    let failed = |error: rcgen::Error| SecurityError::Issue(error.to_string());
    let mut node = CertificateParams::new([names, &[NODE_NAME.to_owned()]].concat()).map_err(failed)?;
    node.distinguished_name = common_name("ouzel node".to_owned());
    node.serial_number = Some(SerialNumber::from_slice(&random_bytes::<16>()));
    // The clock of a client may be behind.
    node.not_before = (now - DAY).into();
    node.not_after = (now + LIFETIME).into();
    node.is_ca = IsCa::ExplicitNoCa;
    node.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    node.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    node.use_authority_key_identifier_extension = true;
    // A larger curve than that of the authority would only make each handshake slower.
    let node_key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(failed)?;
    let certificate = node.signed_by(&node_key, &Issuer::new(params(token), key(token))).map_err(failed)?;
    let private = PrivatePkcs8KeyDer::from(node_key.serialize_der()).into();
    Ok(CertifiedKey::from_der(vec![certificate.der().clone()], private, &provider()).expect("the key is new"))
}

fn params(token: &Token) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = common_name(format!("ouzel authority {}", token.fingerprint()));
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

/// Derives candidates until one is below the order of the curve (FIPS 186-5, A.2.2). One in 2^32 is not.
fn key(token: &Token) -> KeyPair {
    let candidate = |attempt: u8| {
        let der = [&KEY_HEAD[..], &token.derive(&format!("authority {attempt}")), &KEY_TAIL].concat();
        let pair = EcdsaKeyPair::from_private_key_der(&ECDSA_P256_SHA256_ASN1_SIGNING, &der).ok()?;
        KeyPair::try_from(pair.to_pkcs8v1().ok()?.as_ref()).ok()
    };
    (0..8).find_map(candidate).expect("nearly every candidate is a key")
}
