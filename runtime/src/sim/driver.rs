//! The simulated machine below the executor: a clock that jumps to the next event, and disk operations that complete
//! after random delays and so in random order. It owns the pending completions and the open handles; `SimDisk` is the
//! disk itself. Real time has no influence. Everything runs on the one thread of a simulated run.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::io;
use std::rc::Rc;
use std::time::Duration;

use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use super::disk::{SimDisk, Stop};
use super::names::FileId;
use super::state::{OperationId, Request, Response};
use crate::driver::{
    AdvanceResult, Driver, FileBuf, FileCompletion, FileOp, FsOp, FsResponse, Halt, OpenMode, SimDriver, SimFile,
};
use crate::shard::Shard;
use crate::sim_net::SimNetwork;
use crate::sync::oneshot;
use crate::time::Instant;

/// The time at which a simulated clock starts.
pub(super) const START: Instant = Instant::from_nanos(1_000_000_000);

/// The end of a simulated run.
#[derive(Debug, PartialEq, Eq)]
pub enum SimOutcome<T> {
    /// The main future returned this value. Operations in flight then completed, as after an orderly stop.
    Done(T),
    /// The planned power cut happened. The main future and every task were dropped.
    PowerCut,
    /// The planned kill happened. The main future and every task were dropped.
    Killed,
    /// No event was left: no task was ready, no timer set, no operation in flight.
    Stalled,
}

/// Runs `main` on a simulated clock and on `disk`. The run is deterministic: the same seed, disk and program produce
/// the same events (see [`SimDisk::trace_hash`]). Sockets are `Unsupported`.
pub fn run_sim<F, T>(seed: u64, disk: SimDisk, main: impl FnOnce(Shard) -> F) -> SimOutcome<T>
where
    F: Future<Output = T>,
{
    disk.boot();
    let alone = SharedEnvironment { clock: Rc::new(START.into()), path_free_at: Rc::new(START.into()), network: None };
    let driver = Rc::new(SimMachine::new(seed, disk.clone(), None, alone));
    let outcome = crate::shard::run_driver(Driver::Sim(driver.clone()), main);
    match (disk.stopped(), outcome) {
        (Some(Stop::PowerCut), _) => SimOutcome::PowerCut,
        (Some(Stop::Kill), _) => SimOutcome::Killed,
        (None, Ok(value)) => {
            driver.drain();
            SimOutcome::Done(value)
        }
        (None, Err(Halt::Stalled)) => SimOutcome::Stalled,
        (None, Err(Halt::PowerCut)) => unreachable!("only the disk stops a run"),
    }
}

/// The usual latencies of one run, in microseconds. Each run draws its own, so that every ratio of write to sync
/// latency occurs.
#[derive(Clone, Copy, Debug)]
pub(super) struct Pace {
    read_us: u32,
    write_us: u32,
    sync_us: u32,
    path_us: u32,
}

impl Pace {
    /// Draws the latencies of a solid-state drive or a network volume.
    pub(super) fn draw_plausible(rng: &mut SmallRng) -> Pace {
        let mut up_to = |us_max: u32| rng.random_range(100..=us_max);
        Pace { read_us: up_to(500), write_us: up_to(1_000), sync_us: up_to(2_000), path_us: up_to(300) }
    }

    fn draw(rng: &mut SmallRng) -> Pace {
        let mut level = || [20, 100, 400, 2_000][rng.random_range(0..4usize)];
        Pace { read_us: level(), write_us: level(), sync_us: level(), path_us: level() }
    }
}

/// The receiver of an operation's result. `is_writable` concerns the file that an operation on paths opens, if it opens
/// one.
enum Waiter {
    File { buf: FileBuf, done: oneshot::Sender<FileCompletion> },
    Path { is_writable: bool, done: oneshot::Sender<io::Result<FsResponse>> },
}

struct PendingOp {
    op_id: OperationId,
    waiter: Waiter,
}

struct Handle {
    file: FileId,
    is_writable: bool,
}

struct Machine {
    rng: SmallRng,
    /// The source of [`Shard::random`]. Apart from `rng`, so that the program's draws do not change the latencies.
    program_rng: SmallRng,
    pace: Pace,
    /// Ordered by time, then by a random number.
    pending: BTreeMap<(Instant, u32, OperationId), PendingOp>,
    file_ops: usize,
    handles: BTreeMap<SimFile, Handle>,
    next_handle: u64,
}

