//! The command line of `ouzel cluster`. This module only parses.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use ouzel_protocol::ClusterId;
use ouzel_toolkit::flags::parse_pair;

use crate::bucket::BucketArgs;
use crate::connect::{AdminArgs, BrokerArgs};
use crate::logging::parse_level;
use crate::units::{parse_cluster_id, parse_time};

/// `ouzel cluster ...`.
#[derive(Debug, Subcommand)]
pub(crate) enum ClusterCommand {
    /// Say whether the cluster is healthy, and show problems, nodes and replica sets; exits with 0 only if it is
    #[command(after_help = "Examples:\n  ouzel cluster status\n  ouzel cluster status --wait 60\n  \
                            ouzel cluster status --admin 10.0.0.7:9191 --json")]
    Status(StatusArgs),
    /// Show the use of each shared limit, and the users or addresses that hold most of it
    #[command(after_help = "Examples:\n  ouzel cluster usage\n  ouzel cluster usage --topics --json")]
    Usage(UsageArgs),
    /// Show the lag of all groups, in records and in time; exits with 1 if a part is unknown
    #[command(after_help = "Examples:\n  ouzel cluster lag\n  ouzel cluster lag --json")]
    Lag(AdminArgs),
    /// Show the waiting, locked, retried and dead jobs of all share groups, and the age of the oldest
    #[command(after_help = "Examples:\n  ouzel cluster queues\n  ouzel cluster queues --json")]
    Queues(AdminArgs),
    /// Show or change the settings that all nodes share, such as the defaults of topics
    #[command(
        after_help = "Examples:\n  ouzel cluster config\n  ouzel cluster config num.partitions=6 log.retention.ms=3d"
    )]
    Config(ClusterConfigArgs),
    /// Show or change the log level of running nodes; a change lasts until the node restarts
    #[command(after_help = "Examples:\n  ouzel cluster log-level\n  ouzel cluster log-level debug --node 2\n  \
                            ouzel cluster log-level info,ouzel_storage=debug\n  ouzel cluster log-level --reset")]
    LogLevel(LogLevelArgs),
    /// Run a small cluster on this host until Ctrl-C, to try replication and fail-over
    #[command(after_help = "Examples:\n  ouzel cluster try\n  ouzel cluster try --secure\n  \
                            ouzel cluster try --nodes 5 --data-dir ./five-nodes")]
    Try(TryArgs),
    /// Compare the records of all replicas; exits with 0 only if all were compared and agree
    #[command(after_help = "Examples:\n  ouzel cluster verify\n  ouzel cluster verify orders --admin 10.0.0.7:9191 \
                            --json\n  ouzel cluster verify orders --repair")]
    Verify(VerifyArgs),
    /// Move only the leaders off a node, and wait until it can stop; lasts until --end, and copies no data
    #[command(after_help = "Examples:\n  ouzel cluster maintenance 2\n  ouzel cluster maintenance 2 --end")]
    Maintenance(MaintenanceArgs),
    /// Move all partitions off a node, and wait until it has none; it stays a member, and gets no new ones
    #[command(after_help = "Examples:\n  ouzel cluster drain 2\n  ouzel cluster drain 2 --cancel")]
    Drain(DepartureArgs),
    /// Decommission a node, running or dead: drain it, and take it out of the cluster; its process then ends
    #[command(after_help = "Examples:\n  ouzel cluster remove 2\n  ouzel cluster remove 2 --no-wait")]
    #[command(visible_alias = "decommission")]
    Remove(DepartureArgs),
    /// Remove all nodes from an id upwards, and wait until they have left; succeeds if there are none
    #[command(after_help = "Example:\n  ouzel cluster shrink --from-id 3")]
    Shrink(ShrinkArgs),
    /// Even out replicas, leaders, cores, disks and traffic now, and wait until the partitions have moved
    #[command(after_help = "Examples:\n  ouzel cluster balance --dry-run\n  ouzel cluster balance")]
    Balance(BalanceArgs),
    /// Show the share of each node, and the reassignments of partitions
    #[command(after_help = "Examples:\n  ouzel cluster moves\n  ouzel cluster moves --json")]
    Moves(AdminArgs),
    /// Raise the feature level once all nodes have the new binary; older binaries cannot return afterwards
    #[command(after_help = "Example:\n  ouzel cluster upgrade")]
    Upgrade(AdminArgs),
    /// Run an unclean election: partitions of lost nodes continue at their longest replicas; first shows the loss
    #[command(after_help = "Examples:\n  ouzel cluster rescue 4 5\n  \
                            ouzel cluster rescue 4 5 --accept-loss --plan 1a2b3c4d")]
    Rescue(RescueArgs),
    /// Make a new cluster from a backup in a bucket, or from the stopped survivors of a lost majority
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
    /// Ids of the nodes that are lost for good; none for partitions whose nodes all run, but have damaged disks
    #[arg(value_name = "LOST_NODE", value_delimiter = ',')]
    pub(crate) lost: Vec<u32>,
    /// Run the unclean election, and give up the records that no running node has; without --plan, only show them
    #[arg(long)]
    pub(crate) accept_loss: bool,
    /// Id of the plan that the command has shown; no other plan is run
    #[arg(long, value_name = "ID", requires = "accept_loss")]
    pub(crate) plan: Option<String>,
    #[command(flatten)]
    pub(crate) port: AdminArgs,
}

