//! The state of one partition during replay.
//!
//! A partition's last segment has two parts: the *valid bytes*, which are whole blocks in its file, and the *tail*,
//! which follows them and is only in memory. Replay appends to the tail, and `blocks.rs` moves its whole blocks to the
//! file.

use std::borrow::Cow;
use std::collections::VecDeque;

use ouzel_protocol::batch::{BatchHeader, parse_header};
use ouzel_protocol::{Offset, PartitionId};

use crate::config::ProducerLimits;
use crate::error::StorageError;
use crate::format::FormatError;
use crate::format::assignment_epoch::AssignmentEpoch;
use crate::format::checkpoint::PartitionCheckpoint;
use crate::format::commit::{EntryHeader, EntryKind, split_carried};
use crate::format::direct_write::DirectWriteRef;
use crate::format::padding;
use crate::format::producers::ProducerSnapshot;
use crate::format::replicated_direct_write::ReplicatedDirectWriteRef;
use crate::format::segment_times::SegmentTimes;
use crate::state::partition::BatchRef;
use crate::state::producers::ProducerState;
use crate::state::recovered::{RecoveredPartition, RecoveredSegment};

/// A partition during replay.
pub(super) struct ReplayedPartition {
    pub(super) state: RecoveredPartition,
    /// Whether other replicas can restore damaged records, as in [`crate::PartitionConfig`].
    pub(super) is_repairable: bool,
    /// The commit at which this partition's replay starts, according to the checkpoint.
    replay_from: u64,
    /// The commit in which the most recent carry began, or 0.
    last_carry_sequence: u64,
    /// Base offset of the log's first segment, even if replay has not opened it yet. Entries of earlier segments are
    /// obsolete.
    pub(super) first_base: Offset,
    /// Base offsets and times of the segments that had no bytes in the checkpoint.
    unwritten: Vec<(Offset, SegmentTimes)>,
    /// Batches that start in the tail. Their positions count from the segment's first byte.
    pub(super) batches: VecDeque<BatchRef>,
    pub(super) partial_entry: Option<PartialEntry>,
    /// The offset below which `state.producers` already includes every batch.
    pub(super) producers_end: Offset,
    /// The highest end offset that the entries so far prove, including those that could not be applied.
    pub(super) known_end: Offset,
    /// The last commit that told us the partition's end offset, or 0.
    pub(super) known_end_sequence: u64,
    /// The last direct write that was not in its file.
    pub(super) missing_direct_write: Option<MissingDirectWrite>,
}

/// A direct write that the journal refers to, but that its segment's file does not have. We hold the error back until
/// the end of replay, because a later entry may show that the segment was deleted on purpose.
pub(super) struct MissingDirectWrite {
    pub(super) segment_base: Offset,
    pub(super) error: StorageError,
}

impl ReplayedPartition {
    pub(super) fn empty(id: PartitionId, assignment_epoch: AssignmentEpoch) -> Self {
        Self {
            state: RecoveredPartition { assignment_epoch, ..RecoveredPartition::empty(id) },
            is_repairable: false,
            replay_from: 0,
            last_carry_sequence: 0,
            first_base: Offset::ZERO,
            unwritten: Vec::new(),
            batches: VecDeque::new(),
            partial_entry: None,
            producers_end: Offset::ZERO,
            known_end: Offset::ZERO,
            known_end_sequence: 0,
            missing_direct_write: None,
        }
    }

    /// Records what a fragment in commit `sequence` proves about the partition's end offset, and whether it begins a
    /// carry. Call it even if its entry won't be applied.
    pub(super) fn note_fragment(&mut self, header: &EntryHeader, sequence: u64) {
        // Until we see its last fragment, an entry may never have been acknowledged, so it only proves its base offset.
        let end = if header.last_fragment { header.end_offset } else { header.base_offset };
        self.known_end = self.known_end.max(end);
        if header.kind != EntryKind::LogStart {
            self.known_end_sequence = sequence;
        }

        if header.first_fragment && header.kind == EntryKind::Carry {
            self.last_carry_sequence = sequence;
        }
    }

    /// Returns whether the current entry, in commit `sequence`, is superseded by the carry in commit `replay_from`.
    /// That includes the entries that precede the carry in the same commit.
    pub(super) fn is_obsolete(&self, sequence: u64) -> bool {
        let has_reached_carry = self.last_carry_sequence >= self.replay_from;
        sequence < self.replay_from || (sequence == self.replay_from && !has_reached_carry)
    }

    /// Discards a partial entry at a gap. The gap may have completed it, so its offsets count as lost.
    pub(super) fn note_gap(&mut self) {
        if let Some(partial) = self.partial_entry.take() {
            self.known_end = self.known_end.max(partial.header.end_offset);
        }
    }

