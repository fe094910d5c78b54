//! AlterReplicaLogDirs (34), which moves replicas between the log directories of one broker. Version 2 is flexible. Any
//! core.

use super::array::Array;
use super::error::KafkaError;
use super::table::structures;

structures! {
    /// The directories in which replicas should be.
    AlterReplicaLogDirsRequest<'a> {
        dirs: Array<'a, ReplicaLogDir<'a>> => 0..;
    }

    /// The replicas for one directory.
    ReplicaLogDir<'a> {
        /// An absolute path.
        path: &'a str => 0..;
        topics: Array<'a, ReplicaLogDirTopic<'a>> => 0..;
    }

    /// The replicas of one topic.
    ReplicaLogDirTopic<'a> {
        name: &'a str => 0..;
        partitions: Array<'a, i32> => 0..;
    }

    /// The result for each replica.
    AlterReplicaLogDirsResponse<'a> {
        throttle_time_ms: i32 => 0..;
        results: Array<'a, ReplicaLogDirTopicResult<'a>> => 0..;
    }

    /// The results for one topic.
    ReplicaLogDirTopicResult<'a> {
        topic_name: &'a str => 0..;
        partitions: Array<'a, ReplicaLogDirResult> => 0..;
    }

    /// The result for one replica.
    ReplicaLogDirResult {
        partition_index: i32 => 0..;
        error_code: KafkaError => 0..;
    }
}
