//! Finds the aborted transactions in a range of offsets. Lives on the owner shard.
//!
//! The aborted index in memory usually has them. Behind that list, the headers in the log tell: each transactional
//! batch shares the outcome of its producer's next marker. So the list needs no file, and the log stays the only truth.
//! A scan looks further than it must, and the shard keeps its result for the next fetches.

use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::Rc;

use ouzel_protocol::{BatchHeader, Offset, Outcome, PartitionId, ProducerId, batches};

use crate::core::Core;
use crate::error::StorageError;
use crate::format::producers::AbortedTransaction;
use crate::read::fetch::fetch;
use crate::state::partition::SharedPartition;
use crate::state::scans::AbortScan;

/// Bytes of one read.
const READ_BYTES: usize = 1024 * 1024;
/// Bytes that a scan reads at least, unless it reaches the aborted index.
const SCAN_BYTES_MIN: usize = 4 * READ_BYTES;
/// Entries after which a scan looks no further than it must.
const SCAN_ENTRY_COUNT_MAX: usize = 16 * 1024;

/// Returns the aborted transactions that may have batches in `offsets`, which end at the last stable offset or before.
/// The first offset of an entry may be later than that of its transaction, but not within `offsets`.
pub(crate) async fn aborted(
    core: &Rc<Core>,
    id: PartitionId,
    offsets: Range<Offset>,
) -> Result<Vec<AbortedTransaction>, StorageError> {
    let handle = core.partitions.find(id)?;
    match handle.borrow().producers.transactions() {
        None => return Ok(Vec::new()),
        Some(listed) if listed.listed_from() <= offsets.start => return Ok(listed.aborted(offsets)),
        Some(_) => {}
    }
    if let Some(found) = core.abort_scans.find(&handle, &offsets) {
        return Ok(found);
    }
    let scan = scan(core, &handle, offsets.clone()).await?;
    let found = scan.within(&offsets);
    core.abort_scans.keep(scan);
    Ok(found)
}

/// Reads the log until every transaction with a batch in `wanted` has ended.
async fn scan(core: &Rc<Core>, handle: &SharedPartition, wanted: Range<Offset>) -> Result<AbortScan, StorageError> {
    let id = handle.borrow().id;
    let mut scan = AbortScan::begin(handle, wanted.start);
    let mut walk = Walk { position: wanted.start, end: Offset::MAX, open: BTreeMap::new(), aborted: Vec::new() };
    let mut read_bytes = 0;
    scan.offsets.end = loop {
        let stable = walk.open.values().copied().fold(walk.position.min(walk.end), Offset::min);
        if stable >= wanted.end && (read_bytes >= SCAN_BYTES_MIN || stable == walk.end) {
            break stable;
        }
        let high_watermark = {
            let partition = handle.borrow();
            let listed = partition.producers.transactions().expect("a partition keeps its transactions");
            if walk.position >= listed.listed_from().min(partition.high_watermark()) {
                let end = walk.position.min(walk.end).min(partition.last_stable()).max(wanted.end);
                walk.aborted.extend(listed.aborted(walk.position..end));
                break end;
            }
            partition.high_watermark()
        };
        let bytes = fetch(core, id, walk.position, READ_BYTES, true).await?.concat();
        read_bytes += bytes.len();
        // A read is empty only if compaction has removed everything up to the high watermark.
        walk.position = batches(&bytes).flatten().fold(high_watermark, |_, (header, _)| walk.pass(&header));
        if walk.position >= wanted.end && walk.aborted.len() >= SCAN_ENTRY_COUNT_MAX {
            walk.end = walk.end.min(walk.position);
        }
        core.shard.yield_now().await;
    };
    core.metrics.count(|stats| stats.aborted_scan_bytes += read_bytes as u64);
    scan.aborted = walk.aborted;
    Ok(scan)
}

/// The state of a scan between two reads.
struct Walk {
    position: Offset,
    /// Transactions that begin at this offset or later are ignored.
    end: Offset,
    /// The first batch of each producer whose marker has not come yet.
    open: BTreeMap<ProducerId, Offset>,
    aborted: Vec<AbortedTransaction>,
}

impl Walk {
    /// Notes a batch. Returns the offset after it.
    fn pass(&mut self, header: &BatchHeader) -> Offset {
        let offset = header.base_offset;
        if let Some(producer) = header.transaction().filter(|_| offset < self.end) {
            self.open.entry(producer.id).or_insert(offset);
        } else if let Some(marker) = header.marker()
            && let Some(first_offset) = self.open.remove(&marker.producer.id)
            && marker.outcome == Outcome::Abort
        {
            let producer = marker.producer.id;
            let stable_after = first_offset;
            self.aborted.push(AbortedTransaction { producer, first_offset, marker_offset: offset, stable_after });
        }
        header.end_offset()
    }
}
