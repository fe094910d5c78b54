//! The deleted segments of a shard whose blocks are not free yet. Lives on the owner shard.
//!
//! A file system frees a large file in one step, and all commits wait meanwhile: 0.5 s for 1 GiB on ext4 with
//! `discard`. So the name of a segment is removed first. Then its blocks are freed from the end, a few at a time
//! (`write/removal.rs`). Fetches that still read the segment finish before. A crash leaves nothing behind, because the
//! file system frees files without a name.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;

use ouzel_runtime::File;
use ouzel_runtime::sync::Notify;

use crate::segment::OpenSegment;

/// The open data file of a deleted segment or spare. Once it is unlinked, closing it frees its remaining blocks.
pub(crate) struct DeletedSegment {
    pub(crate) file: File,
    /// Length of the file.
    pub(crate) bytes: u64,
    /// Set if the segment was open. Fetches may still read it.
    pub(crate) open: Option<Rc<OpenSegment>>,
    /// Counts the open file until this is dropped. From [`FreeQueue::track_descriptor`].
    pub(crate) _descriptor_guard: Rc<()>,
}

impl DeletedSegment {
    /// Returns whether another task, such as a fetch, still holds the open segment.
    pub(crate) fn has_readers(&self) -> bool {
        self.open.as_ref().is_some_and(|segment| Rc::strong_count(segment) > 1)
    }
}

#[derive(Default)]
pub(crate) struct FreeQueue {
    /// Bytes that are not free yet.
    bytes: Cell<u64>,
    deleted: RefCell<VecDeque<DeletedSegment>>,
    /// Has one more reference for each open file of a deleted segment, in the queue or on its way there.
    descriptors: Rc<()>,
    /// Signals that a segment was added.
    pub(crate) work: Notify,
}

impl FreeQueue {
    /// Returns a guard that adds one to `descriptor_count` until it is dropped.
    pub(crate) fn track_descriptor(&self) -> Rc<()> {
        Rc::clone(&self.descriptors)
    }

    /// Returns the number of open files of deleted segments.
    pub(crate) fn descriptor_count(&self) -> usize {
        Rc::strong_count(&self.descriptors) - 1
    }

    /// Queues an unlinked segment, and wakes the task that frees its blocks.
    pub(crate) fn add(&self, deleted: DeletedSegment) {
        self.bytes.set(self.bytes.get() + deleted.bytes);
        self.put_back(deleted);
        self.work.notify_all();
    }

    /// Takes the first queued segment. Its bytes count until `note_freed` reports them.
    pub(crate) fn next(&self) -> Option<DeletedSegment> {
        self.deleted.borrow_mut().pop_front()
    }

    /// Puts a segment back that cannot be freed yet, behind the others.
    pub(crate) fn put_back(&self, deleted: DeletedSegment) {
        self.deleted.borrow_mut().push_back(deleted);
    }

    /// Returns the bytes that are not free yet, including those of the segment that is being freed.
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes.get()
    }

    /// Notes that bytes are free now.
    pub(crate) fn note_freed(&self, bytes: u64) {
        self.bytes.set(self.bytes.get() - bytes);
    }
}
