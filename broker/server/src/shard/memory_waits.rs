//! Measures how long a shard's fetches wait for memory, for the metrics, the log and the cluster status.

use std::cell::Cell;
use std::time::Duration;

use ouzel_runtime::{Instant, Shard};

/// The pressure at which the waiting counts as sustained.
const SUSTAINED_FROM: Duration = Duration::from_secs(5);
/// The highest pressure, which is also how long it takes to fall back to zero.
const PRESSURE_MAX: Duration = Duration::from_secs(15);
/// The pressure that a closed reader adds. Closing it ends the waits, but an operator still needs to know.
const CLOSED_READER_PRESSURE: Duration = Duration::from_secs(1);

/// The waits of one shard's fetches.
pub(crate) struct MemoryWaits {
    shard: Shard,
    counts: Cell<Counts>,
}

/// One wait, which ends when this is dropped.
pub(crate) struct WaitGuard<'a>(&'a MemoryWaits);

#[derive(Clone, Copy)]
struct Counts {
    at: Instant,
    waiting_count: u32,
    total: Duration,
    /// Rises while any fetch waits and falls while none does, so it only builds up if they wait most of the time.
    pressure: Duration,
    is_sustained: bool,
}

impl MemoryWaits {
    pub(crate) fn new(shard: &Shard) -> Self {
        let counts = Counts {
            at: shard.now(),
            waiting_count: 0,
            total: Duration::ZERO,
            pressure: Duration::ZERO,
            is_sustained: false,
        };
        Self { shard: shard.clone(), counts: Cell::new(counts) }
    }

    /// Counts a fetch as waiting until the guard is dropped.
    pub(crate) fn begin(&self) -> WaitGuard<'_> {
        let counts = self.current();
        self.counts.set(Counts { waiting_count: counts.waiting_count + 1, ..counts });
        WaitGuard(self)
    }

    /// Records that a slow reader was closed because others were waiting for its memory.
    pub(crate) fn note_closed_reader(&self) {
        let mut counts = self.current();
        counts.add_pressure(CLOSED_READER_PRESSURE);
        self.counts.set(counts);
    }

    /// Returns the sum of all waits since the start, including those that have not ended yet.
    pub(crate) fn total(&self) -> Duration {
        self.current().total
    }

    /// Returns whether fetches have been waiting for most of the last several seconds, or several readers were closed
    /// for them.
    pub(crate) fn is_sustained(&self) -> bool {
        self.current().is_sustained
    }

    /// Returns the counts as of now.
    fn current(&self) -> Counts {
        let mut counts = self.counts.get();
        let now = self.shard.now();
        let elapsed = now.saturating_duration_since(counts.at);
        counts.at = now;
        counts.total += elapsed * counts.waiting_count;

        // The warning only ends once the pressure is gone, so that it does not flap.
        if counts.waiting_count > 0 {
            counts.add_pressure(elapsed);
        } else {
            counts.pressure = counts.pressure.saturating_sub(elapsed);
            counts.is_sustained &= !counts.pressure.is_zero();
        }
        counts
    }
}

impl Counts {
    fn add_pressure(&mut self, more: Duration) {
        self.pressure = (self.pressure + more).min(PRESSURE_MAX);
        self.is_sustained |= self.pressure >= SUSTAINED_FROM;
    }
}

impl Drop for WaitGuard<'_> {
    fn drop(&mut self) {
        let counts = self.0.current();
        self.0.counts.set(Counts { waiting_count: counts.waiting_count - 1, ..counts });
    }
}

#[cfg(test)]
mod tests {
    use ouzel_runtime::sim::{SimDisk, SimOutcome, run_sim};

    use super::*;

    #[test]
    fn waiting_is_sustained_only_while_fetches_wait_most_of_the_time() {
        let outcome = run_sim(1, SimDisk::new(1), async |shard| {
            let waits = MemoryWaits::new(&shard);
            let pass = |seconds| shard.sleep(Duration::from_secs(seconds));
            for _ in 0..10 {
                let brief = waits.begin();
                pass(1).await;
                drop(brief);
                pass(2).await;
            }
            assert_eq!((waits.total().as_secs(), waits.is_sustained()), (10, false));

            let long = [waits.begin(), waits.begin()];
            pass(60).await;
            assert_eq!((waits.total().as_secs(), waits.is_sustained()), (130, true));

            drop(long);
            pass(14).await;
            assert!(waits.is_sustained());
            pass(2).await;
            assert_eq!((waits.total().as_secs(), waits.is_sustained()), (130, false));

            (0..5).for_each(|_| waits.note_closed_reader());
            assert!(waits.is_sustained());
        });
        assert!(matches!(outcome, SimOutcome::Done(())));
    }
}
