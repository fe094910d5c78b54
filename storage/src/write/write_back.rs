//! Write-back: tasks that write durable bytes from memory into segment files, lazily and paced. Live on the owner
//! shard.
//!
//! The [`WRITE_BACK_TASKS`] tasks share one queue of partitions. Only as many of them work as the occupancy of the
//! journal allows, because the disk queues background writes in front of the journal's (measured: 16 in flight cost a
//! p99 of 56 ms, one costs 2.2 ms). If the disk is full, write-backs use the reserve (`core/full_disk.rs`).

use std::rc::Rc;
use std::time::Duration;

use ouzel_protocol::PartitionId;

use crate::background::TRICKLE_WRITE_BYTES;
use crate::config::SEGMENT_WRITE_BYTES_MAX;
use crate::core::Core;
use crate::error::StorageError;
use crate::segment::Growth;
use crate::state::partition::{Phase, SharedPartition};
use crate::state::partitions::Condition;
use crate::write::removal::trim;
use crate::write::sync::{for_each_limited, free_slot_for_segment, sync_partition};

/// Largest number of segment writes in flight.
pub(crate) const WRITE_BACK_TASKS: usize = 4;
/// Largest write-back that counts as small. Opening its segment costs more than writing it.
const SMALL_BYTES_MAX: u64 = 16 * 1024;
/// The number of small write-backs that counts as a *crowd*. A crowd is written concurrently, because taking turns
/// would be so slow that the journal would fill up.
const CROWD_COUNT_MIN: usize = 256;
/// Write-backs of a crowd in flight. They share the wake-ups of the thread that opens files, and together they are
/// smaller than one large write.
const CROWD_IN_FLIGHT_MAX: usize = 32;
/// How often a pause checks whether anyone has started waiting for write-backs.
const PAUSE_STEP: Duration = Duration::from_millis(10);

/// The moment at which a write goes to the disk while the journal has capacity.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Timing {
    /// Takes turns with other background work.
    InTurn,
    /// Takes turns, and then pauses to spread the write-backs of many partitions over time.
    Spread,
    /// Writes immediately.
    AtOnce,
}

/// Returns how many write-back tasks may work now, which grows as the journal or the dirty budget fills up.
fn tasks_allowed(core: &Core) -> usize {
    let pressure = core.journal.occupancy(&core.config).max(core.dirty_share());
    match pressure {
        pressure if pressure < 0.5 => 1,
        pressure if pressure < 0.75 => 2,
        _ => WRITE_BACK_TASKS,
    }
}

/// Writes back queued partitions until the store stops. The task with rank 0 is always active, while higher ranks only
/// join in under pressure.
pub(crate) async fn write_back_task(core: Rc<Core>, rank: usize) {
    while core.lifecycle.is_running() {
        let next = if rank < tasks_allowed(&core) { core.write_back.next() } else { None };
        let Some(id) = next else {
            core.write_back.work.notified().await;
            continue;
        };
        match write_back(&core, id, Timing::Spread).await {
            // Nothing was written: the partition was dropped, or its bytes are not durable yet. The next sync queues it
            // again.
            Ok(0) => {}
            Ok(_) => core.write_back_if_ready(),
            Err(error) => {
                core.background_failed(error).await;
                if let Ok(partition) = core.partitions.find(id) {
                    core.write_back.queue(&partition.borrow());
                }
            }
        }
    }
}

/// Writes every durable whole block of a partition into its segments, without syncing them. Returns the bytes by which
/// `written` advanced. There is one write-back per partition at a time: a second caller waits for the first and then
/// writes the rest. After an error, the bytes that were not written stay in memory and in the journal. Must not be
/// cancelled.
pub(crate) async fn write_back_partition(core: &Rc<Core>, id: PartitionId) -> Result<u64, StorageError> {
    write_back(core, id, Timing::InTurn).await
}

/// Writes a partition's durable whole blocks into its segments and syncs them. A partial last block stays in memory and
/// in the journal. Runs as a task of its own, because a write-back must not be cancelled.
pub(crate) async fn write_back_and_sync(core: &Rc<Core>, id: PartitionId) -> Result<(), StorageError> {
    let work = async move |core| {
        write_back_partition(&core, id).await?;
        sync_partition(&core, id).await
    };
    core.to_the_end(work).await
}

/// Writes partitions back without syncing them, at most `limit` at a time. Unless the disk is full, a crowd of small
/// ones goes first, with a limit of its own and regardless of `timing`.
pub(crate) async fn write_back_partitions(
    core: &Rc<Core>,
    mut ids: Vec<PartitionId>,
    limit: usize,
    timing: Timing,
) -> Result<(), StorageError> {
    let with = |timing| move |core, id| async move { write_back(&core, id, timing).await.map(drop) };
    let is_small = |id| core.partitions.find(id).is_ok_and(|found| found.borrow().writable_bytes() <= SMALL_BYTES_MAX);
    let (small, large): (Vec<_>, Vec<_>) = ids.iter().partition(|id| is_small(**id));
    // On a full disk, each write that fails releases a step of the reserve.
    if small.len() >= CROWD_COUNT_MIN && !core.space.is_full() {
        // Segments that are opened at once may exceed the limit of open ones.
        let in_flight = (core.segments.open_max() / 8).min(CROWD_IN_FLIGHT_MAX).max(limit);
        for_each_limited(core, small, in_flight, with(Timing::AtOnce)).await?;
        ids = large;
    }
    for_each_limited(core, ids, limit, with(timing)).await
}

