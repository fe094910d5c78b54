//! Passwords and random bytes.

use std::fmt;
use std::path::Path;

use aws_lc_rs::constant_time::verify_slices_are_equal;

use super::error::{SecurityError, read};

/// A password or a bearer token. `Debug` hides it, and there is no `Display`.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret(String);

impl Secret {
    /// Generates a random 144-bit password.
    #[must_use]
    pub fn generate() -> Self {
        Self::from_bytes(&random_bytes::<18>())
    }

    /// Reads a secret from a file, ignoring trailing newlines.
    ///
    /// # Errors
    /// Fails if the file cannot be read, is empty, or is not UTF-8.
    pub fn read(path: &Path) -> Result<Self, SecurityError> {
        let text = String::from_utf8(read(path)?).unwrap_or_default();
        match text.trim_end_matches(['\r', '\n']) {
            "" => Err(SecurityError::file(path, "is empty or is not a text file")),
            line => Ok(line.into()),
        }
    }

    /// Returns the secret in plain text.
    #[must_use]
    pub fn expose(&self) -> &str {
        &self.0
    }

    /// Spells bytes with characters that no shell and no file of settings needs to escape.
    #[doc(hidden)]
    #[must_use]
    pub fn from_bytes(bytes: &[u8]) -> Self {
        Self(hex(bytes))
    }
}

impl<T: Into<String>> From<T> for Secret {
    fn from(text: T) -> Self {
        Self(text.into())
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("<hidden>")
    }
}

/// Returns bytes that nobody can predict.
#[must_use]
pub fn random_bytes<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    aws_lc_rs::rand::fill(&mut bytes).expect("the kernel has random numbers");
    bytes
}

/// Compares in a time that does not depend on the content.
#[must_use]
pub fn is_equal(one: &[u8], other: &[u8]) -> bool {
    verify_slices_are_equal(one, other).is_ok()
}

/// Spells bytes in lower-case hexadecimal.
#[must_use]
pub fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}
