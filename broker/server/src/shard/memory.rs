//! The memory of one shard, and how it is divided between its users.
//!
//! Connections, requests, replicas and uploads each stay within limits of their own, but rarely reach them all at the
//! same time. The log's cache gets whatever they leave, so it shrinks and grows with the load. Long-lived state such as
//! groups and topics cannot be evicted like a cache, so when it grows large, the other limits are scaled down instead.

use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;

use ouzel_protocol::ShardIndex;
use ouzel_runtime::{Account, Shard};
use ouzel_storage::{MemoryScale, Store};

use crate::config::setup::ShardSetup;
use crate::memory::connection_budget::ConnectionBudget;
use crate::memory::size_limits::SizeLimits;
use crate::memory::state_memory::StateMemory;
use crate::replication::pool::ReplicaPools;
use crate::shard::connection_memory::{ConnectionMemory, Shortage};
use crate::shard::record_memory::RecordMemory;
use crate::shard::spare_bodies::SpareBodies;
use crate::shard::work_memory::WorkMemory;

/// The memory of one shard.
pub(crate) struct ShardMemory {
    /// The sizes of the parts of `connections` and `records`.
    pub(crate) budget: ConnectionBudget,
    pub(crate) size_limits: SizeLimits,
    /// The memory of request bodies, responses and fetch sessions.
    pub(crate) connections: ConnectionMemory,
    /// The memory of the records in responses.
    pub(crate) records: RecordMemory,
    pub(crate) spare_bodies: SpareBodies,
    /// The memory that requests take while they are handled.
    pub(crate) work: WorkMemory,
    /// The memory of the replicas' entries.
    pub(crate) replica_pools: Rc<ReplicaPools>,
    /// The memory of groups, members and topics, which is counted for the whole node.
    pub(crate) node_state: Arc<StateMemory>,
    store: Store,
    /// The most memory that the log's cache may have.
    cache_bytes_max: usize,
    scale: Cell<MemoryScale>,
    index: ShardIndex,
    shard_count: usize,
}

impl ShardMemory {
    pub(crate) fn new(shard: &Shard, setup: &ShardSetup, store: &Store) -> Self {
        Self {
            budget: setup.budget,
            size_limits: setup.size_limits,
            connections: ConnectionMemory::new(setup.budget, setup.pools.clone()),
            records: RecordMemory::new(shard, setup.budget, &setup.pools),
            spare_bodies: SpareBodies::default(),
            work: WorkMemory::new(shard, setup.work_budget, &setup.work_excess),
            replica_pools: ReplicaPools::new(&setup.store),
            node_state: Arc::clone(&setup.state_memory),
            store: store.clone(),
            cache_bytes_max: setup.store.cache_bytes_max,
            scale: Cell::new(MemoryScale::FULL),
            index: setup.index,
            shard_count: usize::from(setup.shards),
        }
    }

    /// Gives the log's cache the memory that all other users leave. `bucket_bytes` is the memory of uploads
    /// and tiered reads. The node's state and the codecs count against all shards equally.
    pub(crate) fn rebalance(&self, bucket_bytes: usize) {
        let state_bytes = self.node_state.used_bytes() / self.shard_count;
        let scale = MemoryScale::beside_state(state_bytes / self.budget.part_bytes);
        self.connections.follow_state(state_bytes);
        if self.scale.get() != scale {
            self.scale_limits(scale);
        }

        // Beyond a usual amount, the cache makes room for responses even if nothing else needs any. It gives up twice
        // as much, because the allocator holds on to the buffers of their reads for a while.
        let record_bytes = self.records.used_bytes(None);
        let unusual_bytes = 2 * self.records.recent_unusual_bytes();
        let cache_bytes_max = scale.of(self.cache_bytes_max).saturating_sub(unusual_bytes);

        let used = record_bytes + self.work.used_bytes() + self.replica_pools.used_bytes() + bucket_bytes;
        let left = self.connections.left_for_chunks().saturating_sub(used).min(cache_bytes_max);
        self.store.set_memory_budget(left.saturating_sub(state_bytes + self.codec_bytes()));
    }

    /// Returns the bytes that requests, fetch sessions and responses hold now, plus this shard's part of the codecs.
    pub(crate) fn connection_bytes(&self) -> usize {
        self.connections.used_bytes() + self.records.used_bytes(None) + self.work.used_bytes() + self.codec_bytes()
    }

    /// Returns the kinds of memory that requests are waiting for.
    pub(crate) fn shortage(&self) -> Shortage {
        self.shortage_of(None)
    }

    /// Returns the kinds of memory that requests are waiting for while `account` holds some, or any account if it is
    /// `None`. A shortage of work memory counts as one of responses, because unsent responses hold work memory.
    pub(crate) fn shortage_of(&self, account: Option<Account>) -> Shortage {
        let Shortage { requests, responses } = self.connections.shortage(account);
        let records = self.records.is_short(account) || self.store.is_cache_pinned();
        Shortage { requests, responses: responses || records || self.work.is_short(account) }
    }

    fn codec_bytes(&self) -> usize {
        self.store.codecs().memory().used_bytes() / self.shard_count
    }

    fn scale_limits(&self, scale: MemoryScale) {
        self.work.set_scale(scale);
        self.records.set_scale(scale);
        self.replica_pools.scale.set(scale);
        self.store.set_memory_scale(scale);

        let was_tight = self.scale.replace(scale) != MemoryScale::FULL;
        let is_tight = scale != MemoryScale::FULL;
        if self.index != ShardIndex(0) || is_tight == was_tight {
            return;
        }

        ouzel_runtime::set_memory_tight(is_tight);
        let state_bytes = self.node_state.used_bytes();
        if is_tight {
            tracing::info!(
                state_bytes,
                "long-lived state such as groups and topics is reducing the memory for requests and caches: raise \
                 memory.bytes.max"
            );
        } else {
            tracing::info!(state_bytes, "request and cache memory limits are back to normal");
        }
    }
}
