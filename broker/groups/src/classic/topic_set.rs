//! The topics that the members of a classic group subscribe to, as one text. The set takes about as much memory as the
//! metadata from which it was read. Plain value, any core.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use ouzel_broker_core::limits::TOPIC_COUNT_MAX;
use ouzel_protocol::kafka::consumer_protocol::subscribed_topics;

/// A set of topic names.
#[derive(Clone, Debug, Default)]
pub(super) struct TopicSet {
    text: Box<str>,
    /// Position of each name in `text`, ordered by name.
    names: Box<[Range<u32>]>,
}

impl TopicSet {
    /// Returns the topics in the metadata of members; `None` if one is no subscription, or if the different lists
    /// together name more topics than a cluster can have.
    pub(super) fn of(subscriptions: &[Arc<[u8]>]) -> Option<Self> {
        let mut topics = BTreeSet::new();
        let mut names_left = TOPIC_COUNT_MAX;
        let mut lists = BTreeSet::<&[u8]>::new();
        for subscription in subscriptions.iter().map(|bytes| &**bytes) {
            if lists.range::<&[u8], _>(..=subscription).next_back().is_some_and(|list| subscription.starts_with(list)) {
                continue;
            }
            let names = subscribed_topics(subscription).ok()?;
            names_left = names_left.checked_sub(names.len())?;
            topics.extend(&names);
            // The version, the count, and each name with its length.
            let name_bytes: usize = names.iter().map(|name| size_of::<i16>() + name.len()).sum();
            lists.insert(subscription.get(..size_of::<i16>() + size_of::<i32>() + name_bytes)?);
        }
        Some(Self::new(&topics))
    }

    fn new(topics: &BTreeSet<&str>) -> Self {
        let mut text = String::with_capacity(topics.iter().map(|topic| topic.len()).sum());
        let end = |text: &String| u32::try_from(text.len()).expect("the metadata of a group fits into a batch");
        let append = |topic: &&str| {
            let start = end(&text);
            text.push_str(topic);
            start..end(&text)
        };
        let names = topics.iter().map(append).collect();
        Self { text: text.into(), names }
    }

    pub(super) fn contains(&self, topic: &str) -> bool {
        self.names.binary_search_by(|name| self.text[name.start as usize..name.end as usize].cmp(topic)).is_ok()
    }

    /// Returns the memory of the set, in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.text.len() + size_of_val(&*self.names)
    }
}
