//! Applies a journal's accepted commits to the state in its checkpoint. Runs on one shard during recovery.
//!
//! This file decides which entries still matter, and `replay/entries.rs` applies them. The rows in the comments refer
//! to the second table in `recover.rs`. Replayed records collect in each partition's in-memory tail, and whenever the
//! tails grow too large we write their whole blocks to the segments, so that memory stays within the dirty budget.

mod assignment_epochs;
mod blocks;
mod entries;
mod gaps;
mod partition;
mod sets;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use ouzel_protocol::{PartitionId, SetId};
use ouzel_runtime::{Fs, Shard};

use crate::config::{CARRY_BYTES_MAX, PartitionConfig, ProducerLimits, StoreConfig};
use crate::error::StorageError;
use crate::format::FormatError;
use crate::format::checkpoint::{Checkpoint, PartitionCheckpoint};
use crate::format::commit::{EntryHeader, EntryKind, parse_commit};
use crate::format::sets::StoredSets;
use crate::recovery::consistency;
use crate::recovery::scan::{CommitRef, LossPolicy};
use crate::segment::SegmentFiles;
use crate::state::recovered::{AssignedIds, LostRecords, RecoveredPartition};

use assignment_epochs::AssignmentEpochs;
use blocks::{write_back_all, write_back_blocks};
use entries::ApplyError;
use partition::{FragmentOutcome, ReplayedPartition, assemble, restore};
use sets::{ReplayedSets, ResolvedPayload};

/// The result of replaying one journal.
pub(crate) struct ReplayedJournal {
    pub(crate) partitions: Vec<RecoveredPartition>,
    pub(crate) sets: StoredSets,
    /// The replica sets that have writes after a gap.
    pub(crate) continued_sets: BTreeSet<SetId>,
    pub(crate) lost: Vec<LostRecords>,
}

/// The replay of one journal.
pub(crate) struct Replay<'a> {
    fs: Fs,
    data_dir: PathBuf,
    files: SegmentFiles,
    limits: ProducerLimits,
    /// The total size of the tails above which we write them back.
    tail_bytes_max: usize,
    /// The total size of all tails.
    tail_bytes: usize,
    /// The total size of the tails right after the last write-back, which leaves their partial blocks in memory.
    remainder_bytes: usize,
    /// The partitions that this node holds according to the metadata.
    live: &'a BTreeMap<PartitionId, PartitionConfig>,
    assigned: AssignedIds,
    assignment_epochs: AssignmentEpochs,
    /// The first commit of the most recent gap. After a gap, an entry may depend on records that we do not have.
    last_gap: Option<u64>,
    partitions: BTreeMap<PartitionId, ReplayedPartition>,
    sets: ReplayedSets,
}

