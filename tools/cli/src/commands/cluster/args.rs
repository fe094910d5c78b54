//! The command line of `ouzel cluster`. This module only parses.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use ouzel_protocol::ClusterId;
use ouzel_toolkit::flags::parse_pair;

use crate::bucket::BucketArgs;
use crate::commands::backup::args::RestoreOptions;
use crate::confirm::ConfirmArgs;
use crate::connect::{AdminArgs, BrokerArgs};
use crate::logging::parse_level;
use crate::units::parse_cluster_id;

/// `ouzel cluster ...`.
#[derive(Debug, Subcommand)]
pub(crate) enum ClusterCommand {
    /// Show the cluster's health, its nodes and any problems
    ///
    /// Exits with 0 only if the cluster is healthy. Warnings do not affect the exit code.
    #[command(after_help = "Examples:\n  \
                            ouzel cluster status\n  \
                            ouzel cluster status --wait 60\n  \
                            ouzel cluster status -b a.lan --json")]
    Status(StatusArgs),
    /// Show how close the cluster is to its limits, and who is using the most
    #[command(after_help = "Examples:\n  ouzel cluster usage\n  ouzel cluster usage --topics --json")]
    Usage(UsageArgs),
    /// Show each group's lag, in records and in time
    ///
    /// Exits with 1 if the results are incomplete.
    #[command(after_help = "Examples:\n  ouzel cluster lag\n  ouzel cluster lag --json")]
    Lag(AdminArgs),
    /// Show or change cluster-wide settings, such as topic defaults
    ///
    /// If a change would delete records now, this shows how many, and asks for confirmation when run in a terminal. A
    /// duration without a unit is in milliseconds.
    #[command(
        after_help = "Examples:\n  ouzel cluster config\n  ouzel cluster config num.partitions=6 log.retention.ms=3d"
    )]
    Config(ClusterConfigArgs),
    /// Show or change the log level of running nodes
    ///
    /// A change lasts until the node restarts.
    #[command(after_help = "Examples:\n  ouzel cluster log-level\n  ouzel cluster log-level debug --node 2\n  \
                            ouzel cluster log-level info,ouzel_storage=debug\n  ouzel cluster log-level --reset")]
    LogLevel(LogLevelArgs),
    /// Run a small cluster on this host to try out replication and failover
    ///
    /// Each node is a separate process, so you can kill one and watch the others take over. Press Ctrl-C to stop the
    /// cluster. Add --demo to see it at work, with traffic, consumer groups, a queue and backups.
    #[command(after_help = "Examples:\n  ouzel cluster try --demo\n  ouzel cluster try --secure\n  \
                            ouzel cluster try --set log.retention.ms=1h\n  \
                            ouzel cluster try --nodes 5 --data-dir ./five-nodes")]
    Try(TryArgs),
    /// Check that replicas contain the same records
    ///
    /// Exits with 0 only if all replicas could be compared and they agree.
    #[command(after_help = "Examples:\n  \
                            ouzel cluster verify\n  \
                            ouzel cluster verify orders -b a.lan --json\n  \
                            ouzel cluster verify orders --repair")]
    Verify(VerifyArgs),
    /// Move leadership off a node so that you can restart it
    ///
    /// Waits until it is safe to stop the node. The node keeps its replicas, so no data is copied. It stays in
    /// maintenance, even across restarts, until you run this command again with --end.
    #[command(after_help = "Examples:\n  ouzel cluster maintenance 2\n  ouzel cluster maintenance 2 --end")]
    Maintenance(MaintenanceArgs),
    /// Move all partitions off a node
    ///
    /// Waits until the node is empty. It stays in the cluster, but gets no new partitions until you cancel the drain.
    /// If you only want to restart the node, use `ouzel cluster maintenance` instead.
    #[command(after_help = "Examples:\n  ouzel cluster drain 2\n  ouzel cluster drain 2 --cancel")]
    Drain(DepartureArgs),
    /// Drain a node and remove it from the cluster
    ///
    /// This works whether the node is running or dead. A running node exits once it has been removed.
    #[command(after_help = "Examples:\n  ouzel cluster remove 2\n  ouzel cluster remove 2 --no-wait")]
    #[command(visible_alias = "decommission")]
    Remove(DepartureArgs),
    /// Scale down by removing the nodes with the highest ids
    ///
    /// Waits until the nodes have left. Succeeds if there is nothing to remove, so it is safe to run again.
    #[command(after_help = "Example:\n  ouzel cluster shrink --from-id 3")]
    Shrink(ShrinkArgs),
    /// Rebalance partitions across the cluster
    ///
    /// Evens out replicas, leaders, cores, disk usage and traffic, and waits for the moves to finish. The cluster also
    /// does this automatically, unless you set balance.enable=false.
    #[command(after_help = "Examples:\n  ouzel cluster balance --dry-run\n  ouzel cluster balance")]
    Balance(BalanceArgs),
    /// Show how replicas are distributed, and any reassignments in progress
    #[command(after_help = "Examples:\n  ouzel cluster moves\n  ouzel cluster moves --json")]
    Moves(AdminArgs),
    /// Finish a rolling upgrade by raising the feature level
    ///
    /// Run this once every node has the new binary. You cannot downgrade afterwards.
    #[command(after_help = "Example:\n  ouzel cluster upgrade")]
    Upgrade(AdminArgs),
    /// Bring offline partitions back with an unclean leader election
    ///
    /// Each partition continues from its longest replica on a running node, which can lose data. By default, this is a
    /// dry run that shows what would be lost. To go ahead, add --accept-loss and --plan.
    #[command(after_help = "Examples:\n  ouzel cluster rescue 4 5\n  \
                            ouzel cluster rescue 4 5 --accept-loss --plan 1a2b3c4d")]
    Rescue(RescueArgs),
    /// Rebuild a cluster from a backup or from its surviving nodes
    ///
    /// With --from, does the same as `ouzel backup restore --data-dir DIR`.
    ///
    /// Without it, turns the surviving nodes of a cluster that has lost its quorum into a new cluster. Stop all nodes
    /// first. This can lose data, so it is a dry run unless you add --accept-loss.
    #[command(after_help = "Examples:\n  ouzel cluster recover --from s3://acme/ouzel --data-dir /var/lib/ouzel\n  \
                            ouzel cluster recover --data-dir /var/lib/ouzel\n  \
                            ouzel cluster recover --data-dir /mnt/one --data-dir /mnt/two --accept-loss\n  \
                            ouzel cluster recover --data-dir /var/lib/ouzel --save-inventory /tmp/survivors\n  \
                            ouzel cluster recover --data-dir /var/lib/ouzel --inventories /tmp/survivors")]
    Recover(RecoverArgs),
}

