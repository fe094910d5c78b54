//! Faults while the leaders and followers of two topics write adjacent small batches directly (rule J15).

use std::rc::Rc;
use std::time::Duration;

use ouzel_broker::SimulatedShard;
use ouzel_storage::StoreConfig;
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use super::clients::Load;
use super::ledger::Kind;
use super::nemesis::{self, Fault};
use super::nodes::{Cluster, ShardSize};
use super::{admin, events};

const ADJACENT: &str = "wrote adjacent batches of a replica set directly";
const PRODUCER_COUNT: u32 = 6;
const BATCH_BYTES: usize = 14_000;
const FAULTS: [Fault; 6] =
    [Fault::Kill, Fault::PowerCut, Fault::PowerCutInStart, Fault::Isolation, Fault::FullDisk, Fault::DiskStall];

/// Plays a seed, and returns the hash of its trace.
pub(super) fn play(seed: u64) -> u64 {
    let rng = &mut SmallRng::seed_from_u64(seed);
    // No single batch is large enough.
    let store = StoreConfig { direct_write_bytes_min: BATCH_BYTES + 1_000, ..ShardSize::smallest().store };
    let mut cluster = Cluster::found(seed, [1; 3], store);
    start_load(&mut cluster, if rng.random() { Kind::Retained } else { Kind::Compacted });

    let drawn = Vec::from_iter(FAULTS.sample(rng, 2).copied());
    for fault in drawn.into_iter().chain([Fault::PowerCutOfAll]) {
        await_direct_writes(&mut cluster);
        let node = rng.random_range(0..cluster.node_count());
        nemesis::inflict(&mut cluster, rng, fault, node);
        cluster.world.run_for(Duration::from_secs(1));
        nemesis::heal(&mut cluster, rng);
    }
    cluster.finish()
}

fn start_load(cluster: &mut Cluster, second: Kind) {
    for kind in [Kind::Plain, second] {
        let nodes = Rc::clone(&cluster.nodes);
        cluster.clients.spawn(async move |clients| drop(admin::create(&clients, &nodes, kind, 1).await));
    }
    cluster.settle();

    // All producers send at the same moments.
    let load = Load::Steady { bytes: BATCH_BYTES, every: Duration::from_millis(200) };
    for ledger in cluster.clients.ledgers.borrow().iter() {
        for (producer, ledger) in (0..PRODUCER_COUNT).zip(std::iter::repeat(Rc::clone(ledger))) {
            cluster.clients.spawn(async move |clients| clients.produce(&ledger, producer, load).await);
        }
    }
}

/// Waits until each node has made a direct write since its start, and then for the next one.
fn await_direct_writes(cluster: &mut Cluster) {
    let has_written = |cluster: &Cluster, node| {
        cluster
            .nodes
            .of(node)
            .shards()
            .iter()
            .any(|shard: &SimulatedShard| shard.store().stats().direct_write_bytes > 0)
    };
    cluster.expect(Cluster::flaw);

    for _ in 0..50 {
        // Batches gather in the queues meanwhile, even on a slow network.
        for machine in cluster.machines.clone() {
            cluster.world.stall_disk(machine, Duration::from_millis(220));
        }
        let count = events::counted(ADJACENT);
        let is_written = cluster.world.run_until(Duration::from_millis(400), || events::counted(ADJACENT) > count);
        if is_written && (0..cluster.node_count()).all(|node| has_written(cluster, node)) {
            return;
        }
        cluster.world.run_for(Duration::from_millis(100));
    }
    panic!("a node makes no direct write");
}
