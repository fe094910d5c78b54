//! The commit loop, which makes journal entries durable by group commit: everything that is queued while one commit is
//! in flight goes into the next. Lives on the owner shard.
//!
//! Each commit is one aligned write, and becomes durable in one of these ways:
//! - Usually the write syncs itself, unless that has proved slow on this machine (`commit/sync_method.rs`).
//! - Otherwise an fdatasync follows, immediately if a producer is waiting for it. It only covers writes that had
//!   completed before it was issued (rule J2).
//! - Commits that only hold batches at the level `written` share a later fdatasync, which is timed to finish within
//!   their flush interval.
//!
//! Before a commit, large batches may go straight into their segments (`direct.rs`). A failed write or fdatasync
//! poisons the log.
//!
//! On a disk that serves writes in parallel (`journal/overlap.rs`), extra tasks write self-syncing commits while the
//! loop's own is in flight, but commits still take effect in order. On a device that throttles, the commits of all
//! shards take turns instead (`throttling.rs`).

mod sync_method;

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use ouzel_protocol::mutation::Mutation;
use ouzel_runtime::sync::Notify;
use ouzel_runtime::{AlignedBuf, Instant, prefetch, timeout_at};

use crate::core::Core;
use crate::error::{IoContext, StorageError};
use crate::format::commit::EntryKind;
use crate::journal::{EntryEffect, JournalFile, LOOK_AHEAD};
use crate::state::partitions::Condition;
use crate::write::direct::{plan_direct_writes, write_directly};
use sync_method::SyncMethod;

/// Time after a commit for which entries that nobody waits for stay in the queue.
const LINGER: Duration = Duration::from_millis(50);
/// Size at which a commit no longer waits for its turn on a throttled device, because it is already large enough.
const PACED_BYTES_MAX: usize = 256 * 1024;

/// The commit loop's next action.
enum Step {
    /// Writes the next commit from the queue.
    Commit,
    /// Issues an fdatasync for the commits that are written but not durable yet.
    Sync,
    /// Takes the next journal file, because an erasure has ended the current one.
    NextFile,
    /// Sleeps until the journal signals work, or until the deadline if there is one.
    Wait(Option<Instant>),
    /// Ends the loop once all overlapping commits have landed.
    Stop,
}

/// The state that makes overlapping commits take effect in sequence.
#[derive(Default)]
struct CommitOrder {
    /// Sequence of the last commit that was built.
    built: Cell<u64>,
    /// Sequence of the last commit that has *landed*, which means that its write and all earlier ones have finished.
    landed: Cell<u64>,
    landed_changed: Notify,
    /// Set while other commits may join the synced write of the commit loop.
    may_overlap: Cell<bool>,
}

impl CommitOrder {
    /// Waits until commit `sequence` has landed. That doesn't imply that its write succeeded or is durable.
    async fn wait_landed(&self, sequence: u64) {
        while self.landed.get() < sequence {
            self.landed_changed.notified().await;
        }
    }
}

/// The task that writes a commit.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Writer {
    /// [`commit_loop`], which chooses how each of its commits is synced.
    Loop,
    /// An [`overlap_loop`], whose writes always sync themselves.
    Overlap,
}

/// Entries that were written and not yet synced.
#[derive(Default)]
struct UnsyncedEntries {
    /// The updates to apply once the entries are durable, in journal order.
    effects: Vec<EntryEffect>,
    /// Time by which the fdatasync of all of them must have ended.
    sync_by: Option<Instant>,
    timings: DiskTimings,
    method: SyncMethod,
    /// When the write was issued, if `method` chose how to sync this commit and needs to learn how long it took.
    timed_from: Option<Instant>,
    /// The newest commit that is written but not synced, if any.
    last_commit: Option<WrittenCommit>,
}

/// A commit that is waiting for an fdatasync of its file.
struct WrittenCommit {
    sequence: u64,
    file: JournalFile,
}

impl UnsyncedEntries {
    /// Returns whether the write of the commit that was just built can make all entries durable. That saves a round
    /// trip through the kernel.
    fn may_sync_with_write(&self) -> bool {
        let is_mutated = [Mutation::NoFdatasync, Mutation::AckAtWrite].into_iter().any(Mutation::is_active);
        self.last_commit.is_none() && self.effects.iter().all(|effect| effect.sync_by.is_none()) && !is_mutated
    }
}

