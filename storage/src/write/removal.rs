//! Deletes the files of segments that are no longer part of a log. Lives on the owner shard.
//!
//! Freeing a large file all at once can stall the file system, and with it the journal's commits. So we unlink the file
//! while we still have it open, and a background task then truncates it in small steps (`segment/freeing.rs`). If its
//! partition will soon need another segment, we keep the file as a *spare* instead.

use std::rc::Rc;
use std::time::Duration;

use ouzel_protocol::PartitionId;
use ouzel_runtime::OpenMode;

use crate::copies::{Proof, delete_replica};
use crate::core::Core;
use crate::error::{StorageError, if_there};
use crate::format::check::SegmentId;
use crate::segment::freeing::DeletedSegment;
use crate::segment::{OpenSegment, SPARE_KIND, Spare, segment_path};
use crate::state::partition::SharedPartition;
use crate::write::checkpoint::write_checkpoint;
use crate::write::settle::settle;

/// Bytes that are freed in one step while producers are active.
const STEP_BYTES: u64 = 128 << 10;
/// The most bytes that are freed in one step while the shard is idle.
const QUIET_STEP_BYTES: u64 = 32 << 20;
/// Pause before we check again whether a deleted segment still has readers, or whether a spare is still needed.
const LOOK_PAUSE: Duration = Duration::from_millis(100);
/// Largest segment that is simply deleted along with its partition's directory. Larger ones are freed in steps.
const FREED_WHOLE_BYTES_MAX: u64 = 4 << 20;
/// Lower bound for the limit on open deleted segments, which is otherwise a share of the limit on all open segments.
const DELETED_OPEN_MIN: usize = 4;
/// Limit on the total size of a shard's spares. It fits two segments of the default size, including preallocation.
const SPARE_BYTES_MAX: u64 = 2100 << 20;
/// A spare is only kept if the disk's free space is at least this multiple of the size of all spares.
const SPARE_FREE_FACTOR: u64 = 4;
/// How long a partition keeps its spares after its last direct write.
const SPARE_TIME: Duration = Duration::from_secs(2);

/// Writes a checkpoint, and then removes the files of the segments that compaction has replaced. Needs no checkpoint if
/// there are none. Also retries [`remove_unused_output`] where it has failed. See [`crate::Store::remove_replaced`].
pub(crate) async fn remove_replaced(core: &Rc<Core>) -> Result<(), StorageError> {
    let replaced = core.replaced.take();
    if replaced.is_empty() {
        return retry_unused_outputs(core).await;
    }

    // The last checkpoint may still name these segments, so write a new one before removing their files.
    if let Err(error) = write_checkpoint(core, core.journal.last_released_file()).await {
        core.replaced.add(&replaced, 0);
        return Err(error);
    }

    for (index, &id) in replaced.iter().enumerate() {
        // The partition may have been dropped or moved to another shard in the meantime.
        let Ok(handle) = core.partitions.find(id.partition) else { continue };
        if handle.borrow().leaving.contains(&id) {
            let removed = remove_leaving(core, &handle, &[id]).await;
            if removed.is_err() {
                // Put back this segment and the remaining ones, so that the next call retries them.
                core.replaced.add(&replaced[index..], 0);
                return removed;
            }
        }
    }
    retry_unused_outputs(core).await
}

/// Deletes a segment that a compaction or a repair has written, but that has not become part of the log. If that fails,
/// the next [`remove_replaced`] tries again, because the files may hold records that have to be erased.
pub(crate) async fn remove_unused_output(core: &Rc<Core>, id: SegmentId) -> Result<(), StorageError> {
    remove_segment_files(core, id).await.inspect_err(|_| core.replaced.unused.borrow_mut().push(id))
}

async fn retry_unused_outputs(core: &Core) -> Result<(), StorageError> {
    let unused = core.replaced.unused.take();
    for (index, &id) in unused.iter().enumerate() {
        // The next rewrite of the same segments uses the same name, and the files then belong to it.
        let is_known = || core.partitions.find(id.partition).map_or(true, |handle| handle.borrow().knows_segment(id));
        if let Err(error) = core.segments.remove_stray(id, is_known).await {
            core.replaced.unused.borrow_mut().extend(&unused[index..]);
            return Err(error);
        }
    }
    Ok(())
}

/// Removes the files of segments that are neither in the log nor in the last checkpoint, and then takes them off the
/// partition's `leaving` list.
pub(crate) async fn remove_leaving(
    core: &Rc<Core>,
    handle: &SharedPartition,
    removed: &[SegmentId],
) -> Result<(), StorageError> {
    for id in removed {
        remove_segment_files(core, *id).await?;
    }
    handle.borrow_mut().leaving.retain(|id| !removed.contains(id));
    Ok(())
}

