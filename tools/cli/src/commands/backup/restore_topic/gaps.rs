//! Decides where each partition of a restored topic continues (rule K18).
//!
//! The records that were produced after the backup are gone, but running consumers and outside systems still remember
//! their offsets. They would skip any new record that got one of those, so the restore leaves them empty.

use ouzel_broker_core::Topic;
use ouzel_broker_core::limits::GAP_COUNT_MAX;
use ouzel_protocol::native::OffsetGap;
use ouzel_protocol::units::counted;
use ouzel_protocol::{Offset, PartitionIndex};
use ouzel_remote::Backup;

/// More records than one partition can take in a millisecond, since a single core appends them.
const RECORDS_PER_MS_MAX: u64 = 100_000;
/// The time by which our clock may be behind the one that has dated the backup.
const CLOCK_SKEW_MS_MAX: u64 = 60_000;
/// More records than a partition ever has. This keeps offsets exact in JavaScript, even after a very old backup.
const ESTIMATE_MAX: u64 = 1 << 48;
/// The most partitions whose gaps are printed, unless the output is JSON.
const PRINTED_COUNT_MAX: usize = 10;

/// Returns the gap of each partition. `deleted_ends` is the cluster's proof of where earlier topics have ended, and
/// without one we assume that producers have run at full speed ever since the backup.
pub(super) fn plan(backup: &Backup, topic: &Topic, deleted_ends: &[Option<Offset>], now_ms: i64) -> Vec<OffsetGap> {
    let age_ms = now_ms.abs_diff(backup.header.label.time_ms).saturating_add(CLOCK_SKEW_MS_MAX);
    let estimate = age_ms.saturating_mul(RECORDS_PER_MS_MAX).min(ESTIMATE_MAX);

    let gaps = (0..).map(PartitionIndex).zip(deleted_ends).map(|(partition, proven)| {
        // The backup does not have the partitions that were added after it.
        let start = topic.partition(partition).map_or(Offset::ZERO, |one| backup.partitions[&one.partition_id].end);
        OffsetGap { partition, start, end: proven.unwrap_or(start + estimate).max(start) }
    });
    gaps.collect()
}

/// Returns the gaps that the restored topic has to remember: the new ones, and as many as fit of those that it already
/// had in the backup.
pub(super) fn with_earlier(backup: &Backup, topic: &Topic, new: &[OffsetGap]) -> Vec<OffsetGap> {
    let earlier = topic.indexed().flat_map(|(partition, stored)| {
        let log = &backup.partitions[&stored.partition_id];
        topic.gaps(partition).iter().filter(|gap| gap.start < gap.end && log.start < gap.end && gap.end <= log.end)
    });
    let mut all = Vec::from_iter(new.iter().chain(earlier).take(GAP_COUNT_MAX).copied());
    all.sort_by_key(|gap| (gap.partition, gap.start, gap.end));
    all
}

/// Describes the gaps that are not empty, in a few lines.
pub(super) fn describe(gaps: &[OffsetGap], deleted_ends: &[Option<Offset>]) -> Vec<String> {
    let gaps = Vec::from_iter(gaps.iter().filter(|gap| gap.start < gap.end));
    if gaps.is_empty() {
        return vec!["there is no gap: new records follow the restored ones".to_owned()];
    }

    let is_estimate = |partition: PartitionIndex| deleted_ends[partition.0 as usize].is_none();
    let mut lines = vec![
        "any records from after the backup were not restored, and new ones do not reuse their offsets:".to_owned(),
    ];
    for OffsetGap { partition, start, end } in gaps.iter().take(PRINTED_COUNT_MAX) {
        let reason = if is_estimate(*partition) { ", because its last offset is unknown" } else { "" };
        let size = counted(end.0 - start.0, "offset");
        lines
            .push(format!("  partition {partition} continues at {end}, after a gap of {size} from {start} on{reason}"));
    }
    if gaps.len() > PRINTED_COUNT_MAX {
        lines.push(format!(
            "  and {} more; `ouzel topic describe` shows where they end",
            gaps.len() - PRINTED_COUNT_MAX
        ));
    }
    lines
}
