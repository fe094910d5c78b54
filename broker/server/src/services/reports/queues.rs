//! The jobs of share groups, and the warnings about them. The counts come from the state that the coordinator stores,
//! so they need no worker and outlast a leader. Locks are not stored (rule S5), so each leader reports its own.

mod hazards;

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use bytes::Bytes;
use ouzel_broker_core::MetadataImage;
use ouzel_groups::queue::SharePartition;
use ouzel_groups::{Group, GroupCoordinator, GroupKind};
use ouzel_protocol::native::Finding;
use ouzel_protocol::share::ShareState;
use ouzel_protocol::units::counted;
use ouzel_protocol::{Offset, TopicId};
use ouzel_runtime::pace;

use self::hazards::Hazard;
use super::groups::{Ages, OFFSET_COUNT_MAX, for_each_log, keep_smallest};
use super::queries::encode;
use crate::limits::ADMIN_ROW_COUNT_MAX;
use crate::peers::reports::{GroupJobs, JobCounts, PartitionLog, TopicJobs, join_report};
use crate::requests::paced::Paced;
use crate::services::groups::Groups;
use crate::services::reports::share_progress::{ShareProgress, retried_count, unfinished_count};
use crate::services::reports::snapshots::{GroupSnapshot, some_groups};
use crate::services::reports::waits::WARNING_COUNT_MAX;
use crate::shard::share_partitions::LedShare;

/// Time for which a warning stays after the workers have passed the deleted jobs.
const LOSS_WARNING_MS: i64 = 24 * 60 * 60 * 1_000;

type JobsByTopic = BTreeMap<TopicId, JobCounts>;

/// Returns whether the shard coordinates a share group with a partition.
pub(super) fn exist(groups: &Rc<Groups>) -> bool {
    let has_some = |groups: &GroupCoordinator| groups.share_partition_counts().total() > 0;
    groups.existing().iter().any(|coordinator| coordinator.look(has_some).unwrap_or(false))
}

/// Returns a [`QueuesReport`](crate::peers::reports::QueuesReport). Leaves out a group unless it covers all its partitions.
pub(super) async fn report(groups: &Rc<Groups>) -> Bytes {
    let mut found = share_groups(groups).await;
    found.retain(|group| group.offsets_left_out == 0);

    let mut jobs = vec![JobsByTopic::new(); found.len()];
    let added = for_each_log(&groups.state, &found, Ages::Skipped, |group, topic_id, commit, log| {
        if let Some(share) = commit.share.as_ref().and_then(ShareProgress::state) {
            jobs[group].entry(topic_id).or_default().add(&stored_jobs(share, log));
        }
    });
    added.await;

    let rows = rows_of(found.iter().map(|group| &*group.group_id).zip(jobs)).await;
    join_report(&encode(&rows.len()), &rows)
}

/// Returns a [`LocksReport`](crate::peers::reports::LocksReport).
pub(super) async fn locks(led: &[Rc<LedShare>]) -> Bytes {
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
    let rows = rows_of(groups).await;
    join_report(&encode(&(rows.len() == group_count, rows.len())), &rows)
}

