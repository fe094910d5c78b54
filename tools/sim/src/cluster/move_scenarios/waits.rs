//! Scenarios of the waits in `docs/guides/stuck-operations.md`. Each one checks the status, and then takes the exit.

use std::rc::Rc;

use ouzel_broker_core::{Command, Decommission};
use ouzel_protocol::NodeId;
use rand::SeedableRng;
use rand::rngs::SmallRng;

use super::fixture::{Fixture, SLOT, shard};
use super::operations::play;
use crate::cluster::connection::Connection;
use crate::cluster::damaged_start::{self, Damage};
use crate::cluster::health_scenarios::await_finding;
use crate::cluster::ledger::Kind;
use crate::cluster::{events, rot};

#[test]
#[ignore = "slow: the move scenarios take two minutes together"]
fn a_reassignment_waits_until_its_source_and_its_target_run() {
    for (down, words) in [(3, "because the partition has no leader"), (2, "because node 2 is down")] {
        play(|| {
            let mut fixture = Fixture::new(4, &[3]);
            fixture.kill(down);
            fixture.reassign(&[2]);
            await_finding(&mut fixture.cluster, words);
            fixture.finish();
        });
    }
}

#[test]
#[ignore = "slow: the move scenarios take two minutes together"]
fn a_move_waits_until_the_peer_ports_of_its_nodes_are_open() {
    for (cut, words) in [(3, "because no node with a replica can be reached"), (1, "because node 1 is not in sync")] {
        play(|| {
            let mut fixture = Fixture::new(4, &[0, 1, 2]);
            fixture.cut_records(cut);
            fixture.run_ms(3_000);
            fixture.reassign(&[0, 1, 3]);
            await_finding(&mut fixture.cluster, words);
            fixture.finish();
        });
    }
}

#[test]
#[ignore = "slow: the move scenarios take two minutes together"]
fn a_drain_takes_another_node_if_its_target_dies_or_has_no_room() {
    for dies in [false, true] {
        play(|| {
            let mut fixture = Fixture::new(5, &[0, 1, 2]);
            let id = fixture.first.id;
            fill_segment(&mut fixture, 0);
            [3, 4].into_iter().for_each(|node| throttle(&mut fixture, node, 1));
            depart(&mut fixture, 2, Decommission::Drain);
            fixture.until_everywhere("the copy", |image| image.begun_move(id).is_some());

            let target = shard(&fixture.cluster.nodes, 0, 0).image().move_of(id).expect("it moves").nodes[2].0;
            let other = if target == 3 { 4 } else { 3 };
            let disk = fixture.cluster.world.disk(fixture.cluster.machines[target as usize]);
            if dies {
                fixture.kill(target as usize)
            } else {
                disk.set_capacity(0)
            }
            throttle(&mut fixture, other, u64::from(u32::MAX));
            fixture.run_ms(if dies { 30_000 } else { 0 });
            fixture.until("the new home", |nodes| {
                let image = shard(nodes, 0, 0).image();
                image.locate(id).is_some_and(|(.., partition)| image.replicas(partition).contains(&NodeId(other)))
            });

            disk.heal();
            throttle(&mut fixture, target, u64::from(u32::MAX));
            fixture.finish();
        });
    }
}

#[test]
#[ignore = "slow: the move scenarios take two minutes together"]
fn a_throttle_holds_a_drain_until_it_is_raised_or_a_copy_is_missing() {
    for is_raised in [false, true] {
        play(|| {
            let mut fixture = Fixture::new(4, &[0, 1, 3]);
            fill_segment(&mut fixture, 0);
            throttle(&mut fixture, 2, 1);
            depart(&mut fixture, 3, Decommission::Drain);
            fixture.run_ms(5_000);
            assert!(
                shard(&fixture.cluster.nodes, 0, 0).image().move_of(fixture.first.id).is_some(),
                "the throttle holds"
            );
            await_finding(&mut fixture.cluster, "throttled nodes: 2");

            if is_raised {
                throttle(&mut fixture, 2, 1 << 20)
            } else {
                fixture.kill(3)
            }
            fixture.until("the end of the drain", |nodes| shard(nodes, 0, 0).image().move_count() == 0);
            fixture.finish();
        });
    }
}

#[test]
#[ignore = "slow: the move scenarios take two minutes together"]
fn a_damaged_node_heals_while_an_unrelated_one_is_dead() {
    play(|| {
        let mut fixture = Fixture::new(5, &[0, 1, 2, 3, 4]);
        [1, 4].into_iter().for_each(|node| fixture.kill(node));
        let rng = &mut SmallRng::seed_from_u64(1);
        // Each draw hits the journal of one of the two shards.
        (0..8).for_each(|_| damaged_start::inflict(&mut fixture.cluster, rng, 1, Damage::ZeroedCheckpoints));
        fixture.cluster.start(1);
        fixture.until("the start", |nodes| nodes.of(1).shards().len() == 2);
        fixture.until_copied(&fixture.first.clone(), 1);
        fixture.finish();
    });
}

