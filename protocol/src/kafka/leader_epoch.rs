//! OffsetForLeaderEpoch (key 23): the end of a leader epoch (KIP-320). Owns its layout. Any core.
//!
//! Changes since version 2: 3 the replica id; 4 flexible.

use super::array::Array;
use super::error::KafkaError;
use super::table::structures;

structures! {
    /// The leader epochs whose ends to look up.
    OffsetForLeaderEpochRequest<'a> {
        /// Node id of the follower that sends the request; -1 for a consumer, -2 for other clients.
        replica_id: i32 => 3.., default -2, ignorable true;
        topics: Array<'a, LeaderEpochTopic<'a>> => 0..;
    }

    /// Partitions of one topic.
    LeaderEpochTopic<'a> {
        topic: &'a str => 0..;
        partitions: Array<'a, LeaderEpochPartition> => 0..;
    }

    /// A leader epoch of one partition.
    LeaderEpochPartition {
        partition: i32 => 0..;
        /// Leader epoch that the client knows; -1 for none.
        current_leader_epoch: i32 => 2.., default -1, ignorable true;
        /// The epoch whose end to look up.
        leader_epoch: i32 => 0..;
    }
}

structures! {
    /// The ends of the epochs.
    OffsetForLeaderEpochResponse<'a> {
        throttle_time_ms: i32 => 2.., ignorable true;
        topics: Array<'a, LeaderEpochTopicResponse<'a>> => 0..;
    }

    /// The ends of epochs in one topic.
    LeaderEpochTopicResponse<'a> {
        topic: &'a str => 0..;
        partitions: Array<'a, LeaderEpochPartitionResponse> => 0..;
    }

    /// The end of an epoch in one partition.
    LeaderEpochPartitionResponse {
        /// `NONE` if the end of the epoch is known.
        error_code: KafkaError => 0..;
        partition: i32 => 0..;
        /// The largest epoch with records, up to the requested one; -1 for none.
        leader_epoch: i32 => 1.., default -1, ignorable true;
        /// The offset after the epoch's last record; -1 for none.
        end_offset: i64 => 0.., default -1;
    }
}
