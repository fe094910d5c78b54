//! Stories without a mutation: rescues, handovers on a full disk, a disk that hangs, and the balancing of disks.

use std::rc::Rc;
use std::time::Duration;

use ouzel_broker_core::{Cause, Command};
use ouzel_protocol::NodeId;

use super::last_copies::rescue;
use super::stage::{SLOT, Stage, shard};
use crate::cluster::events;
use crate::cluster::health_scripts::await_finding;
use crate::cluster::ledger::Kind;
use crate::cluster::nodes::Processes;
use crate::cluster::{admin, connection::Connection};

pub(super) fn play(story: impl FnOnce()) {
    let _log = tracing::subscriber::set_default(events::subscriber(false));
    story();
}

#[test]
fn a_rescue_keeps_the_batch_whose_commit_the_survivor_has_missed() {
    play(|| {
        let mut stage = Stage::new(5, &[1, 2, 3]);
        let first = stage.first.clone();
        assert_eq!(rescue(&mut stage, &[]), 0);
        stage.write(&first, 0, 1);
        stage.run_ms(5);
        [1, 2].into_iter().for_each(|node| stage.kill(node));
        let end = shard(&stage.cluster.nodes, 3, SLOT).store().end_offset(first.id).expect("it is open");
        assert!(end.0 < first.ledger.borrow().floor.end, "the survivor has applied the batch");
        stage.run_ms(100);

        assert_eq!(rescue(&mut stage, &[1]), 0, "node 2 may return");
        assert!(rescue(&mut stage, &[1, 2]) >= 3);
        stage.read(3);
        stage.write(&first, 0, 3);
        stage.until_everywhere("three copies", |image| {
            image.locate(first.id).is_some_and(|(.., one)| one.set.is_some())
        });
        stage.finish();
    });
}

#[test]
fn a_rescue_gives_a_lost_only_copy_an_empty_home_and_its_old_node_gives_way() {
    play(|| {
        let mut stage = Stage::new(4, &[3]);
        let id = stage.first.id;
        stage.kill(3);
        // A node that has just been heard on a detour counts as live a little longer than its link.
        stage.run_ms(500);
        assert_eq!(rescue(&mut stage, &[3]), 4);
        stage.first.ledger.borrow_mut().is_void = true;
        stage.cluster.start(3);
        stage.cluster.settle();
        let ends = stage.cluster.nodes.shards().into_iter().filter_map(|shard| shard.store().end_offset(id).ok());
        assert_eq!(ends.map(|end| end.0).collect::<Vec<_>>(), [0]);
        stage.finish();
    });
}

#[test]
fn a_full_disk_at_any_step_only_delays_a_handover() {
    for nth in 1..=24 {
        play(|| {
            let mut stage = Stage::new(4, &[3]);
            let first = stage.first.clone();
            let disk = stage.cluster.world.disk(stage.cluster.machines[3]);
            disk.fill_at_nth(nth);
            stage.queue(Cause::Cores { slot: 0 }, &[(&first, &[3])]);
            stage.run_ms(1_000);
            disk.heal();
            stage.write(&first, 0, 3);
            stage.finish();
        });
    }
}

#[test]
fn large_partitions_leave_a_full_node_by_themselves() {
    play(|| {
        let mut stage = Stage::new(4, &[1]);
        let nodes = Rc::clone(&stage.cluster.nodes);
        stage.cluster.clients.spawn(async move |clients| {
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
        stage.until_clients_end();
        (0..4).for_each(|node| stage.change(Command::SetDiskSize { node: NodeId(node), bytes: 1 << 20 }));
        stage.change(Command::AlterCluster { configs: vec![("balance.enable".to_owned(), Some("true".to_owned()))] });
        stage.run_ms(70_000);
        for node in 0..4 {
            let shards = stage.cluster.nodes.of(node).shards();
            let bytes = |id| shards.iter().filter_map(|shard| shard.store().stored_bytes(id).ok()).sum::<u64>();
            let stored: u64 = shards[0].image().partitions().map(|(.., one)| bytes(one.partition_id)).sum();
            assert!((50_000..150_000).contains(&stored), "node {node} has {stored} bytes");
        }
        stage.finish();
    });
}

#[test]
fn a_source_whose_disk_hangs_costs_only_one_seal() {
    play(|| {
        let mut stage = Stage::new(4, &[1]);
        let first = stage.first.clone();
        let is_sealed = |nodes: &Processes| shard(nodes, 0, 0).image().seal(first.id).is_some();
        stage.copy_without_seal(&[(&first, &[3])]);
        stage.cluster.world.stall_disk(stage.cluster.machines[1], Duration::from_secs(16));
        stage.cluster.world.thaw(stage.cluster.machines[0]);
        stage.until("the seal", is_sealed);
        stage.until("the end of the seal", |nodes| !is_sealed(nodes));

        let cluster = &mut stage.cluster;
        assert!(!cluster.world.run_until(Duration::from_secs(8), || is_sealed(&cluster.nodes)), "a second seal");
        await_finding(cluster, "node 1 has not stored the last step");

        stage.until_switched();
        stage.finish();
    });
}
