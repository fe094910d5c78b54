//! Checks the keywords of a schema and translates them into rules. Unknown keywords and annotations may have any
//! value, and patterns are not compiled, because other languages have regex features that Rust is missing.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ptr;
use std::rc::Rc;

use serde_json::{Map, Number, Value};

use super::graph::{Bound, Graph, PatternProperty, Properties, Rule, RuleId};
use super::index::{Draft, Index, Scope};
use super::types::Types;
use crate::{Reason, Sources};

const SIZE_KEYWORDS: [(&str, Types); 6] = [
    ("minLength", Types::STRING),
    ("maxLength", Types::STRING),
    ("minItems", Types::ARRAY),
    ("maxItems", Types::ARRAY),
    ("minProperties", Types::OBJECT),
    ("maxProperties", Types::OBJECT),
];

/// Adds a schema to a graph, with the parts of its imports that it uses, and returns its root.
pub(super) fn parse(sources: &Sources, graph: &mut Graph) -> Result<RuleId, Reason> {
    let document = serde_json::from_str(&sources.text).map_err(|error| format!("the schema is not JSON: {error}"))?;
    let mut imports = Vec::new();
    for import in &sources.imports {
        let parsed = serde_json::from_str(&import.text);
        imports.push((&import.name, parsed.map_err(|error| format!("{} is not JSON: {error}", import.name))?));
    }

    let mut index = Index::default();
    for (name, import) in &imports {
        index.add(name, import);
    }
    let scope = index.add("", &document);

    let mut parser = Parser { graph, index, ids: HashMap::new(), pending: Vec::new() };
    let root = parser.enqueue(&document, &scope, "#".to_owned())?;
    while let Some(object) = parser.pending.pop() {
        let rule = parser.translate(&object)?;
        parser.graph.replace(object.id, rule);
    }
    Ok(root)
}

/// A queue of subschemas, each of which gets its id before it is translated, so that references can form cycles.
struct Parser<'a> {
    graph: &'a mut Graph,
    index: Index<'a>,
    ids: HashMap<*const Value, RuleId>,
    pending: Vec<Object<'a>>,
}

/// A subschema that is not a boolean.
struct Object<'a> {
    id: RuleId,
    keywords: &'a Map<String, Value>,
    scope: Rc<Scope<'a>>,
    /// Its place for error messages, such as `#/properties/email`.
    location: String,
}

impl<'a> Parser<'a> {
    fn translate(&mut self, object: &Object<'a>) -> Result<Rule, Reason> {
        object.read("$schema", "a string", Value::as_str)?;
        for keyword in ["definitions", "$defs"] {
            for (name, definition) in object.entries(keyword)?.filter(|(_, definition)| definition.is_object()) {
                self.child(object, definition, &format!("{keyword}/{name}"))?;
            }
        }

        let mut rules = self.references(object)?;
        // Before draft 2019-09, the keywords next to a `$ref` have no effect.
        if rules.is_empty() || object.scope.draft >= Draft::V2019 {
            rules.extend(object.value_rules()?);
            rules.extend(object.bounds()?.into_iter().map(Rule::Bound));
            rules.extend(self.properties(object)?);
            rules.extend(self.dependencies(object)?);
            rules.extend(self.items(object)?);
            rules.extend(self.combinations(object)?);
            rules.extend(self.opaque_rules(object)?);
        }

        let mut rule = match <[Rule; 1]>::try_from(rules) {
            Ok([only]) => only,
            Err(rules) => Rule::AllOf(rules.into_iter().map(|rule| self.graph.add(rule)).collect()),
        };
        for keyword in ["unevaluatedItems", "unevaluatedProperties"] {
            if let Some(schema) = self.schema(object, keyword)? {
                rule = Rule::Unevaluated { keyword, schema, siblings: self.graph.add(rule) };
            }
        }
        Ok(rule)
    }

    /// Resolves references. A dynamic one keeps its initial target, even if another schema overrides that.
    fn references(&mut self, object: &Object<'a>) -> Result<Vec<Rule>, Reason> {
        let mut rules = Vec::new();
        for keyword in ["$ref", "$recursiveRef", "$dynamicRef"] {
            let Some(reference) = object.read(keyword, "a string", Value::as_str)? else { continue };
            let Some(target) = self.index.resolve(reference, &object.scope) else {
                let remedy = "URLs are never loaded, so register another schema first and list it in `references`";
                let remedy = if reference.starts_with('#') { "the schema has no such part" } else { remedy };
                return Err(format!("{}: cannot resolve {reference:?}; {remedy}", object.location).into());
            };
            rules.push(Rule::Ref(self.enqueue(target, &object.scope, reference.to_owned())?));
        }
        Ok(rules)
    }

