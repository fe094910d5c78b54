//! The command line: subcommands, flags, defaults and examples. This module only parses; others run the commands. Runs
//! on the CLI's main thread before anything else.

use std::ffi::OsString;
use std::path::PathBuf;

use clap::{Args, CommandFactory, FromArgMatches, Parser, Subcommand};
use ouzel_toolkit::flags::parse_pair;

use crate::commands::bench::BenchArgs;
use crate::commands::cluster::args::{AdminArgs, ClusterCommand};
use crate::commands::consume::args::{ConsumeArgs, ProduceArgs};
use crate::commands::debug::args::DebugCommand;
use crate::commands::group::args::GroupCommand;
use crate::commands::health::HealthArgs;
use crate::commands::migration::MigrationCommand;
use crate::commands::profile::ProfileCommand;
use crate::commands::security::args::{
    AclCommand, QuotaCommand, SecurityCommand, TokenCommand, UserCommand, long_login_user,
};
use crate::commands::topic::args::TopicCommand;
use crate::commands::transaction::args::TransactionCommand;
use crate::logging::LogFormat;
use crate::login::LoginArgs;
use crate::profile::{Port, Target};

const EXAMPLES: &str = "\
Examples:
  ouzel serve --data-dir ./ouzel-data                     start a broker
  ouzel topic create orders --partitions 6                create a topic
  seq 1 1000 | ouzel produce orders                       a record for each line
  ouzel consume orders --from earliest --count 1000       a line for each record
  ouzel group describe billing                            show members, assignment and lag
  ouzel cluster try                                       three nodes on this host
  ouzel token create > token                              the secret that secures a cluster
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

impl Cli {
    /// Parses the arguments of the process.
    pub(crate) fn from_words(words: &[OsString]) -> Result<Cli, clap::Error> {
        let words = bootstrap_behind_command(words.to_vec());
        Cli::from_arg_matches(&with_negative_values(Cli::command()).try_get_matches_from(words)?)
    }
}

/// Makes `-5` after a flag the value of that flag, so that an error names the flag and its legal values.
fn with_negative_values(command: clap::Command) -> clap::Command {
    let takes_value = |flag: &clap::Arg| !flag.is_positional() && flag.get_action().takes_values();
    let command = command.mut_args(|flag| if takes_value(&flag) { flag.allow_negative_numbers(true) } else { flag });
    command.mut_subcommands(with_negative_values)
}

/// The brokers that a command asks.
#[derive(Clone, Debug, Args)]
pub(crate) struct BrokerArgs {
    /// Brokers with their Kafka or native ports, separated by commas; a host alone has the port 9092 [env:
    /// OUZEL_BOOTSTRAP] [default: the profile in use, or 127.0.0.1:9192]
    #[arg(short, long, global = true, value_name = "HOST:PORT")]
    pub(crate) bootstrap: Option<String>,
    /// Take the brokers and the login from this profile [env: OUZEL_PROFILE]
    #[arg(long, global = true, value_name = "PROFILE")]
    pub(crate) profile: Option<String>,
    #[command(flatten)]
    pub(crate) login: LoginArgs,
}

impl BrokerArgs {
    pub(crate) fn target(&self) -> anyhow::Result<Target> {
        Port::BOOTSTRAP.choose(self.bootstrap.as_deref(), self.profile.as_deref(), &self.login)
    }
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
    /// Form of the log; with json, each line is an object, also an error and the ready line of a broker
    #[arg(long, global = true, env = "OUZEL_LOG_FORMAT", value_name = "FORMAT", default_value = "text")]
    pub(crate) log_format: LogFormat,
}