impl<'a> Replay<'a> {
    /// Starts from a checkpoint, leaving out the partitions that the journal or the metadata has dropped since. `drops`
    /// lists the sequence and partition of every drop in the commits that will follow.
    pub(crate) fn new(
        shard: &Shard,
        data_dir: &Path,
        config: &StoreConfig,
        checkpoint: &Checkpoint,
        live: &'a BTreeMap<PartitionId, PartitionConfig>,
        assigned: AssignedIds,
        drops: &[(u64, PartitionId)],
    ) -> Result<Self, FormatError> {
        let (assignment_epochs, surviving) = AssignmentEpochs::new(checkpoint, drops);
        let partitions: Result<_, FormatError> = surviving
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

    /// Leaves out the partitions that another journal's checkpoint has in a later assignment epoch (row b). Call it
    /// before the first commit.
    pub(crate) fn skip_transferred(&mut self, other: &Checkpoint) {
        for stored in &other.partitions {
            self.assignment_epochs.raise(stored.partition, stored.assignment_epoch);
        }
        self.partitions.retain(|id, partition| partition.state.assignment_epoch >= self.assignment_epochs.of(*id));
    }

    /// Notes that the commits from `sequence` up to the next one that is applied have been lost.
    pub(crate) fn note_gap(&mut self, sequence: u64) {
        self.last_gap = Some(sequence);
        self.partitions.values_mut().for_each(ReplayedPartition::note_gap);
        self.sets.note_gap();
    }

    /// Applies every entry of one commit, and then writes the tails back to their segments if they have grown too
    /// large. Returns the number of entries, including fragments and skipped ones.
    pub(crate) async fn apply_commit(
        &mut self,
        bytes: &[u8],
        commit: &CommitRef,
        path: &Path,
    ) -> Result<u64, StorageError> {
        let parsed = parse_commit(bytes).map_err(|error| corrupt_entry(commit, path, error))?;
        let written_at_ms = parsed.header().fields.written_at_ms;

        let mut count = 0;
        for entry in parsed.entries() {
            let (header, payload) = entry.map_err(|error| corrupt_entry(commit, path, error))?;
            count += 1;
            if header.kind.is_of_set() {
                self.sets.apply(&header, payload).map_err(|error| corrupt_entry(commit, path, error))?;
            } else {
                self.apply_partition_entry(header, payload, written_at_ms, commit, path).await?;
            }
        }

        // With very many partitions, the partial blocks alone can exceed the limit. A write-back cannot free those, so
        // we then wait until enough has been added to make another one worthwhile.
        if self.tail_bytes > self.tail_bytes_max.max(self.remainder_bytes + self.tail_bytes_max / 4) {
            self.write_back_tails().await?;
        }
        Ok(count)
    }

    /// Applies an entry to its partition, or buffers it if it is an incomplete fragment. Skips an entry that a drop or
    /// a carry has superseded, or that depends on records lost in a gap. Fails if it doesn't fit the partition's log.
    async fn apply_partition_entry(
        &mut self,
        mut header: EntryHeader,
        payload: &[u8],
        written_at_ms: i64,
        commit: &CommitRef,
        path: &Path,
    ) -> Result<(), StorageError> {
        let id = header.partition;
        let payload = self.sets.resolve(&mut header, payload);

        // Skip the entries of a copy that was dropped (row b), and start afresh when a newer copy appears (row l).
        let is_current_copy = self.assignment_epochs.advance_past(&header);
        if !is_current_copy || is_dropped(id, self.live, self.assigned) {
            return Ok(());
        }
        let assignment_epoch = self.assignment_epochs.of(id);
        let partition = self.partitions.entry(id).or_insert_with(|| ReplayedPartition::empty(id, assignment_epoch));
        if partition.state.assignment_epoch < assignment_epoch {
            *partition = ReplayedPartition::empty(id, assignment_epoch);
        }

        partition.is_repairable = self.live.get(&id).is_some_and(|config| config.is_repairable);
        partition.note_fragment(&header, commit.sequence);
        if partition.is_obsolete(commit.sequence) {
            return Ok(()); // row c
        }

        let tail_bytes_before = partition.state.tail.len();
        let is_after_gap = self.last_gap.is_some();
        let outcome = match payload {
            ResolvedPayload::Present(bytes) => assemble(&mut partition.partial_entry, &header, bytes),
            ResolvedPayload::Missing { .. } => FragmentOutcome::Orphan,
        };
        let result = match outcome {
            FragmentOutcome::Whole(header, payload) => {
                if is_after_gap && !gaps::can_apply(&self.files, partition, &header).await? {
                    return Ok(()); // row q
                }
                let result = entries::apply(&self.files, partition, &header, &payload).await;
                // A carry repeats batches that the producer state already has, unless they were lost in a gap.
                if result.is_ok() && (is_after_gap || header.kind != EntryKind::Carry) {
                    partition.note_appends(&header, &payload, written_at_ms, self.limits);
                }
                result
            }
            // We can't assemble this entry. That is expected after a gap (row q), and harmless if a segment already has
            // its bytes. Otherwise records are missing, so the journal is corrupt (row d).
            FragmentOutcome::Orphan if !is_after_gap && partition.needs_orphan(&header, payload.size()) => {
                Err(ApplyError::Invalid("fragment without its beginning"))
            }
            FragmentOutcome::Orphan | FragmentOutcome::Partial => Ok(()),
        };

        match result {
            Ok(()) => {
                self.tail_bytes = self.tail_bytes + partition.state.tail.len() - tail_bytes_before;
                Ok(())
            }
            Err(ApplyError::Storage(error)) => Err(error),
            Err(ApplyError::Invalid(problem)) => {
                let detail = format!(
                    "{problem}: {header:?} of {} bytes after end offset {} in {:?} with a tail of {} bytes",
                    payload.size(),
                    partition.state.end_offset,
                    partition.state.segments.last(),
                    partition.state.tail.len()
                );
                Err(corrupt_entry(commit, path, detail))
            }
        }
    }

    /// Frees memory by writing the whole blocks of all tails to their segments.
    async fn write_back_tails(&mut self) -> Result<(), StorageError> {
        write_back_all(&self.files, self.partitions.values_mut()).await?;
        self.tail_bytes = self.partitions.values().map(|partition| partition.state.tail.len()).sum();
        self.remainder_bytes = self.tail_bytes;
        Ok(())
    }

    /// Completes the replay: writes large tails to their segments, truncates each log that may be missing records,
    /// syncs the segments, and reads back the batches that unapplied Raft entries refer to. If a partition's direct
    /// write is missing from its file, fails under `LossPolicy::Refuse`, and otherwise logs the loss.
    pub(crate) async fn finish(mut self, losses: LossPolicy) -> Result<ReplayedJournal, StorageError> {
        let mut lost = Vec::new();
        for (id, partition) in &mut self.partitions {
            partition.is_repairable = self.live.get(id).is_some_and(|config| config.is_repairable);

            // A missing direct write only matters if its segment is still part of the log.
            if let Some(missing) = partition.missing_direct_write.take()
                && partition.state.segments.iter().any(|segment| segment.base == missing.segment_base)
            {
                let error = missing.error;
                if losses == LossPolicy::Refuse {
                    return Err(error);
                }
                tracing::error!(%error, "acknowledged records are lost");
            }

            // Whatever stays in the tail will be carried into the new journal, so it has to be small.
            if partition.state.tail.len() >= CARRY_BYTES_MAX {
                write_back_blocks(&self.files, partition).await?;
            }

            if let Some(last_gap) = self.last_gap {
                lost.extend(gaps::truncate(&self.files, partition, last_gap).await?);
            } else {
                partition.complete();
                // If we may lose records, we truncate an inconsistent log. Otherwise the caller's check rejects it.
                if losses != LossPolicy::Refuse && consistency::check(&partition.state).is_err() {
                    lost.extend(gaps::truncate(&self.files, partition, 0).await?);
                }
            }
        }

        self.files.sync_at_start(self.files.dirty(|_| true)).await?;
        self.files.with_previous_reserves(async || self.files.sync_directories().await).await?;

        let partitions = self.partitions.into_values().map(|partition| partition.state).collect();
        let continued_sets = std::mem::take(&mut self.sets.continued);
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

/// Returns whether the metadata has dropped a partition. An id that it has not assigned yet does not count as dropped,
/// because outdated metadata must not destroy records (row a).
fn is_dropped(id: PartitionId, live: &BTreeMap<PartitionId, PartitionConfig>, assigned: AssignedIds) -> bool {
    id < assigned.next && !live.contains_key(&id)
}

fn corrupt_entry(commit: &CommitRef, path: &Path, detail: impl ToString) -> StorageError {
    StorageError::corrupt("journal entry", path, commit.position, detail)
}

#[cfg(test)]
mod tests;
