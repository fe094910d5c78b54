//! DeleteRecords (key 21): the deletion of the oldest records of partitions. Owns its layout. Any core.
//!
//! Changes by version: 2 flexible.

use super::array::Array;
use super::error::KafkaError;
use super::table::structures;

structures! {
    /// The partitions whose oldest records to delete.
    DeleteRecordsRequest<'a> {
        topics: Array<'a, DeleteRecordsTopic<'a>> => 0..;
        timeout_ms: i32 => 0..;
    }

    /// Partitions of one topic.
    DeleteRecordsTopic<'a> {
        name: &'a str => 0..;
        partitions: Array<'a, DeleteRecordsPartition> => 0..;
    }

    /// The new log start of one partition.
    DeleteRecordsPartition {
        partition_index: i32 => 0..;
        /// The first offset to keep; -1 for the high watermark.
        offset: i64 => 0..;
    }
}

structures! {
    /// The result for each partition.
    DeleteRecordsResponse<'a> {
        throttle_time_ms: i32 => 0.., ignorable true;
        topics: Array<'a, DeleteRecordsTopicResponse<'a>> => 0..;
    }

    /// The results for the partitions of one topic.
    DeleteRecordsTopicResponse<'a> {
        name: &'a str => 0..;
        partitions: Array<'a, DeleteRecordsPartitionResponse> => 0..;
    }

    /// The result for one partition.
    DeleteRecordsPartitionResponse {
        partition_index: i32 => 0..;
        /// The new log start of the partition; -1 after an error.
        low_watermark: i64 => 0..;
        error_code: KafkaError => 0..;
    }
}
