//! Replay: applies accepted commits to the state of every partition. The second table in `recover.rs` lists the cases,
//! and comments here name its rows. Runs only during recovery, on one shard. Memory stays within the dirty budget,
//! because replay writes the full blocks of large tails into their segments.

mod assignment_epochs;
mod blocks;
mod gaps;
mod partition;
mod sets;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use ouzel_protocol::batch::parse_header;
use ouzel_protocol::{Offset, PartitionId, SetId};
use ouzel_runtime::{Fs, Shard};

use crate::config::{BLOCK, CARRY_BYTES_MAX, PartitionConfig, ProducerLimits, StoreConfig};
use crate::error::StorageError;
use crate::format::FormatError;
use crate::format::checkpoint::{Checkpoint, PartitionCheckpoint};
use crate::format::commit::{EntryHeader, EntryKind, parse_commit, split_carried};
use crate::format::direct_write::DirectWriteRef;
use crate::format::padding;
use crate::format::replicated_direct_write::ReplicatedDirectWriteRef;
use crate::format::sets::StoredSets;
use crate::recovery::consistency;
use crate::recovery::scan::{CommitRef, LossPolicy};
use crate::segment::SegmentFiles;
use crate::state::partition::{BatchRef, align_down, align_up};
use crate::state::recovered::{AssignedIds, LostRecords, RecoveredPartition};

use assignment_epochs::AssignmentEpochs;
use blocks::{note_blocks, open_last, write_back_all, write_back_blocks};
use partition::{FragmentOutcome, ReplayedPartition, assemble, orphan, restore};
use sets::ReplayedSets;

/// The result of replaying one journal.
pub(crate) struct ReplayedJournal {
    pub(crate) partitions: Vec<RecoveredPartition>,
    pub(crate) sets: StoredSets,
    /// The sets that have writes behind a gap.
    pub(crate) continued_sets: BTreeSet<SetId>,
    pub(crate) lost: Vec<LostRecords>,
}

pub(crate) struct Replay<'a> {
    fs: Fs,
    data_dir: PathBuf,
    files: SegmentFiles,
    limits: ProducerLimits,
    tail_bytes_max: usize,
    tail_bytes: usize,
    /// The part of `tail_bytes` that the last write-back has left.
    remainder_bytes: usize,
    live: &'a BTreeMap<PartitionId, PartitionConfig>,
    assigned: AssignedIds,
    assignment_epochs: AssignmentEpochs,
    /// The first commit of the last gap so far. After a gap, entries may miss earlier records.
    last_gap: Option<u64>,
    partitions: BTreeMap<PartitionId, ReplayedPartition>,
    sets: ReplayedSets,
}

impl<'a> Replay<'a> {
    /// Starts from a checkpoint. `drops` has the drops of all commits that will be applied.
    pub(crate) fn new(
        shard: &Shard,
        data_dir: &Path,
        config: &StoreConfig,
        checkpoint: &Checkpoint,
        live: &'a BTreeMap<PartitionId, PartitionConfig>,
        assigned: AssignedIds,
        drops: &[(u64, PartitionId)],
    ) -> Result<Self, FormatError> {
        let (assignment_epochs, lasting) = AssignmentEpochs::new(checkpoint, drops);
        let partitions: Result<_, FormatError> = lasting
            .into_iter()
            .filter(|partition| !is_dropped(partition.partition, live, assigned))
            .map(|partition| Ok((partition.partition, restore(partition)?)))
            .collect();
        Ok(Self {
            fs: shard.fs(),
            data_dir: data_dir.to_owned(),
            limits: config.producers,
            files: SegmentFiles::new(shard, data_dir, config.segments_open_max),
            tail_bytes_max: (config.dirty_bytes_max / 2).min(config.journal_bytes_max as usize / 4),
            tail_bytes: 0,
            remainder_bytes: 0,
            live,
            assigned,
            assignment_epochs,
            last_gap: None,
            partitions: partitions?,
            sets: ReplayedSets::new(&checkpoint.sets),
        })
    }

