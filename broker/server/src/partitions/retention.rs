//! Applies retention. Each shard periodically checks the partitions that it stores and deletes their expired segments.
//! `storage/src/cleanup/retention.rs` decides which segments have expired under the topic's settings.

mod tiered;

use std::rc::Rc;
use std::time::Duration;

use futures_util::future::join_all;
use ouzel_broker_core::metadata::internal::SCHEMAS_TOPIC;
use ouzel_broker_core::{ClusterKey, Partition, TopicRules};
use ouzel_protocol::PartitionId;
use ouzel_storage::{Retention, StorageError};

use self::tiered::TieredRetention;
use crate::limits;
use crate::partitions::owner::propose_log_start;
use crate::shard::state::ShardState;

/// A partition with old segments, and its rules.
type RetentionCandidate = (Partition, Retention);

/// Deletes old segments periodically until the broker stops.
pub(crate) async fn keeper(state: Rc<ShardState>) {
    let mut looked = state.shard.now();
    let mut visited_count = 0;
    // A full disk is noticed after one of these short pauses.
    while !state.stops_within(cleanup_pause(&state, 0)).await {
        let stats = state.store.stats();
        if stats.poisoned.is_some() {
            continue;
        }
        state.topics.short_logs.skip_tiered_offsets(&state.store).await;
        if stats.disk_full || state.shard.now() >= looked + cleanup_pause(&state, visited_count) {
            let grace_ms = if stats.disk_full { 0 } else { state.topics.setting(ClusterKey::RetentionCheckMs) };
            visited_count = look(&state, grace_ms).await;
            looked = state.shard.now();
        }
    }
}

/// Returns the pause after a search that has visited this many topics and partitions.
pub(crate) fn cleanup_pause(state: &ShardState, visited_count: usize) -> Duration {
    let pause = limits::CLEANUP_PAUSE_EACH.saturating_mul(visited_count.try_into().unwrap_or(u32::MAX));
    pause.max(limits::CLEANUP_PAUSE_MIN).min(Duration::from_millis(state.topics.setting(ClusterKey::RetentionCheckMs)))
}

/// Ends and deletes the old segments of all partitions. Returns the number of partitions that it has visited.
async fn look(state: &ShardState, grace_ms: u64) -> usize {
    let image = state.topics.image();
    let mut expired = Vec::new();
    let mut checked_count = 0_usize;
    let mut visited_count = 0;
    let mut changed = 0;
    // Committed offsets are not subject to retention: their groups expire them. The registry's topic is always
    // compacted, so it loses nothing here, but its segments have to end in time for deleted schemas to be erased.
    for topic in image.topics().filter(|topic| !topic.is_internal() || topic.name == SCHEMAS_TOPIC) {
        visited_count += topic.partitions.len();
        let ours = |partition: &&_| state.topics.stores(partition);
        for partition in topic.partitions.iter().filter(ours) {
            checked_count += 1;
            if checked_count.is_multiple_of(limits::RETENTION_SLICE_COUNT) {
                state.shard.yield_now().await;
            }
            let id = partition.partition_id;
            let mut keep = retention(topic.config.rules(), id, grace_ms);
            // A mirror's log start follows its source (rule C3).
            if !state.applies_retention() || topic.is_mirror() {
                keep = Retention { bytes_max: None, age_ms_max: None, ..keep };
            }
            let is_due = match TieredRetention::of(state, &image, topic, partition, keep) {
                Some(tiered) => tiered.is_due(),
                None => state.store.has_expired(id, keep),
            };
            // A partition that is not open any more has nothing to delete.
            if is_due.unwrap_or(false) {
                expired.push((*partition, keep));
            }
            if expired.len() >= limits::EXPIRING_COUNT_MAX {
                changed += expire(state, std::mem::take(&mut expired)).await;
            }
        }
    }
    changed += expire(state, expired).await;
    if changed > 0 {
        tracing::info!(shard = state.index.0, partitions = changed, "old segments deleted");
    }
    visited_count
}

