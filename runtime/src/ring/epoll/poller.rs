//! One epoll instance, with time limits finer than a millisecond. Knows no operations. Stays on its core.

use std::io;
use std::os::fd::{AsRawFd, OwnedFd, RawFd};
use std::ptr;
use std::time::Duration;

use crate::sys::{checked, owned};

/// Events of one wait. If more descriptors are ready, the kernel reports them in turn.
const EVENTS_MAX: usize = 128;

/// An epoll instance and the events of its last wait.
pub(super) struct Poller {
    fd: OwnedFd,
    events: [libc::epoll_event; EVENTS_MAX],
}

impl Poller {
    pub(super) fn new() -> io::Result<Self> {
        // SAFETY: no memory is passed, and the descriptor is new.
        let fd = unsafe { owned(libc::epoll_create1(libc::EPOLL_CLOEXEC))? };
        Ok(Self { fd, events: [libc::epoll_event { events: 0, u64: 0 }; EVENTS_MAX] })
    }

    /// Changes the events that are reported for `fd`. A descriptor without events is not registered.
    pub(super) fn change(&self, fd: RawFd, before: i32, after: i32) -> io::Result<()> {
        let action = match (before, after) {
            (0, _) => libc::EPOLL_CTL_ADD,
            (_, 0) => libc::EPOLL_CTL_DEL,
            _ => libc::EPOLL_CTL_MOD,
        };
        let mut event = libc::epoll_event { events: after.cast_unsigned(), u64: fd as u64 };
        // SAFETY: `event` is readable for the length of the call.
        checked(unsafe { libc::epoll_ctl(self.fd.as_raw_fd(), action, fd, &raw mut event) }).map(drop)
    }

    /// Waits for events, at most for `limit`, and returns their number.
    pub(super) fn wait(&mut self, limit: Option<Duration>) -> io::Result<usize> {
        let fd = self.fd.as_raw_fd();
        // `epoll_wait` counts milliseconds. Older kernels and seccomp profiles lack `epoll_pwait2`.
        if let Some(limit) = limit.filter(|limit| !limit.is_zero()) {
            let limit = libc::timespec { tv_sec: limit.as_secs().cast_signed(), tv_nsec: limit.subsec_nanos().into() };
            let mut own = libc::pollfd { fd, events: libc::POLLIN, revents: 0 };
            // SAFETY: `own` is one writable pollfd, and `limit` a readable timespec.
            checked(unsafe { libc::ppoll(&raw mut own, 1, &raw const limit, ptr::null()) })?;
        }
        let limit_ms = if limit.is_some() { 0 } else { -1 };
        // SAFETY: `events` has room for `EVENTS_MAX` events.
        let count = checked(unsafe { libc::epoll_wait(fd, self.events.as_mut_ptr(), EVENTS_MAX as i32, limit_ms) })?;
        Ok(count as usize)
    }

    /// Returns the descriptor and the bits of one event of the last wait.
    pub(super) fn event(&self, index: usize) -> (RawFd, i32) {
        let event = self.events[index];
        (event.u64 as RawFd, event.events.cast_signed())
    }
}
