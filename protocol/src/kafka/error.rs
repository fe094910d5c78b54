//! The error numbers of Kafka's responses. Owns the numbers, their names and sentences, and whether a client retries by
//! itself. Never maps an error of ours to a number: the server does that in one place. Any core.
//!
//! [`ErrorCode`](crate::ErrorCode) has the same number if it has the same meaning, and others of its own. Kafka has
//! more numbers, for features that this broker does not have.

use std::fmt;

/// An error number on Kafka's wire. A number without a name here is kept unchanged.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub struct KafkaError(pub i16);

macro_rules! numbers {
    ($($name:ident = $number:literal, $retriable:literal, $sentence:literal;)*) => {
        impl KafkaError {
            $(
                #[doc = concat!("Number ", stringify!($number), ": ", $sentence, ".")]
                pub const $name: KafkaError = KafkaError($number);
            )*

            /// Every number with a name here, and Kafka's name for it.
            #[cfg(test)]
            const NAMES: &'static [(KafkaError, &'static str)] = &[$((KafkaError::$name, stringify!($name))),*];

            /// Returns whether Kafka's clients retry by themselves (a `RetriableException` in the Java client).
            #[must_use]
            pub const fn is_retriable(self) -> bool {
                match self.0 {
                    $($number => $retriable,)*
                    _ => false,
                }
            }

            /// Returns one sentence for people.
            #[must_use]
            pub const fn message(self) -> &'static str {
                match self.0 {
                    $($number => $sentence,)*
                    _ => "an unknown error code",
                }
            }
        }
    };
}

