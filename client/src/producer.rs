//! The public interface to produce records: hand-over, back-pressure, flush and close. The accumulator owns the
//! batches, and the sender sends them.

mod handle;
mod sink;
mod verification;

use std::sync::Arc;

use ouzel_protocol::ProducerIdentity;
use parking_lot::Mutex;

use crate::accumulator::Accumulator;
use crate::cluster::Cluster;
use crate::config::ProducerConfig;
use crate::delivery::{Delivery, RecordMetadata};
use crate::error::ClientError;
use crate::record::Record;
use crate::sender::{self, Shared};
use crate::statistics::ProducerStatistics;
use handle::{Handle, NextFailure};
use sink::SinkState;

/// A producer of records. Clones share the buffer and the order.
///
/// Records of one partition keep the order of the `enqueue` and `send` calls, even after retries, because only one
/// batch of a partition is in flight. If the connection is lost or the response is late, a batch is sent again. With
/// [`idempotence`](ProducerConfig::idempotence), the default, the broker recognises the batch, and it is in the log
/// once. Without idempotence, it may be there twice.
///
/// After the last clone is dropped, the remaining records are still sent in the background. [`close`](Self::close)
/// waits for them.
///
/// # Lost records
/// At the durability levels `replicated` and `written`, a crash of the brokers can lose records that were already
/// acknowledged. When a later batch reveals that, the batch is still delivered, but the next `send` or `enqueue` fails
/// with [`ClientError::RecordsLost`] without taking its record, and so does the next `flush`. The producer's last
/// batches are checked by [`verify`](Self::verify) and [`close`](Self::close).
///
/// # As a `Sink`
/// `feed`, `send_all` and `forward` act like [`enqueue`](Self::enqueue). The failure of any record is the error of the
/// next use of the sink. Closing the sink only flushes, so clones stay usable. The sink is cancel-safe: a record that
/// it has taken is delivered in its order, even if the future or the producer is dropped.
pub struct Producer {
    handle: Arc<Handle>,
    sink: SinkState,
    /// The first failure that this clone has not reported.
    unreported: Mutex<NextFailure>,
}

impl Clone for Producer {
    fn clone(&self) -> Producer {
        Producer::of(Arc::clone(&self.handle))
    }
}

impl std::fmt::Debug for Producer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Producer").finish_non_exhaustive()
    }
}

impl Producer {
    pub(crate) fn start(cluster: Arc<Cluster>, config: ProducerConfig) -> Producer {
        let acks = config.acks;
        let buffer_bytes = config.buffer_bytes;
        let accumulator = Accumulator::new(config, cluster.config.backoff(), rand::random());
        let shared = Arc::new(Shared::new(cluster, acks, accumulator, buffer_bytes));
        tokio::spawn(sender::run(Arc::clone(&shared)));
        Producer::of(Arc::new(Handle::new(shared, buffer_bytes)))
    }

    fn of(handle: Arc<Handle>) -> Producer {
        Producer { unreported: Mutex::new(handle.next_failure()), handle, sink: SinkState::default() }
    }

    /// Produces a record and waits for its acknowledgement. For higher throughput, use [`enqueue`](Self::enqueue), or
    /// call this from many tasks.
    ///
    /// Cancel-safe. If the record was already taken, it is still delivered.
    ///
    /// # Errors
    /// Fails if the record cannot be sent (the caller's mistake), or was not acknowledged within the delivery timeout.
    pub async fn send(&self, record: Record<'_>) -> Result<RecordMetadata, ClientError> {
        self.enqueue(record).await?.await
    }

    /// Copies a record into the batch of its partition, which fixes its order. Returns the future of its
    /// acknowledgement. Waits while the buffer is full. For bulk loads it is cheapest to drop that future and to learn
    /// of failures from [`flush`](Self::flush).
    ///
    /// Cancel-safe: if this call's future is dropped before it is ready, the record was not taken.
    ///
    /// # Errors
    /// Fails if the topic or partition does not exist, the record is too large, no broker could be asked about the
    /// topic, or the producer is closed. Also once after earlier [records were lost](Self#lost-records).
    pub async fn enqueue(&self, record: Record<'_>) -> Result<Delivery, ClientError> {
        self.sink.before_enqueue().await;
        self.handle.enqueue(record).await
    }

    /// Sends all buffered records without lingering, and waits until each has been acknowledged or has failed.
    /// Cancel-safe: the records are still delivered, and the next flush reports any failure.
    ///
    /// # Errors
    /// The first failure of any clone's record since this clone was made or last reported one. Tasks that rely on their
    /// own flush therefore need a clone each.
    pub async fn flush(&self) -> Result<(), ClientError> {
        self.sink.until_taken().await;
        self.handle.flush().await;
        self.report_failure()
    }

    /// Returns the counts of records, bytes and retries of all clones, and the error that is being retried, if any.
    #[must_use]
    pub fn statistics(&self) -> ProducerStatistics {
        self.handle.shared.accumulator.lock().statistics()
    }

    /// Flushes, and then checks that the brokers still have the records that they acknowledged before the fsync. At the
    /// default durability level there are no such records, so this is just a flush.
    ///
    /// # Errors
    /// Same as [`flush`](Self::flush), or [`ClientError::RecordsLost`]. If a partition could not be checked within the
    /// operation timeout, the error says why, and its records may well be intact.
    pub async fn verify(&self) -> Result<(), ClientError> {
        self.flush().await?;
        verification::verify(&self.handle.shared).await
    }

    /// Refuses further records from all clones, flushes, and [verifies](Self::verify) the records.
    ///
    /// # Errors
    /// Same as [`flush`](Self::flush), or [`ClientError::RecordsLost`]. A partition that cannot be checked is only
    /// logged, because its records were acknowledged.
    pub async fn close(self) -> Result<(), ClientError> {
        self.sink.until_taken().await;
        self.handle.shared.close();
        self.flush().await?;
        match verification::verify(&self.handle.shared).await {
            Err(error) if !matches!(error, ClientError::RecordsLost { .. }) => {
                tracing::warn!(%error, "could not verify the records that were acknowledged before their fsync");
                Ok(())
            }
            verified => verified,
        }
    }

    /// Makes all further records a part of the transaction with this identity. Earlier records must be settled.
    pub(crate) fn begin_epoch(&self, identity: ProducerIdentity) {
        self.handle.shared.accumulator.lock().begin_epoch(identity);
    }

    /// Fails the records of the present transaction that were not sent yet.
    pub(crate) fn discard(&self, error: ClientError) {
        self.handle.shared.accumulator.lock().discard(error);
        self.handle.shared.wake.notify_one();
    }

    /// Returns the first failure since the last call.
    fn report_failure(&self) -> Result<(), ClientError> {
        let mut unreported = self.unreported.lock();
        let next = self.handle.next_failure();
        if Arc::ptr_eq(&unreported, &next) {
            return Ok(());
        }
        std::mem::replace(&mut *unreported, next).get().cloned().map_or(Ok(()), Err)
    }
}

#[cfg(test)]
mod tests;
