//! Runs the scrub: reads the stored records of this shard slowly, again and again, so that damage is found and logged
//! before a consumer needs the records. `storage/src/read.rs` checks them. Lives on every shard, for the partitions it
//! owns.

use std::rc::Rc;
use std::time::Duration;

use ouzel_protocol::{Offset, PartitionId};
use ouzel_storage::StorageError;

use crate::limits;
use crate::shard::state::ShardState;

/// Scrubs all partitions of this shard periodically until the broker stops.
pub(crate) async fn scrubber(state: Rc<ShardState>) {
    let mut pause = Duration::from_millis(state.topic_defaults.retention_check_ms);
    while !state.stops_within(pause).await {
        let image = state.topics.image();
        let ours =
            image.topics().flat_map(|topic| &topic.partitions).filter(|partition| state.topics.stores(partition));
        let partitions: Vec<PartitionId> = ours.map(|partition| partition.partition_id).collect();
        drop(image);
        for id in partitions {
            if scrub(&state, id).await {
                return;
            }
        }
        pause = limits::SCRUB_PAUSE;
    }
}

/// Scrubs one partition from the beginning. Returns true if the broker stops.
async fn scrub(state: &ShardState, id: PartitionId) -> bool {
    let mut from = Offset::ZERO;
    loop {
        match state.store.scrub(id, from, limits::SCRUB_BYTES).await {
            Ok(Some(next)) => from = next,
            // The end of the partition, or it was dropped meanwhile.
            Ok(None) | Err(StorageError::UnknownPartition { .. }) => return false,
            Err(error) => {
                tracing::warn!(shard = state.index.0, partition = id.0, offset = from.0, %error, "stored records could not be checked");
                return false;
            }
        }
        if state.stops_within(limits::SCRUB_STEP).await {
            return true;
        }
    }
}
