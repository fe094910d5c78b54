//! The task behind a producer. It takes ready batches from the accumulator, sends them to their owners, and returns the
//! results. It does the I/O and reads the clock; the accumulator makes the decisions.

use std::sync::Arc;
use std::time::{Duration, Instant};

use ouzel_protocol::kafka::{InitProducerIdRequest, InitProducerIdResponse};
use ouzel_protocol::native::{ProducePartition, ProduceRequest, ProduceResponse, ProduceResult};
use ouzel_protocol::{ErrorCode, LeaderEpoch, Offset, ProducerIdentity};
use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore};

use crate::accumulator::{Accumulator, Dispatch, InFlightBatch};
use crate::cluster::Cluster;
use crate::config::Acks;
use crate::control::version;
use crate::delivery::BatchAck;
use crate::error::{Cause, ClientError};
use crate::metadata::MetadataImage;

/// The state that a producer's handles, its sender and its requests share.
pub(crate) struct Shared {
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) acks: Acks,
    pub(crate) accumulator: Mutex<Accumulator>,
    /// A semaphore with one permit for each free byte of the buffer.
    pub(crate) capacity: Semaphore,
    /// Wakes the sender when there is new work.
    pub(crate) wake: Notify,
}

impl Shared {
    pub(crate) fn new(cluster: Arc<Cluster>, acks: Acks, accumulator: Accumulator, buffer_bytes: usize) -> Shared {
        Shared {
            cluster,
            acks,
            accumulator: Mutex::new(accumulator),
            capacity: Semaphore::new(buffer_bytes),
            wake: Notify::new(),
        }
    }

    /// Refuses further records. The sender ends once all earlier ones are settled.
    pub(crate) fn close(&self) {
        self.capacity.close();
        self.accumulator.lock().close();
        self.wake.notify_one();
    }
}

/// Sends batches until the producer is closed and all its records are settled.
pub(crate) async fn run(shared: Arc<Shared>) {
    loop {
        let image = shared.cluster.image();
        let (dispatches, deadline, freed, done, asks) = {
            let mut accumulator = shared.accumulator.lock();
            let now = Instant::now();
            accumulator.update(&image);
            accumulator.advance(now);
            let dispatches = accumulator.take_ready(now);
            let deadline = accumulator.next_deadline();
            let done = accumulator.is_done();
            let asks = accumulator.asks_for_identity();
            (dispatches, deadline, accumulator.take_freed(), done, asks)
        };
        shared.capacity.add_permits(freed);
        if asks {
            tokio::spawn(identify(Arc::clone(&shared)));
        }
        for dispatch in dispatches {
            tokio::spawn(send(Arc::clone(&shared), dispatch));
        }
        if done {
            return;
        }
        match deadline {
            Some(at) => tokio::select! {
                () = shared.wake.notified() => {}
                () = tokio::time::sleep_until(at.into()) => {}
            },
            None => shared.wake.notified().await,
        }
    }
}

/// Requests a producer id, and retries as long as a batch waits for it.
async fn identify(shared: Arc<Shared>) {
    let config = &shared.cluster.config;
    let mut failures = 0;
    loop {
        match ask_for_identity(&shared.cluster).await {
            Ok(identity) => {
                shared.accumulator.lock().identified(identity);
                break;
            }
            Err(error) if error.is_retriable() => {
                failures += 1;
                tracing::debug!(%error, failures, "could not get a producer id, retrying");
                shared.accumulator.lock().obstructed(error);
                // Wakes the sender, so that expired batches fail meanwhile.
                shared.wake.notify_one();
                tokio::time::sleep(config.backoff().random_delay(failures)).await;
                shared.cluster.change_node().await;
                let mut accumulator = shared.accumulator.lock();
                if !accumulator.wants_identity() {
                    accumulator.not_identified();
                    break;
                }
            }
            Err(error) => {
                shared.accumulator.lock().identity_refused(&error);
                break;
            }
        }
    }
    shared.wake.notify_one();
}

async fn ask_for_identity(cluster: &Cluster) -> Result<ProducerIdentity, ClientError> {
    let request = InitProducerIdRequest { transactional_id: None, ..InitProducerIdRequest::default() };
    let response = cluster.ask(version::INIT_PRODUCER_ID, &request).await?;
    let InitProducerIdResponse { error_code, producer_id, producer_epoch, .. } = response.decode()?;
    response.check(error_code, None)?;
    response.identity(producer_id, producer_epoch)
}

