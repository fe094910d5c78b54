//! Scripted faults on three real nodes: the rules G that the broker keeps outside of a replica, and the bugs that
//! random seeds have found. A scenario of a rule also runs with the mutation that breaks the rule, and must fail then.

mod damaged_starts;
mod early_acks;
mod history;
mod links;
mod repair;
mod tombstones;

use std::rc::Rc;
use std::time::Duration;

use ouzel_broker::{BrokerConfig, SimulatedShard};
use ouzel_broker_core::{Command, Partition};
use ouzel_protocol::mutation::Mutation;
use ouzel_protocol::{ErrorCode, Offset};
use ouzel_storage::{Store, StoreConfig};
use rand::SeedableRng;
use rand::rngs::SmallRng;

use super::clients::{Load, SharedLedger};
use super::ledger::{Kind, Ledger};
use super::nemesis::{self, Fault};
use super::nodes::{Cluster, NODE_COUNT, PEER_PORT, ShardSize};
use super::progress::{self, FailedNode};
use super::{admin, events, round};

/// Rule G5. [`Cluster::finish`] compares the producers that the replicas remember.
#[test]
fn a_deposed_leader_forgets_the_batch_that_it_has_staged() {
    Mutation::StagedBatchesKept.assert_caught_by(depose_a_leader_with_a_staged_batch);
}

/// Rule G15.
#[test]
fn a_deposed_leader_does_not_acknowledge_the_batch_that_it_has_staged() {
    Mutation::AckAfterLostTerm.assert_caught_by(depose_a_leader_with_a_staged_batch);
}

fn depose_a_leader_with_a_staged_batch() {
    play(|cluster| {
        let ledger = create_topic(cluster, Kind::Plain);
        let leader = await_leader(cluster, &ledger, None);
        isolate(cluster, leader);
        produce(cluster, &ledger, 0, leader, ErrorCode::NotLeader);
        cluster.world.run_for(Duration::from_millis(50));
        cluster.world.freeze(cluster.machines[leader]);

        let successor = await_leader(cluster, &ledger, Some(leader));
        produce(cluster, &ledger, 1, successor, ErrorCode::None);
        cluster.expect(|_| (ledger.borrow().floor.end == 0).then(|| "the successor takes no batch".to_owned()));
        cluster.world.heal_links();
        cluster.world.thaw(cluster.machines[leader]);
    });
}

/// Rule G9. Under load, a follower copies more batches than its snapshot has entries.
#[test]
fn a_follower_skips_the_entries_whose_batches_it_has_copied() {
    Mutation::BatchAppliedTwice.assert_caught_by(|| {
        play(|cluster| {
            let ledger = create_topic(cluster, Kind::Plain);
            let follower = (await_leader(cluster, &ledger, None) + 1) % NODE_COUNT;
            let id = partition(cluster, &ledger).partition_id;
            let load = Load::Steady { bytes: 100, every: Duration::from_millis(2) };
            cluster.clients.spawn(async move |clients| clients.produce(&ledger, 0, load).await);
            cluster.world.run_for(Duration::from_millis(100));

            cluster.world.replace_disk(cluster.machines[follower]);
            // The follower's requests take so long that further batches are committed meanwhile.
            cluster.world.slow_down(cluster.machines[follower], 40_000);
            cluster.start(follower);
            let has_records =
                |shard: &SimulatedShard| shard.store().offsets(id).is_ok_and(|own| own.high_watermark.0 > 0);
            let has_copied = |cluster: &Cluster| cluster.nodes.of(follower).shards().iter().any(has_records);
            cluster.expect(|cluster| (!has_copied(cluster)).then(|| "the follower copies nothing".to_owned()));
            cluster.world.heal_links();
            cluster.expect(Cluster::flaw);
        })
    });
}

/// Rule G10.
#[test]
fn a_recreated_topic_begins_above_the_leader_epoch_of_its_predecessor() {
    Mutation::EpochWithoutTerms.assert_caught_by(|| {
        play(|cluster| {
            let ledger = create_topic(cluster, Kind::Plain);
            let leader = await_leader(cluster, &ledger, None);
            cluster.world.kill(cluster.machines[leader]);
            let successor = await_leader(cluster, &ledger, Some(leader));
            produce(cluster, &ledger, 0, successor, ErrorCode::None);
            cluster.start(leader);
            cluster.settle();

            let Ledger { topic_id, floor, .. } = *ledger.borrow();
            ledger.borrow_mut().is_void = true;
            let nodes = Rc::clone(&cluster.nodes);
            cluster.clients.spawn(async move |clients| {
                admin::change(&clients, &nodes, Command::DeleteTopicById { topic_id }, ErrorCode::UnknownTopicId).await;
            });
            cluster.settle();
            let recreated = create_topic(cluster, Kind::Plain);
            assert!(partition(cluster, &recreated).leader_epoch.0 > floor.epoch);
        })
    });
}

