//! The input of recovery, its progress and its result, as plain values. Any thread may use them.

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

/// The start whose journals contain the log: the last one that wrote the node state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CommittedStart {
    /// Incarnation of the start.
    pub incarnation: Incarnation,
    /// Number of shards, and so of journals.
    pub shards: u16,
}

/// The partition ids that the metadata ever assigned: every id below `next`. Those that are not live were dropped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AssignedIds {
    /// The first id that is not assigned yet.
    pub next: PartitionId,
}

/// A commit that could not be accepted as it was stored: cut as a torn tail, repaired, or given up.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names say it")]
pub struct CutReport {
    pub path: PathBuf,
    pub position: u64,
    pub sequence: u64,
    /// Description of the problem, with partitions and offsets if they are readable.
    pub detail: String,
}

/// A summary of one recovery.
#[derive(Clone, Debug, Default)]
#[expect(missing_docs, reason = "the names say it")]
pub struct RecoveryReport {
    pub journals: usize,
    /// Commits accepted.
    pub commits: u64,
    /// Journal bytes of these commits.
    pub bytes: u64,
    pub entries: u64,
    /// Torn tails that were cut.
    pub cut: Vec<CutReport>,
    /// Acknowledged commits in which one flipped bit was repaired. Nothing is lost.
    pub repaired: Vec<CutReport>,
    /// Acknowledged commits that are damaged, and that the operator gave up.
    pub given_up: Vec<CutReport>,
    /// Records that are lost with these commits, or may be; at most one element for each partition.
    pub lost: Vec<LostRecords>,
    /// The journals that have lost commits, by the index of their shard.
    pub damaged: BTreeMap<u16, DamagedJournal>,
    /// The directories of partitions that no checkpoint describes any more. These partitions are recovered as empty, so
    /// the caller must move the directories away before it opens a store.
    pub orphans: Vec<PathBuf>,
    /// Journals whose last commit no evidence proves durable: the process died during that commit or soon after it.
    pub unproven: usize,
    /// Journals that have a valid witness.
    pub witnessed: usize,
    /// Journals whose witness tells of a clean stop.
    pub closed: usize,
    /// The highest metadata version in a witness.
    pub metadata_version: MetadataVersion,
    /// How often the journals had reused all of their files before the stop.
    pub wraps: u64,
    pub elapsed: Duration,
}

/// A journal that has lost commits, or cannot be replayed at all.
#[derive(Clone, Debug)]
pub struct DamagedJournal {
    /// The directory of the journal.
    pub directory: PathBuf,
    /// The replica sets that have writes behind the first lost commit; `None` if the checkpoint is behind it, or lost.
    pub(crate) continued_sets: Option<BTreeSet<SetId>>,
}

impl DamagedJournal {
    /// Returns whether the damage can have taken only the last writes of a replica set.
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
    /// Live partitions, empty ones included, and partitions on the disk whose ids the metadata has not assigned yet.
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

/// The progress of recovery. The recovering shard writes it, and other threads read it to report it. No decision
/// depends on it.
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

    /// Returns the number of all journals; 0 until it is known.
    pub fn journals_total(&self) -> u64 {
        self.journals_total.load(Ordering::Relaxed)
    }

    /// Returns the bytes that were read so far.
    pub fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Returns the most bytes that will be read; 0 until it is known.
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
    /// How often compaction has rewritten the segment.
    pub generation: u32,
    /// Valid bytes in the file, whole blocks.
    pub bytes: u64,
    /// Offset after the segment's last batch. For the last segment, this includes the tail.
    pub end_offset: Offset,
    /// Largest timestamp of the segment's batches, in milliseconds.
    pub max_timestamp: i64,
    /// The times that the segment's age counts from.
    pub times: SegmentTimes,
    /// Set if replay has written behind bytes that the files lack. The length of the file no longer shows that.
    pub is_damaged: bool,
    /// The offsets that the last owner of the segment has found damaged.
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
    /// Stored bytes behind the last segment's valid bytes.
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

    /// Moves the end offset up to `end` with a placeholder batch, so that no new record gets an offset below `end`.
    pub fn skip_to(&mut self, end: Offset) {
        while self.end_offset < end {
            let placeholder = BatchHeader::placeholder(self.end_offset, end, self.leader_epoch);
            self.push(&placeholder, &placeholder.to_bytes());
        }
    }

    /// Appends a batch without a producer or a timestamp. It must have the end offset and the epoch of the last batch.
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

/// Acknowledged records that a start gave up, by the operator's decision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LostRecords {
    /// The partition.
    pub partition: PartitionId,
    /// First lost offset: the end offset of the recovered partition.
    pub from: Offset,
    /// Offset after the last record that is known to be lost; `from` if none is known.
    pub end: Offset,
    /// Unset if the partition has no entry after the last damaged commit. That commit may then have had records from
    /// `end` on.
    pub is_end_known: bool,
}