/// Sends one request and returns each of its batches to the accumulator, with the result.
async fn send(shared: Arc<Shared>, dispatch: Dispatch) {
    let time_left = dispatch.time_left(Instant::now());
    let Dispatch { owner, mut batches, .. } = dispatch;
    let (request, mut failed) = build(&shared, &mut batches);
    let timeout = shared.cluster.config.request_timeout.min(time_left);
    let seen = shared.cluster.image().generation;
    let mut results = if request.partitions.is_empty() {
        Vec::new()
    } else {
        let responded = async {
            let connection = shared.cluster.connection_towards(owner.as_ref()).await?;
            connection.produce(&request, timeout).await
        };
        let has_moved = |image: &MetadataImage| {
            request.partitions.iter().any(|partition_request| {
                image.owner(partition_request.topic_id, partition_request.partition) != owner.as_ref()
            })
        };
        match shared.cluster.unless_outdated(Duration::ZERO, responded, has_moved).await {
            Ok(response) => results(&batches, &failed, &request, response),
            Err(error) => vec![Err(error); request.partitions.len()],
        }
    };
    // A refused batch waits at least for its backoff. With newer metadata, the next attempt goes to the right shard.
    if results.iter().any(|result| result.as_ref().is_err_and(ClientError::wants_metadata)) {
        batches.iter().for_each(|sending| shared.cluster.keep_refreshing(&sending.topic));
        if let Err(error) = shared.cluster.refresh(seen).await {
            tracing::debug!(%error, "metadata refresh failed");
        }
        let image = shared.cluster.image();
        let sent = batches.iter().zip(&failed).filter(|(_, failed)| failed.is_none());
        for ((sending, _), result) in sent.zip(&mut results) {
            if result.as_ref().is_err_and(is_unknown_topic)
                && let Some(error) =
                    image.topic(&sending.topic).and_then(|known| known.lasting_error(&sending.topic, None))
            {
                *result = Err(error);
            }
        }
    }
    let freed = {
        let mut accumulator = shared.accumulator.lock();
        let mut results = results.into_iter();
        let now = Instant::now();
        for (sending, failed) in batches.into_iter().zip(&mut failed) {
            let result = match failed.take() {
                Some(error) => Err(error),
                None => results.next().unwrap_or(Err(ClientError::Closed)),
            };
            accumulator.returned(sending, result, now, rand::random());
        }
        accumulator.request_done(&owner);
        accumulator.take_freed()
    };
    shared.capacity.add_permits(freed);
    shared.wake.notify_one();
}

fn is_unknown_topic(error: &ClientError) -> bool {
    matches!(error.code(), Some(ErrorCode::UnknownTopicOrPartition | ErrorCode::UnknownTopicId))
}

/// Builds the request. Returns it with one entry for each batch: the error if the batch could not be built and was left
/// out.
fn build(shared: &Shared, batches: &mut [InFlightBatch]) -> (ProduceRequest, Vec<Option<ClientError>>) {
    let timeout_ms = u32::try_from(shared.cluster.config.request_timeout.as_millis());
    let mut request = ProduceRequest {
        acks: shared.acks.to_wire(),
        timeout_ms: timeout_ms.unwrap_or(u32::MAX),
        timings: false,
        partitions: Vec::with_capacity(batches.len()),
    };
    let failed = batches.iter_mut().map(|sending| match sending.batch.build() {
        Ok(batch) => {
            let topic_id = sending.topic_id;
            let partition = sending.partition;
            request.partitions.push(ProducePartition { topic_id, partition, batch });
            None
        }
        Err(source) => {
            let topic = sending.topic.to_string();
            Some(ClientError::Batch { topic, partition: sending.partition, source: Cause::new(source) })
        }
    });
    let failed = failed.collect();
    (request, failed)
}

/// Returns the result of every batch that was sent, in order.
fn results(
    batches: &[InFlightBatch],
    failed: &[Option<ClientError>],
    request: &ProduceRequest,
    response: Option<ProduceResponse>,
) -> Vec<Result<BatchAck, ClientError>> {
    let sent = batches.iter().zip(failed).filter(|(_, failed)| failed.is_none());
    let results = response.as_ref().map(|response| &response.partitions);
    sent.enumerate()
        .map(|(index, (sending, _))| {
            let Some(results) = results else {
                let base_offset = Offset::MAX;
                let leader_epoch = LeaderEpoch::NONE;
                return Ok(BatchAck { base_offset, leader_epoch, durability: None });
            };
            let is_ours =
                |result: &&ProduceResult| result.topic_id == sending.topic_id && result.partition == sending.partition;
            // Results normally have the order of the request. If a broker orders them differently, search for the
            // result.
            let result = results.get(index).filter(is_ours).or_else(|| results.iter().find(is_ours));
            let refused =
                |code| ClientError::Partition { topic: sending.topic.to_string(), partition: sending.partition, code };
            match result {
                Some(result) if result.error.is_none() => Ok(BatchAck {
                    base_offset: result.base_offset,
                    leader_epoch: result.leader_epoch,
                    durability: Some(result.durability),
                }),
                Some(result) if result.error == ErrorCode::MessageTooLarge => Err(ClientError::BatchTooLarge {
                    topic: sending.topic.to_string(),
                    partition: sending.partition,
                    bytes: request.partitions[index].batch.len(),
                }),
                Some(result) => Err(refused(result.error)),
                None => Err(refused(ErrorCode::Unknown)),
            }
        })
        .collect()
}
