//! The operations of the ring. Each constructor makes the entry for the kernel together with all memory that the entry
//! points to and the owner of its descriptor. Only the ring takes them apart, so every operation is safe to start. This
//! module submits nothing and knows no completion. A new opcode or flag also needs its system call in `epoll.rs`.

use std::any::Any;
use std::marker::PhantomData;
use std::net::SocketAddr;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::rc::Rc;
use std::sync::Arc;

use bytes::BytesMut;
use io_uring::opcode;
use io_uring::squeue::{Entry, Flags};
use io_uring::types::{Fd, FsyncFlags};

use super::owner::{Acceptor, Connection, DiskFile, Owner};
use super::recv_pool::{BUFFER_GROUP, SPARE_BYTES};
use crate::buf::{ReadBuf, WriteBuf};
use crate::outgoing::{Outgoing, SendPosition, SendRange, VECTORS_MAX};
use crate::sys::RawAddress;
use crate::tail::SharedSlice;
use crate::wake::ShardShared;

/// Bytes that one operation transfers at most. The kernel's own limit is just below 2 GiB.
const TRANSFER_BYTES_MAX: usize = 1 << 30;
/// If the peer is gone, the call returns an error instead of raising a signal. io_uring itself continues short sends.
const SEND_FLAGS: i32 = libc::MSG_NOSIGNAL | libc::MSG_WAITALL;

/// An operation that was not started. Its future returns memory of the type `M`.
pub(crate) struct Op<M> {
    entry: Entry,
    memory: Memory,
    owner: Owner,
    returned: PhantomData<M>,
}

/// The `M` of an operation without a future. Its owner gets the completions.
pub(crate) enum NoFuture {}

/// The memory that an operation owns while the kernel works on it.
pub(super) enum Memory {
    None,
    Read(ReadBuf),
    Write(WriteBuf),
    /// The parts of a vectored write, and the vectors that point into them.
    Parts(Vec<SharedSlice>, #[expect(dead_code, reason = "held for the kernel, not read")] Vec<libc::iovec>),
    Receive(BytesMut),
    /// Memory for a receive outside the pool.
    Spare(Box<[u8]>),
    Send(Outgoing),
    /// Memory that is freed with the operation.
    Other(#[expect(dead_code, reason = "held for the kernel, not read")] Box<dyn Any>),
}

/// Implements the way back from [`Memory`] to the type that an operation returns.
macro_rules! returned {
    ($($variant:ident: $kind:ty),*) => {$(
        impl From<Memory> for $kind {
            fn from(memory: Memory) -> Self {
                let Memory::$variant(memory, ..) = memory else {
                    unreachable!("an operation returned the memory of another one")
                };
                memory
            }
        }
    )*};
}

returned!(Read: ReadBuf, Write: WriteBuf, Parts: Vec<SharedSlice>, Receive: BytesMut, Send: Outgoing);

impl From<Memory> for () {
    fn from(_: Memory) {}
}

impl Memory {
    /// Counts `bytes` bytes that the kernel has written.
    ///
    /// # Safety
    /// `bytes` must be the result of the operation that owns this memory.
    pub(super) unsafe fn fill(&mut self, bytes: usize) {
        match self {
            // SAFETY: the entry of `Op::read` points to the spare memory, which the kernel has filled in order.
            Self::Read(buf) => unsafe { buf.advance(bytes) },
            // SAFETY: as above, with the entry of `Op::receive`.
            Self::Receive(buf) => unsafe { buf.set_len(buf.len() + bytes) },
            _ => {}
        }
    }
}

impl<M> Op<M> {
    /// Puts an operation together.
    ///
    /// # Safety
    /// `entry` may point only to heap memory that `memory` owns and that does not move with it. It may use only a
    /// descriptor that `owner` keeps open.
    unsafe fn new(entry: Entry, memory: Memory, owner: Owner) -> Self {
        Self { entry, memory, owner, returned: PhantomData }
    }

    pub(super) fn is_on_disk(&self) -> bool {
        matches!(self.owner, Owner::File(_))
    }

    pub(super) fn into_parts(self) -> (Entry, Memory, Owner) {
        (self.entry, self.memory, self.owner)
    }
}

fn fd(owner: &impl AsFd) -> Fd {
    Fd(owner.as_fd().as_raw_fd())
}

/// Returns the length of a transfer of `bytes` bytes, or of its first part if there are too many for one operation.
fn length(bytes: usize) -> u32 {
    bytes.min(TRANSFER_BYTES_MAX) as u32
}

impl Op<ReadBuf> {
    /// Reads up to `bytes` bytes at `offset` into the spare memory of `buf`.
    ///
    /// # Panics
    /// If the spare memory has fewer than `bytes` bytes.
    pub(crate) fn read<F: DiskFile + 'static>(file: &Rc<F>, mut buf: ReadBuf, bytes: usize, offset: u64) -> Self {
        let target = buf.spare()[..bytes].as_mut_ptr().cast();
        let entry = opcode::Read::new(fd(file), target, length(bytes)).offset(offset).build();
        // SAFETY: `target` has room for `bytes` bytes in the block that `buf` owns.
        unsafe { Self::new(entry, Memory::Read(buf), Owner::File(file.clone())) }
    }
}

impl Op<WriteBuf> {
    /// Writes `buf[start..]` at `offset`. With `is_synced`, completes when these bytes are durable.
    pub(crate) fn write<F: DiskFile + 'static>(
        file: &Rc<F>,
        buf: WriteBuf,
        start: usize,
        offset: u64,
        is_synced: bool,
    ) -> Self {
        let source = &buf[start..];
        let flags = if is_synced { libc::RWF_DSYNC } else { 0 };
        let entry =
            opcode::Write::new(fd(file), source.as_ptr(), length(source.len())).offset(offset).rw_flags(flags).build();
        // SAFETY: every kind of `WriteBuf` owns a block on the heap, and `source` is a part of it.
        unsafe { Self::new(entry, Memory::Write(buf), Owner::File(file.clone())) }
    }
}

