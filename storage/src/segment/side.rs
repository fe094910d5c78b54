//! A file beside a segment's data: its checksums or its index. Owns how the file is created, appended to and
//! overwritten. Does not know the content. Lives on the owner shard.

use std::io;
use std::path::{Path, PathBuf};

use ouzel_runtime::{AlignedBuf, File, Fs, OpenMode};

use crate::config::BLOCK;
use crate::error::{IoContext, StorageError};

/// An index file may lack this many bytes of slots: one block, for about 5 MiB of the segment.
const INDEX_BEHIND_BYTES_MAX: u64 = BLOCK as u64;

/// A side file, and how much of its content is on the disk.
pub(super) struct SideFile {
    /// `None` before the first write of an index. Small segments never need one.
    pub(super) file: Option<File>,
    pub(super) fs: Fs,
    pub(super) path: PathBuf,
    /// Bytes that were written to the file, and are perhaps not synced.
    pub(super) on_disk: u64,
    /// Bytes of the file that may hold slots of an older content, which was not checkpointed before a crash.
    pub(super) stale: u64,
}

impl SideFile {
    /// Returns whether an index is worth a write. A few blocks may be missing at its end, because opening the segment
    /// scans for them. Stale bytes are overwritten at once.
    pub(super) fn is_worth_writing(&self, content_bytes: usize) -> bool {
        self.stale > 0 || content_bytes as u64 >= self.on_disk + INDEX_BEHIND_BYTES_MAX
    }

    /// Writes the part of `content` beyond `on_disk` as whole blocks, the last one padded with zeros. If there are
    /// stale bytes, writes all of `content`, and zeros up to their end.
    pub(super) async fn append(&mut self, content: &[u8]) -> Result<(), StorageError> {
        if content.len() as u64 == self.on_disk && self.stale == 0 {
            return Ok(());
        }
        let from = match self.stale {
            0 => self.on_disk.min(content.len() as u64) / BLOCK as u64 * BLOCK as u64,
            _ => 0,
        };
        let rest = &content[from as usize..];
        // At least one zero slot ends the file, so that an older content behind it is never read as ours.
        let mut image = AlignedBuf::zeroed((rest.len() + 1).max(self.stale as usize));
        image[..rest.len()].copy_from_slice(rest);
        let file = self.created().await?;
        let (written, _) = file.write_at(image, from).await;
        written.during("write side file", &self.path)?;
        self.on_disk = content.len() as u64;
        Ok(())
    }

    /// Returns the file, and creates it if it does not exist yet.
    pub(super) async fn created(&mut self) -> Result<File, StorageError> {
        if let Some(file) = &self.file {
            return Ok(file.clone());
        }
        let file = create_file(&self.fs, &self.path).await?;
        Ok(self.file.insert(file).clone())
    }
}

/// Creates a file. If there is one of this name, an earlier start wrote it after its last checkpoint, so it is
/// replaced.
pub(super) async fn create_file(fs: &Fs, path: &Path) -> Result<File, StorageError> {
    let mut created = fs.open(path, OpenMode::Create).await;
    if created.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::AlreadyExists) {
        fs.remove_file(path).await.during("remove stale segment", path)?;
        created = fs.open(path, OpenMode::Create).await;
    }
    // Somebody may have removed the directory of an open segment. The check of its files finds that later.
    if let Some(directory) = path.parent()
        && created.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::NotFound)
    {
        fs.create_dir_all(directory).await.during("create partition directory", directory)?;
        created = fs.open(path, OpenMode::Create).await;
    }
    created.during("create segment", path)
}
