//! [`Outgoing`]: a message to a peer, made of its own bytes and of shared memory. It owns all memory that the kernel
//! reads during the send. It can be reused afterwards, so that a steady sender allocates nothing. Stays on its core.

use std::fmt;
use std::mem;

use bytes::Bytes;

use crate::tail::SharedSlice;

/// The kernel's limit of vectors in one call (IOV_MAX).
pub(crate) const VECTORS_MAX: usize = 1024;
/// Bytes of one send at most. The kernel's own limit is just below 2 GiB.
const SEND_BYTES_MAX: usize = 1 << 30;

/// A message to be sent. Its parts keep the order in which they were added.
pub struct Outgoing(Box<Inner>);

struct Inner {
    own: Vec<u8>,
    parts: Vec<Part>,
    bytes: usize,
    /// The vectors that the kernel reads. Valid between [`Outgoing::aim`] and the next change.
    vectors: Vec<libc::iovec>,
    header: libc::msghdr,
}

/// `Own` is a range of the message's own bytes.
enum Part {
    Own { start: usize, end: usize },
    Shared(SharedSlice),
    Bytes(Bytes),
}

impl Part {
    fn bytes<'a>(&'a self, own: &'a [u8]) -> &'a [u8] {
        match self {
            Self::Own { start, end } => &own[*start..*end],
            Self::Shared(slice) => slice,
            Self::Bytes(bytes) => bytes,
        }
    }
}

/// The position in a message up to which it was sent.
#[derive(Clone, Copy, Default)]
pub(crate) struct SendPosition {
    part: usize,
    bytes: usize,
}

/// The memory that the next send covers.
pub(crate) enum SendRange {
    /// One range of bytes.
    Run { address: *const u8, bytes: usize },
    /// A message header that points to several ranges.
    Vectors(*const libc::msghdr),
}

impl Outgoing {
    /// Creates an empty message.
    #[must_use]
    pub fn new() -> Self {
        // SAFETY: a msghdr is plain integers and pointers; all zeros (no address, no control data) is a value.
        let header = unsafe { mem::zeroed() };
        Self(Box::new(Inner { own: Vec::new(), parts: Vec::new(), bytes: 0, vectors: Vec::new(), header }))
    }

    /// Returns the total number of bytes.
    #[must_use]
    pub fn len(&self) -> usize {
        self.0.bytes
    }

