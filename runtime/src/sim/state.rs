//! The state of the simulated disk: the effect of each completed operation, and of a power cut or kill. It owns the
//! operations in flight. The driver decides when they complete. Stays on the one thread of a simulated run.

use std::collections::BTreeMap;
use std::io;

use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use super::contents::{Change, Contents, CutProbabilities, SECTOR_BYTES, WriteOutcome};
use super::disk::{DiskStats, Fault, OpClass, Stop};
use super::names::{DirMark, FileId, ListingEntry, Names};
use super::sparse::SparseBytes;
use super::trace::Trace;
use crate::driver::{DirEntry, FsOp, OpenMode};

/// An operation from the driver. Offsets and lengths are in bytes.
#[derive(Debug)]
pub(super) enum Request {
    Read { file: FileId, offset: u64, bytes: usize },
    Write { file: FileId, offset: u64, bytes: SparseBytes },
    Sync { file: FileId },
    Truncate { file: FileId, bytes: u64 },
    Allocate { file: FileId, offset: u64, bytes: u64 },
    Length { file: FileId },
    Path(FsOp),
}

impl Request {
    fn is_of(&self, class: OpClass) -> bool {
        match class {
            OpClass::Read => matches!(self, Request::Read { .. }),
            OpClass::Write => matches!(self, Request::Write { .. }),
            OpClass::Sync => matches!(self, Request::Sync { .. } | Request::Path(FsOp::SyncDir(_) | FsOp::SyncAll)),
            OpClass::Space => matches!(
                self,
                Request::Write { .. }
                    | Request::Allocate { .. }
                    | Request::Path(FsOp::Open { mode: OpenMode::Create, .. } | FsOp::CreateDirAll(_))
            ),
        }
    }
}

/// The result of a completed operation.
#[derive(Debug)]
pub(super) enum Response {
    Done,
    Bytes(SparseBytes),
    Written(usize),
    File(FileId),
    Number(u64),
    Entries(Vec<DirEntry>),
}

/// The id of an operation in flight.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct OperationId(u64);

#[derive(Debug)]
struct InFlight {
    request: Request,
    fault: Option<Fault>,
    file_mark: u64,
    dir_mark: Option<io::Result<DirMark>>,
    /// The changes that a sync of everything covers.
    all: Option<AllMarks>,
}

/// The sync marks of every file and every directory.
#[derive(Debug)]
struct AllMarks {
    files: Vec<(FileId, u64)>,
    dirs: Vec<DirMark>,
}

#[derive(Debug)]
pub(super) struct State {
    pub(super) rng: SmallRng,
    pub(super) names: Names,
    pub(super) files: BTreeMap<FileId, Contents>,
    /// The birth time of all files.
    pub(super) birth_ns: u64,
    in_flight: BTreeMap<OperationId, InFlight>,
    pub(super) faults: BTreeMap<u64, Fault>,
    /// A planned fault: the class, how many operations of that class to count, and the fault of the last of them.
    pub(super) class_fault: Option<(OpClass, u64, Fault)>,
    pub(super) stop_at: Option<(u64, Stop)>,
    pub(super) stopped: Option<Stop>,
    pub(super) capacity_bytes: u64,
    /// Operations that may need space until the disk is full. The last of them finds it full.
    pub(super) fill_in: Option<u64>,
    pub(super) stats: DiskStats,
    pub(super) trace: Trace,
    /// Set in a world, where hashing the zeros of new files would dominate a short run.
    pub(super) trace_skips_holes: bool,
}

impl State {
    pub(super) fn new(seed: u64) -> State {
        State {
            rng: SmallRng::seed_from_u64(seed),
            names: Names::new(),
            files: BTreeMap::new(),
            birth_ns: 1,
            in_flight: BTreeMap::new(),
            faults: BTreeMap::new(),
            class_fault: None,
            stop_at: None,
            stopped: None,
            capacity_bytes: u64::MAX,
            fill_in: None,
            stats: DiskStats::default(),
            trace: Trace::new(seed),
            trace_skips_holes: false,
        }
    }

    pub(super) fn deep_copy(&self) -> State {
        State {
            rng: self.rng.clone(),
            names: self.names.clone(),
            files: self.files.clone(),
            birth_ns: self.birth_ns,
            in_flight: BTreeMap::new(),
            faults: self.faults.clone(),
            class_fault: self.class_fault,
            stop_at: self.stop_at,
            stopped: self.stopped,
            capacity_bytes: self.capacity_bytes,
            fill_in: self.fill_in,
            stats: self.stats,
            trace: self.trace,
            trace_skips_holes: self.trace_skips_holes,
        }
    }

