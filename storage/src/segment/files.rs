//! The table of a shard's open segments. It knows which segments are open, being opened, or to be closed or synced
//! first. Owns the limit of open segments, the turn to sync them, and the list of directories with unsynced entries.
//! Never reads or writes a segment's bytes. Lives on the owner shard.

mod existing;

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;

use futures_util::future::{LocalBoxFuture, join_all};
use ouzel_protocol::mutation::Mutation;
use ouzel_protocol::{Offset, PartitionId};
use ouzel_runtime::sync::{Notify, Permit, Semaphore};
use ouzel_runtime::{File, FileSystem, Instant, OpenMode, Shard};

use super::page_cache::PageCacheState;
use super::side::{SideFile, create_file};
use super::spares::{SPARE_KIND, Spares};
use super::{OpenSegment, SEGMENT_FILE_KINDS, segment_dir, segment_path};
use crate::error::{IoContext, StorageError, if_there};
use crate::format::assignment_epoch::Arrival;
use crate::format::check::{CheckMap, SegmentId};
use crate::format::index::IndexMap;
use crate::space::reserve::with_previous_reserves;

/// Segments that may be opened at once, however few may stay open.
const OPENING_COUNT_MIN: usize = 4;
/// Segments that a start syncs at once. They share the flushes of the disk, and no commit waits behind them yet.
const SYNCS_IN_FLIGHT_AT_START: usize = 64;

/// The open segments of a shard. The least recently used ones are closed first.
pub(crate) struct SegmentFiles {
    shard: Shard,
    data_dir: PathBuf,
    open_max: Cell<usize>,
    open: RefCell<BTreeMap<SegmentKey, (u64, Rc<OpenSegment>)>>,
    /// Segments that are being opened, and whether each was forgotten meanwhile. The opening may then have found the
    /// files of a segment that was removed.
    opening: RefCell<BTreeMap<SegmentKey, bool>>,
    opened: Notify,
    clock: Cell<u64>,
    /// Partitions whose directory is known to exist.
    directories: RefCell<BTreeSet<PartitionId>>,
    /// Directories with entries that are not synced yet.
    unsynced_directories: RefCell<BTreeSet<PathBuf>>,
    /// One permit: one task at a time syncs segments.
    syncing: Semaphore,
    /// Until this time segments are synced one by one, however many there are.
    synced_apart_until: Cell<Instant>,
    /// The file system of the segments, once it is open.
    file_system: RefCell<Option<Rc<FileSystem>>>,
    pub(crate) spares: Spares,
}

/// The facts of the log that the opening of a segment needs.
#[derive(Clone, Copy)]
pub(crate) struct SegmentExtent {
    /// Bytes that were written into the file.
    pub(crate) valid_bytes: u64,
    /// Largest timestamp of their batches, in milliseconds.
    pub(crate) max_timestamp: i64,
    /// Set if a repair can restore lost bytes. Files that are missing or unreadable then count as empty, so that their
    /// records are damaged as any others, and appends continue behind them.
    pub(crate) is_repairable: bool,
}

/// Partition, arrival, base offset and generation.
type SegmentKey = (PartitionId, Arrival, Offset, u32);

fn key_of(id: SegmentId) -> SegmentKey {
    (id.partition, id.arrival, id.base, id.generation)
}

/// A segment that is being opened. Dropping it ends the opening, also after an error.
struct OpenGuard<'a> {
    files: &'a SegmentFiles,
    key: SegmentKey,
}

impl Drop for OpenGuard<'_> {
    fn drop(&mut self) {
        self.files.opening.borrow_mut().remove(&self.key);
        self.files.opened.notify_all();
    }
}

