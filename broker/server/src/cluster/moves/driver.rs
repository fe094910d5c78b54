//! The driver: plans moves and takes their steps while this node leads the metadata. `ouzel_broker_core` decides each
//! step. The driver keeps only timers, so its successor continues where it has stopped. Lives on shard 0.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join_all, try_join_all};
use ouzel_broker_core::driver::Situation;
use ouzel_broker_core::planner::{self, DRIFT};
use ouzel_broker_core::{ClusterKey, Command, MetadataImage};
use ouzel_protocol::peer::{ArriveRequest, Call, MoveRequest, SealedEnd};
use ouzel_protocol::{FeatureLevel, LeaderEpoch, MetadataVersion, NodeId, PartitionId, ReplicaId, SetId};
use ouzel_runtime::{Instant, timeout_at};

use super::calls::{self, SEAL_TIME_MAX, decoded, encoded};
use crate::cluster::member::Member;
use crate::shard::leaders::Leaders;
use crate::shard::metadata_changes::propose;
use crate::shard::state::ShardState;

/// Pause between two looks at moves that run.
const LOOK_PAUSE: Duration = Duration::from_millis(20);
/// Shortest pause between two plans, and its part for each partition of the cluster.
const PLAN_PAUSE: Duration = Duration::from_millis(500);
const PLAN_PAUSE_EACH: Duration = Duration::from_micros(50);
/// Time without a change of the nodes after which balancing begins. Nodes often join one after the other.
const CALM_TIME: Duration = Duration::from_secs(10);
/// Time after which the planner's moves no longer wait for a node that is down.
const LOST_TIME: Duration = Duration::from_secs(30);
/// Time after a lifted seal in which its partitions are not sealed again.
const REST_TIME: Duration = Duration::from_secs(3);

/// The timers of the driver.
struct Driver {
    /// The members and those of them that are down, and the time of the last change of either.
    nodes: (Vec<NodeId>, BTreeSet<NodeId>),
    nodes_changed_at: Instant,
    /// The next time to plan, and the inputs of the last plan.
    plans_at: Instant,
    planned: Option<(MetadataVersion, Instant, bool, bool)>,
    /// The end of the rest of each partition whose seal was lifted.
    resting: BTreeMap<PartitionId, Instant>,
}

/// The knowledge of this node at one moment.
struct Knowledge {
    image: Arc<MetadataImage>,
    leaders: Arc<Leaders>,
    down: BTreeSet<NodeId>,
    published: BTreeMap<NodeId, MetadataVersion>,
}

/// Runs until the stop.
pub(in crate::cluster) async fn drive(member: Rc<Member>) {
    let state = &member.state;
    let leads = || {
        let leaders = state.topics.leaders();
        leaders.is_started
            && leaders.leader(SetId::METADATA) == Some(state.node)
            && state.topics.image().level() >= FeatureLevel::MOVES
    };
    loop {
        state.topics.until(leads).await;
        let now = state.shard.now();
        let resting = BTreeMap::new();
        let mut driver =
            Driver { nodes: Default::default(), nodes_changed_at: now, plans_at: now, planned: None, resting };
        while leads() {
            let version = state.topics.version();
            driver.tend(&member).await;
            driver.advance(&member).await;
            let pause = if state.topics.image().move_count() > 0 { LOOK_PAUSE } else { PLAN_PAUSE };
            let changed = state.topics.until(|| state.topics.version() > version);
            let _ = timeout_at(&state.shard, state.shard.now() + pause, changed).await;
        }
    }
}

impl Driver {
    /// Cancels and plans moves, retires sets and removes nodes, if the time for that has come.
    async fn tend(&mut self, member: &Member) {
        let state = &member.state;
        let known = Knowledge::of(member);
        let now = state.shard.now();
        let nodes = (known.image.members().keys().copied().collect(), known.down.clone());
        if std::mem::replace(&mut self.nodes, nodes) != self.nodes {
            self.nodes_changed_at = now;
        }
        if now < self.plans_at {
            return;
        }
        self.plans_at = now + PLAN_PAUSE.max(PLAN_PAUSE_EACH * known.image.partition_count() as u32);
        let voters = state.replica(SetId::METADATA).map(|metadata| metadata.state().members().voters.clone());
        let voters: Vec<_> = voters.into_iter().flatten().map(ReplicaId::node).collect();
        let mut commands = Vec::from_iter(known.situation().remove(&voters));
        let may_balance = known.image.setting(ClusterKey::Balance) > 0;
        let (is_calm, are_lost) = (now >= self.nodes_changed_at + CALM_TIME, now >= self.nodes_changed_at + LOST_TIME);
        let inputs = Some((known.image.version(), self.nodes_changed_at, is_calm, are_lost));
        if std::mem::replace(&mut self.planned, inputs) != inputs {
            let lost = if are_lost { known.down.clone() } else { BTreeSet::new() };
            commands.extend(known.situation().cancel(&lost));
            commands.extend(known.situation().retire());
            let drift = (may_balance && is_calm && known.image.move_count() == 0).then_some(DRIFT);
            commands.extend(planner::commands(planner::plan(&known.image, &known.down, drift)));
        }
        for command in commands {
            if !carry_out(state, command).await {
                self.planned = None;
                return;
            }
        }
    }

