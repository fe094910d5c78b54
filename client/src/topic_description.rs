//! The description of a topic as programs see it. It does not change with the layout of the response.

use ouzel_protocol::native::{DescribeTopicResponse, DescribedPartition, DescribedTier, RestoreStatus, TopicState};
use ouzel_protocol::{LeaderEpoch, NodeId, Offset, PartitionIndex, ShardIndex, TopicId};

/// A topic's state, configs and partitions, as returned by [`Admin::describe_topic`](crate::Admin::describe_topic).
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct TopicDescription {
    /// The topic's name.
    pub name: String,
    /// The topic id. A topic that is recreated with the same name gets a different one.
    pub topic_id: TopicId,
    /// The state of the topic as a whole. A newer broker may report an [unknown](TopicState::Unknown) one.
    pub state: TopicState,
    /// Each config's key and value, and whether that value is the default. This is empty if you are not authorized to
    /// describe the topic's configs.
    pub configs: Vec<(String, String, bool)>,
    /// The partitions, by index.
    pub partitions: Vec<PartitionDescription>,
    /// The restore that has created the topic, if one has.
    #[doc(hidden)]
    pub restore: Option<RestoreStatus>,
}

/// The state of one partition at its leader.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct PartitionDescription {
    /// The partition index.
    pub index: PartitionIndex,
    /// The shard that owns the partition on its leader.
    pub shard: ShardIndex,
    /// The leader, if there is one.
    pub leader: Option<NodeId>,
    /// The current leader epoch.
    pub leader_epoch: LeaderEpoch,
    /// The first offset that the partition still has.
    pub log_start: Offset,
    /// The high watermark: the offset after the last record that consumers can read.
    pub end_offset: Offset,
    /// The size of the records on the leader's disk.
    pub bytes: u64,
    /// The size of the records in tiered storage. The newest of them may be on disk too.
    pub remote_bytes: u64,
    /// The offset after the last record in tiered storage, if there is one.
    pub remote_end: Option<Offset>,
    /// The number of segments.
    pub segments: u32,
    /// The timestamp of the newest record in the oldest segment, in milliseconds since the Unix epoch.
    pub oldest_ms: Option<i64>,
    /// The timestamp of the newest record, in milliseconds since the Unix epoch.
    pub newest_ms: Option<i64>,
    /// The bytes written since the last compaction, or all of them if the partition has never been compacted.
    pub uncompacted_bytes: u64,
    /// The state in one word, such as `online`.
    pub state: String,
}

impl TopicDescription {
    /// Returns whether the topic is being restored from a backup. Until that has finished, requests for its records
    /// fail with the retriable error `TopicRestoring`.
    pub fn is_restoring(&self) -> bool {
        self.restore.as_ref().is_some_and(|restore| !restore.is_finished)
    }

    /// Returns whether the topic follows a topic in another cluster. Until it is promoted, writes fail with the error
    /// `TopicIsMirror`.
    pub fn is_mirror(&self) -> bool {
        self.state == TopicState::Mirror
    }

    pub(crate) fn of(response: DescribeTopicResponse) -> TopicDescription {
        let DescribeTopicResponse { name, topic_id, topic_state, configs, partitions, restore, tiers, .. } = response;
        let mut tiers = tiers.0.iter().peekable();
        let partitions = partitions.into_iter().map(|partition| {
            let tier = tiers.next_if(|tier| tier.index == partition.index);
            PartitionDescription::of(partition, tier)
        });
        TopicDescription { name, topic_id, state: topic_state, configs, partitions: partitions.collect(), restore }
    }
}

impl PartitionDescription {
    fn of(described: DescribedPartition, tier: Option<&DescribedTier>) -> PartitionDescription {
        PartitionDescription {
            index: described.index,
            shard: described.shard,
            leader: described.leader,
            leader_epoch: described.leader_epoch,
            log_start: described.log_start,
            end_offset: described.end_offset,
            bytes: described.bytes,
            remote_bytes: tier.map_or(0, |tier| tier.bytes),
            remote_end: tier.map(|tier| tier.end),
            segments: described.segments,
            oldest_ms: described.oldest_ms,
            newest_ms: described.newest_ms,
            uncompacted_bytes: described.uncompacted_bytes,
            state: described.state,
        }
    }
}

#[cfg(test)]
mod tests {
    use ouzel_protocol::ErrorCode;
    use ouzel_protocol::native::DescribedTiers;

    use super::*;

    #[test]
    fn a_state_from_a_later_version_reaches_the_caller() {
        let description = TopicDescription::of(DescribeTopicResponse {
            error: ErrorCode::None,
            message: String::new(),
            name: "orders".into(),
            topic_id: TopicId(1),
            topic_state: TopicState::Unknown(7),
            configs: Vec::new(),
            partitions: Vec::new(),
            restore: None,
            tiers: DescribedTiers::default(),
        });
        assert_eq!(description.state, TopicState::Unknown(7));
    }
}
