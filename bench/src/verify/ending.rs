//! The end of a round: a kill, a stop or a power cut under load, and perhaps another one during the next start. This
//! module chooses the ending and describes it in words, but executes nothing. Pure: the caller supplies the random
//! generator.

use std::fmt;
use std::ops::RangeInclusive;
use std::time::Duration;

use rand::RngExt;
use rand::rngs::SmallRng;

/// Without a virtual disk, one round in this many ends with an orderly stop instead of a kill.
const STOP_EVERY: u32 = 8;
/// In one round of this many, the broker is also killed during its next start, after a time from this range.
const START_INTERRUPTED_EVERY: u32 = 4;
const START_INTERRUPTED_MS: RangeInclusive<u64> = 0..=150;
/// Time that a broker runs on a dead disk before it is killed. It must not acknowledge anything then.
const DEAD_DISK_MS: RangeInclusive<u64> = 0..=60;

/// Longest wait of a planned power cut for its operation, in milliseconds. Long enough under load, and short on an idle
/// broker.
const CUT_WAIT_MS: u64 = 300;

/// The disk operation at which the power is cut.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Moment {
    /// At once, without waiting for an operation.
    Now,
    /// Right after a write.
    Write,
    /// Instead of a flush.
    Flush,
}

impl Moment {
    fn pick(rng: &mut SmallRng) -> Moment {
        [Moment::Now, Moment::Write, Moment::Flush][rng.random_range(0..3)]
    }

    pub(super) fn command(self) -> String {
        match self {
            Moment::Now => "cut".to_owned(),
            Moment::Write => format!("cut on write {CUT_WAIT_MS}"),
            Moment::Flush => format!("cut on flush {CUT_WAIT_MS}"),
        }
    }
}

impl fmt::Display for Moment {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(match self {
            Moment::Now => "power cut",
            Moment::Write => "power cut after a write",
            Moment::Flush => "power cut at a flush",
        })
    }
}

/// The event that ends the load.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum End {
    /// `kill -9` of the broker. The disk keeps its power.
    Kill,
    Stop,
    /// A power cut of the disk. The broker is killed `killed_after` later.
    Cut {
        moment: Moment,
        killed_after: Duration,
    },
}

/// All events between the load and the next pass over all records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Ending {
    pub(super) end: End,
    /// If set, the broker is killed this long after its next start, and started again.
    pub(super) start_interrupted: Option<Duration>,
    /// If set, that kill comes with a power cut.
    pub(super) cut_while_starting: Option<Moment>,
    /// Whether the power is cut after the pass, and everything is read again. Records that were read from the drive's
    /// cache must not be lost (docs/rules.md J3).
    pub(super) cut_after_reading: bool,
}

impl Ending {
    /// Chooses the ending of round `round`. The power is cut only if there is a virtual `disk`.
    pub(super) fn pick(rng: &mut SmallRng, round: u32, disk: bool) -> Ending {
        let start_interrupted = rng.random_ratio(1, START_INTERRUPTED_EVERY);
        let start_interrupted =
            start_interrupted.then(|| Duration::from_millis(rng.random_range(START_INTERRUPTED_MS)));
        if !disk {
            let end = if round.is_multiple_of(STOP_EVERY) { End::Stop } else { End::Kill };
            return Ending { end, start_interrupted, cut_while_starting: None, cut_after_reading: false };
        }
        let end = match rng.random_range(0..10) {
            0 => End::Stop,
            1..4 => End::Kill,
            _ => End::Cut {
                moment: Moment::pick(rng),
                killed_after: Duration::from_millis(rng.random_range(DEAD_DISK_MS)),
            },
        };
        let cut_while_starting = start_interrupted.filter(|_| rng.random()).map(|_| Moment::pick(rng));
        let cut_after_reading = !matches!(end, End::Cut { .. }) || rng.random_ratio(1, 8);
        Ending { end, start_interrupted, cut_while_starting, cut_after_reading }
    }
}

impl fmt::Display for Ending {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.end {
            End::Kill => out.write_str("killed")?,
            End::Stop => out.write_str("stopped")?,
            End::Cut { moment, killed_after } => write!(out, "{moment}, killed {} ms later", killed_after.as_millis())?,
        }
        if let Some(after) = self.start_interrupted {
            match self.cut_while_starting {
                Some(moment) => write!(out, ", {moment}")?,
                None => out.write_str(", killed")?,
            }
            write!(out, " {} ms into the start", after.as_millis())?;
        }
        if self.cut_after_reading {
            out.write_str(", power cut after reading")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng;

    use super::*;

    #[test]
    fn power_is_cut_only_with_a_virtual_disk() {
        let mut rng = SmallRng::seed_from_u64(1);
        let without: Vec<Ending> = (1..=200).map(|round| Ending::pick(&mut rng, round, false)).collect();
        assert!(without.iter().all(|ending| ending.cut_while_starting.is_none() && !ending.cut_after_reading));
        assert!(without.iter().all(|ending| matches!(ending.end, End::Kill | End::Stop)));
        let with: Vec<Ending> = (1..=200).map(|round| Ending::pick(&mut rng, round, true)).collect();
        assert!(with.iter().any(|ending| matches!(ending.end, End::Cut { .. })));
        assert!(with.iter().any(|ending| ending.end == End::Kill && ending.cut_after_reading));
        assert!(with.iter().any(|ending| ending.cut_while_starting.is_some()));
        assert!(with.iter().all(|ending| ending.cut_while_starting.is_none() || ending.start_interrupted.is_some()));
    }
}
