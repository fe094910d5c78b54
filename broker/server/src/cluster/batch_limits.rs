//! Tells the cluster how large a batch this node can handle, and rejects a node that could not handle the largest batch
//! that the cluster allows. Runs on shard 0.

use std::rc::Rc;
use std::time::Duration;

use ouzel_broker_core::{BatchLimits, Command, MetadataImage};
use ouzel_protocol::NodeId;

use super::member::ShardPeers;
use crate::memory::size_limits::memory_mib_for;
use crate::shard::metadata_changes::propose;

const RETRY: Duration = Duration::from_millis(100);

/// Returns the reason why a node with these limits would refuse batches that a topic takes now.
pub(super) fn flaw(image: &MetadataImage, node: NodeId, limits: BatchLimits) -> Option<String> {
    let topics = image.topics().filter(|topic| !topic.is_internal());
    let topic = topics.max_by_key(|topic| topic.config.rules().message_bytes_max)?;
    let needed = image.largest_batch()?.bytes.min(topic.config.rules().message_bytes_max as usize);
    let held = limits.of_memory;
    ((held as usize) < needed).then(|| {
        format!(
            "node {node} only has enough memory for batches of {held} bytes, but topic {} allows {needed}; set \
             memory.bytes.max on that node to {}MiB or more, or lower the topics' max.message.bytes",
            topic.name,
            memory_mib_for(needed)
        )
    })
}

/// Reports the limits of this start. A member is not refused, because the cluster needs its replicas.
pub(super) async fn report(member: Rc<ShardPeers>) {
    let state = &member.state;
    let node = state.node;
    let limits = state.memory.size_limits.batch_limits();
    state.topics.until(|| state.topics.leaders().is_started).await;
    if let Some(flaw) = flaw(&state.topics.image(), node, limits) {
        tracing::warn!("the cluster will refuse large batches: {flaw}");
    }
    while state.topics.image().batch_limits(node) != Some(limits)
        && propose(state, Command::SetBatchLimits { node, limits }).await.is_err()
    {
        state.shard.sleep(RETRY).await;
    }
}
