//! The load of each workload, after the flags have replaced its defaults. Pure.

use std::collections::BTreeMap;
use std::time::Duration;

use ouzel_protocol::Codec;
use ouzel_protocol::units::{counted, human_bytes};
use ouzel_toolkit::kafka::RunError;
use ouzel_toolkit::numbers::grouped;
use serde::{Serialize, Serializer};

use super::args::{RunArgs, Workload};
use crate::latencies::rounded;
use crate::payload::Shape;
use crate::report::human_us;
use crate::stamps::STAMP_BYTES;
use crate::templates::build_batch;

const RECORD_BYTES_MAX: usize = 1024 * 1024;
const BATCH_BYTES_MAX: usize = 16 * 1024 * 1024;
const SECONDS_MIN: f64 = 0.1;
const LINGER_MS_MAX: u64 = 1_000;
/// The default number of threads in a closed loop is half of the host's cores, up to this limit.
const THREADS_MAX: usize = 8;

/// The load of one turn.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub(crate) struct Load {
    #[serde(skip)]
    pub(crate) workload: Workload,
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
    /// Set in the `compressed` workload, whose records are JSON.
    pub(crate) compression: Option<Compression>,
    pub(crate) fetch_bytes: usize,
    pub(crate) linger_ms: u64,
    /// Threads of the producers, or of a closed loop.
    pub(crate) producers: u32,
    /// Consumers of each subscription.
    pub(crate) consumers: u32,
    pub(crate) subscriptions: u32,
    /// The workers that start after the producers have ended.
    pub(crate) workers: Option<Workers>,
    /// Set in the workloads of the standard suite.
    pub(crate) closed_loop: Option<ClosedLoop>,
    /// Topic settings that the workload needs. `--config` overrides them.
    pub(crate) configs: BTreeMap<String, String>,
}

/// Connections that each keep a fixed number of requests in flight.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub(crate) struct ClosedLoop {
    pub(crate) connections: u32,
    /// Requests in flight on each connection.
    pub(crate) in_flight: u32,
    /// If set, the connections read this much data repeatedly instead of producing.
    pub(crate) stored_bytes: Option<usize>,
    /// Whether the generator builds every batch and decodes every record, as a real client does.
    pub(crate) is_per_record: bool,
}

/// The codec of a load, and what it achieves.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub(crate) struct Compression {
    #[serde(serialize_with = "serialize_codec")]
    codec: Codec,
    /// The size of a batch's values, divided by the size of the whole batch in Kafka's format.
    ratio: f64,
}

impl Compression {
    /// Compresses a batch of JSON records to find the ratio.
    fn new(codec: Codec, plain: Shape) -> Compression {
        let shape = Shape { compression: codec, is_json: true, ..plain };
        let batch = build_batch(shape, 0, shape.records).expect("the load limits the size of a batch");
        let value_bytes = shape.records as f64 * shape.record_bytes as f64;
        Compression { codec, ratio: rounded(value_bytes / batch.len() as f64, 2) }
    }
}

fn serialize_codec<S: Serializer>(codec: &Codec, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(codec)
}

/// The figure that sums up a workload.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Metric {
    RequestsPerS,
    RecordsPerS,
    MbPerS,
    /// Megabytes of record values before compression, which is more than the broker receives.
    UncompressedMbPerS,
    CatchUpMbPerS,
    JobsPerS,
    /// The median latency: to the receipt, or to the acknowledgement if there are no consumers.
    P50Us,
}

impl Metric {
    /// Converts a figure into one for which higher is better.
    pub(crate) fn speed(self, figure: f64) -> f64 {
        if self == Metric::P50Us { 1.0 / figure } else { figure }
    }

    /// Formats a figure with its unit.
    pub(crate) fn text(self, figure: f64) -> String {
        if self == Metric::P50Us {
            return format!("{} at p50", human_us(figure));
        }

        let number = if figure < 100.0 { format!("{figure:.1}") } else { grouped(figure.round() as u64) };
        format!("{number} {}", self.unit())
    }

