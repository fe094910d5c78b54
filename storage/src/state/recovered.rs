//! The inputs, progress and results of recovery. They are plain values, so any thread may use them.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use ouzel_protocol::{BatchHeader, Incarnation, LeaderEpoch, MetadataVersion, Offset, PartitionId, SetId};

use crate::config::PartitionConfig;
use crate::format::assignment_epoch::{AssignmentEpoch, partition_dir};
use crate::format::segment_times::SegmentTimes;
use crate::format::sets::StoredSets;
use crate::state::producers::ProducerState;

/// The start whose journals are current, which is the last one that wrote the node state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CommittedStart {
    /// Incarnation of the start.
    pub incarnation: Incarnation,
    /// Number of shards, and so of journals.
    pub shards: u16,
}

/// The partition ids that the metadata has ever assigned, which are all ids below `next`. An assigned id that is no
/// longer live belongs to a dropped partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AssignedIds {
    /// The first id that is not assigned yet.
    pub next: PartitionId,
}

/// A commit that recovery could not use as it was stored, and so cut off as a torn tail, repaired, or gave up.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names say it")]
pub struct CutReport {
    pub path: PathBuf,
    pub position: u64,
    pub sequence: u64,
    /// What is wrong with the commit, including its partitions and offsets if they are still readable.
    pub detail: String,
}

/// A summary of one recovery.
#[derive(Clone, Debug, Default)]
#[expect(missing_docs, reason = "the names say it")]
pub struct RecoveryReport {
    pub journals: usize,
    /// The number of commits that were replayed.
    pub commits: u64,
    /// The total size of those commits.
    pub bytes: u64,
    pub entries: u64,
    /// Torn tails that were cut off.
    pub cut: Vec<CutReport>,
    /// Acknowledged commits in which a single flipped bit was repaired, so that nothing was lost.
    pub repaired: Vec<CutReport>,
    /// The first commit of each gap, which is a run of corrupt or missing commits that replay skipped. A single node
    /// only skips them if the operator accepts the loss. A cluster node always does, and the broker then decides
    /// whether it can start (rule J4).
    pub given_up: Vec<CutReport>,
    /// The records that were, or may have been, lost in those gaps. There is at most one element per partition.
    pub lost: Vec<LostRecords>,
    /// The journals that have lost commits, by shard index.
    pub damaged: BTreeMap<u16, DamagedJournal>,
    /// The directories of partitions that no checkpoint describes any more. These partitions are recovered as empty, so
    /// the caller must move the directories away before it opens a store.
    pub orphans: Vec<PathBuf>,
    /// The number of journals whose last commit is not proven to be durable, because the process died during that
    /// commit or soon after it.
    pub unproven: usize,
    /// The number of journals that have a valid witness.
    pub witnessed: usize,
    /// The number of journals whose witness records a clean shutdown.
    pub closed: usize,
    /// The highest metadata version in any witness.
    pub metadata_version: MetadataVersion,
    /// How many times the journals had cycled through all of their files.
    pub wraps: u64,
    pub elapsed: Duration,
}

/// A journal that has lost commits, or cannot be replayed at all.
#[derive(Clone, Debug)]
pub struct DamagedJournal {
    /// The directory of the journal.
    pub directory: PathBuf,
    /// The replica sets that have writes after the first lost commit. `None` if we cannot tell, because the checkpoint
    /// is lost or is newer than that commit.
    pub(crate) continued_sets: Option<BTreeSet<SetId>>,
}

impl DamagedJournal {
    /// Returns whether a replica set can only have lost its newest writes, so that what remains of its log has no hole.
    pub fn is_end_of(&self, set: SetId) -> bool {
        self.continued_sets.as_ref().is_some_and(|continued| !continued.contains(&set))
    }
}

impl RecoveryReport {
    /// Returns the number of torn tails.
    pub fn torn_tails(&self) -> usize {
        self.cut.len()
    }
}

/// The state of every partition, ready for its owner shard.
#[derive(Debug)]
pub struct RecoveryResult {
    /// All live partitions, even empty ones, plus any on disk whose ids the metadata has not assigned yet.
    pub partitions: BTreeMap<PartitionId, RecoveredPartition>,
    /// The logs of the replica sets.
    pub sets: StoredSets,
    /// Summary of the recovery.
    pub report: RecoveryReport,
}

/// The recovered state that one shard takes over.
#[derive(Debug, Default)]
#[expect(missing_docs, reason = "the names say it")]
pub struct RecoveredShard {
    pub partitions: Vec<(RecoveredPartition, PartitionConfig)>,
    pub sets: StoredSets,
}

impl From<Vec<(RecoveredPartition, PartitionConfig)>> for RecoveredShard {
    fn from(partitions: Vec<(RecoveredPartition, PartitionConfig)>) -> Self {
        Self { partitions, sets: StoredSets::new() }
    }
}

/// The progress of recovery, which the recovering shard updates and other threads display. It is only informational.
#[derive(Debug, Default)]
pub struct RecoveryProgress {
    journals: AtomicU64,
    journals_total: AtomicU64,
    bytes: AtomicU64,
    bytes_max: AtomicU64,
}

impl RecoveryProgress {
    /// Sets the expected work before recovery begins: the number of journals, and the size of their files. Each journal
    /// is read at most twice: once to find its commits, and again to apply them.
    pub fn expect(&self, journals: u64, file_bytes: u64) {
        self.journals_total.store(journals, Ordering::Relaxed);
        self.bytes_max.store(2 * file_bytes, Ordering::Relaxed);
    }

