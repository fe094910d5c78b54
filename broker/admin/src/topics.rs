//! Topics and partitions as JSON, in the formats of `ouzel topic list --json` and `ouzel topic describe --json`.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::extract::State;
use ouzel_admin_api as api;
use ouzel_broker::handle::{PartitionRef, PartitionStatus, ShardHandle, View};
use ouzel_broker_core::{ConfigOrigin, Partition, Topic};
use ouzel_protocol::native::TopicHealth;
use ouzel_protocol::{Offset, OffsetSpec, PartitionIndex, ShardIndex};

use super::Admin;
use super::gate::HttpClient;
use super::remote::{LOOK_MS_MAX, RemoteClient};
use super::responses::{HandlerResult, HttpError, Json, PathParams, age_ms};
use super::shards::ShardCalls;
use crate::limits::ADMIN_ROW_COUNT_MAX;

/// The state of a partition without a replica on this node.
const REMOTE: &str = "remote";

pub(super) async fn list(State(admin): State<Arc<Admin>>, client: HttpClient) -> HandlerResult<api::Topics> {
    let mut calls = admin.calls();
    let view = calls.view().await?;
    let mut health = calls.health(&view, false).await?;
    health.topics.retain(|topic| client.authorizer.sees_topic(&topic.name));
    let row = |topic: &TopicHealth| api::ListedTopic {
        topic: topic.name.clone(),
        topic_id: topic.topic_id.to_string(),
        partitions: topic.partitions,
        replicas: topic.replicas,
        health: topic.state().to_owned(),
    };
    let topics: Vec<_> = health.topics.iter().take(ADMIN_ROW_COUNT_MAX).map(row).collect();
    let left_out = health.topics.len() - topics.len();
    Ok(Json(api::Topics { topics, left_out }))
}

pub(super) async fn describe(
    State(admin): State<Arc<Admin>>,
    client: HttpClient,
    PathParams(name): PathParams<String>,
) -> HandlerResult<api::Topic> {
    let mut calls = admin.calls();
    let view = calls.view().await?;
    let topic = view.image.topic_named(&name).ok_or_else(|| HttpError::no_topic(&name))?;
    let remote = RemoteClient::new(&admin, LOOK_MS_MAX);
    let statuses = of_topic(&mut calls, &remote, &view, topic).await;
    let stable = stable_offsets(&remote, topic, &statuses).await;
    let partitions = topic.indexed().zip(statuses).map(|((index, partition), status)| {
        let led = view.resolve(partition);
        let state = if led.leader.is_some() { status.state } else { PartitionStatus::OFFLINE.state };
        let last_stable = stable.get(&index).filter(|_| led.leader.is_some());
        api::Partition {
            partition: index.0,
            shard: led.shard.0,
            leader: led.leader.map(|node| node.0),
            leader_epoch: led.leader_epoch.0,
            replicas: view.image.replicas(partition).iter().map(|node| node.0).collect(),
            in_sync: view.leaders.in_sync(&view.image, partition).map(|node| node.0).collect(),
            log_start_offset: status.log_start.0,
            end_offset: status.end_offset.0,
            last_stable_offset: last_stable.map(|offset| offset.min(&status.end_offset).0),
            bytes: status.bytes,
            segments: status.segments.count,
            oldest_ms: status.segments.oldest_ms,
            newest_ms: status.segments.newest_ms,
            uncompacted_bytes: status.segments.uncompacted_bytes,
            state: state.to_owned(),
            open_for_ms: status.open_since_ms.map(age_ms),
        }
    });
    let (configs, warnings) =
        if client.sees_settings(&name) { (configs(topic), warnings(topic)) } else { Default::default() };
    let topic_id = topic.topic_id.to_string();
    Ok(Json(api::Topic { topic: name, topic_id, configs, warnings, partitions: partitions.collect() }))
}

/// Returns each setting with its value and source, and with the default that holds unless the topic overrides it.
pub(super) async fn settings(
    State(admin): State<Arc<Admin>>,
    PathParams(name): PathParams<String>,
) -> HandlerResult<api::TopicSettings> {
    let image = admin.calls().view().await?.image;
    let topic = image.topic_named(&name).ok_or_else(|| HttpError::no_topic(&name))?;
    let warnings = warnings(topic);
    let rows = topic.config.listed().filter_map(|setting| {
        let values = || topic.config.values(setting, ConfigOrigin::Topic);
        let (value, origin) = values().next()?;
        let (default, _) = values().find(|(_, origin)| *origin != ConfigOrigin::Topic)?;
        let source = match origin {
            ConfigOrigin::BuiltIn => "default",
            ConfigOrigin::Node => "node",
            ConfigOrigin::Cluster => "cluster",
            ConfigOrigin::Topic => "topic",
        };
        Some(api::TopicSetting {
            key: setting.name,
            value: value.to_owned(),
            source,
            default: default.to_owned(),
            explain: setting.about,
            range: setting.expected(),
            warning: warnings.get(setting.name).cloned(),
        })
    });
    Ok(Json(api::TopicSettings { topic: name, settings: rows.collect() }))
}

