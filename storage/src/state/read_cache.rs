//! The *extents* that were read from segments for consumers: checked bytes that begin and end at a batch. Owns their
//! order of eviction. Does no I/O: `read/fetch.rs` fills it. Lives on the owner shard.
//!
//! The cache is small: it holds the read-ahead, and lets consecutive small fetches, or consumers that are close
//! together, share a read and its check. Later consumers find the bytes in the host's page cache.

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use bytes::Bytes;
use ouzel_protocol::{Offset, PartitionId};
use ouzel_runtime::sync::Notify;

/// Reads of resident extents whose ranges are remembered. They show that consumers are close together, or that one
/// of them reads on in small steps.
const RESIDENT_READ_COUNT_MAX: usize = 64;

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
    /// Whether a fetch has reached its end, or it was resident and so is cheap to read again.
    is_consumed: bool,
    /// Whether its read needed no disk.
    was_resident: bool,
    used_at: u64,
}

#[derive(Default)]
struct State {
    extents: BTreeMap<Key, Extent>,
    /// The extents that have their bytes, by the time of their last use.
    by_use: BTreeMap<u64, Key>,
    /// Size of all buffers, in bytes.
    memory: usize,
    /// Bytes of the extents that are not consumed yet.
    unread_bytes: u64,
    clock: u64,
    /// The latest reads of resident extents, the newest first.
    resident_reads: VecDeque<(SegmentVersion, Range<u64>)>,
}

#[derive(Default)]
pub(crate) struct ReadCache {
    state: RefCell<State>,
    /// Signals that the read of an extent has ended.
    pub(crate) loaded: Notify,
}

impl ReadCache {
    pub(crate) fn find(&self, content: SegmentVersion, position: u64) -> CacheLookup {
        match self.state.borrow().first_after(content, position) {
            None => CacheLookup::Absent { next: u64::MAX },
            Some((_, extent)) if extent.start > position => CacheLookup::Absent { next: extent.start },
            Some((_, Extent { bytes: Some(bytes), start, .. })) => {
                CacheLookup::Ready(bytes.slice((position - start) as usize..))
            }
            Some(((_, end), _)) => CacheLookup::Loading { end: *end },
        }
    }

    /// Returns whether the cache has a position from a read that may have needed the disk.
    pub(crate) fn has_from_disk(&self, content: SegmentVersion, position: u64) -> bool {
        let state = self.state.borrow();
        let found = state.first_after(content, position);
        found.is_some_and(|(_, extent)| extent.start <= position && extent.bytes.is_some() && !extent.was_resident)
    }

    /// Notes the read of a resident extent.
    pub(crate) fn note_resident_read(&self, content: SegmentVersion, range: &Range<u64>) {
        let reads = &mut self.state.borrow_mut().resident_reads;
        reads.truncate(RESIDENT_READ_COUNT_MAX - 1);
        reads.push_front((content, range.clone()));
    }

    /// Returns whether a recent read of a resident extent had a position.
    pub(crate) fn was_read_recently(&self, content: SegmentVersion, position: u64) -> bool {
        self.state.borrow().resident_reads.iter().any(|(of, range)| range.contains(&position) && *of == content)
    }

    /// Returns whether no extent overlaps a range.
    pub(crate) fn is_absent(&self, content: SegmentVersion, range: &Range<u64>) -> bool {
        self.state.borrow().first_after(content, range.start).is_none_or(|(_, extent)| extent.start >= range.end)
    }

    /// Adds an absent, resident extent with the size of its buffer.
    pub(crate) fn keep_resident(&self, content: SegmentVersion, start: u64, bytes: Bytes, memory: usize) {
        let key = (content, start + bytes.len() as u64);
        let extent = Extent { start, bytes: Some(bytes), memory, is_consumed: true, was_resident: true, used_at: 0 };
        self.state.borrow_mut().put(key, extent);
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

    /// Notes that a fetch has used the extent that ends at `end`, and whether it has reached that end.
    pub(crate) fn note_served(&self, content: SegmentVersion, end: u64, has_reached_end: bool) {
        let mut state = self.state.borrow_mut();
        let Some(extent) = state.take((content, end)) else { return };
        state.put((content, end), Extent { is_consumed: extent.is_consumed || has_reached_end, ..extent });
    }

    /// Drops the least recently used extent. Returns false if the cache is empty.
    pub(crate) fn evict_one(&self) -> bool {
        let mut state = self.state.borrow_mut();
        let oldest = state.by_use.values().next().copied();
        oldest.and_then(|key| state.take(key)).is_some()
    }

    /// Drops the resident extent that ends at `end`, if there is one.
    pub(crate) fn forget_resident(&self, content: SegmentVersion, end: u64) {
        let mut state = self.state.borrow_mut();
        if state.extents.get(&(content, end)).is_some_and(|extent| extent.was_resident) {
            state.take((content, end));
        }
    }

    /// Drops the extents of a partition.
    pub(crate) fn forget(&self, partition: PartitionId) {
        let mut state = self.state.borrow_mut();
        let first = (SegmentVersion { partition, base: Offset::ZERO, generation: 0 }, 0);
        while let Some((&key, _)) = state.extents.range(first..).next().filter(|((of, _), _)| of.partition == partition)
        {
            state.take(key);
        }
    }

    /// Returns the memory of all extents, in bytes.
    pub(crate) fn bytes(&self) -> usize {
        self.state.borrow().memory
    }

    /// Returns the bytes of the extents, loaded or loading, that no fetch has read to the end. They limit the
    /// read-ahead, and an extent counts in full because its reader needs it until then.
    pub(crate) fn unread_bytes(&self) -> u64 {
        self.state.borrow().unread_bytes
    }
}

impl State {
    /// Returns the first extent that ends after a position.
    fn first_after(&self, content: SegmentVersion, position: u64) -> Option<(&Key, &Extent)> {
        self.extents.range((content, position + 1)..(content, u64::MAX)).next()
    }

    fn put(&mut self, key: Key, mut extent: Extent) {
        self.clock += 1;
        extent.used_at = self.clock;
        if !extent.is_consumed {
            self.unread_bytes += key.1 - extent.start;
        }
        if extent.bytes.is_some() {
            self.by_use.insert(extent.used_at, key);
            self.memory += extent.memory;
        }
        self.extents.insert(key, extent);
    }

    fn take(&mut self, key: Key) -> Option<Extent> {
        let extent = self.extents.remove(&key)?;
        if !extent.is_consumed {
            self.unread_bytes -= key.1 - extent.start;
        }
        self.by_use.remove(&extent.used_at);
        self.memory -= extent.memory;
        Some(extent)
    }
}
