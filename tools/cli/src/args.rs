//! The command line: subcommands, flags, defaults and examples. This module only parses; others run the commands. Runs
//! on the CLI's main thread before anything else.

use std::ffi::OsString;
use std::path::PathBuf;

use clap::builder::TypedValueParser;
use clap::{Args, Parser, Subcommand, ValueEnum};
use ouzel_bench::args::{BenchCommand, acks, codec, parse_pair};
use ouzel_client::{Acks, Codec};

use crate::cluster_args::{AdminArgs, ClusterCommand};
use crate::group_args::GroupCommand;
use crate::units::parse_timestamp_ms;

const EXAMPLES: &str = "\
Examples:
  ouzel serve --data-dir ./ouzel-data                     start a broker
  ouzel topic create orders --partitions 6                create a topic
  seq 1 1000 | ouzel produce orders                       a record for each line
  ouzel consume orders --from earliest --count 1000       a line for each record
  ouzel group describe billing                            show members, assignment and lag
  ouzel cluster try                                       three nodes on this host
  ouzel top                                               watch the broker live
  ouzel bench e2e --embedded --records 1000000            benchmark a temporary broker
  ouzel inspect --verify ./ouzel-data                     read a data directory offline
  ouzel doctor --data-dir ./ouzel-data                    check this host
  ouzel config --explain                                  explain every setting and its default

Every command takes --json; streaming commands, like `consume`, print one object per line.
Exit code 0 means that the whole command succeeded.";

/// The whole command line.
#[derive(Debug, Parser)]
#[command(
    name = "ouzel",
    version,
    about = "A Kafka-compatible event-streaming broker: durable on every acknowledgement"
)]
#[command(after_help = EXAMPLES, propagate_version = true, max_term_width = 110)]
pub(crate) struct Cli {
    #[command(subcommand)]
    pub(crate) command: Command,
    #[command(flatten)]
    pub(crate) global: GlobalArgs,
}

/// The brokers that a command asks.
#[derive(Clone, Debug, Args)]
pub(crate) struct BrokerArgs {
    /// Bootstrap brokers with their native ports, separated by commas
    #[arg(long, global = true, env = "OUZEL_BOOTSTRAP", default_value = "127.0.0.1:9192", value_name = "HOST:PORT")]
    pub(crate) bootstrap: String,
}

/// Flags that are valid after any subcommand.
#[derive(Clone, Debug, Args)]
pub(crate) struct GlobalArgs {
    /// Print JSON instead of text
    #[arg(long, global = true)]
    pub(crate) json: bool,
    /// Log level for stderr: error, warn, info, debug, trace, or per module like `info,ouzel_storage=debug`
    #[arg(long, global = true, env = "OUZEL_LOG", value_name = "LEVEL")]
    pub(crate) log_level: Option<String>,
}

/// Moves `--bootstrap` from before the command to after it. Scripts write the flag in either place, but clap accepts it
/// only after a command that connects to a broker.
pub(crate) fn bootstrap_behind_command(words: impl IntoIterator<Item = OsString>) -> Vec<OsString> {
    let mut words = words.into_iter();
    let mut line: Vec<OsString> = words.next().into_iter().collect();
    let mut moved = Vec::new();
    while let Some(word) = words.next() {
        let text = word.to_string_lossy().into_owned();
        let target = if text.starts_with("--bootstrap") { &mut moved } else { &mut line };
        target.push(word);
        if text == "--bootstrap" || text == "--log-level" {
            target.extend(words.next());
        } else if !text.starts_with('-') {
            break;
        }
    }
    line.extend(moved);
    line.extend(words);
    line
}

