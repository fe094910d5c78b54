//! Keeps the partitions' in-memory tails within the limits in `state/cache.rs`. Lives on the owner shard.
//!
//! Segments are normally only synced when journal files are recycled, so memory would grow with the size of the
//! journal. This task therefore writes and syncs them early once there is nothing clean left to evict. With very many
//! partitions, even their partial blocks can take too much memory, so it pads those to whole blocks that can be
//! written.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::rc::Rc;
use std::time::Duration;

use ouzel_protocol::PartitionId;

use crate::config::BLOCK;
use crate::core::Core;
use crate::error::StorageError;
use crate::state::partitions::Condition;
use crate::write::sync::sync_segments;
use crate::write::write_back::{Timing, write_back_partitions};

/// Write-backs in flight while memory is reclaimed.
const WRITE_BACKS_IN_FLIGHT: usize = 4;
/// The cache size divided by this is how much we pad in one go. Those blocks share a sync, and stay in memory until it
/// is done.
const COMPLETED_SHARE: usize = 32;
/// Pause if nothing could be freed. Commits and responses in flight will free memory, but do not signal it here.
const RETRY: Duration = Duration::from_millis(10);

/// Frees tail memory whenever the cache is over its budget. Runs until the store stops.
pub(crate) async fn reclaimer(core: Rc<Core>) {
    while core.lifecycle.is_running() {
        // Evict clean chunks first, and only write segments if that is not enough.
        core.evict();
        core.cache.ledger().trim();
        core.check_excess();
        core.admit();

        let completed = complete_blocks(&core);
        if completed.is_empty() && !core.wants_memory() {
            pause(&core).await;
            continue;
        }

        let result = if completed.is_empty() { reclaim(&core).await } else { release(&core, completed).await };
        match result {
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

/// Waits until the cache signals work. While this shard holds or awaits the turn for a batch that is larger than its
/// cache, sleeps briefly instead, because nothing signals that the turn has come or that the batch is durable.
async fn pause(core: &Core) {
    if core.excess.is_in_line() { core.shard.sleep(RETRY).await } else { core.cache.work.notified().await }
}

/// Pads the largest remainders (partial last blocks) to whole blocks, if remainders take too much memory. The largest
/// waste the least. Where no padding fits, ends the segment instead. Returns the partitions that it chose.
fn complete_blocks(core: &Core) -> Vec<PartitionId> {
    if !core.has_remainder_excess() {
        return Vec::new();
    }
    // Visit each partition only once, because with very many of them, every visit is a CPU cache miss.
    let mut remainders = Vec::new();
    core.partitions.visit(Condition::OnlyRemainder, |partition| {
        let partition = partition.borrow();
        if partition.is_quiet() {
            remainders.push((partition.appended % BLOCK as u64, Reverse(partition.id)));
        }
    });

    let mut remainders = BinaryHeap::from(remainders);
    let largest = std::iter::from_fn(|| remainders.pop()).map(|(_, Reverse(id))| id);
    let ids: Vec<_> = largest.take((core.config.cache_bytes_max / COMPLETED_SHARE).div_ceil(BLOCK)).collect();

    for partition in ids.iter().filter_map(|id| core.partitions.find(*id).ok()) {
        core.complete_block(&mut partition.borrow_mut());
    }
    ids
}

/// Writes these partitions back, syncs the dirty segments of all partitions, and then frees or shrinks the oldest tail
/// chunk of each of these.
async fn release(core: &Rc<Core>, ids: Vec<PartitionId>) -> Result<(), StorageError> {
    write_back_partitions(core, ids.clone(), WRITE_BACKS_IN_FLIGHT, Timing::InTurn).await?;
    sync_segments(core).await?;
    for handle in ids.into_iter().filter_map(|id| core.partitions.find(id).ok()) {
        core.change(&mut handle.borrow_mut(), |partition| partition.tail.evict_one(partition.synced));
    }
    Ok(())
}

/// Writes back the partitions with the most writable bytes, until these add up to half of the cache's memory or none
/// are left. Then syncs all dirty segments, and evicts.
async fn reclaim(core: &Rc<Core>) -> Result<(), StorageError> {
    let mut biggest: Vec<_> = core
        .partitions
        .that_are(Condition::Writable)
        .iter()
        .map(|partition| {
            let partition = partition.borrow();
            (partition.writable_bytes(), partition.id)
        })
        .collect();
    biggest.sort_by_key(|(bytes, _)| Reverse(*bytes));

    let mut bytes_wanted = (core.cache.live_bytes() / 2) as u64;
    let mut write_back = Vec::new();
    for (bytes, id) in biggest {
        if bytes_wanted == 0 {
            break;
        }
        bytes_wanted = bytes_wanted.saturating_sub(bytes);
        write_back.push(id);
    }

    write_back_partitions(core, write_back, WRITE_BACKS_IN_FLIGHT, Timing::InTurn).await?;
    sync_segments(core).await
}
