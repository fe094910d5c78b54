//! Scripted damage to the files that a start needs. No start gets a flag, and no acknowledged record may be lost.

use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use ouzel_protocol::mutation::Mutation;
use rand::SeedableRng;
use rand::rngs::SmallRng;
use strum::VariantArray;

use super::{await_clients, await_leader, create_topic, isolate, play};
use crate::cluster::admin;
use crate::cluster::clients::SharedLedger;
use crate::cluster::damaged_start::{self, Damage};
use crate::cluster::ledger::Kind;
use crate::cluster::nodes::Cluster;

#[test]
fn a_node_heals_after_each_kind_of_damage_and_then_removes_the_files_that_it_has_set_aside() {
    play(|cluster| {
        let rng = &mut SmallRng::seed_from_u64(1);
        let ledger = create_topic(cluster, Kind::Plain);
        for &damage in Damage::VARIANTS {
            let leader = await_leader(cluster, &ledger, None);
            write(cluster, &ledger, leader);
            cluster.world.kill(cluster.machines[leader]);
            damaged_start::inflict(cluster, rng, leader, damage);
            cluster.start(leader);
            cluster.settle();
        }
        cluster.expect(|cluster| (0..3).any(|node| has_set_aside(cluster, node)).then(|| "files stay".to_owned()));
    });
}

/// Each round draws the log start and the lost commit. In some, the log start is inside a lost batch.
#[test]
fn a_replica_heals_wherever_its_log_start_is() {
    play(|cluster| {
        let rng = &mut SmallRng::seed_from_u64(1);
        let ledger = create_topic(cluster, Kind::Trimmed);
        for _ in 0..20 {
            let leader = await_leader(cluster, &ledger, None);
            write(cluster, &ledger, leader);
            let (nodes, trimmed) = (Rc::clone(&cluster.nodes), Rc::clone(&ledger));
            cluster.clients.spawn(async move |clients| admin::delete_records(&clients, &nodes, &trimmed).await);
            await_clients(cluster);
            write(cluster, &ledger, leader);

            cluster.world.kill(cluster.machines[2]);
            damaged_start::inflict(cluster, rng, 2, Damage::ZeroedCommit);
            cluster.start(2);
            cluster.settle();
        }
    });
}

#[test]
fn a_node_with_a_full_disk_replaces_its_damaged_metadata_log() {
    play(|cluster| {
        create_topic(cluster, Kind::Plain);
        cluster.world.kill(cluster.machines[1]);
        damaged_start::inflict(cluster, &mut SmallRng::seed_from_u64(1), 1, Damage::ZeroedMetadataLog);
        let disk = cluster.world.disk(cluster.machines[1]);
        disk.fill_at_nth(1);
        cluster.start(1);
        cluster.expect(|cluster| cluster.nodes.of(1).shards().is_empty().then(|| "node 1 waits".to_owned()));
        disk.heal();
    });
}

/// The bootstrap node's checkpoint is from the time when it was the only voter.
#[test]
fn a_bootstrap_node_with_a_zeroed_journal_does_not_lead_alone() {
    play(|cluster| {
        cluster.machines.clone().into_iter().for_each(|machine| cluster.world.kill(machine));
        let edits = damaged_start::zeroed_journals(cluster, 0);
        damaged_start::apply(cluster, 0, edits);
        cluster.start(0);
        cluster.world.run_for(Duration::from_secs(4));
        assert_eq!(cluster.led(0), []);
        (1..3).for_each(|node| cluster.start(node));
    });
}

/// Only the leader and the damaged node had the records.
#[test]
fn a_damaged_node_waits_for_the_last_replica_and_keeps_its_files_meanwhile() {
    play(|cluster| {
        let ledger = create_topic(cluster, Kind::Plain);
        let leader = await_leader(cluster, &ledger, None);
        let damaged = (leader + 1) % 3;
        let behind = (leader + 2) % 3;
        isolate(cluster, behind);
        write(cluster, &ledger, leader);
        cluster.world.kill(cluster.machines[leader]);
        cluster.world.kill(cluster.machines[damaged]);
        damaged_start::inflict(cluster, &mut SmallRng::seed_from_u64(1), damaged, Damage::ZeroedCheckpoints);
        cluster.world.heal_links();
        for _ in 0..2 {
            cluster.world.cut_power(cluster.machines[damaged]);
            cluster.start(damaged);
            cluster.world.run_for(Duration::from_secs(4));
            assert!(cluster.led(behind).is_empty() && cluster.led(damaged).is_empty());
            assert!(has_set_aside(cluster, damaged));
        }
        cluster.start(leader);
    });
}

#[test]
fn two_nodes_that_are_damaged_at_the_same_time_both_heal() {
    let pairs =
        [[Damage::ZeroedCommit, Damage::ZeroedMetadataLog], [Damage::ZeroedCheckpoints, Damage::ShortJournalFile]];
    play(|cluster| {
        let rng = &mut SmallRng::seed_from_u64(1);
        let ledger = create_topic(cluster, Kind::Plain);
        for pair in pairs {
            let leader = await_leader(cluster, &ledger, None);
            write(cluster, &ledger, leader);
            (0..3).for_each(|node| cluster.world.kill(cluster.machines[node]));
            pair.into_iter().enumerate().for_each(|(node, damage)| damaged_start::inflict(cluster, rng, node, damage));
            (0..3).for_each(|node| cluster.start(node));
            cluster.settle();
        }
    });
}

/// Rule G18. The node with the old log is the preferred leader of the metadata.
#[test]
fn a_node_with_an_old_metadata_log_copies_the_metadata_before_it_takes_part() {
    Mutation::OldMetadataLogTrusted.assert_caught_by(|| {
        play(|cluster| {
            let backup = damaged_start::backup_of_metadata(cluster, 0);
            let nodes = Rc::clone(&cluster.nodes);
            cluster.clients.spawn(async move |clients| drop(admin::create(&clients, &nodes, Kind::Plain, 1).await));
            cluster.settle();
            cluster.world.run_for(Duration::from_millis(200));
            let version = cluster.nodes.of(0).shards()[0].image().version();
            (0..3).for_each(|node| cluster.world.kill(cluster.machines[node]));
            damaged_start::apply(cluster, 0, backup);
            (0..3).for_each(|node| cluster.start(node));
            cluster.expect(|cluster| cluster.nodes.of(0).shards().is_empty().then(|| "node 0 waits".to_owned()));
            assert!(cluster.nodes.of(0).shards()[0].image().version() >= version);
        })
    });
}

/// Writes a few batches, and waits until the journals have synced them.
pub(super) fn write(cluster: &mut Cluster, ledger: &SharedLedger, leader: usize) {
    let ledger = Rc::clone(ledger);
    cluster.clients.spawn(async move |clients| {
        for _ in 0..5 {
            clients.produce_patiently(&ledger, 0, leader).await;
        }
    });
    await_clients(cluster);
    cluster.world.run_for(Duration::from_millis(300));
}

fn has_set_aside(cluster: &Cluster, node: usize) -> bool {
    let disk = cluster.world.disk(cluster.machines[node]);
    let names = |directory| disk.read_dir(Path::new(directory)).expect("the node has started");
    ["/data", "/data/journals", "/data/partitions"]
        .into_iter()
        .flat_map(names)
        .any(|name| name.starts_with("set-aside"))
}
