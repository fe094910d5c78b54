//! Metrics of each group: its state, its members, and its lag in each partition.

use std::collections::BTreeMap;

use ouzel_broker::handle::{GroupSnapshot, PartitionCommit, View};
use ouzel_protocol::Offset;

use super::super::groups::{ends, lag};
use super::super::shards::ShardCalls;
use super::table;
use super::text::Text;
use crate::gate::HttpClient;
use crate::limits::{METRIC_GROUP_COUNT_MAX, METRIC_GROUP_PARTITION_COUNT_MAX};

/// Groups, and the end offsets of the partitions that they have committed.
#[derive(Debug, Default)]
pub(super) struct GroupLags {
    groups: Vec<GroupSnapshot>,
    /// The end offset for each committed offset of each group above, in their order.
    ends: Vec<Option<Offset>>,
    group_count: usize,
    pub(super) offsets_left_out: usize,
    unread_count: usize,
}

impl GroupLags {
    pub(super) fn groups_left_out(&self) -> usize {
        self.group_count - self.groups.len()
    }
}

/// Asks the coordinators, then the owners of the partitions. Each shard has an equal share of the limits, so that
/// groups of other shards cannot displace its own.
pub(super) async fn ask(calls: &mut ShardCalls<'_>, view: &View) -> GroupLags {
    let shard_count = calls.shard_count().max(1);
    let count_max = METRIC_GROUP_COUNT_MAX.div_ceil(shard_count);
    let offset_count_max = METRIC_GROUP_PARTITION_COUNT_MAX.div_ceil(shard_count);
    let mut lagging = GroupLags::default();
    for of_shard in calls.all(|shard| shard.groups(count_max, offset_count_max)).await.into_iter().flatten() {
        lagging.groups.extend(of_shard.groups);
        lagging.group_count += of_shard.group_count;
        lagging.offsets_left_out += of_shard.offsets_left_out;
        lagging.unread_count += of_shard.unread_count;
    }
    lagging.groups.sort_by(|a, b| a.group_id.cmp(&b.group_id));
    lagging.ends =
        ends(calls, view, lagging.groups.iter().flat_map(|group| &group.committed).map(PartitionCommit::at)).await;
    lagging
}

pub(super) fn write(text: &mut Text, client: &HttpClient, lagging: &GroupLags) {
    text.family(&table::GROUPS).sample(&[], lagging.group_count);
    text.family(&table::GROUP_LOGS_UNREAD).sample(&[], lagging.unread_count);
    let groups = || lagging.groups.iter().filter(|group| client.sees_group(&group.group_id));
    let mut states = text.family(&table::GROUP_STATE);
    groups().for_each(|group| states.sample(&[&group.group_id, group.state], 1));
    let mut members = text.family(&table::GROUP_MEMBERS);
    groups().for_each(|group| members.sample(&[&group.group_id], group.members));
    let commits =
        lagging.groups.iter().flat_map(|group| group.committed.iter().map(|commit| (&*group.group_id, commit)));
    let commits = commits
        .enumerate()
        .filter(|(_, (group, commit))| client.sees_group(group) && client.authorizer.sees_topic(commit.topic.as_str()));
    let mut offsets = text.family(&table::GROUP_OFFSET);
    for (_, (group, commit)) in commits.clone() {
        offsets.sample(&[group, commit.topic.as_str(), &commit.partition.to_string()], commit.offset.0);
    }
    let mut sums: BTreeMap<&str, u64> = BTreeMap::new();
    let mut lags = text.family(&table::GROUP_LAG);
    for (index, (group, commit)) in commits {
        let Some(Some(end)) = lagging.ends.get(index) else { continue };
        let lag = lag(commit.offset, *end);
        lags.sample(&[group, commit.topic.as_str(), &commit.partition.to_string()], lag);
        *sums.entry(group).or_default() += lag;
    }
    let mut family = text.family(&table::GROUP_LAG_SUM);
    sums.into_iter().for_each(|(group, lag)| family.sample(&[group], lag));
}
