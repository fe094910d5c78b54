//! Scans one journal during recovery, and decides which commits `replay.rs` will apply.
//!
//! Journal files are reused, so a commit's place in a file says nothing about its order. We therefore read every file
//! first, and then follow the chain of commits from the checkpoint. Where the chain breaks, the question is whether the
//! missing commit was ever durable. If anything proves that it was, the journal is corrupt. Otherwise we have reached
//! its end, and whatever follows is a torn write that nobody acknowledged (rule J4).

mod files;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use futures_util::{Stream, StreamExt, stream};
use ouzel_protocol::mutation::Mutation;
use ouzel_protocol::{Incarnation, Offset, PartitionId};
use ouzel_runtime::{AlignedBuf, OpenMode, Shard};

use crate::config::BLOCK;
use crate::error::{IoContext, NEWER_FORMAT, StorageError};
use crate::format::checkpoint::{Checkpoint, VERSION_RULE};
use crate::format::commit::{
    COMMIT_BYTES_MAX, COMMIT_HEADER_BYTES, Commit, CommitError, CommitHeader, EntryKind, ReadableParts, parse_commit,
    peek_header, repair_flipped_bit, salvage,
};
use crate::format::is_blank;
use crate::format::witness::Witness;
use crate::segment::read_all;
use crate::state::recovered::{CutReport, RecoveryProgress};

use files::{ScanFile, TruncatedFile, open_files, read_witness};

/// The usual size of one read.
const SCAN_BYTES: usize = 1024 * 1024;
/// Concurrent reads. With only one, the disk would be idle while we verify checksums.
const READS_IN_FLIGHT: usize = 4;

/// The location of a valid commit, and the fields that the scan needs. Replay reads the commit's bytes again.
#[derive(Clone, Debug)]
pub(crate) struct CommitRef {
    /// The index of the file among the journal's files.
    pub(crate) file: usize,
    pub(crate) position: u64,
    pub(crate) bytes: usize,
    pub(crate) sequence: u64,
    durable_sequence: u64,
    previous_checksum: u32,
    checksum: u32,
    /// The partitions that the commit drops.
    drops: Vec<PartitionId>,
    /// The repaired bytes of a commit that is damaged in the file.
    repaired: Option<Rc<Vec<u8>>>,
}

impl CommitRef {
    pub(crate) fn new(file: usize, position: u64, commit: &Commit<'_>) -> Self {
        let header = commit.header();
        Self {
            file,
            position,
            bytes: commit.padded_bytes(),
            sequence: header.fields.sequence,
            durable_sequence: header.fields.durable_sequence,
            previous_checksum: header.fields.previous_checksum,
            checksum: header.checksum,
            drops: commit
                .entries()
                .flatten()
                .filter(|(entry, _)| entry.kind == EntryKind::Drop)
                .map(|(entry, _)| entry.partition)
                .collect(),
            repaired: None,
        }
    }

    fn start(&self) -> Location {
        Location { file: self.file, position: self.position }
    }

    fn end(&self) -> Location {
        Location { file: self.file, position: self.position + self.bytes as u64 }
    }
}

/// A byte in one of the journal's files.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
struct Location {
    file: usize,
    position: u64,
}

impl Location {
    /// Builds a report about commit `sequence` at this location.
    fn report(self, files: &[ScanFile], sequence: u64, detail: String) -> CutReport {
        let path = files.get(self.file).map_or_else(PathBuf::new, |file| file.path.clone());
        CutReport { path, position: self.position, sequence, detail }
    }
}

/// A commit that we can recognize as part of this journal, but that does not parse.
struct DamagedCommit {
    location: Location,
    parts: ReadableParts,
}

/// The blocks of the journal's files that are neither blank nor part of a valid commit.
#[derive(Default)]
struct InvalidBlocks {
    damaged: Vec<DamagedCommit>,
    /// The first block that does not even start a damaged commit of this journal.
    first_foreign: Option<Location>,
}

