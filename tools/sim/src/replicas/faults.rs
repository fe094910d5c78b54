//! The faults of a schedule, and the changes of its members. Each fault ends by itself.

use ouzel_broker_core::replica::{Loss, Replica, ReplicaConfig};
use ouzel_protocol::peer::{RaftKind, RaftMessage};
use ouzel_protocol::{NodeId, ReplicaId, SetId};

use super::node::{Disk, Node};
use super::world::{Event, NODES_MAX, World};

#[derive(Clone, Copy, Debug)]
pub(super) enum Fault {
    /// A process ends, and its port refuses connections.
    Kill,
    /// A node falls silent and loses its memory.
    PowerCut,
    /// All nodes lose power.
    Blackout,
    /// A node hands over and stops.
    Retire,
    /// All nodes stop in good order at the same time.
    RetireAll,
    Freeze,
    /// A node takes no records, as with a full disk.
    Unfit,
    StallDisk,
    /// A connection breaks.
    Reset,
    /// One direction of a connection delivers nothing.
    Cut,
    /// All connections of a node break.
    Isolate,
    /// A node comes back with an empty data directory.
    Empty,
    /// A program that is no member sends a message with a high commit.
    Stranger,
    /// A node comes back without the writes since its last start, and knows of the loss.
    Forget,
}

impl Fault {
    pub(super) const ALL: [Self; 14] = [
        Self::Kill,
        Self::PowerCut,
        Self::Blackout,
        Self::Retire,
        Self::RetireAll,
        Self::Freeze,
        Self::Unfit,
        Self::StallDisk,
        Self::Reset,
        Self::Cut,
        Self::Isolate,
        Self::Empty,
        Self::Stranger,
        Self::Forget,
    ];
}

/// Lets a fault hit a node, often the leader.
pub(super) fn inject(world: &mut World, fault: Fault) {
    let count = world.nodes.len();
    let node = world.leader().filter(|_| world.rng.chance(40)).unwrap_or_else(|| world.rng.index(count));
    let peer = world.rng.index(count);
    let until = world.now + world.rng.outage();
    if !world.is_awake(node) {
        return;
    }
    world.log(node, format_args!("fault {fault:?}, peer {peer}, until {until}"));
    match fault {
        Fault::Kill => restart(world, node, true),
        Fault::PowerCut => restart(world, node, false),
        Fault::Blackout if world.rng.chance(25) => (0..count).for_each(|node| restart(world, node, false)),
        Fault::Retire => retire(world, node, until),
        Fault::RetireAll if world.rng.chance(25) => (0..count).for_each(|node| retire(world, node, world.now)),
        Fault::Freeze => world.process(node).frozen_until = until,
        Fault::Unfit => world.process(node).unfit_until = until,
        Fault::StallDisk => world.process(node).disk_stalled_until = until,
        Fault::Reset => reset(world, node, peer, until),
        Fault::Cut => world.links[node][peer].cut_until = until.max(world.links[node][peer].cut_until),
        Fault::Isolate => (0..count).for_each(|peer| reset(world, node, peer, until)),
        Fault::Empty if can_lose_a_disk(world) => {
            restart(world, node, true);
            register(world, node);
            let emptied = &mut world.nodes[node];
            (emptied.config.id, emptied.plan) = (world.membership.id(node), world.membership.plan());
            emptied.disk = Disk::default();
            world.history.count("emptied directories");
        }
        Fault::Stranger if world.membership.set != SetId::METADATA => intrude(world, peer, node),
        Fault::Forget if can_forget(world, node) => {
            restart(world, node, true);
            let loss = world.rng.pick(&[Loss::LastWrites, Loss::Entries, Loss::Effects]);
            world.nodes[node].lose(loss, &world.membership.replica_set().bootstrap_nodes);
            world.history.early_acks.note_crash(node, u64::MAX, &world.nodes[node].disk);
            world.history.count("replicas in doubt");
        }
        Fault::Blackout | Fault::RetireAll | Fault::Empty | Fault::Stranger | Fault::Forget => {}
    }
}

/// Adds a node, if the set is that of the metadata.
pub(super) fn grow(world: &mut World) {
    let node = world.nodes.len();
    if world.membership.set == SetId::METADATA && node < NODES_MAX {
        register(world, node);
        let config = ReplicaConfig { id: world.membership.id(node), ..world.nodes[0].config };
        world.nodes.push(Node::new(config, world.membership.plan()));
        world.after_outage(node, Event::Start);
        world.history.count("joins");
    }
}

fn register(world: &mut World, node: usize) {
    world.membership.register(node);
    (0..world.nodes.len()).for_each(|peer| world.after_outage(peer, Event::LearnPlan));
}

/// Returns whether all planned members have the whole log. A set of one or two voters needs all of its disks.
fn can_lose_a_disk(world: &mut World) -> bool {
    let Some(leader) = world.leader() else { return false };
    let replica = &world.process(leader).replica;
    let members = replica.members().clone();
    let lag = replica.last() - replica.committed() + replica.lag_entries();
    members.voters.len() >= 3
        && lag == 0
        && world.membership.is_reached(&members)
        && !world.nodes.iter().any(Node::is_recovering)
}

/// Returns whether a node would be the only recovering one, among at least three voters that they all know. None of
/// them may have lost its disk: with two such losses of three, a set waits for its operator (`docs/guides/repair.md`).
fn can_forget(world: &mut World, node: usize) -> bool {
    let voters = world.process(node).replica.members().voters.clone();
    let have_disks = voters.iter().all(|voter| world.membership.id(voter.node().0 as usize) == *voter);
    let is_alone = world.nodes.iter().enumerate().all(|(at, other)| at == node || !other.is_recovering());
    let knows_three = |voter: &ReplicaId| {
        let state = world.nodes[voter.node().0 as usize].disk.set.state.as_ref();
        state.is_some_and(|state| state.members.voters.len() >= 3)
    };
    let are_three = voters.len() >= 3 && voters.iter().all(knows_three);
    are_three && have_disks && is_alone && world.nodes[node].plan == world.membership.plan()
}

/// Gives a replica the next message of a peer, as a heartbeat of a stranger.
fn intrude(world: &mut World, peer: usize, node: usize) {
    let Some((_, genuine)) = world.links[peer][node].queue.front().cloned() else { return };
    let from = ReplicaId::first(NodeId(NODES_MAX as u32));
    let forged = RaftMessage { kind: RaftKind::Heartbeat, from, commit: u64::MAX, entries: Vec::new(), ..genuine };
    let now = world.now;
    let now_ms = world.process(node).clock_ms(now);
    world.change(node, |replica| replica.step(now_ms, forged));
}

fn restart(world: &mut World, node: usize, is_refusing: bool) {
    if world.nodes[node].process.is_some() {
        world.crash(node, is_refusing);
        world.after_outage(node, Event::Start);
    }
}

fn retire(world: &mut World, node: usize, stops_at: u64) {
    if world.is_awake(node) {
        world.change(node, Replica::retire);
        world.at(stops_at, node, Event::Stop);
    }
}

fn reset(world: &mut World, node: usize, peer: usize, until: u64) {
    for (from, to) in [(node, peer), (peer, node)] {
        let link = &mut world.links[from][to];
        link.queue.truncate(world.rng.index(link.queue.len() + 1));
        link.down_until = until;
    }
}
