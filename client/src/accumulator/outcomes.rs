//! The outcomes of requests: a batch is settled, retried or given up, and a producer id is assigned or refused. Pure.

use std::sync::Arc;
use std::time::Instant;

use ouzel_protocol::{ErrorCode, LeaderEpoch, Offset, PartitionIndex, ProducerIdentity};

use super::last_error::{LastError, is_unanswered};
use super::{Accumulator, AcknowledgedEnd, Batch, InFlightBatch, QueueKey, QueueState, SPARE_BUILDERS};
use crate::delivery::BatchAck;
use crate::error::ClientError;

impl Accumulator {
    /// Takes back a batch with its result. The batch is settled, or waits for a retry.
    pub(crate) fn returned(
        &mut self,
        sending: InFlightBatch,
        result: Result<BatchAck, ClientError>,
        now: Instant,
        jitter: f64,
    ) {
        self.check_for_loss(&sending, &result);
        let InFlightBatch { key, mut batch, .. } = sending;
        self.queue(key).away = None;
        self.queue(key).state = QueueState::Idle;
        let result = self.judge_sequence(key, &mut batch, result);
        match result {
            // The delivery timeout cut this attempt short, whether or not there are retries left.
            Err(error) if is_unanswered(&error) && batch.deadline <= now => {
                self.statistics.last_error = Some(self.note_error(key, &batch, error, now).clone());
                let error = self.delivery_timeout(key, &batch);
                self.give_up(key, batch, error);
                self.ready_if_waiting(key);
            }
            Err(error) if is_worth_a_retry(&error, &batch) && batch.attempts < self.config.retries => {
                tracing::debug!(topic = %sending.topic, partition = %key.partition, %error, attempts = batch.attempts, "produce failed, trying again");
                batch.attempts += 1;
                self.statistics.retries += 1;
                self.statistics.last_error = Some(error.clone());
                self.note_error(key, &batch, error, now);
                let at = now + self.backoff.delay(batch.attempts, jitter);
                if batch.deadline <= at {
                    let error = self.delivery_timeout(key, &batch);
                    self.give_up(key, batch, error);
                    self.ready_if_waiting(key);
                } else {
                    let queue = self.queue(key);
                    queue.closed.push_front(batch);
                    queue.state = QueueState::Backoff(at);
                    self.retries.insert((at, key));
                }
            }
            Err(error) => {
                self.give_up(key, batch, error);
                self.ready_if_waiting(key);
            }
            result => {
                self.queue(key).last_error = None;
                self.settle(batch, result);
                self.ready_if_waiting(key);
            }
        }
    }

    /// Reports a loss if the result of a batch shows that the partition is missing records that it has acknowledged.
    fn check_for_loss(&mut self, sending: &InFlightBatch, result: &Result<BatchAck, ClientError>) {
        // A gap in a transaction fails that transaction.
        if self.identities.is_transactional {
            return;
        }
        let acknowledged = &mut self.queue(sending.key).acknowledged;
        let lost_end = match result {
            Ok(ack) => acknowledged.note(sending.topic_id, *ack, sending.batch.records),
            // Only one batch is in flight, and a failed one ends its epoch, so the gap is in acknowledged batches. A
            // broker that has merely forgotten the producer accepts any sequence.
            Err(error) if error.code() == Some(ErrorCode::OutOfOrderSequence) => {
                acknowledged.take_end(sending.topic_id)
            }
            Err(_) => None,
        };
        let Some(end) = lost_end else { return };

        let error = ClientError::RecordsLost { topic: sending.topic.to_string(), partition: sending.partition, end };
        self.first_error.get_or_insert_with(|| error.clone());
        self.statistics.last_loss = Some(error.clone());
        self.unreported_loss = Some(error);
    }

    /// Returns the acknowledgements that came before the fsync, with their topics and partitions.
    pub(crate) fn early_acks(&self) -> Vec<(Arc<str>, PartitionIndex, AcknowledgedEnd)> {
        let mut acks = Vec::new();
        for topic in &self.topics {
            for (partition, queue) in (0..).map(PartitionIndex).zip(&topic.queues) {
                acks.extend(queue.acknowledged.early().map(|end| (Arc::clone(&topic.name), partition, end)));
            }
        }
        acks
    }

    /// Records a failed attempt, and returns the error that now best explains why the batch is not delivered.
    fn note_error(&mut self, key: QueueKey, batch: &Batch, error: ClientError, now: Instant) -> &ClientError {
        let opened = batch.deadline - self.config.delivery_timeout;
        let slot = &mut self.queue(key).last_error;
        let last = match slot.take() {
            Some(last) if last.at >= opened && is_unanswered(&error) => {
                LastError { has_unanswered_retry: true, ..*last }
            }
            _ => LastError { error, at: now, has_unanswered_retry: false },
        };
        &slot.insert(Box::new(last)).error
    }

