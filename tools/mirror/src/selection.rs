//! The flags that choose what is mirrored.

use clap::Args;
use ouzel_migration::matches;

const SCOPE: &str = "Scope";
/// The topics in which a cluster keeps its own state. The groups and transactions here have their own.
pub(crate) const INTERNAL_TOPICS: [&str; 3] = ["__consumer_offsets", "__transaction_state", "__share_group_state"];
pub(crate) const INTERNAL_PREFIX: &str = "__ouzel_";

/// The topics, groups and settings that a command works on.
#[derive(Clone, Debug, Default, Args)]
pub struct Selection {
    /// Only this topic, may be repeated; a trailing * is a wildcard
    #[arg(long = "topic", short = 't', id = "topic", help_heading = SCOPE, value_name = "TOPIC")]
    topics: Vec<String>,
    /// Leave out this topic; works like --topic
    #[arg(long = "skip-topic", help_heading = SCOPE, value_name = "TOPIC")]
    skipped_topics: Vec<String>,
    /// Leave out this group; works like --topic
    #[arg(long = "skip-group", help_heading = SCOPE, value_name = "GROUP")]
    skipped_groups: Vec<String>,
    /// Leave out this topic setting, so that the mirrors can have their own value; works like --topic
    #[arg(long = "skip-setting", help_heading = SCOPE, value_name = "NAME")]
    skipped_settings: Vec<String>,
}

impl Selection {
    /// Returns whether the topic is selected.
    #[must_use]
    pub fn has_topic(&self, name: &str) -> bool {
        !is_internal(name)
            && (self.topics.is_empty() || matches(&self.topics, name))
            && !matches(&self.skipped_topics, name)
    }

    /// Returns the values of `--topic` that match none of these names.
    pub fn unmatched_topics<'a>(&self, names: impl Iterator<Item = &'a String> + Clone) -> Vec<&String> {
        let is_unmatched = |pattern: &&String| !names.clone().any(|name| matches(std::slice::from_ref(pattern), name));
        self.topics.iter().filter(is_unmatched).collect()
    }

    pub(crate) fn has_group(&self, name: &str) -> bool {
        !matches(&self.skipped_groups, name)
    }

    pub(crate) fn has_setting(&self, name: &str) -> bool {
        !matches(&self.skipped_settings, name)
    }
}

pub(crate) fn is_internal(topic: &str) -> bool {
    INTERNAL_TOPICS.contains(&topic) || topic.starts_with(INTERNAL_PREFIX)
}
