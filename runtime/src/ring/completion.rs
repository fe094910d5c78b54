//! Passes completions from the queue to their targets. Owns no memory of operations. Stays on its core.

use std::io;
use std::os::fd::{FromRawFd, OwnedFd};
use std::rc::Rc;
use std::task::Waker;

use super::entries::Completion;
use super::ops::Memory;
use super::owner::Owner;
use super::piece::Piece;
use super::slab::{CompletedOp, OpKey, Token};
use super::{RingDriver, fatal};
use crate::time::Instant;

impl RingDriver {
    /// Takes all completions from the queue and dispatches them. Returns their number.
    pub(super) fn drain(&self) -> usize {
        let mut completions = std::mem::take(&mut *self.scratch.borrow_mut());
        {
            let mut inner = self.inner.borrow_mut();
            if let Some(ring) = inner.ring.as_mut() {
                let queue = ring.completion();
                if queue.overflow() > 0 {
                    fatal("io_uring lost completions");
                }
                completions.extend(queue.map(Completion::from));
            } else if let Some(epoll) = inner.epoll.as_mut() {
                completions.append(&mut epoll.completed);
            }
        }
        let count = completions.len();
        if count > 0 && !self.spin.is_zero() {
            self.last_completion.set(Instant::monotonic());
        }
        for completion in completions.drain(..) {
            self.dispatch(&completion);
        }
        *self.scratch.borrow_mut() = completions;
        count
    }

    fn dispatch(&self, completion: &Completion) {
        match Token::decode(completion.user_data) {
            Token::Nothing => {}
            Token::MessageFailed(shard) => {
                tracing::debug!(
                    shard,
                    error = -completion.result,
                    "cannot send a message between rings; falling back to eventfd"
                );
                self.wake_failed(shard);
            }
            Token::Op(key) => self.dispatch_op(key, completion),
        }
    }

    fn dispatch_op(&self, key: OpKey, completion: &Completion) {
        let result = completion.result;
        let last = completion.is_last;
        let mut inner = self.inner.borrow_mut();
        if last {
            // SAFETY: this is the operation's last completion. The kernel no longer uses its memory.
            unsafe { inner.ops.complete(key, result) };
        }
        let Some(op) = inner.ops.get_mut(key) else {
            drop(inner);
            fatal("io_uring completed an operation that was not in flight");
        };
        match op.owner() {
            Owner::Connection(socket) => {
                let socket = Rc::clone(socket);
                let done = inner.ops.remove(key);
                drop(inner);
                let bytes = usize::try_from(result).unwrap_or(0);
                let piece = match done {
                    Some(CompletedOp { memory: Memory::Spare(memory), .. }) => {
                        (bytes > 0).then(|| Piece::from_heap(memory, bytes))
                    }
                    // SAFETY: this completion names the buffer, and only this line takes it.
                    _ => completion.buffer.map(|id| Piece::from_ring(unsafe { self.pool.take(id) }, bytes)),
                };
                socket.received(result, piece, last);
            }
            Owner::Acceptor(listener) => {
                let listener = Rc::clone(listener);
                let done = inner.ops.remove(key);
                drop(inner);
                // SAFETY: the kernel has just created this descriptor for us, so nothing else owns it.
                let socket = if result < 0 { Err(-result) } else { Ok(unsafe { OwnedFd::from_raw_fd(result) }) };
                listener.accepted(socket);
                drop(done);
            }
            Owner::Shard(_) => {
                let done = inner.ops.remove(key);
                drop(inner);
                drop(done);
                if !self.closed.get() {
                    self.watch_event();
                }
            }
            Owner::File(_) | Owner::Other(_) => {
                if let Owner::File(_) = op.owner() {
                    self.disk.set(self.disk.get() - 1);
                }
                let waker = op.waker.take();
                let orphan = if op.is_orphan { inner.ops.remove(key) } else { None };
                drop(inner);
                waker.into_iter().for_each(Waker::wake);
                orphan.into_iter().for_each(end_orphan);
            }
        }
    }

    /// Handles the drop of an operation's future: cancels the operation, or frees it if it has completed.
    pub(super) fn abandon(&self, key: OpKey) {
        let mut inner = self.inner.borrow_mut();
        if let Some(done) = inner.ops.remove(key) {
            drop(inner);
            return end_orphan(done);
        }
        let waker = inner.ops.get_mut(key).and_then(|op| {
            op.is_orphan = true;
            op.waker.take()
        });
        drop(inner);
        drop(waker);
        self.cancel(key);
    }
}

/// Ends an operation whose future was dropped. A failed write or sync still poisons its file.
fn end_orphan(done: CompletedOp) {
    if let Owner::File(file) = &done.owner
        && !matches!(done.memory, Memory::Read(_))
        && done.result < 0
        && done.result != -libc::ECANCELED
    {
        file.poison(&io::Error::from_raw_os_error(-done.result));
    }
}
