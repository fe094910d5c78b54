//! The flags of `ouzel bench` without a subcommand. The defaults of each workload are in `load`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use clap::{Args, ValueEnum, value_parser};
use ouzel_client::{Address, ClientSecurity};
use ouzel_protocol::Codec;
use ouzel_protocol::units::parse_ms;
use ouzel_toolkit::flags::{codec, parse_pair, parse_seconds, parse_size};
use serde::Serialize;

/// The heading of the flags that replace a default of the workload.
const LOAD: &str = "Load (the defaults depend on the workload)";
const EMBEDDED: &str = "Temporary broker";

/// `ouzel bench` without a subcommand.
#[derive(Clone, Debug, Args)]
pub struct RunArgs {
    /// Workloads to run; the default is the standard suite
    #[arg(value_name = "WORKLOAD", value_delimiter = ',')]
    #[arg(default_values = ["small-requests", "large-batches", "compressed", "latency", "reads"])]
    pub(crate) workloads: Vec<Workload>,
    /// Cluster to measure, may be repeated: NAME=HOST:PORT, HOST:PORT or a profile [default: a temporary broker]
    #[arg(long = "target", value_name = "TARGET", value_parser = parse_target)]
    #[arg(conflicts_with_all = ["bootstrap", "profile"])]
    pub targets: Vec<TargetName>,
    /// Kafka bootstrap servers of a single cluster to measure
    #[arg(short, long, value_name = "HOST:PORT")]
    pub bootstrap: Option<String>,
    /// Measure the cluster in this profile
    #[arg(long, value_name = "PROFILE")]
    pub profile: Option<String>,
    /// Compare ouzel's native protocol with Kafka's on the first target, including the cost of building and decoding
    /// every record
    #[arg(long)]
    pub(crate) native: bool,
    /// Write an HTML page with tables and plots to this file
    #[arg(long, value_name = "FILE")]
    pub report: Option<PathBuf>,
    /// Also show each warm-up turn, and how busy the generator and its host were
    #[arg(short, long)]
    pub verbose: bool,
    /// How many times to run each workload on each target [default: 3; 1 for steady]
    #[arg(long, value_name = "N", value_parser = value_parser!(u32).range(1..=100))]
    pub(crate) rounds: Option<u32>,
    /// Highest end-to-end p99 latency that max-rate accepts
    #[arg(long = "p99", value_name = "TIME", default_value = "10ms", value_parser = parse_ms)]
    pub(crate) p99_ms_max: u64,
    /// Highest rate that max-rate tries, in records/s
    #[arg(long, value_name = "RECORDS", default_value_t = RATE_MAX)]
    #[arg(value_parser = value_parser!(u64).range(1..=RATE_MAX))]
    pub(crate) rate_max: u64,
    /// Replication factor [default: 3, or the number of nodes if that is less]
    #[arg(long, value_name = "N", value_parser = value_parser!(i16).range(1..))]
    pub(crate) replication_factor: Option<i16>,
    /// Topic setting for all targets or for one, may be repeated; flush.messages=1 makes Apache Kafka fsync
    #[arg(long = "config", value_name = "[TARGET:]KEY=VALUE", value_parser = parse_config)]
    pub(crate) configs: Vec<TopicConfig>,
    /// Process id of a target's local broker, to report its CPU time and recognize a cold JVM; may be repeated
    #[arg(long = "broker-pid", value_name = "TARGET=PID", value_parser = parse_broker_pid)]
    pub(crate) broker_pids: Vec<(String, u32)>,
    /// Longest wait for a target to stop getting faster, in seconds, before each workload of the standard suite
    #[arg(long, value_name = "S", default_value = "60", value_parser = parse_seconds)]
    pub(crate) warmup_max: f64,
    /// Measure a temporary broker as well as the targets
    #[arg(long, help_heading = EMBEDDED)]
    pub(crate) embedded: bool,
    /// Number of shards, each of which gets a core of its own; a list such as 1,4,16 compares several brokers
    #[arg(long, help_heading = EMBEDDED, value_name = "N,...", value_delimiter = ',', default_value = "1")]
    #[arg(value_parser = value_parser!(u16).range(1..))]
    pub(crate) shards: Vec<u16>,
    /// Compare 1, 2, 4 and more shards, for as long as half of the cores are left for the generator
    #[arg(long, help_heading = EMBEDDED, alias = "scale", conflicts_with = "shards")]
    pub(crate) scaling: bool,
    /// Directory in which to create its data [default: the temporary directory, unless that is in memory]
    #[arg(long, help_heading = EMBEDDED, value_name = "DIR")]
    pub(crate) dir: Option<PathBuf>,
    /// Broker setting, may be repeated
    #[arg(long = "set", help_heading = EMBEDDED, value_name = "KEY=VALUE", value_parser = parse_pair)]
    pub(crate) set: Vec<(String, String)>,
    /// TLS and the login at the temporary broker. The caller sets this field from its own flags.
    #[arg(skip)]
    pub security: ClientSecurity,
    /// The token of the temporary broker.
    #[arg(skip)]
    pub token_file: Option<PathBuf>,
    /// Seconds to measure in each turn
    #[arg(long, help_heading = LOAD, value_name = "S", value_parser = parse_seconds)]
    pub(crate) seconds: Option<f64>,
    /// Seconds of load in each turn before measuring starts; 0 turns off all warming up
    #[arg(long, help_heading = LOAD, value_name = "S", value_parser = parse_seconds)]
    pub(crate) warmup: Option<f64>,
    /// Records per second in the workloads with a fixed rate; max-rate starts its search here
    #[arg(long, help_heading = LOAD, value_name = "RECORDS", value_parser = value_parser!(u64).range(1..=RATE_MAX))]
    pub(crate) rate: Option<u64>,
    /// Number of partitions
    #[arg(long, help_heading = LOAD, value_name = "N", value_parser = value_parser!(u32).range(1..=100_000))]
    pub(crate) partitions: Option<u32>,
    /// Size of each record's value
    #[arg(long, help_heading = LOAD, value_name = "BYTES", value_parser = parse_size)]
    pub(crate) record_bytes: Option<usize>,
    /// Maximum batch size, counting only record values, before any compression
    #[arg(long, help_heading = LOAD, value_name = "BYTES", value_parser = parse_size)]
    pub(crate) batch_bytes: Option<usize>,
    /// Codec of the compressed workload [default: lz4]
    #[arg(long, help_heading = LOAD, value_name = "CODEC", value_parser = codec())]
    pub(crate) compression: Option<Codec>,
    /// Maximum bytes that a fetch returns per partition
    #[arg(long, help_heading = LOAD, value_name = "BYTES", default_value = "1MiB", value_parser = parse_size)]
    pub(crate) fetch_bytes: usize,
    /// How much data the reads workload writes first, and then reads repeatedly
    #[arg(long, help_heading = LOAD, value_name = "BYTES", default_value = "512MiB", value_parser = parse_size)]
    pub(crate) stored_bytes: usize,
    /// Number of connections in the standard suite, each of which uses one partition
    #[arg(long, help_heading = LOAD, value_name = "N", value_parser = value_parser!(u32).range(1..=10_000))]
    pub(crate) connections: Option<u32>,
    /// Produce requests in flight on each of those connections
    #[arg(long, help_heading = LOAD, value_name = "N", value_parser = value_parser!(u32).range(1..=64))]
    pub(crate) in_flight: Option<u32>,
    /// How long to wait for a batch to fill
    #[arg(long = "linger", help_heading = LOAD, value_name = "TIME", value_parser = parse_ms)]
    pub(crate) linger_ms: Option<u64>,
    /// Number of producer threads; in the standard suite, the threads that share the connections
    #[arg(long, help_heading = LOAD, value_name = "N", value_parser = value_parser!(u32).range(1..=64))]
    pub(crate) producers: Option<u32>,
    /// Number of consumer threads per subscription, which split the partitions between them
    #[arg(long, help_heading = LOAD, value_name = "N", value_parser = value_parser!(u32).range(1..=64))]
    pub(crate) consumers: Option<u32>,
    /// How many times each record is read; 0 runs only producers
    #[arg(long, help_heading = LOAD, value_name = "N", value_parser = value_parser!(u32).range(..=16))]
    pub(crate) subscriptions: Option<u32>,
    /// Number of workers in the queue workload, each with its own connection and one partition
    #[arg(long, help_heading = LOAD, value_name = "N", default_value_t = 20)]
    #[arg(value_parser = value_parser!(u32).range(1..=200))]
    pub(crate) workers: u32,
    /// Maximum locked jobs per partition in the queue workload (share.partition.max.record.locks)
    #[arg(long, help_heading = LOAD, value_name = "N", default_value_t = 2_000)]
    #[arg(value_parser = value_parser!(u32).range(100..=4_000))]
    pub(crate) locks: u32,
}

