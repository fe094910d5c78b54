//! The memory for the idempotent producers of a shard (rule J18). Lives on the owner shard.
//!
//! Each partition has [`OWN_PRODUCER_COUNT`] entries of its own, and takes further ones from the *pool* of its shard.
//! If the pool is full, the oldest producer that cannot retry any more is forgotten, in whichever partition it is.
//! Without such a producer, the new one is refused. A reserve of a further quarter is divided equally. It protects the
//! partitions that have not filled the pool. The clients that have not filled it may exceed it too, up to twice its
//! size, and so may those that have not filled a partition (`docs/design/memory.md`).

use ouzel_protocol::ProducerId;
use ouzel_protocol::holders::{Capacity, Holder, Holdings};

use super::Core;
use crate::config::OWN_PRODUCER_COUNT;
use crate::state::partition::{Partition, SharedPartition};
use crate::state::producers::ProducerState;

/// Time after which the search looks again at a partition that could forget no producer, in milliseconds.
const SEARCH_PAUSE_MS: i64 = 1_000;
/// Producers that a count of the live ones looks at, about.
const SAMPLE_COUNT: usize = 4_096;
/// Producers that one batch makes a table forget, at most. A table that has exceeded its limit shrinks by them.
const EVICTION_COUNT_MAX: usize = 16;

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
    pub(crate) fn make_room(
        &self,
        partition: &mut Partition,
        producer: ProducerId,
        holder: Option<&Holder>,
        request: RoomRequest,
    ) -> bool {
        let is_shard_full = self.partitions.sizes().producers >= self.config.producers_max;
        let is_partition_full = partition.producers.len() >= self.config.producers.partition_limit();
        if !(is_shard_full || is_partition_full) || partition.producers.producer(producer).is_some() {
            return true;
        }

        let fits = self.make_room_in_partition(partition, holder) || matches!(request, RoomRequest::Mandatory);
        fits && (!is_shard_full || self.make_room_in_pool(partition, holder, request))
    }

    /// Keeps the reserve of a partition for smaller holders. [`ProducerState::admit`] checks the limit behind it.
    fn make_room_in_partition(&self, partition: &mut Partition, holder: Option<&Holder>) -> bool {
        let limits = self.config.producers;
        let limit = limits.partition_limit();
        let capacity = Capacity { limit: limit as u64, reserve: (limits.partition_producers_max - limit) as u64 };
        for _ in 0..EVICTION_COUNT_MAX {
            if partition.producers.len() < limit || capacity.reserve == 0 {
                break;
            }
            if partition.producers.evictable_from_ms(limits).is_none_or(|from_ms| from_ms > self.shard.wall_ms()) {
                return self.admits_holder(holder, capacity, partition.producers.len());
            }
            self.change_producers(partition, ProducerState::evict_oldest);
        }
        true
    }

    fn make_room_in_pool(&self, partition: &mut Partition, holder: Option<&Holder>, request: RoomRequest) -> bool {
        let now_ms = self.shard.wall_ms();
        self.partitions.forget_expired_producers(now_ms, self.config.producers);
        for evicted_count in 0..EVICTION_COUNT_MAX {
            let pooled = self.partitions.sizes().pooled_producers;
            if pooled < self.config.producers_max || partition.producers.len() < OWN_PRODUCER_COUNT {
                break;
            }
            if !self.evict_producer(partition, now_ms) {
                // The entry of a forgotten producer may be in the reserve. Only a batch that must be taken inherits it.
                let inherits = evicted_count > 0 && matches!(request, RoomRequest::Mandatory);
                return inherits || self.exceed_pool(partition, holder, request);
            }
        }
        true
    }

    /// Returns whether a producer may exceed a pool whose producers may all retry.
    fn exceed_pool(&self, partition: &mut Partition, holder: Option<&Holder>, request: RoomRequest) -> bool {
        let pool_max = self.config.producers_max;
        let pooled = self.partitions.sizes().pooled_producers;
        // Each new partition brings a part of the quarter, and a client may create many.
        let held = holder.map_or(0, |holder| self.producer_holders.borrow().count_of(holder));
        let has_quarter = held >= (pool_max + pool_max / 4) as u64;
        if !has_quarter && partition.producers.pooled_count() < pool_max / 4 / self.partitions.count() {
            return true;
        }

        let capacity = Capacity { limit: pool_max as u64, reserve: pool_max as u64 };
        match request {
            RoomRequest::Transactional if pooled < 2 * pool_max - pool_max / 8 => true,
            RoomRequest::Idempotent | RoomRequest::Transactional => self.admits_holder(holder, capacity, pooled),
            RoomRequest::Mandatory => {
                // The partition that grows pays, and not one that this shard leads.
                if pooled >= 2 * pool_max && partition.producers.evictable_from_ms(self.config.producers).is_some() {
                    self.change_producers(partition, ProducerState::evict_oldest);
                    self.metrics.count(|stats| stats.producers_forgotten_early += 1);
                }
                true
            }
        }
    }

    /// Returns whether a holder may take an entry from the reserve of a table with `used` producers.
    fn admits_holder(&self, holder: Option<&Holder>, capacity: Capacity, used: usize) -> bool {
        let pooled = self.partitions.sizes().pooled_producers;
        holder.is_some_and(|holder| self.producer_holders.borrow().admits(holder, capacity, used, pooled))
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

    /// Returns the producers in the pool that cannot be forgotten, by holder. For a large pool, it is an estimate.
    pub(crate) fn live_producers(&self) -> Holdings {
        let now_ms = self.shard.wall_ms();
        let step = self.partitions.sizes().pooled_producers / SAMPLE_COUNT + 1;
        let order = self.partitions.eviction_order.borrow();
        let mut holdings = Holdings::default();
        let mut count = 0;
        for handle in order.partitions().filter_map(|id| self.partitions.find(id).ok()) {
            let producers = &handle.borrow().producers;
            count +=
                producers.live_count(step, now_ms, self.config.producers).saturating_sub(OWN_PRODUCER_COUNT) as u64;
            producers.add_live_holdings(&mut holdings, step, now_ms, self.config.producers);
        }

        holdings.add(&Holder::UNKNOWN, count.saturating_sub(holdings.total()));
        holdings.cut_to(count)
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
