//! The load of each workload, after the flags have replaced its defaults. Pure.

use std::collections::BTreeMap;
use std::time::Duration;

use ouzel_protocol::units::{counted, human_bytes};
use ouzel_protocol::{Codec, Dialect};
use ouzel_toolkit::kafka::RunError;
use ouzel_toolkit::numbers::grouped;
use serde::Serialize;

use super::args::{RunArgs, Workload};
use crate::payload::Shape;
use crate::stamps::STAMP_BYTES;

const RECORD_BYTES_MAX: usize = 1024 * 1024;
const BATCH_BYTES_MAX: usize = 16 * 1024 * 1024;
const SECONDS_MIN: f64 = 0.1;
const LINGER_MS_MAX: u64 = 1_000;

/// The load of one turn.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub(crate) struct Load {
    /// Records a second. `None` sends as many as the target acknowledges.
    pub(crate) rate: Option<u64>,
    pub(crate) seconds: f64,
    pub(crate) warmup_s: f64,
    /// Time from the end of the warm-up for which the consumers do not fetch.
    pub(crate) pause_s: Option<f64>,
    pub(crate) rounds: u32,
    pub(crate) partitions: u32,
    pub(crate) record_bytes: usize,
    pub(crate) batch_bytes: usize,
    pub(crate) linger_ms: u64,
    pub(crate) producers: u32,
    /// Consumers of each subscription.
    pub(crate) consumers: u32,
    pub(crate) subscriptions: u32,
    /// The workers that start after the producers have ended.
    pub(crate) workers: Option<Workers>,
    /// Settings of the topic.
    pub(crate) configs: BTreeMap<String, String>,
}

/// The members of a share group.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub(crate) struct Workers {
    pub(crate) count: u32,
    /// The limit of locked jobs in each partition.
    pub(crate) locks: u32,
}

impl Load {
    /// Returns the load of a workload with these flags.
    pub(crate) fn new(workload: Workload, args: &RunArgs) -> Result<Load, RunError> {
        let default = Load::of_workload(workload);
        let partitions = args.partitions.unwrap_or(default.partitions);
        let seconds = args.seconds.unwrap_or(default.seconds);
        let load = Load {
            rate: default.rate.map(|rate| args.rate.unwrap_or(rate)),
            seconds,
            warmup_s: args.warmup.unwrap_or(default.warmup_s),
            pause_s: (workload == Workload::Backlog).then_some(seconds / 2.0),
            rounds: args.rounds.unwrap_or(default.rounds),
            partitions,
            record_bytes: args.record_bytes.unwrap_or(default.record_bytes),
            batch_bytes: args.batch_bytes.unwrap_or(default.batch_bytes),
            linger_ms: args.linger_ms.unwrap_or(default.linger_ms),
            producers: args.producers.unwrap_or(default.producers).min(partitions),
            consumers: args.consumers.unwrap_or(default.consumers).min(partitions),
            subscriptions: args.subscriptions.unwrap_or(default.subscriptions),
            workers: (workload == Workload::Queue).then_some(Workers { count: args.workers, locks: args.locks }),
            configs: default.configs.into_iter().chain(args.configs.iter().cloned()).collect(),
        };
        match load.problem() {
            Some(problem) => Err(RunError::Flags { problem }),
            None => Ok(load),
        }
    }

    /// Returns the form of a full batch.
    pub(crate) fn shape(&self) -> Shape {
        let records = (self.batch_bytes / self.record_bytes).max(1) as u64;
        Shape { record_bytes: self.record_bytes, records, dialect: Dialect::Kafka2, compression: Codec::None }
    }

    /// Returns the time from the start of a turn to the end of its measurement.
    pub(crate) fn end(&self) -> Duration {
        Duration::from_secs_f64(self.warmup_s + self.seconds)
    }

    /// Returns the megabytes (10^6) of the values of this many records.
    pub(crate) fn megabytes(&self, records: f64) -> f64 {
        records * self.record_bytes as f64 / 1e6
    }

    /// Describes the load in one line.
    pub(crate) fn line(&self, workload: Workload) -> String {
        let pace = match self.rate.map(grouped) {
            None => "unlimited rate".to_owned(),
            Some(rate) if workload == Workload::MaxRate => format!("starting at {rate} records/s"),
            Some(rate) => format!("{rate} records/s"),
        };
        let readers = match (self.workers, self.subscriptions) {
            (Some(Workers { count, locks }), _) => {
                format!("then {} with {} locks", counted(count, "worker"), grouped(locks.into()))
            }
            (None, 0) => "no consumers".to_owned(),
            (None, count) => format!("{} of {}", counted(count, "subscription"), counted(self.consumers, "consumer")),
        };
        format!(
            "{pace}, records of {}, batches up to {}, linger {} ms, {}, {}, {readers}, \
             {} of {} s after {} s of warm-up",
            human_bytes(self.record_bytes as u64),
            human_bytes(self.batch_bytes as u64),
            self.linger_ms,
            counted(grouped(self.partitions.into()), "partition"),
            counted(self.producers, "producer"),
            counted(self.rounds, "round"),
            self.seconds,
            self.warmup_s,
        )
    }

