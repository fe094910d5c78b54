//! Tests of damage, exhaustively: every single flipped bit in every file of a small data directory, and every
//! sector-wise torn tail of the last commit. Owns the rule of the possible results: a wrong byte is never served, and
//! acknowledged records are never missing without a report. Runs on copies of a simulated disk, on all cores.
//!
//! | Damaged bytes | Result |
//! |---|---|
//! | a commit with a later one that proves it | nothing: the flipped bit is corrected and reported |
//! | the last commit, which no later one proves | a cut tail, reported with partitions and offsets (rule J4) |
//! | a checkpoint slot | nothing: it has its content twice |
//! | the side file of a segment | nothing: the batches of the range are checked one by one |
//! | the bytes of a segment | reads of the damaged batch fail and name offsets, file and byte; all others succeed |
//! | an index | nothing: it is built again |
//! | blank space and bytes after the valid part of a file | nothing; a report in a journal that has not wrapped |
//!
//! `losses.rs` destroys whole commits, `short_files.rs` the ends of files, and `witness.rs` the end of a journal. The
//! metadata log and the bits of the witness have tests of their own beside their code.

mod fixture;
mod losses;
mod short_files;
mod witness;

use std::collections::BTreeMap;
use std::path::Path;

use ouzel_protocol::batch::batches;
use ouzel_protocol::{Incarnation, PartitionId, ShardIndex};
use ouzel_runtime::Shard;
use ouzel_runtime::sim::SimDisk;
use ouzel_storage::format::commit::parse_commit;
use ouzel_storage::{
    AssignedIds, CommittedStart, CutReport, LossPolicy, RecoveryProgress, RecoveryReport, RecoveryResult, StorageError,
    Store, recover_with_policy,
};

use fixture::{
    Fixture, History, Outcome, config, files, fixture, live, open, partition_config, read_all, recovered, run, start,
};

const BLOCK: usize = 4096;
const SECTOR: usize = 512;
const DATA: &str = "/data";
const JOURNAL: &str = "/data/journals/0000000000000001-0000";
/// Number of partitions: two with appends only, one with a synced segment, and one with a new log start.
const LIVE: u64 = 4;
/// Number of random subsets for a commit with more than ten sectors.
const SUBSETS_DRAWN: u64 = 500;

/// The expected results of a start on the disks of a fixture, with and without the last commit.
struct ExpectedOutcomes {
    with_last: (RecoveryResult, Outcome),
    without_last: (RecoveryResult, Outcome),
}

impl ExpectedOutcomes {
    fn of(fixture: &Fixture) -> ExpectedOutcomes {
        let undamaged = |disk: &SimDisk| {
            let found = run(&disk.snapshot(), async |shard| recovered(shard).await).expect("sound");
            let outcome = run(&disk.snapshot(), async |shard| start(shard).await).expect("sound");
            assert!(outcome.cut.is_empty() && outcome.refused.is_empty());
            (found, outcome)
        };
        let expected =
            ExpectedOutcomes { with_last: undamaged(&fixture.disk), without_last: undamaged(&fixture.before) };
        for (id, base, end) in &fixture.last_offsets {
            assert_eq!(expected.with_last.1.partitions[id].end, *end);
            assert!(expected.without_last.1.partitions[id].end <= *base);
        }
        expected
    }
}

/// Returns whether `whole` has every batch of `part`, byte for byte.
fn is_part_of(part: &[u8], whole: &[u8]) -> bool {
    let whole: Vec<&[u8]> = batches(whole).map(|batch| batch.expect("whole").1).collect();
    batches(part).all(|batch| batch.is_ok_and(|(_, bytes)| whole.contains(&bytes)))
}

