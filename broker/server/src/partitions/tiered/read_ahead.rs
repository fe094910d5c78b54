//! Prefetches the next blocks when a consumer finishes one, even across chunks. The window doubles each time the
//! consumer finishes a block quickly, so a fast consumer does not wait for individual requests while a slow one only
//! ties up one block.

use std::ops::Range;
use std::rc::Rc;

use futures_util::future::join_all;
use ouzel_broker_core::ChunkEntry;
use ouzel_protocol::{Offset, PartitionId};
use ouzel_remote::{BLOCK_BYTES_MAX, BlockEntry, Footer};
use ouzel_runtime::{Account, Instant};

use super::reader::{TierReader, is_large};
use crate::shard::bucket::cache::PROTECTION_TIME;
use crate::shard::bucket::reads::Window;
use crate::shard::state::ShardState;

/// The largest window.
const BLOCK_COUNT_MAX: usize = 16;
/// Consumers of a shard whose windows grow.
const WINDOW_COUNT_MAX: usize = 1_024;

/// Begins to load the blocks after `finished`.
pub(super) fn after(state: &Rc<ShardState>, reader: &TierReader<'_>, finished: &BlockEntry) {
    let now = state.shard.now();
    let next = reader.key(finished.offsets.end);
    let mut windows = reader.reads.windows.borrow_mut();
    let before = windows.remove(&reader.key(finished.offsets.start));
    let block_count = before.map_or(1, |window| next_block_count(window, now));
    if windows.len() < WINDOW_COUNT_MAX {
        windows.insert(next, Window { block_count, begun_at: now });
    }

    let Some(permit) = reader.reads.read_aheads.try_acquire(1) else { return };
    let owner = Rc::clone(state);
    state.shard.spawn_for(Account::current(), async move {
        // A consumer that reaches a block which was not loaded gets the error of its own load.
        load(&owner, next.partition, next.offset, block_count).await;
        drop(permit);
    });
}

/// Records that a consumer has been waiting for a block until now, so that this time does not make it look slow.
pub(super) fn note_wait(reader: &TierReader<'_>, block: &BlockEntry) {
    if let Some(window) = reader.reads.windows.borrow_mut().get_mut(&reader.key(block.offsets.start)) {
        window.begun_at = reader.state.shard.now();
    }
}

/// Doubles a window if its consumer would reach the last block while that is protected. Otherwise the window shrinks
/// only by one block, because a fast consumer pauses too.
fn next_block_count(window: Window, now: Instant) -> usize {
    let doubled = (2 * window.block_count).min(BLOCK_COUNT_MAX);
    if now < window.begun_at + PROTECTION_TIME / doubled as u32 { doubled } else { (window.block_count - 1).max(1) }
}

/// Loads about `block_count` blocks starting at an offset, but stops where the local log begins.
async fn load(state: &ShardState, id: PartitionId, from: Offset, mut block_count: usize) -> Option<()> {
    let offsets = Some(from..state.store.log_start(id).ok()?).filter(|offsets| !offsets.is_empty())?;
    let reader = TierReader::new(state, id)?;
    let mut walk = reader.walk(from);
    let mut loads = Vec::new();
    while block_count > 0
        && let Some(chunk) = reader.next(&mut walk, |span| span.base < offsets.end).await.ok()?
    {
        loads.push(load_chunk(&reader, chunk, &offsets, block_count));
        // The footers of later chunks are read at the same time, so the number of their blocks is an estimate.
        block_count = block_count.saturating_sub(if chunk.base < from {
            blocks_in(&*reader.footer(chunk).await.ok()?, &offsets).count()
        } else {
            (chunk.footer_position as usize / BLOCK_BYTES_MAX).max(1)
        });
    }
    drop(walk);

    join_all(loads).await;
    Some(())
}

async fn load_chunk(reader: &TierReader<'_>, chunk: ChunkEntry, offsets: &Range<Offset>, block_count: usize) {
    let Ok(footer) = reader.footer(chunk).await else { return };
    let blocks = blocks_in(&footer, offsets).take(block_count).filter(|block| !is_large(block));
    join_all(blocks.map(|block| reader.prefetch(&chunk, block))).await;
}

fn blocks_in<'a>(footer: &'a Footer, offsets: &Range<Offset>) -> impl Iterator<Item = &'a BlockEntry> {
    footer.blocks().iter().filter(|block| offsets.contains(&block.offsets.start))
}
