//! The samples of queues, which `lag_history.rs` stores together with their lag.
//!
//! Nobody counts finished jobs, so we derive them: every offset below a partition's end is unfinished, dead, expired or
//! finished. An offset reset moves jobs between those states too. It needs a queue without workers, so if a queue had
//! none at either end of an interval and jobs have come or gone unexplained, its rate is unknown.

use std::collections::BTreeMap;

use futures_util::future::join;
use ouzel_admin_api::{JobSample, Jobs};
use ouzel_broker::admin::{GroupLag, LogQuery, LogSource, Scope, View};
use ouzel_client::SHARE_GROUP_KIND;
use ouzel_protocol::TopicId;

use super::Admin;
use super::group_summaries::ReportedGroups;
use super::queues::ReportedQueues;

/// The number of queues in one sample. Those with workers come first.
const QUEUE_COUNT_MAX: usize = 200;
/// The number of partitions whose end offsets one sample asks for.
const PARTITION_COUNT_MAX: usize = 10_000;
/// The end offsets and the counts are read at slightly different moments, so we allow for an error of one in this many
/// new jobs.
const JOBS_PER_ERROR: u64 = 50;

/// The state of a queue at one moment.
#[derive(Clone, Debug, Default)]
pub(super) struct QueueReading {
    at_ms: u64,
    has_workers: bool,
    jobs: Jobs,
    /// The queue's topics, with the number of partitions that it tracks in each.
    topics: Vec<(TopicId, u64)>,
    /// The sum of the end offsets of those partitions.
    end: Option<u64>,
}

/// Reads the queues among these groups. Asks nobody if there are none.
pub(super) async fn read(
    admin: &Admin,
    view: &View,
    at_ms: u64,
    reported: &ReportedGroups,
) -> BTreeMap<String, QueueReading> {
    let mut queues = Vec::from_iter(reported.groups.values().filter(|group| group.kind == SHARE_GROUP_KIND));
    if queues.is_empty() {
        return BTreeMap::new();
    }
    queues.sort_by_key(|queue| queue.members == 0);
    queues.truncate(QUEUE_COUNT_MAX);

    let topics = Vec::from_iter(queues.iter().map(|queue| tracked_topics(queue)));
    let counts = ReportedQueues::gather(admin, view, Scope::Cluster, &[SHARE_GROUP_KIND]);
    let (counts, ends) = join(counts, end_offsets(admin, view, &topics)).await;

    let readings = queues.into_iter().zip(topics).map(|(queue, topics)| {
        let reading = QueueReading {
            at_ms,
            has_workers: queue.members > 0,
            jobs: counts.jobs(&queue.group_id, &queue.kind, |_| true).unwrap_or_default(),
            end: topics.iter().try_fold(0_u64, |sum, topic| sum.checked_add((*ends.get(topic)?)?)),
            topics,
        };
        (queue.group_id.clone(), reading)
    });
    readings.collect()
}

fn tracked_topics(queue: &GroupLag) -> Vec<(TopicId, u64)> {
    let topics = queue.topics.iter().map(|topic| (topic.topic_id, topic.lag.known_count + topic.lag.unknown_count));
    topics.filter(|(_, partitions)| *partitions > 0).collect()
}

/// Returns the sum of the end offsets of each topic. The reports don't say which partitions a queue tracks, so a topic
/// is left out unless it tracks all of them.
async fn end_offsets(
    admin: &Admin,
    view: &View,
    queues: &[Vec<(TopicId, u64)>],
) -> BTreeMap<(TopicId, u64), Option<u64>> {
    let mut ends = BTreeMap::new();
    let mut queries = Vec::new();
    let mut keys = Vec::new();
    for &key @ (topic_id, tracked) in queues.iter().flatten() {
        let Some(topic) = view.image.topic(topic_id) else { continue };
        let count = topic.partitions.len();
        if count as u64 == tracked && queries.len() + count <= PARTITION_COUNT_MAX && !ends.contains_key(&key) {
            ends.insert(key, Some(0_u64));
            queries.extend(topic.indexed().map(|(partition, _)| LogQuery { topic_id, partition, committed: None }));
            keys.resize(queries.len(), key);
        }
    }

    let Ok(logs) = admin.calls().logs(view, LogSource::Leader, queries).await else { return BTreeMap::new() };
    for (key, log) in keys.into_iter().zip(logs) {
        ends.entry(key)
            .and_modify(|end| *end = end.zip(log).and_then(|(end, log)| end.checked_add(log.high_watermark.0)));
    }
    ends
}

