//! Thin wrappers of system calls that std lacks. They decide nothing and keep no state. Any core.

use std::ffi::CString;
use std::io;
use std::mem;
use std::net::SocketAddr;
use std::os::fd::{AsRawFd, BorrowedFd, FromRawFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::ptr::NonNull;
use std::time::Duration;

use crate::buf::ReadBuf;

/// The number of a resource that has a limit.
#[cfg(target_env = "gnu")]
type Resource = libc::__rlimit_resource_t;
#[cfg(not(target_env = "gnu"))]
type Resource = libc::c_int;

/// Converts the result of a call that returns a negative number on failure.
pub(crate) fn checked(result: libc::c_int) -> io::Result<libc::c_int> {
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(result) }
}

/// Takes over the descriptor that a call has returned.
///
/// # Safety
/// `fd` must be a new descriptor, which nothing else owns, or negative.
pub(crate) unsafe fn owned(fd: libc::c_int) -> io::Result<OwnedFd> {
    let fd = checked(fd)?;
    // SAFETY: as the caller promises.
    Ok(unsafe { OwnedFd::from_raw_fd(fd) })
}

/// Creates an eventfd. A blocking one is for the ring: its read of a non-blocking one would complete with EAGAIN
/// instead of waiting. A non-blocking one is for readers that wait by polling.
pub(crate) fn eventfd(is_blocking: bool) -> io::Result<OwnedFd> {
    let flags = if is_blocking { 0 } else { libc::EFD_NONBLOCK };
    // SAFETY: no memory is passed, and the descriptor is new.
    unsafe { owned(libc::eventfd(0, libc::EFD_CLOEXEC | flags)) }
}

/// Creates a pipe and returns its reading end first. A read waits for data; a write to a full pipe fails.
pub(crate) fn pipe() -> io::Result<(OwnedFd, OwnedFd)> {
    let mut ends: [libc::c_int; 2] = [-1; 2];
    // SAFETY: `ends` is room for two descriptors.
    checked(unsafe { libc::pipe2(ends.as_mut_ptr(), libc::O_CLOEXEC) })?;
    // SAFETY: the call above has created both descriptors.
    let (reader, writer) = unsafe { (owned(ends[0])?, owned(ends[1])?) };
    // SAFETY: no memory is passed; the descriptor is ours.
    checked(unsafe { libc::fcntl(writer.as_raw_fd(), libc::F_SETFL, libc::O_NONBLOCK) })?;
    Ok((reader, writer))
}

/// Writes eight bytes, a counter of one, to an eventfd or a pipe, to wake its reader. Ignores failures. An eventfd
/// would block only after 2^64 - 2 writes that nobody has read. May be called from a signal handler.
pub(crate) fn poke(fd: &OwnedFd) {
    let one: u64 = 1;
    loop {
        // SAFETY: `one` is eight readable bytes for the length of the call.
        let written = unsafe { libc::write(fd.as_raw_fd(), (&raw const one).cast(), mem::size_of::<u64>()) };
        if written >= 0 || io::Error::last_os_error().kind() != io::ErrorKind::Interrupted {
            return;
        }
    }
}

/// A private, zeroed, page-aligned mapping outside the allocator.
pub(crate) struct Region {
    ptr: NonNull<u8>,
    bytes: usize,
}

impl Region {
    pub(crate) fn map(bytes: usize) -> io::Result<Self> {
        let bytes = bytes.max(1).next_multiple_of(crate::buf::ALIGN);
        let protection = libc::PROT_READ | libc::PROT_WRITE;
        let flags = libc::MAP_PRIVATE | libc::MAP_ANONYMOUS;
        // SAFETY: a new anonymous mapping at an address the kernel chooses overlaps nothing.
        let ptr = unsafe { libc::mmap(std::ptr::null_mut(), bytes, protection, flags, -1, 0) };
        if ptr == libc::MAP_FAILED {
            return Err(io::Error::last_os_error());
        }
        let ptr = NonNull::new(ptr.cast()).ok_or_else(|| io::Error::other("mmap returned address 0"))?;
        Ok(Self { ptr, bytes })
    }

