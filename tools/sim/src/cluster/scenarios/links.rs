//! Scripted faults of the network: full links, cut links, resets, and lapsed leases.

use ouzel_broker_core::metadata::internal;
use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use ouzel_broker_core::Command;
use ouzel_protocol::mutation::Mutation;
use ouzel_protocol::{ErrorCode, SetId, TopicId};

use super::{await_clients, await_leader, create_topic, during_fault, isolate, play, produce};
use crate::cluster::connection::Connection;
use crate::cluster::ledger::Kind;
use crate::cluster::nemesis;
use crate::cluster::nodes::{Cluster, NODE_COUNT, PEER_PORT};
use crate::cluster::progress::FailedNode;
use crate::cluster::{admin, events};

const ELECTED: &str = "leading a replica set";
/// The code with which a coordinator responds to the heartbeat of a stranger.
const UNKNOWN_MEMBER_ID: i16 = 25;

/// The links have 10 Mbit/s, and their queues could hold seconds.
#[test]
fn a_full_link_slows_producers_down_and_causes_no_election_and_no_refusal() {
    for (producer_count, batch_bytes) in [(8, 900_000), (60, 60_000)] {
        play(|cluster| {
            let ledger = create_topic(cluster, Kind::Plain);
            cluster.world.set_buffer_bytes(4 << 20);
            for (node, machine) in cluster.machines.clone().into_iter().enumerate() {
                cluster.world.reset_connections(machine, cluster.machines[(node + 1) % NODE_COUNT]);
                cluster.world.slow_down(machine, 800);
            }
            cluster.world.run_for(Duration::from_millis(500));
            let leader = await_leader(cluster, &ledger, None);
            let elections = events::counted(ELECTED);
            for (producer, ledger) in (0..producer_count).zip(std::iter::repeat(Rc::clone(&ledger))) {
                cluster.clients.spawn(async move |clients| {
                    let mut connection = Connection::to(&clients.shard, clients.node_count, leader);
                    let error = clients.produce_one(&mut connection, &ledger, producer, batch_bytes).await;
                    assert_eq!(error, Some(ErrorCode::None));
                });
            }
            while cluster.waiting_client().is_some() {
                let begun = cluster.world.now();
                let acknowledged = ledger.borrow().floor.end;
                let asked = Rc::clone(&ledger);
                let end = ask(cluster, leader, async move |mut connection| connection.latest_offset(&asked).await);
                assert!(end >= Some(acknowledged) && cluster.world.now() < begun + Duration::from_secs(1), "{end:?}");
                assert_eq!(cluster.flaw(), None);
                cluster.world.run_for(Duration::from_millis(100));
            }
            assert_eq!(events::counted(ELECTED), elections);
            cluster.world.heal_links();
        });
    }
}

#[test]
fn a_pause_of_the_followers_holds_requests_and_causes_no_refusal() {
    play(|cluster| {
        let ledger = create_topic(cluster, Kind::Plain);
        let nodes = Rc::clone(&cluster.nodes);
        cluster.clients.spawn(async move |clients| {
            admin::change(
                &clients,
                &nodes,
                Command::create_internal_topic(internal::OFFSETS_TOPIC, TopicId(7)),
                ErrorCode::None,
            )
            .await;
        });
        cluster.settle();
        let leader = await_leader(cluster, &ledger, None);
        let group = group_at(cluster, leader);
        let elections = events::counted(ELECTED);
        let followers: Vec<_> = (1..NODE_COUNT).map(|step| cluster.machines[(leader + step) % NODE_COUNT]).collect();
        followers.iter().for_each(|machine| cluster.world.freeze(*machine));
        cluster.world.run_for(Duration::from_millis(450));

        for request in 0..4 {
            let ledger = Rc::clone(&ledger);
            cluster.clients.spawn(async move |clients| {
                let mut connection = Connection::to(&clients.shard, clients.node_count, leader);
                match request {
                    0 => assert_eq!(connection.fetch(&ledger, 0, 0).await.map(|got| got.error), Some(ErrorCode::None)),
                    1 => assert_eq!(connection.latest_offset(&ledger).await, Some(0)),
                    2 => assert_eq!(connection.heartbeat(group).await, Some(UNKNOWN_MEMBER_ID)),
                    _ => {
                        let error = connection.fetch(&ledger, 9, 0).await.map(|got| got.error);
                        assert_eq!(error, Some(ErrorCode::OffsetOutOfRange));
                    }
                }
            });
        }
        cluster.world.run_for(Duration::from_millis(450));
        assert_eq!(cluster.clients.busy.get(), 4, "a leader without a lease has responded");
        followers.iter().for_each(|machine| cluster.world.thaw(*machine));
        await_clients(cluster);
        cluster.world.run_for(Duration::from_secs(1));
        assert_eq!(events::counted(ELECTED), elections);
    });
}

