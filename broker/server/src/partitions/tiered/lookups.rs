//! The reads that wait for the bucket: lookups by timestamp, the ends of leader epochs, and reads for the console. Each
//! search runs after the same search in the local log, so it also covers records that left the disk in between. All of
//! them are cancel-safe.

use std::ops::Range;
use std::pin::pin;
use std::time::Duration;

use ouzel_protocol::records::{OffsetAndTimestamp, RecordQuery};
use ouzel_protocol::{ErrorCode, LeaderEpoch, Offset, PartitionId};
use ouzel_remote::ChunkError;
use ouzel_runtime::{cancel_safe, pace, timeout_at};

use super::fetch::{TieredRecords, no_reader, reader_at};
use super::reader::{Summary, TierReader};
use crate::requests::error_map;
use crate::shard::state::ShardState;

/// Longest time of a lookup, with the wait for its turn. The next attempt finds the footers so far in the cache.
const LOOKUP_TIME_MAX: Duration = Duration::from_secs(5);
/// How long lookups fail immediately after a bucket failure.
const FAILURE_PAUSE: Duration = Duration::from_secs(1);

/// Returns the first record with a timestamp or a later one. `local` is that of the local log.
pub(crate) async fn by_timestamp(
    state: &ShardState,
    id: PartitionId,
    timestamp: i64,
    local: Option<OffsetAndTimestamp>,
) -> Result<Option<OffsetAndTimestamp>, ErrorCode> {
    let Some((reader, offsets)) = only_in_bucket(state, id).await? else { return Ok(local) };
    let remote = limited(&reader, first_since(&reader, offsets, timestamp)).await?;
    Ok(remote.or(local))
}

/// Returns the first record with the highest timestamp. `local` is that of the local log.
pub(crate) async fn newest_record(
    state: &ShardState,
    id: PartitionId,
    local: Option<OffsetAndTimestamp>,
) -> Result<Option<OffsetAndTimestamp>, ErrorCode> {
    let Some((reader, offsets)) = only_in_bucket(state, id).await? else { return Ok(local) };
    let search = async {
        let newest = newest_timestamp(&reader).await?.max(local.map_or(0, |(_, timestamp)| timestamp));
        // The tier may have a newer record than the local log had during its search.
        let is_local = local.is_some_and(|(_, timestamp)| timestamp == newest);
        first_since(&reader, if is_local { offsets } else { offsets.start..reader.tier.end }, newest).await
    };
    Ok(limited(&reader, search).await?.or(local))
}

/// Returns the last epoch up to `epoch` that has a batch, and its end. `local` is the result for the local log.
pub(crate) async fn epoch_end(
    state: &ShardState,
    id: PartitionId,
    epoch: LeaderEpoch,
    local: (LeaderEpoch, Offset),
) -> Result<(LeaderEpoch, Offset), ErrorCode> {
    let (_, local_end) = local;
    let Some((reader, offsets)) = only_in_bucket(state, id).await? else { return Ok(local) };
    // A consumer at the tail needs no request, also if all its records have left the disk.
    if local_end > offsets.end {
        return Ok(local);
    }
    if let Some(newest) = reader.tier.newest.filter(|newest| newest.last_epoch <= epoch) {
        return Ok((newest.last_epoch, local_end));
    }

    let mut last = None;
    let is_later = |part: Summary| {
        last = last.max(Some(part.last_epoch).filter(|passed| *passed <= epoch));
        part.last_epoch > epoch
    };
    let later = limited(&reader, reader.first_batch(offsets.start, is_later)).await?;
    Ok((last.unwrap_or(epoch), later.map_or(local_end, |(header, _)| header.base_offset.max(offsets.start))))
}

/// Returns the first batches of `offsets`, up to `bytes_max` unless the first one is larger.
pub(crate) async fn read(
    state: &ShardState,
    id: PartitionId,
    offsets: Range<Offset>,
    bytes_max: usize,
) -> Result<TieredRecords, ErrorCode> {
    let reader = reader_at(state, id, offsets.start).ok_or_else(|| no_reader(state))?;
    let block = limited(&reader, reader.block_at(offsets.start)).await?;
    reader.spend(&block);
    Ok(TieredRecords::of(&block, offsets, bytes_max, true).0)
}

