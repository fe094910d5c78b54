//! The command line of `ouzel produce`. Short flags are those of kcat and rpk. This module only parses.

use std::path::PathBuf;

use bytes::Bytes;
use clap::builder::{NonEmptyStringValueParser, TypedValueParser};
use clap::{Args, ValueEnum};
use ouzel_client::{Acks, Codec};
use ouzel_protocol::units::parse_ms;
use ouzel_toolkit::flags::{acks, codec};

use crate::connect::BrokerArgs;
use crate::escapes::parse_separator;

/// `ouzel produce`.
#[derive(Debug, Args)]
#[command(after_help = r"Exits 0 only when every record was acknowledged. Separators take \n, \t, \r, \0, \xNN and \\.

Examples:
  seq 1 100000 | ouzel produce orders
  printf 'k1:a\nk2:b\n' | ouzel produce orders --key-separator :
  echo tea | ouzel produce orders -k alice -H source=shop -v
  ouzel produce orders --key alice --tombstone
  ouzel produce pictures --file logo.png
  ouzel produce orders --transactional-id import < orders.txt
  ouzel consume orders -e --format json | ouzel produce orders-copy --format json
  ouzel produce logs --compression zstd < app.log")]
pub(crate) struct ProduceArgs {
    /// Name of the topic
    #[arg(value_name = "TOPIC", required_unless_present = "topic")]
    name: Option<String>,
    /// The topic, as a flag
    #[arg(short, long, value_name = "TOPIC", conflicts_with = "name")]
    topic: Option<String>,
    /// With json, each line is a record as `ouzel consume --format json` prints it: key, value, headers, timestamp and
    /// partition. With dead-letters, each such line is a dead letter: its job returns to its partition, with a new
    /// timestamp
    #[arg(short, long, value_name = "FORMAT")]
    #[arg(conflicts_with_all = ["key", "key_separator", "files", "tombstone", "empty_as_tombstone"])]
    pub(crate) format: Option<InputFormat>,
    /// Ignore the partitions in the JSON, for a topic with another number of partitions; the keys decide
    #[arg(long, requires = "format", conflicts_with = "partition")]
    pub(crate) repartition: bool,
    /// Key of every record
    #[arg(short, long, conflicts_with = "key_separator")]
    pub(crate) key: Option<String>,
    /// Text that separates key and value in a line; without it the whole line is the value
    #[arg(short = 'K', long, value_name = "TEXT", allow_hyphen_values = true, value_parser = parse_separator)]
    pub(crate) key_separator: Option<Bytes>,
    /// Text that ends a record [default: a newline]
    #[arg(short = 'D', long, value_name = "TEXT", allow_hyphen_values = true, value_parser = parse_separator)]
    pub(crate) record_separator: Option<Bytes>,
    /// Header of every record, may be repeated; NAME:VALUE works too, and a name alone has a null value
    #[arg(short = 'H', long = "header", value_name = "NAME=VALUE")]
    pub(crate) headers: Vec<String>,
    /// Send this whole file as one record instead of reading lines, may be repeated; - is stdin
    #[arg(long = "file", value_name = "FILE", conflicts_with_all = ["key_separator", "record_separator"])]
    pub(crate) files: Vec<PathBuf>,
    /// Send one tombstone for the key instead of reading lines
    #[arg(long, requires = "key", conflicts_with_all = ["files", "key_separator", "record_separator"])]
    pub(crate) tombstone: bool,
    /// Send each empty value as a tombstone
    #[arg(short = 'Z', long)]
    pub(crate) empty_as_tombstone: bool,
    /// Codec of the batches
    #[arg(short = 'z', long, value_name = "CODEC", default_value = "none", value_parser = codec())]
    pub(crate) compression: Codec,
    /// Which acknowledgement to wait for
    #[arg(long, default_value = "all", value_parser = acks().try_map(|name| name.parse::<Acks>()))]
    pub(crate) acks: Acks,
    /// Send everything to this partition
    #[arg(short, long, value_name = "P")]
    pub(crate) partition: Option<u32>,
    /// Disable idempotence: a line may be stored twice if its response is lost
    #[arg(long)]
    pub(crate) no_idempotence: bool,
    /// Send all records in one transaction: commit at the end of the input, abort at an error or a signal. Fences any
    /// other producer with this id
    #[arg(long, value_name = "ID", conflicts_with = "no_idempotence", value_parser = NonEmptyStringValueParser::new())]
    pub(crate) transactional_id: Option<String>,
    /// Time after its first record at which the broker aborts the transaction, like 30s or 10m; a bare number is
    /// in milliseconds
    #[arg(long = "transaction-timeout", value_name = "TIME", default_value = "60s", value_parser = parse_ms)]
    #[arg(requires = "transactional_id")]
    pub(crate) transaction_timeout_ms: u64,
    /// Print partition and offset of each record when it is acknowledged
    #[arg(short, long)]
    pub(crate) verbose: bool,
    /// Print no summary on stderr
    #[arg(short, long)]
    pub(crate) quiet: bool,
    #[command(flatten)]
    pub(crate) broker: BrokerArgs,
}

impl ProduceArgs {
    pub(crate) fn topic(&self) -> &str {
        self.name.as_ref().or(self.topic.as_ref()).expect("clap requires one of the two")
    }
}

/// The form of a line, if it is not the value itself.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum InputFormat {
    Json,
    DeadLetters,
}
