//! One seed of `--transactions`: transactional producers, a loop that consumes, transforms and produces, and
//! `read_committed` consumers, under random faults. With `--moves`, their partitions and coordinators move all the
//! time. The promises are in `transactions/history.rs`.

mod audit;
pub(super) mod bucket_scenarios;
mod fixture;
mod history;
mod load;
mod producer;
pub(super) mod queue_scenarios;
mod queues;
mod reader;
mod requests;
pub(super) mod scenarios;
mod test_cluster;

use std::rc::Rc;
use std::time::Duration;

use ouzel_broker::TransactionConfig;
use ouzel_broker_core::Command;
use ouzel_broker_core::metadata::internal;
use ouzel_protocol::holders::Holder;
use ouzel_protocol::{ErrorCode, PartitionIndex, ProducerEpoch, TopicId};
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use strum::VariantArray;

use super::ledger::Kind;
use super::nemesis::{self, Fault};
use super::nodes::{Cluster, Processes, ShardSize};
use super::{admin, mover, moves, round, tiers};
use queues::Queue;
use test_cluster::TransactionCluster;

const NODE_COUNTS: [usize; 8] = [1, 2, 3, 3, 3, 3, 4, 5];
const MOVER_PAUSE_MS_MAX: u64 = 200;

/// Plays a seed, and returns the hash of its trace.
pub(super) fn play(seed: u64, has_moves: bool, has_bucket: bool, has_queue: bool) -> u64 {
    let rng = &mut SmallRng::seed_from_u64(seed);
    let count = if has_moves { rng.random_range(3..=5) } else { *NODE_COUNTS.choose(rng).expect("there are counts") };
    let shards = (0..count).map(|_| if rng.random_ratio(1, 3) { 2 } else { 1 }).collect();
    let size = ShardSize { store: round::draw_store(seed, rng), ..ShardSize::smallest() };
    let mut config = TransactionConfig::default();
    // In these seeds, producers use up their epochs all the time, and get new producer ids.
    if seed.is_multiple_of(3) {
        config.epoch_max = ProducerEpoch(5);
    }
    let bucket = has_bucket.then(|| tiers::draw_bucket(rng));
    let mut cluster = Cluster::found_for(rng.random(), shards, vec![size; count], Some(config), bucket);
    cluster.settle();
    // A lost partition would tear transactions. So a seed has either partitions with one replica or faults that lose
    // data.
    let has_singles = count < 3 || rng.random_ratio(1, 3);
    let test_cluster = create_topics(&mut cluster, rng, has_singles);
    let queue = has_queue.then(|| Queue::start(&mut cluster, &test_cluster, rng));
    let ids = load::start(&test_cluster, rng.random_range(20..200));
    tiers::start_faults(&cluster);
    if has_moves {
        let (nodes, test_cluster) = (Rc::clone(&cluster.nodes), Rc::clone(&test_cluster));
        cluster.clients.spawn(async move |_| move_partitions(&test_cluster, &nodes, &ids, has_singles).await);
    }
    cluster.world.run_for(Duration::from_millis(rng.random_range(100..600)));

    let faults = if has_moves { &moves::FAULTS } else { Fault::VARIANTS };
    let faults: Vec<_> = faults.iter().copied().filter(|fault| !has_singles || !fault.loses_data()).collect();
    for _ in 0..if seed.is_multiple_of(20) { 12 } else { rng.random_range(1..=4) } {
        let fault = *faults.choose(rng).expect("there are faults");
        if has_moves && rng.random() {
            moves::fail_at_freeze(&mut cluster, rng, fault);
        } else {
            nemesis::strike(&mut cluster, rng, fault);
        }
        let ms_max = if rng.random_ratio(1, 3) { 50 } else { 1_500 };
        cluster.world.run_for(Duration::from_millis(rng.random_range(0..ms_max)));
        if rng.random_ratio(2, 3) {
            nemesis::heal(&mut cluster, rng);
        }
        cluster.world.run_for(Duration::from_millis(rng.random_range(0..600)));
    }
    nemesis::heal(&mut cluster, rng);
    audit::finish(cluster, test_cluster, queue)
}

/// Creates a plain topic with two partitions, and a second topic that loses records to compaction or retention.
fn create_topics(cluster: &mut Cluster, rng: &mut SmallRng, has_singles: bool) -> Rc<TransactionCluster> {
    let second = if rng.random_ratio(1, 4) { Kind::Retained } else { Kind::Compacted };
    let topics = [(Kind::Plain, 2), (second, 1)].map(|(kind, partitions)| {
        let is_single = cluster.node_count() < 3 || (has_singles && rng.random());
        let mut configs = cluster.clients.configs(kind);
        // Transactions must ignore this setting (rule X2).
        let level = if is_single { "written" } else { "replicated" };
        configs.extend(rng.random_ratio(1, 3).then(|| ("ouzel.durability".to_owned(), level.to_owned())));
        let topic_id = TopicId(1 + kind as u128);
        let replication_factor = if is_single { 1 } else { 3 };
        let command = Command::CreateTopic {
            name: format!("{kind:?}"),
            topic_id,
            partitions,
            replication_factor,
            configs,
            holder: Holder::UNKNOWN,
        };
        (kind, topic_id, partitions, command)
    });
    let places = topics.iter().flat_map(|&(kind, topic_id, partitions, _)| {
        (0..partitions).map(move |index| test_cluster::Place { kind, topic_id, index: PartitionIndex(index) })
    });
    let test_cluster = TransactionCluster::new(&cluster.clients, places.collect());
    let offsets = Command::create_internal_topic(internal::OFFSETS_TOPIC, TopicId(100));
    for command in topics.map(|(.., command)| command).into_iter().chain([offsets]) {
        let nodes = Rc::clone(&cluster.nodes);
        let done = ErrorCode::TopicAlreadyExists;
        cluster.clients.spawn(async move |clients| admin::change(&clients, &nodes, command, done).await);
    }
    cluster.settle();
    test_cluster
}

/// Moves the partitions of the fixture, and those that coordinate its groups and these transactional ids.
async fn move_partitions(test_cluster: &TransactionCluster, nodes: &Processes, ids: &[String], has_singles: bool) {
    let clients = &test_cluster.clients;
    while !clients.is_ending.get() {
        clients.pause(MOVER_PAUSE_MS_MAX).await;
        let Some(image) = nodes.shards().first().map(ouzel_broker::SimulatedShard::image) else { continue };
        let place = test_cluster.places[clients.draw(test_cluster.places.len() as u64) as usize];
        let has_queue = image.partition(queues::DEAD_LETTERS_ID, PartitionIndex(0)).is_some();
        let partition = match clients.draw(if has_queue { 6 } else { 4 }) {
            0 => test_cluster::coordinator(&image, &ids[clients.draw(ids.len() as u64) as usize]),
            1 if clients.draw(2) == 0 => test_cluster::group_coordinator(&image),
            4 => test_cluster::partition_of(&image, internal::OFFSETS_TOPIC, queues::GROUP),
            5 => image.partition(queues::DEAD_LETTERS_ID, PartitionIndex(0)).copied(),
            _ => image.partition(place.topic_id, place.index).copied(),
        };
        let factors: &[_] = if has_singles { &[1, 1, 3, 3, 5] } else { &[3, 3, 3, 5] };
        if let Some(command) = partition.and_then(|one| mover::draw_change(clients, &image, one.partition_id, factors))
        {
            admin::change(clients, nodes, command, ErrorCode::None).await;
        }
    }
}
