//! Queues a replica's writes for the caller, and holds messages back until the writes that they depend on are durable
//! (rule G1). Writes reach the disk in order, so a crash keeps some prefix of them.

use std::collections::VecDeque;

use ouzel_protocol::peer::{LogEntry, RaftMessage, ReplicaState, Write};

use super::log::Log;

/// The sequence number of a write whose flush the replica waits for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct WriteMark(u64);

/// The writes that aren't durable yet, and the messages that are waiting for them.
#[derive(Default)]
pub(super) struct Writes {
    /// The writes that the caller hasn't taken yet. Those without a mark need no flush.
    queue: VecDeque<(Write, Option<WriteMark>)>,
    /// The number of entries at the back of the queue, after the last state.
    trailing_entry_count: usize,
    /// The `Ready`s that are waiting for a flush, oldest first.
    deferred: VecDeque<DeferredReady>,
    /// The newest mark that was handed out.
    last: WriteMark,
    /// The last write of the term and the vote, or of the start of a recovery.
    last_vote: WriteMark,
    /// The last write that replaced the whole log.
    last_snapshot: WriteMark,
    /// The last write that has changed [`ReplicaState::may_owe_entries`].
    last_may_owe: WriteMark,
    /// An early acknowledgement may rely on the writes up to this one.
    promised: WriteMark,
    /// All writes up to this one are durable.
    flushed: WriteMark,
    /// The caller has taken the writes of all entries up to this index, though they may not be durable yet.
    pub(super) started_index: u64,
    /// When the oldest unfinished write on this node's disk began, whichever set or shard it belongs to.
    pub(super) disk_busy_since_ms: Option<u64>,
}

/// One or more of raft-rs's `Ready`s that are waiting for the same flush.
struct DeferredReady {
    /// The write that must be durable before the messages are sent.
    mark: WriteMark,
    /// The number of the newest `Ready`, which is reported to raft-rs after the flush.
    number: u64,
    messages: Vec<RaftMessage>,
}

impl Writes {
    /// Creates an empty queue for a log that is already stored up to `last_index`.
    pub(super) fn new(last_index: u64) -> Self {
        Self { started_index: last_index, ..Self::default() }
    }

    /// Queues an entry. It may overwrite earlier ones, whose writes then no longer count as started.
    pub(super) fn push_entry(&mut self, index: u64, entry: LogEntry) {
        self.started_index = self.started_index.min(index - 1);
        self.push(Write::Entry { index, entry });
    }

    /// Queues a state with a new term or vote, or one that starts a recovery, and asks for a flush. Until that ends,
    /// [`Self::is_vote_flushed`] is false, which holds back all new messages.
    pub(super) fn push_vote(&mut self, state: &ReplicaState) {
        self.last_vote = self.push(Write::State { state: state.clone(), is_snapshot: false });
    }

    /// Queues a state that replaces the whole log, and asks for a flush. Until that ends, [`Self::is_installing`] is
    /// true.
    pub(super) fn push_snapshot(&mut self, state: &ReplicaState) {
        self.last_snapshot = self.push(Write::State { state: state.clone(), is_snapshot: true });
    }

    /// Queues a state in which [`ReplicaState::may_owe_entries`] has changed, and asks for a flush.
    pub(super) fn push_may_owe(&mut self, state: &ReplicaState) {
        self.last_may_owe = self.push(Write::State { state: state.clone(), is_snapshot: false });
    }

    /// Queues a state that replaces the whole log, and drops the deferred `Ready`s and messages of the old one. Writes
    /// that are already queued stay, but no entry's write counts as started any more.
    pub(super) fn start_over(&mut self, state: &ReplicaState) {
        self.deferred.clear();
        self.started_index = 0;
        self.push_snapshot(state);
    }

    /// Queues a state after all queued entries, without asking for a flush. If the last queued write is also such a
    /// state, the new one replaces it.
    pub(super) fn push_progress(&mut self, state: &ReplicaState) {
        self.trailing_entry_count = 0;
        self.push_applied(state);
    }

    /// Queues a state in which only the applied index has moved, without asking for a flush.
    ///
    /// The writes of those applied entries have already started, so the state may overtake the entries at the back of
    /// the queue. That keeps checkpoints small, because they have to hold applied entries until such a state is durable
    /// (rule G12).
    pub(super) fn push_applied(&mut self, state: &ReplicaState) {
        let write = Write::State { state: state.clone(), is_snapshot: false };
        let position = self.queue.len() - self.trailing_entry_count;
        match self.queue.range_mut(..position).next_back() {
            // Nobody is waiting for the previous state, so the new one can replace it.
            Some((older, None)) => *older = write,
            _ => self.queue.insert(position, (write, None)),
        }
    }

