//! Answers OffsetForLeaderEpoch on the partition's owner. Clients ask where a leader epoch ends in order to find out
//! whether records that they have read were truncated (KIP-320).

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use ouzel_protocol::{ErrorCode, LeaderEpoch, PartitionIndex, TopicId};
use ouzel_runtime::pace;

use crate::partitions::log::PartitionLog;
use crate::requests::error_map;
use crate::requests::partition_requests::{EpochEnd, PartitionRef};
use crate::shard::leader_wait::LeaderWait;
use crate::shard::state::ShardState;

/// Returns the ends of these epochs, in the order of the requests. Each epoch is searched for once, even if several
/// requests ask for it: a search may read from disk, and a client can send many of them at little cost.
pub(crate) async fn ends(state: &ShardState, requests: &[(PartitionRef, LeaderEpoch)]) -> Vec<EpochEnd> {
    let mut found: BTreeMap<(TopicId, PartitionIndex, LeaderEpoch), EpochEnd> = BTreeMap::new();
    let leader_wait = LeaderWait::begin(state);
    let mut ends = Vec::with_capacity(requests.len());
    for (at, epoch) in requests {
        let end = match found.entry((at.topic_id, at.partition, *epoch)) {
            Entry::Occupied(known) => *known.get(),
            Entry::Vacant(free) => {
                *free.insert(end(state, leader_wait, *at, *epoch).await.unwrap_or_else(EpochEnd::refused))
            }
        };
        ends.push(end);
        pace().await;
    }
    ends
}

/// Returns the end of one epoch, once a majority has confirmed that this shard leads.
pub(crate) async fn end(
    state: &ShardState,
    leader_wait: LeaderWait,
    at: PartitionRef,
    epoch: LeaderEpoch,
) -> Result<EpochEnd, ErrorCode> {
    let partition = leader_wait.current(state, at).await?;
    let log = PartitionLog::new(state, partition.partition_id);
    let current = partition.leader_epoch;
    let high_watermark = log.offsets().map_err(|error| error_map::of_storage(&error))?.high_watermark;

    let (_, topic) = state.topics.owned_with_topic(at)?;
    if topic.is_restoring() {
        return Err(ErrorCode::TopicRestoring);
    }

    let end = match epoch.cmp(&current) {
        // An epoch with this number has not begun.
        Ordering::Greater => None,
        Ordering::Equal => Some((epoch, high_watermark)),
        Ordering::Less => Some(match topic.end_of_earlier_epoch(at.partition, epoch) {
            Some(end) => (epoch, end.min(high_watermark)),
            None => log.epoch_end(epoch, || state.topics.check_still_owned(at, partition)).await?,
        }),
    };
    Ok(EpochEnd { error: ErrorCode::None, current, end })
}
