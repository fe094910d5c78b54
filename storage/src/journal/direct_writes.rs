//! Finds runs of queued batches that are large enough to go straight into their segment. Once `write/direct.rs` has
//! written and synced them, replaces their entries with small references, so that the records are only written once.
//! Lives on the owner shard.

use std::collections::BTreeMap;

use bytes::Bytes;
use ouzel_protocol::{Offset, PartitionId};

use super::{IndexedEntry, Journal, JournalState, QueuedBatch};
use crate::config::{BLOCK, StoreConfig};
use crate::format::commit::EntryKind;
use crate::format::direct_write::DirectWriteRef;
use crate::format::replicated_direct_write::ReplicatedDirectWriteRef;
use crate::format::sparse_entry;
use crate::space::capacity::ENTRY_OVERHEAD;
use crate::state::entry::QueuedEntry;
use crate::state::partition::{SharedPartition, Slices};

/// The most queued bytes that one search covers. It is limited because all commits wait for the direct writes that a
/// search finds.
const SEARCH_BYTES_MAX: usize = 8 * 1024 * 1024;

/// Consecutive batches of one segment that wait for a commit.
#[derive(Clone)]
pub(crate) struct DirectWrite {
    pub(crate) partition: SharedPartition,
    pub(crate) segment_base: Offset,
    /// Log positions of the first byte, and after the last.
    pub(crate) start: u64,
    pub(crate) end: u64,
    /// Indexes of the entries.
    indexes: Vec<u64>,
}

impl DirectWrite {
    pub(crate) fn bytes(&self) -> usize {
        (self.end - self.start) as usize
    }

    /// Returns whether the batches are large enough for a direct write. Replacing them with a reference must also free
    /// enough journal space to pay for one extra commit (rule J8).
    fn is_worthwhile(&self, config: &StoreConfig) -> bool {
        let reference = DirectWriteRef::bytes_max(self.indexes.len(), self.bytes());
        self.bytes() >= config.direct_write_bytes_min.max(2 * reference + BLOCK)
    }
}

/// The result of one search of the queue.
#[derive(Default)]
pub(crate) struct DirectWriteCandidates {
    /// Runs of unreplicated batches that are worth a direct write.
    pub(crate) direct_writes: Vec<DirectWrite>,
    /// Batches in Raft entries, whose locations in their segments are not known yet.
    pub(crate) set_batches: Vec<QueuedBatch>,
}

/// The progress of the search, as indexes of entries.
#[derive(Default)]
pub(super) struct DirectWriteSearch {
    /// The newest entry that may end a direct write.
    hinted_index: u64,
    /// The newest entry that a search has seen.
    searched_index: u64,
    /// Bytes that references have saved. They count as queued until all searched entries are in commits.
    saved_bytes: usize,
    /// For each partition, the bytes of its batches in entries of replica sets since the queue was empty or searched.
    set_batch_bytes: BTreeMap<PartitionId, usize>,
}

impl DirectWriteSearch {
    /// Returns the index of the last entry that the next commit may take, which is usually `u64::MAX`. While references
    /// are queued and later entries may hold further direct writes, commits stop at the last searched entry, so that
    /// those later ones don't go through the journal before a search has seen them.
    pub(super) fn index_max(&self) -> u64 {
        if self.saved_bytes > 0 && self.hinted_index > self.searched_index { self.searched_index } else { u64::MAX }
    }

    /// Returns the saved bytes and resets them, once all searched entries have left the queue. Until then, returns 0.
    /// `first` is the front of the queue, and if there is none, this also clears `set_batch_bytes`.
    pub(super) fn take_saved_bytes(&mut self, first: Option<&IndexedEntry>) -> usize {
        if first.is_none() {
            self.set_batch_bytes.clear();
        }
        if first.is_some_and(|first| first.index <= self.searched_index) {
            0
        } else {
            std::mem::take(&mut self.saved_bytes)
        }
    }
}

