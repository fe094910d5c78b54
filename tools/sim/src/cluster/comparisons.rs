//! Has the nodes compare their replicas, as `ouzel cluster verify` does. No fault of the simulator leaves a silent
//! difference. So a node that logs one ends the seed, and at the end all replicas must agree.

use std::cell::RefCell;

use ouzel_protocol::{PartitionIndex, TopicId};

use super::events;
use super::ledger::Ledger;
use super::nodes::Cluster;

/// Begins a comparison of each partition at a random node, beside the load and the faults.
pub(super) fn begin_all(cluster: &Cluster) {
    let node = cluster.nodes.of(cluster.clients.draw(cluster.node_count() as u64) as usize);
    let Some(shard) = node.shards().into_iter().next().filter(|_| node.has_started()) else { return };
    for ledger in cluster.clients.ledgers.borrow().iter().filter(|ledger| !ledger.borrow().is_void) {
        let Ledger { topic_id, partition, .. } = *ledger.borrow();
        drop(shard.compare(topic_id, partition));
        events::count("comparison begun during faults", 1);
    }
}

/// Checks that the last node finds the replicas of a partition equal. That node may have no replica itself.
pub(super) fn check_agreement(cluster: &mut Cluster, topic_id: TopicId, partition: PartitionIndex) {
    let node = cluster.node_count() - 1;
    let compare = |cluster: &Cluster| cluster.nodes.of(node).shards()[0].compare(topic_id, partition);
    let compared = RefCell::new(compare(cluster));
    cluster.expect(|cluster| {
        let Some(outcome) = compared.borrow_mut().try_recv() else { return Some("a comparison runs".to_owned()) };
        // A damaged packet may still end a link, so a comparison is repeated.
        outcome.inspect(|_| drop(compared.replace(compare(cluster))))
    });
}
