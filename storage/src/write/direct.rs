//! Direct writes: large batches of one partition go straight into their segment, and the journal gets only a reference
//! (rule J12, docs/decisions/0017-write-large-runs-once.md). The commit loop calls it. Lives on the owner shard.
//!
//! A direct write covers the blocks that its batches complete. No write-back touches these blocks, because they are not
//! durable yet. They count as part of the segment only after the reference is durable and a write-back task has noted
//! their checksums.
//!
//! A replica journals a batch before its partition takes it. Its *replicated direct write* therefore goes to the
//! location that the batch is expected to get, and covers only blocks that the batch shares with no other (rule J15,
//! `journal/replicated_direct_writes.rs`).

use std::cell::RefCell;
use std::rc::Rc;

use bytes::Bytes;
use ouzel_protocol::SetId;
use ouzel_protocol::mutation::Mutation;
use ouzel_protocol::peer::{Operation, operations};
use ouzel_runtime::TailChunk;

use crate::config::{BLOCK, CHUNK_BYTES_MAX};
use crate::core::Core;
use crate::error::StorageError;
use crate::format::check::SegmentId;
use crate::format::replicated_direct_write::{BatchLocation, ReplicatedDirectWriteRef};
use crate::format::sets::BatchOrigin;
use crate::journal::replicated_direct_writes::{ReplicatedDirectWrite, Stage};
use crate::journal::{DirectWrite, LargeEntry};
use crate::segment::Growth;
use crate::state::block_checksums;
use crate::state::partition::{Phase, Slices, align_down};
use crate::write::sync::for_each_limited;

/// Direct writes in flight. Their syncs then share flushes of the device's cache.
const DIRECT_WRITES_IN_FLIGHT: usize = 16;

/// A direct write that precedes the next commit.
#[derive(Clone)]
pub(crate) enum PlannedWrite {
    OfPartition(DirectWrite),
    /// With the bytes of its batch.
    OfSet(ReplicatedDirectWrite, Bytes),
}

/// Returns the direct writes at the front of the queue, if they are worth a second sync. [`write_directly`] must follow
/// before the next commit.
pub(crate) fn plan_direct_writes(core: &Core) -> Vec<PlannedWrite> {
    let (direct_writes, large) = core.journal.find_direct_writes(&core.config);
    let mut of_sets: Vec<_> = large.iter().filter_map(|entry| plan_replicated(core, entry)).collect();
    if !of_sets.is_empty()
        && !core.reserve_for_replicated_writes(of_sets.iter().map(|(_, batch)| batch.len() as u64).sum())
    {
        of_sets.clear();
    }
    let bytes: usize =
        direct_writes.iter().map(DirectWrite::bytes).chain(of_sets.iter().map(|(_, batch)| batch.len())).sum();
    // A slot for another open segment would take a sync of many others.
    if bytes / 2 < core.config.direct_write_bytes_min
        || core.space.is_full()
        || !core.segments.crowding_out().is_empty()
    {
        return Vec::new();
    }
    let of_sets = of_sets.into_iter().filter(|(direct, _)| core.sets.direct_writes.add(*direct));
    direct_writes
        .into_iter()
        .map(PlannedWrite::OfPartition)
        .chain(of_sets.map(|(direct, batch)| PlannedWrite::OfSet(direct, batch)))
        .collect()
}

/// Returns the direct write of an entry, if the entry is one batch whose location is known or can be predicted.
fn plan_replicated(core: &Core, entry: &LargeEntry) -> Option<(ReplicatedDirectWrite, Bytes)> {
    let set = SetId(entry.header.partition.0 as u32);
    let index = entry.header.base_offset.0;
    let term = entry.header.segment_base.0;
    if set == SetId::METADATA || entry.header.position != 0 {
        return None;
    }
    let (id, Operation::Batch { header: batch, bytes, position }) = operations(&entry.body).next()?.ok()? else {
        return None;
    };
    let origin = BatchOrigin { set, index, position, bytes: bytes.len() };
    let handle = core.partitions.find(id).ok()?;
    let partition = handle.borrow();
    if position + bytes.len() != entry.body.len() || partition.phase != Phase::Open {
        return None;
    }
    let (location, applied_end) = if batch.base_offset < partition.end_offset {
        // The other replicas were faster. A new leader may have put another batch at this index.
        let (applied, end) = core.journal.find_applied(entry, origin)?;
        if (applied.partition, applied.base_offset, applied.leader_epoch) != (id, batch.base_offset, batch.leader_epoch)
        {
            return None;
        }
        assert!(end - bytes.len() as u64 >= partition.durable, "a direct write precedes its commit");
        let segment_base = applied.segment_base;
        let position = applied.position;
        (BatchLocation { partition: id, segment_base, position, bytes: bytes.len() }, Some(end))
    } else if core.sets.has(set, index, term) {
        let (before, end_offset) = core.sets.growth_before(set, index, id, partition.end_offset);
        (partition.location_after(before, bytes.len(), &core.config).filter(|_| end_offset == batch.base_offset)?, None)
    } else {
        return None;
    };
    let journal_index = entry.journal_index;
    let direct =
        ReplicatedDirectWrite { set, index, term, journal_index, batch, location, applied_end, stage: Stage::Needed };
    // The reference must also save the capacity of one more commit (rule J8).
    (bytes.len() >= 2 * location.reference_bytes() + BLOCK).then(|| (direct, entry.body.slice(position..)))
}