/// The slowest recent journal write and fdatasync, each decaying slowly. An fdatasync with a deadline is issued earlier
/// by their sum, because one more commit may get ahead of it.
#[derive(Clone, Copy, Debug, Default)]
struct DiskTimings {
    write: Duration,
    sync: Duration,
}

impl DiskTimings {
    fn note_write(&mut self, took: Duration) {
        self.write = took.max(self.write - self.write / 8);
    }

    fn note_sync(&mut self, took: Duration) {
        self.sync = took.max(self.sync - self.sync / 8);
    }

    /// Returns how long an fdatasync that has to end by `deadline` can be delayed.
    fn slack(self, now: Instant, deadline: Instant) -> Duration {
        if deadline <= now { Duration::ZERO } else { (deadline - now).saturating_sub(self.write + self.sync) }
    }
}

/// Writes and syncs the queued entries, one group commit after another, until the store is drained or poisoned, and
/// then ends the store. A failed write or sync poisons the log. This loop has one commit in flight at a time, and
/// spawns an [`overlap_loop`] for each further one that `commits_in_flight_max` allows.
pub(crate) async fn commit_loop(core: Rc<Core>, commits_in_flight_max: usize) {
    let order = Rc::new(CommitOrder::default());
    for _ in 1..commits_in_flight_max {
        core.shard.spawn(overlap_loop(core.clone(), order.clone()));
    }

    // Have the scheduler run this task before other ready ones, because every producer waits for it.
    core.shard.prefer(true);
    let mut commit_buffer = AlignedBuf::zeroed(core.config.commit_bytes_max);
    let mut unsynced = UnsyncedEntries::default();
    let mut last_commit_at = core.shard.now();
    // Tells all shards when our current commit or sync began, so that replicas stop acknowledging early in a stall.
    let stall_watch = core.config.disk_watch.add_writer();

    loop {
        let step = next_step(&core, &unsynced, last_commit_at);
        let is_committing = matches!(step, Step::Commit | Step::Sync);
        core.background.set_committing(is_committing);
        if is_committing {
            // The wait for a turn on a throttled device counts too. Replicas use the watch to judge whether their
            // entries will be durable soon, and pacing delays those just as a slow write does.
            stall_watch.begin(core.shard.now());
        }

        let result = match step {
            // Overlapping writes are still in flight, so wait for them to complete.
            Step::Stop if order.landed.get() < order.built.get() => {
                order.landed_changed.notified().await;
                continue;
            }
            Step::Stop => break,
            Step::Wait(None) => {
                core.journal.work.notified().await;
                continue;
            }
            Step::Wait(Some(deadline)) => {
                let _ = timeout_at(&core.shard, deadline, core.journal.work.notified()).await;
                continue;
            }
            Step::Sync => sync(&core, &mut unsynced).await,
            Step::NextFile => prepare_next_commit(&core, &order, &mut unsynced).await,
            Step::Commit => {
                let mut result = wait_for_turn(&core, &mut unsynced).await;
                if result.is_ok() {
                    result = prepare_next_commit(&core, &order, &mut unsynced).await;
                }
                if result.is_ok() {
                    order.may_overlap.set(commits_in_flight_max > 1 && !core.pacer.is_pacing());
                    (result, commit_buffer) = commit(&core, &order, Writer::Loop, commit_buffer, &mut unsynced).await;
                    order.may_overlap.set(false);
                }
                last_commit_at = core.shard.now();
                result
            }
        };

        if let Err(error) = result {
            core.poison(error);
            break;
        }
        stall_watch.finish();
    }

    core.end();
}

/// Writes additional commits while the commit loop's own write is in flight. Runs until the store stops.
async fn overlap_loop(core: Rc<Core>, order: Rc<CommitOrder>) {
    // Producers wait for these commits too, so this task gets the same scheduling priority as the commit loop.
    core.shard.prefer(true);
    let journal = &core.journal;
    let mut unsynced = UnsyncedEntries::default();
    let mut commit_buffer = AlignedBuf::zeroed(core.config.commit_bytes_max);
    let stall_watch = core.config.disk_watch.add_writer();

    while core.lifecycle.is_running() {
        if order.may_overlap.get()
            && journal.has_urgent()
            && !journal.may_have_direct_writes()
            && journal.has_commit_capacity(&core.config)
        {
            stall_watch.begin(core.shard.now());
            let result;
            (result, commit_buffer) = commit(&core, &order, Writer::Overlap, commit_buffer, &mut unsynced).await;
            // A failure has poisoned the log.
            if result.is_ok() {
                stall_watch.finish();
            }
        } else {
            journal.work.notified().await;
        }
    }
}

