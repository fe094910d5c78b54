//! The search for offsets that nobody needs: expired ones, and those of deleted topics. Share groups lose their state
//! only with a topic. Owns the position of each search. Works in slices of the groups and their topics, so that a
//! million offsets do not delay a heartbeat. Lives on the shard that owns the partition.

use std::ops::Bound;

use ouzel_broker_core::coordination::{MonotonicMs, Now};
use ouzel_protocol::TopicId;

use super::{GroupCoordinator, GroupKind};
use crate::classic::Context;
use crate::effects::Effects;
use crate::ids::{GroupId, TopicName};
use crate::limits::{SWEEP_COUNT_MAX, SWEEP_OFFSETS_MAX, SWEEP_TOMBSTONES_MAX};
use crate::offsets::{RemovalStep, Slice};
use crate::record::GroupRecord;

/// One search through all groups.
#[derive(Clone, Debug)]
pub(super) struct Sweep {
    what: SweepTarget,
    /// The last group that is finished.
    done: Option<GroupId>,
    /// The group in progress, and its last topic that is finished.
    within: Option<(GroupId, TopicName)>,
}

impl Sweep {
    fn new(what: SweepTarget) -> Sweep {
        Sweep { what, done: None, within: None }
    }
}

/// The offsets that a search removes.
#[derive(Clone, Debug)]
enum SweepTarget {
    /// Offsets that have expired, and groups that have neither members nor offsets any more.
    Expired,
    /// Offsets of a deleted topic.
    Topic { topic: TopicName, topic_id: Option<TopicId> },
    /// Offsets of topics that do not exist any more.
    Unknown,
    /// No offsets. The search makes classic groups rebalance for a topic whose restore has just finished.
    Restored { topic: TopicName },
}

impl GroupCoordinator {
    /// Returns whether the groups have anything to forget if a topic is deleted.
    pub fn has_topic_state(&self) -> bool {
        self.offset_count > 0 || self.has_share_partitions()
    }

    /// Removes the offsets of a deleted topic, during the next ticks. Until then, a fetch with the id of a new topic of
    /// the same name does not return them.
    pub fn drop_topic(&mut self, topic: &str, topic_id: Option<TopicId>) {
        // Without a shared name, no group has offsets for the topic.
        let shared = self.names.get(topic).cloned();
        let Some(topic) = shared.or_else(|| self.has_share_partitions().then(|| topic.into())) else { return };
        if self.sweeps.len() < SWEEP_COUNT_MAX {
            self.sweeps.push_back(Sweep::new(SweepTarget::Topic { topic, topic_id }));
        }
        // With more deleted topics than that, their offsets stay until they expire, or until the next load.
    }

    /// Removes the offsets of all topics that do not exist, during the next ticks. A coordinator calls this after it
    /// has read the log, because its predecessor may have ended before it had removed the offsets of a deleted topic.
    /// [`GroupCoordinator::set_topics`] must have been called.
    pub fn drop_unknown_topics(&mut self) {
        self.sweeps.push_back(Sweep::new(SweepTarget::Unknown));
    }

    /// Offers a topic whose restore has just finished to the classic groups that subscribe to it, during the next
    /// ticks. The other kinds of groups find it with their next heartbeat.
    pub fn offer_restored_topic(&mut self, topic: &str) {
        self.sweeps.push_back(Sweep::new(SweepTarget::Restored { topic: topic.into() }));
    }

    pub(super) fn sweep(&mut self, now: Now, effects: &mut Effects) {
        if self.expiry_at <= now.monotonic {
            self.expiry_at = MonotonicMs::NEVER;
            self.sweeps.push_back(Sweep::new(SweepTarget::Expired));
        }
        let mut offsets_left = SWEEP_OFFSETS_MAX;
        let mut tombstones_left = SWEEP_TOMBSTONES_MAX;
        while let Some(mut sweep) = self.sweeps.pop_front() {
            if offsets_left == 0 || tombstones_left == 0 {
                self.sweeps.push_front(sweep);
                return;
            }
            let from = sweep.done.as_ref().map_or(Bound::Unbounded, Bound::Excluded);
            let Some((group_id, _)) = self.groups.range::<GroupId, _>((from, Bound::Unbounded)).next() else {
                self.finish_sweep(&sweep, now);
                continue;
            };
            let group_id = group_id.clone();
            let after = sweep.within.take().filter(|(within, _)| *within == group_id).map(|(_, topic)| topic);
            let slice = Slice { after: after.as_ref(), looked_max: offsets_left, gone_max: tombstones_left };
            let removed = self.sweep_group(now, &sweep.what, &group_id, slice, effects);
            // A group without offsets counts as one offset.
            offsets_left = offsets_left.saturating_sub(removed.looked.max(1));
            tombstones_left = tombstones_left.saturating_sub(removed.gone_count);
            if removed.is_done {
                sweep.done = Some(group_id);
            } else {
                sweep.within = removed.until.or(after).map(|topic| (group_id, topic));
            }
            self.sweeps.push_front(sweep);
        }
    }

