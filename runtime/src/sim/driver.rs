//! The simulated machine below the executor: a clock that jumps to the next event, and disk operations that complete
//! after random delays and so in random order. It owns the pending completions and the open handles; `SimDisk` is the
//! disk itself. Real time has no influence. Everything runs on the one thread of a simulated run.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io;
use std::rc::Rc;
use std::time::Duration;

use rand::rngs::SmallRng;
use rand::{Rng, SeedableRng};

use super::disk::{SimDisk, Stop};
use super::names::FileId;
use super::state::{Request, Response, Ticket};
use crate::driver::{Advance, Driver, FileBuf, FileDone, FileOp, FsOp, FsResponse, Halt, OpenMode, SimDriver, SimFile};
use crate::shard::Shard;
use crate::sync::oneshot;
use crate::time::Instant;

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
    let driver = Rc::new(SimMachine::new(seed, disk.clone()));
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
struct Pace {
    read_us: u32,
    write_us: u32,
    sync_us: u32,
    path_us: u32,
}

impl Pace {
    fn draw(rng: &mut SmallRng) -> Pace {
        let mut level = || [20, 100, 400, 2_000][rng.random_range(0..4usize)];
        Pace { read_us: level(), write_us: level(), sync_us: level(), path_us: level() }
    }
}

/// The receiver of an operation's result. `is_writable` concerns the file that an operation on paths opens, if it opens
/// one.
enum Waiter {
    File { buf: FileBuf, done: oneshot::Sender<FileDone> },
    Path { is_writable: bool, done: oneshot::Sender<io::Result<FsResponse>> },
}

struct Pending {
    ticket: Ticket,
    waiter: Waiter,
}

struct Handle {
    file: FileId,
    is_writable: bool,
}

struct Machine {
    rng: SmallRng,
    pace: Pace,
    now: Instant,
    /// Ordered by time, then by a random number.
    pending: BTreeMap<(Instant, u32, Ticket), Pending>,
    file_ops: usize,
    /// The time at which the helper thread is free. There is only one, so path operations complete in order.
    path_free_at: Instant,
    handles: BTreeMap<SimFile, Handle>,
    next_handle: u64,
}

struct SimMachine {
    disk: SimDisk,
    machine: RefCell<Machine>,
}

impl SimMachine {
    fn new(seed: u64, disk: SimDisk) -> SimMachine {
        let mut rng = SmallRng::seed_from_u64(seed);
        let start = Instant::from_nanos(1_000_000_000);
        let machine = Machine {
            pace: Pace::draw(&mut rng),
            rng,
            now: start,
            pending: BTreeMap::new(),
            file_ops: 0,
            path_free_at: start,
            handles: BTreeMap::new(),
            next_handle: 1,
        };
        SimMachine { disk, machine: RefCell::new(machine) }
    }

    /// Completes everything in flight, as an orderly stop does. A planned power cut is postponed to the next run.
    fn drain(&self) {
        let plan = self.disk.take_plan();
        while matches!(self.advance(None), Advance::Progress) {}
        self.disk.restore_plan(plan);
    }

    fn complete(&self, pending: Pending) {
        let result = self.disk.finish(pending.ticket);
        if self.disk.stopped().is_some() {
            return;
        }
        match pending.waiter {
            Waiter::File { mut buf, done } => {
                let result = file_result(result, &mut buf);
                drop(done.send(FileDone { result, buf }));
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

    fn schedule(&mut self, at: Instant, pending: Pending) {
        let lot = self.rng.random();
        self.pending.insert((at, lot, pending.ticket), pending);
    }
}

impl SimDriver for SimMachine {
    fn now(&self) -> Instant {
        self.machine.borrow().now
    }

    fn wall_ms(&self) -> i64 {
        let since_start_ms = self.machine.borrow().now.as_nanos() / 1_000_000;
        1_700_000_000_000 + i64::try_from(since_start_ms).unwrap_or(i64::MAX / 2)
    }

    fn file(&self, file: SimFile, op: FileOp, done: oneshot::Sender<FileDone>) {
        let mut machine = self.machine.borrow_mut();
        let handle = &machine.handles[&file];
        let writes = !matches!(op, FileOp::Read { .. } | FileOp::Len | FileOp::Datasync | FileOp::Sync);
        if writes && !handle.is_writable {
            drop(machine);
            let result = Err(io::Error::from_raw_os_error(libc::EBADF));
            let (_, buf, _) = file_request(FileId(0), op, Pace { read_us: 0, write_us: 0, sync_us: 0, path_us: 0 });
            drop(done.send(FileDone { result, buf }));
            return;
        }
        let (request, buf, us) = file_request(handle.file, op, machine.pace);
        let at = machine.now + machine.delay(us);
        machine.file_ops += 1;
        let ticket = self.disk.start(request);
        machine.schedule(at, Pending { ticket, waiter: Waiter::File { buf, done } });
    }

    fn fs(&self, op: FsOp, done: oneshot::Sender<io::Result<FsResponse>>) {
        let mut machine = self.machine.borrow_mut();
        let is_writable = !matches!(op, FsOp::Open { mode: OpenMode::Read, .. });
        let us = machine.pace.path_us;
        let at = machine.path_free_at.max(machine.now) + machine.delay(us);
        machine.path_free_at = at;
        let ticket = self.disk.start(Request::Path(op));
        machine.schedule(at, Pending { ticket, waiter: Waiter::Path { is_writable, done } });
    }

    fn close(&self, file: SimFile) {
        self.machine.borrow_mut().handles.remove(&file);
    }

    fn disk_in_flight(&self) -> usize {
        self.machine.borrow().file_ops
    }

    fn advance(&self, deadline: Option<Instant>) -> Advance {
        if self.disk.stopped().is_some() {
            return Advance::Halt(Halt::PowerCut);
        }
        let pending = {
            let mut machine = self.machine.borrow_mut();
            let next = machine.pending.first_key_value().map(|(key, _)| *key);
            match (next, deadline) {
                (None, None) => return Advance::Halt(Halt::Stalled),
                (Some((at, ..)), deadline) if deadline.is_none_or(|deadline| at <= deadline) => {
                    machine.now = machine.now.max(at);
                    let (_, pending) = machine.pending.pop_first().expect("it was looked at above");
                    if matches!(pending.waiter, Waiter::File { .. }) {
                        machine.file_ops -= 1;
                    }
                    self.disk.note(machine.now.as_nanos());
                    pending
                }
                (_, Some(deadline)) => {
                    machine.now = machine.now.max(deadline);
                    return Advance::Progress;
                }
                (Some(_), None) => unreachable!("without a deadline the next completion is due"),
            }
        };
        self.complete(pending);
        if self.disk.stopped().is_some() { Advance::Halt(Halt::PowerCut) } else { Advance::Progress }
    }
}

/// Returns the request to the disk, the buffer to return later, and the usual latency in microseconds.
fn file_request(file: FileId, op: FileOp, pace: Pace) -> (Request, FileBuf, u32) {
    match op {
        FileOp::Read { buf, bytes, offset } => {
            (Request::Read { file, offset, bytes }, FileBuf::Read(buf), pace.read_us)
        }
        FileOp::Write { buf, start, offset } => {
            let bytes = buf[start..].to_vec();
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
            buf.append(&bytes);
            Ok(bytes.len() as u64)
        }
        (Response::Written(bytes), _) => Ok(bytes as u64),
        (Response::Number(number), _) => Ok(number),
        _ => Ok(0),
    }
}
