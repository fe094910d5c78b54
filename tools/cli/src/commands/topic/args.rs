//! The command line of `ouzel topic`. This module only parses.

use clap::builder::RangedI64ValueParser;
use clap::{Args, Subcommand};
use ouzel_broker_core::limits::TOPIC_PARTITION_COUNT_MAX;
use ouzel_toolkit::flags::parse_pair;

use crate::confirm::ConfirmArgs;
use crate::position::Position;

/// `ouzel topic ...`.
#[derive(Debug, Subcommand)]
pub(crate) enum TopicCommand {
    /// List all topics
    #[command(after_help = "Example:\n  ouzel topic list --json")]
    List,
    /// Create topics
    #[command(after_help = "Examples:\n  ouzel topic create orders --partitions 6\n  \
                            ouzel topic create clicks views --config retention.ms=7d")]
    Create(TopicCreateArgs),
    /// Show a topic's partitions, replicas, offsets, size and configuration
    #[command(after_help = "Examples:\n  ouzel topic describe orders --json\n  ouzel topic describe 'shop[.].*'")]
    Describe(TopicDescribeArgs),
    /// Change a topic's partition count, replication factor or configuration
    ///
    /// If a change would delete records now, this shows how many, and asks for confirmation when run in a terminal. A
    /// duration without a unit is in milliseconds.
    #[command(after_help = "Examples:\n  \
                            ouzel topic alter orders --partitions 12\n  \
                            ouzel topic alter orders --replication-factor 3\n  \
                            ouzel topic alter orders --config ouzel.durability=replicated\n  \
                            ouzel topic alter orders --config ouzel.durability=      restore the default")]
    Alter(TopicAlterArgs),
    /// Move a partition to specific nodes
    ///
    /// Waits for the move to finish. The partition is then pinned, so the balancer will not move it.
    #[command(after_help = "Examples:\n  ouzel topic reassign orders --partition 2 --nodes 3,1,4\n  \
                            ouzel topic reassign orders --partition 2 --cancel")]
    Reassign(ReassignArgs),
    /// Delete topics and all their records
    ///
    /// Asks for confirmation when run in a terminal.
    #[command(after_help = "Examples:\n  ouzel topic delete orders\n  ouzel topic delete 'test-.*' --yes")]
    Delete(TopicDeleteArgs),
    /// Delete a topic's oldest records, or empty it
    ///
    /// Asks for confirmation when run in a terminal.
    #[command(after_help = "The topic keeps its settings, and its end offsets do not change.\n\n\
                      Examples:\n  \
                      ouzel topic delete-records orders --all\n  \
                      ouzel topic delete-records orders --before -7d --dry-run\n  \
                      ouzel topic delete-records orders --partition 2 --before 4711")]
    DeleteRecords(DeleteRecordsArgs),
}

/// `ouzel topic describe`.
#[derive(Debug, Args)]
pub(crate) struct TopicDescribeArgs {
    /// Topic names, or regular expressions that match the whole name
    #[arg(value_name = "TOPIC", required = true)]
    pub(crate) topics: Vec<String>,
}

/// `ouzel topic reassign`.
#[derive(Debug, Args)]
#[command(group = clap::ArgGroup::new("change").required(true).args(["nodes", "cancel"]))]
pub(crate) struct ReassignArgs {
    /// Topic name
    #[arg(value_name = "TOPIC")]
    pub(crate) topic: String,
    /// Partition to move
    #[arg(short, long, value_name = "P")]
    pub(crate) partition: u32,
    /// Comma-separated ids of 1, 3 or 5 nodes, preferred leader first; a list of 2 or 4 gets an extra node
    #[arg(long, alias = "replicas", value_name = "NODE", value_delimiter = ',')]
    pub(crate) nodes: Vec<u32>,
    /// Allow the move to reduce the number of replicas
    #[arg(long)]
    pub(crate) fewer_replicas: bool,
    /// Cancel the reassignment in progress
    #[arg(long)]
    pub(crate) cancel: bool,
    /// Return immediately, and let the partition move in the background
    #[arg(long)]
    pub(crate) no_wait: bool,
}

