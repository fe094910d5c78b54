//! Acquires records for a fetch, on the shard that owns their partition. It reads the log first, and then chooses and
//! locks records in one step, so a read that fails leaves nothing locked.

use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use ouzel_groups::queue::{AcquireRequest, Acquired, AcquiredRange, Company, SharePartition};
use ouzel_protocol::mutation::Mutation;
use ouzel_protocol::peer::Caller;
use ouzel_protocol::share::LOCK_COUNT_MAX;
use ouzel_protocol::{ErrorCode, Offset};
use ouzel_runtime::{Instant, pace};

use super::batches::{self, Listing};
use super::keeper::{self, Attachment};
use super::share_partitions::LedShare;
use super::waiting::{Wait, isolation_level};
use super::worker::Worker;
use super::{Queues, excerpting};
use crate::limits::READ_TIME_MAX;
use crate::partitions::log::{PartitionLog, Viewer};
use crate::peers::call::{Queue, ShardCall};
use crate::requests::paced::pace_at;
use crate::requests::partition_requests::{PartitionRef, ReadOutcome, ReadRequest};
use crate::requests::read_limit::{FirstBatch, ReadLimit};
use crate::services::coordinators::now;
use crate::shard::client_rack::ClientRack;
use crate::shard::leader_wait::LeaderWait;
use crate::shard::state::ShardState;

/// The time after which a fetch that already has records stops visiting more partitions.
const FILLING_TIME_MAX: Duration = Duration::from_millis(100);
const READ_BYTES_MIN: usize = 4 * 1024;
/// The number of reads without a deliverable record after which a fetch moves on to its next partition.
const EMPTY_READ_COUNT_MAX: u32 = 8;
/// The memory that one acquired range uses on its way to the client.
const RANGE_BYTES: usize = 64;

/// The records that a fetch still wants.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Demand {
    /// A strict limit. Kafka rounds it up to the end of a batch, which lets one worker take the jobs of idle ones.
    pub(crate) record_count: u32,
    pub(crate) bytes: usize,
}

/// The records that a fetch has acquired in one partition.
#[derive(Debug, Default)]
pub(crate) struct Delivery {
    pub(crate) ranges: Vec<AcquiredRange>,
    /// Whole batches, split into pieces. They contain all acquired records, and possibly others.
    pub(crate) records: Vec<Bytes>,
}

/// The progress of one pass of a fetch over its partitions, which is handed from owner to owner.
#[derive(Clone, Copy)]
pub(super) struct Pass {
    demand: Demand,
    first_batch: FirstBatch,
    begun: Instant,
    company: Company,
    /// A partition whose next record needs the worker to be alone. It ends the pass (rule S15).
    pub(super) suspect: Option<PartitionRef>,
    /// Whether an owner has turned the worker away, because another of its sessions has claimed it.
    pub(super) is_held_back: bool,
    /// The memory of the deliveries so far.
    pub(super) used_bytes: usize,
    pub(super) is_from_disk: bool,
    /// The size of a first batch for which the fetch has reserved too little memory. It ends the pass.
    pub(super) oversized_bytes: Option<usize>,
}

/// The result of a pass in one partition.
pub(super) enum Attempt {
    Delivered(Delivery),
    Empty(Wait),
    Failed(ErrorCode),
}

/// Asks an owner to continue a pass in its partitions.
pub(super) struct AcquireRecords {
    pub(super) worker: Worker,
    pub(super) pass: Pass,
    pub(super) partitions: Vec<PartitionRef>,
}

impl ShardCall for AcquireRecords {
    type Output = (Pass, Vec<Attempt>);
    const QUEUE: Queue = Queue::Requests;
}

impl Pass {
    pub(super) fn begin(state: &ShardState, demand: Demand, first_batch: FirstBatch, company: Company) -> Self {
        Self {
            demand,
            first_batch,
            begun: state.shard.now(),
            company,
            suspect: None,
            is_held_back: false,
            used_bytes: 0,
            is_from_disk: false,
            oversized_bytes: None,
        }
    }

