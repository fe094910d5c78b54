//! Scenarios without a mutation: unclean elections, shard transfers on a full disk, a disk that hangs, and the
//! balancing of disks.

use std::rc::Rc;
use std::time::Duration;

use ouzel_broker_core::{Cause, Command};
use ouzel_protocol::NodeId;

use super::fixture::{Fixture, SLOT, shard};
use super::last_replicas::unclean_election;
use crate::cluster::events;
use crate::cluster::health_scenarios::await_finding;
use crate::cluster::ledger::Kind;
use crate::cluster::nodes::Processes;
use crate::cluster::{admin, connection::Connection};

pub(super) fn play(scenario: impl FnOnce()) {
    let _log = tracing::subscriber::set_default(events::subscriber(false));
    scenario();
}

#[test]
#[ignore = "slow: the move scenarios take two minutes together"]
fn an_unclean_election_keeps_the_batch_whose_commit_the_survivor_has_missed() {
    play(|| {
        let mut fixture = Fixture::new(5, &[1, 2, 3]);
        let first = fixture.first.clone();
        assert_eq!(unclean_election(&mut fixture, &[]), 0);
        fixture.write(&first, 0, 1);
        fixture.run_ms(5);
        [1, 2].into_iter().for_each(|node| fixture.kill(node));
        let end = shard(&fixture.cluster.nodes, 3, SLOT).store().end_offset(first.id).expect("it is open");
        assert!(end.0 < first.ledger.borrow().floor.end, "the survivor has applied the batch");
        fixture.run_ms(100);

        assert_eq!(unclean_election(&mut fixture, &[1]), 0, "node 2 may return");
        assert!(unclean_election(&mut fixture, &[1, 2]) >= 3);
        fixture.read(3);
        fixture.write(&first, 0, 3);
        fixture.until_everywhere("three copies", |image| {
            image.locate(first.id).is_some_and(|(.., one)| one.set.is_some())
        });
        fixture.finish();
    });
}

#[test]
#[ignore = "slow: the move scenarios take two minutes together"]
fn an_unclean_election_gives_a_lost_only_replica_an_empty_assignment_and_its_old_node_gives_way() {
    play(|| {
        let mut fixture = Fixture::new(4, &[3]);
        let id = fixture.first.id;
        fixture.kill(3);
        fixture.run_ms(500);
        assert_eq!(unclean_election(&mut fixture, &[3]), 4);
        fixture.first.ledger.borrow_mut().is_void = true;
        fixture.cluster.start(3);
        fixture.cluster.settle();
        let ends = fixture.cluster.nodes.shards().into_iter().filter_map(|shard| shard.store().end_offset(id).ok());
        assert_eq!(ends.map(|end| end.0).collect::<Vec<_>>(), [0]);
        fixture.finish();
    });
}

#[test]
#[ignore = "slow: the move scenarios take two minutes together"]
fn a_full_disk_at_any_step_only_delays_a_shard_transfer() {
    for nth in 1..=24 {
        play(|| {
            let mut fixture = Fixture::new(4, &[3]);
            let first = fixture.first.clone();
            let disk = fixture.cluster.world.disk(fixture.cluster.machines[3]);
            disk.fill_at_nth(nth);
            fixture.queue(Cause::Cores { slot: 0 }, &[(&first, &[3])]);
            fixture.run_ms(1_000);
            disk.heal();
            fixture.write(&first, 0, 3);
            fixture.finish();
        });
    }
}

#[test]
#[ignore = "slow: the move scenarios take two minutes together"]
fn large_partitions_leave_a_full_node_by_themselves() {
    play(|| {
        let mut fixture = Fixture::new(4, &[1]);
        let nodes = Rc::clone(&fixture.cluster.nodes);
        fixture.cluster.clients.spawn(async move |clients| {
            let ledgers = admin::create(&clients, &nodes, Kind::Single, 16).await;
            let image = shard(&nodes, 0, 0).image();
            let mut connection = Connection::to(&clients.shard, clients.node_count, 2);
            for ledger in ledgers {
                let (topic_id, index) = (ledger.borrow().topic_id, ledger.borrow().partition);
                let is_large = image.partition(topic_id, index).is_some_and(|one| one.leader == Some(NodeId(2)));
                for _ in (0..10).filter(|_| is_large) {
                    clients.produce_one(&mut connection, &ledger, 0, 10_000).await;
                }
            }
        });
        fixture.until_clients_end();
        (0..4).for_each(|node| fixture.change(Command::SetDiskSize { node: NodeId(node), bytes: 1 << 20 }));
        fixture.change(Command::AlterCluster { configs: vec![("balance.enable".to_owned(), Some("true".to_owned()))] });
        fixture.run_ms(70_000);
        for node in 0..4 {
            let shards = fixture.cluster.nodes.of(node).shards();
            let bytes = |id| shards.iter().filter_map(|shard| shard.store().stored_bytes(id).ok()).sum::<u64>();
            let stored: u64 = shards[0].image().partitions().map(|(.., one)| bytes(one.partition_id)).sum();
            assert!((50_000..150_000).contains(&stored), "node {node} has {stored} bytes");
        }
        fixture.finish();
    });
}

#[test]
#[ignore = "slow: the move scenarios take two minutes together"]
fn a_source_whose_disk_hangs_costs_only_one_freeze() {
    play(|| {
        let mut fixture = Fixture::new(4, &[1]);
        let first = fixture.first.clone();
        let is_frozen = |nodes: &Processes| shard(nodes, 0, 0).image().freeze(first.id).is_some();
        fixture.copy_without_freeze(&[(&first, &[3])]);
        fixture.cluster.world.stall_disk(fixture.cluster.machines[1], Duration::from_secs(16));
        fixture.cluster.world.thaw(fixture.cluster.machines[0]);
        fixture.until("the seal", is_frozen);
        fixture.until("the end of the seal", |nodes| !is_frozen(nodes));

        let cluster = &mut fixture.cluster;
        assert!(!cluster.world.run_until(Duration::from_secs(8), || is_frozen(&cluster.nodes)), "a second seal");
        await_finding(cluster, "node 1 has not stored the latest step");

        fixture.until_cut_over();
        fixture.finish();
    });
}
