//! Direct writes: large batches of one partition go straight into their segment, and the journal gets only a reference
//! (rule J12, `docs/design/segments.md`). The commit loop calls it. Lives on the owner shard.
//!
//! A direct write covers the blocks that its batches complete. No write-back touches these blocks, because they are not
//! durable yet. They count as part of the segment only after the reference is durable and a write-back task has noted
//! their checksums.
//!
//! `direct/replicated.rs` plans the direct writes of replicas, whose batches are not in their partitions yet.

mod replicated;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use ouzel_protocol::mutation::Mutation;

use crate::core::Core;
use crate::error::StorageError;
use crate::format::check::SegmentId;
use crate::format::replicated_direct_write::ReplicatedDirectWriteRef;
use crate::journal::replicated_direct_writes::entry_bytes;
use crate::journal::{DirectWrite, DirectWriteCandidates};
use crate::segment::Growth;
use crate::state::partition::{Phase, Slices, align_down};
use crate::write::sync::for_each_limited;
use replicated::AdjacentBatches;

/// Direct writes in flight. Their syncs then share flushes of the device's cache.
const DIRECT_WRITES_IN_FLIGHT: usize = 16;

/// A direct write that precedes the next commit.
#[derive(Clone)]
pub(crate) enum PlannedWrite {
    /// Batches that are already in an unreplicated partition's tail.
    Partition(DirectWrite),
    /// Batches in queued Raft entries.
    ReplicaSet(AdjacentBatches),
}

/// Searches the next part of the queue for direct writes, and returns them if they are worth a second sync. Batches
/// that it passes over go through the journal. Also registers the writes of replica sets and raises the disk reserve
/// for them, so [`write_directly`] must follow before the next commit.
pub(crate) fn plan_direct_writes(core: &Core) -> Vec<PlannedWrite> {
    let DirectWriteCandidates { direct_writes, set_batches } = core.journal.find_direct_writes(&core.config);
    let mut set_writes = AdjacentBatches::find(core, set_batches);
    // Checkpoints must be able to list these writes even on a full disk. This only raises the reserve's target, so an
    // early return has nothing to undo.
    if !set_writes.is_empty()
        && !core.reserve_for_replicated_writes(entry_bytes(set_writes.iter().flat_map(AdjacentBatches::direct_writes)))
    {
        set_writes.clear();
    }

    let bytes: usize = direct_writes
        .iter()
        .map(DirectWrite::bytes)
        .chain(set_writes.iter().map(|batches| batches.location().bytes))
        .sum();

    // Use the journal if there is too little to pay for an extra sync (twice the minimum for one write), if the disk is
    // full, or if opening another segment would force many others to be synced and closed.
    if bytes / 2 < core.config.direct_write_bytes_min
        || core.space.is_full()
        || !core.segments.crowding_out().is_empty()
    {
        return Vec::new();
    }

    // Register each write. One that conflicts with an existing direct write goes through the journal instead.
    let set_writes = set_writes.into_iter().filter(|batches| core.sets.direct_writes.add(batches.direct_writes()));
    direct_writes.into_iter().map(PlannedWrite::Partition).chain(set_writes.map(PlannedWrite::ReplicaSet)).collect()
}

/// Writes and syncs the planned batches into their segments, and then replaces their queued entries with references. If
/// the disk is full, a segment can't be opened or a partition has closed, those batches go through the journal as
/// usual. Any other failed write or sync poisons the log, and this only fails if the log is poisoned.
pub(crate) async fn write_directly(core: &Rc<Core>, direct_writes: Vec<PlannedWrite>) -> Result<(), StorageError> {
    let written = Rc::new(RefCell::new(Vec::new()));
    let set_references = Rc::new(RefCell::new(BTreeMap::<u64, Vec<_>>::new()));
    let write = |core: Rc<Core>, direct: PlannedWrite| {
        let written = written.clone();
        let set_references = set_references.clone();
        async move {
            match direct {
                PlannedWrite::Partition(direct) => {
                    write_for_partition(&core, &direct).await?;
                    let reference =
                        direct.partition.borrow_mut().note_direct_write(direct.start..direct.end, core.shard.now());
                    written.borrow_mut().push((direct, reference));
                }
                PlannedWrite::ReplicaSet(batches) => {
                    let table = &core.sets.direct_writes;
                    let references = write_for_set(&core, &batches)
                        .await
                        .inspect_err(|_| batches.direct_writes().for_each(|direct| table.remove(direct.origin)))?;

                    let mut written = set_references.borrow_mut();
                    for (direct, reference) in batches.direct_writes().zip(references) {
                        table.note_written(direct.origin, reference.shared_checksum);
                        written.entry(direct.journal_index).or_default().push((direct.origin.position, reference));
                    }
                }
            }
            Ok(())
        }
    };

    if let Err(error) = for_each_limited(core, direct_writes, DIRECT_WRITES_IN_FLIGHT, write).await {
        tracing::debug!(
            shard = core.shard_index, %error,
            "a direct write failed: writing its batches to the journal instead"
        );
    }
    core.lifecycle.check_poison()?;

    // The blocks are durable, so the journal may now refer to them.
    for (journal_index, references) in set_references.take() {
        core.journal.refer_to_replicated(journal_index, references);
    }
    core.journal.replace_with_references(written.take());
    Ok(())
}

/// Writes and syncs the blocks that an unreplicated partition's batches complete, straight from its tail. Fails if the
/// partition is closed.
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

    core.handle_io_result(write_synced(core, id, position, parts).await)?;
    core.metrics.count(|stats| {
        stats.payload_bytes += direct.bytes() as u64;
        stats.direct_write_bytes += direct.bytes() as u64;
    });
    Ok(())
}

/// Writes and syncs the inner blocks of batches in queued Raft entries, which may or may not be applied yet. Returns a
/// reference for each batch.
async fn write_for_set(core: &Core, batches: &AdjacentBatches) -> Result<Vec<ReplicatedDirectWriteRef>, StorageError> {
    let location = batches.location();
    let (blocks, references) = batches.split(core).await;
    let segment = location.segment(core.partitions.find(location.partition)?.borrow().assignment_epoch.arrival());
    core.handle_io_result(write_synced(core, segment, location.inner().start, blocks).await)?;

    let partition = location.partition.0;
    match references.len() {
        1 => tracing::debug!(partition, "wrote a batch of a replica set directly"),
        count => tracing::debug!(partition, count, "wrote adjacent batches of a replica set directly"),
    }
    core.metrics.count(|stats| stats.direct_write_bytes += location.bytes as u64);
    Ok(references)
}

/// Writes whole blocks at `position` in a segment, creating it if necessary, and syncs them and the file's directory
/// entry. Leaves the side files to a later write-back.
async fn write_synced(core: &Core, id: SegmentId, position: u64, parts: Slices) -> Result<(), StorageError> {
    let bytes: usize = parts.iter().map(|part| part.len()).sum();
    let segment = core.open_segment(id).await?;
    segment.write_blocks(position, parts, Growth::Preallocate).await?;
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
