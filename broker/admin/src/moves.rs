//! Moves of partitions over HTTP, and the changes that cause them: decommissions of nodes, balancing, unclean elections
//! and upgrades. No request waits for a move.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use axum::extract::State;
use ouzel_admin_api as api;
use ouzel_broker::admin::{ShardHandle, View};
use ouzel_broker_core::driver::DriverInput;
use ouzel_broker_core::planner::{self, ExplainedMove, Usage, traffic};
use ouzel_broker_core::unclean_election::ElectedPartition;
use ouzel_broker_core::{Cause, Command, Decommission, ListenerProtocol, MetadataImage, Phase};
use ouzel_protocol::{ErrorCode, FeatureLevel, NodeId, PartitionId, ShardIndex};

use super::Admin;
use super::changes::propose_about;
use super::gate::HttpClient;
use super::responses::{HandlerResult, HttpError, Json, JsonBody, PathParams};
use crate::limits::ADMIN_ROW_COUNT_MAX;

/// Lists the moves with their progress, and the shares of the nodes.
pub(super) async fn list(State(admin): State<Arc<Admin>>) -> HandlerResult<api::Moves> {
    let (progress, estimate) = admin.calls().one_slow(ShardIndex(0), ShardHandle::move_progress).await?;
    let view = admin.calls().view().await?;
    let image = &view.image;
    let down = nodes_down(&view);
    // Only the leader of the metadata knows the versions of the nodes. Its estimate names those blockers.
    let situation = DriverInput {
        image,
        down: &down,
        published: &BTreeMap::new(),
        lifted: image.version(),
        statuses: &view.leaders.statuses,
    };
    let rows = image.moves().take(ADMIN_ROW_COUNT_MAX).map(|(id, moving)| {
        let copies = || moving.nodes.iter().filter_map(|node| progress.get(&(id, *node)));
        api::Move {
            planned: row(image, id, &moving.nodes, moving.cause),
            phase: move_phase(moving.phase),
            copied_bytes: copies().map(|copy| copy.copied_bytes.min(copy.total_bytes)).sum(),
            total_bytes: copies().map(|copy| copy.total_bytes).sum(),
            blocker: situation.blocker(id, moving, &progress),
        }
    });
    Ok(Json(api::Moves {
        level: image.level().0,
        count: image.move_count(),
        seconds_left: estimate.as_ref().and_then(|estimate| estimate.seconds_left),
        blocker: estimate.filter(|estimate| estimate.blocked_count > 0).map(|estimate| estimate.blocker),
        moves: rows.collect(),
        nodes: nodes(&view),
    }))
}

pub(super) async fn depart(
    State(admin): State<Arc<Admin>>,
    client: HttpClient,
    PathParams(node): PathParams<u32>,
    body: JsonBody<api::NewDecommission>,
) -> HandlerResult<api::NodeDecommission> {
    let api::NewDecommission { departure } = body.parse("drain or remove a node")?;
    let (departure, done) = match departure {
        Some(api::Decommission::Drain) => (Some(Decommission::Drain), "drained"),
        Some(api::Decommission::Removal) => (Some(Decommission::Removal), "removed"),
        Some(api::Decommission::Unrecognized(_)) => {
            let why = "`departure` must be `drain`, `removal` or null";
            return Err(HttpError::of_code(ErrorCode::InvalidRequest, "cannot drain or remove the node", why));
        }
        None => (None, "kept"),
    };
    let command = Command::SetDecommission { node: NodeId(node), departure };
    propose_about(&admin, &client, command, &format!("node {node}"), done).await?;
    Ok(Json(api::NodeDecommission { node, departure: departure.map(shown) }))
}

