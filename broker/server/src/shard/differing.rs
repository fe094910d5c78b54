//! Keeps the marks of replicas that differ across a restart, as empty files that are named after their partitions. A
//! mark that is out of date does no harm: the next comparison removes it.

use std::collections::BTreeSet;
use std::io::{self, ErrorKind};
use std::path::PathBuf;

use ouzel_protocol::{PartitionId, SetId};
use ouzel_runtime::OpenMode;

use crate::requests::partition_requests::PartitionRef;
use crate::shard::state::ShardState;
use crate::startup::data_dir::differing_dir;

/// Returns the sets whose replica on this shard differs in some partition (rule G32).
pub(crate) fn differing_sets(state: &ShardState) -> BTreeSet<SetId> {
    let ids = state.comparisons.differing(&state.store).into_keys();
    ids.filter_map(|id| state.topics.image().locate(id)?.2.set).collect()
}

/// Reads the marks of this shard, and removes those of partitions without a replica on this node. Call it before the
/// replicas start.
pub(crate) async fn load(state: &ShardState) {
    let files = state.shard.fs().read_dir(&differing_dir(state.store.data_dir())).await.unwrap_or_default();
    let image = state.topics.image();
    for id in files.iter().filter_map(|file| u64::from_str_radix(&file.name, 16).ok().map(PartitionId)) {
        match image.locate(id).filter(|(.., one)| one.set.is_some() && image.replicas(one).contains(&state.node)) {
            None => remove(state, id).await,
            Some((topic, partition, _)) if state.store.has_partition(id) => {
                state.comparisons.marked.borrow_mut().insert(id, PartitionRef { topic_id: topic.topic_id, partition });
            }
            Some(_) => {}
        }
    }
}

/// Stores a mark durably. After a failure, the next verdict tries again.
pub(crate) async fn store(state: &ShardState, id: PartitionId) {
    let fs = state.shard.fs();
    let directory = differing_dir(state.store.data_dir());
    let stored = async {
        fs.create_dir_all(&directory).await?;
        fs.open(&path(state, id), OpenMode::Create).await?;
        fs.sync_dir(&directory).await?;
        fs.sync_dir(state.store.data_dir()).await
    };
    warn_unless(ErrorKind::AlreadyExists, state, id, stored.await);
}

pub(crate) async fn remove(state: &ShardState, id: PartitionId) {
    warn_unless(ErrorKind::NotFound, state, id, state.shard.fs().remove_file(&path(state, id)).await);
}

fn warn_unless(harmless: ErrorKind, state: &ShardState, id: PartitionId, outcome: io::Result<()>) {
    if let Some(error) = outcome.err().filter(|error| error.kind() != harmless) {
        tracing::warn!(path = %path(state, id).display(), %error, "could not save the result of a replica comparison");
    }
}

fn path(state: &ShardState, id: PartitionId) -> PathBuf {
    differing_dir(state.store.data_dir()).join(format!("{:016x}", id.0))
}
