//! Records that wait to be sent. The accumulator decides which batch a record joins, when a batch may be sent, which
//! batches share a request, and what happens after the response. It keeps the order: a partition has one batch in
//! flight, and its batches never overtake each other. Pure: no clock (`now` is an argument), no socket, no task.

mod acknowledged;
mod batch;
mod identity;
mod last_error;
mod outcomes;

use std::collections::{BTreeSet, HashMap, VecDeque};
use std::sync::Arc;
use std::time::Instant;

use ouzel_protocol::limits::BATCH_BYTES_MAX;
use ouzel_protocol::{BatchBuilder, PartitionIndex};

use acknowledged::Acknowledged;
pub(crate) use acknowledged::AcknowledgedEnd;
pub(crate) use batch::{Batch, Dispatch, InFlightBatch};
use identity::{Identities, SequenceCounter};

use self::last_error::LastError;
use crate::address::Address;
use crate::backoff::Backoff;
use crate::config::{Acks, ProducerConfig};
use crate::delivery::{Completion, Delivery};
use crate::error::ClientError;
use crate::metadata::{MetadataImage, Topic, TopicState};
use crate::partitioner::PartitionerState;
use crate::record::Record;
use crate::statistics::ProducerStatistics;

/// Bytes of batches in one request, before compression. A single batch may exceed it. The smallest broker accepts
/// 4.25 MiB, and all batches of a larger request would fail.
const REQUEST_BYTES: usize = 4 * 1024 * 1024;
/// Partitions in one request at most.
const REQUEST_PARTITIONS: usize = 4096;
/// Builders that are kept for later batches.
const SPARE_BUILDERS: usize = 256;

/// The key of a partition's queue: the index of its topic, and the partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) struct QueueKey {
    topic: usize,
    partition: PartitionIndex,
}

#[derive(Debug)]
struct TopicQueues {
    name: Arc<str>,
    topic: Arc<Topic>,
    chooser: PartitionerState,
    queues: Vec<Queue>,
}

#[derive(Debug, Default)]
struct Queue {
    open: Option<OpenBatch>,
    closed: VecDeque<Batch>,
    state: QueueState,
    /// The result of the batch in flight, for [`Accumulator::outstanding`].
    away: Option<Arc<Completion>>,
    numbering: SequenceCounter,
    acknowledged: Acknowledged,
    /// Cleared when a batch is acknowledged. Boxed, because most partitions never have one.
    last_error: Option<Box<LastError>>,
}

/// The state of the first batch in a queue.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
enum QueueState {
    /// No closed batch waits.
    #[default]
    Idle,
    /// The queue is in `ready`, or parked because its owner has too many requests in flight.
    Ready,
    /// The first batch is in flight.
    Away,
    /// The first batch waits for its retry.
    Backoff(Instant),
}

#[derive(Debug)]
struct OpenBatch {
    builder: BatchBuilder,
    completion: Arc<Completion>,
    reserved_bytes: usize,
    opened: Instant,
    serial: u64,
    /// The linger has ended, but an earlier batch is in flight. This one grows until that one is settled.
    due: bool,
}

/// The result of [`Accumulator::push`].
#[derive(Debug)]
pub(crate) enum PushOutcome {
    /// The record is in a batch. `wake` says whether the sender must be woken.
    Accepted { delivery: Delivery, wake: bool },
    /// The topic is unknown. Add it first.
    UnknownTopic,
}