/// Checks the result of a start on a disk with damage at `at` in `path` against the table above. Returns the kind of
/// the result.
fn judge(
    fixture: &Fixture,
    expected: &ExpectedOutcomes,
    path: &Path,
    at: usize,
    found: Result<Outcome, StorageError>,
) -> Kind {
    let what = || format!("byte {at} of {}", path.display());
    let kind = path.extension().unwrap_or_default().to_string_lossy().into_owned();
    let is_last = fixture.last.0 == path && fixture.last.1.contains(&at);
    match found {
        Err(StorageError::Corrupt { path: named, detail, .. }) => {
            let names_it = named == path || path.starts_with(&named) || detail.contains(&*path.to_string_lossy());
            assert!(names_it, "{}: blames {}: {detail}", what(), named.display());
            assert!(!is_last, "{}: the last commit is cut, not refused: {detail}", what());
            Kind::Refused
        }
        Err(error) => panic!("{}: {error}", what()),
        Ok(outcome) if outcome.partitions == expected.with_last.1.partitions => {
            assert!(!is_last && outcome.refused.is_empty(), "{}", what());
            if outcome.cut.is_empty() && outcome.repaired.is_empty() { Kind::Nothing } else { Kind::Reported }
        }
        Ok(outcome) if outcome.partitions == expected.without_last.1.partitions => {
            assert!(is_last && outcome.cut.len() == 1, "{}: {:?}", what(), outcome.cut);
            assert!(outcome.refused.is_empty(), "{}: {:?}", what(), outcome.refused);
            Kind::Cut
        }
        Ok(outcome) => {
            assert!(kind == "segment", "{}: {:?}", what(), outcome.cut);
            let [StorageError::DamagedRecords { partition, from, end, path: named, position, .. }] = &*outcome.refused
            else {
                panic!("{}: one batch is damaged, not {:?}", what(), outcome.refused)
            };
            assert!(named == path && *position as usize <= at, "{}: blames byte {position}", what());
            let sound = &expected.with_last.1.partitions[partition].bytes;
            let lost = batches(sound).flatten().find(|(batch, _)| batch.base_offset == *from).expect("a batch").0;
            assert_eq!(lost.end_offset(), *end, "{}", what());
            assert_eq!(
                outcome.partitions[partition].bytes.len() + lost.total_bytes(),
                sound.len(),
                "{}: more than one batch is missing",
                what()
            );
            for (id, found) in &outcome.partitions {
                let sound = &expected.with_last.1.partitions[id];
                assert!((found.log_start, found.end) == (sound.log_start, sound.end), "{}", what());
                assert!(is_part_of(&found.bytes, &sound.bytes), "{}: wrong bytes of partition {id}", what());
            }
            Kind::Unreadable
        }
    }
}

/// The kind of result that a damage had.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    Nothing,
    Reported,
    Cut,
    Unreadable,
    Refused,
}

type Tally = BTreeMap<(String, Kind), u64>;

/// Returns the bits of a file that are flipped: in general all of them. In journals it is one bit of each byte after
/// the first 256 of a block. In a blank unit it is one bit of each byte in the place of a header, and one in each 64
/// bytes after it. A unit is a block, or a sector in files with slots.
fn flips(path: &Path, bytes: &[u8]) -> Vec<(usize, u8)> {
    let is_kind = |kinds: &[&str]| path.extension().is_some_and(|kind| kinds.iter().any(|known| kind == *known));
    let unit = if is_kind(&["check", "index"]) { SECTOR } else { BLOCK };
    let mut flips = Vec::new();
    for (index, bytes) in bytes.chunks(unit).enumerate() {
        let is_blank = bytes.iter().all(|byte| *byte == 0);
        for at in (0..bytes.len()).filter(|at| !is_blank || *at < 72 || at % 64 == 0) {
            let is_one = is_blank || (is_kind(&["journal"]) && at >= 256);
            let bits = if is_one { at % 8..at % 8 + 1 } else { 0..8 };
            flips.extend(bits.map(|bit| (index * unit + at, 1 << bit)));
        }
    }
    flips
}

/// Runs `work` on every core, with the number of the core and the number of all cores.
fn on_every_core(work: impl Fn(usize, usize) -> Tally + Sync) -> Tally {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let mut all = Tally::new();
    std::thread::scope(|scope| {
        let threads: Vec<_> = (0..cores)
            .map(|core| {
                scope.spawn({
                    let work = &work;
                    move || work(core, cores)
                })
            })
            .collect();
        for thread in threads {
            let tally = thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
            for (key, count) in tally {
                *all.entry(key).or_default() += count;
            }
        }
    });
    all
}