#[test]
fn an_isolated_leader_sends_a_held_request_away_within_seconds() {
    play(|cluster| {
        let ledger = create_topic(cluster, Kind::Plain);
        let leader = await_leader(cluster, &ledger, None);
        isolate(cluster, leader);
        cluster.world.run_for(Duration::from_millis(450));
        cluster.clients.spawn(async move |clients| {
            let fetched = Connection::to(&clients.shard, clients.node_count, leader).fetch(&ledger, 0, 0).await;
            assert_eq!(fetched.map(|result| result.error), Some(ErrorCode::NotLeader));
        });
        cluster.world.run_for(Duration::from_millis(1_500));
        assert_eq!(cluster.waiting_client(), None);
        cluster.world.heal_links();
    });
}

/// Rule G22.
#[test]
fn a_leader_behind_resets_denies_no_offset_of_its_successor() {
    Mutation::LeaseAsConfirmation.assert_caught_by(|| {
        during_fault([1; 3], |cluster| {
            nemesis::reject(cluster, 1);
            FailedNode::Deceived(1)
        });
    });
}

/// Rule G22. The error `OutOfOrderSequence` would make the producer reset its sequences.
#[test]
fn a_leader_behind_resets_does_not_judge_the_sequence_of_a_batch() {
    Mutation::LeaseAsConfirmation.assert_caught_by(|| {
        play(|cluster| {
            let ledger = create_topic(cluster, Kind::Plain);
            let leader = await_leader(cluster, &ledger, None);
            produce(cluster, &ledger, 0, leader, ErrorCode::None);
            cluster.settle();
            nemesis::reject(cluster, leader);
            let successor = await_leader(cluster, &ledger, Some(leader));
            produce(cluster, &ledger, 0, successor, ErrorCode::None);
            await_clients(cluster);
            produce(cluster, &ledger, 0, leader, ErrorCode::NotLeader);
            await_clients(cluster);
            cluster.world.heal_links();
        });
    });
}

#[test]
fn the_clients_of_every_node_go_on_while_a_link_to_the_leader_of_the_metadata_is_cut() {
    for is_two_way in [false, true] {
        during_fault([1, 2, 1], |cluster| cut_from_metadata(cluster, &[2], is_two_way));
    }
    during_fault([1; 5], |cluster| cut_from_metadata(cluster, &[1, 4], true));
}

/// The links of the node's other shard stay up, so that shard could go on leading topics that it never learns of.
#[test]
fn a_node_without_news_of_the_metadata_hands_its_leaderships_over() {
    during_fault([2; 3], |cluster| {
        cluster.world.cut_port(cluster.machines[2], PEER_PORT);
        FailedNode::Node(2)
    });
}

/// Nothing is written to some sets of the node, so their leaders cannot notice the disk.
#[test]
fn a_node_that_cannot_store_the_metadata_hands_its_idle_leaderships_over() {
    play(|cluster| {
        create_topic(cluster, Kind::Plain);
        cluster.settle();
        assert!(!cluster.led(2).is_empty());
        cluster.world.stall_disk(cluster.machines[2], Duration::from_secs(10));
        let nodes = Rc::new(cluster.nodes.only(0));
        cluster.clients.spawn(async move |clients| drop(admin::create(&clients, &nodes, Kind::Newer, 3).await));
        cluster.world.run_for(Duration::from_secs(4));
        assert_eq!(cluster.led(2), []);
    });
}

fn cut_from_metadata(cluster: &mut Cluster, nodes: &[usize], is_two_way: bool) -> FailedNode {
    assert!(cluster.led(0).contains(&SetId::METADATA));
    for node in nodes {
        cluster.world.cut_link(cluster.machines[0], cluster.machines[*node]);
        if is_two_way {
            cluster.world.cut_link(cluster.machines[*node], cluster.machines[0]);
        }
    }
    FailedNode::None
}

/// Returns a group that a node coordinates.
fn group_at(cluster: &mut Cluster, node: usize) -> u8 {
    let is_here = |group: &u8| {
        let group = *group;
        ask(cluster, node, async move |mut connection| connection.heartbeat(group).await) == Some(UNKNOWN_MEMBER_ID)
    };
    (b'a'..=b'z').find(is_here).expect("the node coordinates a third of the groups")
}

/// Runs a request on a new connection to a node, and returns its result.
fn ask<T: 'static>(cluster: &mut Cluster, node: usize, request: impl AsyncFnOnce(Connection) -> T + 'static) -> T {
    let slot = Rc::new(Cell::new(None));
    let filled = Rc::clone(&slot);
    cluster.clients.spawn(async move |clients| {
        filled.set(Some(request(Connection::to(&clients.shard, clients.node_count, node)).await));
    });
    cluster.world.run_until(Duration::from_secs(60), || Rc::strong_count(&slot) == 1);
    slot.take().expect("the request has ended")
}
