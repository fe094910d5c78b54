//! Snapshots of all groups as records, one slice at a time. Owns the position of a snapshot; the shard stores the
//! records. Lives on the shard that owns the partition.
//!
//! Events continue between two slices, so a snapshot does not show a single moment. For each key it has the state at
//! some moment after its start, or nothing if there was nothing. The reader of a snapshot then applies the log from the
//! start of the snapshot on. This part of the log has the last record of every key that has changed since. Three rules
//! make the result correct:
//!
//! - A group that changes its kind first writes the tombstones of the old kind, and then the complete state of the new
//!   one. If these records are applied to a state that already has the new kind, they lead through the old kind back to
//!   the new one.
//! - For a classic group the snapshot has the last stored record, never a rebalance in progress. The log does not have
//!   that either.
//! - State that the log never has is not in the snapshot: waiting requests and session deadlines.

use std::ops::Bound;

use ouzel_protocol::PartitionIndex;

use super::{Group, GroupCoordinator, GroupKind};
use crate::consumer::ConsumerRecord;
use crate::ids::{GroupId, MemberId, TopicName};
use crate::record::GroupRecord;
use crate::share::ShareRecord;

/// The position of a snapshot.
#[derive(Clone, Debug)]
pub struct SnapshotCursor(Position);

#[derive(Clone, Debug)]
enum Position {
    Start,
    /// Within a group. The group may be gone when the snapshot continues.
    In(GroupId, Part),
    End,
}

/// The part of a group that comes next.
#[derive(Clone, Debug)]
enum Part {
    Own,
    /// Members of a KIP-848 group, behind this one.
    Members(Option<MemberId>),
    /// Records of a share group, behind the key of this one.
    Shares(Option<ShareRecord>),
    /// Offsets, behind this one.
    Offsets(Option<(TopicName, PartitionIndex)>),
}

impl SnapshotCursor {
    /// Creates a cursor at the start.
    pub fn new() -> Self {
        Self(Position::Start)
    }

    /// Returns whether the snapshot is complete.
    pub fn is_done(&self) -> bool {
        matches!(self.0, Position::End)
    }
}

impl Default for SnapshotCursor {
    fn default() -> Self {
        Self::new()
    }
}

impl GroupCoordinator {
    /// Returns the next slice of the records from which these groups can be loaded, ordered by group. The slice has
    /// about `count_max` records. It has a few more if the records of one member would be divided, and fewer or none if
    /// groups have no records.
    ///
    /// Events may come between two slices. To load the groups, apply all slices, and then all records that were written
    /// since before the first slice. The result is the same as from the whole log.
    pub fn snapshot_slice(&self, cursor: &mut SnapshotCursor, count_max: usize) -> Vec<GroupRecord> {
        let mut slice = Slice { records: Vec::new(), left: count_max.max(1) };
        let (from, mut resumed) = match std::mem::replace(&mut cursor.0, Position::End) {
            Position::Start => (Bound::Unbounded, None),
            Position::In(group_id, part) => (Bound::Included(group_id.clone()), Some((group_id, part))),
            Position::End => return Vec::new(),
        };
        for (group_id, group) in self.groups.range::<GroupId, _>((from, Bound::Unbounded)) {
            let part = resumed.take().filter(|(resumed, _)| resumed == group_id).map_or(Part::Own, |(_, part)| part);
            if let Some(part) = slice.take(group_id, group, part) {
                cursor.0 = Position::In(group_id.clone(), part);
                break;
            }
        }
        slice.records
    }
}

struct Slice {
    records: Vec<GroupRecord>,
    /// Number of records that may still be taken. A group without records counts as one.
    left: usize,
}

impl Slice {
    /// Takes records of a group from `part` on. If the slice is full, returns the part that comes next.
    fn take(&mut self, group_id: &GroupId, group: &Group, part: Part) -> Option<Part> {
        if self.left == 0 {
            return Some(part);
        }
        self.left -= 1;
        let part = match part {
            Part::Own => self.take_own(group_id, group),
            part => part,
        };
        let part = match (part, &group.kind) {
            (Part::Members(after), GroupKind::Consumer(members)) => {
                for (member_id, records) in members.member_records(after.as_ref()) {
                    records.for_each(|record| self.push_consumer(group_id, record));
                    if self.left == 0 {
                        return Some(Part::Members(Some(member_id.clone())));
                    }
                }
                Part::Offsets(None)
            }
            (Part::Shares(after), GroupKind::Share(group)) => {
                for record in group.records_after(after.as_ref()) {
                    self.left = self.left.saturating_sub(record.weight());
                    self.records.push(GroupRecord::Share { group_id: group_id.clone(), record: record.clone() });
                    if self.left == 0 {
                        return Some(Part::Shares(Some(record)));
                    }
                }
                Part::Offsets(None)
            }
            // The group has changed its kind since the snapshot reached its members. The log has that change and
            // everything after it.
            (Part::Members(_) | Part::Shares(_), _) => Part::Offsets(None),
            (part, _) => part,
        };
        let Part::Offsets(after) = part else { unreachable!("offsets come last") };
        let after = after.as_ref().map(|(topic, partition)| (topic.as_str(), *partition));
        for (topic, partition, commit) in group.offsets.iter_after(after) {
            let group_id = group_id.clone();
            let name = topic.clone();
            self.push(GroupRecord::OffsetCommit { group_id, topic: name, partition, commit });
            if self.left == 0 {
                return Some(Part::Offsets(Some((topic.clone(), partition))));
            }
        }
        None
    }

    fn take_own(&mut self, group_id: &GroupId, group: &Group) -> Part {
        match &group.kind {
            GroupKind::Classic(group) => {
                if let Some(state) = group.stored() {
                    self.push(GroupRecord::ClassicGroup { group_id: group_id.clone(), state: state.clone() });
                }
                Part::Offsets(None)
            }
            GroupKind::Consumer(group) => {
                group.own_records().for_each(|record| self.push_consumer(group_id, record));
                Part::Members(None)
            }
            GroupKind::Share(_) => Part::Shares(None),
        }
    }

    fn push(&mut self, record: GroupRecord) {
        self.records.push(record);
        self.left = self.left.saturating_sub(1);
    }

    fn push_consumer(&mut self, group_id: &GroupId, record: ConsumerRecord) {
        self.push(GroupRecord::Consumer { group_id: group_id.clone(), record });
    }
}
