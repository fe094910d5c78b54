//! Moves the bounds of a log: its log start, and the beginning and end of its assignment epoch. Each is a journal
//! entry, durable before the partition takes a later append (rule J6). Owner shard.
//!
//! Each operation takes the permit for its entry before it holds anything that recycling waits for (rule J8).

use std::rc::Rc;

use ouzel_protocol::mutation::Mutation;
use ouzel_protocol::{Offset, PartitionId};

use crate::config::PartitionConfig;
use crate::copies::Proof;
use crate::core::Core;
use crate::error::StorageError;
use crate::format::assignment_epoch::AssignmentEpoch;
use crate::format::check::SegmentId;
use crate::format::commit::EntryKind;
use crate::space::admission::Reservation;
use crate::state::entry::QueuedEntry;
use crate::state::partition::{Partition, Phase, SharedPartition, Slices};
use crate::state::partitions::Sizes;
use crate::write::checkpoint::write_checkpoint;
use crate::write::removal::{remove_leaving, remove_partition_files};
use crate::write::settle::settle;

/// Journals one entry and waits until it is durable.
async fn journal_entry(core: &Rc<Core>, entry: QueuedEntry, permit: Reservation) -> Result<(), StorageError> {
    // No commit would take the entry otherwise.
    core.lifecycle.check_running()?;
    core.all_durable(vec![core.journal.enqueue_signalled(entry, permit)]).await
}

/// See [`crate::Store::advance_log_start`].
pub(crate) async fn advance_log_start(core: &Rc<Core>, id: PartitionId, to: Offset) -> Result<Offset, StorageError> {
    let handle = raise_log_start(core, id, to).await?;
    remove_below_log_start(core, &handle).await?;
    // Another call may have moved the log start further meanwhile.
    Ok(handle.borrow().log_start)
}

/// See [`crate::Store::raise_log_start`].
pub(crate) async fn raise_log_start(
    core: &Rc<Core>,
    id: PartitionId,
    to: Offset,
) -> Result<SharedPartition, StorageError> {
    let permit = core.permit(0).await?;
    let handle = core.partitions.find(id)?;
    let entry = {
        let partition = handle.borrow();
        if partition.phase != Phase::Open {
            return Err(StorageError::UnknownPartition { partition: id });
        }
        if to > partition.high_watermark() {
            return Err(partition.out_of_range(to, partition.high_watermark()));
        }
        if to <= partition.log_start {
            return Ok(handle.clone());
        }
        let mut entry = QueuedEntry::new(EntryKind::LogStart, &handle, &partition, Slices::new());
        entry.header.base_offset = to;
        entry.header.end_offset = to;
        entry
    };
    // The commit loop moves the log start.
    journal_entry(core, entry, permit).await?;
    if Mutation::LateLogStart.is_active() {
        core.shard.sleep(std::time::Duration::from_millis(5)).await;
        let mut partition = handle.borrow_mut();
        partition.log_start = partition.log_start.max(to);
    }
    Ok(handle)
}

/// Removes the segments that are wholly below the log start and whose bytes replay does not need.
pub(crate) async fn remove_below_log_start(core: &Rc<Core>, handle: &SharedPartition) -> Result<(), StorageError> {
    let id = handle.borrow().id;
    let removed: Vec<SegmentId> = {
        let mut partition = handle.borrow_mut();
        let mut removed = Vec::new();
        // A segment can be removed if all of its records are below the log start and all of its bytes are synced.
        while partition.segments.len() > 1
            && partition.segments[1].base <= partition.log_start
            && partition.segments[1].start <= partition.synced
        {
            removed.extend(partition.segments.pop_front().map(|segment| segment.id(id)));
        }
        partition.leaving.extend(&removed);
        removed
    };
    if !removed.is_empty() {
        // Replay may still write into a segment that the last checkpoint names. So a checkpoint without the segment
        // precedes the removal of its files.
        if let Err(error) = write_checkpoint(core, core.journal.last_released_file()).await {
            // The files go with the next removal of replaced segments.
            core.replaced.add(&removed, 0);
            return Err(error);
        }
    }
    let result = remove_leaving(core, handle, &removed).await;
    if result.is_err() {
        // The segments have left the log, so only the next removal of replaced segments can find them again.
        core.replaced.add(&removed, 0);
    }
    result
}

/// See [`crate::Store::begin_assignment`].
pub(crate) async fn begin_assignment(
    core: &Rc<Core>,
    id: PartitionId,
    assignment_epoch: AssignmentEpoch,
    config: PartitionConfig,
) -> Result<(), StorageError> {
    let mut partition = Partition::new(id, config, core.cache.ledger());
    partition.assignment_epoch = assignment_epoch;
    // No direct write may reach the directory before recovery can know its name.
    partition.phase = Phase::Closed;
    core.partitions.add(partition);

    let handle = core.partitions.find(id)?;
    let permit = core.permit(0).await?;
    let entry = QueuedEntry::new(EntryKind::LogStart, &handle, &handle.borrow(), Slices::new());
    journal_entry(core, entry, permit).await?;
    handle.borrow_mut().phase = Phase::Open;
    Ok(())
}

/// See [`crate::Store::drop_partition`].
pub(crate) async fn drop_partition(core: &Rc<Core>, id: PartitionId, proof: Proof) -> Result<(), StorageError> {
    remove_partition_files(core, &close_partition(core, id).await?, proof).await
}

/// Ends the assignment epoch of a partition with a drop in the journal. Leaves its files as they are.
pub(crate) async fn close_partition(core: &Rc<Core>, id: PartitionId) -> Result<SharedPartition, StorageError> {
    let permit = core.permit(0).await?;
    let handle = core.partitions.find(id)?;
    handle.borrow_mut().phase = Phase::Closed;
    handle.borrow().moved.notify_all();
    while handle.borrow().is_writing_back || handle.borrow().compacting {
        core.write_back.ended.notified().await;
    }

    // Recovery does not know the directory after the drop. Recycling waits for the drop, so it follows a failure too.
    let settled = settle(core, |direct| direct.location.partition == id).await;
    let entry = QueuedEntry::new(EntryKind::Drop, &handle, &handle.borrow(), Slices::new());
    // The commit loop takes the partition out of the shard.
    journal_entry(core, entry, permit).await?;
    core.reads.forget(id);
    core.resize(Sizes::of(&handle.borrow()), Sizes::default());
    settled.map(|()| handle)
}
