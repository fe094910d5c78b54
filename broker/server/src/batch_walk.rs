//! Reads the headers of batches in the pieces of memory that a read returns. Any core.

use bytes::Bytes;
use ouzel_protocol::BatchHeader;
use ouzel_protocol::batch::{BATCH_HEADER_BYTES, parse_header};

/// A position in a sequence of whole batches. The sequence is spread over several pieces of memory, so a batch may
/// begin in one piece and end in the next.
pub(crate) struct Walk<'a, P> {
    pieces: &'a [P],
    /// Bytes of the first piece that were passed already.
    at: usize,
}

impl<'a, P: AsRef<[u8]>> Walk<'a, P> {
    pub(crate) fn new(pieces: &'a [P]) -> Self {
        Self { pieces, at: 0 }
    }

    /// Returns the header of the next batch.
    pub(crate) fn header(&self) -> Option<BatchHeader> {
        let first = self.pieces.first()?.as_ref().get(self.at..).unwrap_or_default();
        if first.len() >= BATCH_HEADER_BYTES {
            return parse_header(first).ok();
        }
        parse_header(&self.copy(BATCH_HEADER_BYTES)?).ok()
    }

    /// Returns a copy of the next `bytes` bytes, or `None` if there are fewer.
    fn copy(&self, bytes: usize) -> Option<Vec<u8>> {
        let mut copy = Vec::with_capacity(bytes);
        let mut skip = self.at;
        for piece in self.pieces {
            let rest = piece.as_ref().get(skip..).unwrap_or_default();
            copy.extend_from_slice(rest.get(..bytes - copy.len()).unwrap_or(rest));
            skip = 0;
            if copy.len() == bytes {
                return Some(copy);
            }
        }
        None
    }

    pub(crate) fn advance(&mut self, bytes: usize) {
        self.at += bytes;
        while let Some((first, rest)) = self.pieces.split_first()
            && self.at >= first.as_ref().len()
        {
            self.at -= first.as_ref().len();
            self.pieces = rest;
        }
    }
}

impl Walk<'_, Bytes> {
    /// Returns the next `bytes` bytes, or `None` if there are fewer. Copies them only if they are in more than one
    /// piece.
    pub(crate) fn peek(&self, bytes: usize) -> Option<Bytes> {
        let first = self.pieces.first()?;
        match first.get(self.at..self.at + bytes) {
            Some(whole) => Some(first.slice_ref(whole)),
            None => self.copy(bytes).map(Bytes::from),
        }
    }
}
