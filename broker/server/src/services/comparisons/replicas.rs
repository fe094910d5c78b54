//! Compares the replicas of one partition: it asks all of them for digests, and then tells each one whether it differs.
//! The algorithm is in `broker/core/src/comparison.rs`. A comparison runs on the partition's shard, or on shard 0 of
//! any node.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use futures_util::future::{join_all, try_join_all};
use ouzel_broker_core::Topic;
use ouzel_broker_core::comparison::{Comparison, Progress, Question};
use ouzel_protocol::peer::{Difference, DigestRequest, DigestResponse, Verdict};
use ouzel_protocol::{ErrorCode, NodeId, Offset, SetId};

use crate::peers::call::{PeerCall, RpcError};
use crate::peers::calls::{ApplyVerdict, GetDigests};
use crate::requests::partition_requests::PartitionRef;
use crate::shard::rpc::Target;
use crate::shard::state::ShardState;

/// A comparison gives up after this long without progress. Until then, a follower may catch up or repair its damage.
pub(super) const PATIENCE: Duration = Duration::from_secs(5);
/// The longest wait for a response, unless the comparison runs in the background.
const RESPONSE_WAIT: Duration = Duration::from_secs(15);
/// The pause before a question is repeated.
pub(super) const RETRY: Duration = Duration::from_millis(25);
/// A comparison may use this fraction of the memory that compaction has for its keys.
const KEY_MEMORY_DIVISOR: usize = 2;

/// The reason why a comparison did not finish.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum StopReason {
    #[error("node {0} is down, or cannot be reached")]
    Unreachable(NodeId),
    #[error("node {0} is not responding")]
    Silent(NodeId),
    #[error("node {0} is missing committed records and did not catch up in time")]
    Behind(NodeId),
    #[error("node {0} cannot read its replica: {1}")]
    Unreadable(NodeId, String),
    #[error("the replica on node {0} differs from another one; run `ouzel cluster verify --repair`")]
    Differs(NodeId),
    #[error("keys are being overwritten faster than they can be compared")]
    Outrun,
}

impl StopReason {
    /// Returns the node that is at fault.
    pub(crate) fn node(&self) -> Option<NodeId> {
        match self {
            Self::Unreachable(node)
            | Self::Silent(node)
            | Self::Behind(node)
            | Self::Unreadable(node, _)
            | Self::Differs(node) => Some(*node),
            Self::Outrun => None,
        }
    }
}

/// The result of a comparison.
#[derive(Debug, Default)]
pub(crate) struct Outcome {
    pub(crate) differences: Vec<Difference>,
    /// Why the comparison did not finish, or why a replica could not be told its result.
    pub(crate) stop_reason: Option<StopReason>,
}

impl Outcome {
    /// Returns whether all replicas were compared, and agree.
    pub(crate) fn is_agreed(&self) -> bool {
        self.differences.is_empty() && self.stop_reason.is_none()
    }
}

/// The replicas of one partition, as the shard that compares them sees them.
pub(crate) struct Replicas {
    pub(super) state: Rc<ShardState>,
    pub(super) at: PartitionRef,
    pub(super) set: SetId,
    pub(crate) nodes: Vec<NodeId>,
    pub(crate) is_compacted: bool,
    pub(super) is_background: bool,
}

impl Replicas {
    /// Returns the replicas of a partition, or `None` if it has been deleted or has only one.
    pub(crate) fn of(state: &Rc<ShardState>, at: PartitionRef) -> Option<Self> {
        Self::of_any_count(state, at).filter(|replicas| replicas.nodes.len() > 1)
    }

    /// Returns the replicas of a partition, or `None` if it has been deleted. Even a single replica is worth
    /// comparing, because reading it finds any damage.
    pub(crate) fn of_any_count(state: &Rc<ShardState>, at: PartitionRef) -> Option<Self> {
        let image = state.topics.image();
        let topic = image.topic(at.topic_id)?;
        let partition = topic.partition(at.partition)?;
        Some(Self {
            state: Rc::clone(state),
            at,
            set: partition.set.unwrap_or(SetId::METADATA),
            nodes: image.replicas(partition).to_vec(),
            is_compacted: is_compacted(topic),
            is_background: false,
        })
    }

    /// Compares the replicas, marks those that differ, and clears the marks of those that agree again. Adds the bytes
    /// that the replicas have read to `read_bytes`.
    pub(crate) async fn compare(&self, read_bytes: &Cell<u64>) -> Outcome {
        let memory_bytes = self.state.store.compaction_bytes_max() / KEY_MEMORY_DIVISOR;
        let mut comparison = Comparison::new(self.nodes.clone(), self.is_compacted, memory_bytes);
        let marked = self.run(&mut comparison, read_bytes).await;
        let differences = comparison.differences();

        let mut verdicts = Vec::new();
        for difference in &differences {
            verdicts.push(self.send_verdict(difference.node, Some(*difference), false));
        }
        for &node in marked.iter().flatten() {
            if differences.iter().all(|difference| difference.node != node) {
                verdicts.push(self.send_verdict(node, None, false));
            }
        }

        let sent = join_all(verdicts).await;
        Outcome { stop_reason: marked.err().or_else(|| sent.into_iter().find_map(Result::err)), differences }
    }

