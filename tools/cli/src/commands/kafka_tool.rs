//! `ouzel kafka-tool`: the hidden command behind `kafka-topics` and the other tools of Kafka in the image. It has their
//! options, output and exit codes, as far as health checks and scripts need them. Runs on the CLI's main thread.

mod bootstrap;
mod cluster;
mod configs;
mod consumer;
mod producer;
mod properties;
mod topics;
mod translation;

use std::ffi::{OsStr, OsString};

use anyhow::{Result, bail};
use clap::Parser;
use clap::error::ErrorKind;

use crate::connect::block_on;
use crate::logging::{self, LogFormat};
use crate::output::print_line;

/// The name of the command.
pub(crate) const COMMAND: &str = "kafka-tool";

/// Tools that have no translation, and the commands that replace them.
const UNTRANSLATED: [(&str, &str); 3] = [
    ("kafka-acls", "`ouzel acl`"),
    ("kafka-consumer-groups", "`ouzel group`"),
    ("kafka-metadata-quorum", "`ouzel health`"),
];

/// Kafka's tools, translated to the commands of ouzel
#[derive(Parser)]
#[command(version, propagate_version = true, infer_long_args = true, args_override_self = true)]
pub(crate) enum Tool {
    /// List, create, describe and delete topics
    KafkaTopics(topics::TopicsArgs),
    /// Describe and change settings, quotas and SCRAM users
    KafkaConfigs(configs::ConfigsArgs),
    /// List the brokers and their API versions
    KafkaBrokerApiVersions(bootstrap::BootstrapArgs),
    /// Print the cluster id
    #[command(subcommand)]
    KafkaCluster(cluster::ClusterCommand),
    /// Send each line of stdin as a record
    KafkaConsoleProducer(producer::ProducerArgs),
    /// Print records, one per line
    KafkaConsoleConsumer(consumer::ConsumerArgs),
    /// Wait for brokers
    #[command(subcommand)]
    Cub(cluster::CubCommand),
}

/// Runs a tool. The words start with [`COMMAND`].
pub(crate) fn run(words: &[OsString]) -> Result<()> {
    let name = words.get(1).and_then(|name| name.to_str()).unwrap_or(COMMAND);
    // These two use argparse rather than jopt-simple, so `-cfile` is a short option with its value.
    let is_argparse = ["cub", "kafka-cluster"].contains(&name);
    let words = words.iter().map(|word| if is_argparse { word.clone() } else { with_two_dashes(word) });
    let tool = match Tool::try_parse_from(words) {
        Ok(tool) => tool,
        Err(error) => return explain_usage(name, &error),
    };
    logging::install(None, LogFormat::Text, false)?;
    match tool {
        Tool::KafkaTopics(args) => block_on(topics::run(&args)),
        Tool::KafkaConfigs(args) => block_on(configs::run(&args)),
        Tool::KafkaBrokerApiVersions(args) => block_on(cluster::print_api_versions(&args)),
        Tool::KafkaCluster(cluster::ClusterCommand::ClusterId(args)) => block_on(cluster::print_id(&args)),
        Tool::KafkaConsoleProducer(args) => producer::run(&args),
        Tool::KafkaConsoleConsumer(args) => consumer::run(&args),
        Tool::Cub(cluster::CubCommand::KafkaReady(args)) => block_on(cluster::wait_for_brokers(&args)),
    }
}

/// Turns `-topic` into `--topic`, because Kafka's option parser accepts both. Leaves negative numbers and our short
/// options alone.
fn with_two_dashes(word: &OsStr) -> OsString {
    let Some(rest) = word.to_str().and_then(|text| text.strip_prefix('-')) else { return word.to_owned() };
    let name = rest.split('=').next().unwrap_or_default();
    let is_long_option = name.starts_with(|letter: char| letter.is_ascii_lowercase())
        && name.bytes().all(|byte| byte.is_ascii_lowercase() || b"-._".contains(&byte))
        && !["b", "c", "h"].contains(&name);
    if is_long_option { format!("--{rest}").into() } else { word.to_owned() }
}

/// Prints the help or the version. For an invalid command line, fails with the name of ouzel's own command.
fn explain_usage(tool: &str, error: &clap::Error) -> Result<()> {
    if let Some((_, command)) = UNTRANSLATED.iter().find(|(name, _)| *name == tool) {
        bail!("this image does not include {tool}; run it from a Kafka image, or use {command}");
    }

    let text = error.to_string();
    let problem = match error.kind() {
        ErrorKind::DisplayHelp | ErrorKind::DisplayVersion => return print_line(text.trim_end()),
        ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand => "a subcommand is missing",
        _ => text.trim_start_matches("error: ").split("\n\n").next().unwrap_or_default(),
    };
    let problem = problem.split_whitespace().collect::<Vec<_>>().join(" ");
    let command = match tool {
        "kafka-topics" => "`ouzel topic`",
        "kafka-configs" => "`ouzel topic alter`, `ouzel cluster config`, `ouzel user` or `ouzel quota`",
        "kafka-broker-api-versions" | "cub" => "`ouzel health`",
        "kafka-cluster" => "`ouzel cluster`",
        "kafka-console-producer" => "`ouzel produce`",
        "kafka-console-consumer" => "`ouzel consume`",
        _ => bail!("{problem}; see `ouzel kafka-tool --help` and `ouzel --help`"),
    };
    bail!("{problem}; ouzel's {tool} supports only the options in `{tool} --help`, so use {command} for anything else")
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    #[test]
    fn the_options_of_the_tools_are_consistent() {
        super::Tool::command().debug_assert();
    }
}
