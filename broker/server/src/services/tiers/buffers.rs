//! Keeps the memory of finished uploads for the next ones. The allocator would return it to the kernel in between, and
//! faulting in fresh pages for every chunk stalls the shard's producers for milliseconds at a time.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use ouzel_runtime::Instant;

use crate::shard::bucket::ShardBucket;
use crate::shard::state::ShardState;

/// How long the buffers are kept after the last upload.
const IDLE_TIME_MAX: Duration = Duration::from_secs(10);

/// The buffers of one shard's chunks. They count as [`ShardBucket::upload_bytes`] whether or not they are in use.
pub(super) struct Buffers<'a> {
    state: &'a ShardState,
    bucket: &'a ShardBucket,
    /// The capacity of each buffer.
    capacity: usize,
    spare: RefCell<Vec<BytesMut>>,
    used_at: Cell<Instant>,
}

/// The right to one buffer, which ends when this is dropped.
pub(super) struct Lease<'a> {
    buffers: &'a Buffers<'a>,
    returned: Option<BytesMut>,
}

impl<'a> Buffers<'a> {
    pub(super) fn new(state: &'a ShardState, bucket: &'a ShardBucket) -> Self {
        Self { state, bucket, capacity: 0, spare: RefCell::default(), used_at: Cell::new(state.shard.now()) }
    }

    /// Sets the capacity for the next uploads, and frees the buffers if they have another one or are idle.
    pub(super) fn prepare(&mut self, capacity: usize) {
        if capacity != self.capacity || self.state.shard.now() - self.used_at.get() > IDLE_TIME_MAX {
            let count = self.spare.take().len();
            self.uncount(count);
        }
        self.capacity = capacity;
    }

    /// Returns an empty buffer.
    pub(super) fn take(&self) -> (Lease<'_>, BytesMut) {
        let spare = self.spare.borrow_mut().pop();
        let buffer = spare.unwrap_or_else(|| {
            self.bucket.upload_bytes.update(|bytes| bytes + self.capacity);
            self.state.memory_changed();
            BytesMut::with_capacity(self.capacity)
        });
        (Lease { buffers: self, returned: None }, buffer)
    }

    fn uncount(&self, count: usize) {
        if count > 0 {
            self.bucket.upload_bytes.update(|bytes| bytes - count * self.capacity);
            self.state.memory_changed();
        }
    }
}

impl Lease<'_> {
    /// Keeps the buffer for another upload, unless the HTTP client still refers to it or a large batch has grown it.
    pub(super) fn give_back(mut self, buffer: Bytes) {
        self.returned = buffer.try_into_mut().ok().filter(|buffer| buffer.capacity() == self.buffers.capacity);
    }
}

impl Drop for Lease<'_> {
    fn drop(&mut self) {
        let buffers = self.buffers;
        let Some(mut buffer) = self.returned.take() else { return buffers.uncount(1) };
        buffer.clear();
        buffers.spare.borrow_mut().push(buffer);
        buffers.used_at.set(buffers.state.shard.now());
    }
}
