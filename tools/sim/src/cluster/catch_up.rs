//! A follower catches up while the load goes on, with the smallest journal and memory that a broker accepts.
//!
//! The leader's interface is the bottleneck. The other follower takes 4/9 of it, which leaves 5/9 for the copy. So the
//! load is 0.8 of the rate of the copy, and catching up takes at least four times as long as the outage.

use std::rc::Rc;
use std::time::Duration;

use ouzel_broker::BrokerConfig;
use ouzel_storage::StoreConfig;

use super::clients::Load;
use super::ledger::Kind;
use super::nodes::Cluster;
use super::{admin, events};

/// 10 MB a second.
const BYTE_NS: u64 = 100;
const BATCH_BYTES: usize = 32 * 1024;
const PRODUCER_COUNT: u32 = 16;
const BATCH_EVERY: Duration = Duration::from_nanos(BATCH_BYTES as u64 * BYTE_NS * 9 / 4);
const OUTAGE: Duration = Duration::from_millis(500);
/// Time without a copy after which a follower counts as back on the log.
const STEADY: Duration = Duration::from_secs(1);
pub(super) const COPIED: &str = "a replica finished copying its leader's state";

/// Plays a seed, and returns the hash of its trace.
pub(super) fn play(seed: u64) -> u64 {
    let store = StoreConfig::for_shard(BrokerConfig::JOURNAL_BYTES_MIN, BrokerConfig::MEMORY_BYTES_MIN as usize);
    let mut cluster = Cluster::found(seed, [1; 3], store);
    cluster.expect(Cluster::flaw);
    cluster.world.set_byte_ns(BYTE_NS);
    let nodes = Rc::clone(&cluster.nodes);
    let load = Load::Steady { bytes: BATCH_BYTES, every: BATCH_EVERY * PRODUCER_COUNT };
    cluster.clients.spawn(async move |clients| {
        let ledger = admin::create(&clients, &nodes, Kind::Plain, 1).await.remove(0);
        for (producer, ledger) in (0..PRODUCER_COUNT).zip(std::iter::repeat(ledger)) {
            clients.spawn(async move |clients| clients.produce(&ledger, producer, load).await);
            clients.shard.sleep(BATCH_EVERY).await;
        }
    });
    let acknowledged = || events::counted("batch acknowledged");
    cluster.expect(|_| (acknowledged() < 50).then(|| "the load does not begin".to_owned()));
    let follower = (cluster.clients.sent.get().1 + 1) % cluster.node_count();
    cluster.world.kill(cluster.machines[follower]);
    cluster.world.run_for(OUTAGE);
    cluster.start(follower);
    let begun = cluster.world.now();
    let batches = acknowledged();
    let copies = events::counted(COPIED);
    let last_copy = std::cell::Cell::new((copies, begun));
    cluster.expect(|cluster| {
        let now = cluster.world.now();
        let count = events::counted(COPIED);
        last_copy.update(|last| if count == last.0 { last } else { (count, now) });
        let is_steady = count > copies && now > last_copy.get().1 + STEADY;
        cluster.flaw().or_else(|| (!is_steady).then(|| format!("the follower has copied {} times", count - copies)))
    });
    let share = (BATCH_EVERY * (acknowledged() - batches) as u32).div_duration_f64(cluster.world.now() - begun);
    // A large socket buffer lets a copied megabyte hold up the entries for the other follower.
    tracing::info!(share, "a follower has caught up under load");
    assert!(share > 0.8, "the producers got only {share:.2} of their rate");
    events::count("milliseconds until the last copy", (last_copy.get().1 - begun).as_millis() as u64);
    cluster.finish()
}
