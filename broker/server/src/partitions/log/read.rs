//! The reads of consumers. A read tries the local log first, then another replica if the local records are damaged, and
//! then the bucket. It never waits for the bucket: it starts a load and says so in its outcome, so that the caller can
//! serve other partitions and wait without holding memory for records (rule B12).

use std::net::SocketAddr;
use std::rc::Rc;

use bytes::Bytes;
use ouzel_broker_core::Partition;
use ouzel_protocol::{ErrorCode, IsolationLevel, Offset};
use ouzel_runtime::SharedSlice;
use ouzel_storage::config::INDEX_INTERVAL_BYTES;
use ouzel_storage::{LogOffsets, StorageError};

use super::PartitionLog;
use crate::limits;
use crate::partitions::committed::StableRead;
use crate::partitions::replica_reads::{FailedRead, read_instead};
use crate::partitions::tiered::fetch::{self as tiered, TieredRecords};
use crate::requests::batch_walk::Walk;
use crate::requests::error_map;
use crate::requests::partition_requests::{PartitionRef, ReadOutcome, ReadRequest};
use crate::requests::read_limit::{FirstBatch, ReadLimit};
use crate::shard::client_rack::ClientRack;
use crate::shard::large_reads::LargeReadPermit;
use crate::shard::state::ShardState;

/// The properties of a consumer that decide what it reads, and where.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Viewer {
    /// The address of its connection.
    pub(crate) client: SocketAddr,
    pub(crate) rack: ClientRack,
    pub(crate) isolation: IsolationLevel,
}

impl Viewer {
    /// Returns a partition that this shard leads, or serves to this consumer as a follower.
    pub(crate) fn served(self, state: &ShardState, at: PartitionRef) -> Result<Partition, ErrorCode> {
        state.topics.owned(at).or_else(|error| self.rack.followed(state, at).ok_or(error))
    }
}

