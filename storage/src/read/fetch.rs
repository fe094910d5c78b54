//! Reads for consumers that are behind: through the shared cache (`state/read_cache.rs`), and ahead of a sequential
//! reader. The host's page cache is a second level below it. Lives on the owner shard.
//!
//! The index tells where batches begin, so an extent is read once and has only whole batches. All special cases take
//! the plain, direct read of `read.rs`: the end of a segment, damage, a lack of memory.

use std::ops::Range;
use std::rc::Rc;

use bytes::Bytes;
use ouzel_protocol::{Offset, PartitionId};

use crate::config::INDEX_INTERVAL_BYTES;
use crate::core::Core;
use crate::error::StorageError;
use crate::format::padding;
use crate::read::selection::Selection;
use crate::read::{self, DiskPlan};
use crate::segment::OpenSegment;
use crate::state::read_cache::{CacheLookup, SegmentVersion};

/// Largest read from a segment, unless one batch is larger.
const EXTENT_BYTES_MAX: usize = 2 * 1024 * 1024;
/// Bytes that are read ahead of a sequential reader.
const AHEAD_BYTES: u64 = 2 * EXTENT_BYTES_MAX as u64;
/// Bytes that one fetch returns for a partition, unless one batch is larger.
const FETCH_BYTES_MAX: usize = 4 * 1024 * 1024;

/// See [`crate::Store::fetch`].
pub(crate) async fn fetch(
    core: &Rc<Core>,
    id: PartitionId,
    from: Offset,
    bytes_max: usize,
    at_least_one: bool,
) -> Result<Vec<Bytes>, StorageError> {
    let plan = |bytes_max| read::plan(&core.partitions.find(id)?.borrow(), from, bytes_max, at_least_one);
    // Large responses would hold up the clients at the tail, even if they come from memory.
    let bytes_max = bytes_max.min(core.background.read_bytes(FETCH_BYTES_MAX));
    let first = plan(bytes_max)?;
    let Some(disk) = first.disk() else { return read::execute(core, first).await };

    if let Some(reader) = Reader::open(core, disk).await
        && let Some(parts) = reader.collect().await
    {
        // The partition may have been dropped meanwhile.
        core.partitions.find(id)?;
        return Ok(parts);
    }

    drop(first);
    let turn = core.background.turn().await;
    read::execute(core, plan(turn.bytes(bytes_max))?).await
}

/// See [`crate::Store::prefetch`].
pub(crate) fn prefetch(core: &Rc<Core>, id: PartitionId, from: Offset, bytes_max: usize) {
    let Ok(handle) = core.partitions.find(id) else { return };
    let Ok(plan) = read::plan(&handle.borrow(), from, bytes_max, true) else { return };
    if !plan.needs_disk() || !may_read_ahead(core) {
        return;
    }

    let core = core.clone();
    core.shard.clone().spawn(async move {
        if let Some(disk) = plan.disk()
            && let Some(reader) = Reader::open(&core, disk).await
        {
            reader.read_ahead(reader.start..reader.start + 1, bytes_max);
        }
    });
}

/// Returns whether the disk is free for reads that nobody waits for, and their extents will stay until they are used.
fn may_read_ahead(core: &Core) -> bool {
    core.background.is_wide() && core.reads.unread_bytes() < core.cache.read_share() as u64 / 2
}

/// One fetch in one segment.
struct Reader<'a> {
    core: &'a Rc<Core>,
    plan: &'a DiskPlan,
    segment: Rc<OpenSegment>,
    content: SegmentVersion,
    /// Position of the last indexed batch at or before the first wanted one.
    start: u64,
}

impl<'a> Reader<'a> {
    async fn open(core: &'a Rc<Core>, plan: &'a DiskPlan) -> Option<Self> {
        if plan.request.valid <= INDEX_INTERVAL_BYTES {
            return None;
        }

        let id = plan.segment;
        let segment = core.open_segment(plan.segment).await.ok()?;
        let content = SegmentVersion { partition: id.partition, base: id.base, generation: id.generation };
        let start = segment.index.borrow().floor_by_offset(plan.request.from).map_or(0, |slot| slot.position);
        Some(Self { core, plan, segment, content, start })
    }

