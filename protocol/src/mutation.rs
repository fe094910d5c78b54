//! Deliberate faults that prove that the tests find them (rule M5). They are in this crate because storage and the
//! state machines share no other one.
//!
//! | Build | A mutation is selected by |
//! |---|---|
//! | `release`, `dist` | nothing: [`Mutation::is_active`] is the constant `false` |
//! | with debug assertions | [`select`] in tests and simulators, or `ouzel serve --mutation NAME` |

use std::cell::Cell;
use std::panic::{RefUnwindSafe, catch_unwind};
use std::sync::OnceLock;

/// Whether this build has the mutations.
pub const IS_AVAILABLE: bool = cfg!(debug_assertions);

/// A deliberate fault. Its name on a command line is in snake case: `ack_at_write`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::Display, strum::EnumString, strum::VariantArray)]
#[strum(serialize_all = "snake_case")]
pub enum Mutation {
    /// Commits and segments are never synced.
    NoFdatasync,
    /// Batches at `disk` are acknowledged when the write completes.
    AckAtWrite,
    /// A commit is acknowledged before the one in front of it.
    AckOutOfOrder,
    /// Replay does not check the chain of commits.
    NoChainCheck,
    /// A journal file is reused before the checkpoint that allows it.
    RecycleBeforeCheckpoint,
    /// A new log start takes effect where its caller waits, not with its commit.
    LateLogStart,
    /// Recycling carries remainders even if the journal has no capacity for them.
    CarryWithoutCapacity,
    /// The journal refers to a direct write whose blocks are not synced.
    DirectWriteWithoutSync,
    /// The journal refers to a direct write in a file whose name is not synced.
    DirectWriteWithoutName,
    /// The start of a node leaves the leader epochs as they are (rule J10).
    EpochNotRaised,
    /// Recovery does not ask the witness of a journal (rule J4).
    WitnessIgnored,
    /// The witness names a commit that is not durable yet (rule J4).
    WitnessAhead,
    /// A follower responds before its writes are durable (rule G1).
    ResponseBeforeFlush,
    /// An emptied data directory keeps its replica id (rule G2).
    ReplicaIdReused,
    /// A new leader serves before its first entry is applied (rule G3).
    ServeBeforeFirstEntry,
    /// A committed entry is applied before its write has begun (rule G4).
    ApplyBeforeWrite,
    /// A deposed leader keeps the offsets and sequences of its staged batches (rule G5).
    StagedBatchesKept,
    /// A replica campaigns during the flush of a snapshot, or of a sole voter (rule G6).
    CampaignDuringFlush,
    /// A replica accepts a commit beyond its log (rule G7).
    LostWritesIgnored,
    /// The checksums of a peer's frame are not compared (rule G8).
    NoPeerChecksum,
    /// A batch that the partition already has is appended again (rule G9).
    BatchAppliedTwice,
    /// The leader epoch of a recreated topic leaves out the terms of its predecessor (rule G10).
    EpochWithoutTerms,
    /// The window drops applied entries that are not flushed (rule G11).
    TrimBeforeFlush,
    /// A leader takes entries without a limit (rule G12).
    NoPendingLimit,
    /// A partition that the metadata has not seen yet counts as deleted (rule G13).
    DeletionByStaleMetadata,
    /// A leader proposes although it does not serve (rule G14).
    ProposeWithoutServing,
    /// An entry is acknowledged although its leader was deposed (rule G15).
    AckAfterLostTerm,
    /// Election time-outs are drawn at random (rule G16).
    RandomElectionTimeout,
    /// A replica that may have lost writes votes by its own log (rule G17).
    VoteInDoubt,
    /// A node starts with a metadata log that is older than its replica of the metadata (rule G18).
    OldMetadataLogTrusted,
    /// A replica takes its damaged records for a gap that compaction has left (rule G19).
    DamageSentAsGap,
    /// A repair gives records up if the other replicas do not respond (rule G20).
    RepairWithoutCopy,
    /// A tombstone is removed although a replica has not compacted it (rule G21).
    TombstoneLeavesEarly,
    /// A leader with a lease asks no majority before it says where a log ends (rule G22).
    LeaseAsConfirmation,
    /// A leader serves reads before it has applied the entries that its followers may show (rule G22).
    ReadBeforeApply,
    /// A leader never slows its producers for a follower that catches up (rule G24).
    CatchUpWithoutBrake,
    /// A leader waits for such a follower however slow it is (rule G24).
    BrakeWithoutLimit,
    /// A replica takes any message from any sender (rule G26).
    MessagesNotScreened,
    /// A node founds a cluster although the members of its old one call it (rule G25).
    SecondCluster,
    /// A node takes part although a peer has heard of a later state of its data directory (rule G27).
    HistoryNotChecked,
    /// A leader acknowledges an entry as soon as a majority has it in memory (rule G33).
    MajorityInMemory,
    /// A leader counts a receipt from an earlier term (rule G33).
    ReceiptOfOldTerm,
    /// A leader keeps acknowledging early while a disk is stalled (rule G33).
    EarlyAckDuringStall,
    /// A node stops before it has synced the entries that were acknowledged early (rule G34).
    StopBeforeSync,
    /// Crashed replicas elect each other without waiting for a survivor (rule G35).
    NoWaitAfterCrash,
    /// A leader serves reads before it has applied the entries that it acknowledged early (rule G22).
    ReadBeforeEarlyCommit,
    /// A set commits no barrier before it names the end of a frozen partition (rule V1).
    NoFence,
    /// A replica applies a barrier before its metadata has the freeze (rule V1).
    FenceDoesNotWait,
    /// The leader of a frozen partition serves reads (rule V1).
    ReadsWhileSealed,
    /// The node of an only replica names the end without a flush (rule V2).
    DirectEndNotDurable,
    /// A cutover counts under another freeze than its own (rule V2).
    OldAttempt,
    /// The driver cuts over when a majority of the target has arrived (rule V3).
    MajorityArrives,
    /// A node arrives before its copy is on disk (rule V3).
    ArrivalNotDurable,
    /// The arrival of a node still counts after it has got a new disk (rule V3).
    ReplacedMemberCounts,
    /// A node arrives without the log start (rule V3).
    LogStartStaysBehind,
    /// A start discards the copies of moves that have begun (rule V3).
    RestartDropsArrival,
    /// A replica takes a list of partitions from before the last change of its set (rule V4).
    OldManifest,
    /// A replica applies the operations of an earlier assignment (rule V5).
    LateRowsApplied,
    /// The first epoch in a new assignment is the last one of the old assignment (rule V6).
    SwitchKeepsEpoch,
    /// The epoch of a frozen partition includes the terms of its set (rule V6).
    SealedShowsTerm,
    /// A node uses the status of a set although it lacks the metadata of that status (rule V6).
    StatusTooEarly,
    /// A move begins before the nodes of its target have dropped their earlier copies (rule V7).
    BeginBeforeDrop,
    /// A move goes on although the node of its only copy may have lost records (rule V7).
    LossKeepsMove,
    /// An append uses capacity that it has reserved in an earlier assignment (rule V8).
    RoomNotChecked,
    /// A leader continues at the offset that it staged in an earlier assignment (rule V8).
    StagedIsTrusted,
    /// A replica skips the operations of a partition that another shard has not handed over yet (rule V9).
    AppliedBeforeHandover,
    /// Replay applies the entries of a dropped partition to the copy that has returned (rule J6).
    DropIsReplayed,
    /// A node deletes its copy of a partition that an unclean election has taken from it (rule V10).
    RescueIsProof,
    /// A tombstone is removed while a new copy may have the older value (rule G21).
    TombstoneLeavesDuringMove,
    /// A new copy does not remember the producers of its batches.
    ProducersStayBehind,
    /// A node keeps the snapshot of groups from an earlier assignment.
    OldGroupSnapshot,
    /// A leader appends a transactional batch without asking its coordinator (rule X1).
    AppendWithoutEnrolment,
    /// A batch is acknowledged although its verification is not durable (rule X2).
    AckBeforeEnrolment,
    /// A partition that knows no marker of a producer takes a verification from memory (rule X2).
    StrangerOnFastPath,
    /// Transactional batches and markers are acknowledged at `written` (rule X2).
    TransactionAtWritten,
    /// Markers are written before the decision is durable (rule X3).
    MarkerBeforeDecision,
    /// A marker closes any ongoing transaction of its epoch (rule X4).
    MarkerIgnoresNumber,
    /// Partitions are added and verified while the last transaction is ending (rule X5).
    AddDoesNotWait,
    /// A decision does not wait for the markers of the last one (rule X5).
    DecisionDoesNotWait,
    /// An ongoing transaction with a verification never asks its coordinator (rule X6).
    RangeNeverAsks,
    /// A leader keeps the verifications of its earlier term (rule X6).
    EnrolmentSurvivesTerm,
    /// A coordinator confirms a repeated request without an append (rule X7).
    SuccessFromMemory,
    /// EndTxn below version 5 is accepted from an old connection (rule X8).
    OldConnectionAccepted,
    /// EndTxn 5 keeps the epoch.
    EndKeepsEpoch,
    /// A marker raises the last stable offset before it is visible.
    StableFromStagedEnd,
    /// A checkpoint lacks the ongoing transactions.
    OpenRangeNotSaved,
    /// A checkpoint lacks the aborted index.
    AbortedListNotSaved,
    /// A producer with an ongoing transaction is forgotten for want of memory.
    OpenRangeEvicted,
    /// A copy lacks a producer's last marker if retention has removed it.
    MarkerStaysBehind,
    /// A checkpoint lacks the producers that a copy has got from its source (rule G30).
    AwaitedStateNotSaved,
    /// A copied batch gets the highest leader epoch that its partition has seen (rule G31).
    CopyRestampsEpoch,
    /// A replica leads although its records differ from those of the others (rule G32).
    DifferingReplicaLeads,
    /// Compaction goes beyond the last stable offset.
    CompactionPassesStable,
    /// An aborted record replaces the earlier records of its key.
    AbortedKeysNoted,
    /// Compaction leaves committed batches transactional.
    CommittedStaysTransactional,
    /// A marker is removed although a replica has not compacted its batches (rule G21).
    MarkerLeavesEarly,
    /// A native batch is not transactional any more after its conversion.
    ConversionDropsTransaction,
    /// The log continues behind a snapshot of groups at the high watermark, not at the last stable offset.
    SnapshotSkipsPending,
    /// A chunk ends at the high watermark, not at the last stable offset (rule B1).
    ChunkPassesStable,
    /// A tier takes a chunk without a check of the chunk before and of the first leader epoch (rule B2).
    TierWithoutCompare,
    /// Local retention removes records that are in no chunk (rule B4).
    LogStartPassesTier,
    /// A replica raises its log start before its metadata has the tier (rule B5).
    LogStartBeforeTier,
    /// A placeholder batch below the end of the tier is served from the log (rule B6).
    PlaceholderHidesChunk,
    /// A partition serves although its log ends below its tier (rule B7).
    LogEndsBelowTier,
    /// The coordinators of transactions decide commits during the cut of a backup.
    CutWithoutHold,
    /// A backup takes the ends of `__consumer_offsets` after those of the other topics.
    GroupsCutLast,
    /// Compaction goes beyond the cut of the last backup, and the next backup does not notice.
    CompactionPassesCut,
    /// An acknowledgement of a share group is confirmed before it is stored (rule S4).
    ConfirmBeforeStore,
    /// A coordinator stores a share partition under an old ticket (rule S3).
    ShareTicketIgnored,
    /// A coordinator replaces a share partition by a state with a lower sequence (rule S3).
    ShareSequenceIgnored,
    /// A leader without a lease locks records for a share group (rule S5).
    AcquireWithoutLease,
    /// A member acknowledges a record that another member has locked.
    AcceptFromOtherMember,
    /// The next record of a key is delivered before the end of the last one is stored.
    KeyFreedBeforeStore,
    /// A share group with `read_committed` gets the records of an aborted transaction.
    AbortedBatchDelivered,
    /// A record finishes before its dead letter is durable.
    FinishBeforeDeadLetter,
    /// A share partition keeps the offsets that its log has lost in an unclean election.
    ShareStateNotCut,
    /// An empty name next to a topic id counts as the topic's name.
    EmptyNameHidesTopicId,
    /// A move ends, and a node deletes its copy, although nobody has verified the replicas that remain (rule V10).
    MoveWithoutVerification,
    /// A directory that was set aside is deleted as soon as its partition has a leader (rule V10).
    SetAsideWithoutVerification,
    /// A tier is discarded although nobody has verified the replicas (rule B17).
    DiscardWithoutVerification,
    /// A verification reads blocks from memory if they are written but not synced yet (rule V10).
    VerificationSkipsUnsynced,
    /// A start deletes the journals of a later start (rule J19).
    LaterJournalIgnored,
    /// A shard counts producer ids from a fixed number, so a restored node hands them out again.
    ProducerIdsRepeat,
    /// A single node that starts on a copy of its directory carries on as if nothing had been lost.
    SingleNodeRestoreIgnored,
    /// Gossip that was relayed before a link ended still counts as a sign of life.
    OldGossipCounts,
    /// The schema registry's log accepts an append wherever it ends (rule R2).
    SchemaAppendUnchecked,
    /// The schema registry skips no ids after a loss (rule R3).
    SchemaLossIgnored,
    /// Each client connection leaks 64 KiB.
    ConnectionLeaksMemory,
    /// The copier appends to a mirror without proving that the source has the same history.
    MirrorProofSkipped,
    /// The copier keeps following a topic that was deleted and created again at the source.
    MirrorTopicIdIgnored,
    /// The copier never moves a group's offsets backwards.
    MirrorRewindIgnored,
    /// An import continues wherever the log ends, and skips the batches below that offset (rule C2).
    LenientImport,
}