/// `ouzel cluster rescue`.
#[derive(Debug, Args)]
pub(crate) struct RescueArgs {
    /// Ids of the permanently lost nodes; omit them if all nodes are running but have damaged disks
    #[arg(value_name = "LOST_NODE", value_delimiter = ',')]
    pub(crate) lost: Vec<u32>,
    /// Accept the loss of records that are not on any running node; only takes effect with --plan
    #[arg(long)]
    pub(crate) accept_loss: bool,
    /// Plan id from the dry run; nothing is rescued if the plan has changed since then
    #[arg(long, value_name = "ID", requires = "accept_loss")]
    pub(crate) plan: Option<String>,
    #[command(flatten)]
    pub(crate) confirm: ConfirmArgs,
    #[command(flatten)]
    pub(crate) port: AdminArgs,
}

/// `ouzel cluster recover`.
#[derive(Debug, Args)]
pub(crate) struct RecoverArgs {
    /// Data directory of a surviving node, or a copy of it (can be repeated)
    ///
    /// With --from, this is the empty directory to restore into.
    #[arg(long, value_name = "DIR", required = true)]
    pub(crate) data_dir: Vec<PathBuf>,
    /// New peer address of the surviving node, if it has changed; pass one per --data-dir
    #[arg(long, value_name = "HOST:PORT", value_parser = peer_address, conflicts_with = "inventories")]
    pub(crate) peer: Vec<(String, u16)>,
    /// Write an inventory of this host's replicas to DIR and exit
    ///
    /// Use this when the survivors are on different hosts. Copy all inventories to every host, then continue with
    /// --inventories.
    #[arg(long, value_name = "DIR", conflicts_with_all = ["inventories", "accept_loss"])]
    pub(crate) save_inventory: Option<PathBuf>,
    /// Directory containing every survivor's inventory; it must have the same files on every host
    #[arg(long, value_name = "DIR")]
    pub(crate) inventories: Option<PathBuf>,
    /// Go ahead with the recovery, and accept the loss of data that is not on any survivor
    ///
    /// With --from, finishes without the records of any packs that are missing or damaged.
    #[arg(long)]
    pub(crate) accept_loss: bool,
    #[command(flatten, next_help_heading = "Restore from a bucket")]
    pub(crate) restore: RestoreArgs,
}

