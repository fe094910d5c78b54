//! The driver: plans moves and takes their steps while this node leads the metadata. `ouzel_broker_core` decides each
//! step. The driver keeps no state that its successor needs. Lives on shard 0.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use futures_util::{StreamExt, TryStreamExt};
use ouzel_broker_core::driver::DriverInput;
use ouzel_broker_core::estimate::{CopyProgress, Pace};
use ouzel_broker_core::planner::{self, Balancer, ExplainedMove, space};
use ouzel_broker_core::{ClusterKey, Command, MetadataImage};
use ouzel_protocol::mutation::Mutation;
use ouzel_protocol::peer::{ArriveRequest, FrozenEnd, MoveEstimate, MoveRequest};
use ouzel_protocol::{LeaderEpoch, MetadataVersion, NodeId, PartitionId, ReplicaId, SetId};
use ouzel_runtime::{Instant, timeout_at};

use super::{cutover, measuring};
use crate::cluster::member::ShardPeers;
use crate::peers::call::RpcError;
use crate::peers::calls::{AwaitRecords, FREEZE_TIME_MAX, GetFinalOffsets};
use crate::requests::paced::offload_if;
use crate::shard::leaders::Leaders;
use crate::shard::metadata_changes::propose;
use crate::shard::rpc::Target;
use crate::shard::state::ShardState;

/// Pause between two looks at moves that run.
const LOOK_PAUSE: Duration = Duration::from_millis(20);
/// Shortest pause between two plans, and its part for each partition of the cluster.
const PLAN_PAUSE: Duration = Duration::from_millis(500);
const PLAN_PAUSE_EACH: Duration = Duration::from_micros(50);
/// Number of partitions from which a plan is too long for a turn of the shard (rule T4).
const OFFLOAD_PARTITION_COUNT: usize = 8192;
/// Time without a change of the nodes after which balancing begins. Nodes often join one after the other.
const CALM_TIME: Duration = Duration::from_secs(10);
/// Time after which the planner's moves no longer wait for a node that is down.
const LOST_TIME: Duration = Duration::from_secs(30);
/// Longest time between two comparisons of the disks and of the traffic.
const USAGE_PAUSE: Duration = Duration::from_secs(30);
/// Moves of one such comparison whose reasons are logged.
const LOGGED_COUNT_MAX: usize = 64;
/// Time between two checks whether the new copies fit on their disks.
const SPACE_PAUSE: Duration = Duration::from_secs(3);
/// Time after a lifted freeze in which its partitions are not frozen again. It is longer after this many such freezes.
const REST_TIME: Duration = Duration::from_secs(3);
const LONG_REST_TIME: Duration = Duration::from_secs(15);
const SHORT_REST_COUNT: u32 = 5;

/// The timers of the driver.
struct Driver {
    /// The members and those of them that are down, and the time of the last change of either.
    nodes: (Vec<NodeId>, BTreeSet<NodeId>),
    nodes_changed_at: Instant,
    /// The next time to plan, and the inputs of the last plan.
    plans_at: Instant,
    planned: Option<(MetadataVersion, Instant, bool, bool)>,
    balancer: Balancer,
    measured_at: Instant,
    checks_space_at: Instant,
    /// The moves whose freeze was lifted.
    backoffs: BTreeMap<PartitionId, MoveBackoff>,
    /// The version of the metadata after the last lifted freeze.
    lifted: MetadataVersion,
    pace: Pace,
    /// The next time to renew the estimate.
    observes_at: Instant,
    /// The version of the metadata at the last estimate.
    observed: MetadataVersion,
}

/// The lifted freezes of one move.
struct MoveBackoff {
    count: u32,
    rests_until: Instant,
    /// The reason for the last one.
    reason: Rc<str>,
}

/// The knowledge of this node at one moment.
struct ClusterView {
    image: Arc<MetadataImage>,
    leaders: Arc<Leaders>,
    down: BTreeSet<NodeId>,
    published: BTreeMap<NodeId, MetadataVersion>,
    lifted: MetadataVersion,
}

