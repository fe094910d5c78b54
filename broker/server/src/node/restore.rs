//! Restores a backup into an empty data directory, and makes that the only node of a new cluster (rules K9 and K10).
//! The restore runs offline on a shard of its own, and never writes to the bucket.
//!
//! The node state file holds a placeholder cluster id until all records are durable, so a broker refuses to start on a
//! half-restored directory. It also names the backup, so that running the restore again continues where it stopped.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use futures_util::TryStreamExt;
use futures_util::future::try_join_all;
use ouzel_broker_core::MetadataImage;
use ouzel_protocol::{
    BatchHeader, ClusterId, DirectoryId, Incarnation, LeaderEpoch, Marker, MetadataVersion, NodeId, Offset, Outcome,
    PartitionId, ProducerId, batches,
};
use ouzel_remote::{
    Backup, BackupError, Bucket, BucketError, Faults, PartitionFault, Progress, UnpackedPiece, doubtful_transaction,
    unpack,
};
use ouzel_runtime::{RunConfig, Shard, probe};
use ouzel_security::Token;
use ouzel_storage::format::node_state::{FILE_NAME, Fingerprint, NodeState};
use ouzel_storage::{
    AssignedIds, CommittedStart, NodeStateFile, RecoveredPartition, RecoveredShard, StorageError, Store, recover,
    remove_old_journals,
};

use crate::config::broker::BrokerConfig;
use crate::config::setup::ShardSetup;
use crate::node::identity::IN_RESTORE;
use crate::shard::controller::Controller;
use crate::shard::topic_table::partition_config;
use crate::startup::data_dir::{self, DataDir};
use crate::startup::error::StartError;

/// The entries of a data directory that have no data of a cluster.
const HARMLESS_ENTRIES: [&str; 5] = ["disk-probe", "lock", FILE_NAME, "token", "token.link"];
/// The backup id in the node state of a restore that cannot be resumed.
const NOT_RESUMABLE: DirectoryId = DirectoryId(0);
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
    /// The random id in the name of its object.
    pub backup_id: u128,
    /// Tokens, one of which decrypts the users and ACLs of a secure cluster.
    pub tokens: Vec<Token>,
    /// Whether to leave out the users, ACLs and quotas.
    pub without_users: bool,
    /// Whether to finish even if some packs cannot be read.
    pub accept_loss: bool,
}

