//! Plans moves and takes them through their steps. The driver runs on shard 0 of the metadata leader.
//!
//! `ouzel_broker_core` decides each step, and this file gathers its inputs and proposes its commands. Everything that
//! matters is in the metadata, so after a failover the new leader's driver simply carries on.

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
use ouzel_protocol::{LeaderEpoch, MetadataVersion, NodeId, PartitionId, SetId};
use ouzel_runtime::{Instant, timeout_at};

use super::service::Moves;
use crate::cluster::member::ShardPeers;
use crate::peers::call::PeerCall;
use crate::peers::calls::{AwaitRecords, FREEZE_TIME_MAX, GetFinalOffsets};
use crate::requests::paced::offload_if;
use crate::shard::leaders::Leaders;
use crate::shard::metadata_changes::propose;
use crate::shard::rpc::Target;
use crate::shard::state::ShardState;

/// The pause between two checks on running moves.
const POLL_PAUSE: Duration = Duration::from_millis(20);
/// The shortest pause between two plans. In a large cluster, the pause grows with the number of partitions.
const PLAN_PAUSE: Duration = Duration::from_millis(500);
const PLAN_PAUSE_PER_PARTITION: Duration = Duration::from_micros(50);
/// With this many partitions, planning would stall the shard, so it runs on a worker thread (rule T4).
const OFFLOAD_PARTITION_COUNT: usize = 8192;
/// Balancing waits until the nodes have not changed for this long, because they often join one after another.
const CALM_TIME: Duration = Duration::from_secs(10);
/// How long the planner's moves wait for a node that is down.
const LOST_TIME: Duration = Duration::from_secs(30);
/// The longest pause between two checks whether disk usage and traffic are balanced.
const USAGE_PAUSE: Duration = Duration::from_secs(30);
/// The most moves from one such check whose reasons are logged.
const LOGGED_COUNT_MAX: usize = 64;
/// The pause between two checks whether the new copies fit on their disks.
const SPACE_PAUSE: Duration = Duration::from_secs(3);
/// How long partitions are not frozen again after a failed cutover. Repeated failures lead to the longer backoff.
const SHORT_BACKOFF: Duration = Duration::from_secs(3);
const LONG_BACKOFF: Duration = Duration::from_secs(15);
const SHORT_BACKOFF_COUNT: u32 = 5;

/// The timers and caches of the driver. They start afresh whenever this node becomes the metadata leader.
struct Driver<'a> {
    state: &'a ShardState,
    moves: &'a Moves,
    member: &'a ShardPeers,
    /// The members, those of them that are down, and the last time that either changed.
    members: Vec<NodeId>,
    down: BTreeSet<NodeId>,
    nodes_changed_at: Instant,
    next_plan_at: Instant,
    last_plan: Option<PlanInputs>,
    balancer: Balancer,
    usage_checked_at: Instant,
    next_space_check_at: Instant,
    /// The moves whose cutover has failed.
    backoffs: BTreeMap<PartitionId, MoveBackoff>,
    /// The metadata version after the last freeze that was lifted.
    lifted: MetadataVersion,
    pace: Pace,
    next_estimate_at: Instant,
    /// The metadata version at the last estimate.
    estimated_version: MetadataVersion,
}

/// Everything that a plan depends on. There is no need to plan again until one of these changes.
#[derive(Clone, Copy, PartialEq, Eq)]
struct PlanInputs {
    version: MetadataVersion,
    nodes_changed_at: Instant,
    is_calm: bool,
    /// Whether the nodes that are down have been so for [`LOST_TIME`].
    are_down_nodes_lost: bool,
}

/// The failed cutovers of one move.
struct MoveBackoff {
    count: u32,
    retry_at: Instant,
    last_reason: Rc<str>,
}

/// A cutover that did not succeed, so that its freeze was lifted.
struct FailedCutover {
    partitions: Vec<PartitionId>,
    reason: Rc<str>,
}

/// What this node knows about the cluster at one moment.
struct ClusterView {
    image: Arc<MetadataImage>,
    leaders: Arc<Leaders>,
    down: BTreeSet<NodeId>,
    published: BTreeMap<NodeId, MetadataVersion>,
    lifted: MetadataVersion,
}

