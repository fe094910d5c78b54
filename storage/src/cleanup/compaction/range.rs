//! The part of a log that may be compacted, and whether that is due. Does no I/O. Lives on the owner shard.

use ouzel_protocol::mutation::Mutation;

use super::Compaction;
use crate::cleanup::retention::is_past;
use crate::state::partition::{Partition, Phase, Segment};

/// The segments that may be compacted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct CleanableRange {
    /// Number of segments, from the first one on.
    pub(super) count: usize,
    clean_bytes: u64,
    /// Bytes written since the last run.
    pub(super) dirty_bytes: u64,
    /// Set if one of these bytes is older than the rules allow, or if another replica waits for their compaction.
    is_late: bool,
    /// Set if the retention of the last run's tombstones has passed, and a run would remove one.
    has_expired_tombstones: bool,
}

impl CleanableRange {
    /// Returns the segments that may be compacted once the log is synced up to position `synced`.
    pub(super) fn of(partition: &Partition, synced: u64, rules: Compaction, now_ms: i64) -> Self {
        let mut range = Self::default();
        if partition.phase != Phase::Open {
            return range;
        }
        let last_stable = partition.last_stable();
        let is_stable = last_stable == partition.high_watermark() || Mutation::CompactionPassesStable.is_active();
        let segments = &partition.segments;
        for (segment, next) in
            segments.iter().zip(segments.iter().skip(1)).take_while(|(_, next)| next.base <= rules.end)
        {
            let is_clean = next.base <= partition.compacted_to;
            let newest_ms = segment.times.newest_ms(segment.max_timestamp);
            let is_young = rules.lag_ms_min > 0 && !is_past(newest_ms, rules.lag_ms_min, now_ms);
            if segment.end > synced || (!is_stable && next.base > last_stable) || (is_young && !is_clean) {
                break;
            }
            if is_clean {
                range.clean_bytes += segment.end - segment.start;
            } else {
                range.dirty_bytes += segment.end - segment.start;
                range.is_late |= is_past(segment.times.oldest_ms, rules.lag_ms_max, now_ms);
                range.is_late |= partition.compacted_to < partition.compaction_awaited;
            }
            range.count += 1;
        }
        range.has_expired_tombstones = range.count > 0
            && partition.first_tombstone < rules.tombstones_end.min(partition.compacted_to)
            && partition.delete_horizon_ms.is_some_and(|horizon_ms| horizon_ms <= now_ms);
        range
    }

    /// Returns the share of bytes written since the last run.
    pub(super) fn dirty_ratio(&self) -> f64 {
        self.dirty_bytes as f64 / (self.clean_bytes + self.dirty_bytes).max(1) as f64
    }

    /// Returns whether a run could remove anything.
    pub(super) fn has_work(&self) -> bool {
        self.dirty_bytes > 0 || self.has_expired_tombstones
    }

    pub(super) fn is_due(&self, rules: Compaction) -> bool {
        self.dirty_ratio() > rules.dirty_ratio_min || self.is_late || self.has_expired_tombstones
    }
}

/// Splits segments into groups that fit into one segment each, and whose appends span at most `span_ms_max`.
pub(super) fn grouped(segments: &[Segment], segment_bytes: u64, span_ms_max: u64) -> Vec<&[Segment]> {
    let mut groups = Vec::new();
    let mut from = 0;
    let mut sum = 0;
    for (index, segment) in segments.iter().enumerate() {
        let bytes = segment.end - segment.start;
        let is_apart = is_past(segments[from].times.first_append_ms, span_ms_max, segment.times.last_append_ms);
        if index > from && (sum + bytes > segment_bytes || is_apart) {
            groups.push(&segments[from..index]);
            (from, sum) = (index, 0);
        }
        sum += bytes;
    }
    if from < segments.len() {
        groups.push(&segments[from..]);
    }
    groups
}

#[cfg(test)]
mod tests {
    use ouzel_protocol::Offset;

    use super::*;
    use crate::cleanup::retention::tests::partition;

    const MIB: u64 = 1 << 20;
    const DAY: i64 = 86_400_000;

    #[test]
    fn compaction_stops_before_the_last_segment_and_before_young_records() {
        let mut partition = partition(&[1, 2, 3 * DAY, 4 * DAY, 5 * DAY]);
        let extent = |partition: &Partition, lag_ms_min| {
            CleanableRange::of(partition, partition.synced, Compaction { lag_ms_min, ..Compaction::EAGER }, 5 * DAY)
        };
        let all = extent(&partition, 0);
        assert_eq!((all.count, all.clean_bytes, all.dirty_bytes), (4, 0, 4 * MIB));
        assert_eq!(extent(&partition, 2 * DAY as u64 - 1).count, 3);
        assert_eq!(extent(&partition, 2 * DAY as u64).count, 2);
        let up_to = |end| CleanableRange::of(&partition, partition.synced, Compaction { end, ..Compaction::EAGER }, 0);
        assert_eq!([Offset(19), Offset(20)].map(|end| up_to(end).count), [1, 2]);
        partition.compacted_to = Offset(25);
        let rest = extent(&partition, 0);
        assert_eq!(
            (rest.clean_bytes, rest.dirty_bytes),
            (2 * MIB, 2 * MIB),
            "a part that is new makes a segment dirty"
        );
        partition.phase = Phase::Closed;
        assert_eq!(extent(&partition, 0).count, 0);
    }

    #[test]
    fn small_segments_are_joined_up_to_the_size_of_one_and_within_a_span_of_time() {
        let partition = partition(&[1, 2, 3, 4, 5]);
        let segments: Vec<Segment> = partition.segments.iter().cloned().collect();
        let counts = |bytes| grouped(&segments, bytes, u64::MAX).iter().map(|group| group.len()).collect::<Vec<_>>();
        assert_eq!(counts(1), [1; 5]);
        assert_eq!(counts(2 * MIB), [2, 2, 1]);
        assert_eq!(counts(100 * MIB), [5]);
        assert_eq!(grouped(&segments, 100 * MIB, 2).len(), 2);
        assert!(grouped(&[], 1, 1).is_empty());
    }
}