/// `ouzel cluster recover`.
#[derive(Debug, Args)]
pub(crate) struct RecoverArgs {
    /// Data directory of a surviving node, or a copy of it; once for each on this host. With --from, an empty one
    #[arg(long, value_name = "DIR", required = true)]
    pub(crate) data_dir: Vec<PathBuf>,
    /// Address at which the other survivors will reach this one, if it has changed; once for each --data-dir
    #[arg(long, value_name = "HOST:PORT", value_parser = peer_address, conflicts_with = "inventories")]
    pub(crate) peer: Vec<(String, u16)>,
    /// Only write a small file into this directory, which tells survivors on other hosts of the replicas here
    #[arg(long, value_name = "DIR", conflicts_with_all = ["inventories", "accept_loss"])]
    pub(crate) save_inventory: Option<PathBuf>,
    /// Directory with these files of all survivors; it must have the same files on each host
    #[arg(long, value_name = "DIR")]
    pub(crate) inventories: Option<PathBuf>,
    /// Recover, and give up the data that all survivors lack; without this option, the command only shows that data.
    /// With --from, let each partition end at its first missing or damaged pack
    #[arg(long)]
    pub(crate) accept_loss: bool,
    #[command(flatten, next_help_heading = "Restore from a bucket")]
    pub(crate) restore: RestoreArgs,
}

/// The flags of `ouzel cluster recover` for a backup in a bucket.
#[derive(Debug, Args)]
pub(crate) struct RestoreArgs {
    /// The bucket, as in remote.storage.url; the command only reads it
    #[arg(long, value_name = "URL", conflicts_with_all = ["peer", "save_inventory", "inventories"])]
    pub(crate) from: Option<String>,
    /// The newest backup at or before this time [default: the newest]
    #[arg(long, value_name = "TIME", value_parser = parse_time, requires = "from")]
    pub(crate) backup: Option<i64>,
    /// The cluster that has made the backup; needed if the bucket has backups of several
    #[arg(long, value_name = "ID", value_parser = parse_cluster_id, allow_hyphen_values = true, requires = "from")]
    pub(crate) cluster: Option<ClusterId>,
    /// Id of the restored node [default: 0]
    #[arg(long, value_name = "ID", value_parser = clap::value_parser!(u32).range(..1 << 31), requires = "from")]
    pub(crate) node_id: Option<u32>,
    /// The token of a secure cluster at the time of the backup
    #[arg(long, value_name = "FILE", env = "OUZEL_TOKEN_FILE")]
    pub(crate) token_file: Option<PathBuf>,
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
    /// Wait up to this long until the cluster is healthy, also for a node that does not listen yet
    #[arg(long, default_value_t = 0, value_name = "SECONDS")]
    pub(crate) wait: u32,
}

/// `ouzel cluster usage`.
#[derive(Debug, Args)]
pub(crate) struct UsageArgs {
    #[command(flatten)]
    pub(crate) port: AdminArgs,
    /// Show each topic with its holder instead
    #[arg(long)]
    pub(crate) topics: bool,
}

