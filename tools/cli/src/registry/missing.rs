//! Looks up the subjects and versions that a user has named, and explains what is wrong if they do not exist.

use std::collections::BTreeMap;

use anyhow::{Result, bail};
use ouzel_schemas::Version;
use ouzel_schemas::api::SchemaResponse;

use super::client::{Registry, VersionChoice, VersionState};
use crate::shell::shell_word;

/// The most characters that a typo changes. Two cover a pair of swapped letters.
const TYPO_CHARACTERS_MAX: usize = 2;

/// Returns a version of a subject, or an error that says which of the two is missing.
pub(crate) async fn existing_version(
    registry: &Registry,
    subject: &str,
    version: VersionChoice,
) -> Result<SchemaResponse> {
    if let Some(schema) = registry.version(subject, version).await? {
        return Ok(schema);
    }
    existing_history(registry, subject).await?;

    let problem = match version {
        VersionChoice::Latest => "was deleted".to_owned(),
        VersionChoice::Number(version) => format!("has no version {version}"),
    };
    bail!("subject {subject} {problem}; `ouzel schema list {}` shows its versions", shell_word(subject))
}

/// Returns the versions of a subject, including the soft-deleted ones. Fails if there are none.
pub(crate) async fn existing_history(registry: &Registry, subject: &str) -> Result<BTreeMap<Version, VersionState>> {
    let history = registry.history(subject).await?;
    if history.is_empty() {
        let remedy = "see `ouzel schema list`, or create it with `ouzel schema register`";
        let suggestion = suggestion(registry, subject).await;
        bail!("subject {subject} does not exist; {}", suggestion.as_deref().unwrap_or(remedy));
    }
    Ok(history)
}

/// Returns a question about the subject that the user may have meant, if this one is a topic's name or has a typo.
pub(crate) async fn suggestion(registry: &Registry, subject: &str) -> Option<String> {
    // Without the list, we only lose the hint.
    let known = registry.subjects(false).await.unwrap_or_default();
    let of_values = format!("{subject}-value");
    if known.contains(&of_values) || registry.has_topic(subject).await {
        return Some(format!("did you mean {of_values}, which serializers use for the values of topic {subject}?"));
    }
    let near = known.iter().find(|known| is_typo_of(subject, known))?;
    Some(format!("did you mean {near}?"))
}

/// Returns whether two names differ in only one short stretch.
fn is_typo_of(typed: &str, known: &str) -> bool {
    let lengths = [typed, known].map(|name| name.chars().count());
    let prefix = typed.chars().zip(known.chars()).take_while(|(one, other)| one == other).count();
    let suffix = typed.chars().rev().zip(known.chars().rev()).take_while(|(one, other)| one == other).count();
    let shared = (prefix + suffix).min(lengths[0]).min(lengths[1]);
    typed != known && shared > TYPO_CHARACTERS_MAX && lengths[0].max(lengths[1]) - shared <= TYPO_CHARACTERS_MAX
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_extra_wrong_or_swapped_letter_is_a_typo() {
        for typed in ["order-value", "orders-values", "orders_value", "odrers-value"] {
            assert!(is_typo_of(typed, "orders-value"), "{typed}");
        }
        for typed in ["orders-key", "parcels-value", "orders-value", ""] {
            assert!(!is_typo_of(typed, "orders-value"), "{typed}");
        }
    }
}
