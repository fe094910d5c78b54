//! The work of one assignment of a KIP-848 group, as a value that any thread can run. Owns the hash that shows changes
//! of the subscribed topics, and the step from the group's names to the assignor's numbers and back. Pure.

use std::collections::BTreeMap;
use std::sync::Arc;

use ouzel_protocol::{MetadataVersion, PartitionIndex};

use super::record::{ResolvedPattern, Subscription};
use crate::assignor::{AssignmentInput, Assignor, MemberIndex, TopicIndex};
use crate::ids::{Generation, MemberId, TopicName};
use crate::partition_set::{PartitionSet, TopicPartition};
use crate::topics::{TopicView, Topics};

/// The state of a group that its assignment depends on. It shares all lists with the group.
#[derive(Debug)]
pub struct AssignmentJob {
    pub(super) token: Arc<()>,
    pub(super) epoch: Generation,
    /// The hash of the topics for which this epoch has its assignment already.
    pub(super) assigned_hash: Option<i64>,
    pub(super) assignor: Assignor,
    /// The members with their present targets, in the order that the assignor needs.
    pub(super) members: Vec<(MemberId, Arc<Subscription>, Option<PartitionSet>)>,
    pub(super) patterns: BTreeMap<Arc<str>, ResolvedPattern>,
}

/// The result of an [`AssignmentJob`].
#[derive(Debug)]
pub struct Assignment {
    pub(super) token: Arc<()>,
    pub(super) epoch: Generation,
    pub(super) version: MetadataVersion,
    pub(super) hash: i64,
    /// `None` if the present targets hold.
    pub(super) targets: Option<Vec<(MemberId, PartitionSet)>>,
}

/// The subscribed topics that exist, by name.
type Subscribed<'a> = BTreeMap<&'a str, TopicView>;

impl AssignmentJob {
    /// Checks the subscribed topics, and assigns their partitions if the group or these topics have changed.
    pub fn run(self, topics: &dyn Topics) -> Assignment {
        let of_members = self.members.iter().flat_map(|(_, subscription, _)| subscription.topics.iter());
        let of_patterns = self.patterns.values().flat_map(|pattern| pattern.topics.iter());
        let mut subscribed = Subscribed::new();
        for name in of_members.chain(of_patterns).map(TopicName::as_str) {
            if !subscribed.contains_key(name) {
                subscribed.extend(topics.find(name).map(|view| (name, view)));
            }
        }

        let hash = hash(&subscribed);
        let targets = (self.assigned_hash != Some(hash)).then(|| self.targets(&subscribed));
        Assignment { token: self.token, epoch: self.epoch, version: topics.version(), hash, targets }
    }

    fn targets(&self, subscribed: &Subscribed<'_>) -> Vec<(MemberId, PartitionSet)> {
        let mut by_id: Vec<TopicView> = subscribed.values().copied().collect();
        by_id.sort_unstable_by_key(|view| view.topic_id);
        by_id.dedup_by_key(|view| view.topic_id);
        let owners = self.assignor.assign(&self.input(subscribed, &by_id));

        let partitions = by_id.iter().flat_map(|&TopicView { topic_id, partition_count }| {
            (0..partition_count).map(move |index| TopicPartition { topic_id, partition: PartitionIndex(index) })
        });
        let mut targets = vec![Vec::new(); self.members.len()];
        for (partition, owner) in partitions.zip(owners).filter(|(_, owner)| *owner != MemberIndex::NONE) {
            targets[owner.0 as usize].push(partition);
        }
        let member_ids = self.members.iter().map(|(member_id, ..)| member_id.clone());
        member_ids.zip(targets.into_iter().map(PartitionSet::from_iter)).collect()
    }

    fn input(&self, subscribed: &Subscribed<'_>, by_id: &[TopicView]) -> AssignmentInput {
        let position = |topic_id| by_id.binary_search_by_key(&topic_id, |view| view.topic_id).ok();
        let topics_of = |subscription: &Subscription| -> Arc<[TopicIndex]> {
            let matched = subscription.pattern.as_ref().and_then(|pattern| self.patterns.get(pattern));
            let names = subscription.topics.iter().chain(matched.into_iter().flat_map(|matched| matched.topics.iter()));
            let positions = names.filter_map(|name| position(subscribed.get(name.as_str())?.topic_id));
            let mut list: Vec<_> = positions.map(|position| TopicIndex(position as u32)).collect();
            list.sort_unstable();
            list.dedup();
            list.into()
        };

        let topics = by_id.iter().map(|view| view.partition_count).collect();
        let mut input = AssignmentInput { topics, ..AssignmentInput::default() };
        input.previous = vec![MemberIndex::NONE; input.partition_count()];
        let starts = input.starts();
        // Most members have the same subscription, so each subscription is looked up once.
        let mut lists = BTreeMap::new();
        for (member, (_, subscription, target)) in (0..).map(MemberIndex).zip(&self.members) {
            let list = lists.entry(subscription_key(subscription)).or_insert_with(|| topics_of(subscription));
            input.members.push(Arc::clone(list));
            for partition in target.iter().flat_map(PartitionSet::iter) {
                let Some(topic) = position(partition.topic_id) else { continue };
                if partition.partition.0 < input.topics[topic] {
                    input.previous[starts[topic] + partition.partition.0 as usize] = member;
                }
            }
        }
        input
    }
}

/// Returns the topic names and the pattern, which members with the same subscription have in common.
pub(super) fn subscription_key(subscription: &Subscription) -> (&[TopicName], Option<&str>) {
    (&subscription.topics, subscription.pattern.as_deref())
}

/// Returns a hash of the subscribed topics: their names, ids and numbers of partitions. The hash is stored, so the
/// algorithm must never change: 64-bit FNV-1a over the topics, ordered by name.
fn hash(subscribed: &Subscribed<'_>) -> i64 {
    let mut hash = 0xcbf2_9ce4_8422_2325_u64;
    let mut add = |bytes: &[u8]| {
        bytes.iter().for_each(|&byte| hash = (hash ^ u64::from(byte)).wrapping_mul(0x0000_0100_0000_01b3));
    };
    for (name, view) in subscribed {
        add(name.as_bytes());
        add(&view.topic_id.0.to_be_bytes());
        add(&view.partition_count.to_be_bytes());
    }
    hash.cast_signed()
}
