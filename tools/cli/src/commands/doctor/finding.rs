//! The result of one check, and the quoting of names in its remedy. Pure.

use serde::Serialize;

/// State of a checked property.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum State {
    Good,
    /// A broker starts, but with a disadvantage.
    Wanting,
    /// A broker cannot start.
    Blocking,
}

impl State {
    pub(super) fn name(self) -> &'static str {
        match self {
            State::Good => "good",
            State::Wanting => "wanting",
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

    pub(super) fn wanting(check: &'static str, seen: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self { check, state: State::Wanting, seen: seen.into(), remedy: Some(remedy.into()) }
    }

    pub(super) fn blocking(check: &'static str, seen: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self { check, state: State::Blocking, seen: seen.into(), remedy: Some(remedy.into()) }
    }
}

/// Quotes a path or a name as one word of a shell command.
pub(super) fn shell_word(text: &str) -> String {
    let is_plain = |char: char| char.is_alphanumeric() || "/._-+:@%,".contains(char);
    if !text.is_empty() && text.chars().all(is_plain) {
        return text.to_owned();
    }
    format!("'{}'", text.replace('\'', "'\\''"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_text_is_quoted_as_one_word_of_a_shell_command() {
        for (text, word) in [
            ("/var/lib/ouzel", "/var/lib/ouzel"),
            ("/a b", "'/a b'"),
            ("/it's", "'/it'\\''s'"),
            ("", "''"),
            ("$(x)", "'$(x)'"),
        ] {
            assert_eq!(shell_word(text), word);
        }
    }
}
