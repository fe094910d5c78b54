//! Stores the offsets that a mirror's copier has read from a group at the source (`docs/rules/mirrors.md`).
//!
//! Applications may move here before the topic is promoted, and the copier must not overwrite their progress. So we
//! mark the offsets that the copier writes, and refuse it once the group has members or an offset without that mark.

use std::collections::BTreeMap;

use ouzel_broker_core::coordination::Now;
use ouzel_protocol::native::{MirrorGroupOutcome, MirrorGroupRequest, MirrorPhase, MirroredTopic};
use ouzel_protocol::{Offset, PartitionIndex, TopicId};

use super::committing::check_metadata;
use super::{GroupCoordinator, GroupKind, check_group_id, find_or_create};
use crate::effects::Effects;
use crate::error::GroupError;
use crate::ids::TopicName;
use crate::partition_set::TopicPartition;
use crate::record::CommittedOffset;
use crate::room::MemoryRequester;
use crate::share::ShareStarts;
use crate::topics::Topics;

/// How often an unchanged offset is written again so that it doesn't expire, unless the retention needs it sooner.
const RENEWAL_INTERVAL_MS: u64 = 24 * 60 * 60 * 1_000;

/// The reason why a group's offsets could not be copied.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MirrorGroupError {
    /// The request is invalid, or exceeds a limit.
    #[error(transparent)]
    Refused(#[from] GroupError),
    /// A share group's start offset could not be looked up. The other partitions were stored, and a retry can help.
    #[error("the leader of a partition did not respond in time")]
    LeaderUnavailable,
}

/// The offsets that a request has to write.
type Commits = BTreeMap<(TopicName, PartitionIndex), CommittedOffset>;

/// Returns whether a request is outdated, according to `topics`. Metadata that is behind can also cause that.
pub fn is_fenced(topics: &dyn Topics, request: &MirrorGroupRequest) -> bool {
    !request.topics.iter().all(|topic| {
        topics.mirror(topic.topic_id).is_some_and(|mirror| {
            mirror.group_epoch == topic.group_epoch && (!request.takes_over || mirror.phase == MirrorPhase::Adopting)
        })
    })
}

impl GroupCoordinator {
    /// Returns the start offsets of a share group that a request would change. The caller looks them up at the leaders
    /// of their partitions, and passes the result to [`Self::mirror_group`].
    pub fn due_mirrored_starts(&self, request: &MirrorGroupRequest) -> BTreeMap<TopicPartition, Offset> {
        let mut due = BTreeMap::new();
        if !request.is_share_group || self.check_mirroring(request) != Ok(MirrorGroupOutcome::Copied) {
            return due;
        }

        for MirroredTopic { topic_id, offsets, .. } in &request.topics {
            for copied in offsets {
                due.insert(TopicPartition { topic_id: *topic_id, partition: copied.partition }, copied.offset);
            }
        }
        if let Some(group) = self.share_group(&request.group) {
            due.retain(|at, offset| !group.starts_at(&*self.topics, *at, *offset));
        }
        due
    }

    /// Stores the offsets of a group, which need not exist. The caller must have brought the metadata up to date if the
    /// request [`is_fenced`]. Only a share group needs `starts`.
    pub fn mirror_group(
        &mut self,
        now: Now,
        request: &MirrorGroupRequest,
        starts: &ShareStarts,
    ) -> (Result<MirrorGroupOutcome, MirrorGroupError>, Effects) {
        let mut effects = Effects::new();
        let outcome = match self.check_mirroring(request) {
            Ok(MirrorGroupOutcome::Fenced) => return (Ok(MirrorGroupOutcome::Fenced), effects),
            Ok(MirrorGroupOutcome::Copied) if request.is_share_group => {
                return self.mirror_share_group(now, request, starts);
            }
            Ok(outcome) => outcome,
            Err(error) => return (Err(error.into()), effects),
        };

        let commits = match outcome {
            MirrorGroupOutcome::Copied => self.changed_commits(now, request),
            _ => self.renewed_commits(now, request),
        };
        let stored = self.store_copies(now, &request.group, commits, &mut effects);
        self.settle(&request.group);
        (stored.map(|()| outcome).map_err(MirrorGroupError::from), effects)
    }

    /// Returns the outcome that a request has if its offsets can be stored.
    fn check_mirroring(&self, request: &MirrorGroupRequest) -> Result<MirrorGroupOutcome, GroupError> {
        check_group_id(&request.group, usize::from(request.is_share_group))?;
        if is_fenced(&*self.topics, request) {
            return Ok(MirrorGroupOutcome::Fenced);
        }
        for topic in &request.topics {
            let view = self.topics.name(topic.topic_id).and_then(|name| self.topics.find(name));
            let partition_count = view.map_or(0, |view| view.partition_count);
            if topic.offsets.iter().any(|copied| copied.partition.0 >= partition_count) {
                return Err(GroupError::InvalidRequest { reason: "the topic has no such partition" });
            }
        }

        let group = self.groups.get(request.group.as_str());
        if group.is_some_and(|group| matches!(group.kind, GroupKind::Share(_)) != request.is_share_group) {
            return Err(GroupError::OtherKind { expected: if request.is_share_group { "share" } else { "consumer" } });
        }
        if group.is_some_and(|group| !group.has_no_member()) {
            return Ok(MirrorGroupOutcome::HasMembers);
        }
        Ok(if self.has_own_offsets(request) { MirrorGroupOutcome::HasOwnOffsets } else { MirrorGroupOutcome::Copied })
    }

