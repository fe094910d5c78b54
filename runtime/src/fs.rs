//! Operations on paths. They block, so they run on the helper thread, or in the simulator. This module does not know
//! the layout of the data directory. The handle stays on its core.
//!
//! An operation that lacks descriptors or kernel memory waits and tries again, so callers never see these errors,
//! except with [`OpenMode::ReadCached`]. A failed sync is never repeated. An exceeded quota has the kind `StorageFull`.
//! New files and directories are private.

use std::fmt;
use std::io;
use std::os::fd::AsFd;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::time::UNIX_EPOCH;

use crate::driver::{DirEntry, Driver, FsOp, FsResponse, OpenMode};
use crate::executor::Core;
use crate::file::File;
use crate::helper;
use crate::private;
use crate::ring::RingDriver;
use crate::shortage;
use crate::sync::oneshot;
use crate::sys;

/// A shard's handle of the file system. Dropping a future does not stop an attempt that has begun.
#[derive(Clone)]
pub struct Fs {
    core: Rc<Core>,
}

impl Fs {
    pub(crate) fn new(core: &Rc<Core>) -> Self {
        Self { core: Rc::clone(core) }
    }

    /// Opens a file, for direct I/O unless `mode` says otherwise. The directory entry of a new file is durable after
    /// [`sync_dir`](Self::sync_dir).
    ///
    /// # Errors
    /// Those of the file system. `InvalidInput` if it has no direct I/O.
    pub async fn open(&self, path: &Path, mode: OpenMode) -> io::Result<File> {
        match (self.call(FsOp::Open { path: path.to_owned(), mode }).await?, &self.core.driver) {
            (FsResponse::Opened(file), Driver::Ring(ring)) => Ok(File::on_ring(&self.core, ring, file)),
            (FsResponse::OpenedInSim(file), Driver::Sim(_)) => Ok(File::in_sim(&self.core, file)),
            (other, _) => unreachable!("an open returned {other:?}"),
        }
    }

    /// Creates a directory and all missing parents.
    ///
    /// # Errors
    /// Those of the file system.
    pub async fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        self.call(FsOp::CreateDirAll(path.to_owned())).await.map(drop)
    }

    /// Unlinks a file.
    ///
    /// # Errors
    /// Those of the file system.
    pub async fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.call(FsOp::RemoveFile(path.to_owned())).await.map(drop)
    }

    /// Removes a directory with its whole content.
    ///
    /// # Errors
    /// Those of the file system.
    pub async fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        self.call(FsOp::RemoveDirAll(path.to_owned())).await.map(drop)
    }

    /// Renames a file or directory. Replaces a file that has the new name.
    ///
    /// # Errors
    /// Those of the file system.
    pub async fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.call(FsOp::Rename { from: from.to_owned(), to: to.to_owned() }).await.map(drop)
    }

    /// Makes the entries of a directory durable, after files in it were created, removed or renamed.
    ///
    /// # Errors
    /// Those of the disk.
    pub async fn sync_dir(&self, path: &Path) -> io::Result<()> {
        self.call(FsOp::SyncDir(path.to_owned())).await.map(drop)
    }

    /// Returns the entries of a directory, sorted by name.
    ///
    /// # Errors
    /// Those of the file system.
    pub async fn read_dir(&self, path: &Path) -> io::Result<Vec<DirEntry>> {
        let FsResponse::Entries(mut entries) = self.call(FsOp::ReadDir(path.to_owned())).await? else {
            unreachable!("a listing has entries")
        };
        entries.sort();
        Ok(entries)
    }

    /// Returns the bytes that can still be written to the file system of `path`.
    ///
    /// # Errors
    /// Those of the file system.
    pub async fn free_bytes(&self, path: &Path) -> io::Result<u64> {
        self.bytes(FsOp::FreeBytes(path.to_owned())).await
    }

    /// Returns the number of files that can still be created in the file system of `path`. Returns `None` if the file
    /// system has no such limit, and in the simulator.
    ///
    /// # Errors
    /// Those of the file system.
    pub async fn free_inodes(&self, path: &Path) -> io::Result<Option<u64>> {
        let Driver::Ring(ring) = &self.core.driver else { return Ok(None) };
        let path = path.to_owned();
        self.on_helper(ring, move || sys::free_inodes(&path)).await
    }

    /// Returns the size in bytes of the file system of `path`.
    ///
    /// # Errors
    /// Those of the file system.
    pub async fn total_bytes(&self, path: &Path) -> io::Result<u64> {
        self.bytes(FsOp::TotalBytes(path.to_owned())).await
    }

    /// Returns the inode number of `path` and its birth time in nanoseconds since 1970. The time is 0 if the file
    /// system keeps none. All files of a simulated disk have the same values, and a copy of them has others.
    ///
    /// # Errors
    /// Those of the file system.
    pub async fn birth(&self, path: &Path) -> io::Result<(u64, u64)> {
        let ring = match &self.core.driver {
            Driver::Ring(ring) => ring,
            Driver::Sim(sim) => return Ok((1, sim.birth_ns())),
        };
        let path = path.to_owned();
        let metadata = self.on_helper(ring, move || std::fs::metadata(path)).await?;
        let birth = metadata.created().ok().and_then(|time| time.duration_since(UNIX_EPOCH).ok());
        Ok((metadata.ino(), birth.map_or(0, |birth| birth.as_nanos() as u64)))
    }

    /// Opens the file system that contains `directory`.
    ///
    /// # Errors
    /// Those of the file system.
    pub async fn file_system(&self, directory: &Path) -> io::Result<FileSystem> {
        let path = directory.to_owned();
        let directory = match &self.core.driver {
            Driver::Ring(ring) => Some(Arc::new(self.on_helper(ring, move || std::fs::File::open(path)).await?)),
            Driver::Sim(_) => None,
        };
        Ok(FileSystem { fs: self.clone(), directory })
    }

    async fn bytes(&self, op: FsOp) -> io::Result<u64> {
        match self.call(op).await? {
            FsResponse::Bytes(bytes) => Ok(bytes),
            other => unreachable!("{other:?} instead of a number of bytes"),
        }
    }

    /// Runs an operation on the helper thread, or in the simulator.
    async fn call(&self, op: FsOp) -> io::Result<FsResponse> {
        match &self.core.driver {
            Driver::Ring(ring) if matches!(op, FsOp::Open { mode: OpenMode::ReadCached, .. }) => {
                helper::call(ring, move || op.perform()).await
            }
            Driver::Ring(ring) => self.on_helper(ring, move || op.perform()).await,
            Driver::Sim(sim) => {
                let (sender, receiver) = oneshot::channel();
                sim.fs(op, sender);
                receiver.await.unwrap_or_else(|_| unreachable!("the simulator forgot an operation"))
            }
        }
    }

    /// Runs `action` on the helper thread, again and again while descriptors or kernel memory are short.
    async fn on_helper<T: Send + 'static>(
        &self,
        ring: &Rc<RingDriver>,
        action: impl FnOnce() -> io::Result<T> + Clone + Send + 'static,
    ) -> io::Result<T> {
        loop {
            match helper::call(ring, action.clone()).await {
                Err(error) if shortage::is_passing(&error) => shortage::pause(&self.core, "files", &error).await,
                settled => return settled.map_err(shortage::quota_as_full_disk),
            }
        }
    }
}

