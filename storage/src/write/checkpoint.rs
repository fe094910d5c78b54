//! Writes checkpoints of a shard: the state of every partition, and the position in the journal where replay starts.
//! Lives on the owner shard. The bytes are defined in `format/checkpoint.rs`.

use std::path::PathBuf;
use std::rc::Rc;

use ouzel_protocol::mutation::Mutation;
use ouzel_protocol::{Offset, ShardIndex};
use ouzel_runtime::{AlignedBuf, OpenMode, SharedSlice};

use crate::core::Core;
use crate::error::{IoContext, StorageError};
use crate::format::checkpoint::{Checkpoint, PartitionCheckpoint, SLICE_PARTITION_COUNT, SegmentCheckpoint};
use crate::state::partition::{Partition, Segment, align_up};

/// Bytes that are copied in one turn.
const SLICE_BYTES: usize = 1024 * 1024;

/// Durably saves the state of every partition and replica set, and makes replay start after journal file
/// `released_file`, but doesn't release any file. Overwrites the older of two slots, so that a torn write leaves the
/// previous checkpoint intact. Uses the reserve on a full disk, while any other failed write or sync poisons the log.
pub(crate) async fn write_checkpoint(core: &Rc<Core>, released_file: u64) -> Result<(), StorageError> {
    let _one_at_a_time = core.journal.checkpoint_turn().await;
    core.lifecycle.check_poison()?;
    core.handle_io_result(core.with_space(async || checkpoint_after(core, released_file).await).await)
}

/// Rewrites both slots and truncates them, because an older and longer checkpoint may have left records there, as part
/// of a replica set's entries.
pub(crate) async fn erase_old_checkpoints(core: &Rc<Core>) -> Result<(), StorageError> {
    for _ in 0..2 {
        write_checkpoint(core, core.journal.last_released_file()).await?;
        let _one_at_a_time = core.journal.checkpoint_turn().await;
        let path = slot_path(core, core.journal.next_checkpoint_generation() - 1);
        let file = core.shard.fs().open(&path, OpenMode::ReadWrite).await.during("open checkpoint", &path)?;
        file.truncate(core.journal.checkpoint_bytes()).await.during("trim checkpoint", &path)?;
    }
    Ok(())
}

fn slot_path(core: &Core, generation: u64) -> PathBuf {
    core.journal.directory.join(format!("checkpoint.{}", generation % 2))
}

/// Captures, writes and syncs a checkpoint whose replay starts after journal file `released_file`, and then advances
/// each partition's `compacted_to_durable`. Doesn't release any file. The caller holds the checkpoint permit.
async fn checkpoint_after(core: &Rc<Core>, released_file: u64) -> Result<(), StorageError> {
    let generation = core.journal.next_checkpoint_generation();
    // This block must not yield: a checkpoint is the state of one moment.
    let (checkpoint, compacted) = {
        // With a known length, the long list below is allocated once.
        let handles = core.partitions.all();
        let (replay_sequence, replay_previous_checksum) = core.journal.replay_start_after(released_file);
        let checkpoint = Checkpoint {
            generation,
            journal_id: core.journal.id,
            incarnation: core.journal.incarnation,
            shard: ShardIndex(core.shard_index),
            replay_sequence,
            replay_previous_checksum,
            replay_file: (released_file + 1).min(u64::from(u32::MAX)) as u32,
            durable_sequence: core.journal.durable_sequence(),
            // Other files may have been released while this checkpoint waited for its turn.
            sets: core.sets.for_checkpoint(released_file.max(core.journal.last_released_file())),
            partitions: handles
                .iter()
                .inspect(|handle| assert_unpinned(&handle.borrow(), released_file))
                .map(|handle| partition_checkpoint(core, &handle.borrow()))
                .collect(),
        };
        if checkpoint.sets.values().any(|set| !set.entries.is_empty()) {
            tracing::debug!(
                shard = core.shard_index,
                number = released_file,
                "a checkpoint holds entries that are not applied"
            );
        }
        let compacted = checkpoint.partitions.iter().map(|partition| (partition.partition, partition.compacted_to));
        let compacted: Vec<_> = compacted.filter(|(_, to)| *to > Offset::ZERO).collect();
        (checkpoint, compacted)
    };

    let copy = Box::pin(encode(core, checkpoint)).await;
    let path = slot_path(core, generation);
    let fs = core.shard.fs();
    let file = match fs.open(&path, OpenMode::ReadWrite).await {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
            let file = fs.open(&path, OpenMode::Create).await.during("create checkpoint", &path)?;
            fs.sync_dir(&core.journal.directory).await.during("sync journal directory", &core.journal.directory)?;
            file
        }
        other => other.during("open checkpoint", &path)?,
    };
    // The log may have been poisoned while we opened the file, and then we must not record anything as durable.
    core.lifecycle.check_poison()?;

    // Written twice, because a damaged checkpoint would keep every partition of the shard closed.
    let image_bytes = 2 * copy.len() as u64;
    file.write_parts_at(vec![copy.clone(), copy], 0).await.during("write checkpoint", &path)?;
    if !Mutation::NoFdatasync.is_active() {
        file.fdatasync().await.during("fdatasync checkpoint", &path)?;
    }

    // The checkpoint is durable, and so is the compaction progress that it records.
    core.journal.note_checkpoint(generation, image_bytes);
    for (id, to) in compacted {
        // The partition may have been dropped meanwhile.
        if let Ok(handle) = core.partitions.find(id) {
            handle.borrow_mut().compacted_to_durable = to;
        }
    }
    core.ask_for_space();
    core.metrics.count(|stats| stats.checkpoints += 1);
    Ok(())
}

