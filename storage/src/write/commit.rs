//! The commit loop: all entries that are queued while a commit is in flight become the next commit. Lives on the owner
//! shard.
//!
//! Each commit is one aligned write. Usually all its entries wait for the disk, and earlier commits are durable. The
//! write then syncs itself, unless that is slow (`sync_way.rs`). Otherwise an fdatasync follows: at once if a producer
//! waits for the disk. Commits that hold only `written` batches share an fdatasync, which ends within their flush
//! interval if the disk is fast enough (`DiskTimings`). An fdatasync covers a commit only if it was issued after the
//! commit's write had completed (rule J2). A failed write or fdatasync poisons the log.
//!
//! On a disk that serves writes in parallel (`journal/overlap.rs`), further tasks write commits while the loop's own
//! synced write is in flight. Their writes sync themselves too. Commits take effect in their order, whichever ends
//! first. On a device that throttles, the commits of all shards take turns instead (`throttling.rs`).

mod sync_way;

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use ouzel_protocol::mutation::Mutation;
use ouzel_runtime::sync::Notify;
use ouzel_runtime::{AlignedBuf, Instant, prefetch, timeout_at};

use crate::core::Core;
use crate::error::{IoContext, StorageError};
use crate::format::commit::EntryKind;
use crate::journal::{Effect, JournalFile, LOOK_AHEAD};
use crate::state::partitions::Condition;
use crate::write::direct::{plan_direct_writes, write_directly};
use sync_way::SyncWay;

/// Time after a commit for which entries that nobody waits for stay in the queue.
const LINGER: Duration = Duration::from_millis(50);
/// Size from which a commit does not wait for a turn on a device that throttles. It has no need to grow.
const PACED_BYTES_MAX: usize = 256 * 1024;

enum Step {
    Commit,
    Sync,
    /// Takes the next journal file, because an erasure has ended the current one.
    NextFile,
    Wait(Option<Instant>),
    Stop,
}

/// The order among the commits in flight.
#[derive(Default)]
struct CommitOrder {
    /// Sequence of the last commit that was built, and of the last that has *landed*: its write and all earlier ones
    /// have ended.
    built: Cell<u64>,
    landed: Cell<u64>,
    moved: Notify,
    /// Set while other commits may join the synced write of the commit loop.
    is_open: Cell<bool>,
}

impl CommitOrder {
    async fn wait_landed(&self, sequence: u64) {
        while self.landed.get() < sequence {
            self.moved.notified().await;
        }
    }
}

/// The task that writes a commit.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Writer {
    Loop,
    Overlap,
}

/// Entries that were written and not yet synced.
#[derive(Default)]
struct UnsyncedEntries {
    effects: Vec<Effect>,
    /// Time by which the fdatasync of all of them must have ended.
    sync_by: Option<Instant>,
    pace: DiskTimings,
    way: SyncWay,
    /// The time of the write, if `way` has decided about this commit.
    timed_from: Option<Instant>,
    sequence: u64,
    file: Option<JournalFile>,
}

impl UnsyncedEntries {
    /// Returns whether the write of the commit that was just built can make all entries durable. That saves a round
    /// trip through the kernel.
    fn may_sync_with_write(&self) -> bool {
        let is_mutated = [Mutation::NoFdatasync, Mutation::AckAtWrite].into_iter().any(Mutation::is_active);
        self.sequence == 0 && self.effects.iter().all(|effect| effect.sync_by.is_none()) && !is_mutated
    }
}

/// Recent durations of a commit's write and of an fdatasync on this disk. Each is the longest one of late, and decays
/// slowly. An fdatasync with a deadline is issued earlier by the sum of both, because one more commit may precede it.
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
    fn spare(self, now: Instant, deadline: Instant) -> Duration {
        if deadline <= now { Duration::ZERO } else { (deadline - now).saturating_sub(self.write + self.sync) }
    }
}

