//! Metadata (key 3): brokers, topics, partitions and their leaders. Owns its layout. Any core.
//!
//! Changes by version: 1 racks, controller, internal topics, null for all topics; 2 the cluster id; 3 throttling; 4
//! topics are created only if the request allows it; 5 offline replicas; 7 leader epochs; 8 to 10 authorized operations
//! on the cluster, 8 and later on topics; 9 flexible; 10 topic ids; 12 topics requested by id; 13 an error for the
//! whole response.

use super::array::Array;
use super::error::KafkaError;
use super::table::structures;
use super::topic_ref::TopicRef;
use crate::ids::TopicId;

/// The set of authorized operations if the client did not ask for them.
pub const AUTHORIZED_OPERATIONS_NONE: i32 = i32::MIN;

structures! {
    /// The topics to describe.
    MetadataRequest<'a> {
        /// Topics to describe; null for all. In version 0, which has no null, an empty list means all topics.
        topics: Option<Array<'a, MetadataRequestTopic<'a>>> => 0.., null 1.., default Some(Array::EMPTY);
        allow_auto_topic_creation: bool => 4.., default true;
        include_cluster_authorized_operations: bool => 8..=10;
        include_topic_authorized_operations: bool => 8..;
    }

    /// One topic to describe.
    MetadataRequestTopic<'a> {
        /// Id of the topic; zero if it is requested by name.
        topic_id: TopicId => 10.., ignorable true;
        /// Name of the topic. It has no meaning if there is an id.
        name: Option<&'a str> => 0.., null 10.., default Some("");
    }
}

impl<'a> MetadataRequestTopic<'a> {
    /// Returns the topic that this row asks for.
    #[must_use]
    pub fn topic(&self) -> TopicRef<'a> {
        TopicRef::from_fields(self.name, self.topic_id)
    }
}

structures! {
    /// The cluster as the broker knows it.
    MetadataResponse<'a> {
        throttle_time_ms: i32 => 3.., ignorable true;
        /// All live brokers. The list must not be empty, since clients replace their own list by it.
        brokers: Array<'a, MetadataBroker<'a>> => 0..;
        cluster_id: Option<&'a str> => 2.., default None, ignorable true;
        /// Node id for administrative requests. It must be one of `brokers`, or clients wait for it for ever.
        controller_id: i32 => 1.., default -1, ignorable true;
        topics: Array<'a, MetadataTopic<'a>> => 0..;
        /// Client's authorized operations on the cluster, as bits; [`AUTHORIZED_OPERATIONS_NONE`] if not requested.
        cluster_authorized_operations: i32 => 8..=10, default AUTHORIZED_OPERATIONS_NONE;
        /// Reason why the whole request is refused, or `NONE`.
        error_code: KafkaError => 13.., ignorable true;
    }

    /// The address of a broker.
    MetadataBroker<'a> {
        node_id: i32 => 0..;
        /// Host of the broker, as the client should name it.
        host: &'a str => 0..;
        port: i32 => 0..;
        /// Rack of the broker; null for none.
        rack: Option<&'a str> => 1.., default None, ignorable true;
    }

    /// One topic.
    MetadataTopic<'a> {
        error_code: KafkaError => 0..;
        /// Name of the topic; null if it was requested by an unknown id.
        name: Option<&'a str> => 0.., null 12.., default Some("");
        /// Id of the topic; zero if it is not known.
        topic_id: TopicId => 10.., ignorable true;
        /// Whether the topic is internal, such as `__consumer_offsets`.
        is_internal: bool => 1.., ignorable true;
        partitions: Array<'a, MetadataPartition<'a>> => 0..;
        /// Client's authorized operations on the topic, as bits; [`AUTHORIZED_OPERATIONS_NONE`] if not requested.
        topic_authorized_operations: i32 => 8.., default AUTHORIZED_OPERATIONS_NONE;
    }

    /// One partition.
    MetadataPartition<'a> {
        /// `NONE` if the partition has a leader.
        error_code: KafkaError => 0..;
        partition_index: i32 => 0..;
        /// Node id of the leader; -1 for none.
        leader_id: i32 => 0..;
        /// Leader epoch; -1 if not known.
        leader_epoch: i32 => 7.., default -1, ignorable true;
        replica_nodes: Array<'a, i32> => 0..;
        isr_nodes: Array<'a, i32> => 0..;
        offline_replicas: Array<'a, i32> => 5.., ignorable true;
    }
}