/// Flips this core's share of the bits, every `stride`th of them, in the files below `under`.
fn flip_bits(history: History, under: &str, core: usize, cores: usize, stride: usize) -> Tally {
    let fixture = fixture(history, &[(0, 1_000), (1, 700)]);
    let expected = ExpectedOutcomes::of(&fixture);
    let mut tally = Tally::new();
    for path in files(&fixture.disk).into_iter().filter(|path| path.starts_with(under) && !path.ends_with("witness")) {
        let bytes = fixture.disk.read_file(&path).expect("a file");
        let name = path.extension().unwrap_or(path.file_name().unwrap_or_default()).to_string_lossy().into_owned();
        let in_journal = path.starts_with(JOURNAL);
        let flips: Vec<_> = flips(&path, &bytes).into_iter().step_by(stride).skip(core).step_by(cores).collect();
        if name == "segment" {
            flip_under_a_reader(&fixture, &expected, &path, &flips, &mut tally);
            continue;
        }
        for (at, mask) in flips {
            let disk = fixture.disk.snapshot();
            disk.corrupt(&path, at as u64, mask).expect("inside the file");
            // A start serves the partitions that recovery finds. If recovery finds the expected ones, the start need
            // not be tried.
            let kind = match in_journal.then(|| run(&disk, async |shard| recovered(shard).await)) {
                Some(Ok(found)) if found.partitions == expected.with_last.0.partitions => {
                    let is_last = fixture.last.0 == path && fixture.last.1.contains(&at);
                    assert!(!is_last, "byte {at} of {}: damage that nobody noticed", path.display());
                    let RecoveryReport { cut, repaired, .. } = &found.report;
                    assert!(cut.len() + repaired.len() <= 1, "byte {at} of {}: {cut:?} {repaired:?}", path.display());
                    if cut.is_empty() && repaired.is_empty() { Kind::Nothing } else { Kind::Reported }
                }
                Some(Ok(found)) if found.partitions == expected.without_last.0.partitions => {
                    check_report(&fixture, &path, at, &found.report.cut);
                    Kind::Cut
                }
                Some(Err(error)) => judge(&fixture, &expected, &path, at, Err(error)),
                _ => judge(&fixture, &expected, &path, at, run(&disk, async |shard| start(shard).await)),
            };
            *tally.entry((name.clone(), kind)).or_default() += 1;
        }
    }
    tally
}

/// Flips bits of a segment. Only reads look at these bytes, so one start is enough for all of them.
fn flip_under_a_reader(
    fixture: &Fixture,
    expected: &ExpectedOutcomes,
    path: &Path,
    flips: &[(usize, u8)],
    tally: &mut Tally,
) {
    let disk = fixture.disk.snapshot();
    run(&disk, async |shard| {
        let (store, _) = open(shard).await.expect("sound");
        for (at, mask) in flips {
            disk.corrupt(path, *at as u64, *mask).expect("inside the file");
            let kind = judge(fixture, expected, path, *at, read_all(&store).await);
            disk.corrupt(path, *at as u64, *mask).expect("inside the file");
            *tally.entry(("segment".to_owned(), kind)).or_default() += 1;
        }
    });
}

/// Checks the report about a cut of the last commit: its position and, if the flipped bit is in the payload, its
/// partitions and offsets.
fn check_report(fixture: &Fixture, path: &Path, at: usize, cut: &[CutReport]) {
    let [report] = cut else { panic!("byte {at} of {}: cut without a report", path.display()) };
    assert!(fixture.last.0 == path && fixture.last.1.contains(&at), "byte {at} of {}: {report:?}", path.display());
    assert_eq!((&*report.path, report.position), (path, fixture.last.1.start as u64));
    let bytes = fixture.disk.read_file(path).expect("a file");
    let commit = parse_commit(&bytes[fixture.last.1.clone()]).expect("whole");
    let in_payload = commit.entries().flatten().any(|(_, payload)| {
        let start = payload.as_ptr().addr() - bytes.as_ptr().addr();
        (start..start + payload.len()).contains(&at)
    });
    for (id, base, end) in fixture.last_offsets.iter().filter(|_| in_payload) {
        let named = format!("partition {id} offsets {base}..{end}");
        assert!(report.detail.contains(&named), "byte {at}: {}", report.detail);
    }
}

#[test]
#[ignore = "slow: a long search"]
fn every_flipped_bit_is_refused_reported_or_without_effect() {
    let tally = on_every_core(|core, cores| flip_bits(History::Short, DATA, core, cores, 1));
    println!("{tally:?}");
    let of = |name: &str, kind| tally.get(&(name.to_owned(), kind)).copied().unwrap_or(0);
    let block_bits = 8 * BLOCK as u64;
    let journal_block_bits = (8 * 256 + BLOCK - 256) as u64;
    assert!(of("journal", Kind::Reported) > journal_block_bits && of("journal", Kind::Cut) == journal_block_bits);
    assert!(of("segment", Kind::Unreadable) >= block_bits);
    assert!(
        tally.keys().all(|(name, kind)| *kind != Kind::Refused && (*kind != Kind::Unreadable || name == "segment"))
    );
    assert_eq!(of("journal", Kind::Nothing), 0, "all damage to a journal that never wrapped is reported");
    assert_eq!(
        of("index", Kind::Nothing),
        tally.iter().filter(|(key, _)| key.0 == "index").map(|(_, n)| n).sum::<u64>()
    );
}

