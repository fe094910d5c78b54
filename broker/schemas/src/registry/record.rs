//! The records of the registry's log. A value is JSON, so that `ouzel consume __ouzel_schemas` shows it, and the key
//! only serves compaction. `docs/internals/formats/schemas.md` describes the format.

use std::sync::Arc;

use aws_lc_rs::digest::{Context, SHA256};
use base64::prelude::{BASE64_STANDARD, Engine};
use serde::{Deserialize, Serialize};

use crate::{Compatibility, Mode, Reference, SchemaId, SchemaType, Version};

/// The memory of an entry and its indexes, without its texts.
const SCHEMA_ENTRY_BYTES: usize = 304;
const SCHEMA_BYTES: usize = 128;
const REFERENCE_BYTES: usize = 192;
const VERSION_ENTRY_BYTES: usize = 224;
const SETTINGS_ENTRY_BYTES: usize = 160;

/// One record. `holder` is the user or address that its memory is charged to.
#[derive(Clone, Debug, PartialEq, Deserialize, Serialize)]
#[serde(rename_all = "snake_case")]
#[expect(missing_docs, reason = "the variants explain their fields")]
pub enum Record {
    /// The meaning of an id. A permanent deletion removes the schema but keeps the fingerprint (rule R3).
    Schema {
        id: SchemaId,
        fingerprint: Fingerprint,
        /// The fingerprint extended by the schema's [spelling](crate::Forms::spelling).
        spelling: Fingerprint,
        is_imported: bool,
        schema: Option<Arc<Schema>>,
        holder: String,
    },
    /// A version of a subject.
    Version { subject: Arc<str>, version: Version, id: SchemaId, status: Status, holder: String },
    /// The settings of a subject, or of the whole registry if the subject is empty.
    Settings { subject: Arc<str>, settings: Settings, holder: String },
    /// The ids from `start` up to but not including `end` will not be issued, because lost records may have used them.
    Skipped { start: SchemaId, end: SchemaId },
    /// The broker has given up records at this point of the log.
    Loss {},
}

/// A schema in the forms that the registry serves.
#[derive(Clone, Debug, PartialEq, Deserialize, Serialize)]
pub struct Schema {
    /// Its language.
    #[serde(rename = "type")]
    pub schema_type: SchemaType,
    /// See [`Forms::text`](crate::Forms::text).
    pub text: Box<str>,
    /// See [`Forms::descriptor`](crate::Forms::descriptor).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub descriptor: Option<Box<str>>,
    /// The versions that it refers to directly.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub references: Vec<Reference>,
}

/// The settings of a subject or of the whole registry. Each is `None` unless it has been set there.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default)]
#[expect(missing_docs, reason = "the types explain the fields")]
pub struct Settings {
    pub compatibility: Option<Compatibility>,
    pub mode: Option<Mode>,
    /// Whether schemas are normalized even if the request does not ask for it.
    pub normalize: Option<bool>,
}

/// Whether a version has been deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Status {
    Live,
    /// Hidden from lists and checks, but its id still resolves.
    SoftDeleted,
    /// Deleted permanently.
    Purged,
}

/// A hash of everything that gives a schema its meaning, including the fingerprints of the schemas that it refers to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Deserialize, Serialize)]
#[serde(into = "String", try_from = "String")]
pub struct Fingerprint([u8; 32]);

impl Record {
    /// Decodes the value of a record.
    pub fn decode(value: &[u8]) -> Result<Self, serde_json::Error> {
        serde_json::from_slice(value)
    }

    /// Returns the key and the value.
    #[must_use]
    pub fn encode(&self) -> (String, Vec<u8>) {
        let key = match self {
            Self::Schema { id, .. } => format!("schema/{id}"),
            Self::Version { subject, version, .. } => format!("version/{subject}/{version}"),
            Self::Settings { subject, .. } => format!("settings/{subject}"),
            Self::Skipped { start, .. } => format!("skipped/{start}"),
            Self::Loss {} => "loss".to_owned(),
        };
        (key, serde_json::to_vec(self).expect("all keys are strings"))
    }

    /// Returns the version and its id, if the record is about a version.
    #[must_use]
    pub fn version(&self) -> Option<(Version, SchemaId)> {
        match self {
            Self::Version { version, id, .. } => Some((*version, *id)),
            _ => None,
        }
    }

    /// Returns the memory that the record's entry takes in the state.
    pub(super) fn memory_bytes(&self) -> u64 {
        let bytes = match self {
            Self::Schema { schema, .. } => SCHEMA_ENTRY_BYTES + schema.as_deref().map_or(0, Schema::memory_bytes),
            Self::Version { subject, .. } => VERSION_ENTRY_BYTES + subject.len(),
            Self::Settings { subject, .. } => SETTINGS_ENTRY_BYTES + subject.len(),
            Self::Skipped { .. } | Self::Loss {} => 0,
        };
        bytes as u64
    }
}

impl Schema {
    /// Returns the form that the worker parses. A descriptor is faster than a text, and its names are resolved.
    pub(super) fn source(&self) -> &str {
        self.descriptor.as_deref().unwrap_or(&self.text)
    }

    /// Returns the subject and version of each reference.
    pub(super) fn referenced(&self) -> impl Iterator<Item = (Arc<str>, Version)> {
        let references = self.references.iter();
        references.map(|reference| (reference.subject.as_str().into(), Version(reference.version.cast_unsigned())))
    }

    fn memory_bytes(&self) -> usize {
        let references = self.references.iter().map(|one| REFERENCE_BYTES + one.name.len() + 2 * one.subject.len());
        SCHEMA_BYTES + self.text.len() + self.descriptor.as_deref().map_or(0, str::len) + references.sum::<usize>()
    }
}

impl Fingerprint {
    /// Hashes a schema's [identity](crate::Forms::identity) and its references, whose order does not matter.
    pub(super) fn new(schema_type: SchemaType, identity: &str, mut references: Vec<(&Reference, Self)>) -> Self {
        references.sort_by_key(|(reference, _)| *reference);
        // JSON separates the parts unambiguously.
        Self::hash(&serde_json::to_vec(&(schema_type, references)).expect("all keys are strings"), identity)
    }

    pub(super) fn with_spelling(self, spelling: &str) -> Self {
        Self::hash(&self.0, spelling)
    }

    fn hash(prefix: &[u8], text: &str) -> Self {
        let mut hash = Context::new(&SHA256);
        hash.update(prefix);
        hash.update(text.as_bytes());
        Self(hash.finish().as_ref().try_into().expect("SHA-256 has 32 bytes"))
    }
}

impl From<Fingerprint> for String {
    fn from(fingerprint: Fingerprint) -> Self {
        BASE64_STANDARD.encode(fingerprint.0)
    }
}

impl TryFrom<String> for Fingerprint {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        let bytes = BASE64_STANDARD.decode(text).ok().and_then(|bytes| bytes.try_into().ok());
        bytes.map(Self).ok_or("a fingerprint must be 32 bytes in Base64")
    }
}
