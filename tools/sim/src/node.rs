//! One incarnation of a simulated node until it serves: the metadata log, recovery, the stores of all shards, the
//! switch to the new incarnation, and then the read-back of all records. The order is that of the broker. The stores of
//! all shards share one simulated run. Everything that is found goes to the ledger.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;

use ouzel_broker_core::{Command, MetadataImage, Record};
use ouzel_protocol::{
    BatchHeader, ClusterId, DirectoryId, Incarnation, LeaderEpoch, MetadataVersion, NodeId, Offset, PartitionId,
    ProducerId, Sequence, ShardIndex, batches, check_batch,
};
use ouzel_runtime::Shard;
use ouzel_runtime::sync::Semaphore;
use ouzel_storage::format::node_state::{Fingerprint, NodeState};
use ouzel_storage::metadata_log::MetadataLog;
use ouzel_storage::producers::ProducerState;
use ouzel_storage::{
    AssignedIds, CommittedStart, NodeStateFile, PartitionConfig, Proof, RecoveryReport, StorageError, Store, StoreStats,
};

use rand::RngExt;
use rand::rngs::SmallRng;

use crate::ledger::{Ledger, ObservedBatch};
use crate::payload;
use crate::plan::RoundPlan;

pub(crate) const NODE: NodeId = NodeId(1);

/// Progress of an incarnation, and so the phase that a cut interrupts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Phase {
    Starting,
    Recovering,
    Creating,
    Serving,
    Closing,
}

/// State that outlives the incarnations of a round: the ledger, and certain knowledge about the metadata.
#[derive(Clone)]
pub(crate) struct World {
    pub(crate) plan: RoundPlan,
    pub(crate) ledger: RefCell<Ledger>,
    pub(crate) phase: Cell<Phase>,
    /// Newest metadata version whose append has returned. `metadata_requested` is the newest one whose append was
    /// started.
    pub(crate) metadata_durable: Cell<u64>,
    pub(crate) metadata_requested: Cell<u64>,
    pub(crate) reports: RefCell<Vec<RecoveryReport>>,
    /// The latest counters of each shard in this incarnation.
    pub(crate) stats: RefCell<Vec<StoreStats>>,
    pub(crate) next_topic: Cell<u64>,
    pub(crate) journal_ids: RefCell<SmallRng>,
    /// Whether the disk was told to fail in this incarnation. Then an I/O error breaks no promise.
    pub(crate) disk_fails: Cell<bool>,
    /// Whether nobody will free space. Then a producer gives up if the disk is full.
    pub(crate) disk_stays_full: Cell<bool>,
}

/// A partition as the load sees it.
pub(crate) struct OpenPartition {
    pub(crate) partition: PartitionId,
    pub(crate) topic: String,
    pub(crate) shard_index: usize,
    pub(crate) store: Store,
    pub(crate) epoch: LeaderEpoch,
    pub(crate) config: RefCell<PartitionConfig>,
    /// Number of log-start moves that are in progress or have failed. A move that has failed may be durable.
    pub(crate) moves: Cell<u32>,
    pub(crate) gone: Cell<bool>,
    /// The next sequence of each idempotent producer.
    pub(crate) sequences: RefCell<BTreeMap<ProducerId, Sequence>>,
}

pub(crate) struct Node {
    pub(crate) shard: Shard,
    pub(crate) world: Rc<World>,
    pub(crate) stores: Vec<Store>,
    pub(crate) open: RefCell<BTreeMap<PartitionId, Rc<OpenPartition>>>,
    pub(crate) image: RefCell<MetadataImage>,
    /// `None` during a metadata change, and after a failed one.
    pub(crate) log: RefCell<Option<MetadataLog>>,
    /// Allows only one metadata change at a time.
    pub(crate) committing: Semaphore,
}

pub(crate) fn data_dir() -> PathBuf {
    PathBuf::from("/data")
}

/// A partition as its readers see it.
pub(crate) struct VisibleLog {
    pub(crate) log_start: Offset,
    /// The batches, in order.
    pub(crate) seen: Vec<ObservedBatch>,
    /// The producer state that results from the batches.
    producers: ProducerState,
}

