//! The nouns and bytes of ouzel: ids, batches, records, codecs, and the messages of both protocols.
//!
//! Plain functions and values, for any core. Never reads a clock, never knows a connection or a shard. Only `security`
//! does I/O. This crate is a part of `ouzel-client` and of the broker, and has no stable interface of its own.
//!
//! Bytes that come from outside are never indexed, asserted or unwrapped. Every length is checked before memory is
//! allocated for it.
//!
//! | Module | Job |
//! |---|---|
//! | `ids` | Defines a type for each id, offset and epoch. |
//! | `batch`, `crc` | Read, check and patch the header of a batch. |
//! | `records` | Builds, reads, checks and rewrites records in both dialects. |
//! | `codec` | Compresses and decompresses, within limits. |
//! | `producer` | Describes idempotent producers and their sequences. |
//! | `transaction` | Describes markers, isolation levels and aborted ranges. |
//! | `share` | Describes the state of a share group in a partition. |
//! | `kafka` | Encodes and decodes Kafka's messages, in every version. |
//! | `native` | Encodes and decodes the frames and messages of the native protocol. |
//! | `peer` | Encodes and decodes the messages between the nodes of a cluster. |
//! | `access` | Defines ACLs, stored passwords and quotas. |
//! | `holders` | Counts a shared table by principal, and chooses the one that pays when it is full. |
//! | `security` | Runs the client's side of TLS and SASL. Needs the feature `security`. |
//! | `error_code` | Lists the error codes of the native protocol. |
//! | `partitioning` | Selects the partition of a key. |
//! | `cluster_id`, `durability`, `offset_spec`, `topic_name` | Define small values and check them. |
//! | `group_description` | Describes a group for operators. |
//! | `counters` | Names the counters of the cluster status. |
//! | `limits` | Lists the limits that broker and client share. |
//! | `units` | Parses sizes and times such as `64MiB` and `7d`, and words counts. |
//! | `mutation` | Lists the deliberate faults that test the tests. No released build has them. |
#![forbid(unsafe_code)]

pub mod access;
pub mod batch;
pub mod cluster_id;
pub mod codec;
pub mod counters;
pub mod crc;
pub mod durability;
pub mod error_code;
pub mod group_description;
pub mod holders;
pub mod ids;
pub mod kafka;
pub mod limits;
pub mod mutation;
pub mod native;
pub mod offset_spec;
pub mod partitioning;
pub mod peer;
pub mod producer;
pub mod records;
#[cfg(feature = "security")]
pub mod security;
pub mod share;
pub mod topic_name;
pub mod transaction;
pub mod units;

pub use batch::{
    BATCH_HEADER_BYTES, BatchError, BatchHeader, Batches, Magic, batches, check_batch, check_produced, parse_header,
    patched_prefix,
};
pub use cluster_id::ClusterId;
pub use codec::{Codec, CodecError};
pub use durability::Durability;
pub use error_code::ErrorCode;
pub use group_description::{AssignedTopic, GroupDescription, MemberDescription};
pub use ids::{
    CorrelationId, DirectoryId, FeatureLevel, Incarnation, LeaderEpoch, MemberEpoch, MetadataVersion, NodeId, Offset,
    PartitionId, PartitionIndex, ProducerEpoch, ProducerId, ReplicaId, SetId, ShardIndex, TopicId,
};
pub use offset_spec::OffsetSpec;
pub use producer::{ProducerStamp, Sequence};
pub use records::{BatchBuilder, DecodeLimits, DecodedBatch, Dialect, Header, Headers, Record};
pub use topic_name::{TopicNameError, check_topic_name};
pub use transaction::{
    AbortedRange, BatchFilter, IsolationLevel, Marker, Outcome, ProducerIdentity, TransactionNumber, TransactionPhase,
};
