//! The provided-buffer ring of a core: memory from which the kernel picks a buffer for each multishot receive. The pool
//! knows which buffers the kernel has, but nothing of connections. Stays on its core.
//!
//! The kernel uses its buffers in turn. So it gets only as many as it needs, which then stay in the CPU's caches.

use std::cell::{Cell, RefCell};
use std::io;
use std::ops::Deref;
use std::rc::Rc;
use std::sync::atomic::{AtomicU16, Ordering};

use io_uring::types::BufRingEntry;

use crate::sys::Region;

/// The id of the only buffer group of a ring.
pub(crate) const BUFFER_GROUP: u16 = 0;
/// Bytes of one receive outside the pool, while the pool is empty. Enough for whole small requests.
pub(crate) const SPARE_BYTES: usize = 4096;

/// Buffers that the kernel gets at least.
const SUPPLY_MIN: u16 = 4;
/// Receives after which the kernel gets one buffer fewer.
const SUPPLY_DECAY: u16 = 256;

/// Buffers of one size. Each is lent to the kernel or to a connection, or is idle.
pub(crate) struct RecvPool {
    entries: Region,
    memory: Region,
    count: u16,
    bytes: u32,
    tail: Cell<u16>,
    /// Buffers that the kernel has, according to the completions seen so far.
    published: Cell<u16>,
    /// Buffers that the kernel should have.
    supply: Cell<u16>,
    /// Buffers that nobody uses. The last one was used most recently.
    idle: RefCell<Vec<u16>>,
}

impl RecvPool {
    /// Allocates `count` buffers (rounded up to a power of two) of `bytes` bytes, without registering them.
    pub(super) fn new(count: u16, bytes: u32) -> io::Result<Rc<Self>> {
        let count = count.clamp(1, 1 << 15).next_power_of_two();
        let bytes = bytes.clamp(64, 16 << 20);
        let pool = Self {
            entries: Region::map(usize::from(count) * std::mem::size_of::<BufRingEntry>())?,
            memory: Region::map(usize::from(count) * bytes as usize)?.with_huge_pages(),
            count,
            bytes,
            tail: Cell::new(0),
            published: Cell::new(0),
            supply: Cell::new(SUPPLY_MIN),
            idle: RefCell::new((0..count).rev().collect()),
        };
        Ok(Rc::new(pool))
    }

    /// Registers the buffers with a ring.
    ///
    /// # Safety
    /// The pool must outlive the ring.
    pub(super) unsafe fn register(&self, submitter: &io_uring::Submitter<'_>) -> io::Result<()> {
        let address = self.entries.as_ptr() as u64;
        // SAFETY: the `count` entries (a power of two) are page-aligned and stay mapped until the pool is dropped. The
        // caller promises that this is after the ring.
        unsafe { submitter.register_buf_ring_with_flags(address, self.count, BUFFER_GROUP, 0)? };
        self.refill();
        Ok(())
    }

    /// Takes buffer `id`, which the kernel has filled.
    ///
    /// # Safety
    /// A completion must have named the buffer, and nobody may have taken it since.
    pub(super) unsafe fn take(self: &Rc<Self>, id: u16) -> FilledBuffer {
        assert!(
            id < self.count && self.published.get() > 0,
            "the kernel used buffer {id} of {}, {} free",
            self.count,
            self.published.get()
        );
        self.published.set(self.published.get() - 1);
        if self.tail.get().is_multiple_of(SUPPLY_DECAY) {
            self.supply.set(SUPPLY_MIN.max(self.supply.get() - 1));
        }
        self.refill();
        FilledBuffer { pool: Rc::clone(self), id }
    }

    /// Returns the number of buffers that no connection has.
    pub(crate) fn free(&self) -> u16 {
        self.published.get() + self.idle.borrow().len() as u16
    }

    /// Doubles the kernel's buffers, because it has run out of them.
    pub(crate) fn supply_more(&self) {
        self.supply.set(self.supply.get().saturating_mul(2).min(self.count));
        self.refill();
    }

    /// Returns the id and the memory of the buffer at position `head` of the ring, as the kernel would find them.
    /// Returns `None` if `head` has reached the tail.
    pub(super) fn published_at(&self, head: u16) -> Option<(u16, *mut [u8])> {
        let slot = usize::from(head & (self.count - 1));
        // SAFETY: `slot` is below `count`, so the entry is inside the mapping. Only this thread writes entries.
        let id = unsafe { (*self.entries.as_ptr().cast::<BufRingEntry>().add(slot)).bid() };
        (head != self.tail.get())
            .then(|| (id, std::ptr::slice_from_raw_parts_mut(self.address(id), self.bytes as usize)))
    }

    /// Publishes idle buffers until the kernel has its supply.
    pub(super) fn refill(&self) {
        while self.published.get() < self.supply.get()
            && let Some(id) = self.idle.borrow_mut().pop()
        {
            // SAFETY: an idle buffer has no user: it is new, or its only `FilledBuffer` was dropped. Without a ring,
            // nobody reads the entry.
            unsafe { self.publish(id) };
        }
    }

    /// Returns the address of buffer `id`.
    fn address(&self, id: u16) -> *mut u8 {
        self.memory.as_ptr().wrapping_add(usize::from(id) * self.bytes as usize)
    }

    /// Lends buffer `id` to the kernel.
    ///
    /// # Safety
    /// `id` must be below `count`, and nobody else may use the buffer.
    unsafe fn publish(&self, id: u16) {
        assert!(self.published.get() < self.count, "buffer {id} was given back twice");
        let tail = self.tail.get();
        let slot = usize::from(tail & (self.count - 1));
        let base = self.entries.as_ptr().cast::<BufRingEntry>();
        // SAFETY: `slot` is below `count`, so the entry is inside the page-aligned mapping. The kernel reads only
        // entries between its head and the tail, and this entry is behind the tail until the store below. The fields
        // are written one by one because the first entry's reserved field is the tail itself.
        unsafe {
            let entry = &mut *base.add(slot);
            entry.set_addr(self.address(id) as u64);
            entry.set_len(self.bytes);
            entry.set_bid(id);
        }
        let tail = tail.wrapping_add(1);
        self.tail.set(tail);
        self.published.set(self.published.get() + 1);
        // SAFETY: the tail is a properly aligned u16 inside the mapping, which the kernel reads with acquire semantics.
        unsafe { AtomicU16::from_ptr(BufRingEntry::tail(base).cast_mut()).store(tail, Ordering::Release) };
    }
}

/// A buffer that the kernel has filled. Dropping it returns the buffer to the kernel.
pub(crate) struct FilledBuffer {
    pool: Rc<RecvPool>,
    id: u16,
}

impl Deref for FilledBuffer {
    type Target = [u8];
    fn deref(&self) -> &[u8] {
        // SAFETY: the buffer is inside the mapping, which was zeroed at the start, and lives as long as the pool. The
        // kernel does not write to it before `drop` returns it.
        unsafe { std::slice::from_raw_parts(self.pool.address(self.id), self.pool.bytes as usize) }
    }
}

impl Drop for FilledBuffer {
    fn drop(&mut self) {
        self.pool.idle.borrow_mut().push(self.id);
        self.pool.refill();
    }
}
