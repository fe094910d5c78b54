//! The command line of `ouzel bench`: its loads, flags, defaults and examples. The loads run directly from these
//! values.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::Result;
use clap::builder::TypedValueParser;
use clap::{Args, Subcommand};
use ouzel_client::ClientSecurity;
use ouzel_protocol::{Codec, Dialect, Durability, TopicId};
use ouzel_toolkit::flags::{acks, codec, names, parse_pair, parse_seconds, parse_size};
use serde::Serialize;

use crate::embedded::{EmbeddedOptions, own_binary, set_flags};
use crate::load::{Limits, ProduceSettings};
use crate::payload::Shape;

/// Duration of a timed run without `--seconds` and `--records`, in seconds.
const SECONDS_DEFAULT: f64 = 10.0;
/// Requests in flight that one connection can use. The broker reads no further ahead.
const IN_FLIGHT_PER_CONNECTION: usize = 64;

/// The subcommands of `ouzel bench`.
#[derive(Debug, Subcommand)]
pub enum BenchCommand {
    /// Measure producer throughput and acknowledgement latency over ouzel's native protocol
    #[command(after_help = "Examples:\n  ouzel bench produce --embedded --seconds 5\n  \
                            ouzel bench produce --embedded --durability disk --partitions 1024 --seconds 5 --json\n  \
                            ouzel bench produce --embedded --shards 1 --warmup 5 --broker-cpu 0 --cpu 1\n  \
                            ouzel bench produce --embedded --transaction-records 1 --seconds 5\n  \
                            ouzel bench produce --rate 100000 --seconds 30")]
    Produce(ProduceArgs),
    /// Measure consumer throughput and fetch latency by reading a topic from the beginning
    #[command(after_help = "Examples:\n  ouzel bench consume --embedded --records 1000000\n  \
                            ouzel bench consume --embedded --records 60000 --seconds 10   read them repeatedly\n  \
                            ouzel bench consume --topic orders")]
    Consume(ConsumeArgs),
    /// Measure end-to-end latency, and check that every record arrives exactly once and in order
    #[command(name = "e2e")]
    #[command(after_help = "Examples:\n  \
                            ouzel bench e2e --embedded --records 1000000 --record-bytes 1024 --partitions 16\n  \
                            ouzel bench e2e --embedded --rate 50000 --seconds 30")]
    EndToEnd(EndToEndArgs),
    /// Measure what idle, stalled or very slow connections cost the broker
    #[command(after_help = "Examples:\n  ouzel bench hold --embedded --kind idle --connections 10000 --seconds 10\n  \
                            ouzel bench hold --embedded --kind header-only --connections 1000 --json")]
    Hold(HoldArgs),
    /// Repeatedly kill -9 a broker under load, and check that no acknowledged record is lost
    #[command(
        after_help = "Starts its own brokers. The last line counts the rounds: `N passed, N failed, N skipped`.\n\n\
                      Examples:\n  \
                            ouzel bench verify --rounds 20\n  \
                            ouzel bench verify --rounds 5 --shards 4,1,3 --seed 7\n  \
                            ouzel bench verify --rounds 10 --vdisk target/release/ouzel-vdisk    (as root: power cuts)"
    )]
    Verify(VerifyArgs),
}

