//! The part of a producer that its clones share: the way of a record into the buffer, and the flush.

use std::sync::Arc;
use std::time::{Instant, SystemTime};

use tokio::sync::SemaphorePermit;

use crate::accumulator::PushOutcome;
use crate::config::unix_ms;
use crate::delivery::Delivery;
use crate::error::ClientError;
use crate::record::Record;
use crate::sender::Shared;

/// The buffer of a producer. Dropping it closes the producer.
pub(super) struct Handle {
    pub(super) shared: Arc<Shared>,
    pub(super) buffer_bytes: usize,
}

impl Drop for Handle {
    fn drop(&mut self) {
        self.shared.close();
    }
}

impl Handle {
    /// Copies a record into its batch. Waits for capacity, and for the metadata of a new topic. Cancel-safe.
    pub(super) async fn enqueue(&self, record: Record<'_>) -> Result<Delivery, ClientError> {
        let shared = &*self.shared;
        let permits = self.permits(&record)?;
        let mut reservation = Some(match shared.capacity.try_acquire_many(permits) {
            Ok(reservation) => reservation,
            // A full buffer does not close open batches early: under load it is often full, and the linger is short.
            Err(_) => shared.capacity.acquire_many(permits).await.map_err(|_| ClientError::Closed)?,
        });
        loop {
            if let Some(delivery) = self.push(&record, permits, &mut reservation)? {
                return Ok(delivery);
            }
            let topic = shared.cluster.topic(&record.topic).await?;
            shared.accumulator.lock().add_topic(&topic);
        }
    }

    /// Copies a record into its batch. Returns `None` instead of waiting.
    pub(super) fn try_enqueue(&self, record: &Record<'_>) -> Result<Option<Delivery>, ClientError> {
        let permits = self.permits(record)?;
        let Ok(reservation) = self.shared.capacity.try_acquire_many(permits) else { return Ok(None) };
        self.push(record, permits, &mut Some(reservation))
    }

    /// Sends all records of the buffer, and waits for their results. Returns the first failure since the last flush.
    pub(super) async fn flush(&self) -> Result<(), ClientError> {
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
        let failed = shared.accumulator.lock().take_error();
        failed.map_or(Ok(()), Err)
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
