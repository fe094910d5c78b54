//! The groups of all nodes as JSON, each with its topics and its total lag. Their coordinators compute the lag.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use axum::extract::State;
use ouzel_admin_api as api;
use ouzel_broker::admin::{GroupLag, NoResponse, Scope, View};
use ouzel_broker_core::metadata::internal::OFFSETS_TOPIC;
use ouzel_protocol::{NodeId, TopicId};

use super::gate::HttpClient;
use super::queues::ReportedQueues;
use super::responses::{HandlerResult, HttpError, Json, PathParams, first_rows};
use super::{Admin, missing};
use crate::limits::ADMIN_ROW_COUNT_MAX;

/// Topics that the summary of one group names.
const TOPIC_COUNT_MAX: usize = 8;

/// The groups that the coordinators have reported, by id.
#[derive(Debug, Default)]
pub(super) struct ReportedGroups {
    pub(super) groups: BTreeMap<String, GroupLag>,
    left_out: usize,
    silent: BTreeSet<NodeId>,
    /// The partitions of `__consumer_offsets` that no report covers.
    absent: BTreeSet<u32>,
}

impl ReportedGroups {
    pub(super) async fn gather(admin: &Admin, view: &View, scope: Scope) -> Result<Self, NoResponse> {
        let Some(topic) = view.image.topic_named(OFFSETS_TOPIC) else { return Ok(Self::default()) };
        let responses = admin.calls().reports(view, |shard| shard.groups_reports(scope)).await?;

        let mut found = Self { absent: topic.indexed().map(|(index, _)| index.0).collect(), ..Self::default() };
        found.silent = responses.read(|_, report| {
            report.coordinators.iter().for_each(|index| _ = found.absent.remove(&index.0));
            found.left_out = found.left_out.saturating_add(report.left_out as usize);
            found.groups.extend(report.groups.into_iter().map(|group| (group.group_id.clone(), group)));
        });
        Ok(found)
    }

    pub(super) fn is_complete(&self) -> bool {
        self.absent.is_empty() && self.left_out == 0
    }
}

pub(super) async fn all(State(admin): State<Arc<Admin>>, client: HttpClient) -> HandlerResult<api::GroupSummaries> {
    list(&admin, &client, None).await
}

/// Returns the groups that have offsets or members in a topic, with their lag in that topic.
pub(super) async fn of_topic(
    State(admin): State<Arc<Admin>>,
    client: HttpClient,
    PathParams(topic): PathParams<String>,
) -> HandlerResult<api::GroupSummaries> {
    list(&admin, &client, Some(&topic)).await
}

async fn list(admin: &Admin, client: &HttpClient, topic: Option<&str>) -> HandlerResult<api::GroupSummaries> {
    let view = admin.calls().view().await?;
    let find = |name| view.image.topic_named(name).map(|topic| topic.topic_id).ok_or_else(|| HttpError::no_topic(name));
    let topic = topic.map(find).transpose()?;
    let ReportedGroups { groups, left_out, silent, absent } =
        ReportedGroups::gather(admin, &view, Scope::Cluster).await?;

    let reads = |group: &GroupLag| topic.is_none_or(|id| group.topics.iter().any(|read| read.topic_id == id));
    let listed: Vec<_> = groups.values().filter(|group| client.sees_group(&group.group_id) && reads(group)).collect();
    let kinds = Vec::from_iter(listed.iter().map(|group| &*group.kind));
    let queues = ReportedQueues::gather(admin, &view, Scope::Cluster, &kinds).await;

    let summaries = listed.iter().map(|group| summary(admin, &view, client, group, &queues, topic));
    let groups = first_rows(summaries.take(ADMIN_ROW_COUNT_MAX));
    let left_out = left_out.saturating_add(listed.len() - groups.len());

    let complete = left_out == 0 && absent.is_empty();
    let counts = |id| topic.is_none_or(|only| only == id) && visible_name(&view, client, id).is_some();
    let unknown_count = unknown_count(&listed[..groups.len()], counts);
    let missing = (unknown_count > 0 || !absent.is_empty())
        .then(|| missing::describe(&silent, unknown_count, Vec::from_iter(absent)));
    Ok(Json(api::GroupSummaries { groups, left_out, missing, complete }))
}

/// Returns the partitions with an unknown lag in the topics that count. Groups that read one topic share its number.
fn unknown_count(groups: &[&GroupLag], counts: impl Fn(TopicId) -> bool) -> u64 {
    let mut of_topics = BTreeMap::new();
    for topic in groups.iter().flat_map(|group| &group.topics).filter(|topic| counts(topic.topic_id)) {
        let most = of_topics.entry(topic.topic_id).or_default();
        *most = topic.lag.unknown_count.max(*most);
    }

    let left_out = groups.iter().map(|group| group.offsets_left_out);
    of_topics.into_values().chain(left_out).fold(0, u64::saturating_add)
}

/// Returns the name of a topic, if it exists and the client may describe it.
pub(super) fn visible_name<'v>(view: &'v View, client: &HttpClient, topic_id: TopicId) -> Option<&'v str> {
    view.image.topic(topic_id).map(|topic| &*topic.name).filter(|name| client.authorizer.sees_topic(name))
}

fn summary(
    admin: &Admin,
    view: &View,
    client: &HttpClient,
    group: &GroupLag,
    queues: &ReportedQueues,
    only: Option<TopicId>,
) -> api::GroupSummary {
    let topics: BTreeSet<_> =
        group.topics.iter().filter_map(|topic| visible_name(view, client, topic.topic_id)).collect();
    let counts = |id| only.is_none_or(|only| only == id) && visible_name(view, client, id).is_some();
    let lag = group.lag(counts);
    let jobs = queues.jobs(&group.group_id, &group.kind, counts);
    let dead_letters = view.image.group_rules(&group.group_id).dead_letters.as_ref();
    let shows_dead_letters = jobs.is_some() && client.sees_group_settings(&group.group_id);

    api::GroupSummary {
        group: group.group_id.clone(),
        kind: group.kind.as_str().into(),
        state: group.state.as_str().into(),
        protocol_type: group.protocol_type.clone(),
        members: group.members,
        topics: topics.iter().take(TOPIC_COUNT_MAX).map(ToString::to_string).collect(),
        topics_left_out: topics.len().saturating_sub(TOPIC_COUNT_MAX),
        lag: lag.records(),
        lag_seconds: lag.seconds(),
        unknown_partitions: lag.unknown_count,
        untimed_partitions: lag.untimed_count,
        uncommitted_partitions: lag.uncommitted_count,
        jobs,
        finished_per_s: admin.lag_history.finished_per_s(view, client, &group.group_id).filter(|_| only.is_none()),
        dead_letter_topic: dead_letters.filter(|_| shows_dead_letters).map(|letters| letters.topic.to_string()),
    }
}
