//! The progress of a peer: bytes that it has acknowledged and bytes that have arrived from it, as the kernel counts
//! them. Keeps no state. Any core.

use std::io;
use std::mem;
use std::os::fd::{AsRawFd, OwnedFd};
use std::time::Duration;

/// The offsets of `tcpi_bytes_acked`, `tcpi_bytes_received`, `tcpi_notsent_bytes` and `tcpi_min_rtt` in the kernel's
/// `struct tcp_info` (include/uapi/linux/tcp.h). That struct only grows at its end.
const ACKED_AT: usize = 120;
const RECEIVED_AT: usize = 128;
const UNSENT_AT: usize = 144;
const ROUND_TRIP_AT: usize = 148;
const INFO_BYTES: usize = ROUND_TRIP_AT + mem::size_of::<u32>();
/// `TCP_ESTABLISHED`, as a value of `tcpi_state`. That is the first byte of the struct.
const ESTABLISHED: u8 = 1;

/// `SO_MEMINFO` of include/uapi/asm-generic/socket.h, which the libc crate lacks.
const SO_MEMINFO: libc::c_int = 55;
/// The offsets of `SK_MEMINFO_RMEM_ALLOC` and `SK_MEMINFO_RCVBUF` in the value of that option
/// (include/uapi/linux/sock_diag.h).
const RECEIVE_USED_AT: usize = 0;
const RECEIVE_MAX_AT: usize = 4;
const MEMORY_BYTES: usize = RECEIVE_MAX_AT + mem::size_of::<u32>();

/// Counts of bytes over the life of a connection, and the current state of its socket.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct PeerProgress {
    /// Sent bytes that the peer's kernel has acknowledged.
    pub acked: u64,
    /// Bytes that have arrived from the peer, read or not.
    pub received: u64,
    /// Bytes in the socket that cannot be sent yet, because the peer's buffers are full or the network is slow.
    pub unsent: u32,
    /// Set if unread bytes take at least half of the receive buffer. The peer may then have more to send, without room
    /// for it here. (A peer that sends as much as it can fills the buffer.)
    pub is_receive_full: bool,
    /// Set if either side has closed or reset the connection, even if bytes are still unread. Never in the simulator.
    pub is_closing: bool,
    /// The shortest round trip of the last minutes.
    pub round_trip_min: Duration,
}

pub(super) fn of(fd: &OwnedFd) -> io::Result<PeerProgress> {
    let info: [u8; INFO_BYTES] = option(fd, libc::IPPROTO_TCP, libc::TCP_INFO)?;
    let memory: [u8; MEMORY_BYTES] = option(fd, libc::SOL_SOCKET, SO_MEMINFO)?;
    Ok(PeerProgress {
        acked: u64::from_ne_bytes(field(&info, ACKED_AT)),
        received: u64::from_ne_bytes(field(&info, RECEIVED_AT)),
        unsent: u32::from_ne_bytes(field(&info, UNSENT_AT)),
        is_receive_full: u32::from_ne_bytes(field(&memory, RECEIVE_USED_AT))
            >= u32::from_ne_bytes(field(&memory, RECEIVE_MAX_AT)) / 2,
        is_closing: info[0] != ESTABLISHED,
        round_trip_min: Duration::from_micros(u32::from_ne_bytes(field(&info, ROUND_TRIP_AT)).into()),
    })
}

fn field<const N: usize>(bytes: &[u8], at: usize) -> [u8; N] {
    let mut field = [0; N];
    field.copy_from_slice(&bytes[at..at + N]);
    field
}

/// Returns the first `N` bytes of a socket option.
fn option<const N: usize>(fd: &OwnedFd, level: libc::c_int, name: libc::c_int) -> io::Result<[u8; N]> {
    let mut value = [0_u8; N];
    let mut length = libc::socklen_t::try_from(N).expect("a few bytes");
    // SAFETY: the kernel writes at most `length` bytes into `value`, which has that length, and returns their number.
    let result = unsafe { libc::getsockopt(fd.as_raw_fd(), level, name, value.as_mut_ptr().cast(), &raw mut length) };
    if result < 0 {
        return Err(io::Error::last_os_error());
    }
    if (length as usize) < N {
        return Err(io::Error::new(
            io::ErrorKind::Unsupported,
            "the kernel does not report byte counts for connections",
        ));
    }
    Ok(value)
}
