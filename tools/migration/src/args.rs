//! The flags that set the scope and the cost of a check.

use clap::{Args, ValueEnum};
use ouzel_protocol::units::parse_ms;

use crate::report::Kind;

const SCOPE: &str = "Scope";

/// The flags of `ouzel migration check`, except for the addresses and logins.
#[derive(Clone, Debug, Args)]
pub struct CheckArgs {
    /// Skip this topic, may be repeated; a trailing * is a wildcard
    #[arg(long = "skip-topic", help_heading = SCOPE, value_name = "TOPIC")]
    pub(crate) skipped_topics: Vec<String>,
    /// Skip this group; works like --skip-topic
    #[arg(long = "skip-group", help_heading = SCOPE, value_name = "GROUP")]
    pub(crate) skipped_groups: Vec<String>,
    /// Skip this topic setting; works like --skip-topic
    #[arg(long = "skip-setting", help_heading = SCOPE, value_name = "NAME")]
    pub(crate) skipped_settings: Vec<String>,
    /// Skip this user and its ACLs and quotas; works like --skip-topic
    #[arg(long = "skip-user", help_heading = SCOPE, value_name = "USER")]
    pub(crate) skipped_users: Vec<String>,
    /// Report findings of this kind without failing the check, may be repeated
    #[arg(long = "accept", help_heading = SCOPE, value_name = "KIND")]
    pub(crate) accepted: Vec<Acceptable>,
    /// Watch Kafka for at least this long to make sure that nothing is still changing
    #[arg(long = "watch", value_name = "TIME", default_value = "5s", value_parser = parse_ms)]
    pub(crate) watch_ms: u64,
    /// Number of partitions to compare in parallel
    #[arg(long, value_name = "N", default_value_t = 4, value_parser = clap::value_parser!(u16).range(1..=256))]
    pub(crate) parallel: u16,
    /// Maximum keys in memory per thread, at about 150 bytes each; a compacted partition with more keys is read several
    /// times
    #[arg(long, value_name = "N", default_value_t = 500_000, value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) keys_max: u32,
}

/// The kinds of findings that an operator can accept.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum Acceptable {
    /// ouzel has more records than Kafka, such as duplicates
    ExtraRecords,
    /// ouzel deleted records that Kafka still has although they are past their retention
    ExpiredRecords,
    /// ACLs, users or quotas differ, or cannot be read
    Access,
}

impl CheckArgs {
    pub(crate) fn accepts(&self, kind: Kind) -> bool {
        self.accepted.iter().any(|accepted| match accepted {
            Acceptable::ExtraRecords => kind == Kind::ExtraRecords,
            Acceptable::ExpiredRecords => kind == Kind::ExpiredRecords,
            Acceptable::Access => kind == Kind::Access,
        })
    }

    /// Returns the flags that leave something out, as they were given.
    pub(crate) fn skips(&self) -> Vec<String> {
        let flags = [
            ("topic", &self.skipped_topics),
            ("group", &self.skipped_groups),
            ("setting", &self.skipped_settings),
            ("user", &self.skipped_users),
        ];
        let each = flags.into_iter().flat_map(|(flag, names)| names.iter().map(move |name| (flag, name)));
        each.map(|(flag, name)| format!("--skip-{flag} {name}")).collect()
    }
}

/// Returns whether one of the patterns selects the name.
#[must_use]
pub fn matches(patterns: &[String], name: &str) -> bool {
    patterns.iter().any(|pattern| pattern.strip_suffix('*').map_or(pattern == name, |prefix| name.starts_with(prefix)))
}
