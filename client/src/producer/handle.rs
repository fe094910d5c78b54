//! The part of a producer that its clones share: the way of a record into the buffer, the flush, and the failures.

use std::sync::{Arc, OnceLock};
use std::time::{Instant, SystemTime};

use parking_lot::Mutex;
use tokio::sync::SemaphorePermit;

use crate::accumulator::PushOutcome;
use crate::config::unix_ms;
use crate::delivery::Delivery;
use crate::error::ClientError;
use crate::record::Record;
use crate::sender::Shared;

/// The first failure after some moment. All clones that began to wait for one before it happened get it.
pub(super) type NextFailure = Arc<OnceLock<ClientError>>;

/// The buffer of a producer. Dropping it closes the producer.
pub(super) struct Handle {
    pub(super) shared: Arc<Shared>,
    buffer_bytes: usize,
    next_failure: Mutex<NextFailure>,
}

impl Drop for Handle {
    fn drop(&mut self) {
        self.shared.close();
    }
}

impl Handle {
    pub(super) fn new(shared: Arc<Shared>, buffer_bytes: usize) -> Handle {
        Handle { shared, buffer_bytes, next_failure: Mutex::default() }
    }

    /// Copies a record into its batch. Waits for capacity, and for the metadata of a new topic. Cancel-safe.
    pub(super) async fn enqueue(&self, record: Record<'_>) -> Result<Delivery, ClientError> {
        let shared = &*self.shared;
        let permits = self.permits(&record)?;
        let mut reservation = Some(match shared.capacity.try_acquire_many(permits) {
            Ok(reservation) => reservation,
            // A full buffer does not close open batches early: under load it is often full, and the linger is short.
            Err(_) => shared.capacity.acquire_many(permits).await.map_err(|_| ClientError::Closed)?,
        });
        let mut is_fresh = false;
        loop {
            let topic = match self.push(&record, permits, &mut reservation) {
                Ok(Some(delivery)) => return Ok(delivery),
                Ok(None) => shared.cluster.topic(&record.topic).await?,
                // The topic may have got more partitions since the last refresh.
                Err(ClientError::UnknownPartition { .. }) if !is_fresh => {
                    is_fresh = true;
                    shared.cluster.fresh_topic(&record.topic).await?
                }
                Err(error) => return Err(error),
            };
            shared.accumulator.lock().add_topic(&topic);
        }
    }

    /// Copies a record into its batch. Returns `None` instead of waiting.
    pub(super) fn try_enqueue(&self, record: &Record<'_>) -> Result<Option<Delivery>, ClientError> {
        let permits = self.permits(record)?;
        let Ok(reservation) = self.shared.capacity.try_acquire_many(permits) else { return Ok(None) };
        self.push(record, permits, &mut Some(reservation))
    }

    /// Sends all records of the buffer, and waits for their results.
    pub(super) async fn flush(&self) {
        let shared = &*self.shared;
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
    }

    /// Gives a new failure to the clones that wait for one. Returns the place of the first failure from now on.
    pub(super) fn next_failure(&self) -> NextFailure {
        let mut next = self.next_failure.lock();
        if let Some(error) = self.shared.accumulator.lock().take_error() {
            std::mem::take(&mut *next).get_or_init(|| error);
        }
        Arc::clone(&next)
    }

    /// Returns the bytes of the buffer that a record needs.
    fn permits(&self, record: &Record<'_>) -> Result<u32, ClientError> {
        let bytes = record.bytes();
        match u32::try_from(bytes) {
            Ok(permits) if bytes <= self.buffer_bytes => Ok(permits),
            _ => Err(ClientError::RecordTooLarge { bytes, bytes_max: self.buffer_bytes }),
        }
    }

    /// Copies a record into its batch, which takes over the reservation. Returns `None` if the topic is not known yet.
    fn push(
        &self,
        record: &Record<'_>,
        permits: u32,
        reservation: &mut Option<SemaphorePermit<'_>>,
    ) -> Result<Option<Delivery>, ClientError> {
        let wall_ms = if record.timestamp.is_some() { 0 } else { unix_ms(SystemTime::now()) };
        let pushed = self.shared.accumulator.lock().push(record, permits as usize, wall_ms, Instant::now())?;
        let PushOutcome::Accepted { delivery, wake } = pushed else { return Ok(None) };
        // The permits are returned when the batch is settled.
        if let Some(reservation) = reservation.take() {
            reservation.forget();
        }
        if wake {
            self.shared.wake.notify_one();
        }
        Ok(Some(delivery))
    }
}
