//! Gives `tools/fuzz` access to the parsers of the produce calls, without a broker or a connection.

use axum::http::{HeaderMap, HeaderName, HeaderValue};
use bytes::Bytes;

use super::{records, webhook};
use crate::producer::NewRecord;

/// A record from a request.
#[derive(Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names say it")]
pub struct ParsedRecord {
    pub partition: Option<u32>,
    pub key: Option<Bytes>,
    pub value: Option<Bytes>,
    pub headers: Vec<(Bytes, Bytes)>,
}

/// Returns the records of REST Proxy's produce call, or `None` if it is rejected.
#[must_use]
pub fn records(headers: &[(&'static str, &'static str)], body: &[u8]) -> Option<Vec<ParsedRecord>> {
    let records = records::parse(&header_map(headers), Bytes::copy_from_slice(body)).ok()?;
    Some(records.into_iter().map(parsed).collect())
}

/// Returns the record of a plain POST, or `None` if it is rejected.
#[must_use]
pub fn webhook(query: &str, headers: &[(&'static str, &'static str)], body: &[u8]) -> Option<ParsedRecord> {
    webhook::record(query, &header_map(headers), Bytes::copy_from_slice(body)).ok().map(parsed)
}

fn header_map(headers: &[(&'static str, &'static str)]) -> HeaderMap {
    headers.iter().map(|&(name, value)| (HeaderName::from_static(name), HeaderValue::from_static(value))).collect()
}

fn parsed(NewRecord { partition, key, value, headers }: NewRecord) -> ParsedRecord {
    ParsedRecord { partition: partition.map(|index| index.0), key, value, headers }
}
