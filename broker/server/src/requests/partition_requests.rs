//! The requests that a shard sends to the owner of a partition, such as appends and reads, and their results.

use bytes::Bytes;
use ouzel_protocol::holders::Holder;
use ouzel_protocol::{
    AbortedRange, BatchHeader, Durability, ErrorCode, IsolationLevel, LeaderEpoch, NodeId, Offset, OffsetSpec,
    PartitionIndex, ProducerEpoch, ProducerId, Sequence, TopicId,
};
use ouzel_runtime::Instant;
use ouzel_storage::PartitionSegments;
use ouzel_storage::producers::RefusedBatches;
use smallvec::SmallVec;

/// Names a partition across shards. The owner looks it up in its own metadata, at this version or a newer one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct PartitionRef {
    /// Id of the topic.
    pub topic_id: TopicId,
    /// Number of the partition in that topic.
    pub partition: PartitionIndex,
}

/// The id that stands for a name which the client may not use, whether a topic has that name or not.
pub(crate) const DENIED_TOPIC: TopicId = TopicId(u128::MAX);

/// The id that stands for a name which no topic has.
pub(crate) const UNKNOWN_TOPIC: TopicId = TopicId(0);

impl PartitionRef {
    /// Returns the error for a partition whose topic is not in the metadata.
    pub(crate) fn unknown_topic(self) -> ErrorCode {
        if self.topic_id == DENIED_TOPIC { ErrorCode::TopicAuthorizationFailed } else { ErrorCode::UnknownTopicId }
    }
}

/// The way in which a partition becomes part of a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TransactionProtocol {
    /// Protocol 1: the producer adds it by a request of its own.
    Explicit,
    /// Protocol 2 (KIP-890): the first write adds it.
    Implicit,
}

impl TransactionProtocol {
    /// Returns the protocol of a request's version.
    pub(crate) fn of(version: i16, implicit_from: i16) -> Self {
        if version >= implicit_from { Self::Implicit } else { Self::Explicit }
    }
}

/// Append time of a batch that keeps its producer's timestamps.
pub(crate) const NO_STAMP: i64 = -1;

/// A list with an entry for each batch that a request has for one shard. There is often just one, because librdkafka
/// sends a request per partition, and other clients spread theirs over all shards.
pub(crate) type BatchList<T> = SmallVec<T, 1>;

/// A checked batch on its way to the owner of its partition.
#[derive(Debug)]
pub(crate) struct AppendRequest {
    /// The partition.
    pub(crate) at: PartitionRef,
    /// The parsed header of `batch`.
    pub(crate) header: BatchHeader,
    /// The whole batch.
    pub(crate) batch: Bytes,
    /// Replicas that must have the batch before it is acknowledged.
    pub(crate) min_insync_replicas: usize,
    /// The level at which a partition with several replicas acknowledges the batch. A single replica follows its
    /// store's configuration instead.
    pub(crate) durability: Durability,
    /// As `AppendOutcome::log_append_ms`.
    pub(crate) log_append_ms: i64,
    /// The protocol of a client's request. `None` for a batch of the broker itself, which needs no verification.
    pub(crate) protocol: Option<TransactionProtocol>,
    /// The earlier batches of the producer that the connection's shard has refused, if that is not the owner.
    pub(crate) refused_before: Option<RefusedBatches>,
    /// The client, if the batch has a sequence.
    pub(crate) holder: Holder,
}

/// A checked batch at its owner, with borrowed bytes. [`AppendRequest`] explains the fields.
#[derive(Clone, Copy)]
pub(crate) struct CheckedBatch<'a> {
    pub(crate) header: &'a BatchHeader,
    pub(crate) bytes: &'a [u8],
    pub(crate) holder: &'a Holder,
    pub(crate) min_insync_replicas: usize,
    pub(crate) durability: Durability,
    pub(crate) log_append_ms: i64,
    pub(crate) protocol: Option<TransactionProtocol>,
}

impl AppendRequest {
    /// Returns the request for a batch of the broker itself.
    pub(crate) fn internal(at: PartitionRef, header: BatchHeader, batch: Vec<u8>) -> Self {
        let batch = Bytes::from(batch);
        Self {
            at,
            header,
            batch,
            min_insync_replicas: 1,
            durability: Durability::Disk,
            log_append_ms: NO_STAMP,
            protocol: None,
            refused_before: None,
            holder: Holder::UNKNOWN,
        }
    }