/// Returns the warnings about the share groups of a shard. They name no topic: the permission to describe the cluster
/// covers only the names of groups.
pub(super) async fn warnings(groups: &Rc<Groups>) -> Vec<Finding> {
    let found = share_groups(groups).await;
    let now_ms = groups.state.shard.wall_ms();
    let since_ms = now_ms - LOSS_WARNING_MS;

    let image = groups.state.topics.image();
    let mut hazards = BTreeSet::new();
    let mut losses = BTreeMap::<usize, JobCounts>::new();
    let added = for_each_log(&groups.state, &found, Ages::Skipped, |group, topic_id, commit, log| {
        if let Some(topic) = image.topic(topic_id) {
            let newest_ms = log.filter(|log| commit.offset < log.high_watermark).and_then(|log| log.newest_ms);
            let rules = image.group_rules(&found[group].group_id);
            hazards.extend(Hazard::of(rules, topic, newest_ms, now_ms).map(|hazard| (hazard, group)));
        }

        let Some(share) = commit.share.as_ref().and_then(ShareProgress::state) else { return };
        if share.totals.expired_at_ms > since_ms || log.is_some_and(|log| commit.offset < log.log_start) {
            losses.entry(group).or_default().add(&stored_jobs(share, log));
        }
    });
    added.await;

    let stuck = found.iter().filter_paced(|group| dead_letter_remedy(&image, &group.group_id).is_some()).await;
    let of_stuck = stuck.iter().filter_map(|group| {
        let remedy = dead_letter_remedy(&image, &group.group_id)?;
        Some(Finding {
            what: format!("no topic accepts the dead letters of group {}", group.group_id.escape_debug()),
            advice: format!(
                "failed jobs will pile up until the queue stalls; find the topic with `ouzel group settings GROUP`, \
                 then run {remedy}"
            ),
        })
    });
    let of_losses = losses.iter().map(|(group, jobs)| Finding {
        what: format!(
            "retention deleted {} of group {}",
            counted(jobs.expired as usize, "unfinished job"),
            found[*group].group_id.escape_debug()
        ),
        advice: "add workers, or raise the retention of its topics; the count includes transaction markers; see \
                 docs/guides/queues.md"
            .to_owned(),
    });
    let of_limits = found.iter().filter(|group| group.lacks_partitions).take(WARNING_COUNT_MAX).map(|group| Finding {
        what: format!("group {} cannot track any more partitions", group.group_id.escape_debug()),
        advice:
            "jobs in the remaining partitions are not delivered; split its topics across more groups, or free up group \
             memory; see docs/reference/limits.md"
                .to_owned(),
    });
    let of_hazards =
        hazards.iter().take(WARNING_COUNT_MAX).map(|(hazard, group)| hazard.finding(&found[*group].group_id));
    of_stuck
        .take(WARNING_COUNT_MAX)
        .chain(of_losses.take(WARNING_COUNT_MAX))
        .chain(of_limits)
        .chain(of_hazards)
        .collect()
}

async fn share_groups(groups: &Rc<Groups>) -> Vec<GroupSnapshot> {
    let is_share_group = |group: &Group| matches!(group.kind(), GroupKind::Share(_));
    some_groups(groups, is_share_group, ADMIN_ROW_COUNT_MAX, OFFSET_COUNT_MAX).await.groups
}

fn stored_jobs(share: &ShareState, log: Option<&PartitionLog>) -> JobCounts {
    let log_start = log.map_or(Offset(0), |log| log.log_start);
    // No leader has added these offsets to the totals yet.
    let newly_expired = unfinished_count(share, &(Offset(0)..log_start));
    JobCounts {
        unknown_partitions: log.is_none().into(),
        unfinished: log.map_or(0, |log| unfinished_count(share, &(log_start..log.high_watermark))),
        retried: retried_count(share, &(log_start..Offset::MAX)),
        dead: share.totals.dead_count,
        expired: share.totals.expired_count.saturating_add(newly_expired),
        ..JobCounts::default()
    }
}

/// Encodes as many groups as fit into a report.
async fn rows_of<'a>(groups: impl IntoIterator<Item = (&'a str, JobsByTopic)>) -> Vec<Vec<u8>> {
    let mut rows = Vec::new();
    for (group_id, topics) in groups {
        let topics = topics.into_iter().map(|(topic_id, jobs)| TopicJobs { topic_id, jobs }).collect_paced().await;
        rows.push(encode(&GroupJobs { group_id: group_id.to_owned(), topics }));
        pace().await;
    }

    keep_smallest(&mut rows);
    rows
}

/// Returns the command that gives a group its dead-letter topic, if the group lacks it.
fn dead_letter_remedy(image: &MetadataImage, group_id: &str) -> Option<&'static str> {
    let topic = &image.group_rules(group_id).dead_letters.as_ref()?.topic;
    let remedy = if image.topic_named(topic).is_some() {
        "`ouzel topic alter TOPIC -c errors.deadletterqueue.group.enable=true`"
    } else {
        "`ouzel topic create TOPIC -c errors.deadletterqueue.group.enable=true`"
    };
    image.dead_letter_topic(topic).is_none().then_some(remedy)
}
