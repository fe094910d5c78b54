//! The verdict of an idle cluster under faults. Nothing is produced, so only a survey can find them.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use ouzel_broker::admin::LogQuery;
use ouzel_protocol::native::Health;
use ouzel_runtime::sync::oneshot;

use super::ledger::{Kind, Ledger};
use super::nodes::{Cluster, NODE_COUNT};
use super::scenarios::{create_topic, play, play_with_shards};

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

/// The third node relays the calls between the other two, so neither of them mistakes the other for dead. Each of the
/// three links is cut in turn, because the partition may have any leader.
#[test]
fn a_cut_link_is_a_problem_but_makes_no_partition_leaderless_and_hides_no_node() {
    for (one, other, shards) in [(0, 1, [1, 1, 1]), (0, 2, [2, 2, 2]), (1, 2, [1, 2, 1])] {
        play_with_shards(shards, |cluster| {
            let ledger = create_topic(cluster, Kind::Plain);
            let Ledger { topic_id, partition, .. } = *ledger.borrow();
            await_healthy(cluster);

            cluster.world.cut_link(cluster.machines[one], cluster.machines[other]);
            cluster.world.cut_link(cluster.machines[other], cluster.machines[one]);
            // This is long enough for both nodes to give up on the link.
            cluster.world.run_for(Duration::from_secs(12));

            for asked in 0..NODE_COUNT {
                let health = ask(cluster, asked).expect("a running node gives its status");
                assert_only_link_is_cut(&health, one, other);
                assert_reports_are_complete(cluster, asked, &LogQuery { topic_id, partition, committed: None });
            }

            cluster.world.heal_links();
            await_healthy(cluster);
        });
    }
}

#[track_caller]
fn assert_only_link_is_cut(health: &Health, one: usize, other: usize) {
    assert!(health.summary.starts_with("unhealthy: 3 of 3 nodes are up"), "{health:?}");
    assert_eq!(health.total(|topic| topic.leaderless), 0, "{health:?}");

    let mut findings = health.problems.iter().chain(&health.warnings);
    assert!(findings.all(|finding| !finding.advice.contains("rescue")), "{health:?}");

    for (from, to) in [(one, other), (other, one)] {
        let words = format!("node {from} cannot reach node {to}");
        assert!(health.problems.iter().any(|problem| problem.what.starts_with(&words)), "{words}: {health:?}");
    }
}

/// Checks that each shard of a node gets a report from every node, and the log of a partition from its leader.
#[track_caller]
fn assert_reports_are_complete(cluster: &mut Cluster, node: usize, query: &LogQuery) {
    let shard_count = cluster.nodes.of(node).shards().len();
    for shard in 0..shard_count {
        let pending = cluster.nodes.of(node).shards()[shard].topics_reports();
        let responses = await_response(cluster, pending).expect("the reports arrive in time");
        let mut reporting = BTreeSet::new();
        let silent = responses.read(|node, _| _ = reporting.insert(node));
        assert_eq!((reporting.len(), silent), (NODE_COUNT, BTreeSet::new()), "node {node}, shard {shard}");

        let pending = cluster.nodes.of(node).shards()[shard].leader_logs(vec![query.clone()]);
        let logs = await_response(cluster, pending).expect("the logs arrive in time");
        assert!(matches!(logs[..], [Some(_)]), "node {node}, shard {shard}: {logs:?}");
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
    let pending = cluster.nodes.of(node).shards().first()?.health();
    await_response(cluster, pending)
}

fn await_response<T>(cluster: &mut Cluster, mut pending: oneshot::Receiver<T>) -> Option<T> {
    let mut response = None;
    cluster.world.run_until(Duration::from_secs(2), || {
        response = response.take().or_else(|| pending.try_recv());
        response.is_some()
    });
    response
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
