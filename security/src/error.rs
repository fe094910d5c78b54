//! The error types of this crate. No message has a secret in it.

use std::io;
use std::path::{Path, PathBuf};

/// The reason why a secret, a certificate or a setting cannot be used, or why a broker is not trusted.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants and their fields")]
pub enum SecurityError {
    #[error("cannot read {path}: {source}")]
    Read { path: PathBuf, source: io::Error },
    #[error("{path} {problem}")]
    File { path: PathBuf, problem: String },
    #[error("a cluster token was given in place of a path; write it into a file, and name that file")]
    TokenAsPath,
    #[error("invalid rule {rule:?}: {problem}")]
    MappingRule { rule: String, problem: String },
    #[error("cannot issue a certificate: {0}")]
    Issue(String),
    #[error("the key set {0}")]
    KeySet(&'static str),
    /// The broker's message in a login is wrong.
    #[error("the broker {0}")]
    Broker(&'static str),
}

/// The reason why a login has failed. It is for the broker's log, and not for the client.
#[cfg(feature = "server")]
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants")]
pub enum LoginError {
    #[error("the message does not follow the mechanism")]
    Malformed,
    #[error("the client wants to act as another user")]
    OtherUser,
    #[error("there is no such user, or it has no password for this mechanism")]
    UnknownUser,
    #[error("the password is wrong")]
    WrongPassword,
    #[error("the bearer token {0}")]
    InvalidBearer(&'static str),
    #[error("the bearer token is signed with a key that the key set lacks")]
    UnknownKey,
    #[error("the name is reserved for a login with a password, or is not legal")]
    IllegalName,
}

impl SecurityError {
    pub(crate) fn file(path: &Path, problem: impl Into<String>) -> Self {
        Self::File { path: path.to_owned(), problem: problem.into() }
    }
}

/// Reads a whole file.
pub(crate) fn read(path: &Path) -> Result<Vec<u8>, SecurityError> {
    std::fs::read(path).map_err(|source| SecurityError::Read { path: path.to_owned(), source })
}
