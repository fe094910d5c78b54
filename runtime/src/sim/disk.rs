//! `SimDisk`: a disk that loses unsynced data on a power cut. It owns files, names, operations in flight, faults and
//! the power switch, but no clock, task or real file. All random choices come from its seed. It stays on the one thread
//! of a simulated run and outlives the run.
//!
//! The disk guarantees only this:
//!
//! | data | certain to survive a power cut if |
//! |---|---|
//! | bytes of a file | an fdatasync of that file was *issued* after the write *completed*, and has returned |
//! | length of a file | the same, for the write, truncation or allocation that set it |
//! | a name | a sync of its directory was issued after the operation completed, and has returned; and so for the name of the directory itself, up to the root |
//!
//! A power cut keeps, drops or tears (at 512-byte sectors) every other write independently, in any order. In each
//! directory it keeps a prefix of the operations. It may also keep a file's new length without the bytes.

use std::cell::RefCell;
use std::io;
use std::path::Path;
use std::rc::Rc;

use super::contents::Contents;
use super::names::ListingEntry;
use super::state::{OperationId, Request, Response, State, size};

/// The way in which an operation fails after [`SimDisk::fail_op`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// EIO. A part of a write may have happened. A failed fdatasync drops some of the data it covered, and the next one
    /// succeeds without that data, as on ext4.
    Eio,
    /// ENOSPC. A part of a write may have happened.
    Enospc,
    /// A read or write transfers fewer bytes than requested, and returns that count. Other operations are not affected.
    Short,
}

impl Fault {
    pub(super) fn error(self) -> Option<io::Error> {
        match self {
            Fault::Eio => Some(io::Error::from_raw_os_error(libc::EIO)),
            Fault::Enospc => Some(io::Error::from_raw_os_error(libc::ENOSPC)),
            Fault::Short => None,
        }
    }
}

/// The operations that [`SimDisk::fail_nth`] counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OpClass {
    /// Reads of file bytes.
    Read,
    /// Writes of file bytes.
    Write,
    /// Syncs of a file, of a directory and of everything.
    Sync,
    /// Operations that may need space: writes, allocations, new files and directories.
    Space,
}

/// The reason why a run ends before its main future.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stop {
    /// The machine loses power: only synced data is certain to survive.
    PowerCut,
    /// The process dies, but the machine runs on: completed changes stay visible and unsynced.
    Kill,
}

/// Counters of a disk. They never fall.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[expect(missing_docs, reason = "the other names say it")]
pub struct DiskStats {
    pub ops: u64,
    /// Operations issued plus operations completed. [`SimDisk::cut_power_after`] counts these events.
    pub events: u64,
    pub writes: u64,
    /// fdatasyncs issued.
    pub syncs: u64,
    /// Operations with a planned fault.
    pub faults: u64,
    pub cuts: u64,
    pub kills: u64,
    /// Unsynced changes that a power cut kept whole. The next two are those that it dropped, and writes that it tore.
    pub kept: u64,
    pub dropped: u64,
    pub torn: u64,
}

/// A simulated disk. Clones share it.
#[derive(Clone)]
pub struct SimDisk {
    state: Rc<RefCell<State>>,
}

impl SimDisk {
    /// Creates an empty disk with only the root directory. The seed decides the result of every power cut and fault.
    pub fn new(seed: u64) -> SimDisk {
        SimDisk { state: Rc::new(RefCell::new(State::new(seed))) }
    }

    /// Returns a deep copy that shares nothing with this disk. Operations in flight are not copied.
    pub fn snapshot(&self) -> SimDisk {
        let copy = self.state.borrow().deep_copy();
        SimDisk { state: Rc::new(RefCell::new(copy)) }
    }

    /// Draws the results of later power cuts and faults from another seed, so that copies of one disk differ.
    pub fn reseed(&self, seed: u64) {
        self.state.borrow_mut().reseed(seed);
    }

    /// Cuts the power at the `events`th disk event from now. An operation has two events: it is issued, and it
    /// completes. 1 is the next event. If that event issues a write, the write is in flight when the power fails.
    pub fn cut_power_after(&self, events: u64) {
        self.stop_after(events, Stop::PowerCut);
    }