    /// Takes the next step of each move that can take one.
    async fn advance(&mut self, member: &Member) {
        let state = &member.state;
        if state.topics.image().move_count() == 0 {
            return;
        }
        if let Some(command) = Knowledge::of(member).situation().begin() {
            carry_out(state, command).await;
        }
        if Knowledge::of(member).situation().sealed().is_empty() {
            let progress = calls::progress(state).await;
            self.resting.retain(|_, until| state.shard.now() < *until);
            let is_ready = |id, node| progress.get(&(id, node)).is_some_and(|progress| progress.is_ready);
            let command = Knowledge::of(member).situation().seal(|id| !self.resting.contains_key(&id), is_ready);
            let Some(command) = command else { return };
            carry_out(state, command).await;
        }
        let known = Knowledge::of(member);
        let seals = known.situation().sealed().into_iter();
        let reopened = join_all(seals.map(|((seal, _), ids)| switch(state, &known, seal, ids))).await;
        self.resting.extend(reopened.into_iter().flatten().map(|id| (id, state.shard.now() + REST_TIME)));
    }
}

impl Knowledge {
    fn of(member: &Member) -> Self {
        let state = &member.state;
        let mut published = member.versions.borrow().clone();
        published.insert(state.node, state.published.get());
        Self {
            image: state.topics.image(),
            leaders: state.topics.leaders(),
            down: state.topics.nodes_down(),
            published,
        }
    }

    fn situation(&self) -> Situation<'_> {
        Situation { image: &self.image, down: &self.down, published: &self.published, statuses: &self.leaders.statuses }
    }
}

/// Ends the moves of one seal and one home, or lifts the seal. Returns the partitions that are reopened.
async fn switch(
    state: &ShardState,
    known: &Knowledge,
    seal: MetadataVersion,
    ids: Vec<PartitionId>,
) -> Vec<PartitionId> {
    let arrived = timeout_at(&state.shard, state.shard.now() + SEAL_TIME_MAX, arrive(state, known, seal, &ids)).await;
    match arrived.unwrap_or_else(|_| Err("a node has not responded in time".to_owned())) {
        Ok(epochs) => {
            carry_out(state, Command::EndMoves { seal, epochs }).await;
            Vec::new()
        }
        Err(reason) => {
            tracing::warn!(partitions = ids.len(), reason, "moves cannot end yet: their partitions serve again");
            carry_out(state, Command::ReopenMoves { seal, partitions: ids.clone() }).await;
            ids
        }
    }
}

/// Gets the ends of sealed partitions, and waits until every node of their targets has them. Returns the last epochs.
async fn arrive(
    state: &ShardState,
    known: &Knowledge,
    seal: MetadataVersion,
    ids: &[PartitionId],
) -> Result<Vec<(PartitionId, LeaderEpoch)>, String> {
    let image = &known.image;
    let call = async |node, call, body| {
        calls::call(state, node, call, body).await.map_err(|(_, text)| format!("node {node}: {text}"))
    };
    let leader = image.locate(ids[0]).and_then(|(.., partition)| known.situation().leader(partition));
    let request = encoded(&MoveRequest { version: seal, partitions: ids.to_vec() });
    let response = call(leader.ok_or("their home has no leader")?, Call::End, request).await?;
    let ends: Vec<SealedEnd> = decoded(&response).map_err(|(_, text)| text)?;
    let mut wanted = BTreeMap::<NodeId, Vec<_>>::new();
    for SealedEnd { extent, .. } in &ends {
        let moving = image.begun_move(extent.partition).ok_or("the leader has named another partition")?;
        moving.nodes.iter().for_each(|node| wanted.entry(*node).or_default().push(*extent));
    }
    let ask = |(node, partitions)| call(node, Call::Arrive, encoded(&ArriveRequest { seal, partitions }));
    try_join_all(wanted.into_iter().map(ask)).await?;
    Ok(ends.iter().map(|end| (end.extent.partition, end.epoch)).collect())
}

/// Proposes a command. Returns whether it was committed. Otherwise a later look finds the same work.
async fn carry_out(state: &ShardState, command: Command) -> bool {
    let outcome = propose(state, command).await;
    outcome.inspect_err(|(_, reason)| tracing::debug!(reason, "a step of moves was not committed")).is_ok()
}
