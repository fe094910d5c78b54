//! The request and response bodies of Confluent's HTTP API, for our server and for our clients of any registry.
//! `docs/reference/schema-registry.md` lists the paths.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;

use crate::{Reference, SchemaId, SchemaType, Version};

/// The content type of responses.
pub const CONTENT_TYPE: &str = "application/vnd.schemaregistry.v1+json";
/// The path under which the admin port serves the same API, for the console and the command line.
pub const ADMIN_PREFIX: &str = "/api/v1/registry";

/// A schema to register, look up or check.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default, rename_all = "camelCase")]
pub struct SchemaRequest {
    /// The schema's text.
    #[serde(deserialize_with = "null_as_default")]
    pub schema: String,
    /// A [`SchemaType`]. It is a string here so that an unknown type gets its own error code.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub schema_type: Option<String>,
    /// The schemas that it refers to directly.
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "Vec::is_empty")]
    pub references: Vec<Reference>,
    /// The id that an imported schema must get. Some clients send 0 or -1 for none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub id: Option<i32>,
    /// The version that an imported schema must get. Some clients send 0 or -1 for none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version: Option<i32>,
    /// The tags and properties of a data contract, which we reject unless they are empty.
    #[serde(skip_serializing_if = "Value::is_null")]
    pub metadata: Value,
    /// The rules of a data contract, which we reject unless they are empty.
    #[serde(skip_serializing_if = "Value::is_null")]
    pub rule_set: Value,
}

/// A schema in a response.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct SchemaResponse {
    /// Missing in the response to a lookup by id, like the next two fields.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub subject: Option<String>,
    /// Its version in that subject.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<Version>,
    /// Its id.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<SchemaId>,
    /// Omitted for Avro, as older clients expect.
    #[serde(default, deserialize_with = "null_as_default", skip_serializing_if = "is_default")]
    pub schema_type: SchemaType,
    /// The schemas that it refers to directly.
    #[serde(default, deserialize_with = "null_as_default", skip_serializing_if = "Vec::is_empty")]
    pub references: Vec<Reference>,
    /// The schema's text.
    pub schema: String,
    /// Set if this version has been soft-deleted. Not every registry reports that.
    #[serde(default, deserialize_with = "null_as_default", skip_serializing_if = "is_default")]
    pub deleted: bool,
    /// See [`SchemaRequest::metadata`]. Only other registries send this.
    #[serde(default, skip_serializing)]
    pub metadata: Value,
    /// See [`SchemaRequest::rule_set`]. Only other registries send this.
    #[serde(default, skip_serializing)]
    pub rule_set: Value,
}

/// The response to a registration.
#[derive(Clone, Copy, Debug, Deserialize, Serialize)]
pub struct RegisterResponse {
    /// The schema's id, which it may have had already.
    pub id: SchemaId,
}

/// A version in which a schema is registered.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub struct SubjectVersion {
    /// The subject's name.
    pub subject: String,
    /// The version.
    pub version: Version,
}

/// The result of a compatibility check.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct CheckResponse {
    /// Whether the schema satisfies the subject's compatibility level.
    pub is_compatible: bool,
    /// One explanation for each difference. It is only sent for `verbose=true`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub messages: Option<Vec<String>>,
}

/// A change to the settings of a subject or the registry, which is also the response to it.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ConfigRequest {
    /// A [`Compatibility`](crate::Compatibility).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub compatibility: Option<String>,
    /// Whether schemas are normalized even if the request does not ask for it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub normalize: Option<bool>,
    /// The settings that we don't have, such as aliases and default rules. We reject them unless they are empty.
    #[serde(flatten, skip_serializing)]
    pub others: serde_json::Map<String, Value>,
}

/// The settings of a subject or the registry.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ConfigResponse {
    /// Missing for a subject that only has its own `normalize`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub compatibility_level: Option<crate::Compatibility>,
    /// See [`ConfigRequest::normalize`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub normalize: Option<bool>,
}

/// A mode, in a request or a response.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct ModeBody {
    /// A [`Mode`](crate::Mode).
    pub mode: String,
}

/// The body of every error response.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct ErrorResponse {
    /// The HTTP status, which is often followed by two more digits, as in 40401.
    pub error_code: u32,
    /// An explanation for people.
    pub message: String,
}

/// Escapes a subject for use as one segment of a path.
#[must_use]
pub fn path_segment(subject: &str) -> String {
    const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');
    utf8_percent_encode(subject, ESCAPED).to_string()
}

/// Returns whether an optional part of a request has no content. Clients send `null`, `{}` and `{"rules": []}` alike.
#[must_use]
pub fn is_blank(value: &Value) -> bool {
    match value {
        Value::Null | Value::Bool(false) => true,
        Value::String(text) => text.is_empty(),
        Value::Array(items) => items.is_empty(),
        Value::Object(fields) => fields.values().all(is_blank),
        Value::Bool(true) | Value::Number(_) => false,
    }
}

fn null_as_default<'de, D: Deserializer<'de>, T: Default + Deserialize<'de>>(input: D) -> Result<T, D::Error> {
    Option::deserialize(input).map(Option::unwrap_or_default)
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}
