//! Reads the process's CPU time, resident memory and open files from `/proc/self`, leaving out any value that cannot be
//! read. The kernel generates these files in memory, so reading them never waits for a disk.

use std::collections::BTreeMap;
use std::fs;

use ouzel_protocol::counters;

/// Microseconds of one tick of the times in `stat`. The kernel's USER_HZ is 100 on every architecture that ouzel
/// supports.
const TICK_US: u64 = 10_000;
/// Unit of the memory sizes in `status`, in bytes.
const KIB: u64 = 1024;

pub(crate) fn counters() -> BTreeMap<&'static str, u64> {
    let stat = fs::read_to_string("/proc/self/stat").unwrap_or_default();
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let (user_us, system_us) = cpu_us(&stat).unzip();
    [(counters::CPU_USER_US, user_us), (counters::CPU_SYSTEM_US, system_us), (counters::RSS_BYTES, rss_bytes(&status))]
        .into_iter()
        .filter_map(|(name, value)| Some((name, value?)))
        .collect()
}

/// Returns the user and system time in the result of [`counters()`], added up.
pub(crate) fn cpu_seconds(known: &BTreeMap<&'static str, u64>) -> Option<f64> {
    let total_us = known.get(counters::CPU_USER_US)? + known.get(counters::CPU_SYSTEM_US)?;
    Some(total_us as f64 / 1e6)
}

pub(crate) fn open_files() -> Option<usize> {
    // The directory itself is open while it is read.
    Some(fs::read_dir("/proc/self/fd").ok()?.count().saturating_sub(1))
}

/// Returns the number of files that may be open; `None` if there is no limit.
pub(crate) fn open_files_max() -> Option<u64> {
    limit(&fs::read_to_string("/proc/self/limits").ok()?, "Max open files")
}

/// Prefix in the names of io_uring's worker threads. The kernel starts and ends them, and each name has a number.
const KERNEL_WORKER_PREFIX: &str = "iou-wrk-";

/// Returns the CPU time of the threads in nanoseconds, by name. Threads of the same name are added up. io_uring's
/// worker threads are left out.
pub(crate) fn thread_cpu_nanos() -> BTreeMap<String, u64> {
    let mut times = BTreeMap::new();
    let Ok(threads) = fs::read_dir("/proc/self/task") else { return times };
    for thread in threads.flatten() {
        let read = |file: &str| fs::read_to_string(thread.path().join(file)).ok();
        // The thread may have ended meanwhile.
        let (Some(name), Some(stat)) = (read("comm"), read("schedstat")) else { continue };
        if name.starts_with(KERNEL_WORKER_PREFIX) {
            continue;
        }
        let nanos = stat.split_ascii_whitespace().next().and_then(|nanos| nanos.parse::<u64>().ok());
        *times.entry(name.trim_end().to_owned()).or_default() += nanos.unwrap_or(0);
    }
    times
}

fn limit(limits: &str, name: &str) -> Option<u64> {
    let rest = limits.lines().find_map(|line| line.strip_prefix(name))?;
    rest.split_ascii_whitespace().next()?.parse().ok()
}

/// Returns the user time and the system time in microseconds. The name of the program may contain spaces and
/// parentheses, so the fields are counted from the last parenthesis.
fn cpu_us(stat: &str) -> Option<(u64, u64)> {
    let (_, after_name) = stat.rsplit_once(')')?;
    // The first field after the name is field 3 of proc(5), the state. utime is field 14 and stime field 15.
    let mut fields = after_name.split_ascii_whitespace().skip(11);
    let mut next_us = || Some(fields.next()?.parse::<u64>().ok()?.saturating_mul(TICK_US));
    Some((next_us()?, next_us()?))
}

fn rss_bytes(status: &str) -> Option<u64> {
    let rest = status.lines().find_map(|line| line.strip_prefix("VmRSS:"))?;
    Some(rest.split_ascii_whitespace().next()?.parse::<u64>().ok()?.saturating_mul(KIB))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_found_behind_a_name_with_spaces_and_parentheses() {
        let stat = "42 (a (b) c) S 1 42 42 0 -1 4194560 100 0 0 0 250 50 0 0 20 0 4 0 100 1 1";
        assert_eq!(cpu_us(stat), Some((2_500_000, 500_000)));
        assert_eq!((cpu_us("42 (name) S 1 2"), cpu_us("")), (None, None));
    }

    #[test]
    fn limits_and_threads_of_this_process_are_read() {
        let limits = "Limit  Soft Limit  Hard Limit  Units\nMax open files            1024     4096     files\n";
        assert_eq!((limit(limits, "Max open files"), limit(limits, "Max locks")), (Some(1024), None));
        assert!(open_files().is_some_and(|count| count >= 3));
        assert!(thread_cpu_nanos().values().any(|nanos| *nanos > 0));
    }

    #[test]
    fn resident_memory_is_among_the_counters() {
        assert!(counters()[counters::RSS_BYTES] > 0);
        assert_eq!(rss_bytes("VmRSS:\t  12 kB\n"), Some(12 * 1024));
    }
}
