//! Restores the positions of consumer groups and the state of queues, while the topic is still hidden (rule K19).

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use futures_util::{StreamExt, TryStreamExt, stream};
use ouzel_broker_core::Topic;
use ouzel_client::{Admin, ClientError, ErrorCode};
use ouzel_protocol::holders::Holder;
use ouzel_protocol::native::{OffsetGap, RestoreGroupRequest, RestoredOffset};
use ouzel_protocol::share::ShareState;
use ouzel_protocol::{PartitionIndex, TopicId};
use ouzel_remote::{Backup, GroupPositions};

use crate::printable::printable;
use crate::progress::Progress;

/// The number of groups that are restored concurrently.
const GROUP_COUNT_MAX: usize = 16;
/// The most committed offsets in one request. Each may have a few kilobytes of metadata.
const OFFSET_COUNT_MAX: usize = 256;
/// The most groups that a message names.
const NAMED_COUNT_MAX: usize = 10;

/// The restore of all groups that have read one topic.
pub(super) struct GroupRestore<'a> {
    pub(super) admin: &'a Admin,
    pub(super) backup: &'a Backup,
    /// The topic in the backup.
    pub(super) original: &'a Topic,
    pub(super) topic_id: TopicId,
    /// The gap of each partition, by index.
    pub(super) gaps: &'a [OffsetGap],
    /// Whether to finish even if the cluster refuses some groups.
    pub(super) accept_loss: bool,
}

/// What has happened to the groups.
#[derive(Default)]
pub(super) struct RestoredGroups {
    pub(super) names: Vec<String>,
    pub(super) warnings: Vec<String>,
}

