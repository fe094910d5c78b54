//! Reads records for the admin server, on the owner's side. Finds the first offset, reads as a fetch does, and counts
//! the memory until the admin server has released the records. Never waits for memory and never parks: a shard without
//! free memory refuses. Runs on every shard, each read in a task of its own.

use std::rc::Rc;

use bytes::Bytes;
use ouzel_protocol::{ErrorCode, Offset, OffsetSpec};
use ouzel_runtime::remote_oneshot::Receiver;

use super::lane::Observed;
use crate::limits::ADMIN_READ_BYTES_MAX;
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

/// Records of one partition, with its offsets.
#[derive(Debug)]
pub(crate) struct ReadPart {
    pub(crate) from: Offset,
    pub(crate) log_start: Offset,
    pub(crate) high_watermark: Offset,
    /// Whole batches in one piece or several. The last batch may be cut.
    pub(crate) records: Vec<Bytes>,
}

/// Reads whole batches, up to [`ADMIN_READ_BYTES_MAX`] unless the first is larger. Counts their memory until the admin
/// server closes `released`.
pub(super) async fn read(
    here: Rc<Observed>,
    at: PartitionRef,
    from: ReadFrom,
    released: Receiver<()>,
) -> Result<ReadPart, ErrorCode> {
    let (state, bytes_max) = (&*here.state, ADMIN_READ_BYTES_MAX);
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
    state.shard.spawn(async move {
        // No message is ever sent: the channel only closes.
        let _ = released.await;
        drop(permit);
    });
    Ok(ReadPart {
        from: offset,
        log_start: outcome.log_start,
        high_watermark: outcome.high_watermark,
        records: outcome.records,
    })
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