/// The subcommands.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Run a broker
    Serve(ServeArgs),
    /// Create, list, describe, alter and delete topics
    #[command(after_help = "Examples:\n  ouzel topic create orders --partitions 6\n  ouzel topic list")]
    Topic(Asking<TopicCommand>),
    /// List, describe, reset and delete consumer groups
    #[command(after_help = "Examples:\n  ouzel group list\n  ouzel group describe billing")]
    Group(Asking<GroupCommand>),
    /// Show the status of a cluster, or try one on this host
    #[command(subcommand, after_help = "Examples:\n  ouzel cluster status\n  ouzel cluster try")]
    Cluster(ClusterCommand),
    /// Watch shards, topics, groups and connections, live
    Top(TopArgs),
    /// Send lines from stdin, one record each
    Produce(ProduceArgs),
    /// Print records, one line each
    Consume(ConsumeArgs),
    /// Measure and verify a broker
    #[command(
        subcommand,
        after_help = "Examples:\n  ouzel bench produce --embedded --seconds 5\n  ouzel bench verify --rounds 5"
    )]
    Bench(BenchCommand),
    /// Read a data directory or one of its files offline, and check it
    Inspect(InspectArgs),
    /// Print the configuration that `serve` would run with
    Config(ConfigArgs),
    /// Check this host: the durability and speed that a broker can reach, and how to fix problems
    Doctor(DoctorArgs),
    /// Print the completions of a shell
    Completions(CompletionsArgs),
    /// Write the man pages
    Man(ManArgs),
}

/// A command with subcommands that ask a broker.
#[derive(Debug, Args)]
pub(crate) struct Asking<C: Subcommand> {
    #[command(subcommand)]
    pub(crate) command: C,
    #[command(flatten)]
    pub(crate) broker: BrokerArgs,
}

/// `ouzel serve`.
#[derive(Clone, Debug, Default, Args)]
#[command(after_help = "\
Precedence: flags, then OUZEL_* variables (OUZEL_DATA_DIR, OUZEL_MEMORY_BYTES_MAX, ...), then the file, then defaults.
`ouzel config --explain` lists every key. Port 0 picks a free port.

Examples:
  ouzel serve --data-dir /var/lib/ouzel --shards 4
  ouzel serve --native 0.0.0.0:9192 --set journal.bytes.max=1GiB
  ouzel serve --advertise broker.example                  clients on other hosts; listens on every address
  ouzel serve --advertise a.lan --peer 0.0.0.0:9492       the first node of a cluster
  ouzel serve --advertise b.lan --node-id 1 --join a.lan  a further node
  ouzel serve --config /etc/ouzel/ouzel.toml
  ouzel doctor --data-dir /var/lib/ouzel                  before the first start")]
pub(crate) struct ServeArgs {
    #[command(flatten)]
    pub(crate) settings: SettingArgs,
    /// Start without acknowledged records that are damaged in the journal; the log names each lost range. Also lets an
    /// empty data directory replace a node that has the only replica of a partition
    #[arg(long)]
    pub(crate) accept_loss: bool,
    /// Keep the replicas of a data directory that was moved while its node was stopped; never for a backup
    #[arg(long)]
    pub(crate) moved: bool,
    /// Stop when stdin is closed: for programs that start a broker and must not leave it behind
    #[arg(long, hide = true)]
    pub(crate) stop_with_stdin: bool,
    /// Let the kernel kill the broker when this parent process ends, even while the broker starts or is frozen
    #[arg(long, hide = true, value_name = "PID")]
    pub(crate) die_with: Option<u32>,
}

