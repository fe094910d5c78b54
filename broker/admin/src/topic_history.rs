//! The traffic of the busiest topics over the last hour, which every node keeps in memory for the console's charts.
//!
//! The report on topics walks over all partitions, so we only ask for it after `history.rs` has seen client traffic,
//! and less often the more partitions there are. Topics are known by their ids, so a recreated topic starts afresh.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use axum::extract::State;
use ouzel_admin_api::{self as api, TopicSample};
use ouzel_broker::admin::{Scope, TopicPart, View};
use ouzel_protocol::TopicId;

use super::Admin;
use super::history::{EVERY_MS, KEPT_MS, push};
use super::responses::{HandlerResult, HttpError, Json, PathParams};
use super::traffic::rate;

/// The number of topics with a history. Each takes 16 KiB.
const TOPIC_COUNT_MAX: usize = 200;
/// The time between two samples grows by [`EVERY_MS`] for each this many partitions.
const PARTITIONS_PER_TICK: usize = 10_000;
const EVERY_MS_MAX: u64 = 60_000;
/// The part of its weight that a topic keeps from one sample to the next.
const WEIGHT_KEPT: f32 = 0.98;

#[derive(Debug, Default)]
pub(super) struct TopicHistory(Mutex<Samples>);

#[derive(Debug, Default)]
struct Samples {
    polls: VecDeque<Poll>,
    topics: BTreeMap<TopicId, TopicSamples>,
}

#[derive(Debug)]
struct Poll {
    at_ms: u64,
    /// Whether every topic without a sample of this poll is known to have been idle.
    is_complete: bool,
}

#[derive(Debug, Default)]
struct TopicSamples {
    /// One entry for each of the latest polls, which is `None` if the rates were unknown.
    rates: VecDeque<Option<Rates>>,
    /// The recent traffic, which decides whether the topic keeps its history.
    weight: f32,
}

/// Amounts per second.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
struct Rates {
    bytes_in: f32,
    records_in: f32,
    bytes_out: f32,
}

/// The topics that had traffic or have unknown rates. All others were idle.
type Reading = BTreeMap<TopicId, Option<Rates>>;

pub(super) async fn of_topic(
    State(admin): State<Arc<Admin>>,
    PathParams(name): PathParams<String>,
) -> HandlerResult<api::TopicHistory> {
    let image = admin.calls().view().await?.image;
    let topic = image.topic_named(&name).ok_or_else(|| HttpError::no_topic(&name))?;
    let samples = admin.topic_history.lock().of_topic(topic.topic_id);
    Ok(Json(api::TopicHistory { every_ms: every_ms(image.partition_count()), samples }))
}

/// Takes samples until the thread ends.
pub(super) async fn record(admin: Arc<Admin>) {
    let mut ticks = admin.history.ticks();
    let mut period_ms = EVERY_MS;
    while ticks.changed().await.is_ok() {
        let tick = *ticks.borrow_and_update();
        if !tick.at_ms.is_multiple_of(period_ms) {
            continue;
        }
        if tick.is_idle {
            admin.topic_history.lock().add(tick.at_ms, Some(&Reading::new()));
            continue;
        }

        let Ok(view) = admin.calls().view().await else { continue };
        period_ms = every_ms(view.image.partition_count());
        let reading = read(&admin, &view).await;

        let mut samples = admin.topic_history.lock();
        samples.topics.retain(|topic_id, _| view.image.topic(*topic_id).is_some());
        samples.add(tick.at_ms, reading.as_ref());
    }
}

fn every_ms(partition_count: usize) -> u64 {
    (EVERY_MS * (partition_count / PARTITIONS_PER_TICK + 1) as u64).min(EVERY_MS_MAX)
}

async fn read(admin: &Admin, view: &View) -> Option<Reading> {
    let responses = admin.calls().reports(view, |shard| shard.topics_reports(Scope::Cluster)).await.ok()?;
    let mut sums = BTreeMap::<TopicId, (u64, Rates)>::new();
    responses.read(|_, report| {
        for part in report.topics {
            let (partitions, rates) = sums.entry(part.topic_id).or_default();
            *partitions = partitions.saturating_add(part.partitions);
            rates.add(&part);
        }
    });

    let topics = view.image.topics().map(|topic| {
        let (partitions, rates) = sums.get(&topic.topic_id).copied().unwrap_or_default();
        (topic.topic_id, (partitions == topic.partitions.len() as u64).then_some(rates))
    });
    Some(topics.filter(|(_, rates)| *rates != Some(Rates::default())).collect())
}

impl TopicHistory {
    fn lock(&self) -> MutexGuard<'_, Samples> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Samples {
    /// Adds a poll. Without a reading, the rates of all topics are unknown.
    fn add(&mut self, at_ms: u64, reading: Option<&Reading>) {
        for (topic_id, topic) in &mut self.topics {
            topic.add(reading.and_then(|reading| reading.get(topic_id).copied().unwrap_or(Some(Rates::default()))));
        }

        let mut is_complete = reading.is_some();
        let mut new = Vec::new();
        for (topic_id, rates) in reading.into_iter().flatten().filter(|(id, _)| !self.topics.contains_key(id)) {
            match rates {
                Some(rates) => new.push((*topic_id, *rates)),
                None => is_complete = false,
            }
        }
        push(&mut self.polls, EVERY_MS, Poll { at_ms, is_complete: is_complete && new.len() <= TOPIC_COUNT_MAX });

        new.sort_unstable_by(|(_, a), (_, b)| b.bytes().total_cmp(&a.bytes()));
        for (topic_id, rates) in new.into_iter().take(TOPIC_COUNT_MAX) {
            self.topics.entry(topic_id).or_default().add(Some(rates));
        }
        self.keep_busiest();
    }

