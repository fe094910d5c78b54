//! Checks the cores of the shards: how many this process may use, whether a control group limits their time, and
//! whether the configured cores are available.

use ouzel_broker::BrokerConfig;
use ouzel_protocol::units::counted;
use rustix::thread::{CpuSet, sched_getaffinity};

use super::finding::Finding;

/// CPU time that the kernel allows this process.
#[derive(Debug)]
struct Cores {
    allowed: Vec<usize>,
    /// Quota of the control group, in cores; `None` without a limit.
    quota: Option<f64>,
}

pub(super) fn look(config: &BrokerConfig) -> Option<Finding> {
    let set = sched_getaffinity(None).ok()?;
    let allowed = (0..CpuSet::MAX_CPU).filter(|cpu| set.is_set(*cpu)).collect();
    Some(judge(&Cores { allowed, quota: quota() }, usize::from(config.shards), &config.cpus))
}

fn judge(cores: &Cores, shards: usize, pinned: &[usize]) -> Finding {
    let check = "cores";
    let allowed = cores.allowed.len();
    let denied: Vec<&usize> = pinned.iter().filter(|cpu| !cores.allowed.contains(cpu)).collect();
    if !denied.is_empty() {
        return Finding::warning(
            check,
            format!(
                "`cpus` includes {denied:?}, which this process is not allowed to use, so those shards will not be \
                 pinned"
            ),
            match cores.allowed.get(..shards) {
                Some(some) => format!("set cpus = \"{}\"", list(some)),
                None => format!("set shards = {allowed} and cpus = \"{}\"", list(&cores.allowed)),
            },
        );
    }
    if shards > allowed {
        return Finding::warning(
            check,
            format!("{shards} shards share {}, but each should have its own", counted(allowed, "core")),
            format!(
                "set shards = {allowed}, or allow more cores by adding AllowedCPUs=0-{} under [Service] with \
                 `systemctl edit ouzel`",
                shards - 1
            ),
        );
    }
    if let Some(quota) = cores.quota.filter(|quota| *quota < shards as f64) {
        return Finding::warning(
            check,
            format!(
                "the cgroup allows only {quota} cores' worth of CPU time for {shards} shards, so they will be \
                 throttled under load"
            ),
            format!(
                "set shards = {}, or raise the quota (systemd: CPUQuota={}% under [Service]; Docker: --cpus={shards})",
                (quota.floor() as usize).max(1),
                shards * 100
            ),
        );
    }
    let placed = if pinned.is_empty() { "not pinned".to_owned() } else { format!("pinned to {}", list(pinned)) };
    Finding::good(check, format!("{} on {}, {placed}", counted(shards, "shard"), counted(allowed, "core")))
}

fn list(cores: &[usize]) -> String {
    cores.iter().map(usize::to_string).collect::<Vec<_>>().join(",")
}

/// Returns the smallest quota of this process's control group and its ancestors (version 2).
fn quota() -> Option<f64> {
    let groups = std::fs::read_to_string("/proc/self/cgroup").ok()?;
    let path = groups.lines().find_map(|line| line.strip_prefix("0::"))?;
    let dirs = std::path::Path::new(path).ancestors();
    let quotas = dirs.filter_map(|dir| {
        let dir = dir.strip_prefix("/").unwrap_or(dir);
        let text = std::fs::read_to_string(std::path::Path::new("/sys/fs/cgroup").join(dir).join("cpu.max")).ok()?;
        parse_quota(&text)
    });
    quotas.min_by(f64::total_cmp)
}

/// Parses `cpu.max`: time and period in microseconds. Returns `None` for `max`.
fn parse_quota(text: &str) -> Option<f64> {
    let (time, period) = text.trim().split_once(' ')?;
    let time: f64 = time.parse().ok()?;
    let period: f64 = period.parse().ok()?;
    (period > 0.0).then_some(time / period)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::doctor::finding::State;

    #[test]
    fn shards_without_a_core_of_their_own_get_a_warning() {
        let cores = |quota| Cores { allowed: vec![0, 1, 5], quota };
        for (quota, shards, pinned, state, words) in [
            (None, 3, &[][..], State::Good, "3 shards on 3 cores"),
            (None, 2, &[1, 5], State::Good, "pinned to 1,5"),
            (None, 2, &[1, 2], State::Warning, "[2]"),
            (None, 4, &[], State::Warning, "shards share"),
            (Some(1.5), 3, &[], State::Warning, "1.5 cores' worth"),
            (Some(3.0), 3, &[], State::Good, "3 shards"),
        ] {
            let finding = judge(&cores(quota), shards, pinned);
            assert_eq!(finding.state, state, "{finding:?}");
            assert!(finding.seen.contains(words), "{finding:?}");
        }
    }

    #[test]
    fn a_quota_is_read_as_cores() {
        for (text, cores) in [("150000 100000\n", Some(1.5)), ("max 100000\n", None), ("", None), ("1 0", None)] {
            assert_eq!(parse_quota(text), cores, "{text}");
        }
    }
}
