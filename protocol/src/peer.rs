//! The protocol between the nodes of a cluster. Owns its bytes, and never decides on their content. No listener for
//! clients accepts it. Fields have the encodings of the native protocol. Any core.

mod backups;
mod compacted;
mod copy;
mod digests;
mod frame;
mod message;
mod moves;
mod operations;
mod repair;
mod report;
mod schema_calls;
mod security;
mod share_calls;
mod transaction_calls;

pub use backups::{CutId, CutRequest, CutResponse, PackId, PackOutcome, PackRange, PackRequest, PartitionCut, Piece};
pub use compacted::{CompactedPartition, CompactedRequest, CompactedResponse};
pub use copy::{CopyRequest, CopyResponse, ListRequest, LiveProducer, ProducersRequest};
pub use digests::{Difference, Digest, DigestRequest, DigestResponse, Verdict};
pub use frame::{PEER_HEADER_BYTES, PEER_VERSION, PeerHeader, decode_frame, encode_frame};
pub use message::{
    Caller, Destination, Extent, Gossip, Hello, HistoryMark, HistoryReport, HistoryStatus, Hop, LogEntry, LogPosition,
    LogStartsRequest, Manifest, Members, Message, ObservedMark, Payload, RaftKind, RaftMessage, Refusal, Relay,
    ReplicaState, Request, Response, SetStatus, Snapshot, Write,
};
pub use moves::{ArriveRequest, DiskUse, FrozenEnd, MoveEstimate, MoveProgress, MoveRequest, SizedExtent};
pub use operations::{Operation, operations, write_barrier, write_batch, write_deletion, write_log_start};
pub use repair::{RepairRequest, RepairResponse};
pub use report::{Fault, NodeReport, Reason, ReportRequest};
pub use schema_calls::{SCHEMA_LOSS_RECORD, SchemaLogPart, SchemaLogPosition};
pub use security::{CaClient, SecurityDetails, SecurityReport, Violation};
pub use share_calls::{BatchBytes, FoundOffset, LoadShareRequest, LoadedShare, StoreShareRequest};
pub use transaction_calls::{MarkersRequest, ResolveRequest, TransactionVerification, Verified, VerifyRequest};