impl JournalState {
    /// Returns the position in the queue of the entry with this index.
    fn position_of(&self, index: u64) -> usize {
        self.queue.partition_point(|indexed| indexed.index < index)
    }
}

impl Journal {
    /// Notes that entry `index` may complete a run of batches that is worth a direct write. The commit loop only
    /// searches the queue after such a hint.
    pub(crate) fn hint_direct_write(&self, index: u64) {
        self.state.borrow_mut().search.hinted_index = index;
    }

    /// Adds the batches of the newest queued entry, which must belong to a replica set, to their partitions' totals,
    /// and requests a search once a total is enough for a direct write. We avoid needless requests, because commits
    /// can't overlap while one is pending.
    pub(crate) fn hint_replicated_direct_write(&self, config: &StoreConfig) {
        let state = &mut *self.state.borrow_mut();
        for batch in state.queue.back().expect("an entry was queued").set_batches() {
            let bytes = state.search.set_batch_bytes.entry(batch.partition).or_default();
            *bytes += batch.bytes.len();
            if config.may_write_directly(*bytes) {
                state.search.hinted_index = batch.journal_index;
            }
        }
    }

    /// Returns whether direct writes have added a journal's worth of bytes, and if so resets the count. The caller must
    /// then write a checkpoint.
    pub(crate) fn take_checkpoint_due(&self, config: &StoreConfig) -> bool {
        let is_due = self.direct_write_bytes.get() >= config.journal_bytes_max;
        if is_due {
            self.direct_write_bytes.set(0);
        }
        is_due
    }

    /// Returns whether the queue may have direct writes that no search has seen.
    pub(crate) fn may_have_direct_writes(&self) -> bool {
        let state = self.state.borrow();
        state.search.hinted_index > state.search.searched_index
    }

    /// Searches the next `SEARCH_BYTES_MAX` of the queue for direct writes, and marks those entries as searched. Finds
    /// nothing while references from the last search are still queued. The caller must finish or drop the results
    /// before the next commit is built. The batches of a dropped one go through the journal.
    pub(crate) fn find_direct_writes(&self, config: &StoreConfig) -> DirectWriteCandidates {
        let state = &mut *self.state.borrow_mut();
        // Don't search again until the references from the last search are in commits.
        if state.search.saved_bytes > 0 {
            return DirectWriteCandidates::default();
        }

        let mut set_batches = Vec::new();
        let mut direct_writes = Vec::new();
        let mut open_runs = BTreeMap::<PartitionId, DirectWrite>::new();
        let mut bytes = 0;
        let first = state.queue.partition_point(|indexed| indexed.index <= state.search.searched_index);
        state.search.searched_index = state.queued_index;
        state.search.set_batch_bytes.clear();

        // Collect a run of batches for each partition. A new segment, a partly committed batch or any other kind of
        // entry ends the run.
        for indexed in state.queue.range(first..) {
            let IndexedEntry { index, entry, sent_bytes, .. } = indexed;
            if bytes >= SEARCH_BYTES_MAX {
                state.search.searched_index = index - 1;
                break;
            }
            bytes += entry.payload_bytes;
            set_batches.extend(indexed.set_batches());

            let Some(partition) = &entry.partition else { continue };
            let id = entry.header.partition;
            let segment_base = entry.header.segment_base;
            let is_whole_batch = entry.header.kind == EntryKind::Data && *sent_bytes == 0;
            match open_runs.get_mut(&id) {
                _ if !is_whole_batch => direct_writes.extend(open_runs.remove(&id)),
                Some(direct) if direct.segment_base == segment_base => {
                    direct.end = entry.end;
                    direct.indexes.push(*index);
                }
                _ => {
                    let start = entry.end - entry.payload_bytes as u64;
                    let end = entry.end;
                    let direct =
                        DirectWrite { partition: partition.clone(), segment_base, start, end, indexes: vec![*index] };
                    direct_writes.extend(open_runs.insert(id, direct));
                }
            }
        }

        direct_writes.extend(open_runs.into_values());
        direct_writes.retain(|direct| direct.is_worthwhile(config));
        DirectWriteCandidates { direct_writes, set_batches }
    }

