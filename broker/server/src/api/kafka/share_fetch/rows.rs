//! Tracks the partitions of one ShareFetch or ShareAcknowledge from request to response. The response has a row for
//! every partition that the request named, and for any other partition that has records or an error.
//!
//! Workers process a response from its first row to its last, so the rows with records keep the order in which the
//! partitions had their turn. Otherwise the jobs of the same partitions would always wait longest.

use std::collections::BTreeMap;

use bytes::Bytes;
use ouzel_groups::queue::{Acknowledgements, AcquiredRange};
use ouzel_protocol::access::{Operation, QuotaKey};
use ouzel_protocol::kafka::{
    AcquiredRecords, Array, CurrentLeader, KafkaError, Records, ShareAcknowledgePartitionResponse,
    ShareAcknowledgeResponse, ShareAcknowledgeTopicResponse, ShareFetchPartitionResponse, ShareFetchResponse,
    ShareFetchTopicResponse, SharePartitionAcknowledgements, ShareTopic,
};
use ouzel_protocol::{ErrorCode, TopicId};
use ouzel_runtime::{Outgoing, pace};

use crate::api::kafka::connection::KafkaConnection;
use crate::api::kafka::leader_hint::LeaderHints;
use crate::api::kafka::names::partition_ref;
use crate::api::kafka::refusal::ApiError;
use crate::api::kafka::request::{HandlerResult, ResponsePermit};
use crate::limits::{SHARE_PARTITION_BYTES, SHARE_ROW_COUNT_MAX};
use crate::partitions::local_fetch::next_of;
use crate::requests::error_map;
use crate::requests::paced::{Paced, pace_at};
use crate::requests::partition_requests::PartitionRef;
use crate::requests::wire_protocol::TopicNaming;
use crate::services::queues::acknowledge::Unconfirmed;
use crate::services::queues::acquire::Delivery;
use crate::services::queues::worker::Worker;

/// The leader in a row whose error is not about the leader. Kafka sends zeros in these two APIs.
const NO_HINT: CurrentLeader = CurrentLeader { leader_id: 0, leader_epoch: 0 };

/// See the module.
pub(super) struct Rows(BTreeMap<PartitionRef, Row>);

#[derive(Default)]
struct Row {
    /// The acknowledgements that the owner has not got yet.
    acknowledgements: Acknowledgements,
    acknowledge_error: Option<ApiError>,
    fetch_error: KafkaError,
    /// The cause of `fetch_error`, which is often more specific than Kafka's code.
    fetch_cause: Option<ErrorCode>,
    delivery: Delivery,
    /// The position of the delivery in the fetch's turn.
    turn: Option<usize>,
}

