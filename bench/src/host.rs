//! The host that the generator runs on: its hardware, and how its cores are used. Reads `/proc`. Any thread.

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use ouzel_protocol::units::{counted, human_bytes};
use ouzel_toolkit::host::file_system;
use serde::Serialize;

use crate::latencies::rounded;
use crate::process::{TICKS_PER_SECOND, compiler_cpu_s, field, total_cpu_s, waiting_s};

/// Length of one look at an idle host. `/proc/stat` counts in steps of 10 ms, so it cannot be much shorter.
const LOOK: Duration = Duration::from_millis(200);
/// A host is quiet while its cores work or wait for the disk for less than this share of the time.
const QUIET_SHARE: f64 = 0.15;

/// The hardware of this host.
#[derive(Clone, Debug, Default, Serialize)]
pub(crate) struct Hardware {
    cpu_model: String,
    /// The cores that this process may use.
    pub(crate) cores: usize,
    memory_bytes: u64,
    kernel: String,
    /// The file system of the temporary broker, if there is one.
    file_system: Option<String>,
}

impl Hardware {
    /// Reads the hardware. Call it before pinning the thread, which would hide the other cores.
    pub(crate) fn read() -> Hardware {
        let read = |path| fs::read_to_string(path).unwrap_or_default();
        let cpu_info = read("/proc/cpuinfo");
        let model = cpu_info.lines().find_map(|line| line.strip_prefix("model name")?.split_once(':'));
        Hardware {
            cpu_model: model.map_or(std::env::consts::ARCH, |(_, name)| name.trim()).to_owned(),
            cores: std::thread::available_parallelism().map_or(1, usize::from),
            memory_bytes: field(&read("/proc/meminfo"), "MemTotal:").unwrap_or(0) * 1024,
            kernel: read("/proc/sys/kernel/osrelease").trim().to_owned(),
            file_system: None,
        }
    }

    /// Adds the file system that holds a broker's data.
    pub(crate) fn with_data_dir(self, data_dir: &Path) -> Hardware {
        Hardware { file_system: file_system(data_dir), ..self }
    }

    /// Returns whether the temporary broker's data is in memory, where an fsync costs nothing.
    pub(crate) fn is_data_in_memory(&self) -> bool {
        matches!(self.file_system.as_deref(), Some("tmpfs" | "ramfs"))
    }

    /// Describes the hardware in one line.
    pub(crate) fn line(&self) -> String {
        let Hardware { cpu_model, cores, memory_bytes, kernel, file_system } = self;
        let mut line = format!(
            "{cpu_model}, {}, {} of memory, Linux {kernel}",
            counted(cores, "core"),
            human_bytes(*memory_bytes)
        );
        line.extend(file_system.as_ref().map(|name| format!(", {name}")));
        line
    }
}

/// How the host's cores were used around one measurement.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub(crate) struct HostLoad {
    /// Share of all cores that was in use just before the load started.
    pub(crate) background_share: f64,
    /// Share of all cores that the hypervisor gave to other machines.
    pub(crate) steal_share: f64,
    pub(crate) generator_cores_used: f64,
    /// Null unless the broker's processes are known. Excludes kernel threads.
    pub(crate) broker_cores_used: Option<f64>,
    /// Cores that the broker was waiting for while other programs ran.
    pub(crate) broker_cores_denied: f64,
    /// Share of the broker's CPU time that a JVM spent on compiling.
    pub(crate) compiler_share: f64,
}

/// The CPU counters of the host, the generator and the brokers at one moment.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Reading {
    at: Instant,
    ticks: Ticks,
    generator_cpu_s: f64,
    broker_cpu_s: Option<f64>,
    broker_waiting_s: f64,
    compiler_cpu_s: f64,
}

impl Reading {
    pub(crate) fn now(broker_pids: &[u32]) -> Reading {
        Reading {
            at: Instant::now(),
            ticks: Ticks::now(),
            generator_cpu_s: total_cpu_s(&[std::process::id()]).unwrap_or_default(),
            broker_cpu_s: total_cpu_s(broker_pids),
            broker_waiting_s: broker_pids.iter().map(|pid| waiting_s(*pid)).sum(),
            compiler_cpu_s: broker_pids.iter().map(|pid| compiler_cpu_s(*pid)).sum(),
        }
    }

