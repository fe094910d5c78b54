//! The disk space of a shard: whether the disk is full, and how large the reserve must be (rule J13). Owns no file: the
//! reserve itself is in `space/reserve.rs`, and the work at a full disk in `core/full_disk.rs`. Lives on the owner
//! shard.

pub(crate) mod admission;
pub(crate) mod capacity;
pub(crate) mod reserve;

use std::cell::Cell;

use ouzel_runtime::sync::Notify;

use crate::config::{BLOCK, PARTITION_BLOCKS, StoreConfig};
use crate::space::capacity::EntryTotals;
use crate::space::reserve::Reserve;

/// Checkpoints that the reserve covers: two slots, each of which may be rewritten and larger.
const CHECKPOINTS: u64 = 4;
/// A reserve that grows is sized for at least twice this many partitions.
const PARTITIONS_MIN: u64 = 8;

pub(crate) struct Space {
    is_full: Cell<bool>,
    has_spare_file: Cell<bool>,
    /// The part of the reserve for batches that leaders of replica sets have accepted before the disk became full.
    pub(crate) drain_bytes: Cell<u64>,
    pub(crate) reserve: Reserve,
    /// Signals that the disk became full or has space again, or that a producer waits for a larger reserve.
    pub(crate) work: Notify,
}

impl Space {
    pub(crate) fn new(reserve: Reserve) -> Self {
        Self {
            is_full: Cell::new(false),
            has_spare_file: Cell::new(false),
            drain_bytes: Cell::new(0),
            reserve,
            work: Notify::new(),
        }
    }

    /// Returns whether the shard currently treats the disk as full, and so rejects appends. Does no I/O.
    pub(crate) fn is_full(&self) -> bool {
        self.is_full.get()
    }

    /// Notes whether the disk is full. Returns whether that has changed.
    pub(crate) fn set_full(&self, is_full: bool) -> bool {
        let has_changed = self.is_full.replace(is_full) != is_full;
        if has_changed {
            self.has_spare_file.set(false);
            self.work.notify_all();
        }
        has_changed
    }

    /// Returns whether the one small journal file for a full disk was created.
    pub(crate) fn has_spare_file(&self) -> bool {
        self.has_spare_file.get()
    }

    /// Notes that this file was created.
    pub(crate) fn note_spare_file(&self) {
        self.has_spare_file.set(true);
    }
}

/// The work at a full disk, from which the size of the reserve follows.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReserveDemand {
    pub(crate) dirty_bytes: u64,
    /// Partitions with records in memory.
    pub(crate) partitions: u64,
    pub(crate) checkpoint_bytes: u64,
    /// Bytes of entries with replicated direct writes, which both checkpoint slots may have to hold in two copies.
    pub(crate) replicated_write_bytes: u64,
}

impl ReserveDemand {
    /// Returns the space that this work needs: the dirty bytes, the last blocks of their partitions in segments,
    /// checkpoints, the node's metadata, one journal file to continue with, and one for the next start.
    pub(crate) fn bytes(self, config: &StoreConfig) -> u64 {
        let Self { dirty_bytes, partitions, checkpoint_bytes, replicated_write_bytes } = self;
        let checkpoints = CHECKPOINTS * checkpoint_bytes + 4 * replicated_write_bytes;
        let blocks = partitions * PARTITION_BLOCKS * BLOCK as u64;
        let metadata = config.reserve_step_bytes();
        dirty_bytes + blocks + checkpoints + metadata + 2 * spare_journal_bytes(config, partitions)
    }

    /// Returns the work that a reserve is sized for when it must grow. The size doubles, so an idle shard holds little,
    /// and a busy one seldom waits.
    pub(crate) fn doubled(self, config: &StoreConfig) -> Self {
        Self {
            dirty_bytes: (2 * self.dirty_bytes).min(config.dirty_bytes_max as u64).max(self.dirty_bytes),
            partitions: 2 * self.partitions.max(PARTITIONS_MIN),
            checkpoint_bytes: 2 * self.checkpoint_bytes,
            replicated_write_bytes: 2 * self.replicated_write_bytes,
        }
    }
}

/// Returns the size of a journal file for a full disk. It has capacity for a few commits and for the remainder of every
/// partition in memory. Carrying remainders is cheaper than writing them into segments of their own.
pub(crate) fn spare_journal_bytes(config: &StoreConfig, partitions: u64) -> u64 {
    let commits = 4 * config.commit_bytes_max as u64;
    let capacity = commits + config.queued_cost(EntryTotals::remainders_of(partitions).bytes());
    config.file_bytes_for(capacity).min(config.journal_file_bytes)
}