/// Decides what to do next. A poisoned log stops immediately. Otherwise a sync whose deadline is near comes first, then
/// queued entries, and then idle work.
fn next_step(core: &Core, unsynced: &UnsyncedEntries, last_commit_at: Instant) -> Step {
    let now = core.shard.now();
    if core.lifecycle.is_poisoned() {
        return Step::Stop;
    }

    let sync_in = unsynced.sync_by.map(|deadline| unsynced.timings.slack(now, deadline));
    if sync_in == Some(Duration::ZERO) {
        return Step::Sync;
    }

    if core.journal.has_queued() {
        // Entries that nobody waits for linger, in the hope of sharing a later commit.
        let is_pressed = core.lifecycle.is_stopping() || core.permits.has_waiting() || unsynced.last_commit.is_some();
        let is_due = core.journal.has_urgent() || is_pressed || now >= last_commit_at + LINGER;
        return if is_due { Step::Commit } else { Step::Wait(Some(last_commit_at + LINGER)) };
    }

    if unsynced.last_commit.is_some() {
        return if core.lifecycle.is_stopping() { Step::Sync } else { Step::Wait(sync_in.map(|wait| now + wait)) };
    }
    if core.journal.is_current_ended() {
        return Step::NextFile;
    }
    if core.lifecycle.is_stopping() { Step::Stop } else { Step::Wait(None) }
}

/// Builds one commit from the queue, writes it, waits for all earlier commits to land, and acknowledges batches at the
/// level `written`. If the write syncs itself, also applies the entries as durable. Otherwise they stay in `unsynced`
/// for a later [`sync`]. A failed write poisons the log. Hands `commit_buffer` back for reuse, even after an error.
async fn commit(
    core: &Rc<Core>,
    order: &CommitOrder,
    writer: Writer,
    mut commit_buffer: AlignedBuf,
    unsynced: &mut UnsyncedEntries,
) -> (Result<(), StorageError>, AlignedBuf) {
    commit_buffer.set_len(core.config.commit_bytes_max);
    let earlier = unsynced.effects.len();
    let begun = core.shard.now();
    let built =
        core.journal.build_commit(&core.config, &mut commit_buffer, &mut unsynced.effects, begun, core.shard.wall_ms());
    commit_buffer.set_len(built.bytes);

    // Choose between a write that syncs itself and a separate fdatasync.
    let mut is_synced = writer == Writer::Overlap || unsynced.may_sync_with_write();
    let issued = core.shard.now();
    // Commits can overlap only if they sync themselves.
    if is_synced && writer == Writer::Loop && !order.may_overlap.get() {
        is_synced = unsynced.method.is_self_synced();
        unsynced.timed_from = Some(issued);
    }

    // If overlapping is still allowed, wake the other writers for the entries that didn't fit.
    order.built.set(built.sequence);
    order.may_overlap.set(order.may_overlap.get() && is_synced);
    if order.may_overlap.get() && core.journal.has_urgent() {
        core.journal.work.notify_all();
    }

    let (written, commit_buffer) = if is_synced {
        built.file.file.write_synced_at(commit_buffer, built.position).await
    } else {
        built.file.file.write_at(commit_buffer, built.position).await
    };
    if let Err(error) = written {
        core.poison(StorageError::io("journal write", &built.file.path, error));
    }

    core.pacer.note_write(issued, core.shard.now(), built.bytes);

    // Overlapping writes may finish in any order, but must take effect in sequence.
    order.wait_landed(built.sequence - 1).await;
    assert_eq!(order.landed.get() + 1, built.sequence, "commits land in order");
    order.landed.set(built.sequence);
    order.landed_changed.notify_all();
    // The log may have been poisoned by another commit that was in flight.
    if let Err(error) = core.lifecycle.check_poison() {
        return (Err(error), commit_buffer);
    }

    core.metrics.count(|stats| {
        stats.journal_commits += 1;
        stats.journal_bytes += built.bytes as u64;
    });
    unsynced.last_commit = Some(WrittenCommit { sequence: built.sequence, file: built.file });
    let now = core.shard.now();
    core.metrics.journal_write.time(begun, now);
    unsynced.timings.note_write(now - begun);

    let effects = &unsynced.effects[earlier..];
    let batches = effects.iter().map(|effect| effect.batches).sum::<usize>();
    if batches > 0 {
        core.metrics.commit_batches.count(batches as u64);
    }

    // The earliest deadline decides when to sync. An entry without one must be synced now.
    let sync_by = effects.iter().map(|effect| effect.sync_by.unwrap_or(now)).min().unwrap_or(now);
    unsynced.sync_by = Some(unsynced.sync_by.map_or(sync_by, |earlier| earlier.min(sync_by)));
    if let Some(last) = effects.last() {
        core.background.note_commit(now, built.bytes);
        core.write_back.note_commit(now, built.bytes);
        core.journal.note_written(last.index);
    }

    // Permits cover the worst case, so the commit has probably left room for waiting producers.
    core.admit_waiting();
    if core.permits.has_waiting() {
        // A carry may have taken capacity that an entry still had when it began to wait for memory.
        core.prepare_file_if_needed();
    }

    if is_synced {
        note_synced(core, unsynced, issued);
    }
    (Ok(()), commit_buffer)
}

