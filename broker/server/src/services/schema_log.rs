//! Serves the schema registry's log, which is the only partition of `__ouzel_schemas`. The registry itself runs in the
//! admin server of every node, so shards only see batches.
//!
//! Reads come from a confirmed leader, and an append only succeeds if the log still ends where its caller has read to.
//! That lets any node write without a leader of its own (rules R1 and R2).

use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use futures_util::future::select;
use ouzel_broker_core::counters_may_be_lost;
use ouzel_broker_core::metadata::internal::SCHEMAS_TOPIC;
use ouzel_protocol::batch::{batches, check_batch};
use ouzel_protocol::mutation::Mutation;
use ouzel_protocol::peer::{BatchBytes, Caller, SchemaLogPart, SchemaLogPosition};
use ouzel_protocol::{BatchError, ErrorCode, IsolationLevel, Offset, PartitionId};
use ouzel_runtime::timeout_at;

use crate::partitions::dispatched_batch::produced;
use crate::partitions::leader::PartitionLeader;
use crate::partitions::log::PartitionLog;
use crate::peers::call::{CallError, CallResult};
use crate::peers::calls::{AppendSchemas, AwaitSchemas, ReadSchemas};
use crate::requests::error_map;
use crate::requests::partition_requests::{AppendRequest, PartitionRef};
use crate::shard::leader_wait::LeaderWait;
use crate::shard::metadata_changes::{catch_up, refresh};
use crate::shard::rpc::Target;
use crate::shard::state::ShardState;

/// The size of one read, unless its first batch is larger. The registry parses that much without yielding.
const READ_BYTES_MAX: usize = 256 * 1024;
/// The longest wait for new records, which must be shorter than the time limit of [`AwaitSchemas`].
const WAIT_MAX: Duration = Duration::from_secs(5);

/// The service that handles the calls on the partition's leader.
pub(crate) struct SchemaLog {
    state: Rc<ShardState>,
}

/// Reads the batches after `from`, or the first ones. Returns `None` if the topic does not exist yet.
pub(crate) async fn read(state: &ShardState, from: Option<SchemaLogPosition>) -> CallResult<Option<SchemaLogPart>> {
    // Only up-to-date metadata can say that the topic does not exist (rule G13).
    if partition(state).is_none() {
        if !catch_up(state).await {
            return Err(ErrorCode::LeaderNotAvailable.into());
        }
        refresh(state).await;
    }

    let Some(partition) = partition(state) else { return Ok(None) };
    Ok(Some(state.rpc().call(Target::LeaderOf(partition), ReadSchemas { partition, from }).await?))
}

/// Waits a few seconds for records after `from`, or for the topic. Returns whether there may be something to read.
pub(crate) async fn wait(state: &ShardState, from: Option<SchemaLogPosition>) -> CallResult<bool> {
    let Some(from) = from else {
        return Ok(within_wait(state, state.topics.until(|| partition(state).is_some())).await);
    };
    if partition(state) != Some(from.partition) {
        return Ok(true);
    }
    Ok(state.rpc().call(Target::LeaderOf(from.partition), AwaitSchemas { from }).await?)
}

/// Appends a batch and waits until it is durable. Returns false if the log does not end at `end` any more.
pub(crate) async fn append(state: &ShardState, end: SchemaLogPosition, batch: Vec<u8>) -> CallResult<bool> {
    Ok(state.rpc().call(Target::LeaderOf(end.partition), AppendSchemas { end, batch: BatchBytes(batch) }).await?)
}

impl SchemaLog {
    pub(crate) fn start(state: &Rc<ShardState>) -> Rc<Self> {
        let log = Rc::new(Self { state: Rc::clone(state) });
        state.routes.add(&log, Self::read);
        state.routes.add(&log, Self::wait);
        state.routes.add(&log, Self::append);
        log
    }

