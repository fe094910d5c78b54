//! Cuts each journal file short at each block and inside each block, and removes it.

use std::path::Path;

use ouzel_runtime::sim::SimDisk;
use ouzel_runtime::{OpenMode, Shard};
use ouzel_storage::StorageError;

use super::fixture::{History, files, fixture, run, start};
use super::{BLOCK, ExpectedOutcomes, is_part_of, start_with_losses};

/// Returns a disk on which a file has `bytes` left, or is gone.
fn shortened(disk: &SimDisk, path: &Path, bytes: Option<usize>) -> SimDisk {
    let disk = disk.snapshot();
    run(&disk, async |shard: &Shard| match bytes {
        Some(bytes) => shard.fs().open(path, OpenMode::ReadWrite).await?.truncate(bytes as u64).await,
        None => shard.fs().remove_file(path).await,
    })
    .expect("the file exists");
    disk
}

#[test]
fn a_journal_file_that_is_short_or_missing_loses_no_record_in_silence() {
    let mut harmless = 0;
    let mut refused = 0;
    for history in [History::Short, History::Wrapped] {
        let fixture = fixture(history, &[(0, 3_000), (1, 3_000)]);
        let sound = ExpectedOutcomes::of(&fixture).with_last.1.partitions;
        for path in files(&fixture.disk).iter().filter(|path| path.extension().is_some_and(|kind| kind == "journal")) {
            let size = fixture.disk.read_file(path).expect("there").len();
            for bytes in (0..size).step_by(BLOCK / 2).map(Some).chain([None]) {
                let what = format!("{history:?}: {} with {bytes:?} bytes", path.display());
                let disk = shortened(&fixture.disk, path, bytes);
                match run(&disk.snapshot(), start) {
                    Ok(outcome) => {
                        assert!(outcome.partitions == sound, "{what} loses records");
                        harmless += 1;
                        continue;
                    }
                    Err(StorageError::Corrupt { what: "journal commit", .. }) => refused += 1,
                    Err(error) => panic!("{what}: {error}"),
                }
                let (outcome, report) = run(&disk, start_with_losses).expect("the loss is accepted");
                for (id, found) in &outcome.partitions {
                    let is_named = report.lost.iter().any(|lost| lost.partition == *id);
                    assert!(found.end == sound[id].end || is_named, "{what}: the loss in partition {id} is not named");
                    assert!(
                        found.log_start < sound[id].log_start || is_part_of(&found.bytes, &sound[id].bytes),
                        "{what}"
                    );
                }
            }
        }
    }
    assert!(harmless > 0 && refused > 0, "{harmless} harmless, {refused} refused");
}
