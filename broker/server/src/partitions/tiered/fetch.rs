//! Serves fetches of tiered records from the block cache. A read never waits for the bucket: on a cache miss it starts
//! a *load* in a separate task and returns. That way the fetch's other partitions are served in the meantime, and a
//! parked fetch holds no memory for records.

use std::net::SocketAddr;
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use ouzel_protocol::mutation::Mutation;
use ouzel_protocol::{AbortedRange, BatchHeader, ErrorCode, Offset, PartitionId};
use ouzel_remote::Block;
use ouzel_runtime::sync::Event;
use ouzel_runtime::{Account, Instant, timeout_at};

use super::read_ahead;
use super::reader::TierReader;
use crate::partitions::committed::truncate;
use crate::requests::batch_walk::Walk;
use crate::requests::error_map;
use crate::requests::read_limit::ReadLimit;
use crate::shard::bucket::reads::{Load, LoadFailure, RemoteReads};
use crate::shard::state::ShardState;

/// Longest time of a load, with its waits for a turn and for memory.
const LOAD_TIME_MAX: Duration = Duration::from_secs(60);
/// Delay before a failed load reports its failure, because some clients retry a fetch immediately.
const FAILURE_PAUSE: Duration = Duration::from_millis(250);

/// Whole batches of one block.
pub(crate) struct TieredRecords {
    pub(crate) records: Vec<Bytes>,
    pub(crate) aborted: Vec<AbortedRange>,
}

/// Returns whether an offset is not deleted, and is below this shard's log.
pub(crate) fn is_remote(state: &ShardState, id: PartitionId, offset: Offset) -> bool {
    state.topics.tier(id).is_some_and(|tier| {
        state.store.log_start(id).is_ok_and(|local| (tier.visible_start(local)..local).contains(&offset))
    })
}

/// Returns whether the tier is responsible for an offset that the local log has failed to read.
pub(crate) fn has(state: &ShardState, id: PartitionId, offset: Offset) -> bool {
    state.topics.tier(id).is_some_and(|tier| tier.contains(offset)) || is_remote(state, id, offset)
}

/// Returns whether the block with an offset is in memory.
pub(crate) fn is_loaded(state: &ShardState, id: PartitionId, offset: Offset) -> bool {
    reader_at(state, id, offset).is_some_and(|reader| reader.cached(offset).is_some())
}

/// Returns whether a fetch has begun a load at an offset.
pub(crate) fn has_load(state: &ShardState, id: PartitionId, offset: Offset) -> bool {
    state.bucket.as_ref().is_some_and(|bucket| bucket.reads.loads.borrow().contains_key(&(id, offset)))
}

/// Ends local batches before their [`first_placeholder`]. Returns whether they began with it.
pub(crate) fn cut_at_placeholder(state: &ShardState, id: PartitionId, from: Offset, pieces: &mut Vec<Bytes>) -> bool {
    let Some(position) = first_placeholder(state, id, from, pieces) else { return false };
    truncate(pieces, position);
    position == 0
}

/// Returns the position of the first placeholder batch whose offsets the bucket has, among local batches from the
/// offset `from` on (rule B6).
pub(crate) fn first_placeholder(
    state: &ShardState,
    id: PartitionId,
    from: Offset,
    pieces: &[impl AsRef<[u8]>],
) -> Option<usize> {
    let tier =
        state.topics.tier(id).filter(|tier| tier.contains(from) && !Mutation::PlaceholderHidesChunk.is_active())?;
    let mut walk = Walk::new(pieces);
    let mut position = 0;
    while let Some(header) = walk.header().filter(|header| header.base_offset < tier.end) {
        if header.is_placeholder() {
            return Some(position);
        }
        position += header.total_bytes();
        walk.advance(header.total_bytes());
    }
    None
}

/// Returns the first batches of `offsets`, as [`Block::read`] does; `None` while their block is loading.
pub(crate) fn read(
    state: &Rc<ShardState>,
    client: SocketAddr,
    id: PartitionId,
    offsets: Range<Offset>,
    limit: ReadLimit,
) -> Result<Option<TieredRecords>, ErrorCode> {
    let from = offsets.start;
    let Some((reader, block)) = loaded_block(state, Some(client), id, from)? else { return Ok(None) };
    let (records, end) = TieredRecords::of(&block, offsets, limit.bytes_max, limit.at_least_one());

    // The fetch reads the block again if it needs more memory for the first batch. It also skips placeholder batches,
    // and needs them again if the block after them is not loaded yet.
    let is_read_again = limit.is_exceeded_by(records.records.iter().map(Bytes::len).sum());
    if end == block.entry().offsets.end && !is_read_again && block.find(from, |_| true).is_some() {
        reader.spend(&block);
        read_ahead::after(state, &reader, block.entry());
    }
    Ok(Some(records))
}

/// Returns the header of the first batch with records from an offset on, once its block is loaded.
pub(crate) fn header_at(
    state: &Rc<ShardState>,
    id: PartitionId,
    offset: Offset,
    may_load: impl FnOnce() -> bool,
) -> Option<BatchHeader> {
    let block = match reader_at(state, id, offset)?.cached(offset) {
        None if may_load() => loaded_block(state, None, id, offset).ok()??.1,
        cached => cached?,
    };
    block.find(offset, |_| true).map(|(header, _)| header)
}