    /// Updates the producer state and the segment's times with every batch of an entry that was just applied.
    pub(super) fn note_appends(
        &mut self,
        header: &EntryHeader,
        payload: &[u8],
        written_at_ms: i64,
        limits: ProducerLimits,
    ) {
        match header.kind {
            EntryKind::Data => {
                let Ok(batch) = parse_header(payload) else { return };
                self.note_append(&batch, header.segment_base, written_at_ms, limits);
            }
            EntryKind::Carry => {
                let Some((first_batch, bytes)) = split_carried(payload) else { return };
                for (_, batch) in padding::batches(&bytes[first_batch..]).flatten() {
                    self.note_append(&batch, header.segment_base, written_at_ms, limits);
                }
            }
            EntryKind::DirectWrite => {
                let Ok(direct) = DirectWriteRef::decode(payload, header.position) else { return };
                for batch in &direct.batches {
                    self.note_append(batch, header.segment_base, written_at_ms, limits);
                }
            }
            EntryKind::ReplicatedDirectWrite => {
                let Ok(direct) = ReplicatedDirectWriteRef::decode(payload) else { return };
                self.note_append(&direct.batch, header.segment_base, written_at_ms, limits);
            }
            _ => {}
        }
    }

    /// Updates the last segment's times if the batch is in it, and the producer state unless that already has the
    /// batch.
    fn note_append(&mut self, batch: &BatchHeader, segment_base: Offset, written_at_ms: i64, limits: ProducerLimits) {
        if let Some(segment) = self.state.segments.last_mut()
            && segment.base == segment_base
        {
            segment.times = segment.times.join(SegmentTimes::of_batch(batch.max_timestamp, written_at_ms));
        }

        // The checkpoint's producer snapshot may already include the batch.
        if batch.base_offset >= self.producers_end {
            self.state.producers.replay(batch, written_at_ms, limits);
            self.producers_end = batch.end_offset();
        }
    }

    /// Raises the log start offset, and forgets the segments that lie entirely below it. The last one always stays.
    pub(super) fn raise_log_start(&mut self, log_start: Offset) {
        let state = &mut self.state;
        state.log_start = state.log_start.max(log_start);

        let first_kept = state.segments.iter().rposition(|segment| segment.base <= state.log_start).unwrap_or(0);
        state.segments.drain(..first_kept);
        if let Some(first) = state.segments.first() {
            self.first_base = self.first_base.max(first.base);
        }
    }

    /// Returns whether the log has moved past the segment at `base`, which is therefore complete or deleted.
    pub(super) fn is_past_segment(&self, base: Offset) -> bool {
        match self.state.segments.last() {
            Some(last) => last.base > base,
            None => self.first_base > base,
        }
    }

    /// Returns whether we depend on a fragment of `bytes` bytes whose entry cannot be put together, which is only so
    /// for data that no segment has. That is unusual, because the journal file with the entry's start was only recycled
    /// once its data was synced in a segment.
    pub(super) fn needs_orphan(&self, header: &EntryHeader, bytes: usize) -> bool {
        let segment = self.state.segments.iter().find(|segment| segment.base == header.segment_base);
        let is_synced = segment.is_some_and(|segment| header.position + bytes as u64 <= segment.bytes);
        header.kind == EntryKind::Data && !is_synced && !self.is_past_segment(header.segment_base)
    }

    /// Raises the end offsets, the leader epoch and the largest timestamp to cover a batch in the last segment.
    pub(super) fn note_batch(&mut self, batch: &BatchHeader) {
        let state = &mut self.state;
        state.end_offset = state.end_offset.max(batch.end_offset());
        state.leader_epoch = state.leader_epoch.max(batch.leader_epoch);
        if let Some(segment) = state.segments.last_mut() {
            segment.end_offset = segment.end_offset.max(batch.end_offset());
            segment.max_timestamp = segment.max_timestamp.max(batch.max_timestamp);
        }
    }

    /// Returns how many bytes of the last segment are in its file, which is also where the tail starts.
    pub(super) fn valid_bytes(&self) -> u64 {
        self.state.segments.last().map_or(0, |segment| segment.bytes)
    }

    /// Reopens an empty segment from the checkpoint if the log ends exactly where that segment begins. We cannot
    /// continue in the previous segment instead, because it may already have been padded to its end.
    fn reopen_unwritten(&mut self) {
        let end_offset = self.state.end_offset;
        if self.state.tail.is_empty()
            && self.state.segments.last().is_some_and(|last| last.base < end_offset)
            && self.unwritten.iter().any(|(base, _)| *base == end_offset)
        {
            self.open_segment(end_offset);
        }
    }

    /// Adds an empty segment. It keeps its times if the checkpoint has them.
    pub(super) fn open_segment(&mut self, base: Offset) {
        let unwritten = self.unwritten.iter().find(|(other, _)| *other == base);
        let times = unwritten.map_or(SegmentTimes::NONE, |(_, times)| *times);
        self.state.segments.push(RecoveredSegment { times, ..RecoveredSegment::empty(base) });
    }

