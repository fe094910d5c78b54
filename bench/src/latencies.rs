//! The latency histogram of a run, and its arithmetic. Runs on the generator's thread.

use std::time::Duration;

use hdrhistogram::Histogram;

/// Largest latency in a histogram. Longer ones count as this.
const LATENCY_NS_MAX: u64 = 24 * 60 * 60 * 1_000_000_000;

/// Latencies of one kind, in nanoseconds, to three significant digits.
#[derive(Clone, Debug)]
pub(crate) struct Latencies {
    histogram: Histogram<u64>,
}

impl Latencies {
    pub(crate) fn new() -> Latencies {
        let histogram = Histogram::new_with_bounds(1, LATENCY_NS_MAX, 3).expect("constant bounds are valid");
        Latencies { histogram }
    }

    /// Returns a small histogram with two significant digits, for one point of a plot. It grows with its latencies.
    pub(crate) fn coarse() -> Latencies {
        Latencies { histogram: Histogram::new(2).expect("a constant precision is valid") }
    }

    /// Adds the latencies of another histogram of the same kind.
    pub(crate) fn add(&mut self, other: &Latencies) {
        self.histogram.add(&other.histogram).expect("histograms of one kind have the same bounds, or grow");
    }

    /// Counts `count` records (or requests) that took `latency`.
    pub(crate) fn record(&mut self, latency: Duration, count: u64) {
        let nanos = u64::try_from(latency.as_nanos()).unwrap_or(u64::MAX).clamp(1, LATENCY_NS_MAX);
        self.histogram.record_n(nanos, count).expect("the latency is within the bounds");
    }

    pub(crate) fn count(&self) -> u64 {
        self.histogram.len()
    }

    /// Returns the latency in microseconds that the share `quantile` (0..=1) does not exceed, or 0 if there are none.
    pub(crate) fn quantile_us(&self, quantile: f64) -> f64 {
        if self.histogram.is_empty() {
            0.0
        } else {
            rounded(self.histogram.value_at_quantile(quantile) as f64 / 1e3, 1)
        }
    }

    /// Returns the longest latency in microseconds, or 0 if there are none.
    pub(crate) fn max_us(&self) -> f64 {
        if self.histogram.is_empty() { 0.0 } else { rounded(self.histogram.max() as f64 / 1e3, 1) }
    }
}

/// Rounds `value` to `digits` decimal places. More digits would exceed the precision of the clocks.
pub(crate) fn rounded(value: f64, digits: i32) -> f64 {
    let factor = 10f64.powi(digits);
    (value * factor).round() / factor
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantiles_count_records_not_requests() {
        let mut latencies = Latencies::new();
        latencies.record(Duration::from_micros(100), 99);
        latencies.record(Duration::from_millis(10), 1);
        assert!((latencies.quantile_us(0.5) - 100.0).abs() < 1.0);
        assert!((latencies.max_us() - 10_000.0).abs() < 20.0);
        assert_eq!(latencies.count(), 100);
    }

    #[test]
    fn an_empty_histogram_returns_zero_and_a_week_counts_as_the_maximum() {
        let mut latencies = Latencies::new();
        assert_eq!(latencies.quantile_us(0.99), 0.0);
        latencies.record(Duration::from_secs(7 * 86_400), 1);
        assert!(latencies.max_us() >= 599e6);
    }
}