    /// Replaces batches in the queued Raft entry `journal_index` with their references, each given with its position in
    /// the entry's body. Counts their bytes towards the next checkpoint.
    pub(crate) fn refer_to_replicated(
        &self,
        journal_index: u64,
        mut references: Vec<(usize, ReplicatedDirectWriteRef)>,
    ) {
        references.sort_unstable_by_key(|(position, _)| *position);
        let bytes: usize = references.iter().map(|(_, reference)| reference.location.bytes).sum();
        self.direct_write_bytes.set(self.direct_write_bytes.get() + bytes as u64);

        let state = &mut *self.state.borrow_mut();
        let at = state.position_of(journal_index);
        let entry = &mut state.queue[at].entry;
        let (kind, body) = sparse_entry::encode(&entry.body, &references);
        state.search.saved_bytes += entry.payload_bytes - body.len();
        entry.header.kind = kind;
        entry.payload_bytes = body.len();
        entry.body = body.into();
        entry.checksum = None;
    }

    /// Replaces the queued batches of each finished direct write with one reference, which takes the place of the first
    /// batch. Also counts their bytes towards the next checkpoint, and wakes the recycler, which writes it when it is
    /// due.
    pub(crate) fn replace_with_references(&self, written: Vec<(DirectWrite, DirectWriteRef)>) {
        let state = &mut *self.state.borrow_mut();
        // The index and the sync deadline of each batch that is now covered by a reference.
        let mut removed = Vec::new();
        for (direct, reference) in written {
            let deadline_of = |index: &u64| state.queue[state.position_of(*index)].entry.sync_within_ms;
            let sync_within_ms = direct.indexes.iter().map(deadline_of).min();
            removed.extend(direct.indexes[1..].iter().map(|index| (*index, deadline_of(index))));
            let first = state.position_of(direct.indexes[0]);

            let body = Bytes::from(reference.encode());
            state.search.saved_bytes +=
                direct.bytes() + (direct.indexes.len() - 1) * ENTRY_OVERHEAD as usize - body.len();
            self.direct_write_bytes.set(self.direct_write_bytes.get() + direct.bytes() as u64);

            // Turn the run's first entry into the reference.
            let entry = &mut state.queue[first].entry;
            entry.header.kind = EntryKind::DirectWrite;
            entry.header.end_offset = reference.batches.last().expect("a direct write has batches").end_offset();
            *entry = QueuedEntry {
                partition: Some(direct.partition),
                parts: Slices::new(),
                payload_bytes: body.len(),
                body,
                checksum: None,
                end: direct.end,
                sync_within_ms: sync_within_ms.flatten(),
                batches: direct.indexes.len(),
                done: None,
                ..*entry
            };
        }

        // Remove the other batches of each run. Their producers still wait for their indexes, so we renumber the
        // nearest remaining entry before each one: if 6 and 7 are removed, entry 5 becomes 7. That entry may belong to
        // another partition, but it is never ahead of the reference, so no batch is acknowledged too early. After
        // renumbering, the entries to remove are those whose index is at most `kept_index`.
        removed.sort_unstable();
        let mut removed = removed.into_iter().peekable();
        let mut kept_index = 0;
        state.queue.retain_mut(|indexed| {
            if indexed.index <= kept_index {
                return false;
            }
            while let Some((index, sync_within_ms)) = removed.next_if(|(index, _)| *index == indexed.index + 1) {
                indexed.index = index;
                // The producer now waits for this entry, which may go into a later commit than the reference.
                indexed.entry.sync_within_ms = indexed.entry.sync_within_ms.min(sync_within_ms);
            }
            kept_index = indexed.index;
            true
        });
        self.recycle_work.notify_all();
    }
}
