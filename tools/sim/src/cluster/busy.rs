//! A follower catches up while producers keep all partitions as busy as they can, with the smallest window (rule G24).
//!
//! With few partitions the interfaces are the bottleneck, and the copy shares them with the entries for the other
//! follower. So a leader throttles, and the follower then freezes for a while. With many partitions the disks are the
//! bottleneck, and the rounds may shrink by themselves.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use ouzel_broker::{BrokerConfig, SimulatedShard};
use ouzel_protocol::SetId;

use super::clients::SharedLedger;
use super::connection::Connection;
use super::ledger::{Kind, Ledger};
use super::nodes::{Cluster, ShardSize};
use super::{admin, catch_up, events};

/// 4 MB a second for each node. The clients are faster.
const BYTE_NS: u64 = 250;
/// Time in which the rounds must end. Three of them pass before a leader throttles, and each may take seconds.
const CATCH_UP_MAX: Duration = Duration::from_secs(90);
const REQUEST_BYTES: usize = 64 * 1024;
/// Producers for each replica set. Each has its own partitions, and one request in flight.
const PRODUCER_COUNT: usize = 2;
/// Partitions in one request.
const PARTITION_COUNT_MAX: usize = 64;
const OUTAGE: Duration = Duration::from_secs(1);
/// Longest time for which a leader may throttle for a follower that is frozen.
const THROTTLE_MAX: Duration = Duration::from_millis(600);
/// Longest wait of a producer. It is too short for the end of the follower's link and a request after that.
const WAIT_MAX: Duration = Duration::from_secs(2);
/// Time without a copy after which a follower counts as back on the log.
const STEADY: Duration = Duration::from_secs(1);
const FEW_PARTITIONS: u32 = 100;
const FOLLOWER: usize = 2;
const THROTTLING: &str = "throttling producers until a replica catches up";

/// The set of each producer, and its acknowledged requests.
type Progress = Rc<[(SetId, Cell<u64>)]>;

/// Plays a seed, and returns the hash of its trace.
pub(super) fn play(seed: u64, partitions: u32) -> u64 {
    // The metadata of 10,000 partitions needs the memory of four such shards. The window follows from the memory.
    let shards = if partitions <= FEW_PARTITIONS { 1 } else { 4 };
    let size = ShardSize::new(BrokerConfig::MEMORY_BYTES_MIN, 64 << 20);
    let mut cluster = Cluster::found_unequal(seed, vec![shards; 3], vec![size; 3]);
    cluster.expect(Cluster::flaw);
    let nodes = Rc::clone(&cluster.nodes);
    cluster.clients.spawn(async move |clients| drop(admin::create(&clients, &nodes, Kind::Plain, partitions).await));
    cluster.settle();
    cluster.machines.iter().for_each(|machine| cluster.world.slow_down(*machine, BYTE_NS));
    cluster.world.kill(cluster.machines[FOLLOWER]);
    let progress = start_producers(&cluster);
    cluster.world.run_for(OUTAGE);
    let idle = |cluster: &Cluster| cluster.clients.ledgers.borrow().iter().any(|ledger| ledger.borrow().floor.end == 0);
    cluster.expect(|cluster| idle(cluster).then(|| "a partition is idle".to_owned()));
    cluster.start(FOLLOWER);
    if partitions <= FEW_PARTITIONS {
        hang_under_a_throttle(&mut cluster, &progress);
    }

    let begun = cluster.world.now();
    let last_copy = Cell::new((0, begun));
    cluster.expect_within(CATCH_UP_MAX, |cluster| {
        let now = cluster.world.now();
        let count = events::counted(catch_up::COPIED);
        last_copy.update(|last| if count == last.0 { last } else { (count, now) });
        cluster
            .flaw()
            .or_else(|| (now < last_copy.get().1 + STEADY).then(|| format!("{count} rounds have not sufficed")))
    });
    events::count("milliseconds until the last copy", (last_copy.get().1 - begun).as_millis() as u64);
    cluster.finish()
}

fn hang_under_a_throttle(cluster: &mut Cluster, progress: &Progress) {
    cluster.expect(|_| (events::counted(THROTTLING) == 0).then(|| "no leader brakes".to_owned()));
    cluster.world.freeze(cluster.machines[FOLLOWER]);
    // The follower may lead sets that it has caught up with. Their producers stay with a silent node.
    let led = cluster.led(FOLLOWER);
    let counts = || progress.iter().filter(|(set, _)| !led.contains(set)).map(|(_, count)| count.get());
    let before: Vec<_> = counts().collect();
    cluster.world.run_for(THROTTLE_MAX);
    let is_throttling = |node| cluster.nodes.of(node).shards().iter().any(SimulatedShard::is_throttling);
    assert!(!(0..FOLLOWER).any(is_throttling), "a leader brakes for a follower that is silent");
    cluster.world.run_for(WAIT_MAX - THROTTLE_MAX);
    assert!(counts().zip(before).all(|(now, before)| now > before), "a producer is stalled");
    cluster.world.thaw(cluster.machines[FOLLOWER]);
}

fn start_producers(cluster: &Cluster) -> Progress {
    let image = cluster.nodes.shards()[0].image();
    let mut sets = BTreeMap::<_, Vec<SharedLedger>>::new();
    for ledger in cluster.clients.ledgers.borrow().iter() {
        let Ledger { topic_id, partition, .. } = *ledger.borrow();
        let set = image.partition(topic_id, partition).and_then(|partition| partition.set);
        sets.entry(set.expect("the topic has replicas")).or_default().push(Rc::clone(ledger));
    }
    let mut shares = Vec::new();
    for (set, all) in sets {
        shares.extend(all.chunks(all.len().div_ceil(PRODUCER_COUNT)).map(|share| (set, share.to_vec())));
    }
    let progress: Progress = shares.iter().map(|(set, _)| (*set, Cell::new(0))).collect();
    for (index, (_, ledgers)) in shares.into_iter().enumerate() {
        let progress = Rc::clone(&progress);
        cluster.clients.spawn(async move |clients| {
            let mut connection = Connection::new(&clients.shard, clients.node_count);
            (connection.node, connection.patience) = (0, Duration::from_secs(5));
            let bytes = REQUEST_BYTES / ledgers.len().min(PARTITION_COUNT_MAX);
            for some in ledgers.chunks(PARTITION_COUNT_MAX).cycle().take_while(|_| !clients.is_ending.get()) {
                clients.produce_widely(&mut connection, some, bytes).await;
                progress[index].1.update(|count| count + 1);
            }
        });
    }
    progress
}
