//! [`PoolBuf`]: bytes received from a socket. They are in a buffer of the core's pool or, if the pool is short of
//! buffers, on the heap. Read-only. Dropping a `PoolBuf` returns its buffer. Stays on its core.

use std::fmt;
use std::ops::Deref;
use std::rc::{Rc, Weak};

use crate::ring::piece::Piece;
use crate::socket::SocketState;

/// Received bytes. A connection owns at most two ring buffers, so keep a `PoolBuf` only while you read it.
pub struct PoolBuf {
    piece: Piece,
    /// The connection that counts this buffer as one of its two.
    owner: Weak<SocketState>,
}

impl PoolBuf {
    pub(crate) fn new(piece: Piece, owner: &Rc<SocketState>) -> Self {
        Self { piece, owner: Rc::downgrade(owner) }
    }

    /// Wraps bytes that no connection counts: copies, and bytes of the simulated network.
    pub(crate) fn without_owner(piece: Piece) -> Self {
        Self { piece, owner: Weak::new() }
    }

    /// Skips the first `bytes` bytes.
    ///
    /// # Panics
    /// If there are fewer than `bytes` bytes.
    pub fn advance(&mut self, bytes: usize) {
        self.piece.advance(bytes);
    }

    /// Returns a copy of these bytes, followed by those of `next`. Both buffers are returned.
    #[must_use]
    pub fn joined(self, next: Self) -> Self {
        [&*self, &*next].concat().into()
    }
}

/// Bytes on the heap, which no connection counts.
impl From<Vec<u8>> for PoolBuf {
    fn from(bytes: Vec<u8>) -> Self {
        let length = bytes.len();
        Self::without_owner(Piece::from_heap(bytes.into(), length))
    }
}

impl Drop for PoolBuf {
    fn drop(&mut self) {
        if let Some(owner) = self.owner.upgrade() {
            // First lower the count, so that a task woken by it may receive again. The piece is dropped right after.
            owner.returned();
        }
    }
}

impl Deref for PoolBuf {
    type Target = [u8];
    fn deref(&self) -> &[u8] {
        self.piece.as_bytes()
    }
}

impl AsRef<[u8]> for PoolBuf {
    fn as_ref(&self) -> &[u8] {
        self
    }
}

impl fmt::Debug for PoolBuf {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PoolBuf").field("bytes", &self.len()).field("ring", &self.piece.is_on_ring()).finish()
    }
}