impl RunArgs {
    /// Returns whether the run starts a temporary broker. The environment and the active profile are ignored on
    /// purpose, so that a bare `ouzel bench` never saturates a production cluster.
    pub fn has_embedded(&self) -> bool {
        self.embedded || !self.has_targets()
    }

    /// Returns whether the flags name a running cluster.
    pub fn has_targets(&self) -> bool {
        !self.targets.is_empty() || self.bootstrap.is_some() || self.profile.is_some()
    }

    /// Returns the number of shards of each temporary broker in ascending order, on a host with this many cores.
    pub(crate) fn shard_counts(&self, cores: usize) -> Vec<u16> {
        if !self.scaling {
            return BTreeSet::from_iter(self.shards.iter().copied()).into_iter().collect();
        }

        // A small host has to share its cores, because one figure would be no comparison.
        let count_max = (cores / 2).max(2);
        (0..u16::BITS).map(|exponent| 1 << exponent).take_while(|count| usize::from(*count) <= count_max).collect()
    }

    /// Returns the topic settings of a target. Its own settings override those for all targets.
    pub(crate) fn configs_of(&self, target: &str) -> BTreeMap<String, String> {
        let shared = self.configs.iter().filter(|config| config.target.is_none());
        let own = self.configs.iter().filter(|config| config.target.as_deref() == Some(target));
        shared.chain(own).map(|config| (config.key.clone(), config.value.clone())).collect()
    }
}

