//! The overall result, which sums up the durability and throughput to expect from this host, using only measured
//! figures.

use ouzel_runtime::host::FlushTimes;

use super::device::Device;
use super::finding::{Finding, State};
use super::flush::{FlushGuarantee, milliseconds};
use crate::units::human_bytes;

/// Conclusion from all findings.
#[derive(Debug)]
pub(super) struct OverallResult {
    pub(super) starts: bool,
    /// Whether records that are acknowledged at level `disk` survive a loss of power, as far as the doctor can see.
    pub(super) survives_power_loss: bool,
    pub(super) summary: String,
}

impl OverallResult {
    pub(super) fn of(
        findings: &[Finding],
        times: Option<&FlushTimes>,
        guarantee: FlushGuarantee,
        device: Option<&Device>,
    ) -> Self {
        let starts = findings.iter().all(|finding| finding.state != State::Blocking);
        let survives_power_loss = starts && guarantee.is_durable() && guarantee != FlushGuarantee::Unknown;
        let name = device.map_or("the device", |device| device.name.as_str());
        let durability = match guarantee {
            FlushGuarantee::Plausible | FlushGuarantee::NoCache => "a power failure".to_owned(),
            FlushGuarantee::OfHost => {
                format!("a power failure, provided that the host behind {name} honors flushes")
            }
            FlushGuarantee::Unknown => {
                "kill -9, and also a power failure if the underlying storage honors fsync".to_owned()
            }
            FlushGuarantee::Memory => "kill -9, but not a reboot".to_owned(),
            FlushGuarantee::Suppressed => {
                format!("kill -9, but not a power failure, because flushes to {name} are turned off")
            }
            FlushGuarantee::TooFast => {
                format!("kill -9, but not a power failure unless the storage behind {name} has power-loss protection")
            }
        };
        let summary = match times {
            _ if !starts => "A broker cannot start on this host. Fix the problems marked as blocking first.".to_owned(),
            None => format!("Acknowledged records will survive {durability}. Disk performance could not be measured."),
            Some(times) => {
                let commit = FlushTimes::percentile(&times.commits, 0.5);
                format!(
                    "Acknowledged records will survive {durability}. A write with fsync takes about {} ms, and \
                     sequential writes reach {} fsyncs/s or {}/s, shared by all shards.",
                    milliseconds(commit),
                    commits_per_second(times),
                    human_bytes(times.bytes_per_second)
                )
            }
        };
        Self { starts, survives_power_loss, summary }
    }
}

/// Returns how many commits of one block fit into a second, one after another.
pub(super) fn commits_per_second(times: &FlushTimes) -> u64 {
    let total: f64 = times.commits.iter().map(std::time::Duration::as_secs_f64).sum();
    (times.commits.len() as f64 / total.max(f64::EPSILON)) as u64
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn the_result_promises_no_more_than_the_findings_support() {
        let times = FlushTimes {
            writes: vec![Duration::from_micros(100)],
            flushes: vec![Duration::from_micros(900)],
            commits: vec![Duration::from_millis(1)],
            bytes_per_second: 256 << 20,
            writes_per_second: 3_000,
        };
        let good = [Finding::good("kernel", "Linux")];
        let result = OverallResult::of(&good, Some(&times), FlushGuarantee::Plausible, None);
        assert!(result.starts && result.survives_power_loss);
        for words in ["survive a power failure", "1.00 ms", "1000 fsyncs/s", "256.0 MiB/s"] {
            assert!(result.summary.contains(words), "{}", result.summary);
        }
        for (guarantee, words) in [
            (FlushGuarantee::Memory, "not a reboot"),
            (FlushGuarantee::TooFast, "not a power failure"),
            (FlushGuarantee::Suppressed, "not a power failure"),
            (FlushGuarantee::Unknown, "if the underlying storage"),
        ] {
            let result = OverallResult::of(&good, Some(&times), guarantee, None);
            assert!(!result.survives_power_loss && result.summary.contains(words), "{}", result.summary);
        }
        let blocked = [Finding::blocking("kernel", "Linux 4", "upgrade")];
        let result = OverallResult::of(&blocked, None, FlushGuarantee::Unknown, None);
        assert!(!result.starts && !result.survives_power_loss && result.summary.contains("cannot start"));
    }
}
