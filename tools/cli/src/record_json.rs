//! A record as one line of JSON: `ouzel consume` prints it, and `ouzel produce` reads it. Bytes that are not UTF-8 are
//! in hexadecimal, in a field whose name ends with `_hex`, so that nothing is lost. Pure.

use anyhow::{Context, Result, anyhow, bail, ensure};
use ouzel_client::ConsumedRecord;
use ouzel_protocol::PartitionId;
use ouzel_protocol::records::Record;
use serde::{Serialize, Serializer};
use serde_json::{Map, Value, json};

/// Fields that `consume` or `inspect` prints and that a new record has no use for.
const IGNORED: &str =
    "topic partition_id offset key_schema_id key_decoded key_error value_schema_id value_decoded value_error";

/// The name and the value of a header.
type Header = (Vec<u8>, Option<Vec<u8>>);

/// A record that was read from a line.
#[derive(Debug)]
pub(crate) struct JsonRecord {
    pub(crate) partition: Option<u32>,
    pub(crate) timestamp: Option<i64>,
    pub(crate) key: Option<Vec<u8>>,
    pub(crate) value: Option<Vec<u8>>,
    pub(crate) headers: Vec<Header>,
}

impl JsonRecord {
    /// Parses a line. It needs a value and no unknown field, so that other JSON does not become a tombstone.
    /// `encoded` names the fields that a schema will encode, which are returned as JSON text.
    pub(crate) fn parse(line: &[u8], encoded: &[&str]) -> Result<JsonRecord> {
        let mut fields: Map<String, Value> = serde_json::from_slice(line).map_err(|error| {
            let problem = error.to_string();
            anyhow!("{} at column {}", problem.split(" at line ").next().unwrap_or_default(), error.column())
        })?;
        for name in encoded {
            turn_into_text(&mut fields, name);
        }
        ensure!(fields.contains_key("value") || fields.contains_key("value_hex"), "the field `value` is missing");
        let mut take = |name| fields.remove(name).unwrap_or_default();
        let partition = serde_json::from_value(take("partition")).ok().context("`partition` must be 0 or more")?;
        let timestamp = serde_json::from_value(take("timestamp")).ok().context("`timestamp` must be milliseconds")?;
        let headers: Option<Vec<Map<String, Value>>> =
            serde_json::from_value(take("headers")).ok().context("`headers` must be a list of objects")?;
        let headers = headers.into_iter().flatten().map(header).collect::<Result<_>>()?;
        let (key, value) = (take_bytes(&mut fields, "key")?, take_bytes(&mut fields, "value")?);
        if let Some(name) = fields.keys().find(|name| !IGNORED.split(' ').any(|ignored| ignored == *name)) {
            bail!("unknown field `{name}`");
        }
        Ok(JsonRecord { partition, timestamp, key, value, headers })
    }
}

/// A record that serializes as an object.
#[derive(Serialize)]
#[serde(bound = "JsonHeaders<I>: Serialize")]
pub(crate) struct RecordObject<I> {
    pub(crate) headers: JsonHeaders<I>,
    /// All other fields, as an object.
    #[serde(flatten)]
    pub(crate) fields: Value,
}

/// The headers of a record. They are serialized one by one, because a tiny batch can have millions of them, and each
/// would take hundreds of bytes as a [`Value`].
pub(crate) struct JsonHeaders<I>(I);

/// An iterator over the names and values of headers.
pub(crate) trait Headers<'a>: Iterator<Item = (&'a [u8], Option<&'a [u8]>)> + Clone {}

impl<'a, I: Iterator<Item = (&'a [u8], Option<&'a [u8]>)> + Clone> Headers<'a> for I {}

impl<'a, I: Headers<'a>> Serialize for JsonHeaders<I> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let headers = self.0.clone();
        serializer.collect_seq(
            headers.map(|(name, value)| with_bytes(with_bytes(json!({}), "name", Some(name)), "value", value)),
        )
    }
}

/// Returns a record as an object.
pub(crate) fn as_json(record: &ConsumedRecord) -> RecordObject<impl Headers<'_>> {
    let fields = json!({
        "topic": &*record.topic,
        "partition": record.partition.0,
        "offset": record.offset.0,
        "timestamp": record.timestamp,
    });
    let fields = with_content(fields, record.key.as_deref(), record.value.as_deref());
    RecordObject { headers: headers_as_json(record), fields }
}