/// Runs until the store is closed and drained, or poisoned.
pub(crate) async fn commit_loop(core: Rc<Core>, commits_in_flight: usize) {
    let flight = Rc::new(CommitOrder::default());
    for _ in 1..commits_in_flight {
        core.shard.spawn(overlap_loop(core.clone(), flight.clone()));
    }

    // All producers wait for this task.
    core.shard.prefer(true);
    let mut image = AlignedBuf::zeroed(core.config.commit_bytes_max);
    let mut unsynced = UnsyncedEntries::default();
    let mut quiet_since = core.shard.now();
    let watched = core.config.disk_watch.add_writer();

    loop {
        let step = next_step(&core, &unsynced, quiet_since);
        let is_committing = matches!(step, Step::Commit | Step::Sync);
        core.background.set_committing(is_committing);
        if is_committing {
            watched.begin(core.shard.now());
        }

        let result = match step {
            Step::Stop if flight.landed.get() < flight.built.get() => {
                flight.moved.notified().await;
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
            Step::NextFile => prepare(&core, &flight, &mut unsynced).await,
            Step::Commit => {
                let mut result = wait_for_turn(&core, &mut unsynced).await;
                if result.is_ok() {
                    result = prepare(&core, &flight, &mut unsynced).await;
                }
                if result.is_ok() {
                    flight.is_open.set(commits_in_flight > 1 && !core.pacer.is_pacing());
                    (result, image) = commit(&core, &flight, Writer::Loop, image, &mut unsynced).await;
                    flight.is_open.set(false);
                }
                quiet_since = core.shard.now();
                result
            }
        };

        if let Err(error) = result {
            core.poison(error);
            break;
        }
        watched.finish();
    }

    core.end();
}

/// Writes commits beside that of the commit loop. Runs until the store stops.
async fn overlap_loop(core: Rc<Core>, flight: Rc<CommitOrder>) {
    core.shard.prefer(true);
    let journal = &core.journal;
    let mut unsynced = UnsyncedEntries::default();
    let mut image = AlignedBuf::zeroed(core.config.commit_bytes_max);
    let watched = core.config.disk_watch.add_writer();

    while core.lifecycle.is_running() {
        if flight.is_open.get()
            && journal.has_urgent()
            && !journal.may_have_direct_writes()
            && journal.has_commit_capacity(&core.config)
        {
            watched.begin(core.shard.now());
            let result;
            (result, image) = commit(&core, &flight, Writer::Overlap, image, &mut unsynced).await;
            // A failure has poisoned the log.
            if result.is_ok() {
                watched.finish();
            }
        } else {
            journal.work.notified().await;
        }
    }
}

fn next_step(core: &Core, unsynced: &UnsyncedEntries, quiet_since: Instant) -> Step {
    let now = core.shard.now();
    if core.lifecycle.is_poisoned() {
        return Step::Stop;
    }

    let sync_in = unsynced.sync_by.map(|deadline| unsynced.pace.spare(now, deadline));
    if sync_in == Some(Duration::ZERO) {
        return Step::Sync;
    }

    if core.journal.has_queued() {
        let is_pressed = core.lifecycle.is_stopping() || core.permits.has_waiting() || unsynced.sequence > 0;
        let is_due = core.journal.has_urgent() || is_pressed || now >= quiet_since + LINGER;
        return if is_due { Step::Commit } else { Step::Wait(Some(quiet_since + LINGER)) };
    }

    if unsynced.sequence > 0 {
        return if core.lifecycle.is_stopping() { Step::Sync } else { Step::Wait(sync_in.map(|wait| now + wait)) };
    }
    if core.journal.is_current_ended() {
        return Step::NextFile;
    }
    if core.lifecycle.is_stopping() { Step::Stop } else { Step::Wait(None) }
}

/// Builds one commit from the queue, writes it, and acknowledges batches at `written`.
async fn commit(
    core: &Rc<Core>,
    flight: &CommitOrder,
    writer: Writer,
    mut image: AlignedBuf,
    unsynced: &mut UnsyncedEntries,
) -> (Result<(), StorageError>, AlignedBuf) {
    image.set_len(core.config.commit_bytes_max);
    let earlier = unsynced.effects.len();
    let begun = core.shard.now();
    let built = core.journal.build_commit(&core.config, &mut image, &mut unsynced.effects, begun, core.shard.wall_ms());
    image.set_len(built.bytes);

    let mut is_synced = writer == Writer::Overlap || unsynced.may_sync_with_write();
    let issued = core.shard.now();
    // Commits can overlap only if they sync themselves.
    if is_synced && writer == Writer::Loop && !flight.is_open.get() {
        (is_synced, unsynced.timed_from) = (unsynced.way.is_self_synced(), Some(issued));
    }

    flight.built.set(built.sequence);
    flight.is_open.set(flight.is_open.get() && is_synced);
    if flight.is_open.get() && core.journal.has_urgent() {
        core.journal.work.notify_all();
    }

    let (written, image) = match is_synced {
        true => built.file.file.write_synced_at(image, built.position).await,
        false => built.file.file.write_at(image, built.position).await,
    };
    if let Err(error) = written {
        core.poison(StorageError::io("journal write", &built.file.path, error));
    }

    core.pacer.note_write(issued, core.shard.now(), built.bytes);

    flight.wait_landed(built.sequence - 1).await;
    assert_eq!(flight.landed.get() + 1, built.sequence, "commits land in order");
    flight.landed.set(built.sequence);
    flight.moved.notify_all();
    // The failed commit may be another one.
    if let Err(error) = core.lifecycle.check_poison() {
        return (Err(error), image);
    }

    core.metrics.count(|stats| {
        stats.journal_commits += 1;
        stats.journal_bytes += built.bytes as u64;
    });
    unsynced.sequence = built.sequence;
    unsynced.file = Some(built.file);
    let now = core.shard.now();
    core.metrics.journal_write.time(begun, now);
    unsynced.pace.note_write(now - begun);

    let effects = &unsynced.effects[earlier..];
    let batches = effects.iter().map(|effect| effect.batches).sum::<usize>();
    if batches > 0 {
        core.metrics.commit_batches.count(batches as u64);
    }

    let sync_by = effects.iter().map(|effect| effect.sync_by.unwrap_or(now)).min().unwrap_or(now);
    unsynced.sync_by = Some(unsynced.sync_by.map_or(sync_by, |earlier| earlier.min(sync_by)));
    if let Some(last) = effects.last() {
        core.background.note_commit(now, built.bytes);
        core.write_back.note_commit(now, built.bytes);
        core.journal.note_written(last.index);
    }

    // Entries use less capacity than their permits covered.
    core.admit_waiting();
    if core.permits.has_waiting() {
        // A carry may have taken capacity that an entry still had when it began to wait for memory.
        core.prepare_file_if_needed();
    }

    if is_synced {
        note_synced(core, unsynced, issued);
    }
    (Ok(()), image)
}

/// Waits for the turn of the next commit, if the device throttles. The commit grows meanwhile.
async fn wait_for_turn(core: &Rc<Core>, unsynced: &mut UnsyncedEntries) -> Result<(), StorageError> {
    if !core.pacer.is_pacing() || core.journal.queued_bytes() >= PACED_BYTES_MAX {
        return Ok(());
    }
    let Some(turn) = core.pacer.take_turn(core.shard.now()) else { return Ok(()) };

    // The flush interval of earlier commits may end before the turn.
    if unsynced.sync_by.is_some_and(|deadline| unsynced.pace.spare(turn, deadline).is_zero()) {
        sync(core, unsynced).await?;
    }
    core.shard.sleep_until(turn).await;
    core.lifecycle.check_poison()
}

/// Makes the direct writes of the next commit. Takes the next journal file if the current one has no capacity for the
/// commit, because a commit never spans two files.
async fn prepare(core: &Rc<Core>, flight: &CommitOrder, unsynced: &mut UnsyncedEntries) -> Result<(), StorageError> {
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

    flight.wait_landed(flight.built.get()).await;
    // An fdatasync covers one file, so the old file is synced before the new one is written.
    if unsynced.sequence > 0 {
        sync(core, unsynced).await?;
    }

    core.journal.take_free();
    core.metrics.count(|stats| stats.wraps_files += 1);
    core.prepare_file_if_needed();
    core.journal.recycle_work.notify_all();
    Ok(())
}

/// Issues one fdatasync for all commits that were written.
async fn sync(core: &Rc<Core>, unsynced: &mut UnsyncedEntries) -> Result<(), StorageError> {
    let Some(journal_file) = &unsynced.file else { return Ok(()) };
    let issued = core.shard.now();
    if !Mutation::NoFdatasync.is_active() {
        journal_file.file.fdatasync().await.during("journal fdatasync", &journal_file.path)?;
    }

    core.pacer.note_sync(issued, core.shard.now());
    note_synced(core, unsynced, issued);
    Ok(())
}

/// Applies, in order, the effects of all entries that were written. Their sync began at `issued`, and has ended.
fn note_synced(core: &Rc<Core>, unsynced: &mut UnsyncedEntries, issued: Instant) {
    let ended = core.shard.now();
    core.metrics.journal_sync.time(issued, ended);
    unsynced.pace.note_sync(ended - issued);
    if let Some(written) = unsynced.timed_from.take() {
        unsynced.way.note(ended - written);
    }
    core.metrics.count(|stats| {
        stats.fdatasyncs += 1;
        stats.synced_at = Some(ended);
    });

    let sequence = std::mem::take(&mut unsynced.sequence);
    (unsynced.sync_by, unsynced.file) = (None, None);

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

fn apply(core: &Rc<Core>, effect: Effect) {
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
        let mut pace = DiskTimings::default();
        let now = Instant::from_nanos(1_000_000_000);
        assert_eq!(pace.spare(now, now + ms(10)), ms(10));
        pace.note_write(ms(1));
        pace.note_sync(ms(4));
        assert_eq!(pace.spare(now, now + ms(10)), ms(5));
        pace.note_sync(ms(40));
        assert_eq!(pace.spare(now, now + ms(10)), Duration::ZERO, "a slow disk is synced without a pause");
        (0..40).for_each(|_| pace.note_sync(ms(1)));
        assert!(pace.spare(now, now + ms(10)) > ms(7), "a hiccup is forgotten");
        assert_eq!(pace.spare(now, now - ms(1)), Duration::ZERO);
    }
}