/// The settings of a broker, as flags.
#[derive(Clone, Debug, Default, Args)]
pub(crate) struct SettingArgs {
    /// Where the broker keeps its data [default: ./ouzel-data]
    #[arg(long, value_name = "DIR")]
    pub(crate) data_dir: Option<PathBuf>,
    /// Address of the Kafka listener [default: 127.0.0.1:9092]
    #[arg(long, value_name = "HOST:PORT")]
    pub(crate) kafka: Option<String>,
    /// Address of the native listener [default: 127.0.0.1:9192]
    #[arg(long, value_name = "HOST:PORT")]
    pub(crate) native: Option<String>,
    /// Address of the admin listener [default: 127.0.0.1:9191]
    #[arg(long, value_name = "HOST:PORT")]
    pub(crate) admin: Option<String>,
    /// Host advertised to clients, behind a published port, NAT or a load balancer; a port applies to Kafka clients
    #[arg(long, value_name = "HOST[:PORT]")]
    pub(crate) advertise: Option<String>,
    /// Number of this node, unique in its cluster; required with --join [default: 0]
    #[arg(long, value_name = "N")]
    pub(crate) node_id: Option<String>,
    /// Address for other nodes; without --join, founds a cluster [default with --join: port 9492 of the native address]
    #[arg(long, value_name = "HOST:PORT")]
    pub(crate) peer: Option<String>,
    /// Join the cluster of these nodes: their --peer addresses, separated by commas
    #[arg(long, value_name = "HOST[:PORT]")]
    pub(crate) join: Option<String>,
    /// Rack or zone of this node; replicas are placed in different ones if possible
    #[arg(long, value_name = "NAME")]
    pub(crate) rack: Option<String>,
    /// Number of shards, one thread and one core each [default: the number of cores]
    #[arg(long, value_name = "N")]
    pub(crate) shards: Option<String>,
    /// Executor of a shard: own (io_uring if allowed, else epoll), io_uring, epoll, glommio if built in [default: own]
    #[arg(long, value_name = "NAME")]
    pub(crate) executor: Option<String>,
    /// TOML file with settings
    #[arg(long, env = "OUZEL_CONFIG", value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
    /// Any other setting by its key
    #[arg(long = "set", value_name = "KEY=VALUE", value_parser = parse_pair)]
    pub(crate) set: Vec<(String, String)>,
}

/// `ouzel topic ...`.
#[derive(Debug, Subcommand)]
pub(crate) enum TopicCommand {
    /// List all topics
    #[command(after_help = "Example:\n  ouzel topic list --json")]
    List,
    /// Create a topic
    #[command(after_help = "Examples:\n  ouzel topic create orders --partitions 6\n  \
                            ouzel topic create clicks --config ouzel.durability=written")]
    Create(TopicCreateArgs),
    /// Show partitions, leaders, replicas, offsets, bytes and configuration of a topic
    #[command(after_help = "Example:\n  ouzel topic describe orders --json")]
    Describe(TopicNameArgs),
    /// Add partitions or change the configuration of a topic
    #[command(after_help = "Examples:\n  ouzel topic alter orders --partitions 12\n  \
                            ouzel topic alter orders --config ouzel.durability=written\n  \
                            ouzel topic alter orders --config ouzel.durability=      back to the default")]
    Alter(TopicAlterArgs),
    /// Delete a topic and all its records
    #[command(after_help = "Example:\n  ouzel topic delete orders")]
    Delete(TopicDeleteArgs),
}

/// `ouzel top`.
#[derive(Debug, Args)]
#[command(after_help = "\
Keys: 1-4 or Tab choose a list, arrows and PgUp/PgDn move, s sorts by the next column, / filters, p pauses, ? explains, q quits.
If stdout is not a terminal, or with --json, it prints once and exits. NO_COLOR turns colours off.

Examples:
  ouzel top
  ouzel top --admin 10.0.0.7:9191 --interval-ms 5000
  ouzel top --once --json | jq .produce_p99_ms")]
pub(crate) struct TopArgs {
    #[command(flatten)]
    pub(crate) port: AdminArgs,
    /// Time between two samples; rates are computed over this interval
    #[arg(long, default_value_t = 1_000, value_name = "MS", value_parser = clap::value_parser!(u64).range(100..))]
    pub(crate) interval_ms: u64,
    /// Take two samples, print everything as text, and exit
    #[arg(long)]
    pub(crate) once: bool,
}

/// The name of a topic.
#[derive(Debug, Args)]
pub(crate) struct TopicNameArgs {
    /// Name of the topic
    #[arg(value_name = "TOPIC")]
    pub(crate) topic: String,
}

/// `ouzel topic delete`.
#[derive(Debug, Args)]
pub(crate) struct TopicDeleteArgs {
    /// Name of the topic
    #[arg(value_name = "TOPIC")]
    pub(crate) topic: String,
    /// Delete even an internal topic, with all groups and offsets in it
    #[arg(long)]
    pub(crate) force: bool,
}

