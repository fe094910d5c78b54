//! Inspects journals: the commits of a directory, the chain that they form, and the checkpoints. Storage owns the
//! formats. Applies nothing. Runs on the CLI's main thread.
//!
//! Rule J4 tells damage from an old or torn write: from the start of replay to the highest commit known to be durable,
//! every commit must exist, whole and chained. A later commit may be a write that was cut off.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use ouzel_protocol::{Offset, PartitionId};
use ouzel_storage::format::BLOCK;
use ouzel_storage::format::checkpoint::Checkpoint;
use ouzel_storage::format::commit::{
    Commit, CommitError, CommitHeader, EntryHeader, EntryKind, ReadableParts, parse_commit, salvage,
};
use ouzel_storage::format::size_mark::SizeMark;
use ouzel_storage::format::witness::FILE_NAME as WITNESS_NAME;
use serde_json::{Value, json};

use super::findings::{Findings, Section, Window, list, name_of, read_file};
use super::{Inspection, witness};
use crate::units::human_bytes;

/// Largest checkpoint that is read, in bytes.
const CHECKPOINT_BYTES_MAX: u64 = 1 << 30;

/// A whole commit and its position.
#[derive(Clone, Debug)]
pub(super) struct FoundCommit {
    pub(super) file: PathBuf,
    pub(super) position: u64,
    pub(super) header: CommitHeader,
    pub(super) data_bytes: u64,
    /// New end offset of each partition that the commit appends to.
    pub(super) ends: Vec<(PartitionId, Offset)>,
    /// New log start of each partition whose beginning the commit deletes.
    pub(super) log_starts: Vec<(PartitionId, Offset)>,
    /// References to direct writes or fragments of them, and the entries that apply batches.
    pub(super) direct_writes: Vec<(EntryHeader, Vec<u8>)>,
    /// The partitions that the commit drops. The lists above have only their entries after the drop.
    drops: Vec<PartitionId>,
}

impl FoundCommit {
    fn forget(&mut self, is_dropped: impl Fn(PartitionId) -> bool) {
        self.ends.retain(|(partition, _)| !is_dropped(*partition));
        self.log_starts.retain(|(partition, _)| !is_dropped(*partition));
        // The entry of a replica set counts only with the one that applies it.
        self.direct_writes.retain(|(entry, _)| entry.kind.is_sparse() || !is_dropped(entry.partition));
    }
}

/// Contents of one journal directory.
#[derive(Debug)]
pub(super) struct Journal {
    pub(super) directory: PathBuf,
    /// The valid checkpoint with the highest generation.
    pub(super) checkpoint: Option<Checkpoint>,
    /// The whole commits of this journal, by sequence.
    pub(super) commits: BTreeMap<u64, FoundCommit>,
    pub(super) file_count: usize,
    pub(super) file_bytes: u64,
    pub(super) findings: Findings,
}

impl Journal {
    /// Forgets the state of each partition before its last drop, as replay does. A partition that has left a node may
    /// return with the same id, and the files of its earlier assignment epoch are gone.
    pub(super) fn forget_dropped(&mut self) {
        let mut dropped = BTreeSet::new();
        for (sequence, commit) in self.commits.iter_mut().rev() {
            commit.forget(|partition| dropped.contains(&partition));
            dropped.extend(commit.drops.iter().copied());
            // A checkpoint from after a drop has the later assignment epoch.
            if let Some(checkpoint) = self.checkpoint.as_mut().filter(|of| of.durable_sequence < *sequence) {
                checkpoint.partitions.retain(|old| !commit.drops.contains(&old.partition));
            }
        }
    }
}