/// Returns the status of each partition of a topic. A partition without a replica on this node has the state `remote`
/// and the numbers of its leader, or is offline if the leader does not respond.
pub(super) async fn of_topic(
    calls: &mut ShardCalls<'_>,
    remote: &RemoteClient<'_>,
    view: &View,
    topic: &Topic,
) -> Vec<PartitionStatus> {
    let partitions: Vec<_> = topic
        .indexed()
        .map(|(partition, placed)| (PartitionRef { topic_id: topic.topic_id, partition }, view.shard_here(placed)))
        .collect();
    let mut statuses = statuses(calls, partitions.into_iter()).await;
    let is_remote =
        |partition: &Partition| view.shard_here(partition).is_none() && view.resolve(partition).leader.is_some();
    if !topic.partitions.iter().any(is_remote) {
        return statuses;
    }
    let described = remote.ask(|client| async { client.admin().describe_topic(&topic.name).await }).await;
    let Ok(described) = described else { return statuses };
    for ((status, partition), of_leader) in statuses.iter_mut().zip(&topic.partitions).zip(described.partitions) {
        if is_remote(partition) && of_leader.state != PartitionStatus::OFFLINE.state {
            (status.log_start, status.end_offset, status.bytes) =
                (of_leader.log_start, of_leader.end_offset, of_leader.bytes);
            let segments = &mut status.segments;
            (segments.count, segments.uncompacted_bytes) = (of_leader.segments.into(), of_leader.uncompacted_bytes);
            (segments.oldest_ms, segments.newest_ms) = (of_leader.oldest_ms, of_leader.newest_ms);
            status.state = REMOTE;
        }
    }
    statuses
}

/// Returns the last stable offsets that are known. Asks the leaders of the partitions without a replica on this node.
async fn stable_offsets(
    remote: &RemoteClient<'_>,
    topic: &Topic,
    statuses: &[PartitionStatus],
) -> BTreeMap<PartitionIndex, Offset> {
    let mut stable = BTreeMap::new();
    let mut wanted = Vec::new();
    for (index, status) in (0..).map(PartitionIndex).zip(statuses) {
        if status.state == REMOTE {
            wanted.push((index, OffsetSpec::Latest));
        } else if status.is_known() {
            stable.insert(index, status.last_stable);
        }
    }
    if !wanted.is_empty() {
        let offsets = remote.ask(|client| async { client.admin().stable_offsets(&topic.name, &wanted).await }).await;
        stable.extend(wanted.iter().map(|(index, _)| *index).zip(offsets.unwrap_or_default()));
    }
    stable
}

/// Returns the warning for each setting that ouzel does not obey as written, by the name of the setting.
pub(super) fn warnings(topic: &Topic) -> BTreeMap<String, String> {
    topic.warnings().into_iter().map(|warning| (warning.key.to_owned(), warning.message)).collect()
}

fn configs(topic: &Topic) -> BTreeMap<String, String> {
    topic.config.describe().into_iter().map(|entry| (entry.key.to_owned(), entry.value)).collect()
}

/// Returns the status of each partition, in the given order. A partition is offline if it has no shard on this
/// node, or if that shard does not respond.
pub(super) async fn statuses(
    calls: &mut ShardCalls<'_>,
    partitions: impl Iterator<Item = (PartitionRef, Option<ShardIndex>)>,
) -> Vec<PartitionStatus> {
    let mut of_shards: Vec<(Vec<usize>, Vec<PartitionRef>)> = vec![Default::default(); calls.shard_count()];
    let mut statuses = Vec::new();
    for (index, (at, shard)) in partitions.enumerate() {
        statuses.push(PartitionStatus::OFFLINE);
        if let Some((indices, of_shard)) = shard.and_then(|shard| of_shards.get_mut(usize::from(shard.0))) {
            indices.push(index);
            of_shard.push(at);
        }
    }
    let mut indices_of = Vec::new();
    let mut arguments = Vec::new();
    for (shard, (indices, of_shard)) in (0..).map(ShardIndex).zip(of_shards) {
        if !of_shard.is_empty() {
            indices_of.push(indices);
            arguments.push((shard, of_shard));
        }
    }
    let responses = calls.each(arguments, ShardHandle::partitions).await;
    for (indices, response) in indices_of.into_iter().zip(responses) {
        for (index, status) in indices.into_iter().zip(response.unwrap_or_default()) {
            if let Some(slot) = statuses.get_mut(index) {
                *slot = status;
            }
        }
    }
    statuses
}