    /// Returns the wanted batches, or `None` if the cache cannot have the first one.
    async fn collect(&self) -> Option<Vec<Bytes>> {
        let reads = &self.core.reads;
        let request = &self.plan.request;
        let behind_bytes = self.plan.log_bytes.saturating_sub(self.start);
        reads.note_fetch(self.content, self.start, behind_bytes, self.core.shard.now());

        let before = reads.find(self.content, self.start.saturating_sub(1));
        if matches!(before, CacheLookup::Ready(_)) {
            self.read_ahead(self.start..self.start + AHEAD_BYTES, EXTENT_BYTES_MAX);
        }

        let mut parts = Vec::new();
        let mut position = self.start;
        let mut taken = 0;
        let mut loaded = None;
        let mut awaited = None;
        let is_full = loop {
            match reads.find(self.content, position) {
                CacheLookup::Ready(bytes) => {
                    let (selection, end) = self.select(&bytes, taken)?;
                    (position, taken) = (position + bytes.len() as u64, taken + selection.bytes());
                    reads.note_served(self.content, position, selection.bytes());
                    parts.extend(selection.parts(&bytes));
                    if end < bytes.len() {
                        break true;
                    }
                    reads.note_passed(self.content, position, self.core.cache.budget());
                }
                // A response that is half full does not wait for the disk.
                _ if taken > request.bytes_max / 2 => break true,
                CacheLookup::Loading { end } => {
                    if awaited.replace(end) != Some(end) {
                        reads.note_awaited(self.content, end);
                    }
                    reads.loaded.notified().await;
                }
                // The read has failed, or its extent is evicted already.
                CacheLookup::Absent { .. } if loaded == Some(position) => break false,
                CacheLookup::Absent { next } => {
                    let left = request.bytes_max - taken;
                    let may_fit = |range: &Range<u64>| {
                        (taken == 0 && request.at_least_one)
                            || range.end - range.start <= left as u64 + 2 * INDEX_INTERVAL_BYTES
                    };
                    let Some(range) = self.extent(position, left, next).filter(may_fit) else { break false };
                    self.load(range);
                    loaded = Some(position);
                }
            }
        };

        if taken == 0 && !is_full {
            return None;
        }

        if awaited.is_some() {
            self.core.metrics.read_disk()
        } else {
            self.core.metrics.read_memory()
        }
        Some(parts)
    }

    /// Returns the wanted batches that fit beside `taken` bytes, and the position at which the search has ended.
    /// Returns `None` if the bytes are no batches.
    fn select(&self, bytes: &[u8], taken: usize) -> Option<(Selection, usize)> {
        let request = &self.plan.request;
        let mut selection = Selection::default();
        for found in padding::batches(bytes) {
            let (at, header) = found.ok()?;
            if header.end_offset() <= request.from {
                continue;
            }

            let before = taken + selection.bytes();
            let fits = before + header.total_bytes() <= request.bytes_max || (before == 0 && request.at_least_one);
            if !fits || header.base_offset >= request.end_offset {
                return Some((selection, at));
            }
            selection.add(at..at + header.total_bytes());
        }
        Some((selection, bytes.len()))
    }

    /// Begins to read the absent parts of a range, in extents of about `bytes`.
    fn read_ahead(&self, Range { mut start, end }: Range<u64>, bytes: usize) {
        while start < end && may_read_ahead(self.core) {
            start = match self.core.reads.find(self.content, start) {
                CacheLookup::Ready(bytes) => start + bytes.len() as u64,
                CacheLookup::Loading { end } => end,
                CacheLookup::Absent { next } => {
                    let Some(range) = self.extent(start, bytes, next) else { return };
                    self.load(range.clone());
                    range.end
                }
            };
        }
    }

    /// Returns the extent from `start` to the last indexed batch within `bytes`, or else to the next indexed batch.
    /// Returns `None` if that is beyond `limit` or the synced bytes, or if the cache has no memory for it.
    fn extent(&self, start: u64, bytes: usize, limit: u64) -> Option<Range<u64>> {
        let index = self.segment.index.borrow();
        let share = self.core.cache.read_share();
        let limit = limit.min(self.plan.request.valid);
        let wish = limit.min(start + bytes.min(EXTENT_BYTES_MAX).min(share / 8) as u64);
        let end = index.last_start_within(wish).filter(|end| *end > start).or(index.next_start_after(start))?;

        // Slow clients keep whole extents alive with small parts of them. That memory must not block producers.
        let has_memory = self.core.evicted_bytes() + (end - start) as usize <= share / 2;
        (end <= limit && has_memory).then_some(start..end)
    }

    /// Reads an extent in a task of its own, because other fetches may wait for it after this one is dropped.
    fn load(&self, range: Range<u64>) {
        let core = self.core.clone();
        let segment = self.segment.clone();
        let content = self.content;
        core.reads.begin(content, &range);

        self.core.shard.spawn(async move {
            let read = read_extent(&core, &segment, &range).await;
            core.evict();
            core.reads.end(content, &range, read);
        });
    }
}

/// Returns the checked bytes of an extent and the size of their buffer, or `None` after an error. The plain read
/// reports errors.
async fn read_extent(core: &Core, segment: &OpenSegment, range: &Range<u64>) -> Option<(Bytes, usize)> {
    let file = segment.cached(&core.shard.fs()).await;
    let (buf, start, bytes) = core.background.read(segment.read_through(file, range.start, range.end)).await.ok()?;
    core.note_read(bytes);

    let memory = buf.len();
    let within = range.start.checked_sub(start)? as usize..(range.end - start) as usize;
    (within.end <= bytes).then(|| (Bytes::from(core.cache.adopt(buf).slice(within)), memory))
}
