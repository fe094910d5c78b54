//! The verdict: one sentence about the durability and the throughput that this host can give. It contains only measured
//! figures.

use ouzel_runtime::host::FlushTimes;

use super::device::Device;
use super::finding::{Finding, State};
use super::flush::{FlushGuarantee, milliseconds};
use crate::units::human_bytes;

/// Conclusion from all findings.
#[derive(Debug)]
pub(super) struct Verdict {
    pub(super) starts: bool,
    /// Whether records that are acknowledged at level `disk` survive a loss of power, as far as the doctor can see.
    pub(super) survives_power_loss: bool,
    pub(super) sentence: String,
}

impl Verdict {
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
            FlushGuarantee::Plausible | FlushGuarantee::NoCache => {
                "acknowledged records that survive a loss of power".to_owned()
            }
            FlushGuarantee::OfHost => {
                format!("acknowledged records that survive a loss of power if the host of {name} honors flushes")
            }
            FlushGuarantee::Unknown => {
                "acknowledged records that survive kill -9, and a loss of power if the underlying storage keeps them"
                    .to_owned()
            }
            FlushGuarantee::Memory => {
                "acknowledged records that survive kill -9, but not a restart of the host".to_owned()
            }
            FlushGuarantee::Suppressed => {
                format!(
                    "acknowledged records that survive kill -9, but not a loss of power as long as {name} is sent no \
                     flush"
                )
            }
            FlushGuarantee::TooFast => format!(
                "acknowledged records that survive kill -9, but not a loss of power unless the storage behind {name} \
                 is protected against it"
            ),
        };
        let sentence = match times {
            _ if !starts => "A broker cannot start on this host: see the blocking findings.".to_owned(),
            None => format!("This host can provide {durability}; throughput could not be measured."),
            Some(times) => {
                let commit = FlushTimes::percentile(&times.commits, 0.5);
                format!(
                    "This host can provide {durability}, each about {} ms after it is written; sequential writes \
                     reach {} commits or {} a second, for all shards together.",
                    milliseconds(commit),
                    commits_per_second(times),
                    human_bytes(times.bytes_per_second)
                )
            }
        };
        Self { starts, survives_power_loss, sentence }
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
    fn the_verdict_promises_no_more_than_the_findings_support() {
        let times = FlushTimes {
            writes: vec![Duration::from_micros(100)],
            flushes: vec![Duration::from_micros(900)],
            commits: vec![Duration::from_millis(1)],
            bytes_per_second: 256 << 20,
            writes_per_second: 3_000,
        };
        let good = [Finding::good("kernel", "Linux")];
        let verdict = Verdict::of(&good, Some(&times), FlushGuarantee::Plausible, None);
        assert!(verdict.starts && verdict.survives_power_loss);
        for words in ["survive a loss of power", "1.00 ms", "1000 commits", "256.0 MiB a second"] {
            assert!(verdict.sentence.contains(words), "{}", verdict.sentence);
        }
        for (guarantee, words) in [
            (FlushGuarantee::Memory, "not a restart"),
            (FlushGuarantee::TooFast, "not a loss of power"),
            (FlushGuarantee::Suppressed, "not a loss of power"),
            (FlushGuarantee::Unknown, "if the underlying storage"),
        ] {
            let verdict = Verdict::of(&good, Some(&times), guarantee, None);
            assert!(!verdict.survives_power_loss && verdict.sentence.contains(words), "{}", verdict.sentence);
        }
        let blocked = [Finding::blocking("kernel", "Linux 4", "upgrade")];
        let verdict = Verdict::of(&blocked, None, FlushGuarantee::Unknown, None);
        assert!(!verdict.starts && !verdict.survives_power_loss && verdict.sentence.contains("cannot start"));
    }
}
