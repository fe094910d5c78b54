//! The resources that a process uses: CPU seconds, resident memory and bytes written to the device, read from `/proc`.
//! This module can also pin a thread to a core. It never signals or starts a process. Any thread.

use std::fs;
use std::io;
use std::path::PathBuf;
use std::time::Duration;

use rustix::process::{Resource, getrlimit, setrlimit};
use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};
use rustix::time::{ClockId, clock_gettime};

/// Ticks each second in `/proc/<pid>/stat`: the kernel's USER_HZ, which is 100 on every supported architecture.
pub(crate) const TICKS_PER_SECOND: f64 = 100.0;
/// The unit of memory in `/proc/<pid>/status`.
const KIB: u64 = 1024;

/// The resources that a process has used since it started.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Usage {
    /// User and system CPU seconds of all its threads, including ended ones.
    pub cpu_s: f64,
    /// Resident memory now.
    pub rss_bytes: u64,
    /// Largest resident memory since the start.
    pub rss_bytes_max: u64,
    /// Bytes that the process has caused to be written to block devices. 0 if the kernel does not report them.
    pub device_write_bytes: u64,
}

impl Usage {
    /// Reads the usage of a process that runs, or has ended and was not reaped.
    pub fn of(pid: u32) -> io::Result<Usage> {
        let directory = PathBuf::from(format!("/proc/{pid}"));
        let stat = fs::read_to_string(directory.join("stat"))?;
        let cpu_s = parse_cpu_s(&stat).ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, "unreadable stat"))?;
        let status = fs::read_to_string(directory.join("status")).unwrap_or_default();
        let io_text = fs::read_to_string(directory.join("io")).unwrap_or_default();
        Ok(Usage {
            cpu_s,
            rss_bytes: field(&status, "VmRSS:").unwrap_or(0) * KIB,
            rss_bytes_max: field(&status, "VmHWM:").unwrap_or(0) * KIB,
            device_write_bytes: field(&io_text, "write_bytes:").unwrap_or(0),
        })
    }

    pub(crate) fn of_self() -> io::Result<Usage> {
        Usage::of(std::process::id())
    }
}

/// The time that a thread has wanted a core.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ThreadTime {
    pub(crate) running: Duration,
    /// Time for which the thread was ready to run, but its core was taken.
    pub(crate) waiting: Duration,
}

impl ThreadTime {
    /// Reads the times of the calling thread.
    pub(crate) fn now() -> ThreadTime {
        let running = Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap_or_default();
        let statistics = fs::read_to_string("/proc/thread-self/schedstat").unwrap_or_default();
        ThreadTime { running, waiting: parse_waiting(&statistics) }
    }

    /// Adds the time between two readings.
    pub(crate) fn add_between(&mut self, before: ThreadTime, after: ThreadTime) {
        self.running += after.running.saturating_sub(before.running);
        self.waiting += after.waiting.saturating_sub(before.waiting);
    }

    pub(crate) fn busy(self) -> Duration {
        self.running + self.waiting
    }
}

/// Returns the CPU seconds that these processes have used, or `None` if there are none or one has ended.
pub(crate) fn total_cpu_s(pids: &[u32]) -> Option<f64> {
    let sum: Option<f64> = pids.iter().map(|pid| Some(Usage::of(*pid).ok()?.cpu_s)).sum();
    sum.filter(|_| !pids.is_empty())
}

/// Returns the CPU seconds that the JIT compiler threads of a JVM have used, which is 0 for any other process.
pub(crate) fn compiler_cpu_s(pid: u32) -> f64 {
    thread_files(pid, "stat").filter(|stat| stat.contains(" CompilerThre")).filter_map(|stat| parse_cpu_s(&stat)).sum()
}

/// Returns the seconds for which the threads of a process have waited for a core.
pub(crate) fn waiting_s(pid: u32) -> f64 {
    thread_files(pid, "schedstat").map(|statistics| parse_waiting(&statistics).as_secs_f64()).sum()
}

/// Pins the calling thread to these cores, and with it all threads and processes that it starts later.
pub(crate) fn pin_to(cores: &[usize]) -> io::Result<()> {
    let mut set = CpuSet::new();
    for core in cores {
        if *core >= CpuSet::MAX_CPU {
            return Err(io::Error::new(io::ErrorKind::InvalidInput, format!("there is no core {core}")));
        }
        set.set(*core);
    }
    sched_setaffinity(None, &set).map_err(|error| {
        let list: Vec<String> = cores.iter().map(usize::to_string).collect();
        io::Error::new(error.kind(), format!("cannot run on core {}: {error}", list.join(",")))
    })
}

/// Raises the limit of open files to the maximum, because each connection needs one.
pub(crate) fn raise_open_files() {
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = limit.maximum;
    // If the limit is too low, the caller finds that it cannot open its connections.
    let _ = setrlimit(Resource::Nofile, limit);
}

/// Returns the cores on which the calling thread may run.
pub(crate) fn cores() -> io::Result<Vec<usize>> {
    let set = sched_getaffinity(None)?;
    Ok((0..CpuSet::MAX_CPU).filter(|core| set.is_set(*core)).collect())
}

/// Reads one file of `/proc` for each thread of a process.
fn thread_files(pid: u32, name: &str) -> impl Iterator<Item = String> {
    let threads = fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
    threads.filter_map(move |thread| fs::read_to_string(thread.path().join(name)).ok())
}

/// Returns the time in a run queue from the text of `schedstat`, which a kernel without CONFIG_SCHED_INFO does not have.
fn parse_waiting(statistics: &str) -> Duration {
    Duration::from_nanos(statistics.split_ascii_whitespace().nth(1).and_then(|field| field.parse().ok()).unwrap_or(0))
}

/// Returns user plus system seconds from the text of `/proc/<pid>/stat`. The command name may contain spaces and
/// parentheses, so the fields are counted from the last closing one.
fn parse_cpu_s(stat: &str) -> Option<f64> {
    let after_name = stat.get(stat.rfind(')')? + 1..)?;
    let mut fields = after_name.split_ascii_whitespace();
    // After the name, the first field is the state, field 3 of proc(5). utime is field 14 and stime field 15.
    let user: u64 = fields.nth(11)?.parse().ok()?;
    let system: u64 = fields.next()?.parse().ok()?;
    Some((user + system) as f64 / TICKS_PER_SECOND)
}

/// Returns the first number after `name` at the start of a line.
pub(crate) fn field(text: &str, name: &str) -> Option<u64> {
    let line = text.lines().find(|line| line.starts_with(name))?;
    line[name.len()..].split_ascii_whitespace().next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cpu_time_is_found_behind_a_name_with_spaces_and_parentheses() {
        let stat = "42 (a (b) c) S 1 42 42 0 -1 4194560 100 0 0 0 250 50 0 0 20 0 4 0 100 1 1";
        assert_eq!(parse_cpu_s(stat), Some(3.0));
    }

    #[test]
    fn a_stat_line_that_is_cut_short_has_no_cpu_time() {
        assert_eq!(parse_cpu_s("42 (name) S 1 2 3"), None);
        assert_eq!(parse_cpu_s(""), None);
    }

    #[test]
    fn this_process_has_resident_memory() {
        let usage = Usage::of_self().expect("own usage");
        assert!(usage.rss_bytes > 0 && usage.rss_bytes_max >= usage.rss_bytes);
    }
}
