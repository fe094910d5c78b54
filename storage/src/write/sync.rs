//! Syncs segments, and moves `synced` of their partitions. One task at a time does so: otherwise a second one would
//! take segments as synced while the first one still syncs them. Lives on the owner shard.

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

/// Segments synced at once while nobody waits (rule T3). The journal's fdatasync never queues behind more than these.
const SYNCS_IN_FLIGHT: usize = 2;
/// Segments synced at once while producers wait for journal space, because then they wait for these syncs.
const SYNCS_IN_FLIGHT_PRESSED: usize = 16;
/// Side files written at once before a sync of the file system.
const SIDES_IN_FLIGHT: usize = 16;
/// Longest expected sync of the file system. A longer one had to write data of other programs.
const SYNC_TOGETHER_MAX: Duration = Duration::from_millis(500);
/// How long segments are synced one by one after such a sync.
const SYNCS_APART_FOR: Duration = Duration::from_secs(60);

/// Syncs all segments, and moves `synced` of their partitions.
pub(crate) async fn sync_segments(core: &Rc<Core>) -> Result<(), StorageError> {
    sync_where(core, |_| true).await
}

/// Does the same as [`sync_segments`] for one partition.
pub(crate) async fn sync_partition(core: &Rc<Core>, id: PartitionId) -> Result<(), StorageError> {
    sync_where(core, |partition| partition.id == id).await
}

/// Syncs the segments of the partitions that match `wanted`, and advances their `synced` positions.
pub(crate) async fn sync_where(core: &Rc<Core>, wanted: impl Fn(&Partition) -> bool) -> Result<(), StorageError> {
    let _one_at_a_time = core.segments.sync_turn().await;
    // The previous task may have failed and left files marked as synced that are not. Nothing may be claimed as synced
    // then.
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
    core.settled(sync_all_of(core, dirty, limit).await)?;

    for (handle, written) in targets.into_values() {
        let mut partition = handle.borrow_mut();
        partition.sync_to(written);
        core.cache.note_clean(&mut partition);
    }
    core.write_back.ended.notify_all();
    core.evict();
    Ok(())
}

/// Syncs segments and their directories, one by one or together, by the cheaper way. The caller has the turn to sync.
async fn sync_all_of(core: &Rc<Core>, dirty: Vec<Rc<OpenSegment>>, limit: usize) -> Result<(), StorageError> {
    if dirty.len() > core.config.syncs_apart_max && !core.segments.is_synced_apart() {
        sync_together(core, dirty).await
    } else {
        sync_apart(core, dirty, limit).await
    }
}

/// Syncs segments one by one, and then their directories.
async fn sync_apart(core: &Rc<Core>, dirty: Vec<Rc<OpenSegment>>, limit: usize) -> Result<(), StorageError> {
    for_each_limited(core, dirty, limit, |core, segment: Rc<OpenSegment>| async move {
        let synced = core.with_space(async || segment.sync().await).await?;
        core.metrics.count(|stats| stats.segment_fdatasyncs += synced);
        Ok(())
    })
    .await?;
    core.with_space(async || core.segments.sync_directories().await).await
}

/// Syncs many segments by one call for their file system (`docs/design/journal.md`). The call
/// also waits for the dirty pages of other programs. If that takes long, segments are synced one by one for a while.
async fn sync_together(core: &Rc<Core>, dirty: Vec<Rc<OpenSegment>>) -> Result<(), StorageError> {
    let file_system = core.segments.file_system().await?;
    let directories = core.segments.take_unsynced_directories();
    // Held until the end: these segments already count as clean, but must not be closed before the sync.
    let segments = dirty.clone();
    let result = sync_file_system(core, &file_system, dirty).await;
    if result.is_err() {
        // Nothing is known to be durable, so the next sync must cover everything again.
        core.segments.put_unsynced_directories(directories);
        segments.iter().for_each(|segment| segment.not_synced());
    }
    result
}

/// Writes the segments' side files, and then makes everything durable with one `syncfs`.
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
            if let Some(file) = core.with_space(async || segment.sync_with_file_system().await).await? {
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
        // If the file system had nothing to do, it may not have flushed the cache of the device.
        file.fdatasync().await.during("fdatasync segment", &core.data_dir)?;
        if core.shard.now() - begun > SYNC_TOGETHER_MAX {
            core.segments.sync_apart_for(SYNCS_APART_FOR);
        }
    }
    core.metrics.count(|stats| stats.segment_fdatasyncs += 2);
    Ok(())
}

/// Frees a slot in the table of open segments before another one is opened. A segment with unsynced writes cannot be
/// closed, because only the descriptor of these writes is sure to report their failure.
pub(crate) async fn free_slot_for_segment(core: &Rc<Core>) -> Result<(), StorageError> {
    if core.segments.crowding_out().is_empty() {
        return Ok(());
    }
    let _one_at_a_time = core.segments.sync_turn().await;
    core.lifecycle.check_poison()?;
    // The previous task may have freed a slot.
    let crowding = core.segments.crowding_out();
    core.settled(sync_all_of(core, crowding, SYNCS_IN_FLIGHT_PRESSED).await)?;
    core.segments.shrink();
    Ok(())
}

/// See [`crate::Store::limit_segment_descriptors`].
pub(crate) fn limit_segment_descriptors(core: &Rc<Core>, descriptors: usize) {
    let has_surplus = core.segments.set_open_max(core.config.segments_open_with(descriptors));
    if has_surplus && core.lifecycle.is_running() && !core.segments.is_syncing() {
        let task_core = core.clone();
        // A failure has poisoned the log or marked the disk as full.
        core.shard.spawn(async move { drop(free_slot_for_segment(&task_core).await) });
    }
}

/// Runs `work` over the items, at most `limit` at a time. Returns the first error after all of them have ended.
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
