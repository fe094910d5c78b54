//! The frame: a fixed header of 24 bytes before every request and every response. Owns its layout and its limits; never
//! reads a socket and never reads the body. Any core.

use zerocopy::little_endian::{U16, U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use super::error_response::ErrorResponse;
use crate::error_code::ErrorCode;
use crate::ids::CorrelationId;

/// Bytes of the header, its length field included.
pub const FRAME_HEADER_BYTES: usize = 24;
/// Largest frame, header included. A larger length is refused before memory is allocated.
pub const FRAME_BYTES_MAX: usize = 128 * 1024 * 1024;
const _: () = assert!(FRAME_BYTES_MAX <= u32::MAX as usize);
/// The only version of the protocol so far.
pub const PROTOCOL_VERSION: u16 = 1;
/// Flag bit 0: the frame is a response.
pub const FLAG_RESPONSE: u16 = 1;

/// Bytes of the length field, which does not count itself.
const LENGTH_BYTES: usize = 4;
const FLAGS_KNOWN: u16 = FLAG_RESPONSE;

const _: () = assert!(size_of::<WireHeader>() == FRAME_HEADER_BYTES);
const _: () = assert!(std::mem::offset_of!(WireHeader, correlation_id) == 16);

/// The API of a request. The numbers are those on the wire and are never reused: those that are missing here belonged
/// to APIs that [`Control`](Api::Control) has replaced.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, strum::FromRepr, strum::IntoStaticStr, strum::VariantArray)]
#[strum(serialize_all = "kebab-case")]
#[repr(u16)]
pub enum Api {
    /// First request of every connection.
    Hello = 1,
    /// Returns nodes, topics, partitions and their leaders.
    Metadata = 2,
    /// Appends batches to partitions.
    Produce = 3,
    /// Reads batches of partitions.
    Fetch = 4,
    /// Returns the configuration and the partitions of one topic.
    DescribeTopic = 9,
    /// Carries one of Kafka's requests, about topics, groups or offsets.
    Control = 21,
    /// Returns the health of the cluster, of its nodes and of its topics.
    Health = 22,
    /// Finds or deletes the groups and transactional ids of one holder.
    Purge = 23,
    /// Appends batches at their own offsets, to restore or mirror a topic.
    Import = 24,
    /// Creates a topic that stays hidden while it is being restored.
    BeginRestore = 25,
    /// Sets a group's positions in such a topic.
    RestoreGroup = 26,
    /// Makes such a topic visible.
    FinishRestore = 27,
    /// Returns the state and the latest report of each mirror.
    DescribeMirrors = 28,
    /// Creates, adopts or promotes mirrors, or stores their reports.
    AlterMirrors = 29,
    /// Copies a group's positions in mirrors.
    MirrorGroup = 30,
    /// Carries imports for several partitions.
    ImportMany = 31,
}

impl Api {
    /// Every API, by number.
    pub const ALL: &'static [Api] = <Api as strum::VariantArray>::VARIANTS;

    /// Returns the name for people, in counters and messages.
    #[must_use]
    pub fn name(self) -> &'static str {
        self.into()
    }
}

