//! AlterPartitionReassignments (45), ListPartitionReassignments (46), ElectLeaders (43) and UnregisterBroker (64): the
//! requests that change where partitions are.

use super::array::Array;
use super::error::KafkaError;
use super::table::structures;

structures! {
    /// New replicas for partitions.
    AlterPartitionReassignmentsRequest<'a> {
        timeout_ms: i32 => 0.., default 60_000;
        allow_replication_factor_change: bool => 1.., default true;
        topics: Array<'a, ReassignedTopic<'a>> => 0..;
    }

    /// Partitions of one topic.
    ReassignedTopic<'a> {
        name: &'a str => 0..;
        partitions: Array<'a, ReassignedPartition<'a>> => 0..;
    }

    /// The new replicas of one partition.
    ReassignedPartition<'a> {
        partition_index: i32 => 0..;
        /// The preferred leader comes first. Null cancels the reassignment.
        replicas: Option<Array<'a, i32>> => 0.., default None;
    }

    /// The outcome for each partition.
    AlterPartitionReassignmentsResponse<'a> {
        throttle_time_ms: i32 => 0.., ignorable true;
        allow_replication_factor_change: bool => 1.., default true, ignorable true;
        error_code: KafkaError => 0..;
        error_message: Option<&'a str> => 0.., default Some("");
        responses: Array<'a, TopicOutcomes<'a>> => 0..;
    }

    /// The outcomes for the partitions of one topic.
    TopicOutcomes<'a> {
        name: &'a str => 0..;
        partitions: Array<'a, PartitionOutcome<'a>> => 0..;
    }

    /// The outcome for one partition.
    PartitionOutcome<'a> {
        partition_index: i32 => 0..;
        error_code: KafkaError => 0..;
        error_message: Option<&'a str> => 0.., default Some("");
    }
}

structures! {
    /// The partitions whose reassignments to list.
    ListPartitionReassignmentsRequest<'a> {
        timeout_ms: i32 => 0.., default 60_000;
        /// Topics; null for all.
        topics: Option<Array<'a, ReassignmentsTopic<'a>>> => 0.., default None;
    }

    /// Partitions of one topic.
    ReassignmentsTopic<'a> {
        name: &'a str => 0..;
        partition_indexes: Array<'a, i32> => 0..;
    }

    /// The reassignments in progress.
    ListPartitionReassignmentsResponse<'a> {
        throttle_time_ms: i32 => 0.., ignorable true;
        error_code: KafkaError => 0..;
        error_message: Option<&'a str> => 0.., default Some("");
        topics: Array<'a, MovingTopic<'a>> => 0..;
    }

    /// The reassignments of one topic.
    MovingTopic<'a> {
        name: &'a str => 0..;
        partitions: Array<'a, MovingPartition<'a>> => 0..;
    }

    /// The reassignment of one partition.
    MovingPartition<'a> {
        partition_index: i32 => 0..;
        replicas: Array<'a, i32> => 0..;
        adding_replicas: Array<'a, i32> => 0..;
        removing_replicas: Array<'a, i32> => 0..;
    }
}

structures! {
    /// The partitions that should get a leader.
    ElectLeadersRequest<'a> {
        /// 0 for the preferred leader, 1 for any replica even if it lacks records.
        election_type: i8 => 1..;
        /// Topics; null for all.
        topic_partitions: Option<Array<'a, ElectionTopic<'a>>> => 0.., default Some(Array::default());
        timeout_ms: i32 => 0.., default 60_000;
    }

    /// Partitions of one topic.
    ElectionTopic<'a> {
        topic: &'a str => 0..;
        partitions: Array<'a, i32> => 0..;
    }

    /// The outcome for each partition.
    ElectLeadersResponse<'a> {
        throttle_time_ms: i32 => 0.., ignorable true;
        error_code: KafkaError => 1..;
        replica_election_results: Array<'a, ElectionResults<'a>> => 0..;
    }

    /// The outcomes for the partitions of one topic.
    ElectionResults<'a> {
        topic: &'a str => 0..;
        partition_result: Array<'a, ElectionResult<'a>> => 0..;
    }

    /// The outcome for one partition.
    ElectionResult<'a> {
        partition_id: i32 => 0..;
        error_code: KafkaError => 0..;
        error_message: Option<&'a str> => 0.., default Some("");
    }

    /// The broker that should leave the cluster.
    UnregisterBrokerRequest {
        broker_id: i32 => 0..;
    }

    /// The outcome.
    UnregisterBrokerResponse<'a> {
        throttle_time_ms: i32 => 0.., ignorable true;
        error_code: KafkaError => 0..;
        error_message: Option<&'a str> => 0.., default Some("");
    }
}
