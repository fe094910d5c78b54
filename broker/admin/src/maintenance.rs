//! The maintenance of a node over HTTP. The replica sets move their leaders by themselves.

use std::collections::BTreeSet;
use std::sync::Arc;

use axum::extract::State;
use ouzel_admin_api as api;
use ouzel_broker::admin::View;
use ouzel_broker_core::Command;
use ouzel_protocol::{NodeId, SetId};

use super::changes::propose_about;
use super::gate::HttpClient;
use super::responses::{HandlerResult, HttpError, Json, JsonBody, PathParams};
use super::{Admin, replica_sets};

/// Most topics that a response names.
const TOPIC_COUNT_MAX: usize = 10;

pub(super) async fn describe(
    State(admin): State<Arc<Admin>>,
    client: HttpClient,
    PathParams(node): PathParams<u32>,
) -> HandlerResult<api::Maintenance> {
    let view = admin.calls().view().await?;
    check_member(&view, NodeId(node))?;
    Ok(Json(progress(&view, NodeId(node), &client)))
}

pub(super) async fn change(
    State(admin): State<Arc<Admin>>,
    client: HttpClient,
    PathParams(node): PathParams<u32>,
    body: JsonBody<api::MaintenanceChange>,
) -> HandlerResult<api::Maintenance> {
    let api::MaintenanceChange { maintenance } = body.parse("start or end maintenance on a node")?;
    let node = NodeId(node);
    let view = admin.calls().view().await?;
    check_member(&view, node)?;

    let command = Command::SetMaintenance { node, is_on: maintenance };
    let done = if maintenance { "put into maintenance" } else { "taken out of maintenance" };
    propose_about(&admin, &client, command, &format!("node {node}"), done).await?;
    Ok(Json(progress(&admin.calls().view().await?, node, &client)))
}

fn check_member(view: &View, node: NodeId) -> Result<(), HttpError> {
    match view.image.members() {
        members if members.contains_key(&node) => Ok(()),
        members if members.is_empty() => Err(HttpError::not_found(
            "this node is not part of a cluster",
            "maintenance needs other nodes to take over leadership",
        )),
        _ => Err(HttpError::not_found(format!("the cluster has no node {node}"), "see `ouzel cluster status`")),
    }
}

fn progress(view: &View, node: NodeId, client: &HttpClient) -> api::Maintenance {
    let image = &view.image;
    let is_led = |set: &api::ReplicaSet| set.leader == Some(node.0);
    let in_use = replica_sets::all(view).filter(|set| set.partitions > 0 || set.id == SetId::METADATA.0);
    let of_node = in_use.filter(|set| set.replicas.contains(&node.0) || is_led(set));
    let (alone, shared): (Vec<_>, Vec<_>) = of_node.partition(|set| set.replicas == [node.0]);
    let blocker = shared.iter().find_map(|set| blocker(view, set, node));

    let unreplicated = || image.partitions().filter(|(.., partition)| image.replicas(partition) == [node]);
    let topics: BTreeSet<&String> = unreplicated().map(|(topic, ..)| &topic.name).collect();
    let visible = topics.into_iter().filter(|name| client.authorizer.sees_topic(name));

    api::Maintenance {
        node: node.0,
        maintenance: image.is_in_maintenance(node),
        live: view.leaders.is_live(node),
        done: image.is_in_maintenance(node) && blocker.is_none() && !shared.iter().any(is_led),
        leaders: shared.iter().filter(|set| is_led(set)).map(|set| set.partitions).sum(),
        leads_metadata: view.leaders.leader(SetId::METADATA) == Some(node),
        only_metadata_voter: !alone.is_empty(),
        blocker,
        one_replica_partitions: unreplicated().count(),
        one_replica_topics: visible.take(TOPIC_COUNT_MAX).cloned().collect(),
    }
}

/// Returns the reason why a set could not go on without a node. Other nodes in maintenance may stop at any time.
fn blocker(view: &View, set: &api::ReplicaSet, node: NodeId) -> Option<String> {
    let name = if set.id == SetId::METADATA.0 { "the metadata".to_owned() } else { format!("replica set {}", set.id) };
    let lack = |other: NodeId| match other {
        _ if !view.leaders.is_live(other) => Some(format!("node {other} is down")),
        _ if view.image.is_in_maintenance(other) => Some(format!("node {other} is in maintenance")),
        _ if set.leader.is_some() && !set.in_sync.contains(&other.0) => Some(format!("node {other} is not in sync")),
        _ => None,
    };
    let others = set.replicas.iter().copied().map(NodeId).filter(|other| *other != node);
    let lacks: Vec<_> = others.clone().filter_map(lack).collect();

    if others.count() - lacks.len() <= set.replicas.len() / 2 {
        return Some(format!("{name} needs node {node} to keep a majority, because {}", lacks.join(" and ")));
    }
    set.leader.is_none().then(|| format!("{name} has no leader"))
}