    /// Notes that the commits from `sequence` up to the next applied one are given up, by the operator's decision.
    pub(crate) fn note_gap(&mut self, sequence: u64) {
        self.last_gap = Some(sequence);
        self.partitions.values_mut().for_each(ReplayedPartition::note_gap);
        self.sets.note_gap();
    }

    /// Applies every entry of one commit. Returns the number of entries.
    pub(crate) async fn apply_commit(
        &mut self,
        bytes: &[u8],
        commit: &CommitRef,
        path: &Path,
    ) -> Result<u64, StorageError> {
        let at = |detail: String| StorageError::corrupt("journal entry", path, commit.position, detail);
        let parsed = parse_commit(bytes).map_err(|error| at(error.to_string()))?;
        let written_at_ms = parsed.header().fields.written_at_ms;
        let mut count = 0;
        for entry in parsed.entries() {
            let (mut header, payload) = entry.map_err(|error| at(error.to_string()))?;
            count += 1;
            if header.kind.is_of_set() {
                self.sets.apply(&header, payload).map_err(|error| at(error.to_string()))?;
                continue;
            }
            let id = header.partition;
            let payload = self.sets.resolve(&mut header, payload);
            let bytes = payload.map_or_else(|bytes| bytes, <[u8]>::len);
            if self.assignment_epochs.has_ended(&header) || is_dropped(id, self.live, self.assigned) {
                continue; // row b: ended assignment epoch
            }
            let assignment_epoch = self.assignment_epochs.of(id);
            let partition = self.partitions.entry(id).or_insert_with(|| ReplayedPartition::empty(id, assignment_epoch));
            if partition.state.assignment_epoch < assignment_epoch {
                *partition = ReplayedPartition::empty(id, assignment_epoch); // row l: later assignment epoch
            }
            partition.is_repairable = self.live.get(&id).is_some_and(|config| config.is_repairable);
            partition.note_end(&header, commit.sequence);
            if partition.is_obsolete(&header, commit.sequence) {
                continue; // row c: obsolete entry
            }
            let before = partition.state.tail.len();
            let is_after_gap = self.last_gap.is_some();
            let problem = match payload
                .map_or(FragmentOutcome::Orphan, |payload| assemble(&mut partition.open, &header, payload))
            {
                FragmentOutcome::Whole(header, payload) => {
                    if is_after_gap && !gaps::follows(&self.files, partition, &header).await? {
                        continue; // row q: records before the entry are lost
                    }
                    let problem = apply(&self.files, partition, &header, &payload).await?;
                    // A carry repeats batches that the producers know already, unless they were in a gap.
                    if problem.is_none() && (is_after_gap || header.kind != EntryKind::Carry) {
                        partition.note_appends(&header, &payload, written_at_ms, self.limits);
                    }
                    problem
                }
                FragmentOutcome::Partial => None,
                FragmentOutcome::Orphan if is_after_gap => None, // row q
                FragmentOutcome::Orphan => orphan(partition, &header, bytes), // row d: fragment without its first
            };
            if let Some(problem) = problem {
                let state = &partition.state;
                return Err(at(format!(
                    "{problem}: {header:?} of {bytes} bytes after end offset {} in {:?} with a tail of {} bytes",
                    state.end_offset,
                    state.segments.last(),
                    state.tail.len()
                )));
            }
            self.tail_bytes = self.tail_bytes + partition.state.tail.len() - before;
        }
        // The remainders of very many partitions may exceed the limit alone, and no write-back takes them.
        if self.tail_bytes > self.tail_bytes_max.max(self.remainder_bytes + self.tail_bytes_max / 4) {
            self.write_back_tails().await?;
        }
        Ok(count)
    }

