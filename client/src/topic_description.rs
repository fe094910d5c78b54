//! The description of a topic as programs see it. It does not change with the layout of the response.

use ouzel_protocol::native::{DescribeTopicResponse, DescribedPartition};
use ouzel_protocol::{LeaderEpoch, NodeId, Offset, PartitionIndex, ShardIndex, TopicId};

/// The settings and the partitions of a topic.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct TopicDescription {
    /// Name of the topic.
    pub name: String,
    /// The id, which no later topic of the same name has.
    pub topic_id: TopicId,
    /// Key, value, and whether the value is the default.
    pub configs: Vec<(String, String, bool)>,
    /// The partitions, by index.
    pub partitions: Vec<PartitionDescription>,
}

/// The state of one partition at its leader.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct PartitionDescription {
    /// Index of the partition in its topic.
    pub index: PartitionIndex,
    /// The shard that owns the partition on its leader.
    pub shard: ShardIndex,
    /// The leader, if there is one.
    pub leader: Option<NodeId>,
    /// Number of the present leadership.
    pub leader_epoch: LeaderEpoch,
    /// The first offset that the partition still has.
    pub log_start: Offset,
    /// The high watermark: the offset after the last record that consumers can read.
    pub end_offset: Offset,
    /// Size of the stored records.
    pub bytes: u64,
    /// Number of segments.
    pub segments: u32,
    /// Timestamp of the newest record in the oldest segment, in milliseconds since 1970.
    pub oldest_ms: Option<i64>,
    /// Timestamp of the newest record, in milliseconds since 1970.
    pub newest_ms: Option<i64>,
    /// Bytes that were written since the last compaction; all bytes if there was none.
    pub uncompacted_bytes: u64,
    /// The state in one word, such as `online`.
    pub state: String,
}

impl TopicDescription {
    pub(crate) fn of(response: DescribeTopicResponse) -> TopicDescription {
        let DescribeTopicResponse { name, topic_id, configs, partitions, .. } = response;
        let partitions = partitions.into_iter().map(PartitionDescription::of).collect();
        TopicDescription { name, topic_id, configs, partitions }
    }
}

impl PartitionDescription {
    fn of(described: DescribedPartition) -> PartitionDescription {
        PartitionDescription {
            index: described.index,
            shard: described.shard,
            leader: described.leader,
            leader_epoch: described.leader_epoch,
            log_start: described.log_start,
            end_offset: described.end_offset,
            bytes: described.bytes,
            segments: described.segments,
            oldest_ms: described.oldest_ms,
            newest_ms: described.newest_ms,
            uncompacted_bytes: described.uncompacted_bytes,
            state: described.state,
        }
    }
}
