//! Deliberate faults that prove that the crash suites find them (rule M5). Without `--cfg ouzel_mutations`, every check
//! for a fault is the constant `false`, so a released broker contains none.

/// A rule that storage breaks on purpose.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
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
    /// Recycling carries remainders even if the journal has no room for them.
    CarryWithoutRoom,
    /// The journal refers to a run whose blocks are not synced.
    RunWithoutSync,
    /// The journal refers to a run in a file whose name is not synced.
    RunWithoutName,
}

impl Mutation {
    /// Every mutation of storage with its name on the command line.
    pub const ALL: [(&'static str, Mutation); 9] = [
        ("no_fdatasync", Mutation::NoFdatasync),
        ("ack_at_write", Mutation::AckAtWrite),
        ("ack_out_of_order", Mutation::AckOutOfOrder),
        ("no_chain_check", Mutation::NoChainCheck),
        ("recycle_before_checkpoint", Mutation::RecycleBeforeCheckpoint),
        ("late_log_start", Mutation::LateLogStart),
        ("carry_without_room", Mutation::CarryWithoutRoom),
        ("run_without_sync", Mutation::RunWithoutSync),
        ("run_without_name", Mutation::RunWithoutName),
    ];
}

#[cfg(ouzel_mutations)]
thread_local! {
    static CURRENT: std::cell::Cell<Option<Mutation>> = const { std::cell::Cell::new(None) };
}

/// Selects the fault of this thread; none by default.
#[cfg(ouzel_mutations)]
pub fn set(mutation: Option<Mutation>) {
    CURRENT.set(mutation);
}

#[cfg(ouzel_mutations)]
pub(crate) fn is(mutation: Mutation) -> bool {
    static FROM_ENVIRONMENT: std::sync::OnceLock<Option<Mutation>> = std::sync::OnceLock::new();
    let of_process = FROM_ENVIRONMENT.get_or_init(|| {
        let name = std::env::var("OUZEL_MUTATION").ok()?;
        Mutation::ALL.iter().find(|(known, _)| *known == name).map(|(_, mutation)| *mutation)
    });
    CURRENT.get().or(*of_process) == Some(mutation)
}

#[cfg(not(ouzel_mutations))]
pub(crate) const fn is(_mutation: Mutation) -> bool {
    false
}
