//! The caches, concurrency limits and recent failures of a shard's reads from the bucket. The code that uses them is in
//! `partitions/tiered/`.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::rc::Rc;

use ouzel_protocol::{ErrorCode, Offset, PartitionId};
use ouzel_remote::{BLOCK_BYTES_MAX, Block, ChunkError, Footer};
use ouzel_runtime::sync::{Event, Semaphore};
use ouzel_runtime::{Instant, Shard};

use crate::limits;
use crate::memory::connection_budget::ConnectionBudget;
use crate::memory::fair_semaphore::{FairPermit, FairSemaphore};
use crate::shard::bucket::cache::{Cache, PartKey};

/// The caches, the permits and the failures of one shard.
pub(crate) struct RemoteReads {
    pub(crate) footers: Cache<Footer>,
    pub(crate) blocks: Cache<Block>,
    /// The loads that fetches have begun, by the offset of the fetch.
    pub(crate) loads: RefCell<BTreeMap<(PartitionId, Offset), Load>>,
    /// Limits `loads`.
    pub(crate) load_places: FairSemaphore,
    /// Limits the loads and lookups that use the bucket concurrently.
    pub(crate) turns: FairSemaphore,
    /// The read-ahead of each consumer that has just finished a block, by the end of that block.
    pub(crate) windows: RefCell<BTreeMap<PartKey, Window>>,
    /// Limits the tasks that read ahead.
    pub(crate) read_aheads: Semaphore,
    /// Limits the requests that may wait for a lookup in the bucket, so that they do not hold up other descriptions.
    pub(crate) lookup_requests: FairSemaphore,
    /// After a failure of the bucket, the time until which lookups fail immediately, and the error they get.
    pub(crate) lookups_paused_until: Cell<Option<(Instant, ErrorCode)>>,
    /// The last chunk of each partition that was missing or damaged.
    pub(crate) unreadable: RefCell<BTreeMap<PartitionId, UnreadableChunk>>,
}

/// A load that runs, or has failed.
pub(crate) struct Load {
    /// The connection whose fetch has begun the load.
    pub(crate) client: Option<SocketAddr>,
    pub(crate) ended: Rc<Event>,
    pub(crate) failure: Option<LoadFailure>,
    pub(crate) _place: FairPermit,
}

/// The result of a failed load, which is kept for the consumer's next fetch.
#[derive(Clone, Copy)]
pub(crate) struct LoadFailure {
    pub(crate) at: Instant,
    pub(crate) cause: ErrorCode,
    /// The fetches that waited for the load and have not received its error yet.
    pub(crate) waiter_count: usize,
}

/// The blocks that were last read ahead for a consumer.
#[derive(Clone, Copy)]
pub(crate) struct Window {
    pub(crate) block_count: usize,
    pub(crate) begun_at: Instant,
}

/// A chunk that a read has found missing or damaged.
pub(crate) struct UnreadableChunk {
    /// The position of that read.
    pub(crate) at: PartKey,
    pub(crate) error: ChunkError,
    pub(crate) tried_at: Instant,
}

impl RemoteReads {
    pub(crate) fn new(shard: &Shard, budget: &ConnectionBudget) -> Self {
        let fair = |share| FairSemaphore::new(share, share / 2);
        let block_bytes = (7 * budget.part_bytes).clamp(3 * BLOCK_BYTES_MAX, limits::REMOTE_CACHE_BYTES_MAX);
        Self {
            footers: Cache::new(shard, block_bytes / 7),
            blocks: Cache::new(shard, block_bytes),
            loads: RefCell::default(),
            load_places: fair(limits::REMOTE_LOAD_COUNT_MAX),
            turns: fair(limits::REMOTE_TURN_COUNT_MAX),
            windows: RefCell::default(),
            read_aheads: Semaphore::new(2 * limits::REMOTE_TURN_COUNT_MAX),
            lookup_requests: fair(limits::DESCRIBING_COUNT_MAX),
            lookups_paused_until: Cell::new(None),
            unreadable: RefCell::default(),
        }
    }

    /// Returns the end of one of a connection's loads, if the connection may begin no further one.
    pub(crate) fn blocking_load(&self, client: SocketAddr) -> Option<Rc<Event>> {
        let loads = self.loads.borrow();
        let mut running = loads.values().filter(|load| load.client == Some(client) && load.failure.is_none());
        running.nth(limits::FETCH_LOAD_COUNT_MAX - 1).map(|load| Rc::clone(&load.ended))
    }

    /// Returns the memory of the caches.
    pub(crate) fn used_bytes(&self) -> usize {
        self.footers.used_bytes() + self.blocks.used_bytes()
    }
}