/// The result of scanning one journal.
pub(crate) struct JournalScan {
    pub(crate) checkpoint: Checkpoint,
    /// Commits in order, from the checkpoint's replay sequence on.
    pub(crate) accepted: Vec<CommitRef>,
    /// The torn tail that follows the accepted commits, if there is one.
    pub(crate) cut: Option<CutReport>,
    /// Acknowledged commits in which one flipped bit was repaired.
    pub(crate) repaired: Vec<CutReport>,
    /// The first commit of each gap, which is a run of lost commits that may have been acknowledged.
    pub(crate) given_up: Vec<CutReport>,
    /// End offsets that are still readable in the commits of the gaps.
    pub(crate) salvaged_ends: Vec<(PartitionId, Offset)>,
    pub(crate) witness: Option<Witness>,
    /// Set if no evidence proves that the last accepted commit was durable.
    pub(crate) is_unproven: bool,
    /// How many times the journal has cycled through all of its files.
    pub(crate) wraps: u64,
    files: Vec<ScanFile>,
}

impl JournalScan {
    /// Returns the commit sequence and the partition of every drop in the accepted commits.
    pub(crate) fn drops(&self) -> Vec<(u64, PartitionId)> {
        self.accepted.iter().flat_map(|commit| commit.drops.iter().map(|id| (commit.sequence, *id))).collect()
    }

    /// Returns the path of the file that contains a commit.
    pub(crate) fn path(&self, commit: &CommitRef) -> &Path {
        &self.files[commit.file].path
    }

    /// Returns the accepted commits with their bytes, in order.
    pub(crate) fn commits(&self) -> impl Stream<Item = (&CommitRef, Result<AlignedBuf, StorageError>)> + Unpin {
        stream::iter(&self.accepted).map(async |commit| (commit, self.reread(commit).await)).buffered(READS_IN_FLIGHT)
    }

    /// Reads an accepted commit again, and verifies that it has not changed since the scan. A repaired commit comes
    /// from memory instead, because the file is still damaged.
    async fn reread(&self, commit: &CommitRef) -> Result<AlignedBuf, StorageError> {
        if let Some(repaired) = &commit.repaired {
            let mut buf = AlignedBuf::zeroed(repaired.len());
            buf.copy_from_slice(repaired);
            return Ok(buf);
        }

        let file = &self.files[commit.file];
        let (read, buf) = file.file.read_new(commit.bytes, commit.position).await.during("read journal", &file.path)?;
        let is_unchanged = matches!(parse_commit(&buf), Ok(parsed) if parsed.header().checksum == commit.checksum);
        if read < commit.bytes || !is_unchanged {
            let detail = format!("commit {} returned different data when it was read again", commit.sequence);
            return Err(StorageError::corrupt("journal commit", &file.path, commit.position, detail));
        }
        Ok(buf)
    }
}

/// What recovery does when acknowledged records cannot be recovered.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LossPolicy {
    /// Refuse to start, and discard nothing.
    #[default]
    Refuse,
    /// Start without these records, and report them. Only the operator may decide this.
    Accept,
    /// Like `Accept`, but also continue without a journal that cannot be replayed at all. The caller decides from the
    /// report whether to start, and keeps the damaged files until other nodes have restored their records.
    SetAside,
}

/// Syncs and reads a journal's checkpoint and all of its files, and decides which commits to replay. Repairs and cuts
/// only happen in memory. A gap is an error under `LossPolicy::Refuse`, and is otherwise skipped and reported. The
/// first table in `recover.rs` lists every case.
pub(crate) async fn scan_journal(
    shard: &Shard,
    directory: &Path,
    incarnation: Incarnation,
    losses: LossPolicy,
    progress: &RecoveryProgress,
) -> Result<JournalScan, StorageError> {
    let (checkpoint, slot_problems) = read_checkpoint(shard, directory, incarnation).await?;
    let witness = read_witness(shard, directory, checkpoint.journal_id).await?;
    let (files, truncated_files) = open_files(shard, directory).await?;
    let (mut found, mut invalid) = scan_files(&files, &checkpoint, progress).await?;

    // Follow the chain. At each break, we either reach the end of the journal, repair the commit, or record a gap.
    let mut chain = Chain::new(&checkpoint);
    let mut repaired = Vec::new();
    let mut given_up = Vec::new();
    let mut salvaged_ends = Vec::new();
    loop {
        chain.follow(&found);

        let durable_sequence = proven_durable_sequence(&checkpoint, witness.as_ref(), &found);
        let gap = if durable_sequence < chain.next {
            // Nothing proves that the next commit was durable, so this is the end, unless a truncated file may have
            // taken both the commit and the proof with it.
            let Some(truncated) = chain.cut_off_by(&truncated_files, &files, &invalid) else { break };
            truncated.report(chain.next)
        } else if let Some((commit, report)) = repair_next(&chain, &files, &found, &invalid).await? {
            invalid.forget_next(&chain);
            found.insert(chain.next, commit);
            repaired.push(report);
            continue;
        } else {
            chain.report_gap(&files, &found, &invalid)
        };

        if losses == LossPolicy::Refuse {
            return Err(gap_error(gap, &slot_problems, durable_sequence));
        }
        given_up.push(gap);
        salvaged_ends.extend(invalid.ends_in_gap(&chain, &found));
        invalid.forget_next(&chain);
        if !chain.skip_gap(&found) {
            break;
        }
    }

    let cut = chain.report_torn_tail(&checkpoint, &files, &found, &invalid);
    let accepted = chain.accepted;
    let durable_sequence = proven_durable_sequence(&checkpoint, witness.as_ref(), &found);
    let is_unproven = accepted.last().is_some_and(|last| last.sequence > durable_sequence);
    // Files are used in turn and get a new number each time, so a number beyond the file count means reuse.
    let wraps = u64::from(checkpoint.replay_file).saturating_sub(1) / files.len().max(1) as u64;
    Ok(JournalScan { checkpoint, accepted, cut, repaired, given_up, salvaged_ends, witness, is_unproven, wraps, files })
}

