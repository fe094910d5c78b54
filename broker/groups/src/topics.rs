//! The topics of the cluster, as groups see them. Owns the view; the caller has the metadata behind it. Any core.

use std::fmt;

use ouzel_protocol::{MetadataVersion, TopicId};

use ouzel_broker_core::{GroupRules, GroupSettings, MetadataImage};

/// A topic as a group sees it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TopicView {
    /// Id of the topic. Another topic with the same name has another id.
    pub topic_id: TopicId,
    /// Number of partitions.
    pub partition_count: u32,
}

/// The existing topics, and the settings of groups, at one version of the metadata.
pub trait Topics: fmt::Debug {
    /// Returns the version of the metadata. A group checks its topics again when the version changes.
    fn version(&self) -> MetadataVersion;

    /// Returns the topic with this name.
    fn find(&self, name: &str) -> Option<TopicView>;

    /// Returns the name of the topic with this id.
    fn name(&self, topic_id: TopicId) -> Option<&str>;

    /// Calls `each` with the name of every topic that a pattern may match: all except internal topics.
    fn each(&self, each: &mut dyn FnMut(&str));

    /// Returns the rules that follow from the settings of a group.
    fn group_rules(&self, _group_id: &str) -> &GroupRules {
        GroupSettings::unset().rules()
    }
}

impl Topics for MetadataImage {
    fn version(&self) -> MetadataVersion {
        MetadataImage::version(self)
    }

    fn find(&self, name: &str) -> Option<TopicView> {
        let topic = self.topic_named(name)?;
        Some(TopicView { topic_id: topic.topic_id, partition_count: topic.partitions.len() as u32 })
    }

    fn name(&self, topic_id: TopicId) -> Option<&str> {
        self.topic(topic_id).map(|topic| &*topic.name)
    }

    fn each(&self, each: &mut dyn FnMut(&str)) {
        self.topics().filter(|topic| !topic.is_internal()).for_each(|topic| each(&topic.name));
    }

    fn group_rules(&self, group_id: &str) -> &GroupRules {
        MetadataImage::group_rules(self, group_id)
    }
}