    /// Queues a write that needs a flush at the back, and returns its new mark.
    fn push(&mut self, write: Write) -> WriteMark {
        match write {
            Write::Entry { .. } => self.trailing_entry_count += 1,
            Write::State { .. } => self.trailing_entry_count = 0,
        }
        self.last.0 += 1;
        self.queue.push_back((write, Some(self.last)));
        self.last
    }

    /// Returns the next write without taking it.
    pub(super) fn next(&self) -> Option<&Write> {
        self.queue.front().map(|(write, _)| write)
    }

    /// Takes the next write, with its mark if it needs a flush. If it is an entry that is still part of the log and
    /// that no queued write will replace, this advances `started_index`, so the entry may be applied once it is
    /// committed.
    pub(super) fn take(&mut self, log: &Log) -> Option<(Write, Option<WriteMark>)> {
        let taken = self.queue.pop_front()?;
        self.trailing_entry_count = self.trailing_entry_count.min(self.queue.len());

        if let (Write::Entry { index, entry }, Some(mark)) = &taken {
            // While the write was queued, a new leader may have replaced the entry, and another may even have brought
            // it back. That takes a new term or a snapshot, so we only search the queue after one of those.
            let is_in_log = log.entry(*index).is_some_and(|current| current.term == entry.term);
            let is_of_current_leader = *mark > self.last_vote.max(self.last_snapshot);
            if is_in_log && (is_of_current_leader || !self.will_overwrite(*index)) {
                self.started_index = *index;
            }
        }
        Some(taken)
    }

    /// Returns whether a queued write will replace the entry at `index`.
    fn will_overwrite(&self, index: u64) -> bool {
        self.queue.iter().any(|(write, _)| matches!(write, Write::Entry { index: queued, .. } if *queued <= index))
    }

    /// Holds back the `Ready` with this number, and its messages, until all marked writes so far are durable. Even if
    /// they already are, it only comes out with the next [`Self::release`].
    pub(super) fn defer(&mut self, number: u64, mut messages: Vec<RaftMessage>) {
        match self.deferred.back_mut() {
            Some(newest) if newest.mark == self.last => {
                newest.number = number;
                newest.messages.append(&mut messages);
            }
            _ => self.deferred.push_back(DeferredReady { mark: self.last, number, messages }),
        }
    }

    /// Notes that all writes up to `mark` are durable.
    pub(super) fn flushed(&mut self, mark: WriteMark) {
        assert!(self.flushed <= mark && mark <= self.last, "flushes end in order");
        self.flushed = mark;
    }

    /// Adds the messages whose writes are now durable to `out`. Returns the number of the last `Ready` that was
    /// released, which the caller must report to raft-rs as persisted, or `None` if none was.
    pub(super) fn release(&mut self, out: &mut Vec<RaftMessage>) -> Option<u64> {
        let mut last_number = None;
        while let Some(ready) = self.deferred.pop_front_if(|ready| ready.mark <= self.flushed) {
            out.extend(ready.messages);
            last_number = Some(ready.number);
        }
        last_number
    }

    /// Notes that an early acknowledgement may rely on all writes so far.
    pub(super) fn promise_flush(&mut self) {
        self.promised = self.last;
    }

    /// Returns whether a write that an early acknowledgement may rely on isn't durable yet.
    pub(super) fn owes_flush(&self) -> bool {
        self.flushed < self.promised
    }

    /// Returns whether all marked writes are durable. Writes without a mark may still be queued.
    pub(super) fn is_flushed(&self) -> bool {
        self.flushed == self.last
    }

    /// Returns whether the last state from [`Self::push_vote`] is durable, or there was none.
    pub(super) fn is_vote_flushed(&self) -> bool {
        self.flushed >= self.last_vote
    }

    /// Returns whether the last state from [`Self::push_may_owe`] is durable, or there was none.
    pub(super) fn is_may_owe_flushed(&self) -> bool {
        self.flushed >= self.last_may_owe
    }

    /// Returns whether a snapshot, or the blank state from [`Self::start_over`], is still on its way to the disk.
    pub(super) fn is_installing(&self) -> bool {
        self.flushed < self.last_snapshot
    }

    /// Checks the order of the marks. Call it after [`Self::release`].
    pub(super) fn assert_invariants(&self) {
        assert!(self.flushed.max(self.last_vote).max(self.last_snapshot) <= self.last, "every mark has a write");
        if let Some((_, Some(next))) = self.queue.front() {
            assert!(self.flushed < *next, "a write is taken before it is flushed");
        }
        if let Some(oldest) = self.deferred.front() {
            assert!(self.flushed < oldest.mark, "a message waits only for a flush that has not ended (rule G1)");
        }
    }
}
