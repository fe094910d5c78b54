//! Reads records for the admin server, on the owner's side. Finds the first offset, reads as a fetch does, and counts
//! the memory until the admin server has released the records. Never waits for memory and never parks: a shard without
//! free memory refuses. Runs on every shard, each read in a task of its own. A follower reads too: its copy has only
//! committed batches.

use std::ops::Range;
use std::rc::Rc;

use bytes::Bytes;
use ouzel_broker_core::Partition;
use ouzel_protocol::{AbortedRange, ErrorCode, IsolationLevel, Offset, OffsetSpec};
use ouzel_runtime::remote_oneshot::Receiver;
use ouzel_storage::{LogOffsets, StorageError};

use super::snapshots::ShardParts;
use crate::limits::ADMIN_READ_BYTES_MAX;
use crate::partitions::committed::StableRead;
use crate::partitions::owner;
use crate::partitions::replica_reads::{FailedRead, read_instead};
use crate::partitions::tiered::fetch::{self as tiered, TieredRecords};
use crate::partitions::tiered::lookups;
use crate::requests::error_map;
use crate::requests::partition_requests::PartitionRef;
use crate::shard::large_reads::LargeReadPermit;
use crate::shard::state::ShardState;

/// The position where a read begins.
#[derive(Clone, Copy, Debug)]
pub enum ReadStart {
    /// This offset, which must be in the partition or at its end.
    Offset(Offset),
    /// The offset that the partition has for this specification.
    At(OffsetSpec),
    /// This many offsets before the end, but not before the log start.
    Last(u64),
}

/// Records of one partition, with its offsets.
#[derive(Debug)]
#[expect(missing_docs, reason = "the names of the fields suffice")]
pub struct ReadPart {
    pub from: Offset,
    pub log_start: Offset,
    pub high_watermark: Offset,
    pub last_stable: Offset,
    /// For `read_committed`, the aborted transactions among the records.
    pub aborted: Vec<AbortedRange>,
    /// Whole batches in one piece or several. The last batch may be cut.
    pub records: Vec<Bytes>,
}

/// Reads whole batches, up to [`ADMIN_READ_BYTES_MAX`] unless the first is larger. Counts their memory until the admin
/// server closes `released`.
pub(crate) async fn read(
    here: Rc<ShardParts>,
    at: PartitionRef,
    from: ReadStart,
    isolation: IsolationLevel,
    released: Receiver<()>,
) -> Result<ReadPart, ErrorCode> {
    let state = &*here.state;
    let bytes_max = ADMIN_READ_BYTES_MAX;
    if state.stopping.is_set() {
        return Err(ErrorCode::ShuttingDown);
    }
    let topic = state.topics.image().topic(at.topic_id).cloned().ok_or(ErrorCode::UnknownTopicId)?;
    let partition = *topic.partition(at.partition).ok_or(ErrorCode::UnknownTopicOrPartition)?;
    let found = async |spec| owner::offset_in(state, partition, spec, isolation).await.map(|(offset, _)| offset);
    let code = |error: StorageError| error_map::of_storage(&error);
    let offsets = state.client_offsets(partition.partition_id).map_err(code)?;
    let LogOffsets { log_start, last_stable, high_watermark } = offsets;
    let end = offsets.end(isolation);
    let from = match from {
        ReadStart::Offset(offset) => offset,
        ReadStart::At(spec) => found(spec).await?,
        ReadStart::Last(count) => Offset(end.0.saturating_sub(count)).max(log_start),
    };
    let largest = bytes_max.max(topic.config.rules().message_bytes_max as usize).min(state.memory.budget.record_bytes);
    let mut permit = state.memory.connections.try_reserve_records(largest).ok_or(ErrorCode::Overloaded)?;
    let (records, aborted) = if (log_start..end).contains(&from) {
        batches(state, partition, from..end, isolation).await?
    } else if (end..=high_watermark).contains(&from) {
        Default::default()
    } else {
        return Err(ErrorCode::OffsetOutOfRange);
    };
    let unused = permit.count().saturating_sub(records.iter().map(Bytes::len).sum());
    drop(permit.split(unused));
    state.shard.spawn(async move {
        // No message is ever sent: the channel only closes.
        let _ = released.await;
        drop(permit);
    });
    Ok(ReadPart { from, log_start, high_watermark, last_stable, aborted, records })
}

/// Returns the first batches of `offsets` from the log or else from the tier, and the aborted transactions among them.
async fn batches(
    state: &ShardState,
    partition: Partition,
    offsets: Range<Offset>,
    isolation: IsolationLevel,
) -> Result<(Vec<Bytes>, Vec<AbortedRange>), ErrorCode> {
    let id = partition.partition_id;
    let from = offsets.start;
    let is_committed = isolation == IsolationLevel::ReadCommitted;
    let loan = LargeReadPermit::take(state, id, from).await.ok_or(ErrorCode::Overloaded)?;
    let local = async {
        let stable = StableRead::begin(&state.store, id, offsets.end)?;
        let (mut records, is_borrowed) = stored(state, partition, from).await?;
        if tiered::cut_at_placeholder(state, id, from, &mut records) {
            return Ok(None);
        }
        let aborted = if is_committed {
            stable.finish(&state.store, from, (&mut records, is_borrowed)).await?
        } else {
            Vec::new()
        };
        Ok(Some((loan.attach(records), aborted)))
    };
    match local.await {
        Ok(Some(read)) => return Ok(read),
        Err(error) if !tiered::has(state, id, from) => return Err(error_map::of_storage(&error)),
        Ok(None) | Err(_) => {}
    }

    let TieredRecords { records, aborted } = Box::pin(lookups::read(state, id, offsets, ADMIN_READ_BYTES_MAX)).await?;
    Ok((records, if is_committed { aborted } else { Vec::new() }))
}

/// Returns the records, and whether they are from another replica.
async fn stored(state: &ShardState, partition: Partition, from: Offset) -> Result<(Vec<Bytes>, bool), StorageError> {
    let id = partition.partition_id;
    let bytes_max = ADMIN_READ_BYTES_MAX;
    let plan = state.store.plan_read(id, from, bytes_max, true)?;
    if !plan.needs_disk() {
        return Ok((state.store.read(plan).await?, false));
    }
    match state.store.fetch(id, from, bytes_max, true).await {
        Ok(records) => Ok((records, false)),
        Err(error) => {
            let read = FailedRead { id, set: partition.set, from, bytes_max, at_least_one: true };
            Ok((read_instead(state, read, error).await?, true))
        }
    }
}
