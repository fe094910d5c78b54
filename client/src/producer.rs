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

/// A producer, which batches records and sends them in the background. Clones are cheap, and share one buffer.
///
/// Within a partition, records keep the order of your `enqueue` and `send` calls even after retries, because only one
/// of its batches is in flight at a time. A batch is sent again if the connection is lost or the response is late. With
/// [`idempotence`](ProducerConfig::idempotence), which is on by default, the broker recognizes the retry and stores the
/// batch only once. Without it, you may get duplicates.
///
/// When the last clone is dropped, the remaining records are still sent in the background. Call [`close`](Self::close)
/// to wait for them.
///
/// # Lost records
/// At the durability levels `replicated` and `written`, a broker crash can lose records that were already acknowledged.
/// When a later batch reveals that, the batch is still delivered, but the next `send` or `enqueue` fails with
/// [`ClientError::RecordsLost`] without taking its record, and so does the next `flush`. The producer's last batches
/// are checked by [`verify`](Self::verify) and [`close`](Self::close).
///
/// # As a `Sink`
/// `feed`, `send_all` and `forward` act like [`enqueue`](Self::enqueue). If a record fails, the next use of the sink
/// returns its error. Closing the sink only flushes it, so clones stay usable. Once the sink has accepted a record, it
/// is delivered in order even if you drop the future or the producer.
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
    /// # Errors
    /// Same as [`enqueue`](Self::enqueue). Also fails if the broker rejects the record, or does not acknowledge it
    /// within the delivery timeout.
    ///
    /// # Cancel safety
    /// If you drop the future, the record is still delivered if it had already been buffered. You cannot tell whether
    /// it had, so sending it again may duplicate it. To avoid that, call [`enqueue`](Self::enqueue) and keep the
    /// [`Delivery`].
    pub async fn send(&self, record: Record<'_>) -> Result<RecordMetadata, ClientError> {
        self.enqueue(record).await?.await
    }

    /// Copies a record into its partition's batch, which fixes its order, and waits if the buffer is full. You can
    /// await the returned [`Delivery`] for the acknowledgement, but for bulk loads it is cheaper to drop it and let
    /// [`flush`](Self::flush) report any failure.
    ///
    /// # Errors
    /// Fails if the topic or partition does not exist, the record is too large, the topic's metadata cannot be fetched,
    /// or the producer is closed. Also fails once after earlier [records were lost](Self#lost-records).
    ///
    /// # Cancel safety
    /// Cancel-safe: if you drop the future before it completes, the record is not sent.
    pub async fn enqueue(&self, record: Record<'_>) -> Result<Delivery, ClientError> {
        self.sink.before_enqueue().await;
        self.handle.enqueue(record).await
    }

    /// Sends all buffered records without lingering, and waits until each has been acknowledged or has failed.
    ///
    /// # Errors
    /// Returns the first failure of any clone's record since this clone was created or last reported one. If several
    /// tasks rely on their own flush, give each its own clone.
    ///
    /// # Cancel safety
    /// Cancel-safe: the records are still delivered, and the next flush reports any failure.
    pub async fn flush(&self) -> Result<(), ClientError> {
        self.sink.until_taken().await;
        self.handle.flush().await;
        self.report_failure()
    }

    /// Returns the record, byte and retry counts across all clones, and the error that is being retried, if any.
    #[must_use]
    pub fn statistics(&self) -> ProducerStatistics {
        self.handle.shared.accumulator.lock().statistics()
    }

    /// Flushes, and then checks that the brokers still have the records that they acknowledged before the fsync. At the
    /// default durability level there are no such records, so this is just a flush.
    ///
    /// # Errors
    /// Same as [`flush`](Self::flush), and fails with [`ClientError::RecordsLost`] if records are missing. If a
    /// partition cannot be checked within the operation timeout, the error says why, and its records may well be
    /// intact.
    ///
    /// # Cancel safety
    /// Cancel-safe: the records are still delivered, and the next call checks them again.
    pub async fn verify(&self) -> Result<(), ClientError> {
        self.flush().await?;
        verification::verify(&self.handle.shared).await
    }

    /// Stops all clones from accepting records, flushes, and then [verifies](Self::verify) the records.
    ///
    /// # Errors
    /// Same as [`flush`](Self::flush), and fails with [`ClientError::RecordsLost`] if records are missing. A partition
    /// that cannot be checked is only logged, because its records were acknowledged.
    ///
    /// # Cancel safety
    /// If you drop the future, the buffered records are still sent in the background, but you won't learn whether they
    /// were delivered.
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
