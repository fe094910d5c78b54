//! Segment files and their two side files: opened on demand, closed by least recent use, appended by the write-back
//! tasks, synced by the recycler, and read by fetches. Lives on the owner shard. Knows offsets only from the index.
//!
//! The `.check` side file is evidence: it is written and synced with the segment, before a checkpoint may claim the
//! bytes (rules F1, J5). The `.index` is derived from the segment. It is written with it, but synced only if it
//! replaces an older content, and rebuilt if it is missing or damaged.

mod damage;
mod files;
pub(crate) mod freeing;
mod page_cache;
pub(crate) mod replaced;
mod side;
mod spares;
mod survey;
#[cfg(test)]
mod tests;
mod whole_end;

use std::cell::{Cell, RefCell};
use std::ops::Range;
use std::path::{Path, PathBuf};

use ouzel_protocol::Offset;
use ouzel_protocol::batch::parse_header;
use ouzel_protocol::mutation::Mutation;
use ouzel_runtime::sync::Semaphore;
use ouzel_runtime::{AlignedBuf, File, Fs, SharedSlice};

use page_cache::PageCacheState;
use side::SideFile;

use crate::both::both;
use crate::config::{BLOCK, INDEX_INTERVAL_BYTES};
use crate::error::{IoContext, StorageError, is_lost};
use crate::format::assignment_epoch::partition_dir;
use crate::format::check::{CHECK_RANGE_BYTES_MAX, CheckMap, CheckSlot, RangeCrc, SegmentId};
use crate::format::index::{IndexMap, IndexSlot};
use crate::format::padding;
use crate::state::partition::{BatchRef, Slices};

pub(crate) use damage::ReadRequest;
pub(crate) use files::{SegmentExtent, SegmentFiles};
pub(crate) use spares::{SPARE_KIND, Spare};
pub(crate) use whole_end::WholeEnd;

/// Largest step in which segment files grow. The first steps are smaller, so that small partitions stay small.
const GROW_BYTES_MAX: u64 = 16 * 1024 * 1024;
const GROW_BYTES_MIN: u64 = 32 * 1024;

/// Most buffers that the kernel takes in one write (IOV_MAX).
const WRITE_PARTS_MAX: usize = 1024;

/// The files of a segment, by their extension.
pub(crate) const SEGMENT_FILE_KINDS: [&str; 3] = ["segment", "check", "index"];

/// Returns the directory that has the files of a segment.
pub(crate) fn segment_dir(data_dir: &Path, id: SegmentId) -> PathBuf {
    partition_dir(data_dir, id.partition, id.arrival)
}

/// Returns the path of one file of a segment. `kind` is `segment`, `check` or `index`.
pub(crate) fn segment_path(data_dir: &Path, id: SegmentId, kind: &str) -> PathBuf {
    segment_dir(data_dir, id).join(format!("{}.{kind}", id.file_stem()))
}

/// How a segment file is enlarged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Growth {
    /// In steps, ahead of the writes.
    Preallocate,
    /// Exactly as much as the write needs, because the disk is full or the rest of it belongs to others.
    Exact,
}

/// The side files that a sync covers besides the data: the checksums, and an index that replaces an older content.
struct SideFiles {
    check: (File, PathBuf),
    index: Option<(File, PathBuf)>,
}

/// The rewrites of side files that a sync has taken on, and that are due again if it fails.
#[derive(Clone, Copy, Default)]
struct SideRewrites {
    stale_index_bytes: u64,
    has_damaged_side: bool,
}

/// Bytes of a segment as read from the disk.
struct StoredBytes {
    buf: AlignedBuf,
    /// Position of the first byte in the segment.
    start: u64,
    bytes: usize,
    /// Ranges that do not match their checksums, or have none.
    failing: Vec<CheckSlot>,
}

impl StoredBytes {
    /// Returns the bytes of `from..to`, positions in the segment.
    fn slice(&self, from: u64, to: u64) -> &[u8] {
        let at = |position: u64| (position.saturating_sub(self.start) as usize).min(self.bytes);
        self.buf.get(at(from)..at(to)).unwrap_or(&[])
    }
}