    /// Returns whether the response should be sent now. Once a pass has records, their locks are already counting down,
    /// so it does not spend long looking for more.
    pub(super) fn is_complete(&self, state: &ShardState) -> bool {
        let is_full = self.demand.record_count == 0 || self.used_bytes >= self.demand.bytes;
        self.suspect.is_some()
            || self.oversized_bytes.is_some()
            || (self.used_bytes > 0 && (is_full || state.shard.now() > self.begun + FILLING_TIME_MAX))
    }
}

impl Queues {
    /// Visits partitions of this shard until the pass is complete. Returns their results in order.
    pub(super) async fn acquire_here(self: Rc<Self>, call: AcquireRecords, _: Caller) -> (Pass, Vec<Attempt>) {
        let AcquireRecords { worker, mut pass, partitions } = call;
        if self.holds.refuse(&worker.group, worker.owner, self.state.shard.now()) {
            pass.is_held_back = true;
            return (pass, partitions.iter().map(|_| Attempt::Empty(Wait::Pause)).collect());
        }

        let mut attempts = Vec::with_capacity(partitions.len());
        for at in partitions {
            pace_at(attempts.len()).await;
            if pass.is_complete(&self.state) {
                break;
            }
            attempts.push(self.attempt(&mut pass, &worker, at).await.unwrap_or_else(Attempt::Failed));
        }
        (pass, attempts)
    }

    async fn attempt(
        self: &Rc<Self>,
        pass: &mut Pass,
        worker: &Worker,
        at: PartitionRef,
    ) -> Result<Attempt, ErrorCode> {
        let Some(Attachment { share, ticket_check }) = self.attach(worker, at)? else {
            return Ok(Attempt::Empty(Wait::Pause));
        };
        if !share.is_confirmed(ticket_check) {
            return Ok(Attempt::Empty(Wait::Records));
        }

        let _reading = share.reading.acquire(1).await;
        let attempt = Acquisition { queues: self, worker, share: &share, pass }.read_and_lock().await;
        if share.expects_fetch_until.take().is_some() {
            share.changed.notify_all();
        }
        attempt
    }
}

/// One worker's turn to read a share partition.
struct Acquisition<'a> {
    queues: &'a Queues,
    worker: &'a Worker,
    share: &'a LedShare,
    pass: &'a mut Pass,
}

