//! The assignment of a share group. Locks already keep two members from getting the same record, so every subscriber of
//! a topic gets all of its partitions, and any idle worker can take the next job. Only in very large topics or groups
//! does each subscriber get a window of the partitions, and those windows are spread evenly.

use std::collections::BTreeMap;

use ouzel_protocol::TopicId;

use super::ShareGroup;
use crate::effects::Effects;
use crate::limits::{SHARE_ASSIGNED_COUNT_MAX, SHARE_MEMBER_PARTITION_COUNT_MAX};
use crate::partition_set::PartitionSet;
use crate::topics::Topics;

impl ShareGroup {
    /// Brings the assignment up to date. The limits of a group bound the work, which is nearly linear.
    pub(super) fn assign(&mut self, topics: &dyn Topics, effects: &mut Effects) {
        if self.assigned == Some(topics.version()) {
            return;
        }

        let targets = self.targets(topics);
        // Members may know this epoch with its earlier assignment.
        if self.assigned.is_some() && self.members.values().map(|member| &member.partitions).ne(&targets) {
            self.bump(effects);
        }
        self.members.values_mut().zip(targets).for_each(|(member, target)| member.partitions = target);
        self.assigned = Some(topics.version());
    }

    /// Returns the new partitions of each member. Only partitions with a state are assigned (rule S6).
    fn targets(&self, topics: &dyn Topics) -> Vec<PartitionSet> {
        // The subscribers of each topic, as positions among all members.
        let mut by_topic: BTreeMap<TopicId, Vec<usize>> = BTreeMap::new();
        for (position, member) in self.members.values().enumerate() {
            for view in member.subscription.topics.iter().filter_map(|name| topics.find(name.as_str())) {
                by_topic.entry(view.topic_id).or_default().push(position);
            }
        }
        let subscription_count: usize = by_topic.values().map(Vec::len).sum();
        let window_max = (SHARE_ASSIGNED_COUNT_MAX / subscription_count.max(1)).min(SHARE_MEMBER_PARTITION_COUNT_MAX);

        let mut targets = vec![Vec::new(); self.members.len()];
        for (topic_id, subscribers) in by_topic {
            let partitions: Vec<_> = self.table.partitions_of(topic_id).collect();
            let first_of = |index: usize| index * partitions.len() / subscribers.len();
            for (index, &position) in subscribers.iter().enumerate() {
                // A window always reaches the next one, so that every partition has a subscriber.
                let count = window_max.max(first_of(index + 1) - first_of(index)).min(partitions.len());
                targets[position].extend(partitions[first_of(index)..].iter().chain(&partitions).take(count));
            }
        }
        targets.into_iter().map(PartitionSet::from_iter).collect()
    }
}
