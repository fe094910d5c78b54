//! Makes written segment bytes durable, and advances their partitions' `synced` positions. Lives on the owner shard.
//!
//! Only one task syncs at a time. A segment is marked as clean when its sync starts, so a second task would skip it,
//! and would take its bytes for durable too early.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use ouzel_protocol::PartitionId;
use ouzel_protocol::mutation::Mutation;
use ouzel_runtime::sync::Semaphore;
use ouzel_runtime::{File, FileSystem};

use crate::core::Core;
use crate::error::{IoContext, StorageError};
use crate::segment::OpenSegment;
use crate::state::partition::Partition;
use crate::state::partitions::Condition;

/// Concurrent segment syncs in normal operation. The limit is low because the journal's fdatasync may have to queue
/// behind them (rule T3).
const SYNCS_IN_FLIGHT: usize = 2;
/// Concurrent segment syncs while producers are waiting for journal space, which only these syncs can free.
const SYNCS_IN_FLIGHT_PRESSED: usize = 16;
/// Concurrent writes of side files before a `syncfs`.
const SIDES_IN_FLIGHT: usize = 16;
/// The longest that a `syncfs` should take. If it takes longer, we assume that it had to flush other programs' data.
const SYNC_TOGETHER_MAX: Duration = Duration::from_millis(500);
/// How long we go back to syncing segments individually after a slow `syncfs`.
const SYNCS_APART_FOR: Duration = Duration::from_secs(60);

/// Syncs all dirty segments, and advances their partitions' `synced` positions.
pub(crate) async fn sync_segments(core: &Rc<Core>) -> Result<(), StorageError> {
    sync_where(core, |_| true).await
}

/// Syncs one partition's dirty segments, and advances its `synced` position.
pub(crate) async fn sync_partition(core: &Rc<Core>, id: PartitionId) -> Result<(), StorageError> {
    sync_where(core, |partition| partition.id == id).await
}

/// Syncs the segments of the partitions that match `wanted`, after any sync in progress, and advances their `synced`
/// positions to what was written when this sync began. Writes nothing back. Then evicts memory if necessary.
pub(crate) async fn sync_where(core: &Rc<Core>, wanted: impl Fn(&Partition) -> bool) -> Result<(), StorageError> {
    let _one_at_a_time = core.segments.sync_turn().await;
    // If the previous sync failed, it may have left segments marked as clean that aren't, so we must not go on.
    core.lifecycle.check_poison()?;

    // Note how far each partition is written now, because the sync doesn't cover writes that finish later.
    let mut targets = BTreeMap::new();
    for handle in core.partitions.that_are(Condition::Unsynced) {
        let partition = handle.borrow();
        if wanted(&partition) {
            targets.insert(partition.id, (handle.clone(), partition.written));
        }
    }

    let dirty = core.segments.dirty(|id| targets.contains_key(&id));
    let limit = if core.permits.has_waiting() { SYNCS_IN_FLIGHT_PRESSED } else { SYNCS_IN_FLIGHT };
    core.handle_io_result(sync_all_of(core, dirty, limit).await)?;

    for (handle, written) in targets.into_values() {
        let mut partition = handle.borrow_mut();
        partition.sync_to(written);
        core.cache.note_clean(&mut partition);
    }
    core.write_back.ended.notify_all();
    core.evict();
    Ok(())
}

/// Syncs segments and their directories, either individually or with one `syncfs` if there are many. The caller must
/// hold the sync turn.
async fn sync_all_of(core: &Rc<Core>, dirty: Vec<Rc<OpenSegment>>, limit: usize) -> Result<(), StorageError> {
    if dirty.len() > core.config.syncs_apart_max && !core.segments.is_synced_apart() {
        sync_together(core, dirty).await
    } else {
        sync_apart(core, dirty, limit).await
    }
}

/// Syncs each segment individually, at most `limit` concurrently, and then all directories that need it.
async fn sync_apart(core: &Rc<Core>, dirty: Vec<Rc<OpenSegment>>, limit: usize) -> Result<(), StorageError> {
    for_each_limited(core, dirty, limit, |core, segment: Rc<OpenSegment>| async move {
        let synced = core.with_space(async || segment.sync().await).await?;
        core.metrics.count(|stats| stats.segment_fdatasyncs += synced);
        Ok(())
    })
    .await?;
    core.with_space(async || core.segments.sync_directories().await).await
}

