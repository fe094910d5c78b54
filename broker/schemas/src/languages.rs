//! The three schema languages behind one trait. Their parsers may panic, loop or allocate without end on hostile input,
//! so only the worker process calls this code.

mod avro;
mod json_schema;
mod json_text;
mod protobuf;

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::{Reason, SchemaType, Sources};

/// The most differences that one comparison reports.
const DIFFERENCE_COUNT_MAX: usize = 20;

/// The forms in which the registry stores and compares a schema.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Forms {
    /// The text that the registry serves: compact JSON, or `.proto` text.
    pub text: String,
    /// For Protobuf, the file descriptor in Base64.
    pub descriptor: Option<String>,
    /// A text that two schemas share exactly if they mean the same. Its hash is stored, so keep it stable.
    pub identity: String,
    /// What else has to be equal before two subjects share an id, and with it the served text. Other libraries do not
    /// accept every spelling that we do, so one user must not get to choose the spelling of another user's schema.
    pub spelling: String,
}

/// Which of two schemas has to read the records of the other.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Deserialize, Serialize)]
pub enum Direction {
    /// The new schema reads records that were written with the old one.
    Backward,
    /// The old schema reads records that were written with the new one.
    Forward,
}

/// A change that makes a new schema incompatible with an old one. It is displayed as `PATH: PROBLEM; REMEDY`.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub struct Difference {
    /// The field, as the schema's author would name it, such as `Order.customer.email`.
    pub path: String,
    /// What has changed, such as `the field is new and has no default, so old records cannot be read`.
    pub problem: String,
    /// What would be compatible, such as `give it a default`.
    pub remedy: String,
}

/// A parsed schema of one language.
trait Language: Sized {
    /// Parses and validates a schema. It must never read a file or a URL.
    fn parse(sources: &Sources) -> Result<Self, Reason>;

    /// Returns the forms to store. Normalizing also removes differences that have no meaning, such as the order of
    /// properties.
    fn forms(&self, normalize: bool) -> Result<Forms, Reason>;

    /// Returns the changes since `old` that break compatibility in one direction.
    fn differences(&self, old: &Self, direction: Direction) -> Vec<Difference>;

    /// Returns the JSON for a payload, which is what follows the schema id in a key or a value.
    fn decode(&self, payload: &[u8]) -> Result<String, Reason>;

    /// Does the opposite of [`decode`](Self::decode). `message` selects a Protobuf message other than the first.
    fn encode(&self, json: &str, message: Option<&str>) -> Result<Vec<u8>, Reason>;
}

/// A parsed schema of any language. See [`Language`] for its methods.
pub(crate) struct Parsed(Any);

enum Any {
    Avro(Box<avro::Schema>),
    Json(Box<json_schema::Schema>),
    Protobuf(Box<protobuf::Schema>),
}

impl Parsed {
    pub(crate) fn parse(sources: &Sources) -> Result<Self, Reason> {
        Ok(Self(match sources.schema_type {
            SchemaType::Avro => Any::Avro(Box::new(Language::parse(sources)?)),
            SchemaType::Json => Any::Json(Box::new(Language::parse(sources)?)),
            SchemaType::Protobuf => Any::Protobuf(Box::new(Language::parse(sources)?)),
        }))
    }

    pub(crate) fn forms(&self, normalize: bool) -> Result<Forms, Reason> {
        match &self.0 {
            Any::Avro(schema) => schema.forms(normalize),
            Any::Json(schema) => schema.forms(normalize),
            Any::Protobuf(schema) => schema.forms(normalize),
        }
    }

    /// Returns the differences in any of the directions, without repetitions.
    pub(crate) fn differences(&self, old: &Self, directions: &[Direction]) -> Vec<Difference> {
        let mut distinct = Vec::new();
        for difference in directions.iter().flat_map(|direction| self.differences_in(old, *direction)) {
            if distinct.len() < DIFFERENCE_COUNT_MAX && !distinct.contains(&difference) {
                distinct.push(difference);
            }
        }
        distinct
    }

    pub(crate) fn decode(&self, payload: &[u8]) -> Result<String, Reason> {
        match &self.0 {
            Any::Avro(schema) => schema.decode(payload),
            Any::Json(schema) => schema.decode(payload),
            Any::Protobuf(schema) => schema.decode(payload),
        }
    }

    pub(crate) fn encode(&self, json: &str, message: Option<&str>) -> Result<Vec<u8>, Reason> {
        match &self.0 {
            Any::Avro(schema) => schema.encode(json, message),
            Any::Json(schema) => schema.encode(json, message),
            Any::Protobuf(schema) => schema.encode(json, message),
        }
    }

    fn differences_in(&self, old: &Self, direction: Direction) -> Vec<Difference> {
        match (&self.0, &old.0) {
            (Any::Avro(new), Any::Avro(old)) => new.differences(old, direction),
            (Any::Json(new), Any::Json(old)) => new.differences(old, direction),
            (Any::Protobuf(new), Any::Protobuf(old)) => new.differences(old, direction),
            _ => vec![Difference {
                path: "schemaType".to_owned(),
                problem: "the schemas are in different languages".to_owned(),
                remedy: "keep the language, or use another subject".to_owned(),
            }],
        }
    }
}

impl Forms {
    /// Returns the forms of a schema that is written in JSON. Its spelling only ignores the order of keys.
    fn of_json(text: String, identity: String) -> Result<Self, Reason> {
        let mut document: serde_json::Value = serde_json::from_str(&text)?;
        document.sort_all_objects();
        // The length reveals repeated keys, which parsing drops.
        Ok(Self { spelling: format!("{} {document}", text.len()), text, descriptor: None, identity })
    }
}

impl fmt::Display for Difference {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}: {}; {}", self.path, self.problem, self.remedy)
    }
}
