//! The command line of `ouzel group`: its subcommands, flags and examples. This module only parses; `group.rs` runs the
//! commands. Runs on the CLI's main thread before anything else.

use clap::{ArgGroup, Args, Subcommand};
use ouzel_toolkit::flags::parse_pair;

use crate::position::parse_time;

/// `ouzel group ...`.
#[derive(Debug, Subcommand)]
pub(crate) enum GroupCommand {
    /// List groups with their kinds and states
    #[command(after_help = "Examples:\n  ouzel group list\n  ouzel group list --state empty --json")]
    List(GroupListArgs),
    /// Show members, assignment, committed offsets and lag of groups
    #[command(
        after_help = "Examples:\n  ouzel group describe billing --json\n  ouzel group describe --regex 'shop-.*'\n\n\
                      `ouzel cluster lag` shows the lag of all groups, also in time.\n\
                      `ouzel cluster queues` shows the waiting, locked and dead jobs of share groups."
    )]
    Describe(GroupNameArgs),
    /// Show the settings of a group
    #[command(after_help = "Examples:\n  ouzel group settings mail\n  ouzel group settings mail --json")]
    Settings {
        /// Name of the group
        #[arg(value_name = "GROUP")]
        group: String,
    },
    /// Change the settings of a group, also before it exists
    #[command(after_help = "Examples:\n  \
                            ouzel group alter mail -c ouzel.share.retry.backoff.ms=1000 -c ouzel.share.order=key\n  \
                            ouzel group alter billing -c consumer.session.timeout.ms=60000")]
    Alter(GroupAlterArgs),
    /// Move the committed offsets of a group without members; a dry run without --execute
    #[command(after_help = "Examples:\n  \
                            ouzel group reset-offsets billing --to-earliest --topic orders\n  \
                            ouzel group reset-offsets billing -t orders --partition 2 --to-offset 4711\n  \
                            ouzel group reset-offsets billing --to-time 2026-01-01T00:00:00Z --execute\n  \
                            ouzel group reset-offsets billing --shift-by=-100 --execute")]
    ResetOffsets(GroupResetArgs),
    /// Delete the offsets of a group in topics that it no longer reads
    #[command(after_help = "Examples:\n  ouzel group delete-offsets billing --topic orders\n\n\
                            A share group must have no members, and loses its offsets only in whole topics.")]
    DeleteOffsets {
        /// Name of the group
        #[arg(value_name = "GROUP")]
        group: String,
        /// The topic, may be repeated; orders:0,1 names partitions too
        #[arg(short, long = "topic", value_name = "TOPIC", required = true)]
        topics: Vec<String>,
    },
    /// Delete groups without members, and their offsets; their settings stay
    #[command(after_help = "Examples:\n  ouzel group delete billing\n  ouzel group delete --regex 'test-.*' --yes")]
    Delete(GroupDeleteArgs),
}

/// `ouzel group list`.
#[derive(Debug, Args)]
pub(crate) struct GroupListArgs {
    /// Only groups in this state, may be repeated: stable, empty, preparingrebalance, completingrebalance, assigning,
    /// reconciling
    #[arg(long = "state", value_name = "STATE")]
    pub(crate) states: Vec<String>,
    /// Only groups of this kind, may be repeated: classic, consumer, share
    #[arg(long = "kind", value_name = "KIND")]
    pub(crate) kinds: Vec<String>,
}

/// Groups, by name or by pattern. A pattern needs a flag, because the name of a group may have any character.
#[derive(Debug, Args)]
pub(crate) struct GroupNameArgs {
    /// Names of the groups
    #[arg(value_name = "GROUP", required = true)]
    pub(crate) groups: Vec<String>,
    /// Take the names as regular expressions that match whole names
    #[arg(short, long)]
    pub(crate) regex: bool,
}

/// `ouzel group alter`.
#[derive(Debug, Args)]
pub(crate) struct GroupAlterArgs {
    /// Name of the group
    #[arg(value_name = "GROUP")]
    pub(crate) group: String,
    /// Setting to change, may be repeated; an empty value restores the default
    #[arg(short, long = "config", value_name = "KEY=VALUE", value_parser = parse_pair, required = true)]
    pub(crate) configs: Vec<(String, String)>,
}

/// `ouzel group delete`.
#[derive(Debug, Args)]
pub(crate) struct GroupDeleteArgs {
    #[command(flatten)]
    pub(crate) names: GroupNameArgs,
    /// Do not ask before the matches of --regex are deleted
    #[arg(short, long)]
    pub(crate) yes: bool,
}

/// `ouzel group reset-offsets`.
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("to").required(true).args(["to_earliest", "to_latest", "to_offset", "to_time", "shift_by"]))]
pub(crate) struct GroupResetArgs {
    /// Name of the group
    #[arg(value_name = "GROUP")]
    pub(crate) group: String,
    /// Only this topic, may be repeated; orders:0,1 names partitions too [default: all topics with committed offsets]
    #[arg(short, long = "topic", value_name = "TOPIC")]
    pub(crate) topics: Vec<String>,
    /// Only these partitions of each --topic, separated by commas
    #[arg(short, long = "partition", value_name = "P", value_delimiter = ',', requires = "topics")]
    pub(crate) partitions: Vec<u32>,
    /// To the first record that is kept
    #[arg(long)]
    pub(crate) to_earliest: bool,
    /// To the next record that is written, or to the start of an open transaction
    #[arg(long)]
    pub(crate) to_latest: bool,
    /// To this offset, or the nearest that a partition has
    #[arg(long, value_name = "OFFSET", value_parser = clap::value_parser!(u64).range(..=i64::MAX as u64))]
    pub(crate) to_offset: Option<u64>,
    /// To the first record at or after this time, like -1h, 2026-01-01 or 2026-01-01T00:00:00Z
    #[arg(long, value_name = "TIME", allow_hyphen_values = true, value_parser = parse_time)]
    pub(crate) to_time: Option<i64>,
    /// By this many records; a negative number moves back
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
