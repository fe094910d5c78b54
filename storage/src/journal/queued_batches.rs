//! The batches in queued entries of replica sets, as candidates for replicated direct writes (rule J15). Does no I/O.
//! Lives on the owner shard.

use std::collections::BTreeMap;

use bytes::Bytes;
use ouzel_protocol::peer::{Operation, operations};
use ouzel_protocol::{BatchHeader, PartitionId, SetId};

use super::{IndexedEntry, Journal};
use crate::config::DIRECT_BATCH_BYTES;
use crate::format::commit::{EntryHeader, EntryKind};
use crate::format::replicated_direct_write::BatchLocation;
use crate::format::sets::BatchOrigin;

/// A batch in a queued entry of a replica set.
pub(crate) struct QueuedBatch {
    pub(crate) origin: BatchOrigin,
    pub(crate) term: u64,
    /// The running number that the journal gave the entry when it was queued. The Raft index is `origin.index`.
    pub(crate) journal_index: u64,
    pub(crate) entry_bytes: usize,
    pub(crate) partition: PartitionId,
    pub(crate) header: BatchHeader,
    pub(crate) bytes: Bytes,
}

/// The batches that are already applied to their partitions while their Raft entry is still queued here. That happens
/// when the other replicas form a majority first.
pub(crate) struct AppliedBatches(BTreeMap<BatchOrigin, AppliedEntry>);

/// The queued journal entry that records where a batch was applied.
#[derive(Clone, Copy)]
struct AppliedEntry {
    journal_index: u64,
    header: EntryHeader,
    /// Log position after the batch.
    end: u64,
}

impl AppliedBatches {
    /// Returns the location at which a batch was applied, and the log position after it. Returns `None` if no queued
    /// entry applies this very batch.
    pub(crate) fn find(&self, batch: &QueuedBatch) -> Option<(BatchLocation, u64)> {
        let AppliedEntry { journal_index, header, end } = *self.0.get(&batch.origin)?;
        let EntryHeader { partition, segment_base, position, base_offset, leader_epoch, .. } = header;

        // A new leader may have put another batch at this origin.
        let is_same = (partition, base_offset, leader_epoch)
            == (batch.partition, batch.header.base_offset, batch.header.leader_epoch);
        if !is_same || journal_index <= batch.journal_index {
            return None;
        }

        Some((BatchLocation { partition, segment_base, position, bytes: batch.bytes.len() }, end))
    }
}

impl Journal {
    /// Collects the queue's `Applied` entries whose batches have a suitable size for a direct write.
    pub(crate) fn applied_batches(&self) -> AppliedBatches {
        let mut applied = BTreeMap::new();
        for IndexedEntry { index, entry, .. } in &self.state.borrow().queue {
            if entry.header.kind == EntryKind::Applied
                && let Ok(origin) = BatchOrigin::decode(&entry.body)
                && DIRECT_BATCH_BYTES.contains(&origin.bytes)
            {
                applied.insert(origin, AppliedEntry { journal_index: *index, header: entry.header, end: entry.end });
            }
        }
        AppliedBatches(applied)
    }
}

impl IndexedEntry {
    /// Returns this Raft entry's batches that have a suitable size for a direct write. Returns none for any other kind
    /// of entry, for one whose own size is unsuitable, or if a fragment of it is already in a commit.
    pub(super) fn set_batches(&self) -> impl Iterator<Item = QueuedBatch> {
        let body = &self.entry.body;
        let header = self.entry.header;

        // A Raft entry reuses the header's fields for its set, index, term and membership flag (`format/sets.rs`).
        let set = SetId(header.partition.0 as u32);
        let has_operations = header.kind == EntryKind::SetEntry && set != SetId::METADATA && header.position == 0;
        let is_searched = has_operations && self.sent_bytes == 0 && DIRECT_BATCH_BYTES.contains(&body.len());

        let parsed = operations(if is_searched { body } else { &[] }).map_while(Result::ok);
        parsed.filter_map(move |(partition, operation)| {
            let Operation::Batch { header: batch, bytes, position } = operation else { return None };
            if !DIRECT_BATCH_BYTES.contains(&bytes.len()) {
                return None;
            }

            Some(QueuedBatch {
                origin: BatchOrigin { set, index: header.base_offset.0, position, bytes: bytes.len() },
                term: header.segment_base.0,
                journal_index: self.index,
                entry_bytes: body.len(),
                partition,
                header: batch,
                bytes: body.slice_ref(bytes),
            })
        })
    }
}
