//! Recovery: restores the state of every partition from the disk, before anything is served. Runs once at every start,
//! on one shard. No partition is open while it runs.
//!
//! Recovery reads the checkpoints and the journals of the committed start, but of the stored records only replicated
//! direct writes that are not applied. So its duration depends on the size of the journal, not on the stored bytes.
//! Journals of other starts are ignored. The node state puts the journals of a start in force, so a start that died
//! before it wrote the node state has no effect.
//!
//! ## Decision table
//!
//! For one journal, `N` is the first commit that replay cannot accept (first break of the chain, rule J1). `D` is the
//! highest `durable_sequence` in any valid commit of this journal, any valid checkpoint slot or the witness:
//!
//! | # | Checkpoint slots | Commit `N` | `D` | Decision | Why |
//! |---|---|---|---|---|---|
//! | 1 | none valid (each holds its content twice) | any | any | refuse | a committed start has synced slot 1 before its node state |
//! | 2a | one valid or both | damaged by one flipped bit | `D >= N` | repaired in memory, reported | the next commit and the checksum tell which bit (`format/commit/bit_repair.rs`) |
//! | 2b | one valid or both | anything else | `D >= N` | refuse, naming file and byte | `N` was acknowledged: damage, not a torn write (J4) |
//! | 2c | as 2b, and the operator accepts losses | | | continue after the *gap*; each partition ends where it misses records (`replay/gaps.rs`) | every lost range is reported |
//! | 3 | valid | blank or of an older lap | `D < N` | clean end | nothing was being written, or nothing of it reached the disk |
//! | 4 | valid | damaged, or a valid later commit exists | `D < N` | torn tail: cut, reported | `N` was never synced, so never acknowledged |
//! | 5 | valid | whole, but its chain is broken | `D < N` | torn tail: cut, reported | left over from an earlier cut (J1) |
//! | 6 | valid | other bytes, and no journal file was ever reused | `D < N` | torn tail: cut, reported | its first sector is lost; if files were reused, its rest looks like older bytes (row 3) |
//! | 7 | valid | a whole commit of another version | any | refuse | a newer version of ouzel wrote it, so it must not be cut |
//! | 8 | valid | may have been in the missing part of a file | `D < N` | as 2b or 2c, before rows 3 to 6 | the evidence is gone with that part (`format/size_mark.rs`) |
//!
//! In a cluster, rows 2b and 8 are handled as 2c. After row 1, and after any refusal below, the whole journal is given
//! up (`LossPolicy::SetAside`). The broker then decides whether the node can start.
//!
//! A damaged commit is recognised as `N` by two of magic, journal id and incarnation, and by its sequence or the
//! checksum of the commit before it. A single flipped bit always leaves enough of these. The other fields are reported,
//! but never trusted.
//!
//! The chain never starts anew: replay begins at the checkpoint's `replay_sequence`, with the checksum that the
//! checkpoint names. If the newer slot is damaged, the older one is used. Its commits are either all there (row 3 or 4)
//! or recycled (row 2, because the newer commits that overwrote them contain a higher `D`).
//!
//! For one entry of an accepted commit, the first row that applies decides. Comments in `replay.rs` name the rows.
//!
//! | # | Entry | Decision |
//! |---|---|---|
//! | a | partition that the metadata does not know yet | as for a live one: old metadata must not destroy records |
//! | b | of an assignment epoch that has ended: by the metadata, a drop in this journal, or a higher assignment epoch | skip |
//! | c | commit below the partition's `replay_from` | skip: carried since |
//! | d | fragment without its first | skip if its bytes are in synced segments, else refuse |
//! | e | data wholly below the segment's valid bytes | skip: already in the segment |
//! | f | data across that boundary | keep the part behind it |
//! | g | data at the end of the tail | append |
//! | h | data in the next segment | pad the tail and write it back, then open the segment |
//! | i | data anywhere else | refuse: a gap |
//! | j | carry | replace the tail from the carry's position on |
//! | k | log start | raise it, never lower it; forget segments wholly below it |
//! | l | of a higher assignment epoch than the partition's state | forget that state first |
//! | m | entry or state of a replica set | as when it became durable (`format/sets.rs`) |
//! | n | applied batch | as data, with the bytes of its set's entry; as row d if that entry is gone |
//! | o | direct write | as data, but note the checksums of its blocks, which the segment has already; refuse if its file is too short, unless a repair can restore it |
//! | p | applied batch of a replicated direct write | as a direct write, behind the bytes of its first block |
//! | q | after a gap, an entry of rows d or i | skip; its offsets count as lost unless a later carry has them |
//! | r | data or a direct write at the next block boundary, with the next offset | complete the block with padding first |
//!
//! At the end, the parts of every partition must agree (`consistency.rs`), or the start is refused.
//! Everything accepted is synced before recovery returns (J3): journals before they are read, segments at the end.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use futures_util::StreamExt;
use ouzel_protocol::{Incarnation, Offset, PartitionId};
use ouzel_runtime::{OpenMode, Shard};

