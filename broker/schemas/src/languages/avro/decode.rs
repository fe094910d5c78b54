//! Avro payloads as JSON: fields in the order of the schema, unions as their value, decimals as text, bytes as Base64.

use std::collections::BTreeMap;

use apache_avro::error::Details;
use apache_avro::reader::datum::GenericDatumReader;
use apache_avro::schema::NamesRef;
use apache_avro::types::Value;
use apache_avro::{BigDecimal, Schema as Node, util};
use base64::prelude::{BASE64_STANDARD, Engine};
use serde::ser::{Error, Serialize, Serializer};

use super::{DECIMAL_BITS_MAX, DEPTH_MAX, Schema};
use crate::Reason;
use crate::languages::json_text;

/// The memory for one decoded payload. A few bytes can declare billions of nulls.
const MEMORY_BYTES_MAX: usize = 4 * 1024 * 1024;

pub(super) fn decode(schema: &Schema, mut payload: &[u8]) -> Result<String, Reason> {
    // Confluent's serializers write a payload of this type without its length.
    if matches!(schema.root, Node::Bytes) {
        return json_text::text(|out| BASE64_STANDARD.encode(payload).serialize(out));
    }
    // Both limits are global, and the first call sets them.
    util::max_allocation_bytes(MEMORY_BYTES_MAX);
    util::max_decode_recursion_depth(DEPTH_MAX);

    let resolved = schema.resolved();
    let names = resolved.get_names().clone();
    let reader = GenericDatumReader::builder(&schema.root).resolved_writer_schemata(resolved).build()?;
    let value = reader.read_value(&mut payload).map_err(reason)?;
    if !payload.is_empty() {
        return Err("the payload is longer than its schema says".into());
    }
    json_text::text(|out| TypedValue { value: &value, schema: &schema.root, names: &names }.serialize(out))
}

/// Words the limits for a reader of the console, who cannot call the functions that the library's messages name.
fn reason(error: apache_avro::Error) -> Reason {
    match error.details() {
        Details::MemoryAllocation { .. } => {
            format!("the payload decodes to more than {} MiB", MEMORY_BYTES_MAX >> 20).into()
        }
        Details::DecodeRecursionLimit { .. } => {
            format!("the payload is nested more than {DEPTH_MAX} levels deep").into()
        }
        _ => error.into(),
    }
}

/// A value with its schema, which has the scale of decimals.
struct TypedValue<'a> {
    value: &'a Value,
    schema: &'a Node,
    names: &'a NamesRef<'a>,
}

impl Serialize for TypedValue<'_> {
    fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        let typed = |value, schema| TypedValue { value, schema, names: self.names };
        let unknown = || S::Error::custom("the schema is missing a type");
        match (self.value, self.schema) {
            (value, Node::Ref { name }) => typed(value, *self.names.get(name).ok_or_else(unknown)?).serialize(out),
            (Value::Union(index, value), Node::Union(union)) => {
                typed(value, union.variants().get(*index as usize).ok_or_else(unknown)?).serialize(out)
            }
            (Value::Record(values), Node::Record(record)) => {
                let fields = values.iter().zip(&record.fields);
                out.collect_map(fields.map(|((name, value), field)| (name, typed(value, &field.schema))))
            }
            (Value::Array(values), Node::Array(array)) => {
                out.collect_seq(values.iter().map(|value| typed(value, &array.items)))
            }
            (Value::Map(values), Node::Map(map)) => {
                let sorted: BTreeMap<_, _> =
                    values.iter().map(|(key, value)| (key, typed(value, &map.types))).collect();
                sorted.serialize(out)
            }
            (Value::Decimal(digits), Node::Decimal(schema)) => {
                decimal(&BigDecimal::new(digits.clone().into(), schema.scale as i64), out)
            }
            (Value::BigDecimal(number), _) => decimal(number, out),
            (Value::Bytes(bytes) | Value::Fixed(_, bytes), _) => out.serialize_str(&BASE64_STANDARD.encode(bytes)),
            (Value::Float(number), _) if number.is_finite() => out.serialize_f32(*number),
            (Value::Float(number), _) => out.collect_str(number),
            (Value::Double(number), _) if !number.is_finite() => out.collect_str(number),
            (value, _) => serde_json::Value::try_from(value.clone()).map_err(S::Error::custom)?.serialize(out),
        }
    }
}

fn decimal<S: Serializer>(number: &BigDecimal, out: S) -> Result<S::Ok, S::Error> {
    let (digits, scale) = number.as_bigint_and_scale();
    if digits.bits().max(scale.unsigned_abs()) > DECIMAL_BITS_MAX {
        return Err(S::Error::custom("a decimal has too many digits"));
    }
    out.serialize_str(&number.to_plain_string())
}
