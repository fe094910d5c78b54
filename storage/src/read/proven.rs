//! Reads for another replica or for a repair. The reader takes offsets without a batch as removed, so a replica must
//! prove that they are (rule G19). Owner shard.

use std::ops::Range;
use std::rc::Rc;

use bytes::Bytes;
use ouzel_protocol::mutation::Mutation;
use ouzel_protocol::{Offset, PartitionId, batches};

use crate::core::Core;
use crate::error::StorageError;
use crate::format::check::SegmentId;
use crate::read::{execute, plan};
use crate::segment::segment_path;
use crate::state::partition::Partition;

/// All batches of a partition from some offset up to `end`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProvenRange {
    /// Whole batches in order. The first one may begin before the requested offset.
    pub batches: Bytes,
    /// The offset at which the next read continues.
    pub end: Offset,
}

/// See [`crate::Store::read_proven`].
pub(crate) async fn read_proven(
    core: &Rc<Core>,
    id: PartitionId,
    wanted: Range<Offset>,
    bytes_max: usize,
    at_least_one: bool,
) -> Result<ProvenRange, StorageError> {
    let handle = core.partitions.find(id)?;
    let from = wanted.start;
    let planned = plan(&handle.borrow(), from, bytes_max, at_least_one)?;
    let mut end = wanted.end.min(handle.borrow().high_watermark());
    if let Some((segment, offsets)) = first_distrusted(core, &handle.borrow(), from) {
        if offsets.start <= from {
            return Err(damaged(core, segment, offsets, "they differ from those of the other replicas"));
        }
        end = end.min(offsets.start);
    }
    if from >= end {
        return Ok(ProvenRange { batches: Bytes::new(), end: from });
    }
    let read = execute(core, planned).await;
    let partition = handle.borrow();
    let may_have_gaps = partition.may_have_gaps();
    let gap_up_to = |next: Offset| ProvenRange { batches: Bytes::new(), end: next.min(end) };
    let mut parts = match read {
        Err(StorageError::DamagedRecords { end, .. }) if Mutation::DamageSentAsGap.is_active() => {
            return Ok(gap_up_to(end));
        }
        Err(StorageError::DamagedRecords { from: next, .. }) if next > from && may_have_gaps => {
            return Ok(gap_up_to(next));
        }
        Err(error @ StorageError::DamagedRecords { .. }) => return Err(error),
        Err(error) if error.is_damage() => {
            return Err(damaged(core, segment_at(&partition, from), from..from.next(), &error.to_string()));
        }
        read => read?,
    };
    let bytes: Bytes = if parts.len() == 1 { parts.remove(0) } else { parts.concat().into() };
    let proven = proven_part(&bytes, from..end, may_have_gaps);
    if proven.end > from || (bytes.is_empty() && !at_least_one) {
        return Ok(proven);
    }
    let next = batches(&bytes).flatten().next().map_or(from.next(), |(header, _)| header.base_offset);
    let segment = segment_at(&partition, from);
    let error = damaged(core, segment, from..next, "they are missing, although compaction did not remove them");
    core.note_failed_read(segment, &error);
    Err(error)
}

/// Returns the batches that begin below the end of `wanted`, up to the first gap that is not allowed.
fn proven_part(bytes: &Bytes, wanted: Range<Offset>, may_have_gaps: bool) -> ProvenRange {
    let mut end = wanted.start;
    let mut taken = 0;
    for (header, batch) in batches(bytes).map_while(Result::ok) {
        if header.base_offset > end && !may_have_gaps {
            break;
        }
        if header.base_offset >= wanted.end {
            end = end.max(wanted.end);
            break;
        }
        (end, taken) = (header.end_offset(), taken + batch.len());
    }
    ProvenRange { batches: bytes.slice(..taken), end }
}

/// Returns the first distrusted offsets that end after `from`.
fn first_distrusted(core: &Core, partition: &Partition, from: Offset) -> Option<(SegmentId, Range<Offset>)> {
    let mut distrusted = core.damage.distrusted(partition.id).into_iter();
    distrusted.find(|(segment, offsets)| offsets.end > from && partition.position_of(*segment).is_some())
}

/// Returns the segment that should have an offset below the end of the log.
fn segment_at(partition: &Partition, offset: Offset) -> SegmentId {
    let after = partition.segments.partition_point(|segment| segment.base <= offset);
    partition.segments[after.saturating_sub(1)].id(partition.id)
}

fn damaged(core: &Core, segment: SegmentId, offsets: Range<Offset>, detail: &str) -> StorageError {
    StorageError::DamagedRecords {
        partition: segment.partition,
        from: offsets.start,
        end: offsets.end,
        path: segment_path(&core.data_dir, segment, "segment"),
        position: 0,
        detail: detail.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use ouzel_protocol::{BatchHeader, LeaderEpoch};

    use super::*;

    #[test]
    fn only_compaction_explains_a_gap() {
        let batch = |(from, end)| BatchHeader::placeholder(Offset(from), Offset(end), LeaderEpoch(0)).to_bytes();
        let bytes = Bytes::from([(2, 4), (4, 6), (9, 12)].map(batch).concat());
        for (wanted, may_have_gaps, expected) in [
            (3..20, false, (2, 6)),
            (3..20, true, (3, 12)),
            (0..20, false, (0, 0)),
            (0..2, true, (0, 2)),
            (2..8, false, (2, 6)),
            (2..8, true, (2, 8)),
            (2..5, false, (2, 6)),
        ] {
            let proven = proven_part(&bytes, Offset(wanted.start)..Offset(wanted.end), may_have_gaps);
            assert_eq!((batches(&proven.batches).count(), proven.end.0), expected, "{wanted:?}");
        }
    }
}