use crate::config::{PartitionConfig, StoreConfig};
use crate::copies::list_replicas;
use crate::error::{IoContext, NEWER_FORMAT, StorageError, is_lost};
use crate::format::witness::{self, SegmentDamage, Witness};
use crate::recovery::consistency;
use crate::recovery::replay::{Replay, ReplayedJournal};
use crate::recovery::scan::{JournalScan, LossPolicy, scan_journal};
use crate::space::reserve::remove_reserves_but;
use crate::state::recovered::{
    AssignedIds, CommittedStart, CutReport, DamagedJournal, LostRecords, RecoveredPartition, RecoveryProgress,
    RecoveryReport, RecoveryResult,
};

/// Returns the directory of one journal.
pub(crate) fn journal_dir(data_dir: &Path, incarnation: Incarnation, shard: u16) -> PathBuf {
    data_dir.join("journals").join(format!("{:016x}-{shard:04x}", incarnation.0))
}

/// Replays the journals of the committed start. See the module.
///
/// # Errors
/// [`StorageError::Corrupt`] if acknowledged bytes are damaged. The operator must decide, and nothing is changed.
/// [`StorageError::Io`] if the disk fails.
pub async fn recover(
    shard: &Shard,
    data_dir: &Path,
    config: &StoreConfig,
    committed: Option<CommittedStart>,
    live: &BTreeMap<PartitionId, PartitionConfig>,
    assigned: AssignedIds,
) -> Result<RecoveryResult, StorageError> {
    let progress = RecoveryProgress::default();
    recover_watched(shard, data_dir, config, committed, live, assigned, LossPolicy::Refuse, &progress).await
}

/// Does the same as [`recover`], and reports its progress. With [`LossPolicy::Accept`], damaged acknowledged records
/// are given up and reported.
///
/// # Errors
/// The errors of [`recover`].
#[expect(clippy::too_many_arguments, reason = "one call, of a start, and each is another thing")]
pub async fn recover_watched(
    shard: &Shard,
    data_dir: &Path,
    config: &StoreConfig,
    committed: Option<CommittedStart>,
    live: &BTreeMap<PartitionId, PartitionConfig>,
    assigned: AssignedIds,
    losses: LossPolicy,
    progress: &RecoveryProgress,
) -> Result<RecoveryResult, StorageError> {
    config.assert_sane();
    let started = shard.now();
    let mut report = RecoveryReport::default();
    let mut partitions = BTreeMap::new();
    let mut sets = BTreeMap::new();
    let mut salvaged_ends = Vec::new();
    let mut damage = Vec::new();
    let journals = committed.iter().flat_map(|start| (0..start.shards).map(|index| (start.incarnation, index)));
    for (incarnation, index) in journals {
        let directory = journal_dir(data_dir, incarnation, index);
        let replaying = async {
            let scan = scan_journal(shard, &directory, incarnation, losses, progress).await?;
            note_scan(&mut report, &scan, losses);
            let replay = Replay::new(shard, data_dir, config, &scan.checkpoint, live, assigned, &scan.drops())
                .map_err(|error| StorageError::corrupt("checkpoint", &directory, 0, error))?;
            let replayed = replay_commits(replay, &scan, losses, progress, &mut report).await?;
            check_partitions(&replayed.partitions, &partitions, &directory)?;
            Ok::<_, StorageError>((scan, replayed))
        };
        match replaying.await {
            Ok((scan, mut replayed)) => {
                if let Some(gap) = scan.given_up.first() {
                    let continued_sets =
                        (gap.sequence > scan.checkpoint.durable_sequence).then_some(replayed.continued_sets);
                    report.damaged.insert(index, DamagedJournal { directory, continued_sets });
                }
                salvaged_ends.extend(scan.salvaged_ends);
                damage.extend(scan.witness.into_iter().flat_map(|witness| witness.damage));
                report.lost.append(&mut replayed.lost);
                sets.append(&mut replayed.sets);
                for recovered in replayed.partitions {
                    if partitions
                        .get(&recovered.id)
                        .is_none_or(|other| other.assignment_epoch < recovered.assignment_epoch)
                    {
                        partitions.insert(recovered.id, recovered);
                    }
                }
            }
            Err(error @ StorageError::Corrupt { what: NEWER_FORMAT, .. }) => return Err(error),
            Err(error) if losses == LossPolicy::SetAside && error.is_damage() => {
                tracing::error!(%error, "damaged journal: none of its records can be verified; check the disk");
                report.damaged.insert(index, DamagedJournal { directory, continued_sets: None });
            }
            Err(error) => return Err(error),
        }
        progress.finish_journal();
    }
    if !report.damaged.is_empty() {
        let copies = list_replicas(&shard.fs(), data_dir).await?.into_iter();
        let orphans = copies.filter(|(id, _)| live.contains_key(id) && !partitions.contains_key(id));
        report.orphans = orphans.map(|(_, path)| path).collect();
    }
    for id in live.keys() {
        partitions.entry(*id).or_insert_with(|| {
            // A partition that is newer than the checkpoint may have had all of its entries in a gap.
            let lost = LostRecords { partition: *id, from: Offset::ZERO, end: Offset::ZERO, is_end_known: false };
            report.lost.extend((!report.damaged.is_empty()).then_some(lost));
            RecoveredPartition::empty(*id)
        });
    }
    extend_losses(&mut report.lost, salvaged_ends);
    restore_damage(&mut partitions, damage);
    report.elapsed = shard.now() - started;
    Ok(RecoveryResult { partitions, sets, report })
}