/// The valid commits of a journal, by sequence.
type FoundCommits = BTreeMap<u64, CommitRef>;

/// The commits that we have accepted so far, and what we expect of the next one.
struct Chain {
    accepted: Vec<CommitRef>,
    /// The sequence that the next commit must have.
    next: u64,
    /// The checksum that the next commit must name as its predecessor's.
    previous_checksum: u32,
}

impl Chain {
    fn new(checkpoint: &Checkpoint) -> Self {
        let next = checkpoint.replay_sequence;
        let previous_checksum = checkpoint.replay_previous_checksum;
        Self { accepted: Vec::new(), next, previous_checksum }
    }

    /// Accepts commits until the next one is missing or does not link to its predecessor.
    fn follow(&mut self, found: &FoundCommits) {
        while let Some(commit) = next_commit(found, self.next) {
            if commit.previous_checksum != self.previous_checksum && !Mutation::NoChainCheck.is_active() {
                break;
            }
            self.next = commit.sequence + 1;
            self.previous_checksum = commit.checksum;
            self.accepted.push(commit.clone());
        }
    }

    /// Moves on to the first valid commit after the break. Returns false if there is none.
    fn skip_gap(&mut self, found: &FoundCommits) -> bool {
        let Some((_, later)) = found.range(self.next + 1..).next() else { return false };
        self.next = later.sequence;
        self.previous_checksum = later.previous_checksum;
        true
    }

    /// Describes the next commit, which was durable but is lost: where it was, and what can still be read of it.
    fn report_gap(&self, files: &[ScanFile], found: &FoundCommits, invalid: &InvalidBlocks) -> CutReport {
        let detail = match invalid.next_commit(self) {
            Some(damaged) => damaged.parts.to_string(),
            None => "nothing is left of it".to_owned(),
        };
        self.locate_next(found, invalid).unwrap_or(self.end()).report(files, self.next, detail)
    }

    /// Describes what a torn write has left after the end of the chain. Returns `None` if the journal ends cleanly.
    fn report_torn_tail(
        &self,
        checkpoint: &Checkpoint,
        files: &[ScanFile],
        found: &FoundCommits,
        invalid: &InvalidBlocks,
    ) -> Option<CutReport> {
        let next = self.next;
        let damaged = invalid.next_commit(self).map(|damaged| &damaged.parts);
        let later = found.range(next..).next().map(|(sequence, _)| *sequence);
        // A new file is all zeros, so foreign bytes in it come from a torn write. In a reused file they are normal.
        let foreign = if checkpoint.replay_file <= 1 { invalid.first_foreign } else { None };

        let detail = match (damaged, later) {
            (Some(parts), Some(later)) => {
                format!("commit {next}: {parts}; the commits from {later} on are discarded with it")
            }
            (Some(parts), None) => format!("commit {next}: {parts}"),
            (None, Some(later)) => format!("commit {next} is missing before commit {later}"),
            (None, None) if foreign.is_some() => "bytes of a commit whose beginning is lost".to_owned(),
            (None, None) => return None,
        };
        let location = self.locate_next(found, invalid).or(foreign).unwrap_or(self.end());
        Some(location.report(files, next, detail))
    }

