//! Parses the body of REST Proxy's produce call: `{"records": [{"key": K, "value": V, "partition": P}]}`.
//!
//! JSON keys and values are stored exactly as they were sent, because parsing and printing them would round large
//! numbers. We find their text with [`parts`] instead of serde_json's `raw_value` feature, which would make every
//! `Value` in the program parse strings under a magic key as nested JSON, and so get around the limit on depth.

use axum::http::{HeaderMap, StatusCode, header};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use ouzel_protocol::PartitionIndex;
use serde::de::IgnoredAny;

use crate::limits::HTTP_RECORD_COUNT_MAX;
use crate::producer::NewRecord;
use crate::responses::HttpError;

const JSON_TYPE: &str = "application/vnd.kafka.json.v2+json";
const BINARY_TYPE: &str = "application/vnd.kafka.binary.v2+json";
/// The most fields that a body can have. REST Proxy knows five, and each one takes time to parse.
const FIELD_COUNT_MAX: usize = 16;

/// How keys and values are written in the body.
#[derive(Clone, Copy, Debug)]
enum Format {
    Json,
    Base64,
}

/// Returns the records of a request. There is at least one.
pub(super) fn parse(headers: &HeaderMap, body: Bytes) -> Result<Vec<NewRecord>, HttpError> {
    let format = format_of(headers)?;
    let malformed = |why: String| HttpError::of(StatusCode::BAD_REQUEST, "the request body is not valid JSON", why);
    let text = str::from_utf8(&body).map_err(|error| malformed(error.to_string()))?;
    serde_json::from_str::<IgnoredAny>(text).map_err(|error| malformed(error.to_string()))?;

    let list = record_list(text.trim_start()).map_err(invalid)?;
    let mut records = Vec::new();
    for (index, text) in parts(list).enumerate() {
        if index == HTTP_RECORD_COUNT_MAX {
            let why = format!("a request can have at most {HTTP_RECORD_COUNT_MAX} records; split it");
            return Err(HttpError::of(StatusCode::PAYLOAD_TOO_LARGE, "no record was stored", why));
        }
        records.push(record(text, format).map_err(|problem| invalid(format!("record {index} {problem}")))?);
    }
    if records.is_empty() {
        return Err(invalid("`records` is empty"));
    }
    Ok(records)
}

fn format_of(headers: &HeaderMap) -> Result<Format, HttpError> {
    let unsupported = |why: String| HttpError::of(StatusCode::UNSUPPORTED_MEDIA_TYPE, "no record was stored", why);
    if headers.get(header::CONTENT_ENCODING).is_some_and(|encoding| encoding != "identity") {
        return Err(unsupported("the body must not be compressed".to_owned()));
    }

    let content_type = headers.get(header::CONTENT_TYPE).and_then(|value| value.to_str().ok()).unwrap_or_default();
    match content_type.split(';').next().unwrap_or_default().trim().to_ascii_lowercase().as_str() {
        JSON_TYPE => Ok(Format::Json),
        BINARY_TYPE => Ok(Format::Base64),
        _ => Err(unsupported(format!(
            "Content-Type must be {JSON_TYPE} or {BINARY_TYPE}; to store the body itself as one record, POST it to \
             /topics/TOPIC/record"
        ))),
    }
}

/// Returns the array of records. Other fields are ignored, because some clients always send those for schemas.
fn record_list(body: &str) -> Result<&str, &'static str> {
    const EXPECTED: &str = r#"expected a body like {"records": [{"key": ..., "value": ...}]}"#;
    if !body.starts_with('{') {
        return Err(EXPECTED);
    }

    let fields = Vec::from_iter(fields(body).take(FIELD_COUNT_MAX + 1));
    if fields.len() > FIELD_COUNT_MAX {
        return Err(EXPECTED);
    }

    let mut lists = fields.into_iter().filter(|(name, _)| name == "records");
    match (lists.next(), lists.next()) {
        (Some((_, list)), None) if list.starts_with('[') => Ok(list),
        _ => Err(EXPECTED),
    }
}

