//! Encodes the JSON that `decode.rs` writes. It also accepts decimals as numbers, and unions in the form of Avro's own
//! JSON encoding, such as `{"string": "x"}`. Missing fields get their defaults.

use apache_avro::schema::{DecimalSchema, InnerDecimalSchema, NamesRef, RecordSchema, UuidSchema};
use apache_avro::{BigDecimal, Schema as Node, Uuid};
use base64::prelude::{BASE64_STANDARD, Engine};
use serde::Deserialize;
use serde_json::{Map, Value};

use super::{DECIMAL_BITS_MAX, DEPTH_MAX, Schema, Type, either, short_name};
use crate::Reason;

pub(super) fn encode(schema: &Schema, json: &str) -> Result<Vec<u8>, Reason> {
    let value = serde_json::from_str(json).map_err(|error| format!("the value is not valid JSON: {error}"))?;
    let resolved = schema.resolved();
    let mut encoder = Encoder { names: resolved.get_names(), out: Vec::new(), depth: 0, is_in_default: false };

    let payload = match &schema.root {
        // Confluent's serializers write a payload of this type without its length.
        Node::Bytes => encoder.bytes(&value),
        root => encoder.value(root, &value).map(|()| encoder.out),
    };
    payload.map_err(|Mismatch { path, problem }| {
        let root = Type::of(&schema.root, resolved.get_names()).name().map_or("", short_name);
        match format!("{root}{path}").trim_start_matches('.') {
            "" => problem.into(),
            path => format!("{path}: {problem}").into(),
        }
    })
}

struct Encoder<'a> {
    names: &'a NamesRef<'a>,
    out: Vec<u8>,
    depth: usize,
    /// Whether the value is part of a default. Those ignore logical types, and have one character for each byte.
    is_in_default: bool,
}

/// A value that does not fit its type.
struct Mismatch {
    /// The way to the value, such as `.lines[2].sku`. It is built from its end, while the error is returned.
    path: String,
    problem: String,
}

impl<'a> Encoder<'a> {
    fn value(&mut self, node: &'a Node, value: &Value) -> Result<(), Mismatch> {
        if self.depth == DEPTH_MAX {
            return Err(Mismatch::new(format!("the value is nested more than {DEPTH_MAX} levels deep")));
        }
        self.depth += 1;
        let result = match node {
            Node::Ref { name } => self.value(self.names[name], value),
            _ if self.is_in_default => self.plain(Type::of(node, self.names), value),
            _ => self.logical(node, value),
        };
        self.depth -= 1;
        result
    }

    /// Writes the logical types that have their own form in JSON. Dates and times are plain numbers.
    fn logical(&mut self, node: &'a Node, value: &Value) -> Result<(), Mismatch> {
        match node {
            Node::Decimal(schema) => self.decimal(schema, value)?,
            Node::BigDecimal => {
                let (digits, scale) = decimal(value, None)?.into_bigint_and_exponent();
                let mut inner = Vec::new();
                put_bytes(&mut inner, &digits.to_signed_bytes_be());
                put_long(&mut inner, scale);
                put_bytes(&mut self.out, &inner);
            }
            Node::Uuid(schema) => {
                let uuid = value.as_str().and_then(|text| Uuid::try_parse(text).ok());
                let uuid = uuid.ok_or_else(|| Mismatch::expected("a UUID", value))?;
                match schema {
                    UuidSchema::Fixed(_) => self.out.extend(uuid.as_bytes()),
                    _ => put_bytes(&mut self.out, uuid.to_string().as_bytes()),
                }
            }
            Node::Duration(_) => {
                let bytes = <[u8; 12]>::deserialize(value);
                self.out.extend(bytes.map_err(|_| Mismatch::expected("an array of 12 bytes", value))?);
            }
            _ => self.plain(Type::of(node, self.names), value)?,
        }
        Ok(())
    }

