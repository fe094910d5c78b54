//! Reading near damage in a segment: finds the sound batches, and the damaged one to report. Lives on the owner shard,
//! outside the usual read path.
//!
//! A range of up to 64 KiB has one checksum and many batches. If the range does not match its checksum, each batch is
//! checked by its own (`survey.rs`). If all batches match, the damage is in bytes that no batch checksum covers, which
//! means a leader epoch. The checksum of the range then shows which one, provided that only one bit was flipped.
//! Otherwise every batch that begins in the range counts as damaged.
//!
//! If the side file lost the checksum of a range, its batches are checked the same way, and their epochs must not fall.
//! Then the range gets a new checksum. So a flipped bit in an epoch passes only if the slot of its range was damaged as
//! well, and only if the wrong epoch is between those of its neighbours. In a compacted segment, the same applies to
//! base offsets.

use std::ops::{ControlFlow, Range};

use bytes::Bytes;
use ouzel_protocol::crc::flipped_bit;
use ouzel_protocol::{LeaderEpoch, Offset};

use super::OpenSegment;
use super::survey::{Piece, settle_offsets, survey, survey_compacted, survey_to_end};
use crate::error::StorageError;
use crate::format::check::CheckSlot;
use crate::format::{is_blank, padding};
use crate::state::partition::Slices;

/// Size of damaged ranges in a row that are checked together.
const DIRECT_WRITE_BYTES_MAX: u64 = 1024 * 1024;
/// Largest stretch that is read for the check. Between two slots of an index there is at most one batch of the largest
/// size.
const STRETCH_BYTES_MAX: u64 = 128 * 1024 * 1024;

/// The records that a read of one segment wants, and the end of the log that memory adds to the file.
#[derive(Clone, Debug)]
pub(crate) struct ReadRequest {
    pub(crate) from: Offset,
    /// No record at or after this offset is returned.
    pub(crate) end_offset: Offset,
    pub(crate) bytes_max: usize,
    pub(crate) at_least_one: bool,
    /// Synced bytes of the segment file when the read was planned. After a failed sync, the file may contain anything
    /// behind them, but memory has these bytes.
    pub(crate) valid: u64,
    /// The rest of the file's last batch, from memory.
    pub(crate) straddle: Slices,
    /// Offset after the last batch of the file and `straddle`.
    pub(crate) straddle_end: Offset,
    /// Leader epoch of the partition's last batch. No other batch has a higher one.
    pub(crate) leader_epoch: LeaderEpoch,
}

/// A part of the segment that begins and ends at batch boundaries.
struct BatchRange {
    start: u64,
    bytes: Vec<u8>,
    pieces: Vec<Piece>,
}

impl BatchRange {
    /// Takes the batches as damaged whose base offset or epoch is in these bytes. No batch checksum covers them.
    fn recovery(&mut self, bytes: Range<usize>) {
        for piece in self.pieces.iter_mut().filter(|piece| piece.at < bytes.end && piece.at + 16 > bytes.start) {
            piece.header = None;
        }
    }
}

impl OpenSegment {
    /// Reads whole sound batches from the one that contains `request.from` on. The range at byte `damage` does not
    /// match its checksum. Returns nothing if the first batch is larger than the reader accepts. Returns the offset to
    /// continue at if compaction has removed all wanted batches near the damage. Fails with
    /// [`StorageError::DamagedRecords`] if the first batch is damaged.
    pub(crate) async fn read_around(
        &self,
        damage: u64,
        request: &ReadRequest,
    ) -> Result<ControlFlow<Bytes, Offset>, StorageError> {
        let (start, from) = self.mark_at_or_below(damage);
        let mark_after = |position| self.mark_at_or_above(position).filter(|(position, _)| *position < request.valid);
        if self.missing.contains(&start) {
            let end = mark_after(self.missing.end).map_or(request.straddle_end, |(_, offset)| offset);
            if request.from < end {
                return Err(self.damaged(start, from, end, "the file is missing or too short"));
            }
        }
        let mark = mark_after(self.damage_end(damage, request.valid).await?);
        let (end, end_offset) = mark.unwrap_or((request.valid, request.straddle_end));
        if end - start > STRETCH_BYTES_MAX {
            let detail = "too much data follows the damage to search for the next batch";
            return Err(self.damaged(start, from, end_offset, detail));
        }
        let stored = self.read_as_is(start, end).await?;
        let mut bytes = stored.slice(start, end).to_vec();
        if mark.is_none() {
            request.straddle.iter().for_each(|part| bytes.extend_from_slice(part));
        }
        let pieces = survey_to_end(&bytes, from..end_offset, self.is_compacted());
        let mut stretch = BatchRange { start, bytes, pieces };
        for slot in &stored.failing {
            if u64::from(slot.position) < start || slot.end() > end {
                // The other part of the range is not in the stretch, so it cannot be checked.
                stretch
                    .recovery(u64::from(slot.position).saturating_sub(start) as usize..(slot.end() - start) as usize);
            } else {
                self.judge(&mut stretch, slot, request.leader_epoch);
            }
        }
        if self.is_compacted() {
            settle_offsets(&mut stretch.pieces, from, Some(end_offset));
        }
        if mark.is_some() && request.from < end_offset && stretch.pieces.iter().all(|piece| piece.end <= request.from) {
            return Ok(ControlFlow::Continue(end_offset));
        }
        self.take(stretch, request).map(ControlFlow::Break)
    }

    /// Returns whether there may be gaps in the offsets between batches.
    fn is_compacted(&self) -> bool {
        self.id.generation > 0
    }

    /// Checks the batches in `bytes`; see `survey.rs`.
    pub(super) fn survey(&self, bytes: &[u8], from: Offset, end: Option<Offset>) -> Vec<Piece> {
        if self.is_compacted() { survey_compacted(bytes, from, end) } else { survey(bytes, from, end) }
    }

