//! The reads of a partition's owner: from memory, disk or bucket, and the wait of a long poll. Local connections call
//! these functions, and other shards reach them through the queues. Lives on every shard, for the partitions it owns.
//!
//! Each read checks the leader epoch that its client names. In any other epoch, this shard is not the leader (rule Q3).

use std::future::Future;
use std::net::SocketAddr;
use std::pin::Pin;
use std::rc::Rc;

use bytes::Bytes;
use futures_util::future::select_all;
use ouzel_broker_core::Partition;
use ouzel_protocol::batch::{BATCH_HEADER_BYTES, parse_header};
use ouzel_protocol::{AbortedRange, BatchHeader, ErrorCode, IsolationLevel, Offset, PartitionId};
use ouzel_runtime::{Instant, SharedSlice};
use ouzel_storage::{LogOffsets, StorageError};

use crate::limits;
use crate::partitions::committed::StableRead;
use crate::partitions::replica_reads::{FailedRead, read_instead};
use crate::partitions::tiered::fetch::{self as tiered, TieredRecords};
use crate::requests::batch_walk::Walk;
use crate::requests::error_map;
use crate::requests::paced::pace_at;
use crate::requests::partition_requests::{PartitionRef, ReadOutcome, ReadRequest};
use crate::shard::client_rack::ClientRack;
use crate::shard::large_reads::LargeReadPermit;
use crate::shard::leader_wait::LeaderWait;
use crate::shard::state::ShardState;

/// The properties of a consumer that decide what it reads, and where.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Viewer {
    /// The address of its connection.
    pub(crate) client: SocketAddr,
    pub(crate) rack: ClientRack,
    pub(crate) isolation: IsolationLevel,
}

/// The event for which a parked fetch waits in one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Awaited {
    /// The end of the load of this offset from the bucket.
    Load(Offset),
    /// Visible records beyond this offset.
    Beyond(Offset),
}

impl Awaited {
    /// Returns the event after which a read can have a better outcome.
    pub(crate) fn after(request: &ReadRequest, outcome: &ReadOutcome, viewer: Viewer) -> Self {
        if outcome.is_loading { Self::Load(request.offset) } else { Self::Beyond(outcome.end(viewer.isolation)) }
    }
}

/// Reads partitions in order until `bytes_max` is used up. With `at_least_one`, the first batch of all may be larger,
/// so that a batch above every limit can still be read.
pub(crate) async fn read(
    state: &Rc<ShardState>,
    terms: (LeaderWait, Viewer),
    requests: &[ReadRequest],
    mut bytes_max: usize,
    mut at_least_one: bool,
) -> Vec<ReadOutcome> {
    let mut outcomes = Vec::with_capacity(requests.len());
    let mut used = 0;
    let mut deadline = None;
    let mut prefetched = 0;
    let mut loading_count = 0;
    let large_read_deadline = state.shard.now() + limits::LARGE_READ_WAIT_MAX;

    for request in requests {
        pace_at(outcomes.len()).await;
        let is_postponed = loading_count >= limits::FETCH_LOAD_COUNT_MAX
            && served(state, terms.1.rack, request.at)
                .is_ok_and(|partition| tiered::is_remote(state, partition.partition_id, request.offset));
        let left = if is_postponed { 0 } else { bytes_max.saturating_sub(used).min(request.bytes_max) };
        let outcome = match read_one(state, terms, request, left, at_least_one && used == 0 && !is_postponed).await {
            Ok(outcome) => outcome,
            Err(error) => ReadOutcome::refused(error),
        };
        used += outcome.response_bytes();
        loading_count += usize::from(outcome.is_loading);

        // After a long wait for the memory of one large batch, the fetch does not wait for that of the next one.
        at_least_one &= !outcome.is_from_disk || state.shard.now() < large_read_deadline;
        if outcome.is_from_disk
            && state.shard.now() > *deadline.get_or_insert(state.shard.now() + limits::READ_TIME_MAX)
        {
            bytes_max = 0;
        }

        // The response has no room for this partition's batch. Each further partition would cost a read to learn that.
        if outcome.is_from_disk && outcome.records.is_empty() && left < request.bytes_max.min(used) {
            bytes_max = 0;
        }

        if outcome.is_from_disk && outcomes.len() >= prefetched {
            let later = outcomes.len() + 1;
            prefetched = later + prefetch(state, &requests[later..], bytes_max.saturating_sub(used));
        }
        outcomes.push(outcome);
    }
    outcomes
}

