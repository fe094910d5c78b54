//! Salvages the last writes of a replica whose assignment will never serve again, for example in an unclean election or
//! in `ouzel cluster recover`. The replica may have stored Raft entries without ever learning that they were committed.
//! Producers may have had them acknowledged, so we apply them rather than drop them.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use ouzel_broker_core::MetadataImage;
use ouzel_broker_core::unclean_election::SurvivingReplica;
use ouzel_protocol::peer::{Operation, operations};
use ouzel_protocol::{PartitionId, SetId};
use ouzel_runtime::Fs;
use ouzel_storage::{StorageError, Store, StoredSet, StoredSets};

use crate::startup::data_dir::{group_snapshot, groups_dir};

/// Returns the bodies of the entries that a replica has stored, but not applied.
pub(crate) fn stored_bodies(stored: &StoredSet) -> impl Iterator<Item = &[u8]> {
    let entries = stored.entries.values().map(|(_, entry)| entry);
    entries.filter(|entry| !entry.is_membership).map(|entry| &entry.body.bytes()[..])
}

/// Advances replicas to the state that they would have after [`apply_stored`].
pub(crate) fn add_stored(
    copies: &mut BTreeMap<PartitionId, SurvivingReplica>,
    sets: &StoredSets,
    image: &MetadataImage,
) {
    for (id, operation) in stored_operations(sets, image) {
        if let (Operation::Batch { header, .. }, Some(copy)) = (operation, copies.get_mut(&id))
            && header.base_offset == copy.end
        {
            *copy = SurvivingReplica { epoch: header.leader_epoch, end: header.end_offset(), ..*copy };
        }
    }
}

/// Applies the stored operations that continue the wanted partitions. `image` still has their old assignments.
pub(crate) async fn apply_stored(
    store: &Store,
    sets: &StoredSets,
    image: &MetadataImage,
    is_wanted: impl Fn(PartitionId) -> bool,
) -> Result<(), StorageError> {
    // The records before their next log starts may be in chunks that the metadata does not have (rule B5).
    let mut ahead_of_image = BTreeSet::new();
    for (id, operation) in stored_operations(sets, image).filter(|(id, _)| is_wanted(*id)) {
        let end = store.end_offset(id)?;
        match operation {
            Operation::Batch { header, bytes, .. } if header.base_offset == end => {
                store.apply(id, &header, bytes, None).await?;
            }
            Operation::Barrier(version) if version > image.version() => _ = ahead_of_image.insert(id),
            Operation::Deletion(..) if ahead_of_image.contains(&id) => {}
            Operation::Deletion(to, _) | Operation::LogStart(to) => store.raise_log_start(id, to.min(end)).await?,
            Operation::Batch { .. } | Operation::Barrier(_) => {}
        }
    }
    store.flush().await?;
    store.forget_awaited_producers(is_wanted).await
}

/// Durably removes the coordinator snapshots of partitions that may lose the tombstones written after those snapshots.
pub(crate) async fn remove_group_snapshots(
    fs: &Fs,
    store: &Store,
    image: &MetadataImage,
    ids: impl Iterator<Item = PartitionId>,
) -> io::Result<()> {
    let if_there = |error: io::Error| if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) };
    let mut has_removed = false;
    for id in ids.filter(|id| image.locate(*id).is_some_and(|(topic, ..)| topic.is_internal())) {
        fs.remove_file(&group_snapshot(store.data_dir(), id)).await.or_else(if_there)?;
        has_removed = true;
    }
    if has_removed { fs.sync_dir(&groups_dir(store.data_dir())).await.or_else(if_there) } else { Ok(()) }
}

/// Returns whether an operation is from an earlier assignment of its partition to the set (rule V5).
pub(crate) fn is_late(image: &MetadataImage, id: PartitionId, operation: &Operation<'_>) -> bool {
    let Some((.., partition)) = image.locate(id) else { return false };
    operation.epoch().is_some_and(|epoch| epoch < partition.leader_epoch)
}

/// Returns the stored operations for the current partitions of each set, without the late ones.
fn stored_operations<'a>(
    sets: &'a StoredSets,
    image: &'a MetadataImage,
) -> impl Iterator<Item = (PartitionId, Operation<'a>)> {
    sets.iter().filter(|(set, _)| **set != SetId::METADATA).flat_map(move |(set, stored)| {
        let all = stored_bodies(stored).flat_map(|body| operations(body).map_while(Result::ok));
        all.filter(move |(id, operation)| {
            image.locate(*id).is_some_and(|(.., partition)| partition.set == Some(*set))
                && !is_late(image, *id, operation)
        })
    })
}
