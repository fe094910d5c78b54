//! Converts one surviving data directory for `ouzel cluster recover`. It reuses the normal startup code, and runs it
//! twice without ever serving:
//!
//! 1. With the old metadata, to apply the entries that the replicas had stored but not applied yet. The new metadata is
//!    installed afterwards.
//! 2. With the new metadata, to forget the old replica sets and set the unused replicas aside.
//!
//! In between, the node state file holds a placeholder cluster id. A broker therefore refuses to start on a
//! half-converted directory, and an interrupted recovery has to be run again.

use std::collections::BTreeMap;

use ouzel_broker_core::recovery::Inventory;
use ouzel_broker_core::unclean_election::SurvivingReplica;
use ouzel_broker_core::{MetadataImage, Registration};
use ouzel_protocol::{ClusterId, PartitionId, SetId};
use ouzel_runtime::Shard;
use ouzel_storage::format::node_state::{Fingerprint, NodeState};
use ouzel_storage::{NodeStateFile, RecoveredShard, RecoveryProgress, Store, StoredSet};

use crate::cluster::metadata_set::apply_entry;
use crate::config::setup::ShardSetup;
use crate::node::identity::{IN_RECOVERY, Origin};
use crate::node::recovery::{self, NodeRecovery, OldFiles};
use crate::shard::controller::Controller;
use crate::shard::remains::{add_stored, apply_stored, remove_group_snapshots, stored_bodies};
use crate::shard::topic_table::partition_config;
use crate::startup::error::StartError;

/// The data directory of a stopped member, after the replay of its journals.
pub(super) struct SurvivingDirectory {
    pub(super) inventory: Inventory,
    setup: ShardSetup,
    controller: Controller,
    start: PendingStart,
}

/// A start that has not switched to new journals yet.
struct PendingStart {
    file: NodeStateFile,
    found: NodeRecovery,
    old_files: OldFiles,
}

impl SurvivingDirectory {
    /// Reads a data directory. Returns `None` if it belongs to no member, and to no interrupted recovery.
    pub(super) async fn open(shard: &Shard, setup: ShardSetup) -> Result<Option<Self>, StartError> {
        let file = NodeStateFile::open(shard, &setup.data_dir).await?;
        let Some(NodeState { node, cluster_id, directory_id, .. }) = file.state() else { return Ok(None) };
        let setup = ShardSetup { node, ..setup };
        let controller = Controller::open(shard, &setup.data_dir, setup.settings.clone()).await?;
        let committed = controller.image();
        let registration = match committed.members().get(&node) {
            Some(member) => Registration { directory_id, ..member.registration.clone() },
            None if cluster_id == IN_RECOVERY => Registration { directory_id, rack: None, endpoints: Vec::new() },
            None => return Ok(None),
        };

        let start = PendingStart::replay(shard, &setup, file, committed).await?;
        let recovered = &start.found.shards[0];
        let image = with_stored_changes(committed, recovered.sets.get(&SetId::METADATA));
        let terms = recovered.sets.values().filter_map(|stored| Some(stored.state.as_ref()?.term));
        let inventory = Inventory {
            node,
            registration,
            drawn: shard.random(),
            term_max: terms.max().unwrap_or(0),
            committed: committed.version(),
            copies: copies(shard, &setup, (committed, &image), recovered).await,
            image,
        };
        Ok(Some(Self { inventory, setup, controller, start }))
    }

    /// Makes the directory a node of the cluster with the metadata `successor`, unless it is one already.
    pub(super) async fn switch(self, shard: &Shard, successor: &MetadataImage) -> Result<(), StartError> {
        let Self { inventory, setup, mut controller, mut start } = self;
        let cluster_id = successor.cluster_id().expect("a recovery names its cluster");
        if start.file.state().is_some_and(|state| state.cluster_id == cluster_id) {
            return Ok(());
        }

        if controller.image().cluster_id() != Some(cluster_id) {
            let (store, file) = start.commit(shard, &setup, controller.image(), IN_RECOVERY).await?;
            // The metadata log has a partition before any record of it is stored.
            if inventory.image.next_partition_id() > controller.image().next_partition_id() {
                controller.install(inventory.image.clone(), &[]).await?;
            }
            complete(shard, &store, &inventory).await?;
            store.close().await?;
            controller.install(successor.clone(), &[]).await?;
            start = PendingStart::replay(shard, &setup, file, controller.image()).await?;
        }

        start.found.shards[0].sets.clear();
        let (store, _) = start.commit(shard, &setup, controller.image(), cluster_id).await?;
        Ok(store.close().await?)
    }
}

