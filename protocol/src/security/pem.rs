//! Certificates and keys in PEM files. Each error names the command that converts the file.

use std::path::Path;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use rustls::{Error, InconsistentKeys};

use super::error::{SecurityError, read};
use super::tls::{VERSION_1, provider};

/// The first bytes of Java's key stores JKS and JCEKS.
const JAVA_MAGICS: [[u8; 4]; 2] = [[0xfe, 0xed, 0xfe, 0xed], [0xce; 4]];
/// The first byte of DER, and so of PKCS #12.
const SEQUENCE: u8 = 0x30;

/// Reads the certificates of a file, at least one.
///
/// # Errors
/// The file cannot be read, or has no certificate in PEM.
pub fn read_certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, SecurityError> {
    let bytes = read(path)?;
    let certificates = CertificateDer::pem_slice_iter(&bytes).collect::<Result<Vec<_>, _>>().unwrap_or_default();
    if certificates.is_empty() { Err(unreadable(path, &bytes, "certificate")) } else { Ok(certificates) }
}

/// Reads a chain of certificates, its own one first, and the key of that one. Both may be in one file.
///
/// # Errors
/// A file cannot be read or has no PEM, or the key does not belong to the certificate.
pub fn read_identity(chain_path: &Path, key_path: &Path) -> Result<CertifiedKey, SecurityError> {
    let chain = read_certificates(chain_path)?;
    let bytes = read(key_path)?;
    let key = PrivateKeyDer::from_pem_slice(&bytes).map_err(|_| unreadable(key_path, &bytes, "private key"))?;
    certified_key(chain, key, chain_path, key_path)
        .map_err(|error| if is_encrypted(&bytes) { unreadable(key_path, &bytes, "private key") } else { error })
}

/// Pairs a certificate chain with its key. The paths only appear in errors.
///
/// # Errors
/// rustls cannot use the certificate or the key, or they do not belong together.
pub fn certified_key(
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
    chain_path: &Path,
    key_path: &Path,
) -> Result<CertifiedKey, SecurityError> {
    CertifiedKey::from_der(chain, key, &provider()).map_err(|error| match error {
        Error::InconsistentKeys(InconsistentKeys::KeyMismatch) => SecurityError::file(
            key_path,
            format!("does not match the first certificate in {}; put the leaf certificate first", chain_path.display()),
        ),
        error if format!("{error:?}").contains("UnsupportedCertVersion") => {
            SecurityError::file(chain_path, format!("has a certificate {VERSION_1}"))
        }
        Error::InvalidCertificate(error) => SecurityError::file(chain_path, format!("has a bad certificate: {error}")),
        _ => SecurityError::file(key_path, "has an unusable key; use RSA with 2048 bits or more, ECDSA or Ed25519"),
    })
}

/// Returns certificates as PEM.
#[must_use]
pub fn encode(certificates: &[CertificateDer<'_>]) -> String {
    let mut text = String::new();
    for certificate in certificates {
        text.push_str("-----BEGIN CERTIFICATE-----\n");
        certificate.chunks(48).for_each(|line| text.extend([STANDARD.encode(line).as_str(), "\n"]));
        text.push_str("-----END CERTIFICATE-----\n");
    }
    text
}

fn is_encrypted(bytes: &[u8]) -> bool {
    String::from_utf8_lossy(bytes).contains("ENCRYPTED")
}

fn unreadable(path: &Path, bytes: &[u8], wanted: &str) -> SecurityError {
    let file = path.display();
    let problem = if JAVA_MAGICS.iter().any(|magic| bytes.starts_with(magic)) {
        format!(
            "is a Java key store, but this file must be PEM; convert it: keytool -importkeystore -srckeystore {file} \
             -destkeystore store.p12 -deststoretype PKCS12 && openssl pkcs12 -in store.p12 -nodes -out store.pem"
        )
    } else if bytes.first() == Some(&SEQUENCE) {
        format!(
            "is PKCS #12 or DER, but this file must be PEM; convert it: openssl pkcs12 -in {file} -nodes -out \
             store.pem, or openssl x509 -inform DER -in {file} -out certificate.pem"
        )
    } else if is_encrypted(bytes) {
        format!("has an encrypted key; decrypt it: openssl pkey -in {file} -out key.pem")
    } else {
        format!("has no {wanted} in PEM format")
    };
    SecurityError::file(path, problem)
}