    /// Kills the process at the `events`th disk event from now.
    pub fn kill_after(&self, events: u64) {
        self.stop_after(events, Stop::Kill);
    }

    fn stop_after(&self, events: u64, stop: Stop) {
        let mut state = self.state.borrow_mut();
        let at = state.stats.events + events.max(1);
        state.stop_at = Some((at, stop));
    }

    /// Cancels [`SimDisk::cut_power_after`] and [`SimDisk::kill_after`].
    pub fn spare(&self) {
        self.state.borrow_mut().stop_at = None;
    }

    /// Cuts the power now. For use between runs.
    pub fn cut_power(&self) {
        self.state.borrow_mut().stop(Stop::PowerCut);
    }

    /// Makes the `n`th operation from now fail. 1 is the next operation.
    pub fn fail_op(&self, n: u64, fault: Fault) {
        let mut state = self.state.borrow_mut();
        let at = state.stats.ops + n.max(1);
        state.faults.insert(at, fault);
    }

    /// Makes the `n`th operation of a class from now fail, once. 1 is the next one. Replaces an earlier plan of this
    /// kind.
    pub fn fail_nth(&self, class: OpClass, n: u64, fault: Fault) {
        self.state.borrow_mut().class_fault = Some((class, n.max(1), fault));
    }

    /// Cancels every planned fault, and every lost write that a file's next sync would still report. Removes the limit
    /// of space.
    pub fn heal(&self) {
        let mut state = self.state.borrow_mut();
        state.class_fault = None;
        state.faults.clear();
        state.fill_in = None;
        state.capacity_bytes = u64::MAX;
        state.files.values_mut().for_each(Contents::forgive);
    }

    /// Limits the sum of all file lengths. Operations that would exceed it fail with ENOSPC.
    pub fn set_capacity(&self, bytes: u64) {
        self.state.borrow_mut().capacity_bytes = bytes;
    }

    /// Fills the disk at the `n`th operation from now that may need space. 1 is the next one. From then on, the files
    /// have only the space they use at that moment, but freed space can be used again. [`DiskStats`] counts this as one
    /// fault.
    pub fn fill_at_nth(&self, n: u64) {
        self.state.borrow_mut().fill_in = Some(n.max(1));
    }

    /// Returns the counters.
    pub fn stats(&self) -> DiskStats {
        self.state.borrow().stats
    }

    /// Returns a hash of all events so far, with bytes and results. Two runs from the same seed have the same hash.
    pub fn trace_hash(&self) -> u64 {
        self.state.borrow().trace.value()
    }

    /// Returns the bytes of a file as a reader sees them now.
    ///
    /// # Errors
    /// Those of a file system: the file does not exist, or is a directory.
    pub fn read_file(&self, path: &Path) -> io::Result<Vec<u8>> {
        let state = self.state.borrow();
        let file = state.names.file(path)?;
        Ok(state.files[&file].live())
    }

    /// Returns the bytes of a file that are certain to survive a power cut. Its name may still be lost.
    ///
    /// # Errors
    /// Those of a file system: the file does not exist, or is a directory.
    pub fn durable_bytes(&self, path: &Path) -> io::Result<Vec<u8>> {
        let state = self.state.borrow();
        let file = state.names.file(path)?;
        Ok(state.files[&file].durable())
    }

    /// Returns the names in a directory as a process sees them now, in order.
    ///
    /// # Errors
    /// Those of a file system: the directory does not exist, or is a file.
    pub fn read_dir(&self, path: &Path) -> io::Result<Vec<String>> {
        let listed = self.state.borrow().names.list(path)?;
        Ok(listed
            .into_iter()
            .map(|entry| match entry {
                ListingEntry::File(name, _) | ListingEntry::Dir(name) => name,
            })
            .collect())
    }