impl Node {
    /// Starts a node with `shards` shards on the current content of the disk, and reads everything back.
    pub(crate) async fn start(shard: Shard, world: Rc<World>, shards: u16) -> Result<Rc<Node>, String> {
        let dir = data_dir();
        world.phase.set(Phase::Starting);
        let fs = shard.fs();
        fs.create_dir_all(&dir).await.map_err(|error| format!("create {}: {error}", dir.display()))?;
        fs.sync_dir(Path::new("/"))
            .await
            .map_err(|error| format!("sync the directory of {}: {error}", dir.display()))?;
        let (mut log, loaded) =
            MetadataLog::open(&fs, &dir.join("metadata")).await.map_err(|error| error.to_string())?;
        let mut image = match &loaded.snapshot {
            Some(snapshot) => MetadataImage::decode_snapshot(snapshot).map_err(|error| error.to_string())?,
            None => MetadataImage::new(),
        };
        for entry in &loaded.entries {
            let record = Record::decode(entry).map_err(|error| error.to_string())?;
            image.apply(&record).map_err(|error| error.to_string())?;
        }
        world.check_metadata(&image);

        world.phase.set(Phase::Recovering);
        let node_state = NodeStateFile::open(&shard, &dir).await.map_err(|error| error.to_string())?;
        let announced =
            image.node(NODE).map(|node| CommittedStart { incarnation: node.incarnation, shards: node.shards });
        let committed = node_state.committed(announced);
        let live: BTreeMap<PartitionId, PartitionConfig> = image
            .partitions()
            .map(|(topic, _, partition)| (partition.partition_id, world.partition_config(&topic.config)))
            .collect();
        let assigned = AssignedIds { next: image.next_partition_id() };
        let recovered = ouzel_storage::recover(&shard, &dir, &world.plan.store, committed, &live, assigned)
            .await
            .map_err(|error| format!("recovery refused: {error}"))?;
        world.ledger.borrow().tell(|| format!("recovered {:?}", recovered.report));
        world.reports.borrow_mut().push(recovered.report.clone());

        world.phase.set(Phase::Creating);
        let incarnation = next_incarnation(&shard, &image).await?;
        let started = image
            .propose(Command::NodeStarted { node: NODE, incarnation, shards })
            .map_err(|error| error.to_string())?;
        let mut next = image.clone();
        next.apply(&started).map_err(|error| error.to_string())?;
        let mut parts: Vec<Vec<_>> = (0..shards).map(|_| Vec::new()).collect();
        let mut recovered_partitions = recovered.partitions;
        for (topic, _, partition) in next.partitions() {
            let id = partition.partition_id;
            let config = world.partition_config(&topic.config);
            if let Some(recovered) = recovered_partitions.remove(&id) {
                parts[usize::from(partition.shard.0)].push((recovered, config));
            }
        }
        if let Some(id) = recovered_partitions.keys().next() {
            return Err(format!("recovery brought back partition {id}, which is not live"));
        }
        let mut stores = Vec::new();
        for (index, parts) in (0..).zip(parts) {
            let index = ShardIndex(index);
            let journal_id = world.next_journal_id();
            let config = world.plan.store.clone();
            let store = Store::create(&shard, &dir, index, incarnation, journal_id, config, parts);
            stores.push(store.await.map_err(|error| format!("create store {index}: {error}"))?);
        }
        node_state.write(&state_of(incarnation, shards, image.version())).await.map_err(|error| error.to_string())?;
        world.metadata_requested.set(next.version().0);
        log.append(&started.encode()).await.map_err(|error| error.to_string())?;
        world.metadata_durable.set(next.version().0);

        let mut node = Node {
            shard,
            world,
            stores,
            open: RefCell::default(),
            image: RefCell::new(next),
            log: RefCell::new(Some(log)),
            committing: Semaphore::new(1),
        };
        node.serve(&live, incarnation).await?;
        Ok(Rc::new(node))
    }

