//! Maps internal errors to the error codes of both protocols. The choice of code matters, because it decides whether a
//! client retries or gives up. Group errors are mapped in `services/groups/errors.rs`.

use ouzel_broker_core::{KafkaKey, MetadataError};
use ouzel_groups::queue::{AcknowledgeError, SessionError};
use ouzel_protocol::kafka::{KafkaError, RecordsError};
use ouzel_protocol::records::RecordFault;
use ouzel_protocol::{BatchError, CodecError, ErrorCode, LeaderEpoch};
use ouzel_remote::{BucketFault, ChunkFault};
use ouzel_storage::{ProducerError, StorageError};

use crate::requests::wire_protocol::{TopicNaming, WireProtocol};

/// Maps an error of a shard's store to the native code.
pub(crate) fn of_storage(error: &StorageError) -> ErrorCode {
    match error {
        // At this code, consumers end their poll with an error that names the offset.
        StorageError::Corrupt { .. } | StorageError::DamagedRecords { .. } => ErrorCode::CorruptMessage,
        StorageError::Io { .. } if error.is_damage() => ErrorCode::CorruptMessage,
        // Clients retry these codes, and never skip records because of them.
        StorageError::Poisoned { .. } | StorageError::Io { .. } => ErrorCode::StorageError,
        StorageError::AwaitsRepair { .. } => ErrorCode::AwaitingRepair,
        StorageError::DiskFull { .. } => ErrorCode::DiskFull,
        StorageError::UnknownPartition { .. } => ErrorCode::UnknownTopicOrPartition,
        StorageError::OffsetOutOfRange { .. } => ErrorCode::OffsetOutOfRange,
        StorageError::BatchTooLarge { .. } => ErrorCode::MessageTooLarge,
        StorageError::Full { .. } => ErrorCode::PolicyViolation,
        StorageError::Producer { reason, .. } => of_producer(*reason),
        StorageError::Closing => ErrorCode::ShuttingDown,
    }
}

/// Maps a failed read from the bucket to the native code. The store's own message can contain endpoints and key ids, so
/// it goes only to the log and the cluster status, and never to a consumer.
pub(crate) fn of_chunk(fault: &ChunkFault) -> ErrorCode {
    match fault {
        ChunkFault::Bucket(error) => match error.fault {
            BucketFault::Unavailable => ErrorCode::BucketUnavailable,
            BucketFault::TimedOut => ErrorCode::BucketTimedOut,
            BucketFault::Throttled => ErrorCode::BucketThrottled,
            BucketFault::Denied | BucketFault::ReadOnly | BucketFault::Unreadable => ErrorCode::BucketAccessDenied,
            BucketFault::Missing => ErrorCode::ChunkMissing,
            BucketFault::Short => ErrorCode::ChunkDamaged,
        },
        ChunkFault::Unreadable { .. } => ErrorCode::BucketAccessDenied,
        ChunkFault::Missing => ErrorCode::ChunkMissing,
        ChunkFault::Short
        | ChunkFault::Checksum { .. }
        | ChunkFault::Version { .. }
        | ChunkFault::Malformed(_)
        | ChunkFault::Invalid { .. } => ErrorCode::ChunkDamaged,
    }
}

fn of_producer(error: ProducerError) -> ErrorCode {
    match error {
        ProducerError::OutOfOrder { .. } => ErrorCode::OutOfOrderSequence,
        // At this code, every client sends its batches again in order, to the same leader and in the same epoch.
        ProducerError::Overtakes => ErrorCode::NotEnoughReplicas,
        // At this code, a transaction aborts and the next one has a new epoch. The code for a gap would end librdkafka.
        ProducerError::ReusedSequence => ErrorCode::UnknownProducerId,
        ProducerError::Fenced { .. } => ErrorCode::InvalidProducerEpoch,
        ProducerError::OutsideTransaction => ErrorCode::InvalidTransactionState,
        ProducerError::NoRoom => ErrorCode::Overloaded,
    }
}

