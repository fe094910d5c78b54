//! The limit for the work on patterns of topic names. Parsing a pattern and matching it against every topic name takes
//! longer than anything else in a heartbeat, and a client may send a new pattern each time.
//!
//! Owns the budget. Work on patterns uses up time, and new patterns are refused until that time has passed. Pure; one
//! value for each coordinator.

use ouzel_broker_core::coordination::MonotonicMs;

use super::limits::{PATTERN_NAME_COST, PATTERN_NAMES_BURST, PATTERN_NAMES_PER_S};

/// The budget of one coordinator.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct PatternPace {
    /// Time until which the budget is used up, in us. It may be ahead of the clock by the allowed burst.
    spent_until_us: u64,
}

impl PatternPace {
    /// Returns whether another pattern may be parsed or matched now.
    pub(crate) fn has_capacity(self, now: MonotonicMs) -> bool {
        self.spent_until_us <= now_us(now).saturating_add(cost_us(PATTERN_NAMES_BURST))
    }

    /// Takes the cost of parsing a pattern and matching it against `name_count` names from the budget.
    pub(crate) fn spend(&mut self, now: MonotonicMs, name_count: usize) {
        let cost = cost_us(name_count.saturating_add(PATTERN_NAME_COST));
        self.spent_until_us = self.spent_until_us.max(now_us(now)).saturating_add(cost);
    }
}

fn now_us(now: MonotonicMs) -> u64 {
    now.0.saturating_mul(1_000)
}

/// Returns the cost of matching `name_count` names, in us.
fn cost_us(name_count: usize) -> u64 {
    u64::try_from(name_count).unwrap_or(u64::MAX).saturating_mul(1_000_000) / PATTERN_NAMES_PER_S
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn work_on_patterns_has_a_burst_and_then_a_fixed_rate() {
        let count = |pace: &mut PatternPace, at: u64, name_count: usize| {
            let mut count = 0;
            while pace.has_capacity(MonotonicMs(at)) {
                pace.spend(MonotonicMs(at), name_count);
                count += 1;
            }
            count
        };
        let mut pace = PatternPace::default();
        let per_s = usize::try_from(PATTERN_NAMES_PER_S).unwrap();
        assert_eq!(count(&mut pace, 5_000, 65_536 - PATTERN_NAME_COST), PATTERN_NAMES_BURST / 65_536 + 1);
        assert_eq!(count(&mut pace, 5_000, 0), 0);
        assert_eq!(count(&mut pace, 6_000, 65_536 - PATTERN_NAME_COST), per_s / 65_536);
        // A long time without work does not allow a larger burst.
        let mut late = PatternPace::default();
        assert_eq!(count(&mut late, 500_000, 65_536 - PATTERN_NAME_COST), PATTERN_NAMES_BURST / 65_536 + 1);
    }
}
