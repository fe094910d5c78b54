//! Turns a plain POST into one record. The body becomes the value, and the query can set the rest.

use axum::http::{HeaderMap, HeaderName, StatusCode, header};
use bytes::Bytes;
use ouzel_protocol::PartitionIndex;
use percent_encoding::percent_decode_str;

use crate::producer::NewRecord;
use crate::responses::HttpError;

const PARAMETERS: [&str; 3] = ["key", "partition", "header"];
/// The headers that every record gets, because a consumer needs them to read the value.
const KEPT_HEADERS: [HeaderName; 2] = [header::CONTENT_TYPE, header::CONTENT_ENCODING];
/// The headers that carry credentials, which every consumer of the topic could then use.
const SECRET_HEADERS: [HeaderName; 3] = [header::AUTHORIZATION, header::PROXY_AUTHORIZATION, header::COOKIE];

/// Returns the record for a request. Unknown parameters are ignored, because some senders add their own to the URL.
pub(super) fn record(query: &str, headers: &HeaderMap, body: Bytes) -> Result<NewRecord, HttpError> {
    let mut record = NewRecord { value: Some(body), ..NewRecord::default() };
    let mut kept = Vec::from(KEPT_HEADERS);
    for (name, value) in query.split('&').filter_map(|parameter| parameter.split_once('=')) {
        let value = Vec::from_iter(percent_decode_str(&value.replace('+', " ")));
        match name {
            "key" => record.key = Some(Bytes::from(value)),
            "partition" => {
                let index = str::from_utf8(&value).ok().and_then(|text| text.parse().ok());
                record.partition = Some(PartitionIndex(index.ok_or_else(|| invalid("`partition` must be a number"))?));
            }
            "header" => {
                let name = header_name(&value)?;
                if headers.contains_key(&name) && !kept.contains(&name) {
                    kept.push(name);
                }
            }
            _ if PARAMETERS.iter().any(|known| name.trim_end_matches('s').eq_ignore_ascii_case(known)) => {
                return Err(invalid(format!(
                    "`{name}` looks like a typo; the parameters are {}",
                    PARAMETERS.join(", ")
                )));
            }
            _ => {}
        }
    }

    for name in kept {
        let copies = headers.get_all(&name).iter().map(|value| Bytes::copy_from_slice(value.as_bytes()));
        record.headers.extend(copies.map(|value| (Bytes::copy_from_slice(name.as_ref()), value)));
    }
    Ok(record)
}

fn header_name(text: &[u8]) -> Result<HeaderName, HttpError> {
    match HeaderName::from_bytes(text) {
        Ok(name) if SECRET_HEADERS.contains(&name) => {
            Err(invalid(format!("the header {name} holds credentials, so it is never stored")))
        }
        Ok(name) => Ok(name),
        Err(_) => Err(invalid("`header` must name one request header; repeat it for several")),
    }
}

fn invalid(why: impl Into<String>) -> HttpError {
    HttpError::of(StatusCode::BAD_REQUEST, "no record was stored", why)
}