    async fn write_back_tails(&mut self) -> Result<(), StorageError> {
        write_back_all(&self.files, self.partitions.values_mut()).await?;
        self.tail_bytes = self.partitions.values().map(|partition| partition.state.tail.len()).sum();
        self.remainder_bytes = self.tail_bytes;
        Ok(())
    }

    /// Writes large tails into their segments, ends each log that may miss records, and syncs everything.
    pub(crate) async fn finish(mut self, losses: LossPolicy) -> Result<ReplayedJournal, StorageError> {
        let mut lost = Vec::new();
        for (id, partition) in &mut self.partitions {
            partition.is_repairable = self.live.get(id).is_some_and(|config| config.is_repairable);
            let is_kept = |base| partition.state.segments.iter().any(|segment| segment.base == base);
            match partition.missing_direct_write.take().filter(|(base, _)| is_kept(*base)) {
                Some((_, error)) if losses == LossPolicy::Refuse => return Err(error),
                Some((_, error)) => tracing::error!(%error, "acknowledged records are lost"),
                None => {}
            }
            if partition.state.tail.len() >= CARRY_BYTES_MAX {
                write_back_blocks(&self.files, partition).await?;
            }
            if self.last_gap.is_none() {
                partition.complete();
            }
            if self.last_gap.is_some()
                || (losses != LossPolicy::Refuse && consistency::check(&partition.state).is_err())
            {
                lost.extend(gaps::cut(&self.files, partition, self.last_gap.unwrap_or(0)).await?);
            }
        }
        self.files.sync_at_start(self.files.dirty(|_| true)).await?;
        self.files.with_reserves_of_before(async || self.files.sync_directories().await).await?;
        let partitions = self.partitions.into_values().map(|partition| partition.state).collect();
        let continued_sets = self.sets.continued.take().unwrap_or_default();
        let sets = self.sets.finish(&self.fs, &self.data_dir, &self.assignment_epochs, losses).await?;
        Ok(ReplayedJournal { partitions, sets, continued_sets, lost })
    }
}

/// Returns the state of a partition whose records are all in the segments of its checkpoint.
pub(crate) fn without_entries(checkpoint: &PartitionCheckpoint) -> Result<RecoveredPartition, FormatError> {
    let mut partition = restore(checkpoint)?;
    partition.complete();
    Ok(partition.state)
}

/// Returns whether the metadata has dropped a partition. It says nothing about ids that it has not assigned (row a).
fn is_dropped(id: PartitionId, live: &BTreeMap<PartitionId, PartitionConfig>, assigned: AssignedIds) -> bool {
    id < assigned.next && !live.contains_key(&id)
}

/// Applies one whole entry. Returns a description of the problem if the entry does not fit.
async fn apply(
    files: &SegmentFiles,
    partition: &mut ReplayedPartition,
    header: &EntryHeader,
    payload: &[u8],
) -> Result<Option<&'static str>, StorageError> {
    match header.kind {
        EntryKind::Data => apply_data(files, partition, header, payload).await,
        EntryKind::DirectWrite => match DirectWriteRef::decode(payload, header.position) {
            Ok(direct) => apply_direct_write(files, partition, header, &[], direct).await,
            Err(_) => Ok(Some("payload is not a direct write")),
        },
        EntryKind::ReplicatedDirectWrite => {
            // Row p: an applied batch that is a replicated direct write.
            let location = (header.partition, header.segment_base, header.position);
            let reference = ReplicatedDirectWriteRef::decode(payload).ok();
            let at_location = reference.filter(|direct| {
                (direct.location.partition, direct.location.segment_base, direct.location.position) == location
            });
            let (_, before) = partition.state.tail.as_chunks::<BLOCK>();
            let Some((head, direct)) = at_location.map(|reference| reference.into_direct_write(before)) else {
                return Ok(Some("the batch is not at the location of its replicated direct write"));
            };
            apply_direct_write(files, partition, header, &head, direct).await
        }
        EntryKind::Carry => apply_carry(files, partition, header, payload).await, // row j: carry
        EntryKind::LogStart => {
            // Row k: log start.
            let state = &mut partition.state;
            state.log_start = state.log_start.max(header.base_offset);
            let keep = state.segments.iter().rposition(|segment| segment.base <= state.log_start).unwrap_or(0);
            state.segments.drain(..keep.min(state.segments.len().saturating_sub(1)));
            if let Some(first) = state.segments.first() {
                partition.first_base = partition.first_base.max(first.base);
            }
            Ok(None)
        }
        EntryKind::Drop
        | EntryKind::SetEntry
        | EntryKind::SparseSetEntry
        | EntryKind::SetState
        | EntryKind::Applied => Ok(None),
    }
}

