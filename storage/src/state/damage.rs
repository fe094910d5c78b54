//! The segments of a shard that are known to be damaged. The witness of the journal stores the list for the next
//! start. Lives on the owner shard.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::Range;

use ouzel_protocol::{Offset, PartitionId};
use ouzel_runtime::sync::Notify;

use crate::format::check::SegmentId;

/// The known damage of one segment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DamagedRange {
    /// The partition.
    pub partition: PartitionId,
    /// The offsets from the first damaged batch to the last one. There may be sound batches between them.
    pub offsets: Range<Offset>,
    /// The first offsets of which the last repair found no sound copy.
    pub lacking: Option<Range<Offset>>,
    pub(crate) segment: SegmentId,
    /// Offsets that match their checksums, but differ from those of the other replicas.
    pub(crate) distrusted: Option<Range<Offset>>,
    /// Set while only an earlier start or another shard has met the damage.
    pub(crate) is_inherited: bool,
}

impl DamagedRange {
    /// Returns whether all of the offsets match their checksums, and merely differ from those of other replicas. A read
    /// cannot confirm such damage.
    pub(crate) fn is_only_distrusted(&self) -> bool {
        self.distrusted.as_ref() == Some(&self.offsets)
    }
}

/// Partition, base offset and generation.
type SegmentKey = (PartitionId, Offset, u32);

#[derive(Default)]
pub(crate) struct DamagedSegments {
    known: RefCell<BTreeMap<SegmentKey, DamagedRange>>,
    /// Signals that a segment was added or repaired.
    pub(crate) changed: Notify,
}

impl DamagedSegments {
    /// Adds damaged offsets of a segment. Returns whether this store has not met damage in it before.
    pub(crate) fn add(&self, segment: SegmentId, offsets: Range<Offset>) -> bool {
        if let Some(known) = self.known.borrow_mut().get_mut(&key_of(segment)) {
            known.offsets = hull(&known.offsets, &offsets);
            return std::mem::take(&mut known.is_inherited);
        }
        let range = DamagedRange {
            partition: segment.partition,
            offsets,
            lacking: None,
            segment,
            distrusted: None,
            is_inherited: false,
        };
        self.known.borrow_mut().insert(key_of(segment), range);
        self.changed.notify_all();
        true
    }

    /// Adds damaged offsets that an earlier start or another shard has found.
    pub(crate) fn inherit(&self, segment: SegmentId, offsets: Range<Offset>) {
        self.add(segment, offsets);
        if let Some(known) = self.known.borrow_mut().get_mut(&key_of(segment)) {
            known.is_inherited = true;
        }
    }

    /// Adds offsets of a segment that must not be used, although they can be read.
    pub(crate) fn distrust(&self, segment: SegmentId, offsets: Range<Offset>) {
        self.add(segment, offsets.clone());
        if let Some(known) = self.known.borrow_mut().get_mut(&key_of(segment)) {
            known.distrusted = Some(hull(known.distrusted.as_ref().unwrap_or(&offsets), &offsets));
        }
    }

    /// Returns the distrusted offsets of each segment of a partition, in order.
    pub(crate) fn distrusted(&self, id: PartitionId) -> Vec<(SegmentId, Range<Offset>)> {
        let known = self.known.borrow();
        let of_partition = known.range((id, Offset::ZERO, 0)..=(id, Offset(u64::MAX), u32::MAX));
        of_partition.filter_map(|(_, range)| Some((range.segment, range.distrusted.clone()?))).collect()
    }

    pub(crate) fn set_lacking(&self, segment: SegmentId, offsets: Range<Offset>) {
        if let Some(known) = self.known.borrow_mut().get_mut(&key_of(segment)) {
            known.lacking = Some(offsets);
        }
    }

    /// Forgets the damage that does not matter any more, and returns the rest.
    pub(crate) fn retain(&self, matters: impl Fn(&DamagedRange) -> bool) -> Vec<DamagedRange> {
        let mut known = self.known.borrow_mut();
        known.retain(|_, range| matters(range));
        known.values().cloned().collect()
    }
}

fn key_of(id: SegmentId) -> SegmentKey {
    (id.partition, id.base, id.generation)
}

fn hull(one: &Range<Offset>, other: &Range<Offset>) -> Range<Offset> {
    one.start.min(other.start)..one.end.max(other.end)
}