numbers! {
    NONE = 0, false, "no error";
    OFFSET_OUT_OF_RANGE = 1, false, "the offset is out of range for this partition";
    CORRUPT_MESSAGE = 2, true, "the batch is corrupt: it is malformed or failed its checksum";
    UNKNOWN_TOPIC_OR_PARTITION = 3, true, "unknown topic or partition";
    LEADER_NOT_AVAILABLE = 5, true, "the partition has no leader right now";
    NOT_LEADER_OR_FOLLOWER = 6, true, "this broker is not the partition's leader or follower";
    REQUEST_TIMED_OUT = 7, true, "the request timed out";
    REPLICA_NOT_AVAILABLE = 9, true, "the replica is not available";
    MESSAGE_TOO_LARGE = 10, false, "the batch is larger than the topic or the node allows";
    OFFSET_METADATA_TOO_LARGE = 12, false, "the offset commit's metadata is too long";
    COORDINATOR_LOAD_IN_PROGRESS = 14, true, "the coordinator is still loading its state";
    COORDINATOR_NOT_AVAILABLE = 15, true, "the coordinator is not available";
    NOT_COORDINATOR = 16, true, "this broker is not the coordinator";
    INVALID_TOPIC_EXCEPTION = 17, false, "the topic name is invalid, or the topic does not allow this operation";
    NOT_ENOUGH_REPLICAS = 19, true, "too few replicas are in sync to accept the batch";
    NOT_ENOUGH_REPLICAS_AFTER_APPEND = 20, true, "the batch was written to too few replicas";
    INVALID_REQUIRED_ACKS = 21, false, "acks must be 0, 1 or -1";
    ILLEGAL_GENERATION = 22, false, "the member's generation does not match the group's";
    INCONSISTENT_GROUP_PROTOCOL = 23, false, "the member has no protocol in common with the group";
    INVALID_GROUP_ID = 24, false, "the group id is invalid";
    UNKNOWN_MEMBER_ID = 25, false, "the group has no such member";
    INVALID_SESSION_TIMEOUT = 26, false, "the session timeout is outside the broker's range";
    REBALANCE_IN_PROGRESS = 27, false, "the group is rebalancing, so the member must rejoin";
    TOPIC_AUTHORIZATION_FAILED = 29, false, "not authorized for this topic";
    GROUP_AUTHORIZATION_FAILED = 30, false, "not authorized for this group";
    CLUSTER_AUTHORIZATION_FAILED = 31, false, "not authorized for this cluster operation";
    INVALID_TIMESTAMP = 32, false, "a record's timestamp is outside the range that the topic allows";
    UNSUPPORTED_SASL_MECHANISM = 33, false, "this SASL mechanism is not enabled on the broker";
    ILLEGAL_SASL_STATE = 34, false, "the request is not valid in the current SASL state";
    UNSUPPORTED_VERSION = 35, false, "the broker does not support this version of the request";
    TOPIC_ALREADY_EXISTS = 36, false, "the topic already exists";
    INVALID_PARTITIONS = 37, false, "the partition count is invalid";
    INVALID_REPLICATION_FACTOR = 38, false, "the replication factor is invalid for this cluster";
    INVALID_REPLICA_ASSIGNMENT = 39, false, "the replica assignment is invalid";
    INVALID_CONFIG = 40, false, "a setting is unknown or has an invalid value";
    NOT_CONTROLLER = 41, true, "another broker is the controller";
    INVALID_REQUEST = 42, false, "the request is malformed or inconsistent";
    POLICY_VIOLATION = 44, false, "the request exceeds a cluster limit";
    OUT_OF_ORDER_SEQUENCE_NUMBER = 45, false, "the batch's sequence number is out of order";
    DUPLICATE_SEQUENCE_NUMBER = 46, false, "the batch is a duplicate, and its offset is no longer known";
    INVALID_PRODUCER_EPOCH = 47, false, "the producer was replaced by one with a higher epoch";
    INVALID_TXN_STATE = 48, false, "the transaction's state does not allow this operation";
    INVALID_PRODUCER_ID_MAPPING = 49, false, "the producer id does not belong to the transactional id";
    INVALID_TRANSACTION_TIMEOUT = 50, false, "the transaction timeout is outside the broker's range";
    CONCURRENT_TRANSACTIONS = 51, true, "the producer's previous transaction is still completing";
    TRANSACTIONAL_ID_AUTHORIZATION_FAILED = 53, false, "not authorized for this transactional id";
    SECURITY_DISABLED = 54, false, "security is disabled on the broker";
    OPERATION_NOT_ATTEMPTED = 55, false, "not attempted, because another part of the request was rejected";
    KAFKA_STORAGE_ERROR = 56, true, "the broker cannot access its disk or its tiered storage";
    LOG_DIR_NOT_FOUND = 57, false, "the broker has no such log directory";
    SASL_AUTHENTICATION_FAILED = 58, false, "authentication failed";
    UNKNOWN_PRODUCER_ID = 59, false, "the broker has no state for the producer";
    REASSIGNMENT_IN_PROGRESS = 60, false, "the partition is being reassigned";
    DELEGATION_TOKEN_AUTH_DISABLED = 61, false, "delegation tokens are disabled";
    NON_EMPTY_GROUP = 68, false, "the group still has members";
    GROUP_ID_NOT_FOUND = 69, false, "no such group";
    FETCH_SESSION_ID_NOT_FOUND = 70, true, "the fetch session was not found";
    INVALID_FETCH_SESSION_EPOCH = 71, true, "the fetch session epoch is invalid";
    TOPIC_DELETION_DISABLED = 73, false, "topic deletion is disabled";
    FENCED_LEADER_EPOCH = 74, true, "the leader epoch is older than the partition's";
    UNKNOWN_LEADER_EPOCH = 75, true, "the leader epoch is newer than the broker's";
    UNSUPPORTED_COMPRESSION_TYPE = 76, false, "this request version does not support the compression type";
    STALE_BROKER_EPOCH = 77, false, "the broker epoch is stale";
    OFFSET_NOT_AVAILABLE = 78, true, "the new leader's high watermark has not caught up yet";
    MEMBER_ID_REQUIRED = 79, false, "the member must rejoin with the assigned id";
    PREFERRED_LEADER_NOT_AVAILABLE = 80, true, "the preferred leader is not available";
    GROUP_MAX_SIZE_REACHED = 81, false, "the group has reached its maximum size";
    FENCED_INSTANCE_ID = 82, false, "another member has taken over the instance id";
    ELIGIBLE_LEADERS_NOT_AVAILABLE = 83, true, "no replica is eligible to become leader";
    ELECTION_NOT_NEEDED = 84, true, "no leader election is needed";
    NO_REASSIGNMENT_IN_PROGRESS = 85, false, "the partition is not being reassigned";
    GROUP_SUBSCRIBED_TO_TOPIC = 86, false, "the group is still subscribed to the topic";
    INVALID_RECORD = 87, false, "the batch failed the broker's validation";
    UNSTABLE_OFFSET_COMMIT = 88, true, "an open transaction may still change the committed offset";
    PRODUCER_FENCED = 90, false, "the producer was fenced by a newer one";
    RESOURCE_NOT_FOUND = 91, false, "there is no such resource";
    DUPLICATE_RESOURCE = 92, false, "the request lists the same resource twice";
    UNACCEPTABLE_CREDENTIAL = 93, false, "the user name or credential is invalid";
    INVALID_UPDATE_VERSION = 95, false, "the feature cannot be set to this version";
    SNAPSHOT_NOT_FOUND = 98, false, "there is no such snapshot";
    POSITION_OUT_OF_RANGE = 99, false, "the position is outside the snapshot";
    UNKNOWN_TOPIC_ID = 100, true, "unknown topic id";
    BROKER_ID_NOT_REGISTERED = 102, false, "there is no such broker";
    INCONSISTENT_TOPIC_ID = 103, true, "the topic was deleted and created again";
    INCONSISTENT_CLUSTER_ID = 104, false, "the cluster id does not match";
    TRANSACTIONAL_ID_NOT_FOUND = 105, false, "the transactional id does not exist";
    FETCH_SESSION_TOPIC_ID_ERROR = 106, true, "the fetch session mixes topic ids and names";
    INELIGIBLE_REPLICA = 107, false, "a replica is not eligible for the in-sync set";
    NEW_LEADER_ELECTED = 108, false, "a new leader was elected for the partition";
    FENCED_MEMBER_EPOCH = 110, false, "the member was fenced and must rejoin";
    UNRELEASED_INSTANCE_ID = 111, false, "the instance id is still in use by another member";
    UNSUPPORTED_ASSIGNOR = 112, false, "the broker does not support the assignor";
    STALE_MEMBER_EPOCH = 113, false, "the member's epoch is stale";
    MISMATCHED_ENDPOINT_TYPE = 114, false, "the request was sent to an endpoint of the wrong type";
    UNSUPPORTED_ENDPOINT_TYPE = 115, false, "this endpoint type is not supported";
    UNKNOWN_CONTROLLER_ID = 116, false, "there is no such controller";
    TRANSACTION_ABORTABLE = 120, false, "the producer must abort its transaction";
    INVALID_RECORD_STATE = 121, false, "the member does not hold the lock on the record";
    SHARE_SESSION_NOT_FOUND = 122, true, "the share session was not found";
    INVALID_SHARE_SESSION_EPOCH = 123, true, "the share session epoch is invalid";
    FENCED_STATE_EPOCH = 124, false, "the share partition's state was reset or has a newer writer";
    INVALID_REGULAR_EXPRESSION = 128, false, "the regular expression is invalid";
    REBOOTSTRAP_REQUIRED = 129, false, "the client reached a different cluster or node than it expected";
    SHARE_SESSION_LIMIT_REACHED = 133, true, "the broker has reached its share session limit";
    UNKNOWN_SERVER_ERROR = -1, false, "an unexpected error occurred on the broker";
}