/// Reads a journal directory and finds its damage.
pub(super) fn read(directory: &Path) -> Result<Journal> {
    let mut findings = Findings::default();
    let checkpoint = read_checkpoints(directory, &mut findings)?;
    // A broker may be running, so the witness is read before the commits that it proves.
    let path = directory.join(WITNESS_NAME);
    let witness = checkpoint.as_ref().and_then(|of| witness::read(&path, Some(of.journal_id), &mut findings));
    let mut journal = Journal {
        directory: directory.to_path_buf(),
        checkpoint,
        commits: BTreeMap::new(),
        file_count: 0,
        file_bytes: 0,
        findings,
    };
    let mut all = Vec::new();
    let mut broken = Vec::new();
    for name in list(directory)?.iter().filter(|name| name.ends_with(".journal")) {
        let path = directory.join(name);
        journal.file_count += 1;
        journal.file_bytes += std::fs::metadata(&path).map_or(0, |about| about.len());
        walk(&path, journal.checkpoint.as_ref(), &mut all, &mut broken)?;
    }
    for mark in list(directory)?.iter().filter_map(|name| SizeMark::parse(name)) {
        check_size(&directory.join(mark.journal_name()), mark, &mut journal.findings);
    }
    // Without a checkpoint, the journal of the most recent commit is the one in force.
    let id = journal.checkpoint.as_ref().map(|checkpoint| checkpoint.journal_id).or_else(|| {
        all.iter().max_by_key(|commit| commit.header.fields.written_at_ms).map(|commit| commit.header.fields.journal_id)
    });
    all.retain(|commit| Some(commit.header.fields.journal_id) == id);
    for commit in all {
        journal.commits.insert(commit.header.fields.sequence, commit);
    }
    check_chain(&mut journal, &broken, witness.map_or(0, |witness| witness.durable_sequence));
    Ok(journal)
}

/// Reports a journal file that is shorter than its mark says.
fn check_size(path: &Path, mark: SizeMark, findings: &mut Findings) {
    let bytes = std::fs::metadata(path).map_or(0, |about| about.len());
    if bytes < mark.bytes {
        findings.damage(path, bytes, format!("the file is missing or truncated: expected {} bytes", mark.bytes));
    }
}

pub(super) fn inspect_size_mark(path: &Path, mark: SizeMark) -> Inspection {
    let name = mark.journal_name();
    let mut findings = Findings::default();
    check_size(&path.with_file_name(&name), mark, &mut findings);
    let title = format!("the expected size of journal file {name} is {}", human_bytes(mark.bytes));
    let json = json!({ "kind": "size mark", "file": name, "bytes": mark.bytes });
    Inspection { sections: vec![Section::line(title)], json, findings }
}

/// Remains of a damaged commit.
struct DamagedCommit {
    file: PathBuf,
    position: u64,
    salvage: ReadableParts,
    why: String,
}

/// Finds all whole commits of a file, also those of older journals, and the remains of this journal's damaged commits.
fn walk(
    path: &Path,
    checkpoint: Option<&Checkpoint>,
    found: &mut Vec<FoundCommit>,
    broken: &mut Vec<DamagedCommit>,
) -> Result<()> {
    let mut window = Window::open(path, u64::MAX)?;
    let mut position = 0;
    let mut wanted = BLOCK;
    while position < window.end() {
        let bytes = window.get(position, wanted).with_context(|| format!("cannot read {}", path.display()))?;
        let at_hand = bytes.len();
        let step = match parse_commit(bytes) {
            Ok(commit) => {
                found.push(found_commit(path, position, &commit));
                commit.padded_bytes()
            }
            Err(CommitError::NeedMore { bytes: needed }) if at_hand >= wanted && needed > at_hand => {
                wanted = needed;
                continue;
            }
            Err(error) => {
                let salvage = checkpoint.and_then(|of| salvage(bytes, of.journal_id, of.incarnation));
                broken.extend(salvage.map(|salvage| DamagedCommit {
                    file: path.to_path_buf(),
                    position,
                    salvage,
                    why: error.to_string(),
                }));
                BLOCK
            }
        };
        position += step as u64;
        wanted = BLOCK;
    }
    Ok(())
}

