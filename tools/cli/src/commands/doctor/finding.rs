//! The result of one check. Pure.

use serde::Serialize;

/// State of a checked property.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum State {
    Good,
    /// A broker starts, but with a disadvantage.
    Warning,
    /// A broker starts, but a configured feature does not work.
    Failing,
    /// A broker cannot start.
    Blocking,
}

impl State {
    pub(super) fn name(self) -> &'static str {
        match self {
            State::Good => "good",
            State::Warning => "warning",
            State::Failing => "failing",
            State::Blocking => "blocking",
        }
    }
}

/// Result of one check.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(super) struct Finding {
    pub(super) check: &'static str,
    pub(super) state: State,
    /// The observation, and its cost if the state is not good.
    pub(super) seen: String,
    /// The remedy: a command, or a line of a file.
    pub(super) remedy: Option<String>,
}

impl Finding {
    pub(super) fn good(check: &'static str, seen: impl Into<String>) -> Self {
        Self { check, state: State::Good, seen: seen.into(), remedy: None }
    }

    pub(super) fn warning(check: &'static str, seen: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self { check, state: State::Warning, seen: seen.into(), remedy: Some(remedy.into()) }
    }

    pub(super) fn failing(check: &'static str, seen: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self { check, state: State::Failing, seen: seen.into(), remedy: Some(remedy.into()) }
    }

    pub(super) fn blocking(check: &'static str, seen: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self { check, state: State::Blocking, seen: seen.into(), remedy: Some(remedy.into()) }
    }
}