/// The state that a core of a world shares with other cores.
pub(super) struct SharedEnvironment {
    pub(super) clock: Rc<Cell<Instant>>,
    /// The time at which the helper thread is free. A process has only one, so path operations complete in order.
    pub(super) path_free_at: Rc<Cell<Instant>>,
    pub(super) network: Option<Rc<dyn SimNetwork>>,
}

/// A machine as one core sees it.
pub(super) struct SimMachine {
    surroundings: SharedEnvironment,
    disk: SimDisk,
    machine: RefCell<Machine>,
}

impl SimMachine {
    /// Creates the driver of a core. Draws a pace if none is given.
    pub(super) fn new(seed: u64, disk: SimDisk, pace: Option<Pace>, surroundings: SharedEnvironment) -> SimMachine {
        let mut rng = SmallRng::seed_from_u64(seed);
        let machine = Machine {
            pace: pace.unwrap_or_else(|| Pace::draw(&mut rng)),
            rng,
            program_rng: SmallRng::seed_from_u64(!seed),
            pending: BTreeMap::new(),
            file_ops: 0,
            handles: BTreeMap::new(),
            next_handle: 1,
        };
        SimMachine { surroundings, disk, machine: RefCell::new(machine) }
    }

    pub(super) fn next_completion(&self) -> Option<Instant> {
        self.machine.borrow().pending.first_key_value().map(|((at, ..), _)| *at)
    }

    /// Completes the earliest operation now.
    pub(super) fn complete_next(&self) {
        let mut machine = self.machine.borrow_mut();
        let (_, pending) = machine.pending.pop_first().expect("an operation is in flight");
        if matches!(pending.waiter, Waiter::File { .. }) {
            machine.file_ops -= 1;
        }
        drop(machine);
        self.disk.note(self.now().as_nanos());
        self.complete(pending);
    }

    /// Completes everything in flight, as an orderly stop does. A planned power cut is postponed to the next run.
    fn drain(&self) {
        let plan = self.disk.take_plan();
        while matches!(self.advance(None), AdvanceResult::Progress) {}
        self.disk.restore_plan(plan);
    }

    fn complete(&self, pending: PendingOp) {
        let result = self.disk.finish(pending.op_id);
        if self.disk.stopped().is_some() {
            return;
        }
        match pending.waiter {
            Waiter::File { mut buf, done } => {
                let result = file_result(result, &mut buf);
                drop(done.send(FileCompletion { result, buf }));
            }
            Waiter::Path { is_writable, done } => {
                let response = result.map(|response| self.fs_response(response, is_writable));
                drop(done.send(response));
            }
        }
    }

    fn fs_response(&self, response: Response, is_writable: bool) -> FsResponse {
        match response {
            Response::File(file) => {
                let mut machine = self.machine.borrow_mut();
                let handle = SimFile(machine.next_handle);
                machine.next_handle += 1;
                machine.handles.insert(handle, Handle { file, is_writable });
                FsResponse::OpenedInSim(handle)
            }
            Response::Entries(entries) => FsResponse::Entries(entries),
            Response::Number(bytes) => FsResponse::Bytes(bytes),
            Response::Done | Response::Bytes(_) | Response::Written(_) => FsResponse::Unit,
        }
    }
}

impl Machine {
    /// Draws a delay: mostly around `us` microseconds, sometimes almost none, and now and then much longer.
    fn delay(&mut self, us: u32) -> Duration {
        let nanos = match self.rng.random_range(0..16u32) {
            0 => self.rng.random_range(1..1_000),
            1 => self.rng.random_range(1..u64::from(us) * 10_000),
            _ => self.rng.random_range(u64::from(us) * 500..u64::from(us) * 1_500),
        };
        Duration::from_nanos(nanos)
    }

    fn schedule(&mut self, at: Instant, pending: PendingOp) {
        let lot = self.rng.random();
        self.pending.insert((at, lot, pending.op_id), pending);
    }
}

impl SimDriver for SimMachine {
    fn now(&self) -> Instant {
        self.surroundings.clock.get()
    }

    fn wall_ms(&self) -> i64 {
        let since_start_ms = self.now().as_nanos() / 1_000_000;
        1_700_000_000_000 + i64::try_from(since_start_ms).unwrap_or(i64::MAX / 2)
    }

