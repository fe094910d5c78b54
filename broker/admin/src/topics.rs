//! Topics and partitions as JSON, in the formats of `ouzel topic list --json` and `ouzel topic describe --json`.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::extract::State;
use axum::http::{StatusCode, Uri};
use ouzel_admin_api as api;
use ouzel_broker::admin::{LogQuery, LogSource};
use ouzel_broker_core::access::Resource;
use ouzel_broker_core::limits::REPLICATION_FACTOR_MAX;
use ouzel_broker_core::{ClusterKey, ConfigOrigin, MetadataImage, Topic};
use ouzel_protocol::access::Operation;
use ouzel_protocol::native::{TopicHealth, TopicState};

use super::gate::HttpClient;
use super::responses::{HandlerResult, HttpError, Json, PathParams, age_ms};
use super::{Admin, missing};
use crate::limits::ADMIN_ROW_COUNT_MAX;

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
        health: topic.state().into(),
        mirror: topic.topic_state == TopicState::Mirror,
    };
    let topics: Vec<_> = health.topics.iter().take(ADMIN_ROW_COUNT_MAX).map(row).collect();
    let left_out = health.topics.len() - topics.len();
    let defaults = client.authorizer.may_create_topics().then(|| defaults(&view.image, &client));
    Ok(Json(api::Topics { topics, left_out, defaults }))
}

fn defaults(image: &MetadataImage, client: &HttpClient) -> api::TopicDefaults {
    let sees_settings = client.authorizer.allows(Operation::DescribeConfigs, Resource::CLUSTER);
    let entries = if sees_settings { image.topic_defaults().describe() } else { Vec::new() };
    let factor_max = (1..=REPLICATION_FACTOR_MAX).rfind(|factor| image.replication_factor("", *factor).is_ok());
    api::TopicDefaults {
        partitions: image.setting(ClusterKey::Partitions),
        replication_factor: image.replication_factor_default(),
        replication_factor_max: factor_max.unwrap_or(1),
        configs: entries.into_iter().map(|entry| (entry.key.to_owned(), entry.value)).collect(),
    }
}

pub(super) async fn describe(
    State(admin): State<Arc<Admin>>,
    client: HttpClient,
    PathParams(name): PathParams<String>,
    uri: Uri,
) -> HandlerResult<api::Topic> {
    let source = match uri.query() {
        None | Some("") => LogSource::Leader,
        Some("replica=local") => LogSource::Local,
        Some(_) => {
            return Err(HttpError::of(
                StatusCode::BAD_REQUEST,
                "the query is invalid",
                "only `replica=local` is supported",
            ));
        }
    };

    let mut calls = admin.calls();
    let view = calls.view().await?;
    let topic = view.image.topic_named(&name).ok_or_else(|| HttpError::no_topic(&name))?;

    let rows: Vec<_> = topic
        .indexed()
        .map(|(partition, _)| LogQuery { topic_id: topic.topic_id, partition, committed: None })
        .collect();
    let logs = calls.logs(&view, source, rows.clone()).await?;
    let missing = missing::of_logs(&view, &rows, &logs).filter(|_| source == LogSource::Leader);

    let partitions = topic.indexed().zip(&logs).map(|((index, partition), log)| {
        let led = view.resolve(partition);
        let log = log.as_ref();
        let tier = view.image.tier_or_default(partition.partition_id);
        let gap_offsets = log.map(|log| topic.gap_offsets(index, log.log_start..log.high_watermark));
        let state = match (led.leader, log) {
            (None, _) => api::PartitionState::Offline,
            (Some(_), None) => api::PartitionState::Unknown,
            (Some(_), Some(log)) => api::PartitionState::from(log.state.as_str()),
        };
        api::Partition {
            partition: index.0,
            shard: led.shard.0,
            leader: led.leader.map(|node| node.0),
            leader_epoch: led.leader_epoch.0,
            replicas: view.image.replicas(partition).iter().map(|node| node.0).collect(),
            in_sync: view.leaders.in_sync(&view.image, partition).map(|node| node.0).collect(),
            log_start_offset: log.map(|log| log.log_start.0),
            end_offset: log.map(|log| log.high_watermark.0),
            last_stable_offset: log.map(|log| log.last_stable.0),
            gap_offsets: gap_offsets.filter(|count| *count > 0),
            bytes: log.map(|log| log.bytes),
            remote_bytes: tier.bytes,
            remote_end: (!tier.is_empty()).then_some(tier.end.0),
            segments: log.map(|log| log.segments),
            oldest_ms: log.and_then(|log| log.oldest_ms),
            newest_ms: log.and_then(|log| log.newest_ms),
            uncompacted_bytes: log.map(|log| log.uncompacted_bytes),
            state,
            open_for_ms: log.and_then(|log| log.open_since_ms).map(age_ms),
        }
    });
    let (configs, warnings) =
        if client.sees_settings(&name) { (configs(&view.image, topic), warnings(topic)) } else { Default::default() };
    let topic_id = topic.topic_id.to_string();
    Ok(Json(api::Topic {
        topic: name,
        topic_id,
        restoring: topic.is_restoring(),
        mirror: topic.is_mirror(),
        configs,
        warnings,
        partitions: partitions.collect(),
        missing,
    }))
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
        Some(api::ResourceSetting {
            key: setting.name,
            value: value.to_owned(),
            source,
            default: default.to_owned(),
            explain: setting.about,
            range: setting.expected(),
            warning: warnings.get(setting.name).cloned(),
            is_ignored: setting.has_no_effect(),
        })
    });
    Ok(Json(api::TopicSettings { topic: name, settings: rows.collect() }))
}

/// Returns the warning for each setting that ouzel does not obey as written, by the name of the setting.
pub(super) fn warnings(topic: &Topic) -> BTreeMap<String, String> {
    topic.warnings().into_iter().map(|warning| (warning.key.to_owned(), warning.message)).collect()
}

pub(super) fn configs(image: &MetadataImage, topic: &Topic) -> BTreeMap<String, String> {
    image.described_settings(topic).into_iter().map(|entry| (entry.key.to_owned(), entry.value)).collect()
}
