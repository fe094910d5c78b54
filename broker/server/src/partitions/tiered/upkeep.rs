//! Background maintenance for tiered reads. It frees the memory of consumers that have gone away, and retries
//! unreadable chunks so that the status stops reporting them once they are back.

use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use futures_util::future::{join, select};
use ouzel_protocol::{Offset, PartitionId};

use super::fetch::reader_at;
use super::reader::is_large;
use crate::shard::bucket::reads::RemoteReads;
use crate::shard::state::ShardState;

const TRIM_PAUSE: Duration = Duration::from_secs(1);
/// Time for which a failed load or a window waits for the next fetch of its consumer.
const FETCH_PAUSE_MAX: Duration = Duration::from_secs(10);
/// Time between two attempts of a shard to read an unreadable chunk.
const RETRY_PAUSE: Duration = Duration::from_secs(3);

/// Runs until the broker stops.
pub(crate) async fn run(state: Rc<ShardState>) {
    let reads = &state.bucket.as_ref().expect("the task runs only with a bucket").reads;
    let upkeep = join(trim(&state, reads), watch_unreadable(&state, reads));
    select(pin!(upkeep), pin!(state.stopping.wait())).await;
}

async fn trim(state: &ShardState, reads: &RemoteReads) {
    loop {
        state.shard.sleep(TRIM_PAUSE).await;
        let now = state.shard.now();
        reads.footers.trim(|_| false);
        reads.blocks.trim(|block| is_large(block.entry()) && state.memory.records.is_read_loan_awaited());
        reads.windows.borrow_mut().retain(|_, window| now < window.begun_at + FETCH_PAUSE_MAX);
        reads
            .loads
            .borrow_mut()
            .retain(|_, load| load.failure.is_none_or(|failure| now < failure.at + FETCH_PAUSE_MAX));
        reads.unreadable.borrow_mut().retain(|id, chunk| {
            state
                .topics
                .tier(*id)
                .is_some_and(|tier| tier.generation == chunk.at.generation && tier.contains(chunk.at.offset))
        });
    }
}

/// Finds out that an operator has put an object back, also if no consumer reads it.
async fn watch_unreadable(state: &ShardState, reads: &RemoteReads) {
    let unreadable = &reads.unreadable;
    loop {
        state.shard.sleep(RETRY_PAUSE).await;
        let oldest = unreadable.borrow().values().min_by_key(|chunk| chunk.tried_at).map(|chunk| chunk.at);
        if let Some(at) = oldest
            && probe(state, at.partition, at.offset).await
        {
            unreadable.borrow_mut().retain(|_, chunk| chunk.at != at);
        }
    }
}

/// Returns whether the bucket serves an offset of a tier. The status names a chunk that is missing or damaged.
pub(crate) async fn probe(state: &ShardState, id: PartitionId, offset: Offset) -> bool {
    let Some(reader) = reader_at(state, id, offset) else { return false };
    if let Some(cached) = reader.cached(offset) {
        reader.reads.blocks.trim(|block| std::ptr::eq(block, &*cached));
    }
    reader.block_at(offset).await.inspect(|block| reader.spend(block)).is_ok()
}
