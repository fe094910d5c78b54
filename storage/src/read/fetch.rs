//! Reads for consumers that are behind, through the host's page cache. Lives on the owner shard.
//!
//! A *resident* extent needs no disk (`segment/page_cache.rs`), so the fetch copies it immediately, and keeps it only
//! if another fetch is likely to want it soon. Other extents wait for a turn, are read ahead, and are shared
//! (`state/read_cache.rs`). Every read is checked.
//!
//! The index tells where batches begin, so an extent is read once and has only whole batches. All special cases take
//! the plain, direct read of `read.rs`: the end of a segment, damage, a lack of memory.

use std::ops::Range;
use std::rc::Rc;

use bytes::Bytes;
use ouzel_protocol::{Offset, PartitionId};
use ouzel_runtime::pace;

use crate::config::INDEX_INTERVAL_BYTES;
use crate::core::Core;
use crate::error::StorageError;
use crate::format::padding;
use crate::read::selection::Selection;
use crate::read::{self, DiskPlan};
use crate::segment::OpenSegment;
use crate::state::partition::{Phase, SharedPartition};
use crate::state::read_cache::{CacheLookup, SegmentVersion};

/// Largest read from the disk, unless one batch is larger.
const EXTENT_BYTES_MAX: usize = 2 * 1024 * 1024;
/// Fetches that are read ahead of a sequential reader. A fixed number of bytes would let a few readers with small
/// fetches fill the read cache.
const AHEAD_FETCH_COUNT: usize = 4;
/// Largest read-ahead of one reader.
const AHEAD_BYTES_MAX: usize = 2 * EXTENT_BYTES_MAX;
/// Bytes that one fetch returns for a partition, unless one batch is larger.
const FETCH_BYTES_MAX: usize = 4 * 1024 * 1024;
/// The same for a resident extent while somebody appends. Larger copies would hold up the clients at the tail.
const RESIDENT_BESIDE_APPENDS_BYTES_MAX: usize = 1024 * 1024;
/// Size of the resident extent that consecutive small fetches share. A checksum covers up to 64 KiB, so on its own a
/// fetch of 16 KiB would copy and check about nine times the bytes that it returns.
const WIDE_EXTENT_BYTES: usize = 256 * 1024;
/// Largest fetch that counts as small.
const SMALL_FETCH_BYTES_MAX: usize = WIDE_EXTENT_BYTES / 4;

/// See [`crate::Store::fetch`].
pub(crate) async fn fetch(
    core: &Rc<Core>,
    id: PartitionId,
    from: Offset,
    bytes_max: usize,
    at_least_one: bool,
) -> Result<Vec<Bytes>, StorageError> {
    let plan = |bytes_max| read::plan(&core.partitions.find(id)?.borrow(), from, bytes_max, at_least_one);
    let bytes_max = bytes_max.min(FETCH_BYTES_MAX);
    let first = plan(bytes_max)?;
    let Some(disk) = first.disk() else { return read::execute(core, first).await };

    if let Some(reader) = Reader::open(core, disk).await
        && let Some(parts) = reader.read().await
    {
        // The partition may have been dropped meanwhile.
        core.partitions.find(id)?;
        return Ok(parts);
    }

    drop(first);
    let turn = core.background.turn().await;
    read::execute(core, plan(turn.bytes(core.background.read_bytes(bytes_max)))?).await
}