/// The result of a restore.
#[derive(Debug)]
pub struct RestoredCluster {
    /// The id of the new cluster.
    pub cluster_id: ClusterId,
    /// The losses that were accepted.
    pub losses: Vec<PartitionFault>,
    /// The partitions whose offsets continue after a gap, because a group was ahead of their last record.
    pub gaps: Vec<PartitionFault>,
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
        "some records cannot be read: {}; put the objects back and run the command again, choose another backup with \
         --backup, or add --accept-loss to finish without these records",
        Vec::from_iter(.0.iter().map(ToString::to_string)).join("; ")
    )]
    Packs(Vec<PartitionFault>),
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
        let image = if self.without_users {
            self.backup.image_without_access(&self.tokens)?
        } else {
            self.backup.image_with_access(&self.tokens)?
        };
        let image = self.backup.restored_image(&image, cluster_id, self.node)?;

        let ahead = self.backup.groups_ahead(bucket).await.map_err(RestoreError::Bucket)?;
        let mut directory = Directory { restore: self, shard, file: None };
        let store = directory.open_store(setup, &image).await?;
        let imported = Box::pin(self.import(&mut directory, &store, bucket, &ahead, progress)).await;
        let closed = store.close().await;
        let losses = imported?;
        closed?;

        let incarnation = directory.incarnation();
        directory.write_state(cluster_id, DirectoryId(shard.random()), incarnation, image.version()).await?;
        let gaps = ahead.into_iter().map(|(id, end)| {
            let description = format!("new records start at offset {end}, because a group had already read that far");
            PartitionFault::new(&self.backup, id, description)
        });
        Ok(RestoredCluster { cluster_id, losses, gaps: gaps.collect() })
    }

    /// Gives each partition its offsets from the end of its tier to the cut, or to its offset in `ahead`, durably.
    /// Returns the accepted losses.
    async fn import(
        &self,
        directory: &mut Directory<'_>,
        store: &Store,
        bucket: &dyn Bucket,
        ahead: &BTreeMap<PartitionId, Offset>,
        progress: &mut dyn FnMut(Progress),
    ) -> Result<Vec<PartitionFault>, RestoreError> {
        let backup = &self.backup;
        let mut done = Progress { bytes: 0, bytes_total: backup.header.packed_bytes };
        let mut remaining = Vec::new();
        for (id, partition) in &backup.partitions {
            let end = store.end_offset(*id)?;
            let (imported, rest) =
                partition.pieces.split_at(partition.pieces.partition_point(|piece| piece.end <= end));
            done.bytes += imported.iter().map(|piece| u64::from(piece.bytes)).sum::<u64>();
            remaining.push((*id, rest));
        }
        directory.check_space(done.bytes_total.saturating_sub(done.bytes)).await?;

        let mut losses = Faults::default();
        // The transactions whose abort marker may have been lost. A later commit marker would commit their records.
        let mut doubtful = BTreeSet::new();
        let mut pieces = unpack(bucket, backup.header.cluster, remaining.iter().copied());
        while let Some(unpacked) = pieces.try_next().await.map_err(RestoreError::Bucket)? {
            let UnpackedPiece { partition: id, piece, batches: bytes } = unpacked;
            match bytes {
                // The operator may still put the lost piece back, so the partition must not go past it.
                Ok(_) if losses.contains(id) && !self.accept_loss => {}
                Ok(bytes) => self.import_piece(store, id, &bytes, &mut doubtful).await?,
                Err(description) => {
                    losses.add(id, description);
                    if self.accept_loss {
                        directory.prevent_resuming().await?;
                    }

                    store.flush().await?;
                    for (producer, state) in store.producers(id)? {
                        if let Some(open) = state.open
                            && doubtful.insert((id, producer))
                        {
                            losses.add(id, doubtful_transaction(open.first_offset));
                        }
                    }
                }
            }
            done.bytes += u64::from(piece.bytes);
            progress(done);
        }

        let losses = losses.describe(backup);
        if !losses.is_empty() && !self.accept_loss {
            return Err(RestoreError::Packs(losses));
        }

        for (id, partition) in &backup.partitions {
            store.fill(*id, ahead.get(id).copied().unwrap_or(partition.end)).await?;
        }
        store.flush().await?;
        for some in Vec::from_iter(&backup.partitions).chunks(LOG_START_COUNT_MAX) {
            try_join_all(some.iter().map(|(id, partition)| store.raise_log_start(**id, partition.from))).await?;
        }
        Ok(losses)
    }

    /// Imports the batches of one piece. The next marker of a `doubtful` transaction becomes an abort.
    async fn import_piece(
        &self,
        store: &Store,
        id: PartitionId,
        bytes: &[u8],
        doubtful: &mut BTreeSet<(PartitionId, ProducerId)>,
    ) -> Result<(), StorageError> {
        let from = self.backup.partitions[&id].from;
        for (header, batch) in batches(bytes).flatten().filter(|(header, _)| header.end_offset() > from) {
            if let Some(marker) = header.marker()
                && doubtful.remove(&(id, marker.producer.id))
            {
                let abort = Marker { outcome: Outcome::Abort, ..marker };
                let (built, batch) = abort.to_batch(LeaderEpoch(0), header.max_timestamp);
                let header =
                    BatchHeader { base_offset: header.base_offset, leader_epoch: header.leader_epoch, ..built };
                store.import(id, &header, &batch, None).await?;
            } else {
                store.import(id, &header, batch, None).await?;
            }
        }
        Ok(())
    }
}

/// The data directory of a running restore.
struct Directory<'a> {
    restore: &'a Restore,
    shard: &'a Shard,
    /// The node state file. It is only missing before it has been opened, and after a write has failed.
    file: Option<NodeStateFile>,
}

