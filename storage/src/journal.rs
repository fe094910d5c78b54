//! The shard's write-ahead log: its queue of entries, its files, and the tasks that wait for an entry to reach the
//! disk. This module only keeps the state, while the tasks in `write/` do the I/O. Lives on the owner shard.
//!
//! An entry passes through these steps:
//! 1. [`Journal::enqueue`] gives it the next *index*, which fixes its order.
//! 2. [`Journal::build_commit`] packs it into a *commit* with the other queued entries. Commits have their own counter,
//!    the *sequence*.
//! 3. The commit loop (`write/commit.rs`) writes and syncs the commit, and calls [`Journal::note_written`] and
//!    [`Journal::note_durable`], which wake the producers.
//! 4. Once its records are synced in segments and a checkpoint says so, `write/recycle.rs` calls [`Journal::release`],
//!    and the file can be reused (rule J5).
//!
//! Every start of the node creates a new journal, with its own directory and id, whose first commit has sequence 1.

mod build;
mod direct_writes;
mod erasure;
pub(crate) mod overlap;
mod queued_batches;
pub(crate) mod replicated_direct_writes;
pub(crate) mod set_logs;
pub(crate) mod witness;

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::task::Waker;

use ouzel_protocol::mutation::Mutation;
use ouzel_protocol::{Incarnation, Offset};
use ouzel_runtime::sync::{Notify, Permit, Semaphore, oneshot};
use ouzel_runtime::{File, Instant};

use crate::config::StoreConfig;
use crate::format::commit::EntryKind;
use crate::space::admission::Reservation;
use crate::space::capacity::ENTRY_OVERHEAD;
use crate::state::entry::QueuedEntry;
use crate::state::partition::SharedPartition;

pub(crate) use build::LOOK_AHEAD;
pub(crate) use direct_writes::{DirectWrite, DirectWriteCandidates};
pub(crate) use queued_batches::{AppliedBatches, QueuedBatch};

/// A file of the journal, open for writing.
#[derive(Clone)]
pub(crate) struct JournalFile {
    pub(crate) path: Rc<Path>,
    pub(crate) file: File,
    /// Size of the file, which never changes.
    pub(crate) bytes: u64,
    /// End of the furthest commit since the file was filled with zeros.
    pub(crate) written_bytes: u64,
    /// Set if the file may hold records that an erasure must overwrite.
    must_be_erased: bool,
}

impl JournalFile {
    /// Wraps a file that the caller has already filled with zeros.
    pub(crate) fn blank(path: Rc<Path>, file: File, bytes: u64) -> Self {
        Self { path, file, bytes, written_bytes: 0, must_be_erased: false }
    }
}

/// A file with commits that replay may need.
struct UsedFile {
    /// Number in the order of use. It grows by one with each file that is taken, so a reused file gets a new number.
    number: u64,
    first_sequence: u64,
    /// Checksum of the commit before `first_sequence`.
    previous_checksum: u32,
    journal_file: JournalFile,
    /// Position of the next commit.
    position: u64,
    /// Set if an erasure has ended the file before it was full.
    is_ended: bool,
}

impl UsedFile {
    /// Returns the bytes that commits may still take.
    fn bytes_left(&self) -> u64 {
        if self.is_ended { 0 } else { self.journal_file.bytes - self.position }
    }
}

/// A queued entry with its index. An entry that doesn't fit into one commit is split into fragments, and stays at the
/// front of the queue until the last one is in a commit (rule J14).
struct IndexedEntry {
    index: u64,
    entry: QueuedEntry,
    /// Payload bytes that are already in earlier commits.
    sent_bytes: usize,
    first_sequence: u64,
    /// The journal file with the first fragment, whose commit is `first_sequence`.
    first_file: u64,
}

/// What remains of an entry once it is in a commit: the facts needed to update its partition when that commit is
/// durable. Most fields come from [`QueuedEntry`] and [`IndexedEntry`].
pub(crate) struct EntryEffect {
    pub(crate) index: u64,
    pub(crate) kind: EntryKind,
    pub(crate) partition: Option<SharedPartition>,
    /// Log position after the entry's records. Meaningless for an entry without records.
    pub(crate) end: u64,
    /// Offset after the entry's records, or the new log start for a `LogStart` entry.
    pub(crate) end_offset: Offset,
    pub(crate) payload_bytes: usize,
    /// Number of batches that the entry appends.
    pub(crate) batches: usize,
    /// The commit with the entry's first fragment.
    pub(crate) first_sequence: u64,
    /// Number of the journal file with that commit.
    pub(crate) first_file: u64,
    /// The deadline for the fdatasync, or `None` if the commit is synced immediately.
    pub(crate) sync_by: Option<Instant>,
    /// Fired once the entry is durable.
    pub(crate) done: Option<oneshot::Sender<()>>,
}

