//! The work of a compaction on the records of one batch. Runs as a job of the codecs, on the shard or off it.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use ouzel_protocol::batch::{attributes, with_attributes};
use ouzel_protocol::mutation::Mutation;
use ouzel_protocol::records::{BatchRewriter, Record};
use ouzel_protocol::{BatchError, BatchHeader, Offset};

use super::keys::LatestOffsets;
use crate::codecs::workspace::Workspace;

/// The facts of one run that decide which records stay. Clones share the keys.
#[derive(Clone)]
pub(super) struct RecordFilter {
    /// How long tombstones stay, in milliseconds.
    pub(super) tombstone_ms: u64,
    /// Tombstones from this offset on stay, however old they are.
    pub(super) tombstones_end: Offset,
    pub(super) now_ms: i64,
    /// The keys of all records below this offset are noted, or were compacted before.
    pub(super) end: Offset,
    /// The durable end when the run began. The batch that ends there keeps its last record.
    pub(super) log_end: Offset,
    pub(super) latest: Arc<Mutex<LatestOffsets>>,
}

/// The result of [`RecordFilter::apply`].
pub(super) struct FilteredBatch {
    pub(super) outcome: BatchOutcome,
    pub(super) removed_count: usize,
    /// The offset of the first tombstone that stays, and its delete horizon, if it has one.
    pub(super) tombstone: Option<(Offset, i64)>,
}

/// The outcome for one batch.
pub(super) enum BatchOutcome {
    /// All of its records stay.
    Stays,
    Goes,
    /// The bytes of the batch that takes its place.
    Changes(Bytes),
}

impl RecordFilter {
    /// Notes the keys of a batch from offset `from` on. If the memory for keys is full, returns the first offset that
    /// is not noted. A second call for the same batch has the same result.
    pub(super) async fn note_keys(
        self,
        mut workspace: Workspace,
        (header, batch): (BatchHeader, Bytes),
        from: Offset,
    ) -> Result<Option<Offset>, BatchError> {
        let unpacked = workspace.unpack(&header, &batch).await?;
        for record in unpacked.decode()?.records() {
            let record = record?;
            workspace.admit(&record).await?;
            if record.offset >= from && record.key.is_some_and(|key| !self.latest().insert(key, record.offset)) {
                return Ok(Some(record.offset));
            }
        }
        Ok(None)
    }

    /// Removes the records that do not stay from a batch that was not aborted. Makes a committed batch a plain one.
    pub(super) async fn apply(
        self,
        mut workspace: Workspace,
        (header, batch): (BatchHeader, Bytes),
    ) -> Result<FilteredBatch, BatchError> {
        let unpacked = workspace.unpack(&header, &batch).await?;
        let old_horizon = (header.attributes & attributes::DELETE_HORIZON != 0).then_some(header.base_timestamp);
        let is_over = old_horizon.is_some_and(|horizon_ms| horizon_ms <= self.now_ms);
        let mut stays = Vec::with_capacity(header.record_count as usize);
        let mut first_tombstone = None;
        for (number, record) in (1..).zip(unpacked.decode()?.records()) {
            let record = record?;
            workspace.admit(&record).await?;
            let is_over = is_over && record.value.is_none() && record.offset < self.tombstones_end;
            let is_kept = self.is_latest(&record) && !is_over;
            first_tombstone = first_tombstone.or((is_kept && record.value.is_none()).then_some(record.offset));
            stays.push(is_kept || (number == header.record_count && header.end_offset() == self.log_end));
        }
        let removed_count = stays.iter().filter(|stays| !**stays).count();

        // This run removes the older records of these keys, if it has noted all keys of the batch.
        let needs_horizon = first_tombstone.is_some() && old_horizon.is_none() && header.end_offset() <= self.end;
        let horizon = needs_horizon.then(|| self.now_ms.saturating_add_unsigned(self.tombstone_ms));
        let dropped = if Mutation::CommittedStaysTransactional.is_active() { 0 } else { attributes::TRANSACTIONAL };
        let attributes = header.attributes & !dropped;

        let outcome = if removed_count > 0 || needs_horizon {
            let rewriter = BatchRewriter::new(&BatchHeader { attributes, ..header }, horizon);
            let codec = header.codec()?;
            let rewritten = workspace.rewrite(unpacked, rewriter, codec, move |index| stays[index]).await?;
            rewritten.map_or(BatchOutcome::Goes, BatchOutcome::Changes)
        } else if attributes != header.attributes {
            let mut plain = batch.to_vec();
            with_attributes(&header, &mut plain, attributes);
            BatchOutcome::Changes(plain.into())
        } else {
            BatchOutcome::Stays
        };
        Ok(FilteredBatch { outcome, removed_count, tombstone: first_tombstone.zip(horizon.or(old_horizon)) })
    }

    pub(super) fn latest(&self) -> MutexGuard<'_, LatestOffsets> {
        self.latest.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns whether no later record has the same key. Records without a key are removed, because no later record
    /// could replace them.
    fn is_latest(&self, record: &Record<'_>) -> bool {
        let later = |key| self.latest().get(key).is_some_and(|latest| latest > record.offset);
        record.offset >= self.end || record.key.is_some_and(|key| !later(key))
    }
}
