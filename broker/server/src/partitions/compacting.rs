//! Runs compaction: searches the partitions of this shard periodically for those that are worth it, and compacts one at
//! a time, the one with the largest share of new bytes first. `storage/src/cleanup/compaction.rs` does the work. Lives
//! on every shard, for the partitions it owns.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use ouzel_broker_core::{CompactionRules, Topic};
use ouzel_protocol::{Offset, PartitionId, PartitionIndex};
use ouzel_runtime::Instant;
use ouzel_storage::{Compaction, CompactionResult, StorageError};

use crate::limits;
use crate::shard::state::ShardState;

/// A partition that is worth compacting.
struct CompactionCandidate {
    id: PartitionId,
    /// Name of the topic, and the partition index.
    name: (String, u32),
    rules: Compaction,
    dirty_ratio: f64,
}

/// Compacts partitions until the broker stops. `snapshot_offset` returns the offset up to which a snapshot covers a
/// partition of committed offsets; `None` if that is not known now. Later tombstones must stay.
pub(crate) async fn compactor(state: Rc<ShardState>, snapshot_offset: impl Fn(PartitionIndex) -> Option<Offset>) {
    let pause = Duration::from_millis(state.topic_defaults.retention_check_ms).min(limits::COMPACTION_PAUSE);
    // Damaged partitions, with the times of their next attempts: each attempt reads the partition and logs an error.
    let mut damaged: BTreeMap<PartitionId, Instant> = BTreeMap::new();
    while !state.stops_within(pause).await {
        damaged.retain(|_, retry_at| state.shard.now() < *retry_at);
        for due in look(&state, &snapshot_offset).await {
            if damaged.contains_key(&due.id) {
                continue;
            }
            // Compaction needs space before it frees any. On a full disk, retention has to free some first.
            if state.stopping.is_set() || state.store.stats().disk_full {
                break;
            }
            let begun = state.shard.now();
            let outcome = state.store.compact(due.id, due.rules).await;
            if let Err(StorageError::DamagedRecords { .. } | StorageError::Corrupt { .. }) = &outcome {
                damaged.insert(due.id, state.shard.now() + limits::COMPACTION_RETRY);
            }
            tell(&state, &due, state.shard.now() - begun, outcome);
        }
    }
}

/// Returns the partitions that are worth compacting, the one with the largest share of new bytes first.
async fn look(
    state: &ShardState,
    snapshot_offset: &impl Fn(PartitionIndex) -> Option<Offset>,
) -> Vec<CompactionCandidate> {
    let image = state.topics.image();
    let mut found = Vec::new();
    let mut checked_count = 0_usize;
    for topic in image.topics() {
        let Some(rules) = rules_of(topic) else { continue };
        for (index, partition) in (0..).zip(&topic.partitions).filter(|(_, partition)| state.topics.stores(partition)) {
            checked_count += 1;
            if checked_count.is_multiple_of(limits::RETENTION_SLICE_COUNT) {
                state.shard.yield_now().await;
            }
            let tombstones_end = match topic.is_internal() {
                // A replica that is behind may still have the values that the tombstones delete.
                _ if state.topics.leaders().in_sync(&image, partition).count() < image.replicas(partition).len() => {
                    Some(Offset::ZERO)
                }
                true => snapshot_offset(PartitionIndex(index)).or(partition.set.map(|_| Offset::ZERO)),
                false => Some(Offset(u64::MAX)),
            };
            let Some(tombstones_end) = tombstones_end else { continue };
            let rules = Compaction {
                dirty_ratio_min: f64::from(rules.dirty_ratio_min_ppm) / 1e6,
                lag_ms_min: rules.lag_ms_min,
                lag_ms_max: rules.lag_ms_max,
                tombstone_ms: rules.tombstone_ms,
                tombstones_end,
            };
            let id = partition.partition_id;
            // A partition that is not open any more has nothing to compact.
            if let Ok(Some(dirty_ratio)) = state.store.compaction_due(id, rules) {
                found.push(CompactionCandidate { id, name: (topic.name.clone(), index), rules, dirty_ratio });
            }
        }
    }
    found.sort_by(|one, other| other.dirty_ratio.total_cmp(&one.dirty_ratio));
    found
}

/// Returns the rules of a compacted topic. The broker's own topics are always compacted.
fn rules_of(topic: &Topic) -> Option<CompactionRules> {
    let rules = topic.config.rules();
    if topic.is_internal() { Some(rules.compaction_if_compacted()) } else { rules.compaction }
}

fn tell(
    state: &ShardState,
    due: &CompactionCandidate,
    took: Duration,
    outcome: Result<CompactionResult, StorageError>,
) {
    let shard = state.index.0;
    let (topic, partition) = &due.name;
    match outcome {
        Ok(CompactionResult { bytes_before, bytes_after, records_removed, keys }) => {
            let ms = took.as_millis();
            tracing::info!(shard, %topic, partition, bytes_before, bytes_after, records_removed, keys, ms, "compacted");
        }
        // The partition was dropped, or retention deleted segments meanwhile.
        Err(StorageError::UnknownPartition { .. } | StorageError::Closing) => {}
        Err(error) => tracing::error!(shard, %topic, partition, %error, "compaction failed; the log is unchanged"),
    }
}
