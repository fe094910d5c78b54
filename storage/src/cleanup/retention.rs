//! Retention: decides which segments of a partition are too old or too many, and deletes them. It deletes whole
//! segments, oldest first: the log start moves durably, then the files are removed. The caller derives the rules
//! ([`Retention`]) from the topic. Lives on the owner shard.
//!
//! Ages count from times that are stored with the records (`format/segment_times.rs`). Timestamps in the far past
//! make every segment old at once. So a segment has a grace after its first append, and timestamps alone end only one
//! segment in each period of [`Retention::segment_ms_max`].

use std::rc::Rc;

use ouzel_protocol::{Offset, PartitionId};

use crate::cleanup::delete::{advance_log_start, remove_below_log_start};
use crate::core::Core;
use crate::error::StorageError;
use crate::state::partition::{Partition, Phase, Segment, SharedPartition};
use crate::write::sync::sync_partition;
use crate::write::write_back::write_back_partition;

/// The rules for one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Retention {
    /// Size limit in bytes. The oldest segment is deleted while the others have at least this size; `None` for no
    /// limit.
    pub bytes_max: Option<u64>,
    /// Age limit of a segment's newest record, in milliseconds. Older segments are deleted; `None` for no limit.
    pub age_ms_max: Option<u64>,
    /// Age of its oldest record at which the active segment is ended even if it is not full, in milliseconds.
    pub segment_ms_max: u64,
    /// Time after a segment's first append for which its age does not count, in milliseconds. A tenth of an age limit
    /// applies if that is shorter.
    pub grace_ms: u64,
}

impl Retention {
    /// The rules that change nothing.
    pub const KEEP_ALL: Self = Self { bytes_max: None, age_ms_max: None, segment_ms_max: u64::MAX, grace_ms: 0 };

    /// Returns whether a record of `segment` with the time `record_ms` is older than `most`, and the grace is over.
    fn is_old(self, segment: &Segment, record_ms: i64, most: u64, now_ms: i64) -> bool {
        let grace_ms = self.grace_ms.min(most / 10);
        is_past(record_ms, most, now_ms) && segment.times.first_append_ms.saturating_add_unsigned(grace_ms) <= now_ms
    }

    fn has_expired(self, segment: &Segment, now_ms: i64) -> bool {
        let newest_ms = segment.times.newest_ms(segment.max_timestamp);
        self.age_ms_max.is_some_and(|most| self.is_old(segment, newest_ms, most, now_ms))
    }
}

/// The steps that retention takes for one partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Plan {
    ends_segment: bool,
    /// The new log start.
    log_start: Option<Offset>,
    /// Set if segments below the log start still exist.
    has_leftovers: bool,
}

impl Plan {
    fn is_empty(self) -> bool {
        self == Self::default()
    }
}

/// Moves the times of a partition that are in the future to the present, so that a clock that was wrong keeps no
/// records.
pub(crate) fn clamp_times(partition: &mut Partition, now_ms: i64) {
    partition.rolled_ms = partition.rolled_ms.map(|rolled_ms| rolled_ms.min(now_ms));
    for segment in &mut partition.segments {
        segment.times.clamp_to(now_ms);
    }
}

fn plan(partition: &Partition, keep: Retention, now_ms: i64) -> Plan {
    let mut plan = Plan::default();
    if partition.phase != Phase::Open {
        return plan;
    }
    let segments = &partition.segments;
    if let Some(active) = segments.back()
        && active.end > active.start
    {
        let is_due = keep.is_old(active, active.times.oldest_ms, keep.segment_ms_max, now_ms)
            && partition.rolled_ms.is_none_or(|rolled_ms| is_past(rolled_ms, keep.segment_ms_max, now_ms));
        // A request may have deleted all records. Their space is freed only with their segment.
        let is_deleted = partition.log_start >= partition.end_offset;
        plan.ends_segment = is_due || is_deleted || keep.has_expired(active, now_ms);
    }
    let mut bytes_left = partition.stored_bytes();
    let ended_count = segments.len() - usize::from(!plan.ends_segment && !segments.is_empty());
    for (index, segment) in segments.iter().enumerate().take(ended_count) {
        // The stored bytes include the padding behind a segment.
        let bytes = segments.get(index + 1).map_or(segment.end, |next| next.start) - segment.start;
        let is_beyond = keep.bytes_max.is_some_and(|most| bytes_left.saturating_sub(bytes) >= most);
        if !(is_beyond || keep.has_expired(segment, now_ms)) || segment.end_offset > partition.high_watermark() {
            break;
        }
        bytes_left = bytes_left.saturating_sub(bytes);
        // Compaction may have removed the last records of the segment.
        let end_offset = segments.get(index + 1).map_or(segment.end_offset, |next| next.base);
        plan.log_start = Some(end_offset).filter(|end| *end > partition.log_start);
    }
    plan.has_leftovers = segments.get(1).is_some_and(|second| second.base <= partition.log_start);
    plan
}

