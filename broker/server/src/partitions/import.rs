//! Appends batches at the offsets that they name, which is how a topic is restored or mirrored (rules K16 and C2).
//!
//! An import is a compare-and-append. Each batch, with the gap before it, only goes into the log if that ends where the
//! previous batch did. Otherwise the caller learns where the log does end, and decides what to do.

use std::rc::Rc;

use bytes::Bytes;
use ouzel_broker_core::{Partition, Topic};
use ouzel_protocol::batch::parse_header;
use ouzel_protocol::mutation::Mutation;
use ouzel_protocol::native::{ImportRequest, ImportResponse, check_imported};
use ouzel_protocol::peer::Caller;
use ouzel_protocol::records::RecordRules;
use ouzel_protocol::{BatchError, BatchHeader, ErrorCode, LeaderEpoch, Offset};
use ouzel_runtime::pace;

use crate::partitions::dispatched_batch::{DispatchedBatch, produced};
use crate::partitions::inspection::{inspect, read_whole};
use crate::partitions::leader::PartitionLeader;
use crate::partitions::log::PartitionLog;
use crate::partitions::owner::{DeletionCause, raise_log_starts};
use crate::peers::call::{CallError, CallResult, Queue, ShardCall};
use crate::requests::error_map;
use crate::requests::partition_requests::{AppendRequest, PartitionRef};
use crate::shard::leader_wait::LeaderWait;
use crate::shard::metadata_changes::confirm;
use crate::shard::state::ShardState;

/// The most offsets that one request may cover. A placeholder batch spans 2^31 of them.
const OFFSET_COUNT_MAX: u64 = 1 << 50;
/// The most batches that are appended before we wait for them, which bounds the memory for their acknowledgements.
const PENDING_COUNT_MAX: usize = 4_096;

/// Asks the owner of a partition to append batches that have been checked.
pub(super) struct AppendImported {
    at: PartitionRef,
    previous_end: Offset,
    log_start: Offset,
    batches: Bytes,
}

impl ShardCall for AppendImported {
    type Output = CallResult<ImportResponse>;
    const QUEUE: Queue = Queue::Parked;
}

/// Checks the batches of a request, has the owner append them, and waits until they are durable.
pub(crate) async fn import(state: &ShardState, request: ImportRequest) -> CallResult<ImportResponse> {
    let ImportRequest { topic_id, partition, previous_end, log_start, batches } = request;
    let at = PartitionRef { topic_id, partition };
    // The topic may have just been created or adopted, so only up-to-date metadata can reject it (rule G13).
    let is_accepted = state.topics.image().topic(topic_id).is_some_and(|topic| topic.accepts_imports());
    if !is_accepted && !Box::pin(confirm(state)).await {
        return Err(ErrorCode::NotLeader.into());
    }
    LeaderWait::begin(state).until_elected(state, at).await;
    let route = state.topics.route(at)?;
    check_importable(&route.topic)?;

    let mut end = previous_end;
    let mut rest = batches.clone();
    while let Some(batch) = split_batch(&mut rest)? {
        if batch.len() > state.batch_bytes_max() {
            return Err(ErrorCode::MessageTooLarge.into());
        }
        let header = read_whole(state, &batch, check_imported).await.map_err(invalid)?;
        inspect(state, (header, &batch), RecordRules::NONE, 0).await.map_err(invalid)?;
        if header.base_offset < end || header.end_offset().0 - previous_end.0 > OFFSET_COUNT_MAX {
            let message = format!("a batch at offset {} cannot follow offset {end}", header.base_offset);
            return Err(CallError::new(ErrorCode::InvalidRequest, message));
        }
        end = header.end_offset();
        pace().await;
    }

    state.rpc().call_shard(route.shard, AppendImported { at, previous_end, log_start, batches }).await?
}