/// One open segment.
pub(crate) struct OpenSegment {
    pub(crate) id: SegmentId,
    pub(crate) path: PathBuf,
    pub(crate) data: File,
    page_cache: PageCacheState,
    pub(crate) check: RefCell<CheckMap>,
    pub(crate) index: RefCell<IndexMap>,
    check_side: RefCell<Option<SideFile>>,
    index_side: RefCell<Option<SideFile>>,
    /// Bytes of the data file with allocated space.
    allocated: Cell<u64>,
    /// One permit. A write-back and a direct write may both enlarge the file, and a step that fails shortens it again.
    growing: Semaphore,
    /// End of the furthest write, and at least of the valid bytes.
    used: Cell<u64>,
    is_name_synced: Cell<bool>,
    /// Set if data was written since the last sync.
    dirty: Cell<bool>,
    /// Set if a side file is damaged. The next sync of any partition then covers this segment.
    has_damaged_side: Cell<bool>,
    /// The rewrites that the latest sync has taken on.
    rewrites: Cell<SideRewrites>,
    max_timestamp: Cell<i64>,
    /// See [`SegmentExtent::is_repairable`].
    is_repairable: bool,
    /// The valid bytes that the file lacked when it was opened.
    missing: Range<u64>,
    /// Description of the damage that the opening has found.
    pub(crate) flaw: Option<&'static str>,
}

impl OpenSegment {
    /// Writes whole blocks at `position`, growing the file if necessary, but doesn't sync them. They only become part
    /// of the segment with `note_blocks`.
    pub(crate) async fn write_blocks(&self, position: u64, parts: Slices, growth: Growth) -> Result<(), StorageError> {
        self.grow_to(position + bytes_of(&parts), growth).await?;
        let mut position = position;
        for parts in parts.chunks(WRITE_PARTS_MAX) {
            self.data.write_parts_at(parts.to_vec(), position).await.during("write segment", &self.path)?;
            position += bytes_of(parts);
        }
        Ok(())
    }

    /// Adds written blocks at `position` to the in-memory checksums and index, and marks the segment as dirty.
    /// `batches` are those that start in the blocks. `start` is subtracted from their positions, so it is the segment's
    /// log position, or 0 if they already count from the segment's first byte.
    pub(crate) fn note_blocks(&self, position: u64, checksums: &[u32], start: u64, batches: &[BatchRef]) {
        // Set only after the write, because a sync that began meanwhile does not cover it.
        self.dirty.set(true);
        self.used.set(self.used.get().max(position + (checksums.len() * BLOCK) as u64));
        self.note_check(position, checksums);
        for batch in batches {
            self.note_batch(batch.base_offset, batch.position - start, batch.max_timestamp);
        }
    }

    /// Syncs the data file, but not the side files, so the segment stays dirty.
    pub(crate) async fn sync_data(&self) -> Result<(), StorageError> {
        self.data.fdatasync().await.during("fdatasync segment", &self.path)
    }

    /// Makes the directory entries of the data file and of its directory durable, unless an earlier call has done so.
    pub(crate) async fn sync_name(&self, fs: &Fs) -> Result<(), StorageError> {
        if !self.is_name_synced.get() {
            for directory in self.path.ancestors().skip(1).take(2) {
                match fs.sync_dir(directory).await {
                    // Somebody has removed the directory. The check of the files finds that later.
                    Err(error) if self.is_repairable && error.kind() == std::io::ErrorKind::NotFound => {}
                    synced => synced.during("sync directory", directory)?,
                }
            }
            self.is_name_synced.set(true);
        }
        Ok(())
    }

    /// Returns the length of the data file.
    pub(crate) fn allocated(&self) -> u64 {
        self.allocated.get()
    }

    /// Returns the unused bytes of the data file beyond one step of growth. Only a reused file has any.
    pub(crate) fn surplus(&self) -> u64 {
        self.allocated.get().saturating_sub(self.used.get() + self.used.get().clamp(GROW_BYTES_MIN, GROW_BYTES_MAX))
    }