    fn properties(&mut self, object: &Object<'a>) -> Result<Option<Rule>, Reason> {
        let mut named = BTreeMap::new();
        for (name, schema) in object.entries("properties")? {
            named.insert(name.clone(), self.child(object, schema, &format!("properties/{name}"))?);
        }
        let mut patterns = BTreeMap::new();
        for (pattern, schema) in object.entries("patternProperties")? {
            let names = self.graph.add(opaque("pattern", Types::STRING, pattern.as_str().into()));
            let schema = self.child(object, schema, &format!("patternProperties/{pattern}"))?;
            patterns.insert(pattern.clone(), PatternProperty { names, schema });
        }
        let rest = self.schema(object, "additionalProperties")?;

        let is_used = !named.is_empty() || !patterns.is_empty() || rest.is_some();
        Ok(is_used.then_some(Rule::Properties(Properties { named, patterns, rest })))
    }

    fn dependencies(&mut self, object: &Object<'a>) -> Result<Vec<Rule>, Reason> {
        let mut rules = Vec::new();
        for keyword in ["dependencies", "dependentRequired", "dependentSchemas"] {
            for (name, dependency) in object.entries(keyword)? {
                let schema = match as_names(dependency) {
                    Some(names) => self.graph.add(Rule::Required(names)),
                    None => self.child(object, dependency, &format!("{keyword}/{name}"))?,
                };
                rules.push(Rule::Dependency(name.clone(), schema));
            }
        }
        Ok(rules)
    }

    fn items(&mut self, object: &Object<'a>) -> Result<Option<Rule>, Reason> {
        let is_old_tuple = object.scope.draft < Draft::V2020 && object.get("items").is_some_and(Value::is_array);
        let [prefix, rest] = if is_old_tuple { ["items", "additionalItems"] } else { ["prefixItems", "items"] };
        let prefix = self.schemas(object, prefix)?.unwrap_or_default();
        let rest = self.schema(object, rest)?;
        Ok((!prefix.is_empty() || rest.is_some()).then_some(Rule::Items { prefix, rest }))
    }

    fn combinations(&mut self, object: &Object<'a>) -> Result<Vec<Rule>, Reason> {
        let mut rules = Vec::new();
        rules.extend(self.schemas(object, "allOf")?.map(Rule::AllOf));
        rules.extend(self.schemas(object, "anyOf")?.map(Rule::AnyOf));
        rules.extend(self.schemas(object, "oneOf")?.map(Rule::OneOf));
        rules.extend(self.schema(object, "not")?.map(Rule::Not));
        Ok(rules)
    }

    fn opaque_rules(&mut self, object: &Object<'a>) -> Result<Vec<Rule>, Reason> {
        let mut rules = Vec::new();
        for (keyword, types, schema_keywords, size_keywords) in [
            ("if", Types::ALL, &["then", "else"][..], &[][..]),
            ("contains", Types::ARRAY, &[], &["minContains", "maxContains"]),
            ("propertyNames", Types::OBJECT, &[], &[]),
        ] {
            let Some(first) = self.schema(object, keyword)? else { continue };
            let mut schemas = vec![(keyword, first)];
            for &keyword in schema_keywords {
                schemas.extend(self.schema(object, keyword)?.map(|schema| (keyword, schema)));
            }
            let mut values = Map::new();
            for &keyword in size_keywords {
                values.extend(object.size(keyword)?.map(|size| (keyword.to_owned(), size.into())));
            }
            rules.push(Rule::Opaque { keyword, types, values, schemas });
        }
        Ok(rules)
    }

    /// Reads a keyword whose value is a list of schemas.
    fn schemas(&mut self, object: &Object<'a>, keyword: &str) -> Result<Option<Vec<RuleId>>, Reason> {
        let Some(list) = object.read(keyword, "a list of schemas", Value::as_array)? else { return Ok(None) };
        let ids = list.iter().enumerate().map(|(index, item)| self.child(object, item, &format!("{keyword}/{index}")));
        Ok(Some(ids.collect::<Result<_, _>>()?))
    }

    /// Reads a keyword whose value is a schema.
    fn schema(&mut self, object: &Object<'a>, keyword: &str) -> Result<Option<RuleId>, Reason> {
        object.get(keyword).map(|schema| self.child(object, schema, keyword)).transpose()
    }

    fn child(&mut self, parent: &Object<'a>, schema: &'a Value, path: &str) -> Result<RuleId, Reason> {
        self.enqueue(schema, &parent.scope, format!("{}/{path}", parent.location))
    }

