//! A pack: the batches of many partitions in one object. Only backups refer to packs.
//!
//! | Field | Type |
//! |---|---|
//! | magic | `OZPACK` |
//! | version | u16, little-endian: 1 |
//! | pieces | stored batches, unchanged |
//!
//! A pack has no index. Each backup has the position, the offsets and the checksum of every [`Piece`] that it needs.

use std::ops::Range;

use bytes::Bytes;
use ouzel_protocol::crc::{crc32c, crc32c_append};
use ouzel_protocol::peer::{PackId, Piece};
use ouzel_protocol::{BatchError, Offset, batches};

/// Largest pack: twice the largest size at which a chunk is due, and then the largest batch, rounded up.
pub const PACK_BYTES_MAX: usize = 2 * ouzel_protocol::limits::BATCH_BYTES_MAX;

const HEADER: &[u8] = b"OZPACK\x01\x00";

/// A pack that is being filled.
#[derive(Debug)]
pub struct PackWriter {
    id: PackId,
    bytes: Vec<u8>,
}

/// The reason why bytes from a pack are not those of a piece.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants")]
pub enum PackError {
    #[error("expected {expected} bytes of whole batches, got {got}")]
    Length { expected: u32, got: usize },
    #[error("expected the checksum {expected:08x}, got {got:08x}")]
    Checksum { expected: u32, got: u32 },
    #[error("a batch is malformed: {0}")]
    Batch(#[from] BatchError),
    #[error("the batch at offset {offset} is out of order")]
    Order { offset: Offset },
}

impl PackWriter {
    /// Begins a pack, with memory for `capacity` bytes.
    pub fn new(id: PackId, capacity: usize) -> Self {
        let mut bytes = Vec::with_capacity(capacity);
        bytes.extend_from_slice(HEADER);
        Self { id, bytes }
    }

    /// Returns the size of the batches so far.
    pub fn batch_bytes(&self) -> usize {
        self.bytes.len() - HEADER.len()
    }

    /// Begins the next piece.
    pub fn begin(&self, from: Offset) -> Piece {
        Piece { pack: self.id, position: self.bytes.len() as u32, bytes: 0, checksum: crc32c(&[]), from, end: from }
    }

    /// Extends the last piece up to offset `end`. A batch may take several calls.
    pub fn extend(&mut self, piece: &mut Piece, batches: &[u8], end: Offset) {
        assert_eq!((piece.pack, piece.range().end), (self.id, self.bytes.len() as u64), "the piece is the last one");
        assert!(self.bytes.len() + batches.len() <= PACK_BYTES_MAX, "a full pack takes no further batch");
        self.bytes.extend_from_slice(batches);
        piece.bytes += batches.len() as u32;
        piece.checksum = crc32c_append(piece.checksum, batches);
        piece.end = end;
    }

    /// Returns the object.
    pub fn finish(self) -> Bytes {
        self.bytes.into()
    }
}

/// Checks the bytes that were read for a piece. Its first batch may begin before its first offset.
///
/// # Errors
/// The bytes are damaged.
pub fn check_piece(piece: &Piece, bytes: &[u8]) -> Result<(), PackError> {
    let check_length = |got| match piece.bytes {
        expected if expected as usize == got => Ok(()),
        expected => Err(PackError::Length { expected, got }),
    };
    check_length(bytes.len())?;
    let got = crc32c(bytes);
    if got != piece.checksum {
        return Err(PackError::Checksum { expected: piece.checksum, got });
    }

    let mut next = Offset::ZERO;
    let mut whole_bytes = 0;
    for batch in batches(bytes) {
        let (header, batch) = batch?;
        if header.base_offset < next || !(piece.from..piece.end).contains(&header.last_offset()) {
            return Err(PackError::Order { offset: header.base_offset });
        }
        next = header.end_offset();
        whole_bytes += batch.len();
    }
    check_length(whole_bytes)
}

/// Returns whether stored batches have a record at each of the offsets. Compaction has then removed nothing there.
pub fn has_every_offset(bytes: &[u8], offsets: Range<Offset>) -> bool {
    let end = batches(bytes).flatten().try_fold(offsets.start, |next, (header, _)| {
        let is_whole = header.end_offset().0 - header.base_offset.0 == u64::from(header.record_count);
        (header.base_offset == next && is_whole).then_some(header.end_offset())
    });
    end == Some(offsets.end)
}

#[cfg(test)]
mod tests {
    use ouzel_protocol::{BatchHeader, LeaderEpoch};

    use super::*;

    /// Returns one marker for each offset.
    fn log(offsets: &[u64]) -> Vec<u8> {
        let producer = ouzel_protocol::ProducerIdentity::from_wire(1, 0).unwrap();
        let marker = ouzel_protocol::Marker { producer, outcome: ouzel_protocol::Outcome::Commit, number: None };
        let at = |offset: &u64| {
            let (header, mut batch) = marker.to_batch(LeaderEpoch(0), 0);
            let header = BatchHeader { base_offset: Offset(*offset), ..header }.to_bytes();
            batch[..header.len()].copy_from_slice(&header);
            batch
        };
        offsets.iter().flat_map(at).collect()
    }

    /// Returns a piece for the offsets 5 to 9, and its bytes in the pack.
    fn packed(batches: &[u8]) -> (Piece, Bytes) {
        let mut writer = PackWriter::new(PackId(1), 0);
        let mut piece = writer.begin(Offset(5));
        batches.chunks(50).for_each(|some| writer.extend(&mut piece, some, Offset(10)));
        (piece, writer.finish().slice(piece.position as usize..))
    }

    #[test]
    fn a_piece_reads_back_and_any_damage_is_noticed() {
        let (piece, bytes) = packed(&log(&[5, 6, 9]));
        assert_eq!(bytes, log(&[5, 6, 9]));
        assert_eq!(check_piece(&piece, &bytes), Ok(()));
        for at in 0..bytes.len() {
            let mut damaged = bytes.to_vec();
            damaged[at] ^= 1;
            assert!(check_piece(&piece, &damaged).is_err() && check_piece(&piece, &bytes[..at]).is_err(), "{at}");
        }
    }

    #[test]
    fn a_right_checksum_does_not_excuse_wrong_batches() {
        for batches in [log(&[4]), log(&[10]), log(&[6, 6]), log(&[5])[..70].to_vec(), vec![0xff; 100]] {
            let (piece, bytes) = packed(&batches);
            assert!(check_piece(&piece, &bytes).is_err());
        }
    }

    #[test]
    fn a_missing_record_is_noticed_at_any_offset() {
        assert!(has_every_offset(&log(&[5, 6, 7]), Offset(5)..Offset(8)));
        let placeholder = BatchHeader::placeholder(Offset(5), Offset(8), LeaderEpoch(0)).to_bytes().to_vec();
        for batches in [log(&[6, 7]), log(&[5, 7]), log(&[5, 6]), placeholder] {
            assert!(!has_every_offset(&batches, Offset(5)..Offset(8)));
        }
    }
}
