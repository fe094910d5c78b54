//! Handles ElectLeaders. A replica set already hands leadership to its preferred node once that node has been in sync
//! for five seconds, so this handler only waits for that to happen. It never elects a replica that is missing records.
//!
//! The preferred node is the first replica in the Metadata response. During a reassignment, that is the first
//! node of the target.

use std::time::Duration;

use ouzel_broker_core::{MetadataImage, Partition};
use ouzel_protocol::kafka::{ElectLeadersRequest, ElectLeadersResponse, ElectionResult, ElectionResults, KafkaError};
use ouzel_protocol::{NodeId, PartitionId};
use ouzel_runtime::{pace, timeout_at};

use super::reassignments::find;
use crate::api::kafka::connection::KafkaConnection;
use crate::api::kafka::request::{HandlerResult, KafkaRequest, ResponsePermit};
use crate::requests::paced::Paced;
use crate::shard::leaders::Leaders;
use crate::shard::topic_table::TopicTable;

const PREFERRED: i8 = 0;
const UNCLEAN: i8 = 1;
/// Longest wait for a leadership transfer, in milliseconds.
const WAIT_MS_MAX: i32 = 10_000;

pub(super) async fn handle(
    connection: &KafkaConnection,
    request: &KafkaRequest,
    permit: ResponsePermit,
) -> HandlerResult {
    let body: ElectLeadersRequest<'_> = request.message_paced().await?;
    let state = &connection.state;
    if ![PREFERRED, UNCLEAN].contains(&body.election_type) {
        return permit.respond(
            connection,
            &ElectLeadersResponse { error_code: KafkaError::INVALID_REQUEST, ..Default::default() },
        );
    }
    let image = state.topics.image();
    let before = state.topics.leaders();
    let first = |name: &str, index| {
        find(&image, name, index).map(|partition| judge(&image, &before, partition, body.election_type))
    };
    let named: Vec<(&str, Vec<i32>)> = match &body.topic_partitions {
        Some(topics) => {
            topics.iter().map(|topic| (topic.topic, topic.partitions.iter().collect())).collect_paced().await
        }
        // As in Kafka, the partitions that need no election are left out.
        None => {
            let mut named = Vec::new();
            for topic in image.topics() {
                let is_needed = |index: &i32| first(&topic.name, *index) != Ok(KafkaError::ELECTION_NOT_NEEDED);
                let indexes = (0..topic.partitions.len() as i32).filter_paced(is_needed).await;
                named.extend((!indexes.is_empty()).then_some((&*topic.name, indexes)));
                pace().await;
            }
            named
        }
    };
    let outcome = |name: &str, index| match (first(name, index), find(&image, name, index)) {
        (Ok(KafkaError::NONE), Ok(partition)) => progress(&state.topics, partition.partition_id),
        (first, _) => first.unwrap_or_else(|refusal| refusal.error),
    };
    let all_elected = async {
        for (name, index) in named.iter().flat_map(|(name, indexes)| indexes.iter().map(move |index| (*name, *index))) {
            state.topics.until(|| outcome(name, index) != KafkaError::REQUEST_TIMED_OUT).await;
            pace().await;
        }
    };
    let deadline =
        state.shard.now() + Duration::from_millis(body.timeout_ms.clamp(0, WAIT_MS_MAX).unsigned_abs().into());
    // After the time-out, the response names the partitions that still wait.
    let _ = timeout_at(&state.shard, deadline, all_elected).await;

    let mut results = Vec::with_capacity(named.len());
    for (name, indexes) in &named {
        let row = |index: &i32| ElectionResult {
            partition_id: *index,
            error_code: outcome(name, *index),
            error_message: None,
        };
        results.push(ElectionResults {
            topic: name,
            partition_result: indexes.iter().map(row).collect_paced().await.into(),
        });
        pace().await;
    }
    permit
        .respond_paced(connection, results.into_iter(), |replica_election_results| ElectLeadersResponse {
            replica_election_results,
            ..Default::default()
        })
        .await
}

/// Returns the reason why an election cannot or need not happen, or no error.
fn judge(image: &MetadataImage, leaders: &Leaders, partition: &Partition, election_type: i8) -> KafkaError {
    let has_leader = leaders.resolve(image, partition).leader.is_some();
    let is_frozen = image.freeze(partition.partition_id).is_some();
    let preferred = preferred_leader(image, partition).filter(|node| !image.is_in_maintenance(*node));
    match election_type {
        UNCLEAN if has_leader => KafkaError::ELECTION_NOT_NEEDED,
        UNCLEAN => KafkaError::ELIGIBLE_LEADERS_NOT_AVAILABLE,
        _ if is_preferred(image, leaders, partition) => KafkaError::ELECTION_NOT_NEEDED,
        _ if (has_leader || is_frozen) && leaders.in_sync(image, partition).any(|node| Some(node) == preferred) => {
            KafkaError::NONE
        }
        _ => KafkaError::PREFERRED_LEADER_NOT_AVAILABLE,
    }
}

/// Returns the result of a possible election so far. The partition may move or be deleted during the wait (rule Q3).
fn progress(topics: &TopicTable, id: PartitionId) -> KafkaError {
    let image = topics.image();
    match image.locate(id) {
        Some((.., partition)) if is_preferred(&image, &topics.leaders(), partition) => KafkaError::NONE,
        Some(_) => KafkaError::REQUEST_TIMED_OUT,
        None => KafkaError::UNKNOWN_TOPIC_OR_PARTITION,
    }
}

fn is_preferred(image: &MetadataImage, leaders: &Leaders, partition: &Partition) -> bool {
    leaders.resolve(image, partition).leader == preferred_leader(image, partition)
}

fn preferred_leader(image: &MetadataImage, partition: &Partition) -> Option<NodeId> {
    let requested = image.move_of(partition.partition_id).filter(|moving| moving.cause.is_requested());
    requested.map_or(image.replicas(partition), |moving| &moving.nodes).first().copied()
}