fn found_commit(path: &Path, position: u64, commit: &Commit<'_>) -> FoundCommit {
    let mut found = FoundCommit {
        file: path.to_path_buf(),
        position,
        header: *commit.header(),
        data_bytes: 0,
        ends: Vec::new(),
        log_starts: Vec::new(),
        direct_writes: Vec::new(),
        drops: Vec::new(),
    };
    for (entry, payload) in commit.entries().flatten() {
        if entry.kind.is_sparse() || matches!(entry.kind, EntryKind::DirectWrite | EntryKind::Applied) {
            found.direct_writes.push((entry, payload.to_vec()));
        }
        if entry.kind == EntryKind::Drop {
            found.forget(|partition| partition == entry.partition);
            found.drops.push(entry.partition);
        }
        if entry.kind == EntryKind::LogStart {
            found.log_starts.push((entry.partition, entry.base_offset));
        }
        if entry.kind.carries_batches() || entry.kind.is_sparse() || entry.kind == EntryKind::SetEntry {
            found.data_bytes += payload.len() as u64;
        }
        // A batch in an entry of a replica set belongs to its partition only once it is applied.
        if (entry.kind.carries_batches() || matches!(entry.kind, EntryKind::Applied | EntryKind::DirectWrite))
            && entry.last_fragment
        {
            found.ends.push((entry.partition, entry.end_offset));
        }
    }
    found
}

/// Applies rule J4: from the start of replay to the highest sequence known to be durable, every commit must exist and
/// be chained.
fn check_chain(journal: &mut Journal, broken: &[DamagedCommit], witnessed: u64) {
    let known = journal.commits.values().map(|commit| commit.header.fields.durable_sequence).fold(witnessed, u64::max);
    let checkpoint = journal.checkpoint.as_ref();
    let durable = known.max(checkpoint.map_or(0, |checkpoint| checkpoint.durable_sequence));
    let Some(first) =
        checkpoint.map(|checkpoint| checkpoint.replay_sequence).or_else(|| journal.commits.keys().next().copied())
    else {
        return;
    };
    let mut previous = checkpoint.map(|checkpoint| checkpoint.replay_previous_checksum);
    let mut last_position: Option<(PathBuf, u64)> = None;
    for sequence in first..=durable {
        let Some(commit) = journal.commits.get(&sequence) else {
            match remains_of(broken, sequence, previous) {
                Some(DamagedCommit { file, position, salvage, why }) => {
                    let what = format!("durable commit {sequence} is damaged: {why}: {salvage}");
                    journal.findings.damage(file, *position, what);
                }
                None => {
                    let (path, position) = last_position.clone().unwrap_or_else(|| (journal.directory.clone(), 0));
                    journal.findings.damage(&path, position, format!("durable commit {sequence} is missing"));
                }
            }
            // The first break is enough: later commits cannot be replayed anyway.
            return;
        };
        if previous.is_some_and(|checksum| checksum != commit.header.fields.previous_checksum) {
            let what = format!("commit {sequence} does not follow from the previous commit");
            journal.findings.damage(&commit.file, commit.position, what);
            return;
        }
        previous = Some(commit.header.checksum);
        last_position = Some((commit.file.clone(), commit.position + commit.header.padded_bytes() as u64));
    }
    let mut next = durable + 1;
    while let Some(commit) = journal.commits.get(&next)
        && previous.is_none_or(|checksum| checksum == commit.header.fields.previous_checksum)
    {
        previous = Some(commit.header.checksum);
        next += 1;
    }
    if let Some(DamagedCommit { file, position, salvage, .. }) = remains_of(broken, next, previous) {
        let file = file.display();
        journal.findings.notes.push(format!(
            "{file} at byte {position}: commit {next}: {salvage}; it may never have been fsynced, so the broker will \
             discard it at startup as it would after a crash"
        ));
    }
}

/// Returns the remains of the commit with this sequence. If `previous` is known, it must be the checksum of the commit
/// before.
fn remains_of(broken: &[DamagedCommit], sequence: u64, previous: Option<u32>) -> Option<&DamagedCommit> {
    broken.iter().find(|broken| match previous {
        Some(checksum) => broken.salvage.continues(sequence, checksum),
        None => broken.salvage.sequence == sequence,
    })
}

