//! The query of a request for records: their range, a search and a filter, their number, and the shown bytes of each.
//! Refuses unknown parameters and values instead of ignoring them.

use axum::extract::FromRequestParts;
use axum::http::StatusCode;
use axum::http::request::Parts;
use ouzel_broker::admin::ReadStart;
use ouzel_protocol::{IsolationLevel, Offset, OffsetSpec};
use percent_encoding::percent_decode_str;
use serde_json::json;

use super::super::openapi::{Documented, Operation};
use super::super::responses::HttpError;
use super::filter::Filter;
use super::search::Search;
use crate::limits::{
    ADMIN_RECORD_BYTES_DEFAULT, ADMIN_RECORD_BYTES_MAX, ADMIN_RECORD_COUNT_DEFAULT, ADMIN_RECORD_COUNT_MAX,
};

const FILTER_EXAMPLE: &str = "customer.city = Osaka and total > 100";

/// A parsed query.
#[derive(Debug)]
pub(crate) struct Query {
    pub(super) from: ReadStart,
    pub(super) limit: usize,
    /// The limit for the shown bytes of one record: key, headers and value together.
    pub(super) record_bytes: usize,
    pub(super) isolation: IsolationLevel,
    /// Whether keys and values are decoded with their schemas.
    pub(super) decodes: bool,
    pub(super) selection: Selection,
}

/// The conditions for the records of a response.
#[derive(Debug, Default)]
pub(super) struct Selection {
    /// The offset before which the scan ends.
    pub(super) end: Option<Offset>,
    /// The first and the last timestamp, in milliseconds since 1970.
    since: Option<i64>,
    until: Option<i64>,
    /// The text that the key, the value or a header must contain.
    pub(super) search: Option<Search>,
    /// The conditions on the fields of the value.
    pub(super) filter: Option<Filter>,
}

impl Selection {
    /// Returns whether a timestamp is in the range.
    pub(super) fn covers(&self, timestamp: i64) -> bool {
        self.since.is_none_or(|since| since <= timestamp) && self.until.is_none_or(|until| timestamp <= until)
    }

    /// Sets a condition. Returns false if `key` names none.
    fn set(&mut self, key: &str, value: &str) -> Result<bool, HttpError> {
        let number = || number(key, value, 0, i64::MAX as u64);
        match key {
            "end" => self.end = Some(Offset(number()?)),
            "since" => self.since = Some(number()?.cast_signed()),
            "until" => self.until = Some(number()?.cast_signed()),
            "search" => self.search = (!value.is_empty()).then(|| Search::new(&form_decoded(value))),
            "filter" => self.filter = filter(&form_decoded(value))?,
            _ => return Ok(false),
        }
        Ok(true)
    }
}

impl<S: Sync> FromRequestParts<S> for Query {
    type Rejection = HttpError;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, HttpError> {
        Self::parse(parts.uri.query().unwrap_or_default())
    }
}

impl Documented for Query {
    fn document(operation: &mut Operation<'_>) {
        for name in ["offset", "timestamp", "limit", "record_bytes", "end", "since", "until"] {
            operation.parameter("query", name, &json!({ "type": "integer" }));
        }
        operation.parameter("query", "from", &json!({ "enum": ["earliest", "latest"] }));
        operation.parameter("query", "isolation", &json!({ "enum": ["read_committed", "read_uncommitted"] }));
        operation.parameter("query", "decode", &json!({ "type": "boolean" }));
        operation.parameter("query", "search", &json!({ "type": "string" }));
        operation.parameter("query", "filter", &json!({ "type": "string", "examples": [FILTER_EXAMPLE] }));
    }
}

