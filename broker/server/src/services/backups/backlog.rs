//! Makes a round wait while the uploads of chunks are far behind, as they are when an existing cluster gets a bucket.
//! The round would otherwise upload the same records a second time as packs, and its pins would keep them on the disks
//! until it has finished.

use std::time::Duration;

use ouzel_broker_core::ClusterKey;

use super::status::KnownStatus;
use crate::peers::calls::GetUploadBacklog;
use crate::shard::state::ShardState;

/// The backlog that is not worth waiting for, in chunks.
const CHUNK_COUNT_MAX: u64 = 16;
/// The longest time between two looks at the backlog.
const POLL_INTERVAL_MAX: Duration = Duration::from_secs(1);
/// How long one upload may take before we assume that the backlog has stopped shrinking.
const UPLOAD_TIME_MAX: Duration = Duration::from_secs(5);

/// Clears the status when a wait ends or is cancelled.
struct Waiting<'a>(&'a KnownStatus);

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.awaited_bytes.set(None);
    }
}

/// Waits for as long as the backlog is large and shrinking. Returns whether it has waited. Cancel-safe.
pub(super) async fn wait(state: &ShardState, status: &KnownStatus) -> bool {
    let interval = Duration::from_millis(state.topics.setting(ClusterKey::UploadIntervalMs));
    let mut bytes = backlog(state).await;
    if bytes <= CHUNK_COUNT_MAX * state.topics.setting(ClusterKey::ChunkBytes) {
        return false;
    }

    let _waiting = Waiting(status);
    let mut lowest = bytes;
    let mut shrunk_at = state.shard.now();
    while bytes > state.topics.setting(ClusterKey::ChunkBytes)
        && state.shard.now() - shrunk_at < 2 * interval + UPLOAD_TIME_MAX
    {
        status.awaited_bytes.set(Some(bytes));
        state.shard.sleep(interval.min(POLL_INTERVAL_MAX)).await;
        bytes = backlog(state).await;
        if bytes < lowest {
            lowest = bytes;
            shrunk_at = state.shard.now();
        }
    }

    // A chunk only counts once its node has reported it to the metadata.
    state.shard.sleep(interval + POLL_INTERVAL_MAX.min(interval)).await;
    true
}

async fn backlog(state: &ShardState) -> u64 {
    state.rpc().call_all_nodes(GetUploadBacklog {}).await.into_values().flatten().sum()
}
