//! The call with which a replica asks for records that are damaged on its own disk.
//!
//! | Field of the response | Type |
//! |---|---|
//! | whether the sender has the first offset | bool |
//! | the end of the offsets that it sends, or that it lacks | u64 |
//! | the batches as they are stored | the rest |

use bytes::Bytes;

use super::Extent;
use crate::batch::{batch_crc, batches};
use crate::ids::Offset;
use crate::native::table::structures;
use crate::native::{DecodeError, Field, Reader};

structures! {
    /// A request for the first batches of an extent.
    #[derive(Copy)]
    RepairRequest: extensible = "repair request" {
        /// The first batch may be larger.
        bytes_max: usize;
        extent: Extent;
    }
}

/// The response to a [`RepairRequest`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the comments of the variants name the fields")]
pub enum RepairResponse {
    /// All `batches` from the first offset up to `end`. Compaction has removed the offsets between them.
    Proven { batches: Bytes, end: Offset },
    /// The sender has no sound bytes of the offsets up to `end`.
    Lacking { end: Offset },
}

impl RepairResponse {
    /// Appends the body to `out`.
    pub fn encode(&self, out: &mut Vec<u8>) {
        let (Self::Proven { end, .. } | Self::Lacking { end }) = self;
        matches!(self, Self::Proven { .. }).write(out);
        end.write(out);
        if let Self::Proven { batches, .. } = self {
            out.extend_from_slice(batches);
        }
    }

    /// Reads a body.
    ///
    /// # Errors
    /// The body is malformed, or its batches are damaged, out of order or beyond its end.
    pub fn decode(body: &Bytes) -> Result<Self, DecodeError> {
        let mut reader = Reader::new("repair response", body);
        let is_proven: bool = reader.read("is_proven")?;
        let end = reader.read("end")?;
        if !is_proven {
            reader.finish()?;
            return Ok(Self::Lacking { end });
        }
        let stored = body.slice(reader.location().1..);
        let mut reached = Offset::ZERO;
        let mut sound_bytes = 0;
        for (header, batch) in batches(&stored).map_while(Result::ok) {
            if header.base_offset < reached || header.end_offset() > end || batch_crc(batch) != header.crc {
                break;
            }
            (reached, sound_bytes) = (header.end_offset(), sound_bytes + batch.len());
        }
        if sound_bytes < stored.len() {
            return Err(reader.unknown("batches", "intact batches in order, up to their end", sound_bytes as u64));
        }
        Ok(Self::Proven { batches: stored, end })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{BatchHeader, LeaderEpoch};

    fn encoded(ranges: [(u64, u64); 2], end: u64) -> Vec<u8> {
        let batch = |(from, end)| BatchHeader::placeholder(Offset(from), Offset(end), LeaderEpoch(1)).to_bytes();
        let mut body = Vec::new();
        RepairResponse::Proven { batches: ranges.map(batch).concat().into(), end: Offset(end) }.encode(&mut body);
        body
    }

    #[test]
    fn a_response_has_only_whole_and_sound_batches_in_order() {
        let sound = encoded([(2, 4), (6, 9)], 9);
        let mut again = Vec::new();
        RepairResponse::decode(&sound.clone().into()).unwrap().encode(&mut again);
        assert_eq!(again, sound);

        let mut flipped = sound.clone();
        flipped[50] ^= 1;
        let short = sound[..sound.len() - 1].to_vec();
        for body in [flipped, short, encoded([(2, 4), (3, 9)], 9), encoded([(2, 4), (6, 9)], 8)] {
            assert!(RepairResponse::decode(&body.into()).is_err());
        }
    }
}
