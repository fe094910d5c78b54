//! Runs `ouzel cluster rescue`. It finds the partitions that have no leader because their nodes are lost, and reassigns
//! each of them to its longest surviving replica. `ouzel_broker_core` makes the plan. The command can run on shard 0 of
//! any node.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use ouzel_broker_core::unclean_election::{ElectionScope, SurvivingReplica, UncleanElection};
use ouzel_broker_core::{MetadataImage, ReplicaAssignment};
use ouzel_protocol::peer::{Caller, MoveRequest};
use ouzel_protocol::{ErrorCode, NodeId, PartitionId, SetId};

use super::service::Moves;
use crate::cluster::copy::source::await_metadata;
use crate::peers::call::{CallResult, Queue, ShardCall};
use crate::peers::calls::GetSurvivingOffsets;
use crate::requests::change_log::Requester;
use crate::shard::metadata_changes::change_all;
use crate::shard::remains;
use crate::shard::rpc::Target;
use crate::shard::state::ShardState;

/// How long an assignment must be without a leader. This is longer than a normal election takes.
const LEADERLESS_TIME: Duration = Duration::from_secs(3);

/// Where each replica of a node or shard ends.
type Survivors = Vec<(PartitionId, SurvivingReplica)>;

/// Asks a shard where its replicas of these partitions end, including entries that are stored but not yet applied.
#[derive(Clone)]
pub(super) struct GetShardSurvivors(Arc<[PartitionId]>);

impl ShardCall for GetShardSurvivors {
    type Output = Survivors;
    const QUEUE: Queue = Queue::Requests;
}

/// Plans an unclean election for the partitions of the `lost` nodes, and carries it out if a requester has `accepted`
/// the id of that plan.
pub(crate) async fn run(
    state: &ShardState,
    lost: &BTreeSet<NodeId>,
    accepted: Option<(Requester, String)>,
) -> Result<(UncleanElection, ElectionScope), (ErrorCode, String)> {
    let earlier = leaderless(state)?;
    if !earlier.is_empty() {
        state.shard.sleep(LEADERLESS_TIME).await;
    }

    check_lost(state, lost)?;
    let image = state.topics.image();
    let still_leaderless = &earlier & &leaderless(state)?;
    let scope = ElectionScope::of(&image, &still_leaderless, &state.topics.nodes_down(), lost);
    if scope.assignments.is_empty() {
        return Ok((UncleanElection::default(), scope));
    }

    let unclean_election = plan(state, &image, &scope.assignments).await?;
    let Some((requester, id)) = accepted else { return Ok((unclean_election, scope)) };
    check_lost(state, lost)?;
    if id != unclean_election.id {
        let why = "the plan has changed since it was shown, so nothing was done: review the new plan first";
        return Err((ErrorCode::PolicyViolation, why.to_owned()));
    }

    let commands = unclean_election.commands(&image, state.topics.leaders().term_max());
    change_all(state, &requester, commands).await.into_iter().try_for_each(|outcome| outcome.map(drop))?;
    Ok((unclean_election, scope))
}

/// Checks that the lost nodes are members that are down.
fn check_lost(state: &ShardState, lost: &BTreeSet<NodeId>) -> Result<(), (ErrorCode, String)> {
    let Some(node) = lost.difference(&state.topics.nodes_down()).next().copied() else { return Ok(()) };
    if state.topics.leaders().is_live(node) {
        let message = format!("node {node} is still running: specify only nodes that are permanently lost");
        return Err((ErrorCode::PolicyViolation, message));
    }
    Err((ErrorCode::UnknownNode, format!("node {node} is not a member: `ouzel cluster status` lists the nodes")))
}

/// Returns the assignments that have no leader, including replica sets without partitions.
fn leaderless(state: &ShardState) -> Result<BTreeSet<ReplicaAssignment>, (ErrorCode, String)> {
    let image = state.topics.image();
    let leaders = state.topics.leaders();
    if image.members().is_empty() {
        return Ok(BTreeSet::new());
    }
    if !leaders.is_started || !leaders.is_informed || leaders.leader(SetId::METADATA).is_none() {
        let remedy = "start a majority of the nodes; if the majority is permanently lost or all journals are damaged, \
            run `ouzel cluster recover` on the survivors";
        return Err((ErrorCode::NotController, format!("there is no metadata leader: {remedy}")));
    }

    let assigned = image.partitions().filter_map(|(.., partition)| image.assignment(partition));
    let assignments = image.sets().skip(1).map(|(set, _)| ReplicaAssignment::Set(set)).chain(assigned);
    Ok(assignments.filter(|assignment| !leaders.has_leader(*assignment)).collect())
}

/// Asks all running nodes where their replicas end, and picks the longest replica of each partition.
async fn plan(
    state: &ShardState,
    image: &MetadataImage,
    assignments: &BTreeSet<ReplicaAssignment>,
) -> Result<UncleanElection, (ErrorCode, String)> {
    let stranded = image.partitions().filter(|(.., partition)| {
        image.assignment(partition).is_some_and(|assignment| assignments.contains(&assignment))
    });
    let partitions = stranded.map(|(.., partition)| partition.partition_id).collect();
    let request = GetSurvivingOffsets { request: MoveRequest { version: image.version(), partitions } };

    let live: Vec<NodeId> = image.members().keys().copied().filter(|node| is_running(state, image, *node)).collect();
    let responses = join_all(live.iter().map(|node| state.rpc().call(Target::Node(*node), request.clone())));

    let mut surviving = BTreeMap::new();
    for (node, response) in live.iter().zip(responses.await) {
        // Do not go ahead without this node, because it may have the longest replica.
        let replicas = response.map_err(|error| {
            (error.code(), format!("node {node} is running but did not report its replicas: {error}; try again"))
        })?;
        surviving.extend(replicas.into_iter().map(|(partition, replica)| ((partition, *node), replica)));
    }

    let staying: Vec<_> = image.staying().filter(|node| is_running(state, image, *node)).collect();
    Ok(UncleanElection::plan(image, assignments, &surviving, if staying.is_empty() { &live } else { &staying }))
}

fn is_running(state: &ShardState, image: &MetadataImage, node: NodeId) -> bool {
    state.topics.leaders().is_live(node) && image.node(node).is_some()
}

impl Moves {
    pub(super) async fn get_surviving_offsets(
        self: Rc<Self>,
        call: GetSurvivingOffsets,
        _: Caller,
    ) -> CallResult<Survivors> {
        await_metadata(&self.state, call.request.version).await?;

        let shards = self.state.rpc().call_all_shards(GetShardSurvivors(call.request.partitions.into())).await?;
        Ok(shards.into_iter().flatten().collect())
    }

    pub(super) async fn get_shard_survivors(self: Rc<Self>, call: GetShardSurvivors, _: Caller) -> Survivors {
        let store = &self.state.store;
        let damaged = store.damaged_ranges();
        let survivors = call.0.iter().filter_map(|&id| {
            let replica = SurvivingReplica {
                epoch: store.last_epoch(id).ok()?,
                end: store.end_offset(id).ok()?,
                is_intact: !damaged.iter().any(|damage| damage.partition == id),
                log_start: store.log_start(id).ok()?,
            };
            Some((id, replica))
        });

        let mut survivors = survivors.collect();
        remains::add_stored(&mut survivors, &store.stored_sets(), &self.state.topics.image());
        survivors.into_iter().collect()
    }
}
