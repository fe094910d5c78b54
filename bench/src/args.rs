//! The command line of `ouzel bench`: its loads, flags, defaults and examples. The loads run directly from these
//! values.

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::Result;
use clap::builder::TypedValueParser;
use clap::{Args, Subcommand};
use ouzel_client::ClientSecurity;
use ouzel_protocol::{Codec, Dialect, Durability, TopicId};
use ouzel_toolkit::flags::{acks, codec, names, parse_pair, parse_seconds, parse_size};
use serde::Serialize;

use crate::embedded::{EmbeddedOptions, own_binary};
use crate::kafka::RunArgs;
use crate::load::{Limits, ProduceSettings};
use crate::payload::Shape;
use crate::skew::Skew;

/// Duration of a timed run without `--seconds` and `--records`, in seconds.
const SECONDS_DEFAULT: f64 = 10.0;
/// Requests in flight that one connection can use. The broker reads no further ahead.
const IN_FLIGHT_PER_CONNECTION: usize = 64;

/// `ouzel bench ...`.
#[derive(Debug, Subcommand)]
pub enum BenchCommand {
    /// Compare ouzel, Apache Kafka, Redpanda and others with named workloads, in Kafka's protocol
    Run(RunArgs),
    /// Send batches at the requested rate and measure the time until they are acknowledged
    #[command(after_help = "Examples:\n  ouzel bench produce --embedded --seconds 5\n  \
                            ouzel bench produce --embedded --durability disk --partitions 1024 --seconds 5 --json\n  \
                            ouzel bench produce --embedded --shards 1 --wraps 2 --broker-cpu 0 --cpu 1\n  \
                            ouzel bench produce --embedded --transaction-records 1 --seconds 5\n  \
                            ouzel bench produce --rate 100000 --seconds 30")]
    Produce(ProduceArgs),
    /// Read a topic from its start, measure each fetch
    #[command(after_help = "Examples:\n  ouzel bench consume --embedded --records 1000000\n  \
                            ouzel bench consume --embedded --records 60000 --seconds 10   read them repeatedly\n  \
                            ouzel bench consume --topic orders")]
    Consume(ConsumeArgs),
    /// Produce and consume at once; latency from intended send to receipt; every record exactly once and in order
    #[command(name = "e2e")]
    #[command(after_help = "Examples:\n  \
                            ouzel bench e2e --embedded --records 1000000 --record-bytes 1024 --partitions 16\n  \
                            ouzel bench e2e --embedded --rate 50000 --seconds 30")]
    EndToEnd(EndToEndArgs),
    /// Hold connections that stay idle, stop within a frame, or read a byte a second; report their cost to the broker
    #[command(after_help = "Examples:\n  ouzel bench hold --embedded --kind idle --connections 10000 --seconds 10\n  \
                            ouzel bench hold --embedded --kind header-only --connections 1000 --json")]
    Hold(HoldArgs),
    /// Kill a loaded broker with -9, round after round, and compare stored records with acknowledged ones
    #[command(
        after_help = "Starts its own brokers. The last line is `N passed, N failed, N skipped`, in rounds.\n\nExamples:\n  \
                            ouzel bench verify --rounds 20\n  \
                            ouzel bench verify --rounds 5 --shards 4,1,3 --seed 7\n  \
                            ouzel bench verify --rounds 10 --vdisk target/release/ouzel-vdisk    (as root: power cuts)"
    )]
    Verify(VerifyArgs),
}