pub(super) async fn append(state: Rc<ShardState>, call: AppendImported, _: Caller) -> CallResult<ImportResponse> {
    let state = &*state;
    let AppendImported { at, previous_end, log_start, batches } = call;
    let partition = state.topics.owned(at)?;
    let mut import = Import { state, at, partition, end: previous_end, pending: Vec::new() };

    let is_appended = import.append_all(batches).await?;
    let log_end = if is_appended { import.end } else { import.leader()?.next_offset(state) };
    import.settle().await?;

    // The log may end with another request's batches, or with ones that a newer leader does not have (rule G22).
    import.leader()?.flush(state).await?;
    LeaderWait::begin(state).confirmed(state, at).await?;
    import.leader()?;

    // A copier sends the source's log start with every import, and it rarely moves.
    let offsets = PartitionLog::new(state, partition.partition_id).offsets();
    if is_appended && log_start > offsets.map_err(|error| error_map::of_storage(&error))?.log_start {
        Box::pin(raise_log_starts(state, &[(at, Some(log_start))], DeletionCause::Import)).await.remove(0)?;
    }
    Ok(ImportResponse { is_appended, log_end })
}

/// One request on the owner of its partition.
struct Import<'a> {
    state: &'a ShardState,
    at: PartitionRef,
    /// The partition as it was at the start. In another leader epoch, the same offsets could have other batches.
    partition: Partition,
    /// The offset at which the log must end for the next append.
    end: Offset,
    pending: Vec<DispatchedBatch>,
}

impl Import<'_> {
    /// Appends the batches and the gaps before them. Returns false as soon as the log ends at an unexpected offset.
    async fn append_all(&mut self, mut batches: Bytes) -> CallResult<bool> {
        if Mutation::LenientImport.is_active() {
            self.end = self.leader()?.next_offset(self.state);
        }
        if self.leader()?.next_offset(self.state) != self.end {
            return Ok(false);
        }

        while let Some(batch) = split_batch(&mut batches)? {
            let header = parse_header(&batch).map_err(invalid)?;
            if Mutation::LenientImport.is_active() && header.base_offset < self.end {
                continue;
            }
            while self.end < header.base_offset {
                let gap = BatchHeader::placeholder(self.end, header.base_offset, LeaderEpoch(0));
                if !self.append(&AppendRequest::internal(self.at, gap, gap.to_bytes().to_vec())).await? {
                    return Ok(false);
                }
            }
            if !self.append(&AppendRequest { batch, ..AppendRequest::internal(self.at, header, Vec::new()) }).await? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Appends one batch, unless another request has appended something since our previous one.
    async fn append(&mut self, request: &AppendRequest) -> CallResult<bool> {
        let state = self.state;
        if self.pending.len() == PENDING_COUNT_MAX {
            self.settle().await?;
        }
        pace().await;
        let reservation = self.leader()?.reserve(state, request.batch.len()).await?;

        // Nothing waits from here on, so the batch gets exactly the offset that we check.
        let leader = self.leader()?;
        if leader.next_offset(state) != self.end {
            return Ok(false);
        }
        self.pending.push(leader.try_append(state, reservation, request.checked(), state.shard.now())?);
        self.end = request.header.end_offset();
        Ok(true)
    }

    /// Waits for the acknowledgements of the batches so far.
    async fn settle(&mut self) -> Result<(), ErrorCode> {
        produced(self.state, &mut self.pending).await;
        let failure = self.pending.drain(..).map(|batch| batch.outcome.error).find(|error| *error != ErrorCode::None);
        failure.map_or(Ok(()), Err)
    }

    /// Returns the partition if this shard still leads it in the same epoch, and the topic still accepts imports.
    fn leader(&self) -> CallResult<PartitionLeader> {
        let (partition, topic) = self.state.topics.owned_with_topic(self.at)?;
        check_importable(&topic)?;
        if partition != self.partition {
            return Err(ErrorCode::NotLeader.into());
        }
        Ok(PartitionLeader::of(self.state, self.at, partition)?)
    }
}

fn check_importable(topic: &Topic) -> CallResult<()> {
    if topic.accepts_imports() {
        return Ok(());
    }
    Err(CallError::new(ErrorCode::PolicyViolation, "the topic is not being restored, and is not a mirror"))
}

/// Takes the first batch off a run of batches.
fn split_batch(batches: &mut Bytes) -> CallResult<Option<Bytes>> {
    if batches.is_empty() {
        return Ok(None);
    }
    let needed = parse_header(batches).map_err(invalid)?.total_bytes();
    if needed > batches.len() {
        return Err(invalid(BatchError::Truncated { needed, got: batches.len() }));
    }
    Ok(Some(batches.split_to(needed)))
}

fn invalid(error: BatchError) -> CallError {
    CallError::new(error_map::of_batch(&error), error)
}
