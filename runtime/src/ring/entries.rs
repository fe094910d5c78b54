//! The entries of io_uring's two queues as plain values, so that epoll can take the kernel's side of both. Any thread.

use std::io;
use std::os::fd::RawFd;

use io_uring::{cqueue, opcode, squeue};

/// `IORING_RECV_MULTISHOT` and `IORING_ASYNC_CANCEL_ANY`, which the io-uring crate hides.
const RECV_MULTISHOT: u16 = 2;
const CANCEL_ANY: i32 = 4;

/// An entry of the submission queue: `struct io_uring_sqe` of include/uapi/linux/io_uring.h, whose layout is fixed.
#[derive(Debug, Clone, Copy)]
#[repr(C)]
pub(super) struct Submission {
    pub(super) opcode: u8,
    entry_flags: u8,
    mode: u16,
    pub(super) fd: RawFd,
    /// The offset in a file, or the length of a socket address.
    pub(super) offset: i64,
    /// The address of the operation's memory, or the user data of the operation to cancel.
    pub(super) address: u64,
    /// Bytes or vectors at `address`.
    pub(super) length: u32,
    /// The flags of the corresponding system call.
    pub(super) flags: i32,
    pub(super) user_data: u64,
    unused: [u64; 3],
}

impl Submission {
    pub(super) fn pointer<T>(&self) -> *mut T {
        std::ptr::with_exposed_provenance_mut(self.address as usize)
    }

    pub(super) fn is_multishot(&self) -> bool {
        (self.opcode, self.mode) == (opcode::Recv::CODE, RECV_MULTISHOT)
    }

    /// Returns whether a receive takes its memory from the pool.
    pub(super) fn selects_buffer(&self) -> bool {
        self.entry_flags & squeue::Flags::BUFFER_SELECT.bits() != 0
    }

    /// Returns whether a cancel request applies to every operation.
    pub(super) fn cancels_all(&self) -> bool {
        self.flags & CANCEL_ANY != 0
    }

    /// Makes the last completion of this operation.
    pub(super) fn ended(&self, result: i32) -> Completion {
        Completion { user_data: self.user_data, result, buffer: None, is_last: true }
    }
}

impl From<squeue::Entry> for Submission {
    fn from(entry: squeue::Entry) -> Self {
        // SAFETY: an `Entry` is a `repr(C)` wrapper of the same struct. Its builders begin with zeros, so that every
        // byte is initialised, and all fields here are integers.
        unsafe { std::mem::transmute(entry) }
    }
}

/// An entry of the completion queue.
pub(super) struct Completion {
    pub(super) user_data: u64,
    /// A count, a descriptor or a negated error number.
    pub(super) result: i32,
    /// The buffer of the pool that a receive has filled.
    pub(super) buffer: Option<u16>,
    pub(super) is_last: bool,
}

impl From<cqueue::Entry> for Completion {
    fn from(entry: cqueue::Entry) -> Self {
        let buffer = cqueue::buffer_select(entry.flags());
        let is_last = !cqueue::more(entry.flags());
        Self { user_data: entry.user_data(), result: entry.result(), buffer, is_last }
    }
}

/// Makes a system call, again if a signal interrupts the call. Returns the result in the form of a completion.
pub(super) fn result_of(mut call: impl FnMut() -> isize) -> i32 {
    loop {
        if let count @ 0.. = call() {
            return i32::try_from(count).expect("the kernel transfers less than 2 GiB at once");
        }
        match io::Error::last_os_error().raw_os_error().expect("the error is a number") {
            libc::EINTR => {}
            error => return -error,
        }
    }
}

#[cfg(test)]
mod tests {
    use io_uring::types::Fd;

    use super::*;

    #[test]
    fn a_synced_write_keeps_every_argument() {
        let bytes = [0; 5];
        let entry = opcode::Write::new(Fd(3), bytes.as_ptr(), 5).offset(1 << 40).rw_flags(libc::RWF_DSYNC);
        let write = Submission::from(entry.build().user_data(7));
        assert_eq!((write.opcode, write.fd, write.user_data), (opcode::Write::CODE, 3, 7));
        assert_eq!((write.pointer::<u8>().cast_const(), write.length), (bytes.as_ptr(), 5));
        assert_eq!((write.offset, write.flags), (1 << 40, libc::RWF_DSYNC));
    }
}