/// `ouzel topic delete-records`.
#[derive(Debug, Args)]
#[command(group = clap::ArgGroup::new("records").required(true).args(["before", "all"]))]
pub(crate) struct DeleteRecordsArgs {
    /// Topic name
    #[arg(value_name = "TOPIC")]
    pub(crate) topic: String,
    /// Delete the records before this position: an offset, a time like -7d or 2026-01-01, or -5 to keep the last five
    #[arg(long, value_name = "POSITION", allow_hyphen_values = true)]
    pub(crate) before: Option<Position>,
    /// Delete all records
    #[arg(long)]
    pub(crate) all: bool,
    /// Only delete from these partitions (comma-separated)
    #[arg(short, long = "partition", value_name = "P", value_delimiter = ',')]
    pub(crate) partitions: Vec<u32>,
    /// Show the new start offsets without deleting anything
    #[arg(long)]
    pub(crate) dry_run: bool,
    #[command(flatten)]
    pub(crate) confirm: ConfirmArgs,
}

/// `ouzel topic delete`.
#[derive(Debug, Args)]
pub(crate) struct TopicDeleteArgs {
    /// Topic names, or regular expressions that match the whole name; patterns never match internal topics
    #[arg(value_name = "TOPIC", required = true)]
    pub(crate) topics: Vec<String>,
    #[command(flatten)]
    pub(crate) confirm: ConfirmArgs,
    /// Allow deleting an internal topic, along with the group or transaction state stored in it
    #[arg(long)]
    pub(crate) force: bool,
}

/// `ouzel topic create`.
#[derive(Debug, Args)]
pub(crate) struct TopicCreateArgs {
    /// Topic names, each made of up to 249 letters, digits, `.`, `_` and `-`
    #[arg(value_name = "TOPIC", required = true)]
    pub(crate) topics: Vec<String>,
    /// Number of partitions [default: the cluster's num.partitions]
    #[arg(short, long, value_name = "N", value_parser = partition_count())]
    pub(crate) partitions: Option<u32>,
    /// Replicas per partition: 1 to 5 (2 and 4 keep one extra replica) [default: 3, or 1 with fewer than three nodes]
    #[arg(short, long, value_name = "R", value_parser = clap::value_parser!(u16).range(1..))]
    pub(crate) replication_factor: Option<u16>,
    /// Topic setting, such as cleanup.policy=compact (can be repeated)
    ///
    /// Accepts Kafka's topic settings and ouzel's own, such as ouzel.durability (disk, replicated or written)
    /// and ouzel.flush.interval.ms. To see them all, run `ouzel topic describe TOPIC --json`.
    #[arg(short, long = "config", value_name = "KEY=VALUE", value_parser = parse_pair)]
    pub(crate) configs: Vec<(String, String)>,
    /// Succeed if the topic already exists
    #[arg(long)]
    pub(crate) if_not_exists: bool,
}

/// `ouzel topic alter`.
#[derive(Debug, Args)]
#[command(group = clap::ArgGroup::new("change").required(true).multiple(true).args(["partitions", "replication_factor", "configs"]))]
pub(crate) struct TopicAlterArgs {
    /// Topic name
    #[arg(value_name = "TOPIC")]
    pub(crate) topic: String,
    /// New total number of partitions, which can only be increased
    #[arg(short, long, value_name = "N", value_parser = partition_count())]
    pub(crate) partitions: Option<u32>,
    /// New replication factor: 1 to 5 (2 and 4 keep one extra replica); applied in the background
    #[arg(short, long, value_name = "R", value_parser = clap::value_parser!(u16).range(1..))]
    pub(crate) replication_factor: Option<u16>,
    /// Setting to change; `KEY=` restores the default, and `KEY=[]` is an empty list (can be repeated)
    #[arg(short, long = "config", value_name = "KEY=VALUE", value_parser = parse_pair)]
    pub(crate) configs: Vec<(String, String)>,
    #[command(flatten)]
    pub(crate) confirm: ConfirmArgs,
}

fn partition_count() -> RangedI64ValueParser<u32> {
    clap::value_parser!(u32).range(1..=i64::from(TOPIC_PARTITION_COUNT_MAX))
}
