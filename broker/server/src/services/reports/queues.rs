//! The jobs of share groups, and the warnings about them.
//!
//! Most counts come from the state that the coordinator stores, so they are available without any workers and survive a
//! change of leader. That state has no locks (rule S5), except that a handover stores them as back-offs (rule S16), so
//! each partition leader reports its own.

mod hazards;

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use ouzel_broker_core::MetadataImage;
use ouzel_groups::queue::SharePartition;
use ouzel_groups::{Group, GroupCoordinator, GroupKind, StoredProgress};
use ouzel_protocol::native::Finding;
use ouzel_protocol::peer::Caller;
use ouzel_protocol::units::counted;
use ouzel_protocol::{Offset, TopicId};
use ouzel_runtime::{pace, timeout_at};

use self::hazards::Hazard;
use super::groups::GroupSnapshot;
use super::lag::{Ages, OFFSET_COUNT_MAX, for_each_log, keep_smallest};
use super::probes::PROBE_WAIT;
use super::reporter::Reporter;
use super::share_progress::ShareProgress;
use crate::limits::ADMIN_ROW_COUNT_MAX;
use crate::peers::call::CallResult;
use crate::peers::calls::{GetLocksReport, GetQueuesReport};
use crate::peers::encoded::{Encoded, encode_row, join_report};
use crate::peers::reports::{GroupJobs, JobCounts, LocksReport, PartitionLog, QueuesReport, TopicJobs};
use crate::requests::paced::Paced;
use crate::services::queues::share_partitions::LedShare;
use crate::shard::report::WARNING_COUNT_MAX;
use crate::shard::state::ShardState;

/// How long the warning about deleted jobs stays after the workers have moved past them.
const LOSS_WARNING_MS: i64 = 24 * 60 * 60 * 1_000;

type JobsByTopic = BTreeMap<TopicId, JobCounts>;

impl Reporter {
    pub(super) async fn queues_report(
        self: Rc<Self>,
        _: GetQueuesReport,
        _: Caller,
    ) -> CallResult<Encoded<QueuesReport>> {
        let reporter = Rc::clone(&self);
        let build = async move { build_queues_report(&reporter.state, reporter.share_groups().await).await };
        Ok(self.caches.queues.get(&self.state.shard, self.group_row_count(), build).await?)
    }

    pub(super) async fn locks_report(self: Rc<Self>, _: GetLocksReport, _: Caller) -> CallResult<Encoded<LocksReport>> {
        let state = &self.state;
        let led = self.queues.share_partitions();
        Ok(self.caches.locks.get(&state.shard, led.len(), async move { build_locks_report(&led).await }).await?)
    }

    /// Returns the warnings about the share groups that this shard coordinates. Returns none if the partition leaders
    /// take longer than [`PROBE_WAIT`], because the health report must not be late.
    pub(super) async fn queue_warnings(self: &Rc<Self>) -> Vec<Finding> {
        if !self.has_share_partitions() {
            return Vec::new();
        }

        let shard = &self.state.shard;
        let reporter = Rc::clone(self);
        let build = async move { Encoded::new(warnings(&reporter.state, &reporter.share_groups().await).await) };
        let cached = self.caches.queue_warnings.get(shard, self.group_row_count(), build);
        match timeout_at(shard, shard.now() + PROBE_WAIT, cached).await {
            Ok(Ok(warnings)) => warnings.read().unwrap_or_default(),
            _ => Vec::new(),
        }
    }

    fn has_share_partitions(&self) -> bool {
        let has_some = |groups: &GroupCoordinator| groups.share_partition_counts().total() > 0;
        self.groups.existing().iter().any(|coordinator| coordinator.look(has_some).unwrap_or(false))
    }

    async fn share_groups(&self) -> Vec<GroupSnapshot> {
        self.select_groups(is_share_group, ADMIN_ROW_COUNT_MAX, OFFSET_COUNT_MAX).await.groups
    }
}

fn is_share_group(group: &Group) -> bool {
    matches!(group.kind(), GroupKind::Share(_))
}

/// Counts the jobs of share groups. A group is left out unless all of its partitions can be counted.
async fn build_queues_report(state: &ShardState, mut found: Vec<GroupSnapshot>) -> Encoded<QueuesReport> {
    found.retain(|group| group.offsets_left_out == 0);

    let mut jobs = vec![JobsByTopic::new(); found.len()];
    let added = for_each_log(state, &found, Ages::Skipped, |group, topic_id, commit, log| {
        if let Some(share) = commit.share.as_ref().and_then(ShareProgress::state) {
            jobs[group].entry(topic_id).or_default().add(&stored_jobs(share, log));
        }
    });
    added.await;

    let rows = encode_groups(found.iter().map(|group| &*group.group_id).zip(jobs)).await;
    join_report(&rows.len(), &rows)
}

async fn build_locks_report(led: &[Rc<LedShare>]) -> Encoded<LocksReport> {
    let mut groups = BTreeMap::<&str, JobsByTopic>::new();
    for share in led {
        let figures = share.view(SharePartition::figures).unwrap_or_default();
        if figures.locked + figures.key_blocked > 0 {
            let jobs = JobCounts { locked: figures.locked, key_blocked: figures.key_blocked, ..JobCounts::default() };
            groups.entry(share.group.as_str()).or_default().entry(share.at.topic_id).or_default().add(&jobs);
        }
        pace().await;
    }

    let group_count = groups.len();
    let rows = encode_groups(groups).await;
    join_report(&(rows.len() == group_count, rows.len()), &rows)
}

