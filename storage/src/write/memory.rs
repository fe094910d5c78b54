//! Keeps the memory of chunks within its budget. If the cache holds nothing clean any more, segments are written and
//! synced early. Otherwise only full journal files cause a sync, and memory would grow with the size of the journal.
//! Owns the task; the limits are in `state/cache.rs`. Lives on the owner shard.

use std::cmp::Reverse;
use std::rc::Rc;
use std::time::Duration;

use crate::config::BLOCK;
use crate::core::Core;
use crate::error::StorageError;
use crate::write::sync::sync_segments;
use crate::write::write_back::write_back_partitions;

/// Write-backs in flight while memory is reclaimed.
const WRITE_BACKS_IN_FLIGHT: usize = 4;
/// Pause if nothing could be freed. Commits and responses in flight will free memory, but do not signal it here.
const RETRY: Duration = Duration::from_millis(10);

/// Runs until the store stops.
pub(crate) async fn reclaimer(core: Rc<Core>) {
    while core.lifecycle.is_running() {
        // Clean chunks are evicted first. Segments are written only if that is not enough.
        core.evict();
        core.check_excess();
        core.admit();
        if !core.wants_memory() {
            pause(&core).await;
            continue;
        }
        match reclaim(&core).await {
            Ok(()) => {}
            Err(StorageError::Closing) => break,
            Err(error) => core.background_failed(error).await,
        }
        // Some memory cannot be freed now: open chunks, and bytes that responses hold. The next append checks again.
        if core.permits.batches.has_waiting() {
            core.shard.sleep(RETRY).await;
        } else if core.wants_memory() {
            pause(&core).await;
        }
    }
    core.excess.leave();
}

/// Waits for more work. A batch that exceeds the cache signals neither its turn nor that it has become durable, and no
/// append may follow it. So the wait is short while there is such a batch.
async fn pause(core: &Core) {
    if core.excess.is_in_line() { core.shard.sleep(RETRY).await } else { core.cache.work.notified().await }
}

/// Writes back the partitions with the most writable bytes until half of the memory is in segments. Then syncs and
/// evicts.
async fn reclaim(core: &Rc<Core>) -> Result<(), StorageError> {
    let mut biggest: Vec<_> = core
        .partitions
        .all()
        .iter()
        .map(|partition| {
            let partition = partition.borrow();
            (partition.writable_bytes(), partition.id)
        })
        .filter(|(bytes, _)| *bytes >= BLOCK as u64)
        .collect();
    biggest.sort_by_key(|(bytes, _)| Reverse(*bytes));
    let mut enough = (core.cache.live_bytes() / 2) as u64;
    let mut write_back = Vec::new();
    for (bytes, id) in biggest {
        if enough == 0 {
            break;
        }
        enough = enough.saturating_sub(bytes);
        write_back.push(id);
    }
    write_back_partitions(core, write_back, WRITE_BACKS_IN_FLIGHT).await?;
    sync_segments(core).await
}
