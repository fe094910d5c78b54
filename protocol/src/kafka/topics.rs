//! CreateTopics (19), DeleteTopics (20) and CreatePartitions (37). Owns their layouts. Any core.
//!
//! Changes by version. CreateTopics: 1 requests that are only checked, and messages; 2 throttling; 4 -1 for the
//! broker's default counts (KIP-464); 5 flexible, the configuration of the created topic (KIP-525); 7 topic ids.
//! DeleteTopics: 1 throttling; 4 flexible; 5 messages; 6 topic ids. CreatePartitions: 2 flexible.

use super::array::Array;
use super::error::KafkaError;
use super::table::structures;
use crate::ids::TopicId;

structures! {
    /// The topics to create.
    CreateTopicsRequest<'a> {
        topics: Array<'a, CreatableTopic<'a>> => 0..;
        timeout_ms: i32 => 0.., default 60_000;
        validate_only: bool => 1..;
    }

    /// A topic to create.
    CreatableTopic<'a> {
        name: &'a str => 0..;
        /// Number of partitions; -1 for the broker's default, or if `assignments` gives the number.
        num_partitions: i32 => 0..;
        /// Number of replicas of each partition; -1 for the broker's default, or if `assignments` gives the number.
        replication_factor: i16 => 0..;
        /// Nodes for each partition; empty to let the broker choose.
        assignments: Array<'a, CreatableAssignment<'a>> => 0..;
        /// Configurations that differ from the defaults.
        configs: Array<'a, CreatableConfig<'a>> => 0..;
    }

    /// The nodes for one partition.
    CreatableAssignment<'a> {
        partition_index: i32 => 0..;
        broker_ids: Array<'a, i32> => 0..;
    }

    /// One configuration of a new topic.
    CreatableConfig<'a> {
        name: &'a str => 0..;
        value: Option<&'a str> => 0.., default Some("");
    }
}

structures! {
    /// The result for each topic.
    CreateTopicsResponse<'a> {
        throttle_time_ms: i32 => 2.., ignorable true;
        topics: Array<'a, CreatedTopic<'a>> => 0..;
    }

    /// The result for one topic.
    CreatedTopic<'a> {
        name: &'a str => 0..;
        topic_id: TopicId => 7.., ignorable true;
        error_code: KafkaError => 0..;
        error_message: Option<&'a str> => 1.., default Some(""), ignorable true;
        /// Reason why `configs` is null; `NONE` if it is not.
        topic_config_error_code: KafkaError => 5.., tag 0, ignorable true;
        num_partitions: i32 => 5.., default -1, ignorable true;
        replication_factor: i16 => 5.., default -1, ignorable true;
        /// Configuration of the topic; null if the client may not see it.
        configs: Option<Array<'a, CreatedConfig<'a>>> => 5.., default Some(Array::EMPTY), ignorable true;
    }

    /// One configuration of a created topic.
    CreatedConfig<'a> {
        name: &'a str => 5..;
        value: Option<&'a str> => 5.., default Some(""), ignorable true;
        read_only: bool => 5..;
        /// Source of the value, see [`config_source`](super::config_source).
        config_source: i8 => 5.., default -1, ignorable true;
        /// Whether the value is secret and therefore null.
        is_sensitive: bool => 5..;
    }
}

structures! {
    /// The topics to delete.
    DeleteTopicsRequest<'a> {
        topics: Array<'a, DeletableTopic<'a>> => 6..;
        topic_names: Array<'a, &'a str> => 0..=5, ignorable true;
        timeout_ms: i32 => 0..;
    }

    /// A topic to delete.
    DeletableTopic<'a> {
        /// Name of the topic; null if `topic_id` identifies it.
        name: Option<&'a str> => 6.., default None;
        /// Id of the topic; zero if `name` identifies it.
        topic_id: TopicId => 6..;
    }

    /// The result for each topic.
    DeleteTopicsResponse<'a> {
        throttle_time_ms: i32 => 1.., ignorable true;
        responses: Array<'a, DeletedTopic<'a>> => 0..;
    }

    /// The result for one topic.
    DeletedTopic<'a> {
        /// Name of the topic; null if it was requested by an unknown id.
        name: Option<&'a str> => 0.., null 6.., default Some("");
        topic_id: TopicId => 6.., ignorable true;
        error_code: KafkaError => 0..;
        error_message: Option<&'a str> => 5.., default None, ignorable true;
    }
}

structures! {
    /// The topics to which to add partitions.
    CreatePartitionsRequest<'a> {
        topics: Array<'a, CreatePartitionsTopic<'a>> => 0..;
        timeout_ms: i32 => 0..;
        validate_only: bool => 0..;
    }

    /// A topic to which to add partitions.
    CreatePartitionsTopic<'a> {
        name: &'a str => 0..;
        /// Total number of partitions that the topic should have.
        count: i32 => 0..;
        /// Nodes for each new partition; null to let the broker choose.
        assignments: Option<Array<'a, CreatePartitionsAssignment<'a>>> => 0.., default Some(Array::EMPTY);
    }

    /// The nodes for one new partition.
    CreatePartitionsAssignment<'a> {
        broker_ids: Array<'a, i32> => 0..;
    }

    /// The result for each topic.
    CreatePartitionsResponse<'a> {
        throttle_time_ms: i32 => 0.., ignorable true;
        results: Array<'a, CreatePartitionsResult<'a>> => 0..;
    }

    /// The result for one topic.
    CreatePartitionsResult<'a> {
        name: &'a str => 0..;
        error_code: KafkaError => 0..;
        error_message: Option<&'a str> => 0.., default None;
    }
}
