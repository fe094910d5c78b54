//! AddPartitionsToTxn (24), AddOffsetsToTxn (25), EndTxn (26) and TxnOffsetCommit (28): the requests of a transactional
//! producer. Owns their layouts. Any core.
//!
//! Changes by version. All: 3 flexible. The first three: 2 PRODUCER_FENCED instead of INVALID_PRODUCER_EPOCH. EndTxn: 5
//! raises the epoch (KIP-890). TxnOffsetCommit: 2 leader epochs; 3 the member (KIP-447); 4 TRANSACTION_ABORTABLE; 5
//! adds its group to the transaction; 6 topic ids instead of names. Later versions of AddPartitionsToTxn are for
//! Kafka's brokers.

use super::array::Array;
use super::error::KafkaError;
use super::table::structures;
use crate::ids::TopicId;

structures! {
    /// The partitions that a producer is about to write to.
    AddPartitionsToTxnRequest<'a> {
        transactional_id: &'a str => 0..;
        producer_id: i64 => 0..;
        producer_epoch: i16 => 0..;
        topics: Array<'a, TransactionTopic<'a>> => 0..;
    }

    /// The partitions of one topic in a transaction.
    TransactionTopic<'a> {
        name: &'a str => 0..;
        partitions: Array<'a, i32> => 0..;
    }

    /// The result for each partition.
    AddPartitionsToTxnResponse<'a> {
        throttle_time_ms: i32 => 0.., ignorable true;
        topics: Array<'a, TransactionTopicResponse<'a>> => 0..;
    }

    /// The results for one topic.
    TransactionTopicResponse<'a> {
        name: &'a str => 0..;
        partitions: Array<'a, TransactionPartitionResponse> => 0..;
    }

    /// The result for one partition.
    TransactionPartitionResponse {
        partition_index: i32 => 0..;
        error_code: KafkaError => 0..;
    }
}

structures! {
    /// The group whose offsets a producer is about to commit.
    AddOffsetsToTxnRequest<'a> {
        transactional_id: &'a str => 0..;
        producer_id: i64 => 0..;
        producer_epoch: i16 => 0..;
        group_id: &'a str => 0..;
    }

    /// The result.
    AddOffsetsToTxnResponse {
        throttle_time_ms: i32 => 0.., ignorable true;
        error_code: KafkaError => 0..;
    }
}

structures! {
    /// The outcome that a producer wants for its transaction.
    EndTxnRequest<'a> {
        transactional_id: &'a str => 0..;
        producer_id: i64 => 0..;
        producer_epoch: i16 => 0..;
        /// Whether to commit. Otherwise the transaction aborts.
        committed: bool => 0..;
    }

    /// The result, and the id and epoch for the next transaction.
    EndTxnResponse {
        throttle_time_ms: i32 => 0.., ignorable true;
        error_code: KafkaError => 0..;
        producer_id: i64 => 5.., default -1, ignorable true;
        producer_epoch: i16 => 5.., default -1, ignorable true;
    }
}

structures! {
    /// The offsets of a group that share the fate of a transaction.
    TxnOffsetCommitRequest<'a> {
        transactional_id: &'a str => 0..;
        group_id: &'a str => 0..;
        producer_id: i64 => 0..;
        producer_epoch: i16 => 0..;
        /// Generation or epoch of the member; -1 for a client that is no member.
        generation_id_or_member_epoch: i32 => 3.., default -1;
        member_id: &'a str => 3..;
        group_instance_id: Option<&'a str> => 3.., default None;
        topics: Array<'a, TxnOffsetCommitTopic<'a>> => 0..;
    }

    /// The offsets to commit in one topic.
    TxnOffsetCommitTopic<'a> {
        name: &'a str => 0..=5, ignorable true;
        topic_id: TopicId => 6.., ignorable true;
        partitions: Array<'a, TxnOffsetCommitPartition<'a>> => 0..;
    }

    /// The offset to commit in one partition.
    TxnOffsetCommitPartition<'a> {
        partition_index: i32 => 0..;
        /// Next offset to read.
        committed_offset: i64 => 0..;
        /// Leader epoch of the last record that was read; -1 for none.
        committed_leader_epoch: i32 => 2.., default -1, ignorable true;
        committed_metadata: Option<&'a str> => 0.., default Some("");
    }

    /// The result for each partition.
    TxnOffsetCommitResponse<'a> {
        throttle_time_ms: i32 => 0.., ignorable true;
        topics: Array<'a, TxnOffsetCommitTopicResponse<'a>> => 0..;
    }

    /// The results for one topic.
    TxnOffsetCommitTopicResponse<'a> {
        name: &'a str => 0..=5, ignorable true;
        topic_id: TopicId => 6.., ignorable true;
        partitions: Array<'a, TransactionPartitionResponse> => 0..;
    }
}
