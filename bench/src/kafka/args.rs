//! The flags of `ouzel bench run`. The defaults of each workload are in `load`.

use std::path::PathBuf;

use clap::{Args, ValueEnum, value_parser};
use ouzel_client::Address;
use ouzel_protocol::units::parse_ms;
use ouzel_toolkit::flags::{parse_pair, parse_seconds, parse_size};
use serde::Serialize;

/// The heading of the flags that replace a default of the workload.
const LOAD: &str = "Load (the defaults depend on the workload)";

/// `ouzel bench run`.
#[derive(Clone, Debug, Args)]
#[command(after_help = "The targets take turns, each time on a temporary topic. Press Ctrl-C to stop and report \
                        the results so far.\n\nExamples:\n  \
                        ouzel bench run latency --rounds 1 --seconds 5\n  \
                        ouzel bench run --target ouzel=a.lan:9092 --target kafka=b.lan:9092 --report out.html\n  \
                        ouzel bench run max-rate --p99 20ms --target staging --target prod    two profiles\n  \
                        ouzel bench run throughput -b a.lan:9093 --user alice --password-file alice.pass --tls\n  \
                        ouzel bench run steady --rate 50000 --report steady.html")]
pub struct RunArgs {
    /// Workloads to run
    #[arg(value_name = "WORKLOAD", default_values = ["throughput", "latency"], value_delimiter = ',')]
    pub(crate) workloads: Vec<Workload>,
    /// Cluster to compare, may be repeated: either a profile, or NAME=HOST:PORT with credentials from the flags
    #[arg(long = "target", value_name = "TARGET", value_parser = parse_target)]
    #[arg(conflicts_with_all = ["bootstrap", "profile"])]
    pub targets: Vec<TargetName>,
    /// Kafka bootstrap servers, to test a single cluster [env: OUZEL_BOOTSTRAP] [default: 127.0.0.1:9092]
    #[arg(short, long, value_name = "HOST:PORT")]
    pub bootstrap: Option<String>,
    /// Test only the cluster in this profile [env: OUZEL_PROFILE]
    #[arg(long, value_name = "PROFILE")]
    pub profile: Option<String>,
    /// Write an HTML page with tables and plots to this file
    #[arg(long, value_name = "FILE")]
    pub report: Option<PathBuf>,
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
    /// Topic setting for all targets, may be repeated; flush.messages=1 makes Apache Kafka fsync
    #[arg(long = "config", value_name = "KEY=VALUE", value_parser = parse_pair)]
    pub(crate) configs: Vec<(String, String)>,
    /// Process id of a target's local broker, so that the queue workload can report its CPU time; may be repeated
    #[arg(long = "broker-pid", value_name = "TARGET=PID", value_parser = parse_broker_pid)]
    pub(crate) broker_pids: Vec<(String, u32)>,
    /// Seconds to measure in each turn
    #[arg(long, help_heading = LOAD, value_name = "S", value_parser = parse_seconds)]
    pub(crate) seconds: Option<f64>,
    /// Seconds of load in each turn before measuring starts
    #[arg(long, help_heading = LOAD, value_name = "S", value_parser = parse_seconds)]
    pub(crate) warmup: Option<f64>,
    /// Target rate in records/s; max-rate starts its search here, and throughput ignores it
    #[arg(long, help_heading = LOAD, value_name = "RECORDS", value_parser = value_parser!(u64).range(1..=RATE_MAX))]
    pub(crate) rate: Option<u64>,
    /// Number of partitions
    #[arg(long, help_heading = LOAD, value_name = "N", value_parser = value_parser!(u32).range(1..=100_000))]
    pub(crate) partitions: Option<u32>,
    /// Size of each record's value
    #[arg(long, help_heading = LOAD, value_name = "BYTES", value_parser = parse_size)]
    pub(crate) record_bytes: Option<usize>,
    /// Maximum batch size, counting only record values
    #[arg(long, help_heading = LOAD, value_name = "BYTES", value_parser = parse_size)]
    pub(crate) batch_bytes: Option<usize>,
    /// How long to wait for a batch to fill
    #[arg(long = "linger", help_heading = LOAD, value_name = "TIME", value_parser = parse_ms)]
    pub(crate) linger_ms: Option<u64>,
    /// Number of producer threads, which split the partitions between them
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

/// Highest rate in records a second.
const RATE_MAX: u64 = 100_000_000;

/// A named load.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum Workload {
    /// Produce as fast as the target allows
    Throughput,
    /// A fixed rate with no linger
    Latency,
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

fn parse_broker_pid(text: &str) -> Result<(String, u32), &'static str> {
    let parsed = text.rsplit_once('=').and_then(|(name, pid)| Some((name.to_owned(), pid.parse().ok()?)));
    parsed.ok_or("expected the name of a target and a process id, like kafka=4711")
}

#[cfg(test)]
impl RunArgs {
    /// Parses the words after the name of the command.
    pub(crate) fn of(line: &str) -> RunArgs {
        let command = RunArgs::augment_args(clap::Command::new("run").no_binary_name(true));
        let matches = command.try_get_matches_from(line.split_whitespace()).expect("valid flags");
        clap::FromArgMatches::from_arg_matches(&matches).expect("matches of this command")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
