//! The table of all calls between nodes.
//!
//! To add a call, add a row here and register its handler when your service starts. A node refuses to start if a row
//! has no handler. `shard/rpc.rs` carries the calls, and `call.rs` explains the columns.

use std::time::Duration;

use ouzel_broker_core::traffic::TrafficReport;
use ouzel_broker_core::unclean_election::SurvivingReplica;
use ouzel_broker_core::{BatchLimits, Command, Registration};
use ouzel_protocol::holders::Holder;
use ouzel_protocol::native::{MirrorGroupOutcome, MirrorGroupRequest, RestoreGroupRequest};
use ouzel_protocol::peer::{
    ArriveRequest, BatchBytes, CompactedRequest, CompactedResponse, CopyRequest, CutId, CutRequest, CutResponse,
    DigestRequest, DigestResponse, DiskUse, FoundOffset, FrozenEnd, ListRequest, LoadShareRequest, LoadedShare,
    LogStartsRequest, Manifest, MarkersRequest, MoveEstimate, MoveProgress, MoveRequest, PackOutcome, PackRequest,
    ProducersRequest, RepairRequest, ReportRequest, ResolveRequest, SchemaLogPart, SchemaLogPosition, SizedExtent,
    StoreShareRequest, TransactionVerification, Verdict, Verified, VerifyRequest,
};
use ouzel_protocol::{
    MetadataVersion, NodeId, Offset, OffsetSpec, PartitionId, ProducerId, ProducerIdentity, structures,
};
use ouzel_remote::{BackupLabel, Omissions};

use crate::peers::call::{CallResult, Path, PeerCall, Queue, Raw, ShardCall};
use crate::peers::encoded::Encoded;
use crate::peers::lane::Lane;
use crate::peers::reports::{
    ClientsReport, FullReport, FullSecurityReport, GroupsReport, LocksReport, LogQuery, LogsReport, QueuesReport,
    RequestsReport, TopicsReport,
};

/// The time limit of a call that waits for as long as its link is up.
pub(crate) const UNLIMITED: Duration = Duration::MAX;
/// The longest time for which a move keeps partitions frozen.
pub(crate) const FREEZE_TIME_MAX: Duration = Duration::from_secs(2);
/// How long a move waits for a node's report.
pub(crate) const MOVE_REPORT_WAIT: Duration = Duration::from_millis(500);
/// The longest time that one backup may take. Its caller waits a little longer, to learn why it failed.
pub(crate) const BACKUP_TIME_MAX: Duration = Duration::from_secs(12 * 60 * 60);
/// The time limit of calls to coordinators and partition leaders. Their handlers give up sooner than this.
const LEADER_CALL_WAIT: Duration = Duration::from_secs(8);
/// The time limit of the schema registry's calls. An HTTP request should have the time to try again at a new leader.
const SCHEMA_CALL_WAIT: Duration = Duration::from_secs(4);
/// The time limit of a background comparison's calls, which queue up behind those of all other shards.
const COMPARISON_WAIT: Duration = Duration::from_secs(300);
/// The time limit of a report from one shard, which may itself have to wait for other nodes.
const SHARD_REPORT_WAIT: Duration = Duration::from_millis(1_800);

structures! {
    /// A backup that has been written to the bucket.
    #[derive(Copy)]
    MadeBackup: extensible {
        label: BackupLabel;
        omissions: Omissions;
    }

    /// The state of a cluster's backups.
    #[derive(Default)]
    BackupStatus: extensible {
        newest: Option<MadeBackup>;
        /// The reason why the last round failed.
        failure: Option<String>;
    }

    /// What the balancer needs to know about one node.
    NodeUsage: extensible {
        disk: DiskUse;
        /// `None` until the node has measured its traffic for long enough.
        traffic: Option<TrafficReport>;
    }
}

/// Work that needs the type of a call, but knows only its number.
pub(crate) trait CallVisitor {
    type Output;

    fn visit<C: PeerCall>(self) -> Self::Output;
}

