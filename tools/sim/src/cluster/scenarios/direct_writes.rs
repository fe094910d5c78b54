//! Rule J15 for adjacent small batches, on leaders and followers.

use super::*;

const ADJACENT: &str = "wrote adjacent batches of a replica set directly";
const READ_BACK: &str = "read an entry of a replica set from its segment";
const PRODUCER_COUNT: u32 = 6;

#[test]
fn small_batches_that_all_replicas_write_directly_survive_power_cuts_and_new_leaders() {
    Mutation::DirectWriteWithoutSync.assert_caught_by(|| {
        let _log = tracing::subscriber::set_default(events::subscriber(false));
        (1..=3).for_each(strike_under_load);
        assert!(events::counted(ADJACENT) > 100 && events::counted(READ_BACK) > 0, "{:?}", events::take());
    });
}

fn strike_under_load(seed: u64) {
    let rng = &mut SmallRng::seed_from_u64(seed);
    // No single batch has this size.
    let store = StoreConfig { direct_write_bytes_min: 20_000, ..ShardSize::smallest().store };
    let mut cluster = Cluster::found(seed, [1; NODE_COUNT], store);
    cluster.settle();

    for kind in [Kind::Plain, Kind::Retained] {
        let ledger = create_topic(&mut cluster, kind);
        await_leader(&mut cluster, &ledger, None);
    }
    let load = Load::Steady { bytes: 14_000, every: Duration::from_millis(100) };
    for ledger in cluster.clients.ledgers.borrow().iter() {
        for (producer, ledger) in (0..PRODUCER_COUNT).zip(std::iter::repeat(Rc::clone(ledger))) {
            cluster.clients.spawn(async move |clients| clients.produce(&ledger, producer, load).await);
        }
    }

    for fault in [Fault::PowerCutOfAll, Fault::Isolation, Fault::PowerCutInStart, Fault::FullDisk] {
        cluster.expect(|cluster| {
            let has_none = |shard: &SimulatedShard| shard.store().stats().direct_write_bytes == 0;
            let idle = (0..NODE_COUNT).find(|node| cluster.nodes.of(*node).shards().iter().all(has_none));
            idle.map(|node| format!("node {node} makes no direct write"))
        });
        let count = events::counted(ADJACENT);
        assert!(cluster.world.run_until(Duration::from_secs(10), || events::counted(ADJACENT) > count));

        let node = seed as usize % NODE_COUNT;
        nemesis::inflict(&mut cluster, rng, fault, node);
        cluster.world.run_for(Duration::from_secs(1));
        nemesis::heal(&mut cluster, rng);
    }
    cluster.finish();
}
