//! The intended send of each record at a fixed rate. The records go to the partitions in turn, and their times never
//! depend on a response. So a broker that stalls is charged for each record that it has delayed. Pure.

use std::time::Duration;

use ouzel_protocol::PartitionIndex;

const NANOS_PER_SECOND: u128 = 1_000_000_000;

/// The times of all records of a turn, counted from its start.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Schedule {
    /// Records a second, over all partitions.
    pub(crate) rate: u64,
    pub(crate) partitions: u32,
    /// No record is intended for this time or a later one.
    pub(crate) end: Duration,
}

impl Schedule {
    /// Returns the intended send of the record with this number in its partition.
    pub(crate) fn intended(&self, partition: PartitionIndex, number: u64) -> Duration {
        let index = u128::from(number) * u128::from(self.partitions) + u128::from(partition.0);
        Duration::from_nanos(u64::try_from(index * NANOS_PER_SECOND / u128::from(self.rate)).unwrap_or(u64::MAX))
    }

    /// Returns the number of a partition's records that are intended for `now` or earlier.
    pub(crate) fn due(&self, partition: PartitionIndex, now: Duration) -> u64 {
        let before = (now.as_nanos() + 1).min(self.end.as_nanos());
        let records = (before * u128::from(self.rate)).div_ceil(NANOS_PER_SECOND);
        records.saturating_sub(partition.0.into()).div_ceil(self.partitions.into()) as u64
    }

    /// Returns the number of a partition's records in the whole turn.
    pub(crate) fn total(&self, partition: PartitionIndex) -> u64 {
        self.due(partition, self.end)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_is_due_exactly_from_its_intended_send() {
        for (rate, partitions) in [(1, 1), (7, 3), (1_000, 16), (33_333, 1_000)] {
            let schedule = Schedule { rate, partitions, end: Duration::from_secs(3) };
            let all = || (0..partitions).map(PartitionIndex);
            assert_eq!(all().map(|partition| schedule.total(partition)).sum::<u64>(), 3 * rate);
            for (partition, number) in all().flat_map(|at| (0..schedule.total(at)).map(move |number| (at, number))) {
                let intended = schedule.intended(partition, number);
                assert_eq!(schedule.due(partition, intended), number + 1);
                let before = intended.checked_sub(Duration::from_nanos(1));
                assert_eq!(before.map_or(0, |before| schedule.due(partition, before)), number);
            }
        }
    }
}