fn read_checkpoints(directory: &Path, findings: &mut Findings) -> Result<Option<Checkpoint>> {
    let mut best: Option<Checkpoint> = None;
    let mut problems = Vec::new();
    for slot in 0..2 {
        let path = directory.join(format!("checkpoint.{slot}"));
        if !path.exists() {
            continue;
        }
        let bytes = read_file(&path, CHECKPOINT_BYTES_MAX)?;
        match Checkpoint::decode_either(&bytes) {
            Ok((checkpoint, damage)) => {
                problems.extend(damage.map(|error| (path, error.to_string())));
                if best.as_ref().is_none_or(|best| best.generation < checkpoint.generation) {
                    best = Some(checkpoint);
                }
            }
            Err(_) if bytes.iter().all(|byte| *byte == 0) => {}
            Err(error) => problems.push((path, error.to_string())),
        }
    }
    for (path, error) in problems {
        if best.is_some() {
            let path = path.display();
            findings.notes.push(format!("{path}: {error}; using another copy, which is intact"));
        } else {
            findings.damage(&path, 0, error);
        }
    }
    Ok(best)
}

pub(super) fn inspect_directory(path: &Path, verify: bool) -> Result<Inspection> {
    let mut journal = read(path)?;
    let sections = vec![summary_section(std::slice::from_ref(&journal)), commits_section(journal.commits.values())];
    let mut object = summary_json(&journal);
    object["commits"] = journal.commits.values().map(commit_json).collect();
    let mut findings = std::mem::take(&mut journal.findings);
    if !verify {
        findings.damage.clear();
    }
    object["kind"] = "journal".into();
    Ok(Inspection { sections, json: object, findings })
}

/// Inspects one journal file: its commits, and the damage that a check of the whole directory finds in it.
pub(super) fn inspect_file(path: &Path, verify: bool) -> Result<Inspection> {
    let mut commits = Vec::new();
    walk(path, None, &mut commits, &mut Vec::new())?;
    let mut findings = Findings::default();
    if verify {
        let directory = path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
        findings = read(directory)?.findings;
        let name = name_of(path).unwrap_or_default();
        findings.damage.retain(|damage| damage.file.ends_with(&name));
    }
    let json = json!({
        "kind": "journal_file",
        "commits": commits.iter().map(commit_json).collect::<Vec<_>>(),
    });
    Ok(Inspection { sections: vec![commits_section(commits.iter())], json, findings })
}

pub(super) fn inspect_checkpoint(path: &Path) -> Result<Inspection> {
    let bytes = read_file(path, CHECKPOINT_BYTES_MAX)?;
    let mut findings = Findings::default();
    let mut rows = Vec::new();
    let mut json = json!({});
    let mut title = format!("{}: no checkpoint", path.display());
    match Checkpoint::decode(&bytes) {
        Ok(checkpoint) => {
            title = format!(
                "checkpoint {} of shard {}, start {}: replay from commit {} in file {:08x}",
                checkpoint.generation,
                checkpoint.shard,
                checkpoint.incarnation,
                checkpoint.replay_sequence,
                checkpoint.replay_file
            );
            json = checkpoint_json(&checkpoint);
            rows = checkpoint
                .partitions
                .iter()
                .map(|partition| {
                    vec![
                        partition.partition.to_string(),
                        partition.log_start.to_string(),
                        partition.end_offset.to_string(),
                        partition.segments.len().to_string(),
                        human_bytes(partition.segments.iter().map(|segment| segment.bytes).sum()),
                    ]
                })
                .collect();
        }
        Err(_) if bytes.iter().all(|byte| *byte == 0) => findings.notes.push("this slot was never written".to_string()),
        Err(error) => findings.damage(path, 0, error.to_string()),
    }
    json["kind"] = "checkpoint".into();
    let section = Section::new(title, &["partition id", "log start", "end", "segments", "bytes"], 0..5, rows);
    Ok(Inspection { sections: vec![section], json, findings })
}

fn checkpoint_json(checkpoint: &Checkpoint) -> Value {
    json!({
        "generation": checkpoint.generation,
        "incarnation": checkpoint.incarnation.0,
        "shard": checkpoint.shard.0,
        "replay_sequence": checkpoint.replay_sequence,
        "durable_sequence": checkpoint.durable_sequence,
        "replica_sets": checkpoint.sets.iter().map(|(id, set)| json!({
            "id": id.0,
            "applied": set.state.as_ref().map(|state| state.applied),
            "entries": set.entries.len(),
        })).collect::<Vec<_>>(),
        "partitions": checkpoint.partitions.iter().map(|partition| json!({
            "partition_id": partition.partition.0,
            "log_start_offset": partition.log_start.0,
            "end_offset": partition.end_offset.0,
            "segments": partition.segments.len(),
            "bytes": partition.segments.iter().map(|segment| segment.bytes).sum::<u64>(),
        })).collect::<Vec<_>>(),
    })
}

