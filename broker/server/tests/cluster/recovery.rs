//! The runbook of `docs/cluster-recovery.md`: one directory becomes a cluster again, and growth restores the copies.

use std::path::Path;

use ouzel_broker::{Inventory, RecoverError, StartError, recover_cluster};

use super::*;

const PARTITION_COUNT: u32 = 4;

#[test]
fn one_survivor_keeps_its_records_and_locks_the_others_out() {
    let (mut nodes, topic) = cluster_with_records();
    // No node stops cleanly, so the survivor has entries that it has not applied.
    (0..3).for_each(|node| nodes.kill(node));
    let survivor = nodes.configs[0].data_dir.clone();
    let inventory = recover(&survivor, false);
    assert_eq!((inventory.others.len(), inventory.partitions.len()), (2, PARTITION_COUNT as usize));
    recover(&survivor, true);
    assert!(matches!(recover_cluster(&survivor, |_| true), Err(RecoverError::NoMember { .. })));

    let old = nodes.configs[1].data_dir.clone();
    regrow(&mut nodes, topic);
    nodes.stop(1);
    nodes.configs[1].data_dir = old;
    // The old member either fails to start, or stays alone.
    drop(nodes.try_start(1));
    nodes.native(nodes.leader(topic, 0)).produced(topic, 0, &["without the old member"]);
}

#[test]
fn a_backup_becomes_a_cluster_without_the_later_records() {
    let (mut nodes, topic) = cluster_with_records();
    nodes.stop(0);
    let backup = nodes.configs[0].data_dir.with_file_name("backup");
    let copied = std::process::Command::new("cp").arg("-a").args([&nodes.configs[0].data_dir, &backup]).status();
    assert!(copied.expect("cp runs").success());
    nodes.native(nodes.leader(topic, 0)).produced(topic, 0, &["after the backup"]);
    (1..3).for_each(|node| nodes.stop(node));

    recover(&backup, true);
    nodes.configs[0].data_dir = backup;
    regrow(&mut nodes, topic);
}

fn cluster_with_records() -> (Nodes, TopicId) {
    let nodes = Nodes::new([2, 1, 1]);
    let topic = nodes.create("t", PARTITION_COUNT, &[]);
    for partition in 0..PARTITION_COUNT {
        nodes.native(nodes.leader(topic, partition)).produced(topic, partition, &["before"]);
    }
    // A majority without node 0 may have acknowledged a batch.
    std::thread::sleep(Duration::from_millis(500));
    (nodes, topic)
}

/// Runs the recovery, and returns the inventory that it has shown.
fn recover(data_dir: &Path, is_confirmed: bool) -> Inventory {
    let mut shown = None;
    let outcome = until("the end of a killed node", || {
        let confirm = |inventory: &Inventory| shown.replace(inventory.clone()).is_none() && is_confirmed;
        Some(recover_cluster(data_dir, confirm))
            .filter(|outcome| !matches!(outcome, Err(RecoverError::Start(StartError::Locked { .. }))))
    });
    assert_eq!(outcome.expect("recovered").is_some(), is_confirmed);
    shown.expect("an inventory")
}

/// Starts node 0 with two empty nodes, and checks that these get its records.
fn regrow(nodes: &mut Nodes, topic: TopicId) {
    (1..3).for_each(|node| nodes.configs[node].data_dir.set_file_name(format!("empty-{node}")));
    nodes.start_all();
    let admin = nodes.broker(0).addresses().admin.expect("an admin port");
    until("three copies", || {
        let now = support::http::json(admin, "/api/v1/cluster/moves");
        let is_whole = now["nodes"].as_array()?.iter().all(|node| node["copies"] == PARTITION_COUNT);
        (is_whole && now["count"] == 0).then_some(())
    });
    nodes.settle();
    nodes.stop(0);
    for partition in 0..PARTITION_COUNT {
        let mut leader = nodes.native(nodes.leader(topic, partition));
        leader.produced(topic, partition, &["after"]);
        assert_eq!(leader.read_all(topic, partition, 0), numbered(0, &["before", "after"]));
    }
    nodes.start(0);
    nodes.settle();
}