/// Moves `--bootstrap` and `--profile` from before the command to after it. Scripts write these flags in either place,
/// but clap accepts them only after a command that connects to a broker.
pub(crate) fn bootstrap_behind_command(words: impl IntoIterator<Item = OsString>) -> Vec<OsString> {
    let mut words = words.into_iter();
    let mut line: Vec<OsString> = words.next().into_iter().collect();
    let mut moved = Vec::new();
    while let Some(word) = words.next() {
        let text = word.to_string_lossy().into_owned();
        let is_moved = matches!(text.split('=').next(), Some("--bootstrap" | "-b" | "--profile"));
        let target = if is_moved { &mut moved } else { &mut line };
        target.push(word);
        if (is_moved && !text.contains('=')) || matches!(&*text, "--log-level" | "--log-format") {
            target.extend(words.next());
        } else if !text.starts_with('-') && !matches!(&*text, "bench" | "cluster" | "security" | "profile" | "debug") {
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
    Topic(BrokerCommand<TopicCommand>),
    /// List, describe, reset and delete consumer groups
    #[command(after_help = "Examples:\n  ouzel group list\n  ouzel group describe billing")]
    Group(BrokerCommand<GroupCommand>),
    /// List, describe and abort transactions
    #[command(after_help = "Examples:\n  ouzel transaction list --older-than 5m\n  ouzel transaction abort billing-0")]
    Transaction(BrokerCommand<TransactionCommand>),
    /// Show the status and the settings of a cluster, or try one on this host
    #[command(subcommand, after_help = "Examples:\n  ouzel cluster status\n  ouzel cluster try")]
    Cluster(ClusterCommand),
    /// Create or rotate the cluster token, or print its certificate authority
    #[command(subcommand, after_help = "Examples:\n  ouzel token create > token\n  ouzel token authority token")]
    Token(TokenCommand),
    /// Create, list and delete users, and change their passwords
    #[command(after_help = "Examples:\n  ouzel user create alice > alice.pass\n  ouzel user list")]
    User(BrokerCommand<UserCommand>),
    /// Add, list and delete the permissions of users
    #[command(
        after_help = "Examples:\n  ouzel acl add --user alice --preset producer --topic orders\n  ouzel acl list"
    )]
    #[command(mut_arg("login_user", long_login_user))]
    Acl(BrokerCommand<AclCommand>),
    /// Limit the traffic of users and client ids
    #[command(after_help = "Examples:\n  ouzel quota set --user alice --produce 10MiB\n  ouzel quota list")]
    #[command(mut_arg("login_user", long_login_user))]
    Quota(BrokerCommand<QuotaCommand>),
    /// Show whether a cluster is secure, or make a running one secure
    #[command(subcommand, after_help = "Examples:\n  ouzel security status\n  ouzel security enforce")]
    Security(SecurityCommand),
    /// Exit with 0 if a node is ready: a health check that needs no shell
    Health(HealthArgs),
    /// Prove that a switch from a Kafka cluster loses nothing
    #[command(after_help = "Example:\n  ouzel migration check --source kafka.lan:9092 --bootstrap ouzel.lan:9092")]
    Migration(BrokerCommand<MigrationCommand>),
    /// Watch shards, topics, groups and connections, live
    Top(TopArgs),
    /// Send lines from stdin, one record each
    Produce(ProduceArgs),
    /// Print records, one line each
    Consume(ConsumeArgs),
    /// Keep the addresses and logins of clusters under names, or export them for other clients
    #[command(subcommand, after_help = "Examples:\n  ouzel profile set prod -b a.lan:9092\n  ouzel profile use prod")]
    Profile(ProfileCommand),
    /// Measure and verify a broker
    #[command(after_help = "Examples:\n  ouzel bench run --target ouzel=a.lan:9092 --target kafka=b.lan:9092\n  \
                            ouzel bench produce --embedded --seconds 5\n  ouzel bench verify --rounds 5")]
    Bench(BenchArgs),
    /// Read a data directory or one of its files offline, and check it
    Inspect(InspectArgs),
    /// Print the configuration that `serve` would run with
    Config(ConfigArgs),
    /// Check this host: the durability and speed that a broker can reach, and how to fix problems
    Doctor(DoctorArgs),
    /// Collect the state of a cluster for a bug report
    #[command(subcommand, after_help = "Example:\n  ouzel debug bundle")]
    Debug(DebugCommand),
    /// Print the version of this binary, and its feature level
    #[command(after_help = "Examples:\n  ouzel version\n  ouzel version --json")]
    Version,
    /// Print the completions of a shell
    Completions(CompletionsArgs),
    /// Write the man pages
    Man(ManArgs),
}

/// A command with subcommands that ask a broker.
#[derive(Debug, Args)]
pub(crate) struct BrokerCommand<C: Subcommand> {
    #[command(subcommand)]
    pub(crate) command: C,
    #[command(flatten)]
    pub(crate) broker: BrokerArgs,
}

/// `ouzel serve`.
#[derive(Clone, Debug, Default, Args)]
#[command(after_help = "\
Precedence: flags, then OUZEL_* variables (OUZEL_DATA_DIR, OUZEL_MEMORY_BYTES_MAX, ...), then the KAFKA_* variables of
Kafka's images, then the file, then defaults.
`ouzel config --explain` lists every key. Port 0 picks a free port.

Examples:
  ouzel serve --data-dir /var/lib/ouzel --shards 4
  ouzel serve --set journal.bytes.max=1GiB
  ouzel serve --advertise broker.example --secure         clients on other hosts, with TLS and logins
  ouzel serve --advertise broker.example --insecure       without them: only on a trusted network
  ouzel serve --advertise b --node-id 1 --join a,b,c --token-file token
                                                          a cluster node; one list and token for all
  ouzel serve --topics orders:6,prices:3:1:compact        create these topics if they are missing
  ouzel serve --config /etc/ouzel/ouzel.toml
  ouzel serve --config server.properties --insecure       the settings of a Kafka broker
  ouzel doctor --data-dir /var/lib/ouzel                  before the first start")]