    /// Interprets an error code about the sequence of the batch.
    fn judge_sequence(
        &mut self,
        key: QueueKey,
        batch: &mut Batch,
        result: Result<BatchAck, ClientError>,
    ) -> Result<BatchAck, ClientError> {
        let Some(code) = result.as_ref().err().and_then(ClientError::code).filter(|_| batch.stamp.is_some()) else {
            return result;
        };
        match code {
            // The batch is in the log, but so far back that the broker no longer knows its offset.
            ErrorCode::DuplicateSequence => {
                Ok(BatchAck { base_offset: Offset::MAX, leader_epoch: LeaderEpoch::NONE, durability: None })
            }
            // A transaction keeps its producer id and epoch. The batch fails, and the transaction aborts.
            _ if self.identities.is_transactional => result,
            // Only one batch is in flight, so all earlier ones were acknowledged. The broker has lost them or forgotten
            // the producer. This batch is not in the log, or it would be a duplicate. It is sent again, as the first of
            // a new epoch.
            ErrorCode::OutOfOrderSequence | ErrorCode::UnknownProducerId => {
                let queue = &self.topics[key.topic].queues[key.partition.0 as usize];
                self.identities.leave(&queue.numbering);
                batch.stamp = None;
                result
            }
            // Another producer uses our id, so we need a new one.
            ErrorCode::InvalidProducerEpoch | ErrorCode::ProducerFenced => {
                self.identities.current = None;
                result
            }
            _ => result,
        }
    }

    /// Fails a batch for good. If it was ever sent, the sequence of its partition cannot continue.
    pub(super) fn give_up(&mut self, key: QueueKey, batch: Batch, error: ClientError) {
        if batch.stamp.is_some() {
            let queue = &self.topics[key.topic].queues[key.partition.0 as usize];
            self.identities.leave(&queue.numbering);
        }
        self.settle(batch, Err(error));
    }

    fn settle(&mut self, batch: Batch, result: Result<BatchAck, ClientError>) {
        let records = u64::from(batch.records);
        match &result {
            Ok(_) => {
                self.statistics.acknowledged += records;
                self.statistics.batches += 1;
                self.statistics.bytes += batch.estimate_bytes as u64;
                self.statistics.last_error = None;
            }
            Err(error) => {
                self.statistics.failed += records;
                self.first_error.get_or_insert_with(|| error.clone());
                if self.identities.is_transactional {
                    self.transaction_error.get_or_insert_with(|| error.clone());
                }
            }
        }
        self.batches -= 1;
        self.statistics.buffered_bytes -= batch.reserved_bytes;
        self.freed_bytes += batch.reserved_bytes;
        batch.completion.complete(result);
        if self.config.reuses_builders && self.spare.len() < SPARE_BUILDERS {
            let mut builder = batch.builder;
            builder.clear();
            self.spare.push(builder);
        }
    }

    /// Counts a record that has failed before it was in a batch, and whose caller does not wait for it.
    pub(crate) fn refused(&mut self, error: ClientError) {
        self.statistics.failed += 1;
        self.first_error.get_or_insert(error);
    }

    /// Fails ready batches whose delivery timeout has passed.
    pub(super) fn give_up_overdue(&mut self, now: Instant) {
        for key in std::mem::take(&mut self.ready) {
            if self.head(key, now).is_some() {
                self.ready.push_back(key);
            }
        }
    }

    /// Returns whether the caller must request a producer id now. The caller must then call `identified`,
    /// `not_identified` or `identity_refused`.
    pub(crate) fn asks_for_identity(&mut self) -> bool {
        let asks = self.wants_identity() && !self.identities.is_requested;
        self.identities.is_requested |= asks;
        asks
    }

    /// Returns whether a batch still waits for a producer id.
    pub(crate) fn wants_identity(&self) -> bool {
        self.identities.is_missing() && !self.ready.is_empty()
    }

    /// Sets the producer id and epoch that a broker has assigned.
    pub(crate) fn identified(&mut self, identity: ProducerIdentity) {
        self.identities.current = Some(identity);
        self.identities.is_requested = false;
    }

    /// Makes all further batches a part of the transaction with this identity. Earlier batches must be settled.
    pub(crate) fn begin_epoch(&mut self, identity: ProducerIdentity) {
        assert_eq!(self.batches, 0, "a batch belongs to the epoch in which its records were taken");
        self.identities.is_transactional = true;
        self.identities.current = Some(identity);
        self.first_error = None;
        self.transaction_error = None;
    }

    /// Fails the batches of the present transaction instead of sending them, and refuses its further records.
    pub(crate) fn discard(&mut self, error: ClientError) {
        self.transaction_error.get_or_insert(error);
        self.close_all();
    }

    /// Ends the request for a producer id, because no batch waits for one.
    pub(crate) fn not_identified(&mut self) {
        self.identities.is_requested = false;
    }

    /// Fails all batches that wait for a producer id, because no broker will assign one.
    pub(crate) fn identity_refused(&mut self, error: &ClientError) {
        self.identities.is_requested = false;
        for key in std::mem::take(&mut self.ready) {
            while let Some(batch) = self.queue(key).closed.pop_front() {
                self.give_up(key, batch, error.clone());
            }
            self.queue(key).state = QueueState::Idle;
            self.close_if_due(key);
        }
    }
}

fn is_worth_a_retry(error: &ClientError, batch: &Batch) -> bool {
    // A stamp that was removed is renewed by the next attempt.
    let sequence_lost = batch.stamp.is_none()
        && matches!(error.code(), Some(ErrorCode::OutOfOrderSequence | ErrorCode::UnknownProducerId));
    error.is_retriable() || sequence_lost
}
