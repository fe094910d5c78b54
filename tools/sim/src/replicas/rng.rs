//! The random numbers of a schedule, and the delays that it has drawn. All times are microseconds.

use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

pub(super) const MS: u64 = 1_000;
pub(super) const SECOND: u64 = 1_000 * MS;
/// Longest delay once the faults have ended.
const CALM_DELAY: u64 = MS;

/// The kinds of work that take time.
#[derive(Clone, Copy)]
pub(super) enum Work {
    Send,
    Write,
    Flush,
    Apply,
    Tick,
}

pub(super) struct SeededRng {
    random: SmallRng,
    /// The longest usual delay of each kind of work, and the percentage of stalls.
    paces: [(u64, u64); 5],
    /// Set once the faults have ended.
    pub(super) is_calm: bool,
}

impl SeededRng {
    pub(super) fn new(seed: u64) -> Self {
        let mut rng = Self { random: SmallRng::seed_from_u64(seed), paces: Default::default(), is_calm: false };
        rng.paces = std::array::from_fn(|_| (rng.pick(&[100, 100, 2 * MS, 20 * MS]), rng.pick(&[0, 0, 0, 1, 4])));
        rng
    }

    pub(super) fn below(&mut self, end: u64) -> u64 {
        self.random.random_range(0..end)
    }

    pub(super) fn index(&mut self, count: usize) -> usize {
        self.below(count as u64) as usize
    }

    pub(super) fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.index(choices.len())]
    }

    pub(super) fn chance(&mut self, percent: u64) -> bool {
        self.below(100) < percent
    }

    /// Returns the length of a fault: far below an election time-out, near it, or above it.
    pub(super) fn outage(&mut self) -> u64 {
        let longest = self.pick(&[10 * MS, 300 * MS, SECOND, 2 * SECOND]);
        self.below(if self.is_calm { CALM_DELAY } else { longest })
    }

    pub(super) fn delay(&mut self, work: Work) -> u64 {
        let (usual, stall_percent) = self.paces[work as usize];
        if self.is_calm || self.chance(stall_percent) { self.outage() } else { self.below(usual) }
    }
}
