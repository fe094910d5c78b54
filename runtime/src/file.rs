//! An open file with direct I/O. This module checks alignment, resumes short writes and remembers failures. It knows no
//! format and caches nothing. Stays on its core.

use std::cell::Cell;
use std::fmt;
use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::rc::Rc;
use std::sync::Arc;

use io_uring::types::FsyncFlags;

use crate::buf::{ALIGN, AlignedBuf, ReadBuf, WriteBuf};
use crate::driver::{Driver, FileBuf, FileCompletion, FileOp, SimFile};
use crate::executor::Core;
use crate::helper;
use crate::ring::RingDriver;
use crate::ring::ops::Op;
use crate::ring::owner::DiskFile;
use crate::shortage::quota_as_full_disk;
use crate::sync::{Semaphore, oneshot};
use crate::sys;
use crate::tail::SharedSlice;

/// Consecutive writes that may progress by less than one block. After these, the write fails.
const STALLED_WRITES_MAX: u32 = 3;

/// A file opened with O_DIRECT, or for reading through the page cache. Clones share it. It is closed when the last
/// clone is dropped and nothing is in flight.
#[derive(Clone)]
pub struct File {
    inner: Rc<FileInner>,
}

/// The state that clones and operations in flight share.
pub(crate) struct FileInner {
    core: Rc<Core>,
    handle: Handle,
    /// The first write or sync that failed. From then on, the content of the disk is unknown (docs/rules.md).
    failed: Cell<Option<Failure>>,
    /// One permit. Of two syncs in flight, the kernel reports a failure to only one.
    syncing: Semaphore,
}

enum Handle {
    Ring { driver: Rc<RingDriver>, file: Option<Arc<std::fs::File>> },
    Sim(SimFile),
}

#[derive(Debug, Clone, Copy)]
struct Failure {
    kind: io::ErrorKind,
    code: Option<i32>,
}

impl File {
    pub(crate) fn on_ring(core: &Rc<Core>, driver: &Rc<RingDriver>, file: std::fs::File) -> Self {
        let handle = Handle::Ring { driver: Rc::clone(driver), file: Some(Arc::new(file)) };
        Self {
            inner: Rc::new(FileInner {
                core: Rc::clone(core),
                handle,
                failed: Cell::new(None),
                syncing: Semaphore::new(1),
            }),
        }
    }

    pub(crate) fn in_sim(core: &Rc<Core>, file: SimFile) -> Self {
        Self {
            inner: Rc::new(FileInner {
                core: Rc::clone(core),
                handle: Handle::Sim(file),
                failed: Cell::new(None),
                syncing: Semaphore::new(1),
            }),
        }
    }

    /// Writes the whole of `buf` at `offset`. Both, and the buffer's address, must be multiples of [`ALIGN`]. The
    /// buffer is returned in any case. Nothing is durable before [`fdatasync`](Self::fdatasync). If the future is
    /// dropped, the content of the range is undefined, and the buffer stays with the kernel until it is done.
    ///
    /// # Errors
    /// `InvalidInput` for misalignment (caller). `StorageFull` if there is no space: the content of the range is
    /// undefined, and it may be written again. Any other error of the disk is sticky: every later write and sync of
    /// this file fails with the same kind, because the content of the disk is unknown.
    pub async fn write_at(&self, buf: AlignedBuf, offset: u64) -> (io::Result<()>, AlignedBuf) {
        self.write_aligned(buf, offset, false).await
    }

    /// Does the same as [`write_at`](Self::write_at), and makes these bytes durable in the same operation (RWF_DSYNC).
    /// Unlike [`fdatasync`](Self::fdatasync), it promises nothing about earlier writes.
    ///
    /// # Errors
    /// As [`write_at`](Self::write_at).
    pub async fn write_synced_at(&self, buf: AlignedBuf, offset: u64) -> (io::Result<()>, AlignedBuf) {
        match self.write_aligned(buf, offset, true).await {
            // The simulator takes two steps, as a disk with a cache does. The power may fail between them.
            (Ok(()), buf) if matches!(self.inner.handle, Handle::Sim(_)) => {
                (self.inner.sync(FileOp::Datasync).await, buf)
            }
            // A sync that failed meanwhile may have lost these bytes too.
            (written, buf) => (written.and_then(|()| self.inner.check_failed()), buf),
        }
    }

    async fn write_aligned(&self, buf: AlignedBuf, offset: u64, is_synced: bool) -> (io::Result<()>, AlignedBuf) {
        let (result, buf) = self.inner.write_all(WriteBuf::Aligned(buf), offset, is_synced).await;
        let WriteBuf::Aligned(buf) = buf else { unreachable!("a write gave back another kind of buffer") };
        (result, buf)
    }

