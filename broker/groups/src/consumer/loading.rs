//! The step from the log to a KIP-848 group. Owns the effect of each record on the state, and the repair of a state
//! whose records contradict each other. Decides nothing else. Lives on the shard that owns the group.
//!
//! A compacted log keeps the last record of each key, in the order in which these were written. The records of one
//! member may therefore come in any order, and two members may have the same partition until the end of the log is
//! reached. The holders of partitions are therefore found at the end.

use std::collections::BTreeSet;
use std::collections::btree_map::Entry;
use std::ops::RangeInclusive;
use std::sync::Arc;

use ouzel_broker_core::coordination::Now;

use super::member::Member;
use super::reconcile::{CurrentAssignment, MemberState};
use super::record::{ConsumerRecord, Subscription};
use super::{ConsumerGroup, ConsumerGroupConfig};
use crate::effects::Effects;
use crate::ids::{Generation, MemberId};

/// Epochs that a coordinator can have reached. A larger one is damage, and could overflow to 0 while members are ahead.
const EPOCHS: RangeInclusive<i32> = 0..=i32::MAX / 2;

impl ConsumerGroup {
    /// Creates a group for the first of its records, before [`ConsumerGroup::apply`].
    pub(crate) fn loaded(group_id: crate::ids::GroupId) -> ConsumerGroup {
        ConsumerGroup { created_at: None, is_stored: true, ..ConsumerGroup::new(group_id, Now::default()) }
    }

    /// Applies a record of the log, in the order of the log, before [`ConsumerGroup::start`].
    pub(crate) fn apply(&mut self, record: ConsumerRecord) {
        match record {
            ConsumerRecord::Group(Some(stored)) => {
                self.epoch = stored.epoch;
                self.metadata_hash = stored.metadata_hash;
                self.created_at = stored.created_at;
                self.last_leave_at = stored.last_leave_at;
                self.is_stored = true;
            }
            ConsumerRecord::Group(None) => self.is_stored = false,
            ConsumerRecord::TargetEpoch(epoch) => self.assignment_epoch = epoch.unwrap_or_default(),
            ConsumerRecord::Member(member_id, Some(subscription)) => {
                self.placeholder(&member_id).subscription = subscription;
            }
            ConsumerRecord::Member(member_id, None) => {
                self.members.remove(member_id.as_str());
                self.targets.remove(member_id.as_str());
            }
            ConsumerRecord::Target(member_id, Some(target)) => {
                self.targets.insert(member_id, target);
            }
            ConsumerRecord::Target(member_id, None) => {
                self.targets.remove(member_id.as_str());
            }
            ConsumerRecord::Current(member_id, Some(current)) => self.placeholder(&member_id).current = current,
            ConsumerRecord::Current(member_id, None) => {
                if let Some(member) = self.members.get_mut(member_id.as_str()) {
                    member.current = CurrentAssignment::new();
                }
            }
            ConsumerRecord::Pattern(pattern, Some(resolved)) => {
                self.patterns.insert(pattern, resolved);
            }
            ConsumerRecord::Pattern(pattern, None) => {
                self.patterns.remove(&pattern);
            }
        }
    }

    /// Returns a member, and adds it if it is unknown: its partitions may be read before its subscription.
    fn placeholder(&mut self, member_id: &MemberId) -> &mut Member {
        let nothing = || Member::new(Arc::new(unknown()), CurrentAssignment::new());
        self.members.entry(member_id.clone()).or_insert_with(nothing)
    }

    /// Starts the group after the log was read. Every member has one session timeout to send a heartbeat. Removes
    /// members whose records contradict each other, which no coordinator writes. These members join again.
    pub(crate) fn start(&mut self, now: Now, config: &ConsumerGroupConfig, effects: &mut Effects) {
        self.hashed = None;
        if !EPOCHS.contains(&self.epoch.0) {
            self.epoch = Generation(0);
        }
        self.assignment_epoch = self.assignment_epoch.clamp(Generation(0), self.epoch);
        self.targets.retain(|member_id, _| self.members.contains_key(member_id));
        let mut wrong = self.find_holders();
        self.instances.clear();
        let mut doubled = self.find_doubled_targets();
        for (member_id, member) in &self.members {
            let Some(instance_id) = &member.subscription.instance_id else { continue };
            if wrong.binary_search(member_id).is_ok() {
                continue;
            }
            match self.instances.entry(instance_id.clone()) {
                Entry::Vacant(free) => drop(free.insert(member_id.clone())),
                Entry::Occupied(_) => doubled.push(member_id.clone()),
            }
        }
        wrong.extend(doubled);
        wrong.sort_unstable();
        wrong.dedup();
        if !wrong.is_empty() {
            self.fence(now, wrong, effects);
        }
        self.forget_patterns(effects);
        // The records of Kafka and of older versions lack this time. With the present one, no offset expires early.
        if self.is_stored && self.is_vacant() && self.last_leave_at.is_none() {
            self.last_leave_at = Some(now.wall);
            self.store(effects);
        }
        self.begin_sessions(now.monotonic, config);
    }

    /// Finds the holder of each partition. Returns the members whose records are impossible, ascending: a part of the
    /// records is missing, the epoch is ahead of the assignment's, another member has one of the partitions, or the
    /// member must revoke a partition that it keeps.
    fn find_holders(&mut self) -> Vec<MemberId> {
        self.holders.clear();
        let mut wrong = Vec::new();
        for (member_id, member) in &mut self.members {
            let is_free = |partition| !self.holders.contains_key(&partition);
            let is_whole = !member.subscription.client_host.is_empty() || !member.subscription.client_id.is_empty();
            let epoch = member.current.epoch;
            let current = &member.current;
            let is_one = current.assigned.and(&current.revoking).is_empty()
                && (current.revoking.is_empty() || current.state == MemberState::Unrevoked);
            if is_whole && is_one && epoch <= self.assignment_epoch && current.owned().all(is_free) {
                self.holders.extend(member.current.owned().map(|partition| (partition, member_id.clone())));
            } else {
                member.current = CurrentAssignment { epoch: Generation(0), ..CurrentAssignment::new() };
                wrong.push(member_id.clone());
            }
        }
        wrong
    }

    /// Returns the members whose target has a partition that is in the target of an earlier member.
    fn find_doubled_targets(&self) -> Vec<MemberId> {
        let mut taken = BTreeSet::new();
        let mut doubled = Vec::new();
        for (member_id, target) in &self.targets {
            if !target.iter().all(|partition| taken.insert(partition)) {
                doubled.push(member_id.clone());
            }
        }
        doubled
    }
}

/// Returns the time without a heartbeat after which a member expires, in ms.
pub(super) fn session_ms(member: &Member, config: &ConsumerGroupConfig) -> u32 {
    member.subscription.classic.as_ref().map_or(config.session_timeout_ms, |classic| classic.session_timeout_ms)
}

/// Returns the subscription of a member whose subscription was not read yet.
fn unknown() -> Subscription {
    Subscription {
        instance_id: None,
        rack_id: None,
        client_id: Arc::from(""),
        client_host: Arc::from(""),
        topics: Arc::from([]),
        pattern: None,
        rebalance_timeout_ms: 0,
        server_assignor: None,
        classic: None,
    }
}