    /// Truncates the file by up to `bytes` of its surplus. The segment must be sealed, and all of its blocks noted.
    pub(crate) async fn trim(&self, bytes: u64) -> std::io::Result<()> {
        let _one_at_a_time = self.growing.acquire(1).await;
        self.allocated.set(self.allocated.get() - bytes.min(self.surplus()));
        self.data.truncate(self.allocated.get()).await
    }

    /// Allocates the file at least up to `end`. With `Growth::Preallocate`, allocates ahead if the disk has room.
    async fn grow_to(&self, end: u64, growth: Growth) -> Result<(), StorageError> {
        let _one_at_a_time = self.growing.acquire(1).await;
        self.used.set(self.used.get().max(end));
        let allocated = self.allocated.get();
        if end <= allocated {
            return Ok(());
        }
        let step = allocated.clamp(GROW_BYTES_MIN, GROW_BYTES_MAX).max(end - allocated);
        if growth == Growth::Preallocate {
            match self.data.allocate(allocated, step).await {
                // The step is optional, only the piece itself must fit. Some file systems keep the space that they
                // found before there was no more.
                Err(error) if error.kind() == std::io::ErrorKind::StorageFull => {
                    self.data.truncate(allocated).await.during("allocate segment", &self.path)?;
                }
                other => {
                    other.during("allocate segment", &self.path)?;
                    self.allocated.set(allocated + step);
                    return Ok(());
                }
            }
        }
        self.data.allocate(allocated, end - allocated).await.during("allocate segment", &self.path)?;
        self.allocated.set(end);
        Ok(())
    }

    /// Adds the checksums, in ranges as large as the format allows.
    fn note_check(&self, position: u64, checksums: &[u32]) {
        const RANGE_BLOCKS: usize = CHECK_RANGE_BYTES_MAX as usize / BLOCK;
        let mut check = self.check.borrow_mut();
        let mut at = position;
        for blocks in checksums.chunks(RANGE_BLOCKS) {
            let mut range = RangeCrc::new(self.id, at);
            blocks.iter().for_each(|block| range.update_block(*block));
            check.push(CheckSlot { position: at as u32, length: range.length() as u32, crc: range.finish() });
            at += range.length();
        }
    }

    /// Raises the largest timestamp, and indexes the batch if it is far enough from the last indexed one.
    fn note_batch(&self, offset: Offset, position: u64, max_timestamp: i64) {
        let mut index = self.index.borrow_mut();
        let far = index.slots().last().is_none_or(|last| position >= last.position + INDEX_INTERVAL_BYTES);
        if far && position > 0 {
            index.push(IndexSlot { offset, position, max_timestamp_before: self.max_timestamp.get() });
        }
        self.max_timestamp.set(self.max_timestamp.get().max(max_timestamp));
    }

    /// Makes all noted blocks durable: writes the side file, then syncs it and the data. May write the index too, but
    /// only syncs it if it replaces older content. Does nothing unless the segment is dirty. Returns the number of
    /// fdatasyncs.
    pub(crate) async fn sync(&self) -> Result<u64, StorageError> {
        if !self.dirty.replace(false) {
            return Ok(0);
        }
        let synced = self.sync_all().await;
        if synced.is_err() {
            // Nothing that was dirty is known to be durable, so the next sync must cover it again.
            self.mark_dirty();
        }
        synced
    }

    /// Does the first half of a [`sync`](Self::sync): writes the side files and marks the segment as clean, but syncs
    /// nothing. The caller must then sync the whole file system. Returns the data file, or `None` if the segment wasn't
    /// dirty.
    pub(crate) async fn prepare_syncfs(&self) -> Result<Option<File>, StorageError> {
        if !self.dirty.replace(false) {
            return Ok(None);
        }
        match self.write_sides().await {
            Ok(_) => Ok(Some(self.data.clone())),
            Err(error) => {
                self.mark_dirty();
                Err(error)
            }
        }
    }

    /// Marks the segment as dirty again after a failed sync, including that of the file system after
    /// [`prepare_syncfs`](Self::prepare_syncfs). The next sync repeats any rewrite of a stale or damaged side file.
    pub(crate) fn mark_dirty(&self) {
        self.dirty.set(true);
        let rewrites = self.rewrites.take();
        if let Some(side) = self.index_side.borrow_mut().as_mut() {
            side.stale = side.stale.max(rewrites.stale_index_bytes);
        }
        if rewrites.has_damaged_side {
            self.rewrite_check();
        }
    }

