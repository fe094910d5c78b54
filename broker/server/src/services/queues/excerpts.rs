//! A cache of a shard's newest excerpts. An *excerpt* is a small, uncompressed batch that holds the next few records of
//! a large batch. Workers that only take a few records at a time read it instead of the log.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::ops::Range;

use bytes::Bytes;
use ouzel_protocol::share::ShareTicket;
use ouzel_protocol::{IsolationLevel, Offset, PartitionId};

/// The most excerpts that a shard keeps. The limit is low because each lookup scans all of them.
const EXCERPT_COUNT_MAX: usize = 256;

/// The cached excerpts of one shard.
pub(super) struct Excerpts {
    newest_first: RefCell<VecDeque<Excerpt>>,
    count_max: usize,
}

/// The records at some offsets of one batch.
#[derive(Clone)]
pub(super) struct Excerpt {
    pub(super) source: ExcerptSource,
    pub(super) offsets: Range<Offset>,
    /// `None` if an excerpt of these offsets would save no work.
    pub(super) batch: Option<Bytes>,
}

/// One share partition's view of a log. As long as these fields stay the same, so does the record at each offset.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct ExcerptSource {
    pub(super) id: PartitionId,
    /// A ticket is only valid for one leader epoch.
    pub(super) ticket: ShareTicket,
    pub(super) rewrite_count: u64,
    pub(super) isolation: IsolationLevel,
}

impl Excerpt {
    /// The limit on the total size of keys, values and headers.
    pub(super) const BYTES_MAX: usize = 64 * 1024;
    /// The limit on records, which is low because each fetch scans the excerpt for its first record.
    pub(super) const RECORD_COUNT_MAX: u32 = 512;
}

impl Excerpts {
    /// Creates a cache of about `bytes`.
    pub(super) fn new(bytes: usize) -> Self {
        Self { newest_first: RefCell::default(), count_max: (bytes / Excerpt::BYTES_MAX).min(EXCERPT_COUNT_MAX) }
    }

    pub(super) fn find(&self, source: ExcerptSource, offset: Offset) -> Option<Excerpt> {
        self.newest_first.borrow().iter().find(|one| one.source == source && one.offsets.contains(&offset)).cloned()
    }

    /// Adds an excerpt, and evicts those of the same source whose records are all finished. If the cache is still too
    /// large, evicts the oldest.
    pub(super) fn insert(&self, excerpt: Excerpt, start_offset: Offset) {
        let mut all = self.newest_first.borrow_mut();
        all.retain(|one| one.source != excerpt.source || one.offsets.end > start_offset);
        all.push_front(excerpt);
        all.truncate(self.count_max);
    }
}