/// Reason why bytes are not a frame header. The peer is at fault. Its stream has no known frame boundary any more, so
/// the connection is closed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants and their fields")]
pub enum FrameError {
    /// There are fewer bytes than a header has. Read more.
    #[error("a frame header takes {FRAME_HEADER_BYTES} bytes, got {got}")]
    Truncated { got: usize },
    /// The length does not cover the header, or exceeds [`FRAME_BYTES_MAX`].
    #[error("frame length out of bounds: expected {min}..={max}, got {got}")]
    Length { min: usize, max: usize, got: u64 },
    #[error("unknown api {got}")]
    Api { got: u16 },
    /// A flag bit is not known, or reserved bytes are not zero.
    #[error("unknown {what}: {got:#x}")]
    Reserved { what: &'static str, got: u32 },
}

/// The header on the wire, little-endian. The length comes first because it splits the stream into frames. The
/// correlation id comes last because only it needs eight bytes.
///
/// | At | Bytes | Field |
/// |---|---|---|
/// | 0 | 4 | `length`: bytes after this field, 20 at least |
/// | 4 | 2 | `api` |
/// | 6 | 2 | `version` of the protocol |
/// | 8 | 2 | `flags`: bit 0 = response, others 0 |
/// | 10 | 2 | `error`: 0 in requests |
/// | 12 | 4 | `reserved`: 0 |
/// | 16 | 8 | `correlation_id` |
#[derive(FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
struct WireHeader {
    length: U32,
    api: U16,
    version: U16,
    flags: U16,
    error: U16,
    reserved: U32,
    correlation_id: U64,
}

/// A checked frame header: its length is within the limits and its API is known.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FrameHeader {
    /// Bytes after the length field.
    pub length: u32,
    /// API of the request or response.
    pub api: Api,
    /// Version of the protocol. It is not checked here, since Hello negotiates it.
    pub version: u16,
    /// Flag bits, see [`FLAG_RESPONSE`].
    pub flags: u16,
    /// Reason why the whole request was refused; `None` in requests.
    pub error: ErrorCode,
    /// Number that pairs a response with its request.
    pub correlation: CorrelationId,
}

impl FrameHeader {
    /// Reads the header from the first [`FRAME_HEADER_BYTES`] of `bytes` and ignores the bytes after them.
    ///
    /// # Errors
    /// [`FrameError::Truncated`] asks for more bytes. Every other error means that the peer does not speak this
    /// protocol.
    pub fn parse(bytes: &[u8]) -> Result<FrameHeader, FrameError> {
        let Ok((wire, _)) = WireHeader::ref_from_prefix(bytes) else {
            return Err(FrameError::Truncated { got: bytes.len() });
        };
        const MIN: usize = FRAME_HEADER_BYTES - LENGTH_BYTES;
        const MAX: usize = FRAME_BYTES_MAX - LENGTH_BYTES;
        let length = wire.length.get();
        if !(MIN..=MAX).contains(&usize::try_from(length).unwrap_or(usize::MAX)) {
            return Err(FrameError::Length { min: MIN, max: MAX, got: u64::from(length) });
        }
        let Some(api) = Api::from_repr(wire.api.get()) else {
            return Err(FrameError::Api { got: wire.api.get() });
        };
        let flags = wire.flags.get();
        if flags & !FLAGS_KNOWN != 0 {
            return Err(FrameError::Reserved { what: "flags", got: u32::from(flags) });
        }
        if wire.reserved.get() != 0 {
            return Err(FrameError::Reserved { what: "reserved bytes", got: wire.reserved.get() });
        }
        Ok(FrameHeader {
            length,
            api,
            version: wire.version.get(),
            flags,
            error: ErrorCode::from_wire(wire.error.get()),
            correlation: CorrelationId(wire.correlation_id.get()),
        })
    }

    /// Returns whether a stream that begins with these bytes begins with a Hello, or `None` if more bytes must decide.
    /// In a Kafka request, the bytes of a Hello would name API 256, which does not exist.
    #[must_use]
    pub fn is_hello(first: &[u8]) -> Option<bool> {
        // The upper half of a short length, and the API.
        const MARK: [u8; 4] = [0, 0, Api::Hello as u8, 0];
        let (length, rest) = first.split_first_chunk()?;
        let may_be = usize::from(u16::from_le_bytes(*length)) >= FRAME_HEADER_BYTES - LENGTH_BYTES
            && rest.iter().zip(MARK).all(|(byte, expected)| *byte == expected);
        (!may_be || rest.len() >= MARK.len()).then_some(may_be)
    }

