//! Three replicas of one log as partitions of one node, and the steps that a broker takes with them.

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::path::Path;
use std::rc::Rc;

use ouzel_protocol::batch::{attributes, with_attributes};
use ouzel_protocol::peer::Digest;
use ouzel_protocol::records::{BatchBuilder, Dialect};
use ouzel_protocol::*;
use ouzel_runtime::Shard;
use ouzel_storage::producers::LeaderState;
use ouzel_storage::{
    AssignedIds, CommittedStart, Compaction, DigestScope, ProducerError, ProducerLimits, Proof, StorageError, Store,
    StoreConfig, recover, remove_old_journals,
};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use super::MANY_PRODUCERS;
use super::history::{History, read_committed};
use crate::returns::{config, partition_config};

pub(super) const LEADER: PartitionId = PartitionId(0);
const UNCOMPACTED: PartitionId = PartitionId(1);
const SET: SetId = SetId(1);
const EPOCH: LeaderEpoch = LeaderEpoch(1);
const KEY_COUNT: u64 = 40;
const TRANSACTIONAL_PRODUCER_COUNT: u64 = 5;

/// The facts that outlive a crash.
pub(super) struct World {
    pub(super) rng: SmallRng,
    pub(super) scanned_bytes: u64,
    producers_max: usize,
    history: History,
    incarnation: u64,
    committed: Option<CommittedStart>,
    owner: usize,
    /// The partition that copies from the leader. A new replica gets the next id.
    copy_id: PartitionId,
}

impl World {
    pub(super) fn new(seed: u64, producers_max: usize) -> Rc<RefCell<Self>> {
        Rc::new(RefCell::new(Self {
            rng: SmallRng::seed_from_u64(seed),
            scanned_bytes: 0,
            producers_max,
            history: History::default(),
            incarnation: 0,
            committed: None,
            owner: 0,
            copy_id: PartitionId(2),
        }))
    }
}

pub(super) struct Replicas {
    world: Rc<RefCell<World>>,
    stores: Vec<Store>,
    /// The batches that the leader has staged, with the keys of their records.
    staged: VecDeque<(BatchHeader, Vec<u8>, Vec<u8>)>,
}

impl Replicas {
    /// Starts two shards, and applies the batches that a crash has taken back.
    pub(super) async fn start(shard: &Shard, world: Rc<RefCell<World>>) -> Self {
        world.borrow_mut().incarnation += 1;
        let World { incarnation: number, committed, owner, copy_id, producers_max, .. } = *world.borrow();
        let producers = ProducerLimits { retry_ms: 0, ..ProducerLimits::default() };
        let (data, incarnation, config) =
            (Path::new("/data"), Incarnation(number), StoreConfig { producers_max, producers, ..config() });
        let live = BTreeMap::from([LEADER, UNCOMPACTED, copy_id].map(|id| (id, partition_config())));
        let assigned = AssignedIds { next: PartitionId(copy_id.0 + 1) };
        let mut found = recover(shard, data, &config, committed, &live, assigned).await.expect("recovered").partitions;
        let mut stores = Vec::new();
        for index in 0..2 {
            let own = found.extract_if(.., |_, _| index == owner).map(|(_, found)| (found, partition_config()));
            let (own, id): (Vec<_>, _) = (own.collect(), 2 * number + index as u64);
            let store =
                Store::create(shard, data, ShardIndex(index as u16), incarnation, id, config.clone(), own).await;
            stores.push(store.expect("created"));
        }
        shard.fs().sync_dir(Path::new("/")).await.expect("synced");
        world.borrow_mut().committed = Some(CommittedStart { incarnation, shards: 2 });
        stores.iter().for_each(Store::begin);
        remove_old_journals(shard, data, incarnation).await.expect("retired");
        let replicas = Self { world, stores, staged: VecDeque::new() };
        replicas.check_offsets();
        let batch_count = replicas.world.borrow().history.batches.len();
        replicas.apply_history(0..batch_count).await;
        replicas.follow_log_start().await;
        replicas
    }

    pub(super) fn store(&self) -> &Store {
        &self.stores[self.world.borrow().owner]
    }

    pub(super) fn copy_id(&self) -> PartitionId {
        self.world.borrow().copy_id
    }

    pub(super) fn draw(&self, range: Range<u64>) -> u64 {
        self.world.borrow_mut().rng.random_range(range)
    }

    /// Stages a batch or a marker. Producer 0 has long transactions, and the last producers have none.
    pub(super) fn stage_any(&mut self) {
        let producer = ProducerId(self.draw(0..TRANSACTIONAL_PRODUCER_COUNT + 2));
        let is_transactional = producer.0 < TRANSACTIONAL_PRODUCER_COUNT;
        if is_transactional && self.draw(0..if producer.0 == 0 { 8 } else { 2 }) == 0 {
            self.stage_marker(producer, [Outcome::Abort, Outcome::Commit][self.draw(0..2) as usize]);
        } else {
            self.stage_batch(producer, is_transactional);
        }
    }