pub(crate) fn of_batch(error: &BatchError) -> ErrorCode {
    match error {
        BatchError::Truncated { .. }
        | BatchError::LengthTooSmall { .. }
        | BatchError::TrailingBytes { .. }
        | BatchError::UnknownMagic { .. }
        | BatchError::Checksum { .. } => ErrorCode::CorruptMessage,
        BatchError::TooLarge { .. } | BatchError::Codec(CodecError::TooLarge { .. }) => ErrorCode::MessageTooLarge,
        BatchError::Codec(CodecError::Unknown { .. }) => ErrorCode::UnsupportedCompression,
        _ => ErrorCode::InvalidRecord,
    }
}

pub(crate) fn of_fault(fault: RecordFault) -> ErrorCode {
    match fault {
        RecordFault::MissingKey => ErrorCode::MissingKey,
        RecordFault::TooOld | RecordFault::TooNew => ErrorCode::InvalidTimestamp,
        RecordFault::Malformed(_) => ErrorCode::InvalidRecord,
    }
}

pub(crate) fn of_records(error: &RecordsError) -> ErrorCode {
    match error {
        RecordsError::Missing | RecordsError::Several { .. } | RecordsError::Magic { .. } => ErrorCode::InvalidRecord,
        // Kafka does not count a partial batch as a batch at all.
        RecordsError::Batch(BatchError::Truncated { .. }) => ErrorCode::InvalidRecord,
        RecordsError::Version { .. } => ErrorCode::UnsupportedVersion,
        RecordsError::Zstd { .. } => ErrorCode::UnsupportedCompression,
        RecordsError::Batch(error) => of_batch(error),
    }
}

/// Maps a native code to Kafka's.
pub(crate) fn kafka(code: ErrorCode) -> KafkaError {
    match code {
        // Most requests of Kafka clients name topics by name.
        ErrorCode::UnknownTopicId => KafkaError::UNKNOWN_TOPIC_OR_PARTITION,
        // Kafka's code is retriable too, and applies to one partition.
        ErrorCode::Overloaded | ErrorCode::DiskFull => KafkaError::NOT_ENOUGH_REPLICAS,
        ErrorCode::ShardUnavailable | ErrorCode::ShuttingDown | ErrorCode::TopicRestoring => {
            KafkaError::LEADER_NOT_AVAILABLE
        }
        ErrorCode::MissingKey => KafkaError::INVALID_RECORD,
        ErrorCode::TopicIsMirror => KafkaError::POLICY_VIOLATION,
        ErrorCode::TlsRequired => KafkaError::SASL_AUTHENTICATION_FAILED,
        ErrorCode::Unknown => KafkaError::UNKNOWN_SERVER_ERROR,
        code if code.is_storage_error() => KafkaError::KAFKA_STORAGE_ERROR,
        code => KafkaError(i16::try_from(code.to_wire()).unwrap_or(KafkaError::UNKNOWN_SERVER_ERROR.0)),
    }
}

/// Returns the code for a failed read in one of Kafka's responses. Native clients send those requests too, and get the
/// exact `cause` of a storage error instead of the code that it was `mapped` to.
pub(crate) fn for_client(protocol: WireProtocol, cause: ErrorCode, mapped: KafkaError) -> KafkaError {
    let keeps_cause = protocol == WireProtocol::Native && cause.is_storage_error();
    if keeps_cause { KafkaError(cause.to_wire().cast_signed()) } else { mapped }
}

/// Maps the error of a request that only the leader of a partition handles. Kafka's brokers never respond with
/// LEADER_NOT_AVAILABLE there, so not every client retries at that code.
pub(crate) fn of_partition(code: ErrorCode) -> KafkaError {
    if kafka(code) == KafkaError::LEADER_NOT_AVAILABLE { KafkaError::NOT_LEADER_OR_FOLLOWER } else { kafka(code) }
}