    pub(crate) fn checked(&self) -> CheckedBatch<'_> {
        let Self { min_insync_replicas, durability, log_append_ms, protocol, .. } = *self;
        CheckedBatch {
            header: &self.header,
            bytes: &self.batch,
            holder: &self.holder,
            min_insync_replicas,
            durability,
            log_append_ms,
            protocol,
        }
    }
}

/// The result of one appended or refused batch.
#[derive(Clone, Copy, Debug)]
pub(crate) struct AppendOutcome {
    /// Reason for a refusal, or `None`.
    pub(crate) error: ErrorCode,
    pub(crate) base_offset: Offset,
    pub(crate) leader_epoch: LeaderEpoch,
    pub(crate) durability: Durability,
    pub(crate) log_start: Offset,
    pub(crate) times: AppendTimes,
    /// Append time that the broker gave the batch, in milliseconds since 1970, or [`NO_STAMP`].
    pub(crate) log_append_ms: i64,
}

/// Times at which a batch passed each stage at its owner.
#[derive(Clone, Copy, Debug)]
pub(crate) struct AppendTimes {
    /// The owner began to handle the batch.
    pub(crate) taken: Instant,
    /// The batch got its position in the log.
    pub(crate) appended: Instant,
    /// The batch reached its durability level.
    pub(crate) committed: Instant,
}

impl AppendOutcome {
    /// Sets the time at which the batch got its position in the log.
    pub(crate) fn appended_at(self, now: Instant) -> Self {
        Self { times: AppendTimes { appended: now, committed: now, ..self.times }, ..self }
    }

    pub(crate) fn refused(error: ErrorCode, now: Instant) -> Self {
        Self {
            error,
            base_offset: Offset::ZERO,
            leader_epoch: LeaderEpoch::NONE,
            durability: Durability::Disk,
            log_start: Offset::ZERO,
            times: AppendTimes { taken: now, appended: now, committed: now },
            log_append_ms: NO_STAMP,
        }
    }
}

/// A read request for one partition.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReadRequest {
    pub(crate) at: PartitionRef,
    pub(crate) offset: Offset,
    pub(crate) bytes_max: usize,
    /// The leader epoch that the client names. The owner reads only in that epoch (rule Q3).
    pub(crate) leader_epoch: Option<LeaderEpoch>,
}

impl AsRef<ReadRequest> for ReadRequest {
    fn as_ref(&self) -> &ReadRequest {
        self
    }
}

/// The partition whose turn it is in a connection's next fetch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ResumePoint {
    pub(crate) at: PartitionRef,
    /// The bytes that it has already had in this turn.
    pub(crate) served_bytes: usize,
}

/// The records that were read from one partition, or the error.
#[derive(Clone, Debug)]
pub(crate) struct ReadOutcome {
    pub(crate) error: ErrorCode,
    pub(crate) high_watermark: Offset,
    pub(crate) last_stable: Offset,
    pub(crate) log_start: Offset,
    pub(crate) records: Vec<Bytes>,
    /// For `read_committed`, the aborted transactions among the records.
    pub(crate) aborted: Vec<AbortedRange>,
    /// Whether the records were read from disk.
    pub(crate) is_from_disk: bool,
    /// Whether the records are from the bucket. They then keep no more memory alive than their own size.
    pub(crate) is_from_bucket: bool,
    /// Whether the records are on their way from the bucket. There are none then.
    pub(crate) is_loading: bool,
    /// The follower at which the consumer should read instead. There are no records then.
    pub(crate) preferred: Option<NodeId>,
    /// The size of the first batch, if the caller has reserved too little memory for it. There are no records then.
    pub(crate) oversized_bytes: Option<usize>,
    /// Whether the partition was offered less than its own limit, so that it may be owed the next turn.
    pub(crate) is_cut_short: bool,
}

impl ReadOutcome {
    pub(crate) fn refused(error: ErrorCode) -> Self {
        Self {
            error,
            high_watermark: Offset::ZERO,
            last_stable: Offset::ZERO,
            log_start: Offset::ZERO,
            records: Vec::new(),
            aborted: Vec::new(),
            is_from_disk: false,
            is_from_bucket: false,
            is_loading: false,
            preferred: None,
            oversized_bytes: None,
            is_cut_short: false,
        }
    }

    /// Returns the offset after the last record that the consumer may get.
    pub(crate) fn end(&self, isolation: IsolationLevel) -> Offset {
        if isolation == IsolationLevel::ReadCommitted { self.last_stable } else { self.high_watermark }
    }

