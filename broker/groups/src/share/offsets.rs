//! The beginning and the end of a share partition's state: its start (rule S6), a reset and a deletion (rule S7), and a
//! restore (rule K19). Lives on the shard that owns the group.

use std::collections::BTreeMap;

use ouzel_broker_core::ShareStart;
use ouzel_protocol::peer::FoundOffset;
use ouzel_protocol::share::{OffsetRange, ShareSequence, ShareState, StoredShare};
use ouzel_protocol::{LeaderEpoch, Offset, OffsetSpec, PartitionIndex, TopicId};

use super::record::{ShareRecord, ShareTopic};
use super::table::ShareTable;
use super::{ShareContext, ShareGroup};
use crate::effects::Effects;
use crate::error::GroupError;
use crate::ids::{Generation, TopicName};
use crate::limits::{SHARE_LOOKUP_COUNT_MAX, SHARE_PARTITION_COUNT_MAX};
use crate::partition_set::TopicPartition;
use crate::room::MemoryRequester;
use crate::topics::{TopicView, Topics};

/// Offsets at which a group starts to read, with the present epochs of their partitions.
pub type ShareStarts = BTreeMap<TopicPartition, FoundOffset>;

/// The cause of a new start offset, which decides whether a mirror's copier may replace it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum StartCause {
    Join,
    Reset,
    Copy,
}

impl ShareGroup {
    /// Replaces the state of partitions, all or none.
    pub(crate) fn reset(
        &mut self,
        ctx: ShareContext<'_>,
        starts: &ShareStarts,
        effects: &mut Effects,
    ) -> Result<(), GroupError> {
        self.check_vacant()?;
        // A new group needs its own record. Any other has no assignment to renew, and keeps its epoch as in Kafka.
        if self.set_starts(ctx, starts, StartCause::Reset, effects)? && self.epoch == Generation(0) {
            self.bump(effects);
        }
        Ok(())
    }

    /// Replaces the state of partitions in a topic that is being restored. The states must be sound.
    pub(crate) fn restore(
        &mut self,
        ctx: ShareContext<'_>,
        topic_id: TopicId,
        states: &[(PartitionIndex, ShareState)],
        effects: &mut Effects,
    ) -> Result<(), GroupError> {
        let at = |partition| TopicPartition { topic_id, partition };
        let new_count = states.iter().filter(|(partition, _)| self.table.get(at(*partition)).is_none()).count();
        check_partition_count(self.table.len() + new_count)?;
        ctx.room.grow_group(MemoryRequester::Newcomer, new_count * ShareTable::EMPTY_BYTES)?;

        if self.epoch == Generation(0) {
            self.bump(effects);
        }
        // If the backup has no state for a partition, the group has not read it yet, and starts at its beginning.
        self.commit(ShareRecord::Topic(topic_id, Some(ShareTopic { first_count: 0, is_copied: false })), effects);
        for (partition, state) in states {
            self.commit_partition(at(*partition), Some(StoredShare::default()), effects);
            let everything = [OffsetRange { start: Offset::ZERO, end: state.next_offset }];
            let state = ShareState { leader_epoch: LeaderEpoch(0), ..state.clone() };
            let planned = self.plan_store(ctx.room, at(*partition), &everything, &state, ShareSequence(0), false);
            let Ok(records) = planned else {
                return Err(GroupError::InvalidRequest { reason: "the node has no memory left for the queue's state" });
            };
            records.into_iter().for_each(|record| self.commit(record, effects));
        }
        Ok(())
    }

    pub(crate) fn check_vacant(&self) -> Result<(), GroupError> {
        if self.is_vacant() { Ok(()) } else { Err(GroupError::NonEmptyGroup) }
    }

    /// Removes the state of the topics that are gone. Returns these topics in ascending order.
    pub(crate) fn remove_topics(&mut self, is_gone: impl Fn(TopicId) -> bool, effects: &mut Effects) -> Vec<TopicId> {
        let gone: Vec<_> = self.table.topics().map(|(topic_id, _)| topic_id).filter(|id| is_gone(*id)).collect();
        for &topic_id in &gone {
            let partitions: Vec<_> = self.table.partitions_of(topic_id).collect();
            partitions.into_iter().for_each(|at| self.commit_partition(at, None, effects));
            self.commit(ShareRecord::Topic(topic_id, None), effects);
        }
        if !gone.is_empty() && !self.is_vacant() {
            self.bump(effects);
        }
        gone
    }

    /// Returns some partitions without a state, and the positions of their starts. `drawn` selects them, so that
    /// partitions without a leader do not keep the others waiting.
    pub(super) fn lookups(
        &self,
        ctx: ShareContext<'_>,
        names: &[TopicName],
        drawn: u64,
    ) -> Vec<(TopicPartition, OffsetSpec)> {
        let mut unstarted: Vec<_> = self.unstarted(ctx.topics, names).collect();
        let first = drawn as usize % unstarted.len().max(1);
        unstarted.rotate_left(first);
        unstarted.truncate(SHARE_LOOKUP_COUNT_MAX.min(SHARE_PARTITION_COUNT_MAX.saturating_sub(self.table.len())));
        unstarted.into_iter().map(|at| (at, self.start_of(ctx, at))).collect()
    }

