//! The verdict of an idle cluster under faults. Nothing is produced, so only a survey can find them.

use std::rc::Rc;
use std::time::Duration;

use ouzel_protocol::native::Health;

use super::ledger::Kind;
use super::nodes::{Cluster, NODE_COUNT};
use super::scenarios::{create_topic, play};

/// The node that has the fault.
const STRUCK: usize = 1;

#[test]
fn no_node_says_that_the_cluster_is_healthy_from_the_first_moment_of_a_fault() {
    type InjectFault = fn(&mut Cluster);
    let faults: [(InjectFault, &str); 5] = [
        (|cluster| cluster.world.kill(cluster.machines[STRUCK]), "node 1 "),
        (|cluster| cluster.world.freeze(cluster.machines[STRUCK]), "node 1 is not responding"),
        (|cluster| cluster.world.cut_link(cluster.machines[STRUCK], cluster.machines[2]), "node 2"),
        (|cluster| cluster.world.stall_disk(cluster.machines[STRUCK], Duration::from_secs(5)), "node 1 is hanging"),
        (|cluster| cluster.world.disk(cluster.machines[STRUCK]).set_capacity(0), "node 1 is full"),
    ];
    for (strike, words) in faults {
        play(|cluster| {
            create_topic(cluster, Kind::Plain);
            for asked in 0..NODE_COUNT {
                await_healthy(cluster);
                // Probes and fsyncs prove something for a second.
                cluster.world.run_for(Duration::from_secs(2));
                strike(cluster);
                // A node that is frozen or has ended gives no verdict.
                if let Some(Health { problems, .. }) = ask(cluster, asked) {
                    assert!(problems.iter().any(|problem| problem.what.contains(words)), "{words}: {problems:?}");
                } else {
                    assert_eq!(asked, STRUCK);
                }
                cluster.world.heal_links();
                cluster.world.thaw(cluster.machines[STRUCK]);
                cluster.world.disk(cluster.machines[STRUCK]).heal();
                cluster.start(STRUCK);
            }
        });
    }
}

#[test]
fn a_node_with_a_new_disk_is_neither_ready_nor_healthy_before_it_has_the_records() {
    play(|cluster| {
        let ledger = create_topic(cluster, Kind::Plain);
        let produced = Rc::clone(&ledger);
        cluster.clients.spawn(async move |clients| _ = clients.produce_patiently(&produced, 0, 0).await);
        cluster.settle();
        cluster.world.replace_disk(cluster.machines[STRUCK]);
        cluster.start(STRUCK);
        let nodes = Rc::clone(&cluster.nodes);
        let is_ready = || nodes.of(STRUCK).shards().first().is_some_and(|shard| shard.backlog().is_none());
        assert!(cluster.world.run_until(Duration::from_secs(30), is_ready));
        for shard in nodes.of(STRUCK).shards() {
            let ledger = ledger.borrow();
            let id = shard.image().partition(ledger.topic_id, ledger.partition).expect("a topic stays").partition_id;
            assert!(
                shard.store().offsets(id).expect("the partition is open").high_watermark.0 >= ledger.floor.end.max(1)
            );
        }
        await_healthy(cluster);
    });
}

/// Runs until the status of node 0 has a problem or a warning with these words.
#[track_caller]
pub(super) fn await_finding(cluster: &mut Cluster, words: &str) {
    let has_words = |health: Health| health.problems.iter().chain(&health.warnings).any(|one| one.what.contains(words));
    for _ in 0..50 {
        if ask(cluster, 0).is_some_and(has_words) {
            return;
        }
        cluster.world.run_for(Duration::from_millis(200));
    }
    panic!("the status does not say `{words}`: {:?}", ask(cluster, 0));
}

/// Returns the verdict of a node, unless it gives none in time.
fn ask(cluster: &mut Cluster, node: usize) -> Option<Health> {
    let mut response = cluster.nodes.of(node).shards().first()?.health();
    let mut health = None;
    cluster.world.run_until(Duration::from_secs(2), || {
        health = health.take().or_else(|| response.try_recv());
        health.is_some()
    });
    health
}

fn await_healthy(cluster: &mut Cluster) {
    cluster.settle();
    for _ in 0..100 {
        if ask(cluster, 0).is_some_and(|health| health.is_healthy()) {
            return;
        }
        cluster.world.run_for(Duration::from_millis(100));
    }
    panic!("a whole cluster is not well: {:?}", ask(cluster, 0));
}
