//! The report of a run: one flat object, used for the table and for `--json`. It never prints. Runs on
//! the generator's thread, once, at the end.

use anyhow::{Result, bail};
use ouzel_protocol::units::counted;
use ouzel_toolkit::numbers::grouped;
use serde::Serialize;

use crate::latencies::rounded;
use crate::measurement::StorageWork;

/// If the generator uses a larger share of its core, it was itself the bottleneck (docs/rules.md M1).
const CLIENT_BOUND_SHARE: f64 = 0.9;

/// The report of a run, as `--json` prints it. MB and GB are 10^6 and 10^9 bytes of record values. Latencies are in
/// microseconds.
#[derive(Clone, Debug, Serialize)]
pub struct Report {
    /// `produce`, `consume` or `e2e`.
    pub bench: String,
    /// Records that were acknowledged (produce), received (consume), or received and verified (e2e).
    pub records: u64,
    /// Bytes of the values of those records.
    pub bytes: u64,
    /// Measured time, from the end of the warm-up to the last response.
    pub seconds: f64,
    /// Records a second.
    pub records_per_s: f64,
    /// Megabytes (10^6) of values a second.
    pub mb_per_s: f64,
    /// Median latency.
    pub p50_us: f64,
    /// 90th percentile of the latency.
    pub p90_us: f64,
    /// 99th percentile of the latency.
    pub p99_us: f64,
    /// 99.9th percentile of the latency.
    pub p999_us: f64,
    /// The longest latency.
    pub max_us: f64,
    /// Start and end of the measured latency, such as `send to ack`.
    pub latency_of: String,
    /// CPU seconds of the broker for each gigabyte (10^9) of values. Null if its process cannot be read.
    pub broker_cpu_s_per_gb: Option<f64>,
    /// The topic's durability level.
    pub durability: String,
    /// Partitions of the topic.
    pub partitions: u32,
    /// Refused requests, and records that were lost, repeated or out of order. If this is not 0, the run has failed.
    pub errors: u64,
    /// The message of the first error.
    pub first_error: Option<String>,
    /// Bytes of one record's value.
    pub record_bytes: usize,
    /// Target size of the values in one batch.
    pub batch_bytes: usize,
    /// Records in a full batch.
    pub batch_records: u64,
    /// Connections of the generator.
    pub connections: usize,
    /// Requests in flight at most, over all connections.
    pub in_flight: usize,
    /// Shards of the broker.
    pub shards: u16,
    /// Records offered each second. Null for a closed loop.
    pub rate: Option<f64>,
    /// Codec of the batches.
    pub compression: String,
    /// Median from intended send to acknowledgement (e2e only).
    pub ack_p50_us: Option<f64>,
    /// 99th percentile from intended send to acknowledgement (e2e only).
    pub ack_p99_us: Option<f64>,
    /// CPU seconds of the broker during the measurement.
    pub broker_cpu_s: Option<f64>,
    /// Resident memory of the broker at the end.
    pub broker_rss_bytes: Option<u64>,
    /// Bytes that the broker wrote to the device during the measurement.
    pub broker_device_bytes: Option<u64>,
    /// The work of the broker's storage during the measurement: fdatasyncs, rounds of the journal, bytes.
    pub storage: Option<StorageWork>,
    /// Batches in one produce request.
    pub batches_per_request: usize,
    /// Records in one transaction. Null without transactions.
    pub transaction_records: Option<u64>,
    /// Committed transactions a second. Null without transactions.
    pub transactions_per_s: Option<f64>,
    /// Share of one core that the generator used during the measurement.
    pub generator_cpu_share: f64,
    /// Whether the generator itself was the bottleneck. Compare such runs only by `broker_cpu_s_per_gb`.
    pub client_bound: bool,
    /// Whether the operator ended the run early.
    pub cancelled: bool,
}

/// Returns the CPU seconds for each gigabyte, or `None` if the CPU time is unknown or there were no bytes.
pub(crate) fn cpu_s_per_gb(cpu_s: Option<f64>, bytes: u64) -> Option<f64> {
    cpu_s.filter(|_| bytes > 0).map(|cpu_s| rounded(cpu_s / (bytes as f64 / 1e9), 4))
}

/// Returns whether the generator was the bottleneck, if it used this share of its core.
pub(crate) fn is_client_bound(generator_cpu_share: f64) -> bool {
    generator_cpu_share > CLIENT_BOUND_SHARE
}

impl Report {
    /// Fails if no record was measured, because a table of zeros looks like a result.
    pub fn check_measured(&self) -> Result<()> {
        if self.records > 0 {
            return Ok(());
        }
        match &self.first_error {
            Some(first) => {
                bail!("nothing was measured, because of {} errors; the first was: {first}", grouped(self.errors))
            }
            None if self.cancelled => bail!("nothing was measured, because the run was interrupted"),
            None => bail!(
                "nothing was measured, because no record completed after the warm-up; raise --seconds, --records or \
                 --rate, or lower --warmup"
            ),
        }
    }