/// Highest rate in records a second.
const RATE_MAX: u64 = 100_000_000;

/// A named load.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum Workload {
    /// Many connections send one small record per request, as fast as the target allows
    SmallRequests,
    /// A few connections send batches of almost 1 MB, as fast as the target allows
    LargeBatches,
    /// A few connections send compressed batches of JSON records, as fast as the target allows
    Compressed,
    /// One connection sends one small record, and waits for its acknowledgement before it sends the next
    Latency,
    /// A few connections read older records from the broker's caches, as fast as the target allows
    Reads,
    /// Produce as fast as the target allows, while consumers verify every record
    Throughput,
    /// A fixed rate with no linger
    FixedRate,
    /// A fixed rate over 1,000 partitions
    Partitions,
    /// A fixed rate; the consumers pause for half of the time, and then catch up
    Backlog,
    /// Find the highest rate that stays within --p99
    MaxRate,
    /// Ten minutes at a fixed rate, with two subscriptions and a retention of one minute
    Steady,
    /// A share group works through a backlog of jobs
    Queue,
}

impl Workload {
    /// Returns the name on the command line.
    pub(crate) fn name(self) -> String {
        self.to_possible_value().expect("no workload is hidden").get_name().to_owned()
    }

    /// Returns the description in the help.
    pub(crate) fn description(self) -> String {
        self.to_possible_value().and_then(|value| value.get_help().map(ToString::to_string)).unwrap_or_default()
    }
}

