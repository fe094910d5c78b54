//! The cluster token: 32 random bytes from which all secrets of a cluster follow. No key serves two purposes.
//!
//! A token file has one token on each line: `ouzel-token-1-` and the bytes in base64url. During a rotation it has two,
//! the old one first. Empty lines and lines that begin with `#` are skipped.

use std::fmt;
use std::path::Path;

use aws_lc_rs::hkdf::{HKDF_SHA256, Salt};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ouzel_protocol::access::{ADMIN_USER, TOKEN_USER};
use ouzel_protocol::security::error::{SecurityError, read};
use ouzel_protocol::security::secret::{Secret, hex, random_bytes};

const PREFIX: &str = "ouzel-token-1-";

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
        hex(&self.derive("fingerprint")[..4])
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

/// The tokens of a token file: one, or during a rotation the old one and the new one. Both are accepted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Keyring(Vec<Token>);

impl Keyring {
    /// Reads a token file.
    ///
    /// # Errors
    /// The file cannot be read, or has something else than one or two tokens.
    pub fn read(path: &Path) -> Result<Self, SecurityError> {
        if path.to_string_lossy().contains(PREFIX) && !path.exists() {
            return Err(SecurityError::TokenAsPath);
        }
        let text = String::from_utf8_lossy(&read(path)?).into_owned();
        let lines = text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#'));
        let tokens: Option<Vec<_>> = lines.map(Token::parse).collect();
        tokens.filter(|tokens| (1..=2).contains(&tokens.len())).map(Self).ok_or_else(|| {
            SecurityError::file(path, "is no token file; make one with `ouzel token create`, and copy it to each host")
        })
    }

    /// Returns the content of the token file.
    #[must_use]
    pub fn to_text(&self) -> Secret {
        let lines = self.0.iter().map(|token| format!("{PREFIX}{}\n", URL_SAFE_NO_PAD.encode(token.0)));
        lines.collect::<String>().into()
    }

    /// Returns the tokens, the old one first.
    #[must_use]
    pub fn tokens(&self) -> &[Token] {
        &self.0
    }

    /// Returns the token that all nodes had before a rotation began.
    #[must_use]
    pub fn oldest(&self) -> &Token {
        &self.0[0]
    }

    /// Returns the token that all nodes have when a rotation is finished.
    #[must_use]
    pub fn newest(&self) -> &Token {
        &self.0[self.0.len() - 1]
    }

    /// Returns the oldest token with a new one.
    #[must_use]
    pub fn rotating(&self) -> Self {
        Self(vec![self.oldest().clone(), Token::generate()])
    }
}

impl From<Token> for Keyring {
    fn from(token: Token) -> Self {
        Self(vec![token])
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