impl PendingStart {
    async fn replay(
        shard: &Shard,
        setup: &ShardSetup,
        file: NodeStateFile,
        image: &MetadataImage,
    ) -> Result<Self, StartError> {
        recovery::check_not_mixed(shard, setup, &file, image).await?;
        let progress = RecoveryProgress::default();
        let (found, old_files) = recovery::recover(shard, setup, &file, image, Origin::Own, &progress).await?;
        Ok(Self { file, found, old_files })
    }

    /// Switches to a new journal, as a node of the cluster `cluster_id`. A copy counts as an original from now on.
    async fn commit(
        self,
        shard: &Shard,
        setup: &ShardSetup,
        image: &MetadataImage,
        cluster_id: ClusterId,
    ) -> Result<(Store, NodeStateFile), StartError> {
        let Self { file, found: NodeRecovery { incarnation, mut shards, .. }, old_files } = self;
        let ShardSetup { data_dir, index, store: config, .. } = setup;
        old_files.make_way(shard, setup).await?;
        let journal_id = shard.random() as u64;
        let store =
            Store::create(shard, data_dir, *index, incarnation, journal_id, config.clone(), shards.remove(0)).await?;

        let birth = shard.fs().birth(file.path()).await;
        let (inode, birth_ns) = birth.map_err(|source| StartError::DataDir { path: data_dir.clone(), source })?;
        let state = NodeState {
            cluster_id,
            fingerprint: Fingerprint { inode, birth_ns },
            incarnation,
            shards: 1,
            metadata_version: image.version(),
            ..file.state().expect("a survivor has started before")
        };
        let file = file.write(&state).await?;
        recovery::retire(shard, &store, incarnation, old_files).await;
        store.begin();
        Ok((store, file))
    }
}

/// Returns the metadata after all stored entries that follow from it.
fn with_stored_changes(image: &MetadataImage, stored: Option<&StoredSet>) -> MetadataImage {
    let mut image = image.clone();
    for body in stored.into_iter().flat_map(stored_bodies) {
        if let Ok(Some(draft)) = apply_entry(&image, body) {
            image = draft.image;
        }
    }
    image
}

/// Returns the replicas that the `committed` metadata gives to the node, and those that the stored changes create.
async fn copies(
    shard: &Shard,
    setup: &ShardSetup,
    (committed, image): (&MetadataImage, &MetadataImage),
    recovered: &RecoveredShard,
) -> BTreeMap<PartitionId, SurvivingReplica> {
    let held = |image: &MetadataImage| {
        let held = image.partitions().filter(|(.., partition)| image.holding_shard(partition, setup.node, 1).is_some());
        BTreeMap::from_iter(held.map(|(.., partition)| (partition.partition_id, SurvivingReplica::default())))
    };
    let mut copies = held(committed);
    copies.extend(held(image).split_off(&committed.next_partition_id()));

    for (found, _) in &recovered.partitions {
        let Some(copy) = copies.get_mut(&found.id) else { continue };
        let files = shard.fs().read_dir(&found.directory(&setup.data_dir)).await.unwrap_or_default();
        let file_bytes: u64 = files.iter().filter(|file| file.name.ends_with(".segment")).map(|file| file.bytes).sum();
        let is_intact = file_bytes >= found.segments.iter().map(|segment| segment.bytes).sum()
            && found.segments.iter().all(|segment| !segment.is_damaged && segment.known_damage.is_none());
        *copy = SurvivingReplica {
            epoch: found.leader_epoch,
            end: found.end_offset,
            is_intact,
            log_start: found.log_start,
        };
    }
    add_stored(&mut copies, &recovered.sets, image);
    copies
}

/// Brings the replicas to the ends that the inventory has. Removes the groups of the partitions that are elsewhere.
async fn complete(shard: &Shard, store: &Store, inventory: &Inventory) -> Result<(), StartError> {
    let Inventory { node, image, copies, .. } = inventory;
    for (topic, _, partition) in
        copies.keys().filter(|id| !store.has_partition(**id)).filter_map(|id| image.locate(*id))
    {
        store.open_partition(partition.partition_id, partition_config(image, topic, partition, *node));
    }
    apply_stored(store, &store.stored_sets(), image, |id| store.has_partition(id)).await?;

    let elsewhere = image.partitions().filter(|(.., partition)| !image.replicas(partition).contains(node));
    let ids = elsewhere.map(|(.., partition)| partition.partition_id);
    let removed = remove_group_snapshots(&shard.fs(), store, image, ids).await;
    removed.map_err(|source| StartError::DataDir { path: store.data_dir().to_owned(), source })
}
