//! The log of a replica in memory, as the crate `raft` reads it: the entries that are not applied, and before them a
//! window of applied ones.

use std::collections::VecDeque;

use ouzel_protocol::peer::ReplicaState;
use raft::eraftpb::{Entry, HardState, Snapshot, SnapshotMetadata};
use raft::{GetEntriesContext, RaftState, StorageError};

use super::conversion;

pub(super) struct Log {
    /// The state as it will be once all writes are durable.
    pub(super) state: ReplicaState,
    entries: VecDeque<Entry>,
    /// Index and term of the entry before the first one.
    before: (u64, u64),
    /// Memory of the applied entries.
    pub(super) window_bytes: usize,
    /// Memory of the other entries.
    pub(super) pending_bytes: usize,
    /// Memory of all entries that were added since the last snapshot.
    pub(super) appended_bytes: u64,
}

/// Returns the memory of an entry, with its share of the frame in which it came.
fn bytes_of(entry: &Entry) -> usize {
    entry.data.len() + 3 * size_of::<Entry>()
}

impl Log {
    pub(super) fn new(state: ReplicaState) -> Self {
        let before = (state.applied, state.applied_term);
        Self { state, entries: VecDeque::new(), before, window_bytes: 0, pending_bytes: 0, appended_bytes: 0 }
    }

    pub(super) fn entry(&self, index: u64) -> Option<&Entry> {
        self.entries.get(index.checked_sub(self.before.0 + 1)? as usize)
    }

    /// Returns the index of the entry before the first one in memory.
    pub(super) fn last_dropped(&self) -> u64 {
        self.before.0
    }

    /// Returns the index of the last entry.
    pub(super) fn last(&self) -> u64 {
        self.before.0 + self.entries.len() as u64
    }

    /// Adds an entry. It replaces all entries from its index on.
    pub(super) fn append(&mut self, entry: Entry) {
        assert!(entry.index > self.state.applied, "an applied entry is never replaced (rule G4)");
        while let Some(replaced) = self.entries.pop_back_if(|last| last.index >= entry.index) {
            self.pending_bytes -= bytes_of(&replaced);
        }
        assert_eq!(entry.index, self.last() + 1, "the log has no gaps");
        self.pending_bytes += bytes_of(&entry);
        self.appended_bytes += bytes_of(&entry) as u64;
        self.entries.push_back(entry);
    }

    /// Moves the next entry into the window.
    pub(super) fn apply_next(&mut self) {
        let entry = self.entry(self.state.applied + 1).expect("committed entries are in memory");
        let bytes = bytes_of(entry);
        (self.state.applied, self.state.applied_term) = (entry.index, entry.term);
        self.state.commit = self.state.commit.max(self.state.applied);
        self.pending_bytes -= bytes;
        self.window_bytes += bytes;
    }

    /// Replaces the log by a snapshot.
    pub(super) fn install(&mut self, at: &SnapshotMetadata) {
        assert!(at.index >= self.state.applied, "a snapshot never takes entries back");
        let members = conversion::from_members(at.get_conf_state());
        let old = std::mem::take(&mut self.state);
        *self = Self::new(ReplicaState { commit: at.index, applied: at.index, applied_term: at.term, members, ..old });
    }

    /// Drops entries up to `settled` that every replica has, or that exceed the window (rule G11).
    pub(super) fn trim(&mut self, settled: u64, everywhere: u64, window_bytes_max: usize) {
        while self.before.0 < settled && (self.before.0 < everywhere || self.window_bytes > window_bytes_max) {
            let entry = self.entries.pop_front().expect("applied entries exist");
            self.before = (entry.index, entry.term);
            self.window_bytes -= bytes_of(&entry);
        }
    }

    pub(super) fn assert_invariants(&self) {
        let ReplicaState { applied, commit, .. } = self.state;
        assert!(applied <= commit && commit <= self.last(), "a restart accepts the stored state");
        assert_eq!(self.window_bytes == 0, self.last_dropped() == applied, "the window counts the applied entries");
        assert_eq!(self.pending_bytes == 0, self.last() == applied, "the other entries count as pending (rule G12)");
    }
}

impl raft::Storage for Log {
    fn initial_state(&self) -> raft::Result<RaftState> {
        let ReplicaState { term, vote, commit, .. } = self.state;
        let hard = HardState { term, vote: vote.map_or(raft::INVALID_ID, |id| id.0), commit, ..HardState::default() };
        Ok(RaftState::new(hard, conversion::to_members(&self.state.members)))
    }

    fn entries(
        &self,
        low: u64,
        high: u64,
        bytes_max: impl Into<Option<u64>>,
        _: GetEntriesContext,
    ) -> raft::Result<Vec<Entry>> {
        let from = low.checked_sub(self.before.0 + 1).ok_or(StorageError::Compacted)? as usize;
        let bytes_max = bytes_max.into().unwrap_or(u64::MAX);
        let mut bytes = 0;
        let fits = |entry: &&Entry| {
            bytes += bytes_of(entry) as u64;
            entry.index == low || bytes <= bytes_max
        };
        Ok(self.entries.range(from..from + (high - low) as usize).take_while(fits).cloned().collect())
    }

    fn term(&self, index: u64) -> raft::Result<u64> {
        match self.entry(index) {
            Some(entry) => Ok(entry.term),
            None if index == self.before.0 => Ok(self.before.1),
            None if index < self.before.0 => Err(StorageError::Compacted.into()),
            None => Err(StorageError::Unavailable.into()),
        }
    }

    fn first_index(&self) -> raft::Result<u64> {
        Ok(self.before.0 + 1)
    }

    fn last_index(&self) -> raft::Result<u64> {
        Ok(self.last())
    }

    fn snapshot(&self, _: u64, _: u64) -> raft::Result<Snapshot> {
        Ok(conversion::to_snapshot(self.state.applied, self.state.applied_term, &self.state.members))
    }
}
