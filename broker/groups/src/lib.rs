//! The groups of one partition of `__consumer_offsets`: their members, assignments and committed offsets.
//!
//! Owns the rules of all group protocols and of committed offsets. In a classic group a member assigns the partitions.
//! In a KIP-848 group (`group.protocol=consumer`) the broker assigns them. A share group reads them as a queue.
//!
//! An event and its time go in, and [`Effects`] come out: records that the shard appends, and responses that it sends
//! once the records are durable. The state changes at once. If an append fails, the shard drops the groups of that
//! partition and loads them again from the log. Never does I/O, reads a clock or draws a random number, and never knows
//! the bytes of a record (`protocol` does). Lives on the shard that owns the partition.
#![forbid(unsafe_code)]

mod assignor;
mod classic;
mod config;
mod consumer;
mod coordinator;
mod effects;
mod error;
mod heartbeat_pace;
mod ids;
pub mod limits;
mod offsets;
mod partition_set;
pub mod queue;
mod record;
mod request;
mod room;
mod share;
mod subscription_pattern;
mod topics;

pub use assignor::{AssignmentInput, Assignor, MemberIndex, TopicIndex};
pub use classic::{ClassicGroup, ClassicPhase};
pub use config::GroupConfig;
pub use consumer::{
    Assignment, AssignmentEpochs, AssignmentJob, ClassicSubscription, ConsumerGroup, ConsumerGroupConfig,
    ConsumerGroupDescription, ConsumerGroupPhase, ConsumerMemberDescription, ConsumerRecord, CurrentAssignment,
    HeartbeatCaller, HeartbeatOutcome, LEFT_EPOCH, MemberState, Migration, ResolvedPattern, StoredConsumerGroup,
    Subscription,
};
pub use coordinator::{
    Group, GroupCoordinator, GroupDescription, GroupKind, GroupListing, MirrorGroupError, SnapshotCursor, is_fenced,
};
pub use effects::{
    Effects, JoinOutcome, JoinRefusal, JoinedMember, LeftMember, PartitionOutcome, Response, SyncOutcome, TopicOutcomes,
};
pub use error::{GroupError, StoredGroupError};
pub use heartbeat_pace::HeartbeatPace;
pub use ids::{Generation, GroupId, InstanceId, MemberId, TopicName};
pub use offsets::{GroupOffsets, RetentionStart};
pub use ouzel_broker_core::coordination::{MonotonicMs, Now, Waiter, WallMs, partition_for};
pub use partition_set::{PartitionSet, TopicPartition};
pub use record::{ClassicGroupState, ClassicMemberState, CommittedOffset, GroupRecord};
pub use request::{
    Caller, ClassicProtocol, CommitPartition, CommitTopic, DeleteTopicOffsets, JoinRequest, LeavingMember,
    OffsetCommitRequest, SyncRequest,
};
pub use room::{Footprint, MemoryHeadroom};
pub use share::{
    Page, ShareCaller, ShareGroup, ShareGroupDescription, ShareMemberDescription, ShareRecord, ShareStarts,
    ShareSubscription, ShareTopic, StoredProgress, TicketError,
};
pub use subscription_pattern::{PatternMatcher, PatternMatches, SubscriptionPattern};
pub use topics::{TopicView, Topics};
