//! The check that ends every recovery: the offsets, segments, tail, leader epoch and producers of a partition describe
//! the same log. A pure function that reads no file.
//!
//! Side files and indexes need no check here. A segment ignores their slots beyond its valid bytes when it is opened.

use ouzel_protocol::{LeaderEpoch, Offset};

use crate::format::padding;
use crate::state::recovered::RecoveredPartition;

/// The first fact of a recovered partition that contradicts another one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Disagreement {
    #[error("{what} is at offset {offset}, beyond the end offset {end}")]
    BeyondEnd { what: &'static str, offset: Offset, end: Offset },
    #[error("{what} ends at offset {offset}, but the end offset is {end}")]
    OtherEnd { what: &'static str, offset: Offset, end: Offset },
    #[error("the segment or batch at offset {base} begins below offset {expected}")]
    Overlap { base: Offset, expected: Offset },
    #[error("the tail does not consist of whole batches of the last segment")]
    Tail,
    #[error("the last batch has leader epoch {got}, but the partition has {expected}")]
    LeaderEpoch { expected: LeaderEpoch, got: LeaderEpoch },
}

/// Checks that all parts of a partition agree.
pub(super) fn check(partition: &RecoveredPartition) -> Result<(), Disagreement> {
    let end = partition.end_offset;
    let offsets = [
        ("the log start", partition.log_start),
        ("the end of compaction", partition.compacted_to),
        ("the state of a producer", partition.producers.end_offset()),
    ];
    if let Some((what, offset)) = offsets.into_iter().find(|(_, offset)| *offset > end) {
        return Err(Disagreement::BeyondEnd { what, offset, end });
    }
    let segments = partition.segments.iter().map(|segment| (segment.base, segment.end_offset));
    check_order("the last segment", segments, Offset::ZERO, end)?;
    check_tail(partition)
}

fn check_tail(partition: &RecoveredPartition) -> Result<(), Disagreement> {
    if partition.tail.is_empty() {
        return Ok(());
    }
    // The first bytes of a tail may complete a batch that begins in the segment's file.
    let segment = partition.segments.last().filter(|segment| segment.bytes > 0 || partition.tail_first_batch == 0);
    let (segment, bytes) = segment.zip(partition.tail.get(partition.tail_first_batch..)).ok_or(Disagreement::Tail)?;
    let headers: Result<Vec<_>, _> = padding::batches(bytes).map(|batch| batch.map(|(_, header)| header)).collect();
    let headers = headers.map_err(|_| Disagreement::Tail)?;
    let ranges = headers.iter().map(|header| (header.base_offset, header.end_offset()));
    check_order("the last batch", ranges, segment.base, partition.end_offset)?;
    match headers.last().map(|last| last.leader_epoch) {
        Some(got) if got > partition.leader_epoch => {
            Err(Disagreement::LeaderEpoch { expected: partition.leader_epoch, got })
        }
        _ => Ok(()),
    }
}

/// Checks that ranges of offsets rise from `from` on, and that the last one ends at `end`.
fn check_order(
    what: &'static str,
    ranges: impl Iterator<Item = (Offset, Offset)>,
    from: Offset,
    end: Offset,
) -> Result<(), Disagreement> {
    let mut reached = None;
    for (base, next) in ranges {
        let expected = reached.unwrap_or(from);
        if base < expected {
            return Err(Disagreement::Overlap { base, expected });
        }
        reached = Some(next);
    }
    reached.filter(|offset| *offset != end).map_or(Ok(()), |offset| Err(Disagreement::OtherEnd { what, offset, end }))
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
        let mut sound =
            RecoveredPartition { leader_epoch: LeaderEpoch(3), ..RecoveredPartition::empty(PartitionId(1)) };
        sound.skip_to(Offset(5));
        sound.skip_to(Offset(10));
        remember(&mut sound, 5, 10);
        assert_eq!(check(&sound), Ok(()));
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
            let mut changed = sound.clone();
            change(&mut changed);
            assert!(check(&changed).is_err(), "change {index}");
        }
    }
}
