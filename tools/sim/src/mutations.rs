//! Says which simulator must catch each mutation (rule M5), and runs those of `ouzel-sim power-cut`. Each of these runs
//! in a process of its own, because the code under test may also notice the fault itself and abort.

use std::process::Command;

use anyhow::{Context, bail, ensure};
use ouzel_protocol::mutation::{self, Mutation};
use serde_json::{Value, json};
use strum::VariantArray;

use crate::PowerCut;

/// Smallest number of rounds in the search for a fault. The search ends at the first round that fails.
const HUNT_ROUNDS_MIN: u64 = 500;

/// Length of the shown part of a failure, in characters.
const SHOWN_CHARS: usize = 140;

const MISSING: &str = "this build has no mutations: use the dev profile";

/// A simulator that has the option `--mutations`, or the tests that stand in for one.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Simulator {
    PowerCut,
    Replicas,
    Cluster,
    /// The tests of the transaction coordinator and of the storage, with `Mutation::assert_caught_by`.
    Tests,
    /// The suites in `ci/tests`, which run a real broker.
    Suites,
}

impl Simulator {
    /// Returns the mutations that this simulator must catch.
    pub(crate) fn mutations(self) -> impl Iterator<Item = Mutation> {
        Mutation::VARIANTS.iter().copied().filter(move |mutation| Self::catching(*mutation) == self)
    }

