//! The substitute for io_uring on hosts that deny it (`docs/design/runtime.md`). Takes the
//! ring's submissions, performs them with ordinary system calls, and returns the ring's completions. Owns no memory of
//! operations and wakes no task. Stays on its core.
//!
//! An operation on a socket is tried at once. If it would block, it waits in epoll. A descriptor is registered only
//! while an operation waits on it, and that operation keeps it open. Sends and receives may be short even with
//! `MSG_WAITALL`; their callers continue them. Operations on files run on threads and cannot be cancelled.

mod disk;
mod poller;

use std::collections::{HashMap, VecDeque};
use std::io;
use std::os::fd::{AsRawFd, RawFd};
use std::ptr::null_mut;
use std::rc::Rc;
use std::time::Duration;

use io_uring::opcode::{Accept, AsyncCancel, Connect, Read, Recv, Send, SendMsg};
use io_uring::squeue::Entry;

use super::entries::{Completion, Submission, result_of};
use super::recv_pool::RecvPool;

use disk::Disk;
use poller::Poller;

/// The events that operations wait for.
const DIRECTIONS: [i32; 2] = [libc::EPOLLIN, libc::EPOLLOUT];

/// The operations of one shard that has no io_uring.
pub(super) struct Epoll {
    poller: Poller,
    disk: Disk,
    pool: Rc<RecvPool>,
    /// The position of the next buffer in the pool's ring.
    pool_head: u16,
    submitted: VecDeque<Submission>,
    waiting: HashMap<Wait, Submission>,
    /// The keys of `waiting` by user data, for cancel requests.
    waits: HashMap<u64, Wait>,
    /// Completions that the driver has not taken yet.
    pub(super) completed: Vec<Completion>,
}

/// A descriptor and one of the [`DIRECTIONS`]. At most one operation waits for each.
type Wait = (RawFd, i32);

impl Epoll {
    pub(super) fn new(shard: u16, pool: &Rc<RecvPool>) -> io::Result<Self> {
        let poller = Poller::new()?;
        let disk = Disk::new(shard)?;
        // Every write to an eventfd is an edge, so nobody needs to read this one.
        poller.change(disk.as_raw_fd(), 0, libc::EPOLLIN | libc::EPOLLET)?;
        pool.refill();
        Ok(Self {
            poller,
            disk,
            pool: Rc::clone(pool),
            pool_head: 0,
            submitted: VecDeque::new(),
            waiting: HashMap::new(),
            waits: HashMap::new(),
            completed: Vec::new(),
        })
    }

    /// Queues a cancel request, or an operation on a socket, a pipe or an eventfd.
    ///
    /// # Safety
    /// The memory and the descriptor that the entry uses must stay valid until its last completion.
    pub(super) unsafe fn push(&mut self, entry: Entry) {
        self.submitted.push_back(entry.into());
    }

    /// Starts an operation on a file.
    ///
    /// # Safety
    /// As for [`push`](Self::push).
    pub(super) unsafe fn start_on_disk(&mut self, entry: Entry) {
        // SAFETY: as the caller promises.
        unsafe { self.disk.start(entry.into()) };
    }

    /// Starts the queued operations and continues those whose descriptors are ready. If nothing has completed, waits
    /// for a descriptor first, at most for `limit`.
    pub(super) fn enter(&mut self, limit: Option<Duration>) -> io::Result<()> {
        while let Some(op) = self.submitted.pop_front() {
            match op.opcode {
                AsyncCancel::CODE if op.cancels_all() => {
                    let all: Vec<_> = self.waits.keys().copied().collect();
                    all.into_iter().try_for_each(|user_data| self.cancel(user_data))?;
                }
                AsyncCancel::CODE => self.cancel(op.address)?,
                // Pipes and eventfds block. Their only reader may read once they are ready.
                Read::CODE => self.watch(op),
                _ if self.advance(&op) => {}
                _ => self.watch(op),
            }
        }
        let limit = if self.completed.is_empty() { limit } else { Some(Duration::ZERO) };
        for index in 0..self.poller.wait(limit)? {
            let (fd, events) = self.poller.event(index);
            if fd == self.disk.as_raw_fd() {
                self.disk.collect(&mut self.completed);
                continue;
            }
            for direction in DIRECTIONS {
                if events & (direction | libc::EPOLLERR | libc::EPOLLHUP) != 0
                    && let Some(op) = self.waiting.get(&(fd, direction)).copied()
                    && self.advance(&op)
                {
                    self.unwatch(op.user_data)?;
                }
            }
        }
        Ok(())
    }

