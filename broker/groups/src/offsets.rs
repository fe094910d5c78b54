//! The committed offsets of one group. Owns their layout in memory, the search for them, and their expiry. The group
//! decides who may commit. Lives on the shard that owns the group's partition.
//!
//! A broker keeps a million of them, so each takes 32 bytes in a sorted array of its topic. Groups share the names of
//! topics, and the id of a topic is stored once. Values that few commits have are stored apart: a text, an expiry of
//! their own, and the id of a topic that has been created again since.

use ouzel_broker_core::coordination::WallMs;
use ouzel_broker_core::heap_bytes;
use ouzel_protocol::{LeaderEpoch, PartitionIndex, TopicId};

use super::ids::TopicName;
use super::record::CommittedOffset;

/// The committed offsets of one group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupOffsets {
    /// Sorted by name. Most groups have one topic, and the smallest node of a tree would hold eleven.
    topics: Vec<(TopicName, TopicOffsets)>,
    count: usize,
    /// Memory of the texts and expiries that commits have.
    rare_bytes: usize,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct TopicOffsets {
    /// Id of the topic at the latest commit.
    topic_id: Option<TopicId>,
    /// Sorted by partition.
    entries: Vec<Entry>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Entry {
    partition: PartitionIndex,
    /// [`LeaderEpoch::NONE`] if unknown, or [`COPIED_EPOCH`].
    leader_epoch: LeaderEpoch,
    offset: i64,
    committed_at: WallMs,
    rare: Option<Box<RareFields>>,
}

const _: () = assert!(size_of::<Entry>() == 32, "a committed offset stays small");

/// Marks an offset that a mirror's copier wrote. No client can commit this epoch, because it is negative on the wire.
const COPIED_EPOCH: LeaderEpoch = LeaderEpoch(u32::MAX - 1);

/// Memory of one commit and of one topic, with the spare capacity that [`insert_tightly`] and [`trim`] leave.
const ENTRY_BYTES: usize = size_of::<Entry>() * 3 / 2;
const TOPIC_BYTES: usize = size_of::<(TopicName, TopicOffsets)>() * 3 / 2;
/// Length up to which all texts count alike. A short text can then be replaced when the memory is used up.
const METADATA_BYTES_MIN: usize = 64;

/// Returns the memory of a commit's text and expiry.
fn rare_bytes(metadata: &str, expires_at: Option<WallMs>) -> usize {
    if metadata.is_empty() && expires_at.is_none() {
        return 0;
    }
    size_of::<RareFields>() + heap_bytes(metadata.len().max(METADATA_BYTES_MIN))
}

/// Inserts an item. A full array grows by a quarter, instead of doubling.
fn insert_tightly<T>(items: &mut Vec<T>, at: usize, item: T) {
    if items.len() == items.capacity() {
        items.reserve_exact(items.len() / 4 + 1);
    }
    items.insert(at, item);
}

/// Frees the spare capacity of an array that has lost a third of its items.
fn trim<T>(items: &mut Vec<T>) {
    if items.capacity() > items.len() * 3 / 2 {
        items.shrink_to_fit();
    }
}

/// The values that few commits have.
#[derive(Clone, Debug, PartialEq, Eq)]
struct RareFields {
    metadata: Box<str>,
    expires_at: Option<WallMs>,
    /// Id of the topic at this commit, if it differs from the id at the latest commit.
    other_topic: Option<Option<TopicId>>,
}

impl RareFields {
    fn is_needed(&self) -> bool {
        !self.metadata.is_empty() || self.expires_at.is_some() || self.other_topic.is_some()
    }
}

/// The limits of one step through the offsets of a group, topic by topic.
#[derive(Clone, Copy, Debug)]
pub(super) struct Slice<'a> {
    /// The last topic that earlier steps have finished.
    pub(super) after: Option<&'a TopicName>,
    /// Number of checked commits after which the step begins no further topic.
    pub(super) looked_max: usize,
    /// Largest number of commits that the step removes.
    pub(super) gone_max: usize,
}

/// The result of one step.
#[derive(Clone, Debug, Default)]
pub(super) struct RemovalStep {
    pub(super) gone: Vec<(TopicName, PartitionIndex)>,
    /// Number of checked commits.
    pub(super) looked: usize,
    /// The last topic that the step has finished, if there is one.
    pub(super) until: Option<TopicName>,
    /// Whether all topics are finished.
    pub(super) is_done: bool,
}

