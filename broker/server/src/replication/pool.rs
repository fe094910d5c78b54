//! The memory that the replicas of one shard share for their entries (rules G11 and G12).
//!
//! A small node in a cluster of large ones can have hundreds of replicas on each shard. A replica may therefore only
//! use the part of a pool that the others leave free, although it is always entitled to an equal share. When the pool
//! is overdrawn, the replicas that are above their share shrink at their next event. Limits are checked before a batch
//! is added, so every replica can accept one batch of any size.

use std::cell::Cell;
use std::rc::Rc;

use ouzel_broker_core::replica::Replica;
use ouzel_protocol::limits::BATCH_BYTES_MAX;
use ouzel_storage::format::checkpoint::CHECKPOINT_BYTES_MAX;
use ouzel_storage::{MemoryScale, StoreConfig};

const MIB: usize = 1024 * 1024;
/// Upper limit for the unapplied bytes of one set.
const PENDING_BYTES_MAX: usize = 8 * MIB;
/// Unapplied bytes on a shard at which all of its leaders stop accepting batches, because a checkpoint may have to hold
/// them all.
const LEADING_BYTES_MAX: usize = 256 * MIB;
/// The same limit for followers. It is higher, so that entries that leaders have accepted can still be committed.
const FOLLOWING_BYTES_MAX: usize = 640 * MIB;

// The last quarter of a checkpoint is for the partitions and their producers.
const _: () = assert!(FOLLOWING_BYTES_MAX + 2 * BATCH_BYTES_MAX <= CHECKPOINT_BYTES_MAX / 4 * 3);

/// A shard's two memory pools: one for unapplied entries, and one for the windows of applied entries.
pub(crate) struct ReplicaPools {
    /// The pool for entries that are not applied yet.
    pending: Pool,
    /// The pool for applied entries that are kept for replicas that are behind.
    windows: Pool,
    /// The factor by which both pools shrink while memory is tight.
    pub(crate) scale: Cell<MemoryScale>,
    /// Bytes of all entries that are not applied.
    unapplied_bytes: Cell<usize>,
    replica_count: Cell<usize>,
}

/// A budget of bytes. It only determines the replicas' limits, so it can be overdrawn.
struct Pool {
    /// The pool's size before scaling.
    bytes: usize,
    /// The limit of one replica if the others leave enough.
    replica_bytes_max: usize,
    /// The sum of what all replicas have charged to this pool.
    used_bytes: Cell<usize>,
}

/// One replica's use of the pools, which is given back when this is dropped.
pub(crate) struct PoolShare {
    pub(super) pools: Rc<ReplicaPools>,
    /// This replica's unapplied bytes, up to its limit.
    charged_to_pending: Cell<usize>,
    /// This replica's window, plus its unapplied bytes above the limit.
    charged_to_windows: Cell<usize>,
    /// All of this replica's unapplied bytes, whichever pool they are charged to.
    unapplied_bytes: Cell<usize>,
}

impl ReplicaPools {
    /// Creates pools that together take at most half of the store's limit of dirty bytes, which comes to a quarter of
    /// the shard's memory.
    pub(crate) fn new(store: &StoreConfig) -> Rc<Self> {
        let part = store.dirty_bytes_max / 32;
        let pending_bytes_max = part.min(PENDING_BYTES_MAX);
        let pool = |bytes, replica_bytes_max| Pool { bytes, replica_bytes_max, used_bytes: Cell::new(0) };
        Rc::new(Self {
            pending: pool((6 * part).min(LEADING_BYTES_MAX), pending_bytes_max),
            windows: pool(10 * part, 2 * pending_bytes_max),
            scale: Cell::new(MemoryScale::FULL),
            unapplied_bytes: Cell::new(0),
            replica_count: Cell::new(0),
        })
    }

    /// Returns one replica's limit for unapplied bytes when the others leave enough of the pool free.
    pub(crate) fn pending_bytes_max(&self) -> usize {
        self.pending.replica_bytes_max
    }

    /// Returns the most bytes of applied entries that one replica keeps for others that are behind.
    pub(crate) fn window_bytes_max(&self) -> usize {
        self.windows.replica_bytes_max
    }

    /// Returns the memory that all replicas use for entries, both unapplied and in their windows.
    pub(crate) fn used_bytes(&self) -> usize {
        self.pending.used_bytes.get() + self.windows.used_bytes.get()
    }

    /// Registers a replica, which reduces the equal share of all others.
    pub(crate) fn share(self: &Rc<Self>) -> PoolShare {
        self.replica_count.update(|count| count + 1);
        let pools = Rc::clone(self);
        PoolShare {
            pools,
            charged_to_pending: Cell::new(0),
            charged_to_windows: Cell::new(0),
            unapplied_bytes: Cell::new(0),
        }
    }

