//! Recycling: releases journal files in the order of rule J5. Lives on the owner shard.
//!
//! Recycling takes the oldest half of the used files:
//! 1. The partitions that need these files are written back, or carried forward if little is pending (rule J9).
//! 2. Their segments and side files are synced.
//! 3. A checkpoint says that replay starts after the files. Only then are they free.
//!
//! Recycling begins when half of the budget is used, because one sync of a segment then covers its bytes from several
//! files. None of these steps waits for capacity in the journal; `space/capacity.rs` explains why.

use std::collections::BTreeSet;
use std::rc::Rc;

use ouzel_protocol::mutation::Mutation;
use ouzel_protocol::{Durability, PartitionId};

use crate::config::{BLOCK, CARRY_BYTES_MAX};
use crate::core::Core;
use crate::error::StorageError;
use crate::space::capacity::EntryTotals;
use crate::state::entry::QueuedEntry;
use crate::state::partition::{Partition, Phase, SharedPartition};
use crate::write::ack::Ack;
use crate::write::checkpoint::write_checkpoint;
use crate::write::sync::sync_where;
use crate::write::write_back::{Timing, write_back_partitions};

/// Write-backs in flight while files are being recycled.
const WRITE_BACKS_IN_FLIGHT: usize = 4;
/// The same while producers wait for journal space.
const WRITE_BACKS_IN_FLIGHT_PRESSED: usize = 16;
/// The most that a write-back leaves of a partition: less than a block, and the prefix of a carry.
const REMAINDER_BYTES_MAX: usize = BLOCK + 8;
/// Size of a group of carries that are queued at once. Batches of producers can be queued between two groups.
const CARRY_GROUP_BYTES: usize = 512 * 1024;

/// Releases old journal files whenever space runs low or an erasure needs them. Also writes a checkpoint after each
/// journal's worth of direct writes. Runs until the store stops.
pub(crate) async fn recycler(core: Rc<Core>) {
    // How many permits had been granted when the previous recycling began, or `None` after an idle period.
    let mut grants_at_last_run = None;
    while core.lifecycle.is_running() {
        if core.journal.take_checkpoint_due(&core.config) {
            if let Err(error) = checkpoint_direct_writes(&core).await {
                core.background_failed(error).await;
            }
            continue;
        }

        // No file can be created on a full disk, so the existing ones must be free for the remaining entries.
        let is_due = core.space.is_full() || core.awaits_recycling() || core.journal.is_recycling_due(&core.config);
        // If the previous recycling didn't unblock anyone who is waiting for space, release all full files this time.
        let is_urgent = core.lacks_journal_capacity() && grants_at_last_run == Some(core.permits.granted());
        let is_erasing = core.journal.has_full_file_to_erase();
        let target = if is_due || is_erasing { recycling_target(&core, is_urgent || is_erasing) } else { None };
        let Some(number) = target else {
            grants_at_last_run = None;
            core.journal.recycle_work.notified().await;
            continue;
        };

        grants_at_last_run = Some(core.permits.granted());
        match recycle(&core, number).await {
            Ok(()) => {}
            Err(StorageError::Closing) => return,
            Err(error) => core.background_failed(error).await,
        }
        core.admit();
    }
}

/// Syncs the segments of every partition that has had a direct write, and writes a checkpoint without releasing a file.
/// References to direct writes hardly fill the journal, so if we waited for recycling, replay might have to rebuild the
/// side files of very many segments.
async fn checkpoint_direct_writes(core: &Rc<Core>) -> Result<(), StorageError> {
    sync_where(core, |partition| partition.direct_write_at.is_some()).await?;
    write_checkpoint(core, core.journal.last_released_file()).await
}

/// Returns the newest file that the next recycling releases, or `None` if no file is full. That is normally the last
/// one of the older half, but the last full one if `is_urgent`, or if the older half has too many remainders to carry.
fn recycling_target(core: &Core, is_urgent: bool) -> Option<u64> {
    let half = core.journal.recycling_target(false)?;
    let pending = pinned_by(core, half).into_iter().map(|partition| pending_bytes(&partition.borrow()));
    let remainders = pending.filter(|bytes| *bytes > 0).map(|bytes| EntryTotals::one(bytes.min(BLOCK)));
    let remainders = remainders.fold(EntryTotals::default(), |sum, remainder| sum + remainder);
    let is_heavy = remainders.bytes() > core.config.carry_budget(core.journal.bytes_up_to(half));
    if is_urgent || is_heavy { core.journal.recycling_target(true) } else { Some(half) }
}

