//! The native protocol: frames and messages, little-endian and length-prefixed. Many requests can be in flight, and
//! responses come in any order. Owns the bytes of every native message. Never reads a socket, never decides on the
//! content of a response, never reads a record batch. Any core. The tables of the messages (macro `structures!` in
//! `table.rs`) are their layouts. `docs/internals/formats/native-protocol.md` has the same with positions.
//!
//! Requests about topics, groups and offsets are Kafka's own messages: a frame of [`Api::Control`] carries one of them.
//!
//! A connection starts with a Hello request. Every frame is one [`FrameHeader`] of [`FRAME_HEADER_BYTES`] and a body.
//! Rules for all bodies: integers are little-endian; a string is a `u16` length and UTF-8; a list is a `u32` count and
//! its elements; an option is one byte (0 or 1) and, if it is 1, the value; bytes after the last known field are an
//! error.
//!
//! A response with an error in its header refuses the whole request: its body is an [`ErrorResponse`], for every API.
//! Errors of single partitions or topics are in their results, and the header then has no error.

mod control;
mod describe_topic;
mod error_response;
mod fetch;
pub(crate) mod field;
mod frame;
mod health;
mod hello;
mod import;
pub mod limits;
mod metadata;
mod mirror;
mod produce;
mod purge;
pub(crate) mod reader;
mod restore;
pub(crate) mod table;
#[cfg(test)]
pub(crate) mod testing;

pub use crate::kafka::{DecodeError, DecodeProblem};
pub use control::{decode_control_response, encode_control};
pub use describe_topic::{
    DescribeTopicRequest, DescribeTopicResponse, DescribedPartition, DescribedTier, DescribedTiers,
};
pub use error_response::ErrorResponse;
pub use fetch::{
    FetchPartition, FetchRequest, FetchResponse, FetchResult, FetchResultHeader, FetchView, append_fetch_response,
    append_fetch_trailer,
};
pub use field::{Field, bytes_min_of, write_extensible, write_text};
pub use frame::{
    Api, FLAG_RESPONSE, FRAME_BYTES_MAX, FRAME_HEADER_BYTES, FrameError, FrameHeader, PROTOCOL_VERSION,
    append_response, encode_frame, error_frame, request_frame, response_frame,
};
pub use health::{DiskSpace, Finding, Health, HealthRequest, NodeHealth, TopicHealth, TopicState};
pub use hello::{
    FEATURE_FOLLOWER_READS, FEATURE_LOGIN_REQUIRED, FEATURE_MIRRORS, FEATURE_TIERS, FEATURE_TRANSACTIONS, HELLO_MAGIC,
    HelloRequest, HelloResponse,
};
pub use import::{
    IMPORT_COUNT_MAX, ImportManyRequest, ImportManyResponse, ImportRequest, ImportResponse, ImportResult,
    check_imported,
};
pub use metadata::{MetadataRequest, MetadataResponse, NodeInfo, PartitionInfo, TopicInfo};
pub use mirror::{
    AlterMirrorsRequest, DescribeMirrorsResponse, MIRROR_TOPIC_COUNT_MAX, MirrorChange, MirrorDescription,
    MirrorGroupOutcome, MirrorGroupRequest, MirrorGroupResponse, MirrorPhase, MirrorProblem, MirrorProblemKind,
    MirrorReport, MirrorSource, MirrorState, MirroredTopic,
};
pub use produce::{
    ProducePartition, ProducePartitionView, ProduceRequest, ProduceResponse, ProduceResult, ProduceView, StageTimings,
};
pub use purge::{HeldEntries, PurgeRequest, PurgeResponse};
pub use reader::Reader;
pub use restore::{
    BeginRestoreRequest, BeginRestoreResponse, FinishRestoreRequest, OffsetGap, ReplacedTopic, RestoreGroupRequest,
    RestoreGroupResponse, RestorePlan, RestoreStatus, RestoredOffset,
};