/// Plans the moves that even the nodes out, and queues them unless the request is a dry run.
pub(super) async fn balance(
    State(admin): State<Arc<Admin>>,
    client: HttpClient,
    body: JsonBody<api::Balance>,
) -> HandlerResult<api::BalancePlan> {
    let api::Balance { dry_run } = body.parse("balance the cluster")?;
    let view = admin.calls().view().await?;
    let image = &view.image;
    if let Some(node) = image.staying().find(|node| !view.leaders.is_live(*node)) {
        return Err(HttpError::unavailable(
            format!("node {node} is down, so its share of the partitions is unknown"),
            "start it, or remove it",
        ));
    }

    let usage = admin.calls().one_slow(ShardIndex(0), ShardHandle::usage_of_nodes).await?;
    let planning = tokio::task::spawn_blocking(move || plan_balance(&view, &usage, dry_run));
    let (response, commands) =
        planning.await.map_err(|_| HttpError::unavailable("the node is shutting down", "try another node"))?;
    for command in commands.into_iter().filter(|_| !dry_run) {
        propose_about(&admin, &client, command, "the cluster", "balanced").await?;
    }
    Ok(Json(response))
}

/// Lists the partitions of lost nodes and their longest replicas. Makes these their assignments if that plan is
/// accepted.
pub(super) async fn unclean_election(
    State(admin): State<Arc<Admin>>,
    client: HttpClient,
    body: JsonBody<api::NewUncleanElection>,
) -> HandlerResult<api::UncleanElection> {
    let api::NewUncleanElection { lost_nodes, accept_loss, plan } = body.parse("rescue partitions")?;
    if accept_loss && plan.is_none() {
        let why =
            "accept_loss requires the `plan` field; to get it, send the same request with accept_loss set to false";
        return Err(HttpError::of_code(ErrorCode::InvalidRequest, "nothing was rescued", why));
    }

    let accepted = plan.filter(|_| accept_loss).map(|id| (client.requester(), id));
    let lost = lost_nodes.iter().copied().map(NodeId).collect();
    let image = admin.calls().view().await?.image;
    let planned = admin.calls().one_slow(ShardIndex(0), |shard| shard.unclean_election(lost, accepted)).await?;
    let failure = if accept_loss { "the unclean election is not complete" } else { "no unclean election was planned" };
    let (unclean_election, scope) = planned.map_err(|(code, why)| HttpError::of_code(code, failure.to_owned(), why))?;
    // A log skips to the end of its tier (rule B7).
    let kept_end = |one: &ElectedPartition| {
        one.end.max(image.tier(one.partition).filter(|tier| !tier.is_empty()).map(|tier| tier.end))
    };
    let row = |one: &ElectedPartition| {
        let (topic, index, partition) = image.locate(one.partition)?;
        let (from, end) = (ids(image.replicas(partition)), kept_end(one).map(|end| end.0));
        Some(api::ElectedPartition {
            topic: topic.name.to_string(),
            partition: index.0,
            from,
            node: one.node.0,
            end_offset: end,
        })
    };
    Ok(Json(api::UncleanElection {
        rescued: accept_loss && !scope.assignments.is_empty(),
        plan: (!scope.assignments.is_empty()).then(|| unclean_election.id.clone()),
        lost_nodes,
        skipped: scope.left_count,
        awaited_nodes: Vec::from_iter(scope.awaited.iter().map(|node| node.0)),
        count: unclean_election.partitions.len(),
        without_copy: unclean_election.partitions.iter().filter(|one| kept_end(one).is_none()).count(),
        replica_sets: Vec::from_iter(unclean_election.sets.iter().map(|set| set.0)),
        partitions: Vec::from_iter(unclean_election.partitions.iter().take(ADMIN_ROW_COUNT_MAX).filter_map(row)),
    }))
}

/// Raises the feature level to that of this binary.
pub(super) async fn upgrade(State(admin): State<Arc<Admin>>, client: HttpClient) -> HandlerResult<api::Upgrade> {
    let before = admin.calls().view().await?.image.level();
    let level = FeatureLevel::newest();
    propose_about(&admin, &client, Command::RaiseLevel { level }, "the cluster", "upgraded").await?;
    Ok(Json(api::Upgrade { level_before: before.0, level: level.0 }))
}

