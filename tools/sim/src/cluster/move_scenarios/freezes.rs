//! The old home stops, and names a final end and epoch (rules V1, V2 and V6).

use std::time::Duration;

use ouzel_broker_core::Command;
use ouzel_protocol::LeaderEpoch;

use super::stage::{Stage, shard};
use crate::cluster::ledger::Kind;

/// Node 2 misses the seal, and wins the election in the old set after the switch.
pub(super) fn successor_with_old_metadata() {
    let mut stage = Stage::new(4, &[1, 2, 3]);
    let first = stage.first.clone();
    stage.reassign(&[0]);
    stage.until("the copy", |nodes| shard(nodes, 0, 0).image().begun_move(first.id).is_some());
    stage.withhold_next_step(2);
    stage.until_switched();
    stage.write(&first, 0, 0);
    stage.kill(1);
    stage.run_ms(200);
    stage.write(&first, 1, 2);
    stage.finish();
}

/// A consumer asks the old home, which misses the switch, after the new one has taken a batch.
pub(super) fn read_at_the_old_home() {
    let mut stage = Stage::new(4, &[3]);
    stage.reassign(&[1]);
    stage.switch_without(3);
    stage.write(&stage.first.clone(), 0, 1);
    stage.read(3);
    stage.finish();
}

/// The only copy has acknowledged a batch that it would sync much later.
pub(super) fn unsynced_batch() {
    let configs = [("ouzel.durability", "written"), ("ouzel.flush.interval.ms", "10000")];
    let configs = configs.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
    let mut stage = Stage::with_topic(4, &[3], Kind::Plain, configs);
    // The first batch is synced with the creation of the partition. That sync must not include the second one.
    stage.run_ms(100);
    stage.write(&stage.first.clone(), 0, 3);
    stage.reassign(&[1]);
    stage.until_switched();
    stage.finish();
}

/// The switch of a lifted seal arrives under the next one, while the target lacks a batch.
pub(super) fn late_switch() {
    let mut stage = Stage::new(4, &[1]);
    let first = stage.first.clone();
    stage.seal_with_laggard(&[(&first, &[3])], 3, |stage| stage.write(&first, 0, 1));
    let seal = shard(&stage.cluster.nodes, 0, 0).image().seal(first.id).expect("it is sealed");
    stage.until_everywhere("the next seal", |image| image.seal(first.id) > Some(seal));
    stage.change(Command::EndMoves { seal, epochs: vec![(first.id, LeaderEpoch(0))] });
    stage.finish();
}

/// Two nodes take batches of one partition, one after the other.
pub(super) fn two_homes() {
    let mut stage = Stage::new(4, &[1]);
    stage.move_and_write(&[2]);
    stage.finish();
}

/// The old set elects twice between the end and the switch.
pub(super) fn elections_under_the_seal() {
    let mut stage = Stage::new(6, &[1, 2, 3, 4, 0]);
    let (first, set) = (stage.first.clone(), stage.set());
    stage.seal_with_laggard(&[(&first, &[5])], 5, |stage| stage.write(&first, 0, 1));
    stage.run_ms(50);
    for leader in [1, 2] {
        stage.kill(leader);
        stage.until_led(set, &[leader + 1]);
    }
    stage.run_ms(10);
    stage.learn_epochs();
    stage.cluster.world.heal_links();
    stage.until_switched();
    stage.write(&first, 0, 5);
    stage.finish();
}

/// The old set elects twice after the switch. Node 4 hears of that, but cannot store any metadata.
pub(super) fn elections_after_the_switch() {
    let mut stage = Stage::new(5, &[1, 2, 3]);
    let set = stage.set();
    stage.cluster.world.stall_disk(stage.cluster.machines[4], Duration::from_secs(10));
    stage.reassign(&[0]);
    stage.until_switched();
    stage.run_ms(100);
    for (leader, others) in [(1, [2, 3]), (2, [1, 3])] {
        stage.kill(leader);
        stage.until_led(set, &others);
        stage.cluster.start(leader);
        stage.run_ms(1_000);
    }
    stage.learn_epochs();
    stage.write(&stage.first.clone(), 0, 0);
    stage.finish();
}
