//! The warnings and the numbers about the bucket and the backups. An outage is no problem: clients at the tail do not
//! need the bucket, so a rolling restart must not wait for it. A lost chunk is one, and its warning names the remedy.
//! Sends no request to the bucket. Runs on every shard.

use ouzel_broker_core::ClusterKey;
use ouzel_protocol::native::Finding;
use ouzel_protocol::peer::BackupStatus;
use ouzel_protocol::units::human_age;
use ouzel_protocol::{NodeId, SetId, ShardIndex};
use ouzel_remote::overtaken_warning;

use crate::partitions::log::unreadable_chunks;
use crate::shard::bucket::status::{BucketStatus, Outage};
use crate::shard::lost_chunk;
use crate::shard::report::WARNING_COUNT_MAX;
use crate::shard::state::ShardState;

/// Intervals without a backup after which the status warns, as the alert `OuzelBackupOld` does.
const MISSED_BACKUP_COUNT_MAX: u64 = 3;

/// The numbers of one shard about the bucket.
#[derive(Debug)]
pub struct BucketSnapshot {
    /// The requests and the faults of the whole node.
    pub status: BucketStatus,
    /// The bytes that the shard has yet to upload as a leader.
    pub untiered_bytes: u64,
    /// The partitions in which a read has met a missing or damaged chunk.
    pub unreadable_partitions: usize,
    /// The time of the newest backup, in milliseconds since 1970. Only shard 0 knows it.
    pub last_backup_ms: Option<i64>,
}

/// Returns the numbers of this shard, if the node has a bucket.
pub(crate) fn snapshot(state: &ShardState) -> Option<BucketSnapshot> {
    Some(BucketSnapshot {
        status: state.bucket.as_ref()?.status(),
        untiered_bytes: state.uploads.untiered_bytes.get(),
        unreadable_partitions: unreadable_chunks(state).len(),
        last_backup_ms: state.backups.status().newest_ms,
    })
}

/// Returns the warnings about this shard's partitions. Shard 0 adds those about the node and the cluster.
pub(super) fn warnings(state: &ShardState) -> Vec<Finding> {
    let mut warnings = if state.index == ShardIndex(0) { of_node(state) } else { Vec::new() };
    warnings.extend(of_partitions(state));
    warnings
}

fn of_node(state: &ShardState) -> Vec<Finding> {
    let image = state.topics.image();
    let interval_ms = image.setting(ClusterKey::BackupIntervalMs);
    let Some(bucket) = &state.bucket else {
        let needs_one = || interval_ms > 0 || image.tiers().any(|(_, tier)| !tier.is_empty());
        let had_one = image.bucket_owner().is_some() || !image.predecessors().is_empty();
        return Vec::from_iter((had_one && needs_one()).then(|| Finding {
            what: format!(
                "node {} has no bucket configured, but the cluster has backups or tiered records",
                state.node
            ),
            advice: "start it with remote.storage.url, or see docs/guides/tiered-storage.md".to_owned(),
        }));
    };

    let now_ms = state.shard.wall_ms();
    let mut warnings = of_access(state.node, &bucket.status(), now_ms);
    // One node speaks for the cluster.
    if state.replica(SetId::METADATA).is_none() || state.topics.leaders().leader(SetId::METADATA) == Some(state.node) {
        warnings.extend(of_backups(&state.backups.status(), state.backups.overtaken_count.get(), interval_ms, now_ms));
        warnings.extend(image.predecessors().iter().map(|old| Finding {
            what: format!("the cluster still reads chunks from cluster {old}"),
            advice: "keep the old cluster's folder in the bucket until the chunks have been copied".to_owned(),
        }));
        warnings.extend(state.backups.takeover_failure.borrow().iter().map(|reason| Finding {
            what: format!("the cluster cannot copy chunks from the cluster it was restored from: {reason}"),
            advice: "the copy is retried every minute".to_owned(),
        }));
        warnings.extend(
            state.backups.deletion_failure.borrow().iter().map(|reason| Finding {
                what: format!("unused objects could not be deleted from the bucket: {reason}"),
                advice: "the next cleanup will try again; if a backup is damaged, delete it by hand or let it expire"
                    .to_owned(),
            }),
        );
    }
    warnings
}

fn of_access(node: NodeId, status: &BucketStatus, now_ms: i64) -> Vec<Finding> {
    let outage = status.fault.as_ref().map(|Outage { error, since_ms, .. }| {
        let age = human_age(now_ms.abs_diff(*since_ms));
        let what = format!("node {node} cannot use the bucket (failing for {age}): {error}");
        Finding { what, advice: error.fault.remedy().to_owned() }
    });
    let refusal = status.access.problem().map(|(reason, advice)| Finding {
        what: format!("node {node} is not writing to the bucket: {reason}"),
        advice,
    });
    outage.into_iter().chain(refusal).collect()
}

fn of_backups(status: &BackupStatus, overtaken_count: u32, interval_ms: u64, now_ms: i64) -> Vec<Finding> {
    let age_ms = status.newest_ms.map(|newest_ms| now_ms.abs_diff(newest_ms));
    let is_late = interval_ms > 0 && age_ms.is_none_or(|age_ms| age_ms / interval_ms >= MISSED_BACKUP_COUNT_MAX);
    let late = is_late.then(|| Finding {
        what: match age_ms {
            Some(age_ms) => format!("the last backup is {} old", human_age(age_ms)),
            None => "no backup has been found yet".to_owned(),
        },
        advice: "run `ouzel backup create` to take one now, or to see why it fails".to_owned(),
    });
    let failed = status.failure.as_ref().map(|reason| Finding {
        what: format!("a backup failed: {reason}"),
        advice: "earlier backups are kept; run `ouzel backup create` to retry now".to_owned(),
    });
    let overtaken = overtaken_warning("the last backup", overtaken_count).map(|what| Finding {
        what,
        advice:
            "`ouzel backup verify` lists the partitions; take another backup while no client is deleting records from \
             them"
                .to_owned(),
    });
    late.into_iter().chain(failed).chain(overtaken).collect()
}

fn of_partitions(state: &ShardState) -> Vec<Finding> {
    let image = state.topics.image();
    let unreadable = unreadable_chunks(state).into_iter().filter_map(|(id, error)| {
        let (topic, index, _) = image.locate(id)?;
        let topic = &topic.name;
        Some(Finding {
            what: format!("partition {index} of {topic} cannot be read from the bucket: {error}"),
            advice: lost_chunk::remedy(state, id, &error),
        })
    });
    let stuck = state.uploads.obstacles().into_iter().filter_map(|(id, obstacle)| {
        let (topic, index, _) = image.locate(id)?;
        let what = format!("partition {index} of {} {}", topic.name, obstacle.problem);
        Some(Finding { what, advice: obstacle.remedy })
    });
    unreadable.take(WARNING_COUNT_MAX).chain(stuck.take(WARNING_COUNT_MAX)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backup_is_late_after_three_intervals_and_the_first_one_at_once() {
        let now_ms = 10_000;
        for (newest_ms, interval_ms, expected) in [
            (Some(7_001), 1_000, None),
            (Some(7_000), 1_000, Some("the last backup is 3s old")),
            (Some(0), 0, None),
            (None, 0, None),
            (None, 60_000, Some("no backup has been found yet")),
        ] {
            let found = of_backups(&BackupStatus { newest_ms, failure: None }, 0, interval_ms, now_ms);
            assert_eq!(found.first().map(|finding| finding.what.as_str()), expected, "{newest_ms:?}, {interval_ms}");
        }
    }
}