/// Runs until the stop.
pub(crate) async fn drive(member: Rc<ShardPeers>) {
    let state = &member.state;
    let leads = || {
        let leaders = state.topics.leaders();
        leaders.is_started && leaders.leader(SetId::METADATA) == Some(state.node)
    };
    loop {
        state.topics.until(leads).await;
        let now = state.shard.now();
        let mut driver = Driver {
            nodes: Default::default(),
            nodes_changed_at: now,
            plans_at: now,
            planned: None,
            balancer: Balancer::default(),
            measured_at: now,
            checks_space_at: now,
            backoffs: BTreeMap::new(),
            lifted: state.topics.version(),
            pace: Pace::default(),
            observes_at: now,
            observed: MetadataVersion(0),
        };
        while leads() {
            let version = state.topics.version();
            driver.tend(&member).await;
            driver.advance(&member).await;
            driver.redirect(state).await;
            let pause = if state.topics.image().move_count() > 0 { LOOK_PAUSE } else { PLAN_PAUSE };
            let changed = state.topics.until(|| state.topics.version() > version);
            let _ = timeout_at(&state.shard, state.shard.now() + pause, changed).await;
        }
    }
}

impl Driver {
    /// Cancels and plans moves, retires sets and removes nodes, if the time for that has come.
    async fn tend(&mut self, member: &ShardPeers) {
        let state = &member.state;
        let known = ClusterView::of(member, self.lifted);
        let now = state.shard.now();
        let nodes = (known.image.members().keys().copied().collect(), known.down.clone());
        if std::mem::replace(&mut self.nodes, nodes) != self.nodes {
            self.nodes_changed_at = now;
            // New partitions may have avoided a node that was down between two plans.
            self.balancer = Balancer::default();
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
        let may_balance = may_balance && is_calm && known.image.move_count() == 0;
        if std::mem::replace(&mut self.planned, inputs) != inputs {
            let moves = self.plan(state, known, is_calm).await;
            let known = ClusterView::of(member, self.lifted);
            let lost = if are_lost { &known.down & &self.nodes.1 } else { BTreeSet::new() };
            commands.extend(known.situation().cancel(&lost));
            commands.extend(known.situation().retire());
            commands.extend(moves);
        } else if may_balance && now >= self.measured_at + USAGE_PAUSE.min(measuring::period(state)) {
            self.measured_at = now;
            commands.extend(self.plan_by_usage(state).await);
        }
        for command in commands {
            if !carry_out(state, command).await {
                self.planned = None;
                return;
            }
        }
    }

    /// Returns the commands that queue the moves that are due. Plans for a large cluster on a worker thread.
    async fn plan(&mut self, state: &ShardState, known: ClusterView, is_calm: bool) -> Vec<Command> {
        let ClusterView { image, down, .. } = known;
        let is_large = image.partition_count() >= OFFLOAD_PARTITION_COUNT;
        let mut balancer = std::mem::take(&mut self.balancer);
        let work = async move {
            let commands = planner::commands(balancer.plan(&image, &down, is_calm));
            (balancer, commands)
        };

        let (balancer, commands) = offload_if(is_large, &state.shard, work).await;
        self.balancer = balancer;
        commands
    }

    /// Returns the commands that even out the disks or the traffic. Plans on a worker thread.
    async fn plan_by_usage(&self, state: &ShardState) -> Vec<Command> {
        let mut usage = cutover::usage(state).await;
        // A node that has left took its history along. The others must have measured its partitions for a whole period.
        if state.shard.now() < self.nodes_changed_at + 2 * measuring::period(state) {
            usage.traffic.clear();
        }

        let nodes = |image: &MetadataImage| Vec::from_iter(image.staying().map(|node| (node, image.traits(node))));
        let image = state.topics.image();
        let planned_nodes = nodes(&image);
        let moves = state.shard.offload(async move { planner::plan_by_usage(&image, &usage) }).await;
        let image = state.topics.image();
        if image.move_count() > 0 || nodes(&image) != planned_nodes {
            return Vec::new();
        }

        for ExplainedMove { planned, reason, copy_bytes } in moves.iter().take(LOGGED_COUNT_MAX) {
            let Some((topic, index, _)) = image.locate(planned.partition) else { continue };
            tracing::info!(
                topic = %topic.name, partition = index.0, copy_bytes, reason,
                "moving a partition to balance the cluster"
            );
        }
        planner::commands(moves.into_iter().map(|one| one.planned).collect())
    }

    /// Takes the next step of each move that can take one.
    async fn advance(&mut self, member: &ShardPeers) {
        let state = &member.state;
        let image = state.topics.image();
        self.backoffs.retain(|id, _| image.begun_move(*id).is_some());
        if image.move_count() == 0 {
            (self.pace, *state.estimate.borrow_mut()) = Default::default();
            return;
        }
        if let Some(command) = ClusterView::of(member, self.lifted).situation().begin() {
            carry_out(state, command).await;
        }
        if ClusterView::of(member, self.lifted).situation().frozen().is_empty() {
            let progress = cutover::progress(state).await;
            let known = ClusterView::of(member, self.lifted);
            self.observe(state, &known, &progress);
            let failures = |id| match self.backoffs.get(&id) {
                Some(backoff) => (backoff.rests_until <= state.shard.now()).then_some(backoff.count),
                None => Some(0),
            };
            let Some(command) = known.situation().freeze(failures, &progress) else { return };
            carry_out(state, command).await;
        }
        let known = ClusterView::of(member, self.lifted);
        let freezes = known.situation().frozen().into_iter();
        let outcomes = join_all(freezes.map(|((freeze, _), ids)| cutover(state, &known, freeze, ids))).await;
        for (ids, reason) in outcomes.into_iter().filter_map(Result::err) {
            self.lifted = state.topics.version();
            for id in ids {
                let count = self.backoffs.get(&id).map_or(0, |backoff| backoff.count).saturating_add(1);
                let rests_until = state.shard.now() + if count > SHORT_REST_COUNT { LONG_REST_TIME } else { REST_TIME };
                self.backoffs.insert(id, MoveBackoff { count, rests_until, reason: Rc::clone(&reason) });
            }
        }
    }

    /// Replaces the new nodes that have no room, if the time for that has come.
    async fn redirect(&mut self, state: &ShardState) {
        if state.shard.now() < self.checks_space_at {
            return;
        }
        self.checks_space_at = state.shard.now() + SPACE_PAUSE;
        let image = state.topics.image();
        if !image.moves().any(|(_, moving)| space::may_redirect(moving)) {
            return;
        }

        // In this order, bytes that arrive meanwhile do not count twice.
        let reports = cutover::reports(state).await;
        let copies = cutover::progress(state).await;
        for command in space::redirect(&image, &copies, &reports) {
            if let Command::CancelMoves { partitions, .. } = &command {
                tracing::info!(
                    partitions = partitions.len(),
                    "choosing other target nodes for moves because a disk is too full"
                );
            }
            carry_out(state, command).await;
        }
    }

    /// Renews the estimate, if the time for that has come.
    fn observe(&mut self, state: &ShardState, known: &ClusterView, copies: &CopyProgress) {
        let (now, image) = (state.shard.now(), &known.image);
        if now < self.observes_at {
            return;
        }
        self.observes_at = now + PLAN_PAUSE.max(PLAN_PAUSE_EACH * image.move_count() as u32);
        let estimate =
            self.pace.note(now.as_nanos() / 1_000_000, copies, image.begun_moves().count(), image.move_count());
        // A node that lacks only the newest steps is no obstacle yet.
        let observed = std::mem::replace(&mut self.observed, image.version());
        let mut published = known.published.clone();
        published.retain(|_, version| *version < observed);
        let situation = DriverInput { published: &published, ..known.situation() };
        let mut obstacles = image.moves().filter_map(|(id, moving)| {
            let of_freeze = || self.backoffs.get(&id).map(|backoff| backoff.reason.to_string());
            situation.obstacle(id, moving, copies).or_else(of_freeze)
        });
        let first = obstacles.next();
        let blocked_count = (first.iter().count() + obstacles.count()) as u32;
        let seconds_left = estimate.seconds_left.filter(|_| blocked_count == 0);
        let obstacle = first.unwrap_or_default();
        state.estimate.replace(MoveEstimate { seconds_left, blocked_count, obstacle, ..estimate });
    }
}

impl ClusterView {
    fn of(member: &ShardPeers, lifted: MetadataVersion) -> Self {
        let state = &member.state;
        let mut published = member.versions.borrow().clone();
        published.insert(state.node, state.topics.published.get());
        Self {
            image: state.topics.image(),
            leaders: state.topics.leaders(),
            down: state.topics.nodes_down(),
            published,
            lifted,
        }
    }

