//! An entry on its way into the journal: one change of one partition or replica set. Owns no state. Lives on the owner
//! shard.

use bytes::Bytes;
use ouzel_protocol::peer::Payload;
use ouzel_runtime::sync::oneshot;
use ouzel_runtime::{SharedSlice, TailChunk, chunk_ledger};

use crate::config::BLOCK;
use crate::format::commit::{EntryHeader, EntryKind, carried_prefix};
use crate::state::partition::{Partition, SharedPartition, Slices};

/// One entry that is not in a commit yet.
pub(crate) struct QueuedEntry {
    pub(crate) header: EntryHeader,
    /// `None` for the entries of a replica set.
    pub(crate) partition: Option<SharedPartition>,
    /// The payload: slices of a tail, and other bytes behind them.
    pub(crate) parts: Slices,
    pub(crate) body: Bytes,
    /// Unset if nobody waits for the entry, so that it needs no commit of its own.
    pub(crate) is_urgent: bool,
    pub(crate) payload_bytes: usize,
    /// Number of batches that the entry appends.
    pub(crate) batches: usize,
    /// Checksum of the payload, if it is known.
    pub(crate) checksum: Option<u32>,
    /// Log position after the payload, for data and carries.
    pub(crate) end: u64,
    /// Longest time from the write to the fdatasync, in milliseconds: the flush interval. `None` if the entry is synced
    /// at once.
    pub(crate) sync_within_ms: Option<u32>,
    /// Signals that the entry is durable.
    pub(crate) done: Option<oneshot::Sender<()>>,
}

impl QueuedEntry {
    /// Returns an entry for the present end of a partition. The caller changes the fields that differ.
    pub(crate) fn new(kind: EntryKind, handle: &SharedPartition, partition: &Partition, parts: Slices) -> Self {
        Self {
            header: EntryHeader {
                kind,
                first_fragment: true,
                last_fragment: true,
                partition: partition.id,
                base_offset: partition.end_offset,
                end_offset: partition.end_offset,
                segment_base: partition.segments.back().map_or(partition.end_offset, |segment| segment.base),
                position: 0,
                assignment_epoch: partition.assignment_epoch,
                leader_epoch: partition.leader_epoch,
            },
            partition: Some(handle.clone()),
            body: Bytes::new(),
            is_urgent: true,
            payload_bytes: parts.iter().map(|part| part.len()).sum(),
            parts,
            batches: usize::from(kind == EntryKind::Data),
            checksum: None,
            end: u64::MAX,
            sync_within_ms: None,
            done: None,
        }
    }

    pub(crate) fn of_set(header: EntryHeader, payload: &Payload, is_urgent: bool) -> Self {
        Self {
            header,
            partition: None,
            parts: Slices::new(),
            body: payload.bytes().clone(),
            is_urgent,
            payload_bytes: payload.bytes().len(),
            batches: 0,
            checksum: Some(payload.checksum()),
            end: u64::MAX,
            sync_within_ms: None,
            done: None,
        }
    }

    /// Builds the entry that journals a partition's unsynced bytes again: a prefix with the position of the first
    /// batch, then the stored bytes. Returns `None` if there are none, or if some of them precede the active segment.
    pub(crate) fn carry(handle: &SharedPartition) -> Option<Self> {
        let partition = handle.borrow();
        let carry = partition.carry()?;
        let mut parts = carry.parts;
        parts.insert(0, shared_bytes(&carried_prefix(carry.first_batch)));
        let mut entry = Self::new(EntryKind::Carry, handle, &partition, parts);
        entry.header.position = carry.position;
        entry.end = partition.appended;
        Some(entry)
    }
}

/// Copies bytes into shared memory. Whole blocks are aligned for direct I/O.
pub(crate) fn shared_bytes(bytes: &[u8]) -> SharedSlice {
    let mut chunk = match bytes.len() {
        length @ 1..BLOCK => TailChunk::small(length, &chunk_ledger()),
        length => TailChunk::with_capacity(length),
    };
    chunk.append(bytes);
    chunk.slice(0..bytes.len())
}