/// Makes the segment at `base` the last one. If it is new, the segment before it is completed. Returns `None` if the
/// entry belongs to an older, full segment.
async fn enter_segment(
    files: &SegmentFiles,
    partition: &mut ReplayedPartition,
    base: Offset,
) -> Result<Option<()>, StorageError> {
    match partition.state.segments.last().map(|last| last.base) {
        Some(last) if last == base => return Ok(Some(())),
        Some(last) if last > base => return Ok(None),
        None if partition.first_base > base => return Ok(None),
        _ => {}
    }
    // Row h, data in the next segment: the tail is padded to the block, so its write-back leaves nothing behind.
    let padded = align_up(partition.tail_end()) - partition.valid_bytes();
    partition.state.tail.resize(padded as usize, 0);
    write_back_blocks(files, partition).await?;
    partition.batches.clear();
    partition.open_segment(base);
    Ok(Some(()))
}

/// Applies row r: batches behind padding.
fn restore_padding(partition: &mut ReplayedPartition, header: &EntryHeader) {
    let padding = partition.padding_before(header);
    partition.state.tail.extend(padding.into_iter().flatten());
}

async fn apply_data(
    files: &SegmentFiles,
    partition: &mut ReplayedPartition,
    header: &EntryHeader,
    payload: &[u8],
) -> Result<Option<&'static str>, StorageError> {
    let Ok(batch) = parse_header(payload) else { return Ok(Some("payload is not a batch")) };
    if batch.base_offset != header.base_offset
        || batch.end_offset() != header.end_offset
        || batch.total_bytes() != payload.len()
    {
        return Ok(Some("batch and entry disagree"));
    }
    if enter_segment(files, partition, header.segment_base).await?.is_none() {
        return Ok(None); // row e: already in an older segment
    }
    restore_padding(partition, header);
    let valid = partition.valid_bytes();
    let tail_end = partition.tail_end();
    let end = header.position + payload.len() as u64;
    if end <= valid {
        // Row e: already in the segment.
    } else if header.position < valid && partition.state.tail.is_empty() {
        partition.state.tail.extend_from_slice(&payload[(valid - header.position) as usize..]); // row f: part is new
    } else if header.position == tail_end {
        if header.base_offset != partition.state.end_offset {
            return Ok(Some("offset does not follow the last one"));
        }
        partition.state.tail.extend_from_slice(payload); // row g: append
        partition.batches.push_back(BatchRef::of(&batch, header.position));
    } else {
        return Ok(Some("position leaves a gap or an overlap")); // row i: a gap
    }
    partition.note_batch(&batch);
    Ok(None)
}

