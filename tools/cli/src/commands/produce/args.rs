//! The command line of `ouzel produce`. Short flags are those of kcat and rpk. This module only parses.

use std::path::PathBuf;

use bytes::Bytes;
use clap::builder::{NonEmptyStringValueParser, TypedValueParser};
use clap::{ArgGroup, Args, ValueEnum};
use ouzel_client::{Acks, Codec};
use ouzel_protocol::units::parse_ms;
use ouzel_toolkit::flags::{acks, codec};

use crate::connect::BrokerArgs;
use crate::escapes::parse_separator;
use crate::registry::VersionChoice;

const SCHEMAS: &str = "Schemas";

/// `ouzel produce`.
#[derive(Debug, Args)]
#[command(after_help = r"Exits with 0 only if every record was acknowledged.
Separators support the escapes \n, \t, \r, \0, \xNN and \\.

Examples:
  seq 1 100000 | ouzel produce orders
  printf 'k1:a\nk2:b\n' | ouzel produce orders --key-separator :
  echo tea | ouzel produce orders -k alice -H source=shop -v
  ouzel produce orders --key alice --tombstone
  ouzel produce pictures --file logo.png
  ouzel produce orders --encode < orders.jsonl
  ouzel produce orders --transactional-id import < orders.txt
  ouzel consume orders -e --format json | ouzel produce orders-copy --format json
  ouzel produce logs --compression zstd < app.log")]
pub(crate) struct ProduceArgs {
    /// Topic to write to
    #[arg(value_name = "TOPIC", required_unless_present = "topic")]
    name: Option<String>,
    /// Alternative to the TOPIC argument
    #[arg(short, long, value_name = "TOPIC", conflicts_with = "name")]
    topic: Option<String>,
    /// Read each line as a JSON record instead of a plain value
    ///
    /// Use json to replay the output of `ouzel consume --format json` with its keys, values, headers, timestamps and
    /// partitions. If that output came from a dead letter topic, use dead-letters to send each job back to its original
    /// partition with a new timestamp. Unless you need to select or edit the letters, `ouzel queue redrive` is easier.
    #[arg(short, long, value_name = "FORMAT")]
    #[arg(conflicts_with_all = ["key", "key_separator", "files", "tombstone", "empty_as_tombstone"])]
    pub(crate) format: Option<InputFormat>,
    /// Partition by key, ignoring the partitions in the JSON input
    #[arg(long, requires = "format", conflicts_with = "partition")]
    pub(crate) repartition: bool,
    /// Key to use for every record
    #[arg(short, long, conflicts_with = "key_separator")]
    pub(crate) key: Option<String>,
    /// Split each line into a key and a value at this separator
    #[arg(short = 'K', long, value_name = "TEXT", allow_hyphen_values = true, value_parser = parse_separator)]
    pub(crate) key_separator: Option<Bytes>,
    /// Separator between records [default: newline]
    #[arg(short = 'D', long, value_name = "TEXT", allow_hyphen_values = true, value_parser = parse_separator)]
    pub(crate) record_separator: Option<Bytes>,
    /// Header to add to every record (can be repeated)
    ///
    /// NAME:VALUE also works, and a name on its own gets a null value.
    #[arg(short = 'H', long = "header", value_name = "NAME=VALUE")]
    pub(crate) headers: Vec<String>,
    /// Send a whole file as one record; use - for stdin (can be repeated)
    #[arg(long = "file", value_name = "FILE", conflicts_with_all = ["key_separator", "record_separator"])]
    pub(crate) files: Vec<PathBuf>,
    /// Send a single tombstone for --key instead of reading stdin
    #[arg(long, requires = "key", conflicts_with_all = ["files", "key_separator", "record_separator"])]
    pub(crate) tombstone: bool,
    /// Send each empty value as a tombstone
    #[arg(short = 'Z', long)]
    pub(crate) empty_as_tombstone: bool,
    /// Compression codec
    #[arg(short = 'z', long, value_name = "CODEC", default_value = "none", value_parser = codec())]
    pub(crate) compression: Codec,
    /// Which acknowledgement to wait for
    #[arg(long, default_value = "all", value_parser = acks().try_map(|name| name.parse::<Acks>()))]
    pub(crate) acks: Acks,
    /// Send everything to this partition
    ///
    /// By default, the key decides the partition. Records without a key move to another partition after each full
    /// batch (at most 64 KiB), so use this flag or --key if a long input must keep its order.
    #[arg(short, long, value_name = "P")]
    pub(crate) partition: Option<u32>,
    /// Disable idempotence, so a retry may write a record twice
    #[arg(long)]
    pub(crate) no_idempotence: bool,
    /// Send all records in a single transaction with this id
    ///
    /// Commits at the end of the input, and aborts on an error or a signal. Any other producer with the same id is
    /// fenced.
    #[arg(long, value_name = "ID", conflicts_with = "no_idempotence", value_parser = NonEmptyStringValueParser::new())]
    pub(crate) transactional_id: Option<String>,
    /// How long the transaction can stay open, in milliseconds or with a unit, such as 30s or 10m
    #[arg(long = "transaction-timeout", value_name = "TIME", default_value = "60s", value_parser = parse_ms)]
    #[arg(requires = "transactional_id")]
    pub(crate) transaction_timeout_ms: u64,
    /// Print each record's partition and offset once it is acknowledged
    #[arg(short, long)]
    pub(crate) verbose: bool,
    /// Do not print a summary to stderr
    #[arg(short, long)]
    pub(crate) quiet: bool,
    #[command(flatten)]
    pub(crate) schemas: Box<EncodeArgs>,
    #[command(flatten)]
    pub(crate) broker: BrokerArgs,
}

