//! The cluster and this node's shards as JSON. `/api/v1/cluster` lists the responding node first, and is what `ouzel
//! cluster status` and the load generator read. `/api/v1/shards` adds each shard's queue lengths and its journal and
//! memory usage.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::extract::State;
use futures_util::future::join;
use ouzel_admin_api as api;
use ouzel_broker::BoundListener;
use ouzel_broker::admin::{NoResponse, ShardHandle, ShardSnapshot, View};
use ouzel_broker_core::ListenerProtocol;
use ouzel_protocol::NodeId;
use ouzel_protocol::native::{Finding, Health, TopicHealth};

use super::gate::HttpClient;
use super::health::node_phase;
use super::responses::{HandlerResult, Json};
use super::{Admin, bucket, replica_sets};
use crate::limits::ADMIN_ROW_COUNT_MAX;
use crate::process;

type SnapshotResult = Result<Box<ShardSnapshot>, NoResponse>;

pub(super) async fn cluster(State(admin): State<Arc<Admin>>, client: HttpClient) -> HandlerResult<api::ClusterStatus> {
    let mut calls = admin.calls();
    let view = calls.view().await?;
    let (health, responses) = join(admin.calls().health(&view, true), calls.all(ShardHandle::snapshot)).await;
    let health = health?;
    // The survey may have taken a while.
    let view = admin.calls().view().await?;

    let others = view.image.members().keys().filter(|node| **node != admin.node);
    let mut nodes = vec![own(&admin, member(&view, &health, admin.node), &responses)];
    nodes.extend(others.map(|node| member(&view, &health, *node)));
    let leaders = leader_counts(&view);
    nodes.iter_mut().for_each(|node| node.leaders = leaders.get(&NodeId(node.id)).copied().unwrap_or(0));
    let internal = view.image.topics().filter(|topic| topic.is_internal());

    Ok(Json(api::ClusterStatus {
        health: cluster_health(&health, &client),
        cluster_id: view.image.cluster_id().map(|cluster_id| cluster_id.to_string()),
        feature_level: view.image.level().0,
        moves: view.image.move_count(),
        topics: view.image.topics().count(),
        partitions: view.image.partition_count(),
        internal_partitions: internal.map(|topic| topic.partitions.len()).sum(),
        under_replicated_partitions: health.total(|topic| topic.under_replicated),
        leaderless_partitions: health.total(|topic| topic.leaderless),
        nodes,
        replica_sets: replica_sets::all(&view).collect(),
        bucket: bucket::of(&admin, &view, responses.first().and_then(|first| first.as_deref().ok())),
    }))
}

fn leader_counts(view: &View) -> BTreeMap<NodeId, usize> {
    let mut counts = BTreeMap::new();
    for leader in view.image.partitions().filter_map(|(_, _, partition)| view.resolve(partition).leader) {
        *counts.entry(leader).or_default() += 1;
    }
    counts
}

/// Returns the summary with its problems and warnings, and the names of the topics in each state.
fn cluster_health(health: &Health, client: &HttpClient) -> api::ClusterHealth {
    let findings = |findings: &[Finding]| {
        findings.iter().cloned().map(|Finding { what, advice }| api::Finding { what, advice }).collect()
    };
    let topics = |count: fn(&TopicHealth) -> u32| {
        let affected =
            health.topics.iter().filter(|topic| count(topic) > 0 && client.authorizer.sees_topic(&topic.name));
        affected.take(ADMIN_ROW_COUNT_MAX).map(|topic| topic.name.clone()).collect()
    };
    api::ClusterHealth {
        is_healthy: health.is_healthy(),
        summary: health.summary.clone(),
        problems: findings(&health.problems),
        warnings: findings(&health.warnings),
        topics: api::AffectedTopics {
            leaderless: topics(|topic| topic.leaderless),
            under_replicated: topics(|topic| topic.under_replicated),
            damaged: topics(|topic| topic.damaged),
            differing: topics(|topic| topic.differing),
            one_replica: topics(TopicHealth::with_one_replica),
        },
    }
}