/// Drives the moves whenever this node is the metadata leader.
pub(super) async fn run(moves: Rc<Moves>, member: Rc<ShardPeers>) {
    let state = &moves.state;
    loop {
        state.topics.until(|| is_metadata_leader(state)).await;

        let mut driver = Driver::new(&moves, &member);
        while is_metadata_leader(state) {
            let version = state.topics.version();
            driver.plan_if_due().await;
            driver.advance_moves().await;
            driver.check_space_if_due().await;

            let pause = if state.topics.image().move_count() > 0 { POLL_PAUSE } else { PLAN_PAUSE };
            let changed = state.topics.until(|| state.topics.version() > version);
            let _ = timeout_at(&state.shard, state.shard.now() + pause, changed).await;
        }
    }
}

fn is_metadata_leader(state: &ShardState) -> bool {
    let leaders = state.topics.leaders();
    leaders.is_started && leaders.leader(SetId::METADATA) == Some(state.node)
}

impl<'a> Driver<'a> {
    fn new(moves: &'a Moves, member: &'a ShardPeers) -> Self {
        let state = &moves.state;
        let now = state.shard.now();
        Self {
            state,
            moves,
            member,
            members: Vec::new(),
            down: BTreeSet::new(),
            nodes_changed_at: now,
            next_plan_at: now,
            last_plan: None,
            balancer: Balancer::default(),
            usage_checked_at: now,
            next_space_check_at: now,
            backoffs: BTreeMap::new(),
            lifted: state.topics.version(),
            pace: Pace::default(),
            next_estimate_at: now,
            estimated_version: MetadataVersion(0),
        }
    }

    /// Plans and cancels moves, retires empty replica sets, and removes drained nodes.
    async fn plan_if_due(&mut self) {
        let view = self.view();
        let now = self.state.shard.now();
        self.track_nodes(&view, now);
        if now < self.next_plan_at {
            return;
        }
        self.next_plan_at = now + PLAN_PAUSE.max(PLAN_PAUSE_PER_PARTITION * view.image.partition_count() as u32);

        let voters = self.state.metadata_voters().unwrap_or_default();
        let mut commands = Vec::from_iter(view.input().remove(&voters));
        let inputs = PlanInputs {
            version: view.image.version(),
            nodes_changed_at: self.nodes_changed_at,
            is_calm: now >= self.nodes_changed_at + CALM_TIME,
            are_down_nodes_lost: now >= self.nodes_changed_at + LOST_TIME,
        };
        let may_balance = view.image.setting(ClusterKey::Balance) > 0 && inputs.is_calm && view.image.move_count() == 0;

        if self.last_plan != Some(inputs) {
            self.last_plan = Some(inputs);
            let new_moves = self.plan(view, inputs.is_calm).await;

            // The cluster may have changed during the planning.
            let view = self.view();
            let lost = if inputs.are_down_nodes_lost { &view.down & &self.down } else { BTreeSet::new() };
            commands.extend(view.input().cancel(&lost));
            commands.extend(view.input().retire());
            commands.extend(new_moves);
        } else if may_balance && now >= self.usage_checked_at + USAGE_PAUSE.min(self.moves.traffic_period()) {
            self.usage_checked_at = now;
            commands.extend(self.plan_by_usage().await);
        }

        for command in commands {
            if !self.commit(command).await {
                self.last_plan = None;
                return;
            }
        }
    }

    /// Notices when a node joins, leaves, goes down or comes back.
    fn track_nodes(&mut self, view: &ClusterView, now: Instant) {
        let members: Vec<_> = view.image.members().keys().copied().collect();
        if members == self.members && view.down == self.down {
            return;
        }

        self.members = members;
        self.down = view.down.clone();
        self.nodes_changed_at = now;
        // New partitions may have avoided a node that was down between two plans.
        self.balancer = Balancer::default();
    }

    /// Returns the commands that queue the moves which are needed now.
    async fn plan(&mut self, view: ClusterView, is_calm: bool) -> Vec<Command> {
        let ClusterView { image, down, .. } = view;
        let is_large = image.partition_count() >= OFFLOAD_PARTITION_COUNT;
        let mut balancer = std::mem::take(&mut self.balancer);
        let work = async move {
            let commands = planner::commands(balancer.plan(&image, &down, is_calm));
            (balancer, commands)
        };

        let (balancer, commands) = offload_if(is_large, &self.state.shard, work).await;
        self.balancer = balancer;
        commands
    }

