//! Waits until the reader of stdout has taken everything that was printed. A write succeeds as soon as the kernel has
//! buffered it, and that buffer is lost if the reader exits, so a successful write is no reason to commit.

use std::io::{Read, Write};
use std::os::fd::AsFd;
use std::pin::pin;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use rustix::fs::{FileType, fstat};
use rustix::io::ioctl_fionread;
use socket2::{Domain, Protocol, SockRef, Socket, Type};
use tokio::time::timeout;

use crate::output::until_stdout_is_closed;

/// The error for a reader that has exited too early.
pub(super) const CLOSED: &str = "the reader closed stdout before it had read every record; the next run will get the \
                                 unread ones again, so check why it exited, or use --count to print fewer";

/// The bounds of the pause between two checks. The kernel has no event for a pipe that has become empty.
const PAUSE_MIN: Duration = Duration::from_micros(20);
const PAUSE_MAX: Duration = Duration::from_millis(50);
/// The resolution of tokio's timers. Shorter pauses block the thread instead, so that a fast reader stays busy.
const TIMER_TICK: Duration = Duration::from_millis(1);

/// A stdout that another program reads through a buffer in the kernel.
pub(super) enum Pipe {
    /// A shell's pipe, or a named one.
    Fifo,
    /// A socket, which Node.js and some shells use in place of a pipe. Only a Unix socket shows what is still unread.
    Socket(Option<SendQueue>),
}

impl Pipe {
    /// Returns `None` if stdout is a file or a terminal.
    pub(super) fn of_stdout() -> Option<Pipe> {
        let stat = fstat(std::io::stdout()).ok()?;
        match FileType::from_raw_mode(stat.st_mode) {
            FileType::Fifo => Some(Pipe::Fifo),
            FileType::Socket => Some(Pipe::Socket(SendQueue::open(stat.st_ino))),
            _ => None,
        }
    }

    /// Waits until everything has been read, and fails if the reader exits first. Cancel-safe.
    pub(super) async fn drain(&self) -> Result<()> {
        let started = Instant::now();
        let mut closed = pin!(until_stdout_is_closed());
        let mut is_closed = false;
        while !self.is_empty()? {
            ensure!(!is_closed, CLOSED);
            let pause = (started.elapsed() / 8).clamp(PAUSE_MIN, PAUSE_MAX);
            if pause < TIMER_TICK {
                std::thread::sleep(pause);
            } else {
                // Check once more after this, because the reader may have read the rest just before it exited.
                is_closed = timeout(pause, &mut closed).await.is_ok();
            }
        }
        Ok(())
    }

    fn is_empty(&self) -> Result<bool> {
        let stdout = std::io::stdout();
        let Pipe::Socket(queue) = self else { return Ok(ioctl_fionread(&stdout)? == 0) };
        let unread = queue.as_ref().map_or(Ok(0), SendQueue::bytes)?;
        // Closing a socket discards what is unread, so only the error tells that apart from a reader that has finished.
        ensure!(SockRef::from(&stdout.as_fd()).take_error()?.is_none(), CLOSED);
        Ok(unread == 0)
    }
}

/// The data that a Unix socket has sent and its peer has not read. The ioctl for this would need `unsafe`, so we ask
/// the kernel as `ss` does. See sock_diag(7).
pub(super) struct SendQueue {
    netlink: Socket,
    request: Vec<u8>,
}

impl SendQueue {
    const AF_NETLINK: i32 = 16;
    const NETLINK_SOCK_DIAG: i32 = 4;
    const SOCK_DIAG_BY_FAMILY: u16 = 20;
    const NLM_F_REQUEST: u16 = 1;
    const AF_UNIX: u8 = 1;
    const UDIAG_SHOW_RQLEN: u32 = 0x10;
    const UNIX_DIAG_RQLEN: u16 = 4;

    /// Returns `None` unless the kernel reports on a Unix socket with this inode.
    fn open(inode: u64) -> Option<SendQueue> {
        let request = [
            // `nlmsghdr`: length, type, flags, sequence number and port.
            &40_u32.to_ne_bytes()[..],
            &Self::SOCK_DIAG_BY_FAMILY.to_ne_bytes(),
            &Self::NLM_F_REQUEST.to_ne_bytes(),
            &[0; 8],
            // `unix_diag_req`: family, any state, inode, what to show, and no cookie.
            &[Self::AF_UNIX, 0, 0, 0],
            &[0xff; 4],
            &u32::try_from(inode).ok()?.to_ne_bytes(),
            &Self::UDIAG_SHOW_RQLEN.to_ne_bytes(),
            &[0xff; 8],
        ];
        let protocol = Protocol::from(Self::NETLINK_SOCK_DIAG);
        let netlink = Socket::new(Domain::from(Self::AF_NETLINK), Type::DGRAM, Some(protocol)).ok()?;

        let queue = SendQueue { netlink, request: request.concat() };
        queue.bytes().is_ok().then_some(queue)
    }

    fn bytes(&self) -> Result<u32> {
        let mut response = [0; 128];
        (&self.netlink).write_all(&self.request)?;
        let length = (&self.netlink).read(&mut response)?;

        // Two headers of 16 bytes are followed by the attribute: its length, its type, and the sizes of both queues.
        let has_queues = length >= 44
            && response[4..6] == Self::SOCK_DIAG_BY_FAMILY.to_ne_bytes()
            && response[34..36] == Self::UNIX_DIAG_RQLEN.to_ne_bytes();
        ensure!(has_queues, "cannot find out whether stdout has been read");
        Ok(u32::from_ne_bytes(response[40..44].try_into()?))
    }
}
