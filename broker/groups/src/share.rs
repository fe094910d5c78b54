//! A share group (KIP-932) at its coordinator: the members, and the stored state of each partition that they read. The
//! leaders of the partitions deliver the records, with [`queue`](crate::queue).
//!
//! Owns the state and its queries. The events are in `heartbeat`, `offsets` and `tickets`, and `loading` has the step
//! from the log. Lives on the shard that owns the group's partition.
//!
//! Locks protect the records, so several members may read one partition, and nothing is revoked. For the same reason
//! the assignment is not stored: a new coordinator makes its own. As in Kafka, the state of a partition never expires.

mod assignment;
mod describe;
mod heartbeat;
mod loading;
mod mirroring;
mod offsets;
mod pages;
mod progress;
mod record;
mod subscription;
mod table;
mod tickets;

use std::collections::BTreeMap;
use std::sync::Arc;

use ouzel_broker_core::coordination::{MonotonicMs, Now};
use ouzel_broker_core::heap_bytes;
use ouzel_protocol::share::StoredShare;
use ouzel_protocol::{MetadataVersion, PartitionIndex, TopicId};

pub use describe::{ShareGroupDescription, ShareMemberDescription};
pub use heartbeat::ShareCaller;
pub use offsets::ShareStarts;
pub use pages::Page;
pub use progress::StoredProgress;
pub use record::{ShareRecord, ShareTopic};
pub use subscription::ShareSubscription;
use table::ShareTable;
pub use tickets::TicketError;
pub(crate) use tickets::partition_of;

use crate::config::GroupConfig;
use crate::effects::Effects;
use crate::ids::{Generation, GroupId, MemberId};
use crate::limits::{MEMBER_MAPS_BYTES, SHARE_PARTITION_COUNT_MAX};
use crate::partition_set::{PartitionSet, TopicPartition};
use crate::record::GroupRecord;
use crate::room::MemoryHeadroom;
use crate::topics::Topics;

/// The time, settings, topics and room of an event.
#[derive(Clone, Copy)]
pub(crate) struct ShareContext<'a> {
    pub(crate) now: Now,
    pub(crate) config: &'a GroupConfig,
    pub(crate) topics: &'a dyn Topics,
    pub(crate) room: &'a MemoryHeadroom,
}

/// One share group.
#[derive(Clone, Debug)]
pub struct ShareGroup {
    group_id: GroupId,
    /// Counts the changes of members, subscriptions and assignments; 0 before the first record.
    epoch: Generation,
    members: BTreeMap<MemberId, Member>,
    table: ShareTable,
    /// Version of the metadata for which the assignment was made; `None` if the epoch has no assignment yet.
    assigned: Option<MetadataVersion>,
    /// Time at which the group wakes. No session ends earlier, and the first one may end much later.
    wake_at: MonotonicMs,
}

#[derive(Clone, Debug)]
struct Member {
    subscription: Arc<ShareSubscription>,
    /// The highest epoch that the member can know.
    epoch: Generation,
    partitions: PartitionSet,
    /// Whether a limit kept a partition of its topics from starting, at its last heartbeat.
    lacks_partitions: bool,
    /// Set once each of its topics has had a state, or was certainly absent. Any further topic is new (rule S6).
    has_all_old_topics: bool,
    session_ends: MonotonicMs,
}

impl ShareGroup {
    /// Kafka's protocol type of share groups.
    pub const PROTOCOL_TYPE: &str = "share";
    /// Kafka's name of their only assignor.
    pub const ASSIGNOR: &str = "simple";

    pub(crate) fn new(group_id: GroupId) -> Self {
        Self {
            group_id,
            epoch: Generation(0),
            members: BTreeMap::new(),
            table: ShareTable::default(),
            assigned: None,
            wake_at: MonotonicMs::NEVER,
        }
    }

    /// Returns the number of members.
    pub fn member_count(&self) -> usize {
        self.members.len()
    }

    /// Returns the number of partitions that have a state.
    pub fn partition_count(&self) -> usize {
        self.table.len()
    }

    /// Returns the progress in each partition that has a state, in ascending order. Partitions that were added to a
    /// topic later are included even if no member has started them yet, because their records are already waiting
    /// (rule S6).
    pub fn partitions(&self, topics: &dyn Topics) -> impl Iterator<Item = (TopicPartition, StoredProgress)> {
        self.positions(topics).map(|at| {
            let gaps = topics.gaps(at.topic_id, at.partition).to_vec();
            (at, StoredProgress { gaps, ..self.table.progress(at).unwrap_or_default() })
        })
    }