    /// Returns whether the shard's unapplied bytes are below the limit at which its leaders stop accepting batches.
    pub(super) fn lets_leaders_append(&self) -> bool {
        self.unapplied_bytes.get() < LEADING_BYTES_MAX
    }

    /// Returns whether the shard's unapplied bytes are below the limit at which its followers stop accepting records.
    pub(super) fn lets_followers_append(&self) -> bool {
        self.unapplied_bytes.get() < FOLLOWING_BYTES_MAX
    }
}

impl Pool {
    /// Returns the limit for a replica that is using `own_bytes`: whatever the others leave free, but at least an equal
    /// share, and never more than the maximum for one replica.
    fn limit(&self, own_bytes: usize, replica_count: usize, scale: MemoryScale) -> usize {
        let bytes = scale.of(self.bytes);
        let left = bytes.saturating_sub(self.used_bytes.get() - own_bytes);
        left.max(bytes.div_ceil(replica_count)).min(self.replica_bytes_max)
    }
}

impl PoolShare {
    /// Updates a replica's limits from what is free in the pools now.
    pub(super) fn apply_limits(&self, replica: &mut Replica) {
        let (pending_bytes_max, window_bytes_max) = self.limits();
        replica.set_limits(pending_bytes_max, window_bytes_max);
    }

    /// Returns this replica's limits for its unapplied entries and for its window.
    fn limits(&self) -> (usize, usize) {
        let ReplicaPools { pending, windows, replica_count, .. } = &*self.pools;
        let count = replica_count.get();
        let scale = self.pools.scale.get();
        (
            pending.limit(self.charged_to_pending.get(), count, scale),
            windows.limit(self.charged_to_windows.get(), count, scale),
        )
    }

    /// Replaces this replica's charges to the pools with its current memory use. A large batch or a slow disk can push
    /// the unapplied bytes over their limit. That excess is charged to the windows, which can shrink to make room for
    /// it.
    pub(super) fn note_usage(&self, pending_bytes: usize, window_bytes: usize) {
        let (pending_bytes_max, _) = self.limits();
        let excess = pending_bytes.saturating_sub(pending_bytes_max);

        update_charge(&self.charged_to_pending, &self.pools.pending.used_bytes, pending_bytes - excess);
        update_charge(&self.charged_to_windows, &self.pools.windows.used_bytes, window_bytes + excess);
        update_charge(&self.unapplied_bytes, &self.pools.unapplied_bytes, pending_bytes);
    }
}

/// Sets one replica's `charge` to `bytes`, and adjusts the shard's `total` by the difference.
fn update_charge(charge: &Cell<usize>, total: &Cell<usize>, bytes: usize) {
    let previous = charge.replace(bytes);
    total.set(total.get() + bytes - previous);
}

impl Drop for PoolShare {
    fn drop(&mut self) {
        self.note_usage(0, 0);
        self.pools.replica_count.update(|count| count - 1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MEMORY_BYTES: usize = 16 * MIB;

    fn shares(count: usize) -> Vec<PoolShare> {
        let pools = ReplicaPools::new(&StoreConfig::for_shard(8 << 20, MEMORY_BYTES));
        (0..count).map(|_| pools.share()).collect()
    }

    #[test]
    fn any_number_of_greedy_replicas_stays_within_a_quarter_of_the_memory() {
        for count in [1, 6, 48, 384] {
            let shares = shares(count);
            assert_eq!(shares[0].limits(), (MEMORY_BYTES / 64, MEMORY_BYTES / 32), "one busy replica of {count}");
            for share in (0..3).flat_map(|_| &shares) {
                let (pending_bytes, window_bytes) = share.limits();
                share.note_usage(pending_bytes, window_bytes);
            }
            assert!(shares[0].pools.used_bytes() <= MEMORY_BYTES / 4 + 2 * count, "{count} replicas");
            assert!(shares.iter().all(|share| share.limits().0 > 0), "each replica takes a batch");
        }
    }

    #[test]
    fn large_batches_of_many_replicas_always_fit_into_a_checkpoint() {
        let shares = shares(384);
        let pools = &shares[0].pools;
        let fill = |from: usize, is_open: fn(&ReplicaPools) -> bool| {
            let open = shares[from..].iter().take_while(|_| is_open(pools));
            open.map(|share| share.note_usage(BATCH_BYTES_MAX, 0)).count()
        };
        let led = fill(0, ReplicaPools::lets_leaders_append);
        assert!(fill(led, ReplicaPools::lets_followers_append) > 0, "followers go on when leaders wait");
        assert!(pools.used_bytes() < CHECKPOINT_BYTES_MAX / 4 * 3);
    }
}
