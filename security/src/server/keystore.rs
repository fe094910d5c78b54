//! Reads keystores and truststores in the three formats that Kafka supports: PEM, PKCS12 and JKS.
//!
//! The format is detected from the content, as in Java, because `keytool` has written PKCS12 by default since Java 9
//! and many of those files are still named `.jks`. These functions block.

mod jks;
mod pkcs12;
mod store;

use std::path::Path;

use ouzel_protocol::security::error::read;
use ouzel_protocol::security::tls::provider;
use ouzel_protocol::security::{Secret, SecurityError, pem};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer};
use rustls::sign::CertifiedKey;

use self::store::{KeyEntry, Store, StoreError};
use crate::server::certificate;

const KEYSTORE_PASSWORD: &str = "ssl.keystore.password";
const TRUSTSTORE_PASSWORD: &str = "ssl.truststore.password";

/// Kafka's `ssl.keystore.password`, `ssl.key.password` and `ssl.truststore.password`. `Debug` hides them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StorePasswords {
    /// The password of the keystore.
    pub keystore: Option<Secret>,
    /// The password of the private key, if a JKS keystore has a separate one.
    pub key: Option<Secret>,
    /// The password of the truststore. A JKS truststore can be read without it, but then its integrity is not checked.
    pub truststore: Option<Secret>,
}

/// Reads a certificate chain and its private key. `key_path` is only used if `path` is a PEM file.
///
/// # Errors
/// A file is unreadable or damaged, a password is wrong, or there is not exactly one usable key.
pub fn read_identity(path: &Path, key_path: &Path, passwords: &StorePasswords) -> Result<CertifiedKey, SecurityError> {
    let store_password = passwords.keystore.as_ref().or(passwords.key.as_ref());
    let Some(store) = read_store(path, store_password, KEYSTORE_PASSWORD)? else {
        return pem::read_identity(path, key_path);
    };
    let KeyEntry { alias, chain, key } = only_key(store).map_err(|problem| SecurityError::file(path, problem))?;

    let key = if key.is_encrypted {
        let password = passwords.key.as_ref().or(store_password).map_or("", Secret::expose);
        jks::decrypt_key(&key.bytes, password).ok_or_else(|| {
            SecurityError::file(path, format!("has a key ({alias:?}) that cannot be decrypted; check ssl.key.password"))
        })?
    } else {
        key.bytes
    };
    let key = PrivateKeyDer::from(PrivatePkcs8KeyDer::from(key));
    if let Some(identity) = version_1_identity(&chain, &key) {
        return Ok(identity);
    }
    pem::certified_key(chain, key, path, path)
}

/// Reads the certificates that a file marks as trusted, at least one. As in Java, a key entry contributes its own
/// certificate, but not those of its issuers.
///
/// # Errors
/// The file is unreadable or damaged, the password is wrong, or there is no certificate.
pub fn read_trusted(path: &Path, passwords: &StorePasswords) -> Result<Vec<CertificateDer<'static>>, SecurityError> {
    let Some(Store { keys, mut trusted }) = read_store(path, passwords.truststore.as_ref(), TRUSTSTORE_PASSWORD)?
    else {
        return pem::read_certificates(path);
    };
    trusted.extend(keys.into_iter().filter_map(|entry| entry.chain.into_iter().next()));
    if trusted.is_empty() {
        return Err(SecurityError::file(path, "has no certificates; add your CA with `keytool -importcert`"));
    }
    Ok(trusted)
}

