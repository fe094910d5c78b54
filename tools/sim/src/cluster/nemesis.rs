//! The faults. Several can last at the same time, and a cluster must survive all of them without a loss.

use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use ouzel_broker::SimulatedShard;
use ouzel_broker_core::Command;
use ouzel_protocol::ErrorCode;
use rand::RngExt;
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom;
use strum::VariantArray;

use super::admin;
use super::damaged_start::{self, Damage};
use super::nodes::{Cluster, PEER_PORT};
use super::progress::FailedNode;
use super::rot::{self, ROTTING_NODE};

/// Time after its last response in which a leader relies on a follower.
const LEASE: Duration = Duration::from_millis(400);

#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::VariantArray)]
pub(super) enum Fault {
    Kill,
    PowerCut,
    /// With early acknowledgement this may lose records, so all nodes stop in good order instead.
    PowerCutOfAll,
    /// The node loses power in its next start too.
    PowerCutInStart,
    Stop,
    Freeze,
    DiskStall,
    FullDisk,
    EmptyDisk,
    /// A file that a start needs is damaged while the node is down.
    DamagedFile,
    OneWayCut,
    Isolation,
    Reset,
    DamagedPacket,
    /// A segment is damaged. Its node starts again, so that its memory has no copy, and may be isolated.
    Rot,
    /// One link is cut in both directions.
    LinkCut,
    /// One shard of a node has no links.
    PortCut,
    /// A firewall in front of a node responds to its peers with resets.
    Rejection,
    SlowInterface,
}

impl Fault {
    /// The faults that only a check of progress can judge.
    pub(super) const OF_LINKS: [Self; 4] = [Self::OneWayCut, Self::LinkCut, Self::PortCut, Self::Rejection];

    /// Returns whether the fault harms one node at most.
    pub(super) fn leaves_majority(self) -> bool {
        self != Self::PowerCutOfAll
    }

    /// Returns whether the fault may lose a partition that has one replica.
    pub(super) fn loses_data(self) -> bool {
        matches!(self, Self::EmptyDisk | Self::DamagedFile | Self::Rot)
    }

    fn failed_node(self, node: usize) -> FailedNode {
        match self {
            Self::OneWayCut | Self::LinkCut | Self::Reset | Self::DamagedPacket | Self::SlowInterface => {
                FailedNode::None
            }
            Self::Rejection => FailedNode::Deceived(node),
            Self::Rot => FailedNode::Node(ROTTING_NODE),
            _ => FailedNode::Node(node),
        }
    }
}

/// Begins a fault, if possible while a batch is on its way.
pub(super) fn strike(cluster: &mut Cluster, rng: &mut SmallRng, fault: Fault) -> FailedNode {
    if !prepare(cluster, rng, fault) {
        return FailedNode::None;
    }
    let sent = cluster.clients.sent.get();
    cluster.world.run_until(Duration::from_millis(100), || cluster.clients.sent.get() != sent);
    cluster.world.run_for(Duration::from_micros(rng.random_range(0..4_000)));
    let node = if rng.random() { cluster.clients.sent.get().1 } else { rng.random_range(0..cluster.node_count()) };
    inflict(cluster, rng, fault, node)
}

/// Makes the cluster able to survive a fault. Returns false if it is too small for that.
pub(super) fn prepare(cluster: &mut Cluster, rng: &mut SmallRng, fault: Fault) -> bool {
    if matches!(fault, Fault::EmptyDisk | Fault::DamagedFile) {
        // Only a majority of the other nodes can replace or restore a member.
        if cluster.node_count() < 3 {
            return false;
        }
        heal(cluster, rng);
        cluster.expect(Cluster::flaw);
    }
    true
}