#[derive(Default)]
struct JournalState {
    queue: VecDeque<IndexedEntry>,
    /// Bytes of the payloads and entry headers that are not in a commit yet.
    queued_bytes: usize,
    search: direct_writes::DirectWriteSearch,
    /// Index of the newest queued entry. The first entry has index 1.
    queued_index: u64,
    /// Index of the newest entry that a task is waiting for. Entries up to it are committed without delay.
    urgent_index: u64,
    /// The write of every entry up to this index has completed.
    written_index: u64,
    /// Every entry up to this index is durable (rule J2). Visibility and acknowledgements at `disk` depend on this
    /// index alone.
    durable_index: u64,
    /// Sequence of the newest commit that was built.
    sequence: u64,
    /// Sequence of the newest durable commit.
    durable_sequence: u64,
    /// Checksum of the newest commit that was built, which the next one links to.
    previous_checksum: u32,
    /// Oldest first. The last file takes commits.
    used: VecDeque<UsedFile>,
    /// Files that replay doesn't need. The last one is used next.
    free: Vec<JournalFile>,
    /// The [`UsedFile::number`] that was assigned last.
    last_file_number: u64,
    /// Set while a file is being created or erased. That file is in neither `used` nor `free`.
    is_preparing_file: bool,
    /// Tasks that are waiting for an entry, sorted by its index.
    written_waiters: VecDeque<(u64, Waker)>,
    durable_waiters: VecDeque<(u64, Waker)>,
    /// Buffer for wakers that are about to be woken. Otherwise empty.
    woken: Vec<Waker>,
}

/// How far an entry must get before it is acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AckLevel {
    /// The commit's write has completed, but a power cut may still lose it.
    Written,
    /// The commit is synced.
    Durable,
}

/// A shard's write-ahead log, shared by all of its partitions and replica sets.
pub(crate) struct Journal {
    pub(crate) directory: PathBuf,
    /// Identifies this journal in its commits, checkpoints and witness.
    pub(crate) id: u64,
    /// The start of the node that created this journal.
    pub(crate) incarnation: Incarnation,
    state: RefCell<JournalState>,
    /// Signals that an entry was queued, that a file was ended, or that the store stops.
    pub(crate) work: Notify,
    /// Wakes the recycler, so that it looks at the used files again.
    pub(crate) recycle_work: Notify,
    /// One permit: checkpoints are written one at a time.
    checkpointing: Semaphore,
    /// The generation and size of the last checkpoint.
    checkpoint_generation: Cell<u64>,
    checkpoint_bytes: Cell<u64>,
    /// Bytes of direct writes since they last made a checkpoint due.
    direct_write_bytes: Cell<u64>,
    /// Files that the largest entry of this start has needed.
    files_needed: Cell<usize>,
}

impl Journal {
    pub(crate) fn new(directory: PathBuf, id: u64, incarnation: Incarnation) -> Self {
        Self {
            directory,
            id,
            incarnation,
            state: RefCell::new(JournalState::default()),
            work: Notify::new(),
            recycle_work: Notify::new(),
            checkpointing: Semaphore::new(1),
            checkpoint_generation: Cell::new(0),
            checkpoint_bytes: Cell::new(0),
            direct_write_bytes: Cell::new(0),
            files_needed: Cell::new(0),
        }
    }

    /// Queues an entry, wakes the commit loop, and returns the entry's index, which fixes the order of the journal.
    /// Spends the permit, which guarantees that there is capacity.
    pub(crate) fn enqueue(&self, entry: QueuedEntry, permit: Reservation) -> u64 {
        assert!(permit.bytes() >= entry.payload_bytes, "the permit is for this entry");
        permit.spend();

        let mut state = self.state.borrow_mut();
        state.queued_index += 1;
        state.queued_bytes += entry.payload_bytes + ENTRY_OVERHEAD as usize;
        let index = state.queued_index;
        if entry.is_urgent {
            state.urgent_index = index;
        }
        state.queue.push_back(IndexedEntry { index, entry, sent_bytes: 0, first_sequence: 0, first_file: 0 });
        drop(state);

        self.work.notify_all();
        index
    }