    fn network(&self) -> Option<Rc<dyn SimNetwork>> {
        self.surroundings.network.clone()
    }

    fn random(&self) -> u128 {
        self.machine.borrow_mut().program_rng.random()
    }

    fn birth_ns(&self) -> u64 {
        self.disk.birth_ns()
    }

    fn file(&self, file: SimFile, op: FileOp, done: oneshot::Sender<FileCompletion>) {
        let mut machine = self.machine.borrow_mut();
        let handle = &machine.handles[&file];
        let writes = !matches!(op, FileOp::Read { .. } | FileOp::Len | FileOp::Datasync | FileOp::Sync);
        if writes && !handle.is_writable {
            drop(machine);
            let result = Err(io::Error::from_raw_os_error(libc::EBADF));
            let (_, buf, _) = file_request(FileId(0), op, Pace { read_us: 0, write_us: 0, sync_us: 0, path_us: 0 });
            drop(done.send(FileCompletion { result, buf }));
            return;
        }
        let (request, buf, us) = file_request(handle.file, op, machine.pace);
        let at = self.now() + machine.delay(us);
        machine.file_ops += 1;
        let op_id = self.disk.start(request);
        machine.schedule(at, PendingOp { op_id, waiter: Waiter::File { buf, done } });
    }

    fn fs(&self, op: FsOp, done: oneshot::Sender<io::Result<FsResponse>>) {
        let mut machine = self.machine.borrow_mut();
        let is_writable = !matches!(op, FsOp::Open { mode: OpenMode::Read | OpenMode::ReadCached, .. });
        let us = machine.pace.path_us;
        let at = self.surroundings.path_free_at.get().max(self.now()) + machine.delay(us);
        self.surroundings.path_free_at.set(at);
        let op_id = self.disk.start(Request::Path(op));
        machine.schedule(at, PendingOp { op_id, waiter: Waiter::Path { is_writable, done } });
    }

    fn close(&self, file: SimFile) {
        self.machine.borrow_mut().handles.remove(&file);
    }

    fn disk_in_flight(&self) -> usize {
        self.machine.borrow().file_ops
    }

    fn advance(&self, deadline: Option<Instant>) -> AdvanceResult {
        if self.disk.stopped().is_some() {
            return AdvanceResult::Halt(Halt::PowerCut);
        }
        let completion = self.next_completion();
        let Some(next) = completion.into_iter().chain(deadline).min() else {
            return AdvanceResult::Halt(Halt::Stalled);
        };
        self.surroundings.clock.set(self.now().max(next));
        if completion == Some(next) {
            self.complete_next();
        }
        if self.disk.stopped().is_some() { AdvanceResult::Halt(Halt::PowerCut) } else { AdvanceResult::Progress }
    }
}

/// Returns the request to the disk, the buffer to return later, and the usual latency in microseconds.
fn file_request(file: FileId, op: FileOp, pace: Pace) -> (Request, FileBuf, u32) {
    match op {
        FileOp::Read { buf, bytes, offset } => {
            (Request::Read { file, offset, bytes }, FileBuf::Read(buf), pace.read_us)
        }
        FileOp::Write { buf, start, offset, .. } => {
            let bytes = buf[start..].into();
            (Request::Write { file, offset, bytes }, FileBuf::Write(buf), pace.write_us)
        }
        FileOp::Datasync | FileOp::Sync => (Request::Sync { file }, FileBuf::None, pace.sync_us),
        FileOp::Allocate { offset, bytes } => (Request::Allocate { file, offset, bytes }, FileBuf::None, pace.path_us),
        FileOp::Truncate { bytes } => (Request::Truncate { file, bytes }, FileBuf::None, pace.path_us),
        FileOp::Len => (Request::Length { file }, FileBuf::None, pace.path_us),
    }
}

fn file_result(result: io::Result<Response>, buf: &mut FileBuf) -> io::Result<u64> {
    match (result?, buf) {
        (Response::Bytes(bytes), FileBuf::Read(buf)) => {
            bytes.pages().for_each(|(page, _)| buf.append(page));
            Ok(bytes.len() as u64)
        }
        (Response::Written(bytes), _) => Ok(bytes as u64),
        (Response::Number(number), _) => Ok(number),
        _ => Ok(0),
    }
}
