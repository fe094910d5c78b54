//! The jobs of share groups, and the warnings about them. The counts come from the state that the coordinator stores,
//! so they need no worker and outlast a leader. Locks are not stored (rule S5), so each leader reports its own.

use std::collections::BTreeMap;
use std::rc::Rc;

use bytes::Bytes;
use ouzel_broker_core::MetadataImage;
use ouzel_groups::queue::SharePartition;
use ouzel_groups::{Group, GroupCoordinator, GroupKind};
use ouzel_protocol::TopicId;
use ouzel_protocol::native::Finding;
use ouzel_protocol::units::counted;
use ouzel_runtime::pace;

use super::groups::{Ages, OFFSET_COUNT_MAX, for_each_log, keep_smallest};
use super::reports::{GroupJobs, JobCounts, PartitionLog, TopicJobs};
use crate::groups::Groups;
use crate::handle::share_progress::ShareProgress;
use crate::handle::snapshots::{GroupSnapshot, some_groups};
use crate::health::waits::WARNING_COUNT_MAX;
use crate::limits::ADMIN_ROW_COUNT_MAX;
use crate::peers::calls::encode;
use crate::requests::paced::Paced;
use crate::shard::share_partitions::LedShare;

/// Time for which a warning stays after the workers have passed the deleted jobs.
const LOSS_WARNING_MS: i64 = 24 * 60 * 60 * 1_000;

type JobsByTopic = BTreeMap<TopicId, JobCounts>;

/// Returns whether the shard coordinates a share group with a partition.
pub(super) fn exist(groups: &Rc<Groups>) -> bool {
    let has_some = |groups: &GroupCoordinator| groups.share_partition_counts().total() > 0;
    groups.existing().iter().any(|coordinator| coordinator.look(has_some).unwrap_or(false))
}

/// Returns a [`QueuesReport`](super::reports::QueuesReport). Leaves out a group unless it covers all its partitions.
pub(super) async fn report(groups: &Rc<Groups>) -> Bytes {
    let mut found = share_groups(groups).await;
    found.retain(|group| group.offsets_left_out == 0);

    let mut jobs = vec![JobsByTopic::new(); found.len()];
    let added = for_each_log(&groups.state, &found, Ages::Skipped, |group, topic_id, commit, log| {
        if let Some(share) = &commit.share {
            jobs[group].entry(topic_id).or_default().add(&stored_jobs(share, log));
        }
    });
    added.await;

    let mut rows = rows_of(found.iter().map(|group| &*group.group_id).zip(jobs)).await;
    rows.insert(0, encode(&rows.len()));
    rows.concat().into()
}

/// Returns a [`LocksReport`](super::reports::LocksReport).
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
    let mut rows = rows_of(groups).await;
    rows.insert(0, encode(&(rows.len() == group_count, rows.len())));
    rows.concat().into()
}

/// Returns the warnings about the share groups of a shard. They name no topic: the permission to describe the cluster
/// covers only the names of groups.
pub(super) async fn warnings(groups: &Rc<Groups>) -> Vec<Finding> {
    let found = share_groups(groups).await;
    let since_ms = groups.state.shard.wall_ms() - LOSS_WARNING_MS;

    let mut losses = BTreeMap::<usize, JobCounts>::new();
    let added = for_each_log(&groups.state, &found, Ages::Skipped, |group, _, commit, log| {
        let Some(share) = &commit.share else { return };
        if share.totals.expired_at_ms > since_ms || log.is_some_and(|log| commit.offset < log.log_start) {
            losses.entry(group).or_default().add(&stored_jobs(share, log));
        }
    });
    added.await;

    let image = groups.state.topics.image();
    let stuck = found.iter().filter_paced(|group| lacks_dead_letter_topic(&image, &group.group_id)).await;
    let of_stuck = stuck.iter().map(|group| Finding {
        what: format!("no topic takes the dead letters of group {}", group.group_id.escape_debug()),
        advice: "dead jobs pile up until the queue stops; create the topic that the settings of the group name, with \
                 errors.deadletterqueue.group.enable=true"
            .to_owned(),
    });
    let of_losses = losses.iter().map(|(group, jobs)| Finding {
        what: format!(
            "retention has deleted {} of group {}",
            counted(jobs.expired as usize, "unfinished job"),
            found[*group].group_id.escape_debug()
        ),
        advice: "add workers, or raise the retention of its topics; see docs/guides/queues.md".to_owned(),
    });
    of_stuck.take(WARNING_COUNT_MAX).chain(of_losses.take(WARNING_COUNT_MAX)).collect()
}

async fn share_groups(groups: &Rc<Groups>) -> Vec<GroupSnapshot> {
    let is_share_group = |group: &Group| matches!(group.kind(), GroupKind::Share(_));
    some_groups(groups, is_share_group, ADMIN_ROW_COUNT_MAX, OFFSET_COUNT_MAX).await.groups
}

fn stored_jobs(share: &ShareProgress, log: Option<&PartitionLog>) -> JobCounts {
    let newly_expired = log.map_or(0, |log| share.newly_expired_count(log.log_start));
    JobCounts {
        unknown_partitions: log.is_none().into(),
        unfinished: log.map_or(0, |log| share.lag(log.log_start..log.high_watermark)),
        retried: share.retried_count,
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

fn lacks_dead_letter_topic(image: &MetadataImage, group_id: &str) -> bool {
    let rules = image.group_rules(group_id).dead_letters.as_ref();
    rules.is_some_and(|rules| image.dead_letter_topic(&rules.topic).is_none())
}
