//! Acquires records at their owner: reads the log, then chooses and locks in one step. A failed read locks nothing.
//! Lives on the partition's owner.

use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use ouzel_groups::queue::{AcquireRequest, AcquiredRange, SharePartition};
use ouzel_protocol::mutation::Mutation;
use ouzel_protocol::share::UNFINISHED_COUNT_MAX;
use ouzel_protocol::{ErrorCode, Offset};
use ouzel_runtime::{Instant, pace};

use super::batches::{self, Listing};
use super::share_partitions::LedShare;
use super::waiting::{Wait, isolation_of};
use super::worker::Worker;
use super::{excerpting, keeper};
use crate::limits::READ_TIME_MAX;
use crate::partitions::log::{PartitionLog, ReadLimit, Viewer};
use crate::requests::paced::pace_at;
use crate::requests::partition_requests::{PartitionRef, ReadOutcome, ReadRequest};
use crate::services::coordinators::now;
use crate::shard::client_rack::ClientRack;
use crate::shard::leader_wait::LeaderWait;
use crate::shard::state::ShardState;

/// Time after which a fetch that has records visits no further partition.
const FILLING_TIME_MAX: Duration = Duration::from_millis(100);
/// Smallest read, in bytes.
const READ_BYTES_MIN: usize = 4 * 1024;
/// Reads without a record to deliver after which a fetch turns to its next partition.
const EMPTY_READ_COUNT_MAX: u32 = 8;
/// Memory of one acquired range on its way to the client, in bytes.
const RANGE_BYTES: usize = 64;

/// The records that a fetch still wants.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Demand {
    pub(crate) record_count: u32,
    /// Whether the count is a strict limit. Otherwise it is rounded up to the end of a batch.
    pub(crate) is_exact: bool,
    pub(crate) bytes: usize,
}

/// The records that a fetch has acquired in one partition.
#[derive(Debug, Default)]
pub(crate) struct Delivery {
    pub(crate) ranges: Vec<AcquiredRange>,
    /// Whole batches in pieces. They have all acquired records, and may have others.
    pub(crate) records: Vec<Bytes>,
}

/// One pass of a fetch over its partitions. It goes from owner to owner.
#[derive(Clone, Copy)]
pub(super) struct Pass {
    demand: Demand,
    begun: Instant,
    /// The memory of the deliveries so far.
    pub(super) used_bytes: usize,
    pub(super) is_from_disk: bool,
}

/// The result of a pass in one partition.
pub(super) enum Attempt {
    Delivered(Delivery),
    Empty(Wait),
    Failed(ErrorCode),
}

impl Pass {
    pub(super) fn begin(state: &ShardState, demand: Demand) -> Self {
        Self { demand, begun: state.shard.now(), used_bytes: 0, is_from_disk: false }
    }

    /// Returns whether the response should leave now. Its locks run already, so it does not wait long for more.
    pub(super) fn is_complete(&self, state: &ShardState) -> bool {
        let is_full = self.demand.record_count == 0 || self.used_bytes >= self.demand.bytes;
        self.used_bytes > 0 && (is_full || state.shard.now() > self.begun + FILLING_TIME_MAX)
    }

    /// Visits partitions of this shard until the pass is complete. Returns their results in order.
    pub(super) async fn visit(
        mut self,
        state: Rc<ShardState>,
        worker: Worker,
        partitions: Vec<PartitionRef>,
    ) -> (Self, Vec<Attempt>) {
        let mut attempts = Vec::with_capacity(partitions.len());
        for at in partitions {
            pace_at(attempts.len()).await;
            if self.is_complete(&state) {
                break;
            }
            attempts.push(self.attempt(&state, &worker, at).await.unwrap_or_else(Attempt::Failed));
        }
        (self, attempts)
    }

    async fn attempt(
        &mut self,
        state: &Rc<ShardState>,
        worker: &Worker,
        at: PartitionRef,
    ) -> Result<Attempt, ErrorCode> {
        let Some((share, check)) = keeper::attach(state, worker, at)? else { return Ok(Attempt::Empty(Wait::Pause)) };
        if !share.is_confirmed(check) {
            return Ok(Attempt::Empty(Wait::Records));
        }

        let _reading = share.reading.acquire(1).await;
        let attempt = self.read_and_lock(state, worker, &share).await;
        if share.expects_fetch_until.take().is_some() {
            share.changed.notify_all();
        }
        attempt
    }

