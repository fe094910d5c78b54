//! The assignment of a share group. In each topic, every subscriber gets a partition and every partition gets a
//! subscriber. The larger side is spread evenly over the smaller one, with as few moves as possible. Pure.

use std::collections::BTreeMap;
use std::sync::Arc;

use ouzel_protocol::TopicId;

use super::ShareGroup;
use crate::assignor::{AssignmentInput, Assignor, MemberIndex, TopicIndex};
use crate::effects::Effects;
use crate::partition_set::{PartitionSet, TopicPartition};
use crate::topics::Topics;

/// A member that subscribes to a topic.
struct Subscriber<'a> {
    /// Position among all members of the group.
    position: usize,
    /// Its present partitions of the topic.
    partitions: &'a [TopicPartition],
}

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
        let mut by_topic: BTreeMap<TopicId, Vec<Subscriber<'_>>> = BTreeMap::new();
        for (position, member) in self.members.values().enumerate() {
            for view in member.subscription.topics.iter().filter_map(|name| topics.find(name.as_str())) {
                let partitions = member.partitions.of_topic(view.topic_id);
                by_topic.entry(view.topic_id).or_default().push(Subscriber { position, partitions });
            }
        }

        let mut targets = vec![Vec::new(); self.members.len()];
        for (topic_id, subscribers) in by_topic {
            let partitions: Vec<_> = self.table.partitions_of(topic_id).collect();
            for (subscriber, partition) in pairs(&subscribers, &partitions) {
                targets[subscribers[subscriber].position].push(partitions[partition]);
            }
        }
        targets.into_iter().map(PartitionSet::from_iter).collect()
    }
}

/// Returns the assignment of one topic, as pairs of indexes into `subscribers` and `partitions`.
fn pairs(subscribers: &[Subscriber<'_>], partitions: &[TopicPartition]) -> Vec<(usize, usize)> {
    let present = subscribers.iter().enumerate().flat_map(|(index, subscriber)| {
        subscriber.partitions.iter().filter_map(move |at| Some((index, partitions.binary_search(at).ok()?)))
    });
    let swapped = |(first, second): (usize, usize)| (second, first);
    match partitions.len() {
        0 => Vec::new(),
        count if count < subscribers.len() => spread(subscribers.len(), count, present).collect(),
        count => spread(count, subscribers.len(), present.map(swapped)).map(swapped).collect(),
    }
}

/// Gives each item an owner, as the uniform assignor does with the partitions of a consumer group. `present` and the
/// result are pairs of an item and its owner.
fn spread(
    item_count: usize,
    owner_count: usize,
    present: impl Iterator<Item = (usize, usize)>,
) -> impl Iterator<Item = (usize, usize)> {
    let mut previous = vec![MemberIndex::NONE; item_count];
    present.for_each(|(item, owner)| previous[item] = MemberIndex(owner as u32));
    let only_topic: Arc<[TopicIndex]> = Arc::from([TopicIndex(0)]);
    let input = AssignmentInput { topics: vec![item_count as u32], members: vec![only_topic; owner_count], previous };
    Assignor::Uniform.assign(&input).into_iter().map(|owner| owner.0 as usize).enumerate()
}