/// Rule G13. The first shard of the follower has no links, so only its second shard gets entries.
#[test]
fn a_follower_with_old_metadata_keeps_the_batches_of_a_topic_that_it_does_not_know_yet() {
    Mutation::DeletionByStaleMetadata.assert_caught_by(|| {
        during_fault([2; NODE_COUNT], |cluster| {
            cluster.world.cut_port(cluster.machines[2], PEER_PORT);
            FailedNode::Node(2)
        });
    });
}

/// Rule G25.
#[test]
fn a_bootstrap_node_that_has_lost_its_disk_bootstraps_no_second_cluster() {
    Mutation::SecondCluster.assert_caught_by(|| {
        play(|cluster| {
            create_topic(cluster, Kind::Plain);
            cluster.world.replace_disk(cluster.machines[0]);
            nemesis::start_without_join(cluster, 0);
            cluster.start(0);
        })
    });
}

/// Rule G22. The error `OutOfOrderSequence` would make the producer reset its sequences.
#[test]
fn a_leader_that_wakes_from_a_freeze_does_not_judge_the_sequence_of_a_batch() {
    play(|cluster| {
        let ledger = create_topic(cluster, Kind::Plain);
        let leader = await_leader(cluster, &ledger, None);
        produce(cluster, &ledger, 0, leader, ErrorCode::None);
        cluster.settle();
        isolate(cluster, leader);
        cluster.world.freeze(cluster.machines[leader]);

        let successor = await_leader(cluster, &ledger, Some(leader));
        produce(cluster, &ledger, 0, successor, ErrorCode::None);
        await_clients(cluster);
        produce(cluster, &ledger, 0, leader, ErrorCode::NotLeader);
        cluster.world.thaw(cluster.machines[leader]);
        await_clients(cluster);
        cluster.world.heal_links();
    });
}

/// The error `OutOfOrderSequence` would make librdkafka begin a new epoch, although it has batches to send again.
#[test]
fn a_new_leader_waits_for_the_missing_batch_of_a_producer_but_not_for_ever() {
    play(|cluster| {
        let ledger = create_topic(cluster, Kind::Plain);
        let leader = await_leader(cluster, &ledger, None);
        produce(cluster, &ledger, 0, leader, ErrorCode::None);
        cluster.settle();
        isolate(cluster, leader);
        let successor = await_leader(cluster, &ledger, Some(leader));
        cluster.clients.spawn(async move |clients| {
            use ErrorCode::{NotEnoughReplicas, OutOfOrderSequence};
            // The refusal of batch 1 opens the gap before batch 2.
            let order = [(1, 1), (0, 0), (2, 10), (2, 0)].map(|(index, pause_s)| (index, Duration::from_secs(pause_s)));
            let errors = clients.overtake(&ledger, successor, &order).await;
            assert_eq!(errors, [NotEnoughReplicas, ErrorCode::None, NotEnoughReplicas, OutOfOrderSequence]);
        });
        cluster.world.run_for(Duration::from_secs(20));
        await_clients(cluster);
        cluster.world.heal_links();
    });
}

/// See `docs/design/replication.md`. The disks fill one after the other under load, so that the leader has entries
/// without a majority.
#[test]
fn full_disks_stop_neither_reads_nor_the_deletion_of_records() {
    for (full, is_restarted) in [(3, false), (3, true), (2, false), (1, false)] {
        println!("{full} full disks, restarted: {is_restarted}");
        play(|cluster| {
            let ledger = create_topic(cluster, Kind::Plain);
            let leader = await_leader(cluster, &ledger, None);
            let written = Rc::clone(&ledger);
            let load = Load::Steady { bytes: 20_000, every: Duration::from_millis(5) };
            cluster.clients.spawn(async move |clients| clients.produce(&written, 0, load).await);
            for node in (1..=full).map(|step| (leader + step) % 3) {
                cluster.world.run_for(Duration::from_millis(100));
                cluster.world.disk(cluster.machines[node]).fill_at_nth(1);
                let is_full = |cluster: &Cluster| cluster.nodes.of(node).shards()[0].store().refuses_appends();
                // The last node gets no more records, so it may never notice.
                if node != leader {
                    cluster.expect(|cluster| (!is_full(cluster)).then(|| "a disk has space".to_owned()));
                }
            }
            cluster.world.run_for(Duration::from_secs(3));
            if is_restarted {
                (0..3).for_each(|node| cluster.world.kill(cluster.machines[node]));
                (0..3).for_each(|node| cluster.start(node));
            }
            delete_all_records(cluster, &ledger);
            (0..3).for_each(|node| cluster.world.disk(cluster.machines[node]).heal());
        });
    }
}

