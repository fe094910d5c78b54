//! Checks the time limits of a cluster, one fault after the other. The clock is simulated, so the limits are exact.

use std::rc::Rc;
use std::time::Duration;

use ouzel_broker::{BrokerConfig, SimulatedShard};
use ouzel_broker_core::Command;
use ouzel_protocol::{ErrorCode, SetId};
use ouzel_storage::StoreConfig;

use super::admin;
use super::ledger::{Kind, Ledger};
use super::nodes::{Cluster, NODE_COUNT};

/// A little longer than a batch may wait for its copies.
const STALL: Duration = Duration::from_secs(16);

/// Plays a seed, and returns the hash of its trace.
pub(super) fn play(seed: u64) -> u64 {
    let store = StoreConfig::for_shard(BrokerConfig::JOURNAL_BYTES_MIN, BrokerConfig::MEMORY_BYTES_MIN as usize);
    let mut cluster = Cluster::found(seed, [2, 2, 1], store);
    cluster.expect(Cluster::flaw);
    let nodes = Rc::clone(&cluster.nodes);
    cluster.clients.spawn(async move |clients| {
        admin::create(&clients, &nodes, Kind::Plain, 1).await;
        let configs = vec![("min.insync.replicas".to_owned(), Some("3".to_owned()))];
        let command = Command::AlterTopic { name: format!("{:?}", Kind::Plain), partitions: None, configs };
        admin::change(&clients, &nodes, command, ErrorCode::None).await;
    });
    a_batch_times_out(&mut cluster, |node, leader| node != leader);
    a_batch_times_out(&mut cluster, |node, leader| node == leader);
    cluster.finish()
}

/// Stalls disks. A batch must time out, and its retry must not store it twice.
fn a_batch_times_out(cluster: &mut Cluster, is_stalled: fn(usize, usize) -> bool) {
    cluster.settle();
    let ledger = Rc::clone(&cluster.clients.ledgers.borrow()[0]);
    let Ledger { topic_id, partition, .. } = *ledger.borrow();
    let set = cluster.nodes.shards()[0].image().partition(topic_id, partition).and_then(|partition| partition.set);
    let set = set.expect("the partition has replicas");
    let leader = (0..NODE_COUNT).find(|node| led(cluster, *node).contains(&set)).expect("the cluster is whole");
    for node in (0..NODE_COUNT).filter(|node| is_stalled(*node, leader)) {
        cluster.world.stall_disk(cluster.machines[node], STALL);
    }
    cluster.clients.spawn(async move |clients| {
        assert_eq!(clients.produce_patiently(&ledger, leader).await, ErrorCode::RequestTimedOut);
    });
    cluster.world.run_for(STALL);
}

fn led(cluster: &Cluster, node: usize) -> Vec<SetId> {
    cluster.nodes.of(node).shards().iter().flat_map(SimulatedShard::led).collect()
}
