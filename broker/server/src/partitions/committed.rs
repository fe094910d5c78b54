//! Prepares the result of a read for a `read_committed` consumer: cuts it off at the last stable offset and lists the
//! aborted transactions in it. Runs on the shard that stores the partition.

use std::collections::BTreeSet;

use bytes::Bytes;
use ouzel_protocol::{AbortedRange, BatchHeader, Offset, PartitionId};
use ouzel_storage::{StorageError, Store};

use crate::requests::batch_walk::Walk;

/// The state of a partition before a read. The aborted index fits the records only if it has not changed since.
#[derive(Clone, Copy)]
pub(crate) struct StableRead {
    id: PartitionId,
    last_stable: Offset,
    rewrite_count: u64,
}

impl StableRead {
    pub(crate) fn begin(store: &Store, id: PartitionId, last_stable: Offset) -> Result<Self, StorageError> {
        Ok(Self { id, last_stable, rewrite_count: store.rewrite_count(id)? })
    }

    /// Cuts the records from offset `from` on at the last stable offset. Returns the aborted transactions of their
    /// producers. Drops all records if a compaction has overtaken the read; the consumer then fetches again.
    ///
    /// Another replica may have aborted batches that this one has never seen. So if the records are `borrowed` from
    /// one, those of transactions wait for the repair.
    pub(crate) async fn finish(
        self,
        store: &Store,
        from: Offset,
        (records, are_borrowed): (&mut Vec<Bytes>, bool),
    ) -> Result<Vec<AbortedRange>, StorageError> {
        let mut walk = Walk::new(records);
        let mut stable_bytes = 0;
        let mut end = from;
        let mut producers = BTreeSet::new();
        while let Some(header) = walk.header().filter(|header| header.end_offset() <= self.last_stable) {
            producers.extend(header.identity().filter(|_| header.is_transactional()).map(|producer| producer.id));
            stable_bytes += header.total_bytes();
            end = header.end_offset();
            walk.advance(header.total_bytes());
        }
        if let Some(unstable) = walk.header() {
            truncate(records, stable_bytes);
            if stable_bytes == 0 && from < self.last_stable {
                // Compaction has removed the records up to there. An empty batch moves the consumer on.
                let gap = BatchHeader::placeholder(from, self.last_stable, unstable.leader_epoch);
                records.push(Bytes::copy_from_slice(&gap.to_bytes()));
            }
        }
        if producers.is_empty() {
            return Ok(Vec::new());
        }
        if are_borrowed {
            return Err(StorageError::AwaitsRepair { partition: self.id, offset: from });
        }
        let mut aborted = store.aborted(self.id, from..end).await?;
        let is_overtaken = store.rewrite_count(self.id)? != self.rewrite_count;
        aborted.retain(|range| producers.contains(&range.producer) && !is_overtaken);
        // Some clients rely on this order.
        aborted.sort_unstable_by_key(|range| range.first_offset);
        if is_overtaken {
            records.clear();
        }
        Ok(aborted)
    }
}

/// Keeps the first `bytes` of the pieces.
pub(crate) fn truncate(pieces: &mut Vec<Bytes>, mut bytes: usize) {
    pieces.retain_mut(|piece| {
        piece.truncate(bytes);
        bytes -= piece.len();
        !piece.is_empty()
    });
}
