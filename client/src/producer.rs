//! The public interface to produce records: hand-over, back-pressure, flush and close. The accumulator owns the
//! batches, and the sender sends them.

use std::sync::Arc;
use std::time::{Instant, SystemTime, UNIX_EPOCH};

use ouzel_protocol::ProducerIdentity;

use crate::accumulator::{Accumulator, PushOutcome};
use crate::cluster::Cluster;
use crate::config::ProducerConfig;
use crate::delivery::{Delivery, RecordMetadata};
use crate::error::ClientError;
use crate::record::Record;
use crate::sender::{self, Shared};

/// A producer of records. Clones share the buffer and the order.
///
/// Records of one partition keep the order of the `enqueue` and `send` calls, even after retries, because only one
/// batch of a partition is in flight. If the connection is lost or the response is late, a batch is sent again. With
/// [`idempotence`](ProducerConfig::idempotence), the default, the broker recognises the batch, and it is in the log
/// once. Without idempotence, it may be there twice.
///
/// After the last clone is dropped, the remaining records are still sent in the background. [`close`](Self::close)
/// waits for them.
#[derive(Clone)]
pub struct Producer {
    handle: Arc<Handle>,
}

/// Counts of a producer's records, and the reason for current retries.
#[derive(Debug, Clone, Default)]
pub struct ProducerStatus {
    /// Records that were acknowledged.
    pub acknowledged: u64,
    /// Records that have failed for good.
    pub failed: u64,
    /// The reason why records are sent again, such as a full disk or an unreachable broker. `None` after the next
    /// acknowledgement.
    pub obstacle: Option<ClientError>,
}

struct Handle {
    shared: Arc<Shared>,
    buffer_bytes: usize,
}

impl Drop for Handle {
    fn drop(&mut self) {
        self.shared.close();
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
        Producer { handle: Arc::new(Handle { shared, buffer_bytes }) }
    }

    /// Produces a record and waits for its acknowledgement. To have many records in flight, call this from many tasks,
    /// or use [`enqueue`](Self::enqueue).
    ///
    /// Cancel-safe. If the record was already taken, it is still delivered.
    ///
    /// # Errors
    /// If the record cannot be sent (the caller's mistake), or was not acknowledged within the delivery timeout.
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
    /// If the topic or partition does not exist, the record is too large, no broker could be asked about the topic, or
    /// the producer is closed.
    pub async fn enqueue(&self, record: Record<'_>) -> Result<Delivery, ClientError> {
        let shared = &*self.handle.shared;
        let bytes = record.bytes();
        let bytes_max = self.handle.buffer_bytes;
        let permits = match u32::try_from(bytes) {
            Ok(permits) if bytes <= bytes_max => permits,
            _ => return Err(ClientError::RecordTooLarge { bytes, bytes_max }),
        };
        let reservation = match shared.capacity.try_acquire_many(permits) {
            Ok(reservation) => reservation,
            // A full buffer does not close open batches early: under load it is often full, and the linger is short.
            Err(_) => shared.capacity.acquire_many(permits).await.map_err(|_| ClientError::Closed)?,
        };
        loop {
            let pushed = {
                let wall_ms = if record.timestamp.is_some() { 0 } else { wall_ms() };
                shared.accumulator.lock().push(&record, bytes, wall_ms, Instant::now())?
            };
            match pushed {
                PushOutcome::Accepted { delivery, wake } => {
                    // The permits are returned when the batch is settled.
                    reservation.forget();
                    if wake {
                        shared.wake.notify_one();
                    }
                    return Ok(delivery);
                }
                PushOutcome::UnknownTopic => {
                    let topic = shared.cluster.topic(record.topic).await?;
                    shared.accumulator.lock().add_topic(&topic);
                }
            }
        }
    }

    /// Sends all records that were taken before this call, without waiting for their linger. Returns when all of them
    /// are acknowledged or have failed.
    ///
    /// # Errors
    /// The first failure of any record since the last flush.
    pub async fn flush(&self) -> Result<(), ClientError> {
        let shared = &*self.handle.shared;
        let outstanding = {
            let mut accumulator = shared.accumulator.lock();
            accumulator.close_all();
            accumulator.outstanding()
        };
        shared.wake.notify_one();
        for completion in outstanding {
            // The accumulator has kept the first error, if there was one.
            let _ = completion.delivery(0).await;
        }
        let failed = shared.accumulator.lock().take_error();
        failed.map_or(Ok(()), Err)
    }

    /// Returns the number of acknowledged and failed records, and the reason for current retries.
    #[must_use]
    pub fn status(&self) -> ProducerStatus {
        self.handle.shared.accumulator.lock().status()
    }

    /// Refuses further records from all clones, and flushes.
    ///
    /// # Errors
    /// As for [`flush`](Self::flush).
    pub async fn close(self) -> Result<(), ClientError> {
        self.handle.shared.close();
        self.flush().await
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
}

fn wall_ms() -> i64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since.as_millis()).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests;
