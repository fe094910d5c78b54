//! Works on the batches of a read. It describes them to the share partition, which chooses the records to lock, and
//! thins them down to the acquired records before they are sent. All unpacking runs in codec jobs.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::ops::Range;

use bytes::Bytes;
use ouzel_broker_core::coordination::WallMs;
use ouzel_groups::queue::{AcquiredRange, BatchRecords, ListedRecord, LogBatch, SharePartition};
use ouzel_protocol::mutation::Mutation;
use ouzel_protocol::records::BatchRewriter;
use ouzel_protocol::{AbortedRange, BatchError, BatchFilter, BatchHeader, Offset, Record};
use ouzel_runtime::Instant;
use ouzel_storage::Workspace;

use crate::limits::READ_TIME_MAX;
use crate::partitions::committed::truncate;
use crate::requests::batch_walk::Walk;
use crate::requests::paced::pace_at;
use crate::shard::state::ShardState;

/// The bounds on the items (batches and listed records) that one read offers to a share partition, which processes
/// all of them without yielding.
const ITEM_COUNT_MIN: usize = 256;
const ITEM_COUNT_MAX: usize = 4_096;
/// The items that a read offers for each wanted record, since some may be locked or blocked by their keys.
const ITEMS_PER_RECORD: usize = 8;

/// The state of describing one read to its share partition.
#[derive(Clone, Copy)]
pub(super) struct Listing {
    from: Offset,
    /// The first offset whose key the share partition needs.
    keys_from: Offset,
    /// The offset from which the lock limit allows no more records.
    room_end: Offset,
    /// The seed of the key hashes. Producers do not know it, so they cannot make one key wait for another.
    seed: u64,
    /// The number of items that may still be added.
    item_count: usize,
}

impl Listing {
    pub(super) fn new(machine: &SharePartition, from: Offset, wanted_count: u32) -> Self {
        let item_count = (wanted_count as usize * ITEMS_PER_RECORD).clamp(ITEM_COUNT_MIN, ITEM_COUNT_MAX);
        let keys_from = machine.first_unread_key().unwrap_or(Offset::MAX);
        Self { from, keys_from, room_end: machine.room_end(), seed: machine.ticket().0, item_count }
    }

    /// Describes the first batches of a read. Unpacks a batch only to read new keys or to find compaction gaps.
    pub(super) async fn describe(
        mut self,
        state: &ShardState,
        pieces: &[Bytes],
        aborted: Vec<AbortedRange>,
    ) -> Vec<LogBatch> {
        let deadline = state.shard.now() + READ_TIME_MAX;
        let mut filter =
            BatchFilter::new(if Mutation::AbortedBatchDelivered.is_active() { Vec::new() } else { aborted });
        let mut batches = Vec::new();
        let mut walk = Walk::new(pieces);

        while self.item_count > 0
            && let Some(header) = walk.header()
        {
            let mut offsets = header.base_offset..header.end_offset();
            let has_gaps = header.base_offset + u64::from(header.record_count) < offsets.end;
            let records = if !filter.admits(&header) || header.record_count == 0 {
                BatchRecords::None
            } else if offsets.end <= self.keys_from && !has_gaps {
                BatchRecords::All
            } else if (batches.is_empty() || (offsets.start < self.room_end && state.shard.now() < deadline))
                && let Some(batch) = walk.peek(header.total_bytes()).await
            {
                Box::pin(self.list(state, header, batch, &mut offsets)).await
            } else {
                break;
            };

            batches.push(LogBatch { offsets, newest: WallMs(header.max_timestamp), records });
            self.item_count = self.item_count.saturating_sub(1);
            walk.advance(header.total_bytes());
            pace_at(batches.len()).await;
        }
        batches
    }

    /// Lists the records of a batch. If that fills the listing, cuts `offsets` off after the last listed record.
    async fn list(
        &mut self,
        state: &ShardState,
        header: BatchHeader,
        batch: Bytes,
        offsets: &mut Range<Offset>,
    ) -> BatchRecords {
        let listing = *self;
        let listed = state.codecs().run(&header, |workspace| listing.unpack(workspace, header, batch.clone())).await;
        let Ok(records) = listed else { return BatchRecords::Unreadable };

        self.item_count -= records.len();
        if self.item_count == 0
            && let Some(last) = records.last()
        {
            offsets.end = offsets.end.min(last.offset.next());
        }
        BatchRecords::Listed(records)
    }

    async fn unpack(
        self,
        mut workspace: Workspace,
        header: BatchHeader,
        batch: Bytes,
    ) -> Result<Vec<ListedRecord>, BatchError> {
        let unpacked = workspace.unpack(&header, &batch).await?;
        let mut listed = Vec::new();
        for record in unpacked.decode()?.records() {
            let record = record?;
            workspace.admit(&record).await?;
            if record.offset >= self.from {
                listed.push(ListedRecord { offset: record.offset, key_hash: record.key.map(|key| self.hash(key)) });
            }
            if listed.len() == self.item_count {
                break;
            }
        }
        Ok(listed)
    }

    fn hash(&self, key: &[u8]) -> u64 {
        BuildHasherDefault::<DefaultHasher>::new().hash_one((self.seed, key))
    }
}

