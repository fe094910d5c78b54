//! A record that is locked for the program, and the confirmation of its outcome.

use std::ops::Deref;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use ouzel_protocol::share::AcknowledgeType;
use ouzel_protocol::{ErrorCode, Offset};
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};

use super::locks::{LockId, Locks};
use crate::consumed::ConsumedRecord;
use crate::error::ClientError;
use crate::topic_partition::TopicPartition;

/// One delivery of a record from a [`Queue`](crate::Queue). It dereferences to its [`ConsumedRecord`].
///
/// The lock is renewed in the background for as long as the job and its queue exist, so put a timeout on work that
/// could hang. Dropping a job releases it. You can finish jobs in any order and from any task.
#[must_use = "a dropped job is released"]
pub struct Job(LockedRecord);

/// A future that resolves when the broker has stored a [`Job`]'s acknowledgement, or fails with
/// [`ClientError::Unconfirmed`]. Dropping it does not cancel the acknowledgement.
#[derive(Debug)]
pub struct Confirmation {
    at: TopicPartition,
    offset: Offset,
    result: oneshot::Receiver<ErrorCode>,
    /// Taken by the first poll, which tells the link that the program waits.
    locks: Option<Arc<SharedLocks>>,
}

/// A job that the program has not taken yet. The end of its session releases it, which causes no back-off.
pub(super) struct LockedRecord {
    pub(super) record: ConsumedRecord,
    pub(super) delivery_count: u16,
    pub(super) id: LockId,
    pub(super) locks: Arc<SharedLocks>,
}

/// The state that a link shares with its jobs.
#[derive(Debug, Default)]
pub(super) struct SharedLocks {
    pub(super) table: Mutex<Locks>,
    /// Wakes the link when there may be an acknowledgement to send.
    pub(super) changed: Notify,
}

impl Job {
    pub(super) fn new(locked: LockedRecord) -> Job {
        Job(locked)
    }

    /// Returns the number of this delivery attempt, starting at 1. A number may repeat after a leader change.
    #[must_use]
    pub fn delivery_count(&self) -> u16 {
        self.0.delivery_count
    }

    /// Acknowledges the job as processed. Once that is confirmed, the group never receives the record again.
    pub fn accept(self) -> Confirmation {
        self.acknowledge(AcknowledgeType::Accept)
    }

    /// Releases the job for another attempt, after the group's backoff. On the last attempt, this acts like
    /// [`reject`](Self::reject).
    pub fn release(self) -> Confirmation {
        self.acknowledge(AcknowledgeType::Release)
    }

    /// Rejects the job so that it is not retried. It goes to the group's dead-letter topic, if there is one.
    pub fn reject(self) -> Confirmation {
        self.acknowledge(AcknowledgeType::Reject)
    }

    pub(super) fn is_locked(&self) -> bool {
        self.0.locks.table.lock().is_renewed(self.0.id)
    }

    fn acknowledge(self, kind: AcknowledgeType) -> Confirmation {
        let (waiter, result) = oneshot::channel();
        self.finish(kind, Some(waiter));
        Confirmation { at: self.topic_partition(), offset: self.offset, result, locks: Some(Arc::clone(&self.0.locks)) }
    }

    /// Passes an outcome to the link. Only the first outcome of a job counts.
    fn finish(&self, kind: AcknowledgeType, waiter: Option<oneshot::Sender<ErrorCode>>) {
        self.0.locks.table.lock().finish(self.0.id, kind, waiter);
        self.0.locks.changed.notify_one();
    }
}

impl Drop for Job {
    fn drop(&mut self) {
        self.finish(AcknowledgeType::Release, None);
    }
}

impl Deref for Job {
    type Target = ConsumedRecord;

    fn deref(&self) -> &ConsumedRecord {
        &self.0.record
    }
}

impl std::fmt::Debug for Job {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Job").field("record", &self.0.record).field("delivery_count", &self.0.delivery_count).finish()
    }
}

impl Future for Confirmation {
    type Output = Result<(), ClientError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        if let Some(locks) = self.locks.take() {
            locks.table.lock().is_urgent = true;
            locks.changed.notify_one();
        }

        // Without a result, the session or the lock has ended.
        let code = ready!(Pin::new(&mut self.result).poll(context)).unwrap_or(ErrorCode::InvalidRecordState);
        if code.is_none() {
            return Poll::Ready(Ok(()));
        }
        let topic = self.at.topic.to_string();
        Poll::Ready(Err(ClientError::Unconfirmed { topic, partition: self.at.partition, offset: self.offset, code }))
    }
}
