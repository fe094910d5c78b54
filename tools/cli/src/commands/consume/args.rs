//! The command line of `ouzel consume`. Short flags are those of kcat and rpk. This module only parses.

use std::path::PathBuf;

use bytes::Bytes;
use clap::builder::{ArgPredicate, PossibleValuesParser, TypedValueParser};
use clap::{Args, ValueEnum, value_parser};
use ouzel_client::IsolationLevel;
use ouzel_protocol::units::{parse_bytes, parse_ms};

use crate::connect::BrokerArgs;
use crate::escapes::parse_separator;
use crate::position::Position;

/// `ouzel consume`.
#[derive(Debug, Args)]
#[command(after_help = r"By default, prints new records as they arrive, until you press Ctrl-C.

Positions (applied to each partition):
  earliest, end            the oldest record, or the end when the command starts
  4711, -5, +5             an offset, five before the end, or five after the oldest record
  -1h, -90s, -2d, now      a time relative to now
  2026-01-01T08:00         a date with an optional time and zone (UTC by default)
  @1767254400000           a Unix timestamp in milliseconds

Format strings:
  %t topic   %p partition   %o offset   %k key   %v value   %h headers   %d date   %T milliseconds
  %K key size   %V value size   %% a percent sign   \n \t \r \0 \xNN \\

Examples:
  ouzel consume orders --from earliest --count 100
  ouzel consume orders payments --last 5 --format '%t %p/%o %k: %v\n'
  ouzel consume 'orders.*' --from -1h --until end
  ouzel consume orders --print timestamp,headers,key
  ouzel consume -t orders -p 2 -o 4711 -n 1 -f json
  ouzel consume orders -e --isolation read_uncommitted
  ouzel consume orders -e --decode > orders.jsonl
  ouzel consume orders --schema-registry http://localhost:8081 -e
  ouzel consume orders --group billing -e
  ouzel consume orders --group billing --from earliest
  ouzel consume orders --group warehouse --exec ./load.sh
  ouzel consume orders --group archive --batch-ms 5m --exec 'gzip >> orders.jsonl.gz'
  ouzel consume orders --queue packers --count 10")]
