//! Metrics of the bucket and the backups. A node without a bucket has none of them.

use std::sync::Arc;
use std::time::UNIX_EPOCH;

use ouzel_broker::admin::{BucketSnapshot, ShardSnapshot, View};
use ouzel_broker::{RequestCounts, WriteAccess};
use ouzel_broker_core::ClusterKey;

use super::table::{self, Metric};
use super::text::Text;

type Value = fn(&RequestCounts) -> u64;

static REQUEST_VALUES: &[(&Metric, Value)] = &[
    (&table::BUCKET_REQUESTS, |counts| counts.count),
    (&table::BUCKET_FAILURES, |counts| counts.failures),
    (&table::BUCKET_BYTES, |counts| counts.bytes),
];

pub(super) fn write(text: &mut Text, shards: &[Arc<ShardSnapshot>], view: &View) {
    let Some(first) = shards.first() else { return };
    let Some(BucketSnapshot { status, last_backup, .. }) = &first.bucket else { return };

    let is_writable = status.fault.is_none() && status.access == WriteAccess::Granted;
    text.family(&table::BUCKET_UP).sample(&[], u8::from(is_writable));
    for (metric, value) in REQUEST_VALUES {
        let mut family = text.family(metric);
        status.requests.iter().for_each(|counts| family.sample(&[counts.request.name()], value(counts)));
    }

    let parts = || shards.iter().filter_map(|shard| shard.bucket.as_ref());
    text.family(&table::BUCKET_MEMORY).sample(&[], parts().map(|part| part.memory_bytes).sum::<usize>());
    text.family(&table::BUCKET_UNREADABLE).sample(&[], parts().map(|part| part.unreadable_partitions).sum::<usize>());
    text.family(&table::UNTIERED).sample(&[], parts().map(|part| part.untiered_bytes).sum::<u64>());

    // A backup that is dated in the future must not silence the alert until that time has come.
    let now_ms = UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as i64;
    let age_ms = now_ms.abs_diff(last_backup.map_or(0, |backup| backup.label.time_ms));
    text.family(&table::BACKUP_AGE).sample(&[], age_ms as f64 / 1e3);
    text.family(&table::BACKUP_STALE).sample(&[], last_backup.map_or(0, |backup| backup.omissions.stale_count));
    text.family(&table::BACKUP_INTERVAL).sample(&[], view.image.setting(ClusterKey::BackupIntervalMs) as f64 / 1e3);
}