    /// Damages one stored byte (bit rot) by XOR with `mask`.
    ///
    /// # Errors
    /// If the file does not exist, or `offset` is past its end (`InvalidInput`).
    pub fn corrupt(&self, path: &Path, offset: u64, mask: u8) -> io::Result<()> {
        let mut state = self.state.borrow_mut();
        let file = state.names.file(path)?;
        let contents = state.contents(file)?;
        if contents.corrupt(size(offset)?, mask) { Ok(()) } else { Err(io::ErrorKind::InvalidInput.into()) }
    }

    /// Creates an empty disk for a machine of a world.
    pub(super) fn of_world(seed: u64) -> SimDisk {
        let disk = SimDisk::new(seed);
        disk.state.borrow_mut().trace_skips_holes = true;
        disk
    }

    /// Returns the birth time of all files.
    pub(super) fn birth_ns(&self) -> u64 {
        self.state.borrow().birth_ns
    }

    /// Replaces all files by those that a reader of `source` sees, durably. No run may use this disk.
    pub(super) fn load(&self, source: &SimDisk, birth_ns: u64) {
        let State { mut names, mut files, .. } = source.state.borrow().deep_copy();
        names.sync_marks().into_iter().for_each(|mark| names.sync(mark));
        files.values_mut().for_each(|contents| contents.sync(contents.sync_mark()));

        let mut state = self.state.borrow_mut();
        state.names = names;
        state.files = files;
        state.birth_ns = birth_ns;
    }

    /// Returns why the current run was stopped, if it was.
    pub(super) fn stopped(&self) -> Option<Stop> {
        self.state.borrow().stopped
    }

    /// Prepares a new run: the power is on and nothing is in flight.
    pub(super) fn boot(&self) {
        let mut state = self.state.borrow_mut();
        assert!(state.is_idle(), "two runs on one disk at the same time");
        state.stopped = None;
    }

    /// Removes the planned stop, for the orderly end of a run.
    pub(super) fn take_plan(&self) -> Option<(u64, Stop)> {
        self.state.borrow_mut().stop_at.take()
    }

    /// Restores the stop that [`SimDisk::take_plan`] removed. If its time has passed, it happens at the next event.
    pub(super) fn restore_plan(&self, plan: Option<(u64, Stop)>) {
        self.state.borrow_mut().stop_at = plan;
    }

    /// Kills the process of the current run, with operations in flight.
    pub(super) fn kill(&self) {
        self.state.borrow_mut().stop(Stop::Kill);
    }

    /// Issues an operation. It takes effect in [`SimDisk::finish`]. Only the set of changes that a sync covers is fixed
    /// now. After a power cut, operations have no effect.
    pub(super) fn start(&self, request: Request) -> OperationId {
        self.state.borrow_mut().start(request)
    }

    /// Completes an operation, with the errors of a real disk.
    pub(super) fn finish(&self, op_id: OperationId) -> io::Result<Response> {
        self.state.borrow_mut().finish(op_id)
    }

