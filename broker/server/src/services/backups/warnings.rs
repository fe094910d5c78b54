//! The warnings about the node's bucket and the cluster's backups. None of this sends a request to the bucket.
//!
//! An outage of the bucket is a warning rather than a fault, because clients at the tail of the log do not need the
//! bucket, and a rolling restart must not wait for it.

use ouzel_broker_core::{ClusterKey, MetadataImage};
use ouzel_protocol::native::Finding;
use ouzel_protocol::units::{human_age, human_bytes};
use ouzel_protocol::{NodeId, SetId};

use super::status::KnownStatus;
use super::upkeep::Upkeep;
use crate::peers::calls::BackupStatus;
use crate::shard::bucket::status::{BucketStatus, Outage};
use crate::shard::state::ShardState;

/// The number of intervals without a backup after which the status warns. The alert `OuzelBackupOld` uses the same.
const MISSED_BACKUP_COUNT_MAX: u64 = 3;

/// Returns the warnings about this node, and those about the cluster if this node is the metadata leader.
pub(super) fn collect(state: &ShardState, status: &KnownStatus, upkeep: &Upkeep) -> Vec<Finding> {
    let image = state.topics.image();
    let Some(bucket) = &state.bucket else { return Vec::from_iter(missing_bucket_warning(state.node, &image)) };

    let now_ms = state.shard.wall_ms();
    let mut warnings = access_warnings(state.node, &bucket.status(), now_ms);

    if state.replica(SetId::METADATA).is_none() || state.topics.leaders().leader(SetId::METADATA) == Some(state.node) {
        let interval_ms = image.setting(ClusterKey::BackupIntervalMs);
        warnings.extend(backup_warnings(&status.get(), interval_ms, now_ms));
        if let Some(bytes) = status.awaited_bytes.get() {
            warnings.push(Finding {
                what: format!("the next backup is waiting for {} to be uploaded", human_bytes(bytes)),
                advice: "it starts by itself once the existing records are in the bucket".to_owned(),
            });
        }
        warnings.extend(upkeep.warnings());
    }
    warnings
}

fn missing_bucket_warning(node: NodeId, image: &MetadataImage) -> Option<Finding> {
    if image.bucket_owner().is_none() && image.predecessors().is_empty() {
        return None;
    }
    if image.setting(ClusterKey::BackupIntervalMs) == 0 && image.tiers().all(|(_, tier)| tier.is_empty()) {
        return None;
    }

    Some(Finding {
        what: format!("node {node} has no bucket configured, but the cluster has backups or tiered records"),
        advice: "start it with remote.storage.url, or see docs/guides/tiered-storage.md".to_owned(),
    })
}

fn access_warnings(node: NodeId, status: &BucketStatus, now_ms: i64) -> Vec<Finding> {
    let mut warnings = Vec::new();
    if let Some(Outage { error, since_ms, .. }) = &status.fault {
        let age = human_age(now_ms.abs_diff(*since_ms));
        let what = format!("node {node} cannot use the bucket (failing for {age}): {error}");
        warnings.push(Finding { what, advice: error.fault.remedy().to_owned() });
    }
    if let Some((reason, advice)) = status.access.problem() {
        warnings.push(Finding { what: format!("node {node} is not writing to the bucket: {reason}"), advice });
    }
    warnings
}

fn backup_warnings(status: &BackupStatus, interval_ms: u64, now_ms: i64) -> Vec<Finding> {
    let mut warnings = Vec::new();

    let newest_ms = status.newest.map(|newest| newest.label.time_ms);
    let age_ms = newest_ms.map(|newest_ms| now_ms.abs_diff(newest_ms));
    if interval_ms > 0 && age_ms.is_none_or(|age_ms| age_ms / interval_ms >= MISSED_BACKUP_COUNT_MAX) {
        warnings.push(Finding {
            what: match age_ms {
                Some(age_ms) if newest_ms > Some(now_ms) => {
                    format!("the last backup is dated {} in the future, so a clock is wrong", human_age(age_ms))
                }
                Some(age_ms) => format!("the last backup is {} old", human_age(age_ms)),
                None => "no backup has been found yet".to_owned(),
            },
            advice: "run `ouzel backup create` to take one now, or to see why it fails".to_owned(),
        });
    }

    if let Some(reason) = &status.failure {
        warnings.push(Finding {
            what: format!("a backup failed: {reason}"),
            advice: "earlier backups are kept; run `ouzel backup create` to retry now".to_owned(),
        });
    }

    for what in status.newest.iter().flat_map(|newest| newest.omissions.warnings("the last backup")) {
        let advice = "`ouzel backup verify` lists the partitions; take another backup once they are available and no \
            client is deleting their records";
        warnings.push(Finding { what, advice: advice.to_owned() });
    }
    warnings
}

#[cfg(test)]
mod tests {
    use ouzel_remote::{BackupLabel, Omissions};

    use super::*;
    use crate::peers::calls::MadeBackup;

    #[test]
    fn a_backup_is_late_after_three_intervals_and_the_first_one_immediately() {
        let now_ms = 10_000;
        for (newest_ms, interval_ms, expected) in [
            (Some(7_001), 1_000, None),
            (Some(7_000), 1_000, Some("the last backup is 3s old")),
            (Some(13_000), 1_000, Some("the last backup is dated 3s in the future, so a clock is wrong")),
            (Some(0), 0, None),
            (None, 0, None),
            (None, 60_000, Some("no backup has been found yet")),
        ] {
            let label = newest_ms.map(|time_ms| BackupLabel { time_ms, ..BackupLabel::default() });
            let newest = label.map(|label| MadeBackup { label, omissions: Omissions::default() });
            let found = backup_warnings(&BackupStatus { newest, failure: None }, interval_ms, now_ms);
            assert_eq!(found.first().map(|finding| finding.what.as_str()), expected, "{newest_ms:?}, {interval_ms}");
        }
    }
}