/// All batches of a producer that are not settled.
#[derive(Debug)]
pub(crate) struct Accumulator {
    config: ProducerConfig,
    backoff: Backoff,
    topics: Vec<TopicQueues>,
    by_name: HashMap<Arc<str>, usize>,
    ready: VecDeque<QueueKey>,
    /// The ends of the lingers of open batches. They are in order, because all batches have the same linger.
    lingering: VecDeque<(Instant, QueueKey, u64)>,
    retries: BTreeSet<(Instant, QueueKey)>,
    owners: HashMap<Option<Address>, OwnerState>,
    spare: Vec<BatchBuilder>,
    next_serial: u64,
    generation: u64,
    batches: usize,
    freed_bytes: usize,
    first_error: Option<ClientError>,
    /// A loss that the next record fails with, so that programs that never flush hear of it too.
    unreported_loss: Option<ClientError>,
    /// The reason why the present transaction cannot commit. No further batch of that transaction is sent.
    transaction_error: Option<ClientError>,
    statistics: ProducerStatistics,
    closed: bool,
    identities: Identities,
    seed: u64,
}

#[derive(Debug, Default)]
struct OwnerState {
    in_flight: usize,
    parked: Vec<QueueKey>,
}

impl Accumulator {
    pub(crate) fn new(config: ProducerConfig, backoff: Backoff, seed: u64) -> Accumulator {
        // With acks 0 nothing is ever sent again, so there are no repeated batches to recognise.
        let identities = Identities::new(config.idempotence && config.acks != Acks::Zero);
        Accumulator {
            identities,
            config,
            backoff,
            topics: Vec::new(),
            by_name: HashMap::new(),
            ready: VecDeque::new(),
            lingering: VecDeque::new(),
            retries: BTreeSet::new(),
            owners: HashMap::new(),
            spare: Vec::new(),
            next_serial: 0,
            generation: 0,
            batches: 0,
            freed_bytes: 0,
            first_error: None,
            unreported_loss: None,
            transaction_error: None,
            statistics: ProducerStatistics::default(),
            closed: false,
            seed,
        }
    }

    /// Adds a topic, or updates it.
    pub(crate) fn add_topic(&mut self, topic: &Arc<Topic>) {
        if let Some(index) = self.by_name.get(&topic.name) {
            self.topics[*index].replace(topic);
            return;
        }
        self.seed = self.seed.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut queues = TopicQueues {
            name: Arc::clone(&topic.name),
            topic: Arc::clone(topic),
            chooser: PartitionerState::new(self.seed),
            queues: Vec::new(),
        };
        queues.replace(topic);
        self.by_name.insert(Arc::clone(&topic.name), self.topics.len());
        self.topics.push(queues);
    }

    /// Updates owners, ids and partition counts from newer metadata.
    pub(crate) fn update(&mut self, image: &MetadataImage) {
        if image.generation == self.generation {
            return;
        }
        self.generation = image.generation;
        for queues in &mut self.topics {
            if let Some(TopicState::Known(topic)) = image.topic(&queues.name) {
                queues.replace(topic);
            }
        }
    }

    /// Adds a record to the open batch of its partition. This is the only copy of its bytes.
    pub(crate) fn push(
        &mut self,
        record: &Record<'_>,
        reserved_bytes: usize,
        wall_ms: i64,
        now: Instant,
    ) -> Result<PushOutcome, ClientError> {
        if self.closed {
            return Err(ClientError::Closed);
        }
        if let Some(error) = &self.transaction_error {
            return Err(error.clone());
        }
        if let Some(error) = self.unreported_loss.take() {
            return Err(error);
        }
        let Some(&topic) = self.by_name.get(&*record.topic) else {
            return Ok(PushOutcome::UnknownTopic);
        };
        let record_bytes = record.bytes();
        let key = QueueKey { topic, partition: self.choose(topic, record, record_bytes)? };
        let batch_bytes = self.config.batch_bytes;
        self.statistics.buffered_bytes += reserved_bytes;
        let mut wake = false;
        if self
            .queue(key)
            .open
            .as_ref()
            .is_some_and(|open| open.builder.bytes_estimate().saturating_add(record_bytes) > batch_bytes)
        {
            wake |= self.close_batch(key);
        }
        if self.queue(key).open.is_none() {
            wake |= self.open(key, now);
        }
        let open = self.queue(key).open.as_mut().expect("opened above");
        let index = open.builder.len();
        let timestamp = record.timestamp.unwrap_or(wall_ms);
        open.builder.push_with(timestamp, record.key.as_bytes(), record.value.as_bytes(), record.wire_headers());
        open.reserved_bytes += reserved_bytes;
        let delivery = open.completion.delivery(u32::try_from(index).unwrap_or(u32::MAX));
        if open.builder.bytes_estimate() >= batch_bytes {
            wake |= self.close_batch(key);
        }
        Ok(PushOutcome::Accepted { delivery, wake })
    }