    async fn read(self: Rc<Self>, call: ReadSchemas, _: Caller) -> CallResult<SchemaLogPart> {
        let state = &*self.state;
        let ReadSchemas { partition, from } = call;
        let at = self.locate(partition)?;
        let led = LeaderWait::begin(state).current(state, at).await?;

        let log = PartitionLog::new(state, partition);
        let offsets = log.local_offsets()?;
        let end = offsets.high_watermark;
        let last_epoch = (end > Offset::ZERO).then(|| log.last_epoch()).transpose()?;
        let follows_loss = counters_may_be_lost(&led, last_epoch);

        // The caller may have read records that a rescue has since taken away, even if the log has grown again.
        let from = from.filter(|from| {
            from.partition == partition && from.offset <= end && !counters_may_be_lost(&led, Some(from.leader_epoch))
        });
        let start = from.map_or(offsets.log_start, |from| from.offset);

        let mut bytes = Vec::new();
        if start < end {
            let read = log.read_waiting(led.set, start..end, READ_BYTES_MAX, IsolationLevel::ReadUncommitted).await?;
            state.topics.check_still_owned(at, led)?;
            bytes = read.records.concat();
        }

        // The log may have grown during the read, and `follows_loss` only describes the end that we saw.
        let mut next = start;
        let mut whole_bytes = 0;
        for (header, batch) in batches(&bytes).map_while(Result::ok).take_while(|(header, _)| header.base_offset < end)
        {
            next = header.end_offset();
            whole_bytes += batch.len();
        }
        if next == start && start < end {
            return Err(CallError::new(ErrorCode::StorageError, format!("nothing can be read at offset {start}")));
        }
        bytes.truncate(whole_bytes);

        Ok(SchemaLogPart {
            starts_over: from.is_none(),
            batches: BatchBytes(bytes),
            next: SchemaLogPosition { partition, leader_epoch: led.leader_epoch, offset: next },
            is_end: next >= end,
            follows_loss,
        })
    }

    async fn wait(self: Rc<Self>, AwaitSchemas { from }: AwaitSchemas, _: Caller) -> CallResult<bool> {
        let state = &*self.state;
        let at = self.locate(from.partition)?;
        if state.topics.owned(at)?.leader_epoch != from.leader_epoch {
            return Ok(true);
        }
        Ok(within_wait(state, state.store.wait_durable(from.partition, from.offset)).await)
    }

    async fn append(self: Rc<Self>, AppendSchemas { end, batch }: AppendSchemas, _: Caller) -> CallResult<bool> {
        let state = &*self.state;
        let at = self.locate(end.partition)?;
        let invalid = |error: BatchError| CallError::new(error_map::of_batch(&error), error);
        let request = AppendRequest::internal(at, check_batch(&batch.0).map_err(invalid)?, batch.0);
        if request.batch.len() > state.batch_bytes_max() {
            return Err(ErrorCode::MessageTooLarge.into());
        }
        let reservation = PartitionLeader::find(state, at)?.reserve(state, request.batch.len()).await?;

        // Nothing waits between this check and the append. In another epoch, the same offsets could have other batches.
        let led = state.topics.owned(at)?;
        let leader = PartitionLeader::of(state, at, led)?;
        let is_at_end = led.leader_epoch == end.leader_epoch && leader.next_offset(state) == end.offset;
        if !is_at_end && !Mutation::SchemaAppendUnchecked.is_active() {
            drop(reservation);
            // The caller's next read should find the batch that has won.
            leader.flush(state).await?;
            return Ok(false);
        }

        let mut dispatched = [leader.try_append(state, reservation, request.checked(), state.shard.now())?];
        drop(leader);
        produced(state, &mut dispatched).await;
        match dispatched[0].outcome.error {
            ErrorCode::None => Ok(true),
            error => Err(error.into()),
        }
    }

    fn locate(&self, id: PartitionId) -> Result<PartitionRef, ErrorCode> {
        if partition(&self.state) != Some(id) {
            return Err(ErrorCode::UnknownTopicOrPartition);
        }
        Ok(self.state.topics.locate(id)?.0)
    }
}

fn partition(state: &ShardState) -> Option<PartitionId> {
    Some(state.topics.image().topic_named(SCHEMAS_TOPIC)?.partitions.first()?.partition_id)
}

/// Waits for an event, and returns whether the wait has ended early. It must not delay a shutdown.
async fn within_wait(state: &ShardState, event: impl Future) -> bool {
    let (event, stopping) = (pin!(event), pin!(state.stopping.wait()));
    timeout_at(&state.shard, state.shard.now() + WAIT_MAX, select(event, stopping)).await.is_ok()
}
