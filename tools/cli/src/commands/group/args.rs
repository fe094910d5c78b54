//! The command line of `ouzel group`: its subcommands, flags and examples. This module only parses; `group.rs` runs the
//! commands. Runs on the CLI's main thread before anything else.

use clap::{ArgGroup, Args, Subcommand};
use ouzel_toolkit::flags::parse_pair;

use crate::confirm::ConfirmArgs;
use crate::position::parse_time;

/// `ouzel group ...`.
#[derive(Debug, Subcommand)]
pub(crate) enum GroupCommand {
    /// List groups with their kinds and states
    #[command(after_help = "Examples:\n  ouzel group list\n  ouzel group list --state empty --json")]
    List(GroupListArgs),
    /// Show a group's members, assignments, committed offsets and lag
    #[command(after_help = "Examples:\n  \
                      ouzel group describe billing --json\n  \
                      ouzel group describe --regex 'shop-.*'\n\n\
                      `ouzel cluster lag` shows the lag of all groups, in records and in time.\n\
                      `ouzel queue list` shows the waiting, locked and dead jobs of share groups.")]
    Describe(GroupNameArgs),
    /// Show a group's settings
    #[command(after_help = "Examples:\n  ouzel group settings mail\n  ouzel group settings mail --json")]
    Settings {
        /// Group name
        #[arg(value_name = "GROUP")]
        group: String,
    },
    /// Change a group's settings, even if it does not exist yet
    #[command(after_help = "Examples:\n  \
                            ouzel group alter mail -c ouzel.share.retry.backoff.ms=1000 -c ouzel.share.order=key\n  \
                            ouzel group alter billing -c consumer.session.timeout.ms=60000")]
    Alter(GroupAlterArgs),
    /// Reset a group's committed offsets
    ///
    /// Stop the group's members first. This is a dry run unless you add --execute.
    #[command(after_help = "Examples:\n  \
                            ouzel group reset-offsets billing --to-earliest --topic orders\n  \
                            ouzel group reset-offsets billing -t orders --partition 2 --to-offset 4711\n  \
                            ouzel group reset-offsets billing --to-time 2026-01-01T00:00:00Z --execute\n  \
                            ouzel group reset-offsets billing --shift-by=-100 --execute")]
    ResetOffsets(GroupResetArgs),
    /// Delete a group's offsets for topics that it no longer reads
    #[command(after_help = "Examples:\n  \
                            ouzel group delete-offsets billing --topic orders\n\n\
                            For a share group, stop all members first, and specify whole topics rather than \
                            partitions.")]
    DeleteOffsets {
        /// Group name
        #[arg(value_name = "GROUP")]
        group: String,
        /// Topic, optionally with partitions as in orders:0,1 (can be repeated)
        #[arg(short, long = "topic", value_name = "TOPIC", required = true)]
        topics: Vec<String>,
        #[command(flatten)]
        confirm: ConfirmArgs,
    },
    /// Remove members from a consumer group without waiting for their sessions to expire
    ///
    /// Use this for consumers that have crashed or stopped. One that is still running joins the group again.
    #[command(after_help = "Examples:\n  \
                            ouzel group remove-members billing worker-3\n  \
                            ouzel group remove-members billing --all")]
    RemoveMembers(GroupRemoveMembersArgs),
    /// Delete groups and their committed offsets
    ///
    /// A group must have no members. Its settings are kept.
    #[command(after_help = "Examples:\n  ouzel group delete billing\n  ouzel group delete --regex 'test-.*' --yes")]
    Delete(GroupDeleteArgs),
}

/// `ouzel group list`.
#[derive(Debug, Args)]
pub(crate) struct GroupListArgs {
    /// Filter by state: stable, empty, preparingrebalance, completingrebalance, assigning or reconciling (can be
    /// repeated)
    #[arg(long = "state", value_name = "STATE")]
    pub(crate) states: Vec<String>,
    /// Filter by kind: classic, consumer or share (can be repeated)
    #[arg(long = "kind", value_name = "KIND")]
    pub(crate) kinds: Vec<String>,
}