/// Checks the partitions of one journal. `earlier` has those of the journals before it.
fn check_partitions(
    partitions: &[RecoveredPartition],
    earlier: &BTreeMap<PartitionId, RecoveredPartition>,
    directory: &Path,
) -> Result<(), StorageError> {
    for recovered in partitions {
        let id = recovered.id;
        consistency::check(recovered)
            .map_err(|error| StorageError::corrupt("partition", directory, 0, format!("partition {id}: {error}")))?;
        // In a shard transfer, two journals have the same records (rule J16).
        if earlier.get(&id).is_some_and(|other| {
            other.assignment_epoch == recovered.assignment_epoch && other.end_offset != recovered.end_offset
        }) {
            let detail = format!("partition {id} appears in two journals from the same run");
            return Err(StorageError::corrupt("journal", directory, 0, detail));
        }
    }
    Ok(())
}

/// Applies the accepted commits of one journal, and notes the gaps between them.
async fn replay_commits(
    mut replay: Replay<'_>,
    scan: &JournalScan,
    losses: LossPolicy,
    progress: &RecoveryProgress,
    report: &mut RecoveryReport,
) -> Result<ReplayedJournal, StorageError> {
    let mut gaps = scan.given_up.iter().map(|gap| gap.sequence).peekable();
    let mut commits = scan.commits();
    while let Some((commit, bytes)) = commits.next().await {
        while let Some(gap) = gaps.next_if(|gap| *gap < commit.sequence) {
            replay.note_gap(gap);
        }
        progress.read(commit.bytes);
        report.entries += replay.apply_commit(&bytes?, commit, scan.path(commit)).await?;
    }
    gaps.for_each(|gap| replay.note_gap(gap));
    replay.finish(losses).await
}

/// Extends the losses whose end no later entry proves to the end offsets that were readable in damaged commits.
fn extend_losses(lost: &mut [LostRecords], salvaged_ends: Vec<(PartitionId, Offset)>) {
    let unknown = lost.iter_mut().filter(|lost| !lost.is_end_known);
    let mut unknown: BTreeMap<_, _> = unknown.map(|lost| (lost.partition, lost)).collect();
    for (id, end) in salvaged_ends {
        if let Some(lost) = unknown.get_mut(&id) {
            lost.end = lost.end.max(end);
        }
    }
}

/// Marks the damaged segments that still exist. A repair gives a segment another generation.
fn restore_damage(partitions: &mut BTreeMap<PartitionId, RecoveredPartition>, damage: Vec<SegmentDamage>) {
    for SegmentDamage { partition, base, generation, offsets } in damage {
        let mut segments = partitions.get_mut(&partition).into_iter().flat_map(|partition| &mut partition.segments);
        if let Some(segment) = segments.find(|segment| (segment.base, segment.generation) == (base, generation)) {
            segment.known_damage = Some(offsets);
        }
    }
}

