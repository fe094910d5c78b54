//! The durability level `replicated`, with disks that are stalled so that batches really are only in memory when the
//! fault strikes (rules G33 and G34).

use std::rc::Rc;
use std::time::Duration;

use ouzel_protocol::native::{Api, ProducePartition, ProduceRequest, ProduceResponse};
use ouzel_protocol::{Durability, ErrorCode};

use super::{await_clients, await_leader, create_topic, partition, play, produce};
use crate::cluster::clients::SharedLedger;
use crate::cluster::connection::{Connection, encoded};
use crate::cluster::ledger::Kind;
use crate::cluster::nodes::{Cluster, NODE_COUNT};
use crate::cluster::{events, nemesis};

const STALL: Duration = Duration::from_secs(2);

#[test]
fn a_batch_that_was_acknowledged_early_survives_the_power_loss_of_any_one_node() {
    for step in 0..NODE_COUNT {
        play(|cluster| {
            let (ledger, leader) = stall_all_disks(cluster);
            acknowledge_early(cluster, &ledger, leader);

            let victim = (leader + step) % NODE_COUNT;
            cluster.world.cut_power(cluster.machines[victim]);
            cluster.start(victim);
        });
    }
}

#[test]
fn a_batch_that_was_acknowledged_early_survives_an_orderly_stop_of_all_nodes() {
    play(|cluster| {
        let (ledger, leader) = stall_all_disks(cluster);
        (0..5).for_each(|_| acknowledge_early(cluster, &ledger, leader));

        nemesis::stop(cluster, 0..NODE_COUNT);
        (0..NODE_COUNT).for_each(|node| cluster.start(node));
    });
}

/// The stall outlasts the 10 s that a stop gives to requests and connections. A node that gave up on its disk would log
/// an error or fail to stop, and either one fails the scenario.
#[test]
fn an_orderly_stop_waits_out_a_long_stall_of_the_disks() {
    play(|cluster| {
        let (ledger, leader) = stall_all_disks(cluster);
        for machine in cluster.machines.clone() {
            cluster.world.stall_disk(machine, Duration::from_secs(15));
        }
        (0..5).for_each(|_| acknowledge_early(cluster, &ledger, leader));

        nemesis::stop(cluster, 0..NODE_COUNT);
        (0..NODE_COUNT).for_each(|node| cluster.start(node));
    });
}

#[test]
fn a_topic_with_the_default_level_is_neither_acknowledged_early_nor_kept_waiting_by_another_one() {
    play(|cluster| {
        let other = create_topic(cluster, Kind::Trimmed);
        let (ledger, leader) = stall_all_disks(cluster);
        acknowledge_early(cluster, &ledger, leader);

        let other_leader = await_leader(cluster, &other, None);
        produce(cluster, &other, 0, other_leader, ErrorCode::None);
        let read = Rc::clone(&other);
        cluster.run_within(STALL / 4, "the fetch waits".to_owned(), async move |clients| {
            Connection::to(&clients.shard, NODE_COUNT, other_leader).fetch(&read, 0, 0).await
        });
        cluster.world.run_for(STALL / 4);
        assert_eq!(other.borrow().floor.end, 0);
    });
}

/// This is the one case in which the level may lose records.
#[test]
fn after_all_nodes_lose_power_no_consumer_has_seen_a_lost_batch_and_its_producer_is_told() {
    play(|cluster| {
        let (ledger, leader) = stall_all_disks(cluster);
        let end = ledger.borrow().floor.end;
        // The stalled write of the first batch may survive the power cut, but the second one is still queued.
        for _ in 0..2 {
            assert_eq!(send_once(cluster, &ledger, leader), (ErrorCode::None, Durability::Replicated));
        }
        let read = Rc::clone(&ledger);
        cluster.clients.spawn(async move |clients| {
            let mut connection = Connection::to(&clients.shard, NODE_COUNT, leader);
            connection.patience = STALL / 2;
            assert!(connection.fetch(&read, end, 0).await.is_none(), "a consumer sees a batch that is only in memory");
        });
        await_clients(cluster);

        cluster.machines.clone().into_iter().for_each(|machine| cluster.world.cut_power(machine));
        (0..NODE_COUNT).for_each(|node| cluster.start(node));
        cluster.settle();
        let id = partition(cluster, &ledger).partition_id;
        let ends =
            Vec::from_iter(cluster.nodes.shards().into_iter().map(|shard| shard.store().end_offset(id).unwrap().0));
        assert!(ends == [end; NODE_COUNT] || ends == [end + 1; NODE_COUNT], "{ends:?}");

        // A new leader first waits for the missing batch, in case the producer is still going to retry it.
        let outcomes = (0..15).map(|_| {
            cluster.world.run_for(Duration::from_secs(1));
            let leader = await_leader(cluster, &ledger, None);
            send_once(cluster, &ledger, leader).0
        });
        assert_eq!(
            outcomes.into_iter().find(|error| *error != ErrorCode::NotEnoughReplicas),
            Some(ErrorCode::OutOfOrderSequence)
        );
        ledger.borrow_mut().is_void = true;
    });
}

/// Creates a topic with one committed batch, and stalls all disks. Returns its ledger and its leader.
fn stall_all_disks(cluster: &mut Cluster) -> (SharedLedger, usize) {
    cluster.clients.acknowledges_early.set(true);
    let ledger = create_topic(cluster, Kind::Plain);
    let leader = await_leader(cluster, &ledger, None);
    produce(cluster, &ledger, 0, leader, ErrorCode::None);
    cluster.settle();
    cluster.world.run_for(Duration::from_millis(300));

    cluster.machines.clone().into_iter().for_each(|machine| cluster.world.stall_disk(machine, STALL));
    (ledger, leader)
}

fn acknowledge_early(cluster: &mut Cluster, ledger: &SharedLedger, leader: usize) {
    let before = events::counted(events::EARLY_ACK);
    produce(cluster, ledger, 0, leader, ErrorCode::None);
    await_clients(cluster);
    assert!(events::counted(events::EARLY_ACK) > before, "the batch was not acknowledged early");
}

/// Sends the producer's next batch once, without entering the response in the ledger.
fn send_once(cluster: &mut Cluster, ledger: &SharedLedger, node: usize) -> (ErrorCode, Durability) {
    let mut ledger = ledger.borrow_mut();
    let (_, batch) = ledger.next_batch(0, 1, 100, cluster.clients.shard.wall_ms());
    let partition = ProducePartition { topic_id: ledger.topic_id, partition: ledger.partition, batch: batch.into() };
    drop(ledger);

    let request = ProduceRequest { acks: -1, timeout_ms: 30_000, timings: false, partitions: vec![partition] };
    cluster.run("the producer gets no response".to_owned(), async move |clients| {
        let mut connection = Connection::to(&clients.shard, NODE_COUNT, node);
        let response = connection.call(Api::Produce, &[encoded(|out| request.encode(out))]).await.pop();
        let result = ProduceResponse::decode(&response.expect("the node responds")).unwrap().partitions[0];
        (result.error, result.durability)
    })
}