/// Encodes and frees a checkpoint, yielding regularly so that a large one doesn't stall the shard (rule T4). Avoids
/// `pace`, at which the caller could be cancelled.
async fn encode(core: &Core, mut checkpoint: Checkpoint) -> SharedSlice {
    let shard = &core.shard;
    let encoded = checkpoint.encode_in_slices(|| shard.yield_now()).await;
    let bytes = encoded.expect("a shard's checkpoint is within the format's limit");

    while let Some(count) = checkpoint.partitions.len().checked_sub(SLICE_PARTITION_COUNT) {
        shard.yield_now().await;
        checkpoint.partitions.truncate(count);
    }
    drop(checkpoint);

    let mut copy = AlignedBuf::zeroed(bytes.len());
    for (to, from) in copy.chunks_mut(SLICE_BYTES).zip(bytes.chunks(SLICE_BYTES)) {
        if from.len() == SLICE_BYTES {
            shard.yield_now().await;
        }
        to.copy_from_slice(from);
    }
    SharedSlice::from(copy)
}

/// Panics if the partition still needs a journal file up to `released_file`.
fn assert_unpinned(partition: &Partition, released_file: u64) {
    if !Mutation::RecycleBeforeCheckpoint.is_active() {
        assert!(!partition.is_pinned_by(released_file), "a file is given back only when nothing needs it");
    }
}

/// Returns what a checkpoint stores about a partition. The fields describe three different points in its log:
///
/// - `end_offset`, and each segment's `bytes` and `record_end_offset`, cover only what is synced in segment files.
/// - `producers` is the state at `durable_end`, which may be further on.
/// - Everything else is current, including the log start, the list of segments and their timestamps. So a segment may
///   have no synced bytes, and its `max_timestamp` may come from a batch that is not durable yet.
pub(crate) fn partition_checkpoint(core: &Core, partition: &Partition) -> PartitionCheckpoint {
    PartitionCheckpoint {
        partition: partition.id,
        assignment_epoch: partition.assignment_epoch,
        leader_epoch: partition.leader_epoch,
        log_start: partition.log_start,
        end_offset: synced_end_offset(partition),
        replay_from: partition.replay_from,
        compacted_to: partition.compacted_to,
        delete_horizon_ms: partition.delete_horizon_ms,
        segments: partition
            .segments
            .iter()
            .map(|segment| SegmentCheckpoint {
                base_offset: segment.base,
                generation: segment.generation,
                bytes: synced_bytes(partition, segment),
                max_timestamp: segment.max_timestamp,
                times: segment.times,
                record_end_offset: if partition.synced >= segment.end {
                    segment.end_offset
                } else {
                    segment.base.max(synced_end_offset(partition))
                },
            })
            .collect(),
        producers: producers_of(core, partition),
    }
}

/// Returns how many of a segment's bytes are synced, including the zeros that fill its last block.
fn synced_bytes(partition: &Partition, segment: &Segment) -> u64 {
    // `synced` is a position in the whole log, so it may lie before or after this segment.
    let synced_end = partition.synced.clamp(segment.start, align_up(segment.end));
    synced_end - segment.start
}

/// Returns the encoded producer snapshot at the durable end, or no bytes if there is no state and the partition is not
/// a copy of another. Every batch below the durable end stays, and every batch from it on is replayed from the journal.
/// The checkpoint's `end_offset` may be lower: the journal has all batches between the two.
fn producers_of(core: &Core, partition: &Partition) -> Vec<u8> {
    // A replica may have imported batches without their producers.
    let is_copy = partition.is_replica || partition.producers.awaited(partition.durable_end).is_some();
    if partition.producers.is_empty() && partition.producers.transactions().is_none() && !is_copy {
        return Vec::new();
    }
    let now_ms = core.shard.wall_ms();
    partition.producers.snapshot(partition.durable_end, now_ms, core.config.producers).encode()
}

/// Returns the offset after the last batch whose bytes are all synced. The journal has the whole of the next batch.
fn synced_end_offset(partition: &Partition) -> Offset {
    partition.tail.end_offset_at(partition.synced, partition.end_offset)
}
