//! Handles DeleteRecords by asking the owner of each partition to advance its log start offset. The client gets its
//! response once the new log start is durable.

use ouzel_protocol::access::Operation;
use ouzel_protocol::kafka::{
    DeleteRecordsPartitionResponse, DeleteRecordsRequest, DeleteRecordsResponse, DeleteRecordsTopicResponse, KafkaError,
};
use ouzel_protocol::{ErrorCode, Offset};
use ouzel_runtime::pace;

use crate::api::kafka::connection::KafkaConnection;
use crate::api::kafka::names;
use crate::api::kafka::request::{HandlerResult, KafkaRequest, ResponsePermit};
use crate::limits::LOGGED_ROW_COUNT_MAX;
use crate::partitions::owner;
use crate::partitions::owners::of_owners;
use crate::requests::change_log::Requester;
use crate::requests::error_map;
use crate::requests::paced::Paced;
use crate::requests::wire_protocol::WireProtocol;

/// Offset that stands for the high watermark, and so for all records.
const HIGH_WATERMARK: i64 = -1;

pub(super) async fn handle(
    connection: &KafkaConnection,
    request: &KafkaRequest,
    permit: ResponsePermit,
) -> HandlerResult {
    let body: DeleteRecordsRequest<'_> = request.message_paced().await?;
    let state = &connection.state;
    names::look_up(state, body.topics.iter().map(|topic| topic.name)).await;
    let mut requests = Vec::new();
    for topic in &body.topics {
        request.pace().await;
        let topic_id = names::topic_id(connection, Operation::Delete, topic.name);
        requests.extend(topic.partitions.iter().map(|partition| {
            let to = match partition.offset {
                HIGH_WATERMARK => None,
                // Any other negative offset is as invalid as one after the end of the log.
                offset => Some(Offset(u64::try_from(offset).unwrap_or(u64::MAX))),
            };
            (names::partition_ref(topic_id, partition.partition_index), to)
        }));
    }
    let outcomes = of_owners(state, &requests, Err, owner::delete_records).await;
    log(&request.requester(connection), &body, &outcomes).await;
    let mut outcomes = outcomes.into_iter();
    let topics = body.topics.iter().map(|topic| DeleteRecordsTopicResponse {
        name: topic.name,
        partitions: topic
            .partitions
            .iter()
            .zip(&mut outcomes)
            .map(|(partition, outcome)| DeleteRecordsPartitionResponse {
                partition_index: partition.partition_index,
                low_watermark: outcome.map_or(-1, |start| i64::try_from(start.0).unwrap_or(i64::MAX)),
                error_code: match outcome {
                    Ok(_) => KafkaError::NONE,
                    // The response has no message, and Kafka's code would look like the one for a compacted topic.
                    Err(code @ ErrorCode::TopicIsMirror) if connection.protocol == WireProtocol::Native => {
                        KafkaError(code.to_wire().cast_signed())
                    }
                    Err(code) => error_map::of_partition(code),
                },
            })
            .collect(),
    });
    permit.respond_paced(connection, topics, |topics| DeleteRecordsResponse { topics, ..Default::default() }).await
}

/// Logs many partitions of a topic in one line, because a request may have very many partitions.
async fn log(requester: &Requester, request: &DeleteRecordsRequest<'_>, outcomes: &[Result<Offset, ErrorCode>]) {
    let mut outcomes = outcomes.iter();
    for topic in &request.topics {
        pace().await;
        let of_topic: Vec<_> = topic.partitions.iter().zip(&mut outcomes).collect_paced().await;
        let chunks = of_topic.chunks(LOGGED_ROW_COUNT_MAX);
        for (some, error) in chunks.flat_map(|some| [(some, None), (some, Some(ErrorCode::RequestTimedOut))]) {
            let alike = some.iter().filter(|(_, outcome)| outcome.err() == error);
            let starts: String = alike
                .map(|(partition, outcome)| match outcome {
                    Ok(start) => format!(", partition {} before offset {start}", partition.partition_index),
                    Err(_) => format!(", partition {}", partition.partition_index),
                })
                .collect_paced()
                .await
                .concat();
            if !starts.is_empty() {
                requester.log_outcome(format_args!("delete records of topic {}{starts}", topic.name), error);
            }
        }
    }
}