    /// Creates a header for a body of `body_bytes`. Panics when the frame would exceed [`FRAME_BYTES_MAX`]: the caller
    /// must limit the body.
    #[must_use]
    pub fn for_body(
        api: Api,
        version: u16,
        flags: u16,
        error: ErrorCode,
        correlation: CorrelationId,
        body_bytes: usize,
    ) -> FrameHeader {
        let frame_bytes = FRAME_HEADER_BYTES + body_bytes;
        assert!(frame_bytes <= FRAME_BYTES_MAX, "a frame of {frame_bytes} bytes exceeds {FRAME_BYTES_MAX}");
        let length = u32::try_from(frame_bytes - LENGTH_BYTES).expect("FRAME_BYTES_MAX fits u32");
        FrameHeader { length, api, version, flags, error, correlation }
    }

    /// Returns the 24 bytes for the wire.
    #[must_use]
    pub fn to_bytes(&self) -> [u8; FRAME_HEADER_BYTES] {
        let wire = WireHeader {
            length: U32::new(self.length),
            api: U16::new(self.api as u16),
            version: U16::new(self.version),
            flags: U16::new(self.flags),
            error: U16::new(self.error.to_wire()),
            reserved: U32::new(0),
            correlation_id: U64::new(self.correlation.0),
        };
        zerocopy::transmute!(wire)
    }

    /// Returns the size of the whole frame in bytes, header included.
    #[must_use]
    pub const fn frame_bytes(&self) -> usize {
        self.length as usize + LENGTH_BYTES
    }

    /// Returns the size of the body in bytes.
    #[must_use]
    pub const fn body_bytes(&self) -> usize {
        self.frame_bytes().saturating_sub(FRAME_HEADER_BYTES)
    }

    /// Returns whether the frame is a response.
    #[must_use]
    pub const fn is_response(&self) -> bool {
        self.flags & FLAG_RESPONSE != 0
    }
}

/// Returns one whole frame, whose body `body` appends. Panics when the frame would exceed [`FRAME_BYTES_MAX`].
#[must_use]
pub fn encode_frame(
    api: Api,
    version: u16,
    flags: u16,
    error: ErrorCode,
    correlation: CorrelationId,
    body: impl FnOnce(&mut Vec<u8>),
) -> Vec<u8> {
    let mut out = Vec::new();
    append_frame(&mut out, api, version, flags, error, correlation, |out| {
        body(out);
        0
    });
    out
}

/// Appends the frame of a response to `out`. `body` appends the body and returns the number of further bytes that the
/// caller sends separately. Panics when the frame would exceed [`FRAME_BYTES_MAX`].
pub fn append_response(
    out: &mut Vec<u8>,
    api: Api,
    correlation: CorrelationId,
    body: impl FnOnce(&mut Vec<u8>) -> usize,
) {
    append_frame(out, api, PROTOCOL_VERSION, FLAG_RESPONSE, ErrorCode::None, correlation, body);
}

/// Appends any frame, as [`append_response`] does for a response.
pub(super) fn append_frame(
    out: &mut Vec<u8>,
    api: Api,
    version: u16,
    flags: u16,
    error: ErrorCode,
    correlation: CorrelationId,
    body: impl FnOnce(&mut Vec<u8>) -> usize,
) {
    let start = out.len();
    out.resize(start + FRAME_HEADER_BYTES, 0);
    let elsewhere = body(out);
    let body_bytes = out.len() - start - FRAME_HEADER_BYTES + elsewhere;
    let header = FrameHeader::for_body(api, version, flags, error, correlation, body_bytes);
    out[start..start + FRAME_HEADER_BYTES].copy_from_slice(&header.to_bytes());
}

/// Returns the frame of a request in the current version of the protocol.
#[must_use]
pub fn request_frame(api: Api, correlation: CorrelationId, body: impl FnOnce(&mut Vec<u8>)) -> Vec<u8> {
    encode_frame(api, PROTOCOL_VERSION, 0, ErrorCode::None, correlation, body)
}

/// Returns the frame of a response to an accepted request.
#[must_use]
pub fn response_frame(api: Api, correlation: CorrelationId, body: impl FnOnce(&mut Vec<u8>)) -> Vec<u8> {
    encode_frame(api, PROTOCOL_VERSION, FLAG_RESPONSE, ErrorCode::None, correlation, body)
}

