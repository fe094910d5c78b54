//! The scan of one journal: finds its commits, decides which of them replay accepts, and whether the rest is a torn
//! tail or damage (rule J4). Runs only during recovery. Applies nothing; `replay.rs` does.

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

use files::{ScanFile, ShortFile, open_files, read_witness};

const SCAN_BYTES: usize = 1024 * 1024;
/// Reads in flight. With only one, the disk is idle while its bytes are checked.
const READS_IN_FLIGHT: usize = 4;

/// A valid commit found in a journal file.
#[derive(Clone, Debug)]
pub(crate) struct CommitRef {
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
    mended: Option<Rc<Vec<u8>>>,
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
            mended: None,
        }
    }
}

/// The parts of journal files that are not whole commits.
#[derive(Default)]
struct PartialCommits {
    /// Damaged commits of this journal: file, position, and their readable parts.
    damaged: Vec<(usize, u64, ReadableParts)>,
    /// The first block that is neither blank nor part of any commit of this journal.
    foreign: Option<(usize, u64)>,
}

/// The result of scanning one journal.
pub(crate) struct JournalScan {
    pub(crate) checkpoint: Checkpoint,
    /// Commits in order, from the checkpoint's replay sequence on.
    pub(crate) accepted: Vec<CommitRef>,
    pub(crate) cut: Option<CutReport>,
    /// Acknowledged commits in which one flipped bit was repaired.
    pub(crate) mended: Vec<CutReport>,
    /// Acknowledged commits that are damaged, and that the operator gave up.
    pub(crate) given_up: Vec<CutReport>,
    /// End offsets that are still readable in the commits that were given up.
    pub(crate) salvaged_ends: Vec<(PartitionId, Offset)>,
    pub(crate) witness: Option<Witness>,
    /// Set if no evidence proves that the last accepted commit was durable.
    pub(crate) is_unproven: bool,
    pub(crate) wraps: u64,
    files: Vec<ScanFile>,
}

impl JournalScan {
    /// Returns the commit and the partition of each accepted drop.
    pub(crate) fn drops(&self) -> Vec<(u64, PartitionId)> {
        self.accepted.iter().flat_map(|commit| commit.drops.iter().map(|id| (commit.sequence, *id))).collect()
    }

    /// Returns the path of the file that contains a commit.
    pub(crate) fn path(&self, commit: &CommitRef) -> &Path {
        &self.files[commit.file].path
    }

    /// Returns the accepted commits with their bytes, in order.
    pub(crate) fn commits(&self) -> impl Stream<Item = (&CommitRef, Result<AlignedBuf, StorageError>)> + Unpin {
        stream::iter(&self.accepted).map(async |commit| (commit, self.read(commit).await)).buffered(READS_IN_FLIGHT)
    }

    /// Reads an accepted commit again, and checks it.
    async fn read(&self, commit: &CommitRef) -> Result<AlignedBuf, StorageError> {
        if let Some(mended) = &commit.mended {
            let mut buf = AlignedBuf::zeroed(mended.len());
            buf.copy_from_slice(mended);
            return Ok(buf);
        }
        let file = &self.files[commit.file];
        let (read, buf) = file.file.read_new(commit.bytes, commit.position).await.during("read journal", &file.path)?;
        let same = matches!(parse_commit(&buf), Ok(parsed) if parsed.header().checksum == commit.checksum);
        if read < commit.bytes || !same {
            let detail = format!("commit {} returned different data when it was read again", commit.sequence);
            return Err(StorageError::corrupt("journal commit", &file.path, commit.position, detail));
        }
        Ok(buf)
    }
}

/// The decision about acknowledged records that cannot be recovered.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LossPolicy {
    /// Refuse to start, and change nothing.
    #[default]
    Refuse,
    /// Start without these records, and report them. Only the operator may decide this.
    Accept,
    /// As `Accept`, and go on without a journal that cannot be replayed at all. The caller decides by the report, and
    /// keeps the damaged files until other nodes have restored their records.
    SetAside,
}