    fn has_share_partitions(&self) -> bool {
        self.ledgers.share_partition_counts.total() > 0
    }

    fn finish_sweep(&mut self, sweep: &Sweep, now: Now) {
        if matches!(sweep.what, SweepTarget::Expired) {
            self.expiry_at = now.monotonic.after(self.config.offsets_retention_check_interval_ms);
            self.forget_names();
        }
    }

    /// Searches a slice of one group, and writes tombstones for the removed offsets.
    fn sweep_group(
        &mut self,
        now: Now,
        target: &SweepTarget,
        group_id: &GroupId,
        slice: Slice<'_>,
        effects: &mut Effects,
    ) -> SweepStep {
        // A tombstone would replace a pending offset. A later search finds the offsets of this group.
        if self.pending.has_group(group_id) && matches!(target, SweepTarget::Expired) {
            return SweepStep { gone_count: 0, looked: 0, until: None, is_done: true };
        }
        let group = self.groups.get_mut(group_id).expect("it was found");
        if let SweepTarget::Restored { topic } = target {
            if let GroupKind::Classic(group) = &mut group.kind {
                group.offer(Context { now, config: &self.config }, topic.as_str(), effects);
                self.settle_members(group_id.as_str());
            }
            return SweepStep { gone_count: 0, looked: 0, until: None, is_done: true };
        }
        if let Some(share) = group.as_share().filter(|share| share.partition_count() > 0) {
            let looked = share.partition_count();
            let is_gone = |id| match target {
                SweepTarget::Topic { topic_id, .. } => *topic_id == Some(id),
                SweepTarget::Unknown => self.topics.name(id).is_none(),
                SweepTarget::Expired | SweepTarget::Restored { .. } => false,
            };
            share.remove_topics(is_gone, effects);
            let gone_count = looked - share.partition_count();
            self.recount(group_id.as_str());
            return SweepStep { gone_count, looked, until: None, is_done: true };
        }

        let removed = match target {
            SweepTarget::Topic { topic, topic_id } => group.offsets.remove_topic(topic, *topic_id, slice.gone_max),
            SweepTarget::Unknown => {
                group.offsets.remove_unknown(|topic_id| self.topics.name(topic_id).is_some(), slice)
            }
            SweepTarget::Restored { .. } => unreachable!("that search removes nothing"),
            SweepTarget::Expired => {
                let start = group.retention_start();
                let retention_ms = self.config.offsets_retention_ms;
                let mut offsets = std::mem::take(&mut group.offsets);
                let is_used = |topic: &str| group.is_subscribed_to(topic);
                let removed = offsets.remove_expired(now.wall, start, retention_ms, is_used, slice);
                group.offsets = offsets;
                removed
            }
        };
        let is_over = group.offsets.count() == 0 && group.is_vacant();
        let RemovalStep { gone, looked, until, is_done } = removed;
        let gone_count = gone.len();
        self.offset_count -= gone_count;
        for (topic, partition) in gone {
            self.pending.remove(group_id, &topic, partition);
            effects.record(GroupRecord::OffsetTombstone { group_id: group_id.clone(), topic, partition });
        }
        if is_over {
            self.remove_group(group_id, effects);
        } else if gone_count > 0 {
            self.recount(group_id.as_str());
        }
        SweepStep { gone_count, looked, until, is_done }
    }
}

/// The result of a slice whose tombstones are written.
struct SweepStep {
    gone_count: usize,
    looked: usize,
    until: Option<TopicName>,
    is_done: bool,
}
