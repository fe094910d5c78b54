//! The HTTP headers with which a job is posted. Any producer can choose a job's key and headers, so those are encoded,
//! are limited in size, and never choose the name of an HTTP header.

use std::fs::File;
use std::io::Read;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use ouzel_client::Job;
use percent_encoding::{AsciiSet, CONTROLS, percent_encode};
use reqwest::header::{
    CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue, TRANSFER_ENCODING,
};

use crate::record_json::headers_as_short_json;

/// The longest encoded key or list of headers that is sent. Many servers refuse more than 8 KiB of headers in total.
const VALUE_BYTES_MAX: usize = 2 * 1024;
const RECORD_HEADER_BYTES_MAX: usize = 256;
const FILE_BYTES_MAX: usize = 64 * 1024;
/// The ASCII characters that are percent-encoded. They include `+`, because some decoders turn it into a space.
const ENCODED: &AsciiSet = &CONTROLS.add(b' ').add(b'%').add(b'+');
const IDEMPOTENCY_KEY: HeaderName = HeaderName::from_static("idempotency-key");

/// Returns the headers that describe a job.
pub(super) fn headers_of_job(queue: &str, job: &Job) -> HeaderMap {
    let record_headers = headers_as_short_json(job, VALUE_BYTES_MAX);
    // The timestamp tells two jobs apart if an offset is reused, as it is when the topic is deleted and recreated.
    let identity = format!("{queue}/{}/{}/{}/{}", job.topic, job.partition, job.offset, job.timestamp);

    let texts = [
        (IDEMPOTENCY_KEY, Some(identity.as_bytes())),
        (HeaderName::from_static("ouzel-queue"), Some(queue.as_bytes())),
        (HeaderName::from_static("ouzel-topic"), Some(job.topic.as_bytes())),
        (HeaderName::from_static("ouzel-key"), job.key.as_deref()),
        (HeaderName::from_static("ouzel-headers"), record_headers.as_deref()),
    ];
    let mut headers: HeaderMap = texts.into_iter().filter_map(|(name, text)| Some((name, encoded(text?)?))).collect();
    headers.insert("ouzel-partition", job.partition.0.into());
    headers.insert("ouzel-offset", job.offset.0.into());
    headers.insert("ouzel-attempt", job.delivery_count().into());
    headers.insert("ouzel-timestamp", job.timestamp.into());
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/octet-stream"));
    for name in [CONTENT_TYPE, CONTENT_ENCODING] {
        if let Some(value) = record_header(job, &name) {
            headers.insert(name, value);
        }
    }
    // Without this, an empty job would have no length at all, which some servers refuse in a POST.
    headers.insert(CONTENT_LENGTH, job.value.as_ref().map_or(0, |value| value.len()).into());
    headers
}

/// Reads a file with a `Name: value` on each line. No error quotes the file, because it usually holds a secret.
pub(super) fn read_header_file(path: &Path) -> Result<HeaderMap> {
    let mut text = String::new();
    File::open(path)
        .and_then(|file| file.take(FILE_BYTES_MAX as u64 + 1).read_to_string(&mut text))
        .with_context(|| format!("cannot read the header file {}", path.display()))?;
    ensure!(text.len() <= FILE_BYTES_MAX, "the header file {} is over {} KiB", path.display(), FILE_BYTES_MAX / 1024);

    let mut headers = HeaderMap::new();
    for (index, line) in text.lines().map(str::trim).enumerate() {
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let place = format!("line {} of {}", index + 1, path.display());
        let (name, value) = parse_header(line).with_context(|| format!("{place} must look like `Name: value`"))?;
        let is_ours =
            name.as_str().starts_with("ouzel-") || [IDEMPOTENCY_KEY, CONTENT_LENGTH, TRANSFER_ENCODING].contains(&name);
        ensure!(!is_ours, "{place} sets {name}, which is up to the worker; remove that line");
        headers.append(name, value);
    }
    Ok(headers)
}

/// Returns any bytes as the value of a header, unless that would be too long.
fn encoded(bytes: &[u8]) -> Option<HeaderValue> {
    if bytes.len() > VALUE_BYTES_MAX {
        return None;
    }
    let text = percent_encode(bytes, ENCODED).to_string();
    (text.len() <= VALUE_BYTES_MAX).then(|| text.try_into().expect("percent-encoded text is visible ASCII"))
}

/// Returns one of the record's own headers, if it is short and printable.
fn record_header(job: &Job, name: &HeaderName) -> Option<HeaderValue> {
    let bytes = job.header(name.as_str())?;
    if bytes.is_empty() || bytes.len() > RECORD_HEADER_BYTES_MAX || !bytes.is_ascii() {
        return None;
    }
    HeaderValue::from_bytes(bytes).ok()
}

fn parse_header(line: &str) -> Option<(HeaderName, HeaderValue)> {
    let (name, value) = line.split_once(':')?;
    let mut value = HeaderValue::from_str(value.trim()).ok()?;
    value.set_sensitive(true);
    Some((name.parse().ok()?, value))
}