impl KafkaError {
    /// Returns whether the number means success.
    #[must_use]
    pub const fn is_none(self) -> bool {
        self.0 == 0
    }
}

impl fmt::Display for KafkaError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.message())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error_code::ErrorCode;

    #[test]
    fn native_codes_below_1000_are_kafkas_numbers() {
        for code in ErrorCode::ALL.iter().filter(|code| code.to_wire() < 1000) {
            let kafka = KafkaError(code.to_wire().cast_signed());
            assert!(KafkaError::NAMES.iter().any(|(named, _)| *named == kafka), "{code:?}");
            assert_eq!(kafka.is_retriable(), code.is_retriable(), "{code:?}");
        }
        assert_eq!(KafkaError(ErrorCode::Unknown.to_wire().cast_signed()), KafkaError::UNKNOWN_SERVER_ERROR);
    }

    #[test]
    fn numbers_and_retries_match_another_implementation() {
        for (error, name) in KafkaError::NAMES.iter().filter(|(error, _)| !error.is_none()) {
            let theirs = kafka_protocol::ResponseError::try_from_code(error.0).expect("it is an error");
            assert_eq!(format!("{theirs:?}").to_ascii_lowercase(), name.replace('_', "").to_ascii_lowercase());
            // Kafka has treated this error as retriable since 3.0; the other implementation has the older value.
            if *error != KafkaError::CONCURRENT_TRANSACTIONS {
                assert_eq!(theirs.is_retriable(), error.is_retriable(), "{name}");
            }
        }
    }

    #[test]
    fn a_number_without_a_name_is_an_error() {
        let error = KafkaError(9999);
        assert!(!error.is_none() && !error.is_retriable());
        assert_eq!(error.to_string(), "an unknown error code");
    }
}
