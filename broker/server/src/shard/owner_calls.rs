//! Calls the owner of any partition, on any node. Runs on any shard.
//!
//! A call for another node takes a link of this shard if there is one, or else the link between the first shards of the
//! two nodes. The receiver passes it to its own shard. A marker may wait for a call to its coordinator, so markers have
//! a queue of their own between shards (rule T2).

use std::rc::Rc;

use futures_util::future::LocalBoxFuture;
use ouzel_broker_core::Partition;
use ouzel_broker_core::metadata::internal::TRANSACTIONS_TOPIC;
use ouzel_protocol::native::DecodeError;
use ouzel_protocol::peer::{OwnerCall, OwnerRequest};
use ouzel_protocol::{ErrorCode, NodeId, PartitionId, ProducerId, SetId, ShardIndex};
use ouzel_runtime::timeout_at;

use crate::peers::calls::{CallOwner, PeerCall, PeerResponse};
use crate::peers::link::Link;
use crate::requests::partition_requests::{OwnerResult, PartitionRef};
use crate::shard::calls::CallLink;
use crate::shard::leader_wait::LeaderWait;
use crate::shard::metadata_changes::catch_up;
use crate::shard::state::ShardState;

/// Calls the owner of a partition. After an error that passes, the call may have had its effect. Cancel-safe.
pub(crate) async fn call(state: &ShardState, call: OwnerCall) -> OwnerResult {
    let routed = timeout_at(&state.shard, state.shard.now() + CallOwner::TIME_LIMIT, route(state, call)).await;
    routed.unwrap_or(Err(ErrorCode::RequestTimedOut))
}

/// Calls the coordinator of a transactional producer, as [`call`] does.
pub(crate) async fn call_coordinator(state: &ShardState, producer: ProducerId, request: OwnerRequest) -> OwnerResult {
    let index = producer.coordinator().ok_or(ErrorCode::InvalidProducerIdMapping)?;
    let find = || Some(state.topics.image().topic_named(TRANSACTIONS_TOPIC)?.partition(index)?.partition_id);
    // Only current metadata can say that there is no such coordinator (rule G13).
    if find().is_none() && !catch_up(state).await {
        return Err(ErrorCode::CoordinatorNotAvailable);
    }
    call(state, OwnerCall { to: find().ok_or(ErrorCode::InvalidProducerIdMapping)?, request }).await
}

/// Returns a partition of the metadata with its present leader.
pub(crate) fn locate(state: &ShardState, id: PartitionId) -> Result<(PartitionRef, Partition), ErrorCode> {
    let image = state.topics.image();
    let (topic, index, partition) = image.locate(id).ok_or(ErrorCode::UnknownTopicOrPartition)?;
    Ok((PartitionRef { topic_id: topic.topic_id, partition: index }, state.topics.resolve(partition)))
}

/// Handles the call of another node.
pub(crate) async fn handle(state: &ShardState, request: &[u8]) -> Result<PeerResponse, DecodeError> {
    let responded = deliver(state, OwnerCall::decode(request)?).await;
    Ok(responded.map(|response| response.encode().into()).map_err(|error| (error, error.to_string())))
}

/// Sends a call on its way. The future is boxed, because shard 0 may continue the way.
fn route(state: &ShardState, call: OwnerCall) -> LocalBoxFuture<'_, OwnerResult> {
    Box::pin(async move {
        LeaderWait::begin(state).until_elected(state, locate(state, call.to)?.0).await;
        let (_, partition) = locate(state, call.to)?;
        let node = partition.leader.ok_or(ErrorCode::LeaderNotAvailable)?;
        if node == state.node {
            return deliver(state, call).await;
        }
        if let Some(link) = link_to(state, node, partition.set) {
            return link.call_by_any_way(&CallOwner(call)).await.map_err(|(error, _)| error);
        }
        if state.index == ShardIndex(0) {
            return Err(ErrorCode::LeaderNotAvailable);
        }
        let queue = queue_for(state, ShardIndex(0), &call);
        let forward = async move |first: Rc<ShardState>| route(&first, call).await;
        queue.call(state.topics.version(), forward).await.unwrap_or(Err(ErrorCode::ShardUnavailable))
    })
}

/// Returns a link from this shard to a node. That of the partition's own set ends at the owner.
fn link_to(state: &ShardState, node: NodeId, set: Option<SetId>) -> Option<Rc<Link>> {
    let replicas = state.replicas.borrow();
    let own = set.and_then(|set| replicas.get_key_value(&set));
    own.into_iter()
        .chain(replicas.iter())
        .find_map(|(set, replica)| replica.links.borrow().get(&node).filter(|link| link.carries(*set)).cloned())
}

/// Passes a call to the owner on this node.
async fn deliver(state: &ShardState, call: OwnerCall) -> OwnerResult {
    let (at, _) = locate(state, call.to)?;
    // The caller may have heard of an election before this shard.
    LeaderWait::begin(state).until_elected(state, at).await;
    let shard = state.topics.route(at)?.shard;
    if shard == state.index {
        return serve(state, call).await;
    }
    let queue = queue_for(state, shard, &call);
    let served = queue.call(state.topics.version(), async move |owner: Rc<ShardState>| serve(&owner, call).await);
    served.await.unwrap_or(Err(ErrorCode::ShardUnavailable))
}

async fn serve(state: &ShardState, call: OwnerCall) -> OwnerResult {
    let service = state.owner_service.get().and_then(std::rc::Weak::upgrade).ok_or(ErrorCode::ShuttingDown)?;
    service.handle(call).await
}

fn queue_for<'s>(state: &'s ShardState, shard: ShardIndex, call: &OwnerCall) -> &'s CallLink<ShardState> {
    let link = state.link(shard);
    if matches!(call.request, OwnerRequest::WriteMarkers(_)) { &link.markers } else { &link.verify_calls }
}