impl PartitionLog<'_> {
    /// Reads batches from the offset of `request` on. If they have to be loaded first, the outcome has `is_loading`
    /// set, and the caller reads again after [`Self::until_loaded`]. A load is a task of its own, which is why this
    /// needs the `Rc` of the shard's state.
    pub(crate) async fn read(
        self,
        state: &Rc<ShardState>,
        viewer: Viewer,
        request: &ReadRequest,
        limit: ReadLimit,
    ) -> Result<ReadOutcome, ErrorCode> {
        let mut outcome = self.outcome_without_records(request.offset)?;
        let end = outcome.end(viewer.isolation);
        if !(outcome.log_start..end).contains(&request.offset) || !limit.admits_records() {
            return Ok(outcome);
        }

        let stable = StableRead::begin(&state.store, self.id, outcome.last_stable)
            .map_err(|error| error_map::of_storage(&error))?;
        let is_committed = viewer.isolation == IsolationLevel::ReadCommitted;

        let mut read = LogRead { log: self, at: request.at, viewer: &viewer, from: request.offset, limit };
        let mut skipped_count = 0;
        let found = loop {
            let found = read.anywhere(state, end, &mut outcome).await?;

            // Some clients do not advance after a response that has batches but no records.
            match end_of_placeholders(found.records()) {
                Some(next) if next < end && skipped_count < limits::SKIPPED_READ_COUNT_MAX => read.from = next,
                _ => break found,
            }
            skipped_count += 1;
        };

        let found_bytes = found.records().iter().map(Bytes::len).sum();
        if limit.is_exceeded_by(found_bytes) {
            outcome.oversized_bytes = Some(found_bytes);
            return Ok(outcome);
        }

        match found {
            Found::Local { mut records, is_borrowed } if is_committed => {
                match stable.finish(&state.store, read.from, (&mut records, is_borrowed)).await {
                    Ok(aborted) => (outcome.records, outcome.aborted) = (records, aborted),
                    Err(error) => self.record_failure(request.offset, &error, &mut outcome),
                }
            }
            Found::Local { records, .. } => outcome.records = records,
            Found::Tiered(TieredRecords { records, aborted }) => {
                outcome.records = records;
                outcome.is_from_bucket = true;
                if is_committed {
                    outcome.aborted = aborted;
                }
            }
            Found::Failed(error) => self.record_failure(request.offset, &error, &mut outcome),
            Found::Nothing => {}
        }
        Ok(outcome)
    }

    /// Appends the requested records to `pieces` if they are in memory, and returns an outcome without records. Returns
    /// `None` if only [`Self::read`] can answer, because it needs the disk or the bucket or has to hide transactions.
    /// The caller then discards `pieces`.
    pub(crate) fn read_cached(
        self,
        isolation: IsolationLevel,
        request: &ReadRequest,
        at_least_one: bool,
        pieces: &mut Vec<SharedSlice>,
    ) -> Option<ReadOutcome> {
        let Self { state, id } = self;
        let from = request.offset;
        let outcome = match self.outcome_without_records(from) {
            Ok(outcome) => outcome,
            Err(error) => return Some(ReadOutcome::refused(error)),
        };
        if from > outcome.high_watermark {
            return None;
        }
        if isolation == IsolationLevel::ReadCommitted
            && (outcome.last_stable < outcome.high_watermark || state.store.may_have_aborted(id, from))
        {
            return None;
        }

        if !(outcome.log_start..outcome.end(isolation)).contains(&from) || (request.bytes_max == 0 && !at_least_one) {
            return Some(outcome);
        }

        let first = pieces.len();
        match state.store.read_cached(id, from, request.bytes_max, at_least_one, pieces) {
            Ok(true) if tiered::first_placeholder(state, id, from, &pieces[first..]).is_some() => None,
            Ok(true) => Some(outcome),
            Ok(false) => None,
            Err(_) if tiered::has(state, id, from) => None,
            Err(error) => Some(ReadOutcome { error: error_map::of_storage(&error), ..outcome }),
        }
    }

    /// Returns whether a read at this offset may have to start a load.
    pub(crate) fn may_need_load(self, offset: Offset) -> bool {
        tiered::is_remote(self.state, self.id, offset)
    }

    /// Returns whether a read at this offset could only return records after a load.
    pub(crate) fn needs_load(self, offset: Offset) -> bool {
        self.may_need_load(offset) && !tiered::is_loaded(self.state, self.id, offset)
    }

    /// Waits until a read that returned `is_loading` for this client and offset is worth repeating. Cancel-safe.
    pub(crate) async fn until_loaded(self, client: SocketAddr, offset: Offset) {
        tiered::until_loaded(self.state, client, self.id, offset).await;
    }

    /// Returns an outcome with the partition's offsets, and with an error if `from` is outside them.
    fn outcome_without_records(self, from: Offset) -> Result<ReadOutcome, ErrorCode> {
        let LogOffsets { log_start, last_stable, high_watermark } =
            self.offsets().map_err(|error| error_map::of_storage(&error))?;
        let is_in_range = (log_start..=high_watermark).contains(&from);
        let error = if is_in_range { ErrorCode::None } else { ErrorCode::OffsetOutOfRange };
        Ok(ReadOutcome { high_watermark, last_stable, log_start, ..ReadOutcome::refused(error) })
    }

    /// Completes the outcome of a read at `offset` that has failed.
    fn record_failure(self, offset: Offset, error: &StorageError, outcome: &mut ReadOutcome) {
        match error {
            // The records left the disk during the read. The fetch immediately reads again, this time from the bucket.
            StorageError::OffsetOutOfRange { .. } if self.may_need_load(offset) => {
                outcome.is_loading = true;
                return;
            }
            // A deletion has overtaken the read, so the consumer continues at the new log start.
            StorageError::OffsetOutOfRange { log_start, .. } => {
                outcome.log_start = outcome.log_start.max(self.visible_start(*log_start));
            }
            // The store logs damaged records itself, once for each place.
            StorageError::DamagedRecords { .. }
            | StorageError::AwaitsRepair { .. }
            | StorageError::UnknownPartition { .. } => {}
            _ => {
                let shard = self.state.index.0;
                tracing::error!(shard, partition = self.id.0, offset = offset.0, %error, "failed to read records");
            }
        }
        outcome.error = error_map::of_storage(error);
    }
}

/// One attempt to read batches from an offset on.
struct LogRead<'a> {
    log: PartitionLog<'a>,
    at: PartitionRef,
    viewer: &'a Viewer,
    from: Offset,
    limit: ReadLimit,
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