/// Returns the warnings about the share groups of a shard. They never name a topic, because the permission to describe
/// the cluster only covers the names of groups.
async fn warnings(state: &ShardState, found: &[GroupSnapshot]) -> Vec<Finding> {
    let now_ms = state.shard.wall_ms();
    let since_ms = now_ms - LOSS_WARNING_MS;

    let image = state.topics.image();
    let mut hazards = BTreeSet::new();
    let mut losses = BTreeMap::<usize, JobCounts>::new();
    let added = for_each_log(state, found, Ages::Skipped, |group, topic_id, commit, log| {
        if let Some(topic) = image.topic(topic_id) {
            let newest_ms = log.filter(|log| commit.offset < log.high_watermark).and_then(|log| log.newest_ms);
            let rules = image.group_rules(&found[group].group_id);
            hazards.extend(Hazard::find(rules, topic, newest_ms, now_ms).map(|hazard| (hazard, group)));
        }

        let Some(share) = commit.share.as_ref().and_then(ShareProgress::state) else { return };
        if share.totals().expired_at_ms > since_ms || log.is_some_and(|log| commit.offset < log.log_start) {
            losses.entry(group).or_default().add(&stored_jobs(share, log));
        }
    });
    added.await;

    let stuck = found.iter().filter_paced(|group| dead_letter_remedy(&image, &group.group_id).is_some()).await;
    let stuck_warnings = stuck.iter().filter_map(|group| {
        let remedy = dead_letter_remedy(&image, &group.group_id)?;
        Some(Finding {
            what: format!("no topic accepts the dead letters of group {}", group.group_id.escape_debug()),
            advice: format!(
                "dead jobs will pile up until the queue stalls; find the topic with `ouzel group settings GROUP`, \
                 then run {remedy}"
            ),
        })
    });
    let loss_warnings = losses.iter().map(|(group, jobs)| Finding {
        what: format!(
            "retention deleted {} of group {}",
            counted(jobs.expired as usize, "unfinished job"),
            found[*group].group_id.escape_debug()
        ),
        advice: "add workers, or raise the retention of its topics; the count includes transaction markers; see \
                 docs/guides/queues.md"
            .to_owned(),
    });
    let limit_warnings =
        found.iter().filter(|group| group.is_missing_partitions).take(WARNING_COUNT_MAX).map(|group| {
            Finding {
        what: format!("group {} cannot track any more partitions", group.group_id.escape_debug()),
        advice:
            "jobs in the remaining partitions are not delivered; split its topics across more groups, or free up group \
             memory; see docs/reference/limits.md"
                .to_owned(),
    }
        });
    let hazard_warnings =
        hazards.iter().take(WARNING_COUNT_MAX).map(|(hazard, group)| hazard.finding(&found[*group].group_id));
    stuck_warnings
        .take(WARNING_COUNT_MAX)
        .chain(loss_warnings.take(WARNING_COUNT_MAX))
        .chain(limit_warnings)
        .chain(hazard_warnings)
        .collect()
}

fn stored_jobs(share: &StoredProgress, log: Option<&PartitionLog>) -> JobCounts {
    let log_start = log.map_or(Offset(0), |log| log.log_start);
    // No leader has added these offsets to the totals yet.
    let newly_expired = share.unfinished_count(&(Offset(0)..log_start));
    JobCounts {
        unknown_partitions: log.is_none().into(),
        unfinished: log.map_or(0, |log| share.unfinished_count(&(log_start..log.high_watermark))),
        retried: share.retried_count(&(log_start..Offset::MAX)),
        dead: share.totals().dead_count,
        expired: share.totals().expired_count.saturating_add(newly_expired),
        ..JobCounts::default()
    }
}

/// Encodes as many groups as fit into a report.
async fn encode_groups<'a>(groups: impl IntoIterator<Item = (&'a str, JobsByTopic)>) -> Vec<Vec<u8>> {
    let mut rows = Vec::new();
    for (group_id, topics) in groups {
        let topics = topics.into_iter().map(|(topic_id, jobs)| TopicJobs { topic_id, jobs }).collect_paced().await;
        rows.push(encode_row(&GroupJobs { group_id: group_id.to_owned(), topics }));
        pace().await;
    }

    keep_smallest(&mut rows);
    rows
}

/// Returns the command that sets up a group's dead-letter topic, if it is missing or does not accept dead letters.
fn dead_letter_remedy(image: &MetadataImage, group_id: &str) -> Option<&'static str> {
    let topic = &image.group_rules(group_id).dead_letters.as_ref()?.topic;
    let remedy = if image.topic_named(topic).is_some() {
        "`ouzel topic alter TOPIC -c errors.deadletterqueue.group.enable=true`"
    } else {
        "`ouzel topic create TOPIC -c errors.deadletterqueue.group.enable=true`"
    };
    image.dead_letter_topic(topic).is_none().then_some(remedy)
}
