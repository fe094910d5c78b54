//! The memory of a node's codecs: the slots of the jobs that run off the shards, and the count of the bytes that all
//! jobs hold. Any thread.
//!
//! There is no deadlock. The holder of a slot only computes. The holder of `compaction` also waits for its disk and for
//! a slot, but no request waits for that lock.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use ouzel_runtime::remote_oneshot::{self, Receiver, Sender};
use ouzel_runtime::sync::RemoteLock;

use crate::account_slots::AccountSlots;

const MIB: usize = 1024 * 1024;

/// The shards hear of a job's memory each time that it passes a multiple of this size.
const REPORTED_BYTES: usize = 8 * MIB;

/// The limits and the use of memory for codecs. The shards of a node share one value.
#[derive(Debug)]
pub struct CodecMemory {
    /// The unpacked size above which a batch is outsized, in bytes.
    pub(crate) large_bytes_max: usize,
    pub(super) large: AccountSlots,
    pub(super) outsized: AccountSlots,
    /// Held while compaction has a batch in memory that may be outsized as it is stored.
    pub(crate) compaction: RemoteLock,
    used_bytes: AtomicUsize,
    watchers: Mutex<Vec<Sender<()>>>,
}

impl CodecMemory {
    /// Creates the limits of a node that has `memory_bytes`.
    pub fn new(memory_bytes: usize) -> Arc<Self> {
        Arc::new(Self {
            large_bytes_max: (memory_bytes / 32).clamp(2 * MIB, 8 * MIB),
            large: AccountSlots::new((memory_bytes / (128 * MIB)).clamp(2, 16)),
            outsized: AccountSlots::new(1),
            compaction: RemoteLock::default(),
            used_bytes: AtomicUsize::new(0),
            watchers: Mutex::default(),
        })
    }

    /// Returns the bytes that jobs and spare decompressors hold now.
    pub fn used_bytes(&self) -> usize {
        self.used_bytes.load(Ordering::Relaxed)
    }

    /// Returns a future that ends when a job has taken much more memory.
    pub fn growth(&self) -> Receiver<()> {
        let (sender, receiver) = remote_oneshot::channel();
        let mut watchers = self.watchers.lock().unwrap_or_else(PoisonError::into_inner);
        watchers.retain(|watcher| !watcher.is_closed());
        watchers.push(sender);
        receiver
    }
}

/// One workspace's part of [`CodecMemory::used_bytes`], until it is dropped.
#[derive(Debug)]
pub(super) struct Charge {
    memory: Arc<CodecMemory>,
    pub(super) bytes: usize,
}

impl Charge {
    pub(super) fn new(memory: &Arc<CodecMemory>) -> Self {
        Self { memory: Arc::clone(memory), bytes: 0 }
    }

    /// Raises the charge to `bytes`. Counts whole MiB, so that small batches write to no memory that shards share.
    pub(super) fn raise(&mut self, bytes: usize) {
        let bytes = bytes / MIB * MIB;
        if bytes <= self.bytes {
            return;
        }
        self.memory.used_bytes.fetch_add(bytes - self.bytes, Ordering::Relaxed);
        if bytes / REPORTED_BYTES > self.bytes / REPORTED_BYTES {
            // The end of a sender wakes its receiver.
            self.memory.watchers.lock().unwrap_or_else(PoisonError::into_inner).clear();
        }
        self.bytes = bytes;
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.memory.used_bytes.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}
