//! The costs of a load during the measurement: CPU and memory of both processes, bytes written to the device, and the
//! change of the broker's own counters. Runs on the generator's thread.

use std::time::Instant;

use anyhow::Result;
use ouzel_admin_api::NodeStatus;
use ouzel_admin_api::client::{Http, HttpError};
use ouzel_protocol::counters;
use serde::Serialize;

use crate::load::Run;
use crate::process::Usage;

/// Access to a broker under load.
#[derive(Debug)]
pub(crate) struct BrokerProbe<'a> {
    /// Its process id, if this process can read its figures.
    pub(crate) pid: Option<u32>,
    /// Its admin port, if it is known.
    pub(crate) status: Option<&'a mut Http>,
}

impl BrokerProbe<'_> {
    /// Returns the status of the node. Returns `None` without an admin port, or if that port denies access.
    async fn node(&mut self) -> Result<Option<NodeStatus>> {
        let Some(status) = &mut self.status else { return Ok(None) };
        match status.node().await {
            Err(HttpError::Denied { .. } | HttpError::Tls { .. }) => Ok(None),
            other => Ok(Some(other?)),
        }
    }
}

/// The figures of both processes at the start of the measurement.
#[derive(Debug)]
pub(crate) struct Measurement {
    started: Instant,
    own: Usage,
    broker: Option<(u32, Usage)>,
    node: Option<NodeStatus>,
}

/// The work of the broker's storage during the measurement, summed over its shards.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize)]
pub struct StorageWork {
    /// Bytes of durable batches, headers included.
    pub batch_bytes: u64,
    /// Bytes written to the journal, padding included.
    pub journal_bytes: u64,
    /// Bytes written to segments.
    pub segment_bytes: u64,
    /// Commits of the journal.
    pub commits: u64,
    /// fdatasyncs of the journal.
    pub journal_syncs: u64,
    /// fdatasyncs of segments and their side files.
    pub segment_syncs: u64,
    /// Journal entries that were carried forward.
    pub carries: u64,
    /// Bytes of those entries.
    pub carry_bytes: u64,
    /// Checkpoints written.
    pub checkpoints: u64,
    /// Rounds of the journal.
    pub wraps: f64,
    /// Rounds of the journal before the measurement.
    pub wraps_before: f64,
}

/// The difference between the end and the start of a [`Measurement`].
#[derive(Clone, Debug)]
pub(crate) struct Cost {
    /// Share of one core that the generator used.
    pub(crate) generator_cpu_share: f64,
    pub(crate) broker_cpu_s: Option<f64>,
    /// Resident memory of the broker at the end.
    pub(crate) broker_rss_bytes: Option<u64>,
    pub(crate) broker_device_bytes: Option<u64>,
    /// The work of its storage, if its admin port is known.
    pub(crate) storage: Option<StorageWork>,
}

impl Measurement {
    /// Reads the figures into `measurement`. Those of the processes come first, because a short load may end before the
    /// admin port responds. Cancel-safe.
    async fn start(broker: &mut BrokerProbe<'_>, measurement: &mut Option<Measurement>) -> Result<()> {
        let measurement = measurement.insert(Measurement {
            node: None,
            started: Instant::now(),
            own: Usage::of_self().unwrap_or_default(),
            broker: broker.pid.and_then(|pid| Usage::of(pid).ok().map(|usage| (pid, usage))),
        });
        measurement.node = broker.node().await?;
        Ok(())
    }

    /// Returns the costs since the start.
    pub(crate) async fn stop(&self, broker: &mut BrokerProbe<'_>) -> Result<Cost> {
        let elapsed = self.started.elapsed().as_secs_f64().max(1e-9);
        let own = Usage::of_self().unwrap_or_default();
        let used = self.broker.and_then(|(pid, before)| Usage::of(pid).ok().map(|after| (before, after)));
        Ok(Cost {
            generator_cpu_share: (own.cpu_s - self.own.cpu_s).max(0.0) / elapsed,
            broker_cpu_s: used.map(|(before, after)| after.cpu_s - before.cpu_s),
            broker_rss_bytes: used.map(|(_, after)| after.rss_bytes),
            broker_device_bytes: used
                .map(|(before, after)| after.device_write_bytes.saturating_sub(before.device_write_bytes)),
            storage: self.node.as_ref().zip(broker.node().await?).map(|(before, after)| work_between(before, &after)),
        })
    }
}

