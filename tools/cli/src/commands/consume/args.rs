//! The command line of `ouzel consume`. Short flags are those of kcat and rpk. This module only parses.

use bytes::Bytes;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use clap::{Args, ValueEnum};
use ouzel_client::IsolationLevel;
use ouzel_protocol::units::parse_ms;

use crate::connect::BrokerArgs;
use crate::escapes::parse_separator;
use crate::position::Position;

/// `ouzel consume`.
#[derive(Debug, Args)]
#[command(after_help = r"By default, starts at the end and follows until Ctrl-C.

Positions, in each partition:
  earliest, end            the first record; the end at the start of the command
  4711, -5, +5             an offset; five before the end; five after the first record
  -1h, -90s, -2d, now      a time before now
  2026-01-01T08:00         a date, with or without time and zone; UTC by default
  @1767254400000           milliseconds since 1970

Format strings:
  %t topic   %p partition   %o offset   %k key   %v value   %h headers   %d date   %T milliseconds
  %K bytes of the key   %V bytes of the value   %% a percent sign   \n \t \r \0 \xNN \\

Examples:
  ouzel consume orders --from earliest --count 100
  ouzel consume orders payments --last 5 --format '%t %p/%o %k: %v\n'
  ouzel consume 'orders.*' --from -1h --until end
  ouzel consume orders --print timestamp,headers,key
  ouzel consume -t orders -p 2 -o 4711 -n 1 -f json
  ouzel consume orders -e --isolation read_uncommitted
  ouzel consume orders --schema-registry http://localhost:8081 -e
  ouzel consume orders --group billing -e
  ouzel consume orders --group billing --from earliest
  ouzel consume orders --queue packers --count 10")]
pub(crate) struct ConsumeArgs {
    /// Names of topics, or regular expressions that match whole names, like 'orders.*'
    #[arg(value_name = "TOPIC", required_unless_present = "topics")]
    pub(crate) names: Vec<String>,
    /// A topic or a regular expression, as a flag; may be repeated
    #[arg(short, long = "topic", value_name = "TOPIC")]
    pub(crate) topics: Vec<String>,
    /// Where to start [default: end; earliest if there is a position to stop at]
    #[arg(short = 'o', long, alias = "offset", value_name = "POSITION", allow_hyphen_values = true)]
    pub(crate) from: Option<Position>,
    /// Stop before this position, and exit
    #[arg(long, value_name = "POSITION", allow_hyphen_values = true)]
    pub(crate) until: Option<Position>,
    /// Stop at the end, like --until end
    #[arg(short = 'e', conflicts_with = "until")]
    pub(crate) until_end: bool,
    /// Print the records at the last N offsets of each partition, and exit; markers of transactions and aborted records
    /// take offsets too. --from -N keeps following
    #[arg(long, value_name = "N", conflicts_with = "from")]
    pub(crate) last: Option<u64>,
    /// Read only these partitions, separated by commas
    #[arg(short, long = "partition", value_name = "P", value_delimiter = ',', conflicts_with = "group")]
    pub(crate) partitions: Vec<u32>,
    /// Read as a member of this group: partitions are shared with its other members, and offsets are committed. --from,
    /// earliest or latest, applies to partitions without a committed offset
    #[arg(short, short_alias = 'G', long, value_name = "GROUP")]
    pub(crate) group: Option<String>,
    /// Read as a worker of this share group: workers share each partition, and each printed record is accepted. The
    /// settings of the group decide the start and the isolation level. On a cluster, each exit may cost some unprinted
    /// jobs an attempt. A pipe takes more jobs than its reader may handle, so use --count instead of `head`
    #[arg(long, value_name = "GROUP", conflicts_with_all = ["group", "partitions", "isolation", "rack"])]
    pub(crate) queue: Option<String>,
    /// With read_committed, skip aborted records, and end or wait before the first open transaction
    #[arg(long, value_name = "LEVEL", default_value = "read_committed", value_parser = isolation())]
    pub(crate) isolation: IsolationLevel,
    /// Exit after this many records
    #[arg(short = 'n', short_alias = 'c', long, value_name = "N")]
    pub(crate) count: Option<u64>,
    /// Exit when no record arrives for this long, like 500 or 5s; exits 1 if --count was not reached
    #[arg(long, value_name = "MS", value_parser = parse_ms)]
    pub(crate) timeout_ms: Option<u64>,
    /// How to print a record: value, key-value, json, or a format string
    #[arg(short, long, default_value = "value", allow_hyphen_values = true)]
    pub(crate) format: String,
    /// Print these fields before the value, separated by commas
    #[arg(long, value_name = "FIELD", value_delimiter = ',')]
    pub(crate) print: Vec<Field>,
    /// Text between the fields; without other fields, prints the key before the value [default: a tab]
    #[arg(short = 'K', long, value_name = "TEXT", allow_hyphen_values = true, value_parser = parse_separator)]
    pub(crate) key_separator: Option<Bytes>,
    /// Text after each record [default: a newline]
    #[arg(short = 'D', long, value_name = "TEXT", allow_hyphen_values = true, value_parser = parse_separator)]
    pub(crate) record_separator: Option<Bytes>,
    /// Text for a null key or value [default: nothing; with --print or on a terminal, a null value is (tombstone)]
    #[arg(long, value_name = "TEXT")]
    pub(crate) null: Option<String>,
    /// Print keys and values in Avro, Protobuf or JSON Schema as JSON, with the schemas of this registry
    #[arg(long, value_name = "URL")]
    pub(crate) schema_registry: Option<String>,
    /// Read at the replicas in this rack, if they are in sync
    #[arg(long, value_name = "RACK")]
    pub(crate) rack: Option<String>,
    /// Do not say why the command waits for records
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
        self.from.unwrap_or(if self.stop().is_some() { Position::EARLIEST } else { Position::END })
    }

    /// Returns the position at which reading stops, if there is one.
    pub(crate) fn stop(&self) -> Option<Position> {
        self.until.or((self.until_end || self.last.is_some()).then_some(Position::END))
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
