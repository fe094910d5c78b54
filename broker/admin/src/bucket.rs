//! The bucket as JSON. This module sends no request to the bucket, so it responds during an outage too.

use std::sync::Arc;

use axum::extract::State;
use ouzel_admin_api as api;
use ouzel_broker::BrokerConfig;
use ouzel_broker::admin::{ShardHandle, ShardSnapshot, View};
use ouzel_protocol::ShardIndex;

use super::Admin;
use super::responses::{HandlerResult, HttpError, Json, age_ms};

/// The settings that name the bucket of this node.
#[derive(Clone, Debug)]
pub(super) struct Location {
    url: String,
    endpoint: Option<String>,
    region: Option<String>,
}

impl Location {
    pub(super) fn of(config: &BrokerConfig) -> Option<Self> {
        let remote = &config.remote;
        Some(Self { url: remote.url.clone()?, endpoint: remote.endpoint.clone(), region: remote.region.clone() })
    }
}

pub(super) async fn describe(State(admin): State<Arc<Admin>>) -> HandlerResult<api::Bucket> {
    let mut calls = admin.calls();
    let view = calls.view().await?;
    let first = calls.one(ShardIndex(0), ShardHandle::snapshot).await?;
    of(&admin, &view, Some(&first)).map(Json).ok_or_else(absent)
}

/// Returns the description of the bucket, if this node has one. Only the `first` shard knows the backups.
pub(super) fn of(admin: &Admin, view: &View, first: Option<&ShardSnapshot>) -> Option<api::Bucket> {
    let Location { url, endpoint, region } = admin.bucket.clone()?;
    let last_backup_ms = first.and_then(|shard| shard.bucket.as_ref()?.last_backup).map(|backup| backup.label.time_ms);
    Some(api::Bucket {
        url,
        endpoint,
        region,
        cluster_id: view.image.cluster_id().map(|cluster_id| cluster_id.to_string()),
        remote_bytes: view.image.tiers().map(|(_, tier)| tier.bytes).sum(),
        last_backup_ms,
        last_backup_age_ms: last_backup_ms.map(age_ms),
    })
}

/// Returns the refusal of a node without a bucket.
pub(super) fn absent() -> HttpError {
    HttpError::not_found("this node has no bucket configured", "start every node with remote.storage.url")
}