    /// Returns the partitions of these topics that have no state. Ends just above the limit of a group.
    pub(super) fn unstarted(&self, topics: &dyn Topics, names: &[TopicName]) -> impl Iterator<Item = TopicPartition> {
        let views = names.iter().filter_map(|name| topics.find(name.as_str()));
        let incomplete =
            views.filter(|view| self.table.partitions_of(view.topic_id).count() < view.partition_count as usize);
        let partitions = incomplete.flat_map(|TopicView { topic_id, partition_count }| {
            (0..partition_count).map(move |index| TopicPartition { topic_id, partition: PartitionIndex(index) })
        });
        partitions.filter(|at| self.table.get(*at).is_none()).take(SHARE_PARTITION_COUNT_MAX + 1)
    }

    /// Starts the partitions that no other request has started during the lookup. Returns whether there were any.
    pub(super) fn add_starts(
        &mut self,
        ctx: ShareContext<'_>,
        starts: &ShareStarts,
        effects: &mut Effects,
    ) -> Result<bool, GroupError> {
        let mut starts = starts.clone();
        starts.retain(|at, _| self.table.get(*at).is_none());
        self.set_starts(ctx, &starts, StartCause::Join, effects)
    }

    fn start_of(&self, ctx: ShareContext<'_>, at: TopicPartition) -> OffsetSpec {
        // Producers may write to an added partition or a new topic before the group learns of it.
        if self.first_count(ctx.topics, at.topic_id).is_some_and(|count| at.partition.0 >= count) {
            return OffsetSpec::Earliest;
        }
        match ctx.topics.group_rules(self.group_id.as_str()).share.start {
            ShareStart::Latest => OffsetSpec::Latest,
            ShareStart::Earliest => OffsetSpec::Earliest,
            ShareStart::ByDuration { ms } => OffsetSpec::Timestamp(ctx.now.wall.0.saturating_sub_unsigned(ms).max(0)),
        }
    }

    /// Returns the number of a topic's partitions that are older than the group's subscription, if that is known.
    fn first_count(&self, topics: &dyn Topics, topic_id: TopicId) -> Option<u32> {
        self.table.first_count(topic_id).or_else(|| {
            let name = topics.name(topic_id)?;
            let mut waiting = self.members.values().filter(|member| member.has_all_old_topics);
            waiting.any(|member| member.subscription.has_topic(name)).then_some(0)
        })
    }

    /// Gives partitions a new state without a ticket. Returns whether there were any.
    pub(super) fn set_starts(
        &mut self,
        ctx: ShareContext<'_>,
        starts: &ShareStarts,
        cause: StartCause,
        effects: &mut Effects,
    ) -> Result<bool, GroupError> {
        let new_count = starts.keys().filter(|at| self.table.get(**at).is_none()).count();
        check_partition_count(self.table.len() + new_count)?;
        // The last part of the memory is left for the growth of the states that exist.
        ctx.room.grow_group(MemoryRequester::Newcomer, new_count * ShareTable::EMPTY_BYTES)?;

        let record_count = effects.records.len();
        for (&at, start) in starts {
            // The topic may have been deleted during the lookup.
            let Some(topic) = ctx.topics.name(at.topic_id).and_then(|name| ctx.topics.find(name)) else { continue };
            self.commit_topic(at.topic_id, self.started_topic(ctx.topics, topic, cause), effects);
            let state = ShareState::starting_at(start.offset, start.leader_epoch);
            let stored = StoredShare { loader_epoch: start.leader_epoch, state, ..StoredShare::default() };
            self.commit_partition(at, Some(stored), effects);
        }
        Ok(effects.records.len() > record_count)
    }

    /// Returns the record of a topic in which a partition gets a new start offset.
    fn started_topic(&self, topics: &dyn Topics, view: TopicView, cause: StartCause) -> ShareTopic {
        let is_copied = match cause {
            StartCause::Copy => true,
            StartCause::Reset => false,
            // A worker that only joins must not keep the copier out, or the source's unfinished jobs would be skipped.
            StartCause::Join => {
                let stored = self.table.topic(view.topic_id);
                stored.map_or_else(|| topics.mirror(view.topic_id).is_some(), |topic| topic.is_copied)
            }
        };

        // If the source has no start offset for a partition, starting at its beginning cannot lose a job.
        let new_count = if cause == StartCause::Copy { 0 } else { view.partition_count };
        ShareTopic { first_count: self.first_count(topics, view.topic_id).unwrap_or(new_count), is_copied }
    }
}

pub(super) fn check_partition_count(count: usize) -> Result<(), GroupError> {
    let limit = SHARE_PARTITION_COUNT_MAX;
    if count > limit { Err(GroupError::LimitReached { what: "partitions in one share group", limit }) } else { Ok(()) }
}
