//! gzip (RFC 1952): consecutive members, each with a header, a deflate stream and a trailer.
//!
//! Owns the header and the trailer; `flate2` inflates. This module reads the members itself, because the reader of
//! `flate2` allocates its state for every run of bytes. Any core.

use std::fmt;
use std::io::Write;

use crc_fast::{CrcAlgorithm, Digest, checksum};
use flate2::write::GzEncoder;
use flate2::{Compression, Decompress, FlushDecompress, Status};

use super::pieces::{Step, TAKEN_BYTES_MAX};
use super::{Codec, CodecError};

/// Bytes of a header without optional fields: magic, method, flags, time, extra flags, system.
const HEADER_BYTES: usize = 10;
/// Bytes of the trailer: CRC-32 and length of the member, both little-endian.
const TRAILER_BYTES: usize = 8;
/// Bits of the flags byte.
const FLAG_HEADER_CRC: u8 = 0x02;
const FLAG_EXTRA: u8 = 0x04;
const FLAG_NAME: u8 = 0x08;
const FLAG_COMMENT: u8 = 0x10;

const CUT: &str = "a member is truncated";

pub(super) fn compress(bytes: &[u8], level: Option<i32>, out: &mut Vec<u8>) -> Result<(), CodecError> {
    let mut encoder = encoder(level, out)?;
    encoder.write_all(bytes).and_then(|()| encoder.try_finish()).map_err(|error| Codec::Gzip.refused(error))
}

pub(super) fn encoder<W: Write>(level: Option<i32>, out: W) -> Result<GzEncoder<W>, CodecError> {
    let level = match level {
        None | Some(-1) => Compression::default(),
        Some(level @ 0..=9) => Compression::new(level.unsigned_abs()),
        Some(level) => return Err(Codec::Gzip.refused(format_args!("invalid compression level {level}"))),
    };
    Ok(GzEncoder::new(out, level))
}

/// The state of a run of members between two pieces.
#[derive(Default)]
pub(super) struct Stream {
    /// Created for the first member and then reused.
    inflate: Option<Decompress>,
    /// CRC-32 of the member so far; `None` between members.
    member: Option<Digest>,
    has_member: bool,
}

impl fmt::Debug for Stream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Stream").field("has_member", &self.has_member).finish_non_exhaustive()
    }
}

impl Stream {
    /// Resets the state for another run of bytes.
    pub(super) fn begin(&mut self) {
        self.member = None;
        self.has_member = false;
    }

    /// Decompresses the front of `bytes` into `piece`.
    pub(super) fn next(&mut self, bytes: &[u8], piece: &mut [u8]) -> Result<Step, CodecError> {
        let malformed = |what: &str| Codec::Gzip.malformed(what);
        let inflate = self.inflate.get_or_insert_with(|| Decompress::new(false));
        let mut taken = 0;
        loop {
            let rest = bytes.get(taken..).unwrap_or_default();
            let Some(member) = &mut self.member else {
                if rest.is_empty() && self.has_member {
                    return Ok(Step::End);
                }
                taken += header_bytes(rest).map_err(malformed)?;
                inflate.reset(false);
                self.member = Some(Digest::new(CrcAlgorithm::Crc32IsoHdlc));
                self.has_member = true;
                continue;
            };
            let taken_before = inflate.total_in();
            let given_before = inflate.total_out();
            let front = rest.get(..TAKEN_BYTES_MAX).unwrap_or(rest);
            let status = inflate.decompress(front, piece, FlushDecompress::None);
            let status = status.map_err(|error| Codec::Gzip.malformed(error))?;
            taken += (inflate.total_in() - taken_before) as usize;
            let given = (inflate.total_out() - given_before) as usize;
            member.update(piece.get(..given).unwrap_or_default());
            if status == Status::StreamEnd {
                let trailer = bytes.get(taken..).and_then(<[u8]>::first_chunk::<TRAILER_BYTES>);
                let expected = u64::from_le_bytes(*trailer.ok_or_else(|| malformed(CUT))?);
                let got = (member.finalize() & 0xffff_ffff) | (inflate.total_out() << 32);
                if got != expected {
                    return Err(malformed("a member's checksum or length does not match its trailer"));
                }
                taken += TRAILER_BYTES;
                self.member = None;
            } else if given == 0 && inflate.total_in() == taken_before {
                return Err(malformed(CUT));
            }
            return Ok(Step::Piece { taken, given: 0..given });
        }
    }
}

/// Returns the length of the header at the start of a member.
fn header_bytes(member: &[u8]) -> Result<usize, &'static str> {
    let Some((&[magic_0, magic_1, method, flags, ..], mut rest)) = member.split_first_chunk::<HEADER_BYTES>() else {
        return Err(CUT);
    };
    if [magic_0, magic_1, method] != [0x1f, 0x8b, 8] {
        return Err("not a gzip member");
    }
    if flags & FLAG_EXTRA != 0 {
        let (length, behind) = rest.split_first_chunk::<2>().ok_or(CUT)?;
        rest = behind.get(usize::from(u16::from_le_bytes(*length))..).ok_or(CUT)?;
    }
    for flag in [FLAG_NAME, FLAG_COMMENT] {
        if flags & flag != 0 {
            let end = rest.iter().position(|&byte| byte == 0).ok_or(CUT)?;
            rest = rest.get(end + 1..).ok_or(CUT)?;
        }
    }
    if flags & FLAG_HEADER_CRC != 0 {
        let covered = member.get(..member.len() - rest.len()).unwrap_or_default();
        let (expected, behind) = rest.split_first_chunk::<2>().ok_or(CUT)?;
        if checksum(CrcAlgorithm::Crc32IsoHdlc, covered) & 0xffff != u64::from(u16::from_le_bytes(*expected)) {
            return Err("a header's checksum does not match");
        }
        rest = behind;
    }
    Ok(member.len() - rest.len())
}
