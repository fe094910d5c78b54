//! Moves of partitions over HTTP, and the changes that cause them: departures of nodes, balancing, rescues and
//! upgrades. Owns their JSON. No request waits for a move.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use axum::body::Bytes;
use axum::extract::State;
use ouzel_broker::handle::{ShardHandle, View};
use ouzel_broker_core::driver::Situation;
use ouzel_broker_core::planner::{self, DRIFT, EVEN};
use ouzel_broker_core::rescue::RescuedPartition;
use ouzel_broker_core::{Cause, Command, Departure, ListenerProtocol, MetadataImage};
use ouzel_protocol::{ErrorCode, FeatureLevel, NodeId, PartitionId, ShardIndex};
use serde::Deserialize;
use serde_json::{Value, json};

use super::Admin;
use super::changes::{parse, propose_about};
use super::gate::HttpClient;
use super::responses::{HandlerResult, PathParams, Refusal, json_of};
use crate::limits::ADMIN_ROW_COUNT_MAX;

/// The way in which a node leaves. The field is required, so that only an explicit null lets the node stay.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct NewDeparture {
    #[serde(deserialize_with = "Option::deserialize")]
    departure: Option<Way>,
}

#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Way {
    Drain,
    Removal,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Balance {
    dry_run: bool,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct NewRescue {
    #[serde(default)]
    lost_nodes: BTreeSet<u32>,
    accept_loss: bool,
    /// The id of the plan that an earlier response has shown.
    plan: Option<String>,
}

/// Lists the moves with their progress, and the shares of the nodes.
pub(super) async fn list(State(admin): State<Arc<Admin>>) -> HandlerResult {
    let (progress, outlook) = admin.calls().one_slow(ShardIndex(0), ShardHandle::move_progress).await?;
    let view = admin.calls().view().await?;
    let image = &view.image;
    let down = nodes_down(&view);
    // Only the leader of the metadata knows the versions of the nodes. Its outlook names those obstacles.
    let situation = Situation {
        image,
        down: &down,
        published: &BTreeMap::new(),
        lifted: image.version(),
        statuses: &view.leaders.statuses,
    };
    let rows = image.moves().take(ADMIN_ROW_COUNT_MAX).map(|(id, moving)| {
        let copies = || moving.nodes.iter().filter_map(|node| progress.get(&(id, *node)));
        let mut row = row(image, id, &moving.nodes, moving.cause);
        row["phase"] = json!(moving.phase.to_string());
        row["copied_bytes"] = json!(copies().map(|copy| copy.copied_bytes.min(copy.total_bytes)).sum::<u64>());
        row["total_bytes"] = json!(copies().map(|copy| copy.total_bytes).sum::<u64>());
        row["obstacle"] = json!(situation.obstacle(id, moving, &progress));
        row
    });
    Ok(json_of(&json!({
        "level": image.level().0,
        "count": image.move_count(),
        "seconds_left": outlook.as_ref().and_then(|outlook| outlook.seconds_left),
        "obstacle": outlook.filter(|outlook| outlook.blocked_count > 0).map(|outlook| outlook.obstacle),
        "moves": rows.collect::<Vec<_>>(),
        "nodes": nodes(&view),
    })))
}

pub(super) async fn depart(
    State(admin): State<Arc<Admin>>,
    client: HttpClient,
    PathParams(node): PathParams<u32>,
    body: Bytes,
) -> HandlerResult {
    let NewDeparture { departure } = parse(&body, "drain or remove a node")?;
    let (departure, done) = match departure {
        Some(Way::Drain) => (Some(Departure::Drain), "drained"),
        Some(Way::Removal) => (Some(Departure::Removal), "removed"),
        None => (None, "kept"),
    };
    let command = Command::SetDeparture { node: NodeId(node), departure };
    propose_about(&admin, &client, command, &format!("node {node}"), done).await?;
    Ok(json_of(&json!({ "node": node, "departure": departure.map(name) })))
}

/// Plans the moves that even the nodes out, and queues them unless the request is a dry run.
pub(super) async fn balance(State(admin): State<Arc<Admin>>, client: HttpClient, body: Bytes) -> HandlerResult {
    let Balance { dry_run } = parse(&body, "balance the cluster")?;
    let view = admin.calls().view().await?;
    let image = &view.image;
    if let Some(node) = image.staying().find(|node| !view.leaders.is_live(*node)) {
        return Err(Refusal::unavailable(
            format!("node {node} is down, so its share is open"),
            "start it, or remove it",
        ));
    }
    let mut plan =
        if image.members().is_empty() { Vec::new() } else { planner::plan(image, &nodes_down(&view), Some(EVEN)) };
    if plan.is_empty() && image.members().len() > 1 {
        let uses = admin.calls().one_slow(ShardIndex(0), ShardHandle::disk_uses).await?;
        plan = planner::disks::plan(image, &uses, DRIFT);
    }
    let rows: Vec<_> =
        plan.iter().take(ADMIN_ROW_COUNT_MAX).map(|one| row(image, one.partition, &one.nodes, one.cause)).collect();
    let response = json!({
        "dry_run": dry_run,
        "count": plan.len(),
        "moves": rows,
        "under_way": image.move_count(),
        "pinned": image.partitions().filter(|(.., partition)| partition.is_pinned).count(),
    });
    for command in planner::commands(plan).into_iter().filter(|_| !dry_run) {
        propose_about(&admin, &client, command, "the cluster", "balanced").await?;
    }
    Ok(json_of(&response))
}

/// Lists the partitions of lost nodes and their longest copies. Makes these their homes if that plan is accepted.
pub(super) async fn rescue(State(admin): State<Arc<Admin>>, client: HttpClient, body: Bytes) -> HandlerResult {
    let NewRescue { lost_nodes, accept_loss, plan } = parse(&body, "rescue partitions")?;
    if accept_loss && plan.is_none() {
        let why = "accept_loss needs the field plan, from the response to the same request with accept_loss false";
        return Err(Refusal::of_code(ErrorCode::InvalidRequest, "nothing was rescued", why));
    }

    let accepted = plan.filter(|_| accept_loss).map(|id| (client.requester(), id));
    let lost = lost_nodes.iter().copied().map(NodeId).collect();
    let image = admin.calls().view().await?.image;
    let planned = admin.calls().one_slow(ShardIndex(0), |shard| shard.rescue(lost, accepted)).await?;
    let failure = if accept_loss { "the rescue is not complete" } else { "no rescue was planned" };
    let (rescue, scope) = planned.map_err(|(code, why)| Refusal::of_code(code, failure.to_owned(), why))?;
    let row = |one: &RescuedPartition| {
        let (topic, index, partition) = image.locate(one.partition)?;
        let (from, end) = (ids(image.replicas(partition)), one.end.map(|end| end.0));
        Some(json!({ "topic": topic.name, "partition": index.0, "from": from, "node": one.node.0, "end_offset": end }))
    };
    Ok(json_of(&json!({
        "rescued": accept_loss && !scope.homes.is_empty(),
        "plan": (!scope.homes.is_empty()).then_some(&rescue.id),
        "lost_nodes": lost_nodes,
        "left_alone": scope.left_count,
        "awaited_nodes": Vec::from_iter(scope.awaited.iter().map(|node| node.0)),
        "count": rescue.partitions.len(),
        "without_copy": rescue.partitions.iter().filter(|one| one.end.is_none()).count(),
        "replica_sets": Vec::from_iter(rescue.sets.iter().map(|set| set.0)),
        "partitions": Vec::from_iter(rescue.partitions.iter().take(ADMIN_ROW_COUNT_MAX).filter_map(row)),
    })))
}

/// Raises the feature level to that of this binary.
pub(super) async fn upgrade(State(admin): State<Arc<Admin>>, client: HttpClient) -> HandlerResult {
    let before = admin.calls().view().await?.image.level();
    let level = FeatureLevel::NEWEST;
    propose_about(&admin, &client, Command::RaiseLevel { level }, "the cluster", "upgraded").await?;
    Ok(json_of(&json!({ "level_before": before.0, "level": level.0 })))
}

fn row(image: &MetadataImage, id: PartitionId, to: &[NodeId], cause: Cause) -> Value {
    let (topic, index, partition) = image.locate(id).expect("a move has a partition");
    json!({
        "topic": topic.name,
        "partition": index.0,
        "from": ids(image.replicas(partition)),
        "to": ids(to),
        "cause": cause.to_string(),
    })
}

fn ids(nodes: &[NodeId]) -> Vec<u32> {
    nodes.iter().map(|node| node.0).collect()
}

fn nodes_down(view: &View) -> BTreeSet<NodeId> {
    view.image.members().keys().copied().filter(|node| !view.leaders.is_live(*node)).collect()
}

fn nodes(view: &View) -> Vec<Value> {
    let image = &view.image;
    let mut led = BTreeMap::<NodeId, usize>::new();
    image
        .partitions()
        .filter_map(|(.., partition)| image.replicas(partition).first())
        .for_each(|node| *led.entry(*node).or_default() += 1);
    let of_node = |(node, weight): (NodeId, u64)| {
        json!({
            "id": node.0,
            "live": view.leaders.is_live(node),
            "admin": view.address(node, ListenerProtocol::Admin),
            "departure": image.traits(node).departure.map(name),
            "weight": weight,
            "copies": image.copy_count(node),
            "preferred_leaders": led.get(&node).unwrap_or(&0),
        })
    };
    image.weights().into_iter().map(of_node).collect()
}

fn name(departure: Departure) -> &'static str {
    if departure == Departure::Drain { "drain" } else { "removal" }
}