thread_local! {
    static OF_THREAD: Cell<Option<Mutation>> = const { Cell::new(None) };
}

static OF_PROCESS: OnceLock<Mutation> = OnceLock::new();

/// Selects the fault of the code on this thread.
pub fn select(mutation: Option<Mutation>) {
    OF_THREAD.set(mutation);
}

/// Selects a fault for all threads, until the process ends.
///
/// # Panics
/// The process has a fault already.
pub fn select_for_process(mutation: Mutation) {
    OF_PROCESS.set(mutation).expect("a process selects one mutation");
}

impl Mutation {
    /// Returns whether a test has injected this bug, on this thread or in the whole process. That never happens in
    /// normal operation or in a release build, so the correct behavior is the one for `false`.
    #[inline]
    pub fn is_active(self) -> bool {
        IS_AVAILABLE && (OF_THREAD.get() == Some(self) || OF_PROCESS.get() == Some(&self))
    }

    /// Checks that `test` catches this bug: runs it normally, and in a debug build runs it again with the bug injected
    /// on this thread.
    ///
    /// # Panics
    /// The test fails without the bug, or passes with it.
    pub fn assert_caught_by(self, test: impl Fn() + RefUnwindSafe) {
        test();
        if IS_AVAILABLE {
            select(Some(self));
            let outcome = catch_unwind(&test);
            select(None);
            assert!(outcome.is_err(), "the test passes with the mutation {self}");
        }
    }
}
