//! Restores the state of every partition from disk. It runs on one shard at every start, before any partition is open.
//!
//! We start from each journal's checkpoint and replay the commits after it. Segments are hardly read, mainly for
//! replicated direct writes that have not been applied yet, so the time this takes depends on the size of the journals
//! and not on how much data the node stores.
//!
//! Only the journals of the *committed* start count, which is the last one that wrote the node state. A start that died
//! before that point never acknowledged anything, so its journals are ignored.
//!
//! A *witness* is a file next to a journal that records its last durable commit. A *carry* is an entry that repeats a
//! partition's last records, so that older journal files can be recycled.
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
//! | 3 | valid | blank, or from before the file was reused | `D < N` | clean end | nothing was being written, or nothing of it reached the disk |
//! | 4 | valid | damaged, or a valid later commit exists | `D < N` | torn tail: cut, reported | `N` was never synced, so never acknowledged |
//! | 5 | valid | whole, but its chain is broken | `D < N` | torn tail: cut, reported | left over from an earlier cut (J1) |
//! | 6 | valid | other bytes, and no journal file was ever reused | `D < N` | torn tail: cut, reported | its first sector is lost; if files were reused, its rest looks like older bytes (row 3) |
//! | 7 | valid | a whole commit of another version | any | refuse | a newer version of ouzel wrote it, so it must not be cut |
//! | 8 | valid | may have been in the missing part of a file | `D < N` | as 2b or 2c, before rows 3 to 6 | the evidence is gone with that part (`format/size_mark.rs`) |
//!
//! A cluster node treats rows 2b and 8 like 2c. In row 1, and wherever the next table says "refuse", it gives up the
//! whole journal instead (`LossPolicy::SetAside`), except in row o, where it only reports the loss. The broker then
//! decides whether the node can start.
//!
//! We recognize a damaged commit as `N` if two of its magic, journal id and incarnation match, and so does either its
//! sequence or its previous checksum. A single flipped bit always leaves enough of these intact. Its other fields are
//! reported, but never trusted.
//!
//! Replay always begins at the checkpoint's `replay_sequence`, with the checksum that the checkpoint names. If the
//! newer slot is damaged, we use the older one. That is safe because its commits are either all still there (row 3 or
//! 4), or were overwritten by newer commits, whose higher `D` exposes the loss (row 2).
//!
//! For one entry of an accepted commit, the first row that applies decides. Comments in `replay.rs` name the rows.
//!
//! | # | Entry | Decision |
//! |---|---|---|
//! | a | partition that the metadata does not know yet | as for a live one: old metadata must not destroy records |
//! | b | of an assignment epoch that has ended: by the metadata, a drop in this journal, or a higher assignment epoch, which after a gap may be in another journal | skip |
//! | c | commit below the partition's `replay_from` | skip: carried since |
//! | d | fragment without its first | skip if its bytes are in synced segments, else refuse |
//! | e | data wholly below the segment's valid bytes | skip: already in the segment |
//! | f | data across that boundary | keep the part after it |
//! | g | data at the end of the tail | append |
//! | h | data in the next segment | pad the tail and write it back, then open the segment |
//! | i | data anywhere else | refuse: a gap |
//! | j | carry | replace the tail from the carry's position on |
//! | k | log start | raise it, never lower it; forget segments wholly below it |
//! | l | of a higher assignment epoch than the partition's state | forget that state first |
//! | m | entry or state of a replica set | as when it became durable (`format/sets.rs`) |
//! | n | applied batch | as data, with the bytes of its set's entry; as row d if that entry is gone |
//! | o | direct write | as data, but note the checksums of its blocks, which the segment has already; refuse if its file is too short, unless a repair can restore it |
//! | p | applied batch of a replicated direct write | as a direct write, after the bytes of its first block |
//! | q | after a gap, an entry of rows d or i | skip; its offsets count as lost unless a later carry has them |
//! | r | data or a direct write at the next block boundary, with the next offset | complete the block with padding first |
//!
//! At the end, the parts of every partition must agree (`consistency.rs`), or the start is refused.
//! Everything accepted is synced before recovery returns (J3): journals before they are read, segments at the end.

use std::cmp::Ordering;
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use futures_util::StreamExt;
use ouzel_protocol::{Incarnation, Offset, PartitionId, SetId};
use ouzel_runtime::{OpenMode, Shard};

use crate::config::{PartitionConfig, StoreConfig};
use crate::copies::list_replicas;
use crate::error::{IoContext, NEWER_FORMAT, StorageError, is_lost};
use crate::format::witness::{self, SegmentDamage, Witness};
use crate::recovery::consistency;
use crate::recovery::replay::{Replay, ReplayedJournal};
use crate::recovery::scan::{JournalScan, LossPolicy, read_checkpoint, scan_journal};
use crate::space::reserve::remove_reserves_except;
use crate::state::recovered::{
    AssignedIds, CommittedStart, CutReport, DamagedJournal, LostRecords, RecoveredPartition, RecoveryProgress,
    RecoveryReport, RecoveryResult,
};

