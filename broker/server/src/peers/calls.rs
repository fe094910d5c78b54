//! The calls between nodes: one row for each, with its request, response, lane and time limit. A [`Call`] without a row
//! does not compile. `cluster/connect.rs` passes each request to its handler.

use std::time::Duration;

use bytes::Bytes;
use ouzel_broker_core::tables::TableReport;
use ouzel_broker_core::traffic::TrafficReport;
use ouzel_broker_core::unclean_election::SurvivingReplica;
use ouzel_broker_core::{BatchLimits, Command, Registration};
use ouzel_protocol::native::{DecodeError, Field, Finding, Reader};
use ouzel_protocol::peer::{
    ArriveRequest, BackupStatus, Call, CompactedRequest, CompactedResponse, CopyRequest, CutRequest, DigestRequest,
    DigestResponse, DiskUse, Extent, FrozenEnd, ListRequest, LogStartsRequest, Manifest, MoveEstimate, MoveProgress,
    MoveRequest, NodeReport, OwnerCall, OwnerResponse, PackOutcome, PackRequest, PartitionCut, ProducersRequest,
    RepairRequest, RepairResponse, ReportRequest, SecurityDetails, SecurityReport, SizedExtent, Verdict,
};
use ouzel_protocol::{ErrorCode, MetadataVersion, NodeId, ShardIndex};

use crate::peers::lane::Lane;

/// The time limit of a call that waits as long as its link is up.
pub(super) const UNLIMITED: Duration = Duration::MAX;
/// Longest time for which partitions stay frozen.
pub(crate) const FREEZE_TIME_MAX: Duration = Duration::from_secs(2);
/// Longest wait of a move for the report of a node.
pub(crate) const MOVE_REPORT_WAIT: Duration = Duration::from_millis(500);
/// The time limit of a comparison's calls in the background, where a request waits behind those of all other shards.
pub(crate) const BACKGROUND_COMPARISON_WAIT: Duration = Duration::from_secs(300);

/// The byte behind a request that asks for a [`FullReport`]. Older binaries neither send nor accept it (decision 55).
pub(crate) const WITH_WARNINGS: u8 = 1;

/// A response, or an error with a message for people.
pub(crate) type PeerResponse<T = Bytes> = Result<T, (ErrorCode, String)>;
/// The report of a node, its warnings, and its tables. An older binary reports no tables.
pub(crate) type FullReport = (NodeReport, Vec<Finding>, Vec<TableReport>);
/// The replicas of a node, as two lists in the same order. A binary of level 6 reads only the first one.
pub(crate) type SurvivingOffsets = (Vec<Extent>, Vec<SurvivingReplica>);
/// The time of a backup, and the number of its overtaken partitions (rule K6).
pub(crate) type MadeBackup = (i64, u32);

/// A request to another node.
pub(crate) trait PeerCall {
    type Response;
    const KIND: Call;
    /// Longest wait for the response. If the caller must first find the receiver, the limit includes that time.
    const TIME_LIMIT: Duration;

    fn encode(&self) -> Vec<u8>;

    fn decode_response(body: &Bytes) -> Result<Self::Response, DecodeError>;

    fn encode_response(response: &Self::Response) -> Bytes
    where
        Self::Response: Field,
    {
        encode(response).into()
    }
}

