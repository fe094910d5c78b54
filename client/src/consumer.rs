//! The public interface to consume. This module owns the order of the returned records and the positions. The fetch
//! state owns the prefetched batches, and the fetcher sends the requests.

use std::collections::{HashMap, VecDeque};
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use futures_util::Stream;
use ouzel_protocol::{Offset, OffsetSpec, PartitionIndex, TopicId};

use crate::cluster::Cluster;
use crate::config::{ConsumerConfig, Partitions, StartAt};
use crate::consumed::{BatchReader, ConsumedRecord};
use crate::error::ClientError;
use crate::fetch_state::{Chunk, FetchState, Slot};
use crate::fetcher::{self, Shared};
use crate::metadata::Topic;
use crate::statistics::ConsumerStatistics;
use crate::topic_partition::TopicPartition;
use crate::unmarked::Marks;

/// A consumer that reads the partitions you assign to it, without joining a group or committing offsets. It takes one
/// batch from each partition in turn.
///
/// Every record from the start position onward is returned once, in order within its partition. Broker restarts,
/// partition reassignments and lost connections only cause a delay. [`recv`](Self::recv) keeps waiting while no broker
/// is reachable, so wrap it in a timeout if you need a limit.
///
/// Transaction markers take up offsets, but are never returned. [`ConsumerConfig::isolation`] decides whether you see
/// the records of open and aborted transactions.
///
/// # As a `Stream`
/// The stream yields the results of [`recv`](Self::recv), and `next` is cancel-safe too. An error in one partition does
/// not end it. It ends when every partition has reached its [stop offset](Self::stop_at), or after
/// [`ClientError::NothingAssigned`].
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
    /// The returned records that are not marked as done, by slot. `None` if marks do not count.
    pub(crate) unmarked: Option<HashMap<Slot, Marks>>,
    /// Number of returned records.
    records: u64,
    /// Set once the stream has reported that nothing is assigned.
    has_ended: bool,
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
        Consumer {
            shared,
            decoded: VecDeque::new(),
            decoded_slot: None,
            positions: Vec::new(),
            stops: HashMap::new(),
            unmarked: None,
            records: 0,
            has_ended: false,
        }
    }

    /// Assigns partitions of a topic, and reads them from `start`. The offsets are looked up before this returns, so
    /// with [`StartAt::Latest`] you get every record that is produced afterwards. Partitions that were already assigned
    /// move to `start`.
    ///
    /// # Errors
    /// Fails if the topic or a partition does not exist, or no leader responds within the operation timeout. The
    /// assignment then stays unchanged.
    ///
    /// # Cancel safety
    /// Cancel-safe: if you drop the future, the assignment and the positions stay as they were.
    pub async fn assign(&mut self, topic: &str, partitions: Partitions, start: StartAt) -> Result<(), ClientError> {
        let known = self.shared.cluster.fresh_topic(topic).await?;
        let partitions = match partitions {
            Partitions::All => (0..known.partition_count()).map(PartitionIndex).collect(),
            Partitions::Only(partitions) => partitions,
        };
        check_partitions(&known, partitions.iter().copied())?;
        self.start_at(&known.name, None, &partitions, start).await
    }

    /// Assigns partitions like [`assign`](Self::assign), but gives each its own start offset.
    ///
    /// # Errors
    /// Same as [`assign`](Self::assign).
    ///
    /// # Cancel safety
    /// Cancel-safe: if you drop the future, the assignment and the positions stay as they were.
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

    /// Sets a stop offset for an assigned partition, so that only the records before `stop` are returned. Seeking in
    /// the partition clears it.
    ///
    /// # Errors
    /// Fails if the partition is not assigned.
    pub fn stop_at(&mut self, topic_partition: &TopicPartition, stop: Offset) -> Result<(), ClientError> {
        let slot = self.slot(topic_partition)?;
        self.stops.insert(slot, stop);
        if self.positions[slot] >= stop {
            self.release(topic_partition);
        } else if self.decoded_slot.is_some_and(|(decoded, _)| decoded == slot) {
            self.cut_decoded(&topic_partition.topic, topic_partition.partition);
        }
        Ok(())
    }

    /// Stops reading a topic.
    pub fn unassign(&mut self, topic: &str) {
        let gone = self.shared.state.lock().unassign(topic);
        self.forget(&gone);
    }

    /// Moves an assigned partition to `to`, and discards its prefetched records.
    ///
    /// # Errors
    /// Fails if the partition is not assigned, or no leader responds within the operation timeout.
    ///
    /// # Cancel safety
    /// Cancel-safe: if you drop the future, the position does not change.
    pub async fn seek(&mut self, topic_partition: &TopicPartition, to: StartAt) -> Result<(), ClientError> {
        self.slot(topic_partition)?;
        self.start_at(&topic_partition.topic, None, &[topic_partition.partition], to).await
    }

    /// Moves all assigned partitions of a topic, like [`seek`](Self::seek).
    ///
    /// # Errors
    /// Fails if no partition of the topic is assigned, or no leader responds within the operation timeout.
    ///
    /// # Cancel safety
    /// Cancel-safe: if you drop the future, none of the positions changes.
    pub async fn seek_all(&mut self, topic: &str, to: StartAt) -> Result<(), ClientError> {
        let partitions = self.shared.state.lock().partitions_of(topic);
        if partitions.is_empty() {
            return Err(ClientError::NothingAssigned);
        }
        self.start_at(&topic.into(), None, &partitions, to).await
    }

    /// Returns the position of an assigned partition. The next record has this offset or a higher one.
    #[must_use]
    pub fn position(&self, topic_partition: &TopicPartition) -> Option<Offset> {
        self.positions.get(self.slot(topic_partition).ok()?).copied()
    }

    /// Returns the assigned partitions, including paused ones.
    #[must_use]
    pub fn assignment(&self) -> Vec<TopicPartition> {
        self.statistics().partitions.into_iter().map(|partition| partition.topic_partition).collect()
    }

    /// Pauses a partition until you call [`resume`](Self::resume), even if you seek in the meantime. Its prefetched
    /// records are discarded, so a paused partition uses no memory.
    ///
    /// # Errors
    /// Fails if the partition is not assigned.
    pub fn pause(&mut self, topic_partition: &TopicPartition) -> Result<(), ClientError> {
        let slot = self.slot(topic_partition)?;
        let mut state = self.shared.state.lock();
        let mut unread = None;
        if let Some((_, end)) = self.decoded_slot.take_if(|(decoded, _)| *decoded == slot) {
            unread = self.decoded.front().map(|record| record.offset);
            self.decoded.clear();
            // The dropped batch had reached the stop of the partition, which now lies ahead again.
            if unread.is_some() && state.is_released(slot) {
                self.stops.insert(slot, end);
            }
        }
        state.pause(slot, unread);
        self.shared.wake.notify_one();
        Ok(())
    }

    /// Resumes a paused partition at its position.
    ///
    /// # Errors
    /// Fails if the partition is not assigned.
    pub fn resume(&mut self, topic_partition: &TopicPartition) -> Result<(), ClientError> {
        let slot = self.slot(topic_partition)?;
        self.shared.state.lock().resume(slot);
        self.shared.wake.notify_one();
        Ok(())
    }

    /// Returns the record and byte counts, each partition's lag, and the error that is being retried, if any.
    #[must_use]
    pub fn statistics(&self) -> ConsumerStatistics {
        self.shared.state.lock().statistics(self.records, &self.positions)
    }

    /// Returns the offset before which all records of a partition are done.
    pub(crate) fn done_position(&self, at: &TopicPartition) -> Option<Offset> {
        let slot = self.slot(at).ok()?;
        let unmarked = self.unmarked.as_ref().and_then(|unmarked| unmarked.get(&slot)?.first());
        unmarked.or(self.positions.get(slot).copied())
    }

    fn slot(&self, at: &TopicPartition) -> Result<Slot, ClientError> {
        self.shared.state.lock().slot(&at.topic, at.partition).ok_or_else(|| at.not_assigned())
    }

    /// Stops reading one partition. Drops its prefetched records.
    pub(crate) fn release(&mut self, at: &TopicPartition) {
        let gone = self.shared.state.lock().release(&at.topic, at.partition);
        self.forget(gone.as_slice());
        if let (Some(unmarked), Some(slot)) = (&mut self.unmarked, gone) {
            unmarked.remove(&slot);
        }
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

    /// Reads partitions from these offsets on.
    pub(crate) fn move_to(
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
                if let Some(marks) = self.unmarked.as_mut().and_then(|unmarked| unmarked.get_mut(&slot)) {
                    marks.seek(offset);
                }
                slots.push(slot);
            }
        }
        self.has_ended = false;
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

    /// Waits for the next record.
    ///
    /// # Errors
    /// Fails with [`ClientError::NothingAssigned`] if there are no partitions to read. Also fails if a partition has a
    /// permanent error, for example because its topic was deleted, its position is out of range or a batch is corrupt.
    /// The next call then continues with the other partitions, and the failed one resumes after you seek.
    ///
    /// # Cancel safety
    /// Cancel-safe: dropping the future never loses a record.
    pub async fn recv(&mut self) -> Result<ConsumedRecord, ClientError> {
        poll_fn(|context| self.poll_recv(context)).await
    }

    /// Waits for the next record like [`recv`](Self::recv), but returns `None` once all [stop offsets](Self::stop_at)
    /// have been reached. This works even if compaction has removed the last record before a stop offset.
    ///
    /// # Errors
    /// Same as [`recv`](Self::recv).
    ///
    /// # Cancel safety
    /// Cancel-safe: dropping the future never loses a record.
    pub async fn recv_before_stop(&mut self) -> Result<Option<ConsumedRecord>, ClientError> {
        while self.decoded.is_empty() && !self.stops.is_empty() {
            poll_fn(|context| self.poll_chunk(context)).await?;
        }
        Ok(self.pop())
    }

    /// Waits for at least one record, and returns up to `records_max` of those that have arrived.
    ///
    /// # Errors
    /// Same as [`recv`](Self::recv).
    ///
    /// # Cancel safety
    /// Cancel-safe: dropping the future never loses a record.
    pub async fn poll(&mut self, records_max: usize) -> Result<Vec<ConsumedRecord>, ClientError> {
        let first = self.recv().await?;
        Ok(self.with_arrived(first, records_max))
    }

    /// Returns `first` and the records that need no wait, up to `records_max` in all.
    pub(crate) fn with_arrived(&mut self, first: ConsumedRecord, records_max: usize) -> Vec<ConsumedRecord> {
        let mut records = vec![first];
        while records.len() < records_max {
            match self.pop() {
                Some(record) => records.push(record),
                // The next call returns the error, after the records that were read before it.
                None => match self.read_chunk(false) {
                    Ok(true) => {}
                    Ok(false) | Err(_) => break,
                },
            }
        }
        records
    }

    /// Returns whether a record can be returned without a wait.
    pub(crate) fn has_decoded(&self) -> bool {
        !self.decoded.is_empty()
    }

    #[inline]
    pub(crate) fn pop(&mut self) -> Option<ConsumedRecord> {
        let mut record = self.decoded.pop_front()?;
        self.records += 1;
        if let Some((slot, end)) = self.decoded_slot {
            self.positions[slot] = if self.decoded.is_empty() { end } else { record.offset.next() };
            if let Some(unmarked) = &mut self.unmarked {
                let unmarked = &unmarked.entry(slot).or_default().current;
                unmarked.push(record.offset);
                record.unmarked.0 = Some(unmarked.clone());
            }
        }
        Some(record)
    }

    fn poll_recv(&mut self, context: &mut Context<'_>) -> Poll<Result<ConsumedRecord, ClientError>> {
        loop {
            if let Some(record) = self.pop() {
                return Poll::Ready(Ok(record));
            }
            ready!(self.poll_chunk(context))?;
        }
    }

    /// Waits until a batch was read. The batch may contain no records.
    pub(crate) fn poll_chunk(&mut self, context: &mut Context<'_>) -> Poll<Result<(), ClientError>> {
        self.shared.arrived.register(context.waker());
        if self.read_chunk(true)? { Poll::Ready(Ok(())) } else { Poll::Pending }
    }

    /// Decodes the next prefetched batch. Returns `false` if there is none. With `errors`, returns pending errors
    /// first.
    fn read_chunk(&mut self, errors: bool) -> Result<bool, ClientError> {
        let (mut chunk, has_capacity) = {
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

        match self.decode(&chunk) {
            Ok(None) => {}
            Ok(Some(rest)) => {
                self.shared.state.lock().put_back(Chunk { from: rest, ..chunk.clone() });
                chunk.end = rest;
            }
            Err(error) => {
                self.shared.state.lock().damaged(&chunk, error.clone());
                return if errors { self.read_chunk(true) } else { Err(error) };
            }
        }

        self.decoded_slot = Some((chunk.slot, chunk.end));
        if self.decoded.is_empty() {
            // The batch is hidden or a placeholder batch, or all its records are below the position.
            self.positions[chunk.slot] = chunk.end;
        }
        self.cut_decoded(&chunk.topic, chunk.partition);
        Ok(true)
    }

    /// Decodes as much of a batch as the client's limit allows. Returns the offset of the first record that is left.
    fn decode(&mut self, chunk: &Chunk) -> Result<Option<Offset>, ClientError> {
        if chunk.batch.is_empty() {
            return Ok(None);
        }
        let mut reader = BatchReader::new(self.shared.cluster.config.decoded_bytes_max);
        let at = (&chunk.topic, chunk.partition, chunk.from);
        reader.read_batch(&chunk.batch, at, |offset| offset >= chunk.from, &mut self.decoded)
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

impl Stream for Consumer {
    type Item = Result<ConsumedRecord, ClientError>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        match self.poll_recv(context) {
            Poll::Ready(Err(ClientError::NothingAssigned)) if std::mem::replace(&mut self.has_ended, true) => {
                Poll::Ready(None)
            }
            Poll::Pending if self.shared.state.lock().assigned_slots().next().is_none() => Poll::Ready(None),
            polled => polled.map(Some),
        }
    }
}

fn check_partitions(topic: &Topic, mut partitions: impl Iterator<Item = PartitionIndex>) -> Result<(), ClientError> {
    let Some(partition) = partitions.find(|partition| !topic.has(*partition)) else { return Ok(()) };
    Err(ClientError::UnknownPartition { topic: topic.name.to_string(), partition, count: topic.partition_count() })
}

#[cfg(test)]
mod tests;
