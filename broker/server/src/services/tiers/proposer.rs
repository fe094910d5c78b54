//! Commits the work of the uploader and of retention to the metadata. Shard 0 collects the tier changes from all shards
//! and proposes them together, so that one metadata commit covers many partitions (rule B3).

use std::rc::Rc;
use std::time::Duration;

use ouzel_broker_core::{ClusterKey, TierChange};
use ouzel_protocol::MetadataVersion;
use ouzel_protocol::peer::Caller;

use super::expiry::Expiry;
use super::uploader::Uploader;
use crate::peers::call::{Queue, ShardCall};
use crate::peers::calls::UNLIMITED;
use crate::shard::metadata_changes::change_tiers;
use crate::shard::state::ShardState;

/// Asks a shard for its tier changes, once it has applied this version of the metadata.
#[derive(Clone)]
pub(super) struct CollectChanges(MetadataVersion);

impl ShardCall for CollectChanges {
    type Output = Vec<TierChange>;
    const QUEUE: Queue = Queue::Requests;
}

/// The sources of one shard's tier changes.
pub(super) struct Proposer {
    state: Rc<ShardState>,
    uploader: Rc<Uploader>,
    expiry: Rc<Expiry>,
}

impl Proposer {
    pub(super) fn new(state: &Rc<ShardState>, uploader: &Rc<Uploader>, expiry: &Rc<Expiry>) -> Rc<Self> {
        Rc::new(Self { state: Rc::clone(state), uploader: Rc::clone(uploader), expiry: Rc::clone(expiry) })
    }

    /// Proposes the changes of all shards once per upload interval, until the broker stops.
    pub(super) async fn run(self: Rc<Self>) {
        let state = &*self.state;
        // Retention depends on these proposals even if the node is no longer configured with a bucket.
        state.topics.until(|| state.bucket.is_some() || state.topics.image().tiers().next().is_some()).await;

        while !state.stops_within(Duration::from_millis(state.topics.setting(ClusterKey::UploadIntervalMs))).await {
            // A shard that does not respond must not hold back the changes of the others.
            let responses = state.rpc().call_all_shards_within(CollectChanges(state.topics.version()), UNLIMITED).await;
            let changes: Vec<_> = responses.into_iter().flatten().flatten().collect();
            if let Err((_, reason)) = change_tiers(state, &changes).await {
                tracing::debug!(reason, "tiers were not changed; the next report tries again");
            }
        }
    }

    /// Returns this shard's changes, ordered so that none of them invalidates a later one.
    pub(super) async fn collect_changes(self: Rc<Self>, call: CollectChanges, _: Caller) -> Vec<TierChange> {
        self.state.topics.reached(call.0).await;

        let mut changes = self.expiry.changes().await;
        changes.extend(self.uploader.changes().await);
        changes.extend(self.state.partitions.tier_deletions.take().into_values());
        changes
    }
}