/// Defines a type for each row: `Call(request) -> response, decoder of the response, lane, time limit;`.
macro_rules! calls {
    ($(
        $(#[$doc:meta])*
        $name:ident $(($request:ty))? -> $response:ty, $decode:path, $lane:ident, $time_limit:expr;
    )*) => {
        $(
            $(#[$doc])*
            pub(crate) struct $name $((pub(crate) $request))?;

            impl PeerCall for $name {
                type Response = $response;
                const KIND: Call = Call::$name;
                const TIME_LIMIT: Duration = $time_limit;

                fn encode(&self) -> Vec<u8> {
                    calls!(@encode self $($request)?)
                }

                fn decode_response(body: &Bytes) -> Result<$response, DecodeError> {
                    $decode(body)
                }
            }
        )*

        /// Returns the lane of a small request. A large one always takes the bulk lane.
        pub(super) fn lane(call: Call) -> Lane {
            match call {
                $(Call::$name => Lane::$lane,)*
                // The envelope of another call, with the response and the time limit of that call.
                Call::RelayCall => Lane::Control,
                Call::QueryShard => Lane::Bulk,
            }
        }
    };
    (@encode $call:ident) => { Vec::new() };
    (@encode $call:ident $request:ty) => { encode(&$call.0) };
}

calls! {
    /// Commands for the leader of the metadata. `cluster/proposing.rs` reads their outcomes.
    ProposeCommands(Vec<Command>) -> Bytes, raw, Control, Duration::from_secs(15);
    /// A new member, whether records may be lost, and its limits. The response is a snapshot of the metadata.
    JoinCluster(((NodeId, Registration), (bool, BatchLimits))) -> Bytes, raw, Bulk, Duration::from_secs(5);
    /// A request for a snapshot with at least this version. A node may send it in place of a hello.
    GetMetadata(MetadataVersion) -> Bytes, raw, Bulk, Duration::from_secs(5);
    /// A request of transactions. The owner itself waits for less than the time limit.
    CallOwner(OwnerCall) -> OwnerResponse, OwnerResponse::decode, Control, Duration::from_secs(8);

    // Replicas that catch up. The caller reads raw responses in place, so that no record is copied.
    GetManifest(ListRequest) -> Manifest, Manifest::decode, Bulk, UNLIMITED;
    /// A request for a [`CopyResponse`](ouzel_protocol::peer::CopyResponse).
    GetRecords(CopyRequest) -> Bytes, raw, Bulk, UNLIMITED;
    /// The form below feature level 7, whose response has placeholder batches for the producers of a gap.
    GetLegacyRecords(CopyRequest) -> Bytes, raw, Bulk, UNLIMITED;
    GetProducers(ProducersRequest) -> Bytes, raw, Bulk, UNLIMITED;
    /// A request for operations with the log starts that are higher.
    GetLogStarts(LogStartsRequest) -> Bytes, raw, Bulk, UNLIMITED;

    // Repair, compaction and comparison.
    /// A request for records that are damaged here. The largest batch must pass a slow link within the time limit.
    GetSoundBatches(RepairRequest) -> RepairResponse, RepairResponse::decode, Bulk, Duration::from_secs(60);
    /// A request for which the compaction of the shard waits.
    GetCompactedOffsets(CompactedRequest)
        -> CompactedResponse, CompactedResponse::decode, Control, Duration::from_secs(2);
    GetDigests(DigestRequest) -> DigestResponse, DigestResponse::decode, Bulk, Duration::from_secs(15);
    /// The form below feature level 7, whose digests do not cover the leader epochs.
    GetLegacyDigests(DigestRequest) -> DigestResponse, DigestResponse::decode, Bulk, GetDigests::TIME_LIMIT;
    ApplyVerdict(Verdict) -> (), empty, Bulk, GetDigests::TIME_LIMIT;

    // Moves.
    GetExtents(MoveRequest) -> Vec<SizedExtent>, field, Control, UNLIMITED;
    GetMoveProgress -> Vec<MoveProgress>, field, Control, MOVE_REPORT_WAIT;
    GetFinalOffsets(MoveRequest) -> Vec<FrozenEnd>, field, Control, FREEZE_TIME_MAX;
    AwaitRecords(ArriveRequest) -> (), empty, Control, FREEZE_TIME_MAX;
    /// A request for sizes and traffic. An older binary sends only the sizes.
    GetDiskUse -> (DiskUse, Option<TrafficReport>), with_optional_tail, Control, MOVE_REPORT_WAIT;
    /// A request for offsets that include the entries which the receiver has stored but not applied.
    GetSurvivingOffsets(MoveRequest) -> SurvivingOffsets, field, Control, MOVE_REPORT_WAIT;

    // Backups, from feature level 10 on.
    /// A request to the leader of the metadata, which says whether the backup is a full one.
    CreateBackup(bool) -> MadeBackup, field, Control, Duration::from_secs(12 * 60 * 60);
    CutPartitions(CutRequest) -> Vec<PartitionCut>, field, Control, Duration::from_secs(5);
    WritePack(PackRequest) -> Vec<PackOutcome>, field, Bulk, Duration::from_secs(5 * 60);
    /// The status, and the number of overtaken partitions in the newest backup.
    EndBackup((BackupStatus, u32)) -> (), empty, Control, Duration::from_secs(1);

    // Health.
    GetReport(ReportRequest) -> NodeReport, NodeReport::decode, Control, Duration::from_millis(1_500);
    /// A request to the leader of the metadata.
    GetMoveEstimate -> MoveEstimate, field, Control, GetReport::TIME_LIMIT;
    /// A request with the seconds of a test of the new CA, or 0. A binary without feature level 7 sends an empty one.
    GetSecurityReport(u32) -> (SecurityReport, SecurityDetails), with_optional_tail, Control, Duration::from_secs(2);
}

/// The form of [`GetReport`] that also asks for warnings and tables.
pub(crate) struct GetFullReport(pub(crate) ReportRequest);

impl PeerCall for GetFullReport {
    type Response = FullReport;
    const KIND: Call = GetReport::KIND;
    const TIME_LIMIT: Duration = GetReport::TIME_LIMIT;

    fn encode(&self) -> Vec<u8> {
        encode(&(self.0, WITH_WARNINGS))
    }

    fn decode_response(body: &Bytes) -> Result<FullReport, DecodeError> {
        let ((report, warnings), tables) = with_optional_tail(body)?;
        Ok((report, warnings, tables))
    }
}

/// An encoded query for one shard of the receiver (`shard/queries.rs`).
pub(crate) struct QueryShard(pub(crate) ShardIndex, pub(crate) Bytes);

impl PeerCall for QueryShard {
    type Response = Bytes;
    const KIND: Call = Call::QueryShard;
    const TIME_LIMIT: Duration = Duration::from_millis(1_800);

    fn encode(&self) -> Vec<u8> {
        [&encode(&self.0)[..], &self.1].concat()
    }

    fn decode_response(body: &Bytes) -> Result<Bytes, DecodeError> {
        raw(body)
    }
}

pub(crate) fn malformed(error: DecodeError) -> (ErrorCode, String) {
    (ErrorCode::InvalidRequest, error.to_string())
}

pub(crate) fn timed_out() -> (ErrorCode, String) {
    (ErrorCode::RequestTimedOut, "no response".to_owned())
}

/// Reads a value, and ignores the bytes that a newer binary appends.
pub(crate) fn field<T: Field>(body: &[u8]) -> Result<T, DecodeError> {
    Reader::new("call between nodes", body).read("body")
}

/// Reads two values, of which an older binary sends only the first one.
fn with_optional_tail<T: Field, U: Field + Default>(body: &[u8]) -> Result<(T, U), DecodeError> {
    let mut reader = Reader::new("call between nodes", body);
    Ok((reader.read("body")?, reader.read("tail").unwrap_or_default()))
}

fn raw(body: &Bytes) -> Result<Bytes, DecodeError> {
    Ok(body.clone())
}

fn empty(_: &[u8]) -> Result<(), DecodeError> {
    Ok(())
}

pub(crate) fn encode(value: &impl Field) -> Vec<u8> {
    let mut bytes = Vec::new();
    value.write(&mut bytes);
    bytes
}
