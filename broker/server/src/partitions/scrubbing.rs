//! Scrubs the partitions that this shard stores. It keeps re-reading their records at a slow pace, so that damage is
//! found and logged before a consumer needs them. The checks themselves are in `storage/src/read.rs`.
//!
//! Each round starts at a random position, so a node that restarts before it finishes a round still covers all records
//! over time.

use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use ouzel_broker_core::ClusterKey;
use ouzel_protocol::{Offset, PartitionId};
use ouzel_runtime::pace;
use ouzel_storage::StorageError;

use crate::limits;
use crate::shard::state::ShardState;

const NO_END: Offset = Offset(u64::MAX);

/// Scrubs all partitions of this shard periodically until the broker stops.
pub(crate) async fn scrubber(state: Rc<ShardState>) {
    let mut pause =
        Duration::from_millis(state.topics.setting(ClusterKey::RetentionCheckMs)).min(limits::SCRUB_DELAY_MAX);
    while !state.stops_within(pause).await {
        let image = state.topics.image();
        let ours =
            image.topics().flat_map(|topic| &topic.partitions).filter(|partition| state.topics.stores(partition));
        let partitions: Vec<PartitionId> = ours.map(|partition| partition.partition_id).collect();
        drop(image);
        let offsets = |id| Some(state.store.offsets(id).ok()?.visible());
        for (id, offsets) in round(&partitions, offsets, || state.shard.random() as u64) {
            // The scrub of an empty partition never waits.
            pace().await;
            if state.stopping.is_set() || scrub(&state, id, offsets).await {
                return;
            }
        }
        pause = limits::SCRUB_PAUSE;
    }
}

/// Returns the steps of one round: all offsets of all partitions, from a random one on and around to it.
fn round(
    partitions: &[PartitionId],
    offsets_of: impl Fn(PartitionId) -> Option<Range<Offset>>,
    random: impl Fn() -> u64,
) -> Vec<(PartitionId, Range<Offset>)> {
    let (before, rest) = partitions.split_at((random() % partitions.len().max(1) as u64) as usize);
    let Some((&first, after)) = rest.split_first() else { return Vec::new() };
    let Range { start, end } = offsets_of(first).unwrap_or_default();
    let cut = Offset(start.0 + random() % end.0.saturating_sub(start.0).max(1));
    let others = after.iter().chain(before).map(|id| (*id, Offset::ZERO..NO_END));
    [(first, cut..NO_END)].into_iter().chain(others).chain([(first, Offset::ZERO..cut)]).collect()
}

/// Scrubs offsets of one partition. Returns true if the broker stops.
async fn scrub(state: &ShardState, id: PartitionId, Range { start: mut from, end }: Range<Offset>) -> bool {
    if let Err(error @ StorageError::Io { .. }) = state.store.check_files(id).await {
        tracing::warn!(shard = state.index.0, partition = id.0, %error, "scrubbing could not list a partition's files");
    }
    while from < end {
        let bytes_before = state.store.stats().scrubbed_bytes;
        match state.store.scrub(id, from, limits::SCRUB_BYTES).await {
            Ok(Some(next)) => from = next,
            // The end of the partition, or it was dropped meanwhile.
            Ok(None) | Err(StorageError::UnknownPartition { .. }) => return false,
            Err(error) => {
                tracing::warn!(
                    shard = state.index.0, partition = id.0, offset = from.0, %error,
                    "scrubbing could not check stored records"
                );
                return false;
            }
        }

        // A read takes at least one whole batch, so it may be much larger than we asked for.
        let read_bytes = state.store.stats().scrubbed_bytes - bytes_before;
        if state.stops_within(limits::scrub_pause(read_bytes.max(limits::SCRUB_BYTES as u64))).await {
            return true;
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_round_can_begin_at_any_record_and_has_each_once() {
        let partitions = [1, 2, 3].map(PartitionId);
        let mut beginnings = std::collections::BTreeSet::new();
        for random in 0..12 {
            let steps = round(&partitions, |_| Some(Offset(10)..Offset(14)), || random);
            beginnings.insert((steps[0].0, steps[0].1.start));
            for (id, offset) in partitions.iter().flat_map(|id| (10..14).map(move |offset| (id, Offset(offset)))) {
                assert_eq!(steps.iter().filter(|(of, offsets)| of == id && offsets.contains(&offset)).count(), 1);
            }
        }
        assert_eq!(beginnings.len(), 12);
        assert!(round(&[], |_| None, || 7).is_empty());
    }
}
