//! The durability level `replicated`, with disks that are stalled so that batches really are only in memory when the
//! fault strikes (rules G33 to G35).

use std::rc::Rc;
use std::time::Duration;

use ouzel_protocol::mutation::Mutation;
use ouzel_protocol::native::{Api, ProducePartition, ProduceRequest, ProduceResponse};
use ouzel_protocol::{Durability, ErrorCode};

use super::{await_clients, await_leader, create_topic, isolate, partition, play, play_with_shards, produce};
use crate::cluster::clients::SharedLedger;
use crate::cluster::connection::{Connection, encoded};
use crate::cluster::ledger::Kind;
use crate::cluster::nodes::{Cluster, NODE_COUNT};
use crate::cluster::{events, nemesis};

const STALL: Duration = Duration::from_secs(2);
/// A journal has up to four writes in flight, which may survive a power cut. The last of this many batches is still
/// queued behind them, so it is certainly lost.
const STALLED_BATCH_COUNT: u64 = 5;
const DISCARDED: &str = "a replica discarded entries that the new leader does not have: records that were acknowledged \
                         early (ouzel.durability=replicated) may be lost";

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

/// Rule G35. The survivor is the leader or a follower, and is out of reach while the others restart.
#[test]
fn a_batch_that_was_acknowledged_early_survives_a_crashed_majority_on_the_remaining_node() {
    for (step, shards) in [(0, 1), (1, 1), (2, 2)] {
        Mutation::NoWaitAfterCrash.assert_caught_by(|| {
            events::take();
            play_with_shards([shards; NODE_COUNT], |cluster| {
                crash_all_but_one(cluster, step);
                cluster.world.run_for(Duration::from_secs(4));
                cluster.world.heal_links();
                cluster.settle();
                assert_eq!(events::counted(DISCARDED), 0);
            });
        });
    }
}

#[test]
fn a_survivor_that_returns_too_late_warns_about_the_records_that_it_discards() {
    play(|cluster| {
        let (ledger, survivor) = crash_all_but_one(cluster, 1);
        ledger.borrow_mut().is_void = true;
        await_leader(cluster, &ledger, Some(survivor));
        cluster.world.heal_links();
        cluster.settle();
        cluster.world.run_for(Duration::from_millis(100));
        assert_eq!(events::counted(DISCARDED), 1);
    });
}

#[test]
fn after_an_orderly_stop_two_nodes_do_not_wait_for_the_third() {
    play(|cluster| {
        let (ledger, leader) = stall_all_disks(cluster);
        acknowledge_early(cluster, &ledger, leader);
        let set = partition(cluster, &ledger).set.expect("the partition has replicas");
        nemesis::stop(cluster, 0..NODE_COUNT);

        (1..NODE_COUNT).for_each(|node| cluster.start(node));
        cluster.expect_within(Duration::from_secs(4), |cluster| {
            let has_leader = (1..NODE_COUNT).any(|node| cluster.led(node).contains(&set));
            (!has_leader).then(|| "the partition has no leader".to_owned())
        });
        cluster.start(0);
    });
}

/// The level may lose records only if no replica that has them is left.
#[test]
fn after_all_nodes_lose_power_no_consumer_has_seen_a_lost_batch_and_its_producer_is_told() {
    play(|cluster| {
        let (ledger, leader) = stall_all_disks(cluster);
        let end = ledger.borrow().floor.end;
        for _ in 0..STALLED_BATCH_COUNT {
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
        assert!(ends == [ends[0]; NODE_COUNT] && (end..end + STALLED_BATCH_COUNT).contains(&ends[0]), "{ends:?}");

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

/// Acknowledges batches early, and then cuts the power of all nodes except the one that is `step` after the leader.
/// They restart, but cannot reach that survivor. Returns the ledger and the survivor.
fn crash_all_but_one(cluster: &mut Cluster, step: usize) -> (SharedLedger, usize) {
    let (ledger, leader) = stall_all_disks(cluster);
    (0..STALLED_BATCH_COUNT).for_each(|_| acknowledge_early(cluster, &ledger, leader));

    let survivor = (leader + step) % NODE_COUNT;
    isolate(cluster, survivor);
    for victim in (0..NODE_COUNT).filter(|node| *node != survivor) {
        cluster.world.cut_power(cluster.machines[victim]);
        cluster.world.stall_disk(cluster.machines[victim], Duration::ZERO);
        cluster.start(victim);
    }
    (ledger, survivor)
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