impl Op<Vec<SharedSlice>> {
    /// Writes `parts` one after another at `offset`, as many as one operation can take.
    pub(crate) fn write_parts<F: DiskFile + 'static>(file: &Rc<F>, parts: Vec<SharedSlice>, offset: u64) -> Self {
        let vector =
            |part: &SharedSlice| libc::iovec { iov_base: part.as_ptr().cast_mut().cast(), iov_len: part.len() };
        let vectors: Vec<_> = parts.iter().take(VECTORS_MAX).map(vector).collect();
        let entry = opcode::Writev::new(fd(file), vectors.as_ptr(), vectors.len() as u32).offset(offset).build();
        // SAFETY: the entry points to the vectors on the heap, and they to the chunks that the parts keep alive.
        unsafe { Self::new(entry, Memory::Parts(parts, vectors), Owner::File(file.clone())) }
    }
}

impl Op<()> {
    /// Makes the data and the size of a file durable, or all of its metadata as well, as `flags` says.
    pub(crate) fn sync<F: DiskFile + 'static>(file: &Rc<F>, flags: FsyncFlags) -> Self {
        let entry = opcode::Fsync::new(fd(file)).flags(flags).build();
        // SAFETY: the entry points to no memory.
        unsafe { Self::new(entry, Memory::None, Owner::File(file.clone())) }
    }

    /// Connects a socket to `address`.
    pub(crate) fn connect(socket: &Rc<OwnedFd>, address: &SocketAddr) -> Self {
        let address = Box::new(RawAddress::new(address));
        let (pointer, length) = address.as_raw();
        let entry = opcode::Connect::new(fd(socket), pointer, length).build();
        // SAFETY: `pointer` is the address of the box.
        unsafe { Self::new(entry, Memory::Other(address), Owner::Other(socket.clone())) }
    }

    /// Waits until there are eight bytes in a pipe, and reads them.
    pub(crate) fn read_pipe(pipe: &Arc<OwnedFd>) -> Self {
        let (entry, memory) = read_counter(fd(pipe));
        // SAFETY: `read_counter` has made both, and the `Arc` keeps the pipe open.
        unsafe { Self::new(entry, memory, Owner::Other(Rc::new(Arc::clone(pipe)))) }
    }
}

