//! Reads a PKCS12 file with p12-keystore, and groups its keys and certificates into entries.

use p12_keystore::error::Error;
use p12_keystore::{CertificateBag, Pkcs12Archive, PrivateKeyBag};
use rustls::pki_types::CertificateDer;

use super::store::{KeyEntry, Store, StoreError, StoredKey};

pub(super) fn parse(bytes: &[u8], password: &str) -> Result<Store, StoreError> {
    let Pkcs12Archive { keys, certs, .. } =
        Pkcs12Archive::from_pkcs12(bytes, password).map_err(|error| match error {
            Error::MacError(_) => StoreError::Checksum,
            other => StoreError::Pkcs12(other.to_string()),
        })?;

    // keytool marks the trusted certificates, to tell them from the chain of a key. OpenSSL marks none.
    let trusted = certs.iter().filter(|bag| bag.trusted || keys.is_empty()).map(to_der).collect();
    let keys = keys.iter().map(|bag| KeyEntry {
        alias: bag.friendly_name.clone().unwrap_or_default(),
        chain: chain_of(bag, &certs),
        key: StoredKey { bytes: bag.key.as_der().to_vec(), is_encrypted: false },
    });
    Ok(Store { keys: keys.collect(), trusted })
}

/// Finds the certificate of a key, and then its issuers, which the file may list in any order.
fn chain_of(key: &PrivateKeyBag, certificates: &[CertificateBag]) -> Vec<CertificateDer<'static>> {
    let key_id = key.local_key_id.as_ref().map(|id| &id.0);
    let mut next = certificates.iter().find(|bag| bag.local_key_id.as_ref() == key_id);
    let mut chain: Vec<&CertificateBag> = Vec::new();
    while let Some(current) = next {
        chain.push(current);
        let issuer = current.cert.issuer();
        if chain.iter().any(|bag| bag.cert.subject() == issuer) {
            break;
        }
        next = certificates.iter().find(|bag| bag.cert.subject() == issuer);
    }
    chain.into_iter().map(to_der).collect()
}

fn to_der(bag: &CertificateBag) -> CertificateDer<'static> {
    bag.cert.as_der().to_vec().into()
}
