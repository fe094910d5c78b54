//! The frame of a message between nodes: a header, the message, and its payloads one after another.
//!
//! | Bytes | Header field |
//! |---|---|
//! | 0..2 | magic `OP` |
//! | 2..4 | version = 3 |
//! | 4..8 | bytes behind the header |
//! | 8..12 | bytes of the message |
//! | 12..16 | CRC-32C of the message, which has the length and the CRC-32C of each payload |

use bytes::Bytes;

use super::message::{Message, Payload, Relay};
use crate::crc::crc32c;
use crate::ids::NodeId;
use crate::mutation::Mutation;
use crate::native::{DecodeError, Field, Reader};

/// Size of the header of a frame.
pub const PEER_HEADER_BYTES: usize = 16;
/// The version that this code speaks.
pub const PEER_VERSION: u16 = 3;
const EXPECTED: &str = "3: run the same version of ouzel on both nodes";
const MAGIC: u16 = u16::from_le_bytes(*b"OP");

/// The header of a received frame.
#[derive(Clone, Copy, Debug)]
pub struct PeerHeader {
    /// Bytes behind the header.
    pub body_bytes: usize,
    /// Bytes of the message, with which the body begins.
    pub message_bytes: usize,
    checksum: u32,
}

impl PeerHeader {
    /// Reads the header of a frame whose body may have `body_bytes_max` bytes.
    ///
    /// # Errors
    /// The sender speaks another protocol or version, or the frame is too large.
    pub fn parse(bytes: &[u8], body_bytes_max: usize) -> Result<Self, DecodeError> {
        let mut reader = Reader::new("peer frame", bytes);
        for (what, wanted, expected) in [("magic", MAGIC, "peer protocol"), ("version", PEER_VERSION, EXPECTED)] {
            let got: u16 = reader.read(what)?;
            if got != wanted {
                return Err(reader.unknown(what, expected, got));
            }
        }
        let body_bytes = reader.length("body", body_bytes_max)?;
        Ok(Self {
            body_bytes,
            message_bytes: reader.length("message", body_bytes)?,
            checksum: reader.read("checksum")?,
        })
    }

    /// Checks [`Self::body_bytes`], which no checksum covers, against the message at the start of a partial body.
    ///
    /// # Errors
    /// The header or the message is damaged, or `start` lacks a part of the message.
    pub fn check_length(&self, start: &[u8]) -> Result<(), DecodeError> {
        let mut frame = Reader::new("peer frame", start);
        let payload_bytes: usize = self.read_message(&mut frame)?.payloads().map(|payload| payload.length).sum();
        if self.message_bytes + payload_bytes != self.body_bytes {
            return Err(frame.unknown("body", "the length of the message and its payloads", self.body_bytes as u32));
        }
        Ok(())
    }

    fn read_message(&self, frame: &mut Reader<'_>) -> Result<Message, DecodeError> {
        let bytes = take_checked(frame, "message", self.message_bytes, self.checksum)?;
        let mut reader = Reader::new("peer message", bytes);
        let message = reader.read("kind")?;
        reader.finish()?;
        Ok(message)
    }
}

/// Appends the header and the message. The caller sends [`Message::payloads`] behind them.
pub fn encode_frame(message: &mut Message, out: &mut Vec<u8>) {
    MAGIC.write(out);
    PEER_VERSION.write(out);
    let at = out.len();
    out.extend_from_slice(&[0; 12]);
    message.write(out);
    let (header, encoded) = out[at..].split_at_mut(12);
    let body_bytes = encoded.len() + message.payloads().map(|payload| payload.length).sum::<usize>();
    let fields = [u32::try_from(body_bytes).expect("frames are limited"), encoded.len() as u32, crc32c(encoded)];
    header.copy_from_slice(fields.map(u32::to_le_bytes).as_flattened());
}

/// Reads the body of a frame and checks every checksum (rule G8). The payloads share the memory of `body`.
///
/// # Errors
/// The frame is malformed or damaged.
pub fn decode_frame(header: &PeerHeader, body: &Bytes) -> Result<Message, DecodeError> {
    let mut frame = Reader::new("peer frame", body);
    let mut message = header.read_message(&mut frame)?;
    for payload in message.payloads() {
        payload.bytes = body.slice_ref(take_checked(&mut frame, "payload", payload.length, payload.checksum)?);
    }
    frame.finish()?;
    Ok(message)
}

fn take_checked<'a>(
    frame: &mut Reader<'a>,
    what: &'static str,
    length: usize,
    checksum: u32,
) -> Result<&'a [u8], DecodeError> {
    let bytes = frame.take(what, length)?;
    let got = crc32c(bytes);
    if got == checksum || Mutation::NoPeerChecksum.is_active() {
        Ok(bytes)
    } else {
        Err(frame.unknown(what, "the sender's checksum", got))
    }
}

impl Relay {
    /// Wraps a message. Copies its payloads.
    pub fn of(from: NodeId, to: NodeId, mut message: Message) -> Self {
        let mut frame = Vec::new();
        encode_frame(&mut message, &mut frame);
        message.payloads().for_each(|payload| frame.extend_from_slice(payload.bytes()));
        Self { from, to, frame: Payload::new(frame) }
    }

    /// Unwraps the message.
    ///
    /// # Errors
    /// The frame is malformed or damaged.
    pub fn message(&self) -> Result<Message, DecodeError> {
        let frame = self.frame.bytes();
        let header = PeerHeader::parse(frame, frame.len())?;
        decode_frame(&header, &frame.slice(PEER_HEADER_BYTES..))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ShardIndex;
    use crate::peer::{Destination, Hop, Request};

    /// Panics where a receiver would wait for bytes that were never sent.
    fn decode(frame: &[u8]) -> Option<Message> {
        let header = PeerHeader::parse(frame, 1024).ok()?;
        let body = &frame[PEER_HEADER_BYTES..];
        header.check_length(&body[..header.message_bytes]).ok()?;
        decode_frame(&header, &Bytes::copy_from_slice(&body[..header.body_bytes])).ok()
    }

    #[test]
    fn a_frame_reads_back_and_every_flipped_bit_is_noticed() {
        let destination = Destination::Shard(ShardIndex(2));
        let body = Payload::new("123456789");
        let mut message = Message::Request(Request { id: 7, call: 3, destination, hop: Hop::Direct, body });
        let mut frame = Vec::new();
        encode_frame(&mut message, &mut frame);
        message.payloads().for_each(|payload| frame.extend_from_slice(payload.bytes()));
        assert_eq!(frame[..12], *b"OP\x03\0\x1f\0\0\0\x16\0\0\0");
        assert_eq!(frame[16..], *b"\x06\x07\0\0\0\0\0\0\0\x03\x01\x02\0\x01\x09\0\0\0\x83\x92\x06\xe3123456789");
        assert_eq!(decode(&frame), Some(message));
        for bit in 0..8 * frame.len() {
            let mut flipped = frame.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(decode(&flipped), None, "bit {bit}");
        }
    }
}
