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
/// Upper bound for the bytes of one set that are not applied.
const PENDING_BYTES_MAX: usize = 8 * MIB;
/// Bytes of a shard that are not applied at which its leaders take no batch at all. A checkpoint may have to hold them.
const LEADING_BYTES_MAX: usize = 256 * MIB;
/// The same for its followers. It is higher, so that the entries of all leaders can be committed.
const FOLLOWING_BYTES_MAX: usize = 640 * MIB;

// The last quarter is for the partitions and their producers.
const _: () = assert!(FOLLOWING_BYTES_MAX + 2 * BATCH_BYTES_MAX <= CHECKPOINT_BYTES_MAX / 4 * 3);

pub(crate) struct ReplicaPools {
    pending: Pool,
    windows: Pool,
    pub(crate) scale: Cell<MemoryScale>,
    /// Bytes of all entries that are not applied.
    unapplied_bytes: Cell<usize>,
    replica_count: Cell<usize>,
}

struct Pool {
    bytes: usize,
    /// The limit of one replica if the others leave enough.
    replica_bytes_max: usize,
    used_bytes: Cell<usize>,
}

/// The part of one replica in the pools.
pub(crate) struct PoolShare {
    pub(super) pools: Rc<ReplicaPools>,
    of_pending: Cell<usize>,
    of_windows: Cell<usize>,
    unapplied_bytes: Cell<usize>,
}

impl ReplicaPools {
    /// Creates pools of a quarter of the shard's memory, which is twice its limit of dirty bytes.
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

    /// Returns the most bytes that are not applied which one replica may have.
    pub(crate) fn pending_bytes_max(&self) -> usize {
        self.pending.replica_bytes_max
    }

    /// Returns the most bytes of applied entries that one replica keeps for others that are behind.
    pub(crate) fn window_bytes_max(&self) -> usize {
        self.windows.replica_bytes_max
    }

    /// Returns the bytes of the entries of all replicas.
    pub(crate) fn used_bytes(&self) -> usize {
        self.pending.used_bytes.get() + self.windows.used_bytes.get()
    }

    /// Adds a replica.
    pub(crate) fn share(self: &Rc<Self>) -> PoolShare {
        self.replica_count.update(|count| count + 1);
        let pools = Rc::clone(self);
        PoolShare { pools, of_pending: Cell::new(0), of_windows: Cell::new(0), unapplied_bytes: Cell::new(0) }
    }

    pub(super) fn lets_leaders_append(&self) -> bool {
        self.unapplied_bytes.get() < LEADING_BYTES_MAX
    }

    pub(super) fn lets_followers_append(&self) -> bool {
        self.unapplied_bytes.get() < FOLLOWING_BYTES_MAX
    }
}

impl Pool {
    /// Returns the limit of a replica that uses `own_bytes`.
    fn limit(&self, own_bytes: usize, replica_count: usize, scale: MemoryScale) -> usize {
        let bytes = scale.of(self.bytes);
        let left = bytes.saturating_sub(self.used_bytes.get() - own_bytes);
        left.max(bytes.div_ceil(replica_count)).min(self.replica_bytes_max)
    }
}

impl PoolShare {
    /// Gives a replica its present limits.
    pub(super) fn limit(&self, replica: &mut Replica) {
        let (pending_bytes_max, window_bytes_max) = self.limits();
        replica.set_limits(pending_bytes_max, window_bytes_max);
    }

    fn limits(&self) -> (usize, usize) {
        let ReplicaPools { pending, windows, replica_count, .. } = &*self.pools;
        let (count, scale) = (replica_count.get(), self.pools.scale.get());
        (pending.limit(self.of_pending.get(), count, scale), windows.limit(self.of_windows.get(), count, scale))
    }

    /// Notes the memory of a replica. A large batch, or a follower whose disk is slow, exceeds the limit for pending
    /// bytes. The windows make room for that excess.
    pub(super) fn note(&self, (pending_bytes, window_bytes): (usize, usize)) {
        let of_pending = pending_bytes.min(self.limits().0);
        let replace = |own: &Cell<usize>, sum: &Cell<usize>, bytes| sum.set(sum.get() + bytes - own.replace(bytes));
        replace(&self.of_pending, &self.pools.pending.used_bytes, of_pending);
        replace(&self.of_windows, &self.pools.windows.used_bytes, window_bytes + pending_bytes - of_pending);
        replace(&self.unapplied_bytes, &self.pools.unapplied_bytes, pending_bytes);
    }
}

impl Drop for PoolShare {
    fn drop(&mut self) {
        self.note((0, 0));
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
            (0..3).flat_map(|_| &shares).for_each(|share| share.note(share.limits()));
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
            open.map(|share| share.note((BATCH_BYTES_MAX, 0))).count()
        };
        let led = fill(0, ReplicaPools::lets_leaders_append);
        assert!(fill(led, ReplicaPools::lets_followers_append) > 0, "followers go on when leaders wait");
        assert!(pools.used_bytes() < CHECKPOINT_BYTES_MAX / 4 * 3);
    }
}
