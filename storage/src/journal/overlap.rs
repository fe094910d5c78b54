//! Measures whether a disk serves several synced writes at once, as network disks do. Only then may commits overlap
//! (`docs/design/journal.md`). Runs once at each start, on the owner shard.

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

/// Returns how many commits should be in flight. Writes zeros into a journal file that has no commit yet.
pub(crate) async fn measure(shard: &Shard, journal: &JournalFile) -> Result<usize, StorageError> {
    let write = async |quarter: u64| {
        let position = journal.bytes / BLOCK as u64 * quarter / 4 * BLOCK as u64;
        let (written, _) = journal.file.write_synced_at(AlignedBuf::zeroed(BLOCK), position).await;
        written.during("measure journal file", &journal.path)
    };
    let mut one = Duration::MAX;
    let mut four = Duration::MAX;
    for _ in 0..ROUNDS {
        let begun = shard.now();
        write(0).await?;
        one = one.min(shard.now() - begun);
        if one < SLOW_WRITE {
            return Ok(1);
        }
        let begun = shard.now();
        let ((a, b), (c, d)) = both(both(write(0), write(1)), both(write(2), write(3))).await;
        a.and(b).and(c).and(d)?;
        four = four.min(shard.now() - begun);
    }
    // A disk that only merges cache flushes needs two writes' time for four. One larger commit does better there.
    let commits = if four < one * 3 / 2 { COMMITS_IN_FLIGHT_MAX } else { 1 };
    tracing::debug!(
        one_write_us = one.as_micros(),
        four_writes_us = four.as_micros(),
        concurrent_commits = commits,
        "measured the disk's fsync latency"
    );
    Ok(commits)
}
