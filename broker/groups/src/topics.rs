//! The topics of the cluster, as groups see them. Owns the view; the caller has the metadata behind it. Any core.

use std::fmt;

use ouzel_protocol::native::{MirrorState, OffsetGap};
use ouzel_protocol::{LeaderEpoch, MetadataVersion, PartitionIndex, TopicId};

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

    /// Returns the topic with this name, unless it is being restored. No member may get its partitions until then.
    fn find(&self, name: &str) -> Option<TopicView>;

    /// Returns the name of the topic with this id.
    fn name(&self, topic_id: TopicId) -> Option<&str>;

    /// Calls `each` with the name of every topic that a pattern may match: all except internal and hidden ones.
    fn each(&self, each: &mut dyn FnMut(&str));

    /// Returns the name and the number of partitions of a topic, if it is being restored.
    fn restoring(&self, _topic_id: TopicId) -> Option<(&str, u32)> {
        None
    }

    /// Returns the state of a topic that is a mirror, which a promoted topic no longer is.
    fn mirror(&self, _topic_id: TopicId) -> Option<&MirrorState> {
        None
    }

    /// Returns the offsets of a partition that restores have skipped.
    fn gaps(&self, _topic_id: TopicId, _partition: PartitionIndex) -> &[OffsetGap] {
        &[]
    }

    /// Returns the first leader epoch of a partition's assignment, which rises whenever its log may have lost records.
    fn first_epoch(&self, _topic_id: TopicId, _partition: PartitionIndex) -> LeaderEpoch {
        LeaderEpoch(0)
    }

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
        let topic = self.topic_named(name).filter(|topic| !topic.is_restoring())?;
        Some(TopicView { topic_id: topic.topic_id, partition_count: topic.partitions.len() as u32 })
    }

    fn name(&self, topic_id: TopicId) -> Option<&str> {
        self.topic(topic_id).map(|topic| &*topic.name)
    }

    fn each(&self, each: &mut dyn FnMut(&str)) {
        self.topics().filter(|topic| !topic.is_internal() && !topic.is_restoring()).for_each(|topic| each(&topic.name));
    }

    fn restoring(&self, topic_id: TopicId) -> Option<(&str, u32)> {
        let topic = self.topic(topic_id).filter(|topic| topic.is_restoring())?;
        Some((&topic.name, topic.partitions.len() as u32))
    }

    fn mirror(&self, topic_id: TopicId) -> Option<&MirrorState> {
        self.topic(topic_id).filter(|topic| topic.is_mirror())?.mirror.as_deref()
    }

    fn gaps(&self, topic_id: TopicId, partition: PartitionIndex) -> &[OffsetGap] {
        self.topic(topic_id).map_or(&[], |topic| topic.gaps(partition))
    }

    fn first_epoch(&self, topic_id: TopicId, partition: PartitionIndex) -> LeaderEpoch {
        self.partition(topic_id, partition).map_or(LeaderEpoch(0), |partition| partition.leader_epoch)
    }

    fn group_rules(&self, group_id: &str) -> &GroupRules {
        MetadataImage::group_rules(self, group_id)
    }
}