/// Returns the partitions that need a file up to `number`. Visits all partitions, as the checkpoint of a recycling
/// does.
fn pinned_by(core: &Core, number: u64) -> Vec<SharedPartition> {
    let mut pinned = core.partitions.all();
    pinned.retain(|partition| partition.borrow().is_pinned_by(number));
    pinned
}

/// Returns the appended bytes that are not synced in segments, including those that still wait for a commit.
fn pending_bytes(partition: &Partition) -> usize {
    (partition.appended - partition.synced) as usize
}

/// Releases every used file up to `number`: writes back, syncs or carries forward whatever the partitions still need
/// from them, and then writes a checkpoint. Never waits for journal capacity (rule J8); see `space/capacity.rs`.
pub(crate) async fn recycle(core: &Rc<Core>, number: u64) -> Result<(), StorageError> {
    // All passes share one budget for carries, so that recycling frees more space than it uses.
    let mut carry_bytes_left = core.config.carry_budget(core.journal.bytes_up_to(number));
    // Partitions whose carry found no capacity. The next pass writes them back, even if its estimate says that they
    // fit.
    let mut refused = BTreeSet::new();
    if Mutation::RecycleBeforeCheckpoint.is_active() {
        core.journal.release(number);
    }

    // Queued Raft entries may begin in these files, and the checkpoint can only take them over once they are durable.
    Ack { core: core.clone(), index: core.sets.begin_release(number), durability: Durability::Disk }.await?;

    // Repeat until no partition needs the files any more.
    loop {
        let pinned = pinned_by(core, number);
        let plan = RecyclePlan::of(&pinned, carry_bytes_left.min(core.journal_bytes_left()), &refused);
        if plan.is_empty() {
            break;
        }

        let write_back_count = plan.write_back.len();
        let carry_count = plan.carry;
        let begun = core.shard.now();
        let write_backs =
            if core.permits.has_waiting() { WRITE_BACKS_IN_FLIGHT_PRESSED } else { WRITE_BACKS_IN_FLIGHT };
        write_back_partitions(core, plan.write_back, write_backs, Timing::Spread).await?;
        let written_ms = (core.shard.now() - begun).as_millis();
        // The other partitions gather more bytes until their turn.
        sync_where(core, |partition| partition.is_pinned_by(number)).await?;
        let synced_ms = (core.shard.now() - begun).as_millis();
        refused.extend(carry_forward(core, &pinned, number, &mut carry_bytes_left).await?);
        let shard = core.shard_index;
        let carried_ms = (core.shard.now() - begun).as_millis();
        tracing::debug!(shard, number, write_back_count, carry_count, written_ms, synced_ms, carried_ms, "recycling");

        if pinned.iter().any(|partition| partition.borrow().is_pinned_by(number)) {
            // The partition waits for a commit in flight, which ends by itself.
            core.shard.sleep(std::time::Duration::from_millis(1)).await;
        }
        core.lifecycle.check_poison()?;
    }

    write_checkpoint(core, number).await?;
    if !Mutation::RecycleBeforeCheckpoint.is_active() {
        core.journal.release(number);
    }
    core.evict();
    Ok(())
}

/// How one pass of recycling deals with the partitions that still need the files to be released.
struct RecyclePlan {
    /// Partitions to be written back. Their remainders are carried afterwards.
    write_back: Vec<PartitionId>,
    /// Number of partitions that are small enough to be carried without a write-back (rule J9).
    carry: usize,
}