impl Op<BytesMut> {
    /// Receives up to `bytes` bytes to the end of `buf`. With `is_exact`, io_uring waits for all of them.
    pub(crate) fn receive<S: Connection + 'static>(
        socket: &Rc<S>,
        mut buf: BytesMut,
        bytes: usize,
        is_exact: bool,
    ) -> Self {
        buf.reserve(bytes);
        let flags = if is_exact { libc::MSG_WAITALL } else { 0 };
        let target = buf.spare_capacity_mut()[..bytes].as_mut_ptr().cast();
        let entry = opcode::Recv::new(fd(socket), target, length(bytes)).flags(flags).build();
        // SAFETY: `target` has room for `bytes` bytes on the heap, in the spare memory of `buf`.
        unsafe { Self::new(entry, Memory::Receive(buf), Owner::Other(socket.clone())) }
    }
}

impl Op<Outgoing> {
    /// Sends the bytes of `outgoing` after `sent`, as many as one operation can take.
    pub(crate) fn send<S: Connection + 'static>(socket: &Rc<S>, mut outgoing: Outgoing, sent: SendPosition) -> Self {
        let fd = fd(socket);
        let entry = match outgoing.aim(sent) {
            SendRange::Run { address, bytes } => {
                opcode::Send::new(fd, address, length(bytes)).flags(SEND_FLAGS).build()
            }
            SendRange::Vectors(header) => opcode::SendMsg::new(fd, header).flags(SEND_FLAGS.cast_unsigned()).build(),
        };
        // SAFETY: `aim` points only to heap memory that `outgoing` owns, and nobody changes it before it is returned.
        unsafe { Self::new(entry, Memory::Send(outgoing), Owner::Other(socket.clone())) }
    }
}

impl Op<NoFuture> {
    /// Receives into buffers of the pool until it is cancelled or fails.
    pub(crate) fn receive_multi(socket: Rc<dyn Connection>) -> Self {
        let entry = opcode::RecvMulti::new(fd(&socket), BUFFER_GROUP).build();
        // SAFETY: the entry points to no memory. The kernel takes that from the registered pool.
        unsafe { Self::new(entry, Memory::None, Owner::Connection(socket)) }
    }

    /// Receives into one buffer of the pool.
    pub(crate) fn receive_one(socket: Rc<dyn Connection>) -> Self {
        let entry = opcode::Recv::new(fd(&socket), std::ptr::null_mut(), 0).buf_group(BUFFER_GROUP).build();
        // SAFETY: the entry points to no memory. The kernel takes that from the registered pool.
        unsafe { Self::new(entry.flags(Flags::BUFFER_SELECT), Memory::None, Owner::Connection(socket)) }
    }

    /// Receives once, at most [`SPARE_BYTES`], into memory outside the pool.
    pub(crate) fn receive_spare(socket: Rc<dyn Connection>) -> Self {
        let mut buf = vec![0; SPARE_BYTES].into_boxed_slice();
        let entry = opcode::Recv::new(fd(&socket), buf.as_mut_ptr(), length(buf.len())).build();
        // SAFETY: the entry points to the boxed slice.
        unsafe { Self::new(entry, Memory::Spare(buf), Owner::Connection(socket)) }
    }

    /// Accepts one connection.
    pub(crate) fn accept(listener: Rc<dyn Acceptor>) -> Self {
        let no_address = opcode::Accept::new(fd(&listener), std::ptr::null_mut(), std::ptr::null_mut());
        let entry = no_address.flags(libc::SOCK_CLOEXEC).build();
        // SAFETY: the entry points to no memory.
        unsafe { Self::new(entry, Memory::None, Owner::Acceptor(listener)) }
    }

    /// Reads the shard's own eventfd, so that threads without a ring can wake the shard.
    pub(super) fn read_event(shard: &Arc<ShardShared>) -> Self {
        let (entry, memory) = read_counter(fd(&shard.event));
        // SAFETY: `read_counter` has made both, and the `Arc` keeps the eventfd open.
        unsafe { Self::new(entry, memory, Owner::Shard(Arc::clone(shard))) }
    }
}

/// Makes a read of eight bytes, and the memory that it points to.
fn read_counter(fd: Fd) -> (Entry, Memory) {
    let mut value = Box::new(0_u64);
    let entry = opcode::Read::new(fd, (&raw mut *value).cast(), size_of::<u64>() as u32).build();
    (entry, Memory::Other(value))
}