/// Deletes the old segments of several partitions concurrently, so that they share journal commits. Returns how many of
/// them have a new log start.
async fn expire(state: &ShardState, expired: Vec<RetentionCandidate>) -> usize {
    let outcomes = join_all(expired.iter().map(|(partition, keep)| expire_one(state, partition, *keep))).await;
    for ((Partition { partition_id: id, .. }, _), outcome) in expired.iter().zip(&outcomes) {
        match outcome {
            Err(StorageError::UnknownPartition { .. } | StorageError::Closing) | Ok(_) => {}
            Err(error) => {
                tracing::error!(shard = state.index.0, partition = id.0, %error, "failed to delete old segments");
            }
        }
    }
    outcomes.iter().filter(|outcome| matches!(outcome, Ok(true))).count()
}

/// Deletes the old segments of one partition. Of its replicas, only the leader moves the log start. A replica
/// with a full disk may get no entries, so it follows the rules by itself. Returns whether the log start has moved.
async fn expire_one(state: &ShardState, partition: &Partition, keep: Retention) -> Result<bool, StorageError> {
    let id = partition.partition_id;
    let before = state.store.log_start(id)?;
    // The log start of a frozen partition is final, and another assignment has another way to raise it.
    let image = state.topics.image();
    let is_settled = |now: &Partition| now.set == partition.set && image.freeze(id).is_none();
    let Some((topic, _, partition)) = image.locate(id).filter(|(.., now)| is_settled(now)) else { return Ok(false) };

    let wanted = match TieredRetention::of(state, &image, topic, partition, keep) {
        Some(tiered) => tiered.roll()?,
        None => state.store.roll(id, keep)?,
    };
    match (wanted, partition.set.filter(|_| !state.store.refuses_appends())) {
        // A follower is refused. After any other failure, the next search tries again.
        (Some(to), Some(set)) => _ = propose_log_start(state, set, id, to).await,
        (Some(to), None) => _ = state.store.advance_log_start(id, to).await?,
        (None, _) => {}
    }
    state.store.tidy(id).await?;
    Ok(state.store.log_start(id)? > before)
}

/// Returns the rules of one partition. `segment.jitter.ms` makes them differ within a topic.
fn retention(rules: &TopicRules, id: PartitionId, grace_ms: u64) -> Retention {
    // The id of the partition determines the jitter, so that it does not change.
    let spread = id.0.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 16;
    let jitter_ms = spread % rules.segment_jitter_ms.min(rules.segment_ms).saturating_add(1);
    // Compaction only rewrites segments that have ended.
    let lag_ms_max = rules.compaction.map_or(u64::MAX, |compaction| compaction.lag_ms_max);
    Retention {
        bytes_max: rules.retention_bytes.filter(|_| rules.is_deleting),
        age_ms_max: rules.retention_ms.filter(|_| rules.is_deleting),
        segment_ms_max: rules.segment_ms.saturating_sub(jitter_ms).min(lag_ms_max),
        grace_ms,
    }
}

#[cfg(test)]
mod tests {
    use ouzel_broker_core::TopicConfig;

    use super::*;

    #[test]
    fn jitter_spreads_the_times_at_which_partitions_end_their_segments() {
        let of = |jitter: &str, id| {
            let config = TopicConfig::from_entries([("segment.ms", "1h"), ("segment.jitter.ms", jitter)]);
            retention(config.expect("legal").rules(), PartitionId(id), 0).segment_ms_max
        };
        assert!((0..100).all(|id| of("0", id) == 3_600_000));
        let times: std::collections::BTreeSet<u64> = (0..100).map(|id| of("10m", id)).collect();
        assert!(times.len() > 90 && times.iter().all(|ms| (3_000_000..=3_600_000).contains(ms)), "{times:?}");
        assert!(of("7d", 5) <= 3_600_000, "more jitter than time");
    }
}