    /// Returns the commands that even out disk usage or traffic. The planning runs on a worker thread.
    async fn plan_by_usage(&self) -> Vec<Command> {
        let state = self.state;
        let mut usage = self.moves.usage().await;
        // A node that leaves takes its traffic history with it, so the others first have to measure its former
        // partitions for a whole period.
        if state.shard.now() < self.nodes_changed_at + 2 * self.moves.traffic_period() {
            usage.traffic.clear();
        }

        let image = state.topics.image();
        let planned_nodes: Vec<_> = image.staying().map(|node| (node, image.traits(node))).collect();
        let moves = state.shard.offload(async move { planner::plan_by_usage(&image, &usage) }).await;

        // Discard the plan if the cluster has changed in the meantime.
        let image = state.topics.image();
        let nodes = image.staying().map(|node| (node, image.traits(node)));
        if image.move_count() > 0 || !nodes.eq(planned_nodes) {
            return Vec::new();
        }

        for ExplainedMove { planned, reason, copy_bytes } in moves.iter().take(LOGGED_COUNT_MAX) {
            let Some((topic, index, _)) = image.locate(planned.partition) else { continue };
            tracing::info!(
                topic = %topic.name, partition = index.0, copy_bytes, reason,
                "moving a partition to balance the cluster"
            );
        }
        planner::commands(moves.into_iter().map(|explained| explained.planned).collect())
    }

    /// Takes the next step of each move that is ready for it.
    async fn advance_moves(&mut self) {
        let image = self.state.topics.image();
        self.backoffs.retain(|id, _| image.begun_move(*id).is_some());
        if image.move_count() == 0 {
            self.pace = Pace::default();
            self.moves.estimate.take();
            return;
        }

        if let Some(command) = self.view().input().begin() {
            self.commit(command).await;
        }

        if self.view().input().frozen().is_empty() {
            let progress = self.moves.progress().await;
            let view = self.view();
            self.estimate_if_due(&view, &progress);
            let Some(command) = view.input().freeze(|id| self.failed_cutover_count(id), &progress) else { return };
            self.commit(command).await;
        }

        let view = self.view();
        let freezes = view.input().frozen().into_iter();
        let outcomes = join_all(freezes.map(|((freeze, _), ids)| self.cut_over(&view, freeze, ids))).await;
        for failure in outcomes.into_iter().filter_map(Result::err) {
            self.back_off(failure);
        }
    }

    /// Returns how often the cutover of a partition has failed, or `None` if it is too early to try again.
    fn failed_cutover_count(&self, id: PartitionId) -> Option<u32> {
        let Some(backoff) = self.backoffs.get(&id) else { return Some(0) };
        (backoff.retry_at <= self.state.shard.now()).then_some(backoff.count)
    }

    fn back_off(&mut self, failure: FailedCutover) {
        self.lifted = self.state.topics.version();
        for id in failure.partitions {
            let count = self.backoffs.get(&id).map_or(0, |backoff| backoff.count).saturating_add(1);
            let pause = if count > SHORT_BACKOFF_COUNT { LONG_BACKOFF } else { SHORT_BACKOFF };
            let retry_at = self.state.shard.now() + pause;
            self.backoffs.insert(id, MoveBackoff { count, retry_at, last_reason: Rc::clone(&failure.reason) });
        }
    }

    /// Completes the moves of frozen partitions that share an assignment. If that fails, it lifts their freeze.
    async fn cut_over(
        &self,
        view: &ClusterView,
        freeze: MetadataVersion,
        ids: Vec<PartitionId>,
    ) -> Result<(), FailedCutover> {
        let shard = &self.state.shard;
        let arrived = timeout_at(shard, shard.now() + FREEZE_TIME_MAX, self.await_arrival(view, freeze, &ids)).await;

        match arrived.unwrap_or_else(|_| Err("a node did not respond in time".to_owned())) {
            Ok(epochs) => {
                self.commit(Command::EndMoves { freeze, epochs }).await;
                Ok(())
            }
            Err(reason) => {
                tracing::warn!(
                    partitions = ids.len(),
                    reason,
                    "cannot complete the moves yet; their partitions are resuming on the current replicas"
                );
                self.commit(Command::ReopenMoves { freeze, partitions: ids.clone() }).await;
                Err(FailedCutover { partitions: ids, reason: reason.into() })
            }
        }
    }

