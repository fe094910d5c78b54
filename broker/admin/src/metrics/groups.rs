//! Metrics of each group: its state, its members, its lag in each partition, and the jobs of a share group.

use futures_util::future::join;
use ouzel_admin_api::Jobs;
use ouzel_broker::admin::{GroupSnapshot, Lag, LogSource, PartitionLog, Scope, View};

use super::table;
use super::text::Text;
use crate::Admin;
use crate::gate::HttpClient;
use crate::group_summaries::{ReportedGroups, visible_name};
use crate::limits::{METRIC_GROUP_COUNT_MAX, METRIC_GROUP_PARTITION_COUNT_MAX};
use crate::queues::ReportedQueues;

type Value = fn(&Lag) -> Option<f64>;

static SUMS: &[(&table::Metric, Value)] = &[
    (&table::GROUP_LAG_SUM, |lag| lag.records().map(|records| records as f64)),
    (&table::GROUP_LAG_SECONDS, Lag::seconds),
    (&table::GROUP_UNKNOWN, |lag| Some(lag.unknown_count as f64)),
    (&table::GROUP_UNTIMED, |lag| Some(lag.untimed_count as f64)),
    (&table::GROUP_UNCOMMITTED, |lag| Some(lag.uncommitted_count as f64)),
];

type JobCount = fn(&Jobs) -> Option<u64>;

static JOBS: &[(&table::Metric, JobCount)] = &[
    (&table::QUEUE_WAITING, |jobs| jobs.waiting),
    (&table::QUEUE_LOCKED, |jobs| jobs.locked),
    (&table::QUEUE_RETRIED, |jobs| jobs.retried),
    (&table::QUEUE_KEY_BLOCKED, |jobs| jobs.key_blocked),
    (&table::QUEUE_DEAD, |jobs| jobs.dead),
    (&table::QUEUE_EXPIRED, |jobs| jobs.expired),
];

/// Groups, and the end offsets of the partitions that they have committed.
#[derive(Debug, Default)]
pub(super) struct GroupLags {
    groups: Vec<GroupSnapshot>,
    /// The log for each committed offset of each group above, in their order.
    logs: Vec<Option<PartitionLog>>,
    /// The sums, which also cover the offsets without series of their own.
    sums: ReportedGroups,
    queues: ReportedQueues,
    group_count: usize,
    pub(super) offsets_left_out: usize,
    unread_count: usize,
}

impl GroupLags {
    pub(super) fn groups_left_out(&self) -> usize {
        self.group_count - self.groups.len()
    }
}

pub(super) async fn ask(admin: &Admin, view: &View) -> GroupLags {
    let (lags, sums) = join(by_partition(admin, view), ReportedGroups::gather(admin, view, Scope::ThisNode)).await;
    let kinds = Vec::from_iter(lags.groups.iter().map(|group| group.kind));
    let queues = ReportedQueues::gather(admin, view, Scope::ThisNode, &kinds).await;
    GroupLags { sums: sums.unwrap_or_default(), queues, ..lags }
}

/// Asks the coordinators, then the leaders of the partitions. Each shard has an equal share of the limits, so that
/// groups of other shards cannot displace its own.
async fn by_partition(admin: &Admin, view: &View) -> GroupLags {
    let mut calls = admin.calls();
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

    let commits = lagging.groups.iter().flat_map(|group| &group.committed);
    let rows = commits.map(|commit| commit.log_query(&view.image)).collect();
    lagging.logs = calls.logs(view, LogSource::Leader, rows).await.unwrap_or_default();
    lagging
}

pub(super) fn write(text: &mut Text, client: &HttpClient, view: &View, lagging: &GroupLags) {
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

    let mut lags = text.family(&table::GROUP_LAG);
    for (index, (group, commit)) in commits {
        if let Some(lag) = commit.lag(lagging.logs.get(index).and_then(Option::as_ref)).records() {
            lags.sample(&[group, commit.topic.as_str(), &commit.partition.to_string()], lag);
        }
    }

    let is_visible = |id| visible_name(view, client, id).is_some();
    let sums = groups().filter_map(|group| lagging.sums.groups.get(&group.group_id));
    let sums: Vec<_> = sums.map(|group| (&*group.group_id, group.lag(is_visible))).collect();
    for (metric, value) in SUMS {
        let mut family = text.family(metric);
        let known = sums.iter().filter_map(|(group, lag)| Some((group, value(lag)?)));
        known.for_each(|(group, value)| family.sample(&[group], value));
    }

    let jobs_of = |group: &GroupSnapshot| lagging.queues.jobs(&group.group_id, group.kind, is_visible);
    let queues: Vec<_> = groups().filter_map(|group| Some((&*group.group_id, jobs_of(group)?))).collect();
    for (metric, count) in JOBS {
        let mut family = text.family(metric);
        let known = queues.iter().filter_map(|(group, jobs)| Some((group, count(jobs)?)));
        known.for_each(|(group, count)| family.sample(&[group], count));
    }
}