    pub(super) fn reseed(&mut self, seed: u64) {
        self.rng = SmallRng::seed_from_u64(seed);
    }

    pub(super) fn is_idle(&self) -> bool {
        self.in_flight.is_empty()
    }

    pub(super) fn start(&mut self, request: Request) -> OperationId {
        self.stats.ops += 1;
        let op_id = OperationId(self.stats.ops);
        if self.stopped.is_some() {
            return op_id;
        }
        match &request {
            Request::Write { .. } => self.stats.writes += 1,
            Request::Sync { .. } => self.stats.syncs += 1,
            _ => {}
        }
        self.trace_request(op_id, &request);
        let file_mark = match &request {
            Request::Sync { file } => self.files.get(file).map_or(0, Contents::sync_mark),
            _ => 0,
        };
        let dir_mark = match &request {
            Request::Path(FsOp::SyncDir(path)) => Some(self.names.sync_mark(path)),
            _ => None,
        };
        let all = matches!(request, Request::Path(FsOp::SyncAll)).then(|| AllMarks {
            files: self.files.iter().map(|(file, contents)| (*file, contents.sync_mark())).collect(),
            dirs: self.names.sync_marks(),
        });
        let fault = self.faults.remove(&self.stats.ops).or_else(|| self.take_class_fault(&request));
        self.stats.faults += u64::from(fault.is_some());
        self.fill(&request);
        self.in_flight.insert(op_id, InFlight { request, fault, file_mark, dir_mark, all });
        self.event();
        op_id
    }

    /// Uses up all free space when the chosen operation is issued.
    fn fill(&mut self, request: &Request) {
        let Some(left) = self.fill_in.filter(|_| request.is_of(OpClass::Space)) else { return };
        self.fill_in = (left > 1).then(|| left - 1);
        if left == 1 {
            self.capacity_bytes = self.used_bytes();
            self.stats.faults += 1;
        }
    }

    fn take_class_fault(&mut self, request: &Request) -> Option<Fault> {
        let (class, left, fault) = self.class_fault?;
        if !request.is_of(class) {
            return None;
        }
        self.class_fault = (left > 1).then_some((class, left - 1, fault));
        (left == 1).then_some(fault)
    }

    pub(super) fn finish(&mut self, op_id: OperationId) -> io::Result<Response> {
        let Some(op) = self.in_flight.remove(&op_id) else {
            return Err(io::Error::other("the power is off"));
        };
        let result = self.perform(op);
        self.trace.add(op_id.0);
        match &result {
            Ok(Response::Bytes(bytes)) => self.trace.add_sparse(bytes, self.trace_skips_holes),
            Ok(response) => self.trace.add(match response {
                Response::Written(bytes) => *bytes as u64,
                Response::Number(number) => *number,
                Response::File(file) => file.0,
                _ => 1,
            }),
            Err(error) => self.trace.add(error.kind() as u64 + 1000),
        }
        self.event();
        result
    }

    fn event(&mut self) {
        self.stats.events += 1;
        if let Some((at, stop)) = self.stop_at
            && at <= self.stats.events
        {
            self.stop(stop);
        }
    }

    fn perform(&mut self, op: InFlight) -> io::Result<Response> {
        let error = op.fault.and_then(Fault::error);
        match op.request {
            Request::Write { file, offset, bytes } => self.perform_write(file, offset, bytes, op.fault),
            Request::Read { file, offset, bytes } => {
                if let Some(error) = error {
                    return Err(error);
                }
                let mut found = self.contents(file)?.read(size(offset)?, bytes);
                if op.fault == Some(Fault::Short) {
                    found.truncate(found.len() / 2 / SECTOR_BYTES * SECTOR_BYTES);
                }
                Ok(Response::Bytes(found))
            }
            Request::Path(FsOp::SyncAll) => self.perform_sync_all(op.all, error),
            Request::Sync { file } => {
                let State { files, rng, .. } = self;
                let contents = files.get_mut(&file).ok_or(io::ErrorKind::NotFound)?;
                match error {
                    Some(error) => {
                        contents.sync_fails(op.file_mark, rng);
                        Err(error)
                    }
                    None => {
                        contents.sync(op.file_mark);
                        let is_owed = contents.owes_error();
                        contents.forgive();
                        if is_owed { Err(io::Error::from_raw_os_error(libc::EIO)) } else { Ok(Response::Done) }
                    }
                }
            }
            request => match error {
                Some(error) => Err(error),
                None => self.perform_metadata(request, op.dir_mark),
            },
        }
    }

