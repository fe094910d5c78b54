//! Implements `ouzel cluster recover --from URL`, which restores a backup into an empty data directory and makes that
//! the only node of a new cluster (rules K9 and K10). The restore runs offline on a shard of its own, and never writes
//! to the bucket.
//!
//! The node state file holds a placeholder cluster id until all records are durable. A broker therefore refuses to
//! start on a half-restored directory, and an interrupted restore has to be run again.

use std::collections::BTreeMap;
use std::path::PathBuf;

use futures_util::TryStreamExt;
use futures_util::future::try_join_all;
use ouzel_broker_core::MetadataImage;
use ouzel_protocol::{ClusterId, DirectoryId, Incarnation, MetadataVersion, NodeId, batches};
use ouzel_remote::{Backup, BackupError, Bucket, BucketError, PartitionFault, Progress, UnpackedPiece, unpack};
use ouzel_runtime::{RunConfig, Shard, probe};
use ouzel_security::Token;
use ouzel_storage::format::node_state::{FILE_NAME, Fingerprint, NodeState};
use ouzel_storage::{NodeStateFile, RecoveredPartition, RecoveredShard, StorageError, Store};

use crate::config::broker::BrokerConfig;
use crate::config::setup::ShardSetup;
use crate::node::identity::IN_RESTORE;
use crate::shard::controller::Controller;
use crate::shard::topic_table::partition_config;
use crate::startup::data_dir::{self, DataDir};
use crate::startup::error::StartError;

/// The entries of a data directory that have no data of a cluster.
const HARMLESS_ENTRIES: [&str; 5] = ["disk-probe", "lock", FILE_NAME, "token", "token.link"];
/// The incarnation of the journal that a restore writes.
const INCARNATION: Incarnation = Incarnation(1);
/// Log starts in one commit.
const LOG_START_COUNT_MAX: usize = 256;

/// The order to restore a backup.
#[derive(Debug)]
pub struct Restore {
    /// A directory that is missing or empty, or that has an interrupted restore.
    pub data_dir: PathBuf,
    /// The id of its node.
    pub node: NodeId,
    /// The backup.
    pub backup: Backup,
    /// Tokens, one of which decrypts the users and ACLs of a secure cluster.
    pub tokens: Vec<Token>,
    /// Lets a partition lose its records from its first unreadable piece on.
    pub accept_loss: bool,
}

/// The result of a restore.
#[derive(Debug)]
pub struct RestoredCluster {
    /// The id of the new cluster.
    pub cluster_id: ClusterId,
    /// The losses that were accepted.
    pub losses: Vec<PartitionFault>,
}