    pub(crate) fn unit(self) -> &'static str {
        match self {
            Metric::RequestsPerS => "requests/s",
            Metric::RecordsPerS => "records/s",
            Metric::MbPerS | Metric::CatchUpMbPerS => "MB/s",
            Metric::UncompressedMbPerS => "MB/s before compression",
            Metric::JobsPerS => "jobs/s",
            Metric::P50Us => "us",
        }
    }
}

/// The members of a share group.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub(crate) struct Workers {
    pub(crate) count: u32,
    /// The limit of locked jobs in each partition.
    pub(crate) locks: u32,
}

impl Load {
    /// Returns the load of a workload with these flags, on a host with this many cores.
    pub(crate) fn new(workload: Workload, args: &RunArgs, cores: usize) -> Result<Load, RunError> {
        let default = Load::of_workload(workload);
        // Brokers with different numbers of shards get the same load, which has to keep the largest of them busy.
        let scale = match args.shard_counts(cores)[..] {
            [_, .., largest] if workload != Workload::Latency => u32::from(largest),
            _ => 1,
        };

        let closed_loop = default.closed_loop.map(|default| ClosedLoop {
            connections: args.connections.unwrap_or(default.connections * scale),
            in_flight: if workload == Workload::Reads { 1 } else { args.in_flight.unwrap_or(default.in_flight) },
            stored_bytes: (workload == Workload::Reads).then_some(args.stored_bytes),
            is_per_record: args.native,
        });
        let connections = closed_loop.map(|closed_loop| closed_loop.connections);
        // Each partition of a queue needs a worker.
        let partitions_min = if workload == Workload::Queue { scale.min(args.workers) } else { scale };
        let partitions = args.partitions.unwrap_or(default.partitions.max(partitions_min));
        let partitions = partitions.min(connections.unwrap_or(u32::MAX));
        let thread_count = (cores / 2).clamp(1, THREADS_MAX.max(scale as usize)) as u32;
        let producers = match connections {
            Some(connections) => args.producers.unwrap_or(thread_count).min(connections),
            None => args.producers.unwrap_or(default.producers).min(partitions),
        };
        let record_bytes = args.record_bytes.unwrap_or(default.record_bytes);
        let seconds = args.seconds.unwrap_or(default.seconds);
        let mut load = Load {
            workload,
            rate: default.rate.map(|rate| args.rate.unwrap_or(rate)),
            seconds,
            warmup_s: args.warmup.unwrap_or(default.warmup_s),
            pause_s: (workload == Workload::Backlog).then_some(seconds / 2.0),
            rounds: args.rounds.unwrap_or(default.rounds),
            partitions,
            record_bytes,
            batch_bytes: args.batch_bytes.unwrap_or(default.batch_bytes).max(record_bytes),
            compression: None,
            fetch_bytes: args.fetch_bytes,
            linger_ms: args.linger_ms.unwrap_or(default.linger_ms),
            producers,
            consumers: args.consumers.unwrap_or(default.consumers).min(partitions),
            subscriptions: if closed_loop.is_some() { 0 } else { args.subscriptions.unwrap_or(default.subscriptions) },
            workers: (workload == Workload::Queue).then_some(Workers { count: args.workers, locks: args.locks }),
            closed_loop,
            configs: default.configs,
        };
        if let Some(problem) = load.problem() {
            return Err(RunError::Flags { problem });
        }

        if workload == Workload::Compressed {
            load.compression = Some(Compression::new(args.compression.unwrap_or(Codec::Lz4), load.shape()));
        }
        Ok(load)
    }

    /// Returns the form of a full batch.
    pub(crate) fn shape(&self) -> Shape {
        let plain = Shape::new(self.record_bytes, self.batch_bytes);
        self.compression.map_or(plain, |Compression { codec, .. }| Shape { compression: codec, is_json: true, ..plain })
    }