    /// Returns the end of the damaged ranges in a row that begin at byte `damage`.
    async fn damage_end(&self, damage: u64, valid: u64) -> Result<u64, StorageError> {
        let first = self.check.borrow().ranges_covering(damage, damage + 1).first().map_or(damage, CheckSlot::end);
        let stored = self.read_as_is(damage, (damage + DIRECT_WRITE_BYTES_MAX).min(valid)).await?;
        let touches =
            |end: u64, slot: &CheckSlot| if u64::from(slot.position) <= end { end.max(slot.end()) } else { end };
        Ok(stored.failing.iter().fold(first, touches))
    }

    /// Returns the position and offset of an indexed batch at or below a byte position.
    pub(super) fn mark_at_or_below(&self, position: u64) -> (u64, Offset) {
        let index = self.index.borrow();
        let after = index.slots().partition_point(|slot| slot.position <= position);
        let slot = after.checked_sub(1).and_then(|last| index.slots().get(last));
        slot.map_or((0, self.id.base), |slot| (slot.position, slot.offset))
    }

    fn mark_at_or_above(&self, position: u64) -> Option<(u64, Offset)> {
        let index = self.index.borrow();
        let at = index.slots().partition_point(|slot| slot.position < position);
        index.slots().get(at).map(|slot| (slot.position, slot.offset))
    }

    /// Finds the damaged batches in a range whose checksum does not match or is not known. If no batch is damaged, a
    /// range without a checksum gets a new one.
    fn judge(&self, stretch: &mut BatchRange, slot: &CheckSlot, leader_epoch: LeaderEpoch) {
        let from = (u64::from(slot.position) - stretch.start) as usize;
        let to = from + slot.length as usize;
        stretch.pieces.iter().for_each(|piece| padding::restore_zeros(&mut stretch.bytes[piece.end_at..]));
        let Some(range) = stretch.bytes.get(from..to) else { return };
        if stretch.pieces.iter().any(|piece| piece.header.is_none() && piece.at < to && piece.end_at > from) {
            return;
        }
        // Bytes that neither the checksum of a batch nor the neighbours prove.
        let unproven_from = if self.is_compacted() { 0 } else { 12 };
        let unproven_of = |piece: &Piece| piece.at + unproven_from..piece.at + 16;
        if self.check.borrow().is_proven(slot) {
            let difference = self.check.borrow().checksum(slot, range) ^ slot.crc;
            let flipped = flipped_bit(range.len(), difference).map(|(at, _)| from + at);
            let records_end = stretch.pieces.last().map_or(0, |piece| piece.end_at);
            // Without a difference, only padding was damaged.
            if difference == 0 || flipped.is_some_and(|at| at >= records_end) {
                return;
            }
            let culprit =
                flipped.and_then(|at| stretch.pieces.iter().position(|piece| unproven_of(piece).contains(&at)));
            for (index, piece) in stretch.pieces.iter_mut().enumerate() {
                let unproven = unproven_of(piece);
                if culprit.map_or(unproven.start < to && unproven.end > from, |culprit| culprit == index) {
                    piece.header = None;
                }
            }
            return;
        }
        let epochs = || stretch.pieces.iter().filter_map(Piece::leader_epoch);
        let is_in_order = stretch.pieces.is_sorted_by(|one, next| one.end <= next.from);
        if !is_in_order || !epochs().is_sorted() || epochs().any(|epoch| epoch > leader_epoch) {
            return stretch.recovery(from..to);
        }
        let records_end = stretch.pieces.last().map_or(0, |piece| piece.end_at);
        let unused = stretch.bytes.get(records_end.max(from)..to).unwrap_or_default();
        if is_blank(unused) || padding::length(unused) == unused.len() {
            self.check.borrow_mut().prove(slot, range);
            self.rewrite_check();
            let partition = self.id.partition.0;
            let position = slot.position;
            tracing::info!(
                partition, path = %self.path.display(), position, bytes = slot.length,
                "rebuilt a range's checksum after verifying its batches individually"
            );
        }
    }

    /// Makes the next sync write the whole side file.
    pub(super) fn rewrite_check(&self) {
        if let Some(side) = self.check_side.borrow_mut().as_mut() {
            side.on_disk = 0;
        }
        self.note_damaged_side();
    }

    pub(super) fn note_damaged_side(&self) {
        self.has_damaged_side.set(true);
        self.dirty.set(true);
    }

    fn take(&self, stretch: BatchRange, request: &ReadRequest) -> Result<Bytes, StorageError> {
        let BatchRange { start, bytes, pieces } = stretch;
        let mut pieces = pieces.iter().skip_while(|piece| piece.end <= request.from).peekable();
        let Some(first) = pieces.peek().copied() else { return Ok(Bytes::new()) };
        if first.header.is_none() {
            let position = start + first.at as u64;
            return Err(self.damaged(
                position,
                first.from,
                first.end.min(request.end_offset),
                "a checksum does not match",
            ));
        }
        let mut end_at = first.at;
        for piece in pieces {
            let taken = piece.end_at - first.at;
            let fits = taken <= request.bytes_max || (end_at == first.at && request.at_least_one);
            if !fits || piece.at > end_at || piece.header.is_none() || piece.from >= request.end_offset {
                break;
            }
            end_at = piece.end_at;
        }
        Ok(Bytes::from(bytes).slice(first.at..end_at))
    }

    fn damaged(&self, position: u64, from: Offset, end: Offset, detail: &str) -> StorageError {
        let partition = self.id.partition;
        let path = self.path.clone();
        StorageError::DamagedRecords { partition, from, end, path, position, detail: detail.to_owned() }
    }
}