    /// Finds the commit that breaks the chain, if it is there but is damaged or links to another predecessor.
    fn locate_next(&self, found: &FoundCommits, invalid: &InvalidBlocks) -> Option<Location> {
        match invalid.next_commit(self) {
            Some(damaged) => Some(damaged.location),
            None => found.get(&self.next).map(CommitRef::start),
        }
    }

    /// Returns where the last accepted commit ends, or the start of the first file if there is none.
    fn end(&self) -> Location {
        self.accepted.last().map(CommitRef::end).unwrap_or_default()
    }

    /// Returns a truncated file whose missing part may have held the next commit. That commit would either directly
    /// follow the last one, or be the first in another file.
    fn cut_off_by<'a>(
        &self,
        truncated_files: &'a [TruncatedFile],
        files: &[ScanFile],
        invalid: &InvalidBlocks,
    ) -> Option<&'a TruncatedFile> {
        let chain_end = self.accepted.last().map(CommitRef::end);
        let damaged = invalid.next_commit(self);
        truncated_files.iter().find(|truncated| {
            let ends_with_chain =
                chain_end.is_some_and(|end| files[end.file].path == truncated.path && end.position >= truncated.bytes);
            let has_start_of_next = damaged.is_some_and(|damaged| files[damaged.location.file].path == truncated.path);
            truncated.bytes == 0 || ends_with_chain || has_start_of_next
        })
    }
}

/// Builds the error with which a gap stops the start. It includes the problems of the checkpoint slots, because they
/// may be the real cause: if we had to use the older slot, its commits may already have been recycled.
fn gap_error(gap: CutReport, slot_problems: &[String], durable_sequence: u64) -> StorageError {
    let CutReport { path, position, sequence, mut detail } = gap;
    if sequence <= durable_sequence {
        detail = format!(
            "commit {sequence} is damaged or missing, but the journal proves that all commits up to \
             {durable_sequence} were durable: {detail}"
        );
    }
    for problem in slot_problems {
        detail = format!("{detail}; {problem}");
    }
    StorageError::Corrupt { what: "journal commit", path, position, detail }
}

/// Returns the highest sequence that was durable according to any valid commit, the checkpoint or the witness.
fn proven_durable_sequence(checkpoint: &Checkpoint, witness: Option<&Witness>, found: &FoundCommits) -> u64 {
    let mut sequence = found.values().map(|commit| commit.durable_sequence).fold(checkpoint.durable_sequence, u64::max);
    if let Some(witness) = witness
        && !Mutation::WitnessIgnored.is_active()
    {
        sequence = sequence.max(witness.durable_sequence);
    }
    sequence
}

/// Repairs the chain's next commit in memory, if its only damage is one flipped bit.
async fn repair_next(
    chain: &Chain,
    files: &[ScanFile],
    found: &FoundCommits,
    invalid: &InvalidBlocks,
) -> Result<Option<(CommitRef, CutReport)>, StorageError> {
    let Some(damaged) = invalid.next_commit(chain) else { return Ok(None) };
    let Location { file: index, position } = damaged.location;
    let Some(file) = files.get(index) else { return Ok(None) };

    // The flipped bit may be in the length, so read everything up to the next valid commit in the file.
    let later = found.values().filter(|commit| commit.file == index && commit.position > position);
    let end = later.map(|commit| commit.position).min().unwrap_or(file.bytes);
    let bytes = (end - position).min(COMMIT_BYTES_MAX as u64) as usize;
    let (read, buf) = file.file.read_new(bytes, position).await.during("read journal", &file.path)?;

    let checksum = found.get(&(chain.next + 1)).map(|commit| commit.previous_checksum);
    let Some(repaired) = repair_flipped_bit(buf.get(..read).unwrap_or(&[]), checksum) else { return Ok(None) };
    let Ok(commit) = parse_commit(&repaired.commit) else { return Ok(None) };
    let reference = CommitRef::new(index, position, &commit);
    if reference.sequence != chain.next || reference.previous_checksum != chain.previous_checksum {
        return Ok(None);
    }

    let detail = format!("one flipped bit in byte {} was corrected", position + repaired.byte as u64);
    let report = damaged.location.report(files, chain.next, detail);
    Ok(Some((CommitRef { repaired: Some(Rc::new(repaired.commit)), ..reference }, report)))
}