    fn choose(&mut self, topic: usize, record: &Record<'_>, bytes: usize) -> Result<PartitionIndex, ClientError> {
        // 1 KiB covers the batch header and the few bytes that a codec may add.
        let bytes_max = (BATCH_BYTES_MAX - 1024).min(self.config.buffer_bytes);
        if bytes > bytes_max {
            return Err(ClientError::RecordTooLarge { bytes, bytes_max });
        }
        let queues = &mut self.topics[topic];
        let count = u32::try_from(queues.queues.len()).unwrap_or(u32::MAX);
        let partition = match record.partition {
            Some(partition) => partition,
            None => queues.chooser.choose(
                &self.config.partitioner,
                record.key.as_bytes(),
                record.value.as_bytes(),
                count,
                bytes,
                self.config.batch_bytes,
            ),
        };
        if partition.0 >= count {
            let topic = queues.name.to_string();
            return Err(ClientError::UnknownPartition { topic, partition, count });
        }
        Ok(partition)
    }

    fn queue(&mut self, key: QueueKey) -> &mut Queue {
        &mut self.topics[key.topic].queues[key.partition.0 as usize]
    }

    /// Opens a batch. Returns whether the sender has a new earliest deadline.
    fn open(&mut self, key: QueueKey, now: Instant) -> bool {
        let builder = self.spare.pop().unwrap_or_else(|| {
            let config = &self.config;
            BatchBuilder::new(config.dialect, config.compression, config.compression_level)
        });
        let serial = self.next_serial;
        self.next_serial += 1;
        self.batches += 1;
        self.queue(key).open = Some(OpenBatch {
            builder,
            completion: Completion::new(key.partition),
            reserved_bytes: 0,
            opened: now,
            serial,
            due: false,
        });
        let first = self.lingering.is_empty();
        self.lingering.push_back((now + self.config.linger, key, serial));
        first
    }

    /// Closes an open batch. Returns whether its queue became ready.
    fn close_batch(&mut self, key: QueueKey) -> bool {
        let delivery_timeout = self.config.delivery_timeout;
        let queue = &mut self.topics[key.topic].queues[key.partition.0 as usize];
        let Some(open) = queue.open.take() else { return false };
        queue.closed.push_back(Batch {
            estimate_bytes: open.builder.bytes_estimate(),
            records: u32::try_from(open.builder.len()).unwrap_or(u32::MAX),
            stamp: None,
            built_stamp: None,
            is_transactional: self.identities.is_transactional,
            builder: open.builder,
            built: None,
            completion: open.completion,
            reserved_bytes: open.reserved_bytes,
            deadline: open.opened + delivery_timeout,
            attempts: 0,
        });
        if queue.state == QueueState::Idle {
            queue.state = QueueState::Ready;
            self.ready.push_back(key);
            return true;
        }
        false
    }

    /// Closes every open batch before the end of its linger.
    pub(crate) fn close_all(&mut self) {
        for (_, key, serial) in std::mem::take(&mut self.lingering) {
            if self.queue(key).open.as_ref().is_some_and(|open| open.serial == serial) {
                self.close_batch(key);
            }
        }
        // Batches whose linger has ended are no longer in that list.
        for topic in 0..self.topics.len() {
            for partition in 0..self.topics[topic].queues.len() {
                let partition = PartitionIndex(u32::try_from(partition).unwrap_or(u32::MAX));
                self.close_batch(QueueKey { topic, partition });
            }
        }
    }