/// Returns the error for a request that names another leader epoch than the current one (KIP-320).
pub(crate) fn of_epoch(named: Option<LeaderEpoch>, current: LeaderEpoch) -> Option<KafkaError> {
    let other = named.filter(|named| *named != current)?;
    Some(if other < current { KafkaError::FENCED_LEADER_EPOCH } else { KafkaError::UNKNOWN_LEADER_EPOCH })
}

/// Maps the error of a partition in a produce response.
pub(crate) fn of_produce(code: ErrorCode, topics_by: TopicNaming) -> KafkaError {
    match code {
        ErrorCode::UnknownTopicId if topics_by == TopicNaming::Id => KafkaError::UNKNOWN_TOPIC_ID,
        code => of_partition(code),
    }
}

/// Maps the error of creating an internal topic to the code for a client without a coordinator. Clients look for a
/// coordinator again as long as there may be one.
pub(crate) fn without_coordinator(cause: ErrorCode) -> KafkaError {
    if cause.is_retriable() { KafkaError::COORDINATOR_NOT_AVAILABLE } else { kafka(cause) }
}

/// Maps the error of a partition in a fetch response. Kafka's own consumer ends with an exception at any code that it
/// does not expect there, even at a retriable one (`FetchCollector.handleInitializeErrors`).
pub(crate) fn of_fetch(code: ErrorCode, topics_by: TopicNaming) -> KafkaError {
    match code {
        ErrorCode::UnknownTopicId if topics_by == TopicNaming::Id => KafkaError::UNKNOWN_TOPIC_ID,
        ErrorCode::None
        | ErrorCode::OffsetOutOfRange
        | ErrorCode::CorruptMessage
        | ErrorCode::UnknownTopicOrPartition
        | ErrorCode::UnknownTopicId
        | ErrorCode::NotLeader
        | ErrorCode::TopicAuthorizationFailed => kafka(code),
        code if code.is_storage_error() => kafka(code),
        // At this code, the consumer looks for the leader again and retries.
        code if code.is_retriable() => KafkaError::NOT_LEADER_OR_FOLLOWER,
        _ => KafkaError::UNKNOWN_SERVER_ERROR,
    }
}

pub(crate) fn of_share_session(error: SessionError) -> KafkaError {
    match error {
        SessionError::NotFound => KafkaError::SHARE_SESSION_NOT_FOUND,
        SessionError::WrongEpoch { .. } => KafkaError::INVALID_SHARE_SESSION_EPOCH,
    }
}

pub(crate) fn of_acknowledgement(error: AcknowledgeError) -> KafkaError {
    match error {
        AcknowledgeError::NotLocked(_) | AcknowledgeError::RenewalDisabled => KafkaError::INVALID_RECORD_STATE,
        AcknowledgeError::OutOfOrder { .. }
        | AcknowledgeError::WrongTypeCount { .. }
        | AcknowledgeError::UnknownType(_)
        | AcknowledgeError::TooMany
        | AcknowledgeError::NeverDelivered(_) => KafkaError::INVALID_REQUEST,
    }
}

