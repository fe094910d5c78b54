//! The topics that the members of a classic group subscribe to, as one text. The set takes about as much memory as the
//! metadata from which it was read. Plain value, any core.

use std::collections::BTreeSet;
use std::ops::Range;

/// A set of topic names.
#[derive(Clone, Debug, Default)]
pub(super) struct TopicSet {
    text: Box<str>,
    /// Position of each name in `text`, ordered by name.
    names: Box<[Range<u32>]>,
}

impl TopicSet {
    pub(super) fn new(topics: &BTreeSet<&str>) -> Self {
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