pub(super) fn summary_section(journals: &[Journal]) -> Section {
    let rows = journals.iter().map(|journal| {
        let checkpoint = journal.checkpoint.as_ref();
        let sequence = |sequence: Option<&u64>| sequence.map_or_else(|| "-".to_string(), ToString::to_string);
        vec![
            name_of(&journal.directory).unwrap_or_default(),
            checkpoint.map_or_else(|| "-".to_string(), |checkpoint| checkpoint.generation.to_string()),
            checkpoint.map_or_else(|| "-".to_string(), |checkpoint| checkpoint.replay_sequence.to_string()),
            sequence(journal.commits.keys().next()),
            sequence(journal.commits.keys().next_back()),
            journal.file_count.to_string(),
            human_bytes(journal.file_bytes),
            human_bytes(journal.commits.values().map(|commit| commit.data_bytes).sum()),
        ]
    });
    let header = &["journal", "checkpoint", "replay from", "first commit", "last commit", "files", "bytes", "data"];
    Section::new("Journals", header, 1..8, rows)
}

pub(super) fn summary_json(journal: &Journal) -> Value {
    json!({
        "journal": name_of(&journal.directory),
        "files": journal.file_count,
        "bytes": journal.file_bytes,
        "first_sequence": journal.commits.keys().next(),
        "last_sequence": journal.commits.keys().next_back(),
        "commits_count": journal.commits.len(),
        "data_bytes": journal.commits.values().map(|commit| commit.data_bytes).sum::<u64>(),
        "checkpoint": journal.checkpoint.as_ref().map(checkpoint_json),
    })
}

fn commits_section<'a>(commits: impl Iterator<Item = &'a FoundCommit>) -> Section {
    let rows = commits.map(|commit| {
        let fields = &commit.header.fields;
        vec![
            name_of(&commit.file).unwrap_or_default(),
            commit.position.to_string(),
            fields.sequence.to_string(),
            fields.durable_sequence.to_string(),
            fields.incarnation.to_string(),
            if commit.header.sync_marker { "sync marker".to_string() } else { commit.header.entry_count.to_string() },
            human_bytes(commit.data_bytes),
        ]
    });
    Section::new("Commits", &["file", "byte", "sequence", "durable", "start", "entries", "data"], 1..7, rows)
}

fn commit_json(commit: &FoundCommit) -> Value {
    json!({
        "file": name_of(&commit.file),
        "position": commit.position,
        "sequence": commit.header.fields.sequence,
        "durable_sequence": commit.header.fields.durable_sequence,
        "incarnation": commit.header.fields.incarnation.0,
        "seal": commit.header.sync_marker,
        "entries": commit.header.entry_count,
        "data_bytes": commit.data_bytes,
        "written_at_ms": commit.header.fields.written_at_ms,
    })
}

#[cfg(test)]
mod tests {
    use ouzel_protocol::{Incarnation, LeaderEpoch, ShardIndex};
    use ouzel_storage::format::checkpoint::PartitionCheckpoint;
    use ouzel_storage::format::commit::{CommitHeaderFields, CommitWriter, EntryHeader};
    use ouzel_storage::format::witness::Witness;

    use super::*;
    use ouzel_storage::AssignmentEpoch;