    /// Returns the figure that sums up this load.
    pub(crate) fn metric(&self) -> Metric {
        let is_per_record = self.closed_loop.is_some_and(|closed_loop| closed_loop.is_per_record);
        match self.workload {
            Workload::SmallRequests => Metric::RequestsPerS,
            Workload::LargeBatches | Workload::Compressed | Workload::Reads if is_per_record => Metric::RecordsPerS,
            Workload::Compressed => Metric::UncompressedMbPerS,
            Workload::LargeBatches | Workload::Reads | Workload::Throughput => Metric::MbPerS,
            Workload::Latency | Workload::FixedRate | Workload::Partitions | Workload::Steady => Metric::P50Us,
            Workload::Backlog => Metric::CatchUpMbPerS,
            Workload::MaxRate => Metric::RecordsPerS,
            Workload::Queue => Metric::JobsPerS,
        }
    }

    /// Returns what a record is to the broker: a "job" in a queue, a "request" if each one is sent on its own, and
    /// otherwise just a "record".
    pub(crate) fn record_name(&self) -> &'static str {
        let is_sent_alone = self.closed_loop.is_some() && self.workload != Workload::Reads && self.shape().records == 1;
        match self.workload {
            Workload::Queue => "job",
            _ if is_sent_alone => "request",
            _ => "record",
        }
    }

    /// Returns the name of the latency that ends when a consumer receives a record.
    pub(crate) fn receipt_name(&self) -> &'static str {
        if self.workload == Workload::Reads { "fetch" } else { "end-to-end" }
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
    pub(crate) fn line(&self) -> String {
        let traffic = self.closed_loop.map_or_else(|| self.clients_text(), |settings| self.closed_loop_text(settings));
        format!(
            "{traffic}, {} of {} s after {} s of warm-up",
            counted(self.rounds, "round"),
            self.seconds,
            self.warmup_s
        )
    }

    fn closed_loop_text(&self, ClosedLoop { connections, in_flight, stored_bytes, .. }: ClosedLoop) -> String {
        let requests = match stored_bytes {
            Some(_) => format!("fetches of up to {}", human_bytes(self.fetch_bytes as u64)),
            None => format!("{in_flight} in flight"),
        };
        let (record, compression) = match self.compression {
            None => ("record", String::new()),
            Some(Compression { codec: Codec::None, .. }) => ("JSON record", String::new()),
            Some(Compression { codec, ratio }) => ("JSON record", format!(", compressed {ratio:.1}x with {codec}")),
        };
        format!(
            "{} of {} per batch{compression}, {} with {requests}, {}",
            counted(grouped(self.shape().records), record),
            human_bytes(self.record_bytes as u64),
            counted(connections, "connection"),
            counted(self.partitions, "partition"),
        )
    }

    fn clients_text(&self) -> String {
        let pace = match self.rate.map(grouped) {
            None => "unlimited rate".to_owned(),
            Some(rate) if self.workload == Workload::MaxRate => format!("starting at {rate} records/s"),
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
            "{pace}, records of {}, batches up to {}, linger {} ms, {}, {}, {readers}",
            human_bytes(self.record_bytes as u64),
            human_bytes(self.batch_bytes as u64),
            self.linger_ms,
            counted(grouped(self.partitions.into()), "partition"),
            counted(self.producers, "producer"),
        )
    }

    fn of_workload(workload: Workload) -> Load {
        let common = Load {
            workload,
            rate: Some(10_000),
            seconds: 20.0,
            warmup_s: 10.0,
            pause_s: None,
            rounds: 3,
            partitions: 16,
            record_bytes: 1024,
            batch_bytes: 128 * 1024,
            compression: None,
            fetch_bytes: 0,
            linger_ms: 1,
            producers: 2,
            consumers: 2,
            subscriptions: 1,
            workers: None,
            closed_loop: None,
            configs: BTreeMap::new(),
        };
        let suite = |connections, in_flight| {
            let closed_loop = Some(ClosedLoop { connections, in_flight, stored_bytes: None, is_per_record: false });
            Load { rate: None, seconds: 2.0, warmup_s: 1.0, linger_ms: 0, closed_loop, ..common.clone() }
        };
        match workload {
            Workload::SmallRequests => Load { seconds: 3.0, record_bytes: 100, batch_bytes: 0, ..suite(32, 5) },
            Workload::LargeBatches => Load { batch_bytes: 960 * 1024, ..suite(4, 4) },
            Workload::Compressed => Load { record_bytes: 512, batch_bytes: 128 * 1024, ..suite(4, 4) },
            Workload::Latency => Load { warmup_s: 0.5, record_bytes: 100, batch_bytes: 0, ..suite(1, 1) },
            // Four of these batches fit into a fetch of the default size.
            Workload::Reads => Load { warmup_s: 0.5, batch_bytes: 240 * 1024, ..suite(4, 1) },
            Workload::Throughput => Load { rate: None, seconds: 10.0, warmup_s: 5.0, ..common },
            Workload::FixedRate => Load { linger_ms: 0, ..common },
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
        let has_stamps = self.closed_loop.is_none_or(|closed_loop| closed_loop.is_per_record);
        Some(if self.record_bytes > RECORD_BYTES_MAX {
            format!("--record-bytes must be at most {RECORD_BYTES_MAX}")
        } else if has_stamps && self.record_bytes < STAMP_BYTES {
            format!("--record-bytes must be at least {STAMP_BYTES}, to fit a sequence number and a timestamp")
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
        Load::new(args.workloads[0], &args, 2).expect("a valid load")
    }
}

#[cfg(test)]
mod tests {
    use ouzel_protocol::{DecodeLimits, DecodedBatch, check_produced};

    use super::*;

    #[test]
    fn flags_replace_the_defaults_of_a_workload() {
        let steady = Load::of("steady --rate 7 --partitions 1");
        assert_eq!((steady.rate, steady.seconds, steady.producers, steady.consumers), (Some(7), 600.0, 1, 1));
        let small = Load::of("small-requests --record-bytes 8 --connections 3 --producers 9");
        assert_eq!((small.shape().records, small.partitions, small.producers), (1, 3, 3));
        assert_eq!(Load::of("throughput --rate 7").rate, None);
        assert_eq!(Load::of("backlog --seconds 8").pause_s, Some(4.0));
    }

    #[test]
    fn compressed_batches_hold_json_that_shrinks_about_as_much_as_real_events() {
        for (flags, codec, ratios) in [("", Codec::Lz4, 3.5..5.0), ("--compression zstd", Codec::Zstd, 5.0..8.0)] {
            let load = Load::of(&format!("compressed {flags}"));
            assert!(ratios.contains(&load.compression.expect("a codec").ratio), "{}", load.line());

            let batch = build_batch(load.shape(), 0, load.shape().records).expect("a batch");
            assert_eq!(check_produced(&batch).expect("a valid batch").codec(), Ok(codec));
            // Apache Kafka would compress a batch again if its offsets did not count up from 0.
            let decoded = DecodedBatch::decode(&batch, &DecodeLimits::default()).expect("a valid batch");
            for (offset, record) in (0..).zip(decoded.records()) {
                let record = record.expect("a valid record");
                assert_eq!(record.offset.0, offset);
                serde_json::from_slice::<serde_json::Value>(record.value.expect("a value")).expect("JSON");
            }
        }
        assert_eq!(Load::of("large-batches --compression zstd").shape().compression, Codec::None);
    }

    #[test]
    fn a_comparison_of_shards_has_enough_load_for_the_largest_broker() {
        let load = |workload| Load::new(workload, &RunArgs::of("--scaling"), 64).expect("a valid load");
        let connections = |load: Load| load.closed_loop.expect("a closed loop").connections;

        let small = load(Workload::SmallRequests);
        assert_eq!((small.partitions, small.producers, connections(small)), (32, 32, 1_024));
        assert_eq!(connections(load(Workload::Latency)), 1);
        assert_eq!([load(Workload::Queue).partitions, Load::of("queue").partitions], [20, 1]);
    }

    #[test]
    fn an_impossible_load_names_its_flag() {
        for flags in ["--record-bytes 15", "--batch-bytes 1GiB", "--seconds 0", "--linger 2s", "--subscriptions 0"] {
            let error = Load::new(Workload::Backlog, &RunArgs::of(flags), 2).expect_err(flags).to_string();
            assert!(error.contains(flags.split(' ').next().expect("a flag")), "{error}");
        }
    }
}
