//! Checks the time limits of a cluster, one fault after the other. The clock is simulated, so the limits are exact.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use ouzel_broker::BrokerConfig;
use ouzel_broker_core::Command;
use ouzel_protocol::{ErrorCode, NodeId};
use ouzel_runtime::sim::{MachineId, World};
use ouzel_storage::StoreConfig;

use super::admin;
use super::ledger::{Kind, Ledger};
use super::nodes::Cluster;

/// A little longer than a batch may wait for its copies.
const STALL: Duration = Duration::from_secs(16);
/// Time from the failure of a node until the others have replaced it as a leader, ...
const FAIL_OVER: Duration = Duration::from_secs(2);
/// ... and the same if its port refuses. That is less than any election timeout.
const FAIL_OVER_REFUSED: Duration = Duration::from_millis(200);
/// Time from an election until every shard names the new leader.
const NEWS: Duration = Duration::from_millis(100);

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
    nodes_hear_who_leads(&mut cluster, World::kill, FAIL_OVER_REFUSED);
    nodes_hear_who_leads(&mut cluster, World::freeze, FAIL_OVER);
    cluster.finish()
}

/// Stalls disks. A batch must time out, and its retry must not store it twice.
fn a_batch_times_out(cluster: &mut Cluster, is_stalled: fn(usize, usize) -> bool) {
    cluster.settle();
    let ledger = Rc::clone(&cluster.clients.ledgers.borrow()[0]);
    let Ledger { topic_id, partition, .. } = *ledger.borrow();
    let set = cluster.nodes.shards()[0].image().partition(topic_id, partition).and_then(|partition| partition.set);
    let set = set.expect("the partition has replicas");
    let leader =
        (0..cluster.node_count()).find(|node| cluster.led(*node).contains(&set)).expect("the cluster is whole");
    for node in (0..cluster.node_count()).filter(|node| is_stalled(*node, leader)) {
        cluster.world.stall_disk(cluster.machines[node], STALL);
    }
    cluster.clients.spawn(async move |clients| {
        assert_eq!(clients.produce_patiently(&ledger, 0, leader).await, ErrorCode::RequestTimedOut);
    });
    cluster.world.run_for(STALL);
}

/// Takes the node with the most leaderships away. All shards of the other nodes must name each successor in time.
fn nodes_hear_who_leads(cluster: &mut Cluster, fault: fn(&mut World, MachineId), limit: Duration) {
    cluster.settle();
    let away = (0..cluster.node_count()).max_by_key(|node| cluster.led(*node).len()).expect("there are nodes");
    let others = [1, 2].map(|step| (away + step) % cluster.node_count());
    let mut unheard = cluster.led(away);
    let mut elected = BTreeMap::new();
    let begun = cluster.world.now();
    fault(&mut cluster.world, cluster.machines[away]);
    while !unheard.is_empty() {
        cluster.world.run_for(Duration::from_millis(1));
        let now = cluster.world.now();
        assert!(now < begun + limit, "the sets {unheard:?} have no new leader");
        unheard.retain(|set| {
            let Some(leader) = others.into_iter().find(|node| cluster.led(*node).contains(set)) else { return true };
            assert!(now < *elected.entry(*set).or_insert(now) + NEWS, "a shard has not heard who leads set {set}");
            let mut shards = others.iter().flat_map(|node| cluster.nodes.of(*node).shards());
            shards.any(|shard| shard.leader(*set) != Some(NodeId(leader as u32)))
        });
    }
    cluster.world.thaw(cluster.machines[away]);
    cluster.start(away);
}