pub(crate) struct ConsumeArgs {
    /// Topic names, or regular expressions that match the whole name, such as 'orders.*'
    #[arg(value_name = "TOPIC", required_unless_present = "topics")]
    pub(crate) names: Vec<String>,
    /// Alternative to the TOPIC argument (can be repeated)
    #[arg(short, long = "topic", value_name = "TOPIC")]
    pub(crate) topics: Vec<String>,
    /// Position to start from [default: end, or earliest with --until, -e or --exec]
    #[arg(short = 'o', long, alias = "offset", value_name = "POSITION", allow_hyphen_values = true)]
    pub(crate) from: Option<Position>,
    /// Position to stop at (exclusive)
    #[arg(long, value_name = "POSITION", allow_hyphen_values = true)]
    pub(crate) until: Option<Position>,
    /// Exit at the end of the topic; short for --until end
    #[arg(short = 'e', conflicts_with = "until")]
    pub(crate) until_end: bool,
    /// Print the last N records of each partition and exit
    ///
    /// This counts offsets, so you may get fewer records from a compacted or transactional topic. To keep following
    /// afterwards, use --from -N instead.
    #[arg(long, value_name = "N", conflicts_with = "from")]
    pub(crate) last: Option<u64>,
    /// Only read these partitions (comma-separated)
    #[arg(short, long = "partition", value_name = "P", value_delimiter = ',', conflicts_with = "group")]
    pub(crate) partitions: Vec<u32>,
    /// Join this consumer group and commit offsets
    ///
    /// Resumes from the group's committed offsets. For partitions that have none, you can set --from to earliest or
    /// latest.
    #[arg(short, short_alias = 'G', long, value_name = "GROUP")]
    pub(crate) group: Option<String>,
    /// Run this shell command for each batch of records, and commit only after it has exited with 0
    ///
    /// The command's stdin is a file with the whole batch, as JSON lines unless you set --format. If the command fails,
    /// the same batch is retried with backoff: forever, or five times in all with -e. After a crash, the command may
    /// get some records again, so use their partition and offset to skip them.
    #[arg(long, value_name = "CMD", requires = "group", conflicts_with_all = ["queue", "partitions"])]
    #[arg(value_parser = parse_script)]
    pub(crate) exec: Option<String>,
    /// End a batch of --exec at this many records
    #[arg(long, value_name = "N", requires = "exec", default_value_t = 100_000)]
    #[arg(value_parser = value_parser!(u64).range(1..))]
    pub(crate) batch_count: u64,
    /// End a batch of --exec once it has reached this size
    #[arg(long, value_name = "SIZE", requires = "exec", default_value = "16MiB", value_parser = parse_batch_bytes)]
    pub(crate) batch_bytes: u64,
    /// End a batch of --exec this long after its first record, such as 500 or 5m
    #[arg(long, value_name = "MS", requires = "exec", default_value = "1s", value_parser = parse_ms)]
    pub(crate) batch_ms: u64,
    /// Join this share group as a queue worker, and accept each record that is printed
    ///
    /// The start position and isolation level come from the group's settings. On a cluster, exiting may use up a
    /// delivery attempt for jobs that were fetched but not printed. Use --count rather than piping to `head`, because
    /// jobs are accepted as soon as they are read from the pipe.
    #[arg(long, value_name = "GROUP", conflicts_with_all = ["group", "partitions", "isolation", "rack"])]
    pub(crate) queue: Option<String>,
    /// Isolation level; read_committed skips aborted records and does not read past an open transaction
    #[arg(long, value_name = "LEVEL", default_value = "read_committed", value_parser = isolation())]
    pub(crate) isolation: IsolationLevel,
    /// Exit after this many records
    #[arg(short = 'n', short_alias = 'c', long, value_name = "N")]
    pub(crate) count: Option<u64>,
    /// Exit if no record arrives for this long, such as 500 or 5s; fails if --count was not reached
    #[arg(long, value_name = "MS", value_parser = parse_ms)]
    pub(crate) timeout_ms: Option<u64>,
    /// Output format: value, key-value, json, tsv, or a format string (see below); --exec defaults to json
    #[arg(short, long, default_value = "value", allow_hyphen_values = true)]
    #[arg(default_value_ifs = [
        ("print", ArgPredicate::IsPresent, "value"),
        ("key_separator", ArgPredicate::IsPresent, "value"),
        ("exec", ArgPredicate::IsPresent, "json"),
    ])]
    pub(crate) format: String,
    /// Fields to print before the value (comma-separated)
    #[arg(long, value_name = "FIELD", value_delimiter = ',')]
    pub(crate) print: Vec<Field>,
    /// Field separator; on its own, this also prints the key before the value [default: tab]
    #[arg(short = 'K', long, value_name = "TEXT", allow_hyphen_values = true, value_parser = parse_separator)]
    pub(crate) key_separator: Option<Bytes>,
    /// Text to print after each record [default: newline]
    #[arg(short = 'D', long, value_name = "TEXT", allow_hyphen_values = true, value_parser = parse_separator)]
    pub(crate) record_separator: Option<Bytes>,
    /// Text to print for a null key or value
    ///
    /// By default, nulls are empty, except that a null value is shown as (tombstone) on a terminal or with --print.
    #[arg(long, value_name = "TEXT")]
    pub(crate) null: Option<String>,
    /// Print Avro, Protobuf and JSON Schema records as JSON, using the cluster's schema registry
    ///
    /// Without this flag, records are only decoded on a terminal, and only if their schema is registered under the
    /// topic's own subject, TOPIC-key or TOPIC-value.
    #[arg(long)]
    pub(crate) decode: bool,
    /// Print the raw bytes even on a terminal
    #[arg(long, conflicts_with_all = ["decode", "schema_registry"])]
    pub(crate) raw: bool,
    /// Like --decode, but with the registry at this URL [env for its login: OUZEL_REGISTRY_USER,
    /// OUZEL_REGISTRY_PASSWORD]
    #[arg(long, value_name = "URL")]
    pub(crate) schema_registry: Option<String>,
    /// Also trust the CAs in this PEM file for that URL
    #[arg(long, value_name = "FILE", requires = "schema_registry")]
    pub(crate) registry_ca_file: Option<PathBuf>,
    /// Fetch from in-sync replicas in this rack when possible
    #[arg(long, value_name = "RACK")]
    pub(crate) rack: Option<String>,
    /// Do not explain on stderr why no records are arriving, or warn about pipes
    #[arg(short, long)]
    pub(crate) quiet: bool,
    /// Whether headers are printed in the form of `kafka-console-consumer`.
    #[arg(skip)]
    pub(crate) has_kafka_headers: bool,
    #[command(flatten)]
    pub(crate) broker: BrokerArgs,
}

impl ConsumeArgs {
    /// Returns the position at which reading starts. `--last` counts from the position at which it stops instead.
    pub(crate) fn start(&self) -> Position {
        let wants_all = self.stop().is_some() || self.exec.is_some();
        self.from.unwrap_or(if wants_all { Position::EARLIEST } else { Position::END })
    }

    /// Returns the position at which reading stops, if there is one.
    pub(crate) fn stop(&self) -> Option<Position> {
        self.until.or((self.until_end || self.last.is_some()).then_some(Position::END))
    }
}

/// Rejects an empty command, such as an unset variable, because it would succeed and so discard every record.
fn parse_script(text: &str) -> Result<String, &'static str> {
    if text.trim().is_empty() { Err("expected a shell command") } else { Ok(text.to_owned()) }
}

fn parse_batch_bytes(text: &str) -> Result<u64, String> {
    match parse_bytes(text)? {
        0 => Err("expected at least 1 byte".to_owned()),
        bytes => Ok(bytes),
    }
}

fn isolation() -> impl TypedValueParser<Value = IsolationLevel> {
    PossibleValuesParser::new(["read_committed", "read_uncommitted"]).try_map(|name| name.parse::<IsolationLevel>())
}

/// A printable part of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Field {
    Topic,
    Partition,
    Offset,
    Timestamp,
    Headers,
    Key,
    Value,
    Milliseconds,
    KeyBytes,
    ValueBytes,
}