impl ProduceArgs {
    pub(crate) fn topic(&self) -> &str {
        self.name.as_ref().or(self.topic.as_ref()).expect("clap requires one of the two")
    }
}

/// The flags that choose the schemas of keys and values.
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("encoding").multiple(true))]
pub(crate) struct EncodeArgs {
    /// Read each value as JSON, and encode it with an Avro, Protobuf or JSON schema from the registry
    #[arg(long, group = "encoding", help_heading = SCHEMAS)]
    pub(crate) encode: bool,
    /// Subject that has the schema for values [default: TOPIC-value]
    #[arg(long, value_name = "SUBJECT", requires = "encode", help_heading = SCHEMAS)]
    pub(crate) subject: Option<String>,
    /// Version of that subject [default: latest]
    #[arg(long, value_name = "VERSION", requires = "encode", help_heading = SCHEMAS)]
    pub(crate) schema_version: Option<VersionChoice>,
    /// Protobuf message for values [default: the first one in the schema]
    #[arg(long, value_name = "NAME", requires = "encode", help_heading = SCHEMAS)]
    pub(crate) message: Option<String>,
    /// Read each key as JSON, and encode it with a schema from the registry
    #[arg(long, group = "encoding", help_heading = SCHEMAS)]
    pub(crate) encode_key: bool,
    /// Subject that has the schema for keys [default: TOPIC-key]
    #[arg(long, value_name = "SUBJECT", requires = "encode_key", help_heading = SCHEMAS)]
    pub(crate) key_subject: Option<String>,
    /// Version of that subject [default: latest]
    #[arg(long, value_name = "VERSION", requires = "encode_key", help_heading = SCHEMAS)]
    pub(crate) key_schema_version: Option<VersionChoice>,
    /// Protobuf message for keys [default: the first one in the schema]
    #[arg(long, value_name = "NAME", requires = "encode_key", help_heading = SCHEMAS)]
    pub(crate) key_message: Option<String>,
    /// Use the registry at this URL instead of the cluster's [env for its login: OUZEL_REGISTRY_USER,
    /// OUZEL_REGISTRY_PASSWORD]
    #[arg(long, value_name = "URL", requires = "encoding", help_heading = SCHEMAS)]
    pub(crate) schema_registry: Option<String>,
    /// Also trust the CAs in this PEM file for that URL
    #[arg(long, value_name = "FILE", requires = "schema_registry", help_heading = SCHEMAS)]
    pub(crate) registry_ca_file: Option<PathBuf>,
}

impl EncodeArgs {
    /// Returns the names of the parts of a record that are encoded.
    pub(crate) fn encoded_fields(&self) -> &'static [&'static str] {
        match (self.encode_key, self.encode) {
            (true, true) => &["key", "value"],
            (true, false) => &["key"],
            (false, true) => &["value"],
            (false, false) => &[],
        }
    }
}

/// The form of a line, if it is not the value itself.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum InputFormat {
    Json,
    DeadLetters,
}
