//! Predicts whether retention will delete records as soon as they are restored, because it goes by their timestamps.

use ouzel_broker_core::{Topic, TopicRules};
use ouzel_remote::Backup;
use ouzel_toolkit::host::now_ms;

/// Returns whether the backup, or the newest chunk of a partition, is older than the `retention.ms` of `rules`.
pub(super) fn has_expired(backup: &Backup, topic: &Topic, rules: &TopicRules) -> bool {
    let Some(age_ms) = rules.retention_ms.filter(|_| rules.is_deleting && !topic.is_internal()) else { return false };
    let expired_times = 0..now_ms().saturating_sub_unsigned(age_ms);

    topic.partitions.iter().map(|partition| partition.partition_id).any(|id| {
        let has_records = backup.partitions.get(&id).is_some_and(|partition| partition.start < partition.end);
        let chunk = backup.image.tier_or_default(id).newest;
        let has_old_chunk = chunk.is_some_and(|chunk| expired_times.contains(&chunk.max_timestamp));
        has_records && (has_old_chunk || expired_times.contains(&backup.header.label.time_ms))
    })
}