/// Returns whether more than `most` milliseconds have passed since `since_ms`.
pub(crate) fn is_past(since_ms: i64, most: u64, now_ms: i64) -> bool {
    now_ms.checked_sub(since_ms).and_then(|age| u64::try_from(age).ok()).is_some_and(|age| age > most)
}

/// See [`crate::Store::has_expired`].
pub(crate) fn has_expired(core: &Core, id: PartitionId, keep: Retention) -> Result<bool, StorageError> {
    let handle = core.partitions.find(id)?;
    let now_ms = core.shard.wall_ms();
    clamp_times(&mut handle.borrow_mut(), now_ms);
    let is_due = !plan(&handle.borrow(), keep, now_ms).is_empty();
    Ok(is_due)
}

/// See [`crate::Store::expire`].
pub(crate) async fn expire(core: &Rc<Core>, id: PartitionId, keep: Retention) -> Result<Offset, StorageError> {
    if let Some(to) = roll(core, id, keep)? {
        advance_log_start(core, id, to).await?;
    }
    remove_expired(core, id).await
}

/// Ends the active segment if it is old enough. Returns the new log start that the rules want.
pub(crate) fn roll(core: &Core, id: PartitionId, keep: Retention) -> Result<Option<Offset>, StorageError> {
    let handle = core.partitions.find(id)?;
    let now_ms = core.shard.wall_ms();
    let plan = plan(&handle.borrow(), keep, now_ms);
    if plan.ends_segment {
        core.end_segment(&mut handle.borrow_mut());
        handle.borrow_mut().rolled_ms = Some(now_ms);
    }
    Ok(plan.log_start)
}

/// Removes the segments below the log start, and returns it. Cancel-safe.
pub(crate) async fn remove_expired(core: &Rc<Core>, id: PartitionId) -> Result<Offset, StorageError> {
    let handle = core.partitions.find(id)?;
    let removed_from = handle.clone();
    // A task of its own, because neither a write-back nor a checkpoint may be cancelled.
    core.to_the_end(async move |core| remove_segments(&core, &removed_from).await).await?;
    Ok(handle.borrow().log_start)
}

async fn remove_segments(core: &Rc<Core>, handle: &SharedPartition) -> Result<(), StorageError> {
    let (id, is_unsettled) = {
        let partition = handle.borrow();
        let next = partition.segments.get(1).filter(|next| next.base <= partition.log_start);
        (partition.id, next.is_some_and(|next| next.start > partition.synced))
    };
    if is_unsettled {
        // Only the journal holds the end of the segment. Replay needs the segment until the journal file is released.
        write_back_partition(core, id).await?;
        sync_partition(core, id).await?;
    }
    remove_below_log_start(core, handle).await
}

#[cfg(test)]
pub(crate) mod tests {
    use std::sync::Arc;

    use ouzel_runtime::ChunkLedger;

    use super::*;
    use crate::config::PartitionConfig;
    use crate::format::segment_times::SegmentTimes;

    const MIB: u64 = 1 << 20;
    const DAY: i64 = 86_400_000;
    const KEEP_ALL: Retention = Retention::KEEP_ALL;

    /// Returns a partition with one segment of 1 MiB and 10 records for each newest timestamp. The last segment is
    /// active.
    pub(crate) fn partition(newest_ms: &[i64]) -> Partition {
        let mut partition = Partition::new(PartitionId(1), PartitionConfig::default(), Arc::new(ChunkLedger::new(0)));
        let count = newest_ms.len() as u64;
        let segments = (0..).zip(newest_ms).map(|(index, newest)| Segment {
            base: Offset(10 * index),
            start: index * MIB,
            end: (index + 1) * MIB,
            end_offset: Offset(10 * (index + 1)),
            max_timestamp: *newest,
            times: SegmentTimes::of_batch(*newest, *newest),
            generation: 0,
            arrival: crate::format::assignment_epoch::Arrival::FIRST,
        });
        partition.restore_segments(segments.collect(), count * MIB, Offset(10 * count));
        partition
    }

