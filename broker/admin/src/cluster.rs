//! The cluster and its shards as JSON. `ouzel cluster status` and the load generator read `/api/v1/cluster`.
//! Its first node is the one that responds.
//! `/api/v1/shards` adds the queue lengths of each shard and its use of journal and memory.

use std::sync::Arc;

use axum::extract::State;
use axum::response::Response;
use futures_util::future::join;
use ouzel_broker::BoundListener;
use ouzel_broker::handle::{NoResponse, ShardHandle, ShardSnapshot, View};
use ouzel_broker_core::ListenerProtocol;
use ouzel_protocol::NodeId;
use ouzel_protocol::native::{Finding, Health, TopicHealth};
use serde_json::{Map, Value, json};

use super::Admin;
use super::gate::HttpClient;
use super::responses::{HandlerResult, json_of};
use crate::limits::ADMIN_ROW_COUNT_MAX;
use crate::process;

type SnapshotResult = Result<Box<ShardSnapshot>, NoResponse>;

pub(super) async fn cluster(State(admin): State<Arc<Admin>>, client: HttpClient) -> HandlerResult {
    let mut calls = admin.calls();
    let view = calls.view().await?;
    let (health, responses) = join(admin.calls().health(&view, true), calls.all(ShardHandle::snapshot)).await;
    let health = health?;
    // The survey may have taken a while.
    let view = admin.calls().view().await?;
    let uptime_ms = responses.iter().flatten().map(|shard| shard.uptime_ms).max().unwrap_or(0);
    let shards: Vec<Value> = (0u16..).zip(&responses).map(|(shard, response)| in_short(shard, response)).collect();
    let others = view.image.members().keys().filter(|node| **node != admin.node).map(|node| member(&view, *node));
    let nodes = [own(&admin, &view, uptime_ms, &shards)].into_iter().chain(others);
    let nodes: Vec<Value> = nodes.map(|node| with_health(node, &health)).collect();
    Ok(json_of(&json!({
        "health": verdict(&health, &client),
        "cluster_id": view.image.cluster_id().map(|cluster_id| cluster_id.to_string()),
        "feature_level": view.image.level().0,
        "moves": view.image.move_count(),
        "topics": view.image.topics().count(),
        "partitions": view.image.partition_count(),
        "under_replicated_partitions": health.total(|topic| topic.under_replicated),
        "leaderless_partitions": health.total(|topic| topic.leaderless),
        "nodes": nodes,
        "replica_sets": view.sets().collect::<Vec<_>>(),
    })))
}

/// Returns the verdict with its reasons, and the names of the topics in each state.
fn verdict(health: &Health, client: &HttpClient) -> Value {
    let findings = |findings: &[Finding]| -> Value {
        findings.iter().map(|Finding { what, advice }| json!({ "what": what, "advice": advice })).collect()
    };
    let topics = |count: fn(&TopicHealth) -> u32| -> Value {
        let affected =
            health.topics.iter().filter(|topic| count(topic) > 0 && client.authorizer.sees_topic(&topic.name));
        affected.take(ADMIN_ROW_COUNT_MAX).map(|topic| topic.name.as_str()).collect()
    };
    json!({
        "is_well": health.is_well(),
        "verdict": health.verdict,
        "problems": findings(&health.problems),
        "warnings": findings(&health.warnings),
        "topics": {
            "leaderless": topics(|topic| topic.leaderless),
            "under_replicated": topics(|topic| topic.under_replicated),
            "damaged": topics(|topic| topic.damaged),
            "differing": topics(|topic| topic.differing),
            "one_copy": topics(TopicHealth::with_one_copy),
        },
    })
}

/// Adds the state and the disk of a node. They are null if the node has joined after the survey.
fn with_health(mut node: Value, health: &Health) -> Value {
    let found = health.nodes.iter().find(|found| node["id"] == found.node.0);
    let disk = found.and_then(|found| found.disk);
    node["state"] = json!(found.map(|found| &found.state));
    node["disk_free_bytes"] = json!(disk.map(|disk| disk.free_bytes));
    node["disk_total_bytes"] = json!(disk.map(|disk| disk.total_bytes));
    node
}