/// The flags of `ouzel cluster recover` for a backup in a bucket.
#[derive(Debug, Args)]
pub(crate) struct RestoreArgs {
    /// Bucket to restore from, in the same format as remote.storage.url; it is never written to
    #[arg(long, value_name = "URL", conflicts_with_all = ["peer", "save_inventory", "inventories"])]
    pub(crate) from: Option<String>,
    /// Id of the cluster to restore; required if the bucket has backups of more than one
    #[arg(long, value_name = "ID", value_parser = parse_cluster_id, allow_hyphen_values = true, requires = "from")]
    pub(crate) cluster: Option<ClusterId>,
    /// Id of the restored node [default: 0]
    #[arg(long, value_name = "ID", value_parser = clap::value_parser!(u32).range(..1 << 31), requires = "from")]
    pub(crate) node_id: Option<u32>,
    /// Token that the cluster used when the backup was taken, if it had one
    #[arg(long, value_name = "FILE", env = "OUZEL_TOKEN_FILE")]
    pub(crate) token_file: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) options: RestoreOptions,
    #[command(flatten)]
    pub(crate) bucket: BucketArgs,
}

fn peer_address(text: &str) -> Result<(String, u16), &'static str> {
    let parts =
        text.rsplit_once(':').and_then(|(host, port)| Some((host.trim_matches(['[', ']']), port.parse().ok()?)));
    parts.map(|(host, port)| (host.to_owned(), port)).ok_or("expected HOST:PORT")
}

/// `ouzel cluster status`.
#[derive(Debug, Args)]
pub(crate) struct StatusArgs {
    #[command(flatten)]
    pub(crate) port: AdminArgs,
    /// Wait up to this long for the cluster to be reachable and healthy
    #[arg(long, default_value_t = 0, value_name = "SECONDS")]
    pub(crate) wait: u32,
}

/// `ouzel cluster usage`.
#[derive(Debug, Args)]
pub(crate) struct UsageArgs {
    #[command(flatten)]
    pub(crate) port: AdminArgs,
    /// List the topics and who each one counts against
    #[arg(long)]
    pub(crate) topics: bool,
}

/// `ouzel cluster config`.
#[derive(Debug, Args)]
pub(crate) struct ClusterConfigArgs {
    /// Settings to change; omit them to list all settings
    ///
    /// A topic setting such as retention.ms sets the default for all topics. Use `KEY=` to undo a change, and `KEY=[]`
    /// for an empty list.
    #[arg(value_name = "KEY=VALUE", value_parser = parse_change)]
    pub(crate) changes: Vec<(String, String)>,
    #[command(flatten)]
    pub(crate) confirm: ConfirmArgs,
    #[command(flatten)]
    pub(crate) broker: BrokerArgs,
}

fn parse_change(text: &str) -> Result<(String, String), String> {
    parse_pair(text).map_err(|error| format!("{error}; for example, `ouzel cluster config retention.ms=3d`"))
}

/// `ouzel cluster log-level`.
#[derive(Debug, Args)]
pub(crate) struct LogLevelArgs {
    /// New level: error, warn, info, debug or trace, or a filter such as `info,ouzel_storage=debug`
    #[arg(value_name = "LEVEL", value_parser = parse_level)]
    pub(crate) level: Option<String>,
    /// Go back to the level that the node started with
    #[arg(long, conflicts_with = "level")]
    pub(crate) reset: bool,
    /// Comma-separated node ids [default: all nodes]
    #[arg(long = "node", value_name = "NODE", value_delimiter = ',')]
    pub(crate) nodes: Vec<u32>,
    #[command(flatten)]
    pub(crate) port: AdminArgs,
}

