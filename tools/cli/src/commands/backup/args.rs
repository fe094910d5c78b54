//! The flags of `ouzel backup`. This module only parses.

use clap::{Args, Subcommand};
use ouzel_protocol::ClusterId;

use crate::bucket::BucketArgs;
use crate::connect::AdminArgs;
use crate::units::{parse_cluster_id, parse_time};

const CREATE_EXAMPLES: &str = "\
Examples:
  ouzel backup create
  ouzel backup create --full    if an earlier backup is damaged";

const LIST_EXAMPLES: &str = "\
Examples:
  ouzel backup list
  ouzel backup list --from s3://acme/ouzel    without a running cluster

This command reads the bucket directly, so it needs the bucket's credentials.";

const VERIFY_EXAMPLES: &str = "\
Examples:
  ouzel backup verify
  ouzel backup verify --from s3://acme/ouzel --backup 2026-01-31T08:00:00Z --token-file token

This command reads the bucket directly, so it needs the bucket's credentials. With a token, it also checks that the \
token decrypts the users, ACLs and quotas.";

/// The subcommands of `ouzel backup`.
#[derive(Debug, Subcommand)]
pub(crate) enum BackupCommand {
    /// Take a backup now and wait for it to finish
    #[command(after_help = CREATE_EXAMPLES)]
    Create(CreateArgs),
    /// List the backups in the bucket, oldest first
    #[command(after_help = LIST_EXAMPLES)]
    List(SourceArgs),
    /// Check that a backup is intact
    ///
    /// Reads every record in the backup, and exits with 0 only if there are no problems.
    #[command(after_help = VERIFY_EXAMPLES)]
    Verify(VerifyArgs),
}

/// `ouzel backup create`.
#[derive(Debug, Args)]
pub(crate) struct CreateArgs {
    /// Upload all non-tiered records again, instead of reusing earlier backups
    #[arg(long)]
    pub(crate) full: bool,
    #[command(flatten)]
    pub(crate) port: AdminArgs,
}

/// The bucket and the cluster whose backups a command reads.
#[derive(Debug, Args)]
pub(crate) struct SourceArgs {
    /// Bucket URL, in the same format as remote.storage.url [default: the running cluster's bucket]
    #[arg(long, value_name = "URL")]
    pub(crate) from: Option<String>,
    /// Only use this cluster's backups [default: the running cluster, unless you pass --from]
    ///
    /// To verify a backup with --from, this is required if the bucket has backups of more than one cluster.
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
    /// Verify the latest backup taken at or before this time [default: the latest]
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    pub(crate) backup: Option<i64>,
    /// Only check each chunk's footer, without reading its records
    #[arg(long)]
    pub(crate) quick: bool,
    #[command(flatten)]
    pub(crate) source: SourceArgs,
}
