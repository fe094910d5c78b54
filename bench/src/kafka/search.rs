//! The search for the highest rate that passes. It doubles or halves the rate until one rate has passed and one has
//! failed, and then halves the distance between them. Pure.

/// The search ends when the failed rate exceeds the passed one by at most this share.
const PRECISION: f64 = 0.05;
/// The search gives up below the first rate divided by this number.
const FIRST_TO_LOWEST: u64 = 16;

/// The state of one search. Rates are in records a second.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Search {
    first: u64,
    rate_max: u64,
    passed: Option<u64>,
    failed: Option<u64>,
}

impl Search {
    pub(crate) fn new(first: u64, rate_max: u64) -> Search {
        Search { first: first.min(rate_max), rate_max, passed: None, failed: None }
    }

    /// Returns the rate to try, or `None` if the search has ended.
    pub(crate) fn next_rate(&self) -> Option<u64> {
        match (self.passed, self.failed) {
            (None, None) => Some(self.first),
            (Some(passed), None) => (passed < self.rate_max).then(|| (passed * 2).min(self.rate_max)),
            (None, Some(failed)) => Some(failed / 2).filter(|rate| *rate >= (self.first / FIRST_TO_LOWEST).max(1)),
            (Some(passed), Some(failed)) => {
                let is_close = (failed - passed) as f64 <= (passed as f64 * PRECISION).max(1.0);
                (!is_close).then_some(passed.midpoint(failed))
            }
        }
    }

    /// Takes the outcome of the rate that [`next_rate`](Self::next_rate) has returned.
    pub(crate) fn record(&mut self, has_passed: bool) {
        let rate = self.next_rate();
        *(if has_passed { &mut self.passed } else { &mut self.failed }) = rate;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_search_ends_within_five_percent_below_the_capacity() {
        for (first, rate_max, capacity, found) in [
            (10_000, 1_000_000, 123_456, Some(120_000)),
            (10_000, 1_000_000, 3_000, Some(2_968)),
            (10_000, 25_000, 123_456, Some(25_000)),
            (10_000, 500, 123_456, Some(500)),
            (10_000, 1_000_000, 600, None),
            (1, 100, 2, Some(2)),
            (1, 100, 0, None),
        ] {
            let mut search = Search::new(first, rate_max);
            let mut steps = 0;
            while let Some(rate) = search.next_rate() {
                search.record(rate <= capacity);
                steps += 1;
                assert!(rate <= rate_max && steps <= 10, "{search:?}");
            }
            assert_eq!(search.passed, found, "{capacity}");
        }
    }
}
