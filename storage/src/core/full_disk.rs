//! The work at a full disk, and the end of that state. Lives on the owner shard.
//!
//! Appends are accepted while the reserve covers the space that they may still need (`space.rs`). When the disk is
//! full, the reserve is spent on moving accepted records into segments. The state ends when the reserve has its full
//! size again and there is free space beside it.

use std::rc::Rc;
use std::time::Duration;

use crate::config::BLOCK;
use crate::core::Core;
use crate::error::StorageError;
use crate::space::{ReserveDemand, spare_journal_bytes};

/// Interval between checks whether a full disk has space again.
const LOOK: Duration = Duration::from_millis(500);
/// Free inodes that end the state of a full disk: those of a new partition, a journal file and a checkpoint.
const FREE_INODES_MIN: u64 = 6;

impl Core {
    /// Runs `work`. While that fails for lack of space, marks the disk as full, which rejects appends, releases one
    /// step of the reserve and runs it again. Returns that error once the reserve is empty.
    pub(crate) async fn with_space<T>(
        &self,
        work: impl AsyncFn() -> Result<T, StorageError>,
    ) -> Result<T, StorageError> {
        loop {
            match work().await {
                Err(error) if error.is_disk_full() => {
                    self.set_disk_full(true);
                    if !self.space.reserve.give_way().await? {
                        return Err(error);
                    }
                }
                settled => return settled,
            }
        }
    }

    /// Sets whether the disk counts as full, which rejects appends. On a change, logs it and wakes the affected tasks.
    pub(crate) fn set_disk_full(&self, is_full: bool) {
        if !self.space.set_full(is_full) {
            return;
        }
        if is_full {
            self.sets.direct_writes.release_surplus();
            tracing::error!(
                shard = self.shard_index, path = %self.data_dir.display(),
                "disk full: rejecting writes, but still serving reads"
            );
        } else {
            tracing::info!(shard = self.shard_index, "disk has space again: accepting writes");
        }
        self.journal.recycle_work.notify_all();
        // Entries that wait for capacity request a journal file again.
        self.permits.wake_all();
    }

    /// Returns the work at a full disk for this many dirty bytes, including those of batches with a permit.
    fn demand(&self, dirty_bytes: u64) -> ReserveDemand {
        let partitions = self.partitions.sizes().cached as u64;
        let checkpoint_bytes = self.journal.checkpoint_bytes() + 2 * BLOCK as u64;
        ReserveDemand {
            dirty_bytes: dirty_bytes + self.space.drain_bytes.get(),
            partitions,
            checkpoint_bytes,
            replicated_write_bytes: self.sets.direct_writes.reserved_bytes(),
        }
    }

    /// Raises the reserve's target so that checkpoints can hold `bytes` more of entries with replicated direct writes,
    /// and returns whether the reserve is already that large. If not, has it grow in the background. On a full disk,
    /// only returns false. Without that space, we couldn't settle these writes to delete their segments.
    pub(crate) fn reserve_for_replicated_writes(&self, bytes: u64) -> bool {
        if self.space.is_full() {
            return false;
        }
        self.sets.direct_writes.reserve(bytes);
        let is_covered = !self.lacks_reserve();
        if !is_covered {
            self.space.work.notify_all();
        }
        is_covered
    }

    /// Returns whether the reserve covers this many dirty bytes. On a full disk, they may use the part for drains.
    pub(crate) fn is_covered(&self, dirty_bytes: u64) -> bool {
        let demand = self.demand(dirty_bytes);
        let mut bytes = self.space.reserve.size_bytes();
        if self.space.is_full() {
            bytes += self.space.drain_bytes.get();
        }
        if self.space.has_spare_file() {
            bytes += spare_journal_bytes(&self.config, demand.partitions);
        }
        bytes >= demand.bytes(&self.config)
    }

    /// Returns the work that the reserve must cover so that appends are accepted, including the first one that waits.
    fn least_demand(&self) -> ReserveDemand {
        let wanted = self.partitions.sizes().dirty_bytes + self.permits.batches.demand() as u64;
        self.demand(wanted.max(self.config.dirty_covered_min()))
    }

    /// Returns whether the reserve is too small.
    fn lacks_reserve(&self) -> bool {
        self.space.reserve.size_bytes() < self.least_demand().bytes(&self.config)
    }

    /// Wakes the task that grows the reserve, if a producer waits and the reserve is too small. If producers wait only
    /// for the reserve, nothing else wakes that task.
    pub(crate) fn ask_for_space(&self) {
        if self.permits.batches.has_waiting() && self.lacks_reserve() {
            self.space.work.notify_all();
        }
    }