    /// Asks for transparent huge pages. A kernel without them keeps small ones.
    pub(crate) fn with_huge_pages(self) -> Self {
        // SAFETY: the range is this mapping, and the advice does not change its content.
        unsafe { libc::madvise(self.ptr.as_ptr().cast(), self.bytes, libc::MADV_HUGEPAGE) };
        self
    }

    pub(crate) fn as_ptr(&self) -> *mut u8 {
        self.ptr.as_ptr()
    }
}

impl Drop for Region {
    fn drop(&mut self) {
        // SAFETY: this is exactly the mapping of `map`. Its owner is being dropped, so nobody uses it any more.
        unsafe { libc::munmap(self.ptr.as_ptr().cast(), self.bytes) };
    }
}

/// Pins the calling thread to `cpu`.
pub(crate) fn pin_to_cpu(cpu: usize) -> io::Result<()> {
    if cpu >= usize::try_from(libc::CPU_SETSIZE).unwrap_or(0) {
        return Err(io::Error::new(io::ErrorKind::InvalidInput, format!("there is no CPU {cpu}")));
    }
    // SAFETY: a cpu_set_t is plain bits; `cpu` is within it (checked above); the pointer and size describe the local
    // set.
    checked(unsafe {
        let mut set: libc::cpu_set_t = mem::zeroed();
        libc::CPU_SET(cpu, &mut set);
        libc::sched_setaffinity(0, mem::size_of::<libc::cpu_set_t>(), &raw const set)
    })?;
    Ok(())
}

/// Lets the calling thread run on all CPUs of the process's main thread.
pub(crate) fn unpin() -> io::Result<()> {
    // SAFETY: a cpu_set_t is plain bits, and the pointers and sizes describe the local set.
    unsafe {
        let mut set: libc::cpu_set_t = mem::zeroed();
        checked(libc::sched_getaffinity(libc::getpid(), mem::size_of_val(&set), &raw mut set))?;
        checked(libc::sched_setaffinity(0, mem::size_of_val(&set), &raw const set))?;
    }
    Ok(())
}

/// Adds to the niceness of the calling thread.
pub(crate) fn lower_priority(niceness: i32) -> io::Result<()> {
    // SAFETY: no memory is passed.
    checked(unsafe { libc::nice(niceness) }).map(drop)
}

/// Returns the CPU time of the calling thread. This is a system call, unlike a reading of the monotonic clock.
pub(crate) fn thread_cpu_time() -> Duration {
    let mut spec = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: `spec` is a valid, writable timespec for the length of the call. After a failure it is still zero.
    unsafe { libc::clock_gettime(libc::CLOCK_THREAD_CPUTIME_ID, &raw mut spec) };
    Duration::new(u64::try_from(spec.tv_sec).unwrap_or(0), u32::try_from(spec.tv_nsec).unwrap_or(0))
}

/// Creates a TCP socket for the address family of `address`.
pub(crate) fn tcp_socket(address: &SocketAddr, is_blocking: bool) -> io::Result<OwnedFd> {
    let flags = if is_blocking { 0 } else { libc::SOCK_NONBLOCK };
    let domain = if address.is_ipv4() { libc::AF_INET } else { libc::AF_INET6 };
    // SAFETY: no memory is passed, and the descriptor is new.
    unsafe { owned(libc::socket(domain, libc::SOCK_STREAM | libc::SOCK_CLOEXEC | flags, 0)) }
}

/// A socket address in the kernel's format.
pub(crate) struct RawAddress {
    storage: libc::sockaddr_storage,
    bytes: libc::socklen_t,
}

impl RawAddress {
    pub(crate) fn new(address: &SocketAddr) -> Self {
        // SAFETY: a sockaddr_storage is plain integers, so all zeros is a valid value.
        let mut storage: libc::sockaddr_storage = unsafe { mem::zeroed() };
        let target = (&raw mut storage).cast::<u8>();
        let bytes = match address {
            SocketAddr::V4(v4) => {
                let raw = libc::sockaddr_in {
                    sin_family: libc::AF_INET as libc::sa_family_t,
                    sin_port: v4.port().to_be(),
                    sin_addr: libc::in_addr { s_addr: u32::from_ne_bytes(v4.ip().octets()) },
                    sin_zero: [0; 8],
                };
                // SAFETY: sockaddr_storage is large enough and aligned for every address family, by definition.
                unsafe { target.cast::<libc::sockaddr_in>().write(raw) };
                mem::size_of::<libc::sockaddr_in>()
            }
            SocketAddr::V6(v6) => {
                let raw = libc::sockaddr_in6 {
                    sin6_family: libc::AF_INET6 as libc::sa_family_t,
                    sin6_port: v6.port().to_be(),
                    sin6_flowinfo: v6.flowinfo(),
                    sin6_addr: libc::in6_addr { s6_addr: v6.ip().octets() },
                    sin6_scope_id: v6.scope_id(),
                };
                // SAFETY: as above.
                unsafe { target.cast::<libc::sockaddr_in6>().write(raw) };
                mem::size_of::<libc::sockaddr_in6>()
            }
        };
        Self { storage, bytes: bytes as libc::socklen_t }
    }