impl SegmentFiles {
    pub(crate) fn new(shard: &Shard, data_dir: &Path, open_max: usize) -> Self {
        Self {
            shard: shard.clone(),
            data_dir: data_dir.to_owned(),
            open_max: Cell::new(open_max),
            open: RefCell::new(BTreeMap::new()),
            opening: RefCell::new(BTreeMap::new()),
            opened: Notify::new(),
            clock: Cell::new(0),
            directories: RefCell::new(BTreeSet::new()),
            unsynced_directories: RefCell::new(BTreeSet::new()),
            syncing: Semaphore::new(1),
            synced_apart_until: Cell::new(shard.now()),
            file_system: RefCell::new(None),
            spares: Spares::default(),
        }
    }

    /// Returns a segment, and opens it if necessary, which may close idle ones. If it has no valid bytes, it is
    /// created, but an existing data file is kept.
    ///
    /// `extent` is called when the opening begins, because its values may change during a wait. A segment is opened by
    /// one task at a time, so there is never a second open copy.
    pub(crate) async fn get(
        &self,
        id: SegmentId,
        extent: impl Fn() -> Result<SegmentExtent, StorageError>,
    ) -> Result<Rc<OpenSegment>, StorageError> {
        let key = key_of(id);
        loop {
            if let Some(segment) = self.touch(id) {
                return Ok(segment);
            }
            // An opening holds one descriptor while it waits for the next. Very many openings could take all of them.
            let opening_max = (self.open_max() / 16).max(OPENING_COUNT_MIN);
            if self.opening.borrow().contains_key(&key) || self.opening.borrow().len() >= opening_max {
                self.opened.notified().await;
                continue;
            }
            self.opening.borrow_mut().insert(key, false);
            let _opening = OpenGuard { files: self, key };
            let extent = extent()?;
            let opened = self.open_or_create(id, extent).await;
            if self.is_forgotten(id) {
                continue;
            }
            let segment = Rc::new(opened?);
            self.open.borrow_mut().insert(key, (self.tick(), segment.clone()));
            self.shrink();
            return Ok(segment);
        }
    }