/// Maps the error of a rejected metadata change to the native code.
pub(crate) fn of_metadata(error: &MetadataError) -> ErrorCode {
    match error {
        MetadataError::TopicExists { .. } => ErrorCode::TopicAlreadyExists,
        MetadataError::UnknownTopic { .. } => ErrorCode::UnknownTopicOrPartition,
        MetadataError::UnknownTopicId { .. } => ErrorCode::UnknownTopicId,
        MetadataError::IllegalTopicName { .. }
        | MetadataError::InternalTopic { .. }
        | MetadataError::SchemasTopicNeeded => ErrorCode::InvalidTopic,
        MetadataError::InvalidPartitions { .. } => ErrorCode::InvalidPartitions,
        MetadataError::InvalidReplicationFactor { .. } => ErrorCode::InvalidReplicationFactor,
        // Kafka treats a change of a read-only key as a bad request rather than a bad value.
        MetadataError::FixedSetting { key } if KafkaKey::broker(key).is_some() => ErrorCode::InvalidRequest,
        MetadataError::UnknownConfig { .. }
        | MetadataError::InvalidConfig { .. }
        | MetadataError::FixedSetting { .. }
        | MetadataError::UnsafeSetting { .. } => ErrorCode::InvalidConfig,
        MetadataError::DeletionDisabled => ErrorCode::TopicDeletionDisabled,
        MetadataError::InvalidAssignment { .. } => ErrorCode::InvalidReplicaAssignment,
        MetadataError::InvalidUser { .. } => ErrorCode::UnacceptableCredential,
        MetadataError::UnknownUser { .. } => ErrorCode::ResourceNotFound,
        MetadataError::InvalidAccess { .. }
        | MetadataError::InvalidGroupId { .. }
        | MetadataError::InvalidMirror { .. }
        | MetadataError::InvalidRestore { .. } => ErrorCode::InvalidRequest,
        MetadataError::UnknownNode { .. } => ErrorCode::UnknownNode,
        MetadataError::LimitReached { .. }
        | MetadataError::MemoryFull { .. }
        | MetadataError::OnlyReplica { .. }
        | MetadataError::NodeNeeded { .. }
        | MetadataError::LevelTooOld { .. }
        | MetadataError::LevelTooLow { .. }
        | MetadataError::LevelTooHigh { .. } => ErrorCode::PolicyViolation,
        MetadataError::NoNode => ErrorCode::LeaderNotAvailable,
        // The next attempt draws another id, or names the current member.
        MetadataError::TopicIdTaken { .. } | MetadataError::Replaced { .. } => ErrorCode::Overloaded,
        MetadataError::StaleIncarnation { .. }
        | MetadataError::InvalidShards { .. }
        | MetadataError::ClusterNamed { .. }
        | MetadataError::Malformed { .. }
        | MetadataError::DoesNotFit { .. } => ErrorCode::Unknown,
    }
}

pub(crate) fn of_metadata_log(error: &StorageError) -> ErrorCode {
    match error {
        // The log was compacted, and the metadata does not fit even so.
        StorageError::BatchTooLarge { .. } => ErrorCode::PolicyViolation,
        StorageError::Io { .. } => ErrorCode::StorageError,
        StorageError::Corrupt { .. } => ErrorCode::Unknown,
        error => of_storage(error),
    }
}

#[cfg(test)]
mod tests {
    use std::fmt::Debug;
    use std::io;
    use std::path::PathBuf;
    use std::sync::Arc;

    use ouzel_protocol::{
        ClusterId, Incarnation, NodeId, Offset, PartitionId, ProducerEpoch, ProducerId, Sequence, TopicId,
    };

    use super::*;

    /// Lists one value for each variant of an error, and whether a retry can help. A variant that is not listed does
    /// not compile.
    macro_rules! refusals {
        ($type:ty { $($kind:pat => $value:expr, $waiting_helps:literal;)* }) => {{
            #[allow(unreachable_patterns, reason = "a kind may have several values")]
            let _ = |refusal: $type| match refusal { $($kind => {})* };
            let cases: Vec<($type, bool)> = vec![$(($value, $waiting_helps)),*];
            cases
        }};
    }

    fn os_error(number: i32) -> Arc<io::Error> {
        Arc::new(io::Error::from_raw_os_error(number))
    }

