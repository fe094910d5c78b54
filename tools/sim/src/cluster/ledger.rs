//! The promises about one partition. Every acknowledgement and every record that was read goes into its ledger, which
//! panics at a contradiction.

use std::collections::BTreeMap;
use std::time::Duration;

use ouzel_protocol::records::Record;
use ouzel_protocol::{BatchBuilder, Codec, DecodeLimits, DecodedBatch, Dialect, PartitionIndex, TopicId, batches};
use ouzel_runtime::sim::World;

use super::files::BatchMark;
use super::mirrors::Source;

/// A record replaces the one of its producer that is this much older, in a compacted topic.
const KEY_COUNT: u32 = 4;
/// One of this many records has a key of its own.
const UNIQUE_EVERY: u32 = 11;
/// Two of three such keys get a tombstone this many records later, in a compacted topic.
const DELETED_AFTER: u32 = 7;

/// The kinds of topics. There is at most one topic of each kind at a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    Plain,
    /// DeleteRecords moves its log start.
    Trimmed,
    Retained,
    Compacted,
    /// It has one replica.
    Single,
    /// It is deleted and created again, with one replica or more.
    Recreated,
    /// It gets its records from imports until it is promoted.
    Mirror,
    /// The check of progress creates it before a fault.
    Older,
    /// The check of progress creates it during a fault.
    Newer,
}

impl Kind {
    pub(super) fn moves_log_start(self) -> bool {
        matches!(self, Self::Trimmed | Self::Retained)
    }

    /// Returns whether a bucket shortens the local retention. The check of progress must not need the bucket.
    pub(super) fn may_be_tiered(self) -> bool {
        !matches!(self, Self::Compacted | Self::Older | Self::Newer)
    }
}

/// The producer of a record, and the record's sequence.
pub(super) type RecordId = (u32, u32);

/// The last record of each key that has a value. The producer is a part of the key.
pub(super) type LiveKeys = BTreeMap<(u32, u32), RecordId>;

/// The facts that a request must find if they were known when it was sent.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct KnownBounds {
    pub(super) end: u64,
    pub(super) log_start: u64,
    pub(super) epoch: u32,
}

#[derive(Debug)]
pub(super) struct Ledger {
    pub(super) kind: Kind,
    pub(super) topic_id: TopicId,
    pub(super) partition: PartitionIndex,
    /// Set if the partition has one replica, or may have at some time.
    pub(super) may_be_single: bool,
    pub(super) floor: KnownBounds,
    /// The highest log start that was asked for.
    pub(super) log_start_max: u64,
    /// Set once the records may be gone: the topic is being deleted, or the only replica may be lost.
    pub(super) is_void: bool,
    /// The node that has acknowledged records in each epoch.
    pub(super) leaders: BTreeMap<u32, usize>,
    /// The mark of each batch, by its last record.
    pub(super) marks: BTreeMap<RecordId, BatchMark>,
    /// The log that a mirror follows. It is empty for the other kinds.
    pub(super) source: Source,
    /// The next sequence of each producer.
    sent: BTreeMap<u32, u32>,
    records: BTreeMap<u64, RecordId>,
    offsets: BTreeMap<RecordId, u64>,
    /// The epoch of each record that was read.
    epochs: BTreeMap<u64, u32>,
    /// The age of the world at which a client has learned of each offset.
    known_at: BTreeMap<u64, Duration>,
}

impl Ledger {
    pub(super) fn new(kind: Kind, topic_id: TopicId, partition: PartitionIndex, replicas: u16) -> Self {
        let floor = Default::default();
        let is_void = Default::default();
        let leaders = Default::default();
        let sent = Default::default();
        let records = Default::default();
        let offsets = Default::default();
        let epochs = Default::default();
        let log_start_max = if kind == Kind::Retained { u64::MAX } else { 0 };
        Self {
            kind,
            topic_id,
            partition,
            may_be_single: replicas == 1,
            floor,
            log_start_max,
            is_void,
            leaders,
            marks: BTreeMap::new(),
            source: Source::default(),
            sent,
            records,
            offsets,
            epochs,
            known_at: BTreeMap::new(),
        }
    }