    fn of_workload(workload: Workload) -> Load {
        let common = Load {
            rate: Some(10_000),
            seconds: 20.0,
            warmup_s: 10.0,
            pause_s: None,
            rounds: 3,
            partitions: 16,
            record_bytes: 1024,
            batch_bytes: 128 * 1024,
            linger_ms: 1,
            producers: 2,
            consumers: 2,
            subscriptions: 1,
            workers: None,
            configs: BTreeMap::new(),
        };
        match workload {
            Workload::Throughput => Load { rate: None, seconds: 10.0, warmup_s: 5.0, ..common },
            Workload::Latency => Load { linger_ms: 0, ..common },
            Workload::Partitions => Load { partitions: 1_000, ..common },
            Workload::Backlog => Load { rate: Some(50_000), seconds: 60.0, ..common },
            Workload::MaxRate => Load { seconds: 5.0, warmup_s: 2.0, ..common },
            // Each batch has 100 jobs, so the default locks suffice for one batch at each worker.
            Workload::Queue => Load {
                rate: Some(100_000),
                warmup_s: 0.0,
                partitions: 1,
                record_bytes: 100,
                batch_bytes: 10_000,
                linger_ms: LINGER_MS_MAX,
                subscriptions: 0,
                ..common
            },
            Workload::Steady => {
                // Retention deletes whole segments, so they must be small.
                let configs = [("retention.ms", "60000"), ("segment.bytes", "16777216")];
                let configs = configs.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
                Load { rate: Some(20_000), seconds: 600.0, rounds: 1, subscriptions: 2, configs, ..common }
            }
        }
    }

    fn problem(&self) -> Option<String> {
        Some(if !(STAMP_BYTES..=RECORD_BYTES_MAX).contains(&self.record_bytes) {
            format!(
                "--record-bytes must be between {STAMP_BYTES} (to fit a sequence number and a timestamp) and \
                 {RECORD_BYTES_MAX}"
            )
        } else if self.batch_bytes > BATCH_BYTES_MAX {
            format!("--batch-bytes must be at most {BATCH_BYTES_MAX}")
        } else if self.seconds < SECONDS_MIN {
            format!("--seconds must be at least {SECONDS_MIN}")
        } else if self.linger_ms > LINGER_MS_MAX {
            format!("--linger must be at most {LINGER_MS_MAX} ms")
        } else if self.pause_s.is_some() && self.subscriptions == 0 {
            "the backlog workload needs consumers; remove --subscriptions 0".to_owned()
        } else if self.workers.is_some_and(|workers| workers.count < self.partitions) {
            "the queue workload needs a worker for each partition; raise --workers".to_owned()
        } else if self.workers.is_some() && self.subscriptions > 0 {
            "the queue workload uses workers instead of consumers; remove --subscriptions".to_owned()
        } else {
            return None;
        })
    }
}

#[cfg(test)]
impl Load {
    /// Returns the load of the first workload in these flags.
    pub(crate) fn of(line: &str) -> Load {
        let args = RunArgs::of(line);
        Load::new(args.workloads[0], &args).expect("a valid load")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_replace_the_defaults_of_a_workload() {
        let steady = Load::of("steady --rate 7 --partitions 1 --config retention.ms=5");
        assert_eq!((steady.rate, steady.seconds, steady.producers, steady.consumers), (Some(7), 600.0, 1, 1));
        assert_eq!((steady.configs["retention.ms"].as_str(), steady.configs.len()), ("5", 2));
        assert_eq!(Load::of("throughput --rate 7").rate, None);
        assert_eq!(Load::of("backlog --seconds 8").pause_s, Some(4.0));
    }

    #[test]
    fn an_impossible_load_names_its_flag() {
        for flags in ["--record-bytes 15", "--batch-bytes 1GiB", "--seconds 0", "--linger 2s", "--subscriptions 0"] {
            let error = Load::new(Workload::Backlog, &RunArgs::of(flags)).expect_err(flags).to_string();
            assert!(error.contains(flags.split(' ').next().expect("a flag")), "{error}");
        }
    }
}
