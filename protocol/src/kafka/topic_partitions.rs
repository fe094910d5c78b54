//! DescribeTopicPartitions (key 75): topics in pages with a limited number of partitions. Owns its layout. Any core.

use super::array::Array;
use super::error::KafkaError;
use super::metadata::AUTHORIZED_OPERATIONS_NONE;
use super::table::structures;
use crate::ids::TopicId;

structures! {
    /// The topics to describe, and the start of the page.
    DescribeTopicPartitionsRequest<'a> {
        /// Topics to describe; empty for all.
        topics: Array<'a, TopicPartitionsTopic<'a>> => 0..;
        response_partition_limit: i32 => 0.., default 2000;
        /// First partition of the page; null to start with the first of all.
        cursor: Option<TopicPartitionsCursor<'a>> => 0.., default None;
    }

    /// One topic to describe.
    TopicPartitionsTopic<'a> {
        name: &'a str => 0..;
    }

    /// The first partition of a page.
    TopicPartitionsCursor<'a> {
        topic_name: &'a str => 0..;
        partition_index: i32 => 0..;
    }

    /// One page of topics.
    DescribeTopicPartitionsResponse<'a> {
        throttle_time_ms: i32 => 0.., ignorable true;
        topics: Array<'a, DescribedTopic<'a>> => 0..;
        /// Start of the next page; null after the last one.
        next_cursor: Option<TopicPartitionsCursor<'a>> => 0.., default None;
    }

    /// One topic, or the part of a topic that fits in the page.
    DescribedTopic<'a> {
        error_code: KafkaError => 0..;
        name: Option<&'a str> => 0.., default Some("");
        /// Id of the topic; zero if it is not known.
        topic_id: TopicId => 0..;
        /// Whether the topic is internal, such as `__consumer_offsets`.
        is_internal: bool => 0..;
        partitions: Array<'a, DescribedPartition<'a>> => 0..;
        /// Client's authorized operations on the topic, as bits.
        topic_authorized_operations: i32 => 0.., default AUTHORIZED_OPERATIONS_NONE;
    }

    /// One partition.
    DescribedPartition<'a> {
        /// `NONE` if the partition has a leader.
        error_code: KafkaError => 0..;
        partition_index: i32 => 0..;
        /// Node id of the leader; -1 for none.
        leader_id: i32 => 0..;
        /// Leader epoch; -1 if not known.
        leader_epoch: i32 => 0.., default -1;
        replica_nodes: Array<'a, i32> => 0..;
        isr_nodes: Array<'a, i32> => 0..;
        /// Node ids of the replicas that are not in sync but can lead without loss of data (KIP-966); null if the
        /// broker does not report them.
        eligible_leader_replicas: Option<Array<'a, i32>> => 0.., default None;
        /// Node ids of the replicas that were the last to be eligible as leader; null if the broker does not report
        /// them.
        last_known_elr: Option<Array<'a, i32>> => 0.., default None;
        offline_replicas: Array<'a, i32> => 0..;
    }
}