impl GroupRestore<'_> {
    /// Restores the groups, and then gives their members up to `wait` to drop the positions that they have in memory.
    pub(super) async fn run(
        &self,
        mut groups: BTreeMap<String, GroupPositions>,
        wait: Duration,
        progress: &mut Progress,
    ) -> Result<RestoredGroups> {
        let mut restored = RestoredGroups::default();
        let mut unpositioned = Vec::new();
        for (name, positions) in &mut groups {
            self.move_past_gaps(&mut positions.offsets);
            if (1..self.gaps.len()).contains(&positions.offsets.len()) {
                unpositioned.push(name.clone());
            }
        }
        if !unpositioned.is_empty() {
            restored.warnings.push(format!(
                "the backup has no position of {} in some partitions; auto.offset.reset decides where to begin there, \
                 so with `latest` the first new records may be skipped",
                named(&unpositioned)
            ));
        }

        self.restore_all(groups, &mut restored, progress).await?;
        restored.warnings.extend(self.missing_dead_letter_topics(&restored.names).await);

        let late = self.await_members(&restored.names, wait, progress).await?;
        if !late.is_empty() {
            restored.warnings.push(format!(
                "members of {} have not given up their old partitions in time; if they have been reading a recreated \
                 topic, they continue from their position there, and may process restored records again",
                named(&late)
            ));
        }
        Ok(restored)
    }

    /// Restores every group that the cluster accepts, so that one user who is out of room does not hold up the others.
    async fn restore_all(
        &self,
        groups: BTreeMap<String, GroupPositions>,
        restored: &mut RestoredGroups,
        progress: &mut Progress,
    ) -> Result<()> {
        let outcomes = groups.into_iter().map(async |(name, positions)| (self.restore(&name, positions).await, name));
        let mut outcomes = stream::iter(outcomes).buffered(GROUP_COUNT_MAX);
        let mut refused = Vec::new();
        while let Some((outcome, name)) = outcomes.next().await {
            match outcome {
                Ok(()) => restored.names.push(name),
                Err(error) if error.code() == Some(ErrorCode::GroupIdNotFound) => {
                    restored.warnings.push(format!("group {name} was not restored, because it is of another type now"));
                }
                Err(error) if error.code() == Some(ErrorCode::PolicyViolation) => refused.push(name),
                Err(error) => return Err(anyhow::Error::new(error).context(format!("group {name}"))),
            }
            progress.show(format!("restored {} groups", restored.names.len()));
        }
        if refused.is_empty() {
            return Ok(());
        }

        let problem = format!("the cluster has no room for the positions of {}", named(&refused));
        if !self.accept_loss {
            bail!("{problem}; see `ouzel cluster usage` to make room, or add --accept-loss to finish without them");
        }
        restored.warnings.push(format!("{problem}, so records may be processed again or skipped there"));
        Ok(())
    }

    async fn restore(&self, name: &str, positions: GroupPositions) -> Result<(), ClientError> {
        let request = RestoreGroupRequest { holder: positions.holder, ..self.request(name) };
        for offsets in positions.offsets.chunks(OFFSET_COUNT_MAX) {
            self.admin.restore_group(&RestoreGroupRequest { offsets: offsets.to_vec(), ..request.clone() }).await?;
        }
        // The state of one partition can take megabytes.
        for (partition, state) in positions.shares {
            let shares = vec![(partition, self.share_after_gap(partition, state))];
            self.admin.restore_group(&RestoreGroupRequest { shares, ..request.clone() }).await?;
        }
        self.restore_settings(name).await
    }

    /// Moves the offsets that have reached the end of the backup past the gap, so that it does not count as lag.
    fn move_past_gaps(&self, offsets: &mut Vec<RestoredOffset>) {
        if offsets.is_empty() {
            return;
        }

        // Some clients commit nothing in an empty partition. They would look up its end later, and could miss a record.
        let is_committed = |partition| offsets.binary_search_by_key(&partition, |offset| offset.partition).is_ok();
        let mut empty = Vec::new();
        for &OffsetGap { partition, start, .. } in self.gaps {
            let log = self.original.partition(partition).map(|stored| &self.backup.partitions[&stored.partition_id]);
            if log.is_none_or(|log| log.start == log.end) && !is_committed(partition) {
                empty.push(RestoredOffset { partition, offset: start, metadata: String::new() });
            }
        }
        offsets.extend(empty);

        for restored in offsets {
            let gap = self.gaps[restored.partition.0 as usize];
            if restored.offset >= gap.start {
                restored.offset = gap.end;
            }
        }
    }

    /// Does the same for a queue, whose unfinished jobs stay as they are.
    fn share_after_gap(&self, partition: PartitionIndex, mut state: ShareState) -> ShareState {
        let gap = self.gaps[partition.0 as usize];
        if state.next_offset >= gap.start {
            state.next_offset = gap.end.max(state.next_offset);
        }
        state
    }

    /// Restores the settings of a group that has none now, since `ouzel queue delete` removes them with the topic.
    async fn restore_settings(&self, name: &str) -> Result<(), ClientError> {
        let settings = self.backup.image.group_settings(name).values();
        let settings = Vec::from_iter(settings.map(|(key, value)| (key.to_owned(), Some(value.to_string()))));
        if settings.is_empty() || self.admin.group_settings(name).await?.iter().any(|setting| !setting.is_default) {
            return Ok(());
        }
        self.admin.alter_group(name, &settings).await
    }

    /// Warns about the dead-letter topics of these queues that the backup has, but the cluster does not.
    async fn missing_dead_letter_topics(&self, names: &[String]) -> Vec<String> {
        let image = &self.backup.image;
        let topics = names.iter().filter_map(|name| image.group_rules(name).dead_letters.as_ref());
        let topics = BTreeSet::from_iter(topics.map(|rules| &*rules.topic));

        let mut warnings = Vec::new();
        for topic in topics.into_iter().filter(|topic| image.topic_named(topic).is_some()) {
            if let Err(ClientError::UnknownTopic { .. }) = self.admin.partition_count(topic).await {
                warnings.push(format!(
                    "the dead-letter topic {topic} is gone too; get it back with `ouzel backup restore --topic {topic}`"
                ));
            }
        }
        warnings
    }

    /// Waits until no member holds partitions of an earlier topic. Returns the groups in which one still may.
    async fn await_members(
        &self,
        names: &[String],
        wait: Duration,
        progress: &mut Progress,
    ) -> Result<Vec<String>, ClientError> {
        let begun = Instant::now();
        let mut waiting = names.to_vec();
        loop {
            let polls = waiting.into_iter().map(async |name| {
                let response = self.admin.restore_group(&self.request(&name)).await?;
                Ok::<_, ClientError>(response.has_old_assignment.then_some(name))
            });
            let held: Vec<_> = stream::iter(polls).buffered(GROUP_COUNT_MAX).try_collect().await?;
            waiting = held.into_iter().flatten().collect();
            if waiting.is_empty() || begun.elapsed() >= wait {
                return Ok(waiting);
            }

            let left_s = wait.saturating_sub(begun.elapsed()).as_secs();
            let groups = printable(&named(&waiting)).to_string();
            progress
                .pause(format!("the topic stays hidden until the members of {groups} rebalance, for up to {left_s} s"))
                .await;
        }
    }

    fn request(&self, name: &str) -> RestoreGroupRequest {
        RestoreGroupRequest {
            topic_id: self.topic_id,
            group: name.to_owned(),
            holder: Holder::UNKNOWN,
            offsets: Vec::new(),
            shares: Vec::new(),
        }
    }
}

/// Names the first few groups.
pub(super) fn named(groups: &[String]) -> String {
    let noun = if groups.len() == 1 { "group" } else { "groups" };
    let first = groups[..groups.len().min(NAMED_COUNT_MAX)].join(", ");
    match groups.len().saturating_sub(NAMED_COUNT_MAX) {
        0 => format!("{noun} {first}"),
        more => format!("{noun} {first} and {more} more"),
    }
}
