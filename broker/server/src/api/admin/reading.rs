//! Reads records for the admin server, on the shard that stores them. That may be a follower, since its replica holds
//! only committed batches.
//!
//! The read works like a fetch, and its memory counts against the shard until the admin server has released the
//! records. Unlike a fetch, it never waits for memory or for new records: a shard without free memory refuses it.

use std::rc::Rc;

use bytes::Bytes;
use ouzel_protocol::{AbortedRange, ErrorCode, IsolationLevel, Offset, OffsetSpec};
use ouzel_runtime::remote_oneshot::Receiver;
use ouzel_storage::LogOffsets;

use crate::api::admin::parts::ShardParts;
use crate::limits::ADMIN_READ_BYTES_MAX;
use crate::partitions::log::{PartitionLog, Records};
use crate::requests::error_map;
use crate::requests::partition_requests::PartitionRef;
use crate::shard::large_reads::LargeReadPermit;
use crate::shard::record_memory::ReaderSpeed;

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
    let log = PartitionLog::new(state, partition.partition_id);
    let offsets = log.offsets().map_err(|error| error_map::of_storage(&error))?;
    let LogOffsets { log_start, last_stable, high_watermark } = offsets;
    let end = offsets.end(isolation);
    let from = match from {
        ReadStart::Offset(offset) => offset,
        ReadStart::At(spec) => log.find_offset(spec, isolation).await?.0,
        ReadStart::Last(count) => Offset(end.0.saturating_sub(count)).max(log_start),
    };

    // A larger first batch borrows its memory from the node.
    let batch_bytes = (topic.config.rules().message_bytes_max as usize).min(LargeReadPermit::free_bytes_max(state));
    let bytes = bytes_max.max(batch_bytes).min(state.memory.records.first_batch_bytes_max());
    let mut permit = state.memory.records.try_reserve(ReaderSpeed::Fast, bytes..=bytes).ok_or(ErrorCode::Overloaded)?;
    let Records { records, aborted } = if (log_start..end).contains(&from) {
        log.read_waiting(partition.set, from..end, bytes_max, isolation).await?
    } else if (end..=high_watermark).contains(&from) {
        Records::default()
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