    /// Reads until it has locked records. Each further read is twice as large, because it passes records that are
    /// aborted or wait for their keys.
    async fn read_and_lock(
        &mut self,
        state: &Rc<ShardState>,
        worker: &Worker,
        share: &LedShare,
    ) -> Result<Attempt, ErrorCode> {
        let viewer =
            Viewer { client: worker.client, rack: ClientRack::default(), isolation: isolation_of(state, share) };
        let wanted_count = (self.demand.record_count as usize).min(UNFINISHED_COUNT_MAX as usize);
        let expected_bytes = (wanted_count * share.record_bytes.get() / 2 * 3).max(READ_BYTES_MIN);

        for round in 0..EMPTY_READ_COUNT_MAX {
            let end = keeper::follow_log(state, share)?.end(viewer.isolation);
            let Some(from) = share.view(SharePartition::next_read).flatten().filter(|from| *from < end) else { break };
            if state.shard.now() > self.begun + READ_TIME_MAX && (round > 0 || self.is_from_disk) {
                break;
            }

            // On the heap, because the partitions without records need none of this memory.
            let read = Box::pin(self.read(state, (share, viewer), from, expected_bytes << round)).await?;
            match read.error {
                // Retention has overtaken the read.
                ErrorCode::OffsetOutOfRange => {}
                ErrorCode::None if read.is_loading => return Ok(Attempt::Empty(Wait::Load(from))),
                // A larger read may have room for the first batch.
                ErrorCode::None if read.records.is_empty() && self.used_bytes > 0 && !read.is_from_disk => {}
                ErrorCode::None if read.records.is_empty() => return Ok(Attempt::Empty(Wait::Pause)),
                ErrorCode::None => {
                    if let Some(delivery) = self.lock(state, (worker, share), from, read).await? {
                        return Ok(Attempt::Delivered(delivery));
                    }
                }
                error => return Err(error),
            }
            pace().await;
        }
        Ok(Attempt::Empty(Wait::Records))
    }

    /// Reads about `bytes`, or the first batch if that is larger. Only the first batch of a pass may exceed its demand.
    async fn read(
        &mut self,
        state: &Rc<ShardState>,
        (share, viewer): (&LedShare, Viewer),
        from: Offset,
        bytes: usize,
    ) -> Result<ReadOutcome, ErrorCode> {
        let room_bytes = self.demand.bytes.saturating_sub(self.used_bytes);
        let bytes_max = bytes.min(room_bytes);
        let request = ReadRequest { at: share.at, offset: from, bytes_max, leader_epoch: None };
        let limit = ReadLimit { bytes_max, at_least_one: self.used_bytes == 0 };
        let read_log = PartitionLog::new(state, share.partition.partition_id).read(state, viewer, &request, limit);
        let read = match self.expected_count(share).filter(|count| excerpting::suits(*count, room_bytes)) {
            Some(count) => excerpting::read(state, (share, viewer.isolation), (from, count), read_log).await?,
            None => read_log.await?,
        };
        self.is_from_disk |= read.is_from_disk;
        Ok(read)
    }

    /// Returns the likely size of the next delivery, unless it has whole batches. Keys may hold most records back.
    fn expected_count(&self, share: &LedShare) -> Option<u32> {
        let by_keys = share.view(SharePartition::needs_keys)?.then(|| share.delivered_count.get());
        by_keys.into_iter().chain(self.demand.is_exact.then_some(self.demand.record_count)).min()
    }

    /// Offers the batches of a read to the share partition. Returns the records that the worker has won.
    async fn lock(
        &mut self,
        state: &ShardState,
        (worker, share): (&Worker, &LedShare),
        from: Offset,
        mut read: ReadOutcome,
    ) -> Result<Option<Delivery>, ErrorCode> {
        let Demand { record_count, is_exact, .. } = self.demand;
        keeper::configure(state, share);
        let Some(listing) = share.view(|machine| Listing::new(machine, from, record_count)) else { return Ok(None) };
        let batches = listing.describe(state, &read.records, std::mem::take(&mut read.aborted)).await;

        // No wait lies between the check of the lease and the locks (rules S5 and Q3).
        if !Mutation::AcquireWithoutLease.is_active()
            && !share.is_in_epoch(LeaderWait::since(self.begun).leased(state, share.at).await?)
        {
            return Err(ErrorCode::NotLeader);
        }
        let request = AcquireRequest { owner: worker.owner, record_count_max: record_count, is_exact };
        let ranges = share.update(|machine| machine.acquire(request, from, &batches, now(state))).unwrap_or_default();
        let Some(last) = ranges.last() else { return Ok(None) };

        // The pieces keep the memory of the whole read.
        self.used_bytes += read.bytes() + ranges.len() * RANGE_BYTES;
        let acquired_count = batches::count_within(&ranges, from..last.offsets.end);
        self.demand.record_count = record_count.saturating_sub(acquired_count as u32);
        batches::cut_at(&mut read.records, last.offsets.end);
        share.delivered_count.set(acquired_count as u32);
        share.record_bytes.set(read.bytes().div_ceil(acquired_count as usize));
        Ok(Some(Delivery { ranges, records: read.records }))
    }
}