    /// Returns the position in the last segment at which the tail ends.
    pub(super) fn tail_end(&self) -> u64 {
        self.valid_bytes() + self.state.tail.len() as u64
    }

    /// Returns the padding that must have been written between the tail and an entry's batches. Padding is not
    /// journaled, so we infer it when the entry has the next offset but starts at the next block boundary.
    pub(super) fn padding_before(&self, header: &EntryHeader) -> Option<Vec<u8>> {
        if header.kind == EntryKind::Carry || header.base_offset != self.state.end_offset {
            return None;
        }
        let padding = padding::after(self.tail_end())?;
        if header.position == self.tail_end() + padding.len() as u64 { Some(padding) } else { None }
    }

    /// Returns where in the tail the first batch starts, or the tail's length if none starts in it.
    pub(super) fn tail_first_batch(&self) -> usize {
        self.batches.front().map_or(self.state.tail.len(), |batch| (batch.position - self.valid_bytes()) as usize)
    }

    /// Completes the state once replay has ended: reopens the checkpoint's empty segment if the log ends where it
    /// begins, and records where the tail's first batch starts.
    pub(super) fn complete(&mut self) {
        self.reopen_unwritten();
        self.state.tail_first_batch = self.tail_first_batch();
    }
}

/// Builds the state from which a partition's replay starts.
pub(super) fn restore(checkpoint: &PartitionCheckpoint) -> Result<ReplayedPartition, FormatError> {
    let mut segments: Vec<RecoveredSegment> = checkpoint
        .segments
        .iter()
        .map(|segment| RecoveredSegment {
            base: segment.base_offset,
            generation: segment.generation,
            bytes: segment.bytes,
            end_offset: segment.record_end_offset,
            max_timestamp: segment.max_timestamp,
            times: segment.times,
            is_damaged: false,
            known_damage: None,
        })
        .collect();

    // Trailing segments without synced bytes only exist in the journal, so we remove them and let replay open them
    // again. One that follows a compacted segment has to stay, so that replay skips the entries of earlier segments.
    let first_base = segments.first().map_or(Offset::ZERO, |segment| segment.base);
    let mut unwritten = Vec::new();
    while let [earlier @ .., last] = segments.as_slice()
        && last.bytes == 0
        && earlier.last().is_none_or(|before| before.generation == 0)
    {
        unwritten.extend(segments.pop().map(|segment| (segment.base, segment.times)));
    }

    let (producers_end, producers) = match checkpoint.producers.as_slice() {
        [] => (Offset::ZERO, ProducerState::default()),
        bytes => {
            let snapshot = ProducerSnapshot::decode(bytes)?;
            (snapshot.end_offset, ProducerState::from_snapshot(snapshot))
        }
    };

    let id = checkpoint.partition;
    Ok(ReplayedPartition {
        state: RecoveredPartition {
            assignment_epoch: checkpoint.assignment_epoch,
            leader_epoch: checkpoint.leader_epoch,
            log_start: checkpoint.log_start,
            end_offset: checkpoint.end_offset,
            compacted_to: checkpoint.compacted_to,
            delete_horizon_ms: checkpoint.delete_horizon_ms,
            segments,
            producers,
            ..RecoveredPartition::empty(id)
        },
        replay_from: checkpoint.replay_from,
        first_base,
        unwritten,
        producers_end,
        ..ReplayedPartition::empty(id, checkpoint.assignment_epoch)
    })
}

/// An entry whose last fragment has not been read yet.
pub(super) struct PartialEntry {
    /// The header of the first fragment.
    header: EntryHeader,
    payload: Vec<u8>,
}

/// The result of adding one fragment to an entry.
pub(super) enum FragmentOutcome<'a> {
    /// The entry is complete. This has the header of its first fragment, and the whole payload.
    Whole(EntryHeader, Cow<'a, [u8]>),
    /// More fragments have to follow.
    Partial,
    /// The fragment continues an entry whose start we have not seen.
    Orphan,
}

/// Joins the fragments of an entry that was split across commits. An entry only counts once its last fragment is there
/// (rule J14), so the start of a new entry discards an unfinished one.
pub(super) fn assemble<'a>(
    partial: &mut Option<PartialEntry>,
    header: &EntryHeader,
    payload: &'a [u8],
) -> FragmentOutcome<'a> {
    if header.first_fragment && header.last_fragment {
        *partial = None;
        return FragmentOutcome::Whole(*header, payload.into());
    }
    if header.first_fragment {
        *partial = Some(PartialEntry { header: *header, payload: payload.to_vec() });
        return FragmentOutcome::Partial;
    }

    let Some(mut entry) = partial.take() else { return FragmentOutcome::Orphan };
    if entry.header.kind != header.kind {
        return FragmentOutcome::Orphan;
    }

    entry.payload.extend_from_slice(payload);
    if header.last_fragment {
        return FragmentOutcome::Whole(entry.header, entry.payload.into());
    }
    *partial = Some(entry);
    FragmentOutcome::Partial
}