/// Writes one partition back, after any write-back of it that is in progress, but doesn't sync it. With
/// [`Timing::Spread`], may pause afterwards. Returns the bytes by which `written` advanced, or 0 if the partition is
/// gone.
async fn write_back(core: &Rc<Core>, id: PartitionId, timing: Timing) -> Result<u64, StorageError> {
    let Ok(partition) = core.partitions.find(id) else { return Ok(0) };
    while partition.borrow().is_writing_back {
        core.write_back.ended.notified().await;
        core.lifecycle.check_poison()?;
    }
    partition.borrow_mut().is_writing_back = true;
    let result = write_pieces(core, &partition, timing).await;
    partition.borrow_mut().is_writing_back = false;
    core.write_back.ended.notify_all();

    let bytes = result?;
    if timing == Timing::Spread {
        pause(core).await;
    }
    Ok(bytes)
}

/// Sleeps until the next spread write-back is due. Returns early once `may_spread` no longer holds.
async fn pause(core: &Core) {
    let Some(end) = core.write_back.pause_end(core.shard.now()) else { return };
    while may_spread(core) && core.shard.now() < end {
        core.shard.sleep_until(end.min(core.shard.now() + PAUSE_STEP)).await;
    }
}

/// Returns whether producers are active and nobody is waiting for write-backs, so that those can be spread out.
fn may_spread(core: &Core) -> bool {
    let is_awaited = is_pressed(core) || core.space.is_full() || core.journal.has_full_file_to_erase();
    !is_awaited && core.lifecycle.is_running() && core.background.has_recent_appends()
}

/// Returns whether the journal or the dirty budget is half full, or producers are waiting for space.
fn is_pressed(core: &Core) -> bool {
    tasks_allowed(core) > 1 || core.permits.has_waiting()
}

/// Writes a partition's durable blocks piece by piece, until none are left or the partition closes. May sync other
/// segments to make room for opening one, and starts trimming a reused file once its segment is complete. Returns the
/// bytes by which `written` advanced, which include blocks that a direct write had already stored.
async fn write_pieces(core: &Rc<Core>, partition: &SharedPartition, timing: Timing) -> Result<u64, StorageError> {
    let mut total = 0;
    loop {
        let bytes_max = pace(core, partition).await;
        let (piece, id, start, written_before) = {
            let partition = partition.borrow();
            if partition.phase != Phase::Open {
                return Ok(total);
            }
            let Some(piece) = partition.next_write_back(bytes_max) else { return Ok(total) };
            let segment = partition
                .segments
                .iter()
                .find(|segment| segment.base == piece.segment_base)
                .expect("piece of a segment");
            let id = segment.id(partition.id);
            (piece, id, segment.start, partition.written)
        };

        free_slot_for_segment(core).await?;
        let segment = core.handle_io_result(core.open_segment(id).await)?;
        let bytes = piece.end - written_before;

        // A piece has no parts if a direct write has already put its blocks into the segment.
        if let Some(parts) = piece.parts {
            let write = async || {
                let growth = if core.space.is_full() { Growth::Exact } else { Growth::Preallocate };
                segment.write_blocks(piece.position, parts.clone(), growth).await
            };
            core.write_back.note_write(core.shard.now(), bytes);
            let takes_turn = timing != Timing::AtOnce && tasks_allowed(core) == 1;
            let _turn = if takes_turn { Some(core.background.urgent_turn().await) } else { None };
            core.handle_io_result(core.with_space(write).await)?;
            core.background.spend_urgently(bytes);
            core.metrics.count(|stats| stats.segment_bytes += bytes);
        }

        segment.note_blocks(piece.position, &piece.checksums, start, &piece.batches);
        if piece.is_last && segment.surplus() > 0 {
            core.shard.spawn(trim(core.clone(), segment));
        }

        core.lifecycle.forget_failures();
        total += bytes;
        {
            let mut partition = partition.borrow_mut();
            assert_eq!(partition.written, written_before, "one write-back at a time");
            core.change(&mut partition, |partition| partition.write_to(piece.end));
            core.partitions.note(Condition::Unsynced, &mut partition);
        }
    }
}

/// Waits for a good moment for the next write, and returns its size limit.
///
/// Under a light load, we write small pieces between commits, because one large write would delay several of them.
/// Replication doesn't hide that delay, since all replicas write back at the same time. A throttled device is the
/// exception, because it counts every write against its limit.
async fn pace(core: &Core, partition: &SharedPartition) -> usize {
    if is_pressed(core)
        || core.pacer.is_pacing()
        || !core.background.is_trickling()
        || partition.borrow().writable_bytes() <= TRICKLE_WRITE_BYTES as u64
    {
        return SEGMENT_WRITE_BYTES_MAX;
    }
    core.background.next_gap().await;
    TRICKLE_WRITE_BYTES
}