/// See [`crate::Store::prefetch`].
pub(crate) fn prefetch(core: &Rc<Core>, id: PartitionId, from: Offset, bytes_max: usize) {
    let Ok(handle) = core.partitions.find(id) else { return };
    let Ok(plan) = read::plan(&handle.borrow(), from, bytes_max.min(FETCH_BYTES_MAX), true) else { return };
    if !plan.needs_disk() || !may_read_ahead(core) {
        return;
    }

    let core = core.clone();
    core.shard.clone().spawn(async move {
        if let Some(disk) = plan.disk()
            && let Some(reader) = Reader::open(&core, disk).await
            && reader.resident_extent().is_none()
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
    partition: SharedPartition,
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
        let partition = core.partitions.find(id.partition).ok()?;
        let segment = core.open_segment(plan.segment).await.ok()?;
        let content = SegmentVersion { partition: id.partition, base: id.base, generation: id.generation };
        let start = segment.index.borrow().floor_by_offset(plan.request.from).map_or(0, |slot| slot.position);
        Some(Self { core, plan, partition, segment, content, start })
    }

    /// Returns the wanted batches, or `None` if the first one needs the plain read.
    async fn read(&self) -> Option<Vec<Bytes>> {
        match self.read_resident().await {
            Some(parts) => Some(parts),
            None => self.read_shared().await,
        }
    }

    /// Returns the wanted batches if the page cache has them, and they match their checksums.
    async fn read_resident(&self) -> Option<Vec<Bytes>> {
        // The shard itself makes the copy, and a fetch may have many partitions.
        pace().await;
        let range = self.resident_extent()?;
        let (bytes, private_memory) = match self.core.reads.find(self.content, self.start) {
            CacheLookup::Ready(bytes) => {
                self.core.metrics.read_memory();
                (bytes, 0)
            }
            _ => self.copy_resident(range).await?,
        };

        let (selection, end) = self.select(&bytes, 0, self.plan.request.bytes_max)?;
        if private_memory == 0 {
            self.core.reads.note_served(self.content, self.start + bytes.len() as u64, end == bytes.len());
        }
        if selection.bytes() == 0 && end == bytes.len() {
            return None;
        }

        // A response pays only for its records, so a few of them must not keep the whole buffer alive.
        if selection.bytes() < private_memory / 4 * 3 {
            return Some(selection.parts(&bytes).map(|part| Bytes::copy_from_slice(&part)).collect());
        }
        Some(selection.parts(&bytes).collect())
    }

    /// Reads and checks a resident extent. Returns its bytes, and the memory of them that no cache counts.
    async fn copy_resident(&self, wanted: Range<u64>) -> Option<(Bytes, usize)> {
        let core = self.core;
        let wide = self.wide_extent(&wanted);
        let is_repeated = core.reads.was_read_recently(self.content, wanted.start);
        if wide.is_some() && !is_repeated {
            // A lone reader is done with its last extent. Reusing its memory beats cycling through the whole cache.
            core.reads.forget_resident(self.content, wanted.start);
        }
        let is_worth_keeping = wide.is_some() || is_repeated;
        let range = wide.unwrap_or(wanted);

        let (buf, within) = self.segment.read_resident(&range).await?;
        let memory = buf.len();
        core.reads.note_resident_read(self.content, &range);
        core.metrics.count(|stats| stats.read_bytes += memory as u64);
        core.metrics.read_disk();

        if !(is_worth_keeping && core.reads.is_absent(self.content, &range) && self.may_cache(memory)) {
            return Some((Bytes::from(buf).slice(within), memory));
        }

        let bytes = Bytes::from(core.cache.adopt(buf).slice(within));
        core.reads.keep_resident(self.content, range.start, bytes.clone(), memory);
        core.evict();
        Some((bytes, 0))
    }

    /// Returns the extent for this fetch, if the page cache probably has it.
    fn resident_extent(&self) -> Option<Range<u64>> {
        let request = &self.plan.request;
        let most =
            if self.core.background.has_recent_appends() { RESIDENT_BESIDE_APPENDS_BYTES_MAX } else { FETCH_BYTES_MAX };
        let range = self.extent(self.start, request.bytes_max.min(most), request.valid)?;
        let fits = range.end - range.start <= FETCH_BYTES_MAX as u64 && self.may_fit(&range, 0, request.bytes_max);
        (fits && self.segment.was_fetched(&range)).then_some(range)
    }

    /// Returns a resident extent that also has the bytes of the next fetches, if this one is small and continues a
    /// recent read. Only a few reads count as recent, so these extents cannot push each other out of the cache.
    fn wide_extent(&self, wanted: &Range<u64>) -> Option<Range<u64>> {
        let reads = &self.core.reads;
        if self.plan.request.bytes_max > SMALL_FETCH_BYTES_MAX
            || !reads.was_read_recently(self.content, wanted.start.saturating_sub(1))
        {
            return None;
        }

        let CacheLookup::Absent { next } = reads.find(self.content, wanted.start) else { return None };
        let wide = self.shared_extent(wanted.start, WIDE_EXTENT_BYTES, next)?;
        (wide.end > wanted.end && self.segment.was_fetched(&wide)).then_some(wide)
    }

    /// Returns whether the fetch continues an extent that came from the disk.
    fn is_sequential(&self) -> bool {
        self.core.reads.has_from_disk(self.content, self.start.saturating_sub(1))
    }

    /// Returns the wanted batches from the read cache, or `None` if it cannot have the first one.
    async fn read_shared(&self) -> Option<Vec<Bytes>> {
        let reads = &self.core.reads;
        let bytes_max = self.core.background.read_bytes(self.plan.request.bytes_max);
        if self.is_sequential() {
            let ahead_bytes = (AHEAD_FETCH_COUNT * bytes_max).clamp(WIDE_EXTENT_BYTES, AHEAD_BYTES_MAX);
            self.read_ahead(self.start..self.start + ahead_bytes as u64, ahead_bytes);
        }

        let mut parts = Vec::new();
        let mut position = self.start;
        let mut taken = 0;
        let mut loaded = None;
        let mut has_waited = false;
        let is_full = loop {
            match reads.find(self.content, position) {
                CacheLookup::Ready(bytes) => {
                    let (selection, end) = self.select(&bytes, taken, bytes_max)?;
                    self.segment.note_fetched(&(position..position + end as u64));
                    (position, taken) = (position + bytes.len() as u64, taken + selection.bytes());
                    reads.note_served(self.content, position, end == bytes.len());
                    parts.extend(selection.parts(&bytes));
                    if end < bytes.len() {
                        break true;
                    }
                }
                // A response that is half full does not wait for the disk.
                _ if taken > bytes_max / 2 => break true,
                CacheLookup::Loading { .. } => {
                    has_waited = true;
                    reads.loaded.notified().await;
                }
                // The read has failed, or its extent is evicted already.
                CacheLookup::Absent { .. } if loaded == Some(position) => break false,
                CacheLookup::Absent { next } => {
                    let Some(range) = self.shared_extent(position, bytes_max - taken, next) else { break false };
                    if !self.may_fit(&range, taken, bytes_max) {
                        break true;
                    }
                    self.load(range);
                    loaded = Some(position);
                }
            }
        };

        if taken == 0 && !is_full {
            return None;
        }

        if has_waited {
            self.core.metrics.read_disk()
        } else {
            self.core.metrics.read_memory()
        }
        Some(parts)
    }

    /// Returns whether an extent may fit beside `taken` bytes. If not, it has a batch that is too large. The few
    /// small batches before that one are not worth a read, and wait for the same later fetch.
    fn may_fit(&self, range: &Range<u64>, taken: usize, bytes_max: usize) -> bool {
        (taken == 0 && self.plan.request.at_least_one)
            || range.end - range.start <= (bytes_max - taken) as u64 + 2 * INDEX_INTERVAL_BYTES
    }

    /// Returns the wanted batches that fit beside `taken` bytes, and the position at which the search has ended.
    /// Returns `None` if the bytes are no batches.
    fn select(&self, bytes: &[u8], taken: usize, bytes_max: usize) -> Option<(Selection, usize)> {
        let request = &self.plan.request;
        let mut selection = Selection::default();
        for found in padding::batches(bytes) {
            let (at, header) = found.ok()?;
            if header.end_offset() <= request.from {
                continue;
            }

            let before = taken + selection.bytes();
            let fits = before + header.total_bytes() <= bytes_max || (before == 0 && request.at_least_one);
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
                    let Some(range) = self.shared_extent(start, bytes, next) else { return };
                    self.load(range.clone());
                    range.end
                }
            };
        }
    }

    /// Returns an [`extent`](Self::extent) for the read cache, or `None` if the cache may not take it.
    fn shared_extent(&self, start: u64, bytes: usize, limit: u64) -> Option<Range<u64>> {
        let range = self.extent(start, bytes.min(EXTENT_BYTES_MAX).min(self.core.cache.read_share() / 8), limit)?;
        self.may_cache((range.end - range.start) as usize).then_some(range)
    }

    /// Returns whether the read cache may take an extent.
    fn may_cache(&self, bytes: usize) -> bool {
        // A later copy of a dropped partition has other bytes under the same key.
        if self.partition.borrow().phase == Phase::Closed {
            return false;
        }

        let cache = &self.core.cache;
        // Slow clients keep whole extents alive with small parts of them. That memory must not block producers.
        bytes <= cache.read_share() / 2 && self.core.evicted_bytes() + bytes <= cache.budget() / 4
    }

    /// Returns the extent from `start` to the last indexed batch within `bytes`, or else to the next indexed batch.
    /// Returns `None` if that is beyond `limit` or the synced bytes.
    fn extent(&self, start: u64, bytes: usize, limit: u64) -> Option<Range<u64>> {
        let index = self.segment.index.borrow();
        let limit = limit.min(self.plan.request.valid);
        let wish = limit.min(start + bytes as u64);
        let end = index.last_start_within(wish).filter(|end| *end > start).or(index.next_start_after(start))?;
        (end <= limit).then_some(start..end)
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

/// Reads an extent for the read cache, in a turn. Returns its bytes and the size of their buffer, or `None` after an
/// error. The plain read reports errors.
async fn read_extent(core: &Core, segment: &OpenSegment, range: &Range<u64>) -> Option<(Bytes, usize)> {
    let file = segment.cached(&core.shard.fs()).await.unwrap_or(&segment.data);
    let (buf, start, bytes) = core.background.read(segment.read_through(file, range.start, range.end)).await.ok()?;
    let memory = buf.len();
    core.note_read(memory);

    let within = range.start.checked_sub(start)? as usize..(range.end - start) as usize;
    (within.end <= bytes).then(|| (Bytes::from(core.cache.adopt(buf).slice(within)), memory))
}