    /// A retry helps if the state passes by itself, or if an operator ends it while clients wait: a full disk, a
    /// poisoned log.
    fn of_storage_errors() -> Vec<(StorageError, bool)> {
        use StorageError as E;
        let path = PathBuf::new;
        let stage = "read";
        let partition = PartitionId(1);
        let producer = ProducerId(1);
        let expected = Sequence(1);
        let rejected = |reason| E::Producer { partition, producer, sequence: Sequence(2), reason };
        refusals! { StorageError {
            E::Poisoned { .. } => E::Poisoned { stage, path: path(), source: os_error(5) }, true;
            E::Io { .. } => E::Io { stage, path: path(), source: os_error(24) }, true;
            E::Io { .. } => E::Io { stage, path: path(), source: os_error(5) }, false;
            E::Io { .. } => E::Io { stage, path: path(), source: os_error(2) }, false;
            E::Corrupt { .. } => E::Corrupt { what: "segment", path: path(), position: 0, detail: String::new() }, false;
            E::DamagedRecords { .. } => E::DamagedRecords {
                partition, from: Offset(0), end: Offset(1), path: path(), position: 0, detail: String::new(),
            }, false;
            E::AwaitsRepair { .. } => E::AwaitsRepair { partition, offset: Offset(0) }, true;
            E::DiskFull { .. } => E::DiskFull { path: path() }, true;
            E::UnknownPartition { .. } => E::UnknownPartition { partition }, true;
            E::OffsetOutOfRange { .. } => E::OffsetOutOfRange {
                partition, offset: Offset(9), log_start: Offset(0), end: Offset(1),
            }, false;
            E::BatchTooLarge { .. } => E::BatchTooLarge { bytes: 2, limit: 1 }, false;
            E::Full { .. } => E::Full { bytes: 2, limit: 1 }, false;
            E::Producer { .. } => rejected(ProducerError::OutOfOrder { expected }), false;
            E::Producer { .. } => rejected(ProducerError::Overtakes), true;
            E::Producer { .. } => rejected(ProducerError::ReusedSequence), false;
            E::Producer { .. } => rejected(ProducerError::Fenced { current: ProducerEpoch(1) }), false;
            E::Producer { .. } => rejected(ProducerError::OutsideTransaction), false;
            E::Producer { .. } => rejected(ProducerError::NoRoom), true;
            E::Closing => E::Closing, true;
        }}
    }

    /// A retry helps if the bytes of the batch were damaged on their way.
    fn of_batch_errors() -> Vec<(BatchError, bool)> {
        use BatchError as E;
        refusals! { BatchError {
            E::Truncated { .. } => E::Truncated { needed: 61, got: 9 }, true;
            E::LengthTooSmall { .. } => E::LengthTooSmall { got: 1 }, true;
            E::TrailingBytes { .. } => E::TrailingBytes { expected: 70, got: 71 }, true;
            E::UnknownMagic { .. } => E::UnknownMagic { got: 9 }, true;
            E::Checksum { .. } => E::Checksum { expected: 1, got: 2 }, true;
            E::TooLarge { .. } => E::TooLarge { max: 1, got: 2 }, false;
            E::Field { .. } => E::Field { field: "count", got: -1 }, false;
            E::SparseOffsets { .. } => E::SparseOffsets { count: 1, last_offset_delta: 7 }, false;
            E::Control => E::Control, false;
            E::UnknownLayout { .. } => E::UnknownLayout { expected: 1, got: 2 }, false;
            E::Archive { .. } => E::Archive { what: "x" }, false;
            E::Record { .. } => E::Record { index: 0, what: "x" }, false;
            E::TrailingRecords { .. } => E::TrailingRecords { got: 1 }, false;
            E::Codec(_) => E::Codec(CodecError::Unknown { number: 7 }), false;
            E::Codec(_) => E::Codec(CodecError::Length { expected: 1, got: 2 }), false;
        }}
    }

    fn of_records_errors() -> Vec<(RecordsError, bool)> {
        use RecordsError as E;
        refusals! { RecordsError {
            E::Missing => E::Missing, false;
            E::Several { .. } => E::Several { first_bytes: 70, got: 140 }, false;
            E::Magic { .. } => E::Magic { got: 1 }, false;
            E::Version { .. } => E::Version { version: 2 }, false;
            E::Zstd { .. } => E::Zstd { version: 3 }, false;
            E::Batch(_) => E::Batch(BatchError::Control), false;
        }}
    }