    /// Writes `parts` one after another from `offset` on, with one operation if the kernel writes them completely.
    /// `offset` and each part's address and length must be multiples of [`ALIGN`]. Otherwise like
    /// [`write_at`](Self::write_at).
    ///
    /// # Errors
    /// As [`write_at`](Self::write_at).
    pub async fn write_parts_at(&self, parts: Vec<SharedSlice>, offset: u64) -> io::Result<()> {
        self.inner.write_parts(parts, offset).await
    }

    /// Reads up to `bytes` bytes at `offset` into the start of `buf`. Both numbers must be multiples of [`ALIGN`]. The
    /// count is smaller than `bytes` only at the end of the file. If the future is dropped, the buffer stays with the
    /// kernel until it is done.
    ///
    /// # Errors
    /// `InvalidInput` for misalignment, or if `bytes` exceeds the length of `buf` (caller). Otherwise the disk's error,
    /// which is not sticky.
    pub async fn read_at(&self, buf: AlignedBuf, bytes: usize, offset: u64) -> (io::Result<usize>, AlignedBuf) {
        let len = buf.len();
        if bytes > len {
            let text = format!("a read of {bytes} bytes into a buffer of {len}");
            return (Err(io::Error::new(io::ErrorKind::InvalidInput, text)), buf);
        }
        let (result, buf) = self.inner.read(buf.into(), bytes, offset).await;
        let mut buf = buf.into_aligned();
        buf.set_len(len);
        (result, buf)
    }

    /// Reads up to `bytes` bytes at `offset`, both multiples of [`ALIGN`], into new memory that is not cleared first
    /// (clearing took 12 % of a shard's cycles while consumers caught up). Returns the memory and the count, which is
    /// smaller than `bytes` only at the end of the file. The bytes after the count are zeros. If the future is dropped,
    /// the memory stays with the kernel until it is done.
    ///
    /// # Errors
    /// As [`read_at`](Self::read_at).
    pub async fn read_new(&self, bytes: usize, offset: u64) -> io::Result<(usize, AlignedBuf)> {
        let (result, buf) = self.inner.read(ReadBuf::new(bytes), bytes, offset).await;
        Ok((result?, buf.into_aligned()))
    }

    /// Copies `bytes` bytes at `offset`, both multiples of [`ALIGN`], from the page cache into new memory. The copy is
    /// made on the calling thread, which never waits for the disk. Returns `None` if a byte is missing from the cache,
    /// or if the file system cannot tell without waiting. The kernel may then start to read the missing bytes.
    ///
    /// The file must have been opened with [`OpenMode::ReadCached`](crate::OpenMode::ReadCached). In the simulator, the
    /// page cache has every byte, but reads take their time all the same.
    pub async fn read_resident(&self, bytes: usize, offset: u64) -> Option<AlignedBuf> {
        let mut buf = ReadBuf::new(bytes);
        match self.inner.handle {
            Handle::Ring { .. } => sys::read_nowait(self.inner.as_fd(), &mut buf, bytes, offset).ok()?,
            Handle::Sim(_) => (_, buf) = self.inner.read(buf, bytes, offset).await,
        }
        (buf.filled() == bytes).then(|| buf.into_aligned())
    }

    /// Makes the length and all data of completed writes durable. Writes in flight may be missed.
    ///
    /// # Errors
    /// The disk's error, which is sticky, as for [`write_at`](Self::write_at).
    pub async fn fdatasync(&self) -> io::Result<()> {
        let _one_at_a_time = self.inner.syncing.acquire(1).await;
        self.inner.sync(FileOp::Datasync).await
    }

    /// Syncs like [`fdatasync`](Self::fdatasync), but includes every attribute of the file.
    ///
    /// # Errors
    /// As [`fdatasync`](Self::fdatasync).
    pub async fn sync_all(&self) -> io::Result<()> {
        let _one_at_a_time = self.inner.syncing.acquire(1).await;
        self.inner.sync(FileOp::Sync).await
    }

    /// Reserves space for `bytes` bytes at `offset`. A shorter file is extended with zeros.
    ///
    /// # Errors
    /// The disk's error, for example `StorageFull`. Not sticky.
    pub async fn allocate(&self, offset: u64, bytes: u64) -> io::Result<()> {
        self.inner.submit(FileOp::Allocate { offset, bytes }).await.result.map(drop)
    }

    /// Sets the length to `bytes`.
    ///
    /// # Errors
    /// The disk's error. Not sticky.
    pub async fn truncate(&self, bytes: u64) -> io::Result<()> {
        self.inner.submit(FileOp::Truncate { bytes }).await.result.map(drop)
    }

    /// Returns the length in bytes.
    ///
    /// # Errors
    /// The disk's error.
    pub async fn len(&self) -> io::Result<u64> {
        self.inner.submit(FileOp::Len).await.result
    }
}