/// Begins the disk reads of the first partitions at once, as far as `bytes_max` is sure to reach. Returns their number.
fn prefetch(state: &ShardState, requests: &[ReadRequest], mut bytes_max: usize) -> usize {
    let mut count = 0;
    for request in requests.iter().take(limits::PREFETCH_COUNT_MAX) {
        let Some(left) = bytes_max.checked_sub(request.bytes_max) else { break };
        if let Ok(partition) = state.readable(request.at) {
            state.store.prefetch(partition.partition_id, request.offset, request.bytes_max);
        }
        (bytes_max, count) = (left, count + 1);
    }
    count
}

/// Appends the records of a partition to `pieces` if they are in memory. The returned outcome has no records. If the
/// disk, the bucket, a majority or another node is needed, the leader epoch is wrong, or transactions must be hidden,
/// returns `None`. The caller then discards `pieces`.
pub(crate) fn try_read(
    state: &ShardState,
    Viewer { rack, isolation, .. }: Viewer,
    request: &ReadRequest,
    at_least_one: bool,
    pieces: &mut Vec<SharedSlice>,
) -> Option<ReadOutcome> {
    let (partition, is_follower) = match state.readable(request.at) {
        Ok(led) if rack.preferred(state, &led).is_some() || state.trailing_replica(&led).is_some() => return None,
        Ok(led) => (led, false),
        Err(_) => (rack.followed(state, request.at)?, true),
    };
    let id = in_epoch(request, partition).ok()?.partition_id;

    let hides = |outcome: &ReadOutcome| {
        isolation == IsolationLevel::ReadCommitted
            && (outcome.last_stable < outcome.high_watermark || state.store.may_have_aborted(id, request.offset))
    };
    let (id, outcome) = match outcome_without_records(state, id, (request, isolation), request.bytes_max, at_least_one)
    {
        Ok((_, outcome)) if request.offset > outcome.high_watermark || hides(&outcome) => return None,
        Ok((Some(id), outcome)) => (id, outcome),
        Ok((None, outcome)) => return Some(outcome),
        Err(error) => return Some(ReadOutcome::refused(error)),
    };

    let first = pieces.len();
    match state.store.read_cached(id, request.offset, request.bytes_max, at_least_one, pieces) {
        Ok(true) if is_follower && has_later_epoch(request, &pieces[first..]) => None,
        Ok(true) if tiered::first_placeholder(state, id, request.offset, &pieces[first..]).is_some() => None,
        Ok(true) => Some(outcome),
        Ok(false) => None,
        Err(_) if tiered::has(state, id, request.offset) => None,
        Err(error) => Some(ReadOutcome { error: error_map::of_storage(&error), ..outcome }),
    }
}

/// Returns the outcome without the records. The partition id is `None` if there is nothing to read.
fn outcome_without_records(
    state: &ShardState,
    id: PartitionId,
    (request, isolation): (&ReadRequest, IsolationLevel),
    bytes_max: usize,
    at_least_one: bool,
) -> Result<(Option<PartitionId>, ReadOutcome), ErrorCode> {
    let LogOffsets { log_start, last_stable, high_watermark } =
        state.client_offsets(id).map_err(|error| error_map::of_storage(&error))?;
    let mut outcome = ReadOutcome { high_watermark, last_stable, log_start, ..ReadOutcome::refused(ErrorCode::None) };

    if !(log_start..outcome.end(isolation)).contains(&request.offset) || (bytes_max == 0 && !at_least_one) {
        let is_out_of_range = request.offset < log_start || request.offset > high_watermark;
        outcome.error = if is_out_of_range { ErrorCode::OffsetOutOfRange } else { ErrorCode::None };
        return Ok((None, outcome));
    }
    Ok((Some(id), outcome))
}

