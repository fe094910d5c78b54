//! `ouzel cluster recover`: makes one data directory of a cluster a single node that has every partition. Runs on one
//! shard of its own, without a network.
//!
//! It is a start that ends before it serves. The switch to the new metadata is the last step but one, so a recovery
//! that is interrupted can be repeated.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use ouzel_broker_core::{MetadataImage, Survivor, decode_entry};
use ouzel_protocol::native::Reader;
use ouzel_protocol::{ClusterId, MetadataVersion, NodeId, Offset, PartitionIndex, SetId};
use ouzel_runtime::{RunConfig, Shard, probe};
use ouzel_storage::format::node_state::NodeState;
use ouzel_storage::{NodeStateFile, RecoveredShard, RecoveryProgress, StorageError, Store, StoredSet};

use super::recovery;
use crate::config::BrokerConfig;
use crate::data_dir::DataDir;
use crate::error::StartError;
use crate::node::older_data::refuse_older_data;
use crate::setup::ShardSetup;
use crate::shard::controller::Controller;
use crate::shard::remains::{apply_stored, remove_group_snapshots, stored_bodies};
use crate::shard::topic_table::partition_config;

/// The data that a survivor has, before a recovery changes anything.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Inventory {
    /// The node whose directory this is.
    pub node: NodeId,
    /// The other members, which the recovery locks out.
    pub others: Vec<NodeId>,
    /// All partitions that the survivor knows.
    pub partitions: Vec<SurvivingCopy>,
}

/// A survivor's copy of a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names of the fields suffice")]
pub struct SurvivingCopy {
    pub topic: String,
    pub partition: PartitionIndex,
    /// The offset from which records may be lost; `None` if the survivor has no copy, so that all are lost.
    pub end: Option<Offset>,
}

