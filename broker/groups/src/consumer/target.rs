//! The target assignments of a KIP-848 group. Owns the decision when topics are checked again, the hash that shows
//! their changes, and the step from the group's names to the assignor's numbers and back. Lives on the shard that owns
//! the group.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ouzel_protocol::{PartitionIndex, TopicId};

use super::record::{ConsumerRecord, ResolvedPattern, Subscription};
use super::{ConsumerContext, ConsumerGroup};
use crate::assignor::{AssignmentInput, Assignor, MemberIndex, TopicIndex};
use crate::effects::Effects;
use crate::ids::{MemberId, TopicName};
use crate::limits::PATTERN_REFRESH_INTERVAL_MS;
use crate::partition_set::{PartitionSet, TopicPartition};
use crate::subscription_pattern::SubscriptionPattern;
use crate::topics::Topics;

/// Topic names and a pattern, which members with the same subscription have in common.
type SubscriptionKey<'g> = (&'g [TopicName], Option<&'g str>);

/// The topics of an assignment by id, with their numbers of partitions.
struct KnownTopics {
    ids: Vec<TopicId>,
    counts: Vec<u32>,
}

impl ConsumerGroup {
    /// Returns the assignor that most members want. Names that the broker does not know do not count.
    pub(super) fn assignor(&self) -> Assignor {
        let mut votes = Assignor::ALL.map(|assignor| (assignor, 0_usize));
        for member in self.members.values() {
            let wanted = member.subscription.server_assignor.as_deref().and_then(Assignor::find);
            if let Some((_, count)) = votes.iter_mut().find(|(assignor, _)| Some(*assignor) == wanted) {
                *count += 1;
            }
        }
        // The first assignor wins a tie.
        votes.into_iter().rev().max_by_key(|(_, count)| *count).map(|(assignor, _)| assignor).unwrap_or_default()
    }

    /// Checks the topics again if the metadata or the members have changed. Begins a new epoch if the subscribed topics
    /// have changed, or if `is_changed` says that members have.
    pub(super) fn refresh(&mut self, ctx: ConsumerContext<'_>, is_changed: bool, effects: &mut Effects) {
        let version = ctx.topics.version();
        if !is_changed && self.seen == Some(version) {
            return;
        }
        if is_changed {
            self.forget_patterns(effects);
        }
        // A pattern is matched against every topic name. New patterns are matched at once, the others from time to
        // time.
        let is_due = self.patterns.is_empty() || ctx.now.monotonic >= self.patterns_fresh_until;
        let resolved_count = self.resolve_patterns(ctx, is_due, effects);
        if is_due && self.patterns.values().all(|resolved| resolved.version == version) {
            self.seen = Some(version);
            self.patterns_fresh_until = ctx.now.monotonic.after(PATTERN_REFRESH_INTERVAL_MS);
        }
        if !is_changed && resolved_count == 0 && self.hashed == Some(version) {
            return;
        }
        self.hashed = Some(version);
        let hash = self.hash(ctx.topics);
        let is_news = hash != self.metadata_hash;
        self.metadata_hash = hash;
        if is_changed || (is_news && self.epoch == self.assignment_epoch) {
            self.bump(effects);
        } else if is_news {
            // This epoch has no assignment yet, so no new epoch is needed.
            self.store(effects);
        }
    }

    /// Makes the assignment if the group has changed since the last one. An assignment with more partitions waits
    /// while the memory for members is used up.
    pub(super) fn assign(&mut self, ctx: ConsumerContext<'_>, effects: &mut Effects) {
        if self.epoch == self.assignment_epoch {
            return;
        }
        let members = self.assignment_order();
        let (known, input) = self.input(&members, ctx.topics);
        if input.partition_count() > self.target_count() && ctx.room.check_members().is_err() {
            return;
        }
        let owners = self.assignor().assign(&input);
        let mut targets = vec![Vec::new(); members.len()];
        let mut owner = owners.into_iter();
        for (&topic_id, &count) in known.ids.iter().zip(&known.counts) {
            for partition in (0..count).map(PartitionIndex) {
                let owner = owner.next().expect("every partition was asked for");
                if owner != MemberIndex::NONE {
                    targets[owner.0 as usize].push(TopicPartition { topic_id, partition });
                }
            }
        }
        for (member_id, target) in members.into_iter().zip(targets) {
            let target: PartitionSet = target.into_iter().collect();
            if self.targets.get(member_id.as_str()) != Some(&target) {
                self.record(ConsumerRecord::Target(member_id.clone(), Some(target.clone())), effects);
                self.targets.insert(member_id, target);
            }
        }
        self.assignment_epoch = self.epoch;
        self.record(ConsumerRecord::TargetEpoch(Some(self.epoch)), effects);
    }

    /// Returns static members ordered by instance id, then the others ordered by member id. A restart does not change
    /// this order.
    fn assignment_order(&self) -> Vec<MemberId> {
        let dynamic = self.members.iter().filter(|(_, member)| member.subscription.instance_id.is_none());
        self.instances.values().chain(dynamic.map(|(member_id, _)| member_id)).cloned().collect()
    }

