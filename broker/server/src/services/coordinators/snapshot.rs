//! Takes snapshots of coordinators, so that a restart does not have to replay years of log.
//!
//! A snapshot is written in slices while events keep changing the state. Because the state in memory can be ahead of
//! the log, the file only gets its final name once everything in it is durable in the log. A snapshot contains nothing
//! from open transactions, so a load continues at the offset that was the last stable one when the snapshot began.
//!
//! The log remains the source of truth. If a snapshot is damaged, belongs to another partition or is ahead of the log,
//! it is removed and the whole log is replayed.
//!
//! A restart loads all coordinators of a shard, so there is one limit on the log that those of one kind would have to
//! replay together. When it is reached, they take snapshots one at a time, starting with the one that has the most log.

mod file;
mod format;
#[cfg(test)]
mod tests;

use std::cell::Cell;
use std::rc::Rc;

use ouzel_broker_core::{MetadataImage, Topic};
use ouzel_protocol::mutation::Mutation;
use ouzel_protocol::{NodeId, Offset, PartitionId};

use super::coordinator::{Coordinator, CoordinatorRef};
use super::machine::StateMachine;
use super::{Coordinators, batches, clock};
use crate::limits;
use crate::partitions::log::PartitionLog;
use crate::shard::state::ShardState;
use file::SnapshotWriter;

pub(super) use file::{SnapshotError, SnapshotReader};

/// Bytes that a restart would read for one coordinator.
#[derive(Default)]
pub(super) struct StoredSizes {
    /// Bytes of the log after the snapshot.
    pub(super) tail_bytes: Cell<u64>,
    /// Bytes of the snapshot.
    pub(super) snapshot_bytes: Cell<u64>,
    /// Offset at which the log continues after the snapshot, 0 if there is none.
    pub(super) snapshot_offset: Cell<u64>,
}

/// The progress of snapshots on one shard.
pub(super) struct Snapshots {
    /// The log bytes of all coordinators together at which a snapshot is due.
    tail_bytes_max: u64,
    pub(super) is_under_way: Cell<bool>,
    /// After a failure: the log bytes that a restart would have to read before the next attempt.
    retry_at: Cell<u64>,
    /// Whether a warning about the full disk was already logged.
    is_full: Cell<bool>,
}

impl Snapshots {
    pub(super) fn new(tail_bytes_max: u64) -> Self {
        Self { tail_bytes_max, is_under_way: Cell::new(false), retry_at: Cell::new(0), is_full: Cell::new(false) }
    }
}

/// Counts log bytes that a restart would have to read, after an append or a load. Starts a snapshot if one is due.
pub(super) fn on_log_grown<M: StateMachine>(coordinator: &CoordinatorRef<M>, bytes: u64) {
    let stored = coordinator.stored();
    stored.tail_bytes.set(stored.tail_bytes.get() + bytes);
    let snapshots = &coordinator.host.snapshots;
    if !snapshots.is_under_way.get() && due(&coordinator.host).is_some() {
        snapshots.is_under_way.set(true);
        let host = Rc::clone(&coordinator.host);
        host.state.shard.clone().spawn(async move {
            take_all(&host).await;
            host.snapshots.is_under_way.set(false);
        });
    }
}

/// Returns the coordinator whose snapshot is due, if there is one. The limit rises with the size of the shard's
/// snapshots, which a start reads in any case. So a shard with large snapshots writes each of them less often.
fn due<M: StateMachine>(host: &Coordinators<M>) -> Option<Rc<Coordinator<M>>> {
    let coordinators = host.coordinators.borrow();
    let serving = || coordinators.values().filter(|one| one.is_serving());
    let snapshots: u64 = serving().map(|one| one.stored.snapshot_bytes.get()).sum();
    let allowed = host.snapshots.tail_bytes_max.max(snapshots / 2).max(host.snapshots.retry_at.get());
    if tail_bytes(host) < allowed {
        return None;
    }
    serving().max_by_key(|one| one.stored.tail_bytes.get()).cloned()
}

/// Returns the log bytes that a restart would read for the coordinators of this shard. A coordinator that was unloaded
/// counts again when it is loaded.
fn tail_bytes<M: StateMachine>(host: &Coordinators<M>) -> u64 {
    let coordinators = host.coordinators.borrow();
    coordinators.values().filter(|one| one.is_serving()).map(|one| one.stored.tail_bytes.get()).sum()
}

/// Takes snapshots until none is due or one fails.
async fn take_all<M: StateMachine>(host: &Rc<Coordinators<M>>) {
    let state = &host.state;
    while let Some(coordinator) = due(host) {
        let coordinator = CoordinatorRef::new(host, &coordinator);
        let shard = state.index.0;
        let partition = coordinator.partition().partition.0;
        let snapshots = &host.snapshots;
        match take(&coordinator).await {
            Ok(bytes) => {
                tracing::debug!(shard, partition, bytes, "a snapshot of {} was taken", M::SUBJECT);
                snapshots.retry_at.set(0);
                snapshots.is_full.set(false);
            }
            Err(error) => {
                snapshots.retry_at.set(tail_bytes(host) + snapshots.tail_bytes_max);
                let is_known = error.is_full() && snapshots.is_full.replace(true);
                // A coordinator that has moved to another node needs no snapshot here.
                if !is_known && !matches!(error, SnapshotError::Gone) && !state.stopping.is_set() {
                    tracing::warn!(shard, partition, %error, "a snapshot of {} failed: retrying later", M::SUBJECT);
                }
                return;
            }
        }
    }
}

