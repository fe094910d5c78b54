//! The check at the end of every recovery: a partition's offsets, segments, tail, leader epoch and producers must all
//! describe the same log. It reads no files.
//!
//! Side files and indexes need no check here, because opening a segment ignores their slots beyond its valid bytes.

use std::ops::Range;

use ouzel_protocol::{LeaderEpoch, Offset};

use crate::format::padding;
use crate::state::recovered::RecoveredPartition;

/// The first contradiction that we found in a recovered partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Inconsistency {
    #[error("{what} is at offset {offset}, beyond the end offset {end}")]
    BeyondEnd { what: &'static str, offset: Offset, end: Offset },
    #[error("{what} ends at offset {offset}, but the end offset is {end}")]
    EndMismatch { what: &'static str, offset: Offset, end: Offset },
    #[error("the segment or batch at offset {base} begins below offset {expected}")]
    Overlap { base: Offset, expected: Offset },
    #[error("the tail does not consist of whole batches of the last segment")]
    MalformedTail,
    #[error("the last batch has leader epoch {got}, but the partition has {expected}")]
    LeaderEpoch { expected: LeaderEpoch, got: LeaderEpoch },
}

/// Checks that no offset lies beyond the partition's end offset, that its segments are in order and end there, and that
/// the tail matches them. Returns the first contradiction.
pub(super) fn check(partition: &RecoveredPartition) -> Result<(), Inconsistency> {
    let end = partition.end_offset;
    let offsets = [
        ("the log start", partition.log_start),
        ("the end of compaction", partition.compacted_to),
        ("the state of a producer", partition.producers.end_offset()),
    ];
    if let Some((what, offset)) = offsets.into_iter().find(|(_, offset)| *offset > end) {
        return Err(Inconsistency::BeyondEnd { what, offset, end });
    }

    let segments = partition.segments.iter().map(|segment| segment.base..segment.end_offset);
    check_order("the last segment", segments, Offset::ZERO, end)?;
    check_tail(partition)
}

/// Checks that the tail, from `tail_first_batch` on, consists of whole batches that lie in the last segment and end at
/// the partition's end offset. The last batch's leader epoch must not exceed the partition's. An empty tail passes.
fn check_tail(partition: &RecoveredPartition) -> Result<(), Inconsistency> {
    if partition.tail.is_empty() {
        return Ok(());
    }

    // The tail may begin with the rest of a batch, but only if the segment's file can hold the start of that batch.
    let segment = partition.segments.last().ok_or(Inconsistency::MalformedTail)?;
    if segment.bytes == 0 && partition.tail_first_batch > 0 {
        return Err(Inconsistency::MalformedTail);
    }

    let bytes = partition.tail.get(partition.tail_first_batch..).ok_or(Inconsistency::MalformedTail)?;
    let batches: Result<Vec<_>, _> = padding::batches(bytes).collect();
    let batches = batches.map_err(|_| Inconsistency::MalformedTail)?;
    let ranges = batches.iter().map(|(_, batch)| batch.base_offset..batch.end_offset());
    check_order("the last batch", ranges, segment.base, partition.end_offset)?;

    if let Some((_, last)) = batches.last()
        && last.leader_epoch > partition.leader_epoch
    {
        return Err(Inconsistency::LeaderEpoch { expected: partition.leader_epoch, got: last.leader_epoch });
    }
    Ok(())
}

/// Checks that the offset ranges start at `from` or later, ascend without overlapping, and end at `end`. `what` names
/// the last range in an error. Holes are allowed, because compaction leaves them, and so is an empty list.
fn check_order(
    what: &'static str,
    ranges: impl Iterator<Item = Range<Offset>>,
    from: Offset,
    end: Offset,
) -> Result<(), Inconsistency> {
    let mut previous_end = None;
    for range in ranges {
        let expected = previous_end.unwrap_or(from);
        if range.start < expected {
            return Err(Inconsistency::Overlap { base: range.start, expected });
        }
        previous_end = Some(range.end);
    }

    match previous_end {
        Some(offset) if offset != end => Err(Inconsistency::EndMismatch { what, offset, end }),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use ouzel_protocol::{BatchHeader, PartitionId};

    use super::*;
    use crate::config::ProducerLimits;
    use crate::state::recovered::RecoveredSegment;

    fn remember(partition: &mut RecoveredPartition, from: u64, end: u64) {
        let header = BatchHeader::placeholder(Offset(from), Offset(end), LeaderEpoch(3));
        let header = BatchHeader { producer_id: 1, producer_epoch: 0, base_sequence: 0, ..header };
        partition.producers.replay(&header, 0, ProducerLimits::default());
    }

    #[test]
    fn every_part_that_disagrees_with_the_others_is_found() {
        let mut consistent =
            RecoveredPartition { leader_epoch: LeaderEpoch(3), ..RecoveredPartition::empty(PartitionId(1)) };
        consistent.skip_to(Offset(5));
        consistent.skip_to(Offset(10));
        remember(&mut consistent, 5, 10);
        assert_eq!(check(&consistent), Ok(()));
        let changes: [fn(&mut RecoveredPartition); 11] = [
            |partition| partition.end_offset = Offset(11),
            |partition| partition.log_start = Offset(11),
            |partition| partition.compacted_to = Offset(11),
            |partition| remember(partition, 10, 11),
            |partition| partition.leader_epoch = LeaderEpoch(2),
            |partition| partition.segments.clear(),
            |partition| partition.segments[0].end_offset = Offset(9),
            |partition| partition.segments.insert(0, RecoveredSegment::empty(Offset(4))),
            |partition| partition.tail.truncate(partition.tail.len() - 1),
            |partition| partition.tail.truncate(partition.tail.len() / 2),
            |partition| partition.tail_first_batch = partition.tail.len() / 2,
        ];
        for (index, change) in changes.into_iter().enumerate() {
            let mut changed = consistent.clone();
            change(&mut changed);
            assert!(check(&changed).is_err(), "change {index}");
        }
    }
}
