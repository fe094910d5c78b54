//! Tests the runbook in `docs/guides/disaster-recovery.md`: the surviving nodes are turned into a new cluster, and
//! adding empty nodes then restores the replicas.

use std::path::Path;

use ouzel_broker::{RecoverError, StartError, Survivors};
use ouzel_broker_core::recovery::Recovery;

use super::*;

const PARTITION_COUNT: u32 = 4;

#[test]
fn one_survivor_keeps_its_records_and_locks_the_others_out() {
    let (mut nodes, topic) = cluster_with_records();
    // No node stops cleanly, so the survivor has entries that it has not applied.
    (0..3).for_each(|node| nodes.kill(node));
    let survivor = nodes.configs[0].data_dir.clone();
    let plan = recover(&survivor, false);
    assert_eq!((plan.locked_out.len(), plan.ends.len()), (2, PARTITION_COUNT as usize));
    recover(&survivor, true);
    assert!(matches!(on_host(&survivor).recover(None, |_| true), Err(RecoverError::NoMember { .. })));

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

    // A plan sets nothing aside, even if the journals are not copied yet.
    let journals = backup.join("journals");
    let partition = backup.join("partitions/0000000000000000");
    std::fs::create_dir_all(&partition).expect("created");
    std::fs::rename(&journals, journals.with_extension("away")).expect("renamed");
    std::fs::create_dir(&journals).expect("created");
    recover(&backup, false);
    assert!(partition.exists());
    std::fs::rename(journals.with_extension("away"), &journals).expect("renamed");

    recover(&backup, true);
    nodes.configs[0].data_dir = backup;
    regrow(&mut nodes, topic);
}

#[test]
fn survivors_on_two_hosts_form_one_cluster_from_their_best_replicas_and_keep_the_others() {
    let (mut nodes, topic) = cluster_with_records();
    let directories = [0, 1].map(|node| nodes.configs[node].data_dir.clone());
    let files = directories[0].with_file_name("inventories");
    nodes.stop(0);
    nodes.native(nodes.leader(topic, 0)).produced(topic, 0, &["without node 0"]);
    (1..3).for_each(|node| nodes.stop(node));

    let [first, second] = [0, 1].map(|node| on_host(&directories[node]));
    first.save_inventories(&files).expect("saved");
    assert!(matches!(second.recover(Some(&files), |_| true), Err(RecoverError::InventoryMissing { .. })));
    second.save_inventories(&files).expect("saved");
    let plans = [&first, &second, &first].map(|host| host.recover(Some(&files), |_| true).expect("recovered"));
    assert!(plans[0] == plans[1] && plans[0] == plans[2]);

    nodes.configs[2].data_dir.set_file_name("empty");
    nodes.start_all();
    await_copies(&nodes);
    let read = |partition| nodes.native(nodes.leader(topic, partition)).read_all(topic, partition, 0);
    assert_eq!(read(0), numbered(0, &["before", "without node 0"]));
    (1..PARTITION_COUNT).for_each(|partition| assert_eq!(read(partition), numbered(0, &["before"])));
    let entries = directories.iter().flat_map(|one| std::fs::read_dir(one.join("partitions")).expect("it exists"));
    let kept = entries.flatten().filter(|entry| entry.file_name().to_string_lossy().starts_with("kept-"));
    assert_eq!(kept.count(), PARTITION_COUNT as usize);
}

fn on_host(data_dir: &Path) -> Survivors {
    Survivors { data_dirs: vec![data_dir.to_owned()], peers: Vec::new() }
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

/// Runs the recovery, and returns the plan that it has shown.
fn recover(data_dir: &Path, is_confirmed: bool) -> Recovery {
    let mut shown = None;
    let outcome = until("the end of a killed node", || {
        let confirm = |plan: &Recovery| shown.replace(plan.clone()).is_none() && is_confirmed;
        Some(on_host(data_dir).recover(None, confirm))
            .filter(|outcome| !matches!(outcome, Err(RecoverError::Start(StartError::Locked { .. }))))
    });
    assert_eq!(outcome.expect("recovered").is_some(), is_confirmed);
    shown.expect("a plan")
}

/// Starts node 0 with two empty nodes, and checks that these get its records.
fn regrow(nodes: &mut Nodes, topic: TopicId) {
    (1..3).for_each(|node| nodes.configs[node].data_dir.set_file_name(format!("empty-{node}")));
    nodes.start_all();
    await_copies(nodes);
    nodes.stop(0);
    for partition in 0..PARTITION_COUNT {
        let mut leader = nodes.native(nodes.leader(topic, partition));
        leader.produced(topic, partition, &["after"]);
        assert_eq!(leader.read_all(topic, partition, 0), numbered(0, &["before", "after"]));
    }
    nodes.start(0);
    nodes.settle();
}

fn await_copies(nodes: &Nodes) {
    let admin = nodes.broker(0).addresses().admin.expect("an admin port");
    until("three copies", || {
        let now = support::http::json(admin, "/api/v1/cluster/moves");
        let is_whole = now["nodes"].as_array()?.iter().all(|node| node["copies"] == PARTITION_COUNT);
        (is_whole && now["count"] == 0).then_some(())
    });
    nodes.settle();
}