/// Returns the headers of a record as an array, unless that would be too long. The cost doesn't depend on their size.
pub(crate) fn headers_as_short_json(record: &ConsumedRecord, bytes_max: usize) -> Option<Vec<u8>> {
    let mut bytes = 0;
    for header in &record.headers {
        bytes += 1 + header.key.len() + header.value.as_ref().map_or(0, |value| value.len());
        if bytes > bytes_max {
            return None;
        }
    }
    serde_json::to_vec(&headers_as_json(record)).ok().filter(|json| json.len() <= bytes_max)
}

fn headers_as_json(record: &ConsumedRecord) -> JsonHeaders<impl Headers<'_>> {
    JsonHeaders(record.headers.iter().map(|header| (&header.key[..], header.value.as_deref())))
}

/// Returns a record from a file as an object. Files know only the storage id of their partition.
pub(crate) fn stored_as_json<'a>(id: PartitionId, record: Record<'a>) -> RecordObject<impl Headers<'a>> {
    let fields = json!({ "partition_id": id.0, "offset": record.offset.0, "timestamp": record.timestamp });
    let headers = JsonHeaders(record.headers.map(|header| (header.key, header.value)));
    RecordObject { headers, fields: with_content(fields, record.key, record.value) }
}

fn with_content(object: Value, key: Option<&[u8]>, value: Option<&[u8]>) -> Value {
    with_bytes(with_bytes(object, "key", key), "value", value)
}

fn with_bytes(mut object: Value, name: &str, bytes: Option<&[u8]>) -> Value {
    match bytes.map(|bytes| std::str::from_utf8(bytes).map_err(|_| bytes)) {
        None => object[name] = Value::Null,
        Some(Ok(text)) => object[name] = text.into(),
        Some(Err(bytes)) => object[format!("{name}_hex")] = to_hex(bytes).into(),
    }
    object
}

fn header(mut fields: Map<String, Value>) -> Result<Header> {
    let name = take_bytes(&mut fields, "name")?.context("a header has no `name`")?;
    let value = take_bytes(&mut fields, "value")?;
    if let Some(unknown) = fields.keys().next() {
        bail!("unknown field `{unknown}` in a header");
    }
    Ok((name, value))
}

/// Replaces a key or a value with the text of its decoded form if the line has one, or else with its own text if it is
/// an object, a list or a number.
fn turn_into_text(fields: &mut Map<String, Value>, name: &str) {
    if let Some(decoded) = fields.remove(&format!("{name}_decoded")) {
        fields.remove(&format!("{name}_hex"));
        fields.insert(name.to_owned(), decoded.to_string().into());
    } else if let Some(field) = fields.get_mut(name)
        && !(field.is_string() || field.is_null())
    {
        *field = field.to_string().into();
    }
}

/// Removes a field in either form. A missing field is null.
fn take_bytes(fields: &mut Map<String, Value>, name: &str) -> Result<Option<Vec<u8>>> {
    match (fields.remove(name).unwrap_or_default(), fields.remove(&format!("{name}_hex")).unwrap_or_default()) {
        (Value::Null, Value::Null) => Ok(None),
        (Value::String(text), Value::Null) => Ok(Some(text.into_bytes())),
        (_, Value::Null) => bail!("`{name}` must be a string or null"),
        (Value::Null, hex) => {
            let bytes = hex.as_str().and_then(from_hex);
            bytes.map(Some).with_context(|| format!("`{name}_hex` must be pairs of hexadecimal digits"))
        }
        _ => bail!("`{name}` and `{name}_hex` cannot be used together"),
    }
}

pub(crate) fn to_hex(bytes: &[u8]) -> String {
    let digits = bytes.iter().flat_map(|byte| [byte >> 4, byte & 15]);
    digits.map(|digit| char::from(b"0123456789abcdef"[usize::from(digit)])).collect()
}

fn from_hex(text: &str) -> Option<Vec<u8>> {
    let digit = |byte: &u8| char::from(*byte).to_digit(16);
    text.as_bytes().chunks(2).map(|pair| u8::try_from(digit(pair.first()?)? * 16 + digit(pair.get(1)?)?).ok()).collect()
}
