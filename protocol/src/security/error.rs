//! The error type of secrets and certificates. No message has a secret in it.

use std::io;
use std::path::{Path, PathBuf};

/// The reason why a secret, a certificate or a setting cannot be used, or why a broker is not trusted.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
#[expect(missing_docs, reason = "the messages explain the variants and their fields")]
pub enum SecurityError {
    #[error("cannot read {path}: {source}")]
    Read { path: PathBuf, source: io::Error },
    #[error("{path} {problem}")]
    File { path: PathBuf, problem: String },
    #[error("expected a path, but got the cluster token itself; save the token to a file and pass that file's path")]
    TokenAsPath,
    #[error("invalid rule {rule:?}: {problem}")]
    MappingRule { rule: String, problem: String },
    #[error("cannot issue a certificate: {0}")]
    Issue(String),
    #[error("the key set {0}")]
    KeySet(&'static str),
    /// The broker sent an invalid message during authentication.
    #[error("the broker {0}")]
    Broker(&'static str),
}

impl SecurityError {
    /// Creates an error for a file that could be read, but whose contents are unusable.
    pub fn file(path: &Path, problem: impl Into<String>) -> Self {
        Self::File { path: path.to_owned(), problem: problem.into() }
    }
}

/// Reads a whole file.
///
/// # Errors
/// The file cannot be read.
pub fn read(path: &Path) -> Result<Vec<u8>, SecurityError> {
    std::fs::read(path).map_err(|source| SecurityError::Read { path: path.to_owned(), source })
}