    /// Returns the names and values of the table's rows. `is_verbose` adds the internals of the broker's storage.
    pub fn rows(&self, is_verbose: bool) -> Vec<(String, String)> {
        let mut rows = vec![
            ("records".to_string(), grouped(self.records)),
            ("seconds".to_string(), format!("{:.2}", self.seconds)),
            ("records/s".to_string(), grouped(self.records_per_s.round() as u64)),
            ("MB/s".to_string(), format!("{:.1}", self.mb_per_s)),
            (format!("p50 ({})", self.latency_of), human_us(self.p50_us)),
            ("p90".to_string(), human_us(self.p90_us)),
            ("p99".to_string(), human_us(self.p99_us)),
            ("p99.9".to_string(), human_us(self.p999_us)),
            ("max".to_string(), human_us(self.max_us)),
        ];
        if let (Some(rate), Some(records)) = (self.transactions_per_s, self.transaction_records) {
            let rate = grouped(rate.round() as u64);
            rows.push(("transactions/s".to_string(), format!("{rate}, with {} each", counted(records, "record"))));
        }
        if let (Some(p50), Some(p99)) = (self.ack_p50_us, self.ack_p99_us) {
            rows.push(("ack p50, p99".to_string(), format!("{}, {}", human_us(p50), human_us(p99))));
        }
        if let Some(cpu) = self.broker_cpu_s_per_gb {
            rows.push(("broker CPU s/GB".to_string(), format!("{cpu:.3}")));
        }
        if let Some(bytes) = self.broker_rss_bytes {
            rows.push(("broker memory".to_string(), format!("{:.1} MB", bytes as f64 / 1e6)));
        }
        if is_verbose {
            rows.extend(self.storage_rows());
        }
        let mut generator = format!("{:.0} % of a core", self.generator_cpu_share * 100.0);
        if self.client_bound {
            generator.push_str(", client-bound");
        }
        rows.push(("generator CPU".to_string(), generator));
        rows.push(("durability".to_string(), self.durability.clone()));
        rows.push(("load".to_string(), self.load_line()));
        rows.push(("errors".to_string(), grouped(self.errors)));
        rows
    }

    fn storage_rows(&self) -> Vec<(String, String)> {
        let mut rows = Vec::new();
        if let Some(bytes) = self.broker_device_bytes.filter(|_| self.bytes > 0) {
            let ratio = bytes as f64 / self.bytes as f64;
            rows.push(("device bytes".to_string(), format!("{:.1} MB ({ratio:.2} x payload)", bytes as f64 / 1e6)));
        }
        if let Some(work) = self.storage.filter(|work| work.batch_bytes > 0) {
            rows.push((
                "commits, flushes".to_string(),
                format!(
                    "{} commits, {} journal and {} segment fdatasyncs",
                    grouped(work.commits),
                    grouped(work.journal_syncs),
                    grouped(work.segment_syncs)
                ),
            ));
            rows.push((
                "journal".to_string(),
                format!(
                    "{:.1} wraps after {:.1}, {:.1} MB written for {:.1} MB of batches, {} carries of {:.1} MB",
                    work.wraps,
                    work.wraps_before,
                    work.journal_bytes as f64 / 1e6,
                    work.batch_bytes as f64 / 1e6,
                    grouped(work.carries),
                    work.carry_bytes as f64 / 1e6
                ),
            ));
        }
        if self.storage.is_none() {
            rows.push(("storage".to_string(), "unknown; specify the broker's admin port with --admin".to_string()));
        }
        rows
    }

    fn load_line(&self) -> String {
        let pace = match self.rate {
            Some(rate) => format!("{rate} records/s offered"),
            None => "closed loop".to_string(),
        };
        format!(
            "{}, {}, {} B records, {} per batch (compression: {}), {} per request, {}, {} in flight, {pace}",
            counted(self.partitions, "partition"),
            counted(self.shards, "shard"),
            self.record_bytes,
            counted(grouped(self.batch_records), "record"),
            self.compression,
            if self.batches_per_request == 1 {
                "1 batch".to_owned()
            } else {
                format!("{} batches", self.batches_per_request)
            },
            counted(self.connections, "connection"),
            self.in_flight
        )
    }
}

/// Formats microseconds in a unit that is easy to read.
pub(crate) fn human_us(micros: f64) -> String {
    if micros >= 1e6 {
        format!("{:.2} s", micros / 1e6)
    } else if micros >= 1e3 {
        format!("{:.2} ms", micros / 1e3)
    } else {
        format!("{micros:.0} us")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_grouped_and_times_have_a_fitting_unit() {
        assert_eq!(grouped(0), "0");
        assert_eq!(grouped(999), "999");
        assert_eq!(grouped(1_000), "1,000");
        assert_eq!(grouped(1_234_567), "1,234,567");
        assert_eq!(human_us(12.0), "12 us");
        assert_eq!(human_us(1_500.0), "1.50 ms");
        assert_eq!(human_us(2_500_000.0), "2.50 s");
    }

    #[test]
    fn cpu_per_gigabyte_is_unknown_without_bytes() {
        assert_eq!(cpu_s_per_gb(Some(2.0), 0), None);
        assert_eq!(cpu_s_per_gb(Some(2.0), 1_000_000_000), Some(2.0));
        assert_eq!(cpu_s_per_gb(None, 5), None);
    }
}
