//! Opens a segment that has valid bytes: its data, its checksums and its index, any of which may be damaged.

use std::cell::{Cell, RefCell};
use std::io;
use std::path::Path;
use std::rc::Rc;

use ouzel_runtime::sync::Semaphore;
use ouzel_runtime::{File, OpenMode};

use super::{SegmentExtent, SegmentFiles, key_of};
use crate::error::{IoContext, StorageError};
use crate::format::check::{CheckMap, SegmentId};
use crate::format::index::{IndexEnd, IndexMap};
use crate::segment::page_cache::PageCacheState;
use crate::segment::side::{SideFile, create_file};
use crate::segment::{OpenSegment, read_all, segment_dir, segment_path};

impl SegmentFiles {
    pub(super) async fn open_existing(
        &self,
        id: SegmentId,
        extent: SegmentExtent,
    ) -> Result<OpenSegment, StorageError> {
        let SegmentExtent { valid_bytes, max_timestamp, is_repairable } = extent;
        let path = segment_path(&self.data_dir, id, "segment");
        let data = self.open_data(id, &path, is_repairable).await?;
        let allocated = data.len().await.during("size segment", &path)?;
        let (check, check_side, is_check_damaged) = self.open_check(id, extent).await?;
        let (index, index_side, is_index_damaged) = self.open_index(id, extent).await?;
        let flaw = if allocated < valid_bytes {
            Some("the file is missing or too short")
        } else {
            is_check_damaged.then_some("the side file is missing or damaged")
        };
        let segment = OpenSegment {
            id,
            path,
            data,
            page_cache: PageCacheState::default(),
            check: RefCell::new(check),
            index: RefCell::new(index),
            check_side: RefCell::new(Some(check_side)),
            index_side: RefCell::new(Some(index_side)),
            allocated: Cell::new(allocated),
            growing: Semaphore::new(1),
            is_name_synced: Cell::new(false),
            used: Cell::new(valid_bytes),
            dirty: Cell::new(is_index_damaged),
            has_damaged_side: Cell::new(is_index_damaged),
            rewrites: Cell::default(),
            max_timestamp: Cell::new(max_timestamp),
            is_repairable,
            missing: allocated..valid_bytes,
            flaw,
        };
        segment.complete_index(valid_bytes.min(allocated)).await?;
        // Damaged bytes may look like batches with later timestamps, and the slots of an index never go back.
        let indexed = segment.index.borrow().slots().last().map_or(i64::MIN, |slot| slot.max_timestamp_before);
        segment.max_timestamp.set(max_timestamp.max(indexed));
        if is_check_damaged {
            segment.rewrite_check();
        }
        Ok(segment)
    }

    async fn open_data(&self, id: SegmentId, path: &Path, is_repairable: bool) -> Result<File, StorageError> {
        let fs = self.shard.fs();
        match fs.open(path, OpenMode::ReadWrite).await {
            Err(error) if error.kind() == io::ErrorKind::NotFound && is_repairable && !self.is_forgotten(id) => {
                self.create_directory(id).await?;
                self.unsynced_directories.borrow_mut().insert(segment_dir(&self.data_dir, id));
                create_file(&fs, path).await
            }
            opened => opened.during("open segment", path),
        }
    }

    /// Opens a side file and reads it. A missing one has no bytes.
    async fn read_side(
        &self,
        id: SegmentId,
        kind: &str,
        is_repairable: bool,
    ) -> Result<(SideFile, Vec<u8>), StorageError> {
        let side = self.absent(id, kind);
        let file = match side.fs.open(&side.path, OpenMode::ReadWrite).await {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok((side, Vec::new())),
            opened => opened.during("open side file", &side.path)?,
        };
        match read_all(&file, &side.path).await {
            // The next write replaces the file.
            Err(error) if is_repairable && error.is_damage() => Ok((side, Vec::new())),
            read => Ok((SideFile { file: Some(file), ..side }, read?)),
        }
    }

    /// Reads the checksums of a segment. Logs damage to them. The ranges concerned have no checksum until their batches
    /// are checked one by one. Returns whether there was damage.
    async fn open_check(
        &self,
        id: SegmentId,
        extent: SegmentExtent,
    ) -> Result<(CheckMap, SideFile, bool), StorageError> {
        let (mut side, bytes) = self.read_side(id, "check", extent.is_repairable).await?;
        // A deletion may have removed the file meanwhile, and that is no damage.
        if self.is_forgotten(id) {
            return Err(StorageError::UnknownPartition { partition: id.partition });
        }
        if side.file.is_none() {
            self.unsynced_directories.borrow_mut().insert(segment_dir(&self.data_dir, id));
        }
        let (check, problem) = CheckMap::salvage(id, &bytes, extent.valid_bytes).map_err(|error| {
            let detail = format!("partition {} segment {}: {error}", id.partition, id.base);
            StorageError::corrupt("side file", &side.path, 0, detail)
        })?;
        if let Some(error) = &problem {
            let partition = id.partition.0;
            let path = side.path.display();
            tracing::error!(partition, %path, %error, "damaged side file: verifying the affected batches individually");
        }
        // The content behind the valid slots is unknown, so the next sync rewrites the file from the last whole block
        // on.
        side.on_disk = check.file_bytes();
        Ok((check, side, problem.is_some()))
    }

    /// Reads the valid slots of an index. Returns whether there was damage.
    async fn open_index(
        &self,
        id: SegmentId,
        extent: SegmentExtent,
    ) -> Result<(IndexMap, SideFile, bool), StorageError> {
        let (mut side, bytes) = self.read_side(id, "index", extent.is_repairable).await?;
        let (index, end) = IndexMap::from_bytes(id, &bytes, extent.valid_bytes);
        // The bytes that were read may not be durable, so even an undamaged file is rewritten.
        side.stale = bytes.len() as u64;
        Ok((index, side, end != IndexEnd::Clean))
    }

    /// Reads the side files of a segment again if it is open, because its readers use the copies in memory. The next
    /// sync replaces a damaged file by that copy. `synced_bytes` are the whole blocks that are durable.
    pub(crate) async fn check_sides(&self, id: SegmentId, synced_bytes: u64) -> Result<(), StorageError> {
        let Some(segment) = self.open.borrow().get(&key_of(id)).map(|(_, segment)| Rc::clone(segment)) else {
            return Ok(());
        };
        let _turn = self.sync_turn().await;
        let (_, check) = self.read_side(id, "check", true).await?;
        let (_, index) = self.read_side(id, "index", true).await?;
        // The check of the files reports a missing one, unless its segment was deleted meanwhile.
        if !check.is_empty() && !matches!(CheckMap::salvage(id, &check, synced_bytes), Ok((_, None))) {
            let path = segment.path.display();
            tracing::error!(partition = id.partition.0, %path, "damaged side file: rebuilding it from memory");
            segment.rewrite_check();
        }
        if IndexMap::from_bytes(id, &index, synced_bytes).1 != IndexEnd::Clean {
            segment.index_side.borrow_mut().iter_mut().for_each(|side| side.stale = index.len() as u64);
            segment.note_damaged_side();
        }
        Ok(())
    }
}
