//! Records of groups in which the broker assigns the partitions (KIP-848), kinds 3 to 8 and 16. Owns their layouts. Any
//! core.
//!
//! Changes, all as tagged fields: the hash of the topics (KIP-1101), the creation time of the group (KIP-1282), the
//! time of an assignment (KIP-1263), the epochs at which partitions were assigned (KIP-1251), the data of members of
//! the classic protocol (the online migration of KIP-848).

use super::{Value, Versions};
use crate::ids::TopicId;
use crate::kafka::array::Array;
use crate::kafka::table::structures;

structures! {
    /// The key of a group.
    ConsumerGroupKey<'a> {
        group_id: &'a str => 0..;
    }

    /// The key of a member.
    ConsumerGroupMemberKey<'a> {
        group_id: &'a str => 0..;
        member_id: &'a str => 0..;
    }

    /// The key of a regular expression.
    RegularExpressionKey<'a> {
        group_id: &'a str => 0..;
        regular_expression: &'a str => 0..;
    }
}

structures! {
    /// The state of a group.
    ConsumerGroupMetadataValue {
        /// Number of changes of the group's members and their subscriptions.
        epoch: i32 => 0..;
        /// A hash of the metadata of all topics that the group subscribes to; 0 for none.
        metadata_hash: i64 => 0.., tag 0;
        /// Creation time of the group, in ms of the wall clock; -1 if not known.
        creation_time_ms: i64 => 0.., default -1, tag 1;
        /// Time at which a member last left, in ms of the wall clock; -1 if not known. Kafka does not have this field.
        last_leave_time_ms: i64 => 0.., default -1, tag 100;
    }

    /// The topics that a group subscribes to, as the group knew them.
    ConsumerGroupPartitionMetadataValue<'a> {
        topics: Array<'a, SubscribedTopic<'a>> => 0..;
    }

    /// One topic.
    SubscribedTopic<'a> {
        topic_id: TopicId => 0..;
        topic_name: &'a str => 0..;
        num_partitions: i32 => 0..;
        /// Racks of the partitions.
        partition_metadata: Array<'a, RackedPartition<'a>> => 0..;
    }

    /// The racks of one partition.
    RackedPartition<'a> {
        partition: i32 => 0..;
        /// Racks of the partition's replicas.
        racks: Array<'a, &'a str> => 0..;
    }

    /// The subscription and settings of a member.
    MemberMetadataValue<'a> {
        instance_id: Option<&'a str> => 0..;
        rack_id: Option<&'a str> => 0..;
        client_id: &'a str => 0..;
        client_host: &'a str => 0..;
        subscribed_topic_names: Array<'a, &'a str> => 0..;
        subscribed_topic_regex: Option<&'a str> => 0..;
        /// Time that the member may take to give partitions back, in ms.
        rebalance_timeout_ms: i32 => 0.., default -1;
        /// Assignor of the broker that the member asks for.
        server_assignor: Option<&'a str> => 0..;
        /// Data of a member of the classic protocol; null for a member of the consumer protocol.
        classic_member_metadata: Option<ClassicMemberMetadata<'a>> => 0.., default None, tag 0;
    }

    /// The data of a member of the classic protocol.
    ClassicMemberMetadata<'a> {
        session_timeout_ms: i32 => 0..;
        /// Protocols that the member supports, the preferred one first.
        supported_protocols: Array<'a, ClassicMemberProtocol<'a>> => 0..;
    }

    /// One protocol of a member of the classic protocol.
    ClassicMemberProtocol<'a> {
        name: &'a str => 0..;
        metadata: &'a [u8] => 0..;
    }

    /// The group epoch and the time of the assignment.
    TargetAssignmentMetadataValue {
        /// The group epoch for which the assignment was made.
        assignment_epoch: i32 => 0..;
        /// Time of the assignment, in ms of the wall clock; 0 if not known.
        assignment_timestamp: i64 => 0.., tag 0;
    }

    /// The partitions that a member should read.
    TargetAssignmentMemberValue<'a> {
        topic_partitions: Array<'a, TargetTopicPartitions<'a>> => 0..;
    }

    /// Partitions of one topic.
    TargetTopicPartitions<'a> {
        topic_id: TopicId => 0..;
        partitions: Array<'a, i32> => 0..;
    }

    /// The partitions that a member reads.
    CurrentMemberAssignmentValue<'a> {
        member_epoch: i32 => 0..;
        /// The previous epoch. The member sends it again if it did not get the last response.
        previous_member_epoch: i32 => 0..;
        /// 0 for stable, 1 if the member must give partitions back, 2 if it waits for partitions of other members.
        state: i8 => 0..;
        /// Partitions that the member has.
        assigned_partitions: Array<'a, CurrentTopicPartitions<'a>> => 0..;
        /// Partitions that the member must give back.
        partitions_pending_revocation: Array<'a, CurrentTopicPartitions<'a>> => 0..;
    }

    /// Partitions of one topic.
    CurrentTopicPartitions<'a> {
        topic_id: TopicId => 0..;
        partitions: Array<'a, i32> => 0..;
        /// The epoch at which each partition was assigned; null if not known.
        assignment_epochs: Option<Array<'a, i32>> => 0.., default None, tag 0;
    }

    /// The topics whose names match a regular expression.
    RegularExpressionValue<'a> {
        topics: Array<'a, &'a str> => 0..;
        /// Version of the metadata in which the topics were found.
        version: i64 => 0..;
        /// Time of the search, in ms of the wall clock.
        timestamp: i64 => 0..;
    }
}

/// Implements [`Value`] for values with one version, which is flexible.
macro_rules! only_version {
    ($($value:ty),* $(,)?) => {$(
        impl<'a> Value<'a> for $value {
            const VERSIONS: Versions = Versions { last: 0, flexible_from: 0 };

            fn version(&self) -> i16 {
                0
            }
        }
    )*};
}

pub(super) use only_version;

only_version! {
    ConsumerGroupMetadataValue,
    ConsumerGroupPartitionMetadataValue<'a>,
    MemberMetadataValue<'a>,
    TargetAssignmentMetadataValue,
    TargetAssignmentMemberValue<'a>,
    CurrentMemberAssignmentValue<'a>,
    RegularExpressionValue<'a>,
}
