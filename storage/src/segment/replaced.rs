//! The segments that compaction has replaced, and that the last checkpoint may still name. Their files stay until the
//! next one (`write/removal.rs`). Also lists the unused outputs of rewrites that could not be deleted. Lives on the
//! owner shard.

use std::cell::{Cell, RefCell};

use crate::format::check::SegmentId;

/// The least that one replacement counts for, in bytes. Its files and syncs cost about as much as writing these.
const WEIGHT_BYTES_MIN: u64 = 128 * 1024;

#[derive(Default)]
pub(crate) struct ReplacedSegments {
    ids: RefCell<Vec<SegmentId>>,
    weight_bytes: Cell<u64>,
    /// Segments that never became part of a log, and whose deletion has failed.
    pub(crate) unused: RefCell<Vec<SegmentId>>,
}

impl ReplacedSegments {
    /// Adds the segments of one replacement, which have `bytes` in total. Returns the size of all replacements since
    /// the last `take`, counting each as at least `WEIGHT_BYTES_MIN`.
    pub(crate) fn add(&self, ids: &[SegmentId], bytes: u64) -> u64 {
        self.ids.borrow_mut().extend(ids);
        self.weight_bytes.update(|weight| weight + bytes.max(WEIGHT_BYTES_MIN));
        self.weight_bytes.get()
    }

    /// Removes and returns all segments, and resets their total size.
    pub(crate) fn take(&self) -> Vec<SegmentId> {
        self.weight_bytes.set(0);
        self.ids.take()
    }
}
