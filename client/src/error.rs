//! The error type of the client: its messages, and whether a retry can help. The callers decide on retries.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use ouzel_protocol::units::counted;
use ouzel_protocol::{Codec, ErrorCode, Offset, PartitionIndex, TopicNameError};

use crate::address::Address;
use crate::missing_part::MissingPart;

/// An error from the client or the broker.
///
/// The client retries transient errors by itself, so you usually only see one after a timeout. Use
/// [`is_retriable`](Self::is_retriable), [`is_denied`](Self::is_denied) and [`is_fenced`](Self::is_fenced) to decide
/// what to do next. Where a variant has them, `code` is the broker's error code and `message` is its explanation, which
/// may be empty.
#[derive(Debug, Clone, thiserror::Error)]
#[expect(missing_docs, reason = "the messages name the fields")]
#[non_exhaustive]
pub enum ClientError {
    /// The connection failed, because no broker is listening at the address or it is unreachable.
    #[error("cannot connect to {address}: {reason}; check that the broker is running and that the address is correct")]
    Connect { address: Address, reason: String },
    /// One side does not accept the other's certificate, or the peer does not speak TLS.
    #[error("TLS with {address} failed: {reason}")]
    Tls { address: Address, reason: String },
    /// Authentication failed, or the broker requires TLS or credentials that the client was not configured with.
    #[error("cannot authenticate at {address}: {reason}")]
    Login { address: Address, reason: String },
    /// A connection ended with requests in flight. The broker may or may not have executed them.
    #[error("connection to {address} lost: {reason}")]
    ConnectionLost { address: Address, reason: String },
    /// A broker did not respond in time. It may or may not have executed the request.
    #[error("{what} at {address} timed out after {after:?}")]
    Timeout { what: &'static str, address: Address, after: Duration },
    /// The client gave up on a request because its node stopped responding and others took over. It may or may not have
    /// been executed.
    #[error("the request was abandoned because its node stopped responding and other nodes took over")]
    Abandoned,
    /// A list of groups or transactional ids is incomplete, because nodes are down.
    #[error("{missing}")]
    Incomplete { missing: MissingPart },
    /// The peer sent bytes that are not a frame of the native protocol.
    #[error("{address} is neither the native nor the Kafka port of an ouzel broker; check the port")]
    Frame { address: Address, source: Cause },
    /// A response body is malformed. This is a bug in the broker.
    #[error("bad response from {address}: {source}")]
    Decode { address: Address, source: Cause },
    /// A response does not match its request. This is a bug in the broker.
    #[error("bad response from {address}: {problem}")]
    Protocol { address: Address, problem: String },
    /// The broker rejected a whole request.
    #[error("{what} refused by {address}: {}", refusal(*code, message))]
    Refused { what: &'static str, address: Address, code: ErrorCode, message: String },
    /// The broker rejected a request about one topic.
    #[error("{}", about("topic", topic, *code, message))]
    Topic { topic: String, code: ErrorCode, message: String },
    /// The broker rejected a request about one group.
    #[error("{}", about("group", group, *code, message))]
    Group { group: String, code: ErrorCode, message: String },
    /// The broker rejected a request about a transactional id, or the call is not allowed in the transaction's current
    /// state.
    #[error("transactional id {id}: {}", refusal(*code, message))]
    Transaction { id: String, code: ErrorCode, message: String },
    /// The broker rejected one partition of a request.
    #[error("topic {topic} partition {partition}: {code}")]
    Partition { topic: String, partition: PartitionIndex, code: ErrorCode },
    /// The topic does not exist.
    #[error("topic {topic} does not exist")]
    UnknownTopic { topic: String },
    /// The topic does not have this partition.
    #[error("topic {topic} has {} and no partition {partition}", counted(*count, "partition"))]
    UnknownPartition { topic: String, partition: PartitionIndex, count: u32 },
    /// The topic name is invalid.
    #[error(transparent)]
    TopicName(#[from] TopicNameError),
    /// The record, with its overhead, is too large for any batch.
    #[error("record of {bytes} bytes exceeds the limit of {bytes_max}")]
    RecordTooLarge { bytes: usize, bytes_max: usize },
    /// The broker rejected a batch as too large. The limit is the topic's `max.message.bytes`, but may be lower on a
    /// node with little memory or a small journal.
    #[error(
        "topic {topic} partition {partition}: a batch of {bytes} bytes is larger than the topic or the node allows"
    )]
    BatchTooLarge { topic: String, partition: PartitionIndex, bytes: usize },
    /// The records cannot be encoded as a batch.
    #[error("cannot build a batch for topic {topic} partition {partition}: {source}")]
    Batch { topic: String, partition: PartitionIndex, source: Cause },
    /// A fetched batch is corrupt, so reading stopped at `offset`. To continue, seek past it.
    #[error("topic {topic} partition {partition} offset {offset}: damaged batch: {source}")]
    Corrupt { topic: String, partition: PartitionIndex, offset: Offset, source: Cause },
    /// A record, or the batch that it is in, would take too much memory once it is decoded
    /// ([`decoded_bytes_max`](crate::ClientConfig::decoded_bytes_max)). Reading stopped at `offset`. To continue, seek
    /// past it. A queue releases the job instead, so that it eventually becomes a dead letter.
    #[error(
        "topic {topic} partition {partition} offset {offset}: decoding takes more than the limit of {bytes_max} bytes"
    )]
    DecodeLimit { topic: String, partition: PartitionIndex, offset: Offset, bytes_max: usize },
    /// A batch is compressed with a codec whose Cargo feature is disabled, so reading stopped at `offset`.
    #[error("topic {topic} partition {partition} offset {offset}: enable ouzel-client's `{codec}` cargo feature")]
    CodecDisabled { topic: String, partition: PartitionIndex, offset: Offset, codec: Codec },
    /// A value cannot be serialized.
    #[error("cannot serialize a value for topic {topic} as {format}: {source}")]
    Serialize { topic: String, format: &'static str, source: Cause },
    /// A record's value is missing, or is not of the expected type. You can still read the records after it.
    #[error("topic {topic} partition {partition} offset {offset}: cannot read the value as {expected}: {source}")]
    Deserialize { topic: String, partition: PartitionIndex, offset: Offset, expected: &'static str, source: Cause },
    /// The records starting at `offset` are damaged on the broker's disk. To continue, seek past them; the broker's log
    /// says where they end.
    #[error(
        "topic {topic} partition {partition}: the records at offset {offset} are damaged on the broker's disk; seek past them"
    )]
    Damaged { topic: String, partition: PartitionIndex, offset: Offset },
    /// The consumer's position is outside the log, because that record was deleted or does not exist yet. To continue,
    /// seek, or configure an [`OutOfRange`](crate::OutOfRange) policy.
    #[error(
        "topic {topic} partition {partition}: offset {offset} is not in the log; call `seek`, or set `out_of_range`"
    )]
    OffsetOutOfRange { topic: String, partition: PartitionIndex, offset: Offset },
    /// A record was not acknowledged within the delivery timeout. It may or may not be in the log. `last_error` is the
    /// partition's most recent error, except that an attempt without a response does not replace an earlier error.
    #[error("topic {topic} partition {partition}: not delivered within {after:?}; last error: {last_error}")]
    DeliveryTimeout { topic: String, partition: PartitionIndex, after: Duration, last_error: String },
    /// The broker has lost records that it had acknowledged to this producer, which a crash can cause at the durability
    /// levels `replicated` and `written`. They were the producer's last ones before the offset `end`, but it cannot
    /// tell how many, and it does not send them again. The producer can continue.
    #[error(
        "topic {topic} partition {partition}: the broker lost records that it had acknowledged before offset {end}"
    )]
    RecordsLost { topic: String, partition: PartitionIndex, end: Offset },
    /// The broker did not confirm a job's acknowledgement, because the lock expired, the connection was lost or the
    /// leader changed. The job may be delivered again, and the worker can continue.
    #[error("topic {topic} partition {partition} offset {offset}: the job may be delivered again: {code}")]
    Unconfirmed { topic: String, partition: PartitionIndex, offset: Offset, code: ErrorCode },
    /// The group has no committed offset for a partition, and the consumer is not configured to choose one. Commit an
    /// offset, or set `offset_reset`.
    #[error("group {group} has no offset for topic {topic} partition {partition}; commit one, or set `offset_reset`")]
    NoCommittedOffset { group: String, topic: String, partition: PartitionIndex },
    /// A setting or argument is invalid.
    #[error("invalid {field}: {problem}")]
    InvalidConfig { field: &'static str, problem: String },
    /// The call needs assigned partitions, but the consumer has none.
    #[error("nothing is assigned to this consumer; call `assign` first, or `until_assigned` in a group")]
    NothingAssigned,
    /// The partition is not assigned to this consumer.
    #[error("topic {topic} partition {partition} is not assigned to this consumer")]
    NotAssigned { topic: String, partition: PartitionIndex },
    /// The producer was closed.
    #[error("the producer is closed")]
    Closed,
}