    fn catching(mutation: Mutation) -> Self {
        match mutation {
            Mutation::NoFdatasync
            | Mutation::AckAtWrite
            | Mutation::AckOutOfOrder
            | Mutation::NoChainCheck
            | Mutation::RecycleBeforeCheckpoint
            | Mutation::LateLogStart
            | Mutation::CarryWithoutCapacity
            | Mutation::DirectWriteWithoutSync
            | Mutation::DirectWriteWithoutName
            | Mutation::WitnessIgnored
            | Mutation::WitnessAhead
            | Mutation::EpochNotRaised => Self::PowerCut,
            Mutation::ResponseBeforeFlush
            | Mutation::ReplicaIdReused
            | Mutation::ServeBeforeFirstEntry
            | Mutation::ApplyBeforeWrite
            | Mutation::CampaignDuringFlush
            | Mutation::LostWritesIgnored
            | Mutation::VoteInDoubt
            | Mutation::TrimBeforeFlush
            | Mutation::NoPendingLimit
            | Mutation::ProposeWithoutServing
            | Mutation::MessagesNotScreened
            | Mutation::MajorityInMemory
            | Mutation::StopBeforeSync
            | Mutation::NoWaitAfterCrash
            | Mutation::RandomElectionTimeout => Self::Replicas,
            Mutation::StagedBatchesKept
            | Mutation::OldMetadataLogTrusted
            | Mutation::NoPeerChecksum
            | Mutation::CatchUpWithoutBrake
            | Mutation::BrakeWithoutLimit
            | Mutation::BatchAppliedTwice
            | Mutation::EpochWithoutTerms
            | Mutation::SecondCluster
            | Mutation::HistoryNotChecked
            | Mutation::LeaseAsConfirmation
            | Mutation::ReadBeforeApply
            | Mutation::ReadBeforeEarlyCommit
            | Mutation::DeletionByStaleMetadata
            | Mutation::DamageSentAsGap
            | Mutation::RepairWithoutCopy
            | Mutation::TombstoneLeavesEarly
            | Mutation::NoFence
            | Mutation::FenceDoesNotWait
            | Mutation::ReadsWhileSealed
            | Mutation::DirectEndNotDurable
            | Mutation::OldAttempt
            | Mutation::MajorityArrives
            | Mutation::ArrivalNotDurable
            | Mutation::ReplacedMemberCounts
            | Mutation::LogStartStaysBehind
            | Mutation::RestartDropsArrival
            | Mutation::OldManifest
            | Mutation::LateRowsApplied
            | Mutation::SealedShowsTerm
            | Mutation::StatusTooEarly
            | Mutation::BeginBeforeDrop
            | Mutation::LossKeepsMove
            | Mutation::RoomNotChecked
            | Mutation::AppliedBeforeHandover
            | Mutation::DropIsReplayed
            | Mutation::RescueIsProof
            | Mutation::TombstoneLeavesDuringMove
            | Mutation::ProducersStayBehind
            | Mutation::OldGroupSnapshot
            | Mutation::SwitchKeepsEpoch
            | Mutation::StagedIsTrusted
            | Mutation::AckAfterLostTerm
            | Mutation::AppendWithoutEnrolment
            | Mutation::AckBeforeEnrolment
            | Mutation::TransactionAtWritten
            | Mutation::MarkerBeforeDecision
            | Mutation::RangeNeverAsks
            | Mutation::EnrolmentSurvivesTerm
            | Mutation::OldConnectionAccepted
            | Mutation::EndKeepsEpoch
            | Mutation::MarkerStaysBehind
            | Mutation::AwaitedStateNotSaved
            | Mutation::CopyRestampsEpoch
            | Mutation::MarkerLeavesEarly
            | Mutation::ConversionDropsTransaction
            | Mutation::SnapshotSkipsPending
            | Mutation::OpenRangeNotSaved
            | Mutation::AbortedListNotSaved
            | Mutation::ChunkPassesStable
            | Mutation::TierWithoutCompare
            | Mutation::LogStartPassesTier
            | Mutation::LogStartBeforeTier
            | Mutation::PlaceholderHidesChunk
            | Mutation::LogEndsBelowTier
            | Mutation::CutWithoutHold
            | Mutation::GroupsCutLast
            | Mutation::CompactionPassesCut
            | Mutation::ConfirmBeforeStore
            | Mutation::KeyFreedBeforeStore
            | Mutation::ShareTicketIgnored
            | Mutation::ShareSequenceIgnored
            | Mutation::AcquireWithoutLease
            | Mutation::AcceptFromOtherMember
            | Mutation::AbortedBatchDelivered
            | Mutation::FinishBeforeDeadLetter
            | Mutation::ShareStateNotCut
            | Mutation::EmptyNameHidesTopicId
            | Mutation::MoveWithoutVerification
            | Mutation::SetAsideWithoutVerification
            | Mutation::DiscardWithoutVerification
            | Mutation::VerificationSkipsUnsynced
            | Mutation::LaterJournalIgnored
            | Mutation::ProducerIdsRepeat
            | Mutation::SingleNodeRestoreIgnored
            | Mutation::OldGossipCounts
            | Mutation::LenientImport
            | Mutation::StableFromStagedEnd => Self::Cluster,
            Mutation::StrangerOnFastPath
            | Mutation::MarkerIgnoresNumber
            | Mutation::AddDoesNotWait
            | Mutation::DecisionDoesNotWait
            | Mutation::SuccessFromMemory
            | Mutation::OpenRangeEvicted
            | Mutation::DifferingReplicaLeads
            | Mutation::ReceiptOfOldTerm
            | Mutation::EarlyAckDuringStall
            | Mutation::CompactionPassesStable
            | Mutation::AbortedKeysNoted
            | Mutation::CommittedStaysTransactional
            | Mutation::SchemaLossIgnored => Self::Tests,
            Mutation::ConnectionLeaksMemory
            | Mutation::SchemaAppendUnchecked
            | Mutation::MirrorProofSkipped
            | Mutation::MirrorTopicIdIgnored
            | Mutation::MirrorRewindIgnored => Self::Suites,
        }
    }
}

/// Selects the mutation with this name for this thread.
pub(crate) fn select(name: &str) -> anyhow::Result<()> {
    ensure!(mutation::IS_AVAILABLE, MISSING);
    let Some(known) = Simulator::PowerCut.mutations().find(|known| known.to_string() == name) else {
        bail!("no mutation is called {name}; valid names are {}", names().join(", "))
    };
    mutation::select(Some(known));
    Ok(())
}

