//! The jobs of share groups. Adds the locks, which the leaders report, to the counts of the coordinators.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join;
use ouzel_admin_api as api;
use ouzel_broker::admin::{JobCounts, LocksReport, QueuesReport, Scope, View};
use ouzel_client::SHARE_GROUP_KIND;
use ouzel_protocol::{NodeId, TopicId};

use super::Admin;

/// The jobs that the shards have reported.
#[derive(Debug, Default)]
pub(super) struct ReportedQueues {
    groups: BTreeMap<String, BTreeMap<TopicId, JobCounts>>,
    /// The topics with a leader that has not reported all its locks.
    unknown_topics: BTreeSet<TopicId>,
}

impl ReportedQueues {
    /// Asks the coordinators in `scope`, and all leaders. Asks nobody unless one of `kinds` is that of share groups.
    pub(super) async fn gather(admin: &Admin, view: &View, scope: Scope, kinds: &[&str]) -> Self {
        let mut found = Self::default();
        if !kinds.contains(&SHARE_GROUP_KIND) {
            return found;
        }

        let stored = async { admin.calls().reports(view, |shard| shard.queues_reports(scope)).await };
        let locks = async { admin.calls().reports(view, |shard| shard.locks_reports(Scope::Cluster)).await };
        let (Ok(stored), Ok(locks)) = join(stored, locks).await else { return found };
        stored.read(|_, report| found.add_stored(report));

        let mut incomplete = BTreeSet::new();
        let silent = locks.read(|node, report| {
            incomplete.extend((!report.is_complete).then_some(node));
            found.add_locks(&report);
        });
        Self { unknown_topics: topics_led_by(view, &(&incomplete | &silent)), ..found }
    }

    /// Returns the jobs of a group in the topics that count; `None` for another kind of group.
    pub(super) fn jobs(&self, group_id: &str, kind: &str, counts: impl Fn(TopicId) -> bool) -> Option<api::Jobs> {
        if kind != SHARE_GROUP_KIND {
            return None;
        }
        // A queue whose topics are all hidden must not look empty.
        let topics =
            self.groups.get(group_id).filter(|topics| topics.is_empty() || topics.keys().any(|id| counts(*id)));
        let Some(topics) = topics else { return Some(api::Jobs::default()) };

        let mut sum = JobCounts::default();
        let mut is_whole = true;
        for (topic_id, jobs) in topics.iter().filter(|(topic_id, _)| counts(**topic_id)) {
            sum.add(jobs);
            is_whole &= jobs.unknown_partitions == 0 && !self.unknown_topics.contains(topic_id);
        }

        Some(api::Jobs {
            // The two counts are from different moments.
            waiting: is_whole.then_some(sum.unfinished.saturating_sub(sum.locked)),
            locked: is_whole.then_some(sum.locked),
            retried: Some(sum.retried),
            key_blocked: is_whole.then_some(sum.key_blocked),
            dead: Some(sum.dead),
            expired: is_whole.then_some(sum.expired),
        })
    }

    fn add_stored(&mut self, report: QueuesReport) {
        for group in report.groups {
            self.groups.insert(group.group_id, group.topics.iter().map(|topic| (topic.topic_id, topic.jobs)).collect());
        }
    }

    fn add_locks(&mut self, report: &LocksReport) {
        for group in &report.groups {
            let Some(topics) = self.groups.get_mut(&group.group_id) else { continue };
            group.topics.iter().for_each(|topic| topics.entry(topic.topic_id).or_default().add(&topic.jobs));
        }
    }
}

fn topics_led_by(view: &View, nodes: &BTreeSet<NodeId>) -> BTreeSet<TopicId> {
    if nodes.is_empty() {
        return BTreeSet::new();
    }

    let is_led = |partition| view.resolve(partition).leader.is_some_and(|leader| nodes.contains(&leader));
    view.image.topics().filter(|topic| topic.partitions.iter().any(is_led)).map(|topic| topic.topic_id).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_silent_leader_hides_only_its_own_counts_in_its_own_topics() {
        let jobs = JobCounts { unfinished: 5, locked: 2, dead: 1, ..JobCounts::default() };
        let groups = [("mail".to_owned(), [(TopicId(1), jobs), (TopicId(2), jobs)].into())].into();
        let queues = ReportedQueues { groups, unknown_topics: [TopicId(2)].into() };

        let shown =
            |group, kind, last| queues.jobs(group, kind, |id| id.0 <= last).map(|jobs| [jobs.waiting, jobs.dead]);
        assert_eq!(shown("mail", "Share", 1), Some([Some(3), Some(1)]));
        assert_eq!(shown("mail", "Share", 2), Some([None, Some(2)]));
        assert_eq!(shown("unreported", "Share", 2), Some([None, None]));
        assert_eq!(shown("billing", "Consumer", 2), None);
    }
}
