//! The content of a keystore or truststore, whatever its format. Nothing that holds a key has `Debug`.

use rustls::pki_types::CertificateDer;

#[derive(Default)]
pub(super) struct Store {
    pub(super) keys: Vec<KeyEntry>,
    pub(super) trusted: Vec<CertificateDer<'static>>,
}

/// A private key with its certificate chain, which starts with the key's own certificate.
pub(super) struct KeyEntry {
    pub(super) alias: String,
    pub(super) chain: Vec<CertificateDer<'static>>,
    pub(super) key: StoredKey,
}

/// A private key in PKCS #8.
pub(super) struct StoredKey {
    pub(super) bytes: Vec<u8>,
    /// Set in a JKS file, where each key can have its own password.
    pub(super) is_encrypted: bool,
}

pub(super) enum StoreError {
    /// The checksum covers the password too, so a wrong password and a damaged file look the same.
    Checksum,
    /// The file does not follow the JKS layout.
    Jks,
    /// The file is not valid PKCS12, or uses an unsupported algorithm.
    Pkcs12(String),
}
