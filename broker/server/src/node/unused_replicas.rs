//! Deals with replicas that are on disk at startup although the metadata does not assign them to this node. That
//! happens if the node crashed before it could act on a change, or if its metadata was replaced.
//!
//! Replicas of deleted topics are removed. All others are set aside, because they may hold the last copy of some
//! records (rule V10).

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;

use ouzel_broker_core::{MetadataImage, ReplicaDisposition};
use ouzel_protocol::{Incarnation, NodeId, PartitionId};
use ouzel_runtime::Shard;
use ouzel_storage::{
    PartitionConfig, Proof, RecoveredPartition, RecoveredShard, RecoveryResult, StorageError, Store, delete_replica,
    list_replicas,
};

use crate::config::setup::ShardSetup;
use crate::node::identity::Origin;
use crate::shard::set_aside::SetAside;

pub(crate) struct UnusedReplicas {
    /// The replicas without a proof that a journal describes. Shard 0 opens them, to write their last records.
    described: Vec<RecoveredPartition>,
    /// The directories that no journal describes.
    directories: Vec<(PathBuf, ReplicaDisposition)>,
}

impl UnusedReplicas {
    /// Returns the partitions of other nodes whose last replica may be here. Recovery must replay them too.
    pub(super) fn suspected(
        image: &MetadataImage,
        node: NodeId,
        origin: Origin,
    ) -> impl Iterator<Item = (PartitionId, PartitionConfig)> {
        let elsewhere = image.partitions().filter(move |(.., one)| image.holding_shard(one, node, 1).is_none());
        let ids = elsewhere.map(|(.., partition)| partition.partition_id);
        ids.filter(move |id| disposition(image, node, origin, *id) == ReplicaDisposition::Unknown)
            .map(|id| (id, config()))
    }

    /// Takes the leftovers out of the result of recovery. Changes no file.
    pub(super) async fn find(
        shard: &Shard,
        setup: &ShardSetup,
        image: &MetadataImage,
        origin: Origin,
        recovered: &mut RecoveryResult,
    ) -> Result<Self, StorageError> {
        let suspected =
            Self::suspected(image, setup.node, origin).filter_map(|(id, _)| recovered.partitions.remove_entry(&id));
        let described: BTreeMap<_, _> = suspected.filter(|(_, copy)| !copy.segments.is_empty()).collect();

        let mut directories = Vec::new();
        for (id, path) in list_replicas(&shard.fs(), &setup.data_dir).await? {
            match recovered.partitions.get(&id).or(described.get(&id)) {
                Some(known) if known.directory(&setup.data_dir) == path => {}
                // The files of another assignment epoch may be newer than the journal.
                Some(_) => directories.push((path, ReplicaDisposition::Unknown)),
                None => directories.push((path, disposition(image, setup.node, origin, id))),
            }
        }
        Ok(Self { described: described.into_values().collect(), directories })
    }

    /// Adds the replicas that need a store to the partitions of shard 0.
    pub(super) fn lend(&self, first: &mut RecoveredShard) {
        first.partitions.extend(self.described.iter().map(|copy| (copy.clone(), config())));
    }

    /// Deletes the replicas of deleted topics, and sets the others aside. Call it once the start is committed.
    pub(super) async fn clear(self, shard: &Shard, store: &Store, incarnation: Incarnation) -> io::Result<()> {
        let fs = shard.fs();
        let ids: Vec<_> = self.described.iter().map(|copy| copy.id).collect();
        SetAside::kept(incarnation).take_open(shard, store, &ids).await?;

        let mut duplicates = Vec::new();
        let mut kept = Vec::new();
        for (path, disposition) in self.directories {
            match disposition {
                ReplicaDisposition::Deleted => {
                    delete_replica(&fs, &path, Proof::Deleted).await.map_err(io::Error::other)?
                }
                ReplicaDisposition::Moved | ReplicaDisposition::AlsoIn(_) => duplicates.push(path),
                ReplicaDisposition::Unknown => kept.push(path),
            }
        }
        SetAside::kept(incarnation).take(&fs, &kept).await?;
        SetAside::until_copied(incarnation).take(&fs, &duplicates).await.map(drop)
    }
}

/// Returns the disposition of an unused replica. The metadata proves nothing about a directory from another time.
fn disposition(image: &MetadataImage, node: NodeId, origin: Origin, id: PartitionId) -> ReplicaDisposition {
    match (origin, image.disposition(None, node, id)) {
        (Origin::Own, disposition) | (Origin::Restored, disposition @ ReplicaDisposition::Deleted) => disposition,
        _ => ReplicaDisposition::Unknown,
    }
}

/// Returns the settings of a leftover. Its missing files must not stop the start.
fn config() -> PartitionConfig {
    PartitionConfig { is_repairable: true, ..PartitionConfig::default() }
}