    fn of_metadata_errors() -> Vec<(MetadataError, bool)> {
        use MetadataError as E;
        let name = String::new;
        let topic_id = TopicId(1);
        refusals! { MetadataError {
            E::TopicExists { .. } => E::TopicExists { name: name() }, false;
            // The topic may be created soon, and clients give up by themselves.
            E::UnknownTopic { .. } => E::UnknownTopic { name: name() }, true;
            E::UnknownTopicId { .. } => E::UnknownTopicId { topic_id }, true;
            E::IllegalTopicName { .. } => E::IllegalTopicName { name: name(), detail: String::new() }, false;
            E::InternalTopic { .. } => E::InternalTopic { name: name() }, false;
            E::SchemasTopicNeeded => E::SchemasTopicNeeded, false;
            E::InvalidPartitions { .. } => E::InvalidPartitions { got: 0, min: 1, max: 2 }, false;
            E::InvalidReplicationFactor { .. } => E::InvalidReplicationFactor { got: 3, nodes: 1 }, false;
            E::InvalidGroupId { .. } => E::InvalidGroupId { got: 0 }, false;
            E::FixedSetting { .. } => E::FixedSetting { key: name() }, false;
            E::UnsafeSetting { .. } => E::UnsafeSetting { key: "x", why: "y" }, false;
            E::DeletionDisabled => E::DeletionDisabled, false;
            E::UnknownConfig { .. } => E::UnknownConfig { subject: "topic", key: name(), known: name() }, false;
            E::InvalidConfig { .. } => E::InvalidConfig { key: "x", value: name(), expected: name() }, false;
            E::LimitReached { .. } => E::LimitReached { what: "topics", limit: 1 }, false;
            E::MemoryFull { .. } => E::MemoryFull { needed: 2, left: 1 }, false;
            E::NoNode => E::NoNode, true;
            E::InvalidAssignment { .. } => E::InvalidAssignment { nodes: Vec::new(), detail: name() }, false;
            E::UnknownNode { .. } => E::UnknownNode { node: NodeId(0) }, false;
            E::InvalidUser { .. } => E::InvalidUser { detail: String::new() }, false;
            E::UnknownUser { .. } => E::UnknownUser { user: String::new() }, false;
            E::InvalidRestore { .. } => E::InvalidRestore { detail: "" }, false;
            E::InvalidMirror { .. } => E::InvalidMirror { topic: name(), detail: "" }, false;
            E::InvalidAccess { .. } => E::InvalidAccess { detail: String::new() }, false;
            E::NodeNeeded { .. } => E::NodeNeeded { node: NodeId(0), detail: name() }, false;
            E::LevelTooOld { .. } => E::LevelTooOld { level: 1.into() }, false;
            E::LevelTooLow { .. } => E::LevelTooLow { needed: 7.into(), level: 6.into() }, false;
            E::LevelTooHigh { .. } => E::LevelTooHigh { level: 9.into() }, false;
            // The next attempt draws another id.
            E::TopicIdTaken { .. } => E::TopicIdTaken { topic_id }, true;
            E::StaleIncarnation { .. } => E::StaleIncarnation {
                node: NodeId(0), got: Incarnation(1), known: Incarnation(2),
            }, false;
            E::InvalidShards { .. } => E::InvalidShards { got: 0, max: 1 }, false;
            E::ClusterNamed { .. } => E::ClusterNamed { cluster_id: ClusterId(1) }, false;
            E::Replaced { .. } => E::Replaced { node: NodeId(0) }, true;
            E::OnlyReplica { .. } => E::OnlyReplica { node: NodeId(0), topics: String::new() }, false;
            E::Malformed { .. } => E::Malformed { what: "record", at: 0, detail: String::new() }, false;
            E::DoesNotFit { .. } => E::DoesNotFit { version: 1, detail: String::new() }, false;
        }}
    }

