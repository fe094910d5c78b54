//! The traffic of partitions over time. Each node measures the bytes of its own clients. It keeps their history after a
//! partition has left, so the sum over all nodes does not depend on moves or on the leader of the metadata.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use ouzel_protocol::native::{DecodeError, Field, Reader};
use ouzel_protocol::{PartitionId, structures};

/// Periods in the window of `balance.window.ms`.
pub const PERIOD_COUNT: usize = 5;
/// Partitions whose traffic a node remembers. The others count as idle.
pub const BUSIEST_COUNT_MAX: usize = 1_024;
/// Periods for which a peak counts at least. It counts at most twice as long.
const PEAK_PERIOD_COUNT: usize = 24 * PERIOD_COUNT;

/// The traffic of the busiest partitions at one node.
pub type TrafficReport = Vec<(PartitionId, Traffic)>;

/// The bytes of a partition in one period.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names of the fields suffice")]
pub struct ByteCounts {
    pub produced: u64,
    pub fetched: u64,
}

/// The history of one partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Traffic {
    pub(crate) produced: Rates,
    pub(crate) fetched: Rates,
}

/// Bytes per second in one direction.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Rates {
    /// The newest period comes first.
    pub(crate) periods: [u64; PERIOD_COUNT],
    /// The highest median of a window: in the present span of [`PEAK_PERIOD_COUNT`] periods, and in the one before.
    peaks: [u64; 2],
}

/// The histories at one node.
#[derive(Debug, Default)]
pub struct TrafficMeter {
    partitions: BTreeMap<PartitionId, Traffic>,
    period_count: usize,
}

impl TrafficMeter {
    /// Ends a period. A partition may have several counts.
    pub fn end_period(&mut self, duration_ms: u64, counts: impl IntoIterator<Item = (PartitionId, ByteCounts)>) {
        self.period_count += 1;
        let begins_span = self.period_count.is_multiple_of(PEAK_PERIOD_COUNT);
        for traffic in self.partitions.values_mut() {
            traffic.produced.advance(begins_span);
            traffic.fetched.advance(begins_span);
        }

        for (id, bytes) in counts {
            let traffic = self.partitions.entry(id).or_default();
            traffic.produced.periods[0] += bytes.produced.saturating_mul(1_000) / duration_ms.max(1);
            traffic.fetched.periods[0] += bytes.fetched.saturating_mul(1_000) / duration_ms.max(1);
        }

        let mut busiest = Vec::from_iter(std::mem::take(&mut self.partitions));
        busiest.retain(|(_, traffic)| traffic.highest() > 0);
        busiest.sort_by_cached_key(|(_, traffic)| Reverse(traffic.highest()));
        self.partitions = busiest.into_iter().take(BUSIEST_COUNT_MAX).collect();
    }

    /// Returns the histories; `None` before the first whole window, because unknown traffic must not count as idle.
    pub fn report(&self) -> Option<TrafficReport> {
        (self.period_count >= PERIOD_COUNT).then(|| self.partitions.clone().into_iter().collect())
    }
}

impl Traffic {
    /// Adds the history of the same partition at another node.
    pub(crate) fn merge(&mut self, other: &Self) {
        self.produced.merge(&other.produced);
        self.fetched.merge(&other.fetched);
    }

    fn highest(&self) -> u64 {
        let both = [self.produced, self.fetched].into_iter();
        both.flat_map(|rates| rates.periods.into_iter().chain(rates.peaks)).fold(0, u64::max)
    }
}

impl Rates {
    /// Returns the highest rate that has lasted for most of a window.
    pub(crate) fn peak(&self) -> u64 {
        self.peaks.into_iter().fold(self.median(), u64::max)
    }

    fn median(&self) -> u64 {
        let mut periods = self.periods;
        periods.sort_unstable();
        periods[PERIOD_COUNT / 2]
    }

    fn advance(&mut self, begins_span: bool) {
        self.peaks[0] = self.peaks[0].max(self.median());
        if begins_span {
            self.peaks = [0, self.peaks[0]];
        }

        self.periods.rotate_right(1);
        self.periods[0] = 0;
    }

    /// Adds the periods. Peaks do not add up, because the nodes may have led the partition one after the other.
    fn merge(&mut self, other: &Self) {
        self.periods.iter_mut().zip(other.periods).for_each(|(own, other)| *own = own.saturating_add(other));
        self.peaks.iter_mut().zip(other.peaks).for_each(|(own, other)| *own = other.max(*own));
    }
}

impl Field for Rates {
    const BYTES_MIN: usize = size_of::<Self>();

    fn read(reader: &mut Reader<'_>, what: &'static str) -> Result<Self, DecodeError> {
        let mut rates = Self::default();
        for rate in rates.periods.iter_mut().chain(&mut rates.peaks) {
            *rate = reader.read(what)?;
        }
        Ok(rates)
    }

    fn write(&self, out: &mut Vec<u8>) {
        self.periods.iter().chain(&self.peaks).for_each(|rate| rate.write(out));
    }
}

structures! {
    impl Traffic: extensible { produced, fetched }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn produced(id: u64, produced: u64) -> (PartitionId, ByteCounts) {
        (PartitionId(id), ByteCounts { produced, fetched: 0 })
    }

    #[test]
    fn a_peak_ignores_a_short_burst_and_outlasts_its_load() {
        let mut meter = TrafficMeter::default();
        for bytes in [20, 20, 9_000, 20, 20] {
            assert_eq!(meter.report(), None);
            meter.end_period(2_000, [produced(1, bytes)]);
        }

        (0..PEAK_PERIOD_COUNT).for_each(|_| meter.end_period(2_000, []));
        assert_eq!(meter.report().unwrap()[0].1.produced.peak(), 10);

        (0..PEAK_PERIOD_COUNT).for_each(|_| meter.end_period(2_000, []));
        assert_eq!(meter.report(), Some(Vec::new()));
    }

    #[test]
    fn a_full_meter_reports_the_busiest_partitions() {
        let mut meter = TrafficMeter::default();
        (0..PERIOD_COUNT).for_each(|_| meter.end_period(1_000, (0..2_000).map(|id| produced(id, id))));
        let report = meter.report().unwrap();
        assert!(report.iter().map(|(id, _)| id.0).eq(2_000 - BUSIEST_COUNT_MAX as u64..2_000));

        let mut bytes = Vec::new();
        report.write(&mut bytes);
        assert_eq!(Reader::new("report", &bytes).read::<TrafficReport>("report").unwrap(), report);
    }
}
