//! The connections of clients as JSON.

use std::sync::Arc;

use axum::extract::State;
use ouzel_admin_api as api;
use ouzel_broker::admin::ConnectionsSnapshot;
use ouzel_protocol::ShardIndex;

use super::Admin;
use super::responses::{HandlerResult, HttpError, Json};
use crate::limits::ADMIN_ROW_COUNT_MAX;

pub(super) async fn list(State(admin): State<Arc<Admin>>) -> HandlerResult<api::Connections> {
    let count_max = ADMIN_ROW_COUNT_MAX / admin.broker.shards().len().max(1);
    let responses = admin.calls().all(|shard| shard.connections(count_max)).await;
    let mut rows = Vec::new();
    let mut left_out_count = 0;
    for (shard, response) in (0..).map(ShardIndex).zip(responses) {
        let ConnectionsSnapshot { connections, left_out } = response.map_err(|why| HttpError::by_shard(shard, why))?;
        left_out_count += left_out;
        rows.extend(connections.into_iter().map(|open| api::Connection {
            peer: open.peer.to_string(),
            client: open.client,
            protocol: open.protocol.into(),
            requests_in_flight: open.requests_in_flight as u64,
            age_ms: open.age_ms,
            shard: open.shard,
        }));
    }
    Ok(Json(api::Connections { connections: rows, left_out: left_out_count }))
}
