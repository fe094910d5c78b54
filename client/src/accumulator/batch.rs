//! Closed batches, and the requests that contain them. This module builds the bytes of a batch. The accumulator owns
//! the queues.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use ouzel_protocol::producer::restamp;
use ouzel_protocol::{BatchBuilder, BatchError, PartitionIndex, ProducerStamp, TopicId};

use super::QueueKey;
use crate::address::Address;
use crate::delivery::Completion;

/// A closed batch, which takes no more records.
#[derive(Debug)]
pub(crate) struct Batch {
    /// Holds the records until the batch is built. Then it is empty and kept for another batch.
    pub(super) builder: BatchBuilder,
    pub(super) built: Option<Bytes>,
    pub(super) completion: Arc<Completion>,
    /// Bytes of the producer's buffer that the records use.
    pub(super) reserved_bytes: usize,
    pub(super) estimate_bytes: usize,
    pub(super) records: u32,
    /// The stamp by which the broker recognises the batch in every attempt. `None` before the first attempt, or without
    /// idempotence.
    pub(super) stamp: Option<ProducerStamp>,
    pub(super) built_stamp: Option<ProducerStamp>,
    pub(super) is_transactional: bool,
    pub(super) deadline: Instant,
    pub(super) attempts: u32,
}

impl Batch {
    /// Returns the bytes of the batch. The first call compresses the records, which is expensive, so it happens outside
    /// of the accumulator's lock. After an error the batch is lost and must not be sent.
    pub(crate) fn build(&mut self) -> Result<Bytes, BatchError> {
        if let Some(built) = self.built.take() {
            let built = match self.stamp {
                Some(stamp) if self.built_stamp != Some(stamp) => {
                    let mut anew = built.to_vec();
                    restamp(&mut anew, stamp);
                    self.built_stamp = Some(stamp);
                    Bytes::from(anew)
                }
                _ => built,
            };
            self.built = Some(built.clone());
            return Ok(built);
        }
        if let Some(stamp) = self.stamp {
            let (id, epoch, sequence) = stamp.to_wire();
            self.builder.set_producer(id, epoch, sequence);
            self.built_stamp = Some(stamp);
        }
        if self.is_transactional {
            self.builder.set_transactional();
        }
        let mut out = Vec::with_capacity(self.estimate_bytes);
        self.builder.build_into(&mut out)?;
        let built = Bytes::from(out);
        self.built = Some(built.clone());
        Ok(built)
    }
}

/// A batch in flight, with its destination.
#[derive(Debug)]
pub(crate) struct InFlightBatch {
    pub(crate) key: QueueKey,
    pub(crate) topic: Arc<str>,
    pub(crate) topic_id: TopicId,
    pub(crate) partition: PartitionIndex,
    pub(crate) batch: Batch,
}

/// The batches of one request.
#[derive(Debug)]
pub(crate) struct Dispatch {
    /// The address of the owner. `None` if no owner is known: the request then goes to any broker.
    pub(crate) owner: Option<Address>,
    pub(crate) batches: Vec<InFlightBatch>,
    /// The earliest delivery deadline of the batches.
    pub(crate) deadline: Instant,
    pub(super) bytes: usize,
}

impl Dispatch {
    /// Returns the time limit of the request: the time until the first of its batches expires.
    pub(crate) fn time_left(&self, now: Instant) -> Duration {
        self.deadline.saturating_duration_since(now)
    }
}