    fn perform_write(
        &mut self,
        file: FileId,
        offset: u64,
        mut bytes: SparseBytes,
        fault: Option<Fault>,
    ) -> io::Result<Response> {
        let offset = size(offset)?;
        let requested = bytes.len();
        let mut error = fault.and_then(Fault::error);
        let length = self.contents(file)?.len();
        if self.lacks_space((offset + requested).saturating_sub(length) as u64) {
            error = error.or_else(|| Fault::Enospc.error());
        }
        if error.is_some() || fault == Some(Fault::Short) {
            let blocks = requested / 4096;
            // A short write must make progress, or its caller would never finish.
            let written = if error.is_some() {
                self.rng.random_range(0..=blocks)
            } else {
                self.rng.random_range(0..blocks.max(1)).max(1)
            };
            bytes.truncate(written * 4096);
        }
        let written = bytes.len();
        if written > 0 && !(fault.is_none() && error.is_some()) {
            self.contents(file)?.complete(Change::Write { offset, bytes });
        }
        match error {
            Some(error) => Err(error),
            None => Ok(Response::Written(written)),
        }
    }

    fn perform_sync_all(&mut self, marks: Option<AllMarks>, error: Option<io::Error>) -> io::Result<Response> {
        let Some(AllMarks { files, dirs }) = marks else { return Ok(Response::Done) };
        // If an earlier sync of everything lost changes, every descriptor of the file system reports that, and so does
        // this one. The errors stay owed, because after such an error the caller must not sync again.
        let is_owed = self.files.values().any(Contents::owes_error);
        let owed = is_owed.then(|| io::Error::from_raw_os_error(libc::EIO));
        for (file, mark) in files {
            let Some(contents) = self.files.get_mut(&file) else { continue };
            match error {
                Some(_) => contents.sync_of_all_fails(mark, &mut self.rng),
                None => contents.sync(mark),
            }
        }
        if error.is_none() {
            dirs.into_iter().for_each(|mark| self.names.sync(mark));
        }
        error.or(owed).map_or(Ok(Response::Done), Err)
    }

    fn perform_metadata(&mut self, request: Request, dir_mark: Option<io::Result<DirMark>>) -> io::Result<Response> {
        match request {
            Request::Truncate { file, bytes } => {
                self.resize(file, size(bytes)?)?;
                Ok(Response::Done)
            }
            Request::Allocate { file, offset, bytes } => {
                let end = size(offset)?.saturating_add(size(bytes)?);
                if end > self.contents(file)?.len() {
                    self.resize(file, end)?;
                }
                Ok(Response::Done)
            }
            Request::Length { file } => Ok(Response::Number(self.contents(file)?.len() as u64)),
            Request::Path(op) => self.perform_on_path(op, dir_mark),
            Request::Read { .. } | Request::Write { .. } | Request::Sync { .. } => {
                unreachable!("data operations are performed by their own functions")
            }
        }
    }

    fn perform_on_path(&mut self, op: FsOp, dir_mark: Option<io::Result<DirMark>>) -> io::Result<Response> {
        match op {
            FsOp::Open { path, mode: OpenMode::Create } => {
                let file = self.names.create_file(&path)?;
                self.files.insert(file, Contents::default());
                Ok(Response::File(file))
            }
            FsOp::Open { path, .. } => Ok(Response::File(self.names.file(&path)?)),
            // A new directory needs a block, which is not counted. It is refused only if there is no space at all.
            FsOp::CreateDirAll(path) if self.names.list(&path).is_err() && self.lacks_space(1) => {
                Err(io::Error::from_raw_os_error(libc::ENOSPC))
            }
            FsOp::CreateDirAll(path) => self.names.create_dir_all(&path).map(|()| Response::Done),
            FsOp::RemoveFile(path) => self.names.remove_file(&path).map(|()| Response::Done),
            FsOp::RemoveDirAll(path) => self.names.remove_dir_all(&path).map(|()| Response::Done),
            FsOp::Rename { from, to } => self.names.rename(&from, &to).map(|()| Response::Done),
            FsOp::SyncDir(path) => {
                let mark = dir_mark.unwrap_or_else(|| self.names.sync_mark(&path))?;
                self.names.sync(mark);
                Ok(Response::Done)
            }
            FsOp::ReadDir(path) => {
                let listed = self.names.list(&path)?;
                let entries = listed.into_iter().map(|entry| match entry {
                    ListingEntry::File(name, file) => {
                        DirEntry { name, is_dir: false, bytes: self.files[&file].len() as u64 }
                    }
                    ListingEntry::Dir(name) => DirEntry { name, is_dir: true, bytes: 0 },
                });
                Ok(Response::Entries(entries.collect()))
            }
            FsOp::FreeBytes(path) => {
                self.names.list(&path)?;
                Ok(Response::Number(self.capacity_bytes.saturating_sub(self.used_bytes())))
            }
            FsOp::TotalBytes(path) => {
                self.names.list(&path)?;
                Ok(Response::Number(self.capacity_bytes))
            }
            FsOp::SyncAll => unreachable!("a sync of everything is performed by its own function"),
        }
    }