impl RecyclePlan {
    /// Chooses the smallest partitions to be carried, as many as fit beside the remainders of the others. A carried
    /// byte is cheap, while writing and syncing a file for a few bytes is not. A partition is always written back if it
    /// is in `refused`, is too large for a carry, or has unsynced bytes before its active segment.
    fn of(pinned: &[SharedPartition], carry_bytes_left: u64, refused: &BTreeSet<PartitionId>) -> Self {
        let mut write_back = Vec::new();
        let mut small = Vec::new();
        for partition in pinned {
            let partition = partition.borrow();
            let pending = pending_bytes(&partition);
            let in_active = partition.segments.back().is_some_and(|active| partition.synced >= active.start);
            if pending < CARRY_BYTES_MAX && in_active && !refused.contains(&partition.id) {
                small.push((pending, partition.id));
            } else {
                write_back.push(partition.id);
            }
        }

        // Set aside a block for every partition's remainder, and spend the rest of the budget on the smallest
        // partitions.
        small.sort_unstable();
        let mut left = (carry_bytes_left as usize).saturating_sub(BLOCK * (write_back.len() + small.len()));
        let mut carry = 0;
        for (pending, _) in &small {
            let beyond_remainder = pending.saturating_sub(BLOCK);
            if beyond_remainder > left {
                break;
            }
            left -= beyond_remainder;
            carry += 1;
        }

        write_back.extend(small.iter().skip(carry).map(|(_, id)| *id));
        Self { write_back, carry }
    }

    fn is_empty(&self) -> bool {
        self.write_back.is_empty() && self.carry == 0
    }
}

/// Copies the unsynced bytes of each open partition that still needs a file up to `last_file` into the journal again,
/// smallest first, and waits until they are durable. Deducts their cost from `carry_bytes_left`.
///
/// Returns the partitions that didn't fit into that budget or the journal, which the next pass writes back. If one of
/// them has only a partial block left, pads it or ends its segment, because write-back only takes whole blocks.
///
/// Skips two kinds of partition without returning them. One with unsynced bytes before its active segment can't be
/// carried, so the next pass's [`RecyclePlan`] writes it back. A closed one is neither carried nor written back, so
/// [`recycle`] repeats its passes until that partition has left the shard or no longer needs the files.
async fn carry_forward(
    core: &Rc<Core>,
    pinned: &[SharedPartition],
    last_file: u64,
    carry_bytes_left: &mut u64,
) -> Result<Vec<PartitionId>, StorageError> {
    let mut waits = Vec::new();
    let mut refused = Vec::new();
    let mut group_bytes = 0;
    let mut smallest_first: Vec<_> = pinned.iter().collect();
    smallest_first.sort_by_cached_key(|partition| pending_bytes(&partition.borrow()));

    for partition in smallest_first {
        if !partition.borrow().is_pinned_by(last_file) || partition.borrow().phase != Phase::Open {
            continue;
        }
        let Some(entry) = QueuedEntry::carry(partition) else { continue };
        let payload_bytes = entry.payload_bytes;
        let journal_bytes = EntryTotals::one(payload_bytes).bytes();

        // Never wait for a permit here, because the space may be what this very recycling has to free.
        let ignores_limits = Mutation::CarryWithoutCapacity.is_active();
        let has_capacity = |_, bytes| ignores_limits || core.has_journal_capacity(EntryTotals::one(bytes), 0);
        let fits_budget = ignores_limits || journal_bytes <= *carry_bytes_left;
        let permit = if fits_budget { core.permits.changes.take(payload_bytes, has_capacity) } else { None };
        let Some(permit) = permit else {
            if payload_bytes <= REMAINDER_BYTES_MAX {
                core.complete_block(&mut partition.borrow_mut());
            }
            refused.push(partition.borrow().id);
            continue;
        };

        *carry_bytes_left = carry_bytes_left.saturating_sub(journal_bytes);
        group_bytes += payload_bytes;
        waits.push(core.journal.enqueue_signalled(entry, permit));
        core.metrics.count(|stats| {
            stats.carries += 1;
            stats.carry_bytes += payload_bytes as u64;
        });

        if group_bytes >= CARRY_GROUP_BYTES {
            core.all_durable(std::mem::take(&mut waits)).await?;
            group_bytes = 0;
        }
    }
    core.all_durable(waits).await?;
    Ok(refused)
}