/// Groups, by name or by pattern. A pattern needs a flag, because the name of a group may have any character.
#[derive(Debug, Args)]
pub(crate) struct GroupNameArgs {
    /// Group names
    #[arg(value_name = "GROUP", required = true)]
    pub(crate) groups: Vec<String>,
    /// Treat each GROUP as a regular expression that must match the whole name
    #[arg(short, long)]
    pub(crate) regex: bool,
}

/// `ouzel group alter`.
#[derive(Debug, Args)]
pub(crate) struct GroupAlterArgs {
    /// Group name
    #[arg(value_name = "GROUP")]
    pub(crate) group: String,
    /// Setting to change; an empty value restores the default (can be repeated)
    #[arg(short, long = "config", value_name = "KEY=VALUE", value_parser = parse_pair, required = true)]
    pub(crate) configs: Vec<(String, String)>,
}

/// `ouzel group remove-members`.
#[derive(Debug, Args)]
pub(crate) struct GroupRemoveMembersArgs {
    /// Group name
    #[arg(value_name = "GROUP")]
    pub(crate) group: String,
    /// Member ids, or the instance ids of static members
    #[arg(value_name = "MEMBER", required_unless_present = "all", conflicts_with = "all")]
    pub(crate) members: Vec<String>,
    /// Remove every member
    #[arg(long)]
    pub(crate) all: bool,
    #[command(flatten)]
    pub(crate) confirm: ConfirmArgs,
}

/// `ouzel group delete`.
#[derive(Debug, Args)]
pub(crate) struct GroupDeleteArgs {
    #[command(flatten)]
    pub(crate) names: GroupNameArgs,
    #[command(flatten)]
    pub(crate) confirm: ConfirmArgs,
}

/// `ouzel group reset-offsets`.
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("to").required(true).args(["to_earliest", "to_latest", "to_offset", "to_time", "shift_by"]))]
pub(crate) struct GroupResetArgs {
    /// Group name
    #[arg(value_name = "GROUP")]
    pub(crate) group: String,
    /// Topic to reset, optionally with partitions as in orders:0,1 (can be repeated)
    /// [default: all topics with committed offsets]
    #[arg(short, long = "topic", value_name = "TOPIC")]
    pub(crate) topics: Vec<String>,
    /// Only reset these partitions of each --topic (comma-separated)
    #[arg(short, long = "partition", value_name = "P", value_delimiter = ',', requires = "topics")]
    pub(crate) partitions: Vec<u32>,
    /// Reset to the oldest retained record
    #[arg(long)]
    pub(crate) to_earliest: bool,
    /// Reset to the end, or to the start of the oldest open transaction
    #[arg(long)]
    pub(crate) to_latest: bool,
    /// Reset to this offset, or the nearest one in the partition
    #[arg(long, value_name = "OFFSET", value_parser = clap::value_parser!(u64).range(..=i64::MAX as u64))]
    pub(crate) to_offset: Option<u64>,
    /// Reset to the first record at or after this time, such as -1h, 2026-01-01 or 2026-01-01T00:00:00Z
    #[arg(long, value_name = "TIME", allow_hyphen_values = true, value_parser = parse_time)]
    pub(crate) to_time: Option<i64>,
    /// Move forward by N offsets, or back if N is negative
    #[arg(long, value_name = "N", allow_negative_numbers = true)]
    pub(crate) shift_by: Option<i64>,
    /// Apply the reset instead of only showing it
    #[arg(long)]
    pub(crate) execute: bool,
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use crate::args::Cli;

    #[test]
    fn a_reset_needs_exactly_one_target() {
        let parses = |words: &[&str]| {
            let start = ["ouzel", "group", "reset-offsets", "g"];
            Cli::try_parse_from(start.iter().chain(words)).is_ok()
        };
        assert!(
            parses(&["--to-earliest"]) && parses(&["--to-offset", "7", "--topic", "a", "--topic", "b", "--execute"])
        );
        assert!(parses(&["--shift-by", "-5"]) && parses(&["--to-time", "2026-01-01T00:00:00Z"]));
        assert!(!parses(&[]) && !parses(&["--to-earliest", "--to-latest"]) && !parses(&["--to-time", "yesterday"]));
        assert!(!parses(&["--to-offset", "-1"]) && !parses(&["--to-offset", "9223372036854775808"]));
    }
}
