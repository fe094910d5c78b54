//! Finds the tiers that are missing a chunk, and has them uploaded again if the replicas have all their records (rule
//! B16). Lives on shard 0 of every node with a bucket, and calls the shards that lead the partitions.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use ouzel_broker_core::ClusterKey;
use ouzel_protocol::{Offset, PartitionId};
use ouzel_remote::find_gaps;
use ouzel_runtime::pace;

use super::discard::{self, Cause};
use crate::partitions::log::PartitionLog;
use crate::shard::bucket::ShardBucket;
use crate::shard::state::ShardState;

const LOOK_PAUSE: Duration = Duration::from_secs(1);
/// Longest time before a failed listing is repeated.
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(60);

/// For each tier, an offset that the bucket may lack.
type Gaps = BTreeMap<PartitionId, Offset>;

/// Lists the chunks when the node begins to write, after a backup that lacks one, and once in each interval.
pub(crate) async fn run(state: Rc<ShardState>, bucket: Rc<ShardBucket>) {
    let mut gaps = Gaps::new();
    let mut listed_at = None;
    let mut pause_max = Duration::MAX;
    let mut doubted_backup_ms = None;
    while !state.stops_within(LOOK_PAUSE).await {
        if !bucket.may_write() {
            listed_at = None;
            continue;
        }

        let backups = state.backups.status();
        if backups.failure.is_some() && backups.newest_ms != doubted_backup_ms {
            doubted_backup_ms = backups.newest_ms;
            listed_at = None;
        }
        let pause = Duration::from_millis(state.topics.setting(ClusterKey::DeleteIntervalMs)).min(pause_max);
        if listed_at.is_none_or(|at| state.shard.now() >= at + pause) {
            // The bucket logs its own failures.
            let found = find_gaps(&*bucket, &state.topics.image()).await;
            pause_max = if found.is_ok() { Duration::MAX } else { RETRY_PAUSE_MAX };
            gaps = found.unwrap_or(gaps);
            listed_at = Some(state.shard.now());
        }

        for link in &*state.links {
            if !gaps.is_empty() {
                let work = async move |there: Rc<ShardState>| Box::pin(settle(&there, gaps)).await;
                gaps = link.requests.call(state.topics.version(), work).await.unwrap_or_default();
            }
        }
    }
}

/// Checks the gaps of the partitions that this shard leads. Returns the others, and those that need another attempt.
async fn settle(state: &Rc<ShardState>, gaps: Gaps) -> Gaps {
    let mut open = Gaps::new();
    for (id, offset) in gaps {
        pace().await;
        let leads = state.topics.image().locate(id).is_some_and(|(.., partition)| state.topics.leads(partition));
        let is_settled = leads
            && !state.stopping.is_set()
            && (PartitionLog::new(state, id).probe_chunk(offset).await
                || discard::begin(state, id, Cause::LostChunk(offset)));
        if !is_settled {
            open.insert(id, offset);
        }
    }
    open
}