/// The value of a `--target`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TargetName {
    /// The name in the report.
    pub name: String,
    /// The Kafka ports, separated by commas. `None` if the name is that of a profile.
    pub bootstrap: Option<String>,
}

fn parse_target(text: &str) -> Result<TargetName, &'static str> {
    let (name, bootstrap) = match text.split_once('=') {
        Some((name, bootstrap)) => (name, Some(bootstrap)),
        None => (text, text.contains(':').then_some(text)),
    };
    if name.is_empty() || bootstrap.is_some_and(|list| list.split(',').any(|one| Address::parse(one).is_err())) {
        return Err("expected a name with hosts and ports, like kafka=a.lan:9092,b.lan:9092, or a profile");
    }
    Ok(TargetName { name: name.to_owned(), bootstrap: bootstrap.map(str::to_owned) })
}

/// The value of a `--config`.
#[derive(Clone, Debug)]
pub(crate) struct TopicConfig {
    /// `None` if the setting applies to all targets.
    pub(crate) target: Option<String>,
    key: String,
    value: String,
}

fn parse_config(text: &str) -> Result<TopicConfig, String> {
    let (key, value) = parse_pair(text)?;
    // The name of a target may contain colons, but a key never does.
    Ok(match key.rsplit_once(':') {
        Some((target, key)) => TopicConfig { target: Some(target.to_owned()), key: key.to_owned(), value },
        None => TopicConfig { target: None, key, value },
    })
}

fn parse_broker_pid(text: &str) -> Result<(String, u32), &'static str> {
    let parsed = text.rsplit_once('=').and_then(|(name, pid)| Some((name.to_owned(), pid.parse().ok()?)));
    parsed.ok_or("expected the name of a target and a process id, like kafka=4711")
}

#[cfg(test)]
impl RunArgs {
    /// Parses the words after the name of the command.
    pub(crate) fn of(line: &str) -> RunArgs {
        let command = RunArgs::augment_args(clap::Command::new("bench").no_binary_name(true));
        let matches = command.try_get_matches_from(line.split_whitespace()).expect("valid flags");
        clap::FromArgMatches::from_arg_matches(&matches).expect("matches of this command")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_setting_of_one_target_overrides_that_of_all() {
        let args = RunArgs::of("--config h:1:a=own:1 --config a=shared --config other:b=2");
        assert_eq!(Vec::from_iter(args.configs_of("h:1")), [("a".to_owned(), "own:1".to_owned())]);
        assert_eq!(Vec::from_iter(args.configs_of("other").into_values()), ["shared", "2"]);
    }

    #[test]
    fn scaling_doubles_the_shards_up_to_half_of_the_cores() {
        let scaling = RunArgs::of("--scaling");
        assert_eq!([1, 2, 7].map(|cores| scaling.shard_counts(cores)), [[1, 2]; 3]);
        assert_eq!(scaling.shard_counts(48), [1, 2, 4, 8, 16]);
        assert_eq!(RunArgs::of("--shards 4,1,4").shard_counts(2), [1, 4]);
    }

    #[test]
    fn a_target_is_a_list_of_addresses_or_a_profile() {
        for (text, name, bootstrap) in
            [("kafka=a:1,b:2", "kafka", Some("a:1,b:2")), ("a:1", "a:1", Some("a:1")), ("prod", "prod", None)]
        {
            let expected = TargetName { name: name.to_owned(), bootstrap: bootstrap.map(str::to_owned) };
            assert_eq!(parse_target(text), Ok(expected));
        }
        for text in ["", "=a:1", "kafka=", "kafka=a", "a:1,b"] {
            assert!(parse_target(text).is_err(), "{text}");
        }
    }
}
