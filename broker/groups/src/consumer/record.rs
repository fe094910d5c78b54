//! The records of a KIP-848 group, from which it is rebuilt. Owns the meaning of their fields. The byte layouts are
//! Kafka's, and `protocol` has them. Lives on the shard that owns the partition.

use std::sync::Arc;

use ouzel_broker_core::coordination::WallMs;
use ouzel_protocol::MetadataVersion;

use super::reconcile::CurrentAssignment;
use crate::ids::{Generation, InstanceId, MemberId, TopicName};
use crate::partition_set::PartitionSet;

/// One record of a group. The last record of a key counts, and `None` is a tombstone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ConsumerRecord {
    /// The group itself.
    Group(Option<StoredConsumerGroup>),
    /// The subscription of a member.
    Member(MemberId, Option<Arc<Subscription>>),
    /// The epoch of the group for which the assignment was made.
    TargetEpoch(Option<Generation>),
    /// The target assignment of a member.
    Target(MemberId, Option<PartitionSet>),
    /// The current assignment of a member.
    Current(MemberId, Option<CurrentAssignment>),
    /// The topics that a pattern matches.
    Pattern(Arc<str>, Option<ResolvedPattern>),
}

/// The group itself (Kafka's `ConsumerGroupMetadataValue`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoredConsumerGroup {
    /// Epoch of the group, which counts the changes of members, subscriptions and subscribed topics.
    pub epoch: Generation,
    /// Hash of the subscribed topics, as the group last saw them; 0 for none.
    pub metadata_hash: i64,
    /// Time at which the group was created, if it is known.
    pub created_at: Option<WallMs>,
    /// Time at which a member last left, if it is known.
    pub last_leave_at: Option<WallMs>,
}

/// The subscription of a member (Kafka's `ConsumerGroupMemberMetadataValue`).
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names of the fields suffice")]
pub struct Subscription {
    pub instance_id: Option<InstanceId>,
    pub rack_id: Option<Arc<str>>,
    pub client_id: Arc<str>,
    pub client_host: Arc<str>,
    /// Names of subscribed topics, ascending and without repetitions.
    pub topics: Arc<[TopicName]>,
    /// Pattern of the names of further subscribed topics.
    pub pattern: Option<Arc<str>>,
    /// Time that the member has to revoke partitions, in ms.
    pub rebalance_timeout_ms: u32,
    /// Name of the assignor that the member wants. This broker may not know a stored name.
    pub server_assignor: Option<Arc<str>>,
    /// Fields of a classic member; `None` for other members.
    pub classic: Option<ClassicSubscription>,
}

/// The fields that only classic members have.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClassicSubscription {
    /// Time without a heartbeat after which the member expires, in ms.
    pub session_timeout_ms: u32,
    /// Names of the offered protocols and the metadata for each, in order of preference.
    pub protocols: Vec<(Arc<str>, Arc<[u8]>)>,
}

/// The topics that a pattern matches (Kafka's `ConsumerGroupRegularExpressionValue`).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ResolvedPattern {
    /// Names of the topics, ascending.
    pub topics: Arc<[TopicName]>,
    /// Version of the metadata that the pattern was matched against.
    pub version: MetadataVersion,
    /// Time of the match.
    pub resolved_at: WallMs,
}

impl ConsumerRecord {
    /// Returns whether the record is a tombstone.
    #[must_use]
    pub fn is_tombstone(&self) -> bool {
        match self {
            ConsumerRecord::Group(stored) => stored.is_none(),
            ConsumerRecord::Member(_, subscription) => subscription.is_none(),
            ConsumerRecord::TargetEpoch(epoch) => epoch.is_none(),
            ConsumerRecord::Target(_, target) => target.is_none(),
            ConsumerRecord::Current(_, current) => current.is_none(),
            ConsumerRecord::Pattern(_, resolved) => resolved.is_none(),
        }
    }
}
