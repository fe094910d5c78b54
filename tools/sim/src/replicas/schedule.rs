//! The course of one schedule: proposals under a drawn subset of the faults, the recovery, and a last trial of the
//! healthy set.

use ouzel_broker_core::replica::Replica;
use ouzel_protocol::peer::Payload;

use super::faults::{self, Fault};
use super::history::Counts;
use super::node::Node;
use super::rng::{MS, SECOND};
use super::world::{Event, World};

/// Time in which a set must be whole again after its last fault has begun.
const RECOVERY_MAX: u64 = 15 * SECOND;
/// Time in which a healthy set replaces a leader whose port refuses connections.
const KILL_GAP_MAX: u64 = 100 * MS;
/// The same with five voters, where two successors may lack entries and let their turns pass.
const KILL_GAP_OF_FIVE_MAX: u64 = 400 * MS;
/// Time in which a healthy set replaces a silent leader.
const SILENCE_GAP_MAX: u64 = SECOND;

/// Plays a schedule. Returns its counts and a hash of its course. Panics if a promise is broken.
pub(super) fn play(seed: u64, is_verbose: bool) -> (Counts, u64) {
    let mut world = World::new(seed, is_verbose);
    disturb(&mut world);
    world.rng.is_calm = true;
    // An idle set must recover too, so the first proposal comes afterwards.
    await_state(&mut world, RECOVERY_MAX, "whole set", is_whole);
    commit_everywhere(&mut world);
    if world.nodes.len() >= 3 && world.rng.chance(25) {
        // The longest fault is a stop that begins late.
        world.run(4 * SECOND);
        commit_everywhere(&mut world);
        match world.rng.below(5) {
            0 => roll_back_a_follower(&mut world),
            3 => crash_a_majority(&mut world),
            4 => stop_all(&mut world),
            kind => fail_over(&mut world, kind == 1),
        }
    }
    (world.history.counts, world.trace)
}

fn disturb(world: &mut World) {
    let faults: Vec<Fault> = Fault::ALL.into_iter().filter(|_| world.rng.chance(40)).collect();
    let fault_percent = world.rng.pick(&[5, 15, 40]);
    let pause_max = world.rng.pick(&[40 * MS, 150 * MS, 300 * MS]);
    let load_percent = world.rng.pick(&[10, 40, 80]);
    let node_count = world.rng.pick(&[1, 2, 3, 3, 3, 4, 5, 5, 6]);
    for _ in 0..60 {
        // Short pauses let a fault hit the work that the step before has caused.
        let longest = world.rng.pick(&[MS, pause_max, pause_max]);
        let pause = world.rng.below(longest);
        world.run(pause);
        if world.rng.chance(load_percent) {
            for _ in 0..world.rng.pick(&[1, 1, 1, 4]) {
                (0..world.nodes.len()).for_each(|node| world.propose(node));
            }
        }
        if !faults.is_empty() && world.rng.chance(fault_percent) {
            let fault = world.rng.pick(&faults);
            faults::inject(world, fault);
        }
        if world.nodes.len() < node_count && world.rng.chance(20) {
            faults::grow(world);
        }
    }
}

/// Lets time pass until `is_reached` returns true.
fn await_state(world: &mut World, within: u64, name: &str, mut is_reached: impl FnMut(&mut World) -> bool) {
    let end = world.now + within;
    while !is_reached(world) {
        assert!(world.now < end, "no {name} after {} ms", within / MS);
        world.run(20 * MS);
    }
}

/// Returns whether a leader serves reads, and all planned members have applied its log and every acknowledged entry.
fn is_whole(world: &mut World) -> bool {
    let Some(leader) = world.leader().and_then(|node| world.nodes[node].process.as_ref()) else { return false };
    let has_caught_up = |node: &Node| {
        node.process.as_ref().is_some_and(|process| {
            process.is_idle()
                && !process.replica.is_recovering()
                && process.replica.applied() == leader.replica.last()
                && process.written.content >= world.history.last_acknowledged()
                && world.membership.is_reached(process.replica.members())
        })
    };
    leader.replica.has_lease(leader.clock_ms(world.now))
        && leader.replica.lag_entries() == 0
        && leader.replica.in_sync().count() == leader.replica.members().voters.len()
        && world.nodes.iter().all(has_caught_up)
}

fn commit(world: &mut World, within: u64) {
    let before = world.history.last_acknowledged();
    await_state(world, within, "acknowledgement", |world| {
        let is_done = world.history.last_acknowledged() > before;
        if let Some(leader) = world.leader().filter(|_| !is_done) {
            world.propose(leader);
        }
        is_done
    });
}

