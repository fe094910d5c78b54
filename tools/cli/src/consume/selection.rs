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
pub(super) type Topics = BTreeMap<String, u32>;

/// Names and patterns of topics.
#[derive(Default)]
pub(super) struct Selection {
    pub(super) names: BTreeSet<String>,
    patterns: Vec<SubscriptionPattern>,
}

impl Selection {
    pub(super) fn parse<'a>(words: impl Iterator<Item = &'a String>) -> Result<Selection> {
        let mut selection = Selection::default();
        for word in words {
            if word.contains(PATTERN_MARKS) {
                let invalid = |error| anyhow!("`{word}`: {error}; write a regular expression, where .* is any text");
                selection.patterns.push(SubscriptionPattern::parse(word).map_err(invalid)?);
            } else {
                check_topic_name(word)?;
                selection.names.insert(word.clone());
            }
        }
        Ok(selection)
    }

    /// Returns all selected topics. Fails if a name or a pattern has no topic.
    pub(super) async fn existing(&self, admin: &Admin) -> Result<Topics> {
        let mut topics = self.matching(admin).await?;
        if let Some(pattern) = self.patterns.iter().find(|pattern| !topics.keys().any(|name| pattern.fits(name))) {
            bail!(
                "no topic matches `{}`; write a regular expression for the whole name, where .* is any text, and see \
                 `ouzel topic list`",
                pattern.as_str()
            );
        }
        for name in &self.names {
            topics.insert(name.clone(), admin.partition_count(name).await?);
        }
        Ok(topics)
    }

    /// Returns the topics that match a pattern, without the internal ones.
    pub(super) async fn matching(&self, admin: &Admin) -> Result<Topics> {
        if self.patterns.is_empty() {
            return Ok(Topics::new());
        }
        let fits = |name: &str| !is_internal(name) && self.patterns.iter().any(|pattern| pattern.fits(name));
        let all = admin.list_topics().await?.into_iter();
        Ok(all.filter(|(name, ..)| fits(name)).map(|(name, _, count)| (name, count)).collect())
    }

    pub(super) fn subscription(&self) -> Subscription {
        let patterns = self.patterns.iter().map(|pattern| format!("({})", pattern.as_str()));
        Subscription { pattern: patterns.reduce(|all, next| all + "|" + &next), ..Subscription::topics(&self.names) }
    }
}
