//! Fetch (key 1): reading batches. Owns its layout; never reads a batch. Any core.
//!
//! Changes since version 4 (the oldest with magic 2): 5 log start; 7 fetch sessions (KIP-227); 9 the leader epoch that
//! the client knows (KIP-320); 11 racks and preferred replicas (KIP-392); 12 flexible, diverging epochs; 13 topic ids
//! instead of names; 15 the replica id becomes a tagged field; 16 endpoints of new leaders (KIP-951); 17 the log
//! directory of a follower; 18 the high watermark that a follower knows (KIP-1166).

use super::array::Array;
use super::error::KafkaError;
use super::field::Records;
use super::leader::{CurrentLeader, NodeEndpoint};
use super::table::structures;
use crate::ids::TopicId;

structures! {
    /// The partitions to read, and the conditions for a response.
    FetchRequest<'a> {
        /// Id of the cluster that the sender expects.
        cluster_id: Option<&'a str> => 12.., default None, tag 0, ignorable true;
        /// Node id of the follower that sends the request; -1 for a consumer.
        replica_id: i32 => ..=14, default -1;
        /// Node id and epoch of the follower that sends the request.
        replica_state: ReplicaState => 15.., tag 1;
        /// Time that the broker may wait for `min_bytes`, in ms.
        max_wait_ms: i32 => 0..;
        /// Bytes of records that are enough for a response.
        min_bytes: i32 => 0..;
        /// The largest size of all records in bytes. The first batch is sent even if it is larger (KIP-74).
        max_bytes: i32 => 3.., default i32::MAX, ignorable true;
        /// 0 to read all records, 1 to read no records of uncommitted transactions.
        isolation_level: i8 => 4..;
        /// Id of the fetch session; 0 for none.
        session_id: i32 => 7..;
        /// Number of the request in its session; -1 for no session, 0 for a new one.
        session_epoch: i32 => 7.., default -1;
        /// Partitions to read. In a session, only new and changed ones.
        topics: Array<'a, FetchTopic<'a>> => 0..;
        /// Partitions to remove from the session.
        forgotten_topics_data: Array<'a, ForgottenTopic<'a>> => 7..;
        rack_id: &'a str => 11.., ignorable true;
    }

    /// The identity of a follower.
    ReplicaState {
        /// Node id of the follower; -1 for a consumer.
        replica_id: i32 => 15.., default -1;
        /// Epoch of the follower; -1 for a consumer.
        replica_epoch: i64 => 15.., default -1;
    }

    /// The partitions of one topic to read.
    FetchTopic<'a> {
        topic: &'a str => ..=12, ignorable true;
        topic_id: TopicId => 13.., ignorable true;
        partitions: Array<'a, FetchPartition> => 0..;
    }

    /// One partition to read.
    FetchPartition {
        partition: i32 => 0..;
        /// Leader epoch that the client knows; -1 for none.
        current_leader_epoch: i32 => 9.., default -1, ignorable true;
        fetch_offset: i64 => 0..;
        /// Leader epoch of the last record that the follower has; -1 for none.
        last_fetched_epoch: i32 => 12.., default -1;
        /// Log start of the follower; -1 for a consumer.
        log_start_offset: i64 => 5.., default -1, ignorable true;
        partition_max_bytes: i32 => 0..;
        /// Id of the directory in which the follower stores the partition.
        replica_directory_id: TopicId => 17.., tag 0, ignorable true;
        /// High watermark that the follower knows; `i64::MAX` for a consumer.
        high_watermark: i64 => 18.., default i64::MAX, tag 1, ignorable true;
    }

    /// Partitions of one topic to remove from the session.
    ForgottenTopic<'a> {
        topic: &'a str => 7..=12, ignorable true;
        topic_id: TopicId => 13.., ignorable true;
        partitions: Array<'a, i32> => 7..;
    }
}

structures! {
    /// The batches that were read.
    FetchResponse<'a> {
        throttle_time_ms: i32 => 1.., ignorable true;
        /// Reason why the fetch session is refused, or `NONE`.
        error_code: KafkaError => 7.., ignorable true;
        /// Id of the fetch session; 0 for none.
        session_id: i32 => 7..;
        responses: Array<'a, FetchTopicResponse<'a>> => 0..;
        /// Addresses of the leaders that the results name.
        node_endpoints: Array<'a, NodeEndpoint<'a>> => 16.., tag 0, ignorable true;
    }

    /// The batches of one topic.
    FetchTopicResponse<'a> {
        topic: &'a str => ..=12, ignorable true;
        topic_id: TopicId => 13.., ignorable true;
        partitions: Array<'a, FetchPartitionResponse<'a>> => 0..;
    }

    /// The batches of one partition.
    FetchPartitionResponse<'a> {
        partition_index: i32 => 0..;
        error_code: KafkaError => 0..;
        /// The offset below which all records are committed.
        high_watermark: i64 => 0..;
        /// The offset below which no transaction is open; -1 if not known.
        last_stable_offset: i64 => 4.., default -1, ignorable true;
        /// Log start of the partition; -1 if not known.
        log_start_offset: i64 => 5.., default -1, ignorable true;
        /// The epoch and offset at which the follower's log diverges from the leader's.
        diverging_epoch: EpochEndOffset => 12.., tag 0;
        /// Leader of the partition, if it is not this broker.
        current_leader: CurrentLeader => 12.., tag 1;
        /// The snapshot that the follower should fetch instead.
        snapshot_id: SnapshotId => 12.., tag 2;
        /// Aborted transactions in these batches; null if the request reads all records.
        aborted_transactions: Option<Array<'a, AbortedTransaction>> => 4.., default Some(Array::EMPTY), ignorable true;
        /// Node id of the replica to read from next time; -1 for the leader.
        preferred_read_replica: i32 => 11.., default -1;
        /// Consecutive batches. The first may begin before the requested offset, and the last may be cut.
        records: Records<'a> => 0..;
    }

    /// The end of a leader epoch.
    EpochEndOffset {
        epoch: i32 => 12.., default -1;
        /// The offset after the epoch's last record.
        end_offset: i64 => 12.., default -1;
    }

    /// A snapshot of the metadata log.
    SnapshotId {
        /// The offset after the snapshot's last record.
        end_offset: i64 => 0.., default -1;
        /// Epoch of the snapshot's last record.
        epoch: i32 => 0.., default -1;
    }

    /// An aborted transaction.
    AbortedTransaction {
        producer_id: i64 => 4..;
        first_offset: i64 => 4..;
    }
}
