//! The writes of a replica on their way to the disk, and the messages that wait for them (rule G1). A crash may keep
//! any prefix of the writes.

use std::collections::VecDeque;

use ouzel_protocol::peer::{LogEntry, RaftMessage, ReplicaState, Write};

use super::log::Log;

/// The number of a write whose flush the replica waits for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct WriteMark(u64);

#[derive(Default)]
pub(super) struct Writes {
    queue: VecDeque<(Write, Option<WriteMark>)>,
    /// Entries in the queue that no state follows.
    trailing_entry_count: usize,
    /// The flush that each `Ready` of the crate waits for, its number, and its messages.
    deferred: VecDeque<(WriteMark, u64, Vec<RaftMessage>)>,
    last: WriteMark,
    last_vote: WriteMark,
    last_snapshot: WriteMark,
    /// The last write that has changed [`ReplicaState::may_owe_entries`].
    last_may_owe: WriteMark,
    /// An early acknowledgement may rely on the writes up to this one.
    promised: WriteMark,
    flushed: WriteMark,
    /// The caller has taken the writes of all entries up to this index.
    pub(super) begun: u64,
    /// When the oldest unfinished write on this node's disk began, whichever set or shard it belongs to.
    pub(super) disk_busy_since_ms: Option<u64>,
}

impl Writes {
    pub(super) fn new(last_index: u64) -> Self {
        Self { begun: last_index, ..Self::default() }
    }

    pub(super) fn push_entry(&mut self, index: u64, entry: LogEntry) {
        self.begun = self.begun.min(index - 1);
        self.push(Write::Entry { index, entry });
    }

    pub(super) fn push_vote(&mut self, state: &ReplicaState) {
        self.last_vote = self.push(Write::State { state: state.clone(), is_snapshot: false });
    }

    pub(super) fn push_snapshot(&mut self, state: &ReplicaState) {
        self.last_snapshot = self.push(Write::State { state: state.clone(), is_snapshot: true });
    }

    pub(super) fn push_may_owe(&mut self, state: &ReplicaState) {
        self.last_may_owe = self.push(Write::State { state: state.clone(), is_snapshot: false });
    }

    /// Queues a state that replaces the whole log, and drops the messages of the old one.
    pub(super) fn start_over(&mut self, state: &ReplicaState) {
        self.deferred.clear();
        self.begun = 0;
        self.push_snapshot(state);
    }

    /// Queues a state that nobody waits for, behind all entries.
    pub(super) fn push_progress(&mut self, state: &ReplicaState) {
        self.trailing_entry_count = 0;
        self.push_applied(state);
    }

    /// Queues a state that differs from the last one only by applied entries. Their writes have begun, so it passes the
    /// entries that still wait. Checkpoints hold the applied ones until it is durable (rule G12).
    pub(super) fn push_applied(&mut self, state: &ReplicaState) {
        let write = Write::State { state: state.clone(), is_snapshot: false };
        let position = self.queue.len() - self.trailing_entry_count;
        match self.queue.range_mut(..position).next_back() {
            Some((older, None)) => *older = write,
            _ => self.queue.insert(position, (write, None)),
        }
    }

    fn push(&mut self, write: Write) -> WriteMark {
        match write {
            Write::Entry { .. } => self.trailing_entry_count += 1,
            Write::State { .. } => self.trailing_entry_count = 0,
        }
        self.last.0 += 1;
        self.queue.push_back((write, Some(self.last)));
        self.last
    }

    pub(super) fn next(&self) -> Option<&Write> {
        self.queue.front().map(|(write, _)| write)
    }

    pub(super) fn take(&mut self, log: &Log) -> Option<(Write, Option<WriteMark>)> {
        let taken = self.queue.pop_front()?;
        self.trailing_entry_count = self.trailing_entry_count.min(self.queue.len());

        // An entry may have been replaced while it waited, and may even have come back.
        let is_rewritten =
            |index| self.queue.iter().any(|(later, _)| matches!(later, Write::Entry { index: at, .. } if *at <= index));
        if let (Write::Entry { index, entry }, Some(mark)) = &taken
            && log.entry(*index).is_some_and(|present| present.term == entry.term)
            && (*mark > self.last_vote.max(self.last_snapshot) || !is_rewritten(*index))
        {
            self.begun = *index;
        }
        Some(taken)
    }

    /// Defers messages until all writes so far are durable.
    pub(super) fn defer(&mut self, number: u64, mut messages: Vec<RaftMessage>) {
        match self.deferred.back_mut() {
            Some((mark, last, earlier)) if *mark == self.last => {
                *last = number;
                earlier.append(&mut messages);
            }
            _ => self.deferred.push_back((self.last, number, messages)),
        }
    }

    pub(super) fn flushed(&mut self, mark: WriteMark) {
        assert!(self.flushed <= mark && mark <= self.last, "flushes end in order");
        self.flushed = mark;
    }

    /// Adds the messages whose writes are durable to `out`. Returns the number of the last such `Ready`.
    pub(super) fn release(&mut self, out: &mut Vec<RaftMessage>) -> Option<u64> {
        let mut last = None;
        while let Some((_, number, messages)) = self.deferred.pop_front_if(|(mark, ..)| *mark <= self.flushed) {
            out.extend(messages);
            last = Some(number);
        }
        last
    }

    /// Notes that an early acknowledgement may rely on all writes so far.
    pub(super) fn promise_flush(&mut self) {
        self.promised = self.last;
    }

    pub(super) fn owes_flush(&self) -> bool {
        self.flushed < self.promised
    }

    pub(super) fn is_flushed(&self) -> bool {
        self.flushed == self.last
    }

    pub(super) fn is_vote_flushed(&self) -> bool {
        self.flushed >= self.last_vote
    }

    pub(super) fn is_may_owe_flushed(&self) -> bool {
        self.flushed >= self.last_may_owe
    }

    pub(super) fn is_installing(&self) -> bool {
        self.flushed < self.last_snapshot
    }

    /// Checks the order of the marks. Call it after [`Self::release`].
    pub(super) fn assert_invariants(&self) {
        assert!(self.flushed.max(self.last_vote).max(self.last_snapshot) <= self.last, "every mark has a write");
        if let Some((_, Some(next))) = self.queue.front() {
            assert!(self.flushed < *next, "a write is taken before it is flushed");
        }
        if let Some((oldest, ..)) = self.deferred.front() {
            assert!(self.flushed < *oldest, "a message waits only for a flush that has not ended (rule G1)");
        }
    }
}