/// Reads one partition as its leader or as a follower. Checks that role and the leader epoch after each wait.
async fn read_one(
    state: &Rc<ShardState>,
    (leader_wait, viewer): (LeaderWait, Viewer),
    request: &ReadRequest,
    bytes_max: usize,
    at_least_one: bool,
) -> Result<ReadOutcome, ErrorCode> {
    let partition = match viewer.rack.followed(state, request.at) {
        Some(followed) => {
            leader_wait.caught_up(state, followed.partition_id, request.offset).await?;
            served(state, viewer.rack, request.at)?
        }
        None => led(state, leader_wait, request).await?,
    };
    let outcome = read_in(state, (in_epoch(request, partition)?, viewer), request, bytes_max, at_least_one).await?;

    // A read from disk finds its batches after a wait. A read also fails if the partition has left meanwhile.
    if outcome.is_from_disk || !outcome.error.is_none() {
        in_epoch(request, served(state, viewer.rack, request.at)?)?;
    }
    if partition.leader != Some(state.node) && has_later_epoch(request, &outcome.records) {
        return Err(ErrorCode::NotLeader);
    }
    Ok(outcome)
}

/// Returns a partition that this shard leads, or serves as a follower.
fn served(state: &ShardState, rack: ClientRack, at: PartitionRef) -> Result<Partition, ErrorCode> {
    state.topics.owned(at).or_else(|error| rack.followed(state, at).ok_or(error))
}

/// Returns the partition, unless the request names another leader epoch.
fn in_epoch(request: &ReadRequest, partition: Partition) -> Result<Partition, ErrorCode> {
    let is_current = request.leader_epoch.is_none_or(|named| named == partition.leader_epoch);
    if is_current { Ok(partition) } else { Err(ErrorCode::NotLeader) }
}

/// Returns whether a batch has a later leader epoch than the request names. A follower may get the batches of a new
/// leader before the news of its election.
fn has_later_epoch(request: &ReadRequest, pieces: &[impl AsRef<[u8]>]) -> bool {
    let Some(named) = request.leader_epoch else { return false };
    let mut walk = Walk::new(pieces);
    while let Some(header) = walk.header() {
        if header.leader_epoch > named {
            return true;
        }
        walk.advance(header.total_bytes());
    }
    false
}

/// Reads this shard's copy of a partition. The caller checks its role after the read.
pub(crate) async fn read_in(
    state: &Rc<ShardState>,
    (partition, Viewer { client, rack, isolation }): (Partition, Viewer),
    request: &ReadRequest,
    bytes_max: usize,
    at_least_one: bool,
) -> Result<ReadOutcome, ErrorCode> {
    let (id, mut outcome) =
        outcome_without_records(state, partition.partition_id, (request, isolation), bytes_max, at_least_one)?;
    if (outcome.log_start..=outcome.high_watermark).contains(&request.offset) {
        outcome.preferred = rack.preferred(state, &partition);
    }
    let Some(id) = id.filter(|_| outcome.preferred.is_none()) else { return Ok(outcome) };

    let stable =
        StableRead::begin(&state.store, id, outcome.last_stable).map_err(|error| error_map::of_storage(&error))?;
    let end = outcome.end(isolation);
    let is_committed = isolation == IsolationLevel::ReadCommitted;

    let mut read = LogRead { id, at: request.at, rack, from: request.offset, bytes_max, at_least_one };
    let mut skipped_count = 0;
    let found = loop {
        let found = read.anywhere(state, client, end, &mut outcome).await?;

        // Some clients do not advance after a response that has batches but no records.
        match end_of_placeholders(found.records()) {
            Some(next) if next < end && skipped_count < limits::SKIPPED_READ_COUNT_MAX => read.from = next,
            _ => break found,
        }
        skipped_count += 1;
    };

    let result = match found {
        Found::Local { mut records, is_borrowed } if is_committed => {
            stable.finish(&state.store, read.from, (&mut records, is_borrowed)).await.map(|aborted| (records, aborted))
        }
        Found::Local { records, .. } => Ok((records, Vec::new())),
        Found::Tiered(TieredRecords { records, aborted }) => {
            outcome.is_from_bucket = !records.is_empty();
            Ok((records, if is_committed { aborted } else { Vec::new() }))
        }
        Found::Failed(error) => Err(error),
        Found::Nothing => return Ok(outcome),
    };
    Ok(with_records(state, (id, request.offset), outcome, result))
}

