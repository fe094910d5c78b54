//! Tests nodes that start on copied or cloned data directories (rule G27). Copies of all directories can form the
//! cluster again at new addresses, but a copy must not start while its original is running, and an old snapshot must
//! not pass for the current directory.

use std::process::Command;

use crate::nodes::{Nodes, until};

#[test]
fn copies_of_all_directories_form_the_cluster_at_new_addresses() {
    let mut originals = Nodes::new([2, 1, 1]);
    let topic = originals.create("t", 1, &[]);
    originals.native(originals.leader(topic, 0)).produced(topic, 0, &["before"]);
    (0..3).for_each(|node| originals.stop(node));

    let mut copies = copies_of(&originals);
    copies.start_all();
    let mut leader = copies.native(copies.leader(topic, 0));
    leader.produced(topic, 0, &["after"]);
    assert_eq!(leader.read_all(topic, 0, 0), crate::numbered(0, &["before", "after"]));
}

#[test]
fn neither_copies_nor_a_clone_start_beside_their_originals() {
    let mut originals = Nodes::new([1; 3]);
    (0..3).for_each(|node| originals.stop(node));
    let copies = copies_of(&originals);
    let mut clones = copies_of(&originals);
    // With this flag, a copy looks like a clone of the block device.
    clones.configs[1].cluster.is_moved = true;
    originals.start_all();

    let configs = copies.configs.iter().chain([&clones.configs[1]]).cloned();
    let starts: Vec<_> = configs.map(|config| std::thread::spawn(|| crate::support::try_start(config))).collect();
    for start in starts {
        let refusal = start.join().expect("no panic").expect_err("the original runs").to_string();
        assert!(refusal.contains("is running"), "{refusal}");
    }
    originals.settle();
}

#[test]
fn a_snapshot_from_before_the_growth_gives_way_to_the_nodes_that_it_does_not_know() {
    let mut nodes = Nodes::unstarted([1; 3]);
    nodes.configs[0].cluster.join.clear();
    nodes.start(0);
    nodes.stop(0);
    let old = nodes.configs[0].data_dir.with_file_name("old");
    assert!(Command::new("cp").arg("-a").args([&nodes.configs[0].data_dir, &old]).status().expect("cp runs").success());
    nodes.start_all();
    nodes.stop(0);

    nodes.configs[0].data_dir = old;
    until("the refusal", || {
        let started = crate::support::try_start(nodes.configs[0].clone());
        // A node that has started gets the next call of a peer meanwhile.
        std::thread::sleep(std::time::Duration::from_millis(300));
        started.err().filter(|refusal| refusal.to_string().contains("old disk snapshot"))
    });
}

/// Returns nodes with other addresses, and with copies of the directories.
fn copies_of(originals: &Nodes) -> Nodes {
    let copies = Nodes::unstarted(originals.configs.each_ref().map(|config| config.shards));
    for (from, to) in originals.configs.iter().zip(&copies.configs) {
        assert!(Command::new("cp").arg("-a").args([&from.data_dir, &to.data_dir]).status().expect("cp runs").success());
    }
    copies
}
