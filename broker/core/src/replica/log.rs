//! A replica's log in memory, which is raft-rs's `Storage`. It holds the unapplied entries, and before them a *window*
//! of applied ones for lagging followers. A follower that needs anything older gets a snapshot.

use std::collections::VecDeque;

use ouzel_protocol::peer::{LogPosition, ReplicaState};
use raft::eraftpb::{Entry, HardState, Snapshot, SnapshotMetadata};
use raft::{GetEntriesContext, RaftState, StorageError};

use super::conversion;

/// A replica's state and its entries in memory. Changing it stores nothing, since writes are queued separately.
pub(super) struct Log {
    /// The state as it will be once all writes are durable.
    pub(super) state: ReplicaState,
    /// The window, followed by the unapplied entries.
    entries: VecDeque<Entry>,
    /// The position of the entry just before the first one in memory.
    last_dropped: LogPosition,
    /// Memory of the applied entries.
    pub(super) window_bytes: usize,
    /// Memory of the unapplied entries.
    pub(super) pending_bytes: usize,
    /// Memory of all entries that were added since this replica started or last installed a snapshot, including those
    /// that were dropped or replaced since.
    pub(super) appended_bytes: u64,
}

/// Estimates an entry's memory, including its share of the network frame that it keeps alive.
fn bytes_of(entry: &Entry) -> usize {
    entry.data.len() + 3 * size_of::<Entry>()
}

impl Log {
    /// Creates a log without entries that continues after `state.applied`.
    pub(super) fn new(state: ReplicaState) -> Self {
        let last_dropped = LogPosition { term: state.applied_term, index: state.applied };
        Self { state, entries: VecDeque::new(), last_dropped, window_bytes: 0, pending_bytes: 0, appended_bytes: 0 }
    }

    /// Returns the entry at `index`, or `None` if it was dropped from memory or doesn't exist yet.
    pub(super) fn entry(&self, index: u64) -> Option<&Entry> {
        self.entries.get(index.checked_sub(self.last_dropped.index + 1)? as usize)
    }

    /// Returns the index of the entry before the first one in memory.
    pub(super) fn last_dropped(&self) -> u64 {
        self.last_dropped.index
    }

    /// Returns the index of the last entry, even if that is no longer in memory.
    pub(super) fn last(&self) -> u64 {
        self.last_dropped.index + self.entries.len() as u64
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

    /// Marks the next entry as applied, which moves it into the window. Raises the state's commit index to that entry
    /// if it was lower.
    pub(super) fn apply_next(&mut self) {
        let entry = self.entry(self.state.applied + 1).expect("committed entries are in memory");
        let bytes = bytes_of(entry);
        let Entry { index, term, .. } = *entry;

        self.state.applied = index;
        self.state.applied_term = term;
        self.state.commit = self.state.commit.max(index);
        self.pending_bytes -= bytes;
        self.window_bytes += bytes;
    }

    /// Replaces the log by a snapshot: drops all entries, and takes the members and the applied and commit indexes from
    /// `at`. The rest of the state stays, including the term and the vote.
    pub(super) fn install(&mut self, at: &SnapshotMetadata) {
        assert!(at.index >= self.state.applied, "a snapshot never takes entries back");
        let members = conversion::from_members(at.get_conf_state());
        let old = std::mem::take(&mut self.state);
        *self = Self::new(ReplicaState { commit: at.index, applied: at.index, applied_term: at.term, members, ..old });
    }

    /// Drops the oldest entries for as long as every replica has them (up to `min_matched`) or the window is too large.
    /// The entries after the index `droppable` always stay, so the window may remain above its limit (rule G11).
    pub(super) fn trim(&mut self, droppable: u64, min_matched: u64, window_bytes_max: usize) {
        while self.last_dropped.index < droppable
            && (self.last_dropped.index < min_matched || self.window_bytes > window_bytes_max)
        {
            let entry = self.entries.pop_front().expect("applied entries exist");
            self.last_dropped = LogPosition { term: entry.term, index: entry.index };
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
        let from = low.checked_sub(self.last_dropped.index + 1).ok_or(StorageError::Compacted)? as usize;
        let bytes_max = bytes_max.into().unwrap_or(u64::MAX);

        // The first entry is returned even if it exceeds the limit.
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
            None if index == self.last_dropped.index => Ok(self.last_dropped.term),
            None if index < self.last_dropped.index => Err(StorageError::Compacted.into()),
            None => Err(StorageError::Unavailable.into()),
        }
    }

    fn first_index(&self) -> raft::Result<u64> {
        Ok(self.last_dropped.index + 1)
    }

    fn last_index(&self) -> raft::Result<u64> {
        Ok(self.last())
    }

    /// Returns a snapshot at the applied index, with the members but without content.
    fn snapshot(&self, _: u64, _: u64) -> raft::Result<Snapshot> {
        Ok(conversion::to_snapshot(self.state.applied, self.state.applied_term, &self.state.members))
    }
}
