//! The command line of `ouzel debug`. This module only parses.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use crate::connect::AdminArgs;

/// `ouzel debug ...`.
#[derive(Debug, Subcommand)]
pub(crate) enum DebugCommand {
    /// Write the state of all nodes and of this host into one archive, without secrets and without records
    #[command(after_help = "\
The archive has the names of topics, groups, users and hosts. Its problems.txt lists the parts that are missing, as of a
node that is down. The exit code is 0 if the archive was written.

Examples:
  ouzel debug bundle
  ouzel debug bundle --admin 10.0.0.7:9191 --log node-0.log --output report.tar.gz
  ouzel debug bundle --data-dir /var/lib/ouzel --config /etc/ouzel/ouzel.toml    on the host of a stopped node")]
    Bundle(BundleArgs),
}

/// `ouzel debug bundle`.
#[derive(Debug, Args)]
pub(crate) struct BundleArgs {
    /// The archive to write [default: ./ouzel-debug-TIME.tar.gz]
    #[arg(short, long, value_name = "FILE")]
    pub(crate) output: Option<PathBuf>,
    /// Add the last 8 MiB of this log, may be repeated [default: the journal of the systemd unit on this host]
    #[arg(long = "log", value_name = "FILE")]
    pub(crate) logs: Vec<PathBuf>,
    /// Add the output of `ouzel inspect` for this data directory
    #[arg(long, value_name = "DIR")]
    pub(crate) data_dir: Option<PathBuf>,
    /// Add the output of `ouzel config` for this file of settings
    #[arg(long, env = "OUZEL_CONFIG", value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) port: AdminArgs,
}