/// Returns the facts that every node knows of a member.
fn member(view: &View, health: &Health, node: NodeId) -> api::Node {
    let found = health.nodes.iter().find(|found| found.node == node);
    let disk = found.and_then(|found| found.disk);
    api::Node {
        id: node.0,
        live: view.leaders.is_live(node),
        maintenance: view.image.is_in_maintenance(node),
        copies: view.image.copy_count(node),
        leaders: 0,
        rack: view.image.members().get(&node).and_then(|member| member.registration.rack.clone()),
        kafka: view.address(node, ListenerProtocol::Kafka),
        native: view.address(node, ListenerProtocol::Native),
        admin: view.address(node, ListenerProtocol::Admin),
        peer: view.address(node, ListenerProtocol::Peer),
        state: found.map(|found| found.state.as_str().into()),
        disk_free_bytes: disk.map(|disk| disk.free_bytes),
        disk_total_bytes: disk.map(|disk| disk.total_bytes),
        status: None,
    }
}

/// Adds the details of this node that no other node knows.
fn own(admin: &Admin, mut node: api::Node, responses: &[SnapshotResult]) -> api::Node {
    let bound = admin.broker.addresses();
    let addresses = api::Addresses {
        kafka: bound.kafka.map(|address| address.to_string()),
        native: bound.native.to_string(),
        admin: bound.admin.map(|address| address.to_string()),
        http: bound.http.map(|address| address.to_string()),
        shards: bound.shards.iter().map(ToString::to_string).collect(),
    };

    // A single node has registered no addresses, so it shows the bound ones.
    node.kafka = node.kafka.or_else(|| addresses.kafka.clone());
    node.native = node.native.or_else(|| Some(addresses.native.clone()));
    node.admin = node.admin.or_else(|| addresses.admin.clone());

    node.status = Some(api::NodeStatus {
        node: admin.node.0,
        version: env!("CARGO_PKG_VERSION").to_owned(),
        phase: node_phase(admin.broker.phase()),
        uptime_ms: responses.iter().flatten().map(|shard| shard.uptime_ms).max().unwrap_or(0),
        addresses,
        listeners: bound.listeners.iter().map(listener_of).collect(),
        counters: process::counters().into_iter().map(|(name, value)| (name.to_owned(), value)).collect(),
        shards: (0..).zip(responses).map(|(shard, response)| shard_status(shard, response)).collect(),
    });
    node
}

fn listener_of(listener: &BoundListener) -> api::Listener {
    let endpoint = &listener.endpoint;
    api::Listener {
        listener: endpoint.listener.clone(),
        protocol: endpoint.protocol.name().into(),
        bound: listener.bound.to_string(),
        host: endpoint.host.clone(),
        port: endpoint.port,
    }
}

pub(super) async fn shards(State(admin): State<Arc<Admin>>) -> Json<api::Shards> {
    let responses = admin.calls().all(ShardHandle::snapshot).await;
    let addresses = admin.broker.shards();
    let rows = (0u16..)
        .zip(responses.iter().zip(addresses))
        .map(|(shard, (response, address))| api::ShardDetails {
            status: shard_status(shard, response),
            queues: address.queue_lengths().map(|(queue, queued)| (queue.to_owned(), queued as u64)).into(),
            load: response.as_deref().ok().map(shard_load),
        })
        .collect();
    Json(api::Shards { shards: rows })
}

fn shard_status(shard: u16, response: &SnapshotResult) -> api::ShardStatus {
    let (state, reason, counters) = match response.as_deref() {
        Ok(ShardSnapshot { described, .. }) => {
            (described.state.into(), described.reason.clone(), described.counters.clone())
        }
        Err(why) => (api::ShardState::Silent, why.to_string(), BTreeMap::new()),
    };
    api::ShardStatus { shard, state, reason, counters }
}

fn shard_load(snapshot: &ShardSnapshot) -> api::ShardLoad {
    let ShardSnapshot { stats, store, .. } = snapshot;
    api::ShardLoad {
        uptime_ms: snapshot.uptime_ms,
        partitions: stats.partitions,
        requests_in_flight: snapshot.requests_in_flight,
        journal: api::Journal {
            occupancy: stats.journal_occupancy,
            used_bytes: stats.journal_used_bytes,
            bytes_max: stats.journal_bytes_max,
            files: stats.journal_files,
        },
        memory: api::Memory {
            dirty_bytes: stats.dirty_bytes,
            cache_bytes: stats.cache_bytes,
            connection_bytes: snapshot.connection_bytes,
        },
        cache: api::Cache { hits: store.reads_memory, misses: store.reads_disk },
    }
}