    /// Queues an entry like [`enqueue`](Self::enqueue), and returns a receiver that fires once it is durable. The
    /// receiver fails if the log is poisoned or closed first.
    pub(crate) fn enqueue_signalled(&self, entry: QueuedEntry, permit: Reservation) -> oneshot::Receiver<()> {
        let (sender, receiver) = oneshot::channel();
        self.enqueue(QueuedEntry { done: Some(sender), ..entry }, permit);
        receiver
    }

    /// Has the commit loop write all queued entries without delay. Returns the newest entry's index.
    pub(crate) fn request_commit(&self) -> u64 {
        let mut state = self.state.borrow_mut();
        state.urgent_index = state.queued_index;
        self.work.notify_all();
        state.queued_index
    }

    /// Returns the index that the next entry gets.
    pub(crate) fn next_index(&self) -> u64 {
        self.state.borrow().queued_index + 1
    }

    /// Returns whether the entry `index` has reached `level`. Registers the waker if not.
    pub(crate) fn poll_reached(&self, index: u64, level: AckLevel, waker: &Waker) -> bool {
        let mut state = self.state.borrow_mut();
        let (reached, waiters) = match level {
            AckLevel::Written => (state.written_index, &mut state.written_waiters),
            AckLevel::Durable => (state.durable_index, &mut state.durable_waiters),
        };
        if reached >= index {
            return true;
        }

        // Keep the waiters sorted. A new one usually belongs at the back, so search from there.
        let later = waiters.iter().rev().take_while(|(other, _)| *other > index).count();
        waiters.insert(waiters.len() - later, (index, waker.clone()));
        false
    }

    /// Returns whether entries wait for a commit.
    pub(crate) fn has_queued(&self) -> bool {
        !self.state.borrow().queue.is_empty()
    }

    /// Returns the size of the entries that wait for a commit.
    pub(crate) fn queued_bytes(&self) -> usize {
        self.state.borrow().queued_bytes
    }

    /// Returns the number of entries for which the queue has memory.
    #[cfg(test)]
    pub(crate) fn queue_capacity(&self) -> usize {
        self.state.borrow().queue.capacity()
    }

    /// Returns whether the queue has an entry that must be committed without delay, because a task is waiting for it or
    /// for a later one.
    pub(crate) fn has_urgent(&self) -> bool {
        let state = self.state.borrow();
        state.queue.front().is_some_and(|first| first.index <= state.urgent_index)
    }

    /// Drops all queued entries after the commit loop has stopped, which fails their receivers.
    pub(crate) fn drop_queued(&self) {
        let dropped = std::mem::take(&mut self.state.borrow_mut().queue);
        drop(dropped);
    }

    /// Notes that the write of every entry up to `index` has completed, and wakes the tasks that wait for that.
    pub(crate) fn note_written(&self, index: u64) {
        let mut state = self.state.borrow_mut();
        assert!(index <= state.queued_index, "only a queued entry is written");
        state.written_index = index;
        if Mutation::AckAtWrite.is_active() {
            state.durable_index = index;
        }
        if Mutation::AckOutOfOrder.is_active() {
            state.durable_index = state.queued_index;
        }
        drop(state);

        self.wake_reached();
    }

    /// Notes that commit `sequence` and all before it are durable, and so is every entry up to `index`. Wakes the tasks
    /// that wait for those entries. `index` is `None` if the commits completed no entry, because they only held
    /// fragments.
    pub(crate) fn note_durable(&self, sequence: u64, index: Option<u64>) {
        let mut state = self.state.borrow_mut();
        assert!(sequence <= state.sequence, "only a built commit becomes durable");
        state.durable_sequence = sequence;
        state.durable_index = state.durable_index.max(index.unwrap_or(0));
        drop(state);

        self.wake_reached();
    }

    /// Returns the sequence of the newest durable commit, or 0 if there is none.
    pub(crate) fn durable_sequence(&self) -> u64 {
        self.state.borrow().durable_sequence
    }

