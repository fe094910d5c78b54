//! The flags of `ouzel backup`. This module only parses.

use clap::{Args, Subcommand};
use ouzel_protocol::ClusterId;

use crate::bucket::BucketArgs;
use crate::connect::AdminArgs;
use crate::units::{parse_cluster_id, parse_time};

const CREATE_EXAMPLES: &str = "\
Examples:
  ouzel backup create
  ouzel backup create --full    after a pack was lost or damaged";

const LIST_EXAMPLES: &str = "\
Examples:
  ouzel backup list
  ouzel backup list --from s3://acme/ouzel    without a running cluster

The command reads the bucket itself, so it needs the bucket's credentials.";

const VERIFY_EXAMPLES: &str = "\
Examples:
  ouzel backup verify
  ouzel backup verify --from s3://acme/ouzel --backup 2026-01-31T08:00:00Z --token-file token

The command reads the bucket itself, so it needs the bucket's credentials. With a token, it also checks that the token \
decrypts the users, ACLs and quotas.";

/// The subcommands of `ouzel backup`.
#[derive(Debug, Subcommand)]
pub(crate) enum BackupCommand {
    /// Make a backup now, and wait until the bucket has it
    #[command(after_help = CREATE_EXAMPLES)]
    Create(CreateArgs),
    /// List the backups in the bucket, the oldest first
    #[command(after_help = LIST_EXAMPLES)]
    List(SourceArgs),
    /// Read a backup with all its records, and exit with 0 if it is intact
    #[command(after_help = VERIFY_EXAMPLES)]
    Verify(VerifyArgs),
}

/// `ouzel backup create`.
#[derive(Debug, Args)]
pub(crate) struct CreateArgs {
    /// Upload all records that are not tiered, even if an earlier backup has them
    #[arg(long)]
    pub(crate) full: bool,
    #[command(flatten)]
    pub(crate) port: AdminArgs,
}

/// The bucket and the cluster whose backups a command reads.
#[derive(Debug, Args)]
pub(crate) struct SourceArgs {
    /// The bucket, as in remote.storage.url [default: that of the running cluster]
    #[arg(long, value_name = "URL")]
    pub(crate) from: Option<String>,
    /// Only the backups of the cluster with this id; with --from, `verify` needs it if several clusters have backups
    /// [default without --from: the running cluster]
    #[arg(long, value_name = "ID", value_parser = parse_cluster_id, allow_hyphen_values = true)]
    pub(crate) cluster: Option<ClusterId>,
    #[command(flatten)]
    pub(crate) bucket: BucketArgs,
    #[command(flatten)]
    pub(crate) port: AdminArgs,
}

/// `ouzel backup verify`.
#[derive(Debug, Args)]
pub(crate) struct VerifyArgs {
    /// The newest backup at or before this time [default: the newest]
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    pub(crate) backup: Option<i64>,
    /// Read only the footer of each chunk, and not its records
    #[arg(long)]
    pub(crate) quick: bool,
    #[command(flatten)]
    pub(crate) source: SourceArgs,
}