/// Waits for the next commit's turn if the device throttles, so that the commit grows meanwhile. Doesn't wait if
/// [`PACED_BYTES_MAX`] are already queued. Syncs earlier commits first if the wait would make them miss their deadline.
async fn wait_for_turn(core: &Rc<Core>, unsynced: &mut UnsyncedEntries) -> Result<(), StorageError> {
    if !core.pacer.is_pacing() || core.journal.queued_bytes() >= PACED_BYTES_MAX {
        return Ok(());
    }
    let Some(turn) = core.pacer.take_turn(core.shard.now()) else { return Ok(()) };

    // The flush interval of earlier commits may end before the turn.
    if unsynced.sync_by.is_some_and(|deadline| unsynced.timings.slack(turn, deadline).is_zero()) {
        sync(core, unsynced).await?;
    }
    core.shard.sleep_until(turn).await;
    core.lifecycle.check_poison()
}

/// Does whichever of these two steps the next commit needs, which is usually neither:
///
/// 1. If the queue has batches that are worth a direct write, writes them into their segments.
/// 2. If the current journal file is too full or was ended, switches to a free one, since a commit never spans two.
///
/// Before either step, syncs the commits in `unsynced`, which acknowledges their entries.
async fn prepare_next_commit(
    core: &Rc<Core>,
    order: &CommitOrder,
    unsynced: &mut UnsyncedEntries,
) -> Result<(), StorageError> {
    if core.journal.may_have_direct_writes() {
        let direct_writes = plan_direct_writes(core);
        if !direct_writes.is_empty() {
            // Direct writes may take longer than the flush interval of earlier commits.
            sync(core, unsynced).await?;
            write_directly(core, direct_writes).await?;
        }
    }

    if core.journal.has_commit_capacity(&core.config) {
        return Ok(());
    }

    order.wait_landed(order.built.get()).await;
    // An fdatasync covers one file, so the old file is synced before the new one is written.
    if unsynced.last_commit.is_some() {
        sync(core, unsynced).await?;
    }

    core.journal.take_free();
    core.metrics.count(|stats| stats.wraps_files += 1);
    core.prepare_file_if_needed();
    core.journal.recycle_work.notify_all();
    Ok(())
}

/// Issues one fdatasync for the commits in `unsynced`, applies their entries as durable, and wakes their producers.
/// Does nothing if there is no such commit.
async fn sync(core: &Rc<Core>, unsynced: &mut UnsyncedEntries) -> Result<(), StorageError> {
    let Some(WrittenCommit { file: journal_file, .. }) = &unsynced.last_commit else { return Ok(()) };
    let issued = core.shard.now();
    if !Mutation::NoFdatasync.is_active() {
        journal_file.file.fdatasync().await.during("journal fdatasync", &journal_file.path)?;
    }

    core.pacer.note_sync(issued, core.shard.now());
    note_synced(core, unsynced, issued);
    Ok(())
}