/// Begins a prepared fault at once.
pub(super) fn inflict(cluster: &mut Cluster, rng: &mut SmallRng, fault: Fault, node: usize) -> FailedNode {
    let count = cluster.node_count();
    let other = (node + rng.random_range(1..count.max(2))) % count;
    tracing::info!(node, other, "fault: {fault:?}");
    let machines = cluster.machines.clone();
    let machine = cluster.machines[node];
    let peer = cluster.machines[other];
    match fault {
        Fault::Kill | Fault::PowerCut => crash(cluster, rng, node, fault, 30),
        Fault::PowerCutOfAll if cluster.clients.acknowledges_early.get() => stop(cluster, 0..count),
        Fault::PowerCutOfAll => {
            crash(cluster, rng, node, fault, 30);
            (0..count).for_each(|node| cluster.count(node));
            machines.into_iter().for_each(|machine| cluster.world.cut_power(machine));
        }
        Fault::PowerCutInStart => {
            crash(cluster, rng, node, Fault::Kill, 30);
            restart(cluster, rng, node);
            crash(cluster, rng, node, fault, 600);
        }
        Fault::Stop => stop(cluster, node..node + 1),
        Fault::Freeze => cluster.world.freeze(machine),
        Fault::DiskStall => cluster.world.stall_disk(machine, Duration::from_millis(rng.random_range(20..1_500))),
        Fault::FullDisk => cluster.world.disk(machine).fill_at_nth(rng.random_range(1..20)),
        Fault::EmptyDisk => replace_disk(cluster, rng, node),
        Fault::DamagedFile => damage_file(cluster, rng, node),
        Fault::OneWayCut => cluster.world.cut_link(machine, peer),
        Fault::Isolation => cut_off(cluster, node),
        Fault::Rot => {
            crash(cluster, rng, ROTTING_NODE, Fault::Kill, 30);
            rot::strike(cluster, rng);
            restart(cluster, rng, ROTTING_NODE);
            if rng.random_ratio(1, 3) {
                cut_off(cluster, ROTTING_NODE);
            }
        }
        Fault::Reset => cluster.world.reset_connections(machine, peer),
        Fault::DamagedPacket => cluster.world.damage_packet(machine, peer),
        Fault::LinkCut => {
            cluster.world.cut_link(machine, peer);
            cluster.world.cut_link(peer, machine);
        }
        Fault::PortCut => cluster.world.cut_port(machine, PEER_PORT + rng.random_range(0..cluster.shards[node])),
        Fault::Rejection => reject(cluster, node),
        // 2 to 100 Mbit/s.
        Fault::SlowInterface => cluster.world.slow_down(machine, rng.random_range(80..4_000)),
    }
    fault.failed_node(node)
}

/// Lets a firewall in front of a node reset the connections of its peers. They take the node for dead.
pub(super) fn reject(cluster: &mut Cluster, node: usize) {
    let machine = cluster.machines[node];
    for peer in cluster.machines.clone().into_iter().filter(|peer| *peer != machine) {
        cluster.world.reject(peer, machine);
    }
    cluster.clients.deceived_until.set(cluster.world.now() + LEASE);
}

/// Puts the metadata log of a node back to the time before a change. The cluster must be whole.
pub(super) fn restore_old_metadata(cluster: &mut Cluster, rng: &mut SmallRng) {
    let node = rng.random_range(0..cluster.node_count());
    tracing::info!(node, "fault: OldMetadata");
    let backup = damaged_start::backup_of_metadata(cluster, node);
    let nodes = Rc::clone(&cluster.nodes);
    let command = Command::AllocateProducerIds { count: 1 };
    cluster.clients.spawn(async move |clients| admin::change(&clients, &nodes, command, ErrorCode::None).await);
    cluster.world.run_for(Duration::from_millis(500));
    crash(cluster, rng, node, Fault::Kill, 30);
    if damaged_start::can_apply(cluster, node, &backup) {
        damaged_start::apply(cluster, node, backup);
    }
    start_with_loss(cluster, rng, node);
}

/// Lets a node find damage while no other replica responds. The cluster must be whole.
pub(super) fn rot_in_isolation(cluster: &mut Cluster, rng: &mut SmallRng) {
    strike(cluster, rng, Fault::Rot);
    cut_off(cluster, ROTTING_NODE);
    cluster.expect(|cluster| cluster.nodes.of(ROTTING_NODE).shards().is_empty().then(|| "no start".to_owned()));
    rot::scrub(cluster);
    cluster.world.run_for(Duration::from_millis(500));
}

/// Ends all faults.
pub(super) fn heal(cluster: &mut Cluster, rng: &mut SmallRng) {
    tracing::info!("faults healed");
    cluster.world.heal_links();
    unblock(cluster);
    (0..cluster.node_count()).for_each(|node| restart(cluster, rng, node));
}

