//! The public interface to transactions. This module decides whether a transaction may commit. The session ends it at
//! the coordinator, and a plain producer sends its records.

mod calls;
mod commit_error;
mod prepared;
mod session;

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use futures_util::future::{try_join, try_join_all};
use parking_lot::Mutex;
use tokio::sync::OnceCell;

use crate::cluster::Cluster;
use crate::config::ProducerConfig;
use crate::delivery::Delivery;
use crate::error::ClientError;
use crate::group_consumer::{ConsumedOffsets, GroupConsumer};
use crate::record::Record;
use crate::statistics::ProducerStatistics;
pub(crate) use calls::{TransactionStamp, check_transaction, check_transactional_id, name_denial};
pub use commit_error::{CommitError, PendingCommit};
pub use prepared::PreparedTransaction;
use session::Session;

/// A producer that writes in transactions, one at a time. A [`ReadCommitted`](crate::IsolationLevel::ReadCommitted)
/// consumer sees all records of a committed transaction, and none of an open or aborted one.
///
/// You can keep using the producer after an abort, a transaction timeout or a broker restart. It is permanently
/// *fenced* if a newer producer takes its transactional id, if an operator aborts its transaction, or if the id expires
/// after 7 idle days.
pub struct TransactionalProducer {
    session: Arc<Session>,
}

/// A transaction in progress. The coordinator opens it at its first record or offset, which also starts its timeout.
///
/// If you drop a transaction, it aborts in the background, and the next one waits for that. Once any of its calls or
/// records has failed, it can only abort.
#[must_use = "a transaction that is dropped aborts"]
pub struct Transaction<'a> {
    session: &'a Arc<Session>,
    /// Set once the transaction before this one has ended.
    stamp: OnceCell<TransactionStamp>,
    has_writes: AtomicBool,
    /// The first error of a call.
    failure: OnceLock<ClientError>,
    /// The offsets to commit, one entry for each consumer.
    consumed: Mutex<Vec<ConsumedOffsets>>,
}

impl std::fmt::Debug for TransactionalProducer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("TransactionalProducer").field("id", &self.id()).finish_non_exhaustive()
    }
}

impl TransactionalProducer {
    pub(crate) async fn start(cluster: Arc<Cluster>, id: &str, config: ProducerConfig) -> Result<Self, ClientError> {
        Ok(TransactionalProducer { session: Arc::new(Session::start(cluster, id, config).await?) })
    }

    /// Begins a transaction, without contacting the broker.
    pub fn begin(&mut self) -> Transaction<'_> {
        // A transaction that was leaked is still open.
        self.session.abandon();
        Transaction {
            session: &self.session,
            stamp: OnceCell::new(),
            has_writes: AtomicBool::new(false),
            failure: OnceLock::new(),
            consumed: Mutex::default(),
        }
    }

    /// Returns the transactional id.
    #[must_use]
    pub fn id(&self) -> &str {
        &self.session.id
    }

    /// Returns the producer's counters across all of its transactions, and the error that is being retried, if any.
    #[must_use]
    pub fn statistics(&self) -> ProducerStatistics {
        self.session.producer.statistics()
    }

    /// Waits for the last transaction to end, for example if you dropped it and it is still aborting. A prepared
    /// transaction stays open.
    ///
    /// # Errors
    /// Fails if the producer is fenced, or the coordinator does not respond within the operation timeout.
    ///
    /// # Cancel safety
    /// If you drop the future, a background abort continues, but a commit with an unknown outcome is not retried again.
    pub async fn close(self) -> Result<(), ClientError> {
        self.session.abandon();
        self.session.finish().await
    }
}

impl std::fmt::Debug for Transaction<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Transaction").field("id", &self.session.id).finish_non_exhaustive()
    }
}

impl Drop for Transaction<'_> {
    fn drop(&mut self) {
        if self.stamp.initialized() {
            self.session.abandon();
            self.session.finish_in_background();
        }
    }
}