/// Parses one record. An unknown or repeated field is an error, because ignoring it would silently drop its data.
fn record(text: &str, format: Format) -> Result<NewRecord, String> {
    if !text.starts_with('{') {
        return Err(r#"is not an object like {"key": ..., "value": ...}"#.to_owned());
    }

    let [mut key, mut value, mut partition] = [None; 3];
    for (name, text) in fields(text) {
        let slot = match name.as_str() {
            "key" => &mut key,
            "value" => &mut value,
            "partition" => &mut partition,
            _ => return Err(format!("has the field `{name:.40}`, but only key, value and partition are supported")),
        };
        if slot.replace(text).is_some() {
            return Err(format!("has the field `{name}` twice"));
        }
    }

    let partition: Option<u32> = serde_json::from_str(partition.unwrap_or("null"))
        .map_err(|_| "has a partition that is not a whole number of at least 0")?;
    Ok(NewRecord {
        partition: partition.map(PartitionIndex),
        key: payload("key", key, format)?,
        value: payload("value", value, format)?,
        headers: Vec::new(),
    })
}

/// Returns a copy of a key or a value, so that a small record doesn't keep a large body in memory.
fn payload(name: &str, text: Option<&str>, format: Format) -> Result<Option<Bytes>, String> {
    let Some(text) = text.filter(|text| *text != "null") else { return Ok(None) };
    let bytes = match format {
        Format::Json => text.as_bytes().to_vec(),
        Format::Base64 => {
            let encoded = serde_json::from_str::<String>(text).ok();
            let decoded = encoded.and_then(|encoded| STANDARD.decode(encoded).ok());
            decoded.ok_or_else(|| format!("has a {name} that is not a string in base64"))?
        }
    };
    Ok(Some(bytes.into()))
}

/// Returns the names of a valid JSON object, each with the text of its value.
fn fields(object: &str) -> impl Iterator<Item = (String, &str)> {
    let mut parts = parts(object);
    std::iter::from_fn(move || {
        let name = parts.next()?;
        // A name with half of a surrogate pair is valid JSON, but not a valid string.
        Some((serde_json::from_str(name).unwrap_or_else(|_| name.to_owned()), parts.next()?))
    })
}

/// Returns the text of each element of a valid JSON array, or of each name and each value of an object in turn.
fn parts(container: &str) -> impl Iterator<Item = &str> {
    let mut rest = container.get(1..).unwrap_or_default();
    std::iter::from_fn(move || {
        rest = rest.trim_start_matches([' ', '\t', '\r', '\n', ',', ':']);
        if rest.starts_with([']', '}']) {
            return None;
        }

        let mut values = serde_json::Deserializer::from_str(rest).into_iter::<IgnoredAny>();
        values.next()?.ok()?;
        let part;
        (part, rest) = rest.split_at_checked(values.byte_offset())?;
        Some(part)
    })
}

fn invalid(why: impl Into<String>) -> HttpError {
    HttpError::of(StatusCode::UNPROCESSABLE_ENTITY, "no record was stored", why)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(content_type: &str, body: impl Into<Bytes>) -> Result<Vec<NewRecord>, HttpError> {
        parse(&HeaderMap::from_iter([(header::CONTENT_TYPE, content_type.parse().unwrap())]), body.into())
    }

    #[test]
    fn json_values_keep_the_text_that_was_sent() {
        let deep = "[".repeat(100_000) + &"]".repeat(100_000);
        let values = ["12345678901234567890123", "1e999", "true", r#""a\"],\u00e9""#, r#"{ "b" : [1, {}] }"#, &deep];
        let records = values.map(|value| format!("{{ \"value\" :\n{value} }}")).join(" , ");
        let records = parsed(JSON_TYPE, format!(r#" {{"other": [1], "r\u0065cords": [{records}]}} "#)).unwrap();
        assert_eq!(
            Vec::from_iter(records.iter().map(|record| record.value.as_deref().unwrap())),
            values.map(str::as_bytes)
        );
    }

    #[test]
    fn binary_records_are_decoded_and_null_stays_null() {
        let records = parsed(BINARY_TYPE, r#"{"records":[{"key":"\/\/8=","value":null,"partition":3}]}"#).unwrap();
        let key = Some(Bytes::from_static(&[255, 255]));
        assert_eq!(records, [NewRecord { partition: Some(PartitionIndex(3)), key, ..NewRecord::default() }]);
    }

    #[test]
    fn a_damaged_body_is_rejected_or_keeps_all_of_its_records() {
        let body = br#"{"records":[{"key":1,"value":{"a":[null]}},{"value":"b","partition":10}]}"#;
        for index in 0..body.len() {
            assert!(parsed(JSON_TYPE, body[..index].to_vec()).is_err());
            for byte in 0..=u8::MAX {
                let mut damaged = body.to_vec();
                damaged[index] = byte;
                assert_eq!(parsed(JSON_TYPE, damaged).map_or(2, |records| records.len()), 2, "{byte} at {index}");
            }
        }
    }
}
