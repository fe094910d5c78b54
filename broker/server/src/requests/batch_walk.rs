//! Walks over the batches that a read returns. They are spread over several buffers, so a batch or its header may begin
//! in one buffer and end in the next.

use bytes::Bytes;
use ouzel_protocol::batch::{BATCH_HEADER_BYTES, parse_header};
use ouzel_protocol::{BatchHeader, Offset};
use ouzel_runtime::pace;

/// Bytes of a batch that are copied in one step.
const COPIED_BYTES_MAX: usize = 256 * 1024;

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
        parse_header(&self.rest().flatten().copied().take(BATCH_HEADER_BYTES).collect::<Vec<u8>>()).ok()
    }

    /// Returns the offset after the last batch, or `None` if there are no batches.
    pub(crate) fn end_offset(mut self) -> Option<Offset> {
        let mut end = None;
        while let Some(header) = self.header() {
            end = Some(header.end_offset());
            self.advance(header.total_bytes());
        }
        end
    }

    /// Returns the bytes from this position on, piece by piece.
    fn rest(&self) -> impl Iterator<Item = &[u8]> {
        let mut skip = self.at;
        self.pieces.iter().map(move |piece| piece.as_ref().get(std::mem::take(&mut skip)..).unwrap_or_default())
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
    pub(crate) async fn peek(&self, bytes: usize) -> Option<Bytes> {
        let first = self.pieces.first()?;
        if let Some(whole) = first.get(self.at..self.at + bytes) {
            return Some(first.slice_ref(whole));
        }

        let mut copy = Vec::with_capacity(bytes);
        for part in self.rest().flat_map(|piece| piece.chunks(COPIED_BYTES_MAX)) {
            copy.extend_from_slice(part.get(..bytes - copy.len()).unwrap_or(part));
            if copy.len() == bytes {
                return Some(copy.into());
            }
            pace().await;
        }
        None
    }
}
