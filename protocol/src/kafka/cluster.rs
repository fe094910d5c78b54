//! DescribeCluster (60) and DescribeLogDirs (35): the cluster as operators see it.
//! Owns their layouts. Any core.
//!
//! Changes by version. DescribeCluster: 1 brokers or controllers; 2 fenced brokers. DescribeLogDirs: 2 flexible; 3 an
//! error for the whole response; 4 sizes of the volume; 5 cordoned directories (KIP-1066).

use super::array::Array;
use super::error::KafkaError;
use super::metadata::AUTHORIZED_OPERATIONS_NONE;
use super::table::structures;

/// The kinds of listeners that DescribeCluster can ask for (KIP-919).
pub mod endpoint_type {
    /// The listeners for clients.
    pub const BROKERS: i8 = 1;
    /// The listeners of Kafka's controllers, which ouzel does not have.
    pub const CONTROLLERS: i8 = 2;
    /// ouzel's admin ports. The number is our own, and far from the ones that Kafka may assign next.
    pub const ADMIN_PORTS: i8 = 91;
}

structures! {
    /// The parts of the cluster to describe.
    DescribeClusterRequest {
        include_cluster_authorized_operations: bool => 0..;
        /// One of the constants in [`endpoint_type`].
        endpoint_type: i8 => 1.., default 1;
        include_fenced_brokers: bool => 2..;
    }

    /// The description of the cluster.
    DescribeClusterResponse<'a> {
        throttle_time_ms: i32 => 0.., ignorable true;
        error_code: KafkaError => 0..;
        error_message: Option<&'a str> => 0.., default None;
        /// The same type of endpoint as in the request.
        endpoint_type: i8 => 1.., default 1;
        cluster_id: &'a str => 0..;
        /// Node id of the controller; -1 for none.
        controller_id: i32 => 0.., default -1;
        brokers: Array<'a, ClusterBroker<'a>> => 0..;
        /// Client's authorized operations, as bits; [`AUTHORIZED_OPERATIONS_NONE`] if not requested.
        cluster_authorized_operations: i32 => 0.., default AUTHORIZED_OPERATIONS_NONE;
    }

    /// The address of a broker.
    ClusterBroker<'a> {
        broker_id: i32 => 0..;
        host: &'a str => 0..;
        port: i32 => 0..;
        /// Rack of the broker; null for none.
        rack: Option<&'a str> => 0.., default None;
        is_fenced: bool => 2..;
    }
}

structures! {
    /// The topics whose disk space to describe.
    DescribeLogDirsRequest<'a> {
        /// Topics; null for all.
        topics: Option<Array<'a, LogDirsTopic<'a>>> => 0.., default Some(Array::EMPTY);
    }

    /// Partitions of one topic.
    LogDirsTopic<'a> {
        topic: &'a str => 0..;
        partitions: Array<'a, i32> => 0..;
    }

    /// The log directories of the broker.
    DescribeLogDirsResponse<'a> {
        throttle_time_ms: i32 => 0.., ignorable true;
        error_code: KafkaError => 3.., ignorable true;
        results: Array<'a, LogDir<'a>> => 0..;
    }

    /// One log directory.
    LogDir<'a> {
        /// `NONE` if the broker can use the directory.
        error_code: KafkaError => 0..;
        /// Absolute path of the directory.
        log_dir: &'a str => 0..;
        topics: Array<'a, LogDirTopic<'a>> => 0..;
        /// Size of the volume in bytes; -1 if not known.
        total_bytes: i64 => 4.., default -1, ignorable true;
        /// Free bytes of the volume; -1 if not known.
        usable_bytes: i64 => 4.., default -1, ignorable true;
        /// Whether the directory takes no new partitions.
        is_cordoned: bool => 5.., ignorable true;
    }

    /// The partitions of one topic in the directory.
    LogDirTopic<'a> {
        name: &'a str => 0..;
        partitions: Array<'a, LogDirPartition> => 0..;
    }

    /// The size of one partition in the directory.
    LogDirPartition {
        partition_index: i32 => 0..;
        /// Size of the partition's segments in bytes.
        partition_size: i64 => 0..;
        /// Number of records by which this replica lags behind.
        offset_lag: i64 => 0..;
        /// Whether this replica is to replace the one in another directory.
        is_future_key: bool => 0..;
    }
}
