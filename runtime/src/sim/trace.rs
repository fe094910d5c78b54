//! A running hash of the events in a simulated run. Owns eight bytes and decides nothing. It is no checksum of stored
//! data: it only shows whether two runs from the same seed had the same events.

use super::sparse::SparseBytes;

/// An FNV-1a hash over 64-bit words.
#[derive(Clone, Copy, Debug)]
pub(super) struct Trace(u64);

impl Trace {
    pub(super) fn new(seed: u64) -> Trace {
        let mut trace = Trace(0xcbf2_9ce4_8422_2325);
        trace.add(seed);
        trace
    }

    pub(super) fn value(self) -> u64 {
        self.0
    }

    #[inline]
    pub(super) fn add(&mut self, value: u64) {
        self.0 = (self.0 ^ value).wrapping_mul(0x0000_0100_0000_01b3).rotate_left(29);
    }

    pub(super) fn add_bytes(&mut self, bytes: &[u8]) {
        self.add(bytes.len() as u64);
        self.add_words(bytes);
    }

    /// Adds like [`add_bytes`](Self::add_bytes). With `skips_holes`, a page of zeros counts as one word.
    pub(super) fn add_sparse(&mut self, bytes: &SparseBytes, skips_holes: bool) {
        self.add(bytes.len() as u64);
        for (page, is_hole) in bytes.pages() {
            if is_hole && skips_holes { self.add(1) } else { self.add_words(page) }
        }
    }

    fn add_words(&mut self, bytes: &[u8]) {
        let (words, rest) = bytes.as_chunks();
        for word in words {
            self.add(u64::from_le_bytes(*word));
        }
        for byte in rest {
            self.add(u64::from(*byte));
        }
    }
}
