//! Says for every API of both protocols which permission it requires and how it is scheduled. Adding an API without an
//! entry here is a compile error. The permissions match those of Kafka 4.4.

use ouzel_protocol::access::Operation::{self, Alter, AlterConfigs, Delete, Describe, DescribeConfigs, Read};
use ouzel_protocol::kafka::ApiKey;
use ouzel_protocol::native::Api;

/// The permission that a request needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RequiredPermission {
    /// None, and the request may precede the authentication.
    Nothing,
    /// Any user.
    Login,
    /// This operation on the cluster. The dispatcher checks it.
    Cluster(Operation),
    /// The same, for a request that reads ACLs or changes users or ACLs. A node without a token refuses it.
    Grants(Operation),
    /// This operation on the group that the request names. The dispatcher checks it.
    Group(Operation),
    /// A permission for each topic, group or transactional id in the request. The handler checks them.
    Rows,
}

/// The way in which a request waits for its turn.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Class {
    /// Moves records, with queues and memory of its own.
    Records,
    /// Has a small response, and waits for no other request.
    Immediate,
    /// May have a large response, so only a few are handled concurrently.
    Description,
    /// Waits for a majority of the nodes.
    Change,
    /// Is about groups or transactions, and may wait for their coordinators.
    Groups,
    /// Comes from a member or a transaction, which expires if the request waits too long.
    Member,
    /// May wait for the other members of its group.
    Rebalance,
}

/// Returns the row of one of Kafka's APIs.
pub(crate) fn of_kafka(api: ApiKey) -> (RequiredPermission, Class) {
    match api {
        ApiKey::ApiVersions | ApiKey::SaslHandshake | ApiKey::SaslAuthenticate => {
            (RequiredPermission::Nothing, Class::Immediate)
        }
        ApiKey::Produce | ApiKey::Fetch => (RequiredPermission::Rows, Class::Records),
        ApiKey::InitProducerId => (RequiredPermission::Rows, Class::Immediate),
        ApiKey::DescribeCluster
        | ApiKey::CreateDelegationToken
        | ApiKey::RenewDelegationToken
        | ApiKey::ExpireDelegationToken
        | ApiKey::DescribeDelegationToken => (RequiredPermission::Login, Class::Description),
        ApiKey::Metadata
        | ApiKey::ListOffsets
        | ApiKey::OffsetForLeaderEpoch
        | ApiKey::DescribeConfigs
        | ApiKey::DescribeProducers
        | ApiKey::DescribeTopicPartitions => (RequiredPermission::Rows, Class::Description),
        ApiKey::CreateTopics
        | ApiKey::DeleteTopics
        | ApiKey::CreatePartitions
        | ApiKey::DeleteRecords
        | ApiKey::AlterConfigs
        | ApiKey::IncrementalAlterConfigs => (RequiredPermission::Rows, Class::Change),
        ApiKey::FindCoordinator
        | ApiKey::OffsetFetch
        | ApiKey::DescribeGroups
        | ApiKey::ConsumerGroupDescribe
        | ApiKey::ShareGroupDescribe
        | ApiKey::DescribeShareGroupOffsets
        | ApiKey::ListGroups
        | ApiKey::DescribeTransactions
        | ApiKey::ListTransactions
        | ApiKey::DeleteGroups => (RequiredPermission::Rows, Class::Groups),
        ApiKey::JoinGroup | ApiKey::SyncGroup => (RequiredPermission::Group(Read), Class::Rebalance),
        ApiKey::Heartbeat
        | ApiKey::LeaveGroup
        | ApiKey::ConsumerGroupHeartbeat
        | ApiKey::ShareGroupHeartbeat
        | ApiKey::OffsetCommit => (RequiredPermission::Group(Read), Class::Member),
        ApiKey::AddPartitionsToTxn | ApiKey::AddOffsetsToTxn | ApiKey::TxnOffsetCommit | ApiKey::EndTxn => {
            (RequiredPermission::Rows, Class::Member)
        }
        ApiKey::ShareFetch | ApiKey::ShareAcknowledge => (RequiredPermission::Group(Read), Class::Member),
        ApiKey::WriteTxnMarkers => (RequiredPermission::Rows, Class::Change),
        ApiKey::AlterShareGroupOffsets => (RequiredPermission::Group(Read), Class::Groups),
        ApiKey::OffsetDelete | ApiKey::DeleteShareGroupOffsets => (RequiredPermission::Group(Delete), Class::Groups),
        ApiKey::DescribeLogDirs | ApiKey::DescribeQuorum | ApiKey::ListPartitionReassignments => {
            (RequiredPermission::Cluster(Describe), Class::Description)
        }
        ApiKey::UpdateFeatures | ApiKey::AlterReplicaLogDirs => {
            (RequiredPermission::Cluster(Alter), Class::Description)
        }
        ApiKey::AlterPartitionReassignments | ApiKey::ElectLeaders | ApiKey::UnregisterBroker => {
            (RequiredPermission::Cluster(Alter), Class::Change)
        }
        ApiKey::DescribeClientQuotas | ApiKey::ListConfigResources => {
            (RequiredPermission::Cluster(DescribeConfigs), Class::Description)
        }
        ApiKey::AlterClientQuotas => (RequiredPermission::Cluster(AlterConfigs), Class::Change),
        // Kafka lists users even without security, and librdkafka crashes if the whole request fails.
        ApiKey::DescribeUserScramCredentials => (RequiredPermission::Cluster(Describe), Class::Description),
        ApiKey::DescribeAcls => (RequiredPermission::Grants(Describe), Class::Description),
        ApiKey::CreateAcls | ApiKey::DeleteAcls | ApiKey::AlterUserScramCredentials => {
            (RequiredPermission::Grants(Alter), Class::Change)
        }
    }
}

/// Returns the permission that a native request needs. That of Control is in the row of the request that it carries.
pub(crate) fn of_native(api: Api) -> RequiredPermission {
    match api {
        Api::Hello | Api::Control => RequiredPermission::Nothing,
        Api::Produce | Api::Fetch | Api::Metadata | Api::DescribeTopic | Api::DescribeMirrors => {
            RequiredPermission::Rows
        }
        Api::Health => RequiredPermission::Cluster(Describe),
        Api::Purge
        | Api::BeginRestore
        | Api::Import
        | Api::RestoreGroup
        | Api::FinishRestore
        | Api::AlterMirrors
        | Api::MirrorGroup
        | Api::ImportMany => RequiredPermission::Cluster(Alter),
    }
}