    fn plain(&mut self, expected: Type<'a>, value: &Value) -> Result<(), Mismatch> {
        let mismatch = || Mismatch::expected(&expected.to_string(), value);
        match (expected, value) {
            (Type::Primitive("null"), Value::Null) => {}
            (Type::Primitive("boolean"), Value::Bool(flag)) => self.out.push(u8::from(*flag)),
            (Type::Primitive("int"), _) => {
                put_long(&mut self.out, i32::deserialize(value).map_err(|_| mismatch())?.into())
            }
            (Type::Primitive("long"), _) => put_long(&mut self.out, value.as_i64().ok_or_else(mismatch)?),
            (Type::Primitive("float"), _) => {
                let fits = |number: &f64| (*number as f32).is_finite() == number.is_finite();
                self.out.extend((self.float(value).filter(fits).ok_or_else(mismatch)? as f32).to_le_bytes());
            }
            (Type::Primitive("double"), _) => self.out.extend(self.float(value).ok_or_else(mismatch)?.to_le_bytes()),
            (Type::Primitive("string"), Value::String(text)) => put_bytes(&mut self.out, text.as_bytes()),
            (Type::Primitive("bytes"), _) => {
                let bytes = self.bytes(value)?;
                put_bytes(&mut self.out, &bytes);
            }
            (Type::Fixed(fixed), _) => {
                let bytes = self.bytes(value)?;
                if bytes.len() != fixed.size {
                    return Err(Mismatch::new(format!("expected {} bytes, but got {}", fixed.size, bytes.len())));
                }
                self.out.extend(bytes);
            }
            (Type::Enum(schema), Value::String(symbol)) => {
                let index = schema.symbols.iter().position(|known| known == symbol);
                let index = index.ok_or_else(|| Mismatch::new(format!("{expected} has no symbol {value}")))?;
                put_long(&mut self.out, index as i64);
            }
            (Type::Array(node), Value::Array(items)) => {
                put_long(&mut self.out, items.len() as i64);
                for (index, item) in items.iter().enumerate() {
                    self.value(node, item).map_err(|inner| inner.within(&format!("[{index}]")))?;
                }
                self.end_blocks(items.len());
            }
            (Type::Map(node), Value::Object(entries)) => {
                put_long(&mut self.out, entries.len() as i64);
                for (key, entry) in entries {
                    put_bytes(&mut self.out, key.as_bytes());
                    self.value(node, entry).map_err(|inner| inner.within(&format!("[{key:?}]")))?;
                }
                self.end_blocks(entries.len());
            }
            (Type::Record(record), Value::Object(fields)) => self.record(record, fields)?,
            (Type::Union(branches), _) => self.union(branches, value)?,
            _ => return Err(mismatch()),
        }
        Ok(())
    }

    /// Writes the empty block that ends an array or a map, unless its only block was empty already.
    fn end_blocks(&mut self, item_count: usize) {
        if item_count > 0 {
            put_long(&mut self.out, 0);
        }
    }

    fn record(&mut self, record: &'a RecordSchema, values: &Map<String, Value>) -> Result<(), Mismatch> {
        if !self.is_in_default
            && let Some(unknown) = values.keys().find(|name| !record.lookup.contains_key(*name))
        {
            return Err(Mismatch::new("the schema has no such field").within(&format!(".{unknown}")));
        }
        for field in &record.fields {
            let result = match (values.get(&field.name), &field.default) {
                (Some(value), _) => self.value(&field.schema, value),
                (None, Some(default)) => self.default(&field.schema, default),
                (None, None) => Err(Mismatch::new("the field is missing and has no default")),
            };
            result.map_err(|inner| inner.within(&format!(".{}", field.name)))?;
        }
        Ok(())
    }

    fn default(&mut self, node: &'a Node, default: &Value) -> Result<(), Mismatch> {
        let was_in_default = std::mem::replace(&mut self.is_in_default, true);
        let result = self.value(node, default);
        self.is_in_default = was_in_default;
        result.map_err(|_| Mismatch::new("the field is missing, and its default does not match its type"))
    }

    /// Writes the first branch that fits the value, or else the branch that the value names.
    fn union(&mut self, nodes: &'a [Node], value: &Value) -> Result<(), Mismatch> {
        let branches = Type::Union(nodes).branches(self.names);
        let mut order = Vec::from_iter(0..branches.len());
        if !self.is_in_default {
            // A number should keep its precision, and text should stay text even if it looks like Base64.
            order.sort_by_key(|index| {
                ["double", "float", "fixed", "bytes"].iter().position(|kind| *kind == branches[*index].kind())
            });
        }

        let start = self.out.len();
        let mut failures = Vec::new();
        for index in order {
            put_long(&mut self.out, index as i64);
            let Err(failure) = self.value(&nodes[index], value) else { return Ok(()) };
            self.out.truncate(start);
            if branches[index].kind() != "null" {
                failures.push(failure);
            }
        }

        if let Some((index, inner)) = named_branch(&branches, value) {
            put_long(&mut self.out, index as i64);
            return self.value(&nodes[index], inner);
        }
        // The branch that failed deepest within the value is probably the one that was meant.
        let is_ambiguous = failures.len() > 1;
        failures.retain(|failure| !is_ambiguous || !failure.path.is_empty());
        let deepest = failures.into_iter().max_by_key(|failure| failure.path.matches(['.', '[']).count());
        Err(deepest.unwrap_or_else(|| Mismatch::expected(&either(&branches), value)))
    }

