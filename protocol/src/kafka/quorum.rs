//! DescribeQuorum (key 55): the nodes that replicate the metadata. Owns its layout. Any core.
//!
//! Changes by version: 1 times of the last fetch; 2 error messages, directories and addresses (KIP-853).

use super::array::Array;
use super::error::KafkaError;
use super::table::structures;
use crate::ids::TopicId;

structures! {
    /// The logs whose quorums to describe. The only one is partition 0 of `__cluster_metadata`.
    DescribeQuorumRequest<'a> {
        topics: Array<'a, QuorumTopic<'a>> => 0..;
    }

    /// Partitions of one topic.
    QuorumTopic<'a> {
        topic_name: &'a str => 0..;
        partitions: Array<'a, QuorumPartition> => 0..;
    }

    /// One partition.
    QuorumPartition {
        partition_index: i32 => 0..;
    }
}

structures! {
    /// The description of each quorum.
    DescribeQuorumResponse<'a> {
        error_code: KafkaError => 0..;
        error_message: Option<&'a str> => 2.., default Some(""), ignorable true;
        topics: Array<'a, QuorumTopicResponse<'a>> => 0..;
        /// Addresses of the voters.
        nodes: Array<'a, QuorumNode<'a>> => 2..;
    }

    /// The addresses of one voter.
    QuorumNode<'a> {
        node_id: i32 => 2..;
        listeners: Array<'a, QuorumListener<'a>> => 2..;
    }

    /// One address of a voter.
    QuorumListener<'a> {
        /// Name of the listener. Kafka's admin client refuses a name with lower-case letters.
        name: &'a str => 2..;
        host: &'a str => 2..;
        port: u16 => 2..;
    }

    /// The quorums of one topic.
    QuorumTopicResponse<'a> {
        topic_name: &'a str => 0..;
        partitions: Array<'a, QuorumPartitionResponse<'a>> => 0..;
    }

    /// One quorum.
    QuorumPartitionResponse<'a> {
        partition_index: i32 => 0..;
        error_code: KafkaError => 0..;
        error_message: Option<&'a str> => 2.., default Some(""), ignorable true;
        /// Node id of the leader; -1 if not known.
        leader_id: i32 => 0..;
        leader_epoch: i32 => 0..;
        high_watermark: i64 => 0..;
        current_voters: Array<'a, QuorumReplica> => 0..;
        /// The replicas that do not vote.
        observers: Array<'a, QuorumReplica> => 0..;
    }

    /// One replica. An unknown offset or time is -1.
    QuorumReplica {
        replica_id: i32 => 0..;
        replica_directory_id: TopicId => 2..;
        log_end_offset: i64 => 0..;
        last_fetch_timestamp: i64 => 1.., default -1, ignorable true;
        last_caught_up_timestamp: i64 => 1.., default -1, ignorable true;
    }
}