    fn resize(&mut self, file: FileId, bytes: usize) -> io::Result<()> {
        let length = self.contents(file)?.len();
        if self.lacks_space(bytes.saturating_sub(length) as u64) {
            return Err(io::Error::from_raw_os_error(libc::ENOSPC));
        }
        self.contents(file)?.complete(Change::Resize { bytes });
        Ok(())
    }

    fn lacks_space(&self, more_bytes: u64) -> bool {
        self.capacity_bytes != u64::MAX && more_bytes > 0 && self.used_bytes() + more_bytes > self.capacity_bytes
    }

    /// Returns the total length of all files that have a name. An unlinked file frees its space at once.
    fn used_bytes(&self) -> u64 {
        let named = self.names.named();
        named.iter().filter_map(|file| self.files.get(file)).map(|contents| contents.len() as u64).sum()
    }

    pub(super) fn contents(&mut self, file: FileId) -> io::Result<&mut Contents> {
        self.files.get_mut(&file).ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    /// Ends the run. Decides the outcome of operations in flight and, after a power cut, of all unsynced changes.
    pub(super) fn stop(&mut self, stop: Stop) {
        self.stop_at = None;
        self.stopped = Some(stop);
        let mut torn: BTreeMap<FileId, Vec<Change>> = BTreeMap::new();
        for (_, op) in std::mem::take(&mut self.in_flight) {
            match op.request {
                Request::Write { file, offset, bytes } => {
                    torn.entry(file).or_default().push(Change::Write { offset: offset as usize, bytes });
                }
                Request::Read { .. } | Request::Sync { .. } | Request::Path(FsOp::SyncDir(_) | FsOp::SyncAll) => {}
                // A change of a name or a length in flight happened or not.
                request if self.rng.random_bool(0.5) => drop(self.perform_metadata(request, op.dir_mark)),
                _ => {}
            }
        }
        match stop {
            Stop::PowerCut => self.cut(torn),
            Stop::Kill => {
                self.stats.kills += 1;
                for (file, changes) in torn {
                    if let Some(contents) = self.files.get_mut(&file) {
                        contents.kill(changes, &mut self.rng);
                    }
                }
            }
        }
        let named = self.names.collect();
        self.files.retain(|file, _| named.contains(file));
        self.trace.add(self.stats.events);
    }

    fn cut(&mut self, mut in_flight: BTreeMap<FileId, Vec<Change>>) {
        self.stats.cuts += 1;
        let probabilities = CutProbabilities::draw(&mut self.rng);
        for (file, contents) in &mut self.files {
            let changes = in_flight.remove(file).unwrap_or_default();
            for outcome in contents.cut(changes, probabilities, &mut self.rng) {
                match outcome {
                    WriteOutcome::Kept => self.stats.kept += 1,
                    WriteOutcome::Dropped => self.stats.dropped += 1,
                    WriteOutcome::Torn => self.stats.torn += 1,
                }
            }
        }
        self.names.cut(&mut self.rng);
        // A removed file whose name returns also gets its space back, as nobody else can have used it.
        self.capacity_bytes = self.capacity_bytes.max(self.used_bytes());
    }

    fn trace_request(&mut self, op_id: OperationId, request: &Request) {
        self.trace.add(op_id.0);
        match request {
            Request::Write { file, offset, bytes } => {
                self.trace.add(file.0);
                self.trace.add(*offset);
                self.trace.add_sparse(bytes, self.trace_skips_holes);
            }
            Request::Read { file, offset, bytes } => {
                self.trace.add(file.0);
                self.trace.add(*offset);
                self.trace.add(*bytes as u64);
            }
            other => self.trace.add_bytes(format!("{other:?}").as_bytes()),
        }
    }
}

/// Converts a length or offset to `usize`.
pub(super) fn size(bytes: u64) -> io::Result<usize> {
    usize::try_from(bytes).map_err(|_| io::ErrorKind::InvalidInput.into())
}