/// `ouzel bench verify`.
#[derive(Clone, Debug, Args)]
pub struct VerifyArgs {
    /// Rounds: load, kill, start again, read everything
    #[arg(long, value_name = "N", default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) rounds: u32,
    /// Shard counts of consecutive starts, repeated in a cycle
    #[arg(long, value_name = "LIST", default_value = "4,1,3", value_delimiter = ',', value_parser = clap::value_parser!(u16).range(1..))]
    pub(crate) shards: Vec<u16>,
    /// Seed of an earlier run: the load and the moments of the kills follow from it
    #[arg(long, value_name = "N")]
    pub(crate) seed: Option<u64>,
    /// Parent directory for the data of the run
    #[arg(long, value_name = "DIR")]
    pub(crate) data_dir: Option<PathBuf>,
    /// The ouzel-vdisk program: put the data on its disk and cut the power; needs root
    #[arg(long, value_name = "PROGRAM")]
    pub(crate) vdisk: Option<PathBuf>,
    /// File system on that disk
    #[arg(long, value_name = "KIND", default_value = "ext4", value_parser = ["ext4", "xfs", "btrfs"], requires = "vdisk")]
    pub(crate) file_system: String,
    /// Inject a failed flush or a full disk instead of a power cut: one scenario per round, in turn
    #[arg(long, requires = "vdisk")]
    pub(crate) faults: bool,
    /// Keep the older records only in a bucket, which is a directory on the same disk
    #[arg(long, conflicts_with = "faults")]
    pub(crate) tiers: bool,
    /// Start the broker with this mutation, to see the run fail; a release build has no mutations
    #[arg(long, hide = true, value_name = "NAME")]
    pub(crate) mutation: Option<String>,
    /// Keep the data and the logs even if the run passes
    #[arg(long)]
    pub(crate) keep: bool,
    /// TLS and the login of the generator. The caller sets this field from its own flags.
    #[arg(skip)]
    pub security: ClientSecurity,
    /// The token of a broker that the run starts. Without it, that broker inherits `OUZEL_TOKEN_FILE`.
    #[arg(skip)]
    pub token_file: Option<PathBuf>,
}

/// Flags all loads share.
#[derive(Clone, Debug, Args)]
pub struct LoadArgs {
    /// Brokers to connect to [env: OUZEL_BOOTSTRAP] [default: the active profile, or the broker on this host]
    // clap does not read `OUZEL_BOOTSTRAP`: the variable may be set together with `--embedded`, but the flag may not.
    #[arg(short, long, value_name = "HOST:PORT", conflicts_with = "embedded")]
    pub bootstrap: Option<String>,
    /// Use the brokers and credentials saved in this profile [env: OUZEL_PROFILE]
    #[arg(long, value_name = "PROFILE", conflicts_with = "embedded")]
    pub profile: Option<String>,
    /// TLS and the login of the generator. The caller sets this field from its own flags.
    #[arg(skip)]
    pub security: ClientSecurity,
    /// The token of a broker that the run starts. Without it, that broker inherits `OUZEL_TOKEN_FILE`.
    #[arg(skip)]
    pub token_file: Option<PathBuf>,
    /// Also report the storage counters of the node with this admin port [env: OUZEL_ADMIN]
    #[arg(long, value_name = "HOST:PORT", conflicts_with = "embedded")]
    pub admin: Option<String>,
    /// Start a broker for the run, in a temporary directory and on free ports
    #[arg(long)]
    pub embedded: bool,
    /// Shards of the embedded broker [default: the broker's]
    #[arg(long, value_name = "N", requires = "embedded", value_parser = clap::value_parser!(u16).range(1..))]
    pub(crate) shards: Option<u16>,
    /// Parent directory for the data of the embedded broker
    #[arg(long, value_name = "DIR", requires = "embedded")]
    pub(crate) dir: Option<PathBuf>,
    /// Setting of the embedded broker, may be repeated
    #[arg(long = "set", value_name = "KEY=VALUE", requires = "embedded", value_parser = parse_pair)]
    pub(crate) set: Vec<(String, String)>,
    /// Process whose CPU and memory to report, if the broker runs locally but was not started by --embedded
    #[arg(long, value_name = "PID", conflicts_with = "embedded")]
    pub(crate) broker_pid: Option<u32>,
    /// Topic to use [default: a new one that is deleted afterwards]
    #[arg(long, value_name = "TOPIC")]
    pub(crate) topic: Option<String>,
    /// Partitions of a new topic
    #[arg(long, value_name = "N", default_value_t = 16, value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) partitions: u32,
    /// Durability level of the topic
    #[arg(long, value_name = "LEVEL", value_parser = durability())]
    pub(crate) durability: Option<Durability>,
    /// Bytes of each record's value
    #[arg(long, value_name = "BYTES", default_value = "1024", value_parser = parse_size)]
    pub(crate) record_bytes: usize,
    /// Bytes of values in one batch
    #[arg(long, value_name = "BYTES", default_value = "16KiB", value_parser = parse_size)]
    pub(crate) batch_bytes: usize,
    /// Codec of the batches
    #[arg(long, value_name = "CODEC", default_value = "none", value_parser = codec())]
    pub(crate) compression: Codec,
    /// Dialect of the batches
    #[arg(long, value_name = "DIALECT", default_value = "native", value_parser = dialect())]
    pub(crate) dialect: Dialect,
    /// Total connections of the generator [default: enough for --in-flight, at least one per shard]
    #[arg(long, value_name = "N")]
    pub(crate) connections: Option<usize>,
    /// Maximum number of outstanding requests over all partitions
    #[arg(long, value_name = "N", default_value_t = 256)]
    pub(crate) in_flight: usize,
    /// Core to pin the generator to
    #[arg(long, value_name = "CORE")]
    pub(crate) cpu: Option<usize>,
    /// Core to pin the embedded broker to
    #[arg(long, value_name = "CORE", requires = "embedded")]
    pub(crate) broker_cpu: Option<usize>,
    /// Send batches without idempotence
    #[arg(long)]
    pub(crate) no_idempotence: bool,
    /// Records to send or read [default: none, --seconds decides]; with --seconds, consume first writes this many if
    /// there are none, and reads them repeatedly
    #[arg(long, value_name = "N")]
    pub records: Option<u64>,
    /// Seconds to measure [default: 10, without --records]
    #[arg(long, value_name = "S", value_parser = parse_seconds)]
    pub(crate) seconds: Option<f64>,
    /// Seconds of load before measuring starts
    #[arg(long, value_name = "S", default_value = "0", value_parser = parse_seconds)]
    pub(crate) warmup: f64,
}