#[test]
#[ignore = "slow: the move scenarios take two minutes together"]
fn an_only_replica_is_repaired_from_the_new_node_of_its_move() {
    play(|| {
        let mut fixture = Fixture::new(4, &[3]);
        fill_segment(&mut fixture, 3);
        accept_loss(&mut fixture);
        throttle(&mut fixture, 2, 1);
        fixture.reassign(&[3, 1, 2]);
        fixture.until_copied(&fixture.first.clone(), 1);

        flip(&mut fixture, &[3]);
        rot::await_repairs(&mut fixture.cluster);
        assert_eq!(shard(&fixture.cluster.nodes, 3, SLOT).store().stats().segments_repaired, 1);
        throttle(&mut fixture, 2, 1 << 20);
        fixture.finish();
    });
}

#[test]
#[ignore = "slow: the move scenarios take two minutes together"]
fn a_repair_waits_for_a_dead_replica_only_until_its_removal_begins() {
    play(|| {
        let mut fixture = Fixture::new(4, &[0, 1, 3]);
        fill_segment(&mut fixture, 0);
        accept_loss(&mut fixture);
        fixture.kill(3);
        flip(&mut fixture, &[0, 1]);
        await_finding(&mut fixture.cluster, "is not sending it");

        events::count(events::LOSS, 1);
        depart(&mut fixture, 3, Decommission::Removal);
        until_removed(&mut fixture, 3);
        rot::await_repairs(&mut fixture.cluster);
    });
}

#[test]
#[ignore = "slow: the move scenarios take two minutes together"]
fn a_repair_waits_until_its_disk_has_space() {
    play(|| {
        let mut fixture = Fixture::new(4, &[0, 1, 3]);
        fill_segment(&mut fixture, 0);
        let disk = fixture.cluster.world.disk(fixture.cluster.machines[3]);
        disk.set_capacity(0);
        flip(&mut fixture, &[3]);
        await_finding(&mut fixture.cluster, "node 3 cannot repair partition 1 of Plain");
        disk.heal();
        fixture.finish();
    });
}

#[test]
#[ignore = "slow: the move scenarios take two minutes together"]
fn a_removal_waits_until_enough_nodes_run_for_its_replicas() {
    play(|| {
        let mut fixture = Fixture::new(4, &[0, 1, 3]);
        fixture.kill(2);
        fixture.run_ms(1_000);
        depart(&mut fixture, 3, Decommission::Removal);
        fixture.run_ms(2_000);
        await_finding(&mut fixture.cluster, "node 3 is being removed and still has replicas");

        fixture.cluster.start(2);
        until_removed(&mut fixture, 3);
    });
}

#[test]
#[ignore = "slow: the move scenarios take two minutes together"]
fn a_removal_waits_for_a_dead_voter_until_that_is_removed_too() {
    play(|| {
        let mut fixture = Fixture::new(5, &[0, 1, 3]);
        fixture.kill(2);
        fixture.run_ms(3_000);
        depart(&mut fixture, 4, Decommission::Removal);
        await_finding(&mut fixture.cluster, "node 4 is being removed, but stays in the metadata quorum");

        depart(&mut fixture, 2, Decommission::Removal);
        [2, 4].into_iter().for_each(|node| until_removed(&mut fixture, node));
    });
}

/// Writes more to the first partition than memory keeps, so that its first segment has records.
fn fill_segment(fixture: &mut Fixture, leader: usize) {
    let ledger = Rc::clone(&fixture.first.ledger);
    fixture.cluster.clients.spawn(async move |clients| {
        let mut connection = Connection::to(&clients.shard, clients.node_count, leader);
        for _ in 0..60 {
            clients.produce_one(&mut connection, &ledger, 0, 10_000).await;
        }
    });
    fixture.until_clients_end();
    fixture.run_ms(3_000);
}

/// Damages the same batch of the first partition on these nodes, and lets them find that.
fn flip(fixture: &mut Fixture, nodes: &[usize]) {
    for node in nodes {
        let disk = fixture.cluster.world.disk(fixture.cluster.machines[*node]);
        rot::flip(&disk, &rot::segments(&disk, fixture.first.id)[0], 6_000, 1);
    }
    rot::scrub(&mut fixture.cluster);
}

fn accept_loss(fixture: &mut Fixture) {
    let configs = vec![("ouzel.accept.loss".to_owned(), Some("true".to_owned()))];
    fixture.change(Command::AlterTopic { name: format!("{:?}", Kind::Plain), partitions: None, configs });
}

fn throttle(fixture: &mut Fixture, node: u32, bytes_per_second: u64) {
    let configs = vec![("follower.replication.throttled.rate".to_owned(), Some(bytes_per_second.to_string()))];
    fixture.change(Command::AlterNode { node: NodeId(node), configs });
}

fn depart(fixture: &mut Fixture, node: u32, departure: Decommission) {
    fixture.change(Command::SetDecommission { node: NodeId(node), departure: Some(departure) });
}

fn until_removed(fixture: &mut Fixture, node: u32) {
    fixture.until("the removal", |nodes| shard(nodes, 0, 0).image().removed(NodeId(node)).is_some());
}