/// Makes and syncs the planned direct writes. If one fails, the journal takes its batches. Fails only if the log
/// is poisoned.
pub(crate) async fn write_directly(core: &Rc<Core>, direct_writes: Vec<PlannedWrite>) -> Result<(), StorageError> {
    let written = Rc::new(RefCell::new(Vec::new()));
    let written_of_sets = Rc::new(RefCell::new(Vec::new()));
    let mut unwritten_of_sets: Vec<u64> = direct_writes
        .iter()
        .filter_map(|direct| match direct {
            PlannedWrite::OfSet(direct, _) => Some(direct.journal_index),
            PlannedWrite::OfPartition(_) => None,
        })
        .collect();
    let write = |core: Rc<Core>, direct: PlannedWrite| {
        let written = written.clone();
        let written_of_sets = written_of_sets.clone();
        async move {
            match direct {
                PlannedWrite::OfPartition(direct) => {
                    write_for_partition(&core, &direct).await?;
                    let reference =
                        direct.partition.borrow_mut().note_direct_write(direct.start..direct.end, core.shard.now());
                    written.borrow_mut().push((direct, reference));
                }
                PlannedWrite::OfSet(direct, batch) => {
                    let reference = write_for_set(&core, &direct, &batch).await?;
                    written_of_sets.borrow_mut().push((direct.journal_index, reference));
                }
            }
            Ok(())
        }
    };
    if let Err(error) = for_each_limited(core, direct_writes, DIRECT_WRITES_IN_FLIGHT, write).await {
        tracing::debug!(shard = core.shard_index, %error, "a direct write failed: its batches go through the journal");
    }
    core.lifecycle.check_poison()?;
    for (journal_index, reference) in written_of_sets.take() {
        core.journal.refer_to_replicated(journal_index, &reference);
        unwritten_of_sets.retain(|index| *index != journal_index);
    }
    core.sets.direct_writes.retain(|direct| !unwritten_of_sets.contains(&direct.journal_index));
    core.journal.refer_to(written.take());
    Ok(())
}

async fn write_for_partition(core: &Core, direct: &DirectWrite) -> Result<(), StorageError> {
    let from = align_down(direct.start);
    let to = align_down(direct.end);
    let (id, position, parts) = {
        let partition = direct.partition.borrow();
        if partition.phase != Phase::Open {
            return Err(StorageError::UnknownPartition { partition: partition.id });
        }
        let segment = partition.segments.iter().rfind(|segment| segment.base == direct.segment_base);
        let segment = segment.expect("a segment stays until its bytes are synced");
        (segment.id(partition.id), from - segment.start, partition.tail.slices(from, to))
    };
    core.settled(write_synced(core, id, position, parts).await)?;
    core.metrics.count(|stats| {
        stats.payload_bytes += direct.bytes() as u64;
        stats.direct_write_bytes += direct.bytes() as u64;
    });
    Ok(())
}

async fn write_for_set(
    core: &Core,
    direct: &ReplicatedDirectWrite,
    batch: &[u8],
) -> Result<ReplicatedDirectWriteRef, StorageError> {
    let location = direct.location;
    let [head, inner, remainder] = direct.location.split(batch);
    let mut parts = Slices::new();
    let mut checksums = Vec::new();
    // Direct I/O needs aligned memory. This copy takes the place of the one into the commit.
    for piece in inner.chunks(CHUNK_BYTES_MAX) {
        let mut chunk = TailChunk::counted_in(piece.len().next_power_of_two(), &core.cache.ledger());
        chunk.append(piece);
        parts.push(chunk.slice(0..piece.len()));
        checksums.extend(block_checksums::of_bytes(piece));
    }
    let segment = location.segment(core.partitions.find(location.partition)?.borrow().assignment_epoch.arrival());
    core.settled(write_synced(core, segment, location.inner().start, parts).await)?;
    tracing::debug!(set = direct.set.0, index = direct.index, "wrote a batch of a replica set directly");
    core.metrics.count(|stats| stats.direct_write_bytes += batch.len() as u64);
    Ok(ReplicatedDirectWriteRef {
        location,
        batch: direct.batch,
        head: head.to_vec(),
        checksums,
        remainder: remainder.to_vec(),
    })
}

/// Makes whole blocks durable in a segment, and the name of its file too.
async fn write_synced(core: &Core, id: SegmentId, position: u64, parts: Slices) -> Result<(), StorageError> {
    let bytes: usize = parts.iter().map(|part| part.len()).sum();
    let segment = core.open_segment(id).await?;
    segment.write_blocks(position, parts, Growth::Steps).await?;
    if !Mutation::DirectWriteWithoutSync.is_active() {
        segment.sync_data().await?;
    }
    if !Mutation::DirectWriteWithoutName.is_active() {
        segment.sync_name(&core.shard.fs()).await?;
    }
    core.metrics.count(|stats| {
        stats.segment_bytes += bytes as u64;
        stats.segment_fdatasyncs += 1;
    });
    Ok(())
}