    fn cancel(&mut self, user_data: u64) -> io::Result<()> {
        let op = self.unwatch(user_data)?;
        self.completed.extend(op.map(|op| op.ended(-libc::ECANCELED)));
        Ok(())
    }

    /// Lets an operation wait until its descriptor is ready.
    fn watch(&mut self, op: Submission) {
        let is_outward = matches!(op.opcode, Send::CODE | SendMsg::CODE | Connect::CODE);
        let direction = if is_outward { libc::EPOLLOUT } else { libc::EPOLLIN };
        let before = self.interest(op.fd);
        assert!(before & direction == 0, "two operations wait for the same event: {op:?}");
        if self.poller.change(op.fd, before, before | direction).is_err() {
            // Memory is short, or `fs.epoll.max_user_watches` is reached.
            return self.completed.push(op.ended(-libc::ENOMEM));
        }
        self.waiting.insert((op.fd, direction), op);
        self.waits.insert(op.user_data, (op.fd, direction));
    }

    /// Ends the wait of an operation. Returns `None` if the operation does not wait.
    fn unwatch(&mut self, user_data: u64) -> io::Result<Option<Submission>> {
        let Some((fd, direction)) = self.waits.remove(&user_data) else { return Ok(None) };
        let op = self.waiting.remove(&(fd, direction));
        let after = self.interest(fd);
        self.poller.change(fd, after | direction, after)?;
        Ok(op)
    }

    /// Returns the events of `fd` that operations wait for.
    fn interest(&self, fd: RawFd) -> i32 {
        DIRECTIONS.into_iter().filter(|direction| self.waiting.contains_key(&(fd, *direction))).sum()
    }

    /// Performs the share of one turn of an operation, without blocking. Returns whether the operation has ended.
    fn advance(&mut self, op: &Submission) -> bool {
        // SAFETY: `op` came through `push` and has not had its last completion.
        let (result, buffer) = if op.selects_buffer() { self.receive(op) } else { (unsafe { attempt(op) }, None) };
        if matches!(-result, libc::EAGAIN | libc::EINPROGRESS | libc::EALREADY) {
            return false;
        }
        // A result of 0 is the end of the stream.
        let is_last = !op.is_multishot() || result <= 0;
        self.completed.push(Completion { user_data: op.user_data, result, buffer, is_last });
        is_last
    }

    /// Receives into the next buffer of the pool. Returns the result, and the buffer's id if bytes have arrived.
    fn receive(&mut self, op: &Submission) -> (i32, Option<u16>) {
        let Some((id, memory)) = self.pool.published_at(self.pool_head) else { return (-libc::ENOBUFS, None) };
        // SAFETY: nobody else uses a published buffer before a completion names it, and then the head has passed it.
        let result = result_of(|| unsafe { libc::recv(op.fd, memory.cast(), memory.len(), libc::MSG_DONTWAIT) });
        self.pool_head = self.pool_head.wrapping_add(u16::from(result > 0));
        (result, (result > 0).then_some(id))
    }
}

/// Makes the system call of an operation. Sockets that listen or connect must be non-blocking.
///
/// # Safety
/// The memory and the descriptor of `op` must be valid.
unsafe fn attempt(op: &Submission) -> i32 {
    let fd = op.fd;
    let bytes = op.length as usize;
    let flags = (op.flags & !libc::MSG_WAITALL) | libc::MSG_DONTWAIT;
    // SAFETY: as the caller promises. Each call uses the same memory as io_uring does for the opcode.
    result_of(|| unsafe {
        match op.opcode {
            Recv::CODE => libc::recv(fd, op.pointer(), bytes, flags),
            Send::CODE => libc::send(fd, op.pointer(), bytes, flags),
            SendMsg::CODE => libc::sendmsg(fd, op.pointer(), flags),
            Read::CODE => libc::read(fd, op.pointer(), bytes),
            Accept::CODE => libc::accept4(fd, null_mut(), null_mut(), op.flags) as isize,
            // The second call returns the result of the first one.
            Connect::CODE => libc::connect(fd, op.pointer(), op.offset as libc::socklen_t) as isize,
            _ => unreachable!("epoll lacks an operation: {op:?}"),
        }
    })
}
