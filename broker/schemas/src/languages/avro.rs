//! Apache Avro. The `apache-avro` crate represents the types and reads payloads, but it differs from Java in which
//! schemas are valid and which changes are compatible, so those rules are our own.

mod compatibility;
mod decode;
mod encode;
mod parse;
#[cfg(test)]
mod tests;

use std::fmt;

use apache_avro::Schema as Node;
use apache_avro::schema::{
    Alias, DecimalSchema, EnumSchema, FixedSchema, InnerDecimalSchema, Name, NamesRef, RecordSchema, ResolvedSchema,
    UuidSchema,
};

use super::{Difference, Direction, Forms, Language};
use crate::{Reason, Sources};

/// The levels of a payload. Unions and names of types count as levels.
const DEPTH_MAX: usize = 96;
/// The size of a decimal. The time to print one grows with the square of its size.
const DECIMAL_BITS_MAX: u64 = 1024;

/// An Avro schema with the schemas that it refers to.
pub(super) struct Schema {
    root: Node,
    imports: Vec<Node>,
    /// The author's text without whitespace and comments.
    compact: String,
    /// The text with full names, and with the properties in a fixed order.
    normalized: String,
}

impl Language for Schema {
    fn parse(sources: &Sources) -> Result<Self, Reason> {
        parse::parse(sources)
    }

    /// The identity always has full names, because Java's serializer rewrites a schema's names before it sends it, and
    /// must still find the schema that was registered from a file.
    fn forms(&self, normalize: bool) -> Result<Forms, Reason> {
        let text = if normalize { &self.normalized } else { &self.compact };
        Forms::of_json(text.clone(), self.normalized.clone())
    }

    fn differences(&self, old: &Self, direction: Direction) -> Vec<Difference> {
        compatibility::differences(self, old, direction)
    }

    fn decode(&self, payload: &[u8]) -> Result<String, Reason> {
        decode::decode(self, payload)
    }

    fn encode(&self, json: &str, message: Option<&str>) -> Result<Vec<u8>, Reason> {
        if message.is_some() {
            return Err("only Protobuf schemas have messages to choose from, but this schema is Avro".into());
        }
        encode::encode(self, json)
    }
}

impl Schema {
    /// Indexes the named types.
    fn resolved(&self) -> ResolvedSchema<'_> {
        ResolvedSchema::new_with_schemata(self.imports.iter().chain([&self.root]).collect())
            .expect("the parser has checked that each name is defined once, before it is used")
    }
}

/// A type as it is stored in a payload, which means without references and logical types.
#[derive(Clone, Copy)]
enum Type<'a> {
    Primitive(&'static str),
    Array(&'a Node),
    Map(&'a Node),
    Union(&'a [Node]),
    Record(&'a RecordSchema),
    Enum(&'a EnumSchema),
    Fixed(&'a FixedSchema),
}

impl<'a> Type<'a> {
    fn of(node: &'a Node, names: &NamesRef<'a>) -> Self {
        match node {
            Node::Ref { name } => Self::of(names[name], names),
            Node::Array(array) => Self::Array(&array.items),
            Node::Map(map) => Self::Map(&map.types),
            Node::Union(union) => Self::Union(union.variants()),
            Node::Record(record) => Self::Record(record),
            Node::Enum(enumeration) => Self::Enum(enumeration),
            Node::Fixed(fixed)
            | Node::Duration(fixed)
            | Node::Uuid(UuidSchema::Fixed(fixed))
            | Node::Decimal(DecimalSchema { inner: InnerDecimalSchema::Fixed(fixed), .. }) => Self::Fixed(fixed),
            Node::Null => Self::Primitive("null"),
            Node::Boolean => Self::Primitive("boolean"),
            Node::Int | Node::Date | Node::TimeMillis => Self::Primitive("int"),
            Node::Long
            | Node::TimeMicros
            | Node::TimestampMillis
            | Node::TimestampMicros
            | Node::TimestampNanos
            | Node::LocalTimestampMillis
            | Node::LocalTimestampMicros
            | Node::LocalTimestampNanos => Self::Primitive("long"),
            Node::Float => Self::Primitive("float"),
            Node::Double => Self::Primitive("double"),
            Node::String | Node::Uuid(UuidSchema::String) => Self::Primitive("string"),
            Node::Bytes | Node::Decimal(_) | Node::BigDecimal | Node::Uuid(_) => Self::Primitive("bytes"),
        }
    }

    /// Returns the word for this kind of type, such as `long` or `record`.
    fn kind(self) -> &'static str {
        match self {
            Self::Primitive(kind) => kind,
            Self::Array(_) => "array",
            Self::Map(_) => "map",
            Self::Union(_) => "union",
            Self::Record(_) => "record",
            Self::Enum(_) => "enum",
            Self::Fixed(_) => "fixed",
        }
    }

    /// Returns the full name of a named type.
    fn name(self) -> Option<&'a str> {
        match self {
            Self::Record(RecordSchema { name, .. })
            | Self::Enum(EnumSchema { name, .. })
            | Self::Fixed(FixedSchema { name, .. }) => Some(Name::as_ref(name)),
            _ => None,
        }
    }

    fn aliases(self) -> &'a [Alias] {
        match self {
            Self::Record(RecordSchema { aliases, .. })
            | Self::Enum(EnumSchema { aliases, .. })
            | Self::Fixed(FixedSchema { aliases, .. }) => aliases.as_deref().unwrap_or_default(),
            _ => &[],
        }
    }

    /// Returns the branches of a union. Any other type is its own only branch.
    fn branches(self, names: &NamesRef<'a>) -> Vec<Self> {
        match self {
            Self::Union(branches) => branches.iter().map(|branch| Self::of(branch, names)).collect(),
            _ => vec![self],
        }
    }
}

impl fmt::Display for Type<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.name() {
            Some(name) => write!(formatter, "{} {name}", self.kind()),
            None => formatter.write_str(self.kind()),
        }
    }
}

/// Lists the branches of a union for a message, as in `null or record shop.Order`.
fn either(branches: &[Type<'_>]) -> String {
    const COUNT_MAX: usize = 4;
    match branches.len() {
        1..=COUNT_MAX => Vec::from_iter(branches.iter().map(Type::to_string)).join(" or "),
        count => format!("one of the {count} types in its union"),
    }
}

/// Removes the namespace from a full name.
fn short_name(full_name: &str) -> &str {
    full_name.rsplit_once('.').map_or(full_name, |(_, name)| name)
}