    /// Returns the replicas whose logs start later than another one, although the tier does not have the records in
    /// between. Consumers would skip those records as soon as such a replica leads.
    ///
    /// # Errors
    /// A node does not respond.
    pub(crate) async fn late_starts(&self) -> Result<Vec<Difference>, StopReason> {
        let shard = &self.state.shard;
        // A new log start does not reach all replicas at the same moment.
        let deadline = shard.now() + PATIENCE;
        loop {
            let responses = self.ask(Question { offsets: Offset::MAX..Offset::MAX, is_by_record: false }).await?;
            let image = self.state.topics.image();
            let partition = image.partition(self.at.topic_id, self.at.partition);
            let tier = partition.map(|partition| image.tier_or_default(partition.partition_id)).unwrap_or_default();
            let from = responses.iter().map(|response| response.log_start).fold(Offset::MAX, Offset::min).max(tier.end);

            let mut late = Vec::new();
            for (&node, DigestResponse { log_start: end, .. }) in self.nodes.iter().zip(responses) {
                if end > from {
                    late.push(Difference { node, from, end, record_count: end.0 - from.0 });
                }
            }
            if late.is_empty() || shard.now() > deadline {
                return Ok(late);
            }
            shard.sleep(10 * RETRY).await;
        }
    }

    /// Returns whether some replicas differ, and at least one is left for them to copy from.
    pub(crate) fn can_repair(&self, outcome: &Outcome) -> bool {
        outcome.stop_reason.is_none() && (1..self.nodes.len()).contains(&outcome.differences.len())
    }

    /// Tells the replicas that differ to replace these offsets, which they then do in the background.
    pub(crate) async fn repair(&self, differences: &[Difference]) -> Result<(), StopReason> {
        let verdicts = differences.iter().map(|difference| self.send_verdict(difference.node, Some(*difference), true));
        try_join_all(verdicts).await.map(drop)
    }

    /// Runs a comparison to completion. Returns the nodes that an earlier comparison has marked as differing.
    async fn run(&self, comparison: &mut Comparison, read_bytes: &Cell<u64>) -> Result<Vec<NodeId>, StopReason> {
        let shard = &self.state.shard;
        let mut stuck_since = None;
        loop {
            let reason = match self.ask(comparison.question()).await {
                Ok(responses) => {
                    let read = responses.iter().map(|response| response.read_bytes);
                    read_bytes.set(read.fold(read_bytes.get(), u64::saturating_add));
                    match comparison.step(&responses) {
                        Progress::Moved => {
                            stuck_since = None;
                            continue;
                        }
                        Progress::Waits(node) => StopReason::Behind(node),
                        Progress::Outrun => return Err(StopReason::Outrun),
                        Progress::Done => {
                            let marked = self.nodes.iter().zip(responses).filter(|(_, response)| response.is_marked);
                            return Ok(marked.map(|(node, _)| *node).collect());
                        }
                    }
                }
                Err(reason @ StopReason::Unreadable(..)) => reason,
                Err(reason) => return Err(reason),
            };

            if shard.now() > *stuck_since.get_or_insert(shard.now()) + PATIENCE {
                return Err(reason);
            }
            shard.sleep(RETRY).await;
        }
    }

    pub(super) async fn ask(&self, question: Question) -> Result<Vec<DigestResponse>, StopReason> {
        let PartitionRef { topic_id, partition } = self.at;
        let Question { offsets, is_by_record } = question;
        let is_background = self.is_background;
        let request =
            DigestRequest { topic_id, partition, from: offsets.start, end: offsets.end, is_by_record, is_background };

        // Wait for every call, even after an error, so that a replica never has two of them in flight.
        join_all(self.nodes.iter().map(|node| self.call(*node, GetDigests { request }))).await.into_iter().collect()
    }

    async fn send_verdict(
        &self,
        node: NodeId,
        difference: Option<Difference>,
        repairs: bool,
    ) -> Result<(), StopReason> {
        let PartitionRef { topic_id, partition } = self.at;
        self.call(node, ApplyVerdict { verdict: Verdict { topic_id, partition, difference, repairs } }).await
    }

    /// Calls the replica on a node.
    async fn call<C: PeerCall>(&self, node: NodeId, call: C) -> Result<C::Response, StopReason> {
        let rpc = self.state.rpc();
        // Shard 0 passes the call on if the partition is not part of a replica set.
        let target = rpc.replica(self.set, node).map_or(Target::Node(node), Target::Shard);
        let limit = if self.is_background { C::TIME_LIMIT } else { RESPONSE_WAIT };

        rpc.call_within(target, call, limit).await.map_err(|error| match error {
            RpcError::TimedOut => StopReason::Silent(node),
            // This includes a relay that has lost its own link to the node.
            error if error.code() == ErrorCode::RequestTimedOut => StopReason::Unreachable(node),
            error => StopReason::Unreadable(node, error.to_string()),
        })
    }
}

pub(super) fn is_compacted(topic: &Topic) -> bool {
    topic.is_internal() || topic.config.rules().compaction.is_some()
}
