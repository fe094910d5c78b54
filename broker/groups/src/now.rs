//! The time of an event, as an argument. Owns the two kinds of time; never reads a clock. Plain values, any core.

/// Milliseconds of a clock that never goes back, from an arbitrary start. Deadlines use this clock.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct MonotonicMs(pub u64);

impl MonotonicMs {
    /// A deadline that never passes.
    pub const NEVER: MonotonicMs = MonotonicMs(u64::MAX);

    /// Returns the time `ms` milliseconds later.
    #[must_use]
    pub fn after(self, ms: u32) -> MonotonicMs {
        MonotonicMs(self.0.saturating_add(u64::from(ms)))
    }

    /// Returns the milliseconds until `then`; 0 if `then` has passed.
    #[must_use]
    pub fn until(self, then: MonotonicMs) -> u64 {
        then.0.saturating_sub(self.0)
    }
}

/// Milliseconds since 1970 by the wall clock, as Kafka stores them. Records and retention use this clock. It may jump.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct WallMs(pub i64);

/// The time of an event by both clocks.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Now {
    /// Time for deadlines.
    pub monotonic: MonotonicMs,
    /// Time for stored values.
    pub wall: WallMs,
}
