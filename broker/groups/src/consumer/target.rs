//! The target assignments of a KIP-848 group. Owns the decision when topics are checked again, and where: a small group
//! runs its [`AssignmentJob`] within the event, and a large one gives it out. Lives on the shard that owns the group.

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};

use super::assignment_job::{Assignment, AssignmentJob, subscription_key};
use super::record::ConsumerRecord;
use super::{ConsumerContext, ConsumerGroup};
use crate::assignor::Assignor;
use crate::effects::Effects;
use crate::ids::Generation;
use crate::limits::{INLINE_PARTITION_COUNT_MAX, INLINE_SEARCH_STEP_COUNT_MAX, INLINE_SUBSCRIBED_COUNT_MAX};
use crate::room::MemoryHeadroom;
use crate::topics::Topics;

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

    /// Begins a new epoch if `is_changed` says that members have changed. Then brings the assignment of a small group
    /// up to date. Returns whether the members of a large group wait for a job.
    pub(super) fn assign(&mut self, ctx: ConsumerContext<'_>, is_changed: bool, effects: &mut Effects) -> bool {
        if is_changed {
            self.forget_patterns(effects);
            self.epoch = self.epoch.next();
        }
        if !self.is_due(ctx.topics) {
            return false;
        }

        let assignment = (!self.is_large(ctx.topics)).then(|| self.new_job().run(ctx.topics));
        if is_changed {
            self.metadata_hash = assignment.as_ref().map_or(self.metadata_hash, |assignment| assignment.hash);
            self.store(effects);
        }
        if let Some(assignment) = assignment {
            self.is_job_outdated = true;
            self.adopt(ctx.room, assignment, effects);
            return false;
        }

        // The epoch 0 stands for a join, so the first member gets an empty assignment meanwhile.
        if self.assignment_epoch == Generation(0) {
            self.is_job_outdated = true;
            self.set_assignment_epoch(self.epoch, effects);
            self.bump(effects);
        }
        self.epoch != self.assignment_epoch
    }

    /// Gives out the job of a large group, if one is due and no other exists.
    pub(crate) fn begin_assignment(&mut self, topics: &dyn Topics) -> Option<AssignmentJob> {
        let job =
            (self.job.strong_count() == 0 && self.is_due(topics) && self.is_large(topics)).then(|| self.new_job())?;
        self.job = Arc::downgrade(&job.token);
        self.is_job_outdated = false;
        Some(job)
    }

    /// Takes over the result of that job. The job may have been that of an earlier group with the same id.
    pub(crate) fn finish_assignment(&mut self, room: &MemoryHeadroom, assignment: Assignment, effects: &mut Effects) {
        if self.job.ptr_eq(&Arc::downgrade(&assignment.token)) && !self.is_job_outdated {
            self.job = Weak::new();
            self.adopt(room, assignment, effects);
        }
    }

    fn is_due(&self, topics: &dyn Topics) -> bool {
        self.epoch != self.assignment_epoch || self.hashed != Some(topics.version())
    }

    /// Returns whether the job of the group may take longer than a shard can wait.
    fn is_large(&self, topics: &dyn Topics) -> bool {
        let subscriptions = || self.members.values().map(|member| &*member.subscription);
        let lists = || subscriptions().flat_map(|subscription| [&*subscription.topics, self.matched(subscription)]);
        let subscribed_count: usize = lists().map(<[_]>::len).sum();
        if subscribed_count.max(self.members.len()) > INLINE_SUBSCRIBED_COUNT_MAX {
            return true;
        }

        let names: BTreeSet<_> = lists().flatten().collect();
        let views = names.iter().filter_map(|name| topics.find(name.as_str()));
        let partition_count: usize = views.map(|view| view.partition_count as usize).sum();
        let differ = || !subscriptions().map(subscription_key).is_sorted_by(|one, next| one == next);
        partition_count > INLINE_PARTITION_COUNT_MAX
            || (subscribed_count * partition_count > INLINE_SEARCH_STEP_COUNT_MAX && differ())
    }

    fn new_job(&self) -> AssignmentJob {
        // Static members come first, ordered by instance id, so that a restart does not change the order.
        let dynamic = self.members.iter().filter(|(_, member)| member.subscription.instance_id.is_none());
        let members = self.instances.values().chain(dynamic.map(|(member_id, _)| member_id)).map(|member_id| {
            let subscription = Arc::clone(&self.members[member_id].subscription);
            (member_id.clone(), subscription, self.targets.get(member_id).cloned())
        });
        AssignmentJob {
            token: Arc::new(()),
            epoch: self.epoch,
            assigned_hash: (self.epoch == self.assignment_epoch).then_some(self.metadata_hash),
            assignor: self.assignor(),
            members: members.collect(),
            patterns: self.patterns.clone(),
        }
    }

    /// Sets the targets, also those of an earlier epoch, so that a group whose members keep changing makes progress.
    /// An assignment with more partitions waits while the memory for members is used up.
    fn adopt(&mut self, room: &MemoryHeadroom, assignment: Assignment, effects: &mut Effects) {
        let Assignment { mut epoch, version, hash, targets, .. } = assignment;
        if epoch == self.epoch {
            self.hashed = Some(version);
            if std::mem::replace(&mut self.metadata_hash, hash) != hash {
                // An epoch without an assignment also serves the changed topics.
                if epoch == self.assignment_epoch {
                    self.bump(effects)
                } else {
                    self.store(effects)
                }
                epoch = self.epoch;
            }
        }

        let Some(targets) = targets.filter(|_| epoch != self.assignment_epoch) else { return };
        let partition_count: usize = targets.iter().map(|(_, target)| target.len()).sum();
        if partition_count > self.target_count() && room.check_members().is_err() {
            return;
        }
        for (member_id, target) in targets {
            if self.members.contains_key(&member_id) && self.targets.get(&member_id) != Some(&target) {
                self.record(ConsumerRecord::Target(member_id.clone(), Some(target.clone())), effects);
                self.targets.insert(member_id, target);
            }
        }
        self.set_assignment_epoch(epoch, effects);
    }

    pub(super) fn set_assignment_epoch(&mut self, epoch: Generation, effects: &mut Effects) {
        self.assignment_epoch = epoch;
        self.record(ConsumerRecord::TargetEpoch(Some(epoch)), effects);
    }
}
