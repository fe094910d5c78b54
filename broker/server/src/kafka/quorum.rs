//! DescribeQuorum: the replica set of the metadata, under the name of Kafka's metadata log. Offsets are versions of the
//! metadata, as far as this node has applied them. A single node is a quorum of one.

use std::rc::Rc;

use ouzel_protocol::kafka::{
    DescribeQuorumRequest, DescribeQuorumResponse, KafkaError, QuorumPartitionResponse, QuorumReplica,
    QuorumTopicResponse,
};
use ouzel_protocol::{NodeId, SetId};

use super::metadata::node;
use crate::kafka::connection::KafkaConnection;
use crate::kafka::request::{HandlerResult, KafkaRequest, Ticket};
use crate::shard::state::ShardState;

const METADATA_TOPIC: &str = "__cluster_metadata";

pub(super) async fn handle(connection: &KafkaConnection, request: &KafkaRequest, ticket: Ticket) -> HandlerResult {
    let body: DescribeQuorumRequest<'_> = request.message()?;
    let state = &connection.state;
    let members =
        async |there: Rc<ShardState>| there.replica(SetId::METADATA).map(|replica| replica.state().members().clone());
    let voters = match state.metadata_link().requests.call(state.topics.version(), members).await {
        Ok(Some(members)) => members.voters.iter().map(|id| id.node()).collect(),
        _ => vec![state.node],
    };
    // The quorum is described once, however often the request names it.
    let mut quorum = Some(describe(state, &voters));
    let topics = body.topics.iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|partition| {
            let is_metadata = (topic.topic_name, partition.partition_index) == (METADATA_TOPIC, 0);
            quorum
                .take_if(|_| is_metadata)
                .unwrap_or_else(|| refused(partition.partition_index, KafkaError::UNKNOWN_TOPIC_OR_PARTITION))
        });
        QuorumTopicResponse { topic_name: topic.topic_name, partitions: partitions.collect() }
    });
    ticket.respond(
        connection,
        &DescribeQuorumResponse { error_code: KafkaError::NONE, topics: topics.collect(), ..Default::default() },
    )
}

fn describe<'a>(state: &ShardState, voters: &[NodeId]) -> QuorumPartitionResponse<'a> {
    let image = state.topics.image();
    let leaders = state.topics.leaders();
    let (leader, term, in_sync) = match leaders.leader(SetId::METADATA).zip(leaders.statuses.get(&SetId::METADATA)) {
        Some((leader, status)) => (leader, status.term, status.in_sync.as_slice()),
        None if image.members().is_empty() => (state.node, 0, voters),
        None => return refused(0, KafkaError::NOT_LEADER_OR_FOLLOWER),
    };
    let high_watermark = i64::try_from(image.version().0).unwrap_or(i64::MAX);
    let replica = |id: &NodeId| QuorumReplica {
        replica_id: node(*id),
        log_end_offset: if in_sync.contains(id) && leaders.is_live(*id) { high_watermark } else { -1 },
        ..QuorumReplica::default()
    };
    QuorumPartitionResponse {
        leader_id: node(leader),
        leader_epoch: i32::try_from(term).unwrap_or(i32::MAX),
        high_watermark,
        current_voters: voters.iter().map(replica).collect(),
        observers: image.members().keys().filter(|id| !voters.contains(id)).map(replica).collect(),
        ..QuorumPartitionResponse::default()
    }
}

fn refused<'a>(partition_index: i32, error_code: KafkaError) -> QuorumPartitionResponse<'a> {
    QuorumPartitionResponse { partition_index, error_code, leader_id: -1, ..QuorumPartitionResponse::default() }
}