    /// Returns the first sequence and the bytes of a producer's next batch.
    pub(super) fn next_batch(&mut self, producer: u32, records: u32, bytes: usize, now_ms: i64) -> (u32, Vec<u8>) {
        let next = self.sent.entry(producer).or_default();
        let first = std::mem::replace(next, *next + records);
        let mut builder = BatchBuilder::new(Dialect::Kafka2, Codec::None, None);
        builder.set_producer(producer.into(), 0, first.cast_signed());
        for sequence in first..*next {
            let pair = |second: u32| [producer.to_le_bytes(), second.to_le_bytes()].concat();
            let value = pair(sequence).repeat(1 + bytes / 8 / records as usize);
            if self.kind == Kind::Compacted && is_deletion(sequence) {
                builder.push(now_ms, Some(&pair(key(sequence))), None, &[("id", Some(&value))]);
            } else {
                builder.push(now_ms, Some(&pair(key(sequence))), Some(&value), &[]);
            }
        }
        let batch = builder.build().expect("the batch is small");
        self.marks.insert((producer, *next - 1), BatchMark::of(&batch));
        (first, batch)
    }

    /// Returns the committed batches that nothing may remove, each with its last offset.
    pub(super) fn lasting_batches(&self) -> Vec<(BatchMark, Kind, u64)> {
        let is_lasting = !matches!(self.kind, Kind::Compacted | Kind::Recreated);
        let records = self.records.range(self.log_start_max..).filter(|_| is_lasting);
        records.filter_map(|(offset, id)| Some((*self.marks.get(id)?, self.kind, *offset))).collect()
    }

    /// Notes that a record is committed at an offset.
    pub(super) fn note(&mut self, offset: u64, id: RecordId) {
        let kind = self.kind;
        if kind == Kind::Mirror {
            self.source.note(offset, id);
        }
        assert_eq!(
            *self.records.entry(offset).or_insert(id),
            id,
            "{kind:?}: the record at offset {offset} has changed"
        );
        assert_eq!(*self.offsets.entry(id).or_insert(offset), offset, "{kind:?}: record {id:?} is duplicated");
        let before = self.offsets.range((id.0, 0)..id).next_back().is_none_or(|(_, at)| *at < offset);
        let after = self.offsets.range(id..(id.0 + 1, 0)).nth(1).is_none_or(|(_, at)| *at > offset);
        assert!(before && after, "{kind:?}: record {id:?} at offset {offset} is out of order");
        self.floor.end = self.floor.end.max(offset + 1);
        self.known_at.entry(offset).or_insert(World::last_turn().0);
    }

    /// Notes the epoch in which a node has acknowledged a new batch.
    pub(super) fn note_leader(&mut self, at_request: KnownBounds, node: usize, epoch: u32) {
        let kind = self.kind;
        assert!(epoch >= at_request.epoch, "{kind:?}: the epoch has fallen from {} to {epoch}", at_request.epoch);
        assert_eq!(*self.leaders.entry(epoch).or_insert(node), node, "{kind:?}: epoch {epoch} has two leaders");
        self.floor.epoch = self.floor.epoch.max(epoch);
    }

    /// Notes the log start and the high watermark of a response.
    pub(super) fn note_range(&mut self, at_request: KnownBounds, log_start: u64, end: u64) {
        let kind = self.kind;
        assert!(end >= at_request.end, "{kind:?}: the high watermark has fallen from {} to {end}", at_request.end);
        let allowed = at_request.log_start..=self.log_start_max.min(end);
        assert!(allowed.contains(&log_start), "{kind:?}: log start {log_start} is not in {allowed:?}");
        (self.floor.log_start, self.floor.end) = (self.floor.log_start.max(log_start), self.floor.end.max(end));
    }

    /// Notes the batches of a read from offset `from`. Returns the offset of the next read.
    pub(super) fn note_read(&mut self, from: u64, bytes: &[u8]) -> u64 {
        let kind = self.kind;
        let mut next = from;
        for batch in batches(bytes) {
            let (header, bytes) = batch.expect("a node returns batches");
            let batch = DecodedBatch::decode(bytes, &DecodeLimits::default()).expect("a batch is undamaged");
            for record in batch.records().map(|record| record.expect("a record is undamaged")) {
                let offset = record.offset.0;
                let epoch = header.leader_epoch.0;
                self.note(offset, id_of(&record));
                assert_eq!(
                    *self.epochs.entry(offset).or_insert(epoch),
                    epoch,
                    "{kind:?}: offset {offset} has two epochs"
                );
                let earlier = self.epochs.range(..offset).next_back();
                assert!(earlier.is_none_or(|(_, earlier)| *earlier <= epoch), "{kind:?}: the epoch falls at {offset}");
                if offset >= from {
                    self.check_gap(next, offset);
                    next = offset + 1;
                }
            }
            self.check_gap(next, header.end_offset().0);
            next = header.end_offset().0;
        }
        next
    }

