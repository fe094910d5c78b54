//! The two settings that a subject has, or inherits from the whole registry.

use serde::{Deserialize, Serialize};

use crate::Direction;

/// The rule that a new version of a subject has to satisfy. It is displayed and parsed as in the API.
#[derive(
    Clone,
    Copy,
    Debug,
    Default,
    PartialEq,
    Eq,
    Hash,
    Deserialize,
    Serialize,
    strum::Display,
    strum::EnumString,
    strum::VariantArray,
)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
#[strum(serialize_all = "SCREAMING_SNAKE_CASE", ascii_case_insensitive)]
pub enum Compatibility {
    /// Any schema is accepted.
    None,
    /// The new schema can read records of the latest version.
    #[default]
    Backward,
    /// The new schema can read records of all versions.
    BackwardTransitive,
    /// The latest version can read records of the new schema.
    Forward,
    /// All versions can read records of the new schema.
    ForwardTransitive,
    /// Both backward and forward compatible with the latest version.
    Full,
    /// Both backward and forward compatible with all versions.
    FullTransitive,
}

/// Which changes a subject accepts. It is displayed and parsed as in the API.
#[derive(
    Clone,
    Copy,
    Debug,
    Default,
    PartialEq,
    Eq,
    Hash,
    Deserialize,
    Serialize,
    strum::Display,
    strum::EnumString,
    strum::VariantArray,
)]
#[serde(rename_all = "UPPERCASE")]
#[strum(serialize_all = "UPPERCASE", ascii_case_insensitive)]
pub enum Mode {
    /// The registry checks new schemas, and chooses their ids and versions.
    #[default]
    ReadWrite,
    /// Nothing can be registered or deleted.
    ReadOnly,
    /// New schemas come with their ids from another registry, and their compatibility is not checked.
    Import,
}

impl Compatibility {
    /// Returns the directions in which a new schema is compared with an earlier one.
    #[must_use]
    pub fn directions(self) -> &'static [Direction] {
        match self {
            Self::None => &[],
            Self::Backward | Self::BackwardTransitive => &[Direction::Backward],
            Self::Forward | Self::ForwardTransitive => &[Direction::Forward],
            Self::Full | Self::FullTransitive => &[Direction::Backward, Direction::Forward],
        }
    }

    /// Returns whether a new schema is compared with all versions, rather than with only the latest.
    #[must_use]
    pub fn is_transitive(self) -> bool {
        matches!(self, Self::BackwardTransitive | Self::ForwardTransitive | Self::FullTransitive)
    }
}
