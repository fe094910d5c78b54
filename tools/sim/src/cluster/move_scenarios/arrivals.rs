//! Every node of the new home has all that belongs to the partition (rules V3, V4 and V9).

use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use ouzel_broker_core::Cause;

use super::stage::{SLOT, Stage, shard};
use crate::cluster::damaged_start::{self, Edit};
use crate::cluster::ledger::Kind;
use crate::cluster::{admin, nemesis};

/// Two nodes of the target arrive, and the third lacks a batch.
pub(super) fn one_node_lags() {
    let mut stage = Stage::new(4, &[3]);
    let first = stage.first.clone();
    stage.seal_with_laggard(&[(&first, &[1, 2, 3])], 2, |stage| stage.write(&first, 0, 3));
    stage.run_ms(500);
    stage.finish();
}

/// The target gets its last batch while its disk hangs, and loses power at the switch.
pub(super) fn power_cut_at_the_switch() {
    // Chance decides whether a power cut keeps a write, so the story runs with several seeds of the disk.
    for seed in 0..4 {
        let mut stage = Stage::new(4, &[1]);
        let first = stage.first.clone();
        stage.seal_with_laggard(&[(&first, &[3])], 3, |stage| (0..8).for_each(|_| stage.write(&first, 0, 1)));
        stage.cluster.world.stall_disk(stage.cluster.machines[3], Duration::from_secs(1));
        stage.cluster.world.heal_links();
        stage.until_switched();
        stage.cluster.world.disk(stage.cluster.machines[3]).reseed(seed);
        stage.cluster.world.cut_power(stage.cluster.machines[3]);
        stage.finish();
    }
}

/// The target arrives and gets an empty disk, while the seal waits for another partition.
pub(super) fn new_disk_after_the_arrival() {
    let mut stage = arrive_before_a_laggard();
    let old_id = shard(&stage.cluster.nodes, 0, 0).image().members()[&5.into()].id;
    stage.cluster.world.replace_disk(stage.cluster.machines[5]);
    stage.cut_records(5);
    stage.cluster.start(5);
    stage.until("the join", |nodes| shard(nodes, 0, 0).image().members()[&5.into()].id > old_id);
    stage.cluster.world.heal_links();
    stage.cut_records(5);
    stage.run_ms(1_500);
    stage.finish();
}

/// The target arrives and starts again, while the seal waits for another partition. Nobody hears of that start.
pub(super) fn restart_after_the_arrival() {
    let mut stage = arrive_before_a_laggard();
    stage.kill(5);
    stage.run_ms(10);
    stage.cluster.world.heal_links();
    nemesis::cut_off(&mut stage.cluster, 5);
    stage.cluster.start(5);
    stage.until_switched();
    stage.finish();
}

/// Seals two partitions together. The first has arrived at node 5, and the second waits for node 2. On a ring
/// of six, these nodes have no set in common.
fn arrive_before_a_laggard() -> Stage {
    let mut stage = Stage::new(6, &[1]);
    let (first, second) = (stage.first.clone(), stage.second.clone());
    stage.seal_with_laggard(&[(&first, &[5]), (&second, &[2])], 2, |stage| stage.write(&second, 0, 1));
    stage.run_ms(100);
    stage
}

/// Records are deleted after the last round of the copy.
pub(super) fn deletion_before_the_seal() {
    let mut stage = Stage::with_topic(4, &[1], Kind::Trimmed, Vec::new());
    let first = stage.first.clone();
    (0..15).for_each(|_| stage.write(&first, 0, 1));
    stage.seal_with_laggard(&[(&first, &[3])], 3, |stage| {
        let (nodes, ledger) = (stage.cluster.nodes.only(1), Rc::clone(&first.ledger));
        stage.cluster.clients.spawn(async move |clients| admin::delete_records(&clients, &nodes, &ledger).await);
        stage.until_clients_end();
    });
    stage.until_switched();
    stage.finish();
}

/// A producer sends nothing after the move, so the new nodes know it only from the copy.
pub(super) fn idle_producer() {
    let mut stage = Stage::new(4, &[1]);
    stage.reassign(&[1, 2, 3]);
    stage.until_switched();
    stage.finish();
}

/// The target has copied a value, and is cut off while its key is deleted and compacted.
pub(super) fn deleted_keys() {
    let mut stage = Stage::with_topic(4, &[1], Kind::Compacted, admin::configs(Kind::Compacted));
    let first = stage.first.clone();
    stage.copy_without_seal(&[(&first, &[3])]);
    nemesis::cut_off(&mut stage.cluster, 3);
    stage.cluster.world.thaw(stage.cluster.machines[0]);
    (0..30).for_each(|_| stage.write(&first, 0, 1));
    stage.run_ms(4_000);
    stage.finish();
}

/// Node 3 loses its journal after the switch, and catches up from a leader that misses the switch.
pub(super) fn catch_up_from_an_old_leader() {
    let mut stage = Stage::new(4, &[0]);
    stage.reassign(&[1, 2, 3]);
    stage.switch_without(1);
    stage.run_ms(50);
    stage.kill(3);
    // Node 1 must hear of that end, or it takes the next start for a clone.
    stage.cluster.world.heal_links();
    stage.cluster.world.cut_link(stage.cluster.machines[0], stage.cluster.machines[1]);
    stage.run_ms(210);
    stage.cut_metadata(1);
    let journals = Path::new("/data/journals");
    let names = stage.cluster.world.disk(stage.cluster.machines[3]).read_dir(journals).expect("the node has started");
    let of_slot = names.iter().filter(|name| name.ends_with(&format!("-{SLOT:04x}")));
    damaged_start::apply(
        &mut stage.cluster,
        3,
        of_slot.map(|name| Edit::RemoveDirectory(journals.join(name))).collect(),
    );
    stage.cluster.start(3);
    stage.run_ms(1_500);
    stage.finish();
}

/// The partition gets another slot. Node 3 misses the switch, but gets a batch of the new set.
pub(super) fn late_handover() {
    let mut stage = Stage::new(4, &[1, 2, 3]);
    let first = stage.first.clone();
    stage.queue(Cause::Cores { slot: 0 }, &[(&first, &[1, 2, 3])]);
    stage.until_switched();
    stage.write(&first, 0, 1);
    stage.queue(Cause::Cores { slot: SLOT }, &[(&first, &[1, 2, 3])]);
    stage.switch_without(3);
    stage.write(&first, 0, 1);
    stage.run_ms(300);
    stage.finish();
}
