//! One shard's part of the node's health report: the state of its log, replicas, links and partitions.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use futures_util::future::{join_all, join3};
use ouzel_broker_core::replica::Role;
use ouzel_broker_core::{MetadataImage, ReplicaSet};
use ouzel_protocol::peer::{Caller, Fault, Reason, ReportRequest, SetStatus};
use ouzel_protocol::units::counted;
use ouzel_protocol::{NodeId, SetId, ShardIndex};
use ouzel_runtime::timeout_at;

use super::probes::{PROBE_WAIT, Probes};
use super::reporter::Reporter;
use super::{tables, waits};
use crate::partitions::log::unreadable_chunks;
use crate::peers::call::{Queue, ShardCall};
use crate::peers::links::Peer;
use crate::shard::forming;
use crate::shard::report::ShardReport;
use crate::shard::state::ShardState;

/// Asks a shard for its part of the node's report.
#[derive(Clone)]
pub(super) struct GetShardReport(pub(super) ReportRequest);

impl ShardCall for GetShardReport {
    type Output = ShardReport;
    const QUEUE: Queue = Queue::Requests;
}

/// Returns the report of this shard, within [`PROBE_WAIT`].
pub(super) async fn report(reporter: Rc<Reporter>, call: GetShardReport, _: Caller) -> ShardReport {
    let state = Rc::clone(&reporter.state);
    let request = call.0;
    let reached = timeout_at(&state.shard, state.shard.now() + PROBE_WAIT, state.topics.reached(request.version));
    let closed = closed_ports(&state, &reporter.probes, Duration::from_millis(request.probe_age_ms_max));
    let (reached, closed, queue_warnings) = join3(reached, closed, reporter.queue_warnings()).await;
    let behind = reached.is_err().then_some(Fault::MetadataBehind);
    let faults = behind.into_iter().chain(closed).chain(faults(&state)).collect();
    let mut report = ShardReport {
        led: led(&state),
        faults,
        tables: tables::of_shard(&state),
        warnings: waits::of_replicas(&state),
        set_aside: state.topics.set_aside.sizes(),
        has_synced: has_synced(&state),
    };

    reporter.comparisons.report(&mut report);
    reporter.repair.report(&mut report);
    reporter.losses.report(&mut report);
    reporter.queues.report(&mut report);
    reporter.backups.report(&mut report);
    reporter.tiers.report(&mut report);
    report.warnings.extend(queue_warnings);
    report.warnings.extend(waits::of_fetches(&state));
    report
}

/// Returns whether an fsync of this shard's journal has just finished, which proves that the disk works.
pub(super) fn has_synced(state: &ShardState) -> bool {
    state.store.stats().synced_at.is_some_and(|at| state.shard.now() < at + PROBE_WAIT)
}

/// Returns the reason why this shard has not caught up with its cluster. Faults of other nodes count only if they
/// leave a replica set without a leader.
pub(crate) fn backlog(state: &ShardState) -> Option<String> {
    let image = state.topics.image();
    let leaders = state.topics.leaders();
    if !leaders.is_started {
        return Some("waiting for a majority of the cluster to confirm that this node has started".to_owned());
    }
    if let Some(due) = forming::nodes_due(state) {
        return Some(format!("only {} of {due} nodes have joined", image.members().len()));
    }
    if state.declared_topics.are_pending() {
        return Some("the declared topics have not been created yet".to_owned());
    }
    let is_in_sync = |id| leaders.leader(id).is_some() && leaders.statuses[&id].in_sync.contains(&state.node);
    let behind = sets_here(state, &image)
        .filter(|(id, _)| votes(state, &image, *id) && (!is_in_sync(*id) || replica_fault(state, *id).is_some()))
        .count();
    (behind > 0).then(|| format!("shard {} is behind in {}", state.index, counted(behind, "replica set")))
}