/// Syncs and reads both checkpoint slots. Returns the newest valid checkpoint, and a description of each slot that
/// exists but is unusable, because falling back to the older slot may explain a gap in the journal.
///
/// Fails if no slot is valid, or if one is intact but has an unsupported format version. An I/O error is fatal too,
/// because it may be temporary, and the slot that we cannot read may be the newer one.
pub(super) async fn read_checkpoint(
    shard: &Shard,
    directory: &Path,
    incarnation: Incarnation,
) -> Result<(Checkpoint, Vec<String>), StorageError> {
    let mut newest: Option<Checkpoint> = None;
    let mut problems = Vec::new();
    for slot in 0..2 {
        let path = directory.join(format!("checkpoint.{slot}"));
        let file = match shard.fs().open(&path, OpenMode::ReadWrite).await {
            Ok(file) => file,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => continue,
            Err(error) => return Err(StorageError::io("open checkpoint", &path, error)),
        };
        file.fdatasync().await.during("fdatasync checkpoint", &path)?;

        match Checkpoint::decode_either(&read_all(&file, &path).await?) {
            Ok((checkpoint, _)) if checkpoint.incarnation != incarnation => {
                problems.push(format!("{} belongs to start {}", path.display(), checkpoint.incarnation));
            }
            Ok((checkpoint, damage)) => {
                if let Some(error) = damage {
                    tracing::warn!(path = %path.display(), %error, "damaged checkpoint: using its second copy");
                }
                if newest.as_ref().is_none_or(|newest| newest.generation < checkpoint.generation) {
                    newest = Some(checkpoint);
                }
            }
            Err(error) if error.what == VERSION_RULE => {
                return Err(StorageError::corrupt(NEWER_FORMAT, &path, 0, error));
            }
            Err(error) => problems.push(format!("{}: {error}", path.display())),
        }
    }

    match newest {
        Some(newest) => Ok((newest, problems)),
        None => {
            let detail = format!("no valid slot; {}", problems.join("; "));
            Err(StorageError::corrupt("checkpoint", directory, 0, detail))
        }
    }
}

/// Scans all files of a journal, several at a time, and merges the results in file order.
async fn scan_files(
    files: &[ScanFile],
    checkpoint: &Checkpoint,
    progress: &RecoveryProgress,
) -> Result<(FoundCommits, InvalidBlocks), StorageError> {
    let mut found = FoundCommits::new();
    let mut invalid = InvalidBlocks::default();
    let scans = files.iter().enumerate().map(|(index, file)| scan_file(index, file, checkpoint, progress));
    let mut scans = stream::iter(scans).buffered(READS_IN_FLIGHT);
    while let Some(scanned) = scans.next().await {
        let (commits, invalid_in_file) = scanned?;
        found.extend(commits.into_iter().map(|commit| (commit.sequence, commit)));
        invalid.damaged.extend(invalid_in_file.damaged);
        invalid.first_foreign = invalid.first_foreign.or(invalid_in_file.first_foreign);
    }
    Ok((found, invalid))
}