/// One read of a partition's batches.
#[derive(Clone, Copy)]
struct LogRead {
    id: PartitionId,
    at: PartitionRef,
    rack: ClientRack,
    from: Offset,
    bytes_max: usize,
    at_least_one: bool,
}

/// The result of a [`LogRead`].
enum Found {
    /// Batches of this replica, or borrowed ones of another.
    Local {
        records: Vec<Bytes>,
        is_borrowed: bool,
    },
    Tiered(TieredRecords),
    Failed(StorageError),
    /// The outcome is complete without records.
    Nothing,
}

impl LogRead {
    /// Reads the local log. If that lacks the records or cannot read them, reads the tier up to the offset `end`.
    async fn anywhere(
        self,
        state: &Rc<ShardState>,
        client: SocketAddr,
        end: Offset,
        outcome: &mut ReadOutcome,
    ) -> Result<Found, ErrorCode> {
        let Self { id, from, bytes_max, at_least_one, .. } = self;
        let mut local = self.locally(state, outcome).await?;
        let is_lacking = match &mut local {
            Found::Local { records, .. } => tiered::cut_at_placeholder(state, id, from, records),
            Found::Failed(_) => tiered::has(state, id, from),
            Found::Tiered(_) | Found::Nothing => false,
        };
        if !is_lacking {
            return Ok(local);
        }

        match tiered::read(state, client, id, from..end, bytes_max, at_least_one) {
            Ok(Some(records)) => return Ok(Found::Tiered(records)),
            Ok(None) => outcome.is_loading = true,
            Err(error) => outcome.error = error,
        }
        Ok(Found::Nothing)
    }

    async fn locally(self, state: &ShardState, outcome: &mut ReadOutcome) -> Result<Found, ErrorCode> {
        let Self { id, at, rack, from, bytes_max, at_least_one } = self;
        let store = &state.store;
        // The plan keeps alive the memory and the files that it names. Appends and drops meanwhile do not change it.
        let plan = match store.plan_read(id, from, bytes_max, at_least_one) {
            Ok(plan) => plan,
            Err(error) => return Ok(Found::Failed(error)),
        };

        outcome.is_from_disk |= plan.needs_disk();
        let read = if plan.needs_disk() && at_least_one {
            drop(plan);
            let Some(loan) = LargeReadPermit::take(state, id, from).await else { return Ok(Found::Nothing) };
            store.fetch(id, from, bytes_max, true).await.map(|records| loan.attach(records))
        } else if plan.needs_disk() {
            store.fetch(id, from, bytes_max, false).await
        } else {
            store.read(plan).await
        };

        let error = match read {
            Ok(records) => return Ok(Found::Local { records, is_borrowed: false }),
            Err(error) => error,
        };
        let set = served(state, rack, at)?.set;
        let borrowed = read_instead(state, FailedRead { id, set, from, bytes_max, at_least_one }, error).await;
        Ok(borrowed.map_or_else(Found::Failed, |records| Found::Local { records, is_borrowed: true }))
    }
}

impl Found {
    fn records(&self) -> &[Bytes] {
        match self {
            Self::Local { records, .. } | Self::Tiered(TieredRecords { records, .. }) => records,
            Self::Failed(_) | Self::Nothing => &[],
        }
    }
}