/// `ouzel topic create`.
#[derive(Debug, Args)]
pub(crate) struct TopicCreateArgs {
    /// Name of the topic: 1 to 249 of letters, digits, `.`, `_` and `-`
    #[arg(value_name = "TOPIC")]
    pub(crate) topic: String,
    /// Number of partitions [default: the broker's]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) partitions: Option<u32>,
    /// Number of replicas of each partition: 1, 3 or 5 [default: 3, or 1 with fewer than three nodes]
    #[arg(long, value_name = "R", value_parser = clap::value_parser!(u16).range(1..))]
    pub(crate) replication_factor: Option<u16>,
    /// Configuration of the topic, may be repeated: ouzel.durability (disk, written), ouzel.flush.interval.ms,
    /// segment.bytes, max.message.bytes, message.timestamp.type (CreateTime, LogAppendTime), and Kafka's other keys;
    /// `ouzel topic describe` shows every key
    #[arg(long = "config", value_name = "KEY=VALUE", value_parser = parse_pair)]
    pub(crate) configs: Vec<(String, String)>,
    /// Succeed if the topic already exists
    #[arg(long)]
    pub(crate) if_not_exists: bool,
}

/// `ouzel topic alter`.
#[derive(Debug, Args)]
#[command(group = clap::ArgGroup::new("change").required(true).multiple(true).args(["partitions", "configs"]))]
pub(crate) struct TopicAlterArgs {
    /// Name of the topic
    #[arg(value_name = "TOPIC")]
    pub(crate) topic: String,
    /// New number of partitions; it can only grow
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) partitions: Option<u32>,
    /// Configuration to change, may be repeated; an empty value restores the default
    #[arg(long = "config", value_name = "KEY=VALUE", value_parser = parse_pair)]
    pub(crate) configs: Vec<(String, String)>,
}

/// `ouzel produce`.
#[derive(Debug, Args)]
#[command(after_help = "Exits 0 only when every line was acknowledged.\n\nExamples:\n  \
                        seq 1 100000 | ouzel produce orders\n  \
                        printf 'k1:a\\nk2:b\\n' | ouzel produce orders --key-separator :\n  \
                        ouzel produce logs --compression zstd < app.log")]
pub(crate) struct ProduceArgs {
    /// Name of the topic
    #[arg(value_name = "TOPIC")]
    pub(crate) topic: String,
    /// Text that separates key and value in a line; without it the whole line is the value
    #[arg(long, value_name = "TEXT", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    pub(crate) key_separator: Option<String>,
    /// Codec of the batches
    #[arg(long, value_name = "CODEC", default_value = "none", value_parser = codec())]
    pub(crate) compression: Codec,
    /// Which acknowledgement to wait for
    #[arg(long, default_value = "all", value_parser = acks().try_map(|name| name.parse::<Acks>()))]
    pub(crate) acks: Acks,
    /// Send everything to this partition
    #[arg(long, value_name = "P")]
    pub(crate) partition: Option<u32>,
    /// Disable idempotence: a line may be stored twice if its response is lost
    #[arg(long)]
    pub(crate) no_idempotence: bool,
    #[command(flatten)]
    pub(crate) broker: BrokerArgs,
}

/// Start position of a consumer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FromArg {
    /// The first record that the partition keeps.
    Earliest,
    /// The next record that is written.
    Latest,
    /// An offset; needs a partition.
    Offset(u64),
    /// The first record at or after this time, in milliseconds since 1970.
    Timestamp(i64),
}

/// How `consume` prints a record.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub(crate) enum FormatArg {
    /// The value
    #[default]
    Value,
    /// Key, tab, value
    KeyValue,
    /// One JSON object a line: topic, partition, offset, timestamp, key, value, headers
    Json,
}

/// `ouzel consume`.
#[derive(Debug, Args)]
#[command(after_help = "By default, starts at the latest record and follows until Ctrl-C.\n\nExamples:\n  \
                        ouzel consume orders --from earliest --count 100\n  \
                        ouzel consume orders --partition 2 --from 4711 --format json\n  \
                        ouzel consume orders --from 2026-01-01T00:00:00Z --timeout-ms 5000\n  \
                        ouzel consume orders --group billing --from earliest")]
