//! The old assignment stops, and names a final end and epoch (rules V1, V2 and V6).

use std::time::Duration;

use ouzel_broker_core::Command;
use ouzel_protocol::LeaderEpoch;

use super::fixture::{Fixture, shard};
use crate::cluster::ledger::Kind;

/// Node 2 misses the freeze, and wins the election in the old set after the cutover.
pub(super) fn successor_with_old_metadata() {
    let mut fixture = Fixture::new(4, &[1, 2, 3]);
    let first = fixture.first.clone();
    fixture.reassign(&[0]);
    fixture.until("the copy", |nodes| shard(nodes, 0, 0).image().begun_move(first.id).is_some());
    fixture.withhold_next_step(2);
    fixture.until_cut_over();
    fixture.write(&first, 0, 0);
    fixture.kill(1);
    fixture.run_ms(200);
    fixture.write(&first, 1, 2);
    fixture.finish();
}

/// A consumer asks the old assignment, which misses the cutover, after the new one has taken a batch.
pub(super) fn read_at_the_old_assignment() {
    let mut fixture = Fixture::new(4, &[3]);
    fixture.reassign(&[1]);
    fixture.cutover_without(3);
    fixture.write(&fixture.first.clone(), 0, 1);
    fixture.read(3);
    fixture.finish();
}

/// The only copy has acknowledged a batch that it would sync much later.
pub(super) fn unsynced_batch() {
    let configs = [("ouzel.durability", "written"), ("ouzel.flush.interval.ms", "10000")];
    let configs = configs.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
    let mut fixture = Fixture::with_topic(4, &[3], Kind::Plain, configs);
    // The first batch is synced with the creation of the partition. That sync must not include the second one.
    fixture.run_ms(100);
    fixture.write(&fixture.first.clone(), 0, 3);
    fixture.reassign(&[1]);
    fixture.until_cut_over();
    fixture.finish();
}

/// The cutover of a lifted freeze arrives under the next one, while the target lacks a batch.
pub(super) fn late_cutover() {
    let mut fixture = Fixture::new(4, &[1]);
    let first = fixture.first.clone();
    fixture.freeze_with_laggard(&[(&first, &[3])], 3, |fixture| fixture.write(&first, 0, 1));
    let freeze = shard(&fixture.cluster.nodes, 0, 0).image().freeze(first.id).expect("it is sealed");
    fixture.until_everywhere("the next seal", |image| image.freeze(first.id) > Some(freeze));
    fixture.change(Command::EndMoves { freeze, epochs: vec![(first.id, LeaderEpoch(0))] });
    fixture.finish();
}

/// Two nodes take batches of one partition, one after the other.
pub(super) fn two_assignments() {
    let mut fixture = Fixture::new(4, &[1]);
    fixture.move_and_write(&[2]);
    fixture.finish();
}

/// The old set elects twice between the end and the cutover.
pub(super) fn elections_under_the_freeze() {
    let mut fixture = Fixture::new(6, &[1, 2, 3, 4, 0]);
    let (first, set) = (fixture.first.clone(), fixture.set());
    fixture.freeze_with_laggard(&[(&first, &[5])], 5, |fixture| fixture.write(&first, 0, 1));
    fixture.run_ms(50);
    for leader in [1, 2] {
        fixture.kill(leader);
        fixture.until_led(set, &[leader + 1]);
    }
    fixture.run_ms(10);
    fixture.learn_epochs();
    fixture.cluster.world.heal_links();
    fixture.until_cut_over();
    fixture.write(&first, 0, 5);
    fixture.finish();
}

/// The old set elects twice after the cutover. Node 4 hears of that, but cannot store any metadata.
pub(super) fn elections_after_the_cutover() {
    let mut fixture = Fixture::new(5, &[1, 2, 3]);
    let set = fixture.set();
    fixture.cluster.world.stall_disk(fixture.cluster.machines[4], Duration::from_secs(10));
    fixture.reassign(&[0]);
    fixture.until_cut_over();
    fixture.run_ms(100);
    for (leader, others) in [(1, [2, 3]), (2, [1, 3])] {
        fixture.kill(leader);
        fixture.until_led(set, &others);
        fixture.cluster.start(leader);
        fixture.run_ms(1_000);
    }
    fixture.learn_epochs();
    fixture.write(&fixture.first.clone(), 0, 0);
    fixture.finish();
}