/// Returns a plan, and the commands that queue it.
fn plan_balance(view: &View, usage: &Usage, dry_run: bool) -> (api::BalancePlan, Vec<Command>) {
    let image = &view.image;
    let plan =
        if image.members().is_empty() { Vec::new() } else { planner::plan_on_request(image, &nodes_down(view), usage) };
    let explained = |ExplainedMove { planned, reason, copy_bytes }: &ExplainedMove| api::ExplainedMove {
        planned: row(image, planned.partition, &planned.nodes, planned.cause),
        reason: reason.clone(),
        copy_bytes: *copy_bytes,
    };

    let before = traffic::of_nodes(image, usage, &[]);
    let after = traffic::of_nodes(image, usage, &plan).unwrap_or_default();
    let of_node = |(node, rate): (&NodeId, &u64)| api::PlannedTraffic {
        node: node.0,
        bytes_per_second: *rate,
        planned_bytes_per_second: after[node],
    };

    let response = api::BalancePlan {
        dry_run,
        count: plan.len(),
        moves: plan.iter().take(ADMIN_ROW_COUNT_MAX).map(explained).collect(),
        in_progress: image.move_count(),
        pinned: image.partitions().filter(|(.., partition)| partition.is_pinned()).count(),
        traffic: before.iter().flatten().map(of_node).collect(),
        traffic_blocker: before.err().map(|blocker| blocker.to_string()),
    };
    (response, planner::commands(plan.into_iter().map(|one| one.planned).collect()))
}

fn row(image: &MetadataImage, id: PartitionId, to: &[NodeId], cause: Cause) -> api::PlannedMove {
    let (topic, index, partition) = image.locate(id).expect("a move has a partition");
    api::PlannedMove {
        topic: topic.name.to_string(),
        partition: index.0,
        from: ids(image.replicas(partition)),
        to: ids(to),
        cause: move_cause(cause),
    }
}

fn move_phase(phase: Phase) -> api::MovePhase {
    match phase {
        Phase::Queued => api::MovePhase::Queued,
        Phase::Copying => api::MovePhase::Copying,
        Phase::Frozen => api::MovePhase::Frozen,
    }
}

fn move_cause(cause: Cause) -> api::MoveCause {
    match cause {
        Cause::Reassignment | Cause::RoundedReassignment => api::MoveCause::Reassignment,
        Cause::Factor => api::MoveCause::Factor,
        Cause::Drain => api::MoveCause::Drain,
        Cause::Racks => api::MoveCause::Racks,
        Cause::Balance => api::MoveCause::Balance,
        Cause::Disks => api::MoveCause::Disks,
        Cause::Cores { .. } => api::MoveCause::Cores,
    }
}

fn ids(nodes: &[NodeId]) -> Vec<u32> {
    nodes.iter().map(|node| node.0).collect()
}

fn nodes_down(view: &View) -> BTreeSet<NodeId> {
    view.image.members().keys().copied().filter(|node| !view.leaders.is_live(*node)).collect()
}

fn nodes(view: &View) -> Vec<api::NodeShare> {
    let image = &view.image;
    let mut led = BTreeMap::<NodeId, usize>::new();
    image
        .partitions()
        .filter_map(|(.., partition)| image.replicas(partition).first())
        .for_each(|node| *led.entry(*node).or_default() += 1);
    let of_node = |(node, weight): (NodeId, u64)| api::NodeShare {
        id: node.0,
        live: view.leaders.is_live(node),
        admin: view.address(node, ListenerProtocol::Admin),
        departure: image.traits(node).departure.map(shown),
        weight,
        copies: image.copy_count(node),
        preferred_leaders: led.get(&node).copied().unwrap_or(0),
    };
    image.weights().into_iter().map(of_node).collect()
}

fn shown(departure: Decommission) -> api::Decommission {
    if departure == Decommission::Drain { api::Decommission::Drain } else { api::Decommission::Removal }
}
