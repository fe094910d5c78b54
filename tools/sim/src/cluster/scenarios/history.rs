//! Old snapshots and copies of data directories (rule G27).

use std::time::Duration;

use ouzel_protocol::mutation::Mutation;
use ouzel_protocol::{NodeId, ReplicaId};
use ouzel_runtime::sim::SimDisk;

use super::damaged_starts::write;
use super::{await_leader, create_topic, isolate, play};
use crate::cluster::clients::SharedLedger;
use crate::cluster::events;
use crate::cluster::ledger::Kind;
use crate::cluster::nodes::Cluster;

/// Time in which a node makes a step, and its peers store it.
const STEP_TIME: Duration = Duration::from_secs(3);

/// Rule G27. Only the nodes 0 and 1 had the last records.
#[test]
fn a_node_on_an_old_snapshot_elects_no_leader_however_often_it_starts() {
    Mutation::HistoryNotChecked.assert_caught_by(|| lose_records_to_a_snapshot(false));
}

#[test]
fn the_hello_refuses_an_old_snapshot_whose_startup_check_has_reached_no_peer() {
    lose_records_to_a_snapshot(true);
}

fn lose_records_to_a_snapshot(is_isolated: bool) {
    play(|cluster| {
        let ledger = create_topic(cluster, Kind::Plain);
        let old = snapshot(cluster, 1);
        write_and_step(cluster, &ledger);
        cluster.world.cut_power(cluster.machines[2]);
        write_and_step(cluster, &ledger);
        cluster.world.kill(cluster.machines[0]);
        cluster.world.restore_disk(cluster.machines[1], &old);
        events::count(events::MISTAKE, 1);
        cluster.may_refuse = Some(1);

        cluster.start(2);
        if is_isolated {
            isolate(cluster, 1);
        }
        for _ in 0..4 {
            cluster.start(1);
            cluster.world.run_for(STEP_TIME);
            assert!(cluster.led(1).is_empty() && cluster.led(2).is_empty());
            cluster.world.heal_links();
        }
        cluster.start(0);
        assert_eq!(new_members(cluster), [1]);
    });
}

#[test]
fn power_cuts_in_starts_and_a_full_disk_make_no_new_member() {
    play(|cluster| {
        let ledger = create_topic(cluster, Kind::Plain);
        cluster.world.kill(cluster.machines[2]);
        let disk = cluster.world.disk(cluster.machines[1]);
        for disk_events in (1..400).step_by(7) {
            cluster.world.cut_power(cluster.machines[1]);
            cluster.world.run_for(STEP_TIME);
            disk.cut_power_after(disk_events);
            cluster.start(1);
            cluster.world.run_for(Duration::from_millis(1_200));
        }
        disk.spare();
        (1..3).for_each(|node| cluster.start(node));
        cluster.settle();

        disk.fill_at_nth(1);
        write_and_step(cluster, &ledger);
        cluster.world.kill(cluster.machines[1]);
        cluster.start(1);
        cluster.world.run_for(STEP_TIME);
        disk.heal();
        assert!(new_members(cluster).is_empty());
    });
}

/// Only the last copy has the last records.
#[test]
fn copies_of_all_directories_are_the_cluster_even_if_their_ages_differ() {
    play(|cluster| {
        let ledger = create_topic(cluster, Kind::Plain);
        let copies = [0, 1, 2].map(|node| {
            write_and_step(cluster, &ledger);
            cluster.world.kill(cluster.machines[node]);
            let copy = snapshot(cluster, node);
            cluster.start(node);
            cluster.settle();
            copy
        });
        (0..3).for_each(|node| cluster.world.copy_disk(cluster.machines[node], &copies[node]));
        events::expect_damage();

        (0..2).for_each(|node| cluster.start(node));
        cluster.world.run_for(STEP_TIME);
        assert!(cluster.nodes.shards().is_empty(), "two copies wait for the third");
        cluster.start(2);
        assert!(new_members(cluster).is_empty());
    });
}

#[test]
fn a_majority_on_old_snapshots_waits_until_the_operator_restores_the_cluster() {
    play(|cluster| {
        let ledger = create_topic(cluster, Kind::Plain);
        let old = [0, 1].map(|node| snapshot(cluster, node));
        write_and_step(cluster, &ledger);
        (0..2).for_each(|node| cluster.world.restore_disk(cluster.machines[node], &old[node]));
        (0..2).for_each(|node| cluster.start(node));
        cluster.world.run_for(3 * STEP_TIME);
        assert!((0..3).all(|node| cluster.led(node).is_empty()));

        // A copy has the effect of `--restored`.
        let newest = snapshot(cluster, 2);
        cluster.world.copy_disk(cluster.machines[2], &newest);
        events::expect_damage();
        cluster.start(2);
        assert!(new_members(cluster).is_empty());
    });
}

fn snapshot(cluster: &Cluster, node: usize) -> SimDisk {
    cluster.world.disk(cluster.machines[node]).snapshot()
}

fn write_and_step(cluster: &mut Cluster, ledger: &SharedLedger) {
    let leader = await_leader(cluster, ledger, None);
    write(cluster, ledger, leader);
    cluster.world.run_for(STEP_TIME);
}

/// Waits until the cluster is whole, and returns the nodes that have joined a second time.
fn new_members(cluster: &mut Cluster) -> Vec<u32> {
    cluster.settle();
    let image = cluster.nodes.shards()[0].image();
    (0..3).filter(|node| image.members()[&NodeId(*node)].id != ReplicaId::first(NodeId(*node))).collect()
}
