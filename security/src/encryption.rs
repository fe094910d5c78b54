//! Encrypts the secrets in a backup with AES-256-GCM, under a key from the cluster token. A ciphertext has a random
//! nonce of 12 bytes, the encrypted bytes, and a tag of 16 bytes.

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use aws_lc_rs::digest::{SHA256, SHA256_OUTPUT_LEN, digest};
use ouzel_protocol::security::secret::random_bytes;

use crate::token::Token;

/// Returns the SHA-256 of some bytes, which can stand for them as the context of a ciphertext.
#[must_use]
pub fn sha256(bytes: &[u8]) -> [u8; SHA256_OUTPUT_LEN] {
    digest(&SHA256, bytes).as_ref().try_into().expect("that is the size of the digest")
}

impl Token {
    /// Returns a ciphertext that can be decrypted only with the same `context`.
    #[must_use]
    pub fn encrypt(&self, context: &[u8], mut secret: Vec<u8>) -> Vec<u8> {
        let nonce: [u8; NONCE_LEN] = random_bytes();
        self.backup_key()
            .seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), Aad::from(context), &mut secret)
            .expect("the secret is below the cipher's limit of 64 GiB");
        [&nonce[..], &secret].concat()
    }

    /// Returns the secret; `None` if the token or the context is another one, or the ciphertext was changed.
    #[must_use]
    pub fn decrypt(&self, context: &[u8], ciphertext: &[u8]) -> Option<Vec<u8>> {
        let (nonce, encrypted) = ciphertext.split_first_chunk::<NONCE_LEN>()?;
        let nonce = Nonce::assume_unique_for_key(*nonce);
        let mut secret = encrypted.to_vec();
        let secret_bytes = self.backup_key().open_in_place(nonce, Aad::from(context), &mut secret).ok()?.len();
        secret.truncate(secret_bytes);
        Some(secret)
    }

    fn backup_key(&self) -> LessSafeKey {
        LessSafeKey::new(UnboundKey::new(&AES_256_GCM, &self.derive("backup")).expect("the key has 32 bytes"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_same_token_and_context_decrypt_an_unchanged_ciphertext() {
        let token = Token::generate();
        let ciphertext = token.encrypt(b"monday", b"secret".to_vec());
        assert_eq!(token.decrypt(b"monday", &ciphertext), Some(b"secret".to_vec()));
        assert_ne!(token.encrypt(b"monday", b"secret".to_vec()), ciphertext);
        assert_eq!(token.decrypt(b"tuesday", &ciphertext), None);
        assert_eq!(Token::generate().decrypt(b"monday", &ciphertext), None);

        for at in 0..ciphertext.len() {
            let mut changed = ciphertext.clone();
            changed[at] ^= 1;
            assert_eq!(token.decrypt(b"monday", &changed), None);
            assert_eq!(token.decrypt(b"monday", &ciphertext[..at]), None);
        }
    }
}