impl fmt::Debug for File {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("File").field("failed", &self.inner.failed).finish_non_exhaustive()
    }
}

impl FileInner {
    async fn write_all(self: &Rc<Self>, buf: WriteBuf, offset: u64, is_synced: bool) -> (io::Result<()>, WriteBuf) {
        if let Err(error) = check_aligned(buf.as_ptr(), buf.len(), offset).and_then(|()| self.check_failed()) {
            return (Err(error), buf);
        }
        let mut buf = buf;
        let mut start = 0;
        let mut stalled = 0;
        while start < buf.len() {
            let done = self.submit(FileOp::Write { buf, start, offset: offset + start as u64, is_synced }).await;
            let FileBuf::Write(returned) = done.buf else {
                unreachable!("a write gave back another operation's memory")
            };
            buf = returned;
            let error = match done.result {
                Ok(count) => {
                    // If the count ends inside a block, that block is written again, because transfers must begin at a
                    // block.
                    let count = usize::try_from(count).unwrap_or(0).min(buf.len() - start);
                    let whole = if start + count == buf.len() { count } else { count - count % ALIGN };
                    start += whole;
                    stalled = if whole > 0 { 0 } else { stalled + 1 };
                    (stalled >= STALLED_WRITES_MAX).then(|| io::Error::from(io::ErrorKind::WriteZero))
                }
                Err(error) if error.kind() == io::ErrorKind::Interrupted => None,
                Err(error) => Some(error),
            };
            if let Some(error) = error {
                // `StorageFull` is harmless: nothing was promised for the range, and it may be written again.
                if error.kind() != io::ErrorKind::StorageFull {
                    self.poison(&error);
                }
                return (Err(error), buf);
            }
        }
        // Another write may have failed meanwhile, but this one has succeeded.
        (Ok(()), buf)
    }

    /// Writes all parts with one vectored write. The rest after a short write is written part by part, as everything is
    /// in the simulator.
    async fn write_parts(self: &Rc<Self>, parts: Vec<SharedSlice>, offset: u64) -> io::Result<()> {
        for part in &parts {
            check_aligned(part.as_ptr(), part.len(), offset)?;
        }
        let mut parts = parts;
        let mut written = 0;
        if parts.len() > 1
            && let Handle::Ring { driver, .. } = &self.handle
        {
            self.check_failed()?;
            let result;
            (result, parts) = driver.start(Op::write_parts(self, parts, offset)).await;
            match result.map_err(quota_as_full_disk) {
                Ok(count) => written = count / ALIGN * ALIGN,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => {
                    // As in `write_all`: after `StorageFull` the range may be written again.
                    if error.kind() != io::ErrorKind::StorageFull {
                        self.poison(&error);
                    }
                    return Err(error);
                }
            }
        }
        let mut begin = 0;
        for part in parts {
            let end = begin + part.len();
            if end > written {
                let rest = part.slice(written.max(begin) - begin..part.len());
                let (result, _) =
                    self.write_all(WriteBuf::Shared(rest), offset + written.max(begin) as u64, false).await;
                result?;
            }
            begin = end;
        }
        Ok(())
    }

    async fn read(self: &Rc<Self>, mut buf: ReadBuf, bytes: usize, offset: u64) -> (io::Result<usize>, ReadBuf) {
        if let Err(error) = check_aligned(buf.spare().as_ptr().cast(), bytes, offset) {
            return (Err(error), buf);
        }
        let done = self.submit(FileOp::Read { buf, bytes, offset }).await;
        let FileBuf::Read(buf) = done.buf else { unreachable!("a read gave back another operation's memory") };
        (done.result.map(|_| buf.filled()), buf)
    }

    async fn sync(self: &Rc<Self>, op: FileOp) -> io::Result<()> {
        self.check_failed()?;
        let result = self.submit(op).await.result.map(drop);
        if let Err(error) = &result {
            self.poison(error);
        }
        result.and_then(|()| self.check_failed())
    }

    fn check_failed(&self) -> io::Result<()> {
        match self.failed.get() {
            None => Ok(()),
            Some(Failure { code: Some(code), .. }) => Err(io::Error::from_raw_os_error(code)),
            Some(Failure { kind, code: None }) => Err(kind.into()),
        }
    }

    /// Runs one operation on the driver of this file.
    async fn submit(self: &Rc<Self>, op: FileOp) -> FileCompletion {
        match (&self.handle, &self.core.driver) {
            (Handle::Ring { driver, file: Some(file) }, _) => {
                let done = self.submit_to_ring(driver, file, op).await;
                FileCompletion { result: done.result.map_err(quota_as_full_disk), ..done }
            }
            (Handle::Sim(file), Driver::Sim(sim)) => {
                let (sender, receiver) = oneshot::channel();
                sim.file(*file, op, sender);
                receiver.await.unwrap_or_else(|_| unreachable!("the simulator forgot a file operation"))
            }
            _ => unreachable!("a file outlives its driver's kind"),
        }
    }