/// Returns the faults that this shard knows without a probe. Partition faults come last, since there can be many.
fn faults(state: &ShardState) -> Vec<Fault> {
    let image = state.topics.image();
    let mut faults = Vec::new();
    faults.extend((!state.topics.leaders().is_started).then_some(Fault::Starting));
    faults.extend(state.stopping.is_set().then_some(Fault::Stopping));
    faults.extend(state.store.stats().disk_full.then_some(Fault::DiskFull));
    faults.extend(state.store.poisoned().map(|error| Fault::DiskFails(Reason::from(&error))));
    faults.extend(forming::nodes_due(state).map(Fault::NodesDue));
    if state.index == ShardIndex(0) {
        faults.extend(image.differing_settings().iter().map(Reason::from).map(Fault::SettingDiffers));
    }
    for (id, set) in sets_here(state, &image) {
        faults.extend(replica_fault(state, id).filter(|_| votes(state, &image, id)));
        faults.extend(unlinked(state, &image, set).into_iter().map(Fault::Unreachable));
    }
    let damaged: BTreeSet<_> = state.store.damaged_ranges().iter().map(|damage| damage.partition).collect();
    faults.extend(damaged.into_iter().map(Fault::Damaged));
    faults.extend(unreadable_chunks(state).into_iter().map(|(id, _)| Fault::Damaged(id)));
    faults
}

/// Returns the replica sets of which this shard should have a replica.
fn sets_here<'a>(state: &ShardState, image: &'a MetadataImage) -> impl Iterator<Item = (SetId, &'a ReplicaSet)> {
    let shards = state.links.len() as u16;
    image.sets().filter(move |(_, set)| set.nodes.contains(&state.node) && set.shard(shards) == state.index)
}

/// Returns whether this node should vote in a set. Other nodes follow the metadata without a vote.
fn votes(state: &ShardState, image: &MetadataImage, set: SetId) -> bool {
    image.plan(set).voters.iter().any(|voter| voter.node() == state.node)
}

/// Checks a replica that should vote. We cannot rely on its leader, which may not know yet that the disk was replaced.
fn replica_fault(state: &ShardState, set: SetId) -> Option<Fault> {
    let Some(local) = state.replica(set) else { return Some(Fault::ReplicaBehind(set)) };
    let replica = local.state();
    let image = state.topics.image();
    let is_voter = image.members().get(&state.node).is_some_and(|own| replica.members().voters.contains(&own.id));
    match replica.role() {
        Role::Damaged => Some(Fault::ReplicaFailed(set)),
        _ => (!is_voter || replica.is_recovering() || replica.snapshot_offer().is_some())
            .then_some(Fault::ReplicaBehind(set)),
    }
}

/// Returns the other replicas of a set to which this shard has no link.
fn unlinked(state: &ShardState, image: &MetadataImage, set: &ReplicaSet) -> Vec<(NodeId, ShardIndex)> {
    let others = set.nodes.iter().filter(|node| **node != state.node);
    let peers = others.map(|&node| Peer { node, shard: set.shard(image.members()[&node].registration.shards()) });
    peers.filter(|peer| !state.peer_links.is_up(*peer)).map(|peer| (peer.node, peer.shard)).collect()
}

/// Returns the replica sets that this shard leads.
fn led(state: &ShardState) -> Vec<SetStatus> {
    let leaders = state.topics.leaders();
    let replicas = state.replicas.borrow();
    let leading = replicas.iter().filter(|(_, replica)| replica.role() == Role::Leading);
    let statuses = leading.filter_map(|(set, _)| leaders.statuses.get(set));
    statuses.filter(|status| status.leader == Some(state.node)).cloned().collect()
}

/// Probes this shard's share of the peer ports of all running nodes. A working link does not prove that a port is
/// open, because either side may have dialed.
async fn closed_ports(state: &ShardState, probes: &Probes, age_max: Duration) -> Vec<Fault> {
    let image = state.topics.image();
    let leaders = state.topics.leaders();
    let others = image.members().iter().filter(|(node, _)| **node != state.node && leaders.is_live(**node));
    let checks = others.flat_map(|(node, member)| {
        let (host, ports) = member.registration.peer_address();
        let share = (0..).map(ShardIndex).zip(ports).skip(state.index.0.into()).step_by(state.links.len());
        share.map(move |(shard, port)| async move {
            let is_open = probes.is_open(Peer { node: *node, shard }, host, *port, age_max).await;
            (!is_open).then_some(Fault::Unreachable((*node, shard)))
        })
    });
    join_all(checks).await.into_iter().flatten().collect()
}