    fn of_metadata_log_errors() -> Vec<(StorageError, bool)> {
        use StorageError as E;
        let path = PathBuf::new;
        let stage = "write";
        vec![
            (E::Io { stage, path: path(), source: os_error(24) }, true),
            (E::Poisoned { stage, path: path(), source: os_error(5) }, true),
            (E::Corrupt { what: "metadata log", path: path(), position: 0, detail: String::new() }, false),
            (E::BatchTooLarge { bytes: 2, limit: 1 }, false),
            (E::Full { bytes: 2, limit: 1 }, false),
            (E::DiskFull { path: path() }, true),
        ]
    }

    /// Lists each error with its code, and whether a retry can help.
    fn mapped<E: Debug, T>(refusals: Vec<(E, bool)>, map: impl Fn(&E) -> T) -> Vec<(String, T, bool)> {
        refusals.iter().map(|(error, helps)| (format!("{error:?}"), map(error), *helps)).collect()
    }

    #[test]
    fn clients_retry_only_where_a_retry_can_help() {
        let of_all = [
            mapped(of_batch_errors(), of_batch),
            mapped(of_records_errors(), of_records),
            mapped(of_metadata_errors(), of_metadata),
            mapped(of_metadata_log_errors(), of_metadata_log),
        ];
        for (error, code, waiting_helps) in of_all.into_iter().flatten() {
            assert_eq!(code.is_retriable(), waiting_helps, "{error} is told as {code:?}");
            let retried = [kafka(code), without_coordinator(code)].map(KafkaError::is_retriable);
            assert_eq!(retried, [waiting_helps; 2], "{error} is told as {:?}", kafka(code));
        }
    }

    #[test]
    fn consumers_retry_only_where_a_retry_can_help() {
        for (error, code, waiting_helps) in mapped(of_storage_errors(), of_storage) {
            // Producers send a damaged batch again. Consumers end with an exception that names the offset.
            let is_fetched_again = |error: KafkaError| error.is_retriable() && error != KafkaError::CORRUPT_MESSAGE;
            assert_eq!(
                is_fetched_again(of_fetch(code, TopicNaming::Name)),
                waiting_helps,
                "{error} is told as {code:?}"
            );
        }
    }

    #[test]
    fn kafka_clients_never_get_a_native_code() {
        for &code in ErrorCode::ALL {
            assert!(for_client(WireProtocol::Kafka, code, kafka(code)).0 < 1000, "{code:?}");
        }
    }

    #[test]
    fn a_fetch_gets_only_error_codes_that_consumers_expect() {
        let cases = [
            (ErrorCode::None, KafkaError::NONE),
            (ErrorCode::OffsetOutOfRange, KafkaError::OFFSET_OUT_OF_RANGE),
            (ErrorCode::UnknownTopicId, KafkaError::UNKNOWN_TOPIC_OR_PARTITION),
            (ErrorCode::ShuttingDown, KafkaError::NOT_LEADER_OR_FOLLOWER),
            (ErrorCode::ShardUnavailable, KafkaError::NOT_LEADER_OR_FOLLOWER),
            (ErrorCode::LeaderNotAvailable, KafkaError::NOT_LEADER_OR_FOLLOWER),
            (ErrorCode::Overloaded, KafkaError::NOT_LEADER_OR_FOLLOWER),
            (ErrorCode::InvalidRequest, KafkaError::UNKNOWN_SERVER_ERROR),
        ];
        for (code, expected) in cases {
            assert_eq!(of_fetch(code, TopicNaming::Name), expected, "{code:?}");
        }
        assert_eq!(of_fetch(ErrorCode::UnknownTopicId, TopicNaming::Id), KafkaError::UNKNOWN_TOPIC_ID);
        for &code in ErrorCode::ALL {
            // TOPIC_AUTHORIZATION_FAILED is 29, and KAFKA_STORAGE_ERROR is 56. Our other codes above 3 map to
            // NOT_LEADER_OR_FOLLOWER (6) or to unknown (-1).
            let KafkaError(number) = of_fetch(code, TopicNaming::Name);
            assert!(matches!(number, -1 | 0 | 1 | 2 | 3 | 6 | 29 | 56), "{code:?} is told as {number}");
        }
    }
}
