//! The cluster token: 32 random bytes from which all secrets of a cluster follow. No key serves two purposes.
//!
//! A token file has one token on each line: `ouzel-token-1-` and the bytes in base64url. During a rotation it has two,
//! the old one first. Empty lines and lines that begin with `#` are skipped.
//!
//! After a rotation, a last line keeps the CA that clients still trust: `ouzel-token-ca-1-`, and in base64url the
//! fingerprint of its token (4 bytes) and its key (32 bytes). The old token does not follow from that line.

use std::fmt;
use std::path::Path;

use aws_lc_rs::hkdf::{HKDF_SHA256, Salt};
use aws_lc_rs::signature::{ECDSA_P256_SHA256_ASN1_SIGNING, EcdsaKeyPair};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ouzel_protocol::access::{ADMIN_USER, TOKEN_USER};
use ouzel_protocol::security::error::{SecurityError, read};
use ouzel_protocol::security::secret::{Secret, hex, random_bytes};

const PREFIX: &str = "ouzel-token-1-";
const CA_PREFIX: &str = "ouzel-token-ca-1-";
/// The DER of an `ECPrivateKey` (RFC 5915) on the curve P-256, before and after the 32 bytes of the key.
const KEY_HEAD: [u8; 7] = [0x30, 0x31, 2, 1, 1, 4, 32];
const KEY_TAIL: [u8; 12] = [0xa0, 10, 6, 8, 0x2a, 0x86, 0x48, 0xce, 0x3d, 3, 1, 7];
const FINGERPRINT_BYTES: usize = 4;

/// A cluster token. `Debug` shows its fingerprint.
#[derive(Clone, PartialEq, Eq)]
pub struct Token([u8; 32]);

impl Token {
    /// Draws a new token.
    #[must_use]
    pub fn generate() -> Self {
        Self(random_bytes())
    }

    /// Returns a short name that reveals nothing of the token.
    #[must_use]
    pub fn fingerprint(&self) -> String {
        hex(&self.derive("fingerprint")[..FINGERPRINT_BYTES])
    }

    /// Returns the password of the user `admin` as long as nobody has set another one.
    #[must_use]
    pub fn admin_password(&self) -> Secret {
        self.password(ADMIN_USER)
    }

    /// Returns the password of the user `ouzel-node`.
    #[must_use]
    pub fn node_password(&self) -> Secret {
        self.password(TOKEN_USER)
    }

    /// Returns the key of this token's CA. Derives candidates until one is below the order of the curve (FIPS 186-5,
    /// A.2.2). One in 2^32 is not.
    #[must_use]
    pub fn ca(&self) -> CaKey {
        let name = self.derive("fingerprint");
        let candidate = |attempt: u8| {
            CaKey::from_bytes(&[&name[..FINGERPRINT_BYTES], &self.derive(&format!("authority {attempt}"))].concat())
        };
        (0..8).find_map(candidate).expect("nearly every candidate is a key")
    }

    fn password(&self, user: &str) -> Secret {
        Secret::from_bytes(&self.derive(&format!("password of {user}"))[..18])
    }

    /// Derives the key for one purpose, with HKDF-SHA-256 (RFC 5869).
    pub(crate) fn derive(&self, purpose: &str) -> [u8; 32] {
        let mut key = [0; 32];
        let extracted = Salt::new(HKDF_SHA256, PREFIX.as_bytes()).extract(&self.0);
        let filled = extracted.expand(&[purpose.as_bytes()], HKDF_SHA256).and_then(|expanded| expanded.fill(&mut key));
        filled.expect("the key has the length of the hash");
        key
    }

    fn parse(line: &str) -> Option<Self> {
        URL_SAFE_NO_PAD.decode(line.strip_prefix(PREFIX)?).ok()?.try_into().ok().map(Self)
    }
}

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "token {}", self.fingerprint())
    }
}

/// The private key of a CA. `Debug` shows its fingerprint.
#[derive(Clone, PartialEq, Eq)]
pub struct CaKey([u8; FINGERPRINT_BYTES + 32]);

impl CaKey {
    /// Returns the fingerprint of the token from which the key has followed.
    #[must_use]
    pub fn fingerprint(&self) -> String {
        hex(&self.0[..FINGERPRINT_BYTES])
    }

    pub(crate) fn pair(&self) -> Option<EcdsaKeyPair> {
        let der = [&KEY_HEAD[..], &self.0[FINGERPRINT_BYTES..], &KEY_TAIL].concat();
        EcdsaKeyPair::from_private_key_der(&ECDSA_P256_SHA256_ASN1_SIGNING, &der).ok()
    }

    fn from_bytes(bytes: &[u8]) -> Option<Self> {
        bytes.try_into().ok().map(Self).filter(|key| key.pair().is_some())
    }

    fn parse(line: &str) -> Option<Self> {
        Self::from_bytes(&URL_SAFE_NO_PAD.decode(line.strip_prefix(CA_PREFIX)?).ok()?)
    }
}

impl fmt::Debug for CaKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "CA {}", self.fingerprint())
    }
}

