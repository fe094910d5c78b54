//! Collects the changes of tiers from all shards, and proposes them together (rule B3). Lives on shard 0.

use std::rc::Rc;
use std::time::Duration;

use futures_util::future::join_all;
use ouzel_broker_core::{ClusterKey, TierChange};
use ouzel_runtime::pace;

use super::expiry;
use crate::shard::metadata_changes::change_tiers;
use crate::shard::state::ShardState;

/// Reports once in each interval, until the broker stops.
pub(crate) async fn run(state: Rc<ShardState>) {
    // Retention needs the reports even if the node has lost its setting for the bucket.
    state.topics.until(|| state.bucket.is_some() || state.topics.image().tiers().next().is_some()).await;

    while !state.stops_within(Duration::from_millis(state.topics.setting(ClusterKey::UploadIntervalMs))).await {
        let version = state.topics.version();
        let of_shards = join_all(state.links.iter().map(|link| link.requests.call(version, changes_of_shard))).await;
        let changes: Vec<_> = of_shards.into_iter().flatten().flatten().collect();
        if let Err((_, reason)) = change_tiers(&state, &changes).await {
            tracing::debug!(reason, "tiers were not changed; the next report tries again");
        }
    }
}

/// Returns the changes in an order in which none voids a later one.
async fn changes_of_shard(state: Rc<ShardState>) -> Vec<TierChange> {
    let mut changes = Box::pin(expiry::changes(&state)).await;

    let ids = Vec::from_iter(state.uploads.pending.borrow().keys().copied());
    for id in ids {
        changes.extend(state.uploads.pending_of(&state.topics.image(), id));
        pace().await;
    }

    changes.extend(state.partitions.tier_deletions.take().into_values());
    changes
}