    /// Returns the number of journals that are finished.
    pub fn journals(&self) -> u64 {
        self.journals.load(Ordering::Relaxed)
    }

    /// Returns the total number of journals, or 0 while that is unknown.
    pub fn journals_total(&self) -> u64 {
        self.journals_total.load(Ordering::Relaxed)
    }

    /// Returns the bytes that were read so far.
    pub fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Returns an upper bound on the bytes that will be read, or 0 while that is unknown.
    pub fn bytes_max(&self) -> u64 {
        self.bytes_max.load(Ordering::Relaxed)
    }

    /// Counts bytes that were read.
    pub(crate) fn read(&self, bytes: usize) {
        self.bytes.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    /// Counts a journal that is finished.
    pub(crate) fn finish_journal(&self) {
        self.journals.fetch_add(1, Ordering::Relaxed);
    }
}

/// One recovered segment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecoveredSegment {
    /// Offset of the segment's first record.
    pub base: Offset,
    /// How many times the segment has been rewritten.
    pub generation: u32,
    /// The number of valid bytes in the file, which is always a whole number of blocks.
    pub bytes: u64,
    /// Offset after the segment's last batch. For the last segment, this includes the tail.
    pub end_offset: Offset,
    /// Largest timestamp of the segment's batches, in milliseconds.
    pub max_timestamp: i64,
    /// The times that the segment's age counts from.
    pub times: SegmentTimes,
    /// Set if replay found the file too short or its side file damaged. Replay may have written past the missing bytes,
    /// so that the file's length no longer reveals the damage.
    pub is_damaged: bool,
    /// The offsets that the segment's previous owner had found to be damaged.
    pub known_damage: Option<Range<Offset>>,
}

impl RecoveredSegment {
    /// Returns a segment that begins at `base` and has no bytes yet.
    pub(crate) fn empty(base: Offset) -> Self {
        let times = SegmentTimes::NONE;
        Self {
            base,
            generation: 0,
            bytes: 0,
            end_offset: base,
            max_timestamp: i64::MIN,
            times,
            is_damaged: false,
            known_damage: None,
        }
    }
}

/// One recovered partition. `Send`, because its owner shard takes it over.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names say it")]
pub struct RecoveredPartition {
    pub id: PartitionId,
    pub assignment_epoch: AssignmentEpoch,
    /// Epoch of the partition's last batch.
    pub leader_epoch: LeaderEpoch,
    pub log_start: Offset,
    pub end_offset: Offset,
    pub compacted_to: Offset,
    pub delete_horizon_ms: Option<i64>,
    /// The partition's segments, oldest first.
    pub segments: Vec<RecoveredSegment>,
    /// The bytes that follow the last segment's valid bytes, and so are not in its file yet.
    pub tail: Vec<u8>,
    /// Position of the first batch that starts in the tail, or the tail's length if none does.
    pub tail_first_batch: usize,
    /// State of the idempotent producers at `end_offset`.
    pub producers: ProducerState,
}

impl RecoveredPartition {
    /// Returns a partition without records.
    pub fn empty(id: PartitionId) -> Self {
        Self {
            id,
            assignment_epoch: AssignmentEpoch::FIRST,
            leader_epoch: LeaderEpoch(0),
            log_start: Offset::ZERO,
            end_offset: Offset::ZERO,
            compacted_to: Offset::ZERO,
            delete_horizon_ms: None,
            segments: Vec::new(),
            tail: Vec::new(),
            tail_first_batch: 0,
            producers: ProducerState::default(),
        }
    }

    /// Returns the directory of the partition's files.
    pub fn directory(&self, data_dir: &Path) -> PathBuf {
        partition_dir(data_dir, self.id, self.assignment_epoch.arrival())
    }

    /// Advances the end offset to `end` with placeholder batches, so that no new record gets an offset below `end`.
    pub fn skip_to(&mut self, end: Offset) {
        while self.end_offset < end {
            let placeholder = BatchHeader::placeholder(self.end_offset, end, self.leader_epoch);
            self.push(&placeholder, &placeholder.to_bytes());
        }
    }

    /// Appends a batch that has no producer or timestamp. It must start at the end offset, and have the partition's
    /// current leader epoch.
    pub fn push(&mut self, header: &BatchHeader, batch: &[u8]) {
        assert_eq!((header.base_offset, header.leader_epoch), (self.end_offset, self.leader_epoch));
        if self.segments.is_empty() {
            self.segments.push(RecoveredSegment::empty(self.end_offset));
        }
        self.tail.extend_from_slice(batch);
        self.end_offset = header.end_offset();
        self.segments.last_mut().expect("a segment exists").end_offset = self.end_offset;
    }
}

/// Acknowledged records that are missing from a recovered partition. Other replicas may still have them, but if there
/// are none, the node only starts once the operator accepts the loss (rule J4).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LostRecords {
    /// The partition.
    pub partition: PartitionId,
    /// The first lost offset, which is the recovered partition's end offset.
    pub from: Offset,
    /// The offset after the last record that is known to be lost, or `from` if we know of none.
    pub end: Offset,
    /// Whether the loss is known to stop at `end`. It isn't if the partition has no entry after the last damaged
    /// commit, because that commit may have held more of its records.
    pub is_end_known: bool,
}
