//! The flags of `ouzel backup`. This module only parses.

use std::path::PathBuf;

use clap::{ArgGroup, Args, Subcommand};
use ouzel_protocol::ClusterId;
use ouzel_protocol::units::parse_ms;
use ouzel_remote::BackupSelector;
use ouzel_toolkit::flags::parse_pair;

use crate::bucket::BucketArgs;
use crate::confirm::ConfirmArgs;
use crate::connect::AdminArgs;
use crate::units::{parse_cluster_id, parse_time, parse_timestamp_ms};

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

const RESTORE_EXAMPLES: &str = "\
Examples:
  ouzel backup restore --topic orders                               bring back a deleted topic
  ouzel backup restore --topic orders --replace                     if a client has created it again
  ouzel backup restore --topic orders --as orders-old --backup 42   next to the existing one
  ouzel backup restore --from s3://acme/ouzel --data-dir /var/lib/ouzel --token-file token

This command reads the bucket directly, so it needs the bucket's credentials. If it is interrupted, run it again and it \
continues where it stopped.";

const DELETE_EXAMPLES: &str = "\
Examples:
  ouzel backup delete 41 42 --from s3://acme/ouzel
  ouzel backup delete --before 2026-01-31T08:00:00Z --from s3://acme/ouzel --yes

This command changes the bucket directly, so it needs the bucket's credentials rather than a cluster login. A cloud \
bucket must be named with --from. The cluster deletes the records that only these backups needed during its next \
cleanup.";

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
    /// Reads every record in the backup, and exits with 0 only if there are no problems. With the cluster token, it
    /// also checks that nobody has changed the backup's metadata or its list of pieces.
    #[command(after_help = VERIFY_EXAMPLES)]
    Verify(VerifyArgs),
    /// Restore one topic into a running cluster, or a whole cluster into an empty data directory
    #[command(after_help = RESTORE_EXAMPLES)]
    Restore(Box<RestoreArgs>),
    /// Delete backups before they expire
    #[command(after_help = DELETE_EXAMPLES)]
    Delete(DeleteArgs),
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
    /// With --from, this is required if the bucket has backups of more than one cluster.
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
    /// Number of the backup, or a time that selects the last one up to then [default: the latest]
    #[arg(long, value_name = "NUMBER|TIME", value_parser = parse_selector)]
    pub(crate) backup: Option<BackupSelector>,
    /// Only check each chunk's footer, without reading its records
    #[arg(long)]
    pub(crate) quick: bool,
    #[command(flatten)]
    pub(crate) source: SourceArgs,
}

/// `ouzel backup restore`.
#[derive(Debug, Args)]
#[command(group(ArgGroup::new("target").required(true)))]
pub(crate) struct RestoreArgs {
    /// Restore this topic into the running cluster, with its original offsets
    ///
    /// Uses the latest backup that has the topic, unless you pass --backup. Applications can keep running: they see the
    /// topic once it is complete, and their groups continue from their positions in the backup.
    #[arg(long, value_name = "NAME", group = "target", conflicts_with_all = ["without_users", "verify"])]
    pub(crate) topic: Option<String>,
    /// Give the restored topic another name
    #[arg(long = "as", value_name = "NAME", conflicts_with = "data_dir")]
    pub(crate) new_name: Option<String>,
    /// If the topic exists, keep its records under another name and put the restored topic in its place
    ///
    /// Uses the latest backup that has an earlier topic with this name. To take a topic back to an earlier state of its
    /// own, choose that state with --backup.
    #[arg(long, conflicts_with = "data_dir")]
    pub(crate) replace: bool,
    /// Restore the positions of groups and queues, even under another name or from another cluster
    #[arg(long, conflicts_with = "data_dir")]
    pub(crate) groups: bool,
    /// Leave all groups and queues alone, so that they have no position in the restored topic
    #[arg(long, conflicts_with_all = ["data_dir", "groups"])]
    pub(crate) no_groups: bool,
    /// How long running consumers have to give up their old partitions before the topic becomes visible
    #[arg(long, value_name = "DURATION", value_parser = parse_ms, default_value = "30s", conflicts_with = "data_dir")]
    pub(crate) wait_for_groups: u64,
    /// Override a setting of the restored topic, such as retention.ms=-1 (can be repeated)
    #[arg(long, value_name = "KEY=VALUE", value_parser = parse_pair, conflicts_with = "data_dir")]
    pub(crate) config: Vec<(String, String)>,
    /// Number of replicas of the restored topic [default: as in the backup]
    #[arg(long, value_name = "N", conflicts_with = "data_dir")]
    pub(crate) replication_factor: Option<u16>,
    /// Restore the topic even though the backup was made with another token or none, so that yours cannot authenticate
    /// it
    #[arg(long, conflicts_with = "data_dir")]
    pub(crate) trust_backup: bool,
    /// Restore the whole cluster into this empty directory, as the first node of a new cluster
    #[arg(long, value_name = "DIR", group = "target")]
    pub(crate) data_dir: Option<PathBuf>,
    /// Id of the restored node [default: 0]
    #[arg(long, value_name = "ID", value_parser = clap::value_parser!(u32).range(..1 << 31), conflicts_with = "topic")]
    pub(crate) node_id: Option<u32>,
    /// Finish without the records of any objects that are missing or damaged
    #[arg(long)]
    pub(crate) accept_loss: bool,
    #[command(flatten)]
    pub(crate) confirm: ConfirmArgs,
    #[command(flatten)]
    pub(crate) options: RestoreOptions,
    #[command(flatten)]
    pub(crate) source: SourceArgs,
}

/// The flags that `ouzel backup restore` shares with `ouzel cluster recover --from URL`.
#[derive(Debug, Args)]
pub(crate) struct RestoreOptions {
    /// Number of the backup, or a time that selects the last one up to then [default: the latest]
    #[arg(long, value_name = "NUMBER|TIME", value_parser = parse_selector)]
    pub(crate) backup: Option<BackupSelector>,
    /// Leave out the users, ACLs and quotas, for example because the backup's token is lost
    #[arg(long)]
    pub(crate) without_users: bool,
    /// Read all tiered records to find damaged ones, instead of only checking that their objects exist
    #[arg(long)]
    pub(crate) verify: bool,
    /// How long to keep retrying a request while the bucket is unavailable
    #[arg(long, value_name = "DURATION", value_parser = parse_ms, default_value = "10m")]
    pub(crate) retry_for: u64,
}

/// `ouzel backup delete`.
#[derive(Debug, Args)]
#[command(group(ArgGroup::new("backups").required(true)))]
pub(crate) struct DeleteArgs {
    /// Numbers of the backups, as `ouzel backup list` shows them
    #[arg(value_name = "NUMBER", group = "backups")]
    pub(crate) numbers: Vec<u64>,
    /// Delete all backups that were taken before this time
    #[arg(long, value_name = "TIME", value_parser = parse_time, group = "backups")]
    pub(crate) before: Option<i64>,
    #[command(flatten)]
    pub(crate) confirm: ConfirmArgs,
    #[command(flatten)]
    pub(crate) source: SourceArgs,
}

fn parse_selector(text: &str) -> Result<BackupSelector, &'static str> {
    if let Ok(number) = text.parse() {
        return Ok(BackupSelector::Number(number));
    }
    parse_timestamp_ms(text).map(BackupSelector::Until).ok_or("expected a number, or a time like 2026-01-31T08:00:00Z")
}
