//! Measures whether a disk serves several synced writes concurrently, as network disks do. Only then may commits
//! overlap (`docs/design/journal.md`). Runs once at each start, on the owner shard.

use std::time::Duration;

use ouzel_runtime::{AlignedBuf, Shard};

use crate::both::both;
use crate::config::BLOCK;
use crate::error::{IoContext, StorageError};
use crate::journal::JournalFile;

/// Commits in flight on a disk that gains from it.
pub(crate) const COMMITS_IN_FLIGHT_MAX: usize = 4;
/// On a faster disk, smaller commits cost more CPU time than they save in waiting.
const SLOW_WRITE: Duration = Duration::from_micros(400);
/// The fastest of these rounds counts, because other work can only delay a write.
const ROUNDS: usize = 8;

/// Returns how many commits should be in flight, by timing a single write against four concurrent ones. Writes zeros,
/// so the journal file must not have a commit yet.
pub(crate) async fn measure(shard: &Shard, journal: &JournalFile) -> Result<usize, StorageError> {
    let mut one_write = Duration::MAX;
    let mut four_writes = Duration::MAX;
    for _ in 0..ROUNDS {
        let begun = shard.now();
        write_block(journal, 0).await?;
        one_write = one_write.min(shard.now() - begun);
        if one_write < SLOW_WRITE {
            return Ok(1);
        }
        let begun = shard.now();
        let first_half = both(write_block(journal, 0), write_block(journal, 1));
        let second_half = both(write_block(journal, 2), write_block(journal, 3));
        let ((a, b), (c, d)) = both(first_half, second_half).await;
        a.and(b).and(c).and(d)?;
        four_writes = four_writes.min(shard.now() - begun);
    }

    // A disk that only merges cache flushes takes twice as long for four writes, and does better with one larger
    // commit.
    let commits = if four_writes < one_write * 3 / 2 { COMMITS_IN_FLIGHT_MAX } else { 1 };
    tracing::debug!(
        one_write_us = one_write.as_micros(),
        four_writes_us = four_writes.as_micros(),
        concurrent_commits = commits,
        "measured the disk's fsync latency"
    );
    Ok(commits)
}

/// Writes and syncs a block of zeros at the start of the given quarter of the file.
async fn write_block(journal: &JournalFile, quarter: u64) -> Result<(), StorageError> {
    let position = journal.bytes / BLOCK as u64 * quarter / 4 * BLOCK as u64;
    let (written, _) = journal.file.write_synced_at(AlignedBuf::zeroed(BLOCK), position).await;
    written.during("measure journal file", &journal.path)
}
