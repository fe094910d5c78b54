//! The time that a device takes to make a small write durable, and the bytes a second that it makes durable. Measured
//! as a journal uses the device: direct I/O overwrites blocks that were written before, and an fdatasync follows each
//! write. The measurement has bounds in time and space, and judges nothing. It blocks the calling thread.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::{Duration, Instant};

use crate::buf::{ALIGN, AlignedBuf};

use super::direct_io::nameless_file;

/// Bytes in one commit of a busy journal.
const LARGE_BYTES: usize = 1024 * 1024;
/// Limit of small commits. More would add no information, and use memory.
const SMALL_COUNT_MAX: usize = 1_000_000;
/// Writes in flight while their rate is measured.
const WRITER_COUNT: u64 = 16;

/// The size and length of the measurement.
#[derive(Debug, Clone, Copy)]
pub struct FlushPlan {
    /// Bytes of the file that is overwritten, rounded up to whole MiB.
    pub file_bytes: u64,
    /// Time for commits of one block, and as much for concurrent writes.
    pub small: Duration,
    /// Time for commits of 1 MiB.
    pub large: Duration,
}

/// A stage of the measurement. The stages run in this order.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FlushStage {
    /// Writes the file that the next stages overwrite. This has no time limit.
    Writing,
    /// Measures commits of one block, for this long.
    Small(Duration),
    /// Measures concurrent writes of one block, for this long.
    Concurrent(Duration),
    /// Measures commits of 1 MiB, for this long.
    Large(Duration),
}

/// The measured times. Each list is sorted, shortest first, and never empty.
#[derive(Debug, Clone)]
pub struct FlushTimes {
    /// Direct writes of one block.
    pub writes: Vec<Duration>,
    /// The fdatasync after each write.
    pub flushes: Vec<Duration>,
    /// Write and fdatasync together, which is the time of a commit.
    pub commits: Vec<Duration>,
    /// Bytes a second that the commits of 1 MiB made durable.
    pub bytes_per_second: u64,
    /// Concurrent writes of one block in a second, without flushes. Vendors state this figure as IOPS.
    pub writes_per_second: u64,
}

impl FlushTimes {
    /// Returns the time that the given share (0 to 1) of `sorted` does not exceed.
    ///
    /// # Panics
    /// If `sorted` is empty.
    #[must_use]
    pub fn percentile(sorted: &[Duration], share: f64) -> Duration {
        let index = (sorted.len() as f64 * share).ceil() as usize;
        sorted[index.saturating_sub(1).min(sorted.len() - 1)]
    }
}

/// Measures in an unlinked file in `dir`, which disappears with the process. Calls `begins` before each stage.
///
/// # Errors
/// Those of the file system, for example a full disk (operator).
pub fn measure_flushes(dir: &Path, plan: FlushPlan, mut begins: impl FnMut(FlushStage)) -> io::Result<FlushTimes> {
    begins(FlushStage::Writing);
    let file = nameless_file(dir)?;
    let large_count = plan.file_bytes.div_ceil(LARGE_BYTES as u64).max(1);
    let mut large = AlignedBuf::zeroed(LARGE_BYTES);
    large.fill(0x5A);
    for index in 0..large_count {
        file.write_all_at(&large, index * LARGE_BYTES as u64)?;
    }
    file.sync_all()?;

    let mut writes = Vec::new();
    let mut flushes = Vec::new();
    let mut commits = Vec::new();
    let block = AlignedBuf::zeroed(ALIGN);
    let block_count = large_count * (LARGE_BYTES / ALIGN) as u64;
    begins(FlushStage::Small(plan.small));
    let begun = Instant::now();
    for index in (0..SMALL_COUNT_MAX as u64).map(|index| index % block_count) {
        let before = Instant::now();
        file.write_all_at(&block, index * ALIGN as u64)?;
        let written = Instant::now();
        file.sync_data()?;
        let flushed = Instant::now();
        writes.push(written - before);
        flushes.push(flushed - written);
        commits.push(flushed - before);
        if begun.elapsed() >= plan.small {
            break;
        }
    }

    begins(FlushStage::Concurrent(plan.small));
    let writes_per_second = measure_writes(&file, block_count, plan.small)?;

    begins(FlushStage::Large(plan.large));
    let begun = Instant::now();
    let mut large_commits = 0;
    while large_commits == 0 || begun.elapsed() < plan.large {
        file.write_all_at(&large, large_commits % large_count * LARGE_BYTES as u64)?;
        file.sync_data()?;
        large_commits += 1;
    }
    let seconds = begun.elapsed().as_secs_f64();
    let bytes_per_second = (large_commits as f64 * LARGE_BYTES as f64 / seconds) as u64;
    for times in [&mut writes, &mut flushes, &mut commits] {
        times.sort_unstable();
    }
    Ok(FlushTimes { writes, flushes, commits, bytes_per_second, writes_per_second })
}

/// Returns the writes a second of several threads. Each has its own part of the file, so that no writes are merged.
fn measure_writes(file: &File, block_count: u64, time: Duration) -> io::Result<u64> {
    let begun = Instant::now();
    let part = block_count / WRITER_COUNT;
    let write = |writer: u64| {
        let block = AlignedBuf::zeroed(ALIGN);
        let mut count = 0;
        while count == 0 || begun.elapsed() < time {
            file.write_all_at(&block, (writer * part + count % part) * ALIGN as u64)?;
            count += 1;
        }
        Ok(count)
    };

    let count: io::Result<u64> = std::thread::scope(|scope| {
        let start = |writer| std::thread::Builder::new().spawn_scoped(scope, move || write(writer));
        let writers = Vec::from_iter((0..WRITER_COUNT).map(start));
        writers.into_iter().map(|writer| writer?.join().expect("a writer does not panic")).sum()
    });
    Ok((count? as f64 / begun.elapsed().as_secs_f64()) as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_commit_is_counted_once_and_no_file_remains() {
        let dir = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR")).expect("a temporary directory");
        let plan = FlushPlan { file_bytes: 1, small: Duration::ZERO, large: Duration::ZERO };
        let mut stages = Vec::new();
        let times =
            measure_flushes(dir.path(), plan, |stage| stages.push(stage)).expect("a file system with direct I/O");
        let zero = Duration::ZERO;
        assert_eq!(
            stages,
            [FlushStage::Writing, FlushStage::Small(zero), FlushStage::Concurrent(zero), FlushStage::Large(zero)]
        );
        assert_eq!((times.writes.len(), times.flushes.len(), times.commits.len()), (1, 1, 1));
        assert!(times.commits[0] >= times.flushes[0] && times.bytes_per_second > 0);
        assert_eq!(std::fs::read_dir(dir.path()).expect("readable").count(), 0);
    }

    #[test]
    fn a_percentile_is_one_of_the_times() {
        let times: Vec<Duration> = (1..=100).map(Duration::from_micros).collect();
        for (share, microseconds) in [(0.0, 1), (0.5, 50), (0.99, 99), (1.0, 100)] {
            assert_eq!(FlushTimes::percentile(&times, share), Duration::from_micros(microseconds));
        }
        assert_eq!(FlushTimes::percentile(&times[..1], 0.999), Duration::from_micros(1));
    }
}