    /// Wakes the tasks whose entries are written or durable now. The waiters are in the order of their entries.
    fn wake_reached(&self) {
        let mut wakers = {
            let mut state = self.state.borrow_mut();
            let mut wakers = std::mem::take(&mut state.woken);
            let written = state.written_index;
            let durable = state.durable_index;
            take_reached(&mut state.written_waiters, written, &mut wakers);
            take_reached(&mut state.durable_waiters, durable, &mut wakers);
            wakers
        };
        wakers.drain(..).for_each(Waker::wake);
        self.state.borrow_mut().woken = wakers;
    }

    /// Wakes the commit loop and every task that waits for an entry, so that they notice a stop or a poisoned log.
    pub(crate) fn wake_all(&self) {
        let (written, durable) = {
            let mut state = self.state.borrow_mut();
            (std::mem::take(&mut state.written_waiters), std::mem::take(&mut state.durable_waiters))
        };
        for (_, waker) in written.into_iter().chain(durable) {
            waker.wake();
        }
        self.work.notify_all();
    }

    /// Returns the space left for new entries in the existing files, assuming that the queued entries take their
    /// worst-case size. See `space/capacity.rs`.
    pub(crate) fn capacity_bytes(&self, config: &StoreConfig) -> u64 {
        let state = self.state.borrow();
        let current = state.used.back().map_or(0, UsedFile::bytes_left);
        let free: u64 = state.free.iter().map(|file| config.file_capacity(file.bytes)).sum();
        (config.file_capacity(current) + free).saturating_sub(config.queued_cost(state.queued_bytes as u64))
    }

    /// Returns the share of the journal with commits that replay may need, 0..=1.
    pub(crate) fn occupancy(&self, config: &StoreConfig) -> f64 {
        let bytes_max = config.journal_bytes_max.max(self.files_max(config) as u64 * config.journal_file_bytes);
        self.used_bytes() as f64 / bytes_max as f64
    }

    /// Returns the bytes of commits that replay may need.
    pub(crate) fn used_bytes(&self) -> u64 {
        self.state.borrow().used.iter().map(|used| used.position).sum()
    }

    /// Returns the number of the file that takes commits, or 0 before the first one is taken.
    pub(crate) fn current_number(&self) -> u64 {
        self.state.borrow().used.back().map_or(0, |used| used.number)
    }

    /// Returns whether there is a used file besides the current one, which recycling could release.
    pub(crate) fn has_full_file(&self) -> bool {
        self.state.borrow().used.len() > 1
    }

    /// Returns whether it is time to release files, because about half of the allowed ones are in use. Recycling sooner
    /// would sync segments more often, and leave partitions too little time to gather bytes for large writes.
    pub(crate) fn is_recycling_due(&self, config: &StoreConfig) -> bool {
        let used = self.state.borrow().used.len();
        used > 1 && used > (self.files_max(config) - 1) / 2
    }

    /// Returns the newest file that the next recycling releases: the last one of the older half, or the last full one
    /// with `all`. Returns `None` if no file is full.
    pub(crate) fn recycling_target(&self, all: bool) -> Option<u64> {
        let state = self.state.borrow();
        let count = if all { state.used.len().saturating_sub(1) } else { state.used.len() / 2 };
        if count == 0 {
            return None;
        }
        Some(state.used[count - 1].number)
    }

    /// Returns the size of all used files up to `number`.
    pub(crate) fn bytes_up_to(&self, number: u64) -> u64 {
        let state = self.state.borrow();
        state.used.iter().filter(|used| used.number <= number).map(|used| used.journal_file.bytes).sum()
    }

    /// Returns the number of the newest released file, or 0 if there is none. Pass it to `write_checkpoint` to save the
    /// shard's state without moving the start of replay.
    pub(crate) fn last_released_file(&self) -> u64 {
        self.state.borrow().used.front().map_or(0, |used| used.number - 1)
    }

    /// Returns where replay starts after every used file up to `number` was released: the sequence of the first commit,
    /// and the checksum of the commit before it.
    pub(crate) fn replay_start_after(&self, number: u64) -> (u64, u32) {
        let state = self.state.borrow();
        match state.used.iter().find(|used| used.number > number) {
            Some(used) => (used.first_sequence, used.previous_checksum),
            None => (state.sequence + 1, state.previous_checksum),
        }
    }

