//! The public interface to consume. This module owns the order of the returned records and the positions. The fetch
//! state owns the prefetched batches, and the fetcher sends the requests.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use ouzel_protocol::{Offset, OffsetSpec, PartitionIndex, TopicId};

use crate::cluster::Cluster;
use crate::config::{ConsumerConfig, Partitions, StartAt};
use crate::consumed::{ConsumedRecord, read_batch};
use crate::error::ClientError;
use crate::fetch_state::{FetchState, Slot};
use crate::fetcher::{self, Shared};
use crate::metadata::Topic;

/// A consumer of assigned partitions. Partitions take turns, batch by batch.
///
/// Restarts of a broker, moves of a partition and lost connections only cause a wait. Every record from the start
/// position on is returned once, in the order of its partition. While no broker can be reached, [`next`](Self::next)
/// waits. Use a timeout to limit the wait.
///
/// The markers of transactions have offsets, but are never returned. See [`ConsumerConfig::isolation`] for the records
/// of open and of aborted transactions.
pub struct Consumer {
    pub(crate) shared: Arc<Shared>,
    /// Decoded records of one batch that were not returned yet.
    decoded: VecDeque<ConsumedRecord>,
    /// The partition of those records, and the position after the batch.
    decoded_slot: Option<(Slot, Offset)>,
    /// The next offset to return, by slot.
    positions: Vec<Offset>,
    /// The offsets of [`stop_at`](Self::stop_at) that are not reached yet.
    stops: HashMap<Slot, Offset>,
}

impl std::fmt::Debug for Consumer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Consumer").finish_non_exhaustive()
    }
}

impl Drop for Consumer {
    fn drop(&mut self) {
        self.shared.state.lock().closed = true;
        self.shared.wake.notify_one();
    }
}

impl Consumer {
    pub(crate) fn start(cluster: Arc<Cluster>, config: ConsumerConfig) -> Consumer {
        let state = FetchState::new(config, cluster.config.backoff());
        let shared = Arc::new(Shared::new(cluster, state));
        tokio::spawn(fetcher::run(Arc::clone(&shared)));
        Consumer { shared, decoded: VecDeque::new(), decoded_slot: None, positions: Vec::new(), stops: HashMap::new() }
    }

    /// Adds partitions of a topic and reads them from `start` on. The start offset is looked up before this returns. So
    /// with [`StartAt::Latest`], all records that are produced afterwards are read. Partitions that are already
    /// assigned move to `start`.
    ///
    /// # Errors
    /// If the topic or a partition does not exist, or no owner responded within the operation timeout. The assignment
    /// then stays unchanged.
    pub async fn assign(&mut self, topic: &str, partitions: Partitions, start: StartAt) -> Result<(), ClientError> {
        let known = self.shared.cluster.fresh_topic(topic).await?;
        let partitions = match partitions {
            Partitions::All => (0..known.partition_count()).map(PartitionIndex).collect(),
            Partitions::Only(partitions) => partitions,
        };
        check_partitions(&known, partitions.iter().copied())?;
        self.start_at(&known.name, None, &partitions, start).await
    }

    /// Adds partitions of a topic like [`assign`](Self::assign), each with its own start offset.
    ///
    /// # Errors
    /// As for [`assign`](Self::assign).
    pub async fn assign_offsets(
        &mut self,
        topic: &str,
        starts: &[(PartitionIndex, Offset)],
    ) -> Result<(), ClientError> {
        let known = self.shared.cluster.fresh_topic(topic).await?;
        check_partitions(&known, starts.iter().map(|(partition, _)| *partition))?;
        self.move_to(&known.name, None, starts.iter().copied());
        Ok(())
    }

    /// Stops reading an assigned partition before the offset `stop`. A seek removes the stop.
    ///
    /// # Errors
    /// If the partition is not assigned.
    pub fn stop_at(&mut self, topic: &str, partition: PartitionIndex, stop: Offset) -> Result<(), ClientError> {
        let slot = self.shared.state.lock().slot(topic, partition).ok_or(ClientError::NothingAssigned)?;
        self.stops.insert(slot, stop);
        if self.positions[slot] >= stop {
            self.release(topic, partition);
        } else if self.decoded_slot.is_some_and(|(decoded, _)| decoded == slot) {
            self.cut_decoded(topic, partition);
        }
        Ok(())
    }