    /// Opens a segment's files, or creates them if it has no valid bytes. The future is boxed so that this rare path is
    /// compiled once, instead of into every read and write.
    fn open_or_create(
        &self,
        id: SegmentId,
        extent: SegmentExtent,
    ) -> LocalBoxFuture<'_, Result<OpenSegment, StorageError>> {
        if extent.valid_bytes == 0 {
            Box::pin(self.create(id, extent.is_repairable))
        } else {
            Box::pin(self.open_existing(id, extent))
        }
    }

    /// Returns whether a segment that is being opened was forgotten meanwhile.
    fn is_forgotten(&self, id: SegmentId) -> bool {
        self.opening.borrow().get(&key_of(id)) == Some(&true)
    }

    /// Runs startup work, and while the disk is full, retries it after releasing a step of the previous start's
    /// reserves. See [`with_previous_reserves`].
    pub(crate) async fn with_previous_reserves<T>(
        &self,
        work: impl AsyncFn() -> Result<T, StorageError>,
    ) -> Result<T, StorageError> {
        with_previous_reserves(&self.shard, &self.data_dir, work).await
    }

    /// Returns the number of segments that may stay open.
    pub(crate) fn open_max(&self) -> usize {
        self.open_max.get()
    }

    /// Changes the number of segments that may stay open, and closes unused ones. Returns whether too many are left.
    pub(crate) fn set_open_max(&self, open_max: usize) -> bool {
        self.open_max.set(open_max);
        self.shrink();
        self.open.borrow().len() > open_max
    }

    fn tick(&self) -> u64 {
        self.clock.set(self.clock.get() + 1);
        self.clock.get()
    }

    fn touch(&self, id: SegmentId) -> Option<Rc<OpenSegment>> {
        let now = self.tick();
        let mut open = self.open.borrow_mut();
        let (used, segment) = open.get_mut(&key_of(id))?;
        *used = now;
        Some(segment.clone())
    }

    /// Closes unused segments without unsynced writes if there are too many open ones. Closes an eighth more than
    /// necessary, because the search is expensive.
    pub(crate) fn shrink(&self) {
        let mut open = self.open.borrow_mut();
        let open_max = self.open_max();
        if open.len() <= open_max {
            return;
        }
        let is_idle = |segment: &Rc<OpenSegment>| Rc::strong_count(segment) == 1 && !segment.dirty.get();
        let idle = open.iter().filter(|(_, (_, segment))| is_idle(segment));
        let mut idle: Vec<(u64, SegmentKey)> = idle.map(|(key, (used, _))| (*used, *key)).collect();
        idle.sort_unstable();
        let surplus = open.len() - (open_max - open_max / 8);
        for (_, key) in idle.into_iter().take(surplus) {
            open.remove(&key);
        }
    }

    /// Returns the dirty segments that must be synced before another one is opened, least recently used first, so that
    /// [`shrink`](Self::shrink) can close them. Returns none if the table has room, or enough clean segments to close.
    pub(crate) fn crowding_out(&self) -> Vec<Rc<OpenSegment>> {
        let open = self.open.borrow();
        let open_max = self.open_max();
        if open.len() < open_max {
            return Vec::new();
        }
        let dirty = open.values().filter(|(_, segment)| segment.dirty.get());
        let mut dirty: Vec<_> = dirty.collect();
        if dirty.len() < open_max - open_max / 8 {
            return Vec::new();
        }
        dirty.sort_unstable_by_key(|(used, _)| *used);
        let surplus = open.len() - (open_max - open_max / 8);
        dirty.into_iter().take(surplus + 1).map(|(_, segment)| segment.clone()).collect()
    }

    /// Syncs segments during a start, several at a time, but not their directories. Releases the previous start's
    /// reserves if the disk is full. No other task may sync meanwhile.
    pub(crate) async fn sync_at_start(&self, segments: Vec<Rc<OpenSegment>>) -> Result<(), StorageError> {
        for some in segments.chunks(SYNCS_IN_FLIGHT_AT_START) {
            let sync = async || {
                let outcomes = join_all(some.iter().map(|segment| segment.sync())).await;
                outcomes.into_iter().try_for_each(|outcome| outcome.map(drop))
            };
            self.with_previous_reserves(sync).await?;
        }
        Ok(())
    }

    /// Waits for the exclusive right to sync segments. Holding it also keeps syncs away while segments are changed.
    pub(crate) async fn sync_turn(&self) -> Permit {
        self.syncing.acquire(1).await
    }

    /// Returns whether a task has the turn to sync.
    pub(crate) fn is_syncing(&self) -> bool {
        self.syncing.available() == 0
    }

    /// Returns whether segments are to be synced one by one now, however many there are.
    pub(crate) fn is_synced_apart(&self) -> bool {
        self.shard.now() < self.synced_apart_until.get()
    }

    /// Has segments synced one by one for a while.
    pub(crate) fn sync_apart_for(&self, time: Duration) {
        self.synced_apart_until.set(self.shard.now() + time);
    }

    /// Returns the file system that the segments are on. It is opened once, because it reports only failures after it
    /// was opened.
    pub(crate) async fn file_system(&self) -> Result<Rc<FileSystem>, StorageError> {
        if let Some(open) = self.file_system.borrow().clone() {
            return Ok(open);
        }
        let opened = self.shard.fs().file_system(&self.data_dir).await.during("open data directory", &self.data_dir)?;
        let opened = Rc::new(opened);
        *self.file_system.borrow_mut() = Some(opened.clone());
        Ok(opened)
    }

    /// Returns the dirty open segments that belong to a `wanted` partition or have a damaged side file, sorted by
    /// partition and base offset.
    pub(crate) fn dirty(&self, wanted: impl Fn(PartitionId) -> bool) -> Vec<Rc<OpenSegment>> {
        self.open
            .borrow()
            .values()
            .filter(|(_, segment)| {
                segment.dirty.get() && (wanted(segment.id.partition) || segment.has_damaged_side.get())
            })
            .map(|(_, segment)| segment.clone())
            .collect()
    }

    /// Removes a partition's segments from the table without syncing them, and invalidates any that are being opened.
    pub(crate) fn forget(&self, partition: PartitionId) {
        self.open.borrow_mut().retain(|(id, ..), _| *id != partition);
        for (_, is_forgotten) in self.opening.borrow_mut().iter_mut().filter(|((id, ..), _)| *id == partition) {
            *is_forgotten = true;
        }
    }

    /// Forgets that the partition's directory exists.
    pub(crate) fn forget_directory(&self, partition: PartitionId) {
        self.directories.borrow_mut().remove(&partition);
    }

    /// Removes the files of a segment that the log does not have. `is_known` returns whether the log has the segment.
    /// Returns false if it does, or if a segment of this name is being opened; nothing is removed then.
    pub(crate) async fn remove_stray(&self, id: SegmentId, is_known: impl Fn() -> bool) -> Result<bool, StorageError> {
        let key = key_of(id);
        if is_known() || self.opening.borrow().contains_key(&key) {
            return Ok(false);
        }
        // If a new segment of this name begins now, it waits until the old files are removed.
        self.opening.borrow_mut().insert(key, false);
        let _opening = OpenGuard { files: self, key };
        let spare = segment_path(&self.data_dir, id, SPARE_KIND);
        if_there(self.shard.fs().remove_file(&spare).await).during("remove segment", &spare)?;
        self.remove_files(id).await?;
        Ok(true)
    }

    /// Unlinks whichever of a segment's files exist. That only becomes durable with the next sync of directories.
    pub(crate) async fn remove_files(&self, id: SegmentId) -> Result<(), StorageError> {
        for kind in SEGMENT_FILE_KINDS {
            let path = segment_path(&self.data_dir, id, kind);
            if_there(self.shard.fs().remove_file(&path).await).during("remove segment", &path)?;
        }
        self.unsynced_directories.borrow_mut().insert(segment_dir(&self.data_dir, id));
        Ok(())
    }

    /// Removes a segment from the table without syncing it, or invalidates it if it is being opened. Returns it if it
    /// was open.
    pub(crate) fn forget_one(&self, id: SegmentId) -> Option<Rc<OpenSegment>> {
        if let Some(is_forgotten) = self.opening.borrow_mut().get_mut(&key_of(id)) {
            *is_forgotten = true;
        }
        self.open.borrow_mut().remove(&key_of(id)).map(|(_, segment)| segment)
    }

    /// Creates a segment that is not in the table, so that nobody else reads, syncs or closes it.
    pub(crate) async fn create_apart(&self, id: SegmentId) -> Result<OpenSegment, StorageError> {
        while self.opening.borrow().contains_key(&key_of(id)) {
            self.opened.notified().await;
        }
        self.create(id, false).await
    }

    async fn create(&self, id: SegmentId, is_repairable: bool) -> Result<OpenSegment, StorageError> {
        let fs = self.shard.fs();
        let directory = segment_dir(&self.data_dir, id);
        let path = segment_path(&self.data_dir, id, "segment");
        if !self.directories.borrow().contains(&id.partition) {
            self.create_directory(id).await?;
        }
        let (data, allocated) = match self.data_file(id, &path).await {
            // Somebody has removed the directory.
            Err(StorageError::Io { source, .. }) if source.kind() == io::ErrorKind::NotFound => {
                self.create_directory(id).await?;
                self.data_file(id, &path).await?
            }
            created => created?,
        };
        let check_path = segment_path(&self.data_dir, id, "check");
        let check = SideFile { file: Some(create_file(&fs, &check_path).await?), ..self.absent(id, "check") };
        // An index of an earlier start would be taken for ours.
        let index = self.absent(id, "index");
        if_there(fs.remove_file(&index.path).await).during("remove stale index", &index.path)?;
        self.unsynced_directories.borrow_mut().insert(directory);
        Ok(OpenSegment {
            id,
            path,
            data,
            page_cache: PageCacheState::default(),
            check: RefCell::new(CheckMap::new(id)),
            index: RefCell::new(IndexMap::new(id)),
            check_side: RefCell::new(Some(check)),
            index_side: RefCell::new(Some(index)),
            allocated: Cell::new(allocated),
            growing: Semaphore::new(1),
            is_name_synced: Cell::new(false),
            used: Cell::new(0),
            dirty: Cell::new(true),
            has_damaged_side: Cell::new(false),
            rewrites: Cell::default(),
            max_timestamp: Cell::new(i64::MIN),
            is_repairable,
            missing: 0..0,
            flaw: None,
        })
    }

    async fn create_directory(&self, id: SegmentId) -> Result<(), StorageError> {
        let directory = segment_dir(&self.data_dir, id);
        self.shard.fs().create_dir_all(&directory).await.during("create partition directory", &directory)?;
        self.directories.borrow_mut().insert(id.partition);
        self.unsynced_directories.borrow_mut().insert(self.data_dir.join("partitions"));
        Ok(())
    }

    /// Returns the data file of a segment without valid bytes, and its length. An existing file is kept, because direct
    /// writes may have written into it.
    async fn data_file(&self, id: SegmentId, path: &Path) -> Result<(File, u64), StorageError> {
        let fs = self.shard.fs();
        match fs.open(path, OpenMode::Create).await {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
            created => {
                let created = created.during("create segment", path)?;
                let spare = self.spares.take(|partition| partition == id.partition && id.generation == 0);
                let Some(spare) = spare else { return Ok((created, 0)) };
                if let Err(error) = if_there(fs.rename(&spare.path, path).await) {
                    // Keep track of the file, or it would take up space until the next start.
                    self.spares.add(spare);
                    return Err(StorageError::io("reuse segment", path, error));
                }
                tracing::debug!(path = %path.display(), "reusing the file of an expired segment");
            }
        }
        let file = fs.open(path, OpenMode::ReadWrite).await.during("open segment", path)?;
        let bytes = file.len().await.during("size segment", path)?;
        Ok((file, bytes))
    }

    fn absent(&self, id: SegmentId, kind: &str) -> SideFile {
        let path = segment_path(&self.data_dir, id, kind);
        SideFile { file: None, fs: self.shard.fs(), path, on_disk: 0, stale: 0 }
    }

    /// Syncs the directories with new or removed files. Called after the segments themselves are synced and before a
    /// checkpoint may name them. Many new files need only a few syncs this way.
    pub(crate) async fn sync_directories(&self) -> Result<(), StorageError> {
        let directories = self.take_unsynced_directories();
        if Mutation::NoFdatasync.is_active() {
            return Ok(());
        }
        let mut directories = directories.into_iter();
        while let Some(directory) = directories.next() {
            match self.shard.fs().sync_dir(&directory).await {
                Ok(()) => {}
                // The directory was removed with its partition meanwhile.
                Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
                Err(error) => {
                    let error = StorageError::io("sync directory", &directory, error);
                    // This directory and the remaining ones are not synced, so the next call must find them here.
                    self.unsynced_directories.borrow_mut().extend(directories.chain([directory]));
                    return Err(error);
                }
            }
        }
        Ok(())
    }

    /// Takes the directories with unsynced entries. The caller must sync them.
    pub(crate) fn take_unsynced_directories(&self) -> BTreeSet<PathBuf> {
        std::mem::take(&mut *self.unsynced_directories.borrow_mut())
    }

    /// Puts back the directories of [`take_unsynced_directories`](Self::take_unsynced_directories) if they were not
    /// synced.
    pub(crate) fn put_unsynced_directories(&self, directories: BTreeSet<PathBuf>) {
        self.unsynced_directories.borrow_mut().extend(directories);
    }
}