    /// Returns the partitions that [`Self::partitions`] lists.
    pub fn positions(&self, topics: &dyn Topics) -> impl Iterator<Item = TopicPartition> {
        let all = self.table.topics().flat_map(move |(topic_id, ShareTopic { first_count, .. })| {
            let topic = topics.name(topic_id).and_then(|name| topics.find(name));
            let count = topic.map_or(0, |topic| topic.partition_count);
            let added = first_count.min(count)..count;
            let is_added = move |at: &TopicPartition| (first_count..count).contains(&at.partition.0);
            let older = self.table.partitions_of(topic_id).filter(move |at| !is_added(at));
            older.chain(added.map(move |index| TopicPartition { topic_id, partition: PartitionIndex(index) }))
        });
        all.take(2 * SHARE_PARTITION_COUNT_MAX)
    }

    /// Returns whether a partition has records that are waiting for their dead letters.
    pub(crate) fn has_dead_letters(&self, at: TopicPartition) -> bool {
        self.table.progress(at).is_some_and(|progress| progress.has_dead_letters())
    }

    /// Returns whether the limit of partitions or of memory keeps a subscribed partition from its start.
    pub fn lacks_partitions(&self) -> bool {
        self.members.values().any(|member| member.lacks_partitions)
    }

    pub(crate) fn is_vacant(&self) -> bool {
        self.members.is_empty()
    }

    /// Returns whether the log has a record of the group.
    pub(crate) fn is_stored(&self) -> bool {
        self.epoch != Generation(0) || self.table.topics().next().is_some()
    }

    pub(crate) fn wake_at(&self) -> MonotonicMs {
        self.wake_at
    }

    /// Returns the memory that stays when all members have left, in bytes.
    pub(crate) fn own_bytes(&self) -> usize {
        heap_bytes(size_of::<Self>()) + self.table.bytes()
    }

    /// Returns the memory of the members, in bytes.
    pub(crate) fn member_bytes(&self) -> usize {
        let members: usize = self.members.iter().map(|(id, member)| member.subscription.bytes(id.as_str())).sum();
        if self.is_vacant() { 0 } else { MEMBER_MAPS_BYTES + members }
    }

    /// Frees the map of a group without members. An empty map keeps its first node otherwise.
    pub(crate) fn shrink(&mut self) {
        if self.is_vacant() {
            self.members = BTreeMap::new();
        }
    }

    /// Panics if the state contradicts itself. This is always our own bug, never a caller's fault.
    pub(crate) fn assert_invariants(&self) {
        self.table.assert_counted();
        for member in self.members.values() {
            assert!(self.wake_at <= member.session_ends, "no deadline passes unseen");
            let have_state = member.partitions.iter().all(|at| self.table.get(at).is_some());
            assert!(have_state || self.assigned.is_none(), "an assigned partition has its start (rule S6)");
        }
    }

    /// Begins a new epoch. The next heartbeat makes its assignment.
    fn bump(&mut self, effects: &mut Effects) {
        // The epoch 0 stands for a join.
        self.commit(ShareRecord::Group(Some(self.epoch.next().max(Generation(1)))), effects);
    }

    /// Writes the record of a topic, unless it is unchanged.
    fn commit_topic(&mut self, topic_id: TopicId, topic: ShareTopic, effects: &mut Effects) {
        if self.table.topic(topic_id) != Some(topic) {
            self.commit(ShareRecord::Topic(topic_id, Some(topic)), effects);
        }
    }

    /// Replaces or removes the main record of a partition, and then removes the pages that no longer belong to it.
    fn commit_partition(&mut self, at: TopicPartition, main: Option<StoredShare>, effects: &mut Effects) {
        self.commit(ShareRecord::Partition(at, main.map(Arc::new)), effects);
        self.remove_unused_pages(at, effects);
    }

    fn remove_unused_pages(&mut self, at: TopicPartition, effects: &mut Effects) {
        for number in self.table.unused_pages(at) {
            self.commit(ShareRecord::Page(at, number, None), effects);
        }
    }

    /// Changes the state and writes the change, so that a load cannot differ from the events.
    fn commit(&mut self, record: ShareRecord, effects: &mut Effects) {
        self.apply(record.clone());
        effects.record(GroupRecord::Share { group_id: self.group_id.clone(), record });
    }
}