/// Starts a node unless it runs, sometimes with another number of shards.
pub(super) fn restart(cluster: &mut Cluster, rng: &mut SmallRng, node: usize) {
    if !cluster.world.is_running(cluster.machines[node]) {
        if cluster.nodes.of(node).has_started() {
            cluster.reserves[node] = cluster.shards[node];
        }
        if rng.random_ratio(1, 3) {
            cluster.shards[node] = rng.random_range(1..=2);
        }
        cluster.start(node);
    }
}

/// Cuts the links between a node and all nodes.
pub(super) fn cut_off(cluster: &mut Cluster, node: usize) {
    let machine = cluster.machines[node];
    for peer in cluster.machines.clone() {
        cluster.world.cut_link(machine, peer);
        cluster.world.cut_link(peer, machine);
    }
}

/// Ends a node at one of its next disk events.
fn crash(cluster: &mut Cluster, rng: &mut SmallRng, node: usize, fault: Fault, events_max: u64) {
    let machine = cluster.machines[node];
    let disk = cluster.world.disk(cluster.machines[node]);
    let last = disk.stats().events + rng.random_range(0..events_max);
    cluster.world.run_until(Duration::from_millis(events_max), || disk.stats().events >= last);
    cluster.count(node);
    if fault == Fault::Kill {
        cluster.world.kill(machine)
    } else {
        cluster.world.cut_power(machine)
    }
    sync_survivors(cluster);
}

/// Lets the running nodes sync the entries that were acknowledged early, so that the next crash counts as a new one.
fn sync_survivors(cluster: &mut Cluster) {
    let owes_sync = |cluster: &Cluster| cluster.nodes.shards().iter().any(SimulatedShard::owes_sync);
    if owes_sync(cluster) {
        unblock(cluster);
        cluster.expect(|cluster| owes_sync(cluster).then(|| "an acknowledged entry is never synced".to_owned()));
    }
}

/// Thaws all nodes, and gives their disks space.
fn unblock(cluster: &mut Cluster) {
    for machine in cluster.machines.clone() {
        cluster.world.thaw(machine);
        cluster.world.disk(machine).heal();
    }
}

/// Stops nodes in good order, all at the same time.
pub(super) fn stop(cluster: &mut Cluster, nodes: Range<usize>) {
    for node in nodes.clone() {
        cluster.count(node);
        cluster.world.thaw(cluster.machines[node]);
        cluster.nodes.of(node).stop();
    }
    cluster.expect(|cluster| {
        let running = nodes.clone().find(|node| cluster.world.is_running(cluster.machines[*node]));
        running.map(|node| format!("node {node} does not stop"))
    });
}

/// Gives a node an empty disk. Later faults begin once it has joined, and may hit it while it catches up.
fn replace_disk(cluster: &mut Cluster, rng: &mut SmallRng, node: usize) {
    cluster.count(node);
    cluster.world.replace_disk(cluster.machines[node]);
    sync_survivors(cluster);
    if rng.random() {
        start_without_join(cluster, node);
    }
    start_with_loss(cluster, rng, node);
}

/// Damages a file of a node. Later faults begin once it runs, and may hit it while its replicas are recovering.
fn damage_file(cluster: &mut Cluster, rng: &mut SmallRng, node: usize) {
    crash(cluster, rng, node, Fault::Kill, 30);
    let damage = *Damage::VARIANTS.choose(rng).expect("there are kinds of damage");
    damaged_start::inflict(cluster, rng, node, damage);
    start_with_loss(cluster, rng, node);
}

/// Starts a node that may have lost its partitions without replicas.
fn start_with_loss(cluster: &mut Cluster, rng: &mut SmallRng, node: usize) {
    for ledger in cluster.clients.ledgers.borrow().iter().filter(|ledger| ledger.borrow().may_be_single) {
        ledger.borrow_mut().is_void = true;
    }
    cluster.accepts_loss = true;
    restart(cluster, rng, node);
    cluster.expect(|cluster| cluster.nodes.of(node).shards().is_empty().then(|| format!("node {node} does not join")));
}

/// Starts an empty node as a bootstrap node. The other nodes must keep it from bootstrapping a second cluster (rule
/// G25).
pub(super) fn start_without_join(cluster: &mut Cluster, node: usize) {
    cluster.forgets_join = true;
    cluster.start(node);
    let process = cluster.nodes.of(node);
    cluster.world.run_until(Duration::from_secs(5), || process.has_failed() || process.has_started());
    assert!(process.has_failed(), "node {node} has founded a second cluster");
    cluster.world.kill(cluster.machines[node]);
}
