//! The use of the shared tables of the cluster and of all its nodes, with their largest holders, as JSON.

use std::cmp::Reverse;
use std::sync::Arc;

use axum::extract::State;
use ouzel_admin_api as api;
use ouzel_broker_core::tables::{TableReport, TableUsage};
use ouzel_protocol::NodeId;

use super::Admin;
use super::gate::HttpClient;
use super::responses::{HandlerResult, HttpError, Json};
use crate::limits::ADMIN_ROW_COUNT_MAX;

pub(super) async fn list(State(admin): State<Arc<Admin>>) -> HandlerResult<api::Usage> {
    let view = admin.calls().view().await?;
    let reports = admin.calls().one_slow(view.shard, |shard| shard.survey(false)).await;
    let of_nodes = reports.map_err(|why| HttpError::by_shard(view.shard, why))?.tables;

    let mut rows = Vec::from(TableUsage::of_metadata(&view.image).map(|usage| row(None, &usage.into())));
    for (node, tables) in &of_nodes {
        rows.extend(tables.iter().map(|table| row(Some(*node), table)));
    }
    let nodes = view.image.members().keys().chain([&admin.node]);
    let missing = nodes.filter(|node| of_nodes.get(node).is_none_or(Vec::is_empty));
    Ok(Json(api::Usage { tables: rows, missing_nodes: missing.map(|node| node.0).collect() }))
}

/// Lists the topics that the client may see with their holders, the one with the most partitions first.
pub(super) async fn topics(State(admin): State<Arc<Admin>>, client: HttpClient) -> HandlerResult<api::HeldTopics> {
    let image = admin.calls().view().await?.image;
    let mut topics: Vec<_> = image.topics().filter(|topic| client.authorizer.sees_topic(&topic.name)).collect();
    topics.sort_by_key(|topic| Reverse(topic.partitions.len()));

    let left_out = topics.len().saturating_sub(ADMIN_ROW_COUNT_MAX);
    let rows = topics.iter().take(ADMIN_ROW_COUNT_MAX).map(|topic| api::HeldTopic {
        topic: topic.name.to_string(),
        holder: topic.holder.to_string(),
        partitions: topic.partitions.len(),
    });
    Ok(Json(api::HeldTopics { topics: rows.collect(), left_out }))
}

fn row(node: Option<NodeId>, table: &TableReport) -> api::TableUsage {
    let holders = table.holders.iter().map(|(holder, held)| api::Holding { holder: holder.to_string(), held: *held });
    api::TableUsage {
        table: table.name.clone(),
        node: node.map(|node| node.0),
        unit: if table.counts_bytes { api::UsageUnit::Bytes } else { api::UsageUnit::Entries },
        used: table.used,
        limit: table.limit,
        holders: holders.collect(),
    }
}