/// Completes an outcome with the result of its read.
fn with_records(
    state: &ShardState,
    (id, offset): (PartitionId, Offset),
    mut outcome: ReadOutcome,
    read: Result<(Vec<Bytes>, Vec<AbortedRange>), StorageError>,
) -> ReadOutcome {
    match read {
        Ok(read) => (outcome.records, outcome.aborted) = read,
        // The records have left the disk during the read. The fetch reads again at once, from the bucket.
        Err(StorageError::OffsetOutOfRange { .. }) if tiered::is_remote(state, id, offset) => outcome.is_loading = true,
        Err(error) => {
            // The store logs damaged records itself, once for each place. A deletion may overtake a read.
            if !matches!(
                error,
                StorageError::DamagedRecords { .. }
                    | StorageError::AwaitsRepair { .. }
                    | StorageError::OffsetOutOfRange { .. }
                    | StorageError::UnknownPartition { .. }
            ) {
                let offset = offset.0;
                tracing::error!(shard = state.index.0, partition = id.0, offset, %error, "failed to read records");
            }

            // The consumer continues at the log start, which has moved since the read began.
            if let StorageError::OffsetOutOfRange { log_start, .. } = error {
                outcome.log_start = outcome.log_start.max(state.client_start(id, log_start));
            }
            outcome.error = error_map::of_storage(&error);
        }
    }
    outcome
}

/// Returns a partition that this shard leads, and whose end it may name to this request.
async fn led(state: &ShardState, leader_wait: LeaderWait, request: &ReadRequest) -> Result<Partition, ErrorCode> {
    let partition = leader_wait.leased(state, request.at).await?;
    leader_wait.until_applied(state, request.at, partition).await?;
    let lacks_offset = |id| state.store.offsets(id).is_ok_and(|own| request.offset > own.high_watermark);
    if !lacks_offset(partition.partition_id) {
        return Ok(partition);
    }

    // A successor may have this offset, and the refusal would make the consumer reset its position (rule G22).
    let partition = leader_wait.current(state, request.at).await?;
    let is_stuck = state.store.refuses_appends() && state.trailing_replica(&partition).is_some();
    if is_stuck && lacks_offset(partition.partition_id) {
        return Err(ErrorCode::NotLeader);
    }
    Ok(partition)
}

/// Returns the offset after the last batch, if all batches are placeholders. A placeholder is a header alone.
fn end_of_placeholders(pieces: &[Bytes]) -> Option<Offset> {
    let mut bytes = pieces.iter().flatten().copied().peekable();
    let mut end = None;
    while bytes.peek().is_some() {
        let header: [u8; BATCH_HEADER_BYTES] = std::array::from_fn(|_| bytes.next().unwrap_or(0));
        end = Some(parse_header(&header).ok().filter(BatchHeader::is_placeholder)?.end_offset());
    }
    end
}

/// Waits until one of the partitions has its awaited records, is dropped or changes its owner, until the
/// deadline, or until the broker stops.
pub(crate) async fn park(
    state: &ShardState,
    Viewer { client, rack, isolation }: Viewer,
    partitions: &[(PartitionRef, Awaited)],
    deadline: Instant,
) {
    type WaitFuture<'a> = Pin<Box<dyn Future<Output = ()> + 'a>>;
    let mut waiting: Vec<WaitFuture<'_>> = Vec::with_capacity(partitions.len() + 3);
    if !state.topics.image().members().is_empty() {
        waiting.push(Box::pin(state.topics.resigned.notified()));
    }
    waiting.push(Box::pin(state.stopping.wait()));
    waiting.push(Box::pin(state.shard.sleep_until(deadline)));

    for (at, awaited) in partitions {
        let Ok(partition) = served(state, rack, *at) else { return };
        let id = partition.partition_id;
        waiting.push(match *awaited {
            Awaited::Load(offset) => Box::pin(tiered::until_loaded(state, client, id, offset)),
            Awaited::Beyond(offset) => Box::pin(state.store.wait_visible(id, offset, isolation)),
        });
    }
    select_all(waiting).await;
}
