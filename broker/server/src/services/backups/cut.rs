//! Takes a cut that tears no transaction, and puts no group ahead of its records (rules K1 to K3). Runs on shard 0 of
//! the leader of the metadata.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join_all, try_join_all};
use ouzel_broker_core::metadata::internal::{OFFSETS_TOPIC, TRANSACTIONS_TOPIC};
use ouzel_broker_core::{MetadataImage, Topic};
use ouzel_protocol::mutation::Mutation;
use ouzel_protocol::peer::{CutId, CutRequest, PartitionCut};
use ouzel_protocol::{ErrorCode, NodeId, Offset, PartitionId, SetId};

use super::error::{RoundError, name_of};
use crate::peers::call::PeerCall;
use crate::peers::calls::{CutPartitions, HoldCommits, ReleaseCommits};
use crate::requests::paced::pace_at;
use crate::shard::leader_wait::LeaderWait;
use crate::shard::metadata_changes::refresh;
use crate::shard::rpc::Target;
use crate::shard::state::ShardState;

/// The topic of Confluent's schema registry.
const SCHEMAS_TOPIC: &str = "_schemas";
/// Longest wait until this node has applied the committed metadata.
const APPLY_WAIT: Duration = Duration::from_secs(3);

/// The metadata and the ends of all partitions.
pub(super) struct Cut {
    pub(super) id: CutId,
    pub(super) time_ms: i64,
    pub(super) image: Arc<MetadataImage>,
    /// The partitions, by the node that has pinned them.
    pub(super) partitions: BTreeMap<NodeId, Vec<PartitionCut>>,
}

/// The topics whose ends are asked for together. A record may depend on those of a later stage.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    Groups,
    Records,
    Schemas,
}

impl Stage {
    fn of(topic: &Topic) -> Option<Self> {
        match topic.name.as_str() {
            TRANSACTIONS_TOPIC => None,
            OFFSETS_TOPIC if Mutation::GroupsCutLast.is_active() => Some(Self::Schemas),
            OFFSETS_TOPIC => Some(Self::Groups),
            SCHEMAS_TOPIC => Some(Self::Schemas),
            _ => Some(Self::Records),
        }
    }
}

/// Takes a cut. Cancel-safe: holds and pins end by themselves.
pub(super) async fn take(state: &ShardState, term: Option<u64>) -> Result<Cut, RoundError> {
    let before = current_image(state, term).await?;
    // Without a leader for each partition, the hold would delay commits in vain.
    by_leader(state, &before, |_| true).await?;

    let id = CutId(state.shard.random());
    let begun = state.shard.now();
    let log = |step: &str| tracing::debug!(step, after = ?(state.shard.now() - begun), "a cut has made a step");
    let held = async {
        tell_coordinators(state, &before, |coordinator| HoldCommits { coordinator, cut: id }).await?;
        log("hold");
        let mut cut = Cut { id, time_ms: 0, image: Arc::clone(&before), partitions: BTreeMap::new() };
        cut.add(state, Stage::Groups).await?;
        log("groups");
        // This image has every topic that the groups have read or written.
        cut.image = current_image(state, term).await?;
        log("image");
        cut.time_ms = state.shard.wall_ms();
        cut.add(state, Stage::Records).await?;
        cut.add(state, Stage::Schemas).await?;
        log("records");
        Ok::<_, RoundError>(cut)
    };
    let cut = Box::pin(held).await;
    let released = tell_coordinators(state, &before, |coordinator| ReleaseCommits { coordinator, cut: id }).await;
    log("release");
    let cut = cut?;
    released?;

    // The coordinators of a new topic have not held, and its groups were not cut.
    let after = current_image(state, term).await?;
    for name in [TRANSACTIONS_TOPIC, OFFSETS_TOPIC] {
        let ids = partition_ids(&before, name);
        if ids != partition_ids(&cut.image, name) || ids != partition_ids(&after, name) {
            return Err(RoundError::Changed(format!("the topic {name}")));
        }
    }
    Ok(cut)
}

/// Returns the term of the metadata. A single node has none.
pub(super) fn term(state: &ShardState) -> Option<u64> {
    state.replica(SetId::METADATA).map(|replica| replica.state().term())
}

/// Returns the metadata with every change that was committed before the call, if this node still leads in `led_term`.
pub(super) async fn current_image(state: &ShardState, led_term: Option<u64>) -> Result<Arc<MetadataImage>, RoundError> {
    let replica = state.replica(SetId::METADATA);
    let leads = match &replica {
        None => state.topics.image().members().is_empty(),
        Some(replica) => LeaderWait::begin(state).is_confirmed(replica).await,
    };
    if leads
        && let Some(replica) = &replica
        && !replica.becomes_current(state.shard.now() + APPLY_WAIT).await
    {
        return Err(RoundError::NotApplied);
    }
    refresh(state).await;
    if leads && term(state) == led_term { Ok(state.topics.image()) } else { Err(RoundError::Deposed) }
}

impl Cut {
    /// Asks the leaders for the ends of one stage.
    async fn add(&mut self, state: &ShardState, stage: Stage) -> Result<(), RoundError> {
        let led = by_leader(state, &self.image, |topic| Stage::of(topic) == Some(stage)).await?;
        let calls = led.into_iter().map(|(node, partitions)| {
            let call =
                CutPartitions { request: CutRequest { cut: self.id, version: self.image.version(), partitions } };
            async move {
                let cuts = state.rpc().call(Target::Node(node), call).await;
                cuts.map(|cuts| (node, cuts)).map_err(|error| RoundError::from_call(state.node, node, error))
            }
        });
        for (node, cuts) in try_join_all(calls).await? {
            self.partitions.entry(node).or_default().extend(cuts);
        }
        Ok(())
    }
}

/// Returns the partitions of the wanted topics by their leaders, each with the end of its tier.
async fn by_leader(
    state: &ShardState,
    image: &MetadataImage,
    is_wanted: impl Fn(&Topic) -> bool,
) -> Result<BTreeMap<NodeId, Vec<(PartitionId, Offset)>>, RoundError> {
    let leaders = state.topics.leaders();
    let mut led = BTreeMap::<_, Vec<_>>::new();
    for (index, (topic, _, partition)) in image.partitions().enumerate() {
        if is_wanted(topic) {
            let id = partition.partition_id;
            let Some(leader) = leaders.resolve(image, partition).leader else {
                let partition = name_of(image, id);
                return Err(RoundError::Unavailable { partition, code: ErrorCode::LeaderNotAvailable });
            };
            led.entry(leader).or_default().push((id, image.tier_or_default(id).end));
        }
        pace_at(index).await;
    }
    Ok(led)
}

/// Sends a request to each coordinator of transactions, also if another one fails.
async fn tell_coordinators<C: PeerCall<Response = ()>>(
    state: &ShardState,
    image: &MetadataImage,
    call: impl Fn(PartitionId) -> C,
) -> Result<(), RoundError> {
    if Mutation::CutWithoutHold.is_active() {
        return Ok(());
    }
    let tell = async |to| {
        let told = state.rpc().call(Target::LeaderOf(to), call(to)).await;
        told.map_err(|error| RoundError::NotHeld { partition: name_of(image, to), code: error.code() })
    };
    join_all(partition_ids(image, TRANSACTIONS_TOPIC).into_iter().map(tell)).await.into_iter().collect()
}

fn partition_ids(image: &MetadataImage, topic: &str) -> Vec<PartitionId> {
    image.topic_named(topic).iter().flat_map(|topic| &topic.partitions).map(|one| one.partition_id).collect()
}