fn note_scan(report: &mut RecoveryReport, scan: &JournalScan, losses: LossPolicy) {
    report.journals += 1;
    report.commits += scan.accepted.len() as u64;
    report.bytes += scan.accepted.iter().map(|commit| commit.bytes as u64).sum::<u64>();
    report.unproven += usize::from(scan.is_unproven);
    if let Some(witness) = &scan.witness {
        report.witnessed += 1;
        report.closed += usize::from(witness.is_closed);
        report.metadata_version = report.metadata_version.max(witness.metadata_version);
    }
    report.wraps += scan.wraps;
    for CutReport { path, position, sequence, detail } in &scan.mended {
        tracing::error!(
            path = %path.display(), position, sequence, %detail,
            "damaged journal commit: nothing is lost; check disk and memory"
        );
    }
    let consequence = match losses {
        LossPolicy::SetAside => "its records now exist only on other replicas",
        LossPolicy::Refuse | LossPolicy::Accept => "acknowledged records are lost",
    };
    for CutReport { path, position, sequence, detail } in &scan.given_up {
        tracing::error!(
            path = %path.display(), position, sequence, %detail,
            "damaged journal commit discarded: {consequence}"
        );
    }
    report.mended.extend(scan.mended.iter().cloned());
    report.given_up.extend(scan.given_up.iter().cloned());
    if let Some(cut) = &scan.cut {
        tracing::warn!(
            path = %cut.path.display(), position = cut.position, sequence = cut.sequence, detail = %cut.detail,
            "torn tail cut: this commit was never acknowledged"
        );
        report.cut.push(cut.clone());
    }
}

/// Returns the journal directories of the starts after `last` that were committed (rule J19). There are none, unless
/// older files were copied over the data directory or its node state was lost.
///
/// The journals of a start that died before its commit do not count, because nothing was acknowledged from them. Only a
/// committed start has a metadata version in its witness: see [`crate::Store::note_committed_start`].
///
/// # Errors
/// [`StorageError::Io`] if the disk fails.
pub async fn later_journals(shard: &Shard, data_dir: &Path, last: Incarnation) -> Result<Vec<PathBuf>, StorageError> {
    let parent = data_dir.join("journals");
    let entries = match shard.fs().read_dir(&parent).await {
        Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
        listed => listed.during("list journals", &parent)?,
    };

    let mut later = Vec::new();
    for entry in entries.iter().filter(|entry| entry.is_dir) {
        let Some(incarnation) = incarnation_of(&entry.name).filter(|incarnation| *incarnation > last) else { continue };
        if was_committed(shard, &journal_dir(data_dir, incarnation, 0)).await? {
            later.push(parent.join(&entry.name));
        }
    }
    Ok(later)
}

async fn was_committed(shard: &Shard, journal: &Path) -> Result<bool, StorageError> {
    let path = journal.join(witness::FILE_NAME);
    let read = async { shard.fs().open(&path, OpenMode::Read).await?.read_new(witness::FILE_BYTES, 0).await };
    match read.await {
        Ok((bytes, buf)) => {
            let (witness, _) = Witness::decode(buf.get(..bytes).unwrap_or_default(), None);
            Ok(witness.is_some_and(|witness| witness.metadata_version.0 > 0))
        }
        Err(error) if is_lost(&error) => Ok(false),
        Err(error) => Err(StorageError::io("read witness", &path, error)),
    }
}

/// Returns the start to which a journal directory belongs; `None` for any other name.
fn incarnation_of(name: &str) -> Option<Incarnation> {
    u64::from_str_radix(name.get(..16)?, 16).ok().map(Incarnation)
}

/// Removes the remains of earlier starts: their journals, and reserves of shards that no longer exist. Call it after
/// the start `current` is committed. It may be interrupted at any point, and the next start completes it.
///
/// # Errors
/// The error of the file system. Nothing depends on the removal.
pub async fn retire_old(shard: &Shard, data_dir: &Path, current: Incarnation) -> Result<(), StorageError> {
    let fs = shard.fs();
    let journals = data_dir.join("journals");
    let mut shards = Vec::new();
    for entry in fs.read_dir(&journals).await.during("retire", &journals)? {
        let incarnation = incarnation_of(&entry.name);
        if entry.is_dir && incarnation.is_some_and(|incarnation| incarnation != current) {
            let path = journals.join(&entry.name);
            fs.remove_dir_all(&path).await.during("retire", &path)?;
        } else if incarnation.is_some() {
            shards.extend(entry.name.get(17..).and_then(|hex| u16::from_str_radix(hex, 16).ok()));
        }
    }
    remove_reserves_but(shard, data_dir, &shards).await
}
