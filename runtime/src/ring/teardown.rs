//! The end of a run (docs/rules.md T3): cancel all operations, wait until none is in flight, close the ring, free the
//! memory. If operations do not end, the process does: the kernel may still write to their memory. Runs on the ring's
//! core.

use std::sync::atomic::Ordering;
use std::time::Duration;

use io_uring::opcode;
use io_uring::types::CancelBuilder;

use super::slab::Token;
use super::{RingDriver, fatal};
use crate::time::Instant;

/// The longest wait for operations that do not react to their cancellation, for example on a disk that hangs.
const DRAIN_LIMIT: Duration = Duration::from_secs(60);
/// Time between two requests to cancel the remaining operations.
const CANCEL_EVERY: Duration = Duration::from_millis(100);

impl RingDriver {
    /// Ends every operation and closes the ring. Sockets and files that are used later fail with `NotConnected`.
    pub(crate) fn shut(&self) {
        self.closed.set(true);
        let limit = Instant::monotonic() + DRAIN_LIMIT;
        loop {
            self.settle_crowded();
            self.flush_backlog();
            self.drain();
            let live = {
                let mut inner = self.inner.borrow_mut();
                let live = inner.ops.live();
                if live > 0 {
                    let all = opcode::AsyncCancel2::new(CancelBuilder::any()).build();
                    // SAFETY: a cancel request uses neither memory nor a descriptor.
                    unsafe { inner.push(all.user_data(Token::Nothing.encode())) };
                }
                live
            };
            // Enters the kernel even without live operations, to submit messages to other shards.
            self.enter(if live > 0 { Some(Some(CANCEL_EVERY)) } else { None });
            self.drain();
            if live == 0 && self.is_quiet() {
                break;
            }
            if Instant::monotonic() > limit {
                fatal(&format!(
                    "{live} operations were still running {} s after they were canceled",
                    DRAIN_LIMIT.as_secs()
                ));
            }
        }
        self.tell_all_again();
        self.shared.ring_fd.store(-1, Ordering::SeqCst);
        let ring = self.inner.borrow_mut().ring.take();
        drop(ring);
        self.inner.borrow_mut().epoll = None;
    }

    /// Returns whether nothing is in flight and nothing waits for submission.
    fn is_quiet(&self) -> bool {
        let mut inner = self.inner.borrow_mut();
        let submitted = inner.ring.as_mut().is_none_or(|ring| ring.submission().is_empty());
        submitted && inner.backlog.is_empty() && inner.ops.live() == 0
    }
}
