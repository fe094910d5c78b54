//! Hands partitions from one shard of this node to another, after a move has put them into a different slot (rule J16).
//! The controller does this once the cutover is durable, but before it tells any shard about it, so the partitions are
//! still frozen and no request can reach them halfway.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use futures_util::future::try_join_all;
use ouzel_broker_core::{Cause, MetadataImage};
use ouzel_protocol::{MetadataVersion, PartitionId, ShardIndex};
use ouzel_storage::{RecoveredPartition, StorageError};

use crate::shard::queues::ShardLink;
use crate::shard::state::ShardState;
use crate::shard::topic_table::partition_config;

/// Does the shard transfers on the way from the image `old` to `new`. After an error, only a start finds the partitions
/// again. Never returns if the node stops meanwhile.
pub(super) async fn run(
    old: &MetadataImage,
    new: &Arc<MetadataImage>,
    links: &[ShardLink],
) -> Result<(), StorageError> {
    let has_cut_over = |id: &PartitionId| new.locate(*id).is_some() && new.freeze(*id) != old.freeze(*id);
    let of_slots = old.begun_moves().filter(|(_, moving)| matches!(moving.cause, Cause::Cores { .. }));
    let ids: Vec<_> = of_slots.map(|(id, _)| id).filter(has_cut_over).collect();
    let Some(first) = links.first().filter(|_| !ids.is_empty()) else { return Ok(()) };
    let new = Arc::clone(new);
    match call(first, async move |state| hand_over(&state, &new, &ids).await).await {
        Err(StorageError::Closing) => std::future::pending().await,
        outcome => outcome,
    }
}

async fn hand_over(state: &ShardState, new: &Arc<MetadataImage>, ids: &[PartitionId]) -> Result<(), StorageError> {
    let old = state.topics.image();
    let shard_in =
        |image: &MetadataImage, id| image.holding_shard(image.locate(id)?.2, state.node, state.links.len() as u16);
    let mut leaving = BTreeMap::<ShardIndex, Vec<_>>::new();
    for &id in ids {
        if let Some((from, _)) = shard_in(&old, id).zip(shard_in(new, id)).filter(|(from, to)| from != to) {
            leaving.entry(from).or_default().push(id);
        }
    }
    let release =
        |(from, ids): (ShardIndex, Vec<_>)| call(state.link(from), async move |there| there.store.release(&ids).await);
    let mut coming = BTreeMap::<ShardIndex, Vec<_>>::new();
    for released in try_join_all(leaving.clone().into_iter().map(release)).await?.into_iter().flatten() {
        let (topic, _, partition) = new.locate(released.id).expect("it has a new shard");
        let to = shard_in(new, released.id).expect("it has a new shard");
        coming.entry(to).or_default().push((released, partition_config(new, topic, partition, state.node)));
    }
    let adopt = |(to, partitions): (ShardIndex, Vec<(RecoveredPartition, _)>)| {
        call(state.link(to), async move |there| there.store.adopt(partitions).await)
    };
    try_join_all(coming.into_iter().map(adopt)).await?;
    let forget =
        |(from, ids): (ShardIndex, Vec<_>)| call(state.link(from), async move |there| there.store.forget(&ids).await);
    try_join_all(leaving.into_iter().map(forget)).await.map(drop)
}

async fn call<T: Send + 'static, F: Future<Output = Result<T, StorageError>> + 'static>(
    link: &ShardLink,
    work: impl FnOnce(Rc<ShardState>) -> F + Send + 'static,
) -> Result<T, StorageError> {
    link.requests.call(MetadataVersion(0), work).await.map_err(|_| StorageError::Closing)?
}
