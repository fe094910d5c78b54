//! The reasons why the registry rejects a request. Clients and their tests match on the first words of some messages,
//! so those follow Confluent's rather than our usual style.

use crate::{Mode, SchemaId, Version};

/// A rejected request.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants")]
pub enum RegistryError {
    #[error("Subject '{0}' not found.")]
    SubjectNotFound(String),
    #[error("Version {0} not found.")]
    VersionNotFound(Version),
    #[error("Schema {0} not found")]
    IdNotFound(SchemaId),
    #[error("Schema not found")]
    SchemaNotFound,
    #[error("Subject '{0}' was soft deleted. Set permanent=true to delete permanently")]
    SubjectSoftDeleted(String),
    #[error("Subject '{0}' was not deleted first before being permanently deleted")]
    SubjectNotSoftDeleted(String),
    #[error("Subject '{0}' Version {1} was soft deleted. Set permanent=true to delete permanently")]
    VersionSoftDeleted(String, Version),
    #[error("Subject '{0}' Version {1} was not deleted first before being permanently deleted")]
    VersionNotSoftDeleted(String, Version),
    #[error("Subject '{0}' does not have subject-level compatibility configured")]
    NoSubjectConfig(String),
    #[error("Subject '{0}' does not have subject-level mode configured")]
    NoSubjectMode(String),
    #[error(
        "Schema being registered is incompatible with an earlier schema for subject \"{subject}\": {}",
        .differences.join(". ")
    )]
    Incompatible { subject: String, differences: Vec<String> },
    #[error("Invalid schema: {0}")]
    InvalidSchema(String),
    #[error("The specified version '{0}' is not a valid version id. Use a number from 1 to 2^31-1, or \"latest\"")]
    InvalidVersion(String),
    #[error(
        "Invalid compatibility level. Use NONE, BACKWARD, FORWARD, FULL, BACKWARD_TRANSITIVE, FORWARD_TRANSITIVE or \
         FULL_TRANSITIVE"
    )]
    InvalidCompatibility,
    #[error("Invalid mode. Use READWRITE, READONLY or IMPORT")]
    InvalidMode,
    #[error("Subject '{subject}' is in {mode} mode, so {consequence}")]
    WrongMode { subject: String, mode: Mode, consequence: &'static str },
    #[error("{0}")]
    NotPermitted(String),
    #[error("Version {version} of subject '{subject}' is referenced by {by}; delete that first")]
    Referenced { subject: String, version: Version, by: String },
    #[error("Invalid subject: {0}")]
    InvalidSubject(&'static str),
    #[error(
        "The registry is full: it has {used_bytes} bytes, of which {holder} has registered {held_bytes}. Delete \
         schemas permanently, or raise memory.bytes.max"
    )]
    Full { holder: String, used_bytes: u64, held_bytes: u64 },
}

impl RegistryError {
    /// Returns the `error_code` of the response, whose first three digits are the HTTP status.
    #[must_use]
    pub fn code(&self) -> u32 {
        match self {
            Self::SubjectNotFound(_) => 40401,
            Self::VersionNotFound(_) => 40402,
            Self::IdNotFound(_) | Self::SchemaNotFound => 40403,
            Self::SubjectSoftDeleted(_) => 40404,
            Self::SubjectNotSoftDeleted(_) => 40405,
            Self::VersionSoftDeleted(..) => 40406,
            Self::VersionNotSoftDeleted(..) => 40407,
            Self::NoSubjectConfig(_) => 40408,
            Self::NoSubjectMode(_) => 40409,
            Self::Incompatible { .. } => 409,
            Self::InvalidSchema(_) => 42201,
            Self::InvalidVersion(_) => 42202,
            Self::InvalidCompatibility => 42203,
            Self::InvalidMode => 42204,
            Self::WrongMode { .. } | Self::NotPermitted(_) => 42205,
            Self::Referenced { .. } => 42206,
            Self::InvalidSubject(_) => 42208,
            Self::Full { .. } => 50701,
        }
    }
}
