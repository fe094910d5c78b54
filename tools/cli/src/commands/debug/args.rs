//! The command line of `ouzel debug`. This module only parses.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use crate::connect::AdminArgs;

/// `ouzel debug ...`.
#[derive(Debug, Subcommand)]
pub(crate) enum DebugCommand {
    /// Collect diagnostics from every node and this host into one archive, without secrets or records
    #[command(after_help = "\
The archive contains the names of your topics, groups, users and hosts. Anything that could not be collected, for \
example because a node is down, is listed in problems.txt. Exits with 0 as long as the archive was written.

Examples:
  ouzel debug bundle
  ouzel debug bundle -b 10.0.0.7 --log node-0.log --output report.tar.gz
  ouzel debug bundle --data-dir /var/lib/ouzel --config /etc/ouzel/ouzel.toml    on the host of a stopped node")]
    Bundle(BundleArgs),
}

/// `ouzel debug bundle`.
#[derive(Debug, Args)]
pub(crate) struct BundleArgs {
    /// The archive to write [default: ./ouzel-debug-TIME.tar.gz]
    #[arg(short, long, value_name = "FILE")]
    pub(crate) output: Option<PathBuf>,
    /// Include the last 8 MiB of this log file, may be repeated [default: ouzel's systemd journal on this host]
    #[arg(long = "log", value_name = "FILE")]
    pub(crate) logs: Vec<PathBuf>,
    /// Include the output of `ouzel inspect` for this data directory
    #[arg(long, value_name = "DIR")]
    pub(crate) data_dir: Option<PathBuf>,
    /// Include the output of `ouzel config` for this configuration file
    #[arg(long, env = "OUZEL_CONFIG", value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) port: AdminArgs,
}