/// Applies row o. Never writes the blocks of the direct write: a torn write would destroy their only copy. `head`
/// has the first bytes of the first batch, if the direct write has not written their block.
async fn apply_direct_write(
    files: &SegmentFiles,
    partition: &mut ReplayedPartition,
    header: &EntryHeader,
    head: &[u8],
    direct: DirectWriteRef,
) -> Result<Option<&'static str>, StorageError> {
    let offsets =
        direct.batches.first().zip(direct.batches.last()).map(|(first, last)| (first.base_offset, last.end_offset()));
    if offsets != Some((header.base_offset, header.end_offset)) {
        return Ok(Some("direct write and entry disagree"));
    }
    if enter_segment(files, partition, header.segment_base).await?.is_none() {
        return Ok(None);
    }
    restore_padding(partition, header);
    let from = align_down(header.position + head.len() as u64);
    let to = from + (direct.checksums.len() * BLOCK) as u64;
    if partition.valid_bytes() < to + direct.remainder.len() as u64 {
        let follows = header.position == partition.tail_end() && header.base_offset == partition.state.end_offset;
        let is_begun = header.position < partition.valid_bytes() && partition.state.tail.is_empty();
        if !follows && !is_begun {
            return Ok(Some("direct write leaves a gap or an overlap"));
        }
        let mut position = header.position;
        for batch in &direct.batches {
            partition.batches.extend((position >= partition.valid_bytes()).then(|| BatchRef::of(batch, position)));
            position += batch.total_bytes() as u64;
        }
        if follows {
            partition.state.tail.extend_from_slice(head);
        }
        write_back_blocks(files, partition).await?;
        let valid = partition.valid_bytes();
        let open = open_last(files, partition).await?;
        if open.allocated() < to && !partition.is_repairable {
            let error = open.corrupt(valid, "the file is missing records that the journal refers to");
            partition.missing_direct_write = Some((header.segment_base, error));
        }
        note_blocks(&open, partition, &direct.checksums[(valid - from) as usize / BLOCK..]);
        partition.state.tail = direct.remainder;
    }
    direct.batches.iter().for_each(|batch| partition.note_batch(batch));
    Ok(None)
}

/// Puts `bytes` at byte `position` of the last segment, and removes the content of the tail from there on.
fn replace_tail(
    partition: &mut ReplayedPartition,
    position: u64,
    first_batch: usize,
    bytes: &[u8],
) -> Option<&'static str> {
    let valid = partition.valid_bytes();
    let (skip, keep) = if position < valid { (valid - position, 0) } else { (0, position - valid) };
    if keep > partition.state.tail.len() as u64 {
        return Some("carried bytes leave a gap");
    }
    partition.state.tail.truncate(keep as usize);
    partition
        .batches
        .retain(|batch| batch.position + u64::from(batch.bytes) <= valid + keep || batch.position < position);
    let new = bytes.get(skip as usize..).unwrap_or_default();
    partition.state.tail.extend_from_slice(new);
    let Some(whole) = bytes.get(first_batch..) else { return Some("the first carried batch is beyond the bytes") };
    for batch in padding::batches(whole) {
        let Ok((at, batch)) = batch else { return Some("carried bytes are not whole batches") };
        let at = position + (first_batch + at) as u64;
        if at >= valid && partition.batches.back().is_none_or(|last| last.position < at) {
            partition.batches.push_back(BatchRef::of(&batch, at));
        }
        if let Some(segment) = partition.state.segments.last_mut() {
            segment.max_timestamp = segment.max_timestamp.max(batch.max_timestamp);
        }
    }
    None
}

async fn apply_carry(
    files: &SegmentFiles,
    partition: &mut ReplayedPartition,
    header: &EntryHeader,
    payload: &[u8],
) -> Result<Option<&'static str>, StorageError> {
    let Some((first_batch, bytes)) = split_carried(payload) else { return Ok(Some("carry without its prefix")) };
    if enter_segment(files, partition, header.segment_base).await?.is_none() {
        return Ok(None);
    }
    if header.position + bytes.len() as u64 <= partition.valid_bytes() {
        return Ok(None);
    }
    let problem = replace_tail(partition, header.position, first_batch, bytes);
    let state = &mut partition.state;
    state.end_offset = header.end_offset;
    state.leader_epoch = state.leader_epoch.max(header.leader_epoch);
    if let Some(segment) = state.segments.last_mut() {
        segment.end_offset = header.end_offset;
    }
    Ok(problem)
}

#[cfg(test)]
mod tests;
