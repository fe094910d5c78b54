//! The threads that read, write and sync the files of one shard without io_uring. They start on demand, inherit the
//! shard's cores, and end with the shard. As in a ring, operations in flight have no order.

use std::collections::VecDeque;
use std::io;
use std::os::fd::{AsRawFd, OwnedFd, RawFd};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle};

use io_uring::opcode::{Fsync, Read, Write, Writev};
use io_uring::types::FsyncFlags;

use crate::ring::entries::{Completion, Submission, result_of};
use crate::sys;

/// Threads of one pool. There are more than the 16 syncs of segments that can be in flight (docs/rules.md T3), so that
/// a sync of the journal finds a thread.
const THREADS_MAX: usize = 20;
/// Bytes of each thread's stack. The threads only make system calls.
const STACK_BYTES: usize = 128 * 1024;

/// Separate pools for reads, writes and syncs, so that a commit does not queue behind consumers. The descriptor is an
/// eventfd that is signalled when there are completions to collect.
pub(super) struct Disk {
    shard: u16,
    event: Arc<OwnedFd>,
    pools: [Pool; 3],
}

#[derive(Default)]
struct Pool {
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<()>>,
    /// Operations whose completions were not collected yet.
    in_flight: usize,
}

#[derive(Default)]
struct Shared {
    queues: Mutex<Queues>,
    changed: Condvar,
}

#[derive(Default)]
struct Queues {
    submitted: VecDeque<Submission>,
    completed: Vec<Completion>,
    is_closed: bool,
}

impl Disk {
    pub(super) fn new(shard: u16) -> io::Result<Self> {
        Ok(Self { shard, event: Arc::new(sys::eventfd(false)?), pools: Default::default() })
    }

    /// Passes an operation to a thread.
    ///
    /// # Safety
    /// The memory and the descriptor of `op` must stay valid until its completion is collected.
    pub(super) unsafe fn start(&mut self, op: Submission) {
        let [reads, writes, syncs] = &mut self.pools;
        let pool = match op.opcode {
            Read::CODE => reads,
            Write::CODE | Writev::CODE if op.flags & libc::RWF_DSYNC == 0 => writes,
            _ => syncs,
        };
        pool.in_flight += 1;
        pool.shared.lock().submitted.push_back(op);
        pool.shared.changed.notify_one();
        if pool.threads.len() < pool.in_flight.min(THREADS_MAX) {
            let shared = Arc::clone(&pool.shared);
            let event = Arc::clone(&self.event);
            let builder = thread::Builder::new().name(format!("disk-{}", self.shard)).stack_size(STACK_BYTES);
            pool.threads.extend(builder.spawn(move || while shared.run_next(&event) {}));
        }
        if pool.threads.is_empty() {
            // The process has reached its limit of threads. An error would poison the file, so the shard blocks.
            pool.shared.run_next(&self.event);
        }
    }

    /// Moves all completions to the end of `out`.
    pub(super) fn collect(&mut self, out: &mut Vec<Completion>) {
        for pool in &mut self.pools {
            let mut queues = pool.shared.lock();
            pool.in_flight -= queues.completed.len();
            out.append(&mut queues.completed);
        }
    }
}

impl AsRawFd for Disk {
    fn as_raw_fd(&self) -> RawFd {
        self.event.as_raw_fd()
    }
}

impl Drop for Pool {
    fn drop(&mut self) {
        self.shared.lock().is_closed = true;
        self.shared.changed.notify_all();
        self.threads.drain(..).for_each(|thread| drop(thread.join()));
    }
}

impl Shared {
    /// Waits for an operation and performs it. Returns `false` if the pool is closed and empty.
    fn run_next(&self, event: &OwnedFd) -> bool {
        let queues = self.changed.wait_while(self.lock(), |queues| queues.submitted.is_empty() && !queues.is_closed);
        let Some(op) = queues.unwrap_or_else(PoisonError::into_inner).submitted.pop_front() else { return false };
        // SAFETY: `op` came through `Disk::start`, and its completion does not exist yet.
        let result = unsafe { perform(&op) };
        let mut queues = self.lock();
        queues.completed.push(op.ended(result));
        if queues.completed.len() == 1 {
            drop(queues);
            sys::poke(event);
        }
        true
    }

    fn lock(&self) -> MutexGuard<'_, Queues> {
        self.queues.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Makes the blocking system call of an operation, with the flags that io_uring would get.
///
/// # Safety
/// The memory and the descriptor of `op` must be valid.
unsafe fn perform(op: &Submission) -> i32 {
    let whole = libc::iovec { iov_base: op.pointer(), iov_len: op.length as usize };
    // SAFETY: as the caller promises. Each call uses the same memory as io_uring does for the opcode.
    result_of(|| unsafe {
        match op.opcode {
            Read::CODE => libc::pread(op.fd, whole.iov_base, whole.iov_len, op.offset),
            Write::CODE => match libc::pwritev2(op.fd, &raw const whole, 1, op.offset, op.flags) {
                // Emulators such as qemu-user lack RWF_DSYNC. Nothing was written then.
                -1 if op.flags == libc::RWF_DSYNC && *libc::__errno_location() == libc::EOPNOTSUPP => {
                    let written = libc::pwrite(op.fd, whole.iov_base, whole.iov_len, op.offset);
                    if written < 0 || libc::fdatasync(op.fd) == 0 { written } else { -1 }
                }
                written => written,
            },
            Writev::CODE => libc::pwritev2(op.fd, op.pointer(), op.length.cast_signed(), op.offset, op.flags),
            Fsync::CODE if op.flags.cast_unsigned() == FsyncFlags::DATASYNC.bits() => libc::fdatasync(op.fd) as isize,
            Fsync::CODE => libc::fsync(op.fd) as isize,
            _ => unreachable!("the threads for files lack an operation: {op:?}"),
        }
    })
}
