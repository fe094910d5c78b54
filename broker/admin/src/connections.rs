//! The connections of clients as JSON.

use std::sync::Arc;

use axum::extract::State;
use ouzel_broker::handle::ConnectionsSnapshot;
use ouzel_protocol::ShardIndex;
use serde_json::json;

use super::Admin;
use super::responses::{HandlerResult, Refusal, json_of};
use crate::limits::ADMIN_ROW_COUNT_MAX;

pub(super) async fn list(State(admin): State<Arc<Admin>>) -> HandlerResult {
    let count_max = ADMIN_ROW_COUNT_MAX / admin.broker.shards().len().max(1);
    let responses = admin.calls().all(|shard| shard.connections(count_max)).await;
    let mut rows = Vec::new();
    let mut left_out_count = 0;
    for (shard, response) in (0..).map(ShardIndex).zip(responses) {
        let ConnectionsSnapshot { connections, left_out } = response.map_err(|why| Refusal::by_shard(shard, why))?;
        left_out_count += left_out;
        rows.extend(connections);
    }
    Ok(json_of(&json!({ "connections": rows, "left_out": left_out_count })))
}