    /// Grows the reserve if it is too small, and then grants the permits that fit. If space runs out, marks the disk as
    /// full and fails. Any other failed write poisons the log.
    pub(crate) async fn fill_reserve(&self) -> Result<(), StorageError> {
        if !self.lacks_reserve() {
            return Ok(());
        }
        let mut grown = self.space.reserve.grow_to(self.least_demand().doubled(&self.config).bytes(&self.config)).await;
        if grown.as_ref().is_err_and(StorageError::is_disk_full) {
            // The least size, without the surplus for later appends.
            grown = self.space.reserve.grow_to(self.least_demand().bytes(&self.config)).await;
        }
        self.handle_io_result(grown)?;
        self.admit();
        Ok(())
    }

    /// Returns whether there are free inodes, and free space beside the reserve.
    async fn has_space(&self) -> bool {
        let inodes = self.shard.fs().free_inodes(&self.data_dir).await;
        if inodes.is_ok_and(|free| free.is_some_and(|free| free < FREE_INODES_MIN)) {
            return false;
        }
        match self.shard.fs().free_bytes(&self.data_dir).await {
            Ok(free) => free >= self.config.free_bytes_min(),
            Err(error) => {
                // The next operation that needs the disk reports the error.
                tracing::debug!(shard = self.shard_index, %error, "cannot determine the free disk space");
                false
            }
        }
    }
}

/// Keeps the reserve as large as it must be, and ends the state of a full disk. Runs until the store stops.
pub(crate) async fn space_watch(core: Rc<Core>) {
    if let Err(error) = core.handle_io_result(core.space.reserve.take_back().await) {
        tracing::debug!(shard = core.shard_index, %error, "cannot reclaim the reserved disk space");
    }
    while core.lifecycle.is_running() {
        if core.space.is_full() {
            core.shard.sleep(LOOK).await;
        }
        match core.fill_reserve().await {
            Ok(()) if core.space.is_full() && core.has_space().await => core.set_disk_full(false),
            Ok(()) if !core.space.is_full() && !core.lacks_reserve() => core.space.work.notified().await,
            Ok(()) => {}
            // By now the disk counts as full, or the log is poisoned.
            Err(error) => tracing::debug!(shard = core.shard_index, %error, "cannot reserve enough disk space"),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use ouzel_protocol::batch::parse_header;
    use ouzel_protocol::records::{BatchBuilder, Dialect};
    use ouzel_protocol::{Codec, Durability, Incarnation, LeaderEpoch, PartitionId, ShardIndex};
    use ouzel_runtime::sim::{SimDisk, SimOutcome, run_sim};
    use ouzel_runtime::timeout_at;

    use crate::config::{PartitionConfig, StoreConfig};
    use crate::space::admission::Reservation;
    use crate::store::Store;

    use super::*;

    const KIB: usize = 1024;

    fn config() -> StoreConfig {
        StoreConfig { commit_bytes_max: 8 * KIB, ..StoreConfig::for_shard(1024 * KIB as u64, 256 * KIB) }
    }

    fn append(store: &Store, reservation: Reservation, partition: u64, value_bytes: usize) {
        let mut builder = BatchBuilder::new(Dialect::Kafka2, Codec::None, None);
        builder.push(1, None, Some(&vec![7; value_bytes]), &[]);
        let batch = builder.build().expect("a batch");
        let header = parse_header(&batch).expect("own batch");
        store.append(reservation, PartitionId(partition), LeaderEpoch(1), &header, &batch).expect("appended");
    }

    #[test]
    fn a_producer_that_waits_for_memory_and_then_for_the_reserve_gets_a_permit() {
        let outcome = run_sim(1, SimDisk::new(1), |shard| async move {
            let data_dir = Path::new("/data");
            let index = ShardIndex(0);
            let incarnation = Incarnation(1);
            let store = Store::create(&shard, data_dir, index, incarnation, 1, config(), Vec::new());
            let store = store.await.expect("created");
            store.begin();
            let partition = PartitionConfig {
                durability: Durability::Disk,
                flush_interval_ms: 5,
                segment_bytes: 1024 * KIB as u64,
                batch_bytes_max: 64 * KIB as u32,
                is_repairable: false,
            };
            (0..60).for_each(|id| store.open_partition(PartitionId(id), partition.clone()));
            let mut small = Vec::new();
            for _ in 1..60 {
                small.push(store.reserve(200).await.expect("reserved"));
            }
            while store.stats().dirty_bytes < 96 * KIB as u64 {
                append(&store, store.reserve(9 * KIB).await.expect("reserved"), 0, 8 * KIB);
            }
            let waiting = store.clone();
            let task = shard.spawn(async move { drop(waiting.reserve(60 * KIB).await.expect("reserved")) });
            for _ in 0..4 {
                shard.yield_now().await;
            }
            // The reserve covered all producers when the last one began to wait. By the time there is memory, it does
            // not any more.
            for (id, reservation) in (1..).zip(small) {
                append(&store, reservation, id, 60);
            }
            timeout_at(&shard, shard.now() + Duration::from_secs(60), task.join()).await.is_ok()
        });
        assert_eq!(outcome, SimOutcome::Done(true));
    }
}
