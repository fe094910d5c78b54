//! Discards a tier, but only after verifying that every replica has its records on disk (rule B17). Looking at the
//! leader is not enough, because a follower whose disk was once full has dropped its tiered segments for good.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use ouzel_broker_core::verification::ReplicaVerification;
use ouzel_broker_core::{MetadataImage, TierChange, TierStep};
use ouzel_protocol::mutation::Mutation;
use ouzel_protocol::{LeaderEpoch, NodeId, Offset, PartitionId};

use crate::partitions::log::PartitionLog;
use crate::services::comparisons::{StopReason, remaining};
use crate::shard::metadata_changes::change_tiers;
use crate::shard::state::ShardState;

/// The pause before another attempt to discard a tier.
const RETRY_PAUSE: Duration = Duration::from_secs(2);

/// The reason why a leader wants to discard a tier without being asked to.
#[derive(Clone, Copy, Debug)]
pub(super) enum Cause {
    /// The topic has become compacted (rule B9).
    Compaction,
    /// The chunk with this offset is missing, so the tier is uploaded again (rule B16).
    LostChunk(Offset),
}

/// The reason why the replicas cannot do without a tier.
#[derive(Debug, thiserror::Error)]
pub(super) enum TierNeeded {
    #[error(transparent)]
    Unverified(#[from] StopReason),
    #[error("node {node} needs the bucket for records before offset {end}")]
    Missing { node: NodeId, end: Offset },
}

/// The identity of a tier. A discard that was planned for one version has no effect on another.
#[derive(Clone, Copy, PartialEq, Eq)]
struct TierVersion {
    first_epoch: LeaderEpoch,
    generation: u32,
}

/// The tiers that one shard is discarding.
pub(super) struct Discards {
    state: Rc<ShardState>,
    /// The running discards, each with the reason why its last verification failed, if it did.
    running: RefCell<BTreeMap<PartitionId, Option<String>>>,
}

impl Discards {
    pub(super) fn new(state: &Rc<ShardState>) -> Rc<Self> {
        Rc::new(Self { state: Rc::clone(state), running: RefCell::default() })
    }

    /// Starts discarding the tier of a partition that this shard leads, unless that has started already or the shard is
    /// busy with other tiers. Returns whether the tier is being discarded.
    pub(super) fn begin(self: &Rc<Self>, id: PartitionId, cause: Cause) -> bool {
        let mut running = self.running.borrow_mut();
        if running.contains_key(&id) {
            return true;
        }
        if running.values().filter(|failure| failure.is_none()).count() >= remaining::CONCURRENT_COUNT_MAX {
            return false;
        }

        running.insert(id, None);
        let discards = Rc::clone(self);
        self.state.shard.spawn(async move {
            Box::pin(discards.discard(id, cause)).await;
            discards.running.borrow_mut().remove(&id);
        });
        true
    }

    /// Returns the reason why a running discard has not succeeded yet, if its last verification failed.
    pub(super) fn failure(&self, id: PartitionId) -> Option<String> {
        self.running.borrow().get(&id)?.clone()
    }

    /// Tries to discard a tier until it is gone, or until there is no longer a reason to.
    async fn discard(&self, id: PartitionId, cause: Cause) -> Option<()> {
        let state = &*self.state;
        let version = discardable(state, id, cause)?;
        let mut verification = begin_verification(&state.topics.image(), id)?;
        loop {
            let verified = verify(state, &mut verification).await;
            if let Cause::LostChunk(offset) = cause
                && PartitionLog::new(state, id).probe_chunk(offset).await
            {
                return None;
            }
            if discardable(state, id, cause)? != version {
                return None;
            }

            if verified.is_ok() {
                // The change has no effect if an upload overtakes it, and then the loop tries again.
                let step = TierStep::Discard { seen: state.topics.tier(id)?.newest_id()? };
                let change = TierChange { partition: id, first_epoch: version.first_epoch, step };
                let is_committed = change_tiers(state, &[change]).await.is_ok();
                if is_committed && state.topics.tier(id)?.generation > version.generation {
                    log_discard(id, cause);
                    return Some(());
                }
            }

            self.running.borrow_mut().insert(id, verified.err().map(|reason| reason.to_string()));
            if state.stops_within(RETRY_PAUSE).await {
                return None;
            }
        }
    }
}

/// Starts verifying the replicas of a partition up to the end of its tier. Returns `None` if it has been deleted.
pub(super) fn begin_verification(image: &MetadataImage, id: PartitionId) -> Option<ReplicaVerification> {
    let (.., partition) = image.locate(id)?;
    let nodes = image.replicas(partition).to_vec();
    Some(remaining::begin(image, id, nodes, image.tier_or_default(id).end))
}

/// Checks that every replica has the records from `start` on, as far as a verification has seen.
pub(super) fn check_start(verification: &ReplicaVerification, start: Offset) -> Result<(), TierNeeded> {
    match verification.missing_start(start) {
        Some((node, end)) => Err(TierNeeded::Missing { node, end }),
        None => Ok(()),
    }
}

/// Checks that every replica has all records of the tier.
async fn verify(state: &ShardState, verification: &mut ReplicaVerification) -> Result<(), TierNeeded> {
    if Mutation::DiscardWithoutVerification.is_active() {
        return Ok(());
    }
    let id = verification.partition();

    // The first responses contain the log starts, which may make reading the rest pointless.
    remaining::advance(state, verification).await?;
    check_start(verification, state.topics.image().tier_or_default(id).start)?;

    remaining::complete(state, verification).await?;
    check_start(verification, state.topics.image().tier_or_default(id).start)
}

/// Returns the tier of a partition, if this shard leads it and still has a reason to discard it.
fn discardable(state: &ShardState, id: PartitionId, cause: Cause) -> Option<TierVersion> {
    let image = state.topics.image();
    let (topic, _, partition) = image.locate(id)?;
    let rules = topic.config.rules();
    let tier = image.tier(id)?;
    let has_reason = match cause {
        Cause::Compaction => rules.compaction.is_some() && !tier.is_empty(),
        Cause::LostChunk(offset) => tier.contains(offset),
    };

    // With `remote.storage.enable`, local retention could raise a log start right after the verification.
    let keeps_records = !rules.tiering.is_enabled && state.store.log_start(id).ok()? <= tier.start;
    let version = TierVersion { first_epoch: partition.leader_epoch, generation: tier.generation };
    (has_reason && keeps_records && state.topics.leads(partition)).then_some(version)
}

fn log_discard(id: PartitionId, cause: Cause) {
    match cause {
        Cause::Compaction => {
            tracing::info!(partition = id.0, "discarded a partition's tiered copy so that it can be compacted");
        }
        Cause::LostChunk(Offset(offset)) => {
            tracing::warn!(partition = id.0, offset, "a chunk is missing from the bucket; re-uploading the partition");
        }
    }
}
