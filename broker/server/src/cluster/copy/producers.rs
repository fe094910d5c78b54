//! Both sides of the call that copies the producer state of partitions: sequence numbers, open transactions and the
//! last markers. A replica may only store a gap once its disk has the producer state as of an offset after that gap
//! (rule G30).

use std::collections::BTreeMap;
use std::rc::Rc;

use ouzel_protocol::native::{FRAME_BYTES_MAX, Field, Reader};
use ouzel_protocol::peer::{Caller, Operation, ProducersRequest, operations};
use ouzel_protocol::{MetadataVersion, Offset, PartitionId};
use ouzel_storage::Store;
use ouzel_storage::format::producers::{PRODUCER_BYTES_MAX, ProducerSnapshot};

use super::source::await_metadata;
use crate::peers::call::{CallResult, Raw};
use crate::peers::calls::GetProducers;
use crate::peers::links::Peer;
use crate::replication::machine::ApplyError;
use crate::shard::rpc::Target;
use crate::shard::state::ShardState;

/// Size at which a response takes no further partition.
const RESPONSE_BYTES_TARGET: usize = 1024 * 1024;
/// Producers of one partition that fit into a frame behind those of the other partitions.
const PRODUCER_COUNT_MAX: usize = (FRAME_BYTES_MAX - 2 * RESPONSE_BYTES_TARGET) / PRODUCER_BYTES_MAX;
/// Partitions in one request.
const PARTITION_COUNT_MAX: usize = 1024;

/// Asks a source for the producers of partitions, and saves them with one checkpoint. Cancel-safe.
pub(super) async fn copy(
    state: &ShardState,
    source: Peer,
    version: MetadataVersion,
    mut ids: &[PartitionId],
) -> Result<(), ApplyError> {
    if ids.is_empty() {
        return Ok(());
    }
    let mut states = state.store.copy_states()?;
    while !ids.is_empty() {
        let partitions = ids.iter().copied().take(PARTITION_COUNT_MAX).collect();
        let call = GetProducers { request: ProducersRequest { version, count_max: states.count_max(), partitions } };
        let response = state.rpc().call(Target::Shard(source), call).await;
        let Raw(response) = response.map_err(|error| ApplyError::copy(source.node, error))?;

        let mut reader = Reader::new("producers of a copy", &response);
        while let Some(id) = ids.split_off_first() {
            let length = reader.read("length")?;
            let bytes = reader.take("snapshot", length)?;
            if !bytes.is_empty() {
                states.add(*id, ProducerSnapshot::decode(bytes).map_err(|error| ApplyError::copy(source.node, error))?);
            }
            if reader.location().1 == response.len() {
                break;
            }
        }
    }
    Ok(states.save().await?)
}

/// Returns the partitions in which these operations would leave a gap that no saved state covers, in order.
pub(super) fn uncovered(store: &Store, body: &[u8]) -> Vec<PartitionId> {
    // The end of each partition's log, and of its last gap.
    let mut ends = BTreeMap::new();
    for (id, operation) in operations(body).map_while(Result::ok) {
        let records = match operation {
            Operation::Batch { header, .. } if header.is_placeholder() => header.end_offset()..header.end_offset(),
            Operation::Batch { header, .. } => header.base_offset..header.end_offset(),
            Operation::LogStart(end) => end..end,
            Operation::Deletion(..) | Operation::Barrier(_) => continue,
        };
        let (end, needed) = ends.entry(id).or_insert_with(|| (store.end_offset(id).unwrap_or_default(), Offset::ZERO));
        if records.start > *end {
            *needed = records.start;
        }
        *end = records.end.max(*end);
    }
    ends.retain(|id, (_, needed)| store.copied_state_end(*id).is_ok_and(|saved| saved < *needed));
    ends.into_keys().collect()
}

/// Handles the request of a node for producers.
pub(crate) async fn handle(state: Rc<ShardState>, call: GetProducers, _: Caller) -> CallResult<Raw> {
    let ProducersRequest { version, count_max, partitions } = call.request;
    await_metadata(&state, version).await?;

    let mut response = Vec::new();
    for id in partitions {
        let snapshot = state.store.producers_for_copy(id, count_max.min(PRODUCER_COUNT_MAX));
        let bytes = snapshot.map(|snapshot| snapshot.encode()).unwrap_or_default();
        bytes.len().write(&mut response);
        response.extend(bytes);
        if response.len() >= RESPONSE_BYTES_TARGET {
            break;
        }
    }
    Ok(Raw(response.into()))
}