/// Deletes the acknowledged records of a partition, which needs a leader that serves reads. Waits until each replica
/// has deleted them, as far as it has them.
fn delete_all_records(cluster: &mut Cluster, ledger: &SharedLedger) {
    let end = ledger.borrow().floor.end;
    let nodes = Rc::clone(&cluster.nodes);
    let trimmed = Rc::clone(ledger);
    cluster.clients.spawn(async move |clients| {
        while trimmed.borrow().floor.log_start < end {
            admin::delete_records(&clients, &nodes, &trimmed).await;
            clients.pause(500).await;
        }
    });
    cluster.expect(|_| (ledger.borrow().floor.log_start < end).then(|| "no records are deleted".to_owned()));
    let id = partition(cluster, ledger).partition_id;
    let keeps = |store: Store| store.log_start(id).unwrap() < store.end_offset(id).unwrap().min(Offset(end));
    cluster.expect(|cluster| {
        let mut shards = cluster.nodes.shards().into_iter();
        shards.any(|shard| keeps(shard.store())).then(|| "a replica keeps deleted records".to_owned())
    });
}

/// See `docs/design/disk-faults.md`. A new shard has no reserve yet, and uses that of another shard.
#[test]
fn a_start_with_more_shards_on_a_full_disk_succeeds_and_loses_nothing() {
    play(|cluster| {
        let ledger = create_topic(cluster, Kind::Plain);
        let leader = await_leader(cluster, &ledger, None);
        produce(cluster, &ledger, 0, leader, ErrorCode::None);
        cluster.settle();

        let machine = cluster.machines[leader];
        cluster.world.kill(machine);
        cluster.world.disk(machine).fill_at_nth(1);
        cluster.shards[leader] = 2;
        cluster.start(leader);
        cluster.world.run_for(Duration::from_secs(2));
        assert!(cluster.nodes.of(leader).has_started());
        cluster.world.disk(machine).heal();
    });
}

#[test]
fn a_node_catches_up_from_an_empty_disk_while_topics_are_trimmed_and_recreated() {
    survive([1, 1, 1], &[Kind::Recreated, Kind::Retained, Kind::Trimmed], &[Fault::EmptyDisk]);
}

#[test]
fn a_node_that_has_joined_with_an_empty_disk_survives_a_power_cut_in_a_start() {
    survive([1, 2, 1], &[Kind::Plain, Kind::Recreated], &[Fault::EmptyDisk, Fault::PowerCutInStart]);
}

#[test]
fn a_kill_and_a_stop_lose_nothing_in_either_order() {
    survive([1, 2, 1], &[Kind::Compacted, Kind::Plain, Kind::Trimmed], &[Fault::Kill, Fault::Stop]);
    survive([1, 1, 1], &[Kind::Compacted, Kind::Plain, Kind::Recreated], &[Fault::Stop, Fault::Kill]);
}

#[test]
fn a_damaged_packet_changes_no_record() {
    survive([1, 1, 1], &[Kind::Plain, Kind::Single], &[Fault::DamagedPacket]);
}

#[test]
fn the_replicas_of_a_compacted_topic_agree_after_a_kill_or_an_isolation() {
    survive([1, 1, 2], &[Kind::Compacted], &[Fault::Kill]);
    survive([1, 1, 1], &[Kind::Compacted], &[Fault::Isolation]);
}

#[test]
fn repeated_isolations_and_a_reset_lose_nothing() {
    let faults = [Fault::Isolation, Fault::Isolation, Fault::Reset];
    survive([2, 1, 1], &[Kind::Compacted, Kind::Plain, Kind::Recreated], &faults);
}

