//! A follower catches up while producers keep all partitions as busy as they can, with the smallest window (rule G24).
//!
//! The interfaces are the bottleneck, and the copy shares them with the entries for the other follower. So the rounds
//! do not shrink unless the leader brakes. In the first attempt the follower freezes under the brake.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use ouzel_broker::BrokerConfig;

use super::clients::SharedLedger;
use super::connection::Connection;
use super::ledger::{Kind, Ledger};
use super::nodes::{Cluster, ShardSize};
use super::{admin, catch_up, events};

/// 10 MB a second.
const BYTE_NS: u64 = 100;
const REQUEST_BYTES: usize = 64 * 1024;
/// Producers for each replica set. Each has its own partitions, and one request in flight.
const PRODUCER_COUNT: usize = 2;
/// Partitions in one request.
const PARTITION_COUNT_MAX: usize = 64;
const OUTAGE: Duration = Duration::from_secs(1);
/// Longest time for which a producer may wait for a follower that is frozen.
const WAIT_MAX: Duration = Duration::from_secs(1);
/// Time without a copy after which a follower counts as back on the log.
const STEADY: Duration = Duration::from_secs(1);
const FOLLOWER: usize = 2;
const BRAKING: &str = "slowing producers until a replica has caught up";

/// The requests that each producer has got acknowledged.
type Progress = Rc<[Cell<u64>]>;

/// Plays a seed, and returns the hash of its trace.
pub(super) fn play(seed: u64, partitions: u32) -> u64 {
    // The window follows from the store's sizes. The memory only admits the partitions.
    let size = ShardSize { memory_bytes: 4 * BrokerConfig::MEMORY_BYTES_MIN, ..ShardSize::smallest() };
    let mut cluster = Cluster::found_unequal(seed, vec![1; 3], vec![size; 3]);
    cluster.expect(Cluster::flaw);
    let nodes = Rc::clone(&cluster.nodes);
    cluster.clients.spawn(async move |clients| drop(admin::create(&clients, &nodes, Kind::Plain, partitions).await));
    cluster.settle();
    cluster.world.set_byte_ns(BYTE_NS);
    let machine = cluster.machines[FOLLOWER];
    cluster.world.kill(machine);
    let progress = start_producers(&cluster);
    cluster.world.run_for(OUTAGE);
    cluster.start(FOLLOWER);
    cluster.expect(|_| (events::counted(BRAKING) == 0).then(|| "no leader brakes".to_owned()));

    cluster.world.freeze(machine);
    for _ in 0..2 {
        let before: Vec<_> = progress.iter().map(Cell::get).collect();
        cluster.world.run_for(WAIT_MAX);
        assert!(progress.iter().zip(before).all(|(now, before)| now.get() > before), "a producer is stalled");
    }
    cluster.world.thaw(machine);

    let begun = cluster.world.now();
    let last_copy = Cell::new((0, begun));
    cluster.expect(|cluster| {
        let now = cluster.world.now();
        let count = events::counted(catch_up::COPIED);
        last_copy.update(|last| if count == last.0 { last } else { (count, now) });
        cluster
            .flaw()
            .or_else(|| (now < last_copy.get().1 + STEADY).then(|| format!("{count} rounds have not sufficed")))
    });
    events::count("milliseconds until the last copy", (last_copy.get().1 - begun).as_millis() as u64);
    assert!(cluster.clients.ledgers.borrow().iter().all(|ledger| ledger.borrow().floor.end > 1), "a partition is idle");
    cluster.finish()
}

fn start_producers(cluster: &Cluster) -> Progress {
    let image = cluster.nodes.shards()[0].image();
    let mut sets = BTreeMap::<_, Vec<SharedLedger>>::new();
    for ledger in cluster.clients.ledgers.borrow().iter() {
        let Ledger { topic_id, partition, .. } = *ledger.borrow();
        sets.entry(image.partition(topic_id, partition).expect("the topic exists").set)
            .or_default()
            .push(Rc::clone(ledger));
    }
    let shares: Vec<_> = sets.values().flat_map(|all| all.chunks(all.len().div_ceil(PRODUCER_COUNT))).collect();
    let progress: Progress = shares.iter().map(|_| Cell::new(0)).collect();
    for (index, ledgers) in shares.into_iter().map(<[_]>::to_vec).enumerate() {
        let progress = Rc::clone(&progress);
        cluster.clients.spawn(async move |clients| {
            let mut connection = Connection::new(&clients.shard, clients.node_count);
            (connection.node, connection.patience) = (0, Duration::from_secs(5));
            let bytes = REQUEST_BYTES / ledgers.len().min(PARTITION_COUNT_MAX);
            for some in ledgers.chunks(PARTITION_COUNT_MAX).cycle().take_while(|_| !clients.is_ending.get()) {
                clients.produce_widely(&mut connection, some, bytes).await;
                progress[index].update(|count| count + 1);
            }
        });
    }
    progress
}
