//! The warnings about partitions whose tier cannot be uploaded, expired or read, for example because a chunk is lost.
//! Each warning names a remedy. An outage of the bucket affects all partitions, so it is reported once for the node.

use ouzel_protocol::PartitionId;
use ouzel_protocol::native::Finding;
use ouzel_runtime::Instant;

use crate::partitions::log::unreadable_chunks;
use crate::shard::lost_chunk;
use crate::shard::report::WARNING_COUNT_MAX;
use crate::shard::state::ShardState;

/// The reason why uploads or retention make no progress on a partition.
#[derive(Clone, Debug)]
pub(super) struct Stuck {
    /// The rest of a sentence that starts with the partition's name, such as "cannot upload: ...".
    pub(super) problem: String,
    pub(super) remedy: String,
    pub(super) has_unreadable_chunk: bool,
    pub(super) attempted_at: Instant,
}

/// Returns the warnings about the first few unreadable partitions, and then about the first few `stuck` ones.
pub(super) fn warnings(state: &ShardState, stuck: impl Iterator<Item = (PartitionId, Stuck)>) -> Vec<Finding> {
    let image = state.topics.image();
    let unreadable = unreadable_chunks(state).into_iter().filter_map(|(id, error)| {
        let (topic, index, _) = image.locate(id)?;
        let what = format!("partition {index} of {} cannot be read from the bucket: {error}", topic.name);
        Some(Finding { what, advice: lost_chunk::remedy(state, id, &error) })
    });
    let stuck = stuck.filter_map(|(id, Stuck { problem, remedy, .. })| {
        let (topic, index, _) = image.locate(id)?;
        Some(Finding { what: format!("partition {index} of {} {problem}", topic.name), advice: remedy })
    });

    unreadable.take(WARNING_COUNT_MAX).chain(stuck.take(WARNING_COUNT_MAX)).collect()
}
