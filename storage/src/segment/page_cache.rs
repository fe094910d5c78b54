//! Reads a segment through the host's page cache, and remembers which parts of it the cache probably has. Lives on the
//! owner shard.
//!
//! Segments are written with direct I/O, so only a read brings their bytes into the page cache. A part is therefore
//! likely to be resident if a consumer has fetched it before, and a non-blocking read finds out whether it still is. We
//! cannot try that read everywhere, because the kernel reads ahead of it: a first reader would always find its next
//! bytes in the cache, and so would escape the pacing of the background queue.

use std::cell::{OnceCell, RefCell};
use std::ops::Range;

use ouzel_runtime::{AlignedBuf, File, Fs, OpenMode};

use super::OpenSegment;
use crate::config::BLOCK;
use crate::format::check::{CHECK_RANGE_BYTES_MAX, CheckSlot};

/// Size of the parts that are remembered. A read covers whole checksum ranges, so smaller parts would add nothing.
const PART_BYTES: u64 = CHECK_RANGE_BYTES_MAX as u64;

/// What an open segment knows about the page cache.
#[derive(Default)]
pub(super) struct PageCacheState {
    /// The data file, opened for the page cache once a consumer reads it.
    file: OnceCell<File>,
    /// For each part, whether a consumer has fetched it.
    fetched: RefCell<Vec<bool>>,
}

impl OpenSegment {
    /// Returns the data file for reads through the host's page cache, which say nothing about the disk. Returns `None`
    /// if it cannot be opened now.
    pub(crate) async fn cached(&self, fs: &Fs) -> Option<&File> {
        if let Some(file) = self.page_cache.file.get() {
            return Some(file);
        }
        let file = fs.open(&self.path, OpenMode::ReadCached).await.ok()?;
        Some(self.page_cache.file.get_or_init(|| file))
    }

    /// Notes that a consumer has fetched a range that was read through the page cache.
    pub(crate) fn note_fetched(&self, range: &Range<u64>) {
        let parts = parts_of(range);
        let mut fetched = self.page_cache.fetched.borrow_mut();
        if fetched.len() < parts.end {
            fetched.resize(parts.end, false);
        }
        fetched[parts].fill(true);
    }

    /// Returns whether all of a range has been fetched before, so that the page cache probably has it.
    pub(crate) fn was_fetched(&self, range: &Range<u64>) -> bool {
        self.page_cache.fetched.borrow().get(parts_of(range)).is_some_and(|parts| !parts.contains(&false))
    }

    /// Copies the checksum ranges that cover `range` from the page cache, and checks them. Returns the buffer and the
    /// place of `range` in it, or `None` if the bytes are damaged or would have to come from the disk.
    pub(crate) async fn read_resident(&self, range: &Range<u64>) -> Option<(AlignedBuf, Range<usize>)> {
        let covering = {
            let check = self.check.borrow();
            let slots = check.ranges_covering(range.start, range.end);
            u64::from(slots.first()?.position)..slots.last()?.end()
        };
        let at = |position: u64| (position - covering.start) as usize;

        let file = self.page_cache.file.get()?;
        let Some(buf) = file.read_resident(at(covering.end).next_multiple_of(BLOCK), covering.start).await else {
            // The kernel is now reading ahead, so later reads would succeed although they keep the disk busy.
            self.page_cache.fetched.borrow_mut().truncate(parts_of(range).start);
            return None;
        };

        let check = self.check.borrow();
        let is_intact = |slot: &CheckSlot| {
            buf.get(at(slot.position.into())..at(slot.end())).is_some_and(|bytes| check.verify(slot, bytes).is_ok())
        };
        let is_checked =
            range.end <= covering.end && check.ranges_covering(range.start, range.end).iter().all(is_intact);
        is_checked.then(|| (buf, at(range.start)..at(range.end)))
    }
}

fn parts_of(range: &Range<u64>) -> Range<usize> {
    (range.start / PART_BYTES) as usize..range.end.div_ceil(PART_BYTES) as usize
}
