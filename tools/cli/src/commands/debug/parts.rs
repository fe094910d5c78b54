//! The contents of a bundle before their secrets are hidden. Pure.

use anyhow::{Error, Result};

/// Files by name, and a line for each part that is missing.
#[derive(Debug, Default)]
pub(super) struct Parts {
    pub(super) files: Vec<(String, String)>,
    pub(super) problems: Vec<String>,
}

impl Parts {
    /// Adds a file, or the reason why it is missing.
    pub(super) fn add(&mut self, name: &str, content: Result<impl AsRef<[u8]>>) {
        match content {
            Ok(bytes) => self.files.push((name.to_owned(), String::from_utf8_lossy(bytes.as_ref()).into_owned())),
            Err(error) => self.miss(name, &error),
        }
    }

    pub(super) fn miss(&mut self, name: &str, error: &Error) {
        self.problems.push(format!("no {name}: {error:#}"));
    }

    pub(super) fn append(&mut self, mut other: Parts) {
        self.files.append(&mut other.files);
        self.problems.append(&mut other.problems);
    }
}