    /// Stops reading a topic.
    pub fn unassign(&mut self, topic: &str) {
        let gone = self.shared.state.lock().unassign(topic);
        self.forget(&gone);
    }

    /// Continues to read an assigned partition from `to`. Drops prefetched records.
    ///
    /// # Errors
    /// If the partition is not assigned, or no owner responded within the operation timeout.
    pub async fn seek(&mut self, topic: &str, partition: PartitionIndex, to: StartAt) -> Result<(), ClientError> {
        if self.shared.state.lock().slot(topic, partition).is_none() {
            return Err(ClientError::NothingAssigned);
        }
        self.start_at(&topic.into(), None, &[partition], to).await
    }

    /// Seeks in all assigned partitions of a topic, like [`seek`](Self::seek).
    ///
    /// # Errors
    /// If no partition of the topic is assigned, or no owner responded within the operation timeout.
    pub async fn seek_all(&mut self, topic: &str, to: StartAt) -> Result<(), ClientError> {
        let partitions = self.shared.state.lock().partitions_of(topic);
        if partitions.is_empty() {
            return Err(ClientError::NothingAssigned);
        }
        self.start_at(&topic.into(), None, &partitions, to).await
    }

    /// Returns the position of an assigned partition. The next record has this offset or a higher one.
    #[must_use]
    pub fn position(&self, topic: &str, partition: PartitionIndex) -> Option<Offset> {
        let slot = self.shared.state.lock().slot(topic, partition)?;
        self.positions.get(slot).copied()
    }

    /// Stops reading one partition. Drops its prefetched records.
    pub(crate) fn release(&mut self, topic: &str, partition: PartitionIndex) {
        let gone = self.shared.state.lock().release(topic, partition);
        self.forget(gone.as_slice());
        self.shared.wake.notify_one();
    }

    /// Reads partitions from `start` on. With a `topic_id`, only the topic with that id is read
    /// ([`FetchState::assign`]).
    pub(crate) async fn start_at(
        &mut self,
        topic: &Arc<str>,
        topic_id: Option<TopicId>,
        partitions: &[PartitionIndex],
        start: StartAt,
    ) -> Result<(), ClientError> {
        let offsets = match (start.spec(), start) {
            (None, StartAt::Offset(offset)) => vec![offset; partitions.len()],
            (spec, _) => {
                let spec = spec.unwrap_or(OffsetSpec::Latest);
                let wanted: Vec<_> = partitions.iter().map(|partition| (*partition, spec)).collect();
                self.shared.list_offsets(topic, &wanted).await?
            }
        };
        self.move_to(topic, topic_id, partitions.iter().copied().zip(offsets));
        Ok(())
    }

    fn move_to(
        &mut self,
        topic: &Arc<str>,
        topic_id: Option<TopicId>,
        starts: impl Iterator<Item = (PartitionIndex, Offset)>,
    ) {
        let mut slots = Vec::new();
        {
            let mut state = self.shared.state.lock();
            for (partition, offset) in starts {
                let slot = state.assign(topic, topic_id, partition, offset);
                if self.positions.len() <= slot {
                    self.positions.resize(slot + 1, Offset::ZERO);
                }
                self.positions[slot] = offset;
                slots.push(slot);
            }
        }
        self.forget(&slots);
        self.shared.wake.notify_one();
    }

    /// Drops the decoded records and the stops of partitions.
    fn forget(&mut self, slots: &[Slot]) {
        for slot in slots {
            self.stops.remove(slot);
        }
        if self.decoded_slot.is_some_and(|(slot, _)| slots.contains(&slot)) {
            self.decoded.clear();
            self.decoded_slot = None;
        }
    }

    /// Waits for the next record. Cancel-safe: no record is lost if the future is dropped.
    ///
    /// # Errors
    /// For a permanent error of one partition: its topic was deleted, its position is out of range, or a batch is
    /// damaged. The next call continues with the other partitions. The failed one continues after a seek.
    pub async fn next(&mut self) -> Result<ConsumedRecord, ClientError> {
        loop {
            if let Some(record) = self.pop() {
                return Ok(record);
            }
            self.wait_for_batch().await?;
        }
    }