impl Transaction<'_> {
    /// Adds a record to the transaction, like [`Producer::enqueue`](crate::Producer::enqueue). An acknowledged record
    /// is in the log, but is not committed yet.
    ///
    /// # Errors
    /// Same as [`Producer::enqueue`](crate::Producer::enqueue). Also fails if an earlier record has failed, the
    /// producer is fenced, or the previous transaction cannot be ended.
    ///
    /// # Cancel safety
    /// Cancel-safe: if you drop the future before it completes, the record is not sent.
    pub async fn enqueue(&self, record: Record<'_>) -> Result<Delivery, ClientError> {
        self.note(self.open().await)?;
        let delivery = self.note(self.session.producer.enqueue(record).await)?;
        self.has_writes.store(true, Ordering::Relaxed);
        Ok(delivery)
    }

    /// Sends the transaction's buffered records, and waits until each has been acknowledged or has failed.
    ///
    /// # Errors
    /// Returns the transaction's first failure, after which it can only abort.
    ///
    /// # Cancel safety
    /// Cancel-safe: the records are still delivered, and the next flush or commit reports any failure.
    pub async fn flush(&self) -> Result<(), ClientError> {
        if self.stamp.initialized() {
            self.note(self.session.producer.flush().await)?;
        }
        self.check()
    }

    /// Returns the same as [`TransactionalProducer::statistics`].
    #[must_use]
    pub fn statistics(&self) -> ProducerStatistics {
        self.session.producer.statistics()
    }

    /// Adds a consumer's current positions to the transaction, like Kafka's `sendOffsetsToTransaction`. They become the
    /// group's committed offsets if the transaction commits. Call this after you have read the transaction's last input
    /// record. It does not contact the broker.
    ///
    /// If the consumer gives up a partition between the first of those records and the commit, the transaction aborts.
    /// After any abort, call [`GroupConsumer::rewind_to_committed`].
    ///
    /// # Errors
    /// Fails if the consumer has auto-commit on, or uses [`Done::WhenMarked`](crate::Done::WhenMarked).
    pub fn consumed(&self, consumer: &GroupConsumer) -> Result<(), ClientError> {
        self.note(consumer.consumed_offsets())?.merge_into(&mut self.consumed.lock());
        Ok(())
    }

    /// Sends the remaining records and offsets, and commits the transaction. The commit is durable when this returns,
    /// and consumers see it shortly afterwards. An empty transaction does not contact the broker.
    ///
    /// # Errors
    /// Returns a [`CommitError`] that says whether the transaction was aborted, the producer was fenced, or the outcome
    /// is unknown.
    ///
    /// # Cancel safety
    /// Not cancel-safe: if you drop the future, the transaction either commits or aborts in the background, and you
    /// won't learn which.
    pub async fn commit(self) -> Result<(), CommitError> {
        if self.write_all().await? { self.session.commit().await } else { Ok(()) }
    }

    /// Aborts the transaction, failing any records that have not been sent yet.
    ///
    /// # Errors
    /// Fails if the producer is fenced, or the coordinator does not respond within the operation timeout. The
    /// transaction never commits in either case.
    ///
    /// # Cancel safety
    /// If you drop the future, the abort continues in the background.
    pub async fn abort(self) -> Result<(), ClientError> {
        self.abort_if_open().await
    }

    /// Sends the remaining records and offsets, but leaves the transaction open, so that any process can pass the
    /// result to [`Client::commit_prepared`](crate::Client::commit_prepared).
    ///
    /// A prepared transaction still aborts if it times out, or if a new producer takes the transactional id. Until it
    /// has ended, this producer's next transactions fail.
    ///
    /// # Errors
    /// Fails with [`CommitError::Aborted`] if a record or an offset could not be written, or with
    /// [`CommitError::Fenced`].
    ///
    /// # Cancel safety
    /// Not cancel-safe: if you drop the future, the transaction aborts.
    pub async fn prepare(self) -> Result<PreparedTransaction, CommitError> {
        let producer = self.write_all().await?.then(|| self.session.prepare());
        Ok(PreparedTransaction { id: Arc::clone(&self.session.id), producer })
    }

    /// Makes all records and offsets durable, and aborts if that fails. Returns whether there are any.
    async fn write_all(&self) -> Result<bool, CommitError> {
        let written = match self.check() {
            Ok(()) => try_join(self.flush(), self.send_offsets()).await,
            Err(error) => Err(error),
        };
        let Err(error) = written else { return Ok(self.has_writes.load(Ordering::Relaxed)) };
        // Nobody has asked for a commit, so the outcome is certain even if the coordinator cannot be reached.
        match self.abort_if_open().await {
            Err(refusal) if refusal.is_fenced() => Err(CommitError::Fenced),
            _ => Err(CommitError::Aborted(error)),
        }
    }

    async fn send_offsets(&self) -> Result<(), ClientError> {
        let consumed = std::mem::take(&mut *self.consumed.lock());
        consumed.iter().try_for_each(ConsumedOffsets::check)?;
        if consumed.iter().all(ConsumedOffsets::is_empty) {
            return Ok(());
        }
        let stamp = self.open().await?;
        self.has_writes.store(true, Ordering::Relaxed);
        try_join_all(consumed.iter().map(|offsets| offsets.send(stamp))).await.map(drop)
    }

    async fn abort_if_open(&self) -> Result<(), ClientError> {
        if !self.stamp.initialized() {
            return self.session.check();
        }
        self.session.abandon();
        self.session.finish().await
    }

    async fn open(&self) -> Result<&TransactionStamp, ClientError> {
        match self.stamp.get() {
            Some(stamp) => Ok(stamp),
            // Boxed, so that the future of each record does not carry the state of requests.
            None => Box::pin(self.stamp.get_or_try_init(|| self.session.open())).await,
        }
    }

    /// Returns the error that prevents a commit.
    fn check(&self) -> Result<(), ClientError> {
        self.failure.get().map_or_else(|| self.session.check(), |error| Err(error.clone()))
    }

    /// Remembers an error, which then prevents a commit.
    fn note<T>(&self, result: Result<T, ClientError>) -> Result<T, ClientError> {
        result.inspect_err(|error| _ = self.failure.get_or_init(|| error.clone()))
    }
}
