//! Parses Avro schemas by the rules of the Java library, so that users can bring the schemas that Confluent's registry
//! has accepted. Those can have invalid defaults, invalid logical types, and any characters in their namespaces. The
//! parser of `apache-avro` rejects many of them, so we only give it primitive and fixed types, and assemble the others.
//!
//! Unlike Java since version 1.12, we require a type to be defined before its first use, as other clients do.

use std::collections::{BTreeMap, HashMap, HashSet};

use apache_avro::schema::{
    Alias, ArraySchema, EnumSchema, MapSchema, Name, RecordField, RecordSchema, UnionSchema, UuidSchema,
};
use apache_avro::validator::{SchemaNameValidator, set_schema_name_validator};
use apache_avro::{AvroResult, Schema as Node};
use serde::{Serialize, Serializer};
use serde_json::{Map, Value, json};

use super::{Schema, short_name};
use crate::{Reason, Sources, compact_json};

const PRIMITIVES: [&str; 8] = ["null", "boolean", "int", "long", "float", "double", "bytes", "string"];
/// The properties that come first in a normalized schema. The others follow in alphabetical order.
const LEADING_PROPERTIES: [&str; 3] = ["type", "name", "namespace"];

type Object = Map<String, Value>;

pub(super) fn parse(sources: &Sources) -> Result<Schema, Reason> {
    // The validator is global, so only the first call sets it.
    let _ = set_schema_name_validator(Box::new(OpaqueNames));

    let mut parser = Parser::default();
    let mut imports = Vec::new();
    for import in &sources.imports {
        let parsed = parser.text(&without_comments(&import.text));
        imports.push(parsed.map_err(|why| format!("in the reference {}: {why}", import.name))?.0);
    }

    let text = without_comments(&sources.text);
    let (root, json) = parser.text(&text)?;
    Ok(Schema { root, imports, compact: compact_json(&text), normalized: serde_json::to_string(&Ordered(&json))? })
}

/// The state of parsing. Its methods also normalize the JSON that they read, by writing out every name in full.
#[derive(Default)]
struct Parser {
    /// The [`outline`] of each named type by its full name. It is empty until the definition has ended.
    defined: HashMap<String, String>,
    /// The field that is being parsed, for errors.
    path: Vec<String>,
}

impl Parser {
    /// Returns the type in a text, and its normalized JSON.
    fn text(&mut self, text: &str) -> Result<(Node, Value), Reason> {
        let mut json = serde_json::from_str(text).map_err(|error| format!("the schema is not valid JSON: {error}"))?;
        match self.node(&mut json, "") {
            Ok(node) => Ok((node, json)),
            Err(why) if self.path.is_empty() => Err(why),
            Err(why) => Err(format!("{}: {why}", self.path.join(".")).into()),
        }
    }

    fn node(&mut self, json: &mut Value, namespace: &str) -> Result<Node, Reason> {
        match json {
            Value::String(name) => self.type_name(name, namespace),
            Value::Array(branches) => {
                let branches = branches.iter_mut().map(|branch| self.node(branch, namespace));
                Ok(Node::Union(UnionSchema::new(branches.collect::<Result<_, _>>()?)?))
            }
            Value::Object(object) => {
                let node = self.object(object, namespace)?;
                if object.len() == 1 {
                    *json = object["type"].take();
                }
                Ok(node)
            }
            _ => Err(format!("a type must be a name, an object or an array, but this one is {json}").into()),
        }
    }

