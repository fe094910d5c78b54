//! Decides which unsynced writes reach the disk when the power is cut. This module knows the ways in which drives lose
//! writes, and their names. Never touches a byte. Pure: the random numbers come from the caller.

use std::fmt;

use clap::ValueEnum;
use rand::RngExt;
use rand::rngs::SmallRng;

/// The effect of a power cut on one unsynced write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WriteOutcome {
    Kept,
    /// Each sector is kept or lost independently.
    Torn,
    Lost,
}

/// The way in which one cut loses writes. A mixture of all ways would hardly ever lose all writes, or exactly the last
/// one, so each cut first chooses one way.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Style {
    /// Only flushed writes survive, as on a drive with a large cache.
    LoseAll,
    /// All writes survive, as on a drive that was idle.
    KeepAll,
    /// The writes reach the disk in their order, up to one that is torn.
    InOrder,
    /// Only the newest writes survive, as if the drive had written its cache from the wrong end.
    Reordered,
    /// Each write is kept, torn or lost independently.
    Scattered,
}

impl Style {
    /// Returns a random style. `Scattered` is the most likely one, because its results vary most.
    pub(crate) fn random(rng: &mut SmallRng) -> Style {
        match rng.random_range(0..20) {
            0..5 => Style::LoseAll,
            5 => Style::KeepAll,
            6..9 => Style::InOrder,
            9..12 => Style::Reordered,
            _ => Style::Scattered,
        }
    }

    /// Returns the outcome of write number `index`, counted from the oldest. `turn` is the write at which an order ends
    /// or begins.
    pub(crate) fn outcome(self, index: usize, turn: usize, rng: &mut SmallRng) -> WriteOutcome {
        match self {
            Style::LoseAll => WriteOutcome::Lost,
            Style::KeepAll => WriteOutcome::Kept,
            Style::InOrder | Style::Reordered if index == turn => WriteOutcome::Torn,
            Style::InOrder if index < turn => WriteOutcome::Kept,
            Style::InOrder => WriteOutcome::Lost,
            Style::Reordered if index < turn => WriteOutcome::Lost,
            Style::Reordered => WriteOutcome::Kept,
            Style::Scattered => [WriteOutcome::Kept, WriteOutcome::Torn, WriteOutcome::Lost][rng.random_range(0..3)],
        }
    }
}

/// Result of a cut, in numbers of writes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CutReport {
    style: Style,
    kept: u64,
    torn: u64,
    lost: u64,
}

impl CutReport {
    pub(crate) fn new(style: Style) -> CutReport {
        CutReport { style, kept: 0, torn: 0, lost: 0 }
    }

    /// Counts a write of `bytes`, of which `kept_bytes` reached the disk.
    pub(crate) fn add(&mut self, bytes: usize, kept_bytes: usize) {
        match kept_bytes {
            0 => self.lost += 1,
            all if all == bytes => self.kept += 1,
            _ => self.torn += 1,
        }
    }
}

impl fmt::Display for CutReport {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let style = self.style.to_possible_value();
        let style = style.as_ref().map_or("?", |value| value.get_name());
        write!(out, "style={style} kept={} torn={} lost={}", self.kept, self.torn, self.lost)
    }
}