    pub(super) fn stage_batch(&mut self, id: ProducerId, is_transactional: bool) {
        let known = self.store().producer(LEADER, id).expect("open");
        let sequence = known.and_then(|known| known.next_sequence()).unwrap_or(Sequence::ZERO);
        let (id, epoch) = ProducerIdentity { id, epoch: known.map_or(ProducerEpoch(0), |known| known.epoch) }.to_wire();
        let keys: Vec<u8> = (0..self.draw(1..4)).map(|_| self.draw(0..KEY_COUNT) as u8).collect();
        let mut builder =
            BatchBuilder::new([Dialect::Kafka2, Dialect::Native][self.draw(0..2) as usize], Codec::None, None);
        keys.iter().for_each(|key| builder.push(1_000, Some(&[*key]), Some(&[*key; 700]), &[]));
        builder.set_producer(id, epoch, sequence.0.cast_signed());
        let mut batch = builder.build().expect("a small batch");
        let header = parse_header(&batch).expect("own batch");
        let bits = header.attributes | if is_transactional { attributes::TRANSACTIONAL } else { 0 };
        self.stage(with_attributes(&header, &mut batch, bits), batch, keys);
    }

    pub(super) fn stage_marker(&mut self, id: ProducerId, outcome: Outcome) {
        let known = self.store().producer(LEADER, id).expect("open");
        let epoch = ProducerEpoch(known.map_or(0, |known| known.epoch.0) + self.draw(0..2) as u16);
        let number = Some(TransactionNumber(self.world.borrow().history.batches.len() as u32));
        let (header, batch) =
            Marker { producer: ProducerIdentity { id, epoch }, outcome, number }.to_batch(EPOCH, 1_000);
        self.stage(header, batch, Vec::new());
    }

    fn stage(&mut self, header: BatchHeader, batch: Vec<u8>, keys: Vec<u8>) {
        match self.store().stage(
            SET,
            &self.store().find(LEADER).expect("open"),
            EPOCH,
            &LeaderState::default(),
            &header,
        ) {
            Ok(staged) => self.staged.push_back((staged.header, batch, keys)),
            Err(StorageError::Producer { reason: ProducerError::NoRoom, .. }) => {
                assert!(self.world.borrow().producers_max < MANY_PRODUCERS)
            }
            Err(error) => panic!("{error}"),
        }
    }

    pub(super) fn unstage(&mut self) {
        self.store().unstage(SET);
        self.staged.clear();
    }

    /// Commits and applies the oldest staged batches.
    pub(super) async fn apply(&mut self, count_max: u64) {
        let from = self.world.borrow().history.batches.len();
        let count = self.staged.len().min(count_max as usize);
        self.staged
            .drain(..count)
            .for_each(|(header, batch, keys)| self.world.borrow_mut().history.push(header, batch, keys));
        self.apply_history(from..from + count).await;
    }

    async fn apply_history(&self, indexes: Range<usize>) {
        for index in indexes {
            let (header, batch) = self.world.borrow().history.batches[index].clone();
            for id in [LEADER, UNCOMPACTED] {
                self.store().apply(id, &header, &batch, None).await.expect("applied");
            }
        }
    }

    /// Raises the log start to any offset, also inside of a batch or beyond the last stable offset.
    pub(super) async fn delete_records(&self) {
        self.store().flush().await.expect("flushed");
        let to = Offset(self.store().end_offset(LEADER).expect("open").0.saturating_sub(self.draw(0..400)));
        for id in [LEADER, UNCOMPACTED] {
            self.store().advance_log_start(id, to).await.expect("raised");
        }
        self.follow_log_start().await;
    }

    /// Gives the copy the leader's log start, as far as it has come.
    async fn follow_log_start(&self) {
        let (store, id) = (self.store(), self.copy_id());
        store.flush().await.expect("flushed");
        let to = store.log_start(LEADER).expect("open").min(store.end_offset(id).expect("open"));
        store.advance_log_start(id, to).await.expect("raised");
    }

    /// Compacts a partition. Only markers that both compacted replicas have passed may go (rule G21).
    pub(super) async fn compact(&self, id: PartitionId) {
        let [leader, copy] = [LEADER, self.copy_id()].map(|id| self.store().compaction_progress(id).compacted_to);
        self.compact_below(id, leader.min(copy)).await;
    }

    pub(super) async fn compact_below(&self, id: PartitionId, markers_end: Offset) {
        self.store().flush().await.expect("flushed");
        self.store().compact(id, Compaction { markers_end, ..Compaction::EAGER }).await.expect("compacted");
        self.store().remove_replaced().await.expect("removed");
    }

