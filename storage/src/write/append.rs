//! Appends a batch: the partition takes its bytes, and the journal queues them. Never waits. Lives on the owner shard.

use std::rc::Rc;

use ouzel_protocol::batch::BatchHeader;
use ouzel_protocol::mutation::Mutation;
use ouzel_protocol::{Durability, LeaderEpoch, Offset};

use crate::config::OWN_PRODUCER_COUNT;
use crate::core::Core;
use crate::core::producer_pool::RoomRequest;
use crate::error::{ProducerError, StorageError};
use crate::format::commit::EntryKind;
use crate::format::producers::RememberedBatch;
use crate::space::admission::Reservation;
use crate::state::entry::QueuedEntry;
use crate::state::partition::{Partition, Phase, SharedPartition};
use crate::state::producers::{Admission, AppendContext, LeaderState};
use crate::write::ack::{Ack, AppendResult};

/// An open partition, looked up once for several steps. A handle does not keep the partition open.
#[derive(Clone)]
pub struct PartitionHandle(pub(crate) SharedPartition);

impl PartitionHandle {
    /// Prefetches the memory that an append of `bytes` will touch. [`Store::find`](crate::Store::find) has prefetched
    /// the partition itself. Do other work between the two calls, and before the append.
    pub fn expect_append(&self, bytes: usize) {
        if let Ok(partition) = self.0.try_borrow() {
            partition.prefetch_append(bytes);
        }
    }
}

impl std::fmt::Debug for PartitionHandle {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("PartitionHandle").finish_non_exhaustive()
    }
}

/// Appends a batch to an unreplicated partition: checks it, copies it into the tail, and queues its journal entry. A
/// retried batch gets the offsets and the acknowledgement of its first copy. See [`crate::Store::append_to`].
pub(crate) fn append(
    core: &Rc<Core>,
    reservation: Reservation,
    handle: &SharedPartition,
    epoch: LeaderEpoch,
    leader: &LeaderState,
    header: &BatchHeader,
    batch: &[u8],
) -> Result<AppendResult, StorageError> {
    assert!(reservation.bytes() >= batch.len());

    let mut partition = handle.borrow_mut();
    check_batch(core, &partition, header)?;
    // The partition may have moved here. Its replica was durable at the cutover (rule V3).
    partition.is_replica = false;

    // Transactions always wait for the fsync, or a power cut could undo part of one (rule X2).
    let needs_disk = header.is_transactional() && !Mutation::TransactionAtWritten.is_active();
    let durability = if needs_disk { Durability::Disk } else { partition.config.durability };
    let log_start = partition.log_start;
    let base_offset = partition.end_offset;

    if let Some(first) = admit_producer(core, &mut partition, leader, header, base_offset)? {
        let base_offset = first.base_offset;
        let last_offset = first.last_offset();
        let max_timestamp = first.max_timestamp;
        let ack = Ack { core: core.clone(), index: first.journal_index, durability };
        return Ok(AppendResult { base_offset, last_offset, max_timestamp, log_start, ack });
    }

    let mut entry = append_to_tail(core, handle, &mut partition, epoch, header, batch);
    if durability == Durability::Written {
        entry.sync_within_ms = Some(partition.config.flush_interval_ms);
    }
    let last_offset = Offset(partition.end_offset.0 - 1);
    let may_end_direct_write = partition.may_have_direct_write(&core.config);
    drop(partition);

    let index = core.journal.enqueue(entry, reservation);
    if may_end_direct_write {
        core.journal.hint_direct_write(index);
    }

    // In a commit with other entries, a batch takes less than its permit covers. So a waiting batch may join the same
    // commit.
    core.admit_waiting();
    core.evict();

    let ack = Ack { core: core.clone(), index, durability };
    Ok(AppendResult { base_offset, last_offset, max_timestamp: header.max_timestamp, log_start, ack })
}

/// Checks that the store accepts appends, the batch is within the partition's size limit, and the partition is open.
/// Transaction markers have no size limit.
pub(crate) fn check_batch(core: &Core, partition: &Partition, header: &BatchHeader) -> Result<(), StorageError> {
    core.check_appends()?;

    let bytes = header.total_bytes();
    let limit = partition.config.batch_bytes_max as usize;
    if bytes > limit && !header.is_control() {
        return Err(StorageError::BatchTooLarge { bytes, limit });
    }

    if partition.phase == Phase::Open {
        Ok(())
    } else {
        Err(StorageError::UnknownPartition { partition: partition.id })
    }
}

/// Copies a batch to the end of the log, which assigns its offsets and may roll the segment. Returns its journal entry,
/// which the caller must queue immediately.
#[inline]
pub(crate) fn append_to_tail(
    core: &Core,
    handle: &SharedPartition,
    partition: &mut Partition,
    epoch: LeaderEpoch,
    header: &BatchHeader,
    batch: &[u8],
) -> QueuedEntry {
    let segment_bytes = partition.segment_bytes(&core.config);
    partition.tail.chunk_bytes_max = core.cache.chunk_bytes_max(core.partitions.sizes().cached);
    let now_ms = core.shard.wall_ms();
    let placement = core.change(partition, |partition| partition.append(header, batch, epoch, segment_bytes, now_ms));

    let mut entry = QueuedEntry::new(EntryKind::Data, handle, partition, placement.parts);
    entry.header.base_offset = placement.base_offset;
    entry.header.position = placement.position;
    entry.checksum = placement.checksum;
    entry.end = partition.appended;
    entry
}

/// Checks a batch against its producer's epoch and sequence. Returns the first copy if it is a duplicate, and `None` if
/// it must be appended, as a transaction marker or a batch without a producer always is. Fails if the batch is
/// rejected. May evict other producers to make room.
///
/// A new batch is remembered under the journal's next index, so the caller must append it before anything else.
pub(crate) fn admit_producer(
    core: &Core,
    partition: &mut Partition,
    leader: &LeaderState,
    header: &BatchHeader,
    base_offset: Offset,
) -> Result<Option<RememberedBatch>, StorageError> {
    let Some(producer) = header.identity().map(|identity| identity.id) else { return Ok(None) };
    let request = match header.producer() {
        None => RoomRequest::Mandatory,
        Some(_) if header.is_transactional() => RoomRequest::Transactional,
        Some(_) => RoomRequest::Idempotent,
    };
    let may_grow = core.make_room(partition, producer, leader.holder, request);

    let now_ms = core.shard.wall_ms();
    let context = AppendContext { base_offset, journal_index: core.journal.next_index(), now_ms, may_grow };
    let limits = core.config.producers;
    let Some(stamp) = header.producer() else {
        core.change_producers(partition, |producers| producers.accept(header, context, limits));
        return Ok(None);
    };

    let count_max = partition.producers.len().max(OWN_PRODUCER_COUNT);
    match core.change_producers(partition, |producers| producers.admit(leader, stamp, header, context, limits)) {
        Admission::Append => {
            // Producers beyond the partition's own allowance use the shard's shared pool, so charge them to the client.
            if let Some(holder) = leader.holder
                && partition.producers.len() > count_max
            {
                core.producer_holders.borrow_mut().charge(holder, &mut partition.producers, producer);
            }
            Ok(None)
        }
        Admission::Duplicate(batch) => Ok(Some(batch)),
        Admission::Reject(reason) => {
            core.metrics.count(|stats| stats.producers_refused += u64::from(reason == ProducerError::NoRoom));
            Err(StorageError::Producer { partition: partition.id, producer, sequence: stamp.base_sequence, reason })
        }
    }
}
