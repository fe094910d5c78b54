//! The topics that a command line selects, by name and by pattern.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Result, anyhow, bail};
use ouzel_broker_core::metadata::internal::is_internal;
use ouzel_client::{Admin, Subscription};
use ouzel_groups::SubscriptionPattern;
use ouzel_protocol::check_topic_name;

/// Characters that make a word a regular expression. No topic name has them.
const PATTERN_MARKS: [char; 10] = ['*', '+', '?', '[', '(', '{', '|', '^', '$', '\\'];

/// The number of partitions of each topic.
pub(crate) type Topics = BTreeMap<String, u32>;

/// Names and patterns of topics.
#[derive(Default)]
pub(crate) struct Selection {
    pub(crate) names: BTreeSet<String>,
    patterns: Vec<SubscriptionPattern>,
}

impl Selection {
    pub(crate) fn parse<'a>(words: impl Iterator<Item = &'a String>) -> Result<Selection> {
        let mut selection = Selection::default();
        for word in words {
            if is_pattern(word) {
                selection.patterns.push(parse_pattern(word)?);
            } else {
                check_topic_name(word)?;
                selection.names.insert(word.clone());
            }
        }
        Ok(selection)
    }

    /// Returns all selected topics. Fails if a name or a pattern has no topic.
    pub(crate) async fn existing(&self, admin: &Admin) -> Result<Topics> {
        let mut topics = self.matching(admin).await?;
        if let Some(pattern) = self.patterns.iter().find(|pattern| !topics.keys().any(|name| pattern.fits(name))) {
            bail!(
                "no topic matches `{}`; patterns are regular expressions that must match the whole name (.* matches \
                 any text); see `ouzel topic list`",
                pattern.as_str()
            );
        }
        for name in &self.names {
            topics.insert(name.clone(), admin.partition_count(name).await?);
        }
        Ok(topics)
    }

    /// Returns the topics that match a pattern, without the internal ones.
    pub(crate) async fn matching(&self, admin: &Admin) -> Result<Topics> {
        if self.patterns.is_empty() {
            return Ok(Topics::new());
        }
        let all = admin.list_topics().await?.into_iter();
        Ok(all.filter(|(name, ..)| self.fits(name)).map(|(name, _, count)| (name, count)).collect())
    }

    pub(crate) fn has(&self, topic: &str) -> bool {
        self.names.contains(topic) || self.fits(topic)
    }

    pub(crate) fn has_patterns(&self) -> bool {
        !self.patterns.is_empty()
    }

    fn fits(&self, topic: &str) -> bool {
        !is_internal(topic) && self.patterns.iter().any(|pattern| pattern.fits(topic))
    }

    pub(crate) fn subscription(&self) -> Subscription {
        let patterns = self.patterns.iter().map(|pattern| format!("({})", pattern.as_str()));
        let mut subscription = Subscription::topics(&self.names);
        subscription.pattern = patterns.reduce(|all, next| all + "|" + &next);
        subscription
    }
}

/// Returns whether a word is a pattern, and not the name of a topic.
pub(crate) fn is_pattern(word: &str) -> bool {
    word.contains(PATTERN_MARKS)
}

/// Parses a regular expression that must match a whole name.
pub(crate) fn parse_pattern(word: &str) -> Result<SubscriptionPattern> {
    SubscriptionPattern::parse(word)
        .map_err(|error| anyhow!("`{word}`: {error}; expected a regular expression (.* matches any text)"))
}
