//! The groups that a shard coordinates, with their lag.
//!
//! The coordinator's shard asks the partition leaders for their end offsets and sums the lag by topic. That way, the
//! individual offsets of a group never have to travel to the node that shows it.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use futures_util::future::join;
use ouzel_protocol::peer::Caller;
use ouzel_protocol::{PartitionIndex, TopicId};
use ouzel_runtime::{pace, timeout_at};

use super::groups::{GroupSnapshot, PartitionCommit};
use super::logs::{self, LEADER_WAIT, LogSource};
use super::reporter::Reporter;
use crate::limits::ADMIN_ROW_COUNT_MAX;
use crate::peers::call::CallResult;
use crate::peers::calls::GetGroupsReport;
use crate::peers::encoded::{Encoded, encode_row, join_report};
use crate::peers::reports::{GroupLag, GroupsReport, Lag, LogQuery, PartitionLog, TopicLag};
use crate::requests::paced::Paced;
use crate::requests::partition_requests::PartitionRef;
use crate::services::coordinators::partition_of;
use crate::services::groups::{described, offsets_topic};
use crate::shard::state::ShardState;

/// The number of committed offsets for which a shard computes the lag. The largest holders are cut first.
pub(super) const OFFSET_COUNT_MAX: usize = 200_000;
/// The number of offsets that are looked up in one round of calls to their leaders.
const PAGE_COUNT: usize = 8_192;
/// The total size of the groups in one report. The largest groups are left out first.
const REPORT_BYTES_MAX: usize = 4 * 1024 * 1024;

impl Reporter {
    pub(super) async fn groups_report(
        self: Rc<Self>,
        _: GetGroupsReport,
        _: Caller,
    ) -> CallResult<Encoded<GroupsReport>> {
        let build = Rc::clone(&self).build_groups_report();
        Ok(self.caches.groups.get(&self.state.shard, self.group_row_count(), build).await?)
    }

    /// Returns the number of groups, offsets and share partitions that a report has to read.
    pub(super) fn group_row_count(&self) -> usize {
        let counts = self.groups.existing().into_iter().flat_map(|coordinator| {
            coordinator.look(|groups| {
                groups.group_count()
                    + (groups.offset_counts().total() + groups.share_partition_counts().total()) as usize
            })
        });
        counts.sum()
    }

    async fn build_groups_report(self: Rc<Self>) -> Encoded<GroupsReport> {
        let unused = self.unused_partitions();
        let found = self.select_groups(|_| true, ADMIN_ROW_COUNT_MAX, OFFSET_COUNT_MAX).await;
        let (mut lags, assigned) = join(lags(&self.state, &found.groups), self.assigned_counts(&found.groups)).await;

        let counted = assigned.into_iter().flatten().for_each_paced(|((group, topic), count)| {
            let lag = lags[group].entry(topic).or_default();
            let offsets_left_out = found.groups[group].offsets_left_out as u64;
            lag.uncommitted_count = count.saturating_sub(lag.known_count + lag.unknown_count + offsets_left_out);
        });
        counted.await;

        let mut rows = Vec::new();
        for (group, topics) in found.groups.into_iter().zip(lags) {
            rows.push(encode_row(&GroupLag {
                group_id: group.group_id,
                kind: group.kind.to_owned(),
                protocol_type: group.protocol_type,
                state: group.state.to_owned(),
                members: group.members,
                offsets_left_out: group.offsets_left_out as u64,
                topics: topics.into_iter().map(|(topic_id, lag)| TopicLag { topic_id, lag }).collect_paced().await,
            }));
            pace().await;
        }

        keep_smallest(&mut rows);
        let left_out = found.group_count.saturating_sub(rows.len()) as u64;
        let coordinators = [found.coordinators, unused].concat();
        join_report(&((coordinators, left_out), rows.len()), &rows)
    }

    /// Returns the shard's partitions of `__consumer_offsets` that no group has used yet. Only a node without peers has
    /// any, because it starts the coordinators of a new topic on first use.
    fn unused_partitions(&self) -> Vec<PartitionIndex> {
        let topics = &self.state.topics;
        if !topics.image().members().is_empty() {
            return Vec::new();
        }
        let Some(topic) = offsets_topic(&self.state) else { return Vec::new() };

        let used = self.groups.existing();
        let mut unused = Vec::new();
        for (partition, _) in topic.indexed() {
            let at = PartitionRef { topic_id: topic.topic_id, partition };
            if topics.owned(at).is_ok() && used.iter().all(|used| used.partition() != at) {
                unused.push(partition);
            }
        }
        unused
    }