/// Pairs an X.509 version 1 certificate with its key, or returns `None` if it is anything else. The usual scripts for
/// Kafka's keystores produce such certificates. rustls cannot parse them, but it only has to send ours to the client.
fn version_1_identity(chain: &[CertificateDer<'static>], key: &PrivateKeyDer<'static>) -> Option<CertifiedKey> {
    let certified = certificate::version_1_key(chain.first()?)?;
    let key = provider().key_provider.load_private_key(key.clone_key()).ok()?;
    (key.public_key()?.as_ref() == certified).then(|| CertifiedKey::new(chain.to_vec(), key))
}

/// Parses a JKS or PKCS12 file. Returns `None` if it is neither. `setting` is where the password comes from.
fn read_store(path: &Path, password: Option<&Secret>, setting: &str) -> Result<Option<Store>, SecurityError> {
    let bytes = read(path)?;
    let parsed = match bytes[..] {
        [0xfe, 0xed, 0xfe, 0xed, ..] => jks::parse(&bytes, password.map(Secret::expose)),
        // An ASN.1 sequence of more than 127 bytes, which no text file starts with.
        [0x30, 0x80..=0x84, ..] => pkcs12::parse(&bytes, password.map_or("", Secret::expose)),
        _ => return Ok(None),
    };
    let explain = |error| match error {
        StoreError::Checksum if password.is_none() => format!("is protected by a password; set {setting}"),
        StoreError::Checksum => format!("cannot be opened: either {setting} is wrong, or the file is damaged"),
        StoreError::Jks => "is a damaged JKS file; check it with `keytool -list`".to_owned(),
        StoreError::Pkcs12(cause) => format!(
            "is not a PKCS12 file that ouzel can read ({cause}); it may be damaged, so check it with `keytool -list`, \
             and convert it to PEM if it is intact or is a single DER certificate"
        ),
    };
    parsed.map(Some).map_err(|error| SecurityError::file(path, explain(error)))
}

/// Returns the key entry of a keystore. Kafka has no setting for the alias, so we don't guess between several.
fn only_key(mut store: Store) -> Result<KeyEntry, String> {
    if store.keys.len() > 1 {
        let aliases: Vec<_> = store.keys.iter().map(|entry| &entry.alias).collect();
        return Err(format!(
            "has several private keys, {aliases:?}; keep one, and remove the rest with `keytool -delete`"
        ));
    }
    match store.keys.pop() {
        None => Err("has no alias with a private key; check that it is the keystore, not the truststore".to_owned()),
        Some(entry) if entry.chain.is_empty() => Err(format!("has no certificate for the key {:?}", entry.alias)),
        Some(entry) => Ok(entry),
    }
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use super::*;
    use crate::server::certificate::subject;

    /// Returns a store that `testdata/generate` has made with keytool or OpenSSL.
    fn file(name: &str) -> PathBuf {
        Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata").join(name)
    }

    /// Uses `store` for both stores. An empty text stands for no password.
    fn passwords(store: &str, key: &str) -> StorePasswords {
        let [store, key] = [store, key].map(|text| (!text.is_empty()).then(|| Secret::from(text)));
        StorePasswords { keystore: store.clone(), key, truststore: store }
    }

    fn subjects(certificates: &[CertificateDer<'_>]) -> Vec<String> {
        certificates.iter().map(|one| subject(one).unwrap()).collect()
    }

    #[test]
    fn keystores_from_keytool_and_openssl_yield_the_key_with_its_chain() {
        for (name, key) in [
            ("broker.jks", "key-sécret"),
            ("keytool.p12", ""),
            ("openssl.p12", ""),
            ("legacy.p12", ""),
            ("version-1.p12", ""),
        ] {
            let identity = read_identity(&file(name), &file(name), &passwords("store-secret", key)).expect(name);
            assert_eq!(subjects(&identity.cert), ["CN=broker", "CN=ca"], "{name}");
        }
    }

    #[test]
    fn a_truststore_trusts_the_same_certificates_as_in_java() {
        for (name, password, expected) in [
            ("trust.jks", "trust-secret", "CN=ca"),
            ("trust.jks", "", "CN=ca"),
            ("trust.p12", "trust-secret", "CN=ca"),
            ("broker.jks", "store-secret", "CN=broker"),
            ("openssl.p12", "store-secret", "CN=broker"),
        ] {
            assert_eq!(
                subjects(&read_trusted(&file(name), &passwords(password, "")).expect(name)),
                [expected],
                "{name}"
            );
        }
    }

    #[test]
    fn an_unusable_keystore_is_explained_without_its_password() {
        for (name, store, key, expected) in [
            ("broker.jks", "wrong-secret", "key-sécret", "ssl.keystore.password is wrong"),
            ("broker.jks", "store-secret", "wrong-secret", "check ssl.key.password"),
            ("broker.jks", "store-secret", "", "check ssl.key.password"),
            ("openssl.p12", "wrong-secret", "", "ssl.keystore.password is wrong"),
            ("openssl.p12", "", "", "set ssl.keystore.password"),
            ("trust.jks", "trust-secret", "", "no alias with a private key"),
            ("two-keys.jks", "store-secret", "", "several private keys"),
        ] {
            let error = read_identity(&file(name), &file(name), &passwords(store, key)).expect_err(name).to_string();
            assert!(error.contains(name) && error.contains(expected) && !error.contains("cret"), "{error}");
        }
    }

    #[test]
    fn a_damaged_store_is_an_error_and_never_a_panic() {
        let intact = std::fs::read(file("broker.jks")).unwrap();
        for at in 0..intact.len() {
            let mut flipped = intact.clone();
            flipped[at] ^= 0xff;
            assert!(jks::parse(&flipped, Some("store-secret")).is_err(), "byte {at}");
            assert!(jks::parse(&intact[..at], None).is_err(), "{at} bytes");
            // Without a password, the checksum does not stop the damage from reaching the parser.
            for entry in jks::parse(&flipped, None).map(|store| store.keys).unwrap_or_default() {
                jks::decrypt_key(&entry.key.bytes, "key-sécret");
            }
        }

        let damaged = tempfile::NamedTempFile::new().unwrap();
        for name in ["broker.jks", "openssl.p12"] {
            let intact = std::fs::read(file(name)).unwrap();
            let mut flipped = intact.clone();
            flipped[intact.len() / 2] ^= 1;
            for bytes in [&flipped[..], &intact[..intact.len() / 2]] {
                std::fs::write(damaged.path(), bytes).unwrap();
                let error = read_trusted(damaged.path(), &passwords("store-secret", "")).expect_err(name).to_string();
                assert!(error.contains("damaged"), "{error}");
            }
        }
    }
}
