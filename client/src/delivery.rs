//! The future of a produced record. All records of a batch share one result and one list of waiting tasks, so a batch
//! needs one allocation and a record none. This module does not know how a batch is sent.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use ouzel_protocol::{Durability, LeaderEpoch, Offset, PartitionIndex};
use parking_lot::Mutex;

use crate::error::ClientError;

/// The position of a delivered record in the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct RecordMetadata {
    /// The partition that the record was written to.
    pub partition: PartitionIndex,
    /// The record's offset. It is unknown with acks 0, or if the broker only knows that the record is somewhere in the
    /// log, and is then [`Offset::MAX`] or above.
    pub offset: Offset,
    /// The epoch of the leader that appended the record. [`LeaderEpoch::NONE`] with acks 0.
    pub leader_epoch: LeaderEpoch,
    /// The durability level that the record had reached when it was acknowledged, or `None` if its offset is unknown.
    pub durability: Option<Durability>,
}

/// The broker's acknowledgement of a whole batch.
#[derive(Debug, Clone, Copy)]
pub(crate) struct BatchAck {
    pub(crate) base_offset: Offset,
    pub(crate) leader_epoch: LeaderEpoch,
    pub(crate) durability: Option<Durability>,
}

/// The result of one batch, with the tasks that wait for it.
#[derive(Debug)]
pub(crate) struct Completion {
    partition: PartitionIndex,
    state: Mutex<State>,
}

#[derive(Debug)]
enum State {
    Waiting(Vec<Waker>),
    Done(Result<BatchAck, ClientError>),
}

impl Completion {
    pub(crate) fn new(partition: PartitionIndex) -> Arc<Completion> {
        Arc::new(Completion { partition, state: Mutex::new(State::Waiting(Vec::new())) })
    }

    /// Sets the result of the batch and wakes the waiting tasks. Later calls have no effect.
    pub(crate) fn complete(&self, result: Result<BatchAck, ClientError>) {
        let waiting = {
            let mut state = self.state.lock();
            let State::Waiting(wakers) = &mut *state else { return };
            let waiting = std::mem::take(wakers);
            *state = State::Done(result);
            waiting
        };
        waiting.into_iter().for_each(Waker::wake);
    }

    /// Returns the future of the record at `index` in the batch.
    pub(crate) fn delivery(self: &Arc<Self>, index: u32) -> Delivery {
        Delivery { completion: Arc::clone(self), index, slot: None }
    }
}

/// A future that resolves when a record has been acknowledged or has failed. Dropping it does not cancel the record,
/// and [`Producer::flush`](crate::Producer::flush) still reports a failure.
#[derive(Debug)]
pub struct Delivery {
    completion: Arc<Completion>,
    index: u32,
    /// The index of this future's waker in the list of wakers.
    slot: Option<usize>,
}

impl Delivery {
    /// Returns whether the record is the first in its batch. A batch's records succeed or fail together.
    #[must_use]
    pub fn is_first_in_batch(&self) -> bool {
        self.index == 0
    }

    /// Returns the partition that the record is being sent to.
    #[must_use]
    pub fn partition(&self) -> PartitionIndex {
        self.completion.partition
    }
}

impl Clone for Delivery {
    fn clone(&self) -> Delivery {
        // The clone needs a waker of its own.
        self.completion.delivery(self.index)
    }
}

impl Future for Delivery {
    type Output = Result<RecordMetadata, ClientError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let this = &mut *self;
        let mut state = this.completion.state.lock();
        match &mut *state {
            State::Done(Ok(ack)) => Poll::Ready(Ok(RecordMetadata {
                partition: this.completion.partition,
                offset: ack.base_offset.0.checked_add(this.index.into()).map_or(Offset::MAX, Offset),
                leader_epoch: ack.leader_epoch,
                durability: ack.durability,
            })),
            State::Done(Err(error)) => Poll::Ready(Err(error.clone())),
            State::Waiting(wakers) => {
                match this.slot.and_then(|slot| wakers.get_mut(slot)) {
                    Some(waker) => waker.clone_from(context.waker()),
                    None => {
                        this.slot = Some(wakers.len());
                        wakers.push(context.waker().clone());
                    }
                }
                Poll::Pending
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ack(base_offset: u64) -> BatchAck {
        let durability = Some(Durability::Disk);
        BatchAck { base_offset: Offset(base_offset), leader_epoch: LeaderEpoch(1), durability }
    }

    #[tokio::test]
    async fn every_record_of_a_batch_gets_its_own_offset() {
        let completion = Completion::new(PartitionIndex(3));
        let deliveries: Vec<Delivery> = (0..3).map(|index| completion.delivery(index)).collect();
        let waiting = tokio::spawn(async move {
            let mut offsets = Vec::new();
            for delivery in deliveries {
                offsets.push(delivery.await.unwrap().offset.0);
            }
            offsets
        });
        tokio::task::yield_now().await;
        completion.complete(Ok(ack(100)));
        assert_eq!(waiting.await.unwrap(), [100, 101, 102]);
    }

    #[tokio::test]
    async fn the_first_result_counts() {
        let completion = Completion::new(PartitionIndex(0));
        completion.complete(Err(ClientError::Closed));
        completion.complete(Ok(ack(1)));
        assert!(matches!(completion.delivery(0).await, Err(ClientError::Closed)));
    }
}
