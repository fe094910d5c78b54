//! The part of the store that gives a copy of a partition the producers of its source (rule G30). Lives on the owner
//! shard. `state/producers/awaited.rs` says how they take effect.
//!
//! Between two nodes, the times in a snapshot count from the present, so their clocks need not agree.

use std::cmp::Reverse;

use ouzel_protocol::mutation::Mutation;
use ouzel_protocol::{Offset, PartitionId};
use ouzel_runtime::sync::oneshot;

use crate::config::OWN_PRODUCER_COUNT;
use crate::error::StorageError;
use crate::format::producers::{ProducerSnapshot, TransactionSnapshot};
use crate::store::Store;
use crate::write::checkpoint::write_checkpoint;

/// The states of several partitions that one checkpoint will save.
pub struct CopiedStates<'a> {
    store: &'a Store,
    /// Further producers that the partitions of the shard may await.
    room: usize,
    ends: Vec<(PartitionId, Offset)>,
}

impl Store {
    /// Returns the producers of a partition for another node, as of the high watermark or later. Beyond `count_max`,
    /// the oldest ones without an ongoing transaction are left out.
    ///
    /// # Errors
    /// [`StorageError::UnknownPartition`].
    pub fn producers_for_copy(&self, id: PartitionId, count_max: usize) -> Result<ProducerSnapshot, StorageError> {
        let handle = self.0.partitions.find(id)?;
        let partition = handle.borrow();
        let end_offset = partition.high_watermark();
        let now_ms = self.0.shard.wall_ms();
        let state = &partition.producers;
        let mut snapshot = state.awaited(end_offset).cloned().unwrap_or_else(|| ProducerSnapshot {
            end_offset,
            producers: state.producers_at(end_offset, now_ms, self.0.config.producers),
            transactions: state.transactions().map(|_| TransactionSnapshot::default()),
            awaited: None,
        });

        snapshot.producers.retain(|(_, producer)| match producer.marker {
            Some(_) => !Mutation::MarkerStaysBehind.is_active(),
            None => !Mutation::ProducersStayBehind.is_active(),
        });
        keep_newest(&mut snapshot, count_max);
        shift_times(&mut snapshot, -now_ms);
        Ok(snapshot)
    }

    /// Returns the offset up to which a copy may store gaps, because a checkpoint has the producers behind them. It is
    /// 0 until the first [`CopiedStates::save`] since the partition was opened.
    ///
    /// # Errors
    /// [`StorageError::UnknownPartition`].
    pub fn copied_state_end(&self, id: PartitionId) -> Result<Offset, StorageError> {
        Ok(self.0.partitions.find(id)?.borrow().copied_state_end)
    }

    /// Begins to take the states of another node.
    ///
    /// # Errors
    /// Appends are refused. The states would take the space that a full disk has for its checkpoints.
    pub fn copy_states(&self) -> Result<CopiedStates<'_>, StorageError> {
        self.0.check_appends()?;
        let awaited = self.0.partitions.all().iter().map(|handle| handle.borrow().producers.awaited_count()).sum();
        Ok(CopiedStates {
            store: self,
            room: (2 * self.0.config.producers_max).saturating_sub(awaited),
            ends: Vec::new(),
        })
    }

    /// Forgets the awaited states of the wanted partitions durably. Call it before a copy that may be incomplete gets
    /// batches that its source never had.
    ///
    /// # Errors
    /// The log is poisoned or closed, or the disk is full.
    pub async fn forget_awaited_producers(&self, is_wanted: impl Fn(PartitionId) -> bool) -> Result<(), StorageError> {
        let mut handles = self.0.partitions.all();
        handles.retain(|handle| {
            let partition = handle.borrow();
            partition.producers.awaited(partition.end_offset).is_some() && is_wanted(partition.id)
        });
        if handles.is_empty() {
            return Ok(());
        }

        for handle in handles {
            let mut partition = handle.borrow_mut();
            partition.producers.set_awaited(None);
            partition.copied_state_end = Offset::ZERO;
        }
        write_checkpoint(&self.0, self.0.journal.last_released_file()).await
    }
}

impl CopiedStates<'_> {
    /// Returns the most producers that one partition takes.
    pub fn count_max(&self) -> usize {
        self.store.0.config.producers.partition_producers_max
    }

    /// Lets a partition await a result of [`Store::producers_for_copy`]. Does nothing if the partition is deleted, has
    /// reached that offset, or has staged batches.
    pub fn add(&mut self, id: PartitionId, mut snapshot: ProducerSnapshot) {
        let core = &self.store.0;
        let Ok(handle) = core.partitions.find(id) else { return };
        let mut partition = handle.borrow_mut();
        let own_end = partition.end_offset;
        if snapshot.end_offset <= own_end || partition.staged.is_some_and(|(_, end)| end > own_end) {
            return;
        }

        self.room += partition.producers.awaited_count();
        let sent_count = snapshot.producers.len();
        keep_newest(&mut snapshot, self.count_max().min(OWN_PRODUCER_COUNT + self.room));
        core.metrics.count(|stats| stats.producers_forgotten_early += (sent_count - snapshot.producers.len()) as u64);
        shift_times(&mut snapshot, core.shard.wall_ms());

        self.ends.push((id, snapshot.end_offset));
        partition.copied_state_end = Offset::ZERO;
        partition.producers.set_awaited(Some(ProducerSnapshot { awaited: None, ..snapshot }));
        self.room = self.room.saturating_sub(partition.producers.awaited_count());
    }

    /// Writes a checkpoint with the states. Cancel-safe.
    ///
    /// # Errors
    /// The log is poisoned or closed, or the disk is full.
    pub async fn save(self) -> Result<(), StorageError> {
        if self.ends.is_empty() {
            return Ok(());
        }
        let core = &self.store.0;
        // A cancelled write could reach its slot behind the next one, so a task completes it.
        let (sender, receiver) = oneshot::channel();
        let writer = core.clone();
        core.shard.spawn(async move {
            let _ = sender.send(write_checkpoint(&writer, writer.journal.last_released_file()).await);
        });
        receiver.await.map_err(|_| StorageError::Closing)??;

        for (id, end) in self.ends {
            let Ok(handle) = core.partitions.find(id) else { continue };
            let mut partition = handle.borrow_mut();
            // The partition may have been dropped and opened again.
            if partition.producers.awaited(Offset::ZERO).is_some_and(|awaited| awaited.end_offset == end) {
                partition.copied_state_end = end;
            }
        }
        Ok(())
    }
}

/// Keeps all producers with an ongoing transaction, and the newest others up to `count_max` together.
fn keep_newest(snapshot: &mut ProducerSnapshot, count_max: usize) {
    let producers = &mut snapshot.producers;
    if producers.len() > count_max {
        producers.sort_unstable_by_key(|(_, producer)| Reverse((producer.open.is_some(), producer.last_offset())));
        producers.truncate(count_max.max(producers.partition_point(|(_, producer)| producer.open.is_some())));
        producers.sort_unstable_by_key(|(id, _)| *id);
        producers.shrink_to_fit();
    }
}

fn shift_times(snapshot: &mut ProducerSnapshot, by_ms: i64) {
    for (_, producer) in &mut snapshot.producers {
        producer.last_used_ms = producer.last_used_ms.saturating_add(by_ms);
        if let Some(open) = &mut producer.open {
            open.opened_ms = open.opened_ms.saturating_add(by_ms);
        }
    }
}
