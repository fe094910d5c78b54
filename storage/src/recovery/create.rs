//! Creates a shard's store for a new start, and spawns its background tasks. Lives on the owner shard.

use std::collections::VecDeque;
use std::path::Path;
use std::rc::Rc;

use ouzel_protocol::{Incarnation, ShardIndex};
use ouzel_runtime::Shard;

use crate::config::{PartitionConfig, StoreConfig};
use crate::core::Core;
use crate::core::journal_files::create_file;
use crate::error::{IoContext, StorageError, if_there};
use crate::format::padding;
use crate::format::segment_times::SegmentTimes;
use crate::journal::overlap;
use crate::journal::{Journal, JournalFile};
use crate::recovery::recover::journal_dir;
use crate::space::capacity::EntryTotals;
use crate::space::spare_journal_bytes;
use crate::state::entry::QueuedEntry;
use crate::state::partition::{BatchRef, POSITION_MIN, Partition, Segment};
use crate::state::recovered::{RecoveredPartition, RecoveredShard};
use crate::write::checkpoint::write_checkpoint;
use crate::write::commit::commit_loop;
use crate::write::memory::reclaimer;
use crate::write::recycle::recycler;
use crate::write::removal::freer;
use crate::write::witness::{create_witness, witness_loop};
use crate::write::write_back::{WRITE_BACK_TASKS, write_back_task};

/// Creates a new journal for the recovered partitions, and spawns the commit loop and the other background tasks. When
/// this returns, the partitions' tails and a first checkpoint are durable in it, so the node can switch over from the
/// old journals. See [`crate::Store::create`].
pub(crate) async fn create(
    shard: &Shard,
    data_dir: &Path,
    index: ShardIndex,
    incarnation: Incarnation,
    journal_id: u64,
    config: StoreConfig,
    RecoveredShard { partitions, sets }: RecoveredShard,
) -> Result<Rc<Core>, StorageError> {
    config.assert_sane();
    let directory = journal_dir(data_dir, incarnation, index.0);
    let journal = Journal::new(directory, journal_id, incarnation);
    let core = Rc::new(Core::new(shard, data_dir.to_owned(), index.0, config, journal));
    for (recovered, config) in partitions {
        add_recovered(&core, recovered, config);
    }
    core.sets.restore(sets);

    core.space.reserve.adopt().await?;
    with_all_reserves(&core, async || prepare_directories(shard, data_dir, &core.journal.directory).await).await?;
    with_all_reserves(&core, async || create_witness(&core).await).await?;
    let first = create_first_file(&core).await?;
    let commits_in_flight_max = match core.config.commits_in_flight {
        Some(commits) => commits.min(overlap::COMMITS_IN_FLIGHT_MAX),
        None => overlap::measure(shard, &first).await?,
    };
    // This only adds the file to the free ones. It needed no `begin_preparing_file`, because no task that could create
    // another file is running yet.
    core.journal.finish_preparing_file(Some(first));

    shard.spawn(commit_loop(core.clone(), commits_in_flight_max));
    for rank in 0..WRITE_BACK_TASKS {
        shard.spawn(write_back_task(core.clone(), rank));
    }
    shard.spawn(witness_loop(core.clone()));
    shard.spawn(recycler(core.clone()));
    shard.spawn(reclaimer(core.clone()));
    shard.spawn(freer(core.clone()));

    // Open the handle for `syncfs` now rather than on first use, because it only reports write failures that happen
    // after it was opened. `core.segments` keeps it.
    core.segments.file_system().await?;
    carry_tails(&core).await?;
    with_all_reserves(&core, async || write_checkpoint(&core, core.journal.last_released_file()).await).await?;
    sync_dir(shard, &data_dir.join("journals")).await?;

    // Allow padding only now that every tail is in the new journal. The reclaimer ends a segment where no padding fits,
    // and `carry_tails` would have skipped that tail, because a carry only covers the active segment. Recycling may end
    // a segment earlier, but only in a partition that pins a file of the new journal, so its carry is already queued.
    core.may_pad.set(true);
    match core.fill_reserve().await {
        // We start anyway. On a full disk, the shard rejects appends but still serves reads and deletions.
        Err(error) if error.is_disk_full() => {}
        other => other?,
    }
    Ok(core)
}

/// Adds a recovered partition to the shard, together with what we know about damage to its segments.
pub(crate) fn add_recovered(core: &Core, recovered: RecoveredPartition, config: PartitionConfig) {
    let is_damaged: Vec<bool> = recovered.segments.iter().map(|segment| segment.is_damaged).collect();
    let known_damage: Vec<_> = recovered.segments.iter().map(|segment| segment.known_damage.clone()).collect();
    let mut partition = restore(core, recovered, config);

    // Damage that the previous owner had already located goes into our own witness.
    for (segment, offsets) in partition.segments.iter().zip(known_damage) {
        let Some(offsets) = offsets else { continue };
        core.damage.inherit(segment.id(partition.id), offsets);
        core.witness.note_change(core.shard.now());
    }
    core.write_back.note_grown(&mut partition);

    // Damage that replay came across has not been located yet, so we report those segments as suspect below.
    let mut suspects = Vec::new();
    for (segment, is_damaged) in partition.segments.iter().zip(is_damaged) {
        if is_damaged {
            suspects.push(segment.id(partition.id));
        }
    }

    core.rank_producers(&mut partition);
    core.partitions.add(partition);
    core.cache.note_sizes(core.partitions.sizes());
    for segment in suspects {
        core.suspect(segment, "a file was missing or damaged before it was opened");
    }
}

