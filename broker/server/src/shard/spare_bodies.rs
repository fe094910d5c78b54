//! Recycles the buffers of finished request bodies, so that a steady producer causes no allocations. A shard keeps at
//! most [`SPARE_BODY_BYTES_MAX`](limits::SPARE_BODY_BYTES_MAX) of them. A request still needs its permit from
//! `connection_memory.rs` before it takes a buffer.

use std::cell::{Cell, RefCell};

use bytes::BytesMut;

use crate::limits;

/// The kept memory of one shard.
#[derive(Default)]
pub(crate) struct SpareBodies {
    spare: RefCell<Vec<BytesMut>>,
    bytes: Cell<usize>,
}

impl SpareBodies {
    /// Returns empty memory for a body of `bytes` bytes. Kept memory is reused only if it is at most twice as large.
    pub(crate) fn take(&self, bytes: usize) -> BytesMut {
        let mut spare = self.spare.borrow_mut();
        let fits = |body: &BytesMut| (bytes..=bytes.saturating_mul(2)).contains(&body.capacity());
        let Some(at) = spare.iter().rposition(fits) else { return BytesMut::with_capacity(bytes) };
        let body = spare.swap_remove(at);
        self.bytes.set(self.bytes.get() - body.capacity());
        body
    }

    /// Takes the memory of a body that is not needed any more. Frees it if the limit is reached.
    pub(crate) fn give_back(&self, mut body: BytesMut) {
        body.clear();
        if self.bytes.get() + body.capacity() <= limits::SPARE_BODY_BYTES_MAX {
            self.bytes.set(self.bytes.get() + body.capacity());
            self.spare.borrow_mut().push(body);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_returned_body_is_reused_for_one_of_its_size() {
        let spare = SpareBodies::default();
        let body = spare.take(1000);
        let memory = body.as_ptr();
        spare.give_back(body);
        assert_ne!(spare.take(100).as_ptr(), memory, "a small body does not sit in large memory");
        assert_eq!(spare.take(900).as_ptr(), memory);
        assert!(spare.bytes.get() == 0);
    }

    #[test]
    fn bodies_beyond_the_limit_are_freed() {
        let spare = SpareBodies::default();
        for _ in 0..100 {
            spare.give_back(BytesMut::with_capacity(limits::SPARE_BODY_BYTES_MAX / 10));
        }
        assert!(spare.bytes.get() <= limits::SPARE_BODY_BYTES_MAX && spare.spare.borrow().len() == 10);
    }
}
