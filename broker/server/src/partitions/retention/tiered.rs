//! Segment retention for a partition that has a tier. The topic's retention settings raise the start of the tier first,
//! and the log start follows (rule B8). Local retention can raise the log start further, but never past the end of the
//! tier (rule B4).

use ouzel_broker_core::{LocalRetention, MetadataImage, Partition, Tier, TierChange, TierStep, Topic};
use ouzel_protocol::Offset;
use ouzel_protocol::mutation::Mutation;
use ouzel_storage::{Retention, StorageError};

use crate::shard::state::ShardState;

/// Shortest time after which local retention ends a segment that still gets records.
const SEGMENT_MS_MIN: u64 = 1_000;

/// The rules for one replica. They are true only until the next `await`.
pub(super) struct TieredRetention<'a> {
    state: &'a ShardState,
    partition: &'a Partition,
    tier: Tier,
    /// The rules that delete records.
    total: Retention,
    /// The rules that leave records to the bucket.
    local: Retention,
}

impl<'a> TieredRetention<'a> {
    /// Returns `None` if the partition has nothing to do with a bucket.
    pub(super) fn of(
        state: &'a ShardState,
        image: &MetadataImage,
        topic: &Topic,
        partition: &'a Partition,
        mut total: Retention,
    ) -> Option<Self> {
        let id = partition.partition_id;
        let tier = image.deletes_in_tier(topic, id).then(|| image.tier_or_default(id))?;

        // An old segment has to stay while the chunks before it may still be young. No record counts as younger than
        // its upload.
        if let Some(newest) = tier.newest.filter(|_| state.store.log_start(id).is_ok_and(|start| start > tier.start)) {
            let now_ms = state.shard.wall_ms();
            total.age_ms_max = total.age_ms_max.filter(|ms| newest.uploaded_ms.saturating_add_unsigned(*ms) < now_ms);
        }

        let local = match topic.config.rules().local_retention() {
            None => Retention::KEEP_ALL,
            Some(LocalRetention { bytes, ms }) => Retention {
                // A full disk keeps no segment that the bucket has.
                bytes_max: if state.store.refuses_appends() { Some(0) } else { bytes },
                age_ms_max: ms,
                segment_ms_max: ms.map_or(u64::MAX, |ms| ms.max(SEGMENT_MS_MIN)),
                grace_ms: total.grace_ms,
            },
        };
        Some(Self { state, partition, tier, total, local })
    }

    /// Returns whether [`Self::roll`] may have an effect. Cheap.
    pub(super) fn is_due(&self) -> Result<bool, StorageError> {
        let store = &self.state.store;
        let id = self.partition.partition_id;
        Ok(store.log_start(id)? < self.tier.start
            || store.has_expired(id, self.total)?
            || store.has_expired(id, self.local)?)
    }

    /// Rolls an old segment, and remembers which records have expired for the next report to the metadata. Returns the
    /// log start that the replicas may have now, if it is a new one.
    pub(super) fn roll(self) -> Result<Option<Offset>, StorageError> {
        let Self { state, partition, tier, total, local } = self;
        let id = partition.partition_id;
        let leader = state.topics.resolve(partition).leader;
        let decides = leader.map_or(state.store.refuses_appends(), |leader| leader == state.node);
        if let Some(start) = state.store.roll(id, total)?.filter(|start| decides && *start > tier.start) {
            let step = TierStep::Delete { start };
            let change = TierChange { partition: id, first_epoch: partition.leader_epoch, step };
            state.partitions.tier_deletions.borrow_mut().insert(id, change);
        }

        let tiered_end = if Mutation::LogStartPassesTier.is_active() { Offset::MAX } else { tier.end };
        let unwanted_end = state.store.roll(id, local)?.unwrap_or_default();
        let pinned_from = state.partitions.pins.get(id).map_or(Offset::MAX, |pin| pin.tier_end);
        let dropped_end = unwanted_end.min(tiered_end).min(pinned_from);
        let log = state.store.offsets(id)?;
        Ok(Some(dropped_end.max(tier.start).min(log.high_watermark)).filter(|to| *to > log.log_start))
    }
}
