//! The sizes and rates of topics and clients as JSON, summed over all shards of the cluster.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::extract::State;
use ouzel_admin_api as api;
use ouzel_broker::admin::{RATE_WINDOW_S, Scope, TopicPart};
use ouzel_broker_core::{MetadataImage, Topic};

use super::gate::HttpClient;
use super::responses::{HandlerResult, Json};
use super::{Admin, missing};
use crate::limits::ADMIN_ROW_COUNT_MAX;

/// Clients in the list of the busiest ones.
const CLIENT_COUNT_MAX: usize = 20;

pub(super) async fn topics(State(admin): State<Arc<Admin>>, client: HttpClient) -> HandlerResult<api::TopicSummaries> {
    let mut calls = admin.calls();
    let view = calls.view().await?;
    let responses = calls.reports(&view, |shard| shard.topics_reports(Scope::Cluster)).await?;

    let mut listed: Vec<_> = view.image.topics().filter(|topic| client.authorizer.sees_topic(&topic.name)).collect();
    listed.sort_by_key(|topic| &topic.name);
    let left_out = listed.len().saturating_sub(ADMIN_ROW_COUNT_MAX);
    listed.truncate(ADMIN_ROW_COUNT_MAX);

    let mut parts: BTreeMap<_, _> = listed.iter().map(|topic| (topic.topic_id, Vec::new())).collect();
    let silent = responses.read(|_, report| {
        for part in report.topics {
            parts.entry(part.topic_id).and_modify(|parts| parts.push(part));
        }
    });

    let topics: Vec<_> = listed.iter().map(|topic| summary(&view.image, topic, &parts[&topic.topic_id])).collect();
    let unknown_count = topics.iter().map(|topic| topic.unknown_partitions).sum();
    let missing = (unknown_count > 0).then(|| missing::describe(&silent, unknown_count, Vec::new()));
    Ok(Json(api::TopicSummaries { topics, left_out, missing }))
}

pub(super) async fn clients(State(admin): State<Arc<Admin>>) -> HandlerResult<api::Clients> {
    let mut calls = admin.calls();
    let view = calls.view().await?;
    let responses = calls.reports(&view, |shard| shard.clients_reports(Scope::Cluster)).await?;

    let mut sums: BTreeMap<_, api::ClientSummary> = BTreeMap::new();
    let silent = responses.read(|_, report| {
        for part in report.clients {
            let sum = sums.entry((part.client_id, part.host)).or_default();
            sum.connections = sum.connections.saturating_add(part.connections);
            sum.bytes_in_per_s += rate(part.recent_bytes_in);
            sum.bytes_out_per_s += rate(part.recent_bytes_out);
        }
    });

    let mut clients: Vec<_> =
        sums.into_iter().map(|((client, host), sum)| api::ClientSummary { client, host, ..sum }).collect();
    let traffic = |client: &api::ClientSummary| client.bytes_in_per_s + client.bytes_out_per_s;
    clients.sort_by(|a, b| traffic(b).total_cmp(&traffic(a)));
    clients.truncate(CLIENT_COUNT_MAX);

    let missing = (!silent.is_empty()).then(|| missing::describe(&silent, 0, Vec::new()));
    Ok(Json(api::Clients { clients, missing }))
}

fn summary(image: &MetadataImage, topic: &Topic, parts: &[TopicPart]) -> api::TopicSummary {
    let sum = |of: fn(&TopicPart) -> u64| parts.iter().map(of).fold(0, u64::saturating_add);
    let partitions = topic.partitions.len() as u64;
    // During an election, two nodes may report the same partition.
    let unknown_partitions = partitions.abs_diff(sum(|part| part.partitions)).min(partitions);
    let known = |of| (unknown_partitions == 0).then(|| sum(of));
    let tiers = topic.partitions.iter().filter_map(|partition| image.tier(partition.partition_id));

    api::TopicSummary {
        topic: topic.name.clone(),
        internal: topic.is_internal(),
        partitions,
        unknown_partitions,
        records: known(|part| part.records),
        bytes: known(|part| part.bytes),
        remote_bytes: tiers.map(|tier| tier.bytes).sum(),
        bytes_in_per_s: known(|part| part.recent_bytes_in).map(rate),
        records_in_per_s: known(|part| part.recent_records_in).map(rate),
        bytes_out_per_s: known(|part| part.recent_bytes_out).map(rate),
    }
}

/// Converts an amount in the last window to a rate per second.
pub(super) fn rate(recent: u64) -> f64 {
    recent as f64 / RATE_WINDOW_S as f64
}