impl Rows {
    /// Reads the partitions of a request, and checks their acknowledgements as far as that needs no state.
    pub(super) async fn read<'a>(topics: &Array<'a, ShareTopic<'a>>, may_renew: bool) -> Result<Self, ApiError> {
        let mut rows = BTreeMap::<PartitionRef, Row>::new();
        for (index, topic) in topics.iter().enumerate() {
            pace_at(index).await;
            for partition in &topic.partitions {
                pace().await;
                let row = rows.entry(partition_ref(topic.topic_id, partition.partition_index)).or_default();
                if let Err(error) = row.read(&partition, may_renew) {
                    row.refuse(error);
                }
                if rows.len() > SHARE_ROW_COUNT_MAX {
                    let message = format!("the request has more than {SHARE_ROW_COUNT_MAX} partitions; add workers");
                    return Err(ApiError::new(KafkaError::INVALID_REQUEST, message));
                }
            }
        }
        Ok(Self(rows))
    }

    pub(super) fn partitions(&self) -> impl Iterator<Item = PartitionRef> {
        self.0.keys().copied()
    }

    pub(super) fn has_acknowledgements(&self) -> bool {
        self.0.values().any(|row| !row.acknowledgements.is_empty() || row.acknowledge_error.is_some())
    }

    /// Returns the work memory of the rows without their acknowledgements.
    pub(super) fn bytes(&self) -> usize {
        self.0.len() * SHARE_PARTITION_BYTES
    }

    /// Passes the acknowledgements to the owners, and records their outcomes.
    pub(super) async fn acknowledge(&mut self, connection: &KafkaConnection, worker: &Worker) {
        let mut requests = Vec::new();
        let mut waiting = Vec::new();
        for (index, (at, row)) in self.0.iter_mut().filter(|(_, row)| !row.acknowledgements.is_empty()).enumerate() {
            pace_at(index).await;
            if let Err(denial) = connection.gate.check_topic(Operation::Read, at.topic_id) {
                row.refuse(Unconfirmed::Failed(denial));
            } else {
                requests.push((*at, std::mem::take(&mut row.acknowledgements)));
                waiting.push(row);
            }
        }

        let outcomes = connection.queues.acknowledge(worker, requests).await.into_iter().zip(waiting);
        outcomes.for_each_paced(|(outcome, row)| outcome.unwrap_or_else(|error| row.refuse(error))).await;
    }

    pub(super) async fn add_results(
        &mut self,
        connection: &KafkaConnection,
        results: Vec<(PartitionRef, Result<Delivery, ErrorCode>)>,
    ) {
        for (index, (at, result)) in results.into_iter().enumerate() {
            pace_at(index).await;
            let row = self.0.entry(at).or_default();
            match result {
                Ok(delivery) => {
                    row.delivery = delivery;
                    row.turn = Some(index);
                }
                Err(cause) => {
                    let mapped = error_map::of_fetch(cause, TopicNaming::Id);
                    row.fetch_error = error_map::for_client(connection.protocol, cause, mapped);
                    row.fetch_cause = Some(cause);
                }
            }
        }
    }

    pub(super) async fn respond_to_fetch(
        &self,
        connection: &KafkaConnection,
        permit: ResponsePermit,
        lock_duration_ms: i32,
    ) -> HandlerResult {
        let rows = self.in_order().await;
        let (topics, hints) = by_topic(&rows, connection, Row::fetch_response).await;
        let topic = |(topic_id, rows)| ShareFetchTopicResponse { topic_id, partitions: Array::from(rows) };
        let response = ShareFetchResponse {
            throttle_time_ms: connection.throttle_time_ms(QuotaKey::ConsumerByteRate),
            acquisition_lock_timeout_ms: lock_duration_ms,
            responses: topics.into_iter().map(topic).collect(),
            node_endpoints: hints.endpoints(),
            ..ShareFetchResponse::default()
        };
        let records = rows.iter().flat_map(|(_, row)| &row.delivery.records).cloned();
        permit.respond_with_records(connection, &response, next_of(records, Outgoing::push))
    }

    pub(super) async fn respond_to_acknowledge(
        &self,
        connection: &KafkaConnection,
        permit: ResponsePermit,
        lock_duration_ms: i32,
    ) -> HandlerResult {
        let (topics, hints) = by_topic(&self.in_order().await, connection, Row::acknowledge_response).await;
        let topic = |(topic_id, rows)| ShareAcknowledgeTopicResponse { topic_id, partitions: Array::from(rows) };
        let response = ShareAcknowledgeResponse {
            acquisition_lock_timeout_ms: lock_duration_ms,
            responses: topics.into_iter().map(topic).collect(),
            node_endpoints: hints.endpoints(),
            ..ShareAcknowledgeResponse::default()
        };
        permit.respond(connection, &response)
    }

    /// Returns the rows of each topic next to each other, with the deliveries first and in their turn.
    async fn in_order(&self) -> Vec<(&PartitionRef, &Row)> {
        let mut rows = self.0.iter().collect_paced().await;
        if rows.iter().filter(|(_, row)| row.turn.is_some()).count() > 1 {
            let turn = |(_, row): &(_, &Row)| row.turn.unwrap_or(usize::MAX);
            let mut topics = Vec::from_iter(rows.chunk_by_mut(|one, next| one.0.topic_id == next.0.topic_id));
            topics.iter_mut().for_each(|topic| topic.sort_by_key(turn));
            topics.sort_by_key(|topic| turn(&topic[0]));
            return topics.into_iter().flatten().map(|row| *row).collect();
        }
        rows
    }
}

