//! Moves partitions to other nodes (rules V in `docs/rules.md`).
//!
//! `driver.rs` takes the steps on the metadata leader. Meanwhile `copier.rs` copies the records on each new node,
//! `leaving.rs` verifies the remaining replicas on each node that gives its own up, and `cutover.rs` responds to the
//! driver. `unclean_election.rs` takes partitions out of assignments that cannot take these steps any more, and
//! `measuring.rs` measures the traffic.

pub(crate) mod copier;
pub(crate) mod cutover;
pub(crate) mod driver;
pub(crate) mod leaving;
pub(crate) mod measuring;
pub(crate) mod unclean_election;

use std::rc::Rc;
use std::time::Duration;

use ouzel_broker_core::Command;

use crate::cluster::member::ShardPeers;
use crate::shard::metadata_changes::propose;

const RETRY: Duration = Duration::from_millis(100);

/// Tells the cluster the size of this node's disk, which limits its share. Runs on shard 0.
pub(crate) async fn report_disk(member: Rc<ShardPeers>) {
    let state = &member.state;
    let node = state.node;
    state.topics.until(|| state.topics.leaders().is_started).await;
    // Without the size, only the cores count.
    let Ok(bytes) = state.shard.fs().total_bytes(state.store.data_dir()).await else { return };
    while state.topics.image().traits(node).disk_bytes != Some(bytes)
        && propose(state, Command::SetDiskSize { node, bytes }).await.is_err()
    {
        state.shard.sleep(RETRY).await;
    }
}
