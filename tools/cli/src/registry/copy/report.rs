//! The outcome of a copy, and the decision which errors only affect one subject or version. Pure.

use std::fmt;

use anyhow::{Result, ensure};
use ouzel_schemas::Version;
use serde::Serialize;

use crate::registry::rejection::status_of;

/// The number of problems at which we give up, because a hostile source could make up any number of them.
const PROBLEM_COUNT_MAX: usize = 100_000;
/// The length to which a subject or a reason is cut.
const CHARACTERS_MAX: usize = 1024;

/// What one copy has done, or would do in a dry run.
#[derive(Debug, Default, Serialize)]
pub(crate) struct CopyReport {
    /// The number of subjects in the source.
    pub(crate) subjects: usize,
    /// The number of versions that were imported.
    pub(crate) copied: usize,
    /// The number of versions that the target had already.
    pub(crate) present: usize,
    /// The number of versions that were soft-deleted, because they are in the source.
    pub(crate) deleted: usize,
    /// The number of subjects whose settings were changed, plus one for the global settings.
    pub(crate) settings: usize,
    pub(crate) problems: Vec<Problem>,
    /// Things that the user should know, but that lose nothing.
    #[serde(skip)]
    pub(crate) warnings: Vec<String>,
    /// The subjects that the target has in IMPORT mode. Each of them also has a warning.
    #[serde(skip)]
    pub(crate) importing_subjects: Vec<String>,
}

/// Something that was not copied.
#[derive(Debug, PartialEq, Serialize)]
pub(crate) struct Problem {
    /// `None` for the global settings.
    subject: Option<String>,
    version: Option<Version>,
    reason: String,
}

/// Our own reason for leaving out a subject, a version or a setting.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(super) struct NotCopied(pub(super) String);

impl CopyReport {
    pub(crate) fn has_changes(&self) -> bool {
        self.copied + self.deleted + self.settings > 0
    }

    /// Returns whether a step has succeeded, and otherwise records its problem. Fails if the error would affect the
    /// other steps too, as a lost connection or a missing permission would.
    pub(super) fn note(
        &mut self,
        outcome: Result<()>,
        subject: Option<&str>,
        version: Option<Version>,
    ) -> Result<bool> {
        let Err(error) = outcome else { return Ok(true) };
        let is_rejected = matches!(status_of(&error).map(|status| status.as_u16()), Some(400 | 404 | 409 | 413 | 422));
        if !(is_rejected || error.is::<NotCopied>() || error.is::<serde_json::Error>()) {
            return Err(error);
        }

        ensure!(self.problems.len() < PROBLEM_COUNT_MAX, "gave up after {PROBLEM_COUNT_MAX} problems: {error:#}");
        let reason = shortened(&format!("{error:#}"));
        self.problems.push(Problem { subject: subject.map(shortened), version, reason });
        Ok(false)
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (&self.subject, self.version) {
            (Some(subject), Some(version)) => write!(formatter, "subject {subject} version {version}: {}", self.reason),
            (Some(subject), None) => write!(formatter, "subject {subject}: {}", self.reason),
            (None, _) => write!(formatter, "global settings: {}", self.reason),
        }
    }
}

fn shortened(text: &str) -> String {
    text.chars().take(CHARACTERS_MAX).collect()
}