    /// Adds a value of the driver, its clock, to the trace.
    pub(super) fn note(&self, value: u64) {
        self.state.borrow_mut().trace.add(value);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::driver::{FsOp, OpenMode};
    use crate::sim::names::FileId;

    const FILE: &str = "/d/file";

    fn done(disk: &SimDisk, request: Request) -> Response {
        let op_id = disk.start(request);
        disk.finish(op_id).unwrap()
    }

    fn disk_with_file(seed: u64) -> (SimDisk, FileId) {
        let disk = SimDisk::new(seed);
        done(&disk, Request::Path(FsOp::CreateDirAll("/d".into())));
        done(&disk, Request::Path(FsOp::SyncDir("/".into())));
        let Response::File(file) = done(&disk, Request::Path(FsOp::Open { path: FILE.into(), mode: OpenMode::Create }))
        else {
            panic!("open gives a file")
        };
        done(&disk, Request::Path(FsOp::SyncDir("/d".into())));
        (disk, file)
    }

    fn write(file: FileId, offset: u64, fill: u8) -> Request {
        Request::Write { file, offset, bytes: [fill; 4096][..].into() }
    }

    #[test]
    fn a_write_in_flight_when_a_sync_is_issued_is_not_covered_by_it() {
        let (disk, file) = disk_with_file(1);
        done(&disk, write(file, 0, 1));
        let late = disk.start(write(file, 4096, 2));
        let sync = disk.start(Request::Sync { file });
        disk.finish(late).unwrap();
        disk.finish(sync).unwrap();
        assert_eq!(disk.durable_bytes(Path::new(FILE)).unwrap(), vec![1; 4096]);
        assert_eq!(disk.read_file(Path::new(FILE)).unwrap().len(), 8192);
    }

    #[test]
    fn the_power_is_cut_at_the_chosen_event_and_later_operations_fail() {
        let (disk, file) = disk_with_file(2);
        disk.cut_power_after(2);
        let first = disk.start(write(file, 0, 1));
        assert_eq!(disk.stopped(), None);
        let second = disk.start(write(file, 4096, 1));
        assert_eq!(disk.stopped(), Some(Stop::PowerCut));
        assert!(disk.finish(first).is_err() && disk.finish(second).is_err());
        let late = disk.start(write(file, 0, 3));
        assert!(disk.finish(late).is_err());
        assert!(!disk.read_file(Path::new(FILE)).unwrap().contains(&3));
        disk.boot();
        done(&disk, write(file, 0, 4));
    }

    #[test]
    fn the_same_seed_gives_the_same_outcome() {
        let run = |seed| {
            let (disk, file) = disk_with_file(seed);
            for block in 0..20 {
                done(&disk, write(file, block * 4096, block as u8 + 1));
            }
            disk.cut_power();
            (disk.trace_hash(), disk.read_file(Path::new(FILE)).unwrap(), disk.stats())
        };
        assert_eq!(run(5), run(5));
        assert_ne!(run(5).0, run(6).0);
    }

    #[test]
    fn a_snapshot_shares_nothing_with_the_disk_it_was_taken_from() {
        let (disk, file) = disk_with_file(3);
        done(&disk, write(file, 0, 1));
        let copy = disk.snapshot();
        done(&disk, write(file, 0, 2));
        done(&disk, Request::Path(FsOp::RemoveFile(FILE.into())));
        assert_eq!(copy.read_file(Path::new(FILE)).unwrap(), vec![1; 4096]);
        assert!(disk.read_file(Path::new(FILE)).is_err());
    }

    #[test]
    fn the_nth_operation_fails_as_asked_and_the_next_does_not() {
        let (disk, file) = disk_with_file(4);
        disk.fail_op(2, Fault::Eio);
        disk.fail_op(3, Fault::Short);
        disk.fail_op(4, Fault::Enospc);
        done(&disk, write(file, 0, 1));
        let sync = disk.start(Request::Sync { file });
        assert_eq!(disk.finish(sync).unwrap_err().raw_os_error(), Some(libc::EIO));
        let short = Request::Write { file, offset: 0, bytes: [2; 8192][..].into() };
        assert!(matches!(done(&disk, short), Response::Written(4096)));
        let allocate = disk.start(Request::Allocate { file, offset: 0, bytes: 1 << 20 });
        assert_eq!(disk.finish(allocate).unwrap_err().raw_os_error(), Some(libc::ENOSPC));
        done(&disk, Request::Sync { file });
        assert_eq!(disk.durable_bytes(Path::new(FILE)).unwrap()[..4096], [2; 4096]);
    }

    #[test]
    fn the_nth_operation_of_a_class_fails_once_and_others_are_not_counted() {
        let (disk, file) = disk_with_file(7);
        disk.fail_nth(OpClass::Sync, 2, Fault::Eio);
        done(&disk, write(file, 0, 1));
        done(&disk, Request::Sync { file });
        done(&disk, write(file, 0, 2));
        let sync = disk.start(Request::Sync { file });
        assert!(disk.finish(sync).is_err());
        done(&disk, Request::Sync { file });
        assert_eq!(disk.stats().faults, 1);
        disk.fail_nth(OpClass::Space, 1, Fault::Enospc);
        disk.heal();
        done(&disk, write(file, 0, 3));
    }

    #[test]
    fn the_next_sync_of_a_file_reports_once_that_a_sync_of_everything_lost_data() {
        let (disk, file) = disk_with_file(7);
        done(&disk, write(file, 0, 1));
        // Issued before the loss, finished after it.
        let own = disk.start(Request::Sync { file });
        disk.fail_nth(OpClass::Sync, 1, Fault::Eio);
        let all = disk.start(Request::Path(FsOp::SyncAll));
        assert!(disk.finish(all).is_err());
        assert!(disk.finish(own).is_err());
        done(&disk, Request::Sync { file });
    }

    #[test]
    fn an_unlinked_file_uses_no_space() {
        let (disk, file) = disk_with_file(8);
        disk.set_capacity(4096);
        done(&disk, write(file, 0, 1));
        done(&disk, Request::Path(FsOp::RemoveFile(FILE.into())));
        assert!(matches!(done(&disk, Request::Path(FsOp::FreeBytes("/d".into()))), Response::Number(4096)));
    }

    #[test]
    fn a_disk_fills_up_at_the_chosen_operation_and_freed_space_can_be_used() {
        let (disk, file) = disk_with_file(9);
        disk.fill_at_nth(2);
        done(&disk, write(file, 0, 1));
        let op_id = disk.start(write(file, 4096, 1));
        assert_eq!(disk.finish(op_id).unwrap_err().kind(), io::ErrorKind::StorageFull);
        done(&disk, write(file, 0, 2));
        done(&disk, Request::Truncate { file, bytes: 0 });
        done(&disk, write(file, 0, 3));
        assert_eq!(disk.stats().faults, 1);
    }

    #[test]
    fn a_full_disk_refuses_growth_and_takes_overwrites() {
        let (disk, file) = disk_with_file(5);
        disk.set_capacity(8192);
        done(&disk, write(file, 0, 1));
        done(&disk, write(file, 4096, 1));
        let op_id = disk.start(write(file, 8192, 1));
        assert_eq!(disk.finish(op_id).unwrap_err().kind(), io::ErrorKind::StorageFull);
        done(&disk, write(file, 0, 2));
        assert!(matches!(done(&disk, Request::Path(FsOp::FreeBytes("/d".into()))), Response::Number(0)));
        assert!(matches!(done(&disk, Request::Path(FsOp::TotalBytes("/d".into()))), Response::Number(8192)));
    }

    #[test]
    fn a_removed_file_may_return_until_its_removal_is_synced() {
        let mut back = 0;
        for seed in 0..40 {
            let (disk, file) = disk_with_file(seed);
            done(&disk, write(file, 0, 1));
            done(&disk, Request::Sync { file });
            done(&disk, Request::Path(FsOp::RemoveFile(FILE.into())));
            disk.cut_power();
            if let Ok(bytes) = disk.read_file(Path::new(FILE)) {
                assert_eq!(bytes, vec![1; 4096]);
                back += 1;
            }
        }
        assert!((1..40).contains(&back));
    }

    #[test]
    fn a_kill_keeps_completed_writes_but_a_later_power_cut_may_lose_them() {
        let mut lost = false;
        for seed in 0..40 {
            let (disk, file) = disk_with_file(seed);
            done(&disk, write(file, 0, 1));
            disk.start(write(file, 4096, 2));
            disk.kill();
            disk.boot();
            assert_eq!(disk.read_file(Path::new(FILE)).unwrap()[..4096], [1; 4096]);
            disk.cut_power();
            lost |= disk.read_file(Path::new(FILE)).unwrap().is_empty();
        }
        assert!(lost);
    }

    #[test]
    fn readers_see_a_corrupted_byte() {
        let (disk, file) = disk_with_file(6);
        done(&disk, write(file, 0, 1));
        disk.corrupt(Path::new(FILE), 7, 0x80).unwrap();
        assert_eq!(disk.read_file(Path::new(FILE)).unwrap()[7], 0x81);
        assert!(disk.corrupt(Path::new(FILE), 4096, 1).is_err());
    }
}
