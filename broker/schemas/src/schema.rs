//! The values that identify a schema and the schemas that it refers to.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The id that records use to name their schema. It is the same in all subjects, and never changes its meaning.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Deserialize, Serialize)]
pub struct SchemaId(pub u32);

/// The position of a schema in its subject, starting at 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Deserialize, Serialize)]
pub struct Version(pub u32);

/// The language of a schema. It is displayed and parsed as in the API, for example as `PROTOBUF`.
#[derive(
    Clone,
    Copy,
    Debug,
    Default,
    PartialEq,
    Eq,
    Deserialize,
    Serialize,
    strum::Display,
    strum::EnumString,
    strum::VariantArray,
)]
#[serde(rename_all = "UPPERCASE")]
#[strum(serialize_all = "UPPERCASE", ascii_case_insensitive)]
pub enum SchemaType {
    /// Apache Avro, which the API assumes if no type is given.
    #[default]
    Avro,
    /// JSON Schema.
    Json,
    /// Protocol Buffers.
    Protobuf,
}

/// A reference from one schema to a version of another subject.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize, Serialize)]
pub struct Reference {
    /// The name that the schema's text uses: an Avro type, a Protobuf import, or a JSON Schema `$ref`.
    pub name: String,
    /// The subject of the referenced schema.
    pub subject: String,
    /// Its version. In a request, -1 means the latest one.
    pub version: i32,
}

/// A schema together with everything that is needed to parse it.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Sources {
    /// The language of all of these texts.
    pub schema_type: SchemaType,
    /// The schema. Protobuf is either `.proto` text or a file descriptor in Base64, here and in the imports.
    pub text: String,
    /// All schemas that it refers to, directly or not. Each comes after the ones that it needs itself.
    pub imports: Vec<Import>,
}

/// A schema that another one refers to.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Import {
    /// See [`Reference::name`].
    pub name: String,
    /// See [`Sources::text`].
    pub text: String,
}

impl SchemaId {
    /// The highest id, because clients store ids as signed 32-bit integers.
    pub const MAX: Self = Self(i32::MAX as u32);
}

impl Version {
    /// The highest version, for the same reason as [`SchemaId::MAX`].
    pub const MAX: Self = Self(i32::MAX as u32);
}

impl SchemaType {
    /// Returns the name for people, such as `Protobuf`.
    #[must_use]
    pub fn label(self) -> &'static str {
        match self {
            Self::Avro => "Avro",
            Self::Json => "JSON",
            Self::Protobuf => "Protobuf",
        }
    }
}

impl Sources {
    /// The most imports that a schema may have, including indirect ones.
    pub const IMPORT_COUNT_MAX: usize = 256;
    /// The largest total size of a schema and its imports.
    pub const BYTES_MAX: usize = 4 * 1024 * 1024;

    /// Returns the total size of the texts.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.text.len() + self.imports.iter().map(|import| import.text.len()).sum::<usize>()
    }
}

impl fmt::Display for SchemaId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(formatter)
    }
}

impl fmt::Display for Version {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(formatter)
    }
}

/// Removes the whitespace between the tokens of a JSON text. Unlike parsing and printing, this keeps the order of keys
/// and the digits of numbers, and it is safe on any input.
#[must_use]
pub fn compact_json(text: &str) -> String {
    let mut is_in_string = false;
    let mut is_escaped = false;
    let mut compact = text.to_owned();
    compact.retain(|character| {
        let is_kept = is_in_string || !matches!(character, ' ' | '\t' | '\n' | '\r');
        is_in_string ^= character == '"' && !is_escaped;
        is_escaped = is_in_string && character == '\\' && !is_escaped;
        is_kept
    });
    compact
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn compacting_keeps_strings_numbers_and_the_order_of_keys() {
        let text = "{ \"z\" : \"a \\\" b\\\\\" ,\n\t\"a\": [ 1.50, 12345678901234567890123 ] }";
        assert_eq!(compact_json(text), r#"{"z":"a \" b\\","a":[1.50,12345678901234567890123]}"#);
    }
}