fn commit_everywhere(world: &mut World) {
    commit(world, RECOVERY_MAX);
    await_state(world, RECOVERY_MAX, "whole set", is_whole);
}

/// Ends the leader for good while an entry is on its way.
fn fail_over(world: &mut World, is_refusing: bool) {
    let leader = world.leader().expect("the set is whole");
    world.propose(leader);
    world.log(leader, format_args!("fault: ends for good"));
    world.crash(leader, is_refusing);
    let kill_gap_max = if world.nodes.len() < 5 { KILL_GAP_MAX } else { KILL_GAP_OF_FIVE_MAX };
    commit(world, if is_refusing { kill_gap_max } else { SILENCE_GAP_MAX });
    world.history.count("timed fail-overs");
}

/// Crashes all voters but one before they have synced an entry that was acknowledged early (rule G35). The survivor
/// keeps running or stops cleanly, and is out of reach for a while. One of the others may crash a second time.
fn crash_a_majority(world: &mut World) {
    let leader = world.leader().expect("the set is whole");
    let voters = &world.process(leader).replica.members().voters;
    let mut victims: Vec<_> = voters.iter().map(|voter| voter.node().0 as usize).collect();
    let survivor = victims.swap_remove(world.rng.index(victims.len()));
    let Some((index, body)) = acknowledge_early(world, leader, &victims) else { return };

    world.log(survivor, format_args!("fault: all other voters crash"));
    let is_refusing = world.rng.chance(50);
    for victim in &victims {
        crash_for_a_while(world, *victim, is_refusing);
    }
    if world.rng.chance(30) {
        stop(world, survivor);
    }
    let reachable_at = world.now + world.rng.below(4 * SECOND);
    for victim in &victims {
        world.links[survivor][*victim].down_until = reachable_at;
        world.links[*victim][survivor].down_until = reachable_at;
    }

    world.run(SECOND);
    if world.rng.chance(30) {
        crash_for_a_while(world, victims[0], is_refusing);
    }
    commit_everywhere(world);
    assert!(world.history.has_applied(index, &body), "entry {index} was lost, although node {survivor} had it");
    world.history.count("crashed majorities with a survivor");
}

/// Stops all nodes in good order before they have synced an entry that was acknowledged early (rule G34).
fn stop_all(world: &mut World) {
    let leader = world.leader().expect("the set is whole");
    let nodes: Vec<_> = (0..world.nodes.len()).collect();
    let Some((index, body)) = acknowledge_early(world, leader, &nodes) else { return };

    for node in nodes {
        stop(world, node);
    }
    world.run(SECOND);
    commit_everywhere(world);
    assert!(world.history.has_applied(index, &body), "entry {index} was lost, although no node crashed");
}

/// Stalls the disks of `stalled`, and proposes a few entries. Returns the index and the body of the last one if it is
/// acknowledged early.
fn acknowledge_early(world: &mut World, leader: usize, stalled: &[usize]) -> Option<(u64, Payload)> {
    let stalled_until = world.now + 50 * MS;
    for node in stalled {
        world.process(*node).disk_stalled_until = stalled_until;
    }
    (0..4).for_each(|_| world.propose(leader));
    let (_, index, body) = world.process(leader).proposals.back()?.clone();
    world.run(20 * MS);
    (world.process(leader).replica.received() >= index).then_some((index, body))
}

fn stop(world: &mut World, node: usize) {
    world.change(node, Replica::retire);
    world.at(world.now, node, Event::Stop);
}

fn crash_for_a_while(world: &mut World, node: usize, is_refusing: bool) {
    world.crash(node, is_refusing);
    let starts_at = world.now + world.rng.below(SECOND);
    world.at(starts_at, node, Event::Start);
}

/// Starts a follower from an old image of its disk (rule G7). A new leader knows of no loss, and refills the log.
fn roll_back_a_follower(world: &mut World) {
    let mut images: Vec<_> = world.nodes.iter().map(|node| node.disk.clone()).collect();
    commit_everywhere(world);
    let node = (world.leader().expect("the set is whole") + 1) % world.nodes.len();
    world.crash(node, true);
    world.nodes[node].disk = images.swap_remove(node);
    world.at(world.now, node, Event::Start);
    world.run(0);
    await_state(world, RECOVERY_MAX, "whole set", is_whole);
    commit(world, RECOVERY_MAX);
    world.history.count("old disk images");
}