    /// Returns whether there is nothing to send.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.bytes == 0
    }

    /// Returns the number of separate memory ranges.
    #[must_use]
    pub fn part_count(&self) -> usize {
        self.0.parts.len()
    }

    /// Returns the memory ranges in order.
    pub fn parts(&self) -> impl Iterator<Item = &[u8]> {
        self.0.parts.iter().map(|part| part.bytes(&self.0.own))
    }

    /// Lets `write` append bytes. It may also change earlier bytes of the vector, but must not shorten it.
    ///
    /// # Panics
    /// If `write` has shortened the vector.
    pub fn write(&mut self, write: impl FnOnce(&mut Vec<u8>)) {
        let inner = &mut *self.0;
        let start = inner.own.len();
        write(&mut inner.own);
        let end = inner.own.len();
        assert!(end >= start, "a writer may only append");
        if end == start {
            return;
        }
        inner.bytes += end - start;
        match inner.parts.last_mut() {
            Some(Part::Own { end: last, .. }) if *last == start => *last = end,
            _ => inner.parts.push(Part::Own { start, end }),
        }
    }

    /// Appends shared memory without a copy.
    pub fn share(&mut self, slice: SharedSlice) {
        if !slice.is_empty() {
            self.0.bytes += slice.len();
            self.0.parts.push(Part::Shared(slice));
        }
    }

    /// Appends bytes without a copy.
    pub fn push(&mut self, bytes: Bytes) {
        if !bytes.is_empty() {
            self.0.bytes += bytes.len();
            self.0.parts.push(Part::Bytes(bytes));
        }
    }

    /// Appends another message.
    pub fn append(&mut self, other: Outgoing) {
        let inner = &mut *self.0;
        let other = *other.0;
        let shift = inner.own.len();
        inner.own.extend_from_slice(&other.own);
        inner.parts.extend(other.parts.into_iter().map(|part| match part {
            Part::Own { start, end } => Part::Own { start: start + shift, end: end + shift },
            shared => shared,
        }));
        inner.bytes += other.bytes;
    }

    /// Removes all bytes. Keeps the message's own memory for the next use, up to `keep_bytes`.
    pub fn clear(&mut self, keep_bytes: usize) {
        let inner = &mut *self.0;
        inner.parts.clear();
        inner.own.clear();
        inner.own.shrink_to(keep_bytes);
        inner.bytes = 0;
    }

    /// Points to the bytes after `sent`, as many as one send can take.
    pub(crate) fn aim(&mut self, sent: SendPosition) -> SendRange {
        let Inner { own, parts, vectors, header, .. } = &mut *self.0;
        vectors.clear();
        let mut length = 0;
        let mut skip = sent.bytes;
        for part in parts.iter().skip(sent.part).take(VECTORS_MAX) {
            let bytes = &part.bytes(own)[mem::take(&mut skip)..];
            let count = bytes.len().min(SEND_BYTES_MAX - length);
            if count == 0 {
                break;
            }
            vectors.push(libc::iovec { iov_base: bytes.as_ptr().cast_mut().cast(), iov_len: count });
            length += count;
            if count < bytes.len() {
                break;
            }
        }
        match vectors.as_slice() {
            [one] => SendRange::Run { address: one.iov_base.cast_const().cast(), bytes: length },
            _ => {
                header.msg_iov = vectors.as_mut_ptr();
                header.msg_iovlen = vectors.len() as _;
                SendRange::Vectors(header)
            }
        }
    }

    /// Copies up to `bytes_max` bytes after `sent`, and moves `sent` behind them. For the simulated network.
    pub(crate) fn copy_next(&self, sent: &mut SendPosition, bytes_max: usize) -> Bytes {
        let mut copy = Vec::with_capacity(bytes_max.min(self.len()));
        while copy.len() < bytes_max && !self.is_sent(*sent) {
            let bytes = &self.0.parts[sent.part].bytes(&self.0.own)[sent.bytes..];
            let count = bytes.len().min(bytes_max - copy.len());
            copy.extend_from_slice(&bytes[..count]);
            self.advance(sent, count);
        }
        copy.into()
    }

    /// Returns whether nothing follows `sent`.
    pub(crate) fn is_sent(&self, sent: SendPosition) -> bool {
        sent.part == self.0.parts.len()
    }

    /// Moves `sent` forward by `count` bytes.
    pub(crate) fn advance(&self, sent: &mut SendPosition, mut count: usize) {
        while count > 0 {
            let left = self.0.parts[sent.part].bytes(&self.0.own).len() - sent.bytes;
            if count < left {
                sent.bytes += count;
                return;
            }
            count -= left;
            *sent = SendPosition { part: sent.part + 1, bytes: 0 };
        }
    }
}

impl Default for Outgoing {
    fn default() -> Self {
        Self::new()
    }
}

impl From<Bytes> for Outgoing {
    fn from(bytes: Bytes) -> Self {
        let mut outgoing = Self::new();
        outgoing.push(bytes);
        outgoing
    }
}

impl FromIterator<Bytes> for Outgoing {
    fn from_iter<I: IntoIterator<Item = Bytes>>(parts: I) -> Self {
        let mut outgoing = Self::new();
        parts.into_iter().for_each(|part| outgoing.push(part));
        outgoing
    }
}

impl fmt::Debug for Outgoing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Outgoing").field("bytes", &self.len()).field("parts", &self.part_count()).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn consecutive_writes_form_one_part() {
        let mut outgoing = Outgoing::new();
        outgoing.write(|out| out.extend_from_slice(b"head"));
        outgoing.write(|out| out.extend_from_slice(b"er"));
        outgoing.push(Bytes::from_static(b"body"));
        outgoing.push(Bytes::new());
        outgoing.write(|out| out.push(b'!'));
        assert_eq!((outgoing.len(), outgoing.part_count()), (11, 3));
        outgoing.clear(0);
        assert!(outgoing.is_empty() && outgoing.part_count() == 0);
    }

    #[test]
    fn a_send_continues_where_the_last_one_stopped() {
        let mut outgoing: Outgoing = [&b"abc"[..], b"defg"].into_iter().map(Bytes::from_static).collect();
        let mut sent = SendPosition::default();
        assert!(matches!(outgoing.aim(sent), SendRange::Vectors(_)));
        outgoing.advance(&mut sent, 4);
        assert!(matches!(outgoing.aim(sent), SendRange::Run { bytes: 3, .. }));
        outgoing.advance(&mut sent, 3);
        assert!(outgoing.is_sent(sent));
    }
}