    fn decimal(&mut self, schema: &DecimalSchema, value: &Value) -> Result<(), Mismatch> {
        let DecimalSchema { precision, scale, inner } = schema;
        let number = decimal(value, Some(*scale))?;
        if number.digits() > precision.get() as u64 {
            return Err(Mismatch::expected(&format!("at most {precision} digits, {scale} after the point"), value));
        }

        let bytes = number.into_bigint_and_exponent().0.to_signed_bytes_be();
        match inner {
            InnerDecimalSchema::Bytes => put_bytes(&mut self.out, &bytes),
            InnerDecimalSchema::Fixed(fixed) => {
                let padding = fixed.size.checked_sub(bytes.len());
                let padding = padding.ok_or_else(|| Mismatch::new(format!("{value} exceeds {} bytes", fixed.size)))?;
                let sign = if bytes.first() >= Some(&0x80) { 0xff } else { 0 };
                self.out.extend(std::iter::repeat_n(sign, padding).chain(bytes));
            }
        }
        Ok(())
    }

    /// Reads a number. JSON has none for `NaN` and the infinities, so they are text, as any default may be in Java.
    fn float(&self, value: &Value) -> Option<f64> {
        match value {
            Value::String(text) => text.parse().ok().filter(|number: &f64| self.is_in_default || !number.is_finite()),
            _ => value.as_f64(),
        }
    }

    fn bytes(&self, value: &Value) -> Result<Vec<u8>, Mismatch> {
        let bytes = match value.as_str() {
            Some(text) if self.is_in_default => text.chars().map(|character| u8::try_from(character).ok()).collect(),
            Some(text) => BASE64_STANDARD.decode(text).ok(),
            None => None,
        };
        bytes.ok_or_else(|| Mismatch::expected("bytes in Base64", value))
    }
}

impl Mismatch {
    fn new(problem: impl Into<String>) -> Self {
        Self { path: String::new(), problem: problem.into() }
    }

    fn expected(expected: &str, value: &Value) -> Self {
        match value {
            Value::Array(_) => Self::new(format!("expected {expected}, but got an array")),
            Value::Object(_) => Self::new(format!("expected {expected}, but got an object")),
            _ => Self::new(format!("expected {expected}, but got {value}")),
        }
    }

    fn within(mut self, step: &str) -> Self {
        self.path.insert_str(0, step);
        self
    }
}

/// Returns the index of the branch and its value, if the value has the form `{"TYPE": VALUE}`.
fn named_branch<'v>(branches: &[Type<'_>], value: &'v Value) -> Option<(usize, &'v Value)> {
    let (key, inner) = value.as_object().filter(|object| object.len() == 1)?.iter().next()?;
    let by_full_name = branches.iter().position(|branch| branch.name().unwrap_or(branch.kind()) == key);
    let index =
        by_full_name.or_else(|| branches.iter().position(|branch| branch.name().map(short_name) == Some(key)))?;
    Some((index, inner))
}

/// Reads a decimal from text or a number, and gives it `scale` digits after the point. It never rounds.
fn decimal(value: &Value, scale: Option<usize>) -> Result<BigDecimal, Mismatch> {
    let text = value.as_str().map(str::to_owned).or_else(|| value.as_number().map(ToString::to_string));
    let number = text.and_then(|text| text.parse::<BigDecimal>().ok());
    let number = number.ok_or_else(|| Mismatch::expected("a decimal", value))?;
    let (digits, own_scale) = number.as_bigint_and_scale();
    if digits.bits().max(own_scale.unsigned_abs()).max(scale.unwrap_or(0) as u64) > DECIMAL_BITS_MAX {
        return Err(Mismatch::new("the decimal has too many digits"));
    }

    let scale = scale.map_or(own_scale, |scale| scale as i64);
    let scaled = number.with_scale(scale);
    if scaled != number {
        return Err(Mismatch::expected(&format!("at most {scale} digits after the point"), value));
    }
    if value.is_f64() && scaled.digits() > u64::from(f64::DIGITS) {
        return Err(Mismatch::new("a JSON number cannot hold all digits of this decimal; put it in quotes"));
    }
    Ok(scaled)
}

fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    put_long(out, bytes.len() as i64);
    out.extend(bytes);
}

/// Writes a zigzag varint.
fn put_long(out: &mut Vec<u8>, number: i64) {
    let mut rest = ((number << 1) ^ (number >> 63)).cast_unsigned();
    while rest >= 0x80 {
        out.push(rest as u8 | 0x80);
        rest >>= 7;
    }
    out.push(rest as u8);
}