#[test]
fn flipped_bits_of_a_wrapped_journal_are_found_as_well() {
    let tally = on_every_core(|core, cores| flip_bits(History::Wrapped, JOURNAL, core, cores, 61));
    println!("{tally:?}");
    let of = |name: &str, kind| tally.get(&(name.to_owned(), kind)).copied().unwrap_or(0);
    assert!(of("journal", Kind::Reported) > 0 && of("journal", Kind::Cut) > 0);
    assert!(tally.keys().all(|(_, kind)| *kind != Kind::Refused));
}

/// Returns subsets of `count` sectors that reached the disk. For few sectors these are all subsets. For many they are
/// the subsets that hardware makes likely, and some random ones.
fn subsets(count: usize) -> Vec<Vec<bool>> {
    if count <= 10 {
        return (0..1usize << count).map(|mask| (0..count).map(|at| mask >> at & 1 == 1).collect()).collect();
    }
    let mut subsets = Vec::new();
    for cut in 0..=count {
        subsets.push((0..count).map(|at| at < cut).collect());
        subsets.push((0..count).map(|at| at >= cut).collect());
        subsets.push((0..count).map(|at| at != cut).collect());
    }
    subsets.extend((1..=SUBSETS_DRAWN).map(|seed| {
        let bits = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 20;
        (0..count).map(|at| bits >> (at % 44) & 1 == 1).collect()
    }));
    subsets
}

/// Tears the last commit in every way. Sectors that did not reach the disk have their old content, or zeros.
fn tear(history: History, last_batches: &[(u64, usize)], blocks: usize) -> (u64, u64) {
    let fixture = fixture(history, last_batches);
    let expected = ExpectedOutcomes::of(&fixture);
    let (path, range) = &fixture.last;
    assert_eq!(range.len(), blocks * BLOCK);
    let new = &fixture.disk.read_file(path).expect("there")[range.clone()];
    let old = &fixture.before.read_file(path).expect("there")[range.clone()];
    assert_eq!(old.iter().any(|byte| *byte != 0), history == History::Wrapped, "what the commit overwrote");
    let mut cut = 0;
    let mut whole = 0;
    for arrived in subsets(range.len() / SECTOR) {
        for zeros in [false, true] {
            let disk = fixture.disk.snapshot();
            let mut torn = new.to_vec();
            for (at, byte) in torn.iter_mut().enumerate().filter(|(at, _)| !arrived[at / SECTOR]) {
                *byte = if zeros { 0 } else { old[at] };
                if *byte != new[at] {
                    disk.corrupt(path, (range.start + at) as u64, *byte ^ new[at]).expect("inside the file");
                }
            }
            let found = run(&disk, async |shard| recovered(shard).await).expect("a torn tail is no damage");
            if torn == new {
                assert!(found.partitions == expected.with_last.0.partitions && found.report.cut.is_empty());
                whole += 1;
                continue;
            }
            assert!(found.partitions == expected.without_last.0.partitions, "{arrived:?}, {zeros}");
            // Without its first sector a commit cannot be told from old bytes in a journal that has wrapped.
            let is_reported = arrived[0] || (history == History::Short && torn.iter().any(|byte| *byte != 0));
            assert_eq!(
                found.report.cut.len(),
                usize::from(is_reported),
                "{arrived:?}, {zeros}: {:?}",
                found.report.cut
            );
            cut += 1;
        }
    }
    (cut, whole)
}

#[test]
#[ignore = "slow: a long search"]
fn every_sector_wise_torn_tail_is_cut_and_reported() {
    for history in [History::Short, History::Wrapped] {
        let (cut, whole) = tear(history, &[(0, 1_000), (1, 700)], 1);
        assert!(cut > 200 && whole > 0, "{history:?}: {cut} cut, {whole} whole");
        let (cut, whole) = tear(history, &[(0, 2_500), (1, 2_500), (3, 500)], 2);
        assert!(cut > SUBSETS_DRAWN && whole > 0, "{history:?}: {cut} cut, {whole} whole");
    }
}