/// Reads the checkpoint and every file of a journal. Decides by the table in `recover.rs` which commits replay accepts.
pub(crate) async fn scan_journal(
    shard: &Shard,
    directory: &Path,
    incarnation: Incarnation,
    losses: LossPolicy,
    progress: &RecoveryProgress,
) -> Result<JournalScan, StorageError> {
    let (checkpoint, problems) = read_checkpoint(shard, directory, incarnation).await?;
    let witness = read_witness(shard, directory, checkpoint.journal_id).await?;
    let (files, short_files) = open_files(shard, directory).await?;
    let mut found = BTreeMap::new();
    let mut remains = PartialCommits::default();
    let scans = files.iter().enumerate().map(|(index, file)| scan_file(index, file, &checkpoint, progress));
    let mut scans = stream::iter(scans).buffered(READS_IN_FLIGHT);
    while let Some(scanned) = scans.next().await {
        let (commits, of_file) = scanned?;
        found.extend(commits.into_iter().map(|commit| (commit.sequence, commit)));
        remains.damaged.extend(of_file.damaged);
        remains.foreign = remains.foreign.or(of_file.foreign);
    }
    drop(scans);
    let mut chain = Chain::new(&checkpoint);
    let mut mended = Vec::new();
    let mut given_up = Vec::new();
    let mut salvaged_ends = Vec::new();
    loop {
        chain.follow(&found);
        let vouched = vouched(&checkpoint, witness.as_ref(), &found);
        let gap = if vouched < chain.next {
            let Some(short) = chain.cut_off_by(&short_files, &files, &remains) else { break };
            short.report(chain.next)
        } else if let Some((commit, report)) = mend_next(&chain, &files, &found, &remains).await? {
            remains.forget(&chain);
            found.insert(chain.next, commit);
            mended.push(report);
            continue;
        } else {
            chain.report(&files, &found, &remains)
        };
        if losses == LossPolicy::Refuse {
            return Err(refusal(gap, &problems, vouched));
        }
        given_up.push(gap);
        salvaged_ends.extend(remains.ends_in_gap(&chain, &found));
        remains.forget(&chain);
        if !chain.skip(&found) {
            break;
        }
    }
    Ok(JournalScan { mended, given_up, salvaged_ends, ..decide(checkpoint, witness, files, &found, &remains, chain) })
}

/// The commits that replay accepts so far, and the identity of the next one.
struct Chain {
    accepted: Vec<CommitRef>,
    /// Sequence of the next commit, and checksum of the commit before it.
    next: u64,
    previous_checksum: u32,
}

impl Chain {
    fn new(checkpoint: &Checkpoint) -> Self {
        let next = checkpoint.replay_sequence;
        let previous_checksum = checkpoint.replay_previous_checksum;
        Self { accepted: Vec::new(), next, previous_checksum }
    }

    /// Accepts the commits that continue the chain.
    fn follow(&mut self, found: &BTreeMap<u64, CommitRef>) {
        while let Some(commit) = next_commit(found, self.next) {
            if commit.previous_checksum != self.previous_checksum && !Mutation::NoChainCheck.is_active() {
                break;
            }
            (self.next, self.previous_checksum) = (commit.sequence + 1, commit.checksum);
            self.accepted.push(commit.clone());
        }
    }

    /// Continues with the next whole commit, even if others are missing before it. Returns false if there is none.
    fn skip(&mut self, found: &BTreeMap<u64, CommitRef>) -> bool {
        let Some(later) = found.range(self.next + 1..).next().map(|(_, commit)| commit) else { return false };
        (self.next, self.previous_checksum) = (later.sequence, later.previous_checksum);
        true
    }

    /// Reports the position of the next commit, and its readable parts.
    fn report(&self, files: &[ScanFile], found: &BTreeMap<u64, CommitRef>, remains: &PartialCommits) -> CutReport {
        let suspect = remains.of(self);
        let (file, position) = match (suspect, found.get(&self.next), self.accepted.last()) {
            (Some((file, position, _)), ..) => (*file, *position),
            (None, Some(commit), _) => (commit.file, commit.position),
            (None, None, Some(last)) => (last.file, last.position + last.bytes as u64),
            (None, None, None) => (0, 0),
        };
        let path = files.get(file).map_or_else(PathBuf::new, |file| file.path.clone());
        let detail = suspect.map_or_else(|| "nothing is left of it".to_owned(), |(_, _, salvage)| salvage.to_string());
        CutReport { path, position, sequence: self.next, detail }
    }

    /// Returns a file whose missing part may have had the next commit. That commit directly follows the last one, or
    /// is the first one of another file.
    fn cut_off_by<'a>(
        &self,
        short_files: &'a [ShortFile],
        files: &[ScanFile],
        remains: &PartialCommits,
    ) -> Option<&'a ShortFile> {
        short_files.iter().find(|short| {
            let is_in_file = |index: usize| files[index].path == short.path;
            let ends_file =
                |last: &CommitRef| is_in_file(last.file) && last.position + last.bytes as u64 >= short.bytes;
            short.bytes == 0
                || self.accepted.last().is_some_and(ends_file)
                || remains.of(self).is_some_and(|(file, ..)| is_in_file(*file))
        })
    }
}

/// Returns the error for a gap. If a checkpoint slot is damaged, its commits may be recycled already. Then the slot is
/// to blame, so the error names the `problems` of the slots.
fn refusal(gap: CutReport, problems: &[String], vouched: u64) -> StorageError {
    let CutReport { path, position, sequence, mut detail } = gap;
    if sequence <= vouched {
        detail = format!(
            "commit {sequence} is damaged or missing, but the journal proves that all commits up to {vouched} were \
             durable: {detail}"
        );
    }
    for problem in problems {
        detail = format!("{detail}; {problem}");
    }
    StorageError::Corrupt { what: "journal commit", path, position, detail }
}