    fn keep_busiest(&mut self) {
        if self.topics.len() <= TOPIC_COUNT_MAX {
            return;
        }

        let mut topics = Vec::from_iter(std::mem::take(&mut self.topics));
        topics.sort_by(|(_, a), (_, b)| b.weight.total_cmp(&a.weight));
        for (_, dropped) in topics.drain(TOPIC_COUNT_MAX..) {
            for (poll, rates) in self.polls.iter_mut().rev().zip(dropped.rates.iter().rev()) {
                poll.is_complete &= *rates == Some(Rates::default());
            }
        }
        self.topics = topics.into_iter().collect();
    }

    fn of_topic(&self, topic_id: TopicId) -> Vec<TopicSample> {
        let mut own = self.topics.get(&topic_id).into_iter().flat_map(|topic| topic.rates.iter().rev());
        let since_ms = self.polls.back().map_or(0, |poll| poll.at_ms.saturating_sub(KEPT_MS));

        let mut samples = Vec::new();
        for poll in self.polls.iter().rev().take_while(|poll| poll.at_ms >= since_ms) {
            let rates = own.next().copied().unwrap_or_else(|| poll.is_complete.then(Rates::default));
            samples.push(TopicSample {
                at_ms: poll.at_ms,
                bytes_in_per_s: rates.map(|rates| rates.bytes_in.into()),
                records_in_per_s: rates.map(|rates| rates.records_in.into()),
                bytes_out_per_s: rates.map(|rates| rates.bytes_out.into()),
            });
        }
        samples.reverse();
        samples
    }
}

impl TopicSamples {
    fn add(&mut self, rates: Option<Rates>) {
        self.weight = self.weight * WEIGHT_KEPT + rates.map_or(0.0, Rates::bytes);
        push(&mut self.rates, EVERY_MS, rates);
    }
}

impl Rates {
    fn add(&mut self, part: &TopicPart) {
        self.bytes_in += rate(part.recent_bytes_in) as f32;
        self.records_in += rate(part.recent_records_in) as f32;
        self.bytes_out += rate(part.recent_bytes_out) as f32;
    }

    fn bytes(self) -> f32 {
        self.bytes_in + self.bytes_out
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn busy(id: usize, bytes_in: f32) -> (TopicId, Option<Rates>) {
        (TopicId(id as u128), Some(Rates { bytes_in, ..Rates::default() }))
    }

    fn bytes_in(samples: &Samples, id: usize) -> Vec<Option<f64>> {
        samples.of_topic(TopicId(id as u128)).iter().map(|sample| sample.bytes_in_per_s).collect()
    }

    #[test]
    fn a_topic_without_traffic_has_zeros_unless_its_rates_may_be_unknown() {
        let mut samples = Samples::default();
        samples.add(0, Some(&Reading::new()));
        samples.add(1, Some(&[busy(1, 7.0)].into()));
        samples.add(2, Some(&[(TopicId(2), None)].into()));
        samples.add(3, Some(&[(TopicId(1), None)].into()));
        samples.add(4, None);

        assert_eq!(bytes_in(&samples, 1), [Some(0.0), Some(7.0), Some(0.0), None, None]);
        assert_eq!(bytes_in(&samples, 2), [Some(0.0), Some(0.0), None, Some(0.0), None]);
    }

    #[test]
    fn only_the_busiest_topics_keep_a_history_and_the_others_never_look_idle() {
        let mut samples = Samples::default();
        samples.add(0, Some(&[busy(0, 1.0)].into()));
        samples.add(1, Some(&Reading::new()));
        samples.add(2, Some(&(1..=100_000).map(|id| busy(id, id as f32)).collect()));

        assert_eq!(samples.topics.len(), TOPIC_COUNT_MAX);
        assert_eq!(bytes_in(&samples, 0), [None, Some(0.0), None]);
        assert_eq!(bytes_in(&samples, 5), [None, Some(0.0), None]);
        assert_eq!(bytes_in(&samples, 100_000), [None, Some(0.0), Some(100_000.0)]);
    }

    #[test]
    fn a_large_cluster_is_sampled_less_often_and_still_shows_one_hour() {
        assert_eq!([0, 9_999, 100_000, 1_000_000].map(every_ms), [5_000, 5_000, 55_000, 60_000]);

        let mut samples = Samples::default();
        (0..1_000).for_each(|minute| samples.add(minute * 60_000, Some(&[busy(1, minute as f32)].into())));
        assert_eq!(bytes_in(&samples, 1), Vec::from_iter((939..1_000).map(|minute| Some(f64::from(minute)))));
    }
}
