//! The count of the memory that the groups of a coordinator take. Owns the sums; each kind of group estimates its own
//! part. Lives on the shard that owns the partition.

use ouzel_broker_core::allowance::Ledger;
use ouzel_broker_core::heap_bytes;

use super::ledgers::{GroupSize, Ledgers};
use super::{Group, GroupCoordinator, GroupKind};
use crate::consumer::ConsumerGroup;
use crate::ids::{GroupId, TopicName};
use crate::room::{Footprint, MemoryHeadroom};

impl GroupCoordinator {
    /// Returns the memory that the groups take. Loaded groups count from [`GroupCoordinator::start`] on.
    pub fn footprint(&self) -> Footprint {
        let group_bytes = self.ledgers.group_bytes.total() + self.name_bytes + self.pending.ledger.total();
        Footprint { group_bytes, member_bytes: self.ledgers.member_bytes.total() }
    }

    /// Returns the memory by holder: of groups with their committed offsets, of pending offsets, and of members. The
    /// shared names of topics have no holder.
    pub fn ledgers(&mut self) -> [&mut Ledger; 3] {
        [&mut self.ledgers.group_bytes, &mut self.pending.ledger, &mut self.ledgers.member_bytes]
    }

    /// Sets the memory that the next events may add, and forgets the caller. Without a call, there is no limit.
    pub fn set_room(&mut self, room: MemoryHeadroom) {
        self.room = room;
    }

    /// Returns the room that the events have left.
    pub fn room(&self) -> &MemoryHeadroom {
        &self.room
    }

    /// Settles a group after an event that may have changed its members. The work grows with their number.
    pub(super) fn settle_members(&mut self, group_id: &str) {
        let Some(group) = self.groups.get_mut(group_id) else { return };
        match &mut group.kind {
            GroupKind::Classic(group) => group.shrink(),
            GroupKind::Consumer(group) => group.shrink(),
            GroupKind::Share(group) => group.shrink(),
        }
        let footprint = Footprint { member_bytes: group.member_bytes(), ..group.counted.footprint };
        group.count(footprint, &mut self.ledgers);
        self.settle(group_id);
    }

    /// Counts the memory of a group and its offsets anew.
    pub(super) fn recount(&mut self, group_id: &str) {
        let Some(group) = self.groups.get_mut(group_id) else { return };
        let footprint = Footprint { group_bytes: group.group_bytes(group_id), ..group.counted.footprint };
        group.count(footprint, &mut self.ledgers);
    }

    /// Lets all groups share the name of a topic. Returns the shared name.
    pub(super) fn share_name(&mut self, topic: &TopicName) -> TopicName {
        if let Some(name) = self.names.get(topic) {
            return name.clone();
        }
        self.name_bytes += name_bytes(topic);
        self.names.insert(topic.clone());
        topic.clone()
    }

    /// Forgets the names of topics for which no group has offsets.
    pub(super) fn forget_names(&mut self) {
        self.names.retain(TopicName::is_shared);
        self.name_bytes = self.names.iter().map(name_bytes).sum();
    }

    pub(super) fn assert_counted(&self) {
        let mut sums = Ledgers::default();
        for (group_id, group) in &self.groups {
            let group_bytes = group.group_bytes(group_id.as_str());
            let footprint = Footprint { group_bytes, member_bytes: group.member_bytes() };
            let measured = group.size(footprint);
            assert_eq!(group.counted, measured, "the memory of {group_id} is counted");
            sums.replace(&group.holder, GroupSize::default(), measured);
        }
        assert_eq!(self.ledgers.holdings(), sums.holdings(), "the memory of all groups is counted");
    }
}

impl Group {
    /// Returns the memory of the group and its offsets, without its members.
    pub(super) fn group_bytes(&self, group_id: &str) -> usize {
        let own_bytes = match &self.kind {
            GroupKind::Classic(group) => group.own_bytes(),
            GroupKind::Consumer(_) => ConsumerGroup::own_bytes(),
            GroupKind::Share(group) => group.own_bytes(),
        };
        // The nodes of a map may be half empty. The id counts twice, because a list of all groups copies it.
        2 * (size_of::<(GroupId, Group)>() + heap_bytes(group_id.len())) + own_bytes + self.offsets.bytes()
    }

    fn member_bytes(&self) -> usize {
        match &self.kind {
            GroupKind::Classic(group) => group.member_bytes(),
            GroupKind::Consumer(group) => group.member_bytes(),
            GroupKind::Share(group) => group.member_bytes(),
        }
    }

    /// Replaces this group's part of the ledgers.
    fn count(&mut self, footprint: Footprint, ledgers: &mut Ledgers) {
        let counted = self.size(footprint);
        ledgers.replace(&self.holder, self.counted, counted);
        self.counted = counted;
    }

    fn size(&self, footprint: Footprint) -> GroupSize {
        let share_partition_count = match &self.kind {
            GroupKind::Classic(_) | GroupKind::Consumer(_) => 0,
            GroupKind::Share(group) => group.partition_count(),
        };
        GroupSize { footprint, offset_count: self.offsets.count(), share_partition_count }
    }
}

fn name_bytes(name: &TopicName) -> usize {
    2 * size_of::<TopicName>() + heap_bytes(name.as_str().len())
}