impl Query {
    /// Parses `from=earliest`, `from=latest`, `offset=N` or `timestamp=MS`, `limit=N`, `record_bytes=N`,
    /// `isolation=LEVEL`, `decode=false` and the parameters of a [`Selection`].
    pub(super) fn parse(text: &str) -> Result<Self, HttpError> {
        let mut from = None;
        let mut limit = ADMIN_RECORD_COUNT_DEFAULT;
        let mut record_bytes = ADMIN_RECORD_BYTES_DEFAULT;
        let mut latest = false;
        let mut isolation = IsolationLevel::ReadCommitted;
        let mut decodes = true;
        let mut selection = Selection::default();
        for pair in text.split('&').filter(|pair| !pair.is_empty()) {
            let (key, value) = pair.split_once('=').unwrap_or((pair, ""));
            if selection.set(key, value)? {
                continue;
            }
            let begin = match (key, value) {
                ("from", "earliest") => ReadStart::At(OffsetSpec::Earliest),
                ("from", "latest") => {
                    latest = true;
                    ReadStart::At(OffsetSpec::Latest)
                }
                ("offset", value) => ReadStart::Offset(Offset(number(key, value, 0, Offset::MAX.0)?)),
                ("timestamp", value) => {
                    let ms = number(key, value, 0, i64::MAX as u64)?;
                    ReadStart::At(OffsetSpec::Timestamp(i64::try_from(ms).unwrap_or(i64::MAX)))
                }
                ("limit", value) => {
                    limit = size(key, value, ADMIN_RECORD_COUNT_MAX)?;
                    continue;
                }
                ("record_bytes", value) => {
                    record_bytes = size(key, value, ADMIN_RECORD_BYTES_MAX)?;
                    continue;
                }
                ("isolation", value) => {
                    let why = "expected read_committed or read_uncommitted";
                    isolation = value.parse().map_err(|_| illegal(format!("{key}={value} is invalid"), why))?;
                    continue;
                }
                ("decode", value) => {
                    let why = "expected true or false";
                    decodes = value.parse().map_err(|_| illegal(format!("{key}={value} is invalid"), why))?;
                    continue;
                }
                _ => {
                    return Err(illegal(
                        format!("{key}={value} is invalid"),
                        "valid parameters are from=earliest, from=latest, offset, timestamp, end, since, until, \
                         search, filter, isolation, decode, limit and record_bytes",
                    ));
                }
            };
            if from.replace(begin).is_some() {
                return Err(illegal("the query has two start positions", "use only one of from, offset and timestamp"));
            }
        }
        let from =
            if latest { ReadStart::Last(limit as u64) } else { from.unwrap_or(ReadStart::At(OffsetSpec::Earliest)) };
        Ok(Self { from, limit, record_bytes, isolation, decodes, selection })
    }
}

fn form_decoded(value: &str) -> String {
    percent_decode_str(&value.replace('+', " ")).decode_utf8_lossy().into_owned()
}

/// Parses a filter. An empty one selects all records, as an empty search does.
fn filter(text: &str) -> Result<Option<Filter>, HttpError> {
    if text.trim().is_empty() {
        return Ok(None);
    }
    let invalid = |why| illegal("the filter is invalid", format!("{why}; a filter looks like `{FILTER_EXAMPLE}`"));
    Filter::parse(text).map(Some).map_err(invalid)
}

fn illegal(what: impl Into<String>, why: impl Into<String>) -> HttpError {
    HttpError::of(StatusCode::BAD_REQUEST, what, why)
}

fn number(key: &str, text: &str, min: u64, max: u64) -> Result<u64, HttpError> {
    let number = text.parse().ok().filter(|number| (min..=max).contains(number));
    number.ok_or_else(|| illegal(format!("{key}={text} is invalid"), format!("expected a number from {min} to {max}")))
}

fn size(key: &str, text: &str, max: usize) -> Result<usize, HttpError> {
    Ok(usize::try_from(number(key, text, 1, max as u64)?).unwrap_or(max))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_parameters_and_illegal_values_are_refused() {
        for text in [
            "form=latest",
            "from=",
            "offset=-1",
            "limit=0",
            "limit=501",
            "offset=1&from=latest",
            "limit",
            "a&b",
            "isolation=all",
            "decode=no",
            "filter=total",
        ] {
            assert!(Query::parse(text).is_err(), "{text}");
        }
        for text in ["", "&", "from=latest&limit=500", "timestamp=1764000000000", "offset=9223372036854775807"] {
            assert!(Query::parse(text).is_ok(), "{text}");
        }
    }

    #[test]
    fn latest_reads_the_last_records_in_any_order_of_the_parameters() {
        for text in ["from=latest&limit=7", "limit=7&from=latest"] {
            let query = Query::parse(text).expect("legal");
            assert!(matches!(query.from, ReadStart::Last(7)), "{text}");
        }
    }
}
