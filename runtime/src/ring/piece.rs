//! [`Piece`]: received bytes, in a buffer of the pool or on the heap. It knows no connection. Stays on its core.

use super::recv_pool::FilledBuffer;
use crate::counting;

/// Received bytes with the memory that holds them.
pub(crate) struct Piece {
    backing: Backing,
    start: usize,
    end: usize,
}

enum Backing {
    Ring(FilledBuffer),
    Heap(Box<[u8]>),
}

impl Piece {
    /// Takes over a buffer that the kernel has filled with `bytes` bytes.
    pub(super) fn from_ring(buffer: FilledBuffer, bytes: usize) -> Self {
        Self { backing: Backing::Ring(buffer), start: 0, end: bytes }
    }

    /// Takes over memory outside the pool, which the kernel has filled with `bytes` bytes.
    pub(crate) fn from_heap(memory: Box<[u8]>, bytes: usize) -> Self {
        Self { backing: Backing::Heap(memory), start: 0, end: bytes }
    }

    pub(crate) fn as_bytes(&self) -> &[u8] {
        let memory: &[u8] = match &self.backing {
            Backing::Ring(buffer) => buffer,
            Backing::Heap(bytes) => bytes,
        };
        &memory[self.start..self.end]
    }

    pub(crate) fn advance(&mut self, bytes: usize) {
        assert!(bytes <= self.end - self.start, "advance of {bytes} in {} bytes", self.end - self.start);
        self.start += bytes;
    }

    pub(crate) fn is_on_ring(&self) -> bool {
        matches!(self.backing, Backing::Ring(_))
    }

    /// Copies the bytes to the heap and returns the ring's buffer to the pool.
    pub(crate) fn move_to_heap(&mut self) {
        if self.is_on_ring() {
            let bytes: Box<[u8]> = self.as_bytes().into();
            let end = bytes.len();
            counting::copied(end);
            *self = Self { backing: Backing::Heap(bytes), start: 0, end };
        }
    }
}