pub(crate) struct ServeArgs {
    #[command(flatten)]
    pub(crate) settings: SettingArgs,
    /// Start without acknowledged records that are damaged in the journal; the log names each lost range. In a cluster,
    /// only partitions with one replica need it. Also lets an empty, copied or old data directory replace a node that
    /// has the only replica of a partition
    #[arg(long)]
    pub(crate) accept_loss: bool,
    /// Keep the replicas of a data directory that was moved while its node was stopped; never for a backup
    #[arg(long)]
    pub(crate) moved: bool,
    /// Treat the data directory as a copy, because it is from a snapshot of the disk. If all nodes of a cluster have
    /// copies, they restore the cluster; otherwise this node joins as a new member. Give it for one start only
    #[arg(long, conflicts_with = "moved")]
    pub(crate) restored: bool,
    /// File outside of the data directory that remembers it; the start is refused if the data are gone, as on a missing
    /// mount
    #[arg(long, value_name = "FILE")]
    pub(crate) data_dir_marker: Option<PathBuf>,
    /// Stop when stdin is closed: for programs that start a broker and must not leave it behind
    #[arg(long, hide = true)]
    pub(crate) stop_with_stdin: bool,
    /// Let the kernel kill the broker when this parent process ends, even while the broker starts or is frozen
    #[arg(long, hide = true, value_name = "PID")]
    pub(crate) die_with: Option<u32>,
    /// Break one rule on purpose, to see a test fail; a release build does not have this flag
    #[cfg(debug_assertions)]
    #[arg(long, hide = true, value_name = "NAME")]
    pub(crate) mutation: Option<ouzel_protocol::mutation::Mutation>,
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
    /// Address for other nodes [default with --join: port 9492 of the native address]
    #[arg(long, value_name = "HOST:PORT")]
    pub(crate) peer: Option<String>,
    /// All nodes of the cluster, the same list on each: their --advertise hosts, with the --peer port unless it is 9492
    #[arg(long, value_name = "HOST[:PORT]")]
    pub(crate) join: Option<String>,
    /// Rack or zone of this node; replicas are placed in different ones if possible
    #[arg(long, value_name = "NAME")]
    pub(crate) rack: Option<String>,
    /// Topics to create if they are missing, separated by commas, like orders:6 or prices:3:1:retention.ms=1d
    #[arg(long, value_name = "TOPICS")]
    pub(crate) topics: Option<String>,
    /// Number of shards, one thread and one core each [default: the number of cores]
    #[arg(long, value_name = "N")]
    pub(crate) shards: Option<String>,
    /// Executor of a shard: own (io_uring if allowed, else epoll), io_uring, epoll, glommio [default: own]
    #[arg(long, value_name = "NAME")]
    pub(crate) executor: Option<String>,
    /// File of the cluster token, the same on all nodes: turns on TLS, logins and ACLs [env: OUZEL_TOKEN_FILE]
    #[arg(long, value_name = "FILE")]
    pub(crate) token_file: Option<String>,
    /// Turn on TLS, logins and ACLs on a single node, with a token that the first start writes into the data directory
    #[arg(long)]
    pub(crate) secure: bool,
    /// Listen to other hosts without a token: everybody who reaches the node may do everything [env: OUZEL_INSECURE=1]
    #[arg(long)]
    pub(crate) insecure: bool,
    /// TOML file with settings, or Kafka's file if the name ends in .properties
    #[arg(long, env = "OUZEL_CONFIG", value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
    /// Any other setting by its key
    #[arg(long = "set", value_name = "KEY=VALUE", value_parser = parse_pair)]
    pub(crate) set: Vec<(String, String)>,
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
    /// Print the sound records of a segment, or of the directory of a partition or a journal, as lines of JSON
    #[arg(long, conflicts_with = "verify")]
    pub(crate) records: bool,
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

#[cfg(test)]
mod tests {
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
            &["bench", "run"],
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
            assert!(matches!(cli.command, Command::Topic(asking) if asking.broker.bootstrap.as_deref() == Some("h:1")));
        }
    }

    #[test]
    fn altering_nothing_is_refused() {
        assert!(Cli::try_parse_from(["ouzel", "topic", "alter", "orders"]).is_err());
        assert!(Cli::try_parse_from(["ouzel", "topic", "alter", "orders", "--partitions", "3"]).is_ok());
    }
}
