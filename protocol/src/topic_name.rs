//! Legal topic names: Kafka's rule, so that every client agrees.
//!
//! Owns the rule. Never looks up a topic. Any core.

use crate::limits::TOPIC_NAME_BYTES_MAX;

/// The reason why a topic name is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants and their fields")]
#[non_exhaustive]
pub enum TopicNameError {
    #[error("a topic name cannot be empty")]
    Empty,
    #[error("a topic name may have at most {TOPIC_NAME_BYTES_MAX} bytes, got {got}")]
    TooLong { got: usize },
    #[error("a topic cannot be named `.` or `..`")]
    Dots,
    #[error("a topic name may contain only letters, digits, `.`, `_` and `-`, got {got:?} at byte {position}")]
    Character { got: char, position: usize },
}

/// Checks a topic name: 1 to 249 bytes of `[a-zA-Z0-9._-]`, neither `.` nor `..`
/// (`org.apache.kafka.common.internals.Topic`).
///
/// # Errors
/// The name is not legal; the user must choose another one.
pub fn check_topic_name(name: &str) -> Result<(), TopicNameError> {
    if name.is_empty() {
        return Err(TopicNameError::Empty);
    }
    if name.len() > TOPIC_NAME_BYTES_MAX {
        return Err(TopicNameError::TooLong { got: name.len() });
    }
    if name == "." || name == ".." {
        return Err(TopicNameError::Dots);
    }
    let legal = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-');
    match name.char_indices().find(|&(_, c)| !legal(c)) {
        Some((position, got)) => Err(TopicNameError::Character { got, position }),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_names_that_kafka_accepts_are_accepted() {
        for name in ["a", "...", "a.b_c-D9", &"x".repeat(249)] {
            assert_eq!(check_topic_name(name), Ok(()), "{name}");
        }
        let long = "x".repeat(250);
        for (name, error) in [
            ("", TopicNameError::Empty),
            (".", TopicNameError::Dots),
            ("..", TopicNameError::Dots),
            (&long, TopicNameError::TooLong { got: 250 }),
            ("a b", TopicNameError::Character { got: ' ', position: 1 }),
            ("aé", TopicNameError::Character { got: 'é', position: 1 }),
            ("a/../b", TopicNameError::Character { got: '/', position: 1 }),
        ] {
            assert_eq!(check_topic_name(name), Err(error), "{name:?}");
        }
    }
}