/// Reason why a data directory was not recovered.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants and their fields")]
pub enum RecoverError {
    #[error("{path} is no directory; name the data directory of a surviving node, or a backup of one")]
    NoDirectory { path: PathBuf },
    #[error("{path} is no data directory of a cluster's member; a single or recovered node needs only `ouzel serve`")]
    NoMember { path: PathBuf },
    #[error("{0}")]
    Start(#[from] StartError),
    #[error("storage: {0}; mend the cause, and repeat the command")]
    Storage(#[from] StorageError),
}

/// Recovers a data directory if `confirm` agrees. Returns the id of the new cluster then. Blocks the calling thread.
///
/// # Errors
/// The directory is in use, belongs to no cluster, or cannot be read or written.
pub fn recover_cluster(
    data_dir: &Path,
    confirm: impl FnOnce(&Inventory) -> bool,
) -> Result<Option<ClusterId>, RecoverError> {
    if !data_dir.is_dir() {
        return Err(RecoverError::NoDirectory { path: data_dir.to_owned() });
    }
    let _lock = DataDir::lock(data_dir)?;
    refuse_older_data(data_dir)?;
    let config = BrokerConfig { shards: 1, accept_loss: true, ..BrokerConfig::new(data_dir) };
    let executor = probe(data_dir, config.executor).map_err(StartError::from)?.executor;
    let setup = config.shard_setups().remove(0);
    let outcome = ouzel_runtime::run(RunConfig { executor, ..RunConfig::default() }, async |shard| {
        recover(&shard, setup, confirm).await
    });
    outcome.map_err(|source| StartError::Shard { shard: 0, source })?
}

async fn recover(
    shard: &Shard,
    setup: ShardSetup,
    confirm: impl FnOnce(&Inventory) -> bool,
) -> Result<Option<ClusterId>, RecoverError> {
    let no_member = RecoverError::NoMember { path: setup.data_dir.clone() };
    let file = NodeStateFile::open(shard, &setup.data_dir).await?;
    let Some(state) = file.state() else { return Err(no_member) };
    let setup = ShardSetup { node: state.node, ..setup };
    let mut controller =
        Controller::open(shard, &setup.data_dir, setup.settings.clone()).await.map_err(StartError::from)?;
    if !controller.image().members().contains_key(&setup.node) {
        // An earlier recovery may lack only its last step.
        let is_switched =
            controller.image().members().is_empty() && controller.image().version() > state.metadata_version;
        let cluster_id = controller.image().cluster_id().filter(|id| is_switched && *id != state.cluster_id);
        return adopt(file, state, cluster_id.ok_or(no_member)?, controller.image()).await;
    }
    let progress = RecoveryProgress::default();
    let (mut found, damaged) = recovery::recover(shard, &setup, &file, controller.image(), &progress).await?;
    let (incarnation, recovered) = (found.incarnation, found.shards.remove(0));
    let image = with_stored_changes(controller.image(), recovered.sets.get(&SetId::METADATA));
    if !confirm(&inventory(&image, setup.node, &recovered)) {
        return Ok(None);
    }

    let sets = recovered.sets.clone();
    let (index, journal_id) = (setup.index, shard.random() as u64);
    let store =
        Store::create(shard, &setup.data_dir, index, incarnation, journal_id, setup.store.clone(), recovered).await?;
    let state = NodeState { incarnation, shards: 1, ..state };
    let file = file.write(&state).await?;
    recovery::retire(shard, &setup, incarnation, controller.image(), damaged).await;
    controller.install(image.clone(), &[]).await?;
    store.begin();
    open_all(shard, &store, &image, setup.node).await?;
    apply_stored(&store, &sets, &image, |id| store.has_partition(id)).await?;
    store.close().await?;

    let term_max = sets.values().filter_map(|stored| stored.state.as_ref()).map(|state| state.term).max().unwrap_or(0);
    let cluster_id = ClusterId::from_random(shard.random());
    controller.install(image.successor(Survivor { node: setup.node, incarnation, term_max }, cluster_id), &[]).await?;
    adopt(file, state, cluster_id, controller.image()).await
}

/// Notes that the directory belongs to the new cluster.
async fn adopt(
    file: NodeStateFile,
    state: NodeState,
    cluster_id: ClusterId,
    image: &MetadataImage,
) -> Result<Option<ClusterId>, RecoverError> {
    file.write(&NodeState { cluster_id, metadata_version: image.version(), ..state }).await?;
    Ok(Some(cluster_id))
}

fn inventory(image: &MetadataImage, node: NodeId, recovered: &RecoveredShard) -> Inventory {
    let ends: BTreeMap<_, _> = recovered.partitions.iter().map(|(found, _)| (found.id, found.end_offset)).collect();
    let partitions = image.partitions().map(|(topic, index, partition)| {
        let end = ends.get(&partition.partition_id).copied().unwrap_or_default();
        let end = image.holding_shard(partition, node, 1).map(|_| end);
        SurvivingCopy { topic: topic.name.clone(), partition: index, end }
    });
    let others = image.members().keys().copied().filter(|other| *other != node).collect();
    Inventory { node, others, partitions: partitions.collect() }
}

/// Returns the metadata after all stored entries that follow from it.
fn with_stored_changes(image: &MetadataImage, stored: Option<&StoredSet>) -> MetadataImage {
    let changed = |image: &MetadataImage, body: &[u8]| {
        let base: MetadataVersion = Reader::new("entry of the metadata", body).read("version").ok()?;
        let records = decode_entry(&body[size_of::<u64>()..]).ok().filter(|_| base == image.version())?;
        let mut next = image.clone();
        records.iter().try_for_each(|record| next.apply(record)).ok().map(|()| next)
    };
    let bodies = stored.into_iter().flat_map(stored_bodies);
    bodies.fold(image.clone(), |image, body| changed(&image, body).unwrap_or(image))
}

/// Opens the partitions that the stored changes have brought here. Removes the groups of those that are elsewhere.
async fn open_all(shard: &Shard, store: &Store, image: &MetadataImage, node: NodeId) -> Result<(), StartError> {
    for (topic, _, partition) in image.partitions().filter(|(.., one)| image.holding_shard(one, node, 1).is_some()) {
        store.open_partition(partition.partition_id, partition_config(image, topic, partition, node));
    }
    let elsewhere = image.partitions().filter(|(.., partition)| !image.replicas(partition).contains(&node));
    let ids = elsewhere.map(|(.., partition)| partition.partition_id);
    let removed = remove_group_snapshots(&shard.fs(), store, image, ids).await;
    removed.map_err(|source| StartError::DataDir { path: store.data_dir().to_owned(), source })
}
