//! Scenarios with damaged segments.

use std::ops::Range;
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

use ouzel_broker_core::{Cause, Command};
use ouzel_protocol::IsolationLevel;
use ouzel_protocol::mutation::Mutation;
use ouzel_protocol::native::{Api, FetchPartition, FetchRequest, FetchResponse};
use ouzel_protocol::{ErrorCode, NodeId, Offset, PartitionId};
use ouzel_runtime::sim::SimDisk;
use ouzel_storage::StoreConfig;

use super::{await_clients, await_leader, create_topic, isolate, partition, survive};
use crate::cluster::clients::{Load, SharedLedger};
use crate::cluster::connection::{Connection, encoded};
use crate::cluster::health_scenarios::await_finding;
use crate::cluster::ledger::{Kind, Ledger};
use crate::cluster::nemesis::Fault;
use crate::cluster::nodes::{Cluster, NODE_COUNT, ShardSize};
use crate::cluster::{admin, events, rot};

const KIB: usize = 1024;

#[test]
fn damage_at_different_places_of_one_segment_on_all_replicas_reaches_no_consumer_and_heals() {
    play(|cluster, ledger| {
        for node in 0..NODE_COUNT {
            let (disk, segment) = first_segment(cluster, ledger, node);
            rot::flip(&disk, &segment, (3 + 4 * node) * KIB, 0x10);
            rot::zero(&disk, &segment, (20 + 12 * node) * KIB..(24 + 12 * node) * KIB);
        }
        consume(cluster, ledger, ErrorCode::None);
        rot::await_repairs(cluster);
        assert!(cluster.nodes.shards().iter().all(|shard| shard.store().stats().segments_repaired == 1));
    });
}

/// Rule G19.
#[test]
fn a_new_disk_gets_all_records_although_both_of_its_sources_have_damage() {
    Mutation::DamageSentAsGap.assert_caught_by(|| {
        play(|cluster, ledger| {
            for node in [0, 1] {
                let (disk, segment) = first_segment(cluster, ledger, node);
                rot::flip(&disk, &segment, (10 + 30 * node) * KIB, 1);
            }
            cluster.world.replace_disk(cluster.machines[2]);
            cluster.start(2);
        });
    });
}

/// Rule G20.
#[test]
fn a_repair_gives_nothing_up_while_a_replica_is_silent_even_if_losses_are_accepted() {
    Mutation::RepairWithoutCopy.assert_caught_by(|| {
        play(|cluster, ledger| {
            accept_loss(cluster);
            isolate(cluster, 2);
            for node in [0, 1] {
                let (disk, segment) = first_segment(cluster, ledger, node);
                rot::flip(&disk, &segment, 10 * KIB, 1);
            }
            rot::scrub(cluster);
            cluster.world.run_for(Duration::from_secs(3));
            consume(cluster, ledger, ErrorCode::AwaitingRepair);
            cluster.world.heal_links();
        });
    });
}

#[test]
fn records_without_a_sound_replica_stay_damaged_until_their_loss_is_accepted() {
    play(|cluster, ledger| {
        events::count(events::LOSS, 1);
        for node in 0..NODE_COUNT {
            let (disk, segment) = first_segment(cluster, ledger, node);
            rot::flip(&disk, &segment, 10 * KIB, 1);
        }
        consume(cluster, ledger, ErrorCode::CorruptMessage);
        cluster.world.run_for(Duration::from_secs(10));
        let damage: Vec<_> = cluster.nodes.shards().iter().flat_map(|shard| shard.store().damaged_ranges()).collect();
        let lost = damage[0].lacking.clone().expect("a repair was tried");
        assert_eq!(damage.len(), NODE_COUNT, "{damage:?}");

        accept_loss(cluster);
        rot::await_repairs(cluster);
        ledger.borrow_mut().is_void = true;
        let id = partition(cluster, ledger).partition_id;
        assert_given_up(cluster, id, lost);
    });
}

#[test]
fn a_damaged_only_replica_moves_once_its_loss_is_accepted() {
    play(|cluster, ledger| {
        let id = partition(cluster, ledger).partition_id;
        let reassign = |nodes: &[u32]| Command::QueueMoves {
            cause: Cause::Reassignment,
            targets: vec![(id, nodes.iter().copied().map(NodeId).collect())],
        };
        let is_moving = |cluster: &Cluster| cluster.nodes.shards().iter().any(|shard| shard.image().move_count() > 0);
        change(cluster, reassign(&[0]));
        cluster.expect(|cluster| is_moving(cluster).then(|| "the partition keeps its replicas".to_owned()));
        restart_all(cluster);

        events::count(events::LOSS, 1);
        let (disk, segment) = first_segment(cluster, ledger, 0);
        rot::flip(&disk, &segment, 10 * KIB, 1);
        change(cluster, reassign(&[0, 1, 2]));
        cluster.world.run_for(Duration::from_secs(10));
        assert!(is_moving(cluster), "no record is given up without the operator");
        await_finding(cluster, "1 blocked");
        await_finding(cluster, "node 0 cannot repair partition 0 of Plain: no node has an intact replica");
        let damage = cluster.nodes.of(0).shards()[0].store().damaged_ranges().remove(0);

        ledger.borrow_mut().is_void = true;
        accept_loss(cluster);
        cluster.expect(|cluster| is_moving(cluster).then(|| "the move does not end".to_owned()));
        assert_given_up(cluster, id, damage.lacking.expect("a repair was tried"));
    });
}