/// Runs `work`. While that fails for lack of space, marks the disk as full and retries, releasing first this shard's
/// reserve and then the others' step by step.
async fn with_all_reserves<T>(core: &Core, work: impl AsyncFn() -> Result<T, StorageError>) -> Result<T, StorageError> {
    core.segments.with_previous_reserves(async || core.with_space(&work).await).await
}

/// Copies every recovered tail into the new journal and waits until it is durable, because the old journals have the
/// only other copy and are about to be deleted.
async fn carry_tails(core: &Rc<Core>) -> Result<(), StorageError> {
    let mut waits = Vec::new();
    for partition in core.partitions.all() {
        let Some(entry) = QueuedEntry::carry(&partition) else { continue };
        let permit = core.permit(entry.payload_bytes).await?;
        // Build the entry again, because recycling may have written some of the tail back while we waited.
        let Some(entry) = QueuedEntry::carry(&partition) else { continue };
        waits.push(core.journal.enqueue_signalled(entry, permit));
    }
    core.all_durable(waits).await
}

/// Creates the first file of a journal. If a normal one doesn't fit, marks the disk as full, and uses the reserves for
/// one that is just large enough for the recovered tails and a few commits. If that doesn't fit either, removes the new
/// journal's directory and fails.
async fn create_first_file(core: &Core) -> Result<JournalFile, StorageError> {
    let directory = &core.journal.directory;
    match create_file(core, 0, core.config.journal_file_bytes).await {
        Err(error) if error.is_disk_full() => core.set_disk_full(true),
        other => return other,
    }

    let tails =
        EntryTotals { count: core.partitions.count() as u64, payload_bytes: core.partitions.sizes().dirty_bytes };
    let bytes = core.config.file_bytes_for(core.config.journal_cost(tails))
        + spare_journal_bytes(&core.config, core.partitions.sizes().cached as u64);

    let created = with_all_reserves(core, async || create_file(core, 0, bytes).await).await;
    if created.as_ref().is_err_and(StorageError::is_disk_full) {
        // This start will fail, so nothing refers to its journal, and the next attempt may need the space.
        let _ = core.shard.fs().remove_dir_all(directory).await;
    }
    created
}

async fn sync_dir(shard: &Shard, path: &Path) -> Result<(), StorageError> {
    shard.fs().sync_dir(path).await.during("sync directory", path)
}

/// Durably creates an empty directory for the journal, deleting any that is already there, and the parent directories
/// of journals and partitions.
async fn prepare_directories(shard: &Shard, data_dir: &Path, journal: &Path) -> Result<(), StorageError> {
    let fs = shard.fs();
    // A start that died before it was committed may have left this directory. Nothing in it was acknowledged.
    if_there(fs.remove_dir_all(journal).await).during("remove stale journal", journal)?;

    for directory in [&data_dir.join("journals"), &data_dir.join("partitions"), journal] {
        fs.create_dir_all(directory).await.during("create directory", directory)?;
    }
    sync_dir(shard, data_dir).await?;
    sync_dir(shard, &data_dir.join("journals")).await
}

/// Restores a recovered partition in memory, ready for appends.
fn restore(core: &Core, recovered: RecoveredPartition, config: PartitionConfig) -> Partition {
    let now_ms = core.shard.wall_ms();
    let mut partition = Partition::new(recovered.id, config, core.cache.ledger());
    partition.tail.chunk_bytes_max = core.cache.chunk_bytes_max(core.partitions.sizes().cached);
    partition.assignment_epoch = recovered.assignment_epoch;
    partition.leader_epoch = recovered.leader_epoch;
    partition.compacted_to = recovered.compacted_to;
    partition.compacted_to_durable = recovered.compacted_to;
    partition.delete_horizon_ms = recovered.delete_horizon_ms;

    // In memory, the segments lie end to end in one range of log positions, and the tail extends the last one.
    let mut segments = VecDeque::with_capacity(recovered.segments.len());
    let mut position = POSITION_MIN;
    for segment in &recovered.segments {
        let start = position;
        position += segment.bytes;
        // A segment may have no times after a loss, for example if it has only placeholder batches.
        let is_missing_times = segment.times == SegmentTimes::NONE && segment.end_offset > segment.base;
        segments.push_back(Segment {
            base: segment.base,
            start,
            end: position,
            end_offset: segment.end_offset,
            max_timestamp: segment.max_timestamp,
            times: if is_missing_times { SegmentTimes::of_batch(segment.max_timestamp, now_ms) } else { segment.times },
            generation: segment.generation,
            arrival: recovered.assignment_epoch.arrival(),
        });
    }
    if let Some(last) = segments.back_mut() {
        last.end += recovered.tail.len() as u64;
    }

    partition.restore_segments(segments, position, recovered.end_offset);
    let refs = batch_refs(&recovered.tail, recovered.tail_first_batch, position);
    partition.restore_tail(&recovered.tail, refs.into_iter());
    partition.producers = recovered.producers;
    partition.raise_log_start(recovered.log_start);
    partition
}

/// Returns the batches that start in `tail`, the first one at byte `first_batch`. `tail_start` is the log position of
/// the tail.
fn batch_refs(tail: &[u8], first_batch: usize, tail_start: u64) -> Vec<BatchRef> {
    let found = padding::batches(tail.get(first_batch..).unwrap_or(&[])).flatten();
    found.map(|(position, header)| BatchRef::of(&header, tail_start + (first_batch + position) as u64)).collect()
}