/// Deletes the files of a segment that no checkpoint refers to any more. Its data file is either kept as a spare, or
/// usually freed in the background. First settles any replicated direct writes into it, which may write a checkpoint.
///
/// The deletion only becomes durable with the next segment sync, so a power cut may bring the files back, in which case
/// the next start deletes them again (`cleanup/strays.rs`).
async fn remove_segment_files(core: &Rc<Core>, id: SegmentId) -> Result<(), StorageError> {
    settle(core, |direct| direct.location.segment(id.arrival) == id).await?;
    let deleted = match take_segment(core, id).await {
        Some(deleted) if keep_as_spare(core, id, &deleted).await => None,
        deleted => deleted,
    };
    core.segments.remove_files(id).await?;
    deleted.into_iter().for_each(|segment| core.freeing.add(segment));
    Ok(())
}

/// Renames a deleted segment's data file to a spare, and returns whether it did. The segment must be expired and have
/// no readers, its partition must want spares, and both the limit on spares and the free disk space must allow it.
async fn keep_as_spare(core: &Core, id: SegmentId, deleted: &DeletedSegment) -> bool {
    // A power cut may undo the rename. That is only harmless for a segment below the log start, because no later
    // segment can get the same name.
    let is_expired = core.partitions.find(id.partition).is_ok_and(|handle| id.base < handle.borrow().log_start);
    let bytes = core.segments.spares.bytes() + deleted.bytes;
    if !is_expired || deleted.has_readers() || bytes > SPARE_BYTES_MAX || !wants_spares(core, id.partition) {
        return false;
    }
    let fs = core.shard.fs();
    let path = segment_path(&core.data_dir, id, SPARE_KIND);

    let is_kept = fs.free_bytes(&core.data_dir).await.is_ok_and(|free| free / SPARE_FREE_FACTOR >= bytes)
        && fs.rename(&segment_path(&core.data_dir, id, "segment"), &path).await.is_ok();
    if is_kept {
        core.segments.spares.add(Spare { partition: id.partition, path, bytes: deleted.bytes });
        core.freeing.work.notify_all();
    }
    is_kept
}

/// Returns whether a partition benefits from spares. It does while it gets direct writes, because its producers then
/// wait for segment syncs, which are much faster in a reused file. Always false on a full disk or a stopped store.
fn wants_spares(core: &Core, id: PartitionId) -> bool {
    let direct_write_at = core.partitions.find(id).ok().and_then(|handle| handle.borrow().direct_write_at);
    direct_write_at.is_some_and(|at| core.shard.now() < at + SPARE_TIME)
        && !core.space.is_full()
        && core.lifecycle.is_running()
}

/// Unlinks the spares that are no longer needed, and queues their blocks to be freed in the background. Stops at a
/// spare that cannot be unlinked, and leaves it to [`freer`] to try again.
pub(crate) async fn remove_spares(core: &Core) {
    while let Some(spare) = core.segments.spares.take(|id| !wants_spares(core, id)) {
        let fs = core.shard.fs();
        let opened = fs.open(&spare.path, OpenMode::ReadWrite).await;
        if if_there(fs.remove_file(&spare.path).await).is_err() {
            core.segments.spares.add(spare);
            core.freeing.work.notify_all();
            return;
        }

        // If we could not open the file, unlinking it has freed all of its blocks.
        if let Ok(file) = opened {
            core.freeing.add(DeletedSegment {
                file,
                bytes: spare.bytes,
                open: None,
                _descriptor_guard: core.freeing.track_descriptor(),
            });
        }
    }
}

/// Removes the directory of a dropped partition, and every spare on this shard that is no longer needed.
pub(crate) async fn remove_partition_files(
    core: &Rc<Core>,
    handle: &SharedPartition,
    proof: Proof,
) -> Result<(), StorageError> {
    remove_spares(core).await;
    let id = handle.borrow().id;

    // Keep large segments open, so that removing the directory doesn't free all of their blocks in one long stall.
    let large: Vec<SegmentId> = {
        let partition = handle.borrow();
        let large = partition.segments.iter().filter(|segment| segment.end - segment.start > FREED_WHOLE_BYTES_MAX);
        large.map(|segment| segment.id(id)).collect()
    };
    let mut deleted = Vec::new();
    for segment in large {
        deleted.extend(take_segment(core, segment).await);
    }

    core.segments.forget(id);
    core.segments.forget_directory(id);
    core.write_back.ended.notify_all();
    let directory = handle.borrow().directory(&core.data_dir);
    delete_replica(&core.shard.fs(), &directory, proof).await?;
    deleted.into_iter().for_each(|segment| core.freeing.add(segment));
    Ok(())
}

