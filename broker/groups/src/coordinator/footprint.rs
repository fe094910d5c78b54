//! The count of the memory that the groups of a coordinator take. Owns the sums; each kind of group estimates its own
//! part. Lives on the shard that owns the partition.

use ouzel_broker_core::heap_bytes;

use super::{Group, GroupCoordinator, GroupKind};
use crate::consumer::ConsumerGroup;
use crate::ids::{GroupId, TopicName};
use crate::room::{Footprint, Room};

impl GroupCoordinator {
    /// Returns the memory that the groups take. Loaded groups count from [`GroupCoordinator::start`] on.
    pub fn footprint(&self) -> Footprint {
        self.footprint + Footprint { group_bytes: self.name_bytes + self.pending.bytes(), member_bytes: 0 }
    }

    /// Returns the part of the groups' memory that pending offsets take.
    pub fn pending_bytes(&self) -> usize {
        self.pending.bytes()
    }

    /// Sets the memory that the next events may add. Without a call, there is no limit.
    pub fn set_room(&mut self, room: Room) {
        self.room = room;
    }

    /// Returns the room that the events have left.
    pub fn room(&self) -> &Room {
        &self.room
    }

    /// Settles a group after an event that may have changed its members. The work grows with their number.
    pub(super) fn settle_members(&mut self, group_id: &str) {
        let Some(group) = self.groups.get_mut(group_id) else { return };
        match &mut group.kind {
            GroupKind::Classic(group) => group.shrink(),
            GroupKind::Consumer(group) => group.shrink(),
        }
        let counted = Footprint { member_bytes: group.member_bytes(), ..group.counted };
        group.count(counted, &mut self.footprint);
        self.settle(group_id);
    }

    /// Counts the memory of a group and its offsets anew.
    pub(super) fn recount(&mut self, group_id: &str) {
        let Some(group) = self.groups.get_mut(group_id) else { return };
        let counted = Footprint { group_bytes: group.group_bytes(group_id), ..group.counted };
        group.count(counted, &mut self.footprint);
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
        let mut sum = Footprint::default();
        for (group_id, group) in &self.groups {
            let group_bytes = group.group_bytes(group_id.as_str());
            let measured = Footprint { group_bytes, member_bytes: group.member_bytes() };
            assert_eq!(group.counted, measured, "the memory of {group_id} is counted");
            sum = sum + measured;
        }
        assert_eq!(self.footprint, sum, "the memory of all groups is counted");
    }
}

impl Group {
    /// Returns the memory of the group and its offsets, without its members.
    pub(super) fn group_bytes(&self, group_id: &str) -> usize {
        let own_bytes = match &self.kind {
            GroupKind::Classic(group) => group.own_bytes(),
            GroupKind::Consumer(_) => ConsumerGroup::own_bytes(),
        };
        // The nodes of a map may be half empty. The id counts twice, because a list of all groups copies it.
        2 * (size_of::<(GroupId, Group)>() + heap_bytes(group_id.len())) + own_bytes + self.offsets.bytes()
    }

    fn member_bytes(&self) -> usize {
        match &self.kind {
            GroupKind::Classic(group) => group.member_bytes(),
            GroupKind::Consumer(group) => group.member_bytes(),
        }
    }

    /// Replaces this group's part of `sum`.
    fn count(&mut self, counted: Footprint, sum: &mut Footprint) {
        *sum = *sum - self.counted + counted;
        self.counted = counted;
    }
}

fn name_bytes(name: &TopicName) -> usize {
    2 * size_of::<TopicName>() + heap_bytes(name.as_str().len())
}