    /// Copies the next batches from the leader, behind its producers.
    pub(super) async fn copy(&self) {
        let (store, id) = (self.store(), self.copy_id());
        let (next, source) = (store.end_offset(id).expect("open"), store.offsets(LEADER).expect("open"));
        let wanted = next.max(source.log_start)..source.high_watermark;
        let proven = store.read_proven(LEADER, wanted, 1 << self.draw(12..19), true).await.expect("readable");
        // A copy that has stored a gap may get no further state, because entries continue it.
        let mut end = next;
        let is_dense = batches(&proven.batches)
            .flatten()
            .all(|(header, _)| header.base_offset == std::mem::replace(&mut end, header.end_offset()));
        if (!is_dense || end < proven.end) && store.copied_state_end(id).expect("open") < proven.end {
            let mut states = store.copy_states().expect("there is space");
            states.add(id, store.producers_for_copy(LEADER, usize::MAX).expect("open"));
            states.save().await.expect("saved");
        }
        self.follow_log_start().await;
        for (header, batch) in batches(&proven.batches).flatten() {
            let idle_ms = header.identity().and_then(|producer| store.producer_idle_ms(LEADER, producer.id));
            store.import(id, &header, batch, idle_ms).await.expect("imported");
        }
        store.fill(id, proven.end).await.expect("filled");
        self.follow_log_start().await;
        if proven.end == source.high_watermark {
            self.check_complete_copy();
        }
    }

    /// Checks that a copy that has caught up has no range that hangs, and knows the last markers.
    fn check_complete_copy(&self) {
        let (store, id) = (self.store(), self.copy_id());
        let [leader, copy] = [LEADER, id].map(|id| store.offsets(id).expect("open"));
        assert!(leader.last_stable < leader.high_watermark || copy == leader, "{copy:?} is behind {leader:?}");
        let markers = |id| {
            let producers = store.producers(id).expect("open").into_iter();
            Vec::from_iter(producers.filter_map(|(id, producer)| Some((id, producer.marker?))))
        };
        if self.world.borrow().producers_max == MANY_PRODUCERS {
            assert_eq!(markers(id), markers(LEADER));
        }
    }

    pub(super) async fn replace_copy(&self) {
        let old = self.copy_id();
        self.world.borrow_mut().copy_id.0 += 1;
        self.store().open_partition(self.copy_id(), partition_config());
        self.store().drop_partition(old, Proof::Deleted).await.expect("dropped");
    }

    /// Gives all partitions to the other shard.
    pub(super) async fn hand_over(&mut self) {
        self.unstage();
        let (ids, old) = ([LEADER, UNCOMPACTED, self.copy_id()], self.store());
        old.flush().await.expect("flushed");
        self.world.borrow_mut().owner ^= 1;
        let released = old.release(&ids).await.expect("released").into_iter();
        self.store().adopt(released.map(|state| (state, partition_config())).collect()).await.expect("adopted");
        old.forget(&ids).await.expect("forgotten");
    }

    pub(super) fn check_offsets(&self) {
        for id in [LEADER, UNCOMPACTED] {
            let offsets = self.store().offsets(id).expect("open");
            assert_eq!(offsets.last_stable, self.world.borrow().history.last_stable(offsets), "{id}: {offsets:?}");
        }
    }

    /// Reads every partition from every offset.
    pub(super) async fn check_all(&self) {
        self.check_reads(|| 1).await;
        self.compare_digests().await;
        self.world.borrow_mut().scanned_bytes += self.store().stats().aborted_scan_bytes;
    }

    pub(super) async fn check_some(&self) {
        self.check_reads(|| self.draw(1..100)).await;
    }

    async fn check_reads(&self, stride: impl Fn() -> u64) {
        for id in [LEADER, UNCOMPACTED, self.copy_id()] {
            let offsets = self.store().offsets(id).expect("open");
            let mut from = offsets.log_start + (stride() - 1);
            while from < offsets.last_stable {
                let read = read_committed(self.store(), id, from).await;
                self.world.borrow().history.check_read(id, from, &read, id != UNCOMPACTED);
                from += stride();
            }
        }
    }

    /// Checks that the digests by record are those of the committed records, also after a compaction.
    pub(super) async fn compare_digests(&self) {
        let [leader, whole] = [LEADER, UNCOMPACTED].map(|id| self.store().offsets(id).expect("open"));
        let offsets = leader.log_start.max(whole.log_start)..leader.last_stable.max(whole.last_stable);
        let all = self.digests(UNCOMPACTED, offsets.clone()).await;
        let committed = self.world.borrow().history.committed(offsets.start, offsets.end);
        assert_eq!(Vec::from_iter(all.iter().map(|digest| digest.offset)), committed);
        let left = self.digests(LEADER, offsets).await;
        assert_eq!(left.iter().find(|digest| !all.contains(digest)), None);
        let latest = |digests: &[Digest]| BTreeMap::from_iter(digests.iter().map(|one| (one.key, one.offset)));
        assert_eq!(latest(&left), latest(&all));
    }

    async fn digests(&self, id: PartitionId, mut offsets: Range<Offset>) -> Vec<Digest> {
        let mut digests = Vec::new();
        while !offsets.is_empty() {
            let scope = DigestScope { is_by_record: true, has_placeholders: false };
            let response = self.store().digests(id, offsets.clone(), scope).await.expect("readable");
            assert!(response.reached > offsets.start, "{offsets:?} of partition {id}: {response:?}");
            offsets.start = response.reached;
            digests.extend(response.digests);
        }
        digests
    }
}