/// Returns the highest commit that was durable, according to any commit, the checkpoint or the witness.
fn vouched(checkpoint: &Checkpoint, witness: Option<&Witness>, found: &BTreeMap<u64, CommitRef>) -> u64 {
    let witnessed = witness.filter(|_| !Mutation::WitnessIgnored.is_active()).map(|witness| witness.durable_sequence);
    found.values().map(|commit| commit.durable_sequence).chain(witnessed).fold(checkpoint.durable_sequence, u64::max)
}

/// Repairs the next commit of the chain, if its only damage is one flipped bit.
async fn mend_next(
    chain: &Chain,
    files: &[ScanFile],
    found: &BTreeMap<u64, CommitRef>,
    remains: &PartialCommits,
) -> Result<Option<(CommitRef, CutReport)>, StorageError> {
    let Some((index, position, _)) = remains.of(chain) else { return Ok(None) };
    let Some(file) = files.get(*index) else { return Ok(None) };
    let behind = found.values().filter(|commit| commit.file == *index && commit.position > *position);
    let end = behind.map(|commit| commit.position).min().unwrap_or(file.bytes);
    let bytes = (end - position).min(COMMIT_BYTES_MAX as u64) as usize;
    let (read, buf) = file.file.read_new(bytes, *position).await.during("read journal", &file.path)?;
    let checksum = found.get(&(chain.next + 1)).map(|commit| commit.previous_checksum);
    let Some(mended) = repair_flipped_bit(buf.get(..read).unwrap_or(&[]), checksum) else { return Ok(None) };
    let Ok(commit) = parse_commit(&mended.commit) else { return Ok(None) };
    let reference = CommitRef::new(*index, *position, &commit);
    if (reference.sequence, reference.previous_checksum) != (chain.next, chain.previous_checksum) {
        return Ok(None);
    }
    let detail = format!("one flipped bit in byte {} was corrected", position + mended.byte as u64);
    let report = CutReport { path: file.path.clone(), position: *position, sequence: chain.next, detail };
    Ok(Some((CommitRef { mended: Some(Rc::new(mended.commit)), ..reference }, report)))
}

/// Returns the newer valid checkpoint, and the problems of the slots.
async fn read_checkpoint(
    shard: &Shard,
    directory: &Path,
    incarnation: Incarnation,
) -> Result<(Checkpoint, Vec<String>), StorageError> {
    let mut best: Option<Checkpoint> = None;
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
                if best.as_ref().is_none_or(|best| best.generation < checkpoint.generation) {
                    best = Some(checkpoint);
                }
            }
            Err(error) if error.what == VERSION_RULE => {
                return Err(StorageError::corrupt(NEWER_FORMAT, &path, 0, error));
            }
            Err(error) => problems.push(format!("{}: {error}", path.display())),
        }
    }
    match best {
        Some(best) => Ok((best, problems)),
        None => {
            let detail = format!("no valid slot; {}", problems.join("; "));
            Err(StorageError::corrupt("checkpoint", directory, 0, detail))
        }
    }
}

/// Finds the commits of one file. Reads it through a sliding window, which grows if a commit does not fit.
async fn scan_file(
    index: usize,
    file: &ScanFile,
    checkpoint: &Checkpoint,
    progress: &RecoveryProgress,
) -> Result<(Vec<CommitRef>, PartialCommits), StorageError> {
    let mut found = Vec::new();
    let mut remains = PartialCommits::default();
    let mut position = 0;
    let mut wanted = BLOCK;
    let mut window = AlignedBuf::zeroed((file.bytes as usize).clamp(BLOCK, SCAN_BYTES));
    let mut window_at = 0;
    let mut window_bytes = 0;
    while position < file.bytes {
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
            Err(CommitError::UnknownVersion { got }) if peek_ours(bytes, checkpoint) => {
                let detail =
                    format!("an intact commit has format version {got}, which this version of ouzel does not support");
                return Err(StorageError::corrupt(NEWER_FORMAT, &file.path, position, detail));
            }
            Err(_) => {
                remains.note(index, position, bytes, checkpoint);
                BLOCK
            }
        };
        position += step as u64;
        progress.read(step);
        wanted = BLOCK;
    }
    Ok((found, remains))
}

impl PartialCommits {
    /// Returns the remains of the next commit of a chain: file, position, and its readable parts.
    fn of(&self, chain: &Chain) -> Option<&(usize, u64, ReadableParts)> {
        self.damaged.iter().find(|(_, _, salvage)| salvage.continues(chain.next, chain.previous_checksum))
    }

