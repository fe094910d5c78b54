//! Kafka's protocol: requests and responses as Kafka's clients send and expect them, in every version that is still in
//! use. Owns the bytes of every message. Never reads a socket, never decides on the content of a response, and reads
//! record batches only in [`check_records`]. Any core.
//!
//! A connection carries frames: four bytes of length, a [`RequestHeader`] and a body. Responses have the order of the
//! requests. A message is one structure for all versions: fields that a version does not have are absent on the wire
//! and have their default here. The tables (macro `structures!` in `table.rs`) say which field is in which version, as
//! Kafka's own definitions do.
//!
//! Many messages share these fields. `error_code` is `NONE` and `error_message` is null if there is no error.
//! `throttle_time_ms` is the time that the client must wait because of a quota. `group_instance_id` is null if the
//! member is not static.
//!
//! Decoding checks the whole body once and allocates nothing: strings and bytes are slices of the frame, and an
//! [`Array`] reads its elements again on each iteration.

mod acls;
mod api;
mod api_versions;
mod array;
mod cluster;
mod configs;
mod consumer_group;
pub mod consumer_protocol;
mod coordinator;
mod delegation_tokens;
mod delete_records;
mod describe_producers;
mod error;
mod features;
mod fetch;
mod field;
mod group_admin;
mod group_members;
mod group_offsets;
mod group_records;
mod header;
mod init_producer_id;
mod leader;
mod leader_epoch;
pub mod limits;
mod list_offsets;
mod message;
mod messages;
mod metadata;
mod produce;
mod quorum;
mod quotas;
mod reader;
mod reassignments;
mod records;
mod replica_log_dirs;
mod row_writer;
#[cfg(any(test, feature = "samples"))]
pub mod sample;
mod sasl;
mod scram;
mod share_fetch;
mod share_group;
mod share_offsets;
mod table;
mod topic_partitions;
mod topic_ref;
mod topics;
mod transaction_admin;
mod transactions;
mod writer;

pub use acls::*;
pub use api_versions::*;
pub use cluster::*;
pub use configs::*;
pub use consumer_group::*;
pub use coordinator::*;
pub use delegation_tokens::*;
pub use delete_records::*;
pub use describe_producers::*;
pub use features::*;
pub use fetch::*;
pub use group_admin::*;
pub use group_members::*;
pub use group_offsets::*;
pub use group_records::*;
pub use init_producer_id::*;
pub use leader::*;
pub use leader_epoch::*;
pub use list_offsets::*;
pub use metadata::*;
pub use produce::*;
pub use quorum::*;
pub use quotas::*;
pub use reassignments::*;
pub use replica_log_dirs::*;
pub use sasl::*;
pub use scram::*;
pub use share_fetch::*;
pub use share_group::*;
pub use share_offsets::*;
pub use topic_partitions::*;
pub use topic_ref::TopicRef;
pub use topics::*;
pub use transaction_admin::*;
pub use transactions::*;

pub use api::{Api, ApiKey};
pub use array::{Array, Iter};
pub use consumer_protocol::{ConsumerProtocolAssignment, ConsumerProtocolSubscription, ConsumerProtocolTopic};
pub use error::KafkaError;
pub use field::{Field, Float64, Records, Structure};
pub use header::{HeaderError, RequestHeader, decode_response_header, encode_response_header};
pub use message::{FRAME_LENGTH_BYTES, Message, append_request, append_response, append_response_parts, range_in};
pub use messages::weigh_request;
#[cfg(any(test, feature = "samples"))]
pub use messages::{Request, Response};
pub use reader::{DecodeError, DecodeProblem, Reader, Shape, Weight};
pub use records::{RecordsError, check_records};
pub use row_writer::{OpenRow, RowWriter};
pub use writer::{EncodeError, EncodeProblem, Gap, Writer};
