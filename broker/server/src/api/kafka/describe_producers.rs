//! Handles DescribeProducers, which lists the idempotent producers that a partition remembers. Both leaders and
//! followers answer it. A response holds a limited number of producers, so the client may have to ask again for the
//! remaining partitions.

use ouzel_protocol::ErrorCode;
use ouzel_protocol::access::Operation;
use ouzel_protocol::kafka::{
    ActiveProducer, DescribeProducersRequest, DescribeProducersResponse, KafkaError, ProducersPartition,
    ProducersTopicResponse,
};
use ouzel_runtime::pace;

use crate::api::kafka::connection::KafkaConnection;
use crate::api::kafka::names;
use crate::api::kafka::request::{HandlerResult, KafkaRequest, ResponsePermit};
use crate::partitions::owner;
use crate::partitions::owners::of_replicas;
use crate::requests::error_map;
use crate::requests::paced::Paced;
use crate::requests::partition_requests::{KnownProducer, PartitionRef};

/// Number of producers at which a response is full. The remaining partitions are refused, and the client has to ask for
/// them in another request.
const PRODUCER_COUNT_MAX: usize = 100_000;
/// Partitions whose producers are looked up together. The last of these groups can take a response over its limit.
const CONCURRENT_COUNT_MAX: usize = 4;
/// Work memory of one producer, in bytes.
const PRODUCER_BYTES: usize = 192;

pub(super) async fn handle(
    connection: &KafkaConnection,
    request: &KafkaRequest,
    mut permit: ResponsePermit,
) -> HandlerResult {
    let body: DescribeProducersRequest<'_> = request.message_paced().await?;
    let state = &connection.state;
    names::look_up(state, body.topics.iter().map(|topic| topic.name)).await;
    let mut requests = Vec::new();
    for topic in &body.topics {
        request.pace().await;
        let topic_id = names::topic_id(connection, Operation::Read, topic.name);
        let rows = topic.partition_indexes.iter().map(|index| (names::partition_ref(topic_id, index), ()));
        rows.for_each_paced(|row| requests.push(row)).await;
    }
    let outcomes = find(connection, &mut permit, &requests).await;
    let mut outcomes = outcomes.iter();
    let mut writer =
        permit.begin_rows(body.topics.len(), |topics| DescribeProducersResponse { topics, ..Default::default() })?;
    for topic in &body.topics {
        let rows = topic.partition_indexes.iter().zip(&mut outcomes).map(|(index, outcome)| partition(index, outcome));
        permit
            .push_nested(&mut writer, rows, |partitions| ProducersTopicResponse { name: topic.name, partitions })
            .await?;
    }
    permit.respond_rows(connection, writer)
}

/// Asks the replicas for the producers of a few partitions at a time, until the response is full.
async fn find(
    connection: &KafkaConnection,
    permit: &mut ResponsePermit,
    requests: &[(PartitionRef, ())],
) -> Vec<Result<Vec<KnownProducer>, ErrorCode>> {
    let state = &connection.state;
    let mut outcomes = Vec::with_capacity(requests.len());
    let mut found = 0;
    for some in requests.chunks(CONCURRENT_COUNT_MAX) {
        pace().await;
        if found >= PRODUCER_COUNT_MAX {
            outcomes.extend(some.iter().map(|_| Err(ErrorCode::PolicyViolation)));
            continue;
        }
        let of_some = of_replicas(state, some, Err, async |state, requests| owner::producers(state, requests));
        let of_some = of_some.await;
        let count = of_some.iter().flatten().map(Vec::len).sum::<usize>();
        if permit.claim(connection, count * PRODUCER_BYTES).await.is_ok() {
            found += count;
            outcomes.extend(of_some);
        } else {
            found = PRODUCER_COUNT_MAX;
            outcomes.extend(some.iter().map(|_| Err(ErrorCode::PolicyViolation)));
        }
    }
    outcomes
}

fn partition(partition_index: i32, outcome: &Result<Vec<KnownProducer>, ErrorCode>) -> ProducersPartition<'_> {
    let to_active = |producer: &KnownProducer| ActiveProducer {
        producer_id: i64::try_from(producer.id.0).unwrap_or(i64::MAX),
        producer_epoch: producer.epoch.0.into(),
        last_sequence: producer.last_sequence.map_or(-1, |sequence| sequence.0.cast_signed()),
        last_timestamp: producer.last_timestamp,
        // Kafka reports the epoch of the last marker. Our partitions don't keep that, and the current one is what a
        // tool needs to abort a transaction, including a producer's first.
        coordinator_epoch: producer.coordinator_epoch.map_or(-1, |epoch| epoch.0.cast_signed()),
        current_txn_start_offset: producer.open_from.map_or(-1, |offset| offset.0.cast_signed()),
    };
    ProducersPartition {
        partition_index,
        error_code: outcome.as_ref().err().map_or(KafkaError::NONE, |error| error_map::of_partition(*error)),
        error_message: outcome.as_ref().err().map(|error| error_map::of_partition(*error).message()),
        active_producers: outcome.iter().flatten().map(to_active).collect(),
    }
}
