//! Starts the partition layer of a shard: its call handler, the produce queues, and the tasks that maintain the logs.

use std::rc::Rc;

use ouzel_protocol::{Offset, PartitionIndex};
use ouzel_runtime::Inbox;

use crate::partitions::{compacting, import, owner, replica_reads, retention, scrubbing, tiered};
use crate::shard::queues::ProduceMessage;
use crate::shard::state::ShardState;
use crate::shard::tasks::Tasks;

/// The services that store their state in internal topics, as far as compaction needs to know them.
pub(crate) trait InternalTopics: 'static {
    /// Returns the offset from which compaction must keep the tombstones of a partition, or `None` while that is not
    /// known. [`Offset::MAX`] means that no snapshot is in use, but the caller must first remove any old one.
    fn tombstones_end(&self, topic: &str, partition: PartitionIndex) -> Option<Offset>;
}

/// Registers the handler and starts the tasks. `produce` receives the batches that other shards send to this one.
pub(crate) fn start(
    state: &Rc<ShardState>,
    produce: Inbox<ProduceMessage>,
    internal_topics: &Rc<impl InternalTopics>,
    tasks: &mut Tasks,
) {
    state.routes.add(state, replica_reads::handle);
    state.routes.add(state, import::append);

    tasks.spawn_vital("produce queue", owner::serve_produce_queue(Rc::clone(state), produce));
    for link in 0..state.links.len() {
        tasks.spawn(send_batches(Rc::clone(state), link));
    }

    let internal_topics = Rc::clone(internal_topics);
    tasks.spawn_vital("retention", retention::keeper(Rc::clone(state)));
    tasks.spawn_vital(
        "compaction",
        compacting::compactor(Rc::clone(state), move |topic, index| internal_topics.tombstones_end(topic, index)),
    );
    tasks.spawn_vital("scrub", scrubbing::scrubber(Rc::clone(state)));
    if state.bucket.is_some() {
        tasks.spawn_vital("upkeep of reads from the bucket", tiered::upkeep::run(Rc::clone(state)));
    }
}

/// Sends dispatched batches to the shard with the index `link`.
async fn send_batches(state: Rc<ShardState>, link: usize) {
    // Clients wait for the batches that this task sends.
    state.shard.prefer(true);
    let Some(link) = state.links.get(link) else { return };
    link.send_dispatched(|| state.topics.version()).await;
}