    async fn serve(
        &mut self,
        known: &BTreeMap<PartitionId, PartitionConfig>,
        incarnation: Incarnation,
    ) -> Result<(), String> {
        // This comes before anything is created, so that no new partition is mistaken for the remains of an earlier
        // start.
        let retired = ouzel_storage::remove_old_journals(&self.shard, &data_dir(), incarnation).await;
        retired.map_err(|error| format!("retire old starts: {error}"))?;
        let fs = self.shard.fs();
        let copies = ouzel_storage::list_replicas(&fs, &data_dir()).await.map_err(|error| error.to_string())?;
        for (_, path) in copies.iter().filter(|(id, _)| !known.contains_key(id)) {
            ouzel_storage::delete_replica(&fs, path, Proof::Deleted).await.map_err(|error| error.to_string())?;
        }
        for store in &self.stores {
            store.begin();
        }
        let image = self.image.borrow().clone();
        for (topic, _, partition) in image.partitions() {
            self.adopt(&topic.name, partition, &topic.config);
        }
        let all: Vec<Rc<OpenPartition>> = self.open.borrow().values().cloned().collect();
        for open in all {
            self.read_back(&open).await?;
        }
        self.world.phase.set(Phase::Serving);
        Ok(())
    }

    /// Makes a partition of the image available to the load.
    pub(crate) fn adopt(
        &self,
        topic: &str,
        partition: &ouzel_broker_core::Partition,
        config: &ouzel_broker_core::TopicConfig,
    ) {
        let open = OpenPartition {
            partition: partition.partition_id,
            topic: topic.to_owned(),
            shard_index: usize::from(partition.shard.0),
            store: self.stores[usize::from(partition.shard.0)].clone(),
            epoch: partition.leader_epoch,
            config: RefCell::new(self.world.partition_config(config)),
            moves: Cell::new(0),
            gone: Cell::new(false),
            sequences: RefCell::default(),
        };
        open.learn_sequences();
        self.world.ledger.borrow_mut().created(open.partition);
        self.open.borrow_mut().insert(open.partition, Rc::new(open));
    }

    /// Reads a partition from its log start to its end after a start, and checks it.
    async fn read_back(&self, open: &OpenPartition) -> Result<(), String> {
        let id = open.partition;
        let store = &open.store;
        let visible = store.offsets(id).map(|own| own.high_watermark);
        let end = store.end_offset(id);
        let (Ok(visible), Ok(end)) = (visible, end) else { return Err(format!("partition {id} is not open")) };
        if visible != end {
            return Err(format!("partition {id} after a restart: readers see {visible}, the log ends at {end}"));
        }
        let VisibleLog { log_start, seen, producers } = self.read_visible(open).await?;
        check_producers(open, log_start, &producers)?;
        self.world.ledger.borrow_mut().recovered(id, log_start, end, &seen);
        Ok(())
    }

    /// Returns everything of a partition that readers may see.
    pub(crate) async fn read_visible(&self, open: &OpenPartition) -> Result<VisibleLog, String> {
        let id = open.partition;
        let store = &open.store;
        let positions = || store.offsets(id).map(|own| (own.log_start, own.high_watermark));
        let (log_start, end) = positions().map_err(|error| format!("read back: {error}"))?;
        let mut seen = Vec::new();
        let mut producers = ProducerState::default();
        let mut from = log_start;
        while from < end {
            let plan =
                store.plan_read(id, from, 100_000, true).map_err(|error| format!("plan to read back: {error}"))?;
            let parts = store.read(plan).await.map_err(|error| format!("read back: {error}"))?;
            let batches = parse(&parts).map_err(|what| format!("partition {id}: read back at {from}: {what}"))?;
            for (header, _) in batches_of(&parts.concat()) {
                producers.replay(&header, 0, self.world.plan.store.producers);
            }
            let Some(last) = batches.last() else {
                return Err(format!("partition {id}: read back at {from} of {end} found nothing"));
            };
            if last.end <= from {
                return Err(format!("partition {id}: read back at {from} stopped at {}", last.end));
            }
            from = last.end;
            seen.extend(batches);
        }
        Ok(VisibleLog { log_start, seen, producers })
    }