pub(crate) struct ConsumeArgs {
    /// Name of the topic
    #[arg(value_name = "TOPIC")]
    pub(crate) topic: String,
    /// Where to start: earliest, latest, an offset (with --partition), or a time like 2026-01-01T00:00:00Z
    #[arg(long, default_value = "latest", value_name = "POSITION", value_parser = parse_from)]
    pub(crate) from: FromArg,
    /// Read only this partition
    #[arg(long, value_name = "P", conflicts_with = "group")]
    pub(crate) partition: Option<u32>,
    /// Read as a member of this group: partitions are shared with its other members, and offsets are committed. --from,
    /// earliest or latest, applies to partitions without a committed offset
    #[arg(long, value_name = "GROUP")]
    pub(crate) group: Option<String>,
    /// Exit after this many records
    #[arg(long, value_name = "N")]
    pub(crate) count: Option<u64>,
    /// Exit when no record arrives for this long; exits 1 if --count was not reached
    #[arg(long, value_name = "MS")]
    pub(crate) timeout_ms: Option<u64>,
    /// How to print a record
    #[arg(long, value_enum, default_value_t)]
    pub(crate) format: FormatArg,
    #[command(flatten)]
    pub(crate) broker: BrokerArgs,
}

/// `ouzel inspect`.
#[derive(Debug, Args)]
#[command(after_help = "Reads only; the broker may be running or stopped.\n\nExamples:\n  \
                        ouzel inspect ./ouzel-data\n  \
                        ouzel inspect --verify ./ouzel-data\n  \
                        ouzel inspect ./ouzel-data/journals/0000000000000001-0000/00000000.journal")]
pub(crate) struct InspectArgs {
    /// A data directory, a directory in it, or one file: journal, checkpoint, segment, check, index, metadata log
    #[arg(value_name = "FILE|DIR")]
    pub(crate) path: PathBuf,
    /// Check every checksum; exits 1 on damage and names file and offset
    #[arg(long)]
    pub(crate) verify: bool,
}

/// `ouzel config`.
#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  ouzel config\n  ouzel config --explain\n  ouzel config --config /etc/ouzel/ouzel.toml --json"
)]
pub(crate) struct ConfigArgs {
    #[command(flatten)]
    pub(crate) settings: SettingArgs,
    /// Explain every setting: meaning, unit, range, default and the reason for the default
    #[arg(long)]
    pub(crate) explain: bool,
}

/// `ouzel doctor`.
#[derive(Debug, Args)]
#[command(after_help = "\
Takes about a second and leaves nothing behind; the data directory need not exist yet. Takes the flags of `serve`, and
checks the host for that broker. Exit code 0 if a broker can start here, 1 if a finding is blocking.

Examples:
  ouzel doctor --data-dir /var/lib/ouzel
  ouzel doctor --config /etc/ouzel/ouzel.toml --long
  ouzel doctor --data-dir /var/lib/ouzel --json")]
pub(crate) struct DoctorArgs {
    #[command(flatten)]
    pub(crate) settings: SettingArgs,
    /// Measure for half a minute, in a file of 512 MiB, to exceed caches that make a device look faster than it is
    #[arg(long)]
    pub(crate) long: bool,
}

/// `ouzel completions`.
#[derive(Debug, Args)]
#[command(after_help = "The Debian package includes them.\n\nExamples:\n  \
                        ouzel completions bash > ~/.local/share/bash-completion/completions/ouzel\n  \
                        ouzel completions zsh > ~/.zfunc/_ouzel\n  \
                        ouzel completions fish > ~/.config/fish/completions/ouzel.fish")]
pub(crate) struct CompletionsArgs {
    /// Shell to print completions for
    #[arg(value_enum, value_name = "SHELL")]
    pub(crate) shell: clap_complete::Shell,
}

/// `ouzel man`.
#[derive(Debug, Args)]
#[command(after_help = "One page for each command, in section 1. The Debian package includes them.\n\nExamples:\n  \
                        ouzel man ~/.local/share/man/man1\n  \
                        ouzel man /tmp/man && man -l /tmp/man/ouzel-serve.1")]