    /// Checks that compaction or a mirror's source explains offsets without records.
    fn check_gap(&self, from: u64, end: u64) {
        let kind = self.kind;
        if kind == Kind::Mirror {
            return self.source.check_gap(from, end);
        }
        assert!(
            from == end || (from < end && kind == Kind::Compacted),
            "{kind:?}: offset {end} comes instead of {from}"
        );
        for (offset, (producer, sequence)) in self.records.range(from..end) {
            let is_replaced = (sequence + 1..self.sent[producer]).any(|later| key(later) == key(*sequence));
            assert!(is_replaced || is_deletion(*sequence), "{kind:?}: the record at offset {offset} has vanished");
        }
    }

    /// Checks that the records of one replica, in their order, leave the right keys alive (rule G21). Call it when all
    /// producers have their responses.
    pub(super) fn check_live_keys(&self, read: &[RecordId]) {
        let sent = self.sent.iter().flat_map(|(producer, next)| (0..*next).map(|sequence| (*producer, sequence)));
        assert_eq!(live_keys(read.iter().copied()), live_keys(sent), "a replica has other live keys than were written");
    }

    /// Checks all records and the end of a restored partition. Its backup has begun at this age of the world.
    pub(super) fn check_restored(&self, begun_at: Duration, read: &[RecordId], end: u64) {
        let kind = self.kind;
        let lost = self.known_at.range(end..).find(|(_, at)| **at < begun_at);
        assert_eq!(lost, None, "{kind:?}: the backup of {begun_at:?} ends at {end}, and lacks an older record");
        if kind == Kind::Compacted {
            let written = self.records.range(..end).map(|(_, id)| *id);
            assert_eq!(
                live_keys(read.iter().copied()),
                live_keys(written),
                "a backup has other live keys than its cut"
            );
        }
    }

    /// Checks that every record has taken one offset. Call it when all producers have their responses.
    pub(super) fn check_total(&self) {
        let sent = u64::from(self.sent.values().sum::<u32>());
        let imported = if self.kind == Kind::Mirror { self.source.imported_end() } else { 0 };
        assert_eq!(self.floor.end - imported, sent, "{:?}: the end offset is not the number of records", self.kind);
    }
}

/// Returns the ids of the records in some batches.
pub(super) fn ids_of(bytes: &[u8]) -> Vec<RecordId> {
    let ids = |bytes| {
        let batch = DecodedBatch::decode(bytes, &DecodeLimits::default()).expect("a batch is undamaged");
        batch.records().map(|record| id_of(&record.expect("a record is undamaged"))).collect::<Vec<_>>()
    };
    batches(bytes).flat_map(|batch| ids(batch.expect("a node returns batches").1)).collect()
}

/// Returns the id of a record. A tombstone has it in a header.
fn id_of(record: &Record<'_>) -> RecordId {
    let words =
        record.value.or_else(|| record.headers.clone().next()?.value).expect("a record has an id").as_chunks().0;
    (u32::from_le_bytes(words[0]), u32::from_le_bytes(words[1]))
}

fn live_keys(records: impl Iterator<Item = RecordId>) -> LiveKeys {
    let mut latest: LiveKeys = records.map(|id| ((id.0, key(id.1)), id)).collect();
    latest.retain(|_, (_, sequence)| !is_deletion(*sequence));
    latest
}

/// Returns whether a record is a tombstone in a compacted topic.
pub(super) fn is_deletion(sequence: u32) -> bool {
    sequence % UNIQUE_EVERY == DELETED_AFTER && sequence / UNIQUE_EVERY % 3 < 2
}

fn key(sequence: u32) -> u32 {
    if is_deletion(sequence) {
        return key(sequence - DELETED_AFTER);
    }
    if sequence.is_multiple_of(UNIQUE_EVERY) { KEY_COUNT + sequence } else { sequence % KEY_COUNT }
}
