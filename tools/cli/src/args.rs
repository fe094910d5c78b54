//! The root of the command line: the list of commands, and the flags that all of them take. This module only parses.

use std::ffi::OsString;

use clap::{Args, CommandFactory, FromArgMatches, Parser, Subcommand};

use crate::commands::acl::AclCommand;
use crate::commands::backup::args::BackupCommand;
use crate::commands::bench::BenchArgs;
use crate::commands::cluster::args::ClusterCommand;
use crate::commands::completions::CompletionsArgs;
use crate::commands::config::ConfigArgs;
use crate::commands::consume::args::ConsumeArgs;
use crate::commands::debug::args::DebugCommand;
use crate::commands::doctor::DoctorArgs;
use crate::commands::group::args::GroupCommand;
use crate::commands::health::HealthArgs;
use crate::commands::inspect::InspectArgs;
use crate::commands::kubernetes::KubernetesCommand;
use crate::commands::man::ManArgs;
use crate::commands::migration::MigrationCommand;
use crate::commands::mirror::args::MirrorCommand;
use crate::commands::produce::args::ProduceArgs;
use crate::commands::profile::ProfileCommand;
use crate::commands::queue::args::QueueCommand;
use crate::commands::quota::QuotaCommand;
use crate::commands::schema::args::SchemaArgs;
use crate::commands::security::SecurityCommand;
use crate::commands::serve::ServeArgs;
use crate::commands::token::TokenCommand;
use crate::commands::top::TopArgs;
use crate::commands::topic::args::TopicCommand;
use crate::commands::transaction::args::TransactionCommand;
use crate::commands::user::UserCommand;
use crate::connect::{BrokerArgs, KAFKA_BOOTSTRAP_HELP, bootstrap_behind_command};
use crate::logging::LogFormat;
use crate::login::long_login_user;

const EXAMPLES: &str = "\
Examples:
  ouzel serve --data-dir ./ouzel-data                     start a broker
  ouzel topic create orders --partitions 6                create a topic
  seq 1 1000 | ouzel produce orders                       send each line as a record
  ouzel consume orders --from earliest --count 1000       print each record as a line
  ouzel group describe billing                            show members, assignment and lag
  ouzel queue create mail                                 create a job queue with retries
  ouzel schema register orders-value order.avsc           register a schema for a topic's values
  ouzel cluster try                                       run a three-node cluster on this host
  ouzel token create > token                              create a token to secure a cluster
  ouzel top                                               watch the broker live
  ouzel bench                                             benchmark a temporary broker
  ouzel inspect --verify ./ouzel-data                     check a data directory offline
  ouzel doctor --data-dir ./ouzel-data                    check that this host is ready for a broker
  ouzel config --explain                                  explain every setting and its default

Commands connect to the broker on this host, unless you pass -b HOST or use a profile.
Add --help to any command to see its options and examples, or --json to get output for scripts.";

/// The whole command line.
#[derive(Debug, Parser)]
#[command(
    name = "ouzel",
    version,
    about = "A Kafka-compatible event-streaming broker that fsyncs every write before acknowledging it"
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
        Cli::from_arg_matches(&Cli::parser().try_get_matches_from(words)?)
    }

    /// Returns the definition of the command line, as `from_words` uses it.
    pub(crate) fn parser() -> clap::Command {
        with_negative_values(Cli::command())
    }
}

/// Makes `-5` after a flag the value of that flag, so that an error names the flag and its legal values.
fn with_negative_values(command: clap::Command) -> clap::Command {
    let takes_value = |flag: &clap::Arg| !flag.is_positional() && flag.get_action().takes_values();
    let command = command.mut_args(|flag| if takes_value(&flag) { flag.allow_negative_numbers(true) } else { flag });
    command.mut_subcommands(with_negative_values)
}

/// Flags that are valid after any subcommand.
#[derive(Clone, Debug, Args)]
pub(crate) struct GlobalArgs {
    /// Print JSON instead of text (one object per line for streaming commands)
    #[arg(long, global = true)]
    pub(crate) json: bool,
    /// Log level: error, warn, info, debug or trace, or a filter such as `info,ouzel_storage=debug`
    #[arg(long, global = true, env = "OUZEL_LOG", value_name = "LEVEL")]
    pub(crate) log_level: Option<String>,
    /// Log format, which also applies to errors and the broker's ready line
    #[arg(long, global = true, env = "OUZEL_LOG_FORMAT", value_name = "FORMAT", default_value = "text")]
    pub(crate) log_format: LogFormat,
}

