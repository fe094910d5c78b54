//! The headers of requests and responses. Owns their layout, and which version of a header belongs to which API and
//! version. Never reads a body. Any core.
//!
//! | Request header | Bytes |
//! |---|---|
//! | api key | 2 |
//! | api version | 2 |
//! | correlation id | 4 |
//! | client id | 2 of length (-1 for null) and UTF-8, in every version |
//! | tagged fields | with flexible versions only |
//!
//! The header of a response is the correlation id, and tagged fields with flexible versions of every API except
//! ApiVersions.

use super::api::ApiKey;
use super::field::Field;
use super::limits::{FEW_ELEMENTS_MAX, HEADER_ROW_COUNT_MAX};
use super::reader::{DecodeError, Reader, Shape};
use super::writer::{EncodeError, Writer};

/// The header of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RequestHeader<'a> {
    /// API of the request.
    pub api: ApiKey,
    /// Version of the request. The codec has it.
    pub version: i16,
    /// Number that the response repeats.
    pub correlation_id: i32,
    /// Client id, as the client chose it.
    pub client_id: Option<&'a str>,
}

/// Reason why a request cannot be read. The client is at fault.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants and their fields")]
pub enum HeaderError {
    /// The codec has no API with this key. The connection is closed, as in Kafka.
    #[error("unknown api key {key} (version {version}, correlation {correlation_id})")]
    UnknownApi { key: i16, version: i16, correlation_id: i32 },
    /// The API has no such version. An ApiVersions request gets a response in version 0 with error 35
    /// ([`unsupported_version`](super::ApiVersionsResponse::unsupported_version)). Any other request closes the
    /// connection, since the format of its response is not known.
    #[error("{api:?} version {version} is not supported (correlation {correlation_id})")]
    UnknownVersion { api: ApiKey, version: i16, correlation_id: i32 },
    /// The header is cut or malformed.
    #[error(transparent)]
    Malformed(#[from] DecodeError),
}

impl<'a> RequestHeader<'a> {
    /// Reads the header of a frame (without its length) and returns it with the body that follows. Accepts every
    /// version that the codec has, whether or not it is [offered](ApiKey::is_offered).
    ///
    /// # Errors
    /// The client is at fault. Each [`HeaderError`] says how to react.
    pub fn decode(frame: &'a [u8]) -> Result<(RequestHeader<'a>, &'a [u8]), HeaderError> {
        let mut reader = reader("request header", frame);
        let key = i16::read(&mut reader, "api_key")?;
        let version = i16::read(&mut reader, "api_version")?;
        let correlation_id = i32::read(&mut reader, "correlation_id")?;
        let Some(api) = ApiKey::from_wire(key) else {
            return Err(HeaderError::UnknownApi { key, version, correlation_id });
        };
        if !api.api().versions.contains(&version) {
            return Err(HeaderError::UnknownVersion { api, version, correlation_id });
        }
        let client_id = reader.string("client_id", false)?;
        if api.is_flexible(version) {
            reader.tags(&mut |_, _| Ok(false))?;
        }
        Ok((RequestHeader { api, version, correlation_id, client_id }, reader.rest()))
    }