impl Directory<'_> {
    /// Writes the metadata log, and returns a store that has whatever an earlier run of this restore has imported.
    async fn open_store(&mut self, setup: &ShardSetup, image: &MetadataImage) -> Result<Store, RestoreError> {
        let Self { restore, shard, .. } = *self;
        let path = &restore.data_dir;
        let has_data = !self.data_entries().await?.is_empty();
        self.file = Some(NodeStateFile::open(shard, path).await?);
        if self.state().map_or(has_data, |state| state.cluster_id != IN_RESTORE) {
            return Err(RestoreError::NotEmpty { path: path.clone() });
        }

        let configs: BTreeMap<_, _> = image
            .partitions()
            .map(|(topic, _, partition)| {
                (partition.partition_id, partition_config(image, topic, partition, restore.node))
            })
            .collect();
        let mut recovered = BTreeMap::new();
        if self.state().is_some_and(|state| state.directory_id == DirectoryId(restore.backup_id)) {
            let committed = Some(CommittedStart { incarnation: self.incarnation(), shards: 1 });
            let assigned = AssignedIds { next: image.next_partition_id() };
            match Box::pin(recover(shard, path, &setup.store, committed, &configs, assigned)).await {
                Ok(result) => recovered = result.partitions,
                Err(error) => tracing::warn!(%error, "cannot resume the interrupted restore, so it starts over"),
            }
        }
        self.clear(!recovered.is_empty()).await?;

        let mut controller = Controller::open(shard, path, setup.settings.clone()).await.map_err(StartError::from)?;
        controller.install(image.clone(), &[]).await.map_err(StartError::from)?;

        let partitions = configs
            .into_iter()
            .map(|(id, config)| (recovered.remove(&id).unwrap_or_else(|| RecoveredPartition::empty(id)), config));
        let partitions = RecoveredShard::from(Vec::from_iter(partitions));
        let incarnation = Incarnation(self.incarnation().0 + 1);
        let journal_id = shard.random() as u64;
        let config = setup.store.clone();
        let store = Store::create(shard, path, setup.index, incarnation, journal_id, config, partitions).await?;
        self.write_state(IN_RESTORE, DirectoryId(restore.backup_id), incarnation, MetadataVersion(0)).await?;
        store.begin();
        remove_old_journals(shard, path, incarnation).await?;
        Ok(store)
    }

    /// Removes the files of an earlier run. If that is being resumed, only its metadata log is written again.
    async fn clear(&mut self, keeps_records: bool) -> Result<(), RestoreError> {
        let fs = self.shard.fs();
        let path = &self.restore.data_dir;
        if !keeps_records {
            let incarnation = Incarnation(self.incarnation().0 + 1);
            self.write_state(IN_RESTORE, NOT_RESUMABLE, incarnation, MetadataVersion(0)).await?;
        }

        for (old, is_dir) in self.data_entries().await? {
            if !keeps_records || old == data_dir::metadata_dir(path) {
                let removed = if is_dir { fs.remove_dir_all(&old).await } else { fs.remove_file(&old).await };
                removed.map_err(|source| self.unusable(source))?;
            }
        }
        fs.sync_dir(path).await.map_err(|source| self.unusable(source))?;
        data_dir::sync_name(&fs, path).await;
        Ok(())
    }

    /// Returns the entries that hold a cluster's data, and whether each is a directory.
    async fn data_entries(&self) -> Result<Vec<(PathBuf, bool)>, StartError> {
        let path = &self.restore.data_dir;
        let mut entries = self.shard.fs().read_dir(path).await.map_err(|source| self.unusable(source))?;
        entries.retain(|entry| data_dir::ENTRIES.contains(&&*entry.name) && !HARMLESS_ENTRIES.contains(&&*entry.name));
        Ok(entries.into_iter().map(|entry| (path.join(entry.name), entry.is_dir)).collect())
    }

    async fn check_space(&self, needed: u64) -> Result<(), RestoreError> {
        let path = self.restore.data_dir.clone();
        let free = self.shard.fs().free_bytes(&path).await.map_err(|source| self.unusable(source))?;
        if free < needed { Err(RestoreError::NoSpace { path, free, needed }) } else { Ok(()) }
    }

    /// Makes the next run start over, because it could not tell which records this one has given up.
    async fn prevent_resuming(&mut self) -> Result<(), StartError> {
        if self.state().is_some_and(|state| state.directory_id == NOT_RESUMABLE) {
            return Ok(());
        }
        // Each state has to be newer than the last.
        self.write_state(IN_RESTORE, NOT_RESUMABLE, self.incarnation(), MetadataVersion(1)).await
    }

    fn state(&self) -> Option<NodeState> {
        self.file.as_ref()?.state()
    }

    fn incarnation(&self) -> Incarnation {
        self.state().map_or(Incarnation(0), |state| state.incarnation)
    }

    async fn write_state(
        &mut self,
        cluster_id: ClusterId,
        directory_id: DirectoryId,
        incarnation: Incarnation,
        metadata_version: MetadataVersion,
    ) -> Result<(), StartError> {
        let file = self.file.take().expect("a failed write ends the restore");
        let (inode, birth_ns) = self.shard.fs().birth(file.path()).await.map_err(|source| self.unusable(source))?;
        let fingerprint = Fingerprint { inode, birth_ns };
        let node = self.restore.node;
        let state = NodeState { cluster_id, node, directory_id, fingerprint, incarnation, shards: 1, metadata_version };
        self.file = Some(file.write(&state).await?);
        Ok(())
    }

    fn unusable(&self, source: std::io::Error) -> StartError {
        StartError::DataDir { path: self.restore.data_dir.clone(), source }
    }
}