/// The number of hex digits with which a journal directory's name begins. Must match the format in [`journal_dir`].
const INCARNATION_DIGITS: usize = 16;

/// Returns the directory of one journal: `journals/<incarnation>-<shard>`, with both numbers in hex.
pub(crate) fn journal_dir(data_dir: &Path, incarnation: Incarnation, shard: u16) -> PathBuf {
    data_dir.join("journals").join(format!("{:016x}-{shard:04x}", incarnation.0))
}

/// Calls [`recover_with_policy`] without a progress report, and refuses to lose any acknowledged record.
///
/// # Errors
/// [`StorageError::Corrupt`] if acknowledged bytes are damaged. The operator must decide. No record is discarded,
/// but replay may already have written intact ones into their segments.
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
    recover_with_policy(shard, data_dir, config, committed, live, assigned, LossPolicy::Refuse, &progress).await
}

/// Rebuilds every partition and replica set by replaying the journals of the `committed` start. That is `None` if the
/// node is new or has lost its node state, in which case every partition starts empty.
///
/// `live` has the partitions that this node holds according to the metadata, and `assigned` tells a dropped partition
/// from one that the metadata doesn't know yet. `loss_policy` decides what happens if acknowledged records are damaged.
/// Success does not mean that nothing was lost, so the caller must check the report.
///
/// # Errors
/// [`StorageError::Corrupt`] for damage that the policy doesn't tolerate, or for a journal from a newer version.
/// [`StorageError::Io`] if the disk fails, except that `SetAside` treats a lost file as damage.
#[expect(clippy::too_many_arguments, reason = "called once at startup, with unrelated inputs")]
pub async fn recover_with_policy(
    shard: &Shard,
    data_dir: &Path,
    config: &StoreConfig,
    committed: Option<CommittedStart>,
    live: &BTreeMap<PartitionId, PartitionConfig>,
    assigned: AssignedIds,
    loss_policy: LossPolicy,
    progress: &RecoveryProgress,
) -> Result<RecoveryResult, StorageError> {
    config.assert_sane();
    let started = shard.now();

    let mut report = RecoveryReport::default();
    let mut partitions = BTreeMap::new();
    let mut sets = BTreeMap::new();
    let mut salvaged_ends = Vec::new();
    let mut damaged_segments = Vec::new();

    let journals = committed.iter().flat_map(|start| (0..start.shards).map(|index| (*start, index)));
    for (start, index) in journals {
        let incarnation = start.incarnation;
        let directory = journal_dir(data_dir, incarnation, index);
        // The block collects the errors of one journal, because `SetAside` continues with the next one.
        let replaying = async {
            let scan = scan_journal(shard, &directory, incarnation, loss_policy, progress).await?;
            note_scan(&mut report, &scan, loss_policy);
            let mut replay = Replay::new(shard, data_dir, config, &scan.checkpoint, live, assigned, &scan.drops())
                .map_err(|error| StorageError::corrupt("checkpoint", &directory, 0, error))?;
            if !scan.given_up.is_empty() {
                skip_transferred(shard, data_dir, start, index, &mut replay).await?;
            }
            let replayed = replay_commits(replay, &scan, loss_policy, progress, &mut report).await?;
            check_partitions(&replayed.partitions, &partitions, &directory)?;
            Ok::<_, StorageError>((scan, replayed))
        };

        match replaying.await {
            Ok((scan, mut replayed)) => {
                if let Some(damaged) = damaged_journal(&scan, directory, replayed.continued_sets) {
                    report.damaged.insert(index, damaged);
                }

                salvaged_ends.extend(scan.salvaged_ends);
                if let Some(witness) = scan.witness {
                    damaged_segments.extend(witness.damage);
                }
                // A set's shard follows from its slot and the shard count, so no set is in two journals of one start.
                sets.append(&mut replayed.sets);
                merge_partitions(&mut partitions, &mut report.lost, replayed.partitions, replayed.lost);
            }
            // A journal from a newer version is not damaged, so no policy may give it up.
            Err(error @ StorageError::Corrupt { what: NEWER_FORMAT, .. }) => return Err(error),
            Err(error) if loss_policy == LossPolicy::SetAside && error.is_damage() => {
                tracing::error!(%error, "damaged journal: none of its records can be verified; check the disk");
                report.damaged.insert(index, DamagedJournal { directory, continued_sets: None });
            }
            Err(error) => return Err(error),
        }
        progress.finish_journal();
    }

    // A damaged journal may have been the only one that knew a partition, which leaves its files without an owner.
    if !report.damaged.is_empty() {
        let directories = list_replicas(&shard.fs(), data_dir).await?.into_iter();
        let orphans = directories.filter(|(id, _)| live.contains_key(id) && !partitions.contains_key(id));
        report.orphans = orphans.map(|(_, path)| path).collect();
    }
    add_missing_partitions(&mut partitions, live, &mut report);
    extend_losses(&mut report.lost, salvaged_ends);
    mark_damaged_segments(&mut partitions, damaged_segments);

    report.elapsed = shard.now() - started;
    Ok(RecoveryResult { partitions, sets, report })
}

