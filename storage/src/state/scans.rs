//! The results of the last scans for aborted transactions (`read/aborted.rs`). Lives on the owner shard.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::ops::Range;
use std::rc::{Rc, Weak};

use ouzel_protocol::Offset;

use crate::format::producers::AbortedTransaction;
use crate::state::partition::{Partition, SharedPartition};

/// Results that a shard keeps. Each takes about 1 MiB at most.
const SCAN_COUNT_MAX: usize = 8;

/// The aborted transactions in a part of a log.
pub(crate) struct AbortScan {
    /// A partition that has left the shard and returned is another one.
    partition: Weak<RefCell<Partition>>,
    /// The result holds until the log is rewritten.
    rewrite_count: u64,
    pub(crate) offsets: Range<Offset>,
    pub(crate) aborted: Vec<AbortedTransaction>,
}

impl AbortScan {
    pub(crate) fn begin(handle: &SharedPartition, from: Offset) -> Self {
        let rewrite_count = handle.borrow().rewrite_count;
        Self { partition: Rc::downgrade(handle), rewrite_count, offsets: from..from, aborted: Vec::new() }
    }

    /// Returns the entries that may have batches in `offsets`.
    pub(crate) fn within(&self, offsets: &Range<Offset>) -> Vec<AbortedTransaction> {
        let overlaps = |one: &&AbortedTransaction| one.marker_offset >= offsets.start && one.first_offset < offsets.end;
        self.aborted.iter().filter(overlaps).copied().collect()
    }
}

#[derive(Default)]
pub(crate) struct AbortScans(RefCell<VecDeque<AbortScan>>);

impl AbortScans {
    /// Returns the aborted transactions in `offsets`, if a scan has covered them.
    pub(crate) fn find(&self, handle: &SharedPartition, offsets: &Range<Offset>) -> Option<Vec<AbortedTransaction>> {
        let covers = |scan: &&AbortScan| {
            scan.partition.as_ptr() == Rc::as_ptr(handle)
                && scan.rewrite_count == handle.borrow().rewrite_count
                && scan.offsets.start <= offsets.start
                && offsets.end <= scan.offsets.end
        };
        self.0.borrow().iter().find(covers).map(|scan| scan.within(offsets))
    }

    /// Keeps a result in place of the oldest one.
    pub(crate) fn keep(&self, scan: AbortScan) {
        let mut scans = self.0.borrow_mut();
        scans.truncate(SCAN_COUNT_MAX - 1);
        scans.push_front(scan);
    }
}
