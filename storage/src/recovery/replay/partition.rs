//! One partition during replay: its recovered state, and the fragments and batches that are not in segments yet.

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
    /// As in [`crate::PartitionConfig`].
    pub(super) is_repairable: bool,
    pub(super) replay_from: u64,
    /// Commit in which the last carry began. Earlier entries of the same commit are obsolete, like
    /// those of earlier commits.
    pub(super) begun: u64,
    /// Base offset of the log's first segment, even if replay has not opened it yet. Entries of earlier segments are
    /// obsolete.
    pub(super) first_base: Offset,
    /// Base offsets and times of the segments that had no bytes in the checkpoint.
    pub(super) unwritten: Vec<(Offset, SegmentTimes)>,
    /// Batches that start in the tail. Their positions count from the segment's first byte.
    pub(super) batches: VecDeque<BatchRef>,
    /// An entry whose last fragment has not been read yet.
    pub(super) open: Option<(EntryHeader, Vec<u8>)>,
    /// `state.producers` contains every batch below this offset.
    pub(super) producers_end: Offset,
    /// The highest end offset that the entries so far prove, including those that could not be applied.
    pub(super) known_end: Offset,
    /// The last commit whose entries prove the end offset at its time, or 0.
    pub(super) last_sequence: u64,
    /// The last segment whose file lacks a direct write. That is an error unless a later entry removes the segment.
    pub(super) missing_direct_write: Option<(Offset, StorageError)>,
}

impl ReplayedPartition {
    pub(super) fn empty(id: PartitionId, assignment_epoch: AssignmentEpoch) -> Self {
        Self {
            state: RecoveredPartition { assignment_epoch, ..RecoveredPartition::empty(id) },
            is_repairable: false,
            replay_from: 0,
            begun: 0,
            first_base: Offset::ZERO,
            unwritten: Vec::new(),
            batches: VecDeque::new(),
            open: None,
            producers_end: Offset::ZERO,
            known_end: Offset::ZERO,
            last_sequence: 0,
            missing_direct_write: None,
        }
    }

    /// Notes an entry of commit `sequence`, and returns whether a later carry has made it obsolete.
    pub(super) fn is_obsolete(&mut self, header: &EntryHeader, sequence: u64) -> bool {
        if header.first_fragment && header.kind == EntryKind::Carry {
            self.begun = sequence;
        }
        sequence < self.replay_from || (sequence == self.replay_from && self.begun < self.replay_from)
    }

    /// Notes the end offset that a fragment of commit `sequence` proves, whether or not its entry is applied.
    pub(super) fn note_end(&mut self, header: &EntryHeader, sequence: u64) {
        // Without its last fragment, an entry may never have been acknowledged.
        let end = if header.last_fragment { header.end_offset } else { header.base_offset };
        self.known_end = self.known_end.max(end);
        if header.kind != EntryKind::LogStart {
            self.last_sequence = sequence;
        }
    }

    /// Gives up an entry whose next fragment is lost.
    pub(super) fn note_gap(&mut self) {
        if let Some((header, _)) = self.open.take() {
            self.known_end = self.known_end.max(header.end_offset);
        }
    }

    /// Updates the producers and the times of the segment with the batches of an entry.
    pub(super) fn note_appends(
        &mut self,
        header: &EntryHeader,
        payload: &[u8],
        written_at_ms: i64,
        limits: ProducerLimits,
    ) {
        let roll = |batch: BatchHeader| {
            if let Some(segment) = self.state.segments.last_mut().filter(|last| last.base == header.segment_base) {
                segment.times = segment.times.join(SegmentTimes::of_batch(batch.max_timestamp, written_at_ms));
            }
            if batch.base_offset >= self.producers_end {
                self.state.producers.replay(&batch, written_at_ms, limits);
                self.producers_end = batch.end_offset();
            }
        };
        match header.kind {
            EntryKind::Data => parse_header(payload).into_iter().for_each(roll),
            EntryKind::Carry => split_carried(payload)
                .into_iter()
                .flat_map(|(first_batch, bytes)| padding::batches(&bytes[first_batch..]).flatten())
                .map(|(_, batch)| batch)
                .for_each(roll),
            EntryKind::DirectWrite => DirectWriteRef::decode(payload, header.position)
                .into_iter()
                .flat_map(|direct| direct.batches)
                .for_each(roll),
            EntryKind::ReplicatedDirectWrite => {
                ReplicatedDirectWriteRef::decode(payload).into_iter().map(|direct| direct.batch).for_each(roll)
            }
            _ => {}
        }
    }