fn names() -> Vec<String> {
    Simulator::PowerCut.mutations().map(|mutation| mutation.to_string()).collect()
}

/// Runs the unchanged code, and then the code with each rule broken. Returns true if the unchanged code passes and
/// every fault is caught.
pub(crate) fn run_all(args: &PowerCut) -> anyhow::Result<bool> {
    ensure!(mutation::IS_AVAILABLE, MISSING);
    let hunt_rounds = args.rounds.max(HUNT_ROUNDS_MIN);
    let sound = run(args, args.rounds, None)?;
    let mut all_good = sound.is_none();
    if !args.json {
        println!("{:<28} result", "mutation");
        let result =
            sound.as_deref().map_or_else(|| format!("passes {} rounds", args.rounds), |line| format!("FAILED {line}"));
        println!("{:<28} {result}", "(none)");
    }
    let mut caught = 0;
    let mut survived = Vec::new();
    for name in names() {
        let line = run(args, hunt_rounds, Some(&name))?;
        all_good &= line.is_some();
        match &line {
            Some(_) => caught += 1,
            None => survived.push(name.clone()),
        }
        if !args.json {
            let result = match &line {
                Some(line) => {
                    let report: Value = serde_json::from_str(line).unwrap_or_default();
                    let seed = report["seed"].as_u64().unwrap_or(args.seed);
                    let round = seed.wrapping_sub(args.seed).wrapping_add(1);
                    let what: String = report["failure"].as_str().unwrap_or(line).chars().take(SHOWN_CHARS).collect();
                    format!("caught in round {round}, seed {seed}: {what}")
                }
                None => format!("SURVIVED {hunt_rounds} rounds"),
            };
            println!("{name:<28} {result}");
        }
    }
    let result = |is_good| if is_good { "pass" } else { "fail" };
    let line = json!({
        "result": result(all_good),
        "unmutated": result(sound.is_none()),
        "caught": caught,
        "survived": survived,
        "rounds": args.rounds,
        "seed": args.seed,
    });
    println!("{line}");
    Ok(all_good)
}

/// Plays the rounds in a process of its own. Returns `None` if they pass, else the last line of the output.
fn run(args: &PowerCut, rounds: u64, mutation: Option<&str>) -> anyhow::Result<Option<String>> {
    let program = std::env::current_exe().context("find this program")?;
    let mut command = Command::new(program);
    command.args(["power-cut", "--json", "--rounds", &rounds.to_string(), "--seed", &args.seed.to_string()]);
    if let Some(name) = mutation {
        command.args(["--mutation", name]);
    }
    let output = command.output().context("start this program again")?;
    if output.status.success() {
        return Ok(None);
    }
    if output.status.code() == Some(2) {
        bail!("{}", String::from_utf8_lossy(&output.stderr).trim());
    }
    let stdout = String::from_utf8_lossy(&output.stdout);
    Ok(Some(stdout.lines().last().unwrap_or("the process exited without output").to_owned()))
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    /// Returns the text of all files below a path.
    fn text_of(path: &Path) -> String {
        match std::fs::read_dir(path) {
            Ok(entries) => entries.map(|entry| text_of(&entry.unwrap().path())).collect(),
            Err(_) => std::fs::read_to_string(path).unwrap_or_default(),
        }
    }

    #[test]
    fn a_mutation_that_no_simulator_catches_has_a_test() {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
        let text =
            ["broker/core/tests", "broker/schemas/src/registry/tests.rs", "broker/transactions/tests", "storage/tests"]
                .map(|tests| text_of(&root.join(tests)))
                .concat();
        for mutation in Simulator::Tests.mutations() {
            assert!(text.contains(&format!("{mutation:?}")), "no test names {mutation:?}");
        }
    }
}
