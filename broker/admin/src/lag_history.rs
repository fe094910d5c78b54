//! The lag of the cluster's groups over the last hour, with the jobs of queues. Every node keeps it in memory, so it
//! survives a change of coordinator.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use axum::extract::State;
use ouzel_admin_api::{self as api, LagSample};
use ouzel_broker::admin::{Lag, NoResponse, Scope, View};
use ouzel_protocol::TopicId;

use super::Admin;
use super::gate::HttpClient;
use super::group_summaries::{ReportedGroups, visible_name};
use super::history::{self, next_tick, push};
use super::queue_history::{self, QueueReading};
use super::responses::{HandlerResult, Json, PathParams};

const EVERY_MS: u64 = 15_000;
/// For this long, a new node samples the groups as often as its traffic, so that its charts fill quickly.
const WARM_UP: Duration = Duration::from_secs(60);
/// Groups with a history. Those with the least lag in the last hour have none.
const GROUP_COUNT_MAX: usize = 1_000;

#[derive(Debug, Default)]
pub(super) struct LagHistory(Mutex<Samples>);

#[derive(Debug, Default)]
struct Samples {
    groups: BTreeMap<String, GroupSamples>,
    total: Lag,
    totals: VecDeque<LagSample>,
    /// The queues as they were at the last sample.
    queues: Queues,
}

type Queues = BTreeMap<String, QueueReading>;

#[derive(Debug, Default)]
struct GroupSamples {
    topics: BTreeSet<TopicId>,
    samples: VecDeque<LagSample>,
}

/// Returns no samples unless the client may describe all topics of the group, because a sample is their sum.
pub(super) async fn of_group(
    State(admin): State<Arc<Admin>>,
    client: HttpClient,
    PathParams(group_id): PathParams<String>,
) -> HandlerResult<api::LagHistory> {
    let view = admin.calls().view().await?;
    let history = admin.lag_history.0.lock().unwrap_or_else(PoisonError::into_inner);
    let samples = history.visible(&view, &client, &group_id).map(|group| group.samples.clone().into());
    Ok(Json(api::LagHistory { every_ms: EVERY_MS, samples: samples.unwrap_or_default() }))
}

/// Takes samples until the thread ends.
pub(super) async fn record(admin: Arc<Admin>) {
    let started = Instant::now();
    loop {
        let at_ms = next_tick(if started.elapsed() < WARM_UP { history::EVERY_MS } else { EVERY_MS }).await;
        let reported = read(&admin, at_ms).await;

        let mut history = admin.lag_history.0.lock().unwrap_or_else(PoisonError::into_inner);
        match reported {
            Ok((groups, queues)) => history.add(at_ms, &groups, queues),
            Err(_) => history.total = Lag::default(),
        }
        let total = LagSample { at_ms, lag: history.total.records(), lag_seconds: history.total.seconds(), jobs: None };
        push(&mut history.totals, EVERY_MS, total);
    }
}

async fn read(admin: &Admin, at_ms: u64) -> Result<(ReportedGroups, Queues), NoResponse> {
    let view = admin.calls().view().await?;
    let groups = ReportedGroups::gather(admin, &view, Scope::Cluster).await?;
    let queues = queue_history::read(admin, &view, at_ms, &groups).await;
    Ok((groups, queues))
}

impl LagHistory {
    /// Returns the rate at which a queue finished jobs in its last sample, if the client may know it.
    pub(super) fn finished_per_s(&self, view: &View, client: &HttpClient, group_id: &str) -> Option<f64> {
        let history = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        history.visible(view, client, group_id)?.samples.back()?.jobs.as_ref()?.finished_per_s
    }

    /// Returns the lag of all groups in the last sample.
    pub(super) fn total(&self) -> Lag {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).total
    }

    /// Returns the lag of all groups over the last hour.
    pub(super) fn totals(&self) -> api::LagHistory {
        let samples = self.0.lock().unwrap_or_else(PoisonError::into_inner).totals.clone().into();
        api::LagHistory { every_ms: EVERY_MS, samples }
    }
}

impl Samples {
    fn visible(&self, view: &View, client: &HttpClient, group_id: &str) -> Option<&GroupSamples> {
        let group = self.groups.get(group_id)?;
        group.topics.iter().all(|id| visible_name(view, client, *id).is_some()).then_some(group)
    }

    fn add(&mut self, at_ms: u64, reported: &ReportedGroups, queues: Queues) {
        self.total = Lag { unknown_count: (!reported.is_complete()).into(), ..Lag::default() };
        // In an outage, an absent group may still exist.
        self.groups.retain(|id, _| !reported.is_complete() || reported.groups.contains_key(id));
        for (id, group) in &reported.groups {
            let known = self.groups.entry(id.clone()).or_default();
            let committed = group.topics.iter().filter(|topic| topic.lag.known_count + topic.lag.unknown_count > 0);
            let before = std::mem::replace(&mut known.topics, committed.map(|topic| topic.topic_id).collect());
            // Without the topic, no ACL would hide its part of the old samples.
            if !before.is_subset(&known.topics) {
                known.samples.clear();
            }
        }

        for (id, group) in &mut self.groups {
            let lag = reported.groups.get(id).map(|group| group.lag(|_| true)).unwrap_or_default();
            self.total = self.total.plus(lag);
            let jobs = queues.get(id).map(|queue| Box::new(queue.sample(self.queues.get(id))));
            let sample = LagSample { at_ms, lag: lag.records(), lag_seconds: lag.seconds(), jobs };
            push(&mut group.samples, EVERY_MS, sample);
        }
        self.queues = queues;

        if self.groups.len() > GROUP_COUNT_MAX {
            let mut groups = Vec::from_iter(std::mem::take(&mut self.groups));
            groups.sort_by_cached_key(|(_, group)| Reverse(group.samples.iter().filter_map(|sample| sample.lag).max()));
            self.groups = groups.into_iter().take(GROUP_COUNT_MAX).collect();
        }
    }
}