impl LogRead<'_> {
    /// Reads the local log. If the records are missing or unreadable there, reads the tier up to the offset `end`.
    async fn anywhere(
        &self,
        state: &Rc<ShardState>,
        end: Offset,
        outcome: &mut ReadOutcome,
    ) -> Result<Found, ErrorCode> {
        let mut local = self.locally(outcome).await?;

        let id = self.log.id;
        let needs_tier = match &mut local {
            Found::Local { records, .. } => tiered::cut_at_placeholder(state, id, self.from, records),
            Found::Failed(_) => tiered::has(state, id, self.from),
            Found::Tiered(_) | Found::Nothing => false,
        };
        if !needs_tier {
            return Ok(local);
        }

        match tiered::read(state, self.viewer.client, id, self.from..end, self.limit) {
            Ok(Some(records)) => return Ok(Found::Tiered(records)),
            Ok(None) => {
                outcome.is_loading = true;
                // The connection's other partitions have taken all of its loads, so this one is owed the next turn.
                outcome.is_cut_short = !tiered::has_load(state, id, self.from);
            }
            Err(error) => outcome.error = error,
        }
        Ok(Found::Nothing)
    }

    async fn locally(&self, outcome: &mut ReadOutcome) -> Result<Found, ErrorCode> {
        let PartitionLog { state, id } = self.log;
        let bytes_max = self.limit.bytes_max;
        let at_least_one = self.limit.at_least_one();
        let from = self.from;
        let store = &state.store;
        // The plan keeps alive the memory and the files that it names. Appends and drops meanwhile do not change it.
        let plan = match store.plan_read(id, from, bytes_max, at_least_one) {
            Ok(plan) => plan,
            Err(error) => return Ok(Found::Failed(error)),
        };

        outcome.is_from_disk |= plan.needs_disk();
        let read = if plan.needs_disk() {
            drop(plan);
            let Some(loan) = self.cover_first_batch(outcome).await else { return Ok(Found::Nothing) };
            let read = self.read_from_disk().await;
            if read.as_ref().is_ok_and(Vec::is_empty) {
                // While producers need the disk, the store leaves out large batches that the client has room for.
                let batch_bytes = store.first_batch_bytes(id, from).await;
                outcome.is_cut_short = batch_bytes <= bytes_max + INDEX_INTERVAL_BYTES as usize;
            }
            read.map(|records| loan.attach(records))
        } else {
            store.read(plan).await
        };

        let error = match read {
            Ok(records) => return Ok(Found::Local { records, is_borrowed: false }),
            Err(error) => error,
        };
        let set = self.viewer.served(state, self.at)?.set;
        let borrowed = read_instead(state, FailedRead { id, set, from, bytes_max, at_least_one }, error).await;
        Ok(borrowed.map_or_else(Found::Failed, |records| Found::Local { records, is_borrowed: true }))
    }

    /// Makes sure that there is memory for the first batch before a read from disk allocates it. Returns `None` if
    /// there is not, in which case the outcome has the size of the batch, or the wait for a loan has timed out.
    async fn cover_first_batch(&self, outcome: &mut ReadOutcome) -> Option<LargeReadPermit> {
        let PartitionLog { state, id } = self.log;
        match self.limit.first_batch {
            FirstBatch::WithinLimit => {}
            FirstBatch::Any => return LargeReadPermit::take(state, id, self.from).await,
            FirstBatch::UpTo(covered_bytes) => {
                // The index only gives an upper bound, which includes small batches before the wanted one.
                let bytes = state.store.first_batch_bytes(id, self.from).await;
                if bytes > covered_bytes + INDEX_INTERVAL_BYTES as usize {
                    outcome.oversized_bytes = Some(bytes);
                    return None;
                }
            }
        }
        Some(LargeReadPermit::NONE)
    }

    /// Reads from disk until the limit is nearly reached. One read of the store ends with its segment, and is small
    /// while producers need the disk, but for a distant consumer each short response would cost a whole round trip.
    async fn read_from_disk(&self) -> Result<Vec<Bytes>, StorageError> {
        let PartitionLog { state, id } = self.log;
        let bytes_max = self.limit.bytes_max;
        let deadline = state.shard.now() + limits::REFILL_TIME_MAX;
        let mut records = state.store.fetch(id, self.from, bytes_max, self.limit.at_least_one()).await?;

        let mut walked_count = 0;
        loop {
            let room_bytes = bytes_max.saturating_sub(records.iter().map(Bytes::len).sum());
            if room_bytes < (bytes_max / 4).max(limits::SMALL_RECORDS_BYTES) || state.shard.now() > deadline {
                return Ok(records);
            }

            let Some(next) = Walk::new(&records[walked_count..]).end_offset() else { return Ok(records) };
            if state.store.first_batch_bytes(id, next).await > room_bytes {
                return Ok(records);
            }

            // An error is left to the fetch that starts at that offset.
            walked_count = records.len();
            records.extend(state.store.fetch(id, next, room_bytes, false).await.unwrap_or_default());
        }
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

/// Returns the offset after the last batch, if all batches are placeholders.
fn end_of_placeholders(pieces: &[Bytes]) -> Option<Offset> {
    let mut walk = Walk::new(pieces);
    let mut end = None;
    while let Some(header) = walk.header() {
        if !header.is_placeholder() {
            return None;
        }
        end = Some(header.end_offset());
        walk.advance(header.total_bytes());
    }
    end
}
