//! Finds the tiers that are missing a chunk, and has them uploaded again if the replicas still have all their records
//! (rule B16). Shard 0 of every node with a bucket lists the chunks, and passes the gaps to the partition leaders.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use ouzel_broker_core::ClusterKey;
use ouzel_protocol::peer::Caller;
use ouzel_protocol::{Offset, PartitionId, ShardIndex};
use ouzel_remote::find_gaps;
use ouzel_runtime::pace;

use super::discard::{Cause, Discards};
use crate::partitions::log::PartitionLog;
use crate::peers::call::{Queue, ShardCall};
use crate::shard::bucket::ShardBucket;
use crate::shard::state::ShardState;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The longest pause before a failed listing is retried.
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(60);

/// For each tier, an offset that may be missing from the bucket.
type Gaps = BTreeMap<PartitionId, Offset>;

/// Asks a shard to check the gaps in the partitions that it leads. The output is the gaps that are still open.
pub(super) struct CheckGaps(Gaps);

impl ShardCall for CheckGaps {
    type Output = Gaps;
    const QUEUE: Queue = Queue::Requests;
}

/// One shard's part in the search for missing chunks.
pub(super) struct Auditor {
    state: Rc<ShardState>,
    discards: Rc<Discards>,
    /// Whether the next listing should happen without waiting for the interval.
    is_requested: Cell<bool>,
}

impl Auditor {
    pub(super) fn new(state: &Rc<ShardState>, discards: &Rc<Discards>) -> Rc<Self> {
        Rc::new(Self { state: Rc::clone(state), discards: Rc::clone(discards), is_requested: Cell::new(false) })
    }

    pub(super) fn request(&self) {
        self.is_requested.set(true);
    }

    /// Lists the chunks when the node starts writing to the bucket, on request, and once per deletion interval.
    pub(super) async fn run(self: Rc<Self>, bucket: Rc<ShardBucket>) {
        let state = &*self.state;
        let mut gaps = Gaps::new();
        let mut listed_at = None;
        let mut pause_max = Duration::MAX;
        while !state.stops_within(POLL_INTERVAL).await {
            if !bucket.may_write() {
                listed_at = None;
                continue;
            }

            let is_requested = self.is_requested.take();
            let pause = Duration::from_millis(state.topics.setting(ClusterKey::DeleteIntervalMs)).min(pause_max);
            if is_requested || listed_at.is_none_or(|at| state.shard.now() >= at + pause) {
                // The bucket logs its own failures.
                let found = find_gaps(&*bucket, &state.topics.image()).await;
                pause_max = if found.is_ok() { Duration::MAX } else { RETRY_PAUSE_MAX };
                gaps = found.unwrap_or(gaps);
                listed_at = Some(state.shard.now());
            }

            for shard in (0..).map(ShardIndex).take(state.links.len()) {
                if !gaps.is_empty() {
                    gaps = state.rpc().call_shard(shard, CheckGaps(gaps)).await.unwrap_or_default();
                }
            }
        }
    }

    /// Returns the gaps in partitions that this shard does not lead, and those that need another attempt.
    pub(super) async fn check_gaps(self: Rc<Self>, call: CheckGaps, _: Caller) -> Gaps {
        let mut open = Gaps::new();
        for (id, offset) in call.0 {
            pace().await;
            if !self.resolve(id, offset).await {
                open.insert(id, offset);
            }
        }
        open
    }

    /// Returns true if the chunk with this offset turns out to exist, or if its tier is now being discarded.
    async fn resolve(&self, id: PartitionId, offset: Offset) -> bool {
        let state = &*self.state;
        let leads = state.topics.image().locate(id).is_some_and(|(.., partition)| state.topics.leads(partition));
        if !leads || state.stopping.is_set() {
            return false;
        }

        PartitionLog::new(state, id).probe_chunk(offset).await || self.discards.begin(id, Cause::LostChunk(offset))
    }
}
