//! The groups of a shard with their lag. The coordinator asks the leaders and sums by topic, so the offsets of a group
//! never travel to the node that shows it.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use bytes::Bytes;
use futures_util::future::join;
use ouzel_protocol::{PartitionIndex, TopicId};
use ouzel_runtime::{pace, timeout_at};

use super::logs::{self, LEADER_WAIT, LogSource};
use super::queries::encode;
use crate::limits::ADMIN_ROW_COUNT_MAX;
use crate::peers::reports::{GroupLag, Lag, LogQuery, PartitionLog, TopicLag, join_report};
use crate::requests::paced::Paced;
use crate::requests::partition_requests::PartitionRef;
use crate::services::coordinators::partition_of;
use crate::services::groups::{Groups, described, offsets_topic};
use crate::services::reports::snapshots::{GroupSnapshot, PartitionCommit, all_groups};
use crate::shard::state::ShardState;

/// Committed offsets of one shard whose lag is computed. Those of the largest holders are left out.
pub(super) const OFFSET_COUNT_MAX: usize = 200_000;
/// Offsets whose leaders are asked at once.
const PAGE_COUNT: usize = 8_192;
/// Bytes of the groups in one report. The largest groups are left out.
const REPORT_BYTES_MAX: usize = 4 * 1024 * 1024;

/// Returns the number of groups, offsets and share partitions that a report reads.
pub(super) fn row_count(groups: &Rc<Groups>) -> usize {
    let counts = groups.existing().into_iter().flat_map(|coordinator| {
        coordinator.look(|groups| {
            groups.group_count() + (groups.offset_counts().total() + groups.share_partition_counts().total()) as usize
        })
    });
    counts.sum()
}

/// Returns a [`GroupsReport`](crate::peers::reports::GroupsReport).
pub(super) async fn report(groups: &Rc<Groups>) -> Bytes {
    let unused = unused_partitions(groups);
    let found = all_groups(groups, ADMIN_ROW_COUNT_MAX, OFFSET_COUNT_MAX).await;
    let (mut lags, assigned) = join(lags(&groups.state, &found.groups), assigned_topics(groups, &found.groups)).await;
    let counted = assigned.into_iter().flatten().for_each_paced(|((group, topic), count)| {
        let lag = lags[group].entry(topic).or_default();
        let offsets_left_out = found.groups[group].offsets_left_out as u64;
        lag.uncommitted_count = count.saturating_sub(lag.known_count + lag.unknown_count + offsets_left_out);
    });
    counted.await;

    let mut rows = Vec::new();
    for (group, topics) in found.groups.into_iter().zip(lags) {
        rows.push(encode(&GroupLag {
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
    join_report(&encode(&((coordinators, left_out), rows.len())), &rows)
}

/// Removes the largest rows, until the others fit into a report.
pub(super) fn keep_smallest(rows: &mut Vec<Vec<u8>>) {
    rows.sort_by_key(Vec::len);
    let mut bytes = 0;
    rows.retain(|row| {
        bytes += row.len();
        bytes <= REPORT_BYTES_MAX
    });
}

/// Returns the shard's partitions of `__consumer_offsets` that no group has used yet. Only a node without peers has
/// such partitions: it starts the coordinators of a new topic on first use.
fn unused_partitions(groups: &Rc<Groups>) -> Vec<PartitionIndex> {
    let topics = &groups.state.topics;
    let Some(topic) = offsets_topic(&groups.state).filter(|_| topics.image().members().is_empty()) else {
        return Vec::new();
    };

    let used = groups.existing();
    let is_unused = |at: &PartitionRef| topics.owned(*at).is_ok() && used.iter().all(|used| used.partition() != *at);
    let all = topic.indexed().map(|(partition, _)| PartitionRef { topic_id: topic.topic_id, partition });
    all.filter(is_unused).map(|at| at.partition).collect()
}

/// Returns the lag of each group by topic.
async fn lags(state: &ShardState, groups: &[GroupSnapshot]) -> Vec<BTreeMap<TopicId, Lag>> {
    let mut lags = vec![BTreeMap::<TopicId, Lag>::new(); groups.len()];
    let added = for_each_log(state, groups, Ages::Wanted, |group, topic_id, commit, log| {
        let lag = lags[group].entry(topic_id).or_default();
        *lag = lag.plus(Lag::of(commit, log));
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

/// Passes each committed offset to `each`, with the index of its group and the log of its leader.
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

        let aged = |offset| (ages == Ages::Wanted).then_some(offset);
        let rows = page.iter().map(|(_, commit)| LogQuery::named(&image, commit.at(), aged(commit.offset)));
        let rows = rows.collect_paced().await;
        let logs = logs::gather(state, LogSource::Leader, &rows, &mut silent).await;

        for (((group, commit), row), log) in page.into_iter().zip(rows).zip(logs) {
            each(group, row.topic_id, commit, log.as_ref());
            pace().await;
        }
    }
}

/// Returns the number of assigned partitions by the index of a group and by topic. Clients choose the size of an
/// assignment, so another thread decodes it.
async fn assigned_topics(groups: &Rc<Groups>, listed: &[GroupSnapshot]) -> Option<BTreeMap<(usize, TopicId), u64>> {
    let shard = &groups.state.shard;
    let deadline = shard.now() + LEADER_WAIT;
    let offsets_topic = offsets_topic(&groups.state)?;
    let coordinators = groups.existing();

    let mut descriptions = Vec::new();
    for (index, group) in listed.iter().enumerate().filter(|(_, group)| group.members > 0) {
        let at = partition_of(&offsets_topic, &group.group_id);
        let coordinator = coordinators.iter().find(|coordinator| coordinator.partition() == at);
        let describe = coordinator.and_then(|found| found.look(|groups| described(groups, &group.group_id)).ok()?);
        descriptions.extend(describe.map(|describe| (index, describe)));
        pace().await;
    }
    if descriptions.is_empty() {
        return None;
    }

    let image = groups.state.topics.image();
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
