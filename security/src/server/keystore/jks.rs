//! Reads Java's old keystore format, JKS. `docs/design/security.md` explains why we don't use a crate for this.
//!
//! | Part | Fields, with numbers in big-endian order |
//! |---|---|
//! | header | `fe ed fe ed`, version 2 (`u32`), number of entries (`u32`) |
//! | each entry | tag (`u32`), alias (text), creation time (`u64`), and then one of the next two |
//! | key, tag 1 | encrypted key (bytes), number of certificates (`u32`), certificates |
//! | certificate, tag 2 | type (text), DER (bytes) |
//! | trailer | SHA-1 of the password, [`CHECKSUM_PHRASE`] and all earlier bytes |
//!
//! Text has a `u16` length in front, and bytes have a `u32`. Passwords are hashed as big-endian UTF-16.

use aws_lc_rs::digest::{self, SHA1_FOR_LEGACY_USE_ONLY, SHA1_OUTPUT_LEN};
use ouzel_protocol::security::secret::is_equal;
use rustls::pki_types::CertificateDer;
use x509_parser::asn1_rs::{Any, FromDer};

use super::store::{KeyEntry, Store, StoreError, StoredKey};

const MAGIC_AND_VERSION: [u8; 8] = [0xfe, 0xed, 0xfe, 0xed, 0, 0, 0, 2];
const KEY_TAG: u32 = 1;
const CERTIFICATE_TAG: u32 = 2;
const CHECKSUM_PHRASE: &[u8] = b"Mighty Aphrodite";

/// Parses a file, and leaves its keys encrypted. Like Java, it only verifies the checksum if there is a password.
pub(super) fn parse(bytes: &[u8], password: Option<&str>) -> Result<Store, StoreError> {
    let (body, checksum) = bytes.split_last_chunk::<SHA1_OUTPUT_LEN>().ok_or(StoreError::Jks)?;
    let store = Reader(body).store().ok_or(StoreError::Jks)?;
    if password.is_some_and(|password| !is_equal(&hash(password, &[CHECKSUM_PHRASE, body]), checksum)) {
        return Err(StoreError::Checksum);
    }
    Ok(store)
}

/// Decrypts a key. Returns `None` if the password is wrong or the key is damaged.
///
/// The key is an `EncryptedPrivateKeyInfo` whose data consists of a salt, the ciphertext and a hash of the plaintext.
/// Each block of the keystream is the hash of the previous one, starting from the salt.
pub(super) fn decrypt_key(encrypted: &[u8], password: &str) -> Option<Vec<u8>> {
    let (_, info) = Any::from_der(encrypted).ok()?;
    let (after_algorithm, _) = Any::from_der(info.data).ok()?;
    let (_, octets) = Any::from_der(after_algorithm).ok()?;
    let (salt, rest) = octets.data.split_first_chunk::<SHA1_OUTPUT_LEN>()?;
    let (ciphertext, checksum) = rest.split_last_chunk::<SHA1_OUTPUT_LEN>()?;

    let mut block = salt.to_vec();
    let mut key = Vec::with_capacity(ciphertext.len());
    for chunk in ciphertext.chunks(SHA1_OUTPUT_LEN) {
        block = hash(password, &[&block]);
        key.extend(chunk.iter().zip(&block).map(|(byte, mask)| byte ^ mask));
    }
    is_equal(&hash(password, &[&key]), checksum).then_some(key)
}

fn hash(password: &str, parts: &[&[u8]]) -> Vec<u8> {
    let mut context = digest::Context::new(&SHA1_FOR_LEGACY_USE_ONLY);
    password.encode_utf16().for_each(|unit| context.update(&unit.to_be_bytes()));
    parts.iter().for_each(|part| context.update(part));
    context.finish().as_ref().to_vec()
}

/// The bytes that have not been parsed yet. Each method returns `None` if they don't follow the layout.
struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    fn store(mut self) -> Option<Store> {
        if self.array::<8>()? != MAGIC_AND_VERSION {
            return None;
        }
        let mut store = Store::default();
        for _ in 0..self.number()? {
            let tag = self.number()?;
            let alias = self.text()?;
            let _creation_time = self.array::<8>()?;
            match tag {
                KEY_TAG => store.keys.push(self.key_entry(alias)?),
                CERTIFICATE_TAG => store.trusted.push(self.certificate()?),
                _ => return None,
            }
        }
        self.0.is_empty().then_some(store)
    }

    fn key_entry(&mut self, alias: String) -> Option<KeyEntry> {
        let key = StoredKey { bytes: self.bytes()?.to_vec(), is_encrypted: true };
        let mut chain = Vec::new();
        for _ in 0..self.number()? {
            chain.push(self.certificate()?);
        }
        Some(KeyEntry { alias, chain, key })
    }

    fn certificate(&mut self) -> Option<CertificateDer<'static>> {
        let _type = self.text()?;
        Some(self.bytes()?.to_vec().into())
    }

    fn text(&mut self) -> Option<String> {
        let length = u16::from_be_bytes(self.array()?);
        Some(String::from_utf8_lossy(self.0.split_off(..usize::from(length))?).into_owned())
    }

    fn bytes(&mut self) -> Option<&'a [u8]> {
        let length = usize::try_from(self.number()?).ok()?;
        self.0.split_off(..length)
    }

    fn number(&mut self) -> Option<u32> {
        self.array().map(u32::from_be_bytes)
    }

    fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        self.0.split_off(..N)?.try_into().ok()
    }
}