/// The subcommands.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Run a broker
    Serve(ServeArgs),
    /// Create, list, describe, alter and delete topics
    #[command(after_help = "Examples:\n  ouzel topic create orders --partitions 6\n  ouzel topic list")]
    Topic(BrokerCommand<TopicCommand>),
    /// Manage consumer groups and share groups
    #[command(after_help = "Examples:\n  ouzel group list\n  ouzel group describe billing")]
    Group(BrokerCommand<GroupCommand>),
    /// Create job queues, run workers and redrive dead letters
    #[command(after_help = "Examples:\n  ouzel queue create mail\n  ouzel queue work mail -- ./send-mail.sh\n  \
                            ouzel queue list")]
    Queue(BrokerCommand<QueueCommand>),
    /// Register, check and copy Avro, Protobuf and JSON schemas
    #[command(after_help = "Examples:\n  ouzel schema register orders-value order.avsc\n  ouzel schema list")]
    #[command(mut_arg("admin", |admin| admin.global(true)))]
    Schema(Box<SchemaArgs>),
    /// List, describe and abort transactions
    #[command(after_help = "Examples:\n  ouzel transaction list --older-than 5m\n  ouzel transaction abort billing-0")]
    Transaction(BrokerCommand<TransactionCommand>),
    /// Monitor and manage a cluster, or try one out on this host
    #[command(subcommand, after_help = "Examples:\n  ouzel cluster status\n  ouzel cluster try")]
    Cluster(ClusterCommand),
    /// Create, verify, restore and delete backups in object storage
    #[command(subcommand, after_help = "Examples:\n  ouzel backup create\n  ouzel backup list\n  ouzel backup verify")]
    Backup(BackupCommand),
    /// Create or rotate the cluster token, or print its CA certificate
    #[command(subcommand, after_help = "Examples:\n  ouzel token create > token\n  ouzel token ca token")]
    Token(TokenCommand),
    /// Manage users and their passwords
    #[command(after_help = "Examples:\n  ouzel user create alice > alice.pass\n  ouzel user list")]
    User(BrokerCommand<UserCommand>),
    /// Manage access control lists (ACLs)
    #[command(
        after_help = "Examples:\n  ouzel acl add --user alice --preset producer --topic orders\n  ouzel acl list"
    )]
    #[command(mut_arg("login_user", long_login_user))]
    Acl(BrokerCommand<AclCommand>),
    /// Manage quotas for users and client ids
    #[command(after_help = "Examples:\n  ouzel quota set --user alice --produce 10MiB\n  ouzel quota list")]
    #[command(mut_arg("login_user", long_login_user))]
    Quota(BrokerCommand<QuotaCommand>),
    /// Check a cluster's security, or enforce TLS and authentication
    #[command(subcommand, after_help = "Examples:\n  ouzel security status\n  ouzel security enforce")]
    Security(SecurityCommand),
    /// Check whether a node is ready, for use in health probes
    Health(HealthArgs),
    /// Follow another cluster at the same offsets, to move from Kafka or to keep a standby
    #[command(after_help = "Example:\n  ouzel mirror run --source kafka.lan:9092 --bootstrap ouzel.lan:9092")]
    #[command(mut_arg("bootstrap", |flag| flag.help(KAFKA_BOOTSTRAP_HELP)))]
    Mirror(BrokerCommand<MirrorCommand>),
    /// Check that it is safe to cut over from a Kafka cluster
    #[command(after_help = "Example:\n  ouzel migration check --source kafka.lan:9092 --bootstrap ouzel.lan:9092")]
    #[command(mut_arg("bootstrap", |flag| flag.help(KAFKA_BOOTSTRAP_HELP)))]
    Migration(BrokerCommand<MigrationCommand>),
    /// Show a live view of shards, topics, groups and connections
    Top(TopArgs),
    /// Write records to a topic, one per line of stdin
    Produce(ProduceArgs),
    /// Read records from topics and print them
    Consume(ConsumeArgs),
    /// Save connection settings as profiles, or export them for other clients
    #[command(subcommand, after_help = "Examples:\n  ouzel profile set prod -b a.lan:9092\n  ouzel profile use prod")]
    Profile(ProfileCommand),
    /// Benchmark ouzel on this machine, or compare it with any Kafka-compatible broker
    Bench(BenchArgs),
    /// Inspect or verify a data directory offline
    Inspect(InspectArgs),
    /// Show the configuration that `ouzel serve` would use
    Config(ConfigArgs),
    /// Check this host for durability and performance problems
    Doctor(DoctorArgs),
    /// Collect diagnostics for a bug report
    #[command(subcommand, after_help = "Example:\n  ouzel debug bundle")]
    Debug(DebugCommand),
    /// Print the version and feature level
    #[command(after_help = "Examples:\n  ouzel version\n  ouzel version --json")]
    Version,
    /// Generate shell completions
    Completions(CompletionsArgs),
    /// Generate man pages
    Man(ManArgs),
    /// Run one of the Helm chart's hooks
    #[command(subcommand, hide = true, after_help = "Example:\n  ouzel kubernetes provision declarations.json")]
    Kubernetes(KubernetesCommand),
}

/// A command with subcommands that ask a broker.
#[derive(Debug, Args)]
pub(crate) struct BrokerCommand<C: Subcommand> {
    #[command(subcommand)]
    pub(crate) command: C,
    #[command(flatten)]
    pub(crate) broker: BrokerArgs,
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
            &["top"],
            &["cluster", "status"],
            &["group", "list"],
            &["schema", "list"],
            &["produce", "orders"],
            &["consume", "orders"],
            &["bench"],
            &["bench", "latency", "reads"],
            &["bench", "produce"],
            &["bench", "consume"],
            &["bench", "e2e"],
            &["bench", "hold", "--kind", "idle"],
        ] {
            assert!(parsed(words, &["--bootstrap", "h:1", "--json"]), "{words:?}");
        }
        for words in [
            &["serve"][..],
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
