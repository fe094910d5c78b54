//! Groups as tools see them. Owns the fields of lists and descriptions, and their filters. Lives on the shard that owns
//! the partition.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use ouzel_protocol::holders::Holdings;
use ouzel_protocol::kafka::consumer_protocol::PROTOCOL_TYPE;

use super::{Group, GroupCoordinator, GroupKind};
use crate::classic::ClassicPhase;
use crate::ids::{Generation, GroupId};
use crate::record::ClassicMemberState;
use crate::share::ShareGroup;

/// One group in a list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupListing {
    /// Id of the group.
    pub group_id: GroupId,
    /// Protocol type, such as `consumer`; empty for a group that only stores offsets.
    pub protocol_type: Arc<str>,
    /// Kafka's name of the group's state.
    pub state: &'static str,
    /// Kafka's name of the group's kind.
    pub kind: &'static str,
}

/// The description of a classic group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupDescription {
    /// Kafka's name of the group's state.
    pub state: &'static str,
    /// Number of the generation.
    pub generation: Generation,
    /// Protocol type, such as `consumer`; empty for a group that only stores offsets.
    pub protocol_type: Arc<str>,
    /// Name of the chosen protocol; empty unless the group is stable.
    pub protocol: Arc<str>,
    /// Members. Their metadata is empty unless the group is stable, but they keep their assignments until the leader
    /// replaces them. Programs such as Iceberg's Connect sink rely on that to see who held a partition in a rebalance.
    pub members: Vec<ClassicMemberState>,
}

impl Group {
    fn listing(&self, group_id: &GroupId) -> GroupListing {
        let (protocol_type, state, kind) = match &self.kind {
            GroupKind::Classic(group) => (group.protocol_type().cloned(), group.phase().into(), "Classic"),
            GroupKind::Consumer(group) => (Some(Arc::from(PROTOCOL_TYPE)), group.phase().into(), "Consumer"),
            GroupKind::Share(group) => (Some(Arc::from(ShareGroup::PROTOCOL_TYPE)), group.state(), "Share"),
        };
        let protocol_type = protocol_type.unwrap_or_default();
        GroupListing { group_id: group_id.clone(), protocol_type, state, kind }
    }

    /// Returns whether the group has no member. Member ids may still be about to join.
    pub(super) fn has_no_member(&self) -> bool {
        match &self.kind {
            GroupKind::Classic(group) => group.phase() == ClassicPhase::Empty,
            GroupKind::Consumer(group) => group.is_vacant(),
            GroupKind::Share(group) => group.is_vacant(),
        }
    }
}

/// Returns whether `filter` has `name`, in upper or lower case. An empty filter has every name.
fn names(filter: &[&str], name: &str) -> bool {
    filter.is_empty() || filter.iter().any(|wanted| wanted.eq_ignore_ascii_case(name))
}

impl GroupCoordinator {
    /// Returns the groups in one of `states` and of one of `kinds`, ordered by id. An empty filter lets all groups
    /// through.
    pub fn list(&self, states: &[&str], kinds: &[&str]) -> Vec<GroupListing> {
        let listings = self.groups.iter().map(|(group_id, group)| group.listing(group_id));
        // A client chooses the length of the filters, so they are searched once for each state and kind.
        let mut verdicts = BTreeMap::new();
        let passes = |&GroupListing { state, kind, .. }: &GroupListing| {
            *verdicts.entry((state, kind)).or_insert_with(|| names(states, state) && names(kinds, kind))
        };
        listings.filter(passes).collect()
    }

    /// Returns the groups behind `last`, or all groups, ordered by id.
    pub fn groups_after(&self, last: Option<GroupId>) -> impl Iterator<Item = (GroupListing, &Group)> {
        let range = (last.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded);
        self.groups.range::<GroupId, _>(range).map(|(group_id, group)| (group.listing(group_id), group))
    }

    /// Returns the number of groups of each holder.
    pub fn group_counts(&self) -> &Holdings {
        &self.ledgers.group_counts
    }

    /// Returns the number of committed offsets of each holder.
    pub fn offset_counts(&self) -> &Holdings {
        &self.ledgers.offset_counts
    }

    /// Returns the number of share partitions of each holder.
    pub fn share_partition_counts(&self) -> &Holdings {
        &self.ledgers.share_partition_counts
    }

    /// Returns the description of a classic group; `None` if there is none. Kafka describes such a group as dead.
    pub fn describe_classic(&self, group_id: &str) -> Option<GroupDescription> {
        let GroupKind::Classic(group) = &self.groups.get(group_id)?.kind else { return None };
        let is_stable = group.phase() == ClassicPhase::Stable;
        let shown =
            |member| if is_stable { member } else { ClassicMemberState { subscription: Arc::default(), ..member } };
        Some(GroupDescription {
            state: group.phase().into(),
            generation: group.generation(),
            protocol_type: group.protocol_type().cloned().unwrap_or_else(|| Arc::from("")),
            protocol: group.protocol().filter(|_| is_stable).cloned().unwrap_or_else(|| Arc::from("")),
            members: group.members().map(shown).collect(),
        })
    }
}