/// The time from which the retention of a group's offsets counts.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RetentionStart {
    /// No offset expires: the group is between generations, or may use any offset.
    Never,
    /// The time of each commit: no known member uses the offsets, or no member subscribes to their topic.
    Commit,
    /// The time at which the group lost its last member, or the time of a later commit.
    Emptied(WallMs),
}

impl Entry {
    fn rare_bytes(&self) -> usize {
        self.rare.as_ref().map_or(0, |rare| rare_bytes(&rare.metadata, rare.expires_at))
    }

    fn has_expired(&self, now: WallMs, start: RetentionStart, retention_ms: u64) -> bool {
        let start = match start {
            RetentionStart::Never => return false,
            RetentionStart::Commit => self.committed_at,
            RetentionStart::Emptied(since) => since.max(self.committed_at),
        };
        match self.rare.as_ref().and_then(|rare| rare.expires_at) {
            Some(expires_at) => now >= expires_at,
            None => u64::try_from(now.0.saturating_sub(start.0)).is_ok_and(|age_ms| age_ms >= retention_ms),
        }
    }
}

impl TopicOffsets {
    fn search(&self, partition: PartitionIndex) -> Result<usize, usize> {
        self.entries.binary_search_by_key(&partition, |entry| entry.partition)
    }

    fn commit(&self, entry: &Entry) -> CommittedOffset {
        let rare = entry.rare.as_deref();
        CommittedOffset {
            offset: entry.offset,
            leader_epoch: Some(entry.leader_epoch).filter(|epoch| ![LeaderEpoch::NONE, COPIED_EPOCH].contains(epoch)),
            metadata: rare.map(|rare| rare.metadata.clone()).unwrap_or_default(),
            committed_at: entry.committed_at,
            expires_at: rare.and_then(|rare| rare.expires_at),
            topic_id: self.topic_of(entry),
            is_copied: entry.leader_epoch == COPIED_EPOCH,
        }
    }

    fn topic_of(&self, entry: &Entry) -> Option<TopicId> {
        entry.rare.as_ref().and_then(|rare| rare.other_topic).unwrap_or(self.topic_id)
    }

    /// Changes the id of the topic. Older commits keep the id of the topic that they were made for.
    fn set_topic(&mut self, topic_id: Option<TopicId>) {
        let old_id = std::mem::replace(&mut self.topic_id, topic_id);
        if old_id == topic_id {
            return;
        }
        for entry in &mut self.entries {
            let mut rare = entry.rare.take().map_or_else(RareFields::none, |rare| *rare);
            let theirs = rare.other_topic.unwrap_or(old_id);
            rare.other_topic = (theirs != topic_id).then_some(theirs);
            entry.rare = rare.boxed();
        }
    }

    /// Removes the commits for which `is_gone` returns `true`, until `gone` has `max` entries. Returns the memory of
    /// their texts and expiries.
    fn remove_where(
        &mut self,
        topic: &TopicName,
        max: usize,
        is_gone: impl Fn(Option<TopicId>, &Entry) -> bool,
        gone: &mut Vec<(TopicName, PartitionIndex)>,
    ) -> usize {
        let latest_id = self.topic_id;
        let mut rare_bytes = 0;
        self.entries.retain(|entry| {
            let theirs = entry.rare.as_ref().and_then(|rare| rare.other_topic).unwrap_or(latest_id);
            let goes = gone.len() < max && is_gone(theirs, entry);
            if goes {
                gone.push((topic.clone(), entry.partition));
                rare_bytes += entry.rare_bytes();
            }
            !goes
        });
        trim(&mut self.entries);
        rare_bytes
    }
}

impl RareFields {
    fn none() -> Self {
        Self { metadata: Box::default(), expires_at: None, other_topic: None }
    }

    fn boxed(self) -> Option<Box<Self>> {
        self.is_needed().then(|| Box::new(self))
    }
}

impl GroupOffsets {
    /// Returns the number of committed offsets.
    pub fn count(&self) -> usize {
        self.count
    }