    pub(crate) fn as_raw(&self) -> (*const libc::sockaddr, libc::socklen_t) {
        ((&raw const self.storage).cast(), self.bytes)
    }
}

/// Makes the close of a socket reset its connection, so that the kernel does not keep unsent data.
pub(crate) fn drop_unsent_at_close(fd: &OwnedFd) {
    let linger = libc::linger { l_onoff: 1, l_linger: 0 };
    let length = libc::socklen_t::try_from(size_of::<libc::linger>()).expect("a few bytes");
    // SAFETY: the kernel reads `length` bytes of `linger`, which has that length. After a failure the close is an
    // ordinary one.
    unsafe {
        libc::setsockopt(fd.as_raw_fd(), libc::SOL_SOCKET, libc::SO_LINGER, (&raw const linger).cast(), length);
    }
}

/// Shuts a socket down: fails every pending and later operation in both directions, or only later sends, as `how` says.
pub(crate) fn shutdown(fd: &OwnedFd, how: libc::c_int) {
    // SAFETY: no memory is passed. The call fails only for a socket that is not connected, which is the wanted state.
    unsafe { libc::shutdown(fd.as_raw_fd(), how) };
}

/// Extends a file by `fallocate`, so that the range reads as zeros and its space is reserved.
pub(crate) fn allocate(fd: BorrowedFd<'_>, offset: u64, bytes: u64) -> io::Result<()> {
    let invalid = |_| io::Error::new(io::ErrorKind::InvalidInput, "offset or length beyond 2^63");
    let offset = i64::try_from(offset).map_err(invalid)?;
    let bytes = i64::try_from(bytes).map_err(invalid)?;
    loop {
        // SAFETY: no memory is passed.
        match checked(unsafe { libc::fallocate(fd.as_raw_fd(), 0, offset, bytes) }) {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            result => return result.map(drop),
        }
    }
}

/// Appends up to `bytes` bytes at `offset` to `buf`, as far as the page cache has them. Never waits for the disk, but
/// may start the kernel's read-ahead.
pub(crate) fn read_nowait(fd: BorrowedFd<'_>, buf: &mut ReadBuf, bytes: usize, offset: u64) -> io::Result<()> {
    let offset = libc::off_t::try_from(offset).map_err(|_| io::ErrorKind::InvalidInput)?;
    let target = libc::iovec { iov_base: buf.spare()[..bytes].as_mut_ptr().cast(), iov_len: bytes };
    // SAFETY: `target` covers only memory of `buf`, which is borrowed exclusively until the call has returned.
    let count = unsafe { libc::preadv2(fd.as_raw_fd(), &raw const target, 1, offset, libc::RWF_NOWAIT) };
    let count = usize::try_from(count).map_err(|_| io::Error::last_os_error())?;
    // SAFETY: the kernel has written that many bytes at the start of the spare memory.
    unsafe { buf.advance(count) };
    Ok(())
}

/// Returns the bytes that an unprivileged user can still write to the file system of `path`.
pub(crate) fn free_bytes(path: &Path) -> io::Result<u64> {
    let stat = file_system(path)?;
    Ok(stat.f_bavail.saturating_mul(stat.f_frsize))
}

/// Returns the number of files that an unprivileged user can still create in the file system of `path`, or `None` if
/// the file system does not count them.
pub(crate) fn free_inodes(path: &Path) -> io::Result<Option<u64>> {
    let stat = file_system(path)?;
    Ok((stat.f_files > 0).then_some(stat.f_favail))
}

