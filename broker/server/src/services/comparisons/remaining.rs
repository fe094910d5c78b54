//! Verifies the replicas that remain before another copy of their records is discarded (rule V10). Moves, tiered
//! storage and the cleanup of set-aside directories all use this, from any shard. The algorithm is in
//! `ouzel_broker_core::verification`.

use std::rc::Rc;
use std::time::Duration;

use ouzel_broker_core::MetadataImage;
use ouzel_broker_core::comparison::Question;
use ouzel_broker_core::verification::{ReplicaVerification, VerificationError};
use ouzel_protocol::peer::DigestResponse;
use ouzel_protocol::{NodeId, Offset, PartitionId, SetId};

use super::replicas::{self, PATIENCE, RETRY, Replicas, StopReason};
use crate::requests::partition_requests::PartitionRef;
use crate::shard::state::ShardState;

/// The most partitions that one caller verifies concurrently.
pub(crate) const CONCURRENT_COUNT_MAX: usize = 8;
/// How long [`advance`] runs before it returns, so that a large partition does not keep the others waiting.
const SLICE: Duration = Duration::from_millis(500);

/// Starts to verify the replicas of a partition on `nodes`, which must have the records below `end`.
pub(crate) fn begin(image: &MetadataImage, id: PartitionId, nodes: Vec<NodeId>, end: Offset) -> ReplicaVerification {
    // A partition with chunks is not compacted yet, regardless of its settings (rule B9).
    let is_compacted =
        !image.has_chunks(id) && image.locate(id).is_some_and(|(topic, ..)| replicas::is_compacted(topic));
    ReplicaVerification::new(id, nodes, is_compacted, end)
}

/// Continues a verification for a short while, and returns whether it is complete. Even if it was complete
/// already, every replica is asked once more. Cancel-safe.
///
/// # Errors
/// Names the replica that is holding up the verification. If that replica is damaged, the read has triggered its
/// repair, and a later call continues at the same offset.
pub(crate) async fn advance(state: &ShardState, verification: &mut ReplicaVerification) -> Result<bool, StopReason> {
    if let Some(&node) = verification.nodes().iter().find(|node| !state.topics.leaders().is_live(**node)) {
        verification.restart();
        return Err(StopReason::Unreachable(node));
    }

    let deadline = state.shard.now() + SLICE;
    loop {
        let responses = ask(state, verification).await?;
        verification.step(&responses).map_err(|error| match error {
            VerificationError::Behind(node) => StopReason::Behind(node),
            VerificationError::Differs(node) => StopReason::Differs(node),
        })?;
        if verification.is_complete() || state.shard.now() >= deadline {
            return Ok(verification.is_complete());
        }
    }
}

/// Continues a verification until it is complete. Cancel-safe.
///
/// # Errors
/// Returns the error of [`advance`] if a node is down or the verification has been stuck for a few seconds.
pub(crate) async fn complete(state: &ShardState, verification: &mut ReplicaVerification) -> Result<(), StopReason> {
    let mut progressed_at = state.shard.now();
    loop {
        let before = verification.question().start;
        let outcome = advance(state, verification).await;
        if verification.question().start > before {
            progressed_at = state.shard.now();
        }

        match outcome {
            Ok(true) => return Ok(()),
            Ok(false) => {}
            Err(reason @ StopReason::Unreachable(_)) => return Err(reason),
            Err(reason) if state.shard.now() > progressed_at + PATIENCE => return Err(reason),
            Err(_) => state.shard.sleep(RETRY).await,
        }
    }
}

/// Sends the next question to all nodes. A task on shard 0 does this, because only that shard is linked to all of them.
async fn ask(state: &ShardState, verification: &ReplicaVerification) -> Result<Vec<DigestResponse>, StopReason> {
    let image = state.topics.image();
    let Some((topic, partition, _)) = image.locate(verification.partition()) else {
        return Err(StopReason::Unreadable(state.node, "the topic has been deleted".to_owned()));
    };
    let at = PartitionRef { topic_id: topic.topic_id, partition };
    let nodes = verification.nodes().to_vec();
    let question = Question { offsets: verification.question(), is_by_record: false };

    let work = async move |state: Rc<ShardState>| {
        let replicas = Replicas { state, at, set: SetId::METADATA, nodes, is_compacted: false, is_background: false };
        Box::pin(replicas.ask(question)).await
    };
    let responses = state.metadata_link().requests.call(image.version(), work).await;
    responses.unwrap_or(Err(StopReason::Silent(state.node)))
}