    /// Asks the leader where frozen partitions end, and waits until every target node has all of their records. Returns
    /// the last leader epoch of each partition.
    async fn await_arrival(
        &self,
        view: &ClusterView,
        freeze: MetadataVersion,
        ids: &[PartitionId],
    ) -> Result<Vec<(PartitionId, LeaderEpoch)>, String> {
        let image = &view.image;
        let leader = image.locate(ids[0]).and_then(|(.., partition)| view.input().leader(partition));
        let leader = leader.ok_or("their replica set has no leader")?;
        let request = MoveRequest { version: freeze, partitions: ids.to_vec() };
        let ends = self.call(leader, GetFinalOffsets { request }).await?;

        let mut targets = BTreeMap::<NodeId, Vec<_>>::new();
        for FrozenEnd { extent, .. } in &ends {
            let moving = image.begun_move(extent.partition).ok_or("the leader responded for a different partition")?;
            for node in &moving.nodes {
                targets.entry(*node).or_default().push(*extent);
            }
        }

        let needed = if Mutation::MajorityArrives.is_active() { targets.len() / 2 + 1 } else { targets.len() };
        let calls = FuturesUnordered::new();
        for (node, partitions) in targets {
            calls.push(self.call(node, AwaitRecords { request: ArriveRequest { freeze, partitions } }));
        }
        calls.take(needed).try_for_each(async |()| Ok(())).await?;
        Ok(ends.iter().map(|end| (end.extent.partition, end.epoch)).collect())
    }

    /// Picks other targets for the moves whose new nodes are running out of disk space.
    async fn check_space_if_due(&mut self) {
        let state = self.state;
        if state.shard.now() < self.next_space_check_at {
            return;
        }
        self.next_space_check_at = state.shard.now() + SPACE_PAUSE;

        let image = state.topics.image();
        if !image.moves().any(|(_, moving)| space::may_redirect(moving)) {
            return;
        }

        // Asking in this order means that bytes which arrive in between are not counted twice.
        let reports = self.moves.node_reports().await;
        let copies = self.moves.progress().await;
        for command in space::redirect(&image, &copies, &reports) {
            if let Command::CancelMoves { partitions, .. } = &command {
                tracing::info!(
                    partitions = partitions.len(),
                    "choosing other target nodes for moves because a disk is too full"
                );
            }
            self.commit(command).await;
        }
    }

    /// Updates the estimate that the status shows: how long the moves will take, and what is blocking them.
    fn estimate_if_due(&mut self, view: &ClusterView, copies: &CopyProgress) {
        let now = self.state.shard.now();
        if now < self.next_estimate_at {
            return;
        }
        let image = &view.image;
        self.next_estimate_at = now + PLAN_PAUSE.max(PLAN_PAUSE_PER_PARTITION * image.move_count() as u32);

        let now_ms = now.as_nanos() / 1_000_000;
        let estimate = self.pace.note(now_ms, copies, image.begun_moves().count(), image.move_count());

        // Do not blame a node that is only missing the steps since the last estimate.
        let previous_version = std::mem::replace(&mut self.estimated_version, image.version());
        let mut published = view.published.clone();
        published.retain(|_, version| *version < previous_version);
        let input = DriverInput { published: &published, ..view.input() };

        let mut reasons = image.moves().filter_map(|(id, moving)| {
            input.blocker(id, moving, copies).or_else(|| Some(self.backoffs.get(&id)?.last_reason.to_string()))
        });
        let estimate = match reasons.next() {
            Some(first) => {
                let blocked_count = 1 + reasons.count() as u32;
                MoveEstimate { seconds_left: None, blocked_count, blocker: first, ..estimate }
            }
            None => MoveEstimate { blocked_count: 0, blocker: String::new(), ..estimate },
        };
        self.moves.estimate.replace(estimate);
    }

    fn view(&self) -> ClusterView {
        let topics = &self.state.topics;
        let mut published = self.member.versions.borrow().clone();
        published.insert(self.state.node, topics.published.get());
        ClusterView {
            image: topics.image(),
            leaders: topics.leaders(),
            down: topics.nodes_down(),
            published,
            lifted: self.lifted,
        }
    }

    /// Calls a node. The error is a message for the operator.
    async fn call<C: PeerCall>(&self, node: NodeId, call: C) -> Result<C::Response, String> {
        self.state.rpc().call(Target::Node(node), call).await.map_err(|error| format!("node {node}: {error}"))
    }

    /// Proposes a command, and returns whether it was committed. If it was not, a later pass finds the same work again.
    async fn commit(&self, command: Command) -> bool {
        let outcome = propose(self.state, command).await;
        outcome.inspect_err(|(_, reason)| tracing::debug!(reason, "a step of moves was not committed")).is_ok()
    }
}

impl ClusterView {
    fn input(&self) -> DriverInput<'_> {
        DriverInput {
            image: &self.image,
            down: &self.down,
            published: &self.published,
            lifted: self.lifted,
            statuses: &self.leaders.statuses,
        }
    }
}