    fn situation(&self) -> DriverInput<'_> {
        DriverInput {
            image: &self.image,
            down: &self.down,
            published: &self.published,
            lifted: self.lifted,
            statuses: &self.leaders.statuses,
        }
    }
}

/// Ends the moves of one freeze and one assignment, or lifts the freeze. Returns the partitions and the reason then.
async fn cutover(
    state: &ShardState,
    known: &ClusterView,
    freeze: MetadataVersion,
    ids: Vec<PartitionId>,
) -> Result<(), (Vec<PartitionId>, Rc<str>)> {
    let arrived =
        timeout_at(&state.shard, state.shard.now() + FREEZE_TIME_MAX, arrive(state, known, freeze, &ids)).await;
    match arrived.unwrap_or_else(|_| Err("a node did not respond in time".to_owned())) {
        Ok(epochs) => {
            carry_out(state, Command::EndMoves { freeze, epochs }).await;
            Ok(())
        }
        Err(reason) => {
            tracing::warn!(
                partitions = ids.len(),
                reason,
                "cannot complete the moves yet; their partitions are resuming on the current replicas"
            );
            carry_out(state, Command::ReopenMoves { freeze, partitions: ids.clone() }).await;
            Err((ids, reason.into()))
        }
    }
}

/// Gets the ends of frozen partitions, and waits until every node of their targets has them. Returns the last epochs.
async fn arrive(
    state: &ShardState,
    known: &ClusterView,
    freeze: MetadataVersion,
    ids: &[PartitionId],
) -> Result<Vec<(PartitionId, LeaderEpoch)>, String> {
    let image = &known.image;
    let failed = |node: NodeId, error: RpcError| format!("node {node}: {error}");
    let leader = image.locate(ids[0]).and_then(|(.., partition)| known.situation().leader(partition));
    let leader = leader.ok_or("their replica set has no leader")?;
    let request = GetFinalOffsets { request: MoveRequest { version: freeze, partitions: ids.to_vec() } };
    let ends = state.rpc().call(Target::Node(leader), request).await.map_err(|error| failed(leader, error))?;

    let mut wanted = BTreeMap::<NodeId, Vec<_>>::new();
    for FrozenEnd { extent, .. } in &ends {
        let moving = image.begun_move(extent.partition).ok_or("the leader responded for a different partition")?;
        moving.nodes.iter().for_each(|node| wanted.entry(*node).or_default().push(*extent));
    }

    let ask = async |(node, partitions)| {
        let request = AwaitRecords { request: ArriveRequest { freeze, partitions } };
        state.rpc().call(Target::Node(node), request).await.map_err(|error| failed(node, error))
    };
    let needed = if Mutation::MajorityArrives.is_active() { wanted.len() / 2 + 1 } else { wanted.len() };
    FuturesUnordered::from_iter(wanted.into_iter().map(ask)).take(needed).try_for_each(async |_| Ok(())).await?;
    Ok(ends.iter().map(|end| (end.extent.partition, end.epoch)).collect())
}

/// Proposes a command. Returns whether it was committed. Otherwise a later look finds the same work.
async fn carry_out(state: &ShardState, command: Command) -> bool {
    let outcome = propose(state, command).await;
    outcome.inspect_err(|(_, reason)| tracing::debug!(reason, "a step of moves was not committed")).is_ok()
}
