//! The memory for the idempotent producers of a shard (rule J18). Lives on the owner shard.
//!
//! Each partition has [`OWN_PRODUCER_COUNT`] entries of its own, and takes further ones from the *pool* of its shard.
//! If the pool is full, the oldest producer that cannot retry any more is forgotten, in whichever partition it is.
//! Without such a producer, the new one is refused. A reserve of a further quarter is divided equally. It protects the
//! partitions that have not filled the pool.

use ouzel_protocol::ProducerId;

use super::Core;
use crate::config::OWN_PRODUCER_COUNT;
use crate::state::partition::{Partition, SharedPartition};
use crate::state::producers::ProducerState;

/// Time after which the search looks again at a partition that could forget no producer, in milliseconds.
const SEARCH_PAUSE_MS: i64 = 1_000;
/// Producers that a count of the live ones looks at, about.
const SAMPLE_COUNT: usize = 4_096;

/// The kind of batch for which a partition has to remember a producer.
#[derive(Clone, Copy)]
pub(crate) enum RoomRequest {
    Idempotent,
    /// Transactions that wait for each other's entries would never end, so they may take more.
    Transactional,
    /// A marker, or a batch that another node has accepted. Neither can be refused.
    Mandatory,
}

impl Core {
    /// Returns whether a partition may remember this producer. Forgets other producers if that is necessary.
    pub(crate) fn make_room(&self, partition: &mut Partition, producer: ProducerId, request: RoomRequest) -> bool {
        let pool_max = self.config.producers_max;
        if self.partitions.sizes().producers < pool_max || partition.producers.producer(producer).is_some() {
            return true;
        }

        let now_ms = self.shard.wall_ms();
        self.partitions.forget_expired_producers(now_ms, self.config.producers);
        let pooled = self.partitions.sizes().pooled_producers;
        if pooled < pool_max || partition.producers.len() < OWN_PRODUCER_COUNT {
            return true;
        }
        if self.evict_producer(partition, now_ms) {
            // A pool that has exceeded its limit shrinks again.
            if pooled > pool_max {
                self.evict_producer(partition, now_ms);
            }
            return true;
        }

        if partition.producers.pooled_count() < pool_max / 4 / self.partitions.count() {
            return true;
        }

        let may_exceed = pooled < 2 * pool_max;
        match request {
            RoomRequest::Idempotent => false,
            RoomRequest::Transactional => may_exceed,
            RoomRequest::Mandatory => {
                // The partition that grows pays, and not one that this shard leads.
                if !may_exceed && partition.producers.evictable_from_ms(self.config.producers).is_some() {
                    self.change_producers(partition, ProducerState::evict_oldest);
                    self.metrics.count(|stats| stats.producers_forgotten_early += 1);
                }
                true
            }
        }
    }

    /// Forgets the oldest producers of a partition while the pool has more than twice its size. Call it after the
    /// partition has taken over the producers of another node, which may have more memory.
    pub(crate) fn shed_producers(&self, partition: &mut Partition) {
        while self.partitions.sizes().pooled_producers > 2 * self.config.producers_max
            && partition.producers.pooled_count() > 0
            && partition.producers.evictable_from_ms(self.config.producers).is_some()
        {
            self.change_producers(partition, ProducerState::evict_oldest);
            self.metrics.count(|stats| stats.producers_forgotten_early += 1);
        }
    }

    /// Returns the number of producers in the pool that cannot be forgotten. For a large pool, it is an estimate.
    pub(crate) fn live_producer_count(&self) -> usize {
        let now_ms = self.shard.wall_ms();
        let step = self.partitions.sizes().pooled_producers / SAMPLE_COUNT + 1;
        let order = self.partitions.eviction_order.borrow();
        let in_pool = order.partitions().filter_map(|id| self.partitions.find(id).ok());
        let counts = in_pool.map(|handle| handle.borrow().producers.live_count(step, now_ms, self.config.producers));
        counts.map(|count| count.saturating_sub(OWN_PRODUCER_COUNT)).sum()
    }

    /// Gives a partition its place in the order of eviction. Call it when the number of its producers has changed.
    pub(crate) fn rank_producers(&self, partition: &mut Partition) {
        if partition.producers.pooled_count() > 0 {
            let from_ms = partition.producers.evictable_from_ms(self.config.producers);
            self.partitions.eviction_order.borrow_mut().set(partition.id, from_ms.unwrap_or(i64::MIN));
        }
    }

    /// Forgets the oldest producer of the pool or of `partition`, unless it may retry after `now_ms`. Returns whether
    /// there was one.
    fn evict_producer(&self, partition: &mut Partition, now_ms: i64) -> bool {
        let own_ms = partition.producers.evictable_from_ms(self.config.producers).filter(|ms| *ms <= now_ms);
        match self.oldest_in_pool(own_ms.unwrap_or(now_ms)) {
            Some(other) => self.change_producers(&mut other.borrow_mut(), ProducerState::evict_oldest),
            None if own_ms.is_some() => self.change_producers(partition, ProducerState::evict_oldest),
            None => return false,
        }
        true
    }

    /// Returns the partition with the oldest producer of the pool, unless that may retry after `due_ms`. Leaves out the
    /// partition of the present append, which is borrowed.
    fn oldest_in_pool(&self, due_ms: i64) -> Option<SharedPartition> {
        let mut order = self.partitions.eviction_order.borrow_mut();
        let mut skipped = Vec::new();
        let oldest = loop {
            let Some((listed_ms, id)) = order.first().filter(|(listed_ms, _)| *listed_ms <= due_ms) else { break None };
            order.remove(id);
            let Ok(handle) = self.partitions.find(id) else { continue };
            let Ok(mut partition) = handle.try_borrow_mut() else {
                skipped.push((id, listed_ms));
                continue;
            };
            if partition.producers.pooled_count() == 0 {
                continue;
            }

            let Some(from_ms) = partition.producers.evictable_from_ms(self.config.producers) else {
                skipped.push((id, self.shard.wall_ms() + SEARCH_PAUSE_MS));
                continue;
            };
            order.set(id, from_ms);
            if from_ms <= listed_ms {
                break Some(handle.clone());
            }
        };

        skipped.into_iter().for_each(|(id, from_ms)| order.set(id, from_ms));
        oldest
    }
}