    /// Closes batches whose linger has ended, and makes batches ready whose backoff has ended.
    pub(crate) fn advance(&mut self, now: Instant) {
        while let Some(&(deadline, key, serial)) = self.lingering.front() {
            let queue = self.queue(key);
            let stale = queue.open.as_ref().is_none_or(|open| open.serial != serial);
            if !stale && deadline > now {
                break;
            }
            if !stale && queue.state == QueueState::Idle {
                self.close_batch(key);
            } else if let Some(open) = queue.open.as_mut().filter(|_| !stale) {
                open.due = true;
            }
            self.lingering.pop_front();
        }
        while let Some(&(at, key)) = self.retries.first() {
            if at > now {
                break;
            }
            self.retries.pop_first();
            self.queue(key).state = QueueState::Ready;
            self.ready.push_back(key);
        }
    }

    /// Returns the time at which [`advance`](Self::advance) must be called next.
    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        let linger = self.lingering.front().map(|(at, _, _)| *at);
        let retry = self.retries.first().map(|(at, _)| *at);
        linger.into_iter().chain(retry).min()
    }

    /// Takes the first batches of all ready queues and groups them into requests by owner. Respects the limit of
    /// requests in flight to each owner.
    pub(crate) fn take_ready(&mut self, now: Instant) -> Vec<Dispatch> {
        if self.identities.is_missing() {
            self.give_up_overdue(now);
            return Vec::new();
        }
        let mut full = Vec::new();
        let mut filling: HashMap<Option<Address>, Dispatch> = HashMap::new();
        while let Some(key) = self.ready.pop_front() {
            let Some((owner, bytes)) = self.head(key, now) else { continue };
            if self.identities.is_missing() {
                // No epoch was left after overdue batches were given up.
                self.ready.push_front(key);
                break;
            }
            if filling.get(&owner).is_some_and(|dispatch| {
                dispatch.bytes + bytes > REQUEST_BYTES || dispatch.batches.len() >= REQUEST_PARTITIONS
            }) {
                full.extend(filling.remove(&owner));
            }
            if !filling.contains_key(&owner) {
                let state = self.owners.entry(owner.clone()).or_default();
                if state.in_flight >= self.config.requests_in_flight {
                    state.parked.push(key);
                    continue;
                }
                state.in_flight += 1;
            }
            let sending = self.take_head(key);
            let deadline = sending.batch.deadline;
            let dispatch =
                filling.entry(owner.clone()).or_insert(Dispatch { owner, batches: Vec::new(), deadline, bytes: 0 });
            dispatch.bytes += bytes;
            dispatch.deadline = dispatch.deadline.min(deadline);
            dispatch.batches.push(sending);
        }
        full.extend(filling.into_values());
        full
    }

    /// Returns the owner and the size of a ready queue's first batch, or `None` if the queue has nothing to send.
    /// Batches whose delivery timeout has passed fail, and so do those of a failed transaction.
    fn head(&mut self, key: QueueKey, now: Instant) -> Option<(Option<Address>, usize)> {
        let has_failed = self.transaction_error.is_some();
        while self.queue(key).closed.front().is_some_and(|batch| has_failed || batch.deadline <= now) {
            let batch = self.queue(key).closed.pop_front().expect("looked at above");
            let error = self.transaction_error.clone().unwrap_or_else(|| self.delivery_timeout(key, &batch));
            self.give_up(key, batch, error);
        }
        let topic = &mut self.topics[key.topic];
        let queue = &mut topic.queues[key.partition.0 as usize];
        match queue.closed.front() {
            Some(batch) => Some((topic.topic.owner(key.partition).cloned(), batch.estimate_bytes)),
            None => {
                queue.state = QueueState::Idle;
                self.close_if_due(key);
                None
            }
        }
    }

    fn take_head(&mut self, key: QueueKey) -> InFlightBatch {
        let topic = &mut self.topics[key.topic];
        let queue = &mut topic.queues[key.partition.0 as usize];
        let mut batch = queue.closed.pop_front().expect("only queues with a head are taken from");
        if let (None, Some(identity)) = (batch.stamp, self.identities.current) {
            batch.stamp = Some(queue.numbering.stamp(identity, batch.records));
        }
        queue.state = QueueState::Away;
        queue.away = Some(Arc::clone(&batch.completion));
        InFlightBatch { key, topic: Arc::clone(&topic.name), topic_id: topic.topic.id, partition: key.partition, batch }
    }

    /// Counts the end of a request to `owner`. Queues that were parked because of it are ready again.
    pub(crate) fn request_done(&mut self, owner: &Option<Address>) {
        if let Some(state) = self.owners.get_mut(owner) {
            state.in_flight = state.in_flight.saturating_sub(1);
            self.ready.extend(state.parked.drain(..));
            if state.in_flight == 0 {
                self.owners.remove(owner);
            }
        }
    }

    fn ready_if_waiting(&mut self, key: QueueKey) {
        let queue = self.queue(key);
        if queue.closed.is_empty() {
            self.close_if_due(key);
        } else if queue.state == QueueState::Idle {
            queue.state = QueueState::Ready;
            self.ready.push_back(key);
        }
    }

    fn close_if_due(&mut self, key: QueueKey) {
        if self.queue(key).open.as_ref().is_some_and(|open| open.due) {
            self.close_batch(key);
        }
    }

    fn delivery_timeout(&self, key: QueueKey, batch: &Batch) -> ClientError {
        let opened = batch.deadline - self.config.delivery_timeout;
        let queue = &self.topics[key.topic].queues[key.partition.0 as usize];
        let last_error = match (&queue.last_error, &self.statistics.last_error) {
            (Some(last), _) if last.at >= opened => last.to_string(),
            (_, Some(error)) if self.identities.is_missing() => format!("cannot get a producer id: {error}"),
            _ => "the batch expired before it could be sent".to_owned(),
        };
        ClientError::DeliveryTimeout {
            topic: self.topics[key.topic].name.to_string(),
            partition: key.partition,
            after: self.config.delivery_timeout,
            last_error,
        }
    }

    /// Returns the number of acknowledged and failed records, and the reason for current retries.
    pub(crate) fn statistics(&self) -> ProducerStatistics {
        self.statistics.clone()
    }

    /// Records the reason why nothing can be sent now.
    pub(crate) fn obstructed(&mut self, error: ClientError) {
        self.statistics.last_error = Some(error);
    }

    /// Returns the bytes of the buffer that were freed since the last call.
    pub(crate) fn take_freed(&mut self) -> usize {
        std::mem::take(&mut self.freed_bytes)
    }

    /// Returns the first failure since the last call.
    pub(crate) fn take_error(&mut self) -> Option<ClientError> {
        self.first_error.take()
    }

    /// Refuses further records and closes all open batches.
    pub(crate) fn close(&mut self) {
        self.closed = true;
        self.close_all();
    }

    /// Returns whether the accumulator is closed and all batches are settled.
    pub(crate) fn is_done(&self) -> bool {
        self.closed && self.batches == 0
    }

    /// Returns the results of all batches that are not settled.
    pub(crate) fn outstanding(&self) -> Vec<Arc<Completion>> {
        let queues = self.topics.iter().flat_map(|topic| &topic.queues);
        queues
            .flat_map(|queue| {
                let open = queue.open.iter().map(|open| &open.completion);
                let closed = queue.closed.iter().map(|batch| &batch.completion);
                queue.away.iter().chain(closed).chain(open).cloned()
            })
            .collect()
    }
}

impl TopicQueues {
    /// Updates the topic. The number of queues never falls: if a partition no longer exists, the broker refuses its
    /// batches.
    fn replace(&mut self, topic: &Arc<Topic>) {
        self.topic = Arc::clone(topic);
        let count = topic.owners.len().max(self.queues.len());
        self.queues.resize_with(count, Queue::default);
    }
}

#[cfg(test)]
mod tests;