    fn commit(sequence: u64, previous_checksum: u32) -> (Vec<u8>, u32) {
        let mut bytes = vec![0; BLOCK];
        let fields = CommitHeaderFields {
            journal_id: 11,
            incarnation: Incarnation(1),
            sequence,
            durable_sequence: sequence - 1,
            previous_checksum,
            written_at_ms: 0,
        };
        let mut writer = CommitWriter::new(&mut bytes, fields);
        let header = EntryHeader {
            kind: EntryKind::Data,
            first_fragment: true,
            last_fragment: true,
            partition: PartitionId(5),
            base_offset: Offset(10 * sequence),
            end_offset: Offset(10 * sequence + 10),
            segment_base: Offset(0),
            position: 0,
            assignment_epoch: AssignmentEpoch::FIRST,
            leader_epoch: LeaderEpoch(0),
        };
        writer.push(&header, &[&[7; 100]]).expect("fits");
        let (_, checksum) = writer.finish();
        (bytes, checksum)
    }

    fn checkpoint() -> Checkpoint {
        Checkpoint {
            sets: Default::default(),
            generation: 1,
            journal_id: 11,
            incarnation: Incarnation(1),
            shard: ShardIndex(0),
            replay_sequence: 1,
            replay_previous_checksum: 0,
            replay_file: 1,
            durable_sequence: 0,
            partitions: Vec::new(),
        }
    }

    #[test]
    fn only_a_checkpoint_from_before_a_drop_loses_the_partition() {
        for (durable_sequence, count) in [(1, 0), (2, 1)] {
            let partitions = vec![PartitionCheckpoint {
                partition: PartitionId(5),
                assignment_epoch: AssignmentEpoch::FIRST,
                leader_epoch: LeaderEpoch(0),
                log_start: Offset(0),
                end_offset: Offset(0),
                replay_from: 0,
                compacted_to: Offset(0),
                delete_horizon_ms: None,
                segments: Vec::new(),
                producers: Vec::new(),
            }];
            let (bytes, _) = commit(2, 0);
            let found = found_commit(Path::new("file"), 0, &parse_commit(&bytes).expect("whole"));
            let mut journal = Journal {
                directory: PathBuf::new(),
                checkpoint: Some(Checkpoint { durable_sequence, partitions, ..checkpoint() }),
                commits: [(2, FoundCommit { drops: vec![PartitionId(5)], ..found })].into(),
                file_count: 1,
                file_bytes: 0,
                findings: Findings::default(),
            };
            journal.forget_dropped();
            assert_eq!(journal.checkpoint.expect("kept").partitions.len(), count);
        }
    }

    #[test]
    fn a_damaged_commit_is_a_note_and_a_proven_one_is_damage_both_with_partitions_and_offsets() {
        let directory = tempfile::tempdir().expect("directory");
        let checkpoint = checkpoint().encode().expect("small");
        std::fs::write(directory.path().join("checkpoint.1"), checkpoint).expect("written");
        let (first, checksum) = commit(1, 0);
        let (second, _) = commit(2, checksum);
        let file = directory.path().join("00000000.journal");
        let sound = [first, second].concat();
        let write_witness = |durable_sequence| {
            let witness = Witness { journal_id: self::checkpoint().journal_id, durable_sequence, ..Witness::default() };
            std::fs::write(directory.path().join(WITNESS_NAME), witness.encode().repeat(2)).expect("written");
        };

        write_witness(2);
        std::fs::write(&file, &sound[..BLOCK]).expect("written");
        let journal = read(directory.path()).expect("readable");
        assert_eq!(journal.findings.damage[0].what, "durable commit 2 is missing");
        write_witness(1);

        let mut damaged = sound.clone();
        damaged[BLOCK] ^= 1;
        std::fs::write(&file, &damaged).expect("written");
        let journal = read(directory.path()).expect("readable");
        let [note] = journal.findings.notes.as_slice() else { panic!("{:?}", journal.findings) };
        assert!(note.contains("at byte 4096: commit 2: ") && note.contains("partition 5 offsets 20..30"), "{note}");
        assert!(journal.findings.damage.is_empty());

        let mut damaged = sound;
        damaged[200] ^= 1;
        std::fs::write(&file, &damaged).expect("written");
        let journal = read(directory.path()).expect("readable");
        let [damage] = journal.findings.damage.as_slice() else { panic!("{:?}", journal.findings) };
        assert!(
            damage.what.contains("durable commit 1 is damaged") && damage.what.contains("partition 5 offsets 10..20")
        );
    }
}