    /// Returns the bytes that count towards the limit of a response.
    pub(crate) fn response_bytes(&self) -> usize {
        self.bytes() + size_of_val(self.aborted.as_slice())
    }

    pub(crate) fn bytes(&self) -> usize {
        self.records.iter().map(Bytes::len).sum()
    }
}

/// A point in a log that ListOffsets asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LogPoint {
    /// A point of the whole log, wherever its records are.
    Spec(OffsetSpec),
    /// The first offset on the leader's disk.
    EarliestLocal,
    /// The last offset in the bucket.
    LatestTiered,
    /// The first offset that is still to be uploaded.
    EarliestPendingUpload,
}

/// The result of ListOffsets for one partition.
#[derive(Clone, Copy, Debug)]
pub(crate) struct OffsetOutcome {
    /// Reason for a refusal, or `None`.
    pub(crate) error: ErrorCode,
    /// The offset that was found; `None` if the log has no such point.
    pub(crate) offset: Option<Offset>,
    /// Timestamp of its record in milliseconds since 1970, or -1.
    pub(crate) timestamp: i64,
    /// The leader epoch under which the offset was written; the current one for the end of the log. `None` if the batch
    /// cannot be read.
    pub(crate) offset_epoch: Option<LeaderEpoch>,
    /// The current epoch of the partition.
    pub(crate) current_epoch: LeaderEpoch,
}

impl OffsetOutcome {
    pub(crate) fn refused(error: ErrorCode) -> Self {
        Self { error, offset: None, timestamp: -1, offset_epoch: None, current_epoch: LeaderEpoch::NONE }
    }
}

/// The end of a leader epoch of one partition.
#[derive(Clone, Copy, Debug)]
pub(crate) struct EpochEnd {
    /// Reason for a refusal, or `None`.
    pub(crate) error: ErrorCode,
    /// The current epoch of the partition.
    pub(crate) current: LeaderEpoch,
    /// The last epoch up to the requested one, and the offset after its last record. `None` for an epoch that has not
    /// begun.
    pub(crate) end: Option<(LeaderEpoch, Offset)>,
}

impl EpochEnd {
    /// Returns the result of a refused partition.
    pub(crate) fn refused(error: ErrorCode) -> Self {
        Self { error, current: LeaderEpoch::NONE, end: None }
    }
}

const NO_SEGMENTS: PartitionSegments =
    PartitionSegments { count: 0, oldest_ms: None, newest_ms: None, uncompacted_bytes: 0 };

/// The status of one partition, from its owner.
#[derive(Clone, Copy, Debug, Default)]
pub struct PartitionStatus {
    /// Offset of the oldest record.
    pub log_start: Offset,
    /// Offset after the last record that consumers can read.
    pub end_offset: Offset,
    /// Offset after the last record that `read_committed` consumers can read.
    pub last_stable: Offset,
    /// Time at which the oldest open transaction got its first batch here, in milliseconds since 1970.
    pub open_since_ms: Option<i64>,
    /// Size of the stored batches.
    pub bytes: u64,
    /// Number and age of the segments.
    pub segments: PartitionSegments,
    /// State of the partition in one word.
    pub state: &'static str,
}

impl PartitionStatus {
    /// The status of a partition whose owner is not known or does not respond.
    pub const OFFLINE: Self = Self {
        log_start: Offset::ZERO,
        end_offset: Offset::ZERO,
        last_stable: Offset::ZERO,
        open_since_ms: None,
        bytes: 0,
        segments: NO_SEGMENTS,
        state: "offline",
    };

    /// Returns whether the status is from the partition's owner.
    pub fn is_known(&self) -> bool {
        self.state != Self::OFFLINE.state
    }
}

/// An idempotent producer that a partition remembers.
#[derive(Clone, Copy, Debug)]
pub(crate) struct KnownProducer {
    /// Id of the producer.
    pub(crate) id: ProducerId,
    /// Its current epoch.
    pub(crate) epoch: ProducerEpoch,
    /// Sequence of the producer's last record in this epoch.
    pub(crate) last_sequence: Option<Sequence>,
    /// Newest timestamp of the producer's last batch, or else the time of its last marker.
    pub(crate) last_timestamp: i64,
    /// Current epoch of the producer's transaction coordinator; `None` if the producer is not transactional.
    pub(crate) coordinator_epoch: Option<LeaderEpoch>,
    /// First offset of the producer's ongoing transaction.
    pub(crate) open_from: Option<Offset>,
}