impl Acquisition<'_> {
    /// Reads until it has locked some records. Each read is twice as large as the previous one, to get past records
    /// that are aborted or blocked by their keys.
    async fn read_and_lock(&mut self) -> Result<Attempt, ErrorCode> {
        let state = &self.queues.state;
        let share = self.share;
        let isolation = isolation_level(state, share);
        let viewer = Viewer { client: self.worker.client, rack: ClientRack::default(), isolation };
        let wanted_count = (self.pass.demand.record_count as usize).min(LOCK_COUNT_MAX as usize);
        let expected_bytes = (wanted_count * share.record_bytes.get() / 2 * 3).max(READ_BYTES_MIN);

        for round in 0..EMPTY_READ_COUNT_MAX {
            let end = keeper::follow_log(state, share)?.end(isolation);
            let company = self.pass.company;
            let from = share.view(|machine| machine.next_read(company, end)).flatten();
            let Some(from) = from.filter(|from| *from < end) else { break };
            if company == Company::Unknown && share.view(|machine| machine.needs_isolation(from)) == Some(true) {
                self.pass.suspect = Some(share.at);
                return Ok(Attempt::Empty(Wait::Pause));
            }
            if state.shard.now() > self.pass.begun + READ_TIME_MAX && (round > 0 || self.pass.is_from_disk) {
                break;
            }

            // The future is boxed, so that visits to partitions without records do not need its memory.
            let read = Box::pin(self.read(viewer, from, expected_bytes << round)).await?;
            match read.error {
                // Retention has overtaken the read.
                ErrorCode::OffsetOutOfRange => {}
                ErrorCode::None if read.is_loading => return Ok(Attempt::Empty(Wait::Load(from))),
                // A larger read may have room for the first batch.
                ErrorCode::None if read.records.is_empty() && self.pass.used_bytes > 0 && !read.is_from_disk => {}
                ErrorCode::None if read.records.is_empty() => return Ok(Attempt::Empty(Wait::Pause)),
                ErrorCode::None => {
                    if let Some(delivery) = self.lock(from, read).await? {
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
    async fn read(&mut self, viewer: Viewer, from: Offset, bytes: usize) -> Result<ReadOutcome, ErrorCode> {
        let state = &self.queues.state;
        let share = self.share;
        let room_bytes = self.pass.demand.bytes.saturating_sub(self.pass.used_bytes);
        let bytes_max = bytes.min(room_bytes);
        let request = ReadRequest { at: share.at, offset: from, bytes_max, leader_epoch: None };
        let first_batch = if self.pass.used_bytes == 0 { self.pass.first_batch } else { FirstBatch::WithinLimit };
        let limit = ReadLimit { bytes_max, first_batch };

        let read_log = PartitionLog::new(state, share.partition.partition_id).read(state, viewer, &request, limit);
        let count = self.expected_count();
        let read = if excerpting::suits(count, room_bytes) {
            self.queues.read_excerpt(share, viewer.isolation, from, count, read_log).await?
        } else {
            read_log.await?
        };
        self.pass.is_from_disk |= read.is_from_disk;
        self.pass.oversized_bytes = read.oversized_bytes;
        Ok(read)
    }

    /// Estimates the number of records in the next delivery, which is below the demand if keys hold most records back.
    fn expected_count(&self) -> u32 {
        let is_ordered = self.share.view(SharePartition::needs_keys) == Some(true);
        self.pass.demand.record_count.min(if is_ordered { self.share.delivered_count.get() } else { u32::MAX })
    }

    /// Offers the batches of a read to the share partition, and returns the records that it has locked for the worker.
    async fn lock(&mut self, from: Offset, mut read: ReadOutcome) -> Result<Option<Delivery>, ErrorCode> {
        let state = &*self.queues.state;
        let share = self.share;
        let record_count = self.pass.demand.record_count;
        keeper::configure(state, share);
        let Some(listing) = share.view(|machine| Listing::new(machine, from, record_count)) else { return Ok(None) };
        let batches = listing.describe(state, &read.records, std::mem::take(&mut read.aborted)).await;

        // There must be no await between checking the lease and taking the locks (rules S5 and Q3).
        if !Mutation::AcquireWithoutLease.is_active()
            && !share.is_in_epoch(LeaderWait::since(self.pass.begun).leased(state, share.at).await?)
        {
            return Err(ErrorCode::NotLeader);
        }
        if share.is_leaving() {
            return Err(ErrorCode::NotLeader);
        }
        // Another session may have claimed the worker during the read.
        let owner = self.worker.owner;
        if self.queues.holds.claimant(self.worker).is_some_and(|claimant| claimant != owner) {
            return Ok(None);
        }

        let request = AcquireRequest { owner, record_count_max: record_count, company: self.pass.company };
        let acquired = share.update(|machine| machine.acquire(request, from, &batches, now(state)));
        let Acquired { ranges, are_suspects } = acquired.unwrap_or_default();
        let Some(last) = ranges.last() else { return Ok(None) };

        // The pieces keep the whole read in memory, even after they are cut.
        self.pass.used_bytes += read.bytes() + ranges.len() * RANGE_BYTES;
        let acquired_count = batches::count_within(&ranges, from..last.offsets.end);
        self.pass.demand.record_count = if are_suspects { 0 } else { record_count - acquired_count as u32 };
        self.pass.company = Company::Others;
        batches::cut_at(&mut read.records, last.offsets.end);
        share.delivered_count.set(acquired_count as u32);
        share.record_bytes.set(read.bytes().div_ceil(acquired_count as usize));
        Ok(Some(Delivery { ranges, records: read.records }))
    }
}