/// Syncs many segments and all directories with a single `syncfs` (`docs/design/journal.md`). After an error, marks
/// them as unsynced again. That call also waits for other programs' dirty pages, so if it turns out to be slow, we sync
/// segments individually for a while.
async fn sync_together(core: &Rc<Core>, dirty: Vec<Rc<OpenSegment>>) -> Result<(), StorageError> {
    let file_system = core.segments.file_system().await?;
    let directories = core.segments.take_unsynced_directories();
    // Keep these references until the sync is done. The segments will already count as clean, so they could otherwise
    // be closed before it.
    let segments = dirty.clone();
    let result = sync_file_system(core, &file_system, dirty).await;
    if result.is_err() {
        // Nothing is known to be durable, so the next sync must cover everything again.
        core.segments.put_unsynced_directories(directories);
        segments.iter().for_each(|segment| segment.mark_dirty());
    }
    result
}

/// Writes the segments' side files, and then makes everything durable with one `syncfs`, unless no segment needs it. If
/// that is slow, makes later syncs go segment by segment for [`SYNCS_APART_FOR`].
async fn sync_file_system(
    core: &Rc<Core>,
    file_system: &FileSystem,
    dirty: Vec<Rc<OpenSegment>>,
) -> Result<(), StorageError> {
    let last: Rc<RefCell<Option<File>>> = Rc::default();
    let written = last.clone();
    for_each_limited(core, dirty, SIDES_IN_FLIGHT, move |core, segment: Rc<OpenSegment>| {
        let written = written.clone();
        async move {
            if let Some(file) = core.with_space(async || segment.prepare_syncfs().await).await? {
                *written.borrow_mut() = Some(file);
            }
            Ok(())
        }
    })
    .await?;

    let Some(file) = last.take() else { return Ok(()) };
    if !Mutation::NoFdatasync.is_active() {
        let begun = core.shard.now();
        file_system.sync().await.during("sync file system", &core.data_dir)?;
        // A `syncfs` that finds nothing to write may not flush the device's cache, so force that with an fdatasync.
        file.fdatasync().await.during("fdatasync segment", &core.data_dir)?;
        if core.shard.now() - begun > SYNC_TOGETHER_MAX {
            core.segments.sync_apart_for(SYNCS_APART_FOR);
        }
    }
    core.metrics.count(|stats| stats.segment_fdatasyncs += 2);
    Ok(())
}

/// Syncs and closes the least recently used segments if dirty ones fill the table of open segments, so that another one
/// can be opened. They have to be synced first, because a write error is only certain to be reported on the descriptor
/// that did the write.
pub(crate) async fn free_slot_for_segment(core: &Rc<Core>) -> Result<(), StorageError> {
    if core.segments.crowding_out().is_empty() {
        return Ok(());
    }
    let _one_at_a_time = core.segments.sync_turn().await;
    core.lifecycle.check_poison()?;
    // Check again, because the task that had the turn before us may have freed a slot.
    let crowding = core.segments.crowding_out();
    core.handle_io_result(sync_all_of(core, crowding, SYNCS_IN_FLIGHT_PRESSED).await)?;
    core.segments.shrink();
    Ok(())
}

/// Sets the limit on open segments from a number of file descriptors, and closes idle ones beyond it. Dirty ones may be
/// synced and closed in the background. See [`crate::Store::limit_segment_descriptors`].
pub(crate) fn limit_segment_descriptors(core: &Rc<Core>, descriptors: usize) {
    let has_surplus = core.segments.set_open_max(core.config.segments_open_with(descriptors));
    if has_surplus && core.lifecycle.is_running() && !core.segments.is_syncing() {
        let task_core = core.clone();
        // The error can be dropped, because it has already poisoned the log or marked the disk as full.
        core.shard.spawn(async move { drop(free_slot_for_segment(&task_core).await) });
    }
}

/// Runs `work` on every item, with at most `limit` running concurrently. Waits for all of them, even after a failure,
/// and returns the first error.
pub(crate) async fn for_each_limited<T, F>(
    core: &Rc<Core>,
    items: Vec<T>,
    limit: usize,
    work: impl Fn(Rc<Core>, T) -> F,
) -> Result<(), StorageError>
where
    T: 'static,
    F: Future<Output = Result<(), StorageError>> + 'static,
{
    let failure: Rc<RefCell<Option<StorageError>>> = Rc::default();
    let slots = Rc::new(Semaphore::new(limit));
    for item in items {
        let permit = slots.acquire(1).await;
        let future = work(core.clone(), item);
        let failure = failure.clone();
        core.shard.spawn(async move {
            if let Err(error) = future.await {
                failure.borrow_mut().get_or_insert(error);
            }
            drop(permit);
        });
    }

    // All permits are free again once the last task has finished.
    drop(slots.acquire(limit).await);
    let error = failure.borrow_mut().take();
    error.map_or(Ok(()), Err)
}