/// The reason why a backup was not restored.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants and their fields")]
pub enum RestoreError {
    #[error("{path} already contains a node's data; a restore needs an empty data directory")]
    NotEmpty { path: PathBuf },
    #[error("{path} has {free} bytes free, but the non-tiered records need {needed}; use a larger disk")]
    NoSpace { path: PathBuf, free: u64, needed: u64 },
    #[error("{}; {}; then run the command again", .0, .0.fault.remedy())]
    Bucket(BucketError),
    #[error(
        "{0}; put the object back, choose another backup with --backup, or use --accept-loss to discard the rest of \
         each affected partition"
    )]
    Pack(PartitionFault),
    #[error(transparent)]
    Backup(#[from] BackupError),
    #[error(transparent)]
    Storage(#[from] StorageError),
    #[error(transparent)]
    Start(#[from] StartError),
}

impl Restore {
    /// Locks the data directory, and restores the backup into it. Blocks the calling thread.
    ///
    /// # Errors
    /// The directory has data, the token is missing, or the bucket, a pack or the disk fails.
    pub fn run(
        &self,
        bucket: &dyn Bucket,
        progress: &mut dyn FnMut(Progress),
    ) -> Result<RestoredCluster, RestoreError> {
        let _lock = DataDir::lock(&self.data_dir)?;
        let config = BrokerConfig { shards: 1, ..BrokerConfig::new(&self.data_dir) };
        let executor = probe(&self.data_dir, config.executor).map_err(StartError::from)?.executor;
        let setup = config.shard_setups().remove(0);

        let outcome = ouzel_runtime::run(RunConfig { executor, ..RunConfig::default() }, async |shard| {
            Box::pin(self.run_on(&shard, &setup, bucket, progress)).await
        });
        outcome.map_err(|source| StartError::Shard { shard: 0, source })?
    }

    /// Does the work of [`Self::run`] in a directory that exists. `setup` gives the sizes of the store.
    pub(crate) async fn run_on(
        &self,
        shard: &Shard,
        setup: &ShardSetup,
        bucket: &dyn Bucket,
        progress: &mut dyn FnMut(Progress),
    ) -> Result<RestoredCluster, RestoreError> {
        let cluster_id = ClusterId::from_random(shard.random());
        let cuts = self.backup.partitions.iter().map(|(id, partition)| (*id, partition.start, partition.leader_epoch));
        let image = self.backup.image_with_access(&self.tokens)?.restored(cluster_id, self.node, cuts);

        let file = self.claim_directory(shard).await?;
        let store = self.create_store(shard, setup, &image).await?;
        let imported = self.import(&store, bucket, progress).await;
        let closed = store.close().await;
        let losses = imported?;
        closed?;

        self.write_state(shard, file, cluster_id, image.version()).await?;
        Ok(RestoredCluster { cluster_id, losses })
    }

    /// Marks the directory as that of a restore, and removes the files of an interrupted one.
    async fn claim_directory(&self, shard: &Shard) -> Result<NodeStateFile, RestoreError> {
        let fs = shard.fs();
        let path = self.data_dir.clone();
        let mut data = fs.read_dir(&path).await.map_err(|source| self.unusable(source))?;
        data.retain(|entry| data_dir::ENTRIES.contains(&&*entry.name) && !HARMLESS_ENTRIES.contains(&&*entry.name));

        let file = NodeStateFile::open(shard, &path).await?;
        let file = match file.state() {
            None if data.is_empty() => self.write_state(shard, file, IN_RESTORE, MetadataVersion(0)).await?,
            Some(state) if state.cluster_id == IN_RESTORE => file,
            _ => return Err(RestoreError::NotEmpty { path }),
        };
        for entry in data {
            let old = path.join(entry.name);
            let removed = if entry.is_dir { fs.remove_dir_all(&old).await } else { fs.remove_file(&old).await };
            removed.map_err(|source| self.unusable(source))?;
        }
        fs.sync_dir(&path).await.map_err(|source| self.unusable(source))?;
        data_dir::sync_name(&fs, &path).await;

        let free = fs.free_bytes(&path).await.map_err(|source| self.unusable(source))?;
        let needed = self.backup.header.packed_bytes;
        if free < needed { Err(RestoreError::NoSpace { path, free, needed }) } else { Ok(file) }
    }

    /// Writes the metadata log, and returns a store in which all partitions are empty.
    async fn create_store(
        &self,
        shard: &Shard,
        setup: &ShardSetup,
        image: &MetadataImage,
    ) -> Result<Store, StartError> {
        let mut controller = Controller::open(shard, &self.data_dir, setup.settings.clone()).await?;
        controller.install(image.clone(), &[]).await?;

        let empty = image.partitions().map(|(topic, _, partition)| {
            (RecoveredPartition::empty(partition.partition_id), partition_config(image, topic, partition, self.node))
        });
        let empty = RecoveredShard::from(Vec::from_iter(empty));
        let journal_id = shard.random() as u64;
        let config = setup.store.clone();
        let store = Store::create(shard, &self.data_dir, setup.index, INCARNATION, journal_id, config, empty).await?;
        store.begin();
        Ok(store)
    }

    /// Gives each partition its offsets from the end of its tier to the cut, durably. Returns the accepted losses.
    async fn import(
        &self,
        store: &Store,
        bucket: &dyn Bucket,
        progress: &mut dyn FnMut(Progress),
    ) -> Result<Vec<PartitionFault>, RestoreError> {
        let backup = &self.backup;
        let mut done = Progress { bytes: 0, bytes_total: backup.header.packed_bytes };
        let mut losses = BTreeMap::new();
        let mut pieces = unpack(bucket, backup);
        while let Some(unpacked) = pieces.try_next().await.map_err(RestoreError::Bucket)? {
            let UnpackedPiece { partition: id, piece, batches: bytes } = unpacked;
            match bytes.map_err(|error| PartitionFault::new(backup, id, error)) {
                // If an abort marker was lost, a later commit marker would commit the aborted records.
                _ if losses.contains_key(&id) => {}
                Ok(bytes) => {
                    let from = backup.partitions[&id].from;
                    for (header, batch) in batches(&bytes).flatten().filter(|(header, _)| header.end_offset() > from) {
                        store.import(id, &header, batch, None).await?;
                    }
                }
                Err(fault) if self.accept_loss => _ = losses.insert(id, fault),
                Err(fault) => return Err(RestoreError::Pack(fault)),
            }
            done.bytes += u64::from(piece.bytes);
            progress(done);
        }

        for (id, partition) in &backup.partitions {
            store.fill(*id, partition.end).await?;
        }
        store.flush().await?;
        for some in Vec::from_iter(&backup.partitions).chunks(LOG_START_COUNT_MAX) {
            try_join_all(some.iter().map(|(id, partition)| store.raise_log_start(**id, partition.from))).await?;
        }
        Ok(losses.into_values().collect())
    }

    async fn write_state(
        &self,
        shard: &Shard,
        file: NodeStateFile,
        cluster_id: ClusterId,
        metadata_version: MetadataVersion,
    ) -> Result<NodeStateFile, StartError> {
        let (inode, birth_ns) = shard.fs().birth(file.path()).await.map_err(|source| self.unusable(source))?;
        let state = NodeState {
            cluster_id,
            node: self.node,
            directory_id: DirectoryId(shard.random()),
            fingerprint: Fingerprint { inode, birth_ns },
            incarnation: INCARNATION,
            shards: 1,
            metadata_version,
        };
        Ok(file.write(&state).await?)
    }

    fn unusable(&self, source: std::io::Error) -> StartError {
        StartError::DataDir { path: self.data_dir.clone(), source }
    }
}
