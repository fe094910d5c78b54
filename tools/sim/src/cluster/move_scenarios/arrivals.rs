//! Every node of the new assignment has all that belongs to the partition (rules V3, V4 and V9).

use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use ouzel_broker_core::Cause;

use super::fixture::{Fixture, SLOT, shard};
use crate::cluster::damaged_start::{self, Edit};
use crate::cluster::ledger::Kind;
use crate::cluster::{admin, nemesis};

/// Two nodes of the target arrive, and the third lacks a batch.
pub(super) fn one_node_lags() {
    let mut fixture = Fixture::new(4, &[3]);
    let first = fixture.first.clone();
    fixture.freeze_with_laggard(&[(&first, &[1, 2, 3])], 2, |fixture| fixture.write(&first, 0, 3));
    fixture.run_ms(500);
    fixture.finish();
}

/// The target gets its last batch while its disk hangs, and loses power at the cutover.
pub(super) fn power_cut_at_the_cutover() {
    // Chance decides whether a power cut keeps a write, so the scenario runs with several seeds of the disk.
    for seed in 0..4 {
        let mut fixture = Fixture::new(4, &[1]);
        let first = fixture.first.clone();
        fixture.freeze_with_laggard(&[(&first, &[3])], 3, |fixture| (0..8).for_each(|_| fixture.write(&first, 0, 1)));
        fixture.cluster.world.stall_disk(fixture.cluster.machines[3], Duration::from_secs(1));
        fixture.cluster.world.heal_links();
        fixture.until_cut_over();
        fixture.cluster.world.disk(fixture.cluster.machines[3]).reseed(seed);
        fixture.cluster.world.cut_power(fixture.cluster.machines[3]);
        fixture.finish();
    }
}

/// The target arrives and gets an empty disk, while the freeze waits for another partition.
pub(super) fn new_disk_after_the_arrival() {
    let mut fixture = arrive_before_a_laggard();
    let old_id = shard(&fixture.cluster.nodes, 0, 0).image().members()[&5.into()].id;
    fixture.cluster.world.replace_disk(fixture.cluster.machines[5]);
    fixture.cut_records(5);
    fixture.cluster.start(5);
    fixture.until("the join", |nodes| shard(nodes, 0, 0).image().members()[&5.into()].id > old_id);
    fixture.cluster.world.heal_links();
    fixture.cut_records(5);
    fixture.run_ms(1_500);
    fixture.finish();
}

/// The target arrives and starts again, while the freeze waits for another partition. Nobody hears of that start.
pub(super) fn restart_after_the_arrival() {
    let mut fixture = arrive_before_a_laggard();
    fixture.kill(5);
    fixture.run_ms(10);
    fixture.cluster.world.heal_links();
    nemesis::cut_off(&mut fixture.cluster, 5);
    fixture.cluster.start(5);
    fixture.until_cut_over();
    fixture.finish();
}

/// Freezes two partitions together. The first has arrived at node 5, and the second waits for node 2. On a ring
/// of six, these nodes have no set in common.
fn arrive_before_a_laggard() -> Fixture {
    let mut fixture = Fixture::new(6, &[1]);
    let (first, second) = (fixture.first.clone(), fixture.second.clone());
    // An empty partition would count as copied before its first round.
    fixture.write(&second, 0, 1);
    fixture.freeze_with_laggard(&[(&first, &[5]), (&second, &[2])], 2, |fixture| fixture.write(&second, 0, 1));
    fixture.run_ms(100);
    fixture
}

/// Records are deleted after the last round of the copy.
pub(super) fn deletion_before_the_freeze() {
    let mut fixture = Fixture::with_topic(4, &[1], Kind::Trimmed, Vec::new());
    let first = fixture.first.clone();
    (0..15).for_each(|_| fixture.write(&first, 0, 1));
    fixture.freeze_with_laggard(&[(&first, &[3])], 3, |fixture| {
        let (nodes, ledger) = (fixture.cluster.nodes.only(1), Rc::clone(&first.ledger));
        fixture.cluster.clients.spawn(async move |clients| admin::delete_records(&clients, &nodes, &ledger).await);
        fixture.until_clients_end();
    });
    fixture.until_cut_over();
    fixture.finish();
}

/// A producer sends nothing after the move, so the new nodes know it only from the copy.
pub(super) fn idle_producer() {
    let mut fixture = Fixture::new(4, &[1]);
    fixture.reassign(&[1, 2, 3]);
    fixture.until_cut_over();
    fixture.finish();
}

/// The target has copied a value, and is cut off while its key is deleted and compacted.
pub(super) fn deleted_keys() {
    let mut fixture = Fixture::with_topic(4, &[1], Kind::Compacted, admin::configs(Kind::Compacted));
    let first = fixture.first.clone();
    fixture.copy_without_freeze(&[(&first, &[3])]);
    nemesis::cut_off(&mut fixture.cluster, 3);
    fixture.cluster.world.thaw(fixture.cluster.machines[0]);
    (0..30).for_each(|_| fixture.write(&first, 0, 1));
    fixture.run_ms(4_000);
    fixture.finish();
}

/// Node 3 loses its journal after the cutover, and catches up from a leader that misses the cutover.
pub(super) fn catch_up_from_an_old_leader() {
    let mut fixture = Fixture::new(4, &[0]);
    fixture.reassign(&[1, 2, 3]);
    fixture.cutover_without(1);
    fixture.run_ms(50);
    fixture.kill(3);
    // Node 1 must hear of that end, or it takes the next start for a clone.
    fixture.cluster.world.heal_links();
    fixture.cluster.world.cut_link(fixture.cluster.machines[0], fixture.cluster.machines[1]);
    fixture.run_ms(210);
    fixture.cut_metadata(1);
    let journals = Path::new("/data/journals");
    let names =
        fixture.cluster.world.disk(fixture.cluster.machines[3]).read_dir(journals).expect("the node has started");
    let of_slot = names.iter().filter(|name| name.ends_with(&format!("-{SLOT:04x}")));
    damaged_start::apply(
        &mut fixture.cluster,
        3,
        of_slot.map(|name| Edit::RemoveDirectory(journals.join(name))).collect(),
    );
    fixture.cluster.start(3);
    fixture.run_ms(1_500);
    fixture.finish();
}

/// The partition gets another slot. Node 3 misses the cutover, but gets a batch of the new set.
pub(super) fn late_shard_transfer() {
    let mut fixture = Fixture::new(4, &[1, 2, 3]);
    let first = fixture.first.clone();
    fixture.queue(Cause::Cores { slot: 0 }, &[(&first, &[1, 2, 3])]);
    fixture.until_cut_over();
    fixture.write(&first, 0, 1);
    fixture.queue(Cause::Cores { slot: SLOT }, &[(&first, &[1, 2, 3])]);
    fixture.cutover_without(3);
    fixture.write(&first, 0, 1);
    fixture.run_ms(300);
    fixture.finish();
}
