//! Reads records for the admin server, on the owner's side. Finds the first offset, reads as a fetch does, and counts
//! the memory until the admin server has released the records. Never waits for memory and never parks: a shard without
//! free memory refuses. Runs on every shard, each read in a task of its own.

use bytes::Bytes;
use ouzel_protocol::{ErrorCode, Offset, OffsetSpec};
use ouzel_runtime::remote_oneshot::{Receiver, Sender};
use ouzel_runtime::sync::Permit;

use crate::partitions::owner;
use crate::rows::{PartitionRef, ReadRow};
use crate::shard::state::ShardState;

/// The place where a read begins.
#[derive(Clone, Copy, Debug)]
pub(crate) enum ReadFrom {
    /// This offset, which must be in the partition or at its end.
    Offset(Offset),
    /// The offset that the partition has for this specification.
    At(OffsetSpec),
    /// This many offsets before the end, but not before the log start.
    Last(u64),
}

/// A request to read one partition.
#[derive(Debug)]
pub(crate) struct Reading {
    pub(crate) at: PartitionRef,
    pub(crate) from: ReadFrom,
    /// The limit for all batches. The first batch is returned even if it is larger.
    pub(crate) bytes_max: usize,
    pub(crate) response: Sender<Result<ReadPart, ErrorCode>>,
    /// Closes once the admin server has released the records.
    pub(crate) held: Receiver<()>,
}

/// Records of one partition, with its offsets.
#[derive(Debug)]
pub(crate) struct ReadPart {
    pub(crate) from: Offset,
    pub(crate) log_start: Offset,
    pub(crate) high_watermark: Offset,
    /// Whole batches in one piece or several. The last batch may be cut.
    pub(crate) records: Vec<Bytes>,
}

/// Reads, responds, and counts the memory until the records are released.
pub(super) async fn read(state: &ShardState, reading: Reading) {
    let Reading { at, from, bytes_max, response, held } = reading;
    if response.is_closed() {
        return;
    }
    let (answer, permit) = match read_part(state, at, from, bytes_max).await {
        Ok((part, permit)) => (Ok(part), Some(permit)),
        Err(refusal) => (Err(refusal), None),
    };
    if response.send(answer).is_ok() {
        // No message is ever sent: the channel only closes.
        let _ = held.await;
    }
    drop(permit);
}

async fn read_part(
    state: &ShardState,
    at: PartitionRef,
    from: ReadFrom,
    bytes_max: usize,
) -> Result<(ReadPart, Permit), ErrorCode> {
    if state.stopping.is_set() {
        return Err(ErrorCode::ShuttingDown);
    }
    let (_, topic) = state.topics.owned_with_topic(at)?;
    let offset = begin(state, at, from).await?;
    let largest = bytes_max.max(topic.config.rules().message_bytes_max as usize).min(state.budget.record_bytes);
    let mut permit = state.memory.records_at_once(largest).ok_or(ErrorCode::Overloaded)?;
    let row = ReadRow { at, offset, bytes_max };
    let outcome = owner::read(state, &[row], bytes_max, true).await.pop().ok_or(ErrorCode::Unknown)?;
    if !outcome.error.is_none() {
        return Err(outcome.error);
    }
    let unused = permit.count().saturating_sub(outcome.bytes());
    drop(permit.split(unused));
    let part = ReadPart {
        from: offset,
        log_start: outcome.log_start,
        high_watermark: outcome.high_watermark,
        records: outcome.records,
    };
    Ok((part, permit))
}

async fn begin(state: &ShardState, at: PartitionRef, from: ReadFrom) -> Result<Offset, ErrorCode> {
    match from {
        ReadFrom::Offset(offset) => Ok(offset),
        ReadFrom::At(spec) => found(state, at, spec).await,
        ReadFrom::Last(count) => {
            let end = found(state, at, OffsetSpec::Latest).await?;
            let log_start = found(state, at, OffsetSpec::Earliest).await?;
            Ok(Offset(end.0.saturating_sub(count)).max(log_start))
        }
    }
}

async fn found(state: &ShardState, at: PartitionRef, spec: OffsetSpec) -> Result<Offset, ErrorCode> {
    let outcome = owner::offsets(state, &[(at, spec)]).await.pop().ok_or(ErrorCode::Unknown)?;
    if outcome.error.is_none() { Ok(outcome.offset) } else { Err(outcome.error) }
}
