//! A pool that reuses the buffers of a shard's recent entries. They are still in the CPU cache, whereas the allocator
//! returns cold memory for these sizes.

use std::collections::VecDeque;
use std::ops::RangeInclusive;

use bytes::{Bytes, BytesMut};

/// Sizes of the buffers that are reused.
pub(crate) const REUSED_BYTES: RangeInclusive<usize> = 8 * 1024..=128 * 1024;
/// A replica that keeps up holds fewer entries than this.
const LENT_COUNT_MAX: usize = 4;

#[derive(Default)]
pub(crate) struct Buffers {
    /// Oldest first.
    lent: VecDeque<Bytes>,
}

impl Buffers {
    /// Returns an empty buffer for `bytes` bytes, and for at most an eighth more.
    pub(crate) fn take(&mut self, bytes: usize) -> BytesMut {
        let free = self.lent.pop_front_if(|oldest| REUSED_BYTES.contains(&bytes) && oldest.is_unique());
        let mut buffer = free.map(BytesMut::from).unwrap_or_default();
        buffer.clear();
        let fits = buffer.try_reclaim(bytes) && buffer.capacity() <= bytes + bytes / 8;
        if fits { buffer } else { BytesMut::with_capacity(bytes) }
    }

    /// Returns `filled`. Its buffer is reused when all its clones are dropped.
    pub(crate) fn lend(&mut self, filled: Bytes) -> Bytes {
        if REUSED_BYTES.contains(&filled.len()) {
            if self.lent.len() == LENT_COUNT_MAX {
                self.lent.pop_front();
            }
            self.lent.push_back(filled.clone());
        }
        filled
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_buffer_is_reused_only_after_its_last_reader() {
        let mut buffers = Buffers::default();
        let entry = buffers.lend(vec![7; 10_000].into());
        let address = entry.as_ptr();
        let part = entry.slice(5..9);
        drop(entry);
        assert_ne!(buffers.take(10_000).as_ptr(), address);
        drop(part);
        let reused = buffers.take(9_990);
        assert_eq!((reused.as_ptr(), reused.len()), (address, 0));
    }
}