/// `ouzel bench verify`.
#[derive(Clone, Debug, Args)]
pub struct VerifyArgs {
    /// Number of rounds; each one produces, kills the broker, restarts it and reads everything back
    #[arg(long, value_name = "N", default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) rounds: u32,
    /// Shard counts to cycle through as the broker restarts
    #[arg(long, value_name = "LIST", default_value = "4,1,3", value_delimiter = ',', value_parser = clap::value_parser!(u16).range(1..))]
    pub(crate) shards: Vec<u16>,
    /// Seed from an earlier run, to repeat its load and kill timing
    #[arg(long, value_name = "N")]
    pub(crate) seed: Option<u64>,
    /// Directory in which to create the test data
    #[arg(long, value_name = "DIR")]
    pub(crate) data_dir: Option<PathBuf>,
    /// Path to ouzel-vdisk, to simulate power failures on a virtual disk; needs root
    #[arg(long, value_name = "PROGRAM")]
    pub(crate) vdisk: Option<PathBuf>,
    /// File system on that disk
    #[arg(long, value_name = "KIND", default_value = "ext4", value_parser = ["ext4", "xfs", "btrfs"], requires = "vdisk")]
    pub(crate) file_system: String,
    /// Alternate between injecting a failed fsync and a full disk, instead of cutting the power
    #[arg(long, requires = "vdisk")]
    pub(crate) faults: bool,
    /// Use tiered storage, with a directory on the same disk as the bucket
    #[arg(long, conflicts_with = "faults")]
    pub(crate) tiers: bool,
    /// Turn on this deliberate bug in the broker to check that the run catches it; not available in release builds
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
    /// Number of shards for the embedded broker [default: the broker's]
    #[arg(long, value_name = "N", requires = "embedded", value_parser = clap::value_parser!(u16).range(1..))]
    pub(crate) shards: Option<u16>,
    /// Directory in which to create the embedded broker's data
    #[arg(long, value_name = "DIR", requires = "embedded")]
    pub(crate) dir: Option<PathBuf>,
    /// Setting for the embedded broker, may be repeated
    #[arg(long = "set", value_name = "KEY=VALUE", requires = "embedded", value_parser = parse_pair)]
    pub(crate) set: Vec<(String, String)>,
    /// Process id of a local broker whose CPU and memory to report; not needed with --embedded
    #[arg(long, value_name = "PID", conflicts_with = "embedded")]
    pub(crate) broker_pid: Option<u32>,
    /// Topic to use [default: a new one that is deleted afterwards]
    #[arg(long, value_name = "TOPIC")]
    pub(crate) topic: Option<String>,
    /// Number of partitions, if the topic has to be created
    #[arg(long, value_name = "N", default_value_t = 16, value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) partitions: u32,
    /// Durability level of the topic
    #[arg(long, value_name = "LEVEL", value_parser = durability())]
    pub(crate) durability: Option<Durability>,
    /// Size of each record's value
    #[arg(long, value_name = "BYTES", default_value = "1024", value_parser = parse_size)]
    pub(crate) record_bytes: usize,
    /// Batch size, counting only record values; reduced if their framing would exceed the default max.message.bytes
    #[arg(long, value_name = "BYTES", default_value = "16KiB", value_parser = parse_size)]
    pub(crate) batch_bytes: usize,
    /// Compression codec
    #[arg(long, value_name = "CODEC", default_value = "none", value_parser = codec())]
    pub(crate) compression: Codec,
    /// Batch format
    #[arg(long, value_name = "DIALECT", default_value = "native", value_parser = dialect())]
    pub(crate) dialect: Dialect,
    /// Total number of connections [default: enough for --in-flight, at least one per shard]
    #[arg(long, value_name = "N")]
    pub(crate) connections: Option<usize>,
    /// Maximum number of requests in flight across all partitions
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
    /// Number of records to send or read [default: run for --seconds]; with --seconds, consume fills an empty topic
    /// with this many and reads them repeatedly
    #[arg(long, value_name = "N")]
    pub records: Option<u64>,
    /// Seconds to measure [default: 10 unless --records is set]
    #[arg(long, value_name = "S", value_parser = parse_seconds)]
    pub(crate) seconds: Option<f64>,
    /// Seconds of load before measuring starts
    #[arg(long, value_name = "S", default_value = "0", value_parser = parse_seconds)]
    pub(crate) warmup: f64,
    /// Also report internals of the broker's storage, such as its commits and journal writes
    #[arg(short, long)]
    pub verbose: bool,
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
        Ok(Some(EmbeddedOptions {
            shards: self.shards,
            parent: self.dir.clone(),
            cores: self.broker_cpu.into_iter().collect(),
            token_file: self.token_file.clone(),
            arguments: set_flags(&self.set),
            ..EmbeddedOptions::new(own_binary()?)
        }))
    }

    /// Returns the limits of a run that is timed if no number of records is given.
    pub(crate) fn limits(&self) -> Limits {
        let seconds = self.seconds.or(self.records.is_none().then_some(SECONDS_DEFAULT));
        Limits { records: self.records, seconds, warmup: self.warmup }
    }

    /// Returns the number of records in a full batch. It is at least 1, even for a long record.
    pub(crate) fn records_per_batch(&self) -> u64 {
        self.shape().records
    }

    /// Returns the form of the batches.
    pub(crate) fn shape(&self) -> Shape {
        Shape {
            dialect: self.dialect,
            compression: self.compression,
            ..Shape::new(self.record_bytes, self.batch_bytes)
        }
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
    /// Target rate in records/s; latency is measured from each record's scheduled send time [default: as fast as
    /// possible]
    #[arg(long, value_name = "RECORDS", value_parser = parse_rate)]
    pub(crate) rate: Option<f64>,
    /// Batches per request, sent to consecutive partitions
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=65_536))]
    pub(crate) batches_per_request: u32,
    /// Which acknowledgement to wait for
    // `all` is the only value that is no number.
    #[arg(long, default_value = "all", value_parser = acks().map(|name| name.parse::<i8>().unwrap_or(-1)))]
    pub(crate) acks: i8,
    /// Commit transactions of this many records, one after another, and measure the time from begin to commit
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    #[arg(conflicts_with_all = ["rate", "batches_per_request", "acks", "connections", "in_flight"])]
    pub(crate) transaction_records: Option<u64>,
    /// Number of concurrent transactional producers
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
    /// Target rate in records/s; latency is measured from each record's scheduled send time [default: as fast as
    /// possible]
    #[arg(long, value_name = "RECORDS", value_parser = parse_rate)]
    pub(crate) rate: Option<f64>,
}

/// `ouzel bench hold`.
#[derive(Debug, Args)]
pub struct HoldArgs {
    /// Flags that all loads share.
    #[command(flatten)]
    pub load: LoadArgs,
    /// How the connections behave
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
    /// Long-poll at the end of a partition
    LongPoll,
    /// Send the header of a large frame and stop
    HeaderOnly,
    /// Send a large frame at one byte per second
    ByteASecond,
    /// Fetch all records and read the response at one byte per second
    SlowReader,
}

fn dialect() -> impl TypedValueParser<Value = Dialect> {
    let dialects = [("native", "ouzel's columnar format (magic 79)"), ("kafka", "Kafka's format (magic 2)")];
    names(dialects).map(|name| if name == "kafka" { Dialect::Kafka2 } else { Dialect::Native })
}

fn durability() -> impl TypedValueParser<Value = Durability> {
    let levels = [
        ("disk", "Acknowledged when on disk: survives power loss"),
        ("replicated", "Acknowledged when all replicas have it in memory: survives the crash of any minority"),
        ("written", "Acknowledged when written: survives kill -9"),
    ];
    names(levels).try_map(|name| name.parse::<Durability>())
}

fn parse_rate(text: &str) -> Result<f64, String> {
    let rate: f64 = text.parse().map_err(|_| format!("`{text}` is not a number of records per second"))?;
    if rate.is_finite() && rate > 0.0 {
        Ok(rate)
    } else {
        Err(format!("`{text}` must be more than 0 records per second"))
    }
}
