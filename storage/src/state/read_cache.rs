//! The *extents* that were read from segments for consumers: checked bytes that begin and end at a batch. Owns their
//! order of eviction. Does no I/O: `read/fetch.rs` fills it. Lives on the owner shard.
//!
//! An extent is *protected* once more than its size was served from it, so a second reader has used it. Protected
//! extents keep half of the cache, however much a single consumer reads.

mod scans;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use ouzel_protocol::{Offset, PartitionId};
use ouzel_runtime::Instant;
use ouzel_runtime::sync::Notify;

use scans::Scans;

/// One content of a segment. Compaction changes it, so that older extents are never found again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct SegmentVersion {
    pub(crate) partition: PartitionId,
    pub(crate) base: Offset,
    pub(crate) generation: u32,
}

/// The state of a byte position in the cache.
pub(crate) enum CacheLookup {
    /// The bytes from the position to the end of its extent.
    Ready(Bytes),
    Loading {
        end: u64,
    },
    /// No extent has the position. `next` is the start of the next one.
    Absent {
        next: u64,
    },
}

/// The content and the end of an extent. Extents do not overlap.
type Key = (SegmentVersion, u64);

#[derive(Default)]
struct Extent {
    start: u64,
    /// `None` while the extent is being read.
    bytes: Option<Bytes>,
    /// Size of the buffer, in bytes.
    memory: usize,
    served_bytes: u64,
    is_protected: bool,
    used_at: u64,
}

/// Extents by the time of their last use, and their memory in bytes.
#[derive(Default)]
struct Queue {
    keys: BTreeMap<u64, Key>,
    memory: usize,
}

#[derive(Default)]
struct State {
    extents: BTreeMap<Key, Extent>,
    unprotected: Queue,
    protected: Queue,
    /// Bytes of the extents that have served nobody yet.
    unread_bytes: u64,
    clock: u64,
    scans: Scans,
}

#[derive(Default)]
pub(crate) struct ReadCache {
    state: RefCell<State>,
    /// Signals that the read of an extent has ended.
    pub(crate) loaded: Notify,
}

impl ReadCache {
    pub(crate) fn find(&self, content: SegmentVersion, position: u64) -> CacheLookup {
        match self.state.borrow().extents.range((content, position + 1)..(content, u64::MAX)).next() {
            None => CacheLookup::Absent { next: u64::MAX },
            Some((_, extent)) if extent.start > position => CacheLookup::Absent { next: extent.start },
            Some((_, Extent { bytes: Some(bytes), start, .. })) => {
                CacheLookup::Ready(bytes.slice((position - start) as usize..))
            }
            Some(((_, end), _)) => CacheLookup::Loading { end: *end },
        }
    }

    /// Notes that an absent range is being read.
    pub(crate) fn begin(&self, content: SegmentVersion, range: &Range<u64>) {
        self.state.borrow_mut().put((content, range.end), Extent { start: range.start, ..Extent::default() });
    }

    /// Ends the read of a range, with its bytes and the size of their buffer unless it has failed.
    pub(crate) fn end(&self, content: SegmentVersion, range: &Range<u64>, read: Option<(Bytes, usize)>) {
        let mut state = self.state.borrow_mut();
        if let (Some(_), Some((bytes, memory))) = (state.take((content, range.end)), read) {
            state.put(
                (content, range.end),
                Extent { start: range.start, bytes: Some(bytes), memory, ..Extent::default() },
            );
        }
        self.loaded.notify_all();
    }

    /// Counts bytes that were served from the extent that ends at `end`.
    pub(crate) fn note_served(&self, content: SegmentVersion, end: u64, bytes: usize) {
        let mut state = self.state.borrow_mut();
        let Some(mut extent) = state.take((content, end)) else { return };
        extent.served_bytes += bytes as u64;
        extent.is_protected = extent.served_bytes > end - extent.start;
        state.put((content, end), extent);
    }

    /// Notes a fetch that begins at `position`, `behind_bytes` before the end of its log.
    pub(crate) fn note_fetch(&self, content: SegmentVersion, position: u64, behind_bytes: u64, now: Instant) {
        self.state.borrow_mut().scans.note_fetch((content, position), behind_bytes, now);
    }

    /// Notes that one more fetch waits for the extent that ends at `end`.
    pub(crate) fn note_awaited(&self, content: SegmentVersion, end: u64) {
        self.state.borrow_mut().scans.note_awaited((content, end));
    }

    /// Notes that a consumer has passed the extent that ends at `end`. A scan leaves only protected ones behind.
    pub(crate) fn note_passed(&self, content: SegmentVersion, end: u64, cache_bytes: usize) {
        let mut state = self.state.borrow_mut();
        if let Some(behind) = state.scans.pass((content, end), cache_bytes as u64)
            && state.extents.get(&behind).is_some_and(|extent| !extent.is_protected)
        {
            state.take(behind);
        }
    }

    /// Drops any of the older extents. In strict order, a range slightly larger than the cache would never hit. Returns
    /// false if the cache is empty.
    pub(crate) fn evict_one(&self, random: u64) -> bool {
        let mut state = self.state.borrow_mut();
        let queue =
            if state.protected.memory > state.unprotected.memory { &state.protected } else { &state.unprotected };
        let (Some(oldest), Some(newest)) = (queue.keys.keys().next(), queue.keys.keys().next_back()) else {
            return false;
        };
        let older = queue.keys.range(..=oldest + random % ((newest - oldest) / 2 + 1)).next_back();
        older.map(|(_, key)| *key).and_then(|key| state.take(key)).is_some()
    }

    /// Drops the extents of a partition.
    pub(crate) fn forget(&self, partition: PartitionId) {
        let mut state = self.state.borrow_mut();
        state.scans.forget(partition);
        let first = (SegmentVersion { partition, base: Offset::ZERO, generation: 0 }, 0);
        while let Some((&key, _)) = state.extents.range(first..).next().filter(|((of, _), _)| of.partition == partition)
        {
            state.take(key);
        }
    }

    /// Returns the memory of all extents, in bytes.
    pub(crate) fn bytes(&self) -> usize {
        let state = self.state.borrow();
        state.unprotected.memory + state.protected.memory
    }

    /// Returns the bytes that were read, or are being read, and have served nobody yet.
    pub(crate) fn unread_bytes(&self) -> u64 {
        self.state.borrow().unread_bytes
    }
}

impl State {
    fn put(&mut self, key: Key, mut extent: Extent) {
        self.clock += 1;
        extent.used_at = self.clock;
        if extent.served_bytes == 0 {
            self.unread_bytes += key.1 - extent.start;
        }
        if extent.bytes.is_some() {
            let queue = self.queue_of(&extent);
            queue.keys.insert(extent.used_at, key);
            queue.memory += extent.memory;
        }
        self.extents.insert(key, extent);
    }

    fn take(&mut self, key: Key) -> Option<Extent> {
        let extent = self.extents.remove(&key)?;
        if extent.served_bytes == 0 {
            self.unread_bytes -= key.1 - extent.start;
        }
        let queue = self.queue_of(&extent);
        queue.keys.remove(&extent.used_at);
        queue.memory -= extent.memory;
        Some(extent)
    }

    fn queue_of(&mut self, extent: &Extent) -> &mut Queue {
        if extent.is_protected { &mut self.protected } else { &mut self.unprotected }
    }
}