#[test]
fn a_new_disk_names_the_records_that_no_source_has_and_catches_up_once_their_loss_is_accepted() {
    play(|cluster, ledger| {
        events::count(events::LOSS, 1);
        for node in [0, 1] {
            let (disk, segment) = first_segment(cluster, ledger, node);
            rot::flip(&disk, &segment, 10 * KIB, 1);
        }
        cluster.world.replace_disk(cluster.machines[2]);
        cluster.start(2);
        await_finding(cluster, "node 2 cannot catch up in replica set");
        await_finding(cluster, "no node has an intact replica");

        ledger.borrow_mut().is_void = true;
        accept_loss(cluster);
    });
}

#[test]
#[ignore = "slow: a long search"]
fn segments_rot_while_topics_are_compacted_and_trimmed_and_nodes_lose_power() {
    let faults = [Fault::Stop, Fault::Rot, Fault::Rot, Fault::PowerCutOfAll, Fault::Rot];
    survive([1, 2, 1], &[Kind::Compacted, Kind::Plain, Kind::Trimmed], &faults);
}

/// Plays a scenario on a topic with several segments of 64 KiB, and then checks that all replicas have all records.
fn play(scenario: impl FnOnce(&mut Cluster, &SharedLedger)) {
    let _log = tracing::subscriber::set_default(events::subscriber(false));
    let store = StoreConfig { segment_bytes_max: 64 * KIB as u64, ..ShardSize::smallest().store };
    let mut cluster = Cluster::found(1, [1; NODE_COUNT], store);
    cluster.settle();
    let ledger = create_topic(&mut cluster, Kind::Plain);
    let load = Load::Steady { bytes: KIB, every: Duration::from_millis(1) };
    let produced = Rc::clone(&ledger);
    cluster.clients.spawn(async move |clients| clients.produce(&produced, 0, load).await);
    cluster.expect(|_| (ledger.borrow().floor.end < 400).then(|| "the topic is too small".to_owned()));
    cluster.clients.is_ending.set(true);
    cluster.settle();
    cluster.world.run_for(Duration::from_secs(1));
    restart_all(&mut cluster);
    scenario(&mut cluster, &ledger);
    cluster.finish();
}

/// Restarts all nodes, so that only segments have the first records. Runs until their first scrubs have ended.
fn restart_all(cluster: &mut Cluster) {
    (0..NODE_COUNT).for_each(|node| cluster.nodes.of(node).stop());
    for (node, machine) in cluster.machines.clone().into_iter().enumerate() {
        cluster.expect(|cluster| cluster.world.is_running(machine).then(|| format!("node {node} does not stop")));
    }
    (0..NODE_COUNT).for_each(|node| cluster.start(node));
    cluster.world.run_for(Duration::from_secs(3));
    cluster.settle();
}

fn first_segment(cluster: &Cluster, ledger: &SharedLedger, node: usize) -> (SimDisk, PathBuf) {
    let disk = cluster.world.disk(cluster.machines[node]);
    let segment = rot::segments(&disk, partition(cluster, ledger).partition_id).remove(0);
    (disk, segment)
}

fn accept_loss(cluster: &mut Cluster) {
    let configs = vec![("ouzel.accept.loss".to_owned(), Some("true".to_owned()))];
    change(cluster, Command::AlterTopic { name: format!("{:?}", Kind::Plain), partitions: None, configs });
    cluster.settle();
}

fn change(cluster: &mut Cluster, command: Command) {
    let nodes = Rc::clone(&cluster.nodes);
    cluster.clients.spawn(async move |clients| admin::change(&clients, &nodes, command, ErrorCode::None).await);
    await_clients(cluster);
}

/// Checks that every node has one placeholder for the offsets of one batch.
fn assert_given_up(cluster: &mut Cluster, id: PartitionId, lost: Range<Offset>) {
    assert!(lost.end.0 - lost.start.0 <= 3, "one batch is lost: {lost:?}");
    for shard in cluster.nodes.shards() {
        let store = shard.store();
        let mut read = shard.spawn(async move { store.header_at(id, lost.start).await });
        cluster.world.run_for(Duration::from_secs(1));
        let header = read.try_recv().unwrap().unwrap().expect("a batch has the offset");
        assert!(header.is_placeholder() && (header.base_offset..header.end_offset()) == lost, "{header:?}");
    }
}

/// Reads the partition from its leader, up to its end or to the first error, which must be `expected`.
fn consume(cluster: &mut Cluster, ledger: &SharedLedger, expected: ErrorCode) {
    let leader = await_leader(cluster, ledger, None);
    let ledger = Rc::clone(ledger);
    cluster.clients.spawn(async move |clients| {
        let Ledger { topic_id, partition, floor, .. } = *ledger.borrow();
        let mut connection = Connection::new(&clients.shard, NODE_COUNT);
        (connection.node, connection.patience) = (leader, Duration::from_secs(10));
        let mut offset = 0;
        while offset < floor.end {
            let partitions = vec![FetchPartition { topic_id, partition, offset: Offset(offset), max_bytes: 8_000 }];
            let isolation = IsolationLevel::ReadUncommitted;
            let request = FetchRequest { max_wait_ms: 0, min_bytes: 1, max_bytes: 8_000, partitions, isolation };
            let body = connection.call(Api::Fetch, &[encoded(|out| request.encode(out))]).await.remove(0);
            let result = FetchResponse::decode(body).expect("a fetch response").partitions.remove(0);
            match result.error {
                ErrorCode::None => offset = ledger.borrow_mut().note_read(offset, &result.records.concat()),
                ErrorCode::NotLeader | ErrorCode::LeaderNotAvailable => connection.move_on().await,
                error => return assert_eq!(error, expected, "at offset {offset}"),
            }
        }
        assert_eq!(expected, ErrorCode::None, "all records were read");
    });
    await_clients(cluster);
}