    /// Moves every used file up to `number` to the free files, but never the current one. A durable checkpoint must
    /// already start replay after them, because they may now be overwritten.
    pub(crate) fn release(&self, number: u64) {
        let mut state = self.state.borrow_mut();
        while state.used.len() > 1 && state.used.front().is_some_and(|used| used.number <= number) {
            if let Some(used) = state.used.pop_front() {
                state.free.push(used.journal_file);
            }
        }
    }

    /// Returns the number of files, including one that is being created or erased.
    pub(crate) fn file_count(&self) -> usize {
        let state = self.state.borrow();
        state.used.len() + state.free.len() + usize::from(state.is_preparing_file)
    }

    /// Returns the number of files that the journal may have.
    pub(crate) fn files_max(&self, config: &StoreConfig) -> usize {
        config.journal_files_max().max(self.files_needed.get())
    }

    /// Lets the journal have `count` files, even if that exceeds the configured limit. Replaces any earlier allowance.
    pub(crate) fn allow_files(&self, count: usize) {
        self.files_needed.set(count);
    }

    /// Returns whether a file is being created or erased, or the limit allows another one.
    pub(crate) fn can_grow(&self, config: &StoreConfig) -> bool {
        self.state.borrow().is_preparing_file || self.file_count() < self.files_max(config)
    }

    /// Claims the right to create another file, and returns its slot, which is the number in its name. Returns `None`
    /// if a file is already being created or erased, or if the journal has reached its limit. Otherwise the caller must
    /// follow up with [`Self::finish_preparing_file`].
    pub(crate) fn begin_preparing_file(&self, config: &StoreConfig) -> Option<usize> {
        let slot = self.file_count();
        let mut state = self.state.borrow_mut();
        if state.is_preparing_file || slot >= self.files_max(config) {
            return None;
        }

        state.is_preparing_file = true;
        Some(slot)
    }

    /// Finishes creating or erasing a file, and adds it to the free files. `None` means that the attempt failed.
    pub(crate) fn finish_preparing_file(&self, created: Option<JournalFile>) {
        let mut state = self.state.borrow_mut();
        state.is_preparing_file = false;
        state.free.extend(created);
    }

    /// Returns whether the current file has capacity for a commit.
    pub(crate) fn has_commit_capacity(&self, config: &StoreConfig) -> bool {
        let state = self.state.borrow();
        state.used.back().is_some_and(|used| used.bytes_left() >= config.commit_capacity_min())
    }

    /// Waits for the turn to write a checkpoint.
    pub(crate) async fn checkpoint_turn(&self) -> Permit {
        self.checkpointing.acquire(1).await
    }

    /// Returns the generation of the next checkpoint. Its parity selects the slot.
    pub(crate) fn next_checkpoint_generation(&self) -> u64 {
        self.checkpoint_generation.get() + 1
    }

    /// Returns the size of the last checkpoint, including its second copy.
    pub(crate) fn checkpoint_bytes(&self) -> u64 {
        self.checkpoint_bytes.get()
    }

    /// Notes that a checkpoint is durable, so that the next one goes into the other slot.
    pub(crate) fn note_checkpoint(&self, generation: u64, bytes: u64) {
        self.checkpoint_generation.set(generation);
        self.checkpoint_bytes.set(bytes);
    }

    /// Makes a free file the current one. There always is one, because entries reserve space before they are queued.
    pub(crate) fn take_free(&self) {
        let mut state = self.state.borrow_mut();
        let journal_file = state.free.pop().expect("every permit has capacity in a file (rule J8)");

        state.last_file_number += 1;
        let used = UsedFile {
            number: state.last_file_number,
            first_sequence: state.sequence + 1,
            previous_checksum: state.previous_checksum,
            journal_file,
            position: 0,
            is_ended: false,
        };
        state.used.push_back(used);
    }
}

/// Moves the wakers of all entries up to index `reached` into `wakers`.
fn take_reached(waiters: &mut VecDeque<(u64, Waker)>, reached: u64, wakers: &mut Vec<Waker>) {
    while waiters.front().is_some_and(|(index, _)| *index <= reached) {
        wakers.extend(waiters.pop_front().map(|(_, waker)| waker));
    }
}
