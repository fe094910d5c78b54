//! One seed with random faults. The seed also chooses nodes, sizes, topics and load. Journals, memory and segments are
//! so small that a few hundred batches reach every limit.

use std::rc::Rc;
use std::time::Duration;

use ouzel_storage::StoreConfig;
use rand::rngs::SmallRng;
use rand::seq::{IndexedRandom, IteratorRandom};
use rand::{RngExt, SeedableRng};
use strum::VariantArray;

use super::bucket::SimulatedBucket;
use super::clients::Load;
use super::ledger::Kind;
use super::nemesis::{self, Fault};
use super::nodes::{Cluster, ShardSize};
use super::{admin, comparisons, mistakes, mover, progress, tiers};

const KIB: usize = 1024;
/// Most seeds have three nodes, because larger clusters take longer.
const NODE_COUNTS: [usize; 16] = [1, 2, 3, 3, 3, 3, 3, 3, 3, 3, 3, 4, 4, 5, 5, 6];
const MISTAKE_NODE_COUNTS: [usize; 8] = [3, 3, 3, 3, 4, 4, 5, 5];
const KINDS: [Kind; 6] = [Kind::Plain, Kind::Trimmed, Kind::Retained, Kind::Compacted, Kind::Single, Kind::Recreated];

/// Plays a seed, and returns the hash of its trace. Few seeds have a mistake by themselves, because it takes long.
pub(super) fn play(seed: u64, wants_mistake: bool, has_bucket: bool) -> u64 {
    let has_mistake = wants_mistake || (seed % 50 == 7 && !has_bucket);
    let rng = &mut SmallRng::seed_from_u64(seed);
    let bucket = has_bucket.then(|| tiers::draw_bucket(rng));
    let mut cluster = draw_cluster(seed, rng, if has_mistake { &MISTAKE_NODE_COUNTS } else { &NODE_COUNTS }, bucket);
    cluster.clients.acknowledges_early.set(acknowledges_early(seed) && !has_mistake);
    tiers::start_faults(&cluster);
    let topics = rng.random_range(1..=3);
    // Few seeds have a heavy load, because it takes most of the time.
    let pause_ms = if rng.random_ratio(1, 10) && !has_mistake { 15..80 } else { 150..500 };
    let large_every = if has_direct_writes(seed) && seed.is_multiple_of(4) { 1 } else { 10 };
    let load = Load::Random { pause_ms_max: topics as u64 * rng.random_range(pause_ms), large_every };
    let has_mover = seed.is_multiple_of(3) && cluster.node_count() > 1;
    if has_mover {
        mover::start(&cluster, 1_200);
    }
    for &kind in KINDS.sample(rng, topics) {
        let nodes = Rc::clone(&cluster.nodes);
        cluster.clients.spawn(async move |clients| admin::run_topic(&clients, &nodes, kind, load).await);
    }
    cluster.world.run_for(Duration::from_millis(rng.random_range(0..800)));
    if seed % 4 == 1 && cluster.node_count() >= 3 {
        check_progress(&mut cluster, rng);
    }
    // In the long seeds, terms drift apart and deposed leaders return.
    let faults = if seed.is_multiple_of(20) { 20 } else { rng.random_range(1..=4) };
    for _ in 0..faults {
        let fault = *Fault::VARIANTS.choose(rng).expect("there are faults");
        comparisons::begin_all(&cluster);
        nemesis::strike(&mut cluster, rng, fault);
        let ms_max = if rng.random_ratio(1, 3) { 50 } else { 1_200 };
        cluster.world.run_for(Duration::from_millis(rng.random_range(0..ms_max)));
        match rng.random_range(0..3 * cluster.node_count()) {
            node if node < cluster.node_count() => nemesis::restart(&mut cluster, rng, node),
            _ => nemesis::heal(&mut cluster, rng),
        }
        cluster.world.run_for(Duration::from_millis(rng.random_range(0..400)));
    }
    nemesis::heal(&mut cluster, rng);
    // These faults have several steps, which the others would rarely line up.
    if seed % 8 == 3 && cluster.node_count() >= 3 {
        cluster.expect(Cluster::flaw);
        let strike = if rng.random() { nemesis::restore_old_metadata } else { nemesis::rot_in_isolation };
        strike(&mut cluster, rng);
        nemesis::heal(&mut cluster, rng);
    }
    if has_mistake {
        mistakes::make(&mut cluster, rng, has_mover);
    }
    cluster.finish()
}

/// Strikes with one fault, and heals it only after all clients have made progress.
fn check_progress(cluster: &mut Cluster, rng: &mut SmallRng) {
    let faults = if rng.random() { &Fault::OF_LINKS } else { Fault::VARIANTS };
    let fault = faults.iter().copied().filter(|fault| fault.leaves_majority()).choose(rng).expect("there are faults");
    progress::check(cluster, |cluster| nemesis::strike(cluster, rng, fault));
    nemesis::heal(cluster, rng);
}

/// Starts a cluster. In half of the seeds, each node has its own sizes, and some have more shards.
fn draw_cluster(seed: u64, rng: &mut SmallRng, node_counts: &[usize], bucket: Option<SimulatedBucket>) -> Cluster {
    let count = *node_counts.choose(rng).expect("there are counts");
    let is_unequal = rng.random();
    let shards_max = if is_unequal { 4 } else { 2 };
    let shards =
        (0..count).map(|_| if rng.random_ratio(1, 5) { rng.random_range(2..=shards_max) } else { 1 }).collect();
    let mut draw_size = || ShardSize { store: draw_store(seed, rng), ..ShardSize::smallest() };
    let sizes = if is_unequal { (0..count).map(|_| draw_size()).collect() } else { vec![draw_size(); count] };
    Cluster::found_for(rng.random(), shards, sizes, None, bucket)
}

/// Returns whether the topics of a seed have the durability level `replicated`.
pub(super) fn acknowledges_early(seed: u64) -> bool {
    seed % 7 < 2
}

fn has_direct_writes(seed: u64) -> bool {
    seed.is_multiple_of(2)
}

pub(super) fn draw_store(seed: u64, rng: &mut SmallRng) -> StoreConfig {
    let journal_file_bytes = 64 * KIB as u64;
    let dirty_bytes_max = rng.random_range(1..=6) * 64 * KIB;
    StoreConfig {
        journal_bytes_max: rng.random_range(4..=6) * journal_file_bytes,
        journal_file_bytes,
        commit_bytes_max: rng.random_range(1..=2) * 8 * KIB,
        dirty_bytes_max,
        cache_bytes_max: dirty_bytes_max + rng.random_range(0..3) * 64 * KIB,
        remainder_percent_max: if seed.is_multiple_of(3) { 0 } else { StoreConfig::default().remainder_percent_max },
        segment_bytes_max: rng.random_range(8..80) * KIB as u64,
        segments_open_max: rng.random_range(2..=16),
        syncs_apart_max: rng.random_range(0..4),
        witness_after_ms: rng.random_range(1..=100),
        commits_in_flight: Some(if dirty_bytes_max > 256 * KIB { 3 } else { 1 }),
        direct_write_bytes_min: if has_direct_writes(seed) { 0 } else { usize::MAX },
        ..StoreConfig::default()
    }
}