impl FsOp {
    /// Performs the operation on this host. Blocks.
    fn perform(self) -> io::Result<FsResponse> {
        let unit = |()| FsResponse::Unit;
        match self {
            Self::Open { path, mode: OpenMode::ReadCached } => std::fs::File::open(path).map(FsResponse::Opened),
            Self::Open { path, mode } => open_direct(&path, mode).map(FsResponse::Opened),
            Self::CreateDirAll(path) => private::create_dir_all(&path).map(unit),
            Self::RemoveFile(path) => std::fs::remove_file(path).map(unit),
            Self::RemoveDirAll(path) => std::fs::remove_dir_all(path).map(unit),
            Self::Rename { from, to } => std::fs::rename(from, to).map(unit),
            Self::SyncDir(path) => sync_dir(&path).map(unit),
            Self::SyncAll => unreachable!("a `FileSystem` syncs through its open directory"),
            Self::ReadDir(path) => list(&path).map(FsResponse::Entries),
            Self::FreeBytes(path) => sys::free_bytes(&path).map(FsResponse::Bytes),
            Self::TotalBytes(path) => sys::total_bytes(&path).map(FsResponse::Bytes),
        }
    }
}

/// A handle of a whole file system. Its syncs report failures since the handle was opened.
pub struct FileSystem {
    fs: Fs,
    /// An open directory on the ring, `None` in the simulator. Kept open because the kernel reports failures since the
    /// open.
    directory: Option<Arc<std::fs::File>>,
}

impl FileSystem {
    /// Makes all completed writes and directory entries of the file system durable (syncfs), including those of other
    /// programs. One call covers many files, but it also waits for the dirty pages of others. If there was nothing to
    /// write, the device's cache may not be flushed; the fdatasync of a file flushes it. Dropping the future does not
    /// stop the sync.
    ///
    /// # Errors
    /// Those of the disk, also for writes of other programs.
    pub async fn sync(&self) -> io::Result<()> {
        match (&self.fs.core.driver, &self.directory) {
            (Driver::Ring(ring), Some(directory)) => {
                let directory = Arc::clone(directory);
                helper::call_apart(ring, move || sys::sync_file_system(directory.as_fd())).await
            }
            _ => self.fs.call(FsOp::SyncAll).await.map(drop),
        }
    }
}

impl fmt::Debug for FileSystem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FileSystem").finish_non_exhaustive()
    }
}

impl fmt::Debug for Fs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Fs").finish_non_exhaustive()
    }
}

/// Opens a file with O_DIRECT. std adds O_CLOEXEC.
pub(crate) fn open_direct(path: &Path, mode: OpenMode) -> io::Result<std::fs::File> {
    let mut options = private::file_options();
    options.read(true).write(mode != OpenMode::Read).create_new(mode == OpenMode::Create);
    options.custom_flags(libc::O_DIRECT).open(path)
}

/// Syncs a directory. An error of the sync itself loses its code, so that it is never taken for a shortage: a second
/// sync could succeed although the first one has lost the entries.
fn sync_dir(path: &Path) -> io::Result<()> {
    std::fs::File::open(path)?.sync_all().map_err(|error| io::Error::new(error.kind(), error))
}

fn list(path: &Path) -> io::Result<Vec<DirEntry>> {
    let mut entries = Vec::new();
    for entry in std::fs::read_dir(path)? {
        let entry = entry?;
        let metadata = match entry.metadata() {
            Ok(metadata) => metadata,
            // The file was unlinked after it was listed.
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            Err(error) => return Err(error),
        };
        let is_dir = metadata.is_dir();
        let bytes = if is_dir { 0 } else { metadata.len() };
        entries.push(DirEntry { name: entry.file_name().to_string_lossy().into_owned(), is_dir, bytes });
    }
    Ok(entries)
}
