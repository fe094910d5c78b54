//! The interface between the executor and the layer below it, which completes operations: the ring or the simulator.
//! This module owns the operation and result types that both sides share. It decides nothing and stays on the shard's
//! core.
//!
//! The executor owns tasks, the run queue and the timers. A driver owns operations and the clock. [`SimDriver`] is the
//! whole interface of the simulator.

use std::io;
use std::path::PathBuf;
use std::rc::Rc;

use crate::buf::{ReadBuf, WriteBuf};
use crate::sim_net::SimNetwork;
use crate::sync::oneshot;
use crate::time::Instant;

/// The driver of a run.
#[derive(Clone)]
pub(crate) enum Driver {
    /// One io_uring, or epoll in its place, with real time, files and sockets.
    Ring(Rc<crate::ring::RingDriver>),
    /// A simulated clock and disk.
    Sim(Rc<dyn SimDriver>),
}

/// The id of an open file in a [`SimDriver`]. Never reused within a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct SimFile(pub(crate) u64);

/// An operation on an open file. `file.rs`, above the driver, checks alignment and resumes short writes.
#[derive(Debug)]
pub(crate) enum FileOp {
    /// Reads up to `bytes` bytes at `offset` into `buf`. The count is smaller only at the end of the file.
    Read { buf: ReadBuf, bytes: usize, offset: u64 },
    /// Writes `buf[start..]` at `offset`, which already includes `start`. The count may be smaller. Only the ring
    /// honours `is_synced`.
    Write { buf: WriteBuf, start: usize, offset: u64, is_synced: bool },
    /// Makes the data and the size durable.
    Datasync,
    /// Makes the data and all metadata durable.
    Sync,
    /// Extends the file to at least `offset + bytes` (`fallocate`). New bytes read as zeros.
    Allocate { offset: u64, bytes: u64 },
    /// Sets the length.
    Truncate { bytes: u64 },
    /// Returns the length as the count.
    Len,
}

/// The buffer that a finished operation returns.
#[derive(Debug)]
pub(crate) enum FileBuf {
    None,
    Read(ReadBuf),
    Write(WriteBuf),
}

/// The result of a [`FileOp`]: the count (bytes, or the length) or the error. The lent buffer is returned in both
/// cases.
#[derive(Debug)]
pub(crate) struct FileCompletion {
    pub(crate) result: io::Result<u64>,
    pub(crate) buf: FileBuf,
}

/// The mode in which a file is opened.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OpenMode {
    /// Opens an existing file for reading.
    Read,
    /// Opens an existing file for reading through the page cache. A direct write removes its range from that cache.
    /// Unlike the other modes, this one fails if descriptors are short.
    ReadCached,
    /// Opens an existing file for reading and writing.
    ReadWrite,
    /// Creates a file for reading and writing. Fails with `AlreadyExists` if it exists.
    Create,
}

/// An entry of a directory.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct DirEntry {
    /// File name. Bytes that are not UTF-8 are replaced.
    pub name: String,
    /// Whether the entry is a directory.
    pub is_dir: bool,
    /// Length in bytes, or 0 for directories.
    pub bytes: u64,
}

/// An operation on paths. `SyncDir` makes the entries of a directory durable. `SyncAll` makes all completed writes and
/// directory entries durable.
#[derive(Debug, Clone)]
pub(crate) enum FsOp {
    Open { path: PathBuf, mode: OpenMode },
    CreateDirAll(PathBuf),
    RemoveFile(PathBuf),
    RemoveDirAll(PathBuf),
    Rename { from: PathBuf, to: PathBuf },
    SyncDir(PathBuf),
    SyncAll,
    ReadDir(PathBuf),
    FreeBytes(PathBuf),
    TotalBytes(PathBuf),
}

/// The result of an [`FsOp`]. `Unit` if the operation has no result.
#[derive(Debug)]
pub(crate) enum FsResponse {
    Unit,
    Opened(std::fs::File),
    OpenedInSim(SimFile),
    Entries(Vec<DirEntry>),
    Bytes(u64),
}

/// The result of [`SimDriver::advance`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum AdvanceResult {
    /// At least one completion was delivered, or the clock reached the deadline.
    Progress,
    /// The run has ended, for this reason.
    Halt(Halt),
}

/// The reason why a simulated run ended before its main future.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Halt {
    /// The planned power cut or kill happened.
    PowerCut,
    /// No task is ready, no timer is set and no operation is in flight.
    Stalled,
}

/// The simulator below the executor. All calls are made on the thread that runs the simulation.
///
/// `done.send(..)` completes an operation: it wakes the waiting task, but never runs it. `file`, `fs` or a later
/// `advance` may call it. If the waiting future was dropped, `send` returns the value, which the driver drops. As on
/// the ring, an abandoned operation continues.
pub(crate) trait SimDriver {
    /// Returns the time of the simulated monotonic clock.
    fn now(&self) -> Instant;
    /// Returns the time of the simulated wall clock, in milliseconds since 1970.
    fn wall_ms(&self) -> i64;
    /// Returns the network. Only the cores of a world have one.
    fn network(&self) -> Option<Rc<dyn SimNetwork>>;
    /// Draws a number from the seed.
    fn random(&self) -> u128;
    /// Returns the birth time of all files of the disk.
    fn birth_ns(&self) -> u64;
    /// Starts an operation on an open file.
    fn file(&self, file: SimFile, op: FileOp, done: oneshot::Sender<FileCompletion>);
    /// Starts an operation on paths.
    fn fs(&self, op: FsOp, done: oneshot::Sender<io::Result<FsResponse>>);
    /// Closes a file after its last handle was dropped. Operations in flight still complete.
    fn close(&self, file: SimFile);
    /// Returns the number of file operations that were started and have not completed.
    fn disk_in_flight(&self) -> usize;
    /// Delivers the next completion, or moves the clock to `deadline` (the earliest timer) if that is earlier. Returns
    /// `Halt::Stalled` if there is neither. Never blocks. The executor calls this when no task is ready, and now and
    /// then while tasks keep it busy.
    fn advance(&self, deadline: Option<Instant>) -> AdvanceResult;
}