    /// Parses the name of a primitive type, or of a type that has been defined.
    fn type_name(&self, name: &mut String, namespace: &str) -> Result<Node, Reason> {
        if PRIMITIVES.contains(&name.as_str()) {
            return Ok(Node::parse(name.as_str().into())?);
        }

        let qualified = qualified(name, namespace);
        if self.defined.contains_key(full_name(&qualified)) {
            *name = qualified;
        } else if !self.defined.contains_key(name) {
            let remedy = match name.as_str() {
                "record" | "enum" | "fixed" | "array" | "map" => format!(r#"write {{"type": "{name}", ...}} instead"#),
                _ => "use a primitive type, define it before its first use, or add a reference to it".to_owned(),
            };
            return Err(format!("the type {name:?} is unknown; {remedy}").into());
        }
        Ok(Node::Ref { name: Name::new(full_name(name))? })
    }

    fn object(&mut self, object: &mut Object, namespace: &str) -> Result<Node, Reason> {
        let mut kind = string(object, "type")?.to_owned();
        let attributes = BTreeMap::new();
        Ok(match kind.as_str() {
            "record" | "error" | "enum" | "fixed" => self.definition(&kind, object, namespace)?,
            "array" => {
                let items = Box::new(self.node(required(object, "items")?, namespace)?);
                Node::Array(ArraySchema { items, attributes })
            }
            "map" => {
                let types = Box::new(self.node(required(object, "values")?, namespace)?);
                Node::Map(MapSchema { types, attributes })
            }
            _ if PRIMITIVES.contains(&kind.as_str()) => leaf(object, Object::new())?,
            _ => {
                let reference = self.type_name(&mut kind, namespace)?;
                object["type"] = kind.into();
                reference
            }
        })
    }

    /// Parses a record, an enum or a fixed type.
    fn definition(&mut self, kind: &str, object: &mut Object, enclosing_namespace: &str) -> Result<Node, Reason> {
        let name = normalize_name(object, enclosing_namespace)?;
        let namespace = name.rsplit_once('.').map_or("", |(namespace, _)| namespace);
        let aliases = normalize_aliases(object, namespace)?;
        let is_outermost = self.path.is_empty();
        if is_outermost {
            self.path.push(short_name(&name).to_owned());
        }

        let earlier = self.defined.insert(name.clone(), String::new());
        let mut node = match kind {
            "enum" => enumeration(object, &name, &aliases)?,
            "fixed" => fixed(object, &name, &aliases)?,
            _ => self.record(object, &name, namespace, &aliases)?,
        };
        let outline = outline(&node).to_string();
        match earlier {
            Some(earlier) if earlier == outline => node = Node::Ref { name: Name::new(&name)? },
            Some(_) => return Err(format!("{name} already has a different definition; rename one of them").into()),
            None => {}
        }
        self.defined.insert(name, outline);

        if is_outermost {
            self.path.pop();
        }
        Ok(node)
    }

    fn record(&mut self, object: &mut Object, name: &str, namespace: &str, aliases: &[String]) -> Result<Node, Reason> {
        let mut fields = Vec::new();
        let mut lookup = BTreeMap::new();
        for json in required(object, "fields")?.as_array_mut().ok_or(r#""fields" must be an array"#)? {
            let field = self.field(json.as_object_mut().ok_or("each field must be an object")?, namespace)?;
            if lookup.insert(field.name.clone(), fields.len()).is_some() {
                return Err(format!("the record has two fields named {}", field.name).into());
            }
            fields.push(field);
        }

        let name = Name::new(name)?;
        let aliases = Some(aliases.iter().map(Alias::new).collect::<Result<_, _>>()?);
        Ok(Node::Record(RecordSchema { name, aliases, doc: None, fields, lookup, attributes: BTreeMap::new() }))
    }

    fn field(&mut self, object: &mut Object, namespace: &str) -> Result<RecordField, Reason> {
        let name = string(object, "name")?.to_owned();
        check_name(&name)?;
        self.path.push(name.clone());

        if object.contains_key("order") {
            let order = string(object, "order")?.to_lowercase();
            if !matches!(order.as_str(), "ascending" | "descending" | "ignore") {
                return Err(r#""order" must be ascending, descending or ignore"#.into());
            }
        }
        let schema = self.node(required(object, "type")?, namespace)?;
        let aliases = strings(object, "aliases")?.unwrap_or_default();
        let default = object.get("default").cloned();

        self.path.pop();
        Ok(RecordField { name, doc: None, aliases, default, schema, custom_attributes: BTreeMap::new() })
    }
}

fn enumeration(object: &Object, name: &str, aliases: &[String]) -> Result<Node, Reason> {
    let symbols = strings(object, "symbols")?.ok_or(r#""symbols" is missing"#)?;
    let mut seen = HashSet::new();
    for symbol in &symbols {
        check_name(symbol)?;
        if !seen.insert(symbol) {
            return Err(format!("the enum has the symbol {symbol} twice").into());
        }
    }

    let default = object.get("default").and_then(Value::as_str).map(str::to_owned);
    if let Some(default) = &default
        && !seen.contains(default)
    {
        return Err(format!("the enum's default {default:?} is not one of its symbols").into());
    }

    let name = Name::new(name)?;
    let aliases = Some(aliases.iter().map(Alias::new).collect::<Result<_, _>>()?);
    Ok(Node::Enum(EnumSchema { name, aliases, doc: None, symbols, default, attributes: BTreeMap::new() }))
}

fn fixed(object: &Object, name: &str, aliases: &[String]) -> Result<Node, Reason> {
    let size = object.get("size").and_then(Value::as_u64).filter(|size| i32::try_from(*size).is_ok());
    let size = size.ok_or(r#""size" must be a number of bytes"#)?;
    let properties = [("name", name.into()), ("aliases", aliases.into()), ("size", size.into())];
    leaf(object, properties.into_iter().map(|(key, value)| (key.to_owned(), value)).collect())
}

/// Has the library parse a primitive or a fixed type, from `properties` and the logical type in `object`.
fn leaf(object: &Object, mut properties: Object) -> Result<Node, Reason> {
    for key in ["type", "logicalType", "precision", "scale"] {
        properties.extend(object.get(key).map(|value| (key.to_owned(), value.clone())));
    }
    properties.retain(|key, value| key != "logicalType" || value.is_string());
    Ok(match Node::parse(properties.into())? {
        // The specification has no such logical type.
        Node::Uuid(UuidSchema::Bytes) => Node::Bytes,
        node => node,
    })
}

/// Returns what two definitions of a name must have in common. Java allows a repetition, which happens when two
/// references contain the same type. Named types within the definition are reduced to their names.
fn outline(node: &Node) -> Value {
    let inner = |node: &Node| node.name().map_or_else(|| outline(node), |name| name.name().into());
    match node {
        Node::Record(record) => {
            record.fields.iter().map(|field| json!([field.name, inner(&field.schema), field.default])).collect()
        }
        Node::Array(array) => json!({ "items": inner(&array.items) }),
        Node::Map(map) => json!({ "values": inner(&map.types) }),
        Node::Union(union) => union.variants().iter().map(inner).collect(),
        _ => json!(node),
    }
}

/// Replaces the name and the namespace of a definition with its full name, and returns that.
fn normalize_name(object: &mut Object, enclosing_namespace: &str) -> Result<String, Reason> {
    let namespace = object.remove("namespace");
    let namespace = namespace.as_ref().and_then(Value::as_str).unwrap_or(enclosing_namespace);
    let name = full_name(&qualified(string(object, "name")?, namespace)).to_owned();
    check_name(short_name(&name))?;
    if PRIMITIVES.contains(&name.as_str()) {
        return Err(format!("{name:?} is a primitive type, so no other type can have that name").into());
    }

    if !name.contains('.') && !enclosing_namespace.is_empty() {
        object.insert("namespace".to_owned(), "".into());
    }
    object["name"] = name.as_str().into();
    Ok(name)
}

/// Replaces the aliases of a definition with their full names, and returns those.
fn normalize_aliases(object: &mut Object, namespace: &str) -> Result<Vec<String>, Reason> {
    let Some(aliases) = strings(object, "aliases")? else { return Ok(Vec::new()) };
    let mut aliases = Vec::from_iter(aliases.iter().map(|alias| qualified(alias, namespace)));
    aliases.sort();
    object["aliases"] = aliases.as_slice().into();
    Ok(aliases.iter().map(|alias| full_name(alias).to_owned()).collect())
}

/// Adds the namespace to a name, unless it has its own.
fn qualified(name: &str, namespace: &str) -> String {
    if name.contains('.') || namespace.is_empty() { name.to_owned() } else { format!("{namespace}.{name}") }
}

/// Removes the leading dot with which a qualified name says that it has no namespace.
fn full_name(qualified: &str) -> &str {
    qualified.strip_prefix('.').unwrap_or(qualified)
}

/// Checks the name of a type, a field or a symbol. Unlike the specification, Java allows the letters of any alphabet.
fn check_name(name: &str) -> Result<(), Reason> {
    if name.starts_with(|first: char| first.is_alphabetic() || first == '_')
        && name.chars().all(|character| character.is_alphanumeric() || character == '_')
    {
        return Ok(());
    }
    Err(format!("{name:?} is not a valid name; use letters, digits and underscores, and don't start with a digit")
        .into())
}

fn required<'a>(object: &'a mut Object, key: &str) -> Result<&'a mut Value, Reason> {
    Ok(object.get_mut(key).ok_or_else(|| format!("{key:?} is missing"))?)
}

fn string<'a>(object: &'a mut Object, key: &str) -> Result<&'a str, Reason> {
    Ok(required(object, key)?.as_str().ok_or_else(|| format!("{key:?} must be a string"))?)
}