/// Takes the snapshot of one coordinator. Returns its size in bytes.
async fn take<M: StateMachine>(coordinator: &CoordinatorRef<M>) -> Result<u64, SnapshotError> {
    let state = coordinator.state();
    let partition_id = owned(coordinator)?;
    let included_bytes = coordinator.stored().tail_bytes.get();
    let offsets = PartitionLog::new(state, partition_id).local_offsets().map_err(|_| SnapshotError::Gone)?;
    let offset = if Mutation::SnapshotSkipsPending.is_active() { offsets.high_watermark } else { offsets.last_stable };
    let mut writer = SnapshotWriter::create(&state.shard.fs(), state.data_dir(), partition_id).await?;
    let taken = write_and_finish(coordinator, &mut writer, offset).await;
    if taken.is_err() {
        writer.discard().await;
    }
    let bytes = taken?;

    let stored = coordinator.stored();
    stored.snapshot_bytes.set(bytes);
    stored.snapshot_offset.set(offset.0);
    stored.tail_bytes.set(stored.tail_bytes.get().saturating_sub(included_bytes));
    if owned(coordinator).is_err() {
        // The topic was deleted during the rename, and `topic_gone` may have looked for the file too early.
        remove(state, vec![partition_id]).await;
    }
    Ok(bytes)
}

async fn write_and_finish<M: StateMachine>(
    coordinator: &CoordinatorRef<M>,
    writer: &mut SnapshotWriter,
    offset: Offset,
) -> Result<u64, SnapshotError> {
    write_state(coordinator, writer).await?;

    // A snapshot must not contain anything that the log could still lose.
    coordinator.read(|_| ()).await.map_err(|_| SnapshotError::Gone)?;
    owned(coordinator)?;
    writer.finish(offset).await
}

async fn write_state<M: StateMachine>(
    coordinator: &CoordinatorRef<M>,
    writer: &mut SnapshotWriter,
) -> Result<(), SnapshotError> {
    let state = coordinator.state();
    let mut cursor = M::SnapshotCursor::default();
    loop {
        if state.stopping.is_set() {
            return Err(SnapshotError::Gone);
        }
        let slice =
            coordinator.look(|machine| machine.next_slice(&mut cursor, limits::COORDINATOR_SNAPSHOT_SLICE_RECORDS));
        let Some(slice) = slice.map_err(|_| SnapshotError::Gone)? else { return Ok(()) };
        let records = slice.iter().map(|record| (record, coordinator.holder_of(record)));
        for batch in batches::encode::<M>(records, clock::now(state).wall, None, coordinator.host.batch_bytes_max) {
            writer.write(&batch.map_err(SnapshotError::Record)?).await?;
        }
        state.shard.yield_now().await;
    }
}

fn owned<M: StateMachine>(coordinator: &CoordinatorRef<M>) -> Result<PartitionId, SnapshotError> {
    let partition = coordinator.state().topics.owned(coordinator.partition()).map_err(|_| SnapshotError::Gone)?;
    Ok(partition.partition_id)
}

/// Removes the snapshots of the partitions that this shard owned in a deleted topic of coordinators.
pub(super) fn topic_gone(state: &Rc<ShardState>, topic: &Topic) {
    let ours = topic.partitions.iter().filter(|partition| state.topics.stores(partition));
    let ours = ours.map(|partition| partition.partition_id).collect();
    let state = Rc::clone(state);
    state.shard.clone().spawn(async move { remove(&state, ours).await });
}

/// Removes the snapshots of these partitions, finished or not. Failures are only logged. A snapshot that a deleted
/// partition leaves behind does no harm, because no other partition ever gets its id.
pub(super) async fn remove(state: &ShardState, partitions: Vec<PartitionId>) {
    let fs = state.shard.fs();
    let data_dir = state.data_dir();
    for partition_id in partitions {
        for path in [file::path(data_dir, partition_id), file::unfinished_path(data_dir, partition_id)] {
            if let Err(error) = file::remove(&fs, &path).await {
                tracing::warn!(shard = state.index.0, path = %path.display(), %error, "could not remove a snapshot");
            }
        }
    }
}

/// Removes snapshots that earlier starts left behind for partitions that are deleted or have moved. One shard does
/// this for the whole node.
pub(crate) async fn remove_strays(state: Rc<ShardState>) {
    let directory = file::directory(state.data_dir());
    let Ok(entries) = state.shard.fs().read_dir(&directory).await else { return };
    // Read the metadata after the directory, so that it includes the partition of every snapshot that was found.
    let image = state.topics.image();
    let found = entries.iter().filter_map(|entry| file::partition_of(&entry.name));
    let strays = found.filter(|id| !has_replica(&image, *id, state.node)).collect();
    remove(&state, strays).await;
}

fn has_replica(image: &MetadataImage, id: PartitionId, node: NodeId) -> bool {
    image.locate(id).is_some_and(|(.., partition)| image.replicas(partition).contains(&node))
}
