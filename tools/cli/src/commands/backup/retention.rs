//! Predicts whether retention will delete records as soon as they are restored, because it goes by their timestamps.

use ouzel_broker_core::{Topic, TopicRules};
use ouzel_remote::Backup;
use ouzel_toolkit::host::now_ms;

/// Returns whether the backup, or the newest chunk of a partition, is older than the `retention.ms` of `rules`.
pub(super) fn has_expired(backup: &Backup, topic: &Topic, rules: &TopicRules) -> bool {
    if topic.is_internal() {
        return false;
    }

    topic.partitions.iter().map(|partition| partition.partition_id).any(|id| {
        let has_records = backup.partitions.get(&id).is_some_and(|partition| partition.start < partition.end);
        let chunk = backup.image.tier_or_default(id).newest;
        let has_old_chunk = chunk.is_some_and(|chunk| is_expired(chunk.max_timestamp, rules));
        has_records && (has_old_chunk || is_expired(backup.header.label.time_ms, rules))
    })
}

/// Returns whether a record with this timestamp is older than the `retention.ms` of `rules`.
pub(super) fn is_expired(timestamp_ms: i64, rules: &TopicRules) -> bool {
    let Some(age_ms) = rules.retention_ms else { return false };
    rules.is_deleting && (0..now_ms().saturating_sub_unsigned(age_ms)).contains(&timestamp_ms)
}