    /// Raises offsets, epochs and timestamps for a batch that an entry has in the last segment.
    pub(super) fn note_batch(&mut self, batch: &BatchHeader) {
        let state = &mut self.state;
        state.end_offset = state.end_offset.max(batch.end_offset());
        state.leader_epoch = state.leader_epoch.max(batch.leader_epoch);
        if let Some(segment) = state.segments.last_mut() {
            segment.end_offset = segment.end_offset.max(batch.end_offset());
            segment.max_timestamp = segment.max_timestamp.max(batch.max_timestamp);
        }
    }

    pub(super) fn valid_bytes(&self) -> u64 {
        self.state.segments.last().map_or(0, |segment| segment.bytes)
    }

    /// Continues in an unwritten segment if the log ends exactly where that segment begins. The segment before it may
    /// have its padding already, and nothing may be appended behind padding.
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

    pub(super) fn tail_end(&self) -> u64 {
        self.valid_bytes() + self.state.tail.len() as u64
    }

    /// Returns the padding between the tail and the batches of an entry, if there was one. The journal has no padding.
    pub(super) fn padding_before(&self, header: &EntryHeader) -> Option<Vec<u8>> {
        let is_next = header.kind != EntryKind::Carry && header.base_offset == self.state.end_offset;
        padding::after(self.tail_end())
            .filter(|padding| is_next && header.position == self.tail_end() + padding.len() as u64)
    }

    /// See [`RecoveredPartition::tail_first_batch`].
    pub(super) fn tail_first_batch(&self) -> usize {
        self.batches.front().map_or(self.state.tail.len(), |batch| (batch.position - self.valid_bytes()) as usize)
    }

    /// Completes the state once replay has ended.
    pub(super) fn complete(&mut self) {
        self.reopen_unwritten();
        self.state.tail_first_batch = self.tail_first_batch();
    }
}

/// Returns the state of a partition in a checkpoint.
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
    // Segments without a synced byte exist only in the journal. Replay opens them again. The successor of a
    // compacted segment stays, so that replay skips the entries of the segments before it.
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

/// The outcome for one fragment of an entry.
pub(super) enum FragmentOutcome<'a> {
    Whole(EntryHeader, Cow<'a, [u8]>),
    Partial,
    Orphan,
}

/// Joins fragments (rule J14). An entry exists only if its last fragment does.
pub(super) fn assemble<'a>(
    open: &mut Option<(EntryHeader, Vec<u8>)>,
    header: &EntryHeader,
    payload: &'a [u8],
) -> FragmentOutcome<'a> {
    if header.first_fragment && header.last_fragment {
        *open = None;
        return FragmentOutcome::Whole(*header, payload.into());
    }
    if header.first_fragment {
        *open = Some((*header, payload.to_vec()));
        return FragmentOutcome::Partial;
    }
    match open.take() {
        Some((first, mut bytes)) if first.kind == header.kind => {
            bytes.extend_from_slice(payload);
            if header.last_fragment {
                return FragmentOutcome::Whole(first, bytes.into());
            }
            *open = Some((first, bytes));
            FragmentOutcome::Partial
        }
        _ => FragmentOutcome::Orphan,
    }
}

/// Returns a description of the problem if a fragment without its first is needed.
pub(super) fn orphan(partition: &ReplayedPartition, header: &EntryHeader, bytes: usize) -> Option<&'static str> {
    let segment = partition.state.segments.iter().find(|segment| segment.base == header.segment_base);
    let synced = segment.is_some_and(|segment| header.position + bytes as u64 <= segment.bytes);
    let newer = match partition.state.segments.last() {
        Some(last) => last.base > header.segment_base,
        None => partition.first_base > header.segment_base,
    };
    (header.kind == EntryKind::Data && !synced && !newer).then_some("fragment without its beginning")
}
