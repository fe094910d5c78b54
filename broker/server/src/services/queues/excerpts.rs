//! The newest excerpts of this shard. An *excerpt* has the next few records of a large batch, as a small batch without
//! compression. Workers that take few records read it instead of the log. Lives on every shard.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::ops::Range;

use bytes::Bytes;
use ouzel_protocol::share::ShareTicket;
use ouzel_protocol::{IsolationLevel, Offset, PartitionId};

/// Most excerpts of a shard. A search visits all of them.
const EXCERPT_COUNT_MAX: usize = 256;

/// See the module.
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

/// A log as one share partition reads it. While these facts stay the same, an offset has the same record.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct ExcerptSource {
    pub(super) id: PartitionId,
    /// A ticket ends with its leader epoch.
    pub(super) ticket: ShareTicket,
    pub(super) rewrite_count: u64,
    pub(super) isolation: IsolationLevel,
}

impl Excerpt {
    /// Most bytes of keys, values and headers.
    pub(super) const BYTES_MAX: usize = 64 * 1024;
    /// Most records. Each fetch walks to its own.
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

    /// Adds an excerpt. Drops those of its source that end by the first unfinished offset, or else the oldest.
    pub(super) fn insert(&self, excerpt: Excerpt, start_offset: Offset) {
        let mut all = self.newest_first.borrow_mut();
        all.retain(|one| one.source != excerpt.source || one.offsets.end > start_offset);
        all.push_front(excerpt);
        all.truncate(self.count_max);
    }
}