/// Keeps the replay of a journal with gaps away from the partitions that its shard has transferred to another one. The
/// gap may have held their drop, and replaying them would open or rewrite segments that the new shard has since changed
/// or deleted. The new shard always has such a partition in its checkpoint (rule J16).
async fn skip_transferred(
    shard: &Shard,
    data_dir: &Path,
    start: CommittedStart,
    index: u16,
    replay: &mut Replay<'_>,
) -> Result<(), StorageError> {
    for other in (0..start.shards).filter(|other| *other != index) {
        let directory = journal_dir(data_dir, start.incarnation, other);
        match read_checkpoint(shard, &directory, start.incarnation).await {
            Ok((checkpoint, _)) => replay.skip_transferred(&checkpoint),
            // The scan of that journal reports this.
            Err(error) if error.is_damage() => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// Describes a journal that has gaps, or returns `None` if it has none.
fn damaged_journal(scan: &JournalScan, directory: PathBuf, continued_sets: BTreeSet<SetId>) -> Option<DamagedJournal> {
    let first_gap = scan.given_up.first()?;

    // A checkpoint from after the gap may hold later writes of any set, so we could not tell which ones continued.
    let is_after_checkpoint = first_gap.sequence > scan.checkpoint.durable_sequence;
    let continued_sets = if is_after_checkpoint { Some(continued_sets) } else { None };
    Some(DamagedJournal { directory, continued_sets })
}

/// Adds the partitions of one journal and their losses. If a shard transfer has left a partition in two journals, the
/// later assignment wins. Records that are missing from the earlier one are not lost, because the old shard had synced
/// them to segments before it released the partition (rule J16).
fn merge_partitions(
    partitions: &mut BTreeMap<PartitionId, RecoveredPartition>,
    lost: &mut Vec<LostRecords>,
    replayed: Vec<RecoveredPartition>,
    mut replayed_lost: Vec<LostRecords>,
) {
    for recovered in replayed {
        let id = recovered.id;
        match partitions.get(&id).map(|other| recovered.assignment_epoch.cmp(&other.assignment_epoch)) {
            None => {
                partitions.insert(id, recovered);
            }
            Some(Ordering::Greater) => {
                lost.retain(|loss| loss.partition != id);
                partitions.insert(id, recovered);
            }
            Some(Ordering::Less) => replayed_lost.retain(|loss| loss.partition != id),
            // The epoch stops growing after 255 shard transfers, so we can't tell which state is current. We keep the
            // first, and report the losses of both.
            Some(Ordering::Equal) => {}
        }
    }
    lost.append(&mut replayed_lost);
}

/// Adds an empty partition for every live one that no journal mentions. If a journal is damaged, all of such a
/// partition's entries may have been in the gap, so we also report a possible loss.
fn add_missing_partitions(
    partitions: &mut BTreeMap<PartitionId, RecoveredPartition>,
    live: &BTreeMap<PartitionId, PartitionConfig>,
    report: &mut RecoveryReport,
) {
    for &id in live.keys() {
        let Entry::Vacant(entry) = partitions.entry(id) else { continue };
        entry.insert(RecoveredPartition::empty(id));
        if !report.damaged.is_empty() {
            report.lost.push(LostRecords { partition: id, from: Offset::ZERO, end: Offset::ZERO, is_end_known: false });
        }
    }
}

/// Checks that each partition of one journal is consistent, both in itself and with the `earlier` journals.
fn check_partitions(
    partitions: &[RecoveredPartition],
    earlier: &BTreeMap<PartitionId, RecoveredPartition>,
    directory: &Path,
) -> Result<(), StorageError> {
    for recovered in partitions {
        let id = recovered.id;
        consistency::check(recovered)
            .map_err(|error| StorageError::corrupt("partition", directory, 0, format!("partition {id}: {error}")))?;

        // A shard transfer can leave a partition in two journals, but then both must have the same records (rule J16).
        if earlier.get(&id).is_some_and(|other| {
            other.assignment_epoch == recovered.assignment_epoch && other.end_offset != recovered.end_offset
        }) {
            let detail = format!("partition {id} appears in two journals from the same run");
            return Err(StorageError::corrupt("journal", directory, 0, detail));
        }
    }
    Ok(())
}

/// Applies the accepted commits of one journal, notes the gaps between them, and finishes the replay, which writes and
/// syncs segments. Counts the entries in `report`.
async fn replay_commits(
    mut replay: Replay<'_>,
    scan: &JournalScan,
    loss_policy: LossPolicy,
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

    // Any remaining gaps come after the last accepted commit.
    for gap in gaps {
        replay.note_gap(gap);
    }
    replay.finish(loss_policy).await
}

/// Improves our estimate of the losses whose end is unknown, using the end offsets that were still readable in damaged
/// commits.
fn extend_losses(lost: &mut [LostRecords], salvaged_ends: Vec<(PartitionId, Offset)>) {
    let unknown = lost.iter_mut().filter(|lost| !lost.is_end_known);
    let mut unknown: BTreeMap<_, _> = unknown.map(|lost| (lost.partition, lost)).collect();
    for (id, end) in salvaged_ends {
        if let Some(lost) = unknown.get_mut(&id) {
            lost.end = lost.end.max(end);
        }
    }
}

/// Marks the segments that the witnesses list as damaged. A segment that has been repaired since then has another
/// generation, so it no longer matches.
fn mark_damaged_segments(partitions: &mut BTreeMap<PartitionId, RecoveredPartition>, damage: Vec<SegmentDamage>) {
    for SegmentDamage { partition, base, generation, offsets } in damage {
        let Some(recovered) = partitions.get_mut(&partition) else { continue };
        let mut segments = recovered.segments.iter_mut();
        if let Some(segment) = segments.find(|segment| segment.base == base && segment.generation == generation) {
            segment.known_damage = Some(offsets);
        }
    }
}

/// Adds a scan's results to the report, and logs every commit that was repaired, given up or cut off.
fn note_scan(report: &mut RecoveryReport, scan: &JournalScan, loss_policy: LossPolicy) {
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

    for CutReport { path, position, sequence, detail } in &scan.repaired {
        tracing::error!(
            path = %path.display(), position, sequence, %detail,
            "damaged journal commit: nothing is lost; check disk and memory"
        );
    }

    let consequence = match loss_policy {
        LossPolicy::SetAside => "its records now exist only on other replicas",
        LossPolicy::Refuse | LossPolicy::Accept => "acknowledged records are lost",
    };
    for CutReport { path, position, sequence, detail } in &scan.given_up {
        tracing::error!(
            path = %path.display(), position, sequence, %detail,
            "damaged journal commit discarded: {consequence}"
        );
    }

    report.repaired.extend(scan.repaired.iter().cloned());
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
        let Some(incarnation) = incarnation_of(&entry.name) else { continue };
        if incarnation > last && was_committed(shard, &journal_dir(data_dir, incarnation, 0)).await? {
            later.push(parent.join(&entry.name));
        }
    }
    Ok(later)
}

/// Returns whether the start that wrote this journal was committed, which shows as a metadata version in its witness.
/// Returns false if the witness is missing or unreadable, or has no valid slot.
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

/// Returns the incarnation with which a journal directory's name begins, or `None` if it doesn't begin with one.
fn incarnation_of(name: &str) -> Option<Incarnation> {
    u64::from_str_radix(name.get(..INCARNATION_DIGITS)?, 16).ok().map(Incarnation)
}

/// Returns the shard index in a name that [`journal_dir`] has built, or `None` if the name has none.
fn shard_index_of(name: &str) -> Option<u16> {
    u16::from_str_radix(name.get(INCARNATION_DIGITS + "-".len()..)?, 16).ok()
}

/// Frees the disk space that other runs of this node have left behind. `current` identifies the running one.
///
/// Removes the journals of every other incarnation, and then the *reserve* of every shard that has no current journal.
/// A reserve is a file that holds disk space back, so that its shard can finish its work on a full disk.
///
/// Call this only once the node state names `current`, because recovery needs the old journals until then. It is safe
/// to interrupt, because the next start finishes the job.
///
/// # Errors
/// The error of the file system. Nothing depends on the removal.
pub async fn remove_old_journals(shard: &Shard, data_dir: &Path, current: Incarnation) -> Result<(), StorageError> {
    let fs = shard.fs();
    let journals = data_dir.join("journals");
    let mut current_shards = Vec::new();
    for entry in fs.read_dir(&journals).await.during("retire", &journals)? {
        let incarnation = incarnation_of(&entry.name);
        if entry.is_dir && incarnation.is_some_and(|incarnation| incarnation != current) {
            let path = journals.join(&entry.name);
            fs.remove_dir_all(&path).await.during("retire", &path)?;
        } else if incarnation.is_some() {
            current_shards.extend(shard_index_of(&entry.name));
        }
    }

    remove_reserves_except(shard, data_dir, &current_shards).await
}