    fn input(&self, members: &[MemberId], topics: &dyn Topics) -> (KnownTopics, AssignmentInput) {
        let subscriptions = || members.iter().map(|member_id| &self.members[member_id.as_str()].subscription);
        // Most members have the same subscription, so each subscription is looked up once.
        let mut reads: BTreeMap<SubscriptionKey<'_>, BTreeMap<TopicId, u32>> = BTreeMap::new();
        for subscription in subscriptions() {
            reads.entry(key(subscription)).or_insert_with(|| self.topics_of(subscription, topics));
        }
        let all: BTreeMap<TopicId, u32> = reads.values().flatten().map(|(&id, &count)| (id, count)).collect();
        let known = KnownTopics { ids: all.keys().copied().collect(), counts: all.values().copied().collect() };
        let index = |id: &TopicId| TopicIndex(known.ids.binary_search(id).expect("it is one of them") as u32);
        let lists: BTreeMap<_, Arc<[TopicIndex]>> =
            reads.iter().map(|(key, ids)| (*key, ids.keys().map(index).collect())).collect();

        let mut input = AssignmentInput { topics: known.counts.clone(), ..AssignmentInput::default() };
        input.members = subscriptions().map(|subscription| Arc::clone(&lists[&key(subscription)])).collect();
        input.previous = vec![MemberIndex::NONE; input.partition_count()];
        let starts = input.starts();
        for (member, member_id) in (0..).map(MemberIndex).zip(members) {
            for partition in self.targets.get(member_id.as_str()).into_iter().flat_map(PartitionSet::iter) {
                let Ok(topic) = known.ids.binary_search(&partition.topic_id) else { continue };
                if partition.partition.0 < known.counts[topic] {
                    input.previous[starts[topic] + partition.partition.0 as usize] = member;
                }
            }
        }
        (known, input)
    }

    /// Returns the topics that a member subscribes to and that exist, with their numbers of partitions.
    fn topics_of(&self, subscription: &Subscription, topics: &dyn Topics) -> BTreeMap<TopicId, u32> {
        let by_pattern = subscription.pattern.as_ref().and_then(|pattern| self.patterns.get(pattern));
        let names =
            subscription.topics.iter().chain(by_pattern.into_iter().flat_map(|resolved| resolved.topics.iter()));
        let views = names.filter_map(|name| topics.find(name.as_str()));
        views.map(|view| (view.topic_id, view.partition_count)).collect()
    }

    /// Removes the patterns that no member subscribes to any more.
    pub(super) fn forget_patterns(&mut self, effects: &mut Effects) {
        let wanted = self.wanted_patterns();
        for pattern in self.patterns.keys().filter(|pattern| !wanted.contains(*pattern)).cloned().collect::<Vec<_>>() {
            self.patterns.remove(&pattern);
            self.record(ConsumerRecord::Pattern(pattern, None), effects);
        }
    }

    /// Returns the patterns that members subscribe to.
    pub(super) fn wanted_patterns(&self) -> BTreeSet<Arc<str>> {
        self.members.values().filter_map(|member| member.subscription.pattern.clone()).collect()
    }

    /// Matches patterns against the present topics: all new ones, which were admitted before, and if `all` is set, as
    /// many of the others as there is time and memory for. Returns the number of matched patterns.
    fn resolve_patterns(&mut self, ctx: ConsumerContext<'_>, all: bool, effects: &mut Effects) -> usize {
        let mut count = 0;
        for pattern in self.wanted_patterns() {
            let is_wanted = match self.patterns.get(&pattern) {
                None => true,
                Some(resolved) if resolved.version == ctx.topics.version() => false,
                Some(_) => {
                    all && ctx.pattern_pace.get().has_capacity(ctx.now.monotonic) && ctx.room.check_members().is_ok()
                }
            };
            if is_wanted {
                self.resolve_pattern(pattern, ctx, effects);
                count += 1;
            }
        }
        count
    }

    fn resolve_pattern(&mut self, pattern: Arc<str>, ctx: ConsumerContext<'_>, effects: &mut Effects) {
        let before = self.patterns.get(&pattern);
        let mut names = Vec::new();
        let mut name_count = 0;
        // A stored pattern that is not valid any more matches nothing.
        if let Ok(parsed) = SubscriptionPattern::parse(&pattern) {
            ctx.topics.each(&mut |name| {
                name_count += 1;
                if parsed.fits(name) {
                    names.push(TopicName::from(name));
                }
            });
        }
        let mut pace = ctx.pattern_pace.get();
        pace.spend(ctx.now.monotonic, name_count);
        ctx.pattern_pace.set(pace);
        names.sort_unstable();
        let is_news = before.is_none_or(|resolved| resolved.topics.as_ref() != names);
        let topics = names.into();
        let resolved = ResolvedPattern { topics, version: ctx.topics.version(), resolved_at: ctx.now.wall };
        if is_news {
            self.record(ConsumerRecord::Pattern(Arc::clone(&pattern), Some(resolved.clone())), effects);
        }
        self.patterns.insert(pattern, resolved);
    }

    /// Returns a hash of the subscribed topics: their names, ids and numbers of partitions. The hash is stored, so the
    /// algorithm must never change: 64-bit FNV-1a over the topics, ordered by name.
    fn hash(&self, topics: &dyn Topics) -> i64 {
        let of_members = self.members.values().flat_map(|member| member.subscription.topics.iter());
        let of_patterns = self.patterns.values().flat_map(|pattern| pattern.topics.iter());
        let names: BTreeSet<&TopicName> = of_members.chain(of_patterns).collect();
        let mut hash = 0xcbf2_9ce4_8422_2325_u64;
        let mut add = |bytes: &[u8]| {
            bytes.iter().for_each(|&byte| hash = (hash ^ u64::from(byte)).wrapping_mul(0x0000_0100_0000_01b3));
        };
        for name in names {
            if let Some(view) = topics.find(name.as_str()) {
                add(name.as_str().as_bytes());
                add(&view.topic_id.0.to_be_bytes());
                add(&view.partition_count.to_be_bytes());
            }
        }
        hash.cast_signed()
    }
}

/// Returns the key that members with the same subscription have in common.
fn key(subscription: &Subscription) -> SubscriptionKey<'_> {
    (&subscription.topics, subscription.pattern.as_deref())
}