    fn appended_at(append_ms: i64, newest_ms: &[i64]) -> Partition {
        let mut partition = partition(newest_ms);
        for segment in &mut partition.segments {
            segment.times = SegmentTimes::of_batch(segment.max_timestamp, append_ms);
        }
        partition
    }

    fn log_start(partition: &Partition, keep: Retention, now_ms: i64) -> Option<u64> {
        plan(partition, keep, now_ms).log_start.map(|offset| offset.0)
    }

    #[test]
    fn segments_are_deleted_in_order_by_the_age_of_their_newest_record() {
        let keep = Retention { age_ms_max: Some(7 * DAY as u64), ..KEEP_ALL };
        let partition = partition(&[DAY, 2 * DAY, 9 * DAY, 3 * DAY, 10 * DAY]);
        assert_eq!(log_start(&partition, keep, 8 * DAY), None, "seven days are not more than seven days");
        assert_eq!(log_start(&partition, keep, 8 * DAY + 1), Some(10));
        assert_eq!(log_start(&partition, keep, 11 * DAY), Some(20), "an old segment behind a young one stays");
        assert_eq!(log_start(&partition, KEEP_ALL, 1000 * DAY), None);
        let all = plan(&partition, keep, 30 * DAY);
        assert_eq!((all.log_start, all.ends_segment), (Some(Offset(50)), true), "a quiet topic is cleaned whole");
    }

    #[test]
    fn a_time_in_the_future_or_none_at_all_does_not_keep_a_segment_for_ever() {
        let keep = Retention { age_ms_max: Some(DAY as u64), ..KEEP_ALL };
        let mut of_wrong_clock = appended_at(2000 * DAY, &[1000 * DAY, -1, i64::MAX]);
        clamp_times(&mut of_wrong_clock, 10 * DAY);
        for partition in [appended_at(10 * DAY, &[1000 * DAY, -1, i64::MAX]), of_wrong_clock] {
            assert_eq!(log_start(&partition, keep, 11 * DAY), None);
            assert_eq!(log_start(&partition, keep, 11 * DAY + 1), Some(30), "they were appended a day ago");
        }
    }

    #[test]
    fn timestamps_in_the_far_past_wait_for_the_grace_and_end_one_segment_in_a_period() {
        let keep = Retention { segment_ms_max: DAY as u64, grace_ms: 1000, ..KEEP_ALL };
        let deleting = Retention { age_ms_max: Some(DAY as u64), ..keep };
        let mut partition = appended_at(10 * DAY, &[0]);
        assert!(plan(&partition, deleting, 10 * DAY + 999).is_empty());
        assert_eq!(log_start(&partition, deleting, 10 * DAY + 1000), Some(10));
        assert!(plan(&partition, keep, 10 * DAY + 1000).ends_segment);
        partition.rolled_ms = Some(10 * DAY);
        assert!(plan(&partition, keep, 11 * DAY).is_empty());
        assert!(plan(&partition, keep, 11 * DAY + 1).ends_segment);
    }

    #[test]
    fn segments_are_deleted_while_the_others_are_large_enough() {
        let partition = partition(&[1, 1, 1, 1]);
        for (bytes_max, start) in [(4 * MIB, None), (3 * MIB + 1, None), (3 * MIB, Some(10)), (MIB, Some(30))] {
            assert_eq!(log_start(&partition, Retention { bytes_max: Some(bytes_max), ..KEEP_ALL }, 2), start);
        }
        let none = plan(&partition, Retention { bytes_max: Some(0), ..KEEP_ALL }, 2);
        assert_eq!((none.log_start, none.ends_segment), (Some(Offset(30)), false), "the active segment stays");
    }

    #[test]
    fn the_padding_of_deleted_segments_does_not_count_as_kept() {
        let mut partition = partition(&[1, 1, 1, 1]);
        partition.segments.iter_mut().take(3).for_each(|segment| segment.end -= 4000);
        assert_eq!(log_start(&partition, Retention { bytes_max: Some(MIB + 1), ..KEEP_ALL }, 2), Some(20));
    }

    #[test]
    fn a_segment_ends_after_its_time_limit_unless_it_is_empty() {
        let keep = Retention { segment_ms_max: DAY as u64, ..KEEP_ALL };
        let mut partition = partition(&[DAY]);
        assert!(plan(&partition, keep, 2 * DAY).is_empty());
        assert_eq!(plan(&partition, keep, 2 * DAY + 1), Plan { ends_segment: true, ..Plan::default() });
        partition.end_segment();
        assert!(plan(&partition, keep, 100 * DAY).is_empty());
    }
}