/// Returns the size in bytes of the file system of `path`.
pub(crate) fn total_bytes(path: &Path) -> io::Result<u64> {
    let stat = file_system(path)?;
    Ok(stat.f_blocks.saturating_mul(stat.f_frsize))
}

fn file_system(path: &Path) -> io::Result<libc::statvfs> {
    let path = c_path(path)?;
    // SAFETY: `path` is a NUL-terminated string, `stat` a writable statvfs (plain integers).
    unsafe {
        let mut stat: libc::statvfs = mem::zeroed();
        checked(libc::statvfs(path.as_ptr(), &raw mut stat))?;
        Ok(stat)
    }
}

/// Makes all data of the file system of `directory` durable. Reports failures since `directory` was opened.
pub(crate) fn sync_file_system(directory: BorrowedFd<'_>) -> io::Result<()> {
    // SAFETY: the descriptor is open for as long as it is borrowed; nothing else is passed.
    checked(unsafe { libc::syncfs(directory.as_raw_fd()) }).map(drop)
}

/// Returns the alignment that direct I/O on `path` needs, for memory and for offsets, or `None` if the kernel does not
/// report it.
pub(crate) fn direct_io_align(path: &Path) -> io::Result<Option<(u32, u32)>> {
    const STATX_DIOALIGN: u32 = 0x2000;
    let path = c_path(path)?;
    // SAFETY: `path` is a NUL-terminated string, `stat` a writable statx (plain integers).
    let stat = unsafe {
        let mut stat: libc::statx = mem::zeroed();
        checked(libc::statx(libc::AT_FDCWD, path.as_ptr(), 0, STATX_DIOALIGN, &raw mut stat))?;
        stat
    };
    Ok((stat.stx_mask & STATX_DIOALIGN != 0).then_some((stat.stx_dio_mem_align, stat.stx_dio_offset_align)))
}

fn c_path(path: &Path) -> io::Result<CString> {
    CString::new(path.as_os_str().as_bytes())
        .map_err(|_| io::Error::new(io::ErrorKind::InvalidInput, "a path with a NUL byte"))
}

/// Returns the soft and the hard limit of a resource.
pub(crate) fn resource_limit(resource: Resource) -> io::Result<(u64, u64)> {
    let mut limit = libc::rlimit { rlim_cur: 0, rlim_max: 0 };
    // SAFETY: `limit` is a writable rlimit.
    checked(unsafe { libc::getrlimit(resource, &raw mut limit) })?;
    Ok((limit.rlim_cur, limit.rlim_max))
}

/// Sets the soft and the hard limit of a resource.
pub(crate) fn set_resource_limit(resource: Resource, soft: u64, hard: u64) -> io::Result<()> {
    let limit = libc::rlimit { rlim_cur: soft, rlim_max: hard };
    // SAFETY: `limit` is a readable rlimit.
    checked(unsafe { libc::setrlimit(resource, &raw const limit) }).map(drop)
}

/// Returns whether a time service disciplines the clock, and the largest error in microseconds that it estimates.
/// Changes nothing.
pub(crate) fn clock_discipline() -> io::Result<(bool, u64)> {
    // SAFETY: a timex is plain integers, so all zeros is a valid value. Its `modes` of 0 only queries the clock.
    let (state, timex) = unsafe {
        let mut timex: libc::timex = mem::zeroed();
        (checked(libc::adjtimex(&raw mut timex))?, timex)
    };
    Ok((state != libc::TIME_ERROR, u64::try_from(timex.maxerror).unwrap_or(0)))
}

/// Sets `handler` for signal `number`. Interrupted calls are restarted.
///
/// # Safety
/// `handler` must be async-signal-safe.
pub(crate) unsafe fn handle_signal(number: libc::c_int, handler: extern "C" fn(libc::c_int)) -> io::Result<()> {
    // SAFETY: a sigaction is plain integers and pointers, so all zeros (an empty mask) is a valid value. The handler
    // has the signature for a sigaction without SA_SIGINFO, and the caller promises that it is async-signal-safe.
    checked(unsafe {
        let mut action: libc::sigaction = mem::zeroed();
        action.sa_sigaction = handler as *const () as usize;
        action.sa_flags = libc::SA_RESTART;
        libc::sigaction(number, &raw const action, std::ptr::null_mut())
    })
    .map(drop)
}