pub(crate) struct ManArgs {
    /// Output directory; created if it is missing
    #[arg(value_name = "DIR")]
    pub(crate) dir: PathBuf,
}

fn parse_from(text: &str) -> Result<FromArg, String> {
    match text {
        "earliest" => return Ok(FromArg::Earliest),
        "latest" => return Ok(FromArg::Latest),
        _ => {}
    }
    if let Ok(offset) = text.parse() {
        return Ok(FromArg::Offset(offset));
    }
    parse_timestamp_ms(text).map(FromArg::Timestamp).ok_or_else(|| {
        format!("`{text}` is neither earliest, latest, an offset nor a time like 2026-01-01T00:00:00Z (RFC 3339)")
    })
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;

    #[test]
    fn the_command_tree_is_consistent() {
        Cli::command().debug_assert();
    }

    #[test]
    fn the_help_of_every_command_has_an_example_of_it() {
        fn walk(command: &clap::Command, path: &str) {
            let help = command.get_after_help().map(ToString::to_string).unwrap_or_default();
            let name = format!("{path}{}", command.get_name());
            assert!(help.contains("Example") && help.contains(&name), "`{name} --help` has no example of it: {help}");
            for sub in command.get_subcommands().filter(|sub| sub.get_name() != "help") {
                walk(sub, &format!("{name} "));
            }
        }
        walk(&Cli::command(), "");
    }

    #[test]
    fn bootstrap_is_taken_by_commands_that_ask_a_broker_and_refused_by_others() {
        let parsed = |words: &[&str], flags: &[&str]| Cli::try_parse_from([&["ouzel"], words, flags].concat()).is_ok();
        for words in [
            &["topic", "describe", "orders"][..],
            &["topic", "list"],
            &["group", "list"],
            &["produce", "orders"],
            &["consume", "orders"],
            &["bench", "produce"],
            &["bench", "consume"],
            &["bench", "e2e"],
            &["bench", "hold", "--kind", "idle"],
        ] {
            assert!(parsed(words, &["--bootstrap", "h:1", "--json"]), "{words:?}");
        }
        for words in [
            &["serve"][..],
            &["top"],
            &["cluster", "status"],
            &["inspect", "D"],
            &["config"],
            &["doctor"],
            &["bench", "verify"],
            &["bench", "produce", "--embedded"],
            &["completions", "bash"],
            &["man", "D"],
        ] {
            assert!(parsed(words, &["--json"]) && !parsed(words, &["--bootstrap", "h:1"]), "{words:?}");
        }
    }

    #[test]
    fn a_command_finds_its_broker_by_flag_before_or_after_its_subcommand() {
        for words in [
            &["topic", "--bootstrap", "h:1", "list"][..],
            &["topic", "list", "--bootstrap", "h:1"],
            &["--bootstrap", "h:1", "topic", "list"],
            &["--log-level", "info", "--bootstrap=h:1", "--json", "topic", "list"],
        ] {
            let line = bootstrap_behind_command([&["ouzel"], words].concat().into_iter().map(OsString::from));
            let cli = Cli::try_parse_from(line).expect("a command");
            assert!(matches!(cli.command, Command::Topic(asking) if asking.broker.bootstrap == "h:1"));
        }
    }

    #[test]
    fn a_position_is_a_word_an_offset_or_a_time() {
        assert_eq!(parse_from("earliest"), Ok(FromArg::Earliest));
        assert_eq!(parse_from("17"), Ok(FromArg::Offset(17)));
        assert_eq!(parse_from("1970-01-01T00:00:02Z"), Ok(FromArg::Timestamp(2000)));
        assert!(parse_from("yesterday").is_err());
        assert!(parse_from("-1").is_err());
    }

    #[test]
    fn altering_nothing_is_refused() {
        assert!(Cli::try_parse_from(["ouzel", "topic", "alter", "orders"]).is_err());
        assert!(Cli::try_parse_from(["ouzel", "topic", "alter", "orders", "--partitions", "3"]).is_ok());
    }
}