/// Defines a request type for each row: `number: Name { fields } -> response, lane, path, queue, time limit;`.
macro_rules! calls {
    ($(
        $(#[$doc:meta])*
        $number:literal: $name:ident { $($field:ident: $type:ty),* } -> $response:ty,
            $lane:ident, $path:ident, $queue:ident, $time_limit:expr;
    )*) => {
        $(
            $(#[$doc])*
            #[derive(Clone)]
            pub(crate) struct $name { $(pub(crate) $field: $type),* }

            #[allow(unused, reason = "some requests have no fields")]
            const _: () = {
                structures! { impl $name: extensible { $($field),* } }
            };

            impl ShardCall for $name {
                type Output = CallResult<$response>;
                const QUEUE: Queue = Queue::$queue;
            }

            impl PeerCall for $name {
                type Response = $response;
                const NUMBER: u8 = $number;
                const LANE: Lane = Lane::$lane;
                const PATH: Path = Path::$path;
                const TIME_LIMIT: Duration = $time_limit;
            }
        )*

        /// Passes the type of the call with this number to `visitor`. Returns `None` for an unknown number.
        #[deny(unreachable_patterns, reason = "two calls must not share a number")]
        pub(crate) fn visit<V: CallVisitor>(number: u8, visitor: V) -> Option<V::Output> {
            match number {
                $($number => Some(visitor.visit::<$name>()),)*
                _ => None,
            }
        }
    };
}

calls! {
    // The metadata.
    /// Asks the metadata leader to commit commands. `cluster/proposing.rs` decodes their outcomes.
    1: ProposeCommands { commands: Vec<Command> } -> Raw,
        Control, Any, Requests, Duration::from_secs(15);
    /// Asks a member to admit a new node, before the two have a link. The response is a metadata snapshot.
    2: JoinCluster { node: NodeId, registration: Registration, may_lose: bool, limits: BatchLimits } -> Raw,
        Bulk, Direct, Requests, Duration::from_secs(5);
    /// Asks for a metadata snapshot. A node without usable metadata sends this instead of a hello.
    3: GetMetadata { version_min: MetadataVersion } -> Raw,
        Bulk, Direct, Requests, Duration::from_secs(5);

    // Replicas that catch up.
    /// Asks the leader of a replica set which records a follower must copy.
    10: GetManifest { request: ListRequest } -> Manifest,
        Bulk, Direct, Requests, UNLIMITED;
    /// Asks for committed records. The response is a [`CopyResponse`](ouzel_protocol::peer::CopyResponse).
    11: GetRecords { request: CopyRequest } -> Raw,
        Bulk, Direct, Requests, UNLIMITED;
    /// Asks for the producer state of partitions. `cluster/copy/producers.rs` decodes the response.
    12: GetProducers { request: ProducersRequest } -> Raw,
        Bulk, Direct, Requests, UNLIMITED;
    /// Asks for the log starts that are higher than the caller's. The response is a list of operations.
    13: GetLogStarts { request: LogStartsRequest } -> Raw,
        Bulk, Direct, Requests, UNLIMITED;

    // Repair, compaction and comparison.
    /// Asks for records that are damaged on the caller's disk. The time limit lets the largest batch pass a slow link.
    /// The response is a [`RepairResponse`](ouzel_protocol::peer::RepairResponse).
    20: GetIntactBatches { request: RepairRequest } -> Raw,
        Bulk, Direct, Requests, Duration::from_secs(60);
    /// Asks how far a replica has compacted. The caller's compaction waits for the response.
    21: GetCompactedOffsets { request: CompactedRequest } -> CompactedResponse,
        Control, Any, Requests, Duration::from_secs(2);
    /// Asks a replica for hashes of its records.
    22: GetDigests { request: DigestRequest } -> DigestResponse,
        Bulk, Any, Requests, COMPARISON_WAIT;
    /// Tells a replica whether it differs from the others.
    23: ApplyVerdict { verdict: Verdict } -> (),
        Bulk, Any, Requests, COMPARISON_WAIT;

    // Moves.
    /// Asks the source of a copy for the offsets and sizes of partitions.
    30: GetExtents { request: MoveRequest } -> Vec<SizedExtent>,
        Control, Direct, Requests, UNLIMITED;
    /// Asks a node how far it has copied or verified the partitions that are moving.
    31: GetMoveProgress {} -> Vec<MoveProgress>,
        Control, Any, Requests, MOVE_REPORT_WAIT;
    /// Asks the leader of frozen partitions where they end.
    32: GetFinalOffsets { request: MoveRequest } -> Vec<FrozenEnd>,
        Control, Any, Requests, FREEZE_TIME_MAX;
    /// Waits until a node has frozen partitions on disk, up to their ends.
    33: AwaitRecords { request: ArriveRequest } -> (),
        Control, Any, Requests, FREEZE_TIME_MAX;
    /// Asks a node for its largest partitions, and for its traffic once it has measured enough.
    34: GetUsage {} -> NodeUsage,
        Control, Any, Requests, MOVE_REPORT_WAIT;
    /// Asks a node where its replicas end, including the entries that it has stored but not applied.
    35: GetSurvivingOffsets { request: MoveRequest } -> Vec<(PartitionId, SurvivingReplica)>,
        Control, Any, Requests, MOVE_REPORT_WAIT;
    /// Asks the metadata leader for the progress of all moves.
    36: GetMoveEstimate {} -> MoveEstimate,
        Control, Any, Requests, GetReport::TIME_LIMIT;

    // Backups.
    /// Asks the metadata leader to make a backup.
    40: CreateBackup { is_full: bool } -> MadeBackup,
        Control, Any, Parked, BACKUP_TIME_MAX.saturating_add(Duration::from_secs(60));
    /// Asks a node where the partitions that it leads end, and pins their records.
    41: CutPartitions { request: CutRequest } -> CutResponse,
        Control, Any, Requests, Duration::from_secs(5);
    /// Asks a node to upload pinned records.
    42: WritePack { request: PackRequest } -> Vec<PackOutcome>,
        Bulk, Any, Requests, Duration::from_secs(5 * 60);
    /// Tells a node how a backup ended, so that it releases its pins.
    43: EndBackup { status: BackupStatus } -> (),
        Control, Any, Requests, Duration::from_secs(1);
    /// Asks a node how many bytes it should have uploaded as chunks by now.
    44: GetUploadBacklog {} -> u64,
        Control, Any, Requests, Duration::from_secs(2);
    /// Tells a node the first offset without a chunk in each tier that has one (rule B16).
    45: ReportMissingChunks { gaps: Vec<(PartitionId, Offset)> } -> (),
        Bulk, Any, Requests, Duration::from_secs(5);
    /// Sets a group's positions in a topic that is being restored, at the leader of a partition of
    /// `__consumer_offsets`. The response says whether a member may still have its old assignment (rule K19).
    46: RestoreGroup { coordinator: PartitionId, request: RestoreGroupRequest } -> bool,
        Control, Any, Coordinators, LEADER_CALL_WAIT;

    // Transactions. `coordinator` is a partition of `__transaction_state`, whose leader handles the call.
    /// Asks whether a partition is part of a producer's transaction (rule X1).
    50: VerifyTransaction { coordinator: PartitionId, request: VerifyRequest } -> Verified,
        Control, Any, Coordinators, LEADER_CALL_WAIT;
    /// Asks which transaction owns a partition's open batches. The response is `None` if none does (rule X6).
    51: ResolveTransaction { coordinator: PartitionId, request: ResolveRequest } -> Option<TransactionVerification>,
        Control, Any, Coordinators, LEADER_CALL_WAIT;
    /// Asks the leader of some participants to write markers. The response lists those whose marker is not durable yet.
    52: WriteMarkers { request: MarkersRequest } -> Vec<PartitionId>,
        Control, Any, Markers, LEADER_CALL_WAIT;
    /// Asks for the transactional id of a producer.
    53: GetTransactionalId { coordinator: PartitionId, producer: ProducerId } -> String,
        Control, Any, Coordinators, LEADER_CALL_WAIT;
    /// Aborts the open transaction of a producer.
    54: AbortTransaction { coordinator: PartitionId, producer: ProducerIdentity } -> (),
        Control, Any, Coordinators, LEADER_CALL_WAIT;
    /// Pauses commits for a backup. The response arrives once all earlier commits have their markers (rule K1).
    55: HoldCommits { coordinator: PartitionId, cut: CutId } -> (),
        Control, Any, Coordinators, LEADER_CALL_WAIT;
    /// Resumes commits. Fails if the pause did not last until now.
    56: ReleaseCommits { coordinator: PartitionId, cut: CutId } -> (),
        Control, Any, Coordinators, LEADER_CALL_WAIT;

    // Queues. `coordinator` is a partition of `__consumer_offsets`.
    /// Loads the state of a share partition. The response is `None` if the group has none there (rule S6).
    60: LoadShare { coordinator: PartitionId, request: LoadShareRequest } -> Option<LoadedShare>,
        Control, Any, Coordinators, LEADER_CALL_WAIT;
    /// Stores changes to a share partition. The response says whether the coordinator is short of memory (rule S13).
    61: StoreShare { coordinator: PartitionId, request: StoreShareRequest } -> bool,
        Control, Any, Coordinators, LEADER_CALL_WAIT;
    /// Looks up an offset at the leader of a partition.
    62: FindOffset { partition: PartitionId, spec: OffsetSpec } -> FoundOffset,
        Control, Any, Coordinators, LEADER_CALL_WAIT;
    /// Appends dead letters at the leader of a partition, and waits until they are durable.
    63: AppendDeadLetters { partition: PartitionId, batch: BatchBytes } -> (),
        Control, Any, Coordinators, LEADER_CALL_WAIT;
    /// Has a node hold back records from a worker, and says whether the worker has none there (rule S15).
    64: IsolateWorker { group: String, claimant: u64 } -> bool,
        Control, Any, Requests, Duration::from_millis(500);
    /// Has the leader of a partition load a group's state, so that it writes the pending dead letters (rule S11).
    65: ResumeDeadLetters { partition: PartitionId, group: String } -> (),
        Control, Any, Requests, LEADER_CALL_WAIT;
    /// Lets a node deliver records again to a worker that a session has isolated (rule S15).
    66: ReleaseWorker { group: String, claimant: u64 } -> (),
        Control, Any, Requests, Duration::from_millis(500);

    // Reports.
    /// Asks a node about its health.
    70: GetReport { request: ReportRequest } -> FullReport,
        Control, Any, Requests, Duration::from_millis(1_500);
    /// Asks a node about its security. Unless `ca_test_s` is 0, the node first starts a test of the new CA.
    71: GetSecurityReport { ca_test_s: u32 } -> FullSecurityReport,
        Control, Any, Requests, Duration::from_secs(2);
    /// Asks a shard for the logs of partitions that it stores.
    72: GetLogs { queries: Vec<LogQuery> } -> Encoded<LogsReport>,
        Bulk, Any, Parked, SHARD_REPORT_WAIT;
    /// Asks a shard for its request counters.
    73: GetRequestsReport {} -> Encoded<RequestsReport>,
        Bulk, Any, Parked, SHARD_REPORT_WAIT;
    /// Asks a shard for its busiest clients.
    74: GetClientsReport {} -> Encoded<ClientsReport>,
        Bulk, Any, Parked, SHARD_REPORT_WAIT;
    /// Asks a shard for the size and traffic of the partitions that it leads, by topic.
    75: GetTopicsReport {} -> Encoded<TopicsReport>,
        Bulk, Any, Parked, SHARD_REPORT_WAIT;
    /// Asks a shard for the groups that it coordinates, with their lag.
    76: GetGroupsReport {} -> Encoded<GroupsReport>,
        Bulk, Any, Parked, SHARD_REPORT_WAIT;
    /// Asks a shard for the jobs of the share groups that it coordinates.
    77: GetQueuesReport {} -> Encoded<QueuesReport>,
        Bulk, Any, Parked, SHARD_REPORT_WAIT;
    /// Asks a shard for the locked jobs in the partitions that it leads.
    78: GetLocksReport {} -> Encoded<LocksReport>,
        Bulk, Any, Parked, SHARD_REPORT_WAIT;
    /// Asks a node whether it has recently restarted after a crash.
    79: HasCrashed {} -> bool,
        Control, Any, Requests, Duration::from_secs(2);

    // The schema registry. The leader of `__ouzel_schemas` handles these calls, and that topic needs feature level 13.
    /// Reads the batches after a position, or the first ones (rule R1).
    80: ReadSchemas { partition: PartitionId, from: Option<SchemaLogPosition> } -> SchemaLogPart,
        Control, Any, Coordinators, SCHEMA_CALL_WAIT;
    /// Waits for records after a position. The response is false if none have arrived for a few seconds.
    81: AwaitSchemas { from: SchemaLogPosition } -> bool,
        Control, Any, Parked, LEADER_CALL_WAIT;
    /// Appends a batch if the log ends at a position. The response says whether it did (rule R2).
    82: AppendSchemas { end: SchemaLogPosition, batch: BatchBytes } -> bool,
        Control, Any, Coordinators, SCHEMA_CALL_WAIT;

    // Mirrors, which need feature level 13. `coordinator` is a partition of `__consumer_offsets`.
    /// Stores the offsets that a group has at the source of some mirrors.
    90: MirrorGroup { coordinator: PartitionId, request: MirrorGroupRequest, holder: Holder } -> MirrorGroupOutcome,
        Control, Any, Coordinators, LEADER_CALL_WAIT;
}
