//! Writes one *pack*, an object with pinned records from many partitions. Shard 0 collects the records from the other
//! shards, so a quiet node writes a single object per round, however many shards it has.

use std::rc::Rc;

use ouzel_broker_core::ClusterKey;
use ouzel_protocol::mutation::Mutation;
use ouzel_protocol::peer::{Caller, CutId, PackId, PackOutcome, PackRange, PackRequest};
use ouzel_protocol::{ErrorCode, Offset};
use ouzel_remote::{ObjectName, PackWriter, has_every_offset};
use ouzel_runtime::pace;
use ouzel_storage::{ProvenRange, StorageError};

use super::error::{RoundError, name_of, writable_bucket};
use super::pinning;
use crate::peers::call::{Queue, ShardCall};
use crate::requests::error_map;
use crate::shard::large_reads::LargeReadPermit;
use crate::shard::state::ShardState;

/// The most bytes that are read, or copied into the pack, without yielding.
const STEP_BYTES: usize = 256 * 1024;

/// A pack that is being filled. Its memory counts against the shard's budget until this is dropped.
struct OpenPack<'a> {
    state: &'a ShardState,
    cut: CutId,
    /// The size at which the pack stops taking batches.
    full_bytes: usize,
    counted_bytes: usize,
}

/// Asks the shard that stores a partition for the next batches of a pinned range.
pub(super) struct ReadPinned {
    cut: CutId,
    range: PackRange,
    bytes_max: usize,
}

impl ShardCall for ReadPinned {
    type Output = Result<Found, RoundError>;
    const QUEUE: Queue = Queue::Requests;
}

/// The result of one read at the owner.
pub(super) enum Found {
    Batches(ProvenRange),
    /// The partition now starts at this offset.
    Deleted(Offset),
    /// The records are damaged, or the disk has failed.
    Failed(ErrorCode),
}

/// Packs ranges until the pack is full, and uploads it. Returns their outcomes. Cancel-safe.
pub(super) async fn write(state: &ShardState, request: PackRequest) -> Result<Vec<PackOutcome>, RoundError> {
    let PackRequest { cut, ranges } = request;
    let bucket = writable_bucket(state)?;
    pinning::renew(state, cut).await?;

    let id = PackId(state.shard.random());
    let full_bytes = 2 * state.topics.setting(ClusterKey::ChunkBytes) as usize;
    let mut writer = PackWriter::new(id, full_bytes + STEP_BYTES);
    let mut pack = OpenPack { state, cut, full_bytes, counted_bytes: 0 };
    let mut outcomes = Vec::new();
    for range in ranges {
        outcomes.push(pack.add(&mut writer, range).await?);
        if writer.batch_bytes() >= full_bytes {
            break;
        }
        pace().await;
    }

    if writer.batch_bytes() > 0 {
        bucket.put(ObjectName::pack(state.cluster_id(), id.0), vec![writer.finish()]).await?;
    }
    Ok(outcomes)
}

impl OpenPack<'_> {
    /// Adds the first part of a range, as far as it fits.
    async fn add(&mut self, writer: &mut PackWriter, range: PackRange) -> Result<PackOutcome, RoundError> {
        let mut piece = writer.begin(range.from);
        while piece.end < range.end && writer.batch_bytes() < self.full_bytes {
            let bytes_max = STEP_BYTES.min(self.full_bytes - writer.batch_bytes());
            let ProvenRange { batches, end } =
                match self.read(PackRange { from: piece.end, ..range }, bytes_max).await? {
                    Found::Batches(proven) => proven,
                    Found::Deleted(start) => return Ok(PackOutcome::Deleted(start)),
                    Found::Failed(error) => return Ok(PackOutcome::Failed(error)),
                };
            // The missing record may be a tombstone or a marker that an earlier piece needs (rule K5).
            let must_be_complete = range.is_increment && !Mutation::CompactionPassesCut.is_active();
            if must_be_complete && !has_every_offset(&batches, piece.end..end) {
                return Ok(PackOutcome::Gap);
            }

            self.count(writer.batch_bytes() + batches.len());
            piece.end = end;
            for step in batches.chunks(STEP_BYTES) {
                writer.extend(&mut piece, step, end);
                pace().await;
            }
        }
        Ok(PackOutcome::Packed(piece))
    }

    /// Reads on the shard that stores the partition. This node does not have to be its leader any more.
    async fn read(&self, range: PackRange, bytes_max: usize) -> Result<Found, RoundError> {
        let Self { state, cut, .. } = *self;
        let image = state.topics.image();
        let stored = image.locate(range.partition);
        let shard = stored.and_then(|(.., partition)| image.shard_on(partition, state.node, state.links.len() as u16));

        let found = state.rpc().call_shard(shard.unwrap_or(state.index), ReadPinned { cut, range, bytes_max }).await?;
        // A cached read on this shard returns without yielding.
        pace().await;
        found
    }

    fn count(&mut self, bytes: usize) {
        let before = std::mem::replace(&mut self.counted_bytes, bytes);
        let bucket = self.state.bucket.as_ref().expect("a pack is only opened with a bucket");
        bucket.upload_bytes.update(|all| all - before + bytes);
        self.state.memory_changed();
    }
}

impl Drop for OpenPack<'_> {
    fn drop(&mut self) {
        self.count(0);
    }
}

/// Reads the next batches of a range, if the log is still as it was at the cut (rule K4).
pub(super) async fn read_pinned(state: Rc<ShardState>, call: ReadPinned, _: Caller) -> Result<Found, RoundError> {
    let state = &*state;
    let ReadPinned { cut, range, bytes_max } = call;
    let PackRange { partition: id, from, end, .. } = range;
    // A backup must not depend on slow clients, so it reads without a permit if the wait takes too long.
    let _permit = LargeReadPermit::take(state, id, from).await;
    let read = state.store.read_proven(id, from..end, bytes_max, true).await;

    let image = state.topics.image();
    let Some((.., partition)) = image.locate(id) else { return Ok(Found::Deleted(Offset::MAX)) };
    let is_pinned = state.partitions.pins.get(id).is_some_and(|pin| {
        (pin.cut, pin.first_epoch) == (cut, partition.leader_epoch)
            && pin.repair_count.is_none_or(|count| count == state.store.stats().segments_repaired)
    });
    let log_start = match state.store.log_start(id) {
        Ok(log_start) if is_pinned => log_start,
        _ => return Err(RoundError::Changed(name_of(&image, id))),
    };

    if log_start > from {
        // If clients can still see these records, they have moved to a chunk that is newer than the cut.
        let start = image.tier_or_default(id).visible_start(log_start);
        return if start > from { Ok(Found::Deleted(start)) } else { Err(RoundError::Changed(name_of(&image, id))) };
    }

    match read {
        Ok(proven) if proven.end > from => Ok(Found::Batches(proven)),
        Ok(_) | Err(StorageError::UnknownPartition { .. }) => Err(RoundError::Changed(name_of(&image, id))),
        Err(error) => {
            tracing::warn!(partition = id.0, offset = from.0, %error, "could not read records for a backup");
            Ok(Found::Failed(error_map::of_storage(&error)))
        }
    }
}
