//! Handles DescribeQuorum by presenting our metadata replica set as Kafka's metadata log. The offsets are metadata
//! versions, as far as this node has applied them. A single node appears as a quorum of one.

use std::rc::Rc;

use ouzel_protocol::kafka::{
    DescribeQuorumRequest, DescribeQuorumResponse, KafkaError, QuorumListener, QuorumNode, QuorumPartitionResponse,
    QuorumReplica, QuorumTopicResponse,
};
use ouzel_protocol::{NodeId, SetId};

use super::metadata::node;
use crate::api::kafka::connection::KafkaConnection;
use crate::api::kafka::request::{HandlerResult, KafkaRequest, ResponsePermit};
use crate::connection::advertised_nodes::registered_nodes;
use crate::shard::state::ShardState;

pub(super) const METADATA_TOPIC: &str = "__cluster_metadata";
/// First version with the addresses of the voters (KIP-853).
const ADDRESSES_FROM: i16 = 2;

pub(super) async fn handle(
    connection: &KafkaConnection,
    request: &KafkaRequest,
    permit: ResponsePermit,
) -> HandlerResult {
    let body: DescribeQuorumRequest<'_> = request.message_paced().await?;
    let state = &connection.state;
    let voters = async |there: Rc<ShardState>| there.metadata_voters();
    let voters = match state.metadata_link().requests.call(state.topics.version(), voters).await {
        Ok(Some(voters)) => voters,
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
    let mut nodes = registered_nodes(connection);
    nodes.retain(|advertised| request.version >= ADDRESSES_FROM && voters.contains(&advertised.id));
    let name = &connection.listener().endpoint.listener.to_uppercase();
    let nodes = nodes.iter().map(|advertised| QuorumNode {
        node_id: node(advertised.id),
        listeners: [QuorumListener { name, host: &advertised.host, port: advertised.port }].into(),
    });
    let head = |topics| DescribeQuorumResponse {
        error_code: KafkaError::NONE,
        error_message: None,
        topics,
        nodes: nodes.collect(),
    };
    permit.respond_paced(connection, topics, head).await
}

fn describe<'a>(state: &ShardState, voters: &[NodeId]) -> QuorumPartitionResponse<'a> {
    let image = state.topics.image();
    let leaders = state.topics.leaders();
    let (leader, term, in_sync) = match leaders.leader(SetId::METADATA).zip(leaders.statuses.get(&SetId::METADATA)) {
        Some((leader, status)) => (leader, status.term, status.in_sync.as_slice()),
        // A single node holds no elections, but in Kafka a leader's epoch is never 0.
        None if image.members().is_empty() => (state.node, 1, voters),
        None => return refused(0, KafkaError::NOT_LEADER_OR_FOLLOWER),
    };
    let high_watermark = i64::try_from(image.version().0).unwrap_or(i64::MAX);
    let now_ms = state.shard.wall_ms();
    let replica = |id: &NodeId| {
        // Only the leader knows how far a replica lags, so the others say only whether the replica keeps up.
        let (log_end_offset, seen_ms) =
            if in_sync.contains(id) && leaders.is_live(*id) { (high_watermark, now_ms) } else { (-1, -1) };
        QuorumReplica {
            replica_id: node(*id),
            log_end_offset,
            last_fetch_timestamp: seen_ms,
            last_caught_up_timestamp: seen_ms,
            ..QuorumReplica::default()
        }
    };
    QuorumPartitionResponse {
        error_message: None,
        leader_id: node(leader),
        leader_epoch: i32::try_from(term).unwrap_or(i32::MAX),
        high_watermark,
        current_voters: voters.iter().map(replica).collect(),
        observers: image.members().keys().filter(|id| !voters.contains(id)).map(replica).collect(),
        ..QuorumPartitionResponse::default()
    }
}

fn refused<'a>(partition_index: i32, error_code: KafkaError) -> QuorumPartitionResponse<'a> {
    let error_message = Some(error_code.message());
    QuorumPartitionResponse {
        partition_index,
        error_code,
        error_message,
        leader_id: -1,
        ..QuorumPartitionResponse::default()
    }
}