/// Waits until the warm-up has ended, and then reads the figures.
pub(crate) async fn measure(
    run: &Run,
    broker: &mut BrokerProbe<'_>,
    measurement: &mut Option<Measurement>,
) -> Result<()> {
    run.warmed_up().await;
    Measurement::start(broker, measurement).await
}

/// Returns the rounds of the journals: the number of files taken into use, divided by the number of files. A file
/// counts as soon as it is taken into use.
fn wraps(node: &NodeStatus) -> f64 {
    let files = node.shard_total(counters::JOURNAL_FILES).max(1);
    node.shard_total(counters::JOURNAL_FILES_TAKEN) as f64 / files as f64
}

fn work_between(before: &NodeStatus, after: &NodeStatus) -> StorageWork {
    let grown = |name: &str| after.shard_total(name).saturating_sub(before.shard_total(name));
    StorageWork {
        batch_bytes: grown(counters::PAYLOAD_BYTES),
        journal_bytes: grown(counters::JOURNAL_BYTES),
        segment_bytes: grown(counters::SEGMENT_BYTES),
        commits: grown(counters::JOURNAL_COMMITS),
        journal_syncs: grown(counters::JOURNAL_SYNCS),
        segment_syncs: grown(counters::SEGMENT_SYNCS),
        carries: grown(counters::CARRIES),
        carry_bytes: grown(counters::CARRY_BYTES),
        checkpoints: grown(counters::CHECKPOINTS),
        wraps: grown(counters::JOURNAL_FILES_TAKEN) as f64 / after.shard_total(counters::JOURNAL_FILES).max(1) as f64,
        wraps_before: wraps(before),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use ouzel_admin_api::ShardStatus;

    #[tokio::test]
    async fn a_load_that_ends_before_the_admin_port_responds_has_its_cpu_time() {
        let silent = std::net::TcpListener::bind("127.0.0.1:0").expect("a free port");
        let mut status = Http::new(&silent.local_addr().expect("bound").to_string());
        let mut broker = BrokerProbe { pid: Some(std::process::id()), status: Some(&mut status) };
        let mut measurement = None;
        assert!(tokio::time::timeout(Duration::ZERO, Measurement::start(&mut broker, &mut measurement)).await.is_err());
        assert!(measurement.is_some_and(|measurement| measurement.broker.is_some()));
    }

    fn node(values: &[(&str, u64)]) -> NodeStatus {
        let counters = values.iter().map(|(name, value)| ((*name).to_owned(), *value)).collect();
        let shard = ShardStatus { counters, ..ShardStatus::default() };
        NodeStatus { shards: vec![shard.clone(), shard], ..NodeStatus::default() }
    }

    #[test]
    fn work_is_the_difference_over_all_shards() {
        let before = node(&[(counters::JOURNAL_FILES, 2), (counters::JOURNAL_FILES_TAKEN, 2), ("carries", 9)]);
        let after = node(&[
            (counters::JOURNAL_FILES, 4),
            (counters::JOURNAL_FILES_TAKEN, 10),
            (counters::PAYLOAD_BYTES, 50),
            ("carries", 8),
        ]);
        let work = work_between(&before, &after);
        assert_eq!((work.batch_bytes, work.carries), (100, 0), "a counter that fell back counts as nothing");
        assert!((work.wraps_before - 1.0).abs() < 1e-9 && (work.wraps - 2.0).abs() < 1e-9);
        assert_eq!(wraps(&node(&[])), 0.0);
    }
}
