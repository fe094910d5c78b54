//! JSON Schema, in drafts 4, 6, 7, 2019-09 and 2020-12.
//!
//! The parser translates every draft, together with its references, into one [`Graph`] of rules, so comparing and
//! validating know neither drafts nor URIs. `format` is an annotation in all drafts, as it does since 2019-09.

mod comparison;
mod graph;
mod index;
mod memo;
mod parser;
mod problem;
mod types;
mod validator;
mod value_set;

use serde_json::Value;

use super::{Difference, Direction, Forms, Language};
use crate::{Reason, Sources, compact_json};
use graph::{Graph, RuleId};
use index::{DATA_KEYWORDS, MAP_KEYWORDS};
use validator::Validator;

/// A JSON Schema whose references are resolved.
pub(super) struct Schema {
    sources: Sources,
    root: RuleId,
    validator: Validator,
}

impl Language for Schema {
    fn parse(sources: &Sources) -> Result<Self, Reason> {
        let mut graph = Graph::new();
        let root = parser::parse(sources, &mut graph)?;
        Ok(Self { sources: sources.clone(), root, validator: Validator::new(graph) })
    }

    fn forms(&self, normalize: bool) -> Result<Forms, Reason> {
        let mut document: Value = serde_json::from_str(&self.sources.text)?;
        document.sort_all_objects();
        if normalize {
            sort_required(&mut document);
        }

        let identity = document.to_string();
        let text = if normalize { identity.clone() } else { compact_json(&self.sources.text) };
        Forms::of_json(text, identity)
    }

    fn differences(&self, old: &Self, direction: Direction) -> Vec<Difference> {
        // Both schemas go into one graph, because the reader and the writer swap roles inside a `not`.
        let mut graph = self.validator.graph().clone();
        let old_root = parser::parse(&old.sources, &mut graph).expect("these sources have been parsed before");
        let (reader, writer) = match direction {
            Direction::Backward => (self.root, old_root),
            Direction::Forward => (old_root, self.root),
        };

        let findings = comparison::compare(&Validator::new(graph), reader, writer);
        findings.iter().map(|finding| finding.describe(direction)).collect()
    }

    fn decode(&self, payload: &[u8]) -> Result<String, Reason> {
        Ok(str::from_utf8(payload).map_err(|error| format!("the payload is not UTF-8: {error}"))?.to_owned())
    }

    fn encode(&self, json: &str, message: Option<&str>) -> Result<Vec<u8>, Reason> {
        if message.is_some() {
            return Err("only Protobuf schemas have messages to choose from, but this is a JSON Schema".into());
        }
        let value = serde_json::from_str(json).map_err(|error| format!("the value is not JSON: {error}"))?;
        self.validator.validate(self.root, &value)?;
        Ok(json.into())
    }
}

/// Sorts the names in each `required` of a schema, but leaves data such as a `const` alone.
fn sort_required(schema: &mut Value) {
    schema.as_array_mut().into_iter().flatten().for_each(sort_required);
    for (keyword, value) in schema.as_object_mut().into_iter().flatten() {
        match (keyword.as_str(), value) {
            ("required", Value::Array(names)) => names.sort_by(|one, other| one.as_str().cmp(&other.as_str())),
            (keyword, Value::Object(map)) if MAP_KEYWORDS.contains(&keyword) => {
                map.values_mut().for_each(sort_required)
            }
            (keyword, value) if !DATA_KEYWORDS.contains(&keyword) => sort_required(value),
            _ => {}
        }
    }
}

#[cfg(test)]
mod random_tests;
#[cfg(test)]
mod tests;