/// `ouzel cluster config`.
#[derive(Debug, Args)]
pub(crate) struct ClusterConfigArgs {
    /// Settings to change; the key of a topic, like retention.ms, sets its default; an empty value undoes an earlier
    /// change, and [] is an empty list
    #[arg(value_name = "KEY=VALUE", value_parser = parse_change)]
    pub(crate) changes: Vec<(String, String)>,
    #[command(flatten)]
    pub(crate) broker: BrokerArgs,
}

fn parse_change(text: &str) -> Result<(String, String), String> {
    parse_pair(text).map_err(|error| format!("{error}; write it like `ouzel cluster config retention.ms=3d`"))
}

/// `ouzel cluster log-level`.
#[derive(Debug, Args)]
pub(crate) struct LogLevelArgs {
    /// New level: error, warn, info, debug, trace, or per module like `info,ouzel_storage=debug`
    #[arg(value_name = "LEVEL", value_parser = parse_level)]
    pub(crate) level: Option<String>,
    /// Return to the level with which the node has started
    #[arg(long, conflicts_with = "level")]
    pub(crate) reset: bool,
    /// Only these nodes, separated by commas [default: all nodes]
    #[arg(long = "node", value_name = "NODE", value_delimiter = ',')]
    pub(crate) nodes: Vec<u32>,
    #[command(flatten)]
    pub(crate) port: AdminArgs,
}

/// `ouzel cluster verify`.
#[derive(Debug, Args)]
pub(crate) struct VerifyArgs {
    /// Topic to compare [default: all topics]
    #[arg(value_name = "TOPIC")]
    pub(crate) topic: Option<String>,
    /// Replace the records that differ by those of a replica that agrees with the majority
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
    /// Id of the node
    #[arg(value_name = "NODE")]
    pub(crate) node: u32,
    /// End the maintenance, so that the node leads again
    #[arg(long, alias = "cancel")]
    pub(crate) end: bool,
    /// Return at once; the cluster goes on by itself
    #[arg(long)]
    pub(crate) no_wait: bool,
    /// Fail if the node cannot stop after this time; it stays in maintenance
    #[arg(long, default_value_t = 60, value_name = "SECONDS", conflicts_with_all = ["end", "no_wait"])]
    pub(crate) timeout: u32,
    #[command(flatten)]
    pub(crate) port: AdminArgs,
}

/// `ouzel cluster drain` and `ouzel cluster remove`.
#[derive(Debug, Args)]
pub(crate) struct DepartureArgs {
    /// Id of the node
    #[arg(value_name = "NODE")]
    pub(crate) node: u32,
    /// Let the node stay, and take partitions again
    #[arg(long)]
    pub(crate) cancel: bool,
    /// Return at once; the cluster goes on by itself
    #[arg(long)]
    pub(crate) no_wait: bool,
    #[command(flatten)]
    pub(crate) port: AdminArgs,
}

/// `ouzel cluster shrink`.
#[derive(Debug, Args)]
pub(crate) struct ShrinkArgs {
    /// Lowest id of the nodes that leave
    #[arg(long, value_name = "NODE")]
    pub(crate) from_id: u32,
    #[command(flatten)]
    pub(crate) port: AdminArgs,
}

/// `ouzel cluster balance`.
#[derive(Debug, Args)]
pub(crate) struct BalanceArgs {
    /// Only show the reassignments, each with its reason and the bytes that it copies
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Return at once; the cluster goes on by itself
    #[arg(long)]
    pub(crate) no_wait: bool,
    #[command(flatten)]
    pub(crate) port: AdminArgs,
}

/// `ouzel cluster try`.
#[derive(Debug, Args)]
pub(crate) struct TryArgs {
    /// Number of nodes, each a process with one shard
    #[arg(long, default_value_t = 3, value_name = "N", value_parser = clap::value_parser!(u32).range(3..=9))]
    pub(crate) nodes: u32,
    /// Keep data and logs here, and continue with the cluster that is here [default: a temporary directory]
    #[arg(long, value_name = "DIR")]
    pub(crate) data_dir: Option<PathBuf>,
    /// Time after which a killed node is started again
    #[arg(long, default_value_t = 10, value_name = "S")]
    pub(crate) restart_seconds: u32,
    /// Give the nodes a token, so that clients need TLS and authentication; a kept cluster stays secure
    #[arg(long)]
    pub(crate) secure: bool,
}
