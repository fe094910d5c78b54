//! DescribeShareGroupOffsets (90), AlterShareGroupOffsets (91) and DeleteShareGroupOffsets (92): the start offsets of
//! share groups. Owns their layouts. Any core.
//!
//! Changes by version. DescribeShareGroupOffsets: 1 the lag (KIP-1226).

use super::array::Array;
use super::error::KafkaError;
use super::table::structures;
use crate::ids::TopicId;

structures! {
    /// The groups whose start offsets to describe.
    DescribeShareGroupOffsetsRequest<'a> {
        groups: Array<'a, DescribeShareOffsetsGroup<'a>> => 0..;
    }

    /// One group.
    DescribeShareOffsetsGroup<'a> {
        group_id: &'a str => 0..;
        /// Null for all partitions in which the group has state.
        topics: Option<Array<'a, DescribeShareOffsetsTopic<'a>>> => 0..;
    }

    /// Partitions of one topic.
    DescribeShareOffsetsTopic<'a> {
        topic_name: &'a str => 0..;
        partitions: Array<'a, i32> => 0..;
    }

    /// The start offsets of the groups.
    DescribeShareGroupOffsetsResponse<'a> {
        throttle_time_ms: i32 => 0..;
        groups: Array<'a, DescribeShareOffsetsGroupResponse<'a>> => 0..;
    }

    /// The start offsets of one group.
    DescribeShareOffsetsGroupResponse<'a> {
        group_id: &'a str => 0..;
        topics: Array<'a, DescribeShareOffsetsTopicResponse<'a>> => 0..;
        error_code: KafkaError => 0..;
        error_message: Option<&'a str> => 0..;
    }

    /// The start offsets in one topic.
    DescribeShareOffsetsTopicResponse<'a> {
        topic_name: &'a str => 0..;
        topic_id: TopicId => 0..;
        partitions: Array<'a, DescribeShareOffsetsPartitionResponse<'a>> => 0..;
    }

    /// The start offset in one partition.
    DescribeShareOffsetsPartitionResponse<'a> {
        partition_index: i32 => 0..;
        /// The first unfinished offset; -1 if the group has no state in the partition.
        start_offset: i64 => 0..;
        leader_epoch: i32 => 0..;
        /// Number of unfinished offsets; -1 if not known.
        lag: i64 => 1.., default -1, ignorable true;
        error_code: KafkaError => 0..;
        error_message: Option<&'a str> => 0..;
    }
}

structures! {
    /// New start offsets for a group without members.
    AlterShareGroupOffsetsRequest<'a> {
        group_id: &'a str => 0..;
        topics: Array<'a, AlterShareOffsetsTopic<'a>> => 0..;
    }

    /// The new start offsets in one topic.
    AlterShareOffsetsTopic<'a> {
        topic_name: &'a str => 0..;
        partitions: Array<'a, AlterShareOffsetsPartition> => 0..;
    }

    /// The new start offset in one partition.
    AlterShareOffsetsPartition {
        partition_index: i32 => 0..;
        start_offset: i64 => 0..;
    }

    /// The results of the changes.
    AlterShareGroupOffsetsResponse<'a> {
        throttle_time_ms: i32 => 0..;
        error_code: KafkaError => 0..;
        error_message: Option<&'a str> => 0..;
        responses: Array<'a, AlterShareOffsetsTopicResponse<'a>> => 0..;
    }

    /// The results of one topic.
    AlterShareOffsetsTopicResponse<'a> {
        topic_name: &'a str => 0..;
        topic_id: TopicId => 0..;
        partitions: Array<'a, AlterShareOffsetsPartitionResponse<'a>> => 0..;
    }

    /// The result of one partition.
    AlterShareOffsetsPartitionResponse<'a> {
        partition_index: i32 => 0..;
        error_code: KafkaError => 0..;
        error_message: Option<&'a str> => 0..;
    }
}

structures! {
    /// The topics in which a group without members loses its state.
    DeleteShareGroupOffsetsRequest<'a> {
        group_id: &'a str => 0..;
        topics: Array<'a, DeleteShareOffsetsTopic<'a>> => 0..;
    }

    /// One topic.
    DeleteShareOffsetsTopic<'a> {
        topic_name: &'a str => 0..;
    }

    /// The results of the deletions.
    DeleteShareGroupOffsetsResponse<'a> {
        throttle_time_ms: i32 => 0..;
        error_code: KafkaError => 0..;
        error_message: Option<&'a str> => 0..;
        responses: Array<'a, DeleteShareOffsetsTopicResponse<'a>> => 0..;
    }

    /// The result of one topic.
    DeleteShareOffsetsTopicResponse<'a> {
        topic_name: &'a str => 0..;
        topic_id: TopicId => 0..;
        error_code: KafkaError => 0..;
        error_message: Option<&'a str> => 0..;
    }
}