/// Lets faults strike topics under load, one after the other. Seeds choose the nodes, the moments and the sizes.
fn survive<const N: usize>(shards: [u16; N], topics: &[Kind], faults: &[Fault]) {
    let _log = tracing::subscriber::set_default(events::subscriber(false));
    for seed in 1..=3 {
        let rng = &mut SmallRng::seed_from_u64(seed);
        let mut cluster = Cluster::found(seed, shards, round::draw_store(seed, rng));
        let load = Load::Random { pause_ms_max: 200, large_every: 10 };
        for &kind in topics {
            let nodes = Rc::clone(&cluster.nodes);
            cluster.clients.spawn(async move |clients| admin::run_topic(&clients, &nodes, kind, load).await);
        }
        for &fault in faults {
            cluster.world.run_for(Duration::from_millis(400));
            nemesis::strike(&mut cluster, rng, fault);
            cluster.world.run_for(Duration::from_secs(1));
            nemesis::heal(&mut cluster, rng);
        }
        cluster.finish();
    }
}

/// Checks the progress of a new cluster during a fault, and then that all replicas have all acknowledged records.
fn during_fault<const N: usize>(shards: [u16; N], strike: impl FnOnce(&mut Cluster) -> FailedNode) {
    let _log = tracing::subscriber::set_default(events::subscriber(false));
    let mut cluster = Cluster::found(1, shards, ShardSize::smallest().store);
    progress::check(&mut cluster, strike);
    cluster.world.heal_links();
    cluster.finish();
}

/// Plays a scenario on a new cluster, and then checks that all replicas have all acknowledged records.
pub(super) fn play(scenario: impl FnOnce(&mut Cluster)) {
    play_with_shards([1; NODE_COUNT], scenario);
}

/// Does the same as [`play`], with this many shards on each node.
pub(super) fn play_with_shards(shards: [u16; NODE_COUNT], scenario: impl FnOnce(&mut Cluster)) {
    let _log = tracing::subscriber::set_default(events::subscriber(false));
    let store = StoreConfig::for_shard(BrokerConfig::JOURNAL_BYTES_MIN, BrokerConfig::MEMORY_BYTES_MIN as usize);
    let mut cluster = Cluster::found(1, shards, store);
    cluster.settle();
    scenario(&mut cluster);
    cluster.finish();
}

/// Creates a topic with one partition, and waits until all nodes have it.
pub(super) fn create_topic(cluster: &mut Cluster, kind: Kind) -> SharedLedger {
    let nodes = Rc::clone(&cluster.nodes);
    cluster.clients.spawn(async move |clients| drop(admin::create(&clients, &nodes, kind, 1).await));
    cluster.settle();
    Rc::clone(cluster.clients.ledgers.borrow().last().expect("the topic was created"))
}

fn partition(cluster: &Cluster, ledger: &SharedLedger) -> Partition {
    let Ledger { topic_id, partition, .. } = *ledger.borrow();
    *cluster.nodes.shards()[0].image().partition(topic_id, partition).expect("the topic exists")
}

/// Waits until a node other than `deposed` leads a partition, and returns that node.
fn await_leader(cluster: &mut Cluster, ledger: &SharedLedger, deposed: Option<usize>) -> usize {
    let set = partition(cluster, ledger).set.expect("the partition has replicas");
    let leader = |cluster: &Cluster| {
        (0..cluster.node_count()).find(|node| Some(*node) != deposed && cluster.led(*node).contains(&set))
    };
    cluster.expect(|cluster| leader(cluster).is_none().then(|| "the partition has no leader".to_owned()));
    leader(cluster).expect("the wait has ended")
}

fn await_clients(cluster: &mut Cluster) {
    cluster.expect(Cluster::waiting_client);
}

/// Cuts the links between a node and its peers. Clients still reach the node.
fn isolate(cluster: &mut Cluster, node: usize) {
    let machine = cluster.machines[node];
    for peer in cluster.machines.clone().into_iter().filter(|peer| *peer != machine) {
        cluster.world.cut_link(machine, peer);
        cluster.world.cut_link(peer, machine);
    }
}

/// Starts a client that sends one batch to a node, expects a response, and retries until the batch is acknowledged.
fn produce(cluster: &Cluster, ledger: &SharedLedger, producer: u32, node: usize, expected: ErrorCode) {
    let ledger = Rc::clone(ledger);
    cluster.clients.spawn(async move |clients| {
        assert_eq!(clients.produce_patiently(&ledger, producer, node).await, expected);
    });
}