    /// Checks that every segment file belongs to a log. A power cut may bring deleted files back; they are removed soon
    /// after a start.
    pub(crate) async fn check_files(&self) -> Result<(), String> {
        const LOOKS: u32 = 10;
        let all: Vec<Rc<OpenPartition>> = self.open.borrow().values().cloned().collect();
        for open in all {
            let mut looks = 0;
            loop {
                let strays = self.strays(&open).await?;
                if strays.is_empty() {
                    break;
                }
                looks += 1;
                if looks == LOOKS {
                    return Err(format!("partition {}: orphaned files {strays:?}", open.partition));
                }
                self.shard.sleep(Duration::from_secs(1)).await;
            }
        }
        Ok(())
    }

    async fn strays(&self, open: &OpenPartition) -> Result<Vec<String>, String> {
        let directory = data_dir().join("partitions").join(format!("{:016x}", open.partition.0));
        let entries = match self.shard.fs().read_dir(&directory).await {
            Ok(entries) => entries,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(Vec::new()),
            Err(error) => return Err(format!("list {}: {error}", directory.display())),
        };
        let bases = open.store.segment_bases(open.partition).map_err(|error| error.to_string())?;
        let known: Vec<String> = bases.iter().map(|base| format!("{:016x}.", base.0)).collect();
        let names = entries.into_iter().map(|entry| entry.name);
        Ok(names.filter(|name| !known.iter().any(|known| name.starts_with(known))).collect())
    }

    /// Makes one command durable and applies it.
    pub(crate) async fn commit(&self, command: Command) -> Result<MetadataImage, String> {
        let _one_at_a_time = self.committing.acquire(1).await;
        let record = self.image.borrow().propose(command).map_err(|error| error.to_string())?;
        let mut next = self.image.borrow().clone();
        next.apply(&record).map_err(|error| error.to_string())?;
        let mut log = self.log.borrow_mut().take().ok_or("an earlier metadata change failed")?;
        self.world.metadata_requested.set(next.version().0);
        let result = log.append(&record.encode()).await;
        result.map_err(|error| error.to_string())?;
        self.world.metadata_durable.set(next.version().0);
        if next.version().0.is_multiple_of(7) {
            match log.compact(&next.encode_snapshot()).await {
                // The compaction can wait.
                Err(StorageError::DiskFull { .. }) if self.world.disk_fails.get() => {}
                other => other.map_err(|error| error.to_string())?,
            }
        }
        *self.log.borrow_mut() = Some(log);
        *self.image.borrow_mut() = next.clone();
        Ok(next)
    }
}

impl World {
    /// Returns a world without a history.
    pub(crate) fn new(plan: RoundPlan, verbose: bool, journal_ids: SmallRng) -> World {
        World {
            plan,
            ledger: RefCell::new(Ledger::new(verbose)),
            phase: Cell::new(Phase::Starting),
            metadata_durable: Cell::new(0),
            metadata_requested: Cell::new(0),
            reports: RefCell::default(),
            stats: RefCell::default(),
            next_topic: Cell::new(0),
            journal_ids: RefCell::new(journal_ids),
            disk_fails: Cell::new(false),
            disk_stays_full: Cell::new(false),
        }
    }

    /// Returns an independent copy of the world. With the copy and a snapshot of the disk, a recorded run can be played
    /// many times.
    pub(crate) fn fork(&self) -> World {
        World {
            reports: RefCell::default(),
            stats: RefCell::default(),
            disk_fails: Cell::new(false),
            disk_stays_full: Cell::new(false),
            ..self.clone()
        }
    }

    /// Returns whether a failing disk may cause this error. A claim that bytes are damaged is never excused.
    pub(crate) fn excuses(&self, error: &StorageError) -> bool {
        self.disk_fails.get()
            && matches!(error, StorageError::Poisoned { .. } | StorageError::Io { .. } | StorageError::DiskFull { .. })
    }

    /// Returns a journal id that no journal on the disk has.
    fn next_journal_id(&self) -> u64 {
        self.journal_ids.borrow_mut().random()
    }

    pub(crate) fn violate(&self, what: String) {
        self.ledger.borrow_mut().violate(what);
    }

    /// Returns the settings of the image, with much smaller segments than a broker accepts.
    pub(crate) fn partition_config(&self, config: &ouzel_broker_core::TopicConfig) -> PartitionConfig {
        PartitionConfig {
            durability: config.rules().durability,
            flush_interval_ms: config.rules().flush_interval_ms,
            segment_bytes: self.plan.segment_bytes,
            batch_bytes_max: u32::try_from(self.plan.store.batch_bytes_max()).unwrap_or(u32::MAX),
            is_repairable: false,
        }
    }