    /// Writes the side file, and the index if that is worthwhile. Returns the files that must be synced.
    async fn write_sides(&self) -> Result<SideFiles, StorageError> {
        let has_damaged_side = self.has_damaged_side.replace(false);
        let stale_index_bytes = self.index_side.borrow().as_ref().map_or(0, |side| side.stale);
        self.rewrites.set(SideRewrites { stale_index_bytes, has_damaged_side });

        let check = self.check.borrow().to_bytes();
        let index = self.index.borrow().to_bytes();
        let mut check_side = self.check_side.take().expect("one sync at a time");
        let appended = check_side.append(&check).await;
        let check_file = check_side.created().await;
        let check_path = check_side.path.clone();
        *self.check_side.borrow_mut() = Some(check_side);
        appended?;
        let check_file = check_file?;
        let mut index_side = self.index_side.take().expect("one sync at a time");
        let appended = if index_side.is_worth_writing(index.len()) { index_side.append(&index).await } else { Ok(()) };
        // Slots of an older content look valid. They must be overwritten durably before a checkpoint can make the bytes
        // they point at valid again.
        let is_stale = std::mem::take(&mut index_side.stale) > 0;
        let index = index_side.file.clone().filter(|_| is_stale).map(|file| (file, index_side.path.clone()));
        *self.index_side.borrow_mut() = Some(index_side);
        appended?;
        Ok(SideFiles { check: (check_file, check_path), index })
    }

    async fn sync_all(&self) -> Result<u64, StorageError> {
        let SideFiles { check: (check_file, check_path), index } = self.write_sides().await?;
        if Mutation::NoFdatasync.is_active() {
            return Ok(0);
        }
        let stale = index.is_some();
        if let Some((index_file, index_path)) = index {
            index_file.fdatasync().await.during("fdatasync index", &index_path)?;
        }
        // Both at once, because the file system then commits its own journal only once.
        let (data, side) = both(self.data.fdatasync(), check_file.fdatasync()).await;
        data.during("fdatasync segment", &self.path)?;
        side.during("fdatasync side file", &check_path)?;
        Ok(2 + u64::from(stale))
    }

    /// Reads the stored bytes that cover `from..to` and checks them. Returns them with the position of their first byte
    /// and their number. The error names the position of the first range that does not match its checksum.
    pub(crate) async fn read(&self, from: u64, to: u64) -> Result<(AlignedBuf, u64, usize), StorageError> {
        self.read_through(&self.data, from, to).await
    }

    /// Does the same as [`read`](Self::read), with one of the two handles of the data file.
    pub(crate) async fn read_through(
        &self,
        file: &File,
        from: u64,
        to: u64,
    ) -> Result<(AlignedBuf, u64, usize), StorageError> {
        let StoredBytes { buf, start, bytes, failing } = self.read_as_is_through(file, from, to).await?;
        let Some(slot) = failing.first() else { return Ok((buf, start, bytes)) };
        let range = buf.get((u64::from(slot.position) - start) as usize..).unwrap_or(&[]);
        let range = range.get(..slot.length as usize).unwrap_or(range);
        let detail = self.check.borrow().verify(slot, range).map_or_else(|error| error.to_string(), |()| String::new());
        Err(self.corrupt(u64::from(slot.position), detail))
    }

    /// Reads the stored bytes that cover `from..to`, and finds the ranges that do not match their checksums. If the
    /// file ends early, the missing bytes are read as zeros. So are unreadable bytes of a replicated partition.
    async fn read_as_is(&self, from: u64, to: u64) -> Result<StoredBytes, StorageError> {
        self.read_as_is_through(&self.data, from, to).await
    }