/// Waits for the end of the load that a read at an offset has begun, or until it can begin one. Cancel-safe.
pub(crate) async fn until_loaded(state: &ShardState, client: SocketAddr, id: PartitionId, offset: Offset) {
    let Some(bucket) = &state.bucket else { return };
    if reader_at(state, id, offset).and_then(|reader| reader.cached(offset)?.find(offset, |_| true)).is_some() {
        return;
    }

    // The read may have skipped placeholder batches.
    let rest_of_log = (id, offset)..=(id, Offset::MAX);
    let is_awaited = |(key, load): &(&(PartitionId, Offset), &Load)| **key == (id, offset) || load.failure.is_none();
    let ended = bucket.reads.loads.borrow().range(rest_of_log).find(is_awaited).map(|(_, load)| Rc::clone(&load.ended));
    match ended.or_else(|| bucket.reads.blocking_load(client)) {
        Some(ended) => ended.wait().await,
        None => drop(bucket.reads.load_places.acquire(1).await),
    }
}

/// Returns the block with an offset, or begins its load if the limits allow that.
fn loaded_block(
    state: &Rc<ShardState>,
    client: Option<SocketAddr>,
    id: PartitionId,
    offset: Offset,
) -> Result<Option<(TierReader<'_>, Rc<Block>)>, ErrorCode> {
    let reader = reader_at(state, id, offset).ok_or_else(|| no_reader(state))?;
    let reads = reader.reads;
    let failure = take_failure(reads, id, offset, state.shard.now());

    if let Some(block) = reader.cached(offset) {
        return Ok(Some((reader, block)));
    }
    if let Some(cause) = failure {
        return Err(cause);
    }

    let is_loading = reads.loads.borrow().contains_key(&(id, offset));
    if !is_loading
        && client.is_none_or(|client| reads.blocking_load(client).is_none())
        && let Some(place) = reads.load_places.try_acquire(1)
    {
        let begun = Load { client, ended: Rc::new(Event::new()), failure: None, _place: place };
        reads.loads.borrow_mut().insert((id, offset), begun);
        state.shard.spawn_for(Account::current(), load(Rc::clone(state), id, offset));
    }
    Ok(None)
}

/// Returns the error of a failed load. Each fetch that waited for the load gets it, because otherwise one consumer
/// could take every error and leave the others waiting without a reason. After that, a read starts a new load.
fn take_failure(reads: &RemoteReads, id: PartitionId, offset: Offset, now: Instant) -> Option<ErrorCode> {
    let mut loads = reads.loads.borrow_mut();
    let failure = loads.get_mut(&(id, offset))?.failure.as_mut()?;
    let cause = failure.cause;
    failure.waiter_count = failure.waiter_count.saturating_sub(1);
    // A waiter that has not come back by now is gone, or wanted another offset.
    if failure.waiter_count == 0 || now > failure.at + FAILURE_PAUSE {
        loads.remove(&(id, offset));
    }
    Some(cause)
}

async fn load(state: Rc<ShardState>, id: PartitionId, offset: Offset) {
    let bucket = state.bucket.as_ref().expect("only a reader of the bucket begins a load");
    let work = async {
        let _turn = bucket.reads.turns.acquire(1).await;
        // If the records were deleted during the wait, the next read reports that.
        let Some(reader) = reader_at(&state, id, offset) else { return Ok(()) };
        let block = Box::pin(reader.block_at(offset)).await.map_err(|error| error_map::of_chunk(&error.fault))?;
        read_ahead::note_wait(&reader, block.entry());
        Ok(())
    };
    let deadline = state.shard.now() + LOAD_TIME_MAX;
    let loaded = timeout_at(&state.shard, deadline, work).await.unwrap_or(Err(ErrorCode::BucketTimedOut));
    if loaded.is_err() {
        state.shard.sleep(FAILURE_PAUSE).await;
    }

    let mut loads = bucket.reads.loads.borrow_mut();
    let load = loads.remove(&(id, offset)).expect("a load stays until it has ended");
    load.ended.set();
    if let Err(cause) = loaded {
        // Each waiter holds a reference to the event.
        let failure = LoadFailure { at: state.shard.now(), cause, waiter_count: Rc::strong_count(&load.ended) - 1 };
        loads.insert((id, offset), Load { failure: Some(failure), ..load });
    }
}

/// Returns the reader of a tier that has this offset.
pub(super) fn reader_at(state: &ShardState, id: PartitionId, offset: Offset) -> Option<TierReader<'_>> {
    TierReader::new(state, id).filter(|reader| reader.tier.contains(offset))
}

/// Returns the error for tiered records that have no reader: either this node has no bucket, or it knows of no chunk
/// that holds them.
pub(super) fn no_reader(state: &ShardState) -> ErrorCode {
    if state.bucket.is_none() { ErrorCode::BucketNotConfigured } else { ErrorCode::ChunkMissing }
}

impl TieredRecords {
    /// Reads as [`Block::read`] does.
    pub(super) fn of(block: &Block, offsets: Range<Offset>, bytes_max: usize, at_least_one: bool) -> (Self, Offset) {
        let (batches, end) = block.read(offsets.clone(), bytes_max, at_least_one);
        let records = match batches.len() {
            0 => Vec::new(),
            bytes if bytes == block.entry().bytes as usize => vec![batches],
            // A response pays only for its own bytes, so it must not keep the rest of the block in memory.
            _ => vec![Bytes::copy_from_slice(&batches)],
        };
        (Self { records, aborted: block.aborted(offsets.start..end) }, end)
    }
}
