//! Produce (key 0): appending batches to partitions. Owns its layout; never reads a batch. Any core.
//!
//! Changes by version: 1 and 2 throttling and append time in the response; 3 transactions and magic 2, the oldest
//! version that Kafka 4 supports; 5 log start; 7 zstd; 8 errors of single records; 9 flexible; 10 the new leader in the
//! response (KIP-951); 12 implicit partitions of transactions (KIP-890); 13 topic ids instead of names.

use super::array::Array;
use super::error::KafkaError;
use super::field::Records;
use super::leader::{CurrentLeader, NodeEndpoint};
use super::table::structures;
use crate::ids::TopicId;

structures! {
    /// The batches to append.
    ProduceRequest<'a> {
        /// Transactional id of the producer; null for none.
        transactional_id: Option<&'a str> => 3.., default None;
        /// Condition for a response: 0 for no response, 1 when the leader has the batches, -1 when all in-sync replicas
        /// have them.
        acks: i16 => 0..;
        /// Time that the broker may wait for replicas, in ms.
        timeout_ms: i32 => 0..;
        topic_data: Array<'a, ProduceTopic<'a>> => 0..;
    }

    /// The batches for one topic.
    ProduceTopic<'a> {
        name: &'a str => 0..=12, ignorable true;
        topic_id: TopicId => 13.., ignorable true;
        partition_data: Array<'a, ProducePartition<'a>> => 0..;
    }

    /// The batch for one partition.
    ProducePartition<'a> {
        index: i32 => 0..;
        /// Exactly one batch, to be [checked](super::check_records).
        records: Records<'a> => 0..;
    }
}

structures! {
    /// The result for each batch.
    ProduceResponse<'a> {
        /// One result for each topic of the request, in its order.
        responses: Array<'a, ProduceTopicResponse<'a>> => 0..;
        throttle_time_ms: i32 => 1.., ignorable true;
        /// Addresses of the leaders in results with NOT_LEADER_OR_FOLLOWER.
        node_endpoints: Array<'a, NodeEndpoint<'a>> => 10.., tag 0, ignorable true;
    }

    /// The results for the batches of one topic.
    ProduceTopicResponse<'a> {
        name: &'a str => 0..=12, ignorable true;
        topic_id: TopicId => 13.., ignorable true;
        /// One result for each partition of the request, in its order.
        partition_responses: Array<'a, ProducePartitionResponse<'a>> => 0..;
    }

    /// The result for one batch.
    ProducePartitionResponse<'a> {
        index: i32 => 0..;
        error_code: KafkaError => 0..;
        /// Offset of the batch's first record; -1 after an error.
        base_offset: i64 => 0..;
        /// Time of the broker's clock in ms if the topic uses it as the time of records, else -1.
        log_append_time_ms: i64 => 2.., default -1, ignorable true;
        log_start_offset: i64 => 5.., default -1, ignorable true;
        /// Records that caused the refusal of the batch.
        record_errors: Array<'a, RecordError<'a>> => 8.., ignorable true;
        error_message: Option<&'a str> => 8.., default None, ignorable true;
        /// Leader of the partition, with NOT_LEADER_OR_FOLLOWER.
        current_leader: CurrentLeader => 10.., tag 0, ignorable true;
    }

    /// The reason why one record caused the refusal of its batch.
    RecordError<'a> {
        /// Position of the record in the batch, from 0.
        batch_index: i32 => 8..;
        batch_index_error_message: Option<&'a str> => 8.., default None;
    }
}
