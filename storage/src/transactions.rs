//! The part of the store that transactions use: the state of one producer, the ongoing transactions, and the aborted
//! index. Lives on the owner shard. Transactional batches and markers are appended like all others.

use std::ops::Range;

use ouzel_protocol::{AbortedRange, IsolationLevel, Offset, PartitionId, ProducerId};

use crate::error::StorageError;
use crate::format::producers::Producer;
use crate::read::aborted::aborted;
use crate::read::wait_visible;
use crate::state::partition::Partition;
use crate::state::partitions::Condition;
use crate::store::Store;

/// The batches of a producer in one partition that have no marker yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names say it")]
pub struct OngoingTransaction {
    pub partition: PartitionId,
    pub producer: ProducerId,
    pub first_offset: Offset,
    /// Time of the first batch's append, in milliseconds since 1970.
    pub opened_ms: i64,
}

impl Store {
    /// Returns the state of a producer at the end of the log, with batches that are staged or not durable yet.
    ///
    /// # Errors
    /// [`StorageError::UnknownPartition`].
    pub fn producer(&self, id: PartitionId, producer: ProducerId) -> Result<Option<Producer>, StorageError> {
        Ok(self.0.partitions.find(id)?.borrow().producers.producer(producer).copied())
    }

    /// Returns the ongoing transactions of all partitions, at the ends of their logs. Looks only at partitions that
    /// have one.
    pub fn ongoing_transactions(&self) -> Vec<OngoingTransaction> {
        let handles = self.0.partitions.that_are(Condition::Transacting);
        handles.iter().flat_map(|handle| ongoing_transactions(&handle.borrow()).collect::<Vec<_>>()).collect()
    }

    /// Returns the ongoing transaction of a partition that holds its readers back.
    pub fn oldest_ongoing_transaction(&self, id: PartitionId) -> Option<OngoingTransaction> {
        ongoing_transactions(&self.0.partitions.find(id).ok()?.borrow()).next()
    }

    /// Returns whether an aborted transaction may have batches from offset `from` on. Does no I/O.
    pub fn may_have_aborted(&self, id: PartitionId, from: Offset) -> bool {
        let Ok(handle) = self.0.partitions.find(id) else { return false };
        handle.borrow().producers.transactions().is_some_and(|listed| {
            from < listed.listed_from() || listed.last_abort().is_some_and(|marker_offset| marker_offset >= from)
        })
    }

    /// Returns how often compactions and repairs have changed a partition's log since it was opened.
    ///
    /// # Errors
    /// [`StorageError::UnknownPartition`].
    pub fn rewrite_count(&self, id: PartitionId) -> Result<u64, StorageError> {
        Ok(self.0.partitions.find(id)?.borrow().rewrite_count)
    }

    /// Returns the aborted transactions that may have batches in `offsets`, which must end at the last stable offset or
    /// before. Reads the log if the aborted index does not reach back that far. Cancel-safe.
    ///
    /// The result fits batches that were read since the last change of [`Store::rewrite_count`].
    ///
    /// # Errors
    /// [`StorageError::OffsetOutOfRange`] if the log start has passed the first offset. The errors of [`Store::read`].
    pub async fn aborted(&self, id: PartitionId, offsets: Range<Offset>) -> Result<Vec<AbortedRange>, StorageError> {
        let found = aborted(&self.0, id, offsets.clone()).await?;
        crate::read::check_range(&self.0.partitions.find(id)?.borrow(), offsets.start)?;
        Ok(found.iter().map(|one| AbortedRange { producer: one.producer, first_offset: one.first_offset }).collect())
    }

    /// Waits until a consumer can read beyond `offset`, the partition is dropped, or the store stops. Cancel-safe.
    pub async fn wait_visible(&self, id: PartitionId, offset: Offset, isolation: IsolationLevel) {
        wait_visible(&self.0, id, offset, isolation).await;
    }
}

fn ongoing_transactions(partition: &Partition) -> impl Iterator<Item = OngoingTransaction> {
    let producers = &partition.producers;
    producers.transactions().into_iter().flat_map(|listed| listed.open()).filter_map(|producer| {
        let open = producers.producer(producer)?.open?;
        Some(OngoingTransaction {
            partition: partition.id,
            producer,
            first_offset: open.first_offset,
            opened_ms: open.opened_ms,
        })
    })
}