/// The tokens of a token file: one, or during a rotation the old one and the new one. Both are accepted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Keyring {
    tokens: Vec<Token>,
    kept_ca: Option<CaKey>,
}

impl Keyring {
    /// Reads a token file.
    ///
    /// # Errors
    /// The file cannot be read, or has something else than one or two tokens and at most one CA.
    pub fn read(path: &Path) -> Result<Self, SecurityError> {
        if path.to_string_lossy().contains(PREFIX) && !path.exists() {
            return Err(SecurityError::TokenAsPath);
        }
        let text = String::from_utf8_lossy(&read(path)?).into_owned();
        let lines = text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#'));
        let mut lines: Vec<_> = lines.collect();
        let kept_ca = lines.last().and_then(|line| CaKey::parse(line));
        lines.pop_if(|_| kept_ca.is_some());
        let tokens: Option<Vec<_>> = lines.into_iter().map(Token::parse).collect();
        tokens.filter(|tokens| (1..=2).contains(&tokens.len())).map(|tokens| Self { tokens, kept_ca }).ok_or_else(
            || {
                SecurityError::file(
                    path,
                    "is not a token file; create one with `ouzel token create` and copy it to each host",
                )
            },
        )
    }

    /// Returns the content of the token file.
    #[must_use]
    pub fn to_text(&self) -> Secret {
        let lines = self.tokens.iter().map(|token| format!("{PREFIX}{}\n", URL_SAFE_NO_PAD.encode(token.0)));
        let ca = self.kept_ca.iter().map(|ca| format!("{CA_PREFIX}{}\n", URL_SAFE_NO_PAD.encode(ca.0)));
        lines.chain(ca).collect::<String>().into()
    }

    /// Returns the tokens, the old one first.
    #[must_use]
    pub fn tokens(&self) -> &[Token] {
        &self.tokens
    }

    /// Returns the token that all nodes had before a rotation began.
    #[must_use]
    pub fn oldest(&self) -> &Token {
        &self.tokens[0]
    }

    /// Returns the token that all nodes have when a rotation is finished.
    #[must_use]
    pub fn newest(&self) -> &Token {
        &self.tokens[self.tokens.len() - 1]
    }

    /// Returns the CA whose certificates clients see.
    #[must_use]
    pub fn ca(&self) -> CaKey {
        self.kept_ca.clone().unwrap_or_else(|| self.oldest().ca())
    }

    /// Returns the CA of an earlier token, if clients still see that one.
    #[must_use]
    pub fn kept_ca(&self) -> Option<&CaKey> {
        self.kept_ca.as_ref()
    }

    /// Returns the oldest token with a new one.
    #[must_use]
    pub fn rotating(&self) -> Self {
        Self { tokens: vec![self.oldest().clone(), Token::generate()], kept_ca: self.kept_ca.clone() }
    }

    /// Returns the newest token alone. Clients keep their CA.
    #[must_use]
    pub fn rotated(&self) -> Self {
        Self { tokens: vec![self.newest().clone()], kept_ca: Some(self.ca()) }
    }
}

impl From<Token> for Keyring {
    fn from(token: Token) -> Self {
        Self { tokens: vec![token], kept_ca: None }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Nodes of different versions must derive the same keys. The value is that of Python's `hmac`.
    #[test]
    fn derived_keys_never_change() {
        assert_eq!(Token([7; 32]).admin_password().expose(), "20144d360b6cb8710deecaa43d94c6e06570");
        assert_ne!(Token([7; 32]).admin_password(), Token([7; 32]).node_password());
    }

    #[test]
    fn the_ca_outlasts_rotations_and_its_line_is_no_token() {
        let first = Token::generate();
        let keyring = Keyring::from(first.clone()).rotating().rotated().rotating().rotated();
        assert_eq!(keyring.ca(), first.ca());
        assert!(!keyring.tokens().contains(&first));

        let file = tempfile::NamedTempFile::new().unwrap();
        let text = keyring.to_text().expose().to_owned();
        let ca_line = text.lines().last().unwrap();
        for (text, expected) in [(&*text, Some(&keyring)), (ca_line, None), (&text[..text.len() - 5], None)] {
            std::fs::write(file.path(), text).unwrap();
            assert_eq!(Keyring::read(file.path()).ok().as_ref(), expected);
        }
    }

    #[test]
    fn a_token_file_has_one_or_two_tokens_and_no_error_repeats_its_content() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let read = |text: &str| {
            std::fs::write(file.path(), text).unwrap();
            Keyring::read(file.path()).map_err(|error| error.to_string())
        };
        let keyring = Keyring::from(Token::generate()).rotating();
        let text = keyring.to_text().expose().to_owned();
        assert_eq!(read(&format!("# comment\r\n\n{text}")), Ok(keyring));
        for wrong in ["", "hunter2", &text[..40], &text.repeat(2)] {
            assert!(read(wrong).is_err_and(|error| !error.contains(PREFIX) && !error.contains("hunter2")));
        }
        assert!(!Keyring::read(Path::new(&text)).unwrap_err().to_string().contains(PREFIX));
    }
}