    async fn submit_to_ring(
        self: &Rc<Self>,
        driver: &Rc<RingDriver>,
        file: &Arc<std::fs::File>,
        op: FileOp,
    ) -> FileCompletion {
        match op {
            FileOp::Read { buf, bytes, offset } => self.read_on_ring(driver, buf, bytes, offset).await,
            FileOp::Write { buf, start, offset, is_synced } => {
                let (result, buf) = driver.start(Op::write(self, buf, start, offset, is_synced)).await;
                FileCompletion { result: result.map(|count| count as u64), buf: FileBuf::Write(buf) }
            }
            FileOp::Datasync => self.sync_on_ring(driver, FsyncFlags::DATASYNC).await,
            FileOp::Sync => self.sync_on_ring(driver, FsyncFlags::empty()).await,
            FileOp::Allocate { offset, bytes } => {
                self.on_helper(driver, file, move |file| sys::allocate(file.as_fd(), offset, bytes).map(|()| 0)).await
            }
            FileOp::Truncate { bytes } => {
                self.on_helper(driver, file, move |file| file.set_len(bytes).map(|()| 0)).await
            }
            FileOp::Len => self.on_helper(driver, file, |file| file.metadata().map(|metadata| metadata.len())).await,
        }
    }

    /// Reads until `bytes` bytes have arrived or the file ends, because the kernel may stop earlier at a block.
    async fn read_on_ring(
        self: &Rc<Self>,
        driver: &Rc<RingDriver>,
        mut buf: ReadBuf,
        bytes: usize,
        offset: u64,
    ) -> FileCompletion {
        while buf.filled() < bytes {
            let start = buf.filled();
            let result;
            (result, buf) = driver.start(Op::read(self, buf, bytes - start, offset + start as u64)).await;
            match result {
                // The end of the file: no bytes, or a count that ends inside a block.
                Ok(count) if count == 0 || !count.is_multiple_of(ALIGN) => break,
                Ok(_) => {}
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return FileCompletion { result: Err(error), buf: FileBuf::Read(buf) },
            }
        }
        FileCompletion { result: Ok(buf.filled() as u64), buf: FileBuf::Read(buf) }
    }

    async fn sync_on_ring(self: &Rc<Self>, driver: &Rc<RingDriver>, flags: FsyncFlags) -> FileCompletion {
        let (result, ()) = driver.start(Op::sync(self, flags)).await;
        FileCompletion { result: result.map(|_| 0), buf: FileBuf::None }
    }

    async fn on_helper(
        &self,
        driver: &Rc<RingDriver>,
        file: &Arc<std::fs::File>,
        action: impl FnOnce(&std::fs::File) -> io::Result<u64> + Send + 'static,
    ) -> FileCompletion {
        let file = Arc::clone(file);
        FileCompletion { result: helper::call(driver, move || action(&file)).await, buf: FileBuf::None }
    }
}

impl AsFd for FileInner {
    fn as_fd(&self) -> BorrowedFd<'_> {
        match &self.handle {
            Handle::Ring { file: Some(file), .. } => file.as_fd(),
            _ => unreachable!("only an open file on the ring has a descriptor"),
        }
    }
}

impl DiskFile for FileInner {
    fn poison(&self, error: &io::Error) {
        // The end of the run is not a failure of the disk.
        if self.failed.get().is_none() && error.kind() != io::ErrorKind::NotConnected {
            self.failed.set(Some(Failure { kind: error.kind(), code: error.raw_os_error() }));
        }
    }
}

impl Drop for FileInner {
    fn drop(&mut self) {
        match &mut self.handle {
            Handle::Ring { file, .. } => {
                if let Some(file) = file.take() {
                    helper::drop_there(file);
                }
            }
            Handle::Sim(file) => {
                if let Driver::Sim(sim) = &self.core.driver {
                    sim.close(*file);
                }
            }
        }
    }
}

fn check_aligned(address: *const u8, bytes: usize, offset: u64) -> io::Result<()> {
    let aligned =
        address.addr().is_multiple_of(ALIGN) && bytes.is_multiple_of(ALIGN) && offset.is_multiple_of(ALIGN as u64);
    if aligned {
        return Ok(());
    }
    let text = format!(
        "direct I/O of {bytes} bytes at offset {offset}: address, length and offset must be multiples of {ALIGN}"
    );
    Err(io::Error::new(io::ErrorKind::InvalidInput, text))
}