impl LoadArgs {
    /// Returns the bootstrap addresses. If the flag is missing, the command line fills them in before the run.
    pub(crate) fn bootstrap(&self) -> String {
        self.bootstrap.clone().unwrap_or_default()
    }

    /// Returns the settings of the broker that is started for the run, if there is one.
    pub(crate) fn embedded(&self) -> Result<Option<EmbeddedOptions>> {
        if !self.embedded {
            return Ok(None);
        }
        let flag = |(key, value): &(String, String)| [OsString::from("--set"), format!("{key}={value}").into()];
        Ok(Some(EmbeddedOptions {
            shards: self.shards,
            parent: self.dir.clone(),
            cpu: self.broker_cpu,
            token_file: self.token_file.clone(),
            arguments: self.set.iter().flat_map(flag).collect(),
            ..EmbeddedOptions::new(own_binary()?)
        }))
    }

    /// Returns the limits of a run that is timed if no number of records is given.
    pub(crate) fn limits(&self) -> Limits {
        let seconds = self.seconds.or(self.records.is_none().then_some(SECONDS_DEFAULT));
        Limits { records: self.records, seconds, warmup: self.warmup, wraps: None }
    }

    /// Returns the number of records in a full batch. It is at least 1, even for a long record.
    pub(crate) fn records_per_batch(&self) -> u64 {
        (self.batch_bytes / self.record_bytes).max(1) as u64
    }

    /// Returns the form of the batches.
    pub(crate) fn shape(&self) -> Shape {
        let Self { record_bytes, dialect, compression, .. } = *self;
        Shape { record_bytes, records: self.records_per_batch(), dialect, compression }
    }

    /// Returns the settings of a closed loop with acks=all over the partitions in turn.
    pub(crate) fn produce_settings(&self, topic_id: TopicId) -> ProduceSettings {
        ProduceSettings {
            topic_id,
            acks: -1,
            record_bytes: self.record_bytes,
            interval: None,
            phase: Duration::ZERO,
            batches_per_request: 1,
            skew: Skew::Uniform,
            idempotence: !self.no_idempotence,
        }
    }

    /// Returns the number of connections for a topic on `shards` shards: at least one for each.
    pub(crate) fn connections(&self, shards: u16) -> usize {
        let connections = self.connections.unwrap_or_else(|| self.in_flight.div_ceil(IN_FLIGHT_PER_CONNECTION));
        connections.max(usize::from(shards)).max(1)
    }
}

