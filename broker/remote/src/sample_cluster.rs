//! A cluster with one partition, whose metadata and objects a test changes by hand.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::Rc;

use futures_util::FutureExt;
use ouzel_broker_core::{ChunkEntry, Command, MetadataImage, Tier, TierChange, TierStep};
use ouzel_protocol::holders::Holder;
use ouzel_protocol::peer::{PackId, Piece};
use ouzel_protocol::{BatchHeader, ClusterId, Incarnation, LeaderEpoch, NodeId, Offset, PartitionId, TopicId};

use crate::{
    Backup, BackupLabel, ChunkReader, ChunkWriter, Depth, Lineage, MemoryBucket, ObjectName, PackWriter,
    PartitionBackup, verify_backup,
};

pub(crate) const ID: PartitionId = PartitionId(0);
pub(crate) const TOPIC: &str = "orders";

/// A clone shares the bucket, as a copy of the disks does.
#[derive(Clone, Default)]
pub(crate) struct SampleCluster {
    pub(crate) bucket: MemoryBucket,
    pub(crate) image: MetadataImage,
    upload_count: Rc<Cell<u64>>,
}

/// Runs a future that waits for nothing but a bucket in memory.
pub(crate) fn ready<T>(future: impl Future<Output = T>) -> T {
    future.now_or_never().expect("a bucket in memory responds at once")
}

impl SampleCluster {
    pub(crate) fn new() -> Self {
        let mut cluster = Self::default();
        cluster.change(Command::NameCluster { cluster_id: ClusterId(1) });
        cluster.change(Command::NodeStarted { node: NodeId(0), incarnation: Incarnation(1), shards: 1 });
        cluster.change(Command::CreateTopic {
            name: TOPIC.to_owned(),
            topic_id: TopicId(9),
            partitions: 1,
            replication_factor: 1,
            configs: vec![("remote.storage.enable".to_owned(), "true".to_owned())],
            holder: Holder::UNKNOWN,
        });
        cluster
    }

    pub(crate) fn restored(&self, cluster: u128) -> Self {
        Self { image: self.image.restored(ClusterId(cluster), NodeId(0), []), ..self.clone() }
    }

    pub(crate) fn id(&self) -> ClusterId {
        self.image.cluster_id().unwrap()
    }

    pub(crate) fn tier(&self) -> Tier {
        self.image.tier_or_default(ID)
    }

    pub(crate) fn change(&mut self, command: Command) {
        self.image.apply(&self.image.propose(command).unwrap()).unwrap();
    }

    pub(crate) fn step(&mut self, step: TierStep) {
        let first_epoch = self.image.locate(ID).unwrap().2.leader_epoch;
        self.change(Command::ChangeTiers { changes: vec![TierChange { partition: ID, first_epoch, step }] });
    }

    pub(crate) fn delete_records(&mut self, start: u64) {
        self.step(TierStep::Delete { start: Offset(start) });
    }

    /// Adds a chunk to the tier.
    pub(crate) fn extend(&mut self, end: u64) -> ObjectName {
        let (name, step) = self.upload(end);
        self.step(step);
        name
    }

    /// Uploads a chunk that follows the tier. Also returns the step that would add it.
    pub(crate) fn upload(&self, end: u64) -> (ObjectName, TierStep) {
        let tier = self.tier();
        let lineage = Lineage::new(&self.bucket, self.image.predecessors());
        let reader = ChunkReader::new(&lineage, self.id(), ID);
        let manifest = |newest: ChunkEntry| ready(reader.manifest(&newest)).unwrap().since(tier.start);

        let mut writer = ChunkWriter::new(ID, tier.end, 4096);
        writer.push(&batch(tier.end..Offset(end)), Offset(end), Vec::new());
        let earlier = tier.newest.map(manifest).unwrap_or_default();
        let id = earlier.next_id(tier.generation, self.upload_count.replace(self.upload_count.get() + 1));
        let chunk = writer.finish(id, 0, earlier);

        let name = reader.name(&chunk.entry);
        self.bucket.insert(name, chunk.parts.concat().into());
        (name, TierStep::Extend { seen: tier.newest_id(), base: tier.end, newest: chunk.entry, bytes: 1 })
    }

    pub(crate) fn pack(&self, id: u128) -> ObjectName {
        ObjectName::pack(self.id(), id)
    }

    /// Returns a backup with one offset in each of these packs, and uploads the packs.
    pub(crate) fn backup(&self, time_ms: i64, packs: &[u128]) -> Backup {
        let Tier { start, end: from, .. } = self.tier();
        let pieces = (from.0..).zip(packs).map(|(offset, id)| self.write_pack(*id, Offset(offset))).collect();
        let end = Offset(from.0 + packs.len() as u64);
        let partition = PartitionBackup { start, from, end, pieces, ..PartitionBackup::default() };
        let partitions = BTreeMap::from_iter(self.image.locate(ID).map(|_| (ID, partition)));
        Backup::new(
            BackupLabel { number: time_ms as u64, time_ms, expires_ms: time_ms },
            &self.image,
            partitions,
            0,
            None,
        )
    }

    /// Uploads the result of [`Self::backup`].
    pub(crate) fn back_up(&self, time_ms: i64, packs: &[u128]) -> ObjectName {
        self.store(&self.backup(time_ms, packs))
    }

    pub(crate) fn store(&self, backup: &Backup) -> ObjectName {
        let name = ObjectName::backup(self.id(), backup.header.label, 0);
        self.bucket.insert(name, backup.encode().into());
        name
    }

    /// Returns the faults of the present tier.
    pub(crate) fn faults(&self) -> Vec<String> {
        self.faults_of(&self.backup(0, &[]))
    }

    pub(crate) fn faults_of(&self, backup: &Backup) -> Vec<String> {
        let found = ready(verify_backup(&self.bucket, backup, Depth::Records, &mut |_| {})).unwrap();
        found.faults.iter().map(ToString::to_string).collect()
    }

    fn write_pack(&self, id: u128, offset: Offset) -> Piece {
        let mut writer = PackWriter::new(PackId(id), 0);
        let mut piece = writer.begin(offset);
        writer.extend(&mut piece, &batch(offset..offset.next()), offset.next());
        self.bucket.insert(self.pack(id), writer.finish());
        piece
    }
}

fn batch(offsets: Range<Offset>) -> Vec<u8> {
    BatchHeader::placeholder(offsets.start, offsets.end, LeaderEpoch(0)).to_bytes().to_vec()
}