/// The underlying cause of a [`ClientError`]. Its concrete type may change between versions.
#[derive(Debug, Clone)]
pub struct Cause(Arc<dyn std::error::Error + Send + Sync>);

impl Cause {
    pub(crate) fn new(error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> Cause {
        Cause(error.into().into())
    }
}

impl fmt::Display for Cause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl std::error::Error for Cause {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        self.0.source()
    }
}

fn refusal(code: ErrorCode, message: &str) -> String {
    if message.is_empty() { code.to_string() } else { message.to_owned() }
}

/// Returns a refusal that names its topic or group once. A message in Kafka's words may begin with that subject.
fn about(kind: &str, name: &str, code: ErrorCode, message: &str) -> String {
    let message = message.trim_end_matches('.');
    match message.trim_start_matches("The ").split_once(' ') {
        Some((subject, rest)) if subject.eq_ignore_ascii_case(kind) => {
            let named = rest.split_once(' ').filter(|(word, _)| word.trim_matches('\'') == name);
            format!("{kind} {name} {}", named.map_or(rest, |(_, rest)| rest))
        }
        _ => format!("{kind} {name}: {}", refusal(code, message)),
    }
}

impl ClientError {
    /// Returns whether the error is transient, so that the same request may succeed later.
    #[must_use]
    pub fn is_retriable(&self) -> bool {
        match self {
            ClientError::Connect { .. } | ClientError::ConnectionLost { .. } | ClientError::Timeout { .. } => true,
            ClientError::Abandoned | ClientError::Incomplete { .. } => true,
            ClientError::Refused { code, .. }
            | ClientError::Topic { code, .. }
            | ClientError::Group { code, .. }
            | ClientError::Transaction { code, .. }
            | ClientError::Partition { code, .. } => code.is_retriable(),
            _ => false,
        }
    }