    /// Counts the assigned partitions, by the index of a group and by topic. Clients choose the size of an assignment,
    /// so it is decoded on another thread.
    async fn assigned_counts(&self, listed: &[GroupSnapshot]) -> Option<BTreeMap<(usize, TopicId), u64>> {
        let shard = &self.state.shard;
        let deadline = shard.now() + LEADER_WAIT;
        let offsets_topic = offsets_topic(&self.state)?;
        let coordinators = self.groups.existing();

        let mut descriptions = Vec::new();
        for (index, group) in listed.iter().enumerate().filter(|(_, group)| group.members > 0) {
            let at = partition_of(&offsets_topic, &group.group_id);
            let coordinator = coordinators.iter().find(|coordinator| coordinator.partition() == at);
            let describe =
                coordinator.and_then(|found| found.look(|groups| described(groups, &group.group_id)).ok()?);
            descriptions.extend(describe.map(|describe| (index, describe)));
            pace().await;
        }
        if descriptions.is_empty() {
            return None;
        }

        let image = self.state.topics.image();
        let decoded = shard.offload(async move {
            let mut topics = BTreeMap::new();
            for (index, describe) in descriptions {
                let (group, _) = describe(&image, ADMIN_ROW_COUNT_MAX.min(OFFSET_COUNT_MAX - topics.len()));
                // The members of a share group have partitions in common.
                let mut seen = BTreeSet::new();
                for assigned in group.members.iter().flat_map(|member| &member.assignment) {
                    let Some(topic) = image.topic_named(&assigned.name) else { continue };
                    let new = assigned.partitions.iter().filter(|partition| seen.insert((topic.topic_id, **partition)));
                    *topics.entry((index, topic.topic_id)).or_default() += new.count() as u64;
                }
                pace().await;
            }
            topics
        });
        timeout_at(shard, deadline, decoded).await.ok()
    }
}

/// Removes the largest rows until the rest fit into a report.
pub(super) fn keep_smallest(rows: &mut Vec<Vec<u8>>) {
    rows.sort_by_key(Vec::len);
    let mut bytes = 0;
    rows.retain(|row| {
        bytes += row.len();
        bytes <= REPORT_BYTES_MAX
    });
}

/// Returns the lag of each group by topic.
async fn lags(state: &ShardState, groups: &[GroupSnapshot]) -> Vec<BTreeMap<TopicId, Lag>> {
    let mut lags = vec![BTreeMap::<TopicId, Lag>::new(); groups.len()];
    let added = for_each_log(state, groups, Ages::Wanted, |group, topic_id, commit, log| {
        let lag = lags[group].entry(topic_id).or_default();
        *lag = lag.plus(commit.lag(log));
    });
    added.await;
    lags
}

/// Whether the leaders look up the age of each first unread batch, which may need their disks.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Ages {
    Wanted,
    Skipped,
}

/// Passes each committed offset to `each`, with the index of its group and the leader's log.
pub(super) async fn for_each_log(
    state: &ShardState,
    groups: &[GroupSnapshot],
    ages: Ages,
    mut each: impl FnMut(usize, TopicId, &PartitionCommit, Option<&PartitionLog>),
) {
    let image = state.topics.image();
    let mut commits =
        groups.iter().enumerate().flat_map(|(index, group)| group.committed.iter().map(move |commit| (index, commit)));

    let mut silent = BTreeSet::new();
    loop {
        let page: Vec<_> = commits.by_ref().take(PAGE_COUNT).collect();
        if page.is_empty() {
            return;
        }

        let queries = page.iter().map(|(_, commit)| match ages {
            Ages::Wanted => LogQuery { committed: Some(commit.offset.0), ..commit.log_query(&image) },
            Ages::Skipped => commit.log_query(&image),
        });
        let queries = queries.collect_paced().await;
        let logs = logs::gather(state, LogSource::Leader, &queries, &mut silent).await;

        for (((group, commit), query), log) in page.into_iter().zip(queries).zip(logs) {
            each(group, query.topic_id, commit, log.as_ref());
            pace().await;
        }
    }
}