/// Returns the batches that contain acquired records. If less than half of a batch is acquired, it is replaced by just
/// those records, unless that would be larger than the compressed batch or the deadline has passed.
pub(crate) async fn thin(
    state: &ShardState,
    pieces: &[Bytes],
    ranges: &[AcquiredRange],
    deadline: Instant,
) -> Vec<Bytes> {
    let mut batches = Vec::new();
    let mut walk = Walk::new(pieces);
    while let Some(header) = walk.header() {
        let offsets = header.base_offset..header.end_offset();
        let acquired_count = count_within(ranges, offsets.clone());
        if acquired_count > 0 {
            let Some(batch) = walk.peek(header.total_bytes()).await else { break };
            let mut part = None;
            if 2 * acquired_count < u64::from(header.record_count) && state.shard.now() < deadline {
                let job =
                    |workspace| thin_batch(workspace, header, batch.clone(), within(ranges, offsets.clone()).collect());
                // A batch that cannot be unpacked is sent whole, and the client reports the error.
                part = Box::pin(state.codecs().run(&header, job)).await.unwrap_or_default();
            }
            batches.push(part.unwrap_or(batch));
            pace_at(batches.len()).await;
        }
        walk.advance(header.total_bytes());
    }
    batches
}

/// Returns an uncompressed batch with the records at `offsets`, unless it would be larger than the whole batch.
async fn thin_batch(
    mut workspace: Workspace,
    header: BatchHeader,
    batch: Bytes,
    offsets: Vec<Range<Offset>>,
) -> Result<Option<Bytes>, BatchError> {
    let unpacked = workspace.unpack(&header, &batch).await?;
    let mut rewriter = BatchRewriter::new(&header, None);
    let mut bytes = 0;
    for record in unpacked.decode()?.records() {
        let record = record?;
        workspace.admit(&record).await?;
        let Some(next) = offsets.get(offsets.partition_point(|range| range.end <= record.offset)) else { break };
        if !next.contains(&record.offset) {
            continue;
        }

        bytes += content_bytes(&record);
        if bytes > batch.len() {
            return Ok(None);
        }
        rewriter.push(&record);
    }
    Ok(rewriter.build().map(|(_, part)| Bytes::from(part)).filter(|part| part.len() <= batch.len()))
}

/// Returns a lower bound on the bytes that a record's key, value and headers take up in a batch.
pub(super) fn content_bytes(record: &Record<'_>) -> usize {
    let headers = record.headers.clone().flat_map(|header| [Some(header.key), header.value]);
    headers.chain([record.key, record.value]).map(|field| 1 + field.map_or(0, <[u8]>::len)).sum()
}

/// Drops the batches that begin at the offset `end` or later.
pub(super) fn cut_at(pieces: &mut Vec<Bytes>, end: Offset) {
    let bytes = headers(pieces).take_while(|header| header.base_offset < end).map(|header| header.total_bytes()).sum();
    truncate(pieces, bytes);
}

/// Removes and returns the acquired offsets after the last batch. Otherwise a client would acknowledge them as gaps and
/// lose their records.
pub(crate) fn keep_covered(ranges: &mut Vec<AcquiredRange>, pieces: &[Bytes]) -> Vec<AcquiredRange> {
    let end = headers(pieces).last().map_or(Offset::ZERO, |header| header.end_offset());
    let mut rest = ranges.split_off(ranges.partition_point(|range| range.offsets.end <= end));
    if let Some(first) = rest.first_mut().filter(|first| first.offsets.start < end) {
        ranges.push(AcquiredRange { offsets: first.offsets.start..end, ..*first });
        first.offsets.start = end;
    }
    rest
}

/// Returns the number of acquired records among `offsets`.
pub(super) fn count_within(ranges: &[AcquiredRange], offsets: Range<Offset>) -> u64 {
    within(ranges, offsets).map(|part| part.end.0 - part.start.0).sum()
}

/// Returns the acquired parts of `offsets`.
fn within(ranges: &[AcquiredRange], offsets: Range<Offset>) -> impl Iterator<Item = Range<Offset>> {
    let Range { start, end } = offsets;
    let later = ranges[ranges.partition_point(|range| range.offsets.end <= start)..].iter();
    later
        .map(move |range| range.offsets.start.max(start)..range.offsets.end.min(end))
        .take_while(|part| !part.is_empty())
}

fn headers(pieces: &[Bytes]) -> impl Iterator<Item = BatchHeader> {
    let mut walk = Walk::new(pieces);
    std::iter::from_fn(move || walk.header().inspect(|header| walk.advance(header.total_bytes())))
}

#[cfg(test)]
mod tests {
    use ouzel_protocol::LeaderEpoch;

    use super::*;

    fn acquired(ranges: &[(u64, u64)]) -> Vec<AcquiredRange> {
        ranges
            .iter()
            .map(|&(start, end)| AcquiredRange { offsets: Offset(start)..Offset(end), delivery_count: 1 })
            .collect()
    }

    #[test]
    fn only_the_acquired_records_inside_a_batch_count() {
        let ranges = acquired(&[(2, 5), (8, 12), (30, 31)]);
        for (start, end, count) in [(0, 2, 0), (0, 10, 5), (5, 8, 0), (9, 11, 2), (10, 40, 3), (31, 40, 0)] {
            assert_eq!(count_within(&ranges, Offset(start)..Offset(end)), count, "{start}..{end}");
        }
    }

    #[test]
    fn a_response_only_lists_offsets_whose_batch_it_contains() {
        let batch = |start| BatchHeader::placeholder(Offset(start), Offset(start + 10), LeaderEpoch(0)).to_bytes();
        let mut pieces: Vec<_> = [0, 10, 20].map(batch).concat().chunks(50).map(Bytes::copy_from_slice).collect();
        let mut ranges = acquired(&[(2, 5), (8, 22), (25, 26)]);
        for (end, expected) in [(11, &[(2, 5), (8, 20)][..]), (10, &[(2, 5), (8, 10)]), (0, &[])] {
            cut_at(&mut pieces, Offset(end));
            keep_covered(&mut ranges, &pieces);
            assert_eq!(ranges, acquired(expected));
        }
    }
}
