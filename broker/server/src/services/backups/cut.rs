//! Takes a *cut*, which is an image of the metadata plus an end offset for every partition. Runs on shard 0 of the
//! metadata leader.
//!
//! The ends cannot all be read at the same instant, so two things keep them consistent (rules K1 to K3). Transaction
//! commits are paused meanwhile, so that no transaction is split, and the groups' offsets are cut before the records,
//! so that no group is ahead of its records.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use ouzel_broker_core::metadata::internal::{OFFSETS_TOPIC, SCHEMAS_TOPIC, TRANSACTIONS_TOPIC};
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

/// The topic of Confluent's schema registry, and of Karapace.
const OTHER_SCHEMAS_TOPIC: &str = "_schemas";
/// The longest wait for this node to apply the committed metadata.
const APPLY_WAIT: Duration = Duration::from_secs(3);

/// The metadata and the ends of all partitions.
pub(super) struct Cut {
    pub(super) id: CutId,
    pub(super) time_ms: i64,
    pub(super) image: Arc<MetadataImage>,
    /// The partitions, by the node that has pinned them.
    pub(super) partitions: BTreeMap<NodeId, Vec<PartitionCut>>,
    pub(super) mode: Mode,
    /// The partitions that are unavailable, and get no new records in this backup.
    pub(super) skipped: BTreeSet<PartitionId>,
    /// The transaction coordinators that have no leader, or that could not finish their commits.
    pub(super) unpaused: BTreeSet<PartitionId>,
}

/// What a round does about a partition that is unavailable.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Mode {
    /// It fails, because the next attempt may find the partition again.
    Strict,
    /// It goes on without that partition (rule K15).
    Partial,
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
            SCHEMAS_TOPIC | OTHER_SCHEMAS_TOPIC => Some(Self::Schemas),
            _ => Some(Self::Records),
        }
    }
}

