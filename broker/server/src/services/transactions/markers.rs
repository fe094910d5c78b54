//! Sends the markers of a committed or aborted transaction to its partitions, and retries until all of them are durable
//! (rule X3).

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use ouzel_protocol::PartitionId;
use ouzel_protocol::peer::MarkersRequest;
use ouzel_runtime::timeout_at;
use ouzel_transactions::{Ending, TransactionCoordinator, TransactionalId};

use crate::peers::calls::WriteMarkers;
use crate::services::coordinators::CoordinatorRef;
use crate::shard::rpc::Target;
use crate::shard::state::ShardState;

/// The most partitions in one call, which keeps the call small enough for the control lane.
const PARTITION_COUNT_MAX: usize = 2048;
/// The bounds of the back-off between attempts. A change of leaders cuts it short.
const PAUSE_MIN: Duration = Duration::from_millis(5);
const PAUSE_MAX: Duration = Duration::from_millis(500);

/// Writes the markers and then tells the coordinator. Gives up if the coordinator is unloaded, because its successor
/// starts over.
pub(super) async fn write(coordinator: CoordinatorRef<TransactionCoordinator>, id: TransactionalId, ending: Ending) {
    let state = coordinator.state();
    let Ending { transaction, epoch, marker } = ending;
    let request = MarkersRequest { marker, epoch, coordinator_epoch: coordinator.epoch(), partitions: Vec::new() };
    let mut unmarked: Vec<_> = transaction.participants.iter().copied().collect();
    let mut pause = PAUSE_MIN;
    loop {
        let calls =
            by_owner(state, &unmarked).map(|partitions| send(state, MarkersRequest { partitions, ..request.clone() }));
        unmarked = join_all(calls).await.concat();
        // The coordinator rejects events while its disk is full, so this may need a retry too.
        if unmarked.is_empty() && coordinator.submit(|ids, now| ((), ids.markers_written(now, &id, marker))).is_ok() {
            return;
        }
        if state.stopping.is_set() || coordinator.look(|_| ()).is_err() {
            return;
        }
        let _ = timeout_at(&state.shard, state.shard.now() + pause, state.topics.changed.notified()).await;
        pause = (pause * 2).min(PAUSE_MAX);
    }
}

/// Groups partitions by the shard that leads them. Leaves out the deleted ones.
fn by_owner(state: &ShardState, partitions: &[PartitionId]) -> impl Iterator<Item = Vec<PartitionId>> {
    // A partition that is newer than this shard's metadata is unknown here, but not deleted (rule G13).
    let unseen_from = state.topics.image().next_partition_id();
    let mut groups: BTreeMap<_, Vec<PartitionId>> = BTreeMap::new();
    for id in partitions {
        let owner = state.topics.locate(*id).ok().map(|(_, partition)| (partition.leader, partition.shard));
        if owner.is_some() || *id >= unseen_from {
            groups.entry(owner).or_default().push(*id);
        }
    }
    groups.into_values().flat_map(|ids| ids.chunks(PARTITION_COUNT_MAX).map(<[_]>::to_vec).collect::<Vec<_>>())
}

/// Sends the markers for one owner. Returns the partitions whose marker may be missing.
async fn send(state: &ShardState, request: MarkersRequest) -> Vec<PartitionId> {
    let partitions = request.partitions.clone();
    state.rpc().call(Target::LeaderOf(partitions[0]), WriteMarkers { request }).await.unwrap_or(partitions)
}