/// `ouzel bench produce`.
#[derive(Debug, Args)]
pub struct ProduceArgs {
    /// Flags that all loads share.
    #[command(flatten)]
    pub load: LoadArgs,
    /// Records per second to offer, regardless of responses; latency counts from the intended send [default: as many
    /// as responses allow]
    #[arg(long, value_name = "RECORDS", value_parser = parse_rate)]
    pub(crate) rate: Option<f64>,
    /// Batches per request, each for the next partition
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=65_536))]
    pub(crate) batches_per_request: u32,
    /// How batches spread over the partitions
    #[arg(long, value_enum, value_name = "SKEW", default_value = "uniform")]
    pub(crate) skew: Skew,
    /// Measure over this many journal wraps instead of --seconds
    #[arg(long, value_name = "ROUNDS", value_parser = parse_seconds, conflicts_with_all = ["seconds", "warmup", "records"])]
    pub(crate) wraps: Option<f64>,
    /// Journal wraps before measuring starts
    #[arg(long, value_name = "ROUNDS", default_value = "3", value_parser = parse_seconds, requires = "wraps")]
    pub(crate) warmup_wraps: f64,
    /// Time limit in seconds for the warm-up and for the measurement, even if the wraps are not reached
    #[arg(long, value_name = "S", default_value = "120", value_parser = parse_seconds, requires = "wraps")]
    pub(crate) wrap_seconds_max: f64,
    /// Which acknowledgement to wait for
    // `all` is the only value that is no number.
    #[arg(long, default_value = "all", value_parser = acks().map(|name| name.parse::<i8>().unwrap_or(-1)))]
    pub(crate) acks: i8,
    /// Commit transactions of this many records, one after another, and measure the time from begin to commit
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    #[arg(conflicts_with_all = ["rate", "batches_per_request", "skew", "wraps", "acks", "connections", "in_flight"])]
    pub(crate) transaction_records: Option<u64>,
    /// Producers that commit transactions at the same time
    #[arg(long, value_name = "N", default_value_t = 1, requires = "transaction_records")]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=4096))]
    pub(crate) transactional_producers: u32,
}

/// `ouzel bench consume`.
#[derive(Debug, Args)]
pub struct ConsumeArgs {
    /// Flags that all loads share.
    #[command(flatten)]
    pub load: LoadArgs,
    /// Maximum bytes per fetch
    #[arg(long, value_name = "BYTES", default_value = "1MiB", value_parser = parse_size)]
    pub(crate) fetch_bytes: usize,
    /// Check the CRC of every batch
    #[arg(long)]
    pub(crate) check: bool,
    /// Restart the embedded broker before reading, so that everything comes from disk
    #[arg(long, requires = "embedded")]
    pub(crate) cold: bool,
}

/// `ouzel bench e2e`.
#[derive(Debug, Args)]
pub struct EndToEndArgs {
    /// Flags that all loads share.
    #[command(flatten)]
    pub load: LoadArgs,
    /// Records a second to offer; latency counts from the intended send [default: as many as responses allow]
    #[arg(long, value_name = "RECORDS", value_parser = parse_rate)]
    pub(crate) rate: Option<f64>,
}

/// `ouzel bench hold`.
#[derive(Debug, Args)]
pub struct HoldArgs {
    /// Flags that all loads share.
    #[command(flatten)]
    pub load: LoadArgs,
    /// Behaviour of the connections
    #[arg(long, value_enum, default_value_t, value_name = "KIND")]
    pub(crate) kind: HoldKind,
    /// Size in bytes of the frames that are left unfinished
    #[arg(long, value_name = "BYTES", default_value = "8MiB", value_parser = parse_size)]
    pub(crate) frame_bytes: usize,
}

/// The behaviour of the connections.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, clap::ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum HoldKind {
    /// Send a hello request, then stay idle
    #[default]
    Idle,
    /// Connect and send nothing
    Silent,
    /// Park a fetch at the end of a partition
    LongPoll,
    /// Send the header of a large frame and stop
    HeaderOnly,
    /// Send a large frame, a byte a second
    ByteASecond,
    /// Fetch all records and read the response at one byte per second
    SlowReader,
}

fn dialect() -> impl TypedValueParser<Value = Dialect> {
    let dialects = [("native", "ouzel's columnar one (magic 79)"), ("kafka", "Kafka's (magic 2)")];
    names(dialects).map(|name| if name == "kafka" { Dialect::Kafka2 } else { Dialect::Native })
}

fn durability() -> impl TypedValueParser<Value = Durability> {
    let levels = [
        ("disk", "Acknowledged when on disk: survives power loss"),
        ("written", "Acknowledged when written: survives kill -9"),
    ];
    names(levels).try_map(|name| name.parse::<Durability>())
}

fn parse_rate(text: &str) -> Result<f64, String> {
    let rate: f64 = text.parse().map_err(|_| format!("`{text}` is not a number of records a second"))?;
    if rate.is_finite() && rate > 0.0 {
        Ok(rate)
    } else {
        Err(format!("`{text}` must be more than 0 records a second"))
    }
}