/// Takes a cut. Cancel-safe, because holds and pins expire by themselves.
pub(super) async fn take(state: &ShardState, term: Option<u64>, mode: Mode) -> Result<Cut, RoundError> {
    let before = current_image(state, term).await?;
    let mut cut = Cut {
        id: CutId(state.shard.random()),
        time_ms: 0,
        image: Arc::clone(&before),
        partitions: BTreeMap::new(),
        mode,
        skipped: BTreeSet::new(),
        unpaused: BTreeSet::new(),
    };
    // Fail early if a partition has no leader, so that commits are not paused for nothing.
    cut.group_by_leader(state, |_| true).await?;

    let mut coordinators = partition_ids(&before, TRANSACTIONS_TOPIC);
    cut.unpaused.extend(coordinators.extract_if(.., |id| cut.skipped.remove(id)));

    let id = cut.id;
    let begun = state.shard.now();
    let taken = Box::pin(cut.hold_and_add_all(state, term, &coordinators, begun)).await;
    let released = tell_coordinators(state, &coordinators, |coordinator| ReleaseCommits { coordinator, cut: id }).await;
    log_step(state, begun, "release");
    taken?;
    if let Some((coordinator, code)) = released.into_iter().next() {
        return Err(RoundError::NotHeld { partition: name_of(&before, coordinator), code });
    }

    // If one of these topics is new, its coordinators did not pause their commits, or its groups or schemas were not
    // cut.
    let after = current_image(state, term).await?;
    for name in [TRANSACTIONS_TOPIC, OFFSETS_TOPIC, SCHEMAS_TOPIC] {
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

fn log_step(state: &ShardState, begun: Instant, step: &str) {
    tracing::debug!(step, after = ?(state.shard.now() - begun), "a cut has made a step");
}

impl Cut {
    /// Leaves out a partition that is unavailable, or fails if this attempt has to be complete.
    pub(super) fn skip(&mut self, id: PartitionId, code: ErrorCode) -> Result<(), RoundError> {
        if self.mode == Mode::Strict && !self.is_excluded(id) {
            return Err(RoundError::Unavailable { partition: name_of(&self.image, id), code });
        }
        self.skipped.insert(id);
        Ok(())
    }

    /// Returns whether the operator has excluded a partition's topic from backups.
    pub(super) fn is_excluded(&self, id: PartitionId) -> bool {
        self.image.locate(id).is_some_and(|(topic, ..)| !topic.config.rules().tiering.is_backed_up)
    }

    /// Pauses transaction commits, and collects the ends of all stages. The caller resumes the commits, even after an
    /// error.
    async fn hold_and_add_all(
        &mut self,
        state: &ShardState,
        term: Option<u64>,
        coordinators: &[PartitionId],
        begun: Instant,
    ) -> Result<(), RoundError> {
        let cut = self.id;
        for (id, code) in tell_coordinators(state, coordinators, |coordinator| HoldCommits { coordinator, cut }).await {
            // A commit cannot finish while one of its partitions is unavailable. The pause is in effect all the same.
            if code != ErrorCode::ConcurrentTransactions || self.skipped.is_empty() {
                return Err(RoundError::NotHeld { partition: name_of(&self.image, id), code });
            }
            self.unpaused.insert(id);
        }
        log_step(state, begun, "hold");

        // Each stage finds its unavailable partitions again, because some may have a leader by now.
        self.skipped.clear();
        self.add(state, Stage::Groups).await?;
        log_step(state, begun, "groups");

        // This image contains every topic that the groups have read or written.
        self.image = current_image(state, term).await?;
        log_step(state, begun, "image");

        self.time_ms = state.shard.wall_ms();
        self.add(state, Stage::Records).await?;
        self.add(state, Stage::Schemas).await?;
        log_step(state, begun, "records");
        Ok(())
    }

    /// Asks the leaders for the ends of one stage.
    async fn add(&mut self, state: &ShardState, stage: Stage) -> Result<(), RoundError> {
        let led = self.group_by_leader(state, |topic| Stage::for_topic(topic) == Some(stage)).await?;
        let calls = led.iter().map(|(node, partitions)| {
            let request = CutRequest { cut: self.id, version: self.image.version(), partitions: partitions.clone() };
            state.rpc().call(Target::Node(*node), CutPartitions { request })
        });
        let responses = join_all(calls).await;

        for ((node, partitions), response) in led.into_iter().zip(responses) {
            match response.map_err(|error| RoundError::from_call(state.node, node, error)) {
                Ok(response) => {
                    self.partitions.entry(node).or_default().extend(response.cuts);
                    response.failures.into_iter().try_for_each(|(id, code)| self.skip(id, code))?;
                }
                Err(error) if self.mode == Mode::Partial && error.is_partial() => {
                    self.skipped.extend(partitions.into_iter().map(|(id, _)| id));
                }
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Returns the partitions of the wanted topics grouped by leader, each with the end of its tier. Skips those that
    /// have no leader.
    async fn group_by_leader(
        &mut self,
        state: &ShardState,
        is_wanted: impl Fn(&Topic) -> bool,
    ) -> Result<BTreeMap<NodeId, Vec<(PartitionId, Offset)>>, RoundError> {
        let image = Arc::clone(&self.image);
        let leaders = state.topics.leaders();
        let mut led = BTreeMap::<_, Vec<_>>::new();
        for (index, (topic, _, partition)) in image.partitions().enumerate() {
            if is_wanted(topic) {
                let id = partition.partition_id;
                match leaders.resolve(&image, partition).leader {
                    Some(leader) => led.entry(leader).or_default().push((id, image.tier_or_default(id).end)),
                    None => self.skip(id, ErrorCode::LeaderNotAvailable)?,
                }
            }
            pace_at(index).await;
        }
        Ok(led)
    }
}

/// Sends a request to transaction coordinators. Returns those that have failed.
async fn tell_coordinators<C: PeerCall<Response = ()>>(
    state: &ShardState,
    coordinators: &[PartitionId],
    call: impl Fn(PartitionId) -> C,
) -> Vec<(PartitionId, ErrorCode)> {
    if Mutation::CutWithoutHold.is_active() {
        return Vec::new();
    }

    let calls = coordinators.iter().map(async |&coordinator| {
        let response = state.rpc().call(Target::LeaderOf(coordinator), call(coordinator)).await;
        response.err().map(|error| (coordinator, error.code()))
    });
    join_all(calls).await.into_iter().flatten().collect()
}

fn partition_ids(image: &MetadataImage, topic: &str) -> Vec<PartitionId> {
    image
        .topic_named(topic)
        .iter()
        .flat_map(|topic| &topic.partitions)
        .map(|partition| partition.partition_id)
        .collect()
}