    /// Returns the load since an earlier reading.
    pub(crate) fn since(self, before: Reading, background_share: f64) -> HostLoad {
        let seconds = (self.at - before.at).as_secs_f64().max(1e-3);
        let broker_cpu_s = self.broker_cpu_s.zip(before.broker_cpu_s).map(|(now, before)| now - before);
        // A JVM ends compiler threads that are idle, and their time disappears with them.
        let compiler_cpu_s = (self.compiler_cpu_s - before.compiler_cpu_s).max(0.0);

        // A broker's threads also wait for each other, so only as much waiting counts as other programs can explain.
        let generator_cpu_s = self.generator_cpu_s - before.generator_cpu_s;
        let host_cpu_s = self.ticks.working.saturating_sub(before.ticks.working) as f64 / TICKS_PER_SECOND;
        let others_cpu_s = host_cpu_s - generator_cpu_s - broker_cpu_s.unwrap_or_default();
        let denied_s = (self.broker_waiting_s - before.broker_waiting_s).min(others_cpu_s).max(0.0);

        HostLoad {
            background_share: rounded(background_share, 3),
            steal_share: rounded(self.ticks.share_since(before.ticks, |ticks| ticks.stolen), 3),
            generator_cores_used: rounded(generator_cpu_s / seconds, 3),
            broker_cores_used: broker_cpu_s.map(|cpu_s| rounded(cpu_s / seconds, 3)),
            broker_cores_denied: rounded(denied_s / seconds, 3),
            compiler_share: rounded(compiler_cpu_s / broker_cpu_s.unwrap_or_default().max(0.01), 3),
        }
    }
}

/// Waits up to `wait_max` for the host to finish what an earlier load left behind, such as deleting its files. Returns
/// the lowest share of all cores that was in use meanwhile, which is the load of other programs.
pub(crate) fn settle(wait_max: Duration) -> f64 {
    let started = Instant::now();
    let mut lowest_share = 1.0_f64;
    loop {
        let before = Ticks::now();
        std::thread::sleep(LOOK);
        let after = Ticks::now();

        lowest_share = lowest_share.min(after.share_since(before, |ticks| ticks.working));
        let is_quiet = after.share_since(before, |ticks| ticks.working + ticks.waiting_for_io) < QUIET_SHARE;
        if is_quiet || started.elapsed() >= wait_max {
            return lowest_share;
        }
    }
}

/// The time that all cores have spent since boot.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
struct Ticks {
    working: u64,
    waiting_for_io: u64,
    stolen: u64,
    total: u64,
}

impl Ticks {
    fn now() -> Ticks {
        Ticks::parse(&fs::read_to_string("/proc/stat").unwrap_or_default()).unwrap_or_default()
    }

    /// Parses the first line of proc_stat(5).
    fn parse(stat: &str) -> Option<Ticks> {
        let fields: Vec<u64> = stat.split_ascii_whitespace().skip(1).map_while(|field| field.parse().ok()).collect();
        let [user, nice, system, idle, waiting_for_io, irq, softirq, stolen] = *fields.first_chunk()?;
        let working = user + nice + system + irq + softirq;
        Some(Ticks { working, waiting_for_io, stolen, total: working + idle + waiting_for_io + stolen })
    }

    fn share_since(self, before: Ticks, part: fn(Ticks) -> u64) -> f64 {
        part(self).saturating_sub(part(before)) as f64 / self.total.saturating_sub(before.total).max(1) as f64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn work_and_steal_are_shares_of_the_time_of_all_cores() {
        let before = Ticks::parse("cpu  100 0 100 100 100 0 0 100 0 0\ncpu0 1 2 3").expect("ticks");
        let after = Ticks::parse("cpu  120 10 110 120 110 4 6 120 7 0\ncpu0 1 2 3").expect("ticks");
        assert_eq!(after.share_since(before, |ticks| ticks.working), 0.5);
        assert_eq!(after.share_since(before, |ticks| ticks.stolen), 0.2);
        assert_eq!(before.share_since(before, |ticks| ticks.working), 0.0);
        assert_eq!(Ticks::parse("cpu 1 2 3"), None);
    }
}
