//! The model: every batch that was ever committed to the log, and the checks of a partition against it.

use std::collections::BTreeMap;

use ouzel_protocol::{
    BatchFilter, BatchHeader, DecodeLimits, DecodedBatch, Offset, Outcome, PartitionId, ProducerId, batches,
};
use ouzel_storage::{LogOffsets, Store};

/// Bytes of one fetch: a few batches, so that most fetches begin and end inside of transactions.
const FETCH_BYTES: usize = 4 * 1024;

#[derive(Default)]
pub(super) struct History {
    pub(super) batches: Vec<(BatchHeader, Vec<u8>)>,
    /// The key of every record that is committed or outside of transactions.
    committed: BTreeMap<Offset, u8>,
    /// The offset of each key's last committed record.
    latest: BTreeMap<u8, Offset>,
    /// The records of each open transaction.
    open: BTreeMap<ProducerId, Vec<(Offset, u8)>>,
    /// The last stable offset at each end of the log.
    stable: BTreeMap<Offset, Offset>,
}

impl History {
    /// Adds a batch whose records have these keys.
    pub(super) fn push(&mut self, header: BatchHeader, batch: Vec<u8>, keys: Vec<u8>) {
        assert_eq!(header.base_offset, self.end());
        let mut records: Vec<_> = (header.base_offset.0..).map(Offset).zip(keys).collect();
        if let Some(producer) = header.transaction() {
            self.open.entry(producer.id).or_default().append(&mut records);
        } else if let Some(marker) = header.marker() {
            records =
                self.open.remove(&marker.producer.id).filter(|_| marker.outcome == Outcome::Commit).unwrap_or_default();
        }
        for (offset, key) in records {
            self.committed.insert(offset, key);
            let latest = self.latest.entry(key).or_default();
            *latest = offset.max(*latest);
        }
        let stable = self.open.values().map(|records| records[0].0).fold(header.end_offset(), Offset::min);
        self.stable.insert(header.end_offset(), stable);
        self.batches.push((header, batch));
    }

    pub(super) fn end(&self) -> Offset {
        self.batches.last().map_or(Offset::ZERO, |(header, _)| header.end_offset())
    }

    /// Returns the last stable offset of a partition that has had all batches up to its end.
    pub(super) fn last_stable(&self, offsets: LogOffsets) -> Offset {
        self.stable.get(&offsets.high_watermark).copied().unwrap_or_default().max(offsets.log_start)
    }

    /// Returns the offsets of the committed records from `from` up to `end`.
    pub(super) fn committed(&self, from: Offset, end: Offset) -> Vec<Offset> {
        self.committed.range(from..end).map(|(offset, _)| *offset).collect()
    }

    /// Checks the records that a reader has got. Only compaction may have removed one, for a later one of its key.
    pub(super) fn check_read(&self, id: PartitionId, from: Offset, read: &Read, is_compacted: bool) {
        let mut expected = self.committed(from, read.end);
        let is_replaced = |offset: &Offset| is_compacted && self.latest[&self.committed[offset]] > *offset;
        expected.retain(|offset| read.offsets.contains(offset) || !is_replaced(offset));
        assert_eq!(read.offsets, expected, "records of partition {id} from {from} to {}", read.end);
    }
}

/// The result of one fetch.
pub(super) struct Read {
    /// The records that the application gets.
    pub(super) offsets: Vec<Offset>,
    /// The next position of the reader.
    pub(super) end: Offset,
}

/// Fetches once below the last stable offset, as a `read_committed` consumer does.
pub(super) async fn read_committed(store: &Store, id: PartitionId, from: Offset) -> Read {
    let last_stable = store.offsets(id).expect("open").last_stable;
    let bytes = store.fetch(id, from, FETCH_BYTES, true).await.expect("readable").concat();
    let stable: Vec<_> = batches(&bytes).flatten().filter(|(header, _)| header.base_offset < last_stable).collect();
    let end = stable.last().map_or(last_stable, |(header, _)| header.end_offset().min(last_stable));
    let aborted = store.aborted(id, from..end).await.expect("listed");
    assert!(aborted.is_empty() || store.may_have_aborted(id, from));
    let mut filter = BatchFilter::new(aborted);
    let mut offsets = Vec::new();
    for (_, batch) in stable.into_iter().filter(|(header, _)| filter.admits(header) && !header.is_placeholder()) {
        let decoded = DecodedBatch::decode(batch, &DecodeLimits::default()).expect("sound");
        offsets.extend(decoded.records().map(|record| record.expect("sound").offset).filter(|offset| *offset >= from));
    }
    Read { offsets, end }
}
