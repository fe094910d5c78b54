//! The error codes of responses: Kafka's number if Kafka has the meaning, 1000 and above for ouzel's own meanings.
//!
//! Owns the numbers, their names, their sentences, and whether a retry can help. Never maps another error to a code:
//! the server does that in one place. Any core.

use std::fmt;

macro_rules! codes {
    ($($(#[$attribute:meta])* $name:ident = $number:literal, $retriable:literal, $sentence:literal;)*) => {
        /// The result of a request, or of one partition in a request.
        #[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
        #[repr(u16)]
        #[non_exhaustive]
        pub enum ErrorCode {
            $(
                #[doc = concat!("Number ", stringify!($number), ": ", $sentence, ".")]
                $(#[$attribute])*
                $name = $number,
            )*
        }

        impl ErrorCode {
            /// All codes, sorted by number.
            pub const ALL: &'static [ErrorCode] = &[$(ErrorCode::$name),*];

            /// Converts a wire number to its code, or to [`ErrorCode::Unknown`] if this version does not know it.
            #[must_use]
            pub const fn from_wire(number: u16) -> ErrorCode {
                match number {
                    $($number => ErrorCode::$name,)*
                    _ => ErrorCode::Unknown,
                }
            }

            /// Returns the code's name, as written in this enum.
            #[must_use]
            pub const fn name(self) -> &'static str {
                match self {
                    $(ErrorCode::$name => stringify!($name),)*
                }
            }

            /// Returns whether the error is transient, so that the same request may succeed later.
            #[must_use]
            pub const fn is_retriable(self) -> bool {
                match self {
                    $(ErrorCode::$name => $retriable,)*
                }
            }

            /// Returns a human-readable description of the error.
            #[must_use]
            pub const fn message(self) -> &'static str {
                match self {
                    $(ErrorCode::$name => $sentence,)*
                }
            }
        }
    };
}

codes! {
    #[default]
    None = 0, false, "no error";
    OffsetOutOfRange = 1, false, "the offset is out of range for this partition";
    CorruptMessage = 2, true, "the batch is corrupt: it is malformed or failed its checksum";
    UnknownTopicOrPartition = 3, true, "unknown topic or partition";
    LeaderNotAvailable = 5, true, "the partition has no leader right now";
    NotLeader = 6, true, "this broker or shard is not the partition's leader";
    RequestTimedOut = 7, true, "the request timed out";
    MessageTooLarge = 10, false, "the batch is larger than the topic or the node allows";
    OffsetMetadataTooLarge = 12, false, "the offset commit's metadata is too long";
    CoordinatorLoadInProgress = 14, true, "the coordinator is still loading its log";
    CoordinatorNotAvailable = 15, true, "the coordinator is not available";
    NotCoordinator = 16, true, "this broker or shard is not the coordinator";
    InvalidTopic = 17, false, "the topic name is invalid";
    NotEnoughReplicas = 19, true, "fewer replicas are in sync than min.insync.replicas requires";
    NotEnoughReplicasAfterAppend = 20, true,
        "the batch was written, but to fewer replicas than min.insync.replicas requires";
    InvalidRequiredAcks = 21, false, "acks must be 0, 1 or -1";
    IllegalGeneration = 22, false, "the member's generation does not match the group's";
    InconsistentGroupProtocol = 23, false, "the member's protocol type or assignors are incompatible with the group's";
    InvalidGroupId = 24, false, "the group id is invalid";
    UnknownMemberId = 25, false, "the group has no such member";
    InvalidSessionTimeout = 26, false, "the session timeout is out of range";
    RebalanceInProgress = 27, false, "the group is rebalancing";
    TopicAuthorizationFailed = 29, false, "not authorized for this topic; the broker's log shows the missing ACL";
    GroupAuthorizationFailed = 30, false, "not authorized for this group; the broker's log shows the missing ACL";
    ClusterAuthorizationFailed = 31, false,
        "not authorized for this cluster operation; the broker's log shows the missing ACL";
    InvalidTimestamp = 32, false, "a record's timestamp is further from the broker's clock than the topic allows";
    UnsupportedSaslMechanism = 33, false, "this SASL mechanism is not enabled on the broker";
    IllegalSaslState = 34, false, "the request is not valid in the current SASL state";
    UnsupportedVersion = 35, false, "the broker does not support this version of the request";
    TopicAlreadyExists = 36, false, "the topic already exists";
    InvalidPartitions = 37, false, "the partition count is invalid";
    InvalidReplicationFactor = 38, false, "the replication factor is invalid for this cluster";
    InvalidReplicaAssignment = 39, false, "the replica assignment is invalid";
    InvalidConfig = 40, false, "a setting is unknown or has an invalid value";
    NotController = 41, true, "there is no metadata leader right now; a majority of the nodes must be running";
    InvalidRequest = 42, false, "the request is malformed";
    PolicyViolation = 44, false, "the request exceeds a cluster limit";
    OutOfOrderSequence = 45, false, "the batch's sequence number is out of order";
    DuplicateSequence = 46, false, "the batch is a duplicate, and its offset is no longer known";
    InvalidProducerEpoch = 47, false, "the producer was replaced by one with a higher epoch";
    InvalidTransactionState = 48, false, "the transaction's state does not allow this operation";
    InvalidProducerIdMapping = 49, false, "the producer id does not belong to the transactional id, or has expired";
    InvalidTransactionTimeout = 50, false, "the transaction timeout is below 1 ms or above transaction.max.timeout.ms";
    ConcurrentTransactions = 51, true, "the producer's previous transaction is still completing";
    TransactionalIdAuthorizationFailed = 53, false, "not authorized for this transactional id";
    SecurityDisabled = 54, false, "security is disabled: users and ACLs require a cluster token";
    OperationNotAttempted = 55, false, "not attempted, because another part of the request was rejected";
    StorageError = 56, true, "the broker cannot write to or read from its disk";
    SaslAuthenticationFailed = 58, false, "authentication failed";
    UnknownProducerId = 59, false, "the broker has no state for the producer";
    NonEmptyGroup = 68, false, "the group still has members";
    GroupIdNotFound = 69, false, "no such group";
    TopicDeletionDisabled = 73, false, "topic deletion is disabled by delete.topic.enable=false";
    UnsupportedCompression = 76, false, "the batch's compression type is not supported";
    MemberIdRequired = 79, false, "the member must rejoin with the assigned id";
    GroupMaxSizeReached = 81, false, "the group has reached its maximum size";
    FencedInstanceId = 82, false, "another member has taken over the instance id";
    GroupSubscribedToTopic = 86, false, "the group is still subscribed to the topic";
    InvalidRecord = 87, false, "the batch failed the broker's validation";
    UnstableOffsetCommit = 88, true, "an open transaction may still change the committed offset";
    ProducerFenced = 90, false, "the producer was fenced by a newer one";
    ResourceNotFound = 91, false, "the user does not exist";
    UnacceptableCredential = 93, false, "the user name or credential is invalid";
    UnknownTopicId = 100, true, "unknown topic id";
    UnknownNode = 102, false, "the cluster has no node with this id";
    TransactionalIdNotFound = 105, false, "the transactional id does not exist";
    FencedMemberEpoch = 110, false, "the member was fenced and must rejoin";
    UnreleasedInstanceId = 111, false, "the instance id is still in use by another member";
    UnsupportedAssignor = 112, false, "the broker does not support the assignor";
    StaleMemberEpoch = 113, false, "the member's epoch is stale: the member must receive its assignment first";
    TransactionAbortable = 120, false, "the partition is not part of an open transaction: the producer must abort";
    InvalidRecordState = 121, false, "the member does not hold the lock on the record";
    ShareSessionNotFound = 122, true, "the share session was not found";
    InvalidShareSessionEpoch = 123, true, "the share session epoch is invalid";
    FencedStateEpoch = 124, false, "the share partition's state was reset or has a newer writer";
    InvalidRegularExpression = 128, false, "the regular expression is invalid";
    ShareSessionLimitReached = 133, true, "the broker has reached its share session limit";
    Overloaded = 1000, true, "the broker is overloaded; try again later";
    DiskFull = 1001, true, "the broker's disk is full";
    ShardUnavailable = 1002, true, "the shard that owns the partition is not running";
    ShuttingDown = 1003, true, "the broker is shutting down";
    MissingKey = 1004, false, "a compacted topic cannot accept a record without a key";
    TlsRequired = 1005, false, "the broker requires TLS";
    AwaitingRepair = 1006, true, "the records are damaged on this broker and are waiting for a repair from a replica";
    BucketUnavailable = 1007, true, "the records are in tiered storage, and the bucket is unavailable";
    BucketTimedOut = 1008, true, "the records are in tiered storage, and reading from the bucket timed out";
    BucketThrottled = 1009, true, "the records are in tiered storage, and the bucket is throttling requests";
    BucketAccessDenied = 1010, true, "the records are in tiered storage, and the bucket denies the broker access";
    BucketNotConfigured = 1011, true, "the records are in tiered storage, but the broker has no remote.storage.url";
    ChunkMissing = 1012, true, "the chunk that holds the records is missing from the bucket";
    ChunkDamaged = 1013, true, "the chunk that holds the records in the bucket is damaged or has an unknown format";
    TopicRestoring = 1014, true, "the topic is being restored from a backup, and is unavailable until that finishes";
    TopicIsMirror = 1015, false,
        "the topic is a read-only mirror of another cluster; write to the source, or promote the mirror first";
    Unknown = 65535, false, "an unknown error code";
}

impl ErrorCode {
    /// Returns the number on the wire.
    #[must_use]
    pub const fn to_wire(self) -> u16 {
        self as u16
    }

    /// Returns whether the code means success.
    #[must_use]
    pub const fn is_none(self) -> bool {
        matches!(self, ErrorCode::None)
    }

    /// Returns whether this is one of the causes that Kafka's protocol lumps together as `KAFKA_STORAGE_ERROR`. Each
    /// has its own code here, so that the cause reaches the user wherever a code does, and nobody has to guess it.
    #[must_use]
    pub const fn is_storage_error(self) -> bool {
        matches!(
            self,
            ErrorCode::StorageError
                | ErrorCode::AwaitingRepair
                | ErrorCode::BucketUnavailable
                | ErrorCode::BucketTimedOut
                | ErrorCode::BucketThrottled
                | ErrorCode::BucketAccessDenied
                | ErrorCode::BucketNotConfigured
                | ErrorCode::ChunkMissing
                | ErrorCode::ChunkDamaged
        )
    }
}

impl fmt::Display for ErrorCode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.message())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_code_is_read_from_its_number() {
        for &code in ErrorCode::ALL {
            assert_eq!(ErrorCode::from_wire(code.to_wire()), code);
            assert!(!code.message().is_empty() && !code.name().is_empty());
        }
        assert_eq!(ErrorCode::from_wire(4), ErrorCode::Unknown);
    }

    #[test]
    fn only_success_is_no_error() {
        assert!(ErrorCode::None.is_none());
        assert_eq!(ErrorCode::ALL.iter().filter(|code| code.is_none()).count(), 1);
    }
}
