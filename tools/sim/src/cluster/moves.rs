//! One seed of `--moves`: few partitions move all the time, and the faults aim at the moments in which one is frozen.
//! A freeze lasts milliseconds, so the faults of other seeds rarely meet one.

use std::rc::Rc;
use std::time::Duration;

use rand::rngs::SmallRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use super::clients::Load;
use super::ledger::Kind;
use super::nemesis::{self, Fault};
use super::nodes::{Cluster, ShardSize};
use super::{admin, mover, round, tiers};

const KINDS: [Kind; 4] = [Kind::Plain, Kind::Trimmed, Kind::Compacted, Kind::Single];
pub(super) const FAULTS: [Fault; 10] = [
    Fault::Kill,
    Fault::PowerCut,
    Fault::PowerCutOfAll,
    Fault::Freeze,
    Fault::DiskStall,
    Fault::EmptyDisk,
    Fault::OneWayCut,
    Fault::Isolation,
    Fault::LinkCut,
    // On a node with two shards, this can stop the metadata while the partitions go on.
    Fault::PortCut,
];
const FAULT_COUNT: usize = 6;
const MOVER_PAUSE_MS_MAX: u64 = 150;

/// Plays a seed, and returns the hash of its trace.
pub(super) fn play(seed: u64, has_bucket: bool) -> u64 {
    let rng = &mut SmallRng::seed_from_u64(seed);
    let count = rng.random_range(3..=5);
    let size = ShardSize { store: round::draw_store(seed, rng), ..ShardSize::smallest() };
    let bucket = has_bucket.then(|| tiers::draw_bucket(rng));
    let mut cluster = Cluster::found_for(seed, vec![rng.random_range(1..=2); count], vec![size; count], None, bucket);
    cluster.clients.acknowledges_early.set(round::acknowledges_early(seed));
    tiers::start_faults(&cluster);
    mover::start(&cluster, MOVER_PAUSE_MS_MAX);
    let (nodes, kind) = (Rc::clone(&cluster.nodes), *KINDS.choose(rng).expect("there are kinds"));
    let load = Load::Random { pause_ms_max: rng.random_range(10..100), large_every: 20 };
    cluster.clients.spawn(async move |clients| admin::run_topic(&clients, &nodes, kind, load).await);
    for _ in 0..FAULT_COUNT {
        let fault = *FAULTS.choose(rng).expect("there are faults");
        fail_at_freeze(&mut cluster, rng, fault);
        let ms_max = if rng.random() { 100 } else { 1_500 };
        cluster.world.run_for(Duration::from_millis(rng.random_range(0..ms_max)));
        nemesis::heal(&mut cluster, rng);
    }
    cluster.finish()
}

/// Begins a fault shortly after the next freeze.
pub(super) fn fail_at_freeze(cluster: &mut Cluster, rng: &mut SmallRng, fault: Fault) {
    if nemesis::prepare(cluster, rng, fault) {
        await_freeze(cluster);
        cluster.world.run_for(Duration::from_micros(rng.random_range(0..15_000)));
        let node = rng.random_range(0..cluster.node_count());
        nemesis::inflict(cluster, rng, fault, node);
    }
}

fn await_freeze(cluster: &mut Cluster) {
    let nodes = Rc::clone(&cluster.nodes);
    cluster.world.run_until(Duration::from_secs(2), || {
        let image = nodes.shards().first().map(ouzel_broker::SimulatedShard::image);
        image.is_some_and(|image| image.begun_moves().any(|(id, _)| image.freeze(id).is_some()))
    });
}