/// Returns the offsets that only the bucket has: those below the local log, and those of the placeholder batches with
/// which that log begins (rule B6). Returns `None` if there are none.
async fn only_in_bucket(
    state: &ShardState,
    id: PartitionId,
) -> Result<Option<(TierReader<'_>, Range<Offset>)>, ErrorCode> {
    let tier = || state.topics.tier(id).filter(|tier| !tier.is_empty());
    let mut end = state.store.log_start(id).map_err(|_| ErrorCode::NotLeader)?;
    while tier().is_some_and(|tier| end < tier.end)
        && let Ok(Some(header)) = state.store.header_at(id, end).await
        && header.is_placeholder()
    {
        end = header.end_offset();
        pace().await;
    }

    let Some(tier) = tier().filter(|tier| tier.start < end) else { return Ok(None) };
    Ok(Some((TierReader::new(state, id).ok_or_else(|| no_reader(state))?, tier.start..end)))
}

/// Runs a lookup in its turn, with a timeout. After a bucket failure, only one lookup at a time tries the bucket again.
/// The others fail immediately, because they would otherwise hold the permits that lookups in local logs need.
async fn limited<T>(
    reader: &TierReader<'_>,
    lookup: impl Future<Output = Result<T, ChunkError>>,
) -> Result<T, ErrorCode> {
    let shard = &reader.state.shard;
    let paused_until = &reader.reads.lookups_paused_until;
    let deadline = shard.now() + LOOKUP_TIME_MAX;
    match paused_until.get() {
        Some((until, cause)) if shard.now() < until => return Err(cause),
        Some((_, cause)) => paused_until.set(Some((deadline, cause))),
        None => {}
    }

    let in_turn = pin!(timeout_at(shard, deadline, async {
        let _turn = reader.reads.turns.acquire(1).await;
        lookup.await
    }));
    let ended = cancel_safe(in_turn).await.ok();
    let has_responded = ended.as_ref().is_some_and(|result| result.as_ref().err().is_none_or(ChunkError::is_damage));
    let result = match ended {
        Some(result) => result.map_err(|error| error_map::of_chunk(&error.fault)),
        None => Err(ErrorCode::BucketTimedOut),
    };
    paused_until.set(match result {
        Err(cause) if !has_responded => Some((shard.now() + FAILURE_PAUSE, cause)),
        _ => None,
    });
    result
}

/// Returns the first record with a timestamp or a later one, in the batches of `offsets`.
async fn first_since(
    reader: &TierReader<'_>,
    mut offsets: Range<Offset>,
    timestamp: i64,
) -> Result<Option<OffsetAndTimestamp>, ChunkError> {
    let end = offsets.end;
    let is_wanted = |part: Summary| part.base < end && part.max_timestamp >= timestamp;
    while let Some((header, batch)) = reader.first_batch(offsets.start, is_wanted).await? {
        let query = RecordQuery { timestamp, offset: offsets.start };
        if let Some(found) = reader.state.codecs().search(header, batch, query).await.found {
            return Ok(Some(found));
        }
        offsets.start = header.end_offset();
        pace().await;
    }
    Ok(None)
}

/// Returns the highest timestamp of a tier. Opens only the parts whose summaries include deleted records.
async fn newest_timestamp(reader: &TierReader<'_>) -> Result<i64, ChunkError> {
    let start = reader.tier.start;
    let mut newest = -1;
    let mut from = start;
    loop {
        let is_cut = |part: Summary| {
            if part.base >= start {
                newest = newest.max(part.max_timestamp);
            }
            part.base < start
        };
        let Some((header, batch)) = reader.first_batch(from, is_cut).await? else { return Ok(newest) };

        // No record has this timestamp, so all of them are searched.
        let query = RecordQuery { timestamp: i64::MAX, offset: start };
        newest = newest.max(reader.state.codecs().search(header, batch, query).await.newest_timestamp);
        from = header.end_offset();
    }
}
