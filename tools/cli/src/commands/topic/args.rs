//! The command line of `ouzel topic`. This module only parses.

use clap::builder::RangedI64ValueParser;
use clap::{Args, Subcommand};
use ouzel_broker_core::limits::TOPIC_PARTITION_COUNT_MAX;
use ouzel_toolkit::flags::parse_pair;

use crate::position::Position;

/// `ouzel topic ...`.
#[derive(Debug, Subcommand)]
pub(crate) enum TopicCommand {
    /// List all topics
    #[command(after_help = "Example:\n  ouzel topic list --json")]
    List,
    /// Create topics
    #[command(after_help = "Examples:\n  ouzel topic create orders --partitions 6\n  \
                            ouzel topic create clicks views --config ouzel.durability=written")]
    Create(TopicCreateArgs),
    /// Show partitions, leaders, replicas, offsets, bytes and configuration of topics
    #[command(after_help = "Examples:\n  ouzel topic describe orders --json\n  ouzel topic describe 'shop[.].*'")]
    Describe(TopicDescribeArgs),
    /// Add partitions or change the configuration of a topic
    #[command(after_help = "Examples:\n  ouzel topic alter orders --partitions 12\n  \
                            ouzel topic alter orders --replication-factor 3\n  \
                            ouzel topic alter orders --config ouzel.durability=written\n  \
                            ouzel topic alter orders --config ouzel.durability=      back to the default")]
    Alter(TopicAlterArgs),
    /// Move one partition to the given nodes, and wait for that; balancing then leaves it there
    #[command(after_help = "Examples:\n  ouzel topic reassign orders --partition 2 --nodes 3,1,4\n  \
                            ouzel topic reassign orders --partition 2 --cancel")]
    Reassign(ReassignArgs),
    /// Delete topics and all their records; asks first on a terminal
    #[command(after_help = "Examples:\n  ouzel topic delete orders\n  ouzel topic delete 'test-.*' --yes")]
    Delete(TopicDeleteArgs),
    /// Delete the oldest records of a topic, or all of them; asks first on a terminal
    #[command(
        after_help = "The topic keeps its settings, and new records continue at the same offsets.\n\nExamples:\n  \
                            ouzel topic delete-records orders --all\n  \
                            ouzel topic delete-records orders --before -7d --dry-run\n  \
                            ouzel topic delete-records orders --partition 2 --before 4711"
    )]
    DeleteRecords(DeleteRecordsArgs),
}

/// `ouzel topic describe`.
#[derive(Debug, Args)]
pub(crate) struct TopicDescribeArgs {
    /// Names of topics, or regular expressions that match whole names
    #[arg(value_name = "TOPIC", required = true)]
    pub(crate) topics: Vec<String>,
}

/// `ouzel topic reassign`.
#[derive(Debug, Args)]
#[command(group = clap::ArgGroup::new("change").required(true).args(["nodes", "cancel"]))]
pub(crate) struct ReassignArgs {
    /// Name of the topic
    #[arg(value_name = "TOPIC")]
    pub(crate) topic: String,
    /// Number of the partition
    #[arg(short, long, value_name = "P")]
    pub(crate) partition: u32,
    /// Ids of 1, 3 or 5 nodes, separated by commas, the preferred leader first; 2 and 4 get one more
    #[arg(long, alias = "replicas", value_name = "NODE", value_delimiter = ',')]
    pub(crate) nodes: Vec<u32>,
    /// Allow fewer replicas than the partition has; the others are deleted
    #[arg(long)]
    pub(crate) fewer_replicas: bool,
    /// Cancel the reassignment that is under way
    #[arg(long)]
    pub(crate) cancel: bool,
    /// Return at once; the cluster goes on by itself
    #[arg(long)]
    pub(crate) no_wait: bool,
}

/// `ouzel topic delete-records`.
#[derive(Debug, Args)]
#[command(group = clap::ArgGroup::new("records").required(true).args(["before", "all"]))]
pub(crate) struct DeleteRecordsArgs {
    /// Name of the topic
    #[arg(value_name = "TOPIC")]
    pub(crate) topic: String,
    /// Delete the records before this position: an offset, a time like -7d or 2026-01-01, or -5 to keep the last five
    #[arg(long, value_name = "POSITION", allow_hyphen_values = true)]
    pub(crate) before: Option<Position>,
    /// Delete all records
    #[arg(long)]
    pub(crate) all: bool,
    /// Only these partitions, separated by commas
    #[arg(short, long = "partition", value_name = "P", value_delimiter = ',')]
    pub(crate) partitions: Vec<u32>,
    /// Only show the new first offsets
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Do not ask
    #[arg(short, long)]
    pub(crate) yes: bool,
}

/// `ouzel topic delete`.
#[derive(Debug, Args)]
pub(crate) struct TopicDeleteArgs {
    /// Names of topics, or regular expressions that match whole names; these never match an internal topic
    #[arg(value_name = "TOPIC", required = true)]
    pub(crate) topics: Vec<String>,
    /// Do not ask; without a terminal, a regular expression needs this flag
    #[arg(short, long)]
    pub(crate) yes: bool,
    /// Delete even an internal topic, with all groups and offsets in it
    #[arg(long)]
    pub(crate) force: bool,
}

/// `ouzel topic create`.
#[derive(Debug, Args)]
pub(crate) struct TopicCreateArgs {
    /// Names of the topics: 1 to 249 of letters, digits, `.`, `_` and `-`
    #[arg(value_name = "TOPIC", required = true)]
    pub(crate) topics: Vec<String>,
    /// Number of partitions [default: the broker's]
    #[arg(short, long, value_name = "N", value_parser = partition_count())]
    pub(crate) partitions: Option<u32>,
    /// Number of replicas of each partition: 1, 3 or 5; 2 and 4 are rounded up [default: 3, or 1 with fewer than three
    /// nodes]
    #[arg(short, long, value_name = "R", value_parser = clap::value_parser!(u16).range(1..))]
    pub(crate) replication_factor: Option<u16>,
    /// Configuration of the topic, may be repeated: ouzel.durability (disk, written), ouzel.flush.interval.ms,
    /// segment.bytes, max.message.bytes, message.timestamp.type (CreateTime, LogAppendTime), and Kafka's other keys;
    /// `ouzel topic describe` shows every key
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
    /// Name of the topic
    #[arg(value_name = "TOPIC")]
    pub(crate) topic: String,
    /// New number of partitions; it can only grow
    #[arg(short, long, value_name = "N", value_parser = partition_count())]
    pub(crate) partitions: Option<u32>,
    /// New number of replicas: 1, 3 or 5; 2 and 4 are rounded up. The partitions move in the background
    #[arg(short, long, value_name = "R", value_parser = clap::value_parser!(u16).range(1..))]
    pub(crate) replication_factor: Option<u16>,
    /// Configuration to change, may be repeated; an empty value restores the default, and [] is an empty list
    #[arg(short, long = "config", value_name = "KEY=VALUE", value_parser = parse_pair)]
    pub(crate) configs: Vec<(String, String)>,
}

fn partition_count() -> RangedI64ValueParser<u32> {
    clap::value_parser!(u32).range(1..=i64::from(TOPIC_PARTITION_COUNT_MAX))
}
