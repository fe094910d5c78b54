//! The error type of the metadata state machine. Each variant says who erred: the caller of a command, or the bytes of
//! a record or snapshot. The server maps these errors to the codes of the wire protocols.

use ouzel_protocol::native::{DecodeError, Reader};
use ouzel_protocol::{ClusterId, FeatureLevel, Incarnation, NodeId, TopicId};

use crate::limits::{GROUP_ID_BYTES_MAX, QUOTED_CHARS_MAX};
use crate::state_kind::StateKind;

/// The reason why a command was refused or bytes could not be decoded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants and their fields")]
pub enum MetadataError {
    #[error("topic {name} already exists")]
    TopicExists { name: String },
    #[error("topic {name} does not exist")]
    UnknownTopic { name: String },
    #[error("no topic has the id {topic_id}")]
    UnknownTopicId { topic_id: TopicId },
    #[error("illegal topic name {name:?}: {detail}")]
    IllegalTopicName { name: String, detail: String },
    /// The caller wants to change an internal topic, or to create one with other partitions or settings than the
    /// broker's.
    #[error(
        "topic {name} is internal: the broker creates it on first use, and its partitions, cleanup policy, batch size \
         limit, durability and tiering cannot be changed"
    )]
    InternalTopic { name: String },
    #[error("this topic stores the schema registry and cannot be deleted; use `ouzel schema delete` instead")]
    SchemasTopicNeeded,
    #[error("cannot restore the topic: {detail}")]
    InvalidRestore { detail: &'static str },
    #[error("cannot change the mirroring of topic {topic}: {detail}")]
    InvalidMirror { topic: String, detail: &'static str },
    #[error("invalid partition count {got} for this topic: expected {min} to {max}")]
    InvalidPartitions { got: u32, min: u32, max: u32 },
    #[error(
        "replication factor {got} is not possible: the cluster has {nodes} node(s); a factor of 2 or 3 needs three \
         nodes, 4 or 5 needs five, and 5 is the maximum, because writes are committed by a majority, and with only two \
         replicas, restarting either node would stop the partition"
    )]
    InvalidReplicationFactor { got: u16, nodes: usize },
    #[error("invalid replica assignment {nodes:?}: {detail}")]
    InvalidAssignment { nodes: Vec<u32>, detail: String },
    #[error("node {node} is not a member of the cluster")]
    UnknownNode { node: NodeId },
    #[error("node {node} cannot leave: {detail}")]
    NodeNeeded { node: NodeId, detail: String },
    #[error(
        "the metadata was written at feature level {level}, but this binary needs at least level {}: keep running the \
         older ouzel on this data, and copy its topics to a new cluster",
        FeatureLevel::OLDEST
    )]
    LevelTooOld { level: FeatureLevel },
    #[error(
        "the cluster is at feature level {level}, but this binary only supports up to level {}: install a newer ouzel",
        FeatureLevel::newest()
    )]
    LevelTooHigh { level: FeatureLevel },
    #[error(
        "this needs feature level {needed}, but the cluster is at level {level}: install the new binary on all nodes, \
         then run `ouzel cluster upgrade`"
    )]
    LevelTooLow { needed: FeatureLevel, level: FeatureLevel },
    /// There is no such setting. `known` has the most similar settings.
    #[error("unknown {subject} config {key:?}: the closest matches are {known}")]
    UnknownConfig { subject: &'static str, key: String, known: String },
    #[error("{key} cannot be set while the cluster is running: it is a node setting or an unknown key")]
    FixedSetting { key: String },
    /// One of Kafka's keys that ouzel cannot honour, and that would be unsafe to ignore.
    #[error("{key} cannot be set: {why}")]
    UnsafeSetting { key: &'static str, why: &'static str },
    #[error("deleting topics is disabled; set delete.topic.enable=true to allow it")]
    DeletionDisabled,
    #[error("illegal value {value:?} for config {key}: expected {expected}")]
    InvalidConfig { key: &'static str, value: String, expected: String },
    #[error("a group id must be 1 to {GROUP_ID_BYTES_MAX} bytes long, got {got}")]
    InvalidGroupId { got: usize },
    /// The request would exceed a limit. `what` is a plural, such as `topics`.
    #[error("limit of {limit} {what} reached")]
    LimitReached { what: &'static str, limit: usize },
    /// The request would take more memory than a node has left for topics and partitions.
    #[error(
        "the change needs {needed} bytes of memory, but a node has only {left} left for topics and partitions: {}",
        StateKind::Topics.remedy()
    )]
    MemoryFull { needed: usize, left: usize },
    #[error("cannot assign partitions because no node has started yet")]
    NoNode,
    /// A node reported an incarnation that is not above the recorded one.
    #[error("node {node} started as incarnation {got}, but {known} is already recorded")]
    StaleIncarnation { node: NodeId, got: Incarnation, known: Incarnation },
    #[error("invalid shard count {got}: expected 1 to {max}")]
    InvalidShards { got: u16, max: u16 },
    #[error("node {node} was replaced by a node with a different data directory")]
    Replaced { node: NodeId },
    #[error(
        "the data directory is empty, a copy or an old snapshot, or is missing its node-state file, but node {node} \
         has the only replica of partitions in these topics: {topics}; start the node with its most recent data \
         directory (add --moved if you moved it), or start it once with --accept-loss to give up the missing records"
    )]
    OnlyReplica { node: NodeId, topics: String },
    #[error("{detail}")]
    InvalidUser { detail: String },
    #[error("user {user} does not exist, or has no password for this mechanism")]
    UnknownUser { user: String },
    /// An ACL or a quota is illegal.
    #[error("{detail}")]
    InvalidAccess { detail: String },
    /// The id that was drawn for a new topic is taken. The caller can draw another one.
    #[error("topic id {topic_id} is taken")]
    TopicIdTaken { topic_id: TopicId },
    /// The cluster has an id already, and the id never changes.
    #[error("the cluster already has the id {cluster_id}")]
    ClusterNamed { cluster_id: ClusterId },
    /// Bytes of a record or snapshot cannot be decoded: they are damaged, or a newer version wrote them.
    #[error("malformed {what} at byte {at}: {detail}")]
    Malformed { what: &'static str, at: usize, detail: String },
    /// A record can be decoded, but it does not fit the state that it is applied to.
    #[error("cannot apply the record to metadata version {version}: {detail}")]
    DoesNotFit { version: u64, detail: String },
}

impl MetadataError {
    pub(crate) fn fixed_setting(name: &str) -> Self {
        Self::FixedSetting { key: name.chars().take(QUOTED_CHARS_MAX).collect() }
    }
}

impl From<DecodeError> for MetadataError {
    fn from(error: DecodeError) -> Self {
        Self::Malformed { what: error.message, at: error.at, detail: format!("{}: {}", error.what, error.problem) }
    }
}

/// Returns the error for bytes before the position of `reader` that can be read, but cannot be true.
pub(crate) fn malformed(reader: &Reader<'_>, detail: impl Into<String>) -> MetadataError {
    let (what, at) = reader.location();
    MetadataError::Malformed { what, at, detail: detail.into() }
}