    /// Like [`next`](Self::next), but returns `None` once no partition has a [stop](Self::stop_at) ahead. That needs no
    /// record just before the stop, which compaction may have removed.
    ///
    /// # Errors
    /// As for [`next`](Self::next).
    pub async fn next_before_stop(&mut self) -> Result<Option<ConsumedRecord>, ClientError> {
        while self.decoded.is_empty() && !self.stops.is_empty() {
            if !self.read_chunk(true)? {
                self.shared.arrived.notified().await;
            }
        }
        Ok(self.pop())
    }

    /// Returns up to `records_max` records that have arrived, and at least one. Waits for the first. Cancel-safe like
    /// [`next`](Self::next).
    ///
    /// # Errors
    /// As for [`next`](Self::next).
    pub async fn poll(&mut self, records_max: usize) -> Result<Vec<ConsumedRecord>, ClientError> {
        while self.decoded.is_empty() {
            self.wait_for_batch().await?;
        }
        let mut records = Vec::new();
        while records.len() < records_max.max(1) {
            match self.pop() {
                Some(record) => records.push(record),
                // The next call returns the error, after the records that were read before it.
                None => match self.read_chunk(false) {
                    Ok(true) => {}
                    Ok(false) | Err(_) => break,
                },
            }
        }
        Ok(records)
    }

    /// Returns whether a record can be returned without a wait.
    pub(crate) fn has_decoded(&self) -> bool {
        !self.decoded.is_empty()
    }

    #[inline]
    pub(crate) fn pop(&mut self) -> Option<ConsumedRecord> {
        let record = self.decoded.pop_front()?;
        if let Some((slot, end)) = self.decoded_slot {
            self.positions[slot] = if self.decoded.is_empty() { end } else { record.offset.next() };
        }
        Some(record)
    }

    async fn wait_for_batch(&mut self) -> Result<(), ClientError> {
        while self.decoded.is_empty() {
            if !self.read_chunk(true)? {
                self.shared.arrived.notified().await;
            }
        }
        Ok(())
    }

    /// Decodes the next prefetched batch. Returns `false` if there is none. With `errors`, returns pending errors
    /// first.
    pub(crate) fn read_chunk(&mut self, errors: bool) -> Result<bool, ClientError> {
        let (chunk, has_capacity) = {
            let mut state = self.shared.state.lock();
            if state.is_empty() {
                return Err(ClientError::NothingAssigned);
            }
            if errors && let Some(error) = state.take_error() {
                return Err(error);
            }
            match state.take_chunk() {
                Some(taken) => taken,
                None => return Ok(false),
            }
        };
        if has_capacity {
            self.shared.wake.notify_one();
        }
        let topic = &chunk.topic;
        let partition = chunk.partition;
        let read = if chunk.batch.is_empty() {
            Ok(())
        } else {
            read_batch(&chunk.batch, chunk.from, topic, partition, &mut self.decoded)
        };
        if let Err(source) = read {
            let topic = topic.to_string();
            let error = ClientError::Corrupt { topic, partition, offset: chunk.from, source };
            self.shared.state.lock().damaged(&chunk, error.clone());
            return if errors { self.read_chunk(true) } else { Err(error) };
        }
        self.decoded_slot = Some((chunk.slot, chunk.end));
        if self.decoded.is_empty() {
            // The batch is hidden or a placeholder batch, or all its records are below the position.
            self.positions[chunk.slot] = chunk.end;
        }
        self.cut_decoded(topic, partition);
        Ok(true)
    }

    /// If the decoded batch reaches the stop of its partition, drops the later records and ends the fetches.
    fn cut_decoded(&mut self, topic: &str, partition: PartitionIndex) {
        let Some((slot, end)) = self.decoded_slot else { return };
        let Some(&stop) = self.stops.get(&slot).filter(|stop| end >= **stop) else { return };
        self.stops.remove(&slot);
        self.decoded.retain(|record| record.offset < stop);
        self.decoded_slot = Some((slot, stop));
        self.shared.state.lock().release(topic, partition);
        // The dropped batches may have filled the buffer.
        self.shared.wake.notify_one();
    }
}

fn check_partitions(topic: &Topic, mut partitions: impl Iterator<Item = PartitionIndex>) -> Result<(), ClientError> {
    let Some(partition) = partitions.find(|partition| !topic.has(*partition)) else { return Ok(()) };
    Err(ClientError::UnknownPartition { topic: topic.name.to_string(), partition, count: topic.partition_count() })
}

#[cfg(test)]
mod tests;
