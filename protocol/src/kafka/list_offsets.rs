//! ListOffsets (key 2): the offset of a point in time. Owns its layout. Any core.
//!
//! Changes since version 1: 2 isolation and throttling; 4 leader epochs; 6 flexible; 7 the record with the highest
//! timestamp (-3); 8 the first offset in local storage (-4); 9 the last offset in remote storage (-5); 10 a timeout; 11
//! the first offset that must still be copied to remote storage (-6).

use super::array::Array;
use super::error::KafkaError;
use super::table::structures;

structures! {
    /// The partitions and points in time whose offsets to look up.
    ListOffsetsRequest<'a> {
        /// Node id of the follower that sends the request; -1 for a consumer.
        replica_id: i32 => 0..;
        /// 0 to see offsets up to the high watermark, 1 to see them up to the last stable offset.
        isolation_level: i8 => 2..;
        topics: Array<'a, ListOffsetsTopic<'a>> => 0..;
        /// Time that the broker may wait for remote storage, in ms.
        timeout_ms: i32 => 10.., ignorable true;
    }

    /// Partitions of one topic.
    ListOffsetsTopic<'a> {
        name: &'a str => 0..;
        partitions: Array<'a, ListOffsetsPartition> => 0..;
    }

    /// A point in time in one partition.
    ListOffsetsPartition {
        partition_index: i32 => 0..;
        /// Leader epoch that the client knows; -1 for none.
        current_leader_epoch: i32 => 4.., default -1, ignorable true;
        /// Milliseconds since 1970. -1 is the latest offset, -2 the earliest, and -3 the record with the highest
        /// timestamp. The module's documentation explains -4 to -6.
        timestamp: i64 => 0..;
    }
}

structures! {
    /// The offsets of each partition.
    ListOffsetsResponse<'a> {
        throttle_time_ms: i32 => 2.., ignorable true;
        topics: Array<'a, ListOffsetsTopicResponse<'a>> => 0..;
    }

    /// Offsets in one topic.
    ListOffsetsTopicResponse<'a> {
        name: &'a str => 0..;
        partitions: Array<'a, ListOffsetsPartitionResponse> => 0..;
    }

    /// The offset in one partition.
    ListOffsetsPartitionResponse {
        partition_index: i32 => 0..;
        error_code: KafkaError => 0..;
        /// Timestamp of the record; -1 for none.
        timestamp: i64 => 1.., default -1, ignorable true;
        /// Offset of the record; -1 for none.
        offset: i64 => 1.., default -1, ignorable true;
        /// Leader epoch in which the record was appended; -1 if not known.
        leader_epoch: i32 => 4.., default -1;
    }
}
