//! The owners of descriptors, as the ring sees them. An operation holds the owner of its descriptor until the last
//! completion, so that the kernel does not reuse the descriptor's number. Everything here stays on its core.

use std::any::Any;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::rc::Rc;
use std::sync::Arc;

use super::piece::Piece;
#[cfg(doc)]
use super::recv_pool::SPARE_BYTES;
use crate::wake::ShardShared;

/// The owner of an operation's descriptor. An owner with a trait gets the completions that no future waits for.
pub(super) enum Owner {
    File(Rc<dyn DiskFile>),
    Connection(Rc<dyn Connection>),
    Acceptor(Rc<dyn Acceptor>),
    Shard(#[expect(dead_code, reason = "held for the kernel, not read")] Arc<ShardShared>),
    /// An owner that only keeps the descriptor open.
    Other(#[expect(dead_code, reason = "held for the kernel, not read")] Rc<dyn Any>),
}

/// An open file.
pub(crate) trait DiskFile: AsFd {
    /// Makes every later write and sync fail with `error`.
    fn poison(&self, error: &io::Error);
}

/// A connection that receives into the pool.
pub(crate) trait Connection: AsFd {
    /// Takes a completion of a receive: the kernel's result and the received bytes. After the `last` one, the receive
    /// has ended.
    fn received(self: Rc<Self>, result: i32, piece: Option<Piece>, last: bool);

    /// Enforces the limit of buffers before the kernel may receive more.
    fn settle(&self);

    /// Copies unread bytes out of those buffers of the pool that hold at most [`SPARE_BYTES`].
    fn unload(&self);
}

/// A listening socket.
pub(crate) trait Acceptor: AsFd {
    /// Takes a new connection, or the OS error of the accept.
    fn accepted(&self, result: Result<OwnedFd, i32>);
}