/// Returns the response that refuses a whole request, with the code in the header and a sentence for people in the
/// body. Panics when `error` is none, since the client would read the frame as a normal response of `api`.
#[must_use]
pub fn error_frame(api: Api, correlation: CorrelationId, error: ErrorCode, message: &str) -> Vec<u8> {
    assert!(!error.is_none(), "a refusal carries an error code");
    let response = ErrorResponse { message: message.to_owned() };
    encode_frame(api, PROTOCOL_VERSION, FLAG_RESPONSE, error, correlation, |out| response.encode(out))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::native::testing::hex;

    fn header() -> FrameHeader {
        FrameHeader::for_body(
            Api::Fetch,
            PROTOCOL_VERSION,
            FLAG_RESPONSE,
            ErrorCode::ShuttingDown,
            CorrelationId(0x0102_0304_0506_0708),
            1000,
        )
    }

    #[test]
    fn the_header_has_its_golden_bytes() {
        assert_eq!(hex(&header().to_bytes()), "fc0300000400010001 00eb03000000000807060504030201".replace(' ', ""));
        assert_eq!(FrameHeader::parse(&header().to_bytes()), Ok(header()));
        assert_eq!((header().frame_bytes(), header().body_bytes()), (1024, 1000));
    }

    #[test]
    fn a_header_cut_at_any_length_asks_for_more() {
        let bytes = header().to_bytes();
        for got in 0..FRAME_HEADER_BYTES {
            assert_eq!(FrameHeader::parse(&bytes[..got]), Err(FrameError::Truncated { got }));
        }
    }

    #[test]
    fn lengths_out_of_bounds_are_refused() {
        for (length, legal) in [(19, false), (20, true), (128 * 1024 * 1024 - 4, true), (128 * 1024 * 1024 - 3, false)]
        {
            let mut bytes = header().to_bytes();
            bytes[..4].copy_from_slice(&u32::to_le_bytes(length));
            assert_eq!(FrameHeader::parse(&bytes).is_ok(), legal, "{length}");
        }
        let mut bytes = header().to_bytes();
        bytes[..4].copy_from_slice(&[0, 0, 0, 0x80]);
        assert!(matches!(FrameHeader::parse(&bytes), Err(FrameError::Length { got: 0x8000_0000, .. })));
    }

    #[test]
    fn unknown_apis_flags_and_reserved_bytes_are_refused() {
        for (at, what) in [(5, "api"), (8, "flags"), (12, "reserved")] {
            let mut bytes = header().to_bytes();
            bytes[at] ^= 0x80;
            assert!(FrameHeader::parse(&bytes).is_err(), "{what}");
        }
    }

    #[test]
    fn flipping_any_bit_of_a_header_never_panics() {
        for bit in 0..FRAME_HEADER_BYTES * 8 {
            let mut bytes = header().to_bytes();
            bytes[bit / 8] ^= 1 << (bit % 8);
            let _ = FrameHeader::parse(&bytes);
        }
    }

    #[test]
    fn every_api_is_read_from_its_number() {
        for &api in Api::ALL {
            assert_eq!(Api::from_repr(api as u16), Some(api));
        }
        assert_eq!(Api::from_repr(0), None);
        for replaced in [5, 6, 7, 8, 10, 11, 12, 13, 14, 15, 16, 17, 18, 19, 20] {
            assert_eq!(Api::from_repr(replaced), None, "the number is never used again");
        }
    }

    #[test]
    fn a_refusal_carries_its_code_in_the_header_and_its_sentence_in_the_body() {
        let frame = error_frame(Api::Produce, CorrelationId(7), ErrorCode::Overloaded, "later");
        let header = FrameHeader::parse(&frame).unwrap();
        assert_eq!(
            (header.error, header.is_response(), header.frame_bytes()),
            (ErrorCode::Overloaded, true, frame.len())
        );
        assert_eq!(ErrorResponse::decode(&frame[FRAME_HEADER_BYTES..]).unwrap().message, "later");
    }
}