/// Returns the facts that every node knows of a member.
fn member(view: &View, node: NodeId) -> Value {
    json!({
        "id": node.0,
        "live": view.leaders.is_live(node),
        "copies": view.image.copy_count(node),
        "rack": view.image.members().get(&node).and_then(|member| member.registration.rack.as_deref()),
        "kafka": view.address(node, ListenerProtocol::Kafka),
        "native": view.address(node, ListenerProtocol::Native),
        "admin": view.address(node, ListenerProtocol::Admin),
        "peer": view.address(node, ListenerProtocol::Peer),
    })
}

/// Returns this node, with the details that no other node knows.
fn own(admin: &Admin, view: &View, uptime_ms: u64, shards: &[Value]) -> Value {
    let addresses = admin.broker.addresses();
    let mut node = json!({
        "node": admin.node.0,
        "version": env!("CARGO_PKG_VERSION"),
        "phase": admin.broker.phase(),
        "uptime_ms": uptime_ms,
        "addresses": {
            "kafka": addresses.kafka,
            "native": addresses.native,
            "admin": addresses.admin,
            "shards": addresses.shards,
        },
        "listeners": addresses.listeners.iter().map(listener_of).collect::<Vec<_>>(),
        "counters": process::counters(),
        "shards": shards,
    });
    for (key, value) in member(view, admin.node).as_object().into_iter().flatten() {
        // A single node has registered no addresses, so it shows the bound ones.
        node[key] = if value.is_null() { &node["addresses"][key] } else { value }.clone();
    }
    node
}

/// Returns a listener with the host and port that the broker gives to its clients. If the host is null, each client
/// gets the address at which it reaches this machine.
fn listener_of(listener: &BoundListener) -> Value {
    let endpoint = &listener.endpoint;
    json!({
        "listener": endpoint.listener,
        "protocol": endpoint.protocol.name(),
        "bound": listener.bound.to_string(),
        "host": endpoint.host,
        "port": endpoint.port,
    })
}

fn in_short(shard: u16, response: &SnapshotResult) -> Value {
    match response.as_deref() {
        Ok(ShardSnapshot { described, .. }) => json!({
            "shard": shard,
            "state": described.state,
            "reason": described.reason,
            "counters": described.counters,
        }),
        Err(why) => json!({ "shard": shard, "state": "silent", "reason": why.to_string(), "counters": {} }),
    }
}

pub(super) async fn shards(State(admin): State<Arc<Admin>>) -> Response {
    let responses = admin.calls().all(ShardHandle::snapshot).await;
    let addresses = admin.broker.shards();
    let rows: Vec<Value> = (0u16..)
        .zip(responses.iter().zip(addresses))
        .map(|(shard, (response, address))| at_length(shard, response, address))
        .collect();
    json_of(&json!({ "shards": rows }))
}

fn at_length(shard: u16, response: &SnapshotResult, address: &ShardHandle) -> Value {
    let mut row = in_short(shard, response);
    let Some(fields) = row.as_object_mut() else { return row };
    let queues: Map<String, Value> =
        address.queue_lengths().into_iter().map(|(queue, queued)| (queue.to_owned(), queued.into())).collect();
    fields.insert("queues".to_owned(), queues.into());
    if let Ok(ShardSnapshot { uptime_ms, stats, store, requests_in_flight, connection_bytes, .. }) = response.as_deref()
    {
        let more = json!({
            "uptime_ms": uptime_ms,
            "partitions": stats.partitions,
            "requests_in_flight": requests_in_flight,
            "journal": {
                "occupancy": stats.journal_occupancy,
                "used_bytes": stats.journal_used_bytes,
                "bytes_max": stats.journal_bytes_max,
                "files": stats.journal_files,
            },
            "memory": {
                "dirty_bytes": stats.dirty_bytes,
                "cache_bytes": stats.cache_bytes,
                "connection_bytes": connection_bytes,
            },
            "cache": { "hits": store.reads_memory, "misses": store.reads_disk },
        });
        fields.extend(more.as_object().cloned().unwrap_or_default());
    }
    row
}
