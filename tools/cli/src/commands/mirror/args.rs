//! The flags of `ouzel mirror`.

use std::net::SocketAddr;
use std::path::PathBuf;

use clap::{ArgGroup, Args, Subcommand};
use ouzel_mirror::Selection;
use ouzel_protocol::units::{parse_bytes, parse_ms};

use crate::commands::migration::SourceArgs;
use crate::confirm::ConfirmArgs;

/// `ouzel mirror ...`.
#[derive(Debug, Subcommand)]
pub(crate) enum MirrorCommand {
    /// Copy topics and groups from another cluster at the same offsets, and keep following it
    #[command(after_help = "\
Each topic of the source becomes a read-only mirror here. The copier keeps no state of its own, so you can stop it at \
any time, or run two.

Examples:
  ouzel mirror run --source kafka.lan:9092 --bootstrap ouzel.lan:9092
  ouzel mirror run --source-profile kafka --topic 'orders*' --rate 50MiB --access
  ouzel mirror run --source-profile standby --profile main --adopt")]
    Run(Box<RunArgs>),
    /// Show the lag of each mirror, and exit with 1 if anything would block its promotion
    #[command(after_help = "\
Shows what the copier has last reported, so it needs no access to the source.

Examples:
  ouzel mirror status
  ouzel mirror status --topic 'orders*' --json")]
    Status(StatusArgs),
    /// Make mirrors writable, once they have everything that their source has
    #[command(after_help = "\
Compares all records while the source may still be in use, waits until it is idle, copies the rest and the groups, and \
only then promotes the topics. If it is interrupted, just run it again.

Examples:
  ouzel mirror promote --source-profile kafka --topic 'orders*' --dry-run
  ouzel mirror promote --source-profile kafka --topic '*' --wait 30m
  ouzel mirror promote --topic '*' --accept-loss")]
    Promote(Box<PromoteArgs>),
}

/// `ouzel mirror run`.
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("from").required(true).multiple(true).args(["source", "source_profile"]))]
pub(crate) struct RunArgs {
    #[command(flatten)]
    pub(super) source: SourceArgs,
    /// Also copy ACLs and quotas, except for ACLs on the cluster
    #[arg(long)]
    pub(super) access: bool,
    #[command(flatten)]
    pub(super) schemas: SourceRegistryArgs,
    /// Turn topics here back into mirrors of the topics that were promoted from them, without copying them again
    #[arg(long)]
    pub(super) adopt: bool,
    /// Copy at most this many bytes per second, such as 50MiB
    #[arg(long, value_name = "SIZE", value_parser = parse_rate)]
    pub(super) rate: Option<u64>,
    /// Serve the copier's Prometheus metrics at this address
    #[arg(long, value_name = "IP:PORT")]
    pub(super) metrics: Option<SocketAddr>,
    /// Break one rule on purpose, to see a test fail; a release build does not have this flag
    #[cfg(debug_assertions)]
    #[arg(long, hide = true, value_name = "NAME")]
    pub(super) mutation: Option<ouzel_protocol::mutation::Mutation>,
    #[command(flatten)]
    pub(super) selection: Selection,
}

/// `ouzel mirror status`.
#[derive(Debug, Args)]
pub(crate) struct StatusArgs {
    /// Only this topic, may be repeated; a trailing * is a wildcard
    #[arg(long = "topic", short = 't', value_name = "TOPIC")]
    pub(super) topics: Vec<String>,
}

/// `ouzel mirror promote`.
#[derive(Debug, Args)]
#[command(
    group = ArgGroup::new("from").required(true).multiple(true).args(["source", "source_profile", "accept_loss"]),
    mut_arg("topic", |topic| topic.required(true)),
)]
pub(crate) struct PromoteArgs {
    #[command(flatten)]
    pub(super) source: SourceArgs,
    /// Promote without the source, and do without whatever has not been copied yet
    #[arg(long, conflicts_with_all = ["source", "source_profile", "schemas"])]
    pub(super) accept_loss: bool,
    /// Only show the plan
    #[arg(long)]
    pub(super) dry_run: bool,
    /// How long to wait for the source to become idle, after the comparison
    #[arg(long = "wait", value_name = "TIME", default_value = "60s", value_parser = parse_ms)]
    pub(super) wait_ms: u64,
    /// Only compare the last record of each partition, instead of reading everything from both clusters; compacted topics
    /// are still read
    #[arg(long)]
    pub(super) tail_only: bool,
    #[command(flatten)]
    pub(super) schemas: SourceRegistryArgs,
    #[command(flatten)]
    pub(super) confirm: ConfirmArgs,
    #[command(flatten)]
    pub(super) selection: Selection,
}

/// The source's schema registry.
#[derive(Debug, Args)]
pub(super) struct SourceRegistryArgs {
    /// Also copy the schemas of the registry at this URL, with their ids
    #[arg(long = "schemas", id = "schemas", value_name = "URL")]
    pub(super) url: Option<String>,
    /// Trust this CA for the registry of --schemas
    #[arg(long = "schemas-ca-file", id = "schemas_ca_file", value_name = "FILE", requires = "schemas")]
    pub(super) ca_file: Option<PathBuf>,
}

fn parse_rate(text: &str) -> Result<u64, String> {
    let rate = parse_bytes(text)?;
    if rate == 0 { Err("the rate must be above 0".to_owned()) } else { Ok(rate) }
}