/// `ouzel cluster verify`.
#[derive(Debug, Args)]
pub(crate) struct VerifyArgs {
    /// Topic to check [default: all topics]
    #[arg(value_name = "TOPIC")]
    pub(crate) topic: Option<String>,
    /// Repair records that differ by copying them from a replica that agrees with the majority
    #[arg(long)]
    pub(crate) repair: bool,
    /// Also read and check all tiered records in the bucket
    #[arg(long)]
    pub(crate) remote: bool,
    #[command(flatten)]
    pub(crate) port: AdminArgs,
}

/// `ouzel cluster maintenance`.
#[derive(Debug, Args)]
pub(crate) struct MaintenanceArgs {
    /// Node id
    #[arg(value_name = "NODE")]
    pub(crate) node: u32,
    /// Take the node out of maintenance, so that it can lead partitions again
    #[arg(long, alias = "cancel")]
    pub(crate) end: bool,
    /// Return immediately, and let leadership move in the background
    #[arg(long)]
    pub(crate) no_wait: bool,
    /// Fail if it is still not safe to stop the node after this long; it stays in maintenance
    #[arg(long, default_value_t = 60, value_name = "SECONDS", conflicts_with_all = ["end", "no_wait"])]
    pub(crate) timeout: u32,
    #[command(flatten)]
    pub(crate) confirm: ConfirmArgs,
    #[command(flatten)]
    pub(crate) port: AdminArgs,
}

/// `ouzel cluster drain` and `ouzel cluster remove`.
#[derive(Debug, Args)]
pub(crate) struct DepartureArgs {
    /// Node id
    #[arg(value_name = "NODE")]
    pub(crate) node: u32,
    /// Cancel the drain or removal, so that the node gets partitions again
    #[arg(long)]
    pub(crate) cancel: bool,
    /// Return immediately, and let the partitions move in the background
    #[arg(long)]
    pub(crate) no_wait: bool,
    #[command(flatten)]
    pub(crate) confirm: ConfirmArgs,
    #[command(flatten)]
    pub(crate) port: AdminArgs,
}

/// `ouzel cluster shrink`.
#[derive(Debug, Args)]
pub(crate) struct ShrinkArgs {
    /// Remove all nodes with this id or higher
    #[arg(long, value_name = "NODE")]
    pub(crate) from_id: u32,
    #[command(flatten)]
    pub(crate) confirm: ConfirmArgs,
    #[command(flatten)]
    pub(crate) port: AdminArgs,
}

/// `ouzel cluster balance`.
#[derive(Debug, Args)]
pub(crate) struct BalanceArgs {
    /// Show the planned moves with their sizes and reasons, without starting them
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Return immediately, and let the partitions move in the background
    #[arg(long)]
    pub(crate) no_wait: bool,
    #[command(flatten)]
    pub(crate) port: AdminArgs,
}

/// `ouzel cluster try`.
#[derive(Debug, Args)]
pub(crate) struct TryArgs {
    /// Run a small shop on the cluster, with JSON and Avro topics, consumer groups, a queue and backups
    #[arg(long)]
    pub(crate) demo: bool,
    /// Number of nodes; each runs as a separate process with one shard
    #[arg(long, default_value_t = 3, value_name = "N", value_parser = clap::value_parser!(u32).range(3..=9))]
    pub(crate) nodes: u32,
    /// Directory for data and logs; reuse it to resume the same cluster [default: a temporary directory]
    #[arg(long, value_name = "DIR")]
    pub(crate) data_dir: Option<PathBuf>,
    /// Seconds to wait before restarting a killed node; with --demo, the default is 30
    #[arg(long, default_value_t = 10, default_value_if("demo", "true", "30"), value_name = "S")]
    pub(crate) restart_seconds: u32,
    /// Require TLS and authentication; the cluster stays secure if you resume it later
    #[arg(long)]
    pub(crate) secure: bool,
    /// Pass a setting to every node, as with `ouzel serve --set KEY=VALUE` (can be repeated)
    #[arg(long, value_name = "KEY=VALUE", value_parser = parse_pair)]
    pub(crate) set: Vec<(String, String)>,
}