/// Returns the rows of the response by topic, and the leaders that they name.
async fn by_topic<'r, R>(
    rows: &[(&PartitionRef, &'r Row)],
    connection: &KafkaConnection,
    response: impl Fn(&'r Row, i32, CurrentLeader) -> R,
) -> (Vec<(TopicId, Vec<R>)>, LeaderHints) {
    let mut topics: Vec<(TopicId, Vec<R>)> = Vec::new();
    let mut hints = LeaderHints::default();
    for (index, (at, row)) in rows.iter().copied().enumerate() {
        pace_at(index).await;
        let error = if row.fetch_error.is_none() { row.acknowledge_code() } else { row.fetch_error };
        let is_elsewhere = error == KafkaError::NOT_LEADER_OR_FOLLOWER;
        let leader = if is_elsewhere { hints.of(connection, error, || *at) } else { NO_HINT };
        let response = response(row, at.partition.0.cast_signed(), leader);
        match topics.last_mut() {
            Some((topic_id, rows)) if *topic_id == at.topic_id => rows.push(response),
            _ => topics.push((at.topic_id, vec![response])),
        }
    }
    (topics, hints)
}

impl Row {
    /// Adds acknowledgements, unless the request has named the partition before with malformed ones.
    fn read(&mut self, partition: &SharePartitionAcknowledgements<'_>, may_renew: bool) -> Result<(), Unconfirmed> {
        if self.acknowledge_error.is_some() || partition.acknowledgement_batches.is_empty() {
            return Ok(());
        }
        for batch in &partition.acknowledgement_batches {
            self.acknowledgements.push(batch.first_offset, batch.last_offset, batch.acknowledge_types)?;
        }
        if !may_renew && self.acknowledgements.renews() { Err(Unconfirmed::UndeclaredRenewal) } else { Ok(()) }
    }

    fn refuse(&mut self, error: Unconfirmed) {
        let code = match error {
            Unconfirmed::Refused(error) => error_map::of_acknowledgement(error),
            Unconfirmed::UndeclaredRenewal => KafkaError::INVALID_REQUEST,
            Unconfirmed::NoLocks => KafkaError::INVALID_RECORD_STATE,
            Unconfirmed::Failed(ErrorCode::RequestTimedOut) => KafkaError::REQUEST_TIMED_OUT,
            Unconfirmed::Failed(code) => error_map::of_fetch(code, TopicNaming::Id),
        };
        self.acknowledgements = Acknowledgements::default();
        self.acknowledge_error = Some(ApiError::new(code, error.to_string()));
    }

    fn fetch_response(&self, partition_index: i32, current_leader: CurrentLeader) -> ShareFetchPartitionResponse<'_> {
        let acquired = |AcquiredRange { offsets, delivery_count }: &AcquiredRange| AcquiredRecords {
            first_offset: offsets.start.0.cast_signed(),
            last_offset: (offsets.end.0 - 1).cast_signed(),
            delivery_count: delivery_count.cast_signed(),
        };
        ShareFetchPartitionResponse {
            partition_index,
            error_code: self.fetch_error,
            error_message: self.fetch_cause.map(ErrorCode::message),
            acknowledge_error_code: self.acknowledge_code(),
            acknowledge_error_message: self.acknowledge_message(),
            current_leader,
            records: Records::Elsewhere(self.delivery.records.iter().map(Bytes::len).sum()),
            acquired_records: self.delivery.ranges.iter().map(acquired).collect(),
        }
    }

    fn acknowledge_response(
        &self,
        partition_index: i32,
        current_leader: CurrentLeader,
    ) -> ShareAcknowledgePartitionResponse<'_> {
        ShareAcknowledgePartitionResponse {
            partition_index,
            error_code: self.acknowledge_code(),
            error_message: self.acknowledge_message(),
            current_leader,
        }
    }

    fn acknowledge_code(&self) -> KafkaError {
        self.acknowledge_error.as_ref().map_or(KafkaError::NONE, |refusal| refusal.error)
    }

    fn acknowledge_message(&self) -> Option<&str> {
        self.acknowledge_error.as_ref().map(|refusal| refusal.message.as_str())
    }
}