    /// Returns the id of a schema, and queues it for translation if it is new.
    fn enqueue(&mut self, schema: &'a Value, outer: &Rc<Scope<'a>>, location: String) -> Result<RuleId, Reason> {
        match schema {
            Value::Bool(true) => Ok(RuleId::ANYTHING),
            Value::Bool(false) => Ok(RuleId::NOTHING),
            Value::Object(keywords) => Ok(*self.ids.entry(ptr::from_ref(schema)).or_insert_with(|| {
                let id = self.graph.add(Rule::Ref(RuleId::ANYTHING));
                let scope = Rc::clone(self.index.scope(schema).unwrap_or(outer));
                self.pending.push(Object { id, keywords, scope, location });
                id
            })),
            _ => Err(format!("{location}: a schema must be an object or a boolean, not {schema}").into()),
        }
    }
}

impl<'a> Object<'a> {
    /// Returns the rules that have no subschemas, except for bounds.
    fn value_rules(&self) -> Result<Vec<Rule>, Reason> {
        const TYPES: &str = "string, number, integer, boolean, object, array or null, or a list of these";
        let factor = self.read("multipleOf", "a number above 0", |value| {
            value.as_number().filter(|factor| factor.as_f64() > Some(0.0)).cloned()
        })?;
        let pattern = self.read("pattern", "a string", Value::as_str)?;

        let mut rules = Vec::new();
        rules.extend(self.read("type", TYPES, Types::parse)?.map(Rule::Type));
        rules.extend(self.read("enum", "a list", Value::as_array)?.cloned().map(Rule::Enum));
        rules.extend(self.get("const").map(|value| Rule::Enum(vec![value.clone()])));
        rules.extend(self.read("required", "a list of property names", as_names)?.map(Rule::Required));
        rules.extend(factor.map(Rule::MultipleOf));
        rules.extend(pattern.map(|pattern| opaque("pattern", Types::STRING, pattern.into())));
        if self.read("uniqueItems", "a boolean", Value::as_bool)? == Some(true) {
            rules.push(opaque("uniqueItems", Types::ARRAY, true.into()));
        }
        Ok(rules)
    }

    fn bounds(&self) -> Result<Vec<Bound>, Reason> {
        let mut bounds = Vec::new();
        for (inclusive, exclusive) in [("minimum", "exclusiveMinimum"), ("maximum", "exclusiveMaximum")] {
            // Draft 4 has a flag where later drafts have a number. Schemas often mix them up, so both are accepted.
            let sources = match self.get(exclusive) {
                Some(Value::Bool(true)) => vec![(exclusive, inclusive)],
                Some(Value::Bool(false)) => vec![(inclusive, inclusive)],
                _ => vec![(inclusive, inclusive), (exclusive, exclusive)],
            };
            for (keyword, source) in sources {
                let limit = self.read(source, "a number", Value::as_number)?.cloned();
                bounds.extend(limit.map(|limit| Bound { keyword, types: Types::NUMBER, limit }));
            }
        }
        for (keyword, types) in SIZE_KEYWORDS {
            let size = self.size(keyword)?.filter(|size| *size > 0 || keyword.starts_with("max"));
            bounds.extend(size.map(|size| Bound { keyword, types, limit: Number::from(size) }));
        }
        Ok(bounds)
    }

    fn size(&self, keyword: &str) -> Result<Option<u64>, Reason> {
        self.read(keyword, "an integer of at least 0", |value| {
            value.as_f64().filter(|size| *size >= 0.0 && size.fract() == 0.0).map(|size| size as u64)
        })
    }

    fn entries(&self, keyword: &str) -> Result<impl Iterator<Item = (&'a String, &'a Value)> + use<'a>, Reason> {
        Ok(self.read(keyword, "an object", Value::as_object)?.into_iter().flatten())
    }

    /// Converts the value of a keyword if it is present, and says what was expected if that fails.
    fn read<T>(&self, keyword: &str, expected: &str, convert: fn(&'a Value) -> Option<T>) -> Result<Option<T>, Reason> {
        let Some(value) = self.get(keyword) else { return Ok(None) };
        let converted = convert(value);
        Ok(Some(converted.ok_or_else(|| format!("{}: `{keyword}` must be {expected}, not {value}", self.location))?))
    }

    fn get(&self, keyword: &str) -> Option<&'a Value> {
        if self.scope.draft.has(keyword) { self.keywords.get(keyword) } else { None }
    }
}

fn opaque(keyword: &'static str, types: Types, value: Value) -> Rule {
    Rule::Opaque { keyword, types, values: Map::from_iter([(keyword.to_owned(), value)]), schemas: Vec::new() }
}

fn as_names(value: &Value) -> Option<BTreeSet<String>> {
    value.as_array()?.iter().map(|name| name.as_str().map(str::to_owned)).collect()
}