#[test]
fn a_commit_of_another_version_is_refused_and_never_cut() {
    let fixture = fixture(History::Short, &[(0, 1_000)]);
    let (path, range) = &fixture.last;
    let mut commit = fixture.disk.read_file(path).expect("there")[range.clone()].to_vec();
    commit[4] = 5;
    commit[44..48].fill(0);
    let checksum = ouzel_protocol::crc::crc32c(&commit).to_le_bytes();
    commit[44..48].copy_from_slice(&checksum);
    let disk = fixture.disk.snapshot();
    let old = disk.read_file(path).expect("there");
    for (at, byte) in commit.iter().enumerate() {
        disk.corrupt(path, (range.start + at) as u64, old[range.start + at] ^ byte).expect("inside the file");
    }
    match run(&disk, async |shard| recovered(shard).await) {
        Err(StorageError::Corrupt { path: named, position, detail, .. }) => {
            assert_eq!((&named, position as usize), (path, range.start));
            assert!(detail.contains("version 5"), "{detail}");
        }
        other => panic!("{other:?}"),
    }
}

/// Recovers with accepted losses, and reads the rest.
async fn start_with_losses(shard: &Shard) -> Result<(Outcome, RecoveryReport), StorageError> {
    let committed = CommittedStart { incarnation: Incarnation(1), shards: 1 };
    let assigned = AssignedIds { next: PartitionId(LIVE + 1) };
    let progress = RecoveryProgress::default();
    let live = live();
    let store = config();
    let data = Path::new(DATA);
    let losses = LossPolicy::Accept;
    let recovered = recover_with_policy(shard, data, &store, Some(committed), &live, assigned, losses, &progress);
    let RecoveryResult { partitions, report, .. } = recovered.await?;
    let partitions: Vec<_> = partitions.into_values().map(|found| (found, partition_config())).collect();
    let store = Store::create(shard, Path::new(DATA), ShardIndex(0), Incarnation(2), 2, config(), partitions).await?;
    store.begin();
    Ok((read_all(&store).await?, report))
}

#[test]
fn a_destroyed_commit_is_refused_until_its_loss_is_accepted_and_then_every_lost_record_is_named() {
    let fixture = fixture(History::Short, &[(0, 1_000), (1, 700)]);
    let expected = ExpectedOutcomes::of(&fixture).with_last.1;
    let mut refused = 0;
    let mut lost_records = 0;
    let journals =
        files(&fixture.disk).into_iter().filter(|path| path.extension().is_some_and(|kind| kind == "journal"));
    let journals: Vec<_> = journals.map(|path| (fixture.disk.read_file(&path).expect("there"), path)).collect();
    let blocks =
        journals.iter().flat_map(|(bytes, path)| (0..bytes.len()).step_by(BLOCK).map(move |at| (bytes, path, at)));
    for (bytes, path, at) in blocks {
        let Ok(commit) = parse_commit(&bytes[at..]) else { continue };
        let range = at..at + commit.padded_bytes();
        if (path, &range) == (&fixture.last.0, &fixture.last.1) {
            continue;
        }
        let disk = fixture.disk.snapshot();
        for byte in range.clone().filter(|byte| (200..400).contains(&(byte - range.start))) {
            disk.corrupt(path, byte as u64, 0x5a).expect("inside the file");
        }
        match run(&disk.snapshot(), async |shard| recovered(shard).await) {
            Err(StorageError::Corrupt { path: named, position, .. }) => {
                assert_eq!((&named, position), (path, range.start as u64));
                refused += 1;
            }
            Ok(found) => {
                assert!(
                    found.partitions == expected_partitions(&fixture),
                    "nothing needs commits before the checkpoint"
                );
                continue;
            }
            Err(error) => panic!("{error}"),
        }
        let (outcome, report) = run(&disk, async |shard| start_with_losses(shard).await).expect("it starts");
        assert_eq!(report.given_up.len(), 1);
        assert_eq!((&report.given_up[0].path, report.given_up[0].position), (path, range.start as u64));
        for (id, found) in &outcome.partitions {
            let sound = &expected.partitions[id];
            assert!(is_part_of(&found.bytes, &sound.bytes) && found.end <= sound.end, "partition {id}");
            let lost = report.lost.iter().find(|lost| lost.partition == *id);
            let named = report.given_up[0].detail.contains(&format!("partition {id} "));
            assert!(found.end == sound.end || lost.is_some() || named, "partition {id} lost records in silence");
            if let Some(lost) = lost.filter(|lost| lost.from < lost.end) {
                assert_eq!((lost.from, lost.end), (found.end, sound.end));
                lost_records += lost.end.0 - lost.from.0;
            }
        }
    }
    assert!(refused > 0 && lost_records > 0, "{refused} refused, {lost_records} records lost");
}

fn expected_partitions(fixture: &Fixture) -> BTreeMap<PartitionId, ouzel_storage::RecoveredPartition> {
    run(&fixture.disk.snapshot(), async |shard| recovered(shard).await).expect("sound").partitions
}