    async fn read_as_is_through(&self, file: &File, from: u64, to: u64) -> Result<StoredBytes, StorageError> {
        let slots: Vec<CheckSlot> = self.check.borrow().ranges_covering(from, to).to_vec();
        let (Some(first), Some(last)) = (slots.first(), slots.last()) else {
            return Err(self.corrupt(from, "no checksum covers these bytes"));
        };
        let start = u64::from(first.position);
        let end = last.end();
        let bytes = (end - start) as usize;
        let padded = bytes.next_multiple_of(BLOCK);
        let (read, mut buf) = match file.read_new(padded, start).await {
            Err(error) if self.is_repairable && is_lost(&error) => (padded, AlignedBuf::zeroed(padded)),
            read => read.during("read segment", &self.path)?,
        };
        if read < bytes {
            buf[read..].fill(0);
        }
        let check = self.check.borrow();
        let holds = |slot: &CheckSlot| {
            let at = (u64::from(slot.position) - start) as usize;
            check.verify(slot, &buf[at..at + slot.length as usize]).is_ok()
        };
        let failing = slots.iter().filter(|slot| !holds(slot)).copied().collect();
        Ok(StoredBytes { buf, start, bytes, failing })
    }

    /// Builds the error for damage at `position` in this segment. Records nothing.
    pub(crate) fn corrupt(&self, position: u64, detail: impl std::fmt::Display) -> StorageError {
        let detail = format!("partition {} segment {}: {detail}", self.id.partition, self.id.base);
        StorageError::corrupt("segment", &self.path, position, detail)
    }

    /// Completes the index by a scan of the batches behind its last slot. After a crash, the end of the index may be
    /// missing, and only that part is read again. Skips damaged batches as long as their ends are known.
    async fn complete_index(&self, valid_bytes: u64) -> Result<(), StorageError> {
        const SCAN_BYTES: u64 = 1024 * 1024;
        /// Enough for the largest batch and the next one.
        const SCAN_BYTES_MAX: u64 = 128 * 1024 * 1024;
        let last = self.index.borrow().slots().last().copied();
        let (mut position, mut offset) = last.map_or((0, self.id.base), |slot| (slot.position, slot.offset));
        self.max_timestamp.set(last.map_or(i64::MIN, |slot| slot.max_timestamp_before));
        if valid_bytes.saturating_sub(position) <= 2 * INDEX_INTERVAL_BYTES {
            return Ok(());
        }
        let mut scan_bytes = SCAN_BYTES;
        while position + ouzel_protocol::batch::BATCH_HEADER_BYTES as u64 <= valid_bytes {
            let end = (position + scan_bytes).min(valid_bytes);
            let stored = self.read_as_is(position, end).await?;
            let before = position;
            let window_end = stored.start + stored.bytes as u64;
            if stored.failing.is_empty() {
                // Zeros are the padding of a rolled segment. A header that the window cuts is read again.
                loop {
                    position += padding::length(stored.slice(position, window_end)) as u64;
                    let Ok(header) = parse_header(stored.slice(position, window_end)) else { break };
                    self.note_batch(header.base_offset, position, header.max_timestamp);
                    (position, offset) = (position + header.total_bytes() as u64, header.end_offset());
                }
            } else {
                for piece in self.survey(stored.slice(before, window_end), offset, None) {
                    if let Some(header) = &piece.header {
                        self.note_batch(header.base_offset, before + piece.at as u64, header.max_timestamp);
                    }
                    (position, offset) = (before + piece.end_at as u64, piece.end);
                }
            }
            if position > before {
                scan_bytes = SCAN_BYTES;
            } else if stored.failing.is_empty() || end == valid_bytes || scan_bytes >= SCAN_BYTES_MAX {
                return Ok(());
            } else {
                scan_bytes *= 2;
            }
        }
        Ok(())
    }
}

fn bytes_of(parts: &[SharedSlice]) -> u64 {
    parts.iter().map(|part| part.len() as u64).sum()
}

/// Reads the whole content of a small file.
pub(crate) async fn read_all(file: &File, path: &Path) -> Result<Vec<u8>, StorageError> {
    let bytes = file.len().await.during("size file", path)? as usize;
    if bytes == 0 {
        return Ok(Vec::new());
    }
    let padded = bytes.next_multiple_of(BLOCK);
    let (read, buf) = file.read_new(padded, 0).await.during("read file", path)?;
    Ok(buf[..read.min(bytes)].to_vec())
}