impl QueueReading {
    /// Returns the sample for the interval since the reading `before`.
    pub(super) fn sample(&self, before: Option<&Self>) -> JobSample {
        let finished_per_s = before.and_then(|before| {
            let elapsed_ms = self.at_ms.checked_sub(before.at_ms).filter(|ms| *ms > 0)?;
            Some(self.finished_since(before)? as f64 * 1e3 / elapsed_ms as f64)
        });
        JobSample { waiting: self.jobs.waiting, locked: self.jobs.locked, dead: self.jobs.dead, finished_per_s }
    }

    fn finished_since(&self, before: &Self) -> Option<u64> {
        if self.topics != before.topics {
            return None;
        }

        // Only a reset makes one of these counts fall.
        let added = self.end?.checked_sub(before.end?)?;
        let died = self.jobs.dead?.checked_sub(before.jobs.dead?)?;
        let expired = self.jobs.expired?.checked_sub(before.jobs.expired?)?;

        let entered = before.unfinished()?.checked_add(added)?;
        let accounted = self.unfinished()?.checked_add(died)?.checked_add(expired)?;
        if self.has_workers && before.has_workers && entered >= accounted {
            return Some(entered - accounted);
        }
        (entered.abs_diff(accounted) <= added.div_ceil(JOBS_PER_ERROR)).then_some(0)
    }

    fn unfinished(&self) -> Option<u64> {
        self.jobs.waiting?.checked_add(self.jobs.locked?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reading(end: u64, waiting: u64, dead: u64) -> QueueReading {
        let jobs =
            Jobs { waiting: Some(waiting), locked: Some(2), dead: Some(dead), expired: Some(0), ..Jobs::default() };
        QueueReading { at_ms: 0, has_workers: true, jobs, topics: vec![(TopicId(1), 3)], end: Some(end) }
    }

    fn unstaffed(reading: QueueReading) -> QueueReading {
        QueueReading { has_workers: false, ..reading }
    }

    #[test]
    fn finished_jobs_are_those_that_left_the_queue_without_dying_or_expiring() {
        let mut now = QueueReading { at_ms: 15_000, ..reading(200, 70, 8) };
        now.jobs.expired = Some(2);
        assert_eq!(now.sample(Some(&reading(100, 50, 5))).finished_per_s, Some(5.0));
        assert_eq!(now.sample(None).finished_per_s, None);
    }

    #[test]
    fn a_reset_or_an_outage_makes_the_finished_jobs_unknown() {
        let before = reading(100, 50, 5);
        for (case, now) in [
            ("a reset to the end", unstaffed(reading(100, 0, 5))),
            ("a reset that clears the dead count", reading(100, 0, 0)),
            ("a reset to the start", reading(100, 90, 5)),
            ("an offline partition", QueueReading { end: None, ..before.clone() }),
            ("a silent coordinator", QueueReading { jobs: Jobs::default(), ..before.clone() }),
            ("a further partition", QueueReading { topics: vec![(TopicId(1), 4)], ..reading(900, 50, 5) }),
        ] {
            assert_eq!(now.finished_since(&before), None, "{case}");
        }
        assert_eq!(reading(100, 0, 5).finished_since(&unstaffed(before)), None);
    }

    #[test]
    fn a_queue_without_workers_finishes_nothing_even_if_the_counts_are_a_moment_apart() {
        let before = unstaffed(reading(100, 50, 0));
        for waiting in [1_047, 1_050, 1_053] {
            assert_eq!(unstaffed(reading(1_100, waiting, 0)).finished_since(&before), Some(0));
        }
    }
}