    fn has_own_offsets(&self, request: &MirrorGroupRequest) -> bool {
        let group_id = request.group.as_str();
        let share_group = self.share_group(group_id);
        request.topics.iter().any(|&MirroredTopic { topic_id, .. }| {
            // An open transaction is still at work, so not even a takeover may replace its offsets.
            if self.pending.has_topic(group_id, &self.mirror_name(topic_id)) {
                return true;
            }
            !request.takes_over
                && (share_group.is_some_and(|group| group.has_own_offsets(topic_id))
                    || self.commits_in(group_id, topic_id).any(|(_, commit)| !commit.is_copied))
        })
    }

    fn mirror_share_group(
        &mut self,
        now: Now,
        request: &MirrorGroupRequest,
        starts: &ShareStarts,
    ) -> (Result<MirrorGroupOutcome, MirrorGroupError>, Effects) {
        let is_complete = self.due_mirrored_starts(request).keys().all(|at| starts.contains_key(at));
        let is_new = self.share_group(&request.group).is_none();
        let (stored, effects) = self.change_share(now, &request.group, is_new, |group, ctx, effects| {
            if request.takes_over {
                request.topics.iter().for_each(|topic| group.mark_copied(topic.topic_id, effects));
            }
            group.copy_starts(ctx, starts, effects)
        });

        let outcome = match stored {
            Ok(()) if is_complete => Ok(MirrorGroupOutcome::Copied),
            Ok(()) => Err(MirrorGroupError::LeaderUnavailable),
            Err(error) => Err(error.into()),
        };
        (outcome, effects)
    }

    /// Returns the offsets that an accepted request changes, takes over or has to renew.
    fn changed_commits(&self, now: Now, request: &MirrorGroupRequest) -> Commits {
        let mut commits = Commits::new();
        for MirroredTopic { topic_id, offsets, .. } in &request.topics {
            let name = self.mirror_name(*topic_id);
            let stored = BTreeMap::from_iter(self.commits_in(&request.group, *topic_id));
            // Only a takeover gets here with offsets of the group's own.
            for (partition, own) in stored.iter().filter(|(_, commit)| !commit.is_copied) {
                commits.insert((name.clone(), *partition), copy(now, *topic_id, own.offset, &own.metadata));
            }

            for copied in offsets {
                let commit = copy(now, *topic_id, copied.offset.0.cast_signed(), &copied.metadata);
                let is_current = stored.get(&copied.partition).is_some_and(|old| {
                    let is_unchanged = old.is_copied && old.offset == commit.offset && old.metadata == commit.metadata;
                    is_unchanged && !self.needs_renewal(now, old)
                });
                if !is_current {
                    commits.insert((name.clone(), copied.partition), commit);
                }
            }
        }
        commits
    }

    /// Returns the earlier copies that a refused request keeps from expiring, because the group may still need them in
    /// partitions that it hasn't read here.
    fn renewed_commits(&self, now: Now, request: &MirrorGroupRequest) -> Commits {
        let mut commits = Commits::new();
        for topic in request.topics.iter().filter(|topic| !topic.offsets.is_empty()) {
            let name = self.mirror_name(topic.topic_id);
            for (partition, old) in self.commits_in(&request.group, topic.topic_id) {
                // A plain commit would replace a pending one.
                if old.is_copied
                    && self.needs_renewal(now, &old)
                    && !self.is_pending(&request.group, name.as_str(), partition)
                {
                    commits.insert((name.clone(), partition), CommittedOffset { committed_at: now.wall, ..old });
                }
            }
        }
        commits
    }

    fn store_copies(
        &mut self,
        now: Now,
        group_id: &str,
        commits: Commits,
        effects: &mut Effects,
    ) -> Result<(), GroupError> {
        if commits.is_empty() {
            return Ok(());
        }
        commits.values().try_for_each(check_metadata)?;

        self.charge_group(group_id, false);
        find_or_create(&mut self.groups, &self.ledgers, &self.room, group_id, now)?;
        let key = self.groups.get_key_value(group_id).expect("it was found or created").0.clone();
        let count_max = self.offset_count_max(&self.holder(group_id), commits.len());
        for ((name, partition), commit) in commits {
            self.check_count(count_max, &key, &name, partition)?;
            self.commit_one(&key, MemoryRequester::Resident, &name, partition, commit, effects)?;
        }
        Ok(())
    }

    fn needs_renewal(&self, now: Now, commit: &CommittedOffset) -> bool {
        let interval_ms = RENEWAL_INTERVAL_MS.min(self.config.offsets_retention_ms / 2);
        u64::try_from(now.wall.0.saturating_sub(commit.committed_at.0)).is_ok_and(|age_ms| age_ms >= interval_ms)
    }

    /// Returns a group's committed offsets in a mirror, without those for an earlier topic with the same name.
    fn commits_in(&self, group_id: &str, topic_id: TopicId) -> impl Iterator<Item = (PartitionIndex, CommittedOffset)> {
        let found = self.groups.get(group_id).zip(self.topics.name(topic_id));
        let commits = found.into_iter().flat_map(|(group, name)| group.offsets.of_topic(name));
        commits.filter(move |(_, commit)| commit.topic_id.is_none_or(|id| id == topic_id))
    }

    fn mirror_name(&self, topic_id: TopicId) -> TopicName {
        self.topics.name(topic_id).expect("a request for an unknown topic is fenced").into()
    }
}

/// Returns an offset as the copier stores it. The source's leader epochs mean nothing here, so it has none.
fn copy(now: Now, topic_id: TopicId, offset: i64, metadata: &str) -> CommittedOffset {
    CommittedOffset {
        offset,
        leader_epoch: None,
        metadata: metadata.into(),
        committed_at: now.wall,
        expires_at: None,
        topic_id: Some(topic_id),
        is_copied: true,
    }
}