/// Returns this journal's valid commits in one file, and the file's invalid blocks. Fails on one of its commits in an
/// unknown format. A commit can start at any block, so after a block that does not parse we simply try the next one.
/// The file is read through a sliding window, which grows if a commit does not fit.
async fn scan_file(
    index: usize,
    file: &ScanFile,
    checkpoint: &Checkpoint,
    progress: &RecoveryProgress,
) -> Result<(Vec<CommitRef>, InvalidBlocks), StorageError> {
    let mut found = Vec::new();
    let mut invalid = InvalidBlocks::default();
    let mut position = 0;
    // How many bytes from `position` on must be in the window: a block, or the whole commit once we know its size.
    let mut wanted = BLOCK;
    let mut window = AlignedBuf::zeroed((file.bytes as usize).clamp(BLOCK, SCAN_BYTES));
    let mut window_at = 0;
    let mut window_bytes = 0;

    while position < file.bytes {
        // Refill the window if it does not cover those bytes.
        let remaining = (file.bytes - position) as usize;
        if position < window_at || position + wanted.min(remaining) as u64 > window_at + window_bytes as u64 {
            let size = wanted.max(SCAN_BYTES).min(remaining);
            if window.capacity() < size {
                window = AlignedBuf::zeroed(size);
            }
            let (read, buf) = file.file.read_at(window, size, position).await;
            window = buf;
            window_bytes = read.during("read journal", &file.path)? / BLOCK * BLOCK;
            window_at = position;
            if window_bytes < wanted.min(remaining) {
                break;
            }
        }

        let bytes = &window[(position - window_at) as usize..window_bytes];
        let step = match parse_commit(bytes) {
            Ok(commit) => {
                if is_ours(commit.header(), checkpoint) {
                    found.push(CommitRef::new(index, position, &commit));
                }
                commit.padded_bytes()
            }
            Err(CommitError::NeedMore { bytes: needed }) if bytes.len() < needed && needed <= remaining => {
                wanted = needed;
                continue;
            }
            Err(CommitError::UnknownVersion { got }) if has_our_header(bytes, checkpoint) => {
                let detail =
                    format!("an intact commit has format version {got}, which this version of ouzel does not support");
                return Err(StorageError::corrupt(NEWER_FORMAT, &file.path, position, detail));
            }
            Err(_) => {
                invalid.note(Location { file: index, position }, bytes, checkpoint);
                BLOCK
            }
        };

        position += step as u64;
        progress.read(step);
        wanted = BLOCK;
    }
    Ok((found, invalid))
}

impl InvalidBlocks {
    /// Returns the damaged commit that would have continued the chain.
    fn next_commit(&self, chain: &Chain) -> Option<&DamagedCommit> {
        self.damaged.iter().find(|damaged| damaged.parts.continues(chain.next, chain.previous_checksum))
    }

    /// Returns the end offsets that are readable in the gap, which runs from the break to the next valid commit.
    fn ends_in_gap(&self, chain: &Chain, found: &FoundCommits) -> Vec<(PartitionId, Offset)> {
        let gap_end = found.range(chain.next + 1..).next().map_or(u64::MAX, |(sequence, _)| *sequence);
        let gap = chain.next..gap_end;

        let mut ends = Vec::new();
        for DamagedCommit { parts, .. } in &self.damaged {
            if gap.contains(&parts.sequence) || parts.continues(chain.next, chain.previous_checksum) {
                ends.extend_from_slice(&parts.ends);
            }
        }
        ends
    }

    /// Forgets the chain's next commit once it has been repaired or given up, and any foreign block too. Otherwise we
    /// might later mistake them for a torn tail, for example if the damage has changed the commit's sequence.
    fn forget_next(&mut self, chain: &Chain) {
        if let Some(location) = self.next_commit(chain).map(|damaged| damaged.location) {
            self.damaged.retain(|damaged| damaged.location != location);
        }
        // The scan has counted the commit's other blocks as foreign.
        self.first_foreign = None;
    }

    /// Classifies a block at which no valid commit starts.
    fn note(&mut self, location: Location, bytes: &[u8], checkpoint: &Checkpoint) {
        if let Some(parts) = salvage(bytes, checkpoint.journal_id, checkpoint.incarnation) {
            self.damaged.push(DamagedCommit { location, parts });
        } else if !is_blank(bytes.get(..BLOCK).unwrap_or(bytes)) {
            self.first_foreign.get_or_insert(location);
        }
    }
}

/// Returns whether `bytes` start with a commit header from this journal, without verifying the checksum.
fn has_our_header(bytes: &[u8], checkpoint: &Checkpoint) -> bool {
    let header = bytes.first_chunk::<COMMIT_HEADER_BYTES>().and_then(|bytes| peek_header(bytes).ok());
    header.is_some_and(|header| is_ours(&header, checkpoint))
}

/// Returns whether a commit was written to this journal by the start that we are recovering.
fn is_ours(header: &CommitHeader, checkpoint: &Checkpoint) -> bool {
    header.fields.journal_id == checkpoint.journal_id && header.fields.incarnation == checkpoint.incarnation
}

/// Returns the commit with this sequence. Under the `NoChainCheck` mutation, it skips over missing commits.
fn next_commit(found: &FoundCommits, sequence: u64) -> Option<&CommitRef> {
    if Mutation::NoChainCheck.is_active() {
        return found.range(sequence..).next().map(|(_, commit)| commit);
    }
    found.get(&sequence)
}
