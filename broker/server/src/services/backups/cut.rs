//! Takes a *cut*, which is an image of the metadata plus an end offset for every partition. Runs on shard 0 of the
//! metadata leader.
//!
//! The ends cannot all be read at the same instant, so two things keep them consistent (rules K1 to K3). Transaction
//! commits are paused meanwhile, so that no transaction is split, and the groups' offsets are cut before the records,
//! so that no group is ahead of its records.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join_all, try_join_all};
use ouzel_broker_core::metadata::internal::{OFFSETS_TOPIC, TRANSACTIONS_TOPIC};
use ouzel_broker_core::{MetadataImage, Topic};
use ouzel_protocol::mutation::Mutation;
use ouzel_protocol::peer::{CutId, CutRequest, PartitionCut};
use ouzel_protocol::{ErrorCode, NodeId, Offset, PartitionId, SetId};
use ouzel_runtime::Instant;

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
/// The longest wait for this node to apply the committed metadata.
const APPLY_WAIT: Duration = Duration::from_secs(3);

/// The metadata and the ends of all partitions.
pub(super) struct Cut {
    pub(super) id: CutId,
    pub(super) time_ms: i64,
    pub(super) image: Arc<MetadataImage>,
    /// The partitions, by the node that has pinned them.
    pub(super) partitions: BTreeMap<NodeId, Vec<PartitionCut>>,
}

/// A set of topics whose ends are requested together. Records may depend on those of a later stage.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    Groups,
    Records,
    Schemas,
}

impl Stage {
    fn for_topic(topic: &Topic) -> Option<Self> {
        match topic.name.as_str() {
            TRANSACTIONS_TOPIC => None,
            OFFSETS_TOPIC if Mutation::GroupsCutLast.is_active() => Some(Self::Schemas),
            OFFSETS_TOPIC => Some(Self::Groups),
            SCHEMAS_TOPIC => Some(Self::Schemas),
            _ => Some(Self::Records),
        }
    }
}

/// Takes a cut. Cancel-safe, because holds and pins expire by themselves.
pub(super) async fn take(state: &ShardState, term: Option<u64>) -> Result<Cut, RoundError> {
    let before = current_image(state, term).await?;
    // Fail early if a partition has no leader, so that commits are not paused for nothing.
    by_leader(state, &before, |_| true).await?;

    let id = CutId(state.shard.random());
    let begun = state.shard.now();
    let cut = Box::pin(hold_and_cut(state, term, id, &before, begun)).await;
    let released = tell_coordinators(state, &before, |coordinator| ReleaseCommits { coordinator, cut: id }).await;
    log_step(state, begun, "release");
    let cut = cut?;
    released?;

    // If one of these topics is new, its coordinators did not pause their commits, or its groups were not cut.
    let after = current_image(state, term).await?;
    for name in [TRANSACTIONS_TOPIC, OFFSETS_TOPIC] {
        let ids = partition_ids(&before, name);
        if ids != partition_ids(&cut.image, name) || ids != partition_ids(&after, name) {
            return Err(RoundError::Changed(format!("the topic {name}")));
        }
    }
    Ok(cut)
}

/// Returns the metadata's Raft term. A single node has none.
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

/// Pauses transaction commits, and collects the ends of all stages. The caller resumes the commits, even after an
/// error.
async fn hold_and_cut(
    state: &ShardState,
    term: Option<u64>,
    id: CutId,
    before: &Arc<MetadataImage>,
    begun: Instant,
) -> Result<Cut, RoundError> {
    tell_coordinators(state, before, |coordinator| HoldCommits { coordinator, cut: id }).await?;
    log_step(state, begun, "hold");

    let mut cut = Cut { id, time_ms: 0, image: Arc::clone(before), partitions: BTreeMap::new() };
    cut.add(state, Stage::Groups).await?;
    log_step(state, begun, "groups");

    // This image contains every topic that the groups have read or written.
    cut.image = current_image(state, term).await?;
    log_step(state, begun, "image");

    cut.time_ms = state.shard.wall_ms();
    cut.add(state, Stage::Records).await?;
    cut.add(state, Stage::Schemas).await?;
    log_step(state, begun, "records");
    Ok(cut)
}

fn log_step(state: &ShardState, begun: Instant, step: &str) {
    tracing::debug!(step, after = ?(state.shard.now() - begun), "a cut has made a step");
}

impl Cut {
    /// Asks the leaders for the ends of one stage.
    async fn add(&mut self, state: &ShardState, stage: Stage) -> Result<(), RoundError> {
        let led = by_leader(state, &self.image, |topic| Stage::for_topic(topic) == Some(stage)).await?;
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

/// Returns the partitions of the wanted topics grouped by leader, each with the end of its tier.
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

/// Sends a request to every transaction coordinator, even if some of them fail.
async fn tell_coordinators<C: PeerCall<Response = ()>>(
    state: &ShardState,
    image: &MetadataImage,
    call: impl Fn(PartitionId) -> C,
) -> Result<(), RoundError> {
    if Mutation::CutWithoutHold.is_active() {
        return Ok(());
    }

    let calls = partition_ids(image, TRANSACTIONS_TOPIC).into_iter().map(async |coordinator| {
        let response = state.rpc().call(Target::LeaderOf(coordinator), call(coordinator)).await;
        response.map_err(|error| RoundError::NotHeld { partition: name_of(image, coordinator), code: error.code() })
    });
    join_all(calls).await.into_iter().collect()
}

fn partition_ids(image: &MetadataImage, topic: &str) -> Vec<PartitionId> {
    image
        .topic_named(topic)
        .iter()
        .flat_map(|topic| &topic.partitions)
        .map(|partition| partition.partition_id)
        .collect()
}