    /// Returns the end offsets in the remains of the next commit of a chain, and of the damaged commits after it.
    fn ends_in_gap(&self, chain: &Chain, found: &BTreeMap<u64, CommitRef>) -> Vec<(PartitionId, Offset)> {
        let gap = chain.next..found.range(chain.next + 1..).next().map_or(u64::MAX, |(sequence, _)| *sequence);
        let salvages = self.damaged.iter().map(|(_, _, salvage)| salvage).filter(|salvage| {
            gap.contains(&salvage.sequence) || salvage.continues(chain.next, chain.previous_checksum)
        });
        salvages.flat_map(|salvage| salvage.ends.iter().copied()).collect()
    }

    /// Removes the remains of the next commit of a chain, because the decision about it was made. They must not count
    /// as evidence about the end of the journal, even if their sequence is damaged.
    fn forget(&mut self, chain: &Chain) {
        let location = self.of(chain).map(|(file, position, _)| (*file, *position));
        self.damaged.retain(|(file, position, _)| Some((*file, *position)) != location);
        // The other blocks of the commit count as foreign bytes.
        self.foreign = None;
    }

    /// Notes a block at which no whole commit starts.
    fn note(&mut self, file: usize, position: u64, bytes: &[u8], checkpoint: &Checkpoint) {
        match salvage(bytes, checkpoint.journal_id, checkpoint.incarnation) {
            Some(salvage) => self.damaged.push((file, position, salvage)),
            None if !is_blank(bytes.get(..BLOCK).unwrap_or(bytes)) => {
                self.foreign.get_or_insert((file, position));
            }
            None => {}
        }
    }
}

fn peek_ours(bytes: &[u8], checkpoint: &Checkpoint) -> bool {
    let header = bytes.first_chunk::<COMMIT_HEADER_BYTES>().and_then(|bytes| peek_header(bytes).ok());
    header.is_some_and(|header| is_ours(&header, checkpoint))
}

fn is_ours(header: &CommitHeader, checkpoint: &Checkpoint) -> bool {
    header.fields.journal_id == checkpoint.journal_id && header.fields.incarnation == checkpoint.incarnation
}

/// Returns the commit with number `sequence`. If the chain is not checked, returns the first one from there on.
fn next_commit(found: &BTreeMap<u64, CommitRef>, sequence: u64) -> Option<&CommitRef> {
    if Mutation::NoChainCheck.is_active() {
        return found.range(sequence..).next().map(|(_, commit)| commit);
    }
    found.get(&sequence)
}

/// Judges the bytes after the last commit of the chain. No evidence says that they were durable.
fn decide(
    checkpoint: Checkpoint,
    witness: Option<Witness>,
    files: Vec<ScanFile>,
    found: &BTreeMap<u64, CommitRef>,
    remains: &PartialCommits,
    chain: Chain,
) -> JournalScan {
    let next = chain.next;
    let suspect = remains.of(&chain);
    // Until a journal file is reused, the space after the last commit contains zeros. Later, it contains old bytes.
    let foreign = remains.foreign.filter(|_| checkpoint.replay_file <= 1);
    let (file, position) = match (suspect, found.get(&next), foreign, chain.accepted.last()) {
        (Some((file, position, _)), ..) => (*file, *position),
        (None, Some(commit), ..) => (commit.file, commit.position),
        (None, None, Some(location), _) => location,
        (None, None, None, Some(last)) => (last.file, last.position + last.bytes as u64),
        (None, None, None, None) => (0, 0),
    };
    let path = files.get(file).map_or_else(PathBuf::new, |file| file.path.clone());
    let later = found.range(next..).next().map(|(sequence, _)| *sequence);
    let detail = match (suspect, later, foreign) {
        (Some((_, _, salvage)), Some(later), _) => {
            Some(format!("commit {next}: {salvage}; the commits from {later} on are discarded with it"))
        }
        (Some((_, _, salvage)), ..) => Some(format!("commit {next}: {salvage}")),
        (None, Some(later), _) => Some(format!("commit {next} is missing before commit {later}")),
        (None, None, Some(_)) => Some("bytes of a commit whose beginning is lost".to_owned()),
        (None, None, None) => None,
    };
    let cut = detail.map(|detail| CutReport { path, position, sequence: next, detail });
    let accepted = chain.accepted;
    let is_unproven = accepted.last().is_some_and(|last| last.sequence > vouched(&checkpoint, witness.as_ref(), found));
    // Files are used in turn and numbered in order. If there are more numbers than files, files were reused.
    let wraps = u64::from(checkpoint.replay_file).saturating_sub(1) / files.len().max(1) as u64;
    let mended = Vec::new();
    let given_up = Vec::new();
    let salvaged_ends = Vec::new();
    JournalScan { checkpoint, accepted, cut, mended, given_up, salvaged_ends, witness, is_unproven, wraps, files }
}
