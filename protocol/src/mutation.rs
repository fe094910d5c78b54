//! Deliberate faults that prove that the tests find them (rule M5). They are in this crate because storage and the
//! state machines share no other one.
//!
//! | Build | A mutation is selected by |
//! |---|---|
//! | `release`, `dist` | nothing: [`Mutation::is_active`] is the constant `false` |
//! | with debug assertions | [`select`], which only tests and simulators call |
//! | with `--cfg ouzel_mutations` | [`select`], or its name in the variable `OUZEL_MUTATION` |

use std::cell::Cell;
use std::panic::{RefUnwindSafe, catch_unwind};
use std::sync::LazyLock;

/// Whether this build has the mutations.
pub const IS_AVAILABLE: bool = cfg!(any(debug_assertions, ouzel_mutations));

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
    /// A leader never slows its producers for a follower that catches up (rule G24).
    CatchUpWithoutBrake,
    /// A leader waits for such a follower however slow it is (rule G24).
    BrakeWithoutLimit,
    /// A replica takes any message from any sender (rule G26).
    MessagesNotScreened,
    /// A node founds a cluster although the members of its old one call it (rule G25).
    SecondCluster,
    /// The first epoch in a new home is the last one of the old home (rule V6).
    SwitchKeepsEpoch,
    /// A leader continues at the offset that it staged in an earlier stay (rule V8).
    StagedIsTrusted,
}

thread_local! {
    static OF_THREAD: Cell<Option<Mutation>> = const { Cell::new(None) };
}

static OF_PROCESS: LazyLock<Option<Mutation>> = LazyLock::new(|| std::env::var("OUZEL_MUTATION").ok()?.parse().ok());

/// Selects the fault of the code on this thread.
pub fn select(mutation: Option<Mutation>) {
    OF_THREAD.set(mutation);
}

impl Mutation {
    /// Returns whether the caller must commit this fault.
    pub fn is_active(self) -> bool {
        (IS_AVAILABLE && OF_THREAD.get() == Some(self)) || (cfg!(ouzel_mutations) && *OF_PROCESS == Some(self))
    }

    /// Runs a test, and runs it again with this fault if the build has it.
    ///
    /// # Panics
    /// The test fails without the fault, or passes with it.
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