    /// Appends the header.
    ///
    /// # Errors
    /// The client id is longer than its length field allows; the caller is at fault.
    pub fn encode(&self, out: &mut Vec<u8>) -> Result<(), EncodeError> {
        let mut writer = writer("request header", out);
        self.api.to_wire().write(&mut writer, "api_key")?;
        self.version.write(&mut writer, "api_version")?;
        self.correlation_id.write(&mut writer, "correlation_id")?;
        writer.string("client_id", self.client_id, false)?;
        if self.api.is_flexible(self.version) {
            writer.uvarint(0);
        }
        Ok(())
    }
}

/// Reads the header of a response to a request of this API and version (without the frame's length). Returns the
/// correlation id and the body that follows.
///
/// # Errors
/// The broker sent a malformed header.
pub fn decode_response_header(api: ApiKey, version: i16, frame: &[u8]) -> Result<(i32, &[u8]), DecodeError> {
    let mut reader = reader("response header", frame);
    let correlation_id = i32::read(&mut reader, "correlation_id")?;
    if api.has_flexible_response_header(version) {
        reader.tags(&mut |_, _| Ok(false))?;
    }
    Ok((correlation_id, reader.rest()))
}

/// Appends the header of a response to a request of this API and version.
pub fn encode_response_header(api: ApiKey, version: i16, correlation_id: i32, out: &mut Vec<u8>) {
    let mut writer = writer("response header", out);
    writer.raw(&correlation_id.to_be_bytes());
    if api.has_flexible_response_header(version) {
        writer.uvarint(0);
    }
}

const HEADER: Shape = Shape { version: 0, flexible: false };

fn reader<'a>(message: &'static str, frame: &'a [u8]) -> Reader<'a> {
    Reader::new(message, frame, HEADER, FEW_ELEMENTS_MAX).with_rows_max(HEADER_ROW_COUNT_MAX)
}

fn writer<'o>(message: &'static str, out: &'o mut Vec<u8>) -> Writer<'o> {
    Writer::new(message, out, HEADER, None)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn header(api: ApiKey, version: i16) -> RequestHeader<'static> {
        RequestHeader { api, version, correlation_id: 7, client_id: Some("kc") }
    }

    #[test]
    fn headers_have_their_golden_bytes() {
        for (header, golden) in [
            (header(ApiKey::Produce, 8), &[0, 0, 0, 8, 0, 0, 0, 7, 0, 2, b'k', b'c'][..]),
            (header(ApiKey::Produce, 9), &[0, 0, 0, 9, 0, 0, 0, 7, 0, 2, b'k', b'c', 0]),
            (header(ApiKey::ApiVersions, 3), &[0, 18, 0, 3, 0, 0, 0, 7, 0, 2, b'k', b'c', 0]),
            (RequestHeader { client_id: None, ..header(ApiKey::Metadata, 0) }, &[0, 3, 0, 0, 0, 0, 0, 7, 0xff, 0xff]),
        ] {
            let mut out = Vec::new();
            header.encode(&mut out).unwrap();
            assert_eq!(out, golden);
            out.extend_from_slice(b"body");
            assert_eq!(RequestHeader::decode(&out), Ok((header, &b"body"[..])));
            for cut in 0..golden.len() {
                assert!(matches!(RequestHeader::decode(&golden[..cut]), Err(HeaderError::Malformed(_))));
            }
        }
    }

    #[test]
    fn errors_for_unknown_keys_and_versions_keep_the_correlation_id() {
        let frame = [0, 18, 0, 6, 0, 0, 0, 9, 0x80];
        let error = HeaderError::UnknownVersion { api: ApiKey::ApiVersions, version: 6, correlation_id: 9 };
        assert_eq!(RequestHeader::decode(&frame), Err(error));
        let frame = [0x7f, 0, 0, 1, 0, 0, 0, 9];
        let error = HeaderError::UnknownApi { key: 0x7f00, version: 1, correlation_id: 9 };
        assert_eq!(RequestHeader::decode(&frame), Err(error));
    }

    #[test]
    fn tagged_fields_of_a_header_are_skipped() {
        let mut frame = Vec::new();
        header(ApiKey::Produce, 9).encode(&mut frame).unwrap();
        frame.pop();
        frame.extend_from_slice(&[1, 0, 3, 1, 2, 3, 42]);
        assert_eq!(RequestHeader::decode(&frame), Ok((header(ApiKey::Produce, 9), &[42][..])));
    }

    #[test]
    fn the_response_header_of_api_versions_is_never_flexible() {
        for (api, version, golden) in [
            (ApiKey::ApiVersions, 4, &[0, 0, 0, 7][..]),
            (ApiKey::Produce, 8, &[0, 0, 0, 7]),
            (ApiKey::Produce, 9, &[0, 0, 0, 7, 0]),
        ] {
            let mut out = Vec::new();
            encode_response_header(api, version, 7, &mut out);
            assert_eq!(out, golden);
            assert_eq!(decode_response_header(api, version, &out), Ok((7, &[][..])));
        }
    }
}