/// Finishes a sync that began at `issued`: records its duration, applies the entries in `unsynced` in order and removes
/// them, and wakes their producers. Also tells the witness and write-back that more is durable.
fn note_synced(core: &Rc<Core>, unsynced: &mut UnsyncedEntries, issued: Instant) {
    let ended = core.shard.now();
    core.metrics.journal_sync.time(issued, ended);
    unsynced.timings.note_sync(ended - issued);
    if let Some(written) = unsynced.timed_from.take() {
        unsynced.method.note(ended - written);
    }
    core.metrics.count(|stats| {
        stats.fdatasyncs += 1;
        stats.synced_at = Some(ended);
    });

    let sequence = unsynced.last_commit.take().map_or(0, |commit| commit.sequence);
    unsynced.sync_by = None;

    let mut durable_index = None;
    let mut effects = unsynced.effects.drain(..);
    loop {
        if let Some(later) = effects.as_slice().get(LOOK_AHEAD).and_then(|later| later.partition.as_deref()) {
            prefetch(later);
        }
        let Some(effect) = effects.next() else { break };
        durable_index = Some(effect.index);
        apply(core, effect);
    }
    drop(effects);

    core.journal.note_durable(sequence, durable_index);
    core.witness.note_change(ended);
    if !core.journal.has_urgent() {
        core.background.note_gap(ended);
    }
    core.write_back_if_ready();
}

/// Updates the partition or replica set of an entry that has become durable, and fires its `done` signal if it has one.
/// For batches, this advances the durable end, which makes them eligible for write-back, and visible to consumers if
/// the partition is not replicated. A carry unpins older journal files, a new log start takes effect, and a drop
/// removes the partition from the shard.
fn apply(core: &Rc<Core>, effect: EntryEffect) {
    // Only the entries of replica sets have no partition.
    let Some(partition) = &effect.partition else { return core.sets.note_durable(effect.first_file, effect.index) };
    {
        let mut partition = partition.borrow_mut();
        match effect.kind {
            EntryKind::Data => {
                partition.advance_durable(effect.end, effect.end_offset);
                core.metrics.count(|stats| stats.payload_bytes += effect.payload_bytes as u64);
            }
            EntryKind::Applied => {
                if let Some(direct) = core.sets.direct_writes.applied_up_to(&partition, effect.end) {
                    partition.note_replicated_write(
                        direct.location,
                        direct.shared_checksum,
                        effect.end,
                        core.shard.now(),
                    );
                }
                partition.advance_durable(effect.end, effect.end_offset);
            }
            EntryKind::DirectWrite => partition.advance_durable(effect.end, effect.end_offset),
            EntryKind::Carry => {
                partition.cover_by_carry(effect.first_file, effect.end);
                partition.replay_from = partition.replay_from.max(effect.first_sequence);
            }
            // The log start moves here and not in the task that waits, because a checkpoint that covers this commit
            // must contain it.
            EntryKind::LogStart if Mutation::LateLogStart.is_active() => {}
            EntryKind::LogStart => {
                core.change(&mut partition, |partition| partition.raise_log_start(effect.end_offset))
            }
            // No checkpoint that covers this commit has the assignment epoch (rule J6).
            EntryKind::Drop => core.partitions.remove(partition.id),
            EntryKind::SetEntry
            | EntryKind::SetState
            | EntryKind::ReplicatedDirectWrite
            | EntryKind::SparseSetEntry => {}
        }

        core.partitions.note(Condition::Writable, &mut partition);
        if effect.batches > 0 {
            core.write_back.note_grown(&mut partition);
        }
    }

    if let Some(done) = effect.done {
        let _ = done.send(());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_fdatasync_begins_early_enough_to_end_in_time() {
        let ms = Duration::from_millis;
        let mut timings = DiskTimings::default();
        let now = Instant::from_nanos(1_000_000_000);
        assert_eq!(timings.slack(now, now + ms(10)), ms(10));
        timings.note_write(ms(1));
        timings.note_sync(ms(4));
        assert_eq!(timings.slack(now, now + ms(10)), ms(5));
        timings.note_sync(ms(40));
        assert_eq!(timings.slack(now, now + ms(10)), Duration::ZERO, "a slow disk is synced without a pause");
        (0..40).for_each(|_| timings.note_sync(ms(1)));
        assert!(timings.slack(now, now + ms(10)) > ms(7), "a hiccup is forgotten");
        assert_eq!(timings.slack(now, now - ms(1)), Duration::ZERO);
    }
}