/// Takes a segment out of the table of open segments, and returns its open data file, so that the caller can free it in
/// steps or keep it as a spare. Deletes nothing. Returns `None` if too many deleted segments are open, or on any I/O
/// error, such as a missing file. The segment has left the table even then, and unlinking frees it all at once.
async fn take_segment(core: &Core, id: SegmentId) -> Option<DeletedSegment> {
    let open = core.segments.forget_one(id);
    if core.freeing.descriptor_count() >= (core.segments.open_max() / 8).max(DELETED_OPEN_MIN) {
        return None;
    }
    let descriptor_guard = core.freeing.track_descriptor();
    let file = match &open {
        Some(segment) => segment.data.clone(),
        None => {
            let path = segment_path(&core.data_dir, id, "segment");
            core.shard.fs().open(&path, OpenMode::ReadWrite).await.ok()?
        }
    };
    let bytes = file.len().await.ok()?;
    Some(DeletedSegment { file, bytes, open, _descriptor_guard: descriptor_guard })
}

/// Frees the blocks of deleted segments in small steps once they have no readers, so that commits don't stall behind
/// the file system. Also deletes spares that are no longer needed. Runs until the store stops, and then closes the
/// remaining files, which frees them whole.
pub(crate) async fn freer(core: Rc<Core>) {
    let mut steps = StepSizes::default();
    while core.lifecycle.is_running() {
        remove_spares(&core).await;
        let next = core.freeing.next();
        match next {
            None if core.segments.spares.bytes() > 0 || !core.lifecycle.is_running() => {
                core.shard.sleep(LOOK_PAUSE).await
            }
            None => core.freeing.work.notified().await,
            Some(deleted) if deleted.has_readers() => {
                core.freeing.put_back(deleted);
                core.shard.sleep(LOOK_PAUSE).await;
            }
            Some(deleted) => free(&core, deleted, &mut steps).await,
        }
    }
    while core.freeing.next().is_some() {}
}

/// Truncates a deleted file step by step, and then closes it, which frees the rest. Closes it early if a truncation
/// fails, the store is stopping or the disk is full.
async fn free(core: &Core, deleted: DeletedSegment, steps: &mut StepSizes) {
    let mut left = deleted.bytes;
    // If more is waiting to be freed than the disk has available, skip the pauses, because producers will soon need
    // that space.
    let free_bytes = core.shard.fs().free_bytes(&core.data_dir).await.unwrap_or(0);
    let is_short = free_bytes < core.freeing.bytes();

    while left > STEP_BYTES && !core.lifecycle.is_stopping() && !core.space.is_full() {
        // Take an urgent turn, because truncating uses no bandwidth, and producers may be waiting for the space.
        let turn = core.background.urgent_turn().await;
        let begun = core.shard.now();
        let is_beside_appends = turn.is_beside_appends();
        let step = left.min(steps.next(is_beside_appends));
        if deleted.file.truncate(left - step).await.is_err() {
            break;
        }
        drop(turn);
        left -= step;
        core.freeing.note_freed(step);
        if is_beside_appends && !is_short {
            core.background.pause(core.shard.now() - begun, core.freeing.bytes()).await;
        }
    }
    core.freeing.note_freed(left);
}

/// Gradually frees the unused end of a sealed segment's file, which a segment only has if it reused a spare. First
/// settles any replicated direct writes into it, which may write a checkpoint. Gives up silently on an error.
pub(crate) async fn trim(core: Rc<Core>, segment: Rc<OpenSegment>) {
    if settle(&core, |direct| direct.location.segment(segment.id.arrival) == segment.id).await.is_err() {
        return;
    }
    let mut steps = StepSizes::default();
    while segment.surplus() > 0 && core.lifecycle.is_running() {
        let turn = core.background.urgent_turn().await;
        let begun = core.shard.now();
        let step = steps.next(turn.is_beside_appends());
        if segment.trim(step).await.is_err() {
            return;
        }
        drop(turn);
        core.background.pause(core.shard.now() - begun, 0).await;
    }
}

/// The step size for freeing blocks. It starts small and doubles while the shard is idle, so that producers don't get
/// stuck behind a large truncation after they, or the whole machine, have merely paused for a moment.
#[derive(Default)]
struct StepSizes {
    last_bytes: u64,
}

impl StepSizes {
    /// Returns the next step's size: the smallest while producers are active, or else twice the last one, up to a
    /// limit.
    fn next(&mut self, is_beside_appends: bool) -> u64 {
        let bytes_max = if is_beside_appends { STEP_BYTES } else { QUIET_STEP_BYTES };
        self.last_bytes = (2 * self.last_bytes).clamp(STEP_BYTES, bytes_max);
        self.last_bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steps_grow_slowly_and_shrink_at_once() {
        let mut steps = StepSizes::default();
        assert_eq!([true, false, false].map(|is_busy| steps.next(is_busy) / STEP_BYTES), [1, 2, 4]);
        assert_eq!((0..20).map(|_| steps.next(false)).max(), Some(QUIET_STEP_BYTES));
        assert_eq!(steps.next(true), STEP_BYTES);
    }
}