fn strings(object: &Object, key: &str) -> Result<Option<Vec<String>>, Reason> {
    let strings = object.get(key).cloned().map(serde_json::from_value).transpose();
    Ok(strings.map_err(|_| format!("{key:?} must be an array of strings"))?)
}

/// Blanks out `//` and `/* */` comments, which Java allows. Line breaks stay, so that errors name the right line.
fn without_comments(mut text: &str) -> String {
    let mut json = String::with_capacity(text.len());
    let mut is_in_string = false;
    let mut is_escaped = false;
    while let Some(character) = text.chars().next() {
        let comment_bytes = match text.as_bytes() {
            [b'/', b'/', ..] if !is_in_string => text.find('\n').unwrap_or(text.len()),
            [b'/', b'*', ..] if !is_in_string => match text[2..].find("*/") {
                Some(end) => end + 4,
                None => return json + text,
            },
            _ => 0,
        };
        if comment_bytes > 0 {
            json.extend(text[..comment_bytes].chars().map(|character| if character == '\n' { '\n' } else { ' ' }));
            text = &text[comment_bytes..];
            continue;
        }

        is_in_string ^= character == '"' && !is_escaped;
        is_escaped = is_in_string && character == '\\' && !is_escaped;
        json.push(character);
        text = &text[character.len_utf8()..];
    }
    json
}

/// A validator that makes the library take a full name as a whole, as if it had no namespace. The library would
/// otherwise reject some namespaces, and add the enclosing one to names that have none.
struct OpaqueNames;

impl SchemaNameValidator for OpaqueNames {
    fn validate(&self, _name: &str) -> AvroResult<usize> {
        Ok(0)
    }
}

/// JSON that is written with its properties in a fixed order.
struct Ordered<'a>(&'a Value);

impl Serialize for Ordered<'_> {
    fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        match self.0 {
            Value::Array(items) => out.collect_seq(items.iter().map(Ordered)),
            Value::Object(object) => {
                let mut properties = Vec::from_iter(object.iter().map(|(key, value)| (key, Ordered(value))));
                properties.sort_by_key(|&(key, _)| {
                    (LEADING_PROPERTIES.iter().position(|leading| leading == key).unwrap_or(usize::MAX), key)
                });
                out.collect_map(properties)
            }
            scalar => scalar.serialize(out),
        }
    }
}