    /// Returns the memory of the offsets, in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.topics.len() * TOPIC_BYTES + self.count * ENTRY_BYTES + self.rare_bytes
    }

    /// Returns the memory that [`GroupOffsets::set`] would add, in bytes.
    pub(super) fn growth(&self, topic: &TopicName, partition: PartitionIndex, commit: &CommittedOffset) -> usize {
        let rare_bytes = rare_bytes(&commit.metadata, commit.expires_at);
        match self.find(topic.as_str()).map(|offsets| (offsets, offsets.search(partition))) {
            None => TOPIC_BYTES + ENTRY_BYTES + rare_bytes,
            Some((_, Err(_))) => ENTRY_BYTES + rare_bytes,
            Some((offsets, Ok(at))) => rare_bytes.saturating_sub(offsets.entries[at].rare_bytes()),
        }
    }

    /// Returns whether the partition has a committed offset.
    pub(super) fn has(&self, topic: &TopicName, partition: PartitionIndex) -> bool {
        self.find(topic.as_str()).is_some_and(|offsets| offsets.search(partition).is_ok())
    }

    fn search(&self, topic: &str) -> Result<usize, usize> {
        self.topics.binary_search_by(|(name, _)| name.as_str().cmp(topic))
    }

    fn find(&self, topic: &str) -> Option<&TopicOffsets> {
        self.search(topic).ok().map(|at| &self.topics[at].1)
    }

    /// Returns the committed offset of a partition, if there is one.
    pub fn get(&self, topic: &str, partition: PartitionIndex) -> Option<CommittedOffset> {
        let offsets = self.find(topic)?;
        let at = offsets.search(partition).ok()?;
        Some(offsets.commit(offsets.entries.get(at)?))
    }

    /// Returns the committed offset of a partition, except if it was made for an earlier topic with the same name. If
    /// one of the two ids is unknown, the name decides.
    pub fn fetch(
        &self,
        topic: &str,
        present_id: Option<TopicId>,
        partition: PartitionIndex,
    ) -> Option<CommittedOffset> {
        let is_other =
            |commit: &CommittedOffset| commit.topic_id.zip(present_id).is_some_and(|(then, now)| then != now);
        self.get(topic, partition).filter(|commit| !is_other(commit))
    }

    /// Returns the topics with committed offsets, ordered by name.
    pub fn topics(&self) -> impl Iterator<Item = &TopicName> {
        self.topics.iter().map(|(name, _)| name)
    }

    /// Returns the committed offsets of one topic, ordered by partition.
    pub fn of_topic(&self, topic: &str) -> impl Iterator<Item = (PartitionIndex, CommittedOffset)> {
        let offsets = self.find(topic);
        offsets
            .into_iter()
            .flat_map(|offsets| offsets.entries.iter().map(|entry| (entry.partition, offsets.commit(entry))))
    }

    /// Returns all committed offsets, ordered by topic and partition.
    pub fn iter(&self) -> impl Iterator<Item = (&TopicName, PartitionIndex, CommittedOffset)> {
        self.topics.iter().flat_map(|(topic, offsets)| {
            offsets.entries.iter().map(move |entry| (topic, entry.partition, offsets.commit(entry)))
        })
    }

    /// Returns all committed offsets behind `after`, which may have been removed. Without `after`, returns all.
    pub(super) fn iter_after(
        &self,
        after: Option<(&str, PartitionIndex)>,
    ) -> impl Iterator<Item = (&TopicName, PartitionIndex, CommittedOffset)> {
        let from = after.map_or(0, |(topic, _)| self.topics.partition_point(|(name, _)| name.as_str() < topic));
        self.topics[from..].iter().flat_map(move |(topic, offsets)| {
            let last = after.filter(|(name, _)| *name == topic.as_str()).map(|(_, partition)| partition);
            let start = last.map_or(0, |last| offsets.entries.partition_point(|entry| entry.partition <= last));
            offsets.entries[start..].iter().map(move |entry| (topic, entry.partition, offsets.commit(entry)))
        })
    }

    /// Returns the shared name of `topic`, if the topic has a committed offset.
    pub(super) fn known_name(&self, topic: &str) -> Option<&TopicName> {
        self.search(topic).ok().map(|at| &self.topics[at].0)
    }

    /// Sets the committed offset of a partition. Returns `true` if the partition had none.
    pub(super) fn set(&mut self, topic: &TopicName, partition: PartitionIndex, commit: CommittedOffset) -> bool {
        let topic_at = self.search(topic.as_str()).unwrap_or_else(|at| {
            insert_tightly(&mut self.topics, at, (topic.clone(), TopicOffsets::default()));
            at
        });
        let (_, offsets) = &mut self.topics[topic_at];
        offsets.set_topic(commit.topic_id);
        let rare = RareFields { metadata: commit.metadata, expires_at: commit.expires_at, other_topic: None };
        let entry = Entry {
            partition,
            leader_epoch: if commit.is_copied {
                COPIED_EPOCH
            } else {
                commit.leader_epoch.unwrap_or(LeaderEpoch::NONE)
            },
            offset: commit.offset,
            committed_at: commit.committed_at,
            rare: rare.boxed(),
        };
        self.rare_bytes += entry.rare_bytes();
        match offsets.search(partition) {
            Ok(at) => {
                self.rare_bytes -= std::mem::replace(&mut offsets.entries[at], entry).rare_bytes();
                false
            }
            Err(at) => {
                insert_tightly(&mut offsets.entries, at, entry);
                self.count += 1;
                true
            }
        }
    }

    /// Removes a committed offset. Returns `false` if there is none.
    pub(super) fn remove(&mut self, topic: &str, partition: PartitionIndex) -> bool {
        let Ok(topic_at) = self.search(topic) else { return false };
        let (_, offsets) = &mut self.topics[topic_at];
        let Ok(at) = offsets.search(partition) else { return false };
        self.rare_bytes -= offsets.entries.remove(at).rare_bytes();
        trim(&mut offsets.entries);
        self.count -= 1;
        if offsets.entries.is_empty() {
            self.topics.remove(topic_at);
            trim(&mut self.topics);
        }
        true
    }

    /// Removes commits that have expired, except those for topics in `is_used`.
    pub(super) fn remove_expired(
        &mut self,
        now: WallMs,
        start: RetentionStart,
        retention_ms: u64,
        is_used: impl Fn(&str) -> bool,
        slice: Slice<'_>,
    ) -> RemovalStep {
        if start == RetentionStart::Never {
            return RemovalStep { is_done: true, ..RemovalStep::default() };
        }
        let is_gone = |_: Option<TopicId>, entry: &Entry| entry.has_expired(now, start, retention_ms);
        let is_wanted = |topic: &str, offsets: &TopicOffsets| {
            offsets.entries.iter().any(|entry| is_gone(None, entry)) && !is_used(topic)
        };
        self.remove_slice(slice, is_wanted, is_gone)
    }

    /// Removes commits for topics whose ids `is_known` does not know. Commits without a topic id are kept.
    pub(super) fn remove_unknown(&mut self, is_known: impl Fn(TopicId) -> bool, slice: Slice<'_>) -> RemovalStep {
        let is_gone = |theirs: Option<TopicId>, _: &Entry| theirs.is_some_and(|theirs| !is_known(theirs));
        self.remove_slice(slice, |_, _| true, is_gone)
    }

    /// Removes commits for the topic that had this name and id. If one of the two ids is unknown, the name decides.
    pub(super) fn remove_topic(
        &mut self,
        topic: &TopicName,
        topic_id: Option<TopicId>,
        gone_max: usize,
    ) -> RemovalStep {
        let mut removed = RemovalStep { is_done: true, ..RemovalStep::default() };
        if let Ok(at) = self.search(topic.as_str()) {
            let (_, offsets) = &mut self.topics[at];
            let is_gone = |theirs: Option<TopicId>, _: &Entry| {
                theirs.zip(topic_id).is_none_or(|(theirs, dropped)| theirs == dropped)
            };
            removed.looked = offsets.entries.len();
            self.rare_bytes -= offsets.remove_where(topic, gone_max, is_gone, &mut removed.gone);
            removed.is_done = removed.gone.len() < gone_max;
            self.forget_empty(removed.gone.len());
        }
        removed
    }

    /// Removes the commits for which `is_gone` returns `true`, in the topics that are wanted, within the limits of
    /// `slice`. Always checks whole topics: even the largest topic has few enough partitions for one step.
    fn remove_slice(
        &mut self,
        slice: Slice<'_>,
        is_wanted: impl Fn(&str, &TopicOffsets) -> bool,
        is_gone: impl Fn(Option<TopicId>, &Entry) -> bool,
    ) -> RemovalStep {
        let mut removed = RemovalStep { is_done: true, ..RemovalStep::default() };
        let from = slice.after.map_or(0, |topic| self.topics.partition_point(|(name, _)| name <= topic));
        for (topic, offsets) in &mut self.topics[from..] {
            if removed.looked >= slice.looked_max {
                removed.is_done = false;
                break;
            }
            removed.looked += offsets.entries.len();
            if is_wanted(topic.as_str(), offsets) {
                self.rare_bytes -= offsets.remove_where(topic, slice.gone_max, &is_gone, &mut removed.gone);
            }
            if removed.gone.len() >= slice.gone_max {
                removed.is_done = false;
                break;
            }
            removed.until = Some(topic.clone());
        }
        self.forget_empty(removed.gone.len());
        removed
    }

    fn forget_empty(&mut self, gone_count: usize) {
        if gone_count > 0 {
            self.count -= gone_count;
            self.topics.retain(|(_, offsets)| !offsets.entries.is_empty());
            trim(&mut self.topics);
        }
    }
}

#[cfg(test)]
mod tests;