    fn check_metadata(&self, image: &MetadataImage) {
        let version = image.version().0;
        let durable = self.metadata_durable.get();
        let requested = self.metadata_requested.get();
        if version < durable || version > requested {
            self.violate(format!("metadata is at version {version}; {durable} was durable, {requested} asked for"));
        }
        self.metadata_durable.set(version);
        self.metadata_requested.set(version);
    }
}

fn state_of(incarnation: Incarnation, shards: u16, metadata_version: MetadataVersion) -> NodeState {
    let cluster_id = ClusterId(1);
    let directory_id = DirectoryId(1);
    let fingerprint = Fingerprint::default();
    NodeState { cluster_id, node: NODE, directory_id, fingerprint, incarnation, shards, metadata_version }
}

/// Returns an incarnation above the committed one, and above every start that ended before it was committed.
async fn next_incarnation(shard: &Shard, image: &MetadataImage) -> Result<Incarnation, String> {
    let latest = match shard.fs().read_dir(&data_dir().join("journals")).await {
        Ok(entries) => entries.iter().filter_map(|entry| u64::from_str_radix(entry.name.get(..16)?, 16).ok()).max(),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => None,
        Err(error) => return Err(format!("list /data/journals: {error}")),
    };
    Ok(Incarnation(image.next_incarnation(NODE).0.max(latest.unwrap_or(0) + 1)))
}

fn batches_of(bytes: &[u8]) -> impl Iterator<Item = (BatchHeader, &[u8])> {
    batches(bytes).flatten()
}

/// Checks that the producer state of a partition agrees with its log, as far as the log goes back.
fn check_producers(open: &OpenPartition, log_start: Offset, log: &ProducerState) -> Result<(), String> {
    let found = open.store.producers(open.partition).map_err(|error| error.to_string())?;
    for (id, producer) in &found {
        let mut retained = producer.batches().iter().filter(|batch| batch.last_offset() >= log_start).peekable();
        let known = log.producer(*id);
        if retained.peek().is_some() && known.is_none() {
            return Err(format!(
                "partition {}: remembers {producer:?} of {id}, which its log does not hold",
                open.partition
            ));
        }
        let Some(known) = known else { continue };
        let same = known.epoch == producer.epoch
            && known.batches().iter().rev().zip(producer.batches().iter().rev()).all(|(log, found)| log == found)
            && known.batches().len() <= producer.batches().len();
        if !same {
            return Err(format!(
                "partition {}: remembers {producer:?} of {id}, its log says {known:?}",
                open.partition
            ));
        }
    }
    if found.len() < log.len() {
        return Err(format!("partition {}: remembers {found:?}, its log says {log:?}", open.partition));
    }
    Ok(())
}

impl OpenPartition {
    /// Sets the next sequence of each producer from the state of the partition.
    fn learn_sequences(&self) {
        let known = self.store.producers(self.partition).unwrap_or_default();
        let next = known.iter().filter_map(|(id, producer)| Some((*id, producer.last()?.last_sequence().after(1))));
        *self.sequences.borrow_mut() = next.collect();
    }
}

/// Returns the batches of a read, and checks each one completely.
pub(crate) fn parse(parts: &[impl AsRef<[u8]>]) -> Result<Vec<ObservedBatch>, String> {
    let joined: Vec<u8> = parts.iter().flat_map(|part| part.as_ref()).copied().collect();
    let mut seen = Vec::new();
    let mut bytes = 0;
    for batch in batches(&joined) {
        let (_, batch) = batch.map_err(|error| error.to_string())?;
        let header = check_batch(batch).map_err(|error| error.to_string())?;
        bytes += batch.len();
        seen.push(ObservedBatch {
            base: header.base_offset,
            end: header.end_offset(),
            epoch: header.leader_epoch,
            id: payload::id(&header),
            hash: payload::hash(batch),
        });
    }
    if bytes == joined.len() {
        Ok(seen)
    } else {
        Err(format!("{} bytes after the last whole batch", joined.len() - bytes))
    }
}