    /// Returns whether TLS or authentication failed, or an ACL is missing. These errors are never retriable.
    #[must_use]
    pub fn is_denied(&self) -> bool {
        use ErrorCode::{
            ClusterAuthorizationFailed, GroupAuthorizationFailed, TopicAuthorizationFailed,
            TransactionalIdAuthorizationFailed,
        };
        matches!(self, ClientError::Tls { .. } | ClientError::Login { .. })
            || matches!(
                self.code(),
                Some(
                    TopicAuthorizationFailed
                        | GroupAuthorizationFailed
                        | ClusterAuthorizationFailed
                        | TransactionalIdAuthorizationFailed
                )
            )
    }

    /// Returns whether the coordinator has fenced a transactional producer, which can then never write again.
    #[must_use]
    pub fn is_fenced(&self) -> bool {
        use ErrorCode::{InvalidProducerEpoch, InvalidProducerIdMapping, ProducerFenced};
        matches!(
            self,
            ClientError::Transaction { code: ProducerFenced | InvalidProducerEpoch | InvalidProducerIdMapping, .. }
        )
    }

    /// Returns whether newer metadata may solve the problem: the partition moved, the topic changed, or the node is
    /// gone.
    #[must_use]
    pub(crate) fn wants_metadata(&self) -> bool {
        match self {
            ClientError::Connect { .. } | ClientError::ConnectionLost { .. } | ClientError::Timeout { .. } => true,
            ClientError::Refused { code, .. } | ClientError::Partition { code, .. } => matches!(
                code,
                ErrorCode::NotLeader
                    | ErrorCode::LeaderNotAvailable
                    | ErrorCode::UnknownTopicOrPartition
                    | ErrorCode::UnknownTopicId
                    | ErrorCode::ShardUnavailable
                    | ErrorCode::ShuttingDown
            ),
            _ => false,
        }
    }

    /// Returns the broker's error code, if the error has one.
    #[must_use]
    pub fn code(&self) -> Option<ErrorCode> {
        match self {
            ClientError::Refused { code, .. }
            | ClientError::Topic { code, .. }
            | ClientError::Group { code, .. }
            | ClientError::Transaction { code, .. }
            | ClientError::Unconfirmed { code, .. }
            | ClientError::Partition { code, .. } => Some(*code),
            ClientError::UnknownTopic { .. } | ClientError::UnknownPartition { .. } => {
                Some(ErrorCode::UnknownTopicOrPartition)
            }
            ClientError::Incomplete { .. } => Some(ErrorCode::CoordinatorNotAvailable),
            ClientError::OffsetOutOfRange { .. } => Some(ErrorCode::OffsetOutOfRange),
            ClientError::BatchTooLarge { .. } => Some(ErrorCode::MessageTooLarge),
            ClientError::Damaged { .. } => Some(ErrorCode::CorruptMessage),
            _ => None,
        }
    }
}
